//! `DELETE /containers/{id}`.

use axum::Extension;
use axum::http::StatusCode;
use proto::host::RemoveContainerRequest;

use super::find::{find, service_of};
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{Params, Path};
use crate::http::uninterrupted::uninterrupted;

/// `DELETE /containers/{id}`.
pub(super) async fn remove(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    params: Params,
) -> Result<StatusCode, ApiError> {
    // Docker then removes only the link, and keeps the container.
    if params.is_set("link") {
        return Err(ApiError::bad_request(
            "the removal of a link is not supported: create the container again without the link",
        ));
    }
    uninterrupted(async move {
        let (found, force) = (find(&daemon, &id).await, params.is_set("force"));
        if found.is_ok()
            && let Some(named) = service_of(&daemon, &id, &found).await?
            && named.remove(&daemon.with_errors(), force).await?.is_some()
        {
            return Ok(StatusCode::NO_CONTENT);
        }
        let request = RemoveContainerRequest {
            container: found?.id,
            force,
            volumes: params.is_set("v"),
        };
        daemon.host().remove_container(request).await?;
        Ok(StatusCode::NO_CONTENT)
    })
    .await
}
