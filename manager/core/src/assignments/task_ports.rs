//! Decides at which ports and with which protocols the routes of a service reach each task, and which of them a new task needs.
//!
//! Both belong to the revision of a task. A change of them begins a rollout, so the newest revision with its task spec has them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::assignment::{NeededPorts, PortCheck, ServiceAccess};
use model::object::{RouteHandover, Service, Task, UpdateState};
use model::route_ports::{CHECKED_PORTS_MAX, PortStanding, checked_ports};
use model::spec::{Route, TaskPort};
use model::{Level, TaskId};

use crate::network::routes::reach::RevisionRoutes;
use crate::state::State;

/// Adds the ports of the `placed` tasks to an access that has its routes.
pub(super) fn add(access: &mut ServiceAccess, state: &State, service: &Service, placed: &[&Arc<Task>]) {
    if access.serves_other_routes || access.routes.iter().any(|route| route.port == 0) {
        access.exposed_ports = exposed(placed);
    }
    if access.routes.is_empty() {
        return;
    }
    // The log has no results of probes at an older level, but a rollout needs none.
    if state.level() >= Level::READY_ROUTES || rolls_forward(service) {
        access.port_check = Some(PortCheck {
            needed: needed_ports(state, service, &checked_ports(&access.routes)),
            first_revision: if service.is_between_specs() {
                service.spec_version
            } else {
                0
            },
        });
    }
    if service.is_between_specs() {
        add_ports_of_revisions(access, service, placed);
    }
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
    access.awaits_login_port = needed_ports(state, service, ports) != NeededPorts::Nothing;
    access.port_check.get_or_insert(PortCheck {
        needed: NeededPorts::Nothing,
        first_revision: 0,
    });
}

pub(super) fn exposed(placed: &[&Arc<Task>]) -> BTreeMap<TaskId, u16> {
    let ports = placed
        .iter()
        .filter_map(|task| Some((task.id, task.status.container.as_ref()?.exposed_port?)));
    ports.collect()
}

pub(super) fn rolls_forward(service: &Service) -> bool {
    let state = service.update.as_ref().map(|update| update.state);
    matches!(
        state,
        Some(UpdateState::Updating | UpdateState::Paused | UpdateState::Canary)
    )
}

/// A new spec must serve all routes. A spec that has run beside a broken route keeps its other clients after a restart.
fn needed_ports(state: &State, service: &Service, ports: &BTreeSet<TaskPort>) -> NeededPorts {
    let tasks = state.tasks_of_service(service.id);
    let have_run = tasks.filter(|task| task.running_at.is_some() && service.is_current(task));
    match have_run.map(|task| service.port_standing(task, ports)).min() {
        _ if rolls_forward(service) => NeededPorts::All,
        Some(PortStanding::Open) => NeededPorts::All,
        Some(PortStanding::Unreported | PortStanding::Pending | PortStanding::Faulty(_)) => {
            NeededPorts::Nothing
        }
        // The tasks that could tell are gone, as after a sleep.
        None if service.scaled.is_some() || service.is_between_specs() => NeededPorts::One,
        None => NeededPorts::All,
    }
}

/// Gives each task of an incomplete rollout the ports of its own revision.
fn add_ports_of_revisions(access: &mut ServiceAccess, service: &Service, placed: &[&Arc<Task>]) {
    let mut kept = service.routes_for_old_tasks(placed.iter().map(|task| &***task));
    // The previous spec counts without a task too, so that a pool keeps its name and its waiting requests. No task has the number 0.
    let previous = service
        .previous_spec
        .iter()
        .map(|spec| (0, RevisionRoutes::of(spec)));
    let mut revisions = BTreeMap::from_iter(previous);
    for task in placed {
        let routes = || RevisionRoutes::of(service.spec_of(task));
        revisions.entry(task.spec_version).or_insert_with(routes);
    }
    let pools = name_pools(
        access.routes.iter_mut().chain(&mut kept),
        &revisions,
        &RevisionRoutes::of(&service.spec),
    );
    for (task, (name, ports)) in placed
        .iter()
        .flat_map(|task| pools.iter().map(move |pool| (task, pool)))
    {
        if let Some(own) = &ports[&task.spec_version] {
            let own = service.port_of(task, own).unwrap_or_else(|| own.clone());
            access
                .moved_ports
                .entry(task.id)
                .or_default()
                .insert(name.clone(), own);
        } else {
            access
                .unfit_ports
                .entry(task.id)
                .or_default()
                .insert(name.clone());
        }
    }
    access
        .handovers
        .extend(kept.into_iter().map(|route| RouteHandover {
            is_whole: true,
            route: route.clone(),
            ..RouteHandover::new(service.id, &route)
        }));
}

/// For one pool, its port in each revision, by number. `None`: that revision gets no requests.
type PoolPorts = BTreeMap<u64, Option<TaskPort>>;

/// Lets routes share a pool only if they reach each revision in the same way. Nodes know a pool by the port of its routes, and logins use
/// real ports too. So a pool whose port differs in some revision gets a placeholder: a number that no route has. Returns those pools.
fn name_pools<'a>(
    routes: impl Iterator<Item = &'a mut Route>,
    revisions: &BTreeMap<u64, RevisionRoutes>,
    present: &RevisionRoutes,
) -> BTreeMap<TaskPort, PoolPorts> {
    let routes = Vec::from_iter(routes.filter(|route| route.redirect_to.is_empty()));
    let used = BTreeSet::from_iter(routes.iter().map(|route| route.port));
    let mut unused = (1..=u16::MAX).rev().filter(|number| !used.contains(number));
    let mut placeholders = BTreeMap::new();
    for route in routes {
        let ports = revisions
            .iter()
            .map(|(number, own)| (*number, own.port_for(route, present)));
        let (port, ports) = (route.task_port(), PoolPorts::from_iter(ports));
        if ports.values().any(|own| own.as_ref() != Some(&port)) {
            let next = || {
                unused
                    .next()
                    .expect("a service has fewer routes than there are ports")
            };
            route.port = *placeholders.entry((port, ports)).or_insert_with(next);
        }
    }
    let named = placeholders
        .into_iter()
        .map(|((port, ports), number)| (port.at(number), ports));
    named.collect()
}
