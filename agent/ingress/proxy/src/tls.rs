//! The certificates of the proxy, and its answers to ACME challenges.

use std::collections::HashMap;
use std::sync::Arc;

use ingress_core::{PemCertificate, find_by_name};
use parking_lot::RwLock;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::crypto::ring::{Ticketer, default_provider};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio_rustls::TlsAcceptor;

/// The protocol of a TLS-ALPN-01 validation, which ends with the handshake.
pub(crate) const ACME_PROTOCOL: &[u8] = b"acme-tls/1";
pub(crate) const HTTP2_PROTOCOL: &[u8] = b"h2";

type KeysByName = RwLock<HashMap<String, Arc<CertifiedKey>>>;

/// All workers share the certificates. Only a handshake takes a lock.
#[derive(Debug, Default)]
pub(crate) struct CertificateStore {
    certificates: KeysByName,
    challenges: KeysByName,
}

impl CertificateStore {
    /// Adds, replaces or removes a certificate. After an error, the earlier certificate stays.
    pub(crate) fn set_certificate(&self, name: &str, pem: Option<&PemCertificate>) -> Result<(), String> {
        set(&self.certificates, name, pem.map(read_certificate).transpose()?);
        Ok(())
    }

    /// Adds, replaces or removes the answer to a TLS-ALPN-01 challenge.
    pub(crate) fn set_challenge(&self, name: &str, key_authorization: Option<&String>) -> Result<(), String> {
        let key = key_authorization
            .map(|text| challenge_certificate(name, text))
            .transpose();
        set(
            &self.challenges,
            name,
            key.map_err(|error| format!("cannot answer the TLS-ALPN-01 challenge: {error}"))?,
        );
        Ok(())
    }
}

fn set(keys: &KeysByName, name: &str, key: Option<CertifiedKey>) {
    match key {
        Some(key) => keys.write().insert(name.to_owned(), Arc::new(key)),
        None => keys.write().remove(name),
    };
}

fn read_certificate(pem: &PemCertificate) -> Result<CertifiedKey, String> {
    let chain = CertificateDer::pem_slice_iter(pem.chain.as_bytes()).collect::<Result<Vec<_>, _>>();
    let chain = chain
        .ok()
        .filter(|chain| !chain.is_empty())
        .ok_or("the certificate is not in PEM format")?;
    let key = PrivateKeyDer::from_pem_slice(pem.key.as_bytes())
        .map_err(|_| "the private key is not in PEM format")?;
    let key = any_supported_type(&key)
        .map_err(|_| "the private key is not RSA of 2048 to 4096 bits, P-256, P-384 or Ed25519")?;
    let certified = CertifiedKey::new(chain, key);
    match certified.keys_match() {
        Ok(()) => Ok(certified),
        Err(rustls::Error::InconsistentKeys(_)) => {
            Err("the private key does not belong to the first certificate".into())
        }
        Err(error) => Err(format!("the certificate cannot be used: {error}")),
    }
}

fn challenge_certificate(
    name: &str,
    key_authorization: &str,
) -> Result<CertifiedKey, Box<dyn std::error::Error>> {
    let digest = ring::digest::digest(&ring::digest::SHA256, key_authorization.as_bytes());
    let mut parameters = rcgen::CertificateParams::new([name.to_owned()])?;
    parameters
        .custom_extensions
        .push(rcgen::CustomExtension::new_acme_identifier(digest.as_ref()));
    let key = rcgen::KeyPair::generate()?;
    let certificate = parameters.self_signed(&key)?.der().clone();
    // The checks of `CertifiedKey::from_der` would refuse the critical extension.
    Ok(CertifiedKey::new(
        vec![certificate],
        any_supported_type(&PrivateKeyDer::Pkcs8(key.serialize_der().into()))?,
    ))
}

impl ResolvesServerCert for CertificateStore {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().unwrap_or_default().trim_end_matches('.');
        if hello
            .alpn()
            .is_some_and(|protocols| protocols.eq([ACME_PROTOCOL]))
        {
            return self.challenges.read().get(name).cloned();
        }
        let certificates = self.certificates.read();
        find_by_name(name, |name| certificates.get(name))
            .or_else(|| certificates.get(""))
            .cloned()
    }
}

/// Returns the TLS settings of all workers. They share the key of the tickets, so any worker resumes any session.
pub(crate) fn acceptor(store: Arc<CertificateStore>) -> Result<TlsAcceptor, rustls::Error> {
    let builder = rustls::ServerConfig::builder_with_provider(Arc::new(default_provider()));
    let mut config = builder
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(store);
    config.alpn_protocols = [HTTP2_PROTOCOL, b"http/1.1", b"http/1.0", ACME_PROTOCOL]
        .map(Vec::from)
        .into();
    config.ticketer = Ticketer::new()?;
    config.send_tls13_tickets = 1;
    Ok(Arc::new(config).into())
}
