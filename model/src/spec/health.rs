//! Health and readiness checks of a container.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Maximum length of the path in an HTTP probe, in bytes.
pub const PROBE_PATH_MAX: usize = 2048;
/// Maximum number of headers in an HTTP probe.
pub const PROBE_HEADERS_MAX: usize = 32;

/// A health check or readiness check. If a duration or the number of retries is zero, the default applies. Defaults of
/// health checks are those of Docker; defaults of readiness checks are in brackets.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct Healthcheck {
    /// The command that checks the container: `["NONE"]`, `["CMD", …]` or `["CMD-SHELL", text]`. Empty: `net`, or the
    /// command of the image.
    #[spec(visible)]
    pub test: Vec<String>,
    /// A probe over the container's network. It replaces a command in the container.
    #[spec(visible, name = "probe")]
    pub net: Option<NetProbe>,
    /// Time between two probes; zero: 30 s (5 s).
    #[spec(visible, wire = interval_ns)]
    pub interval: Duration,
    /// Maximum duration of one probe; zero: 30 s (5 s).
    #[spec(visible, wire = timeout_ns)]
    pub timeout: Duration,
    /// Number of failures in a row after which the container is unhealthy or not ready; zero: 3.
    #[spec(visible)]
    pub retries: u32,
    /// Time after the start of the container in which failures do not count; zero: none. Readiness checks have no such
    /// time, because a new task is not ready before its first success anyway.
    #[spec(visible, wire = start_period_ns)]
    pub start_period: Duration,
    /// Time between two probes in the start period; zero: 5 s. (For a readiness check: until the first success; zero: 1
    /// s.)
    #[spec(visible, wire = start_interval_ns)]
    pub start_interval: Duration,
    /// Time after the start of the container without any probe.
    #[spec(visible, wire = delay_ns)]
    pub delay: Duration,
    /// Whether the container is healthy until it fails the check, instead of after its first success. Only for health checks.
    #[spec(visible)]
    pub assume_healthy: bool,
    /// Number of successes in a row after which the check passes; zero: 1.
    #[spec(visible)]
    pub successes: u32,
}

/// A probe over the network. It needs no program in the image.
///
/// The node sends the probe from the container's network namespace to the first address of the task, because a program
/// that listens only on 127.0.0.1 serves no clients. A task without an address is probed at 127.0.0.1.
#[derive(Debug, Clone, PartialEq, Eq, model_derive::Spec)]
pub enum NetProbe {
    /// An HTTP GET request. The probe succeeds if the response has one of the statuses in `status`. Redirects are not
    /// followed.
    Http {
        /// Port of the HTTP server, not 0.
        port: u16,
        /// Path with query, which begins with `/`; at most [`PROBE_PATH_MAX`] bytes.
        path: String,
        /// HTTP statuses that count as success, within 100 to 599.
        status: RangeInclusive<u16>,
        /// Headers of the request as `(name, value)`, at most [`PROBE_HEADERS_MAX`].
        headers: Vec<(String, String)>,
        /// Whether the request uses TLS. The certificate is not verified.
        https: bool,
    },
    /// A TCP connection. The probe succeeds if the task accepts the connection.
    Tcp {
        /// Port of the TCP server, not 0.
        port: u16,
    },
    /// A call of `grpc.health.v1.Health/Check` without TLS. The probe succeeds if the answer is `SERVING`.
    Grpc {
        /// Port of the gRPC server, not 0.
        port: u16,
        /// Name of the service in the call; empty: the whole server.
        service: String,
    },
}

impl NetProbe {
    /// HTTP statuses that count as success by default, as in Kubernetes.
    pub const STATUS: RangeInclusive<u16> = 200..=399;
}

impl Healthcheck {
    /// Whether the user switched the check off with `NONE`.
    pub fn is_none(&self) -> bool {
        self.test.first().is_some_and(|t| t == "NONE")
    }

    /// Whether the check contains a command or a network probe. Otherwise it only changes the times of the image's
    /// check.
    pub fn asks(&self) -> bool {
        self.net.is_some() || (!self.is_none() && self.test.len() > 1)
    }
}
