//! Ends the tasks of stopped or removed services after those that depend on them.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::Task;
use model::task_state::DesiredState;
use model::{ServiceId, Timestamp};

use super::{Wake, leave, may_have_process};
use crate::state::{Scratch, State, stack_of_service};

/// A task that must end before those of a stopped or removed service. Its own service leaves in the same way, and depends on this one,
/// directly or through others. A kill, a job whose run the stop has ended, and the services in a circle wait for nothing.
pub(crate) fn awaited(state: &State, id: ServiceId, now: Timestamp) -> Option<&Arc<Task>> {
    let own = state.service(id);
    let ends_at_once =
        own.is_some_and(|s| s.spec.mode.is_job() || s.stop_timeout.is_some_and(|t| t.grace.is_zero()));
    if ends_at_once || !state.has_dependents() {
        return None;
    }
    let finished = if own.is_none() {
        finished_links(state)
    } else {
        Vec::new()
    };
    let (mut dependents, mut todo) = (BTreeSet::new(), vec![id]);
    while let Some(next) = todo.pop() {
        let name = state.service(next).map(|s| &s.spec.name);
        let Some(name) = name.or_else(|| state.tasks_of_service(next).next().map(|t| &t.service_name)) else {
            continue;
        };
        let needs_it = |t: &&&Arc<Task>| t.spec.depends_on.iter().any(|on| on.service == *name);
        let direct = state
            .dependents(name)
            .into_iter()
            .chain(finished.iter().filter(needs_it).map(|t| t.service));
        todo.extend(direct.filter(|by| dependents.insert(*by)));
    }
    let leaves_too = |by: &&ServiceId| match (own, state.service(**by)) {
        (Some(own), Some(by)) => by.is_stopped && stack_of_service(by) == stack_of_service(own),
        (own, by) => own.is_none() && by.is_none(),
    };
    let leaving = dependents.iter().filter(leaves_too);
    let found = leaving.flat_map(|by| state.tasks_of_service(*by)).find(|t| {
        !t.spec.depends_on.is_empty()
            && may_have_process(state, t)
            && given_up_at(t).is_none_or(|at| at > now)
    });
    found.filter(|_| !dependents.contains(&id))
}

/// Whether a task has ended, and may still link the dependents of its service to its dependencies, as that of a migration does.
fn is_link(task: &Task) -> bool {
    task.status.state.is_terminal() && !task.spec.depends_on.is_empty()
}

/// The last task of each removed service that has ended, if it is a link. The index of dependencies lacks these.
fn finished_links(state: &State) -> Vec<&Arc<Task>> {
    let removed = state.removed_services().into_iter();
    let finished = removed.filter(|id| state.tasks_of_service(*id).all(|t| t.status.state.is_terminal()));
    let last = finished.filter_map(|id| state.tasks_of_service(id).max_by_key(|t| t.fence));
    last.filter(|t| is_link(t)).collect()
}

/// The time from which nothing waits for a task any more, because it cannot be killed or its node is silent.
fn given_up_at(task: &Task) -> Option<Timestamp> {
    Some(task.stop_ordered_at? + task.stop_limit())
}

/// Gives the desired state `end` to some tasks of a stopped or removed service, apart from those that another task still needs.
pub(super) fn end_tasks(
    scratch: &mut Scratch,
    id: ServiceId,
    (tasks, end): (Vec<Arc<Task>>, DesiredState),
    now: Timestamp,
    wake: &mut Wake,
) {
    // A task that must leave its node gets no successor.
    let serves = |state: &State, t: &Task| t.is_live() && t.has_started() && !leave::must_leave(state, t);
    // Nothing else remembers the dependencies of a removed service.
    let is_needed = |state: &State, t: &Task| serves(state, t) || (end == DesiredState::Remove && is_link(t));
    let may_wait = tasks.iter().any(|t| is_needed(scratch, t));
    let awaited = may_wait.then(|| awaited(scratch, id, now).cloned()).flatten();
    wake.at_some(awaited.as_deref().and_then(given_up_at));
    for task in tasks {
        let is_awaited = !task.spec.depends_on.is_empty() && !task.status.state.is_terminal();
        let ordered_at = task.stop_ordered_at.or(is_awaited.then_some(now));
        let stays = awaited.is_some() && is_needed(scratch, &task);
        if !stays && (task.desired < end || task.stop_ordered_at != ordered_at) && scratch.has_room(id) {
            scratch.edit_task(task.id, |t| {
                t.keeps_files |= t.desired < end && end == DesiredState::Shutdown;
                (t.desired, t.stop_ordered_at) = (t.desired.max(end), ordered_at);
            });
        }
    }
}
