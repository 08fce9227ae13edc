//! Endpoints about nodes.

use axum::http::StatusCode;
use axum::{Extension, Json};
use model::object::{Cluster, Object};
use proto::control::spec;
use proto::host::EventsRequest;
use proto::identity::digest;
use proto::types::{self, Kind};
use serde_json::{Value, json};

use crate::cluster::swarm;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{JsonBody, Params, Path};
use client::docker;

/// A node in Docker's form, with its state as a manager.
fn shown(object: types::Object, cluster: &Cluster) -> Result<Value, ApiError> {
    let manager = match &object.object {
        Some(types::object::Object::Node(node)) => node.manager.clone(),
        _ => None,
    };
    match object.try_into()? {
        Object::Node(node) => {
            let mut shown = docker::node(&node, manager.as_ref());
            // Clients take a node for one with an old certificate if its authority is another one.
            let is_new = node.identity.issuer == digest(&cluster.security.signing().certificate);
            shown["Description"]["TLSInfo"] = match is_new {
                true => docker::tls_info(cluster),
                false => json!({"TrustRoot": node.identity.issuer}),
            };
            Ok(client::docker_answer::node(shown))
        }
        _ => Err(ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "the daemon returned an object that is not a node",
        )),
    }
}

/// `GET /nodes`.
pub(crate) async fn list(
    Extension(daemon): Extension<Daemon>,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let nodes = daemon.list_wire(Kind::Node, params.filters()?).await?;
    let (cluster, _) = swarm::describe(&daemon.after_read()).await?;
    let shown = |node| shown(node, &cluster);
    let all: Vec<Value> = nodes.into_iter().map(shown).collect::<Result<_, _>>()?;
    Ok(Json(all.into()))
}

/// `GET /nodes/{id}`.
pub(crate) async fn inspect(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
) -> Result<Json<Value>, ApiError> {
    let node = daemon.get_wire(Kind::Node, &id).await?;
    let (cluster, _) = swarm::describe(&daemon.after_read()).await?;
    Ok(Json(shown(node, &cluster)?))
}

/// `POST /nodes/{id}/update`.
pub(crate) async fn update(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    params: Params,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    let Object::Node(stored) = daemon.get(Kind::Node, &id).await? else {
        return Err(ApiError::new(
            StatusCode::NOT_FOUND,
            format!("node {id} not found"),
        ));
    };
    let wanted = client::spec::node(&body, Some(&stored.spec))?;
    let wanted = spec::Spec::Node((&wanted).into());
    daemon
        .update(stored.id.to_string(), params.version()?, wanted)
        .await?;
    Ok(StatusCode::OK)
}

/// `DELETE /nodes/{id}`.
pub(crate) async fn remove(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    params: Params,
) -> Result<StatusCode, ApiError> {
    if let Err(error) = daemon
        .remove(Kind::Node, id.clone(), params.is_set("force"))
        .await
        && (error.status != StatusCode::NOT_FOUND || has_left(&daemon, &id).await != Ok(true))
    {
        return Err(error);
    }
    Ok(StatusCode::OK)
}

/// Whether this manager has seen the node go. Docker keeps a node after `swarm leave`, so scripts remove it next.
async fn has_left(daemon: &Daemon, node: &str) -> Result<bool, ApiError> {
    let request = EventsRequest {
        since_ns: 1,
        // The event can follow the change by a moment.
        until_ns: client::time::now_ns() + 500_000_000,
        ..EventsRequest::default()
    };
    let mut events = daemon.host().events(request).await?.into_inner();
    while let Some(event) = events.message().await? {
        let is_named = event.id == node || event.attributes.get("name").is_some_and(|name| name == node);
        if is_named && event.kind == "node" && event.action == "remove" {
            return Ok(true);
        }
    }
    Ok(false)
}
