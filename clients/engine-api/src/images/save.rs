//! `GET /images/get` and `GET /images/{name}/get`: writes images into an archive.

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::stream::{self, StreamExt};
use proto::host::SaveImagesRequest;

use super::repeated::Repeated;
use super::{image_error, platform};
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::Params;

/// `GET /images/get`.
pub(super) async fn several(
    Extension(daemon): Extension<Daemon>,
    params: Params,
    repeated: Repeated,
) -> Result<Response, ApiError> {
    save(&daemon, repeated.all("names"), &params).await
}

pub(super) async fn save(
    daemon: &Daemon,
    references: Vec<String>,
    params: &Params,
) -> Result<Response, ApiError> {
    let names = references.join(", ");
    let request = SaveImagesRequest {
        references,
        platform: platform::parse(params.text("platform"))?,
    };
    let parts = daemon.host().save_images(request).await;
    let mut parts = parts.map_err(image_error(&names))?.into_inner();
    // The daemon looks for all images before it sends the first part.
    let first = parts.message().await.map_err(image_error(&names))?;
    // A later error breaks off the transfer, so that the client does not take the part for the whole.
    let pieces = stream::iter(first.map(Ok))
        .chain(parts)
        .map(|part| part.map(|part| Bytes::from(part.data)));
    Ok((
        [(header::CONTENT_TYPE, "application/x-tar")],
        Body::from_stream(pieces),
    )
        .into_response())
}
