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
        let request = ConnectContainerRequest {
            container: containers::find(&daemon, &request.container).await?.id,
            network: Some(wanted.network),
            links: wanted.links,
        };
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
        let request = DisconnectContainerRequest {
            container: containers::find(&daemon, &request.container).await?.id,
            network: name,
            force: request.force,
        };
        daemon.host().disconnect_container(request).await?;
        Ok(StatusCode::OK)
    })
    .await
}
