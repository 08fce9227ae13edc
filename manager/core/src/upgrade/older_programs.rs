//! Decides what a cluster accepts while its state, a node or a client is of an earlier release.

use model::Level;
use model::object::{Key, Node, NodeRole, Object};
use model::spec::Rebalance;

use crate::decision::{Refusal, RefusalKind};
use crate::state::State;
use crate::state::volumes::host_names;
use crate::txn::{Action, Txn};

/// Whether the state is that of an earlier release, and not converted yet.
pub fn is_old(state: &State) -> bool {
    state.cluster().is_some_and(|cluster| cluster.level < Level::OURS)
}

/// Whether a node still runs the release whose state was converted.
pub fn runs_older_program(state: &State, node: &Node) -> bool {
    (state.cluster()).is_some_and(|c| c.converted_at.is_some() && node.description.level < c.level)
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

/// Checks that the transaction for a client of the level `client` removes no setting that this client does not know.
///
/// # Errors
/// [`Refusal`] with the service that would lose `rebalance: never`.
pub fn check_settings_kept(state: &State, txn: &Txn, client: Level) -> Result<(), Refusal> {
    for action in txn.actions.iter().filter(|_| client < Level::OURS) {
        if let Action::Put(Object::Service(new)) = action
            && new.spec.rebalance == Rebalance::Auto
            && (state.service(new.id)).is_some_and(|old| old.spec.rebalance == Rebalance::Never)
        {
            return Err(Refusal::invalid(format!(
                "E_LEVEL: this client would remove `rebalance: never` from service {}: repeat the command with rswarm {}",
                new.spec.name,
                release(Level::OURS)
            )));
        }
    }
    Ok(())
}

/// Decides whether the leader may write a transaction. `waiting` gives the reason for which old state is not converted yet.
///
/// # Errors
/// On old state, that reason. Only the two changes pass that cannot wait: one of access, and the demotion or removal of a node.
/// On converted state, a [`Refusal`] with the workers of the previous release that would become managers.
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
    let promoted = Vec::from_iter(txn.actions.iter().filter_map(|action| {
        let Action::Put(Object::Node(node)) = action else {
            return None;
        };
        (changes_role(state, node, NodeRole::Manager) && runs_older_program(state, node)).then_some(node.id)
    }));
    if promoted.is_empty() {
        return Ok(());
    }
    Err(Refusal::not_now(format!(
        "E_LEVEL: a promotion needs rswarm {} on {}: upgrade there, and repeat the command",
        release(Level::OURS),
        host_names(state, promoted)
    )))
}

fn changes_role(state: &State, new: &Node, role: NodeRole) -> bool {
    new.spec.role == role && state.node(new.id).is_some_and(|old| old.spec.role != role)
}
