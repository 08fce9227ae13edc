//! The keys `namespace` and `names` of a service.

use model::spec::{Discovery, DiscoveryName, DiscoveryPort, NameMode, Protocol};

use super::lookup::{flag, items, parsed, text, word};
use crate::node::YamlNode;

pub(super) fn read(service: &YamlNode) -> Discovery {
    Discovery {
        namespace: text(service, "namespace"),
        names: items(service, "names", read_name),
    }
}

fn read_name(node: &YamlNode) -> DiscoveryName {
    let modes = [("ready", NameMode::Ready), ("all", NameMode::All)];
    DiscoveryName {
        name: text(node, "name"),
        mode: word(node, "mode", &modes).unwrap_or_default(),
        task_names: flag(node, "task_names"),
        slot: parsed(node, "slot").unwrap_or(0),
        own_address: flag(node, "own_address"),
        ports: items(node, "ports", read_port),
    }
}

fn read_port(node: &YamlNode) -> DiscoveryPort {
    let port = parsed(node, "port").unwrap_or(0);
    DiscoveryPort {
        name: text(node, "name"),
        protocol: word(node, "protocol", &[("udp", Protocol::Udp)]).unwrap_or_default(),
        port,
        target: parsed(node, "target").unwrap_or(port),
    }
}
