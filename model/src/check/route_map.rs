//! Finds the problems of a route that only show beside all other routes of the cluster.

use std::collections::BTreeMap;

use super::route::{rules_size, source};
use super::{Problems, SpecPart, SpecProblem};
use crate::spec::{Route, RouteProtocol, ServiceSpec};

/// The number of redirects after which browsers give up.
const REDIRECTS_MAX: usize = 20;
/// Maximum size of the rules of all routes, in bytes. A proxy gets them in one message, and keeps them in memory.
const CLUSTER_RULES_MAX: usize = 16 << 20;

/// All routes of a cluster, by their hosts.
#[derive(Debug, Default)]
pub struct RouteMap<'a> {
    hosts: BTreeMap<&'a str, Vec<&'a Route>>,
    rules_size: usize,
}

impl<'a> RouteMap<'a> {
    /// Collects the routes.
    pub fn new(routes: impl Iterator<Item = &'a Route>) -> Self {
        let mut map = Self::default();
        for route in routes {
            map.hosts.entry(route.host.as_str()).or_default().push(route);
            map.rules_size += rules_size(route);
        }
        map
    }

    /// The problems of a service whose routes are in the map. Its `earlier` routes may stay as they are.
    pub fn problems(&self, spec: &ServiceSpec, earlier: &[Route]) -> Vec<SpecProblem> {
        let mut out = Problems::of("service", &spec.name);
        let size = |routes: &[Route]| routes.iter().map(rules_size).sum::<usize>();
        if self.rules_size > CLUSTER_RULES_MAX && size(&spec.routes) > size(earlier) {
            out.add(SpecPart::Routes, format!(
                "the routes of the cluster would have more than {CLUSTER_RULES_MAX} bytes of pages and rules, which is the maximum: let a service deliver the pages, with url"
            ));
        }
        for (index, route) in spec.effective_routes().iter().enumerate() {
            if let Some(why) = self.problem(route).filter(|_| !earlier.contains(route)) {
                let (part, entry) = source(spec, index);
                out.add_entry(part, entry, format!("route \"{}\": {why}", route.name()));
            }
        }
        out.all
    }

    fn problem(&self, route: &Route) -> Option<&'static str> {
        let is_tcp = |route: &Route| route.protocol == RouteProtocol::Tcp;
        if (self.hosts.get(route.host.as_str())?.iter()).any(|other| is_tcp(other) != is_tcp(route)) {
            return Some(
                "the host would have a TCP route and an HTTP route, but a TCP route gets all its connections: choose another host",
            );
        }
        let (mut route, mut path) = (route, route.path.as_str());
        for _ in 0..=REDIRECTS_MAX {
            let (host, target_path) = redirect_target(route)?;
            path = target_path.unwrap_or(path);
            route = self.find(&host, path)?;
        }
        Some(
            "redirect_to leads in a circle: name another target, give the target a route of its own, or add exact",
        )
    }

    /// The route for a URL. Wildcards do not count, because DNS may lead a name below them to another place.
    fn find(&self, host: &str, path: &str) -> Option<&'a Route> {
        let has_path = |route: &&Route| match path.strip_prefix(route.path.as_str()) {
            Some("" | "/") => true,
            rest => !route.exact && rest.is_some_and(|rest| rest.starts_with('/')),
        };
        let matching = self.hosts.get(host)?.iter().copied().filter(has_path);
        matching.max_by_key(|route| (route.path.len(), route.exact))
    }
}

/// The host to which a route redirects, and the path if it replaces that of the request. A port of no proxy stays in the host.
fn redirect_target(route: &Route) -> Option<(String, Option<&str>)> {
    let url = route
        .redirect_to
        .split(['?', '#'])
        .next()
        .filter(|url| !url.is_empty())?;
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let host = [":80", ":443"]
        .into_iter()
        .find_map(|port| authority.strip_suffix(port));
    let has_path = path.len() > 1 || url.len() < route.redirect_to.len();
    Some((
        host.unwrap_or(authority).to_ascii_lowercase(),
        has_path.then_some(path),
    ))
}
