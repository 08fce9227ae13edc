//! Drives the handovers of routes: switches to the new service when it is ready, and keeps the old tasks until then.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::object::{LoginMove, RouteHandover, Service, Task, UpdateState};
use model::route_ports::{PortStanding, checked_ports};
use model::spec::{Mount, OnDisconnect, Reservations, Route, ServiceMode, TaskSpec};
use model::task_state::DesiredState;
use model::{ServiceId, Timestamp};

use crate::state::{Scratch, State, login_moves};

/// Time after the switch in which the proxies still reach the earlier service: the default timeout of a request.
const LINGER: Duration = Duration::from_secs(60);

/// The rest of a handover after its switch.
fn switched(from: ServiceId, route: &Route, now: Timestamp) -> RouteHandover {
    RouteHandover {
        is_switched: true,
        until: Some(now + LINGER),
        ..RouteHandover::new(from, route)
    }
}

/// Advances the moves of the logins that this service has or answers.
fn drive_logins(scratch: &mut Scratch, id: ServiceId, now: Timestamp) {
    let involved = scratch.with_login_moves().filter(|s| {
        s.id == id
            || s.login_moves
                .iter()
                .any(|known| login_moves::concerns(scratch, known, id))
    });
    let owners = Vec::from_iter(involved.cloned());
    for owner in owners {
        let moves = Vec::from_iter(
            owner
                .login_moves
                .iter()
                .filter_map(|known| login_moves::advanced(scratch, known)),
        );
        if moves != owner.login_moves && scratch.has_room(id) {
            // The proxies switch one after the other, so the hosts of an earlier server must still let them in.
            let servers =
                |moves: &[LoginMove]| BTreeSet::from_iter(moves.iter().filter_map(|own| own.earlier_service));
            let left = &servers(&owner.login_moves) - &servers(&moves);
            scratch.edit_service(owner.id, |s| {
                s.login_moves = moves;
                (s.route_handovers).extend(
                    left.into_iter()
                        .map(|from| switched(from, &Route::default(), now)),
                );
            });
        }
    }
}

/// Advances the handovers to a service. Returns the time at which the next one ends.
pub(super) fn drive(scratch: &mut Scratch, id: ServiceId, now: Timestamp) -> Option<Timestamp> {
    drive_logins(scratch, id, now);
    let service = scratch
        .service(id)
        .filter(|s| !s.route_handovers.is_empty() || !s.earlier_authorities.is_empty())?
        .clone();
    // A plan without room may not have created the tasks yet.
    if !scratch.has_room(id) {
        return None;
    }
    let is_ready = !service.is_stopped && is_ready(scratch, &service);
    let mut handovers = service.route_handovers.clone();
    handovers.retain(|handover| !handover.is_whole);
    handovers.retain_mut(|handover| {
        if !handover.is_switched
            && (is_ready || (handover.is_withheld && has_open_task(scratch, &service, handover)))
        {
            *handover = switched(handover.from, &handover.route, now);
        }
        handover.until.is_none_or(|until| until > now)
    });
    let next = handovers.iter().filter_map(|handover| handover.until).min();
    // A rollback restores the tasks, but not the secret of a route without a version.
    if !service.earlier_authorities.is_empty()
        && service
            .update
            .as_ref()
            .is_some_and(|update| update.state == UpdateState::Completed)
        && handovers.iter().all(|handover| handover.is_switched)
    {
        scratch.edit_service(id, |s| s.earlier_authorities.clear());
    }
    if handovers != service.route_handovers {
        scratch.edit_service(id, |s| s.route_handovers = handovers);
    }
    next
}

/// Whether one ready task accepts the connections of the route of a handover.
fn has_open_task(state: &State, service: &Service, handover: &RouteHandover) -> bool {
    let mut routes = service.spec.effective_routes().into_owned();
    routes.retain(|route| route.name() == handover.route.name());
    let ports = checked_ports(&routes);
    state.tasks_of_service(service.id).any(|task| {
        task.is_live() && task.is_ready() && service.port_standing(task, &ports) < PortStanding::Pending
    })
}

/// Whether all wanted tasks have the present spec, and accept the connections of the routes.
fn is_ready(state: &State, service: &Service) -> bool {
    let ports = checked_ports(&service.spec.effective_routes());
    let tasks = || state.tasks_of_service(service.id).map(|task| &**task);
    let serves = |task: &&Task| {
        service.is_current(task) && service.port_standing(task, &ports) < PortStanding::Pending
    };
    // A global service that fits no node wants no task.
    let least = usize::from(service.spec.mode.is_global());
    service.count(tasks().filter(serves)).0 >= service.count(tasks()).1.max(least)
}

/// The services whose routes or logins still lead to the tasks of another one.
pub(crate) struct RouteTakers {
    /// Whether one of their tasks has found no node.
    lacks_room: bool,
}

impl RouteTakers {
    /// `None` if no route of another service leads to the service `from`.
    pub(crate) fn of(state: &State, from: ServiceId) -> Option<Self> {
        let takers = state
            .services()
            .filter(|s| s.earlier_services().any(|id| id == from));
        let has_no_node =
            |task: &Task| task.is_live() && task.node.is_none() && !task.status.error.is_empty();
        let lacks_room = takers
            .flat_map(|s| [s.id].into_iter().chain(login_moves::next_servers(state, s)))
            .map(|id| state.tasks_of_service(id).any(|task| has_no_node(task)))
            .max()?;
        Some(Self { lacks_room })
    }

    /// The tasks that stay in a slot of a removed service: those of the revision that serves, or has run last. The ended ones count
    /// for the restart policy.
    pub(super) fn kept(&self, slot: &[Arc<Task>]) -> Vec<Arc<Task>> {
        let begun = || slot.iter().filter(|t| t.desired != DesiredState::Ready);
        let best = begun().max_by_key(|t| (t.is_live() && t.is_ready(), t.running_at));
        let revision = best.filter(|t| self.keep(t)).map(|t| t.spec_version);
        begun()
            .filter(|t| Some(t.spec_version) == revision && self.keep(t))
            .cloned()
            .collect()
    }

    /// Whether a task of a removed service runs on for them. It must hold nothing that its successors may need.
    fn keep(&self, task: &Task) -> bool {
        let holds_room = self.lacks_room && task.spec.reservations() != Reservations::default();
        !holds_room && task.host_ports.is_empty() && may_run_twice(&task.spec)
    }
}

/// Whether a task has no files, addresses or rule that forbid a successor beside it.
pub(crate) fn may_run_twice(spec: &TaskSpec) -> bool {
    !spec.host_network
        && spec.on_disconnect == OnDisconnect::Keep
        && !spec.mounts().any(Mount::is_shared_and_writable)
        && (spec.networks.iter()).all(|n| n.address.is_none() && n.address6.is_none())
}

/// Whether the only task of a site runs until its successor is ready, although the user has written no order.
pub(super) fn keeps_only_task(state: &State, service: &Service) -> bool {
    let spec = &service.spec;
    let fits_twice = |task: &TaskSpec| {
        may_run_twice(task)
            && task.reservations() == Reservations::default()
            && task.placement.max_replicas_per_node == 0
            && task.placement.affinity.is_empty()
            && task.containers().all(|own| own.options.devices.is_empty())
    };
    // A prepared task may be waiting for the end of the old one.
    let allows_it = |task: &Task| {
        task.desired != DesiredState::Ready && task.host_ports.is_empty() && fits_twice(&task.spec)
    };
    spec.is_site()
        && matches!(spec.mode, ServiceMode::Replicated { replicas: 1 })
        && !spec.update.is_stop_first_explicit
        && !spec.slots.is_ordered()
        && fits_twice(&spec.task)
        && (state.tasks_of_service(service.id)).all(|task| task.status.state.is_terminal() || allows_it(task))
}
