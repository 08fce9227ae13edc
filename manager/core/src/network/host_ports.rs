//! Ports that programs of the hosts use. No service may publish such a port.

use std::net::IpAddr;

use model::object::{Node, NodeState, PortInUse};
use model::spec::PortSpec;

use crate::state::State;

/// The program of a node that would lose its clients if the port was published on that node.
pub(crate) fn in_use<'a>(node: &'a Node, port: &PortSpec) -> Option<&'a PortInUse> {
    let bound = port.own_address();
    // A program that listens on all addresses loses only clients of the host's addresses. Known are one of them and the
    // loopback.
    let has = |address: IpAddr| {
        let own = node.description.at();
        address.is_loopback() || own.is_some_and(|own| own.ip() == address)
    };
    let meets = |used: &&PortInUse| {
        let same = (used.protocol, used.port) == (port.protocol, port.published);
        same && bound.is_none_or(|bound| {
            used.address
                .map_or_else(|| has(bound), |address| address == bound)
        })
    };
    node.description.ports_in_use.iter().find(meets)
}

/// The name of the program that uses a port, for messages to users.
pub(crate) fn name(used: &PortInUse) -> String {
    match used.program.as_str() {
        "" => "a program of the host".into(),
        name => name.into(),
    }
}

/// The first node on which a program uses the port, with that program. Nodes that are down are left out, because their
/// reports are old.
pub(crate) fn holder<'a>(state: &'a State, port: &PortSpec) -> Option<(&'a Node, &'a PortInUse)> {
    let mut up = state.nodes().filter(|n| n.status.state != NodeState::Down);
    up.find_map(|node| Some((&**node, in_use(node, port)?)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::Object;
    use model::spec::{Protocol, PublishMode};

    use super::*;
    use crate::state::tests::node;

    #[test]
    fn a_program_holds_a_port_only_on_its_listen_address() {
        let used = |address: &str| PortInUse {
            protocol: Protocol::Tcp,
            port: 80,
            address: address.parse().ok(),
            program: "nginx".into(),
        };
        let port = |protocol, published, host_ip: &str| PortSpec {
            name: String::new(),
            protocol,
            target: 80,
            published,
            mode: PublishMode::Ingress,
            host_ip: host_ip.into(),
            proxy: false,
        };
        for (address, protocol, published, host_ip, taken) in [
            ("", Protocol::Tcp, 80, "", true),
            ("", Protocol::Tcp, 81, "", false),
            ("", Protocol::Udp, 80, "", false),
            ("", Protocol::Tcp, 80, "10.0.0.1", true),
            ("", Protocol::Tcp, 80, "10.0.0.2", false),
            ("", Protocol::Tcp, 80, "fd00::1", false),
            ("", Protocol::Tcp, 80, "127.0.0.1", true),
            ("127.0.0.1", Protocol::Tcp, 80, "", true),
            ("127.0.0.1", Protocol::Tcp, 80, "0.0.0.0", true),
            ("127.0.0.1", Protocol::Tcp, 80, "10.0.0.1", false),
            ("10.0.0.1", Protocol::Tcp, 80, "10.0.0.1", true),
        ] {
            let mut host = node(1, "h1");
            host.description.address = "10.0.0.1:2377".into();
            host.description.ports_in_use = [used(address)].into();
            let port = port(protocol, published, host_ip);
            assert_eq!(in_use(&host, &port).is_some(), taken, "{address} {port:?}");
            host.status.state = NodeState::Down;
            let state = State::from_objects(1, [Object::Node(Arc::new(host))]);
            assert!(holder(&state, &port).is_none(), "it is down");
        }
    }
}
