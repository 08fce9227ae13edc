//! Takes over the files of the task that this one continues. They return to that task if the program does not start.

use std::time::{Duration, Instant};

use model::object::Task;
use runtime::ContainerState;

use super::Worker;

/// Longest wait for the earlier container beyond its grace period. After a node was cut off, it learns of both tasks at once.
const STOP_MARGIN: Duration = Duration::from_secs(30);
/// Time between two looks at that container.
const POLL: Duration = Duration::from_millis(200);

impl Worker {
    /// Moves the earlier files into the prepared container. Returns whether this node had them.
    pub(super) async fn take_earlier_files(&self) -> Result<bool, String> {
        let Some(earlier) = self.task.files_from else {
            return Ok(false);
        };
        let (from, to) = (
            earlier.runtime_id(self.task.viewed_name()),
            self.task.runtime_id(),
        );
        let limit = STOP_MARGIN.saturating_add(self.task.spec.container.stop_grace.unwrap_or_default());
        let (runtime, began) = (&self.context.runtime, Instant::now());
        while began.elapsed() < limit
            && (runtime.inspect(&from)).is_some_and(|old| matches!(old.state, ContainerState::Running { .. }))
        {
            tokio::time::sleep(POLL).await;
        }
        let moved = runtime.move_changes(&from, &to).await;
        moved.map_err(|error| format!("cannot take over the files of task {from}: {error}: try again, or start without them with `rswarm up --force-recreate`"))
    }

    /// Removes a container whose program never ran.
    pub(super) async fn remove_unstarted(&self, view: &Task) {
        let (runtime, name) = (&self.context.runtime, view.runtime_id());
        if let Some(earlier) = self.task.files_from
            && let Err(error) = runtime
                .move_changes(&name, &earlier.runtime_id(view.viewed_name()))
                .await
        {
            tracing::error!(%error, task = name, "cannot return files to the earlier task, so the container stays");
            return;
        }
        if self.is_pod() {
            // The container may have been between two runs.
            self.context.kept_logs.keep(runtime, &name).await;
        }
        let _ = runtime.remove(&name).await;
    }
}
