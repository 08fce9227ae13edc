//! Options for the networks, names and ports of a container.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use deploy::grammar;
use model::spec::PublishMode;
use proto::types::{NetworkAttachment, PortSpec};

use super::Draft;
use crate::client::Fail;
use crate::command::service_flags::{Ports, parse_all};

/// The ports of one `--expose` option, which can have a range.
type ExposedPorts = Vec<String>;

// Options for the networks, names and ports of a container.
#[derive(clap::Args, Default)]
pub(super) struct NetworkFlags {
    /// Connect the container to a network (repeatable); bridge: the default network of its host, host: the network of its host itself,
    /// none: no network, container:NAME: the network of another container. The long form is name=NETWORK,alias=NAME,gw-priority=NUMBER,driver-opt=NAME=VALUE
    /// [default: bridge]
    #[arg(long, alias = "net", value_name = "NETWORK")]
    network: Vec<String>,
    /// Add a DNS name of the container in its first network (repeatable)
    #[arg(long, alias = "net-alias", value_name = "NAME", requires = "network")]
    network_alias: Vec<String>,
    /// Give the container this IPv4 address in its first network [default: chosen by the host]
    #[arg(long, value_name = "IP", requires = "network")]
    ip: Option<Ipv4Addr>,
    /// Give the container this IPv6 address in its first network [default: chosen by the host]
    #[arg(long, value_name = "IP", requires = "network")]
    ip6: Option<Ipv6Addr>,
    /// Give the container this MAC address, such as 92:d0:c6:0a:29:33 [default: chosen by the host]
    #[arg(long, default_value = "", hide_default_value = true, value_name = "ADDRESS")]
    mac_address: String,
    /// Let the container find another one by its name, or by an alias (repeatable)
    #[arg(long, value_name = "CONTAINER[:ALIAS]")]
    link: Vec<String>,
    /// Add a hostname to /etc/hosts of the container; the address host-gateway stands for its node (repeatable)
    #[arg(long, value_name = "HOST:IP")]
    add_host: Vec<String>,
    /// Set a DNS server for names outside the cluster (repeatable) [default: those of the node]
    #[arg(long, value_name = "IP")]
    dns: Vec<String>,
    /// Set a DNS search domain (repeatable)
    #[arg(long, value_name = "DOMAIN")]
    dns_search: Vec<String>,
    /// Set a DNS option, such as ndots:2 (repeatable)
    #[arg(long, alias = "dns-opt", value_name = "OPTION")]
    dns_option: Vec<String>,
    /// Publish a port of the container on its node (repeatable). From a range such as 8000-8010:80, the node uses any free port. The long form is published=PORT,target=PORT; with mode=ingress all
    /// nodes publish the port
    #[arg(long, short, value_name = "[[HOST_IP:]PUBLISHED:]TARGET[/PROTOCOL]", value_parser = ports)]
    publish: Vec<Ports>,
    /// Publish all exposed ports of the container at free ports of its node
    #[arg(long, short = 'P')]
    publish_all: bool,
    /// Expose a port or a range of ports, in addition to those of the image (repeatable)
    #[arg(long, value_name = "PORT[/PROTOCOL]", value_parser = exposed)]
    expose: Vec<ExposedPorts>,
}

impl NetworkFlags {
    pub(super) fn apply(&self, draft: &mut Draft) -> Result<(), Fail> {
        let c = &mut draft.task.container;
        c.hosts = parse_all(&self.add_host, grammar::parse_host)?;
        c.dns.servers.clone_from(&self.dns);
        c.dns.search.clone_from(&self.dns_search);
        c.dns.options.clone_from(&self.dns_option);
        c.options.mac_address = mac(&self.mac_address)?;
        c.options.links = self
            .link
            .iter()
            .map(|text| link(text))
            .collect::<Result<_, _>>()?;
        let config = &mut draft.config;
        config.ports = self.publish.iter().flat_map(published).collect();
        config.publish_all = self.publish_all;
        config.exposed_ports = self.expose.concat();
        let mut networks = parse_all(&self.network, network)?;
        if let Some(first) = networks.first_mut() {
            first.aliases.extend(self.network_alias.iter().cloned());
            if let Some(ip) = self.ip {
                first.address = ip.to_string();
            }
            if let Some(ip) = self.ip6 {
                first.address6 = ip.to_string();
            }
            config.network_mode.clone_from(&first.name);
        }
        if config.network_mode == "default" {
            config.network_mode = "bridge".into();
        }
        check(&networks)?;
        if let [only] = networks.as_slice()
            && (is_mode(&only.name) || is_default(&only.name))
            && !has_options(only)
        {
            networks.clear();
        }
        config.networks = networks;
        Ok(())
    }
}

/// Parses one `--network` option.
fn network(text: &str) -> Result<NetworkAttachment, String> {
    let (mut gw_priority, mut driver_options) = (0, BTreeMap::new());
    let network = grammar::parse_network_with(text, |key, value| {
        match key {
            "gw-priority" => {
                let number = value.parse();
                gw_priority =
                    number.map_err(|_| format!("gw-priority={value} is not valid: write a whole number"))?;
            }
            "driver-opt" => driver_options.extend([grammar::parse_driver_option(value)?]),
            other => return Err(format!("there is no field {other}").into()),
        }
        Ok(())
    })?;
    Ok(NetworkAttachment {
        gw_priority,
        driver_options,
        ..(&network).into()
    })
}

/// Whether the container has a priority or driver options in a network.
fn has_options(network: &NetworkAttachment) -> bool {
    network.gw_priority != 0 || !network.driver_options.is_empty()
}

/// Whether this is no network, but a way to do without one of its own.
fn is_mode(name: &str) -> bool {
    matches!(name, "host" | "none") || name.starts_with("container:")
}

/// Whether this is the network that every container without `--network` is in.
pub(in crate::command::container) fn is_default(name: &str) -> bool {
    matches!(name, "" | "bridge" | "default")
}

/// Checks that the networks can be combined, and that names and addresses are for networks that have them.
fn check(networks: &[NetworkAttachment]) -> Result<(), Fail> {
    for network in networks {
        let name = &network.name;
        if is_mode(name) && networks.len() > 1 {
            return Err(Fail::new(format!(
                "--network {name} cannot be combined with other networks"
            )));
        }
        if is_mode(name) && has_options(network) {
            return Err(Fail::new(format!(
                "--network {name}: gw-priority and driver-opt need a network with addresses, such as bridge"
            )));
        }
        let is_special =
            !network.aliases.is_empty() || !network.address.is_empty() || !network.address6.is_empty();
        if is_special && (is_mode(name) || is_default(name)) {
            return Err(Fail::new(format!(
                "--network {name}: names and addresses need a network that you created"
            )));
        }
    }
    Ok(())
}

/// Parses ports, of which only the host of the container publishes them, unless the text has another mode.
fn ports(text: &str) -> Result<Ports, String> {
    let mut ports = grammar::parse_ports(text)?;
    if !text.contains("mode=") {
        ports.iter_mut().for_each(|p| p.mode = PublishMode::Host);
    }
    Ok(ports)
}

/// Converts the ports of one `--publish` option. If a range of host ports leads to one port of the container, the host uses any free one
/// of them.
fn published(ports: &Ports) -> Vec<PortSpec> {
    if let [first, .., last] = ports.as_slice()
        && first.target == last.target
        && first.mode == PublishMode::Host
    {
        return vec![PortSpec {
            published_end: last.published.into(),
            ..first.into()
        }];
    }
    ports.iter().map(Into::into).collect()
}

/// Parses ports to expose, such as `80`, `53/udp` or `7000-7010`, and returns each one with its protocol.
fn exposed(text: &str) -> Result<Vec<String>, String> {
    if text.contains([':', '=']) {
        return Err(format!("{text}: write PORT[/PROTOCOL], such as 80/tcp"));
    }
    let ports = grammar::parse_ports(text)?;
    Ok(ports
        .iter()
        .map(|p| format!("{}/{}", p.target, p.protocol.as_str()))
        .collect())
}

/// Parses `CONTAINER[:ALIAS]` and returns it with its alias.
fn link(text: &str) -> Result<String, Fail> {
    let (name, alias) = text.split_once(':').unwrap_or((text, text));
    if name.is_empty() || alias.is_empty() || alias.contains(':') {
        return Err(Fail::new(format!("--link {text}: write CONTAINER[:ALIAS]")));
    }
    Ok(format!("{name}:{alias}"))
}

/// Checks a MAC address, which may be empty.
fn mac(text: &str) -> Result<String, Fail> {
    let parts: Vec<&str> = text.split(':').collect();
    let is_byte = |part: &&str| part.len() == 2 && part.bytes().all(|b| b.is_ascii_hexdigit());
    if text.is_empty() || (parts.len() == 6 && parts.iter().all(is_byte)) {
        return Ok(text.to_ascii_lowercase());
    }
    Err(Fail::new(format!(
        "--mac-address {text}: write six bytes, such as 92:d0:c6:0a:29:33"
    )))
}
