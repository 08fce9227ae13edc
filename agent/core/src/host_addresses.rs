//! The addresses in the subnets of a host's network: the gateway, the addresses for containers, and those that stay free.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpAddrRange, IpNet, Ipv4AddrRange, Ipv6AddrRange};
use model::spec::NetworkSpec;

/// IPv4 subnets with at least this prefix length have no broadcast address (RFC 3021).
const POINT_TO_POINT: u8 = 31;

/// Why a network cannot have the addresses that its user chose.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// An address or a range is in no subnet of the network.
    #[error("the {purpose} {choice} is outside of the subnets of the network ({subnets}): choose one inside")]
    Outside {
        /// Purpose of the address, such as `gateway`.
        purpose: &'static str,
        /// The address or the range.
        choice: String,
        /// The subnets that the request contains.
        subnets: String,
    },
    /// The request contains an address or a range, but no subnet.
    #[error("the {purpose} {choice} needs a subnet: write the subnet as well")]
    NoSubnet {
        /// Purpose of the address, such as `gateway`.
        purpose: &'static str,
        /// The address or the range.
        choice: String,
    },
    /// A subnet has two gateways or two ranges.
    #[error("the subnet {subnet} has two {purpose}s: keep one of them")]
    Repeated {
        /// `gateway` or `range`.
        purpose: &'static str,
        /// The subnet.
        subnet: IpNet,
    },
    /// Two subnets of the network have addresses in common.
    #[error("the subnets {0} and {1} overlap: choose others")]
    Overlap(IpNet, IpNet),
    /// An address has another purpose already.
    #[error("the {purpose} {address} is already in use{by}: choose another address")]
    Taken {
        /// Purpose of the address, such as `gateway`.
        purpose: &'static str,
        /// The address.
        address: IpAddr,
        /// What uses the address, with a space before it.
        by: &'static str,
    },
}

/// A subnet of a network of this host, with the purposes of its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostSubnet {
    subnet: IpNet,
    /// Containers get their addresses from this part of the subnet.
    range: IpNet,
    /// The address of the host in the subnet.
    pub gateway: IpAddr,
    /// Addresses that no container gets. The gateway is one of them.
    kept: BTreeSet<IpAddr>,
}

impl HostSubnet {
    /// Describes one of the subnets of a network. Without a choice of the user, the gateway is the first address, and containers get
    /// addresses from the whole subnet.
    pub fn new(spec: &NetworkSpec, subnet: &IpNet) -> Self {
        let chosen = spec.gateways.iter().find(|address| subnet.contains(*address));
        let gateway = chosen.copied().unwrap_or_else(|| first(subnet));
        let reserved = spec.reserved.values().copied();
        Self {
            subnet: *subnet,
            range: spec
                .ranges
                .iter()
                .find(|range| subnet.contains(*range))
                .copied()
                .unwrap_or(*subnet),
            gateway,
            kept: (reserved.filter(|address| subnet.contains(address)))
                .chain([gateway])
                .chain(unusable(subnet))
                .collect(),
        }
    }

    /// Whether a container can have an address, if no other container has it.
    pub fn is_for_containers(&self, address: &IpAddr) -> bool {
        self.subnet.contains(address) && !self.kept.contains(address)
    }

    /// Chooses one of the `last` addresses of a container if it is free, or else an address that is not `avoided`.
    pub fn choose_again(
        &self,
        last: &[IpAddr],
        taken: &BTreeSet<IpAddr>,
        avoided: &BTreeSet<IpAddr>,
    ) -> Option<IpAddr> {
        let again = last
            .iter()
            .find(|a| self.is_for_containers(a) && !taken.contains(a));
        again.copied().or_else(|| self.choose(&(taken | avoided)))
    }

    /// Chooses the address of a container: the first free one of the range. `None` if all are taken.
    pub fn choose(&self, taken: &BTreeSet<IpAddr>) -> Option<IpAddr> {
        // Only taken and kept addresses are skipped, so the search ends soon.
        let mut all = match self.range {
            IpNet::V4(net) => IpAddrRange::V4(Ipv4AddrRange::new(net.network(), net.broadcast())),
            IpNet::V6(net) => IpAddrRange::V6(Ipv6AddrRange::new(net.network(), net.broadcast())),
        };
        all.find(|address| !self.kept.contains(address) && !taken.contains(address))
    }
}

/// Whether two subnets have an address in common.
pub fn overlaps(one: &IpNet, other: &IpNet) -> bool {
    one.contains(&other.network()) || other.contains(&one.network())
}

/// The first address behind that of the subnet itself.
fn first(subnet: &IpNet) -> IpAddr {
    match subnet.network() {
        IpAddr::V4(own) => Ipv4Addr::from(u32::from(own).saturating_add(1)).into(),
        IpAddr::V6(own) => Ipv6Addr::from(u128::from(own).saturating_add(1)).into(),
    }
}

/// The addresses that nothing can have: that of the subnet itself, and the broadcast address of IPv4.
fn unusable(subnet: &IpNet) -> impl Iterator<Item = IpAddr> {
    let broadcast = match subnet {
        IpNet::V4(net) => (net.prefix_len() < POINT_TO_POINT).then(|| IpAddr::V4(net.broadcast())),
        IpNet::V6(_) => None,
    };
    std::iter::once(subnet.network()).chain(broadcast)
}

/// Checks the subnets and addresses that the user of a new network chose.
///
/// # Errors
/// [`AddressError`] for the first choice that does not fit to the others.
pub fn check_choices(spec: &NetworkSpec) -> Result<(), AddressError> {
    for (place, one) in spec.subnets.iter().enumerate() {
        if let Some(other) = spec.subnets.iter().skip(place + 1).find(|o| overlaps(one, o)) {
            return Err(AddressError::Overlap(*one, *other));
        }
    }
    let outside = |purpose: &'static str, choice: String| {
        let subnets: Vec<String> = spec.subnets.iter().map(ToString::to_string).collect();
        let subnets = subnets.join(", ");
        if subnets.is_empty() {
            return AddressError::NoSubnet { purpose, choice };
        }
        AddressError::Outside {
            purpose,
            choice,
            subnets,
        }
    };
    for range in &spec.ranges {
        if !spec.subnets.iter().any(|subnet| subnet.contains(range)) {
            return Err(outside("range", range.to_string()));
        }
    }
    for subnet in &spec.subnets {
        let repeated = |purpose| AddressError::Repeated {
            purpose,
            subnet: *subnet,
        };
        if spec.gateways.iter().filter(|a| subnet.contains(*a)).count() > 1 {
            return Err(repeated("gateway"));
        }
        if spec.ranges.iter().filter(|r| subnet.contains(*r)).count() > 1 {
            return Err(repeated("range"));
        }
    }
    let gateways = spec.gateways.iter().map(|a| ("gateway", *a));
    let reserved = spec.reserved.values().map(|a| ("auxiliary address", *a));
    let mut seen = BTreeSet::new();
    for (purpose, address) in gateways.chain(reserved) {
        let Some(subnet) = spec.subnets.iter().find(|subnet| subnet.contains(&address)) else {
            return Err(outside(purpose, address.to_string()));
        };
        let by = if unusable(subnet).any(|a| a == address) {
            " by the subnet itself"
        } else if !seen.insert(address) {
            ""
        } else if purpose != "gateway" && HostSubnet::new(spec, subnet).gateway == address {
            " by the gateway"
        } else {
            continue;
        };
        return Err(AddressError::Taken { purpose, address, by });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A network with these subnets, gateways, ranges and reserved addresses, separated by spaces.
    fn network(subnets: &str, gateways: &str, ranges: &str, reserved: &str) -> NetworkSpec {
        let nets = |texts: &str| texts.split_whitespace().map(|t| t.parse().unwrap()).collect();
        NetworkSpec {
            subnets: nets(subnets),
            gateways: gateways.split_whitespace().map(|t| t.parse().unwrap()).collect(),
            ranges: nets(ranges),
            reserved: (reserved.split_whitespace())
                .map(|t| (t.to_owned(), t.parse().unwrap()))
                .collect(),
            ..NetworkSpec::default()
        }
    }

    #[test]
    fn a_container_gets_the_first_free_address_of_the_range() {
        for (subnet, (gateway, range, reserved), taken, chosen) in [
            ("172.17.0.0/16", ("", "", ""), "", Some("172.17.0.2")),
            (
                "172.17.0.0/16",
                ("", "", ""),
                "172.17.0.2 172.17.0.4",
                Some("172.17.0.3"),
            ),
            ("172.17.0.0/16", ("172.17.0.9", "", ""), "", Some("172.17.0.1")),
            ("172.17.0.0/16", ("", "", "172.17.0.2"), "", Some("172.17.0.3")),
            ("172.17.0.0/16", ("", "172.17.5.0/24", ""), "", Some("172.17.5.0")),
            (
                "172.17.0.0/16",
                ("172.17.5.0", "172.17.5.0/31", ""),
                "172.17.5.1",
                None,
            ),
            // Choices for another subnet have no effect on this one.
            (
                "172.17.0.0/16",
                ("10.1.0.9", "10.1.0.0/30", "10.1.0.2"),
                "",
                Some("172.17.0.2"),
            ),
            ("10.1.0.0/30", ("", "", ""), "10.1.0.2", None),
            ("fd00::/64", ("", "", ""), "fd00::2", Some("fd00::3")),
            (
                "fd00::/64",
                ("fd00::ff", "fd00::f0/124", ""),
                "",
                Some("fd00::f0"),
            ),
        ] {
            let spec = network(subnet, gateway, range, reserved);
            let taken = taken.split_whitespace().map(|t| t.parse().unwrap()).collect();
            let found = HostSubnet::new(&spec, &subnet.parse().unwrap()).choose(&taken);
            let name = format!("{subnet} {gateway} {range} {reserved} {taken:?}");
            assert_eq!(found.map(|a| a.to_string()).as_deref(), chosen, "{name}");
        }
    }

    #[test]
    fn a_user_can_choose_only_free_addresses_of_the_subnet() {
        let spec = network("10.1.0.0/24", "10.1.0.254", "10.1.0.128/25", "10.1.0.5");
        let subnet = HostSubnet::new(&spec, &spec.subnets[0]);
        for (address, is_free) in [
            ("10.1.0.1", true),
            ("10.1.0.200", true),
            ("10.1.0.254", false),
            ("10.1.0.5", false),
            ("10.1.0.0", false),
            ("10.1.0.255", false),
            ("10.1.1.1", false),
        ] {
            assert_eq!(
                subnet.is_for_containers(&address.parse().unwrap()),
                is_free,
                "{address}"
            );
        }
    }

    #[test]
    fn choices_that_contradict_each_other_are_refused() {
        for (subnets, gateways, ranges, reserved, error) in [
            ("10.1.0.0/24", "10.1.0.254", "10.1.0.128/25", "10.1.0.5", ""),
            (
                "10.1.0.0/24 fd00::/64",
                "fd00::9 10.1.0.9",
                "fd00::/80 10.1.0.0/25",
                "fd00::7",
                "",
            ),
            ("", "", "", "", ""),
            ("10.1.0.0/24", "10.2.0.1", "", "", "gateway 10.2.0.1 is outside"),
            ("", "10.2.0.1", "", "", "gateway 10.2.0.1 needs a subnet"),
            (
                "10.1.0.0/24",
                "",
                "10.1.0.0/16",
                "",
                "range 10.1.0.0/16 is outside",
            ),
            (
                "10.1.0.0/24",
                "",
                "",
                "10.2.0.5",
                "auxiliary address 10.2.0.5 is outside",
            ),
            ("10.1.0.0/24", "10.1.0.0", "", "", "in use by the subnet itself"),
            ("10.1.0.0/24", "10.1.0.255", "", "", "in use by the subnet itself"),
            ("10.1.0.0/24", "", "", "10.1.0.1", "in use by the gateway"),
            ("10.1.0.0/24", "10.1.0.5", "", "10.1.0.5", "already in use"),
            ("10.1.0.0/24", "10.1.0.5 10.1.0.6", "", "", "has two gateways"),
            ("10.1.0.0/24", "", "10.1.0.0/30 10.1.0.8/30", "", "has two ranges"),
            ("10.1.0.0/16 10.1.4.0/24", "", "", "", "overlap"),
        ] {
            let found = check_choices(&network(subnets, gateways, ranges, reserved));
            let found = found.err().map(|e| e.to_string()).unwrap_or_default();
            let name = format!("{subnets} {gateways} {ranges} {reserved}: {found}");
            assert!(
                found.contains(error) && found.is_empty() == error.is_empty(),
                "{name}"
            );
        }
    }
}
