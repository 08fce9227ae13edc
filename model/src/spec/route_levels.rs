//! The settings of routes that builds below [`Level::ROUTE_KEYS`] do not know.

use super::{Route, RouteAuth, RouteProtocol, RouteRules, RouteTls, ServiceSpec};
use crate::Level;

impl RouteRules {
    /// The keys of the rules that are set, as stack files name them.
    pub fn keys(&self) -> impl Iterator<Item = &'static str> + use<> {
        let Self {
            request_headers,
            response_headers,
            hsts,
            cors,
            compress,
            error_pages,
            maintenance,
            rate_limit,
            max_body,
            raw_path,
            add_prefix,
        } = self;
        let keys = [
            (!request_headers.is_empty(), "headers.request"),
            (!response_headers.is_empty(), "headers.response"),
            (hsts.is_some(), "hsts"),
            (cors.is_some(), "cors"),
            (*compress, "compress"),
            (!error_pages.is_empty(), "error_pages"),
            (maintenance.is_some(), "maintenance"),
            (rate_limit.is_some(), "rate_limit"),
            (max_body.is_some(), "max_body"),
            (*raw_path, "raw_path"),
            (!add_prefix.is_empty(), "add_prefix"),
        ];
        keys.into_iter().filter_map(|(is_set, key)| is_set.then_some(key))
    }
}

impl Route {
    /// The first key of the route that a build below [`Level::ROUTE_KEYS`] drops.
    pub fn newer_key(&self) -> Option<&'static str> {
        let keys = [
            (self.exact, "exact"),
            (self.tls == RouteTls::Passthrough, "tls passthrough"),
            (self.protocol == RouteProtocol::Tcp, "protocol tcp"),
            (self.task_tls.is_some(), "task_tls"),
            (matches!(self.auth, Some(RouteAuth::Named { .. })), "auth.use"),
        ];
        let own = keys.into_iter().find_map(|(is_set, key)| is_set.then_some(key));
        own.or_else(|| self.rules.keys().next())
    }

    /// The route as such a build reads it.
    #[must_use]
    pub fn without_newer_keys(&self) -> Self {
        let mut route = self.clone();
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
}

impl ServiceSpec {
    /// The setting for routes that needs the highest level, and that level.
    pub fn level_of_routes(&self) -> Option<(&'static str, Level)> {
        let of_route =
            |route: &Route| (route.newer_key()).or(route.is_for_any_host().then_some("a route for any host"));
        let newer = self.effective_routes().iter().find_map(of_route);
        match newer {
            Some(setting) => Some((setting, Level::ROUTE_KEYS)),
            None if !self.logins.is_empty() => Some(("logins", Level::SHARED_ROUTES)),
            None => self.setting_of_routes().map(|setting| (setting, Level::ROUTES)),
        }
    }
}
