//! A node takes a new address only on the link of its old one. Otherwise it waits, because a VPN may come up after the daemon.
//! A node that is the whole cluster, and was given no address, also follows the default route.

use std::net::IpAddr;

/// An address of this host, with the name of its interface.
pub(crate) type LinkAddress = (String, IpAddr);

/// How a node came by its address. Its text is `given` or `found`, and then `IP INTERFACE` once an interface had the address.
#[derive(Debug)]
pub(crate) struct LinkRecord {
    /// Whether the operator has chosen the address.
    pub(crate) is_given: bool,
    pub(crate) seen: Option<LinkAddress>,
}

impl LinkRecord {
    pub(crate) fn read(text: &str) -> Self {
        let mut words = text.split_whitespace();
        let is_given = words.next() == Some("given");
        let ip: Option<IpAddr> = words.next().and_then(|ip| ip.parse().ok());
        let seen = words.next().map(String::from).zip(ip);
        Self { is_given, seen }
    }

    pub(crate) fn write(&self) -> String {
        let origin = if self.is_given { "given" } else { "found" };
        match &self.seen {
            Some((link, ip)) => format!("{origin} {ip} {link}"),
            None => origin.to_owned(),
        }
    }

    /// The interface that last had `known`. An earlier release changes the address without the record.
    pub(crate) fn link_of(&self, known: IpAddr) -> Option<&str> {
        let (link, ip) = self.seen.as_ref()?;
        (*ip == known).then_some(link.as_str())
    }
}

/// What a node may do when its address is gone.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fallback<'a> {
    Wait,
    /// Take another address of this interface.
    OnLink(&'a str),
    /// Take the address from which the host reaches the managers.
    Routed,
    /// Take another address of this interface, or else that of the default route.
    OnLinkOrRouted(&'a str),
}

impl<'a> Fallback<'a> {
    /// The rule for a node that last saw its address on `link`. It stays there if other nodes or the operator rely on that link.
    pub(crate) fn from_link(link: &'a str, is_whole_cluster: bool, is_given: bool) -> Self {
        if is_whole_cluster && !is_given {
            Self::OnLinkOrRouted(link)
        } else {
            Self::OnLink(link)
        }
    }
}

/// Chooses the address of a node that had `known` among those that the host has now. `routed` is the source of its packets to the
/// managers. `None` means that the node waits.
pub(crate) fn choose<'a>(
    known: IpAddr,
    fallback: Fallback<'_>,
    present: &'a [LinkAddress],
    routed: Option<IpAddr>,
) -> Option<&'a LinkAddress> {
    if let Some(same) = present.iter().find(|(_, ip)| *ip == known) {
        return Some(same);
    }
    let mut usable = (present.iter()).filter(|(_, ip)| ip.is_ipv4() == known.is_ipv4() && is_routable(*ip));
    match fallback {
        Fallback::Wait => None,
        Fallback::Routed => usable.find(|(_, ip)| Some(*ip) == routed),
        Fallback::OnLinkOrRouted(link) => choose(known, Fallback::OnLink(link), present, routed)
            .or_else(|| choose(known, Fallback::Routed, present, routed)),
        Fallback::OnLink(link) => {
            let on_link = Vec::from_iter(usable.filter(|(name, _)| name == link));
            let is_alone = on_link.len() == 1;
            on_link
                .into_iter()
                .find(|(_, ip)| is_alone || Some(*ip) == routed)
        }
    }
}

/// Whether hosts beyond the link could reach this address.
pub(crate) fn is_routable(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => !ip.is_loopback() && !ip.is_link_local(),
        IpAddr::V6(ip) => !ip.is_loopback() && !ip.is_unicast_link_local(),
    }
}

/// Tells the operator why the node waits, and how to end that.
pub(crate) fn waiting_text(known: IpAddr, link: Option<&str>) -> String {
    let on = link.map(|link| format!(" on {link}")).unwrap_or_default();
    format!(
        "this node waits for its address {known}{on}, so other nodes do not reach it: start the link or its VPN. To use another \
         address, run `rswarm swarm join --token '' --advertise-addr NEW-ADDRESS MANAGER` on the node, without `swarm leave`. \
         On the only manager, MANAGER is its new address"
    )
}

#[cfg(test)]
mod tests {
    use super::Fallback::{OnLink, Routed, Wait};
    use super::*;

    #[test]
    fn only_a_lone_node_without_a_given_address_leaves_its_link() {
        let lone = Fallback::from_link("eth0", true, false);
        let given = Fallback::from_link("wg0", true, true);
        let with_workers = Fallback::from_link("wg0", false, false);
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        // The node had 10.0.0.1, and its packets leave from 192.0.2.1.
        for (fallback, present, wanted) in [
            (OnLink("wg0"), "eth0=192.0.2.1", None),
            (OnLink("wg0"), "eth0=192.0.2.1 wg0=10.0.0.1", Some("10.0.0.1")),
            (OnLink("wg0"), "eth0=192.0.2.1 wg0=10.0.0.2", Some("10.0.0.2")),
            (OnLink("wg0"), "wg0=10.0.0.2 renamed=10.0.0.1", Some("10.0.0.1")),
            (OnLink("wg0"), "wg0=10.0.0.2 wg0=10.0.0.3", None),
            (OnLink("eth0"), "eth0=10.0.0.2 eth0=192.0.2.1", Some("192.0.2.1")),
            (
                OnLink("eth0"),
                "eth0=169.254.7.7 eth0=fd00::1 rs-floating=192.0.2.1",
                None,
            ),
            (lone, "wlan0=192.0.2.1", Some("192.0.2.1")),
            (lone, "wlan0=192.0.2.1 eth0=10.0.0.1", Some("10.0.0.1")),
            (lone, "wlan0=192.0.2.1 eth0=10.0.0.2", Some("10.0.0.2")),
            (lone, "docker0=172.17.0.1", None),
            (given, "eth0=192.0.2.1", None),
            (with_workers, "eth0=192.0.2.1", None),
            (Wait, "eth0=192.0.2.1", None),
            (Routed, "wg0=10.0.0.2 eth0=192.0.2.1", Some("192.0.2.1")),
        ] {
            let pairs = present.split(' ').map(|pair| pair.split_once('=').unwrap());
            let all = Vec::from_iter(pairs.map(|(link, address)| (link.to_owned(), ip(address))));
            let found = choose(ip("10.0.0.1"), fallback, &all, Some(ip("192.0.2.1")));
            assert_eq!(found.map(|own| own.1), wanted.map(ip), "{fallback:?} {present}");
        }
    }
}
