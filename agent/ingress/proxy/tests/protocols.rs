//! HTTP/2, gRPC, WebSockets and streamed bodies through the proxy, and the timeout on silence.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Instant;

use bytes::Bytes;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, Channel};

use crate::setup::*;

#[tokio::test]
async fn an_http2_client_reaches_an_http1_backend_on_ipv6_with_joined_and_large_cookies() {
    let backend = TestBackend::on("[::1]:0", "a", false).await;
    let proxy = TestProxy::start(&backend.specs()).await;
    let (mut client, large) = (proxy.http2().await, format!("b={}", "x".repeat(40_000)));
    for _ in 0..3 {
        let mut request = request("/p");
        request.headers_mut().append("cookie", "a=1".parse().unwrap());
        request.headers_mut().append("cookie", large.parse().unwrap());
        let seen = text(client.send_request(request).await.unwrap()).await;
        assert!(seen.starts_with("GET /p HTTP/1.1\n"));
        assert_eq!(
            (field(&seen, "host"), field(&seen, "cookie")),
            (Some("a.test"), Some(&*format!("a=1; {large}")))
        );
    }
    assert_eq!(backend.accepted.load(SeqCst), 1);
}

#[tokio::test]
async fn grpc_streams_in_both_directions_and_its_status_counts() {
    let backend = TestBackend::on("127.0.0.1:0", "a", true).await;
    let mut proxy = TestProxy::with(1, Default::default(), &backend.specs()).await;
    proxy.edit_pool(|pool| pool.http2 = true).await;
    let seen = proxy.get("/p", "te: trailers\r\n").await.body;
    assert!(
        seen.starts_with("GET http://a.test/p HTTP/2.0\n") && field(&seen, "te") == Some("trailers"),
        "{seen}"
    );
    let mut client = proxy.http2().await;
    for status in ["0", "5", "14"] {
        let (mut upload, body) = Channel::<Bytes, hyper::Error>::new(1);
        let request = Request::post("http://a.test/mirror").body(body.boxed()).unwrap();
        let mut answer = soon(client.send_request(request)).await.unwrap().into_body();
        for message in ["one", "two"] {
            upload.send_data(message.into()).await.unwrap();
            assert_eq!(
                soon(answer.frame()).await.unwrap().unwrap().into_data().unwrap(),
                message
            );
        }
        let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), status.parse().unwrap())]);
        upload.send_trailers(trailers.clone()).await.unwrap();
        assert_eq!(soon(answer.collect()).await.unwrap().trailers(), Some(&trailers));
    }
    let (counters, old) = (proxy.control.counters().await.unwrap(), proxy.pool().await.old);
    assert_eq!(
        (old.attempts, old.errors, counters.routes["a.test"].errors),
        (4, 1, 1)
    );
    assert_eq!(backend.accepted.load(SeqCst), 1);
}

#[tokio::test]
async fn large_bodies_pass_between_all_versions() {
    for is_http2 in [false, true] {
        let backend = TestBackend::on("127.0.0.1:0", "a", is_http2).await;
        let mut proxy = TestProxy::start(&backend.specs()).await;
        proxy.edit_pool(|pool| pool.http2 = is_http2).await;
        let body = "0123456789".repeat(300_000);
        let request = Request::put("http://a.test/mirror")
            .body(full(body.clone()))
            .unwrap();
        assert!(text(proxy.http2().await.send_request(request).await.unwrap()).await == body);
        let mut client = proxy
            .begin("PUT /", "expect: 100-continue\r\ncontent-length: 3000000\r\n")
            .await;
        assert_eq!(client.answer().await.status, 100);
        client.send(&body).await;
        assert!(field(&client.answer().await.body, "body") == Some(&body));
        client
            .send(&(head("GET /", "transfer-encoding: chunked\r\n") + "2\r\nhi\r\n0\r\n\r\n"))
            .await;
        assert_eq!(field(&client.answer().await.body, "body"), Some("hi"));
        client.send(&(head("HEAD /", "") + &head("GET /", ""))).await;
        assert!(client.read_until("\r\n\r\n").await.starts_with("HTTP/1.1 200"));
        assert_eq!(client.answer().await.status, 200);
    }
}

#[tokio::test]
async fn a_websocket_outlives_its_route_and_counts_until_it_closes() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::start(&backend.specs()).await;
    let mut client = proxy.connect().await;
    client.send(&(head("GET /", UPGRADE) + "early\n")).await;
    let answer = client.answer().await;
    assert_eq!(
        (answer.status, field(&answer.head, "upgrade")),
        (101, Some("websocket"))
    );
    assert_eq!(client.read_until("early\n").await, "hello\nearly\n");
    proxy.edit(|table| *table = Default::default()).await;
    client.send("late\n").await;
    assert_eq!(client.read_until("\n").await, "late\n");
    assert_eq!(proxy.control.in_flight().await.unwrap(), [("a".into(), 1)].into());
    drop(client);
    eventually("the WebSocket has ended", async || {
        proxy.control.in_flight().await.unwrap().is_empty()
    })
    .await;
}

#[tokio::test]
async fn the_timeout_is_on_silence_and_not_on_the_total_time() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::start(&backend.specs()).await;
    let timeout = 2 * SHORT;
    proxy.edit_route(|route| route.timeout = Some(timeout)).await;
    let mut held = proxy.begin("GET /hold", "").await;
    let mut stuck = proxy.begin("PUT /", "content-length: 9\r\n").await;
    let mut websocket = proxy.begin("GET /", UPGRADE).await;
    let mut upload = proxy.begin("PUT /", "transfer-encoding: chunked\r\n").await;
    let mut download = proxy.begin("PUT /mirror", "transfer-encoding: chunked\r\n").await;
    let (start, mut pace) = (Instant::now(), tokio::time::interval(SHORT / 8));
    while start.elapsed() < timeout + SHORT {
        pace.tick().await;
        for client in [&mut upload, &mut download, &mut websocket] {
            client.send("1\r\n~\r\n").await;
        }
        download.read_until("~").await;
        websocket.read_until("~").await;
    }
    upload.send("0\r\n\r\n").await;
    assert_eq!(
        [
            upload.answer().await.status,
            held.answer().await.status,
            stuck.answer().await.status
        ],
        [200, 504, 408]
    );
    assert!(!download.rest().await.contains("0\r\n"));
    websocket.rest().await;
    assert_eq!(proxy.pool().await.old.errors, 1);
}

#[tokio::test]
async fn a_body_that_breaks_off_never_looks_complete() {
    let backend = RawBackend::start("a").await;
    let proxy = TestProxy::start(std::slice::from_ref(&backend.1)).await;
    let mut client = proxy.begin("GET /", "").await;
    let (mut server, _) = backend.next().await;
    server
        .send("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\n~\r\n")
        .await;
    client.read_until("~\r\n").await;
    drop(server);
    assert_eq!(client.rest().await, "");
    assert_eq!(proxy.control.counters().await.unwrap().routes["a.test"].errors, 1);

    let mut client = proxy.begin("PUT /", "transfer-encoding: chunked\r\n").await;
    client.send("1\r\n~\r\n").await;
    let (mut server, _) = backend.next().await;
    server.read_until("~\r\n").await;
    drop(client);
    assert_eq!(
        (server.rest().await, proxy.pool().await.old.errors),
        (String::new(), 1)
    );
}

#[tokio::test]
async fn a_backend_that_speaks_nonsense_gives_502() {
    let backend = RawBackend::start("a").await;
    let proxy = TestProxy::start(std::slice::from_ref(&backend.1)).await;
    for nonsense in ["SSH-2.0\r\n\r\n", "HTTP/1.1 101 OK\r\nupgrade: x\r\n\r\n"] {
        let mut client = proxy.begin("POST /", "").await;
        let (mut server, _) = backend.next().await;
        server.send(nonsense).await;
        assert_eq!(client.answer().await.status, 502, "{nonsense}");
    }
}

#[tokio::test]
async fn an_answer_says_whether_its_connection_ends_for_an_unread_body() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::start(&backend.specs()).await;
    for (framing, body) in [
        ("content-length: 2\r\n", "hi"),
        ("transfer-encoding: chunked\r\n", "2\r\nhi\r\n0\r\n\r\n"),
    ] {
        let mut client = proxy.begin("POST /", framing).await;
        client.send(body).await;
        assert_eq!(
            field(&client.answer().await.head, "connection"),
            None,
            "{framing}"
        );
    }
    proxy
        .edit_route(|route| route.allow = vec!["192.0.2.0/24".parse().unwrap()])
        .await;
    let answer = proxy
        .begin("POST /", "content-length: 2\r\n")
        .await
        .answer()
        .await;
    assert_eq!(
        (answer.status, field(&answer.head, "connection")),
        (403, Some("close"))
    );
}

#[tokio::test]
async fn a_backend_that_refuses_an_upload_and_resets_is_heard() {
    use tokio::io::AsyncWriteExt;
    let backend = RawBackend::start("a").await;
    let proxy = TestProxy::start(std::slice::from_ref(&backend.1)).await;
    // The reset must fall between a read and a write of the proxy, so one upload would not show it.
    for _ in 0..20 {
        let client = proxy.begin("PUT /", "content-length: 1000000000\r\n").await;
        let (reader, mut writer) = client.0.into_split();
        let upload = tokio::spawn(async move { while writer.write_all(&[0; 1 << 16]).await.is_ok() {} });
        let (mut connection, _) = backend.next().await;
        connection.read_until("\0").await;
        connection
            .send("HTTP/1.1 413 Too Large\r\ncontent-length: 0\r\n\r\n")
            .await;
        drop(connection);
        assert_eq!(
            RawClient(tokio::io::join(reader, tokio::io::sink()))
                .answer()
                .await
                .status,
            413
        );
        upload.abort();
    }
}
