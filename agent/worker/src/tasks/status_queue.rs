//! Queue of task statuses that no manager has stored yet. The workers of the tasks add statuses, and the session sends
//! them to a manager.

use std::time::Duration;

use agent_core::outbox::Outbox;
use model::TaskId;
use model::object::TaskStatus;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// How long a status before Running waits for the next status of the task, so that one report can contain the newer
/// one.
const STEPS_WAIT: Duration = Duration::from_millis(20);

/// The newest status of each task that no manager has stored yet.
#[derive(Default)]
pub(crate) struct StatusQueue {
    outbox: Mutex<Outbox>,
    added: Notify,
}

impl StatusQueue {
    /// Adds the status of a task to the next report.
    pub(super) fn add(&self, task: TaskId, status: TaskStatus) {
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
                };
                queue.add(TaskId(1), status);
            }
            let began = tokio::time::Instant::now();
            let due = tokio::time::timeout(Duration::from_secs(3600), queue.wait_until_due()).await;
            assert_eq!(due.ok().map(|()| began.elapsed()), wait, "{state:?}");
        }
    }
}
