//! What a route does to a request: paths, headers, redirects, subnets, cookies and sleeping pools.

use std::collections::BTreeSet;

use ingress_proxy::ProxyLimits;

use crate::setup::*;

#[tokio::test]
async fn the_backend_gets_the_path_that_was_matched_and_the_true_client() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::start(&backend.specs()).await;
    proxy.edit_route(|route| route.path = "/api".into()).await;
    let forged = "x-forwarded-for: 9.9.9.9\r\nconnection: x-forwarded-for, x-mine\r\nx-mine: 1\r\n";
    let seen = proxy
        .connect_from("127.0.0.2")
        .await
        .ask("GET /x/../%61pi//a%2Fb?q=/../", forged)
        .await
        .body;
    assert!(seen.starts_with("GET /api/a%2Fb?q=/../ HTTP/1.1\n"), "{seen}");
    let fields = ["host", "x-forwarded-for", "x-forwarded-proto", "x-mine"].map(|name| field(&seen, name));
    assert_eq!(fields, [Some("a.test"), Some("127.0.0.2"), Some("http"), None]);
    assert_eq!(proxy.get("/api/../secret", "").await.status, 404);
    assert!(
        proxy
            .get("http://a.test/api?q", "")
            .await
            .body
            .starts_with("GET /api?q ")
    );

    proxy.edit_route(|route| route.strip_path = true).await;
    let answer = proxy.get("/api?q", "").await;
    assert_eq!(
        (answer.status, field(&answer.head, "location")),
        (308, Some("/api/?q"))
    );
    assert_eq!(proxy.get("/api/", "").await.status, 200);
    assert_eq!(proxy.get("/api", UPGRADE).await.status, 101);
    let seen = proxy.connect().await.ask("DELETE /api?q", "").await.body;
    assert!(seen.starts_with("DELETE /?q "), "{seen}");
    assert_eq!(field(&seen, "x-forwarded-prefix"), Some("/api"));
}

#[tokio::test]
async fn a_challenge_comes_before_subnets_and_redirects_and_only_a_trusted_proxy_is_believed() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::start(&backend.specs()).await;
    proxy
        .edit_route(|route| (route.https_only, route.allow) = (true, vec!["127.0.0.2/32".parse().unwrap()]))
        .await;
    proxy
        .edit(|table| table.options.trusted_proxies = vec!["127.0.0.3/32".parse().unwrap()])
        .await;
    proxy
        .edit(|table| table.http_challenges = [("token".into(), "proof".into())].into())
        .await;
    assert_eq!(
        proxy.get("/.well-known/acme-challenge/token", "").await.body,
        "proof"
    );
    assert_eq!(
        proxy.get("/.well-known/acme-challenge/other", "").await.status,
        403
    );
    let claims = "x-forwarded-for: 127.0.0.2\r\nx-forwarded-proto: https\r\n";
    for (sender, headers, status, location) in [
        ("127.0.0.1", claims, 403, None),
        ("127.0.0.2", claims, 308, Some("https://a.test/p?q")),
        ("127.0.0.3", claims, 200, None),
        ("127.0.0.3", "", 403, None),
    ] {
        let answer = proxy.connect_from(sender).await.ask("GET /p?q", headers).await;
        assert_eq!(
            (answer.status, field(&answer.head, "location")),
            (status, location),
            "{sender}"
        );
    }
}

#[tokio::test]
async fn a_path_in_utf_8_is_redirected_and_stripped() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::start(&backend.specs()).await;
    for (redirect_to, https_only, target, wanted) in [
        (None, true, "/shop/ä?ö", "https://a.test/shop/ä?ö"),
        (
            Some("b.test"),
            false,
            "/shop/x/../%61ä?ö",
            "http://b.test/shop/aä?ö",
        ),
        (None, false, "/shop?ö", "/shop/?ö"),
    ] {
        proxy
            .edit_route(|route| {
                (route.path, route.strip_path) = ("/shop".into(), true);
                (route.redirect_to, route.https_only) = (redirect_to.map(Into::into), https_only);
            })
            .await;
        let answer = proxy.get(target, "").await;
        assert_eq!(
            (answer.status, field(&answer.head, "location")),
            (308, Some(wanted))
        );
    }
    let backend = RawBackend::start("b").await;
    let mut proxy = TestProxy::start(std::slice::from_ref(&backend.1)).await;
    proxy
        .edit_route(|route| (route.path, route.strip_path) = ("/shop".into(), true))
        .await;
    let _client = proxy.begin("GET /shop/ä", "").await;
    let (_, seen) = backend.next().await;
    assert!(seen.starts_with("GET /ä "), "{seen}");
    assert_eq!(field(&seen, "x-forwarded-prefix"), Some("/shop"));
}

#[tokio::test]
async fn a_sticky_client_keeps_its_backend_on_every_proxy_until_the_backend_leaves() {
    let backends = [
        TestBackend::start("a").await.spec.clone(),
        TestBackend::start("b").await.spec.clone(),
    ];
    let mut proxies = [
        TestProxy::start(&backends).await,
        TestProxy::start(&backends).await,
    ];
    let mut used = BTreeSet::new();
    for proxy in &mut proxies {
        proxy.edit_route(|route| route.sticky = true).await;
        for _ in 0..20 {
            used.extend(field(&proxy.get("/", "").await.head, "backend").map(str::to_owned));
        }
    }
    assert_eq!(used.len(), 2);
    let first = proxies[0].get("/", "").await.head;
    let cookie = format!(
        "cookie: {}\r\n",
        field(&first, "set-cookie").unwrap().split(';').next().unwrap()
    );
    for proxy in proxies.iter().cycle().take(20) {
        let next = proxy.get("/", &cookie).await.head;
        assert_eq!(
            (field(&next, "backend"), field(&next, "set-cookie")),
            (field(&first, "backend"), None)
        );
    }
    proxies[0]
        .edit_pool(|pool| pool.backends.retain(|b| Some(&*b.id) != field(&first, "backend")))
        .await;
    let moved = proxies[0].get("/", &cookie).await;
    assert!(moved.status == 200 && field(&moved.head, "set-cookie").is_some());
}

#[tokio::test]
async fn requests_wait_for_a_sleeping_pool_up_to_their_bound() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::with(
        2,
        ProxyLimits {
            waiting_requests: 2,
            ..ProxyLimits::default()
        },
        &[],
    )
    .await;
    assert_eq!(proxy.get("/", "").await.status, 503);
    proxy.edit_pool(|pool| pool.asleep = true).await;
    let mut first = proxy.begin("POST /", "content-length: 2\r\n").await;
    first.send("hi").await;
    assert_eq!(soon(proxy.control.next_wanted_pool()).await.unwrap(), "web");
    let restarted = ingress_proxy::Control::connect(&proxy.path).await.unwrap();
    assert_eq!(soon(restarted.next_wanted_pool()).await.unwrap(), "web");

    // The pool is waking, and has no backend yet.
    proxy.edit_pool(|pool| pool.asleep = false).await;
    let mut second = proxy.begin("GET /", "").await;
    eventually("two requests wait", async || proxy.pool().await.waiting == 2).await;
    assert_eq!(proxy.get("/", "").await.status, 503);
    proxy.edit_pool(|pool| pool.backends = backend.specs()).await;
    assert_eq!(field(&first.answer().await.body, "body"), Some("hi"));
    assert_eq!(second.answer().await.status, 200);
    proxy.edit_pool(|pool| pool.backends.clear()).await;
    assert_eq!(
        (proxy.get("/", "").await.status, proxy.pool().await.waiting),
        (503, 0)
    );
}

#[tokio::test]
async fn a_pool_that_does_not_wake_gives_503() {
    let mut proxy = TestProxy::with(
        1,
        ProxyLimits {
            waiting: SHORT,
            ..ProxyLimits::default()
        },
        &[],
    )
    .await;
    proxy.edit_pool(|pool| pool.asleep = true).await;
    assert_eq!(proxy.get("/", "").await.status, 503);
    assert!(proxy.pool().await.busy_micros >= ingress_core::micros(SHORT));
}

#[tokio::test]
async fn a_client_behind_an_unconfirmed_proxy_cannot_name_an_allowed_address() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::start(&backend.specs()).await;
    proxy
        .edit(|table| {
            table.options.trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
            table.options.unconfirmed_proxies = vec!["127.0.0.9/32".parse().unwrap()];
        })
        .await;
    let (direct, relayed) = (
        "x-forwarded-for: 10.0.0.1\r\n",
        "x-forwarded-for: 10.0.0.1, 127.0.0.9\r\n",
    );
    assert_eq!(proxy.get("/", relayed).await.status, 200);
    proxy
        .edit_route(|route| route.allow = vec!["10.0.0.0/8".parse().unwrap()])
        .await;
    assert_eq!(proxy.get("/", direct).await.status, 200);
    assert_eq!(proxy.get("/", relayed).await.status, 403);
    proxy
        .edit(|table| table.options.unconfirmed_proxies = vec!["127.0.0.1/32".parse().unwrap()])
        .await;
    assert_eq!(proxy.get("/", direct).await.status, 403);
}
