//! A bed for tests: hosts in a local network, each with a dataplane, and clients and servers in them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::begins::begins;
use net::{
    Dataplane, DataplaneConfig, Encryption, Endpoint, EndpointAddress, EndpointConfig, Overlay, Protocol,
    Remote, Steering, TestLan, Wanted, inside,
};

pub(crate) const PATIENCE: Duration = Duration::from_secs(2);
pub(crate) const PORT: u16 = 8080;
/// The port that is published for container 3 on every host.
pub(crate) const PUBLISHED: u16 = 80;
/// The port that is published for container 5, if there is one.
pub(crate) const PUBLISHED_TOO: u16 = 81;
/// Networks with this number or a higher one are encrypted.
pub(crate) const ENCRYPTED: u32 = 10;

pub(crate) fn ip(last: u8) -> IpAddr {
    Ipv4Addr::new(10, 7, 0, last).into()
}

/// The IPv6 address of a container.
pub(crate) fn ip6(last: u8) -> IpAddr {
    Ipv6Addr::new(0xfd07, 0, 0, 0, 0, 0, 0, last.into()).into()
}

/// The address of a container or host with a number.
type Numbered = fn(u8) -> IpAddr;

/// For IPv4 and IPv6: the address of a container, and the address of a host.
pub(crate) const FAMILIES: [(Numbered, Numbered); 2] = [
    (ip, |host| TestLan::address(host).into()),
    (ip6, |host| TestLan::address_ipv6(host).into()),
];

/// The subnet of an address: /24, or /64.
pub(crate) fn subnet(address: IpAddr) -> (IpAddr, u8) {
    match address {
        IpAddr::V4(a) => (Ipv4Addr::from(u32::from(a) & !0xff).into(), 24),
        IpAddr::V6(a) => (Ipv6Addr::from(u128::from(a) >> 64 << 64).into(), 64),
    }
}

/// A server in a namespace that answers each connection with its name and the address of its client.
pub(crate) fn serve(namespace: &Path, name: &'static str) {
    let listener = inside(namespace, || TcpListener::bind(("::", PORT)).unwrap()).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let peer = stream.peer_addr().unwrap().ip().to_canonical();
            let _ = stream.write_all(format!("{name} {peer}").as_bytes());
        }
    });
}

/// A server that answers each UDP datagram in the same way.
pub(crate) fn serve_udp(namespace: &Path, name: &'static str) {
    let socket = inside(namespace, || UdpSocket::bind(("::", PORT)).unwrap()).unwrap();
    std::thread::spawn(move || {
        let mut bytes = [0; 64];
        while let Ok((_, peer)) = socket.recv_from(&mut bytes) {
            let _ = socket.send_to(format!("{name} {}", peer.ip().to_canonical()).as_bytes(), peer);
        }
    });
}

pub(crate) fn ask(namespace: &Path, address: impl Into<IpAddr>, port: u16) -> std::io::Result<String> {
    let address = address.into();
    inside(namespace, || {
        let to = SocketAddr::from((address, port));
        let mut stream = TcpStream::connect_timeout(&to, PATIENCE)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        Ok(text)
    })
    .unwrap()
}

/// A UDP socket that can send to an address, and waits this long for an answer.
pub(crate) fn udp_to(address: IpAddr, patience: Duration) -> std::io::Result<UdpSocket> {
    let any = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(any)?;
    socket.set_read_timeout(Some(patience))?;
    Ok(socket)
}

pub(crate) fn ask_udp(namespace: &Path, address: impl Into<IpAddr>, port: u16) -> std::io::Result<String> {
    let address = address.into();
    inside(namespace, || {
        let socket = udp_to(address, PATIENCE)?;
        socket.send_to(b"who", (address, port))?;
        let mut bytes = [0; 64];
        let (len, _) = socket.recv_from(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes[..len]).into_owned())
    })
    .unwrap()
}

/// Hosts in one local network, each with a dataplane.
pub(crate) struct Bed {
    pub(crate) lan: TestLan,
    pub(crate) planes: Vec<Dataplane>,
    pub(crate) dir: tempfile::TempDir,
    pub(crate) runtime: tokio::runtime::Runtime,
}

impl Bed {
    /// Makes the hosts 1 to `count` with dataplanes, and one more without.
    pub(crate) fn new(count: u8) -> Self {
        Self::sized(&vec![1500; count.into()])
    }

    /// Makes a host with a dataplane for each MTU, and one more with an MTU of 1500 and without a dataplane.
    pub(crate) fn sized(sizes: &[u32]) -> Self {
        assert!(rustix::process::geteuid().is_root(), "this test needs root");
        // The test harness names each thread after its test.
        begins(std::thread::current().name().unwrap_or("a test"));
        let dir = tempfile::tempdir().unwrap();
        let mut lan = TestLan::make(&dir.path().join("wire")).unwrap();
        for (host, size) in (1..).zip(sizes.iter().chain([&1500])) {
            lan.add_with_mtu(host, *size).unwrap();
        }
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let mut bed = Self {
            lan,
            planes: Vec::new(),
            dir,
            runtime,
        };
        for (host, _) in (1..).zip(sizes) {
            bed.planes.push(bed.open(host));
        }
        bed
    }

    pub(crate) fn open(&self, host: u8) -> Dataplane {
        let config = DataplaneConfig {
            name: "t".into(),
            state_dir: self.dir.path().join(format!("h{host}")),
            upstream: vec![],
            blocked: vec![],
            encryption: Encryption::Userspace,
            steering: Steering::default(),
        };
        inside(&self.lan.namespace(host), || {
            self.runtime.block_on(Dataplane::open(config)).unwrap()
        })
        .unwrap()
    }

    /// Attaches a container with an address of each family.
    pub(crate) fn attach(&self, host: u8, id: &str, last: u8) -> PathBuf {
        self.attach_in(host, id, &[ip(last), ip6(last)], false)
    }

    /// Attaches a container with an address in each of several networks. The first network may have no way out.
    pub(crate) fn attach_in(
        &self,
        host: u8,
        id: &str,
        addresses: &[IpAddr],
        first_is_internal: bool,
    ) -> PathBuf {
        let endpoint = EndpointConfig {
            frees_dns_port: false,
            own_users: false,
            mac: None,
            id: id.into(),
            addresses: (addresses.iter().enumerate())
                .map(|(at, address)| EndpointAddress {
                    address: *address,
                    subnets: vec![subnet(*address)],
                    internal: at == 0 && first_is_internal,
                    interface: net::Interface::default(),
                })
                .collect(),
            upstream: Vec::new(),
        };
        let plane = &self.planes[usize::from(host) - 1];
        self.runtime.block_on(plane.attach(endpoint)).unwrap()
    }

    pub(crate) fn apply(&self, host: u8, wanted: &Wanted) -> usize {
        let plane = &self.planes[usize::from(host) - 1];
        let applied = self.runtime.block_on(plane.apply(wanted.clone())).unwrap();
        assert!(applied.unreachable.is_none(), "{:?}", applied.unreachable);
        applied.changed
    }

    pub(crate) fn end(self) {
        for plane in &self.planes {
            self.runtime.block_on(plane.destroy()).unwrap();
        }
    }
}

/// A container on another host, in a plain network.
pub(crate) fn remote(network: u32, host: Ipv4Addr) -> Remote {
    Remote {
        network,
        host,
        encrypted: false,
    }
}

/// The wanted state of a host. `all` lists the containers with their hosts and networks. Each container has an address of each
/// family.
pub(crate) fn wanted(host: u8, hosts: u8, all: &[(u8, u8, u32)]) -> Wanted {
    let here = |h: &u8| *h == host;
    let networks: BTreeSet<u32> = all.iter().filter(|(h, ..)| here(h)).map(|c| c.2).collect();
    let servers = |ip: fn(u8) -> IpAddr| -> Vec<IpAddr> {
        (all.iter())
            .filter(|(_, _, n)| *n == 1 || *n == ENCRYPTED)
            .map(|(_, c, _)| ip(*c))
            .collect()
    };
    let servers_of_ports = [(3, PUBLISHED), (5, PUBLISHED_TOO)];
    let there = |c: u8| c == 3 || all.iter().any(|(_, other, _)| *other == c);
    let published = servers_of_ports
        .into_iter()
        .filter(|(c, _)| there(*c))
        .flat_map(|(c, port)| [Protocol::Tcp, Protocol::Udp].map(|protocol| (c, protocol, port)));
    Wanted {
        endpoints: (all.iter())
            .filter(|(h, ..)| here(h))
            .flat_map(|(_, c, network)| {
                let endpoint = Endpoint {
                    network: *network,
                    internal: false,
                    encrypted: *network >= ENCRYPTED,
                };
                [(ip(*c), endpoint), (ip6(*c), endpoint)]
            })
            .collect(),
        vips: BTreeMap::from([(ip(100), (1, servers(ip))), (ip6(100), (1, servers(ip6)))]),
        ports: (published.clone())
            .map(|(c, protocol, port)| ((protocol, port), vec![(ip(c), PORT), (ip6(c), PORT)]))
            .collect(),
        published: published
            .flat_map(|(c, protocol, _)| [(ip(c), protocol, PORT), (ip6(c), protocol, PORT)])
            .collect(),
        overlay: Overlay {
            own: Some(TestLan::address(host)),
            port: None,
            hosts: (1..=hosts).map(TestLan::address).collect(),
            keys: BTreeMap::new(),
            remote: (all.iter())
                .filter(|(h, ..)| !here(h))
                .flat_map(|(h, c, network)| {
                    let known = if networks.contains(network) { *network } else { 0 };
                    let remote = Remote {
                        network: known,
                        host: TestLan::address(*h),
                        encrypted: *network >= ENCRYPTED,
                    };
                    [(ip(*c), remote), (ip6(*c), remote)]
                })
                .collect(),
            has_link: false,
        },
        subnets: [subnet(ip(0)), subnet(ip6(0))].into(),
        ..Wanted::default()
    }
}
