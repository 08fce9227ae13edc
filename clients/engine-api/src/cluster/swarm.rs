//! Endpoints about the cluster itself, which Docker calls a swarm.

use std::sync::Arc;

use axum::http::{HeaderMap, StatusCode, header};
use axum::{Extension, Json};
use model::object::{Cluster, Object};
use proto::control::{
    JoinTokenRequest, LeaveClusterRequest, UnlockKeyRequest, UnlockRequest, UpdateClusterRequest,
};
use proto::types::{self, Kind};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::access::Entrance;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{JsonBody, Params};
use client::docker;
use client::spec::{decode, swarm};

/// Asks the managers for the cluster. Returns it with its form for clients.
pub(crate) async fn describe(daemon: &Daemon) -> Result<(Arc<Cluster>, Value), ApiError> {
    let object = daemon.get_wire(Kind::Cluster, "").await?;
    // Clients never get the key, by which the managers know that autolock is on.
    let autolock = match &object.object {
        Some(types::object::Object::Cluster(cluster)) => cluster
            .security
            .as_ref()
            .is_some_and(|security| security.autolock),
        _ => false,
    };
    let Object::Cluster(found) = object.try_into()? else {
        return Err(ApiError::new(
            StatusCode::NOT_FOUND,
            "This node is not part of a swarm",
        ));
    };
    let shown = client::docker_answer::object(docker::cluster(&found, autolock));
    Ok((found, shown))
}

/// Whether a request comes from the docker command, and not from a library.
pub(super) fn is_docker_command(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT);
    agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Docker-Client/"))
}

/// `GET /swarm`. Only administrators get the join tokens.
pub(crate) async fn inspect(
    Extension(daemon): Extension<Daemon>,
    Extension(entrance): Extension<Entrance>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let (_, mut shown) = describe(&daemon).await?;
    // Libraries read the settings here. The docker command would print an empty token, so it gets the refusal of the daemon.
    if !is_docker_command(&headers) && entrance.is_confined(&daemon).await? {
        shown["JoinTokens"] = json!({"Worker": "", "Manager": ""});
        return Ok(Json(shown));
    }
    let token = |manager| {
        let request = JoinTokenRequest {
            manager,
            ..JoinTokenRequest::default()
        };
        let daemon = daemon.clone();
        async move { Ok::<_, ApiError>(daemon.control().join_token(request).await?.into_inner().token) }
    };
    let (worker, manager) = tokio::try_join!(token(false), token(true))?;
    shown["JoinTokens"] = json!({"Worker": worker, "Manager": manager});
    Ok(Json(shown))
}

/// `POST /swarm/init`. The answer is the ID of this node.
pub(crate) async fn init(
    Extension(daemon): Extension<Daemon>,
    JsonBody(body): JsonBody,
) -> Result<Json<Value>, ApiError> {
    match daemon.control().init_cluster(swarm::init(&body)?).await {
        Ok(reply) => Ok(Json(reply.into_inner().node_id.into())),
        Err(status) => Err(already_member(&daemon, status).await),
    }
}

/// Gives the error of a node that is already in a cluster its Docker form.
async fn already_member(daemon: &Daemon, status: tonic::Status) -> ApiError {
    if status.code() == tonic::Code::FailedPrecondition && daemon.info().await.is_ok_and(|info| info.active) {
        return ApiError::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one.",
        );
    }
    status.into()
}

/// `POST /swarm/join`.
pub(crate) async fn join(
    Extension(daemon): Extension<Daemon>,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    match daemon.control().join_cluster(swarm::join(&body)?).await {
        Ok(_) => Ok(StatusCode::OK),
        Err(status) => Err(already_member(&daemon, status).await),
    }
}

/// `POST /swarm/leave`.
pub(crate) async fn leave(
    Extension(daemon): Extension<Daemon>,
    params: Params,
) -> Result<StatusCode, ApiError> {
    let request = LeaveClusterRequest {
        force: params.is_set("force"),
    };
    let Err(refusal) = daemon.control().leave_cluster(request).await else {
        return Ok(StatusCode::OK);
    };
    if matches!(
        refusal.code(),
        tonic::Code::PermissionDenied | tonic::Code::Unauthenticated
    ) {
        return Err(refusal.into());
    }
    let is_member = daemon.info().await.is_ok_and(|info| info.active);
    let message = if is_member {
        refusal.message()
    } else {
        "This node is not part of a swarm"
    };
    Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message))
}

/// `POST /swarm/update`: new settings, new join tokens, or a new key to unlock managers.
pub(crate) async fn update(
    Extension(daemon): Extension<Daemon>,
    params: Params,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    let settings = swarm::update(&body)?;
    let request = UpdateClusterRequest {
        version: params.version()?,
        rotate_unlock_key: params.is_set("rotateManagerUnlockKey"),
        ..settings
    };
    daemon
        .reply(daemon.control().update_cluster(request).await)
        .await?;
    for (name, manager) in [("rotateWorkerToken", false), ("rotateManagerToken", true)] {
        if params.is_set(name) {
            let request = JoinTokenRequest {
                manager,
                rotate: true,
                ..JoinTokenRequest::default()
            };
            daemon.control().join_token(request).await?;
        }
    }
    Ok(StatusCode::OK)
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Unlock {
    unlock_key: String,
}

/// `POST /swarm/unlock`.
pub(crate) async fn unlock(
    Extension(daemon): Extension<Daemon>,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    let asked: Unlock = decode(&body)?;
    let request = UnlockRequest {
        key: asked.unlock_key,
    };
    daemon.control().unlock(request).await?;
    Ok(StatusCode::OK)
}

/// `GET /swarm/unlockkey`.
pub(crate) async fn unlock_key(Extension(daemon): Extension<Daemon>) -> Result<Json<Value>, ApiError> {
    let reply = daemon.control().unlock_key(UnlockKeyRequest {}).await;
    Ok(Json(json!({ "UnlockKey": daemon.reply(reply).await?.key })))
}
