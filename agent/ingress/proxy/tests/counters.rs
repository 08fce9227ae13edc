//! The counters and the access log.

use std::time::Duration;

use ingress_proxy::ProxyLimits;

use crate::setup::*;

#[tokio::test]
async fn requests_are_counted_and_logged_without_queries_and_a_client_that_hangs_up_is_no_error() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::start(&backend.specs()).await;
    let size = proxy.get("/p?password=1", "").await.body.len();
    proxy.get("/status/404", "").await;
    proxy.get("/status/500", "").await;
    let leaving = proxy.begin("GET /hold", "").await;
    backend.has_requests(4).await;
    assert_eq!(proxy.pool().await.in_flight, 1);
    drop(leaving);
    eventually("the request has ended", async || {
        proxy.pool().await.in_flight == 0
    })
    .await;
    proxy
        .edit_route(|route| route.timeout = Some(Duration::from_secs(9)))
        .await;

    let counters = proxy.control.counters().await.unwrap();
    let (route, pool) = (&counters.routes["a.test"], &counters.pools["web"]);
    assert_eq!(
        (route.by_class, route.errors, route.duration.count()),
        ([0, 1, 0, 2, 1], 1, 4)
    );
    assert_eq!(
        (
            pool.requests,
            pool.old.attempts,
            pool.old.errors,
            pool.old.latency.count()
        ),
        (4, 3, 1, 0)
    );
    let page = proxy.control.access_log(0).await.unwrap();
    let lines: Vec<_> = page
        .lines
        .iter()
        .map(|l| format!("{} {}{} {} {}", l.method, l.host, l.path, l.status, l.backend))
        .collect();
    assert_eq!(
        lines,
        [
            "GET a.test/p 200 a",
            "GET a.test/status/404 404 a",
            "GET a.test/status/500 500 a",
            "GET a.test/hold 499 a"
        ]
    );
    assert_eq!(
        (page.lines[0].bytes, &*page.lines[0].route),
        (size as u64, "a.test")
    );

    proxy.get("/%00", "").await;
    let next = proxy.control.access_log(page.next).await.unwrap();
    assert_eq!(
        (
            next.lines.len(),
            next.dropped,
            proxy.control.counters().await.unwrap().unrouted
        ),
        (1, 0, 1)
    );
}

#[tokio::test]
async fn a_sticky_client_counts_one_error_and_a_warm_backend_its_latency() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::with(
        2,
        ProxyLimits {
            warm_up: Duration::ZERO,
            ..Default::default()
        },
        &backend.specs(),
    )
    .await;
    proxy.edit_route(|route| route.sticky = true).await;
    for _client in 0..2 {
        let first = proxy.get("/status/500", "").await.head;
        for _ in 0..3 {
            proxy
                .get(
                    "/status/500",
                    &format!("cookie: {}\r\n", field(&first, "set-cookie").unwrap()),
                )
                .await;
        }
    }
    let old = proxy.pool().await.old;
    assert_eq!((old.attempts, old.errors, old.latency.count()), (8, 2, 8));
}

#[tokio::test]
async fn a_request_that_hangs_or_is_given_up_counts_once_against_its_side() {
    let (never, at_once) = (Duration::from_secs(50), Duration::ZERO);
    // The two limits, whether the client is sticky, and the count while two requests wait and after their end.
    for (hanging, given_up, is_sticky, wanted) in [
        (Duration::from_millis(200), at_once, false, [2, 2]),
        (never, at_once, false, [0, 2]),
        (never, at_once, true, [0, 1]),
        (never, never, false, [0, 0]),
    ] {
        let backend = TestBackend::start("a").await;
        let limits = ProxyLimits {
            warm_up: at_once,
            hanging,
            given_up,
            ..Default::default()
        };
        let mut proxy = TestProxy::with(1, limits, &backend.specs()).await;
        proxy.edit_pool(|pool| pool.backends[0].is_canary = true).await;
        proxy.edit_route(|route| route.sticky = is_sticky).await;
        let first = proxy.get("/", "").await.head;
        let cookie = field(&first, "set-cookie").map(|cookie| format!("cookie: {cookie}\r\n"));
        let cookie = cookie.unwrap_or_default();
        let clients = [
            proxy.begin("GET /hold", &cookie).await,
            proxy.begin("GET /hold", &cookie).await,
        ];
        backend.has_requests(3).await;
        eventually("the requests hang", async || {
            proxy.pool().await.canary.unanswered == wanted[0]
        })
        .await;
        drop(clients);
        eventually("the requests have ended", async || {
            proxy.pool().await.in_flight == 0
        })
        .await;
        let canary = proxy.pool().await.canary;
        assert_eq!((canary.unanswered, canary.errors), (wanted[1], 0));
    }
}

#[tokio::test]
async fn a_body_that_hangs_is_no_answer_unless_it_is_a_stream() {
    let (never, at_once) = (Duration::from_secs(50), Duration::ZERO);
    // The two limits, the type of the body, and the count while the client waits and after it has left.
    for (hanging, given_up, kind, wanted) in [
        (SHORT, at_once, "text/html", [1, 1]),
        (never, at_once, "text/html", [0, 1]),
        (never, never, "text/html", [0, 0]),
        (never, at_once, "text/event-stream", [0, 0]),
    ] {
        let backend = RawBackend::start("a").await;
        let limits = ProxyLimits {
            warm_up: at_once,
            hanging,
            given_up,
            ..Default::default()
        };
        let mut proxy = TestProxy::with(1, limits, std::slice::from_ref(&backend.1)).await;
        proxy.edit_pool(|pool| pool.backends[0].is_canary = true).await;
        let mut client = proxy.begin("GET /", "").await;
        let (mut server, _) = backend.next().await;
        let start = format!("HTTP/1.1 200 OK\r\ncontent-type: {kind}\r\ncontent-length: 99\r\n\r\n<p>");
        server.send(&start).await;
        client.read_until("<p>").await;
        eventually("the body hangs", async || {
            proxy.pool().await.canary.unanswered == wanted[0]
        })
        .await;
        drop(client);
        eventually("the request has ended", async || {
            proxy.pool().await.in_flight == 0
        })
        .await;
        assert_eq!(proxy.pool().await.canary.unanswered, wanted[1], "{kind}");
    }
}
