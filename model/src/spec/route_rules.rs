//! What a route does to requests and answers, beyond passing them on.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use ipnet::IpNet;

/// Maximum size of one page for errors or maintenance, in bytes.
pub const ROUTE_PAGE_MAX: usize = 64 << 10;
/// Maximum size of the rules of all routes of a service, in bytes. Its two specs must leave room for tasks in an entry of the log.
pub const ROUTE_RULES_MAX: usize = 1 << 20;

/// Headers by their names in lower case. A value replaces the header, and an empty value removes it.
pub type HeaderRules = BTreeMap<String, String>;

/// What a route does to requests and answers. The default does nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct RouteRules {
    /// Changes of the requests that tasks get, after the login.
    #[spec(hide = header_values, name = "headers.request")]
    pub request_headers: HeaderRules,
    /// Changes of the answers that clients get.
    #[spec(visible, name = "headers.response")]
    pub response_headers: HeaderRules,
    /// Tells browsers to use only HTTPS.
    #[spec(visible)]
    pub hsts: Option<Hsts>,
    /// Lets the pages of other sites call the route.
    #[spec(visible)]
    pub cors: Option<Cors>,
    /// Whether answers with text are compressed for clients that accept it.
    #[spec(visible)]
    pub compress: bool,
    /// Pages that replace the bodies of errors. The first one with the status counts.
    #[spec(visible)]
    pub error_pages: Vec<ErrorPage>,
    /// If present, clients get 503 and the tasks get no requests.
    #[spec(visible)]
    pub maintenance: Option<Maintenance>,
    /// The limit of requests for each client, on each node.
    #[spec(visible)]
    pub rate_limit: Option<RateLimit>,
    /// The largest body of a request, in bytes; absent: no limit.
    #[spec(visible, wire = max_body_bytes)]
    pub max_body: Option<u64>,
    /// Whether the tasks get the path as the client sent it.
    #[spec(visible)]
    pub raw_path: bool,
    /// Segments that the tasks get before the path, such as `/admin`; empty: none.
    #[spec(visible)]
    pub add_prefix: String,
}

impl RouteRules {
    /// The keys of the rules that are set, as stack files name them.
    pub fn keys(&self) -> impl Iterator<Item = &'static str> + use<> {
        let Self {
            request_headers,
            response_headers,
            hsts,
            cors,
            compress,
            error_pages,
            maintenance,
            rate_limit,
            max_body,
            raw_path,
            add_prefix,
        } = self;
        let keys = [
            (!request_headers.is_empty(), "headers.request"),
            (!response_headers.is_empty(), "headers.response"),
            (hsts.is_some(), "hsts"),
            (cors.is_some(), "cors"),
            (*compress, "compress"),
            (!error_pages.is_empty(), "error_pages"),
            (maintenance.is_some(), "maintenance"),
            (rate_limit.is_some(), "rate_limit"),
            (max_body.is_some(), "max_body"),
            (*raw_path, "raw_path"),
            (!add_prefix.is_empty(), "add_prefix"),
        ];
        keys.into_iter().filter_map(|(is_set, key)| is_set.then_some(key))
    }

    /// The value of `Strict-Transport-Security` that the rules set, by either key.
    pub fn hsts_value(&self) -> Option<String> {
        let written = self
            .response_headers
            .get(Hsts::HEADER)
            .filter(|value| !value.is_empty());
        self.hsts
            .map(|hsts| hsts.header_value())
            .or_else(|| written.cloned())
    }

    /// Whether the rules do nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn normalize(&mut self) {
        for headers in [&mut self.request_headers, &mut self.response_headers] {
            let all = std::mem::take(headers).into_iter();
            headers.extend(all.map(|(name, value)| (name.to_ascii_lowercase(), value)));
        }
        self.add_prefix
            .truncate(self.add_prefix.trim_end_matches('/').len());
    }
}

/// The parts of the header `Strict-Transport-Security`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, model_derive::Spec)]
pub struct Hsts {
    /// How long browsers remember it, in whole seconds.
    #[spec(visible, wire = max_age_ns)]
    pub max_age: Duration,
    /// Whether it also holds for the names below the host.
    #[spec(visible)]
    pub include_subdomains: bool,
    /// Whether browsers may ship the host in their lists.
    #[spec(visible)]
    pub preload: bool,
}

impl Hsts {
    /// The name of the header.
    pub const HEADER: &str = "strict-transport-security";

    /// The value of the header.
    pub fn header_value(&self) -> String {
        let below = if self.include_subdomains {
            "; includeSubDomains"
        } else {
            ""
        };
        let preload = if self.preload { "; preload" } else { "" };
        format!("max-age={}{below}{preload}", self.max_age.as_secs())
    }
}

impl Default for Hsts {
    fn default() -> Self {
        Self {
            max_age: Duration::from_secs(365 * 86_400),
            include_subdomains: false,
            preload: false,
        }
    }
}

/// The calls that pages of other sites may make.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct Cors {
    /// Origins such as `https://app.example.com`, or `*` for all.
    #[spec(visible)]
    pub origins: Vec<String>,
    /// Allowed methods; empty: the one that a browser asks for.
    #[spec(visible)]
    pub methods: Vec<String>,
    /// Allowed headers of requests; empty: those that a browser asks for.
    #[spec(visible)]
    pub headers: Vec<String>,
    /// Headers of answers that pages may read.
    #[spec(visible)]
    pub expose: Vec<String>,
    /// Whether calls may carry cookies and logins.
    #[spec(visible)]
    pub credentials: bool,
    /// How long browsers remember the permission; absent: their default.
    #[spec(visible, wire = max_age_ns)]
    pub max_age: Option<Duration>,
}

/// A page for some errors, both of the tasks and of the proxy.
#[derive(Debug, Clone, PartialEq, Eq, model_derive::Spec)]
pub struct ErrorPage {
    /// The statuses, within 400 to 599.
    #[spec(visible, name = "status", diff = status_list)]
    pub statuses: Vec<RangeInclusive<u16>>,
    /// Where the page comes from.
    #[spec(own_conversion, name = "")]
    pub source: PageSource,
}

/// Writes the statuses of an [`ErrorPage`], such as `404,500-599`.
pub fn format_statuses(statuses: &[RangeInclusive<u16>]) -> String {
    let one = |range: &RangeInclusive<u16>| match (range.start(), range.end()) {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first}-{last}"),
    };
    Vec::from_iter(statuses.iter().map(one)).join(",")
}

/// The source of an [`ErrorPage`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PageSource {
    /// HTML that clients get unchanged.
    Html(String),
    /// A service has the page at `http://SERVICE[:PORT]/PATH`. In the path, `{status}` stands for the status, and `{url}` for the URL of the request.
    Url(String),
}

/// A route that is closed for a while.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct Maintenance {
    /// HTML that clients get unchanged; empty: the route's page for 503, or the proxy's.
    #[spec(visible, name = "", diff = page_summary)]
    pub page: String,
    /// Subnets whose clients still reach the tasks.
    #[spec(visible)]
    pub except: Vec<IpNet>,
}

/// A limit of requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, model_derive::Spec)]
pub struct RateLimit {
    /// Requests in each period; at least 1.
    #[spec(visible)]
    pub average: u32,
    /// The period; more than zero.
    #[spec(visible, wire = period_ns)]
    pub period: Duration,
    /// Requests that may come at once; at least 1.
    #[spec(visible)]
    pub burst: u32,
}

/// How the proxy checks the certificate of a task.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, model_derive::Spec)]
pub struct TaskTls {
    /// The name that the certificate must have; empty: the host of the route.
    #[spec(visible)]
    pub server_name: String,
    /// Name of the secret with the trusted authorities, as PEM; empty: the public authorities.
    #[spec(visible, name = "ca")]
    pub ca_secret: String,
    /// The version of that secret, which the managers record; absent: the present one.
    #[spec(own_conversion)]
    pub ca_version: Option<crate::SecretId>,
    /// Whether any certificate is accepted.
    #[spec(visible)]
    pub insecure_skip_verify: bool,
}

impl TaskTls {
    /// The name of its authorities in assignments, which differs for each version; `None` for the public authorities.
    pub fn authority(&self) -> Option<String> {
        let name = Some(&self.ca_secret).filter(|name| !name.is_empty())?;
        Some(
            self.ca_version
                .map_or_else(|| name.clone(), |id| format!("{name}@{id}")),
        )
    }
}
