//! Finds the changes that give a route a new login, other users or a new `allow`. Their result waits until each proxy has confirmed them.

use model::object::{GuardWait, Key, Service};
use model::spec::Route;

use super::login_moves::definer;
use super::{Kind, State};

/// The wait of `service` that begins with the change from the state `before` to `after`; `None` if that brings no new guard.
pub(super) fn begun(before: &State, after: &State, service: &Service) -> Option<GuardWait> {
    let old = before.service(service.id).map(|old| &**old);
    let has_other_users = |name: &str| users(before, name).is_some_and(|had| users(after, name) != Some(had));
    (service.spec.secrets_with_users().any(has_other_users) || has_new_guard(before, old, service)).then(
        || GuardWait {
            after_version: old.map_or(0, |old| old.meta.version),
            late_nodes: String::new(),
        },
    )
}

/// The present content of the secret of a basic login.
fn users<'a>(state: &'a State, name: &str) -> Option<&'a [u8]> {
    let Key::Secret(id) = state.named(Kind::Secret, name)? else {
        return None;
    };
    Some(&state.secret(id)?.spec.data)
}

fn has_new_guard(before: &State, old: Option<&Service>, service: &Service) -> bool {
    if old.is_some_and(|old| old.spec == service.spec) {
        return false;
    }
    let is_known = |route: &Route| {
        let mut known = old.into_iter().flat_map(|old| &old.spec.routes);
        known.any(|own| (&own.auth, &own.allow) == (&route.auth, &route.allow) && own.name() == route.name())
    };
    let is_new = |route: &Route| {
        (route.auth.is_some() || !route.allow.is_empty())
            && !is_known(route)
            && is_served(before, &route.host)
    };
    let replaces_login = (service.spec.logins.iter()).any(|(name, login)| {
        definer(before, name).is_some_and(|own| own.spec.logins.get(name) != Some(login))
    });
    let mut earlier_logins = old.into_iter().flat_map(|old| old.spec.logins.keys());
    replaces_login
        || earlier_logins.any(|name| !service.spec.logins.contains_key(name))
        || service.spec.routes.iter().any(is_new)
}

/// Whether a route takes requests for `host`. If none does, a proxy that lacks the change lets nobody in there.
fn is_served(state: &State, host: &str) -> bool {
    let covers = |wide: &str, narrow: &str| wide == "*" || routing::covers_host(wide, narrow);
    let overlaps = |route: &Route| covers(&route.host, host) || covers(host, &route.host);
    (state.services()).any(|service| service.spec.effective_routes().iter().any(overlaps))
}
