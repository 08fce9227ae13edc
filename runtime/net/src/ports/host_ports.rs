//! Shares the ports of the host between its programs and published ports. The program that used a port first keeps the
//! port.
//!
//! Programs of the host keep their ports even if one of them is published. This process holds all other published ports with a
//! socket, so a program that comes later gets an error instead of waiting in vain for clients.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::net::sockopt::set_socket_reuseaddr;
use rustix::net::{AddressFamily, SocketFlags, SocketType};

use super::ipv6_relay::Ipv6Relay;
use super::open_ports::client_ports;
use crate::error::{NetError, failed_to};
use crate::family::Family;
use crate::sys::diag::{self, ListeningSocket};
use crate::sys::netlink::Socket;
use crate::tables::plan;
use crate::tables::sets::Elements;
use crate::wanted::{Protocol, PublishedPort, Wanted};

/// A program of the host that listens on a port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listener {
    /// The protocol of the port.
    pub protocol: Protocol,
    /// The port on which the program listens.
    pub port: u16,
    /// The address on which the program listens. `None` means all addresses.
    pub address: Option<IpAddr>,
    /// The name of the program. The name is empty if it is unknown, for example if the kernel itself listens.
    pub program: String,
}

/// A published port, and the address on which the port is open. `None` means all addresses.
type HeldPort = (PublishedPort, Option<IpAddr>);

/// A program that listens on a port for outgoing connections is reported only after this time, because most programs
/// use such a port only briefly.
const STAYS_AFTER: Duration = Duration::from_secs(10);
/// The sockets that hold published ports may use this fraction of the process's limit for open files: 8 means an
/// eighth. The relay for IPv6 clients has a second socket for each port.
const FILES_PART: u64 = 8;

/// The published ports that this process holds, and the ports on which programs of the host listen.
#[derive(Debug)]
pub(crate) struct HostPorts {
    /// Netlink socket that lists the listening sockets of the host. `None` if the kernel does not support this.
    socket: Option<Socket>,
    /// The ports that the kernel uses for outgoing connections. On these ports, the kernel shows no difference between
    /// UDP clients and UDP servers.
    client_ports: RangeInclusive<u16>,
    /// The client ports on which programs listen over TCP, and since when.
    since: BTreeMap<u16, Instant>,
    /// The sockets that hold published ports. They receive nothing, because rules lead the packets to the dataplane before.
    held: BTreeMap<HeldPort, OwnedFd>,
    /// Maximum number of sockets in `held`.
    held_max: usize,
    /// `None` if the host has no IPv6.
    relay: Option<Ipv6Relay>,
}

impl HostPorts {
    /// Reads the port settings in the network namespace of the calling thread. No port is held yet.
    pub(crate) fn open(has_ipv6: bool) -> Result<Self, NetError> {
        let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        Ok(Self {
            socket: diag::open().ok(),
            client_ports: client_ports(),
            since: BTreeMap::new(),
            held: BTreeMap::new(),
            held_max: files.map_or(usize::MAX, |files| {
                usize::try_from(files / FILES_PART).unwrap_or(usize::MAX)
            }),
            relay: has_ipv6.then(Ipv6Relay::start).transpose()?,
        })
    }

    /// Lists the programs that listen on a port, without those on client ports for a short time, and without the ports in
    /// `forwarded`, which lead to the dataplane.
    pub(crate) fn listening(
        &mut self,
        forwarded: &BTreeSet<PublishedPort>,
    ) -> io::Result<Vec<(Protocol, ListeningSocket)>> {
        let mut all = self.sockets()?;
        let now = Instant::now();
        let ports: BTreeSet<u16> = all.iter().map(|(_, (_, port, _))| *port).collect();
        self.since.retain(|port, _| ports.contains(port));
        for port in ports.range(self.client_ports.clone()) {
            self.since.entry(*port).or_insert(now);
        }
        all.retain(|(protocol, (address, port, _))| {
            let published = (*protocol, *port);
            let since = self.since.get(port);
            let stays = since.is_none_or(|since| now - *since >= STAYS_AFTER);
            let is_held = [None, Some(*address)]
                .iter()
                .any(|at| self.held.contains_key(&(published, *at)));
            stays && !is_held && !forwarded.contains(&published)
        });
        Ok(all)
    }

    /// The sockets that would lose their clients if their port was published.
    fn sockets(&mut self) -> io::Result<Vec<(Protocol, ListeningSocket)>> {
        let socket = self.socket.as_mut().ok_or(io::ErrorKind::Unsupported)?;
        let mut all = Vec::new();
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            for family in Family::ALL {
                let found = diag::listening(socket, *family, protocol)?;
                all.extend(found.into_iter().map(|socket| (protocol, socket)));
            }
        }
        all.retain(|(protocol, (address, port, _))| {
            let is_client = *protocol == Protocol::Udp && self.client_ports.contains(port);
            !is_client && is_forwarded(*address)
        });
        Ok(all)
    }

    /// Returns the published ports on which programs of the host listen, in two sets. The programs keep the ports of
    /// the first set. Connections to the ports of the second set already go to the dataplane. Both sets are empty if
    /// the kernel cannot list sockets.
    pub(crate) fn used_by_programs(
        &mut self,
        wanted: &Wanted,
        host_elements: &Elements,
    ) -> (BTreeSet<PublishedPort>, BTreeSet<PublishedPort>) {
        let is_held = |port: &PublishedPort| self.held.contains_key(&with_address(wanted, *port));
        if wanted.ports.keys().all(is_held) {
            return Default::default();
        }
        // A held port stays ours if only its address changes.
        let held: BTreeSet<PublishedPort> = self.held.keys().map(|(port, _)| *port).collect();
        let mut used = used_ports(wanted, &self.sockets().unwrap_or_default());
        used.retain(|port| !held.contains(port));
        let forwarded = plan::forwarded_ports(host_elements);
        used.into_iter().partition(|port| !forwarded.contains(port))
    }

    /// Returns the held ports that must be released, and the ports that must be held. The ports in `left_to_programs`
    /// are not held.
    pub(crate) fn changes(
        &self,
        wanted: &Wanted,
        left_to_programs: &BTreeSet<PublishedPort>,
    ) -> (Vec<HeldPort>, Vec<HeldPort>) {
        let ports = wanted
            .ports
            .keys()
            .filter(|port| !left_to_programs.contains(port));
        let all: BTreeSet<HeldPort> = ports.map(|port| with_address(wanted, *port)).collect();
        let obsolete = self.held.keys().filter(|held| !all.contains(held));
        let missing = all.iter().filter(|held| !self.held.contains_key(held));
        (obsolete.copied().collect(), missing.copied().collect())
    }

    pub(crate) fn release(&mut self, ports: &[HeldPort]) {
        for port in ports {
            self.held.remove(port);
        }
    }

    pub(crate) fn release_all(&mut self) {
        self.held.clear();
        if let Some(relay) = &mut self.relay {
            relay.serve(BTreeSet::new());
        }
    }

    /// Opens the held TCP ports for IPv6 clients that the kernel does not redirect, as long as a container can receive them. A port that is
    /// published on one address is open only there. Ports with the PROXY protocol stay closed, because their containers would take all these
    /// clients for programs of the host.
    pub(crate) fn relay_ipv6(&mut self, wanted: &Wanted) {
        let Some(relay) = &mut self.relay else { return };
        let is_open = |port: &PublishedPort| wanted.ports.get(port).is_some_and(|behind| !behind.is_empty());
        let ports = self.held.keys().filter_map(|(port, address)| {
            let is_relayed = port.0 == Protocol::Tcp
                && address.is_none()
                && is_open(port)
                && !wanted.only_ipv4.contains(port)
                && !wanted.is_proxied(port.0, port.1);
            is_relayed.then_some(port.1)
        });
        relay.serve(ports.collect());
    }

    /// Holds ports in the namespace of the calling thread. If a port cannot be held, for example because a client uses it at
    /// the moment, it still leads to the dataplane.
    ///
    /// The sockets do not listen. So if a firewall has removed our rules, clients are refused and do not wait in vain.
    pub(crate) fn hold(&mut self, ports: Vec<HeldPort>) {
        let room = self.held_max.saturating_sub(self.held.len());
        for port in ports.into_iter().take(room) {
            if let Ok(socket) = bind(port) {
                self.held.insert(port, socket);
            }
        }
    }
}

/// Binds a socket to a port, and does nothing else with it.
fn bind(((protocol, port), address): HeldPort) -> rustix::io::Result<OwnedFd> {
    let at = SocketAddr::new(address.unwrap_or_else(|| Family::V4.unspecified()), port);
    let family = match at {
        SocketAddr::V4(_) => AddressFamily::INET,
        SocketAddr::V6(_) => AddressFamily::INET6,
    };
    let kind = match protocol {
        Protocol::Tcp => SocketType::STREAM,
        Protocol::Udp => SocketType::DGRAM,
    };
    let socket = rustix::net::socket_with(family, kind, SocketFlags::CLOEXEC, None)?;
    if rustix::net::bind(&socket, &at).is_err() {
        // Closed connections keep a port busy for a minute, unless the socket allows reuse. The option is turned off again,
        // because it would let other programs bind the port as well.
        set_socket_reuseaddr(&socket, true)?;
        let bound = rustix::net::bind(&socket, &at);
        set_socket_reuseaddr(&socket, false)?;
        bound?;
    }
    Ok(socket)
}

/// Returns a published port with the address on which the port is open, or `None` for all addresses.
fn with_address(wanted: &Wanted, port: PublishedPort) -> HeldPort {
    match wanted.inner_ports.get(&port) {
        Some(outer) => ((port.0, outer.port()), Some(outer.ip())),
        None => (port, wanted.bound.get(&port).copied()),
    }
}

/// Whether the host forwards connections to an address if their port is published. It does so for all its addresses except
/// `::1`.
fn is_forwarded(address: IpAddr) -> bool {
    address != Ipv6Addr::LOCALHOST
}

/// The published ports on which one of these sockets listens and would lose its clients.
fn used_ports(wanted: &Wanted, listening: &[(Protocol, ListeningSocket)]) -> BTreeSet<PublishedPort> {
    let overlaps = |bound: Option<&IpAddr>, address: IpAddr| {
        bound.is_none_or(|bound| address.is_unspecified() || address == *bound)
    };
    let ports = listening.iter().filter_map(|(protocol, (address, port, _))| {
        let port = (*protocol, *port);
        let is_published = wanted.ports.contains_key(&port) && !wanted.inner_ports.contains_key(&port);
        (is_published && overlaps(wanted.bound.get(&port), *address)).then_some(port)
    });
    ports.collect()
}

/// The names of programs, by the inode number of a socket. Clones share one cache.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProgramNames {
    known: Arc<Mutex<BTreeMap<u32, String>>>,
}

impl ProgramNames {
    /// Adds the names of the programs to listening sockets. All processes are searched only if there is an unknown socket.
    pub(crate) async fn name(
        &self,
        sockets: Vec<(Protocol, ListeningSocket)>,
    ) -> Result<BTreeSet<Listener>, NetError> {
        let known = self.known.clone();
        let named = tokio::task::spawn_blocking(move || {
            let mut known = known.lock();
            let inodes: BTreeSet<u32> = sockets.iter().map(|(_, (.., inode))| *inode).collect();
            if inodes.iter().any(|inode| !known.contains_key(inode)) {
                *known = find_programs(&inodes);
            }
            known.retain(|inode, _| inodes.contains(inode));
            let listener = |(protocol, (address, port, inode)): (Protocol, ListeningSocket)| Listener {
                protocol,
                port,
                address: Some(address).filter(|address| !address.is_unspecified()),
                program: known.get(&inode).cloned().unwrap_or_default(),
            };
            sockets.into_iter().map(listener).collect()
        });
        named.await.map_err(io::Error::other).map_err(failed_to(
            "find the names of the programs that listen on this host",
        ))
    }
}

/// Searches all processes for those that have these sockets open. The name is empty if no process has the socket.
fn find_programs(inodes: &BTreeSet<u32>) -> BTreeMap<u32, String> {
    let mut names: BTreeMap<u32, String> = inodes.iter().map(|inode| (*inode, String::new())).collect();
    let Ok(processes) = fs::read_dir("/proc") else {
        return names;
    };
    for process in processes
        .flatten()
        .filter(|p| p.file_name().to_string_lossy().parse::<u32>().is_ok())
    {
        // The process may have ended.
        let Ok(files) = fs::read_dir(process.path().join("fd")) else {
            continue;
        };
        let sockets = files.flatten().filter_map(|file| {
            let target = fs::read_link(file.path()).ok()?;
            let inode = target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?;
            inode.parse().ok()
        });
        for socket in sockets {
            if let Some(name) = names.get_mut(&socket).filter(|name| name.is_empty()) {
                let program = fs::read_to_string(process.path().join("comm")).unwrap_or_default();
                program.trim_end().clone_into(name);
            }
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_keeps_its_port_if_it_would_lose_its_clients() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let (web, dns) = ((Protocol::Tcp, 80), (Protocol::Udp, 53));
        let mut wanted = Wanted::default();
        wanted.ports.extend([(web, vec![]), (dns, vec![])]);
        let at = |protocol, address, port| used_by(&wanted, protocol, ip(address), port);
        assert_eq!(at(Protocol::Tcp, "0.0.0.0", 80), [web].into());
        assert_eq!(at(Protocol::Tcp, "::", 80), [web].into());
        assert_eq!(at(Protocol::Udp, "127.0.0.53", 53), [dns].into());
        assert!(at(Protocol::Udp, "0.0.0.0", 80).is_empty());
        assert!(at(Protocol::Tcp, "0.0.0.0", 81).is_empty());
        let mut bound = wanted.clone();
        bound.bound.insert(web, ip("10.0.0.1"));
        let at = |address| used_by(&bound, Protocol::Tcp, ip(address), 80);
        assert_eq!((at("0.0.0.0"), at("10.0.0.1")), ([web].into(), [web].into()));
        assert!(at("10.0.0.2").is_empty() && at("127.0.0.1").is_empty());
    }

    fn used_by(wanted: &Wanted, protocol: Protocol, address: IpAddr, port: u16) -> BTreeSet<PublishedPort> {
        used_ports(wanted, &[(protocol, (address, port, 7))])
    }
}
