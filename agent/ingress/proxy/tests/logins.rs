//! Basic and forward logins.

use std::sync::atomic::Ordering::SeqCst;

use base64::Engine;
use ingress_core::{Pool, ProxyLogin, ProxyRoute};
use ingress_proxy::ProxyLimits;

use crate::setup::*;

fn basic(user_and_password: &str) -> String {
    format!(
        "authorization: Basic {}\r\n",
        base64::engine::general_purpose::STANDARD.encode(user_and_password)
    )
}

#[tokio::test]
async fn only_the_right_password_passes_and_a_changed_list_applies_at_once() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::start(&backend.specs()).await;
    let hash = bcrypt::hash_with_salt("se:cret", 4, [7; 16])
        .unwrap()
        .format_for_version(bcrypt::Version::TwoY);
    let bob = "bob:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=";
    proxy
        .edit_route(|route| {
            route.login = Some(ProxyLogin::Basic {
                users: format!("ann:{hash}\n{bob}"),
            })
        })
        .await;
    for (header, status) in [
        (String::new(), 401),
        (basic("ann:se:cret"), 200),
        (basic("ann:se:cret"), 200),
        (basic("ann:password"), 401),
        (basic("eve:se:cret"), 401),
        (basic("bob:password"), 200),
        (basic("bob:"), 401),
        ("authorization: Basic !\r\n".into(), 401),
    ] {
        let answer = proxy.get("/", &header).await;
        assert_eq!(
            (answer.status, field(&answer.head, "www-authenticate").is_some()),
            (status, status == 401),
            "{header}"
        );
    }
    proxy
        .edit_route(|route| route.login = Some(ProxyLogin::Basic { users: bob.into() }))
        .await;
    assert_eq!(proxy.get("/", &basic("ann:se:cret")).await.status, 401);

    let unusable = proxy
        .edit_route(|route| {
            route.login = Some(ProxyLogin::Basic {
                users: "bob:plain".into(),
            })
        })
        .await;
    assert_eq!(
        (
            &*unusable[0].name,
            proxy.get("/", &basic("bob:plain")).await.status
        ),
        ("a.test", 500)
    );
    assert_eq!(backend.requests.load(SeqCst), 3);
}

#[tokio::test]
async fn no_spelling_of_a_path_gets_around_its_login() {
    let backend = TestBackend::start("a").await;
    let mut proxy = TestProxy::start(&backend.specs()).await;
    proxy
        .edit(|table| {
            let routes = table.hosts.get_mut("a.test").unwrap();
            routes.push(ProxyRoute {
                id: "admin".into(),
                path: "/admin".into(),
                login: Some(ProxyLogin::Basic {
                    users: "bob:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=".into(),
                }),
                ..routes[0].clone()
            });
        })
        .await;
    for (path, status) in [
        ("/admin/users", 401),
        ("/%61dmin", 401),
        ("/admin/köln?ö", 401),
        ("/ADMIN/users", 400),
        ("/admin;x/users", 400),
        ("/;x/admin", 400),
        ("/admin%2Fusers", 400),
        ("/%2fadmin", 400),
        ("/.%2Fadmin", 400),
        ("/admin%5Cusers", 400),
        ("/administration", 200),
        ("/files/a%2Fadmin", 200),
    ] {
        assert_eq!(proxy.get(path, "").await.status, status, "{path}");
    }
}

#[tokio::test]
async fn a_login_server_admits_or_answers_and_only_it_sets_its_headers() {
    let (backend, server) = (TestBackend::start("a").await, RawBackend::start("login").await);
    let mut proxy = TestProxy::with(1, Default::default(), &backend.specs()).await;
    let login = ProxyLogin::Forward {
        pool: "login".into(),
        authority: "login:9091".into(),
        path: "/verify?a".into(),
        copy_headers: vec!["Remote-User".into(), "Remote-Groups".into()],
    };
    proxy.edit_route(|route| route.login = Some(login)).await;
    assert_eq!(proxy.get("/", "").await.status, 503);
    let pool = Pool {
        backends: vec![server.1.clone()],
        ..Pool::default()
    };
    proxy
        .edit(|table| drop(table.pools.insert("login".into(), pool)))
        .await;

    proxy
        .edit(|table| table.options.trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()])
        .await;
    let forged = "x-forwarded-host: open.test\r\nremote-user: root\r\nremote-groups: admin\r\nx-forwarded-uri: /public\r\n\
                  x-original-url: https://open.test/\r\ncookie: s=1\r\ncontent-length: 2\r\n";
    let mut client = proxy.begin("POST /x/../p?q", forged).await;
    client.send("hi").await;
    let (mut connection, question) = server.next().await;
    assert!(question.starts_with("GET /verify?a HTTP/1.1"), "{question}");
    let names = [
        "host",
        "x-forwarded-method",
        "x-forwarded-host",
        "x-forwarded-uri",
        "cookie",
        "remote-user",
        "content-length",
        "x-original-url",
    ];
    assert_eq!(
        names.map(|name| field(&question, name).unwrap_or("")),
        ["login:9091", "POST", "a.test", "/p?q", "s=1", "", "", ""]
    );
    connection
        .send("HTTP/1.1 200 OK\r\nremote-user: ann\r\nx-other: 1\r\nset-cookie: s=2\r\ncontent-length: 2\r\n\r\nok")
        .await;
    let answer = client.answer().await;
    assert_eq!(field(&answer.head, "set-cookie"), Some("s=2"));
    let seen = answer.body;
    assert_eq!(
        ["remote-user", "remote-groups", "x-other", "body"].map(|name| field(&seen, name)),
        [Some("ann"), None, None, Some("hi")]
    );

    client.send(&head("GET /köln?ö", "")).await;
    let question = connection.read_until("\r\n\r\n").await;
    assert_eq!(field(&question, "x-forwarded-uri"), Some("/köln?ö"));
    connection
        .send("HTTP/1.1 302 Found\r\nlocation: https://login.test/?rd=köln\r\ncontent-length: 2\r\n\r\ngo")
        .await;
    let answer = client.answer().await;
    assert_eq!(
        (answer.status, field(&answer.head, "location"), &*answer.body),
        (302, Some("https://login.test/?rd=köln"), "go")
    );
    assert_eq!(backend.requests.load(SeqCst), 1);
}

/// Returns a proxy whose pool `web` is empty, and is also the login server of its route.
async fn with_new_login_server(limits: ProxyLimits) -> TestProxy {
    let mut proxy = TestProxy::with(1, limits, &[]).await;
    let login = ProxyLogin::Forward {
        pool: "web".into(),
        authority: "login".into(),
        path: "/".into(),
        copy_headers: Vec::new(),
    };
    proxy.edit_route(|route| route.login = Some(login)).await;
    proxy
}

#[tokio::test]
async fn a_request_waits_until_a_new_login_server_has_a_task_that_listens() {
    let mut proxy = with_new_login_server(ProxyLimits::default()).await;
    let mut client = proxy.begin("GET /", "").await;
    eventually("the pool is asked", async || proxy.pool().await.requests > 0).await;
    let (starting, port) = refusing("login");
    proxy.edit_pool(|pool| pool.backends = vec![starting]).await;
    eventually("a connection fails", async || proxy.pool().await.old.errors > 0).await;
    let listener = port.listen(1).unwrap();
    let mut server = RawClient(soon(listener.accept()).await.unwrap().0);
    server.read_until("\r\n\r\n").await;
    server
        .send("HTTP/1.1 302 Found\r\ncontent-length: 0\r\n\r\n")
        .await;
    assert_eq!(client.answer().await.status, 302);

    proxy.edit_pool(|pool| pool.backends.clear()).await;
    assert_eq!(
        proxy.get("/", "").await.status,
        503,
        "a stopped server holds no request"
    );
}

#[tokio::test]
async fn the_wait_for_a_login_server_ends() {
    let limits = ProxyLimits {
        waiting: SHORT,
        ..Default::default()
    };
    let mut proxy = with_new_login_server(limits).await;
    assert_eq!(proxy.get("/", "").await.status, 503);
    let (dead, _port) = refusing("login");
    proxy.edit_pool(|pool| pool.backends = vec![dead]).await;
    assert_eq!(proxy.get("/", "").await.status, 502);
}
