//! Converts networks, and the membership of services in them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use ipnet::IpNet;
use model::NetworkId;
use model::spec::{
    ENCRYPTED, Labels, NetworkAttachment, NetworkSpec, Reading, reached_network, without_effect,
};

use super::context::StackContext;
use crate::compose::{ComposeNetwork, ComposeService};
use crate::node::Position;

/// Key of the network for services that list no networks.
const DEFAULT_NETWORK: &str = "default";

/// The keys of the networks that a service joins. In Docker, `networks: []` also means the default network.
pub(super) fn joined_keys(service: &ComposeService) -> impl Iterator<Item = &str> {
    let has_default = service.networks.is_empty() && service.network_mode.is_none();
    let listed = service.networks.iter().map(|joined| joined.network.as_str());
    listed.chain(has_default.then_some(DEFAULT_NETWORK))
}

/// The networks of the stacks that a service reaches.
fn reached(service: &ComposeService) -> impl Iterator<Item = String> {
    let stacks = service
        .discovery
        .reach
        .iter()
        .filter(|_| service.network_mode.is_none());
    stacks.map(|stack| reached_network(stack))
}

/// The networks that a service joins. Those of reached stacks come last, because the first one has the address of a task.
pub(super) fn attachments(service: &ComposeService, stack: &mut StackContext<'_>) -> Vec<NetworkAttachment> {
    let mut all = listed(service, stack);
    for name in reached(service) {
        if all.iter().all(|joined| joined.name != name) {
            all.push(attachment(name, Vec::new()));
        }
    }
    all
}

fn listed(service: &ComposeService, stack: &mut StackContext<'_>) -> Vec<NetworkAttachment> {
    let path = format!("services.{}.networks", service.key);
    if let Some(mode) = service.network_mode {
        if !service.networks.is_empty() {
            let path = format!("services.{}.network_mode", service.key);
            stack.report.problem(
                mode.at,
                &path,
                "cannot be combined with networks: remove one of them",
            );
        }
        return Vec::new();
    }
    if service.networks.is_empty() {
        let name = name(DEFAULT_NETWORK, stack);
        return Vec::from_iter(name.map(|name| attachment(name, vec![service.key.clone()])));
    }
    let mut all = Vec::new();
    for joined in &service.networks {
        let key = &joined.network;
        let Some(name) = name(key, stack) else {
            let message = format!("undefined network \"{key}\"");
            stack.report.problem(joined.at, &path, message);
            continue;
        };
        let mut aliases = joined.aliases.clone();
        aliases.insert(0, service.key.clone());
        let at = joined.addresses_at;
        let path = format!("{path}.{key}");
        let attachment = NetworkAttachment {
            address: address(
                &joined.ipv4_address,
                at,
                &format!("{path}.ipv4_address"),
                "IPv4",
                stack,
            ),
            address6: address(
                &joined.ipv6_address,
                at,
                &format!("{path}.ipv6_address"),
                "IPv6",
                stack,
            ),
            ..attachment(name, aliases)
        };
        all.push((Reverse(joined.rank), attachment));
    }
    all.sort_by(|a, b| (a.0, &a.1.name).cmp(&(b.0, &b.1.name)));
    all.into_iter().map(|(_, attachment)| attachment).collect()
}

/// The name of a network in the cluster. The default network needs no declaration.
fn name(key: &str, stack: &StackContext<'_>) -> Option<String> {
    match stack.file.networks.by_key(key) {
        Some(network) => Some(stack.name(&network.object)),
        None => (key == DEFAULT_NETWORK).then(|| stack.scoped(key)),
    }
}

fn attachment(name: String, aliases: Vec<String>) -> NetworkAttachment {
    NetworkAttachment {
        encrypted: false,
        network: NetworkId::NIL,
        name,
        aliases,
        address: None,
        address6: None,
    }
}

/// Parses a fixed address of a service in a network.
fn address<A: FromStr>(
    text: &str,
    at: Position,
    path: &str,
    family: &str,
    stack: &mut StackContext<'_>,
) -> Option<A> {
    if text.is_empty() {
        return None;
    }
    let address = text.parse();
    if address.is_err() {
        let message = format!("\"{text}\" is not an {family} address");
        stack.report.problem(at, path, message);
    } else if stack.report.reading == Reading::Compose {
        let message = "other services reach the service at this address, but its container has another one: let it listen on all addresses";
        stack.report.warn(at, path, message);
    }
    address.ok()
}

/// The networks that services use: new ones, and the names of external ones.
pub(super) fn networks(stack: &mut StackContext<'_>) -> (Vec<NetworkSpec>, Vec<String>) {
    let file = stack.file;
    let mut used: BTreeSet<&str> = file.services.iter().flat_map(joined_keys).collect();
    // Manifests may have only a Secret so far, and a stack exists only while it has an object.
    used.extend(
        file.services
            .is_empty()
            .then_some(DEFAULT_NETWORK)
            .filter(|_| file.kubernetes.is_some()),
    );
    let (mut new, mut external) = (Vec::new(), Vec::new());
    for network in &file.networks {
        let object = &network.object;
        if !used.remove(object.key.as_str()) {
            continue;
        }
        let name = stack.name(object);
        stack.check_name("network", &object.key, object.at, &name);
        if object.external {
            external.push(name);
        } else {
            new.push(spec(network, name, stack));
        }
    }
    if used.contains(DEFAULT_NETWORK) {
        new.push(NetworkSpec {
            name: stack.scoped(DEFAULT_NETWORK),
            labels: stack.labels(&Labels::new()),
            ..NetworkSpec::default()
        });
    }
    for name in file.services.iter().flat_map(reached) {
        if !external.contains(&name) && new.iter().all(|own| own.name != name) {
            external.push(name);
        }
    }
    new.sort_by(|a, b| a.name.cmp(&b.name));
    (new, external)
}

fn spec(network: &ComposeNetwork, name: String, stack: &mut StackContext<'_>) -> NetworkSpec {
    let mut subnets = Vec::new();
    for (i, subnet) in network.subnets.iter().enumerate() {
        let Some(subnet) = subnet else {
            continue;
        };
        match subnet.value.parse() {
            Ok(net) => subnets.push(net),
            Err(_) => stack.report.problem(
                subnet.at,
                &format!("networks.{}.ipam.config[{i}].subnet", network.object.key),
                format!("\"{}\" is not a subnet: write it as 10.20.0.0/24", subnet.value),
            ),
        }
    }
    NetworkSpec {
        name,
        labels: stack.labels(&network.labels),
        driver: driver(network, stack),
        options: options(network),
        internal: network.internal,
        attachable: network.attachable,
        ingress: false,
        ipv6: network.enable_ipv6,
        subnets,
        ranges: ranges(network, stack),
        ..NetworkSpec::default()
    }
}

/// Each `ip_range` that lies in the subnet beside it.
fn ranges(network: &ComposeNetwork, stack: &mut StackContext<'_>) -> Vec<IpNet> {
    let mut all = Vec::new();
    for (i, (subnet, range)) in network.subnets.iter().zip(&network.ranges).enumerate() {
        let Some(range) = range.as_ref().filter(|range| !range.value.is_empty()) else {
            continue;
        };
        let subnet = subnet.as_ref().and_then(|own| own.value.parse::<IpNet>().ok());
        match subnet.zip(range.value.parse::<IpNet>().ok()) {
            Some((subnet, part)) if subnet.contains(&part) => all.push(part.trunc()),
            Some(_) | None => stack.report.warn(
                range.at,
                &format!("networks.{}.ipam.config[{i}].ip_range", network.object.key),
                "ignored: write a part of the subnet, such as 10.20.0.128/25 for 10.20.0.0/24",
            ),
        }
    }
    all
}

/// The options of a new network. An unknown one without a value is not set.
fn options(network: &ComposeNetwork) -> BTreeMap<String, String> {
    let mut all = network.driver_opts.clone();
    all.retain(|option, value| !value.is_empty() || option == ENCRYPTED || without_effect(option).is_some());
    if let Some(value) = all.get_mut(ENCRYPTED)
        && matches!(value.to_lowercase().as_str(), "true" | "yes" | "y" | "on")
    {
        "true".clone_into(value);
    }
    all
}

/// The driver of a new network. A bridge becomes an ordinary network of the stack.
fn driver(network: &ComposeNetwork, stack: &mut StackContext<'_>) -> String {
    let path = format!("networks.{}", network.object.key);
    let given = network.driver.as_ref();
    let is_bridge = match given.map(|driver| (driver.at, driver.value.as_str())) {
        Some((_, "overlay")) => return "overlay".to_owned(),
        Some((_, "bridge" | "default")) => true,
        None | Some((_, "")) => stack.report.reading == Reading::Compose,
        Some((at, other)) => {
            let message = format!(
                "a network of a cluster cannot have the driver {other}: use bridge or overlay, or give the service network_mode: host"
            );
            stack.report.problem(at, &format!("{path}.driver"), message);
            false
        }
    };
    for (option, value) in network.driver_opts.iter().filter(|_| is_bridge) {
        let alone = NetworkSpec {
            options: [(option.clone(), value.clone())].into(),
            ..NetworkSpec::default()
        };
        // Without these options, the services would be more open than their owner believes.
        let way_out = if !alone.host_binding().is_empty() {
            "write the address into ports, as in 127.0.0.1:8080:80"
        } else if alone.isolates_containers() {
            "give services that must not reach each other networks of their own"
        } else if alone.keeps_source_addresses() {
            "remove it, or close the way out with internal: true"
        } else {
            continue;
        };
        let at = network
            .option_positions
            .get(option)
            .copied()
            .unwrap_or(network.object.at);
        stack.report.problem(
            at,
            &format!("{path}.driver_opts.{option}"),
            format!("is not supported: {way_out}"),
        );
    }
    String::new()
}
