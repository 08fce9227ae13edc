//! Keeps two versions apart in a rollout that stops all replicas at once, such as `Recreate` of Kubernetes.

use std::sync::Arc;

use model::object::{Service, Task};
use model::spec::UpdateOrder;
use model::task_state::TaskState;

use super::begun::of_rollout;
use super::may_have_process;
use super::node::waits_for_daemon;
use super::rollout_config::config_of;
use super::rollout_failures::canaries;
use super::stop_budget::is_stopping;
use crate::state::State;

/// Whether the active rollout stops first, and has all replicas in one group.
pub(super) fn stops_all(state: &State, service: &Service) -> bool {
    let status = service.update.as_ref().filter(|u| u.state.is_active());
    status
        .zip(service.spec.mode.replicas())
        .is_some_and(|(status, replicas)| {
            let config = config_of(state, service, status, replicas as usize);
            config.order == UpdateOrder::StopFirst && !(1..replicas).contains(&config.parallelism)
        })
}

/// Whether the rollout [`stops_all`], and no user has let both versions run together.
fn keeps_versions_apart(state: &State, service: &Service) -> bool {
    !service.ignores_budget() && stops_all(state, service)
}

/// Whether added slots wait, because an old task may still run. Unlike the others, they have no old task of their own to wait for.
/// A surplus task waits for them instead.
pub(super) fn holds_new_slots(state: &State, service: &Service) -> bool {
    let mut tasks = state.tasks_of_service(service.id);
    keeps_versions_apart(state, service)
        && tasks.any(|t| !service.is_current(t) && !t.is_surplus && may_have_process(state, t))
}

/// Whether all new tasks are prepared, then all old ones stop, and then the new ones start. Only a share of 100% asks for that:
/// a number may cover all replicas by chance. Canaries are meant to run beside the old version.
pub(super) fn has_phases(state: &State, service: &Service) -> bool {
    const ANY_SLOTS: u64 = u32::MAX as u64;
    service.spec.slots.unavailable(ANY_SLOTS) >= ANY_SLOTS
        && (service.update.as_ref()).is_some_and(|u| canaries(u, service.rollout_config()).is_none())
        && keeps_versions_apart(state, service)
}

/// Whether the rollout has yet to stop a task. It may never stop one whose successor has failed.
fn is_due(service: &Service, task: &Task) -> bool {
    task.fills_slot()
        && !service.is_current(task)
        && (service.update.as_ref()).is_some_and(|u| !u.failed_slots.contains(&task.slot))
}

fn is_prepared(service: &Service, task: &Task) -> bool {
    task.is_live() && service.is_current(task) && task.status.state >= TaskState::Ready
}

/// Whether all old tasks go on, because one cannot stop, or its successor is not prepared. A successor without a node may need their room.
pub(super) fn is_preparing(state: &State, service: &Service) -> bool {
    let is_settled = |t: &Arc<Task>| is_prepared(service, t) || (t.is_live() && t.lacks_node());
    let must_wait = |old: &Arc<Task>| {
        let attempts = || {
            state
                .tasks_of_slot(service.id, old.slot)
                .filter(|t| of_rollout(service, t))
        };
        waits_for_daemon(state, old) || (attempts().next().is_some() && !attempts().any(is_settled))
    };
    let mut old = state.tasks_of_service(service.id).filter(|t| is_due(service, t));
    has_phases(state, service) && old.any(must_wait)
}

/// Whether old tasks stop although their successors have no node. A version that fits nowhere stops none.
pub(super) fn stops_without_successor(state: &State, service: &Service) -> bool {
    has_phases(state, service)
        && state
            .tasks_of_service(service.id)
            .any(|t| is_prepared(service, t))
}

/// An old task that must end before any slot starts its first task of the new spec.
pub(super) fn awaited<'a>(state: &'a State, service: &Service) -> Option<&'a Arc<Task>> {
    if !has_phases(state, service) {
        return None;
    }
    let mut tasks = state.tasks_of_service(service.id);
    tasks.find(|t| is_due(service, t) || (is_stopping(t) && !service.is_current(t)))
}

/// The wait for the [`awaited`] task, with the way out.
pub(super) fn reason(state: &State, service: &Service) -> Option<String> {
    let old = awaited(state, service)?;
    let mut tasks = state.tasks_of_service(service.id);
    let unheard = tasks.find(|t| is_due(service, t) && waits_for_daemon(state, t));
    let when = if let Some(node) = unheard.and_then(|t| state.node(t.node?)) {
        format!(
            "the daemon of {} is back, and has stopped its old task",
            node.description.hostname
        )
    } else if old.is_live() {
        "all of them are prepared, and all old ones have ended".to_owned()
    } else {
        format!("the old task {} has ended", old.name())
    };
    Some(format!(
        "the new tasks start when {when}: wait for that; if both versions may run together, run `rswarm service resume --ignore-budget {}`",
        service.spec.name
    ))
}
