//! Calls about the networks of this host, and about the networks of its containers.

use std::sync::Arc;

use model::object::Network;
use model::spec::NetworkSpec;
use proto::host as w;
use tonic::Status;

use super::{HostService, task_containers};
use crate::containers::{Entry, HostContainers, network_message};

/// Describes a network with its members.
fn with_members(containers: &HostContainers, network: &Network) -> w::HostNetwork {
    let members = containers.networks.members(network.id).into_iter();
    let member = |(id, addresses): (String, Vec<std::net::IpAddr>)| {
        let find = |is: fn(&std::net::IpAddr) -> bool| {
            let found = addresses.iter().find(|a| is(a));
            found.map(ToString::to_string).unwrap_or_default()
        };
        w::HostNetworkMember {
            name: containers
                .get(&id)
                .map(|e| e.config().name.clone())
                .unwrap_or_default(),
            container: id,
            address: find(std::net::IpAddr::is_ipv4),
            address6: find(std::net::IpAddr::is_ipv6),
            mac: String::new(),
        }
    };
    w::HostNetwork {
        members: members.map(member).collect(),
        ..network_message(network)
    }
}

pub(super) fn create(host: &HostService, spec: proto::types::NetworkSpec) -> Result<w::HostNetwork, Status> {
    let spec = NetworkSpec::try_from(spec).map_err(|e| Status::invalid_argument(e.to_string()))?;
    let network = host.containers.networks.create(spec)?;
    host.containers.report_network(&network, "create", None);
    Ok(network_message(&network))
}

pub(super) fn list(host: &HostService) -> w::ListHostNetworksReply {
    let networks = host.containers.networks.list();
    let networks = networks.iter().map(|n| with_members(&host.containers, n));
    w::ListHostNetworksReply {
        networks: networks.collect(),
    }
}

pub(super) fn remove(host: &HostService, reference: &str) -> Result<(), Status> {
    let network = host.containers.networks.remove(reference)?;
    host.containers.report_network(&network, "destroy", None);
    Ok(())
}

/// Finds a container whose networks can be changed.
fn find(host: &HostService, reference: &str) -> Result<Arc<Entry>, Status> {
    host.containers.find(reference).map_err(|missing| {
        let missing = missing.into();
        task_containers::refuse_networks(host, reference, missing)
    })
}

pub(super) async fn connect(host: &HostService, r: w::ConnectContainerRequest) -> Result<(), Status> {
    let entry = find(host, &r.container)?;
    let network = r.network.unwrap_or_default();
    host.containers.connect(&entry, network, r.links).await?;
    Ok(())
}

pub(super) async fn disconnect(host: &HostService, r: w::DisconnectContainerRequest) -> Result<(), Status> {
    let entry = find(host, &r.container)?;
    host.containers.disconnect(&entry, &r.network).await?;
    Ok(())
}
