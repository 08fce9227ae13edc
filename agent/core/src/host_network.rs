//! The networks of one host, for containers that belong to no service: chooses subnets and ports, and adds the containers to the wanted
//! network of the host.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use ipnet::{IpNet, Ipv4Net};
use model::assignment::AssignmentSet;
use model::object::Network;
use model::spec::ATTACHMENT_LABEL;
use model::spec::{NetworkSpec, PortSpec, Protocol};
use model::{InvalidValue, NetworkId, TaskId};

use crate::endpoint_options::EndpointOptions;
use crate::host_addresses::{HostSubnet, overlaps};
use crate::network::{LocalAddress, WantedNetwork, publish, publish_at};

/// Numbers of the networks of a host begin here. Networks of the cluster have smaller numbers, because a VXLAN has 24 bits for them.
pub const FIRST_NUMBER: u32 = 1 << 24;
/// The host ports from which a free one is chosen, if a container asks for any port. Docker uses the same ones.
const ANY_PORT: std::ops::RangeInclusive<u16> = 32_768..=60_999;
/// Name of the network option with the size of the largest packet.
const MTU_OPTION: &str = "com.docker.network.driver.mtu";
/// The MTUs that a network can have. The link of a container may also carry IPv6, which needs 1280 bytes.
const MTUS: std::ops::RangeInclusive<u32> = 1280..=65_535;

/// The subnets of networks without a chosen subnet, in this order. They are those of Docker.
fn pools() -> impl Iterator<Item = Ipv4Net> {
    let large = (17..=31).map(|n| (Ipv4Addr::new(172, n, 0, 0), 16));
    let small = (0..16).map(|n| (Ipv4Addr::new(192, 168, n * 16, 0), 20));
    large
        .chain(small)
        .filter_map(|(address, prefix)| Ipv4Net::new(address, prefix).ok())
}

/// Chooses the subnet of a new network, or `None` if all are taken. `taken` contains the subnets of all other networks that the host can
/// reach.
pub fn choose_subnet(taken: &[IpNet]) -> Option<IpNet> {
    pools()
        .map(IpNet::V4)
        .find(|pool| !taken.iter().any(|other| overlaps(pool, other)))
}

/// The ports of a host that are in use.
#[derive(Debug, Default)]
pub struct TakenPorts(BTreeMap<(Protocol, u16), Vec<Option<IpAddr>>>);

impl TakenPorts {
    /// Adds a port that is in use at an address. `None` means all addresses.
    pub fn add(&mut self, protocol: Protocol, port: u16, address: Option<IpAddr>) {
        self.0.entry((protocol, port)).or_default().push(address);
    }

    /// Whether a container can publish a port at an address. `None` means all addresses.
    pub fn is_free(&self, protocol: Protocol, port: u16, address: Option<IpAddr>) -> bool {
        let single = |address: Option<IpAddr>| address.filter(|address| !address.is_unspecified());
        let is_apart =
            |used: &Option<IpAddr>| single(*used).zip(single(address)).is_some_and(|(a, b)| a != b);
        self.0
            .get(&(protocol, port))
            .is_none_or(|all| all.iter().all(is_apart))
    }

    /// Chooses the host port of a published port whose number the user left open. `None` if all are taken.
    pub fn choose(&self, protocol: Protocol) -> Option<u16> {
        ANY_PORT
            .into_iter()
            .find(|port| self.is_free(protocol, *port, None))
    }
}

/// Reads a MAC address such as `02:42:ac:11:00:99`. The separator may also be a dash.
pub fn parse_mac(text: &str) -> Option<[u8; 6]> {
    let parts: Vec<u8> = text
        .split([':', '-'])
        .map(|part| {
            // The function below also takes signs.
            let is_byte = part.len() == 2 && part.bytes().all(|digit| digit.is_ascii_hexdigit());
            is_byte.then(|| u8::from_str_radix(part, 16).ok()).flatten()
        })
        .collect::<Option<_>>()?;
    let address: [u8; 6] = parts.try_into().ok()?;
    // The first bit marks addresses of groups, which no link can have.
    (address[0] & 1 == 0 && address != [0; 6]).then_some(address)
}

/// A running container that belongs to no service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostContainer {
    /// The number by which the network of the host knows the container.
    pub id: TaskId,
    /// Name of the container.
    pub name: String,
    /// The MAC address that the user chose.
    pub mac: Option<[u8; 6]>,
    /// Its addresses, those in its first network first.
    pub addresses: Vec<HostAddress>,
    /// Its interface in each network. A network without an entry has the default options.
    pub interfaces: BTreeMap<NetworkId, EndpointOptions>,
    /// Its ports that are published on this host.
    pub ports: Vec<PortSpec>,
    /// Whether the container has its own name servers for names outside of its networks.
    pub has_own_resolvers: bool,
    /// Its links: a name in its networks, and the alias by which only this container knows it.
    pub links: Vec<(String, String)>,
}

impl HostContainer {
    /// The smallest MTU that a network of this host asks for. All links of a container have the same MTU.
    pub fn mtu(&self) -> Option<u32> {
        let networks = self.addresses.iter().map(|a| &a.network);
        let of_host = networks.filter(|network| network.vni >= FIRST_NUMBER);
        of_host
            .filter_map(|network| chosen_mtu(&network.spec).ok()?)
            .min()
    }
}

/// The MTU that the options of a network of this host ask for. The value 0 asks for none, as in Docker.
///
/// # Errors
/// A sentence about a value that no link can have.
pub fn chosen_mtu(spec: &NetworkSpec) -> Result<Option<u32>, InvalidValue> {
    let Some(text) = spec.options.get(MTU_OPTION) else {
        return Ok(None);
    };
    match text.parse() {
        Ok(0) => Ok(None),
        Ok(mtu) if MTUS.contains(&mtu) => Ok(Some(mtu)),
        Ok(_) | Err(_) => Err(InvalidValue(format!(
            "{MTU_OPTION}={text:.50} is not valid: choose a number of bytes from {} to {}",
            MTUS.start(),
            MTUS.end()
        ))),
    }
}

/// An address of a container, and its DNS names in the network of this address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostAddress {
    /// The network.
    pub network: Arc<Network>,
    /// The address.
    pub address: IpAddr,
    /// The names that lead other containers of the network to this address.
    pub names: Vec<String>,
}

/// Splits a subnet into parts that have all its addresses but one.
fn without(subnet: IpNet, address: IpAddr) -> Vec<IpNet> {
    let (mut rest, mut parts) = (subnet, Vec::new());
    while let Ok(halves) = rest.subnets(rest.prefix_len() + 1) {
        for half in halves {
            if half.contains(&address) {
                rest = half;
            } else {
                parts.push(half);
            }
        }
    }
    parts
}

/// The IPv4 gateways of a network of this host.
pub fn gateways(network: &Network) -> impl Iterator<Item = IpAddr> {
    let subnets = network.subnets.iter();
    let gateways = subnets.map(|subnet| HostSubnet::new(&network.spec, subnet).gateway);
    gateways.filter(IpAddr::is_ipv4)
}

/// Adds the subnets of a network without its gateways: packets to all other addresses never leave the networks of containers.
fn add_subnets(net: &mut WantedNetwork, network: &Network) {
    let is_of_host = network.vni >= FIRST_NUMBER;
    for subnet in &network.subnets {
        let gateway = gateways(network).find(|gateway| is_of_host && subnet.contains(gateway));
        let parts = gateway.map_or_else(|| vec![*subnet], |gateway| without(*subnet, gateway));
        let parts = parts.into_iter().map(|part| (part.network(), part.prefix_len()));
        net.subnets.extend(parts);
    }
}

/// Adds containers that belong to no service to the network that this host needs.
pub fn add_host_containers<'a>(net: &mut WantedNetwork, containers: impl Iterator<Item = &'a HostContainer>) {
    for container in containers {
        let (mut networks, mut is_internal) = (Vec::new(), true);
        for HostAddress {
            network,
            address,
            names,
        } in &container.addresses
        {
            let here = LocalAddress {
                network: network.vni,
                internal: network.spec.internal,
                encrypted: false,
            };
            net.endpoints.insert(*address, here);
            if network.vni >= FIRST_NUMBER {
                net.open_to_host.insert(*address);
                if network.spec.isolates_containers() {
                    net.isolated.insert(*address);
                }
                if network.spec.keeps_source_addresses() {
                    net.unmasqueraded.insert(*address);
                }
            }
            net.network_names
                .insert(network.vni, network.spec.name.to_ascii_lowercase());
            add_subnets(net, network);
            if !networks.contains(&network.vni) {
                networks.push(network.vni);
            }
            is_internal &= here.internal;
            // The names differ in case only if a user wrote them twice.
            let names: BTreeSet<String> = names.iter().map(|name| name.to_ascii_lowercase()).collect();
            for name in names {
                net.names.entry((network.vni, name)).or_default().push(*address);
            }
            let full = format!("{}.{}", container.name, network.spec.name);
            net.reverse.insert(*address, (network.vni, full));
        }
        is_internal &= !container.has_own_resolvers;
        net.dns_clients.insert(container.id, (networks, is_internal));
        for port in &container.ports {
            // Nobody outside of an internal network reaches its containers.
            let open = || container.addresses.iter().filter(|a| !a.network.spec.internal);
            let first = |is: fn(&IpAddr) -> bool| open().map(|a| a.address).find(is);
            let behind = first(IpAddr::is_ipv4).into_iter().chain(first(IpAddr::is_ipv6));
            let behind = behind.map(|address| (address, port.target));
            match port.own_address() {
                Some(address) => publish_at(net, port, address, behind),
                None => publish(net, port, behind),
            }
        }
    }
}

/// Lets containers resolve the names of each network of the cluster to which a task of `set` connects them. A restarted daemon knows these
/// tasks at once, and the addresses of the containers only later.
pub fn add_names_of_attachments(net: &mut WantedNetwork, set: &AssignmentSet) {
    for task in set.tasks.values().filter(|task| task.desired.is_live()) {
        let container = task.spec.container.labels.get(ATTACHMENT_LABEL);
        if let Some(container) = container.and_then(|id| container_number(id))
            && let Some((networks, is_internal)) = net.dns_clients.get(&task.id).cloned()
            && let Some((known, stays_inside)) = net.dns_clients.get_mut(&container)
        {
            let new: Vec<u32> = networks.into_iter().filter(|n| !known.contains(n)).collect();
            known.extend(new);
            *stays_inside &= is_internal;
        }
    }
}

/// Lets each container resolve the aliases of its links, in the first of its networks that knows the linked name. Call it when `net` has
/// all other names.
pub fn add_links<'a>(net: &mut WantedNetwork, containers: impl Iterator<Item = &'a HostContainer>) {
    for container in containers {
        let Some((networks, _)) = net.dns_clients.get(&container.id) else {
            continue;
        };
        for (name, alias) in container.links.iter().filter(|(name, alias)| name != alias) {
            let found = networks
                .iter()
                .filter_map(|network| net.names.get(&(*network, name.to_ascii_lowercase())))
                .find(|addresses| !addresses.is_empty());
            if let Some(addresses) = found {
                net.names_for_task
                    .insert((container.id, alias.to_ascii_lowercase()), addresses.clone());
            }
        }
    }
}

/// The number by which the network and the volumes of the host know the container with this ID.
pub fn container_number(id: &str) -> Option<TaskId> {
    u128::from_str_radix(id.get(..32)?, 16).ok().map(TaskId)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use model::object::Meta;
    use model::spec::PublishMode;

    use super::*;

    fn nets(texts: &[&str]) -> Vec<IpNet> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn a_network_gets_the_first_free_subnet() {
        for (taken, chosen) in [
            (&[][..], Some("172.17.0.0/16")),
            (&["172.17.5.0/24", "fd00::/64"], Some("172.18.0.0/16")),
            (&["172.16.0.0/12"], Some("192.168.0.0/20")),
            (&["172.16.0.0/12", "192.168.1.0/24"], Some("192.168.16.0/20")),
            (&["172.16.0.0/12", "192.168.0.0/16"], None),
        ] {
            let found = choose_subnet(&nets(taken)).map(|net| net.to_string());
            assert_eq!(found.as_deref(), chosen, "{taken:?}");
        }
    }

    #[test]
    fn a_port_without_a_number_gets_the_first_free_one() {
        let mut taken = TakenPorts::default();
        taken.add(Protocol::Tcp, 32_768, None);
        assert_eq!(taken.choose(Protocol::Tcp), Some(32_769));
        assert_eq!(taken.choose(Protocol::Udp), Some(32_768));
    }

    #[test]
    fn a_port_of_a_program_is_free_at_the_other_addresses() {
        for (used, wanted, is_free) in [
            ("127.0.0.53", "192.0.2.1", true),
            ("127.0.0.53", "127.0.0.53", false),
            ("127.0.0.53", "0.0.0.0", false),
            ("127.0.0.53", "", false),
            ("", "192.0.2.1", false),
        ] {
            let mut taken = TakenPorts::default();
            taken.add(Protocol::Udp, 53, used.parse().ok());
            assert_eq!(
                taken.is_free(Protocol::Udp, 53, wanted.parse().ok()),
                is_free,
                "{used} {wanted}"
            );
        }
    }

    #[test]
    fn a_container_is_found_by_its_names_and_ports() {
        let network = Arc::new(Network {
            owner: None,
            id: NetworkId(7),
            meta: Meta::default(),
            spec: NetworkSpec {
                name: "back".into(),
                ..NetworkSpec::default()
            },
            subnets: nets(&["172.18.0.0/16"]),
            vni: FIRST_NUMBER,
        });
        let address: IpAddr = "172.18.0.2".parse().unwrap();
        let container = HostContainer {
            mac: None,
            id: TaskId(1),
            name: "db".into(),
            addresses: vec![HostAddress {
                network,
                address,
                names: vec!["db".into(), "DB".into(), "store".into()],
            }],
            ports: vec![PortSpec {
                name: String::new(),
                protocol: Protocol::Tcp,
                target: 80,
                published: 5000,
                mode: PublishMode::Host,
                host_ip: String::new(),
                proxy: false,
            }],
            interfaces: BTreeMap::new(),
            has_own_resolvers: false,
            links: Vec::new(),
        };
        let mut net = WantedNetwork::default();
        let own: Vec<IpAddr> = gateways(&container.addresses[0].network).collect();
        let gateway: IpAddr = "172.18.0.1".parse().unwrap();
        assert_eq!(own, [gateway]);
        add_host_containers(&mut net, std::iter::once(&container));
        // The subnet without its gateway: 172.18.0.0, 172.18.0.2/31, 172.18.0.4/30, and so on.
        assert_eq!(net.subnets.len(), 16);
        assert!(net.subnets.contains(&("172.18.0.2".parse().unwrap(), 31)));
        let names: BTreeMap<_, _> = ["db", "store"]
            .map(|name| ((FIRST_NUMBER, name.to_owned()), vec![address]))
            .into();
        assert_eq!(net.names, names);
        assert_eq!(net.ports, [((Protocol::Tcp, 5000), vec![(address, 80)])].into());
        assert_eq!(
            net.reverse,
            [(address, (FIRST_NUMBER, "db.back".to_owned()))].into()
        );
        assert_eq!(net.dns_clients, [(TaskId(1), (vec![FIRST_NUMBER], false))].into());
        assert_eq!(net.open_to_host, [address].into());
        let mut inside = container;
        let network = Arc::make_mut(&mut inside.addresses[0].network);
        network.spec.internal = true;
        let mut net = WantedNetwork::default();
        add_host_containers(&mut net, std::iter::once(&inside));
        assert_eq!(
            net.ports,
            [((Protocol::Tcp, 5000), vec![])].into(),
            "nobody reaches it"
        );
    }

    #[test]
    fn a_container_resolves_the_names_of_its_attachment_before_it_has_the_address() {
        let mut spec = model::spec::TaskSpec::default();
        (spec.container.labels).insert(ATTACHMENT_LABEL.into(), format!("{:032x}{:032x}", 1, 9));
        let task = model::object::Task {
            id: TaskId(2),
            spec: Arc::new(spec),
            desired: model::task_state::DesiredState::Running,
            ..Default::default()
        };
        let set = AssignmentSet {
            tasks: [(task.id, Arc::new(task))].into(),
            ..AssignmentSet::default()
        };
        let mut net = WantedNetwork::default();
        net.dns_clients
            .extend([(TaskId(1), (vec![], true)), (TaskId(2), (vec![7], false))]);
        for _ in 0..2 {
            add_names_of_attachments(&mut net, &set);
            assert_eq!(net.dns_clients[&TaskId(1)], (vec![7], false));
        }
    }

    #[test]
    fn the_alias_of_a_link_is_known_only_to_its_container_and_in_its_networks() {
        let links = [
            ("DB", "Sql"),
            ("db", "db"),
            ("far", "hidden"),
            ("absent", "later"),
        ];
        let container = HostContainer {
            id: TaskId(1),
            name: "web".into(),
            mac: None,
            addresses: Vec::new(),
            interfaces: BTreeMap::new(),
            ports: Vec::new(),
            has_own_resolvers: false,
            links: links
                .map(|(name, alias)| (name.to_owned(), alias.to_owned()))
                .into(),
        };
        let address = IpAddr::from([10, 0, 0, 2]);
        let mut net = WantedNetwork::default();
        net.dns_clients.insert(TaskId(1), (vec![6, 7], false));
        net.names.insert((7, "db".into()), vec![address]);
        net.names.insert((8, "far".into()), vec![address]);
        add_links(&mut net, std::iter::once(&container));
        assert_eq!(
            net.names_for_task,
            BTreeMap::from([((TaskId(1), "sql".to_owned()), vec![address])])
        );
    }

    #[test]
    fn ports_are_open_at_the_addresses_that_were_asked_for() {
        let place = (Protocol::Tcp, 5000);
        let four: IpAddr = "10.0.0.2".parse().unwrap();
        let six: IpAddr = "fd00::2".parse().unwrap();
        for (host_ips, addresses, behind, is_only_ipv4) in [
            (&[""][..], &[four][..], &[four][..], false),
            (&["0.0.0.0"], &[four], &[four], true),
            (&["::"], &[four], &[four], false),
            (&["0.0.0.0", "::"], &[four], &[four], false),
            (&["::", "0.0.0.0"], &[four], &[four], false),
            (&["::"], &[four, six], &[six], false),
        ] {
            let mut net = WantedNetwork::default();
            for host_ip in host_ips {
                let port = PortSpec {
                    name: String::new(),
                    protocol: Protocol::Tcp,
                    target: 80,
                    published: 5000,
                    mode: PublishMode::Host,
                    host_ip: (*host_ip).into(),
                    proxy: false,
                };
                publish(&mut net, &port, addresses.iter().map(|a| (*a, 80)));
            }
            let found: Vec<IpAddr> = net.ports[&place].iter().map(|(a, _)| *a).collect();
            assert_eq!(found, behind, "{host_ips:?}");
            assert_eq!(net.only_ipv4.contains(&place), is_only_ipv4, "{host_ips:?}");
        }
    }

    #[test]
    fn a_subnet_loses_one_address() {
        for (subnet, address, expected) in [
            ("10.1.0.0/30", "10.1.0.1", &["10.1.0.2/31", "10.1.0.0/32"][..]),
            ("10.1.0.0/30", "10.1.0.3", &["10.1.0.0/31", "10.1.0.2/32"]),
            ("10.1.0.1/32", "10.1.0.1", &[]),
        ] {
            let parts = without(subnet.parse().unwrap(), address.parse().unwrap());
            assert_eq!(parts, nets(expected), "{subnet} {address}");
        }
    }

    #[test]
    fn a_mac_address_is_read_in_both_spellings() {
        let address = Some([0x02, 0x42, 0xac, 0x11, 0, 0x99]);
        for (text, expected) in [
            ("02:42:ac:11:00:99", address),
            ("02-42-AC-11-00-99", address),
            ("01:42:ac:11:00:99", None),
            ("00:00:00:00:00:00", None),
            ("02:42:ac:11:00", None),
            ("2:42:ac:11:0:99", None),
            ("02:42:ac:11:00:+9", None),
            ("", None),
        ] {
            assert_eq!(parse_mac(text), expected, "{text}");
        }
    }
}
