//! The networks of this host in Docker's form.

use proto::control::Filter;
use proto::host::{HostNetwork, ListHostNetworksRequest};
use serde_json::{Value, json};

use crate::daemon::Daemon;
use crate::error::ApiError;
use client::docker::host_subnets;
use client::time;

/// Returns the networks of this host that match the filters.
pub(super) async fn list(daemon: &Daemon, filters: Vec<Filter>) -> Result<Vec<HostNetwork>, ApiError> {
    let request = ListHostNetworksRequest { filters };
    Ok(daemon
        .host()
        .list_host_networks(request)
        .await?
        .into_inner()
        .networks)
}

/// A network in Docker's form, without its containers.
pub(super) fn shown(network: &HostNetwork) -> Value {
    let spec = network.spec.clone().unwrap_or_default();
    json!({
        "Name": spec.name, "Id": network.id, "Created": time::shown(network.created_at_ms), "Scope": select::networks::scope(network), "Driver": select::networks::driver(network),
        "EnableIPv4": true, "EnableIPv6": spec.ipv6, "Internal": spec.internal, "Attachable": spec.attachable, "Ingress": spec.ingress && select::networks::scope(network) == "swarm",
        "IPAM": {"Driver": "default", "Options": null, "Config": host_subnets(network)},
        "ConfigFrom": {"Network": ""}, "ConfigOnly": false, "Containers": {}, "Options": spec.options, "Labels": spec.labels,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::host::HostNetworkMember;
    use proto::types::NetworkSpec;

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
