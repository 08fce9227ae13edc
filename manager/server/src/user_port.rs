//! Tells the daemon where this manager accepts users, and with which certificates.

use std::net::SocketAddr;
use std::sync::Arc;

use manager_core::state::API_ID;
use manager_core::{State, access, certificates};
use model::object::{ApiSettings, Key, SignedChain};
use proto::identity::{self, NAME_MANAGER};
use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, WebPkiClientVerifier};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::node::Manager;
use crate::raft::LogEvent;
use crate::user_authority::UserAuthority;

type Failure = Box<dyn std::error::Error>;

/// The port for users, as the state of the cluster wants it.
#[derive(Clone)]
pub struct UserPort {
    /// The host name and the number of the port.
    pub settings: ApiSettings,
    /// The URL under which browsers reach the port.
    pub url: String,
    pinned: Arc<ServerConfig>,
    docker: Arc<ServerConfig>,
    /// Absent until the leader has signed the first certificate for the host name.
    public: Option<Arc<ServerConfig>>,
}

/// The clients of the port. They differ in what they trust, and in how they prove who they are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PortClient {
    /// A command line that has the pin of a token.
    Pinned,
    /// A browser, or a command line before its login. It trusts public authorities, or that of the routes.
    Public,
    /// A client of the Docker Engine API. It must show a certificate.
    Docker,
}

/// Tells the clients apart by the name that they ask for, and by whether they offer protocols (ALPN). All browsers offer some, and
/// the `docker` command offers none. A client that pretends to be another gains nothing: each must then prove who it is.
fn client_of(host: &str, name: Option<&str>, offers_protocols: bool) -> PortClient {
    let is_address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok();
    match name {
        Some(NAME_MANAGER) => PortClient::Pinned,
        _ if offers_protocols && name.map_or(is_address, |name| name.eq_ignore_ascii_case(host)) => {
            PortClient::Public
        }
        _ => PortClient::Docker,
    }
}

fn config(
    (chain, key): (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>),
    clients: Arc<dyn ClientCertVerifier>,
    protocols: &[&str],
) -> Result<Arc<ServerConfig>, Failure> {
    let builder =
        ServerConfig::builder_with_provider(identity::provider()).with_safe_default_protocol_versions()?;
    let mut config = builder
        .with_client_cert_verifier(clients)
        .with_single_cert(chain, key)?;
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().into()).collect();
    Ok(Arc::new(config))
}

fn public_config(signed: &SignedChain) -> Result<Arc<ServerConfig>, Failure> {
    let chain = CertificateDer::pem_slice_iter(signed.chain.as_bytes()).collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::from_pem_slice(signed.key.0.as_bytes())?;
    config(
        (chain, key),
        WebPkiClientVerifier::no_client_auth(),
        &["h2", "http/1.1"],
    )
}

impl UserPort {
    fn of(state: &State, own_address: &str) -> Result<Option<Self>, Failure> {
        let (Some(cluster), Some(api), Some(url)) = (state.cluster(), state.api(), access::api_url(state))
        else {
            return Ok(None);
        };
        let authority = UserAuthority::of(&cluster.security)?;
        let mut names = vec![NAME_MANAGER.into(), api.host.trim_matches(['[', ']']).to_owned()];
        names.extend(own_address.parse().map(|at: SocketAddr| at.ip().to_string()));
        let (certificate, key) = authority.sign_manager(names)?;
        let own = || (vec![certificate.clone()], key.clone_key());
        let users =
            WebPkiClientVerifier::builder_with_provider(authority.pin().roots().into(), identity::provider());
        let signed = state.certificate(&api.host).and_then(|c| c.issued.as_deref());
        Ok(Some(Self {
            settings: api.clone(),
            url,
            pinned: config(own(), WebPkiClientVerifier::no_client_auth(), &["h2"])?,
            docker: config(own(), users.build()?, &["http/1.1"])?,
            public: signed.map(public_config).transpose()?,
        }))
    }

    /// The TLS settings for a client that begins with this message. Only those for Docker's clients ask for a certificate.
    pub fn tls_for(&self, hello: &ClientHello<'_>) -> Option<Arc<ServerConfig>> {
        // Browsers do not know the algorithm of the authority for users. One that uses another name gets a warning about the
        // public certificate, and then a page with the right name.
        let knows_authority = hello
            .signature_schemes()
            .contains(&rustls::SignatureScheme::ED25519);
        match client_of(&self.settings.host, hello.server_name(), hello.alpn().is_some()) {
            PortClient::Pinned => Some(self.pinned.clone()),
            PortClient::Public => self.public.clone(),
            PortClient::Docker if !knows_authority && hello.alpn().is_some() => self.public.clone(),
            PortClient::Docker => Some(self.docker.clone()),
        }
    }
}

/// Whether an event may change the settings of the port, or the certificate of its host name.
fn concerns_port(event: &LogEvent, host: Option<&str>) -> bool {
    let LogEvent::Applied(changes) = event else {
        return true;
    };
    changes.items.iter().any(|change| match change.key {
        Key::Certificate(_) => change
            .after
            .as_ref()
            .is_some_and(|after| Some(after.name()) == host),
        key => key == Key::Access(API_ID),
    })
}

impl Manager {
    /// Calls `tell` with the wanted port for users, now and after each change. A node that is no manager has none. Never returns.
    pub async fn follow_user_port(&self, tell: impl Fn(Option<UserPort>)) {
        let mut raft_id = self.raft_id();
        loop {
            raft_id.mark_unchanged();
            let follow = async {
                self.follow_state(&tell).await;
                tell(None);
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = follow => {}
                _ = raft_id.changed() => {}
            }
        }
    }

    /// Returns when this node has no log, or no log any more.
    async fn follow_state(&self, tell: &impl Fn(Option<UserPort>)) -> Option<()> {
        let mut subscription = self.cluster()?.log.subscribe();
        loop {
            let state = self.cluster()?.log.read();
            let port = UserPort::of(&state, &self.keychain().addresses().address).unwrap_or_else(|error| {
                tracing::error!(%error, "cannot make the certificates of the port for users");
                None
            });
            let host = state.api().map(|api| api.host.clone());
            drop(state);
            tell(port);
            while !concerns_port(&subscription.next().await?, host.as_deref()) {}
        }
    }

    /// Sets the reason why the daemon cannot open the port for users; absent: there is none. `rswarm info` shows it.
    pub fn set_user_port_problem(&self, problem: Option<String>) {
        *self.shared.user_port_problem.lock() = problem;
    }

    /// The problems of the port for users, for `rswarm info`.
    pub(crate) fn user_port_warnings(&self, state: &State) -> Vec<String> {
        let Some(api) = state.api() else {
            return Vec::new();
        };
        let failed = certificates::status(state, &api.host).filter(|status| !status.error.is_empty());
        let failed = failed.map(|status| {
            format!(
                "the API host {} gets no new certificate: {}",
                api.host, status.error
            )
        });
        let taken = self.shared.user_port_problem.lock().clone();
        taken.into_iter().chain(failed).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_browser_at_the_api_host_is_asked_for_a_certificate() {
        for (host, name, offers_protocols, wanted) in [
            ("prod.test", Some("prod.test"), true, PortClient::Public),
            ("prod.test", Some("prod.test"), false, PortClient::Docker),
            ("prod.test", None, true, PortClient::Docker),
            ("prod.test", Some(NAME_MANAGER), true, PortClient::Pinned),
            ("192.0.2.1", None, true, PortClient::Public),
            ("[fd00::1]", None, true, PortClient::Public),
            ("192.0.2.1", None, false, PortClient::Docker),
        ] {
            assert_eq!(client_of(host, name, offers_protocols), wanted, "{host} {name:?}");
        }
    }
}
