//! Checks the ports and addresses of a service against its networks.

use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;

use super::{Problems, SpecPart, SpecProblem};
use crate::NetworkId;
use crate::spec::{
    EndpointMode, Family, HOST_NETWORK, NO_NETWORK, NetworkAttachment, PortSpec, PublishMode, ServiceMode,
    ServiceSpec,
};

/// The facts about a network that the addresses of its services depend on.
#[derive(Debug, Clone, Copy)]
pub struct KnownNetwork<'a> {
    /// Whether the network has IPv6.
    pub ipv6: bool,
    /// Its subnets. Those that the cluster has not chosen yet are missing.
    pub subnets: &'a [IpNet],
}

/// Whether an entry in the networks of a service stands for the network of the node.
pub fn is_of_node(network: &NetworkAttachment) -> bool {
    network.network == NetworkId::NIL && network.name == HOST_NETWORK
}

/// Whether a service uses the network of its nodes.
pub fn is_on_host(spec: &ServiceSpec) -> bool {
    spec.task.host_network || spec.task.networks.iter().any(is_of_node)
}

/// The ports of a service that have an effect. In the network of the node, ports with the mode `host` have none.
pub(super) fn published(spec: &ServiceSpec) -> impl Iterator<Item = &PortSpec> {
    let is_on_host = is_on_host(spec);
    (spec.endpoint.ports.iter()).filter(move |port| !is_on_host || port.mode != PublishMode::Host)
}

/// The number by which a problem names a port.
pub(super) fn number(port: &PortSpec) -> u16 {
    if port.published == 0 {
        port.target
    } else {
        port.published
    }
}

/// Whether two services would publish a port on the same nodes: on all nodes, or on each node if both are global.
pub fn ports_clash(one: (&ServiceSpec, &PortSpec), other: (&ServiceSpec, &PortSpec)) -> bool {
    let everywhere = one.1.mode == PublishMode::Ingress || other.1.mode == PublishMode::Ingress;
    let on_each = one.0.mode == ServiceMode::Global && other.0.mode == ServiceMode::Global;
    one.1.collides(other.1) && (everywhere || on_each)
}

/// Checks a service in the network of its nodes, or in no network at all.
pub(super) fn network_mode(spec: &ServiceSpec, out: &mut Problems<'_>) {
    let task = &spec.task;
    if task.no_network {
        let only = format!("a service in the network {NO_NETWORK} has only the loopback interface");
        if task.host_network || !task.networks.is_empty() {
            out.add(SpecPart::Networks, format!("{only}: remove its other networks"));
        }
        if !spec.endpoint.ports.is_empty() {
            out.add(SpecPart::Ports, format!("{only}: remove its published ports"));
        }
        out.of_containers(task, &mut |c, _, out| {
            for (part, _) in super::health::checks(c).filter(|(_, check)| check.net.is_some()) {
                out.add(
                    part,
                    format!("{only}: use a command as the probe, not http or tcp"),
                );
            }
        });
    }
    if !is_on_host(spec) {
        return;
    }
    if !task.networks.iter().all(is_of_node) {
        out.add(SpecPart::Networks, format!(
            "a service in the network {HOST_NETWORK} cannot be in other networks: remove them, or that one"
        ));
    }
    if published(spec).next().is_some() {
        out.add(SpecPart::Ports, format!(
            "in the network {HOST_NETWORK} its programs listen directly on ports of the node: remove the published ports"
        ));
    }
    for key in task
        .container
        .sysctls
        .keys()
        .filter(|key| key.starts_with("net."))
    {
        out.add_entry(SpecPart::Sysctls, key, format!(
            "in the network {HOST_NETWORK} the setting {key} would change the node: set it on the node itself"
        ));
    }
}

/// Checks the ports and fixed addresses of a service. A network that `find` does not know may have any addresses.
pub fn endpoint<'a>(
    spec: &ServiceSpec,
    find: impl Fn(&NetworkAttachment) -> Option<KnownNetwork<'a>>,
) -> Vec<SpecProblem> {
    let mut out = Problems::of("service", &spec.name);
    let networks = &spec.task.networks;
    let has_vip = spec.endpoint.mode != EndpointMode::DnsRr;
    let has_ipv6 = || networks.iter().any(|n| find(n).is_none_or(|known| known.ipv6));
    for port in published(spec) {
        if port.host_ip.parse::<Ipv6Addr>().is_ok() && !has_ipv6() {
            out.add_entry(SpecPart::Ports, number(port), format!(
                "port {} cannot be published on {}, because the service is in no network with IPv6: add a network made with `rswarm network create --ipv6`",
                port.target, port.host_ip
            ));
        }
        if port.mode == PublishMode::Ingress && !has_vip {
            let message = "a port in ingress mode needs endpoint mode vip; use mode=host with dnsrr";
            out.add_entry(SpecPart::Ports, number(port), message);
        }
    }
    for (i, attachment) in networks.iter().enumerate() {
        let name = &attachment.name;
        let mut add = |message: String| out.add_entry(SpecPart::Networks, name, message);
        if networks[..i]
            .iter()
            .any(|n| (n.network, &n.name) == (attachment.network, name))
        {
            add(format!("network {name} is listed twice"));
        }
        for address in fixed_addresses(attachment) {
            if !has_vip {
                add(format!(
                    "a fixed address in network {name} needs endpoint mode vip, because all tasks share it"
                ));
            } else if let Some(why) = find(attachment).and_then(|known| misfit(name, known, address)) {
                add(why);
            }
        }
    }
    out.all
}

/// The addresses that a service requests in a network.
pub fn fixed_addresses(attachment: &NetworkAttachment) -> impl Iterator<Item = IpAddr> {
    [Family::V4, Family::V6]
        .into_iter()
        .filter_map(|family| attachment.asked(family))
}

/// The reason why a service cannot have an address in a network.
fn misfit(name: &str, network: KnownNetwork<'_>, address: IpAddr) -> Option<String> {
    if address.is_ipv6() && !network.ipv6 {
        return Some(format!(
            "network {name} has no IPv6, so the service cannot have the address {address} there: leave the address out, or create another network with --ipv6 (in a stack file enable_ipv6: true)"
        ));
    }
    let is_chosen = (network.subnets.iter()).any(|subnet| Family::of_subnet(subnet) == Family::of(address));
    (is_chosen && !can_be_given(network.subnets, address)).then(|| format!(
        "address {address} cannot be used in network {name}: choose another address of its subnets (rswarm network inspect {name}), but not the first two, and not the last one in IPv4"
    ))
}

/// Whether a network with these subnets can assign this address to a task or service.
pub fn can_be_given(subnets: &[IpNet], address: IpAddr) -> bool {
    let number = match address {
        IpAddr::V4(address) => u32::from(address).into(),
        IpAddr::V6(address) => u128::from(address),
    };
    subnets.iter().any(|subnet| {
        let (first, count) = assignable(subnet);
        Family::of_subnet(subnet) == Family::of(address) && (first..first + count).contains(&number)
    })
}

/// The addresses that a subnet can assign, as numbers: the first address and the count. Three addresses are excluded:
/// the address of the network (in IPv6 that of all routers), the next one (kept for a gateway), and the IPv4 broadcast
/// address.
pub fn assignable(subnet: &IpNet) -> (u128, u128) {
    let size = |bits: u8| 1u128.checked_shl(bits.into()).unwrap_or(0);
    match subnet {
        IpNet::V4(net) => {
            let first = u128::from(u32::from(net.network())) + 2;
            (first, size(32 - net.prefix_len()).saturating_sub(3))
        }
        IpNet::V6(net) => {
            let first = u128::from(net.network()).saturating_add(2);
            (first, size(128 - net.prefix_len()).saturating_sub(2))
        }
    }
}
