//! Creates a container that belongs to no service: checks its configuration, completes it, and writes its files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use agent_core::single::{Phase, Record, RestartPolicy};
use image::StoreError;
use model::compose_names::{HASH_LABEL, KEY_LABEL, PROJECT_LABEL, ProjectContainer};
use model::spec::{Labels, Mount, MountKind};
use parking_lot::MutexGuard;
use proto::host as w;

use super::place;
use super::{
    CONFIG, ContainerError, Entry, HostContainers, LiveNetwork, StoredContainer, launch, links, options,
    random_name, worker,
};
use crate::blocking::in_place;
use crate::clock::now;
use crate::container_labels::{ID_DIGITS, SHORT_ID};
use crate::records;
use causes::chain;

/// Number of random names that are tried before a number is added.
const NAME_TRIES: usize = 8;

type All<'a> = MutexGuard<'a, BTreeMap<String, Arc<Entry>>>;

/// Checks a name that a user chose.
pub(super) fn check_name(name: &str) -> Result<(), ContainerError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    let starts_well = name.starts_with(|c: char| c.is_ascii_alphanumeric());
    if name.len() <= 200 && starts_well && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err(ContainerError::Invalid(format!(
        "Invalid container name ({name:.200}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed"
    )))
}

pub(super) fn check_is_free(all: &All<'_>, name: &str) -> Result<(), ContainerError> {
    match all.values().find(|entry| entry.config().name == name) {
        None => Ok(()),
        Some(holder) => Err(ContainerError::Conflict(format!(
            "Conflict. The container name \"/{name}\" is already in use by container \"{}\". You have to remove (or rename) that container to \
             be able to reuse that name.",
            holder.id
        ))),
    }
}

/// Random bytes as a number.
pub(crate) fn random() -> Result<u128, ContainerError> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)
        .map_err(|e| ContainerError::Internal(format!("the kernel gives no random numbers: {e}")))?;
    Ok(u128::from_le_bytes(bytes))
}

/// The smallest memory limit in bytes, as in Docker. Programs cannot start with less.
const MEMORY_MIN: u64 = 6 << 20;
/// Minimum interval and time limit of a health check, in nanoseconds.
const HEALTH_TIME_MIN: u64 = 1_000_000;

/// Refuses a memory limit with which no program can start.
pub(crate) fn check_memory(config: &w::ContainerConfig) -> Result<(), ContainerError> {
    let limits = config
        .task
        .as_ref()
        .and_then(|t| t.resources.as_ref()?.limits.as_ref());
    match limits.map_or(0, |limits| limits.memory_bytes) {
        1..MEMORY_MIN => Err(ContainerError::Invalid(
            "Minimum memory limit allowed is 6MB".into(),
        )),
        _ => Ok(()),
    }
}

/// Refuses a stop signal that does not exist, and a health check that would never rest.
fn check_program(spec: &proto::types::ContainerSpec) -> Result<(), ContainerError> {
    if !spec.stop_signal.is_empty() && model::signal::parse(&spec.stop_signal).is_none() {
        return Err(ContainerError::Invalid(format!(
            "invalid signal: {:.50}",
            spec.stop_signal
        )));
    }
    let Some(check) = &spec.healthcheck else {
        return Ok(());
    };
    for (name, time) in [("Interval", check.interval_ns), ("Timeout", check.timeout_ns)] {
        if (1..HEALTH_TIME_MIN).contains(&time) {
            return Err(ContainerError::Invalid(format!(
                "{name} in Healthcheck cannot be less than 1ms"
            )));
        }
    }
    Ok(())
}

/// Refuses the settings that only a task can have.
fn check_needs_no_task(task: &model::spec::TaskSpec, is_for_debug: bool) -> Result<(), ContainerError> {
    let spec = &task.container;
    let is_scratch =
        |mount: &model::spec::Mount| matches!(mount.kind, model::spec::MountKind::Scratch { .. });
    let rows = [
        (!task.companions.is_empty(), "companions"),
        (task.share_processes, "share_processes"),
        // A debug container joins that of its target.
        (task.own_users && !is_for_debug, "a user namespace"),
        (spec.mounts.iter().any(is_scratch), "scratch folders"),
        (!spec.secrets.is_empty(), "secrets"),
        (spec.options.expand_variables, "expand_variables"),
        (spec.options.fs_group.is_some(), "fs_group"),
    ];
    match rows.into_iter().find(|(is_used, _)| *is_used) {
        None => Ok(()),
        Some((_, what)) => Err(ContainerError::Invalid(format!(
            "a single container cannot have {what}: create a service instead"
        ))),
    }
}

/// Refuses two mounts at one path, because one would hide the other.
fn check_mount_points(config: &w::ContainerConfig) -> Result<(), ContainerError> {
    let spec = config.task.iter().flat_map(|task| &task.container);
    let mounts = spec.flat_map(|spec| &spec.mounts).map(|mount| &mount.target);
    let images = config.options.iter().flat_map(|options| &options.image_mounts);
    let mut targets = mounts.chain(images.map(|mount| &mount.target));
    let mut seen = BTreeSet::new();
    match targets.find(|target| !seen.insert(Path::new(*target))) {
        None => Ok(()),
        Some(twice) => Err(ContainerError::Invalid(format!(
            "Duplicate mount point: {twice:.200}"
        ))),
    }
}

fn free_name(all: &All<'_>) -> Result<String, ContainerError> {
    let mut name = String::new();
    for _ in 0..NAME_TRIES {
        name = random_name::name(u64::try_from(random()? >> 64).unwrap_or(0));
        if check_is_free(all, &name).is_ok() {
            return Ok(name);
        }
    }
    Ok(format!("{name}_{:x}", random()? >> 96))
}

pub(super) fn policy(restart: Option<w::RestartPolicy>) -> RestartPolicy {
    use w::restart_policy::When;
    let restart = restart.unwrap_or_default();
    match restart.when() {
        When::No => RestartPolicy::No,
        When::OnFailure => RestartPolicy::OnFailure {
            max_retries: restart.max_retries,
        },
        When::Always => RestartPolicy::Always,
        When::UnlessStopped => RestartPolicy::UnlessStopped,
    }
}

/// Mounts the volumes and folders of other containers too (`--volumes-from`).
fn add_volumes_of_others(
    host: &HostContainers,
    config: &mut w::ContainerConfig,
) -> Result<(), ContainerError> {
    let options = config.options.get_or_insert_default();
    let others = std::mem::take(&mut options.volumes_from);
    for text in &others {
        let (name, how) = text.split_once(':').unwrap_or((text, ""));
        let spec = config
            .task
            .get_or_insert_default()
            .container
            .get_or_insert_default();
        for mut mount in host.mounts_to_share(name)? {
            mount.read_only |= how == "ro";
            if !spec
                .mounts
                .iter()
                .any(|own| Path::new(&own.target) == Path::new(&mount.target))
            {
                spec.mounts.push(mount);
            }
        }
    }
    config.options.get_or_insert_default().volumes_from = others;
    Ok(())
}

impl HostContainers {
    /// Creates a container. Returns it with warnings for its creator.
    ///
    /// # Errors
    /// The configuration is not valid, the name is taken, or something that it names is missing. Then nothing of the container stays.
    pub(crate) async fn create(
        self: &Arc<Self>,
        mut config: w::ContainerConfig,
    ) -> Result<(Arc<Entry>, Vec<String>), ContainerError> {
        let task = config.task.get_or_insert_default();
        // The policy of a service has no effect, but earlier releases need one in the record.
        task.restart.get_or_insert_default();
        let spec = task.container.get_or_insert_default();
        // A client may send the spec of a service. The record has the options where all releases read them.
        config.options = config.options.or(spec.options.take().map(|options| *options));
        check_program(spec)?;
        let image = self.tasks.images.store.find(&spec.image).map_err(|e| match e {
            StoreError::NotFound(_) | StoreError::NoBlob(_) => ContainerError::NoImage {
                name: spec.image.clone(),
            },
            StoreError::Ambiguous(_) => ContainerError::Invalid(chain(e)),
            other => ContainerError::Internal(chain(other)),
        })?;
        config.image_id = image;
        let policy = policy(config.restart);
        if config.auto_remove && policy != RestartPolicy::No {
            return Err(ContainerError::Invalid(
                "can't create 'AutoRemove' container with restart policy".into(),
            ));
        }
        check_memory(&config)?;
        for network in place::memberships(&config) {
            self.check_names_one_network(&network.name).await?;
        }
        self.name_networks(&mut config);
        if config.network_mode.starts_with("container:") && !config.ports.is_empty() {
            return Err(ContainerError::Invalid(
                "conflicting options: port publishing and the container type network mode".into(),
            ));
        }
        self.pin_namespaces(&mut config);
        links::check(self, &config)?;
        let mut warnings: Vec<String> = Vec::new();
        let ports = launch::requested_ports(self, &config)?;
        if let Some(port) = ports.iter().find(|port| port.host_ip.is_empty())
            && let Some(why) = in_place(crate::docker_folder::open_port_refusal)
        {
            return Err(ContainerError::Invalid(format!(
                "cannot publish the port {} without an address: {why}",
                port.target
            )));
        }
        place::mac(&config)?;
        place::interfaces(&place::memberships(&config))?;
        add_volumes_of_others(self, &mut config)?;
        check_mount_points(&config)?;
        let spec = config.spec()?;
        check_needs_no_task(&spec, config.is_for_debug)?;
        self.check_no_twin(&spec.container.labels)?;
        if !std::mem::take(&mut config.starts_empty) {
            warnings.extend(super::empty_volumes::check(&self.tasks, &spec).await?);
        }
        super::image_mounts::pin(self, &mut config)?;
        self.add_volumes_of_image(&mut config);
        let id = format!("{:032x}{:032x}", random()?, random()?);
        debug_assert_eq!(id.len(), ID_DIGITS);
        let record = Record {
            policy,
            auto_remove: config.auto_remove,
            ..Record::default()
        };
        let (entry, requests);
        // The lock is held until the container is listed, so that two containers never get the same name.
        let turn = {
            let mut all = self.all.lock();
            config.name = config.name.trim_start_matches('/').to_owned();
            if config.name.is_empty() {
                config.name = free_name(&all)?;
            } else {
                check_name(&config.name)?;
                check_is_free(&all, &config.name)?;
            }
            let stored = StoredContainer {
                config,
                record,
                live: LiveNetwork::default(),
                damage: None,
            };
            (entry, requests) = self.new_entry(id, stored, now().0);
            all.insert(entry.id.clone(), entry.clone());
            // Other clients find the container from now on, but their changes wait until it has its files.
            entry.turn.try_lock()
        };
        let made = self.make(&entry).await;
        if made.is_ok() {
            self.events.container(&entry, "create", &[]);
            tokio::spawn(worker::run(self.clone(), entry.clone(), requests, None));
            self.keep_fixed_addresses(&entry).await;
        } else {
            self.all.lock().remove(&entry.id);
            entry.record.send_modify(|record| record.phase = Phase::Removing);
            let _ = records::remove_folder(&self.folder.join(&entry.id));
            let _ = self.tasks.runtime.remove(&entry.id).await;
        }
        drop(turn);
        made.map(|of_host| (entry, [warnings, of_host].concat()))
    }

    /// Refuses a container of Docker Compose for a service that runs here as a task. Compose sees no task, so both would write to one volume.
    fn check_no_twin(&self, labels: &Labels) -> Result<(), ContainerError> {
        let [Some(_), Some(project), Some(key)] =
            [HASH_LABEL, PROJECT_LABEL, KEY_LABEL].map(|label| labels.get(label))
        else {
            return Ok(());
        };
        let set = self.tasks.cache.last_known();
        let live = set
            .iter()
            .flat_map(|set| set.tasks.values())
            .filter(|task| task.is_live());
        if live
            .flat_map(|task| ProjectContainer::of_task(task))
            .any(|own| own.project == project && own.key == key)
        {
            return Err(ContainerError::Conflict(format!(
                "service {key} of project {project} already runs in the cluster: use `rswarm compose`, or run `rswarm down` first"
            )));
        }
        Ok(())
    }

    /// Replaces the IDs of networks of this host by their names. An inspection still shows the ID.
    fn name_networks(&self, config: &mut w::ContainerConfig) {
        let name = |id: &str| {
            let network = self.networks.find(id).ok();
            let is_id = id.len() >= SHORT_ID;
            let network = network.filter(|network| is_id && network.id.to_string().starts_with(id));
            network.map(|network| network.spec.name.clone())
        };
        if let Some(name) = name(&config.network_mode) {
            let id = std::mem::replace(&mut config.network_mode, name);
            config.docker_form.get_or_insert_default().network_mode = id;
        }
        for network in &mut config.networks {
            if let Some(name) = name(&network.name) {
                network.name = name;
            }
        }
    }

    /// Replaces the names of containers whose namespaces this one shares by their IDs, so that a rename changes nothing.
    fn pin_namespaces(&self, config: &mut w::ContainerConfig) {
        let options = config.options.get_or_insert_default();
        for mode in [&mut config.network_mode, &mut options.pid, &mut options.ipc] {
            if let Some(name) = mode.strip_prefix("container:")
                && self.shared_task(name).is_none()
                && let Ok(other) = self.find(name)
            {
                *mode = format!("container:{}", other.id);
            }
        }
    }

    /// Gives the volumes that the image declares the driver that a client of Docker chose for all volumes of the container.
    fn add_volumes_of_image(&self, config: &mut w::ContainerConfig) {
        let form = config.docker_form.as_mut();
        let Some(form) = form.filter(|form| !form.volume_driver.is_empty()) else {
            return;
        };
        let image = self.tasks.images.store.image(&config.image_id).ok();
        let declared = image.and_then(|image| image.config.volumes).unwrap_or_default();
        let spec = config
            .task
            .get_or_insert_default()
            .container
            .get_or_insert_default();
        for path in declared.into_keys() {
            let target = format!("/{}", path.trim_matches('/'));
            if spec.mounts.iter().any(|own| own.target == target) {
                continue;
            }
            let kind = MountKind::Volume {
                name: String::new(),
                no_copy: false,
                subpath: String::new(),
                driver: form.volume_driver.clone(),
                options: BTreeMap::new(),
                labels: BTreeMap::new(),
            };
            spec.mounts.push(
                (&Mount {
                    kind,
                    target,
                    read_only: false,
                })
                    .into(),
            );
            form.volumes.push(path);
        }
    }

    /// Writes the files of a new container.
    async fn make(self: &Arc<Self>, entry: &Arc<Entry>) -> Result<Vec<String>, ContainerError> {
        // A network that this host lacks may be one of the cluster, which shows at the start.
        place::place(&entry.config())?;
        launch::create(self, entry).await?;
        let folder = self.folder.join(&entry.id);
        records::create_folder(&folder)
            .map_err(|e| ContainerError::Internal(format!("cannot create {}: {e}", folder.display())))?;
        self.write_state(&entry.id, &entry.record())?;
        // The configuration comes last: a folder without it is the rest of an interrupted creation.
        self.write(&entry.id, CONFIG, &*entry.config())?;
        Ok(options::warnings(
            &entry.config().spec()?.container.options,
            &self.tasks.runtime,
        ))
    }
}
