//! Routes that take whole connections by the name in their TLS handshake.

use std::sync::Arc;

use ingress_core::{MachineState, TcpMode};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::backend_tls::tls_server;
use crate::setup::*;
use crate::tls::{certificate, connect, connector, presented};

const SSL_REQUEST: u64 = 0x0000_0008_04d2_162f;

async fn start(mode: TcpMode) -> (TestProxy, RawBackend) {
    let backend = RawBackend::start("a").await;
    let mut proxy = TestProxy::start(std::slice::from_ref(&backend.1)).await;
    proxy.edit_route(|route| route.tcp = Some(mode)).await;
    proxy
        .edit(|table| table.certificates = [("*.test".into(), certificate().0)].into())
        .await;
    (proxy, backend)
}

async fn mqtt(proxy: &TestProxy) -> Option<RawClient<TlsStream<TcpStream>>> {
    connect(proxy, &connector("mqtt"), "a.test").await.map(RawClient)
}

/// The server speaks first, and answers after the client has closed its half. It sends nine bytes.
async fn converse(client: TlsStream<TcpStream>, server: impl AsyncRead + AsyncWrite + Unpin) {
    let (mut client, mut server) = (RawClient(client), RawClient(server));
    server.send("hello\n").await;
    assert_eq!(client.read_until("\n").await, "hello\n");
    client.send("question").await;
    client.0.shutdown().await.unwrap();
    assert_eq!(server.rest().await, "question");
    server.send("bye").await;
    server.0.shutdown().await.unwrap();
    assert_eq!(client.rest().await, "bye");
}

#[tokio::test]
async fn a_connection_wakes_its_pool_finds_a_backend_and_is_logged() {
    let ((mut proxy, backend), (dead, _port)) = (start(TcpMode::Terminate).await, refusing("dead"));
    proxy
        .edit_pool(|pool| (pool.backends, pool.asleep) = (Vec::new(), true))
        .await;
    let client = mqtt(&proxy).await.unwrap().0;
    assert_eq!(client.get_ref().1.alpn_protocol(), Some(&b"mqtt"[..]));
    assert_eq!(soon(proxy.control.next_wanted_pool()).await.unwrap(), "web");
    proxy.edit_pool(preferring(&dead, &backend.1)).await;
    converse(client, backend.accept().await.0).await;
    eventually("the connection ends", async || proxy.pool().await.in_flight == 0).await;
    let (pool, line) = (
        proxy.pool().await,
        proxy.control.access_log(0).await.unwrap().lines.remove(0),
    );
    assert_eq!(
        (
            pool.requests,
            pool.canary.errors,
            pool.old.attempts,
            pool.old.errors
        ),
        (1, 1, 1, 0)
    );
    assert_eq!(
        (&*line.method, &*line.host, line.status, line.bytes, line.attempts),
        ("TCP", "a.test", 200, 9, 2)
    );
}

#[tokio::test]
async fn a_backend_gets_a_handshake_in_small_records_and_its_own_validations() {
    let (proxy, backend) = start(TcpMode::Passthrough).await;
    for protocol in ["mqtt", "acme-tls/1"] {
        let mut config = connector(protocol).config().clone();
        Arc::make_mut(&mut config).max_fragment_size = Some(32);
        // The message takes several reads, too.
        if protocol == "mqtt" {
            Arc::make_mut(&mut config)
                .alpn_protocols
                .extend((1..40_u8).map(|byte| vec![byte; 250]));
        }
        let (connector, acceptor) = (TlsConnector::from(config), tls_server(protocol, false).0);
        let server = async { soon(acceptor.accept(backend.accept().await.0)).await.unwrap() };
        let (client, server) = tokio::join!(connect(&proxy, &connector, "a.test"), server);
        converse(client.unwrap(), server).await;
    }
}

#[tokio::test]
async fn postgres_asks_for_tls_on_each_part_of_the_way_that_has_it() {
    for (mode, has_tls) in [
        (TcpMode::Terminate, false),
        (TcpMode::Terminate, true),
        (TcpMode::Passthrough, false),
    ] {
        let ((mut proxy, backend), (acceptor, tls)) = (start(mode).await, tls_server("postgresql", false));
        proxy.edit_pool(|pool| pool.tls = has_tls.then_some(tls)).await;
        let mut socket = TcpStream::connect(proxy.https).await.unwrap();
        for (request, answer) in [(SSL_REQUEST + 1, b'N'), (SSL_REQUEST, b'S')] {
            socket.write_u64(request).await.unwrap();
            assert_eq!(soon(socket.read_u8()).await.unwrap(), answer);
        }
        let client = tokio::spawn(connector("postgresql").connect("a.test".try_into().unwrap(), socket));
        let mut server = backend.accept().await;
        if has_tls || mode == TcpMode::Passthrough {
            assert_eq!(soon(server.0.read_u64()).await.unwrap(), SSL_REQUEST);
            server.send("S").await;
            let server = soon(acceptor.accept(server.0)).await.unwrap();
            converse(soon(client).await.unwrap().unwrap(), server).await;
        } else {
            converse(soon(client).await.unwrap().unwrap(), server.0).await;
        }
    }
}

#[tokio::test]
async fn requests_strangers_and_validations_of_the_cluster_never_reach_the_pool() {
    for mode in [TcpMode::Terminate, TcpMode::Passthrough] {
        let (mut proxy, _backend) = start(mode).await;
        assert_eq!(proxy.get("/", "").await.status, 421);
        let mut other = RawClient(connect(&proxy, &connector("http/1.1"), "b.test").await.unwrap());
        assert_eq!(other.ask("GET /", "").await.status, 421);
        proxy
            .edit_route(|route| route.allow = vec!["127.0.0.2/32".parse().unwrap()])
            .await;
        assert!(mqtt(&proxy).await.is_none());
        proxy
            .edit(|table| table.alpn_challenges = [("a.test".into(), "proof".into())].into())
            .await;
        assert!(presented(&proxy, "acme-tls/1", "a.test").await.is_some());
        assert_eq!(proxy.pool().await.requests, 0);
    }
}

#[tokio::test]
async fn a_connection_outlives_a_drain_and_ends_with_silence_or_its_machine() {
    let (mut proxy, backend) = start(TcpMode::Terminate).await;
    let (mut client, mut server) = (mqtt(&proxy).await.unwrap(), backend.accept().await);
    proxy.edit_route(|route| route.timeout = Some(SHORT)).await;
    assert_eq!(mqtt(&proxy).await.unwrap().rest().await, "");
    proxy.edit_pool(|pool| pool.backends.clear()).await;
    server.send("still\n").await;
    assert_eq!(client.read_until("\n").await, "still\n");
    assert_eq!(proxy.control.in_flight().await.unwrap()["a"], 1);
    proxy
        .control
        .set_machines(&[("machine-a".into(), MachineState::Down)].into())
        .await
        .unwrap();
    assert_eq!(client.rest().await, "");
}

#[tokio::test]
async fn a_plain_cancel_request_of_postgres_follows_the_session_of_its_client() {
    const CANCEL: u128 = 0x0000_0010_04d2_162e_0000_0007_1234_5678;
    let (proxy, backend) = start(TcpMode::Terminate).await;
    let mut client = RawClient(connect(&proxy, &connector("postgresql"), "a.test").await.unwrap());
    let mut session = backend.accept().await;
    session.send("ready\n").await;
    client.read_until("\n").await;
    let mut second = RawClient(TcpStream::connect(proxy.https).await.unwrap());
    second.0.write_u128(CANCEL).await.unwrap();
    let mut server = backend.accept().await;
    assert_eq!(soon(server.0.read_u128()).await.unwrap(), CANCEL);
    drop(server);
    assert_eq!(second.rest().await, "");
}
