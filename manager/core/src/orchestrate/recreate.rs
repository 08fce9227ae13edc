//! Keeps two versions apart in a rollout that stops all replicas at once, such as `Recreate` of Kubernetes.

use std::sync::Arc;

use model::object::{Service, Task};
use model::spec::UpdateOrder;
use model::task_state::TaskState;

use super::begun::of_rollout;
use super::may_have_process;
use super::rollout_config::config_of;
use super::stop_budget::is_stopping;
use crate::state::State;

fn stops_all(state: &State, service: &Service) -> bool {
    let status = service.update.as_ref().filter(|u| u.state.is_active());
    status
        .zip(service.spec.mode.replicas())
        .is_some_and(|(status, replicas)| {
            let config = config_of(state, service, status, replicas as usize);
            config.order == UpdateOrder::StopFirst && !(1..replicas).contains(&config.parallelism)
        })
}

/// Whether added slots wait, because an old task may still run.
pub(super) fn holds_new_slots(state: &State, service: &Service) -> bool {
    let mut tasks = state.tasks_of_service(service.id);
    stops_all(state, service) && tasks.any(|t| !service.is_current(t) && may_have_process(state, t))
}

/// Whether all new tasks are prepared, then all old ones stop, and then the new ones start. A mere parallelism does not ask for that,
/// because Docker changes each slot by itself.
fn has_phases(state: &State, service: &Service) -> bool {
    service.spec.slots.unavailable(1) > 0 && !service.ignores_budget() && stops_all(state, service)
}

/// Whether the old tasks go on, because the successor of one is not prepared. A successor without a node may need their room.
pub(super) fn is_preparing(state: &State, service: &Service) -> bool {
    let is_settled = |t: &Arc<Task>| t.is_live() && (t.status.state >= TaskState::Ready || t.lacks_node());
    let awaits_successor = |old: &Arc<Task>| {
        let attempts = || {
            state
                .tasks_of_slot(service.id, old.slot)
                .filter(|t| of_rollout(service, t))
        };
        let has_failed = service
            .update
            .as_ref()
            .is_some_and(|u| u.failed_slots.contains(&old.slot));
        attempts().next().is_some() && !attempts().any(is_settled) && !has_failed
    };
    let mut old = state
        .tasks_of_service(service.id)
        .filter(|t| t.is_live() && !service.is_current(t));
    has_phases(state, service) && old.any(awaits_successor)
}

/// Why no slot may start its first task of the new spec yet.
pub(super) fn reason(state: &State, service: &Service) -> Option<String> {
    if !has_phases(state, service) {
        return None;
    }
    let mut tasks = state.tasks_of_service(service.id);
    let when = match tasks.find(|t| is_stopping(t) && !service.is_current(t)) {
        Some(old) => format!("the old task {} has ended", old.name()),
        None if is_preparing(state, service) => "all of them are prepared".to_owned(),
        None => return None,
    };
    Some(format!(
        "the new tasks start when {when}: wait for that; if both versions may run together, run `rswarm service resume --ignore-budget {}`",
        service.spec.name
    ))
}
