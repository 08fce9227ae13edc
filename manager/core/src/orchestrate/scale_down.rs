//! Removes the slots that a replicated service has too many: first those that do not serve, then the highest. One removed task goes on
//! while no remaining replica can take over.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::{Service, SlotKey, Task, TaskLoss};
use model::spec::SlotOrder;
use model::task_state::DesiredState;
use model::{Timestamp, template};

use super::stop_budget::{StopBudget, cannot_start, missing_since};
use super::{SlotTasks, Wake, by_slot, even_out, is_leaving, leave, recreate, slots};
use crate::state::{Scratch, State, members, migrations, volumes};

/// The use of a slot for its service. A scaling down keeps the greatest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Usefulness {
    /// Whether no rollout or move is about to stop its task before the successor starts.
    stays: bool,
    /// Whether it has a ready task, or has done its work.
    serves: bool,
}

impl Usefulness {
    /// `stops_all` is [`recreate::stops_all`], which may read all tasks.
    fn of(state: &State, service: &Service, tasks: &SlotTasks, stops_all: bool, now: Timestamp) -> Self {
        let is_outdated = |t: &Task| stops_all && !service.is_current(t);
        // All writers of a volume stop together for its move, so none of them can cover for another.
        let moves = |t: &Task| {
            service.spec.leaves_first(&t.spec)
                && (t.moving > 0 || leave::must_leave(state, t))
                && !volumes::waits_for_move(state, t)
        };
        let budget = StopBudget::for_move(service, now);
        Self {
            stays: !tasks.iter().any(|t| t.is_live() && (is_outdated(t) || moves(t))),
            serves: tasks.iter().any(|t| budget.serves(state, t))
                || tasks.last().is_some_and(|t| t.is_done() && service.is_current(t)),
        }
    }
}

/// Ends the tasks of the surplus slots, and deletes their history. Returns false while some are left: an ordered slot waits for
/// the end of a higher one, or the plan is full.
pub(super) fn drive(scratch: &mut Scratch, service: &Service, now: Timestamp, wake: &mut Wake) -> bool {
    if service.spec.mode.replicas().is_none() {
        return true;
    }
    let mut surplus = by_slot(scratch, service.id);
    let mut kept = Vec::new();
    for slot in remaining(scratch, service, &surplus, now) {
        kept.push(surplus.remove(&slot).unwrap_or_default());
    }
    // A scaling up may have opened a surplus slot again.
    kept.iter().for_each(|tasks| mark(scratch, tasks, false));
    if let Some(slot) = stand_in(scratch, service, &surplus, now)
        && needs_stand_in(scratch, service, &kept, now, wake)
    {
        mark(scratch, &surplus.remove(&slot).unwrap_or_default(), true);
    }
    if service.spec.mode.replicas() != Some(0) {
        let running = Vec::from_iter(migrations::running_attempts(scratch, service).map(|t| t.slot));
        for slot in running {
            mark(scratch, &surplus.remove(&slot).unwrap_or_default(), true);
        }
    }
    for (slot, tasks) in surplus.iter().rev() {
        // A lost task holds only its own slot.
        let closes_first =
            |t: &Arc<Task>| t.slot > *slot && is_leaving(scratch, t) && t.loss == TaskLoss::None;
        let is_ordered = service.spec.slots.ordered == SlotOrder::All;
        if (is_ordered && scratch.tasks_of_service(service.id).any(closes_first))
            || !scratch.has_room(service.id)
        {
            return false;
        }
        for task in tasks {
            scratch.edit_task(task.id, |t| t.desired = DesiredState::Remove);
        }
    }
    if !surplus.is_empty() && scratch.has_room(service.id) {
        even_out::after_scaling_down(scratch, service, surplus.len());
    }
    true
}

/// The slots that remain: the most useful ones, or the lowest ones if slots have an identity.
fn remaining(
    state: &State,
    service: &Service,
    present: &BTreeMap<SlotKey, SlotTasks>,
    now: Timestamp,
) -> Vec<SlotKey> {
    let has_identity = || {
        let specs = BTreeMap::from_iter(present.values().flatten().map(|t| (t.spec_version, &*t.spec)));
        let mut specs = specs.into_values().chain([&service.spec.task]);
        specs.any(|spec| slots::has_identity(state, service, spec))
    };
    let mut ranked = Vec::from_iter(present);
    let replicas = service.spec.mode.replicas().unwrap_or(0);
    if service.is_between_specs() && slots::has_identity(state, service, &service.spec.task) {
        // A gap must close before the numbers name volumes. After a scaling to 0 and up, slot 1 would get an empty one.
        let is_named = |t: &Arc<Task>| t.spec.containers().any(template::uses_slot);
        ranked.retain(|(slot, tasks)| **slot <= SlotKey::Replica(replicas) || tasks.iter().any(is_named));
    } else if present.len() > replicas as usize && !has_identity() {
        let stops_all = recreate::stops_all(state, service);
        ranked
            .sort_by_cached_key(|(_, tasks)| Reverse(Usefulness::of(state, service, tasks, stops_all, now)));
    }
    slots::wanted(service, ranked)
}

/// The surplus slot that could serve for the remaining ones. Once chosen, it outlasts a failed readiness check.
fn stand_in(
    state: &State,
    service: &Service,
    surplus: &BTreeMap<SlotKey, SlotTasks>,
    now: Timestamp,
) -> Option<SlotKey> {
    let budget = StopBudget::for_move(service, now);
    let is_fit =
        |t: &Arc<Task>| budget.serves(state, t) || (t.is_surplus && t.fills_slot() && t.is_running());
    let (slot, _) = (surplus.iter())
        .filter(|(_, tasks)| tasks.iter().any(is_fit) && !members::is_member(state, service, tasks))
        .min_by_key(|(_, tasks)| tasks.iter().any(|t| is_in_doubt(state, &budget, t)))?;
    Some(*slot)
}

/// Whether the service would have no ready task with the `kept` slots alone, and waits for one of them.
fn needs_stand_in(
    state: &State,
    service: &Service,
    kept: &[SlotTasks],
    now: Timestamp,
    wake: &mut Wake,
) -> bool {
    const ANY_SLOTS: u64 = u32::MAX as u64;
    let (budget, stops_all) = (
        StopBudget::for_move(service, now),
        recreate::stops_all(state, service),
    );
    let takes_over = |tasks: &SlotTasks| {
        let own = Usefulness::of(state, service, tasks, stops_all, now);
        own.stays && own.serves && !tasks.iter().any(|t| is_in_doubt(state, &budget, t))
    };
    let may_need_room = |t: &Arc<Task>| t.fills_slot() && t.lacks_node();
    if kept.is_empty()
        || service
            .spec
            .slots
            .missing_max(service.rollout_config(), ANY_SLOTS)
            >= ANY_SLOTS
        || kept.iter().any(takes_over)
        || kept.iter().flatten().any(may_need_room)
    {
        return false;
    }
    for task in kept.iter().flatten() {
        wake.at_some(budget.doubted_until(state, task));
    }
    // A rollout has a deadline of its own. If it fails, the surplus task is all that serves.
    if service.is_between_specs() {
        return !service.ignores_budget();
    }
    let deadline = service.spec.update.progress_deadline;
    let awaited = kept.iter().filter(|tasks| !cannot_start(service, tasks));
    let since = |tasks: &SlotTasks| {
        let unheard = tasks.iter().find_map(|t| budget.unheard_since(state, t));
        unheard.or(missing_since(tasks)).unwrap_or(now)
    };
    let end = awaited.map(|tasks| since(tasks) + deadline).max();
    wake.at_some(end.filter(|at| *at > now));
    end.is_some_and(|at| at > now || deadline.is_zero())
}

/// Whether a ready task may be about to fail, or may have failed unnoticed.
fn is_in_doubt(state: &State, budget: &StopBudget<'_>, task: &Task) -> bool {
    budget.doubted_until(state, task).is_some() || budget.unheard_since(state, task).is_some()
}

fn mark(scratch: &mut Scratch, tasks: &SlotTasks, is_surplus: bool) {
    for task in tasks.iter().filter(|t| t.is_surplus != is_surplus) {
        scratch.edit_task(task.id, |t| t.is_surplus = is_surplus);
    }
}

/// Why a surplus task still runs, with the way out.
pub(super) fn reason(state: &State, service: &Service) -> Option<String> {
    let mut tasks = state.tasks_of_service(service.id);
    let task = tasks.find(|t| t.is_surplus && t.is_live())?.name();
    if migrations::running_attempts(state, service).next().is_some() {
        return None;
    }
    let name = &service.spec.name;
    let way_out = if service.is_between_specs() {
        format!("run `rswarm service resume --ignore-budget {name}`")
    } else {
        format!(
            "wait for progress_deadline, at which {task} stops anyway, or run `rswarm service scale {name}=0` and scale up again"
        )
    };
    Some(format!(
        "{task} is scaled away, but serves until a remaining replica takes over: wait for that replica, or repair it; if it cannot get ready beside {task}, {way_out}"
    ))
}
