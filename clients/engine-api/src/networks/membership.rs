//! Endpoints that add a container to a network and remove it from there.

use axum::Extension;
use axum::http::StatusCode;
use proto::host::{ConnectContainerRequest, DisconnectContainerRequest};
use serde::Deserialize;

use super::{Found, find};
use crate::containers;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{JsonBody, Path};
use crate::http::uninterrupted::uninterrupted;
use client::spec::{self, decode};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ConnectRequestJson {
    container: String,
    force: bool,
}

/// Finds a network that containers can join after their creation, and returns its name, and its ID in the cluster; the ID is empty for a
/// network of this host.
async fn joinable(daemon: &Daemon, reference: &str) -> Result<(String, String), ApiError> {
    match find(daemon, reference, "").await? {
        Found::OfHost(network) if ["host", "none"].contains(&select::networks::name(&network)) => {
            Err(ApiError::new(
                StatusCode::FORBIDDEN,
                format!(
                    "a container cannot join or leave the network {0}: create it with the network mode {0}",
                    select::networks::name(&network)
                ),
            ))
        }
        Found::OfHost(network) => Ok((select::networks::name(&network).to_owned(), String::new())),
        Found::OfCluster(network) => Ok((network.spec.name.clone(), network.id.to_string())),
    }
}

/// The answer after a change of a service. It has no place for warnings.
fn logged(container: &str, warnings: &[String]) -> StatusCode {
    for warning in warnings {
        tracing::warn!(container, "{warning}");
    }
    StatusCode::OK
}

/// `POST /networks/{id}/connect`.
pub(super) async fn connect(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    let request: ConnectRequestJson = decode(&body)?;
    uninterrupted(async move {
        let (name, id) = joinable(&daemon, &id).await?;
        let mut wanted = spec::endpoint(&name, &body)?;
        wanted.network.network = id;
        let found = containers::find(&daemon, &request.container).await;
        let named = containers::service_of(&daemon, &request.container, &found).await?;
        let mut request = ConnectContainerRequest {
            container: request.container,
            network: Some(wanted.network),
            links: wanted.links,
        };
        if let Some(named) = named
            && let Some(warnings) = named.connect(&daemon.with_errors(), &request).await?
        {
            return Ok(logged(&request.container, &warnings));
        }
        request.container = found?.id;
        daemon.host().connect_container(request).await?;
        Ok(StatusCode::OK)
    })
    .await
}

/// `POST /networks/{id}/disconnect`.
pub(super) async fn disconnect(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    let request: ConnectRequestJson = decode(&body)?;
    uninterrupted(async move {
        // The configuration of the container contains names.
        let (name, _) = joinable(&daemon, &id).await?;
        let found = containers::find(&daemon, &request.container).await;
        let named = containers::service_of(&daemon, &request.container, &found).await?;
        let mut request = DisconnectContainerRequest {
            container: request.container,
            network: name,
            force: request.force,
        };
        if let Some(named) = named
            && let Some(warnings) = named.disconnect(&daemon.with_errors(), &request.network).await?
        {
            return Ok(logged(&request.container, &warnings));
        }
        request.container = found?.id;
        daemon.host().disconnect_container(request).await?;
        Ok(StatusCode::OK)
    })
    .await
}
