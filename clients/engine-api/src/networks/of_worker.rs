//! The networks of the cluster that a worker shows: those of the containers that the caller sees there. No manager is asked.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use proto::host::{HostNetwork, HostNetworkMember, ListContainersRequest};
use proto::types::NetworkSpec;

use super::local;
use crate::daemon::Daemon;
use crate::error::ApiError;

/// Returns these networks with their names and subnets; none on a host that is no worker.
pub(super) async fn list(daemon: &Daemon) -> Result<Vec<HostNetwork>, ApiError> {
    if !daemon.info().await.is_ok_and(|info| info.active && !info.manager) {
        return Ok(Vec::new());
    }
    let own = local::list(daemon, Vec::new()).await?;
    let request = ListContainersRequest::default();
    let reply = daemon.host().list_containers(request).await?.into_inner();
    let mut found: BTreeMap<String, HostNetwork> = BTreeMap::new();
    for endpoint in reply
        .containers
        .into_iter()
        .flat_map(|container| container.endpoints)
    {
        if endpoint.network.is_empty() || own.iter().any(|n| n.id == endpoint.network) {
            continue;
        }
        let network = found.entry(endpoint.network.clone()).or_default();
        for (address, prefix, gateway) in [
            (endpoint.address, endpoint.prefix, endpoint.gateway),
            (endpoint.address6, endpoint.prefix6, endpoint.gateway6),
        ] {
            if let Some(new) = subnet(&address, prefix).filter(|new| !network.subnets.contains(new)) {
                network.subnets.push(new);
                network.gateways.push(gateway);
            }
        }
        network.id = endpoint.network;
        // The filter `dangling` counts them.
        network.members.push(HostNetworkMember::default());
        network.spec = Some(NetworkSpec {
            name: endpoint.name,
            driver: "overlay".into(),
            ipv6: network.subnets.iter().any(|known| known.contains(':')),
            ..NetworkSpec::default()
        });
    }
    Ok(found.into_values().collect())
}

/// Finds one of them by its name, or by the beginning of its ID if no other begins like this.
pub(super) async fn find(daemon: &Daemon, reference: &str) -> Result<Option<HostNetwork>, ApiError> {
    let mut all = list(daemon).await?;
    if let Some(named) = all.iter().position(|n| select::networks::name(n) == reference) {
        return Ok(Some(all.swap_remove(named)));
    }
    all.retain(|n| n.id.starts_with(reference));
    Ok(all.pop().filter(|_| all.is_empty()))
}

fn subnet(address: &str, prefix: u32) -> Option<String> {
    let first = match address.parse::<IpAddr>().ok()? {
        IpAddr::V4(own) => IpAddr::V4(own & !Ipv4Addr::from(u32::MAX.checked_shr(prefix)?)),
        IpAddr::V6(own) => IpAddr::V6(own & !Ipv6Addr::from(u128::MAX.checked_shr(prefix)?)),
    };
    Some(format!("{first}/{prefix}"))
}
