//! The handover of a route: the tasks of its earlier service answer until those of its new service are ready.

use ipnet::IpNet;

use crate::spec::{Route, RouteAuth, RouteProtocol, RouteTls};
use crate::{SecretId, ServiceId, Timestamp};

/// The replaced content of a route's `ca`, which the proxies trust for the tasks from before the change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EarlierAuthority {
    /// The earlier version of the secret.
    pub version: SecretId,
    /// The version that has replaced it. The trust ends if that one is not the present version.
    pub successor: SecretId,
}

/// A forward login whose new port no task has opened yet. Only from [`crate::Level::READY_ROUTES`] on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginMove {
    /// Whether the login is the `auth` of a route, and not one of the `logins`.
    pub is_of_route: bool,
    /// The name of the route or of the login.
    pub name: String,
    /// The new URL.
    pub url: String,
    /// The last URL whose port was open.
    pub earlier_url: String,
    /// The headers that belong to that URL.
    pub earlier_headers: Vec<String>,
    /// Whether the new port was found closed, or the rollout that should open it is paused.
    pub has_failed: bool,
}

impl LoginMove {
    /// The whole earlier login.
    pub fn earlier(&self) -> RouteAuth {
        RouteAuth::Forward {
            url: self.earlier_url.clone(),
            headers: self.earlier_headers.clone(),
        }
    }

    /// Replaces the new `login` by the earlier one, unless that would let clients forge a header of the new one.
    pub fn hold_back(&self, login: &mut RouteAuth) {
        if let RouteAuth::Forward { url, headers } = &*login
            && *url == self.url
            && headers.iter().all(|name| self.earlier_headers.contains(name))
        {
            *login = self.earlier();
        }
    }
}

/// A route that a service has taken from another one, or has given another kind. Only from [`crate::Level::READY_ROUTES`] on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteHandover {
    /// The earlier service of the route. It may have been removed. For a whole route, it may be the same service.
    pub from: ServiceId,
    /// The name of the route, and the way in which it reached the tasks of that service. Its only guard is the earlier login,
    /// if the new route has another one or none.
    pub route: Route,
    /// Whether `route` is the whole earlier route, because its host changes between HTTP, TCP and passthrough. Such routes stand
    /// in for all new routes of the host.
    pub is_whole: bool,
    /// Whether the new service has the requests. The proxies still reach the earlier one, so that its requests can end.
    pub is_switched: bool,
    /// The end of the handover, by the clock of the log; absent until the switch.
    pub until: Option<Timestamp>,
}

impl RouteHandover {
    /// Begins the handover of a route that the service `from` had.
    pub fn new(from: ServiceId, earlier: &Route) -> Self {
        let name = Route {
            host: earlier.host.clone(),
            path: earlier.path.clone(),
            exact: earlier.exact,
            ..Route::default()
        };
        Self {
            from,
            route: name.reaching_tasks_as(earlier),
            is_whole: false,
            is_switched: false,
            until: None,
        }
    }

    /// The new `route` as the proxies serve it until the switch.
    pub fn applied_to(&self, route: &Route) -> Route {
        let mut route = route.clone().reaching_tasks_as(&self.route);
        if self.route.auth.is_some() {
            route.auth.clone_from(&self.route.auth);
        }
        route
    }
}

impl Route {
    /// This route with the port, the protocol and the paths that the tasks behind `earlier` expect.
    fn reaching_tasks_as(mut self, earlier: &Self) -> Self {
        (self.port, self.protocol, self.strip_path) = (earlier.port, earlier.protocol, earlier.strip_path);
        self.task_tls.clone_from(&earlier.task_tls);
        self.rules.add_prefix.clone_from(&earlier.rules.add_prefix);
        self.rules.raw_path = earlier.rules.raw_path;
        self
    }

    /// Whether the requests of this route may go where those of `earlier` went. A private program must not become public by that,
    /// and nodes have only the secrets of present routes.
    pub fn may_lead_to(&self, earlier: &Self) -> bool {
        self.has_kind_of(earlier)
            && earlier
                .ca_secret()
                .is_none_or(|name| self.ca_secret() == Some(name))
            && self.keeps_guards_of(earlier)
    }

    /// Whether both routes pass on the same thing to tasks.
    pub fn has_kind_of(&self, other: &Self) -> bool {
        self.redirect_to.is_empty() && other.redirect_to.is_empty() && self.reads_like(other)
    }

    /// Whether both routes read the same thing from clients: requests, decrypted bytes or encrypted bytes.
    pub fn reads_like(&self, other: &Self) -> bool {
        let kind = |route: &Self| {
            (
                route.protocol == RouteProtocol::Tcp,
                route.tls == RouteTls::Passthrough,
            )
        };
        kind(self) == kind(other)
    }

    /// Whether this route admits no client that `earlier` turned away.
    pub fn keeps_guards_of(&self, earlier: &Self) -> bool {
        let are_within = |inner: &[IpNet], outer: &[IpNet]| {
            inner
                .iter()
                .all(|net| outer.iter().any(|wide| wide.contains(net)))
        };
        let was_public = earlier.allow.is_empty() || earlier.allow.iter().any(|net| net.prefix_len() == 0);
        let [closed, was_closed] = [self, earlier].map(|route| route.rules.maintenance.as_ref());
        (earlier.auth.is_none() || self.auth == earlier.auth)
            && (was_public || (!self.allow.is_empty() && are_within(&self.allow, &earlier.allow)))
            && was_closed.is_none_or(|was| closed.is_some_and(|now| are_within(&now.except, &was.except)))
    }

    /// Whether this route gets the requests of a `removed` one, without its guards.
    pub fn uncovers(&self, removed: &Self) -> bool {
        let rest = removed.path.strip_prefix(self.path.as_str());
        self.host == removed.host
            && !self.exact
            && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            && !self.keeps_guards_of(removed)
    }
}
