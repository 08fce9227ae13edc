//! The networks of this host in Docker's form, with `host` and `none`, which every host has.

use proto::control::Filter;
use proto::host::{HostNetwork, ListHostNetworksRequest};
use proto::types::NetworkSpec;
use serde_json::{Value, json};

use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::filters::{boolean, match_all, unknown};
use crate::http::request::has_label;
use client::docker::host_subnets;
use client::predefined::predefined_id;
use client::time;

/// Names of the networks that every host has.
const PREDEFINED: [&str; 3] = ["bridge", "host", "none"];

/// Returns the networks of this host.
pub(super) async fn all(daemon: &Daemon) -> Result<Vec<HostNetwork>, ApiError> {
    let reply = daemon
        .host()
        .list_host_networks(ListHostNetworksRequest {})
        .await?;
    let mut all = reply.into_inner().networks;
    for (name, driver) in [("host", "host"), ("none", "null")] {
        if !all.iter().any(|network| self::name(network) == name) {
            all.push(predefined(name, driver));
        }
    }
    Ok(all)
}

pub(super) fn predefined(name: &str, driver: &str) -> HostNetwork {
    HostNetwork {
        id: predefined_id(name),
        spec: Some(NetworkSpec {
            name: name.into(),
            driver: driver.into(),
            ..NetworkSpec::default()
        }),
        ..HostNetwork::default()
    }
}

pub(super) fn name(network: &HostNetwork) -> &str {
    network.spec.as_ref().map_or("", |spec| &spec.name)
}

pub(super) fn is_predefined(network: &HostNetwork) -> bool {
    PREDEFINED.contains(&name(network))
}

/// Whether a network has the properties that the filters ask for.
pub(super) fn matches(network: &HostNetwork, filters: &[Filter]) -> Result<bool, ApiError> {
    match_all(filters, |filter| has(network, filter))
}

fn has(network: &HostNetwork, filter: &Filter) -> Result<bool, ApiError> {
    let spec = network.spec.clone().unwrap_or_default();
    let value = filter.value.as_str();
    Ok(match filter.key.as_str() {
        "id" => network.id.starts_with(value),
        "name" => spec.name.contains(value),
        "driver" => driver(&spec) == value,
        "label" => has_label(&spec.labels, value),
        "scope" => value == "local",
        "type" => is_predefined(network) == (value == "builtin"),
        "dangling" => {
            let is_used = is_predefined(network) || !network.members.is_empty();
            is_used != boolean("dangling", value)?
        }
        other => return Err(unknown(other)),
    })
}

fn driver(spec: &NetworkSpec) -> &str {
    if spec.driver.is_empty() {
        "bridge"
    } else {
        &spec.driver
    }
}

/// A network in Docker's form, without its containers.
pub(super) fn shown(network: &HostNetwork) -> Value {
    let spec = network.spec.clone().unwrap_or_default();
    json!({
        "Name": spec.name, "Id": network.id, "Created": time::shown(network.created_at_ms), "Scope": "local", "Driver": driver(&spec),
        "EnableIPv4": true, "EnableIPv6": spec.ipv6, "Internal": spec.internal, "Attachable": spec.attachable, "Ingress": false,
        "IPAM": {"Driver": "default", "Options": null, "Config": host_subnets(network)},
        "ConfigFrom": {"Network": ""}, "ConfigOnly": false, "Containers": {}, "Options": spec.options, "Labels": spec.labels,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::host::HostNetworkMember;

    fn shop() -> HostNetwork {
        HostNetwork {
            id: "b0c1".into(),
            spec: Some(NetworkSpec {
                name: "shop_default".into(),
                labels: [("tier".to_owned(), "web".to_owned())].into(),
                ranges: vec!["172.18.5.0/24".into()],
                reserved: [("router".to_owned(), "172.18.0.9".to_owned())].into(),
                ..NetworkSpec::default()
            }),
            subnets: vec!["172.18.0.0/16".into(), "fd00::/64".into()],
            gateways: vec!["172.18.0.1".into(), "fd00::1".into()],
            members: vec![HostNetworkMember::default()],
            ..HostNetwork::default()
        }
    }

    #[test]
    fn filters_choose_networks_as_in_docker() {
        let filter = |text: &str| {
            let (key, value) = text.split_once('=').expect("KEY=VALUE");
            Filter {
                key: key.into(),
                value: value.into(),
            }
        };
        for (text, of_shop, of_host) in [
            ("", true, true),
            ("name=shop", true, false),
            ("name=shop name=host", true, true),
            ("id=b0", true, false),
            ("driver=bridge", true, false),
            ("label=tier label=other", false, false),
            ("scope=local type=custom", true, false),
            ("type=builtin", false, true),
            ("dangling=true", false, false),
            ("dangling=0", true, true),
            ("scope=swarm", false, false),
        ] {
            let filters: Vec<Filter> = text.split_whitespace().map(filter).collect();
            assert_eq!(matches(&shop(), &filters), Ok(of_shop), "{text}");
            assert_eq!(
                matches(&predefined("host", "host"), &filters),
                Ok(of_host),
                "{text}"
            );
        }
        assert!(matches(&shop(), &[filter("colour=red")]).is_err());
    }

    #[test]
    fn a_network_of_the_host_has_the_fields_that_clients_read() {
        let shown = shown(&shop());
        for (field, expected) in [
            ("/Driver", json!("bridge")),
            ("/Scope", json!("local")),
            (
                "/IPAM/Config",
                json!([
                    {"Subnet": "172.18.0.0/16", "Gateway": "172.18.0.1", "IPRange": "172.18.5.0/24", "AuxiliaryAddresses": {"router": "172.18.0.9"}},
                    {"Subnet": "fd00::/64", "Gateway": "fd00::1"},
                ]),
            ),
            ("/Labels/tier", json!("web")),
            ("/Options", json!({})),
        ] {
            assert_eq!(shown.pointer(field), Some(&expected), "{field}");
        }
    }
}
