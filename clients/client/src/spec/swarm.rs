//! Settings of the cluster, which Docker calls a swarm.

use model::object::Cluster;
use proto::control::{InitClusterRequest, JoinClusterRequest, UpdateClusterRequest};
use proto::types::Availability;
use serde::Deserialize;
use serde_json::Value;

use super::SpecError;
use super::decode::{decode, field};
use super::form::{forms, nanoseconds};

pub(crate) mod fixed_settings;

forms! {
    /// The settings that can change. [`fixed_settings`] has the others.
    struct SwarmSpec {
        orchestration: Orchestration,
        dispatcher: Dispatcher,
        ca_config as "CAConfig": CaConfig,
        encryption_config: EncryptionConfig,
    }

    struct Orchestration {
        task_history_retention_limit: Option<i32>,
    }

    struct Dispatcher {
        heartbeat_period: u64,
    }

    struct CaConfig {
        node_cert_expiry: u64,
    }

    struct EncryptionConfig {
        auto_lock_managers: bool,
    }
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

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Join {
    listen_addr: String,
    advertise_addr: String,
    remote_addrs: Vec<String>,
    join_token: String,
    availability: String,
}

pub(crate) fn shown(cluster: &Cluster, autolock: bool) -> SwarmSpec {
    let mut json = SwarmSpec::default();
    json.orchestration.task_history_retention_limit = Some(cluster.task_history_limit);
    json.dispatcher.heartbeat_period = nanoseconds(cluster.heartbeat);
    json.ca_config.node_cert_expiry = nanoseconds(cluster.security.certificate_expiry);
    json.encryption_config.auto_lock_managers = autolock;
    json
}

fn availability(text: &str) -> Result<i32, SpecError> {
    match text {
        "" | "active" => Ok(Availability::Active.into()),
        "pause" => Ok(Availability::Paused.into()),
        "drain" => Ok(Availability::Drain.into()),
        other => Err(SpecError::Invalid(format!(
            "invalid availability \"{other}\": use active, pause or drain"
        ))),
    }
}

/// Converts the body of `POST /swarm/init`.
pub fn init(body: &Value) -> Result<InitClusterRequest, SpecError> {
    let asked: Init = decode(body)?;
    fixed_settings::check(field(body, "Spec"))?;
    Ok(InitClusterRequest {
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
    })
}

/// Converts the body of `POST /swarm/join`.
pub fn join(body: &Value) -> Result<JoinClusterRequest, SpecError> {
    let asked: Join = decode(body)?;
    Ok(JoinClusterRequest {
        managers: asked.remote_addrs,
        token: asked.join_token,
        listen_addr: asked.listen_addr,
        advertise_addr: asked.advertise_addr,
        availability: availability(&asked.availability)?,
        ..JoinClusterRequest::default()
    })
}

/// Converts the body of `POST /swarm/update`.
pub fn update(body: &Value) -> Result<UpdateClusterRequest, SpecError> {
    let asked: SwarmSpec = decode(body)?;
    fixed_settings::check(body)?;
    let not_zero = |value: u64| (value > 0).then_some(value);
    Ok(UpdateClusterRequest {
        task_history_limit: asked.orchestration.task_history_retention_limit,
        heartbeat_ns: not_zero(asked.dispatcher.heartbeat_period),
        certificate_expiry_ns: not_zero(asked.ca_config.node_cert_expiry),
        autolock: Some(asked.encryption_config.auto_lock_managers),
        ..UpdateClusterRequest::default()
    })
}
