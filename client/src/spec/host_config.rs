//! Converts the body of `POST /containers/create` to the configuration of a container, and back for an inspection.
//!
//! Each module below reads some fields of Docker's objects `Config` and `HostConfig`, and shows them again. An inspection returns the
//! same values that the client sent, because programs compare them to decide whether a container is up to date.

use model::spec::TaskSpec;
use proto::convert::WireError;
use proto::host::{ContainerConfig, DockerForm, HostOptions};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::SpecError;
use super::decode::{decode, field};

mod binds;
mod devices;
mod disks;
mod endpoints;
mod hosts;
mod lifecycle;
mod limits;
mod mounts;
mod name;
mod ports;
mod process;
mod security;
#[cfg(test)]
mod tests;
mod tmpfs;
mod unsupported;

pub use endpoints::{WantedEndpoint, endpoint};
pub use limits::changed_limits;
pub use name::check as check_name;
pub use ports::{bindings as port_bindings, port_name};

/// A configuration in its parts, of which each module here knows some fields.
#[derive(Debug, Default)]
struct Parts {
    task: TaskSpec,
    options: HostOptions,
    form: DockerForm,
    /// All other fields.
    config: ContainerConfig,
}

impl From<Parts> for ContainerConfig {
    fn from(parts: Parts) -> Self {
        let is_default = parts.form == DockerForm::default();
        Self {
            task: Some((&parts.task).into()),
            options: Some(parts.options),
            docker_form: (!is_default).then_some(parts.form),
            ..parts.config
        }
    }
}

impl TryFrom<&ContainerConfig> for Parts {
    type Error = WireError;

    fn try_from(config: &ContainerConfig) -> Result<Self, WireError> {
        let mut config = config.clone();
        let mut task = config.task.take().unwrap_or_default();
        // The configuration of a service's container may lack what does not apply to it.
        task.container.get_or_insert_default();
        task.restart.get_or_insert_default();
        Ok(Self {
            task: task.try_into()?,
            options: config.options.take().unwrap_or_default(),
            form: config.docker_form.take().unwrap_or_default(),
            config,
        })
    }
}

/// The body of a request, of which only the object `HostConfig` is read.
#[derive(Default, Deserialize)]
#[serde(
    default,
    rename_all = "PascalCase",
    bound(deserialize = "T: Deserialize<'de> + Default")
)]
struct CreateRequestJson<T> {
    host_config: T,
}

/// Reads the fields of `HostConfig` that a module knows.
fn host_config<T: DeserializeOwned + Default>(body: &Value) -> Result<T, SpecError> {
    decode::<CreateRequestJson<T>>(body).map(|body| body.host_config)
}

/// Converts limits for the `RUN` steps of a build. `host_config` has the names and values of Docker's `HostConfig`. Returns `None` if it
/// sets no limit.
///
/// # Errors
/// [`SpecError`] if a value does not fit.
pub fn step_limits(host_config: Map<String, Value>) -> Result<Option<ContainerConfig>, SpecError> {
    let mut parts = Parts::default();
    limits::read(&json!({"HostConfig": host_config}), &mut parts)?;
    let config = ContainerConfig::from(parts);
    Ok((config != Parts::default().into()).then_some(config))
}

/// Converts the body of `POST /containers/create`. `name` may be empty.
///
/// # Errors
/// [`SpecError`] if the JSON does not fit, or if it contains a setting that rswarm does not have.
pub fn container(body: &Value, name: &str) -> Result<ContainerConfig, SpecError> {
    name::check(name)?;
    unsupported::refuse_all(field(body, "HostConfig"))?;
    let mut parts = Parts::default();
    parts.config.name = name.trim_start_matches('/').to_owned();
    process::read(body, &mut parts)?;
    lifecycle::read(body, &mut parts)?;
    mounts::read(body, &mut parts)?;
    limits::read(body, &mut parts)?;
    disks::read(body, &mut parts)?;
    devices::read(body, &mut parts)?;
    security::read(body, &mut parts)?;
    hosts::read(body, &mut parts)?;
    ports::read(body, &mut parts)?;
    endpoints::read(body, &mut parts)?;
    Ok(parts.into())
}

/// The configuration of a container in Docker's form.
#[derive(Debug)]
pub struct Shown {
    /// The object `Config`: settings that do not depend on the host.
    pub(crate) config: Value,
    /// The object `HostConfig`, with the default values of all fields that rswarm does not have.
    pub(crate) host_config: Value,
}

impl TryFrom<&ContainerConfig> for Shown {
    type Error = WireError;

    fn try_from(config: &ContainerConfig) -> Result<Self, WireError> {
        let parts = Parts::try_from(config)?;
        let mut host_config = Map::new();
        for part in [
            unsupported::shown(),
            lifecycle::shown(&parts),
            mounts::shown(&parts),
            limits::shown(&parts),
            disks::shown(&parts.options),
            devices::shown(&parts),
            security::shown(&parts),
            hosts::shown(&parts),
            ports::shown(&parts),
            endpoints::shown(&parts),
        ] {
            if let Value::Object(part) = part {
                host_config.extend(part);
            }
        }
        Ok(Self {
            config: process::shown(&parts),
            host_config: host_config.into(),
        })
    }
}
