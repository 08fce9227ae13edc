//! Connections that move between workers.

use std::sync::atomic::Ordering::SeqCst;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::setup::*;
use crate::tls::{certificate, connect, connector};

/// Short answers lead a connection to the first worker, and long ones lead it home. A part of the next head is always under way.
async fn move_around(mut client: RawClient<impl AsyncRead + AsyncWrite + Unpin>, backend: &TestBackend) {
    client.send("PO").await;
    for number in 1..100 {
        let body = number
            .to_string()
            .repeat(if number % 40 == 0 { 35_000 } else { 1 });
        let rest = head("ST /", &format!("content-length: {}\r\n", body.len()));
        client.send(&format!("{rest}{body}PO")).await;
        let seen = client.answer().await.body;
        assert!(seen.starts_with("POST / ") && field(&seen, "body") == Some(&body));
    }
    client.send(&head("ST /", "")).await;
    assert_eq!(client.answer().await.status, 200);
    eventually("both workers have connected to the backend", async || {
        assert_eq!(client.ask("GET /", "").await.status, 200);
        backend.accepted.load(SeqCst) >= 2
    })
    .await;
}

#[tokio::test]
async fn a_connection_changes_its_worker_and_loses_no_byte() {
    for is_tls in [false, true] {
        let backend = TestBackend::start("a").await;
        let mut proxy = TestProxy::start(&backend.specs()).await;
        proxy
            .edit(|table| table.certificates = [("a.test".into(), certificate().0)].into())
            .await;
        let connections = async || proxy.control.counters().await.unwrap().connections;
        let _first = proxy.connect().await;
        eventually("the first worker is taken", async || connections().await == 1).await;
        if is_tls {
            let socket = connect(&proxy, &connector("http/1.1"), "a.test").await.unwrap();
            socket.get_ref().0.set_nodelay(true).unwrap();
            move_around(RawClient(socket), &backend).await;
        } else {
            move_around(proxy.connect().await, &backend).await;
        }
        eventually("the place is free", async || connections().await <= 1).await;
    }
}

#[tokio::test]
async fn gathered_connections_keep_the_access_logs_of_all_workers() {
    let backend = TestBackend::start("a").await;
    let proxy = TestProxy::start(&backend.specs()).await;
    let mut clients = [proxy.connect().await, proxy.connect().await];
    for _ in 0..1100 {
        for client in &mut clients {
            assert_eq!(client.ask("GET /", "").await.status, 200);
        }
    }
    assert_eq!(proxy.control.access_log(0).await.unwrap().dropped, 0);
}
