//! Leads the connections to a declared port only to the tasks that listen on it, if any does.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use model::spec::Protocol;

use crate::network::WantedNetwork;

/// Narrows published ports and the ports of virtual addresses. Names stay, so that members find each other before they listen.
///
/// Call it after the tasks of silent hosts have left, because they must not count as listeners.
pub fn leave_out_closed(net: &mut WantedNetwork) {
    let closed = &net.closed_ports;
    if closed.is_empty() {
        return;
    }
    for ((protocol, _), behind) in net.ports.iter_mut().chain(&mut net.proxied) {
        keep_listeners(behind, *protocol, closed);
    }
    for (vip, (_, behind)) in &net.vips {
        let port_of = |(_, protocol, port): &(IpAddr, Protocol, u16)| (*protocol, *port);
        let mapped = net.mapped_ports.range(ports_at(*vip));
        let mapped = BTreeSet::from_iter(mapped.map(|(key, _)| port_of(key)));
        let direct = behind.iter().flat_map(|task| closed.range(ports_at(*task)));
        let direct = BTreeSet::from_iter(direct.map(port_of));
        for &(protocol, port) in mapped.union(&direct) {
            let is_mapped = mapped.contains(&(protocol, port));
            let with_target = |task: &IpAddr| {
                let target = net.mapped_ports.get(&(*task, protocol, port));
                (*task, *target.filter(|_| is_mapped).unwrap_or(&port))
            };
            let mut listeners = behind.iter().map(with_target).collect();
            keep_listeners(&mut listeners, protocol, closed);
            if listeners.len() < behind.len() {
                net.narrowed_ports.insert((*vip, protocol, port), listeners);
            }
        }
    }
}

/// All TCP and UDP ports of an address.
fn ports_at(address: IpAddr) -> RangeInclusive<(IpAddr, Protocol, u16)> {
    (address, Protocol::Tcp, 0)..=(address, Protocol::Udp, u16::MAX)
}

/// Removes the closed backends of each IP version that has a listener.
fn keep_listeners(
    backends: &mut Vec<(IpAddr, u16)>,
    protocol: Protocol,
    closed: &BTreeSet<(IpAddr, Protocol, u16)>,
) {
    let listens = |(address, port): &(IpAddr, u16)| !closed.contains(&(*address, protocol, *port));
    for is_ipv6 in [false, true] {
        if backends.iter().any(|b| b.0.is_ipv6() == is_ipv6 && listens(b)) {
            backends.retain(|b| b.0.is_ipv6() != is_ipv6 || listens(b));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_port_leads_to_its_listeners_or_else_to_all_tasks() {
        let ip = |last: u8| IpAddr::from([10, 0, 0, last]);
        let (vip, old, new) = (ip(9), (ip(1), 80), (ip(2), 81));
        // Port 8080 is published and mapped. It leads to port 80 of the old task, and to port 81 of the new one.
        for (name, closed, published, narrowed) in [
            ("both listen", vec![], vec![old, new], vec![]),
            (
                "the new one starts",
                vec![new, (ip(1), 81)],
                vec![old],
                vec![(8080, old)],
            ),
            (
                "none listens",
                vec![old, new, (ip(1), 81), (ip(2), 80)],
                vec![old, new],
                vec![],
            ),
            (
                "each has its port",
                vec![(ip(1), 81), (ip(2), 80)],
                vec![old, new],
                vec![(80, old), (81, new)],
            ),
        ] {
            for protocol in [Protocol::Tcp, Protocol::Udp] {
                let both = |protocol| ((protocol, 8080), vec![old, new]);
                let mut net = WantedNetwork {
                    vips: [(vip, (7, vec![old.0, new.0]))].into(),
                    mapped_ports: [(vip, 81), old, new]
                        .map(|(ip, to)| ((ip, protocol, 8080), to))
                        .into(),
                    ports: [Protocol::Tcp, Protocol::Udp].map(both).into(),
                    proxied: [both(protocol)].into(),
                    closed_ports: closed.iter().map(|(ip, port)| (*ip, protocol, *port)).collect(),
                    ..WantedNetwork::default()
                };
                let mut wanted = net.clone();
                wanted.ports.insert((protocol, 8080), published.clone());
                wanted.proxied.insert((protocol, 8080), published.clone());
                wanted.narrowed_ports = narrowed
                    .iter()
                    .map(|(port, to)| ((vip, protocol, *port), vec![*to]))
                    .collect();
                for _ in 0..2 {
                    leave_out_closed(&mut net);
                    assert_eq!(net, wanted, "{name}");
                }
            }
        }
    }
}
