//! The names of a service inside its stack, and the rules for its slots.

use model::spec::{Discovery, DiscoveryName, DiscoveryPort, NameMode, Protocol, SlotOrder, SlotRules};

use super::SpecError;
use super::choice::{choice, word};
use super::form::{Form, forms};

const MODES: [(&str, NameMode); 3] = [
    ("virtual", NameMode::Virtual),
    ("ready", NameMode::Ready),
    ("all", NameMode::All),
];
const ORDERS: [(&str, SlotOrder); 3] = [
    ("none", SlotOrder::None),
    ("updates", SlotOrder::Updates),
    ("all", SlotOrder::All),
];
const PROTOCOLS: [(&str, Protocol); 2] = [("tcp", Protocol::Tcp), ("udp", Protocol::Udp)];

forms! {
    struct DiscoveryJson {
        namespace: String,
        names: Vec<DiscoveryNameJson>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        reach: Vec<String>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        allow_stacks: Vec<String>,
    }

    struct DiscoveryNameJson {
        name: String,
        mode: String,
        task_names: bool,
        slot: u32,
        own_address: bool,
        ports: Vec<DiscoveryPortJson>,
    }

    struct DiscoveryPortJson {
        name: String,
        protocol: String,
        port: u16,
        target_port: Option<u16>,
    }

    struct SlotRulesJson for SlotRules {
        ordered: String,
        patient: bool => patient,
        max_surge: String => max_surge,
        max_unavailable: String => max_unavailable,
        run_timeout: u64 => run_timeout,
    }
}

pub(super) fn shown(discovery: &Discovery) -> Option<DiscoveryJson> {
    let port = |port: &DiscoveryPort| DiscoveryPortJson {
        name: port.name.clone(),
        protocol: port.protocol.as_str().into(),
        port: port.port,
        target_port: Some(port.target),
    };
    let name = |name: &DiscoveryName| DiscoveryNameJson {
        name: name.name.clone(),
        mode: word(name.mode, &MODES).into(),
        task_names: name.task_names,
        slot: name.slot,
        own_address: name.own_address,
        ports: name.ports.iter().map(port).collect(),
    };
    (!discovery.is_empty()).then(|| DiscoveryJson {
        namespace: discovery.namespace.clone(),
        names: discovery.names.iter().map(name).collect(),
        reach: discovery.reach.clone(),
        allow_stacks: discovery.allow_stacks.clone(),
    })
}

pub(super) fn discovery(json: DiscoveryJson) -> Result<Discovery, SpecError> {
    let mut names = Vec::new();
    for name in json.names {
        let mut ports = Vec::new();
        for port in name.ports {
            ports.push(DiscoveryPort {
                name: port.name,
                protocol: choice("the protocol of a port", &port.protocol, &PROTOCOLS)?,
                port: port.port,
                target: port.target_port.unwrap_or(port.port),
            });
        }
        names.push(DiscoveryName {
            name: name.name,
            mode: choice("the mode of a name", &name.mode, &MODES)?,
            task_names: name.task_names,
            slot: name.slot,
            own_address: name.own_address,
            ports,
        });
    }
    Ok(Discovery {
        namespace: json.namespace,
        names,
        reach: json.reach,
        allow_stacks: json.allow_stacks,
    })
}

pub(super) fn shown_slots(rules: &SlotRules) -> Option<SlotRulesJson> {
    (*rules != SlotRules::default()).then(|| SlotRulesJson {
        ordered: word(rules.ordered, &ORDERS).into(),
        ..SlotRulesJson::of(rules)
    })
}

pub(super) fn slots(json: &SlotRulesJson) -> Result<SlotRules, SpecError> {
    Ok(json.onto(SlotRules {
        ordered: choice("Slots.Ordered", &json.ordered, &ORDERS)?,
        ..SlotRules::default()
    }))
}
