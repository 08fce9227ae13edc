//! Computes the container network that this host needs, from the assignments and the state of this host's tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use model::assignment::{AssignmentSet, EarlierPort, Peer, ServiceEndpoints};
use model::object::{Network, Task};
use model::spec::{EndpointMode, PortSpec, Protocol};
use model::task_state::TaskState;
use model::{NetworkId, NodeId, ServiceId, TaskId};

use crate::listening::{closed_ports, udp_servers};
use crate::network_access::{NetworkPolicy, canary_shares, first_ipv4, keep_policy, policy};
use crate::stack_names::{ScopeClients, StackNames, has_hostnames, visited};
use crate::task_names::{ServiceName, TaskNames, tasks_by_alias};

/// The inner numbers of ports are the upper half of all ports, because the rules of the host treat some lower ones specially.
const INNER_PORTS: u16 = 1 << 15;

/// The container network that this host needs. The crate `agent-worker` translates it for the data plane. Tasks and
/// services have IPv4 and IPv6 addresses; hosts have only IPv4 addresses.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WantedNetwork {
    /// Addresses of the containers on this host.
    pub endpoints: BTreeMap<IpAddr, LocalAddress>,
    /// Virtual address of a service → number of its network, and the task addresses that receive the connections. They
    /// are IPv6 addresses if the virtual address is one, and otherwise IPv4 addresses.
    pub vips: BTreeMap<IpAddr, (u32, Vec<IpAddr>)>,
    /// Mapped ports. Each has an entry for the virtual address, and one for each backend with the port at which that backend listens.
    pub mapped_ports: BTreeMap<(IpAddr, Protocol, u16), u16>,
    /// Addresses of tasks, each with a declared port on which the task has not listened.
    pub closed_ports: BTreeSet<(IpAddr, Protocol, u16)>,
    /// Virtual address and port → addresses and ports of the tasks that listen, if only some do.
    pub narrowed_ports: BTreeMap<(IpAddr, Protocol, u16), Vec<(IpAddr, u16)>>,
    /// Addresses of the tasks of services with a declared UDP port.
    pub udp_servers: BTreeSet<IpAddr>,
    /// Published port → addresses and ports of the tasks that receive the connections.
    pub ports: BTreeMap<(Protocol, u16), Vec<(IpAddr, u16)>>,
    /// Published ports that use the PROXY protocol, which tells a task the address of its client → addresses and ports
    /// of the tasks. These are always IPv4 addresses, also for IPv6 clients.
    pub proxied: BTreeMap<(Protocol, u16), Vec<(IpAddr, u16)>>,
    /// Published ports that are open on only one address of the host → this address.
    pub bound: BTreeMap<(Protocol, u16), IpAddr>,
    /// Keys of `ports` that are only used inside the host → the address and port at which clients reach them. So one port can lead to
    /// another container at each address of the host.
    pub inner_ports: BTreeMap<(Protocol, u16), SocketAddr>,
    /// Published ports that are open at all IPv4 addresses of the host, and at no other.
    pub only_ipv4: BTreeSet<(Protocol, u16)>,
    /// Addresses and ports of this host's tasks to which other hosts may send the connections of a published port.
    pub published: BTreeSet<(IpAddr, Protocol, u16)>,
    /// Task → numbers of its networks, and whether all of them are internal. The DNS server uses this to choose its
    /// answers to the task.
    pub dns_clients: BTreeMap<TaskId, (Vec<u32>, bool)>,
    /// Network number and DNS name → IPv4 and IPv6 addresses.
    pub names: BTreeMap<(u32, String), Vec<IpAddr>>,
    /// Task and DNS name → addresses, for names that mean other addresses for this task than for the other tasks.
    pub names_for_task: BTreeMap<(TaskId, String), Vec<IpAddr>>,
    /// Number of a network → its name in lower case. `web.back` leads to `web` in the network `back`.
    pub network_names: BTreeMap<u32, String>,
    /// Address → number of its network and its DNS name, for reverse lookups.
    pub reverse: BTreeMap<IpAddr, (u32, String)>,
    /// Network number and name of a service port, such as `_http._tcp.web` → names and ports for its SRV records (RFC
    /// 2782).
    pub srv_records: BTreeMap<(u32, String), Vec<(String, u16)>>,
    /// Address of this host. `None` until a manager has sent it.
    pub own: Option<Ipv4Addr>,
    /// UDP port of the plain networks between the hosts; `None`: the default one.
    pub data_path_port: Option<u16>,
    /// Addresses of all hosts of the cluster.
    pub hosts: BTreeSet<Ipv4Addr>,
    /// Host address → public key for encrypted networks. Hosts that cannot encrypt are missing.
    pub keys: BTreeMap<Ipv4Addr, [u8; 32]>,
    /// Addresses of tasks on other hosts.
    pub remote: BTreeMap<IpAddr, RemoteAddress>,
    /// Subnets of the networks on this host: address and prefix length.
    pub subnets: BTreeSet<(IpAddr, u8)>,
    /// Nodes without an IPv4 address, and the address that each one has instead. This host cannot reach the containers
    /// on these nodes.
    pub without_ipv4: BTreeMap<NodeId, String>,
    /// Whether a task of this host is in an encrypted network, or will be. Then other hosts may send it encrypted
    /// packets at any time.
    pub encrypts: bool,
    /// Addresses of containers of this host to which programs of the host can connect.
    pub open_to_host: BTreeSet<IpAddr>,
    /// The addresses in `endpoints` to which no other container can connect.
    pub isolated: BTreeSet<IpAddr>,
    /// The addresses in `endpoints` that stay the source of packets which leave the host.
    pub unmasqueraded: BTreeSet<IpAddr>,
    /// The exceptions from `subnets`: an address in `endpoints`, the first address of a range that it looks for outside the cluster, and
    /// the first address behind that range.
    pub outside: BTreeSet<[Ipv4Addr; 3]>,
    /// Pairs of an address in `endpoints` and a metadata service that it may ask.
    pub metadata: BTreeSet<(IpAddr, IpAddr)>,
    /// Gateways of the networks of this host, which are addresses of the host.
    pub gateways: BTreeSet<IpAddr>,
    /// Ports on which the nodes of the cluster serve their own API. Containers must not connect to them.
    pub node_ports: BTreeSet<u16>,
    /// Addresses of the hosts that can answer probes over the container networks.
    pub answering: BTreeSet<Ipv4Addr>,
    /// Nodes that have tasks in encrypted networks, but cannot encrypt. This host sends no packets to these tasks.
    pub without_key: BTreeSet<NodeId>,
    /// Addresses of tasks that get no new connections, because their host has just become silent. Their clients stay.
    pub silent: BTreeSet<IpAddr>,
    /// Addresses of canaries → the share of the connections, in per cent, that the canaries of their service get together.
    pub canaries: BTreeMap<IpAddr, u32>,
    /// Which services may connect to the services that have `allow_from`.
    pub policy: NetworkPolicy,
    /// Addresses of this host's tasks to which the proxies of other hosts may connect.
    pub routed: BTreeSet<Ipv4Addr>,
    /// Addresses of all hosts, if this host knows a service with routes. Their proxies connect to tasks and to each other's hosts.
    pub proxy_hosts: BTreeSet<Ipv4Addr>,
    /// The other hosts to whose tasks the proxy of this host connects, each with whether the packets are encrypted.
    pub routed_paths: BTreeSet<(Ipv4Addr, bool)>,
}

/// Properties of an address that belongs to a container of this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalAddress {
    /// Number of the network that contains the address. Zero if this host does not know the network.
    pub network: u32,
    /// Whether the network is internal, so that its containers cannot reach addresses outside of it.
    pub internal: bool,
    /// Whether other hosts must encrypt packets to this address.
    pub encrypted: bool,
}

/// Properties of an address that belongs to a task on another host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemoteAddress {
    /// Number of the network that contains the address. Zero if this host has no task in that network.
    pub network: u32,
    /// Address of the host on which the task runs.
    pub host: Ipv4Addr,
    /// Whether packets to this address must be encrypted.
    pub encrypted: bool,
}

/// The subnets of a network: address and prefix length.
pub fn subnets(network: &Network) -> Vec<(IpAddr, u8)> {
    let subnets = network.subnets.iter();
    subnets.map(|s| (s.network(), s.prefix_len())).collect()
}

/// Whether the managers replaced a task because its host was disconnected for too long. The host stops the task when it
/// receives this state.
fn is_orphaned(task: &Task) -> bool {
    task.status.state == TaskState::Orphaned
}

/// Addresses of orphaned tasks on this host that now belong to tasks on other hosts.
fn reassigned_addresses(set: &AssignmentSet, node: NodeId) -> BTreeSet<IpAddr> {
    if !set.tasks.values().any(|t| is_orphaned(t)) {
        return BTreeSet::new();
    }
    let live = set.services.values().filter(|s| !s.gone);
    let tasks = live.flat_map(|s| s.tasks());
    let others = tasks.filter(|t| t.node != Some(node) && !set.tasks.contains_key(&t.task));
    others
        .flat_map(|t| t.addresses.iter().map(|(_, address)| *address))
        .collect()
}

/// Computes the container network that `node` needs. `attached` contains its tasks with a network namespace, and
/// `serving` those of them that receive connections.
pub fn wanted_network(
    set: &AssignmentSet,
    node: NodeId,
    attached: &BTreeSet<TaskId>,
    serving: &BTreeSet<TaskId>,
) -> WantedNetwork {
    // The node confirms its assignments when this network is in effect, which can be before the worker of a task withdraws it.
    let is_wanted = |id: &TaskId| set.tasks.get(id).is_none_or(|task| task.desired.is_live());
    let serving = &BTreeSet::from_iter(serving.iter().copied().filter(is_wanted));
    let mut net = WantedNetwork {
        own: set.peers.get(&node).and_then(|peer| host(&peer.address)),
        data_path_port: set.peers.values().find_map(|peer| peer.data_path_port),
        subnets: (set.networks.values()).flat_map(|n| subnets(n)).collect(),
        without_ipv4: peers_without_ipv4(&set.peers),
        network_names: (set.networks.values())
            .map(|n| (n.vni, n.spec.name.to_ascii_lowercase()))
            .collect(),
        node_ports: (set.peers.values())
            .filter_map(|peer| Some(peer.address.parse::<SocketAddr>().ok()?.port()))
            .collect(),
        ..WantedNetwork::default()
    };
    let number = |id: &NetworkId| set.networks.get(id).map_or(0, |n| n.vni);
    let internal = |id: &NetworkId| set.networks.get(id).is_some_and(|n| n.spec.internal);
    // The task's own spec tells whether a network is encrypted, even if the network was removed.
    let encrypted =
        |task: &Task, id: &NetworkId| task.spec.networks.iter().any(|n| n.network == *id && n.encrypted);
    net.encrypts = set
        .tasks
        .values()
        .any(|t| t.spec.networks.iter().any(|n| n.encrypted));
    let elsewhere = reassigned_addresses(set, node);
    for task in set.tasks.values().filter(|t| attached.contains(&t.id)) {
        let mut client = (Vec::new(), true);
        let own = (task.addresses.iter()).filter(|(_, a)| !(is_orphaned(task) && elsewhere.contains(a)));
        for (network, address) in own {
            let here = LocalAddress {
                network: number(network),
                internal: internal(network),
                encrypted: encrypted(task, network),
            };
            net.endpoints.insert(*address, here);
            // A task may have addresses of both families in one network. The number zero means a network that this host
            // does not know: a task in a removed network does not learn names of other such networks.
            if here.network != 0 && !client.0.contains(&here.network) {
                client.0.push(here.network);
            }
            client.1 &= here.internal;
            net.name(here.network, &task.name(), task.container_name(), *address);
        }
        // If a task has its own DNS servers, the DNS server forwards its queries from the network of the task. An internal
        // network cannot reach them.
        client.1 &= task.spec.container.dns.upstream().next().is_none();
        net.dns_clients.insert(task.id, client);
    }
    let here = || {
        set.tasks
            .values()
            .filter(|t| attached.contains(&t.id))
            .map(|t| &**t)
    };
    let mut near = TaskNames::of(set, here());
    let index = ServiceIndex::of(set);
    for service in set.services.values() {
        let called = add_service(&mut net, (set, &index), service, serving, &number);
        near.add(service.id, &service.stack, &called);
        let own = index
            .tasks(service.id)
            .iter()
            .filter(|t| attached.contains(&t.id));
        let earlier = earlier(service);
        for task in own {
            for port in &service.ports {
                let target = target(&earlier, task.id, port);
                let led =
                    published_addresses(&task.addresses).map(|address| (address, port.protocol, target));
                net.published.extend(led);
            }
        }
    }
    for task in set.tasks.values().filter(|t| serving.contains(&t.id)) {
        for port in &task.host_ports {
            let led = published_addresses(&task.addresses).map(|address| (address, port.target));
            publish(&mut net, port, led);
        }
    }
    // A port may have been published before a node used it for its API. The node keeps the port.
    for port in &net.node_ports {
        net.ports.remove(&(Protocol::Tcp, *port));
        net.bound.remove(&(Protocol::Tcp, *port));
    }
    add_remote(&mut net, set, node, &number);
    let hostnames = hostnames(&net, set, serving, &number);
    for (name, addresses) in hostnames {
        // Services often have their own name as host name. That name leads to the service.
        net.names.entry(name).or_insert(addresses);
    }
    crate::container_names::add(set, &mut net.names, &mut near);
    for task in here() {
        let networks = net
            .dns_clients
            .get(&task.id)
            .map_or(&[][..], |(networks, _)| networks);
        let names = near.for_task(set, task, networks, &net.names);
        net.names_for_task.extend(
            names
                .into_iter()
                .map(|(name, addresses)| ((task.id, name), addresses)),
        );
    }
    add_stack_names(&mut net, set, StackNames::of(set, serving));
    leave_out_ipv6(&mut net);
    add_routed(&mut net, set, node, attached);
    net.policy = policy(set, || owners(&net, set, attached));
    net.metadata = metadata_grants(&net, set, attached);
    net.canaries = canary_shares(set);
    net.closed_ports = closed_ports(set, serving);
    net.udp_servers = udp_servers(set);
    net
}

/// Lets each task ask the scopes of its stack before its networks, and the scope for visitors in place of a network that it visits.
fn add_stack_names(net: &mut WantedNetwork, set: &AssignmentSet, own: StackNames<'_>) {
    // The name server would go on to the next network for a name without addresses, and might find another stack there.
    let mut contested: BTreeMap<u32, Vec<(&String, &Vec<IpAddr>)>> = BTreeMap::new();
    if !own.names.is_empty() {
        let known = net
            .names
            .keys()
            .filter(|(n, _)| net.network_names.contains_key(n));
        let taken: BTreeSet<&String> = known.map(|(_, name)| name).collect();
        for ((scope, name), addresses) in own.names.iter().filter(|(key, _)| taken.contains(&key.1)) {
            contested.entry(*scope).or_default().push((name, addresses));
        }
    }
    for (id, (networks, _)) in &mut net.dns_clients {
        let Some(service) = set.tasks.get(id).and_then(|t| set.services.get(&t.service)) else {
            continue;
        };
        for network in service
            .networks
            .iter()
            .filter_map(|n| set.networks.get(&n.network))
        {
            if let Some(stack) = visited(set, service, network.id)
                && let Some(at) = networks.iter().position(|n| *n == network.vni)
            {
                networks.remove(at);
                networks.extend(own.scope(stack, network.vni, ScopeClients::Visitors));
            }
        }
        let scopes: Vec<u32> = networks
            .iter()
            .filter_map(|n| own.scope(&service.stack, *n, ScopeClients::Members))
            .collect();
        for scope in scopes.into_iter().rev() {
            networks.insert(0, scope);
            for &(name, addresses) in contested.get(&scope).into_iter().flatten() {
                net.names_for_task.insert((*id, name.clone()), addresses.clone());
            }
        }
    }
    for (address, name) in own.reverse {
        if let Some((_, known)) = net.reverse.get_mut(&address) {
            *known = name;
        }
    }
    net.vips.extend(own.vips);
    net.names.extend(own.names);
    net.srv_records.extend(own.srv_records);
}

/// Opens the tasks of this host that are behind routes to the proxies of all hosts, and notes the paths that this host's proxy uses.
fn add_routed(net: &mut WantedNetwork, set: &AssignmentSet, node: NodeId, attached: &BTreeSet<TaskId>) {
    let routed = || set.services.values().filter(|s| s.access.is_behind_proxy());
    if routed().next().is_none() {
        return;
    }
    net.proxy_hosts.clone_from(&net.hosts);
    let is_routed = |t: &Task| {
        set.services
            .get(&t.service)
            .is_some_and(|s| s.access.is_behind_proxy())
    };
    let here = set
        .tasks
        .values()
        .filter(|t| attached.contains(&t.id) && is_routed(t));
    net.routed = here.filter_map(|task| first_ipv4(&task.addresses)).collect();
    for task in routed().filter(|_| set.ingress.is_some()).flat_map(|s| s.tasks()) {
        let path = match first_ipv4(&task.addresses) {
            Some(address) => net
                .remote
                .get(&address.into())
                .map(|there| (there.host, there.encrypted)),
            None => (task.node.filter(|other| *other != node))
                .and_then(|other| host(&set.peers.get(&other)?.address))
                .map(|host| (host, false)),
        };
        net.routed_paths.extend(path);
    }
}

/// The addresses of this host's tasks, each with a metadata service that it may ask.
fn metadata_grants(
    net: &WantedNetwork,
    set: &AssignmentSet,
    attached: &BTreeSet<TaskId>,
) -> BTreeSet<(IpAddr, IpAddr)> {
    let mut grants = BTreeSet::new();
    if set
        .services
        .values()
        .all(|s| s.access.metadata_addresses.is_empty())
    {
        return grants;
    }
    for (address, service) in owners(net, set, attached) {
        if let Some(service) = set
            .services
            .get(&service)
            .filter(|_| net.endpoints.contains_key(&address))
        {
            grants.extend(
                service
                    .access
                    .metadata_addresses
                    .iter()
                    .map(|server| (address, *server)),
            );
        }
    }
    grants
}

/// The service of each task address in the networks of this host. If two tasks have an address, a task of this host takes
/// precedence, and then a task of a service that still exists.
fn owners(
    net: &WantedNetwork,
    set: &AssignmentSet,
    attached: &BTreeSet<TaskId>,
) -> BTreeMap<IpAddr, ServiceId> {
    let mut owners = BTreeMap::new();
    let (gone, live): (Vec<_>, Vec<_>) = set.services.values().partition(|s| s.gone);
    for service in gone.into_iter().chain(live) {
        let addresses = service
            .tasks()
            .flat_map(|t| &t.addresses)
            .map(|(_, address)| *address);
        let near = addresses.filter(|a| net.remote.get(a).is_some_and(|there| there.network != 0));
        owners.extend(near.map(|address| (address, service.id)));
    }
    let (orphaned, others): (Vec<_>, Vec<_>) = set.tasks.values().partition(|t| is_orphaned(t));
    for task in orphaned
        .into_iter()
        .chain(others)
        .filter(|t| attached.contains(&t.id))
    {
        let own = task
            .addresses
            .iter()
            .filter(|(_, a)| net.endpoints.contains_key(a));
        owners.extend(own.map(|(_, address)| (*address, task.service)));
    }
    owners
}

/// Removes the IPv6 addresses of tasks on hosts without IPv6. The cluster assigns such addresses, but these hosts do
/// not use them. A host without IPv6 is recognized because it cannot answer probes.
fn leave_out_ipv6(net: &mut WantedNetwork) {
    let has_ipv6 = |there: &RemoteAddress| net.answering.contains(&there.host);
    let without: BTreeSet<IpAddr> = (net.remote.iter())
        .filter(|(address, there)| address.is_ipv6() && !has_ipv6(there))
        .map(|(address, _)| *address)
        .collect();
    if without.is_empty() {
        return;
    }
    net.remote.retain(|address, _| !without.contains(address));
    let mut nowhere = without.clone();
    for (vip, (_, behind)) in &mut net.vips {
        let had = !behind.is_empty();
        behind.retain(|address| !without.contains(address));
        // Clients of this name continue with IPv4.
        if had && behind.is_empty() {
            nowhere.insert(*vip);
        }
    }
    for addresses in net.names.values_mut().chain(net.names_for_task.values_mut()) {
        addresses.retain(|address| !nowhere.contains(address));
    }
    for behind in net.ports.values_mut() {
        behind.retain(|(address, _)| !without.contains(address));
    }
}

/// Keeps networks and services that the managers have removed in the new assignments, as long as tasks of this host
/// need them.
pub fn keep_removed(old: &AssignmentSet, new: &mut AssignmentSet) {
    keep_networks(old, new);
    keep_virtual_addresses(old, new);
    keep_stack_names(old, new);
    keep_policy(old, new);
}

/// Lets the tasks of a removed service use the names of their stack while they end, and keeps its own names and ports.
fn keep_stack_names(old: &AssignmentSet, new: &mut AssignmentSet) {
    for service in new
        .services
        .values_mut()
        .filter(|s| s.gone && s.access.discovery.is_empty())
    {
        if let Some(known) = old
            .services
            .get(&service.id)
            .filter(|s| !s.access.discovery.is_empty())
        {
            let kept = Arc::make_mut(service);
            kept.stack.clone_from(&known.stack);
            kept.access.discovery.clone_from(&known.access.discovery);
        }
    }
}

/// Keeps the virtual addresses of removed services until the tasks that need them have ended, because clients remember
/// these addresses. An address that already belongs to another service or task is not kept.
fn keep_virtual_addresses(old: &AssignmentSet, new: &mut AssignmentSet) {
    let vips = |s: &ServiceEndpoints| -> BTreeSet<IpAddr> {
        s.networks.iter().flat_map(|n| n.vips.iter().copied()).collect()
    };
    let had = |s: &&Arc<ServiceEndpoints>| s.gone && !s.networks.is_empty() && vips(s).is_empty();
    let removed: Vec<Arc<ServiceEndpoints>> = new.services.values().filter(had).cloned().collect();
    if removed.is_empty() {
        return;
    }
    let tasks = new.services.values().flat_map(|s| s.tasks());
    let taken: BTreeSet<IpAddr> = (new.services.values().flat_map(|s| vips(s)))
        .chain(tasks.flat_map(|t| t.addresses.iter().map(|(_, address)| *address)))
        .collect();
    for service in removed {
        let Some(known) = old.services.get(&service.id) else {
            continue;
        };
        let mut kept = ServiceEndpoints {
            mode: known.mode,
            ..(*service).clone()
        };
        for network in &mut kept.networks {
            let before = known.networks.iter().find(|n| n.network == network.network);
            let before = before.into_iter().flat_map(|n| &n.vips);
            network.vips.extend(before.filter(|vip| !taken.contains(vip)));
        }
        new.services.insert(service.id, Arc::new(kept));
    }
}

/// Keeps a removed network until its tasks on this host have ended. Until then, it remains separated from the other
/// networks and, if it is internal, from addresses outside of it. If another network already has the same number, the
/// removed network gets the number zero.
fn keep_networks(old: &AssignmentSet, new: &mut AssignmentSet) {
    let live = (new.tasks.values()).filter(|t| !t.status.state.is_terminal() || is_orphaned(t));
    let of_tasks = live.flat_map(|t| t.addresses.iter().map(|(network, _)| *network));
    let gone: BTreeSet<NetworkId> = of_tasks.filter(|id| !new.networks.contains_key(id)).collect();
    for id in gone {
        let Some(known) = old.networks.get(&id) else {
            continue;
        };
        let taken = new.networks.values().any(|n| n.vni == known.vni);
        let kept = if taken {
            Arc::new(Network {
                vni: 0,
                ..(**known).clone()
            })
        } else {
            known.clone()
        };
        new.networks.insert(id, kept);
    }
}

/// Tasks with a network namespace that are in a network whose subnets have changed.
pub fn tasks_in_grown_networks(
    old: &AssignmentSet,
    new: &AssignmentSet,
    attached: &BTreeSet<TaskId>,
) -> Vec<TaskId> {
    let grew = |id: &NetworkId| {
        let (old, new) = (old.networks.get(id), new.networks.get(id));
        old.zip(new).is_some_and(|(old, new)| old.subnets != new.subnets)
    };
    let here = new.tasks.values().filter(|t| attached.contains(&t.id));
    let concerned = here.filter(|t| t.addresses.iter().any(|(network, _)| grew(network)));
    concerned.map(|t| t.id).collect()
}

/// The ID of each node by its IPv4 address.
pub fn nodes_by_address(peers: &BTreeMap<NodeId, Peer>) -> BTreeMap<Ipv4Addr, NodeId> {
    peers
        .iter()
        .filter_map(|(id, peer)| Some((host(&peer.address)?, *id)))
        .collect()
}

/// Nodes without an IPv4 address, and the address that each one has instead.
pub fn peers_without_ipv4(peers: &BTreeMap<NodeId, Peer>) -> BTreeMap<NodeId, String> {
    let those = peers.iter().filter(|(_, peer)| host(&peer.address).is_none());
    those.map(|(id, peer)| (*id, peer.address.clone())).collect()
}

/// The IPv4 address in a text such as `10.0.0.1:2377`.
fn host(address: &str) -> Option<Ipv4Addr> {
    match address.parse::<SocketAddr>().ok()?.ip() {
        IpAddr::V4(ip) if !(ip.is_unspecified() || ip.is_multicast() || ip.is_broadcast()) => Some(ip),
        IpAddr::V4(_) | IpAddr::V6(_) => None,
    }
}

/// Adds the tasks on other hosts: their addresses if a network of this host, a published port or a route needs them, and
/// their names if this host has a task in their network.
fn add_remote(
    net: &mut WantedNetwork,
    set: &AssignmentSet,
    node: NodeId,
    number: &dyn Fn(&NetworkId) -> u32,
) {
    let hosts: BTreeMap<NodeId, Ipv4Addr> = (set.peers.iter())
        .filter_map(|(id, peer)| Some((*id, host(&peer.address)?)))
        .collect();
    net.hosts = hosts.values().copied().collect();
    let answers = set.peers.iter().filter(|(_, peer)| peer.answers);
    net.answering = answers.filter_map(|(id, _)| hosts.get(id).copied()).collect();
    net.keys = (set.peers.iter())
        .filter_map(|(id, peer)| Some((*hosts.get(id)?, peer.key?.0)))
        .collect();
    let tasks = set
        .services
        .values()
        .flat_map(|s| s.tasks().map(move |task| (task, s)));
    for (task, service) in tasks {
        let published = !service.ports.is_empty() || service.access.is_behind_proxy();
        let Some(host) = task.node.filter(|n| *n != node).and_then(|n| hosts.get(&n)) else {
            continue;
        };
        for (network, address) in &task.addresses {
            let near = set.networks.contains_key(network);
            let here = number(network);
            let there = RemoteAddress {
                network: here,
                host: *host,
                encrypted: service.encrypted.contains(network),
            };
            if there.encrypted && !net.keys.contains_key(host) {
                net.without_key.extend(task.node);
            }
            if service.gone {
                // Clients may still have connections to this task. A live task with the same address takes precedence.
                net.remote.entry(*address).or_insert(there);
            } else if near || published {
                net.remote.insert(*address, there);
            }
            if near {
                let container = format!("{}.{}", task.name, task.task);
                net.name(here, &task.name, container, *address);
            }
        }
    }
}

/// The host names in the specs of all tasks, by network. If several tasks have the same host name, it leads to those that receive connections.
fn hostnames(
    net: &WantedNetwork,
    set: &AssignmentSet,
    serving: &BTreeSet<TaskId>,
    number: &dyn Fn(&NetworkId) -> u32,
) -> BTreeMap<(u32, String), Vec<IpAddr>> {
    let mut ready: BTreeMap<(u32, String), Vec<IpAddr>> = BTreeMap::new();
    let mut others = ready.clone();
    for service in set.services.values() {
        // The other tasks of a removed service are ending.
        let ending = if service.gone { &[][..] } else { &service.others };
        let backends = service.backends.iter().map(|task| (task, true));
        let all = backends.chain(ending.iter().map(|task| (task, false)));
        for (task, is_ready) in all.filter(|(task, _)| !task.hostname.is_empty()) {
            // This host knows its own tasks better than the manager does.
            let own = set.tasks.get(&task.task);
            let is_ready = own.map_or(is_ready, |own| serving.contains(&own.id));
            let names = if is_ready { &mut ready } else { &mut others };
            let hostname = task.hostname.to_ascii_lowercase();
            let addresses = task
                .addresses
                .iter()
                .filter(|(id, _)| has_hostnames(set, service, *id));
            for (network, address) in
                addresses.filter(|(_, a)| own.is_none() || net.endpoints.contains_key(a))
            {
                let name = (number(network), hostname.clone());
                names.entry(name).or_default().push(*address);
            }
        }
    }
    for (name, addresses) in others {
        ready.entry(name).or_insert(addresses);
    }
    ready
}

impl WantedNetwork {
    /// Adds the DNS name of a task, and the name of its container for reverse lookups.
    fn name(&mut self, network: u32, task: &str, container: String, address: IpAddr) {
        let name = (network, task.to_ascii_lowercase());
        self.names.entry(name).or_default().push(address);
        self.reverse.insert(address, (network, container));
    }
}

/// The addresses of a task for clients outside of the container networks: its first IPv4 address and its first IPv6
/// address.
fn published_addresses(addresses: &[(NetworkId, IpAddr)]) -> impl Iterator<Item = IpAddr> + '_ {
    let first = |is: fn(&IpAddr) -> bool| addresses.iter().map(|(_, a)| *a).find(is);
    first(IpAddr::is_ipv4).into_iter().chain(first(IpAddr::is_ipv6))
}

/// Tasks that still listen on the ports of an earlier version of the service.
fn earlier(service: &ServiceEndpoints) -> BTreeMap<TaskId, &[EarlierPort]> {
    let all = service.tasks();
    let those = all.filter(|b| !b.earlier.is_empty());
    those.map(|b| (b.task, b.earlier.as_slice())).collect()
}

/// The port on which a task listens for the connections to a published port.
fn target(earlier: &BTreeMap<TaskId, &[EarlierPort]>, task: TaskId, port: &PortSpec) -> u16 {
    let own = earlier.get(&task).into_iter().copied().flatten();
    let is = |e: &&EarlierPort| {
        !e.is_virtual
            && (e.protocol, e.published) == (port.protocol, port.published)
            && (e.address.is_none() || e.address == port.own_address())
    };
    own.into_iter().find(is).map_or(port.target, |e| e.target)
}

/// Adds the ports of the virtual addresses of one network for which one of the tasks `behind` them listens at another port.
fn map_ports(net: &mut WantedNetwork, service: &ServiceEndpoints, vips: &[IpAddr], behind: &[IpAddr]) {
    for port in service.access.discovery.virtual_ports() {
        let is_it =
            |e: &&EarlierPort| e.is_virtual && (e.protocol, e.published) == (port.protocol, port.port);
        let mut moved: BTreeMap<IpAddr, u16> = BTreeMap::new();
        for task in service.tasks() {
            if let Some(was) = task.earlier.iter().find(is_it) {
                moved.extend(task.addresses.iter().map(|(_, address)| (*address, was.target)));
            }
        }
        if port.port != port.target || !moved.is_empty() {
            for address in vips.iter().chain(behind) {
                let target = moved.get(address).copied().unwrap_or(port.target);
                net.mapped_ports
                    .insert((*address, port.protocol, port.port), target);
            }
        }
    }
}

/// Adds a published port, even if no task can receive its connections. If the port is open on only one address of the
/// host, its connections go to task addresses of the same IP version. With the PROXY protocol, they always go to IPv4
/// addresses.
pub(crate) fn publish(
    net: &mut WantedNetwork,
    port: &PortSpec,
    behind_it: impl Iterator<Item = (IpAddr, u16)>,
) {
    let place = (port.protocol, port.published);
    leave_inner_port(net, place);
    let is_second = |own: &IpAddr| net.bound.get(&place).is_some_and(|first| first != own);
    match port.own_address().filter(is_second) {
        // The port of a node's API stays closed at all addresses.
        Some(_) if port.protocol == Protocol::Tcp && net.node_ports.contains(&port.published) => {}
        Some(address) => publish_at(net, port, address, behind_it),
        None => {
            add_backends(net, place, port, behind_it);
            net.bound
                .extend(port.own_address().map(|address| (place, address)));
        }
    }
}

/// Adds a published port at one address of the host, and leaves its number free at the other addresses.
pub(crate) fn publish_at(
    net: &mut WantedNetwork,
    port: &PortSpec,
    address: IpAddr,
    behind_it: impl Iterator<Item = (IpAddr, u16)>,
) {
    let outer = SocketAddr::new(address, port.published);
    if let Some(place) = inner_port(net, port.protocol, outer) {
        add_backends(net, place, port, behind_it);
        net.inner_ports.insert(place, outer);
    }
}

/// Chooses the number that stands for a port at one address. The search begins at a number that depends only on `outer`, so that other
/// ports rarely change the result.
fn inner_port(net: &WantedNetwork, protocol: Protocol, outer: SocketAddr) -> Option<(Protocol, u16)> {
    let address = match outer.ip() {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    };
    let mix = |sum: u16, part: u16| sum.wrapping_mul(40_503).wrapping_add(part);
    let first = mix(address.segments().into_iter().fold(0, mix), outer.port());
    let mut all = (0..INNER_PORTS).map(|step| (protocol, first.wrapping_add(step) | INNER_PORTS));
    let is_free =
        |place: &(Protocol, u16)| !net.ports.contains_key(place) && !net.node_ports.contains(&place.1);
    all.find(|place| is_free(place) || net.inner_ports.get(place) == Some(&outer))
}

/// Gives an inner port another number, because a published port needs this one.
fn leave_inner_port(net: &mut WantedNetwork, place: (Protocol, u16)) {
    let Some(outer) = net.inner_ports.remove(&place) else {
        return;
    };
    let new = inner_port(net, place.0, outer);
    for backends in [&mut net.ports, &mut net.proxied] {
        let behind = backends.remove(&place);
        backends.extend(new.zip(behind));
    }
    net.inner_ports.extend(new.map(|new| (new, outer)));
}

/// Adds the tasks that receive the connections of a port. `place` is its number in the dataplane.
fn add_backends(
    net: &mut WantedNetwork,
    place: (Protocol, u16),
    port: &PortSpec,
    behind_it: impl Iterator<Item = (IpAddr, u16)>,
) {
    let behind_it: Vec<(IpAddr, u16)> = behind_it.collect();
    let has_ipv6 = behind_it.iter().any(|(address, _)| address.is_ipv6());
    // Without an IPv6 address behind it, a port at `::` is open at all addresses, so that IPv6 clients reach it as well.
    let is_open_to_all = |ip: &IpAddr| *ip == Ipv6Addr::UNSPECIFIED && !has_ipv6;
    let host_ip: Option<IpAddr> = port.host_ip.parse().ok().filter(|ip| !is_open_to_all(ip));
    let is_new = !net.ports.contains_key(&place);
    if host_ip != Some(Ipv4Addr::UNSPECIFIED.into()) {
        net.only_ipv4.remove(&place);
    } else if is_new {
        net.only_ipv4.insert(place);
    }
    let behind = net.ports.entry(place).or_default();
    let mut proxied = port.proxy.then(|| net.proxied.entry(place).or_default());
    for (address, target) in behind_it {
        let fits = host_ip.is_none_or(|host| host.is_ipv4() == address.is_ipv4());
        if fits && (is_new || !behind.contains(&(address, target))) {
            behind.push((address, target));
        }
        if let Some(proxied) = proxied.as_mut().filter(|_| address.is_ipv4()) {
            proxied.push((address, target));
        }
    }
}

/// Whether a container with these exposed or published ports has a name server of its own, such as Pi-hole or CoreDNS.
pub fn has_name_server(ports: impl IntoIterator<Item = (Protocol, u16)>) -> bool {
    ports.into_iter().any(|(_, port)| port == 53)
}

/// A task that receives connections: its ID, name and addresses.
type ServingTask<'a> = (TaskId, String, &'a [(NetworkId, IpAddr)]);

/// What each service looks up, so that none searches all tasks or all other services.
#[derive(Default)]
struct ServiceIndex<'a> {
    tasks: BTreeMap<ServiceId, Vec<&'a Task>>,
    /// The names and aliases of the services that still exist, in lower case. Empty unless a removed service has names.
    live_names: BTreeSet<(NetworkId, String)>,
}

impl<'a> ServiceIndex<'a> {
    fn of(set: &'a AssignmentSet) -> Self {
        let mut index = Self::default();
        for task in set.tasks.values() {
            index.tasks.entry(task.service).or_default().push(task);
        }
        if set.services.values().any(|s| s.gone && !s.networks.is_empty()) {
            for service in set.services.values().filter(|s| !s.gone) {
                for network in &service.networks {
                    for name in network.aliases.iter().chain(Some(&service.name)) {
                        index
                            .live_names
                            .insert((network.network, name.to_ascii_lowercase()));
                    }
                }
            }
        }
        index
    }

    /// The tasks of a service on this host.
    fn tasks(&self, service: ServiceId) -> &[&'a Task] {
        self.tasks.get(&service).map_or(&[][..], Vec::as_slice)
    }
}

/// Adds the virtual addresses, DNS names and published ports of a service. Returns its DNS names.
fn add_service(
    net: &mut WantedNetwork,
    (set, index): (&AssignmentSet, &ServiceIndex<'_>),
    service: &ServiceEndpoints,
    serving: &BTreeSet<TaskId>,
    number: &dyn Fn(&NetworkId) -> u32,
) -> Vec<ServiceName> {
    let mut names = Vec::new();
    // This host knows its own tasks better than the manager does. The manager knows the tasks of other hosts better.
    let own = index.tasks(service.id).iter().filter(|t| serving.contains(&t.id));
    let others = (service.backends.iter()).filter(|b| !set.tasks.contains_key(&b.task));
    let earlier = earlier(service);
    let tasks: Vec<ServingTask<'_>> = own
        .map(|t| (t.id, t.name(), t.addresses.as_slice()))
        .chain(others.map(|b| (b.task, b.name.clone(), b.addresses.as_slice())))
        .collect();
    // Without a healthy task, the names and ports of a Compose service lead to its other tasks.
    let early = service.others.iter().filter(|b| b.is_early && tasks.is_empty());
    // Those of a renamed service lead to the tasks with the earlier name.
    let handovers = service.access.handovers.iter();
    let renamed = handovers
        .filter(|handover| handover.is_of_ports() && tasks.is_empty())
        .filter_map(|handover| set.services.get(&handover.from))
        .flat_map(|old| &old.backends)
        .filter(|b| !set.tasks.contains_key(&b.task) || serving.contains(&b.task));
    let early = early.chain(renamed).map(|b| (b.task, b.addresses.as_slice()));
    let reached: Vec<_> = early
        .chain(tasks.iter().map(|(id, _, list)| (*id, *list)))
        .collect();
    for network in &service.networks {
        let here = number(&network.network);
        let in_it = |(n, _): &(NetworkId, IpAddr)| *n == network.network;
        let behind: Vec<IpAddr> = (reached.iter().flat_map(|(_, list)| *list).filter(|t| in_it(t)))
            .map(|(_, address)| *address)
            .collect();
        let vips: &[IpAddr] = match service.mode {
            EndpointMode::Vip => &network.vips,
            EndpointMode::DnsRr => &[],
        };
        map_ports(net, service, vips, &behind);
        for vip in vips {
            let servers = behind.iter().copied().filter(|a| a.is_ipv4() == vip.is_ipv4());
            net.vips.insert(*vip, (here, servers.collect()));
            net.reverse.insert(*vip, (here, service.name.clone()));
        }
        // The service has joined this network, but none of its tasks has. Clients that share another network with them
        // use the addresses there.
        let none_yet = behind.is_empty() && !reached.is_empty();
        let direct = if vips.is_empty() || none_yet {
            behind.clone()
        } else {
            vips.to_vec()
        };
        let called = network.aliases.iter().chain(Some(&service.name));
        let called: BTreeSet<String> = called.map(|name| name.to_ascii_lowercase()).collect();
        // A new service with the same name gets the name, while tasks that need the removed service are ending.
        let is_another =
            |name: &String| service.gone && index.live_names.contains(&(network.network, name.clone()));
        for name in called.into_iter().filter(|name| !is_another(name)) {
            for port in service.ports.iter().filter(|p| !p.name.is_empty()) {
                let asked = format!("_{}._{}", port.name.to_ascii_lowercase(), port.protocol.as_str());
                let each = tasks.iter().filter(|(.., list)| list.iter().any(in_it));
                let each: Vec<(String, u16)> = each
                    .map(|(id, task, _)| (task.to_ascii_lowercase(), target(&earlier, *id, port)))
                    .collect();
                let direct = if vips.is_empty() {
                    each.clone()
                } else {
                    vec![(name.clone(), port.target)]
                };
                // Several services may share an alias.
                for (name, places) in [
                    (format!("{asked}.{name}"), direct),
                    (format!("{asked}.tasks.{name}"), each),
                ] {
                    net.srv_records.entry((here, name)).or_default().extend(places);
                }
            }
            names.extend(tasks_by_alias(service, &name, (network.network, here)));
            names.push((here, format!("tasks.{name}"), behind.clone()));
            names.push((here, name, direct.clone()));
        }
    }
    for (network, name, addresses) in &names {
        net.names
            .entry((*network, name.clone()))
            .or_default()
            .extend(addresses);
    }
    for port in &service.ports {
        let led = reached.iter().flat_map(|(id, list)| {
            let target = target(&earlier, *id, port);
            published_addresses(list).map(move |address| (address, target))
        });
        publish(net, port, led);
    }
    names
}

#[cfg(test)]
#[path = "network_tests.rs"]
mod tests;
