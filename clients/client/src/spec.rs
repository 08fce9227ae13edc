//! Specs in Docker's JSON. Each subject has one file, with the structs that read requests and write replies.
//!
//! Settings that the cluster does not have are refused with their name, unless they have the default value of Docker.
//! Limits, names and combinations of settings are not checked here: the manager checks them for all clients alike.

mod choice;
mod container;
mod decode;
mod discovery;
pub(crate) mod endpoint;
pub(crate) mod file;
pub(crate) mod form;
mod health;
mod host_config;
mod job;
mod mount;
mod names;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod optional_parts;
pub(crate) mod resources;
pub(crate) mod rollout;
mod route;
mod route_rules;
pub(crate) mod service;
pub mod swarm;
pub(crate) mod task;
#[cfg(test)]
pub(crate) mod tests;

pub use decode::{decode, field};
pub use file::{config, secret};
pub use form::to_text;
pub(crate) use host_config::{PortBindingJson, Shown, port_bindings};
pub use host_config::{
    WantedEndpoint, add_anonymous_volume, bind, changed_limits, check_name, container, endpoint, port_name,
    step_limits,
};
pub use names::Names;
pub use network::network;
pub use node::node;
pub use service::service;

/// The reason why a request cannot become a spec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// The JSON has a wrong type, a wrong value, or a setting that the cluster does not have (HTTP status 400).
    #[error("{0}")]
    Invalid(String),
    /// There is no object with this name or id (HTTP status 404).
    #[error("{kind} {reference} not found")]
    Missing {
        /// The kind of object, such as `network`.
        kind: &'static str,
        /// The name or id in the request.
        reference: String,
    },
}

impl From<model::InvalidValue> for SpecError {
    fn from(error: model::InvalidValue) -> Self {
        Self::Invalid(error.0)
    }
}

impl SpecError {
    /// The refusal of a setting that the cluster does not have.
    fn unsupported(setting: &str, remedy: &str) -> Self {
        Self::Invalid(format!("{setting} is not supported: {remedy}"))
    }
}

/// Refuses a setting that the cluster does not have, if the request has it.
fn refuse(is_set: bool, setting: &str, remedy: &str) -> Result<(), SpecError> {
    if is_set {
        return Err(SpecError::unsupported(setting, remedy));
    }
    Ok(())
}
