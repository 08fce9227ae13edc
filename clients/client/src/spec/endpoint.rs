//! Published ports, and the addresses behind the name of a service.

use model::spec::{EndpointMode, EndpointSpec, PortSpec, Protocol, PublishMode};

use super::SpecError;
use super::choice::{choice, word};
use super::form::{forms, is_default};

const MODES: [(&str, EndpointMode); 2] = [("vip", EndpointMode::Vip), ("dnsrr", EndpointMode::DnsRr)];
const PUBLISH_MODES: [(&str, PublishMode); 2] =
    [("ingress", PublishMode::Ingress), ("host", PublishMode::Host)];

forms! {
    struct EndpointSpecJson {
        mode: String,
        ports: Vec<PortConfigJson>,
    }

    struct PortConfigJson {
        name: String,
        protocol: String,
        target_port: u16,
        #[serde(skip_serializing_if = "is_default")]
        published_port: u16,
        publish_mode: String,
        host_ip as "HostIP": Option<String>,
        proxy_protocol: Option<String>,
    }
}

pub(crate) fn shown(endpoint: &EndpointSpec) -> EndpointSpecJson {
    EndpointSpecJson {
        mode: word(endpoint.mode, &MODES).into(),
        ports: shown_ports(&endpoint.ports),
    }
}

pub(crate) fn shown_ports(ports: &[PortSpec]) -> Vec<PortConfigJson> {
    let shown = |port: &PortSpec| PortConfigJson {
        name: port.name.clone(),
        protocol: port.protocol.as_str().into(),
        target_port: port.target,
        published_port: port.published,
        publish_mode: word(port.mode, &PUBLISH_MODES).into(),
        host_ip: Some(port.host_ip.clone()),
        proxy_protocol: Some(if port.proxy { "v2" } else { "" }.into()),
    };
    ports.iter().map(shown).collect()
}

pub(super) fn endpoint(json: EndpointSpecJson, old: &EndpointSpec) -> Result<EndpointSpec, SpecError> {
    let mut unmatched: Vec<&PortSpec> = old.ports.iter().collect();
    Ok(EndpointSpec {
        mode: choice("EndpointSpec.Mode", &json.mode, &MODES)?,
        ports: json
            .ports
            .into_iter()
            .map(|p| port(p, &mut unmatched))
            .collect::<Result<_, _>>()?,
    })
}

/// Reads a port. Docker's clients drop the settings that they do not know, so these come from the matching port in `old`. Each of those
/// matches once, because several ports may differ only in their address.
fn port(json: PortConfigJson, old: &mut Vec<&PortSpec>) -> Result<PortSpec, SpecError> {
    let protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].map(|p| (p.as_str(), p));
    let mut port = PortSpec {
        name: json.name,
        protocol: choice("the protocol of a port", &json.protocol, &protocols)?,
        target: json.target_port,
        published: json.published_port,
        mode: choice("PublishMode", &json.publish_mode, &PUBLISH_MODES)?,
        host_ip: String::new(),
        proxy: false,
    };
    let number = |p: &PortSpec| (p.protocol, p.target, p.published, p.mode);
    let is_same = |p: &&PortSpec| number(p) == number(&port);
    let at_address = (old.iter()).position(|p| is_same(p) && json.host_ip.as_ref() == Some(&p.host_ip));
    if let Some(at) = at_address.or_else(|| old.iter().position(is_same)) {
        let stored = old.remove(at);
        port.host_ip.clone_from(&stored.host_ip);
        port.proxy = stored.proxy;
    }
    if let Some(address) = json.host_ip {
        port.host_ip = address;
    }
    if let Some(version) = json.proxy_protocol {
        port.proxy = choice("ProxyProtocol", &version, &[("none", false), ("v2", true)])?;
    }
    Ok(port)
}
