//! Why a command about a container failed.

use crate::launch::launch_failure::LaunchFailure;

/// Why a command about a container failed, as a sentence for the caller.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct OciError {
    text: String,
    is_missing: bool,
}

impl OciError {
    /// Creates the error for a container that does not exist. Callers of runc look for its wording.
    pub(super) fn missing(id: &str) -> Self {
        Self {
            text: format!("container does not exist: {id}"),
            is_missing: true,
        }
    }

    /// Whether the container does not exist.
    pub fn is_missing(&self) -> bool {
        self.is_missing
    }
}

impl From<String> for OciError {
    fn from(text: String) -> Self {
        Self {
            text,
            is_missing: false,
        }
    }
}

impl From<&str> for OciError {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<LaunchFailure> for OciError {
    fn from(failure: LaunchFailure) -> Self {
        failure.text.into()
    }
}
