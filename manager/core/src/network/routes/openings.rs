//! Names the routes that a change makes more open.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use model::spec::{Route, ServiceSpec};

use super::reach::RevisionRoutes;

/// Maximum number of routes that one change names.
const NAMED_MAX: usize = 10;

/// A sentence for each route that has a login or `allow` in the specs `before`, and admits more clients in the specs `after`.
/// A route may move between these services.
pub(crate) fn between(before: &[&ServiceSpec], after: &[&ServiceSpec]) -> Vec<String> {
    let mut present: BTreeMap<String, Route> = BTreeMap::new();
    for spec in after {
        present.extend(
            spec.effective_routes()
                .iter()
                .map(|route| (route.name(), route.clone())),
        );
    }
    let mut all = Vec::new();
    for spec in before {
        let own = LazyCell::new(|| {
            after
                .iter()
                .find(|own| own.name == spec.name)
                .map(|own| RevisionRoutes::of(own))
        });
        // Only `routes` can have a login or `allow`; those from labels cannot.
        for was in spec
            .routes
            .iter()
            .filter(|was| was.auth.is_some() || !was.allow.is_empty())
        {
            // A wider route of the same service leads to the same program.
            let wider = || own.as_ref()?.serving(was).cloned();
            let now = present.get(&was.name()).cloned().or_else(wider);
            all.extend(now.and_then(|now| opening(was, &now)));
        }
    }
    if all.len() > NAMED_MAX {
        let more = all.split_off(NAMED_MAX).len();
        all.push(format!(
            "{more} more routes admit more clients now: see `rswarm route ls`"
        ));
    }
    all
}

fn opening(was: &Route, now: &Route) -> Option<String> {
    let lacks_login = was.auth.is_some() && now.auth.is_none();
    let subnets = if now.allow.is_empty() {
        "all addresses"
    } else {
        "more addresses"
    };
    let effect = match (lacks_login, now.keeps_allow_of(was)) {
        _ if !now.redirect_to.is_empty() => return None,
        (false, true) => return None,
        (true, true) => "asks for no login any more".to_owned(),
        (true, false) => format!("asks for no login any more, and admits {subnets}"),
        (false, false) => format!("admits {subnets} now"),
    };
    let (name, other) = (was.name(), now.name());
    Some(if name == other {
        format!("route {name} {effect}")
    } else {
        format!("route {name} is removed, so route {other} serves its paths, and {effect}")
    })
}

#[cfg(test)]
mod tests {
    use model::spec::RouteAuth;

    use super::*;

    /// A service with a route for each word: its path, `+` for a login, and `@` before a subnet.
    fn service(name: &str, routes: &str) -> ServiceSpec {
        let route = |word: &str| {
            let (word, allow) = word.split_once('@').unwrap_or((word, ""));
            Route {
                host: "a".into(),
                path: word.trim_end_matches(['+', '/']).into(),
                auth: word
                    .ends_with('+')
                    .then(|| RouteAuth::Named { name: name.into() }),
                allow: allow.parse().into_iter().collect(),
                ..Route::default()
            }
        };
        ServiceSpec {
            name: name.into(),
            routes: routes.split_whitespace().map(route).collect(),
            ..ServiceSpec::default()
        }
    }

    #[test]
    fn a_route_never_becomes_more_open_in_silence() {
        for (before, name, after, wanted) in [
            ("/+", "web", "/+", ""),
            ("/", "web", "/+@10.0.0.0/8", ""),
            ("/+", "web", "", ""),
            ("/+", "new", "/+", ""),
            ("/+", "web", "/", "route a asks for no login any more"),
            ("/+", "new", "/", "route a asks for no login any more"),
            ("/@10.0.0.0/8", "web", "/@10.1.0.0/16", ""),
            (
                "/@10.0.0.0/8",
                "web",
                "/@8.0.0.0/5",
                "route a admits more addresses now",
            ),
            (
                "/+@10.0.0.0/8",
                "web",
                "/",
                "route a asks for no login any more, and admits all addresses",
            ),
            ("/ /admin+", "new", "/", ""),
            (
                "/ /admin+",
                "web",
                "/",
                "route a/admin is removed, so route a serves its paths, and asks for no login any more",
            ),
        ] {
            let said = between(&[&service("web", before)], &[&service(name, after)]);
            assert_eq!(said.concat(), wanted, "{before} to {after} of {name}");
        }
        let mut any = service("web", "/");
        any.routes[0].host = "*".into();
        assert_eq!(
            between(&[&service("web", "/+")], &[&any]).len(),
            1,
            "the route for any host"
        );
        let many = String::from_iter((0..25).map(|n| format!("/{n}+ ")));
        let said = between(&[&service("web", &many)], &[&service("web", "/")]);
        assert_eq!((said.len(), &said[NAMED_MAX][..7]), (NAMED_MAX + 1, "15 more"));
    }
}
