//! Finds the authorities of routes that a decision replaces together with their tasks.

use std::collections::BTreeSet;

use model::SecretId;
use model::object::{EarlierAuthority, Key, Service};
use model::spec::Route;

use super::{Kind, State};

/// Maximum number of earlier versions of one secret. Each correction of an incomplete rollout may add one.
const VERSIONS_MAX: usize = 4;

/// The new [`Service::earlier_authorities`] of a service of `after`; `None` if they stay.
pub(super) fn renewed(before: &State, after: &State, service: &Service) -> Option<Vec<EarlierAuthority>> {
    if !service.may_serve_from_old_tasks() {
        return None;
    }
    let old = before.service(service.id);
    let own = old.into_iter().flat_map(|old| &old.spec.routes);
    let routes = own.chain(service.open_handovers().map(|handover| &handover.route));
    let known = old.map_or(&[][..], |old| old.earlier_authorities.as_slice());
    let mut all = Vec::new();
    for name in BTreeSet::from_iter(routes.filter_map(Route::ca_secret)) {
        let Some((was, successor)) = present_version(before, name).zip(present_version(after, name)) else {
            continue;
        };
        let versions = known
            .iter()
            .filter(|known| known.successor == was)
            .map(|known| known.version);
        let versions = versions.chain([was]).filter(|version| *version != successor);
        all.extend(
            versions
                .take(VERSIONS_MAX)
                .map(|version| EarlierAuthority { version, successor }),
        );
    }
    (all != service.earlier_authorities).then_some(all)
}

fn present_version(state: &State, name: &str) -> Option<SecretId> {
    let Key::Secret(id) = state.named(Kind::Secret, name)? else {
        return None;
    };
    Some(id)
}
