//! Converts the body of `POST /containers/create` to the configuration of a container, and back for an inspection.
//!
//! Each module below reads some fields of Docker's objects `Config` and `HostConfig`, and shows them again. An inspection returns the
//! same values that the client sent, because programs compare them to decide whether a container is up to date.

use model::spec::{ContainerOptions, TaskSpec};
use proto::convert::WireError;
use proto::host::{Container, ContainerConfig, ContainerDetails, DockerForm};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::SpecError;
use super::decode::{decode, field};
use super::form::to_json;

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

pub use binds::read as bind;
pub use endpoints::{WantedEndpoint, endpoint};
pub use limits::changed_limits;
pub use mounts::add_anonymous_volume;
pub use name::check as check_name;
pub use ports::port_name;
pub(crate) use ports::{PortBindingJson, bindings as port_bindings};

/// Docker's field for the domain name of a container.
const DOMAIN: &str = "Domainname";

/// A configuration in its parts, of which each module here knows some fields.
#[derive(Debug, Default)]
struct Parts {
    task: TaskSpec,
    /// The options of the container in `task`.
    options: ContainerOptions,
    form: DockerForm,
    /// All other fields.
    config: ContainerConfig,
}

impl From<Parts> for ContainerConfig {
    fn from(mut parts: Parts) -> Self {
        parts.task.container.options = parts.options;
        let is_default = parts.form == DockerForm::default();
        Self {
            docker_form: (!is_default).then_some(parts.form),
            ..parts.config.with_spec(&parts.task)
        }
    }
}

impl TryFrom<&ContainerConfig> for Parts {
    type Error = WireError;

    fn try_from(config: &ContainerConfig) -> Result<Self, WireError> {
        let mut config = config.clone();
        let mut task = config.spec()?;
        Ok(Self {
            options: std::mem::take(&mut task.container.options),
            task,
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
    let mut parts = parts(body)?;
    parts.config.name = name.trim_start_matches('/').to_owned();
    Ok(parts.into())
}

fn parts(body: &Value) -> Result<Parts, SpecError> {
    unsupported::refuse_all(field(body, "HostConfig"))?;
    let mut parts = Parts::default();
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
    Ok(parts)
}

/// The configuration of a container in an inspection.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Shown {
    pub(crate) config: process::ConfigJson,
    host_config: HostConfigJson,
}

impl Shown {
    /// `network_mode` is shown for a container whose creator named none.
    pub(crate) fn new(
        details: &ContainerDetails,
        container: &Container,
        network_mode: &str,
    ) -> Result<Self, WireError> {
        let mut parts = Parts::try_from(details.config.as_ref().unwrap_or(&ContainerConfig::default()))?;
        if parts.config.network_mode.is_empty() {
            network_mode.clone_into(&mut parts.form.network_mode);
        }
        Ok(Self {
            config: process::in_effect(&parts, details, container),
            host_config: shown(&parts),
        })
    }
}

/// The object `HostConfig`, with the default values of all fields that rswarm does not have.
#[derive(Serialize)]
struct HostConfigJson {
    #[serde(flatten)]
    unsupported: unsupported::UnsupportedJson,
    #[serde(flatten)]
    lifecycle: lifecycle::LifecycleJson,
    #[serde(flatten)]
    mounts: mounts::MountsJson,
    #[serde(flatten)]
    limits: limits::ResourcesJson,
    #[serde(flatten)]
    disks: disks::DisksJson,
    #[serde(flatten)]
    devices: devices::DevicesJson,
    #[serde(flatten)]
    security: security::SecurityJson,
    #[serde(flatten)]
    hosts: hosts::HostsJson,
    #[serde(flatten)]
    ports: ports::PortsJson,
    #[serde(flatten)]
    endpoints: endpoints::NetworkModeJson,
}

fn shown(parts: &Parts) -> HostConfigJson {
    HostConfigJson {
        unsupported: unsupported::UnsupportedJson,
        lifecycle: lifecycle::shown(parts),
        mounts: mounts::shown(parts),
        limits: limits::shown(parts),
        disks: disks::shown(&parts.options),
        devices: devices::shown(parts),
        security: security::shown(parts),
        hosts: hosts::shown(parts),
        ports: ports::shown(parts),
        endpoints: endpoints::shown(parts),
    }
}

/// The fields of `HostConfig` that differ from those of a container without any settings.
fn unusual(parts: &Parts) -> Map<String, Value> {
    let (mut own, usual) = (to_json(&shown(parts)), to_json(&shown(&Parts::default())));
    let mut own = own.as_object_mut().map(std::mem::take).unwrap_or_default();
    own.retain(|name, value| usual.get(name) != Some(value));
    own
}

/// The options of a service's containers. Docker's services have none, so they get the names that they have in `HostConfig`.
pub(super) fn shown_options(options: ContainerOptions) -> Map<String, Value> {
    if options == ContainerOptions::default() {
        return Map::new();
    }
    // A container has this one in `Config`.
    let domain = (!options.domainname.is_empty()).then(|| (DOMAIN.to_owned(), json!(options.domainname)));
    let mut shown = unusual(&Parts {
        options,
        ..Parts::default()
    });
    shown.extend(domain);
    shown
}

/// Reads the result of [`shown_options`].
///
/// # Errors
/// [`SpecError`] if a value does not fit, or if a field has another place in the spec of a service.
pub(super) fn options(host_config: &Map<String, Value>) -> Result<ContainerOptions, SpecError> {
    let given = Value::from(host_config.clone());
    let mut parts = parts(&json!({"HostConfig": given, DOMAIN: field(&given, DOMAIN)}))?;
    let options = std::mem::take(&mut parts.options);
    // These are only the client's words for the options.
    (parts.form.security, parts.form.ipc_shareable) = (Vec::new(), false);
    match unusual(&parts).keys().next() {
        None => Ok(options),
        Some(name) => Err(SpecError::unsupported(
            &format!("ContainerSpec.HostConfig.{name}"),
            "use the field that services have for it",
        )),
    }
}
