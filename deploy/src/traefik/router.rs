//! Makes the routes of one router.

use super::draft::DraftRoute;
use super::labels::{
    LabelGroup, NO_EQUIVALENT, TraefikLabel, TraefikLabels, Unexpressed, frontend_middlewares, group_name,
};
use super::middleware::MiddlewareWalk;
use super::proxy::{Schemes, TraefikSettings, is_traefik};
use super::rule;
use crate::node::YamlNode;

/// A route, and what decides whether it fits the routes of other routers.
pub(super) struct RouterRoute<'a> {
    pub route: DraftRoute,
    pub rule: TraefikLabel<'a>,
    pub schemes: Schemes,
    /// Among the routers that match a request, Traefik takes the one with the highest priority.
    pub priority: i64,
    /// Whether Traefik also matches a longer last segment, as `/admin.php` for `/admin`.
    pub has_open_end: bool,
    pub redirect: HttpsRedirect<'a>,
    /// The label with the users of a basic login.
    pub users: Option<TraefikLabel<'a>>,
}

/// Whether a router sends the clients of plain HTTP to HTTPS.
pub(super) enum HttpsRedirect<'a> {
    No,
    Yes,
    /// Only the name of its middleware says so. The error counts unless another router serves the same requests by HTTPS.
    ByName(Unexpressed<'a>),
}

/// The files, as far as routers need them.
pub(super) struct RouterContext<'a> {
    pub tree: &'a YamlNode,
    pub labels: TraefikLabels<'a>,
    pub settings: TraefikSettings,
}

impl<'a> RouterContext<'a> {
    /// The routes of a router; none if it leads to Traefik itself.
    pub(super) fn routes(
        &self,
        name: &str,
        router: &LabelGroup<'a>,
    ) -> Result<Vec<RouterRoute<'a>>, Unexpressed<'a>> {
        let Some(base) = self.backend(name, router)? else {
            return Ok(Vec::new());
        };
        let get = |option: &str| router.options.get(option);
        let (rule, matches) = match (get("rule"), get("frontend.rule")) {
            (Some(label), _) => (label, rule::rule(label.value)),
            (None, Some(label)) => (label, rule::frontend_rule(label.value)),
            (None, None) => return router.first.fail("its router has no rule: add one with Host"),
        };
        let schemes = self.schemes(router)?;
        let priority = match get("priority").map(|label| (label, label.value.parse())) {
            None | Some((_, Ok(0))) => i64::try_from(rule.value.len()).unwrap_or(i64::MAX),
            Some((_, Ok(number))) => number,
            Some((label, Err(_))) => return label.fail("is not a whole number"),
        };
        let mut all = Vec::new();
        for found in matches.or_else(|why| rule.fail(why))? {
            let path = found.prefix.trim_end_matches('/').to_owned();
            let has_open_end = !path.is_empty() && path == found.prefix;
            let mut walk = MiddlewareWalk {
                tree: self.tree,
                labels: &self.labels,
                route: DraftRoute {
                    host: found.host,
                    path,
                    ..base.clone()
                },
                wants_https: false,
                users: None,
                steps: 0,
            };
            let redirect = self.middlewares(name, router, schemes, &mut walk)?;
            let mut route = walk.route;
            route.strip_path |= found.strips && !route.path.is_empty();
            if !route.redirect_to.is_empty() {
                (route.port, route.http2, route.sticky) = (String::new(), false, false);
            } else if get("service").is_some_and(|label| label.value == NO_BACKEND) && !walk.wants_https {
                return rule.fail(format!(
                    "leads to {NO_BACKEND} without a redirect, and a route needs an answer"
                ));
            }
            all.push(RouterRoute {
                route,
                rule: rule.clone(),
                schemes,
                priority,
                has_open_end,
                redirect,
                users: walk.users,
            });
        }
        Ok(all)
    }

    fn middlewares(
        &self,
        name: &str,
        router: &LabelGroup<'a>,
        schemes: Schemes,
        walk: &mut MiddlewareWalk<'a, '_>,
    ) -> Result<HttpsRedirect<'a>, Unexpressed<'a>> {
        for own in frontend_middlewares(name) {
            if let Some(group) = self.labels.middlewares.get(&own) {
                walk.apply(&own, group)?;
            }
        }
        if let Some(list) = router.options.get("middlewares")
            && let Err(error) = walk.follow(list)
        {
            // The stack of Traefik often defines this middleware for all others.
            let name = group_name(list.value);
            let is_redirect =
                name.contains("redirect") && name.contains("https") && !name.contains([',', '@']);
            if is_redirect && schemes == Schemes::Http && !self.labels.middlewares.contains_key(&name) {
                return Ok(HttpsRedirect::ByName(error));
            }
            return Err(error);
        }
        Ok(if walk.wants_https {
            HttpsRedirect::Yes
        } else {
            HttpsRedirect::No
        })
    }

    /// Checks the options of a router, and returns the schemes that it serves.
    fn schemes(&self, router: &LabelGroup<'a>) -> Result<Schemes, Unexpressed<'a>> {
        let (mut has_tls, mut of_entry_points) = (false, None);
        for (option, label) in &router.options {
            match option.as_str() {
                "rule" | "frontend.rule" | "rulesyntax" | "service" | "middlewares" | "priority" => {}
                "tls" => has_tls |= label.value.is_empty() || label.is_true()?,
                "tls.options" => {
                    return label.fail("may ask for certificates of clients, which a route cannot do");
                }
                "tls.certresolver" => has_tls = true,
                _ if option.starts_with("tls.domains") => has_tls = true,
                "entrypoints" => {
                    for name in label.list() {
                        let Some(scheme) = self.settings.scheme_of(name) else {
                            return label.fail(format!(
                                "a route is public at the ports 80 and 443, and the entry point {name} may not be: if the route may be public, remove this label"
                            ));
                        };
                        let is_same = of_entry_points.is_none_or(|known| known == scheme);
                        of_entry_points = Some(if is_same { scheme } else { Schemes::Both });
                    }
                }
                _ => return label.fail(NO_EQUIVALENT),
            }
        }
        Ok(if has_tls {
            Schemes::Https
        } else {
            of_entry_points.unwrap_or(Schemes::Both)
        })
    }

    /// A route with the service and the settings of the router's backend; `None` if that is Traefik itself.
    fn backend(&self, name: &str, router: &LabelGroup<'a>) -> Result<Option<DraftRoute>, Unexpressed<'a>> {
        let backends = &self.labels.backends;
        let is_frontend = |name: &str| name.ends_with('.');
        let mut own = (backends.iter())
            .filter(|(other, group)| {
                group.owner.key == router.owner.key && is_frontend(other) == is_frontend(name)
            })
            .map(|(_, group)| group);
        let backend = match router.options.get("service") {
            Some(label) if label.value == NO_BACKEND => None,
            Some(label) if label.value.ends_with("@internal") && is_traefik(router.owner) => None,
            Some(label) => match backends.get(&group_name(label.value)) {
                None => return label.fail("no label of these files defines this service of Traefik"),
                found => found,
            },
            None => match (own.next(), own.next()) {
                (_, Some(_)) => {
                    return router
                        .first
                        .fail("its router must name one of several services of Traefik");
                }
                (only, None) => only,
            },
        };
        let owner = backend.map_or(router.owner, |backend| backend.owner);
        if is_traefik(owner) {
            return Ok(None);
        }
        let mut route = DraftRoute {
            service: owner.key.clone(),
            ..DraftRoute::default()
        };
        for (option, label) in backend.iter().flat_map(|backend| &backend.options) {
            match (
                option.strip_prefix("loadbalancer.").unwrap_or_default(),
                label.value,
            ) {
                ("server.port", port) => port.clone_into(&mut route.port),
                ("server.scheme", "http" | "h2c") => route.http2 = label.value == "h2c",
                ("server.scheme", _) => {
                    return label.fail("the proxy speaks to tasks without TLS: use their plain port");
                }
                ("passhostheader", _) if label.is_true()? => {}
                ("sticky" | "sticky.cookie", _) => {
                    route.sticky |= label.value.is_empty() || label.is_true()?
                }
                (option, _) if option.starts_with("sticky.cookie.") => route.sticky = true,
                (option, _) if option.starts_with("healthcheck.") => {
                    return label.fail(
                        "routes follow the checks of the service: write healthcheck or readiness with http",
                    );
                }
                _ => return label.fail(NO_EQUIVALENT),
            }
        }
        Ok(Some(route))
    }
}

/// Traefik's service for routers that only redirect.
const NO_BACKEND: &str = "noop@internal";
