//! Finds the container that a client names, and converts containers to the form in which replies contain them.

use agent_core::single::Phase;
use proto::host as w;
use runtime::{ContainerInfo, ContainerState};
use tonic::Status;

use super::HostService;
use crate::container_labels::{
    IMAGE_ID_LABEL, IMAGE_LABEL, NAME_LABEL, SERVICE_ID_LABEL, SERVICE_LABEL, TASK_LABEL, is_host_container,
    shown_id, without_own,
};

impl HostService {
    /// The refusal of a command that needs the program of a container.
    pub(super) fn not_running(&self, id: &str) -> Status {
        let entry = self.containers.get(id);
        let state = if entry.is_some_and(|entry| entry.record().phase == Phase::Restarting) {
            "restarting, wait until the container is running"
        } else {
            "not running"
        };
        Status::failed_precondition(format!("container {id} is {state}"))
    }

    /// Finds a container by its ID, its name, its slot such as `web.1`, the ID of its service, or a unique beginning of
    /// its ID or name.
    ///
    /// # Errors
    /// NOT_FOUND if no container matches, and INVALID_ARGUMENT if several containers match.
    pub(super) fn find(&self, reference: &str) -> Result<ContainerInfo, Status> {
        if let Ok(entry) = self.containers.find(reference)
            && let Some(info) = self.runtime.inspect(&entry.id)
        {
            return Ok(info);
        }
        let mut all = self.runtime.list();
        all.retain(|c| !is_host_container(&c.id));
        let label = |c: &ContainerInfo, key: &str| c.labels.get(key).cloned().unwrap_or_default();
        let exact = all
            .iter()
            .find(|c| c.id == reference || shown_id(&c.id) == reference || label(c, NAME_LABEL) == reference);
        if let Some(found) = exact {
            return Ok(found.clone());
        }
        let running = |c: &&ContainerInfo| matches!(c.state, ContainerState::Running { .. });
        // `web.1` means the running container of this slot. During an update it means the newer one.
        let of_slot = |c: &&ContainerInfo| {
            label(c, NAME_LABEL)
                .rsplit_once('.')
                .is_some_and(|(task, _)| task == reference)
        };
        if let Some(found) = all
            .iter()
            .filter(of_slot)
            .max_by_key(|c| (running(c), c.created_ms))
        {
            return Ok(found.clone());
        }
        // `run -d` prints the ID of its service.
        let begin = |c: &&ContainerInfo| {
            !reference.is_empty()
                && (label(c, SERVICE_ID_LABEL) == reference
                    || c.id.starts_with(reference)
                    || shown_id(&c.id).starts_with(reference)
                    || label(c, NAME_LABEL).starts_with(&format!("{reference}.")))
        };
        let mut candidates: Vec<&ContainerInfo> = all.iter().filter(begin).collect();
        if candidates.len() > 1 {
            candidates.retain(running);
        }
        match candidates.as_slice() {
            [one] => Ok((*one).clone()),
            [] => Err(Status::not_found(format!("No such container: {reference}"))),
            many => Err(Status::invalid_argument(format!(
                "container {reference} is ambiguous: {} containers match, so give a longer part of the ID or name",
                many.len()
            ))),
        }
    }
}

/// Converts a container to the form in which replies contain it.
pub(super) fn container(info: ContainerInfo) -> w::Container {
    let label = |key: &str| info.labels.get(key).cloned().unwrap_or_default();
    let (state, pid, exit_code, finished) = match info.state {
        ContainerState::Created => ("created", 0, None, 0),
        ContainerState::Running { pid } => ("running", pid, None, 0),
        ContainerState::Exited(exit) => ("exited", 0, exit.code, exit.finished_ms),
    };
    w::Container {
        name: label(NAME_LABEL),
        image: label(IMAGE_LABEL),
        task: label(TASK_LABEL),
        service: label(SERVICE_LABEL),
        command: info.argv,
        created_at_ms: info.created_ms,
        state: state.into(),
        pid,
        exit_code,
        started_at_ms: info.started_ms,
        finished_at_ms: finished,
        health: String::new(),
        image_id: label(IMAGE_ID_LABEL),
        labels: without_own(info.labels),
        id: shown_id(&info.id),
        ..w::Container::default()
    }
}
