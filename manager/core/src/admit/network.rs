//! Creates, changes and removes networks, and checks the requests for this.

use std::sync::Arc;

use ipnet::{IpNet, Ipv6Net};
use model::ids::IdSource;
use model::object::{Key, Meta, Network, Object};
use model::spec::{ENCRYPTED, Family, HOST_NETWORK, NetworkSpec, check_name, without_effect};
use model::{Level, NetworkId, Timestamp};

use super::{Admitted, Refusal, RefusalKind, check_version, level, owner, user_of_object, validate};
use crate::allocate;
use crate::state::{Kind, Scratch, State};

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
pub(super) fn predefined(name: &str) -> Option<Refusal> {
    let instead = match name {
        HOST_NETWORK => "the name stands for the network of each node",
        "bridge" => {
            "leave it out: a service without a network can reach the outside, and clients reach it only by published ports"
        }
        "none" => "create a network with --internal: its tasks cannot reach the outside",
        _ => return None,
    };
    Some(Refusal::invalid(format!(
        "rswarm has no network {name}, and no network can have this name: {instead}"
    )))
}

/// Creates a network.
///
/// # Errors
/// [`Refusal`] if the name is in use, if the driver or a subnet is not valid, or if the address pools are used up.
pub fn create_network(
    state: &State,
    spec: NetworkSpec,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Admitted, Refusal> {
    let mut scratch = Scratch::new(state);
    let warnings = ignored(&spec);
    let id = add(&mut scratch, spec, now, ids)?;
    Ok(Admitted {
        warnings,
        ..Admitted::new(scratch, vec![Key::Network(id)])
    })
}

/// Warnings about network options that have no effect. When a user deploys a stack, the crate `deploy` gives the same
/// warnings with their positions in the file.
fn ignored(spec: &NetworkSpec) -> Vec<String> {
    let one = |option: &String| {
        let why = without_effect(option)?;
        let name = &spec.name;
        Some(format!(
            "network {name}: the option {option} has no effect: {why}"
        ))
    };
    spec.options.keys().filter_map(one).collect()
}

pub(super) fn add(
    scratch: &mut Scratch,
    mut spec: NetworkSpec,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<NetworkId, Refusal> {
    check_name("network", &spec.name)?;
    if let Some(refusal) = predefined(&spec.name) {
        return Err(refusal);
    }
    validate::labels("network", &spec.name, &spec.labels)?;
    let name = spec.name.clone();
    if scratch.named(Kind::Network, &name).is_some() {
        return Err(Refusal::taken(Kind::Network, &name));
    }
    if spec.driver.is_empty() {
        spec.driver = "overlay".into();
    }
    if spec.driver != "overlay" {
        return Err(Refusal::invalid(format!(
            "network {name}: there is no network driver {}: use overlay",
            spec.driver
        )));
    }
    let what = format!("network {name}");
    let is_known = |option: &&String| *option == ENCRYPTED || without_effect(option).is_some();
    if let Some(option) = spec.options.keys().find(|o| !is_known(o)) {
        return Err(Refusal::invalid(format!(
            "{what}: there is no option {option}: the only one is {ENCRYPTED}"
        )));
    }
    match spec.encrypted() {
        Ok(false) => {}
        Ok(true) => level::require(scratch, Level::ENCRYPTED, &what, "send its packets unencrypted")?,
        Err(value) => {
            return Err(Refusal::invalid(format!(
                "{what}: the option encrypted is \"{value}\": write encrypted, encrypted=true or encrypted=false"
            )));
        }
    }
    if spec.ipv6 {
        level::require(scratch, Level::IPV6, &what, "give its tasks no IPv6")?;
    }
    if spec.ingress && scratch.ingress().is_some() {
        return Err(Refusal::new(
            RefusalKind::AlreadyExists,
            "there is an ingress network already, and a cluster can have only one",
        ));
    }
    let subnets = subnets(scratch, &spec)?;
    let vni = allocate::free_vni(scratch).ok_or_else(|| {
        Refusal::invalid("the cluster has no free VXLAN network identifier: remove a network first")
    })?;
    let id = NetworkId::new(ids);
    let meta = Meta {
        version: 0,
        created_at: now,
        updated_at: now,
    };
    let owner = owner::of_new(scratch, &spec.labels);
    scratch.put(Object::Network(Arc::new(Network {
        id,
        meta,
        owner,
        spec,
        subnets,
        vni,
    })));
    Ok(id)
}

/// The subnets of a new network: the requested ones, and one that the cluster chooses for each protocol version without
/// a requested subnet.
fn subnets(state: &State, spec: &NetworkSpec) -> Result<Vec<IpNet>, Refusal> {
    if spec.subnets.len() > SUBNETS_MAX {
        return Err(too_many(&spec.name));
    }
    for (at, subnet) in spec.subnets.iter().enumerate() {
        check_subnet(state, spec, subnet, &spec.subnets[..at])?;
    }
    let mut subnets = spec.subnets.clone();
    for family in spec.families() {
        if subnets.iter().any(|s| Family::of_subnet(s) == *family) {
            continue;
        }
        let cluster = state
            .cluster()
            .ok_or_else(|| Refusal::invalid("there is no cluster"))?;
        let subnet = allocate::free_subnet(state, cluster, *family, &subnets).ok_or_else(|| {
            Refusal::invalid(format!(
                "network {}: the {} address pools of the cluster are used up: choose a subnet yourself, or remove a network",
                spec.name,
                family.as_str()
            ))
        })?;
        subnets.push(subnet);
    }
    Ok(subnets)
}

fn too_many(name: &str) -> Refusal {
    Refusal::invalid(format!(
        "network {name} cannot have more than {SUBNETS_MAX} subnets"
    ))
}

/// Refuses a subnet that is not valid for a network with this spec, whatever other networks exist.
fn check_shape(spec: &NetworkSpec, subnet: &IpNet) -> Result<(), Refusal> {
    let name = &spec.name;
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
    Err(Refusal::invalid(format!("network {name}: {problem}")))
}

/// The purpose of the reserved IPv6 range that contains the subnet; `None` if no reserved range contains it.
fn reserved(net: &Ipv6Net) -> Option<&'static str> {
    let within = |range: &str| {
        let range: Result<Ipv6Net, _> = range.parse();
        range.is_ok_and(|range| range.contains(net))
    };
    (IPV6_RESERVED.iter().find(|(range, _)| within(range))).map(|(_, what)| *what)
}

/// Refuses a subnet that is not valid, or that overlaps with another network or with `others`, the other subnets of its
/// own network.
fn check_subnet(state: &State, spec: &NetworkSpec, subnet: &IpNet, others: &[IpNet]) -> Result<(), Refusal> {
    check_shape(spec, subnet)?;
    let name = &spec.name;
    let own = |other: &&IpNet| other.contains(&subnet.network()) || subnet.contains(&other.network());
    if let Some(other) = others.iter().find(own) {
        return Err(Refusal::invalid(format!(
            "network {name}: {subnet} overlaps with its subnet {other}"
        )));
    }
    if let Some(other) = allocate::overlaps(state, subnet) {
        return Err(Refusal::new(
            RefusalKind::AlreadyExists,
            format!("network {name}: {subnet} overlaps with network {other}"),
        ));
    }
    if let Some(holder) = allocate::held_within(state, subnet) {
        return Err(Refusal::new(
            RefusalKind::InUse,
            format!(
                "network {name}: {subnet} contains an address that {holder}: wait a moment, or choose another subnet"
            ),
        ));
    }
    Ok(())
}

/// Warnings about nodes whose address is inside the subnet of a network: the tasks of that network cannot reach these
/// nodes. Such a node may join the cluster nevertheless, because everything else works. There is one warning for each
/// network.
pub fn advice(state: &State) -> impl Iterator<Item = String> + '_ {
    state.networks().filter_map(|network| {
        let mut within = allocate::hosts_within(state, network);
        let (address, node) = within.next()?;
        let more = match within.count() {
            0 => String::new(),
            n => format!(" (and {n} more)"),
        };
        let name = &network.spec.name;
        Some(format!(
            "node {node}{more} has the address {address}, which is inside a subnet of network {name}: the tasks of that network cannot reach this node. \
             Give the node another address, or create {name} again with another --subnet"
        ))
    })
}

/// Changes the labels of a network, and adds subnets after the existing ones.
///
/// # Errors
/// [`Refusal`] if the network is missing or changed meanwhile, if anything except labels and new subnets differs, or if
/// a subnet is not valid.
pub fn update_network(
    state: &State,
    reference: &str,
    expected: Option<u64>,
    spec: &NetworkSpec,
    now: Timestamp,
) -> Result<Admitted, Refusal> {
    let key = state.find(Kind::Network, reference)?;
    let mut scratch = Scratch::new(state);
    let Some(Object::Network(known)) = state.object(key) else {
        return Err(Refusal::gone(Kind::Network, reference));
    };
    let name = &known.spec.name;
    check_version(Kind::Network, name, expected, known.meta.version)?;
    validate::labels("network", name, &spec.labels)?;
    let alike = NetworkSpec {
        labels: spec.labels.clone(),
        subnets: spec.subnets.clone(),
        ..known.spec.clone()
    };
    let kept = spec.subnets == known.spec.subnets;
    let more = if kept {
        Some(&[][..])
    } else {
        spec.subnets.strip_prefix(&*known.subnets)
    };
    let (true, Some(more)) = (alike == *spec, more) else {
        return Err(Refusal::invalid(format!(
            "network {name}: only its labels can change, and subnets can be added: create another network for other settings"
        )));
    };
    let mut subnets = known.subnets.clone();
    if subnets.len() + more.len() > SUBNETS_MAX {
        return Err(too_many(name));
    }
    for subnet in more {
        check_subnet(state, spec, subnet, &subnets)?;
        subnets.push(*subnet);
    }
    let (mut spec, mut warnings) = (spec.clone(), Vec::new());
    owner::keep(state, key, (Kind::Network, name), &mut spec.labels, &mut warnings)?;
    scratch.put(Object::Network(Arc::new(Network {
        spec,
        subnets,
        meta: Meta {
            updated_at: now,
            ..known.meta
        },
        ..(*known).clone()
    })));
    Ok(Admitted {
        warnings,
        ..Admitted::new(scratch, vec![key])
    })
}

/// The name of a user of the network: a service, or a task that has not ended.
pub fn network_user(state: &State, id: NetworkId) -> Option<String> {
    user_of_object(state, Key::Network(id))
}

/// Removes networks. If one of them cannot be removed, none is.
///
/// # Errors
/// [`Refusal`] if one of the networks is missing, is the ingress network, or is in use.
pub fn remove_networks(state: &State, references: &[String]) -> Result<Admitted, Refusal> {
    let mut scratch = Scratch::new(state);
    let mut keys = Vec::new();
    for reference in references {
        let key = scratch.find(Kind::Network, reference)?;
        let Key::Network(id) = key else { continue };
        let Some(network) = scratch.network(id).cloned() else {
            continue;
        };
        if network.spec.ingress {
            return Err(Refusal::invalid(
                "network ingress belongs to the cluster and cannot be removed",
            ));
        }
        if let Some(user) = network_user(&scratch, id) {
            return Err(Refusal::in_use(Kind::Network, &network.spec.name, &user));
        }
        scratch.delete(key);
        keys.push(key);
    }
    Ok(Admitted::new(scratch, keys))
}
