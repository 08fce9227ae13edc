//! Starts the program of a container that belongs to no service: its network, its volumes, its files and its process.
//!
//! The configuration of the runtime is made by the same code as for tasks. For this, the container is described as a task without a
//! service.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use agent_core::endpoint_options::{self, EndpointOptions};
use agent_core::host_network::{HostAddress, HostContainer, parse_mac};
use image::Image;
use model::assignment::AssignmentSet;
use model::object::{Network, Task};
use model::spec::{ContainerSpec, NetworkAttachment, PortSpec, PublishMode, TaskSpec};
use proto::host as w;
use runtime::{ContainerConfig, ContainerState, NetworkNamespace, StartError, Started};

use super::links;
use super::networks::DEFAULT_NETWORK;
use super::options::{self, Moment};
use super::{ContainerError, Entry, HostContainers, LiveNetwork, NETWORK, StopOptions};
use crate::blocking::blocking;
use crate::container_labels::{IMAGE_ID_LABEL, IMAGE_LABEL, LOG_DRIVER_LABEL, NAME_LABEL, is_of_swarm};
use crate::error_chain::chain;
use crate::exposed_ports::{all_ports, exposed_ports};
use crate::log_delivery::driver_label;
use crate::tasks::{HostFacts, container_config};

/// Exit code of a container that could not start because of its host, as in Docker.
const HOST_FAILED: i32 = 128;

/// The network namespace of a container.
pub(super) enum Place {
    /// That of the host.
    Host,
    /// One without any network.
    Nothing,
    /// That of another container.
    Of(String),
    /// Its own, with these networks.
    Own(Vec<NetworkAttachment>),
}

/// The network namespace that a configuration asks for.
pub(super) fn place(config: &w::ContainerConfig) -> Result<Place, ContainerError> {
    let mode = config.network_mode.as_str();
    match mode {
        "host" => return Ok(Place::Host),
        "none" => return Ok(Place::Nothing),
        _ => {}
    }
    match mode.strip_prefix("container:") {
        Some("") => {
            return Err(ContainerError::Invalid(
                "invalid container format container:<name|id>: the name is missing".into(),
            ));
        }
        Some(other) => return Ok(Place::Of(other.to_owned())),
        None => {}
    }
    let read = |n: proto::types::NetworkAttachment| {
        NetworkAttachment::try_from(n).map_err(|e| ContainerError::Invalid(e.to_string()))
    };
    let all = memberships(config).into_iter().map(read);
    Ok(Place::Own(all.collect::<Result<_, _>>()?))
}

/// All networks of a container with a network namespace of its own. The default route leads through the first one that is not internal.
pub(super) fn memberships(config: &w::ContainerConfig) -> Vec<proto::types::NetworkAttachment> {
    let name = match config.network_mode.as_str() {
        "" | "default" => DEFAULT_NETWORK,
        mode => mode,
    };
    let mut all = config.networks.clone();
    for attachment in &mut all {
        if matches!(attachment.name.as_str(), "" | "default") {
            attachment.name = name.to_owned();
        }
    }
    // A container that left the network of its mode does not return to it.
    if !config.networks_complete {
        match all.iter().position(|n| n.name == name) {
            Some(at) => all[..=at].rotate_right(1),
            None => all.insert(0, (&to_network(name)).into()),
        }
    }
    // Among equal priorities, the network of the mode stays the first.
    all.sort_by_key(|n| Reverse(n.gw_priority));
    all
}

/// The interface of a container in each of these networks.
pub(super) fn interfaces(
    networks: &[proto::types::NetworkAttachment],
) -> Result<Vec<EndpointOptions>, ContainerError> {
    let options = networks.iter().map(|n| (n.name.as_str(), &n.driver_options));
    endpoint_options::read_all(options).map_err(ContainerError::Invalid)
}

/// The position of a network in a list of names, IDs and beginnings of IDs.
fn position_of<'a>(
    network: &Network,
    mut references: impl Iterator<Item = &'a String> + Clone,
) -> Option<usize> {
    let id = network.id.to_string();
    let by_name = references.clone().position(|name| *name == network.spec.name);
    by_name.or_else(|| references.position(|start| id.starts_with(start)))
}

/// The membership in a network without any wishes.
pub(super) fn to_network(name: &str) -> NetworkAttachment {
    NetworkAttachment {
        network: model::NetworkId::NIL,
        name: name.to_owned(),
        encrypted: false,
        aliases: Vec::new(),
        address: None,
        address6: None,
    }
}

/// Mounts the volumes and folders of other containers too (`--volumes-from`).
pub(super) fn add_volumes_of_others(
    host: &HostContainers,
    config: &mut w::ContainerConfig,
) -> Result<(), ContainerError> {
    let options = config.options.get_or_insert_default();
    let others = std::mem::take(&mut options.volumes_from);
    for text in &others {
        let (name, how) = text.split_once(':').unwrap_or((text, ""));
        // The docker command takes "not found" for a missing image, and would pull it.
        let other = host
            .find(name)
            .map_err(|error| ContainerError::Invalid(error.to_string()))?;
        let spec = config
            .task
            .get_or_insert_default()
            .container
            .get_or_insert_default();
        for mut mount in host.mounts_to_share(&other)? {
            mount.read_only |= how == "ro";
            if !spec.mounts.iter().any(|own| own.target == mount.target) {
                spec.mounts.push(mount);
            }
        }
    }
    config.options.get_or_insert_default().volumes_from = others;
    Ok(())
}

impl Entry {
    /// Describes the container as a task without a service.
    pub(super) fn as_task(&self, addresses: &[HostAddress]) -> Result<Arc<Task>, ContainerError> {
        let config = self.config();
        let spec = config.task.clone().unwrap_or_default();
        let mut spec = TaskSpec::try_from(spec).map_err(|e| ContainerError::Invalid(e.to_string()))?;
        spec.host_network = config.network_mode == "host";
        spec.container.image.clone_from(&config.image_id);
        if spec.container.hostname.is_empty() && !spec.host_network {
            spec.container.hostname = self.id[..12].to_owned();
        }
        Ok(Arc::new(Task {
            id: self.number(),
            service_name: config.name.clone(),
            spec: Arc::new(spec),
            addresses: addresses.iter().map(|a| (a.network.id, a.address)).collect(),
            ..Task::default()
        }))
    }
}

/// The configuration of a container for the runtime.
fn runtime_config(
    host: &HostContainers,
    entry: &Entry,
    task: &Task,
    image: &Image,
    network: NetworkNamespace,
    moment: Moment,
) -> Result<ContainerConfig, ContainerError> {
    let (context, config) = (&host.tasks, entry.config());
    let facts = HostFacts {
        // Docker expands templates only for services.
        has_templates: false,
        domainname: config.options.as_ref().map_or("", |o| o.domainname.as_str()),
        ..context.facts()
    };
    let none = AssignmentSet::default();
    let made = container_config::container(task, image, &none, &context.volumes, &facts, PathBuf::new());
    let mut made = made.map_err(ContainerError::Invalid)?;
    made.id.clone_from(&entry.id);
    made.docker_id.clone_from(&entry.id);
    made.network = network;
    made.attached = entry.attaching.load(Ordering::Relaxed) > 0;
    made.argv = argv(&config, &task.spec.container, image);
    options::apply(host, &config, &mut made, moment)?;
    made.no_new_privileges |= context.host.no_new_privileges;
    made.env.retain(|variable| !variable.starts_with("RSWARM_FENCE="));
    made.labels.retain(|label, _| !is_of_swarm(label));
    let name = config.task.as_ref().and_then(|t| t.container.as_ref());
    let name = name.map(|spec| spec.image.clone()).unwrap_or_default();
    // Only this host reads these labels. Clients see those of the configuration.
    let driver = driver_label(&task.spec.log).map(|driver| (LOG_DRIVER_LABEL.to_owned(), driver));
    made.labels.extend(driver);
    super::image_mounts::apply(host, entry, &mut made, moment)?;
    made.labels.insert(NAME_LABEL.to_owned(), config.name.clone());
    made.labels.insert(IMAGE_LABEL.to_owned(), name);
    made.labels.insert(IMAGE_ID_LABEL.to_owned(), image.id.clone());
    Ok(made)
}

/// The program of a container and its arguments. The configuration says what comes from the image.
pub(super) fn argv(config: &w::ContainerConfig, spec: &ContainerSpec, image: &Image) -> Vec<String> {
    use w::container_config::ImageDefaults;
    match config.image_defaults() {
        ImageDefaults::Arguments if spec.command.is_empty() && spec.args.is_empty() => {
            image.config.cmd.clone()
        }
        ImageDefaults::Arguments | ImageDefaults::Nothing if spec.command.is_empty() => spec.args.clone(),
        ImageDefaults::Entrypoint | ImageDefaults::Arguments | ImageDefaults::Nothing => {
            container_config::argv(spec, image)
        }
    }
}

fn image_of(host: &HostContainers, entry: &Entry) -> Result<Image, ContainerError> {
    let config = entry.config();
    (host.tasks.images.store.resolve(&config.image_id)).map_err(|_| ContainerError::NoImage {
        name: config.image_id.clone(),
    })
}

/// Creates the files of a new container. Files can be copied into it before its first start.
pub(super) async fn create(host: &Arc<HostContainers>, entry: &Arc<Entry>) -> Result<(), ContainerError> {
    let (host, entry) = (host.clone(), entry.clone());
    let made = blocking(move || {
        let image = image_of(&host, &entry)?;
        let task = entry.as_task(&[])?;
        let config = runtime_config(
            &host,
            &entry,
            &task,
            &image,
            NetworkNamespace::New,
            Moment::Creation,
        )?;
        (host.tasks.runtime.create(config)).map_err(|e| ContainerError::Invalid(chain(e)))
    });
    made.await.map_err(ContainerError::Internal)?
}

/// Starts the program of a container.
///
/// # Errors
/// [`ContainerError::Start`] with the exit code that clients expect, or [`ContainerError::NoNetwork`].
pub(super) async fn launch(
    host: &Arc<HostContainers>,
    entry: &Arc<Entry>,
) -> Result<Started, ContainerError> {
    let failed = |error: ContainerError| match error {
        ContainerError::Start { .. } | ContainerError::NoNetwork { .. } => error,
        other => ContainerError::Start {
            code: HOST_FAILED,
            error: other.to_string(),
        },
    };
    entry.check_config("start").map_err(failed)?;
    let (namespace, addresses) = enter_network(host, entry).await.map_err(failed)?;
    let task = entry.as_task(&addresses).map_err(failed)?;
    let task = options::share_hostname(host, &entry.config(), task);
    let task = links::add(host, &entry.config(), task).map_err(failed)?;
    let prepared = {
        let (host, entry, task) = (host.clone(), entry.clone(), task.clone());
        blocking(move || {
            let image = image_of(&host, &entry)?;
            let config = runtime_config(&host, &entry, &task, &image, namespace, Moment::Start)?;
            (host.tasks.runtime.renew(config)).map_err(|e| ContainerError::Internal(chain(e)))
        })
    };
    let prepared = prepared
        .await
        .map_err(ContainerError::Internal)
        .and_then(|made| made);
    prepared.map_err(failed)?;
    let volumes = host.tasks.prepare_volumes(&task, &entry.id).await;
    volumes.map_err(|e| failed(ContainerError::Internal(e)))?;
    host.tasks.report_volumes(&task, &entry.id, "mount");
    let _permit = host.tasks.start_limits.start.acquire().await;
    host.tasks.runtime.start(&entry.id).await.map_err(|error| {
        let code = match &error {
            StartError::Step { code, .. } if *code > 0 => i32::from(*code),
            _ => HOST_FAILED,
        };
        ContainerError::Start {
            code,
            error: chain(error),
        }
    })
}

/// Creates or finds the network namespace of a container that is about to start.
async fn enter_network(
    host: &HostContainers,
    entry: &Entry,
) -> Result<(NetworkNamespace, Vec<HostAddress>), ContainerError> {
    let config = entry.config();
    let path = match place(&config)? {
        Place::Host => "/proc/self/ns/net".into(),
        Place::Nothing => return Ok((NetworkNamespace::New, Vec::new())),
        Place::Of(other) => {
            let pid = host.running_process(&other)?;
            format!("/proc/{pid}/ns/net").into()
        }
        Place::Own(networks) => {
            let last = entry.live.lock().addresses.clone();
            let mut last: Vec<IpAddr> = last.iter().filter_map(|a| a.parse().ok()).collect();
            let fixed = host.fixed_addresses_of_others(&entry.id);
            last.retain(|address| !fixed.contains(address));
            let addresses = join(host, entry, &networks, &last).await?;
            host.report_membership(entry, "connect", &addresses);
            let ports = choose_ports(host, &config).await?;
            let live = LiveNetwork {
                addresses: addresses.iter().map(|a| a.address.to_string()).collect(),
                ports: ports.iter().map(Into::into).collect(),
            };
            host.write(&entry.id, NETWORK, &live)?;
            *entry.live.lock() = live;
            host.return_to_shared_namespace(entry).await?;
            let path = attach(host, entry, addresses.clone(), ports).await?;
            return Ok((NetworkNamespace::Path(path), addresses));
        }
    };
    Ok((NetworkNamespace::Path(path), Vec::new()))
}

/// The networks of this host among those that a container wants. The others belong to the cluster.
fn host_networks(host: &HostContainers, wanted: &[NetworkAttachment]) -> Vec<NetworkAttachment> {
    let is_here = |n: &&NetworkAttachment| host.networks.find(&n.name).is_ok();
    wanted.iter().filter(is_here).cloned().collect()
}

/// Reserves the addresses of a container in all its networks, in the order of the networks.
pub(super) async fn join(
    host: &HostContainers,
    entry: &Entry,
    wanted: &[NetworkAttachment],
    last: &[IpAddr],
) -> Result<Vec<HostAddress>, ContainerError> {
    let of_host = host_networks(host, wanted);
    let names = names(entry, &entry.config());
    let fixed = host.fixed_addresses_of_others(&entry.id);
    let mut addresses = host.networks.join(&entry.id, &of_host, &names, last, &fixed)?;
    if of_host.len() < wanted.len() {
        let is_elsewhere = |n: &&NetworkAttachment| !of_host.iter().any(|h| h.name == n.name);
        let of_cluster: Vec<_> = wanted.iter().filter(is_elsewhere).cloned().collect();
        addresses.extend(host.join_cluster(entry, &of_cluster).await?);
        addresses
            .sort_by_key(|a| position_of(&a.network, wanted.iter().map(|n| &n.name)).unwrap_or(wanted.len()));
        host.networks.set_addresses(&entry.id, addresses.clone());
    }
    Ok(addresses)
}

/// The names by which other containers find a container in each of its networks.
pub(super) fn names(entry: &Entry, config: &w::ContainerConfig) -> Vec<String> {
    let hostname = config.task.as_ref().and_then(|t| t.container.as_ref());
    let hostname = hostname
        .map(|spec| spec.hostname.clone())
        .filter(|name| !name.is_empty());
    let short = entry.id[..12].to_owned();
    [config.name.clone(), short].into_iter().chain(hostname).collect()
}

/// The MAC address that the user chose for a container.
pub(super) fn mac(config: &w::ContainerConfig) -> Result<Option<[u8; 6]>, ContainerError> {
    let text = config.options.as_ref().map_or("", |o| o.mac_address.as_str());
    if text.is_empty() {
        return Ok(None);
    }
    let invalid = || ContainerError::Invalid(format!("invalid MAC address: {text:.50}"));
    parse_mac(text).map(Some).ok_or_else(invalid)
}

/// Connects a container to its networks, or changes them.
pub(super) async fn attach(
    host: &HostContainers,
    entry: &Entry,
    addresses: Vec<HostAddress>,
    ports: Vec<PortSpec>,
) -> Result<PathBuf, ContainerError> {
    let path = register(host, entry, addresses, ports).await?;
    let applied = host.tasks.network.apply().await;
    applied.map_err(|e| ContainerError::Internal(chain(e)))?;
    Ok(path)
}

/// Creates the network namespace of a container. The kernel learns its addresses and ports with the next change of the network.
async fn register(
    host: &HostContainers,
    entry: &Entry,
    addresses: Vec<HostAddress>,
    ports: Vec<PortSpec>,
) -> Result<PathBuf, ContainerError> {
    let task = entry.as_task(&addresses)?;
    let upstream: Vec<SocketAddr> = (task.spec.container.dns.upstream())
        .map(|server| (server, 53).into())
        .collect();
    let networks = memberships(&entry.config());
    let options = interfaces(&networks)?;
    let interface = |a: &HostAddress| {
        let at = position_of(&a.network, networks.iter().map(|n| &n.name))?;
        Some((a.network.id, options.get(at)?.clone()))
    };
    let container = HostContainer {
        interfaces: addresses.iter().filter_map(interface).collect(),
        id: entry.number(),
        name: entry.config().name.clone(),
        mac: mac(&entry.config())?,
        addresses,
        ports,
        has_own_resolvers: !upstream.is_empty(),
    };
    let ports = all_ports(image_of(host, entry).ok().as_ref(), &entry.config());
    let attached = host
        .tasks
        .network
        .attach_host_container(container, upstream, ports)
        .await;
    attached.map_err(|e| ContainerError::Internal(chain(e)))
}

/// Connects a running container of an earlier daemon to its networks again. The caller tells the kernel.
pub(super) async fn restore_network(host: &HostContainers, entry: &Entry) -> Result<(), ContainerError> {
    let config = entry.config();
    let Place::Own(networks) = place(&config)? else {
        return Ok(());
    };
    let live = entry.live.lock().clone();
    let last: Vec<IpAddr> = live.addresses.iter().filter_map(|a| a.parse().ok()).collect();
    // The addresses in networks of the cluster follow when the assignments are loaded.
    let of_host = host_networks(host, &networks);
    let addresses = host.networks.join(
        &entry.id,
        &of_host,
        &names(entry, &config),
        &last,
        &BTreeSet::new(),
    )?;
    let ports = live.ports.into_iter().filter_map(|p| p.try_into().ok()).collect();
    register(host, entry, addresses, ports).await.map(drop)
}

/// Chooses the host ports of a container. Ports that the user chose must be free.
async fn choose_ports(
    host: &HostContainers,
    config: &w::ContainerConfig,
) -> Result<Vec<PortSpec>, ContainerError> {
    let read = |p: &proto::types::PortSpec| {
        PortSpec::try_from(p.clone()).map_err(|e| ContainerError::Invalid(e.to_string()))
    };
    let mut ports: Vec<PortSpec> = config.ports.iter().map(read).collect::<Result<_, _>>()?;
    if config.publish_all {
        let image = host.tasks.images.store.resolve(&config.image_id).ok();
        for (protocol, target) in exposed_ports(image.as_ref(), &config.exposed_ports) {
            if !ports.iter().any(|p| (p.protocol, p.target) == (protocol, target)) {
                ports.push(PortSpec {
                    name: String::new(),
                    protocol,
                    target,
                    published: 0,
                    mode: PublishMode::Host,
                    host_ip: String::new(),
                    proxy: false,
                });
            }
        }
    }
    if ports.is_empty() {
        return Ok(ports);
    }
    if let Place::Own(networks) = place(config)?
        && let Some(network) = networks.first().and_then(|n| host.networks.find(&n.name).ok())
    {
        for port in ports.iter_mut().filter(|port| port.host_ip.is_empty()) {
            port.host_ip = network.spec.host_binding().to_owned();
        }
    }
    let mut taken = host.tasks.network.taken_ports().await;
    let last_of_ranges = config
        .ports
        .iter()
        .map(|p| u16::try_from(p.published_end).unwrap_or(0));
    let mut at_all_addresses = BTreeSet::new();
    for (port, last) in ports.iter_mut().zip(last_of_ranges.chain(std::iter::repeat(0))) {
        let address: Option<IpAddr> = port.host_ip.parse().ok();
        let is_at_all = address.is_some_and(|ip| ip.is_unspecified());
        let place = (port.protocol, port.published, port.target);
        // Users may name the port twice: for the IPv4 addresses of the host, and for those of IPv6.
        let is_fixed = port.published > 0 && last <= port.published;
        if is_at_all && is_fixed && !at_all_addresses.insert(place) {
            continue;
        }
        let mut range = port.published..=last.max(port.published);
        if port.published == 0 {
            port.published = taken
                .choose(port.protocol)
                .ok_or_else(|| ContainerError::Conflict("all ports for any port are in use".into()))?;
        } else if let Some(free) = range.find(|free| taken.is_free(port.protocol, *free, port.own_address()))
        {
            port.published = free;
        } else {
            let address = if port.host_ip.is_empty() {
                "0.0.0.0"
            } else {
                &port.host_ip
            };
            return Err(ContainerError::Conflict(format!(
                "Bind for {address}:{} failed: port is already allocated",
                port.published
            )));
        }
        taken.add(port.protocol, port.published, port.own_address());
    }
    Ok(ports)
}

/// The signal and the grace period for a stop: those of the request, or else those of the container.
pub(super) fn stop_options(host: &HostContainers, entry: &Entry, asked: StopOptions) -> (i32, Duration) {
    let config = entry.config();
    let image = host.tasks.images.store.resolve(&config.image_id).ok();
    let spec = config.task.clone().unwrap_or_default();
    let spec = TaskSpec::try_from(spec).unwrap_or_default().container;
    asked.or_those_of(&spec, image.as_ref())
}

impl HostContainers {
    /// PID of the first process of a running container, also of a task.
    pub(super) fn running_process(&self, reference: &str) -> Result<u32, ContainerError> {
        let id = match self.find(reference) {
            Ok(entry) => entry.id.clone(),
            Err(_) => reference.to_owned(),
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
}
