//! Connections that the kernel tracks (conntrack, linux/netfilter/nfnetlink_conntrack.h).

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;

use super::netlink::{ACK, CREATE, DUMP, EXCL, Message, REQUEST, Socket, address_in, find, short};
use crate::family::{Family, octets};

/// Types of messages.
const IPCTNL_MSG_CT_NEW: u16 = short(libc::NFNL_SUBSYS_CTNETLINK << 8);
const IPCTNL_MSG_CT_GET: u16 = short(libc::NFNL_SUBSYS_CTNETLINK << 8 | 1);
const IPCTNL_MSG_CT_DELETE: u16 = short(libc::NFNL_SUBSYS_CTNETLINK << 8 | 2);
const IPCTNL_MSG_CT_GET_STATS: u16 = short(libc::NFNL_SUBSYS_CTNETLINK << 8 | 5);

/// Attributes. The two tuples are the addresses and ports of each direction.
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_STATUS: u16 = 3;
const CTA_PROTOINFO: u16 = 4;
const CTA_NAT_SRC: u16 = 6;
const CTA_TIMEOUT: u16 = 7;
const CTA_NAT_DST: u16 = 13;
const CTA_FILTER: u16 = 25;
const CTA_STATUS_MASK: u16 = 26;
const CTA_FILTER_ORIG_FLAGS: u16 = 1;
const CTA_FILTER_REPLY_FLAGS: u16 = 2;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_TUPLE_ZONE: u16 = 3;
const CTA_NAT_V4_MINIP: u16 = 1;
const CTA_NAT_PROTO: u16 = 3;
const CTA_NAT_V6_MINIP: u16 = 4;
const CTA_PROTONAT_PORT_MIN: u16 = 1;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;
const CTA_STATS_GLOBAL_ENTRIES: u16 = 1;

/// The bit of a connection's status that says that an answer was seen (linux/netfilter/nf_conntrack_common.h).
const IPS_SEEN_REPLY: u8 = 2;

const TCP: u8 = 6;
const UDP: u8 = 17;

/// Bytes of the fixed header of each message (`nfgenmsg`).
const HEADER: usize = 4;

/// The attributes of the source and the destination address in a tuple.
const fn address_attributes(family: Family) -> (u16, u16) {
    match family {
        // CTA_IP_V4_SRC, CTA_IP_V4_DST
        Family::V4 => (1, 2),
        // CTA_IP_V6_SRC, CTA_IP_V6_DST
        Family::V6 => (3, 4),
    }
}

/// A tracked connection, or a flow of UDP packets.
pub(crate) struct Flow {
    /// The tuple of the first packet, by which the kernel finds the flow.
    original: Vec<u8>,
    /// The tuple of the answers.
    reply: Vec<u8>,
    /// The address of the server that answers.
    pub(crate) server: IpAddr,
    /// The port of the server. It is 0 if the protocol has no ports.
    pub(crate) port: u16,
    /// Whether the server has answered.
    pub(crate) answered: bool,
    protocol: u8,
    /// The state of the TCP connection. `None` for other protocols.
    tcp: Option<u8>,
}

impl Flow {
    pub(crate) fn is_udp(&self) -> bool {
        i32::from(self.protocol) == libc::IPPROTO_UDP
    }

    /// Whether the flow is a TCP connection that is being opened, is open, or is half closed.
    pub(crate) fn is_open(&self) -> bool {
        // linux/netfilter/nf_conntrack_tcp.h
        const TCP_CONNTRACK_SYN_SENT: u8 = 1;
        const TCP_CONNTRACK_CLOSE_WAIT: u8 = 5;
        self.tcp
            .is_some_and(|state| (TCP_CONNTRACK_SYN_SENT..=TCP_CONNTRACK_CLOSE_WAIT).contains(&state))
    }
}

/// The number of flows in the namespace of the socket. The kernel knows it without reading its table.
pub(crate) fn count(socket: &mut Socket) -> io::Result<u32> {
    let answers = socket.dump(Message::new(IPCTNL_MSG_CT_GET_STATS, REQUEST | ACK, &[0; HEADER]))?;
    let read = |body: &Vec<u8>| {
        find(body.get(HEADER..)?, CTA_STATS_GLOBAL_ENTRIES)?
            .try_into()
            .ok()
    };
    let count = answers.iter().find_map(read).map(u32::from_be_bytes);
    count.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Lists all flows of a family.
pub(crate) fn flows(socket: &mut Socket, family: Family) -> io::Result<Vec<Flow>> {
    list(socket, family, list_request(family))
}

/// Lists the flows that a server answers.
///
/// There is no such function for IPv6, because the kernel inverts the comparison of IPv6 addresses: it lists all flows except
/// the wanted ones (`ctnetlink_filter_match_tuple`, up to Linux 6.18 at least).
pub(crate) fn flows_of(socket: &mut Socket, server: Ipv4Addr) -> io::Result<Vec<Flow>> {
    let mut request = list_request(Family::V4);
    choose_server(&mut request, server, None);
    list(socket, Family::V4, request)
}

/// Which tracked flows to a server must be removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stale {
    /// All UDP flows. The server still runs, but new clients go to other servers.
    Datagrams,
    /// All flows without an answer. The server has gone, so it will never answer.
    Unanswered,
}

/// Removes the stale flows to a server. Unlike a list, this skips the empty buckets of the kernel's table without a lock.
///
/// A kernel before Linux 6.12 takes the filter for an incomplete tuple, and refuses it.
pub(crate) fn forget_flows_of(socket: &mut Socket, server: Ipv4Addr, stale: Stale) -> io::Result<()> {
    let fixed = [Family::V4.number(), 0, 0, 0];
    let mut request = Message::new(IPCTNL_MSG_CT_DELETE, REQUEST | ACK, &fixed);
    match stale {
        Stale::Datagrams => choose_server(&mut request, server, Some(UDP)),
        Stale::Unanswered => {
            choose_server(&mut request, server, None);
            request
                .put(CTA_STATUS, &[0; 4])
                .put(CTA_STATUS_MASK, &[0, 0, 0, IPS_SEEN_REPLY]);
        }
    }
    socket.request(request)
}

/// Restricts a request to the flows that a server answers. A list can be restricted since Linux 5.8.
fn choose_server(request: &mut Message, server: Ipv4Addr, protocol: Option<u8>) {
    // The fields of the tuple that the kernel compares.
    const IP_SRC: u32 = 1;
    const PROTO_NUM: u32 = 1 << 3;
    request.nest(CTA_TUPLE_REPLY, |m| {
        m.nest(CTA_TUPLE_IP, |m| {
            m.put(address_attributes(Family::V4).0, &server.octets());
        });
        if let Some(protocol) = protocol {
            m.nest(CTA_TUPLE_PROTO, |m| {
                m.put(CTA_PROTO_NUM, &[protocol]);
            });
        }
    });
    let compared = IP_SRC | protocol.map_or(0, |_| PROTO_NUM);
    request.nest(CTA_FILTER, |m| {
        m.ne32(CTA_FILTER_ORIG_FLAGS, 0)
            .ne32(CTA_FILTER_REPLY_FLAGS, compared);
    });
}

fn list_request(family: Family) -> Message {
    let fixed = [family.number(), 0, 0, 0];
    Message::new(IPCTNL_MSG_CT_GET, REQUEST | DUMP, &fixed)
}

fn list(socket: &mut Socket, family: Family, request: Message) -> io::Result<Vec<Flow>> {
    let read = |body: &Vec<u8>| {
        let all = body.get(HEADER..)?;
        let reply = find(all, CTA_TUPLE_REPLY)?;
        let server = address_in(&find(&reply, CTA_TUPLE_IP)?, address_attributes(family).0)?;
        let proto = find(&reply, CTA_TUPLE_PROTO)?;
        let port = find(&proto, CTA_PROTO_SRC_PORT).and_then(|port| port.try_into().ok());
        let answered = find(all, CTA_STATUS).and_then(|status| Some(status.last()? & IPS_SEEN_REPLY != 0));
        Some(Flow {
            original: find(all, CTA_TUPLE_ORIG)?,
            reply,
            server,
            port: port.map_or(0, u16::from_be_bytes),
            answered: answered.unwrap_or(false),
            protocol: *find(&proto, CTA_PROTO_NUM)?.first()?,
            tcp: find(all, CTA_PROTOINFO)
                .and_then(|info| find(&info, CTA_PROTOINFO_TCP))
                .and_then(|tcp| find(&tcp, CTA_PROTOINFO_TCP_STATE)?.first().copied()),
        })
    };
    Ok(socket.dump(request)?.iter().filter_map(read).collect())
}

fn write_tuple(tuple: &mut Message, protocol: u8, from: SocketAddr, to: SocketAddr) {
    let (source, destination) = address_attributes(Family::of(to.ip()));
    tuple.nest(CTA_TUPLE_IP, |m| {
        m.put(source, &octets(from.ip()))
            .put(destination, &octets(to.ip()));
    });
    tuple.nest(CTA_TUPLE_PROTO, |m| {
        m.put(CTA_PROTO_NUM, &[protocol])
            .put(CTA_PROTO_SRC_PORT, &from.port().to_be_bytes())
            .put(CTA_PROTO_DST_PORT, &to.port().to_be_bytes());
    });
}

/// The source and the destination of a tuple; `None` if its protocol has no ports.
fn read_tuple(tuple: &[u8], family: Family) -> Option<(SocketAddr, SocketAddr)> {
    let (source, destination) = address_attributes(family);
    let (addresses, proto) = (find(tuple, CTA_TUPLE_IP)?, find(tuple, CTA_TUPLE_PROTO)?);
    let end = |address, port| {
        let port = find(&proto, port)?.try_into().ok()?;
        let address = address_in(&addresses, address)?;
        Some(SocketAddr::new(address, u16::from_be_bytes(port)))
    };
    Some((
        end(source, CTA_PROTO_SRC_PORT)?,
        end(destination, CTA_PROTO_DST_PORT)?,
    ))
}

/// Returns the address of a TCP client, and the address to which the client connected, before the host rewrote them.
///
/// `from` and `to` are the ends of the connection after the namespace of the socket has rewritten its addresses.
pub(crate) fn original_ends(
    socket: &mut Socket,
    from: SocketAddr,
    to: SocketAddr,
) -> io::Result<(SocketAddr, SocketAddr)> {
    let family = Family::of(to.ip());
    let fixed = [family.number(), 0, 0, 0];
    let mut request = Message::new(IPCTNL_MSG_CT_GET, REQUEST | ACK, &fixed);
    request.nest(CTA_TUPLE_REPLY, |m| write_tuple(m, TCP, to, from));
    let read = |body: &[u8], direction| read_tuple(&find(body.get(HEADER..)?, direction)?, family);
    let answers = socket.dump(request)?;
    // An answer about another connection must not name a wrong client.
    let mut same = answers
        .iter()
        .filter(|body| read(body, CTA_TUPLE_REPLY) == Some((to, from)));
    let found = same.find_map(|body| read(body, CTA_TUPLE_ORIG));
    found.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Whether a flow still exists and still has no answer.
pub(crate) fn is_unanswered(socket: &mut Socket, flow: &Flow) -> io::Result<bool> {
    let family = Family::of(flow.server);
    let mut request = Message::new(IPCTNL_MSG_CT_GET, REQUEST | ACK, &[family.number(), 0, 0, 0]);
    request.put(CTA_TUPLE_ORIG | short(libc::NLA_F_NESTED), &flow.original);
    match list(socket, family, request) {
        Ok(found) => Ok(found
            .iter()
            .any(|now| now.original == flow.original && !now.answered)),
        Err(e) if e.raw_os_error() == Some(libc::ENOENT) => Ok(false),
        Err(e) => Err(e),
    }
}

/// Removes a flow from the kernel's table. If the flow has ended already, this succeeds.
pub(crate) fn forget(socket: &mut Socket, flow: &Flow) -> io::Result<()> {
    match socket.request(removal(flow)) {
        Err(e) if e.raw_os_error() != Some(libc::ENOENT) => Err(e),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn removal(flow: &Flow) -> Message {
    let fixed = [Family::of(flow.server).number(), 0, 0, 0];
    let mut m = Message::new(IPCTNL_MSG_CT_DELETE, REQUEST | ACK, &fixed);
    m.put(CTA_TUPLE_ORIG | short(libc::NLA_F_NESTED), &flow.original);
    m
}

/// How long [`keep_answers`] lets answers through: as long as the kernel waits for the first answer of any UDP flow.
pub(crate) const ANSWERS_KEPT_SECONDS: u32 = 30;

/// Replaces a UDP flow by one that only carries the answers of its server, so that the next datagram of its client begins a new flow.
///
/// The direction of the client goes to `zone`, in which no packet is looked up. Two such flows of one client need different zones. A flow
/// whose client has chosen the server itself stays as it is. If the kernel has no zones, this removes the flow and fails.
pub(crate) fn keep_answers(socket: &mut Socket, flow: &Flow, zone: NonZeroU16) -> io::Result<()> {
    // The kernel demands the first bit. With the second, answers do not prolong the copy, whose server's address may get another task.
    const IPS_CONFIRMED: u32 = 1 << 3;
    const IPS_FIXED_TIMEOUT: u32 = 1 << 10;
    let family = Family::of(flow.server);
    let ends = read_tuple(&flow.original, family).zip(read_tuple(&flow.reply, family));
    let ((client, asked), (server, seen_client)) = ends.ok_or(io::ErrorKind::InvalidData)?;
    if asked == server {
        return Ok(());
    }
    let fixed = [family.number(), 0, 0, 0];
    let mut copy = Message::new(IPCTNL_MSG_CT_NEW, REQUEST | ACK | CREATE | EXCL, &fixed);
    copy.nest(CTA_TUPLE_ORIG, |m| {
        write_tuple(m, UDP, client, asked);
        m.put(CTA_TUPLE_ZONE, &zone.get().to_be_bytes());
    });
    // The kernel applies the translations to this tuple.
    copy.nest(CTA_TUPLE_REPLY, |m| write_tuple(m, UDP, asked, client));
    let address = match family {
        Family::V4 => CTA_NAT_V4_MINIP,
        Family::V6 => CTA_NAT_V6_MINIP,
    };
    for (translation, to) in [(CTA_NAT_DST, server), (CTA_NAT_SRC, seen_client)] {
        copy.nest(translation, |m| {
            m.put(address, &octets(to.ip())).nest(CTA_NAT_PROTO, |m| {
                m.put(CTA_PROTONAT_PORT_MIN, &to.port().to_be_bytes());
            });
        });
    }
    copy.be32(CTA_TIMEOUT, ANSWERS_KEPT_SECONDS)
        .be32(CTA_STATUS, IPS_CONFIRMED | IPS_FIXED_TIMEOUT);
    match socket.request_both(removal(flow), copy) {
        // The flow has ended, or an answer between the two requests has begun another one.
        Err(e) if matches!(e.raw_os_error(), Some(libc::ENOENT | libc::EEXIST)) => Ok(()),
        result => result,
    }
}
