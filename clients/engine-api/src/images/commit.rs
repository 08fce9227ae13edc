//! `POST /commit`: creates an image from the files of a container.

mod config;

use axum::http::StatusCode;
use axum::{Extension, Json};
use proto::host::CommitContainerRequest;
use serde_json::{Value, json};

use config::Changes;

use super::names;
use super::repeated::Repeated;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{Params, WholeBody, json_problem};

/// Reads the body: a configuration that replaces settings of the container. Many clients send none.
fn settings(body: &[u8]) -> Result<Changes, ApiError> {
    if body.trim_ascii().is_empty() {
        return Ok(Changes::default());
    }
    let json: Value = serde_json::from_slice(body).map_err(|e| {
        ApiError::bad_request(format!(
            "the body of the request is not valid JSON: {}",
            json_problem(body, &e)
        ))
    })?;
    config::changes(&json)
}

pub(super) async fn commit(
    Extension(daemon): Extension<Daemon>,
    params: Params,
    repeated: Repeated,
    WholeBody(body): WholeBody,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let container = params.text("container");
    if container.is_empty() {
        return Err(ApiError::bad_request("the parameter container is missing"));
    }
    let settings = settings(&body)?;
    let request = CommitContainerRequest {
        container: container.to_owned(),
        reference: names::join(params.text("repo"), params.text("tag")),
        message: params.text("comment").to_owned(),
        author: params.text("author").to_owned(),
        // Later instructions win.
        changes: (settings.instructions.into_iter())
            .chain(repeated.all("changes"))
            .collect(),
        env: settings.env,
        labels: settings.labels.into_iter().collect(),
        pause: params.text("pause").is_empty() || params.is_set("pause"),
    };
    let reply = daemon.host().commit_container(request).await?.into_inner();
    Ok((StatusCode::CREATED, Json(json!({"Id": reply.image_id}))))
}
