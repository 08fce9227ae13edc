//! Finds containers, with or without a service, and answers simple questions about them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use agent_core::single::{Found, Phase};
use model::compose_names::ProjectContainer;
use model::object::Task;
use model::spec::{ContainerSpec, TaskSpec};
use runtime::{ContainerInfo, ContainerState};

use super::networks::DEFAULT_NETWORK;
use super::{ContainerError, Entry, HostContainers};
use crate::container_labels::{NAME_LABEL, SHORT_ID, is_host_container, shown_id};
use crate::tasks::StopOptions;

/// A task as one of its containers sees it.
fn seen_by(task: &Arc<Task>, companion: &str) -> Arc<Task> {
    if companion.is_empty() {
        return task.clone();
    }
    Arc::new(task.view_of(companion))
}

/// The name that Compose gives to a container. A job of `compose run` has only that of `--name`.
pub(super) fn compose_name(own: ProjectContainer<'_>, task: &Task) -> Option<String> {
    own.name(task.slot).or_else(|| own.given_name.map(str::to_owned))
}

impl HostContainers {
    /// Finds a container by its name, its ID, or a unique beginning of its ID.
    pub(crate) fn find(&self, reference: &str) -> Result<Arc<Entry>, ContainerError> {
        let name = reference.trim_start_matches('/');
        if let Some(found) = self.get(name) {
            return Ok(found);
        }
        let all = self.list();
        if let Some(found) = all.iter().find(|e| e.config().name == name) {
            return Ok(found.clone());
        }
        let mut matching = all.iter().filter(|e| !name.is_empty() && e.id.starts_with(name));
        match (matching.next(), matching.next()) {
            (Some(found), None) => Ok(found.clone()),
            (Some(_), Some(_)) => Err(ContainerError::Invalid(format!(
                "multiple IDs found with provided prefix: {name}"
            ))),
            (None, _) => Err(ContainerError::NoContainer {
                name: reference.to_owned(),
            }),
        }
    }

    /// The task that belongs to a container, if a manager assigned it to this host.
    pub(crate) fn task(&self, container: &str) -> Option<Arc<Task>> {
        let set = self.tasks.cache.current()?;
        let (task, companion) = model::TaskId::of_runtime_id(container)?;
        set.tasks.get(&task).map(|task| seen_by(task, companion))
    }

    /// Like [`Self::task`], but asks the stored assignments while no manager has sent any.
    pub(crate) fn last_known_task(&self, container: &str) -> Option<Arc<Task>> {
        let set = self.tasks.cache.last_known()?;
        let (task, companion) = model::TaskId::of_runtime_id(container)?;
        set.tasks.get(&task).map(|task| seen_by(task, companion))
    }

    /// The known task with the least ID from `least` on.
    pub(crate) fn next_task_from(&self, least: model::TaskId) -> Option<model::TaskId> {
        let set = self.tasks.cache.last_known()?;
        set.tasks.range(least..).next().map(|(id, _)| *id)
    }

    /// Gives the running container of a task the present content of its copied files. Returns the cause and the way out if a copy
    /// is known to stay outdated.
    pub(crate) async fn renew_copies(&self, container: &str, is_signalled: bool) -> Option<String> {
        let view = self.last_known_task(container)?;
        self.tasks.renew_copies(&view, is_signalled).await
    }

    /// Whether a container has the name and labels of Compose, which knows one container for a slot: it runs, or was the last to run.
    pub(super) fn stands_for_slot(&self, task: &Task, companion: &str) -> bool {
        let state = |task: &Task| {
            self.tasks
                .runtime
                .inspect(&task.id.runtime_id(companion))
                .map(|info| info.state)
        };
        let is_successor = |other: &Arc<Task>| {
            (other.service, other.slot) == (task.service, task.slot)
                && other.fence > task.fence
                && !matches!(state(other), None | Some(ContainerState::Created))
        };
        match state(task) {
            Some(ContainerState::Running { .. }) => true,
            Some(ContainerState::Exited(_)) => self
                .tasks
                .cache
                .last_known()
                .is_some_and(|set| !set.tasks.values().any(is_successor)),
            Some(ContainerState::Created) | None => false,
        }
    }

    /// The containers of tasks to which Compose would give this name. No project takes the ID or the name of another task in this way.
    pub(crate) fn with_compose_name(&self, name: &str) -> Vec<ContainerInfo> {
        let Some(set) = self.tasks.cache.last_known() else {
            return Vec::new();
        };
        let (mut found, mut services) = (Vec::new(), BTreeSet::new());
        for task in set.tasks.values() {
            for own in ProjectContainer::of_task(task) {
                if compose_name(own, task).as_deref() == Some(name)
                    && self.stands_for_slot(task, own.companion)
                {
                    found.extend(self.tasks.runtime.inspect(&task.id.runtime_id(own.companion)));
                    services.insert(task.service);
                }
            }
        }
        let has_name = |task: &Task| {
            [
                task.service_name.clone(),
                task.name(),
                task.container_name(),
                task.id.to_string(),
            ]
            .iter()
            .any(|own| own == name)
                || task.companion_called(name).is_some()
                || (name.len() >= SHORT_ID && task.id.container_id().starts_with(name))
        };
        found.retain(|_| {
            !set.tasks
                .values()
                .any(|task| !services.contains(&task.service) && has_name(task))
        });
        found
    }

    /// Returns a function that finds the container as which an ended container of a Compose service was started again.
    pub(crate) fn next_runs(&self) -> impl Fn(&ContainerInfo) -> Option<ContainerInfo> + '_ {
        let successors = std::cell::LazyCell::new(move || {
            let (set, mut all) = (self.tasks.cache.last_known(), BTreeMap::<_, Vec<_>>::new());
            for task in set.iter().flat_map(|set| set.tasks.values()) {
                if let Some(earlier) = task.files_from.filter(|_| task.spec.rules().keeps_files) {
                    all.entry(earlier).or_default().push(task.id);
                }
            }
            all
        });
        move |info: &ContainerInfo| {
            if !matches!(info.state, ContainerState::Exited(_)) {
                return None;
            }
            let (id, companion) = model::TaskId::of_runtime_id(&info.id)?;
            (*successors)
                .get(&id)?
                .iter()
                .filter_map(|task| self.tasks.runtime.inspect(&task.runtime_id(companion)))
                .find(|next| !matches!(next.state, ContainerState::Created))
        }
    }

    /// The tasks that the container of a Compose service continues, the newest first, as far as the managers keep them.
    pub(crate) fn earlier_runs(&self, task: &Task) -> Vec<Arc<Task>> {
        let Some(set) = self
            .tasks
            .cache
            .last_known()
            .filter(|_| task.spec.rules().keeps_files)
        else {
            return Vec::new();
        };
        let before = |task: &Task| set.tasks.get(&task.files_from?).cloned();
        std::iter::successors(before(task), |task| before(task))
            .take(set.tasks.len())
            .collect()
    }

    /// Follows [`Self::next_runs`] to the end. A task continues only an older one, so there is no circle.
    pub(crate) fn newest_run(&self, mut info: ContainerInfo) -> ContainerInfo {
        let next_run = self.next_runs();
        while let Some(next) = next_run(&info) {
            info = next;
        }
        info
    }

    /// The container of a task whose volumes or namespaces another container wants. Absent if a single container has this name.
    pub(super) fn shared_task(&self, reference: &str) -> Option<ContainerInfo> {
        let name = reference.trim_start_matches('/');
        if self
            .find(name)
            .is_ok_and(|entry| entry.id == name || entry.config().name == name)
        {
            return None;
        }
        let mut found = self.with_compose_name(name);
        if found.is_empty() {
            found = self.tasks.runtime.list_where(|id| !is_host_container(id));
            found.retain(|info| {
                info.labels.get(NAME_LABEL).is_some_and(|own| own == name)
                    || (name.len() >= SHORT_ID && shown_id(&info.id).starts_with(name))
            });
        }
        let only = found.pop().filter(|_| found.is_empty())?;
        Some(self.newest_run(only))
    }

    /// The spec of a container, also of one that belongs to a task.
    pub(crate) fn spec(&self, container: &str) -> ContainerSpec {
        let spec = self.whole_spec(container);
        spec.map(|spec| spec.container.clone()).unwrap_or_default()
    }

    /// As [`Self::spec`], with the settings of its task. Absent if this host does not know them.
    pub(crate) fn whole_spec(&self, container: &str) -> Option<Arc<TaskSpec>> {
        let own = self
            .get(container)
            .and_then(|entry| Some(entry.described(&[]).ok()?.spec));
        own.or_else(|| Some(self.last_known_task(container)?.spec.clone()))
    }

    /// The signal and the grace period for the stop of a container, also of one that belongs to a task.
    pub(crate) fn stop_options(&self, container: &str, asked: StopOptions) -> (i32, Duration) {
        asked.or_those_of(&self.tasks, container, &self.spec(container))
    }

    /// The IDs and specs of the containers whose program runs.
    pub(crate) fn running(&self) -> Vec<(String, ContainerSpec)> {
        let mut all = self.list();
        all.retain(|entry| matches!(entry.record().phase, Phase::Running | Phase::Paused));
        // During a shutdown, the record does not show that a program has ended by itself.
        all.retain(|entry| self.found(&entry.id) == Found::Running);
        all.iter()
            .map(|entry| (entry.id.clone(), self.spec(&entry.id)))
            .collect()
    }

    /// PID of the first process of a running container, also of a task.
    pub(super) fn running_process(&self, reference: &str) -> Result<u32, ContainerError> {
        let id = match (self.shared_task(reference), self.find(reference)) {
            (Some(info), _) => info.id,
            (None, Ok(entry)) => entry.id.clone(),
            (None, Err(_)) => reference.to_owned(),
        };
        match self.tasks.runtime.inspect(&id).map(|info| info.state) {
            Some(ContainerState::Running { pid }) => Ok(pid),
            Some(ContainerState::Created | ContainerState::Exited(_)) => Err(ContainerError::Conflict(
                format!("cannot join network of a non running container: {reference}"),
            )),
            None => Err(ContainerError::NoContainer {
                name: reference.to_owned(),
            }),
        }
    }

    /// The addresses that the users chose for all containers except this one.
    pub(super) fn fixed_addresses_of_others(&self, container: &str) -> BTreeSet<IpAddr> {
        let mut fixed = BTreeSet::new();
        for other in self.list().iter().filter(|other| other.id != container) {
            let config = other.config();
            let asked = config.networks.iter().flat_map(|n| [&n.address, &n.address6]);
            fixed.extend(asked.filter_map(|address| address.parse::<IpAddr>().ok()));
        }
        fixed
    }

    /// The networks of the cluster in which a container wants a fixed address.
    pub(super) fn fixed_in_cluster(&self, entry: &Entry) -> Vec<model::spec::NetworkAttachment> {
        let mut fixed = super::cluster::with_fixed_address(entry);
        fixed.retain(|network| self.networks.find(&network.name).is_err());
        fixed
    }

    /// Refuses the name of a bridge that a network of the cluster has too. Its ID leaves no doubt.
    pub(super) async fn check_names_one_network(&self, name: &str) -> Result<(), ContainerError> {
        let bridge = self.networks.find(name).ok();
        if let Some(bridge) = bridge.filter(|own| own.spec.name == name && name != DEFAULT_NETWORK)
            && self.is_network_of_cluster(name).await
        {
            let id = bridge.id;
            return Err(ContainerError::Conflict(format!(
                "network {name} is ambiguous, because a bridge of this host and a network of the cluster have this name: name the bridge \
                 by its ID {id}, or remove it with `rswarm network rm {id}`"
            )));
        }
        Ok(())
    }

    /// Whether the cluster has a network with this name. If no manager answers: whether a task or a container of this host, even a
    /// stopped one, has joined such a network.
    pub(crate) async fn is_network_of_cluster(&self, name: &str) -> bool {
        if let Some(exists) = self.cluster.has(name).await {
            return exists;
        }
        let has_joined = |entry: &Arc<Entry>| {
            let wanted = super::place::memberships(&entry.config());
            wanted.iter().any(|own| own.name == name)
                && entry.live.lock().cluster_networks.iter().any(|own| own == name)
        };
        self.cluster.named(name).is_some() || self.list().iter().any(has_joined)
    }

    /// The name that `ps` shows for the container of a project.
    pub(crate) fn compose_name_of(&self, container: &str) -> Option<String> {
        let task = self.last_known_task(container)?;
        let own = ProjectContainer::of_view(&task)?;
        compose_name(own, &task).filter(|_| self.stands_for_slot(&task, own.companion))
    }

    /// Adds the events for new kills for memory in a container, also in one that belongs to a task.
    pub(crate) fn report_memory_kills(&self, container: &str) {
        if let Some(entry) = self.get(container) {
            self.tasks.memory_kills.report(container, &entry);
        } else if let Some(task) = self.last_known_task(container) {
            self.tasks.memory_kills.report(container, &task);
        }
    }

    /// Adds an event about a container, also about one that belongs to a task.
    pub(crate) fn report(&self, container: &str, action: &str, more: &[(&str, String)]) {
        if let Some(entry) = self.get(container) {
            self.events.container(&entry, action, more);
        } else if let Some(task) = self.task(container) {
            self.events.container(&task, action, more);
        }
    }
}
