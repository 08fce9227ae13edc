//! Chooses the tasks that move for an even spread: after the arrival of a node, after a scaling down, and for all services at once.
//! One task at a time moves, after the task that replaces it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::object::{Node, Object, Service, Task};
use model::spec::{MountKind, PlacementStrategy, Rebalance, RestartCondition, ServiceMode, TaskSpec};
use model::task_state::{DesiredState, TaskState};
use model::{NodeId, ServiceId, Timestamp};

use super::slots::has_identity;
use crate::schedule::{self, filter};
use crate::state::{Scratch, State};

/// Time for which a node must be ready after its arrival, before replicas move to it.
pub const PROBATION: Duration = Duration::from_secs(60);

/// A node that has lost tasks of a service twice within this time is flapping.
const FLAPPING_WINDOW: Duration = Duration::from_secs(3600);

/// Maximum number of services that move tasks to new nodes at the same time. Each of them has one extra task during a
/// move.
pub const SERVICES_AT_ONCE: usize = 4;

/// Maximum number of moves of one service that are chosen at once. The choice of each one reads all tasks of the service.
const EVENED_MAX: usize = 100;

/// Finds services whose tasks should move to new nodes, marks these tasks, and returns the services. At most
/// [`SERVICES_AT_ONCE`] services move tasks at the same time; the others get their turn when a task has moved.
pub(crate) fn mark_moves(scratch: &mut Scratch) -> BTreeSet<ServiceId> {
    let asking: Vec<ServiceId> = scratch.services().filter(|s| asks(s)).map(|s| s.id).collect();
    let (busy, free): (Vec<ServiceId>, Vec<ServiceId>) =
        asking.into_iter().partition(|id| moves(scratch, *id));
    let mut begun = BTreeSet::new();
    for id in free {
        if busy.len() + begun.len() >= SERVICES_AT_ONCE {
            break;
        }
        if !is_uneven(scratch, id) {
            continue;
        }
        for task in schedule::rebalance::moves(scratch, id) {
            scratch.edit_task(task.id, |t| (t.moving, t.watches_successor) = (1, false));
            begun.insert(id);
        }
    }
    begun
}

/// The nodes that have arrived and take tasks, each with the end of its [`PROBATION`].
pub(crate) fn arrivals(state: &State) -> impl Iterator<Item = (&Arc<Node>, Timestamp)> {
    let arrived = state
        .nodes()
        .filter_map(|node| Some((node, node.status.arrived_at? + PROBATION)));
    arrived.filter(|(node, _)| filter::takes(node))
}

/// When the [`PROBATION`] of a node has ended, marks one task of each service whose replicas all share a node. Returns these services.
///
/// The same transaction removes the record of the arrival. So each arrival makes one attempt, whatever becomes of the move.
pub(crate) fn after_arrivals(scratch: &mut Scratch, now: Timestamp) -> BTreeSet<ServiceId> {
    let proven = arrivals(scratch).filter(|(_, at)| *at <= now);
    let proven = Vec::from_iter(proven.map(|(node, _)| node.clone()));
    let mut begun = BTreeSet::new();
    if proven.is_empty() {
        return begun;
    }
    let state = State::clone(scratch);
    let mut trial = state.clone();
    for service in state.services() {
        let tasks = state.tasks_of_service(service.id).map(|task| &**task);
        let from = shared_node(service, tasks).and_then(|id| state.node(id));
        let is_due = from.is_some_and(|node| filter::takes(node))
            && (proven.iter()).any(|node| {
                Some(node.id) != from.map(|own| own.id) && filter::may_run(&state, node, service)
            })
            && is_movable(&state, service);
        if !is_due {
            continue;
        }
        let (found, then) = schedule::rebalance::tried_moves(&trial, service.id, 1);
        if let [(task, to)] = &found[..]
            && is_steady(&state, *to, service.id, now)
            && scratch.has_room(service.id)
        {
            mark(scratch, task, 1, true);
            begun.insert(service.id);
            trial = then;
        }
    }
    if !scratch.is_cut() {
        for mut node in proven {
            Arc::make_mut(&mut node).status.arrived_at = None;
            scratch.put(Object::Node(node));
        }
    }
    begun
}

/// Whether a node is past its [`PROBATION`], and is not flapping.
fn is_steady(state: &State, node: NodeId, service: ServiceId, now: Timestamp) -> bool {
    let arrived_at = state.node(node).and_then(|own| own.status.arrived_at);
    let is_lost = |t: &Task| t.was_lost || t.status.state == TaskState::Orphaned;
    let lost = (state.tasks_of_node(node))
        .filter(|t| t.service == service && is_lost(t) && now.since(t.meta.updated_at) < FLAPPING_WINDOW);
    let lost = Vec::from_iter(lost);
    let first_loss = lost.iter().map(|t| t.meta.updated_at).min();
    let is_flapping = lost.iter().any(|t| Some(t.meta.created_at) > first_loss);
    arrived_at.is_none_or(|at| at + PROBATION <= now) && !is_flapping
}

/// The node of a replicated service with several replicas, if it has all live ones among `tasks`.
pub(crate) fn shared_node<'a>(service: &Service, tasks: impl Iterator<Item = &'a Task>) -> Option<NodeId> {
    service.spec.mode.replicas().filter(|count| *count > 1)?;
    let mut nodes = tasks.filter(|task| task.is_live()).filter_map(|task| task.node);
    let first = nodes.next()?;
    (nodes.next()? == first && nodes.all(|node| node == first)).then_some(first)
}

/// Marks the tasks that even out each chosen service which [`is_movable`], and returns them. At most `parallelism` tasks of a service
/// move at a time. The moves have ended when no live task of them has [`Task::moving`].
pub(crate) fn mark_all(
    scratch: &mut Scratch,
    is_chosen: impl Fn(&Service) -> bool,
    parallelism: u32,
) -> Vec<Arc<Task>> {
    let state = State::clone(scratch);
    let (mut trial, mut marked) = (state.clone(), Vec::new());
    for service in state.services() {
        if is_chosen(service) && is_uneven(&state, service.id) && is_movable(&state, service) {
            let found;
            (found, trial) = schedule::rebalance::tried_moves(&trial, service.id, EVENED_MAX);
            for (task, _) in found {
                mark(scratch, &task, parallelism, true);
                marked.push(task);
            }
        }
    }
    marked
}

/// Begins the move of a task; see [`Task::moving`] and [`Task::watches_successor`].
pub(crate) fn mark(scratch: &mut Scratch, task: &Task, parallelism: u32, watches_successor: bool) {
    scratch.edit_task(task.id, |t| {
        (t.moving, t.watches_successor) = (parallelism.max(1), watches_successor);
    });
    // The failed successor of an earlier move would cancel this one at once.
    let failed = scratch
        .tasks_of_slot(task.service, task.slot)
        .filter(|other| other.meta.created_at > task.meta.created_at && other.status.state.is_terminal());
    for id in Vec::from_iter(failed.map(|other| other.id)) {
        scratch.edit_task(id, |t| t.desired = DesiredState::Remove);
    }
}

/// Whether the spec of a service asks for replicas on different nodes.
pub(crate) fn wants_spread(service: &Service) -> bool {
    let spec = &service.spec;
    matches!(spec.mode, ServiceMode::Replicated { .. })
        && spec.task.placement.strategy == PlacementStrategy::Spread
        && spec.rebalance != Rebalance::Never
}

/// Whether the tasks of a service may move now for an even spread, although no user has named the service.
pub(crate) fn is_movable(state: &State, service: &Service) -> bool {
    wants_spread(service)
        && !service.is_between_specs()
        && is_interchangeable(state, service, &service.spec.task)
}

/// Whether a task with this spec can move without a loss. A task without restarts must not repeat its work.
pub(crate) fn is_interchangeable(state: &State, service: &Service, task: &TaskSpec) -> bool {
    let mut containers = state
        .tasks_of_service(service.id)
        .filter(|t| t.is_live())
        .filter_map(|t| t.status.container.as_ref());
    !has_identity(state, service, task)
        && !containers.any(|container| container.has_unmounted_volume)
        && !service.spec.leaves_first(task)
        && task.restart.condition != RestartCondition::None
        && task
            .mounts()
            .all(|mount| mount.read_only || matches!(mount.kind, MountKind::Tmpfs(_)))
}

/// Evens out interchangeable tasks after `closed` slots were scaled away. At most so many move, which gives the result of removing
/// tasks from the fullest nodes.
pub(super) fn after_scaling_down(scratch: &mut Scratch, service: &Service, closed: usize) {
    if is_movable(scratch, service) && is_uneven(scratch, service.id) {
        for task in schedule::rebalance::first_moves(scratch, service.id, closed.min(EVENED_MAX)) {
            scratch.edit_task(task.id, |t| (t.moving, t.watches_successor) = (1, false));
        }
    }
}

fn asks(service: &Service) -> bool {
    let spec = &service.spec;
    spec.rebalance == Rebalance::OnJoin
        && matches!(spec.mode, ServiceMode::Replicated { .. })
        && spec.task.placement.strategy == PlacementStrategy::Spread
        && !spec.is_exclusive(&spec.task)
        && !service.update.as_ref().is_some_and(|u| u.state.is_active())
}

fn moves(state: &State, id: ServiceId) -> bool {
    state.tasks_of_service(id).any(|t| t.is_moving())
}

/// Whether a complete check may find a task that should move: one suitable node has at least two tasks fewer than
/// another one.
pub(crate) fn is_uneven(state: &State, id: ServiceId) -> bool {
    let Some(service) = state.service(id) else {
        return false;
    };
    let mut there: BTreeMap<NodeId, usize> = BTreeMap::new();
    for task in state.tasks_of_service(id).filter(|t| t.is_live()) {
        task.node
            .iter()
            .for_each(|node| *there.entry(*node).or_default() += 1);
    }
    // With spread preferences, the branches may be uneven although the nodes are not.
    let spreads = !service.spec.task.placement.spread.is_empty();
    if !spreads && there.values().all(|count| *count < 2) {
        return false;
    }
    let mut counts = (state.nodes())
        .filter(|n| filter::takes(n) && filter::may_run(state, n, service))
        .map(|n| there.get(&n.id).copied().unwrap_or(0));
    let Some(first) = counts.next() else { return false };
    let (least, most) = counts.fold((first, first), |(least, most), n| (least.min(n), most.max(n)));
    spreads || most >= least + 2
}
