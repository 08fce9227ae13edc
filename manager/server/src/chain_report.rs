//! Judges a certificate with its chain and its key as a browser would.

#[cfg(test)]
pub(crate) mod tests;

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;
use std::time::Duration;

use manager_core::certificates::wildcard_above;
use model::Timestamp;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::oid_registry::{OID_PKCS1_MD5WITHRSAENC, OID_PKCS1_SHA1WITHRSA, OID_SIG_ED25519};

/// Maximum number of certificates that are followed from the first one to a root. Issuers can form a circle.
const PATH_MAX: usize = 8;
/// Time by which the clock of an authority may be ahead.
const CLOCK_SKEW: Duration = Duration::from_secs(5 * 60);

/// The authorities that this host trusts. They stand for those of browsers.
pub(crate) fn host_roots() -> &'static RootCertStore {
    static ROOTS: LazyLock<RootCertStore> = LazyLock::new(|| {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        roots
    });
    &ROOTS
}

/// The time of a number of seconds since 1970.
pub(crate) fn timestamp(seconds: i64) -> Timestamp {
    Timestamp(u64::try_from(seconds).unwrap_or(0).saturating_mul(1000))
}

/// The start of the validity of the first certificate in a PEM text.
pub(crate) fn valid_from(chain: &str) -> Option<Timestamp> {
    let der = CertificateDer::from_pem_slice(chain.as_bytes()).ok()?;
    let (_, first) = x509_parser::parse_x509_certificate(&der).ok()?;
    Some(dates(&first).0)
}

/// Where a chain leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChainTrust {
    /// To a known root.
    Trusted,
    /// To an unknown root, which clients may have installed.
    Private,
    /// To an issuer that is neither in the chain nor a known root.
    Incomplete,
    /// To the certificate itself.
    SelfSigned,
}

/// The findings about a certificate that a proxy can serve.
#[derive(Debug, Clone)]
pub(crate) struct ChainReport {
    pub(crate) issuer: String,
    pub(crate) valid_from: Timestamp,
    pub(crate) expires_at: Timestamp,
    pub(crate) trust: ChainTrust,
    /// Its host names and addresses, as routes write them.
    names: Vec<String>,
    /// Why browsers refuse it for every name.
    flaw: Option<String>,
}

impl ChainReport {
    /// Judges a PEM text with a chain and its key.
    ///
    /// # Errors
    /// Why no proxy can serve it.
    pub(crate) fn of(pem: &[u8], roots: &RootCertStore, now: Timestamp) -> Result<Self, String> {
        let chain = read(pem)?;
        let (_, first) = x509_parser::parse_x509_certificate(&chain[0])
            .map_err(|error| format!("its certificate cannot be read: {error}"))?;
        let (valid_from, expires_at) = dates(&first);
        let now = valid_from.clamp(now, now + CLOCK_SKEW);
        let others = chain[1..]
            .iter()
            .filter_map(|der| Some(x509_parser::parse_x509_certificate(der).ok()?.1));
        let others: Vec<X509Certificate<'_>> = others.collect();
        // Browsers accept the issuers in any order.
        let path = std::iter::successors(Some(&first), |last| {
            let issuers = others
                .iter()
                .filter(|other| !is_root(last) && other.subject().as_raw() == last.issuer().as_raw());
            issuers.max_by_key(|issuer| dates(issuer).1)
        });
        let issuers: Vec<&X509Certificate<'_>> = path.take(PATH_MAX).skip(1).collect();
        let (trust, flaw) = match verify(&chain, roots, now) {
            Ok(()) => (ChainTrust::Trusted, None),
            Err(_) if is_root(&first) => (ChainTrust::SelfSigned, None),
            Err(_) if issuers.is_empty() => (ChainTrust::Incomplete, None),
            Err(_) => (ChainTrust::Private, flaw_of_issuers(&chain, &issuers, now)),
        };
        Ok(Self {
            issuer: format!(
                "{:.200}",
                first.issuer().to_string().replace(char::is_control, " ")
            ),
            valid_from,
            expires_at,
            trust,
            names: names(&first),
            flaw: flaw_of_any("the certificate", &first, now)
                .or_else(|| flaw_of_usage(&first))
                .or(flaw),
        })
    }

    /// Why browsers refuse it for the host of a route, even if they trust its authority. Any name is right for the host `*`.
    pub(crate) fn flaw(&self, host: &str) -> Option<String> {
        let wildcard = wildcard_above(host);
        if host == "*"
            || self
                .names
                .iter()
                .any(|name| name == host || Some(name) == wildcard.as_ref())
        {
            return self.flaw.clone();
        }
        Some(if self.names.is_empty() {
            "the certificate has no subject alternative name".into()
        } else {
            format!(
                "the certificate is not for {host}, but for {:.200}",
                self.names.join(", ")
            )
        })
    }

    /// Why browsers refuse it unless their users have installed its authority.
    pub(crate) fn distrust(&self) -> Option<String> {
        let issuer = &self.issuer;
        match self.trust {
            ChainTrust::Trusted => None,
            ChainTrust::Private => Some(format!(
                "the chain of \"{issuer}\" leads to no root that the manager's host trusts"
            )),
            ChainTrust::Incomplete => Some(format!(
                "the chain lacks the certificate of the issuer \"{issuer}\""
            )),
            ChainTrust::SelfSigned => Some("the certificate is self-signed".into()),
        }
    }
}

/// The certificates of a text that has the key of the first one. The result is not empty.
fn read(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem = routing::split_pem(&String::from_utf8_lossy(pem));
    let chain = CertificateDer::pem_slice_iter(pem.chain.as_bytes()).collect::<Result<Vec<_>, _>>();
    let chain = chain
        .ok()
        .filter(|chain| !chain.is_empty())
        .ok_or("it has no readable certificate")?;
    let key =
        PrivateKeyDer::from_pem_slice(pem.key.as_bytes()).map_err(|_| "it has no readable private key")?;
    match CertifiedKey::from_der(chain, key, &proto::identity::provider()) {
        Ok(certified) => Ok(certified.cert),
        Err(rustls::Error::InconsistentKeys(_)) => {
            Err("the private key does not belong to its first certificate".into())
        }
        Err(error) => Err(format!("its certificate or key cannot be used: {error}")),
    }
}

fn verify(chain: &[CertificateDer<'_>], roots: &RootCertStore, now: Timestamp) -> Result<(), rustls::Error> {
    let now = UnixTime::since_unix_epoch(Duration::from_millis(now.0));
    let algorithms = proto::identity::provider().signature_verification_algorithms.all;
    let first = ParsedCertificate::try_from(&chain[0])?;
    verify_server_cert_signed_by_trust_anchor(&first, roots, &chain[1..], now, algorithms)
}

fn is_root(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

fn dates(certificate: &X509Certificate<'_>) -> (Timestamp, Timestamp) {
    let validity = certificate.validity();
    (
        timestamp(validity.not_before.timestamp()),
        timestamp(validity.not_after.timestamp()),
    )
}

fn names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(names)) = certificate.subject_alternative_name() else {
        return Vec::new();
    };
    let written = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) if name.parse::<Ipv4Addr>().is_err() => {
            Some(name.to_ascii_lowercase().replace(char::is_control, " "))
        }
        GeneralName::IPAddress(bytes) => match <[u8; 4]>::try_from(*bytes) {
            Ok(bytes) => Some(Ipv4Addr::from(bytes).to_string()),
            Err(_) => Some(format!(
                "[{}]",
                Ipv6Addr::from(<[u8; 16]>::try_from(*bytes).ok()?)
            )),
        },
        _ => None,
    };
    names.value.general_names.iter().filter_map(written).collect()
}

/// A flaw that each certificate of a chain can have. The sentence calls the certificate `what`.
fn flaw_of_any(what: &str, certificate: &X509Certificate<'_>, now: Timestamp) -> Option<String> {
    let (from, until) = dates(certificate);
    let is_weak =
        [OID_PKCS1_MD5WITHRSAENC, OID_PKCS1_SHA1WITHRSA].contains(&certificate.signature_algorithm.algorithm);
    if until <= now {
        Some(format!(
            "{what} expired at {}, by the manager's clock",
            until.rfc3339()
        ))
    } else if now < from {
        Some(format!(
            "{what} is not valid before {}, by the manager's clock",
            from.rfc3339()
        ))
    } else if certificate.public_key().algorithm.algorithm == OID_SIG_ED25519 {
        Some(format!("{what} has an Ed25519 key instead of RSA or ECDSA"))
    } else {
        (is_weak && !is_root(certificate)).then(|| format!("{what} is signed with SHA-1 or MD5"))
    }
}

fn flaw_of_usage(certificate: &X509Certificate<'_>) -> Option<String> {
    let is_for_others =
        matches!(certificate.extended_key_usage(), Ok(Some(usage)) if !usage.value.server_auth);
    let cannot_sign = matches!(certificate.key_usage(), Ok(Some(usage)) if !usage.value.digital_signature());
    (is_for_others || cannot_sign)
        .then(|| "the key usage of the certificate lacks serverAuth or digitalSignature".into())
}

/// Why even a client that trusts the last of the issuers refuses the chain.
fn flaw_of_issuers(
    chain: &[CertificateDer<'_>],
    issuers: &[&X509Certificate<'_>],
    now: Timestamp,
) -> Option<String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates([CertificateDer::from(issuers.last()?.as_raw())]);
    if matches!(
        verify(chain, &roots, now),
        Err(rustls::Error::InvalidCertificate(CertificateError::BadSignature))
    ) {
        return Some("an issuer in the chain has the right name, but another key".into());
    }
    issuers
        .iter()
        .find_map(|issuer| flaw_of_any("an issuer in the chain", issuer, now))
}
