//! Reads the ports at which other hosts can reach the programs of a network namespace. It never connects to them.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::{fs, io};

use crate::family::Family;
use crate::sys::diag;
use crate::sys::netlink::Socket;
use crate::wanted::Protocol;

/// The ports that the kernel gives to clients by default.
const CLIENT_PORTS: RangeInclusive<u16> = 32_768..=60_999;

/// The ports on which the programs of a namespace listen, apart from those on loopback.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenPorts {
    /// The TCP ports.
    pub tcp: BTreeSet<u16>,
    /// Whether there is a TCP port, or a UDP port outside the range for clients.
    pub has_any: bool,
}

impl OpenPorts {
    /// Reads the namespace of the calling thread.
    pub(crate) fn read() -> io::Result<Self> {
        let mut socket = diag::open()?;
        let tcp = reachable(&mut socket, Protocol::Tcp)?;
        let has_any = !tcp.is_empty() || has_udp_server(&mut socket);
        Ok(Self { tcp, has_any })
    }
}

/// The TCP ports at which other hosts can reach a program in the network namespace of a process; `None` if the kernel does not tell.
pub fn tcp_ports_of(pid: u32) -> Option<BTreeSet<u16>> {
    let open = crate::namespace::inside(format!("/proc/{pid}/ns/net").as_ref(), OpenPorts::read);
    Some(open.ok()?.ok()?.tcp)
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

fn has_udp_server(socket: &mut Socket) -> bool {
    // Some kernels list only TCP sockets.
    let ports = reachable(socket, Protocol::Udp).unwrap_or_default();
    let mut ends = ports.first().into_iter().chain(ports.last());
    ends.any(|port| !client_ports().contains(port))
}

fn reachable(socket: &mut Socket, protocol: Protocol) -> io::Result<BTreeSet<u16>> {
    let mut ports = BTreeSet::new();
    for family in Family::ALL {
        let found = diag::listening(socket, *family, protocol)?.into_iter();
        ports.extend(found.filter_map(|(address, port, _)| (!address.is_loopback()).then_some(port)));
    }
    Ok(ports)
}
