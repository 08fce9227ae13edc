//! Finds the container that a client names.

use std::sync::Arc;

use agent_core::single::Phase;
use model::TaskId;
use runtime::{ContainerInfo, ContainerState};
use tonic::Status;

use super::HostService;
use crate::container_labels::{
    HOSTNAME_LABEL, NAME_LABEL, SERVICE_ID_LABEL, SHORT_ID, is_host_container, shown_id, task_of,
};
use crate::containers::{ContainerError, Entry};

/// A container that a client has named.
pub(super) enum Named {
    /// It belongs to no service.
    Single(Arc<Entry>),
    /// It belongs to a task.
    OfTask(ContainerInfo),
}

/// The least number of a container whose ID begins with `digits`. Absent if they are no ID, or fewer than those of a short ID.
fn least_number(digits: &str) -> Option<TaskId> {
    let number = u128::from_str_radix(&format!("{digits:0<32.32}"), 16).ok()?;
    (digits.len() >= SHORT_ID).then_some(TaskId(number))
}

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

    /// Finds a container as the runtime knows it.
    pub(super) fn find(&self, reference: &str) -> Result<ContainerInfo, Status> {
        let name = reference.to_owned();
        match self.named(reference)? {
            Named::Single(entry) => Ok(self
                .runtime
                .inspect(&entry.id)
                .ok_or(ContainerError::NoContainer { name })?),
            Named::OfTask(info) => Ok(info),
        }
    }

    /// Like [`Self::find`], for a command that reads the container's own files.
    pub(super) fn find_with_files(&self, reference: &str) -> Result<ContainerInfo, Status> {
        let info = self.find(reference)?;
        if matches!(self.runtime.changes(&info.id).try_exists(), Ok(false)) {
            return Err(Status::failed_precondition(format!(
                "container {reference} has no files: they were deleted or passed on after it had ended"
            )));
        }
        Ok(info)
    }

    /// Finds the container of a task by its name in Compose.
    fn of_project(&self, name: &str) -> Result<Option<ContainerInfo>, Status> {
        let found = self.containers.with_compose_name(name);
        let slots = found
            .iter()
            .filter_map(|info| Some(info.labels.get(NAME_LABEL)?.rsplit_once('.')?.0));
        let slots = std::collections::BTreeSet::from_iter(slots);
        if slots.len() > 1 {
            return Err(Status::invalid_argument(format!(
                "container {name} is ambiguous: name one of the tasks {}",
                Vec::from_iter(slots).join(", ")
            )));
        }
        Ok(found.into_iter().max_by_key(|info| info.created_ms))
    }

    /// Finds a container by its ID, its name, its slot such as `web.1`, the ID of its service, or a unique beginning of
    /// its ID or name.
    ///
    /// # Errors
    /// NOT_FOUND if no container matches, and INVALID_ARGUMENT if several containers match.
    pub(super) fn named(&self, reference: &str) -> Result<Named, Status> {
        Ok(match self.named_run(reference)? {
            // A restart is the same container. Only the ID of a task means one run of it, as the logs of a service need.
            Named::OfTask(info) if task_of(reference) != task_of(&info.id) => {
                Named::OfTask(self.containers.newest_run(info))
            }
            named => named,
        })
    }

    /// Finds the container of a task by its ID, its short ID or its whole name, and reads no other. Many commands ask in this way for
    /// each container.
    fn by_id(&self, reference: &str) -> Option<ContainerInfo> {
        if let Some((_, task)) = reference.rsplit_once('.') {
            let info = self.runtime.inspect(&task.parse::<TaskId>().ok()?.runtime_id(""));
            return info.filter(|info| info.labels.get(NAME_LABEL).is_some_and(|name| name == reference));
        }
        let least = least_number(reference);
        let is_it = |id: &str| {
            !is_host_container(id)
                && (id == reference || (least.is_some() && shown_id(id).starts_with(reference)))
        };
        let known = least.map(|least| self.containers.next_task_from(least).unwrap_or(least));
        let task = task_of(reference).or(known)?;
        let first = Some(task.runtime_id("")).filter(|id| is_it(id));
        // The ID that clients see of a companion does not tell its task.
        (first.and_then(|id| self.runtime.inspect(&id))).or_else(|| self.runtime.list_where(is_it).pop())
    }

    fn named_run(&self, reference: &str) -> Result<Named, Status> {
        let (single, name) = (self.containers.find(reference), reference.trim_start_matches('/'));
        if single.is_err()
            && let Some(info) = self.by_id(reference)
        {
            return Ok(Named::OfTask(info));
        }
        // A name such as `db` wins over the beginning of an ID.
        if !single
            .as_ref()
            .is_ok_and(|entry| entry.id == name || entry.config().name == name)
            && let Some(info) = self.of_project(name)?
        {
            return Ok(Named::OfTask(info));
        }
        let missing = match single {
            Ok(entry) => return Ok(Named::Single(entry)),
            Err(missing) => missing,
        };
        let mut all = self.runtime.list();
        all.retain(|c| !is_host_container(&c.id));
        let label = |c: &ContainerInfo, key: &str| c.labels.get(key).cloned().unwrap_or_default();
        let exact = all
            .iter()
            .find(|c| c.id == reference || shown_id(&c.id) == reference || label(c, NAME_LABEL) == reference);
        if let Some(found) = exact {
            return Ok(Named::OfTask(found.clone()));
        }
        if let Some((task, name)) = TaskId::of_runtime_id(reference).filter(|(_, name)| !name.is_empty())
            && let Some(task) = self.containers.last_known_task(&task.to_string())
        {
            let companion = task.spec.chosen_companion(name).map_err(Status::not_found)?;
            let found = self.runtime.inspect(&task.id.runtime_id(companion));
            let why = format!(
                "the container {name} of {} does not exist now: `rswarm service ps {}` says why",
                task.name(),
                task.service_name
            );
            return found.map(Named::OfTask).ok_or_else(|| Status::not_found(why));
        }
        // The names of a task mean its first container. A companion is found only by its own ID.
        all.retain(|c| {
            let is_companion = TaskId::of_runtime_id(&c.id).is_some_and(|(_, name)| !name.is_empty());
            !is_companion || shown_id(&c.id).starts_with(reference)
        });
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
            return Ok(Named::OfTask(found.clone()));
        }
        // `run -d` prints the ID of its service.
        let begin = |c: &&ContainerInfo| {
            !reference.is_empty()
                && (label(c, SERVICE_ID_LABEL) == reference
                    // Programs take their host name for the ID of their container.
                    || label(c, HOSTNAME_LABEL) == reference
                    || c.id.starts_with(reference)
                    || shown_id(&c.id).starts_with(reference)
                    || label(c, NAME_LABEL).starts_with(&format!("{reference}.")))
        };
        let mut candidates: Vec<&ContainerInfo> = all.iter().filter(begin).collect();
        // All runs of a container have its first ID as their host name.
        if candidates.len() > 1 {
            let next_run = self.containers.next_runs();
            candidates.retain(|c| next_run(c).is_none());
        }
        if candidates.len() > 1 {
            candidates.retain(running);
        }
        match candidates.as_slice() {
            [one] => Ok(Named::OfTask((*one).clone())),
            [] => Err(missing.into()),
            many => Err(Status::invalid_argument(format!(
                "container {reference} is ambiguous: {} containers match, so give a longer part of the ID or name",
                many.len()
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_id_tells_where_its_task_is_among_the_others() {
        let task = TaskId(0x4f1e_0000_0007_0000_0000_0000_0000_0001);
        let id = task.container_id();
        assert_eq!(least_number(&id), Some(task));
        assert_eq!(least_number(&id[..SHORT_ID]), Some(TaskId(task.0 - 1)));
        assert_eq!(
            [least_number("db"), least_number("a-long-container-name")],
            [None; 2]
        );
    }
}
