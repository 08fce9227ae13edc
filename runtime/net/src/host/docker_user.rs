//! Leads the clients of published ports through `DOCKER-USER`, the chain in which operators limit who reaches the ports of Docker.

use std::io;

use crate::family::Family;
use crate::sys::netlink::Socket;
use crate::sys::nft::{self, Expression};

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

/// The rule that jumps to the chain. The operator's rules do not know `interface`, so they must not see the packets that our containers
/// send, or the answers to them. Only a kernel that `has_conntrack_match` can tell these answers from clients.
pub(crate) fn jump(interface: &str, has_conntrack_match: bool) -> Vec<Expression> {
    let mut rule = Vec::from(nft::interface_is(libc::NFT_META_IIFNAME, interface, false));
    rule.extend(nft::interface_is(libc::NFT_META_OIFNAME, interface, true));
    rule.extend(has_conntrack_match.then_some(Expression::FromRedirectedClient));
    rule.extend([Expression::Counter, Expression::Jump(DOCKER_USER)]);
    rule
}

fn has_rules() -> io::Result<bool> {
    let mut tables = Socket::netfilter()?;
    for family in Family::ALL {
        // Docker itself adds a rule that only returns.
        let rules = nft::rules(&mut tables, family.number(), TABLE, DOCKER_USER)?;
        if rules.iter().any(|rule| !rule.returns) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Says where the rules in `DOCKER-USER` of this host do not protect what they protect in Docker. `None`: there are no such rules. Blocks.
pub fn docker_user_limits(has_docker: bool) -> Option<String> {
    match has_rules() {
        Ok(true) => Some(
            "a port that DOCKER-USER closes in Docker may be open here. The chain holds for the published ports of this host, \
             but not for routes, other nodes or outgoing connections. \
             --dport means the published port, and a rule with an address or a bridge of Docker, as those of ufw-docker, matches nothing".into(),
        ),
        Ok(false) => (has_docker && has_legacy_filter()).then(|| {
            "this host has iptables-legacy, where rswarm cannot lead published ports through DOCKER-USER: \
             its rules hold only while FORWARD jumps there before it accepts the interfaces rs-*, and never for routes".into()
        }),
        Err(error) => has_docker.then(|| format!("cannot read the chain DOCKER-USER, so its rules may not hold: {error}")),
    }
}
