//! The answers to long jobs: a line of JSON for each piece of news.

use std::convert::Infallible;

use axum::body::{Body, Bytes};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::stream::{self, StreamExt};
use proto::host::ImageEvent;
use serde_json::{Value, json};
use tonic::{Status, Streaming};

/// Answers with the lines that `lines` makes of each event of a job.
///
/// The answer begins after the first `early` events. An error before that becomes an HTTP error, because many clients look only at the
/// status. A later error becomes the last line. The job ends if the client disconnects.
pub(super) async fn follow<F>(
    mut events: Streaming<ImageEvent>,
    early: usize,
    mut lines: F,
) -> Result<Response, Status>
where
    F: FnMut(ImageEvent) -> Vec<Value> + Send + 'static,
{
    let mut begun = Vec::new();
    let mut has_more = true;
    for _ in 0..early {
        match events.message().await? {
            Some(event) => begun.extend(lines(event)),
            None => {
                has_more = false;
                break;
            }
        }
    }
    let first = stream::iter([packed(&begun)]);
    let rest = stream::unfold(has_more.then_some((events, lines)), |job| async move {
        let (mut events, mut lines) = job?;
        match events.message().await {
            Ok(Some(event)) => Some((packed(&lines(event)), Some((events, lines)))),
            Ok(None) => None,
            Err(status) => Some((packed(&[failure(status.message())]), None)),
        }
    });
    let body = Body::from_stream(first.chain(rest).map(Ok::<_, Infallible>));
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}

/// The answer to a job that failed before its first event, for endpoints whose clients expect errors in the lines.
pub(super) fn failed(status: &Status) -> Response {
    let line = packed(&[failure(status.message())]);
    ([(header::CONTENT_TYPE, "application/json")], line).into_response()
}

/// A line of text that clients print as it is.
pub(crate) fn stream(text: &str) -> Value {
    json!({"stream": format!("{text}\n")})
}

/// The last line of a job that failed.
pub(crate) fn failure(message: &str) -> Value {
    json!({"errorDetail": {"message": message}, "error": message})
}

/// Joins lines. Docker ends them with both characters, and some clients split at them.
fn packed(lines: &[Value]) -> Bytes {
    let lines: String = lines.iter().map(|line| format!("{line}\r\n")).collect();
    lines.into()
}
