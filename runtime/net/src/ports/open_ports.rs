//! Reads the ports at which other hosts can reach the programs of a network namespace. It never connects to them.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::{fs, io};

use crate::family::Family;
use crate::sys::diag;
use crate::wanted::Protocol;

/// The ports that the kernel gives to clients by default.
const CLIENT_PORTS: RangeInclusive<u16> = 32_768..=60_999;

/// The ports on which the programs of a namespace listen, apart from those on loopback.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenPorts {
    /// The TCP ports.
    pub tcp: BTreeSet<u16>,
    /// The UDP ports, also of clients that have no fixed peer; `None` if the kernel lists only TCP sockets.
    pub udp: Option<BTreeSet<u16>>,
    /// Whether there is a TCP port, or a UDP port outside the range for clients.
    pub has_any: bool,
}

impl OpenPorts {
    /// Reads the namespace of the calling thread, which must be that of an attached container.
    pub(crate) fn read() -> io::Result<Self> {
        let read = |file| fs::read_to_string(format!("/proc/thread-self/net/{file}")).unwrap_or_default();
        let counts = ["sockstat", "sockstat6"].map(read).concat();
        let tcp = reachable(&families_in_use(&counts, Protocol::Tcp), Protocol::Tcp)?;
        let udp = reachable(&families_in_use(&counts, Protocol::Udp), Protocol::Udp).ok();
        let has_any = !tcp.is_empty() || udp.as_ref().is_some_and(has_server);
        Ok(Self { tcp, udp, has_any })
    }
}

/// The TCP ports at which other hosts can reach a program in the network namespace of a process; `None` if the kernel does not tell.
pub fn tcp_ports_of(pid: u32) -> Option<BTreeSet<u16>> {
    let read = || reachable(Family::ALL, Protocol::Tcp);
    let open = crate::namespace::inside(format!("/proc/{pid}/ns/net").as_ref(), read);
    open.ok()?.ok()
}

/// The ports that the kernel gives to clients in the namespace of the calling thread.
pub(super) fn client_ports() -> RangeInclusive<u16> {
    let range = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let mut ends = range.split_whitespace().map(str::parse);
    match (ends.next(), ends.next()) {
        (Some(Ok(first)), Some(Ok(last))) => first..=last,
        _ => CLIENT_PORTS,
    }
}

/// The families in which a container may have other sockets than that of its name server. `counts` is the text of its `sockstat` files.
/// They cost little, while the kernel searches a table of the whole host for each list of sockets.
fn families_in_use(counts: &str, protocol: Protocol) -> Vec<Family> {
    let is_in_use = |family: &Family| {
        let unused = match (protocol, family) {
            (Protocol::Tcp, Family::V4) => ["TCP:", "inuse", "1"],
            (Protocol::Udp, Family::V4) => ["UDP:", "inuse", "1"],
            (Protocol::Tcp, Family::V6) => ["TCP6:", "inuse", "0"],
            (Protocol::Udp, Family::V6) => ["UDP6:", "inuse", "0"],
        };
        !counts.lines().any(|line| line.split(' ').take(3).eq(unused))
    };
    Family::ALL.iter().copied().filter(is_in_use).collect()
}

fn has_server(ports: &BTreeSet<u16>) -> bool {
    let mut ends = ports.first().into_iter().chain(ports.last());
    ends.any(|port| !client_ports().contains(port))
}

fn reachable(families: &[Family], protocol: Protocol) -> io::Result<BTreeSet<u16>> {
    let mut ports = BTreeSet::new();
    for family in families {
        let found = diag::listening(&mut diag::open()?, *family, protocol)?.into_iter();
        ports.extend(found.filter_map(|(address, port, _)| (!address.is_loopback()).then_some(port)));
    }
    Ok(ports)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_families_with_sockets_of_the_program_are_listed() {
        let counts = |v4: u32, v6: u32| {
            format!("TCP: inuse {v4} orphan 2\nUDP: inuse 1 mem 9\nTCP6: inuse {v6}\nUDP6: inuse 0\n")
        };
        for (counts, listed) in [
            (counts(1, 0), vec![]),
            (counts(2, 0), vec![Family::V4]),
            (counts(10, 0), vec![Family::V4]),
            (counts(1, 1), vec![Family::V6]),
        ] {
            assert_eq!(families_in_use(&counts, Protocol::Tcp), listed, "{counts}");
            assert!(families_in_use(&counts, Protocol::Udp).is_empty(), "{counts}");
        }
        assert_eq!(families_in_use("", Protocol::Tcp), Family::ALL, "unreadable");
    }
}
