//! The networks of a container, with its names and addresses there.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use proto::types::NetworkAttachment;
use serde::Deserialize;
use serde_json::Value;

use super::{Parts, host_config, hosts};
use crate::spec::decode::decode;
use crate::spec::form::forms;
use crate::spec::{SpecError, refuse};

/// The network of a container without another one. Docker's clients also call it `default`.
const BRIDGE: &str = "bridge";
/// The mode of a container that has no network.
const NONE: &str = "none";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct CreateRequestJson {
    networking_config: NetworkingConfigJson,
    /// Means the same as the mode `none`. Docker then ignores all other settings of networks.
    network_disabled: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NetworkingConfigJson {
    endpoints_config: BTreeMap<String, EndpointSettingsJson>,
}

forms! {
    struct NetworkModeJson {
        network_mode: String,
    }
}

/// The fields about the present state, such as `Gateway`, are part of replies only, so they are not read.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct EndpointSettingsJson {
    #[serde(rename = "IPAMConfig")]
    ipam: EndpointIpamConfigJson,
    links: Vec<String>,
    aliases: Vec<String>,
    mac_address: String,
    driver_opts: BTreeMap<String, String>,
    gw_priority: i64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct EndpointIpamConfigJson {
    #[serde(rename = "IPv4Address")]
    address: String,
    #[serde(rename = "IPv6Address")]
    address6: String,
    #[serde(rename = "LinkLocalIPs")]
    link_local: Vec<String>,
}

/// The wanted membership of a container in a network.
#[derive(Debug, Default, PartialEq)]
pub struct WantedEndpoint {
    /// The network, with the names and addresses of the container there.
    pub network: NetworkAttachment,
    /// Names of other containers, as `NAME:ALIAS`.
    pub links: Vec<String>,
    mac: String,
}

pub(super) fn read(body: &Value, parts: &mut Parts) -> Result<(), SpecError> {
    let request: CreateRequestJson = decode(body)?;
    if request.network_disabled {
        parts.config.network_mode = NONE.to_owned();
        return Ok(());
    }
    let networking = request.networking_config;
    let mode = host_config::<NetworkModeJson>(body)?.network_mode;
    let usual = |name: String| {
        if ["", "default"].contains(&name.as_str()) {
            BRIDGE.to_owned()
        } else {
            name
        }
    };
    let mode = usual(mode);
    for (name, json) in networking.endpoints_config {
        let endpoint = wanted(&usual(name), json)?;
        let new = endpoint.links.into_iter();
        let new: Vec<String> = new.filter(|link| !parts.options.links.contains(link)).collect();
        parts.options.links.extend(new);
        if !endpoint.mac.is_empty() {
            let mac = std::mem::replace(&mut parts.options.mac_address, endpoint.mac);
            refuse(
                !mac.is_empty() && mac != parts.options.mac_address,
                "a container with several MacAddress values",
                "set one of them",
            )?;
        }
        parts.config.networks.push(endpoint.network);
    }
    // The first network is that of the mode.
    parts.config.networks.sort_by_key(|network| network.name != mode);
    // The mode alone says the same as a membership without other settings.
    let plain = NetworkAttachment {
        name: mode.clone(),
        ..NetworkAttachment::default()
    };
    if parts.config.networks == [plain] {
        parts.config.networks.clear();
    }
    parts.config.network_mode = mode;
    Ok(())
}

pub(super) fn shown(parts: &Parts) -> NetworkModeJson {
    let modes = [&parts.form.network_mode, &parts.config.network_mode];
    let given = modes.into_iter().find(|mode| !mode.is_empty());
    let network_mode = given.map_or(BRIDGE, String::as_str).to_owned();
    NetworkModeJson { network_mode }
}

fn wanted(network: &str, json: EndpointSettingsJson) -> Result<WantedEndpoint, SpecError> {
    let what = |setting: &str| format!("{setting} for the network {network:.200}");
    refuse(
        !json.ipam.link_local.is_empty(),
        &what("LinkLocalIPs"),
        "leave them out",
    )?;
    Ok(WantedEndpoint {
        links: json
            .links
            .iter()
            .map(|l| hosts::link(l))
            .collect::<Result<_, _>>()?,
        mac: json.mac_address,
        network: NetworkAttachment {
            name: network.to_owned(),
            aliases: json.aliases,
            gw_priority: json.gw_priority,
            driver_options: json.driver_opts,
            address: address::<Ipv4Addr>(network, json.ipam.address)?,
            address6: address::<Ipv6Addr>(network, json.ipam.address6)?,
            ..NetworkAttachment::default()
        },
    })
}

/// Checks an address, which may be empty.
fn address<A: FromStr + Into<IpAddr>>(network: &str, text: String) -> Result<String, SpecError> {
    if text.is_empty() || text.parse::<A>().is_ok() {
        return Ok(text);
    }
    Err(SpecError::Invalid(format!(
        "invalid address \"{text:.200}\" for the network {network:.200}: write one such as 10.0.1.9 in IPv4Address, or one such as fd00::9 \
         in IPv6Address"
    )))
}

/// The body of `POST /networks/{id}/connect`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ConnectRequestJson {
    endpoint_config: EndpointSettingsJson,
}

/// Converts the body of `POST /networks/{id}/connect`, by which a container joins a network.
///
/// `MacAddress` has no effect here, as in Docker up to API 1.53. Clients such as Watchtower send the endpoint of an inspection.
///
/// # Errors
/// [`SpecError`] if the JSON does not fit, or if it contains a setting that rswarm does not have.
pub fn endpoint(network: &str, body: &Value) -> Result<WantedEndpoint, SpecError> {
    wanted(network, decode::<ConnectRequestJson>(body)?.endpoint_config)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_endpoint_of_an_inspection_can_be_connected_again() {
        let inspected = json!({"EndpointConfig": {
            "IPAMConfig": null, "Aliases": ["app"], "MacAddress": "02:42:ac:11:00:02", "IPAddress": "172.17.0.2", "GwPriority": 0,
        }});
        assert_eq!(endpoint("bridge", &inspected).unwrap().network.aliases, ["app"]);
    }
}
