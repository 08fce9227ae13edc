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

    /// The port at which the tasks of this revision have got the requests of `route`. `None` if they have got none, or if the route
    /// could open a private program by that. Rules of access alone apply at once.
    pub(crate) fn port_for(&self, route: &Route) -> Option<TaskPort> {
        let own = self.serving(route).filter(|own| own.redirect_to.is_empty())?;
        let (port, is_namesake) = (own.task_port(), own.name() == route.name());
        let fits = if port == route.task_port() {
            is_namesake || route.may_lead_to(own)
        } else {
            route.may_lead_to(own) && (is_namesake || !(route.changes_paths() || own.changes_paths()))
        };
        fits.then_some(port)
    }
}
