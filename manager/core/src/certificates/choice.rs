//! Chooses the certificate that a name serves, so that a good one never gives way to a worse one.
//!
//! A name has at most one certificate from each source. It gets copies of those of its secret and its wildcard, and so keeps them
//! without a gap when the secret or the wildcard goes.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use model::Timestamp;
use model::object::{AcmeSettings, Certificate, SignedChain};

use crate::state::State;

/// Maximum number of spare certificates of a name. They are in each log entry that changes it.
pub const SPARES_MAX: usize = 2;
/// Time before its end at which a certificate that nobody renews gives way, because the clocks of clients differ.
pub const HANDOVER: Duration = Duration::from_secs(3600);

/// The kinds of certificates, from the worst to the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ChainGrade {
    StandIn,
    Staging,
    /// From the cluster as the chosen signer, or from a secret with an unknown authority.
    Local,
    /// From an ACME authority that the leader's host does not know.
    Private,
    Trusted,
}

/// The wildcard whose certificate browsers accept for a host name. They accept none for a whole top-level domain.
pub fn wildcard_above(name: &str) -> Option<String> {
    routing::wildcard_of(name).filter(|wildcard| wildcard != name && wildcard.matches('.').count() > 1)
}

/// The wildcard above a name, if it has this certificate too.
pub(super) fn lender(state: &State, name: &str, signed: &SignedChain) -> Option<String> {
    let wildcard = wildcard_above(name)?;
    let has_it = state
        .certificate(&wildcard)?
        .chains()
        .any(|other| other.chain == signed.chain);
    has_it.then_some(wildcard)
}

/// The comparison of the certificates of one name, at one time of the wall clock.
#[derive(Clone, Copy)]
pub(super) struct ChainChoice<'a> {
    state: &'a State,
    /// The directory that signs the name now; absent: the cluster does.
    signer: Option<&'a str>,
    /// Whether the name is that of the port for users, which must have no key that workers know.
    pub(super) is_api: bool,
    now: Timestamp,
}

impl<'a> ChainChoice<'a> {
    pub(super) fn new(state: &'a State, name: &str, now: Timestamp) -> Self {
        let acme = state.acme().filter(|acme| acme.signs(name));
        Self {
            state,
            signer: acme.map(|acme| acme.directory.as_str()),
            is_api: state.api().is_some_and(|api| api.host == name),
            now,
        }
    }

    pub(super) fn is_of_signer(self, signed: &SignedChain) -> bool {
        signed.secret.is_none() && signed.directory.as_deref() == self.signer
    }

    /// The time from which any valid certificate is better than this one.
    pub(super) fn end(self, signed: &SignedChain) -> Timestamp {
        if self.is_of_signer(signed) {
            signed.expires_at
        } else {
            signed.expires_at - HANDOVER
        }
    }

    /// The grade of a certificate; `None` after its end.
    fn grade(self, signed: &SignedChain) -> Option<ChainGrade> {
        let grade = match signed.directory.as_deref() {
            Some(directory) if AcmeSettings::is_staging(directory) => ChainGrade::Staging,
            directory if signed.is_trusted || directory == Some(AcmeSettings::LETS_ENCRYPT) => {
                ChainGrade::Trusted
            }
            Some(_) => ChainGrade::Private,
            None if signed.secret.is_some() || self.signer.is_none() => ChainGrade::Local,
            None => ChainGrade::StandIn,
        };
        (self.now < self.end(signed)).then_some(grade)
    }

    /// Whether the cluster itself signs, so that a new certificate would be worse than this one.
    pub(super) fn outdoes_signer(self, signed: &SignedChain) -> bool {
        self.signer.is_none() && self.grade(signed) > Some(ChainGrade::Local)
    }

    /// Whether a name takes a copy of this certificate of its wildcard. `own` has those of the name.
    pub(super) fn borrows(self, own: Option<&Certificate>, offer: &SignedChain) -> bool {
        let mut own = own.into_iter().flat_map(|certificate| certificate.chains());
        let is_progress = own.find(|own| own.source() == offer.source()).is_none_or(|own| {
            if offer.secret.is_some() {
                self.grade(offer) >= self.grade(own)
            } else {
                offer.expires_at > own.expires_at
            }
        });
        is_progress && !offer.is_of_cluster() && self.grade(offer).is_some()
    }

    /// The certificates that a name keeps, beginning with the one that it serves. `new` replaces the one from the same source.
    pub(super) fn ranked(
        self,
        certificate: &Certificate,
        new: Option<&Arc<SignedChain>>,
    ) -> Vec<Arc<SignedChain>> {
        let old = certificate
            .chains()
            .filter(|old| new.is_none_or(|new| new.source() != old.source()));
        let mut all: Vec<Arc<SignedChain>> = old.chain(new).cloned().collect();
        if certificate.unused_since.is_some() {
            all.retain(|signed| {
                signed.secret.is_none() && lender(self.state, &certificate.name, signed).is_none()
            });
        }
        all.sort_by_key(|signed| {
            Reverse((
                self.grade(signed),
                self.is_of_signer(signed),
                signed.expires_at,
                signed.directory.clone(),
            ))
        });
        let mut spares = all.split_off(all.len().min(1));
        spares.retain(|signed| signed.directory.is_some() && self.grade(signed).is_some());
        // The certificate of the signer must stay, or it would be ordered again.
        spares.sort_by_key(|signed| !self.is_of_signer(signed));
        all.extend(spares.into_iter().take(SPARES_MAX));
        all
    }

    /// Gives a name the result of [`ChainChoice::ranked`].
    pub(super) fn apply(self, certificate: &mut Certificate, new: Option<&Arc<SignedChain>>) {
        let mut ranked = self.ranked(certificate, new).into_iter();
        certificate.issued = ranked.next();
        certificate.spares = ranked.collect();
    }
}
