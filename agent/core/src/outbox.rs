//! Outbox for task statuses: it contains the newest status of each task until a manager has stored it.

use std::collections::BTreeMap;
use std::time::Duration;

use model::object::{Listening, Task, TaskStatus};
use model::task_state::TaskState;
use model::{TaskId, Timestamp};

use crate::{LocalTask, Seen};

/// Maximum number of task statuses in one message. The managers write them as one entry of the Raft log, which stays
/// below 1 MiB.
pub const BATCH_MAX: usize = 512;

/// The time for the status that follows the status `known`. It is never earlier than the time of `known`, even if the
/// wall clock was set back, because the managers ignore a status that is older than the stored one.
pub fn status_time(wall: Timestamp, known: &TaskStatus) -> Timestamp {
    wall.max(known.at)
}

/// Whether the managers have lost changes of a task, as after `--force-new-cluster` on a manager that was behind. `known` is the task
/// as they sent it before. The node must then repeat its status. An election loses nothing, so it causes no reports.
pub fn has_lost_changes(known: &Task, sent: &Task) -> bool {
    sent.desired < known.desired || sent.status.state < known.status.state || sent.status.at < known.status.at
}

/// Whether the assignments lack a fact that the node has reported, so that a new session must repeat the status. The managers that
/// stored the end of a task may be lost, and a leader of 0.8 drops the UDP ports of a task, and below level 8 all ports.
pub fn is_unconfirmed(known: &Task, reported: &TaskStatus) -> bool {
    let count = |own: &Listening| own.declared.len();
    let ports = (reported.container.as_ref()).and_then(|own| own.listening.as_deref());
    known.is_live() && (reported.state.is_terminal() || ports.map(count) > Listening::of(known).map(count))
}

/// The answer to the question whether a task has outlived its watch. `known` is its last status, and `runs` looks at its process.
pub fn watch_answer(
    task: &Task,
    known: &TaskStatus,
    local: &LocalTask,
    runs: impl FnOnce() -> bool,
) -> Option<bool> {
    known.has_outlived_watch.or_else(|| {
        let is_due = task.watch_asked_at.is_some() && matches!(local.seen, Seen::Running(_)) && runs();
        is_due.then_some(local.offline.attempts.is_empty())
    })
}

/// Whether a status must be sent at once, because the managers make decisions by it. Accepted, Preparing and Starting only
/// inform people, and so does Running after the managers asked for the stop. They can be sent together with a later status.
fn is_urgent(task: &Task, status: &TaskStatus) -> bool {
    let on_the_way = matches!(
        status.state,
        TaskState::Accepted | TaskState::Preparing | TaskState::Starting
    );
    let stops = status.state == TaskState::Running && crate::drain::served(task);
    !on_the_way && !stops
}

/// The pause after a report while `starts` containers of this host are being started or wait for it. Each report takes CPU time
/// from them. The pause is shorter than these starts, so the last report is not late.
pub fn pause_during_starts(starts: usize) -> Duration {
    /// So many containers start at the same time.
    const NOT_WAITING: usize = 8;
    const FOR_EACH: Duration = Duration::from_millis(1);
    /// The managers learn of a failed task at most this much later.
    const PAUSE_MAX: Duration = Duration::from_millis(150);
    let waiting = u32::try_from(starts.saturating_sub(NOT_WAITING)).unwrap_or(u32::MAX);
    (FOR_EACH * waiting).min(PAUSE_MAX)
}

/// The newest status of each task that no manager has stored yet.
#[derive(Debug, Default)]
pub struct Outbox {
    /// Each status, and whether it is urgent.
    waiting: BTreeMap<TaskId, (TaskStatus, bool)>,
}

impl Outbox {
    /// Adds the status of a task. It replaces an older status of the same task.
    pub fn put(&mut self, task: &Task, status: TaskStatus) {
        let is_urgent = is_urgent(task, &status);
        self.waiting.insert(task.id, (status, is_urgent));
    }

    /// Whether a status must be sent at once, because the managers make decisions by it.
    pub fn is_urgent(&self) -> bool {
        self.waiting.values().any(|(_, is_urgent)| *is_urgent)
    }

    /// Whether several tasks change at once, so that a pause after the message `told` lets more of them share the next one.
    pub fn is_busy(&self, told: &[(TaskId, TaskStatus)]) -> bool {
        let mut tasks = told.iter().map(|(id, _)| id).chain(self.waiting.keys());
        let first = tasks.next();
        tasks.any(|id| Some(id) != first)
    }

    /// Whether the managers have stored all statuses.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// The statuses for the next message to a manager.
    pub fn batch(&self) -> Vec<(TaskId, TaskStatus)> {
        self.waiting
            .iter()
            .take(BATCH_MAX)
            .map(|(id, (status, _))| (*id, status.clone()))
            .collect()
    }

    /// Removes the statuses that a manager has stored. If a task has a newer status by now, the newer one stays.
    pub fn acknowledge(&mut self, told: &[(TaskId, TaskStatus)]) {
        for (id, status) in told {
            if self.waiting.get(id).is_some_and(|(newest, _)| newest == status) {
                self.waiting.remove(id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use model::task_state::DesiredState;

    use super::*;

    #[test]
    fn a_status_is_repeated_only_if_the_managers_may_have_lost_it() {
        let task = |desired, state, at| Task {
            desired,
            status: TaskStatus {
                state,
                ..TaskStatus::new(Timestamp(at))
            },
            ..Task::default()
        };
        let running = task(DesiredState::Running, TaskState::Running, 1);
        let failed = task(DesiredState::Running, TaskState::Failed, 1);
        for later in [
            &task(DesiredState::Shutdown, TaskState::Running, 1),
            &task(DesiredState::Running, TaskState::Running, 2),
            &failed,
        ] {
            assert!(has_lost_changes(later, &running));
            assert!(!has_lost_changes(&running, later) && !has_lost_changes(later, later));
            assert!(!is_unconfirmed(later, &later.status));
        }
        assert!(is_unconfirmed(&running, &failed.status));
    }

    #[test]
    fn a_new_session_repeats_the_ports_that_an_earlier_leader_has_dropped() {
        let mut known = Task {
            desired: DesiredState::Running,
            ..Task::default()
        };
        known.status.state = TaskState::Running;
        let mut reported = known.status.clone();
        reported.container.get_or_insert_default().listening = Some(Box::default());
        assert!(is_unconfirmed(&known, &reported));
        known.status = reported.clone();
        assert!(!is_unconfirmed(&known, &reported));
    }

    #[test]
    fn statuses_on_the_way_to_a_start_or_a_stop_can_wait() {
        let mut outbox = Outbox::default();
        let mut status = TaskStatus::new(Timestamp(1));
        let mut task = Task::default();
        task.status.state = TaskState::Running;
        for (desired, state, is_urgent) in [
            (DesiredState::Running, TaskState::Accepted, false),
            (DesiredState::Running, TaskState::Preparing, false),
            (DesiredState::Running, TaskState::Ready, true),
            (DesiredState::Running, TaskState::Starting, false),
            (DesiredState::Running, TaskState::Running, true),
            (DesiredState::Running, TaskState::Failed, true),
            (DesiredState::Shutdown, TaskState::Running, false),
            (DesiredState::Shutdown, TaskState::Shutdown, true),
        ] {
            (task.desired, status.state) = (desired, state);
            outbox.put(&task, status.clone());
            assert_eq!(outbox.is_urgent(), is_urgent, "{desired:?} {state:?}");
        }
    }

    #[test]
    fn the_reports_of_one_task_need_no_pause() {
        let status = TaskStatus::new(Timestamp(1));
        let rows: [(&[u128], &[u128], bool); 4] = [
            (&[1], &[], false),
            (&[1], &[1], false),
            (&[1], &[2], true),
            (&[1, 2], &[], true),
        ];
        for (told, waiting, is_busy) in rows {
            let mut outbox = Outbox::default();
            for id in waiting {
                let task = Task {
                    id: TaskId(*id),
                    ..Task::default()
                };
                outbox.put(&task, status.clone());
            }
            let batch: Vec<_> = told.iter().map(|id| (TaskId(*id), status.clone())).collect();
            assert_eq!(outbox.is_busy(&batch), is_busy, "{told:?} {waiting:?}");
        }
    }

    #[test]
    fn only_a_queue_of_starts_delays_reports() {
        for (starts, millis) in [(0, 0), (8, 0), (20, 12), (200, 150), (usize::MAX, 150)] {
            assert_eq!(
                pause_during_starts(starts),
                Duration::from_millis(millis),
                "{starts}"
            );
        }
    }

    #[test]
    fn a_status_keeps_its_time_when_the_clock_is_set_back() {
        let known = TaskStatus::new(Timestamp(5_000));
        assert_eq!(status_time(Timestamp(0), &known), Timestamp(5_000));
        assert_eq!(status_time(Timestamp(6_000), &known), Timestamp(6_000));
    }
}
