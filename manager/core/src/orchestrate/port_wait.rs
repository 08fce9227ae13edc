//! Lets rollouts and moves wait until a new task without a health check listens on its ports.
//!
//! They wait for a minute, because a standby may never listen. But a version that listens nowhere must not replace tasks that serve. So
//! unless the service has shown a standby, a rollout waits for the first port as for a health check.

use std::sync::Arc;
use std::time::Duration;

use model::object::{Listening, Service, Task};
use model::units::format_duration;
use model::{ServiceId, Timestamp};

use crate::state::{Scratch, State};

/// The wait for all ports after the start of a task.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Number of tasks among which a new slot looks for a listener, so that a large service is not read once for each slot.
const SIBLINGS_MAX: usize = 64;

/// Whether a task can take the place of another one: it is ready, and nothing waits for its ports.
pub(super) fn is_up(state: &State, service: &Service, task: &Task, now: Timestamp) -> bool {
    task.is_ready() && ends_at(state, service, task, now).is_none() && !must_listen(state, service, task)
}

/// The end of the minute in which all ports of a task are awaited; `None` if nothing waits for them.
pub(super) fn ends_at(state: &State, service: &Service, task: &Task, now: Timestamp) -> Option<Timestamp> {
    let end = task.running_at? + WAIT_MAX;
    let has_warned =
        (service.update.as_ref()).is_some_and(|u| u.state.is_active() && !u.port_warning.is_empty());
    (end > now && !has_warned && lacks_ports(state, task)).then_some(end)
}

/// Whether a task is not ready before its first port, however long that takes: a rollout is incomplete, and another task listens.
pub(super) fn must_listen(state: &State, service: &Service, task: &Task) -> bool {
    let listens = |t: &Arc<Task>| t.is_live() && open_ports(t) > Some(0);
    service.is_between_specs()
        && !service.has_standby_task
        && !service.ignores_budget()
        && open_ports(task) == Some(0)
        && has_fewer_ports(state, task)
        && state.tasks_of_service(service.id).any(listens)
}

/// The time at which a new task fails its rollout, unless it opens a port; `None`: never.
pub(super) fn deadline(state: &State, service: &Service, task: &Task) -> Option<Timestamp> {
    let time = Some(service.rollout_config().progress_deadline).filter(|time| !time.is_zero())?;
    let since = task.running_at?.max(service.update.as_ref()?.started_at);
    (task.is_live() && task.spec_version == service.spec_version && must_listen(state, service, task))
        .then(|| since + time.max(WAIT_MAX))
}

/// Whether the [`deadline`] of a task has passed.
pub(super) fn is_overdue(state: &State, service: &Service, task: &Task, now: Timestamp) -> bool {
    deadline(state, service, task).is_some_and(|at| at <= now)
}

/// The end of the message of a rollout that has failed in this way.
pub(super) fn failure(state: &State, service: &Service, now: Timestamp) -> Option<String> {
    let mut tasks = state.tasks_of_service(service.id);
    let task = tasks.find(|t| is_overdue(state, service, t, now))?;
    Some(format!(
        "because {} listens on none of its ports after {}: correct the ports. If it listens only after the end of the old task, use the order stop-first; if it need not listen, use --ignore-budget",
        task.name(),
        format_duration(service.rollout_config().progress_deadline.max(WAIT_MAX))
    ))
}

/// What waits for the ports of a task, and for how long.
pub(super) fn reason(state: &State, service: &Service, task: &Task) -> String {
    let name = task.name();
    if must_listen(state, service, task) {
        return format!(
            "{name} does not listen on any of its ports, so it does not count as ready: wait for it, or correct the ports; if it need not listen, run `rswarm service resume --ignore-budget {}`",
            service.spec.name
        );
    }
    format!(
        "{name} does not listen on all its ports: rollouts and drains wait for that until a minute after its start"
    )
}

/// Records whether a service has a standby, before its rollout begins. During a rollout, a broken task would look the same.
pub(super) fn note_standby(scratch: &mut Scratch, id: ServiceId, now: Timestamp) {
    if scratch.service(id).is_none_or(|s| s.is_between_specs()) {
        return;
    }
    let is_unchecked = |t: &&Arc<Task>| t.is_live() && Listening::of(t).is_some_and(|own| !own.has_check);
    let unchecked = scratch.tasks_of_service(id).filter(is_unchecked);
    let (listeners, others): (Vec<_>, Vec<_>) = unchecked.partition(|t| open_ports(t) > Some(0));
    // A task that has come after all listeners may just be starting.
    let has_standby = listeners
        .iter()
        .filter_map(|t| t.running_at)
        .max()
        .is_some_and(|last| {
            others
                .iter()
                .any(|t| t.meta.created_at <= last || t.running_at.is_some_and(|at| at + WAIT_MAX <= now))
        });
    scratch.edit_service(id, |s| s.has_standby_task = has_standby);
}

/// Records a warning in the active rollout if one of its tasks lacks ports after the minute. Its later tasks do not get that minute.
pub(super) fn warn_if_late(scratch: &mut Scratch, service: &Service, now: Timestamp) {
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
    status.port_warning = if must_listen(scratch, service, task) {
        format!("a minute after its start, {}", reason(scratch, service, task))
    } else {
        format!(
            "a minute after its start, {} listens on fewer ports than the earlier tasks, and the rollout goes on: check the ports of the service, or give it a health check",
            task.name()
        )
    };
    scratch.edit_service(service.id, |s| s.update = Some(status));
}

/// Whether a task has ended while its ports were awaited.
pub(super) fn has_ended_in_wait(state: &State, service: &Service, task: &Task) -> bool {
    let run = task.running_at.zip(task.ended_at);
    let was_brief = run.is_some_and(|(from, to)| to < from + WAIT_MAX);
    (was_brief && has_fewer_ports(state, task)) || must_listen(state, service, task)
}

fn open_ports(task: &Task) -> Option<usize> {
    Listening::of(task).map(|own| own.declared.len())
}

fn lacks_ports(state: &State, task: &Task) -> bool {
    task.is_live() && task.is_ready() && has_fewer_ports(state, task)
}

fn has_fewer_ports(state: &State, task: &Task) -> bool {
    Listening::of(task).is_some_and(|own| {
        !own.has_check && !own.has_all_declared && own.declared.len() < expected(state, task)
    })
}

/// The number of declared ports of the last listener in the slot. Without one, the slot follows the other slots, unless a standby
/// has run there for the whole wait.
fn expected(state: &State, task: &Task) -> usize {
    let ports = |t: &Arc<Task>| open_ports(t).filter(|count| *count > 0);
    let earlier = || {
        state
            .tasks_of_slot(task.service, task.slot)
            .filter(|t| t.fence < task.fence)
    };
    if let Some((_, count)) = earlier().filter_map(|t| Some((t.fence, ports(t)?))).max() {
        return count;
    }
    let may_stand_by = state
        .service(task.service)
        .is_some_and(|s| s.has_standby_task || !s.is_between_specs());
    if may_stand_by
        && earlier().any(|t| {
            t.running_at
                .is_some_and(|at| at + WAIT_MAX <= t.ended_at.unwrap_or(task.meta.created_at))
        })
    {
        return 0;
    }
    state
        .tasks_of_service(task.service)
        .take(SIBLINGS_MAX)
        .find_map(ports)
        .unwrap_or(0)
}
