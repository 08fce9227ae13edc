//! The subnets of a host's network in Docker's form.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use proto::host::HostNetwork;
use serde_json::{Value, json};

/// The field `IPAM.Config` of a network of this host. As in Docker, it has a range and reserved addresses only if the user chose them.
pub fn host_subnets(network: &HostNetwork) -> Vec<Value> {
    let spec = network.spec.clone().unwrap_or_default();
    let pool = |(subnet, gateway): (&String, &String)| {
        let mut pool = json!({"Subnet": subnet, "Gateway": gateway});
        let Ok(subnet) = subnet.parse::<IpNet>() else {
            return pool;
        };
        let is_inside = |range: &&String| range.parse::<IpNet>().is_ok_and(|range| subnet.contains(&range));
        if let Some(range) = spec.ranges.iter().find(is_inside) {
            pool["IPRange"] = json!(range);
        }
        let is_inside = |address: &str| address.parse::<IpAddr>().is_ok_and(|a| subnet.contains(&a));
        let reserved = spec.reserved.iter().filter(|(_, address)| is_inside(address));
        let reserved: BTreeMap<_, _> = reserved.collect();
        if !reserved.is_empty() {
            pool["AuxiliaryAddresses"] = json!(reserved);
        }
        pool
    };
    network.subnets.iter().zip(&network.gateways).map(pool).collect()
}
