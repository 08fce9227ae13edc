//! The settings of a proxy process, and its bounds.

use std::time::Duration;

use rustls::pki_types::CertificateDer;

/// More workers would mainly add idle connections to backends, because each worker has its own.
const MAX_WORKERS: usize = 8;
/// The most bytes in the head of a message. Login cookies often exceed 16 KiB.
pub(crate) const MAX_HEAD: u32 = 64 * 1024;
/// The most fields in an answer of HTTP/1.1. Browsers keep 180 cookies of a site.
pub(crate) const MAX_ANSWER_FIELDS: usize = 400;
/// The most bytes of a body that wait in one buffer. The proxy never holds a whole body.
pub(crate) const MAX_BUFFER: usize = 128 * 1024;
/// The most requests at a time on the HTTP/2 connection of a client. A gRPC client opens no second one, so its further calls wait.
pub(crate) const MAX_CLIENT_STREAMS: u32 = 250;
/// The most requests at a time on one HTTP/2 connection to a backend.
pub(crate) const MAX_STREAMS: u32 = 100;
/// The bytes that the sender of one HTTP/2 stream may be ahead of its reader.
pub(crate) const STREAM_WINDOW: u32 = 512 * 1024;

/// The settings of a proxy process.
#[derive(Debug, Clone)]
pub struct ProxySettings {
    /// The name of this build, which the daemon compares with its own.
    pub build: String,
    /// The number of threads that serve requests.
    pub workers: usize,
    /// The bounds.
    pub limits: ProxyLimits,
    /// The authorities for the backends of pools that name none.
    pub public_authorities: Vec<CertificateDer<'static>>,
}

impl ProxySettings {
    /// Returns the default limits, and one worker for each CPU up to eight.
    pub fn new(build: impl Into<String>) -> Self {
        let workers = std::thread::available_parallelism()
            .map_or(1, usize::from)
            .min(MAX_WORKERS);
        Self {
            build: build.into(),
            workers,
            limits: ProxyLimits::default(),
            public_authorities: Vec::new(),
        }
    }
}

/// The bounds of a proxy process. Times are checked ten times a second.
#[derive(Debug, Clone)]
pub struct ProxyLimits {
    /// The most client connections. Further clients wait in the kernel's queue, and idle connections make room for them.
    pub connections: usize,
    /// The most connections, and the most requests at a time, of one IPv4 address or IPv6 /64. Trusted proxies are exempt.
    pub per_address: usize,
    /// The most requests that wait for one sleeping pool.
    pub waiting_requests: usize,
    /// The longest wait for a sleeping pool, and for the check of a password.
    pub waiting: Duration,
    /// The time for the head of a request. The first request shares it with the TLS handshake.
    pub head: Duration,
    /// The life of a client connection without a request. It exceeds the 60 s of common load balancers.
    pub idle: Duration,
    /// The same while connections are scarce or the process is retired.
    pub brief_idle: Duration,
    /// The longest time in which a client takes no byte of an answer.
    pub stall: Duration,
    /// The longest silence before the answer begins, unless the route has a timeout.
    pub answer: Duration,
    /// The longest silence within an answer or a WebSocket, unless the route has a timeout.
    pub stream: Duration,
    /// The time for a connection to a backend. It allows for two lost packets.
    pub connect: Duration,
    /// The time for fetching an error page. After it, the client gets the error without the page.
    pub error_page: Duration,
    /// The time after which a backend is warm, so that its latency counts.
    pub warm_up: Duration,
    /// The silence before an answer or in its body after which a request counts as unanswered, although its client still waits.
    pub hanging: Duration,
    /// The silence from which on a client that gives up leaves an unanswered request. Browsers cancel many requests earlier.
    pub given_up: Duration,
    /// The longest life of a retired process.
    pub retirement: Duration,
    /// The time without a call after which the daemon counts as away. A daemon calls at least every 5 s.
    pub daemon_silence: Duration,
}

impl Default for ProxyLimits {
    fn default() -> Self {
        let seconds = Duration::from_secs;
        Self {
            connections: 30_000,
            per_address: 4096,
            waiting_requests: 1000,
            waiting: seconds(30),
            head: seconds(10),
            idle: seconds(75),
            brief_idle: seconds(1),
            stall: seconds(60),
            answer: seconds(60),
            stream: seconds(3600),
            connect: seconds(5),
            error_page: seconds(5),
            warm_up: seconds(10),
            hanging: seconds(10),
            given_up: Duration::from_millis(500),
            retirement: seconds(3600),
            daemon_silence: seconds(10),
        }
    }
}

impl ProxyLimits {
    /// Leaves each client connection a descriptor for its backend, and lets no address take more than a quarter of all.
    pub(crate) fn fit_to_descriptors(&mut self, descriptors: u64) {
        /// The descriptors of listeners, runtimes and control connections.
        const RESERVED: u64 = 64;
        let possible = usize::try_from(descriptors.saturating_sub(RESERVED) / 2).unwrap_or(usize::MAX);
        self.connections = self.connections.min(possible).max(1);
        self.per_address = self.per_address.min(possible / 4).max(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_connections_fit_the_descriptors() {
        for (descriptors, wanted) in [(u64::MAX, (30_000, 4096)), (1024, (480, 120)), (0, (1, 1))] {
            let mut limits = ProxyLimits::default();
            limits.fit_to_descriptors(descriptors);
            assert_eq!((limits.connections, limits.per_address), wanted);
        }
    }
}
