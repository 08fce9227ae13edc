//! The state of the certificate of each route, for operators and their metrics. It contains no key.

use std::collections::BTreeMap;

use manager_core::{State, certificates, routes};
use model::spec::{Route, RouteTls};
use proto::control::RouteCertificate;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

/// Looks up certificates in one state. It reads each secret once, however many routes name it.
pub(crate) struct RouteCertificates<'a> {
    state: &'a State,
    of_secrets: BTreeMap<String, RouteCertificate>,
}

impl<'a> RouteCertificates<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        Self {
            state,
            of_secrets: BTreeMap::new(),
        }
    }

    /// Returns the state of the certificate of a route; `None` if the route has none of its own.
    pub(crate) fn of(&mut self, route: &Route) -> Option<RouteCertificate> {
        let state = self.state;
        match &route.tls {
            RouteTls::Off | RouteTls::Passthrough => None,
            RouteTls::Auto if route.is_for_any_host() => None,
            RouteTls::Auto => Some(issued(state, &route.host).unwrap_or_default()),
            RouteTls::Secret(name) => Some(
                self.of_secrets
                    .entry(name.clone())
                    .or_insert_with(|| given(state, name))
                    .clone(),
            ),
        }
    }
}

fn issued(state: &State, host: &str) -> Option<RouteCertificate> {
    let status = certificates::status(state, host)?;
    Some(RouteCertificate {
        issuer: status.issuer,
        is_stand_in: status.is_stand_in,
        expires_at_ms: status.expires_at.map_or(0, |at| at.0),
        error: status.error,
        failures: status.failures,
        retry_at_ms: status.retry_at.map_or(0, |at| at.0),
    })
}

fn given(state: &State, name: &str) -> RouteCertificate {
    let secret = routes::secret_named(state, name);
    secret
        .and_then(|secret| read(&secret.spec.data))
        .unwrap_or_else(|| RouteCertificate {
            error: format!("the secret {name} has no certificate that can be read"),
            ..RouteCertificate::default()
        })
}

/// Reads the issuer and the end of the first certificate in a PEM text.
fn read(pem: &[u8]) -> Option<RouteCertificate> {
    let der = CertificateDer::from_pem_slice(pem).ok()?;
    let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
    let seconds = u64::try_from(certificate.validity().not_after.timestamp()).unwrap_or(0);
    Some(RouteCertificate {
        issuer: certificate.issuer().to_string(),
        expires_at_ms: seconds.saturating_mul(1000).max(1),
        ..RouteCertificate::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_given_certificate_is_read_after_its_key() {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(["a.test".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(2030, 1, 1);
        let pem = key.serialize_pem() + &params.self_signed(&key).unwrap().pem();
        assert_eq!(read(pem.as_bytes()).unwrap().expires_at_ms, 1_893_456_000_000);
        assert_eq!(read(key.serialize_pem().as_bytes()), None);
    }
}
