//! How the host and the containers of its own networks reach each other: the host's routes to the addresses of the containers, and
//! the gateways of the networks, which are addresses of the host.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::error::{NetError, failed_to};
use crate::family::Family;
use crate::host::uplink::{Uplink, index_of};
use crate::sys::netlink::Socket;
use crate::sys::route;
use crate::wanted::Wanted;

/// Routes and addresses on the host's end of the link to the dataplane.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HostAddresses {
    /// The addresses of containers to which the host has a route.
    routes: BTreeSet<IpAddr>,
    /// The gateways of the networks of this host (IPv4).
    gateways: BTreeSet<IpAddr>,
    /// Addresses that belong to a subnet of another interface, such as the bridge of a Docker on the same host. They stay with it.
    left_to_others: BTreeSet<IpAddr>,
}

impl HostAddresses {
    /// Returns what the host needs for the wanted state.
    pub(crate) fn wanted(wanted: &Wanted) -> Self {
        Self {
            routes: wanted.open_to_host.clone(),
            gateways: wanted.gateways.clone(),
            left_to_others: BTreeSet::new(),
        }
    }

    /// Returns what the host has. `links` is a netlink socket in the host's namespace.
    pub(crate) fn read(links: &mut Socket, uplink: &Uplink, families: &[Family]) -> Result<Self, NetError> {
        let index = index_of(links, &uplink.host_end)?;
        let gateways =
            route::single_addresses(links, index).map_err(failed_to("list the host's addresses"))?;
        let mut found = Self {
            routes: BTreeSet::new(),
            gateways: gateways.into_iter().collect(),
            left_to_others: BTreeSet::new(),
        };
        for family in families {
            let routes =
                route::routes_over(links, *family, index).map_err(failed_to("list the host's routes"))?;
            found.routes.extend(routes.into_iter().map(|(to, _)| to));
        }
        Ok(found)
    }

    /// The number of routes and addresses that differ.
    pub(crate) fn differences(&self, other: &Self) -> usize {
        let left = |address: &&IpAddr| !self.left_to_others.contains(address);
        let count = |a: &BTreeSet<IpAddr>, b| a.symmetric_difference(b).filter(left).count();
        count(&self.routes, &other.routes) + count(&self.gateways, &other.gateways)
    }

    /// Finds the wanted addresses that belong to subnets of other interfaces.
    fn find_others(&mut self, wanted: &Self, links: &mut Socket, index: u32) -> Result<(), NetError> {
        let mut others = Vec::new();
        for family in Family::ALL {
            let found = route::subnets_of_others(links, *family, index);
            others.extend(found.map_err(failed_to("list the host's routes"))?);
        }
        let all = wanted.routes.iter().chain(&wanted.gateways);
        self.left_to_others = all
            .filter(|address| others.iter().any(|subnet| subnet.contains(*address)))
            .copied()
            .collect();
        Ok(())
    }

    /// Changes what the host has to `wanted`, and returns the number of changes. After an error, `self` still is what the host has.
    pub(crate) fn change_to(
        &mut self,
        wanted: &Self,
        links: &mut Socket,
        uplink: &Uplink,
    ) -> Result<usize, NetError> {
        let changes = self.differences(wanted);
        if changes == 0 {
            return Ok(0);
        }
        let index = index_of(links, &uplink.host_end)?;
        self.find_others(wanted, links, index)?;
        let Self {
            routes,
            gateways,
            left_to_others,
        } = self;
        let [wanted_routes, wanted_gateways] = [&wanted.routes, &wanted.gateways]
            .map(|set| set.difference(left_to_others).copied().collect::<BTreeSet<_>>());
        for address in routes.clone().difference(&wanted_routes) {
            route::remove_route(links, *address, index)
                .map_err(failed_to(format!("remove the host's route to {address}")))?;
            routes.remove(address);
        }
        for address in gateways.clone().difference(&wanted_gateways) {
            route::remove_address(links, index, *address, Family::V4.bits())
                .map_err(failed_to(format!("remove the gateway {address} from the host")))?;
            gateways.remove(address);
        }
        for address in wanted_gateways.difference(&gateways.clone()) {
            route::add_address(links, index, *address, Family::V4.bits()).map_err(failed_to(format!(
                "give the host the address {address} of a gateway"
            )))?;
            gateways.insert(*address);
        }
        for address in wanted_routes.difference(&routes.clone()) {
            let family = Family::of(*address);
            let (host, dataplane) = uplink.addresses(family);
            let to = (*address, family.bits());
            route::add_route_from(links, to, index, Some(dataplane), Some(host))
                .map_err(failed_to(format!("add a route from the host to {address}")))?;
            routes.insert(*address);
        }
        Ok(changes)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Write};
    use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
    use std::process::Command;
    use std::time::Duration;

    use crate::{
        Dataplane, DataplaneConfig, Encryption, Endpoint, EndpointAddress, EndpointConfig, Steering, TestLan,
        Wanted, inside,
    };

    /// The second host of the network has a route to the containers of the first.
    #[test]
    fn only_the_host_itself_reaches_the_addresses_of_its_containers() {
        assert!(rustix::process::geteuid().is_root(), "this test needs root");
        let dir = tempfile::tempdir().unwrap();
        let mut lan = TestLan::make(&dir.path().join("lan")).unwrap();
        (1..=2).for_each(|host| lan.add(host).unwrap());
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let config = DataplaneConfig {
            name: "open1".into(),
            state_dir: dir.path().join("state"),
            upstream: vec![],
            blocked: vec![],
            encryption: Encryption::Userspace,
            steering: Steering::default(),
        };
        let open = || runtime.block_on(Dataplane::open(config.clone())).unwrap();
        let plane = inside(&lan.namespace(1), open).unwrap();
        let [first, second]: [IpAddr; 2] = ["172.17.0.2", "172.17.0.3"].map(|text| text.parse().unwrap());
        let mut wanted = Wanted {
            subnets: [("172.17.0.0".parse().unwrap(), 16)].into(),
            ..Wanted::default()
        };
        let mut namespaces = Vec::new();
        for address in [first, second] {
            let endpoint = EndpointConfig {
                frees_dns_port: false,
                own_users: false,
                mac: None,
                id: address.to_string(),
                addresses: vec![EndpointAddress {
                    address,
                    subnets: Vec::new(),
                    internal: false,
                    interface: crate::Interface::default(),
                }],
                upstream: Vec::new(),
            };
            let namespace = runtime.block_on(plane.attach(endpoint)).unwrap();
            namespaces.push(namespace.clone());
            let server = inside(&namespace, || TcpListener::bind((address, 80))).unwrap();
            std::thread::spawn(move || {
                for mut client in server.unwrap().incoming().flatten() {
                    let _ = client.write_all(b"hi");
                }
            });
            let here = Endpoint {
                network: 1,
                internal: false,
                encrypted: false,
            };
            wanted.endpoints.insert(address, here);
        }
        let connect = |host: u8, to| {
            let to = SocketAddr::new(to, 80);
            let limit = Duration::from_secs(5);
            let connect = || TcpStream::connect_timeout(&to, limit).map(drop);
            let done = inside(&lan.namespace(host), connect).unwrap();
            done.map_err(|e| e.kind())
        };
        wanted.open_to_host.insert(first);
        let gateway: IpAddr = "172.17.0.1".parse().unwrap();
        wanted.gateways.insert(gateway);
        wanted.subnets = [("172.17.0.2".parse().unwrap(), 31)].into();
        runtime.block_on(plane.apply(wanted.clone())).unwrap();
        assert_eq!(connect(1, first), Ok(()));
        assert!(connect(1, second).is_err(), "the host has no route to it");
        let line = "ip route add 172.17.0.0/16 via 10.99.0.1";
        let words: Vec<&str> = line.split(' ').collect();
        let added = inside(&lan.namespace(2), || {
            Command::new(words[0]).args(&words[1..]).status()
        });
        assert!(added.unwrap().unwrap().success());
        assert_eq!(
            connect(2, first),
            Err(ErrorKind::HostUnreachable),
            "the rules refuse it"
        );
        // A program of the host listens at the gateway, and a container reaches it there.
        let listen = || inside(&lan.namespace(1), || TcpListener::bind((gateway, 8080))).unwrap();
        let program = listen().unwrap();
        let reached = inside(&namespaces[0], || {
            TcpStream::connect_timeout(&SocketAddr::new(gateway, 8080), Duration::from_secs(5)).map(drop)
        });
        assert!(reached.unwrap().is_ok());
        drop(program);
        // Another program gets a subnet with the address of a container.
        let bridge = |line: &str| {
            let words: Vec<&str> = line.split(' ').collect();
            let done = inside(&lan.namespace(1), || Command::new("ip").args(&words).status());
            assert!(done.unwrap().unwrap().success(), "{line}");
        };
        bridge("link add docker0 type veth peer name docker1");
        bridge("link set docker0 up");
        bridge("route add 172.17.0.2/31 dev docker0");
        wanted.open_to_host.insert(second);
        runtime.block_on(plane.apply(wanted.clone())).unwrap();
        assert!(
            connect(1, second).is_err(),
            "the address stays with the other program"
        );
        bridge("link del docker0");
        wanted.gateways.clear();
        wanted.open_to_host = [second].into();
        runtime.block_on(plane.apply(wanted)).unwrap();
        assert!(connect(1, first).is_err(), "the route is gone");
        assert!(listen().is_err(), "the address is gone");
        assert_eq!(connect(1, second), Ok(()));
        runtime.block_on(plane.destroy()).unwrap();
    }
}
