//! The dataplane against the real kernel: real namespaces, links, tables and connections. Needs root.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::begins::begins;
use net::{
    Dataplane, DataplaneConfig, Encryption, Endpoint, EndpointAddress, EndpointConfig, Protocol, Steering,
    Wanted, Zone,
};

/// Runs a closure in a container's namespace, on a thread of its own.
fn within<T: Send + 'static>(namespace: &Path, job: impl FnOnce() -> T + Send + 'static) -> T {
    let file = std::fs::File::open(namespace).expect("a namespace");
    std::thread::spawn(move || {
        use std::os::fd::AsFd;
        let kind = rustix::thread::LinkNameSpaceType::Network;
        rustix::thread::move_into_link_name_space(file.as_fd(), Some(kind)).expect("enter it");
        job()
    })
    .join()
    .expect("the job")
}

/// A server in a container that answers each connection with its name and the address of its client.
fn serve(namespace: &Path, name: &'static str, port: u16) {
    let listener = within(namespace, move || {
        TcpListener::bind(("0.0.0.0", port)).expect("listen")
    });
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut stream = stream;
            let peer = stream.peer_addr().map(|p| p.ip().to_string()).unwrap_or_default();
            let _ = stream.write_all(format!("{name} {peer}").as_bytes());
        }
    });
}

fn ask(to: impl Into<SocketAddr>) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&to.into(), Duration::from_secs(2))?;
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}

fn ask_from(namespace: &Path, to: (IpAddr, u16)) -> std::io::Result<String> {
    within(namespace, move || ask(to))
}

/// Asks the name server of a container for the IPv4 addresses of a name.
fn resolve(namespace: &Path, name: &str) -> Vec<IpAddr> {
    resolve_as(namespace, name, 1)
}

/// Asks the name server of a container for records of a type: A (1) or AAAA (28).
fn resolve_as(namespace: &Path, name: &str, kind: u8) -> Vec<IpAddr> {
    let mut query = vec![0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        query.push(u8::try_from(label.len()).expect("short"));
        query.extend_from_slice(label.as_bytes());
    }
    query.extend_from_slice(&[0, 0, kind, 0, 1]);
    within(namespace, move || {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
        socket
            .set_read_timeout(Some(Duration::from_secs(10)))
            .expect("a time limit");
        socket.send_to(&query, "127.0.0.11:53").expect("ask");
        let mut buffer = [0u8; 1500];
        let len = socket.recv(&mut buffer).expect("an answer");
        let count = usize::from(buffer[7]);
        // The answers come last. Each has 12 bytes (pointer, type, class, TTL, length) before its address.
        let each = if kind == 1 { 16 } else { 28 };
        let end = &buffer[len - count * each..len];
        end.chunks(each)
            .map(|a| match a.len() {
                16 => IpAddr::from(<[u8; 4]>::try_from(&a[12..]).expect("IPv4")),
                _ => IpAddr::from(<[u8; 16]>::try_from(&a[12..]).expect("IPv6")),
            })
            .collect()
    })
}

struct Bed {
    plane: Dataplane,
    dir: tempfile::TempDir,
    name: &'static str,
}

impl Bed {
    async fn new(name: &'static str) -> Self {
        assert!(rustix::process::geteuid().is_root(), "this test needs root");
        // The test harness names each thread after its test.
        begins(std::thread::current().name().unwrap_or(name));
        let dir = tempfile::tempdir().expect("a folder");
        let plane = Dataplane::open(Self::config(name, dir.path()))
            .await
            .expect("a dataplane");
        Self { plane, dir, name }
    }

    fn config(name: &str, dir: &Path) -> DataplaneConfig {
        DataplaneConfig {
            name: name.into(),
            state_dir: dir.to_owned(),
            upstream: vec![],
            blocked: vec![],
            encryption: Encryption::Auto,
            steering: Steering::default(),
        }
    }

    async fn attach(&self, id: &str, address: IpAddr) -> PathBuf {
        self.attach_with(id, address, Vec::new()).await
    }

    async fn attach_with(&self, id: &str, address: IpAddr, upstream: Vec<SocketAddr>) -> PathBuf {
        let endpoint = EndpointConfig {
            frees_dns_port: false,
            // So each test has containers of both kinds.
            own_users: id == "a",
            mac: None,
            id: id.into(),
            addresses: vec![EndpointAddress {
                address,
                subnets: Vec::new(),
                internal: false,
                interface: net::Interface::default(),
            }],
            upstream,
        };
        self.plane.attach(endpoint).await.expect("attach")
    }
}

fn ip(last: u8) -> IpAddr {
    Ipv4Addr::new(10, 99, 0, last).into()
}

fn wanted(port: u16) -> Wanted {
    let endpoint = |network, internal| Endpoint {
        network,
        internal,
        encrypted: false,
    };
    let asker = |networks: &[u32], internal| (networks.to_vec(), internal);
    Wanted {
        endpoints: BTreeMap::from([
            (ip(2), endpoint(1, false)),
            (ip(3), endpoint(1, false)),
            (ip(4), endpoint(2, true)),
        ]),
        vips: BTreeMap::from([(ip(100), (1, vec![ip(2), ip(3)])), (ip(101), (1, vec![]))]),
        mapped_ports: [(100, 9090), (101, 9090), (2, 8080), (3, 8080)]
            .map(|(own, target)| ((ip(own), Protocol::Tcp, 88), target))
            .into(),
        ports: BTreeMap::from([((Protocol::Tcp, port), vec![(ip(2), 8080), (ip(3), 8080)])]),
        zone: Zone {
            containers: BTreeMap::from([("a".into(), asker(&[1], false)), ("c".into(), asker(&[2], true))]),
            names: BTreeMap::from([
                (
                    (1, "web".into()),
                    vec![ip(100), "fd07::64".parse().expect("an address")],
                ),
                ((1, "tasks.web".into()), vec![ip(2), ip(3)]),
            ]),
            network_names: BTreeMap::new(),
            overrides: BTreeMap::new(),
            reverse: BTreeMap::new(),
            srv: BTreeMap::new(),
        },
        ..Wanted::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn containers_of_a_network_reach_each_other_by_address_name_and_port_and_no_others() {
    let bed = Bed::new("tst1").await;
    let (a, b, c) = (
        bed.attach("a", ip(2)).await,
        bed.attach("b", ip(3)).await,
        bed.attach("c", ip(4)).await,
    );
    bed.plane.apply(wanted(18_091)).await.expect("apply");
    assert_eq!(
        bed.plane.apply(wanted(18_091)).await.expect("apply").changed,
        0,
        "the same state again changes nothing"
    );
    serve(&a, "a", 8080);
    serve(&b, "b", 8080);
    serve(&c, "c", 8080);

    assert_eq!(ask_from(&a, (ip(3), 8080)).expect("same network"), "b 10.99.0.2");
    assert!(ask_from(&a, (ip(4), 8080)).is_err(), "another network");
    assert!(ask_from(&c, (ip(2), 8080)).is_err(), "another network");
    assert!(
        ask_from(&c, (ip(100), 8080)).is_err(),
        "a virtual address of another network"
    );

    let seen: BTreeSet<String> = (0..40)
        .map(|_| ask_from(&b, (ip(100), 8080)).expect("virtual address"))
        .collect();
    // If b reaches itself, it sees the gateway as its client.
    assert_eq!(
        seen,
        BTreeSet::from(["a 10.99.0.3".to_owned(), "b 169.254.1.1".to_owned()])
    );

    let mapped = (0..40).map(|_| ask_from(&b, (ip(100), 88)).expect("mapped port"));
    assert_eq!(BTreeSet::from_iter(mapped), seen);
    assert!(
        ask_from(&c, (ip(100), 88)).is_err(),
        "a mapped port of another network"
    );
    let refused = ask_from(&a, (ip(101), 88)).expect_err("a mapped port without a backend");
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);

    // Clients are refused at once, and do not wait for a timeout.
    let refused = ask_from(&a, (ip(101), 8080)).expect_err("a virtual address without a backend");
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);

    let seen: BTreeSet<String> = (0..40)
        .map(|_| ask(([127, 0, 0, 1], 18_091)).expect("published")[..1].to_owned())
        .collect();
    assert_eq!(seen.len(), 2, "a published port reaches both");

    assert_eq!(resolve(&a, "web"), [ip(100)]);
    assert_eq!(
        resolve_as(&a, "web", 28),
        ["fd07::64".parse::<IpAddr>().expect("an address")]
    );
    assert!(
        resolve_as(&a, "tasks.web", 28).is_empty(),
        "it has no IPv6 address"
    );
    assert_eq!(
        BTreeSet::from_iter(resolve(&a, "TASKS.web")),
        BTreeSet::from([ip(2), ip(3)])
    );
    assert!(resolve(&c, "web").is_empty(), "the name is in another network");
    bed.plane.destroy().await.expect("destroy");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_containers_own_name_server_is_asked_from_its_namespace() {
    let bed = Bed::new("tst8").await;
    let elsewhere = Ipv4Addr::new(192, 0, 2, 7);
    let server = bed.attach("b", ip(3)).await;
    let at: SocketAddr = (ip(3), 53).into();
    let a = bed.attach_with("a", ip(2), vec![at]).await;
    bed.plane.apply(wanted(18_098)).await.expect("apply");
    let socket = within(&server, move || UdpSocket::bind(at).expect("a name server"));
    let asked = std::thread::spawn(move || {
        let mut buffer = [0u8; 512];
        let (len, from) = socket.recv_from(&mut buffer).expect("a question");
        // The answer is the question with one record: the same name, type A, class IN, 1 s, 4 bytes.
        buffer[2..8].copy_from_slice(&[0x81, 0x80, 0, 1, 0, 1]);
        let answer = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4];
        let answer = [&buffer[..len], &answer, &elsewhere.octets()].concat();
        socket.send_to(&answer, from).expect("answer");
        from.ip()
    });
    assert_eq!(
        resolve(&a, "web"),
        [ip(100)],
        "names of the cluster are still resolved"
    );
    assert_eq!(resolve(&a, "db.example"), [IpAddr::from(elsewhere)]);
    assert_eq!(asked.join().expect("the name server"), ip(2));
    bed.plane.destroy().await.expect("destroy");
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_interrupt_no_connection() {
    let bed = Bed::new("tst2").await;
    let (a, b) = (bed.attach("a", ip(2)).await, bed.attach("b", ip(3)).await);
    bed.plane.apply(wanted(18_092)).await.expect("apply");
    serve(&a, "a", 8080);
    serve(&b, "b", 8080);
    let client = std::thread::spawn(|| {
        let (mut done, mut failed) = (0, 0);
        let until = Instant::now() + Duration::from_secs(2);
        while Instant::now() < until {
            match ask(([127, 0, 0, 1], 18_092)) {
                Ok(text) if !text.is_empty() => done += 1,
                Ok(_) | Err(_) => failed += 1,
            }
        }
        (done, failed)
    });
    let mut changes = 0;
    while !client.is_finished() {
        let mut next = wanted(18_092);
        // The first backend, the second, and both: so the number of slots and their backends change.
        let behind = [&[2][..], &[3], &[2, 3]][changes % 3];
        let behind = behind.iter().map(|n| (ip(*n), 8080)).collect();
        next.ports.insert((Protocol::Tcp, 18_092), behind);
        bed.plane.apply(next).await.expect("apply");
        changes += 1;
    }
    let (done, failed) = client.join().expect("the client");
    println!("{done} connections over {changes} changes");
    assert!(
        done > 100 && changes > 20,
        "{done} connections, {changes} changes"
    );
    assert_eq!(failed, 0);
    bed.plane.destroy().await.expect("destroy");
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_are_spread_evenly_over_any_number_of_backends() {
    const MOST: u8 = 100;
    let bed = Bed::new("tst5").await;
    let address = |address| EndpointAddress {
        address,
        subnets: Vec::new(),
        internal: false,
        interface: net::Interface::default(),
    };
    let all = EndpointConfig {
        frees_dns_port: false,
        own_users: false,
        mac: None,
        id: "all".into(),
        addresses: (1..=MOST).map(|n| address(ip(n))).collect(),
        upstream: Vec::new(),
    };
    let all = bed.plane.attach(all).await.expect("attach");
    let client = bed.attach("client", ip(200)).await;
    let listener = within(&all, || TcpListener::bind("0.0.0.0:8080").expect("listen"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let at = stream
                .local_addr()
                .map(|a| a.ip().to_string())
                .unwrap_or_default();
            let _ = stream.write_all(at.as_bytes());
        }
    });
    // Small numbers, and those around the limit up to which each backend has one slot.
    for count in [1, 2, 3, 10, 63, 64, 65, MOST, 64, 2] {
        let behind: Vec<IpAddr> = (1..=count).map(ip).collect();
        let endpoint = Endpoint {
            network: 1,
            internal: false,
            encrypted: false,
        };
        let wanted = Wanted {
            endpoints: behind.iter().chain([&ip(200)]).map(|a| (*a, endpoint)).collect(),
            ports: [(
                (Protocol::Tcp, 18_095),
                behind.iter().map(|a| (*a, 8080)).collect(),
            )]
            .into(),
            vips: [(ip(201), (1, behind))].into(),
            ..Wanted::default()
        };
        bed.plane.apply(wanted).await.expect("apply");
        // The chance that a backend gets no connection, or 2.5 times its share, is below one in 100,000 runs.
        let mean = 20;
        let rounds = u32::from(count) * mean;
        let through_address = within(&client, move || {
            (0..rounds)
                .map(|_| ask((ip(201), 8080)).expect("a virtual address"))
                .collect::<Vec<_>>()
        });
        let through_port = (0..rounds).map(|_| ask(([127, 0, 0, 1], 18_095)).expect("a published port"));
        for answers in [through_address, through_port.collect()] {
            let mut times: BTreeMap<String, u32> = BTreeMap::new();
            answers
                .into_iter()
                .for_each(|at| *times.entry(at).or_default() += 1);
            assert_eq!(times.len(), usize::from(count), "each gets some: {times:?}");
            let most = times.values().max().copied().unwrap_or_default();
            assert!(count < 3 || most < mean * 5 / 2, "{count}: {times:?}");
        }
    }
    bed.plane.destroy().await.expect("destroy");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_configured_cpus_carry_the_packets() {
    let bed = Bed::new("tst4").await;
    let steered = |bed: &Bed| {
        let inner = bed.dir.path().join("dataplane");
        let mask = within(&inner, || {
            std::fs::read_to_string("/proc/sys/net/core/rps_default_mask")
        });
        mask.map(|m| m.trim().chars().any(|c| !matches!(c, '0' | ',')))
    };
    let spread = steered(&bed).expect("this test needs net.core.rps_default_mask");
    let online = std::fs::read_to_string("/sys/devices/system/cpu/online").expect("the CPUs");
    let many = online.contains(['-', ',']);
    assert_eq!(spread, many, "all CPUs carry packets, if there are several");
    let sender = DataplaneConfig {
        steering: Steering::Sender,
        ..Bed::config(bed.name, bed.dir.path())
    };
    let again = Dataplane::open(sender).await.expect("it is adopted");
    assert!(
        !steered(&bed).expect("the setting"),
        "only the sender's CPU carries a packet"
    );
    again.destroy().await.expect("destroy");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dataplane_is_adopted_after_a_restart_and_removed_completely() {
    let counts = |name: &str| {
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").expect("mounts");
        let links = std::fs::read_to_string("/proc/net/dev").expect("links");
        (
            mounts.lines().filter(|l| l.contains("nsfs")).count(),
            links.contains(&format!("rs-{name}")),
        )
    };
    let bed = Bed::new("tst3").await;
    let a = bed.attach("a", ip(2)).await;
    bed.plane.apply(wanted(18_093)).await.expect("apply");
    serve(&a, "a", 8080);
    let again = Dataplane::open(Bed::config(bed.name, bed.dir.path()))
        .await
        .expect("it is adopted");
    assert_eq!(again.attached(), ["a"]);
    assert_eq!(
        again.apply(wanted(18_093)).await.expect("apply").changed,
        0,
        "the kernel still has the whole state"
    );
    // Half of the slots of the port lead to b, which does not exist.
    assert!(ask(([127, 0, 0, 1], 18_093)).map_or(true, |t| t.starts_with('a')));
    let began = Instant::now();
    for i in 0..50u8 {
        bed.attach(&format!("x{i}"), ip(10 + i)).await;
    }
    println!("attach: {:.1} ms each", began.elapsed().as_secs_f64() * 20.0);
    for i in 0..50 {
        bed.plane.detach(&format!("x{i}")).await.expect("detach");
    }
    again.destroy().await.expect("destroy");
    bed.plane.destroy().await.expect("destroy is idempotent");
    let (_, link) = counts(bed.name);
    assert!(!link, "the host's link is gone");
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").expect("mounts");
    assert!(
        !mounts.contains(&bed.dir.path().display().to_string()),
        "no namespace is kept"
    );
}

#[test]
fn links_of_a_test_lan_lose_packets_in_one_direction_in_both_or_completely() {
    assert!(rustix::process::geteuid().is_root(), "this test needs root");
    let dir = tempfile::tempdir().expect("a folder");
    let mut lan = net::TestLan::make(dir.path()).expect("a network");
    for host in 1..=3 {
        lan.add(host).expect("a host");
    }
    let listen = |host: u8| {
        net::inside(&lan.namespace(host), || {
            let socket = UdpSocket::bind((net::TestLan::address(host), 7)).expect("bind");
            socket
                .set_read_timeout(Some(Duration::from_millis(300)))
                .expect("a timeout");
            socket
        })
        .expect("inside")
    };
    let sockets = [listen(1), listen(2), listen(3)];
    // Whether one of `tries` datagrams reaches `to` within 300 ms. Late datagrams of earlier tries do not count.
    let mut sent = 0u16;
    let mut hears = |from: u8, to: u8, tries: usize| {
        (0..tries).any(|_| {
            sent += 1;
            let what = [sent.to_be_bytes().as_slice(), &[from, to]].concat();
            let socket = &sockets[usize::from(from) - 1];
            let _ = socket.send_to(&what, (net::TestLan::address(to), 7));
            let mut bytes = [0u8; 4];
            while sockets[usize::from(to) - 1].recv_from(&mut bytes).is_ok() {
                if bytes == *what {
                    return true;
                }
            }
            false
        })
    };
    let mut all = |lost: &[(u8, u8)]| {
        for (from, to) in [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)] {
            let cut = lost.contains(&(from, to));
            // A busy machine may lose or delay a datagram, but a cut link loses all of them.
            let heard = hears(from, to, if cut { 1 } else { 10 });
            assert_eq!(heard, !cut, "{from} -> {to}, lost: {lost:?}");
        }
    };
    all(&[]);
    lan.lose(1, 2, true).expect("lose");
    lan.lose(1, 2, true)
        .expect("the same state again changes nothing");
    all(&[(1, 2)]);
    lan.lose(2, 1, true).expect("lose");
    all(&[(1, 2), (2, 1)]);
    lan.lose(1, 2, false).expect("heal");
    lan.lose(2, 1, false).expect("heal");
    all(&[]);
    lan.cable(3, false).expect("pull");
    all(&[(1, 3), (3, 1), (2, 3), (3, 2)]);
    lan.cable(3, true).expect("plug");
    all(&[]);
    // A noisy link loses some of forty datagrams, and the other links nearly none.
    let mut arrive = |from: u8, to: u8| (0..40).filter(|_| hears(from, to, 1)).count();
    lan.noise(2, &[1].into(), 50).expect("noise");
    let noisy = arrive(1, 2);
    assert!((6..=34).contains(&noisy), "{noisy} of 40 with half of them lost");
    lan.noise(2, &[1].into(), 100).expect("noise");
    let (none, quiet) = (arrive(1, 2), arrive(3, 2));
    assert!(
        none == 0 && quiet > 34,
        "{none} and {quiet} of 40 with all of one lost"
    );
    lan.noise(2, &[].into(), 0).expect("quiet");
    let quiet = arrive(1, 2);
    assert!(quiet > 34, "{quiet} of 40 afterwards");
    drop(sockets);
    drop(lan);
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").expect("mounts");
    assert!(
        !mounts.contains(&dir.path().display().to_string()),
        "no namespace is kept"
    );
}

/// After a host has left a cluster, the same daemon can join another one. And a repair restores a link that another program
/// removed.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_dataplane_is_made_again() {
    let bed = Bed::new("tst7").await;
    let mut only_a = wanted(18_097);
    only_a.ports.insert((Protocol::Tcp, 18_097), vec![(ip(2), 8080)]);
    let answers = || ask(([127, 0, 0, 1], 18_097)).is_ok_and(|text| text.starts_with('a'));
    for cluster in 1..=2 {
        let a = bed.attach("a", ip(2)).await;
        bed.plane.apply(only_a.clone()).await.expect("apply");
        serve(&a, "a", 8080);
        assert!(answers(), "cluster {cluster}");
        if cluster == 2 {
            let gone = std::process::Command::new("ip")
                .args(["link", "delete", "rs-tst7"])
                .status();
            if gone.is_ok_and(|status| status.success()) {
                assert!(!answers(), "without the link the port is not reached");
                bed.plane.repair().await.expect("repair");
                assert!(answers(), "repaired");
            }
        }
        bed.plane.destroy().await.expect("destroy");
        let links = std::fs::read_to_string("/proc/net/dev").expect("links");
        assert!(!links.contains("rs-tst7"), "nothing is left of cluster {cluster}");
    }
}

/// Random numbers that are the same in every run (splitmix64).
struct Numbers(u64);

impl Numbers {
    fn below(&mut self, bound: u8) -> u8 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut n = self.0;
        n = (n ^ (n >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        n = (n ^ (n >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        u8::try_from((n ^ (n >> 31)) % u64::from(bound)).expect("below 256")
    }
}

/// Makes one random change: adds, removes or replaces a network, a container, a service or a published port.
fn change(wanted: &mut Wanted, numbers: &mut Numbers) {
    fn toggle<T: Ord>(set: &mut BTreeSet<T>, item: T) {
        if !set.remove(&item) {
            set.insert(item);
        }
    }
    let network = numbers.below(12);
    let mut address = |family: u8| -> IpAddr {
        let host = 1 + numbers.below(6);
        match family {
            0 => Ipv4Addr::new(10, 77, network, host).into(),
            _ => std::net::Ipv6Addr::new(0xfd77, 0, 0, network.into(), 0, 0, 0, host.into()).into(),
        }
    };
    let (four, six, other) = (address(0), address(1), address(0));
    let number = u32::from(network) + 1;
    let endpoint = Endpoint {
        network: number,
        internal: network.is_multiple_of(3),
        encrypted: false,
    };
    match numbers.below(7) {
        0 => toggle(
            &mut wanted.subnets,
            (Ipv4Addr::new(10, 77, network, 0).into(), 24),
        ),
        1 => {
            let subnet = std::net::Ipv6Addr::new(0xfd77, 0, 0, network.into(), 0, 0, 0, 0);
            toggle(&mut wanted.subnets, (subnet.into(), 64));
        }
        2 if wanted.endpoints.remove(&four).is_none() => drop(wanted.endpoints.insert(four, endpoint)),
        3 if wanted.endpoints.remove(&six).is_none() => drop(wanted.endpoints.insert(six, endpoint)),
        4 if wanted.vips.remove(&four).is_none() => {
            drop(wanted.vips.insert(four, (number, vec![other, six])));
        }
        5 => {
            let port = (Protocol::Tcp, 20_000 + u16::from(network));
            if wanted.ports.remove(&port).is_none() {
                wanted
                    .ports
                    .insert(port, vec![(four, 80), (other, 81), (six, 80)]);
            }
        }
        6 => toggle(&mut wanted.published, (four, Protocol::Udp, 53)),
        _ => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_any_sequence_of_changes_the_kernel_has_the_wanted_state() {
    let bed = Bed::new("tst8").await;
    let (mut wanted, mut numbers) = (Wanted::default(), Numbers(1));
    for step in 0..1_000 {
        for _ in 0..=numbers.below(4) {
            change(&mut wanted, &mut numbers);
        }
        if let Err(error) = bed.plane.apply(wanted.clone()).await {
            panic!(
                "change {step}: {error}: {:?}\n{wanted:?}",
                std::error::Error::source(&error)
            );
        }
        if step % 20 == 19 {
            let apart = bed.plane.repair().await.expect("the kernel is read").changed;
            assert_eq!(
                apart, 0,
                "the kernel differs from the wanted state after change {step}"
            );
        }
    }
    bed.plane.destroy().await.expect("destroy");
}
