//! Finds the owner's bans of source addresses in a forward chain, and the defaults that keep our accept from following them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use crate::family::Family;
use crate::host::owner_rules::{PortNumbers, has_links_of_clients, published_ports};
use crate::host::uplink::{TABLE_PREFIX, Uplink};
use crate::sys::netlink::Socket;
use crate::sys::nft::{self, Chain, Criterion, FoundRule, RuleMatches, Verdict};
use crate::tables::docker_view;

/// The clients that a rule selects, together with the jumps that lead to it.
#[derive(Debug, Default, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Selection {
    /// Their addresses, in words. A refusal that has them is a ban.
    source: Option<String>,
    /// Single destination ports.
    ports: Vec<u16>,
    /// Whether other ports or packets pass. A refusal with neither this nor a source is a default: it may close all ports of a link.
    is_partial: bool,
    /// A link or destination by which the owner recognizes the rule.
    label: Option<String>,
}

impl Selection {
    fn narrowed_by(&self, rule: &RuleMatches) -> Self {
        let network = rule.source.filter(|network| network.prefix_len() > 0);
        let list = rule
            .selects_by(&[Criterion::SourceList])
            .then(|| "a list of addresses".to_owned());
        // The ports of such a rule may be the ends of a range.
        let is_part = rule.selects_by(&[Criterion::Part]);
        let has_ports = !is_part && !rule.ports.is_empty() && !rule.ports.contains(&u16::MAX);
        let link = rule.inputs.first().map(|link| format!(" with -i {link}"));
        let destination = rule.destination.map(|network| format!(" with -d {network}"));
        Self {
            source: network
                .map(|network| network.to_string())
                .or(list)
                .or_else(|| self.source.clone()),
            ports: if has_ports { &rule.ports } else { &self.ports }.clone(),
            is_partial: self.is_partial || is_part || has_ports,
            label: link.or(destination).or_else(|| self.label.clone()),
        }
    }
}

/// A ban or a default.
struct Refusal {
    /// The index of the rule of the base chain that is it, or that leads to it.
    place: usize,
    chain: String,
    selection: Selection,
    /// Whether it refuses for certain. Otherwise rswarm cannot follow the rule.
    is_certain: bool,
}

impl Refusal {
    fn is_default(&self) -> bool {
        self.selection.source.is_none()
    }
}

/// The bans and defaults that a client of a published port may meet in a base chain, in the order of its rules.
pub(super) struct Refusals {
    all: Vec<Refusal>,
    /// Whether the chain sees the ports of containers.
    has_view: bool,
}

impl Refusals {
    /// Reads the chains to which the `rules` of `base` lead. Clients pass `user_chain` in any case, so it is left out.
    pub(super) fn read(
        tables: &mut Socket,
        (base, rules): (&Chain, &[FoundRule]),
        uplink: &Uplink,
        user_chain: &str,
    ) -> io::Result<Self> {
        let has_view = base.priority.saturating_abs() < docker_view::REACH
            && !nft::rules(tables, base.family, &uplink.table, docker_view::SHOW)?.is_empty();
        let mut ours = vec![uplink.addresses(Family::V6).1];
        ours.extend(has_view.then_some(IpAddr::V4(docker_view::SHOWN_ADDRESS)));
        // Answers keep this address, and only beside `user_chain` a rule of ours accepts them early.
        if !(has_view && base.priority == 0 && nft::has_sibling(tables, base, user_chain)?) {
            ours.push(uplink.addresses(Family::V4).1);
        }
        let is_met = |rule: &&FoundRule| {
            let destination = rule.matches.destination;
            has_links_of_clients(&rule.matches)
                && !rule.matches.selects_by(&[Criterion::OtherState])
                && destination.is_none_or(|network| ours.iter().any(|address| network.contains(address)))
                && rule.jumps_to() != Some(user_chain)
        };
        let mut chains = BTreeMap::<String, Vec<FoundRule>>::new();
        for rule in nft::rules_from(tables, base.family, &base.table, &base.name)? {
            chains.entry(rule.chain.clone()).or_default().push(rule);
        }
        let mut all = Vec::new();
        for (place, first) in rules.iter().enumerate().filter(|(_, rule)| is_met(rule)) {
            let (mut open, mut seen) = (vec![(first, Selection::default())], BTreeSet::new());
            while let Some((rule, before)) = open.pop() {
                let selection = before.narrowed_by(&rule.matches);
                let is_certain = rule.matches.verdict == Verdict::Refuse;
                // In a base chain, `return` leads to the policy.
                let meets_policy = rule.matches.verdict == Verdict::Return && rule.chain == base.name;
                if is_certain || rule.matches.is_opaque || meets_policy && base.drops_by_default {
                    if selection.source.is_some() || !selection.is_partial {
                        all.push(Refusal {
                            place,
                            chain: rule.chain.clone(),
                            selection,
                            is_certain,
                        });
                    }
                } else if let Some(next) = rule.jumps_to()
                    && seen.insert((next, selection.clone()))
                {
                    let inner = chains.get(next).into_iter().flatten().filter(is_met);
                    open.extend(inner.rev().map(|rule| (rule, selection.clone())));
                }
            }
        }
        Ok(Self { all, has_view })
    }

    /// The index of the last rule from `start` on that bans, and that no default precedes or shares.
    pub(super) fn last_ban(&self, start: usize) -> Option<usize> {
        let behind = || self.all.iter().filter(|one| one.place >= start);
        let end = behind()
            .find(|one| one.is_default())
            .map_or(usize::MAX, |one| one.place);
        behind().map(|one| one.place).rfind(|place| *place < end)
    }

    fn bans(&self) -> impl Iterator<Item = (&String, &Refusal)> {
        let certain = self.all.iter().filter(|one| one.is_certain);
        certain.filter_map(|one| Some((one.selection.source.as_ref()?, one)))
    }

    /// Describes the first ban that misses one of `ports`. The place of our rules does not count, because the next boot may change it.
    fn missed_ban(&self, ports: &[PortNumbers]) -> Option<String> {
        let default = self.all.iter().find(|one| one.is_default());
        self.bans().find_map(|(source, ban)| {
            let why = if let Some(default) = default.filter(|default| default.place <= ban.place) {
                ports.first()?;
                format!(
                    "may miss the published ports, because their clients skip the refusal{} in {:.30} and all that follows it or shares its chain. \
                    Give that refusal its outgoing link (`-o LINK`, or `out on LINK` with ufw), or move the ban to the top of FORWARD",
                    default.selection.label.as_deref().unwrap_or_default(),
                    default.chain
                )
            } else {
                let names = |port| ban.selection.ports.contains(&port);
                let seen = |port: &PortNumbers| if self.has_view { port.target } else { port.inner };
                let port = (ports.iter()).find(|port| (names(port.published) || names(port.target)) && !names(seen(port)))?;
                format!(
                    "misses the published port {}:{}, which its chain sees as {}. Add that number to the ports of the ban, or leave its ports out",
                    port.published,
                    port.target,
                    seen(port)
                )
            };
            Some(format!("the ban of {source} in {:.30} {why}", ban.chain))
        })
    }
}

/// The bans in one forward chain of this host, in the families that containers use.
#[derive(Default)]
pub(super) struct Bans {
    pub(super) exist: bool,
    /// One that does not hold for a published port, with the reason and the remedy.
    pub(super) missed: Option<String>,
}

impl Bans {
    /// `shared` is the table and the forward chain of iptables, and `user_chain` its part for the owner.
    pub(super) fn read(tables: &mut Socket, shared: (&str, &str), user_chain: &str) -> io::Result<Self> {
        let (chains, mut bans) = (nft::chains(tables)?, Self::default());
        for (family, table) in Uplink::tables_among(&chains) {
            let is_shared = |chain: &&Chain| {
                chain.family == family.number() && (chain.table.as_str(), chain.name.as_str()) == shared
            };
            let Some(base) = chains.iter().find(is_shared) else {
                continue;
            };
            let uplink = Uplink::of(table.strip_prefix(TABLE_PREFIX).unwrap_or(table));
            let rules = nft::rules(tables, base.family, &base.table, &base.name)?;
            let refusals = Refusals::read(tables, (base, &rules), &uplink, user_chain)?;
            if refusals.bans().next().is_some() && bans.missed.is_none() {
                bans.exist = true;
                bans.missed = refusals.missed_ban(&published_ports(tables, &chains)?);
            }
        }
        Ok(bans)
    }
}
