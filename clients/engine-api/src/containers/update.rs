//! `POST /containers/{id}/update`: new limits and another restart policy.

use axum::{Extension, Json};
use proto::host::ContainerRequest;
use proto::host::change_container_request::Change;
use serde_json::{Value, json};

use super::change::change;
use super::find;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{JsonBody, Path};
use client::spec;

/// `POST /containers/{id}/update`.
pub(super) async fn update(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    JsonBody(body): JsonBody,
) -> Result<Json<Value>, ApiError> {
    let container = find(&daemon, &id).await?.id;
    let request = ContainerRequest {
        container: container.clone(),
    };
    let found = daemon.host().inspect_container(request).await?.into_inner();
    let update = spec::changed_limits(&body, &found.config.unwrap_or_default())?;
    let reply = change(daemon, container, Change::Update(update)).await?;
    Ok(Json(json!({"Warnings": reply.warnings})))
}
