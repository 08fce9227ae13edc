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
        keep_apart(&mut access.routes, service);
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

fn rolls_forward(service: &Service) -> bool {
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

/// Names the routes whose ports a rollout merges by their earlier ports. Routes with one port share their tasks' ports, and the old
/// tasks still need several.
fn keep_apart(routes: &mut [Route], service: &Service) {
    let earlier = service.previous_spec.as_ref().map(|spec| spec.effective_routes());
    let earlier = BTreeMap::from_iter(
        earlier
            .iter()
            .flat_map(|all| all.iter())
            .map(|was| (was.name(), was)),
    );
    let was_of = |route: &Route| {
        earlier
            .get(&route.name())
            .copied()
            .filter(|was| route.may_lead_to(was))
    };
    let mut sources: BTreeMap<TaskPort, BTreeSet<TaskPort>> = BTreeMap::new();
    for route in routes.iter() {
        sources
            .entry(route.task_port())
            .or_default()
            .extend(was_of(route).map(Route::task_port));
    }
    for route in routes
        .iter_mut()
        .filter(|route| sources[&route.task_port()].len() > 1)
    {
        // The port of another route may lead to another program.
        if let Some(was) = was_of(route).filter(|was| !sources.contains_key(&was.task_port())) {
            route.take_port_of(was);
        }
    }
}

/// Gives each task of an incomplete rollout the ports of its own revision.
fn add_ports_of_revisions(access: &mut ServiceAccess, service: &Service, placed: &[&Arc<Task>]) {
    let kept = service.routes_for_old_tasks(placed.iter().map(|task| &***task));
    let mut by_revision = BTreeMap::new();
    for task in placed {
        let ports = by_revision.entry(task.spec_version).or_insert_with(|| {
            let own = service.spec_of(task).effective_routes();
            ports_in_revision(access.routes.iter().chain(&kept), &own)
        });
        for (now, own) in ports.iter() {
            match own.as_ref().and_then(|own| service.port_of(task, own)) {
                Some(own) => drop(
                    access
                        .moved_ports
                        .entry(task.id)
                        .or_default()
                        .insert(now.clone(), own),
                ),
                None => drop(access.unfit_ports.entry(task.id).or_default().insert(now.clone())),
            }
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

/// The ports of the `served` routes that differ for a task whose revision has the routes `own`. `None`: the task gets no requests there.
fn ports_in_revision<'a>(
    served: impl Iterator<Item = &'a Route>,
    own: &[Route],
) -> BTreeMap<TaskPort, Option<TaskPort>> {
    let by_name = BTreeMap::from_iter(own.iter().map(|route| (route.name(), route)));
    let by_host = BTreeMap::from_iter(own.iter().map(|route| (route.host.as_str(), route)));
    // Routes with one port share their tasks, so they must agree.
    let mut found: BTreeMap<TaskPort, BTreeSet<Option<TaskPort>>> = BTreeMap::new();
    let mut added = Vec::new();
    for route in served.filter(|route| route.redirect_to.is_empty()) {
        let port = match by_name
            .get(&route.name())
            .filter(|was| was.redirect_to.is_empty())
        {
            Some(was) if was.task_port() == route.task_port() || route.may_lead_to(was) => {
                Some(was.task_port())
            }
            Some(_) => None,
            None if by_host
                .get(route.host.as_str())
                .is_some_and(|was| !route.reads_like(was)) =>
            {
                None
            }
            None => {
                added.push(route);
                continue;
            }
        };
        found.entry(route.task_port()).or_default().insert(port);
    }
    found.retain(|now, ports| !ports.contains(&Some(now.clone())));
    // A route that the revision lacks follows the others at its port, and must not open their program.
    let is_safe = |now: &TaskPort, earlier: &TaskPort| {
        let guarded = || own.iter().filter(|was| was.port == earlier.number);
        let mut following = added.iter().filter(|route| route.task_port() == *now);
        following.all(|route| guarded().all(|was| route.keeps_guards_of(was)))
    };
    let only = |now: &TaskPort, ports: &BTreeSet<Option<TaskPort>>| {
        let first = ports.first()?.as_ref()?;
        // Routes that had different server names reached the same program, so one of these names serves them all.
        let is_same = |other: &TaskPort| (other.number, other.protocol) == (first.number, first.protocol);
        (ports.iter().flatten().all(is_same) && is_safe(now, first)).then(|| first.clone())
    };
    found
        .iter()
        .map(|(now, ports)| (now.clone(), only(now, ports)))
        .collect()
}
