//! Adds rules to the firewalls of other programs on the host, so that they let the packets of containers pass. Notices
//! when a reload of such a firewall removes these rules.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use tokio::io::unix::AsyncFd;

use crate::error::{NetError, failed_to};
use crate::family::Family;
use crate::host::bans::{Bans, Refusals};
use crate::host::docker_user::{self, AnswerMatch, DOCKER_USER};
use crate::host::owner_rules::{self, COMMENT_PREFIX};
use crate::host::uplink::{TABLE_PREFIX, Uplink};
use crate::sys::link;
use crate::sys::netlink::{Socket, find, short};
use crate::sys::nft::{self, Chain, Expression, FoundRule, HookPoint, Verdict};

/// The chain (with its table) in which iptables filters forwarded packets. Docker and ufw use it as well.
pub(crate) const IPTABLES_FORWARD: (&str, &str) = ("filter", docker_user::FORWARD);
/// The chain (with its table) in which firewalld filters forwarded packets.
pub(crate) const FIREWALLD_FORWARD: (&str, &str) = ("firewalld", "filter_FORWARD");
/// The chain (with its table) in which firewalld filters received packets.
pub(crate) const FIREWALLD_INPUT: (&str, &str) = ("firewalld", "filter_INPUT");

/// A firewall of the host that may drop packets of containers, or whose ban misses them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum BlockingFirewall {
    /// firewalld, if it lets no other program change its table (`NftablesTableOwner`).
    Firewalld,
    /// iptables-legacy, whose rules rswarm cannot read.
    Legacy,
    /// A chain of another program: its name and its table.
    Chain(String),
    /// A ban in `FORWARD` that does not hold for a published port: the reason and the remedy.
    MissedBan(String),
}

impl BlockingFirewall {
    /// What the firewall does to the containers behind `link`, and the way out; `None` if rswarm cannot tell.
    pub fn block(&self, link: &str) -> Option<String> {
        let effect = "published ports do not answer, and containers reach no address outside the cluster";
        match self {
            Self::Firewalld => Some(format!(
                "firewalld lets no other program add rules, so {effect}: run `firewall-cmd --permanent --zone=trusted --add-interface={link}` and `firewall-cmd --reload`"
            )),
            Self::Chain(chain) => Some(format!(
                "the chain {chain:.100} drops packets by default. Unless one of its rules accepts them, {effect}: put the rules `iifname {link} accept` and `oifname {link} accept` before its final drop or reject, which opens all published ports. The warning ends within 2 minutes"
            )),
            Self::MissedBan(text) => Some(text.clone()),
            Self::Legacy => None,
        }
    }
}

/// Returns the comment that marks the rules of rswarm in tables of other programs.
pub(crate) fn comment(uplink: &Uplink) -> String {
    format!("{COMMENT_PREFIX}{}", uplink.host_end)
}

/// Adds rules to the chains of iptables and firewalld that let packets of containers pass, as Docker does. A rule in a table of
/// our own could not do this.
///
/// Returns the firewalls that may still drop packets of containers, because rswarm cannot add rules to them. The thread
/// is in the host's namespace.
pub(crate) fn open(tables: &mut Socket, uplink: &Uplink) -> Result<BTreeSet<BlockingFirewall>, NetError> {
    for family in Family::ALL {
        // Another program may have been faster. `DockerUserRules` reports a chain that is still missing.
        let _ = docker_user::create_forward(tables, *family);
    }
    let mut blocking = BTreeSet::new();
    for chain in nft::chains(tables).map_err(failed_to("list the chains of the host's firewall"))? {
        let is_chain = |known| (chain.table.as_str(), chain.name.as_str()) == known;
        if chain.table.starts_with(TABLE_PREFIX)
            || chain.hook == HookPoint::Input && !is_chain(FIREWALLD_INPUT)
        {
            continue;
        }
        let is_firewalld = is_chain(FIREWALLD_FORWARD) || is_chain(FIREWALLD_INPUT);
        let can_open = is_firewalld || is_chain(IPTABLES_FORWARD);
        let opened = can_open.then(|| open_chain(tables, &chain, uplink));
        if matches!(opened, Some(Ok(true))) {
            continue;
        }
        let name = format!("{} of table {}", chain.name, chain.table);
        // A chain that cannot be read may block too.
        let may_block = is_firewalld || owner_rules::refuses_the_rest(tables, &chain).unwrap_or(true);
        if may_block && !has_owner_decided(tables, &chain, uplink).unwrap_or(false) {
            if let Some(Err(error)) = opened {
                tracing::warn!(%error, chain = name.as_str(), "cannot add rules to the host's firewall");
            }
            blocking.insert(if is_firewalld {
                BlockingFirewall::Firewalld
            } else {
                BlockingFirewall::Chain(name)
            });
        }
    }
    if docker_user::has_legacy_filter() {
        blocking.insert(BlockingFirewall::Legacy);
    }
    // `DockerUserRules` reports rules that cannot be read.
    let bans = Bans::read(tables, IPTABLES_FORWARD, DOCKER_USER).unwrap_or_default();
    blocking.extend(bans.missed.map(BlockingFirewall::MissedBan));
    Ok(blocking)
}

/// Whether a rule in the table of a chain names the link, also by a pattern such as `rs-*`, or accepts by `ct status dnat`.
fn has_owner_decided(tables: &mut Socket, chain: &Chain, uplink: &Uplink) -> io::Result<bool> {
    /// linux/netfilter/nf_conntrack_common.h
    const IPS_DST_NAT: u32 = 1 << 5;
    // firewalld has such a rule on every host.
    let admits_clients = |rule: &FoundRule| {
        chain.table != FIREWALLD_FORWARD.0
            && rule.matches.status_mask & IPS_DST_NAT != 0
            && rule.matches.verdict == Verdict::Accept
    };
    let link = &uplink.host_end;
    let is_trial = *link == Uplink::of(crate::config::DataplaneConfig::TRIAL_NAME).host_end;
    let is_ours = |name: &String| name.starts_with("rs-") && (is_trial || link.starts_with(name.as_str()));
    let mut rules = nft::rules_of_table(tables, chain.family, &chain.table)?;
    // No packet reaches a rule behind a final `reject`.
    let mut ended = BTreeSet::new();
    rules.retain(|rule| {
        if refuses_all(rule) {
            ended.insert(rule.chain.clone());
        }
        !ended.contains(&rule.chain)
    });
    nft::read_sets_of(tables, chain.family, &chain.table, &mut rules)?;
    Ok((rules.iter()).any(|rule| {
        let mut links = rule.matches.inputs.iter().chain(&rule.matches.outputs);
        admits_clients(rule) || links.any(is_ours)
    }))
}

fn refuses_all(rule: &FoundRule) -> bool {
    !rule.matches.has_condition && rule.matches.verdict == Verdict::Refuse
}

/// Whether `iptables-restore` or `nft -f` has written a rule in a form that the other program cannot save.
fn is_rewritten(rule: &FoundRule) -> bool {
    rule.matches.comment.is_some() || rule.matches.has_native_conntrack
}

/// Whether a rule of another program jumps to `DOCKER-USER`. Docker puts such a rule first, and it takes all packets.
fn is_jump_of_docker(rule: &FoundRule) -> bool {
    rule.jumps_to() == Some(DOCKER_USER) && !rule.comment.starts_with(COMMENT_PREFIX)
}

/// One of our rules in the chain of another program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Opening {
    /// Leads the connections that containers open (`is_sent`), or those of their clients, through `DOCKER-USER`.
    Jump { is_sent: bool, answers: AnswerMatch },
    /// Accepts the packets that containers send.
    FromContainers,
    /// Accepts the packets to containers: all of them, or with a match only answers.
    ToContainers(AnswerMatch),
}

impl Opening {
    /// Reads one of our rules.
    fn of(rule: &FoundRule) -> Self {
        let (is_sent, answers) = (!rule.matches.inputs.is_empty(), AnswerMatch::of(&rule.matches));
        match rule.jumps_to() {
            Some(_) => Self::Jump { is_sent, answers },
            None if is_sent => Self::FromContainers,
            None => Self::ToContainers(answers),
        }
    }

    pub(crate) fn expressions(self, uplink: &Uplink) -> Vec<Expression> {
        let comes = |equal| nft::interface_is(libc::NFT_META_IIFNAME, &uplink.host_end, equal);
        let leaves = |equal| nft::interface_is(libc::NFT_META_OIFNAME, &uplink.host_end, equal);
        let (mut rule, verdict) = match self {
            Self::Jump { is_sent, answers } => {
                let opens = answers.expressions(uplink, is_sent, false);
                (
                    [&comes(is_sent)[..], &leaves(!is_sent), &opens].concat(),
                    Expression::Jump(DOCKER_USER),
                )
            }
            Self::FromContainers => (comes(true).to_vec(), Expression::Accept),
            Self::ToContainers(answers) => (
                [&leaves(true)[..], &answers.expressions(uplink, false, true)].concat(),
                Expression::Accept,
            ),
        };
        rule.extend([Expression::Counter, verdict]);
        rule
    }
}

/// Where our rules belong in a chain. Each place is the index of the rule that they follow; `None` is the top.
struct Places {
    jumps: Option<usize>,
    accepts: Option<usize>,
    /// That of [`Refusals::last_ban`].
    ban: Option<usize>,
}

impl Places {
    fn read(tables: &mut Socket, chain: &Chain, found: &[FoundRule], uplink: &Uplink) -> io::Result<Self> {
        let comment = comment(uplink);
        let docker = found.iter().position(is_jump_of_docker).unwrap_or(found.len());
        // The rules keep their place, so what the operator has put before them still holds.
        let place = |is_wanted: fn(Opening) -> bool| {
            (found[..docker].iter()).position(|rule| rule.comment == comment && is_wanted(Opening::of(rule)))
        };
        let jumps = place(|rule| !matches!(rule, Opening::ToContainers(_)));
        let accepts = place(|rule| rule == Opening::FromContainers).or(jumps);
        let ban = match chain.hook {
            HookPoint::Input => None,
            HookPoint::Forward => {
                Refusals::read(tables, (chain, found), uplink, DOCKER_USER)?.last_ban(accepts.unwrap_or(0))
            }
        };
        Ok(Self { jumps, accepts, ban })
    }
}

/// Our rules for a chain in their order, each with its place. `jumps` is absent without `DOCKER-USER`.
fn openings(hook: HookPoint, places: &Places, jumps: Option<AnswerMatch>) -> Vec<(Option<usize>, Opening)> {
    let mut all = Vec::new();
    if let Some(answers) = jumps {
        // An accept among the bans must not lead clients past `DOCKER-USER`.
        all.extend([false, true].map(|is_sent| (places.jumps, Opening::Jump { is_sent, answers })));
    }
    all.push((places.accepts, Opening::FromContainers));
    if hook == HookPoint::Forward {
        // A ban is for clients. On their way to it, answers could also meet Docker's jump to `DOCKER-USER`.
        let answers = jumps.filter(|answers| *answers != AnswerMatch::Absent && places.ban.is_some());
        all.extend(answers.map(|answers| (places.accepts, Opening::ToContainers(answers))));
        all.push((
            places.ban.or(places.accepts),
            Opening::ToContainers(AnswerMatch::Absent),
        ));
    }
    all
}

/// Gives a chain each of our rules once. Returns false if a rule before them refuses all packets.
fn open_chain(tables: &mut Socket, chain: &Chain, uplink: &Uplink) -> io::Result<bool> {
    let (comment, mut jumps) = (comment(uplink), None);
    if chain.hook == HookPoint::Forward && nft::has_sibling(tables, chain, DOCKER_USER)? {
        // A kernel may refuse this in a user namespace. The other rules must still hold, and `DockerUserRules` reports the gap.
        let _ = docker_user::show_as_docker(tables, chain, uplink);
        jumps = Some(AnswerMatch::choose(tables, chain, uplink)?);
    }
    let found = nft::rules(tables, chain.family, &chain.table, &chain.name)?;
    let places = Places::read(tables, chain, &found, uplink)?;
    let up_to = |place: Option<usize>| &found[..place.map_or(0, |at| at + 1)];
    // Two dataplanes may follow the same rule in any order, so only the rules of other programs count.
    let rank = |place| {
        up_to(place)
            .iter()
            .filter(|rule| !rule.comment.starts_with(COMMENT_PREFIX))
            .count()
    };
    let ours = || {
        found
            .iter()
            .enumerate()
            .filter(|(_, rule)| rule.comment == comment)
    };
    // One transaction, so that no packet meets half of the rules.
    let mut replace = |jumps: Option<AnswerMatch>| -> io::Result<bool> {
        let wanted = openings(chain.hook, &places, jumps);
        let present = ours().map(|(at, rule)| (rank(Some(at)), Opening::of(rule)));
        if ours().any(|(_, rule)| is_rewritten(rule))
            || present.ne(wanted.iter().map(|(place, rule)| (rank(*place), *rule)))
        {
            let mut batch = nft::batch_of(chain);
            for (place, rule) in wanted.iter().rev() {
                batch.place_behind(up_to(*place).last());
                batch.first_rule(&chain.name, &rule.expressions(uplink), &comment);
            }
            for (_, old) in ours() {
                batch.delete_rule(&chain.name, &old.handle);
            }
            batch.commit(tables)?;
        }
        Ok(!wanted
            .iter()
            .any(|(place, _)| up_to(*place).iter().any(refuses_all)))
    };
    match replace(jumps) {
        // The kernel lacks the match. The ports must stay closed, even if the chain then sees answers too.
        Err(error) if error.kind() == io::ErrorKind::NotFound && jumps == Some(AnswerMatch::Conntrack) => {
            replace(Some(AnswerMatch::Absent))
        }
        replaced => replaced,
    }
}

fn remove_rules(tables: &mut Socket, chain: &Chain, comment: &str) -> io::Result<()> {
    let mut rules = nft::rules_with_comment(tables, chain, comment)?.into_iter();
    rules.try_for_each(|handle| nft::remove_rule(tables, chain, &handle))
}

/// Removes the rules of rswarm from the chains of other programs.
pub(crate) fn close(tables: &mut Socket, uplink: &Uplink) -> Result<(), NetError> {
    let chains = nft::chains(tables).map_err(failed_to("list the chains of the host's firewall"))?;
    let removed = chains
        .iter()
        .try_for_each(|chain| remove_rules(tables, chain, &comment(uplink)));
    removed.map_err(failed_to("remove the rules of rswarm from the host's firewall"))
}

/// Watches the host's nftables tables for changes by other programs that remove rules of rswarm, and its links for new ones, whose
/// forwarding may need a limit. All clones use the same sockets.
#[derive(Debug, Clone)]
pub(crate) struct TableMonitor {
    changes: Arc<AsyncFd<Socket>>,
    links: Arc<AsyncFd<Socket>>,
    table: Arc<str>,
    comment: Arc<str>,
}

impl TableMonitor {
    /// Opens the sockets that receive the changes of all tables and of all links in the thread's namespace.
    pub(crate) fn subscribe() -> io::Result<[Socket; 2]> {
        Ok([
            Socket::subscribe(libc::NETLINK_NETFILTER, libc::NFNLGRP_NFTABLES.cast_unsigned())?,
            Socket::subscribe(libc::NETLINK_ROUTE, libc::RTNLGRP_LINK)?,
        ])
    }

    /// Starts to watch in the current tokio runtime, with the sockets of [`TableMonitor::subscribe`].
    pub(crate) fn start([changes, links]: [Socket; 2], uplink: &Uplink) -> io::Result<Self> {
        Ok(Self {
            changes: Arc::new(changes.registered()?),
            links: Arc::new(links.registered()?),
            table: uplink.table.as_str().into(),
            comment: comment(uplink).into(),
        })
    }

    /// Discards all changes that have been received already.
    pub(crate) fn discard(&self) {
        for socket in [&self.changes, &self.links] {
            // Bounded, because new changes may arrive all the time. The socket's buffer holds about as many.
            for _ in 0..1024 {
                if socket.get_ref().received().is_err() {
                    break;
                }
            }
        }
    }

    /// Waits until another program changes the tables or links in a way that [`crate::Dataplane::repair`] must correct.
    pub(crate) async fn changed(&self) -> io::Result<()> {
        let is_new_link =
            |kind, body: &[u8]| link::came_up(kind, body).is_some_and(|name| !name.starts_with("rs-"));
        tokio::select! {
            changed = wait_for(&self.changes, |kind, body| needs_repair(kind, body, &self.table, &self.comment)) => changed,
            changed = wait_for(&self.links, is_new_link) => changed,
        }
    }
}

/// Waits for a notice of the kernel whose type and body matter.
async fn wait_for(socket: &AsyncFd<Socket>, matters: impl Fn(u16, &[u8]) -> bool) -> io::Result<()> {
    loop {
        let mut ready = socket.readable().await?;
        match ready.try_io(|socket| socket.get_ref().received()) {
            Ok(Ok(messages)) if messages.iter().any(|(kind, body)| matters(*kind, body)) => return Ok(()),
            // The kernel dropped changes that did not fit the buffer. One of them may have been about us.
            Ok(Err(e)) if e.raw_os_error() == Some(libc::ENOBUFS) => return Ok(()),
            Ok(Err(e)) => return Err(e),
            Ok(Ok(_)) | Err(_) => {}
        }
    }
}

/// Whether a change removed or copied a rule of rswarm, added a chain, or added or removed a rule that may drop packets of containers.
fn needs_repair(kind: u16, body: &[u8], table: &str, comment: &str) -> bool {
    const TABLE_DELETED: u16 = short(libc::NFT_MSG_DELTABLE);
    const RULE_DELETED: u16 = short(libc::NFT_MSG_DELRULE);
    const RULE_ADDED: u16 = short(libc::NFT_MSG_NEWRULE);
    const CHAIN_ADDED: u16 = short(libc::NFT_MSG_NEWCHAIN);
    let all = body.get(nft::HEADER..).unwrap_or_default();
    let of_table = find(all, nft::NFTA_TABLE_NAME);
    let is_our_table = of_table.is_some_and(|name| nft::text_of(&name) == table.as_bytes());
    let may_move_accept = |rule: &FoundRule| {
        let may_refuse =
            rule.matches.is_opaque || matches!(rule.matches.verdict, Verdict::Refuse | Verdict::Jump(_));
        may_refuse
            && nft::has_text(all, nft::NFTA_TABLE_NAME, IPTABLES_FORWARD.0)
            && !rule.comment.starts_with(COMMENT_PREFIX)
    };
    // The upper byte is the subsystem.
    match kind & 0xff {
        TABLE_DELETED => is_our_table,
        RULE_DELETED => {
            is_our_table
                || FoundRule::read(all).is_some_and(|rule| rule.comment == comment || may_move_accept(&rule))
        }
        RULE_ADDED => FoundRule::read(all).is_some_and(|rule| {
            if is_our_table {
                !rule.is_original
            } else if rule.comment == comment {
                is_rewritten(&rule)
            } else {
                let may_need_conntrack =
                    rule.chain == DOCKER_USER && body.first() == Some(&Family::V6.number());
                may_need_conntrack || refuses_all(&rule) || may_move_accept(&rule)
            }
        }),
        CHAIN_ADDED if nft::has_text(all, nft::NFTA_CHAIN_NAME, DOCKER_USER) => true,
        CHAIN_ADDED => !is_our_table && find(all, nft::NFTA_CHAIN_HOOK).is_some(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::io::{ErrorKind, Read, Write};
    use std::net::{IpAddr, Ipv4Addr, TcpListener, TcpStream};
    use std::time::Duration;

    use super::*;
    use crate::sys::nft::{Batch, Hook};
    use crate::{
        Dataplane, DataplaneConfig, Encryption, Endpoint, EndpointAddress, EndpointConfig, Protocol,
        Steering, TestLan, Wanted, inside,
    };

    /// A firewall that drops all packets at a hook.
    fn dropping((table, chain): (&str, &str), number: i32) -> Batch {
        let mut b = Batch::new(Family::V4, table);
        b.create_table();
        let hook = Hook {
            kind: "filter",
            number,
            priority: 0,
        };
        b.base_chain(chain, &hook);
        b.drop_by_default(chain);
        b
    }

    #[test]
    fn published_ports_pass_the_hosts_firewall_also_after_a_reload() {
        assert!(rustix::process::geteuid().is_root(), "this test needs root");
        let dir = tempfile::tempdir().unwrap();
        let mut lan = TestLan::make(&dir.path().join("lan")).unwrap();
        lan.add(1).unwrap();
        lan.add(2).unwrap();
        let (host, client) = (lan.namespace(1), lan.namespace(2));
        let mut tables = inside(&host, Socket::netfilter).unwrap().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let config = DataplaneConfig {
            name: "f".into(),
            state_dir: dir.path().join("state"),
            upstream: vec![],
            blocked: vec![],
            encryption: Encryption::Userspace,
            steering: Steering::default(),
        };
        let table = IPTABLES_FORWARD.0;
        let iptables = || dropping(IPTABLES_FORWARD, libc::NF_INET_FORWARD);
        iptables().commit(&mut tables).unwrap();
        dropping(FIREWALLD_INPUT, libc::NF_INET_LOCAL_IN)
            .commit(&mut tables)
            .unwrap();
        let plane = inside(&host, || runtime.block_on(Dataplane::open(config)).unwrap()).unwrap();
        let address: IpAddr = Ipv4Addr::new(10, 7, 0, 2).into();
        let endpoint = EndpointConfig {
            frees_dns_port: false,
            own_users: false,
            mac: None,
            id: "a".into(),
            addresses: vec![EndpointAddress {
                address,
                subnets: vec![],
                internal: false,
                interface: crate::Interface::default(),
            }],
            upstream: vec![],
        };
        let space = runtime.block_on(plane.attach(endpoint)).unwrap();
        let listener = inside(&space, || TcpListener::bind(("0.0.0.0", 80)).unwrap()).unwrap();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let _ = stream.write_all(b"a");
            }
        });
        let here = Endpoint {
            network: 1,
            internal: false,
            encrypted: false,
        };
        let wanted = Wanted {
            endpoints: BTreeMap::from([(address, here)]),
            ports: BTreeMap::from([((Protocol::Tcp, 8080), vec![(address, 80)])]),
            ..Wanted::default()
        };
        // New links may lose the first packet, and TCP sends the next one after 1 s.
        let ask = |seconds| {
            inside(&client, move || {
                let to = (TestLan::address(1), 8080).into();
                let mut stream = TcpStream::connect_timeout(&to, Duration::from_secs(seconds))?;
                stream.set_read_timeout(Some(Duration::from_secs(seconds)))?;
                let mut text = String::new();
                stream.read_to_string(&mut text).map(|_| text)
            })
            .unwrap()
        };
        let applied = runtime.block_on(plane.apply(wanted)).unwrap();
        let blocking = applied.blocking_firewalls;
        assert!(blocking.is_empty(), "{blocking:?}");
        assert_eq!(ask(10).unwrap(), "a");
        // A container reaches a server of its host.
        let offered = inside(&host, || TcpListener::bind(("0.0.0.0", 0)).unwrap()).unwrap();
        let to = (plane.host_address(), offered.local_addr().unwrap().port()).into();
        let asked = inside(&space, move || {
            TcpStream::connect_timeout(&to, Duration::from_secs(10)).map(drop)
        });
        asked.unwrap().unwrap();
        let mut gone = Batch::new(Family::V4, FIREWALLD_INPUT.0);
        gone.delete_table();
        gone.commit(&mut tables).unwrap();
        let again = |tables: &mut Socket| {
            let told =
                async { tokio::time::timeout(Duration::from_secs(5), plane.wait_for_table_change()).await };
            runtime.block_on(told).expect("the change is noticed").unwrap();
            let blocking = runtime.block_on(plane.repair()).unwrap().blocking_firewalls;
            let rules = nft::chains(tables).unwrap().into_iter();
            let rules = rules.filter(|c| c.table == table);
            let ours: usize = rules
                .map(|c| nft::rules_with_comment(tables, &c, "rswarm: rs-f").unwrap().len())
                .sum();
            (blocking, ours)
        };
        // A reload: the firewall deletes all tables and makes its own again.
        let mut flush = Batch::new(Family::V4, &Uplink::of("f").table);
        flush.delete_table();
        flush.commit(&mut tables).unwrap();
        assert_eq!(
            ask(10).unwrap_err().kind(),
            ErrorKind::ConnectionRefused,
            "clients do not wait for a timeout"
        );
        iptables().replacing_table().commit(&mut tables).unwrap();
        assert_eq!(again(&mut tables), (BTreeSet::new(), 2));
        assert_eq!(ask(10).unwrap(), "a");
        // An operator closes the ports of Docker, which has not run since the boot: there is no chain FORWARD.
        let mut closed = Batch::new(Family::V4, table);
        closed.delete_table();
        closed.create_table();
        closed.chain(DOCKER_USER);
        let has = |base, offset, value: [u8; 2]| {
            [
                nft::Expression::Payload {
                    base,
                    offset,
                    len: 2,
                    to: nft::W0,
                },
                nft::Expression::Compare {
                    from: nft::W0,
                    equal: true,
                    value: value.into(),
                },
            ]
        };
        // -d 172.17.0.0/16 --dport 80
        let (network, port) = (
            has(libc::NFT_PAYLOAD_NETWORK_HEADER, 16, [172, 17]),
            has(libc::NFT_PAYLOAD_TRANSPORT_HEADER, 2, [0, 80]),
        );
        closed.rule(
            DOCKER_USER,
            &[&network[..], &port, &[nft::Expression::Drop]].concat(),
        );
        closed.commit(&mut tables).unwrap();
        assert_eq!(again(&mut tables), (BTreeSet::new(), 4));
        assert!(ask(1).is_err());
        iptables().replacing_table().commit(&mut tables).unwrap();
        again(&mut tables);
        assert_eq!(ask(10).unwrap(), "a", "the packets are restored");
        // A chain that only its owner may change.
        dropping(("own", "forward"), libc::NF_INET_FORWARD)
            .commit(&mut tables)
            .unwrap();
        assert_eq!(
            again(&mut tables),
            ([BlockingFirewall::Chain("forward of table own".into())].into(), 2)
        );
        assert!(ask(1).is_err());
        runtime.block_on(plane.destroy()).unwrap();
        let chains = nft::chains(&mut tables).unwrap();
        let left = chains.iter().map(|c| {
            nft::rules_with_comment(&mut tables, c, "rswarm: rs-f")
                .unwrap()
                .len()
        });
        assert_eq!(
            (chains.len(), left.sum::<usize>()),
            (2, 0),
            "none of our rules is left"
        );
    }
}
