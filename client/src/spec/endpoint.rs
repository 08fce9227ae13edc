//! Published ports, and the addresses behind the name of a service.

use model::spec::{EndpointMode, EndpointSpec, PortSpec, Protocol, PublishMode};
use serde::Deserialize;

use super::SpecError;
use super::choice::choice;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct EndpointSpecJson {
    mode: String,
    ports: Vec<PortConfigJson>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct PortConfigJson {
    name: String,
    protocol: String,
    target_port: u16,
    published_port: u16,
    publish_mode: String,
    host_ip: Option<String>,
    proxy_protocol: Option<String>,
}

pub(super) fn endpoint(json: EndpointSpecJson, old: &EndpointSpec) -> Result<EndpointSpec, SpecError> {
    let modes = [("vip", EndpointMode::Vip), ("dnsrr", EndpointMode::DnsRr)];
    let mut unmatched: Vec<&PortSpec> = old.ports.iter().collect();
    Ok(EndpointSpec {
        mode: choice("EndpointSpec.Mode", &json.mode, &modes)?,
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
    let modes = [("ingress", PublishMode::Ingress), ("host", PublishMode::Host)];
    let mut port = PortSpec {
        name: json.name,
        protocol: choice("the protocol of a port", &json.protocol, &protocols)?,
        target: json.target_port,
        published: json.published_port,
        mode: choice("PublishMode", &json.publish_mode, &modes)?,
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
