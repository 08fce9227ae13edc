//! Lets a task wait until the folders of its volumes are ready: a new home has taken them, or a seal is lifted.

use std::time::{Duration, Instant};

use model::object::Activity;

use super::{Preparation, Worker};
use crate::blocking::blocking;

/// Time between two looks at folders that do not change. A shorter wait is usual in a move, and is not worth a report.
const LOOK_EVERY: Duration = Duration::from_millis(500);

impl Worker {
    /// Waits until the task may use the folder of each volume whose home is this node.
    pub(super) async fn wait_for_volume_folders(&mut self) -> Preparation {
        let (mut changes, began) = (self.context.volumes.changes(), Instant::now());
        while !self.task.volumes.is_empty() {
            let (volumes, task) = (self.context.volumes.clone(), self.task.clone());
            let look = move || {
                task.volumes
                    .iter()
                    .find_map(|claim| volumes.why_not_ready(claim, task.meta.created_at))
            };
            match blocking(look).await {
                Ok(Some(_)) if began.elapsed() < LOOK_EVERY => {}
                Ok(Some(why)) => self.set_activity(Activity::Other, format!("waits, because {why}")),
                Ok(None) => break,
                Err(error) => return Preparation::Failed(error.into()),
            }
            tokio::select! {
                biased;
                end = self.pause_preparation(LOOK_EVERY) => if let Some(end) = end {
                    return end;
                },
                _ = changes.changed() => {}
            }
        }
        Preparation::Done
    }
}
