//! Compressed answers: whole ones, streams and broken ones.

use std::io::Read;

use http::Request;
use http_body_util::BodyExt;

use crate::setup::*;

/// Returns the text that a client can read so far, and whether the data is complete.
fn decode(coding: &str, data: &[u8]) -> (Vec<u8>, bool) {
    let mut text = Vec::new();
    let result = match coding {
        "gzip" => flate2::read::GzDecoder::new(data).read_to_end(&mut text),
        _ => zstd::Decoder::new(data).unwrap().read_to_end(&mut text),
    };
    (text, result.is_ok())
}

#[tokio::test]
async fn a_long_text_arrives_smaller_and_whole() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::start(&backend.specs()).await;
    proxy
        .edit_rules(|rules| {
            rules.compress = true;
            rules.response_headers = [("content-type".into(), "text/plain".into())].into();
        })
        .await;
    let sent: String = (0..60_000).map(|number| (number % 999).to_string()).collect();
    let mut client = proxy.http2().await;
    for coding in ["gzip", "zstd"] {
        let post = Request::post("http://a.test/mirror").header("accept-encoding", coding);
        let answer = soon(client.send_request(post.body(full(sent.clone())).unwrap()))
            .await
            .unwrap();
        assert_eq!(answer.headers()["content-encoding"], coding);
        let data = soon(answer.collect()).await.unwrap().to_bytes();
        let (text, is_complete) = decode(coding, &data);
        assert!(
            is_complete && text == sent.as_bytes() && data.len() < sent.len() / 2,
            "{coding}"
        );
    }
}

#[tokio::test]
async fn a_stream_is_readable_at_each_pause_and_a_broken_one_never_looks_complete() {
    let backend = RawBackend::start("a").await;
    let mut proxy = TestProxy::start(std::slice::from_ref(&backend.1)).await;
    proxy.edit_rules(|rules| rules.compress = true).await;
    for coding in ["gzip", "zstd"] {
        let mut client = proxy
            .begin("GET /", &format!("accept-encoding: {coding}\r\n"))
            .await;
        let (mut server, _) = backend.next().await;
        server
            .send("HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\ntransfer-encoding: chunked\r\n\r\n")
            .await;
        assert_eq!(
            field(&client.answer().await.head, "content-encoding"),
            Some(coding)
        );
        let mut data = Vec::new();
        for word in ["one", "two"] {
            server.send(&format!("3\r\n{word}\r\n")).await;
            while !decode(coding, &data).0.ends_with(word.as_bytes()) {
                data.extend(next_chunk(&mut client).await);
            }
        }
        drop(server);
        assert_eq!(client.rest().await, "");
    }
}

async fn next_chunk(client: &mut RawClient) -> Vec<u8> {
    use tokio::io::AsyncReadExt;
    let length = usize::from_str_radix(client.read_until("\r\n").await.trim(), 16).unwrap();
    let mut chunk = vec![0; length];
    soon(client.0.read_exact(&mut chunk)).await.unwrap();
    client.read_until("\r\n").await;
    chunk
}
