//! Tells which tasks and slots a rollout has begun to change, and from when their deadlines count.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::Timestamp;
use model::object::{Service, SlotKey, Task, UpdateStatus};
use model::spec::FailureAction;

use super::restart::{Restart, ended_by_itself, restart_after};
use super::{SlotTasks, by_slot};
use crate::state::{State, volumes};

/// Whether a task has the spec of this rollout. Tasks from before a pause count, too.
pub(super) fn of_rollout(service: &Service, task: &Task) -> bool {
    task.spec_version == service.spec_version
}

/// Whether the slot with these tasks has come with the incomplete update.
pub(super) fn is_added(service: &Service, tasks: &SlotTasks) -> bool {
    service.is_growing() && tasks.iter().all(|t| t.spec_version > service.previous_number())
}

/// The earliest time from which the deadline of a slot counts. A wait for a volume is not the fault of the new spec, so the deadlines
/// start again after it.
pub(super) fn start_of_deadlines(state: &State, service: &Service, status: &UpdateStatus) -> Timestamp {
    volumes::reopened_at(state, service.id)
        .unwrap_or_default()
        .max(status.started_at)
}

/// Whether a task is an attempt of the rollout at or after `since`. Tasks that a pause or a handover has withdrawn earlier do not count.
pub(super) fn is_attempt(service: &Service, since: Timestamp, task: &Task) -> bool {
    let has_failed = ended_by_itself(task) && task.over_at() >= since;
    of_rollout(service, task) && (task.meta.created_at >= since || task.is_live() || has_failed)
}

/// Whether a slot gets one more task, because its new one had failed for good before the rollout was resumed and forgot that failure.
pub(super) fn needs_retry(service: &Service, tasks: &SlotTasks) -> bool {
    let Some((status, last)) = service.update.as_ref().zip(tasks.last()) else {
        return false;
    };
    of_rollout(service, last)
        && !is_attempt(service, status.started_at, last)
        && !status.failed_slots.contains(&last.slot)
        && !last.is_done()
        && tasks.iter().all(|t| !t.is_live())
        && restart_after(service, tasks) == Restart::Never
}

/// The number of slots that the rollout has begun to change, including the time before a pause. A slot does not count
/// if its new task was withdrawn and the old one continues, or if it [`needs_retry`].
pub(super) fn begun(service: &Service, slots: &BTreeMap<SlotKey, SlotTasks>) -> usize {
    let has_new = |tasks: &&SlotTasks| {
        let new = |t: &Arc<Task>| of_rollout(service, t);
        let old_lives = || tasks.iter().any(|t| t.is_live() && !service.is_current(t));
        tasks
            .iter()
            .any(|t| new(t) && (t.is_live() || ended_by_itself(t)))
            || (tasks.last().is_some_and(new) && !old_lives())
    };
    slots
        .values()
        .filter(has_new)
        .filter(|tasks| !needs_retry(service, tasks))
        .count()
}

/// Whether each slot of a Compose service has started the present spec, and has no older task left. Its rollout then has nothing
/// more to change, so nothing waits for it.
pub(crate) fn has_reached_all_slots(state: &State, service: &Service) -> bool {
    let is_reached = |tasks: &SlotTasks| {
        tasks.iter().any(|t| of_rollout(service, t) && t.has_started())
            && tasks
                .iter()
                .all(|t| service.is_current(t) || t.status.state.is_terminal())
    };
    service.spec.task.rules().counts_from_start
        && service.spec.update.failure_action != FailureAction::Rollback
        && by_slot(state, service.id).values().all(is_reached)
}
