//! Dataplanes of several hosts with the real kernel: containers and published ports are reached from other hosts. Needs root.
#![allow(
    clippy::unwrap_used,
    reason = "a test stops where something is not as it should be"
)]

use crate::bed;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bed::{
    Bed, ENCRYPTED, FAMILIES, PORT, PUBLISHED, ask, ask_udp, ip, ip6, serve, serve_udp, subnet, udp_to,
    wanted,
};
use net::{
    Endpoint, EndpointAddress, EndpointConfig, Overlay, Probe, Protocol, TestLan, Wanted, capture, inside,
};

#[test]
fn containers_reach_their_networks_on_other_hosts_and_see_the_real_clients() {
    let mut bed = Bed::new(3);
    // Host, container, network.
    let all = [(1, 2, 1), (2, 3, 1), (2, 4, 2), (1, 5, 2)];
    let names = ["a", "b", "c", "d"];
    let spaces: Vec<PathBuf> = (all.iter().zip(names))
        .map(|((host, container, _), name)| bed.attach(*host, name, *container))
        .collect();
    for (space, name) in spaces.iter().zip(names) {
        serve(space, name);
        serve_udp(space, name);
    }
    for host in 1..=3 {
        assert!(bed.apply(host, &wanted(host, 3, &all)) > 0);
        assert_eq!(bed.apply(host, &wanted(host, 3, &all)), 0, "again");
    }
    let (a, b) = (&spaces[0], &spaces[1]);
    let client = bed.lan.namespace(4);
    for (ip, host_ip) in FAMILIES {
        let seen_as = |name: &str, client: u8| format!("{name} {}", ip(client));
        assert_eq!(ask(a, ip(3), PORT).unwrap(), seen_as("b", 2));
        assert_eq!(ask_udp(a, ip(3), PORT).unwrap(), seen_as("b", 2));
        assert_eq!(ask(b, ip(2), PORT).unwrap(), seen_as("a", 3));
        // A container reaches its own network on both hosts, and no other network.
        assert_eq!(ask(&spaces[2], ip(5), PORT).unwrap(), seen_as("d", 4));
        assert!(ask(a, ip(4), PORT).is_err(), "another network");
        assert!(ask(&spaces[2], ip(2), PORT).is_err(), "another network");
        let seen: BTreeSet<String> = (0..60).map(|_| ask(a, ip(100), PORT).unwrap()).collect();
        assert!(seen.contains(&seen_as("b", 2)) && seen.len() == 2, "{seen:?}");
        let seen: BTreeSet<String> = (0..60).filter_map(|_| ask_udp(a, ip(100), PORT).ok()).collect();
        assert!(seen.contains(&seen_as("b", 2)), "{seen:?}");
        // A published port answers on every host, wherever the container runs, and the container sees the real client.
        let told = format!("b {}", host_ip(4));
        for host in 1..=3 {
            for _ in 0..3 {
                let to = host_ip(host);
                assert_eq!(ask(&client, to, PUBLISHED).unwrap(), told, "h{host}");
                assert_eq!(ask_udp(&client, to, PUBLISHED).unwrap(), told, "h{host}");
            }
            // Containers reach published ports like any other client, also those of their own host.
            for asked in [ask, ask_udp] {
                let told = asked(a, host_ip(host), PUBLISHED).unwrap();
                assert!(told.starts_with("b "), "h{host}: {told}");
            }
        }
        assert!(
            ask(&client, host_ip(1), PORT).is_err(),
            "nothing else is published"
        );
    }
    // Containers cannot pretend to be hosts.
    for (port, arrives) in [(4788, true), (4789, false)] {
        let heard = inside(&client, || {
            let socket = UdpSocket::bind(("0.0.0.0", port)).unwrap();
            socket.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
            inside(a, || {
                let from = UdpSocket::bind("0.0.0.0:0").unwrap();
                from.send_to(b"forged", (TestLan::address(4), port)).unwrap();
            })
            .unwrap();
            socket.recv_from(&mut [0; 16]).is_ok()
        });
        assert_eq!(heard.unwrap(), arrives, "port {port}");
    }
    // A restarted agent finds everything unchanged.
    bed.planes.remove(0);
    let again = bed.open(1);
    bed.planes.insert(0, again);
    assert_eq!(bed.apply(1, &wanted(1, 3, &all)), 0, "adopted");
    for (ip, _) in FAMILIES {
        assert_eq!(ask(a, ip(3), PORT).unwrap(), format!("b {}", ip(2)));
    }
    // The container moves to another host.
    let moved = [(1, 2, 1), (3, 3, 1)];
    let there = bed.attach(3, "e", 3);
    serve(&there, "e");
    for host in 1..=3 {
        bed.apply(host, &wanted(host, 3, &moved));
    }
    for (ip, host_ip) in FAMILIES {
        assert_eq!(ask(a, ip(3), PORT).unwrap(), format!("e {}", ip(2)));
        let told = format!("e {}", host_ip(4));
        assert_eq!(ask(&client, host_ip(2), PUBLISHED).unwrap(), told);
    }
    // A single host has and needs no path to others.
    assert!(bed.apply(2, &Wanted::default()) > 0);
    assert_eq!(bed.apply(2, &Wanted::default()), 0);
    bed.end();
}

/// Needs Linux 6.6 and two CPUs.
#[test]
fn both_directions_of_a_connection_use_the_same_flow_between_hosts() {
    let bed = Bed::new(2);
    let all = [(1, 2, 1), (2, 3, 1)];
    let (a, b) = (bed.attach(1, "a", 2), bed.attach(2, "b", 3));
    serve(&b, "b");
    for host in [1, 2] {
        bed.apply(host, &wanted(host, 2, &all));
    }
    let hosts = [1, 2].map(TestLan::address).into();
    for _ in 0..5 {
        let asked = || ask(&a, ip(3), PORT).unwrap();
        let (_, seen) = capture(&bed.lan.namespace(2), &hosts, "", asked).unwrap();
        assert!(seen.packets >= 6, "{seen:?}");
        // VXLAN uses a different source port for each flow (RFC 7348, 5), by which other hosts choose their CPUs as well.
        assert_eq!(seen.source_ports.len(), 1, "{seen:?}");
    }
    bed.end();
}

#[test]
fn large_packets_are_adapted_to_the_mtu_between_hosts() {
    let bed = Bed::new(2);
    let all = [(1, 2, 1), (2, 3, 1)];
    let (a, b) = (bed.attach(1, "a", 2), bed.attach(2, "b", 3));
    for host in 1..=2 {
        bed.apply(host, &wanted(host, 2, &all));
    }
    for (ip, _) in FAMILIES {
        sends(&a, &b, ip(3), 8 << 20);
        // A datagram that is too large is fragmented.
        let got = inside(&b, || UdpSocket::bind((ip(3), PORT)).unwrap()).unwrap();
        got.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
        inside(&a, || {
            let socket = UdpSocket::bind((ip(2), 0)).unwrap();
            // The first datagram only finds out the MTU of the path.
            for _ in 0..3 {
                let _ = socket.send_to(&[7; 4000], (ip(3), PORT));
                std::thread::sleep(Duration::from_millis(20));
            }
        })
        .unwrap();
        assert_eq!(got.recv_from(&mut [0; 5000]).unwrap().0, 4000, "{}", ip(3));
    }
    bed.end();
}

#[test]
fn a_narrow_path_has_ipv6_and_its_true_size_on_the_routes() {
    let mut bed = Bed::sized(&[1280; 2]);
    let state = |host| wanted(host, 2, &[(1, 2, 1), (2, 3, 1)]);
    let (a, b) = (bed.attach(1, "a", 2), bed.attach(2, "b", 3));
    for host in 1..=2 {
        bed.apply(host, &state(host));
    }
    // Earlier versions leave such a device.
    ip_says(&bed.planes[0].namespace(), "link set overlay mtu 1230");
    bed.planes[0] = bed.open(1);
    bed.apply(1, &state(1));
    assert_eq!(losses(&bed), [None]);
    sends(&a, &b, ip(3), 1 << 20);
    assert!(send_whole(&a, &b, ip6(3), 1232).unwrap());
    for (mtu, sized) in [(1280, 2), (1500, 0), (1280, 2)] {
        let plane = &bed.planes[1];
        ip_says(&bed.lan.namespace(2), &format!("link set eth0 mtu {mtu}"));
        assert_eq!(bed.runtime.block_on(plane.repair()).unwrap().changed, 0);
        let routes = ip_says(&plane.namespace(), "route show dev overlay");
        assert_eq!(routes.matches("mtu 1230").count(), sized, "{routes}");
    }
    bed.end();
}

#[test]
fn no_plain_packet_leaves_while_the_address_of_a_link_is_missing() {
    let bed = Bed::new(1);
    let a = bed.attach(1, "a", 2);
    let other = inside(&bed.lan.namespace(2), || UdpSocket::bind("0.0.0.0:4789").unwrap()).unwrap();
    other.set_read_timeout(Some(bed::PATIENCE)).unwrap();
    let mut state = wanted(1, 2, &[(1, 2, 1), (2, 3, 1)]);
    state.overlay.own = Some(TestLan::address(9));
    // Without a link, the address is that of a router.
    for has_link in [true, false] {
        state.overlay.has_link = has_link;
        bed.apply(1, &state);
        bed.runtime.block_on(bed.planes[0].repair()).unwrap();
        let send = || UdpSocket::bind("0.0.0.0:0")?.send_to(b"plain", (ip(3), PORT));
        inside(&a, send).unwrap().unwrap();
        assert_eq!(other.recv_from(&mut [0; 256]).is_err(), has_link);
    }
    bed.end();
}

#[test]
fn no_plain_packet_takes_the_default_route_in_place_of_a_vpn() {
    let bed = Bed::new(1);
    let (host, a) = (bed.lan.namespace(1), bed.attach(1, "a", 2));
    let other = inside(&bed.lan.namespace(2), || UdpSocket::bind("0.0.0.0:4789").unwrap()).unwrap();
    other.set_read_timeout(Some(bed::PATIENCE)).unwrap();
    let mut state = wanted(1, 2, &[(1, 2, 1), (2, 3, 1)]);
    (state.overlay.own, state.overlay.has_link) = (Some(TestLan::address(9)), true);
    ip_says(&host, "tuntap add vpn mode tun");
    ip_says(&host, &format!("address add {}/32 dev vpn", TestLan::address(9)));
    ip_says(&host, "link set vpn up");
    ip_says(&host, "route flush dev eth0");
    bed.apply(1, &state);
    // A route to the other host shows that it is outside the VPN.
    for (to, arrives) in [
        ("default".to_owned(), false),
        (TestLan::address(2).to_string(), true),
    ] {
        ip_says(&host, &format!("route replace {to} dev eth0"));
        bed.runtime.block_on(bed.planes[0].repair()).unwrap();
        let send = || UdpSocket::bind("0.0.0.0:0")?.send_to(b"plain", (ip(3), PORT));
        inside(&a, send).unwrap().unwrap();
        assert_eq!(other.recv_from(&mut [0; 256]).is_ok(), arrives, "{to}");
    }
    bed.end();
}

/// What the paths of the first host lose.
fn losses(bed: &Bed) -> Vec<Option<net::Loss>> {
    let tried = net::try_paths(&bed.planes[0].namespace()).unwrap();
    tried.into_iter().map(|path| path.loss).collect()
}

fn iptables(host: &Path, line: &str) {
    let run = || {
        std::process::Command::new("iptables")
            .args(line.split(' '))
            .status()
    };
    assert!(inside(host, run).unwrap().unwrap().success(), "{line}");
}

#[test]
fn a_trial_tells_which_packets_a_path_loses() {
    // The third host is idle, so it has no device and cannot answer.
    let bed = Bed::new(3);
    bed.attach(2, "b", 3);
    for host in 1..=2 {
        bed.apply(host, &wanted(host, 3, &[(2, 3, 1)]));
    }
    assert_eq!(losses(&bed), [None]);
    // Only the TCP segment is a little smaller than the MTU.
    for (sizes, loss) in [
        ("1450-1499", net::Loss::Tcp),
        ("1500", net::Loss::Large),
        ("0-1500", net::Loss::All),
    ] {
        let rules = format!(
            "table ip t {{ chain c {{ type filter hook input priority 0; ip length {sizes} drop; }}; }}"
        );
        let run = || std::process::Command::new("nft").arg(&rules).status();
        assert!(inside(&bed.lan.namespace(2), run).unwrap().unwrap().success());
        assert_eq!(losses(&bed), [Some(loss)]);
    }
    bed.end();
}

#[test]
fn a_trial_finds_a_rule_that_keeps_the_host_from_its_published_ports() {
    let bed = Bed::new(1);
    let (host, a) = (bed.lan.namespace(1), bed.attach(1, "a", 2));
    let tried = || {
        inside(&host, || {
            bed.runtime
                .block_on(net::try_published_port(&bed.planes[0], &a, ip(2)))
        })
        .unwrap()
    };
    tried().unwrap();
    iptables(
        &host,
        "-A OUTPUT -d 169.254.0.0/16 -p tcp -j REJECT --reject-with tcp-reset",
    );
    tried().unwrap_err();
    // The advice of `rswarm doctor`.
    iptables(&host, "-I OUTPUT -d 169.254.64.0/18 -j ACCEPT");
    tried().unwrap();
    // The dataplane runs, so the kernel has what it needs.
    let missing = net::KernelOption::missing().unwrap();
    assert!(
        missing.iter().all(|option| matches!(
            option,
            net::KernelOption::UdpDiag | net::KernelOption::DiagDestroy
        )),
        "{missing:?}"
    );
    bed.end();
}

#[test]
fn a_path_with_a_smaller_mtu_than_its_ends_still_works() {
    let bed = Bed::new(2);
    let all = [(1, 2, 1), (2, 3, 1)];
    let (a, b) = (bed.attach(1, "a", 2), bed.attach(2, "b", 3));
    for (host, other) in [(1, 2), (2, 1)] {
        bed.apply(host, &wanted(host, 2, &all));
        let line = format!("route add {}/32 dev eth0 mtu 1400", TestLan::address(other));
        ip_says(&bed.lan.namespace(host), &line);
    }
    for (ip, _) in FAMILIES {
        sends(&a, &b, ip(3), 8 << 20);
    }
    bed.end();
}

#[test]
fn large_answers_through_another_host_are_adapted_to_the_mtu() {
    large_answers_pass(1500, 1400);
}

#[test]
fn large_answers_through_another_host_pass_a_vpn() {
    large_answers_pass(1280, 1280);
}

/// The links of the hosts have `mtu` bytes, and later the route between them has `route_mtu`.
fn large_answers_pass(mtu: u32, route_mtu: u32) {
    const BYTES: usize = 8 << 20;
    // TCP tries smaller packets after it has lost a few large ones.
    const LIMIT: Duration = Duration::from_secs(20);
    let bed = Bed::sized(&[mtu; 2]);
    let all = [(2, 3, 1)];
    let b = bed.attach(2, "b", 3);
    let listener = inside(&b, || TcpListener::bind(("::", PORT)).unwrap()).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            stream.set_write_timeout(Some(LIMIT)).unwrap();
            let _ = stream.write_all(&vec![7; BYTES]);
        }
    });
    let datagrams = inside(&b, || UdpSocket::bind(("::", PORT)).unwrap()).unwrap();
    std::thread::spawn(move || {
        while let Ok((_, peer)) = datagrams.recv_from(&mut [0; 16]) {
            let _ = datagrams.send_to(&[7; 4000], peer);
        }
    });
    for host in 1..=2 {
        bed.apply(host, &wanted(host, 3, &all));
    }
    let client = bed.lan.namespace(3);
    for (_, host_ip) in FAMILIES {
        let came = inside(&client, || {
            let socket = udp_to(host_ip(1), Duration::from_millis(300)).unwrap();
            // The first answer only finds out the MTU of the path.
            (0..3).find_map(|_| {
                socket.send_to(b"large", (host_ip(1), PUBLISHED)).unwrap();
                socket.recv_from(&mut [0; 5000]).ok()
            })
        });
        let came = came.unwrap();
        assert!(
            came.is_some_and(|(size, _)| size == 4000),
            "{}: {came:?}",
            host_ip(1)
        );
    }
    for narrow in [false, true] {
        if narrow {
            let line = format!("route add {}/32 dev eth0 mtu {route_mtu}", TestLan::address(1));
            ip_says(&bed.lan.namespace(2), &line);
        }
        for (_, host_ip) in FAMILIES {
            let came = inside(&client, || {
                let mut stream = TcpStream::connect((host_ip(1), PUBLISHED)).unwrap();
                stream.set_read_timeout(Some(LIMIT)).unwrap();
                std::io::copy(&mut stream, &mut std::io::sink())
            });
            let came = came.unwrap();
            assert!(
                came.as_ref().is_ok_and(|n| *n == BYTES as u64),
                "{}, narrow: {narrow}: {came:?}",
                host_ip(1)
            );
        }
    }
    bed.end();
}

/// The MTU of an interface, from the output of ip(8).
fn size_of(namespace: &Path, interface: &str) -> Option<u32> {
    let said = ip_says(namespace, &format!("link show {interface}"));
    let mut words = said.split_whitespace().skip_while(|word| *word != "mtu");
    words.nth(1)?.parse().ok()
}

/// Sends datagrams that must not be fragmented until one arrives. The error is that of the last attempt to send.
fn send_whole(from: &Path, to: &Path, address: IpAddr, bytes: usize) -> std::io::Result<bool> {
    use rustix::net::sockopt::{self, Ipv4PathMtuDiscovery, Ipv6PathMtuDiscovery};
    let got = inside(to, || UdpSocket::bind((address, PORT)).unwrap()).unwrap();
    got.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    inside(from, || {
        let socket = if address.is_ipv4() {
            let socket = UdpSocket::bind("0.0.0.0:0")?;
            sockopt::set_ip_mtu_discover(&socket, Ipv4PathMtuDiscovery::DO)?;
            socket
        } else {
            let socket = UdpSocket::bind("[::]:0")?;
            sockopt::set_ipv6_mtu_discover(&socket, Ipv6PathMtuDiscovery::DO)?;
            socket
        };
        for _ in 0..5 {
            socket.send_to(&vec![7; bytes], (address, PORT))?;
            if got.recv_from(&mut vec![0; bytes]).is_ok_and(|(n, _)| n == bytes) {
                return Ok(true);
            }
        }
        Ok(false)
    })
    .unwrap()
}

#[test]
fn containers_use_the_mtu_of_the_network_between_hosts() {
    let bed = Bed::sized(&[9000, 9000]);
    let all = [(1, 2, 1), (2, 3, 1)];
    let repair = |mtu: u32| {
        for host in 1..=2 {
            ip_says(&bed.lan.namespace(host), &format!("link set eth0 mtu {mtu}"));
            let repaired = bed.planes[usize::from(host) - 1].repair();
            let repaired = bed.runtime.block_on(repaired).unwrap();
            assert!(repaired.unreachable.is_none(), "{:?}", repaired.unreachable);
            assert_eq!(repaired.changed, 0, "h{host}");
        }
    };
    for host in 1..=2 {
        bed.apply(host, &wanted(host, 2, &all));
    }
    let (a, b) = (bed.attach(1, "a", 2), bed.attach(2, "b", 3));
    let size = |of: &Path| size_of(of, "eth0").unwrap();
    assert_eq!([&a, &b].map(|of| size(of)), [8950; 2]);
    for (ip, _) in FAMILIES {
        assert!(send_whole(&a, &b, ip(3), 8900).unwrap(), "{}", ip(3));
        sends(&a, &b, ip(3), 8 << 20);
    }
    // The interface to the outside world has a smaller MTU than the hosts' network and reports it. The host behind it accepts
    // larger packets.
    let (host, world) = (bed.lan.namespace(1), bed.lan.namespace(3));
    let link = format!(
        "link add world mtu 1500 type veth peer name world mtu 9000 netns {}",
        world.display()
    );
    ip_says(&host, &link);
    for (space, last) in [(&host, 1), (&world, 2)] {
        ip_says(space, "link set world up");
        ip_says(space, &format!("address add 198.51.100.{last}/24 dev world"));
        ip_says(space, &format!("address add fd98::{last}/64 dev world nodad"));
    }
    for to in ["198.51.100.2", "fd98::2"] {
        let to: IpAddr = to.parse().unwrap();
        sends(&a, &world, to, 8 << 20);
        let told = send_whole(&a, &world, to, 8000).expect_err("the sender gets an error");
        assert_eq!(told.raw_os_error(), Some(90), "{to}: {told}");
        assert!(send_whole(&a, &world, to, 1400).unwrap(), "{to}");
    }
    // The MTU of the hosts' network becomes smaller. New containers get a smaller MTU, and existing ones are told by ICMP.
    repair(1500);
    assert_eq!(
        size_of(&bed.dir.path().join("h1/dataplane"), "overlay"),
        Some(1450)
    );
    let c = bed.attach(1, "c", 4);
    assert_eq!((size(&a), size(&c)), (8950, 1500));
    for (ip, _) in FAMILIES {
        sends(&a, &b, ip(3), 8 << 20);
        sends(&b, &a, ip(2), 8 << 20);
    }
    repair(9000);
    assert_eq!(
        size_of(&bed.dir.path().join("h1/dataplane"), "overlay"),
        Some(8950)
    );
    bed.end();
}

#[test]
fn hosts_with_jumbo_frames_reach_hosts_without() {
    let bed = Bed::sized(&[9000, 1500]);
    let all = [(1, 2, 1), (2, 3, 1)];
    for host in 1..=2 {
        // Virtual links carry packets of any size. This setting makes them split packets as a real network card does.
        ip_says(&bed.lan.namespace(host), "link set eth0 gso_max_segs 1");
        bed.apply(host, &wanted(host, 2, &all));
    }
    let (a, b) = (bed.attach(1, "a", 2), bed.attach(2, "b", 3));
    // Packets that a real network card would lose are found by probes, and every path still works.
    for (host, other) in [(1u8, 2), (2, 1)] {
        let probe = |large| Probe {
            host: TestLan::address(other),
            encrypted: false,
            large,
        };
        let probes: BTreeSet<Probe> = [false, true].map(probe).into();
        for _ in 0..3 {
            let asked = bed.planes[usize::from(host) - 1].probe_peers(probes.clone(), Duration::from_secs(1));
            assert_eq!(bed.runtime.block_on(asked).unwrap(), probes, "h{host}");
        }
    }
    for (ip, _) in FAMILIES {
        // The dataplane reports the MTU to containers.
        let told = send_whole(&a, &b, ip(3), 1440).expect_err("the sender gets an error");
        assert_eq!(told.raw_os_error(), Some(90), "{}: {told}", ip(3));
        sends(&a, &b, ip(3), 8 << 20);
        sends(&b, &a, ip(2), 8 << 20);
    }
    bed.end();
}

#[test]
fn encrypted_networks_use_the_mtu_between_hosts() {
    let bed = Bed::sized(&[9000, 9000, 1500]);
    let all = [(1, 2, ENCRYPTED), (2, 3, ENCRYPTED), (3, 4, ENCRYPTED)];
    let key = |plane: &net::Dataplane| bed.runtime.block_on(plane.key()).unwrap();
    let keys: BTreeMap<Ipv4Addr, net::Key> = (1..)
        .map(TestLan::address)
        .zip(bed.planes.iter().map(key))
        .collect();
    for host in 1..=3 {
        ip_says(&bed.lan.namespace(host), "link set eth0 gso_max_segs 1");
        let mut wanted = wanted(host, 3, &all);
        wanted.overlay.keys = keys.clone();
        bed.apply(host, &wanted);
    }
    let [a, b, c] =
        [(1, "a", 2), (2, "b", 3), (3, "c", 4)].map(|(host, id, last)| bed.attach(host, id, last));
    assert!(send_whole(&a, &b, ip(3), 8800).unwrap());
    let probes: BTreeSet<Probe> = [2, 3]
        .map(|host| Probe {
            host: TestLan::address(host),
            encrypted: true,
            large: true,
        })
        .into();
    // The first round of probes may only start the connections.
    let ask = || {
        let asked = bed.planes[0].probe_peers(probes.clone(), Duration::from_secs(1));
        bed.runtime.block_on(asked).unwrap()
    };
    assert!((0..3).any(|_| ask() == probes));
    for (ip, _) in FAMILIES {
        sends(&a, &c, ip(4), 8 << 20);
        sends(&c, &a, ip(2), 8 << 20);
    }
    for (mtu, size) in [(1500, 1390), (9000, 8890), (1280, 1280)] {
        let host = bed.lan.namespace(1);
        ip_says(&host, &format!("link set eth0 mtu {mtu}"));
        let repaired = bed.runtime.block_on(bed.planes[0].repair()).unwrap();
        assert_eq!(repaired.changed, 0);
        let plane = bed.dir.path().join("h1/dataplane");
        assert_eq!(size_of(&plane, "encrypted"), Some(size));
        sends(&a, &b, ip(3), 8 << 20);
    }
    assert!(send_whole(&a, &b, ip6(3), 1232).unwrap());
    assert_eq!(losses(&bed), [None; 2]);
    bed.end();
}

/// Sends some bytes from one container to another.
fn sends(from: &Path, to: &Path, address: IpAddr, bytes: usize) {
    let listener = inside(to, || TcpListener::bind((address, PORT)).unwrap()).unwrap();
    let sink = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        std::io::copy(&mut stream, &mut std::io::sink()).unwrap()
    });
    inside(from, || {
        let mut stream = TcpStream::connect((address, PORT)).unwrap();
        stream.set_write_timeout(Some(Duration::from_secs(10))).unwrap();
        stream.write_all(&vec![7; bytes]).unwrap();
    })
    .unwrap();
    assert_eq!(sink.join().unwrap(), bytes as u64);
}

#[test]
fn a_container_uses_its_own_address_in_each_of_its_networks() {
    // The address of a container in one of three networks, for each family.
    let four = |network: u8, last: u8| IpAddr::from([10, 7, network, last]);
    let six = |network: u8, last: u8| -> IpAddr {
        Ipv6Addr::new(0xfd07, 0, 0, network.into(), 0, 0, 0, last.into()).into()
    };
    speaks_as_a_member(four, |host| TestLan::address(host).into());
    speaks_as_a_member(six, |host| TestLan::address_ipv6(host).into());
}

fn speaks_as_a_member(ip: fn(u8, u8) -> IpAddr, host_ip: fn(u8) -> IpAddr) {
    let bed = Bed::new(2);
    let both = bed.attach_in(1, "both", &[ip(0, 2), ip(1, 2)], true);
    serve(&bed.attach_in(2, "a", &[ip(0, 3)], false), "a");
    serve(&bed.attach_in(2, "b", &[ip(1, 3)], false), "b");
    serve(&bed.lan.namespace(3), "outside");
    let endpoint = |network, internal| Endpoint {
        network,
        internal,
        encrypted: false,
    };
    let overlay = |host: u8, other: u8, last: u8| Overlay {
        own: Some(TestLan::address(host)),
        port: None,
        hosts: (1..=2).map(TestLan::address).collect(),
        keys: BTreeMap::new(),
        remote: ([0, 1].into_iter())
            .map(|n| {
                (
                    ip(n, last),
                    bed::remote(u32::from(n) + 1, TestLan::address(other)),
                )
            })
            .collect(),
        has_link: false,
    };
    let subnets = [subnet(ip(0, 0)), subnet(ip(1, 0))];
    let one = Wanted {
        endpoints: [(ip(0, 2), endpoint(1, true)), (ip(1, 2), endpoint(2, false))].into(),
        vips: [(ip(0, 100), (1, vec![]))].into(),
        overlay: overlay(1, 2, 3),
        subnets: subnets.into(),
        ..Wanted::default()
    };
    let two = Wanted {
        endpoints: [(ip(0, 3), endpoint(1, true)), (ip(1, 3), endpoint(2, false))].into(),
        overlay: overlay(2, 1, 2),
        subnets: subnets.into(),
        ..Wanted::default()
    };
    for (host, wanted) in [(1, &one), (2, &two)] {
        bed.apply(host, wanted);
        assert_eq!(bed.apply(host, wanted), 0, "again");
    }
    assert_eq!(ask(&both, ip(0, 3), PORT).unwrap(), format!("a {}", ip(0, 2)));
    assert_eq!(ask(&both, ip(1, 3), PORT).unwrap(), format!("b {}", ip(1, 2)));
    // For the outside world, the container uses its address in the network with a way out.
    assert_eq!(
        ask(&both, host_ip(3), PORT).unwrap(),
        format!("outside {}", host_ip(1))
    );
    // Its second network gets another subnet. After `reroute`, the container uses its address of that network.
    let third = ip(2, 3);
    serve(&bed.attach_in(2, "c", &[third], false), "c");
    let mut more = (one.clone(), two.clone());
    more.0
        .overlay
        .remote
        .insert(third, bed::remote(2, TestLan::address(2)));
    more.1.endpoints.insert(third, endpoint(2, false));
    bed.apply(1, &more.0);
    bed.apply(2, &more.1);
    assert!(
        ask(&both, third, PORT).is_ok(),
        "before that, it uses its address with a way out"
    );
    let address = |address: IpAddr, subnets: &[u8], internal: bool| EndpointAddress {
        address,
        subnets: subnets.iter().map(|n| subnet(ip(*n, 0))).collect(),
        internal,
        interface: net::Interface::default(),
    };
    let grown = EndpointConfig {
        frees_dns_port: false,
        own_users: false,
        mac: None,
        id: "both".into(),
        addresses: vec![address(ip(0, 2), &[0, 2], true), address(ip(1, 2), &[1], false)],
        upstream: Vec::new(),
    };
    bed.runtime.block_on(bed.planes[0].reroute(grown)).unwrap();
    assert!(
        ask(&both, third, PORT).is_err(),
        "now it uses its address of another network, which is refused"
    );
    let prohibited = match ip(0, 77) {
        IpAddr::V4(_) => std::io::ErrorKind::HostUnreachable,
        IpAddr::V6(_) => std::io::ErrorKind::PermissionDenied,
    };
    for (address, kind) in [
        (ip(0, 77), prohibited),
        (ip(1, 77), std::io::ErrorKind::HostUnreachable),
        (ip(0, 100), std::io::ErrorKind::ConnectionRefused),
    ] {
        let error = ask(&both, address, PORT).unwrap_err();
        assert_eq!(error.kind(), kind, "{address}");
    }
    bed.end();
}

/// A UDP datagram from a container to port 9 of another one, with the Ethernet and VXLAN headers of two hosts (RFC 7348).
fn forged(from: (Ipv4Addr, Ipv4Addr), to: (Ipv4Addr, Ipv4Addr), number: u32) -> Vec<u8> {
    let mac = |host: Ipv4Addr| [&[0x02, 0x52][..], &host.octets()].concat();
    let udp = [&[0x30, 0x39, 0, 9, 0, 14, 0, 0][..], b"forged"].concat();
    let mut ipv4 = vec![0x45, 0, 0, 34, 0, 0, 0, 0, 64, 17, 0, 0];
    ipv4.extend([from.1.octets(), to.1.octets()].concat());
    let sum: u32 = (ipv4.chunks(2))
        .map(|b| u32::from(b[0]) << 8 | u32::from(b[1]))
        .sum();
    let check = !u16::try_from((sum & 0xffff) + (sum >> 16)).unwrap();
    ipv4[10..12].copy_from_slice(&check.to_be_bytes());
    let vxlan = [[8, 0, 0, 0], (number << 8).to_be_bytes()].concat();
    [vxlan, mac(to.0), mac(from.0), vec![8, 0], ipv4, udp].concat()
}

#[test]
fn vxlan_packets_are_accepted_only_from_hosts_of_the_cluster() {
    let bed = Bed::new(2);
    let all = [(1, 2, 1), (2, 3, 1)];
    let a = bed.attach(1, "a", 2);
    bed.attach(2, "b", 3);
    for host in 1..=2 {
        bed.apply(host, &wanted(host, 2, &all));
    }
    let socket = inside(&a, || UdpSocket::bind(("0.0.0.0", 9)).unwrap()).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    let task = |last| Ipv4Addr::new(10, 7, 0, last);
    let packet = forged(
        (TestLan::address(2), task(3)),
        (TestLan::address(1), task(2)),
        4095,
    );
    // The third host is not in the cluster. Its packets are dropped, whatever sender they name.
    for (host, arrives) in [(2, true), (3, false)] {
        inside(&bed.lan.namespace(host), || {
            let from = UdpSocket::bind("0.0.0.0:0").unwrap();
            from.send_to(&packet, (TestLan::address(1), 4789)).unwrap();
        })
        .unwrap();
        let heard = socket.recv_from(&mut [0; 16]).is_ok();
        assert_eq!(heard, arrives, "from host {host}");
    }
    // A host that leaves the cluster is treated in the same way.
    bed.apply(1, &wanted(1, 1, &all));
    inside(&bed.lan.namespace(2), || {
        let from = UdpSocket::bind("0.0.0.0:0").unwrap();
        from.send_to(&packet, (TestLan::address(1), 4789)).unwrap();
    })
    .unwrap();
    assert!(
        socket.recv_from(&mut [0; 16]).is_err(),
        "from a host that is gone"
    );
    bed.end();
}

#[test]
fn changes_of_other_programs_are_repaired_and_counted() {
    let bed = Bed::new(2);
    let all = [(1, 2, 1), (2, 3, 1)];
    let (a, b) = (bed.attach(1, "a", 2), bed.attach(2, "b", 3));
    serve(&a, "a");
    serve(&b, "b");
    for host in 1..=2 {
        bed.apply(host, &wanted(host, 2, &all));
    }
    let repair = || bed.runtime.block_on(bed.planes[0].repair()).unwrap();
    assert_eq!(repair().changed, 0, "nothing has changed");
    // A second dataplane on the same tables wants an empty state, and so removes everything.
    let other = bed.open(1);
    let gone = bed.runtime.block_on(other.apply(Wanted::default())).unwrap();
    let client = bed.lan.namespace(3);
    for (ip, host_ip) in FAMILIES {
        assert!(ask(&a, ip(3), PORT).is_err());
        assert!(ask(&client, host_ip(1), PUBLISHED).is_err());
    }
    let repaired = repair();
    assert!(
        repaired.unreachable.is_none() && repaired.changed >= gone.changed,
        "{repaired:?} of {gone:?}"
    );
    for (ip, host_ip) in FAMILIES {
        assert_eq!(ask(&a, ip(3), PORT).unwrap(), format!("b {}", ip(2)));
        assert!(ask(&b, ip(100), PORT).is_ok());
        let told = format!("b {}", host_ip(3));
        assert_eq!(ask(&client, host_ip(1), PUBLISHED).unwrap(), told);
    }
    assert_eq!(repair().changed, 0, "again");
    bed.end();
}

/// The dataplane's own address on the link to its host: the only link-local address of its namespace that is no gateway.
fn inner_address(plane: &Path) -> Ipv4Addr {
    let trie = inside(plane, || {
        std::fs::read_to_string("/proc/thread-self/net/fib_trie")
    })
    .unwrap()
    .unwrap();
    let lines: Vec<&str> = trie.lines().map(str::trim).collect();
    let local = lines.windows(2).filter(|pair| pair[1].contains("/32 host LOCAL"));
    let mut addresses = local.filter_map(|pair| pair[0].strip_prefix("|-- ")?.parse::<Ipv4Addr>().ok());
    let own = |a: &Ipv4Addr| a.is_link_local() && a.octets()[2] != 1;
    addresses.find(own).unwrap()
}

#[test]
fn a_port_published_on_one_address_is_open_only_there() {
    let bed = Bed::new(1);
    let a = bed.attach(1, "a", 2);
    serve(&a, "a");
    let (host, client) = (bed.lan.namespace(1), bed.lan.namespace(2));
    let (local, outer) = (Ipv4Addr::LOCALHOST, TestLan::address(1));
    for (bound, reached) in [
        (Some(local), [true, false, false]),
        (Some(outer), [false, true, true]),
        (None, [true, true, true]),
        (Some(TestLan::address(9)), [false, false, false]),
    ] {
        let mut wanted = wanted(1, 1, &[(1, 2, 1)]);
        wanted.ports = [((Protocol::Tcp, PUBLISHED), vec![(ip(2), PORT)])].into();
        wanted.bound = bound
            .map(|address| ((Protocol::Tcp, PUBLISHED), address.into()))
            .into_iter()
            .collect();
        bed.apply(1, &wanted);
        assert_eq!(bed.apply(1, &wanted), 0, "again");
        let asked = [(&host, local), (&host, outer), (&client, outer)];
        let got = asked.map(|(from, to)| ask(from, to, PUBLISHED).is_ok());
        assert_eq!(got, reached, "{bound:?}");
    }
    // The port is also closed at the dataplane's own address, for a machine with a route to it.
    let inner = inner_address(&bed.dir.path().join("h1/dataplane"));
    let route = inside(&client, || {
        let words = ["route", "add", &inner.to_string(), "via", &outer.to_string()];
        std::process::Command::new("ip").args(words).status()
    });
    match route.unwrap() {
        Ok(status) if status.success() => assert!(ask(&client, inner, PUBLISHED).is_err(), "by {inner}"),
        other => panic!("no route to {inner} can be added ({other:?})"),
    }
    let mut open = wanted(1, 1, &[(1, 2, 1)]);
    open.ports = [((Protocol::Tcp, PUBLISHED), vec![(ip(2), PORT)])].into();
    bed.apply(1, &open);
    assert!(
        ask(&client, inner, PUBLISHED).is_err(),
        "also if the port is open on all addresses"
    );
    assert!(ask(&client, outer, PUBLISHED).is_ok());
    bed.end();
}

#[test]
fn open_connections_are_found_until_they_are_closed() {
    let bed = Bed::new(2);
    let all = [(1, 2, 1), (2, 3, 1)];
    let (a, b) = (bed.attach(1, "a", 2), bed.attach(2, "b", 3));
    serve(&b, "b");
    for host in 1..=2 {
        bed.apply(host, &wanted(host, 2, &all));
    }
    for (ip, _) in FAMILIES {
        let connected = |those: &[u8]| {
            let addresses = those.iter().map(|n| ip(*n)).collect();
            bed.runtime
                .block_on(bed.planes[1].is_connected(addresses))
                .unwrap()
        };
        assert!(!connected(&[3]));
        let held = inside(&b, || TcpListener::bind((ip(3), 9)).unwrap()).unwrap();
        // With a virtual address, the connection belongs to its backend.
        let mut vip = wanted(1, 2, &all);
        vip.vips = [(ip(100), (1, vec![ip(3)]))].into();
        bed.apply(1, &vip);
        let client = inside(&a, || TcpStream::connect((ip(100), 9)).unwrap()).unwrap();
        let server = held.accept().unwrap();
        for (those, is) in [
            (&[3][..], true),
            (&[2], false),
            (&[2, 4, 5, 3], true),
            (&[2, 4, 5, 6, 7, 8], false),
            (&[2, 4, 5, 6, 7, 3], true),
            (&[], false),
        ] {
            assert_eq!(connected(those), is, "{those:?}");
        }
        // A backend that loses its UDP flows keeps its connections.
        bed.apply(1, &wanted(1, 2, &all));
        let on_first_host = bed.planes[0].is_connected(vec![ip(3)]);
        assert!(bed.runtime.block_on(on_first_host).unwrap());
        // A half-closed connection still counts. After both ends are closed, it does not.
        client.shutdown(std::net::Shutdown::Write).unwrap();
        assert!(connected(&[3]));
        drop((client, server));
        assert!((0..50).any(|_| {
            std::thread::sleep(Duration::from_millis(20));
            !connected(&[3])
        }));
    }
    bed.end();
}

#[test]
fn udp_flows_follow_a_change_of_their_virtual_address() {
    let bed = Bed::new(2);
    let all = [(1, 2, 1), (2, 4, 1), (2, 5, 1)];
    let a = bed.attach(1, "a", 2);
    serve_udp(&bed.attach(2, "b", 4), "b");
    serve_udp(&bed.attach(2, "c", 5), "c");
    bed.apply(2, &wanted(2, 2, &all));
    for (ip, _) in FAMILIES {
        let led = |to: u8| {
            let mut wanted = wanted(1, 2, &all);
            wanted.vips = [(ip(100), (1, vec![ip(to)]))].into();
            bed.apply(1, &wanted);
        };
        led(4);
        let socket = inside(&a, || UdpSocket::bind((ip(2), 0)).unwrap()).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
        let ask = || {
            socket.send_to(b"who", (ip(100), PORT)).unwrap();
            let mut bytes = [0; 64];
            let (len, _) = socket.recv_from(&mut bytes).unwrap();
            String::from_utf8_lossy(&bytes[..len]).into_owned()
        };
        assert_eq!(ask(), format!("b {}", ip(2)));
        led(5);
        assert_eq!(ask(), format!("c {}", ip(2)), "the same socket");
    }
    bed.end();
}

/// One socket of a client is led from server to server. Each old server answers only after the next one has got a datagram.
#[test]
fn a_udp_server_that_is_taken_away_can_answer_its_last_datagram() {
    let bed = Bed::new(2);
    let all = [(1, 2, 1), (1, 3, 1), (2, 4, 1), (2, 5, 1)];
    // The first server is in the container of the client, so it sees another source address.
    let containers = [(1, "a", 2), (1, "b", 3), (2, "c", 4), (2, "d", 5)];
    let namespaces = containers.map(|(host, name, number)| bed.attach(host, name, number));
    let servers = namespaces.each_ref().map(|namespace| {
        let server = inside(namespace, || UdpSocket::bind(("::", PORT)).unwrap()).unwrap();
        server.set_read_timeout(Some(bed::PATIENCE)).unwrap();
        server
    });
    let outside = bed.lan.namespace(3);
    for (ip, host_ip) in FAMILIES {
        for (from, to) in [
            (&namespaces[0], SocketAddr::new(ip(100), PORT)),
            (&outside, SocketAddr::new(host_ip(1), PUBLISHED)),
        ] {
            let client = inside(from, || udp_to(to.ip(), bed::PATIENCE).unwrap()).unwrap();
            client.connect(to).unwrap();
            let ask = |server: &UdpSocket, number: u8| {
                for host in [2, 1] {
                    let mut wanted = wanted(host, 2, &all);
                    wanted.vips = [(ip(100), (1, vec![ip(number)]))].into();
                    (wanted.ports.values_mut()).for_each(|backends| *backends = vec![(ip(number), PORT)]);
                    wanted.published = (2..=5).map(|last| (ip(last), Protocol::Udp, PORT)).collect();
                    wanted.udp_servers = (2..=5).map(ip).collect();
                    bed.apply(host, &wanted);
                }
                client.send(b"?").unwrap();
                server.recv_from(&mut [0]).unwrap().1
            };
            let began = std::time::Instant::now();
            let askers = Vec::from_iter(servers.iter().zip(2..).map(|(server, last)| ask(server, last)));
            // Each of three servers has had 250 ms for its last answers.
            assert!(began.elapsed() >= Duration::from_millis(750));
            for (number, (server, asker)) in (0..).zip(servers.iter().zip(&askers)) {
                server.send_to(&[number], asker).unwrap();
                let mut answer = [9];
                let received = client.recv(&mut answer).map(|_| answer[0]);
                assert_eq!(received.ok(), Some(number), "{to}");
            }
            assert_eq!(
                ask(&servers[1], 3),
                askers[1],
                "a server that is back sees the same port"
            );
        }
    }
    bed.end();
}

/// A flow that a silent backend has answered stays until the backend is given up. A flow without an answer moves at once.
#[test]
fn only_answered_flows_stay_with_a_silent_backend() {
    let mut bed = Bed::new(2);
    let all = [(1, 2, 1), (2, 4, 1), (2, 5, 1)];
    let a = bed.attach(1, "a", 2);
    serve_udp(&bed.attach(2, "b", 4), "b");
    serve_udp(&bed.attach(2, "c", 5), "c");
    bed.apply(2, &wanted(2, 2, &all));
    for (ip, _) in FAMILIES {
        let led = |bed: &Bed, to: u8, silent: &[u8]| {
            let mut wanted = wanted(1, 2, &all);
            wanted.vips = [(ip(100), (1, vec![ip(to)]))].into();
            wanted.silent = silent.iter().copied().map(ip).collect();
            bed.apply(1, &wanted);
        };
        let ask = |socket: &UdpSocket| {
            socket.send_to(b"who", (ip(100), PORT)).unwrap();
            let mut bytes = [0; 64];
            socket.recv_from(&mut bytes).map(|_| char::from(bytes[0])).ok()
        };
        let [answered, waiting] = [bed::PATIENCE, Duration::from_millis(100)]
            .map(|patience| inside(&a, || udp_to(ip(100), patience).unwrap()).unwrap());
        led(&bed, 4, &[]);
        assert_eq!(ask(&answered), Some('b'));
        bed.lan.lose(1, 2, true).unwrap();
        assert_eq!(ask(&waiting), None);
        led(&bed, 5, &[4]);
        // The thread that removes the flows answers this question after it has removed them.
        let asked = bed.planes[0].is_connected(vec![ip(4)]);
        bed.runtime.block_on(asked).unwrap();
        bed.lan.lose(1, 2, false).unwrap();
        waiting.set_read_timeout(Some(bed::PATIENCE)).unwrap();
        assert_eq!([&answered, &waiting].map(ask), [Some('b'), Some('c')]);
        led(&bed, 4, &[]);
        led(&bed, 5, &[4]);
        assert_eq!(ask(&answered), Some('b'), "after a return and another silence");
        led(&bed, 5, &[]);
        assert_eq!(ask(&answered), Some('c'), "the backend was given up");
    }
    bed.end();
}

/// A client that keeps sending datagrams to a published port from one socket reaches a backend as soon as there is one. It does
/// not matter whether the port was closed before, had no backend, or was used by a program of the host.
#[test]
fn udp_flows_follow_a_change_of_their_published_port() {
    let bed = Bed::new(2);
    let all = [(1, 2, 1), (2, 3, 1)];
    bed.attach(1, "a", 2);
    serve_udp(&bed.attach(2, "b", 3), "b");
    bed.apply(2, &wanted(2, 2, &all));
    let client = bed.lan.namespace(3);
    for (_, host_ip) in FAMILIES {
        let socket = inside(&client, || {
            udp_to(host_ip(1), Duration::from_millis(200)).unwrap()
        })
        .unwrap();
        let ask = || {
            socket.send_to(b"who", (host_ip(1), PUBLISHED)).unwrap();
            let mut bytes = [0; 64];
            let (len, _) = socket.recv_from(&mut bytes).ok()?;
            Some(String::from_utf8_lossy(&bytes[..len]).into_owned())
        };
        let there = Some(format!("b {}", host_ip(3)));
        let open = wanted(1, 2, &all);
        let mut empty = open.clone();
        empty.vips.clear();
        empty.ports.values_mut().for_each(Vec::clear);
        let mut closed = open.clone();
        closed.ports.remove(&(Protocol::Udp, PUBLISHED));
        bed.apply(1, &closed);
        assert_eq!(ask(), None, "the port is not published");
        bed.apply(1, &open);
        assert_eq!(ask(), there, "the port was opened");
        bed.apply(1, &empty);
        assert_eq!(ask(), None, "the port has no backend");
        bed.apply(1, &open);
        assert_eq!(ask(), there, "the port has a backend again");
        bed.apply(1, &closed);
        let own = inside(&bed.lan.namespace(1), || {
            UdpSocket::bind(("::", PUBLISHED)).unwrap()
        })
        .unwrap();
        own.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
        assert_eq!(ask(), None);
        assert!(
            own.recv_from(&mut [0; 8]).is_ok(),
            "the program of the host receives it"
        );
    }
    bed.end();
}

#[test]
fn hosts_use_a_chosen_port_and_accept_only_each_other_there() {
    let bed = Bed::new(3);
    let all = [(1, 2, 1), (2, 3, 1)];
    let a = bed.attach(1, "a", 2);
    let b = bed.attach(2, "b", 3);
    // The devices exist with the default port first.
    for port in [None, Some(5789)] {
        for host in 1..=2 {
            let mut state = wanted(host, 2, &all);
            state.overlay.port = port;
            bed.apply(host, &state);
        }
    }
    assert_eq!(
        bed.runtime.block_on(bed.planes[0].repair()).unwrap().changed,
        0,
        "the port is read from the kernel"
    );
    let task = |last| Ipv4Addr::new(10, 7, 0, last);
    let socket = inside(&a, || UdpSocket::bind(("0.0.0.0", 9)).unwrap()).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let send = |from: &Path, bytes: &[u8], to: (Ipv4Addr, u16)| {
        inside(from, || {
            UdpSocket::bind("0.0.0.0:0").unwrap().send_to(bytes, to).unwrap()
        })
        .unwrap();
    };
    send(&b, b"hello", (task(2), 9));
    socket
        .recv(&mut [0; 16])
        .expect("the containers reach each other");
    let packet = forged(
        (TestLan::address(2), task(3)),
        (TestLan::address(1), task(2)),
        4095,
    );
    send(&bed.lan.namespace(2), &packet, (TestLan::address(1), 5789));
    socket
        .recv(&mut [0; 16])
        .expect("the device listens at the chosen port");
    socket.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    // The third host is not in the cluster.
    for (host, port) in [(3, 5789), (2, 4789)] {
        send(&bed.lan.namespace(host), &packet, (TestLan::address(1), port));
        assert!(
            socket.recv(&mut [0; 16]).is_err(),
            "from host {host} to port {port}"
        );
    }
    bed.end();
}

#[test]
fn datagrams_of_containers_reach_no_port_for_the_traffic_between_hosts() {
    let bed = Bed::new(1);
    let a = bed.attach(1, "a", 2);
    // Without other hosts the ports are free, so the test can listen there.
    let mut alone = wanted(1, 1, &[(1, 2, 1)]);
    alone.overlay = net::Overlay {
        port: Some(5789),
        ..net::Overlay::default()
    };
    bed.apply(1, &alone);
    for host in [TestLan::address(1).into(), bed.planes[0].host_address()] {
        let listen = || [4789, 4790, 5789, 4791].map(|port| UdpSocket::bind((host, port)).unwrap());
        let [vxlan, wireguard, chosen, ordinary] = inside(&bed.lan.namespace(1), listen).unwrap();
        let from = inside(&a, || UdpSocket::bind("0.0.0.0:0").unwrap()).unwrap();
        for to in [&vxlan, &wireguard, &chosen, &ordinary] {
            from.send_to(b"hello", to.local_addr().unwrap()).unwrap();
        }
        ordinary.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        ordinary.recv(&mut [0; 8]).expect("an ordinary port is open");
        for closed in [vxlan, wireguard, chosen] {
            closed.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
            assert!(closed.recv(&mut [0; 8]).is_err(), "{:?}", closed.local_addr());
        }
    }
    bed.end();
}

/// The second host stands for a machine of a private network whose addresses a network of containers has too.
#[test]
fn only_chosen_containers_reach_machines_in_the_subnet_of_a_network() {
    let bed = Bed::new(2);
    let (a, b) = (bed.attach(1, "a", 2), bed.attach(1, "b", 4));
    let (host, machine) = (bed.lan.namespace(1), Ipv4Addr::new(10, 8, 0, 3));
    ip_says(&bed.lan.namespace(2), "address add 10.8.0.3/32 dev lo");
    serve(&bed.lan.namespace(2), "machine");
    let change = inside(&host, || {
        bed.runtime.block_on(async { net::RouteChange::subscribe() })
    });
    for route in ["10.8.0.0/16", "10.9.0.0/16 table 52", "0.0.0.0/1 table 52"] {
        ip_says(&host, &format!("route add {route} via {}", TestLan::address(2)));
    }
    bed.runtime.block_on(change.unwrap().unwrap().wait());
    let routes = inside(&host, || net::host_routes(9)).unwrap().unwrap();
    assert_eq!(format!("{routes:?}"), "{10.8.0.0/16, 10.9.0.0/16, 10.99.0.0/24}");
    let mut first = wanted(1, 2, &[(1, 2, 1), (1, 4, 1)]);
    first.subnets.insert(([10, 8, 0, 0].into(), 24));
    for (end, encrypted, is_reached) in [(4, false, true), (3, false, false), (9, true, true)] {
        first.access.outside = [[[10, 7, 0, 2], [10, 8, 0, 0], [10, 8, 0, end]].map(Ipv4Addr::from)].into();
        first.endpoints.get_mut(&ip(2)).unwrap().encrypted = encrypted;
        bed.apply(1, &first);
        assert_eq!(ask(&a, machine, PORT).is_ok(), is_reached, "{end}");
        assert!(ask(&b, machine, PORT).is_err());
    }
    assert_eq!(bed.runtime.block_on(bed.planes[0].repair()).unwrap().changed, 0);
    bed.end();
}

/// Containers reach hosts, but neither the ports for traffic between hosts nor link-local services of the host.
#[test]
fn containers_do_not_reach_services_that_are_only_for_hosts() {
    let bed = Bed::new(2);
    let (guarded, open) = (2377, 2400);
    let a = bed.attach(1, "a", 2);
    let mut first = wanted(1, 2, &[(1, 2, 1)]);
    first.guarded = [guarded].into();
    bed.apply(1, &first);
    let mut listeners = Vec::new();
    for host in 1..=2 {
        for port in [guarded, open] {
            let listen = move || TcpListener::bind(("0.0.0.0", port)).unwrap();
            listeners.push(inside(&bed.lan.namespace(host), listen).unwrap());
        }
    }
    let link_local = Ipv4Addr::new(169, 254, 231, 77);
    ip_says(&bed.lan.namespace(1), "address add 169.254.231.77/32 dev lo");
    let reaches = |to: IpAddr, port: u16| {
        let to = SocketAddr::from((to, port));
        inside(&a, || {
            TcpStream::connect_timeout(&to, Duration::from_secs(2)).is_ok()
        })
        .unwrap()
    };
    for host in [
        TestLan::address(1).into(),
        TestLan::address(2).into(),
        bed.planes[0].host_address(),
    ] {
        assert_eq!(
            (reaches(host, open), reaches(host, guarded)),
            (true, false),
            "{host}"
        );
    }
    assert!(!reaches(link_local.into(), open));
    drop(listeners);
    bed.end();
}

/// Finding F23: a published port takes no port from a program of the host, and such a program takes no published port.
#[test]
fn published_ports_and_programs_of_the_host_take_no_port_from_each_other() {
    let mut bed = Bed::new(2);
    serve(&bed.attach(2, "b", 3), "b");
    let (first, second) = (wanted(1, 2, &[(2, 3, 1)]), wanted(2, 2, &[(2, 3, 1)]));
    let (host, client) = (bed.lan.namespace(1), bed.lan.namespace(3));
    let listen = |address: &str| {
        let at = SocketAddr::new(address.parse().unwrap(), PUBLISHED);
        inside(&host, move || TcpListener::bind(at)).unwrap()
    };
    let apply = |wanted: &Wanted| {
        let applied = bed.runtime.block_on(bed.planes[0].apply(wanted.clone()));
        applied.unwrap().left_to_programs
    };
    let listeners = || bed.runtime.block_on(bed.planes[0].listeners()).unwrap();
    let tcp = (Protocol::Tcp, PUBLISHED);
    bed.apply(2, &second);
    for address in ["0.0.0.0", "::", "127.0.0.1"] {
        let own = listen(address).unwrap();
        let found = listeners().into_iter().find(|l| l.port == PUBLISHED).unwrap();
        let at = Some(address.parse::<IpAddr>().unwrap()).filter(|a| !a.is_unspecified());
        assert_eq!((found.protocol, found.address), (Protocol::Tcp, at));
        let own_name = std::fs::read_to_string("/proc/self/comm").unwrap();
        assert_eq!(found.program, own_name.trim_end());
        assert_eq!(apply(&first), [tcp].into(), "{address}");
        let asker = if at.is_some() { &host } else { &client };
        let to = at.unwrap_or_else(|| TestLan::address(1).into());
        let answer = std::thread::spawn(move || own.accept().unwrap().0.write_all(b"own").unwrap());
        assert_eq!(ask(asker, to, PUBLISHED).unwrap(), "own");
        answer.join().unwrap();
        assert!(
            ask(&client, TestLan::address(2), PUBLISHED)
                .unwrap()
                .starts_with("b "),
            "on other hosts the port is open"
        );
        // The program has ended.
        assert!(apply(&first).is_empty());
        assert!(
            ask(&client, TestLan::address(1), PUBLISHED)
                .unwrap()
                .starts_with("b ")
        );
        for address in ["0.0.0.0", "127.0.0.1"] {
            let refused = listen(address).unwrap_err();
            assert_eq!(refused.kind(), std::io::ErrorKind::AddrInUse, "{address}");
        }
        assert!(
            listeners().iter().all(|l| l.port != PUBLISHED),
            "held ports are not listed as ports of programs"
        );
        assert!(
            apply(&Wanted {
                ports: BTreeMap::new(),
                ..first.clone()
            })
            .is_empty()
        );
        drop(listen("0.0.0.0").expect("the port is free at once"));
    }
    assert!(apply(&first).is_empty());
    // A program that starts to listen while no daemon runs gets no clients: the published port continues to work.
    drop(bed.planes.remove(0));
    let own = std::iter::from_fn(|| Some(listen("0.0.0.0")))
        .take(100)
        .find_map(|l| {
            std::thread::sleep(Duration::from_millis(10));
            l.ok()
        });
    assert!(own.is_some(), "without a daemon the port is free");
    let again = bed.open(1);
    bed.planes.insert(0, again);
    let applied = bed.runtime.block_on(bed.planes[0].apply(first.clone())).unwrap();
    assert_eq!(
        (applied.left_to_programs, applied.shadowed),
        (BTreeSet::new(), [tcp].into())
    );
    assert!(
        ask(&client, TestLan::address(1), PUBLISHED)
            .unwrap()
            .starts_with("b ")
    );
    drop(own);
    let empty = Wanted {
        ports: BTreeMap::new(),
        ..first.clone()
    };
    bed.apply(1, &empty);
    let apply = |wanted: &Wanted| {
        bed.runtime
            .block_on(bed.planes[0].apply(wanted.clone()))
            .unwrap()
            .left_to_programs
    };
    // A program that listens on ::1 loses no clients. And a port that is published on one address leaves the others free.
    let own = listen("::1").unwrap();
    assert!(apply(&first).is_empty());
    drop(own);
    let mut bound = first.clone();
    bound.bound = [(tcp, TestLan::address(1).into())].into();
    assert!(apply(&bound).is_empty());
    let own = listen("127.0.0.1").unwrap();
    assert!(apply(&bound).is_empty());
    drop(own);
    bed.end();
}

/// An echo server in a namespace.
fn echo(namespace: &Path) {
    let listener = inside(namespace, || TcpListener::bind(("::", PORT)).unwrap()).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let mut bytes = [0; 4];
                while stream.read_exact(&mut bytes).is_ok() && stream.write_all(&bytes).is_ok() {}
            });
        }
    });
}

/// Opens a connection to an echo server. The closure sends data through it and waits for the answer.
fn open(namespace: &Path, address: IpAddr, port: u16) -> impl FnMut() -> std::io::Result<()> {
    let to = SocketAddr::from((address, port));
    let stream = inside(namespace, || TcpStream::connect_timeout(&to, bed::PATIENCE));
    let mut stream = stream.unwrap().unwrap();
    stream.set_read_timeout(Some(bed::PATIENCE)).unwrap();
    move || {
        stream.write_all(b"more")?;
        stream.read_exact(&mut [0; 4])
    }
}

#[test]
fn connections_to_a_lost_container_are_reset() {
    let bed = Bed::new(2);
    // The port is published for container 3.
    let all = [(1, 2, 1), (2, 3, 1)];
    let (a, b) = (bed.attach(1, "a", 2), bed.attach(2, "b", 3));
    echo(&b);
    for host in [1, 2] {
        bed.apply(host, &wanted(host, 2, &all));
    }
    let client = bed.lan.namespace(3);
    for (ip, host_ip) in FAMILIES {
        let all = [(1, 2, 1), (2, 3, 1)];
        bed.apply(1, &wanted(1, 2, &all));
        let mut said = [open(&a, ip(3), PORT), open(&client, host_ip(1), PUBLISHED)];
        for say in &mut said {
            say().unwrap();
        }
        // The host of the container is lost, so its route is removed.
        bed.apply(1, &wanted(1, 2, &all[..1]));
        for say in &mut said {
            let told = say().unwrap_err().kind();
            assert_eq!(told, std::io::ErrorKind::ConnectionReset, "{}", ip(3));
        }
    }
    bed.end();
}

/// The host of a container is lost and comes back at once, again and again. No new connection suffers from the flows that are
/// removed after a loss.
#[test]
fn connections_to_a_container_that_is_back_last() {
    let bed = Bed::new(2);
    let all = [(2, 3, 1)];
    echo(&bed.attach(2, "b", 3));
    bed.apply(2, &wanted(2, 2, &all));
    let client = bed.lan.namespace(3);
    for _ in 0..40 {
        for (_, host_ip) in FAMILIES {
            bed.apply(1, &wanted(1, 2, &[]));
            bed.apply(1, &wanted(1, 2, &all));
            let mut say = open(&client, host_ip(1), PUBLISHED);
            say().unwrap();
        }
    }
    bed.end();
}

/// A client that is being connected to a container when the container is lost reaches another one at its next try. So does a
/// later client with the same port.
#[test]
fn connections_that_a_lost_container_never_answered_are_led_to_another() {
    let bed = Bed::new(2);
    let silent = bed.attach(2, "b", 3);
    serve(&bed.attach(2, "c", 4), "c");
    let led_to = |last: u8| {
        let all = [(2, last, 1)];
        for host in [1, 2] {
            let mut wanted = wanted(host, 2, &all);
            for ((_, port), backends) in &mut wanted.ports {
                if *port == PUBLISHED {
                    *backends = FAMILIES.map(|(ip, _)| (ip(last), PORT)).into();
                }
            }
            (wanted.published).extend(FAMILIES.map(|(ip, _)| (ip(last), Protocol::Tcp, PORT)));
            bed.apply(host, &wanted);
        }
    };
    ip_says(&silent, "link set eth0 down");
    let client = bed.lan.namespace(3);
    for (_, host_ip) in FAMILIES {
        led_to(3);
        let waiting = std::thread::spawn({
            let client = client.clone();
            move || {
                inside(&client, || {
                    let to = SocketAddr::from((host_ip(1), PUBLISHED));
                    let mut text = String::new();
                    TcpStream::connect_timeout(&to, 3 * bed::PATIENCE)?.read_to_string(&mut text)?;
                    Ok::<_, std::io::Error>(text)
                })
                .unwrap()
            }
        });
        // The first packet has been sent to the silent container when its flow is listed.
        let wait = || std::thread::sleep(Duration::from_millis(200));
        wait();
        assert!(!waiting.is_finished(), "nobody answers yet");
        led_to(4);
        let answer = waiting.join().unwrap().unwrap();
        assert!(answer.starts_with("c "), "{answer}");
    }
    bed.end();
}

/// A host may have routes for marked packets. Packets from the dataplane must not match them.
#[test]
fn a_connection_leaves_the_dataplane_without_a_mark() {
    let bed = Bed::new(2);
    let all = [(1, 2, 1), (2, 3, 1), (2, 4, 1)];
    let a = bed.attach(1, "a", 2);
    for (id, last) in [("b", 3), ("c", 4)] {
        serve_udp(&bed.attach(2, id, last), "there");
    }
    for host in 1..=2 {
        let mut wanted = wanted(host, 2, &all);
        let remote = [ip(3), ip(4)].to_vec();
        wanted.vips = [(ip(100), (1, remote))].into();
        bed.apply(host, &wanted);
    }
    ip_says(&bed.lan.namespace(1), "rule add fwmark 1 prohibit");
    for n in 0..20 {
        // Nobody repeats a lost datagram, so the first one must arrive.
        let answer = ask_udp(&a, ip(100), PORT).ok();
        assert_eq!(answer, Some(format!("there {}", ip(2))), "flow {n}");
    }
    bed.end();
}

#[test]
fn a_container_cannot_send_from_the_address_of_another() {
    let bed = Bed::new(2);
    let all = [(1, 2, 1), (2, 3, 1), (1, 4, 1), (1, 5, 2)];
    let spaces = [(1, "a", 2), (2, "b", 3), (1, "c", 4), (1, "d", 5)].map(|(h, id, n)| bed.attach(h, id, n));
    for host in 1..=2 {
        bed.apply(host, &wanted(host, 2, &all));
    }
    for (ip, host_ip) in FAMILIES {
        let got = inside(&spaces[1], || UdpSocket::bind((ip(3), 9)).unwrap()).unwrap();
        got.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
        // The container uses its own address, that of a neighbour on the same host, and that of a remote one. A container of
        // another network tries as well.
        for (from, source, arrives) in [
            (&spaces[0], ip(2), true),
            (&spaces[0], ip(4), false),
            (&spaces[0], ip(77), false),
            (&spaces[0], host_ip(1), false),
            (&spaces[3], ip(2), false),
        ] {
            give(from, source);
            inside(from, || {
                let socket = UdpSocket::bind((source, 0)).unwrap();
                let _ = socket.send_to(b"who", (ip(3), 9));
            })
            .unwrap();
            let heard = got.recv_from(&mut [0; 8]).is_ok();
            assert_eq!(heard, arrives, "as {source}");
        }
    }
    bed.end();
}

/// Adds an address to a container, as its root user could.
fn give(namespace: &Path, address: IpAddr) {
    let (bits, nodad) = if address.is_ipv4() {
        (32, "")
    } else {
        (128, " nodad")
    };
    let line = format!("address replace {address}/{bits} dev eth0{nodad}");
    ip_says(namespace, &line);
}

/// Runs ip(8) in a namespace, and returns its output.
fn ip_says(namespace: &Path, line: &str) -> String {
    let run = || std::process::Command::new("ip").args(line.split(' ')).output();
    let said = inside(namespace, run).unwrap().expect("this test needs ip(8)");
    assert!(said.status.success(), "{line}: {said:?}");
    String::from_utf8(said.stdout).unwrap()
}

/// Reads an IPv6 setting of a namespace.
fn setting(namespace: &Path, path: &str) -> String {
    let read = || std::fs::read_to_string(format!("/proc/sys/net/ipv6/{path}"));
    inside(namespace, read).unwrap().unwrap().trim().to_owned()
}

#[test]
fn a_host_forwards_ipv6_only_when_needed_and_still_accepts_its_router() {
    let bed = Bed::new(2);
    let host = bed.lan.namespace(1);
    let a = bed.attach_in(1, "a", &[ip(2)], false);
    let told = |path: &str| setting(&host, path);
    assert_eq!(told("conf/eth0/accept_ra"), "1");
    let mut four = wanted(1, 2, &[(1, 2, 1)]);
    four.endpoints.retain(|address, _| address.is_ipv4());
    four.vips.retain(|address, _| address.is_ipv4());
    four.ports.insert((Protocol::Tcp, PUBLISHED), vec![(ip(2), PORT)]);
    four.ports.remove(&(Protocol::Udp, PUBLISHED));
    bed.apply(1, &four);
    // A container without IPv6 addresses keeps the default settings as well.
    assert_eq!(setting(&a, "conf/eth0/accept_ra"), "1");
    assert_eq!(told("conf/all/forwarding"), "0");
    serve(&a, "a");
    let client = bed.lan.namespace(3);
    assert!(ask(&client, TestLan::address(1), PUBLISHED).is_ok());
    // IPv6 clients reach it too, although the host forwards no IPv6.
    let said = ask(&client, TestLan::address_ipv6(1), PUBLISHED).unwrap();
    assert!(said.starts_with("a "), "{said}");
    let mut only = four.clone();
    only.only_ipv4.insert((Protocol::Tcp, PUBLISHED));
    bed.apply(1, &only);
    assert!(ask(&client, TestLan::address_ipv6(1), PUBLISHED).is_err());
    assert!(ask(&client, TestLan::address(1), PUBLISHED).is_ok());
    // A remote container is enough if a published port leads to it.
    let all = [(1, 2, 1), (2, 3, 1)];
    serve(&bed.attach(2, "b", 3), "b");
    let mut six = wanted(1, 2, &all);
    six.endpoints.retain(|address, _| address.is_ipv4());
    bed.apply(1, &six);
    assert_eq!(bed.apply(1, &six), 0, "again");
    bed.apply(2, &wanted(2, 2, &all));
    assert_eq!(told("conf/all/forwarding"), "1");
    assert_eq!(told("conf/eth0/accept_ra"), "2");
    let seen = format!("b {}", TestLan::address_ipv6(3));
    assert_eq!(ask(&client, TestLan::address_ipv6(1), PUBLISHED).unwrap(), seen);
    // Programs of the host reach the port at each of its addresses.
    let own: [IpAddr; 4] = [
        TestLan::address(1).into(),
        Ipv4Addr::LOCALHOST.into(),
        Ipv6Addr::LOCALHOST.into(),
        TestLan::address_ipv6(1).into(),
    ];
    for to in own {
        let said = ask(&host, to, PUBLISHED).unwrap();
        assert!(said.starts_with("b "), "{to}: {said}");
    }
    bed.end();
}

/// A server that answers with the addresses in the PROXY header, and with the data that it received.
fn serve_proxied(namespace: &Path, name: &'static str) {
    let listener = inside(namespace, || TcpListener::bind(("::", PORT + 1)).unwrap()).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut head = [0; 16];
            let _ = stream.read_exact(&mut head);
            let mut rest = vec![0; usize::from(head[15])];
            let _ = stream.read_exact(&mut rest);
            let (client, asked) = match head[13] {
                0x11 => {
                    let at = |n: usize| IpAddr::from(<[u8; 4]>::try_from(&rest[n..n + 4]).unwrap());
                    (at(0), at(4))
                }
                _ => {
                    let at = |n: usize| IpAddr::from(<[u8; 16]>::try_from(&rest[n..n + 16]).unwrap());
                    (at(0).to_canonical(), at(16).to_canonical())
                }
            };
            let mut said = [0; 5];
            let _ = stream.read_exact(&mut said);
            let said = String::from_utf8_lossy(&said);
            let _ = stream.write_all(format!("{name} {client} {asked} {said}").as_bytes());
        }
    });
}

#[test]
fn a_port_with_the_proxy_protocol_tells_backends_the_clients_address() {
    let bed = Bed::new(3);
    let all = [(1, 2, 1), (2, 3, 1)];
    let (a, b) = (bed.attach(1, "a", 2), bed.attach(2, "b", 3));
    serve_proxied(&a, "a");
    serve_proxied(&b, "b");
    let told = |host: u8, proxied: bool, behind: &[u8]| {
        let mut wanted = wanted(host, 3, &all);
        let place = (Protocol::Tcp, PUBLISHED + 1);
        let both = behind.iter().flat_map(|n| [ip(*n), ip6(*n)]);
        wanted.ports.insert(place, both.map(|a| (a, PORT + 1)).collect());
        wanted
            .published
            .extend(behind.iter().map(|n| (ip(*n), Protocol::Tcp, PORT + 1)));
        let four = behind.iter().map(|n| (ip(*n), PORT + 1)).collect();
        wanted.proxied.extend(proxied.then_some((PUBLISHED + 1, four)));
        wanted
    };
    for host in 1..=3 {
        bed.apply(host, &told(host, true, &[2, 3]));
    }
    let client = bed.lan.namespace(4);
    let ask_from = |from: &Path, host: IpAddr| -> std::io::Result<String> {
        inside(from, || {
            let mut stream =
                TcpStream::connect_timeout(&(host, PUBLISHED + 1).into(), Duration::from_secs(2))?;
            stream.set_read_timeout(Some(Duration::from_secs(2)))?;
            stream.write_all(b"hello")?;
            let mut text = String::new();
            stream.read_to_string(&mut text)?;
            Ok(text)
        })
        .unwrap()
    };
    let ask = |host: IpAddr| ask_from(&client, host);
    for (host, (_, host_ip)) in (1..=3).flat_map(|host| FAMILIES.map(|family| (host, family))) {
        let (own, mut seen) = (host_ip(host), BTreeSet::new());
        for _ in 0..4 {
            let said = ask(own).unwrap();
            let (name, rest) = said.split_at(1);
            assert_eq!(rest, format!(" {} {own} hello", host_ip(4)));
            seen.insert(name.to_owned());
        }
        assert_eq!(seen.len(), 2, "both backends get clients of {own}");
    }
    // Every address of the host works, also for a program of the host itself.
    for own in [Ipv4Addr::LOCALHOST.into(), TestLan::address_ipv6(1).into()] {
        let said = ask_from(&bed.lan.namespace(1), own).unwrap();
        assert_eq!(said[1..], format!(" {own} {own} hello"));
    }
    // The port is open for one family if its backends or its address are of that family. It leads to all backends.
    for (at, (ip, host_ip)) in FAMILIES.into_iter().enumerate() {
        for bound in [Some(host_ip(1)), None] {
            let (mut wanted, place) = (told(1, true, &[2, 3]), (Protocol::Tcp, PUBLISHED + 1));
            let same = [2, 3].map(|n| (ip(n), PORT + 1)).to_vec();
            wanted.ports.insert(place, same);
            wanted.bound.extend(bound.map(|address| (place, address)));
            bed.apply(1, &wanted);
            let own = host_ip(1);
            // The proxy opens its socket a moment later.
            let began = Instant::now();
            while ask(own).is_err() && began.elapsed() < Duration::from_secs(2) {}
            let seen: BTreeSet<String> = (0..4).map(|_| ask(own).unwrap()).collect();
            let each = ["a", "b"].map(|name| format!("{name} {} {own} hello", host_ip(4)));
            assert_eq!(seen, each.into(), "{bound:?}");
            let other = FAMILIES[1 - at].1;
            assert!(ask(other(1)).is_err(), "{bound:?}");
        }
    }
    bed.apply(1, &told(1, true, &[2, 3]));
    // A container cannot use the proxy to reach other networks.
    let refused = inside(&a, || {
        let gateway = (Ipv4Addr::new(169, 254, 1, 1), PUBLISHED + 1);
        TcpStream::connect_timeout(&gateway.into(), Duration::from_secs(2)).map(drop)
    });
    let refused = refused.unwrap().expect_err("refused").kind();
    assert_eq!(refused, std::io::ErrorKind::ConnectionRefused);
    // A removed backend gets no connections, and one that does not answer is skipped.
    for host in 1..=3 {
        bed.apply(host, &told(host, true, &[3]));
    }
    for _ in 0..4 {
        assert!(ask(TestLan::address(1).into()).unwrap().starts_with("b "));
    }
    // Without the PROXY protocol, the kernel leads the connection, and the first bytes come from the client.
    for host in 1..=3 {
        bed.apply(host, &told(host, false, &[3]));
    }
    assert!(!ask(TestLan::address(1).into()).is_ok_and(|said| said.contains("hello")));
    for host in 1..=3 {
        bed.apply(host, &Wanted::default());
    }
    assert!(ask(TestLan::address(1).into()).is_err(), "closed");
    bed.end();
}

#[test]
fn a_container_reaches_itself_through_its_virtual_address_and_an_empty_one_refuses() {
    let bed = Bed::new(1);
    let (host, client) = (bed.lan.namespace(1), bed.lan.namespace(2));
    let b = bed.attach(1, "b", 3);
    serve(&b, "b");
    let mut wanted = wanted(1, 1, &[(1, 3, 1)]);
    for (ip, _) in FAMILIES {
        wanted.vips.insert(ip(101), (1, vec![]));
    }
    bed.apply(1, &wanted);
    for (ip, gateway) in [(FAMILIES[0].0, "b 169.254.1.1"), (FAMILIES[1].0, "b fd72:")] {
        assert_eq!(
            ask(&b, ip(3), PORT).unwrap(),
            format!("b {}", ip(3)),
            "at its own address"
        );
        let seen = ask(&b, ip(100), PORT).unwrap();
        assert!(seen.starts_with(gateway), "{seen}");
        // Clients are refused at once, and do not wait for a timeout.
        let refused = ask(&b, ip(101), PORT).unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
    }
    for (_, host_ip) in FAMILIES {
        assert!(ask(&client, host_ip(1), PUBLISHED).is_ok());
    }
    // After the dataplane was removed, no rule leads to the port any more.
    bed.runtime.block_on(bed.planes[0].destroy()).unwrap();
    for (_, host_ip) in FAMILIES {
        let refused = ask(&host, host_ip(1), PUBLISHED).unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
    }
    let addresses = || std::fs::read_to_string("/proc/thread-self/net/if_inet6").unwrap();
    let addresses = inside(&host, addresses).unwrap();
    assert!(!addresses.contains("fd727377"), "{addresses}");
    bed.end();
}

#[test]
fn containers_have_ipv6_although_their_host_has_disabled_it() {
    let bed = Bed::new(2);
    let host = bed.lan.namespace(1);
    let off = || std::fs::write("/proc/sys/net/ipv6/conf/all/disable_ipv6", "1");
    inside(&host, off).unwrap().unwrap();
    let all = [(1, 2, 1), (2, 3, 1)];
    let (a, b) = (bed.attach(1, "a", 2), bed.attach(2, "b", 3));
    serve(&a, "a");
    serve(&b, "b");
    for host in 1..=2 {
        bed.apply(host, &wanted(host, 2, &all));
        assert_eq!(bed.apply(host, &wanted(host, 2, &all)), 0, "again");
    }
    for (ip, _) in FAMILIES {
        assert_eq!(ask(&a, ip(3), PORT).unwrap(), format!("b {}", ip(2)));
        assert!(ask(&a, ip(100), PORT).is_ok());
    }
    let client = bed.lan.namespace(3);
    assert!(ask(&client, TestLan::address(1), PUBLISHED).is_ok());
    let out = ask(&a, TestLan::address_ipv6(3), PORT).unwrap_err();
    assert_eq!(
        out.kind(),
        std::io::ErrorKind::NetworkUnreachable,
        "there is no IPv6 way out of the host"
    );
    bed.end();
}

#[test]
fn an_outdated_or_incomplete_device_is_replaced() {
    let mut bed = Bed::new(2);
    let all = [(1, 2, 1), (2, 3, 1)];
    let (a, b) = (bed.attach(1, "a", 2), bed.attach(2, "b", 3));
    serve(&a, "a");
    serve(&b, "b");
    bed.apply(1, &wanted(1, 2, &all));
    bed.apply(2, &wanted(2, 2, &all));
    let plane = bed.dir.path().join("h2/dataplane");
    let probe = Probe {
        host: TestLan::address(2),
        encrypted: false,
        large: true,
    };
    let answers = |bed: &Bed| {
        let asked = bed.planes[0].probe_peers([probe].into(), Duration::from_millis(300));
        !bed.runtime.block_on(asked).unwrap().is_empty()
    };
    let client = bed.lan.namespace(3);
    // A device of an earlier version with another index, and an incomplete device.
    for lines in [
        &["link del overlay", "link add overlay type bridge"][..],
        &[
            "route del default dev overlay",
            "-6 address flush dev overlay",
            "-6 neigh flush dev overlay nud permanent",
        ],
    ] {
        for line in lines {
            ip_says(&plane, line);
        }
        assert!(!answers(&bed), "{lines:?}");
        bed.planes.remove(1);
        let again = bed.open(2);
        bed.planes.insert(1, again);
        assert!(bed.apply(2, &wanted(2, 2, &all)) > 0);
        // The kernel needs a moment before it routes to a new address.
        assert!(
            (0..5).any(|_| answers(&bed)),
            "the kernel of the host answers again"
        );
        assert_eq!(bed.apply(2, &wanted(2, 2, &all)), 0, "again");
        for (ip, host_ip) in FAMILIES {
            assert_eq!(ask(&b, ip(2), PORT).unwrap(), format!("a {}", ip(3)));
            let told = format!("b {}", host_ip(3));
            assert_eq!(ask(&client, host_ip(1), PUBLISHED).unwrap(), told);
        }
    }
    bed.end();
}
