//! Lets rollouts and moves wait until a new task without a health check listens on its ports.

use std::sync::Arc;
use std::time::Duration;

use model::Timestamp;
use model::object::{Listening, Service, Task};

use crate::state::{Scratch, State};

/// The longest wait after the start of a task. A standby may never listen.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Number of tasks among which a new slot looks for a listener, so that a large service is not read once for each slot.
const SIBLINGS_MAX: usize = 64;

/// Whether a task can take the place of another one: it is ready, and nothing waits for its ports.
pub(super) fn is_up(state: &State, service: &Service, task: &Task, now: Timestamp) -> bool {
    task.is_ready() && ends_at(state, service, task, now).is_none()
}

/// The end of the wait for the ports of a task; `None` if nothing waits for them.
pub(super) fn ends_at(state: &State, service: &Service, task: &Task, now: Timestamp) -> Option<Timestamp> {
    let end = task.running_at? + WAIT_MAX;
    let has_given_up =
        (service.update.as_ref()).is_some_and(|u| u.state.is_active() && !u.port_warning.is_empty());
    (end > now && !has_given_up && lacks_ports(state, task)).then_some(end)
}

/// Records a warning in the active rollout if one of its tasks has not listened in time. The rollout then waits for ports no more.
pub(super) fn give_up_if_late(scratch: &mut Scratch, service: &Service, now: Timestamp) {
    let Some(status) = (service.update.as_ref()).filter(|u| u.state.is_active() && u.port_warning.is_empty())
    else {
        return;
    };
    let is_late = |t: &&Arc<Task>| {
        t.spec_version == service.spec_version
            && t.running_at.is_some_and(|at| at + WAIT_MAX <= now)
            && lacks_ports(scratch, t)
    };
    let Some(task) = scratch.tasks_of_service(service.id).find(is_late) else {
        return;
    };
    let mut status = status.clone();
    status.port_warning = format!(
        "a minute after its start, {} listens on fewer ports than the earlier tasks, so the rollout waits for ports no more: check the ports of the service, or give it a health check",
        task.name()
    );
    scratch.edit_service(service.id, |s| s.update = Some(status));
}

/// Whether a task has ended while its ports were awaited.
pub(super) fn has_ended_in_wait(state: &State, task: &Task) -> bool {
    let run = task.running_at.zip(task.ended_at);
    run.is_some_and(|(from, to)| to < from + WAIT_MAX) && has_fewer_ports(state, task)
}

fn lacks_ports(state: &State, task: &Task) -> bool {
    task.is_live() && task.is_ready() && has_fewer_ports(state, task)
}

fn has_fewer_ports(state: &State, task: &Task) -> bool {
    Listening::of(task).is_some_and(|own| {
        !own.has_check && !own.has_all_declared && own.declared.len() < expected(state, task)
    })
}

/// The number of declared ports of the last listener in the slot. Without one, the slot follows the other slots, unless a task has
/// run there for the whole wait.
fn expected(state: &State, task: &Task) -> usize {
    let ports = |t: &Arc<Task>| {
        Listening::of(t)
            .map(|own| own.declared.len())
            .filter(|count| *count > 0)
    };
    let earlier = || {
        state
            .tasks_of_slot(task.service, task.slot)
            .filter(|t| t.fence < task.fence)
    };
    if let Some((_, count)) = earlier().filter_map(|t| Some((t.fence, ports(t)?))).max() {
        return count;
    }
    if earlier().any(|t| {
        t.running_at
            .is_some_and(|at| at + WAIT_MAX <= t.ended_at.unwrap_or(task.meta.created_at))
    }) {
        return 0;
    }
    state
        .tasks_of_service(task.service)
        .take(SIBLINGS_MAX)
        .find_map(ports)
        .unwrap_or(0)
}
