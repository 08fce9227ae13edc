//! Keeps the keys of routes that a client below [`Level::ROUTE_KEYS`] does not know.

use model::Level;
use model::object::Key;
use model::spec::{Route, RouteAuth, RouteProtocol, RouteRules, RouteTls, ServiceSpec, StackSpec};

use super::{pods, refusal, replace, service_keys};
use crate::admit::{Refusal, owner};
use crate::state::{Kind, State};

fn has_newer_keys(spec: &ServiceSpec) -> bool {
    spec.routes.iter().any(|route| newer_key(route).is_some())
}

/// The spec of a client with the routes of the `stored` service, if these have keys that the client does not know.
fn with_stored_routes(
    state: &State,
    client: Option<Level>,
    stored: Option<Key>,
    sent: &ServiceSpec,
) -> Option<ServiceSpec> {
    let Key::Service(id) = stored? else { return None };
    let old = &state.service(id)?.spec;
    let knows_keys = client.map_or_else(|| has_newer_keys(sent), |level| level >= Level::ROUTE_KEYS);
    (!knows_keys && has_newer_keys(old)).then(|| ServiceSpec {
        routes: old.routes.clone(),
        ..sent.clone()
    })
}

/// Gives an update the stored keys, and returns a warning. A change of the routes is refused: the client cannot even tell an exact
/// route from its neighbour.
pub(super) fn keep(
    state: &State,
    client: Option<Level>,
    reference: &str,
    spec: &mut ServiceSpec,
) -> Result<Option<String>, Refusal> {
    let whole = with_stored_routes(state, client, state.find(Kind::Service, reference).ok(), spec);
    let Some(whole) = whole.filter(|whole| whole.routes != spec.routes) else {
        return Ok(None);
    };
    if Vec::from_iter(whole.routes.iter().map(without_newer_keys)) != spec.routes {
        return Err(refusal(spec, &whole));
    }
    Ok(Some(replace(spec, whole)))
}

/// Refuses a deploy that would lose such keys, those of the service or the settings of pods.
pub(super) fn check_deploy(state: &State, client: Option<Level>, stack: &StackSpec) -> Result<(), Refusal> {
    for spec in &stack.services {
        let stored = state.named(Kind::Service, &spec.name);
        let stored = stored.filter(|key| owner::belongs(state, *key, &stack.namespace));
        let whole = with_stored_routes(state, client, stored, spec);
        let whole = whole.or_else(|| pods::completed(spec, pods::at_risk(state, client, stored, spec)?));
        if let Some(whole) = whole.or_else(|| service_keys::completed(state, client, stored, spec)) {
            return Err(refusal(spec, &whole));
        }
    }
    Ok(())
}

/// The first key of the route that a build below [`Level::ROUTE_KEYS`] drops.
pub(super) fn newer_key(route: &Route) -> Option<&'static str> {
    let keys = [
        (route.exact, "exact"),
        (route.tls == RouteTls::Passthrough, "tls passthrough"),
        (route.protocol == RouteProtocol::Tcp, "protocol tcp"),
        (route.task_tls.is_some(), "task_tls"),
        (matches!(route.auth, Some(RouteAuth::Named { .. })), "auth.use"),
    ];
    let own = keys.into_iter().find_map(|(is_set, key)| is_set.then_some(key));
    own.or_else(|| route.rules.keys().next())
}

/// The route as such a build reads it.
pub(super) fn without_newer_keys(route: &Route) -> Route {
    let mut route = route.clone();
    (route.exact, route.task_tls, route.rules) = (false, None, RouteRules::default());
    route.auth = route.auth.filter(|auth| auth.name().is_none());
    if route.protocol == RouteProtocol::Tcp {
        route.protocol = RouteProtocol::Http1;
    }
    if route.tls == RouteTls::Passthrough {
        route.tls = RouteTls::Auto;
    }
    route
}
