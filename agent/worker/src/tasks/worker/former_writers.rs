//! Lets a task wait until the containers of ended tasks have left its volumes.
//!
//! The managers do not wait for a task that they gave up with its node, nor for the tasks of a removed service. Such a
//! task may still run on this node, for example a database that shuts down.

use std::time::Duration;

use causes::chain;
use model::object::Activity;

use super::{Preparation, Worker};
use crate::blocking::blocking;
use crate::container_labels::{NAME_LABEL, task_of};
use crate::mount_table::{contains, mounts_of};

/// Time between two looks at the containers.
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Worker {
    /// Waits until no container of a task that should stop has a volume mounted whose home is this node.
    pub(super) async fn wait_for_former_writers(&mut self) -> Preparation {
        while !self.task.volumes.is_empty() {
            let (volume, writer) = match self.former_writer().await {
                Ok(Some(found)) => found,
                Ok(None) => break,
                Err(error) => {
                    return Preparation::Failed(format!(
                        "cannot tell whether another task still writes to its volumes: {error}"
                    ));
                }
            };
            self.set_activity(
                Activity::Other,
                format!("waits until {writer} has left volume {volume}"),
            );
            if let Some(end) = self.pause_preparation(LOOK_EVERY).await {
                return end;
            }
        }
        Preparation::Done
    }

    /// A volume of the task, and the name of a container that should stop but still has this volume mounted.
    async fn former_writer(&self) -> Result<Option<(String, String)>, String> {
        let (context, task) = (self.context.clone(), self.task.clone());
        let set = self.order.borrow().set.clone();
        blocking(move || {
            let should_stop = |id: &str| {
                task_of(id).is_some_and(|id| id != task.id && set.tasks.get(&id).is_none_or(|t| !t.is_live()))
            };
            for container in context.runtime.try_list_where(should_stop).map_err(chain)? {
                let mounts = mounts_of(&container).map_err(chain)?;
                for claim in &task.volumes {
                    let location = context.volumes.location(&claim.name).map_err(chain)?;
                    if contains(&mounts, location.as_ref()) {
                        let name = container.labels.get(NAME_LABEL).unwrap_or(&container.id);
                        return Ok(Some((claim.name.clone(), name.clone())));
                    }
                }
            }
            Ok(None)
        })
        .await?
    }
}
