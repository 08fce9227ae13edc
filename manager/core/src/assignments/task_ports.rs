//! Decides at which ports and with which protocols the routes of a service reach each task, and which of them a new task needs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::assignment::{NeededPorts, PortCheck, ServiceAccess};
use model::object::{Secret, Service, Task, UpdateState};
use model::route_ports::{CHECKED_PORTS_MAX, PortStanding, checked_ports};
use model::spec::{Route, TaskPort};
use model::{Level, ServiceId, TaskId};

use crate::network::routes::secret_named;
use crate::state::State;

/// Maximum size of the authorities of one service, in bytes. The largest secret fits.
const AUTHORITIES_MAX: usize = 512 * 1024;

/// Other ports, by the port that routes have now.
type PortMap = BTreeMap<TaskPort, TaskPort>;

/// Adds the ports of the `placed` tasks to an access that has its routes.
pub(super) fn add(access: &mut ServiceAccess, state: &State, service: &Service, placed: &[&Arc<Task>]) {
    if access.serves_other_routes || access.routes.iter().any(|route| route.port == 0) {
        access.exposed_ports = exposed(placed);
    }
    if access.routes.is_empty() {
        return;
    }
    let (moved, fallback) = moved_ports(state, service, &access.routes, placed);
    // The log has no results of probes at an older level, but a rollout needs none.
    if state.level() < Level::READY_ROUTES && !(rolls_forward(service) && moved.is_empty()) {
        move_as_default(access, &moved, placed);
        return;
    }
    access.moved_ports = moved;
    if state.level() >= Level::READY_ROUTES {
        let kept = BTreeSet::from_iter(own_kept_routes(service).map(Route::task_port));
        access.fallback_ports = kept.into_iter().chain(fallback).take(CHECKED_PORTS_MAX).collect();
        access.unfit_ports = unfit_ports(service, access, placed);
    }
    access.authorities = authorities(state, access);
    let present = add_earlier_authorities(access, state, service);
    if rolls_forward(service) || !access.handovers.is_empty() && !service.is_between_specs() {
        access.new_authorities = present;
    }
    access.port_check = Some(PortCheck {
        needed: needed_ports(state, service, access, &checked_ports(&access.routes)),
        first_revision: if service.is_between_specs() {
            service.spec_version
        } else {
            0
        },
    });
}

/// Makes the new tasks of a service wait for the `ports` of its logins.
/// One port is enough, so that a wrong URL in one route cannot stop the login server of all others.
pub(super) fn add_logins(
    access: &mut ServiceAccess,
    state: &State,
    service: &Service,
    ports: &BTreeSet<TaskPort>,
) {
    if state.level() < Level::READY_ROUTES || ports.len() > CHECKED_PORTS_MAX {
        return;
    }
    access.login_ports.clone_from(ports);
    access.awaits_login_port = needed_ports(state, service, access, ports) != NeededPorts::Nothing;
    access.port_check.get_or_insert(PortCheck {
        needed: NeededPorts::Nothing,
        first_revision: 0,
    });
}

/// The authorities for all ports of an access. Only proxies get secrets, and only those of present routes.
fn authorities(state: &State, access: &ServiceAccess) -> BTreeMap<String, String> {
    let earlier = access
        .moved_ports
        .values()
        .flat_map(PortMap::values)
        .chain(&access.fallback_ports);
    let present = access.routes.iter().filter_map(Route::ca_secret);
    let (mut all, mut size) = (BTreeMap::<String, String>::new(), 0);
    for name in present.chain(earlier.filter_map(TaskPort::ca_secret)) {
        if let Some(secret) = secret_named(state, name).filter(|_| !all.contains_key(name)) {
            let text = certificates_of(secret);
            size += text.len();
            if size > AUTHORITIES_MAX {
                break;
            }
            all.insert(name.to_owned(), text);
        }
    }
    all
}

/// Adds the replaced authorities that the routes of `service` still trust. Returns the present content of their secrets.
fn add_earlier_authorities(
    access: &mut ServiceAccess,
    state: &State,
    service: &Service,
) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    let mut size: usize = access.authorities.values().map(String::len).sum();
    for authority in &service.earlier_authorities {
        let successor = state
            .secret(authority.successor)
            .filter(|secret| !secret.is_earlier);
        let Some((was, now)) = state.secret(authority.version).zip(successor) else {
            continue;
        };
        let (name, earlier, present) = (&now.spec.name, certificates_of(was), certificates_of(now));
        size += earlier.len() + present.len();
        if size > AUTHORITIES_MAX {
            break;
        }
        access
            .authorities
            .entry(name.clone())
            .or_insert_with(|| present.clone())
            .push_str(&earlier);
        all.insert(name.clone(), present);
    }
    all
}

/// Lets the proxies trust the tasks of `from`, whose routes have moved to other services and got new authorities.
pub(super) fn add_authorities_of_takers(access: &mut ServiceAccess, state: &State, from: ServiceId) {
    for taker in state
        .services()
        .filter(|s| s.id != from && s.open_handovers().any(|h| h.from == from))
    {
        add_earlier_authorities(access, state, taker);
    }
}

fn certificates_of(secret: &Secret) -> String {
    certificates_in(&String::from_utf8_lossy(&secret.spec.data))
}

/// The certificates of a PEM file, without its keys and other text.
fn certificates_in(pem: &str) -> String {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let bodies = pem
        .split(BEGIN)
        .skip(1)
        .filter_map(|rest| Some(rest.split_once(END)?.0));
    bodies
        .filter(|body| !body.contains('-'))
        .flat_map(|body| [BEGIN, body, END, "\n"])
        .collect()
}

pub(super) fn exposed(placed: &[&Arc<Task>]) -> BTreeMap<TaskId, u16> {
    let ports = placed
        .iter()
        .filter_map(|task| Some((task.id, task.status.container.as_ref()?.exposed_port?)));
    ports.collect()
}

fn rolls_forward(service: &Service) -> bool {
    let state = service.update.as_ref().map(|update| update.state);
    matches!(
        state,
        Some(UpdateState::Updating | UpdateState::Paused | UpdateState::Canary)
    )
}

/// A new spec must serve all routes. A spec that has run beside a broken route keeps its other clients after a restart.
fn needed_ports(
    state: &State,
    service: &Service,
    access: &ServiceAccess,
    ports: &BTreeSet<TaskPort>,
) -> NeededPorts {
    if rolls_forward(service) {
        return NeededPorts::All;
    }
    let have_run = || {
        state
            .tasks_of_service(service.id)
            .filter(|task| task.running_at.is_some() && service.is_current(task))
    };
    if have_run().any(|task| service.port_standing(task, ports) == PortStanding::Open) {
        NeededPorts::All
    } else if have_run().next().is_some() {
        // A rollback must not replace tasks that serve all routes by tasks that have served none.
        let would_end_routes = service.is_between_specs()
            && access.fallback_ports.is_empty()
            && access.moved_ports.is_empty()
            && have_run().any(|task| service.fails_all_ports(task, ports))
            && state
                .tasks_of_service(service.id)
                .any(|task| task.is_ready() && service.port_standing(task, ports) == PortStanding::Open);
        if would_end_routes {
            NeededPorts::All
        } else {
            NeededPorts::Nothing
        }
    } else if service.scaled.is_some() || !access.fallback_ports.is_empty() {
        // The tasks that could tell are gone, as after a sleep.
        NeededPorts::One
    } else {
        NeededPorts::All
    }
}

/// The routes of an earlier kind that lead to the tasks of the service itself.
fn own_kept_routes(service: &Service) -> impl Iterator<Item = &Route> {
    let own = service
        .open_handovers()
        .filter(move |handover| handover.from == service.id);
    own.map(|handover| &handover.route)
        .filter(|route| route.redirect_to.is_empty())
}

/// The ports whose routes leave each task out during a rollout. Its revision decides, because a probe cannot tell all kinds apart.
fn unfit_ports(
    service: &Service,
    access: &ServiceAccess,
    placed: &[&Arc<Task>],
) -> BTreeMap<TaskId, BTreeSet<TaskPort>> {
    let mut all: BTreeMap<TaskId, BTreeSet<TaskPort>> = BTreeMap::new();
    if !service.is_between_specs() {
        return all;
    }
    let has_old = placed
        .iter()
        .any(|task| task.is_live() && !service.is_current(task));
    let mut by_revision = BTreeMap::new();
    for task in placed.iter().filter(|task| has_old || !service.is_current(task)) {
        let [same, other] = &*by_revision
            .entry(task.spec_version)
            .or_insert_with(|| ports_by_kind(service, &access.routes, task));
        let moved = access.moved_ports.get(&task.id);
        for port in other {
            let own = moved.and_then(|moved| moved.get(port)).unwrap_or(port);
            if !same.contains(port) || service.port_standing(task, [own]) > PortStanding::Pending {
                all.entry(task.id).or_default().insert(port.clone());
            }
        }
    }
    all
}

/// The ports of the present and kept routes whose host has the same kind in a revision of a task, and of those whose host has another.
fn ports_by_kind(service: &Service, routes: &[Route], task: &Task) -> [BTreeSet<TaskPort>; 2] {
    let (mut same, mut other) = (BTreeSet::new(), BTreeSet::new());
    let specs = service.history.iter().map(|r| &r.spec).chain([&service.spec]);
    for spec in specs.filter(|spec| spec.task.runs_like(&task.spec)) {
        let own = spec.effective_routes();
        let hosts = BTreeMap::from_iter(own.iter().map(|route| (route.host.as_str(), route)));
        for route in routes.iter().chain(own_kept_routes(service)) {
            if let Some(was) = hosts.get(route.host.as_str()) {
                let ports = if route.reads_like(was) {
                    &mut same
                } else {
                    &mut other
                };
                ports.insert(route.task_port());
            }
        }
    }
    [same, other]
}

/// The moved ports of each task, and the earlier ports at which tasks without an open one may listen.
fn moved_ports(
    state: &State,
    service: &Service,
    routes: &[Route],
    placed: &[&Arc<Task>],
) -> (BTreeMap<TaskId, PortMap>, BTreeSet<TaskPort>) {
    let mut fallback = BTreeSet::new();
    let checked = checked_ports(routes);
    let mut by_revision: BTreeMap<u64, Vec<PortMap>> = BTreeMap::new();
    let mut all: BTreeMap<TaskId, PortMap> = BTreeMap::new();
    let is_open = |task: &Task, port: &TaskPort| service.port_standing(task, [port]) == PortStanding::Open;
    let proven_tls = Vec::from_iter(checked.iter().filter(|port| {
        port.tls.is_some()
            && state
                .tasks_of_service(service.id)
                .any(|task| service.is_current(task) && is_open(task, port))
    }));
    for task in placed {
        let is_old = service.is_between_specs() && !service.is_current(task);
        if !is_old && service.port_standing(task, &checked) == PortStanding::Open {
            continue;
        }
        let earlier: &[PortMap] = by_revision.entry(task.spec_version).or_insert_with(|| {
            let own = service
                .history
                .iter()
                .rev()
                .filter(|r| r.spec.task.runs_like(&task.spec));
            own.map(|r| earlier_ports(state, &r.spec.effective_routes(), routes))
                .collect()
        });
        // The newest port that is open wins. Without one, the task has the newest port of its own spec.
        for now in earlier.first().into_iter().flat_map(PortMap::keys) {
            // A certificate that expires must not bring back a weaker check.
            if !is_old
                && proven_tls.contains(&now)
                && service.port_standing(task, [now]) > PortStanding::Pending
            {
                continue;
            }
            let present = (!is_old).then_some(now);
            let choices = || {
                present
                    .into_iter()
                    .chain(earlier.iter().filter_map(|ports| ports.get(now)))
            };
            let open = choices().find(|port| is_open(task, port));
            if open.is_none() {
                fallback.extend(choices().filter(|port| *port != now).cloned());
            }
            let chosen = open.or_else(|| choices().next()).filter(|port| *port != now);
            if let Some(port) = chosen.and_then(|port| service.port_of(task, port)) {
                all.entry(task.id).or_default().insert(now.clone(), port);
            }
        }
    }
    (all, fallback)
}

/// The ports that `routes` had `before`. Routes with one port share a pool, so a port moves only if they agree.
fn earlier_ports(state: &State, before: &[Route], routes: &[Route]) -> PortMap {
    let mut removed: BTreeMap<String, &Route> = before.iter().map(|route| (route.name(), route)).collect();
    let pairs = Vec::from_iter(routes.iter().map(|route| (route, removed.remove(&route.name()))));
    let forwarding = || {
        pairs
            .iter()
            .copied()
            .filter(|(route, _)| route.redirect_to.is_empty())
    };
    // Older nodes speak one protocol with all tasks, and a removed authority proves nothing.
    let earlier = |route: &Route, was: &Route| {
        if state.level() >= Level::READY_ROUTES
            && was
                .ca_secret()
                .is_none_or(|name| secret_named(state, name).is_some())
        {
            was.task_port()
        } else {
            route.task_port().at(was.port)
        }
    };
    let mut ports = PortMap::new();
    for (route, was) in forwarding() {
        if let Some(was) = was {
            ports
                .entry(route.task_port())
                .or_insert_with(|| earlier(route, was));
        }
    }
    for (route, was) in forwarding() {
        let now = route.task_port();
        let Some(port) = ports.get(&now).filter(|port| **port != now) else {
            continue;
        };
        // Routes that had different server names reached the same program, so one of these names serves them all.
        let agrees = was.is_none_or(|was| {
            was.port == port.number && route.has_kind_of(was) && earlier(route, was) != now
        });
        let keeps_guards = match was {
            Some(was) => route.keeps_guards_of(was),
            None => before
                .iter()
                .all(|old| old.port != port.number || route.keeps_guards_of(old)),
        };
        let uncovers = removed
            .values()
            .any(|old| old.port == port.number && route.uncovers(old));
        if !agrees || !keeps_guards || uncovers {
            ports.insert(now.clone(), now);
        }
    }
    ports
}

/// Older nodes know one port for each task, its default. So the routes of one moved port lose their number.
fn move_as_default(access: &mut ServiceAccess, moved: &BTreeMap<TaskId, PortMap>, placed: &[&Arc<Task>]) {
    let has_default = access.routes.iter().any(|route| route.port == 0);
    let mut ports = moved.values().flat_map(PortMap::keys);
    let Some(now) = ports.find(|now| now.number == 0 || !has_default) else {
        return;
    };
    let has_moved = |route: &Route| {
        moved.values().any(|ports| {
            ports
                .get(&route.task_port())
                .zip(ports.get(now))
                .is_some_and(|(own, first)| own.number == first.number)
        })
    };
    for route in &mut access.routes {
        if route.port == now.number && has_moved(route) {
            route.port = 0;
        }
    }
    for task in placed {
        let port = moved
            .get(&task.id)
            .and_then(|ports| ports.get(now))
            .unwrap_or(now)
            .number;
        if port != 0 {
            access.exposed_ports.insert(task.id, port);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_authorities_for_all_nodes_contain_no_key() {
        let block = |kind: &str| format!("-----BEGIN {kind}-----\nc\n-----END {kind}-----\n");
        let (public, key) = (block("CERTIFICATE"), block("PRIVATE KEY"));
        let nested = public.replace('c', &key);
        assert_eq!(
            certificates_in(&format!("{key}{public}text{nested}{public}")),
            public.repeat(2)
        );
    }
}
