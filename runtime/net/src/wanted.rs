//! The wanted state of this host's network, as plain data that the caller fills in.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::family::Family;

/// The protocol of a published port, with its IANA number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// TCP.
    Tcp = 6,
    /// UDP.
    Udp = 17,
}

/// A published port of the host.
pub(crate) type PublishedPort = (Protocol, u16);

/// A public or private key (Curve25519).
pub type Key = [u8; 32];

/// The address of a container of this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Endpoint {
    /// The number of the container's network. Containers of the same network can connect to each other.
    pub network: u32,
    /// Whether the network is internal. Then its containers cannot connect to addresses outside the cluster.
    pub internal: bool,
    /// Whether the network is encrypted. Then unencrypted packets from other hosts to this address are dropped.
    pub encrypted: bool,
}

/// The wanted state of the dataplane.
///
/// The maps contain IPv4 and IPv6 addresses. A client with an IPv4 address gets a backend with an IPv4 address, and a
/// client with an IPv6 address gets a backend with an IPv6 address. Only `proxied` is an exception.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Wanted {
    /// The addresses of the containers of this host.
    pub endpoints: BTreeMap<IpAddr, Endpoint>,
    /// Virtual addresses, each with its network and its backends.
    pub vips: BTreeMap<IpAddr, (u32, Vec<IpAddr>)>,
    /// Mapped ports. Each has an entry for the virtual address, and one for each backend with the port at which that backend listens.
    pub mapped_ports: BTreeMap<(IpAddr, Protocol, u16), u16>,
    /// Ports of virtual addresses that only some of their backends serve, each with the addresses and ports of these backends.
    pub narrowed_ports: BTreeMap<(IpAddr, Protocol, u16), Vec<(IpAddr, u16)>>,
    /// Backends that serve UDP. When one is taken away, its answers to the last datagrams still reach their clients.
    pub udp_servers: BTreeSet<IpAddr>,
    /// Published ports, each with the address and port of its backends. The kernel leads IPv6 clients
    /// to the backends with an IPv6 address; without one, this process connects TCP clients to the others.
    pub ports: BTreeMap<(Protocol, u16), Vec<(IpAddr, u16)>>,
    /// Published TCP ports that use the PROXY protocol v2, each with its backends. For these ports, this process
    /// accepts the connection of the client, opens a connection to a backend, and tells the backend the client's
    /// address. The backends have IPv4 addresses, also for IPv6 clients, because every container has an IPv4 address.
    pub proxied: BTreeMap<u16, Vec<(IpAddr, u16)>>,
    /// The published ports that are open on only one address of the host.
    pub bound: BTreeMap<(Protocol, u16), IpAddr>,
    /// The keys of `ports` that are not open on the host, each with the address and port of the host that lead there. So one port can
    /// have other backends at each address.
    pub inner_ports: BTreeMap<(Protocol, u16), SocketAddr>,
    /// The published ports that are open only at the IPv4 addresses of the host.
    pub only_ipv4: BTreeSet<(Protocol, u16)>,
    /// Backends on this host that may get clients of published ports from other hosts. A backend that takes no new
    /// connections stays in this set for a while, because the other hosts learn about this later.
    pub published: BTreeSet<(IpAddr, Protocol, u16)>,
    /// Backends that have left `vips` and `ports` because their host is silent, perhaps only for a moment. Their UDP flows stay
    /// until they leave this set. A client that has no answer from them yet reaches another backend at its next attempt.
    pub silent: BTreeSet<IpAddr>,
    /// Backends that get a fixed share of the connections, in per cent. Those of one virtual address or port share it, and its other
    /// backends get the rest.
    pub canaries: BTreeMap<IpAddr, u32>,
    /// The exceptions from the rule that exactly the members of its networks reach a container.
    pub access: Access,
    /// This host has or will have a container in an encrypted network, so other hosts may send encrypted packets at any time.
    pub encrypts: bool,
    /// TCP ports of all hosts that containers must not reach.
    pub guarded: BTreeSet<u16>,
    /// The addresses of containers of this host to which programs of the host can connect.
    pub open_to_host: BTreeSet<IpAddr>,
    /// The addresses in `endpoints` to which no other container can connect.
    pub isolated: BTreeSet<IpAddr>,
    /// The addresses in `endpoints` that stay the source of packets which leave the host.
    pub unmasqueraded: BTreeSet<IpAddr>,
    /// The gateways of the networks of this host. They are IPv4 addresses of the host, at which its programs can listen.
    pub gateways: BTreeSet<IpAddr>,
    /// The names that containers can resolve.
    pub zone: Zone,
    /// The other hosts and their containers.
    pub overlay: Overlay,
    /// The subnets of the networks on this host: address and prefix length. Packets of containers to these subnets never leave
    /// the cluster. A packet to an unused address in them is refused at once.
    pub subnets: BTreeSet<(IpAddr, u8)>,
}

/// Who reaches containers, besides or instead of all members of their networks, and what single containers reach.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Access {
    /// The addresses of containers, on any host, that take connections of other containers only as `allowed` says. Forbidden
    /// connections that are already open end with their next packet.
    pub closed: BTreeSet<IpAddr>,
    /// The group of each address that is closed, or that may connect to a closed one.
    pub groups: BTreeMap<IpAddr, u128>,
    /// Pairs of a group of clients and a closed group to which they may connect, if they share a network.
    pub allowed: BTreeSet<(u128, u128)>,
    /// The addresses of containers of this host to whose TCP ports programs in the dataplanes of `proxy_hosts` may connect.
    pub routed: BTreeSet<Ipv4Addr>,
    /// The hosts that may connect to `routed`. Programs in this dataplane may also connect to these hosts themselves.
    pub proxy_hosts: BTreeSet<Ipv4Addr>,
    /// The exceptions from [`Wanted::subnets`]: the address of a container, the first address of a range that it looks for outside the
    /// cluster, and the first address behind that range. The ranges of one container must not touch.
    pub outside: BTreeSet<[Ipv4Addr; 3]>,
    /// Pairs of a container's address and a metadata service to whose HTTP port it may connect.
    pub metadata: BTreeSet<(IpAddr, IpAddr)>,
}

impl Wanted {
    /// Returns this state without IPv6 addresses, for a kernel that has no IPv6. DNS names also lose their IPv6
    /// addresses, because containers could not reach them.
    pub(crate) fn without_ipv6(mut self) -> Self {
        self.endpoints.retain(|address, _| address.is_ipv4());
        self.vips.retain(|address, _| address.is_ipv4());
        self.mapped_ports.retain(|(address, ..), _| address.is_ipv4());
        self.narrowed_ports.retain(|(address, ..), _| address.is_ipv4());
        self.bound.retain(|_, address| address.is_ipv4());
        self.published.retain(|(address, ..)| address.is_ipv4());
        self.open_to_host.retain(IpAddr::is_ipv4);
        self.silent.retain(IpAddr::is_ipv4);
        self.access.closed.retain(IpAddr::is_ipv4);
        self.access.groups.retain(|address, _| address.is_ipv4());
        self.overlay.remote.retain(|address, _| address.is_ipv4());
        self.subnets.retain(|(address, _)| address.is_ipv4());
        for backends in self.ports.values_mut() {
            backends.retain(|(address, _)| address.is_ipv4());
        }
        for addresses in self.zone.names.values_mut() {
            addresses.retain(IpAddr::is_ipv4);
        }
        self
    }

    pub(crate) fn is_proxied(&self, protocol: Protocol, port: u16) -> bool {
        protocol == Protocol::Tcp && self.proxied.contains_key(&port)
    }

    /// Whether the host itself has to forward IPv6: a container of this host or a backend of a port has an IPv6 address.
    pub(crate) fn forwards_ipv6(&self) -> bool {
        let mut backends = self.ports.values().flatten();
        self.endpoints.keys().any(IpAddr::is_ipv6) || backends.any(|(address, _)| address.is_ipv6())
    }
}

/// Returns the backends of a published port that have an address of this family.
pub(crate) fn backends_of(
    backends: &[(IpAddr, u16)],
    family: Family,
) -> impl Iterator<Item = &(IpAddr, u16)> {
    let same = move |(address, _): &&(IpAddr, u16)| Family::of(*address) == family;
    backends.iter().filter(same)
}

/// The other hosts and their containers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Overlay {
    /// The address at which other hosts reach this host. If the address is `None`, this host cannot reach other hosts.
    pub own: Option<Ipv4Addr>,
    /// Whether `own` belongs on an interface. While it is missing there, no plain packet leaves this host.
    pub has_link: bool,
    /// The UDP port of the plain networks on all hosts, if it is not the default one.
    pub port: Option<u16>,
    /// The addresses at which the hosts of the cluster reach each other.
    pub hosts: BTreeSet<Ipv4Addr>,
    /// The public keys of the hosts that can encrypt.
    pub keys: BTreeMap<Ipv4Addr, Key>,
    /// The addresses of containers on other hosts.
    pub remote: BTreeMap<IpAddr, Remote>,
}

/// A container on another host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Remote {
    /// The number of the container's network. The number is 0 if no container of this host is in that network. Then
    /// only published ports lead to the remote container.
    pub network: u32,
    /// The address of the host on which the container runs.
    pub host: Ipv4Addr,
    /// Whether packets to the container must be encrypted.
    pub encrypted: bool,
}

/// The names that containers can resolve, by network.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Zone {
    /// For each container ID: the numbers of the container's networks, and whether the container can resolve only names
    /// of the cluster.
    pub containers: BTreeMap<String, (Vec<u32>, bool)>,
    /// The addresses of each name. Names are in lower case.
    pub names: BTreeMap<(u32, String), Vec<IpAddr>>,
    /// The name of each network in lower case. `web.back` leads to `web` in the network `back`.
    pub network_names: BTreeMap<u32, String>,
    /// Names for which one container gets other addresses than the other containers in its networks. The key consists
    /// of the container's ID and the name.
    pub overrides: BTreeMap<(String, String), Vec<IpAddr>>,
    /// The name for each address, for reverse lookups, with the number of the network. Only containers of that network
    /// get the name.
    pub reverse: BTreeMap<IpAddr, (u32, String)>,
    /// SRV records (RFC 2782): the targets and ports of names such as `_http._tcp.web`, in lower case.
    pub srv: BTreeMap<(u32, String), Vec<(String, u16)>>,
}

/// The keys that only one of two maps has, or whose values differ.
pub(crate) fn differing_keys<'a, K: Ord + Clone, V: PartialEq>(
    one: &'a BTreeMap<K, V>,
    other: &'a BTreeMap<K, V>,
) -> impl Iterator<Item = K> + 'a {
    let (mut ones, mut others) = (one.iter().peekable(), other.iter().peekable());
    std::iter::from_fn(move || {
        loop {
            let order = match (ones.peek(), others.peek()) {
                (None, None) => return None,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((a, _)), Some((b, _))) => a.cmp(b),
            };
            match order {
                Ordering::Less => return ones.next().map(|(key, _)| key.clone()),
                Ordering::Greater => return others.next().map(|(key, _)| key.clone()),
                Ordering::Equal => {
                    let ((key, a), (_, b)) = ones.next().zip(others.next())?;
                    if a != b {
                        return Some(key.clone());
                    }
                }
            }
        }
    })
}
