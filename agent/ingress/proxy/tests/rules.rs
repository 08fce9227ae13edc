//! Header rules, CORS and rate limits, and their order around the login.

use std::collections::BTreeMap;
use std::time::Duration;

use ingress_core::{ProxyCors, ProxyLogin, ProxyRate};

use crate::setup::*;

const BOB: &str = "authorization: Basic Ym9iOnBhc3N3b3Jk\r\n";

async fn proxy_with_login() -> TestProxy {
    let mut proxy = TestProxy::start(&TestBackend::start("a").await.specs()).await;
    let users = "bob:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=".into();
    proxy
        .edit_route(|route| route.login = Some(ProxyLogin::Basic { users }))
        .await;
    proxy
}

fn named(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs
        .iter()
        .map(|&(name, value)| (name.into(), value.into()))
        .collect()
}

#[tokio::test]
async fn request_headers_change_after_the_login_and_a_bad_rule_admits_nobody() {
    let mut proxy = proxy_with_login().await;
    let edits = named(&[("authorization", ""), ("host", "inner"), ("x-role", "guest")]);
    proxy.edit_rules(|rules| rules.request_headers = edits).await;
    let seen = proxy
        .get("/", &format!("{BOB}x-role: a\r\nx_role: b\r\n"))
        .await
        .body;
    assert_eq!(
        ["authorization", "host", "x-forwarded-host", "x-role", "x_role"].map(|name| field(&seen, name)),
        [None, Some("inner"), Some("a.test"), Some("guest"), None]
    );
    let mut socket = proxy.begin("GET /", &format!("{BOB}{UPGRADE}")).await;
    assert_eq!(socket.answer().await.status, 101);
    socket.read_until("hello\n").await;
    for bad in [("x", "a\r\nb: c"), ("a b", "c"), ("content-length", "1")] {
        let unusable = proxy
            .edit_rules(|rules| rules.request_headers = named(&[bad]))
            .await;
        assert_eq!(
            (unusable.len(), proxy.get("/", BOB).await.status),
            (1, 500),
            "{bad:?}"
        );
    }
}

#[tokio::test]
async fn every_answer_gets_the_headers_and_only_https_gets_hsts() {
    const HSTS: &str = "strict-transport-security";
    let mut proxy = proxy_with_login().await;
    let edits = named(&[("backend", ""), ("x-a", "b"), (HSTS, "max-age=1")]);
    proxy.edit_rules(|rules| rules.response_headers = edits).await;
    proxy.edit_route(|route| route.https_only = true).await;
    proxy
        .edit(|table| table.options.trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()])
        .await;
    for (scheme, login, status) in [("http", "", 308), ("https", "", 401), ("https", BOB, 200)] {
        let answer = proxy
            .get("/", &format!("{login}x-forwarded-proto: {scheme}\r\n"))
            .await;
        let present = ["backend", "x-a", HSTS].map(|name| field(&answer.head, name).is_some());
        assert_eq!(
            (answer.status, present),
            (status, [false, true, scheme == "https"])
        );
    }
}

#[tokio::test]
async fn a_preflight_needs_an_allowed_address_and_no_login() {
    let mut proxy = proxy_with_login().await;
    let cors = ProxyCors {
        origins: vec!["https://b.test".into()],
        ..ProxyCors::default()
    };
    proxy.edit_rules(|rules| rules.cors = Some(cors)).await;
    proxy
        .edit_route(|route| route.allow = vec!["127.0.0.1/32".parse().unwrap()])
        .await;
    let question = "origin: https://b.test\r\naccess-control-request-method: PUT\r\n";
    for (client, line, status) in [
        ("127.0.0.1", "OPTIONS /", 204),
        ("127.0.0.1", "GET /", 401),
        ("127.0.0.2", "OPTIONS /", 403),
    ] {
        let answer = proxy.connect_from(client).await.ask(line, question).await;
        let origin = field(&answer.head, "access-control-allow-origin");
        assert_eq!((answer.status, origin), (status, Some("https://b.test")));
    }
}

#[tokio::test]
async fn a_rate_limit_counts_failed_logins_on_all_workers_and_outlives_a_change() {
    let mut proxy = proxy_with_login().await;
    let rate = |burst| {
        Some(ProxyRate {
            interval: Duration::from_secs(600),
            burst,
        })
    };
    proxy.edit_rules(|rules| rules.rate_limit = rate(2)).await;
    // Two open connections belong to two workers.
    let mut clients = [proxy.connect().await, proxy.connect().await];
    for client in &mut clients {
        assert_eq!(client.ask("GET /", "").await.status, 401);
    }
    proxy.edit_rules(|rules| rules.compress = true).await;
    for client in &mut clients {
        let answer = client.ask("GET /", BOB).await;
        assert!(answer.body.contains("reached the rate limit"), "{answer:?}");
        let seconds: u32 = field(&answer.head, "retry-after").unwrap().parse().unwrap();
        assert!(
            answer.status == 429 && (500..=600).contains(&seconds),
            "{answer:?}"
        );
    }
    let mut other = proxy.connect_from("127.0.0.2").await;
    assert_eq!(other.ask("GET /", BOB).await.status, 200);
    proxy.edit_rules(|rules| rules.rate_limit = rate(9)).await;
    assert_eq!(proxy.get("/", BOB).await.status, 200);
}

#[tokio::test]
async fn a_sticky_cookie_outlives_a_rule_for_cookies() {
    let mut proxy = proxy_with_login().await;
    proxy.edit_route(|route| route.sticky = true).await;
    for (value, count) in [("", 1), ("a=b", 2)] {
        let edits = named(&[("set-cookie", value)]);
        proxy.edit_rules(|rules| rules.response_headers = edits).await;
        let head = proxy.get("/", BOB).await.head.to_ascii_lowercase();
        assert_eq!(head.matches("set-cookie:").count(), count, "{head}");
    }
}
