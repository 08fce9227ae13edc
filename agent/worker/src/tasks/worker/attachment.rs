//! The worker of a task that runs no container, and only gives addresses to a container without a service.

use std::sync::Arc;

use model::TaskId;
use model::object::{Activity, Task, TaskStatus};
use model::task_state::TaskState;
use tokio::sync::watch;

use super::TaskOrder;
use crate::clock::now;
use crate::tasks::context::TaskContext;

/// Makes the addresses of an attachment known to this host and to the managers, until the managers remove the task.
pub(in crate::tasks) async fn run(
    context: Arc<TaskContext>,
    id: TaskId,
    mut order: watch::Receiver<TaskOrder>,
) {
    loop {
        let task = order.borrow_and_update().task.clone();
        let live = task.clone().filter(|t| t.desired.is_live());
        let is_live = live.is_some();
        if let Err(error) = context.network.set_attached(id, is_live).await {
            tracing::warn!(%error, task = %id, "cannot connect a container to a network of the cluster");
        }
        context.attachments.tasks.send_modify(|tasks| {
            match live {
                Some(task) => tasks.insert(id, task),
                None => tasks.remove(&id),
            };
        });
        let Some(task) = task else { return };
        report(&context, &task, is_live);
        if order.changed().await.is_err() {
            return;
        }
    }
}

fn report(context: &TaskContext, task: &Task, is_live: bool) {
    let (state, message) = if is_live {
        (TaskState::Running, "connected")
    } else {
        (TaskState::Shutdown, "disconnected")
    };
    if task.status.state == state || task.status.state.is_terminal() {
        return;
    }
    let status = TaskStatus {
        state,
        at: now(),
        message: message.into(),
        activity: Activity::Other,
        ..task.status.clone()
    };
    context.statuses.add(task, status);
}
