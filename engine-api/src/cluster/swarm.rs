//! Endpoints about the cluster itself, which Docker calls a swarm.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::{Extension, Json};
use model::object::{Cluster, Object};
use proto::control::{
    InitClusterRequest, JoinClusterRequest, JoinTokenRequest, LeaveClusterRequest, UnlockKeyRequest,
    UnlockRequest, UpdateClusterRequest,
};
use proto::types::{self, Availability, Kind};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{JsonBody, Params};
use client::spec::decode;

mod fixed_settings;

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// The certificate authority of the cluster, as clients compare it with that of a node.
pub(crate) fn tls_info(c: &Cluster) -> Value {
    json!({"TrustRoot": c.security.signing().certificate})
}

/// The cluster in Docker's form, without its join tokens.
fn cluster(c: &Cluster, autolock: bool) -> Value {
    json!({
        "ID": c.id.to_string(), "Version": {"Index": c.meta.version},
        "CreatedAt": c.meta.created_at.rfc3339(), "UpdatedAt": c.meta.updated_at.rfc3339(),
        "Spec": {
            "Name": "default", "Labels": {},
            "Orchestration": {"TaskHistoryRetentionLimit": c.task_history_limit},
            "Raft": fixed_settings::raft(),
            "Dispatcher": {"HeartbeatPeriod": nanoseconds(c.heartbeat)},
            "CAConfig": {"NodeCertExpiry": nanoseconds(c.security.certificate_expiry)},
            "TaskDefaults": {},
            "EncryptionConfig": {"AutoLockManagers": autolock},
        },
        "TLSInfo": tls_info(c),
        "RootRotationInProgress": c.security.next.is_some(),
        "DefaultAddrPool": c.address_pools.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "SubnetSize": c.subnet_prefix, "DataPathPort": c.data_path_port.unwrap_or(Cluster::VXLAN_PORT),
    })
}

/// Asks the managers for the cluster. Returns it with its form for clients.
pub(crate) async fn describe(daemon: &Daemon) -> Result<(Arc<Cluster>, Value), ApiError> {
    let object = daemon.get(Kind::Cluster, "").await?;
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
    let shown = cluster(&found, autolock);
    Ok((found, shown))
}

/// `GET /swarm`.
pub(crate) async fn inspect(Extension(daemon): Extension<Daemon>) -> Result<Json<Value>, ApiError> {
    let (_, mut shown) = describe(&daemon).await?;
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

/// Docker's settings of a swarm. [`fixed_settings`] checks those that cannot change.
#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct SwarmSpec {
    orchestration: Orchestration,
    dispatcher: Dispatcher,
    #[serde(rename = "CAConfig")]
    ca_config: CaConfig,
    encryption_config: EncryptionConfig,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Orchestration {
    task_history_retention_limit: Option<i32>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Dispatcher {
    heartbeat_period: u64,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct CaConfig {
    node_cert_expiry: u64,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct EncryptionConfig {
    auto_lock_managers: bool,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Init {
    listen_addr: String,
    advertise_addr: String,
    force_new_cluster: bool,
    spec: SwarmSpec,
    availability: String,
    default_addr_pool: Vec<String>,
    subnet_size: u32,
    data_path_port: u32,
}

fn availability(text: &str) -> Result<i32, ApiError> {
    let availability = match text {
        "" | "active" => Availability::Active,
        "pause" => Availability::Paused,
        "drain" => Availability::Drain,
        other => {
            return Err(ApiError::bad_request(format!(
                "invalid availability \"{other}\": use active, pause or drain"
            )));
        }
    };
    Ok(availability.into())
}

/// `POST /swarm/init`. The answer is the ID of this node.
pub(crate) async fn init(
    Extension(daemon): Extension<Daemon>,
    JsonBody(body): JsonBody,
) -> Result<Json<Value>, ApiError> {
    let asked: Init = decode(&body)?;
    fixed_settings::check(client::spec::field(&body, "Spec"))?;
    let request = InitClusterRequest {
        advertise_addr: asked.advertise_addr,
        listen_addr: asked.listen_addr,
        task_history_limit: asked.spec.orchestration.task_history_retention_limit,
        heartbeat_ns: asked.spec.dispatcher.heartbeat_period,
        certificate_expiry_ns: asked.spec.ca_config.node_cert_expiry,
        address_pools: asked.default_addr_pool,
        subnet_prefix: asked.subnet_size,
        data_path_port: asked.data_path_port,
        availability: availability(&asked.availability)?,
        autolock: asked.spec.encryption_config.auto_lock_managers,
        force_new: asked.force_new_cluster,
        ..InitClusterRequest::default()
    };
    match daemon.control().init_cluster(request).await {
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

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Join {
    listen_addr: String,
    advertise_addr: String,
    remote_addrs: Vec<String>,
    join_token: String,
    availability: String,
}

/// `POST /swarm/join`.
pub(crate) async fn join(
    Extension(daemon): Extension<Daemon>,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    let asked: Join = decode(&body)?;
    let request = JoinClusterRequest {
        managers: asked.remote_addrs,
        token: asked.join_token,
        listen_addr: asked.listen_addr,
        advertise_addr: asked.advertise_addr,
        availability: availability(&asked.availability)?,
        ..JoinClusterRequest::default()
    };
    match daemon.control().join_cluster(request).await {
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
    let asked: SwarmSpec = decode(&body)?;
    fixed_settings::check(&body)?;
    let not_zero = |value: u64| (value > 0).then_some(value);
    let request = UpdateClusterRequest {
        version: params.version()?,
        task_history_limit: asked.orchestration.task_history_retention_limit,
        heartbeat_ns: not_zero(asked.dispatcher.heartbeat_period),
        certificate_expiry_ns: not_zero(asked.ca_config.node_cert_expiry),
        autolock: Some(asked.encryption_config.auto_lock_managers),
        rotate_unlock_key: params.is_set("rotateManagerUnlockKey"),
        level: None,
    };
    if let Err(status) = daemon.control().update_cluster(request).await {
        return Err(daemon.explain(status).await);
    }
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
    match daemon.control().unlock_key(UnlockKeyRequest {}).await {
        Ok(reply) => Ok(Json(json!({ "UnlockKey": reply.into_inner().key }))),
        Err(status) => Err(daemon.explain(status).await),
    }
}
