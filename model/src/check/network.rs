//! Checks the specs of networks.

use ipnet::{IpNet, Ipv6Net};

use super::{Problems, SpecPart, SpecProblem};
use crate::spec::{ENCRYPTED, HOST_NETWORK, NO_NETWORK, NetworkSpec, without_effect};

/// Maximum number of subnets of a network.
const SUBNETS_MAX: usize = 64;
/// Longest prefix that an IPv4 subnet may have. A subnet of this size has five usable addresses.
const PREFIX_MAX: u8 = 29;
/// Prefix lengths that an IPv6 subnet may have: not larger than the network of a site (RFC 6177), and with room for
/// more than a few addresses.
const IPV6_PREFIXES: std::ops::RangeInclusive<u8> = 48..=120;
/// IPv6 ranges that the networks of the cluster cannot use, each with its purpose.
const IPV6_RESERVED: [(&str, &str); 3] = [
    (
        "::/8",
        "loopback, addresses of IPv4 and others that are reserved (RFC 4291)",
    ),
    ("fe80::/10", "addresses of one link (RFC 4291)"),
    ("ff00::/8", "multicast (RFC 4291)"),
];

/// Refuses the names of networks that Docker has on every node, such as `bridge`. rswarm has no such networks. Returns
/// `None` for other names.
pub fn predefined_network(name: &str) -> Option<SpecProblem> {
    let instead = match name {
        HOST_NETWORK => "the name stands for the network of each node",
        "bridge" => {
            "leave it out: a service without a network can reach the outside, and clients reach it only by published ports"
        }
        NO_NETWORK => "use --network none or network_mode: none",
        _ => return None,
    };
    let mut out = Problems::of("network", name);
    out.add_sentence(
        SpecPart::Name,
        format!("rswarm has no network {name}, and no network can have this name: {instead}"),
    );
    out.all.pop()
}

/// Checks the spec of a new network.
pub fn network(spec: &NetworkSpec) -> Vec<SpecProblem> {
    let mut out = Problems::of("network", &spec.name);
    out.all.extend(predefined_network(&spec.name));
    out.check_name_and_labels(&spec.labels);
    if !["", "overlay"].contains(&spec.driver.as_str()) {
        out.add(
            SpecPart::Driver,
            format!("there is no network driver {}: use overlay", spec.driver),
        );
    }
    let is_known = |option: &&String| *option == ENCRYPTED || without_effect(option).is_some();
    for option in spec.options.keys().filter(|o| !is_known(o)) {
        let message = format!("there is no option {option}: the only one is {ENCRYPTED}");
        out.add_entry(SpecPart::DriverOptions, option, message);
    }
    if let Err(value) = spec.encrypted() {
        out.add_entry(
            SpecPart::DriverOptions,
            ENCRYPTED,
            format!(
                "the option encrypted is \"{value}\": write encrypted, encrypted=true or encrypted=false"
            ),
        );
    }
    out.all.extend(added_subnets(spec, &[], &spec.subnets));
    out.check_size(spec);
    out.all
}

/// Checks the subnets `more` that a network with this spec gets in addition to those that it `has`.
pub fn added_subnets(spec: &NetworkSpec, has: &[IpNet], more: &[IpNet]) -> Vec<SpecProblem> {
    let name = &spec.name;
    let mut out = Problems::of("network", name);
    if has.len() + more.len() > SUBNETS_MAX {
        out.add_sentence(
            SpecPart::Subnets,
            format!("network {name} cannot have more than {SUBNETS_MAX} subnets"),
        );
        return out.all;
    }
    for (at, subnet) in more.iter().enumerate() {
        if let Err(why) = check_shape(spec, subnet) {
            out.add_entry(SpecPart::Subnets, subnet, why);
        } else if let Some(other) = has.iter().chain(&more[..at]).find(|other| overlap(other, subnet)) {
            out.add_entry(
                SpecPart::Subnets,
                subnet,
                format!("{subnet} overlaps with its subnet {other}"),
            );
        }
    }
    out.all
}

/// Whether two subnets have a common address.
pub fn overlap(one: &IpNet, other: &IpNet) -> bool {
    one.contains(&other.network()) || other.contains(&one.network())
}

/// Refuses a subnet that is not valid for a network with this spec, whatever other networks exist.
fn check_shape(spec: &NetworkSpec, subnet: &IpNet) -> Result<(), String> {
    let is_network = subnet.trunc() == *subnet;
    let problem = match subnet {
        IpNet::V4(net) if !is_network || net.prefix_len() > PREFIX_MAX => format!(
            "{subnet} is not a valid subnet for it: write an IPv4 network of at least 8 addresses, such as {}",
            subnet.trunc()
        ),
        IpNet::V4(_) => return Ok(()),
        IpNet::V6(_) if !spec.ipv6 => format!(
            "{subnet} is an IPv6 subnet, but the network has only IPv4: create it with --ipv6 (in a stack file enable_ipv6: true)"
        ),
        IpNet::V6(net) if !is_network || !IPV6_PREFIXES.contains(&net.prefix_len()) => format!(
            "{subnet} is not a valid subnet for it: write an IPv6 network of /48 to /120, such as {}",
            Ipv6Net::new_assert(net.network(), 64).trunc()
        ),
        IpNet::V6(net) => match reserved(net) {
            Some(what) => format!(
                "{subnet} is not a valid subnet for it, because this range is reserved for {what}: leave the subnet out and the cluster chooses one, or write one such as \
                 fd12:3456:789a::/64"
            ),
            None => return Ok(()),
        },
    };
    Err(problem)
}

/// The purpose of the reserved IPv6 range that contains the subnet; `None` if no reserved range contains it.
fn reserved(net: &Ipv6Net) -> Option<&'static str> {
    let within = |range: &str| {
        let range: Result<Ipv6Net, _> = range.parse();
        range.is_ok_and(|range| range.contains(net))
    };
    (IPV6_RESERVED.iter().find(|(range, _)| within(range))).map(|(_, what)| *what)
}
