//! Finds the changes that give a route a new login or `allow`. Their result waits until each proxy has confirmed them.

use model::object::{GuardWait, Service};
use model::spec::Route;

use super::State;
use super::login_moves::definer;

/// The wait that begins when `service` is written over the state `before`; `None` if it brings no new guard.
pub(super) fn begun(before: &State, service: &Service) -> Option<GuardWait> {
    let old = before.service(service.id);
    if old.is_some_and(|old| old.spec == service.spec) {
        return None;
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
    (replaces_login || service.spec.routes.iter().any(is_new)).then(|| GuardWait {
        after_version: old.map_or(0, |old| old.meta.version),
        late_nodes: String::new(),
    })
}

/// Whether a route takes requests for `host`. If none does, a proxy that lacks the change lets nobody in there.
fn is_served(state: &State, host: &str) -> bool {
    let covers = |wide: &str, narrow: &str| wide == "*" || routing::covers_host(wide, narrow);
    let overlaps = |route: &Route| covers(&route.host, host) || covers(host, &route.host);
    (state.services()).any(|service| service.spec.effective_routes().iter().any(overlaps))
}
