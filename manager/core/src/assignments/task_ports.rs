//! Decides at which ports the routes of a service reach each task, and which of them a new task needs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::assignment::{NeededPorts, PortCheck, ServiceAccess};
use model::object::{Service, Task, UpdateState};
use model::route_ports::{CHECKED_PORTS_MAX, PortStanding, checked_ports};
use model::spec::Route;
use model::{Level, TaskId};

use crate::state::State;

/// Other ports, by the port that routes have now.
type PortMap = BTreeMap<u16, u16>;

/// Adds the ports of the `placed` tasks to an access that has its routes.
pub(super) fn add(access: &mut ServiceAccess, state: &State, service: &Service, placed: &[&Arc<Task>]) {
    if access.serves_other_routes || access.routes.iter().any(|route| route.port == 0) {
        access.exposed_ports = exposed(placed);
    }
    if access.routes.is_empty() {
        return;
    }
    let (moved, fallback) = moved_ports(service, &access.routes, placed);
    // The log has no results of probes at an older level, but a rollout needs none.
    if state.level() < Level::READY_ROUTES && !(rolls_forward(service) && moved.is_empty()) {
        move_as_default(access, &moved, placed);
        return;
    }
    access.moved_ports = moved;
    if state.level() >= Level::READY_ROUTES {
        access.fallback_ports = fallback.into_iter().take(CHECKED_PORTS_MAX).collect();
    }
    access.port_check = Some(PortCheck {
        needed: needed_ports(state, service, access),
        first_revision: if service.is_between_specs() {
            service.spec_version
        } else {
            0
        },
    });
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
fn needed_ports(state: &State, service: &Service, access: &ServiceAccess) -> NeededPorts {
    if rolls_forward(service) {
        return NeededPorts::All;
    }
    let ports = checked_ports(&access.routes);
    let have_run = || {
        state
            .tasks_of_service(service.id)
            .filter(|task| task.running_at.is_some() && service.is_current(task))
    };
    if have_run().any(|task| service.port_standing(task, &ports) == PortStanding::Open) {
        NeededPorts::All
    } else if have_run().next().is_some() {
        NeededPorts::Nothing
    } else if service.scaled.is_some() || !access.fallback_ports.is_empty() {
        // The tasks that could tell are gone, as after a sleep.
        NeededPorts::One
    } else {
        NeededPorts::All
    }
}

/// The moved ports of each task, and the earlier ports at which tasks without an open one may listen.
fn moved_ports(
    service: &Service,
    routes: &[Route],
    placed: &[&Arc<Task>],
) -> (BTreeMap<TaskId, PortMap>, BTreeSet<u16>) {
    let mut fallback = BTreeSet::new();
    let checked = checked_ports(routes);
    let mut by_revision: BTreeMap<u64, Vec<PortMap>> = BTreeMap::new();
    let mut all: BTreeMap<TaskId, PortMap> = BTreeMap::new();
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
            own.map(|r| earlier_ports(&r.spec.effective_routes(), routes))
                .collect()
        });
        // The newest port that is open wins. Without one, the task has the newest port of its own spec.
        for now in earlier.first().into_iter().flat_map(PortMap::keys) {
            let present = (!is_old).then_some(*now);
            let choices = || {
                present
                    .into_iter()
                    .chain(earlier.iter().filter_map(|ports| ports.get(now).copied()))
            };
            let open = choices().find(|port| service.port_standing(task, [port]) == PortStanding::Open);
            if open.is_none() {
                fallback.extend(choices().filter(|port| port != now));
            }
            let chosen = open.or_else(|| choices().next()).filter(|port| port != now);
            if let Some(port) = chosen.and_then(|port| service.port_of(task, port)) {
                all.entry(task.id).or_default().insert(*now, port);
            }
        }
    }
    (all, fallback)
}

/// The ports that `routes` had `before`. Routes with one port share a pool, so a port moves only if they agree.
fn earlier_ports(before: &[Route], routes: &[Route]) -> PortMap {
    let mut removed: BTreeMap<String, &Route> = before.iter().map(|route| (route.name(), route)).collect();
    let pairs = Vec::from_iter(routes.iter().map(|route| (route, removed.remove(&route.name()))));
    let forwarding = || {
        pairs
            .iter()
            .copied()
            .filter(|(route, _)| route.redirect_to.is_empty())
    };
    let mut ports = PortMap::new();
    for (route, was) in forwarding() {
        if let Some(was) = was {
            ports.entry(route.port).or_insert(was.port);
        }
    }
    for (route, was) in forwarding() {
        let Some(port) = ports.get(&route.port).copied().filter(|port| *port != route.port) else {
            continue;
        };
        let agrees = match was {
            Some(was) => was.port == port && route.may_lead_to(was),
            None => before
                .iter()
                .all(|old| old.port != port || route.keeps_guards_of(old)),
        };
        if !agrees
            || removed
                .values()
                .any(|old| old.port == port && route.uncovers(old))
        {
            ports.insert(route.port, route.port);
        }
    }
    ports
}

/// Older nodes know one port for each task, its default. So the routes of one moved port lose their number.
fn move_as_default(access: &mut ServiceAccess, moved: &BTreeMap<TaskId, PortMap>, placed: &[&Arc<Task>]) {
    let has_default = access.routes.iter().any(|route| route.port == 0);
    let mut ports = moved.values().flat_map(PortMap::keys).copied();
    let Some(now) = ports.find(|now| *now == 0 || !has_default) else {
        return;
    };
    (access.routes.iter_mut().filter(|route| route.port == now)).for_each(|route| route.port = 0);
    for task in placed {
        let port = *moved
            .get(&task.id)
            .and_then(|ports| ports.get(&now))
            .unwrap_or(&now);
        if port != 0 {
            access.exposed_ports.insert(task.id, port);
        }
    }
}
