//! The path that a backend gets, and the guards between the routes of a host.

use ingress_core::{ProxyRoute, TcpMode};

use crate::setup::*;

#[tokio::test]
async fn a_path_arrives_normal_or_raw_and_never_leaves_its_prefix() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::start(&backend.specs()).await;
    let seen = proxy.get("/50%_off.pdf", "").await.body;
    assert!(seen.starts_with("GET /50%25_off.pdf "), "{seen}");
    proxy
        .edit_route(|route| (route.path, route.strip_path) = ("/img".into(), true))
        .await;
    for (is_raw, prefix, sent, wanted) in [
        (false, "/v1", "/img/a//b/../c?q", Some("/v1/a/c?q")),
        (
            true,
            "",
            "/img/plain/https://x/%61/./%?q",
            Some("/plain/https://x/%61/./%?q"),
        ),
        (true, "/v1", "/img//a", Some("/v1//a")),
        (true, "/v1", "/img/%2e./img/a", None),
        (true, "", "/other/../img/a", None),
        (true, "", "//img/a", None),
    ] {
        proxy
            .edit_rules(|rules| (rules.raw_path, rules.add_prefix) = (is_raw, prefix.into()))
            .await;
        let answer = proxy.get(sent, "").await;
        assert_eq!(
            answer.body.split(' ').nth(1).filter(|_| answer.status != 400),
            wanted,
            "{sent}"
        );
    }
    proxy.edit_route(|route| route.https_only = true).await;
    let answer = proxy.get("/img/a//b", "").await;
    assert_eq!(field(&answer.head, "location"), Some("https://a.test/img/a//b"));
}

#[tokio::test]
async fn a_guard_compares_the_addresses_of_backends() {
    let (a, b) = (TestBackend::start("a").await, TestBackend::start("b").await);
    let mut proxy = TestProxy::start(&[]).await;
    let admin = ProxyRoute {
        id: "admin".into(),
        path: "/admin".into(),
        pool: "admin".into(),
        allow: vec!["127.0.0.2/32".parse().unwrap()],
        ..ProxyRoute::default()
    };
    proxy
        .edit(|table| table.hosts.get_mut("a.test").unwrap().push(admin))
        .await;
    for (open, guarded, status) in [
        (a.specs(), a.specs(), 400),
        (a.specs(), b.specs(), 200),
        (a.specs(), Vec::new(), 200),
        (Vec::new(), Vec::new(), 503),
    ] {
        proxy
            .edit_pool(|pool| (pool.asleep, pool.backends) = (true, open))
            .await;
        proxy
            .edit(|table| table.pools.entry("admin".into()).or_default().backends = guarded)
            .await;
        assert_eq!(proxy.get("/admin%2Fusers", "").await.status, status);
    }
}

#[tokio::test]
async fn the_route_for_any_host_takes_no_host_with_routes() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::start(&backend.specs()).await;
    let routes = proxy.table.hosts["a.test"].clone();
    proxy
        .edit(|table| drop(table.hosts.insert("*".into(), routes)))
        .await;
    proxy.edit_route(|route| route.exact = true).await;
    let mut client = proxy.connect().await;
    client.send("GET /x HTTP/1.1\r\nhost: other.test\r\n\r\n").await;
    assert_eq!(client.answer().await.status, 200);
    assert_eq!(client.ask("GET /", "").await.status, 200);
    assert_eq!(client.ask("GET /x", "").await.status, 404);
    proxy
        .edit_route(|route| route.tcp = Some(TcpMode::Terminate))
        .await;
    assert_ne!(client.ask("GET /", "").await.status, 200);
}
