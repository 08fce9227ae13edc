//! The containers of this host that are in a network.

use proto::host::{Container, ListContainersRequest};
use serde_json::{Map, Value, json};

use crate::daemon::Daemon;
use crate::error::ApiError;

/// Returns the running containers in a network by their IDs, with their addresses there.
pub(super) async fn members(daemon: &Daemon, id: &str, name: &str) -> Result<Value, ApiError> {
    let request = ListContainersRequest::default();
    let reply = daemon.host().list_containers(request).await?.into_inner();
    let members = reply.containers.iter();
    let members = members.filter_map(|container| Some((container.id.clone(), member(container, id, name)?)));
    Ok(members.collect::<Map<_, _>>().into())
}

fn member(container: &Container, id: &str, name: &str) -> Option<Value> {
    let endpoint = container.endpoints.iter().find(|endpoint| endpoint.network == id);
    let uses_mode = ["host", "none"].contains(&name) && container.network_mode == name;
    if endpoint.is_none() && !uses_mode {
        return None;
    }
    let endpoint = endpoint.cloned().unwrap_or_default();
    let with_prefix = |address: &str, prefix: u32| match address {
        "" => String::new(),
        address => format!("{address}/{prefix}"),
    };
    Some(json!({
        "Name": select::containers::shown_name(container), "EndpointID": container.id, "MacAddress": endpoint.mac,
        "IPv4Address": with_prefix(&endpoint.address, endpoint.prefix), "IPv6Address": with_prefix(&endpoint.address6, endpoint.prefix6),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::host::Endpoint;

    #[test]
    fn the_container_of_a_project_has_its_name_of_compose() {
        let container = Container {
            name: "shop_db.1.x".into(),
            compose_name: "shop-db-1".into(),
            network_mode: "host".into(),
            ..Container::default()
        };
        assert_eq!(member(&container, "ffff", "host").unwrap()["Name"], "shop-db-1");
    }

    #[test]
    fn a_container_is_shown_in_its_networks_only() {
        let in_shop = Container {
            name: "web".into(),
            endpoints: vec![Endpoint {
                network: "b0c1".into(),
                address: "172.18.0.2".into(),
                prefix: 16,
                ..Endpoint::default()
            }],
            ..Container::default()
        };
        let on_host = Container {
            network_mode: "host".into(),
            ..Container::default()
        };
        for (container, id, name, address) in [
            (&in_shop, "b0c1", "shop", Some("172.18.0.2/16")),
            (&in_shop, "ffff", "host", None),
            (&on_host, "ffff", "host", Some("")),
            (&on_host, "b0c1", "shop", None),
        ] {
            let shown = member(container, id, name);
            let found = shown.as_ref().and_then(|shown| shown["IPv4Address"].as_str());
            assert_eq!(found, address, "{name}");
        }
    }
}
