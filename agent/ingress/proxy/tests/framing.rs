//! The bytes on an HTTP/1.1 connection to a backend, and the cases in which it takes another request.

use crate::setup::*;

const OK: &str = "HTTP/1.1 200 Fine\r\ncontent-length: 2\r\n\r\nok";

async fn start() -> (RawBackend, TestProxy) {
    let backend = RawBackend::start("a").await;
    let proxy = TestProxy::with(1, Default::default(), std::slice::from_ref(&backend.1)).await;
    (backend, proxy)
}

#[tokio::test]
async fn an_upload_keeps_only_its_announced_trailers_and_leaves_the_connection_usable() {
    let (backend, proxy) = start().await;
    let mut client = proxy
        .begin(
            "GET /",
            "transfer-encoding: chunked\r\ntrailer: sum, host, sum\r\n",
        )
        .await;
    let (mut server, sent) = backend.next().await;
    assert_eq!(field(&sent, "transfer-encoding"), Some("chunked"));
    client.send("2\r\nab\r\n").await;
    assert_eq!(server.read_until("b\r\n").await, "2\r\nab\r\n");
    client.send("0\r\nsum: 1\r\nhost: b\r\nother: 2\r\n\r\n").await;
    assert_eq!(server.read_until("\r\n\r\n").await, "0\r\nsum: 1\r\n\r\n");
    server.send(OK).await;
    let answer = client.answer().await.head;
    assert!(
        answer.starts_with("HTTP/1.1 200 Fine\r\n") && !answer.contains("a.test"),
        "{answer}"
    );
    client.send(&head("GET /next?a", "")).await;
    assert_eq!(server.read_until("\r\n").await, "GET /next?a HTTP/1.1\r\n");
}

#[tokio::test]
async fn surplus_bytes_and_an_unfinished_upload_end_the_connection() {
    let (backend, proxy) = start().await;
    for (headers, at_once, later) in [("", OK, ""), ("", "", OK), ("content-length: 9\r\n", "", "")] {
        let mut client = proxy.begin("POST /", headers).await;
        let (mut server, _) = backend.next().await;
        server.send(&format!("{OK}{at_once}")).await;
        assert_eq!(client.answer().await.body, "ok");
        server.send(later).await;
        assert_eq!(server.rest().await, "");
    }
}

#[tokio::test]
async fn a_request_is_repeated_whole_after_a_malformed_answer() {
    let (backend, proxy) = start().await;
    let mut client = proxy.begin("GET /", "a: b\r\n").await;
    let (mut server, first) = backend.next().await;
    server
        .send("HTTP/1.1 100 Go\r\n\r\nHTTP/1.1 200 OK\r\ncontent-length: x\r\n\r\n")
        .await;
    let (mut server, second) = backend.next().await;
    assert_eq!(first, second);
    server.send(OK).await;
    assert_eq!(client.answer().await.body, "ok");
}

#[tokio::test]
async fn long_and_short_chunks_arrive_in_order() {
    let backend = TestBackend::start("a").await;
    let proxy = TestProxy::start(&backend.specs()).await;
    let mut client = proxy.begin("POST /", "transfer-encoding: chunked\r\n").await;
    let chunks = [1, 2730, 2, 300_000, 2731, 5].map(|count| "abc".repeat(count));
    for chunk in &chunks {
        client.send(&format!("{:x}\r\n{chunk}\r\n", chunk.len())).await;
    }
    client.send("0\r\n\r\n").await;
    assert!(field(&client.answer().await.body, "body") == Some(&chunks.concat()));
}
