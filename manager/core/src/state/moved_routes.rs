//! Finds the routes that a decision moves from one service to another or gives another kind, and begins their handovers.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use model::ServiceId;
use model::object::{Key, RouteHandover, Service};
use model::route_ports::{PortStanding, resolve_port};
use model::spec::{Route, RouteAuth};

use super::stack_names::stack_of_service;
use super::{Kind, State};

/// The new handovers of those `changed` services whose handovers differ after a decision.
pub(crate) fn handovers(
    before: &State,
    after: &State,
    changed: &[ServiceId],
) -> Vec<(ServiceId, Vec<RouteHandover>)> {
    let has_new_spec =
        |id: &ServiceId| before.service(*id).map(|s| &s.spec) != after.service(*id).map(|s| &s.spec);
    let changed: Vec<ServiceId> = changed.iter().copied().filter(has_new_spec).collect();
    // Each route as it was, and the handover that leads to the tasks which answered it.
    let mut earlier: BTreeMap<String, (Route, RouteHandover)> = BTreeMap::new();
    for service in changed.iter().filter_map(|id| before.service(*id)) {
        let stays = |was: &Route| {
            after.service(service.id).is_some_and(|s| {
                s.spec
                    .effective_routes()
                    .iter()
                    .any(|route| route.name() == was.name() && route.reads_like(was))
            })
        };
        let known: BTreeMap<String, &RouteHandover> = (service.route_handovers.iter())
            .map(|handover| (handover.route.name(), handover))
            .collect();
        for kept in service.open_handovers().filter(|handover| handover.is_whole) {
            let way = RouteHandover::new(kept.from, &kept.route);
            earlier.insert(kept.route.name(), (kept.route.clone(), way));
        }
        let kept_hosts = BTreeSet::from_iter(service.kept_routes().map(|route| &route.host));
        for route in service.spec.effective_routes().iter() {
            if kept_hosts.contains(&route.host) {
                continue;
            }
            let name = route.name();
            let handover = match known.get(&name).copied() {
                Some(known) if !known.is_switched || stays(route) => known.clone(),
                Some(_) | None => begin(before, service, route),
            };
            let mut was = route.clone();
            if handover.route.auth.is_some() {
                was.auth.clone_from(&handover.route.auth);
            }
            earlier.insert(name, (was, handover));
        }
    }
    let mut present = BTreeSet::new();
    for service in changed.iter().filter_map(|id| after.service(*id)) {
        present.extend(service.spec.effective_routes().iter().map(Route::name));
    }
    let removed = Vec::from_iter(
        earlier
            .iter()
            .filter(|(name, _)| !present.contains(*name))
            .map(|(_, old)| old),
    );
    let mut by_host: BTreeMap<&str, Vec<&(Route, RouteHandover)>> = BTreeMap::new();
    for old in earlier.values() {
        by_host.entry(old.0.host.as_str()).or_default().push(old);
    }
    let mut all = Vec::new();
    for service in changed.iter().filter_map(|id| after.service(*id)) {
        let taken = |route: &Route| {
            let (was, handover) = earlier.get(&route.name()).filter(|(_, h)| h.from != service.id)?;
            let (mut route, mut handover) = (route.clone(), handover.clone());
            let kept = handover.route.auth.take();
            // A later change of the login alone is meant for the tasks that answer, as it is without a handover.
            let applies_at_once = kept.is_none()
                && route.auth.is_some()
                && before.service(service.id).is_some_and(|old| {
                    old.spec.task.runs_like(&service.spec.task)
                        && old.open_handovers().any(|h| h.route.name() == route.name())
                });
            if let Some(login) = &was.auth {
                // Each stack has its own name for the secret with the same users.
                let is_same = route.auth == was.auth
                    || users(before, was).is_some_and(|old| users(after, &route) == Some(old));
                if !is_same && !applies_at_once && !handover.is_switched {
                    handover.route.auth = Some(kept_login(before, after, login)?);
                }
                if !applies_at_once {
                    route.auth = Some(login.clone());
                }
            }
            let uncovers = removed
                .iter()
                .any(|(old, way)| way.from == handover.from && route.uncovers(old));
            if applies_at_once {
                route.auth.clone_from(&was.auth);
            }
            (route.may_lead_to(was) && !uncovers).then_some(handover)
        };
        let routes = service.spec.effective_routes();
        let mut handovers: Vec<RouteHandover> = routes.iter().filter_map(taken).collect();
        // An earlier TCP route reaches all paths, so it may stand in only for routes that do.
        for route in routes.iter().filter(|route| route.has_all_paths()) {
            if let Some(old) = by_host.get(route.host.as_str())
                && old.iter().all(|(was, _)| !route.reads_like(was))
            {
                handovers.extend(whole_routes(before, after, service, &route.host, old).unwrap_or_default());
            }
        }
        if handovers != service.route_handovers {
            all.push((service.id, handovers));
        }
    }
    all
}

/// The `old` routes of a host that `service` gives another kind. `None` if one of them would be more open than the new routes, would
/// hide those of another service, or would show its rules to another stack.
fn whole_routes(
    before: &State,
    after: &State,
    service: &Service,
    host: &str,
    old: &[&(Route, RouteHandover)],
) -> Option<Vec<RouteHandover>> {
    let has_host = |s: &Service| s.spec.effective_routes().iter().any(|route| route.host == host);
    if after.services().any(|s| s.id != service.id && has_host(s))
        || before
            .services()
            .any(|s| has_host(s) && stack_of_service(s) != stack_of_service(service))
    {
        return None;
    }
    let (routes, mut all) = (service.spec.effective_routes(), Vec::new());
    for (was, way) in old {
        let mut route = way.applied_to(was);
        if let Some(login) = &was.auth {
            route.auth = Some(kept_login(before, after, login)?);
        }
        for new in routes.iter().filter(|new| new.host == host) {
            route.allow = common_clients(&route.allow, &new.allow)?;
            if !route.keeps_guards_of(new) {
                return None;
            }
        }
        all.push(RouteHandover {
            route,
            is_whole: true,
            ..RouteHandover::new(way.from, was)
        });
    }
    Some(all)
}

/// The `allow` that admits only the clients of both lists; `None` if there are none.
fn common_clients(one: &[IpNet], other: &[IpNet]) -> Option<Vec<IpNet>> {
    if one.is_empty() || other.is_empty() {
        return Some([one, other].concat());
    }
    let is_in_both = |net: &IpNet| {
        [one, other]
            .iter()
            .all(|list| list.iter().any(|wide| wide.contains(net)))
    };
    let common = BTreeSet::from_iter(one.iter().chain(other).copied().filter(is_in_both));
    (!common.is_empty()).then(|| Vec::from_iter(common))
}

/// The login that protects the earlier tasks until the switch; `None` if it cannot work after the decision.
fn kept_login(before: &State, after: &State, login: &RouteAuth) -> Option<RouteAuth> {
    let defined = |state: &State, name: &str| state.services().find_map(|s| s.spec.logins.get(name).cloned());
    let login = match login.name() {
        Some(name) if defined(after, name).is_none() => defined(before, name)?,
        Some(_) | None => login.clone(),
    };
    let works = login
        .address()
        .is_none_or(|at| after.named(Kind::Service, at.service).is_some())
        && login
            .secret()
            .is_none_or(|name| after.named(Kind::Secret, name).is_some());
    works.then_some(login)
}

/// The content of the secret of a basic login.
fn users<'a>(state: &'a State, route: &Route) -> Option<&'a [u8]> {
    let Key::Secret(id) = state.named(Kind::Secret, route.users_secret()?)? else {
        return None;
    };
    Some(state.secret(id)?.spec.data.as_slice())
}

fn begin(state: &State, service: &Service, route: &Route) -> RouteHandover {
    let mut handover = RouteHandover::new(service.id, route);
    let Some(task) = state.tasks_of_service(service.id).find(|task| task.is_ready()) else {
        return handover;
    };
    // After a change to a closed port, the tasks answer at an earlier one.
    let standing = |route: &Route| service.port_standing(task, [&route.task_port()]);
    if standing(route) >= PortStanding::Pending {
        let works = |was: &&Route| {
            was.host == route.host
                && was.name() == route.name()
                && route.may_lead_to(was)
                && standing(was) == PortStanding::Open
        };
        let mut revisions = service.history.iter().rev();
        if let Some(open) = revisions.find_map(|r| r.spec.effective_routes().iter().find(works).cloned()) {
            let way = &mut handover.route;
            (way.port, way.protocol, way.task_tls) = (open.port, open.protocol, open.task_tls);
        }
    }
    // The published ports go with a removed service, so a default port that comes from them is written down.
    if handover.route.port == 0
        && let Some(published) = resolve_port(0, None, &service.endpoint.ports)
        && task
            .status
            .container
            .as_ref()
            .is_none_or(|c| c.exposed_port.is_none())
    {
        handover.route.port = published;
    }
    handover
}
