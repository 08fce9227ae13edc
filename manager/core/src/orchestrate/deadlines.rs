//! The progress deadline of a rollout: when it passes for a slot, and for a wait for the budget.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::Timestamp;
use model::object::{Activity, QuotedText, Service, SlotKey, Task, UpdateState, UpdateStatus};
use model::spec::UpdateConfig;
use model::task_state::TaskState;
use model::units::format_duration;

use super::begun::{is_attempt, of_rollout, start_of_deadlines};
use super::restart::ended_by_itself;
use super::rollout_failures::{canaries, ended_in_rollout, failure_window};
use super::stop_budget::{StopBudget, is_stopping, stopped_at};
use super::{SlotTasks, by_slot, port_wait};
use crate::state::Scratch;

/// Whether a new task leaves its slot untried, because a drain or a lost host has taken it away, or it ended before `deadlines_from`.
/// Its successor is then judged as the first attempt. This applies only while the old task serves, or the rollout awaits its canaries.
fn leaves_untried(
    service: &Service,
    deadlines_from: Timestamp,
    config: &UpdateConfig,
    tasks: &SlotTasks,
    task: &Task,
) -> bool {
    let awaits_canaries =
        |u: &UpdateStatus| u.state == UpdateState::Updating && canaries(u, config).is_some();
    let is_judged = is_attempt(service, deadlines_from, task) && (task.is_live() || ended_by_itself(task));
    !is_judged
        && (tasks.iter().any(|t| t.is_live() && !service.is_current(t))
            || service.update.as_ref().is_some_and(awaits_canaries))
}

/// Whether a task of the new spec has run in a slot, other than one that [`leaves_untried`].
fn ran(service: &Service, deadlines_from: Timestamp, config: &UpdateConfig, tasks: &SlotTasks) -> bool {
    let counts = |t: &Task| !leaves_untried(service, deadlines_from, config, tasks, t);
    (tasks.iter()).any(|t| of_rollout(service, t) && t.running_at.is_some() && counts(t))
}

/// The time at which the new task of a slot must run; `None` if the rollout has not begun to change the slot, if the task
/// waits for the grace period of the old one or for nodes, or if no deadline is configured.
pub(super) fn deadline_of(
    service: &Service,
    deadlines_from: Timestamp,
    config: &UpdateConfig,
    tasks: &SlotTasks,
) -> Option<Timestamp> {
    let attempts = || tasks.iter().filter(|t| is_attempt(service, deadlines_from, t));
    let is_listed = |t: &Task| {
        service
            .update
            .as_ref()
            .is_some_and(|u| u.failed_slots.contains(&t.slot))
    };
    // A short history keeps only the first attempt for sure, so after a failure the deadline counts from that one.
    let has_failed = attempts().any(|t| ended_by_itself(t) || is_listed(t));
    let mut new =
        attempts().filter(|t| has_failed || !leaves_untried(service, deadlines_from, config, tasks, t));
    let first = new.next().filter(|_| !config.progress_deadline.is_zero())?;
    // When a ready task becomes unready, the deadline starts again.
    let unready_at = (tasks.iter()).filter_map(|t| t.unready_at.filter(|_| is_unready(service, t)));
    let mut since = first.meta.created_at.max(deadlines_from);
    if let Some(status) = service.update.as_ref().filter(|_| !has_failed) {
        // The new task may need the room of an old one that the nodes still use.
        if !status.awaited_nodes.is_empty() {
            return None;
        }
        since = since.max(status.node_wait_ended_at.unwrap_or_default());
    }
    // The wait for a predecessor is no fault of the new spec. The waits of restarts are.
    for attempt in [first].into_iter().chain(new) {
        since = since.max(end_of_wait(tasks, attempt)?);
        if ended_by_itself(attempt) {
            break;
        }
    }
    Some(unready_at.fold(since, Timestamp::max) + config.progress_deadline)
}

/// The time until which a task has waited for the earlier ones of its slot; `None` during their grace period.
fn end_of_wait(tasks: &SlotTasks, task: &Task) -> Option<Timestamp> {
    let earlier = || tasks.iter().take_while(|t| t.id != task.id);
    if task.is_live() && task.status.state <= TaskState::Ready && earlier().any(|t| is_stopping(t)) {
        return None;
    }
    let tried_at = task.running_at.or(task.ended_at);
    let ends = earlier()
        .filter_map(|t| stopped_at(t))
        .filter(|at| tried_at.is_none_or(|tried| *at <= tried));
    Some(ends.chain(task.missing_since).max().unwrap_or_default())
}

/// Whether the deadline of a slot has passed, and its new task is neither ready nor waiting for the old task.
pub(super) fn is_late(
    service: &Service,
    deadlines_from: Timestamp,
    config: &UpdateConfig,
    tasks: &SlotTasks,
    now: Timestamp,
) -> bool {
    // A task that waits for its restart delay does not count as waiting for another task.
    let stands = |t: &Arc<Task>| (t.status.state == TaskState::Ready && t.run_at <= now) || t.is_ready();
    let waits = (tasks.iter()).any(|t| t.is_live() && service.is_current(t) && stands(t));
    let is_done = tasks.last().is_some_and(|t| service.is_current(t) && t.is_done());
    !waits && !is_done && deadline_of(service, deadlines_from, config, tasks).is_some_and(|at| at <= now)
}

/// Whether the new task of a slot runs, but is not ready. The loss of its host is no fault of the spec.
fn is_unready(service: &Service, task: &Task) -> bool {
    task.is_live() && service.is_current(task) && task.is_running() && !task.is_ready()
}

/// Number of ended new tasks after which a slot without a running task counts as failed at its deadline.
const UNSTABLE_ENDS: usize = 2;

/// Whether a slot failed at its deadline. There are three cases: no new task ran (trap D3), the new task was ready
/// and is not any more, or the new tasks ended several times.
pub(super) fn is_overdue(
    service: &Service,
    deadlines_from: Timestamp,
    config: &UpdateConfig,
    tasks: &SlotTasks,
    now: Timestamp,
) -> bool {
    let ends = || {
        tasks
            .iter()
            .filter(|t| ended_in_rollout(service, deadlines_from, t))
            .count()
    };
    let unready = || tasks.iter().any(|t| is_unready(service, t));
    let late = is_late(service, deadlines_from, config, tasks, now);
    late && (!ran(service, deadlines_from, config, tasks) || unready() || ends() >= UNSTABLE_ENDS)
}

/// Whether the rollout gives up on a slot: the deadline has passed, and its new tasks failed, or ended although they
/// had run long enough. The restart policy then decides about the slot. The rollout never gives up on a slot while its
/// new task is replacing the old one.
pub(super) fn is_given_up(
    service: &Service,
    status: &UpdateStatus,
    deadlines_from: Timestamp,
    config: &UpdateConfig,
    slot: SlotKey,
    tasks: &SlotTasks,
    now: Timestamp,
) -> bool {
    let live = || tasks.iter().filter(|t| t.is_live());
    let stands = |t: &Arc<Task>| t.status.state == TaskState::Ready || t.is_ready();
    let hands_over =
        live().any(|t| !service.is_current(t)) && live().any(|t| service.is_current(t) && stands(t));
    let was_good = |t: &Arc<Task>| {
        let ran = t
            .running_at
            .filter(|_| of_rollout(service, t) && ended_by_itself(t));
        ran.is_some_and(|ran| t.over_at().since(ran) > failure_window(config))
    };
    let over = deadline_of(service, deadlines_from, config, tasks).is_some_and(|at| at <= now);
    over && !hands_over && (status.failed_slots.contains(&slot) || tasks.iter().any(was_good))
}

/// The text about a task that missed its deadline; `None` if the failure has another cause.
pub(super) fn deadline_failure(
    scratch: &Scratch,
    service: &Service,
    status: &UpdateStatus,
    config: &UpdateConfig,
    now: Timestamp,
) -> Option<QuotedText> {
    if let Some(why) = port_wait::failure(scratch, service, now) {
        return Some(why.as_str().into());
    }
    let slots = by_slot(scratch, service.id);
    let deadlines_from = start_of_deadlines(scratch, service, status);
    let tasks = (slots.values()).find(|tasks| is_overdue(service, deadlines_from, config, tasks, now))?;
    let task = (tasks.iter().rev()).find(|t| of_rollout(service, t))?;
    let within = format_duration(config.progress_deadline);
    let (what, why) = if is_unready(service, task) {
        ("was not ready for", task.status.quoted_message())
    } else {
        let new = tasks.iter().rev().filter(|t| of_rollout(service, t));
        let error = new.map(|t| t.status.quoted_error()).find(|e| !e.text.is_empty());
        let step = matches!(task.status.activity, Activity::NotReady | Activity::Hook)
            .then(|| task.status.quoted_message());
        let why = error
            .or(step)
            .unwrap_or_else(|| task.status.state.as_str().into());
        let what = if ran(service, deadlines_from, config, tasks) {
            "does not stay up after"
        } else if task.status.state == TaskState::Starting {
            "did not become ready within"
        } else {
            "did not run within"
        };
        (what, why)
    };
    Some(why.about(&format!("because {} {what} {within}", task.name())))
}

/// The time at which a rollout has waited long enough for the missing slots of a budget. A slot that the rollout changes fails first.
pub(super) fn end_of_hold(
    service: &Service,
    deadlines_from: Timestamp,
    config: &UpdateConfig,
    slots: &BTreeMap<SlotKey, SlotTasks>,
    budget: &StopBudget<'_>,
) -> Option<Timestamp> {
    let deadline = Some(config.progress_deadline).filter(|time| !time.is_zero())?;
    budget
        .missing()
        .try_fold(deadlines_from + deadline, |end, (slot, since)| {
            let own = slots
                .get(slot)
                .and_then(|tasks| deadline_of(service, deadlines_from, config, tasks));
            own.max(Some(end.max((*since)? + deadline)))
        })
}
