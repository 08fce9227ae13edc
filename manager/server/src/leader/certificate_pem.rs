//! Makes and reads the keys and certificates of routes. The authority for routes is not that of the nodes: browsers trust it, and
//! it gives no access to the cluster.

use std::net::IpAddr;
use std::time::Duration;

use causes::chain as why;
use instant_acme::CertificateIdentifier;
use manager_core::certificates::CertificateOutcome;
use model::object::{Authority, Confidential, SignedChain};
use model::{ClusterId, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, PublicKeyData,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, Der};
use x509_parser::extensions::{GeneralName, ParsedExtension};

use crate::ca;

/// Lifetime of a certificate that the cluster signs.
const LIFETIME: Duration = Duration::from_secs(90 * 24 * 3600);

/// The time of a number of seconds since 1970.
pub(super) fn timestamp(seconds: i64) -> Timestamp {
    Timestamp(u64::try_from(seconds).unwrap_or(0).saturating_mul(1000))
}

/// Creates a key for a certificate (ECDSA with P-256).
pub(super) fn new_key() -> Result<Confidential, String> {
    Ok(Confidential(KeyPair::generate().map_err(why)?.serialize_pem()))
}

/// Creates the authority of a cluster for routes.
pub(super) fn new_authority(cluster: ClusterId, now: Timestamp) -> Result<Authority, String> {
    let mut params = ca::authority_params(now);
    // A client may trust the authorities of several clusters, and finds them by name.
    params
        .distinguished_name
        .push(DnType::CommonName, format!("rswarm routes {}", cluster.short()));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let key = KeyPair::generate().map_err(why)?;
    Ok(Authority {
        certificate: params.self_signed(&key).map_err(why)?.pem(),
        key: key.serialize_pem(),
    })
}

fn params(name: &str) -> Result<CertificateParams, String> {
    let mut params = CertificateParams::new([name.trim_matches(['[', ']']).to_owned()]).map_err(why)?;
    params.distinguished_name = DistinguishedName::new();
    Ok(params)
}

/// Signs a certificate for a host name or an IP address, with a new key.
pub(super) fn sign(authority: &Authority, name: &str, now: Timestamp) -> Result<CertificateOutcome, String> {
    let (mut params, key) = (params(name)?, KeyPair::generate().map_err(why)?);
    params.distinguished_name.push(DnType::OrganizationName, "rswarm");
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    (params.not_before, params.not_after) = (ca::backdated(now), ca::date(now + LIFETIME));
    let signed = params
        .signed_by(&key, &ca::issuer(authority).map_err(why)?)
        .map_err(why)?;
    issued(name, signed.pem(), Confidential(key.serialize_pem()), None)
}

/// The request for a certificate (PKCS#10), in DER format.
pub(super) fn request(name: &str, key: &Confidential) -> Result<Vec<u8>, String> {
    let key = KeyPair::from_pem(&key.0).map_err(why)?;
    Ok(params(name)?.serialize_request(&key).map_err(why)?.der().to_vec())
}

/// Checks that a chain can be served for a name with a key, and reads its dates.
pub(super) fn issued(
    name: &str,
    chain: String,
    key: Confidential,
    directory: Option<String>,
) -> Result<CertificateOutcome, String> {
    let all = CertificateDer::pem_slice_iter(chain.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .map_err(why)?;
    let first = all.first().ok_or("the answer is not in PEM format")?;
    let (_, x509) = x509_parser::parse_x509_certificate(first).map_err(why)?;
    if x509.public_key().raw != KeyPair::from_pem(&key.0).map_err(why)?.subject_public_key_info() {
        return Err("it is for another key".into());
    }
    let is_meant = |other: &GeneralName<'_>| match other {
        GeneralName::DNSName(other) => other.eq_ignore_ascii_case(name),
        GeneralName::IPAddress(_) => name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok(),
        _ => false,
    };
    let names = x509.subject_alternative_name().map_err(why)?;
    if !names.is_some_and(|names| names.value.general_names.iter().any(is_meant)) {
        return Err("it is for another name".into());
    }
    let expires_at = timestamp(x509.validity().not_after.timestamp());
    Ok(CertificateOutcome::Issued {
        valid_from: timestamp(x509.validity().not_before.timestamp()),
        signed: SignedChain {
            chain,
            key,
            directory,
            expires_at,
            renew_at: expires_at,
        },
    })
}

/// The name under which an authority knows the first certificate of a chain (RFC 9773).
pub(super) fn renewal_id(chain: &str) -> Option<CertificateIdentifier<'static>> {
    let der = CertificateDer::from_pem_slice(chain.as_bytes()).ok()?;
    let (_, x509) = x509_parser::parse_x509_certificate(&der).ok()?;
    let key = x509
        .iter_extensions()
        .find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(authority) => authority.key_identifier.as_ref(),
            _ => None,
        })?;
    Some(CertificateIdentifier::new(
        Der::from_slice(key.0),
        Der::from_slice(x509.raw_serial()),
    ))
}
