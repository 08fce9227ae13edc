//! Malformed requests, slow clients, floods, and the bounds on connections.

use std::sync::atomic::Ordering::SeqCst;

use ingress_proxy::ProxyLimits;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::AsyncWriteExt;

use crate::setup::*;

const HTTP2_START: &str = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

#[tokio::test]
async fn a_malformed_request_gets_its_status_and_reaches_no_backend() {
    let backend = TestBackend::start("a").await;
    let proxy = TestProxy::start(&backend.specs()).await;
    for (request, status) in [
        ("GET / HTTP/1.1\r\nhost: unknown.test\r\n\r\n".into(), 404),
        ("GET / HTTP/1.1\r\n\r\n".into(), 400),
        ("GET / HTTP/1.1\r\nhost: a.test:1@b.test\r\n\r\n".into(), 400),
        ("\x16\x03\x01\x02\0\x01\r\n\r\n".into(), 400),
        (head("GET /", "host: a.test\r\n"), 400),
        (head("GET http://b.test/", ""), 400),
        (head("GET /a/..%2Fb", ""), 400),
        (head("OPTIONS *", ""), 400),
        (head("CONNECT a.test:80", ""), 405),
        (head("POST /", "content-length: 1\r\ncontent-length: 2\r\n"), 400),
        (head("POST /", "transfer-encoding: gzip, chunked\r\n"), 400),
        (head("GET /", "folded: a\r\n b\r\n"), 400),
        (head("GET /", &format!("large: {}\r\n", "x".repeat(66_000))), 431),
        (
            head("GET /", &format!("huge: {}\r\n", "x".repeat(1_000_000))),
            431,
        ),
        (head("GET /", &"many: x\r\n".repeat(101)), 431),
    ] {
        let mut client = proxy.connect().await;
        client.send(&request).await;
        assert_eq!(client.answer().await.status, status, "{request:.80}");
    }
    let mut large = request("/");
    large
        .headers_mut()
        .insert("large", "x".repeat(66_000).parse().unwrap());
    assert_eq!(
        soon(proxy.http2().await.send_request(large))
            .await
            .unwrap()
            .status(),
        431
    );
    assert_eq!(backend.requests.load(SeqCst), 0);
}

#[tokio::test]
async fn a_length_beside_chunks_is_dropped_and_ends_the_connection() {
    let backend = TestBackend::start("a").await;
    let proxy = TestProxy::start(&backend.specs()).await;
    let mut client = proxy
        .begin("POST /", "content-length: 3\r\ntransfer-encoding: chunked\r\n")
        .await;
    client
        .send(&format!("2\r\nhi\r\n0\r\n\r\n{}", head("GET /second", "")))
        .await;
    let seen = client.answer().await.body;
    assert_eq!(
        (field(&seen, "content-length"), field(&seen, "body")),
        (None, Some("hi"))
    );
    assert_eq!(
        (client.rest().await, backend.requests.load(SeqCst)),
        (String::new(), 1)
    );
}

#[tokio::test]
async fn a_slow_head_and_a_missing_handshake_are_closed() {
    let backend = TestBackend::start("a").await;
    let proxy = TestProxy::with(
        1,
        ProxyLimits {
            head: SHORT,
            ..Default::default()
        },
        &backend.specs(),
    )
    .await;
    let (mut mute, mut slow, mut idle) = (
        proxy.connect().await,
        proxy.connect().await,
        proxy.connect().await,
    );
    let mut mute_tls = RawClient(tokio::net::TcpStream::connect(proxy.https).await.unwrap());
    let mut mute_http2 = proxy.connect().await;
    mute_http2.send(HTTP2_START).await;
    idle.ask("GET /", "").await;
    slow.ask("GET /", "").await;
    slow.send("GET / HTTP/1.1\r\nslow: ").await;
    eventually("the slow head is cut", async || {
        slow.0.write_all(b"x").await.is_err()
    })
    .await;
    for client in [&mut mute, &mut mute_tls, &mut mute_http2] {
        client.rest().await;
    }
    assert_eq!(idle.ask("GET /", "").await.status, 200);
}

#[tokio::test]
async fn idle_clients_and_clients_that_take_no_answer_are_closed() {
    let backend = RawBackend::start("a").await;
    let limits = ProxyLimits {
        idle: SHORT,
        stall: SHORT,
        ..Default::default()
    };
    let proxy = TestProxy::with(1, limits, std::slice::from_ref(&backend.1)).await;
    let (mut idle, mut idle_http2) = (proxy.begin("GET /%00", "").await, proxy.http2().await);
    idle_http2.send_request(request("/%00")).await.unwrap();
    let (_http1, mut http2) = (proxy.begin("GET /", "").await, proxy.http2().await);
    let _unread = http2.send_request(request("/"));
    let endless = async || {
        let (mut server, _) = backend.next().await;
        server.send("HTTP/1.1 200 OK\r\n\r\n").await;
        while server.0.write_all(&[b'x'; 65_536]).await.is_ok() {}
    };
    soon(async { tokio::join!(endless(), endless()) }).await;
    idle.rest().await;
    eventually("the idle client has a GOAWAY", async || idle_http2.is_closed()).await;
    assert_eq!(proxy.pool().await.old.errors, 0);
}

#[tokio::test]
async fn a_flood_of_http2_resets_is_closed() {
    let mut proxy = TestProxy::start(&[]).await;
    proxy.edit_pool(|pool| pool.asleep = true).await;
    let frame = |kind: u8, flags: u8, stream: u32, data: &[u8]| {
        [
            &[0, 0, u8::try_from(data.len()).unwrap(), kind, flags],
            &stream.to_be_bytes()[..],
            data,
        ]
        .concat()
    };
    let (get, reset) = (
        |stream| frame(1, 5, stream, b"\x82\x86\x84\x01\x06a.test"),
        |stream| frame(3, 0, stream, &[0, 0, 0, 8]),
    );
    // The second flood resets only requests that the proxy has begun, which the HTTP/2 library does not count.
    for waits in [false, true] {
        let mut client = proxy.connect().await;
        client.send(HTTP2_START).await;
        for round in 0..40 {
            let streams = (0..90).map(|number| 1 + 2 * (round * 90 + number));
            client
                .0
                .write_all(&streams.clone().flat_map(get).collect::<Vec<_>>())
                .await
                .ok();
            let is_closed = async || proxy.control.counters().await.unwrap().connections == 0;
            if waits {
                eventually("the requests have begun", async || {
                    proxy.pool().await.waiting == 90 || is_closed().await
                })
                .await;
            }
            client
                .0
                .write_all(&streams.flat_map(reset).collect::<Vec<_>>())
                .await
                .ok();
            if waits {
                eventually("the requests have ended", async || {
                    proxy.pool().await.waiting == 0
                })
                .await;
            }
        }
        client.rest().await;
    }
}

#[tokio::test]
async fn one_address_cannot_take_all_connections_or_requests() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::with(
        2,
        ProxyLimits {
            per_address: 2,
            ..Default::default()
        },
        &backend.specs(),
    )
    .await;
    let (mut streams, _second) = (proxy.http2().await, proxy.connect().await);
    let _held = [
        streams.send_request(request("/hold")),
        streams.send_request(request("/hold")),
    ];
    backend.has_requests(2).await;
    assert_eq!(
        soon(streams.send_request(request("/"))).await.unwrap().status(),
        429
    );
    assert_eq!(proxy.begin("GET /", "").await.rest().await, "");
    assert_eq!(proxy.control.counters().await.unwrap().refused_connections, 1);
    assert_eq!(
        proxy
            .connect_from("127.0.0.2")
            .await
            .ask("GET /", "")
            .await
            .status,
        200
    );
    proxy
        .edit(|table| table.options.trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()])
        .await;
    assert_eq!(proxy.get("/", "").await.status, 200);
}

#[tokio::test]
async fn at_the_bound_of_connections_idle_clients_make_room_and_busy_ones_stay() {
    let backend = TestBackend::start("a").await;
    let limits = ProxyLimits {
        connections: 2,
        brief_idle: SHORT,
        ..Default::default()
    };
    let proxy = TestProxy::with(2, limits, &backend.specs()).await;
    let (mut busy, mut idle) = (proxy.begin("GET /hold", "").await, proxy.connect().await);
    idle.ask("GET /", "").await;
    assert_eq!(proxy.get("/", "").await.status, 200);
    assert_eq!(idle.rest().await, "");
    backend.release();
    assert_eq!(busy.answer().await.status, 200);
}

/// The limit of descriptors applies to the whole process, so the test runs again in a process of its own.
#[tokio::test]
async fn without_free_descriptors_the_proxy_pauses_and_goes_on() {
    const INNER: &str = "INGRESS_TEST_OWN_PROCESS";
    if std::env::var_os(INNER).is_none() {
        let mut again = std::process::Command::new(std::env::current_exe().unwrap());
        let output = again
            .arg("without_free_descriptors")
            .env(INNER, "1")
            .output()
            .unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        return assert!(output.status.success() && report.contains("1 passed"), "{report}");
    }
    let proxy = TestProxy::start(&[]).await;
    let (socket, limit) = (
        tokio::net::TcpSocket::new_v4().unwrap(),
        getrlimit(Resource::Nofile),
    );
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: Some(0),
            ..limit
        },
    )
    .unwrap();
    let mut client = RawClient(socket.connect(proxy.http).await.unwrap());
    client.send(&head("GET /", "")).await;
    assert!(tokio::time::timeout(SHORT, client.answer()).await.is_err());
    setrlimit(Resource::Nofile, limit).unwrap();
    assert_eq!(client.answer().await.status, 503);
}
