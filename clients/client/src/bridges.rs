//! The networks that `docker network create` makes without a driver. The managers do not know them, and no service can join one.

use std::collections::BTreeMap;

use model::spec::{HOST_NETWORK, NetworkSpec};
use proto::control::spec::Spec;
use proto::host::{HostNetworkRequest, ListContainersRequest, ListHostNetworksRequest};
use proto::types::Kind;
use tonic::Status;

use crate::calls::{CallError, Client};

/// The networks that each host has.
pub(crate) const PREDEFINED_NETWORKS: [&str; 3] = [HOST_NETWORK, "bridge", "none"];

/// A network for the single containers of the called host.
pub(crate) struct HostBridge {
    pub spec: NetworkSpec,
    /// Whether it is known that no container has it, not even a stopped one.
    pub is_unused: bool,
}

impl HostBridge {
    /// The network of the cluster that can take its place. Absent: a container or a setting would be affected.
    pub(crate) fn replacement(&self) -> Option<NetworkSpec> {
        let is_plain = self.spec.options.is_empty() && self.spec.subnets.is_empty();
        (self.is_unused && is_plain).then(|| NetworkSpec {
            driver: "overlay".into(),
            attachable: true,
            ..self.spec.clone()
        })
    }

    /// Tells a user who names it for a service how to replace it.
    pub(crate) fn refusal(&self) -> String {
        let (own, name) = (&self.spec, &self.spec.name);
        let mut flags = vec!["--attachable".to_owned()];
        flags.extend(own.internal.then(|| "--internal".to_owned()));
        flags.extend(own.ipv6.then(|| "--ipv6".to_owned()));
        flags.extend(own.subnets.iter().map(|subnet| format!("--subnet {subnet}")));
        flags.extend(own.ranges.iter().map(|range| format!("--ip-range {range}")));
        let first = if self.is_unused {
            ""
        } else {
            "stop its containers, and "
        };
        let lost = if own.options.is_empty() {
            ""
        } else {
            ". That drops its --opt"
        };
        format!(
            "network {name} is a bridge for the single containers of one host, and services need a network of the cluster: {first}replace it with `rswarm network rm {name} && rswarm network create {} {name}`{lost}",
            flags.join(" ")
        )
    }
}

/// The bridges with these names that users have made. A user who may not see them gets none.
pub(crate) async fn list<E: CallError>(client: &Client<E>, names: &[String]) -> BTreeMap<String, HostBridge> {
    let request = ListHostNetworksRequest::default();
    let listed = client.host().list_host_networks(request).await;
    let mut networks = listed
        .map(|reply| reply.into_inner().networks)
        .unwrap_or_default();
    networks.retain(|network| {
        let name = select::networks::name(network);
        !PREDEFINED_NETWORKS.contains(&name) && names.iter().any(|wanted| wanted == name)
    });
    if networks.is_empty() {
        return BTreeMap::new();
    }
    let request = ListContainersRequest {
        all: true,
        filters: Vec::new(),
    };
    let containers = client.host().list_containers(request).await;
    let bridges = networks.into_iter().filter_map(|network| {
        let is_unused = containers.as_ref().is_ok_and(|reply| {
            let mut endpoints = reply.get_ref().containers.iter().flat_map(|own| &own.endpoints);
            endpoints.all(|endpoint| endpoint.network != network.id)
        });
        let spec = NetworkSpec::try_from(network.spec?).ok()?;
        Some((spec.name.clone(), HostBridge { spec, is_unused }))
    });
    bridges.collect()
}

/// Checks the name of a new network of the cluster.
///
/// # Errors
/// A bridge of the called host has this name.
pub async fn check_name_is_free<E: CallError>(client: &Client<E>, name: &str) -> Result<(), E> {
    if list(client, &[name.to_owned()]).await.contains_key(name) {
        return Err(Status::already_exists(format!(
            "network with name {name} already exists as a bridge of this host: choose another name, or run `rswarm network rm {name}` first"
        ))
        .into());
    }
    Ok(())
}

/// The way back for a command that fails after it has replaced a bridge.
pub(crate) struct ReplacedBridge {
    client: Client<Status>,
    /// ID of the network of the cluster.
    successor: String,
    spec: NetworkSpec,
}

impl ReplacedBridge {
    /// Makes the bridge again, and returns a sentence with the outcome. The managers keep a successor that is in use.
    pub(crate) async fn put_back(self) -> String {
        let name = &self.spec.name;
        let removed = self.client.remove(Kind::Network, self.successor, false).await;
        if let Err(status) = removed {
            return format!(
                "A network of the cluster stays in place of the bridge {name}: {}",
                status.message()
            );
        }
        let spec = proto::types::NetworkSpec::from(&self.spec);
        let made = self.client.host().create_host_network(spec).await;
        match made {
            Ok(_) => format!("The network {name} is a bridge again"),
            Err(status) => format!(
                "The bridge {name} is gone, so run `rswarm network create -d bridge {name}`: {}",
                status.message()
            ),
        }
    }
}

/// The bridge goes last, so that a refusal leaves it. The host refuses if a container has started in it meanwhile.
pub(crate) async fn replace<E: CallError>(
    client: &Client<E>,
    network: &NetworkSpec,
) -> Result<ReplacedBridge, E> {
    let made = client.create(Spec::Network(network.into())).await?;
    let request = HostNetworkRequest {
        network: network.name.clone(),
    };
    let removed = client.host().remove_host_network(request).await;
    if let Err(status) = removed {
        client.remove(Kind::Network, made.id, false).await?;
        return Err(status.into());
    }
    Ok(ReplacedBridge {
        client: client.with_errors(),
        successor: made.id,
        spec: NetworkSpec {
            driver: "bridge".into(),
            attachable: false,
            ..network.clone()
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_keeps_the_settings_and_names_containers_only_if_there_are_some() {
        for is_unused in [true, false] {
            let spec = NetworkSpec {
                name: "lab".into(),
                internal: true,
                subnets: vec!["10.9.0.0/24".parse().unwrap()],
                ..NetworkSpec::default()
            };
            let text = HostBridge { spec, is_unused }.refusal();
            assert!(text.ends_with("--internal --subnet 10.9.0.0/24 lab`"), "{text}");
            assert_eq!(text.contains("stop its containers"), !is_unused, "{text}");
        }
    }
}
