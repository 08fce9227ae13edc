//! A table of what can be wrong with a URL.

use std::time::Duration;

use proto::control::RouteCertificate;
use proto::types::Route;

use super::*;

const NOW: u64 = 1_000_000;

fn working() -> CheckFacts {
    let node = |number: u8| ServingNode {
        hostname: format!("h{number}"),
        address: format!("192.0.2.{number}"),
        ..ServingNode::default()
    };
    let proxy = ProxyStatus {
        is_serving: true,
        has_route: true,
        ..ProxyStatus::default()
    };
    let route = RouteStatus {
        route: Some(Route {
            host: "a.test".into(),
            ..Route::default()
        }),
        service: "web".into(),
        ready_tasks: 2,
        wanted_tasks: 2,
        ports: vec![8080],
        certificate: Some(RouteCertificate {
            issuer: "Pebble".into(),
            expires_at_ms: NOW + 3 * 86_400_000,
            ..RouteCertificate::default()
        }),
        ..RouteStatus::default()
    };
    CheckFacts {
        now: Timestamp(NOW),
        host: "a.test".into(),
        path: "/".into(),
        is_https: true,
        addresses: Ok(vec![[192, 0, 2, 1].into()]),
        route: Some(route),
        nodes: vec![node(1), node(2)],
        proxies: vec![Ok(proxy.clone()), Ok(proxy)],
        request: Some(RequestFacts {
            url: "https://a.test/".into(),
            outcome: answer(200),
            was_counted: true,
            was_unnamed: false,
        }),
    }
}

fn answer(status: u16) -> RequestOutcome {
    RequestOutcome::Answered {
        status,
        location: String::new(),
        took: Duration::from_millis(3),
    }
}

fn status(facts: &mut CheckFacts) -> &mut RouteStatus {
    facts.route.as_mut().unwrap()
}

fn spec(facts: &mut CheckFacts) -> &mut Route {
    status(facts).route.as_mut().unwrap()
}

fn signed(facts: &mut CheckFacts) -> &mut RouteCertificate {
    status(facts).certificate.as_mut().unwrap()
}

fn sent(facts: &mut CheckFacts) -> &mut RequestFacts {
    facts.request.as_mut().unwrap()
}

fn second(facts: &mut CheckFacts) -> &mut ProxyStatus {
    facts.proxies[1].as_mut().unwrap()
}

fn floats(facts: &mut CheckFacts, holders: [&str; 2], problem: &str) {
    for ((node, proxy), holder) in facts.nodes.iter().zip(&mut facts.proxies).zip(holders) {
        proxy.as_mut().unwrap().floating = Some(proto::control::FloatingStatus {
            address: "198.51.100.7".into(),
            holder: holder.into(),
            is_holder: node.hostname == holder,
            problem: if holder.is_empty() { problem } else { "" }.into(),
            ..Default::default()
        });
    }
}

fn elsewhere(facts: &mut CheckFacts) {
    facts.addresses = Ok(vec![[198, 51, 100, 7].into()]);
}

/// A change of a URL that works, the part that has a problem then, and words of the report.
type Row = (fn(&mut CheckFacts), Option<&'static str>, &'static str);

#[rustfmt::skip]
const ROWS: &[Row] = &[
    (|_| {}, None, "a.test leads to 192.0.2.1 (node h1)"),
    (|f| f.addresses = Err("not found".into()), Some("DNS"), "point a.test to a node (192.0.2.1, 192.0.2.2)"),
    (elsewhere, None, "requests from there reach the cluster"),
    (|f| { elsewhere(f); sent(f).was_counted = false; }, Some("DNS"), "did not reach the route"),
    (|f| { elsewhere(f); sent(f).was_unnamed = true; spec(f).allow = vec!["10.0.0.0/8".into()]; }, Some("balancer"), "--proxy-protocol"),
    (|f| { sent(f).was_unnamed = true; spec(f).allow = vec!["10.0.0.0/8".into()]; }, None, "answered 200"),
    (|f| sent(f).was_counted = false, None, "a route of another stack"),
    (|f| sent(f).was_counted = false, None, "the closest route that you may see"),
    (|f| f.nodes[0].is_down = true, Some("DNS"), "start h1"),
    (|f| { elsewhere(f); floats(f, ["h2", "h2"], ""); }, None, "198.51.100.7 (node h2)"),
    (|f| floats(f, ["", ""], ""), Some("address"), "no node holds"),
    (|f| floats(f, ["h1", "h2"], ""), Some("address"), "2377/udp"),
    (|f| floats(f, ["h1", ""], "the driver failed"), Some("address"), "node h2: the driver failed"),
    (|f| f.route = None, Some("route"), "--route-add a.test"),
    (|f| { f.nodes.clear(); f.proxies.clear(); }, Some("proxy"), "--ingress-constraint"),
    (|f| f.proxies[1] = Err("it is down".into()), Some("proxy"), "node h2 does not answer: it is down"),
    (|f| second(f).problems.push("port 80 is in use".into()), Some("proxy"), "node h2: port 80 is in use"),
    (|f| second(f).is_serving = false, Some("proxy"), "node h2 runs no proxy"),
    (|f| second(f).has_route = false, Some("proxy"), "does not have the route"),
    (|f| status(f).certificate = None, Some("certificate"), "use http://"),
    (|f| { status(f).certificate = None; f.is_https = false; }, None, "needs none"),
    (|f| signed(f).is_stand_in = true, Some("certificate"), "has not issued one yet"),
    (|f| signed(f).flaw = "it is for b.test".into(), Some("certificate"), "left; it is for b.test"),
    (|f| signed(f).note = "it is self-signed".into(), None, "left; it is self-signed"),
    (|f| signed(f).expires_at_ms = NOW, Some("certificate"), "route renew a.test"),
    (|f| { signed(f).expires_at_ms = NOW; spec(f).tls_secret = "pem".into(); }, Some("certificate"), "another secret than pem"),
    (
        |f| { let c = signed(f); (c.error, c.failures, c.retry_at_ms) = ("rate limit".into(), 2, NOW + 300_000); },
        Some("certificate"),
        "3 days left; attempt 2 failed: rate limit; the next attempt is in 5 minutes",
    ),
    (|f| status(f).ready_tasks = 1, None, "1 of 2 are ready, at port 8080"),
    (|f| status(f).ready_tasks = 0, Some("tasks"), "service why web"),
    (|f| (status(f).ready_tasks, status(f).wanted_tasks) = (0, 0), Some("tasks"), "service scale web=1"),
    (|f| (status(f).ready_tasks, status(f).is_asleep) = (0, true), None, "a request wakes it"),
    (|f| { status(f).ready_tasks = 0; spec(f).redirect_to = "b.test".into(); }, None, "needs no task"),
    (|f| status(f).ports = vec![0], Some("tasks"), "give the route the port"),
    (|f| { status(f).certificate = None; spec(f).host = "*".into(); }, None, "--default-certificate"),
    (|f| { (status(f).certificate, f.request) = (None, None); (spec(f).tcp, spec(f).tls_passthrough) = (true, true); }, None, "s_client"),
    (|f| { sent(f).outcome = answer(503); spec(f).rules.get_or_insert_default().maintenance.get_or_insert_default(); }, Some("route"), "remove maintenance"),
    (|f| { sent(f).outcome = answer(502); spec(f).task_tls.get_or_insert_default(); }, Some("request"), "must speak TLS"),
    (|f| sent(f).outcome = answer(404), None, "answered 404 in 3 ms"),
    (|f| sent(f).outcome = answer(500), Some("request"), "route logs web"),
    (|f| sent(f).outcome = answer(502), Some("request"), "must listen at the port"),
    (|f| { sent(f).outcome = answer(401); spec(f).basic_auth_secret = "users".into(); }, None, "has a login"),
    (|f| { sent(f).outcome = answer(401); spec(f).login = Some("staff".into()); }, None, "has a login"),
    (|f| { sent(f).outcome = answer(403); spec(f).allow = vec!["10.0.0.0/8".into()]; }, None, "allows only 10.0.0.0/8"),
    (|f| sent(f).outcome = RequestOutcome::Failed("refused".into()), Some("request"), "firewalls"),
    (|f| sent(f).outcome = RequestOutcome::Untrusted("unknown".into()), Some("request"), "trust its authority"),
];

#[test]
fn each_fault_is_the_problem_of_one_step() {
    for (change, part, words) in ROWS {
        let mut facts = working();
        change(&mut facts);
        let steps = judge(&facts);
        let problems: Vec<_> = steps
            .iter()
            .filter(|step| step.way_out.is_some())
            .map(|step| step.part)
            .collect();
        assert_eq!(problems, part.as_slice(), "{words}");
        assert!(format!("{steps:?}").contains(words), "{words}: {steps:#?}");
    }
}

#[test]
fn a_name_without_an_address_is_tried_at_a_node_that_serves() {
    let mut facts = working();
    (facts.addresses, facts.proxies[0]) = (Err("not found".into()), Err("it is down".into()));
    assert_eq!(facts.request_targets(), [IpAddr::from([192, 0, 2, 2])]);
}

#[test]
fn a_sentence_names_few_nodes() {
    assert_eq!(some_of((1..=5).map(|n| n.to_string())), "1, 2, 3, 4, 5");
    assert_eq!(
        some_of((1..=100).map(|n| n.to_string())),
        "1, 2, 3, 4, 5 and 95 more"
    );
}
