//! The DNS names that Compose gives to containers, such as `shop-db-1`.
//!
//! No policy judges these names. So each yields to any other name in its network, and never leads to two services.

use std::collections::BTreeMap;
use std::net::IpAddr;

use model::assignment::{AssignmentSet, ServiceEndpoints, ServiceNetwork};

use crate::stack_names::visited;
use crate::task_names::TaskNames;

/// Adds the names of containers to `names`, which must have all other names of the networks.
pub(crate) fn add(
    set: &AssignmentSet,
    names: &mut BTreeMap<(u32, String), Vec<IpAddr>>,
    near: &mut TaskNames<'_>,
) {
    let mut claims: BTreeMap<(u32, String), Vec<_>> = BTreeMap::new();
    for service in set
        .services
        .values()
        .filter(|s| !s.access.container_stems.is_empty())
    {
        for network in &service.networks {
            let known = set.networks.get(&network.network);
            let Some(known) = known.filter(|_| visited(set, service, network.network).is_none()) else {
                continue;
            };
            for (slot, addresses) in slots(service, network) {
                for stem in &service.access.container_stems {
                    let name = (known.vni, format!("{stem}-{slot}").to_ascii_lowercase());
                    claims.entry(name).or_default().push((service, addresses.clone()));
                }
            }
        }
    }
    claims.retain(|name, _| !names.contains_key(name));
    for ((network, name), rivals) in claims {
        let is_contested = rivals.len() > 1;
        for (service, addresses) in rivals {
            if is_contested || service.is_single {
                near.add(
                    service.id,
                    &service.stack,
                    &[(network, name.clone(), addresses.clone())],
                );
            }
            if !is_contested {
                names.insert((network, name.clone()), addresses);
            }
        }
    }
}

/// The addresses of each replica in a network. A single one has the virtual addresses, which outlast its tasks.
fn slots(service: &ServiceEndpoints, network: &ServiceNetwork) -> BTreeMap<u64, Vec<IpAddr>> {
    let mut slots: BTreeMap<u64, Vec<IpAddr>> = BTreeMap::new();
    // The tasks that get clients come first.
    for task in service.tasks() {
        let here = task.addresses.iter().filter(|(id, _)| *id == network.network);
        let addresses = Vec::from_iter(here.map(|(_, address)| *address));
        if let Some(Ok(slot)) = task.name.rsplit('.').next().map(str::parse::<u64>)
            && !addresses.is_empty()
        {
            slots.entry(slot).or_insert(addresses);
        }
    }
    if service.is_single && !network.vips.is_empty() {
        let numbers = slots.into_keys().chain([1]);
        return numbers.map(|slot| (slot, network.vips.clone())).collect();
    }
    slots
}
