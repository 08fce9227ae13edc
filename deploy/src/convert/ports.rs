//! Converts the published ports of a service.

use std::collections::BTreeSet;

use model::spec::{PortSpec, Reading};

use super::context::StackContext;
use super::network::joined_keys;
use crate::compose::{ComposeService, NetworkMode};
use crate::node::Positioned;
use crate::problem::Report;

/// The ports of a service. Compose's reading leaves out those that Docker would not open either.
pub(super) fn ports(service: &ComposeService, stack: &mut StackContext<'_>) -> Vec<PortSpec> {
    let all = service.ports.iter().map(|port| &port.value);
    let Some(first) = service
        .ports
        .first()
        .filter(|_| stack.report.reading == Reading::Compose)
    else {
        return all.cloned().collect();
    };
    let is_internal = |key| {
        stack
            .file
            .networks
            .by_key(key)
            .is_some_and(|network| network.internal)
    };
    let why = match service.network_mode.map(|mode| mode.value) {
        Some(NetworkMode::Host) => "with network_mode: host, the programs listen on the ports of their node",
        Some(NetworkMode::None) => "with network_mode: none, nothing can reach the service",
        None if joined_keys(service).all(is_internal) => {
            "all networks of the service are internal: add another one to publish ports"
        }
        Some(NetworkMode::Bridge) | None => return distinct(service, stack.report),
    };
    let path = format!("services.{}.ports", service.key);
    stack
        .report
        .warn(first.at, &path, format!("ignored, as in Compose: {why}"));
    Vec::new()
}

/// The ports without repetitions. Projects often publish a port twice, for IPv4 and for IPv6.
fn distinct(service: &ComposeService, report: &mut Report) -> Vec<PortSpec> {
    let written: BTreeSet<&PortSpec> = service.ports.iter().map(|port| &port.value).collect();
    let (mut all, mut seen) = (Vec::new(), BTreeSet::new());
    for Positioned { at, value: port } in &service.ports {
        let at_address = |address: &str| PortSpec {
            host_ip: address.to_owned(),
            ..port.clone()
        };
        let also_at = |address| written.contains(&at_address(address));
        let port = match port.host_ip.as_str() {
            "::" if also_at("0.0.0.0") || also_at("") => at_address(""),
            "0.0.0.0" if also_at("::") => at_address(""),
            "::1" if also_at("127.0.0.1") => {
                let message = "ignored: no port can be published on ::1, so clients must use 127.0.0.1";
                report.warn(*at, &format!("services.{}.ports", service.key), message);
                continue;
            }
            _ => port.clone(),
        };
        if seen.insert(port.clone()) {
            all.push(port);
        }
    }
    all
}
