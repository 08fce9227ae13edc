//! The watch of a new task ends with an answer of its node. The clock alone would miss a crash while the node or the leader is away.

use std::time::Duration;

use model::object::{Listening, Service, Task};
use model::spec::{MONITOR, UpdateConfig};
use model::{Level, ServiceId, Timestamp};

use super::Wake;
use super::begun::of_rollout;
use super::node_wait::PATIENCE;
use crate::state::{Scratch, State};

/// The leader asks so long before the end of a watch, so that the answer delays no rollout.
const ASK_AHEAD: Duration = Duration::from_millis(200);
/// A new task may pass a readiness or startup check within milliseconds, and crash at once.
const AFTER_FIRST_PROBE: Duration = Duration::from_millis(200);

/// The beginning of the watch of a running task. A crash that is no failure yet begins it anew.
pub(super) fn watched_since(service: &Service, config: &UpdateConfig, task: &Task) -> Timestamp {
    let crashed_at = task
        .crashed_at
        .filter(|_| service.spec.is_patient(config) && of_rollout(service, task));
    task.running_at.max(crashed_at).unwrap_or(task.status.at)
}

/// Marks the new tasks of a rollout as watched, and asks their nodes when the watches end. A node of level 8 cannot answer.
pub(super) fn ask(scratch: &mut Scratch, id: ServiceId, now: Timestamp, wake: &mut Wake) {
    let Some(service) = scratch.service(id).filter(|s| s.is_between_specs()).cloned() else {
        return;
    };
    let config = service.rollout_config();
    let new = scratch
        .tasks_of_service(id)
        .filter(|t| t.is_live() && of_rollout(&service, t));
    for task in Vec::from_iter(new.cloned()) {
        let node = task.node.and_then(|node| scratch.node(node));
        let is_watched = (task.is_watched || task.running_at.is_none())
            && !config.monitor_or_default().is_zero()
            && node.is_none_or(|node| node.description.level > Level::new(8));
        let due = watched_since(&service, config, &task) + config.monitor_or_default() - ASK_AHEAD;
        let due = (is_watched && task.running_at.is_some()).then_some(due);
        let asked_at = task.watch_asked_at.or(due.filter(|at| *at <= now).map(|_| now));
        if (is_watched, asked_at) != (task.is_watched, task.watch_asked_at) && scratch.has_room(id) {
            scratch.edit_task(task.id, |t| {
                (t.is_watched, t.watch_asked_at) = (is_watched, asked_at)
            });
        }
        let next = asked_at.map(|at| at + PATIENCE).or(due);
        wake.at_some(next.filter(|at| *at > now && lacks_answer(&task)));
    }
}

/// Whether the node of a task has not said that the task has outlived its watch. Its end then fails the rollout, however late it is reported.
pub(super) fn lacks_answer(task: &Task) -> bool {
    task.is_watched && task.status.has_outlived_watch.is_none()
}

/// Whether the rollout still waits for that answer.
pub(super) fn is_open(service: &Service, task: &Task, now: Timestamp) -> bool {
    lacks_answer(task)
        && !service.ignores_budget()
        && task.watch_asked_at.is_none_or(|at| at + PATIENCE > now)
}

/// Whether the node has answered, at or after `since`, that it has restarted a new task.
pub(super) fn was_restarted(service: &Service, since: Timestamp, task: &Task) -> bool {
    of_rollout(service, task)
        && task.status.has_outlived_watch == Some(false)
        && task.watch_asked_at >= Some(since)
}

/// Says which answer is late, with the way out.
pub(super) fn reason(state: &State, service: &Service) -> Option<String> {
    service.update.as_ref().filter(|u| u.state.is_active())?;
    state.tasks_of_service(service.id).find_map(|task| {
        let node = state.node(task.node.filter(|_| task.is_live() && of_rollout(service, task))?)?;
        let is_late = task.watch_asked_at? + MONITOR <= state.time() || node.status.is_silent();
        (is_late && is_open(service, task, state.time())).then(|| format!(
            "the rollout waits up to 2 minutes for node {} to confirm that {} still runs: start the daemon there, or read its log; to go on at once, run `rswarm service resume --ignore-budget {}`",
            node.description.hostname, task.name(), service.spec.name
        ))
    })
}

/// The time until which start-first keeps the old task beside a `new` one that is ready, because its readiness proves little.
pub(super) fn end_of_overlap(service: &Service, config: &UpdateConfig, new: &Task) -> Option<Timestamp> {
    let gives_no_sign =
        Listening::of(new).map_or(new.spec.host_network, |own| !own.has_check && !own.has_any_port);
    let has_probe = new
        .spec
        .containers()
        .any(|own| own.readiness.is_some() || own.startup.is_some());
    let times = [
        config.monitor.filter(|_| service.spec.is_patient(config)),
        gives_no_sign.then(|| config.monitor_or_default().min(MONITOR)),
        has_probe.then_some(AFTER_FIRST_PROBE),
    ];
    Some(watched_since(service, config, new) + times.into_iter().flatten().max()?)
}
