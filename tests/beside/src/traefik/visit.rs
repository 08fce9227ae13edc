//! The requests that a website gets.

use std::fmt;

use hyper::Method;

use super::draw::LIMITED_PATH;
use super::task::GRPC_MESSAGE;
use super::website::{BODY_BYTES_MAX, SiteBackend, SiteMiddleware, Website};

const PATHS: [&str; 18] = [
    "/",
    "/other",
    "/app",
    "/app/",
    "/app/x",
    "/app/x?q=%2F&r",
    "/appx",
    "/app//a/../b%20c",
    "/app/a%2Fb",
    "/app/admin",
    "/app/admin/",
    "/app/ADMIN/x",
    "/app/login.php",
    "/app/login.php/",
    "/app/login.php/x",
    "/app/api/x",
    "/static/x",
    "/.well-known/carddav",
];
const WEBSOCKET: &[(&str, &str)] = &[
    ("connection", "Upgrade"),
    ("upgrade", "websocket"),
    ("sec-websocket-version", "13"),
    ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
];
/// The first router of each website serves this path.
const USUAL_PATH: &str = "/app/x";
/// Longer than the 60 s for which many proxies wait.
const LONG_SILENCE_SECONDS: u64 = 65;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum VisitorLogin {
    None,
    Wrong,
    Right,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum VisitKind {
    /// It is sent after the one before, and on the same connection if possible.
    Quick,
    /// The task takes seconds, so all such requests wait side by side.
    Waiting,
    /// The visitor keeps its cookies, and repeats the request to see which replicas answer.
    Returning,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Visit {
    pub(super) kind: VisitKind,
    pub(super) is_https: bool,
    pub(super) is_http2: bool,
    pub(super) method: Method,
    pub(super) host: String,
    pub(super) target: &'static str,
    pub(super) login: VisitorLogin,
    /// The answer that the task shall give.
    pub(super) wish: String,
    /// These replace the usual headers of the same name. An empty value removes one.
    pub(super) headers: &'static [(&'static str, &'static str)],
    pub(super) body: String,
}

impl Visit {
    pub(super) fn path(&self) -> &'static str {
        self.target.split('?').next().unwrap_or_default()
    }

    pub(super) fn origin(&self) -> String {
        format!("{}://{}", if self.is_https { "https" } else { "http" }, self.host)
    }

    /// Whether the task pauses within its answer.
    pub(super) fn is_stream(&self) -> bool {
        self.kind == VisitKind::Waiting && !self.wish.starts_with("slow")
    }

    /// Changes a copy.
    pub(super) fn with(&self, change: impl FnOnce(&mut Self)) -> Self {
        let mut copy = self.clone();
        change(&mut copy);
        copy
    }

    fn wishing(&self, wish: &str) -> Self {
        self.with(|visit| wish.clone_into(&mut visit.wish))
    }

    fn posting(&self, body: String) -> Self {
        self.with(|visit| (visit.method, visit.body) = (Method::POST, body))
    }

    fn sending(&self, headers: &'static [(&'static str, &'static str)]) -> Self {
        self.with(|visit| visit.headers = headers)
    }

    fn waiting(&self) -> Self {
        self.with(|visit| visit.kind = VisitKind::Waiting)
    }

    /// The request of a browser that has logged in.
    pub(super) fn usual(site: &Website) -> Self {
        Self {
            kind: VisitKind::Quick,
            is_https: site.has_https(),
            is_http2: site.has_https() && site.browser_has_http2,
            method: Method::GET,
            host: site.domain(),
            target: USUAL_PATH,
            login: VisitorLogin::Right,
            wish: String::new(),
            headers: &[],
            body: String::new(),
        }
    }

    /// All requests of a website, in their order.
    pub(super) fn all(site: &Website, has_long_silence: bool) -> Vec<Self> {
        let usual = Self::usual(site);
        let at = |target| usual.with(|visit| visit.target = target);
        let mut all = Vec::from(PATHS.map(at));
        if site
            .routers
            .iter()
            .flat_map(|router| &router.middlewares)
            .any(|one| one.is_login())
        {
            all.extend(PATHS.map(|target| at(target).with(|visit| visit.login = VisitorLogin::None)));
            all.extend(
                [USUAL_PATH, "/app/admin/"]
                    .map(|target| at(target).with(|visit| visit.login = VisitorLogin::Wrong)),
            );
        }
        if site.has(SiteMiddleware::TightRateLimit) {
            all.extend([LIMITED_PATH; 3].map(at));
        }
        for target in ["/app/x?q=%2F&r", "/app/admin/"] {
            all.push(at(target).with(|visit| (visit.is_https, visit.is_http2) = (!usual.is_https, false)));
            all.push(at(target).with(|visit| visit.host.insert_str(0, "www.")));
        }
        all.push(usual.with(|visit| visit.host.insert_str(0, "a.b.")));
        all.extend(["/app", "/app/"].map(|target| at(target).posting("a=1".to_owned())));
        all.extend(usual.variants());
        // Traefik answers 500 to a WebSocket for such tasks.
        if site.backend != SiteBackend::H2c {
            all.push(
                usual
                    .sending(WEBSOCKET)
                    .wishing("websocket")
                    .with(|visit| visit.is_http2 = false),
            );
        }
        if site.backend.has_http2() {
            let call = usual
                .posting(GRPC_MESSAGE.to_owned())
                .sending(&[
                    ("content-type", "application/grpc"),
                    ("te", "trailers"),
                    ("grpc-timeout", "100S"),
                ])
                .with(|visit| visit.is_http2 = true);
            all.extend([
                call.wishing("grpc 0"),
                call.wishing("grpc 1"),
                call.wishing("grpc 2").waiting(),
            ]);
        }
        all.extend(
            has_long_silence.then(|| usual.wishing(&format!("slow {LONG_SILENCE_SECONDS}")).waiting()),
        );
        all
    }

    /// Other methods, headers and answers at the same address.
    fn variants(&self) -> Vec<Self> {
        const FORGED: &[(&str, &str)] = &[
            ("x-forwarded-for", "10.9.9.9"),
            ("x-forwarded-host", "forged.test"),
            ("x-forwarded-proto", "ftp"),
            ("x-forwarded-prefix", "/forged"),
            ("x-real-ip", "10.9.9.9"),
            ("x-user", "root"),
            ("x-groups", "wheel"),
            ("x-mine", "1"),
        ];
        const PREFLIGHT: &[(&str, &str)] = &[
            ("origin", "https://pages.test"),
            ("access-control-request-method", "PUT"),
            ("access-control-request-headers", "content-type"),
        ];
        let wishes = [
            "redirect /login",
            "redirect next?a=1",
            "cookies",
            "large",
            "untyped",
            "renewal",
            "status 404",
            "status 503",
        ];
        let mut all = Vec::from(wishes.map(|wish| self.wishing(wish)));
        all.extend([
            self.wishing(&format!("redirect http://{}/login", self.host)),
            self.with(|visit| visit.method = Method::HEAD),
            self.posting("a=1".to_owned()),
            self.posting("a".repeat(BODY_BYTES_MAX + 1)),
            self.sending(FORGED),
            self.sending(&[("origin", "https://pages.test")]),
            self.sending(&[("origin", "https://others.test")]),
            self.sending(PREFLIGHT)
                .with(|visit| (visit.method, visit.login) = (Method::OPTIONS, VisitorLogin::None)),
            self.sending(&[("accept-encoding", "")]).wishing("large"),
            self.with(|visit| visit.kind = VisitKind::Returning),
            self.wishing("slow 2").waiting(),
            self.wishing("stream text/event-stream").waiting(),
            self.wishing("stream application/x-ndjson").waiting(),
        ]);
        all
    }
}

impl fmt::Display for Visit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = if self.is_http2 { "HTTP/2" } else { "HTTP/1.1" };
        write!(
            f,
            "{} {}{} {protocol}, login {:?}",
            self.method,
            self.origin(),
            self.target,
            self.login
        )?;
        if !self.wish.is_empty() {
            write!(f, ", wish {}", self.wish)?;
        }
        if !self.body.is_empty() {
            write!(f, ", {} bytes", self.body.len())?;
        }
        self.headers
            .first()
            .map_or(Ok(()), |(name, value)| write!(f, ", {name}: {value}"))
    }
}
