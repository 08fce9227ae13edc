//! Routes: the host names and paths under which the ingress proxy of every node serves a service.

use std::borrow::Cow;
use std::time::Duration;

use ipnet::IpNet;

use super::{PageSource, RouteRules, ServiceSpec, TaskTls};

/// Label of a service with the host names of its routes, separated by commas. It is meant for clients that know no routes.
pub const ROUTE_HOST_LABEL: &str = "rswarm.http.host";
/// Label with the [`Route::path`] for the hosts of [`ROUTE_HOST_LABEL`].
pub const ROUTE_PATH_LABEL: &str = "rswarm.http.path";
/// Label with the [`Route::port`] for the hosts of [`ROUTE_HOST_LABEL`].
pub const ROUTE_PORT_LABEL: &str = "rswarm.http.port";
/// The TCP ports of a node at which its proxy listens: for HTTP, and for HTTPS.
pub const ROUTE_PORTS: [u16; 2] = [80, 443];

/// Leads the HTTP requests for a host name and a path to a service.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct Route {
    /// Host name in lower case, without scheme and port. `*.example.com` stands for exactly one more label, and `*` for
    /// every host without a route of its own.
    #[spec(visible, diff = in_path)]
    pub host: String,
    /// The first whole segments of the path, such as `/api`; empty: all paths.
    #[spec(visible, diff = in_path)]
    pub path: String,
    /// Whether the route has only [`Route::path`] itself, and no path below it.
    #[spec(visible)]
    pub exact: bool,
    /// Port of the tasks; 0: the only TCP port that their image exposes.
    #[spec(visible)]
    pub port: u16,
    /// The protocol that the tasks speak.
    #[spec(own_conversion)]
    pub protocol: RouteProtocol,
    /// Whether the tasks get the path without [`Route::path`].
    #[spec(visible)]
    pub strip_path: bool,
    /// Whether a cookie keeps each client with one task.
    #[spec(visible)]
    pub sticky: bool,
    /// Host name or URL to which clients are redirected; empty: the tasks answer.
    #[spec(visible)]
    pub redirect_to: String,
    /// Longest silence of a task during a request; absent: the default of the proxy.
    #[spec(visible, wire = timeout_ns)]
    pub timeout: Option<Duration>,
    /// Subnets from which clients may come; empty: all.
    #[spec(visible)]
    pub allow: Vec<IpNet>,
    /// The login that clients need; absent: none.
    #[spec(own_conversion)]
    pub auth: Option<RouteAuth>,
    /// The source of the certificate.
    #[spec(own_conversion)]
    pub tls: RouteTls,
    /// If present, the proxy speaks TLS with the tasks.
    #[spec(visible)]
    pub task_tls: Option<TaskTls>,
    /// What the route does to requests and answers.
    #[spec(own_conversion, name = "")]
    pub rules: RouteRules,
}

impl Route {
    /// Host and path, such as `shop.example.com/api`, and `$` after an exact path. No two routes of a cluster have the same name.
    pub fn name(&self) -> String {
        Self::name_of(&self.host, &self.path, self.exact)
    }

    /// The [`Route::name`] of a route with these fields.
    pub fn name_of(host: &str, path: &str, exact: bool) -> String {
        let end = match (exact, path.ends_with('$')) {
            (true, _) => "$",
            // No path ends with a slash, so the prefix `/x$` differs from the exact path `/x`.
            (false, true) => "/",
            (false, false) => "",
        };
        [host, path, end].concat()
    }

    /// Whether the route is for every host without a route of its own.
    pub fn is_for_any_host(&self) -> bool {
        self.host == "*"
    }

    /// Whether the route gets every path of its host that no other route has.
    pub fn has_all_paths(&self) -> bool {
        self.path.is_empty() && !self.exact
    }

    /// Name of the secret with the authorities that sign the certificates of the tasks.
    pub fn ca_secret(&self) -> Option<&str> {
        Some(self.task_tls.as_ref()?.ca_secret.as_str()).filter(|name| !name.is_empty())
    }

    /// The addresses of the error pages that services have. Invalid URLs are left out.
    pub fn page_addresses(&self) -> impl Iterator<Item = LoginAddress<'_>> {
        (self.rules.error_pages.iter()).filter_map(|page| match &page.source {
            PageSource::Url(url) => LoginAddress::parse(url),
            PageSource::Html(_) => None,
        })
    }

    /// Writes host and path in their one form: the host in lower case and without a final dot, the path without a final slash.
    /// Names of headers get lower case too.
    pub fn normalize(&mut self) {
        self.host.make_ascii_lowercase();
        if self.host.len() > 1 && self.host.ends_with('.') && !self.host.ends_with("..") {
            self.host.pop();
        }
        self.path.truncate(self.path.trim_end_matches('/').len());
        self.rules.normalize();
    }

    /// Name of the secret with the certificate and its key.
    pub fn tls_secret(&self) -> Option<&str> {
        match &self.tls {
            RouteTls::Secret(name) => Some(name),
            RouteTls::Auto | RouteTls::Off | RouteTls::Passthrough => None,
        }
    }

    /// Name of the secret with the users of a basic login.
    pub fn users_secret(&self) -> Option<&str> {
        self.auth.as_ref()?.secret()
    }

    /// Names of all secrets that the route needs.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        self.tls_secret()
            .into_iter()
            .chain(self.users_secret())
            .chain(self.ca_secret())
    }

    /// The address of the forward login. `None` if the route has none, or if its URL is invalid.
    pub fn login(&self) -> Option<LoginAddress<'_>> {
        self.auth.as_ref()?.address()
    }
}

impl ServiceSpec {
    /// Whether the service has a route, in [`ServiceSpec::routes`] or in its labels.
    pub fn has_routes(&self) -> bool {
        !self.routes.is_empty() || self.labels.contains_key(ROUTE_HOST_LABEL)
    }

    /// All routes of the service: [`ServiceSpec::routes`], and then those of its labels.
    pub fn effective_routes(&self) -> Cow<'_, [Route]> {
        let Some(hosts) = self.labels.get(ROUTE_HOST_LABEL) else {
            return Cow::Borrowed(&self.routes);
        };
        let port = self.labels.get(ROUTE_PORT_LABEL);
        let labelled = hosts.split(',').map(|host| {
            let mut route = Route {
                host: host.trim().to_owned(),
                path: self.labels.get(ROUTE_PATH_LABEL).cloned().unwrap_or_default(),
                // The checks of a spec refuse a label that is no port.
                port: port.and_then(|port| port.parse().ok()).unwrap_or_default(),
                ..Route::default()
            };
            route.normalize();
            route
        });
        self.routes.iter().cloned().chain(labelled).collect()
    }

    /// Whether a route admits only the clients of some subnets.
    pub fn has_allow_list(&self) -> bool {
        self.routes.iter().any(|route| !route.allow.is_empty())
    }
}

/// The parts of the URL of a forward login or of an error page, `http://SERVICE[:PORT][/PATH]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LoginAddress<'a> {
    /// Full name of the service that decides about requests.
    pub service: &'a str,
    /// Port of its tasks; 80 if the URL has none.
    pub port: u16,
    /// Path and query of the check; `/` if the URL has none.
    pub path: &'a str,
}

impl<'a> LoginAddress<'a> {
    /// Reads a URL. `None` if it has another form.
    pub fn parse(url: &'a str) -> Option<Self> {
        let rest = url.strip_prefix("http://")?;
        let (authority, path) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
        let (service, port) = authority.split_once(':').unwrap_or((authority, "80"));
        let port = port.parse().ok().filter(|port| *port != 0)?;
        let is_name = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let is_valid = !service.is_empty()
            && service.chars().all(is_name)
            && path.chars().all(|c| c.is_ascii_graphic() && c != '#');
        is_valid.then_some(Self { service, port, path })
    }
}

/// The protocol between the proxy and a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, model_derive::Spec)]
pub enum RouteProtocol {
    /// HTTP/1.1, with WebSocket.
    #[default]
    Http1,
    /// HTTP/2, as gRPC needs it.
    Http2,
    /// Any bytes. The name in the TLS handshake of the client chooses the route.
    Tcp,
}

/// The login of a route.
#[derive(Debug, Clone, PartialEq, Eq, model_derive::Spec)]
pub enum RouteAuth {
    /// Clients send a name and a password.
    Basic {
        /// Name of the secret that has the users, in the format of `htpasswd`.
        secret: String,
    },
    /// Another service decides about each request.
    Forward {
        /// Address of the check, as `http://SERVICE:PORT/PATH`.
        url: String,
        /// Headers of its answer that the tasks get with the request.
        headers: Vec<String>,
    },
    /// One of the [`ServiceSpec::logins`] of any service. Nodes get the definition in its place. Without one, it admits nobody.
    #[spec(name = "use")]
    Named {
        /// Name of the login.
        name: String,
    },
}

/// The source of the certificate of a route.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub enum RouteTls {
    /// The cluster gets and renews the certificate: by ACME if it has a directory, otherwise from its own authority.
    #[default]
    Auto,
    /// The route is served without TLS.
    Off,
    /// The secret with this name has the chain and the key, as PEM.
    Secret(#[spec(name = "name")] String),
    /// The tasks end TLS themselves. Only for [`RouteProtocol::Tcp`].
    Passthrough,
}

/// A new setting of the floating address, which the nodes try while the present one serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FloatingTrial {
    /// Each request gets a higher number, so that a late result decides no other trial.
    pub number: u64,
    /// The address, with the prefix that the operator gave.
    pub address: IpNet,
    /// The name of the driver; empty: there is none.
    pub driver: String,
}

impl FloatingTrial {
    /// Time after which the nodes give up. A driver runs for up to 30 s, and a mistake must not take effect days later.
    pub const TIME_MAX: Duration = Duration::from_secs(40);
}

/// The settings of a cluster for its routes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IngressSettings {
    /// The address that one node with a working proxy holds. Its prefix names the subnet of the nodes that can hold it.
    pub floating_address: Option<IpNet>,
    /// The program that leads the floating address to its holder; empty: the holder announces it in its subnet.
    pub floating_driver: String,
    /// The setting that replaces these two as soon as a node can hold it.
    pub floating_trial: Option<FloatingTrial>,
    /// Subnets of load balancers whose `X-Forwarded-*` headers are believed.
    pub trusted_proxies: Vec<IpNet>,
    /// The other settings for load balancers.
    pub balancer: super::BalancerSettings,
    /// Constraints that choose the nodes which serve routes and get their keys; empty: all nodes.
    pub constraints: Vec<String>,
}
