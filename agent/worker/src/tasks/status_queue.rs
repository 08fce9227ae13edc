//! Queue of task statuses that no manager has stored yet. The workers of the tasks add statuses, and the session sends
//! them to a manager.

use std::sync::Arc;
use std::time::Duration;

use agent_core::outbox::{Outbox, pause_during_starts};
use model::TaskId;
use model::object::{Task, TaskStatus};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// How long a status that is not urgent waits for the next status of the task, so that one report can contain the newer
/// one.
const STEPS_WAIT: Duration = Duration::from_millis(20);

/// The newest status of each task that no manager has stored yet.
#[derive(Default)]
pub(crate) struct StatusQueue {
    outbox: Mutex<Outbox>,
    added: Notify,
    /// Each container that is being started holds a clone.
    starts: Arc<()>,
}

impl StatusQueue {
    /// Adds the status of a task to the next report.
    pub(super) fn add(&self, task: &Task, status: TaskStatus) {
        self.outbox.lock().put(task, status);
        self.added.notify_one();
    }

    /// Waits until a report must be sent: at once for an urgent status, or 20 ms after the first status that is not
    /// urgent.
    pub(crate) async fn wait_until_due(&self) {
        while self.outbox.lock().is_empty() {
            self.added.notified().await;
        }
        let urgent = async {
            while !self.outbox.lock().is_urgent() {
                self.added.notified().await;
            }
        };
        let _ = tokio::time::timeout(STEPS_WAIT, urgent).await;
    }

    /// The statuses for the next report. They stay in the queue until [`Self::acknowledge`] removes them.
    pub(crate) fn batch(&self) -> Vec<(TaskId, TaskStatus)> {
        self.outbox.lock().batch()
    }

    /// Whether this report and the waiting statuses are about several tasks.
    pub(crate) fn is_busy(&self, reported: &[(TaskId, TaskStatus)]) -> bool {
        self.outbox.lock().is_busy(reported)
    }

    /// Counts a container as being started, until the result is dropped.
    pub(super) fn count_start(&self) -> Arc<()> {
        self.starts.clone()
    }

    /// The pause after a report that leaves the CPUs to the containers which are being started.
    pub(crate) fn pause_for_starts(&self) -> Duration {
        pause_during_starts(Arc::strong_count(&self.starts) - 1)
    }

    /// Removes the statuses that a manager has stored.
    pub(crate) fn acknowledge(&self, reported: &[(TaskId, TaskStatus)]) {
        self.outbox.lock().acknowledge(reported);
    }
}

#[cfg(test)]
mod tests {
    use model::task_state::TaskState;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_step_on_the_way_waits_for_the_next_status() {
        for (state, wait) in [
            (Some(TaskState::Preparing), Some(STEPS_WAIT)),
            (Some(TaskState::Running), Some(Duration::ZERO)),
            (None, None),
        ] {
            let queue = StatusQueue::default();
            if let Some(state) = state {
                let status = TaskStatus {
                    state,
                    at: model::Timestamp(0),
                    message: String::new(),
                    error: String::new(),
                    container: None,
                    unready: false,
                    activity: Default::default(),
                    preempted_by: None,
                    quote: None,
                    has_outlived_watch: None,
                };
                queue.add(&Task::default(), status);
            }
            let began = tokio::time::Instant::now();
            let due = tokio::time::timeout(Duration::from_secs(3600), queue.wait_until_due()).await;
            assert_eq!(due.ok().map(|()| began.elapsed()), wait, "{state:?}");
        }
    }
}
