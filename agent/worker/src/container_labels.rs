//! The marks by which the agent knows its containers: labels that it adds to them, and the form of their IDs.

use std::collections::BTreeMap;

use model::TaskId;

/// The empty label by which Docker's tools know the container of a task.
pub(crate) const TASK_MARK: &str = "com.docker.swarm.task";
/// ID of the container's task.
pub(crate) const TASK_LABEL: &str = "com.docker.swarm.task.id";
/// Name of the container in its task. Only in a task that has companions, or a name for its first container.
pub(crate) const CONTAINER_LABEL: &str = "rswarm.container";
/// Name of the container's service.
pub(crate) const SERVICE_LABEL: &str = "com.docker.swarm.service.name";
/// ID of the container's service.
pub(crate) const SERVICE_ID_LABEL: &str = "com.docker.swarm.service.id";
/// Name of the container, such as `web.1.<task ID>`.
pub(crate) const NAME_LABEL: &str = "com.docker.swarm.task.name";
/// ID of the node on which the task runs.
pub(crate) const NODE_LABEL: &str = "com.docker.swarm.node.id";
/// Name of the container's image, as the service specifies it.
pub(crate) const IMAGE_LABEL: &str = "rswarm.image";
/// ID of the container's image.
pub(crate) const IMAGE_ID_LABEL: &str = "rswarm.image.id";
/// Host name of a container that continues an earlier one.
pub(crate) const HOSTNAME_LABEL: &str = "rswarm.hostname";
/// IDs of the images that the container mounts, with commas between them.
pub(crate) const MOUNTED_IMAGES_LABEL: &str = "rswarm.image.mounted";
/// Whether only the agent sets a label: on the containers of tasks.
pub(crate) fn is_of_swarm(label: &str) -> bool {
    label.starts_with("com.docker.swarm.") || label.starts_with("rswarm.")
}

/// The log driver of the container, if it sends the output to another system.
pub(crate) const LOG_DRIVER_LABEL: &str = "rswarm.log";
/// How long the container may run without contact to a manager, in milliseconds.
pub(crate) const STOP_AFTER_LABEL: &str = "rswarm.stop_after_ms";

/// Removes the labels that only this host reads.
pub(crate) fn without_own(mut labels: BTreeMap<String, String>) -> BTreeMap<String, String> {
    for own in [
        IMAGE_LABEL,
        IMAGE_ID_LABEL,
        HOSTNAME_LABEL,
        MOUNTED_IMAGES_LABEL,
        LOG_DRIVER_LABEL,
        STOP_AFTER_LABEL,
    ] {
        labels.remove(own);
    }
    labels
}

/// Number of hexadecimal digits in the ID of a container that belongs to no service. IDs of tasks are shorter.
pub(crate) const ID_DIGITS: usize = 64;
/// Number of digits of an ID in the lists of commands.
pub(crate) const SHORT_ID: usize = 12;

/// ID of a container for clients. The runtime knows the container of a task by the ID of the task.
pub(crate) fn shown_id(id: &str) -> String {
    TaskId::of_runtime_id(id).map_or_else(
        || id.to_owned(),
        |(task, companion)| task.number_of(companion).container_id(),
    )
}

/// Whether a container of the runtime belongs to no service, so that the managers do not know it.
pub(crate) fn is_host_container(id: &str) -> bool {
    id.len() == ID_DIGITS && id.bytes().all(|b| b.is_ascii_hexdigit())
}

/// The task whose first container or companion has this ID in the runtime.
pub(crate) fn task_of(id: &str) -> Option<TaskId> {
    TaskId::of_runtime_id(id).map(|(task, _)| task)
}
