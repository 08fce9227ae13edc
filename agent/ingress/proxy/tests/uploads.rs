//! Bodies that exceed the limit of their route.

use std::future::poll_fn;

use http::Request;

use crate::setup::*;

#[tokio::test]
async fn a_body_over_the_limit_gets_413_and_counts_against_no_backend() {
    for is_http2 in [false, true] {
        let backend = TestBackend::on("127.0.0.1:0", "a", is_http2).await;
        let mut proxy = TestProxy::start(&backend.specs()).await;
        proxy.edit_pool(|pool| pool.http2 = is_http2).await;
        proxy.edit_rules(|rules| rules.max_body = Some(4)).await;
        let chunked = "transfer-encoding: chunked\r\n";
        for (headers, body, status) in [
            ("content-length: 4\r\n", "abcd", 200),
            ("content-length: 5\r\nexpect: 100-continue\r\n", "", 413),
            (chunked, "2\r\nab\r\n2\r\ncd\r\n0\r\n\r\n", 200),
            (chunked, "2\r\nab\r\n3\r\ncde\r\n0\r\n\r\n", 413),
        ] {
            let mut client = proxy.begin("POST /", headers).await;
            client.send(body).await;
            assert_eq!(client.answer().await.status, status, "{is_http2} {body:?}");
        }
        let pool = proxy.pool().await;
        assert_eq!((pool.requests, pool.old.errors), (3, 0));
    }
}

#[tokio::test]
async fn a_refused_http2_upload_gets_room_before_it_is_reset() {
    let mut proxy = TestProxy::start(&[]).await;
    proxy.edit_rules(|rules| rules.max_body = Some(4)).await;
    let (mut client, connection) = h2::client::handshake(proxy.connect().await.0).await.unwrap();
    tokio::spawn(connection);
    let post = Request::post("http://a.test/").header("content-length", "9000000");
    let (answer, mut upload) = client.send_request(post.body(()).unwrap(), false).unwrap();
    let answer = soon(answer).await.unwrap();
    assert_eq!(answer.status(), 413);
    // This is more than the window of a stream.
    upload.send_data(vec![0; 600_000].into(), false).unwrap();
    upload.reserve_capacity(1);
    while upload.capacity() == 0 {
        soon(poll_fn(|cx| upload.poll_capacity(cx)))
            .await
            .unwrap()
            .unwrap();
    }
    let reason = soon(poll_fn(|cx| upload.poll_reset(cx))).await;
    assert_eq!(reason.unwrap(), h2::Reason::NO_ERROR);
}
