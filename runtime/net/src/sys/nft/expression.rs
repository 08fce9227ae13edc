//! The expressions of a rule: each loads, compares or changes something, or decides about the packet.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::family::Family;
use crate::sys::netlink::{Message, attributes, find};

/// The first register of 16 bytes.
pub(crate) const R1: u32 = libc::NFT_REG_1.cast_unsigned();
/// Registers of 4 bytes. They are the same memory: `W0` to `W3` are the bytes of `R1`.
pub(crate) const W0: u32 = libc::NFT_REG32_00.cast_unsigned();
pub(crate) const W1: u32 = libc::NFT_REG32_01.cast_unsigned();
pub(crate) const W2: u32 = libc::NFT_REG32_02.cast_unsigned();
pub(crate) const W3: u32 = libc::NFT_REG32_03.cast_unsigned();
/// The first register behind `R1`, for a number that is still needed after an address was loaded.
pub(crate) const W4: u32 = libc::NFT_REG32_04.cast_unsigned();

/// Attributes (linux/netfilter/nf_tables.h).
const NFTA_EXPR_NAME: u16 = 1;
const NFTA_EXPR_DATA: u16 = 2;
const NFTA_DATA_VALUE: u16 = 1;
const NFTA_DATA_VERDICT: u16 = 2;
const NFTA_VERDICT_CODE: u16 = 1;
const NFTA_VERDICT_CHAIN: u16 = 2;
const NFTA_PAYLOAD_DREG: u16 = 1;
const NFTA_PAYLOAD_BASE: u16 = 2;
const NFTA_PAYLOAD_OFFSET: u16 = 3;
const NFTA_PAYLOAD_LEN: u16 = 4;
const NFTA_PAYLOAD_SREG: u16 = 5;
const NFTA_PAYLOAD_CSUM_TYPE: u16 = 6;
const NFTA_PAYLOAD_CSUM_OFFSET: u16 = 7;
const NFTA_PAYLOAD_CSUM_FLAGS: u16 = 8;
const NFTA_META_DREG: u16 = 1;
const NFTA_META_KEY: u16 = 2;
const NFTA_META_SREG: u16 = 3;
const NFTA_CT_DREG: u16 = 1;
const NFTA_CT_KEY: u16 = 2;
const NFTA_CT_DIRECTION: u16 = 3;
const NFTA_CT_SREG: u16 = 4;
const NFTA_FIB_DREG: u16 = 1;
const NFTA_FIB_RESULT: u16 = 2;
const NFTA_FIB_FLAGS: u16 = 3;
const NFTA_BITWISE_SREG: u16 = 1;
const NFTA_BITWISE_DREG: u16 = 2;
const NFTA_BITWISE_LEN: u16 = 3;
const NFTA_BITWISE_MASK: u16 = 4;
const NFTA_BITWISE_XOR: u16 = 5;
const NFTA_CMP_SREG: u16 = 1;
const NFTA_CMP_OP: u16 = 2;
const NFTA_CMP_DATA: u16 = 3;
const NFTA_RANGE_OP: u16 = 2;
const NFTA_RANGE_TO_DATA: u16 = 4;
const NFTA_LOOKUP_SET: u16 = 1;
const NFTA_LOOKUP_SREG: u16 = 2;
const NFTA_LOOKUP_DREG: u16 = 3;
const NFTA_LOOKUP_FLAGS: u16 = 5;
const NFTA_NG_DREG: u16 = 1;
const NFTA_NG_MODULUS: u16 = 2;
const NFTA_NG_TYPE: u16 = 3;
const NFTA_NG_OFFSET: u16 = 4;
const NFTA_IMMEDIATE_DREG: u16 = 1;
const NFTA_IMMEDIATE_DATA: u16 = 2;
const NFTA_NAT_TYPE: u16 = 1;
const NFTA_NAT_FAMILY: u16 = 2;
const NFTA_NAT_REG_ADDR_MIN: u16 = 3;
const NFTA_NAT_REG_PROTO_MIN: u16 = 5;
const NFTA_REJECT_TYPE: u16 = 1;
const NFTA_REJECT_ICMP_CODE: u16 = 2;
const NFTA_DUP_SREG_ADDR: u16 = 1;
const NFTA_DUP_SREG_DEV: u16 = 2;
const NFTA_MATCH_NAME: u16 = 1;
const NFTA_MATCH_REV: u16 = 2;
const NFTA_MATCH_INFO: u16 = 3;

/// Results and flags of `fib` expressions (linux/netfilter/nf_tables.h).
const NFT_FIB_RESULT_OIF: u32 = 1;
const NFT_FIB_RESULT_ADDRTYPE: u32 = 3;
const NFTA_FIB_F_SADDR: u32 = 1;
const NFTA_FIB_F_DADDR: u32 = 2;
const NFTA_FIB_F_IIF: u32 = 8;
const NFTA_FIB_F_OIF: u32 = 16;

/// Places of the checksums in their headers.
const IPV4_CHECKSUM_AT: u32 = 10;
const ICMP_CHECKSUM_AT: u32 = 2;

/// One step of a rule. `to` and `from` are registers.
#[derive(Clone)]
pub(crate) enum Expression {
    /// Loads bytes of a header; `base` is one of libc's `NFT_PAYLOAD_…`.
    Payload {
        base: i32,
        offset: u32,
        len: u32,
        to: u32,
    },
    /// Writes the IPv4 source address of this packet alone.
    SetSource { from: u32 },
    /// Writes the source address of the IPv4 header that an ICMP error quotes.
    SetQuotedSource { from: u32 },
    /// Writes the IPv4 destination address of this packet alone.
    SetDestination { from: u32 },
    /// Writes the destination port of this packet alone.
    SetDestinationPort { from: u32 },
    /// Loads the destination port of the connection after it was rewritten.
    RedirectedPort { to: u32 },
    /// Loads a fact about the packet; `key` is one of libc's `NFT_META_…`.
    Meta { key: i32, to: u32 },
    /// Stores the mark of the packet.
    SetMark { from: u32 },
    /// Stores the mark of the connection.
    SetConnectionMark { from: u32 },
    /// Loads the type of the destination address, one of libc's `RTN_…`.
    DestinationType { to: u32 },
    /// Loads the type of the source address. It is `RTN_LOCAL` only if the interface by which the packet leaves has that address.
    SourceTypeOnExit { to: u32 },
    /// Loads the index of the interface by which the packet came if the route back to its source uses the same interface, and
    /// zero if not.
    ReversePathInterface { to: u32 },
    /// Loads a fact about the connection; `key` is one of libc's `NFT_CT_…`.
    Connection { key: i32, to: u32 },
    /// Loads the destination address of the connection as the client sent it, before it was rewritten.
    OriginalDestination { to: u32 },
    /// Loads the source address that the packets of one direction of the connection have when they arrive.
    ConnectionSource { direction: u8, to: u32 },
    /// The rule continues only for one direction of a connection. This is a match of iptables, because iptables refuses to list a
    /// chain with [`Self::Connection`].
    HasDirection { is_reply: bool },
    /// Keeps the bits of a mask.
    Mask { register: u32, mask: [u8; 4] },
    /// The rule continues only if the register is equal to the value, or only if it is not.
    Compare { from: u32, equal: bool, value: Vec<u8> },
    /// The rule continues only if the key is in the set. Loads the value if the set is a map.
    Lookup { set: String, from: u32, to: Option<u32> },
    /// The rule continues only if the key is not in the set.
    NotInSet { set: String, from: u32 },
    /// Loads a random number below a bound.
    Random { below: u32, to: u32 },
    /// Loads a value.
    Immediate { to: u32, value: Vec<u8> },
    /// Rewrites the destination to the address and port in registers.
    DestinationNat {
        family: Family,
        address: u32,
        port: Option<u32>,
    },
    /// Rewrites the source to the address in a register.
    SourceNat { family: Family, address: u32 },
    /// Rewrites the source to the address of the outgoing interface.
    Masquerade,
    /// Refuses the packet and tells the sender, by a TCP reset or by an ICMP code.
    Reject { reset: bool, code: u8 },
    /// Sends a copy to a gateway over a device; registers hold both. The packet itself goes on.
    Copy { gateway: u32, device: u32 },
    /// Goes through the rules of another chain, then continues here.
    Jump(&'static str),
    /// Returns from such a chain.
    Return,
    /// Accepts the packet.
    Accept,
    /// Drops the packet without telling the sender.
    Drop,
    /// Excludes the packet from connection tracking.
    NotTracked,
    /// Counts the packet, for people who list the rules.
    Counter,
}

impl Expression {
    pub(super) fn put(&self, m: &mut Message) {
        let name = match self {
            Self::Payload { .. }
            | Self::SetSource { .. }
            | Self::SetQuotedSource { .. }
            | Self::SetDestination { .. }
            | Self::SetDestinationPort { .. } => "payload",
            Self::Meta { .. } | Self::SetMark { .. } => "meta",
            Self::DestinationType { .. }
            | Self::SourceTypeOnExit { .. }
            | Self::ReversePathInterface { .. } => "fib",
            Self::Connection { .. }
            | Self::OriginalDestination { .. }
            | Self::RedirectedPort { .. }
            | Self::ConnectionSource { .. }
            | Self::SetConnectionMark { .. } => "ct",
            Self::HasDirection { .. } => "match",
            Self::Mask { .. } => "bitwise",
            Self::Compare { .. } => "cmp",
            Self::Lookup { .. } | Self::NotInSet { .. } => "lookup",
            Self::Random { .. } => "numgen",
            Self::Immediate { .. } | Self::Jump(_) | Self::Return | Self::Accept | Self::Drop => "immediate",
            Self::Copy { .. } => "dup",
            Self::DestinationNat { .. } | Self::SourceNat { .. } => "nat",
            Self::Masquerade => "masq",
            Self::Reject { .. } => "reject",
            Self::NotTracked => "notrack",
            Self::Counter => "counter",
        };
        m.text(NFTA_EXPR_NAME, name);
        m.nest(NFTA_EXPR_DATA, |m| self.put_data(m));
    }

    fn put_data(&self, m: &mut Message) {
        let value = |m: &mut Message, kind: u16, bytes: &[u8]| {
            m.nest(kind, |m| {
                m.put(NFTA_DATA_VALUE, bytes);
            });
        };
        match self {
            Self::Payload {
                base,
                offset,
                len,
                to,
            } => {
                m.be32(NFTA_PAYLOAD_DREG, *to)
                    .be32(NFTA_PAYLOAD_BASE, base.cast_unsigned())
                    .be32(NFTA_PAYLOAD_OFFSET, *offset)
                    .be32(NFTA_PAYLOAD_LEN, *len);
            }
            Self::SetSource { from } => {
                put_address(m, *from, libc::NFT_PAYLOAD_NETWORK_HEADER, 12, IPV4_CHECKSUM_AT)
            }
            Self::SetDestination { from } => {
                put_address(m, *from, libc::NFT_PAYLOAD_NETWORK_HEADER, 16, IPV4_CHECKSUM_AT)
            }
            // The quoted header follows 8 bytes of ICMP. No receiver checks its own checksum.
            Self::SetQuotedSource { from } => put_address(
                m,
                *from,
                libc::NFT_PAYLOAD_TRANSPORT_HEADER,
                8 + 12,
                ICMP_CHECKSUM_AT,
            ),
            Self::SetDestinationPort { from } => {
                put_write(m, *from, libc::NFT_PAYLOAD_TRANSPORT_HEADER, 2, 2);
                put_transport_checksum(m);
            }
            Self::RedirectedPort { to } => {
                const REPLY_DIRECTION: u8 = 1;
                m.be32(NFTA_CT_DREG, *to)
                    .be32(NFTA_CT_KEY, libc::NFT_CT_PROTO_SRC.cast_unsigned())
                    .put(NFTA_CT_DIRECTION, &[REPLY_DIRECTION]);
            }
            Self::Meta { key, to } => {
                m.be32(NFTA_META_DREG, *to)
                    .be32(NFTA_META_KEY, key.cast_unsigned());
            }
            Self::SetMark { from } => {
                m.be32(NFTA_META_KEY, libc::NFT_META_MARK.cast_unsigned())
                    .be32(NFTA_META_SREG, *from);
            }
            Self::SetConnectionMark { from } => {
                m.be32(NFTA_CT_KEY, libc::NFT_CT_MARK.cast_unsigned())
                    .be32(NFTA_CT_SREG, *from);
            }
            Self::DestinationType { to } => {
                m.be32(NFTA_FIB_DREG, *to)
                    .be32(NFTA_FIB_RESULT, NFT_FIB_RESULT_ADDRTYPE)
                    .be32(NFTA_FIB_FLAGS, NFTA_FIB_F_DADDR);
            }
            Self::SourceTypeOnExit { to } => {
                m.be32(NFTA_FIB_DREG, *to)
                    .be32(NFTA_FIB_RESULT, NFT_FIB_RESULT_ADDRTYPE)
                    .be32(NFTA_FIB_FLAGS, NFTA_FIB_F_SADDR | NFTA_FIB_F_OIF);
            }
            Self::ReversePathInterface { to } => {
                m.be32(NFTA_FIB_DREG, *to)
                    .be32(NFTA_FIB_RESULT, NFT_FIB_RESULT_OIF)
                    .be32(NFTA_FIB_FLAGS, NFTA_FIB_F_SADDR | NFTA_FIB_F_IIF);
            }
            Self::Connection { key, to } => {
                m.be32(NFTA_CT_DREG, *to).be32(NFTA_CT_KEY, key.cast_unsigned());
            }
            Self::OriginalDestination { to } => {
                const ORIGINAL_DIRECTION: u8 = 0;
                m.be32(NFTA_CT_DREG, *to)
                    .be32(NFTA_CT_KEY, libc::NFT_CT_DST.cast_unsigned())
                    .put(NFTA_CT_DIRECTION, &[ORIGINAL_DIRECTION]);
            }
            Self::ConnectionSource { direction, to } => {
                m.be32(NFTA_CT_DREG, *to)
                    .be32(NFTA_CT_KEY, libc::NFT_CT_SRC.cast_unsigned())
                    .put(NFTA_CT_DIRECTION, &[*direction]);
            }
            Self::HasDirection { is_reply } => {
                m.text(NFTA_MATCH_NAME, "conntrack")
                    .be32(NFTA_MATCH_REV, 3)
                    .put(NFTA_MATCH_INFO, &direction_match(*is_reply));
            }
            Self::Mask { register, mask } => {
                m.be32(NFTA_BITWISE_SREG, *register)
                    .be32(NFTA_BITWISE_DREG, *register)
                    .be32(NFTA_BITWISE_LEN, 4);
                value(m, NFTA_BITWISE_MASK, mask);
                value(m, NFTA_BITWISE_XOR, &[0; 4]);
            }
            Self::Compare {
                from,
                equal,
                value: v,
            } => {
                let op = if *equal {
                    libc::NFT_CMP_EQ
                } else {
                    libc::NFT_CMP_NEQ
                };
                m.be32(NFTA_CMP_SREG, *from).be32(NFTA_CMP_OP, op.cast_unsigned());
                value(m, NFTA_CMP_DATA, v);
            }
            Self::Lookup { set, from, to } => {
                m.text(NFTA_LOOKUP_SET, set).be32(NFTA_LOOKUP_SREG, *from);
                if let Some(to) = to {
                    m.be32(NFTA_LOOKUP_DREG, *to);
                }
            }
            Self::NotInSet { set, from } => {
                m.text(NFTA_LOOKUP_SET, set)
                    .be32(NFTA_LOOKUP_SREG, *from)
                    .be32(NFTA_LOOKUP_FLAGS, libc::NFT_LOOKUP_F_INV.cast_unsigned());
            }
            Self::Random { below, to } => {
                m.be32(NFTA_NG_DREG, *to)
                    .be32(NFTA_NG_MODULUS, *below)
                    .be32(NFTA_NG_TYPE, libc::NFT_NG_RANDOM.cast_unsigned())
                    .be32(NFTA_NG_OFFSET, 0);
            }
            Self::Immediate { to, value: v } => {
                m.be32(NFTA_IMMEDIATE_DREG, *to);
                value(m, NFTA_IMMEDIATE_DATA, v);
            }
            Self::DestinationNat {
                family,
                address,
                port,
            } => {
                m.be32(NFTA_NAT_TYPE, libc::NFT_NAT_DNAT.cast_unsigned())
                    .be32(NFTA_NAT_FAMILY, u32::from(family.number()))
                    .be32(NFTA_NAT_REG_ADDR_MIN, *address);
                if let Some(port) = port {
                    m.be32(NFTA_NAT_REG_PROTO_MIN, *port);
                }
            }
            Self::SourceNat { family, address } => {
                m.be32(NFTA_NAT_TYPE, libc::NFT_NAT_SNAT.cast_unsigned())
                    .be32(NFTA_NAT_FAMILY, u32::from(family.number()))
                    .be32(NFTA_NAT_REG_ADDR_MIN, *address);
            }
            Self::Masquerade | Self::NotTracked | Self::Counter => {}
            Self::Reject { reset, code } => {
                let kind = if *reset {
                    libc::NFT_REJECT_TCP_RST
                } else {
                    libc::NFT_REJECT_ICMP_UNREACH
                };
                m.be32(NFTA_REJECT_TYPE, kind.cast_unsigned())
                    .put(NFTA_REJECT_ICMP_CODE, &[*code]);
            }
            Self::Copy { gateway, device } => {
                m.be32(NFTA_DUP_SREG_ADDR, *gateway)
                    .be32(NFTA_DUP_SREG_DEV, *device);
            }
            Self::Jump(chain) => put_verdict(m, libc::NFT_JUMP, Some(chain)),
            Self::Return => put_verdict(m, libc::NFT_RETURN, None),
            Self::Accept => put_verdict(m, libc::NF_ACCEPT, None),
            Self::Drop => put_verdict(m, libc::NF_DROP, None),
        }
    }
}

/// Writes a register into a header.
fn put_write(m: &mut Message, from: u32, base: i32, offset: u32, len: u32) {
    m.be32(NFTA_PAYLOAD_SREG, from)
        .be32(NFTA_PAYLOAD_BASE, base.cast_unsigned())
        .be32(NFTA_PAYLOAD_OFFSET, offset)
        .be32(NFTA_PAYLOAD_LEN, len);
}

/// Lets the kernel correct the checksum of TCP or UDP after a write.
fn put_transport_checksum(m: &mut Message) {
    const NFT_PAYLOAD_L4CSUM_PSEUDOHDR: u32 = 1;
    m.be32(NFTA_PAYLOAD_CSUM_FLAGS, NFT_PAYLOAD_L4CSUM_PSEUDOHDR);
}

/// Writes an IPv4 address into a header, and corrects the checksum of that header too.
fn put_address(m: &mut Message, from: u32, base: i32, offset: u32, checksum_at: u32) {
    put_write(m, from, base, offset, 4);
    // Newer kernels refuse two corrections for one transport header.
    if base == libc::NFT_PAYLOAD_NETWORK_HEADER {
        put_transport_checksum(m);
    }
    m.be32(
        NFTA_PAYLOAD_CSUM_TYPE,
        libc::NFT_PAYLOAD_CSUM_INET.cast_unsigned(),
    )
    .be32(NFTA_PAYLOAD_CSUM_OFFSET, checksum_at);
}

/// What a rule does with the packets that it matches.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The next rule follows, or rswarm does not know the verdict.
    #[default]
    Continue,
    Accept,
    /// `drop` or `reject`.
    Refuse,
    Return,
    /// `jump` or `goto`, with the chain.
    Jump(String),
}

/// A fact about a packet that a rule looks at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Field {
    Family,
    Input,
    Output,
    Mark,
    ConnectionStatus,
    ConnectionState,
    Protocol,
    Source(Family),
    Destination(Family),
    Port,
}

impl Field {
    fn criterion(self) -> Option<Criterion> {
        match self {
            Self::Input => Some(Criterion::Input),
            Self::Mark => Some(Criterion::Mark),
            Self::Source(_) => Some(Criterion::Source),
            Self::Destination(_) => Some(Criterion::Destination),
            Self::Family
            | Self::Output
            | Self::ConnectionStatus
            | Self::ConnectionState
            | Self::Protocol
            | Self::Port => None,
        }
    }
}

/// Something by which a rule selects packets in any way: also negated, unless it says otherwise, or by a range or a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Criterion {
    Input,
    Source,
    Destination,
    Mark,
    /// An address or port that the connection had before DNAT.
    Original,
    /// Packets that begin no ordinary connection: states without `NEW`, other protocols than TCP and UDP, or a routing header of IPv6.
    OtherState,
    /// A set or range of source addresses that is not negated.
    SourceList,
    /// A part of the traffic that is not negated: a range of ports, a port before DNAT, a text, or the clients above a rate.
    Part,
}

/// What rswarm understands of a rule of any program. Ranges and most negated values are left out.
#[derive(Debug, Default)]
pub(crate) struct RuleMatches {
    /// Names of interfaces. A pattern such as `br-*` lacks its star.
    pub(crate) inputs: Vec<String>,
    pub(crate) outputs: Vec<String>,
    /// The interface of `! -i`.
    pub(crate) spared_inputs: Vec<String>,
    pub(crate) source: Option<IpNet>,
    pub(crate) destination: Option<IpNet>,
    pub(crate) criteria: Vec<Criterion>,
    /// Destination ports.
    pub(crate) ports: Vec<u16>,
    /// The sets that have further interfaces or ports.
    pub(crate) sets: Vec<(Field, String)>,
    /// Whether some packets of a family do not match. Each unknown expression counts as a condition.
    pub(crate) has_condition: bool,
    /// Whether it asks about the connection in the way of `nft`, which iptables cannot list.
    pub(crate) has_native_conntrack: bool,
    /// Whether it has `-m conntrack`, which not every `nft` can print.
    pub(crate) has_conntrack_match: bool,
    /// The bits of `ct status` that it looks at.
    pub(crate) status_mask: u32,
    /// The text of `-m comment`.
    pub(crate) comment: Option<String>,
    pub(crate) verdict: Verdict,
    /// Whether it may end the way of a packet otherwise than `verdict` says: by `goto`, a map of verdicts, a queue or an unknown target.
    pub(crate) is_opaque: bool,
}

/// The text before the first NUL.
pub(super) fn c_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes.split(|byte| *byte == 0).next().unwrap_or_default()).into_owned()
}

impl RuleMatches {
    /// Whether the rule has one of these criteria.
    pub(crate) fn selects_by(&self, criteria: &[Criterion]) -> bool {
        self.criteria.iter().any(|own| criteria.contains(own))
    }

    /// A match is a load, perhaps a mask, and a comparison or a lookup.
    pub(super) fn read(expressions: &[u8]) -> Self {
        const NFT_RANGE_EQ: i32 = 0;
        const STATE_INVALID: u32 = 1;
        let (mut found, mut field, mut bits) = (Self::default(), None, None);
        for (_, expression) in attributes(expressions) {
            let data = find(expression, NFTA_EXPR_DATA).unwrap_or_default();
            let raw = |kind| find(&data, kind).unwrap_or_default();
            let number = |kind| Some(i32::from_be_bytes(raw(kind).try_into().ok()?));
            let bytes = |kind| find(&raw(kind), NFTA_DATA_VALUE).unwrap_or_default();
            let (loaded, prefix) = (field.take(), bits.take());
            found.criteria.extend(loaded.and_then(Field::criterion));
            match c_text(&find(expression, NFTA_EXPR_NAME).unwrap_or_default()).as_str() {
                "meta" => {
                    field = match number(NFTA_META_KEY) {
                        Some(libc::NFT_META_NFPROTO) => Some(Field::Family),
                        Some(libc::NFT_META_IIFNAME) => Some(Field::Input),
                        Some(libc::NFT_META_OIFNAME) => Some(Field::Output),
                        Some(libc::NFT_META_MARK) => Some(Field::Mark),
                        Some(libc::NFT_META_L4PROTO) => Some(Field::Protocol),
                        _ => None,
                    };
                }
                "payload" => {
                    field = match number(NFTA_PAYLOAD_BASE).zip(number(NFTA_PAYLOAD_OFFSET)) {
                        Some((libc::NFT_PAYLOAD_NETWORK_HEADER, 9)) => Some(Field::Protocol),
                        Some((libc::NFT_PAYLOAD_NETWORK_HEADER, 12)) => Some(Field::Source(Family::V4)),
                        // In IPv4, the one byte at this place is the TTL.
                        Some((libc::NFT_PAYLOAD_NETWORK_HEADER, 8))
                            if number(NFTA_PAYLOAD_LEN) != Some(1) =>
                        {
                            Some(Field::Source(Family::V6))
                        }
                        Some((libc::NFT_PAYLOAD_NETWORK_HEADER, 16)) => Some(Field::Destination(Family::V4)),
                        Some((libc::NFT_PAYLOAD_NETWORK_HEADER, 24)) => Some(Field::Destination(Family::V6)),
                        Some((libc::NFT_PAYLOAD_TRANSPORT_HEADER, 2)) => Some(Field::Port),
                        _ => None,
                    };
                }
                "bitwise" => {
                    let mask = bytes(NFTA_BITWISE_MASK);
                    bits = Some(mask.iter().map(|byte| byte.count_ones() as usize).sum());
                    field = loaded;
                    if loaded == Some(Field::ConnectionState) && mask == STATE_INVALID.to_ne_bytes() {
                        found.criteria.push(Criterion::OtherState);
                    }
                    if loaded == Some(Field::ConnectionStatus) {
                        found.status_mask = mask.try_into().map_or(0, u32::from_ne_bytes);
                    }
                }
                "cmp" => {
                    found.has_condition |= loaded != Some(Field::Family);
                    match (loaded, number(NFTA_CMP_OP)) {
                        (Some(field), Some(libc::NFT_CMP_EQ)) => {
                            found.add(field, &bytes(NFTA_CMP_DATA), prefix)
                        }
                        (Some(Field::Input), Some(libc::NFT_CMP_NEQ)) => {
                            found.spared_inputs.push(c_text(&bytes(NFTA_CMP_DATA)));
                        }
                        _ => {}
                    }
                }
                "range" => {
                    found.has_condition = true;
                    if loaded == Some(Field::Port)
                        && number(NFTA_RANGE_OP) == Some(NFT_RANGE_EQ)
                        && bytes(NFTA_RANGE_TO_DATA) != u16::MAX.to_be_bytes()
                    {
                        found.criteria.push(Criterion::Part);
                    }
                }
                "lookup" => {
                    found.has_condition = true;
                    found.is_opaque |= number(NFTA_LOOKUP_DREG) == Some(libc::NFT_REG_VERDICT);
                    if let Some(field @ (Field::Input | Field::Output | Field::Port)) = loaded
                        && number(NFTA_LOOKUP_FLAGS) != Some(libc::NFT_LOOKUP_F_INV)
                    {
                        found.sets.push((field, c_text(&raw(NFTA_LOOKUP_SET))));
                    }
                }
                "match" => found.add_extension(&c_text(&raw(NFTA_MATCH_NAME)), &raw(NFTA_MATCH_INFO)),
                // A target has the attributes of a match.
                "target" => match c_text(&raw(NFTA_MATCH_NAME)).as_str() {
                    "REJECT" => found.verdict = Verdict::Refuse,
                    "LOG" | "NFLOG" | "MARK" | "CONNMARK" | "TCPMSS" | "SET" => {}
                    _ => found.is_opaque = true,
                },
                "reject" => found.verdict = Verdict::Refuse,
                "queue" => found.is_opaque = true,
                "immediate" => {
                    let (verdict, is_goto) = read_verdict(&raw(NFTA_IMMEDIATE_DATA)).unwrap_or_default();
                    found.verdict = verdict;
                    found.is_opaque |= is_goto;
                }
                "ct" => {
                    found.has_native_conntrack = true;
                    field = match number(NFTA_CT_KEY) {
                        Some(libc::NFT_CT_STATUS) => Some(Field::ConnectionStatus),
                        Some(libc::NFT_CT_STATE) => Some(Field::ConnectionState),
                        _ => None,
                    };
                }
                "counter" | "log" => {}
                _ => found.has_condition = true,
            }
        }
        found
    }

    /// Notes a value that the rule matches. `prefix` is the number of bits in its mask.
    pub(super) fn add(&mut self, field: Field, value: &[u8], prefix: Option<usize>) {
        let prefix = prefix.unwrap_or(value.len() * 8);
        let octet = |at: usize| value.get(at).copied().unwrap_or(0);
        let network = |family| {
            let address: IpAddr = match family {
                Family::V4 => std::array::from_fn::<u8, 4, _>(octet).into(),
                Family::V6 => std::array::from_fn::<u8, 16, _>(octet).into(),
            };
            IpNet::new(address, prefix.try_into().ok()?).ok()
        };
        match field {
            Field::Family | Field::Mark | Field::ConnectionStatus | Field::ConnectionState => {}
            Field::Protocol => {
                let has_ports = [libc::IPPROTO_TCP, libc::IPPROTO_UDP].contains(&i32::from(octet(0)));
                self.criteria
                    .extend((!has_ports).then_some(Criterion::OtherState));
            }
            Field::Input => self.inputs.push(c_text(value)),
            Field::Output => self.outputs.push(c_text(value)),
            Field::Source(family) => self.source = network(family),
            Field::Destination(family) => self.destination = network(family),
            Field::Port => self.ports.extend(value.try_into().map(u16::from_be_bytes)),
        }
    }

    /// Reads a match of iptables (linux/netfilter/xt_tcpudp.h, xt_multiport.h and xt_comment.h).
    fn add_extension(&mut self, name: &str, info: &[u8]) {
        const DESTINATION_PORTS: u8 = 1;
        let port = |at: usize| Some(u16::from_ne_bytes(*info.get(2 * at..)?.first_chunk()?));
        let is_plain = |inversion_at: usize| info.get(inversion_at) == Some(&0);
        self.has_condition |= name != "comment";
        self.criteria.extend(plain_criterion(name, info));
        match (name, info) {
            ("conntrack", _) => {
                self.has_conntrack_match = true;
                self.criteria.extend(conntrack_criterion(info));
            }
            ("set" | "iprange" | "recent" | "geoip" | "mac", _) => self.criteria.push(Criterion::Source),
            ("rt", _) => self.criteria.push(Criterion::OtherState),
            ("mark" | "connmark", _) => self.criteria.push(Criterion::Mark),
            ("comment", _) => self.comment = Some(c_text(info)),
            ("tcp" | "udp", _) if port(2) == port(3) && is_plain(if name == "tcp" { 11 } else { 8 }) => {
                self.ports.extend(port(2));
            }
            ("multiport", [DESTINATION_PORTS, count, ..]) if is_plain(47) => {
                self.ports.extend((1..=usize::from(*count)).filter_map(port));
            }
            _ => {}
        }
    }
}

/// Places in `struct xt_conntrack_mtinfo3` (linux/netfilter/xt_conntrack.h).
const MATCH_FLAGS_AT: usize = 146;
const INVERT_FLAGS_AT: usize = 148;
const STATE_MASK_AT: usize = 150;

/// The criterion of a match of iptables that is known not to be negated. The places are those in linux/netfilter/xt_NAME.h.
fn plain_criterion(name: &str, info: &[u8]) -> Option<Criterion> {
    const ORIGINAL_PORT: u16 = 1 << 9;
    const RECENT_SET: u8 = 2;
    let byte = |at: usize| info.get(at).copied();
    let word = |at: usize| Some(u16::from_ne_bytes(*info.get(at..)?.first_chunk()?));
    let is_part = match name {
        // Of the two bits, one names the source and the other negates.
        "set" => return (byte(3)? & 0b11 == 0b10).then_some(Criterion::SourceList),
        "iprange" => return (byte(64)? & 0x11 == 0x01).then_some(Criterion::SourceList),
        "string" => byte(149)? & 1 == 0,
        "recent" => byte(8)? != RECENT_SET && byte(9)? == 0,
        "connlimit" | "hashlimit" => true,
        "conntrack" => word(MATCH_FLAGS_AT)? & !word(INVERT_FLAGS_AT)? & ORIGINAL_PORT != 0,
        // A range up to the last port may mean all of them, and has the ports of answers.
        "tcp" | "udp" => {
            word(4)? < word(6)? && word(6)? < u16::MAX && byte(if name == "tcp" { 11 } else { 8 })? == 0
        }
        "multiport" => {
            let has_range = info.get(32..47)?.contains(&1);
            has_range && byte(47)? == 0 && (1..16).all(|at| word(2 * at) != Some(u16::MAX))
        }
        _ => false,
    };
    is_part.then_some(Criterion::Part)
}

fn conntrack_criterion(info: &[u8]) -> Option<Criterion> {
    const STATE: u16 = 1;
    const ORIGINAL_ADDRESSES_AND_PORT: u16 = (1 << 2) | (1 << 3) | (1 << 9);
    const STATE_NEW: u16 = 1 << 3;
    let has = |at: usize, bits: u16| Some(u16::from_ne_bytes(*info.get(at..)?.first_chunk()?) & bits != 0);
    if has(MATCH_FLAGS_AT, ORIGINAL_ADDRESSES_AND_PORT)? {
        return Some(Criterion::Original);
    }
    let lacks_new = has(STATE_MASK_AT, STATE_NEW)? == has(INVERT_FLAGS_AT, STATE)?;
    (has(MATCH_FLAGS_AT, STATE)? && lacks_new).then_some(Criterion::OtherState)
}

/// The data of `-m conntrack --ctdir`.
fn direction_match(is_reply: bool) -> [u8; 168] {
    const DIRECTION: u16 = 1 << 12;
    let mut info = [0; 168];
    info[MATCH_FLAGS_AT..][..2].copy_from_slice(&DIRECTION.to_ne_bytes());
    if is_reply {
        info[INVERT_FLAGS_AT..][..2].copy_from_slice(&DIRECTION.to_ne_bytes());
    }
    info
}

/// Reads the value of an `immediate` expression, if it is a verdict, and whether that is `goto`.
fn read_verdict(value: &[u8]) -> Option<(Verdict, bool)> {
    let verdict = find(value, NFTA_DATA_VERDICT)?;
    let code = i32::from_be_bytes(find(&verdict, NFTA_VERDICT_CODE)?.try_into().ok()?);
    let verdict = match code {
        libc::NF_ACCEPT => Verdict::Accept,
        libc::NF_DROP => Verdict::Refuse,
        libc::NFT_RETURN => Verdict::Return,
        _ => Verdict::Jump(c_text(&find(&verdict, NFTA_VERDICT_CHAIN)?)),
    };
    Some((verdict, code == libc::NFT_GOTO))
}

/// The number of packets that the counter of a rule has seen.
pub(super) fn read_counter(expressions: &[u8]) -> Option<u64> {
    const NFTA_COUNTER_PACKETS: u16 = 2;
    attributes(expressions).into_iter().find_map(|(_, one)| {
        find(one, NFTA_EXPR_NAME).filter(|name| name == b"counter\0")?;
        let packets = find(&find(one, NFTA_EXPR_DATA)?, NFTA_COUNTER_PACKETS)?;
        Some(u64::from_be_bytes(packets.try_into().ok()?))
    })
}

/// Loads a verdict into the register of verdicts, which decides about the packet.
fn put_verdict(m: &mut Message, code: i32, chain: Option<&str>) {
    m.be32(NFTA_IMMEDIATE_DREG, libc::NFT_REG_VERDICT.cast_unsigned());
    m.nest(NFTA_IMMEDIATE_DATA, |m| {
        m.nest(NFTA_DATA_VERDICT, |m| {
            m.be32(NFTA_VERDICT_CODE, code.cast_unsigned());
            if let Some(chain) = chain {
                m.text(NFTA_VERDICT_CHAIN, chain);
            }
        });
    });
}
