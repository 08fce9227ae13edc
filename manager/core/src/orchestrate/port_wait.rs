//! Lets rollouts and moves wait until a new task without a health check listens on its ports.
//!
//! They wait for a minute, because a passive replica may never listen. But a port on which several tasks have listened, or the only
//! replica, counts as having no passive replicas, so a rollout waits for it as for a health check.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::Timestamp;
use model::object::{Listening, OpenedPort, Service, Task, UpdateState};
use model::spec::SocketPort;
use model::units::format_duration;

use super::begun::of_rollout;
use crate::state::{Scratch, State};

/// The wait for all ports after the start of a task.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Number of tasks among which a new slot looks for a listener, so that a large service is not read once for each slot.
const SIBLINGS_MAX: usize = 64;
/// Most entries in [`Service::opened_ports`], which each change of the service writes to the log. The oldest revisions go first.
const OPENED_MAX: usize = 4 * Listening::PORTS_MAX;

/// Whether a task can take the place of another one: it is ready, and nothing waits for its ports.
pub(super) fn is_up(state: &State, service: &Service, task: &Task, now: Timestamp) -> bool {
    task.is_ready() && ends_at(state, service, task, now).is_none() && !must_listen(service, task)
}

/// The end of the minute in which all ports of a task are awaited; `None` if nothing waits for them.
pub(super) fn ends_at(state: &State, service: &Service, task: &Task, now: Timestamp) -> Option<Timestamp> {
    let end = task.running_at? + WAIT_MAX;
    let has_warned =
        (service.update.as_ref()).is_some_and(|u| u.state.is_active() && !u.port_warning.is_empty());
    (end > now && !has_warned && lacks_ports(state, task)).then_some(end)
}

/// Whether a task lacks a port without which it is not ready, however long that takes.
pub(super) fn must_listen(service: &Service, task: &Task) -> bool {
    needed_port(service, task).is_some()
}

/// A needed port that the present spec names, and on which a task has not listened.
fn needed_port(service: &Service, task: &Task) -> Option<SocketPort> {
    if service.shared_ports.is_empty() || !service.is_between_specs() || service.ignores_budget() {
        return None;
    }
    let needed = service
        .spec
        .watched_ports()
        .into_iter()
        .filter(|port| service.shared_ports.contains(port));
    Listening::of(task)?.closed_among(&needed.collect()).pop_first()
}

/// The time at which a new task fails its rollout, unless it opens its ports; `None`: never.
pub(super) fn deadline(service: &Service, task: &Task) -> Option<Timestamp> {
    let time = Some(service.rollout_config().progress_deadline).filter(|time| !time.is_zero())?;
    let since = task.running_at?.max(service.update.as_ref()?.started_at);
    (task.is_live() && of_rollout(service, task) && must_listen(service, task))
        .then(|| since + time.max(WAIT_MAX))
}

/// Whether the [`deadline`] of a task has passed.
pub(super) fn is_overdue(service: &Service, task: &Task, now: Timestamp) -> bool {
    deadline(service, task).is_some_and(|at| at <= now)
}

/// The end of the message of a rollout that has failed in this way.
pub(super) fn failure(state: &State, service: &Service, now: Timestamp) -> Option<String> {
    let mut tasks = state.tasks_of_service(service.id);
    let task = tasks.find(|t| is_overdue(service, t, now))?;
    let mut others = state.tasks_of_slot(service.id, task.slot);
    let order = if others.any(|t| t.is_live() && !service.is_current(t)) {
        "; if it cannot listen while the old task runs, set the update order stop-first"
    } else {
        ""
    };
    Some(format!(
        "because {} does not listen on port {} after {}: correct the program, or `ports` and `expose`{order}; if the task need not listen, use --ignore-budget",
        task.name(),
        needed_port(service, task)?,
        format_duration(service.rollout_config().progress_deadline.max(WAIT_MAX))
    ))
}

/// What waits for the ports of a task, and for how long.
pub(super) fn reason(service: &Service, task: &Task) -> String {
    let name = task.name();
    match needed_port(service, task) {
        Some(port) => format!(
            "{name} does not listen on port {port}, so it is not ready: wait for it, or correct `ports` and `expose`; if it need not listen, run `rswarm service resume --ignore-budget {}`",
            service.spec.name
        ),
        None => format!(
            "{name} does not listen on all its ports: rollouts and drains wait for that until a minute after its start"
        ),
    }
}

/// Records the ports of the earlier tasks before the active rollout stops one, and chooses those on which its own tasks must listen.
/// A rollback needs the ports of its target, because a rejected version proves nothing.
pub(super) fn note_ports(scratch: &mut Scratch, service: &Service) {
    let Some(status) = service.update.as_ref().filter(|u| u.state.is_active()) else {
        return;
    };
    let (previous, mut seen, mut found) = (service.previous_number(), BTreeSet::new(), Vec::new());
    let earlier = scratch
        .tasks_of_service(service.id)
        .filter(|t| t.fills_slot() && !service.is_current(t));
    for task in earlier {
        // A task outlasts the revisions that need no other tasks.
        let is_previous =
            (service.previous_spec.as_ref()).is_some_and(|spec| spec.task.runs_like(&task.spec));
        let revision = if is_previous { previous } else { task.spec_version };
        for &port in Listening::of(task).into_iter().flat_map(|own| &own.declared) {
            let is_shared = !seen.insert((revision, port));
            found.push(OpenedPort {
                revision,
                port,
                is_shared,
            });
        }
    }
    let known = (service.opened_ports.iter()).filter(|own| service.revision(own.revision).is_some());
    let mut opened = Vec::from_iter(BTreeSet::from_iter(found.into_iter().chain(known.copied())));
    opened.drain(..opened.len().saturating_sub(OPENED_MAX));
    let is_rollback = status.state == UpdateState::RollbackStarted;
    let model = if is_rollback {
        Some(&service.spec)
    } else {
        service.previous_spec.as_ref()
    };
    let is_single = match service.spec.mode.replicas() {
        Some(replicas) => replicas == 1,
        None => super::node::eligible(scratch, service).len() == 1,
    };
    let is_needed = |own: &&OpenedPort| {
        let specs = service.revision(own.revision).zip(model);
        let is_model = specs.is_some_and(|(spec, model)| spec.task.runs_like(&model.task));
        (is_model || (!is_rollback && own.revision > previous)) && (own.is_shared || is_single)
    };
    let needed = BTreeSet::from_iter(opened.iter().filter(is_needed).map(|own| own.port));
    let needed = Vec::from_iter(needed.into_iter().take(Listening::PORTS_MAX));
    if (&opened, &needed) != (&service.opened_ports, &service.shared_ports) {
        scratch.edit_service(service.id, |s| {
            (s.opened_ports, s.shared_ports) = (opened, needed)
        });
    }
}

/// Records a warning in the active rollout if one of its tasks lacks ports after the minute. Its later tasks do not get that minute.
pub(super) fn warn_if_late(scratch: &mut Scratch, service: &Service, now: Timestamp) {
    let Some(status) = (service.update.as_ref()).filter(|u| u.state.is_active() && u.port_warning.is_empty())
    else {
        return;
    };
    let is_late = |t: &&Arc<Task>| {
        of_rollout(service, t)
            && t.running_at.is_some_and(|at| at + WAIT_MAX <= now)
            && (lacks_ports(scratch, t) || (t.is_live() && must_listen(service, t)))
    };
    let Some(task) = scratch.tasks_of_service(service.id).find(is_late) else {
        return;
    };
    let mut status = status.clone();
    status.port_warning = if must_listen(service, task) {
        format!("a minute after its start, {}", reason(service, task))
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
    (was_brief && has_fewer_ports(state, task)) || must_listen(service, task)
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
        let open = Listening::of(t)
            .map(|own| &own.declared)
            .filter(|open| !open.is_empty())?;
        Some(open.len() - withdrawn(state, t, open).unwrap_or(0))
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

/// The number of `open` ports of an earlier task that the present spec names no more, and has not replaced by others.
fn withdrawn(state: &State, earlier: &Task, open: &BTreeSet<SocketPort>) -> Option<usize> {
    let service = state.service(earlier.service)?;
    let before = service.revision(earlier.spec_version)?.watched_ports();
    let now = service.spec.watched_ports();
    let gone = before.difference(&now).filter(|port| open.contains(port)).count();
    Some(gone.saturating_sub(now.difference(&before).count()))
}
