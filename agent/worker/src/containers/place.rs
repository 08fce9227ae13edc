//! Reads the networks from the configuration of a container: its namespace, memberships, interfaces and names.

use std::cmp::Reverse;

use agent_core::endpoint_options::{self, EndpointOptions};
use agent_core::host_network::parse_mac;
use model::spec::NetworkAttachment;
use proto::host as w;

use super::error::ContainerError;
use super::networks::DEFAULT_NETWORK;

/// The network namespace of a container.
pub(super) enum Place {
    /// That of the host.
    Host,
    /// One without any network.
    Nothing,
    /// That of another container.
    Of(String),
    /// Its own, with these networks.
    Own(Vec<NetworkAttachment>),
}

/// The network namespace that a configuration asks for.
pub(super) fn place(config: &w::ContainerConfig) -> Result<Place, ContainerError> {
    let mode = config.network_mode.as_str();
    match mode {
        "host" => return Ok(Place::Host),
        "none" => return Ok(Place::Nothing),
        _ => {}
    }
    match mode.strip_prefix("container:") {
        Some("") => {
            return Err(ContainerError::Invalid(
                "invalid container format container:<name|id>: the name is missing".into(),
            ));
        }
        Some(other) => return Ok(Place::Of(other.to_owned())),
        None => {}
    }
    let read = |n: proto::types::NetworkAttachment| {
        NetworkAttachment::try_from(n).map_err(|e| ContainerError::Invalid(e.to_string()))
    };
    let all = memberships(config).into_iter().map(read);
    Ok(Place::Own(all.collect::<Result<_, _>>()?))
}

/// All networks of a container with a network namespace of its own. The default route leads through the first one that is not internal.
pub(super) fn memberships(config: &w::ContainerConfig) -> Vec<proto::types::NetworkAttachment> {
    let name = match config.network_mode.as_str() {
        "" | "default" => DEFAULT_NETWORK,
        mode => mode,
    };
    let mut all = config.networks.clone();
    for attachment in &mut all {
        if matches!(attachment.name.as_str(), "" | "default") {
            attachment.name = name.to_owned();
        }
    }
    // A container that left the network of its mode does not return to it.
    if !config.networks_complete {
        match all.iter().position(|n| n.name == name) {
            Some(at) => all[..=at].rotate_right(1),
            None => all.insert(0, (&to_network(name)).into()),
        }
    }
    // Among equal priorities, the network of the mode stays the first.
    all.sort_by_key(|n| Reverse(n.gw_priority));
    all
}

/// The interface of a container in each of these networks.
pub(super) fn interfaces(
    networks: &[proto::types::NetworkAttachment],
) -> Result<Vec<EndpointOptions>, ContainerError> {
    let options = networks.iter().map(|n| (n.name.as_str(), &n.driver_options));
    endpoint_options::read_all(options).map_err(|e| ContainerError::Invalid(e.0))
}

/// The membership in a network without any wishes.
pub(super) fn to_network(name: &str) -> NetworkAttachment {
    NetworkAttachment {
        network: model::NetworkId::NIL,
        name: name.to_owned(),
        encrypted: false,
        aliases: Vec::new(),
        address: None,
        address6: None,
    }
}

/// The names by which other containers find a container in each of its networks.
pub(super) fn names(id: &str, config: &w::ContainerConfig) -> Vec<String> {
    let hostname = config.task.as_ref().and_then(|t| t.container.as_ref());
    let hostname = hostname
        .map(|spec| spec.hostname.clone())
        .filter(|name| !name.is_empty());
    let short = id[..12].to_owned();
    [config.name.clone(), short].into_iter().chain(hostname).collect()
}

/// The MAC address that the user chose for a container.
pub(super) fn mac(config: &w::ContainerConfig) -> Result<Option<[u8; 6]>, ContainerError> {
    let text = config.options.as_ref().map_or("", |o| o.mac_address.as_str());
    if text.is_empty() {
        return Ok(None);
    }
    let invalid = || ContainerError::Invalid(format!("invalid MAC address: {text:.50}"));
    parse_mac(text).map(Some).ok_or_else(invalid)
}
