//! Knows where the routes want their certificates from: a signer, a secret, or the wildcard above them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::object::{Secret, SignedChain};
use model::spec::RouteTls;
use model::{SecretId, Timestamp};

use super::choice::{ChainChoice, wildcard_above};
use super::outcome::current;
use crate::network::routes::secret_named;
use crate::state::State;

/// Number of failures of a wildcard from which the names below it do not rely on it. They take six minutes.
const WILDCARD_FAILURES_MAX: u32 = 3;
/// Longest wait of a wildcard for its next attempt that the names below it share. A rate limit can ask for days.
const WILDCARD_WAIT_MAX: Duration = Duration::from_secs(10 * 60);
/// Maximum size of a certificate with its key that is copied from a secret, in bytes. Each host has a copy in the log.
pub const COPY_MAX: usize = 16 * 1024;

/// The names whose certificates the cluster gets and renews.
pub(super) fn automatic_names(state: &State) -> BTreeSet<String> {
    let mut names = BTreeSet::from_iter(state.api().map(|api| api.host.clone()));
    for service in state.services() {
        let routes = service.spec.effective_routes();
        let automatic = routes
            .iter()
            .chain(service.kept_routes())
            .filter(|route| route.tls == RouteTls::Auto);
        names.extend(automatic.map(|route| route.host.clone()));
    }
    names
}

/// The names that have a certificate.
#[derive(Debug, Default)]
pub(super) struct CertificateSources {
    /// The result of [`automatic_names`].
    pub(super) automatic: BTreeSet<String>,
    /// The hosts whose secrets have a good certificate for them.
    given: BTreeMap<String, (SecretId, Arc<SignedChain>)>,
    /// For each automatic name, the default certificate if it is trusted and good for the name.
    defaults: BTreeMap<String, (SecretId, Option<Arc<SignedChain>>)>,
}

impl CertificateSources {
    pub(super) fn read_secrets(
        &mut self,
        state: &State,
        read: impl Fn(&Secret, &str) -> Option<SignedChain>,
    ) {
        let copy = |secret: &Secret, host: &str| {
            read(secret, host)
                .filter(|signed| signed.chain.len() + signed.key.0.len() <= COPY_MAX)
                .map(Arc::new)
        };
        let mut known = std::mem::take(&mut self.defaults);
        if let Some(secret) = state
            .default_certificate()
            .and_then(|name| secret_named(state, name))
        {
            for name in self.automatic.iter().filter(|name| *name != "*") {
                let entry = known
                    .remove(name)
                    .filter(|(id, _)| *id == secret.id)
                    .unwrap_or_else(|| (secret.id, copy(secret, name).filter(|signed| signed.is_trusted)));
                self.defaults.insert(name.clone(), entry);
            }
        }
        let mut known = std::mem::take(&mut self.given);
        let secrets: BTreeMap<&String, &Arc<Secret>> =
            (state.services().flat_map(|service| &service.spec.routes))
                .filter(|route| !route.is_for_any_host())
                .filter_map(|route| Some((&route.host, secret_named(state, route.tls_secret()?)?)))
                .collect();
        for (host, secret) in secrets {
            let entry = known
                .remove(host)
                .filter(|(id, _)| *id == secret.id)
                .or_else(|| Some((secret.id, copy(secret, host)?)));
            self.given.extend(entry.map(|entry| (host.clone(), entry)));
        }
    }

    pub(super) fn names(&self) -> BTreeSet<&str> {
        self.automatic
            .iter()
            .chain(self.given.keys())
            .map(String::as_str)
            .collect()
    }

    fn given(&self, name: &str) -> Option<&Arc<SignedChain>> {
        self.given.get(name).map(|(_, signed)| signed)
    }

    /// The certificate of which a name takes a copy: that of its secret, that of its wildcard, or the default one.
    pub(super) fn offer(&self, state: &State, name: &str, now: Timestamp) -> Option<Arc<SignedChain>> {
        let choice = ChainChoice::new(state, name, now);
        if choice.is_api {
            return None;
        }
        if !self.automatic.contains(name) {
            return self.given(name).cloned();
        }
        let of_wildcard = wildcard_above(name).and_then(|wildcard| {
            self.given(&wildcard)
                .or_else(|| state.certificate(&wildcard)?.issued.as_ref())
        });
        // The state may be newer than the last reading of the secrets, and a withdrawn copy must not come back.
        let secret = state
            .default_certificate()
            .and_then(|name| secret_named(state, name));
        let default = (self.defaults.get(name))
            .filter(|(id, _)| secret.is_some_and(|secret| secret.id == *id))
            .and_then(|(_, signed)| signed.as_ref());
        let own = state.certificate(name).map(|own| &**own);
        of_wildcard
            .into_iter()
            .chain(default)
            .filter(|offer| choice.borrows(own, offer))
            // A secret is offered in each pass, so an untrusted one would hide the default certificate for ever.
            .min_by_key(|offer| offer.secret.is_some() && !offer.is_trusted)
            .cloned()
    }

    /// The time until which a name orders nothing, because its wildcard has a certificate or will soon get one.
    pub(super) fn covered_until(&self, state: &State, name: &str, now: Timestamp) -> Option<Timestamp> {
        let wildcard = wildcard_above(name).filter(|_| state.api().is_none_or(|api| api.host != name))?;
        if let Some(given) = self.given(&wildcard) {
            return given.is_trusted.then_some(given.renew_at);
        }
        let acme = state
            .acme()
            .filter(|acme| self.automatic.contains(&wildcard) && acme.signs(&wildcard))?;
        let certificate = state.certificate(&wildcard);
        let failure = certificate.and_then(|certificate| current(state, certificate.failure.as_ref()));
        let is_expected = failure.is_none_or(|failure| {
            failure.count < WILDCARD_FAILURES_MAX && failure.retry_at <= now + WILDCARD_WAIT_MAX
        });
        if state.can_issue(&wildcard) && is_expected {
            return Some(Timestamp(u64::MAX));
        }
        // The wildcard gets the first half of the time for its renewal, and the names below it the second.
        let signed = certificate?.signed_by(&acme.directory)?;
        Some(signed.renew_at + signed.expires_at.since(signed.renew_at) / 2)
    }
}
