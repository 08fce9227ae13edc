//! Ties each revision of a route to one version of its `ca`, as the secrets of tasks are.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::{EarlierAuthority, Secret, Service};
use model::spec::{ServiceSpec, TaskTls};

use super::secret_named;
use crate::state::State;

/// Maximum number of [`Service::earlier_authorities`]. Each correction of an incomplete rollout may add one for each secret.
const EARLIER_MAX: usize = 64;

/// The version of the secret that a route trusts: the recorded one, or else the present one.
pub(crate) fn trusted<'a>(state: &'a State, tls: &TaskTls) -> Option<&'a Arc<Secret>> {
    let recorded = tls.ca_version.and_then(|id| state.secret(id));
    recorded
        .filter(|secret| secret.spec.name == tls.ca_secret)
        .or_else(|| secret_named(state, &tls.ca_secret))
}

/// Writes the [`trusted`] versions into the routes of a spec.
pub(crate) fn record_versions(state: &State, spec: &mut ServiceSpec) {
    for tls in spec.authorities_mut() {
        tls.ca_version = trusted(state, tls).map(|secret| secret.id);
    }
}

/// The replaced secrets that the routes of `spec` trust without a recorded version, each with both versions.
pub(crate) fn replaced<'a>(
    before: &'a State,
    after: &'a State,
    spec: &'a ServiceSpec,
) -> impl Iterator<Item = (&'a str, EarlierAuthority)> {
    let names = spec.authorities().filter(|tls| tls.ca_version.is_none());
    let names = BTreeSet::from_iter(names.map(|tls| tls.ca_secret.as_str()));
    names.into_iter().filter_map(|name| {
        let (version, successor) = (secret_named(before, name)?.id, secret_named(after, name)?.id);
        (version != successor).then_some((name, EarlierAuthority { version, successor }))
    })
}

/// The [`Service::earlier_authorities`] of a service after a decision, with those that it has [`replaced`].
pub(crate) fn updated_earlier(before: &State, after: &State, service: &Service) -> Vec<EarlierAuthority> {
    let mut all = service.earlier_authorities.clone();
    for (_, new) in replaced(before, after, &service.spec) {
        for known in all.iter_mut().filter(|known| known.successor == new.version) {
            known.successor = new.successor;
        }
        all.push(new);
    }
    all.truncate(EARLIER_MAX);
    all
}

/// A secret whose content for the revision `number` is not known any more, because that revision records no version.
pub(crate) fn secret_without_known_version<'a>(
    state: &State,
    service: &'a Service,
    number: u64,
) -> Option<&'a str> {
    let revision = service
        .history
        .iter()
        .find(|revision| revision.number == number)?;
    let is_lost = |tls: &&TaskTls| {
        let present = secret_named(state, &tls.ca_secret).filter(|_| tls.ca_version.is_none());
        present.is_some_and(|present| {
            present.meta.created_at > revision.origin.at
                && service
                    .earlier_authorities
                    .iter()
                    .all(|earlier| earlier.successor != present.id)
        })
    };
    Some(&revision.spec.authorities().find(is_lost)?.ca_secret)
}
