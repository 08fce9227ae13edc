//! The PROXY protocol, the certificates of clients without a known name, and the health path.

use ingress_proxy::ProxyLimits;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::setup::*;
use crate::tls::{certificate, connect, connector, presented};

const CLAIM: &str = "x-forwarded-for: 192.0.2.1\r\n";

fn line(client: &str) -> String {
    format!("PROXY TCP4 {client} 203.0.113.9 4096 443\r\n")
}

async fn behind_balancer(limits: ProxyLimits) -> TestProxy {
    let mut proxy = TestProxy::with(2, limits, &TestBackend::start("a").await.specs()).await;
    proxy
        .edit(|table| table.options.proxy_protocol = vec!["127.0.0.1/32".parse().unwrap()])
        .await;
    proxy
}

/// Sends a request in one piece with the bytes before it.
async fn after(proxy: &TestProxy, start: &[u8], headers: &str) -> RawClient {
    let mut client = proxy.connect().await;
    client
        .0
        .write_all(&[start, head("GET /", headers).as_bytes()].concat())
        .await
        .unwrap();
    client
}

#[tokio::test]
async fn only_the_header_of_a_balancer_names_its_client() {
    let mut proxy = behind_balancer(ProxyLimits::default()).await;
    proxy
        .edit_route(|route| route.allow = vec!["192.0.2.1/32".parse().unwrap()])
        .await;
    let trusted = ["127.0.0.1/32", "198.51.100.1/32"].map(|net| net.parse().unwrap());
    proxy
        .edit(|table| table.options.trusted_proxies = Vec::from(trusted))
        .await;
    let mut long = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x04\x00\xc0\x00\x02\x01".to_vec();
    long.resize(16 + 1024, 0);
    for (start, headers, status) in [
        (line("192.0.2.1").into_bytes(), "", 200),
        (long, "", 200),
        (line("192.0.2.2").into_bytes(), CLAIM, 403),
        (line("198.51.100.1").into_bytes(), CLAIM, 200),
        (b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0".to_vec(), CLAIM, 403),
    ] {
        let answer = after(&proxy, &start, headers).await.answer().await;
        let wanted = (status, (status == 200).then_some("192.0.2.1"));
        assert_eq!(
            (answer.status, field(&answer.body, "x-real-ip")),
            wanted,
            "{}",
            start.escape_ascii()
        );
    }
    let lines = proxy.control.access_log(0).await.unwrap().lines;
    assert!(lines.iter().any(|line| line.client == "192.0.2.2".parse().ok()));
    assert_eq!(after(&proxy, b"", CLAIM).await.rest().await, "");
    let mut stranger = proxy.connect_from("127.0.0.2").await;
    stranger.send(&(line("192.0.2.1") + &head("GET /", ""))).await;
    assert_eq!(stranger.answer().await.status, 400);
}

#[tokio::test]
async fn a_balancer_may_end_tls() {
    let mut proxy = behind_balancer(ProxyLimits::default()).await;
    proxy.edit_route(|route| route.https_only = true).await;
    let binary = |port: &[u8]| {
        [
            b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x01\xc0\0\x02\x02\x01\xbb",
            port,
        ]
        .concat()
    };
    for (start, wanted) in [
        (line("192.0.2.1").into_bytes(), (200, Some("https"))),
        (line("192.0.2.1").replace("443", "80").into_bytes(), (308, None)),
        (binary(b"\x01\xbb"), (200, Some("https"))),
        (binary(b"\0\x50"), (308, None)),
    ] {
        let answer = after(&proxy, &start, "").await.answer().await;
        assert_eq!((answer.status, field(&answer.body, "x-forwarded-proto")), wanted);
    }
}

#[tokio::test]
async fn the_bound_of_an_address_counts_clients_and_a_header_has_a_deadline() {
    let proxy = behind_balancer(ProxyLimits {
        per_address: 1,
        head: SHORT * 3,
        ..Default::default()
    })
    .await;
    let mut open = Vec::new();
    for address in ["192.0.2.1", "192.0.2.2"] {
        let mut client = after(&proxy, line(address).as_bytes(), "").await;
        assert_eq!(client.answer().await.status, 200);
        open.push(client);
    }
    assert_eq!(
        after(&proxy, line("192.0.2.1").as_bytes(), "").await.rest().await,
        ""
    );
    let mut slow = proxy.connect().await;
    slow.send("PROXY TCP4").await;
    assert_eq!(slow.rest().await, "");
}

#[tokio::test]
async fn a_container_of_the_machine_has_the_address_that_it_calls() {
    let mut proxy = TestProxy::start(&TestBackend::start("a").await.specs()).await;
    proxy
        .edit(|table| table.options.container_sources = vec![[127, 0, 0, 2].into()])
        .await;
    for (trusted, from, wanted) in [
        ("127.0.0.9/32", "127.0.0.2", "127.0.0.1"),
        ("127.0.0.9/32", "127.0.0.3", "127.0.0.3"),
        ("127.0.0.2/32", "127.0.0.2", "192.0.2.1"),
    ] {
        proxy
            .edit(|table| table.options.trusted_proxies = vec![trusted.parse().unwrap()])
            .await;
        let seen = proxy.connect_from(from).await.ask("GET /", CLAIM).await.body;
        assert_eq!(field(&seen, "x-real-ip"), Some(wanted), "{trusted} {from}");
    }
    let (floating, own) = ([127, 0, 0, 1].into(), [127, 0, 0, 7].into());
    proxy
        .edit(|table| {
            (table.options.floating_caller, table.options.trusted_proxies) =
                (Some((floating, own)), Vec::new())
        })
        .await;
    for from in ["127.0.0.1", "127.0.0.2"] {
        let seen = proxy.connect_from(from).await.ask("GET /", CLAIM).await.body;
        assert_eq!(
            field(&seen, "x-real-ip"),
            Some("127.0.0.7"),
            "{from} calls the floating address"
        );
    }
}

#[tokio::test]
async fn a_trusted_proxy_that_names_no_client_is_counted() {
    let mut proxy = TestProxy::start(&[]).await;
    proxy.get("/", "").await;
    proxy
        .edit(|table| table.options.trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()])
        .await;
    proxy.get("/", CLAIM).await;
    proxy.get("/", "").await;
    assert_eq!(
        proxy.control.counters().await.unwrap().routes["a.test"].unnamed,
        1
    );
}

#[tokio::test]
async fn a_client_without_a_name_gets_the_best_certificate_for_its_address() {
    let mut proxy = TestProxy::start(&[]).await;
    let mut all = Vec::new();
    for name in ["*", "203.0.113.9", "", "127.0.0.1"] {
        let (pem, shown) = certificate();
        proxy
            .edit(|table| drop(table.certificates.insert(name.into(), pem)))
            .await;
        assert_eq!(presented(&proxy, "h2", "127.0.0.1").await, shown, "{name}");
        all.push(shown);
    }
    assert_eq!(presented(&proxy, "h2", "b.test").await, all[0]);
    proxy.edit(|table| drop(table.certificates.remove("*"))).await;
    assert_eq!(presented(&proxy, "h2", "b.test").await, all[2]);

    proxy
        .edit(|table| table.options.proxy_protocol = vec!["127.0.0.1/32".parse().unwrap()])
        .await;
    let mut client = RawClient(TcpStream::connect(proxy.https).await.unwrap());
    client.send(&line("192.0.2.1")).await;
    let stream = soon(connector("h2").connect("127.0.0.1".try_into().unwrap(), client.0))
        .await
        .unwrap();
    assert_eq!(
        stream
            .get_ref()
            .1
            .peer_certificates()
            .map(|chain| chain[0].to_vec()),
        all[1]
    );
}

#[tokio::test]
async fn the_health_path_needs_no_host_route_or_certificate() {
    let mut proxy = TestProxy::start(&[]).await;
    proxy.edit_route(|route| route.https_only = true).await;
    proxy
        .edit(|table| table.options.health_path = Some("/up".into()))
        .await;
    assert_eq!(proxy.get("/up/x", "").await.status, 308);
    assert_eq!(proxy.get("/up?x", "").await.status, 200);
    proxy.edit(|table| table.hosts.clear()).await;
    let mut plain = proxy.connect().await;
    plain.send("OPTIONS /up HTTP/1.0\r\n\r\n").await;
    assert_eq!(plain.answer().await.status, 200);
    let mut secure = RawClient(
        connect(&proxy, &connector("http/1.1"), "127.0.0.1")
            .await
            .unwrap(),
    );
    assert_eq!(secure.ask("GET /up", "").await.status, 200);
    proxy
        .edit(|table| table.options.unfit_because = Some("drained".into()))
        .await;
    assert_eq!(secure.ask("GET /up", "").await.status, 503);
    assert_eq!(proxy.control.access_log(0).await.unwrap().lines.len(), 1);
}

#[tokio::test]
async fn the_health_path_fails_while_the_daemon_is_away_and_a_route_reaches_no_task() {
    let limits = ProxyLimits {
        daemon_silence: SHORT,
        ..ProxyLimits::default()
    };
    let (gone, socket) = refusing("a");
    let mut proxy = TestProxy::with(2, limits, &[gone]).await;
    proxy
        .edit(|table| table.options.health_path = Some("/up".into()))
        .await;
    let health_is = async |status| proxy.get("/up", "").await.status == status;
    assert_eq!(proxy.get("/", "").await.status, 502);
    eventually("the path fails", async || health_is(503).await).await;
    let other = ingress_proxy::Control::connect(&proxy.path).await.unwrap();
    other.hello().await.unwrap();
    assert!(health_is(503).await, "only the sender of the table counts");
    proxy.control.hello().await.unwrap();
    assert!(health_is(200).await, "the daemon is back");
    eventually("the path fails again", async || health_is(503).await).await;
    let _listener = socket.listen(8).unwrap();
    eventually("the task is back", async || health_is(200).await).await;
}
