//! The scripts, style sheets and pictures of the console. They are part of the binary, and need no login.

use std::hash::{DefaultHasher, Hash, Hasher};

use axum::Router;
use axum::extract::Path;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, IF_NONE_MATCH};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

/// The name and the content of each file below `/assets/`.
const FILES: &[(&str, &str)] = &[
    ("console.css", include_str!("../assets/console.css")),
    ("console.js", include_str!("../assets/console.js")),
    ("deploy.js", include_str!("../assets/deploy.js")),
    ("draft.js", include_str!("../assets/draft.js")),
    ("forms.js", include_str!("../assets/forms.js")),
    ("logs.js", include_str!("../assets/logs.js")),
    ("styled.js", include_str!("../assets/styled.js")),
    ("terminal.js", include_str!("../assets/terminal.js")),
    ("times.js", include_str!("../assets/times.js")),
    ("tools.css", include_str!("../assets/tools.css")),
    ("icon.svg", include_str!("../assets/icon.svg")),
];

/// Returns the route of the files.
pub(crate) fn routes() -> Router {
    Router::new().route("/assets/{name}", get(file))
}

async fn file(Path(name): Path<String>, request: HeaderMap) -> Response {
    let Some((_, content)) = FILES.iter().find(|(known, _)| *known == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let kind = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        _ => "image/svg+xml",
    };
    let tag = format!("\"{}\"", fingerprint(content));
    // The browser asks each time, so that an upgrade never mixes new pages with an old script.
    let headers = [(CONTENT_TYPE, kind), (CACHE_CONTROL, "no-cache"), (ETAG, &tag)];
    if request.get(IF_NONE_MATCH).is_some_and(|known| *known == tag) {
        return (StatusCode::NOT_MODIFIED, headers).into_response();
    }
    (headers, *content).into_response()
}

/// Returns a short text that changes with `content`.
pub(crate) fn fingerprint(content: &str) -> String {
    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    format!("{:x}", hasher.finish())
}
