//! Decides whether and when a slot gets its next task, based on the earlier tasks of the slot.
//!
//! All information comes from the tasks, so a new leader counts restarts as the old one did.

use std::sync::Arc;
use std::time::Duration;

use model::object::{Activity, Service, Task, UpdateState};
use model::spec::RestartCondition;
use model::task_state::TaskState;
use model::{TaskId, Timestamp};

use super::lost::{has_died_with_its_host, must_not_repeat, was_cut_short};

/// Whether and when a slot without a live task gets its next task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restart {
    /// The slot gets no more tasks with this spec.
    Never,
    /// The slot gets a task at once, because it had none or because the manager stopped the last one.
    Now,
    /// The slot gets a task now, but the process of the task starts at this time or later.
    At(Timestamp),
    /// The slot gets a task at this time or later, because the last one failed during its preparation.
    NotBefore(Timestamp),
}

/// Shortest time between two attempts to prepare a task, even if the restart delay is shorter. Each attempt writes to
/// the log.
pub(crate) const PREPARE_PAUSE: Duration = Duration::from_secs(1);

/// Decides whether and when a slot gets its next task. `tasks` contains the tasks of the slot, oldest first. None of
/// them is live.
pub fn restart_after(service: &Service, tasks: &[Arc<Task>]) -> Restart {
    let Some(last) = tasks.last() else {
        return Restart::Now;
    };
    // During a rollout, the slot would run its earlier spec once more.
    if service.is_of_earlier_start(last) && (service.is_current(last) || !service.is_between_specs()) {
        return Restart::Now;
    }
    let tasks = &tasks[tasks
        .iter()
        .rposition(|t| service.is_of_earlier_start(t))
        .map_or(0, |at| at + 1)..];
    if !ended_by_itself(last) {
        if has_died_with_its_host(last) && !last.was_lost {
            // The cause may be a killed shim, which can happen again at once.
            return Restart::At(last.over_at() + last.spec.restart.delay.max(PREPARE_PAUSE));
        }
        return Restart::Now;
    }
    let back = service
        .update
        .as_ref()
        .is_some_and(|u| u.state == UpdateState::RollbackStarted);
    if back && !service.is_current(last) {
        // The failed spec is not tried again. The rollback gives this slot its next task.
        return Restart::Never;
    }
    if is_tried_again(last) || failed_revivals(tasks).any(|(_, task)| task.id == last.id) {
        return Restart::NotBefore(last.over_at() + wait_after(tasks, last).max(PREPARE_PAUSE));
    }
    let policy = &last.spec.restart;
    let wanted = match policy.condition {
        RestartCondition::None => false,
        RestartCondition::OnFailure => last.status.state != TaskState::Complete,
        RestartCondition::Any => true,
    };
    if !wanted {
        return Restart::Never;
    }
    if policy.max_attempts > 0 && restarts(tasks, last) >= policy.max_attempts {
        return Restart::Never;
    }
    let wait = wait_after(tasks, last);
    if last.status.state == TaskState::Rejected {
        return Restart::NotBefore(last.over_at() + wait.max(PREPARE_PAUSE));
    }
    Restart::At(last.over_at() + wait)
}

fn could_not_start(task: &Task) -> bool {
    let has_started = task.running_at.is_some() || task.status.container.is_some();
    task.status.state == TaskState::Rejected || (task.status.state == TaskState::Failed && !has_started)
}

/// Whether a task could not start, and is no attempt: its node had no space for it, or it belongs to a Compose service, whose
/// restart policy judges only a program that has run.
pub(super) fn is_tried_again(task: &Task) -> bool {
    let is_excused = task.status.activity == Activity::Blocked || task.spec.rules().has_docker_restarts;
    is_excused && task.iteration == 0 && could_not_start(task)
}

/// The tasks of a slot that should have replaced a task that died with its host, but whose program never started, as on a
/// full disk. Each comes after the ID of the dead task. The program has not failed, so the restart policy does not count them.
/// A job counts them, because its run must end.
pub(super) fn failed_revivals(tasks: &[Arc<Task>]) -> impl Iterator<Item = (TaskId, &Arc<Task>)> {
    let mut dead: Option<&Arc<Task>> = None;
    tasks.iter().filter_map(move |task| {
        if has_died_with_its_host(task) && task.iteration == 0 {
            dead = Some(task);
            return None;
        }
        dead = dead.filter(|dead| could_not_start(task) && dead.spec_version == task.spec_version);
        dead.map(|dead| (dead.id, task))
    })
}

/// The delay between the end of the task `last` and the next task of its slot. If the restart policy has a growing
/// delay, it doubles with each failure in a row, until a task runs well. Tasks that the manager stopped do not count.
pub(crate) fn wait_after(tasks: &[Arc<Task>], last: &Task) -> Duration {
    let place = tasks.iter().position(|t| t.id == last.id).unwrap_or_default();
    let mut in_row = 0;
    let mut well = last.ran_well();
    for task in tasks[..place]
        .iter()
        .rev()
        .filter(|t| t.spec_version == last.spec_version)
    {
        if well {
            break;
        }
        in_row += u32::from(ended_by_itself(task));
        well = task.ran_well();
    }
    last.spec.restart.wait(in_row)
}

/// The number of restarts of this slot with the spec of the task `last`, within the time window of the restart policy.
fn restarts(tasks: &[Arc<Task>], last: &Task) -> u64 {
    let window = last.spec.restart.window;
    let from = if window.is_zero() {
        Timestamp(0)
    } else {
        last.over_at() - window
    };
    let excused: Vec<TaskId> = failed_revivals(tasks).map(|(_, task)| task.id).collect();
    let mut count = 0;
    for pair in tasks.windows(2) {
        let [before, after] = pair else { continue };
        let same = before.spec_version == last.spec_version && after.spec_version == last.spec_version;
        if same
            && ended_by_itself(before)
            && !is_tried_again(before)
            && !excused.contains(&before.id)
            && after.created_after(from)
        {
            count += 1;
        }
    }
    count
}

trait CreatedAfter {
    fn created_after(&self, from: Timestamp) -> bool;
}

impl CreatedAfter for Task {
    fn created_after(&self, from: Timestamp) -> bool {
        self.meta.created_at >= from
    }
}

/// Whether a task ended by itself. A task that the manager stopped does not count as a restart attempt. Neither does one that
/// died with its host or its lease. Both count if the task must not be repeated.
pub fn ended_by_itself(task: &Task) -> bool {
    let has_ended = matches!(
        task.status.state,
        TaskState::Complete | TaskState::Failed | TaskState::Rejected
    );
    (has_ended && (!has_died_with_its_host(task) || must_not_repeat(task))) || was_cut_short(task)
}
