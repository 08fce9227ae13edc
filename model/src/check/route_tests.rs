//! Tables for the rules of routes, `allow_from`, canary weights and scaling by requests.

use std::time::Duration;

use super::{RouteClaims, SpecPart, service};
use crate::spec::{
    Autoscale, PortSpec, PublishMode, ROUTE_HOST_LABEL, ROUTE_PATH_LABEL, ROUTE_PORT_LABEL, RestartCondition,
    Route, RouteAuth, RouteTls, ServiceMode, ServiceSpec,
};

fn routed(name: &str, host: &str, path: &str) -> ServiceSpec {
    let mut route = Route {
        host: host.into(),
        path: path.into(),
        ..Route::default()
    };
    route.normalize();
    let mut spec = ServiceSpec {
        name: name.into(),
        routes: vec![route],
        ..ServiceSpec::default()
    };
    spec.task.container.image = "x".into();
    spec
}

/// Asserts that there is no problem if `wanted` is empty, and otherwise that the first one has these words.
#[track_caller]
fn assert_first(problems: &[super::SpecProblem], wanted: &str) {
    let said = problems.first().map(ToString::to_string).unwrap_or_default();
    assert!(
        said.contains(wanted) && said.is_empty() == wanted.is_empty(),
        "wanted \"{wanted}\", got \"{said}\""
    );
}

#[test]
fn hosts_and_paths_have_one_form() {
    let (long_label, long_host) = ("a".repeat(64), ["abcdefghi"; 26].join("."));
    for (host, wanted) in [
        ("Shop.Example.COM.", ""),
        ("localhost", ""),
        ("*.example.com", ""),
        ("192.0.2.7", ""),
        ("[2001:db8::1]", ""),
        ("2001:db8::1", "as [2001:db8::1]"),
        ("", "is missing"),
        ("https://a.test", "scheme"),
        ("a.test:443", "has a port"),
        ("a.test,b.test", "comma"),
        ("a.test/api", "has a path"),
        ("bücher.test", "Punycode"),
        ("*", ""),
        ("a.*.test", "whole first label"),
        ("a..test", "not a DNS name"),
        ("a test", "not a DNS name"),
        ("-a.test", "not a DNS name"),
        ("192.0.2.256", "not a DNS name"),
        (&long_label, "not a DNS name"),
        (&long_host, "longer than 253"),
    ] {
        assert_first(&service(&routed("web", host, "")), wanted);
    }
    for (path, wanted) in [
        ("/", ""),
        ("/.well-known/v1.2/", ""),
        ("api", "begin with a slash"),
        ("/api/*", "no pattern"),
        ("/a?b", "no query"),
        ("/%61", "only letters"),
        ("/a//b", "shortest form"),
        ("/a/../b", "shortest form"),
        (&"/a".repeat(513), "longer than 1024"),
    ] {
        assert_first(&service(&routed("web", "a.test", path)), wanted);
    }
}

type Edit = fn(&mut ServiceSpec);

fn login(spec: &mut ServiceSpec, url: &str, headers: &[&str]) {
    let (url, headers) = (url.into(), headers.iter().map(ToString::to_string).collect());
    spec.routes[0].auth = Some(RouteAuth::Forward { url, headers });
}

fn label(spec: &mut ServiceSpec, key: &str, value: &str) {
    spec.labels.insert(key.into(), value.into());
}

fn assert_rows(base: &ServiceSpec, rows: &[(Edit, &str)]) {
    for (edit, wanted) in rows {
        let mut spec = base.clone();
        edit(&mut spec);
        assert_first(&service(&spec), wanted);
    }
}

#[test]
fn the_settings_of_a_route_must_be_able_to_work() {
    let rows: &[(Edit, &str)] = &[
        (|s| s.routes.push(s.routes[0].clone()), "twice"),
        (|s| label(s, ROUTE_HOST_LABEL, "A.test"), "twice"),
        (|s| label(s, ROUTE_PORT_LABEL, "80"), "without a host"),
        (|s| label(s, "rswarm.http.hosts", "b.test"), "is unknown"),
        (
            |s| s.routes = vec![Route::default(); 1_001],
            "more than 1000 routes",
        ),
        (
            |s| (s.mode, s.task.restart.condition) = (ServiceMode::GlobalJob, RestartCondition::None),
            "is a job",
        ),
        (|s| s.task.no_network = true, "network none"),
        (
            |s| (s.task.host_network, s.routes[0].port) = (true, 80),
            "proxy itself",
        ),
        (
            |s| s.routes[0].redirect_to = "https://b.test:8443/new?a=b".into(),
            "",
        ),
        (|s| s.routes[0].redirect_to = "a.test/new".into(), ""),
        (
            |s| s.routes[0].redirect_to = "https://a.test/".into(),
            "leads back",
        ),
        (|s| s.routes[0].redirect_to = "/new".into(), "host or a URL"),
        (
            |s| s.routes[0].redirect_to = "b.test/\r\nX: y".into(),
            "host or a URL",
        ),
        (|s| s.routes[0].timeout = Some(Duration::ZERO), "shorter than"),
        (
            |s| s.routes[0].allow = vec![ipnet::IpNet::default(); 257],
            "more than 256",
        ),
        (|s| s.routes[0].tls = RouteTls::Secret("a b".into()), "secret"),
        (|s| login(s, "http://shop_auth:9091/verify?a=b", &["X-User"]), ""),
        (|s| login(s, "https://auth/", &[]), "without TLS"),
        (|s| login(s, "http://auth:0/", &[]), "without TLS"),
        (
            |s| login(s, "http://auth", &["X User"]),
            "not the name of a header",
        ),
        (|s| login(s, "http://auth", &["Content-Length"]), "cannot set"),
        (|s| login(s, "http://auth", &["X"; 33]), "more than 32"),
        (|s| s.allow_from = Some(Vec::new()), ""),
        (|s| s.allow_from = Some(vec!["a b".into()]), "allow_from"),
        (|s| s.allow_from = Some(vec!["a".into(); 501]), "more than 500"),
        (
            |s| (s.allow_from, s.task.host_network) = (Some(Vec::new()), true),
            "firewall",
        ),
    ];
    assert_rows(&routed("web", "a.test", ""), rows);
}

#[test]
fn labels_are_routes() {
    let mut spec = routed("web", "a.test", "");
    label(&mut spec, ROUTE_HOST_LABEL, "B.test, c.test");
    label(&mut spec, ROUTE_PATH_LABEL, "/api/");
    label(&mut spec, ROUTE_PORT_LABEL, "9000");
    let routes: Vec<_> = (spec.effective_routes().iter())
        .map(|r| format!("{} {}", r.name(), r.port))
        .collect();
    assert_eq!(routes, ["a.test 0", "b.test/api 9000", "c.test/api 9000"]);
    assert_first(&service(&spec), "");
    label(&mut spec, ROUTE_PORT_LABEL, "http");
    assert_first(&service(&spec), "is not a port");
    assert_eq!(service(&spec)[0].part, SpecPart::Labels);
}

#[test]
fn sleep_and_the_judge_need_routes() {
    fn rule(spec: &mut ServiceSpec) -> &mut Autoscale {
        spec.autoscale.as_mut().unwrap()
    }
    fn publish(spec: &mut ServiceSpec) {
        spec.endpoint.ports.push(PortSpec {
            target: 80,
            published: 8080,
            mode: PublishMode::Ingress,
            name: String::new(),
            protocol: Default::default(),
            host_ip: String::new(),
            proxy: false,
        });
    }
    let mut base = routed("web", "a.test", "");
    base.autoscale = Some(Autoscale {
        max: 1,
        ..Autoscale::default()
    });
    let rows: &[(Edit, &str)] = &[
        (|_| {}, ""),
        (|s| s.routes.clear(), "needs a route"),
        (publish, "published ports"),
        (|s| rule(s).max = 0, "at least 1"),
        (|s| rule(s).max = 2, "needs a target"),
        (|s| rule(s).requests = Some(0), "not between 1 and"),
        (
            |s| (rule(s).requests, s.routes) = (Some(5), Vec::new()),
            "add a route",
        ),
        (|s| rule(s).idle_after = Some(Duration::from_secs(4)), "too short"),
        (
            |s| (rule(s).min, rule(s).cpu, rule(s).idle_after) = (1, Some(50), Some(Duration::from_secs(9))),
            "only with min 0",
        ),
    ];
    assert_rows(&base, rows);
    base.autoscale = None;
    (
        base.update.canary,
        base.update.canary_weight,
        base.update.judges_canaries,
    ) = (1, Some(99), true);
    let rows: &[(Edit, &str)] = &[
        (|_| {}, ""),
        (|s| s.update.canary = 0, "need canaries"),
        (|s| s.update.canary_weight = Some(0), "between 1 and 99"),
        (|s| s.update.canary_weight = Some(100), "between 1 and 99"),
        (
            |s| s.rollback.canary_weight = Some(5),
            "a rollback has no canaries",
        ),
        (|s| s.routes.clear(), "add a route"),
    ];
    assert_rows(&base, rows);
}

#[test]
fn a_route_belongs_to_one_service_and_its_host_has_one_certificate() {
    let (shop, blog) = (Some("shop"), Some("blog"));
    for (first, second, wanted) in [
        ((shop, "a.test", ""), (shop, "a.test", "/api"), ""),
        ((None, "a.test", ""), (None, "a.test", "/api"), ""),
        ((shop, "a.test", ""), (shop, "a.test", "/"), "has the same route"),
        ((shop, "a.test", ""), (blog, "a.test", "/api"), ""),
        ((shop, "a.test", ""), (blog, "a.test", ""), "of stack shop"),
        ((None, "a.test", ""), (blog, "a.test", ""), "outside of stacks"),
        ((shop, "*.a.test", ""), (blog, "x.a.test", ""), ""),
    ] {
        let (one, other) = (
            routed("one", first.1, first.2),
            routed("other", second.1, second.2),
        );
        let mut claims = RouteClaims::default();
        assert_first(&claims.claim(first.0, &one), "");
        assert_first(&claims.claim(second.0, &other), wanted);
    }
    let (one, mut other) = (routed("one", "a.test", ""), routed("other", "a.test", "/api"));
    other.routes[0].tls = RouteTls::Off;
    let mut claims = RouteClaims::default();
    claims.claim(shop, &one);
    assert_first(&claims.claim(shop, &other), "with tls auto");
}
