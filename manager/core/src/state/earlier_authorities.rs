//! Finds the authorities of routes that a decision replaces together with their tasks, and those that a rollback needs again.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::SecretId;
use model::object::{EarlierAuthority, Key, ObjectKind, Secret, Service, UpdateState};
use model::spec::Route;

use super::stack_names::stack_of_service;
use super::{Kind, State};

/// Maximum number of earlier versions of one secret. Each correction of an incomplete rollout may add one.
const VERSIONS_MAX: usize = 4;

/// The new [`Service::earlier_authorities`] of a service of `after`; `None` if they stay.
pub(super) fn renewed(before: &State, after: &State, service: &Service) -> Option<Vec<EarlierAuthority>> {
    let old = before.service(service.id);
    if !service.may_serve_from_old_tasks() {
        // A change without a rollout keeps the tasks that a rollback has restored, so it keeps their authorities.
        let has_new_tasks = old.is_some_and(|old| {
            old.open_handovers().next().is_some()
                || old
                    .update
                    .as_ref()
                    .is_some_and(|update| update.state == UpdateState::Completed)
        });
        return (has_new_tasks && service.update.is_none() && !service.earlier_authorities.is_empty())
            .then(Vec::new);
    }
    let own = old.into_iter().flat_map(|old| &old.spec.routes);
    let routes = own.chain(service.open_handovers().map(|handover| &handover.route));
    let unchanged = (service.spec.routes.iter().filter_map(Route::ca_secret))
        .filter(|name| present_version(before, name) == present_version(after, name));
    let known = old.map_or(&[][..], |old| old.earlier_authorities.as_slice());
    let mut all = Vec::new();
    for name in BTreeSet::from_iter(routes.filter_map(Route::ca_secret).chain(unchanged)) {
        let Some((was, successor)) = present_version(before, name).zip(present_version(after, name)) else {
            continue;
        };
        let restored = service
            .earlier_authorities
            .iter()
            .filter(|new| !known.contains(new));
        let versions = restored
            .chain(known)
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

/// The versions of the secret `present` at the times when a service gave up the tasks to which it returns now, newest first. `old` is
/// the service before that rollback.
pub(crate) fn of_restored_tasks(
    state: &State,
    old: &Service,
    new: &Service,
    present: &Arc<Secret>,
) -> Vec<Arc<Secret>> {
    let runs_them = |service: &Service| service.spec.task.runs_like(&new.spec.task);
    let stack = stack_of_service(old).and_then(|name| state.stack(name));
    let (mut all, mut version, mut ran_after) = (Vec::new(), present.clone(), runs_them(old));
    for revision in stack.into_iter().flat_map(|stack| stack.history.iter().rev()) {
        let mut secrets = revision.before.iter().cloned().filter_map(Secret::of);
        if let Some(was) =
            secrets.find(|s| !s.is_earlier && s.spec.name == present.spec.name && s.id != version.id)
        {
            // A user has replaced this content for these very tasks, perhaps to withdraw it.
            if ran_after {
                break;
            }
            version = was;
        }
        let mut services = revision.before.iter().cloned().filter_map(Service::of);
        let ran_before = services
            .find(|s| s.id == old.id)
            .map_or(ran_after, |was| runs_them(&was));
        if ran_before && !ran_after && version.spec.data != present.spec.data {
            all.push(version.clone());
        }
        ran_after = ran_before;
    }
    all.truncate(VERSIONS_MAX);
    all
}

fn present_version(state: &State, name: &str) -> Option<SecretId> {
    let Key::Secret(id) = state.named(Kind::Secret, name)? else {
        return None;
    };
    Some(id)
}
