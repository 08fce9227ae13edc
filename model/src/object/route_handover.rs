//! The handover of a route: the tasks of its earlier service answer until those of its new service are ready.

use crate::spec::{Route, RouteAuth};
use crate::{SecretId, ServiceId, Timestamp};

/// The replaced content of a `ca` whose route records no version. The proxies trust it until a rollout is complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EarlierAuthority {
    /// The earlier version of the secret.
    pub version: SecretId,
    /// The version that has replaced it. The trust ends if that one is not the present version.
    pub successor: SecretId,
}

/// A new login or `allow` of a service that a proxy may still lack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuardWait {
    /// The version of the service before the change. It tells the confirmations of two changes apart.
    pub after_version: u64,
    /// The nodes that are late, such as "node h2"; empty during an ordinary wait.
    pub late_nodes: String,
}

/// A forward login whose new address no task has opened yet.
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
    /// The service of that URL, which runs on after its removal.
    pub earlier_service: Option<ServiceId>,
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

    /// Replaces the new `login` by the earlier one. That gets the new headers too, so that clients cannot forge them.
    pub fn hold_back(&self, login: &mut RouteAuth) {
        if let RouteAuth::Forward { url, headers } = login
            && *url == self.url
        {
            headers.retain(|name| !self.earlier_headers.contains(name));
            headers.splice(..0, self.earlier_headers.iter().cloned());
            url.clone_from(&self.earlier_url);
        }
    }
}

/// A route that a service has taken from another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteHandover {
    /// The earlier service of the route. It may have been removed.
    pub from: ServiceId,
    /// The name of the route, and the way in which it reached the tasks of that service. Only 0.6.0 stores a login in it.
    pub route: Route,
    /// Whether `route` is one of the [`super::Service::kept_routes`], which stand in for all new routes of their host. Assignments
    /// carry them in this form. One that 0.6.0 has stored is ignored.
    pub is_whole: bool,
    /// Whether the proxies leave the new route out, so that the wider route of another stack answers with its own rules.
    pub is_withheld: bool,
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
            is_withheld: false,
            is_switched: false,
            until: None,
        }
    }

    /// Begins the handover of a `new` path below a route of the service `from`, which belongs to another stack.
    pub fn withholding(from: ServiceId, new: &Route) -> Self {
        let mut handover = Self::new(from, new);
        (handover.is_withheld, handover.route.task_tls) = (true, None);
        handover
    }

    /// Whether an open handover is about the published ports and the virtual address, and so has no route.
    pub fn is_of_ports(&self) -> bool {
        !self.is_switched && self.route.host.is_empty()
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
        self.take_port_of(earlier);
        self.strip_path = earlier.strip_path;
        self.rules.add_prefix.clone_from(&earlier.rules.add_prefix);
        self.rules.raw_path = earlier.rules.raw_path;
        self
    }
}
