//! Decides about user requests: turns a request and the state into one transaction, or into a refusal that tells the
//! user what to do.

mod attachment;
mod cluster;
mod dependencies;
pub mod duplicate;
mod health;
mod job;
mod join;
pub mod level;
mod network;
mod node;
pub mod older_client;
mod owner;
mod pin;
mod rebalance;
mod rollout;
mod route;
mod secrets_and_configs;
mod service;
mod sleep;
mod spelling;
mod stack;
mod stack_removal;
mod stack_rollback;
mod validate;
mod volume;
mod volume_history;
mod volume_home;
mod volume_owner;
mod volume_restore;
mod volume_settings;
mod volume_work;

use std::sync::Arc;

use model::Timestamp;
use model::object::{Key, Object};
use model::spec::NameError;

use crate::allocate::EndpointError;
use crate::state::{FindError, Kind, Scratch, State, user_of_object};
use crate::txn::{Action, Txn};

pub use attachment::{AttachRequest, attach_container, detach_container};
pub use cluster::{ClusterChanges, ClusterRequest, EXPIRY_DEFAULT, init_cluster, update_cluster};
pub use job::run_job;
pub use join::{
    JoinRequest, Revival, TokenRequest, begin_rotation, end_rotation, join, leave, make_token, registered,
    renewed, revive, rotate_token,
};
pub use network::{advice as network_advice, create_network, network_user, remove_networks, update_network};
pub use node::{remove_nodes, update_node};
pub use pin::{Pinning, ResolveImage};
pub use rebalance::rebalance_service;
pub use rollout::{Steer, follow_ruling, rollback_service, steer_rollout};
pub use route::{SecretOfRoute, new_secrets_of_routes};
pub use secrets_and_configs::{create_file, relabel_file};
pub use service::{create_service, remove_services, scale_services, update_service};
pub use sleep::{put_to_sleep, wake_service};
pub use stack::{deploy_stack, deploy_stack_in_its_reading};
pub use stack_removal::{purge_stacks, remove_stacks};
pub use stack_rollback::{find_revision, require_stack_history, rollback_stack, stack_record};
pub use volume_history::{BackupChoice, HistorySources, LATEST, SavedVolume, VolumeHistory, history_sources};
pub use volume_home::{missing as missing_volume, rehome_volume, remove_volumes};
pub use volume_owner::reassign_volume;
pub use volume_restore::{RestoreRequest, VolumeHistories, restore_volume};
pub use volume_settings::check_sizes;
pub use volume_work::{
    BegunWork, WorkDecision, back_up_volume, cancel_backups, cancel_handover, cancel_verifications,
    move_volume, promote_volume, remove_snapshot, snapshot_volume, update_volume, verify_volume,
};

pub use crate::txn::{StackChange, StackVerdict};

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
            {
                Arc::make_mut(revision).origin.by = by.chars().take(BY_MAX).collect();
            }
        }
        self
    }

    fn new(scratch: Scratch, keys: Vec<Key>) -> Self {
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
    pub(crate) fn not_now(message: String) -> Self {
        Self::new(RefusalKind::InUse, message)
    }

    fn taken(kind: Kind, name: &str) -> Self {
        let kind = kind.as_str();
        let message = format!(
            "the name {name} is taken by another {kind}: choose a different name, or remove the other {kind} first"
        );
        Self::new(RefusalKind::AlreadyExists, message)
    }

    fn gone(kind: Kind, name: &str) -> Self {
        Self::new(
            RefusalKind::NotFound,
            format!("{} {name} not found", kind.as_str()),
        )
    }

    fn in_use(kind: Kind, name: &str, user: &str) -> Self {
        let kind = kind.as_str();
        let message = format!(
            "{kind} {name} is in use by {user}: first remove that service, or update it so that it does not need the {kind}, and wait for the rollout"
        );
        Self::new(RefusalKind::InUse, message)
    }

    fn outdated(kind: Kind, name: &str, expected: u64, found: u64) -> Self {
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

/// Refuses the request if it was based on another version of the object: if `expected` is given and differs from
/// `found`.
fn check_version(kind: Kind, name: &str, expected: Option<u64>, found: u64) -> Result<(), Refusal> {
    match expected {
        Some(expected) if expected != found => Err(Refusal::outdated(kind, name, expected, found)),
        Some(_) | None => Ok(()),
    }
}

/// Removes objects of a kind that has no rules of its own for that. If one of them cannot be removed, none is.
///
/// # Errors
/// [`Refusal`] if one of the objects is missing or in use.
pub fn remove_unused(state: &State, kind: Kind, references: &[String]) -> Result<Admitted, Refusal> {
    let mut scratch = Scratch::new(state);
    let mut keys = Vec::new();
    for reference in references {
        let key = scratch.find(kind, reference)?;
        if let Some(earlier) = scratch.object(key).filter(Object::is_earlier) {
            let (kind, name) = (kind.as_str(), earlier.name());
            let message = format!(
                "{kind} {reference} is an earlier version of {name}, which a service or a rollback needs: it goes by itself when none does"
            );
            return Err(Refusal::new(RefusalKind::InUse, message));
        }
        if let Some(user) = user_of_object(&scratch, key) {
            return Err(Refusal::in_use(kind, reference, &user));
        }
        volume_settings::check_secret_removal(&scratch, key)?;
        scratch.delete(key);
        keys.push(key);
    }
    Ok(Admitted::new(scratch, keys))
}
