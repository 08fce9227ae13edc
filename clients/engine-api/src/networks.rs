//! Endpoints about networks: those of this host, and those of the cluster.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use model::object::{Network, Object};
use model::spec::HOST_NETWORK;
use proto::control::spec;
use proto::host::{HostNetwork, HostNetworkRequest};
use proto::types::{Kind, NetworkSpec};
use serde_json::{Value, json};
use tonic::Code;

use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{JsonBody, Params, Path};
use crate::http::uninterrupted::uninterrupted;
use client::docker;
use select::networks::predefined_id;

mod local;
mod members;
mod membership;
mod of_worker;

/// The endpoints of this module.
pub(crate) fn routes() -> Router {
    Router::new()
        .route("/networks", get(list))
        .route("/networks/create", post(create))
        .route("/networks/{id}", get(inspect).delete(remove))
        .route("/networks/{id}/connect", post(membership::connect))
        .route("/networks/{id}/disconnect", post(membership::disconnect))
}

/// Drivers that Docker has, and for which rswarm cannot create a network.
const DRIVERS_OF_DOCKER: [&str; 4] = ["macvlan", "ipvlan", "host", "null"];

/// The network that a client names.
enum Found {
    OfHost(Box<HostNetwork>),
    OfCluster(Arc<Network>),
}

/// Finds a network by its name, its ID, or the beginning of its ID. `scope` is `local`, `swarm`, or empty for both; no network has
/// another scope. A name means the network of this host first.
async fn find(daemon: &Daemon, reference: &str, scope: &str) -> Result<Found, ApiError> {
    let mut local = match scope {
        "" | "local" => local::list(daemon, Vec::new()).await?,
        _ => Vec::new(),
    };
    if let Some(exact) = local
        .iter()
        .position(|n| n.id == reference || select::networks::name(n) == reference)
    {
        return Ok(Found::OfHost(local.swap_remove(exact).into()));
    }
    if matches!(scope, "" | "swarm")
        && let Some(found) = of_cluster(daemon, reference).await?
    {
        return Ok(Found::OfCluster(found));
    }
    // Services can use the network of their nodes, so clients look for it among the networks of the cluster too.
    if scope == "swarm" && (reference == HOST_NETWORK || reference == predefined_id(HOST_NETWORK)) {
        let [host, _] = select::networks::without_record();
        return Ok(Found::OfHost(host.into()));
    }
    local.retain(|n| !reference.is_empty() && n.id.starts_with(reference));
    match (local.pop(), local.is_empty()) {
        (Some(found), true) => Ok(Found::OfHost(found.into())),
        (Some(_), false) => Err(ApiError::bad_request(format!(
            "network {reference:.200} is ambiguous: several IDs begin like this"
        ))),
        (None, _) => Err(ApiError::new(
            StatusCode::NOT_FOUND,
            format!("network {reference:.200} not found"),
        )),
    }
}

/// Finds a network of the cluster; `None` also on a host that is no manager, because such a host knows only its own networks.
async fn of_cluster(daemon: &Daemon, reference: &str) -> Result<Option<Arc<Network>>, ApiError> {
    match daemon.get_wire(Kind::Network, reference).await {
        Ok(object) => match object.try_into()? {
            Object::Network(network) => Ok(Some(network)),
            _ => Ok(None),
        },
        Err(error) if error.status == StatusCode::NOT_FOUND => Ok(None),
        Err(error) if error.status == StatusCode::SERVICE_UNAVAILABLE => {
            let info = daemon.info().await?;
            if info.active && info.manager {
                Err(error)
            } else {
                Ok(None)
            }
        }
        Err(error) => Err(error),
    }
}

/// `GET /networks`. As in Docker, the list has only the networks of this host if no manager answers.
async fn list(Extension(daemon): Extension<Daemon>, params: Params) -> Result<Json<Value>, ApiError> {
    let filters = params.filters()?;
    let of_host = local::list(&daemon, filters.clone()).await?;
    let mut all: Vec<_> = of_host.iter().map(local::shown).collect();
    match daemon.list_wire(Kind::Network, filters.clone()).await {
        Ok(objects) => {
            for object in objects {
                if let Object::Network(network) = object.try_into()? {
                    all.push(shown(&network));
                }
            }
        }
        Err(error) if error.status == StatusCode::SERVICE_UNAVAILABLE => {
            let mut joined = of_worker::list(&daemon).await?;
            select::networks::keep(&mut joined, &filters)
                .map_err(|why| ApiError::bad_request(why.to_string()))?;
            all.extend(joined.iter().map(local::shown));
        }
        Err(error) => return Err(error),
    }
    Ok(Json(all.into()))
}

/// A network of the cluster, with the fields that clients expect of every network.
fn shown(network: &Network) -> Value {
    let mut network = docker::network(network);
    network["Containers"] = json!({});
    network["ConfigFrom"] = json!({"Network": ""});
    network["IPAM"]["Options"] = Value::Null;
    network["ConfigOnly"] = json!(false);
    network
}

/// `GET /networks/{id}`, with the containers of this host that are in the network.
async fn inspect(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let found = match find(&daemon, &id, params.text("scope")).await {
        Err(error)
            if error.status == StatusCode::NOT_FOUND && matches!(params.text("scope"), "" | "swarm") =>
        {
            Found::OfHost(Box::new(of_worker::find(&daemon, &id).await?.ok_or(error)?))
        }
        found => found?,
    };
    let (mut shown, id, name) = match found {
        Found::OfHost(network) => {
            let shown = local::shown(&network);
            (
                shown,
                network.id.clone(),
                select::networks::name(&network).to_owned(),
            )
        }
        Found::OfCluster(network) => (shown(&network), network.id.to_string(), network.spec.name.clone()),
    };
    if params.text("scope") == "swarm" {
        shown["Scope"] = json!("swarm");
    }
    shown["Containers"] = members::members(&daemon, &id, &name).await?;
    Ok(Json(shown))
}

/// `POST /networks/create`. The driver `overlay` makes a network of the cluster, and `bridge` one of this host.
async fn create(
    Extension(daemon): Extension<Daemon>,
    JsonBody(body): JsonBody,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let wanted = client::spec::network(&body)?;
    let (id, warnings) = match wanted.driver.as_str() {
        "overlay" => {
            client::bridges::check_name_is_free(&daemon, &wanted.name).await?;
            let reply = daemon.create(spec::Spec::Network((&wanted).into())).await?;
            (reply.id, reply.warnings)
        }
        "bridge" => {
            let wanted = NetworkSpec::from(&wanted);
            let create = async move { Ok(daemon.host().create_host_network(wanted).await?.into_inner()) };
            (uninterrupted(create).await?.id, Vec::new())
        }
        driver => {
            // Docker looks for a plugin with the name of an unknown driver, and does not find it.
            let status = if DRIVERS_OF_DOCKER.contains(&driver) {
                StatusCode::BAD_REQUEST
            } else {
                StatusCode::NOT_FOUND
            };
            let message = format!(
                "network {}: the driver {driver:.80} is not supported: use bridge for a network of this host, or overlay for one of the \
                 cluster",
                wanted.name
            );
            return Err(ApiError::new(status, message));
        }
    };
    Ok((
        StatusCode::CREATED,
        Json(json!({"Id": id, "Warning": warnings.join("; ")})),
    ))
}

/// `DELETE /networks/{id}`.
async fn remove(Extension(daemon): Extension<Daemon>, Path(id): Path) -> Result<StatusCode, ApiError> {
    match find(&daemon, &id, "").await? {
        Found::OfHost(network) => uninterrupted(remove_from_host(daemon, network.id)).await?,
        Found::OfCluster(network) => {
            daemon
                .remove(Kind::Network, network.id.to_string(), false)
                .await?
        }
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn remove_from_host(daemon: Daemon, id: String) -> Result<(), ApiError> {
    let request = HostNetworkRequest { network: id };
    match daemon.host().remove_host_network(request).await {
        Ok(_) => Ok(()),
        // Docker's status for a network with containers.
        Err(status) if status.code() == Code::FailedPrecondition => {
            Err(ApiError::new(StatusCode::FORBIDDEN, status.message()))
        }
        Err(status) => Err(status.into()),
    }
}
