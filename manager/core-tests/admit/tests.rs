//! Tables of accepted and refused requests. Each row was a defect once.

use std::sync::Arc;
use std::time::Duration;

use manager_core::admit::{self, Admitted, ClusterRequest, Refusal, RefusalKind, StackVerdict};
use manager_core::state::{Scratch, State};
use manager_core::txn::{Action, Entry};
use model::object::{Availability, Endpoint, Key, Object, UpdateState};
use model::spec::{
    ConfigRef, ConfigSpec, FileTarget, Labels, Mount, MountKind, OnDisconnect, PortSpec, PublishMode,
    STACK_LABEL, ServiceSpec, StackSpec, TmpfsMount, UpdateOrder,
};
use model::{ConfigId, NodeId};

use crate::orchestrate::tests::{Counter, START};

struct Cluster {
    state: State,
    ids: Counter,
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self {
            state: State::new(),
            ids: Counter::default(),
        };
        let mut request = ClusterRequest {
            availability: Availability::Active,
            ..ClusterRequest::default()
        };
        request.description.level = model::Level::OURS;
        let made = admit::init_cluster(&cluster.state, &request, NodeId(1), START, &mut cluster.ids);
        cluster.commit(made);
        cluster
    }

    fn commit(&mut self, what: Result<Admitted, Refusal>) -> Admitted {
        let admitted = what.expect("admitted");
        let entry = Entry {
            index: self.state.index() + 1,
            now: START,
            txn: admitted.txn.clone(),
        };
        self.state.apply(&entry).expect("decided on this very state");
        self.state.check().expect("sound");
        admitted
    }

    fn config(&mut self, name: &str) -> Result<Admitted, Refusal> {
        let spec = ConfigSpec {
            name: name.into(),
            ..ConfigSpec::default()
        };
        admit::create_file(&self.state, spec, START, &mut self.ids)
    }

    fn create(&mut self, spec: ServiceSpec) -> Result<Admitted, Refusal> {
        admit::create_service(&self.state, spec, START, &mut self.ids)
    }

    fn endpoint(&self, service: &str) -> Endpoint {
        let found = self.state.services().find(|s| s.spec.name == service);
        found.expect("it is there").endpoint.clone()
    }
}

fn service(name: &str) -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: name.into(),
        ..ServiceSpec::default()
    };
    spec.task.container.image = "a".into();
    spec
}

fn with_config(name: &str, config: &str) -> ServiceSpec {
    let mut spec = service(name);
    spec.task.container.configs = vec![ConfigRef {
        id: ConfigId::NIL,
        name: config.into(),
        target: FileTarget {
            name: config.into(),
            uid: 0,
            gid: 0,
            mode: 0o444,
        },
    }];
    spec
}

fn port(target: u16, published: u16, mode: PublishMode) -> PortSpec {
    PortSpec {
        name: String::new(),
        protocol: Default::default(),
        target,
        published,
        mode,
        host_ip: String::new(),
        proxy: false,
    }
}

#[test]
fn a_name_may_equal_the_beginning_of_another_id() {
    let mut cluster = Cluster::new();
    let made = cluster.config("first");
    let Key::Config(id) = cluster.commit(made).keys[0] else {
        panic!("a config")
    };
    let start = id.to_string()[..1].to_owned();
    let refused = cluster
        .create(with_config("web", &start))
        .expect_err("no such config");
    assert_eq!(refused.kind(), RefusalKind::NotFound, "{refused}");
    let made = cluster.config(&start);
    cluster.commit(made);
    let stack = StackSpec {
        namespace: "shop".into(),
        external_configs: vec![id.to_string()[..2].to_owned()],
        ..StackSpec::default()
    };
    let refused = admit::deploy_stack(&cluster.state, stack, false, START, &mut cluster.ids);
    assert_eq!(refused.expect_err("no such config").kind(), RefusalKind::NotFound);
}

#[test]
fn the_proxy_protocol_is_for_tcp() {
    let mut cluster = Cluster::new();
    let web = |protocol| {
        let mut web = service("web");
        web.endpoint.ports = vec![PortSpec {
            proxy: true,
            protocol,
            ..port(80, 8080, PublishMode::Ingress)
        }];
        web
    };
    let refused = |result: Result<_, Refusal>| result.map(drop).expect_err("refused").to_string();
    let said = refused(cluster.create(web(model::spec::Protocol::Udp)));
    assert!(said.contains("PROXY protocol works only with tcp"), "{said}");
    let made = cluster.create(web(model::spec::Protocol::Tcp));
    cluster.commit(made);
    assert!(cluster.endpoint("web").ports[0].proxy);
}

#[test]
fn requested_ports_are_assigned_before_chosen_ones() {
    let mut cluster = Cluster::new();
    let mut web = service("web");
    web.endpoint.ports = vec![
        port(80, 0, PublishMode::Ingress),
        port(81, 30_000, PublishMode::Ingress),
        port(82, 0, PublishMode::Ingress),
    ];
    let made = cluster.create(web);
    cluster.commit(made);
    let published: Vec<u16> = cluster
        .endpoint("web")
        .ports
        .iter()
        .map(|p| p.published)
        .collect();
    assert_eq!(published, [30_001, 30_000, 30_002]);
}

#[test]
fn a_port_belongs_to_one_service_and_never_to_the_port_of_the_daemon() {
    let mut cluster = Cluster::new();
    let mut of = |name: &str, port| {
        let mut spec = service(name);
        spec.endpoint.ports = vec![port];
        let made = cluster.create(spec);
        made.map(|made| {
            cluster.commit(Ok(made));
            cluster.endpoint(name).ports[0].published
        })
        .map_err(|refused| refused.to_string())
    };
    assert_eq!(of("host", port(80, 30_000, PublishMode::Host)), Ok(30_000));
    let chosen = of("chosen", port(80, 0, PublishMode::Ingress));
    assert_eq!(chosen, Ok(30_001), "30000 is open where tasks of the other are");
    let mut node = (**cluster.state.node(NodeId(1)).expect("there")).clone();
    node.description.address = "10.99.0.1:2377".into();
    node.description.hostname = "h1".into();
    let mut seen = cluster.config("any").expect("admitted");
    seen.txn.actions = vec![Action::Put(Object::Node(node.into()))];
    cluster.commit(Ok(seen));
    for mode in [PublishMode::Ingress, PublishMode::Host] {
        let mut spec = service("taken");
        spec.endpoint.ports = vec![port(80, 2377, mode)];
        let refused = cluster.create(spec).expect_err("refused").to_string();
        assert!(
            refused.contains("2377/tcp is used by the rswarm daemon of node h1"),
            "{refused}"
        );
    }
}

/// F23: the manager refuses to publish a port that a program of any node uses, and names the node and the program. A
/// service that already publishes the port keeps it.
#[test]
fn a_port_in_use_by_a_program_of_a_node_is_refused() {
    let mut cluster = Cluster::new();
    let used = |cluster: &mut Cluster, number| {
        let mut node = (**cluster.state.node(NodeId(1)).expect("there")).clone();
        node.description.hostname = "h1".into();
        let port = model::object::PortInUse {
            protocol: model::spec::Protocol::Tcp,
            port: number,
            address: None,
            program: "sshd".into(),
        };
        node.description.ports_in_use.insert(port);
        let mut seen = cluster.config(&format!("seen{number}")).expect("admitted");
        seen.txn.actions = vec![Action::Put(Object::Node(node.into()))];
        cluster.commit(Ok(seen));
    };
    used(&mut cluster, 22);
    used(&mut cluster, 30_000);
    let web = |published, mode| {
        let mut web = service("web");
        web.endpoint.ports = vec![port(80, published, mode)];
        web
    };
    let refused = cluster
        .create(web(22, PublishMode::Ingress))
        .expect_err("refused");
    assert_eq!(refused.kind(), RefusalKind::AlreadyExists);
    let said = refused.to_string();
    assert!(
        said.contains("port 22/tcp is in use on node h1 by sshd"),
        "{said}"
    );
    assert!(
        cluster.create(web(22, PublishMode::Host)).is_ok(),
        "it waits for a node"
    );
    let made = cluster.create(web(0, PublishMode::Ingress));
    cluster.commit(made);
    assert_eq!(cluster.endpoint("web").ports[0].published, 30_001);
    used(&mut cluster, 30_001);
    let mut more = web(30_001, PublishMode::Ingress);
    more.endpoint.ports[0].target = 81;
    let made = admit::update_service(&cluster.state, "web", None, more, START);
    cluster.commit(made);
    let other = admit::update_service(&cluster.state, "web", None, web(22, PublishMode::Ingress), START);
    assert!(other.is_err());
    // A rollback is allowed although a program of one node uses the port.
    let mut next = web(8080, PublishMode::Ingress);
    next.task.container.image = "b".into();
    let made = admit::update_service(&cluster.state, "web", None, next, START);
    cluster.commit(made);
    assert!(admit::rollback_service(&cluster.state, "web", None, None, START).is_ok());
}

#[test]
fn predefined_networks_of_docker_are_refused_with_an_alternative() {
    let mut cluster = Cluster::new();
    for (name, instead) in [("bridge", "leave it out"), ("none", "network_mode: none")] {
        let mut web = service("web");
        web.task.networks = vec![crate::orchestrate::tests::joined(name)];
        let refused = cluster.create(web).expect_err("refused").to_string();
        assert!(refused.contains(instead), "{refused}");
        let spec = model::spec::NetworkSpec {
            name: name.into(),
            ..Default::default()
        };
        let refused = admit::create_network(&cluster.state, spec, START, &mut cluster.ids);
        let refused = refused.expect_err("refused").to_string();
        assert!(refused.contains("no network can have this name"), "{refused}");
    }
}

#[test]
fn an_update_without_a_change_is_remembered_until_the_next_change() {
    let mut cluster = Cluster::new();
    let mut spec = service("web");
    let made = cluster.create(spec.clone());
    let Key::Service(id) = cluster.commit(made).keys[0] else {
        panic!("a service")
    };
    let mut update = |spec: &ServiceSpec| {
        let changed = admit::update_service(&cluster.state, "web", None, spec.clone(), START);
        cluster.commit(changed);
        let service = cluster.state.service(id).expect("it is there");
        service.repeated_version == service.spec_version
    };
    assert!(update(&spec));
    spec.mode = model::spec::ServiceMode::Replicated { replicas: 5 };
    assert!(!update(&spec), "it was scaled");
    assert!(update(&spec));
    spec.task.container.image = "web:2".into();
    assert!(!update(&spec), "it has a new image");
}

#[test]
fn an_update_that_only_adds_or_drops_defaults_is_stored_without_a_revision() {
    let mut cluster = Cluster::new();
    let mut spec = service("web");
    let made = cluster.create(spec.clone());
    cluster.commit(made);
    for bits in [3, 1, 0] {
        spec.unsent.0 = bits;
        let changed = admit::update_service(&cluster.state, "web", None, spec.clone(), START);
        cluster.commit(changed);
        let web = cluster.state.services().next().expect("web");
        assert_eq!((web.spec.unsent.0, web.spec_version), (bits, 1));
    }
}

/// As in Docker, the network name `host` means the network of each node, and not a network of the cluster.
#[test]
fn a_service_in_the_host_network_is_in_no_other_network() {
    let mut cluster = Cluster::new();
    let mut probe = service("probe");
    probe.task.networks = vec![crate::orchestrate::tests::joined("host")];
    let made = cluster.create(probe.clone());
    let Key::Service(id) = cluster.commit(made).keys[0] else {
        panic!("a service")
    };
    let spec = &cluster.state.service(id).expect("it is there").spec;
    assert!(spec.task.host_network && spec.task.networks.is_empty());
    probe.name = "other".into();
    probe
        .task
        .networks
        .push(crate::orchestrate::tests::joined("shop"));
    let refused = cluster
        .create(probe.clone())
        .expect_err("two networks")
        .to_string();
    assert!(refused.contains("cannot be in other networks"), "{refused}");
    probe.task.networks.truncate(1);
    probe.endpoint.ports = vec![port(80, 8080, PublishMode::Ingress)];
    let refused = cluster.create(probe.clone()).expect_err("a port").to_string();
    assert!(refused.contains("remove the published ports"), "{refused}");
    probe.endpoint.ports = vec![port(80, 8080, PublishMode::Host)];
    let warnings = cluster.create(probe).expect("Docker accepts it").warnings;
    assert!(warnings[0].contains("have no effect"), "{warnings:?}");
}

/// A typing error in an option must not create an unencrypted network.
#[test]
fn unknown_network_options_are_refused_and_those_of_docker_are_ignored() {
    let mut cluster = Cluster::new();
    for (option, refused) in [("encrypt", true), ("com.docker.network.driver.mtu", false)] {
        let spec = model::spec::NetworkSpec {
            name: format!("n{refused}"),
            options: [(option.to_owned(), String::new())].into(),
            ..Default::default()
        };
        let made = admit::create_network(&cluster.state, spec, START, &mut cluster.ids);
        let said = match made {
            Ok(made) => made.warnings.concat(),
            Err(e) => e.to_string(),
        };
        assert_eq!(said.contains("there is no option encrypt:"), refused, "{said}");
        assert_eq!(
            said.contains("has no effect: rswarm uses the largest packets"),
            !refused,
            "{said}"
        );
    }
}

#[test]
fn the_port_of_overlay_networks_cannot_be_published() {
    use model::spec::Protocol::{Tcp, Udp};
    let mut cluster = Cluster::new();
    let rows = [
        (Udp, 80, 4789, PublishMode::Ingress, true),
        (Udp, 80, 4789, PublishMode::Host, true),
        (Udp, 4789, 0, PublishMode::Host, false),
        (Udp, 4789, 0, PublishMode::Ingress, false),
        (Tcp, 80, 4789, PublishMode::Ingress, false),
    ];
    for (at, (protocol, target, published, mode, is_refused)) in rows.into_iter().enumerate() {
        let mut web = service(&format!("web{at}"));
        let mut port = port(target, published, mode);
        port.protocol = protocol;
        web.endpoint.ports = vec![port];
        let refused = cluster.create(web).err().map(|r| r.to_string());
        let said = refused
            .as_ref()
            .is_some_and(|r| r.contains("is used for the networks between the hosts"));
        assert_eq!(said, is_refused, "row {at}: {refused:?}");
    }
}

#[test]
fn a_changed_host_port_starts_a_rollout_and_an_ingress_port_does_not() {
    let mut cluster = Cluster::new();
    for (mode, rolls) in [(PublishMode::Host, true), (PublishMode::Ingress, false)] {
        let name = format!("s{rolls}");
        let mut spec = service(&name);
        spec.endpoint.ports = vec![port(80, 8080, mode)];
        let made = cluster.create(spec.clone());
        cluster.commit(made);
        spec.endpoint.ports = vec![port(80, 9090 + u16::from(rolls), mode)];
        let made = admit::update_service(&cluster.state, &name, None, spec, START);
        cluster.commit(made);
        let found = cluster
            .state
            .services()
            .find(|s| s.spec.name == name)
            .expect("there");
        assert_eq!(found.update.is_some(), rolls, "{mode:?}");
    }
}

#[test]
fn a_rollback_restores_the_ports_and_is_refused_if_they_are_in_use() {
    let mut cluster = Cluster::new();
    let mut web = service("web");
    web.endpoint.ports = vec![port(80, 8080, PublishMode::Ingress)];
    let made = cluster.create(web.clone());
    cluster.commit(made);
    web.endpoint.ports = vec![port(80, 8081, PublishMode::Ingress)];
    web.task.container.image = "b".into();
    let made = admit::update_service(&cluster.state, "web", None, web, START);
    cluster.commit(made);
    let mut back = cluster.state.clone();
    let admitted = admit::rollback_service(&back, "web", None, None, START).expect("it can go back");
    let entry = Entry {
        index: back.index() + 1,
        now: START,
        txn: admitted.txn,
    };
    back.apply(&entry).expect("decided on this state");
    let web = back.services().next().expect("web");
    assert_eq!(web.endpoint.ports[0].published, 8080);
    assert_eq!(
        web.update.as_ref().map(|u| u.state),
        Some(UpdateState::RollbackStarted)
    );

    let mut thief = service("thief");
    thief.endpoint.ports = vec![port(80, 8080, PublishMode::Ingress)];
    let made = cluster.create(thief);
    cluster.commit(made);
    let refused =
        admit::rollback_service(&cluster.state, "web", None, None, START).expect_err("8080 is taken");
    assert!(refused.to_string().contains("thief"), "{refused}");
}

#[test]
fn a_replaced_config_loses_its_name_and_stays_for_a_rollback() {
    let mut cluster = Cluster::new();
    for name in ["old", "new"] {
        let made = cluster.config(name);
        cluster.commit(made);
    }
    let made = cluster.create(with_config("web", "old"));
    cluster.commit(made);
    let made = admit::update_service(&cluster.state, "web", None, with_config("web", "new"), START);
    cluster.commit(made);
    let refused = admit::remove_unused(&cluster.state, model::object::Kind::Config, &["new".into()])
        .expect_err("still in use");
    assert_eq!(refused.kind(), RefusalKind::InUse);
    assert!(refused.to_string().contains("service web"), "{refused}");
    let old = cluster
        .state
        .named(model::object::Kind::Config, "old")
        .expect("it exists");
    let made = admit::remove_unused(&cluster.state, model::object::Kind::Config, &["old".into()]);
    cluster.commit(made);
    assert_eq!(cluster.state.named(model::object::Kind::Config, "old"), None);
    let made = admit::rollback_service(&cluster.state, "web", None, None, START);
    cluster.commit(made);
    let web = cluster.state.services().next().expect("web");
    assert!(manager_core::state::references(&web.spec.task).eq([old]) && cluster.state.object(old).is_some());
}

#[test]
fn a_stack_in_use_by_another_service_cannot_be_removed() {
    let mut cluster = Cluster::new();
    let shop = StackSpec {
        namespace: "shop".into(),
        configs: vec![ConfigSpec {
            name: "shop_c".into(),
            labels: Labels::from([(STACK_LABEL.to_owned(), "shop".to_owned())]),
            ..ConfigSpec::default()
        }],
        ..StackSpec::default()
    };
    let made = admit::deploy_stack(&cluster.state, shop.clone(), false, START, &mut cluster.ids);
    cluster.commit(made);
    let made = cluster.create(with_config("neighbour", "shop_c"));
    cluster.commit(made);
    let refused = admit::remove_stacks(&cluster.state, &["shop".into()]).expect_err("in use");
    assert!(refused.to_string().contains("neighbour"), "{refused}");
    // The labels of existing objects may change. The answer contains this change.
    let mut labelled = shop;
    labelled.configs[0].labels.insert("team".into(), "a".into());
    let made = admit::deploy_stack(&cluster.state, labelled, false, START, &mut cluster.ids);
    assert_eq!(cluster.commit(made).changes[0].verdict, StackVerdict::Updated);
}

#[test]
fn resolver_settings_are_addresses_and_words() {
    let mut cluster = Cluster::new();
    for (at, (server, search, option, refused)) in [
        ("10.0.0.53", "lan.example", "ndots:1", ""),
        ("fd00::53", ".", "rotate", ""),
        (
            "ns.example",
            "lan",
            "rotate",
            "the name server \"ns.example\" is not an address",
        ),
        (
            "10.0.0.53:5353",
            "lan",
            "rotate",
            "the name server \"10.0.0.53:5353\" is not an address",
        ),
        (
            "10.0.0.53",
            "lan example",
            "rotate",
            "\"lan example\" is not a search domain",
        ),
        (
            "10.0.0.53",
            "lan",
            "rotate\nnameserver 10.0.0.1",
            "is not a search domain or resolver option",
        ),
        (
            "10.0.0.53",
            "lan",
            "",
            "\"\" is not a search domain or resolver option",
        ),
    ]
    .into_iter()
    .enumerate()
    {
        let mut spec = service(&format!("s{at}"));
        let dns = &mut spec.task.container.dns;
        (dns.servers, dns.search, dns.options) =
            (vec![server.into()], vec![search.into()], vec![option.into()]);
        let said = cluster
            .create(spec)
            .err()
            .map(|r| r.to_string())
            .unwrap_or_default();
        assert_eq!(said.is_empty(), refused.is_empty(), "row {at}: {said}");
        assert!(said.contains(refused), "row {at}: {said}");
    }
}

#[test]
fn stop_after_has_bounds() {
    let mut cluster = Cluster::new();
    for (seconds, fits) in [(9, false), (10, true), (604_800, true), (604_801, false)] {
        let mut spec = service(&format!("s{seconds}"));
        spec.task.on_disconnect = OnDisconnect::StopAfter(Duration::from_secs(seconds));
        match (cluster.create(spec), fits) {
            (Ok(made), true) => assert_eq!(made.warnings, Vec::<String>::new(), "{seconds} s"),
            (Err(refused), false) => {
                let text = refused.to_string();
                assert!(text.contains("10s") && text.contains("168h"), "{text}");
            }
            (answer, _) => panic!("{seconds} s: {:?}", answer.map(|_| ())),
        }
    }
}

#[test]
fn stop_after_with_the_order_start_first_gives_a_warning() {
    let mut cluster = Cluster::new();
    for (order, parts) in [
        (UpdateOrder::StopFirst, &[][..]),
        (UpdateOrder::StartFirst, &["start-first runs two"]),
    ] {
        let mut spec = service("web");
        spec.task.on_disconnect = OnDisconnect::StopAfter(Duration::from_secs(30));
        spec.update.order = order;
        let warnings = cluster.create(spec).expect("allowed").warnings;
        assert_eq!(warnings.len(), parts.len(), "{warnings:?}");
        let all = warnings.join(" ");
        assert!(parts.iter().all(|p| all.contains(p)), "{all}");
    }
}

#[test]
fn a_spread_over_an_unknown_key_gives_a_warning() {
    for (key, is_unknown) in [("zone", true), ("node.labels.zone", false), ("node.role", false)] {
        let mut cluster = Cluster::new();
        let mut spec = service("web");
        spec.task.placement.spread = vec![key.into()];
        let warnings = cluster.create(spec).expect("allowed").warnings;
        assert_eq!(warnings.concat().contains("has no effect"), is_unknown, "{key}");
    }
}

#[test]
fn two_spellings_of_a_mount_target_are_one_target() {
    let mut cluster = Cluster::new();
    let tmpfs = |target: &str| Mount {
        kind: MountKind::Tmpfs(TmpfsMount::default()),
        target: target.into(),
        read_only: false,
    };
    for targets in [
        &["//proc/1"][..],
        &["/./proc"],
        &["/.", "/x"],
        &["/a/b", "/a//b"],
        &["/a/./b/", "/a/b"],
    ] {
        let mut spec = service("web");
        spec.task.container.mounts = targets.iter().map(|t| tmpfs(t)).collect();
        let refused = cluster.create(spec).expect_err(&targets.join(" "));
        assert_eq!(refused.kind(), RefusalKind::Invalid);
    }
    assert!(cluster.state.objects().all(|o| !matches!(o, Object::Service(_))));
}

#[test]
fn host_settings_of_a_container_are_checked_before_placement() {
    let mount = |target: &str| Mount {
        kind: MountKind::Tmpfs(TmpfsMount::default()),
        target: target.into(),
        read_only: false,
    };
    let signal = |name: &str| {
        let mut spec = service("web");
        spec.task.container.stop_signal = name.into();
        spec
    };
    let at = |target: &str| {
        let mut spec = service("web");
        spec.task.container.mounts = vec![mount(target)];
        spec
    };
    let mut privileges = service("web");
    privileges.task.container.no_new_privileges = true;
    let env = |text: &str| {
        let mut spec = service("web");
        spec.task.container.env = vec![text.to_owned()];
        spec
    };
    let options = |change: fn(&mut model::spec::ContainerOptions)| {
        let mut spec = service("web");
        change(&mut spec.task.container.options);
        spec
    };
    let mut executable = at("/x");
    executable.task.container.mounts[0].kind = MountKind::Tmpfs(TmpfsMount {
        exec: true,
        ..TmpfsMount::default()
    });
    for (spec, problem) in [
        (signal("SIGRTMIN+3"), None),
        (signal("SIGTREM"), Some("no stop signal SIGTREM")),
        (at("/proc/meminfo"), None),
        (at("/proc/sys"), Some("outside /proc")),
        (privileges, None),
        (options(|o| o.privileged = true), None),
        (options(|o| o.cpu_shares = 1), Some("the CPU weight 1 ")),
        (
            options(|o| o.ipc = "container:db".parse().unwrap()),
            Some("--ipc container:NAME is only for"),
        ),
        (
            options(|o| o.links = vec!["db:db".into()]),
            Some("--link is only for"),
        ),
        (env("A={{.Task.Slot}}"), None),
        (env("A={{.Task.Colour}}"), Some("the template A={{.Task.Colour}}")),
        (env("A={{if .Task.Slot}}1{{end}}"), None),
        (executable, None),
    ] {
        let said = Cluster::new().create(spec).err().map(|r| r.to_string());
        assert_eq!(said.is_some(), problem.is_some(), "{said:?}");
        assert!(said.unwrap_or_default().contains(problem.unwrap_or_default()));
    }
}

#[test]
fn the_apparmor_profile_of_a_service_is_stored() {
    for profile in ["unconfined", "own"] {
        for is_update in [false, true] {
            let row = format!("{profile} {is_update}");
            let (mut cluster, mut spec) = (Cluster::new(), service("web"));
            spec.task.container.options.apparmor = profile.into();
            let asked = if is_update {
                let made = cluster.create(service("web"));
                cluster.commit(made);
                admit::update_service(&cluster.state, "web", None, spec, START)
            } else {
                cluster.create(spec)
            };
            assert!(
                !cluster.commit(asked).warnings.concat().contains("AppArmor"),
                "{row}"
            );
            let found = cluster.state.services().next().unwrap();
            assert_eq!(found.spec.task.container.options.apparmor, profile, "{row}");
        }
    }
}

#[test]
fn a_swap_limit_needs_a_memory_limit() {
    let with = |memory: u64| {
        let mut spec = service("web");
        spec.task.resources.limits.memory = model::Bytes(memory);
        spec.task.resources.limits.swap = Some(model::Bytes(0));
        spec
    };
    let said = |memory| {
        let made = Cluster::new().create(with(memory));
        made.map_err(|refusal| refusal.to_string())
    };
    assert!(said(64 << 20).is_ok());
    assert!(said(0).unwrap_err().contains("set a memory limit as well"));
}

#[test]
fn unsupported_volume_options_are_refused_except_for_stored_volumes() {
    let mut cluster = Cluster::new();
    let with = |options: &[(&str, &str)]| {
        let options = options.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
        let mut spec = service("web");
        spec.task.container.mounts = vec![Mount {
            kind: MountKind::Volume {
                name: "data".into(),
                no_copy: false,
                subpath: String::new(),
                driver: String::new(),
                options: options.collect(),
                labels: Labels::new(),
            },
            target: "/data".into(),
            read_only: false,
        }];
        spec
    };
    let (nfs, other) = (with(&[("type", "nfs")]), with(&[("type", "cifs")]));
    let refused = cluster
        .create(nfs.clone())
        .expect_err("it says not what to mount");
    assert_eq!(refused.kind(), RefusalKind::Invalid);
    assert!(
        refused
            .to_string()
            .contains("volume data: the volume option device is missing"),
        "{refused}"
    );
    // The volume as an earlier version stored it.
    let made = cluster.create(with(&[]));
    let Key::Service(id) = cluster.commit(made).keys[0] else {
        panic!("a service")
    };
    let mut scratch = Scratch::new(&cluster.state);
    scratch.edit_service(id, |s| s.spec = Arc::new(nfs.clone()));
    cluster.commit(Ok(Admitted {
        txn: scratch.into_txn(),
        ..Admitted::default()
    }));
    let update = |spec: ServiceSpec| admit::update_service(&cluster.state, "web", None, spec, START);
    let mut changed = nfs;
    changed.task.container.env.push("A=1".into());
    update(changed).expect("another setting changes");
    update(other).expect_err("other options");
    update(with(&[])).expect("without them");
}

fn of_stack(stack: &str) -> Labels {
    Labels::from([(STACK_LABEL.to_owned(), stack.to_owned())])
}

/// A stack with one object of this kind. Its name is the same in the stacks `shop` and `shop_db`.
fn stack_with(stack: &str, kind: &str) -> StackSpec {
    let name = "shop_db_main".to_owned();
    let mut spec = StackSpec {
        namespace: stack.into(),
        ..StackSpec::default()
    };
    match kind {
        "service" => spec.services.push(service(&name)),
        "network" => spec.networks.push(model::spec::NetworkSpec {
            name,
            ..Default::default()
        }),
        "secret" => spec.secrets.push(model::spec::SecretSpec {
            name,
            data: b"x".to_vec(),
            ..Default::default()
        }),
        "config" => spec.configs.push(ConfigSpec {
            name,
            ..Default::default()
        }),
        _ => {
            let mut user = service(&format!("{stack}_user"));
            user.task.container.mounts.push(Mount {
                kind: MountKind::Volume {
                    name,
                    no_copy: false,
                    subpath: String::new(),
                    driver: String::new(),
                    options: Labels::new(),
                    labels: of_stack(stack),
                },
                target: "/data".into(),
                read_only: false,
            });
            spec.services.push(user);
        }
    }
    spec
}

impl Cluster {
    fn deploy(&mut self, stack: StackSpec) -> Result<Admitted, Refusal> {
        admit::deploy_stack(&self.state, stack, true, START, &mut self.ids)
    }
}

#[test]
fn no_stack_takes_over_an_object_of_another_stack() {
    for kind in ["service", "network", "secret", "config", "volume"] {
        let mut cluster = Cluster::new();
        let made = cluster.deploy(stack_with("shop", kind));
        cluster.commit(made);
        let refused = cluster.deploy(stack_with("shop_db", kind)).expect_err(kind);
        let wanted = format!("{kind} shop_db_main, which belongs to stack shop:");
        assert!(refused.to_string().contains(&wanted), "{refused}");
        let again = cluster.deploy(stack_with("shop", kind)).expect(kind);
        assert_eq!(again.changes[0].verdict, StackVerdict::Unchanged, "{kind}");
    }
    let mut cluster = Cluster::new();
    let made = cluster.config("shop_db_main");
    cluster.commit(made);
    let refused = cluster
        .deploy(stack_with("shop", "config"))
        .expect_err("made by hand");
    assert!(refused.to_string().contains("belongs to no stack"), "{refused}");
}

#[test]
fn no_label_moves_a_service_out_of_its_stack() {
    // The second service was stored without its owner.
    for has_owner in [true, false] {
        let mut cluster = Cluster::new();
        let made = cluster.deploy(stack_with("shop", "service"));
        let key = cluster.commit(made).keys[0];
        assert!(cluster.state.services().any(|s| s.owner.is_some()));
        let mut objects: Vec<Object> = cluster.state.objects().collect();
        for object in &mut objects {
            if let Object::Service(service) = object {
                Arc::make_mut(service).owner.take_if(|_| !has_owner);
            }
        }
        cluster.state = State::from_objects(cluster.state.index(), objects);
        let update = |labels| {
            let spec = ServiceSpec {
                labels,
                ..service("shop_db_main")
            };
            admit::update_service(&cluster.state, "shop_db_main", None, spec, START)
        };
        let refused = update(of_stack("blog")).expect_err("another stack");
        assert_eq!(refused.kind(), RefusalKind::AlreadyExists);
        let unlabelled = update(Labels::new());
        assert_eq!(cluster.commit(unlabelled).warnings.len(), 1);
        let removed = admit::remove_stacks(&cluster.state, &["shop".into()]);
        assert_eq!(cluster.commit(removed).keys, [key]);
    }
}

#[test]
fn a_deploy_after_a_forced_update_or_with_another_spelling_changes_nothing() {
    let mut cluster = Cluster::new();
    let mut stack = stack_with("shop", "service");
    let made = cluster.deploy(stack.clone());
    cluster.commit(made);
    let mut forced = stack.services[0].clone();
    forced.task.force_update = 1;
    let made = admit::update_service(&cluster.state, "shop_db_main", None, forced, START);
    cluster.commit(made);
    stack.services[0].task.container.init = Some(false);
    let again = cluster.deploy(stack).expect("the same stack");
    assert_eq!(again.changes[0].verdict, StackVerdict::Unchanged);
}

#[test]
fn a_label_cannot_turn_a_service_into_the_connection_of_a_container() {
    let mut cluster = Cluster::new();
    let made = cluster.create(service("web"));
    cluster.commit(made);
    let mut spec = service("web");
    let labels = &mut spec.task.container.labels;
    labels.insert(model::spec::ATTACHMENT_LABEL.into(), "x".into());
    let updated = admit::update_service(&cluster.state, "web", None, spec.clone(), START);
    spec.name = "other".into();
    for answer in [updated, cluster.create(spec)] {
        assert!(answer.expect_err("reserved").to_string().contains("is reserved"));
    }
}

#[test]
fn each_change_of_host_ports_reaches_the_tasks_and_so_does_its_rollback() {
    use PublishMode::{Host, Ingress};
    for (from, to, is_replaced) in [
        ((8080, Ingress), (8080, Host), true),
        ((8080, Host), (8080, Ingress), true),
        ((8080, Host), (8081, Host), true),
        ((8080, Host), (0, Host), true),
        ((0, Host), (8080, Host), true),
        ((8080, Ingress), (8081, Ingress), false),
    ] {
        let mut sim = crate::orchestrate::tests::Sim::new(1);
        let mut spec = crate::orchestrate::tests::spec("a", 1);
        spec.endpoint.ports = vec![port(80, from.0, from.1)];
        sim.create(spec);
        sim.run(30);
        let first = sim.running()[0].clone();
        sim.update(|s| s.endpoint.ports = vec![port(80, to.0, to.1)]);
        sim.run(30);
        let second = sim.running()[0].clone();
        assert_eq!(second.id != first.id, is_replaced, "{from:?} to {to:?}");
        assert_eq!(second.host_ports.len(), usize::from(to.1 == Host));
        if is_replaced {
            let back = admit::rollback_service(&sim.state, "web", None, None, sim.now);
            sim.admit(back);
            sim.run(30);
            assert_eq!(sim.running()[0].host_ports, first.host_ports, "back to {from:?}");
        }
    }
}

#[test]
fn a_secret_with_a_driver_needs_no_content() {
    let mut cluster = Cluster::new();
    let driver = model::spec::SecretDriver {
        name: "vault".into(),
        ..Default::default()
    };
    let spec = model::spec::SecretSpec {
        name: "key".into(),
        driver: Some(driver),
        ..Default::default()
    };
    assert!(admit::create_file(&cluster.state, spec, START, &mut cluster.ids).is_ok());
}
