//! Describes a certificate for operators, without its key.

use model::Timestamp;
use model::object::{Certificate, Cluster};

use super::choice::lender;
use super::outcome::current;
use super::step::account;
use crate::state::State;

/// What operators may know of a certificate. Its times are those of the wall clock.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CertificateStatus {
    /// The URL of the ACME directory that issued the certificate, `secret` or `cluster`.
    pub issuer: String,
    /// Whether the cluster has signed, although the ACME authority should.
    pub is_stand_in: bool,
    /// End of the validity.
    pub expires_at: Option<Timestamp>,
    /// Time at which the renewal begins.
    pub renew_at: Option<Timestamp>,
    /// Why the last attempt failed; empty: it did not.
    pub error: String,
    /// Number of failed attempts in a row.
    pub failures: u32,
    /// Time of the next attempt after a failure.
    pub retry_at: Option<Timestamp>,
    /// Whether an order is open.
    pub is_ordering: bool,
    /// Why it serves in place of one that the signer of the name has issued for it; empty: it does not.
    pub note: String,
}

/// Describes the certificate for a host name, as its routes write it; `None` if it has none yet.
pub fn status(state: &State, name: &str) -> Option<CertificateStatus> {
    let certificate = state.certificate(name)?;
    let issued = certificate.issued.as_deref();
    let is_ordered = state.acme().is_some_and(|acme| acme.signs(name));
    let issuers = state.issuers().filter(|_| is_ordered && account(state).is_none());
    let failure = current(state, issuers.and_then(|issuers| issuers.failure.as_ref()))
        .or(current(state, certificate.failure.as_ref()));
    let is_stand_in = is_ordered && issued.is_none_or(|issued| issued.is_of_cluster());
    let held_back = (is_stand_in && state.is_drill()).then(|| Cluster::DRILL_ADVICE.to_owned());
    Some(CertificateStatus {
        is_stand_in,
        issuer: issued.map_or("cluster", |issued| issued.source()).to_owned(),
        expires_at: issued.map(|issued| issued.expires_at),
        renew_at: issued.map(|issued| issued.renew_at),
        error: held_back
            .or_else(|| failure.map(|failure| failure.message.clone()))
            .unwrap_or_default(),
        failures: failure.map_or(0, |failure| failure.count),
        retry_at: failure.map(|failure| failure.retry_at),
        is_ordering: certificate.order.is_some(),
        note: note(state, certificate).unwrap_or_default(),
    })
}

fn note(state: &State, certificate: &Certificate) -> Option<String> {
    let issued = certificate
        .issued
        .as_ref()
        .filter(|issued| !issued.is_of_cluster())?;
    if let Some(wildcard) = lender(state, &certificate.name, issued) {
        return Some(format!("it is the certificate of {wildcard}"));
    }
    let Some(acme) = state.acme().filter(|acme| acme.signs(&certificate.name)) else {
        return Some("nothing renews it, and the cluster signs the next one".into());
    };
    let directory = acme.directory.as_str();
    (issued.source() != directory).then(|| match certificate.signed_by(directory) {
        Some(_) => {
            format!("nothing renews it; {directory} has issued the next one, which fewer clients trust")
        }
        None => format!("nothing renews it, and {directory} has not issued the next one yet"),
    })
}
