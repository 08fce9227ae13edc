//! The control socket: changes, drains, the handover to a new process, and a missing daemon.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Instant;

use ingress_core::{ProxyRoute, TableChange};
use ingress_proxy::{Control, ControlError, ProxyLimits};
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;

use crate::setup::*;

#[tokio::test]
async fn a_removed_backend_finishes_its_requests_and_loses_its_idle_connections_at_once() {
    for is_http2 in [false, true] {
        let (old, new) = (
            TestBackend::on("127.0.0.1:0", "old", is_http2).await,
            TestBackend::on("127.0.0.1:0", "new", is_http2).await,
        );
        let mut proxy = TestProxy::start(&old.specs()).await;
        proxy.edit_pool(|pool| pool.http2 = is_http2).await;
        let mut held = proxy.begin("GET /hold", "").await;
        old.has_requests(1).await;
        proxy.get("/", "").await;
        assert_eq!(old.open.load(SeqCst), 2);
        proxy.edit_pool(|pool| pool.backends = new.specs()).await;
        assert_eq!(
            proxy.control.in_flight().await.unwrap(),
            [("old".into(), 1)].into()
        );
        assert_eq!(field(&proxy.get("/", "").await.head, "backend"), Some("new"));
        eventually("the idle connection is closed", async || {
            old.open.load(SeqCst) == 1
        })
        .await;
        old.release();
        assert_eq!(field(&held.answer().await.head, "backend"), Some("old"));
        eventually("the last connection is closed", async || {
            old.open.load(SeqCst) == 0
        })
        .await;
        assert!(proxy.control.in_flight().await.unwrap().is_empty());
    }
}

#[tokio::test]
async fn a_new_process_takes_the_sockets_while_the_old_one_finishes() {
    let (first, second) = (
        TestBackend::start("first").await,
        TestBackend::start("second").await,
    );
    let old = TestProxy::with(
        2,
        ProxyLimits {
            brief_idle: SHORT,
            ..Default::default()
        },
        &first.specs(),
    )
    .await;
    let (mut held, mut websocket, mut idle) = (
        old.begin("GET /hold", "").await,
        old.begin("GET /", UPGRADE).await,
        old.connect().await,
    );
    let mut streams = old.http2().await;
    let stream = streams.send_request(request("/hold"));
    idle.ask("GET /", "").await;
    first.has_requests(4).await;

    let new =
        TestProxy::without_table(old.control.listeners().await.unwrap(), 1, ProxyLimits::default()).await;
    assert_eq!((new.http, new.https), (old.http, old.https));
    old.control.retire().await.unwrap();
    assert!(
        old.control.hello().await.unwrap().is_retired
            && old.control.listeners().await.unwrap().http.is_empty()
    );
    // This client waits in the kernel's queue, because the new process has no table.
    let mut early = new.begin("GET /", "").await;
    assert!(!new.control.hello().await.unwrap().has_table);
    assert!(matches!(
        new.control.change(&TableChange::default()).await,
        Err(ControlError::Refused(_))
    ));
    new.control.replace(&table(&second.specs())).await.unwrap();
    assert_eq!(field(&early.answer().await.head, "backend"), Some("second"));

    assert_eq!(idle.rest().await, "");
    assert_eq!(old.control.in_flight().await.unwrap()["first"], 3);
    first.release();
    let answer = held.answer().await;
    assert_eq!(
        (answer.status, field(&answer.head, "connection")),
        (200, Some("close"))
    );
    assert!(text(soon(stream).await.unwrap()).await.starts_with("GET /hold"));
    eventually("the client has a GOAWAY", async || streams.is_closed()).await;
    websocket.send("ping\n").await;
    websocket.read_until("ping\n").await;
    drop(websocket);
    soon(old.control.closed()).await;
    assert!(matches!(
        old.control.next_wanted_pool().await,
        Err(ControlError::Closed)
    ));
    old.thread.join().unwrap().unwrap();
}

#[tokio::test]
async fn a_retired_process_ends_in_time_although_a_websocket_is_open() {
    let backend = TestBackend::start("a").await;
    let proxy = TestProxy::with(
        1,
        ProxyLimits {
            retirement: SHORT,
            ..Default::default()
        },
        &backend.specs(),
    )
    .await;
    let mut websocket = proxy.begin("GET /", UPGRADE).await;
    websocket.read_until("hello\n").await;
    proxy.control.retire().await.unwrap();
    assert_eq!(websocket.rest().await, "");
    proxy.thread.join().unwrap().unwrap();
}

#[tokio::test]
async fn the_proxy_outlasts_unknown_calls_broken_frames_and_its_daemon() {
    let backend = TestBackend::start("a").await;
    let proxy = TestProxy::start(&backend.specs()).await;
    let TestProxy {
        control,
        ref path,
        http,
        ..
    } = proxy;
    let mut daemon = RawClient(UnixStream::connect(path).await.unwrap());
    daemon.send("\x09\0\0\0\x01?\0\0\0\0\x07\"Later\"").await;
    assert!(daemon.read_until("}").await.contains("Err"));
    daemon
        .send("\0\0\0\0\x26{\"AccessLog\":{\"from\":0,\"later\":false}}")
        .await;
    assert!(daemon.read_until("}}").await.contains("Ok"));
    daemon.0.write_all(&[0, 255, 255, 255, 255]).await.unwrap();
    assert_eq!(daemon.rest().await, "");

    // The reply to a cancelled call does not reach the next call.
    tokio::select! { biased; _ = control.counters() => {}, () = async {} => {} }
    assert_eq!(control.hello().await.unwrap().build, "test");
    assert!(matches!(
        Control::connect(&path.with_extension("none")).await,
        Err(ControlError::Connect { .. })
    ));
    drop(control);
    let mut client = RawClient(tokio::net::TcpStream::connect(http).await.unwrap());
    assert_eq!(client.ask("GET /", "").await.status, 200);
}

#[tokio::test]
async fn a_change_costs_little_however_large_the_table_is() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::start(&backend.specs()).await;
    for name in (0..10_000).map(|number| format!("{number}.test")) {
        proxy.table.hosts.insert(
            name.clone(),
            vec![ProxyRoute {
                id: name.clone(),
                pool: name.clone(),
                ..Default::default()
            }],
        );
        proxy.table.pools.insert(name, proxy.table.pools["web"].clone());
    }
    let start = Instant::now();
    proxy.control.replace(&proxy.table).await.unwrap();
    let whole = start.elapsed();
    let change = TableChange {
        hosts: [("a.test".into(), None)].into(),
        ..TableChange::default()
    };
    let mut best = whole;
    for _ in 0..5 {
        let start = Instant::now();
        proxy.control.change(&change).await.unwrap();
        best = best.min(start.elapsed());
    }
    assert!(best < whole / 20, "{best:?} of {whole:?}");
    assert_eq!(proxy.get("/", "").await.status, 404);
}
