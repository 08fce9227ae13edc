//! The ports that a container exposes: programs may connect to them, but they have no port of the host.

use image::Image;
use model::spec::{PortSpec, Protocol};

/// The ports that an image exposes, with `own` ones such as `80/tcp`, in order.
pub(crate) fn exposed_ports(image: Option<&Image>, own: &[String]) -> Vec<(Protocol, u16)> {
    let of_image = image.and_then(|i| i.config.exposed_ports.as_ref());
    let all = own
        .iter()
        .chain(of_image.into_iter().flat_map(|ports| ports.keys()));
    let mut ports: Vec<_> = all.filter_map(|text| exposed_port(text)).collect();
    ports.sort_unstable();
    ports.dedup();
    ports
}

/// The exposed and the published ports of a container, in order.
pub(crate) fn all_ports(
    image: Option<&Image>,
    config: &proto::host::ContainerConfig,
) -> Vec<(Protocol, u16)> {
    let mut ports = exposed_ports(image, &config.exposed_ports);
    ports.extend(config.ports.iter().filter_map(|port| {
        let port = PortSpec::try_from(port.clone()).ok()?;
        Some((port.protocol, port.target))
    }));
    ports.sort_unstable();
    ports.dedup();
    ports
}

/// Adds the exposed ports to the published ones of a container. They have no port of the host.
pub(crate) fn add_exposed(image: Option<&Image>, own: &[String], ports: &mut Vec<proto::types::PortSpec>) {
    for (protocol, target) in exposed_ports(image, own) {
        let (protocol, target) = (proto::types::Protocol::from(protocol), u32::from(target));
        if !ports
            .iter()
            .any(|p| (p.protocol(), p.target) == (protocol, target))
        {
            ports.push(proto::types::PortSpec {
                protocol: protocol.into(),
                target,
                host_mode: true,
                ..proto::types::PortSpec::default()
            });
        }
    }
}

/// Parses an exposed port, such as `80/tcp`.
fn exposed_port(text: &str) -> Option<(Protocol, u16)> {
    let (port, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = match protocol.to_ascii_lowercase().as_str() {
        "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        "sctp" => Protocol::Sctp,
        _ => return None,
    };
    Some((protocol, port.parse().ok()?))
}
