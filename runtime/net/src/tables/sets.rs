//! The sets of the nftables tables: their names, the layout of their elements, and the elements that survive a new version.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::family::Family;
use crate::sys::nft::{Batch, DataType, Element};
use crate::wanted::{Protocol, PublishedPort};

/// A set: the family of its table and its name.
pub(crate) type Set = (Family, &'static str);

/// The elements of one set: keys, and in a map their values.
pub(crate) type SetElements = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// The elements of several sets.
pub(crate) type Elements = BTreeMap<Set, SetElements>;

/// The layout of a key or a value: the number of IP addresses, and the number of other bytes.
pub(crate) type Layout = (u32, u32);

/// The number of slots of each virtual address.
pub(crate) const VIPS: &str = "vips";
/// The backend behind each slot of a virtual address.
pub(crate) const ENDPOINTS: &str = "eps";
/// The port of each backend for a port of its virtual address. Only ports with an entry for the virtual address itself are mapped.
pub(crate) const MAPPED: &str = "mapped";
/// The number of slots of each port of a virtual address that only some backends serve.
pub(crate) const NARROWED: &str = "narrowed";
/// The backend and its port behind each slot of such a port.
pub(crate) const LISTENERS: &str = "listeners";
/// The number of slots of each published port.
pub(crate) const OPEN: &str = "open";
/// The backend behind each slot of a published port.
pub(crate) const PORTS: &str = "ports";
/// The number of the network for each container address.
pub(crate) const NETS: &str = "nets";
/// Pairs of a network and the address of a container to which the other containers of the network can connect.
pub(crate) const MEMBERS: &str = "members";
/// The addresses of this host's containers in internal networks, which have no connection to addresses outside the
/// cluster.
pub(crate) const INTERNAL: &str = "internal";
/// The addresses of this host's containers in encrypted networks.
pub(crate) const SECRET: &str = "secret";
/// The addresses of this host's containers that stay the source of packets which leave the host.
pub(crate) const UNMASQUERADED: &str = "unmasqueraded";
/// A map with one element: the key 0.0.0.0 has the address at which other hosts reach this host.
pub(crate) const FACE: &str = "face";
/// For each container of this host, a key with the container's address twice. It matches packets that a container sends
/// to itself.
pub(crate) const SELVES: &str = "selves";
/// The backends on this host that may get clients of published ports from other hosts.
pub(crate) const PUBLISHED: &str = "published";
/// The addresses of containers that only the groups in [`ALLOWED`] may reach. A large change takes several transactions, in
/// the order of the names of the sets, so this name must come before [`MEMBERS`].
pub(crate) const CLOSED: &str = "closed";
/// The group of each address that is closed, or may connect to a closed one.
pub(crate) const GROUPS: &str = "groups";
/// Pairs of a group of clients and a closed group to which they may connect.
pub(crate) const ALLOWED: &str = "allowed";
/// The containers of this host to which the proxies of other hosts may connect.
pub(crate) const ROUTED: &str = "routed";
/// The addresses of the hosts of the cluster, while it has routes.
pub(crate) const PROXY_HOSTS: &str = "hosts";
/// The UDP port of the plain networks, if it is not the default one.
pub(crate) const CHOSEN_PORT: &str = "vxlan";
/// The subnets of the networks on this host.
pub(crate) const SUBNETS: &str = "subnets";
/// The exceptions from [`SUBNETS`]. A key is the address of a container and a destination, which the kernel compares as one number.
pub(crate) const OUTSIDE: &str = "outside";
/// The sets that contain ranges.
pub(crate) const RANGE_SETS: [&str; 2] = [SUBNETS, OUTSIDE];
/// Pairs of the address of a container and a metadata service that it may ask.
pub(crate) const METADATA: &str = "metadata";

/// The size of the number of a group.
pub(super) const GROUP_BYTES: u32 = u128::BITS / 8;

/// The sets of the dataplane's tables: the name, the layout of a key, and in a map the layout of a value.
///
/// The number of slots and the slots themselves may change in two transactions. A connection that gets a slot which does not
/// exist goes to the first slot.
pub(crate) const SETS: &[(&str, Layout, Option<Layout>)] = &[
    (VIPS, (1, 0), Some((0, 4))),
    (ENDPOINTS, (1, 4), Some((1, 0))),
    (MAPPED, (1, 8), Some((0, 4))),
    (NARROWED, (1, 8), Some((0, 4))),
    (LISTENERS, (1, 12), Some((1, 4))),
    (OPEN, (0, 8), Some((0, 4))),
    (PORTS, (0, 12), Some((1, 4))),
    (NETS, (1, 0), Some((0, 4))),
    (MEMBERS, (1, 4), None),
    (INTERNAL, (1, 0), None),
    (SECRET, (1, 0), None),
    (UNMASQUERADED, (1, 0), None),
    (FACE, (1, 0), Some((1, 0))),
    (SELVES, (2, 0), None),
    (PUBLISHED, (1, 8), None),
    (CLOSED, (1, 0), None),
    (GROUPS, (1, 0), Some((0, GROUP_BYTES))),
    (ALLOWED, (0, 2 * GROUP_BYTES), None),
    (ROUTED, (1, 0), None),
    (PROXY_HOSTS, (1, 0), None),
    (CHOSEN_PORT, (0, 4), None),
    (METADATA, (2, 0), None),
    // The start of a range has no value, and its end has an empty one.
    (SUBNETS, (1, 0), None),
    (OUTSIDE, (2, 0), None),
];

/// Published ports that are open on all addresses of the host.
pub(crate) const HOST_PORTS: &str = "ports";
/// Published ports that are open on one address of the host.
pub(crate) const HOST_BOUND: &str = "bound";
/// A map: published ports that are open on one address of the host, each with its port in the dataplane.
pub(crate) const HOST_INNER: &str = "inner-ports";
/// A map: the port of the containers behind each port of the dataplane.
pub(crate) const HOST_TARGETS: &str = "target-ports";
/// [`CHOSEN_PORT`] in the host's IPv4 table. `nft` cannot load a set whose name is one of its keywords, such as `vxlan`.
pub(crate) const HOST_CHOSEN_PORT: &str = "data-port";
/// Ports of hosts that containers must not reach.
pub(crate) const HOST_GUARDED: &str = "guarded-ports";
/// The addresses of the other hosts of the cluster.
pub(crate) const HOST_PEERS: &str = "hosts";
/// The hosts that plain packets may reach only through the VPN that has the address of this host.
pub(crate) const HOST_VPN_PEERS: &str = "vpn-hosts";

/// The sets of the host's table of a family: the name and the parts of a key. Hosts
/// reach each other over IPv4, so only the IPv4 table has a set of other hosts.
pub(crate) const fn host_sets(family: Family) -> &'static [(&'static str, &'static [DataType])] {
    use DataType::{Ipv4, Ipv6, Port, Protocol};
    match family {
        Family::V4 => &[
            (HOST_PORTS, &[Protocol, Port]),
            (HOST_BOUND, &[Ipv4, Protocol, Port]),
            (HOST_INNER, &[Ipv4, Protocol, Port]),
            (HOST_TARGETS, &[Protocol, Port]),
            (HOST_GUARDED, &[Port]),
            (HOST_PEERS, &[Ipv4]),
            (HOST_VPN_PEERS, &[Ipv4]),
            (HOST_CHOSEN_PORT, &[Port]),
        ],
        Family::V6 => &[
            (HOST_PORTS, &[Protocol, Port]),
            (HOST_BOUND, &[Ipv6, Protocol, Port]),
            (HOST_INNER, &[Ipv6, Protocol, Port]),
            (HOST_TARGETS, &[Protocol, Port]),
            (HOST_GUARDED, &[Port]),
        ],
    }
}

/// The name of a set in the table of a version before 0.8, in which a single port filled a word.
pub(crate) fn former_name(set: &str) -> Option<&'static str> {
    match set {
        HOST_INNER => Some("inner"),
        HOST_TARGETS => Some("targets"),
        HOST_GUARDED => Some("guarded"),
        HOST_CHOSEN_PORT => Some("vxlan"),
        _ => None,
    }
}

/// The type of the values, if a set of the host's table is a map.
pub(super) fn host_value(set: &str) -> Option<DataType> {
    match set {
        HOST_INNER | HOST_TARGETS => Some(DataType::Port),
        _ => None,
    }
}

/// A set as the kernel stores it: the name, the bytes of a key, and in a map the bytes of a value.
pub(crate) type Shape = (&'static str, u32, Option<u32>);

/// The bytes of a layout in a family.
pub(crate) const fn bytes((addresses, other): Layout, family: Family) -> u32 {
    addresses * family.bytes() + other
}

/// The sets of the dataplane's table of a family.
pub(crate) fn shapes(family: Family) -> Vec<Shape> {
    let shape = |(set, key, value): &(&'static str, Layout, Option<Layout>)| {
        (*set, bytes(*key, family), value.map(|value| bytes(value, family)))
    };
    SETS.iter().map(shape).collect()
}

/// The sets of the host's table of a family.
pub(crate) fn host_shapes(family: Family) -> Vec<Shape> {
    let sets = host_sets(family).iter();
    sets.map(|(set, key)| {
        (
            *set,
            DataType::bytes(key),
            host_value(set).map(|value| DataType::bytes(&[value])),
        )
    })
    .collect()
}

/// Declares the sets of a table.
pub(super) fn declare(batch: &mut Batch, shapes: &[Shape]) {
    for (set, key, value) in shapes {
        if RANGE_SETS.contains(set) {
            batch.range_set(set, *key);
        } else {
            batch.set(set, *key, *value);
        }
    }
}

/// Returns the elements of a table of another rswarm version that fit the sets of this version. So connections continue
/// until the wanted state is known.
///
/// An earlier version always had 256 slots for each address and port, and did not store the number of slots. Only the
/// first of these slots is kept.
pub(crate) fn elements_to_keep(
    shapes: &[Shape],
    mut old: BTreeMap<&'static str, Vec<Element>>,
) -> BTreeMap<&'static str, Vec<Element>> {
    let has_numbers = shapes.iter().any(|(set, ..)| *set == OPEN);
    if has_numbers && !old.contains_key(OPEN) {
        let (first, one) = (word(0), || Some(word(1).to_vec()));
        for set in [ENDPOINTS, PORTS] {
            old.entry(set)
                .or_default()
                .retain(|(key, _)| key.ends_with(&first));
        }
        for (_, number) in old.get_mut(VIPS).into_iter().flatten() {
            *number = one();
        }
        let ports = old.get(PORTS).into_iter().flatten();
        let open = ports.filter_map(|(key, _)| Some((key.strip_suffix(&first)?.to_vec(), one())));
        old.insert(OPEN, open.collect());
    }
    // In the host's table of an earlier version, a single port filled a word.
    for (set, key_length, value_length) in shapes {
        for (key, value) in old.get_mut(set).into_iter().flatten() {
            if *key_length == 2 {
                key.truncate(2);
            }
            if let (Some(value), Some(2)) = (value, value_length) {
                value.truncate(2);
            }
        }
    }
    let fits = |set: &str, (key, value): &Element| {
        let has_length = |bytes: &[u8], length: u32| u32::try_from(bytes.len()) == Ok(length);
        shapes.iter().any(|(name, key_length, value_length)| {
            // The end of a range has an empty value.
            *name == set
                && has_length(key, *key_length)
                && has_length(value.as_deref().unwrap_or_default(), value_length.unwrap_or(0))
        })
    };
    for (set, elements) in &mut old {
        elements.retain(|element| fits(set, element));
    }
    old
}

/// A protocol and a port as the two words of a key.
pub(super) fn port_key(protocol: Protocol, port: u16) -> Vec<u8> {
    [[protocol as u8, 0, 0, 0], port_word(port)].concat()
}

/// The published port at the end of a key, as [`port_key`] writes it.
pub(crate) fn port_of(key: &[u8]) -> Option<PublishedPort> {
    let [.., protocol, _, _, _, high, low, _, _] = *key else {
        return None;
    };
    let of = [Protocol::Tcp, Protocol::Udp]
        .into_iter()
        .find(|p| *p as u8 == protocol);
    Some((of?, u16::from_be_bytes([high, low])))
}

/// A port as a word of a key: in network order, then two zeros.
pub(crate) fn port_word(port: u16) -> [u8; 4] {
    let [high, low] = port.to_be_bytes();
    [high, low, 0, 0]
}

/// A number as a word of a key or a value, in host order.
pub(super) fn word(number: usize) -> [u8; 4] {
    u32::try_from(number).unwrap_or(u32::MAX).to_ne_bytes()
}

/// The address at the start of a value.
pub(super) fn address_of(family: Family, value: &[u8]) -> Option<IpAddr> {
    match family {
        Family::V4 => Some(IpAddr::from(<[u8; 4]>::try_from(value.get(..4)?).ok()?)),
        Family::V6 => Some(IpAddr::from(<[u8; 16]>::try_from(value.get(..16)?).ok()?)),
    }
}

/// Subnets as ranges that neither overlap nor touch: the first address, and the first address behind the range if there is one.
pub(super) fn ranges(subnets: &BTreeSet<(IpAddr, u8)>) -> Vec<(IpAddr, Option<IpAddr>)> {
    let mut ranges: Vec<(Family, u128, Option<u128>)> = Vec::new();
    for (address, bits) in subnets {
        let family = Family::of(*address);
        let begin = number(*address);
        let size = 1u128.checked_shl(u32::from(family.bits().saturating_sub(*bits)));
        let end = size.and_then(|size| begin.checked_add(size));
        match ranges.last_mut() {
            Some((of, _, last)) if *of == family && last.is_none_or(|last| last >= begin) => {
                *last = last.zip(end).map(|(last, end)| last.max(end));
            }
            Some(_) | None => ranges.push((family, begin, end)),
        }
    }
    let both = ranges.into_iter().filter_map(|(family, begin, end)| {
        Some((address(family, begin)?, end.and_then(|n| address(family, n))))
    });
    both.collect()
}

/// An address as a number.
fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(u32::from(address)),
        IpAddr::V6(address) => u128::from(address),
    }
}

/// Returns the address that this number stands for. Returns `None` if the number is too large for the address family.
fn address(family: Family, number: u128) -> Option<IpAddr> {
    match family {
        Family::V4 => u32::try_from(number).ok().map(|n| Ipv4Addr::from(n).into()),
        Family::V6 => Some(Ipv6Addr::from(number).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subnets_become_ranges_that_do_not_touch() {
        let subnet = |text: &str, bits| (text.parse().unwrap(), bits);
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        for (subnets, want) in [
            (vec![], vec![]),
            (vec![subnet("10.0.0.0", 24)], vec![("10.0.0.0", Some("10.0.1.0"))]),
            (
                vec![
                    subnet("10.0.0.0", 24),
                    subnet("10.0.1.0", 24),
                    subnet("10.0.3.0", 29),
                ],
                vec![("10.0.0.0", Some("10.0.2.0")), ("10.0.3.0", Some("10.0.3.8"))],
            ),
            (
                vec![subnet("10.0.0.0", 16), subnet("10.0.9.0", 24)],
                vec![("10.0.0.0", Some("10.1.0.0"))],
            ),
            (vec![subnet("255.255.255.0", 24)], vec![("255.255.255.0", None)]),
            (vec![subnet("0.0.0.0", 0)], vec![("0.0.0.0", None)]),
            (
                vec![
                    subnet("255.255.255.0", 24),
                    subnet("::", 64),
                    subnet("0:0:0:1::", 64),
                    subnet("fd00::", 120),
                ],
                vec![
                    ("255.255.255.0", None),
                    ("::", Some("0:0:0:2::")),
                    ("fd00::", Some("fd00::100")),
                ],
            ),
            (vec![subnet("ffff::", 16)], vec![("ffff::", None)]),
            (vec![subnet("::", 0), subnet("fd00::", 64)], vec![("::", None)]),
        ] {
            let want: Vec<_> = want
                .into_iter()
                .map(|(a, b)| (address(a), b.map(address)))
                .collect();
            assert_eq!(ranges(&subnets.into_iter().collect()), want);
        }
    }
}
