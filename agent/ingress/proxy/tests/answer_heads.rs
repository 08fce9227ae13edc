//! Heads of answers that are long, or not in the strict form.

use crate::setup::*;

#[tokio::test]
async fn the_client_gets_many_fields_and_loose_ones_in_their_strict_form() {
    let backend = RawBackend::start("a").await;
    let proxy = TestProxy::start(std::slice::from_ref(&backend.1)).await;
    let cookies = |count: usize| "set-cookie: a=b\r\n".repeat(count);
    for (fields, wanted) in [
        (cookies(398), cookies(398)),
        (cookies(399), "502 Bad Gateway".into()),
        ("X-A : b\r\n".into(), "x-a: b\r\n".into()),
        ("X-A: b\r\n\tc\r\n".into(), "x-a: b c\r\n".into()),
    ] {
        let mut client = proxy.begin("POST /", "").await;
        let (mut server, _) = backend.next().await;
        server
            .send(&format!(
                "HTTP/1.1 200 OK\r\n{fields}connection: close\r\ncontent-length: 0\r\n\r\n"
            ))
            .await;
        let head = client.answer().await.head;
        assert!(head.contains(&wanted), "{head}");
    }
}

#[tokio::test]
async fn the_log_names_the_fault_in_an_answer() {
    for (rest, wanted) in [
        ("content-length: x\r\n\r\n", "invalid Content-Length"),
        ("transfer-encoding: chunked\r\n\r\nx\r\n", "malformed chunk"),
    ] {
        let backend = RawBackend::start("a").await;
        let proxy = TestProxy::start(std::slice::from_ref(&backend.1)).await;
        let mut client = proxy.begin("POST /", "connection: close\r\n").await;
        let (mut server, _) = backend.next().await;
        server.send(&format!("HTTP/1.1 200 OK\r\n{rest}")).await;
        client.rest().await;
        let lines = proxy.control.access_log(0).await.unwrap().lines;
        assert!(lines[0].cause.contains(wanted), "{lines:?}");
    }
}
