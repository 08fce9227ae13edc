//! The networks and ports of a container in Docker's form.

use std::collections::BTreeMap;

use model::spec::Protocol;
use proto::host::{Container, ContainerDetails, Endpoint};
use proto::types::PortSpec;
use serde::Serialize;

use crate::api_version::Version;
use crate::spec::PortBindingJson;
use select::containers::is_running;
use select::networks::predefined_id;

/// Up to this version, the aliases in replies contain the short ID of the container. docker-compose 1 relies on it.
const SHORT_ID_IN_ALIASES: Version = Version(1, 44);

/// The address of the host for a port that is published at all of its addresses.
const ANY_ADDRESS: &str = "0.0.0.0";

/// The networks and published ports in an inspection. The addresses are those in the network `bridge`, as for the oldest clients.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct NetworkSettingsJson<'a> {
    bridge: &'a str,
    #[serde(rename = "SandboxID")]
    sandbox_id: &'a str,
    sandbox_key: String,
    hairpin_mode: bool,
    #[serde(rename = "LinkLocalIPv6Address")]
    link_local_address: &'a str,
    #[serde(rename = "LinkLocalIPv6PrefixLen")]
    link_local_prefix: u32,
    #[serde(rename = "SecondaryIPAddresses")]
    secondary: (),
    #[serde(rename = "SecondaryIPv6Addresses")]
    secondary6: (),
    ports: BTreeMap<String, Option<Vec<PortBindingJson>>>,
    #[serde(flatten)]
    addresses: AddressesJson<'a>,
    networks: Networks<'a>,
}

/// The networks of a container by their names.
pub(super) type Networks<'a> = BTreeMap<&'a str, EndpointJson<'a>>;

/// The place of a container in one network.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EndpointJson<'a> {
    #[serde(rename = "IPAMConfig")]
    asked: Option<BTreeMap<&'a str, &'a str>>,
    links: Option<&'a [String]>,
    aliases: Option<Vec<&'a str>>,
    driver_opts: Option<&'a BTreeMap<String, String>>,
    gw_priority: i64,
    #[serde(rename = "NetworkID")]
    network_id: String,
    #[serde(flatten)]
    addresses: AddressesJson<'a>,
    #[serde(rename = "DNSNames")]
    dns_names: Vec<&'a str>,
}

/// The addresses of a container in one network.
#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct AddressesJson<'a> {
    #[serde(rename = "EndpointID")]
    endpoint_id: &'a str,
    mac_address: &'a str,
    gateway: &'a str,
    #[serde(rename = "IPAddress")]
    address: &'a str,
    #[serde(rename = "IPPrefixLen")]
    prefix: u32,
    #[serde(rename = "IPv6Gateway")]
    gateway6: &'a str,
    #[serde(rename = "GlobalIPv6Address")]
    address6: &'a str,
    #[serde(rename = "GlobalIPv6PrefixLen")]
    prefix6: u32,
}

/// A port in a list of containers.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PortJson<'a> {
    #[serde(rename = "IP", skip_serializing_if = "Option::is_none")]
    ip: Option<&'a str>,
    private_port: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    public_port: Option<u32>,
    r#type: &'a str,
}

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

/// The networks of a container, as lists show them.
pub(super) fn networks(container: &Container, version: Version) -> Networks<'_> {
    let mode = container.network_mode.as_str();
    // Containers with the network of the host, or without one, have no endpoint. Docker shows one without addresses.
    if container.endpoints.is_empty() && ["host", "none"].contains(&mode) {
        let endpoint = EndpointJson {
            network_id: predefined_id(mode),
            ..named(container, mode, &[], version)
        };
        return [(mode, endpoint)].into();
    }
    let all = container.endpoints.iter();
    all.map(|endpoint| (endpoint.name.as_str(), shown(container, endpoint, version)))
        .collect()
}

/// An endpoint that has only the names of the container in a network.
fn named<'a>(
    container: &'a Container,
    network: &str,
    aliases: &'a [String],
    version: Version,
) -> EndpointJson<'a> {
    let short_id = container.id.get(..12).unwrap_or(&container.id);
    let mut aliases: Vec<&str> = aliases.iter().map(String::as_str).collect();
    let mut dns_names = vec![container.name.as_str()];
    for name in aliases.iter().chain([&short_id]) {
        if !dns_names.contains(name) {
            dns_names.push(name);
        }
    }
    if version <= SHORT_ID_IN_ALIASES && network != "bridge" && !aliases.contains(&short_id) {
        aliases.push(short_id);
    }
    EndpointJson {
        aliases: Some(aliases).filter(|all| !all.is_empty()),
        dns_names,
        ..EndpointJson::default()
    }
}

/// Whether Swarm would have created this container, and not Compose or a user.
pub(super) fn is_of_swarm(container: &Container) -> bool {
    !container.task.is_empty() && container.compose_name.is_empty()
}

fn shown<'a>(container: &'a Container, endpoint: &'a Endpoint, version: Version) -> EndpointJson<'a> {
    // Swarm chooses the addresses of a task, and asks the engine for them.
    let addresses = [
        ("IPv4Address", &*endpoint.address),
        ("IPv6Address", &*endpoint.address6),
    ];
    let asked = addresses
        .into_iter()
        .filter(|(_, address)| is_of_swarm(container) && !address.is_empty());
    EndpointJson {
        asked: Some(asked.collect::<BTreeMap<_, _>>()).filter(|all| !all.is_empty()),
        driver_opts: Some(&endpoint.driver_options).filter(|options| !options.is_empty()),
        gw_priority: endpoint.gw_priority,
        network_id: endpoint.network.clone(),
        addresses: AddressesJson {
            // A container has one endpoint in each network, so its own ID identifies the endpoint.
            endpoint_id: if endpoint.address.is_empty() {
                ""
            } else {
                &container.id
            },
            mac_address: &endpoint.mac,
            gateway: &endpoint.gateway,
            address: &endpoint.address,
            prefix: endpoint.prefix,
            gateway6: &endpoint.gateway6,
            address6: &endpoint.address6,
            prefix6: endpoint.prefix6,
        },
        ..named(container, &endpoint.name, &endpoint.aliases, version)
    }
}

/// The networks and ports of an inspection, which also has the settings that the creator of the container gave.
pub(super) fn inspected<'a>(
    details: &'a ContainerDetails,
    container: &'a Container,
    exposed: Vec<String>,
    version: Version,
) -> NetworkSettingsJson<'a> {
    let config = details.config.as_ref();
    let links = config.and_then(|config| Some(&config.options.as_ref()?.links[..]));
    let mut networks = networks(container, version);
    for (name, endpoint) in &mut networks {
        let mut asked = config.into_iter().flat_map(|config| &config.networks);
        let asked = asked.find(|a| a.name == *name || a.name == endpoint.network_id);
        let asked =
            (asked.into_iter()).flat_map(|a| [("IPv4Address", &*a.address), ("IPv6Address", &*a.address6)]);
        let mut asked: BTreeMap<_, _> = asked.filter(|(_, address)| !address.is_empty()).collect();
        asked.extend(endpoint.asked.take().unwrap_or_default());
        endpoint.asked = Some(asked).filter(|asked| !asked.is_empty());
        // A link applies to all networks of the container. Docker shows those of `bridge` only in `HostConfig`.
        endpoint.links = links.filter(|links| !links.is_empty() && *name != "bridge");
    }
    let mut settings = NetworkSettingsJson {
        addresses: networks
            .get("bridge")
            .map(|bridge| bridge.addresses)
            .unwrap_or_default(),
        networks,
        ..NetworkSettingsJson::default()
    };
    if is_running(container) {
        settings.ports = bindings(&details.ports, exposed);
    }
    if container.pid > 0 {
        // A path that `nsenter --net` takes.
        settings.sandbox_key = format!("/proc/{}/ns/net", container.pid);
    }
    settings
}

/// A port of a container, as lists of containers show it.
pub(super) fn port(port: &PortSpec) -> PortJson<'_> {
    let public_port = Some(port.published).filter(|published| *published > 0);
    let ip = Some(port.host_ip.as_str()).filter(|ip| !ip.is_empty());
    PortJson {
        ip: public_port.map(|_| ip.unwrap_or(ANY_ADDRESS)),
        private_port: port.target,
        public_port,
        r#type: Protocol::from(port.protocol()).as_str(),
    }
}

/// The ports of a container by their names. An exposed port that is not published has null.
fn bindings(published: &[PortSpec], exposed: Vec<String>) -> BTreeMap<String, Option<Vec<PortBindingJson>>> {
    let published = published.iter().filter(|port| port.published > 0);
    let mut all: BTreeMap<_, _> = exposed.into_iter().map(|name| (name, None)).collect();
    let published = crate::spec::port_bindings(published, ANY_ADDRESS).into_iter();
    all.extend(published.map(|(name, bindings)| (name, Some(bindings))));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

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
            let shown = &json!(networks(&web(), version))["shop"];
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
        let shown = json!(networks(&container, Version::MAX));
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
            json!(all.each_ref().map(super::port)),
            json!([
                {"IP": "0.0.0.0", "PrivatePort": 80, "PublicPort": 8080, "Type": "tcp"},
                {"PrivatePort": 81, "Type": "tcp"},
                {"IP": "127.0.0.1", "PrivatePort": 80, "PublicPort": 9090, "Type": "tcp"},
            ])
        );
        assert_eq!(
            json!(bindings(&all, vec!["80/tcp".into(), "81/tcp".into()])),
            json!({
                "80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8080"}, {"HostIp": "127.0.0.1", "HostPort": "9090"}],
                "81/tcp": null,
            })
        );
    }
}
