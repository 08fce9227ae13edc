//! Why a request about a container or a network of this host is refused.

use agent_core::single::Refusal;
use tonic::Status;

use crate::blocking::ThreadError;

/// Why a request about a container or a network of this host is refused. The texts are those that Docker's clients expect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ContainerError {
    /// A value of the request is not valid.
    #[error("{0}")]
    Invalid(String),
    /// A name, an address or a port is in use.
    #[error("{0}")]
    Conflict(String),
    /// The state of the host does not allow the request.
    #[error("{0}")]
    Forbidden(String),
    /// This host has no such container.
    #[error("No such container: {name}")]
    NoContainer {
        /// The name or ID in the request.
        name: String,
    },
    /// This host has no such image.
    #[error("No such image: {name}")]
    NoImage {
        /// The name in the request.
        name: String,
    },
    /// This host has no such network.
    #[error("network {name} not found")]
    NoNetwork {
        /// The name or ID in the request.
        name: String,
    },
    /// The state of the container does not allow the request.
    #[error("cannot {verb} container {name}: {why}")]
    State {
        /// What the request does, such as `stop`.
        verb: &'static str,
        /// Name of the container.
        name: String,
        /// The state that does not fit.
        why: Refusal,
    },
    /// The program could not start.
    #[error("{error}")]
    Start {
        /// Exit code of the container: 126, 127 or 128.
        code: i32,
        /// The cause.
        error: String,
    },
    /// This host failed.
    #[error("{0}")]
    Internal(String),
}

impl ContainerError {
    /// The error for a request that the state of the container does not allow.
    pub(crate) fn state(verb: &'static str, name: &str, why: Refusal) -> Self {
        let name = name.to_owned();
        Self::State { verb, name, why }
    }
}

impl From<ThreadError> for ContainerError {
    fn from(error: ThreadError) -> Self {
        Self::Internal(error.into())
    }
}

impl From<ContainerError> for Status {
    fn from(error: ContainerError) -> Self {
        let text = error.to_string();
        match error {
            ContainerError::Invalid(_) => Self::invalid_argument(text),
            // Docker answers a failed start of the program with status 400, or 500 if the host is to blame.
            ContainerError::Start { code: 126 | 127, .. } => Self::invalid_argument(text),
            ContainerError::Start { .. } | ContainerError::Internal(_) => Self::internal(text),
            ContainerError::Conflict(_) => Self::already_exists(text),
            ContainerError::Forbidden(_) => Self::permission_denied(text),
            ContainerError::NoContainer { .. }
            | ContainerError::NoImage { .. }
            | ContainerError::NoNetwork { .. } => Self::not_found(text),
            ContainerError::State { .. } => Self::failed_precondition(text),
        }
    }
}

impl From<proto::convert::WireError> for ContainerError {
    fn from(error: proto::convert::WireError) -> Self {
        Self::Invalid(error.to_string())
    }
}
