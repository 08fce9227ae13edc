//! Leads the connections of containers through `DOCKER-USER`, the chain in which operators limit those of Docker.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::family::Family;
use crate::host::bans::Bans;
use crate::host::owner_rules::{
    self, COMMENT_PREFIX, bridge_among, docker_source, is_of_docker, may_be_sent, names_our_link,
};
use crate::host::uplink::Uplink;
use crate::sys::netlink::Socket;
use crate::sys::nft::{
    self, Batch, Chain, Criterion, Expression, FoundRule, Hook, HookPoint, RuleMatches, Verdict,
};
use crate::tables::{FORWARDED, docker_view};

/// The chain in which iptables filters forwarded packets.
pub(super) const FORWARD: &str = "FORWARD";
pub(crate) const DOCKER_USER: &str = "DOCKER-USER";
/// The table of iptables that has the chain.
const TABLE: &str = "filter";
/// The kernel's list of the tables of iptables-legacy. The kernel tells only their names.
const LEGACY_TABLES: &str = "/proc/thread-self/net/ip_tables_names";

/// Whether iptables-legacy filters packets in the namespace of the thread.
pub(super) fn has_legacy_filter() -> bool {
    let legacy = std::fs::read_to_string(LEGACY_TABLES).unwrap_or_default();
    legacy.lines().any(|table| table == TABLE)
}

/// Creates the chain `FORWARD` beside `DOCKER-USER`. iptables always lists it, but creates it only for its first rule or policy.
pub(super) fn create_forward(tables: &mut Socket, family: Family) -> io::Result<()> {
    let forward = Chain {
        family: family.number(),
        table: TABLE.into(),
        name: FORWARD.into(),
        hook: HookPoint::Forward,
        priority: 0,
        drops_by_default: false,
    };
    if !nft::has_sibling(tables, &forward, DOCKER_USER)? || nft::has_sibling(tables, &forward, &forward.name)?
    {
        return Ok(());
    }
    let hook = Hook {
        kind: "filter",
        number: libc::NF_INET_FORWARD,
        priority: 0,
    };
    let mut batch = Batch::new(family, TABLE);
    batch.new_base_chain(&forward.name, &hook);
    batch.commit(tables)
}

/// Whether the operator has a rule among these. Docker itself adds one that only returns.
fn any_decides(rules: &[FoundRule]) -> bool {
    rules.iter().any(|rule| rule.matches.verdict != Verdict::Return)
}

/// How the jumps to the chain leave out answers. The operator's rules may spare those only for the bridges of Docker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AnswerMatch {
    /// By the address of the dataplane, which [`docker_view`] replaces in all other packets.
    Address,
    /// By `-m conntrack`. It is the last choice: an `nft` without the extensions of iptables saves it in a form that does not load.
    Conntrack,
    /// The chain sees answers too.
    Absent,
}

impl AnswerMatch {
    pub(super) fn of(rule: &RuleMatches) -> Self {
        if rule.selects_by(&[Criterion::Source, Criterion::Destination]) {
            Self::Address
        } else if rule.has_conntrack_match {
            Self::Conntrack
        } else {
            Self::Absent
        }
    }

    /// The match for a jump from the chain `forward`.
    pub(super) fn choose(tables: &mut Socket, forward: &Chain, uplink: &Uplink) -> io::Result<Self> {
        let family = forward.family;
        if family == Family::V4.number()
            && forward.priority == 0
            && !nft::rules(tables, family, &uplink.table, docker_view::SHOW)?.is_empty()
        {
            return Ok(Self::Address);
        }
        let rules = nft::rules(tables, family, &forward.table, DOCKER_USER)?;
        Ok(if any_decides(&rules) {
            Self::Conntrack
        } else {
            Self::Absent
        })
    }

    /// The rule continues only if a packet from a container (`is_sent`) or to one is an answer, or only if it is none.
    pub(super) fn expressions(self, uplink: &Uplink, is_sent: bool, is_answer: bool) -> Vec<Expression> {
        match self {
            Self::Address => {
                docker_view::is_answer(uplink.addresses(Family::V4).1, is_sent, is_answer).into()
            }
            Self::Conntrack => vec![Expression::HasDirection { is_reply: is_answer }],
            Self::Absent => Vec::new(),
        }
    }
}

/// Adds the rules of [`docker_view`] around the chain `forward`, unless they exist.
pub(super) fn show_as_docker(tables: &mut Socket, forward: &Chain, uplink: &Uplink) -> io::Result<()> {
    for family in Family::ALL
        .iter()
        .filter(|family| family.number() == forward.family)
    {
        if nft::table_exists(tables, *family, &uplink.table)?
            && nft::rules(tables, forward.family, &uplink.table, docker_view::SHOW)?.is_empty()
        {
            let mut batch = Batch::new(*family, &uplink.table);
            docker_view::add(&mut batch, &uplink.host_end, uplink.addresses(*family).1);
            batch.commit(tables)?;
        }
    }
    Ok(())
}

/// The part of a rule that no connection of our containers matches. `sees_all`: the host's other forwarded packets reach the rule.
fn unmatched_part(rule: &RuleMatches, sees_all: bool) -> Option<String> {
    // ufw-docker repeats its rules for each private range, and one of them has our address.
    let is_whole_private_range = |network: &IpNet| match network {
        IpNet::V4(network) => {
            network.addr().is_private()
                && network
                    .supernet()
                    .is_some_and(|wider| !wider.network().is_private() || !wider.broadcast().is_private())
        }
        IpNet::V6(network) => network.addr().is_unique_local() && network.prefix_len() <= 8,
    };
    // `owner_rules` names what stops Docker's containers, for all chains.
    if docker_source(rule).is_some() && (!rule.inputs.is_empty() || rule.verdict == Verdict::Refuse) {
        return None;
    }
    // A packet that leaves by any other link is on its way to no container.
    let names_docker = bridge_among(&rule.outputs).is_some()
        || rule.outputs.is_empty() && rule.destination.is_some_and(|network| is_of_docker(&network));
    // Behind a limit on the source, an address without a link is more likely that of a container than of another machine.
    let is_about_clients =
        rule.outputs.is_empty() && rule.source.is_none() && rule.selects_by(&[Criterion::Source]);
    if may_be_sent(rule) && !names_docker && !is_about_clients {
        return None;
    }
    if let Some(output) = rule.outputs.first().filter(|_| !names_our_link(&rule.outputs)) {
        let is_between_other_links =
            !rule.inputs.is_empty() && !names_our_link(&rule.inputs) && bridge_among(&rule.outputs).is_none();
        return (!(sees_all && is_between_other_links)).then(|| format!("-o {output}"));
    }
    let network = rule
        .destination
        .filter(|network| !is_whole_private_range(network))?;
    (!network.contains(&IpAddr::V4(docker_view::SHOWN_ADDRESS))).then(|| format!("-d {network}"))
}

/// The chains that forwarded packets reach without our jump.
fn reached_by_others(tables: &mut Socket, family: u8) -> io::Result<BTreeSet<String>> {
    let (mut open, mut reached) = (vec![FORWARD.to_owned()], BTreeSet::new());
    while let Some(chain) = open.pop() {
        let rules = nft::rules(tables, family, TABLE, &chain)?;
        let foreign = rules
            .iter()
            .filter(|rule| !rule.comment.starts_with(COMMENT_PREFIX));
        let next = foreign.filter_map(|rule| rule.jumps_to().map(str::to_owned));
        open.extend(next.filter(|next| reached.insert(next.clone())));
    }
    Ok(reached)
}

/// The operator's rules in `DOCKER-USER` of this host.
#[derive(Debug, Default)]
pub struct DockerUserRules {
    /// Whether there are any, or bans in `FORWARD`.
    pub exist: bool,
    /// Why some of them, or other rules of the host's firewall, do not hold for the containers of this host.
    pub gap: Option<String>,
    /// Whether no jump but ours leads to them. A load of the operator's own file removes it.
    pub need_own_jump: bool,
}

impl DockerUserRules {
    /// What iptables-legacy means for containers. The advice opens only the ports that the operator names.
    pub const LEGACY_WARNING: &str = "rswarm cannot read or change iptables-legacy. If its chain FORWARD drops by default, published ports do not answer \
        and containers cannot connect out: run `iptables -I FORWARD -i rs-+ -j ACCEPT`, \
        `iptables -I FORWARD -o rs-+ -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT`, and for each public port \
        `iptables -A FORWARD -o rs-+ -p tcp -m conntrack --ctorigdstport PUBLISHED_PORT -j ACCEPT`. \
        If it accepts, a port that DOCKER-USER closes with --dport or -d may be open";

    /// The advice for [`Self::need_own_jump`].
    pub const JUMP_WARNING: &str = "only a rule of rswarm leads to DOCKER-USER, so loading a file of rules without it may open the published ports until the daemon restores it. \
        Run `iptables -A FORWARD -j DOCKER-USER`, or the same with ip6tables, and put that rule into your file, after the bans in FORWARD. \
        Packets that this host routes then pass DOCKER-USER too. \
        With firewalld, run `firewall-cmd --permanent --direct --add-rule ipv4 filter FORWARD 0 -j DOCKER-USER` and `firewall-cmd --reload` instead";

    /// Reads the rules. Blocks.
    pub fn of_host(has_docker: bool) -> Self {
        let read = Self::read().and_then(|rules| {
            Ok((
                rules,
                Bans::read(&mut Socket::netfilter()?, (TABLE, FORWARD), DOCKER_USER)?,
                owner_rules::gaps((TABLE, FORWARD), DOCKER_USER, has_docker)?,
            ))
        });
        let (rules, bans, others) = read.unwrap_or_else(|error| {
            let gap = format!("cannot check the chain DOCKER-USER and the rest of the firewall, so its rules may not hold: {error}");
            (Self::default(), Bans::default(), Vec::from_iter(has_docker.then_some(gap)))
        });
        let legacy = has_legacy_filter().then(|| Self::LEGACY_WARNING.to_owned());
        let gaps: Vec<String> = rules
            .gap
            .into_iter()
            .chain(bans.missed)
            .chain(others)
            .chain(legacy)
            .collect();
        Self {
            exist: rules.exist || bans.exist,
            need_own_jump: rules.need_own_jump,
            gap: (!gaps.is_empty()).then(|| gaps.join(". Also, ")),
        }
    }

    /// Creates the chain if it is missing, as Docker does at its start: the operator's scripts expect it. It is never removed. Blocks.
    ///
    /// # Errors
    /// The kernel refuses the change.
    pub fn create_chain() -> io::Result<()> {
        if has_legacy_filter() {
            return Ok(());
        }
        let mut tables = Socket::netfilter()?;
        Family::ALL.iter().try_for_each(|family| {
            let mut batch = Batch::new(*family, TABLE);
            batch.create_table();
            batch.chain(DOCKER_USER);
            batch.commit(&mut tables)
        })
    }

    fn read() -> io::Result<Self> {
        let mut tables = Socket::netfilter()?;
        let (mut exist, mut unmatched) = (false, BTreeSet::new());
        let mut need_own_jump = false;
        let hooked = nft::chains(&mut tables)?;
        for family in Family::ALL.iter().map(|family| family.number()) {
            let has_chain = |name: &str| {
                hooked
                    .iter()
                    .any(|chain| chain.family == family && chain.name == name)
            };
            let rules = nft::rules_from(&mut tables, family, TABLE, DOCKER_USER)?;
            let decides = any_decides(&rules);
            let reached = reached_by_others(&mut tables, family)?;
            unmatched.extend(
                rules
                    .iter()
                    .filter_map(|rule| unmatched_part(&rule.matches, reached.contains(&rule.chain))),
            );
            need_own_jump |= decides && !reached.contains(DOCKER_USER);
            if decides && has_chain(FORWARDED) && !has_chain(FORWARD) {
                let gap = Some("no packet passes DOCKER-USER: run `iptables -A FORWARD -j DOCKER-USER`, or the same with ip6tables".into());
                return Ok(Self {
                    exist: true,
                    gap,
                    need_own_jump: false,
                });
            }
            if decides && has_chain(FORWARDED) && !has_chain(docker_view::SHOW) {
                unmatched.insert(
                    "the port or address of a container (the kernel refuses to rewrite packets)".into(),
                );
            }
            exist |= decides;
        }
        let others = if need_own_jump {
            " Packets that this host routes pass it only after `iptables -A FORWARD -j DOCKER-USER`, or the same with ip6tables."
        } else {
            ""
        };
        let list = Vec::from_iter(unmatched).join(", ");
        let gap = (exist && !list.is_empty()).then(|| format!(
            "in DOCKER-USER, the rules with {list:.500} match no container of rswarm.{others} \
            To close a port, run `iptables -I DOCKER-USER -o rs-+ -p tcp -m conntrack --ctorigdstport PUBLISHED_PORT --ctdir ORIGINAL -j DROP` (`-j ACCEPT` opens it). \
            A rule for Docker's containers is named until you delete it"
        ));
        Ok(Self {
            exist,
            gap,
            need_own_jump,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_that_no_connection_matches_is_reported() {
        for (input, output, destination, is_reported) in [
            ("eth0", "docker0", "", true),
            ("docker0", "docker0", "", false),
            ("", "", "172.18.0.0/16", true),
            ("eth0", "", "10.5.0.2/32", true),
            ("eth0", "", "fd00:1::/64", true),
            ("", "", "10.5.0.2/32", false),
            ("", "", "172.17.0.0/16", false),
            ("", "", "10.0.0.0/8", false),
            ("", "", "192.168.0.0/16", false),
            ("", "", "fd00::/8", false),
            ("", "eth0", "192.0.2.1/32", false),
            ("", "eth0", "172.16.0.0/12", false),
            ("wg0", "eth1", "10.5.0.0/24", false),
        ] {
            let rule = RuleMatches {
                inputs: input.split_whitespace().map(Into::into).collect(),
                outputs: output.split_whitespace().map(Into::into).collect(),
                destination: destination.parse().ok(),
                ..RuleMatches::default()
            };
            assert_eq!(unmatched_part(&rule, true).is_some(), is_reported, "{rule:?}");
        }
    }
}
