//! Changes of an existing container: its limits, its restart policy and its networks.

use std::sync::Arc;
use std::time::Duration;

use agent_core::health::Health;
use agent_core::host_network::HostAddress;
use agent_core::single::{Input, Phase};
use model::object::{Network, Task};
use model::spec::{ContainerSpec, PortSpec};
use model::{NetworkId, TaskId};
use proto::host as w;
use runtime::Resources;

use super::create::{check_memory, policy};
use super::launch::{self, Place};
use super::{ContainerError, Entry, HostContainers, LiveNetwork, NETWORK, StopOptions, Turn};
use crate::blocking::blocking;
use crate::tasks::probes::HealthReport;

impl HostContainers {
    /// The stop signal and the grace period of a container.
    pub(crate) fn stop_options(&self, entry: &Entry) -> (i32, Duration) {
        launch::stop_options(self, entry, StopOptions::default())
    }

    /// The spec of a container, also of one that belongs to a task.
    pub(crate) fn spec(&self, container: &str) -> ContainerSpec {
        let own = self.get(container).and_then(|entry| entry.as_task(&[]).ok());
        let task = own.or_else(|| self.task(container));
        task.map(|task| task.spec.container.clone()).unwrap_or_default()
    }

    /// The task that belongs to a container, if a manager assigned it to this host.
    pub(crate) fn task(&self, container: &str) -> Option<Arc<Task>> {
        let set = self.tasks.cache.current()?;
        set.tasks.get(&container.parse().ok()?).cloned()
    }

    /// Like [`Self::task`], but asks the stored assignments while no manager has sent any.
    pub(crate) fn last_known_task(&self, container: &str) -> Option<Arc<Task>> {
        let cache = &self.tasks.cache;
        let set = cache
            .current()
            .or_else(|| cache.load().map(|stored| Arc::new(stored.set)))?;
        set.tasks.get(&container.parse().ok()?).cloned()
    }

    /// The health of a task's container, in the word of Docker; empty without a health check.
    pub(crate) fn health_of_task(&self, task: TaskId) -> &'static str {
        let health = self
            .tasks
            .health
            .lock()
            .get(&task)
            .and_then(|report| report.health);
        health.map(Health::word).unwrap_or_default()
    }

    /// The last results of a task's health check. `None` if it has none.
    pub(crate) fn health_report(&self, task: TaskId) -> Option<HealthReport> {
        self.tasks.health.lock().get(&task).cloned()
    }

    /// A network of the cluster in which this host has tasks.
    pub(crate) fn cluster_network(&self, id: NetworkId) -> Option<Arc<Network>> {
        self.tasks.cache.current()?.networks.get(&id).cloned()
    }

    /// A network of the cluster in which this host has tasks, by its name or ID.
    pub(super) fn cluster_network_named(&self, name: &str) -> Option<Arc<Network>> {
        let set = self.tasks.cache.current()?;
        set.networks
            .values()
            .find(|network| network.spec.name == name || network.id.to_string() == name)
            .cloned()
    }

    /// Changes the limits and the restart policy of a container, also while it runs.
    pub(crate) async fn update(
        &self,
        entry: &Arc<Entry>,
        update: w::UpdateContainer,
    ) -> Result<(), ContainerError> {
        if entry.config().auto_remove && policy(update.restart) != policy(None) {
            return Err(ContainerError::Invalid(
                "Restart policy cannot be updated because AutoRemove is enabled for the container".into(),
            ));
        }
        self.update_limits(&entry.turn("update").await?, &update).await?;
        if let Some(restart) = update.restart {
            let input = Input::SetPolicy(policy(Some(restart)));
            entry.ask(input, StopOptions::default()).await?;
        }
        Ok(())
    }

    async fn update_limits(
        &self,
        turn: &Turn<'_>,
        update: &w::UpdateContainer,
    ) -> Result<(), ContainerError> {
        let entry = turn.entry;
        let before = entry.config();
        let mut wanted = (*before).clone();
        change_limits(&mut wanted, update);
        check_memory(&wanted)?;
        self.change_config(turn, |config| *config = wanted)?;
        if !matches!(entry.record().phase, Phase::Running | Phase::Paused) {
            return Ok(());
        }
        let (runtime, id) = (self.tasks.runtime.clone(), entry.id.clone());
        let resources = resources(&entry.config());
        let updated = blocking(move || runtime.update(&id, &resources)).await;
        if let Err(error) = updated.and_then(|done| done) {
            self.change_config(turn, |config| *config = (*before).clone())?;
            return Err(ContainerError::Invalid(format!(
                "Cannot update container {}: {error}",
                entry.id
            )));
        }
        Ok(())
    }

    /// Adds a container to a network of this host. A running container gets its address at once.
    pub(crate) async fn connect(
        &self,
        entry: &Entry,
        mut wanted: proto::types::NetworkAttachment,
        links: Vec<String>,
    ) -> Result<(), ContainerError> {
        let turn = entry.turn("connect").await?;
        let reference = if wanted.name.is_empty() {
            wanted.network.clone()
        } else {
            wanted.name.clone()
        };
        let network = self.networks.find(&reference).ok();
        wanted.name = network.as_ref().map_or(reference, |n| n.spec.name.clone());
        wanted.network.clear();
        let Place::Own(networks) = launch::place(&entry.config())? else {
            return Err(ContainerError::Forbidden(
                "container sharing network namespace with another container or host cannot be connected to any other network".into(),
            ));
        };
        if networks.iter().any(|n| n.name == wanted.name) {
            return Err(ContainerError::Forbidden(format!(
                "endpoint with name {} already exists in network {}",
                entry.config().name,
                wanted.name
            )));
        }
        let (before, name) = (entry.config(), wanted.name.clone());
        let mut all = launch::memberships(&before);
        all.push(wanted);
        launch::interfaces(&all)?;
        let links = super::links::additional(&before, links, entry.record().phase.has_program())?;
        self.change_config(&turn, |config| {
            config.options.get_or_insert_default().links.extend(links);
            config.networks = all;
            config.networks_complete = true;
        })?;
        if let Err(error) = self.change_network(&turn).await {
            self.change_config(&turn, |config| *config = (*before).clone())?;
            // The container may have got a part of the new network, such as its address.
            if network.is_none() {
                self.leave_cluster(&entry.id, &name).await;
            }
            if let Err(error) = self.change_network(&turn).await {
                tracing::warn!(%error, container = entry.id, "cannot give a container its former networks again");
            }
            return Err(error);
        }
        if let Some(network) = network {
            self.report_network(&network, "connect", Some(entry));
        }
        Ok(())
    }

    /// Takes a container out of a network of this host.
    pub(crate) async fn disconnect(&self, entry: &Entry, reference: &str) -> Result<(), ContainerError> {
        let turn = entry.turn("disconnect").await?;
        let network = self.networks.find(reference).ok();
        let name = (network.as_ref()).map_or(reference.to_owned(), |n| n.spec.name.clone());
        let config = entry.config();
        let Place::Own(networks) = launch::place(&config)? else {
            return Err(ContainerError::Forbidden(format!(
                "container {} has no network of its own",
                config.name
            )));
        };
        if !networks.iter().any(|n| n.name == name) {
            return Err(ContainerError::Forbidden(format!(
                "container {} is not connected to network {name}",
                entry.id
            )));
        }
        let mut rest = launch::memberships(&config);
        rest.retain(|n| n.name != name);
        self.change_config(&turn, |config| {
            config.networks = rest;
            config.networks_complete = true;
        })?;
        if network.is_none() {
            self.leave_cluster(&entry.id, &name).await;
        }
        if entry.record().phase == Phase::Restarting {
            // The container keeps its addresses between two runs, and this one would keep the network from being removed.
            let mut addresses = self.networks.addresses(&entry.id);
            addresses.retain(|address| address.network.spec.name != name);
            self.networks.set_addresses(&entry.id, addresses);
        }
        self.change_network(&turn).await?;
        if let Some(network) = network {
            self.report_network(&network, "disconnect", Some(entry));
        }
        Ok(())
    }

    /// Gives a running container the networks of its changed configuration.
    pub(super) async fn change_network(&self, Turn { entry, .. }: &Turn<'_>) -> Result<(), ContainerError> {
        if !matches!(entry.record().phase, Phase::Running | Phase::Paused) {
            return Ok(());
        }
        let config = entry.config();
        let Place::Own(networks) = launch::place(&config)? else {
            return Ok(());
        };
        let live = entry.live.lock().clone();
        let last: Vec<_> = live.addresses.iter().filter_map(|a| a.parse().ok()).collect();
        let addresses = launch::join(self, entry, &networks, &last).await?;
        let changed = LiveNetwork {
            addresses: addresses.iter().map(|a| a.address.to_string()).collect(),
            ports: live.ports.clone(),
        };
        self.write(&entry.id, NETWORK, &changed)?;
        *entry.live.lock() = changed;
        let ports: Vec<PortSpec> = live.ports.into_iter().filter_map(|p| p.try_into().ok()).collect();
        launch::attach(self, entry, addresses, ports).await.map(drop)
    }

    /// Adds an event about a container, also about one that belongs to a task.
    pub(crate) fn report(&self, container: &str, action: &str, more: &[(&str, String)]) {
        if let Some(entry) = self.get(container) {
            self.events.container(&entry, action, more);
        } else if let Some(task) = self.task(container) {
            self.events.task(&task, action, more.iter().cloned());
        }
    }

    /// Adds an event for each network in which a container begins or ends.
    pub(super) fn report_membership(&self, entry: &Entry, action: &str, addresses: &[HostAddress]) {
        for of_network in addresses.chunk_by(|a, b| a.network.id == b.network.id) {
            self.report_network(&of_network[0].network, action, Some(entry));
        }
    }

    /// Adds an event about a network of this host.
    pub(crate) fn report_network(&self, network: &Network, action: &str, member: Option<&Entry>) {
        let mut attributes = std::collections::BTreeMap::from([
            ("name".to_owned(), network.spec.name.clone()),
            ("type".to_owned(), network.spec.driver.clone()),
        ]);
        attributes.extend(member.map(|entry| ("container".to_owned(), entry.id.clone())));
        self.events
            .add("network", action, &network.id.to_string(), attributes);
    }
}

fn change_limits(config: &mut w::ContainerConfig, update: &w::UpdateContainer) {
    let resources = config
        .task
        .get_or_insert_default()
        .resources
        .get_or_insert_default();
    let limits = resources.limits.get_or_insert_default();
    let set = |field: &mut u64, value: Option<u64>| *field = value.unwrap_or(*field);
    set(&mut limits.nano_cpus, update.nano_cpus);
    set(&mut limits.memory_bytes, update.memory_bytes);
    set(&mut limits.pids, update.pids);
    limits.swap_bytes = update.swap_bytes.or(limits.swap_bytes);
    let options = config.options.get_or_insert_default();
    set(&mut options.cpu_shares, update.cpu_shares);
    set(
        &mut options.memory_reservation_bytes,
        update.memory_reservation_bytes,
    );
    options.disk_weight = update.disk_weight.unwrap_or(options.disk_weight);
    let text = |field: &mut String, value: &Option<String>| {
        if let Some(value) = value {
            field.clone_from(value);
        }
    };
    text(&mut options.cpuset_cpus, &update.cpuset_cpus);
    text(&mut options.cpuset_mems, &update.cpuset_mems);
    config.restart = update.restart.or(config.restart);
}

/// The limits of a container for the runtime, without those of single disks, which never change.
pub(crate) fn resources(config: &w::ContainerConfig) -> Resources {
    let limits = config
        .task
        .as_ref()
        .and_then(|t| t.resources.as_ref()?.limits.clone());
    let (limits, options) = (
        limits.unwrap_or_default(),
        config.options.clone().unwrap_or_default(),
    );
    Resources {
        nano_cpus: limits.nano_cpus,
        memory: limits.memory_bytes,
        pids: limits.pids,
        swap: limits.swap_bytes,
        cpu_shares: options.cpu_shares,
        cpuset_cpus: options.cpuset_cpus,
        cpuset_mems: options.cpuset_mems,
        memory_reservation: options.memory_reservation_bytes,
        oom_kill_disable: options.oom_kill_disable,
        swappiness: options.memory_swappiness.map(u64::from),
        disk_weight: options.disk_weight.into(),
        disks: Vec::new(),
    }
}
