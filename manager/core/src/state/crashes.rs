//! Tells whether the version of a service has failed, at the moment when another one replaces it.

use std::time::Duration;

use model::Timestamp;
use model::object::{Service, SlotKey, Task};
use model::spec::MONITOR;
use model::standing::has_crashed;
use model::task_state::{DesiredState, TaskState};

use super::State;

/// A task that has run for so long has proven its version, however it ends.
const STEADY: Duration = Duration::from_mins(10);
/// The same for an exit with 0, as of a worker with a limit for its age.
const STEADY_BEFORE_EXIT: Duration = Duration::from_mins(1);
/// Time for which a task counts as crashing after its containers have restarted more than once.
const RESTART_AGE: Duration = Duration::from_mins(1);

/// Whether a task of the present spec has crashed early, and no successor has run twice as long.
pub(crate) fn still_crashes(state: &State, service: &Service, now: Timestamp) -> bool {
    // A global service keeps the history of nodes on which it runs no more.
    let has_slot = |t: &Task| {
        matches!(t.slot, SlotKey::Replica(_))
            || state.tasks_of_slot(service.id, t.slot).any(|own| own.is_live())
    };
    let counts = |t: &&Task| t.desired != DesiredState::Remove && service.is_current(t) && has_slot(t);
    let length = |t: &Task| {
        let end = if t.status.state.is_terminal() {
            t.over_at()
        } else {
            now
        };
        t.running_at.map_or(Duration::ZERO, |from| end.since(from))
    };
    let is_early = |t: &Task| {
        let has_exited = t.status.state == TaskState::Complete;
        length(t) < if has_exited { STEADY_BEFORE_EXIT } else { STEADY }
    };
    let is_outlasted = |crashed: &Task| {
        state.tasks_of_slot(service.id, crashed.slot).any(|next| {
            next.meta.created_at > crashed.meta.created_at
                && (next.is_done() || length(next) >= STEADY.min(length(crashed) * 2 + MONITOR))
        })
    };
    let restarts_inside = |t: &Task| {
        t.is_live()
            && t.crashes().is_some_and(|(count, _)| count > 1)
            && t.crashed_at.is_some_and(|at| now < at + RESTART_AGE)
    };
    let mut tasks = state.tasks_of_service(service.id).map(|t| &**t).filter(counts);
    !service.spec.mode.is_job()
        && tasks.any(|t| restarts_inside(t) || (has_crashed(t) && is_early(t) && !is_outlasted(t)))
}

/// Whether the tasks of the present spec still crash, or its unfinished rollout has a failed slot.
pub(crate) fn has_failed_version(state: &State, service: &Service, now: Timestamp) -> bool {
    let rollout = service.update.as_ref().filter(|_| service.is_between_specs());
    rollout.is_some_and(|u| !u.failed_slots.is_empty()) || still_crashes(state, service, now)
}
