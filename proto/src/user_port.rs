//! Connections of command lines to the port for users of a manager.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::{ClientConfig, RootCertStore};
use tonic::transport::{Channel, Endpoint};

use crate::any_stream::AnyConnector;
use crate::channel::{RemoteError, WIDE_WINDOW, dial};
use crate::identity::{self, NAME_MANAGER};
use crate::token::AuthorityPin;

/// Interval of keep-alive pings, and the time to wait for each answer. The network of a laptop may be slow.
const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// Flow-control window of a stream, in bytes.
const STREAM_WINDOW: u32 = 1 << 20;

/// The reason why a command line has no connection to the port for users. No call was sent.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct PortError(pub String);

/// The address of a port for users: `https://HOST[:PORT]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortUrl {
    /// The host name in lower case, or the IP address; one of IPv6 in brackets.
    pub host: String,
    /// The port; 443 if the text has none, as in browsers.
    pub port: u16,
}

impl FromStr for PortUrl {
    type Err = PortError;

    fn from_str(text: &str) -> Result<Self, PortError> {
        let read = || {
            let rest = text.strip_prefix("https://")?.trim_end_matches('/');
            let (host, port) = match rest.rsplit_once(':').filter(|_| !rest.ends_with(']')) {
                Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)?),
                None => (rest, 443),
            };
            let host = host.to_ascii_lowercase();
            (model::check::route_host(&host).is_ok() && !host.contains('*')).then_some(Self { host, port })
        };
        // The text may contain a secret, so the message does not repeat it.
        read().ok_or_else(|| {
            PortError(
                "the address of the cluster is not valid: write it as in https://prod.example.com:2378"
                    .into(),
            )
        })
    }
}

impl fmt::Display for PortUrl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "https://{}:{}", self.host, self.port)
    }
}

/// How a command line knows that a server is a manager of its cluster.
#[derive(Debug, Clone)]
pub enum PortTrust {
    /// By the pin in a token or an invitation. The host name does not matter.
    Pin(AuthorityPin),
    /// By a certificate for the host name from one of these authorities, as a browser does.
    Roots(RootCertStore),
}

fn explain(url: &PortUrl, trust: &PortTrust, error: &RemoteError) -> PortError {
    let cause = causes::innermost(error);
    let RemoteError::Tls { source, .. } = error else {
        return PortError(format!(
            "cannot reach {url}: {cause}: check the address, the firewall, and that `rswarm swarm update --api-host` has opened the port"
        ));
    };
    let tls = source.get_ref().and_then(|inner| inner.downcast_ref());
    PortError(match (tls, trust) {
        (Some(rustls::Error::InvalidCertificate(_)), PortTrust::Pin(_)) => format!(
            "E_TOKEN_FOREIGN: the token belongs to another cluster than {url}, so it was not sent: check the address, and that it is \
             the port for users of a manager"
        ),
        (Some(rustls::Error::InvalidCertificate(_)), PortTrust::Roots(_)) => format!(
            "E_TLS: the certificate of {url} is not trusted: {source}: use the name from --api-host; if the cluster signs its own \
             certificates, give the output of `rswarm route ca` with --ca-file"
        ),
        _ => format!(
            "E_TLS: the TLS handshake with {url} failed: {source}: is it the port for users of a manager?"
        ),
    })
}

/// Connects to the port for users. The channel opens the connection again after it broke.
///
/// # Errors
/// [`PortError`] if the server does not answer, or is not trusted.
pub async fn connect(url: &PortUrl, trust: &PortTrust) -> Result<Channel, PortError> {
    let (roots, name) = match trust {
        PortTrust::Pin(pin) => (pin.roots(), NAME_MANAGER),
        PortTrust::Roots(roots) => (roots.clone(), url.host.trim_matches(['[', ']'])),
    };
    let mut config = ClientConfig::builder_with_provider(identity::provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("ring has TLS 1.3")
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let (address, name, config) = (
        format!("{}:{}", url.host, url.port),
        name.to_owned(),
        Arc::new(config),
    );
    // Connect without tonic first, because tonic nests the cause too deeply for a readable message.
    let first = dial(&address, name.clone(), config.clone()).await;
    let first = Mutex::new(Some(first.map_err(|error| explain(url, trust, &error))?));
    let connector = AnyConnector::new(move || {
        let (first, address, name, config) =
            (first.lock().take(), address.clone(), name.clone(), config.clone());
        async move {
            match first {
                Some(stream) => Ok(stream),
                None => dial(&address, name, config).await,
            }
        }
    });
    // Only HTTP needs this name; TLS verifies the peer.
    let endpoint = Endpoint::from_static("http://rswarm.invalid")
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(WIDE_WINDOW);
    connector.connect(endpoint).await.map_err(|_| {
        PortError(format!(
            "{url} does not speak rswarm's protocol: is it the port of another program?"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_a_host_and_a_port_and_nothing_else() {
        for (text, wanted) in [
            ("https://Prod.test:2378/", Some("https://prod.test:2378")),
            ("https://prod.test", Some("https://prod.test:443")),
            ("https://[fd00::1]:2378", Some("https://[fd00::1]:2378")),
            ("https://[fd00::1]", Some("https://[fd00::1]:443")),
            ("http://prod.test:2378", None),
            ("https://prod.test:0", None),
            ("https://me@prod.test:2378", None),
            ("https://prod.test:2378/login", None),
            ("https://", None),
        ] {
            let found = text.parse::<PortUrl>().ok().map(|url| url.to_string());
            assert_eq!(found.as_deref(), wanted, "{text}");
        }
    }
}
