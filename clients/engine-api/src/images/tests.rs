//! Requests about images. Each test decides how the daemon answers the calls.

use std::io;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, Request, Response, StatusCode};
use axum::routing::post;
use axum::{Extension, Router};
use futures::stream;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use prost::Message;
use proto::host::layer_progress::State;
use proto::host::{ImageEvent, LayerProgress};
use tokio::sync::mpsc;
use tonic::Code;
use tower::ServiceExt;

use crate::daemon::{Daemon, Services};

/// Time after which a test gives up.
const PATIENCE: Duration = Duration::from_secs(20);

/// The answer to a call: messages, and then its status.
fn reply(events: &[ImageEvent], code: Code, message: &str) -> Response<Body> {
    let mut pieces = Vec::new();
    for event in events {
        let length = u32::try_from(event.encoded_len()).unwrap();
        pieces.extend([&[0][..], &length.to_be_bytes(), &event.encode_to_vec()].concat());
    }
    let status = i32::from(code).to_string();
    let trailers = HeaderMap::from_iter([
        ("grpc-status".parse().unwrap(), status.parse().unwrap()),
        (
            "grpc-message".parse().unwrap(),
            message.replace(' ', "%20").parse().unwrap(),
        ),
    ]);
    let frames = [
        http_body::Frame::data(Bytes::from(pieces)),
        http_body::Frame::trailers(trailers),
    ];
    let body = StreamBody::new(stream::iter(frames.map(Ok::<_, io::Error>)));
    Response::builder()
        .header("content-type", "application/grpc")
        .body(Body::new(UnsyncBoxBody::new(body)))
        .unwrap()
}

/// Sends a request to this API. `daemon` answers its calls.
async fn ask(daemon: Router, request: Request<Body>) -> (StatusCode, String) {
    let services = Services::new(tonic::service::Routes::from(daemon));
    let answer = async {
        let api = super::routes()
            .merge(crate::buildkit::routes())
            .layer(Extension(Daemon::inside(services, None)));
        let answer = api.oneshot(request).await.unwrap();
        let status = answer.status();
        let body = to_bytes(answer.into_body(), 1 << 20).await.unwrap();
        (status, String::from_utf8(body.into()).unwrap())
    };
    tokio::time::timeout(PATIENCE, answer).await.expect("no answer")
}

fn line(status: &str) -> ImageEvent {
    ImageEvent {
        status: status.into(),
        ..ImageEvent::default()
    }
}

#[tokio::test]
async fn an_error_is_an_http_status_until_the_pull_has_begun() {
    let layer = ImageEvent {
        layer: Some(LayerProgress {
            digest: "sha256:0123456789abcdef".into(),
            state: State::Exists.into(),
            ..LayerProgress::default()
        }),
        ..ImageEvent::default()
    };
    let begun = line("1: Pulling from library/busybox");
    let first = "{\"id\":\"1\",\"status\":\"Pulling from library/busybox\"}\r\n";
    let second = "{\"id\":\"0123456789ab\",\"progressDetail\":{},\"status\":\"Already exists\"}\r\n";
    for (events, code, status, body) in [
        (
            vec![begun.clone()],
            Code::NotFound,
            404,
            "{\"message\":\"no tag 1\"}".to_owned(),
        ),
        (
            vec![begun.clone()],
            Code::Unavailable,
            500,
            "{\"message\":\"no tag 1\"}".to_owned(),
        ),
        (
            vec![begun.clone(), layer.clone()],
            Code::Internal,
            200,
            format!(
                "{first}{second}{{\"error\":\"no tag 1\",\"errorDetail\":{{\"message\":\"no tag 1\"}}}}\r\n"
            ),
        ),
        (
            vec![begun, layer, line("Status: done")],
            Code::Ok,
            200,
            format!("{first}{second}{{\"status\":\"Status: done\"}}\r\n"),
        ),
    ] {
        let pull = move || async move { reply(&events, code, "no tag 1") };
        let daemon = Router::new().route("/rswarm.host.Host/PullImage", post(pull));
        let request = Request::post("/images/create?fromImage=busybox&tag=1");
        let answer = ask(daemon, request.body(Body::empty()).unwrap()).await;
        assert_eq!(answer, (StatusCode::from_u16(status).unwrap(), body), "{code:?}");
    }
}

/// The daemon must not build from a part of the files.
#[tokio::test]
async fn a_body_that_breaks_off_does_not_look_complete() {
    for is_whole in [true, false] {
        let (sender, mut received) = mpsc::channel(1);
        let build = move |body: Body| async move {
            let body = body.collect().await;
            let bytes = body.map(|b| b.to_bytes().ends_with(b"context")).ok();
            sender.send(bytes).await.unwrap();
            match bytes {
                Some(_) => reply(&[line("done")], Code::Ok, ""),
                None => reply(&[], Code::Cancelled, "the body broke off"),
            }
        };
        let daemon = Router::new().route("/rswarm.host.Host/BuildImage", post(build));
        let end = (!is_whole).then(|| Err(io::Error::other("the client is gone")));
        let pieces = [Ok(Bytes::from_static(b"context"))].into_iter().chain(end);
        let request = Request::post("/build").body(Body::from_stream(stream::iter(pieces)));
        let (status, _) = ask(daemon, request.unwrap()).await;
        assert_eq!(status.is_success(), is_whole);
        assert_eq!(received.recv().await, Some(is_whole.then_some(true)));
    }
}

#[tokio::test]
async fn paths_lead_to_their_endpoints() {
    let called = |name: &'static str| post(move || async move { reply(&[], Code::NotFound, name) });
    let daemon = [
        "InspectImage",
        "ImageHistory",
        "SaveImages",
        "TagImage",
        "PushImage",
        "RemoveImages",
    ]
    .into_iter()
    .fold(Router::new(), |router, name| {
        router.route(&format!("/rswarm.host.Host/{name}"), called(name))
    });
    for (method, path, status, message) in [
        (
            "GET",
            "/images/r.io:5000/a/b:1/json",
            404,
            "No such image: r.io:5000/a/b:1",
        ),
        (
            "GET",
            "/images/a%40sha256:00/history",
            404,
            "No such image: a@sha256:00",
        ),
        ("GET", "/images/a/json/get", 404, "No such image: a/json"),
        ("GET", "/images/get?names=a&names=b", 404, "No such image: a, b"),
        ("POST", "/images/a/b/tag?repo=c", 404, "No such image: a/b"),
        ("POST", "/images/a/b/tag", 400, "repo"),
        ("POST", "/images/a/push?tag=1", 404, "PushImage"),
        ("DELETE", "/images/a/b", 404, "No such image: a/b"),
        ("DELETE", "/images/json", 404, "No such image: json"),
        ("GET", "/images/a/b", 501, "GET /images/a/b"),
        ("GET", "/images/search?term=a&limit=x", 400, "invalid limit 'x'"),
        ("POST", "/images/a", 501, "POST /images/a"),
        ("POST", "/images/create", 400, "fromImage"),
        (
            "POST",
            "/images/create?fromSrc=http://a.invalid/b.tar",
            400,
            "fromSrc",
        ),
        ("POST", "/build?remote=a", 400, "build context a,"),
        ("POST", "/commit", 400, "container"),
    ] {
        let request = Request::builder().method(method).uri(path).body(Body::empty());
        let (found, body) = ask(daemon.clone(), request.unwrap()).await;
        assert_eq!(found, status, "{method} {path}: {body}");
        assert!(body.contains(message), "{method} {path}: {body}");
    }
}
