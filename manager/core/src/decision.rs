//! The answer to the request of a user: its changes, or a refusal.

use std::sync::Arc;

use model::Timestamp;
use model::audit::Actor;
use model::object::{Key, Object};
use model::spec::NameError;

use crate::allocate::EndpointError;
use crate::state::{FindError, Kind, Scratch};
use crate::txn::{Action, StackChange, Txn};

/// Maximum length of the stored name of a request's author, in characters.
const BY_MAX: usize = 128;

/// The result of an accepted request: the changes, and the information for the user.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Admitted {
    /// The changes of the state.
    pub txn: Txn,
    /// The objects that the request named or created, in the order of the request.
    pub keys: Vec<Key>,
    /// Warnings that the client shows to the user.
    pub warnings: Vec<String>,
    /// For a stack: what happens to each object.
    pub changes: Vec<StackChange>,
    /// The volumes that the client removes next, so that their protection needs no warning.
    pub leaving_volumes: Vec<String>,
    /// The time of the decision, by the clock of the log. The leader's queue sets it, and a command names it to wait for the result.
    pub decided_at: Timestamp,
}

impl Admitted {
    /// Records `by` as the author of the revisions of services and stacks that the request has written at the time `now`.
    #[must_use]
    pub fn signed(mut self, by: &str, now: Timestamp) -> Self {
        for action in &mut self.txn.actions {
            if let Action::Put(Object::Service(service)) = action
                && service
                    .origin
                    .as_ref()
                    .is_some_and(|m| m.at == now && m.by.is_empty())
                && let Some(made) = &mut Arc::make_mut(service).origin
            {
                made.by = by.chars().take(BY_MAX).collect();
            }
            if let Action::Put(Object::Stack(stack)) = action
                && let Some(revision) = Arc::make_mut(stack).history.last_mut()
                && revision.origin.by.is_empty()
            {
                Arc::make_mut(revision).origin.by = by.chars().take(BY_MAX).collect();
            }
        }
        self
    }

    /// Lets the leader go on with the deploy that this request opens, with the rights of `author`.
    #[must_use]
    pub fn authored(mut self, author: &Actor) -> Self {
        for action in &mut self.txn.actions {
            if let Action::Put(Object::Stack(stack)) = action
                && let Some(record) = Arc::make_mut(stack).results.last_mut()
                && record.is_open()
            {
                record.author = Some(author.clone());
            }
        }
        self
    }

    /// The result of a decision that has changed `scratch`. `keys` are the objects of the answer.
    pub fn new(scratch: Scratch, keys: Vec<Key>) -> Self {
        Self {
            txn: scratch.into_txn(),
            keys,
            ..Self::default()
        }
    }
}

/// The reason for a refusal, as a value that code can check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalKind {
    /// An object that the request names does not exist.
    NotFound,
    /// A name or port of the request is in use.
    AlreadyExists,
    /// The request is not valid, whatever the state is.
    Invalid,
    /// An object is in use, or its state forbids the change.
    InUse,
    /// The request was based on an older version of an object.
    Conflict,
    /// The cluster does not accept the token or the build of the caller.
    Denied,
    /// The roles of the user do not permit the request.
    Forbidden,
    /// The policy of a stack does not permit the result of the request.
    Policy,
}

/// A refused request, with a message for the user. The request changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    kind: RefusalKind,
    message: String,
    awaited: Option<String>,
}

impl Refusal {
    /// The reason for the refusal, as a value that code can check.
    pub fn kind(&self) -> RefusalKind {
        self.kind
    }

    /// The refusal of a request that reuses the id of another one.
    pub fn reused() -> Self {
        Self::new(
            RefusalKind::AlreadyExists,
            "E_REQID_REUSE: another request with the same id was carried out already: choose a new id for each request",
        )
    }

    pub(crate) fn new(kind: RefusalKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            awaited: None,
        }
    }

    /// The refusal of a request that is not valid, whatever the state is.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(RefusalKind::Invalid, message)
    }

    /// The refusal of a request that the roles of the user do not permit.
    pub fn forbidden(message: impl Into<String>) -> Self {
        Self::new(RefusalKind::Forbidden, message)
    }

    /// The refusal of a request that the present condition of an object forbids.
    pub fn not_now(message: String) -> Self {
        Self::new(RefusalKind::InUse, message)
    }

    /// The refusal of a request while `service` is stopped.
    pub(crate) fn until(service: &str, message: String) -> Self {
        Self {
            awaited: Some(service.to_owned()),
            ..Self::not_now(message)
        }
    }

    /// The service whose stop or unfinished run is the cause.
    pub fn awaited(&self) -> Option<&str> {
        self.awaited.as_deref()
    }

    pub(crate) fn taken(kind: Kind, name: &str) -> Self {
        let kind = kind.as_str();
        let message = format!(
            "the name {name} is taken by another {kind}: choose a different name, or remove the other {kind} first"
        );
        Self::new(RefusalKind::AlreadyExists, message)
    }

    pub(crate) fn gone(kind: Kind, name: &str) -> Self {
        Self::new(
            RefusalKind::NotFound,
            format!("{} {name} not found", kind.as_str()),
        )
    }

    pub(crate) fn in_use(kind: Kind, name: &str, user: &str) -> Self {
        let kind = kind.as_str();
        let message = format!(
            "{kind} {name} is in use by {user}: first remove that service, or update it so that it does not need the {kind}, and wait for the rollout"
        );
        Self::new(RefusalKind::InUse, message)
    }

    pub(crate) fn outdated(kind: Kind, name: &str, expected: u64, found: u64) -> Self {
        let kind = kind.as_str();
        let message = format!(
            "update out of sequence: {kind} {name} has version {found}, but the request was based on version {expected}: read the {kind} again and repeat the request"
        );
        Self::new(RefusalKind::Conflict, message)
    }
}

impl From<FindError> for Refusal {
    fn from(error: FindError) -> Self {
        let kind = match error {
            FindError::Missing { .. } => RefusalKind::NotFound,
            FindError::Ambiguous { .. } => RefusalKind::Invalid,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<EndpointError> for Refusal {
    fn from(error: EndpointError) -> Self {
        let kind = match error {
            EndpointError::Taken { .. }
            | EndpointError::AddressTaken { .. }
            | EndpointError::InUse { .. }
            | EndpointError::Listens { .. }
            | EndpointError::DataPath { .. } => RefusalKind::AlreadyExists,
            EndpointError::Invalid(_) | EndpointError::NoPort { .. } | EndpointError::NoAddress { .. } => {
                RefusalKind::Invalid
            }
        };
        Self::new(kind, error.to_string())
    }
}

impl From<NameError> for Refusal {
    fn from(error: NameError) -> Self {
        Self::invalid(error.to_string())
    }
}
