//! Decides at which port a route reaches the tasks of another revision of its service.

use std::collections::BTreeMap;

use model::spec::{Route, ServiceSpec, TaskPort};

/// The routes of one revision, by host.
pub(crate) struct RevisionRoutes(BTreeMap<String, Vec<Route>>);

impl RevisionRoutes {
    pub(crate) fn of(spec: &ServiceSpec) -> Self {
        let mut by_host: BTreeMap<String, Vec<Route>> = BTreeMap::new();
        for route in spec.effective_routes().iter() {
            by_host.entry(route.host.clone()).or_default().push(route.clone());
        }
        Self(by_host)
    }

    /// The route that gets the requests of `route` in this revision: its namesake, or else a wider one.
    pub(crate) fn serving(&self, route: &Route) -> Option<&Route> {
        let of_host = routing::find_host(&route.host, |host| self.0.get(host))?;
        let all = of_host.iter().filter(|own| own.has_paths_of(route));
        all.max_by_key(|own| (own.path.len(), own.exact))
    }

    /// The port at which the tasks of this revision get the requests of `route`, one of the `present` routes: the port that the
    /// revision has used for them. `None` if the route could open a private program by that. Rules of access alone apply at once.
    pub(crate) fn port_for(&self, route: &Route, present: &Self) -> Option<TaskPort> {
        let Some(own) = self.serving(route).filter(|own| own.redirect_to.is_empty()) else {
            return self.port_for_new(route);
        };
        let (port, is_namesake) = (own.task_port(), own.name() == route.name());
        if port == route.task_port() {
            return (is_namesake || route.may_lead_to(own)).then_some(port);
        }
        let may_use_port_of_wider_route = || {
            !(route.changes_paths() || own.changes_paths())
                && present.serving(own).is_none_or(|now| route.keeps_guards_of(now))
        };
        // The old program may be private below other names, which must stay as closed as they were.
        let stays_closed = |other: &Route| {
            let keeps_guards = |now: &Route| now.name() == other.name() && now.keeps_guards_of(other);
            route.keeps_guards_of(other)
                || (route.host == own.host && present.serving(other).is_some_and(keeps_guards))
        };
        let fits = route.may_lead_to(own)
            && (is_namesake || may_use_port_of_wider_route())
            && self
                .forwarding()
                .filter(|other| other.port == own.port)
                .all(stays_closed);
        fits.then_some(port)
    }

    /// A route without a predecessor, such as a renamed one, follows the routes at its port if it admits no other clients.
    fn port_for_new(&self, route: &Route) -> Option<TaskPort> {
        let beside = Vec::from_iter(self.forwarding().filter(|own| own.port == route.port));
        let alike = beside
            .iter()
            .find(|own| own.protocol == route.protocol && own.task_tls == route.task_tls);
        alike
            .filter(|_| beside.iter().all(|own| route.may_lead_to(own)))
            .map(|own| own.task_port())
    }

    /// The routes that lead to tasks.
    pub(crate) fn forwarding(&self) -> impl Iterator<Item = &Route> {
        self.0.values().flatten().filter(|own| own.redirect_to.is_empty())
    }
}
