//! Tells whether a task gets the resources of an older one.

use model::object::Task;
use model::task_state::DesiredState;

/// Whether `old` releases its resources before `task` starts. This is not so if `task` starts before `old` stops.
pub(super) fn replaces(task: &Task, old: &Task) -> bool {
    let same = old.service == task.service && old.slot == task.slot;
    // Parallel runs of a job do not replace each other. Nor does a task replace its own successor that starts first.
    let starts_first = old.desired == DesiredState::Running && old.spec_version > task.spec_version;
    let follows = (old.iteration == task.iteration && !starts_first) || !old.desired.is_live();
    task.desired == DesiredState::Ready && same && follows
}
