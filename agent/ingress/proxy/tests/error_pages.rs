//! Pages for errors and for maintenance.

use ingress_core::ProxyPage;
use ingress_proxy::ProxyLimits;
use tokio::io::AsyncWriteExt;

use crate::setup::*;

#[tokio::test]
async fn a_page_replaces_only_the_body_of_an_error() {
    let backend = RawBackend::start("a").await;
    let mut proxy = TestProxy::start(std::slice::from_ref(&backend.1)).await;
    let page = (vec![401..=401, 500..=599], ProxyPage::Html("sorry".into()));
    proxy.edit_rules(|rules| rules.error_pages.push(page)).await;
    let fields = "www-authenticate: x\r\nretry-after: 1\r\ncontent-encoding: br\r\nconnection: close";
    for (status, headers, body) in [
        (401, "", "sorry"),
        (404, "", "own"),
        (500, "content-type: application/grpc\r\n", "own"),
    ] {
        let mut client = proxy.begin("GET /", headers).await;
        let (mut server, _) = backend.next().await;
        server
            .send(&format!(
                "HTTP/1.1 {status} X\r\n{fields}\r\ncontent-length: 3\r\n\r\nown"
            ))
            .await;
        let answer = client.answer().await;
        let kept = ["www-authenticate", "retry-after", "content-encoding"]
            .map(|name| field(&answer.head, name).is_some());
        assert_eq!(
            (answer.status, &*answer.body, kept),
            (status, body, [true, true, body == "own"])
        );
    }
    proxy.edit_pool(|pool| pool.backends.clear()).await;
    let answer = proxy.get("/", "").await;
    assert_eq!((answer.status, &*answer.body), (503, "sorry"));
}

#[tokio::test]
async fn a_server_of_pages_gets_no_credentials_and_may_fail() {
    let pages = RawBackend::start("pages").await;
    let limits = ProxyLimits {
        error_page: 3 * SHORT,
        ..Default::default()
    };
    let mut proxy = TestProxy::with(1, limits, &[]).await;
    let page = ProxyPage::Fetched {
        pool: "pages".into(),
        authority: "pages:80".into(),
        path: "/{status}.html".into(),
    };
    proxy
        .edit_rules(|rules| rules.error_pages.push((vec![404..=404, 503..=503], page)))
        .await;
    proxy
        .edit(|table| table.pools.entry("pages".into()).or_default().backends = vec![pages.1.clone()])
        .await;
    for (status, announced, sent, wanted) in [
        (200, 3, 3, "xxx"),
        (404, 3, 3, "503"),
        (200, 9, 3, "503"),
        (200, 600_000, 600_000, "503"),
    ] {
        let mut client = proxy
            .begin("GET /?secret", "cookie: secret\r\nauthorization: secret\r\n")
            .await;
        let (mut server, question) = pages.next().await;
        assert!(
            question.starts_with("GET /503.html ") && !question.contains("secret"),
            "{question}"
        );
        let fields = format!("connection: close\r\ncontent-length: {announced}");
        server
            .send(&format!("HTTP/1.1 {status} X\r\n{fields}\r\n\r\n"))
            .await;
        soon(server.0.write_all(&vec![b'x'; sent])).await.ok();
        let answer = client.answer().await;
        assert_eq!(
            (answer.status, &answer.body[..3]),
            (503, wanted),
            "{status} {announced}"
        );
    }
    let page = ProxyPage::Fetched {
        pool: "pages".into(),
        authority: "pages:80".into(),
        path: "/sign_in?rd={url}".into(),
    };
    proxy.edit_rules(|rules| rules.error_pages[0].1 = page).await;
    let _client = proxy.begin("GET /ä?b=1&c", "").await;
    let (_, question) = pages.next().await;
    assert!(
        question.starts_with("GET /sign_in?rd=http%3A%2F%2Fa.test%2F%C3%A4%3Fb%3D1%26c "),
        "{question}"
    );
}

#[tokio::test]
async fn only_the_page_for_401_redirects_the_visitor() {
    let (backend, pages) = (RawBackend::start("a").await, RawBackend::start("pages").await);
    let mut proxy = TestProxy::start(std::slice::from_ref(&backend.1)).await;
    let page = ProxyPage::Fetched {
        pool: "pages".into(),
        authority: "pages:80".into(),
        path: "/sign_in".into(),
    };
    proxy
        .edit_rules(|rules| {
            rules
                .error_pages
                .push((std::iter::once(401..=403).collect(), page))
        })
        .await;
    proxy
        .edit(|table| table.pools.entry("pages".into()).or_default().backends = vec![pages.1.clone()])
        .await;
    let end = "connection: close\r\ncontent-length: 0\r\n\r\n";
    for (status, wanted) in [
        (401, (302, Some("http://id.test/"), Some("csrf=1"))),
        (403, (403, None, None)),
    ] {
        let mut client = proxy.begin("GET /", "").await;
        backend
            .next()
            .await
            .0
            .send(&format!("HTTP/1.1 {status} X\r\n{end}"))
            .await;
        let (mut server, question) = pages.next().await;
        assert_eq!(field(&question, "x-forwarded-host"), Some("a.test"));
        server
            .send(&format!(
                "HTTP/1.1 302 X\r\nlocation: http://id.test/\r\nset-cookie: csrf=1\r\n{end}"
            ))
            .await;
        let answer = client.answer().await;
        assert_eq!(
            (
                answer.status,
                field(&answer.head, "location"),
                field(&answer.head, "set-cookie")
            ),
            wanted
        );
    }
}

#[tokio::test]
async fn in_maintenance_only_the_excepted_clients_reach_the_pool() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::start(&backend.specs()).await;
    proxy
        .edit_rules(|rules| {
            rules.maintenance_except = Some(vec!["127.0.0.2/32".parse().unwrap()]);
            rules.error_pages = vec![(vec![404..=404, 503..=503], ProxyPage::Html("sorry".into()))];
        })
        .await;
    for (page, wanted) in [("", "sorry"), ("later", "later")] {
        proxy
            .edit_rules(|rules| rules.maintenance_page = page.into())
            .await;
        let answer = proxy.get("/", "").await;
        assert_eq!((answer.status, &*answer.body), (503, wanted));
    }
    let answer = proxy.connect_from("127.0.0.2").await.ask("GET /", "").await;
    assert_eq!((answer.status, proxy.pool().await.requests), (200, 1));
}
