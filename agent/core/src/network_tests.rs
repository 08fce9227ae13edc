//! Tests of the network that a host needs.

use model::ServiceId;
use model::assignment::{Backend, ServiceNetwork};
use model::object::{Meta, Network, TunnelKey};
use model::spec::PublishMode;

use super::*;

#[path = "network_access_tests.rs"]
mod access;

const NEAR: NetworkId = NetworkId(1);
const FAR: NetworkId = NetworkId(2);

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn host_ip(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 99, 0, last)
}

fn task(id: u128, node: u128, network: NetworkId, address: &str) -> Backend {
    Backend {
        task: TaskId(id),
        node: (node != 0).then_some(NodeId(node)),
        name: format!("web.{id}"),
        hostname: if id == 3 { "Node-3".into() } else { String::new() },
        addresses: vec![(network, ip(address))],
        earlier: Vec::new(),
        is_early: false,
    }
}

fn a_task() -> Task {
    Task {
        id: TaskId(1),
        service: ServiceId(1),
        service_name: "s1".into(),
        node: Some(NodeId(1)),
        ..Task::default()
    }
}

fn peer(address: &str) -> Peer {
    Peer {
        address: address.to_owned(),
        key: None,
        answers: false,
        data_path_port: None,
    }
}

fn service(id: u128, network: NetworkId, ports: Vec<PortSpec>, backends: Vec<Backend>) -> ServiceEndpoints {
    ServiceEndpoints {
        id: ServiceId(id),
        name: format!("s{id}"),
        stack: String::new(),
        is_single: false,
        mode: EndpointMode::DnsRr,
        networks: vec![ServiceNetwork {
            network,
            aliases: Vec::new(),
            vips: Vec::new(),
        }],
        ports,
        backends,
        others: Vec::new(),
        encrypted: Vec::new(),
        gone: false,
        access: Default::default(),
    }
}

#[test]
fn a_metadata_service_is_open_only_to_the_attached_tasks_of_its_service() {
    let (client, server) = (ip("10.0.0.1"), ip("169.254.231.77"));
    let mut granted = service(1, NEAR, Vec::new(), vec![task(1, 1, NEAR, "10.0.0.1")]);
    granted.access.metadata_addresses = vec![server];
    let mut set = AssignmentSet::default();
    set.services.insert(granted.id, Arc::new(granted));
    // A task of another service gets the same address later.
    for id in [1, 2] {
        let own = Task {
            id: TaskId(id),
            service: ServiceId(id),
            addresses: vec![(NEAR, client)],
            ..a_task()
        };
        set.tasks.insert(own.id, Arc::new(own));
    }
    let open = |id| wanted_network(&set, NodeId(1), &[TaskId(id)].into(), &BTreeSet::new()).metadata;
    assert_eq!(open(1), BTreeSet::from([(client, server)]));
    assert!(open(2).is_empty());
}

#[test]
fn tasks_on_other_hosts_are_reached_through_networks_and_published_ports() {
    let network = Network {
        owner: None,
        id: NEAR,
        meta: Meta::default(),
        spec: model::spec::NetworkSpec::default(),
        vni: 7,
        subnets: ["10.0.0.0/24", "fd00::/64"].map(|s| s.parse().unwrap()).into(),
    };
    let port = PortSpec {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: 80,
        published: 8080,
        mode: PublishMode::Ingress,
        host_ip: String::new(),
        proxy: false,
    };
    let mut near = service(
        1,
        NEAR,
        Vec::new(),
        vec![task(1, 1, NEAR, "10.0.0.1"), task(2, 2, NEAR, "10.0.0.2")],
    );
    near.others = vec![
        task(3, 3, NEAR, "10.0.0.3"),
        task(4, 0, NEAR, "10.0.0.4"),
        task(5, 9, NEAR, "10.0.0.5"),
    ];
    let mut published = service(
        2,
        FAR,
        vec![port],
        vec![task(6, 2, FAR, "10.0.1.6"), task(9, 3, FAR, "10.0.1.9")],
    );
    published.encrypted = vec![FAR];
    let far = service(3, FAR, Vec::new(), vec![task(7, 2, FAR, "10.0.1.7")]);
    let mut gone = service(4, FAR, Vec::new(), Vec::new());
    gone.networks.clear();
    gone.gone = true;
    gone.others = vec![task(8, 2, FAR, "10.0.1.8"), task(10, 2, NEAR, "10.0.0.10")];
    let address = |n: u128, text: &str| (NodeId(n), text.to_owned());
    let peer = |(node, address): (NodeId, String)| {
        let key = (node == NodeId(2)).then_some(TunnelKey([2; 32]));
        (
            node,
            Peer {
                address,
                key,
                answers: node == NodeId(3),
                data_path_port: None,
            },
        )
    };
    let set = AssignmentSet {
        networks: BTreeMap::from([(NEAR, Arc::new(network))]),
        services: [near, published, far, gone].map(|s| (s.id, Arc::new(s))).into(),
        peers: Arc::new(BTreeMap::from(
            [
                address(1, "10.99.0.1:2377"),
                address(2, "10.99.0.2:2377"),
                address(3, "10.99.0.3:1"),
                address(4, "[fd00::4]:2377"),
                address(5, ""),
            ]
            .map(peer),
        )),
        ..AssignmentSet::default()
    };
    let net = wanted_network(&set, NodeId(1), &BTreeSet::new(), &BTreeSet::new());
    assert_eq!(net.subnets, [(ip("10.0.0.0"), 24), (ip("fd00::"), 64)].into());
    assert_eq!(net.own, Some(host_ip(1)));
    assert_eq!(net.hosts, [1, 2, 3].map(|n| Ipv4Addr::new(10, 99, 0, n)).into());
    assert_eq!(
        net.without_ipv4,
        [address(4, "[fd00::4]:2377"), address(5, "")].into()
    );
    let there = |address: &str, network, host, encrypted| {
        let there = RemoteAddress {
            network,
            host: host_ip(host),
            encrypted,
        };
        (ip(address), there)
    };
    assert_eq!(
        net.remote,
        BTreeMap::from([
            there("10.0.0.2", 7, 2, false),
            there("10.0.0.3", 7, 3, false),
            there("10.0.1.6", 0, 2, true),
            there("10.0.1.9", 0, 3, true),
            there("10.0.1.8", 0, 2, false),
            there("10.0.0.10", 7, 2, false),
        ]),
        "only remote tasks with a known host, in networks of this host or behind a published port"
    );
    assert_eq!(net.keys, [(host_ip(2), [2; 32])].into());
    assert_eq!(net.without_key, [NodeId(3)].into());
    assert_eq!(net.answering, [host_ip(3)].into());
    let name = |name: &str| net.names.get(&(7, name.to_owned())).cloned();
    assert_eq!(
        name("web.3"),
        Some(vec![ip("10.0.0.3")]),
        "a task has its name before it receives connections"
    );
    assert_eq!(name("node-3"), name("web.3"), "a task is found by its host name");
    let both = ["10.0.0.1", "10.0.0.2"].map(ip);
    assert_eq!(name("s1"), Some(both.into()));
    let srv_records: Vec<_> = net
        .srv_records
        .iter()
        .map(|((n, name), to)| (*n, name.as_str(), to.clone()))
        .collect();
    assert_eq!(srv_records, [], "no port has a name");
    assert_eq!(name("web.6"), None);
    assert_eq!(net.reverse[&ip("10.0.0.2")], (7, format!("web.2.{}", TaskId(2))));
}

#[test]
fn names_virtual_addresses_and_ports_lead_to_both_families() {
    let network = Network {
        owner: None,
        id: NEAR,
        meta: Meta::default(),
        spec: model::spec::NetworkSpec {
            ipv6: true,
            ..Default::default()
        },
        vni: 7,
        subnets: ["10.0.0.0/24", "fd00::/64"].map(|s| s.parse().unwrap()).into(),
    };
    let both = |last: u8| -> Vec<(NetworkId, IpAddr)> {
        let texts = [format!("10.0.0.{last}"), format!("fd00::{last}")];
        texts.map(|a| (NEAR, a.parse().unwrap())).into()
    };
    let here = Task {
        addresses: both(2),
        ..a_task()
    };
    let there = Backend {
        addresses: both(3),
        name: "s1.2".into(),
        ..task(2, 2, NEAR, "10.0.0.3")
    };
    let port = |host_ip: &str| PortSpec {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: 80,
        published: 8080,
        mode: PublishMode::Ingress,
        host_ip: host_ip.into(),
        proxy: true,
    };
    let has_ipv6 = std::cell::Cell::new(false);
    let published = |host_ip: &str, mode, vips: &[&str]| {
        let mut web = service(1, NEAR, vec![port(host_ip)], vec![there.clone()]);
        web.mode = mode;
        web.networks[0].vips = vips.iter().map(|v| v.parse().unwrap()).collect();
        let set = AssignmentSet {
            tasks: [(here.id, Arc::new(here.clone()))].into(),
            networks: [(NEAR, Arc::new(network.clone()))].into(),
            services: [(web.id, Arc::new(web))].into(),
            peers: Arc::new(BTreeMap::from([
                (NodeId(1), peer("10.99.0.1:1")),
                (
                    NodeId(2),
                    Peer {
                        answers: has_ipv6.get(),
                        ..peer("10.99.0.2:1")
                    },
                ),
            ])),
            ..AssignmentSet::default()
        };
        let own = BTreeSet::from([here.id]);
        wanted_network(&set, NodeId(1), &own, &own)
    };
    let all = |mode, vips: &[&str]| published("", mode, vips);
    let here_in = LocalAddress {
        network: 7,
        internal: false,
        encrypted: false,
    };
    let there_in = RemoteAddress {
        network: 7,
        host: host_ip(2),
        encrypted: false,
    };
    let texts = |net: &WantedNetwork, name: &str| -> Vec<String> {
        let all = &net.names[&(7, name.to_owned())];
        all.iter().map(ToString::to_string).collect()
    };
    // The other host has no IPv6.
    let net = all(EndpointMode::Vip, &["10.0.0.9", "fd00::9"]);
    assert_eq!(texts(&net, "tasks.s1"), ["10.0.0.2", "fd00::2", "10.0.0.3"]);
    assert_eq!(net.vips[&ip("fd00::9")].1, [ip("fd00::2")]);
    has_ipv6.set(true);
    let net = all(EndpointMode::Vip, &["10.0.0.9", "fd00::9"]);
    assert_eq!(texts(&net, "s1"), ["10.0.0.9", "fd00::9"]);
    let tasks = ["10.0.0.2", "fd00::2", "10.0.0.3", "fd00::3"];
    assert_eq!(texts(&net, "tasks.s1"), tasks);
    assert_eq!(texts(&net, "s1.1"), ["10.0.0.2", "fd00::2"]);
    assert_eq!(texts(&net, "s1.2"), ["10.0.0.3", "fd00::3"]);
    for (address, name) in [
        ("10.0.0.9", "s1".to_owned()),
        ("fd00::9", "s1".to_owned()),
        ("fd00::2", here.container_name()),
        ("fd00::3", format!("s1.2.{}", TaskId(2))),
    ] {
        assert_eq!(
            net.reverse[&address.parse::<IpAddr>().unwrap()],
            (7, name),
            "{address}"
        );
    }
    assert_eq!(
        net.dns_clients[&here.id],
        (vec![7], false),
        "the task is in one network, although it has two addresses"
    );
    let behind = |texts: [&str; 2]| (7, texts.map(ip).to_vec());
    assert_eq!(
        net.vips,
        [
            (ip("10.0.0.9"), behind(["10.0.0.2", "10.0.0.3"])),
            (ip("fd00::9"), behind(["fd00::2", "fd00::3"])),
        ]
        .into()
    );
    let own = ["10.0.0.2", "fd00::2"].map(ip);
    assert_eq!(net.endpoints, own.map(|a| (a, here_in)).into());
    let others = ["10.0.0.3", "fd00::3"].map(ip);
    assert_eq!(net.remote, others.map(|a| (a, there_in)).into());
    assert_eq!(net.published, own.map(|a| (a, Protocol::Tcp, 80)).into());
    let place = (Protocol::Tcp, 8080);
    let open = |host_ip: &str| {
        let net = published(host_ip, EndpointMode::DnsRr, &[]);
        let proxied = ["10.0.0.2", "10.0.0.3"].map(|a| (ip(a), 80));
        assert_eq!(
            net.proxied[&place], proxied,
            "{host_ip}: whatever family clients have"
        );
        let led: Vec<String> = net.ports[&place].iter().map(|(a, _)| a.to_string()).collect();
        (led.join(" "), net.bound.get(&place).copied())
    };
    for (host_ip, led, bound) in [
        ("", "10.0.0.2 fd00::2 10.0.0.3 fd00::3", None),
        ("0.0.0.0", "10.0.0.2 10.0.0.3", None),
        ("10.99.0.1", "10.0.0.2 10.0.0.3", Some(ip("10.99.0.1"))),
        ("fd99::1", "fd00::2 fd00::3", Some(ip("fd99::1"))),
    ] {
        assert_eq!(open(host_ip), (led.to_owned(), bound), "{host_ip}");
    }
    assert_eq!(texts(&all(EndpointMode::DnsRr, &[]), "s1"), tasks);
}

#[test]
fn a_network_without_tasks_of_the_service_yet_has_no_addresses_for_it() {
    let mut web = service(1, NEAR, Vec::new(), vec![task(1, 2, NEAR, "10.0.0.1")]);
    web.mode = EndpointMode::Vip;
    web.networks[0].vips = vec![ip("10.0.0.9")];
    web.networks.push(ServiceNetwork {
        network: FAR,
        aliases: Vec::new(),
        vips: vec![ip("10.0.1.9")],
    });
    let network = |id: NetworkId, vni| {
        let spec = model::spec::NetworkSpec::default();
        Arc::new(Network {
            owner: None,
            id,
            meta: Meta::default(),
            spec,
            vni,
            subnets: Vec::new(),
        })
    };
    let named = |web: &ServiceEndpoints| {
        let set = AssignmentSet {
            networks: [(NEAR, network(NEAR, 7)), (FAR, network(FAR, 8))].into(),
            services: [(web.id, Arc::new(web.clone()))].into(),
            ..AssignmentSet::default()
        };
        let names = wanted_network(&set, NodeId(1), &BTreeSet::new(), &BTreeSet::new()).names;
        [7, 8].map(|vni| names[&(vni, "s1".to_owned())].clone())
    };
    let (near, far) = (vec![ip("10.0.0.9")], vec![ip("10.0.1.9")]);
    assert_eq!(
        named(&web),
        [near.clone(), vec![]],
        "no task has joined the new network"
    );
    web.backends.push(task(2, 2, FAR, "10.0.1.1"));
    assert_eq!(named(&web), [near.clone(), far.clone()]);
    web.backends.clear();
    assert_eq!(named(&web), [near, far], "no task runs in any network");
}

#[test]
fn tasks_in_internal_networks_can_ask_only_their_own_dns_servers() {
    for (servers, none_but_the_clusters) in [
        (&[][..], true),
        (&["10.0.0.53"], false),
        (&["127.0.0.11"], true),
        (&["127.0.0.11", "fd00::53"], false),
    ] {
        let mut task = a_task();
        task.addresses = vec![(NEAR, ip("10.0.0.2"))];
        let mut spec = (*task.spec).clone();
        spec.container.dns.servers = servers.iter().map(|s| (*s).to_owned()).collect();
        task.spec = Arc::new(spec);
        let here = [task.id].into();
        let mut near = Network {
            owner: None,
            id: NEAR,
            meta: Meta::default(),
            spec: model::spec::NetworkSpec::default(),
            vni: 7,
            subnets: vec!["10.0.0.0/24".parse().unwrap()],
        };
        near.spec.internal = true;
        let set = AssignmentSet {
            tasks: [(task.id, Arc::new(task))].into(),
            networks: [(NEAR, Arc::new(near))].into(),
            ..AssignmentSet::default()
        };
        let dns_clients = wanted_network(&set, NodeId(1), &here, &here).dns_clients;
        let want = (vec![7], none_but_the_clusters);
        assert_eq!(dns_clients.into_values().next(), Some(want), "{servers:?}");
    }
}

#[test]
fn a_removed_network_stays_separate_until_its_tasks_have_ended() {
    let network = |id, vni| Network {
        owner: None,
        id,
        meta: Meta::default(),
        spec: model::spec::NetworkSpec {
            internal: true,
            ..Default::default()
        },
        vni,
        subnets: vec!["10.0.0.0/24".parse().unwrap()],
    };
    let set = |networks: Vec<Network>, state| {
        let mut task = a_task();
        task.addresses = vec![(NEAR, ip("10.0.0.2"))];
        task.status.state = state;
        AssignmentSet {
            tasks: [(task.id, Arc::new(task))].into(),
            networks: networks.into_iter().map(|n| (n.id, Arc::new(n))).collect(),
            ..AssignmentSet::default()
        }
    };
    use model::task_state::TaskState::{Complete, Orphaned, Running};
    let old = set(vec![network(NEAR, 7)], Running);
    for (more, state, kept) in [
        (vec![], Running, Some((7, true))),
        // The managers gave up this task while its host was away, and it ends now.
        (vec![], Orphaned, Some((7, true))),
        (vec![network(FAR, 7)], Running, Some((0, true))),
        (vec![], Complete, None),
    ] {
        let mut new = set(more, state);
        keep_removed(&old, &mut new);
        let known = new.networks.get(&NEAR).map(|n| (n.vni, n.spec.internal));
        assert_eq!(known, kept);
        let here = new.tasks.keys().copied().collect();
        let dns_clients = wanted_network(&new, NodeId(1), &here, &here).dns_clients;
        let number = kept.map(|(number, _)| number).filter(|n| *n != 0);
        assert_eq!(
            dns_clients.into_values().next(),
            Some((Vec::from_iter(number), kept.is_some())),
            "the task learns only the names of its own networks"
        );
        let mut again = new.clone();
        keep_removed(&new, &mut again);
        assert_eq!(again, new, "again");
    }
}

#[test]
fn a_name_has_no_ipv6_address_if_none_of_its_tasks_has_one() {
    let there = RemoteAddress {
        network: 7,
        host: Ipv4Addr::new(10, 99, 0, 2),
        encrypted: false,
    };
    let (task, vip, empty) = (ip("fd00::3"), ip("fd00::9"), ip("fd00::8"));
    let mut net = WantedNetwork {
        remote: [(task, there)].into(),
        vips: [(vip, (7, vec![task])), (empty, (7, vec![]))].into(),
        ..WantedNetwork::default()
    };
    let name = |name: &str| (7, name.to_owned());
    net.names.insert(name("s1"), vec![ip("10.0.0.9"), vip]);
    net.names.insert(name("new"), vec![empty]);
    leave_out_ipv6(&mut net);
    assert_eq!(net.names[&name("s1")], [ip("10.0.0.9")]);
    assert_eq!(net.names[&name("new")], [empty], "the service has no tasks yet");
    assert!(net.remote.is_empty());
}

#[test]
fn an_address_of_an_orphaned_task_belongs_to_the_new_task() {
    let mut lost = a_task();
    lost.addresses = vec![(NEAR, ip("10.0.0.2")), (NEAR, ip("10.0.0.4"))];
    let mut new = service(1, NEAR, vec![], vec![task(2, 2, NEAR, "10.0.0.2")]);
    for (state, gone, here) in [
        (TaskState::Running, false, &["10.0.0.2", "10.0.0.4"][..]),
        (TaskState::Orphaned, false, &["10.0.0.4"]),
        (TaskState::Orphaned, true, &["10.0.0.2", "10.0.0.4"]),
    ] {
        lost.status.state = state;
        new.gone = gone;
        let set = AssignmentSet {
            tasks: [(lost.id, Arc::new(lost.clone()))].into(),
            services: [(new.id, Arc::new(new.clone()))].into(),
            ..AssignmentSet::default()
        };
        let attached = [lost.id].into();
        let net = wanted_network(&set, NodeId(1), &attached, &attached);
        let found: Vec<String> = net.endpoints.keys().map(ToString::to_string).collect();
        assert_eq!(found, here, "{state:?} {gone}");
    }
}

#[test]
fn a_removed_service_keeps_its_virtual_address_unless_another_has_it() {
    let (vip, other) = (ip("10.0.0.100"), ip("10.0.0.101"));
    let of = |id, vips: Vec<IpAddr>, gone| {
        let mut service = service(id, NEAR, vec![], vec![task(2, 2, NEAR, "10.0.0.3")]);
        service.networks[0].vips = vips;
        service.gone = gone;
        service
    };
    let set = |services: Vec<ServiceEndpoints>| AssignmentSet {
        services: services.into_iter().map(|s| (s.id, Arc::new(s))).collect(),
        ..AssignmentSet::default()
    };
    let old = set(vec![of(1, vec![vip], false)]);
    let mut needed = of(1, vec![], true);
    needed.mode = EndpointMode::DnsRr;
    let mut ended = needed.clone();
    ended.networks.clear();
    let next = |vip| of(2, vec![vip], false);
    for (new, kept) in [
        (vec![needed.clone()], vec![vip]),
        (vec![needed.clone(), next(other)], vec![vip]),
        (vec![needed, next(vip)], vec![]),
        (vec![ended], vec![]),
    ] {
        let mut new = set(new);
        keep_removed(&old, &mut new);
        let mut again = new.clone();
        keep_removed(&new, &mut again);
        assert_eq!(again, new, "again");
        let service = &new.services[&model::ServiceId(1)];
        let vips: Vec<IpAddr> = service.networks.iter().flat_map(|n| n.vips.clone()).collect();
        assert_eq!(vips, kept);
    }
}

#[test]
fn each_address_of_a_port_leads_to_its_own_service() {
    let at = |n: u8, host_ip: &str, published, proxy| {
        let port = PortSpec {
            name: String::new(),
            protocol: Protocol::Tcp,
            target: 80,
            published,
            mode: PublishMode::Ingress,
            host_ip: host_ip.into(),
            proxy,
        };
        let one = service(
            n.into(),
            NEAR,
            vec![port],
            vec![task(n.into(), 2, NEAR, &format!("10.0.0.{n}"))],
        );
        (one.id, Arc::new(one))
    };
    let mut set = AssignmentSet {
        services: [at(1, "192.0.2.1", 80, false), at(2, "192.0.2.2", 80, true)].into(),
        ..AssignmentSet::default()
    };
    let second = |set: &AssignmentSet| {
        let net = wanted_network(set, NodeId(1), &BTreeSet::new(), &BTreeSet::new());
        assert_eq!(net.bound, [((Protocol::Tcp, 80), ip("192.0.2.1"))].into());
        assert_eq!(net.ports[&(Protocol::Tcp, 80)], [(ip("10.0.0.1"), 80)]);
        let (inner, outer) = net.inner_ports.first_key_value().expect("an inner port");
        assert_eq!(outer.to_string(), "192.0.2.2:80");
        assert_eq!(net.ports[inner], [(ip("10.0.0.2"), 80)]);
        assert_eq!(net.proxied, [(*inner, vec![(ip("10.0.0.2"), 80)])].into());
        inner.1
    };
    let inner = second(&set);
    set.services.extend([at(3, "", inner, false)]);
    assert_ne!(second(&set), inner, "a published port needs this number");
}

#[test]
fn tasks_of_an_earlier_spec_are_reached_at_their_earlier_port() {
    let port = PortSpec {
        name: "http".into(),
        protocol: Protocol::Tcp,
        target: 8000,
        published: 8080,
        mode: PublishMode::Ingress,
        host_ip: String::new(),
        proxy: false,
    };
    let mut own = a_task();
    own.addresses = vec![(NEAR, ip("10.0.0.1"))];
    let mut all = vec![
        task(1, 1, NEAR, "10.0.0.1"),
        task(2, 2, NEAR, "10.0.0.2"),
        task(3, 2, NEAR, "10.0.0.3"),
    ];
    for old in &mut all[..2] {
        old.earlier = vec![EarlierPort {
            is_virtual: false,
            protocol: Protocol::Tcp,
            published: 8080,
            address: None,
            target: 80,
        }];
    }
    let web = service(1, NEAR, vec![port], all);
    let mut set = AssignmentSet {
        tasks: [(own.id, Arc::new(own.clone()))].into(),
        services: [(web.id, Arc::new(web))].into(),
        ..AssignmentSet::default()
    };
    let here = BTreeSet::from([own.id]);
    let net = wanted_network(&set, NodeId(1), &here, &here);
    let led = [("10.0.0.1", 80), ("10.0.0.2", 80), ("10.0.0.3", 8000)].map(|(a, p)| (ip(a), p));
    assert_eq!(net.ports[&(Protocol::Tcp, 8080)], led);
    assert_eq!(net.published, [(ip("10.0.0.1"), Protocol::Tcp, 80)].into());
    let located = &net.srv_records[&(0, "_http._tcp.tasks.s1".to_owned())];
    assert_eq!(
        located.iter().map(|(_, port)| *port).collect::<Vec<_>>(),
        [80, 80, 8000]
    );
    // The port was published before a node used it.
    set.peers = Arc::new([(NodeId(1), peer("10.99.0.1:8080"))].into());
    let net = wanted_network(&set, NodeId(1), &here, &here);
    assert_eq!((net.ports.len(), net.node_ports), (0, [8080].into()));
}

#[test]
fn named_ports_have_srv_records() {
    let port = PortSpec {
        name: "HTTP".into(),
        protocol: Protocol::Tcp,
        target: 80,
        published: 8080,
        mode: PublishMode::Ingress,
        host_ip: String::new(),
        proxy: false,
    };
    let nameless = PortSpec {
        name: String::new(),
        published: 9090,
        ..port.clone()
    };
    let tasks = vec![task(1, 2, NEAR, "10.0.0.1"), task(2, 2, FAR, "10.0.1.2")];
    let mut web = service(1, NEAR, vec![port, nameless], tasks);
    web.networks[0].aliases = vec!["Web".into(), "s1".into()];
    let with = |mode, vip: Option<&str>| {
        let mut web = web.clone();
        web.mode = mode;
        web.networks[0].vips = vip.iter().map(|v| ip(v)).collect();
        let set = AssignmentSet {
            services: [(web.id, Arc::new(web))].into(),
            ..AssignmentSet::default()
        };
        let net = wanted_network(&set, NodeId(1), &BTreeSet::new(), &BTreeSet::new());
        assert_eq!(
            net.names[&(0, "tasks.s1".to_owned())],
            [ip("10.0.0.1")],
            "once, although it is named twice"
        );
        net.srv_records
    };
    let to = |name: &str| vec![(name.to_owned(), 80)];
    let all = |direct: [&str; 2]| {
        BTreeMap::from([
            ((0, "_http._tcp.s1".to_owned()), to(direct[0])),
            ((0, "_http._tcp.web".to_owned()), to(direct[1])),
            ((0, "_http._tcp.tasks.s1".to_owned()), to("web.1")),
            ((0, "_http._tcp.tasks.web".to_owned()), to("web.1")),
        ])
    };
    assert_eq!(with(EndpointMode::Vip, Some("10.0.0.9")), all(["s1", "web"]));
    assert_eq!(with(EndpointMode::DnsRr, None), all(["web.1", "web.1"]));
}

#[test]
fn a_starting_task_gets_clients_only_while_no_task_is_healthy() {
    let network = Arc::new(Network {
        owner: None,
        id: NEAR,
        meta: Meta::default(),
        spec: model::spec::NetworkSpec::default(),
        vni: 7,
        subnets: vec!["10.0.0.0/24".parse().unwrap()],
    });
    let port = PortSpec {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: 80,
        published: 8080,
        mode: PublishMode::Ingress,
        host_ip: String::new(),
        proxy: false,
    };
    let (vip, new, old) = (ip("10.0.0.9"), ip("10.0.0.1"), ip("10.0.0.2"));
    // The number of healthy tasks, the tasks behind the names and behind the port, and whether `db.1` is known.
    for (name, is_early, healthy, by_name, by_port, is_aliased) in [
        ("it starts", true, 0, vec![new], vec![new], true),
        ("Swarm's reading", false, 0, vec![], vec![], true),
        ("its predecessor is healthy", true, 1, vec![old], vec![old], true),
        ("a large service", true, 16, vec![old; 16], vec![old; 16], false),
    ] {
        let healthy = (2..2 + healthy).map(|id| task(id, 2, NEAR, "10.0.0.2"));
        let mut db = service(1, NEAR, vec![port.clone()], healthy.collect());
        db.mode = EndpointMode::Vip;
        (db.networks[0].aliases, db.networks[0].vips) = (vec!["db".into()], vec![vip]);
        db.others = vec![Backend {
            is_early,
            ..task(1, 2, NEAR, "10.0.0.1")
        }];
        let set = AssignmentSet {
            networks: [(NEAR, network.clone())].into(),
            services: [(db.id, Arc::new(db))].into(),
            ..AssignmentSet::default()
        };
        let net = wanted_network(&set, NodeId(1), &BTreeSet::new(), &BTreeSet::new());
        let find = |name: &str| net.names.get(&(7, name.to_owned())).cloned();
        assert_eq!(net.vips[&vip].1, by_name, "{name}");
        assert_eq!(
            (find("db"), find("tasks.db")),
            (Some(vec![vip]), Some(by_name)),
            "{name}"
        );
        assert_eq!(find("db.1"), is_aliased.then(|| vec![new]), "{name}");
        let published: Vec<IpAddr> = net.ports[&(Protocol::Tcp, 8080)]
            .iter()
            .map(|(a, _)| *a)
            .collect();
        assert_eq!(published, by_port, "{name}");
    }
}

#[test]
fn an_own_task_loses_its_clients_with_the_order_to_stop() {
    use model::task_state::DesiredState;
    for (desired, has_clients) in [(DesiredState::Running, true), (DesiredState::Shutdown, false)] {
        let own = Task {
            desired,
            addresses: vec![(NEAR, ip("10.0.0.1"))],
            ..a_task()
        };
        let mut web = service(1, NEAR, Vec::new(), Vec::new());
        (web.mode, web.networks[0].vips) = (EndpointMode::Vip, vec![ip("10.0.0.9")]);
        let here = BTreeSet::from([own.id]);
        let set = AssignmentSet {
            tasks: [(own.id, Arc::new(own))].into(),
            services: [(web.id, Arc::new(web))].into(),
            ..AssignmentSet::default()
        };
        let withdrawn = wanted_network(&set, NodeId(1), &here, &BTreeSet::new());
        assert_eq!(
            wanted_network(&set, NodeId(1), &here, &here) != withdrawn,
            has_clients
        );
    }
}
