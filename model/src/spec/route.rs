//! Routes: the host names and paths under which the ingress proxy of every node serves a service.

use std::time::Duration;

use ipnet::IpNet;

/// Leads the HTTP requests for a host name and a path to a service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Route {
    /// Host name in lower case, without scheme and port. `*.example.com` stands for exactly one more label.
    pub host: String,
    /// The first whole segments of the path, such as `/api`; empty: all paths.
    pub path: String,
    /// Port of the tasks; 0: the only TCP port that their image exposes.
    pub port: u16,
    /// The protocol that the tasks speak.
    pub protocol: RouteProtocol,
    /// Whether the tasks get the path without [`Route::path`].
    pub strip_path: bool,
    /// Whether a cookie keeps each client with one task.
    pub sticky: bool,
    /// Host name or URL to which clients are redirected; empty: the tasks answer.
    pub redirect_to: String,
    /// Longest silence of a task during a request; absent: the default of the proxy.
    pub timeout: Option<Duration>,
    /// Subnets from which clients may come; empty: all.
    pub allow: Vec<IpNet>,
    /// The login that clients need; absent: none.
    pub auth: Option<RouteAuth>,
    /// The source of the certificate.
    pub tls: RouteTls,
}

/// The protocol between the proxy and a task. Both are used without TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum RouteProtocol {
    /// HTTP/1.1, with WebSocket.
    #[default]
    Http1,
    /// HTTP/2, as gRPC needs it.
    Http2,
}

/// The login of a route.
#[derive(Debug, Clone, PartialEq, Eq)]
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
}

/// The source of the certificate of a route.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum RouteTls {
    /// The cluster gets and renews the certificate: by ACME if it has a directory, otherwise from its own authority.
    #[default]
    Auto,
    /// The route is served without TLS.
    Off,
    /// The secret with this name has the chain and the key, as PEM.
    Secret(String),
}

/// The settings of a cluster for its routes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IngressSettings {
    /// Subnets of load balancers whose `X-Forwarded-*` headers are believed.
    pub trusted_proxies: Vec<IpNet>,
    /// Constraints that choose the nodes which serve routes and get their keys; empty: all nodes.
    pub constraints: Vec<String>,
}
