//! The network namespaces of containers, and their links to the dataplane.
//!
//! A separate thread creates these namespaces, because the kernel needs several milliseconds for each of them. So
//! changes of the dataplane do not wait for new containers.

mod inside;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::dns;
use crate::error::{NetError, failed_to};
use crate::family::Family;
use crate::host::uplink::{index_of, mac};
use crate::job_thread::JobThread;
use crate::namespace;
use crate::stable_hash::stable_hash;
use crate::sys;
use crate::sys::bpf::Program;
use crate::sys::netlink::Socket;
use crate::sys::{link, nft, route};
use crate::tables::{NAME_SERVER_PORT, NAME_SERVER_TABLE, name_server_rules};

/// The interface of a container with all addresses that name no other one.
const DEFAULT_INTERFACE: &str = "eth0";

/// A container to attach to the dataplane.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointConfig {
    /// The ID of the container.
    pub id: String,
    /// The MAC address of the container's links; `None`: one that is computed from the ID.
    pub mac: Option<[u8; 6]>,
    /// The addresses of the container in its networks. For connections to addresses outside the cluster, the container
    /// uses its first address of each family that is not `internal`.
    pub addresses: Vec<EndpointAddress>,
    /// The name servers of this container for names outside the cluster. They are asked from the namespace of the
    /// container. If the list is empty, the container uses the name servers of the dataplane.
    pub upstream: Vec<SocketAddr>,
    /// Whether programs of the container may listen at port 53 of all addresses. The kernel then tracks the connections in its namespace,
    /// which takes time. Only the first attachment of a container decides this.
    pub frees_dns_port: bool,
    /// Whether the namespace belongs to a new user namespace. Only the first attachment of a container decides this.
    pub own_users: bool,
}

/// The address of a container in one network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointAddress {
    /// The IP address of the container.
    pub address: IpAddr,
    /// The subnets of the network with the same address family, as address and prefix length. The container uses
    /// `address` as its source address in these subnets, because a network accepts only packets of its members.
    pub subnets: Vec<(IpAddr, u8)>,
    /// Whether the network is internal. Then the container cannot use `address` for connections to addresses outside
    /// the cluster.
    pub internal: bool,
    /// The interface of the container that has the address.
    pub interface: Interface,
}

/// An interface of a container. Each one has a link of its own to the dataplane.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Interface {
    /// The name inside the container; `None`: `eth0`. The caller must check that it is a valid name for a file and an interface.
    pub name: Option<String>,
    /// Kernel settings of the interface: a folder below `/proc/sys/net` such as `ipv4/conf`, and a file of the interface there → its
    /// value.
    pub sysctls: BTreeMap<(String, String), String>,
}

impl Interface {
    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(DEFAULT_INTERFACE)
    }
}

/// The names of the interfaces that have these addresses.
fn interfaces(addresses: &[EndpointAddress]) -> BTreeSet<&str> {
    addresses.iter().map(|a| a.interface.name()).collect()
}

/// Returns the port for the sockets of the name server in the namespace of the calling thread. If the container needs port 53 for itself, a
/// table leads its queries to another port.
fn name_server_port(is_new: bool, frees_dns_port: bool) -> std::io::Result<u16> {
    if is_new && frees_dns_port {
        name_server_rules(dns::ADDRESS).commit(&mut Socket::netfilter()?)?;
        return Ok(NAME_SERVER_PORT);
    }
    let has_table = !is_new && nft::table_exists(&mut Socket::netfilter()?, Family::V4, NAME_SERVER_TABLE)?;
    Ok(if has_table {
        NAME_SERVER_PORT
    } else {
        dns::ADDRESS.port()
    })
}

/// The settings for the links of all containers.
pub(crate) struct LinkSettings {
    /// The dataplane's namespace.
    pub(crate) dataplane: File,
    /// The address families that this host uses.
    pub(crate) families: &'static [Family],
    /// The eBPF program that handles the packets which new containers send.
    pub(crate) egress_program: Option<Program>,
    /// The MTU of new links.
    pub(crate) mtu: Arc<AtomicU32>,
}

/// The state of the thread that creates the namespaces of containers. The thread runs in the dataplane's namespace.
pub(crate) struct Containers {
    folder: PathBuf,
    settings: LinkSettings,
    links: Socket,
}

impl Containers {
    /// Starts the thread. The thread stores each namespace as a file in `folder`.
    pub(crate) async fn start(folder: PathBuf, settings: LinkSettings) -> Result<JobThread<Self>, NetError> {
        let make = move || {
            sys::enter(&settings.dataplane).map_err(failed_to("enter the dataplane's namespace"))?;
            let links = Socket::route().map_err(failed_to("open a netlink socket"))?;
            let state = Self {
                folder,
                settings,
                links,
            };
            Ok((state, ()))
        };
        Ok(JobThread::start("endpoints", make).await?.0)
    }

    /// Returns the addresses of a container, without IPv6 addresses if this host does not use IPv6.
    fn usable_addresses(&self, endpoint: &EndpointConfig) -> Vec<EndpointAddress> {
        let is_usable = |a: &&EndpointAddress| self.settings.families.contains(&Family::of(a.address));
        endpoint.addresses.iter().filter(is_usable).cloned().collect()
    }

    /// Creates the network namespace of a container, and connects the namespace to the dataplane. If the container
    /// already has a namespace, that namespace is kept.
    pub(crate) fn attach(
        &mut self,
        endpoint: &EndpointConfig,
    ) -> Result<(PathBuf, dns::ServedContainer), NetError> {
        let path = self.folder.join(&endpoint.id);
        let is_new = !namespace::exists(&path);
        if is_new {
            self.make_namespace(&path, endpoint.own_users)?;
        }
        let result = self.connect(endpoint, &path, is_new);
        if result.is_err() && is_new {
            let _ = sys::drop_namespace(&path);
        }
        Ok((path, result?))
    }

    /// Creates the namespace in this thread, because a new thread for each container would take longer.
    fn make_namespace(&self, path: &Path, own_users: bool) -> Result<(), NetError> {
        let _ = sys::drop_namespace(path);
        let made = fs::create_dir_all(&self.folder)
            .and_then(|()| {
                if own_users {
                    sys::enter(&userns::new_network()?.into())
                } else {
                    sys::enter_new()
                }
            })
            .and_then(|()| sys::keep_namespace(path));
        sys::enter(&self.settings.dataplane).map_err(failed_to("return to the dataplane's namespace"))?;
        made.map_err(failed_to("make the container's namespace"))
    }

    fn connect(
        &mut self,
        endpoint: &EndpointConfig,
        path: &Path,
        is_new: bool,
    ) -> Result<dns::ServedContainer, NetError> {
        let namespace = File::open(path).map_err(failed_to("open the container's namespace"))?;
        let (outer, inner) = (
            mac(&endpoint.id, 1),
            endpoint.mac.unwrap_or_else(|| default_mac(&endpoint.id)),
        );
        let addresses = self.usable_addresses(endpoint);
        let mut names = interfaces(&addresses);
        if is_new && names.is_empty() {
            names.insert(DEFAULT_INTERFACE);
        }
        let mut created = Vec::new();
        for interface in names {
            let name = link_name(&endpoint.id, interface);
            if is_new || self.find_link(&name)?.is_none() {
                self.create_link(&name, (interface, &namespace), (outer, inner))?;
                created.push(interface);
            }
            let index = index_of(&mut self.links, &name)?;
            link::set_up(&mut self.links, index).map_err(failed_to(format!("put the link {name} up")))?;
            for EndpointAddress { address, .. } in
                addresses.iter().filter(|a| a.interface.name() == interface)
            {
                route::add_neighbour(&mut self.links, index, *address, inner).map_err(failed_to(format!(
                    "add the neighbour {address} to the link {name}"
                )))?;
                let to = (*address, Family::of(*address).bits());
                route::add_route(&mut self.links, to, index, None).map_err(failed_to(format!(
                    "add a route to {address} over the link {name}"
                )))?;
            }
        }
        // An existing container may be of an earlier version, and its networks may have new subnets. So everything but the links
        // themselves is set again.
        self.within(&namespace, || {
            if is_new {
                inside::allow_low_ports_and_ping()?;
            }
            inside::set_up(&addresses, outer, &created, self.settings.egress_program.as_ref())?;
            let port = name_server_port(is_new, endpoint.frees_dns_port)
                .map_err(failed_to("leave port 53 to the container"))?;
            Ok(dns::ServedContainer {
                id: endpoint.id.clone(),
                port,
                upstream: endpoint.upstream.clone(),
                is_in_use: !is_new,
            })
        })
    }

    /// The index of a link in the dataplane's namespace, if the link exists.
    fn find_link(&mut self, name: &str) -> Result<Option<u32>, NetError> {
        link::index(&mut self.links, name).map_err(failed_to(format!("look for the link {name}")))
    }

    /// Creates a link from the dataplane to an interface in the namespace of a container.
    fn create_link(
        &mut self,
        name: &str,
        end: (&str, &File),
        macs: ([u8; 6], [u8; 6]),
    ) -> Result<(), NetError> {
        let mtu = self.settings.mtu.load(Ordering::Relaxed);
        let mut made = link::create_veth(&mut self.links, name, end, macs, mtu);
        if made
            .as_ref()
            .is_err_and(|e| e.raw_os_error() == Some(libc::EEXIST))
        {
            // The previous container of the task has ended, but something still holds its namespace for a moment.
            link::delete(&mut self.links, name).map_err(failed_to(format!("remove the old link {name}")))?;
            made = link::create_veth(&mut self.links, name, end, macs, mtu);
        }
        made.map_err(failed_to(format!(
            "make the link {name} to the interface {} of the container",
            end.0
        )))
    }

    /// Takes from an attached container the addresses and interfaces that `former` has and `next` lacks. The interface `eth0` stays.
    pub(crate) fn release(&mut self, former: &EndpointConfig, next: &EndpointConfig) -> Result<(), NetError> {
        let needed = interfaces(&next.addresses);
        for gone in self.usable_addresses(former) {
            let (address, interface) = (gone.address, gone.interface.name());
            if (next.addresses.iter()).any(|a| a.address == address && a.interface.name() == interface) {
                continue;
            }
            let name = link_name(&former.id, interface);
            if interface != DEFAULT_INTERFACE && !needed.contains(interface) {
                link::delete(&mut self.links, &name).map_err(failed_to(format!("remove the link {name}")))?;
            } else if let Some(index) = self.find_link(&name)? {
                route::remove_route(&mut self.links, address, index)
                    .map_err(failed_to(format!("remove the route to {address}")))?;
                let namespace = File::open(self.folder.join(&former.id))
                    .map_err(failed_to("open the container's namespace"))?;
                self.within(&namespace, || inside::remove_address(&gone))?;
            }
        }
        Ok(())
    }

    /// Runs a closure in a container's namespace.
    fn within<T>(&self, namespace: &File, work: impl FnOnce() -> Result<T, NetError>) -> Result<T, NetError> {
        sys::enter(namespace).map_err(failed_to("enter the container's namespace"))?;
        let result = work();
        sys::enter(&self.settings.dataplane).map_err(failed_to("return to the dataplane's namespace"))?;
        result
    }

    /// Gives an attached container its new addresses, and routes to the new subnets of its networks.
    pub(crate) fn reroute(&mut self, endpoint: &EndpointConfig) -> Result<(), NetError> {
        let path = self.folder.join(&endpoint.id);
        self.connect(endpoint, &path, false).map(drop)
    }

    /// Sets the MTU of both ends of an attached container's links.
    pub(crate) fn set_mtu(&mut self, id: &str, mtu: u32) -> Result<(), NetError> {
        let set = |links: &mut Socket, name: &str| {
            let index = index_of(links, name)?;
            link::set_mtu(links, index, mtu).map_err(failed_to(format!("give the link {name} the MTU {mtu}")))
        };
        let namespace =
            File::open(self.folder.join(id)).map_err(failed_to("open the container's namespace"))?;
        for interface in self.within(&namespace, inside::list_interfaces)? {
            let name = link_name(id, &interface);
            // The container may have made interfaces of its own.
            if self.find_link(&name)?.is_some() {
                set(&mut self.links, &name)?;
                self.within(&namespace, || {
                    set(
                        &mut Socket::route().map_err(failed_to("open a netlink socket"))?,
                        &interface,
                    )
                })?;
            }
        }
        Ok(())
    }

    /// Makes `held` the namespace of a detached container again, if a link of the container still leads there.
    pub(crate) fn reclaim(&mut self, id: &str, held: &File) -> Result<(), NetError> {
        let path = self.folder.join(id);
        if namespace::exists(&path) {
            return Ok(());
        }
        let ends = |links: &mut Socket, name: &str| -> std::io::Result<Option<(u32, u32)>> {
            let Some(index) = link::index(links, name)? else {
                return Ok(None);
            };
            Ok(link::peer(links, index)?.map(|peer| (index, peer)))
        };
        for interface in self.within(held, inside::list_interfaces)? {
            let outer = ends(&mut self.links, &link_name(id, &interface));
            let Some((outer, inner)) = outer.map_err(failed_to("look for the container's link"))? else {
                continue;
            };
            let found = self.within(held, || {
                let found = Socket::route().and_then(|mut links| ends(&mut links, &interface));
                found.map_err(failed_to(format!("look for the link {interface}")))
            })?;
            if found == Some((inner, outer)) {
                return self.within(held, || {
                    sys::keep_namespace(&path).map_err(failed_to("keep the container's namespace"))
                });
            }
        }
        Ok(())
    }

    /// Removes the network namespace of a container. Succeeds if the namespace does not exist.
    pub(crate) fn detach(&mut self, id: &str) -> Result<(), NetError> {
        // The kernel removes the link together with the namespace, in the background. To remove it here would cost 20 ms.
        sys::drop_namespace(&self.folder.join(id))
            .map_err(failed_to(format!("remove the namespace of container {id}")))
    }

    /// Removes the network namespaces of all containers. If a namespace cannot be removed, the others are still
    /// removed, and the first error is returned.
    pub(crate) fn clear(&mut self) -> Result<(), NetError> {
        let entries: Vec<fs::DirEntry> = match fs::read_dir(&self.folder) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            entries => entries
                .and_then(Iterator::collect)
                .map_err(failed_to("list the namespaces of containers"))?,
        };
        let removed = entries
            .iter()
            .map(|entry| self.detach(&entry.file_name().to_string_lossy()));
        removed.fold(Ok(()), Result::and)
    }
}

/// Returns the MAC address of a container for which [`EndpointConfig::mac`] has none.
pub fn default_mac(id: &str) -> [u8; 6] {
    mac(id, 2)
}

/// The name in the dataplane's namespace of the link to an interface of a container. The kernel allows 15 characters.
fn link_name(id: &str, interface: &str) -> String {
    // Running containers of earlier versions have a link to `eth0` that is named after their ID alone.
    let suffix = if interface == DEFAULT_INTERFACE {
        ""
    } else {
        interface
    };
    format!(
        "c{:013x}",
        stable_hash(id.bytes().chain(suffix.bytes())) & 0xf_ffff_ffff_ffff
    )
}
