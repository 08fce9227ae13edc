//! Requests whose first backend fails, does not answer, or is on a lost machine.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ingress_core::MachineState;
use ingress_proxy::{Control, ProxyLimits};
use tokio::net::TcpStream;

use crate::setup::*;

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

#[tokio::test]
async fn a_post_moves_on_from_a_refusing_backend_which_is_excluded_after_three_times() {
    let ((dead, _port), good) = (refusing("dead"), TestBackend::start("good").await);
    let mut proxy = TestProxy::with(1, ProxyLimits::default(), &[]).await;
    proxy.edit_pool(preferring(&dead, &good.spec)).await;
    for _ in 0..6 {
        let mut client = proxy.begin("POST /", "content-length: 2\r\n").await;
        client.send("hi").await;
        assert_eq!(field(&client.answer().await.body, "body"), Some("hi"));
    }
    let pool = proxy.pool().await;
    assert_eq!(
        [
            pool.canary.attempts,
            pool.canary.errors,
            pool.old.attempts,
            pool.old.errors
        ],
        [3, 3, 6, 0]
    );

    // The last backend is tried although it is excluded.
    proxy.edit_pool(|pool| pool.backends.truncate(1)).await;
    assert_eq!(
        (proxy.get("/", "").await.status, proxy.pool().await.canary.errors),
        (502, 4)
    );
}

#[tokio::test]
async fn a_connection_that_takes_long_gets_a_rival_on_another_machine() {
    // The kernel ignores new connections while the queue of a listener is full.
    let (deaf, socket) = refusing("deaf");
    let (_listener, _queued) = (
        socket.listen(0).unwrap(),
        TcpStream::connect(deaf.address).await.unwrap(),
    );
    let good = TestBackend::start("good").await;
    let mut proxy = TestProxy::with(
        1,
        ProxyLimits {
            connect: Duration::from_secs(600),
            ..Default::default()
        },
        &[],
    )
    .await;
    proxy.edit_pool(preferring(&deaf, &good.spec)).await;
    assert_eq!(proxy.begin("POST /", "").await.answer().await.status, 200);
    assert_eq!(proxy.control.access_log(0).await.unwrap().lines[0].attempts, 2);

    let alone = TestProxy::with(
        1,
        ProxyLimits {
            connect: SHORT,
            ..Default::default()
        },
        &[deaf],
    )
    .await;
    assert_eq!(alone.get("/", "").await.status, 502);
}

#[tokio::test]
async fn a_request_whose_last_backend_leaves_waits_for_the_successor() {
    for (request, is_connected) in [("POST /", false), ("GET /", true)] {
        let (old, socket) = refusing("old");
        let listener = socket.listen(0).unwrap();
        // The kernel ignores new connections while the queue of a listener is full.
        let _queued = if is_connected {
            None
        } else {
            Some(TcpStream::connect(old.address).await.unwrap())
        };
        let limits = ProxyLimits {
            connect: Duration::from_secs(600),
            ..Default::default()
        };
        let mut proxy = TestProxy::with(1, limits, &[old]).await;
        let mut client = proxy.begin(request, "").await;
        eventually("the request has a backend", async || {
            proxy.pool().await.in_flight == 1
        })
        .await;

        proxy
            .edit_pool(|pool| (pool.backends, pool.asleep) = (Vec::new(), true))
            .await;
        drop(listener);
        eventually("the request waits", async || proxy.pool().await.waiting == 1).await;

        let new = TestBackend::start("new").await;
        proxy
            .edit_pool(|pool| (pool.backends, pool.asleep) = (vec![new.spec.clone()], false))
            .await;
        assert_eq!(client.answer().await.status, 200, "{request}");
    }
}

#[tokio::test]
async fn only_a_harmless_request_is_repeated_after_it_was_sent() {
    let (bad, good) = (RawBackend::start("bad").await, TestBackend::start("good").await);
    let mut proxy = TestProxy::start(&[]).await;
    proxy.edit_pool(preferring(&bad.1, &good.spec)).await;
    for (request, status) in [("GET /", 200), ("POST /", 502)] {
        let mut client = proxy.begin(request, "x-mine: 1\r\n").await;
        bad.next().await;
        let answer = client.answer().await;
        assert_eq!(
            (answer.status, field(&answer.body, "x-mine").is_some()),
            (status, status == 200)
        );
    }
    assert_eq!(
        (good.requests.load(SeqCst), proxy.pool().await.canary.errors),
        (1, 2)
    );
}

#[tokio::test]
async fn an_idle_connection_is_trusted_for_one_second() {
    let backend = RawBackend::start("a").await;
    let proxy = TestProxy::with(1, ProxyLimits::default(), std::slice::from_ref(&backend.1)).await;
    let mut client = proxy.begin("POST /", "").await;
    let (mut first, _) = backend.next().await;
    first.send(OK).await;
    client.answer().await;
    client.send(&head("POST /", "")).await;
    first.read_until("\r\n\r\n").await;
    first.send(OK).await;
    client.answer().await;

    // The passing of this time is the subject of the test.
    tokio::time::sleep(Duration::from_secs(1)).await;
    client.send(&head("POST /", "")).await;
    backend
        .next()
        .await
        .0
        .send(&OK.replace("OK", "OK\r\nconnection: close"))
        .await;
    assert_eq!(client.answer().await.status, 200);

    // A GET takes the old connection, which the backend closes at that moment.
    client.send(&head("GET /", "")).await;
    first.read_until("\r\n\r\n").await;
    drop(first);
    backend.next().await.0.send(OK).await;
    assert_eq!(
        (client.answer().await.status, proxy.pool().await.old.errors),
        (200, 0)
    );
}

#[tokio::test]
async fn a_silent_machine_loses_its_gets_and_a_down_machine_everything() {
    let (lost, good) = (TestBackend::start("lost").await, TestBackend::start("good").await);
    good.release();
    let mut proxy = TestProxy::start(&[]).await;
    proxy.edit_pool(preferring(&lost.spec, &good.spec)).await;
    let (mut get, mut post) = (
        proxy.begin("GET /hold", "").await,
        proxy.begin("POST /hold", "").await,
    );
    let mut websocket = proxy.begin("GET /", UPGRADE).await;
    websocket.read_until("hello\n").await;
    lost.has_requests(3).await;

    let daemon = Control::connect(&proxy.path).await.unwrap();
    daemon
        .set_machines(&[(lost.spec.machine.clone(), MachineState::Silent)].into())
        .await
        .unwrap();
    assert_eq!(field(&get.answer().await.head, "backend"), Some("good"));
    assert_eq!(field(&proxy.get("/", "").await.head, "backend"), Some("good"));
    assert_eq!(proxy.control.in_flight().await.unwrap()["lost"], 2);

    daemon
        .set_machines(&[(lost.spec.machine.clone(), MachineState::Down)].into())
        .await
        .unwrap();
    assert_eq!(
        (post.answer().await.status, websocket.rest().await),
        (502, String::new())
    );
    assert_eq!(proxy.pool().await.canary.errors, 0);
    drop(daemon);
    eventually("the news is forgotten", async || {
        field(&proxy.get("/", "").await.head, "backend") == Some("lost")
    })
    .await;
}
