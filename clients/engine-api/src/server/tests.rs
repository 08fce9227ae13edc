//! Requests as a client sees them, without a daemon behind the API.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode, header};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tonic::service::Routes;

use super::{Daemon, Entrance, Services, answer, router};

/// Sends a request with JSON, and returns the status and the message of the answer.
async fn send(method: &str, path: &str, body: &str) -> (StatusCode, String) {
    send_as("application/json", method, path, body).await
}

/// Sends a request with a body of this media type; empty: the request does not name one.
async fn send_as(kind: &str, method: &str, path: &str, body: &str) -> (StatusCode, String) {
    let absent = || async { tonic::Status::unavailable("there is no daemon").into_http::<Body>() };
    let services = Services::new(Routes::from(Router::new().fallback(absent)));
    let mut request = Request::builder().method(method).uri(path);
    if !kind.is_empty() {
        request = request.header(header::CONTENT_TYPE, kind);
    }
    let request = request.body(Body::from(body.to_owned()));
    let answer = answer(
        router(),
        Daemon::inside(services, None),
        Entrance::Full,
        request.expect("the request is valid"),
    )
    .await;
    let response = answer.unwrap_or_else(|never| match never {});
    let status = response.status();
    let body = to_bytes(response.into_body(), 1 << 20)
        .await
        .expect("the body has an end");
    let json: Value = serde_json::from_slice(&body).unwrap_or_default();
    (status, json["message"].as_str().unwrap_or_default().to_owned())
}

#[tokio::test]
async fn a_client_can_send_its_whole_request_before_the_answer() {
    let folder = tempfile::tempdir().expect("a folder");
    let socket = folder.path().join("docker.sock");
    let listener = UnixListener::bind(&socket).expect("a socket");
    let services = Services::new(Routes::default());
    let server = super::serve(
        listener,
        services,
        Entrance::Full,
        |_, _| None,
        std::future::pending(),
    );
    let client = async {
        let mut client = UnixStream::connect(&socket).await.expect("a connection");
        let head = "GET /plugins HTTP/1.1\r\nHost: docker\r\nConnection: close\r\nContent-Length: 4\r\n\r\n";
        client.write_all(head.as_bytes()).await.expect("sent");
        let mut answer = String::new();
        let early = tokio::time::timeout(Duration::from_millis(100), client.read_to_string(&mut answer));
        assert!(early.await.is_err(), "answered too early: {answer}");
        client.write_all(b"null").await.expect("sent");
        client.read_to_string(&mut answer).await.expect("an answer");
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    };
    tokio::select! {
        ended = server => panic!("the server ended: {ended:?}"),
        () = client => {}
    }
}

#[tokio::test]
async fn a_request_beyond_a_limit_is_told_the_limit() {
    let (large, deep) = (" ".repeat(super::BODY_MAX + 1), "[".repeat(128));
    let in_string = format!(r#"["\"{deep}""#);
    for path in ["/services/create", "/commit?container=web"] {
        for (body, status, part) in [
            (&large, StatusCode::PAYLOAD_TOO_LARGE, "more than 8388608 bytes"),
            (&deep, StatusCode::BAD_REQUEST, "more than 127 levels"),
            (&in_string, StatusCode::BAD_REQUEST, "at line 1"),
        ] {
            let (got, message) = send("POST", path, body).await;
            assert!(got == status && message.contains(part), "{path}: {got} {message}");
        }
    }
}

/// Requests with a mistake: method, path, body, and a part of the message.
const WRONG: &[(&str, &str, &str, &str)] = &[
    (
        "POST",
        "/containers/create?name=a",
        "{}",
        "Invalid container name (a)",
    ),
    (
        "POST",
        "/containers/create?platform=windows/arm",
        "{}",
        "the platform windows/arm",
    ),
    (
        "POST",
        "/v1.43/containers/create",
        r#"{"HostConfig":{"Runtime":"runsc"}}"#,
        "Runtime \"runsc\" is not valid",
    ),
    (
        "POST",
        "/containers/web/stop?t=soon",
        "",
        "invalid value 'soon' of t",
    ),
    ("POST", "/containers/web/start?checkpoint=a", "", "checkpoint"),
    (
        "POST",
        "/containers/web/rename",
        "",
        "new name of the container is missing",
    ),
    (
        "POST",
        "/containers/web/rename?name=a%20b",
        "",
        "Invalid container name (a b)",
    ),
    ("DELETE", "/containers/web?link=1", "", "removal of a link"),
    (
        "POST",
        "/containers/prune?filters={\"name\":[\"a\"]}",
        "",
        "invalid filter 'name'",
    ),
    (
        "POST",
        "/volumes/prune?filters={\"until\":[\"1h\"]}",
        "",
        "invalid filter 'until'",
    ),
    ("POST", "/build/prune?keep-storage=5", "", "keep-storage"),
    (
        "GET",
        "/containers/json?limit=x",
        "",
        "invalid value 'x' of limit",
    ),
    (
        "GET",
        "/system/df?type=network",
        "",
        "unknown object type: network",
    ),
    (
        "POST",
        "/networks/create",
        r#"{"Name":"lan","Driver":"macvlan"}"#,
        "the driver macvlan is not supported",
    ),
    (
        "POST",
        "/swarm/init",
        r#"{"Spec":{"Labels":{"a":"b"}}}"#,
        "a change of Labels",
    ),
    (
        "POST",
        "/swarm/update?version=1",
        r#"{"Labels":{"a":"b"}}"#,
        "a change of Labels",
    ),
];

#[tokio::test]
async fn wrong_requests_are_refused_before_the_daemon_sees_them() {
    for (method, path, body, message) in WRONG {
        let path = path.replace('"', "%22").replace('{', "%7B").replace('}', "%7D");
        let (status, found) = send(method, &path, body).await;
        assert!(found.contains(message), "{method} {path}: {found}");
        assert_eq!(status, StatusCode::BAD_REQUEST, "{method} {path}");
    }
}

#[tokio::test]
async fn requests_that_cannot_be_read_get_a_message() {
    const JSON: &str = "application/json";
    let create = "/containers/create";
    for (kind, method, path, body, message) in [
        (JSON, "POST", create, "{", "invalid JSON"),
        (JSON, "POST", create, "{} x", "invalid JSON"),
        (JSON, "POST", create, "", "needs a body"),
        ("", "POST", create, "{}", "Content-Type"),
        ("text/plain", "POST", create, "{}", "Content-Type"),
        // This one is read, and then refused for its content.
        (
            "Application/JSON; charset=utf-8",
            "POST",
            create,
            r#"{"HostConfig":{"Runtime":"runsc"}}"#,
            "Runtime",
        ),
        ("", "GET", "/containers/%ff/json", "", "UTF-8"),
    ] {
        let (status, found) = send_as(kind, method, path, body).await;
        assert!(found.contains(message), "{kind} {path} {body}: {found}");
        assert_eq!(status, StatusCode::BAD_REQUEST, "{kind} {path} {body}");
    }
}

#[tokio::test]
async fn other_requests_need_the_daemon() {
    for (method, path, body) in [
        ("GET", "/containers/json?all=1", ""),
        ("GET", "/containers/json?limit=-1", ""),
        ("POST", "/containers/create?name=web", r#"{"Image":"nginx"}"#),
        ("GET", "/v1.24/containers/web/json", ""),
        ("POST", "/containers/web/start", ""),
        ("POST", "/containers/web/update", "{}"),
        ("DELETE", "/containers/web?force=1&v=1", ""),
        ("POST", "/networks/create", r#"{"Name":"lan"}"#),
        ("POST", "/networks/lan/connect", r#"{"Container":"web"}"#),
        ("POST", "/networks/prune", ""),
        ("DELETE", "/volumes/data", ""),
        ("GET", "/system/df", ""),
        (
            "POST",
            "/swarm/init",
            r#"{"DataPathPort":4789,"Spec":{"Labels":{}}}"#,
        ),
    ] {
        let (status, message) = send(method, path, body).await;
        assert_eq!(
            status,
            StatusCode::SERVICE_UNAVAILABLE,
            "{method} {path}: {message}"
        );
    }
    let (status, _) = send("POST", "/containers/web/checkpoints", "{}").await;
    assert_eq!(status, StatusCode::NOT_IMPLEMENTED);
}

#[tokio::test]
async fn only_images_have_names_with_slashes() {
    let described = ["containers", "plugins"].map(|kind| format!("/{kind}/shop/web:1/json"));
    let others = [
        "networks", "volumes", "services", "tasks", "nodes", "secrets", "configs",
    ];
    for path in described
        .into_iter()
        .chain(others.map(|kind| format!("/{kind}/shop/web:1")))
    {
        let (status, message) = send("GET", &path, "").await;
        assert_eq!(status, StatusCode::NOT_FOUND, "{path}");
        assert!(message.ends_with(": shop/web:1"), "{message}");
    }
}

#[tokio::test]
async fn an_unknown_driver_of_networks_is_not_found() {
    let body = r#"{"Name":"lan","Driver":"weave"}"#;
    let (status, message) = send("POST", "/networks/create", body).await;
    assert_eq!(status, StatusCode::NOT_FOUND);
    assert!(message.contains("the driver weave is not supported"), "{message}");
}

/// A manager without a quorum: it answers with an empty message if the call accepts an old state.
async fn without_quorum(call: Request<Body>) -> axum::response::Response {
    if !call.headers().contains_key(proto::status::ACCEPT_OLD) {
        return tonic::Status::unavailable("no quorum").into_http();
    }
    let mut trailers = axum::http::HeaderMap::new();
    trailers.insert("grpc-status", 0.into());
    let trailers = std::future::ready(Some(Ok(trailers)));
    let body = http_body_util::BodyExt::with_trailers(Body::from(vec![0; 5]), trailers);
    let reply = axum::response::Response::builder().header(proto::status::OLD, "it is \"old\"");
    reply.body(Body::new(body)).expect("the reply is valid")
}

#[tokio::test]
async fn without_a_quorum_lists_are_marked_as_old_and_changes_are_refused() {
    let marked = (200, Some("110 rswarm \"it is 'old'\""));
    for (method, path, expected) in [
        ("GET", "/v1.24/services", marked),
        ("GET", "/tasks", marked),
        ("GET", "/services?by=docker", (503, None)),
        ("GET", "/secrets", marked),
        ("GET", "/plugins", (200, None)),
        ("GET", "/swarm", (503, None)),
        ("GET", "/services/web/logs?stdout=1", (503, None)),
        ("DELETE", "/services/web", (503, None)),
    ] {
        let services = Services::new(Routes::from(Router::new().fallback(without_quorum)));
        let client = if path.ends_with("docker") {
            "Docker-Client/28.5.2 (linux)"
        } else {
            "Traefik"
        };
        let request = Request::builder().method(method).uri(path);
        let request = request.header(header::USER_AGENT, client).body(Body::empty());
        let (daemon, request) = (
            Daemon::inside(services, None),
            request.expect("the request is valid"),
        );
        let Ok(response) = answer(router(), daemon, Entrance::Full, request).await;
        let warning = response.headers().get(header::WARNING);
        let warning = warning.and_then(|value| value.to_str().ok());
        assert_eq!((response.status().as_u16(), warning), expected, "{method} {path}");
    }
}

#[tokio::test]
async fn a_viewer_is_refused_before_an_endpoint_works_or_answers() {
    for (method, path) in [
        ("POST", "/containers/create"),
        ("POST", "/build"),
        ("POST", "/grpc"),
        ("POST", "/session"),
        ("DELETE", "/services/x"),
        ("GET", "/containers/web/attach/ws"),
        ("GET", "/services/web/logs"),
        ("GET", "/tasks/x/logs"),
    ] {
        let daemon = Daemon::inside(Services::new(Routes::default()), None);
        let request = Request::builder().method(method).uri(path).body(Body::empty());
        let Ok(response) = answer(router(), daemon, Entrance::ReadOnly, request.unwrap()).await;
        assert_eq!(response.status(), StatusCode::FORBIDDEN, "{method} {path}");
    }
}
