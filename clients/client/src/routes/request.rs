//! The real request of a check.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use reqwest::Url;

/// Time limit for the connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the head of the answer. A proxy waits 30 s for a service that sleeps.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(35);

/// The result of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RequestOutcome {
    /// `location` is the target of a redirect, or empty.
    Answered {
        status: u16,
        location: String,
        took: Duration,
    },
    /// This machine does not accept the certificate, for this reason.
    Untrusted(String),
    /// No answer came, for this reason.
    Failed(String),
}

/// Sends a GET to one of these addresses. It trusts the authorities of this machine, and that of the cluster.
pub(super) async fn send(url: &Url, addresses: &[IpAddr], cluster_root: &str) -> RequestOutcome {
    // The port 0 stands for the port of the URL.
    let addresses: Vec<_> = addresses.iter().map(|ip| SocketAddr::new(*ip, 0)).collect();
    let client = crate::https::client(cluster_root)
        .no_proxy()
        .resolve_to_addrs(url.host_str().unwrap_or_default(), &addresses)
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(ANSWER_TIMEOUT)
        .user_agent("rswarm-route-check")
        .build();
    let began = Instant::now();
    match async { client?.get(url.clone()).send().await }.await {
        Ok(answer) => {
            let location = answer.headers().get(reqwest::header::LOCATION);
            RequestOutcome::Answered {
                status: answer.status().as_u16(),
                location: location
                    .and_then(|value| value.to_str().ok())
                    .unwrap_or_default()
                    .into(),
                took: began.elapsed(),
            }
        }
        Err(error) => failure(&error),
    }
}

/// Describes an error by its innermost cause.
fn failure(error: &(dyn std::error::Error + 'static)) -> RequestOutcome {
    if let Some(error @ rustls::Error::InvalidCertificate(_)) = error.downcast_ref() {
        return RequestOutcome::Untrusted(error.to_string());
    }
    // `source` of an I/O error skips the error that it wraps.
    let wrapped = error
        .downcast_ref::<std::io::Error>()
        .and_then(std::io::Error::get_ref);
    match (wrapped, error.source()) {
        (Some(inner), _) => failure(inner),
        (None, Some(inner)) => failure(inner),
        (None, None) => RequestOutcome::Failed(error.to_string()),
    }
}
