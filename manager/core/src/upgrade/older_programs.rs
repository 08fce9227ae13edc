//! Decides what a cluster accepts while its state, a node or a client is of an earlier release.

use std::sync::Arc;

use model::object::{Availability, Key, Node, NodeRole, NodeState, Object, Service};
use model::{Level, NodeId};

use crate::decision::{Refusal, RefusalKind};
use crate::schedule::filter;
use crate::state::State;
use crate::txn::{Action, Txn};

/// Maximum number of hosts that a message names.
const NAMED_MAX: usize = 5;

/// Whether the state is that of an earlier release, and not converted yet.
pub fn is_old(state: &State) -> bool {
    state.cluster().is_some_and(|cluster| cluster.level < Level::OURS)
}

/// The release of a level, such as `0.9`.
pub(super) fn release(level: Level) -> String {
    format!("0.{level}")
}

/// The host names of some nodes, for a message.
pub(super) fn names(state: &State, nodes: impl IntoIterator<Item = NodeId>) -> String {
    let name = |id| (state.node(id)).map_or_else(|| id.to_string(), |n| n.description.hostname.clone());
    let mut nodes = nodes.into_iter();
    let named = Vec::from_iter(nodes.by_ref().take(NAMED_MAX).map(name)).join(", ");
    match nodes.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Refuses a program of the level `program` that would join, or manage, a cluster of the level `stored`.
///
/// # Errors
/// [`RefusalKind::Denied`] if the program is older than the cluster.
pub fn check_join(stored: Level, hostname: &str, program: Level) -> Result<(), Refusal> {
    if program >= stored {
        return Ok(());
    }
    let message = format!(
        "E_LEVEL: the cluster has level {stored}, but the rswarm on {hostname} knows only level {program}: install rswarm {} or newer \
         there. The containers of this host continue to run",
        release(stored)
    );
    Err(Refusal::new(RefusalKind::Denied, message))
}

/// As [`check_join`], for the agent of a member. The previous release is never refused, because its node would count as down.
///
/// # Errors
/// [`RefusalKind::Denied`] if the program is older than the cluster and than the previous release.
pub fn check_node(stored: Level, hostname: &str, program: Level) -> Result<(), Refusal> {
    if program >= Level::PREVIOUS {
        return Ok(());
    }
    check_join(stored, hostname, program)
}

/// Decides whether a client of this level may change the cluster. No request of the previous release loses a setting.
///
/// # Errors
/// [`Refusal`] for a client that is older than the previous release. A client that names no level counts as such.
pub fn check_client(client: Level) -> Result<(), Refusal> {
    if client >= Level::PREVIOUS {
        return Ok(());
    }
    Err(Refusal::invalid(format!(
        "E_LEVEL: this client may only read, because it would remove the settings that it does not know: repeat the command with rswarm \
         {}. A program that calls the gRPC API must send the metadata `rswarm-level: {}`",
        release(Level::OURS),
        Level::OURS
    )))
}

/// Decides whether the leader may write a transaction. `waiting` gives the reason for which old state is not converted yet.
///
/// # Errors
/// On old state, that reason. Only the two changes pass that cannot wait: one of access, and the demotion or removal of a node.
/// On converted state, as for [`check_workers`].
pub fn check_write(state: &State, txn: &Txn, waiting: impl FnOnce() -> Refusal) -> Result<(), Refusal> {
    if is_old(state) {
        let removes_node = |action: &Action| {
            matches!(action, Action::Delete(Key::Node(_)))
                || matches!(action, Action::Put(Object::Node(node)) if changes_role(state, node, NodeRole::Worker))
        };
        let is_about_access = |action: &Action| {
            matches!(
                action,
                Action::Put(Object::Access(_)) | Action::Delete(Key::Access(_)) | Action::Audit(_)
            )
        };
        let passes = txn.actions.iter().any(removes_node) || txn.actions.iter().all(is_about_access);
        return if passes { Ok(()) } else { Err(waiting()) };
    }
    check_workers(state, txn)
}

/// The part of [`check_write`] for converted state.
///
/// # Errors
/// A [`Refusal`] with the worker of the previous release that would get a new spec or become a manager.
pub fn check_workers(state: &State, txn: &Txn) -> Result<(), Refusal> {
    for action in &txn.actions {
        if let Action::Put(Object::Service(service)) = action {
            check_service(state, service)?;
        }
        if let Action::Put(Object::Node(node)) = action
            && changes_role(state, node, NodeRole::Manager)
            && filter::runs_older_program(state, node)
        {
            return Err(needs_upgrade(state, "a promotion", &[node.id]));
        }
    }
    Ok(())
}

fn changes_role(state: &State, new: &Node, role: NodeRole) -> bool {
    new.spec.role == role && state.node(new.id).is_some_and(|old| old.spec.role != role)
}

/// Refuses a new spec for a service that has a task on an older worker, or would need one there.
fn check_service(state: &State, new: &Service) -> Result<(), Refusal> {
    let stored = state.service(new.id);
    let spec = &new.spec.task;
    if stored.is_some_and(|stored| stored.spec.task == *spec) || !filter::is_new_spec(state, new.id, spec) {
        return Ok(());
    }
    let (older, upgraded): (Vec<&Arc<Node>>, Vec<_>) = (state.nodes())
        .filter(|node| node.status.state != NodeState::Down)
        .partition(|node| filter::runs_older_program(state, node));
    let suits =
        |node: &&Arc<Node>| node.spec.availability == Availability::Active && filter::suits(node, spec);
    let needs_older = new.spec.mode.is_global() || !upgraded.iter().any(suits);
    let has_task =
        |node: &Node| (state.tasks_of_node(node.id)).any(|t| t.service == new.id && t.desired.is_live());
    let has_volume = |node: &Node| {
        let mut volumes = crate::state::volumes::shared_by(new);
        volumes.any(|(name, _)| state.volume(&name).is_some_and(|v| v.home == Some(node.id)))
    };
    let needed =
        (older.iter()).filter(|node| has_task(node) || has_volume(node) || needs_older && suits(node));
    match Vec::from_iter(needed.map(|node| node.id)).as_slice() {
        [] => Ok(()),
        nodes => {
            let change = format!("the new spec of service {}", new.spec.name);
            Err(needs_upgrade(state, &change, nodes))
        }
    }
}

fn needs_upgrade(state: &State, change: &str, nodes: &[NodeId]) -> Refusal {
    Refusal::not_now(format!(
        "E_LEVEL: {change} needs rswarm {} on {}: upgrade there, and repeat the command. Nothing was changed",
        release(Level::OURS),
        names(state, nodes.iter().copied())
    ))
}
