//! Why a poll or a deploy has failed, and whether another attempt can help.

use client::calls::CallError;
use client::stack::StackError;
use proto::convert::WireError;
use tonic::{Code, Status};

use crate::git::GitError;

#[derive(Debug, Clone)]
pub(crate) struct Setback {
    pub(crate) cause: String,
    /// Whether the same version may succeed later.
    pub(crate) is_passing: bool,
    /// The service that must start or finish before another attempt.
    pub(crate) waits_for: Option<String>,
    /// See [`CallError::is_stale`].
    pub(crate) is_stale: bool,
}

impl Setback {
    pub(crate) fn lasting(cause: impl ToString) -> Self {
        Self {
            cause: cause.to_string(),
            is_passing: false,
            waits_for: None,
            is_stale: false,
        }
    }

    pub(crate) fn passing(cause: impl ToString) -> Self {
        Self {
            cause: cause.to_string(),
            is_passing: true,
            waits_for: None,
            is_stale: false,
        }
    }
}

impl From<GitError> for Setback {
    fn from(error: GitError) -> Self {
        Self {
            cause: error.to_string(),
            is_passing: error.is_passing,
            waits_for: None,
            is_stale: false,
        }
    }
}

impl From<StackError> for Setback {
    fn from(error: StackError) -> Self {
        match error {
            StackError::Problems(_) => Self::lasting(error),
            // The cause is outside the files: for example, a pipeline has not pushed the image yet.
            StackError::Refused(cause) => Self::passing(cause),
        }
    }
}

impl From<Status> for Setback {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::InvalidArgument
            | Code::PermissionDenied
            | Code::Unauthenticated
            | Code::AlreadyExists
            | Code::NotFound => Self::lasting(status.message()),
            _ => Self {
                waits_for: status
                    .metadata()
                    .get(proto::status::WAITS_FOR)
                    .map(|name| String::from_utf8_lossy(name.as_bytes()).into_owned()),
                is_stale: status.is_stale(),
                ..Self::passing(status.message())
            },
        }
    }
}

impl From<WireError> for Setback {
    fn from(error: WireError) -> Self {
        Self::lasting(causes::chain(error))
    }
}

impl CallError for Setback {
    fn is_stale(&self) -> bool {
        self.is_stale
    }
}
