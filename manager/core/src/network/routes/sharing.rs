//! Finds the places where a new route of one stack meets the routes of other stacks.

use std::collections::{BTreeMap, BTreeSet};

use model::ServiceId;
use model::spec::{Hsts, Route, RouteRules};

use crate::state::{State, stack_of_service};

/// Whether `path` is `outer`, or lies below it.
pub(crate) fn is_within(path: &str, outer: &str) -> bool {
    (path.strip_prefix(outer)).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The hosts in the routes of these services.
pub(crate) fn hosts_of(state: &State, services: &[ServiceId]) -> BTreeSet<String> {
    let mut hosts = BTreeSet::new();
    for service in services.iter().filter_map(|id| state.service(*id)) {
        hosts.extend(
            service
                .spec
                .effective_routes()
                .iter()
                .map(|route| route.host.clone()),
        );
    }
    hosts
}

/// The routes whose stack and host are chosen, by their hosts. They have only the fields that choose a route and its
/// certificate, and HSTS.
pub(crate) fn by_host(
    state: &State,
    is_chosen: impl Fn(Option<&str>, &str) -> bool,
) -> BTreeMap<String, Vec<Route>> {
    let mut hosts: BTreeMap<String, Vec<Route>> = BTreeMap::new();
    for service in state.services() {
        let (stack, routes) = (stack_of_service(service), service.spec.effective_routes());
        for route in routes.iter().filter(|route| is_chosen(stack, &route.host)) {
            let hsts = route
                .rules
                .hsts_value()
                .map(|value| (Hsts::HEADER.to_owned(), value));
            hosts.entry(route.host.clone()).or_default().push(Route {
                path: route.path.clone(),
                exact: route.exact,
                tls: route.tls.clone(),
                rules: RouteRules {
                    response_headers: hsts.into_iter().collect(),
                    ..RouteRules::default()
                },
                ..Route::default()
            });
        }
    }
    hosts
}

/// The routes that a stack had before a change, and those that all others have after it.
pub(crate) struct HostShares {
    own: BTreeMap<String, Vec<Route>>,
    foreign: BTreeMap<String, Vec<Route>>,
}

impl HostShares {
    pub(crate) fn new(before: &State, after: &State, stack: Option<&str>) -> Self {
        Self {
            own: by_host(before, |of, _| of == stack),
            foreign: by_host(after, |of, _| of != stack),
        }
    }

    /// The `HOST[/PATH]` that a route of the stack begins to share with others. `None` if it meets no other stack, or gets only
    /// requests that the stack had already.
    pub(crate) fn entered(&self, route: &Route) -> Option<String> {
        let host = &route.host;
        let [own, foreign] =
            [&self.own, &self.foreign].map(|all| all.get(host).map_or(&[][..], Vec::as_slice));
        // The first route of a host takes all paths from a wildcard.
        let hides_wildcard = || {
            let mut wider = routing::fallback_hosts(host);
            let serving = wider.find(|name| self.own.contains_key(name) || self.foreign.contains_key(name));
            serving.is_some_and(|name| self.foreign.contains_key(&name))
        };
        // The certificate of a wildcard is valid for the hosts below it.
        let certifies_others = host.starts_with("*.")
            && !own.iter().chain(foreign).any(|known| known.tls == route.tls)
            && (self.foreign.keys()).any(|other| routing::fallback_hosts(other).any(|name| name == *host));
        if certifies_others || (own.is_empty() && foreign.is_empty() && hides_wildcard()) {
            return Some(host.clone());
        }
        // Browsers apply HSTS to the whole host, so a new value counts as a route for all paths.
        let hsts = route.rules.hsts_value();
        let is_new_hsts = hsts.is_some() && own.iter().all(|known| known.rules.hsts_value() != hsts);
        let has_root = own.iter().any(Route::has_all_paths);
        if is_new_hsts && !has_root && !foreign.is_empty() {
            return Some(host.clone());
        }
        (!foreign.is_empty() && closest(own, route) <= closest(foreign, route))
            .then(|| format!("{host}{}", route.path))
    }

    /// The path of the foreign route from which a route takes requests; empty if there is none.
    pub(crate) fn displaced_path(&self, route: &Route) -> &str {
        let foreign = self.foreign.get(&route.host);
        foreign
            .and_then(|all| closest(all, route))
            .map_or("", |(path, _)| path)
    }
}

/// The path and `exact` of the route among `routes` that gets the requests of `route`. Of two results, the proxy prefers the greater.
fn closest<'a>(routes: &'a [Route], route: &Route) -> Option<(&'a str, bool)> {
    let serving = routes.iter().filter(|known| match known.exact {
        true => route.exact && known.path == route.path,
        false => is_within(&route.path, &known.path),
    });
    serving.map(|known| (known.path.as_str(), known.exact)).max()
}
