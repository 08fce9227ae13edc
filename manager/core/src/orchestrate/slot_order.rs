//! The order in which the slots of an ordered service start and change.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::{Service, SlotKey, Task};
use model::spec::SlotOrder;
use model::task_state::TaskState;

use super::begun::is_attempt;
use super::pace::SlotProgress;
use super::restart::ended_by_itself;

/// Whether a slot has a ready task that should go on.
pub(super) fn is_available(tasks: &[Arc<Task>]) -> bool {
    tasks.iter().any(|t| t.is_live() && t.is_ready())
}

/// Whether the next task of a slot waits for the lower slots. Only the first start does: a lower slot may need a member that has
/// crashed, before it is ready again.
pub(super) fn takes_turns(service: &Service, tasks: &[Arc<Task>]) -> bool {
    let has_run = |t: &Arc<Task>| {
        t.running_at.is_some() || matches!(t.status.state, TaskState::Complete | TaskState::Failed)
    };
    service.spec.slots.ordered == SlotOrder::All && !tasks.iter().any(has_run)
}

/// The lowest slot for which higher ones wait.
pub(super) fn awaited(slots: &BTreeMap<SlotKey, Vec<Arc<Task>>>) -> Option<SlotKey> {
    slots.iter().find_map(|(slot, tasks)| {
        let is_settled = is_available(tasks) || tasks.last().is_some_and(|t| t.is_done());
        (!is_settled).then_some(*slot)
    })
}

/// Whether a slot changes without waiting for its turn, because the new members may need it for their quorum. A member that is
/// merely not ready may recover, so only the user can force an unproven spec on it.
pub(super) fn needs_repair(service: &Service, tasks: &[Arc<Task>]) -> bool {
    let has_crashed =
        |t: &Arc<Task>| ended_by_itself(t) || (t.crashed_at.is_some() && t.crashed_at >= t.unready_at);
    let is_forced = |t: &Arc<Task>| t.spec.force_update < service.spec.task.force_update;
    earlier_outage(service, tasks).is_some_and(|recent| {
        recent.iter().any(has_crashed)
            || recent.last().is_some_and(is_forced)
            || tasks.iter().all(|t| t.running_at.is_none())
    })
}

/// The recent tasks of an unchanged slot that has not been ready since the rollout began. A slot that fails later does not count,
/// so that a reboot does not spread a broken spec.
pub(super) fn earlier_outage<'t>(service: &Service, tasks: &'t [Arc<Task>]) -> Option<&'t [Arc<Task>]> {
    let status = service.update.as_ref()?;
    let is_earlier = |t: &Arc<Task>| t.meta.created_at <= status.started_at;
    let has_served = |t: &Arc<Task>| {
        t.running_at.is_some()
            && t.unready_at
                .or(t.ended_at)
                .is_none_or(|at| at > status.started_at)
    };
    let last_started = tasks.iter().rposition(|t| is_earlier(t) && t.has_started());
    let recent = &tasks[last_started.unwrap_or(0)..];
    let is_out = tasks.iter().any(is_earlier)
        && !recent.iter().any(has_served)
        && !tasks.iter().any(|t| is_attempt(service, status.started_at, t));
    is_out.then_some(recent)
}

/// The progress of an ordered slot, as it counts for the pace. A slot that waits for another one holds no turn, because that one may need it.
pub(super) fn for_pace(
    service: &Service,
    (tasks, is_above_awaited): (&[Arc<Task>], bool),
    progress: SlotProgress,
) -> SlotProgress {
    let is_absent = matches!(progress, SlotProgress::NoPlace | SlotProgress::Empty);
    let waits = is_above_awaited && takes_turns(service, tasks);
    if is_absent && !service.ignores_budget() && !tasks.last().is_some_and(|t| t.is_done()) {
        // The new spec is unproven, so the slot keeps its turn.
        SlotProgress::Changing
    } else if progress == SlotProgress::Changing && waits {
        SlotProgress::Old
    } else {
        progress
    }
}
