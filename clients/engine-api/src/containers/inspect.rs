//! `GET /containers/{id}/json`.

use axum::Extension;
use axum::response::Response;

use super::find::find_details;
use super::list::sizes;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::body::json_text;
use crate::http::request::{Params, Path, Version};
use client::container_json::inspection_text;

/// `GET /containers/{id}/json`.
pub(super) async fn inspect(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    Extension(version): Extension<Version>,
    params: Params,
) -> Result<Response, ApiError> {
    let details = find_details(&daemon, &id).await?;
    let sizes = sizes(&daemon, &params).await?;
    Ok(json_text(inspection_text(&details, sizes.as_ref(), version)?))
}
