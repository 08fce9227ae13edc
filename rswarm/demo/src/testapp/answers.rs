//! The answers of the test application to HTTP/1.1, HTTP/2 and gRPC requests.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;

use super::{Args, web_socket};

/// The method of `echo.proto`.
const GRPC_METHOD: &str = "/testapp.Echo/Say";
/// The cookie that `/login` accepts; its value is the name of the user.
const LOGIN_COOKIE: &str = "user=";

pub(super) type Answer = Response<BoxBody<Bytes, hyper::Error>>;

/// Counts requests, to spread the errors of `--error-percent` evenly.
static REQUESTS: AtomicU64 = AtomicU64::new(0);

fn text(status: StatusCode, body: impl Into<Bytes>) -> Answer {
    let mut answer = Response::new(Full::new(body.into()).map_err(|never| match never {}).boxed());
    *answer.status_mut() = status;
    answer
}

fn typed(mut answer: Answer, content_type: &'static str) -> Answer {
    (answer.headers_mut()).insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    answer
}

/// Whether request `number`, counted from 0, fails.
fn fails(number: u64, percent: u8) -> bool {
    (number + 1) * u64::from(percent) / 100 > number * u64::from(percent) / 100
}

/// Answers one request.
pub(super) async fn respond(request: Request<Incoming>, client: IpAddr, args: &Args) -> Answer {
    let query = request.uri().query().unwrap_or_default();
    let query: BTreeMap<String, String> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
    let number = |name: &str| query.get(name).and_then(|value| value.parse::<u16>().ok());
    match (request.uri().path(), query.get("path")) {
        ("/healthz", _) if args.unhealthy => return text(StatusCode::SERVICE_UNAVAILABLE, "unhealthy"),
        ("/healthz", _) => return text(StatusCode::OK, "ok"),
        ("/login", _) => return login(request.headers()),
        ("/file", Some(path)) => return file(path),
        _ => {}
    }
    if let ("/entries", Some(path)) = (request.uri().path(), &args.entries) {
        return query
            .get("text")
            .map_or_else(|| file(path), |entry| add_entry(path, entry));
    }
    let delay = number("delay_ms").unwrap_or(args.delay_ms);
    if delay > 0 {
        tokio::time::sleep(Duration::from_millis(delay.into())).await;
    }
    let has_failed = fails(REQUESTS.fetch_add(1, Ordering::Relaxed), args.error_percent);
    if request.uri().path() == GRPC_METHOD {
        return echo_messages(request.into_body(), has_failed);
    }
    if request.headers().contains_key(header::SEC_WEBSOCKET_KEY) {
        return web_socket::accept(request).map(|()| BoxBody::default());
    }
    let status = match number("status").and_then(|code| StatusCode::from_u16(code).ok()) {
        Some(status) => status,
        None if has_failed => StatusCode::INTERNAL_SERVER_ERROR,
        None => StatusCode::OK,
    };
    typed(
        text(status, describe(request, client, args).await),
        "application/json",
    )
}

/// Describes the application and the request that it got, as JSON.
async fn describe(request: Request<Incoming>, client: IpAddr, args: &Args) -> String {
    let (head, mut body) = request.into_parts();
    let mut body_bytes = 0;
    while let Some(Ok(frame)) = body.frame().await {
        body_bytes += frame.data_ref().map_or(0, Bytes::len);
    }
    let joined = |name| {
        let values = head.headers.get_all(name).iter();
        let values: Vec<_> = values
            .map(|value| String::from_utf8_lossy(value.as_bytes()))
            .collect();
        values.join(", ")
    };
    let headers: BTreeMap<_, _> = head
        .headers
        .keys()
        .map(|name| (name.as_str(), joined(name)))
        .collect();
    serde_json::json!({
        "version": args.version,
        "hostname": rustix::system::uname().nodename().to_string_lossy(),
        "client": client.to_string(),
        "protocol": format!("{:?}", head.version),
        "method": head.method.as_str(),
        "path": head.uri.path_and_query().map_or("", |path| path.as_str()),
        "headers": headers,
        "body_bytes": body_bytes,
    })
    .to_string()
}

fn file(path: &str) -> Answer {
    match std::fs::read(path) {
        Ok(content) if path.ends_with(".html") => typed(text(StatusCode::OK, content), "text/html"),
        Ok(content) => text(StatusCode::OK, content),
        Err(e) => text(StatusCode::NOT_FOUND, format!("{path}: {e}")),
    }
}

/// Appends a line to a file, and answers when it is on disk.
fn add_entry(path: &str, entry: &str) -> Answer {
    let file = std::fs::File::options().create(true).append(true).open(path);
    let written = file.and_then(|mut file| {
        file.write_all(format!("{entry}\n").as_bytes())?;
        file.sync_all()
    });
    match written {
        Ok(()) => text(StatusCode::OK, "ok"),
        Err(e) => text(StatusCode::INTERNAL_SERVER_ERROR, format!("{path}: {e}")),
    }
}

/// The check of a forward login: it names the user of the cookie in `X-User`, or refuses.
fn login(headers: &HeaderMap) -> Answer {
    let cookies = headers.get(header::COOKIE).and_then(|value| value.to_str().ok());
    let user = (cookies.unwrap_or_default().split("; ")).find_map(|cookie| cookie.strip_prefix(LOGIN_COOKIE));
    let Some(user) = user.and_then(|user| HeaderValue::from_str(user).ok()) else {
        return text(StatusCode::UNAUTHORIZED, "log in first");
    };
    let mut answer = text(StatusCode::OK, "");
    answer.headers_mut().insert("x-user", user);
    answer
}

/// Sends each gRPC message back as it arrives, and then the status: OK, or INTERNAL.
fn echo_messages(messages: Incoming, has_failed: bool) -> Answer {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from(if has_failed { 13 } else { 0 }));
    let body = messages.with_trailers(std::future::ready(Some(Ok(trailers))));
    typed(Response::new(body.boxed()), "application/grpc")
}

#[cfg(test)]
mod tests {
    use super::fails;

    #[test]
    fn errors_have_their_share() {
        for percent in [0, 1, 5, 50, 100] {
            let failed = (0..200).filter(|number| fails(*number, percent)).count();
            assert_eq!(failed, 2 * usize::from(percent));
        }
    }
}
