//! Leads the connections to a declared port only to the tasks that listen on it, if any does.

use std::collections::BTreeSet;
use std::net::IpAddr;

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
        if *protocol == Protocol::Tcp {
            keep_listeners(behind, closed);
        }
    }
    for (vip, (_, behind)) in &net.vips {
        let mapped = net
            .mapped_ports
            .range((*vip, Protocol::Tcp, 0)..=(*vip, Protocol::Tcp, u16::MAX));
        let mapped: BTreeSet<u16> = mapped.map(|((.., port), _)| *port).collect();
        let direct = behind
            .iter()
            .flat_map(|task| closed.range((*task, 0)..=(*task, u16::MAX)));
        let direct: BTreeSet<u16> = direct.map(|(_, port)| *port).collect();
        for port in mapped.union(&direct) {
            let with_target = |task: &IpAddr| {
                let target = net.mapped_ports.get(&(*task, Protocol::Tcp, *port));
                (*task, *target.filter(|_| mapped.contains(port)).unwrap_or(port))
            };
            let mut listeners = behind.iter().map(with_target).collect();
            keep_listeners(&mut listeners, closed);
            if listeners.len() < behind.len() {
                net.narrowed_ports.insert((*vip, *port), listeners);
            }
        }
    }
}

/// Removes the closed backends of each IP version that has a listener.
fn keep_listeners(backends: &mut Vec<(IpAddr, u16)>, closed: &BTreeSet<(IpAddr, u16)>) {
    for is_ipv6 in [false, true] {
        if backends
            .iter()
            .any(|b| b.0.is_ipv6() == is_ipv6 && !closed.contains(b))
        {
            backends.retain(|b| b.0.is_ipv6() != is_ipv6 || !closed.contains(b));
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
            let both = |protocol| ((protocol, 8080), vec![old, new]);
            let mut net = WantedNetwork {
                vips: [(vip, (7, vec![old.0, new.0]))].into(),
                mapped_ports: [(vip, 81), old, new]
                    .map(|(ip, to)| ((ip, Protocol::Tcp, 8080), to))
                    .into(),
                ports: [Protocol::Tcp, Protocol::Udp].map(both).into(),
                proxied: [both(Protocol::Tcp)].into(),
                closed_ports: closed.into_iter().collect(),
                ..WantedNetwork::default()
            };
            let mut wanted = net.clone();
            wanted.ports.insert((Protocol::Tcp, 8080), published.clone());
            wanted.proxied.insert((Protocol::Tcp, 8080), published);
            wanted.narrowed_ports = narrowed
                .into_iter()
                .map(|(port, to)| ((vip, port), vec![to]))
                .collect();
            for _ in 0..2 {
                leave_out_closed(&mut net);
                assert_eq!(net, wanted, "{name}");
            }
        }
    }
}
