//! Closed containers, the way of proxies to containers, and the shares of canaries, with the real kernel. Needs root.

use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use net::{Access, Protocol, TestLan, Wanted, inside};

use crate::bed::{
    Bed, ENCRYPTED, FAMILIES, PATIENCE, PORT, PUBLISHED, ask, ask_udp, ip, ip6, serve, serve_udp, udp_to,
    wanted,
};

/// Host, container, network. Container 3 is closed; 2 and 4 may reach it, and 5 and 6 may not.
const ALL: [(u8, u8, u32); 5] = [(1, 2, 1), (2, 3, 1), (2, 4, 1), (1, 5, 1), (2, 6, 1)];
/// How long a test waits for a packet that must not come.
const SILENCE: Duration = Duration::from_millis(100);

/// Attaches the containers of [`ALL`], and returns the namespace for the number of a container.
fn attach_all(bed: &Bed) -> impl Fn(u8) -> PathBuf + use<> {
    let spaces = ALL.map(|(host, container, _)| bed.attach(host, &format!("c{container}"), container));
    move |container| spaces[usize::from(container) - 2].clone()
}

/// The state of a host in which container 3 is closed to all but `clients`. Its virtual address leads only to it.
fn closed(host: u8, clients: &[u8]) -> Wanted {
    let mut wanted = wanted(host, 2, &ALL);
    // Groups differ only in their last bits, or only in their first.
    let (servers, allowed, others) = (1, 2, 2 | 1 << 127);
    for (ip, _) in FAMILIES {
        wanted.vips.insert(ip(100), (1, vec![ip(3)]));
        wanted
            .mapped_ports
            .extend([100, 3].map(|own| ((ip(own), Protocol::Tcp, 88), PORT)));
        wanted.access.closed.insert(ip(3));
        wanted.access.groups.extend([(ip(3), servers), (ip(5), others)]);
        (wanted.access.groups).extend(clients.iter().map(|client| (ip(*client), allowed)));
    }
    wanted.access.allowed = [(servers, servers), (allowed, servers)].into();
    wanted
}

#[test]
fn a_closed_container_takes_only_allowed_clients() {
    let mut bed = Bed::new(2);
    let space = attach_all(&bed);
    for container in [3, 5, 6] {
        serve(&space(container), "s");
        serve_udp(&space(container), "s");
    }
    let reaches = |client: u8, address: IpAddr| {
        let tcp = ask(&space(client), address, PORT).map_err(|e| e.kind());
        assert_eq!(
            tcp.is_ok(),
            tcp != Err(ErrorKind::ConnectionRefused),
            "{client} to {address}: {tcp:?}"
        );
        tcp.is_ok()
    };
    // Each of the two hosts refuses alone.
    for knows in [[true, true], [false, true], [true, false]] {
        for (host, knows) in (1..).zip(knows) {
            let mut wanted = closed(host, &[2, 4]);
            if !knows {
                wanted.access = Access::default();
            }
            bed.apply(host, &wanted);
        }
        for (ip, _) in FAMILIES {
            for to in [3, 100] {
                let found = [2, 4, 3, 5, 6].map(|client| reaches(client, ip(to)));
                assert_eq!(
                    found,
                    [true, true, true, false, !knows[1]],
                    "{} with {knows:?}",
                    ip(to)
                );
            }
        }
    }
    bed.apply(2, &closed(2, &[2, 4]));
    for (ip, host_ip) in FAMILIES {
        for (client, is_allowed) in [(2, true), (4, true), (5, false), (6, false)] {
            assert_eq!(
                ask(&space(client), ip(100), 88).is_ok(),
                is_allowed,
                "a mapped port"
            );
            let answered = inside(&space(client), || {
                let socket = udp_to(ip(3), if is_allowed { PATIENCE } else { SILENCE }).unwrap();
                socket.send_to(b"who", (ip(100), PORT)).unwrap();
                let ping = Command::new("/bin/busybox")
                    .args(["ping", "-c1", "-W1", &ip(3).to_string()])
                    .output();
                (socket.recv(&mut [0; 64]).is_ok(), ping.unwrap().status.success())
            });
            assert_eq!(
                answered.unwrap(),
                (is_allowed, is_allowed),
                "UDP and ICMP of {}",
                ip(client)
            );
        }
        for asked in [ask, ask_udp] {
            for other in [5, 6] {
                asked(&space(3), ip(other), PORT).expect("its own connections get answers");
            }
            for host in [1, 2] {
                asked(&bed.lan.namespace(3), host_ip(host), PUBLISHED).expect("published ports stay open");
                asked(&space(5), host_ip(host), PUBLISHED).expect("also for containers");
            }
        }
    }
    // A new daemon finds the elements, and the repair restores one that another program has removed.
    bed.planes[1] = bed.open(2);
    assert_eq!(bed.apply(2, &closed(2, &[2, 4])), 0);
    let mut open = closed(2, &[2, 4]);
    open.access.closed.remove(&ip(3));
    let other = bed.open(2);
    bed.runtime.block_on(other.apply(open)).unwrap();
    assert!(reaches(6, ip(3)));
    assert_eq!(bed.runtime.block_on(bed.planes[1].repair()).unwrap().changed, 1);
    assert!(!reaches(6, ip(3)));
    bed.end();
}

#[test]
fn a_new_rule_ends_open_connections_in_both_directions() {
    let bed = Bed::new(2);
    let space = attach_all(&bed);
    let listener = inside(&space(3), || TcpListener::bind(("::", PORT)).unwrap()).unwrap();
    for host in [1, 2] {
        bed.apply(host, &closed(host, &[2, 4, 5, 6]));
    }
    let mut connections = Vec::new();
    for (client, stays) in [(2, true), (4, true), (5, false), (6, false)] {
        for to in [ip(3), ip6(3), ip(100), ip6(100)] {
            for server_speaks in [false, true] {
                let connect = || TcpStream::connect_timeout(&(to, PORT).into(), PATIENCE).unwrap();
                let ends = (
                    inside(&space(client), connect).unwrap(),
                    listener.accept().unwrap().0,
                );
                let ends = if server_speaks { (ends.1, ends.0) } else { ends };
                connections.push((format!("{client} to {to}, {server_speaks}"), stays, ends));
            }
        }
    }
    for host in [1, 2] {
        bed.apply(host, &closed(host, &[2, 4]));
    }
    for (what, stays, (mut speaker, mut hearer)) in connections {
        speaker.write_all(b"x").unwrap();
        if stays {
            hearer.set_read_timeout(Some(PATIENCE)).unwrap();
            hearer.read_exact(&mut [0]).expect(&what);
        } else {
            speaker.set_read_timeout(Some(PATIENCE)).unwrap();
            let told = speaker.read(&mut [0]).map_err(|e| e.kind());
            assert_eq!(told, Err(ErrorKind::ConnectionReset), "{what}");
            hearer.set_nonblocking(true).unwrap();
            assert!(hearer.read_exact(&mut [0]).is_err(), "{what}: the data arrived");
        }
    }
    bed.end();
}

#[test]
fn programs_in_a_dataplane_reach_routed_containers_and_hosts() {
    let bed = Bed::new(2);
    // Container 3 is in an internal network and closed, 4 in an encrypted one, and 6 is not routed.
    let all = [(1, 2, 1), (2, 3, 2), (2, 4, ENCRYPTED), (2, 6, 2)];
    let stranger = bed.attach(1, "c2", 2);
    for container in [3, 4, 6] {
        serve(
            &bed.attach_in(2, &format!("c{container}"), &[ip(container)], container != 4),
            "s",
        );
    }
    let key = |host: u8| {
        bed.runtime
            .block_on(bed.planes[usize::from(host) - 1].key())
            .unwrap()
    };
    for host in [1, 2] {
        let mut wanted = wanted(host, 2, &all);
        (wanted.ports, wanted.published) = Default::default();
        wanted.overlay.keys = [1, 2].map(|host| (TestLan::address(host), key(host))).into();
        wanted.access.proxy_hosts.clone_from(&wanted.overlay.hosts);
        if let Some(endpoint) = wanted.endpoints.get_mut(&ip(3)) {
            endpoint.internal = true;
            wanted.access.closed.insert(ip(3));
            wanted.access.routed = [3, 4].map(|n| Ipv4Addr::new(10, 7, 0, n)).into();
        }
        bed.apply(host, &wanted);
    }
    let [far, near] = [0, 1].map(|at| bed.planes[at].namespace());
    let of_first = format!("s {}", TestLan::address(1));
    for container in [3, 4] {
        assert_eq!(ask(&far, ip(container), PORT).unwrap(), of_first);
        assert!(ask(&near, ip(container), PORT).unwrap().starts_with("s 169.254."));
        assert!(
            ask(&stranger, ip(container), PORT).is_err(),
            "a container gains nothing"
        );
    }
    assert!(ask(&far, ip(6), PORT).is_err(), "it is not routed");
    // Programs of the hosts stand for containers in the networks of the hosts, and for the sockets of the proxy.
    (1..=3).for_each(|host| serve(&bed.lan.namespace(host), "s"));
    assert_eq!(ask(&far, TestLan::address(2), PORT).unwrap(), of_first);
    ask(&far, bed.planes[0].host_address(), PORT).unwrap();
    assert!(
        ask(&far, TestLan::address(3), PORT).is_err(),
        "it is no host of the cluster"
    );
    for (_, host_ip) in FAMILIES {
        ask(&stranger, host_ip(1), PORT).unwrap();
        ask(&stranger, host_ip(2), PORT).unwrap();
    }
    bed.end();
}

#[test]
fn canaries_get_their_share_of_virtual_addresses_and_ports() {
    let bed = Bed::new(1);
    let all = [(1, 2, 1), (1, 3, 1), (1, 4, 1)];
    let client = bed.attach(1, "client", 2);
    serve(&bed.attach(1, "old", 3), "old");
    serve(&bed.attach(1, "new", 4), "new");
    let mut wanted = wanted(1, 1, &all);
    wanted.vips.insert(ip(100), (1, vec![ip(3), ip(4)]));
    (wanted.ports).insert((Protocol::Tcp, PUBLISHED), vec![(ip(3), PORT), (ip(4), PORT)]);
    // The ranges of 300 connections are six standard deviations wide on each side.
    for (share, range) in [(Some(15), 8..=82), (Some(0), 0..=0), (None, 98..=202)] {
        wanted.canaries = share.map(|share| (ip(4), share)).into_iter().collect();
        bed.apply(1, &wanted);
        for (to, port) in [(ip(100), PORT), (TestLan::address(1).into(), PUBLISHED)] {
            let is_new = |_: &u32| ask(&client, to, port).unwrap().starts_with("new");
            let new = (0..300).filter(is_new).count();
            assert!(range.contains(&new), "{new} of 300 to {to} with {share:?}");
        }
    }
    bed.end();
}

#[test]
fn a_narrowed_port_leads_only_to_its_listeners() {
    let bed = Bed::new(1);
    let client = bed.attach(1, "client", 2);
    serve(&bed.attach(1, "old", 3), "old");
    serve(&bed.attach(1, "new", 4), "new");
    let mut wanted = wanted(1, 1, &[(1, 2, 1), (1, 3, 1), (1, 4, 1)]);
    for (ip, _) in FAMILIES {
        wanted.vips.insert(ip(100), (1, vec![ip(3), ip(4)]));
        wanted.narrowed_ports = [
            ((ip(100), Protocol::Tcp, PORT), vec![(ip(3), PORT)]),
            ((ip(100), Protocol::Udp, PORT), vec![(ip(4), PORT)]),
            ((ip(100), Protocol::Tcp, 88), vec![(ip(3), PORT), (ip(4), PORT)]),
        ]
        .into();
        let new = |port| {
            (0..40)
                .filter(|_| ask(&client, ip(100), port).unwrap().starts_with("new"))
                .count()
        };
        bed.apply(1, &wanted);
        assert_eq!(new(PORT), 0);
        assert!((1..40).contains(&new(88)));
        wanted.narrowed_ports.clear();
        bed.apply(1, &wanted);
        assert!((1..40).contains(&new(PORT)));
    }
    bed.end();
}
