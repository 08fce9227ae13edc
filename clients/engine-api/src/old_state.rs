//! Lets lists and inspections answer from the last known state while the cluster has no quorum. Tasks keep running then, and a proxy
//! that gets errors instead of them would drop its routes.

use std::sync::{Arc, OnceLock};

use axum::http::{HeaderValue, Method, Request, header};
use axum::response::Response;

/// The first words of the paths that list or inspect objects of the cluster.
const KINDS: [&str; 6] = ["services", "tasks", "nodes", "networks", "secrets", "configs"];

/// The warning for the answer to one request. It is set by the first read that got an old state.
#[derive(Clone, Default)]
pub(crate) struct OldState(Arc<OnceLock<HeaderValue>>);

impl OldState {
    /// Returns `None` unless the request is a list or an inspection. A change must not be decided from an old state.
    ///
    /// The command `docker` gets none either: it hides the warning, and would report that a stack which it cannot see is removed.
    pub(crate) fn for_request<B>(request: &Request<B>) -> Option<Self> {
        let words: Vec<&str> = request.uri().path().trim_matches('/').split('/').collect();
        let shows = matches!(words[..], [kind] | [kind, _] if KINDS.contains(&kind));
        let client = request.headers().get(header::USER_AGENT);
        let is_command = client.is_some_and(|name| name.as_bytes().starts_with(b"Docker-Client/"));
        (shows && !is_command && request.method() == Method::GET).then(Self::default)
    }

    /// Keeps the warning of a reply.
    pub(crate) fn note(&self, warning: &str) {
        let text = warning.replace(['"', '\\'], "'");
        // HTTP has the code 110 for a stale response.
        if let Ok(value) = HeaderValue::try_from(format!("110 rswarm \"{text}\"").into_bytes()) {
            self.0.get_or_init(|| value);
        }
    }

    /// Adds the header `Warning` to an answer that was made from an old state.
    pub(crate) fn mark(&self, response: &mut Response) {
        if let Some(warning) = self.0.get() {
            response.headers_mut().insert(header::WARNING, warning.clone());
        }
    }
}
