//! Metrics for Prometheus, and the pages by which load balancers and monitors see whether this host works.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use agent_worker::Agent;
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::serve::Listener;
use manager_server::Manager;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use proto::any_stream::AnyStream;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::DaemonError;
use crate::tls_listener::{TlsListener, TlsServer};

/// The address without an option: that of Docker's metrics.
const DEFAULT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9323);

/// The server for other hosts. Its clients can only read, so they need a certificate only if the operator wants it.
const TLS: TlsServer = TlsServer {
    name: "the server for metrics",
    address_option: "--metrics-addr",
    needs_authority: false,
};

/// The options of the daemon for metrics.
#[derive(Debug, clap::Args)]
pub(crate) struct MetricsOptions {
    /// Address for metrics (/metrics) and health (/healthz, /readyz), or `none`. An address that other hosts can reach needs
    /// --metrics-tls-folder [default: 127.0.0.1:9323, if --socket has its default]
    #[arg(long, value_name = "IP:PORT", env = "RSWARM_METRICS_ADDR", value_parser = parse_address)]
    metrics_addr: Option<MetricsAddress>,
    /// Serve metrics and health over TLS with cert.pem and key.pem of this folder. If it has a ca.pem, clients need a certificate that
    /// this authority signed [default: without TLS, only for this host]
    #[arg(long, value_name = "PATH", env = "RSWARM_METRICS_TLS_FOLDER")]
    metrics_tls_folder: Option<PathBuf>,
}

impl MetricsOptions {
    /// Whether the operator wants metrics at a certain address, or none.
    pub(crate) const fn is_asked(&self) -> bool {
        self.metrics_addr.is_some()
    }
}

/// Where the daemon serves its metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MetricsAddress {
    /// Nowhere.
    None,
    /// At this address.
    At(SocketAddr),
}

/// Parses the option `--metrics-addr`.
fn parse_address(text: &str) -> Result<MetricsAddress, String> {
    if text == "none" {
        return Ok(MetricsAddress::None);
    }
    let address = text.parse().map(MetricsAddress::At);
    address.map_err(|_| "write an address with a port, such as 127.0.0.1:9323, or none".to_owned())
}

/// Refuses to send metrics to other hosts in plain text.
fn check_encryption(address: SocketAddr, tls_folder: Option<&Path>) -> Result<(), DaemonError> {
    if address.ip().is_loopback() || tls_folder.is_some() {
        return Ok(());
    }
    Err(DaemonError::new(format!(
        "other hosts can reach {address}, so the metrics there need TLS: put cert.pem and key.pem into a folder and name it with \
         --metrics-tls-folder, or use an address of this host only, such as --metrics-addr 127.0.0.1:{}",
        address.port()
    )))
}

#[derive(Clone)]
struct Parts {
    manager: Manager,
    agent: Agent,
}

/// Serves the metrics until `stopping` is set. Without a choice of the operator, a port that is in use is no error: another daemon of this
/// host may have it.
pub(crate) async fn serve(
    options: MetricsOptions,
    manager: Manager,
    agent: Agent,
    stopping: watch::Receiver<bool>,
) -> Result<(), DaemonError> {
    let address = match options.metrics_addr {
        Some(MetricsAddress::None) => return Ok(()),
        Some(MetricsAddress::At(address)) => address,
        None => DEFAULT,
    };
    let tls_folder = options.metrics_tls_folder.as_deref();
    check_encryption(address, tls_folder)?;
    let router = Router::new()
        .route("/metrics", get(metrics))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .with_state(Parts { manager, agent });
    if let Some(folder) = tls_folder {
        let listener = MetricsListener::Tls(TLS.bind(address, folder).await?);
        tokio::spawn(run(listener, router, stopping));
        return Ok(());
    }
    match TcpListener::bind(address).await {
        Ok(listener) => drop(tokio::spawn(run(
            MetricsListener::Plain(listener),
            router,
            stopping,
        ))),
        Err(error) if options.metrics_addr.is_none() => {
            tracing::info!(%error, %address, "there are no metrics, because their port is in use: choose another one with --metrics-addr");
        }
        Err(error) => {
            return Err(DaemonError::new(format!(
                "cannot serve metrics at {address}: {error}: choose another --metrics-addr"
            )));
        }
    }
    Ok(())
}

/// Both kinds have one type, so that the server is compiled once.
enum MetricsListener {
    Plain(TcpListener),
    Tls(TlsListener),
}

impl Listener for MetricsListener {
    type Io = AnyStream;
    type Addr = ();

    async fn accept(&mut self) -> (AnyStream, ()) {
        let stream: AnyStream = match self {
            Self::Plain(listener) => Box::new(Listener::accept(listener).await.0),
            Self::Tls(listener) => Box::new(Listener::accept(listener).await.0),
        };
        (stream, ())
    }

    fn local_addr(&self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Answers the clients of one listener.
async fn run(listener: MetricsListener, router: Router, mut stopping: watch::Receiver<bool>) {
    let stop = async move {
        let _ = stopping.wait_for(|s| *s).await;
    };
    if let Err(error) = axum::serve(listener, router).with_graceful_shutdown(stop).await {
        tracing::error!(%error, "the server for metrics has stopped");
    }
}

/// The type of the answer, by which Prometheus chooses its parser. The text is valid in both formats, as long as its metrics are only
/// counters, gauges and histograms.
fn content_type(request: &HeaderMap) -> &'static str {
    let accepted = request.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    if accepted.is_some_and(|types| types.contains("application/openmetrics-text")) {
        "application/openmetrics-text; version=1.0.0; charset=utf-8"
    } else {
        "text/plain; version=0.0.4; charset=utf-8"
    }
}

async fn metrics(State(Parts { manager, agent }): State<Parts>, request: HeaderMap) -> impl IntoResponse {
    let mut registry = Registry::default();
    let build = Family::<[(&str, String); 1], Gauge>::default();
    build
        .get_or_create(&[("version", proto::release::version())])
        .set(1);
    registry.register("rswarm_build_info", "Version of rswarm", build);
    manager.add_metrics(&mut registry);
    agent.add_metrics(&mut registry).await;
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = encode(&mut text, &registry);
    ([(header::CONTENT_TYPE, content_type(&request))], text)
}

async fn ready(State(Parts { manager, agent }): State<Parts>) -> (StatusCode, String) {
    let manager = manager.check_ready().await.map_err(|e| e.to_string());
    match manager.and_then(|()| agent.check_ready().map_err(|e| e.to_string())) {
        Ok(()) => (StatusCode::OK, "ok\n".into()),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_for_other_hosts_need_tls() {
        let folder = Some(Path::new("/etc/rswarm/metrics-tls"));
        for (text, without_tls, with_tls) in [
            ("127.0.0.1:9000", true, true),
            ("[::1]:9000", true, true),
            ("0.0.0.0:9323", false, true),
            ("10.0.0.1:9323", false, true),
            ("[::]:9323", false, true),
        ] {
            let Ok(MetricsAddress::At(address)) = parse_address(text) else {
                panic!("{text} is an address");
            };
            assert_eq!(check_encryption(address, None).is_ok(), without_tls, "{text}");
            assert_eq!(check_encryption(address, folder).is_ok(), with_tls, "{text}");
        }
        assert_eq!(parse_address("none"), Ok(MetricsAddress::None));
        for text in ["9323", "localhost:9323", ""] {
            assert!(parse_address(text).is_err(), "{text}");
        }
    }
}
