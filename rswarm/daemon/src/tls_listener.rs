//! Servers of the daemon for other hosts: over TLS, and only for clients with a certificate if the operator has an authority for them.

mod clients;

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::serve::Listener;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::DaemonError;

/// Longest time for a TLS handshake.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// Maximum number of TLS handshakes at the same time. Further clients wait.
const HANDSHAKES_MAX: usize = 64;
/// Pause after a connection could not be accepted, for example because too many files are open.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Accepts the connections of a [`TlsServer`].
pub(crate) struct TlsListener {
    ready: mpsc::Receiver<(TlsStream<TcpStream>, SocketAddr)>,
    address: SocketAddr,
}

/// A server for other hosts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TlsServer {
    /// Name of the server in messages.
    pub(crate) name: &'static str,
    /// The option of the daemon with the address of the server.
    pub(crate) address_option: &'static str,
    /// Whether the server refuses to start without an authority for the certificates of clients.
    pub(crate) needs_authority: bool,
}

impl TlsServer {
    fn wrong(self, path: &Path, what: impl std::fmt::Display) -> DaemonError {
        DaemonError::new(format!(
            "{} cannot use {} for TLS: {what}",
            self.name,
            path.display()
        ))
    }

    fn read(self, path: &Path) -> Result<String, DaemonError> {
        crate::settings::read_file(path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => {
                self.wrong(path, "the file is missing: put it there, or name another folder")
            }
            _ => self.wrong(path, error),
        })
    }

    fn certificates(self, path: &Path) -> Result<Vec<CertificateDer<'static>>, DaemonError> {
        let text = self.read(path)?;
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
        let found = found.map_err(|e| self.wrong(path, e))?;
        if found.is_empty() {
            return Err(self.wrong(path, "it contains no certificate"));
        }
        Ok(found)
    }

    /// Checks the certificates of clients, if the folder has an authority for them.
    fn check_of_clients(self, folder: &Path) -> Result<Arc<dyn ClientCertVerifier>, DaemonError> {
        let file = folder.join("ca.pem");
        if !self.needs_authority && !file.exists() {
            return Ok(WebPkiClientVerifier::no_client_auth());
        }
        let check = clients::ClientVerifier::new(self.certificates(&file)?);
        Ok(Arc::new(check.map_err(|e| self.wrong(&file, e))?))
    }

    /// Reads the files of the server, which have the names of Docker: `ca.pem`, `cert.pem` and `key.pem`.
    fn config(self, folder: &Path) -> Result<ServerConfig, DaemonError> {
        let clients = self.check_of_clients(folder)?;
        let certificate = self.certificates(&folder.join("cert.pem"))?;
        let file = folder.join("key.pem");
        let key = self.read(&file)?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|e| self.wrong(&file, e))?;
        let builder = ServerConfig::builder_with_provider(proto::identity::provider());
        let builder = builder
            .with_safe_default_protocol_versions()
            .map_err(|e| self.wrong(folder, e))?;
        let own =
            image::own_certificate(certificate, key).map_err(|e| self.wrong(&folder.join("cert.pem"), e))?;
        Ok(builder
            .with_client_cert_verifier(clients)
            .with_cert_resolver(Arc::new(own)))
    }

    /// Listens at `address` with the files in `folder`.
    pub(crate) async fn bind(self, address: SocketAddr, folder: &Path) -> Result<TlsListener, DaemonError> {
        let acceptor = TlsAcceptor::from(Arc::new(self.config(folder)?));
        let listener = TcpListener::bind(address).await.map_err(|e| {
            DaemonError::new(format!(
                "cannot listen at {address} for {}: {e}: choose another {}",
                self.name, self.address_option
            ))
        })?;
        let address = listener.local_addr()?;
        let (sender, ready) = mpsc::channel(HANDSHAKES_MAX);
        tokio::spawn(accept(self.name, listener, acceptor, sender));
        Ok(TlsListener { ready, address })
    }
}

async fn accept(
    server: &'static str,
    listener: TcpListener,
    acceptor: TlsAcceptor,
    ready: mpsc::Sender<(TlsStream<TcpStream>, SocketAddr)>,
) {
    let slots = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = ready.closed() => return,
        };
        let (stream, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a client of {server}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Ok(slot) = slots.clone().acquire_owned().await else {
            return;
        };
        let (acceptor, ready) = (acceptor.clone(), ready.clone());
        tokio::spawn(async move {
            let _slot = slot;
            match tokio::time::timeout(HANDSHAKE_LIMIT, acceptor.accept(stream)).await {
                Ok(Ok(stream)) => drop(ready.send((stream, address)).await),
                Ok(Err(error)) => {
                    tracing::info!(%error, %address, "refused a client of {server}");
                }
                Err(_) => {}
            }
        });
    }
}

impl Listener for TlsListener {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        match self.ready.recv().await {
            Some(accepted) => accepted,
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<Self::Addr> {
        Ok(self.address)
    }
}
