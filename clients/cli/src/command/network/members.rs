//! `network inspect`: a network with its services, tasks and nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use client::docker;
use model::compose_names::ProjectContainer;
use model::object::{Network, Node, Object, Service, Task};
use model::spec::Family;
use model::{NetworkId, NodeId, ServiceId};
use proto::types::Kind;
use serde_json::{Value, json};

use crate::client::{Client, Fail};

/// Returns the addresses that are in a network.
fn addresses_in(addresses: &[(NetworkId, IpAddr)], network: &Network) -> Vec<IpAddr> {
    let those = addresses.iter().filter(|(n, _)| *n == network.id);
    those.map(|(_, address)| *address).collect()
}

/// Returns the first address of a family as text; empty without one, as in Docker.
fn address_of(addresses: &[IpAddr], family: Family) -> String {
    let one = addresses.iter().find(|a| Family::of(**a) == family);
    one.map(ToString::to_string).unwrap_or_default()
}

/// Returns the JSON about a network with its services, tasks and nodes, like `docker network inspect --verbose`.
pub(crate) async fn with_members(client: &Client, network: &Network) -> Result<Value, Fail> {
    let objects = |list: Vec<Object>| list.into_iter();
    let nodes: BTreeMap<_, _> = objects(client.list(Kind::Node, &[]).await?)
        .filter_map(|o| {
            if let Object::Node(n) = o {
                Some((n.id, n))
            } else {
                None
            }
        })
        .collect();
    let services: BTreeMap<_, _> = objects(client.list(Kind::Service, &[]).await?)
        .filter_map(|o| {
            if let Object::Service(s) = o {
                Some((s.id, s))
            } else {
                None
            }
        })
        .collect();
    let tasks = objects(client.list(Kind::Task, &[]).await?)
        .filter_map(|o| if let Object::Task(t) = o { Some(t) } else { None })
        .collect();
    Ok(describe(network, &nodes, &services, tasks))
}

/// Builds the JSON for [`with_members`] from these objects.
fn describe(
    network: &Network,
    nodes: &BTreeMap<NodeId, Arc<Node>>,
    services: &BTreeMap<ServiceId, Arc<Service>>,
    tasks: Vec<Arc<Task>>,
) -> Value {
    let mut members: Vec<(Vec<IpAddr>, Arc<Task>)> = (tasks.into_iter())
        .filter(|t| !t.status.state.is_terminal())
        .map(|t| (addresses_in(&t.addresses, network), t))
        .filter(|(addresses, _)| !addresses.is_empty())
        .collect();
    members.sort_by_key(|(addresses, task)| (task.service_name.clone(), task.slot, addresses.clone()));
    let peers: BTreeSet<_> = members.iter().filter_map(|(_, task)| task.node).collect();
    let host = |node: &Node| {
        let address = &node.description.address;
        address
            .rsplit_once(':')
            .map_or(address.clone(), |(host, _)| host.to_owned())
    };
    let peers: Vec<Value> = (peers.iter().filter_map(|id| nodes.get(id)))
        .map(|node| json!({"Name": node.description.hostname, "IP": host(node)}))
        .collect();
    let containers: serde_json::Map<String, Value> = (members.iter())
        .map(|(addresses, task)| {
            let node = task.node.and_then(|id| nodes.get(&id));
            let of_compose = ProjectContainer::of_view(task).and_then(|own| own.name(task.slot));
            let shown = json!({
                "Name": of_compose.unwrap_or_else(|| task.container_name()),
                "IPv4Address": address_of(addresses, Family::V4), "IPv6Address": address_of(addresses, Family::V6),
                "Node": node.map(|n| n.description.hostname.clone()),
                "EndpointIP": node.map(|n| host(n)),
                "State": task.status.state.as_str(),
            });
            (task.id.to_string(), shown)
        })
        .collect();
    let balanced: serde_json::Map<String, Value> = (services.values())
        .filter_map(|service| {
            let vips = addresses_in(&service.endpoint.vips, network);
            if vips.is_empty() {
                return None;
            }
            let tasks = members.iter().filter(|(_, t)| t.service == service.id);
            let tasks: Vec<Value> = tasks
                .map(|(addresses, t)| {
                    json!({
                        "Name": t.name(), "EndpointID": t.id.to_string(),
                        "IPv4Address": address_of(addresses, Family::V4), "IPv6Address": address_of(addresses, Family::V6),
                    })
                })
                .collect();
            let shown = json!({"VIP": address_of(&vips, Family::V4), "VIP6": address_of(&vips, Family::V6), "Tasks": tasks});
            Some((service.spec.name.clone(), shown))
        })
        .collect();
    let mut shown = docker::network(network);
    shown["Peers"] = peers.into();
    shown["Containers"] = containers.into();
    shown["Services"] = balanced.into();
    shown
}

#[cfg(test)]
mod tests {
    use model::TaskId;
    use model::object::{Endpoint, Meta};
    use model::spec::NetworkSpec;

    use super::*;

    #[test]
    fn a_network_with_ipv6_shows_both_addresses_of_its_members() {
        let network = |id: u128, ipv6: bool| Network {
            owner: None,
            id: NetworkId(id),
            meta: Meta::default(),
            spec: NetworkSpec {
                ipv6,
                ..NetworkSpec::default()
            },
            subnets: Vec::new(),
            vni: 1,
        };
        let addresses = |last: u8| {
            [
                (1, format!("10.0.0.{last}")),
                (2, format!("10.0.1.{last}")),
                (2, format!("fd00::{last}")),
            ]
            .map(|(n, a)| (NetworkId(n), a.parse().unwrap()))
            .to_vec()
        };
        let service = Service {
            endpoint: Endpoint {
                ports: Vec::new(),
                vips: addresses(9),
                name_vips: Vec::new(),
            },
            ..Service::new(ServiceId(9), Meta::default(), Default::default())
        };
        let task = Task {
            id: TaskId(1),
            service: ServiceId(9),
            service_name: "web".into(),
            addresses: addresses(2),
            ..Task::default()
        };
        let id = task.id.to_string();
        for (network, four, six) in [
            (network(1, false), ["10.0.0.2", "10.0.0.9"], ["", ""]),
            (network(2, true), ["10.0.1.2", "10.0.1.9"], ["fd00::2", "fd00::9"]),
        ] {
            let services = BTreeMap::from([(service.id, Arc::new(service.clone()))]);
            let tasks = vec![Arc::new(task.clone())];
            let shown = describe(&network, &BTreeMap::new(), &services, tasks);
            assert_eq!(shown["EnableIPv6"], network.spec.ipv6);
            let container = &shown["Containers"][&id];
            assert_eq!(container["IPv4Address"], four[0]);
            assert_eq!(container["IPv6Address"], six[0]);
            let balanced = &shown["Services"][""];
            assert_eq!(balanced["VIP"], four[1]);
            assert_eq!(balanced["VIP6"], six[1]);
            assert_eq!(balanced["Tasks"].as_array().map(Vec::len), Some(1));
            assert_eq!(balanced["Tasks"][0]["IPv6Address"], six[0]);
        }
        let mut both = network(2, true);
        both.spec.name = "both".into();
        both.subnets = ["10.0.1.0/24", "fd00::/64"].map(|s| s.parse().unwrap()).to_vec();
        let config = &docker::network(&both)["IPAM"]["Config"];
        assert_eq!(config[0], json!({"Subnet": "10.0.1.0/24", "Gateway": "10.0.1.1"}));
        assert_eq!(config[1]["Gateway"], "fd00::1");
        let networks = [Arc::new(both)];
        let attachments = &docker::task(&task, &networks)["NetworksAttachments"];
        assert_eq!(attachments.as_array().map(Vec::len), Some(2), "one a network");
        assert_eq!(
            attachments[0]["Addresses"],
            json!(["10.0.0.2"]),
            "of a network that is gone"
        );
        assert_eq!(attachments[1]["Addresses"], json!(["10.0.1.2/24", "fd00::2/64"]));
        assert_eq!(attachments[1]["Network"]["Spec"]["Name"], "both");
        let endpoint = &docker::service(&service, &networks)["Endpoint"];
        assert_eq!(endpoint["VirtualIPs"][1]["Addr"], "10.0.1.9/24");
        assert_eq!(endpoint["Spec"]["Mode"], "vip");
    }
}
