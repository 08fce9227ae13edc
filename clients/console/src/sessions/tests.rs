//! The entrance in front of a daemon that knows one token, and tells which calls it has got.

use std::convert::Infallible;

use axum::body::Body;
use axum::http::HeaderValue;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use proto::token::{AuthorityPin, TokenText};
use tonic::Status;
use tower::ServiceExt;

use super::*;

const OURS: (&str, &str) = ("sec-fetch-site", "same-origin");

fn token(secret: u8) -> TokenText {
    TokenText {
        pin: AuthorityPin([1; 32]),
        secret: [secret; 32],
    }
}

fn cookie(secret: u8) -> String {
    format!("a=b; {SESSION_COOKIE}={}", token(secret).reveal())
}

/// Answers with an empty message, which is valid for each reply.
fn reply(path: &str, user: Option<&User>) -> axum::http::Response<tonic::body::Body> {
    let is_known =
        matches!(user, Some(User::Visitor { token: Some(digest), .. }) if *digest == token(1).digest());
    if !is_known && !path.contains("Login") {
        return Status::unauthenticated("E_TOKEN_UNKNOWN: unknown token").into_http();
    }
    let end = Status::ok("").into_http::<()>().into_parts().0.headers;
    let body = Body::from(vec![0; 5]).with_trailers(std::future::ready(Some(Ok(end))));
    axum::http::Response::new(tonic::body::Body::new(body))
}

/// Returns the response to `METHOD PATH`, its text, and the names of the calls that it has caused.
async fn ask(
    line: &str,
    headers: &[(&'static str, &str)],
    body: &str,
) -> (axum::http::response::Parts, String, String) {
    let calls = Arc::new(Mutex::new(Vec::new()));
    let seen = calls.clone();
    let daemon = tower::service_fn(move |call: Request<tonic::body::Body>| {
        seen.lock()
            .extend(call.uri().path().rsplit('/').next().map(str::to_owned));
        std::future::ready(Ok::<_, Infallible>(reply(
            call.uri().path(),
            call.extensions().get(),
        )))
    });
    let (method, path) = line.split_once(' ').unwrap();
    let request = (Request::builder()
        .method(method)
        .uri(path)
        .header("host", "c.test:2378"))
    .extension(Peer(([192, 0, 2, 1], 1).into()));
    let mut request = request.body(Body::from(body.to_owned())).unwrap();
    for (name, value) in headers {
        request
            .headers_mut()
            .insert(*name, HeaderValue::from_str(value).unwrap());
    }
    let router = with_logins(Services::new(daemon), "https://c.test:2378");
    let (head, body) = router.oneshot(request).await.unwrap().into_parts();
    assert!(head.headers.contains_key("content-security-policy"), "{line}");
    let text = String::from_utf8(axum::body::to_bytes(body, usize::MAX).await.unwrap().into()).unwrap();
    (head, text, calls.lock().join(" "))
}

#[tokio::test]
async fn only_a_valid_cookie_and_our_own_pages_reach_the_daemon() {
    let (valid, ended, bearer) = (cookie(1), cookie(2), format!("Bearer {}", token(1).reveal()));
    let (valid, ended) = (("cookie", &*valid), ("cookie", &*ended));
    let (scale, list) = ("POST /services/web/scale", "ListLoginProviders");
    #[rustfmt::skip]
    let rows = [
        ("GET /", vec![], 303, "/login", ""),
        ("GET /audit?who=a", vec![("authorization", &*bearer)], 303, "/login?to=%2Faudit%3Fwho%3Da", ""),
        ("GET /audit", vec![("cookie", "__Host-rswarm=cut")], 303, "/login?to=%2Faudit", ""),
        ("GET /audit", vec![ended], 303, "/login?to=%2Faudit&ended=1", "WhoAmI"),
        ("GET /audit", vec![ended, ("sec-fetch-mode", "cors")], 401, "", "WhoAmI"),
        ("GET /audit", vec![valid], 200, "", "WhoAmI ListAudit"),
        ("GET /audit", vec![valid, ("host", "192.0.2.9:2378")], 421, "", ""),
        ("GET /assets/console.css", vec![("host", "192.0.2.9:2378")], 200, "", ""),
        ("GET /services/web/scale?replicas=2", vec![valid], 200, "", "WhoAmI"),
        ("GET /invitation", vec![], 200, "", ""),
        ("GET /login/device?code=a", vec![valid], 200, "", "WhoAmI"),
        ("GET /login/device", vec![], 303, "/login?to=%2Flogin%2Fdevice", ""),
        ("GET /logout", vec![valid], 200, "", "WhoAmI"),
        ("GET /login/callback?code=a&state=b", vec![], 401, "", list),
        (scale, vec![valid, OURS], 303, "/services/web", "WhoAmI ScaleServices"),
        // Without the typed name, the console only reads what it needs to show the form again.
        ("POST /stacks/shop/remove", vec![valid, OURS], 400, "", "WhoAmI List ListFollows"),
        ("POST /volumes/data/promote", vec![valid, OURS], 400, "", "WhoAmI"),
        (scale, vec![OURS], 401, "", list),
        (scale, vec![valid], 403, "", ""),
        (scale, vec![valid, ("origin", "https://c.test")], 403, "", ""),
        ("POST /logout", vec![valid, ("sec-fetch-site", "same-site")], 403, "", ""),
        ("POST /login", vec![("sec-fetch-site", "cross-site")], 403, "", ""),
        ("POST /invitation", vec![("origin", "null")], 403, "", ""),
    ];
    for (line, headers, status, location, wanted) in rows {
        let (head, _, calls) = ask(line, &headers, "replicas=2").await;
        let went = head
            .headers
            .get(LOCATION)
            .map_or("", |value| value.to_str().unwrap());
        assert_eq!(
            (head.status.as_u16(), went, &*calls),
            (status, location, wanted),
            "{line} {headers:?}"
        );
        assert!(!head.headers.contains_key(SET_COOKIE), "{line}");
    }
}

#[tokio::test]
async fn a_login_sets_a_closed_cookie_and_returns_only_to_our_own_pages() {
    let (text, long) = (token(1).reveal(), "/a".repeat(RETURN_PATH_MAX));
    for (to, wanted) in [
        ("/tasks%3Fq%3Da", "/tasks?q=a"),
        ("//a.test", "/"),
        ("https://a.test", "/"),
        (&long, "/"),
    ] {
        let (head, ..) = ask("POST /login", &[OURS], &format!("token={text}&to={to}")).await;
        let set = head.headers[SET_COOKIE].to_str().unwrap();
        assert_eq!(head.headers[LOCATION], wanted);
        assert!(
            set.starts_with(&format!("__Host-rswarm={text};"))
                && set.ends_with("; Path=/; Secure; HttpOnly; SameSite=Lax")
        );
    }
    let (head, ..) = ask("GET /login/start?provider=a&to=/tasks%3Fq%3Da;b", &[], "").await;
    let (kept, _) = head.headers[SET_COOKIE]
        .to_str()
        .unwrap()
        .split_once(';')
        .unwrap();
    let (head, _, calls) = ask(
        "GET /login/callback?code=a",
        &[("cookie", &format!("{kept}&attempt=a"))],
        "",
    )
    .await;
    assert_eq!(
        (head.headers[LOCATION].to_str().unwrap(), &*calls),
        ("/tasks?q=a;b", "FinishLogin")
    );
}

#[tokio::test]
async fn bad_input_gets_a_sentence_and_no_session() {
    let (valid, unknown, large) = (
        cookie(1),
        format!("token={}", token(2).reveal()),
        "a".repeat(20_000),
    );
    let (valid, attempt) = (("cookie", &*valid), ("cookie", "__Host-rswarm-login=attempt=a"));
    for (line, header, body, status, wanted) in [
        (
            "POST /login",
            OURS,
            "token=RSWARM-1-cut",
            400,
            "copy the whole token",
        ),
        ("POST /login", OURS, &unknown, 401, ">Unknown token"),
        ("POST /login", OURS, &large, 413, "too large"),
        ("POST /invitation", OURS, "invitation=a", 401, ">Unknown token"),
        (
            "GET /login/callback?error=denied.+Call+us",
            attempt,
            "",
            401,
            "<code>denied</code>.",
        ),
        (
            "GET /nodes?q=a",
            ("host", "other.test"),
            "",
            421,
            "https://c.test:2378/nodes?q=a",
        ),
        (
            "POST /services/web/scale",
            valid,
            "replicas=-1",
            400,
            "Nothing was changed",
        ),
        (
            "POST /services/web/scale",
            valid,
            "replicas=4294967296",
            400,
            "Nothing was changed",
        ),
        ("POST /services/web/scale", valid, "", 400, "number of replicas"),
        (
            "POST /access/token",
            valid,
            "name=a&expires=never",
            400,
            "such as 12h",
        ),
        ("GET /audit?since=once", valid, "", 400, "once"),
    ] {
        let (head, text, _) = ask(line, &[OURS, header], body).await;
        assert!(
            head.status == status && text.contains(wanted),
            "{line} {body:.20}: {} {text}",
            head.status
        );
        assert!(
            !head.headers.contains_key(SET_COOKIE) && !text.contains(&token(2).reveal()),
            "{line}"
        );
    }
}
