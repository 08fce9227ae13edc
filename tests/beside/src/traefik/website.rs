//! A website as Traefik's users describe it, and its labels.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::task::{API, APP, HTTP1_TLS_PORT, PLAIN_PORT, SSO, TLS_PORT};

/// The user `ann`, with the password `secret`.
pub(super) const USERS: &str = "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";
/// The limit of [`SiteMiddleware::Buffering`].
pub(super) const BODY_BYTES_MAX: usize = 2_000;

pub(super) type Labels = BTreeMap<String, String>;

/// The routers of one domain, and the settings of the Traefik that serves them.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Website {
    /// The first label of its domain, and the beginning of its names in Traefik.
    pub(super) name: String,
    pub(super) entry_points: EntryPoints,
    pub(super) schemes: SiteSchemes,
    pub(super) hosts: SiteHosts,
    pub(super) backend: SiteBackend,
    pub(super) balancer: SiteBalancer,
    /// Whether the routers name their middlewares through a chain.
    pub(super) has_chains: bool,
    /// Whether the browser speaks HTTP/2 where it has TLS.
    pub(super) browser_has_http2: bool,
    pub(super) routers: Vec<SiteRouter>,
}

/// The static settings of `web` at port 80 and `websecure` at port 443.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum EntryPoints {
    Bare,
    /// `web` redirects to `websecure`.
    Redirecting,
    /// `websecure` also gives TLS to all its routers.
    RedirectingWithTls,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SiteSchemes {
    /// The routers name no entry point, and have no TLS of their own.
    Unnamed,
    Http,
    Https,
    /// Each router has a twin for plain HTTP with `redirectscheme`.
    HttpsWithRedirect,
    /// Each router has a twin for plain HTTP with the same middlewares.
    HttpsAndHttp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SiteHosts {
    One,
    WithWww,
    /// The domain, and all names below it.
    WithSubdomains,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SiteBackend {
    Http,
    H2c,
    /// The tasks offer HTTP/2 and HTTP/1.1.
    Https,
    HttpsWithoutHttp2,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SiteBalancer {
    Plain,
    Sticky,
    StickyWithSettings,
    WithoutHostHeader,
    WithHealthCheck,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SiteRouter {
    /// The router matches these paths, or all.
    pub(super) paths: Vec<String>,
    /// Whether the rule has `Path` in place of `PathPrefix`.
    pub(super) is_exact: bool,
    pub(super) priority: Option<usize>,
    /// Whether the router leads to the second service.
    pub(super) is_for_api: bool,
    pub(super) middlewares: Vec<SiteMiddleware>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum SiteMiddleware {
    Basic,
    BasicWithoutHeader,
    BasicWithUserHeader,
    Forward,
    AllowVisitor,
    AllowOthers,
    Strip,
    AddPrefix,
    ReplacePrefix,
    AddSlash,
    RedirectDav,
    RedirectWww,
    SecurityHeaders,
    CustomHeaders,
    ProtoHeader,
    Cors,
    Buffering,
    Compress,
    /// No visitor of the test reaches this limit.
    RateLimit,
    /// Two requests in an hour.
    TightRateLimit,
    Retry,
    Errors,
}

impl SiteBackend {
    pub(super) fn has_http2(self) -> bool {
        matches!(self, Self::H2c | Self::Https)
    }
}

impl SiteMiddleware {
    pub(super) fn is_basic(self) -> bool {
        matches!(
            self,
            Self::Basic | Self::BasicWithoutHeader | Self::BasicWithUserHeader
        )
    }

    pub(super) fn is_login(self) -> bool {
        self.is_basic() || self == Self::Forward
    }

    pub(super) fn protects(self) -> bool {
        self.is_login() || matches!(self, Self::AllowVisitor | Self::AllowOthers)
    }

    pub(super) fn changes_path(self) -> bool {
        matches!(self, Self::Strip | Self::AddPrefix | Self::ReplacePrefix)
    }

    /// The kind, and its options with `; ` between them. `SITE` stands for the name of the website.
    fn options(self) -> (&'static str, String) {
        let (kind, options) = match self {
            Self::Basic => ("basicauth", "users=USERS"),
            Self::BasicWithoutHeader => ("basicauth", "users=USERS; removeheader=true; realm=staff"),
            Self::BasicWithUserHeader => ("basicauth", "users=USERS; headerField=X-User"),
            Self::Forward => (
                "forwardauth",
                "address=http://sso:8080/verify?from=proxy; trustForwardHeader=true; authResponseHeaders=X-User,X-Groups",
            ),
            Self::AllowVisitor => ("ipallowlist", "sourcerange=10.9.9.0/24, VISITOR/32"),
            Self::AllowOthers => ("ipwhitelist", "sourcerange=10.9.9.0/24"),
            Self::Strip => ("stripprefix", "prefixes=/app"),
            Self::AddPrefix => ("addprefix", "prefix=/v1"),
            Self::ReplacePrefix => ("replacepathregex", "regex=^/app/(.*); replacement=/new/$1"),
            Self::AddSlash => ("redirectregex", "regex=^(.*)/app$; replacement=$1/app/"),
            Self::RedirectDav => (
                "redirectregex",
                "regex=https://(.*)/.well-known/(?:card|cal)dav; replacement=https://${1}/remote.php/dav; permanent=true",
            ),
            Self::RedirectWww => (
                "redirectregex",
                r"regex=^https?://www\.(.+); replacement=https://${1}",
            ),
            Self::SecurityHeaders => (
                "headers",
                "frameDeny=true; contentTypeNosniff=true; browserXssFilter=true; referrerPolicy=same-origin; \
                 stsSeconds=31536000; stsIncludeSubdomains=true; stsPreload=true; forceSTSHeader=true",
            ),
            Self::CustomHeaders => (
                "headers",
                "customRequestHeaders.X-Mine=2; customResponseHeaders.X-Robots-Tag=noindex,nofollow; customResponseHeaders.Server=",
            ),
            Self::ProtoHeader => ("headers", "customRequestHeaders.X-Forwarded-Proto=https"),
            Self::Cors => (
                "headers",
                "accessControlAllowOriginList=https://pages.test; accessControlAllowMethods=GET,OPTIONS,PUT; \
                 accessControlAllowHeaders=Content-Type,Authorization; accessControlAllowCredentials=true; \
                 accessControlMaxAge=100; addVaryHeader=true",
            ),
            Self::Buffering => ("buffering", "maxRequestBodyBytes=BYTES"),
            Self::Compress => ("compress", "=true"),
            Self::RateLimit => ("ratelimit", "average=100; burst=200"),
            Self::TightRateLimit => ("ratelimit", "average=1; period=1h; burst=2"),
            Self::Retry => ("retry", "attempts=3"),
            Self::Errors => ("errors", "status=500-599; service=SITE-api; query=/{status}.html"),
        };
        let options = options
            .replace("USERS", USERS)
            .replace("VISITOR", &hosts::Hosts::outside_address().to_string())
            .replace("BYTES", &BODY_BYTES_MAX.to_string());
        (kind, options)
    }
}

impl EntryPoints {
    /// The flags that Traefik and the converter both get.
    pub(super) fn flags(self) -> Vec<&'static str> {
        let mut flags = vec![
            "--global.checknewversion=false",
            "--global.sendanonymoususage=false",
            "--providers.docker.exposedbydefault=false",
            "--serverstransport.insecureskipverify=true",
            "--entrypoints.web.address=:80",
            "--entrypoints.websecure.address=:443",
        ];
        if self != Self::Bare {
            flags.extend([
                "--entrypoints.web.http.redirections.entrypoint.to=websecure",
                "--entrypoints.web.http.redirections.entrypoint.scheme=https",
            ]);
        }
        if self == Self::RedirectingWithTls {
            flags.push("--entrypoints.websecure.http.tls=true");
        }
        flags
    }
}

impl SiteRouter {
    pub(super) fn has(&self, middleware: SiteMiddleware) -> bool {
        self.middlewares.contains(&middleware)
    }
}

impl Website {
    /// The website that each proxy gets besides the drawn ones. Two broken proxies would agree, so each must first serve it.
    pub(super) fn plain(entry_points: EntryPoints) -> Self {
        Self {
            name: "plain".to_owned(),
            entry_points,
            schemes: SiteSchemes::Https,
            hosts: SiteHosts::One,
            backend: SiteBackend::Http,
            balancer: SiteBalancer::Plain,
            has_chains: false,
            browser_has_http2: false,
            routers: vec![SiteRouter::default()],
        }
    }

    pub(super) fn domain(&self) -> String {
        format!("{}.test", self.name)
    }

    pub(super) fn has_https(&self) -> bool {
        match self.schemes {
            SiteSchemes::Unnamed => self.entry_points == EntryPoints::RedirectingWithTls,
            SiteSchemes::Http => false,
            SiteSchemes::Https | SiteSchemes::HttpsWithRedirect | SiteSchemes::HttpsAndHttp => true,
        }
    }

    pub(super) fn has(&self, middleware: SiteMiddleware) -> bool {
        self.routers.iter().any(|router| router.has(middleware))
    }

    pub(super) fn rule(&self, router: &SiteRouter) -> String {
        let domain = self.domain();
        let mut hosts = vec![format!("Host(`{domain}`)")];
        match self.hosts {
            SiteHosts::One => {}
            SiteHosts::WithWww => hosts.push(format!("Host(`www.{domain}`)")),
            SiteHosts::WithSubdomains => hosts.push(format!(r"HostRegexp(`^.+\.{}\.test$`)", self.name)),
        }
        let matcher = if router.is_exact { "Path" } else { "PathPrefix" };
        let paths = Vec::from_iter(router.paths.iter().map(|path| format!("{matcher}(`{path}`)")));
        if paths.is_empty() {
            return hosts.join(" || ");
        }
        let any = |parts: Vec<String>| match parts.as_slice() {
            [only] => only.clone(),
            _ => format!("({})", parts.join(" || ")),
        };
        format!("{} && {}", any(hosts), any(paths))
    }

    /// Without a label, Traefik prefers the longer rule.
    pub(super) fn priority(&self, router: &SiteRouter) -> usize {
        router.priority.unwrap_or_else(|| self.rule(router).len())
    }

    /// The indexes of the routers with the highest priority among those that Traefik matches, which compares letters.
    pub(super) fn routers_for(&self, path: &str) -> Vec<usize> {
        let matches = |router: &SiteRouter| {
            let fits = |own: &String| {
                if router.is_exact {
                    path == own
                } else {
                    path.starts_with(own)
                }
            };
            router.paths.is_empty() || router.paths.iter().any(fits)
        };
        let rank = |index: usize| matches(&self.routers[index]).then(|| self.priority(&self.routers[index]));
        let best = (0..self.routers.len()).filter_map(rank).max();
        (0..self.routers.len())
            .filter(|index| best.is_some() && rank(*index) == best)
            .collect()
    }

    /// The index of the router whose route matches, by whole segments. A later router is the more exact one.
    pub(super) fn route_for(&self, path: &str) -> Option<usize> {
        self.routers.iter().rposition(|router| {
            let fits = |own: &String| {
                let rest = path.strip_prefix(own.trim_end_matches('/'));
                rest.is_some_and(|rest| {
                    matches!(rest, "" | "/") || (!router.is_exact && rest.starts_with('/'))
                })
            };
            router.paths.is_empty() || router.paths.iter().any(fits)
        })
    }

    /// The key of a router's labels, after `traefik.http.`. The converter names it in its warnings.
    pub(super) fn router_key(&self, index: usize) -> String {
        format!("routers.{}-{index}", self.name)
    }

    pub(super) fn backend_key(&self, service: &str) -> String {
        format!("services.{}-{service}.loadbalancer", self.name)
    }

    pub(super) fn middleware_key(&self, middleware: SiteMiddleware) -> String {
        format!("middlewares.{}", self.middleware_name(middleware))
    }

    fn middleware_name(&self, middleware: SiteMiddleware) -> String {
        format!("{}-{middleware:?}", self.name).to_lowercase()
    }

    /// The labels of each service.
    pub(super) fn labels(&self) -> [(&'static str, Labels); 2] {
        [APP, API].map(|service| {
            let mut labels = Labels::from([("traefik.enable".to_owned(), "true".to_owned())]);
            let mut put = |key: String, options: &str| {
                for (option, value) in options.split("; ").filter_map(|one| one.split_once('=')) {
                    let key = format!("traefik.http.{key}.{option}");
                    labels.insert(key.trim_end_matches('.').to_owned(), value.to_owned());
                }
            };
            put(self.backend_key(service), &self.backend_options(service));
            for (index, router) in self.routers.iter().enumerate() {
                if router.is_for_api == (service == API) {
                    self.put_router(index, service, &mut put);
                }
            }
            if service == APP {
                for middleware in self.routers.iter().flat_map(|router| &router.middlewares) {
                    let (kind, options) = middleware.options();
                    let key = format!("{}.{kind}", self.middleware_key(*middleware));
                    put(key, &options.replace("SITE", &self.name));
                }
                if self.schemes == SiteSchemes::HttpsWithRedirect {
                    let key = format!("middlewares.{}-https.redirectscheme", self.name);
                    put(key, "scheme=https; permanent=true");
                }
            }
            (service, labels)
        })
    }

    fn backend_options(&self, service: &str) -> String {
        if service == API {
            return format!("server.port={PLAIN_PORT}");
        }
        let (port, scheme) = match self.backend {
            SiteBackend::Http => (PLAIN_PORT, ""),
            SiteBackend::H2c => (PLAIN_PORT, "server.scheme=h2c"),
            SiteBackend::Https => (TLS_PORT, "server.scheme=https"),
            SiteBackend::HttpsWithoutHttp2 => (HTTP1_TLS_PORT, "server.scheme=https"),
        };
        let balancer = match self.balancer {
            SiteBalancer::Plain => "",
            SiteBalancer::Sticky => "sticky.cookie=true",
            SiteBalancer::StickyWithSettings => "sticky.cookie.name=server; sticky.cookie.httpOnly=true",
            SiteBalancer::WithoutHostHeader => "passhostheader=false",
            SiteBalancer::WithHealthCheck => {
                "healthcheck.path=/health; healthcheck.interval=30s; healthcheck.timeout=25s"
            }
        };
        format!("server.port={port}; {scheme}; {balancer}")
    }

    fn put_router(&self, index: usize, service: &str, put: &mut impl FnMut(String, &str)) {
        let (router, key, name) = (&self.routers[index], self.router_key(index), &self.name);
        let mut common = format!("rule={}; service={name}-{service}", self.rule(router));
        common.extend(router.priority.map(|priority| format!("; priority={priority}")));
        let mut list =
            Vec::from_iter(router.middlewares.iter().map(|one| self.middleware_name(*one))).join(",");
        if self.has_chains && !list.is_empty() {
            let chain = format!("{name}-chain{index}");
            put(
                format!("middlewares.{chain}.chain"),
                &format!("middlewares={list}"),
            );
            list = format!("{chain}@docker");
        }
        if !list.is_empty() {
            list.insert_str(0, "middlewares=");
        }
        let place = match self.schemes {
            SiteSchemes::Unnamed => "",
            SiteSchemes::Http => "entrypoints=web",
            _ if self.entry_points == EntryPoints::RedirectingWithTls => "entrypoints=websecure",
            _ => "entrypoints=websecure; tls=true",
        };
        put(key.clone(), &format!("{common}; {place}; {list}"));
        let twin = match self.schemes {
            SiteSchemes::HttpsWithRedirect => format!("middlewares={name}-https"),
            SiteSchemes::HttpsAndHttp => list,
            SiteSchemes::Unnamed | SiteSchemes::Http | SiteSchemes::Https => return,
        };
        put(
            format!("{key}-http"),
            &format!("{common}; entrypoints=web; {twin}"),
        );
    }

    /// The file that a user gives to the converter. Nothing pulls its images.
    pub(super) fn stack_file(&self) -> Value {
        let image = |name: &str| format!("registry.test/{name}");
        let mut services = json!({
            "traefik": {"image": image("traefik:v3.7"), "command": self.entry_points.flags(), "ports": ["80:80", "443:443"]},
            SSO: {"image": image(SSO)},
        });
        for (service, mut labels) in self.labels() {
            labels
                .values_mut()
                .for_each(|value| *value = value.replace('$', "$$"));
            services[service] = json!({"image": image(service), "labels": labels});
        }
        json!({"services": services})
    }

    /// Names the settings that the website has.
    pub fn features(&self) -> BTreeSet<String> {
        let mut features = BTreeSet::from([
            format!("entry points {:?}", self.entry_points),
            format!("schemes {:?}", self.schemes),
            format!("hosts {:?}", self.hosts),
            format!("backend {:?}", self.backend),
            format!("balancer {:?}", self.balancer),
        ]);
        features.extend(self.has_chains.then(|| "middleware Chain".to_owned()));
        for router in &self.routers {
            features.insert(format!("paths {:?}", router.paths));
            features.extend(router.priority.map(|_| "priority".to_owned()));
            features.extend(router.middlewares.iter().map(|one| format!("middleware {one:?}")));
        }
        features
    }
}

/// The form that `beside traefik` reads, with the labels as comments.
impl fmt::Display for Website {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (service, labels) in self.labels() {
            for (key, value) in labels {
                writeln!(f, "# {service}: {key}={value}")?;
            }
        }
        f.write_str(&serde_yaml::to_string(self).map_err(|_| fmt::Error)?)
    }
}
