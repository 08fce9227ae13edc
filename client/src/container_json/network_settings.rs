//! The networks and ports of a container in Docker's form.

use std::collections::BTreeMap;

use proto::host::{Container, Endpoint};
use proto::types::{NetworkAttachment, PortSpec};
use serde_json::{Map, Value, json};

use crate::api_version::Version;
use crate::spec::port_name;
use select::networks::predefined_id;

/// Up to this version, the aliases in replies contain the short ID of the container. docker-compose 1 relies on it.
const SHORT_ID_IN_ALIASES: Version = Version(1, 44);

/// The address of the host for a port that is published at all of its addresses.
pub(super) const ANY_ADDRESS: &str = "0.0.0.0";

/// The network mode of a container. A container of a task may have only the networks of its service.
pub(super) fn mode(container: &Container) -> &str {
    let first = container
        .endpoints
        .first()
        .map_or("bridge", |endpoint| &endpoint.name);
    if container.network_mode.is_empty() {
        first
    } else {
        &container.network_mode
    }
}

/// The networks of a container by their names. `asked` has the settings that its creator gave; a list does not know them.
pub(super) fn networks(container: &Container, asked: &[NetworkAttachment], version: Version) -> Value {
    let mode = container.network_mode.as_str();
    // Containers with the network of the host, or without one, have no endpoint. Docker shows one without addresses.
    if container.endpoints.is_empty() && ["host", "none"].contains(&mode) {
        let endpoint = Endpoint {
            network: predefined_id(mode),
            ..Endpoint::default()
        };
        return json!({mode: shown(container, &endpoint, None, version)});
    }
    let all = container.endpoints.iter().map(|endpoint| {
        let is_asked = |a: &&NetworkAttachment| a.name == endpoint.name || a.name == endpoint.network;
        let asked = asked.iter().find(is_asked);
        (endpoint.name.clone(), shown(container, endpoint, asked, version))
    });
    all.collect::<Map<_, _>>().into()
}

fn shown(
    container: &Container,
    endpoint: &Endpoint,
    asked: Option<&NetworkAttachment>,
    version: Version,
) -> Value {
    let short_id: String = container.id.chars().take(12).collect();
    let mut aliases = endpoint.aliases.clone();
    let mut names = vec![container.name.clone()];
    names.extend(aliases.iter().cloned());
    names.push(short_id.clone());
    let mut seen = std::collections::BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    if version <= SHORT_ID_IN_ALIASES && endpoint.name != "bridge" && !aliases.contains(&short_id) {
        aliases.push(short_id);
    }
    let mut addresses = Map::new();
    for (name, address) in [
        ("IPv4Address", asked.map(|a| &a.address)),
        ("IPv6Address", asked.map(|a| &a.address6)),
    ] {
        if let Some(address) = address.filter(|address| !address.is_empty()) {
            addresses.insert(name.into(), json!(address));
        }
    }
    // A container has one endpoint in each network, so its own ID identifies the endpoint.
    let id = if endpoint.address.is_empty() {
        ""
    } else {
        &container.id
    };
    json!({
        "IPAMConfig": addresses, "Links": null, "Aliases": aliases, "MacAddress": endpoint.mac,
        "DriverOpts": Some(&endpoint.driver_options).filter(|options| !options.is_empty()), "GwPriority": endpoint.gw_priority,
        "NetworkID": endpoint.network, "EndpointID": id, "Gateway": endpoint.gateway, "IPAddress": endpoint.address,
        "IPPrefixLen": endpoint.prefix, "IPv6Gateway": endpoint.gateway6, "GlobalIPv6Address": endpoint.address6,
        "GlobalIPv6PrefixLen": endpoint.prefix6, "DNSNames": names,
    })
}

/// The ports of a container, as lists of containers show them.
pub(super) fn ports(ports: &[PortSpec]) -> Value {
    let port = |port: &PortSpec| {
        let name = port_name(port);
        let protocol = name.split_once('/').map_or("tcp", |(_, protocol)| protocol);
        let mut shown = json!({"PrivatePort": port.target, "Type": protocol});
        if port.published > 0 {
            shown["PublicPort"] = json!(port.published);
            shown["IP"] = json!(if port.host_ip.is_empty() {
                ANY_ADDRESS
            } else {
                &port.host_ip
            });
        }
        shown
    };
    ports.iter().map(port).collect()
}

/// The ports of a container by their names. An exposed port that is not published has null.
pub(super) fn bindings(published: &[PortSpec], exposed: impl IntoIterator<Item = String>) -> Value {
    let published = published.iter().filter(|port| port.published > 0);
    let mut all: BTreeMap<_, _> = exposed.into_iter().map(|name| (name, None)).collect();
    let published = crate::spec::port_bindings(published, ANY_ADDRESS).into_iter();
    all.extend(published.map(|(name, bindings)| (name, Some(bindings))));
    json!(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn web() -> Container {
        Container {
            id: "0123456789abcdef".into(),
            name: "web".into(),
            endpoints: vec![Endpoint {
                network: "b0c1".into(),
                name: "shop".into(),
                address: "10.0.0.2".into(),
                aliases: vec!["front".into()],
                ..Endpoint::default()
            }],
            ..Container::default()
        }
    }

    #[test]
    fn old_clients_find_the_short_id_among_the_aliases() {
        for (version, aliases) in [
            (Version(1, 41), &["front", "0123456789ab"][..]),
            (Version(1, 50), &["front"]),
        ] {
            let shown = &networks(&web(), &[], version)["shop"];
            assert_eq!(shown["Aliases"], json!(aliases), "{version}");
            assert_eq!(
                shown["DNSNames"],
                json!(["web", "front", "0123456789ab"]),
                "{version}"
            );
        }
    }

    #[test]
    fn a_container_with_the_network_of_the_host_is_shown_in_it() {
        let container = Container {
            network_mode: "host".into(),
            ..Container::default()
        };
        let shown = networks(&container, &[], Version::MAX);
        assert_eq!(shown["host"]["NetworkID"], predefined_id("host"));
        assert_eq!(shown["host"]["EndpointID"], "");
    }

    #[test]
    fn published_and_exposed_ports_are_shown_as_in_docker() {
        let port = |target, published, host_ip: &str| PortSpec {
            target,
            published,
            host_ip: host_ip.into(),
            ..PortSpec::default()
        };
        let all = [port(80, 8080, ""), port(81, 0, ""), port(80, 9090, "127.0.0.1")];
        assert_eq!(
            ports(&all),
            json!([
                {"IP": "0.0.0.0", "PrivatePort": 80, "PublicPort": 8080, "Type": "tcp"},
                {"PrivatePort": 81, "Type": "tcp"},
                {"IP": "127.0.0.1", "PrivatePort": 80, "PublicPort": 9090, "Type": "tcp"},
            ])
        );
        assert_eq!(
            bindings(&all, ["80/tcp".to_owned(), "81/tcp".to_owned()]),
            json!({
                "80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8080"}, {"HostIp": "127.0.0.1", "HostPort": "9090"}],
                "81/tcp": null,
            })
        );
    }
}
