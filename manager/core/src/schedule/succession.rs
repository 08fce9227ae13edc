//! Tells whether a task gets the resources of an older one.

use model::object::Task;
use model::task_state::DesiredState;

use crate::state::State;

/// Whether `old` releases its resources before `task` starts. This is not so if `task` starts before `old` stops.
pub(super) fn replaces(state: &State, task: &Task, old: &Task) -> bool {
    let same = old.service == task.service && old.slot == task.slot;
    // Parallel runs of a job do not replace each other. Nor does an outdated task replace its own successor that starts first.
    let starts_first = || {
        old.desired == DesiredState::Running
            && (state.service(task.service)).is_some_and(|s| s.is_successor(old, task))
    };
    let follows = || (old.iteration == task.iteration && !starts_first()) || !old.desired.is_live();
    task.desired == DesiredState::Ready && same && follows()
}
