//! Lets a slot restart its old spec if the old task ends before a successor could start, as while a registry hangs.

use std::sync::Arc;

use model::object::{Activity, Service, Task};
use model::task_state::TaskState;

use super::begun::is_attempt;
use super::lost::has_died_with_its_host;
use super::restart::{Restart, ended_by_itself, restart_after};

/// Whether `task` is the successor of `old`, and still waits for its image.
pub(super) fn is_fetching_successor(service: &Service, task: &Task, old: &Task) -> bool {
    service.is_successor(task, old)
        && task.is_live()
        && (task.status.state, task.status.activity) == (TaskState::Preparing, Activity::Fetching)
}

/// Splits the tasks of a slot into those that decide about its restart, and the successors that give way to that restart.
pub(super) fn split<'t>(service: &Service, tasks: &'t [Arc<Task>]) -> (&'t [Arc<Task>], &'t [Arc<Task>]) {
    let whole = (tasks, &[][..]);
    let rollout = service.update.as_ref().filter(|_| service.is_between_specs());
    let Some((rollout, at)) = rollout.zip(tasks.iter().rposition(|t| t.has_started())) else {
        return whole;
    };
    let (old, (own, later)) = (&tasks[at], tasks.split_at(at + 1));
    // The managers still want the old task, so they have let no successor take its place.
    let has_just_ended =
        old.desired.is_live() && !old.was_lost && (ended_by_itself(old) || has_died_with_its_host(old));
    // A fetch gives way only once. Otherwise a crash loop would never let it finish.
    let is_first = !own.iter().any(|t| is_attempt(service, rollout.started_at, t));
    let gives_way = |t: &Arc<Task>| !t.is_live() || (is_first && is_fetching_successor(service, t, old));
    let restarts = has_just_ended
        && !service.is_current(old)
        && later.iter().all(gives_way)
        && restart_after(service, own) != Restart::Never;
    if restarts { (own, later) } else { whole }
}
