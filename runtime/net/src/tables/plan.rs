//! Computes the elements of the nftables sets from the wanted state, and the changes between two states. Pure
//! functions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::sets::{
    CHOSEN_PORT, ENDPOINTS, Elements, FACE, HOST_BOUND, HOST_CHOSEN_PORT, HOST_GUARDED, HOST_INNER,
    HOST_PEERS, HOST_PORTS, HOST_TARGETS, INTERNAL, LISTENERS, MAPPED, MEMBERS, NARROWED, NETS, OPEN, PORTS,
    PUBLISHED, RANGE_SETS, SECRET, SELVES, SETS, SUBNETS, Set, SetElements, UNMASQUERADED, VIPS, address_of,
    host_sets, port_key, port_of, port_word, ranges, word,
};
use super::{access, slots};
use crate::family::{Family, octets};
use crate::sys::nft::Element;
use crate::wanted::{Overlay, Protocol, PublishedPort, Wanted, Zone, backends_of, differing_keys};

/// Returns the elements that the dataplane's nftables sets must have for a wanted state.
///
/// A slot whose backend in `now` is still wanted keeps that backend.
pub(crate) fn wanted_elements(wanted: &Wanted, now: &Elements) -> Elements {
    let both = Family::ALL.iter();
    let sets = both.flat_map(|family| SETS.iter().map(|(name, ..)| (*family, *name)));
    let mut all: Elements = sets.map(|set| (set, BTreeMap::new())).collect();
    let mut put = |set: Set, key: Vec<u8>, value: Option<Vec<u8>>| {
        all.entry(set).or_default().insert(key, value);
    };
    // Network 0 means that no container of this host is in the network of the remote container.
    let remote = wanted.overlay.remote.iter();
    for (address, remote) in remote.filter(|(_, remote)| remote.network != 0) {
        let (family, key) = (Family::of(*address), octets(*address));
        let network = remote.network.to_ne_bytes();
        put((family, MEMBERS), [&network[..], &key].concat(), None);
        put((family, NETS), key, Some(network.to_vec()));
    }
    for (address, endpoint) in &wanted.endpoints {
        let (family, key) = (Family::of(*address), octets(*address));
        let network = endpoint.network.to_ne_bytes();
        if !wanted.isolated.contains(address) {
            put((family, MEMBERS), [&network[..], &key].concat(), None);
        }
        if wanted.unmasqueraded.contains(address) {
            put((family, UNMASQUERADED), key.clone(), None);
        }
        put((family, SELVES), [&key[..], &key].concat(), None);
        if endpoint.internal {
            put((family, INTERNAL), key.clone(), None);
        }
        if endpoint.encrypted {
            put((family, SECRET), key.clone(), None);
        }
        put((family, NETS), key, Some(network.to_vec()));
    }
    let empty = BTreeMap::new();
    let current = |set: Set| now.get(&set).unwrap_or(&empty);
    for (vip, (_, backends)) in &wanted.vips {
        let (family, key) = (Family::of(*vip), octets(*vip));
        let same = backends.iter().filter(|b| Family::of(**b) == family);
        let values = same.map(|b| (*b, octets(*b)));
        let slots = assign_slots(&key, values, &wanted.canaries, current((family, ENDPOINTS)));
        put((family, VIPS), key, Some(word(slots.len()).to_vec()));
        for (key, value) in slots {
            put((family, ENDPOINTS), key, Some(value));
        }
    }
    for ((ip, protocol, port), target) in &wanted.mapped_ports {
        let key = [octets(*ip), port_key(*protocol, *port)].concat();
        put((Family::of(*ip), MAPPED), key, Some(port_word(*target).to_vec()));
    }
    for (ip, protocol, port) in &wanted.published {
        let key = [octets(*ip), port_key(*protocol, *port)].concat();
        put((Family::of(*ip), PUBLISHED), key, None);
    }
    for (begin, end) in ranges(&wanted.subnets) {
        put((Family::of(begin), SUBNETS), octets(begin), None);
        if let Some(end) = end {
            put((Family::of(end), SUBNETS), octets(end), Some(Vec::new()));
        }
    }
    if let Some(port) = wanted.overlay.port {
        for family in Family::ALL {
            put((*family, CHOSEN_PORT), port_word(port).to_vec(), None);
        }
    }
    if let Some(own) = wanted.overlay.own {
        let key = octets(Family::V4.unspecified());
        put((Family::V4, FACE), key, Some(own.octets().to_vec()));
    }
    access::put_elements(&wanted.access, &mut put);
    put_narrowed_ports(wanted, now, &mut put);
    put_ports(wanted, now, put);
    all
}

/// Gives `put` the elements for the ports of virtual addresses that only some backends serve.
fn put_narrowed_ports(wanted: &Wanted, now: &Elements, mut put: impl FnMut(Set, Vec<u8>, Option<Vec<u8>>)) {
    let empty = BTreeMap::new();
    for ((vip, protocol, port), backends) in &wanted.narrowed_ports {
        let (family, prefix) = (
            Family::of(*vip),
            [octets(*vip), port_key(*protocol, *port)].concat(),
        );
        let values = backends_of(backends, family).map(|(ip, port)| (*ip, with_port(*ip, *port)));
        let current = now.get(&(family, LISTENERS)).unwrap_or(&empty);
        let slots = assign_slots(&prefix, values, &wanted.canaries, current);
        put((family, NARROWED), prefix, Some(word(slots.len()).to_vec()));
        for (key, value) in slots {
            put((family, LISTENERS), key, Some(value));
        }
    }
}

/// An address and a port as a key or a value.
fn with_port(address: IpAddr, port: u16) -> Vec<u8> {
    [octets(address), port_word(port).to_vec()].concat()
}

/// Gives `put` the elements for the published ports that the kernel balances.
fn put_ports(wanted: &Wanted, now: &Elements, mut put: impl FnMut(Set, Vec<u8>, Option<Vec<u8>>)) {
    let empty = BTreeMap::new();
    let current = |set: Set| now.get(&set).unwrap_or(&empty);
    let ports = wanted.ports.iter();
    for ((protocol, port), backends) in
        ports.filter(|((protocol, port), _)| !wanted.is_proxied(*protocol, *port))
    {
        for family in Family::ALL {
            let values = backends_of(backends, *family).map(|(ip, port)| (*ip, with_port(*ip, *port)));
            let prefix = port_key(*protocol, *port);
            let slots = assign_slots(&prefix, values, &wanted.canaries, current((*family, PORTS)));
            if !slots.is_empty() {
                put((*family, OPEN), prefix, Some(word(slots.len()).to_vec()));
            }
            for (key, value) in slots {
                put((*family, PORTS), key, Some(value));
            }
        }
    }
}

/// Assigns backends, each with its value, to the slots of a virtual address or a published port. Returns the key and the value
/// for each slot.
fn assign_slots(
    prefix: &[u8],
    backends: impl Iterator<Item = (IpAddr, Vec<u8>)>,
    canaries: &BTreeMap<IpAddr, u32>,
    now: &SetElements,
) -> Vec<(Vec<u8>, Vec<u8>)> {
    let key = |slot: usize| [prefix, &word(slot)].concat();
    let backends = slots::Backends::of(backends, canaries);
    let current: Vec<Option<Vec<u8>>> = (0..backends.slots())
        .map(|slot| now.get(&key(slot)).cloned().flatten())
        .collect();
    let next = backends.assign(&current).into_iter().enumerate();
    next.map(|(slot, value)| (key(slot), value)).collect()
}

/// Returns the backends of the ports that use the PROXY protocol, for each address family of clients, in the order of their
/// turns. Like every other port, such a port is open for an address family only if `ports` contains a backend with an address of
/// this family.
pub(crate) fn proxied_backends(wanted: &Wanted) -> BTreeMap<(Family, u16), Vec<SocketAddr>> {
    let of_port = |family: Family, port: u16, to: &[(IpAddr, u16)]| {
        let backends = wanted.ports.get(&(Protocol::Tcp, port))?;
        backends_of(backends, family).next()?;
        let to = to.iter().map(|backend| (backend.0, SocketAddr::from(*backend)));
        Some(((family, port), slots::Backends::of(to, &wanted.canaries).turns()))
    };
    let of_family = |family: &Family| -> Vec<_> {
        let all = wanted.proxied.iter();
        all.filter_map(|(port, to)| of_port(*family, *port, to)).collect()
    };
    Family::ALL.iter().flat_map(of_family).collect()
}

/// Returns the elements that the host's nftables sets must have for a wanted state.
///
/// `hosts` contains the other hosts of the cluster. The ports in `left_to_programs` are not published, because programs
/// of the host use them.
pub(crate) fn wanted_host_elements(
    wanted: &Wanted,
    hosts: impl Iterator<Item = Ipv4Addr>,
    left_to_programs: &BTreeSet<PublishedPort>,
) -> Elements {
    let both = Family::ALL.iter();
    let sets = both.flat_map(|family| host_sets(*family).iter().map(|(name, _)| (*family, *name)));
    let mut all: Elements = sets.map(|set| (set, BTreeMap::new())).collect();
    for ((protocol, inner), outer) in &wanted.inner_ports {
        let key = [octets(outer.ip()), port_key(*protocol, outer.port())].concat();
        let map = all.entry((Family::of(outer.ip()), HOST_INNER)).or_default();
        map.insert(key, Some(inner.to_be_bytes().to_vec()));
    }
    let mut put = |set: Set, key: Vec<u8>| all.entry(set).or_default().insert(key, None);
    let ports = (wanted.ports.iter()).filter(|(port, _)| !wanted.inner_ports.contains_key(port));
    for (port, backends) in ports.filter(|(port, _)| !left_to_programs.contains(port)) {
        let key = port_key(port.0, port.1);
        match wanted.bound.get(port) {
            Some(address) => {
                let key = [octets(*address), key].concat();
                put((Family::of(*address), HOST_BOUND), key);
            }
            None => {
                if backends_of(backends, Family::V6).next().is_some() {
                    put((Family::V6, HOST_PORTS), key.clone());
                }
                put((Family::V4, HOST_PORTS), key);
            }
        }
    }
    for host in hosts {
        put((Family::V4, HOST_PEERS), host.octets().to_vec());
    }
    if let Some(port) = wanted.overlay.port {
        put((Family::V4, HOST_CHOSEN_PORT), port.to_be_bytes().to_vec());
    }
    for port in &wanted.guarded {
        for family in Family::ALL {
            put((*family, HOST_GUARDED), port.to_be_bytes().to_vec());
        }
    }
    all
}

/// Returns the elements of [`HOST_TARGETS`]. A port without backends keeps its entry of `now`, because its last connections go on.
pub(crate) fn target_ports(wanted: &Wanted, now: &Elements) -> Elements {
    let of_family = |family: &Family| {
        let set = (*family, HOST_TARGETS);
        let elements = wanted.ports.iter().filter_map(|((protocol, port), backends)| {
            let key = port_key(*protocol, *port);
            let target = match backends.first() {
                Some((_, target)) => Some(target.to_be_bytes().to_vec()),
                None => now.get(&set)?.get(&key)?.clone(),
            };
            Some((key, target))
        });
        (set, elements.collect())
    };
    Family::ALL.iter().map(of_family).collect()
}

/// The elements to remove from one set, and then to add to it. An element with a new value is in both lists.
pub(crate) type Change = (Vec<Element>, Vec<Element>);

/// The changes of each set. Sets without a change are not in the map.
pub(crate) type Changes = BTreeMap<Set, Change>;

/// Returns the changes that turn the elements in `found` into the elements in `wanted`.
pub(crate) fn changes(wanted: &Elements, found: &Elements) -> Changes {
    let empty = BTreeMap::new();
    let mut changes = BTreeMap::new();
    for name in wanted.keys().chain(found.keys()) {
        let (want, have) = (
            wanted.get(name).unwrap_or(&empty),
            found.get(name).unwrap_or(&empty),
        );
        let missing_in = |other: &SetElements, elements: &SetElements| -> Vec<Element> {
            let missing = elements
                .iter()
                .filter(|(key, value)| other.get(*key) != Some(value));
            missing.map(|(key, value)| (key.clone(), value.clone())).collect()
        };
        let change = if RANGE_SETS.contains(&name.1) {
            (ranges_missing_in(want, have), ranges_missing_in(have, want))
        } else {
            (missing_in(want, have), missing_in(have, want))
        };
        if change != (Vec::new(), Vec::new()) {
            changes.insert(*name, change);
        }
    }
    changes
}

/// The ranges that `other` lacks, with both ends of each, because the kernel refuses a new end inside an existing range.
fn ranges_missing_in(other: &SetElements, elements: &SetElements) -> Vec<Element> {
    let whole = |elements: &SetElements| {
        let mut ranges: Vec<Vec<Element>> = Vec::new();
        for (key, end) in elements {
            let element = (key.clone(), end.clone());
            match ranges.last_mut().filter(|_| end.is_some()) {
                Some(range) => range.push(element),
                None => ranges.push(vec![element]),
            }
        }
        ranges
    };
    let others: BTreeSet<_> = whole(other).into_iter().collect();
    let missing = whole(elements)
        .into_iter()
        .filter(|range| !others.contains(range));
    missing.flatten().collect()
}

/// Returns the changes of the dataplane's sets that turn the wanted state `old` into `new`.
///
/// `now` contains the elements for `old`, which are in the kernel. Only the differences between both states are
/// computed, so the time does not grow with the number of services.
pub(crate) fn changes_between(old: &Wanted, new: &Wanted, now: &Elements) -> Changes {
    let addresses: BTreeSet<IpAddr> = differing_keys(&old.endpoints, &new.endpoints)
        .chain(differing_keys(&old.overlay.remote, &new.overlay.remote))
        .chain(old.isolated.symmetric_difference(&new.isolated).copied())
        .chain(
            old.unmasqueraded
                .symmetric_difference(&new.unmasqueraded)
                .copied(),
        )
        .collect();
    let mut vips: BTreeSet<IpAddr> = differing_keys(&old.vips, &new.vips).collect();
    let proxied = differing_keys(&old.proxied, &new.proxied);
    let mut ports: BTreeSet<PublishedPort> = differing_keys(&old.ports, &new.ports)
        .chain(proxied.map(|port| (Protocol::Tcp, port)))
        .collect();
    let mut narrowed: BTreeSet<_> = differing_keys(&old.narrowed_ports, &new.narrowed_ports).collect();
    let reweighted: BTreeSet<IpAddr> = differing_keys(&old.canaries, &new.canaries).collect();
    if !reweighted.is_empty() {
        narrowed.extend(new.narrowed_ports.keys());
        let of_vips =
            (new.vips.iter()).filter(|(_, (_, behind))| behind.iter().any(|b| reweighted.contains(b)));
        vips.extend(of_vips.map(|(vip, _)| *vip));
        let of_ports =
            (new.ports.iter()).filter(|(_, behind)| behind.iter().any(|(b, _)| reweighted.contains(b)));
        ports.extend(of_ports.map(|(port, _)| *port));
    }
    let mapped: BTreeSet<_> = differing_keys(&old.mapped_ports, &new.mapped_ports).collect();
    let part = |of: &Wanted, other: &Wanted| Wanted {
        endpoints: select(&of.endpoints, &addresses),
        vips: select(&of.vips, &vips),
        mapped_ports: select(&of.mapped_ports, &mapped),
        narrowed_ports: select(&of.narrowed_ports, &narrowed),
        ports: select(&of.ports, &ports),
        published: of.published.difference(&other.published).copied().collect(),
        proxied: of.proxied.clone(),
        bound: BTreeMap::new(),
        inner_ports: BTreeMap::new(),
        only_ipv4: BTreeSet::new(),
        silent: BTreeSet::new(),
        udp_servers: BTreeSet::new(),
        canaries: of.canaries.clone(),
        access: access::missing_in(&other.access, &of.access),
        encrypts: false,
        guarded: BTreeSet::new(),
        open_to_host: BTreeSet::new(),
        isolated: &of.isolated & &addresses,
        unmasqueraded: &of.unmasqueraded & &addresses,
        gateways: BTreeSet::new(),
        zone: Zone::default(),
        overlay: Overlay {
            own: of.overlay.own.filter(|_| old.overlay.own != new.overlay.own),
            port: of.overlay.port,
            remote: select(&of.overlay.remote, &addresses),
            ..Overlay::default()
        },
        // A new range may touch an unchanged one, so all of them are compared.
        subnets: if old.subnets == new.subnets {
            BTreeSet::new()
        } else {
            of.subnets.clone()
        },
    };
    let (removed, added) = (part(old, new), part(new, old));
    changes(&wanted_elements(&added, now), &wanted_elements(&removed, now))
}

/// The entries of a map with these keys.
fn select<K: Ord + Copy, V: Clone>(of: &BTreeMap<K, V>, keys: &BTreeSet<K>) -> BTreeMap<K, V> {
    let found = keys.iter().filter_map(|key| Some((*key, of.get(key)?.clone())));
    found.collect()
}

/// Updates `elements` after the kernel has made the changes.
pub(crate) fn record(elements: &mut Elements, changes: &Changes) {
    for (set, (removed, added)) in changes {
        let set = elements.entry(*set).or_default();
        removed.iter().for_each(|(key, _)| drop(set.remove(key)));
        set.extend(added.iter().cloned());
    }
}

/// Maximum number of elements in one transaction. A transaction is one netlink message, and the kernel limits the size
/// of a message.
const TRANSACTION_MAX: usize = 16_384;

/// Splits changes into transactions. A key with a new value is replaced in one of them, so it always has a value.
pub(crate) fn transactions(changes: Changes) -> Vec<Changes> {
    let (mut full, mut open, mut room) = (Vec::new(), Changes::new(), TRANSACTION_MAX);
    for (set, (removed, added)) in changes {
        if RANGE_SETS.contains(&set.1) {
            // A range must change as a whole. A host has far fewer ranges than a transaction can hold.
            open.insert(set, (removed, added));
            continue;
        }
        let mut keys: BTreeMap<Vec<u8>, (Option<_>, Option<_>)> = BTreeMap::new();
        for (key, value) in removed {
            keys.entry(key).or_default().0 = Some(value);
        }
        for (key, value) in added {
            keys.entry(key).or_default().1 = Some(value);
        }
        for (key, (removed, added)) in keys {
            let part: &mut Change = open.entry(set).or_default();
            part.0.extend(removed.map(|value| (key.clone(), value)));
            part.1.extend(added.map(|value| (key, value)));
            room -= 1;
            if room == 0 {
                full.push(std::mem::take(&mut open));
                room = TRANSACTION_MAX;
            }
        }
    }
    if !open.is_empty() {
        full.push(open);
    }
    full
}

/// The published ports that the host forwards to the dataplane, according to its sets.
pub(crate) fn forwarded_ports(host_sets: &Elements) -> BTreeSet<PublishedPort> {
    let sets = host_sets
        .iter()
        .filter(|((_, set), _)| [HOST_PORTS, HOST_BOUND].contains(set));
    let keys = sets.flat_map(|(_, elements)| elements.keys());
    keys.filter_map(|key| port_of(key)).collect()
}

/// The published UDP ports that changes of the host's sets open or close, by family.
pub(crate) fn changed_udp_ports(changes: &Changes) -> BTreeSet<(Family, u16)> {
    let mut ports = BTreeSet::new();
    for ((family, set), (removed, added)) in changes {
        if ![HOST_PORTS, HOST_BOUND, HOST_INNER].contains(set) {
            continue;
        }
        for (key, inner) in removed.iter().chain(added) {
            if let Some((Protocol::Udp, port)) = port_of(key) {
                ports.insert((*family, port));
                // The dataplane answers the flows from this port.
                if let Some([high, low, ..]) = inner.as_deref() {
                    ports.insert((*family, u16::from_be_bytes([*high, *low])));
                }
            }
        }
    }
    ports
}

/// Returns the backends that lose a slot by these changes or were silent before them, and that are now neither silent nor
/// used by a virtual address or a published port.
pub(crate) fn unused_backends(
    changes: &Changes,
    were_silent: &BTreeSet<IpAddr>,
    wanted: &Wanted,
) -> BTreeSet<IpAddr> {
    let mut unused = were_silent.clone();
    for ((family, set), (removed, _)) in changes {
        if ![ENDPOINTS, PORTS].contains(set) {
            continue;
        }
        let values = removed.iter().filter_map(|(_, value)| value.as_deref());
        unused.extend(values.filter_map(|value| address_of(*family, value)));
    }
    if !unused.is_empty() {
        let of_vips = wanted.vips.values().flat_map(|(_, backends)| backends);
        let of_ports = wanted.ports.values().flatten().map(|(address, _)| address);
        for address in of_vips.chain(of_ports).chain(&wanted.silent) {
            unused.remove(address);
        }
    }
    unused
}

/// Returns the backends that get a slot by these changes.
pub(crate) fn added_backends(changes: &Changes) -> BTreeSet<IpAddr> {
    let mut backends = BTreeSet::new();
    for ((family, set), (_, added)) in changes {
        if [ENDPOINTS, PORTS, LISTENERS].contains(set) {
            let values = added.iter().filter_map(|(_, value)| value.as_deref());
            backends.extend(values.filter_map(|value| address_of(*family, value)));
        }
    }
    backends
}

/// Returns the backends that a UDP port leaves out from now on, because others listen there. A flow that began while no backend
/// listened would stay with such a backend for as long as its client sends.
pub(crate) fn left_out_of_udp_ports(old: &Wanted, new: &Wanted) -> BTreeSet<IpAddr> {
    let addresses =
        |backends: &[(IpAddr, u16)]| BTreeSet::from_iter(backends.iter().map(|(address, _)| *address));
    let mut left_out = BTreeSet::new();
    for (port, now) in new.ports.iter().filter(|(port, _)| port.0 == Protocol::Udp) {
        if let Some(before) = old.ports.get(port).filter(|before| *before != now) {
            left_out.extend(&addresses(before) - &addresses(now));
        }
    }
    for (port @ (vip, protocol, _), now) in &new.narrowed_ports {
        if *protocol == Protocol::Udp
            && !old.narrowed_ports.contains_key(port)
            && let Some((_, before)) = old.vips.get(vip)
        {
            left_out.extend(&BTreeSet::from_iter(before.iter().copied()) - &addresses(now));
        }
    }
    // Flows are forgotten by address, so a backend keeps them while it serves another UDP port.
    let udp_ports = new.ports.iter().filter(|(port, _)| port.0 == Protocol::Udp);
    for address in udp_ports.flat_map(|(_, backends)| addresses(backends)) {
        left_out.remove(&address);
    }
    &left_out - &new.silent
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv6Addr;

    use super::super::sets::{bytes, elements_to_keep, shapes};
    use crate::wanted::{Endpoint, Remote};

    fn wanted() -> Wanted {
        let ip = |n| IpAddr::from([10, 0, 0, n]);
        let endpoint = |network, internal| Endpoint {
            network,
            internal,
            encrypted: internal,
        };
        Wanted {
            endpoints: BTreeMap::from([(ip(2), endpoint(1, false)), (ip(3), endpoint(1, true))]),
            vips: BTreeMap::from([(ip(9), (1, vec![ip(2), ip(3)])), (ip(8), (1, vec![]))]),
            ports: BTreeMap::from([((Protocol::Tcp, 80), vec![(ip(2), 8080)])]),
            ..Wanted::default()
        }
    }

    #[test]
    fn flows_leave_a_backend_when_only_others_listen_on_their_udp_port() {
        let ip = |n| IpAddr::from([10, 0, 0, n]);
        for (protocol, left_out) in [(Protocol::Udp, vec![ip(3)]), (Protocol::Tcp, vec![])] {
            let mut old = wanted();
            old.ports = [((protocol, 53), vec![(ip(2), 53), (ip(3), 53)])].into();
            let (mut published, mut narrowed) = (old.clone(), wanted());
            published.ports = [((protocol, 53), vec![(ip(2), 53)])].into();
            narrowed.narrowed_ports = [((ip(9), protocol, 53), vec![(ip(2), 53)])].into();
            let mut with_other_port = published.clone();
            with_other_port
                .ports
                .insert((Protocol::Udp, 54), vec![(ip(3), 54)]);
            assert!(left_out_of_udp_ports(&old, &with_other_port).is_empty());
            for new in [published, narrowed] {
                assert_eq!(Vec::from_iter(left_out_of_udp_ports(&old, &new)), left_out);
                assert!(left_out_of_udp_ports(&new, &new).is_empty());
            }
        }
    }

    #[test]
    fn a_plan_applied_to_its_own_result_is_empty() {
        let first = wanted_elements(&wanted(), &Elements::new());
        let sizes = |set| {
            first[&(Family::V4, set)]
                .values()
                .flatten()
                .cloned()
                .collect::<Vec<_>>()
        };
        assert_eq!(sizes(VIPS), [word(0), word(2)], "in the order of addresses");
        assert_eq!(first[&(Family::V4, ENDPOINTS)].len(), 2);
        assert_eq!(sizes(OPEN), [word(1)]);
        assert_eq!(first[&(Family::V4, PORTS)].len(), 1);
        assert_eq!(
            (
                first[&(Family::V4, "members")].len(),
                first[&(Family::V4, "internal")].len(),
                first[&(Family::V4, "secret")].len()
            ),
            (2, 1, 1)
        );
        assert!(changes(&wanted_elements(&wanted(), &first), &first).is_empty());
    }

    #[test]
    fn a_metadata_service_is_open_to_single_addresses_of_its_family() {
        let (client, server) = ([10, 0, 0, 2], [169, 254, 169, 254]);
        let (closed, mut open) = (wanted(), wanted());
        open.access.metadata = [(client.into(), server.into()), (six(2), server.into())].into();
        let (set, pair) = ((Family::V4, "metadata"), vec![([client, server].concat(), None)]);
        let change = |old, new| changes_between(old, new, &Elements::new());
        assert_eq!(change(&closed, &open), [(set, (vec![], pair.clone()))].into());
        assert_eq!(change(&open, &closed), [(set, (pair, vec![]))].into());
    }

    fn six(n: u16) -> IpAddr {
        Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, n).into()
    }

    #[test]
    fn each_family_has_its_own_sets_and_backends() {
        let mut dual = wanted();
        dual.endpoints
            .insert(six(2), dual.endpoints[&[10, 0, 0, 2].into()]);
        dual.vips.insert(six(9), (1, vec![six(2), [10, 0, 0, 2].into()]));
        let of = |family, dual: &Wanted| {
            let mut all = wanted_elements(dual, &Elements::new());
            all.retain(|(of, _), _| *of == family);
            all
        };
        assert_eq!(
            of(Family::V4, &dual),
            of(Family::V4, &wanted()),
            "the same as without IPv6"
        );
        let of_six = of(Family::V6, &dual);
        for ((_, name), elements) in &of_six {
            let (_, key, value) = SETS.iter().find(|(set, ..)| set == name).unwrap();
            for (k, v) in elements {
                assert_eq!(k.len(), bytes(*key, Family::V6) as usize, "{name}");
                let wide = value.map(|value| bytes(value, Family::V6) as usize);
                assert_eq!(v.as_ref().map(Vec::len), wide, "{name}");
            }
        }
        let eps: Vec<_> = of_six[&(Family::V6, ENDPOINTS)].values().flatten().collect();
        assert_eq!(eps, [&octets(six(2))]);
        assert!(of_six[&(Family::V6, PORTS)].is_empty() && of_six[&(Family::V6, OPEN)].is_empty());
        // An IPv6 backend is found by its whole address.
        let gone = changes(
            &wanted_elements(&wanted(), &Elements::new()),
            &wanted_elements(&dual, &Elements::new()),
        );
        assert_eq!(unused_backends(&gone, &[].into(), &wanted()), [six(2)].into());
        let only_four = dual.without_ipv6();
        assert_eq!(only_four, wanted());
    }

    #[test]
    fn a_port_is_open_for_a_family_if_one_of_its_backends_is_of_that_family() {
        let host = |wanted: &Wanted| -> Vec<(Set, Vec<u8>)> {
            let all = wanted_host_elements(wanted, std::iter::empty(), &BTreeSet::new());
            let keys = all
                .into_iter()
                .flat_map(|(set, keys)| keys.into_keys().map(move |k| (set, k)));
            keys.collect()
        };
        let port = (Protocol::Tcp, 80);
        let key = port_key(port.0, port.1);
        let mut wanted = wanted();
        let free = |family| ((family, "ports"), key.clone());
        assert_eq!(host(&wanted), [free(Family::V4)]);
        assert!(!wanted.forwards_ipv6());
        wanted.ports.insert(port, vec![(six(2), 8080)]);
        assert_eq!(host(&wanted), [free(Family::V4), free(Family::V6)]);
        assert!(wanted.forwards_ipv6());
        for address in [[10, 99, 0, 1].into(), six(1)] {
            wanted.bound.insert(port, address);
            let bound = [octets(address), key.clone()].concat();
            assert_eq!(host(&wanted), [((Family::of(address), "bound"), bound)]);
        }
    }

    #[test]
    fn clients_of_both_families_reach_all_backends_of_a_proxied_port() {
        let four = [2, 3].map(|n| (IpAddr::from([10, 0, 0, n]), 8080));
        let [one, _] = four;
        let both = [(Family::V4, 80), (Family::V6, 80)];
        for (behind, open) in [
            (vec![], &[][..]),
            (vec![one], &both[..1]),
            (vec![(six(2), 8080)], &both[1..]),
            (vec![one, (six(2), 8080)], &both),
        ] {
            let mut wanted = wanted();
            wanted.ports.insert((Protocol::Tcp, 80), behind);
            wanted.proxied.insert(80, four.to_vec());
            let led = four.map(SocketAddr::from).to_vec();
            let want = open.iter().map(|place| (*place, led.clone())).collect();
            assert_eq!(proxied_backends(&wanted), want);
        }
    }

    #[test]
    fn elements_of_another_version_are_kept_if_they_fit() {
        let shapes = shapes(Family::V4);
        let ours = wanted_elements(&wanted(), &Elements::new());
        let sets = |all: &Elements| -> BTreeMap<&'static str, Vec<Element>> {
            let four = all.iter().filter(|((family, _), _)| *family == Family::V4);
            four.map(|((_, set), elements)| (*set, elements.clone().into_iter().collect()))
                .collect()
        };
        assert_eq!(
            elements_to_keep(&shapes, sets(&ours)),
            sets(&ours),
            "all elements of our own version"
        );
        // The earlier version with 256 slots for each address and port, and without their number.
        let mut had = sets(&ours);
        had.remove(OPEN);
        had.get_mut(VIPS).unwrap().iter_mut().for_each(|(_, n)| *n = None);
        for set in [ENDPOINTS, PORTS] {
            let (key, value) = had[set][0].clone();
            let slot = |n| ([&key[..key.len() - 4], &word(n)].concat(), value.clone());
            had.insert(set, (0..256).map(slot).collect());
        }
        had.get_mut("members").unwrap().push((vec![1; 5], None));
        let now = elements_to_keep(&shapes, had);
        let one = Some(word(1).to_vec());
        assert!(now[VIPS].len() == 2 && now[VIPS].iter().all(|(_, n)| *n == one));
        assert_eq!(now[OPEN], [(port_key(Protocol::Tcp, 80), one)]);
        assert_eq!((now[ENDPOINTS].len(), now[PORTS].len()), (1, 1));
        for set in ["members", "internal", "secret", "nets"] {
            assert_eq!(now[set], sets(&ours)[set], "{set}");
        }
    }

    #[test]
    fn udp_ports_that_open_or_close_are_found() {
        let (mut before, mut after) = (wanted(), wanted());
        before
            .ports
            .insert((Protocol::Udp, 53), vec![([10, 0, 0, 2].into(), 53)]);
        after.ports.insert((Protocol::Udp, 514), vec![(six(2), 53)]);
        after.bound.insert((Protocol::Udp, 514), six(1));
        after
            .ports
            .insert((Protocol::Tcp, 81), vec![([10, 0, 0, 2].into(), 53)]);
        let sets = |wanted| wanted_host_elements(wanted, std::iter::empty(), &BTreeSet::new());
        let opened = changes(&sets(&after), &sets(&before));
        assert_eq!(
            changed_udp_ports(&opened),
            [(Family::V4, 53), (Family::V6, 514)].into()
        );
        assert!(changed_udp_ports(&changes(&sets(&after), &sets(&after))).is_empty());
    }

    #[test]
    fn changes_between_two_states_equal_a_full_comparison() {
        let ip = |n: u8| IpAddr::from([10, 0, 0, n]);
        let endpoint = |network| Endpoint {
            network,
            internal: false,
            encrypted: false,
        };
        const THERE: Remote = Remote {
            network: 1,
            host: Ipv4Addr::new(10, 0, 0, 200),
            encrypted: false,
        };
        type Edit = fn(&mut Wanted, &dyn Fn(u8) -> IpAddr);
        let edits: [(&str, Edit); 26] = [
            ("only some backends listen", |w, ip| {
                w.narrowed_ports = [((ip(9), Protocol::Udp, 80), vec![(ip(2), 80), (ip(3), 81)])].into()
            }),
            ("a backend is a canary", |w, ip| w.canaries.extend([(ip(3), 10)])),
            ("canaries get another share", |w, ip| {
                w.ports
                    .entry((Protocol::Tcp, 80))
                    .or_default()
                    .push((ip(3), 8080));
                w.canaries.insert(ip(3), 50);
            }),
            ("a container is closed", |w, ip| {
                w.access.closed.extend([ip(2), six(2)]);
                w.access.groups.extend([(ip(2), 1), (six(2), 1), (ip(3), 2)]);
                w.access.allowed.insert((2, 1));
            }),
            ("an address has another group", |w, ip| {
                w.access.groups.extend([(ip(3), 3)])
            }),
            ("a container is routed", |w, _| {
                w.access.routed.insert(Ipv4Addr::new(10, 0, 0, 2));
                w.access.proxy_hosts.insert(THERE.host);
            }),
            ("nothing", |_, _| {}),
            ("a network comes", |w, ip| w.subnets.extend([(ip(0), 24)])),
            ("a network that touches it comes", |w, _| {
                w.subnets.insert(([10, 0, 1, 0].into(), 24));
            }),
            ("a backend goes", |w, ip| {
                drop(w.vips.insert(ip(9), (1, vec![ip(2)])))
            }),
            ("a port is mapped", |w, ip| {
                w.mapped_ports = [((ip(9), Protocol::Tcp, 80), 8080)].into()
            }),
            ("it gets another target", |w, ip| {
                w.mapped_ports = [((ip(9), Protocol::Tcp, 80), 81)].into()
            }),
            ("a virtual address goes", |w, ip| drop(w.vips.remove(&ip(9)))),
            ("a port comes", |w, ip| {
                drop(w.ports.insert((Protocol::Udp, 53), vec![(ip(3), 5353)]))
            }),
            ("a container is isolated", |w, ip| w.isolated.extend([ip(2)])),
            ("a container keeps its address", |w, ip| {
                w.unmasqueraded.extend([ip(3)])
            }),
            ("the hosts use another port", |w, _| w.overlay.port = Some(5789)),
            ("a port goes", |w, _| w.ports.clear()),
            ("a port is proxied", |w, _| w.proxied.extend([(80, vec![])])),
            ("the host has another address", |w, _| {
                w.overlay.own = Some(Ipv4Addr::new(10, 0, 0, 201));
            }),
            ("a backend is published", |w, ip| {
                w.published = [(ip(2), Protocol::Tcp, 80)].into()
            }),
            ("a container moves away", |w, ip| {
                w.endpoints.remove(&ip(2));
                w.overlay.remote.insert(ip(2), THERE);
            }),
            ("a container has IPv6", |w, ip| {
                let endpoint = w.endpoints[&ip(3)];
                w.endpoints.insert(six(3), endpoint);
                w.subnets.insert((six(0), 64));
                w.published.insert((six(3), Protocol::Tcp, 80));
            }),
            ("a virtual address of IPv6 comes", |w, ip| {
                w.vips.insert(six(9), (1, vec![six(2), six(3), ip(2)]));
            }),
            ("a port leads to IPv6 as well", |w, _| {
                let behind = w.ports.entry((Protocol::Tcp, 80)).or_default();
                behind.push((six(2), 8080));
            }),
            ("a container is here but still listed as remote", |w, ip| {
                w.overlay.remote.insert(ip(3), THERE);
            }),
        ];
        let base = wanted();
        for (first, edit) in &edits {
            let mut old = base.clone();
            edit(&mut old, &ip);
            let now = wanted_elements(&old, &Elements::new());
            for (second, edit) in &edits {
                let mut new = old.clone();
                edit(&mut new, &ip);
                new.endpoints.insert(ip(77), endpoint(3));
                for (old, new) in [(&old, &new), (&old, &base)] {
                    let whole = changes(&wanted_elements(new, &now), &now);
                    assert_eq!(changes_between(old, new, &now), whole, "{first}, then {second}");
                    let mut after = now.clone();
                    record(&mut after, &whole);
                    assert!(changes(&wanted_elements(new, &after), &after).is_empty());
                }
            }
        }
    }

    #[test]
    fn large_changes_take_several_transactions_and_no_key_loses_its_value_between_them() {
        let ip = |n: u32| IpAddr::from(Ipv4Addr::from(u32::from(Ipv4Addr::new(10, 0, 0, 0)) + n));
        let with = |backend: u32| Wanted {
            vips: (0..20_000).map(|vip| (ip(vip), (1, vec![ip(backend)]))).collect(),
            ..Wanted::default()
        };
        let first = wanted_elements(&with(50_000), &Elements::new());
        let second = wanted_elements(&with(50_001), &first);
        let all = changes(&second, &first);
        let parts = transactions(all);
        assert_eq!(parts.len(), 2);
        let mut now = first;
        for part in &parts {
            let (gone, new) = &part[&(Family::V4, ENDPOINTS)];
            assert!(gone.iter().map(|(key, _)| key).eq(new.iter().map(|(key, _)| key)));
            assert!(gone.len() <= TRANSACTION_MAX);
            record(&mut now, part);
        }
        assert_eq!(now, second);
        assert_eq!(
            unused_backends(&parts[0], &[].into(), &with(50_001)),
            [ip(50_000)].into()
        );
        assert_eq!(
            unused_backends(&parts[0], &[].into(), &with(50_000)),
            BTreeSet::new()
        );
    }

    #[test]
    fn one_backend_more_or_less_changes_few_elements() {
        let ip = |n: u8| IpAddr::from([10, 0, 0, n]);
        let with = |backends: std::ops::Range<u8>| Wanted {
            vips: [(ip(200), (1, backends.map(ip).collect()))].into(),
            ..Wanted::default()
        };
        let first = wanted_elements(&with(10..20), &Elements::new());
        let sizes = |changes: &Changes| -> Vec<(&str, usize, usize)> {
            let of = changes
                .iter()
                .map(|((_, set), (gone, new))| (*set, gone.len(), new.len()));
            of.collect()
        };
        // The backend of the last slot, which no longer exists, takes over its slot.
        let less = wanted_elements(&with(11..20), &first);
        assert_eq!(sizes(&changes(&less, &first)), [(ENDPOINTS, 2, 1), (VIPS, 1, 1)]);
        let more = wanted_elements(&with(10..21), &first);
        assert_eq!(sizes(&changes(&more, &first)), [(ENDPOINTS, 0, 1), (VIPS, 1, 1)]);
    }
}
