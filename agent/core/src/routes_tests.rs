//! Tests of the table that follows from assignments.

use std::sync::Arc;
use std::time::Duration;

use ingress_core::{ProxyPage, TcpMode};
use model::NetworkId;
use model::assignment::{Challenge, ServedCertificate, ServiceAccess};
use model::object::{Meta, Secret};
use model::spec::{
    ErrorPage, Hsts, PageSource, PortSpec, Protocol, PublishMode, RateLimit, SecretSpec, TaskTls,
};

use super::*;

const WEB: ServiceId = ServiceId(1);

fn task(number: u8) -> Backend {
    Backend {
        task: TaskId(number.into()),
        node: Some(NodeId(1)),
        name: String::new(),
        hostname: String::new(),
        addresses: vec![(NetworkId(1), [10, 0, 0, number].into())],
        earlier: Vec::new(),
        is_early: false,
    }
}

fn published(target: u16) -> PortSpec {
    PortSpec {
        name: String::new(),
        protocol: Protocol::Tcp,
        target,
        published: 8000 + target,
        mode: PublishMode::Ingress,
        host_ip: String::new(),
        proxy: false,
    }
}

/// A service with the route `a.test` without a port, and one task that exposes 80.
fn web() -> ServiceEndpoints {
    ServiceEndpoints {
        id: WEB,
        name: "web".into(),
        stack: String::new(),
        is_single: false,
        mode: Default::default(),
        networks: Vec::new(),
        ports: Vec::new(),
        backends: vec![task(1)],
        others: Vec::new(),
        encrypted: Vec::new(),
        gone: false,
        access: ServiceAccess {
            routes: vec![Route {
                host: "a.test".into(),
                ..Route::default()
            }],
            exposed_ports: [(TaskId(1), 80)].into(),
            ..ServiceAccess::default()
        },
    }
}

fn set_of(service: ServiceEndpoints, ingress: IngressAssignment) -> AssignmentSet {
    AssignmentSet {
        services: [(service.id, Arc::new(service))].into(),
        ingress: Some(Arc::new(ingress)),
        ..AssignmentSet::default()
    }
}

/// A node that has withdrawn task 9.
fn wanted(set: &AssignmentSet) -> WantedRoutes {
    let node = RoutingNode {
        id: NodeId(1),
        host_address: [169, 254, 64, 1].into(),
        container_sources: Vec::new(),
        address_in_floating_subnet: None,
        https_port: 443,
        withdrawn: [TaskId(9)].into(),
    };
    wanted_routes(set, &node)
}

fn with_secret(name: &str, text: &str) -> IngressAssignment {
    let secret = Secret {
        owner: None,
        is_earlier: false,
        id: model::SecretId(1),
        meta: Meta::default(),
        spec: Arc::new(SecretSpec {
            data: text.into(),
            ..SecretSpec::default()
        }),
    };
    IngressAssignment {
        secrets: [(name.into(), Arc::new(secret))].into(),
        ..IngressAssignment::default()
    }
}

#[test]
fn a_pool_has_the_ready_tasks_at_their_ports() {
    fn unexposed(service: &mut ServiceEndpoints, targets: &[u16]) {
        service.access.exposed_ports.clear();
        service.ports = targets.iter().copied().map(published).collect();
    }
    type Row = (&'static str, fn(&mut ServiceEndpoints), &'static str);
    let rows: [Row; 17] = [
        (
            "no task listens",
            |s| s.access.closed_ports = [(TaskId(1), [SocketPort::tcp(80)].into())].into(),
            "10.0.0.1:80",
        ),
        (
            "one task listens",
            |s| {
                (s.access.routes[0].port, s.backends) = (80, vec![task(1), task(2)]);
                s.access.closed_ports = [(TaskId(1), 80), (TaskId(2), 81)]
                    .map(|(task, port)| (task, [SocketPort::tcp(port)].into()))
                    .into();
            },
            "10.0.0.2:80",
        ),
        ("the exposed port", |_| {}, "10.0.0.1:80"),
        (
            "the route's port",
            |s| s.access.routes[0].port = 81,
            "10.0.0.1:81",
        ),
        (
            "exposed before published",
            |s| s.ports = vec![published(82)],
            "10.0.0.1:80",
        ),
        (
            "the only published port",
            |s| unexposed(s, &[82, 82]),
            "10.0.0.1:82",
        ),
        (
            "a moved port",
            |s| {
                s.access.moved_ports =
                    [(TaskId(1), [(TaskPort::plain(0), TaskPort::plain(79))].into())].into()
            },
            "10.0.0.1:79",
        ),
        ("two published ports", |s| unexposed(s, &[82, 83]), "problem"),
        (
            "the host's network",
            |s| s.backends[0].addresses.clear(),
            "169.254.64.1:80",
        ),
        ("not healthy yet", |s| s.backends[0].is_early = true, ""),
        ("stopping", |s| s.others = std::mem::take(&mut s.backends), ""),
        (
            "withdrawn by this node",
            |s| (s.access.routes[0].port, s.backends) = (80, vec![task(9), task(2)]),
            "10.0.0.2:80",
        ),
        (
            "asleep",
            |s| (s.access.is_asleep, s.backends) = (true, Vec::new()),
            "holds",
        ),
        (
            "one replica is replaced",
            |s| (s.is_single, s.others) = (true, std::mem::take(&mut s.backends)),
            "holds",
        ),
        (
            "a user stops the replica",
            |s| (s.is_single, s.access.is_stopped, s.others) = (true, true, std::mem::take(&mut s.backends)),
            "",
        ),
        (
            "one replica has no node",
            |s| (s.is_single, s.backends) = (true, Vec::new()),
            "",
        ),
        (
            "a canary",
            |s| (s.access.canary_weight, s.access.canaries) = (Some(10), [TaskId(1)].into()),
            "10.0.0.1:80 canary 1000",
        ),
    ];
    for (name, change, want) in rows {
        let mut service = web();
        change(&mut service);
        let WantedRoutes { table, problems } = wanted(&set_of(service, IngressAssignment::default()));
        let key = &table.find_route("a.test", "/").unwrap().pool;
        assert_eq!(service_of_pool(key), Some(WEB));
        let pool = &table.pools[key];
        let mut words: Vec<_> = pool.backends.iter().map(|b| b.address.to_string()).collect();
        words.extend(
            pool.backends
                .iter()
                .filter(|b| b.is_canary)
                .map(|_| "canary".into()),
        );
        words.extend(pool.canary_share.map(|share| share.to_string()));
        words.extend(pool.asleep.then(|| "holds".into()));
        words.extend(problems.get("a.test").map(|_| "problem".into()));
        assert_eq!(words.join(" "), want, "{name}");
    }
}

#[test]
fn the_default_certificate_replaces_the_signed_one_and_a_subnet_of_balancers_spares_nodes() {
    let mut ingress = with_secret("pem", "key");
    let signed = ServedCertificate {
        chain: "signed".into(),
        ..ServedCertificate::default()
    };
    ingress.certificates.insert("*".into(), Arc::new(signed));
    let settings = &mut ingress.balancer.settings;
    settings.default_certificate = Some("pem".into());
    settings.proxy_protocol = vec!["192.0.2.0/24".parse().unwrap(), "192.0.2.2/32".parse().unwrap()];
    ingress.floating = Some(Arc::new(model::assignment::FloatingAssignment {
        address: "192.0.2.10/24".parse().unwrap(),
        driver: String::new(),
        version: 1,
        key: Vec::new(),
        candidates: Vec::new(),
        trial: None,
    }));
    let mut set = set_of(web(), ingress);
    for number in [1, 2] {
        let peer = model::assignment::Peer {
            address: format!("192.0.2.{number}:2377"),
            key: None,
            answers: true,
            data_path_port: None,
        };
        Arc::make_mut(&mut set.peers).insert(NodeId(number), peer);
    }
    let table = wanted(&set).table;
    assert_eq!(Vec::from_iter(table.certificates.keys()), [""]);
    let sends = |last: u8| table.options.sends_proxy_header([192, 0, 2, last].into());
    assert_eq!([1, 2, 3, 10].map(sends), [false, true, true, false]);
}

#[test]
fn a_node_that_is_drained_or_lacks_keys_is_unfit() {
    for (drained, lacks_keys, is_unfit) in [(2, false, false), (1, false, true), (2, true, true)] {
        let mut ingress = IngressAssignment::default();
        ingress.balancer.drained.insert(NodeId(drained));
        ingress.balancer.lacks_keys = lacks_keys;
        assert_eq!(
            wanted(&set_of(web(), ingress))
                .table
                .options
                .unfit_because
                .is_some(),
            is_unfit
        );
    }
}

#[test]
fn a_handover_leads_to_the_old_tasks_with_the_new_guards_or_holds_the_requests() {
    for (backends, want) in [(vec![task(2)], Some("10.0.0.2:81")), (Vec::new(), None)] {
        let mut old = ServiceEndpoints {
            id: ServiceId(2),
            gone: true,
            backends,
            ..web()
        };
        let was = Route {
            port: 81,
            ..old.access.routes.remove(0)
        };
        let mut new = web();
        new.backends.clear();
        new.access.routes[0].allow = vec!["10.0.0.0/8".parse().unwrap()];
        new.access.handovers = vec![model::object::RouteHandover::new(old.id, &was)];
        let mut set = set_of(new, IngressAssignment::default());
        set.services.insert(old.id, Arc::new(old));
        let WantedRoutes { table, problems } = wanted(&set);
        assert_eq!(problems.is_empty(), want.is_none());
        let route = table.find_route("a.test", "/").unwrap();
        let pool = &table.pools[&route.pool];
        let address = pool.backends.first().map(|b| b.address.to_string());
        assert_eq!(
            (address.as_deref(), pool.asleep, route.allow.len()),
            (want, want.is_none(), 1)
        );
    }
}

#[test]
fn the_route_for_any_host_does_not_get_the_name_of_the_port_for_users() {
    let mut service = web();
    service.access.routes[0].host = "*".into();
    let ingress = IngressAssignment {
        api_host: "api.test".into(),
        ..IngressAssignment::default()
    };
    let table = wanted(&set_of(service, ingress)).table;
    let has_pool = |host: &str| {
        table
            .pools
            .contains_key(&table.find_route(host, "/x").unwrap().pool)
    };
    assert_eq!(["api.test", "b.test"].map(has_pool), [false, true]);
}

#[test]
fn only_a_node_that_serves_routes_has_those_of_existing_services() {
    let set = set_of(web(), IngressAssignment::default());
    let excluded = AssignmentSet {
        ingress: None,
        ..set.clone()
    };
    let gone = ServiceEndpoints { gone: true, ..web() };
    for other in [excluded, set_of(gone, IngressAssignment::default())] {
        assert!(wanted(&other).table.hosts.is_empty() && !has_same_routes(&set, &other));
    }
    let mut busy = set.clone();
    busy.held.insert(TaskId(5));
    assert!(has_same_routes(&set, &busy));
}

#[test]
fn each_way_to_check_the_tasks_has_its_pool_and_a_missing_authority_trusts_nobody() {
    let pem = "-----BEGIN CERTIFICATE-----\nc\n-----END CERTIFICATE-----\n";
    let mut service = web();
    service
        .access
        .routes
        .extend(["", "ca", "missing"].map(|secret| Route {
            host: "a.test".into(),
            path: format!("/x{secret}"),
            task_tls: Some(TaskTls {
                ca_secret: secret.into(),
                ..TaskTls::default()
            }),
            ..Route::default()
        }));
    let WantedRoutes { table, problems } = wanted(&set_of(service, with_secret("ca", pem)));
    let checks = table.hosts["a.test"].iter().map(|route| {
        assert_eq!(service_of_pool(&route.pool), Some(WEB));
        let tls = table.pools[&route.pool].tls.as_ref()?;
        assert_eq!(tls.server_name, "a.test");
        Some(tls.authorities.as_deref())
    });
    assert_eq!(
        Vec::from_iter(checks),
        [None, Some(None), Some(Some(pem)), Some(Some(""))]
    );
    assert!(problems.keys().eq(["a.test/xmissing"]));
}

#[test]
fn a_task_with_an_earlier_protocol_stays_in_the_pool() {
    let mut service = web();
    service.access.routes[0].protocol = RouteProtocol::Http2;
    let moved = (service.access.routes[0].task_port(), TaskPort::plain(80));
    service.access.moved_ports = [(TaskId(1), [moved].into())].into();
    let WantedRoutes { table, problems } = wanted(&set_of(service, IngressAssignment::default()));
    let pool = &table.pools[&table.hosts["a.test"][0].pool];
    assert!(pool.http2 && !pool.others[0].http2);
    assert!(pool.others[0].backends.contains(&pool.backends[0].id));
    assert!(problems.contains_key("a.test"));
}

#[test]
fn a_route_of_an_earlier_kind_stands_in_with_its_certificate_and_its_tasks() {
    let mut service = web();
    let route = &mut service.access.routes[0];
    (route.port, route.tls) = (80, RouteTls::Secret("pem".into()));
    let kept = RouteHandover {
        route: route.clone(),
        is_whole: true,
        ..RouteHandover::new(WEB, route)
    };
    (route.protocol, route.tls) = (RouteProtocol::Tcp, RouteTls::Passthrough);
    service.access.handovers.push(kept);
    service.backends.push(task(2));
    service.access.unfit_ports = [(TaskId(2), [TaskPort::plain(80)].into())].into();
    let WantedRoutes { table, problems } = wanted(&set_of(service, with_secret("pem", "")));
    let routes = &table.hosts["a.test"];
    assert_eq!((routes.len(), routes[0].tcp), (1, None));
    assert_eq!(table.pools[&routes[0].pool].backends.len(), 1);
    assert!(table.certificates.contains_key("a.test") && problems.contains_key("a.test"));
}

#[test]
fn only_a_route_with_rules_has_them_in_the_table() {
    let mut service = web();
    service.access.serves_other_routes = true;
    let rules = &mut service.access.routes[0].rules;
    rules.hsts = Some(Hsts::default());
    rules.request_headers = [("x-forwarded-proto".into(), "https".into())].into();
    rules.rate_limit = Some(RateLimit {
        average: 30,
        period: Duration::from_secs(60),
        burst: 5,
    });
    rules.error_pages.extend(["missing", "web"].map(|name| ErrorPage {
        statuses: vec![404..=404, 500..=599],
        source: PageSource::Url(format!("http://{name}:90/page")),
    }));
    service.access.routes.push(Route {
        host: "b.test".into(),
        protocol: RouteProtocol::Tcp,
        tls: RouteTls::Passthrough,
        ..Route::default()
    });
    let WantedRoutes { table, problems } = wanted(&set_of(service, IngressAssignment::default()));
    let rules = table.hosts["a.test"][0].rules.as_ref().unwrap();
    assert_eq!(rules.response_headers[Hsts::HEADER], "max-age=31536000");
    assert_eq!(rules.request_headers["x-forwarded-port"], "");
    assert_eq!(rules.rate_limit.unwrap().interval, Duration::from_secs(2));
    let [(_, ProxyPage::Fetched { pool, .. })] = &rules.error_pages[..] else {
        panic!("{rules:?}");
    };
    assert_eq!(table.pools[pool].backends[0].address.port(), 90);
    assert!(problems["a.test"].contains("http://missing"));
    let tcp = &table.hosts["b.test"][0];
    assert_eq!((tcp.tcp, &tcp.rules), (Some(TcpMode::Passthrough), &None));
}

#[test]
fn a_login_without_its_secret_or_service_admits_nobody() {
    let forward = |service: &str| RouteAuth::Forward {
        url: format!("http://{service}:90/check"),
        headers: Vec::new(),
    };
    let basic = |name: &str| RouteAuth::Basic { secret: name.into() };
    for (auth, want) in [
        (basic("users"), "ann:hash"),
        (basic("missing"), ""),
        (forward("web"), "10.0.0.1:90/check"),
        (forward("missing"), ""),
        (RouteAuth::Named { name: "users".into() }, ""),
    ] {
        let mut service = web();
        (service.access.routes[0].auth, service.access.serves_other_routes) = (Some(auth), true);
        let WantedRoutes { table, problems } = wanted(&set_of(service, with_secret("users", "ann:hash")));
        let got = match table.hosts["a.test"][0].login.clone().unwrap() {
            ProxyLogin::Basic { users } => users,
            ProxyLogin::Forward { pool, path, .. } => (table.pools.get(&pool))
                .map(|pool| format!("{}{path}", pool.backends[0].address))
                .unwrap_or_default(),
        };
        assert_eq!(
            (got.as_str(), problems.len()),
            (want, usize::from(want.is_empty()))
        );
    }
}

#[test]
fn certificates_come_from_secrets_and_from_the_cluster() {
    let key = "-----BEGIN PRIVATE KEY-----\nk\n-----END PRIVATE KEY-----\n";
    let one = "-----BEGIN CERTIFICATE-----\nc\n-----END CERTIFICATE-----\n";
    let mut ingress = with_secret("pem", &[one, key, one].concat());
    for (host, chain, kind) in [
        ("a.test", "old", ChallengeKind::Http),
        ("b.test", "", ChallengeKind::TlsAlpn),
        ("c.test", "issued", ChallengeKind::Http),
    ] {
        let challenge = Challenge {
            kind,
            token: format!("token of {host}"),
            key_authorization: "answer".into(),
        };
        let served = ServedCertificate {
            chain: chain.into(),
            key: chain.into(),
            challenge: Some(challenge),
        };
        ingress.certificates.insert(host.into(), Arc::new(served));
    }
    let mut service = web();
    service.access.routes[0].tls = RouteTls::Secret("pem".into());
    let table = wanted(&set_of(service, ingress)).table;
    let own = &table.certificates["a.test"];
    assert_eq!((own.chain.clone(), own.key.as_str()), (one.repeat(2), key));
    assert!(table.certificates.keys().eq(["a.test", "c.test"]));
    assert!(
        table
            .http_challenges
            .keys()
            .eq(["token of a.test", "token of c.test"])
    );
    assert!(table.alpn_challenges.keys().eq(["b.test"]));
}

#[test]
fn the_tasks_of_a_guest_cannot_send_hsts() {
    for (stack, hsts, rule) in [
        ("", None, None),
        ("admin", None, None),
        ("guest", None, Some("")),
        ("guest", Some(Hsts::default()), Some("max-age=31536000")),
    ] {
        let (mut set, mut other) = (set_of(web(), IngressAssignment::default()), web());
        (other.id, other.stack) = (ServiceId(2), stack.into());
        other.access.routes[0].path = "/x".into();
        other.access.routes[0].rules.hsts = hsts;
        other.access.is_guest = stack != "admin";
        set.services.insert(other.id, other.into());
        let table = wanted(&set).table;
        let found = table.hosts["a.test"].iter().map(|route| {
            route
                .rules
                .as_ref()
                .map(|rules| rules.response_headers[Hsts::HEADER].as_str())
        });
        assert_eq!(Vec::from_iter(found), [None, rule]);
    }
}

#[test]
fn a_partly_open_task_serves_only_its_open_port_and_only_without_a_ready_task() {
    for (ready, open, want) in [
        (None, 80, "10.0.0.3:80"),
        (None, 81, ""),
        (Some(task(2)), 80, "10.0.0.2:80"),
    ] {
        let mut service = web();
        (service.backends, service.others) = (Vec::from_iter(ready), vec![task(3)]);
        service.access.routes[0].port = 80;
        service.access.open_ports = [(TaskId(3), [TaskPort::plain(open)].into())].into();
        let table = wanted(&set_of(service, IngressAssignment::default())).table;
        let pool = &table.pools[&table.find_route("a.test", "/").unwrap().pool];
        assert_eq!(
            String::from_iter(pool.backends.iter().map(|b| b.address.to_string())),
            want
        );
    }
}

#[test]
fn a_withheld_path_stays_with_the_wider_route_unless_it_has_further_guards() {
    for (allow, want) in [("", "a.test"), ("10.0.0.0/8", "a.test/api")] {
        let mut api = web();
        api.id = ServiceId(2);
        api.access.routes[0].path = "/api".into();
        api.access.routes[0].allow = allow.parse().into_iter().collect();
        api.access.handovers = vec![RouteHandover::withholding(WEB, &api.access.routes[0])];
        let mut set = set_of(web(), IngressAssignment::default());
        set.services.insert(api.id, Arc::new(api));
        assert_eq!(wanted(&set).table.find_route("a.test", "/api").unwrap().id, want);
    }
}
