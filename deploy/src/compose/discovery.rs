//! The keys `namespace`, `names`, `reach` and `allow_stacks` of a service.

use model::spec::{Discovery, DiscoveryName, DiscoveryPort, NameMode, Protocol};

use super::lookup::{flag, items, parsed, text, texts, word};
use crate::node::YamlNode;
use crate::schema::{NAME, NAME_PORT, SERVICE};

pub(super) fn read(service: &YamlNode) -> Discovery {
    Discovery {
        namespace: text(service, SERVICE.namespace),
        names: items(service, SERVICE.names, read_name),
        reach: texts(service, SERVICE.reach),
        allow_stacks: texts(service, SERVICE.allow_stacks),
    }
}

fn read_name(node: &YamlNode) -> DiscoveryName {
    let modes = [("ready", NameMode::Ready), ("all", NameMode::All)];
    DiscoveryName {
        name: text(node, NAME.name),
        mode: word(node, NAME.mode, &modes).unwrap_or_default(),
        task_names: flag(node, NAME.task_names),
        slot: parsed(node, NAME.slot).unwrap_or(0),
        own_address: flag(node, NAME.own_address),
        ports: items(node, NAME.ports, read_port),
    }
}

fn read_port(node: &YamlNode) -> DiscoveryPort {
    let port = parsed(node, NAME_PORT.port).unwrap_or(0);
    DiscoveryPort {
        name: text(node, NAME_PORT.name),
        protocol: word(node, NAME_PORT.protocol, &[("udp", Protocol::Udp)]).unwrap_or_default(),
        port,
        target: parsed(node, NAME_PORT.target).unwrap_or(port),
    }
}
