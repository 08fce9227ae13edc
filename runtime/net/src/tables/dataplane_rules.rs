//! The nftables rules in the dataplane's namespace: load balancing, isolation of networks, and connections to addresses
//! outside the cluster.
//!
//! Every packet between containers of two hosts passes each hook four times for one round trip, and each rule up to the one
//! that accepts it. So there are few hooks, and packets of established connections are accepted first.

use std::net::{IpAddr, Ipv4Addr};

use super::TABLE;
use super::expressions::{
    ORIGINAL, REPLY, Refusal, TCP, UDP, after_address, comes_from, comes_over, destination, destination_port,
    filter_hook, has_protocol, interface_name, is, is_established, is_for_udp_port, is_for_udp_port_in,
    is_in, is_not, is_not_in, is_stray_segment, leaves_by, load, look_up, mark, meta, nat_hook, protocol,
    refuse, reset, source,
};
use super::policy_rules;
use super::sets::{
    self, CHOSEN_PORT, ENDPOINTS, FACE, INTERNAL, LISTENERS, MAPPED, MEMBERS, METADATA, NARROWED, NETS, OPEN,
    OUTSIDE, PORTS, PROXY_HOSTS, PUBLISHED, ROUTED, SECRET, SELVES, SUBNETS, UNMASQUERADED, VIPS,
};
use super::slots::{SINGLE_MAX, SLOTS_MAX};
use crate::family::{Family, octets};
use crate::overlay_path::{OverlayPath, TRIAL_PORT, VXLAN_PORT, WIREGUARD_PORT, gateway_of};
use crate::sys::nft::{Batch, Expression, R1, W0, W1, W2, W3, W4};

/// The TCP port of the metadata services of clouds.
const METADATA_PORT: u16 = 80;

/// Chain that rewrites destination addresses.
const DESTINATION: &str = "pre";
/// Chain that rewrites source addresses.
const SOURCE: &str = "post";
/// Chain for forwarded packets, which are the packets of containers.
const FORWARDED: &str = "fwd";
/// Chain for packets to the dataplane itself: packets of clients to the proxy.
const TO_DATAPLANE: &str = "in";
/// Chain for packets from the dataplane itself: packets that the proxies send.
const FROM_DATAPLANE: &str = "own";
/// Chain that checks the source addresses of containers (IPv6 only).
const OWN_ADDRESS: &str = "own-address";
/// Chain that chooses a random slot for a new connection (see [`super::slots`]).
const CHOOSE_SLOT: &str = "slot";
/// Chain for new connections to virtual addresses.
const TO_VIP: &str = "vip";
/// Chain for those of them whose port changes too.
const TO_MAPPED: &str = "vip-port";
/// Chain for those of them whose port only some backends serve.
const TO_NARROWED: &str = "vip-narrowed";
/// Chain for new connections to published ports.
const TO_PORT: &str = "published";
/// Chain for packets of connections whose other end cannot be reached any more.
const UNREACHABLE: &str = "gone";

/// Chain for packets that come from other hosts over a path.
const fn arrival_chain(path: OverlayPath) -> &'static str {
    match path {
        OverlayPath::Plain => "arrive",
        OverlayPath::Encrypted => "arrive-encrypted",
    }
}

/// The addresses of the dataplane itself in one family.
#[derive(Clone, Copy)]
pub(crate) struct DataplaneAddresses {
    /// The address of the host on the link between the host and the dataplane.
    pub(crate) host: IpAddr,
    /// The dataplane's own address on that link. The host sends connections to published ports to this address.
    pub(crate) own: IpAddr,
    /// The source address that a container sees if it connects to itself through a virtual address.
    pub(crate) gateway: IpAddr,
}

/// Creates the dataplane's table of a family. `uplink` is the interface to the host.
pub(crate) fn dataplane_rules(uplink: &str, addresses: DataplaneAddresses, blocked: &[IpAddr]) -> Batch {
    let family = Family::of(addresses.own);
    let mut b = Batch::new(family, TABLE);
    b.create_table();
    sets::declare(&mut b, &sets::shapes(family));
    check_source_addresses(&mut b, family, uplink);
    b.base_chain(DESTINATION, &nat_hook(libc::NF_INET_PRE_ROUTING));
    b.base_chain(SOURCE, &nat_hook(libc::NF_INET_POST_ROUTING));
    protect_proxies(&mut b, uplink, addresses.host);
    drop_stray_segments(&mut b, TO_DATAPLANE);
    b.base_chain(FORWARDED, &filter_hook(libc::NF_INET_FORWARD, 0));
    choose_slot(&mut b);
    balance_narrowed_ports(&mut b, family);
    balance_addresses(&mut b, family);
    balance_ports(&mut b, family, addresses.own);
    rewrite_sources(&mut b, family, uplink, addresses);
    filter_forwarded(&mut b, family, uplink, addresses, blocked);
    b
}

/// The rule continues only if a container of this host sent the packet.
fn comes_from_container(uplink: &str) -> Vec<Expression> {
    let not_over = |path: OverlayPath| {
        [
            meta(libc::NFT_META_IIF, W0),
            is_not(W0, &path.index().to_ne_bytes()),
        ]
    };
    [
        meta(libc::NFT_META_IIFNAME, R1),
        is_not(R1, &interface_name(uplink)),
    ]
    .into_iter()
    .chain(OverlayPath::ALL.into_iter().flat_map(not_over))
    .collect()
}

/// The rule continues only if the source is a container, and loads the number of its network into the first word.
///
/// A rule with this must stand before the rules for all other packets, because older kernels (6.1 among them) cannot ask
/// whether a key is missing in a map.
fn source_is_container(family: Family) -> [Expression; 2] {
    [source(family, W0), look_up(NETS, W0, W0)]
}

/// Loads the mark of the connection: zero, or what [`remember_host`] stored.
const fn connection_mark(to: u32) -> Expression {
    Expression::Connection {
        key: libc::NFT_CT_MARK,
        to,
    }
}

/// Stores the address of the host that sent this packet in the mark of the connection, so that [`answer_through_host`] can send
/// the answers back to it.
const fn remember_host() -> [Expression; 2] {
    // The last four bytes of the source MAC address, which `overlay_path::mac_of` made from the host's address.
    const HOST_IN_ETHERNET_HEADER: u32 = 8;
    [
        Expression::Payload {
            base: libc::NFT_PAYLOAD_LL_HEADER,
            offset: HOST_IN_ETHERNET_HEADER,
            len: 4,
            to: W0,
        },
        Expression::SetConnectionMark { from: W0 },
    ]
}

/// The rule continues only for packets of one direction of a connection.
fn has_direction(direction: u8) -> [Expression; 2] {
    [
        Expression::Connection {
            key: libc::NFT_CT_DIRECTION,
            to: W0,
        },
        is(W0, &[direction]),
    ]
}

/// Drops packets that a container sends from an address that is not its own.
///
/// For IPv4 the interfaces do this (`rp_filter`). The kernel has no such setting for IPv6.
fn check_source_addresses(b: &mut Batch, family: Family, uplink: &str) {
    if family == Family::V4 {
        return;
    }
    // After connections are tracked (-200), before addresses are rewritten (-100).
    let hook = filter_hook(libc::NF_INET_PRE_ROUTING, -150);
    b.base_chain(OWN_ADDRESS, &hook);
    let is_foreign = [
        Expression::ReversePathInterface { to: W0 },
        is(W0, &[0; 4]),
        Expression::Drop,
    ];
    b.rule(
        OWN_ADDRESS,
        &[&comes_from_container(uplink)[..], &is_foreign].concat(),
    );
}

/// Protects the proxies for the PROXY protocol and for routes, the only programs that use the dataplane's own addresses.
///
/// Only connections that come through the host may reach a proxy: a container could otherwise reach networks of which it is
/// no member. And the connections of a proxy lead only to containers, and to hosts for the containers in their networks: if a
/// container has no route, its address is not looked for outside.
fn protect_proxies(b: &mut Batch, uplink: &str, host: IpAddr) {
    let family = Family::of(host);
    let new_connection = [&has_direction(ORIGINAL)[..], &[reset()]].concat();
    b.base_chain(TO_DATAPLANE, &filter_hook(libc::NF_INET_LOCAL_IN, 0));
    let not_from_host = [
        meta(libc::NFT_META_IIFNAME, R1),
        is_not(R1, &interface_name(uplink)),
        is_not(R1, &interface_name("lo")),
    ];
    // TCP itself refuses the trials of other hosts. The reset of a rule would not find the device of a link-local address.
    let no_trial = [destination_port(W0), is_not(W0, &TRIAL_PORT.to_be_bytes())];
    let is_tcp = has_protocol(TCP);
    b.rule(
        TO_DATAPLANE,
        &[&not_from_host[..], &is_tcp, &no_trial, &new_connection].concat(),
    );
    b.base_chain(FROM_DATAPLANE, &filter_hook(libc::NF_INET_LOCAL_OUT, 0));
    let not_to_host = [
        destination(family, W0),
        is_not(W0, &octets(host)),
        is_not_in(PROXY_HOSTS, W0),
    ];
    b.rule(
        FROM_DATAPLANE,
        &[&leaves_by(uplink)[..], &not_to_host, &is_tcp, &new_connection].concat(),
    );
}

/// Drops the segments of [`is_stray_segment`]. Both directions of each connection pass the dataplane, so no valid segment is
/// among them.
fn drop_stray_segments(b: &mut Batch, chain: &'static str) {
    b.rule(chain, &[&is_stray_segment()[..], &[Expression::Drop]].concat());
}

/// Adds the chain that replaces the number of slots, which is the packet's mark, by the number of a random slot.
///
/// There is one rule for each possible number of slots. They stand apart from the rules that look up a slot, because a set
/// changes more slowly the more rules use it.
fn choose_slot(b: &mut Batch) {
    b.chain(CHOOSE_SLOT);
    for slots in (1..=SINGLE_MAX).chain([SLOTS_MAX]) {
        let below = u32::try_from(slots).unwrap_or(u32::MAX);
        let slot = match below {
            1 => load(&[0; 4], W0),
            below => Expression::Random { below, to: W0 },
        };
        b.rule(
            CHOOSE_SLOT,
            &[
                mark(W0),
                is(W0, &below.to_ne_bytes()),
                slot,
                Expression::SetMark { from: W0 },
                Expression::Return,
            ],
        );
    }
}

/// Adds the rules that send a connection to the backend of a random slot. `to_backend` expects the number of the slot
/// in the register `slot`.
///
/// If the number of slots changed a moment ago, the slot may not exist any more. Then the second rule uses the first slot. The
/// mark is removed again, because the host may have routes for packets with certain marks.
fn lead_to_slot(b: &mut Batch, chain: &'static str, slot: u32, to_backend: &[Expression]) {
    b.rule(chain, &[Expression::Jump(CHOOSE_SLOT)]);
    let remove_mark = [load(&[0; 4], W0), Expression::SetMark { from: W0 }];
    b.rule(chain, &[&[mark(slot)][..], &remove_mark, to_backend].concat());
    b.rule(chain, &[&[load(&[0; 4], slot)][..], to_backend].concat());
}

/// Adds the rules for the ports of virtual addresses that only some backends serve. If the slots of a port have just been
/// removed, the packet goes on to the rules for the whole address.
fn balance_narrowed_ports(b: &mut Batch, family: Family) {
    let port = after_address(family, W0);
    let key = [
        destination(family, W0),
        protocol(port),
        destination_port(port + 1),
    ];
    let is_narrowed = [
        look_up(NARROWED, W0, W0),
        Expression::SetMark { from: W0 },
        Expression::Jump(TO_NARROWED),
    ];
    b.chain(TO_NARROWED);
    b.rule(DESTINATION, &[key.clone(), is_narrowed].concat());
    let to_backend = [
        look_up(LISTENERS, W0, R1),
        Expression::DestinationNat {
            family,
            address: W0,
            port: Some(port),
        },
    ];
    lead_to_slot(b, TO_NARROWED, port + 2, &[&key[..], &to_backend].concat());
}

/// Adds the rules that send new connections to virtual addresses to their backends.
///
/// A virtual address without a backend refuses connections at once, as a closed port does. This happens before the packet is
/// routed, because no route leads to the address.
fn balance_addresses(b: &mut Batch, family: Family) {
    b.chain(TO_VIP);
    b.rule(
        DESTINATION,
        &[
            destination(family, W0),
            look_up(VIPS, W0, W4),
            Expression::SetMark { from: W4 },
            Expression::Jump(TO_VIP),
        ],
    );
    let to_backend = [
        destination(family, W0),
        look_up(ENDPOINTS, W0, R1),
        Expression::DestinationNat {
            family,
            address: R1,
            port: None,
        },
    ];
    balance_mapped_ports(b, family);
    lead_to_slot(b, TO_VIP, after_address(family, W0), &to_backend);
    b.rule(TO_VIP, &[&has_protocol(TCP)[..], &[reset()]].concat());
    b.rule(TO_VIP, &[refuse(family, Refusal::NoPort)]);
}

/// Adds the rules for the ports of virtual addresses whose backends listen at another port. Without a backend, the packet returns
/// to [`TO_VIP`], which refuses it.
fn balance_mapped_ports(b: &mut Batch, family: Family) {
    // The backend and its port stand behind the longest key, which has six words.
    let (second, backend) = (after_address(family, W0), W0 + 8);
    let port = after_address(family, backend);
    let is_mapped = [
        destination(family, W0),
        protocol(second),
        destination_port(second + 1),
        look_up(MAPPED, W0, port),
    ];
    b.chain(TO_MAPPED);
    b.rule(TO_VIP, &[&is_mapped[..], &[Expression::Jump(TO_MAPPED)]].concat());
    let find_backend = [destination(family, W0), look_up(ENDPOINTS, W0, backend)];
    let find_port = [
        protocol(port),
        destination_port(port + 1),
        look_up(MAPPED, backend, port),
    ];
    let rewrite = Expression::DestinationNat {
        family,
        address: backend,
        port: Some(port),
    };
    lead_to_slot(
        b,
        TO_MAPPED,
        second,
        &[&find_backend[..], &find_port, &[rewrite]].concat(),
    );
}

/// Adds the rules that send new connections to published ports to their backends. The host has sent them to the
/// dataplane's `own` address.
fn balance_ports(b: &mut Batch, family: Family, own: IpAddr) {
    let is_for_dataplane = [destination(family, W0), is(W0, &octets(own))];
    b.chain(TO_PORT);
    let is_open = [
        protocol(W0),
        destination_port(W1),
        look_up(OPEN, W0, W4),
        Expression::SetMark { from: W4 },
        Expression::Jump(TO_PORT),
    ];
    b.rule(DESTINATION, &[&is_for_dataplane[..], &is_open].concat());
    let to_backend = [
        protocol(W0),
        destination_port(W1),
        look_up(PORTS, W0, R1),
        Expression::DestinationNat {
            family,
            address: W0,
            port: Some(after_address(family, W0)),
        },
    ];
    lead_to_slot(b, TO_PORT, W2, &to_backend);
    // Refuse UDP packets to a port without a backend before the kernel tracks their flow. A tracked flow would lead here as
    // long as the client sends, even if the port has a backend by then. No program here receives UDP.
    b.rule(
        DESTINATION,
        &[
            &is_for_dataplane[..],
            &has_protocol(UDP),
            &[refuse(family, Refusal::NoPort)],
        ]
        .concat(),
    );
}

/// Adds the rules that rewrite source addresses to which the receiver could not send answers.
fn rewrite_sources(b: &mut Batch, family: Family, uplink: &str, addresses: DataplaneAddresses) {
    // The connections of proxies to other hosts get the address of this host. The dataplane's own address is the same on every
    // host.
    for path in OverlayPath::ALL {
        b.rule(
            SOURCE,
            &[
                meta(libc::NFT_META_OIF, W0),
                is(W0, &path.index().to_ne_bytes()),
                source(family, W0),
                is(W0, &octets(addresses.own)),
                load(&octets(family.unspecified()), W0),
                look_up(FACE, W0, R1),
                Expression::SourceNat { family, address: R1 },
            ],
        );
    }
    // A container that reaches itself through a virtual address must see another source than its own.
    b.rule(
        SOURCE,
        &[
            source(family, W0),
            destination(family, after_address(family, W0)),
            is_in(SELVES, W0),
            load(&octets(addresses.gateway), R1),
            Expression::SourceNat { family, address: R1 },
        ],
    );
    // The host replaces the dataplane's address by its own, and leaves all other addresses unchanged.
    let masquerade = [
        source(family, W0),
        is_not_in(UNMASQUERADED, W0),
        Expression::Masquerade,
    ];
    b.rule(SOURCE, &[&leaves_by(uplink)[..], &masquerade].concat());
}

/// Adds the rules that decide which packets of containers are forwarded. The order of the rules matters.
fn filter_forwarded(
    b: &mut Batch,
    family: Family,
    uplink: &str,
    addresses: DataplaneAddresses,
    blocked: &[IpAddr],
) {
    check_arrivals(b, family);
    policy_rules::refuse_forbidden(b, FORWARDED, family);
    let stays_inside = [
        meta(libc::NFT_META_OIFNAME, R1),
        is_not(R1, &interface_name(uplink)),
    ];
    b.rule(
        FORWARDED,
        &[&stays_inside[..], &is_established(), &[Expression::Accept]].concat(),
    );
    drop_stray_segments(b, FORWARDED);
    answer_through_host(b, family, uplink);
    // Answers to the host itself. The address of the host is the same on all hosts, so this comes after the answers to others.
    let to_host = [destination(family, W0), is(W0, &octets(addresses.host))];
    b.rule(
        FORWARDED,
        &[
            &leaves_by(uplink)[..],
            &to_host,
            &is_established(),
            &[Expression::Accept],
        ]
        .concat(),
    );
    end_unreachable_connections(b, family, uplink);
    b.rule(
        FORWARDED,
        &[&is_established()[..], &[Expression::Accept]].concat(),
    );
    accept_from_host(b, family, uplink, addresses);
    filter_way_out(b, family, uplink, addresses.host, blocked);
    policy_rules::drop_untracked(b, FORWARDED, family);
    filter_between_containers(b, family);
}

/// Accepts new connections that come through the host: those to published ports, and those of the host itself to the addresses
/// of its containers. Other machines may have a route to these addresses through the host, but they reach only published ports.
fn accept_from_host(b: &mut Batch, family: Family, uplink: &str, addresses: DataplaneAddresses) {
    let comes = comes_from(uplink);
    let to_port = [
        Expression::OriginalDestination { to: W0 },
        is(W0, &octets(addresses.own)),
        Expression::Accept,
    ];
    b.rule(FORWARDED, &[&comes[..], &to_port].concat());
    let from_host = [
        source(family, W0),
        is(W0, &octets(addresses.host)),
        Expression::Accept,
    ];
    b.rule(FORWARDED, &[&comes[..], &from_host].concat());
    b.rule(
        FORWARDED,
        &[&comes[..], &[refuse(family, Refusal::Prohibited)]].concat(),
    );
}

/// Checks packets from other hosts before any other rule accepts them.
///
/// A packet for a container of an encrypted network is dropped and counted if it came over the plain path. And if a client of a
/// published port now comes through another host than before, its answers go through that host.
fn check_arrivals(b: &mut Batch, family: Family) {
    for path in OverlayPath::ALL {
        let chain = arrival_chain(path);
        b.chain(chain);
        if path == OverlayPath::Plain {
            b.rule(
                chain,
                &[
                    destination(family, W0),
                    is_in(SECRET, W0),
                    Expression::Counter,
                    Expression::Drop,
                ],
            );
        }
        b.rule(chain, &[connection_mark(W0), is(W0, &[0; 4]), Expression::Return]);
        b.rule(
            chain,
            &[&source_is_container(family)[..], &[Expression::Return]].concat(),
        );
        b.rule(chain, &remember_host());
        b.rule(
            FORWARDED,
            &[&comes_over(path)[..], &[Expression::Jump(chain)]].concat(),
        );
    }
}

/// Adds the rules for clients of a published port that connected through another host. The answers to these clients go
/// back through that host.
///
/// The other host rewrites the addresses, so it gets an unchanged copy of the packet. The packet itself, which would leave this
/// host, is dropped.
fn answer_through_host(b: &mut Batch, family: Family, uplink: &str) {
    let is_answer = [
        &[connection_mark(W0), is_not(W0, &[0; 4])][..],
        &has_direction(REPLY),
        &[source(family, W0)],
    ]
    .concat();
    for path in OverlayPath::ALL {
        let has_path = match path {
            OverlayPath::Plain => is_not_in(SECRET, W0),
            OverlayPath::Encrypted => is_in(SECRET, W0),
        };
        // The address that stands for the host as a gateway.
        let gateway = match family {
            Family::V4 => vec![connection_mark(W0)],
            Family::V6 => vec![
                load(&gateway_of(Ipv4Addr::UNSPECIFIED).octets(), W0),
                connection_mark(W3),
            ],
        };
        let send_copy = [
            load(&path.index().to_ne_bytes(), W4),
            Expression::Copy {
                gateway: W0,
                device: W4,
            },
            Expression::Drop,
        ];
        b.rule(
            FORWARDED,
            &[
                &leaves_by(uplink)[..],
                &comes_from_container(uplink),
                &is_answer,
                &[has_path],
                &gateway,
                &send_copy,
            ]
            .concat(),
        );
    }
}

/// The rule continues only if the address that `load_address` loads means a network of containers to the sender.
fn is_for_network(family: Family, load_address: impl Fn(u32) -> Expression) -> [Expression; 5] {
    [
        load_address(W0),
        is_in(SUBNETS, W0),
        source(family, W0),
        load_address(after_address(family, W0)),
        is_not_in(OUTSIDE, W0),
    ]
}

/// Ends connections to containers that have no route any more, for example because their host was lost.
///
/// Their packets must not leave the cluster, and the sender is told at once, because it would otherwise wait for minutes. If
/// the container still exists, only its route is missing for a moment, so its connection is not reset and can continue.
fn end_unreachable_connections(b: &mut Batch, family: Family, uplink: &str) {
    b.chain(UNREACHABLE);
    b.rule(
        UNREACHABLE,
        &[
            destination(family, W0),
            look_up(NETS, W0, W0),
            refuse(family, Refusal::NoHost),
        ],
    );
    b.rule(
        UNREACHABLE,
        &[&has_protocol(TCP)[..], &is_established(), &[reset()]].concat(),
    );
    b.rule(UNREACHABLE, &[refuse(family, Refusal::NoHost)]);
    // Packets of an encrypted network never leave unencrypted, even if their connection is established.
    b.rule(
        FORWARDED,
        &[
            &leaves_by(uplink)[..],
            &[source(family, W0), is_in(SECRET, W0)],
            &is_for_network(family, |to| destination(family, to)),
            &[Expression::Counter, Expression::Jump(UNREACHABLE)],
        ]
        .concat(),
    );
    // A packet that came in for a published port does not go out again if its container has no route.
    b.rule(
        FORWARDED,
        &[
            &comes_from(uplink)[..],
            &leaves_by(uplink),
            &[Expression::Jump(UNREACHABLE)],
        ]
        .concat(),
    );
    let to_network = [
        &is_for_network(family, |to| Expression::OriginalDestination { to })[..],
        &[Expression::Jump(UNREACHABLE)],
    ]
    .concat();
    b.rule(
        FORWARDED,
        &[&leaves_by(uplink)[..], &is_established(), &to_network].concat(),
    );
}

/// Adds the rules that decide which new connections of containers may go through the uplink to addresses outside the
/// container networks.
fn filter_way_out(b: &mut Batch, family: Family, uplink: &str, host: IpAddr, blocked: &[IpAddr]) {
    let leaves = leaves_by(uplink);
    b.rule(
        FORWARDED,
        &[
            &leaves[..],
            &[
                source(family, W0),
                is_in(INTERNAL, W0),
                refuse(family, Refusal::Prohibited),
            ],
        ]
        .concat(),
    );
    // Packets for a network stay inside the cluster, although the outside world may use the same addresses.
    b.rule(
        FORWARDED,
        &[
            &leaves[..],
            &is_for_network(family, |to| destination(family, to)),
            &[refuse(family, Refusal::NoHost)],
        ]
        .concat(),
    );
    // Containers cannot pretend to be hosts. These rules stand before each rule that accepts a destination.
    for is_for_hosts in [
        is_for_udp_port(VXLAN_PORT),
        is_for_udp_port(WIREGUARD_PORT),
        is_for_udp_port_in(CHOSEN_PORT),
    ] {
        b.rule(
            FORWARDED,
            &[&leaves[..], &is_for_hosts, &[Expression::Drop]].concat(),
        );
    }
    // Packets from other hosts do not leave here, and do not reach this host.
    for path in OverlayPath::ALL {
        b.rule(
            FORWARDED,
            &[&leaves[..], &comes_over(path), &[Expression::Drop]].concat(),
        );
    }
    let is_granted = [
        destination_port(W0),
        is(W0, &METADATA_PORT.to_be_bytes()),
        source(family, W0),
        destination(family, after_address(family, W0)),
        is_in(METADATA, W0),
        Expression::Accept,
    ];
    b.rule(
        FORWARDED,
        &[&leaves[..], &has_protocol(TCP), &is_granted].concat(),
    );
    if family == Family::V4 {
        protect_link_local(b, uplink, host);
    }
    for &address in blocked {
        if address.is_ipv4() == (family == Family::V4) {
            let refused = [
                destination(family, W0),
                is(W0, &octets(address)),
                refuse(family, Refusal::Prohibited),
            ];
            b.rule(FORWARDED, &[&leaves[..], &refused].concat());
        }
    }
    b.rule(FORWARDED, &[&leaves[..], &[Expression::Accept]].concat());
}

/// Adds the rules that let containers reach only one link-local address (RFC 3927): the address of their host. Other
/// link-local services are only for the host, for example the metadata service of a cloud at 169.254.169.254, which
/// gives keys to the host.
fn protect_link_local(b: &mut Batch, uplink: &str, host: IpAddr) {
    let [name, leaves] = leaves_by(uplink);
    let to = [name, leaves, destination(Family::V4, W0)];
    let is_host = [is(W0, &octets(host)), Expression::Accept];
    b.rule(FORWARDED, &[&to[..], &is_host].concat());
    let is_link_local = [
        Expression::Mask {
            register: W0,
            mask: [255, 255, 0, 0],
        },
        is(W0, &[169, 254, 0, 0]),
        refuse(Family::V4, Refusal::Prohibited),
    ];
    b.rule(FORWARDED, &[&to[..], &is_link_local].concat());
}

/// Accepts new connections between containers of the same network, from clients that other hosts send to published ports, and
/// from the proxies of other hosts. All others are refused.
fn filter_between_containers(b: &mut Batch, family: Family) {
    let same_network = [destination(family, W1), is_in(MEMBERS, W0), Expression::Accept];
    b.rule(
        FORWARDED,
        &[&source_is_container(family)[..], &same_network].concat(),
    );
    b.rule(
        FORWARDED,
        &[
            &source_is_container(family)[..],
            &[refuse(family, Refusal::Prohibited)],
        ]
        .concat(),
    );
    let after_address = after_address(family, W0);
    let is_published = vec![
        destination(family, W0),
        protocol(after_address),
        destination_port(after_address + 1),
        is_in(PUBLISHED, W0),
    ];
    let mut is_routed = vec![
        destination(family, W0),
        is_in(ROUTED, W0),
        source(family, W0),
        is_in(PROXY_HOSTS, W0),
    ];
    is_routed.extend(has_protocol(TCP));
    for is_open in [is_published, is_routed] {
        for path in OverlayPath::ALL {
            b.rule(
                FORWARDED,
                &[
                    &comes_over(path)[..],
                    &is_open,
                    &remember_host(),
                    &[Expression::Accept],
                ]
                .concat(),
            );
        }
    }
    b.rule(FORWARDED, &[refuse(family, Refusal::Prohibited)]);
}
