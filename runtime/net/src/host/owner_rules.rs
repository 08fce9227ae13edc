//! Reads the firewall of the host's owner, and names the rules that were written for containers but do not match ours. It changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;

use ipnet::IpNet;

use crate::host::uplink::{TABLE_PREFIX, Uplink};
use crate::sys::netlink::Socket;
use crate::sys::nft::{self, Chain, Criterion, FoundRule, HookPoint, RuleMatches, Verdict};
use crate::tables::docker_view;
use crate::tables::sets::{HOST_INNER, HOST_TARGETS, port_of};

/// The beginning of the comments of all dataplanes.
pub(super) const COMMENT_PREFIX: &str = "rswarm: ";
/// Tables in which Docker itself names its bridges.
const TABLES_OF_DOCKER: [&str; 2] = ["docker-bridges", "firewalld"];
/// Beginnings of the chains that Docker, libvirt and firewalld fill themselves. The owner cannot move their rules.
const GENERATED_CHAINS: [&str; 8] = [
    "DOCKER-FORWARD",
    "DOCKER-INGRESS",
    "DOCKER-ISOLATION",
    "LIBVIRT_",
    "FORWARD_ZONES",
    "FORWARD_POLICIES",
    "FORWARD_IN_ZONES",
    "RFC3964_IPv4",
];
/// The kernel's bound on nested jumps.
const JUMPS_MAX: u8 = 16;
/// How many findings a warning lists.
const GAPS_MAX: usize = 6;

/// Whether a chain drops or rejects the packets that match no condition, by its policy or by a final rule.
pub(super) fn refuses_the_rest(tables: &mut Socket, chain: &Chain) -> io::Result<bool> {
    let verdict = final_verdict(tables, chain, &chain.name, JUMPS_MAX)?;
    Ok(verdict.map_or(chain.drops_by_default, |verdict| verdict == Verdict::Refuse))
}

fn final_verdict(tables: &mut Socket, base: &Chain, name: &str, jumps: u8) -> io::Result<Option<Verdict>> {
    let rules = nft::rules(tables, base.family, &base.table, name)?;
    for rule in rules.into_iter().filter(|rule| !rule.matches.has_condition) {
        let verdict = match rule.matches.verdict {
            Verdict::Jump(next) if jumps > 0 => final_verdict(tables, base, &next, jumps - 1)?,
            Verdict::Jump(_) | Verdict::Continue => None,
            Verdict::Return => break,
            verdict @ (Verdict::Accept | Verdict::Refuse) => Some(verdict),
        };
        if verdict.is_some() {
            return Ok(verdict);
        }
    }
    Ok(None)
}

/// A refusal behind our accepts that would hit only some clients: a ban, or the end of a list of allowed clients. A refusal of all
/// packets is the default of many hosts, and our accepts exist to pass it.
fn ban_gap(tables: &mut Socket, base: &Chain, user_chain: &str) -> io::Result<Option<String>> {
    let is_our_accept = |rule: &FoundRule| {
        rule.comment.starts_with(COMMENT_PREFIX) && rule.matches.verdict == Verdict::Accept
    };
    let mut before = nft::rules(tables, base.family, &base.table, &base.name)?;
    let Some(place) = before.iter().rposition(is_our_accept) else {
        return Ok(None);
    };
    // Clients pass these chains before our accepts.
    let passed = nft::rules_from(tables, base.family, &base.table, user_chain)?;
    let passed: BTreeSet<_> = passed.into_iter().map(|rule| rule.chain).collect();
    let behind = met_by_clients(tables, base, before.split_off(place), &passed)?;
    let before = met_by_clients(tables, base, before, &passed)?;
    let refusals = || {
        behind
            .iter()
            .filter(|(rule, _)| rule.matches.verdict == Verdict::Refuse)
    };
    let advice = |whom: &str, rule: &FoundRule| {
        format!(
            "refuses {whom} only after rswarm has accepted the clients of published ports. If that rule in {:.50} is meant for them, move it into {user_chain} of iptables; otherwise name its outgoing link with -o",
            rule.chain
        )
    };
    // `nft` may have loaded the usual rule for invalid packets in its own form.
    let is_partial = |rule: &RuleMatches| {
        rule.has_condition && !rule.has_native_conntrack && !rule.selects_by(&[Criterion::OtherState])
    };
    if let Some((ban, _)) = refusals().find(|(rule, is_picked)| *is_picked || is_partial(&rule.matches)) {
        let source = ban.matches.source.map(|source| source.to_string());
        return Ok(Some(advice(source.as_deref().unwrap_or("some clients"), ban)));
    }
    let has_final_rule = refusals().any(|(rule, _)| !rule.matches.has_condition);
    let refuses_others = base.drops_by_default
        || refusals().any(|(rule, _)| !rule.matches.selects_by(&[Criterion::OtherState]));
    // Each VPN and bridge accepts its link to pass the policy that Docker sets, so that alone is no list of clients.
    let is_allowance = |rule: &RuleMatches| {
        matches!(rule.verdict, Verdict::Accept | Verdict::Return)
            && is_for_clients(rule)
            && (refuses_others && names_client_or_port(rule) || has_final_rule && !rule.inputs.is_empty())
    };
    let allowance = before
        .iter()
        .chain(&behind)
        .find(|(rule, _)| is_allowance(&rule.matches));
    Ok(allowance.map(|(rule, _)| {
        advice("all but the clients that a rule allows", rule) + ". A moved list needs its own final DROP"
    }))
}

fn names_client_or_port(rule: &RuleMatches) -> bool {
    rule.selects_by(&[Criterion::Source, Criterion::Original]) || !rule.ports.is_empty()
}

/// The owner's rules that a client may meet from `rules` on, outside the chains `passed`. Each comes with whether it, or a jump
/// that leads to it, picks some clients.
fn met_by_clients(
    tables: &mut Socket,
    base: &Chain,
    rules: Vec<FoundRule>,
    passed: &BTreeSet<String>,
) -> io::Result<Vec<(FoundRule, bool)>> {
    let is_met = |rule: &FoundRule| !rule.comment.starts_with(COMMENT_PREFIX) && may_come_in(&rule.matches);
    let (mut open, mut seen, mut met) = (vec![(rules, false)], BTreeSet::new(), Vec::new());
    while let Some((rules, is_picked)) = open.pop() {
        for rule in rules.into_iter().filter(is_met) {
            let is_picked = is_picked
                || names_client_or_port(&rule.matches)
                || (rule.matches).selects_by(&[Criterion::Input, Criterion::Destination, Criterion::Mark]);
            if let Some(next) = rule.jumps_to()
                && !passed.contains(next)
                && !GENERATED_CHAINS.iter().any(|name| next.starts_with(name))
                && seen.insert((next.to_owned(), is_picked))
            {
                open.push((nft::rules(tables, base.family, &base.table, next)?, is_picked));
            }
            met.push((rule, is_picked));
        }
    }
    Ok(met)
}

/// Whether the links of a rule may be those of a packet from outside to our link. libvirt writes the rules for its bridges itself.
pub(super) fn has_links_of_clients(rule: &RuleMatches) -> bool {
    let is_outgoing = names_our_link(&rule.inputs)
        || bridge_among(&rule.inputs).is_some()
        || rule.inputs == ["lo"]
        || rule.inputs.iter().any(|name| name.starts_with("virbr"));
    !is_outgoing && (rule.outputs.is_empty() || names_our_link(&rule.outputs))
}

/// Whether a rule may be meant for packets from outside to our link.
fn may_come_in(rule: &RuleMatches) -> bool {
    has_links_of_clients(rule) && docker_source(rule).is_none()
}

/// Whether the links and addresses of a rule may be those of a client of a published port.
fn is_for_clients(rule: &RuleMatches) -> bool {
    may_come_in(rule) && (names_our_link(&rule.outputs) || rule.destination.is_none())
}

/// Describes the rules that miss our containers, each with its remedy. `shared` is the table and the forward chain of iptables,
/// which Docker uses too, and `user_chain` its part for the owner.
pub(super) fn gaps(shared: (&str, &str), user_chain: &str, has_docker: bool) -> io::Result<Vec<String>> {
    let tables = &mut Socket::netfilter()?;
    let chains = nft::chains(tables)?;
    let (ports, mut gaps) = (published_ports(tables, &chains)?, BTreeSet::new());
    let has_view = chains.iter().any(|chain| chain.name == docker_view::SHOW);
    for chain in &chains {
        let (family, table) = (chain.family, chain.table.as_str());
        if table.starts_with(TABLE_PREFIX) || TABLES_OF_DOCKER.contains(&table) {
            continue;
        }
        if chain.hook == HookPoint::Input && !(has_docker && refuses_the_rest(tables, chain)?) {
            continue;
        }
        let is_shared =
            (table, chain.name.as_str()) == shared && nft::has_sibling(tables, chain, user_chain)?;
        let name = if is_shared { user_chain } else { &chain.name };
        let rules = nft::rules_from(tables, family, table, name)?;
        let rules: Vec<_> = rules.into_iter().map(|rule| rule.matches).collect();
        let mut note = |name: &str, gap: Option<String>| {
            gaps.extend(
                gap.map(|gap| format!("the chain {name:.50} of the nftables table {table:.50} {gap}")),
            );
        };
        if chain.hook == HookPoint::Input {
            note(name, input_gap(&rules));
            continue;
        }
        note(&chain.name, ban_gap(tables, chain, user_chain)?);
        // At the priorities of our two chains, the order depends on which was made first.
        let distance = chain.priority.saturating_abs();
        let shows_targets = has_view && distance <= docker_view::REACH;
        let shows_inner = !has_view || distance >= docker_view::REACH;
        let hidden = hidden_ports(&ports, shows_inner, shows_targets);
        note(name, port_gap(&rules, &hidden));
        note(name, outgoing_gap(&rules, !shows_inner));
        if is_shared {
            note(name, exception_gap(&rules));
            // The other chains of this table, and its rules for bridges, are Docker's.
            let own = nft::rules(tables, family, table, &chain.name)?;
            let own: Vec<_> = own.into_iter().map(|rule| rule.matches).collect();
            note(&chain.name, port_gap(&own, &hidden));
        } else {
            note(name, incoming_gap(&rules));
        }
    }
    Ok(gaps.into_iter().take(GAPS_MAX).collect())
}

/// The numbers that a published port has on the way to its containers.
pub(super) struct PortNumbers {
    pub(super) published: u16,
    /// After the host's DNAT. It may differ for a port at one address.
    pub(super) inner: u16,
    pub(super) target: u16,
}

/// The published ports of this host.
pub(super) fn published_ports(tables: &mut Socket, chains: &[Chain]) -> io::Result<Vec<PortNumbers>> {
    let mut ports = Vec::new();
    for (family, table) in Uplink::tables_among(chains) {
        let mut read = |map| -> io::Result<Vec<_>> {
            let elements = match nft::elements(tables, family, table, map) {
                // The table of another version may lack the map.
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
                elements => elements?,
            };
            let pairs = elements
                .into_iter()
                .filter_map(|(key, port)| Some((port_of(&key)?, u16::from_be_bytes(*port?.first_chunk()?))));
            Ok(pairs.collect())
        };
        let targets = BTreeMap::from_iter(read(HOST_TARGETS)?);
        ports.push((targets, read(HOST_INNER)?));
    }
    // Both families list each target, but only one has the address of an inner port.
    let outer: BTreeMap<_, _> = (ports.iter().flat_map(|(_, inner)| inner))
        .map(|((protocol, published), inner)| ((*protocol, *inner), *published))
        .collect();
    let numbers = ports
        .iter()
        .flat_map(|(targets, _)| targets)
        .map(|(port, target)| PortNumbers {
            published: outer.get(port).copied().unwrap_or(port.1),
            inner: port.1,
            target: *target,
        });
    Ok(numbers.collect())
}

/// The ports that a chain cannot rely on, each with its published port.
fn hidden_ports(ports: &[PortNumbers], shows_inner: bool, shows_targets: bool) -> Vec<(u16, u16)> {
    let is_seen = |port| {
        (ports.iter())
            .any(|one| (!shows_inner || one.inner == port) && (!shows_targets || one.target == port))
    };
    let both = ports
        .iter()
        .flat_map(|one| [(one.published, one.published), (one.target, one.published)]);
    both.filter(|(port, _)| !is_seen(*port)).collect()
}

pub(super) fn names_our_link(names: &[String]) -> bool {
    names.iter().any(|name| name.starts_with("rs-"))
}

/// The first name or pattern of a bridge that Docker has named. `br-lan` is none.
pub(super) fn bridge_among(names: &[String]) -> Option<String> {
    names.iter().find_map(|name| match name.strip_prefix("br-") {
        Some("") => Some("br-*".into()),
        Some(id) => (id.len() == 12 && id.bytes().all(|b| b.is_ascii_hexdigit())).then(|| name.clone()),
        None => name.starts_with("docker").then(|| name.clone()),
    })
}

/// Whether a network is Docker's whole range or a part of it. 172.31.0.0/16 is more likely the network of a cloud.
pub(super) fn is_of_docker(network: &IpNet) -> bool {
    let IpNet::V4(network) = network else { return false };
    network.prefix_len() >= 12
        && network.broadcast() >= Ipv4Addr::new(172, 17, 0, 0)
        && network.network() < Ipv4Addr::new(172, 31, 0, 0)
}

/// The bridge or network of Docker whose packets a rule matches.
pub(super) fn docker_source(rule: &RuleMatches) -> Option<String> {
    let network = rule
        .source
        .filter(|network| rule.inputs.is_empty() && is_of_docker(network));
    bridge_among(&rule.inputs).or_else(|| Some(network?.to_string()))
}

/// A rule that admits Docker's containers to the host, while none admits ours to the same ports.
fn input_gap(rules: &[RuleMatches]) -> Option<String> {
    let is_link_local = |network| matches!(network, IpNet::V4(network) if network.addr().is_link_local());
    let accepts = || rules.iter().filter(|rule| rule.verdict == Verdict::Accept);
    let is_open = |port: Option<&u16>| {
        let mut ours =
            accepts().filter(|rule| names_our_link(&rule.inputs) || rule.source.is_some_and(is_link_local));
        ours.any(|rule| rule.ports.is_empty() || port.is_none_or(|port| rule.ports.contains(port)))
    };
    accepts().find_map(|rule| {
        let source = docker_source(rule)?;
        let port = match rule.ports.iter().find(|port| !is_open(Some(port))) {
            Some(port) => port.to_string(),
            None if is_open(None) => return None,
            None => "PORT".into(),
        };
        Some(format!(
            "admits Docker's containers ({source}) to this host, but not those of rswarm. Run `ufw allow in on rs-rswarm to any port {port}`, or repeat the rule for the links rs-*"
        ))
    })
}

/// A rule that limits the clients of Docker's bridges, while none limits ours.
fn incoming_gap(rules: &[RuleMatches]) -> Option<String> {
    let limits = || {
        rules
            .iter()
            .filter(|rule| rule.verdict != Verdict::Accept && docker_source(rule).is_none())
    };
    let target = limits().find_map(|rule| {
        let network = rule
            .destination
            .filter(|network| rule.outputs.is_empty() && is_of_docker(network));
        bridge_among(&rule.outputs).or_else(|| Some(network?.to_string()))
    })?;
    (!limits().any(|rule| names_our_link(&rule.outputs))).then(|| format!(
        "has a rule for Docker's {target}, so a port that it closes may be open here. Repeat it with `oifname \"rs-*\" ct direction original` in place of that part"
    ))
}

/// A rule that keeps only Docker's containers from connecting out. `is_shown`: its chain sees ours with an address of Docker.
fn outgoing_gap(rules: &[RuleMatches], is_shown: bool) -> Option<String> {
    let mut limits = rules.iter().filter(|rule| {
        matches!(rule.verdict, Verdict::Refuse | Verdict::Jump(_))
            && bridge_among(&rule.outputs).is_none()
            && !(is_shown && may_be_sent(rule))
    });
    let source = limits.find_map(docker_source)?;
    Some(format!(
        "stops packets from Docker's {source}, but not from containers of rswarm. Replace the rule by an internal network, or by one with `-i rs-+` in DOCKER-USER, which holds for all of them"
    ))
}

/// A refusal from which a rule spares Docker's containers by their bridge or network, and so not ours.
fn exception_gap(rules: &[RuleMatches]) -> Option<String> {
    let mut spared = None;
    for rule in rules.iter().filter(|rule| bridge_among(&rule.outputs).is_none()) {
        let names_ours = may_be_sent(rule) && (!rule.inputs.is_empty() || rule.source.is_some());
        match rule.verdict {
            Verdict::Accept | Verdict::Return if names_ours => return None,
            Verdict::Accept | Verdict::Return => spared = spared.or_else(|| docker_source(rule)),
            Verdict::Refuse if may_be_sent(rule) && !rule.selects_by(&[Criterion::OtherState]) => {
                if let Some(name) = bridge_among(&rule.spared_inputs).or_else(|| spared.clone()) {
                    return Some(format!(
                        "spares Docker's {name} from a refusal that stops the connections of rswarm's containers. To spare them too, put a rule `-i rs-+ -j RETURN` before it"
                    ));
                }
            }
            Verdict::Refuse | Verdict::Jump(_) | Verdict::Continue => {}
        }
    }
    None
}

/// Whether a range has the addresses that Docker gives by default.
fn has_containers(network: IpNet) -> bool {
    match network {
        IpNet::V4(network) => network.contains(&docker_view::SHOWN_ADDRESS),
        IpNet::V6(network) => network.addr().is_unique_local() && network.prefix_len() <= 8,
    }
}

/// Whether the links and the source of a rule may be those of a connection that one of our containers opens.
pub(super) fn may_be_sent(rule: &RuleMatches) -> bool {
    (rule.inputs.is_empty() || names_our_link(&rule.inputs))
        && !names_our_link(&rule.spared_inputs)
        && !names_our_link(&rule.outputs)
        && rule.source.is_none_or(has_containers)
}

/// A rule for a port that the packets of its clients do not have in this chain.
fn port_gap(rules: &[RuleMatches], hidden: &[(u16, u16)]) -> Option<String> {
    let for_clients = rules.iter().filter(|rule| is_for_clients(rule));
    let mut ports = for_clients.flat_map(|rule| &rule.ports);
    let (port, published) = ports.find_map(|port| hidden.iter().find(|(hidden, _)| hidden == port))?;
    // With a set of protocols, nft 1.0.6 saves the port in a form that it cannot load.
    Some(format!(
        "has a rule for the port {port}, which misses the clients of the published port {published}. Write `-o rs-+ -p tcp -m conntrack --ctorigdstport {published} --ctdir ORIGINAL` in its place, or with nft `oifname \"rs-*\" meta l4proto tcp ct direction original ct original proto-dst {published}`. UDP needs a rule of its own, with `udp`"
    ))
}
