//! Starts the program of a container that belongs to no service: its network, its volumes, its files and its process.
//!
//! The configuration of the runtime is made by the same code as for tasks.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use agent_core::host_network::{HostAddress, HostContainer};
use image::{Image, StoreError};
use model::assignment::AssignmentSet;
use model::object::Network;
use model::spec::{ContainerSpec, NetworkAttachment, PortSpec, PublishMode, is_cdi_device};
use proto::host as w;
use runtime::{ContainerConfig, ContainerState, NetworkNamespace, StartError, Started};

use super::cluster::fixed_addresses;
use super::links;
use super::options::{self, Moment};
use super::place::{Place, interfaces, mac, memberships, names, place};
use super::{ContainerError, Entry, HostContainers, LiveNetwork, NETWORK};
use crate::blocking::blocking;
use crate::container_labels::IMAGE_LABEL;
use crate::exposed_ports::{all_ports, exposed_ports};
use crate::file_servers::{self, LONG_PATIENCE};
use crate::tasks::container_config::ConfigError;
use crate::tasks::{Described, StartProgress, container_config};
use causes::chain;

/// Exit code of a container that could not start because of its host, as in Docker.
const HOST_FAILED: i32 = 128;

/// The position of a network in a list of names, IDs and beginnings of IDs.
fn position_of<'a>(
    network: &Network,
    mut references: impl Iterator<Item = &'a String> + Clone,
) -> Option<usize> {
    let id = network.id.to_string();
    let by_name = references.clone().position(|name| *name == network.spec.name);
    by_name.or_else(|| references.position(|start| id.starts_with(start)))
}

/// The configuration of a container for the runtime.
fn runtime_config(
    host: &HostContainers,
    entry: &Entry,
    of: &Described,
    network: NetworkNamespace,
    moment: Moment,
) -> Result<ContainerConfig, ContainerError> {
    let (context, config, image) = (&host.tasks, entry.config(), image_of(host, entry)?);
    file_servers::check(&context.host_paths(of), LONG_PATIENCE)
        .map_err(|e| ContainerError::Internal(chain(e)))?;
    let none = AssignmentSet::default();
    let made = container_config::container(of, &image, &none, &context.volumes, &context.facts(), network);
    let mut made = made.map_err(|error| match error {
        ConfigError::Spec(text) => ContainerError::Invalid(text),
        ConfigError::Host(text) => ContainerError::Internal(text),
    })?;
    made.attached = entry.attaching.load(Ordering::Relaxed) > 0;
    made.stdin_once = config.stdin_once;
    made.argv = argv(&config, &of.spec.container, &image);
    if moment == Moment::Start {
        options::join_namespaces(host, &of.spec.container.options, &mut made)?;
    }
    super::image_mounts::apply(host, entry, &mut made, moment)?;
    let spec = config.task.as_ref().and_then(|t| t.container.as_ref());
    let name = spec.map(|spec| spec.image.clone()).unwrap_or_default();
    made.labels.insert(IMAGE_LABEL.to_owned(), name);
    Ok(made)
}

/// The program of a container and its arguments. The configuration says what comes from the image.
pub(super) fn argv(config: &w::ContainerConfig, spec: &ContainerSpec, image: &Image) -> Vec<String> {
    use w::container_config::ImageDefaults;
    let mut spec = spec.clone();
    match config.image_defaults() {
        ImageDefaults::Entrypoint => {}
        ImageDefaults::Arguments => spec.no_entrypoint = true,
        ImageDefaults::Nothing => return [spec.command, spec.args].concat(),
    }
    container_config::argv(&spec, image)
}

fn image_of(host: &HostContainers, entry: &Entry) -> Result<Image, ContainerError> {
    let config = entry.config();
    (host.tasks.images.store.resolve(&config.image_id)).map_err(|error| match error {
        StoreError::NotFound(name) => ContainerError::NoImage { name },
        other => ContainerError::Internal(chain(other)),
    })
}

/// Creates the files of a new container. Files can be copied into it before its first start.
pub(super) async fn create(host: &Arc<HostContainers>, entry: &Arc<Entry>) -> Result<(), ContainerError> {
    let (host, entry) = (host.clone(), entry.clone());
    let made = blocking(move || {
        let mut of = entry.described(&[])?;
        // The files that describe devices are needed only at the start.
        let devices = &mut Arc::make_mut(&mut of.spec).container.options.devices;
        devices.retain(|device| !is_cdi_device(&device.host));
        let config = runtime_config(&host, &entry, &of, NetworkNamespace::New, Moment::Creation)?;
        (host.tasks.runtime.create(config)).map_err(|e| ContainerError::Invalid(chain(e)))?;
        (host.tasks.runtime.make_durable(&entry.id)).map_err(|e| ContainerError::Internal(chain(e)))
    });
    made.await?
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
    let mut of = entry.described(&addresses).map_err(failed)?;
    options::share_hostname(host, &entry.config(), &mut of);
    links::add(host, &entry.config(), &mut of).map_err(failed)?;
    let prepared = {
        let (host, entry, of) = (host.clone(), entry.clone(), of.clone());
        blocking(move || {
            let config = runtime_config(&host, &entry, &of, namespace, Moment::Start)?;
            (host.tasks.runtime.renew(config)).map_err(|e| ContainerError::Internal(chain(e)))
        })
    };
    prepared.await.unwrap_or_else(|e| Err(e.into())).map_err(failed)?;
    let progress = StartProgress::default();
    let volumes = host.tasks.prepare_volumes(&of, &entry.id, &progress).await;
    let _arrival = volumes.map_err(|e| failed(ContainerError::Internal(e)))?;
    host.tasks.report_volumes(&of, &entry.id, "mount");
    host.tasks.start_program(&entry.id).await.map_err(|error| {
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
            host.events.memberships(&entry.id, "connect", &addresses);
            let ports = choose_ports(host, &config).await?;
            let live = LiveNetwork::new(&addresses, ports.iter().map(Into::into).collect());
            host.write(&entry.id, NETWORK, &live)?;
            *entry.live.lock() = live;
            return_to_shared_namespace(host, entry).await?;
            let path = attach(host, entry, addresses.clone(), ports).await?;
            return Ok((NetworkNamespace::Path(path), addresses));
        }
    };
    Ok((NetworkNamespace::Path(path), Vec::new()))
}

/// Lets a container that is about to start continue in the network namespace of its last run, if other containers still run there
/// (`--network container:NAME`). In a new namespace it would leave them without a network.
async fn return_to_shared_namespace(host: &HostContainers, entry: &Entry) -> Result<(), ContainerError> {
    for other in host.list() {
        let config = other.config();
        let owner = config.network_mode.strip_prefix("container:");
        if owner.is_some_and(|owner| host.find(owner).is_ok_and(|owner| owner.id == entry.id))
            && let Some(ContainerState::Running { pid }) =
                host.tasks.runtime.inspect(&other.id).map(|info| info.state)
        {
            let reclaimed = host.tasks.network.reclaim_namespace(entry.number(), pid).await;
            reclaimed.map_err(|e| ContainerError::Internal(chain(e)))?;
        }
    }
    Ok(())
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
    let names = names(&entry.id, &entry.config());
    let fixed = host.fixed_addresses_of_others(&entry.id);
    let mut addresses = host.networks.join(&entry.id, &of_host, &names, last, &fixed)?;
    if of_host.len() < wanted.len() {
        let is_elsewhere = |n: &&NetworkAttachment| !of_host.iter().any(|h| h.name == n.name);
        let of_cluster: Vec<_> = wanted.iter().filter(is_elsewhere).cloned().collect();
        // As in networks of this host, a user may give the address of a stopped container to another one.
        let asked: Vec<IpAddr> = of_cluster.iter().flat_map(fixed_addresses).collect();
        let is_asked =
            |kept: &NetworkAttachment| fixed_addresses(kept).any(|address| asked.contains(&address));
        for other in host.list() {
            if !asked.is_empty() && other.id != entry.id && !other.record().phase.is_listed() {
                host.cluster.leave_where(&other.id, &is_asked).await;
            }
        }
        addresses.extend(host.cluster.join(entry, &of_cluster).await?);
        addresses
            .sort_by_key(|a| position_of(&a.network, wanted.iter().map(|n| &n.name)).unwrap_or(wanted.len()));
        host.networks.set_addresses(&entry.id, addresses.clone());
    }
    Ok(addresses)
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
    let spec = entry.config().spec()?;
    let upstream: Vec<SocketAddr> = (spec.container.dns.upstream())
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
        links: links::for_dns(host, &entry.config()),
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
/// `held` are the addresses of all running containers.
pub(super) async fn restore_network(
    host: &HostContainers,
    entry: &Entry,
    held: &BTreeSet<IpAddr>,
) -> Result<(), ContainerError> {
    let config = entry.config();
    let Place::Own(networks) = place(&config)? else {
        return Ok(());
    };
    let live = entry.live.lock().clone();
    let last: Vec<IpAddr> = live.addresses.iter().filter_map(|a| a.parse().ok()).collect();
    // The addresses in networks of the cluster follow when the assignments are loaded.
    let of_host = host_networks(host, &networks);
    let addresses = host
        .networks
        .join(&entry.id, &of_host, &names(&entry.id, &config), &last, held)?;
    let ports = live.ports.into_iter().filter_map(|p| p.try_into().ok()).collect();
    register(host, entry, addresses, ports).await.map(drop)
}

/// The ports that a container publishes, with the default address of its network.
pub(super) fn requested_ports(
    host: &HostContainers,
    config: &w::ContainerConfig,
) -> Result<Vec<PortSpec>, ContainerError> {
    let read = |p: &proto::types::PortSpec| {
        PortSpec::try_from(p.clone()).map_err(|e| ContainerError::Invalid(e.to_string()))
    };
    let mut ports: Vec<PortSpec> = config.ports.iter().map(read).collect::<Result<_, _>>()?;
    if config.publish_all {
        let image = host.tasks.images.store.resolve(&config.image_id);
        let image = image.map_err(|error| ContainerError::Internal(chain(error)))?;
        for (protocol, target) in exposed_ports(Some(&image), &config.exposed_ports) {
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
    if let Place::Own(networks) = place(config)?
        && let Some(network) = networks.first().and_then(|n| host.networks.find(&n.name).ok())
    {
        for port in ports.iter_mut().filter(|port| port.host_ip.is_empty()) {
            port.host_ip = network.spec.host_binding().to_owned();
        }
    }
    Ok(ports)
}

/// Chooses the host ports of a container. Ports that the user chose must be free.
async fn choose_ports(
    host: &HostContainers,
    config: &w::ContainerConfig,
) -> Result<Vec<PortSpec>, ContainerError> {
    let mut ports = requested_ports(host, config)?;
    if ports.is_empty() {
        return Ok(ports);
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
