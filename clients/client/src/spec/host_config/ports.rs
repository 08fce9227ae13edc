//! Published and exposed ports of a container.

use std::collections::BTreeMap;

use model::spec::Protocol;
use proto::types::{self, PortSpec};
use serde_json::Value;

use super::{Parts, host_config};
use crate::spec::SpecError;
use crate::spec::form::forms;

forms! {
    struct PortsJson {
        port_bindings: BTreeMap<String, Vec<PortBindingJson>>,
        publish_all_ports: bool,
    }

    struct PortBindingJson {
        host_ip: String,
        host_port: String,
    }
}

/// Reads all ports. The texts of the field `ExposedPorts` are in `parts.config` already.
pub(super) fn read(body: &Value, parts: &mut Parts) -> Result<(), SpecError> {
    let json: PortsJson = host_config(body)?;
    let mut all = Vec::new();
    for text in &parts.config.exposed_ports {
        all.push(name(port(text)?));
    }
    for (text, bindings) in &json.port_bindings {
        let (target, protocol) = port(text)?;
        if bindings.is_empty() {
            all.push(name((target, protocol)));
        }
        for binding in bindings {
            let (published, published_end) = published(text, &binding.host_port)?;
            parts.config.ports.push(PortSpec {
                protocol: types::Protocol::from(protocol).into(),
                target: target.into(),
                published: published.into(),
                published_end: published_end.into(),
                host_mode: true,
                host_ip: binding.host_ip.clone(),
                ..PortSpec::default()
            });
        }
    }
    all.sort_unstable();
    all.dedup();
    parts.config.exposed_ports = all;
    parts.config.publish_all = json.publish_all_ports;
    Ok(())
}

/// Reads a port of the container, such as `80/tcp`. Without a protocol it is a TCP port.
fn port(text: &str) -> Result<(u16, Protocol), SpecError> {
    let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
    let protocol = protocols
        .into_iter()
        .find(|p| p.as_str().eq_ignore_ascii_case(protocol));
    let number = number.parse().ok().filter(|number| *number > 0);
    number.zip(protocol).ok_or_else(|| {
        SpecError::Invalid(format!(
            "invalid port specification: \"{text}\": write one port and its protocol, such as 80/tcp"
        ))
    })
}

fn name((number, protocol): (u16, Protocol)) -> String {
    format!("{number}/{}", protocol.as_str())
}

/// Reads the port of the host, or the first and the last port of a range such as `8000-8010`. Without a range, the last port is 0. If
/// both are 0, the host chooses any free port.
fn published(port: &str, text: &str) -> Result<(u16, u16), SpecError> {
    if text.is_empty() {
        return Ok((0, 0));
    }
    let read = match text.split_once('-') {
        None => text.parse().ok().map(|port| (port, 0)),
        Some((first, last)) => first
            .parse()
            .ok()
            .zip(last.parse().ok())
            .filter(|(first, last)| 0 < *first && first <= last),
    };
    read.ok_or_else(|| {
        SpecError::Invalid(format!(
            "the HostPort \"{text}\" of the port {port} is not valid: write one port, a range such as 8000-8010, or leave it out for any free port"
        ))
    })
}

/// The name of a port of a container, such as `80/tcp`.
pub fn port_name(port: &PortSpec) -> String {
    format!("{}/{}", port.target, Protocol::from(port.protocol()).as_str())
}

/// The ports in Docker's form, such as `{"80/tcp": [{"HostIp": "", "HostPort": "8080"}]}`.
pub(crate) fn bindings<'a>(
    ports: impl IntoIterator<Item = &'a PortSpec>,
    any_address: &str,
) -> BTreeMap<String, Vec<PortBindingJson>> {
    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for port in ports {
        let address = if port.host_ip.is_empty() {
            any_address
        } else {
            &port.host_ip
        };
        let host_port = match (port.published, port.published_end) {
            (0, _) => String::new(),
            (first, 0) => first.to_string(),
            (first, last) => format!("{first}-{last}"),
        };
        let host_ip = address.to_owned();
        let binding = PortBindingJson { host_ip, host_port };
        all.entry(port_name(port)).or_default().push(binding);
    }
    all
}

pub(super) fn shown(parts: &Parts) -> PortsJson {
    PortsJson {
        port_bindings: bindings(&parts.config.ports, ""),
        publish_all_ports: parts.config.publish_all,
    }
}
