//! Published ports as text, and `port`, which lists those of a container.

use model::spec::Protocol;
use proto::host::ContainerRequest;
use proto::types::PortSpec;

use crate::client::{Client, Fail};
use crate::locate::locate;
use crate::render;

#[derive(clap::Args)]
#[command(after_help = "On a manager, the container can be on any node.")]
pub(crate) struct PortArgs {
    /// Search for the container only on this node, by hostname or ID
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Select a container or task, such as web.1, by name or ID
    container: String,
    /// Show only where this port of the container is published [default: all ports]
    #[arg(value_name = "PORT[/PROTOCOL]")]
    port: Option<String>,
}

pub(crate) async fn port(client: &Client, args: PortArgs) -> Result<u8, Fail> {
    let mut located = locate(client, &args.container, args.node.as_deref()).await?;
    let request = ContainerRequest {
        container: located.container,
    };
    let details = located.host.inspect_container(request).await?.into_inner();
    let lines = lines(&details.ports, args.port.as_deref());
    match &args.port {
        Some(port) if lines.is_empty() => Err(Fail::new(format!(
            "container {} does not publish port {port}",
            args.container
        ))),
        _ => {
            lines.iter().for_each(render::line);
            Ok(0)
        }
    }
}

fn protocol(port: &PortSpec) -> &'static str {
    Protocol::from(port.protocol()).as_str()
}

/// Returns the address of the host at which the port is published.
fn address(port: &PortSpec) -> String {
    match port.host_ip.as_str() {
        "" => "0.0.0.0".into(),
        ip if ip.contains(':') => format!("[{ip}]"),
        ip => ip.into(),
    }
}

/// Returns the lines of `port`: all published ports, or only the addresses for one port of the container.
pub(crate) fn lines(ports: &[PortSpec], only: Option<&str>) -> Vec<String> {
    let mut published: Vec<&PortSpec> = ports.iter().filter(|port| port.published > 0).collect();
    published.sort_by_key(|port| (port.target, port.protocol, port.published));
    let line = |port: &PortSpec| {
        let inner = format!("{}/{}", port.target, protocol(port));
        let outer = format!("{}:{}", address(port), port.published);
        match only {
            None => Some(format!("{inner} -> {outer}")),
            Some(wanted) if wanted == inner || format!("{wanted}/tcp") == inner => Some(outer),
            Some(_) => None,
        }
    };
    published.into_iter().filter_map(line).collect()
}

/// Returns the ports in the form of `docker ps`, such as `0.0.0.0:8080->80/tcp, 443/tcp`. Consecutive ports are joined.
pub(super) fn summary(ports: &[PortSpec]) -> String {
    let mut sorted: Vec<&PortSpec> = ports.iter().collect();
    sorted.sort_by_key(|port| {
        (
            port.published == 0,
            port.protocol,
            port.host_ip.as_str(),
            port.target,
            port.published,
        )
    });
    let mut ranges: Vec<(&PortSpec, u32)> = Vec::new();
    for port in sorted {
        if let Some((first, length)) = ranges.last_mut()
            && (first.protocol, &first.host_ip) == (port.protocol, &port.host_ip)
            && first.target + *length == port.target
            && (first.published == 0) == (port.published == 0)
            && (port.published == 0 || first.published + *length == port.published)
        {
            *length += 1;
        } else {
            ranges.push((port, 1));
        }
    }
    let range = |first: u32, length: u32| match length {
        1 => first.to_string(),
        _ => format!("{first}-{}", first + length - 1),
    };
    let texts = ranges.into_iter().map(|(first, length)| {
        let inner = format!("{}/{}", range(first.target, length), protocol(first));
        match first.published {
            0 => inner,
            published => format!("{}:{}->{inner}", address(first), range(published, length)),
        }
    });
    texts.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports(texts: &[&str]) -> Vec<PortSpec> {
        let read = texts
            .iter()
            .flat_map(|text| deploy::grammar::parse_ports(text).unwrap());
        read.map(|port| PortSpec::from(&port)).collect()
    }

    #[test]
    fn the_summary_reads_as_in_docker() {
        for (given, wanted) in [
            (&[][..], ""),
            (&["443", "8080:80"], "0.0.0.0:8080->80/tcp, 443/tcp"),
            (&["8000-8002:80-82"], "0.0.0.0:8000-8002->80-82/tcp"),
            (
                &["8000:80", "9000:81"],
                "0.0.0.0:8000->80/tcp, 0.0.0.0:9000->81/tcp",
            ),
            (&["7000-7001", "7002/udp"], "7000-7001/tcp, 7002/udp"),
            (&["127.0.0.1:53:53/udp"], "127.0.0.1:53->53/udp"),
            (&["[::1]:53:53"], "[::1]:53->53/tcp"),
        ] {
            assert_eq!(summary(&ports(given)), wanted, "{given:?}");
        }
    }

    #[test]
    fn a_port_has_a_line_for_each_address() {
        let ports = ports(&["8081:80", "8080:80", "5353:53/udp", "443"]);
        for (only, wanted) in [
            (
                None,
                &[
                    "53/udp -> 0.0.0.0:5353",
                    "80/tcp -> 0.0.0.0:8080",
                    "80/tcp -> 0.0.0.0:8081",
                ][..],
            ),
            (Some("80"), &["0.0.0.0:8080", "0.0.0.0:8081"]),
            (Some("53/udp"), &["0.0.0.0:5353"]),
            (Some("53"), &[]),
            (Some("443"), &[]),
        ] {
            assert_eq!(lines(&ports, only), wanted, "{only:?}");
        }
    }
}
