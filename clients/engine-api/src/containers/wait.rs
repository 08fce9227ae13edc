//! `POST /containers/{id}/wait`: tells a client when a container ends.

use axum::Extension;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use client::wait::Waiter;
use proto::host::WaitContainerReply;
use proto::host::wait_container_request::Until;
use serde_json::{Value, json};

use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::body::growing;
use crate::http::request::{Params, Path};

fn until(condition: &str) -> Result<Until, ApiError> {
    match condition {
        "" | "not-running" => Ok(Until::NotRunning),
        "next-exit" => Ok(Until::NextExit),
        "removed" => Ok(Until::Removed),
        other => Err(ApiError::bad_request(format!(
            "invalid condition: \"{other:.40}\": use not-running, next-exit or removed"
        ))),
    }
}

/// The answer after the end. Clients take an `Error` for a failed wait, so it is absent without a problem.
fn ended(reply: &WaitContainerReply) -> Value {
    let mut shown = json!({"StatusCode": reply.exit_code});
    if !reply.error.is_empty() {
        shown["Error"] = json!({"Message": reply.error});
    }
    shown
}

/// `POST /containers/{id}/wait`. The headers are sent as soon as the daemon cannot miss the end any more: `docker run` starts the container
/// only then.
pub(crate) async fn wait(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    params: Params,
) -> Result<Response, ApiError> {
    let until = until(params.text("condition"))?;
    let mut waiter = Waiter::register(&mut daemon.host(), id.trim_start_matches('/'), until).await?;
    let body = growing(|out| async move {
        out.write(format!("{}\n", ended(&waiter.end().await?))).await;
        Ok(())
    });
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_have_the_words_of_docker() {
        for (text, expected) in [
            ("", Some(Until::NotRunning)),
            ("not-running", Some(Until::NotRunning)),
            ("next-exit", Some(Until::NextExit)),
            ("removed", Some(Until::Removed)),
            ("Removed", None),
            ("stopped", None),
        ] {
            assert_eq!(until(text).ok(), expected, "{text}");
        }
    }

    #[test]
    fn an_end_without_a_problem_has_no_error() {
        for (exit_code, error, expected) in [
            (0, "", json!({"StatusCode": 0})),
            (137, "", json!({"StatusCode": 137})),
            (
                127,
                "no such program",
                json!({"StatusCode": 127, "Error": {"Message": "no such program"}}),
            ),
        ] {
            let reply = WaitContainerReply {
                ended: true,
                exit_code,
                error: error.into(),
            };
            assert_eq!(ended(&reply), expected);
        }
    }
}
