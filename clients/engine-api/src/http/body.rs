//! Answers with JSON, bodies that grow while the client reads them, and request bodies of which only the beginning counts.

use std::future::Future;
use std::io;

use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

use crate::error::ApiError;
use crate::http::request::json_problem;

/// Maximum number of pieces that wait for a slow client. A piece has less than 100 KiB, except in rare cases.
const QUEUE: usize = 16;
/// Maximum size of the JSON that starts a process, in bytes.
const START_MAX: usize = 64 << 10;

/// An answer that is JSON already.
pub(crate) fn json_text(json: impl Into<Body>) -> Response {
    let kind = HeaderValue::from_static("application/json");
    ([(header::CONTENT_TYPE, kind)], json.into()).into_response()
}

/// The writing end of a response body.
pub(crate) struct BodyWriter(mpsc::Sender<Result<Bytes, io::Error>>);

impl BodyWriter {
    /// Adds a piece. This waits while the client is slow.
    pub(crate) async fn write(&self, piece: impl Into<Bytes>) {
        if self.0.send(Ok(piece.into())).await.is_err() {
            // The client has gone, and `growing` is about to drop the caller.
            std::future::pending::<()>().await;
        }
    }
}

/// Returns a body with the pieces that `write` produces. If the client leaves, `write` is dropped. If `write` fails, the connection breaks,
/// so that the client does not take the body for complete.
pub(crate) fn growing<F>(write: impl FnOnce(BodyWriter) -> F) -> Body
where
    F: Future<Output = Result<(), ApiError>> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(QUEUE);
    let writing = write(BodyWriter(sender.clone()));
    tokio::spawn(async move {
        tokio::select! {
            result = writing => if let Err(error) = result {
                let _ = sender.send(Err(io::Error::other(error.message))).await;
            },
            () = sender.closed() => {}
        }
    });
    Body::from_stream(ReceiverStream::new(receiver))
}

/// Returns the first JSON value of a request body, and null for an empty body. Some clients never end the body of a request that turns
/// into a stream, so this does not wait for its end.
pub(crate) async fn first_json(body: Body) -> Result<Value, ApiError> {
    let mut pieces = body.into_data_stream();
    let mut text = Vec::new();
    while let Some(piece) = pieces.next().await {
        let piece =
            piece.map_err(|e| ApiError::bad_request(format!("the body of the request broke off: {e}")))?;
        text.extend_from_slice(&piece);
        if text.len() > START_MAX {
            return Err(ApiError::bad_request(format!(
                "the body of the request has more than {START_MAX} bytes"
            )));
        }
        if let Some(value) = whole_json(&text)? {
            return Ok(value);
        }
    }
    if text.trim_ascii().is_empty() {
        return Ok(Value::Null);
    }
    Err(ApiError::bad_request("the JSON of the request is not complete"))
}

/// Returns the first JSON value of a text; `None` if the text does not contain all of it.
fn whole_json(text: &[u8]) -> Result<Option<Value>, ApiError> {
    match serde_json::Deserializer::from_slice(text).into_iter().next() {
        Some(Ok(value)) => Ok(Some(value)),
        Some(Err(error)) if !error.is_eof() => Err(ApiError::bad_request(format!(
            "the body of the request is not valid JSON: {}",
            json_problem(text, &error)
        ))),
        Some(Err(_)) | None => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_starts_at_its_first_whole_value() {
        for (pieces, expected) in [
            (&[][..], Some("null")),
            (&[" \n"], Some("null")),
            (&[r#"{"Tty":true}"#], Some(r#"{"Tty":true}"#)),
            (
                &[r#"{"Tty""#, r#":true}"#, "rest of the input"],
                Some(r#"{"Tty":true}"#),
            ),
            (&[r#"{"Tty""#], None),
            (&["{'a'}"], None),
        ] {
            let pieces: Vec<Result<&str, io::Error>> = pieces.iter().map(|p| Ok(*p)).collect();
            let found = first_json(Body::from_stream(tokio_stream::iter(pieces))).await;
            assert_eq!(found.ok().map(|v| v.to_string()).as_deref(), expected);
        }
        let endless = tokio_stream::iter(std::iter::repeat_with(|| Ok::<_, io::Error>("[".repeat(1000))));
        assert!(first_json(Body::from_stream(endless)).await.is_err());
    }

    #[tokio::test]
    async fn a_broken_body_is_not_complete() {
        for (error, is_complete) in [(None, true), (Some(ApiError::bad_request("gone")), false)] {
            let body = growing(|out| async move {
                out.write("one").await;
                out.write("two").await;
                error.map_or(Ok(()), Err)
            });
            let read = axum::body::to_bytes(body, 100).await;
            assert_eq!(read.ok().as_deref(), is_complete.then_some(&b"onetwo"[..]));
        }
    }

    #[tokio::test]
    async fn the_writer_ends_with_its_client() {
        let (held, mut dropped) = mpsc::channel::<()>(1);
        let body = growing(|out| async move {
            out.write("one").await;
            let _held = held;
            std::future::pending().await
        });
        drop(body);
        assert_eq!(dropped.recv().await, None);
    }
}
