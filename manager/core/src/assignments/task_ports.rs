//! Decides at which ports and with which protocols the routes of a service reach each task, and which of them a new task needs.
//!
//! Both belong to the revision of a task. A change of them begins a rollout, so the newest revision with its task spec has them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::TaskId;
use model::assignment::{NeededPorts, PortCheck, ServiceAccess};
use model::object::{RouteHandover, Service, Task, UpdateState};
use model::route_ports::{CHECKED_PORTS_MAX, PortStanding, checked_ports};
use model::spec::{Route, TaskPort};
use model::task_state::{DesiredState, TaskState};

use crate::network::routes::reach::RevisionRoutes;
use crate::state::State;

/// Most partly open tasks of a service that nodes learn of. Each change sends the whole list.
const PARTLY_OPEN_MAX: usize = 16;

/// Adds the ports of the `placed` tasks to an access that has its routes.
pub(super) fn add(access: &mut ServiceAccess, state: &State, service: &Service, placed: &[&Arc<Task>]) {
    if access.serves_other_routes || access.routes.iter().any(|route| route.port == 0) {
        access.exposed_ports = exposed(placed);
    }
    if access.routes.is_empty() {
        return;
    }
    let partly_open = placed
        .iter()
        .filter_map(|task| Some((task.id, open_ports(task)?)));
    access.open_ports = partly_open.take(PARTLY_OPEN_MAX).collect();
    access.port_check = Some(PortCheck {
        needed: needed_ports(state, service, &checked_ports(&access.routes)),
        first_revision: if service.is_between_specs() {
            service.spec_version
        } else {
            0
        },
    });
    if service.is_between_specs() {
        add_ports_of_revisions(access, service, placed);
    }
}

/// The open ports of a task that only waits for another port. No other task reports ports before it runs.
fn open_ports(task: &Task) -> Option<BTreeSet<TaskPort>> {
    let found = task.status.container.as_ref()?.route_ports.as_ref()?;
    let open = found.iter().filter(|(_, is_open)| **is_open);
    (task.status.state == TaskState::Starting && task.desired == DesiredState::Running)
        .then(|| open.map(|(port, _)| port.clone()).collect())
}

/// Makes the new tasks of a service wait for the `ports` of its logins.
/// One port is enough, so that a wrong URL in one route cannot stop the login server of all others.
pub(super) fn add_logins(
    access: &mut ServiceAccess,
    state: &State,
    service: &Service,
    ports: &BTreeSet<TaskPort>,
) {
    if ports.len() > CHECKED_PORTS_MAX {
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
    // Key 0 holds the previous spec, even without tasks, so that a pool keeps its port and its waiting requests. No task has revision 0.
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
        access.serves_other_routes,
    );
    for (task, (name, ports)) in placed
        .iter()
        .flat_map(|task| pools.iter().map(move |pool| (task, pool)))
    {
        match &ports[&task.spec_version] {
            Some(own) if own == name => {}
            Some(own) => {
                let own = service.port_of(task, own).unwrap_or_else(|| own.clone());
                access
                    .moved_ports
                    .entry(task.id)
                    .or_default()
                    .insert(name.clone(), own);
            }
            None => drop(
                access
                    .unfit_ports
                    .entry(task.id)
                    .or_default()
                    .insert(name.clone()),
            ),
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

/// Lets routes share a pool only if they reach each revision in the same way, and returns the pools. Nodes know a pool by the port of
/// its routes, so each further pool at one port gets a [`placeholder`].
/// With `has_other_users`, such as logins, each port has a pool already.
fn name_pools<'a>(
    routes: impl Iterator<Item = &'a mut Route>,
    revisions: &BTreeMap<u64, RevisionRoutes>,
    present: &RevisionRoutes,
    has_other_users: bool,
) -> BTreeMap<TaskPort, PoolPorts> {
    let ports_of = |route: &Route| {
        PoolPorts::from_iter(
            revisions
                .iter()
                .map(|(number, own)| (*number, own.port_for(route, present))),
        )
    };
    let routes = routes.filter(|route| route.redirect_to.is_empty());
    let mut routes = Vec::from_iter(routes.map(|route| (ports_of(route), route)));
    let is_changed =
        |ports: &PoolPorts, route: &Route| ports.values().any(|own| *own != Some(route.task_port()));
    // A pool keeps its connections with its name, so unchanged routes choose first.
    routes.sort_by_cached_key(|(ports, route)| is_changed(ports, route));
    let mut numbers = BTreeSet::from_iter(routes.iter().map(|(_, route)| route.port));
    let (mut names, mut taken) = (BTreeMap::new(), BTreeSet::new());
    for (ports, route) in routes {
        let (port, is_reserved) = (route.task_port(), has_other_users && is_changed(&ports, route));
        route.port = *names.entry((port.clone(), ports)).or_insert_with(|| {
            if !is_reserved && taken.insert(port) {
                route.port
            } else {
                placeholder(route, &mut numbers)
            }
        });
    }
    let named = names
        .into_iter()
        .map(|((port, ports), number)| (port.at(number), ports));
    named.collect()
}

/// Takes a number that is not among the `used` ones. It follows from the name of the route, so that the pool keeps its name and its
/// waiting requests while other routes come and go.
fn placeholder(route: &Route, used: &mut BTreeSet<u16>) -> u16 {
    let hash = (route.name().bytes()).fold(0_u16, |hash, byte| {
        hash.wrapping_mul(31).wrapping_add(byte.into())
    });
    let mut candidates = (hash | 0x8000..=u16::MAX).chain(0x8000..=u16::MAX);
    candidates
        .find(|number| used.insert(*number))
        .expect("a service has fewer routes than there are ports")
}
