//! Computes who reaches the tasks of a service besides or instead of the members of its networks: the proxies of the nodes, and
//! the services in `allow_from`. Also computes the shares of canaries.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use model::assignment::AssignmentSet;
use model::{NetworkId, NodeId, ServiceId};

/// The `allow_from` of the services that share a network with this host. The size grows with the number of tasks, not of pairs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NetworkPolicy {
    /// Addresses of the tasks, on any host, whose service has `allow_from`.
    pub closed: BTreeSet<IpAddr>,
    /// The service of each address that is closed, or may connect to a closed one.
    pub services: BTreeMap<IpAddr, ServiceId>,
    /// Pairs of a service and a closed service to which it may connect.
    pub allowed: BTreeSet<(ServiceId, ServiceId)>,
}

/// Computes the policy. `owners` returns the addresses in the networks of this host with their services, and is called only if a
/// service has `allow_from`.
pub(crate) fn policy(
    set: &AssignmentSet,
    owners: impl FnOnce() -> BTreeMap<IpAddr, ServiceId>,
) -> NetworkPolicy {
    let allow_from = |id: &ServiceId| set.services.get(id)?.access.allow_from.as_ref();
    if set.services.values().all(|s| s.access.allow_from.is_none()) {
        return NetworkPolicy::default();
    }
    let mut services = owners();
    let mut allowed = BTreeSet::new();
    for server in services.values().collect::<BTreeSet<_>>() {
        if let Some(clients) = allow_from(server) {
            allowed.extend(clients.iter().chain([server]).map(|client| (*client, *server)));
        }
    }
    let clients: BTreeSet<ServiceId> = allowed.iter().map(|(client, _)| *client).collect();
    services.retain(|_, service| clients.contains(service));
    let closed = services
        .iter()
        .filter(|(_, service)| allow_from(service).is_some());
    NetworkPolicy {
        closed: closed.map(|(address, _)| *address).collect(),
        services,
        allowed,
    }
}

/// Keeps the policy for removed services until their tasks have ended: they stay closed, and may still connect where they did.
pub(crate) fn keep_policy(old: &AssignmentSet, new: &mut AssignmentSet) {
    let gone: BTreeSet<ServiceId> = new.services.values().filter(|s| s.gone).map(|s| s.id).collect();
    if gone.is_empty() {
        return;
    }
    for service in new.services.values_mut() {
        let Some(before) = old
            .services
            .get(&service.id)
            .and_then(|s| s.access.allow_from.as_ref())
        else {
            continue;
        };
        let kept = match &service.access.allow_from {
            None if service.gone => before.clone(),
            None => continue,
            Some(now) => {
                let ending = before.iter().filter(|id| gone.contains(id) && !now.contains(id));
                now.iter().chain(ending).copied().collect()
            }
        };
        if service.access.allow_from.as_ref() != Some(&kept) {
            Arc::make_mut(service).access.allow_from = Some(kept);
        }
    }
}

/// The addresses of the canaries that have a weight, each with the share in per cent that the canaries of its service get.
pub(crate) fn canary_shares(set: &AssignmentSet) -> BTreeMap<IpAddr, u32> {
    let mut shares = BTreeMap::new();
    for service in set.services.values() {
        let Some(weight) = service.access.canary_weight else {
            continue;
        };
        for task in service
            .tasks()
            .filter(|t| service.access.canaries.contains(&t.task))
        {
            shares.extend(task.addresses.iter().map(|(_, address)| (*address, weight)));
        }
    }
    shares
}

/// The address at which proxies reach a task that has addresses of its own.
pub(crate) fn first_ipv4(addresses: &[(NetworkId, IpAddr)]) -> Option<Ipv4Addr> {
    addresses.iter().find_map(|(_, address)| match address {
        IpAddr::V4(address) => Some(*address),
        IpAddr::V6(_) => None,
    })
}

/// The address to which the proxy of the node `own` connects for a task on the node `node`. A task without `addresses` is in the
/// network of its host. `host_address` is the address at which the dataplane reaches its own host.
pub fn routed_address(
    set: &AssignmentSet,
    own: NodeId,
    node: Option<NodeId>,
    addresses: &[(NetworkId, IpAddr)],
    host_address: IpAddr,
) -> Option<IpAddr> {
    if !addresses.is_empty() {
        return first_ipv4(addresses).map(IpAddr::V4);
    }
    if node? == own {
        return Some(host_address);
    }
    let address: SocketAddr = set.peers.get(&node?)?.address.parse().ok()?;
    Some(address.ip()).filter(IpAddr::is_ipv4)
}
