//! Describes containers, with or without a service, in replies to clients.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use agent_core::host_addresses::HostSubnet;
use agent_core::single::{LOST_EXIT, Phase};
use image::Image;
use ipnet::IpNet;
use model::TaskId;
use model::compose_names::ProjectContainer;
use model::spec::{ContainerSpec, Mount, MountKind, RestartCondition};
use model::task_state::TaskState;
use proto::host as w;
use runtime::{ContainerInfo, ContainerState};

use super::{ContainerError, Entry, HostContainers, LiveNetwork};
use crate::container_labels::{
    HOSTNAME_LABEL, IMAGE_ID_LABEL, IMAGE_LABEL, NAME_LABEL, SERVICE_LABEL, TASK_LABEL, shown_id, without_own,
};
use crate::exposed_ports::add_exposed;
use crate::tasks::{Described, Identity, container_config};

/// The state of a container, in the words of Docker.
pub(crate) fn state_word(phase: Phase) -> &'static str {
    match phase {
        Phase::Created | Phase::Starting => "created",
        Phase::Running => "running",
        Phase::Paused => "paused",
        Phase::Restarting => "restarting",
        Phase::Exited => "exited",
        Phase::Removing => "removing",
        Phase::Dead => "dead",
    }
}

/// The policy that restarts the container of a Compose service. As in Swarm, other tasks are replaced instead.
fn restart_policy(view: &model::object::Task) -> Option<w::RestartPolicy> {
    let (spec, own) = (&view.spec, view.viewed().and_then(|own| own.own_restart));
    let (when, attempts) = match own.unwrap_or(spec.restart.condition) {
        RestartCondition::None => return None,
        RestartCondition::OnFailure => (w::restart_policy::When::OnFailure, spec.restart.max_attempts),
        RestartCondition::Any => (w::restart_policy::When::Always, 0),
    };
    (spec.rules().has_docker_restarts).then(|| w::RestartPolicy {
        when: when.into(),
        max_retries: u32::try_from(attempts).unwrap_or(u32::MAX),
    })
}

impl HostContainers {
    /// The settings of a container's image. A container with an unreadable image is still shown, so that a user can remove it.
    fn shown_image(&self, id: &str) -> Option<Image> {
        // The container of a build step has no image.
        if id.is_empty() {
            return None;
        }
        match self.tasks.images.store.without_layers(id) {
            Ok(image) => Some(image),
            Err(image::StoreError::NotFound(_)) => None,
            Err(error) => {
                tracing::warn!(
                    image = id,
                    error = causes::chain(error),
                    "cannot read an image: its container is shown without its settings"
                );
                None
            }
        }
    }

    fn image_and_description(&self, entry: &Entry) -> (Option<Image>, Option<Described>) {
        let addresses = self.networks.addresses(&entry.id);
        let image = self.shown_image(&entry.config().image_id);
        (image, entry.described(&addresses).ok())
    }

    /// A container, as lists show it.
    pub(crate) fn summary(&self, entry: &Entry) -> w::Container {
        let config = entry.config();
        let image = self.shown_image(&config.image_id);
        // Only mounts need the description, which converts the whole spec.
        let has_mounts = spec_of(&config).is_some_and(|spec| !spec.mounts.is_empty())
            || image.as_ref().is_some_and(|image| image.config.volumes.is_some());
        let described = || entry.described(&self.networks.addresses(&entry.id)).ok();
        self.summary_of(
            entry,
            image.as_ref(),
            has_mounts.then(described).flatten().as_ref(),
        )
    }

    fn summary_of(&self, entry: &Entry, image: Option<&Image>, of: Option<&Described>) -> w::Container {
        let (config, record) = (entry.config(), entry.record());
        let info = self.tasks.runtime.inspect(&entry.id);
        let pid = match info.as_ref().map(|info| info.state) {
            Some(ContainerState::Running { pid }) => pid,
            Some(ContainerState::Created | ContainerState::Exited(_)) | None => 0,
        };
        let spec = spec_of(&config);
        let mut labels = image.and_then(|i| i.config.labels.clone()).unwrap_or_default();
        labels.extend(spec.into_iter().flat_map(|spec| spec.labels.clone()));
        let was_started = record.started_ms > 0 || record.exit_code != 0;
        w::Container {
            id: entry.id.clone(),
            name: config.name.clone(),
            image: spec.map(|spec| spec.image.clone()).unwrap_or_default(),
            command: info.map(|info| info.argv).unwrap_or_default(),
            created_at_ms: entry.created_ms,
            state: state_word(record.phase).into(),
            pid,
            exit_code: (was_started && pid == 0).then_some(record.exit_code),
            task: String::new(),
            service: String::new(),
            labels,
            started_at_ms: record.started_ms,
            finished_at_ms: record.finished_ms,
            health: self.tasks.health.word(entry.number()),
            image_id: config.image_id.clone(),
            ports: ports(entry, image),
            mounts: (image.zip(of).into_iter())
                .flat_map(|(image, of)| self.mounts(of, image))
                .map(|mount| with_mode_of_bind(mount, &config))
                .chain(super::image_mounts::shown(&config))
                .collect(),
            endpoints: self.endpoints(entry),
            network_mode: config.network_mode.clone(),
            compose_name: String::new(),
            has_given_name: false,
        }
    }

    /// The networks of a container. Addresses are empty while it is not running.
    fn endpoints(&self, entry: &Entry) -> Vec<w::Endpoint> {
        let config = entry.config();
        let mut endpoints: BTreeMap<String, w::Endpoint> = BTreeMap::new();
        if let Ok(super::place::Place::Own(_)) = super::place::place(&config) {
            for network in super::place::memberships(&config) {
                let known = self.networks.find(&network.name).ok();
                let known = known.or_else(|| self.cluster.named(&network.name));
                let name = known.as_ref().map_or(network.name, |n| n.spec.name.clone());
                let endpoint = w::Endpoint {
                    network: known.map(|n| n.id.to_string()).unwrap_or_default(),
                    aliases: network.aliases,
                    gw_priority: network.gw_priority,
                    driver_options: network.driver_options,
                    name: name.clone(),
                    ..w::Endpoint::default()
                };
                endpoints.insert(name, endpoint);
            }
        }
        if endpoints.is_empty() {
            return Vec::new();
        }
        let mac = super::place::mac(&config).ok().flatten();
        let mac = mac.unwrap_or_else(|| net::default_mac(&entry.number().to_string()));
        for joined in self.networks.addresses(&entry.id) {
            let Some(endpoint) = endpoints.get_mut(&joined.network.spec.name) else {
                continue;
            };
            endpoint.mac = mac.map(|byte| format!("{byte:02x}")).join(":");
            let subnet = joined
                .network
                .subnets
                .iter()
                .find(|s| s.contains(&joined.address));
            let gateway = subnet.map(|s| HostSubnet::new(&joined.network.spec, s).gateway.to_string());
            set_address(endpoint, joined.address, subnet, gateway.unwrap_or_default());
        }
        endpoints.into_values().collect()
    }

    /// The container of a task, as lists show it.
    pub(crate) fn summary_of_task(&self, info: ContainerInfo) -> w::Container {
        let label = |key: &str| info.labels.get(key).cloned().unwrap_or_default();
        let (phase, pid, exit_code, finished_at_ms) = match info.state {
            ContainerState::Created => (Phase::Created, 0, None, 0),
            ContainerState::Running { pid } => (Phase::Running, pid, None, 0),
            ContainerState::Exited(exit) => {
                (Phase::Exited, 0, exit.code.or(Some(LOST_EXIT)), exit.finished_ms)
            }
        };
        let mut container = w::Container {
            id: shown_id(&info.id),
            name: label(NAME_LABEL),
            image: label(IMAGE_LABEL),
            image_id: label(IMAGE_ID_LABEL),
            task: label(TASK_LABEL),
            service: label(SERVICE_LABEL),
            command: info.argv,
            created_at_ms: info.created_ms,
            state: state_word(phase).into(),
            pid,
            exit_code,
            started_at_ms: info.started_ms,
            finished_at_ms,
            labels: without_own(info.labels),
            ..w::Container::default()
        };
        let image = self.shown_image(&container.image_id);
        let known = self.last_known_task(&info.id);
        // Viewers may not see the values of variables, so the words keep their `$(NAME)`.
        if let Some((task, image)) = known.as_ref().zip(image.as_ref())
            && task.spec.container.options.expand_variables
        {
            container.command = container_config::argv(&task.spec.container, image);
        }
        if let Some(task) = known
            && let Some(own) = ProjectContainer::of_view(&task)
            && self.stands_for_slot(&task, own.companion)
        {
            container.compose_name = super::lookup::compose_name(own, &task).unwrap_or_default();
            container.has_given_name = own.given_name.is_some();
            own.add_labels(task.slot, &mut container.labels);
        }
        if let Some(task) = self.task(&info.id) {
            if let Some(image) = &image {
                container.mounts = self.mounts(&Described::of_task(&task), image);
            }
            for (network, address) in &self.tasks.network.accepted_addresses(&task) {
                let known = self.cluster.get(*network);
                let mut endpoint = w::Endpoint {
                    network: network.to_string(),
                    name: known.as_ref().map(|n| n.spec.name.clone()).unwrap_or_default(),
                    ..w::Endpoint::default()
                };
                let subnet = known
                    .iter()
                    .flat_map(|n| &n.subnets)
                    .find(|s| s.contains(address));
                set_address(&mut endpoint, *address, subnet, String::new());
                container.endpoints.push(endpoint);
            }
            if phase == Phase::Running {
                container.health = self.tasks.health.word(task.container_number());
            }
            container.ports = task.host_ports.iter().map(Into::into).collect();
            if phase == Phase::Running
                && task.spec.rules().counts_from_start
                && task.viewed().is_none()
                && let Some(set) = self.tasks.cache.current()
                && let Some(service) = set.services.get(&task.service)
            {
                container
                    .ports
                    .extend(service.ports.iter().map(proto::types::PortSpec::from));
            }
        }
        if phase == Phase::Running {
            add_exposed(image.as_ref(), &[], &mut container.ports);
        }
        container
    }

    /// The details that come from the same places for all containers. `id` is the one in the runtime.
    fn common_details(
        &self,
        id: &str,
        number: TaskId,
        container: w::Container,
        spec: ContainerSpec,
        image: Option<&Image>,
    ) -> w::ContainerDetails {
        let (tasks, health) = (&self.tasks, self.tasks.health.get(number));
        let own_or = |own: String, of_image: Option<&String>| match of_image {
            Some(of_image) if own.is_empty() => of_image.clone(),
            _ => own,
        };
        w::ContainerDetails {
            apparmor_profile: tasks.runtime.apparmor_profile(id),
            log_path: tasks.runtime.log_path(id).display().to_string(),
            health_log: health.log,
            failing_streak: health.failures,
            dir: own_or(spec.dir, image.map(|i| &i.config.working_dir)),
            user: own_or(spec.user, image.map(|i| &i.config.user)),
            hostname: spec.hostname,
            env: spec.env,
            argv: container.command.clone(),
            image_config: tasks.images.store.inspect_config(&container.image_id).to_string(),
            image_id: container.image_id.clone(),
            endpoints: container.endpoints.clone(),
            ports: container.ports.clone(),
            mounts: container.mounts.clone(),
            container: Some(container),
            ..w::ContainerDetails::default()
        }
    }

    /// Everything about a container without a service.
    pub(crate) fn details(&self, entry: &Entry) -> w::ContainerDetails {
        let (image, of) = self.image_and_description(entry);
        let (config, record) = (entry.config(), entry.record());
        let container = self.summary_of(entry, image.as_ref(), of.as_ref());
        let mut spec = of
            .map(|t| Arc::unwrap_or_clone(t.spec).container)
            .unwrap_or_default();
        let mut argv = container.command.clone();
        if let Some(image) = &image {
            argv = super::launch::argv(&config, &spec, image);
            spec.env = container_config::env(&spec.env, &image.config.env);
        }
        w::ContainerDetails {
            argv,
            restarts: record.restarts,
            error: record.error,
            oom_killed: record.oom_killed,
            config: Some((*config).clone()),
            ..self.common_details(&entry.id, entry.number(), container, spec, image.as_ref())
        }
    }

    /// Everything that this host knows about the container of a task.
    pub(crate) fn details_of_task(&self, info: ContainerInfo) -> w::ContainerDetails {
        let (id, task) = (info.id.clone(), self.task(&info.id));
        let oom_killed = matches!(info.state, ContainerState::Exited(exit) if exit.oom_killed);
        let container = self.summary_of_task(info);
        let image = self.shown_image(&container.image_id);
        let mut spec = task
            .as_ref()
            .map(|t| t.spec.container.clone())
            .unwrap_or_default();
        if let (Some(task), Some(image)) = (&task, &image) {
            // A task with a malformed template never ran.
            let (of, facts) = (Described::of_task(task), self.tasks.facts());
            let kept = self.tasks.label_of(&id, HOSTNAME_LABEL);
            spec.hostname =
                kept.unwrap_or_else(|| container_config::hostname(&of, &facts).unwrap_or_default());
            spec.env = container_config::environment(&of, image, &facts).unwrap_or_default();
        }
        let mut config = w::ContainerConfig {
            name: container.name.clone(),
            ..w::ContainerConfig::default()
        };
        let mut restarts = 0;
        if let Some(task) = task {
            config = config.with_spec(&task.spec);
            config.restart = restart_policy(&task);
            restarts = self
                .earlier_runs(&task)
                .iter()
                .take_while(|run| {
                    config.restart.is_some()
                        && run.spec_version == task.spec_version
                        && matches!(run.status.state, TaskState::Complete | TaskState::Failed)
                })
                .count();
        }
        w::ContainerDetails {
            is_task: true,
            restarts: u32::try_from(restarts).unwrap_or(u32::MAX),
            oom_killed,
            config: Some(config),
            ..self.common_details(
                &id,
                TaskId::of_runtime_id(&id).map_or(TaskId(0), |(task, name)| task.number_of(name)),
                container,
                spec,
                image.as_ref(),
            )
        }
    }

    /// The mounts of a container, with the place of each source on this host.
    pub(crate) fn mounts(&self, of: &Described, image: &Image) -> Vec<w::MountPoint> {
        if of.spec.container.mounts.is_empty() && image.config.volumes.is_none() {
            return Vec::new();
        }
        let facts = self.tasks.facts();
        let volumes = container_config::volumes_of(of, image, &facts).unwrap_or_default();
        let is_of_swarm = matches!(of.identity, Identity::Task(_)) && !of.spec.rules().expects_one_host;
        let volumes = volumes.into_iter().map(|volume| {
            let record = volume.record;
            let own = of
                .spec
                .container
                .mounts
                .iter()
                .find(|m| of.expand(&m.target, &facts).as_ref() == Ok(&volume.target));
            let is_named =
                own.is_some_and(|m| matches!(&m.kind, MountKind::Volume { name, .. } if !name.is_empty()));
            let is_local = ["", model::spec::LOCAL_DRIVER].contains(&record.driver.as_str());
            let read_only = own.is_some_and(|m| m.read_only);
            w::MountPoint {
                kind: "volume".into(),
                mode: if is_local {
                    local_volume_mode(is_of_swarm, is_named, read_only)
                } else {
                    ""
                }
                .into(),
                source: self.tasks.volumes.path(&record.name).display().to_string(),
                name: record.name,
                target: volume.target,
                driver: if record.driver.is_empty() {
                    model::spec::LOCAL_DRIVER.into()
                } else {
                    record.driver
                },
                read_only,
                propagation: String::new(),
            }
        });
        let others = of.spec.container.mounts.iter().filter_map(|mount| {
            let (kind, source, propagation) = match &mount.kind {
                MountKind::Volume { .. } => return None,
                MountKind::Bind {
                    source, propagation, ..
                } => ("bind", source.clone(), propagation.clone()),
                MountKind::Tmpfs(_) => ("tmpfs", String::new(), String::new()),
                MountKind::Scratch { name, .. } => ("scratch", name.clone(), String::new()),
            };
            Some(w::MountPoint {
                kind: kind.into(),
                source,
                target: mount.target.clone(),
                read_only: mount.read_only,
                propagation,
                ..w::MountPoint::default()
            })
        });
        volumes.chain(others).collect()
    }

    /// The volumes and folders of a container, for another container that mounts them too.
    pub(super) fn mounts_to_share(
        &self,
        reference: &str,
    ) -> Result<Vec<proto::types::Mount>, ContainerError> {
        // The docker command takes "not found" for a missing image, and would pull it.
        let known = if let Some(info) = self.shared_task(reference) {
            (
                info.labels
                    .get(IMAGE_ID_LABEL)
                    .and_then(|id| self.shown_image(id)),
                self.last_known_task(&info.id)
                    .map(|task| Described::of_task(&task)),
            )
        } else {
            let entry = self
                .find(reference)
                .map_err(|error| ContainerError::Invalid(error.to_string()))?;
            self.image_and_description(&entry)
        };
        let (Some(image), Some(of)) = known else {
            return Err(ContainerError::Invalid(format!(
                "cannot mount the volumes of {reference:.200}, because its image or its settings are missing: name them with --volume"
            )));
        };
        let shared = self.mounts(&of, &image).into_iter().filter_map(|mount| {
            let own = of
                .spec
                .container
                .mounts
                .iter()
                .find(|own| own.target == mount.target);
            let subpath = match own.map(|own| &own.kind) {
                Some(MountKind::Volume { subpath, .. }) => subpath.clone(),
                _ => String::new(),
            };
            let kind = match mount.kind.as_str() {
                "volume" => MountKind::Volume {
                    name: mount.name,
                    no_copy: true,
                    subpath,
                    driver: String::new(),
                    options: BTreeMap::new(),
                    labels: BTreeMap::new(),
                },
                "bind" => MountKind::Bind {
                    source: mount.source,
                    propagation: mount.propagation,
                    non_recursive: false,
                    create_source: false,
                },
                _ => return None,
            };
            let shared = Mount {
                kind,
                target: mount.target,
                read_only: mount.read_only,
            };
            Some((&shared).into())
        });
        Ok(shared.collect())
    }
}

fn spec_of(config: &w::ContainerConfig) -> Option<&proto::types::ContainerSpec> {
    config.task.as_ref()?.container.as_ref()
}

/// Writes an address into the fields of its family.
fn set_address(endpoint: &mut w::Endpoint, address: IpAddr, subnet: Option<&IpNet>, gateway: String) {
    let values = (
        address.to_string(),
        subnet.map_or(0, IpNet::prefix_len).into(),
        gateway,
    );
    if address.is_ipv4() {
        (endpoint.address, endpoint.prefix, endpoint.gateway) = values;
    } else {
        (endpoint.address6, endpoint.prefix6, endpoint.gateway6) = values;
    }
}

/// Gives a mount the options that a client of Docker wrote for it in the form `SOURCE:TARGET:OPTIONS`.
fn with_mode_of_bind(mut mount: w::MountPoint, config: &w::ContainerConfig) -> w::MountPoint {
    for bind in config.docker_form.iter().flat_map(|form| &form.binds) {
        if let [_, target, mode] = bind.split(':').collect::<Vec<_>>()[..]
            && target.trim_end_matches('/') == mount.target
        {
            mode.clone_into(&mut mount.mode);
        }
    }
    mount
}

/// The published ports of a running container, and the exposed ones, which have no host port.
fn ports(entry: &Entry, image: Option<&Image>) -> Vec<proto::types::PortSpec> {
    let LiveNetwork { mut ports, .. } = match entry.record().phase {
        Phase::Running | Phase::Paused => entry.live.lock().clone(),
        Phase::Created
        | Phase::Starting
        | Phase::Restarting
        | Phase::Exited
        | Phase::Removing
        | Phase::Dead => return Vec::new(),
    };
    let config = entry.config();
    add_exposed(image, &config.exposed_ports, &mut ports);
    ports
}

/// Docker shows `z`, the label for SELinux that lets containers share a volume, unless the mount has a mode such as `:ro`.
/// The mounts of Swarm have no mode.
const fn local_volume_mode(is_of_swarm: bool, is_named: bool, read_only: bool) -> &'static str {
    if is_named && (is_of_swarm || !read_only) {
        "z"
    } else {
        ""
    }
}

#[cfg(test)]
mod tests {
    use super::local_volume_mode;

    #[test]
    fn a_read_only_volume_has_the_shared_label_only_in_swarm() {
        for (name, is_of_swarm, is_named, read_only, mode) in [
            ("read-only in Swarm", true, true, true, "z"),
            ("read-only elsewhere", false, true, true, ""),
            ("writable", false, true, false, "z"),
            ("declared by the image", true, false, false, ""),
        ] {
            assert_eq!(
                local_volume_mode(is_of_swarm, is_named, read_only),
                mode,
                "{name}"
            );
        }
    }
}
