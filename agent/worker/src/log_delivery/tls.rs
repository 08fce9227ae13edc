//! Connections with TLS to the systems that receive logs.

use std::fs;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use image::own_certificate;
use model::spec::LogTls;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use server_trust::{ServerVerifier, tls_client_config};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::blocking::blocking;

/// Maximum size of a file with certificates or a key, in bytes. All public authorities together have a quarter of it.
const FILE_MAX: u64 = 1 << 20;
/// Time that a receiver gets to judge the certificate of this node, besides the duration of the handshake.
const REFUSAL_WAIT: Duration = Duration::from_millis(200);

/// An open connection with TLS.
pub(super) struct TlsLink(TlsStream<TcpStream>);

impl TlsLink {
    /// Connects to `HOST:PORT`. Reads the files each time, so renewed certificates need no restart.
    pub(super) async fn open(address: &str, tls: &LogTls) -> io::Result<Self> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let name =
            ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?;
        let stream = resolver::connect(address).await?;
        let tls = tls.clone();
        let config = blocking(move || client_config(&tls))
            .await
            .map_err(io::Error::other)?;
        let connector = TlsConnector::from(Arc::new(config.map_err(io::Error::other)?));
        let failed = |e: io::Error| io::Error::new(e.kind(), format!("TLS with {address}: {e}"));
        let began = Instant::now();
        let mut link = Self(connector.connect(name, stream).await.map_err(failed)?);
        // A receiver refuses the certificate of a client only after the handshake. Lines that were sent until then would be lost.
        match tokio::time::timeout(began.elapsed() + REFUSAL_WAIT, link.ended()).await {
            Ok(error) => Err(failed(error)),
            Err(_) => Ok(link),
        }
    }

    /// Waits until the receiver ends the connection, and returns the reason.
    async fn ended(&mut self) -> io::Error {
        let mut ignored = [0; 512];
        loop {
            match self.0.read(&mut ignored).await {
                Ok(1..) => {}
                Err(error) if error.kind() != ErrorKind::UnexpectedEof => return error,
                Ok(0) | Err(_) => {
                    return io::Error::new(
                        ErrorKind::ConnectionAborted,
                        "the receiver closed the connection: its log may say why",
                    );
                }
            }
        }
    }

    /// Sends a message. Fails if the receiver has ended the connection, because a write alone would succeed and lose the message.
    pub(super) async fn send(&mut self, message: &[u8]) -> io::Result<()> {
        if let Some(error) = self.ended().now_or_never() {
            return Err(error);
        }
        self.0.write_all(message).await?;
        self.0.flush().await
    }

    /// Ends the connection, and waits until the receiver has read everything.
    pub(super) async fn close(mut self) {
        if self.0.shutdown().await.is_ok() {
            self.ended().await;
        }
    }
}

/// Reads the files of a connection. Blocks.
///
/// # Errors
/// One sentence that names the file.
pub(crate) fn client_config(tls: &LogTls) -> Result<ClientConfig, String> {
    let verifier: Arc<dyn ServerCertVerifier> = if tls.skips_verification {
        Arc::new(AnyServer)
    } else {
        let mut verifier = ServerVerifier::of_system();
        if let Some(path) = &tls.authorities {
            for certificate in read_pem(path, "certificate")? {
                verifier.trust(certificate).map_err(|e| unusable(path, e))?;
            }
        }
        Arc::new(verifier)
    };
    let Some((chain, key)) = &tls.own else {
        return Ok(tls_client_config(verifier, None));
    };
    let secret: PrivateKeyDer<'_> = read_pem(key, "key without a password")?.remove(0);
    let own = own_certificate(read_pem(chain, "certificate")?, secret)
        .map_err(|e| unusable(chain, format!("it does not work with the key {key} ({e})")))?;
    Ok(tls_client_config(verifier, Some(own)))
}

fn unusable(path: &str, why: impl std::fmt::Display) -> String {
    format!("the log driver cannot use the file {path} of this node: {why}")
}

/// Reads all certificates or all keys of a file. Returns at least one.
fn read_pem<T: PemObject>(path: &str, what: &str) -> Result<Vec<T>, String> {
    let found = fs::metadata(path).map_err(|e| unusable(path, e))?;
    if !found.is_file() || found.len() > FILE_MAX {
        return Err(unusable(
            path,
            format!("it is no regular file of at most {FILE_MAX} bytes"),
        ));
    }
    let bytes = fs::read(path).map_err(|e| unusable(path, e))?;
    let text = model::bom::decode(&bytes).map_err(|e| unusable(path, e))?;
    let all = T::pem_slice_iter(text.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .ok();
    all.filter(|all| !all.is_empty())
        .ok_or_else(|| unusable(path, format!("it contains no {what} in PEM format")))
}

/// Accepts every server. Signatures prove nothing without a verified certificate, and the check would refuse old forms of certificates.
#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _server: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _server: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _server: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        proto::identity::provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use rustls::server::WebPkiClientVerifier;
    use rustls::{RootCertStore, ServerConfig};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    /// Writes a self-signed certificate for a host, and its key. Returns both paths.
    fn identity(folder: &Path, name: &str, host: &str) -> (String, String) {
        let made = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
        let write = |ending: &str, text: String| {
            let path = format!("{}/{name}.{ending}", folder.display());
            fs::write(&path, text).unwrap();
            path
        };
        (
            write("pem", made.cert.pem()),
            write("key", made.signing_key.serialize_pem()),
        )
    }

    /// Sends a line to a receiver that admits only one client. Returns what has arrived.
    async fn received(server: &(String, String), client: &str, tls: &LogTls) -> io::Result<String> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(read_pem(client, "").unwrap());
        let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), proto::identity::provider());
        let config = ServerConfig::builder_with_provider(proto::identity::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(clients.build().unwrap())
            .with_single_cert(
                read_pem(&server.0, "").unwrap(),
                read_pem(&server.1, "").unwrap().remove(0),
            );
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let receiving = async {
            let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
            let mut stream = acceptor.accept(listener.accept().await?.0).await?;
            let mut text = String::new();
            stream.read_to_string(&mut text).await.map(|_| text)
        };
        let sending = async {
            let mut link = TlsLink::open(&address, tls).await?;
            link.send(b"one").await?;
            link.close().await;
            io::Result::Ok(())
        };
        let (text, sent) = tokio::join!(receiving, sending);
        // The sender must notice each failure, or it would take the line for delivered.
        sent.map(|()| text.unwrap())
    }

    #[tokio::test]
    async fn a_line_counts_as_sent_only_if_both_sides_accept_the_certificates() {
        let dir = tempfile::tempdir().unwrap();
        let server = identity(dir.path(), "server", "127.0.0.1");
        let other = identity(dir.path(), "other", "logs.example");
        let node = identity(dir.path(), "node", "node.example");
        let mixed = (node.0.clone(), other.1.clone());
        let [missing, key, folder] = [
            format!("{}.gone", node.0),
            node.1.clone(),
            dir.path().display().to_string(),
        ];
        for (shown, authorities, own, skips_verification, expected) in [
            (&server, Some(&server.0), Some(&node), false, "one"),
            (&other, None, Some(&node), true, "one"),
            (&server, None, Some(&node), false, "invalid peer certificate"),
            (&other, Some(&other.0), Some(&node), false, "not valid for name"),
            (&server, Some(&server.0), None, false, "TLS with 127.0.0.1"),
            (
                &server,
                Some(&server.0),
                Some(&other),
                false,
                "TLS with 127.0.0.1",
            ),
            (
                &server,
                Some(&server.0),
                Some(&mixed),
                false,
                "does not work with the key",
            ),
            (&server, Some(&missing), None, false, "node.pem.gone of this node"),
            (&server, Some(&key), None, false, "no certificate in PEM format"),
            (&server, Some(&folder), None, false, "no regular file"),
        ] {
            let tls = LogTls {
                authorities: authorities.cloned(),
                own: own.cloned(),
                skips_verification,
            };
            match received(shown, &node.0, &tls).await {
                Ok(text) => assert_eq!(text, expected),
                Err(error) => assert!(
                    expected != "one" && error.to_string().contains(expected),
                    "{tls:?}: {error}"
                ),
            }
        }
    }
}
