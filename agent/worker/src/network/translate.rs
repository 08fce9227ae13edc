//! Converts the wanted network, which `agent-core` computes, to the types of the crate `net`, which configures the
//! kernel.

use std::net::{IpAddr, SocketAddr};

use agent_core::host_network::{HostAddress, HostContainer};
use agent_core::network::{WantedNetwork, subnets};
use model::assignment::AssignmentSet;
use model::object::Task;
use model::{NetworkId, spec};
use net::{
    Access, Endpoint, EndpointAddress, EndpointConfig, Interface, Overlay, Protocol, Remote, Wanted, Zone,
};

/// The configuration of a task's network namespace: its addresses and name servers.
pub(super) fn endpoint(task: &Task, set: &AssignmentSet) -> EndpointConfig {
    let address = |(network, address): &(NetworkId, IpAddr)| {
        let network = set.networks.get(network);
        let mut subnets = network.map(|n| subnets(n)).unwrap_or_default();
        subnets.retain(|(subnet, _)| subnet.is_ipv4() == address.is_ipv4());
        EndpointAddress {
            address: *address,
            subnets,
            internal: network.is_some_and(|n| n.spec.internal),
            interface: Interface::default(),
        }
    };
    EndpointConfig {
        frees_dns_port: false,
        own_users: task.spec.own_users,
        mac: None,
        id: task.id.to_string(),
        addresses: task.addresses.iter().map(address).collect(),
        upstream: (task.spec.container.dns.upstream())
            .map(|server| (server, 53).into())
            .collect(),
    }
}

/// The configuration of the network namespace of a container that belongs to no service.
pub(super) fn host_endpoint(container: &HostContainer, upstream: Vec<SocketAddr>) -> EndpointConfig {
    let address = |a: &HostAddress| {
        let mut subnets = subnets(&a.network);
        subnets.retain(|(subnet, _)| subnet.is_ipv4() == a.address.is_ipv4());
        let options = container
            .interfaces
            .get(&a.network.id)
            .cloned()
            .unwrap_or_default();
        EndpointAddress {
            address: a.address,
            subnets,
            internal: a.network.spec.internal,
            interface: Interface {
                name: options.interface,
                sysctls: options.sysctls,
            },
        }
    };
    EndpointConfig {
        frees_dns_port: false,
        own_users: false,
        mac: container.mac,
        id: container.id.to_string(),
        addresses: container.addresses.iter().map(address).collect(),
        upstream,
    }
}

/// Converts the wanted network to the configuration that the kernel needs.
pub(super) fn translate(net: WantedNetwork, has_link: bool) -> Wanted {
    let protocol = |p: spec::Protocol| match p {
        spec::Protocol::Tcp => Some(Protocol::Tcp),
        spec::Protocol::Udp => Some(Protocol::Udp),
        spec::Protocol::Sctp => None,
    };
    Wanted {
        endpoints: net
            .endpoints
            .into_iter()
            .map(|(address, here)| {
                let endpoint = Endpoint {
                    network: here.network,
                    internal: here.internal,
                    encrypted: here.encrypted,
                };
                (address, endpoint)
            })
            .collect(),
        vips: net.vips,
        narrowed_ports: (net.narrowed_ports.into_iter())
            .filter_map(|((address, p, port), behind)| Some(((address, protocol(p)?, port), behind)))
            .collect(),
        udp_servers: net.udp_servers,
        mapped_ports: net
            .mapped_ports
            .into_iter()
            .filter_map(|((address, p, port), target)| Some(((address, protocol(p)?, port), target)))
            .collect(),
        ports: net
            .ports
            .into_iter()
            .filter_map(|((p, port), v)| Some(((protocol(p)?, port), v)))
            .collect(),
        proxied: (net.proxied.into_iter())
            .map(|((_, port), behind)| (port, behind))
            .collect(),
        guarded: net.node_ports,
        bound: (net.bound.into_iter())
            .filter_map(|((p, port), address)| Some(((protocol(p)?, port), address)))
            .collect(),
        inner_ports: (net.inner_ports.into_iter())
            .filter_map(|((p, port), outer)| Some(((protocol(p)?, port), outer)))
            .collect(),
        only_ipv4: (net.only_ipv4.into_iter())
            .filter_map(|(p, port)| Some((protocol(p)?, port)))
            .collect(),
        published: (net.published.into_iter())
            .filter_map(|(address, p, port)| Some((address, protocol(p)?, port)))
            .collect(),
        silent: net.silent,
        canaries: net.canaries,
        access: Access {
            closed: net.policy.closed,
            groups: (net.policy.services.into_iter())
                .map(|(address, service)| (address, service.0))
                .collect(),
            allowed: (net.policy.allowed.into_iter())
                .map(|(client, server)| (client.0, server.0))
                .collect(),
            outside: net.outside,
            metadata: net.metadata,
            routed: net.routed,
            proxy_hosts: net.proxy_hosts,
        },
        open_to_host: net.open_to_host,
        isolated: net.isolated,
        unmasqueraded: net.unmasqueraded,
        gateways: net.gateways,
        encrypts: net.encrypts,
        zone: Zone {
            containers: net
                .dns_clients
                .into_iter()
                .map(|(id, a)| (id.to_string(), a))
                .collect(),
            names: net.names,
            network_names: net.network_names,
            overrides: (net.names_for_task.into_iter())
                .map(|((id, name), addresses)| ((id.to_string(), name), addresses))
                .collect(),
            reverse: net.reverse,
            srv: net.srv_records,
        },
        overlay: Overlay {
            own: net.own,
            has_link,
            port: net.data_path_port,
            hosts: net.hosts,
            keys: net.keys,
            remote: (net.remote.into_iter())
                .map(|(address, there)| {
                    let remote = Remote {
                        network: there.network,
                        host: there.host,
                        encrypted: there.encrypted,
                    };
                    (address, remote)
                })
                .collect(),
        },
        subnets: net.subnets,
    }
}
