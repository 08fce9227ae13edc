//! Routes and `allow_from` in admission, in the history and in the assignments of nodes.

use std::sync::Arc;

use manager_core::admit::{self, Admitted, ClusterChanges, Refusal, Steer};
use manager_core::assignments::{self, IngressDiffs};
use manager_core::txn::{Action, Txn};
use model::NodeId;
use model::assignment::{AssignmentSet, ServiceAccess};
use model::object::{Kind, Node, Object, PortInUse, UpdateState};
use model::spec::{
    Dependency, DependencyCondition, ErrorPage, PageSource, PortSpec, Protocol, PublishMode,
    ROUTE_HOST_LABEL, Route, RouteAuth, RouteTls, SecretSpec, ServiceSpec, StackSpec, TaskTls,
};

use crate::orchestrate::tests::{Sim, image, spec};

fn route(host: &str) -> Route {
    Route {
        host: host.into(),
        port: 8080,
        ..Route::default()
    }
}

fn routed(name: &str, hosts: &[&str]) -> ServiceSpec {
    let routes = hosts.iter().map(|host| route(host)).collect();
    ServiceSpec {
        name: name.into(),
        routes,
        ..spec("a", 2)
    }
}

fn publishing(name: &str, published: u16, mode: PublishMode) -> ServiceSpec {
    let mut spec = routed(name, &[]);
    spec.endpoint.ports.push(PortSpec {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: 80,
        published,
        mode,
        host_ip: String::new(),
        proxy: false,
    });
    spec
}

/// The stack `shop`. With a key, it has the secret `shop_tls`, and the routes of its first service name it.
fn shop(mut services: Vec<ServiceSpec>, key: &str) -> StackSpec {
    let mut secrets = Vec::new();
    if !key.is_empty() {
        secrets.push(SecretSpec {
            name: "shop_tls".into(),
            data: key.into(),
            ..SecretSpec::default()
        });
        (services[0].routes.iter_mut()).for_each(|route| route.tls = RouteTls::Secret("shop_tls".into()));
    }
    StackSpec {
        namespace: "shop".into(),
        services,
        secrets,
        ..StackSpec::default()
    }
}

/// Asserts that a request is accepted if `wanted` is empty, and otherwise that its refusal has these words.
#[track_caller]
fn assert_answer(answer: Result<Admitted, Refusal>, wanted: &str) {
    let said = answer
        .err()
        .map(|refusal| refusal.to_string())
        .unwrap_or_default();
    assert!(
        said.contains(wanted) && said.is_empty() == wanted.is_empty(),
        "wanted \"{wanted}\", got \"{said}\""
    );
}

fn create(sim: &mut Sim, spec: ServiceSpec) -> Result<Admitted, Refusal> {
    admit::create_service(&sim.state, spec, sim.now, &mut sim.ids)
}

fn deploy(sim: &mut Sim, stack: StackSpec) {
    let decision = admit::deploy_stack(&sim.state, stack, true, sim.now, &mut sim.ids);
    sim.admit(decision);
    sim.run(15);
}

fn constrain(sim: &Sim, constraint: &str) -> Result<Admitted, Refusal> {
    let changes = ClusterChanges {
        ingress_constraints: Some(vec![constraint.into()]),
        ..ClusterChanges::default()
    };
    admit::update_cluster(&sim.state, None, &changes)
}

fn edit_node(sim: &mut Sim, id: u128, edit: impl FnOnce(&mut Node)) {
    let mut node = (**sim.state.node(NodeId(id)).unwrap()).clone();
    edit(&mut node);
    let actions = vec![Action::Put(Object::Node(Arc::new(node)))];
    sim.commit(Txn {
        actions,
        ..Txn::default()
    });
}

fn told(sim: &Sim, node: u128) -> AssignmentSet {
    assignments::for_node(&sim.state, NodeId(node))
}

fn access(set: &AssignmentSet, name: &str) -> Option<ServiceAccess> {
    set.services
        .values()
        .find(|s| s.name == name)
        .map(|s| s.access.clone())
}

fn hosts(sim: &Sim) -> Vec<String> {
    sim.web().spec.routes.iter().map(Route::name).collect()
}

#[test]
fn a_service_is_refused_if_the_cluster_cannot_serve_it() {
    let mut sim = Sim::new(2);
    deploy(&mut sim, shop(vec![routed("shop_web", &["shop.test"])], ""));
    sim.create(routed("web", &["web.test"]));
    type Edit = fn(&mut ServiceSpec);
    let rows: [(Edit, &str); 10] = [
        (|_| {}, ""),
        (|s| s.routes[0].host = "SHOP.test".into(), "of stack shop"),
        (
            |s| s.labels.extend([(ROUTE_HOST_LABEL.into(), "web.test".into())]),
            "service web has the same route",
        ),
        (
            |s| s.routes[0].tls = RouteTls::Secret("tls".into()),
            "secret tls not found",
        ),
        (
            |s| {
                s.routes[0].auth = Some(RouteAuth::Forward {
                    url: "http://auth".into(),
                    headers: Vec::new(),
                })
            },
            "names service auth",
        ),
        (|s| s.allow_from = Some(vec!["new".into(), "shop_web".into()]), ""),
        (
            |s| s.allow_from = Some(vec!["api".into()]),
            "allow_from names service api",
        ),
        (
            |s| *s = publishing("new", 443, PublishMode::Ingress),
            "routes need port 443",
        ),
        (
            |s| *s = publishing("new", 80, PublishMode::Host),
            "routes need port 80",
        ),
        (|s| *s = publishing("new", 81, PublishMode::Ingress), ""),
    ];
    for (edit, wanted) in rows {
        let mut spec = routed("new", &["new.test"]);
        edit(&mut spec);
        assert_answer(create(&mut sim, spec), wanted);
    }
}

#[test]
fn the_keys_of_a_route_need_what_they_name() {
    fn page(route: &mut Route, url: &str) {
        let (statuses, source) = (vec![404..=404, 500..=599], PageSource::Url(url.into()));
        route.rules.error_pages.push(ErrorPage { statuses, source });
    }
    type Row = (fn(&mut Route), &'static str);
    let rows: [Row; 5] = [
        (|r| (r.host, r.exact) = ("web.test".into(), true), ""),
        (|r| r.redirect_to = "new.test/x".into(), "in a circle"),
        (|r| page(r, "http://web/{status}"), ""),
        (|r| page(r, "http://pages"), "an error page names service pages"),
        (
            |r| {
                r.task_tls = Some(TaskTls {
                    ca_secret: "ca".into(),
                    ..TaskTls::default()
                })
            },
            "secret ca not found",
        ),
    ];
    for (edit, wanted) in rows {
        let mut sim = Sim::new(1);
        sim.create(routed("web", &["web.test"]));
        let mut spec = routed("new", &["new.test"]);
        edit(&mut spec.routes[0]);
        assert_answer(create(&mut sim, spec), wanted);
    }
}

#[test]
fn a_program_of_a_host_blocks_only_the_ports_of_its_own_proxy() {
    let mut sim = Sim::new(2);
    let nginx = PortInUse {
        protocol: Protocol::Tcp,
        port: 80,
        address: None,
        program: "nginx".into(),
    };
    edit_node(&mut sim, 2, |n| n.description.ports_in_use = [nginx].into());
    assert_answer(
        create(&mut sim, routed("web", &["a.test"])),
        "on node n2 by nginx",
    );
    assert_answer(constrain(&sim, "node.hostname"), "ingress constraint");
    sim.admit(constrain(&sim, "node.hostname==n1"));
    sim.create(routed("web", &["a.test"]));
    assert_answer(constrain(&sim, "node.hostname==n2"), "on node n2 by nginx");
    let mut elsewhere = publishing("own", 443, PublishMode::Host);
    elsewhere.task.placement.constraints = vec!["node.hostname==n2".into()];
    assert_answer(create(&mut sim, elsewhere), "");
    edit_node(&mut sim, 2, |n| {
        n.description.ingress_addresses = vec!["0.0.0.0:8000".parse().unwrap()]
    });
    assert_answer(constrain(&sim, "node.hostname==n2"), "");
}

#[test]
fn one_deploy_moves_a_route_or_replaces_a_published_port_in_any_order() {
    let mut sim = Sim::new(1);
    let proxy = || publishing("shop_b", 80, PublishMode::Ingress);
    deploy(&mut sim, shop(vec![routed("shop_a", &[]), proxy()], ""));
    assert_answer(
        create(&mut sim, routed("web", &["web.test"])),
        "service shop_b publishes it",
    );
    deploy(
        &mut sim,
        shop(
            vec![routed("shop_a", &["x.test"]), routed("shop_b", &["y.test"])],
            "",
        ),
    );
    deploy(
        &mut sim,
        shop(vec![routed("shop_a", &["y.test"]), routed("shop_b", &[])], ""),
    );
    sim.create(routed("web", &["x.test"]));
    let back = admit::rollback_stack(&sim.state, "shop", None, sim.now, &mut sim.ids);
    assert_answer(back, "service web outside of stacks has the same route");
}

#[test]
fn a_change_of_routes_is_a_revision_that_replaces_no_task() {
    let mut sim = Sim::new(2);
    sim.create(routed("web", &[]));
    let mut client = routed("client", &[]);
    client.task.depends_on.push(Dependency {
        service: "web".into(),
        condition: DependencyCondition::Started,
        optional: false,
        restart: true,
    });
    sim.create(client);
    let tasks = |sim: &Sim| sim.state.tasks().map(|task| task.id).collect::<Vec<_>>();
    let before = tasks(&sim);
    sim.update(|s| s.routes = vec![route("a.test")]);
    assert_eq!(sim.rollout(), None);
    let reached = told(&sim, 99).services.into_values().next().unwrap();
    assert!(reached.backends.len() == 2 && reached.backends.iter().all(|b| !b.addresses.is_empty()));
    sim.update(|s| s.routes = vec![route("b.test")]);
    assert_eq!(sim.web().history.len(), 2);
    sim.admit(admit::rollback_service(&sim.state, "web", None, None, sim.now));
    sim.run(30);
    assert_eq!(sim.rollout(), Some(UpdateState::RollbackCompleted));
    assert_eq!((hosts(&sim), tasks(&sim)), (vec!["a.test".into()], before));
    sim.create(routed("other", &["b.test"]));
    assert_answer(
        admit::rollback_service(&sim.state, "web", None, None, sim.now),
        "service other has the same route",
    );
}

#[test]
fn a_rollout_sends_each_task_to_its_own_port_and_an_abort_takes_no_foreign_route() {
    let mut sim = Sim::new(2);
    sim.create(routed("web", &["a.test", "old.test"]));
    sim.update(|s| {
        image("b")(s);
        s.update.canary = 1;
        s.routes = vec![Route {
            port: 9000,
            ..route("a.test")
        }];
    });
    sim.run(30);
    let version = sim.web().spec_version;
    sim.update(|s| s.update.canary_weight = Some(30));
    assert_eq!(
        (sim.rollout(), sim.web().spec_version),
        (Some(UpdateState::Canary), version)
    );
    let access = access(&told(&sim, 99), "web").unwrap();
    assert_eq!((access.routes[0].port, access.canary_weight), (9000, Some(30)));
    let moved = access.moved_ports.iter().flat_map(|(task, ports)| {
        let is_canary = access.canaries.contains(task);
        ports.values().map(move |own| (own.number, is_canary))
    });
    assert_eq!(Vec::from_iter(moved), [(8080, false)]);
    sim.create(routed("other", &["old.test"]));
    sim.admit(admit::steer_rollout(
        &sim.state,
        "web",
        None,
        Steer::Abort,
        sim.now,
    ));
    assert_eq!(
        (hosts(&sim), &*sim.web().spec.task.container.image),
        (vec!["a.test".into()], "a")
    );
}

fn balance(sim: &Sim, senders: usize, secret: &str, path: &str) -> Result<Admitted, Refusal> {
    let subnets = |count: usize| Some(vec!["192.0.2.0/24".parse::<ipnet::IpNet>().unwrap(); count]);
    let changes = ClusterChanges {
        trusted_proxies: subnets(1),
        balancer: Some(admit::BalancerChanges {
            proxy_protocol: subnets(senders),
            default_certificate: Some(secret.into()),
            health_path: Some(path.into()),
            proxies_read_http: false,
        }),
        ..ClusterChanges::default()
    };
    admit::update_cluster(&sim.state, None, &changes)
}

#[test]
fn only_a_new_trusted_proxy_needs_a_confirmation() {
    let mut sim = Sim::new(1);
    for (trusted, proxies_read_http, wanted) in [
        ("10.0.0.0/24", false, "10.0.0.0/24"),
        ("10.0.0.0/24", false, "10.0.0.0/24"),
        ("10.0.0.0/24", true, ""),
        ("10.0.0.1/32 10.1.0.0/24", false, "10.1.0.0/24"),
        ("", false, ""),
    ] {
        let subnets = |text: &str| -> Vec<ipnet::IpNet> {
            text.split_whitespace().map(|net| net.parse().unwrap()).collect()
        };
        let changes = ClusterChanges {
            trusted_proxies: Some(subnets(trusted)),
            balancer: Some(admit::BalancerChanges {
                proxies_read_http,
                ..admit::BalancerChanges::default()
            }),
            ..ClusterChanges::default()
        };
        let warnings = sim
            .admit(admit::update_cluster(&sim.state, None, &changes))
            .warnings;
        let settings = &sim.state.cluster().unwrap().ingress.balancer;
        assert_eq!(settings.unconfirmed_proxies, subnets(wanted));
        assert_eq!(
            warnings.concat().contains("--proxies-read-http"),
            !wanted.is_empty()
        );
    }
}

#[test]
fn the_settings_for_a_balancer_are_checked() {
    let (mut sim, long) = (Sim::new(1), "/a".repeat(129));
    for (senders, secret, path, wanted) in [
        (256, "", &long[2..], ""),
        (257, "", "", "too many"),
        (0, "pem", "", "secret pem not found"),
        (0, "", "/", "cannot be the health path"),
        (0, "", "/up?x", "cannot be the health path"),
        (0, "", &long[..], "cannot be the health path"),
    ] {
        assert_answer(balance(&sim, senders, secret, path), wanted);
    }
    let warnings = |senders| balance(&sim, senders, "", "").unwrap().warnings.concat();
    assert!(warnings(0).contains("passes TCP") && warnings(1).is_empty());
    sim.create(publishing("web", 80, PublishMode::Ingress));
    assert_answer(balance(&sim, 0, "", "/up"), "E_PORT_IN_USE");
}

#[test]
fn a_health_path_needs_no_route_and_the_default_certificate_stays() {
    let mut sim = Sim::new(2);
    let stack = |key| shop(vec![routed("shop_web", &[])], key);
    deploy(&mut sim, stack("one"));
    let chosen = balance(&sim, 0, "shop_tls", "/up").unwrap();
    assert!(
        admit::new_default_certificate(&sim.state, &chosen.txn)
            .unwrap()
            .is_some()
    );
    sim.admit(Ok(chosen));
    let renewed = admit::deploy_stack(&sim.state, stack("two"), true, sim.now, &mut sim.ids).unwrap();
    let secret = admit::new_default_certificate(&sim.state, &renewed.txn).unwrap();
    assert_eq!(secret.unwrap().spec.data, b"two");
    assert_answer(
        admit::remove_stacks(&sim.state, &["shop".into()]),
        "--default-certificate",
    );
    // A prune spares the secret too.
    deploy(&mut sim, stack(""));
    let before = told(&sim, 2);
    assert!(before.ingress.as_ref().unwrap().secrets.contains_key("shop_tls"));
    edit_node(&mut sim, 2, |node| {
        node.spec.availability = model::object::Availability::Drain
    });
    let sent = assignments::diff(&before, &told(&sim, 2)).update.ingress.unwrap();
    assert!(sent.balancer.drained.iter().eq(&[NodeId(2), NodeId(99)]));
}

#[test]
fn the_secret_of_a_route_stays_and_its_content_follows_the_stack() {
    let mut sim = Sim::new(1);
    let key = |sim: &Sim| {
        told(sim, 1).ingress.unwrap().secrets["shop_tls"]
            .spec
            .data
            .clone()
    };
    let stack = |key| shop(vec![routed("shop_web", &["shop.test"])], key);
    deploy(&mut sim, stack("one"));
    let first = told(&sim, 1);
    assert_answer(
        admit::remove_unused(&sim.state, Kind::Secret, &["shop_tls".into()]),
        "in use by service shop_web",
    );
    deploy(&mut sim, stack("two"));
    assert_eq!((key(&sim), &told(&sim, 1).tasks), (b"two".into(), &first.tasks));
    let diff = assignments::diff(&first, &told(&sim, 1));
    assert!(diff.update.services.is_empty() && diff.update.ingress.is_some());
    let shared = IngressDiffs::default().between(&first.ingress, &told(&sim, 1).ingress);
    assert_eq!(shared, (diff.update.ingress, diff.remove_ingress));
    let back = admit::rollback_stack(&sim.state, "shop", None, sim.now, &mut sim.ids);
    sim.admit(back);
    assert_eq!(key(&sim), b"one");
    let mut outside = routed("web", &["web.test"]);
    outside.routes[0].tls = RouteTls::Secret("shop_tls".into());
    sim.create(outside);
    assert_answer(
        admit::remove_stacks(&sim.state, &["shop".into()]),
        "in use by service web",
    );
    deploy(&mut sim, stack(""));
    assert_eq!(key(&sim), b"one", "a prune spares it");
}

#[test]
fn only_serving_nodes_get_keys_and_the_node_of_a_task_gets_its_policy() {
    let mut sim = Sim::new(2);
    let on_two = |mut spec: ServiceSpec| {
        spec.task.placement.constraints = vec!["node.hostname==n2".into()];
        spec
    };
    sim.create(on_two(routed("auth", &[])));
    sim.create(on_two(ServiceSpec {
        allow_from: Some(vec!["auth".into()]),
        ..routed("db", &[])
    }));
    assert_eq!(told(&sim, 1).ingress, None, "there is no route");
    let mut web = on_two(routed("web", &["a.test"]));
    web.routes[0].auth = Some(RouteAuth::Forward {
        url: "http://auth:9091/".into(),
        headers: Vec::new(),
    });
    sim.create(web);
    let everywhere = told(&sim, 2);
    sim.admit(constrain(&sim, "node.hostname==n1"));
    assert!(assignments::diff(&everywhere, &told(&sim, 2)).remove_ingress.all);
    for (node, has_keys, wanted) in [(1, true, "auth web"), (2, false, "auth db web"), (99, false, "")] {
        let set = told(&sim, node);
        let mut names: Vec<&str> = set.services.values().map(|s| s.name.as_str()).collect();
        names.sort_unstable();
        assert_eq!((set.ingress.is_some(), &*names.join(" ")), (has_keys, wanted));
    }
    assert!(access(&told(&sim, 1), "auth").unwrap().serves_other_routes);
    let allowed = |sim: &Sim| {
        access(&told(sim, 2), "db")
            .unwrap()
            .allow_from
            .map(|ids| ids.len())
    };
    assert_eq!(allowed(&sim), Some(1));
    sim.admit(admit::remove_services(&sim.state, &["auth".into()]));
    assert_eq!(allowed(&sim), Some(0));
    let mut spec = (*sim.web().spec).clone();
    image("b")(&mut spec);
    let updated = admit::update_service(&sim.state, "web", None, spec, sim.now).unwrap();
    assert!(updated.warnings.concat().contains("does not exist any more"));
}

#[test]
fn allow_from_lets_in_a_one_off_job_only_from_the_stack_of_its_service() {
    use model::spec::{ONE_OFF_LABEL, RestartCondition, STACK_LABEL, ServiceMode};
    for (stack, wanted) in [("shop", 2), ("blog", 1)] {
        let mut sim = Sim::new(1);
        let [web, mut db, mut job] =
            [("web", "shop"), ("db", "shop"), ("job", stack)].map(|(name, stack)| ServiceSpec {
                labels: [(STACK_LABEL.to_owned(), stack.to_owned())].into(),
                ..routed(name, &[])
            });
        db.allow_from = Some(vec!["web".into()]);
        job.labels.insert(ONE_OFF_LABEL.into(), "web".into());
        (job.mode, job.task.restart.condition) = (ServiceMode::GlobalJob, RestartCondition::None);
        (job.update, job.rollback) = Default::default();
        for spec in [web, db, job] {
            sim.create(spec);
        }
        let allowed = access(&told(&sim, 1), "db").unwrap().allow_from;
        assert_eq!(allowed.map(|ids| ids.len()), Some(wanted), "{stack}");
    }
}

#[test]
fn a_long_expose_leaves_room_for_the_published_port_in_it() {
    let mut sim = Sim::new(1);
    let mut db = routed("db", &[]);
    db.exposed_ports = Vec::from_iter(5369..=5432);
    let published = |target| model::spec::PortSpec {
        target,
        ..crate::orchestrate::tests::port(target, model::spec::PublishMode::Ingress)
    };
    db.endpoint.ports = [5432, 9000].map(published).into();
    sim.create(db);
    let declared = access(&told(&sim, 1), "db").unwrap().declared_ports;
    assert!(declared.contains(&model::spec::SocketPort::tcp(5432)));
}

#[test]
fn nodes_learn_exposed_ports_as_declared_ports() {
    let mut sim = Sim::new(1);
    sim.create(ServiceSpec {
        exposed_ports: vec![5432],
        ..routed("db", &["a.test"])
    });
    assert!(
        access(&told(&sim, 1), "db")
            .unwrap()
            .declared_ports
            .contains(&model::spec::SocketPort::tcp(5432))
    );
}
