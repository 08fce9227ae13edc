//! Tasks that run no container: they give addresses and names to a container of this host that belongs to no service.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::TaskId;
use model::object::Task;
use model::spec::ATTACHMENT_LABEL;
use tokio::sync::watch;

/// Whether a task only connects a container to a network.
pub(super) fn is_attachment(task: &Task) -> bool {
    container_of(task).is_some()
}

/// ID of the container that gets the addresses of a task.
pub(crate) fn container_of(task: &Task) -> Option<&String> {
    task.spec.container.labels.get(ATTACHMENT_LABEL)
}

/// The attachments of this host.
#[derive(Default)]
pub(crate) struct Attachments {
    pub(super) tasks: watch::Sender<BTreeMap<TaskId, Arc<Task>>>,
}

impl Attachments {
    /// Follows the tasks that connect containers of this host to networks of the cluster.
    pub(crate) fn follow(&self) -> watch::Receiver<BTreeMap<TaskId, Arc<Task>>> {
        self.tasks.subscribe()
    }

    /// The tasks that connect a container.
    pub(crate) fn of_container(&self, container: &str) -> Vec<Arc<Task>> {
        let tasks = self.tasks.borrow();
        let own = tasks
            .values()
            .filter(|t| container_of(t).is_some_and(|c| c == container));
        own.cloned().collect()
    }
}
