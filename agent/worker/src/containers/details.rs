//! Describes containers that belong to no service in replies to clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent_core::health::Health;
use agent_core::host_addresses::HostSubnet;
use agent_core::single::Phase;
use image::{Image, ImageConfig};
use ipnet::IpNet;
use model::ServiceId;
use model::object::Task;
use model::spec::{ContainerSpec, Mount, MountKind};
use proto::host as w;
use runtime::ContainerState;

use super::{ContainerError, Entry, HostContainers, LiveNetwork};
use crate::events::EventLog;
use crate::exposed_ports::add_exposed;
use crate::tasks::container_config;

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

impl HostContainers {
    /// Finds a container by its name, its ID, or a unique beginning of its ID.
    pub(crate) fn find(&self, reference: &str) -> Result<Arc<Entry>, ContainerError> {
        let name = reference.trim_start_matches('/');
        let all = self.list();
        if let Some(found) = all.iter().find(|e| e.id == name || e.config().name == name) {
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

    fn image_and_task(&self, entry: &Entry) -> (Option<Image>, Option<Arc<Task>>) {
        let addresses = self.networks.addresses(&entry.id);
        let image = self.tasks.images.store.image(&entry.config().image_id).ok();
        (image, entry.as_task(&addresses).ok())
    }

    /// A container, as lists show it.
    pub(crate) fn summary(&self, entry: &Entry) -> w::Container {
        let (image, task) = self.image_and_task(entry);
        self.summary_of(entry, image.as_ref(), task.as_deref())
    }

    fn summary_of(&self, entry: &Entry, image: Option<&Image>, task: Option<&Task>) -> w::Container {
        let (config, record) = (entry.config(), entry.record());
        let info = self.tasks.runtime.inspect(&entry.id);
        let pid = match info.as_ref().map(|info| info.state) {
            Some(ContainerState::Running { pid }) => pid,
            Some(ContainerState::Created | ContainerState::Exited(_)) | None => 0,
        };
        let spec = config
            .task
            .as_ref()
            .and_then(|t| t.container.clone())
            .unwrap_or_default();
        let mut labels = image.and_then(|i| i.config.labels.clone()).unwrap_or_default();
        labels.extend(spec.labels);
        let was_started = record.started_ms > 0 || record.exit_code != 0;
        w::Container {
            id: entry.id.clone(),
            name: config.name.clone(),
            image: spec.image,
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
            health: entry.health().health.map(Health::word).unwrap_or_default().into(),
            image_id: config.image_id.clone(),
            ports: ports(entry, image),
            mounts: match (image, task) {
                (Some(image), Some(task)) => {
                    let own = self.mounts(task, image).into_iter();
                    let own = own.map(|mount| with_mode_of_bind(mount, &config));
                    own.chain(super::image_mounts::shown(&config)).collect()
                }
                _ => Vec::new(),
            },
            endpoints: self.endpoints(entry),
            network_mode: config.network_mode.clone(),
        }
    }

    /// The networks of a container. Addresses are empty while it is not running.
    fn endpoints(&self, entry: &Entry) -> Vec<w::Endpoint> {
        let config = entry.config();
        let mut endpoints: BTreeMap<String, w::Endpoint> = BTreeMap::new();
        if let Ok(super::launch::Place::Own(_)) = super::launch::place(&config) {
            for network in super::launch::memberships(&config) {
                let known = self.networks.find(&network.name).ok();
                let known = known.or_else(|| self.cluster_network_named(&network.name));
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
        let mac = super::launch::mac(&config).ok().flatten();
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
            let (address, prefix) = (joined.address.to_string(), subnet.map_or(0, IpNet::prefix_len));
            let gateway = subnet.map(|s| HostSubnet::new(&joined.network.spec, s).gateway.to_string());
            let gateway = gateway.unwrap_or_default();
            if joined.address.is_ipv4() {
                (endpoint.address, endpoint.prefix, endpoint.gateway) = (address, prefix.into(), gateway);
            } else {
                (endpoint.address6, endpoint.prefix6, endpoint.gateway6) = (address, prefix.into(), gateway);
            }
        }
        endpoints.into_values().collect()
    }

    /// Everything about a container.
    pub(crate) fn details(&self, entry: &Entry) -> w::ContainerDetails {
        let (image, task) = self.image_and_task(entry);
        let (config, record, health) = (entry.config(), entry.record(), entry.health());
        let spec = task
            .as_ref()
            .map(|t| t.spec.container.clone())
            .unwrap_or_default();
        let of_image = image.as_ref().map(|i| i.config.clone()).unwrap_or_default();
        let container = self.summary_of(entry, image.as_ref(), task.as_deref());
        let (argv, env) = match &image {
            Some(image) => (
                super::launch::argv(&config, &spec, image),
                container_config::env(&spec.env, &image.config.env),
            ),
            None => (container.command.clone(), spec.env.clone()),
        };
        w::ContainerDetails {
            is_task: false,
            apparmor_profile: self.tasks.runtime.apparmor_profile(&entry.id),
            restarts: record.restarts,
            error: record.error,
            oom_killed: record.oom_killed,
            image_id: config.image_id.clone(),
            endpoints: container.endpoints.clone(),
            ports: container.ports.clone(),
            mounts: container.mounts.clone(),
            health_log: health.log,
            failing_streak: health.failures,
            log_path: self.tasks.runtime.log_path(&entry.id).display().to_string(),
            argv,
            env,
            hostname: spec.hostname.clone(),
            dir: own_or(&spec, &of_image, |s| &s.dir, |i| &i.working_dir),
            user: own_or(&spec, &of_image, |s| &s.user, |i| &i.user),
            execs: Vec::new(),
            image_config: self
                .tasks
                .images
                .store
                .inspect_config(&config.image_id)
                .to_string(),
            config: Some((*config).clone()),
            container: Some(container),
        }
    }

    /// The host name and the environment of a task's container. They are empty if the task has a malformed template: then it never ran.
    pub(crate) fn texts_of_task(&self, task: &Task, image: &Image) -> (String, Vec<String>) {
        let facts = self.tasks.facts();
        (
            container_config::hostname(task, &facts).unwrap_or_default(),
            container_config::environment(task, image, &facts).unwrap_or_default(),
        )
    }

    /// The mounts of a container, with the place of each source on this host.
    pub(crate) fn mounts(&self, task: &Task, image: &Image) -> Vec<w::MountPoint> {
        if task.spec.container.mounts.is_empty() && image.config.volumes.is_none() {
            return Vec::new();
        }
        let facts = crate::tasks::HostFacts {
            // Only services have templates.
            has_templates: task.service != ServiceId::NIL,
            ..self.tasks.facts()
        };
        let volumes = container_config::volumes_of(task, image, &facts).unwrap_or_default();
        let volumes = volumes.into_iter().map(|volume| {
            let record = volume.record;
            let own =
                task.spec.container.mounts.iter().find(|m| {
                    container_config::template(&m.target, task, &facts).as_ref() == Ok(&volume.target)
                });
            let is_named =
                own.is_some_and(|m| matches!(&m.kind, MountKind::Volume { name, .. } if !name.is_empty()));
            let is_local = ["", model::spec::LOCAL_DRIVER].contains(&record.driver.as_str());
            let read_only = own.is_some_and(|m| m.read_only);
            w::MountPoint {
                kind: "volume".into(),
                // Docker shows the label for SELinux that lets containers share a volume.
                mode: if is_named && is_local && !read_only {
                    "z"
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
        let others = task.spec.container.mounts.iter().filter_map(|mount| {
            let (kind, source, propagation) = match &mount.kind {
                MountKind::Volume { .. } => return None,
                MountKind::Bind {
                    source, propagation, ..
                } => ("bind", source.clone(), propagation.clone()),
                MountKind::Tmpfs(_) => ("tmpfs", String::new(), String::new()),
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
    pub(super) fn mounts_to_share(&self, entry: &Entry) -> Result<Vec<proto::types::Mount>, ContainerError> {
        let (Some(image), Some(task)) = self.image_and_task(entry) else {
            return Err(ContainerError::NoImage {
                name: entry.config().image_id.clone(),
            });
        };
        let shared = self.mounts(&task, &image).into_iter().filter_map(|mount| {
            let own = task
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

/// The value of the container, or that of its image if the container has none.
fn own_or(
    spec: &ContainerSpec,
    image: &ImageConfig,
    own: fn(&ContainerSpec) -> &String,
    other: fn(&ImageConfig) -> &String,
) -> String {
    let own = own(spec);
    if own.is_empty() { other(image) } else { own }.clone()
}

impl EventLog {
    /// Adds an event about a container, with its name, image and labels as Docker reports them.
    pub(crate) fn container(&self, entry: &Entry, action: &str, more: &[(&str, String)]) {
        let config = entry.config();
        let spec = config
            .task
            .as_ref()
            .and_then(|t| t.container.clone())
            .unwrap_or_default();
        let mut attributes = entry.image_labels.clone();
        attributes.extend(spec.labels);
        attributes.insert("image".into(), spec.image);
        attributes.insert("name".into(), config.name.clone());
        attributes.extend(more.iter().map(|(key, value)| ((*key).to_owned(), value.clone())));
        self.add("container", action, &entry.id, attributes);
    }
}
