//! Handles tasks that must leave their nodes. A task that serves clients leaves when the task that replaces it is
//! ready; an attempt of a job and its database stay until it ends; the pod of a DaemonSet leaves last; any other task stops
//! as soon as the budget allows it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::ids::IdSource;
use model::object::{Availability, Drain, Key, Node, NodeState, Service, SlotKey, Task};
use model::spec::{ServiceMode, UpdateOrder};
use model::task_state::DesiredState;
use model::{NodeId, TaskId, Timestamp};

use super::node::{outlasts_others, waits_for_daemon};
use super::stop_budget::StopBudget;
use super::{Wake, lost, make_task};
use crate::schedule::constraint;
use crate::state::migrations::stays_for_attempt;
use crate::state::volumes;
use crate::state::{Scratch, State};

/// Stops the tasks of a service whose volumes are being handed over. Each slot gets a successor with the spec that it ran, whatever its
/// restart policy and its history say, unless its task must not repeat. Returns whether any task has to wait for a handover.
pub(super) fn for_handover(
    scratch: &mut Scratch,
    service: &Service,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> bool {
    if !scratch.has_closed_volumes() {
        return false;
    }
    let mut slots: BTreeMap<(SlotKey, u64), Vec<Arc<Task>>> = BTreeMap::new();
    for task in scratch.tasks_of_service(service.id).filter(|t| t.is_live()) {
        slots
            .entry((task.slot, task.iteration))
            .or_default()
            .push(task.clone());
    }
    let mut is_shut_out = false;
    for (place, tasks) in slots {
        is_shut_out |= tasks.iter().any(|t| volumes::is_shut_out(scratch, t));
        let (stopped, staying): (Vec<_>, Vec<_>) = tasks
            .iter()
            .partition(|t| t.node.is_some() && volumes::is_shut_out(scratch, t));
        for task in &stopped {
            scratch.edit_task(task.id, |t| {
                t.desired = DesiredState::Shutdown;
                t.status.set_message("its volume is moved or restored");
            });
        }
        // A new task that runs beside the old one counts only when it is ready.
        let rank = |t: &&Arc<Task>| {
            (
                t.desired == DesiredState::Ready || t.is_ready(),
                t.meta.created_at,
            )
        };
        if let Some(last) = stopped
            .into_iter()
            .max_by_key(rank)
            .filter(|last| staying.is_empty() && !lost::must_not_repeat(last))
        {
            let spec = if service.takes_back(last) {
                (scratch.parts_of(&service.spec).0, service.spec_version)
            } else {
                (last.spec.clone(), last.spec_version)
            };
            make_task(
                scratch,
                service,
                place,
                spec,
                DesiredState::Ready,
                last.run_at.max(now),
                now,
                ids,
            );
        }
    }
    is_shut_out
}

/// Stops the tasks of a service that must leave their nodes and serve no clients. Returns the tasks that must leave,
/// but first wait until another task has replaced them.
pub(super) fn enforce(
    scratch: &mut Scratch,
    service: &Service,
    now: Timestamp,
    wake: &mut Wake,
) -> BTreeSet<TaskId> {
    let mut handing_over = BTreeSet::new();
    let mut budget = StopBudget::for_move(service, now);
    for (task, reason, rule) in leaving(scratch, service) {
        let over = rule.deadline_at.is_some_and(|at| at <= now);
        let may_stay = rule.order == UpdateOrder::StartFirst && !over;
        if may_stay
            && (leaves_with_its_data(scratch, &task)
                || stays_for_attempt(scratch, &task).is_some()
                || outlasts_others(scratch, &task))
        {
            rule.deadline_at.iter().for_each(|at| wake.at(*at));
            continue;
        }
        if may_stay && serves(scratch, service, &task) {
            rule.deadline_at.iter().for_each(|at| wake.at(*at));
            handing_over.insert(task.id);
            continue;
        }
        if task.is_running() && waits_for_daemon(scratch, &task) {
            if !over {
                rule.deadline_at.iter().for_each(|at| wake.at(*at));
                continue;
            }
            // The data cannot move without the daemon, so the deadline would only take the clients away.
            if volumes::has_data_on_its_node(scratch, &task) {
                continue;
            }
        }
        if !scratch.has_room(service.id) {
            break;
        }
        if !budget.spend(scratch, &task) && may_stay {
            wake.at_some(rule.deadline_at);
            wake.at_some(budget.changes_at());
            continue;
        }
        task.node
            .iter()
            .for_each(|id| scratch.require_unchanged(Key::Node(*id)));
        scratch.edit_task(task.id, |t| {
            t.desired = t.desired.max(DesiredState::Shutdown);
            t.status.set_message(reason);
        });
    }
    handing_over
}

/// Live tasks of a service that must leave their nodes, each with the reason and with the settings for leaving.
fn leaving(state: &State, service: &Service) -> Vec<(Arc<Task>, &'static str, Drain)> {
    // Many tasks have equal constraints, so each pair of spec and node is checked once.
    let mut fits: BTreeMap<(&[String], NodeId), bool> = BTreeMap::new();
    let mut found = Vec::new();
    for task in state.tasks_of_service(service.id).filter(|t| t.is_live()) {
        let Some(node) = task.node.and_then(|id| state.node(id)) else {
            continue;
        };
        if node.spec.availability == Availability::Drain {
            let rule = node.spec.drain.unwrap_or_default();
            found.push((task.clone(), "its node is being drained", rule));
            continue;
        }
        // The task's own spec counts here. A new spec of the service reaches the task by the rollout, slot by slot.
        let asked = &task.spec.placement.constraints;
        let holds = asked.is_empty()
            || *(fits.entry((asked.as_slice(), node.id)))
                .or_insert_with(|| constraint::all_hold(node, asked));
        if !holds || state.task_leaves_for_reboot(task) {
            let why = if holds {
                "its node is about to reboot"
            } else {
                "its node no longer meets the placement constraints"
            };
            let how = Drain {
                order: UpdateOrder::StartFirst,
                ..Drain::default()
            };
            found.push((task.clone(), why, how));
        }
    }
    found
}

/// Whether a task runs on while its volumes are copied away from its drained node.
fn leaves_with_its_data(state: &State, task: &Task) -> bool {
    let is_drained = |n: &Arc<Node>| n.spec.availability == Availability::Drain;
    task.node.and_then(|id| state.node(id)).is_some_and(is_drained) && volumes::waits_for_move(state, task)
}

/// Whether a task must leave its node. This is also true for a task without a node.
pub(super) fn must_leave(state: &State, task: &Task) -> bool {
    let stays = |n: &Arc<Node>| {
        n.spec.availability != Availability::Drain
            && constraint::all_hold(n, &task.spec.placement.constraints)
    };
    !task.node.and_then(|id| state.node(id)).is_some_and(stays) || volumes::is_shut_out(state, task)
}

/// Whether a task serves clients, and its slot may have a second task at the same time.
pub(crate) fn serves(state: &State, service: &Service, task: &Task) -> bool {
    let down = |n: &Arc<Node>| n.status.state == NodeState::Down;
    matches!(service.spec.mode, ServiceMode::Replicated { .. })
        && !service.spec.leaves_first(&task.spec)
        && task.desired == DesiredState::Running
        && task.is_ready()
        && !task.node.and_then(|id| state.node(id)).is_none_or(down)
}
