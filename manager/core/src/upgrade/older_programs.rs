//! Decides what a cluster accepts while its state, a node or a client is of an earlier release.

use std::sync::Arc;

use model::object::{Availability, Key, Node, NodeRole, NodeState, Object, Service};
use model::{Level, NodeId};

use crate::decision::{Refusal, RefusalKind};
use crate::schedule::filter;
use crate::state::State;
use crate::state::volumes::host_names;
use crate::txn::{Action, Txn};

/// Whether the state is that of an earlier release, and not converted yet.
pub fn is_old(state: &State) -> bool {
    state.cluster().is_some_and(|cluster| cluster.level < Level::OURS)
}

/// The release of a level, such as `0.9`.
pub(super) fn release(level: Level) -> String {
    format!("0.{level}")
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
    let may_have_older = state
        .cluster()
        .is_some_and(|cluster| cluster.converted_at.is_some());
    for action in txn.actions.iter().filter(|_| may_have_older) {
        if let Action::Put(Object::Service(service)) = action {
            check_service(state, service)?;
        }
        if let Action::Delete(Key::Service(id)) = action
            && let Some(service) = state.service(*id)
        {
            check_removal(state, service)?;
        }
        if let Action::Put(Object::Node(node)) = action
            && changes_role(state, node, NodeRole::Manager)
            && filter::runs_older_program(state, node)
        {
            refuse_for(state, "a promotion", std::iter::once(node.id))?;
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
    if stored.is_some_and(|stored| filter::is_same_but_restarted(&stored.spec.task, spec))
        || !filter::is_new_spec(state, new.id, spec)
    {
        return Ok(());
    }
    let (older, upgraded): (Vec<&Arc<Node>>, Vec<_>) = (state.nodes())
        .filter(|node| node.status.state != NodeState::Down)
        .partition(|node| filter::runs_older_program(state, node));
    let suits =
        |node: &Node| node.spec.availability == Availability::Active && filter::may_run(state, node, new);
    let needs_older = new.spec.mode.is_global() || !upgraded.iter().any(|node| suits(node));
    let has_task =
        |node: &Node| (state.tasks_of_node(node.id)).any(|t| t.service == new.id && t.desired.is_live());
    let is_needed =
        |node: &Node| has_task(node) || has_volume_of(state, node, new) || needs_older && suits(node);
    let needed = older.iter().filter(|node| is_needed(node)).map(|node| node.id);
    let change = format!("the new spec of service {}", new.spec.name);
    refuse_for(state, &change, needed)
}

/// Refuses the removal of a service whose data is on an older worker. The next deploy would be refused, and the service would stay down.
fn check_removal(state: &State, service: &Service) -> Result<(), Refusal> {
    let is_needed = |node: &&Arc<Node>| {
        filter::runs_older_program(state, node)
            && node.status.state != NodeState::Down
            && has_volume_of(state, node, service)
    };
    let change = format!(
        "service {} can be stopped, but its removal, after which it could not return to its volume,",
        service.spec.name
    );
    refuse_for(
        state,
        &change,
        state.nodes().filter(is_needed).map(|node| node.id),
    )
}

fn has_volume_of(state: &State, node: &Node, service: &Service) -> bool {
    let mut volumes = crate::state::volumes::shared_by(service);
    volumes.any(|(name, _)| state.volume(&name).is_some_and(|v| v.home == Some(node.id)))
}

/// Refuses `change` if there is an older worker in `nodes`.
fn refuse_for(state: &State, change: &str, nodes: impl Iterator<Item = NodeId>) -> Result<(), Refusal> {
    let mut nodes = nodes.peekable();
    if nodes.peek().is_none() {
        return Ok(());
    }
    Err(Refusal::not_now(format!(
        "E_LEVEL: {change} needs rswarm {} on {}: upgrade there, and repeat the command",
        release(Level::OURS),
        host_names(state, nodes)
    )))
}
