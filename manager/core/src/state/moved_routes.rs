//! Finds the routes that a decision moves from one service to another, and begins their handovers.

use std::collections::{BTreeMap, BTreeSet};

use model::ServiceId;
use model::object::{Key, RouteHandover, Service};
use model::route_ports::resolve_port;
use model::spec::{PublishMode, Route};

use super::stack_names::stack_of_service;
use super::{Kind, State};

/// A route as it was, and the way to the tasks that answered it.
type EarlierRoute = (Route, RouteHandover);

/// The new handovers of those `changed` services whose handovers differ after a decision.
pub(crate) fn handovers(
    before: &State,
    after: &State,
    changed: &[ServiceId],
) -> Vec<(ServiceId, Vec<RouteHandover>)> {
    let has_new_spec =
        |id: &&ServiceId| before.service(**id).map(|s| &s.spec) != after.service(**id).map(|s| &s.spec);
    let changed = Vec::from_iter(changed.iter().filter(has_new_spec).copied());
    let now = || changed.iter().filter_map(|id| after.service(*id));
    let mut present = BTreeMap::new();
    for service in now() {
        present.extend(
            service
                .spec
                .effective_routes()
                .iter()
                .map(|route| (route.name(), service.id)),
        );
    }
    let mut earlier: BTreeMap<String, EarlierRoute> = BTreeMap::new();
    for service in changed.iter().filter_map(|id| before.service(*id)) {
        let known = BTreeMap::from_iter(
            service
                .route_handovers
                .iter()
                .map(|known| (known.route.name(), known)),
        );
        for route in service.spec.effective_routes().iter() {
            let stays = present.get(&route.name()) == Some(&service.id);
            let way = known
                .get(&route.name())
                .filter(|known| stays || !known.is_switched);
            let way = way.map_or_else(|| begin(before, service, route), |known| (*known).clone());
            earlier.insert(route.name(), (route.clone(), way));
        }
    }
    let removed = Vec::from_iter(
        earlier
            .values()
            .filter(|(was, _)| !present.contains_key(&was.name())),
    );
    let mut all = Vec::new();
    for service in now() {
        let routes = service.spec.effective_routes();
        let new_hosts = routes.iter().filter(|route| !earlier.contains_key(&route.name()));
        let neighbours = routes_of_hosts(before, new_hosts.map(|route| route.host.as_str()).collect());
        let taken = |route: &Route| {
            let found = earlier.get(&route.name()).cloned();
            let found = found.or_else(|| renamed_route(&earlier, now().flat_map(|s| &s.spec.routes), route));
            let (was, way) = found
                .or_else(|| wider_route((before, after), service, route, neighbours.get(&route.host)?))?;
            let uncovers = removed
                .iter()
                .any(|(old, to)| to.from == way.from && route.uncovers(old));
            (way.from != service.id && !uncovers && may_take((before, was), (after, route))).then_some(way)
        };
        let of_ports = handover_of_ports((before, after), &changed, service);
        let handovers = Vec::from_iter(routes.iter().filter_map(taken).chain(of_ports));
        if handovers != service.route_handovers {
            all.push((service.id, handovers));
        }
    }
    all
}

/// The way to the tasks that answer at the ports of a renamed service until its own are ready. It lasts through further changes.
fn handover_of_ports(
    (before, after): (&State, &State),
    changed: &[ServiceId],
    new: &Service,
) -> Option<RouteHandover> {
    let old = changed
        .iter()
        .filter_map(|id| before.service(*id))
        .find(|old| may_answer_ports(after, old, new))?;
    let known = old.open_handovers().find(|known| known.is_of_ports());
    let from = known.map_or(old.id, |known| known.from);
    (from != new.id).then(|| RouteHandover::new(from, &Route::default()))
}

/// Whether `new` has the names, addresses and published ports of `old`, so that the tasks of either can answer. Nodes do not know the
/// `allow_from` of a removed service.
pub(crate) fn may_answer_ports(after: &State, old: &Service, new: &Service) -> bool {
    !new.spec.discovery.names.is_empty()
        && new
            .endpoint
            .ports
            .iter()
            .any(|port| port.mode == PublishMode::Ingress)
        && stack_of_service(old) == stack_of_service(new)
        && old.spec.discovery.names == new.spec.discovery.names
        && old.endpoint.vips == new.endpoint.vips
        && old.endpoint.ports == new.endpoint.ports
        && old.spec.allow_from.is_none()
        && after
            .service(old.id)
            .is_none_or(|left| left.spec.allow_from.is_none())
        && new.spec.allow_from.is_none()
}

/// The route that has become a redirect to the host of a `new` one, unless its service was private under some name.
fn renamed_route<'a>(
    earlier: &BTreeMap<String, EarlierRoute>,
    present: impl Iterator<Item = &'a Route>,
    new: &Route,
) -> Option<EarlierRoute> {
    let mut redirects =
        present.filter(|now| now.redirect_to == new.host && (&now.path, now.exact) == (&new.path, new.exact));
    let (was, mut way) = redirects.find_map(|now| earlier.get(&now.name()))?.clone();
    way.route.host.clone_from(&new.host);
    let mut of_service = earlier.values().filter(|(_, other)| other.from == way.from);
    of_service
        .all(|(other, _)| new.keeps_guards_of(other))
        .then_some((was, way))
}

/// Whether the tasks behind `was` may answer `route`.
fn may_take((before, mut was): (&State, Route), (after, route): (&State, &Route)) -> bool {
    // Each stack has its own name for the secret with the same users.
    if users(before, &was).is_some_and(|old| users(after, route) == Some(old)) {
        was.auth.clone_from(&route.auth);
    }
    route.may_lead_to(&was)
}

/// The content of the secret of a basic login.
fn users<'a>(state: &'a State, route: &Route) -> Option<&'a [u8]> {
    let Key::Secret(id) = state.named(Kind::Secret, route.users_secret()?)? else {
        return None;
    };
    Some(state.secret(id)?.spec.data.as_slice())
}

fn routes_of_hosts<'a>(
    state: &'a State,
    hosts: BTreeSet<&str>,
) -> BTreeMap<String, Vec<(&'a Service, Route)>> {
    let mut all: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for service in state.services().filter(|_| !hosts.is_empty()) {
        let routes = service.spec.effective_routes();
        for route in routes.iter().filter(|route| hosts.contains(route.host.as_str())) {
            all.entry(route.host.clone())
                .or_default()
                .push((&**service, route.clone()));
        }
    }
    all
}

/// The route that has answered the paths of a `new` one so far. The rules of one stack never apply to the tasks of another.
fn wider_route(
    (state, after): (&State, &State),
    taker: &Service,
    new: &Route,
    of_host: &[(&Service, Route)],
) -> Option<EarlierRoute> {
    let wider = of_host.iter().filter(|(_, old)| old.covers(new));
    let (service, old) = wider.max_by_key(|(_, old)| old.path.len())?;
    if stack_of_service(service) != stack_of_service(taker) {
        // Guards never wait.
        let may_wait = old.keeps_guards_of(new);
        return may_wait.then(|| (old.clone(), RouteHandover::withholding(service.id, new)));
    }
    // The new route cannot strip only a part of its path.
    if old.strip_path && !old.path.is_empty() {
        return None;
    }
    // The same deploy may close the wider route.
    let mut present = after.service(service.id).into_iter().flat_map(|s| &s.spec.routes);
    if present.any(|route| route.name() == old.name() && !new.keeps_guards_of(route)) {
        return None;
    }
    let mut way = begin(state, service, old);
    (way.route.path, way.route.exact, way.route.strip_path) = (new.path.clone(), new.exact, false);
    Some((old.clone(), way))
}

fn begin(state: &State, service: &Service, route: &Route) -> RouteHandover {
    let ready = || state.tasks_of_service(service.id).filter(|task| task.is_ready());
    let Some(task) = ready().max_by_key(|task| task.spec_version) else {
        return RouteHandover::new(service.id, route);
    };
    // After a change that has failed, the tasks answer as their own revision says.
    let own = service.spec_of(task).effective_routes();
    let was = own
        .iter()
        .find(|was| was.name() == route.name() && route.may_lead_to(was));
    let mut handover = RouteHandover::new(service.id, was.unwrap_or(route));
    // The published ports go with a removed service, so a default port that comes from them is written down.
    let exposed = task.status.container.as_ref().and_then(|c| c.exposed_port);
    if handover.route.port == 0 && exposed.is_none() {
        handover.route.port = resolve_port(0, None, &service.endpoint.ports).unwrap_or(0);
    }
    handover
}
