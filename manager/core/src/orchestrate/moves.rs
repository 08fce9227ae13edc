//! Moves tasks to other nodes. The old task stops when the task that replaces it is ready, unless the two could write
//! to the same files, or do the same work twice. The number of parallel moves is limited.
//!
//! The tasks and their nodes show which moves are in progress, so a new leader continues these moves.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::ids::IdSource;
use model::object::{Key, Listening, Service, SlotKey, Task};
use model::spec::{MONITOR, UpdateOrder};
use model::task_state::{DesiredState, TaskState};
use model::{TaskId, Timestamp};

use super::begun::begun;
use super::node::waits_for_daemon;
use super::restart::{PREPARE_PAUSE, ended_by_itself, wait_after};
use super::stop_budget::StopBudget;
use super::{SlotTasks, Wake, by_slot, dependencies, make_task, port_wait};
use crate::state::migrations::stays_for_attempt;
use crate::state::{Scratch, State};

/// What happens in one slot of a service while tasks move to other nodes.
enum SlotMove {
    /// The task of this slot stays on its node.
    Stays,
    /// The task of this slot should move, as soon as fewer tasks of the service move than this number.
    Waits(Arc<Task>, u32),
    /// The task of this slot is moving: the task that replaces it is not ready yet, or failed a short time ago.
    Moves,
}

/// Drives all moves of a service by one step. Two groups of tasks move: those that are marked with [`Task::moving`],
/// and those in `handing_over`, which must leave their nodes.
pub(super) fn drive(
    scratch: &mut Scratch,
    service: &Service,
    handing_over: &BTreeSet<TaskId>,
    now: Timestamp,
    ids: &mut dyn IdSource,
    wake: &mut Wake,
) {
    if replaces_tasks(scratch, service) {
        // The rollout replaces every task anyway.
        return;
    }
    let all = match service.spec.update.parallelism {
        0 => u32::MAX,
        some => some,
    };
    let many = |t: &Task| {
        if handing_over.contains(&t.id) {
            all
        } else {
            t.moving
        }
    };
    let (mut busy, mut waiting): (u32, Vec<(SlotKey, Arc<Task>, u32)>) = (0, Vec::new());
    for (slot, tasks) in by_slot(scratch, service.id) {
        match step(scratch, service, &tasks, handing_over, &many, now, wake) {
            SlotMove::Stays => {}
            SlotMove::Waits(task, most) => waiting.push((slot, task, most)),
            SlotMove::Moves => busy += 1,
        }
    }
    let mut budget = StopBudget::for_move(service, now);
    for (slot, task, most) in waiting {
        if busy >= most
            || stays_for_attempt(scratch, &task).is_some()
            || dependencies::task_is_blocked(scratch, service, &task.spec, task.spec_version)
        {
            continue;
        }
        let leaves_first = service.spec.leaves_first(&task.spec);
        if leaves_first && !budget.spend(scratch, &task) {
            wake.at_some(budget.changes_at());
            continue;
        }
        task.node
            .iter()
            .for_each(|id| scratch.require_unchanged(Key::Node(*id)));
        busy += 1;
        if leaves_first {
            // The slot gets its next task as any slot without one, and that task waits for the end of this one.
            scratch.edit_task(task.id, |t| {
                t.desired = DesiredState::Shutdown;
                t.status.set_message("moves to another node");
            });
            continue;
        }
        let spec = (task.spec.clone(), task.spec_version);
        let desired = if is_only_worker(service, &task) {
            DesiredState::Ready
        } else {
            DesiredState::Running
        };
        make_task(scratch, service, (slot, 0), spec, desired, now, now, ids);
    }
}

/// Whether the rollout of a service is active, and does not wait for its start.
pub(super) fn replaces_tasks(state: &State, service: &Service) -> bool {
    service.update.as_ref().is_some_and(|u| u.state.is_active())
        && (dependencies::rollout_waits(state, service).is_none()
            || begun(service, &by_slot(state, service.id)) > 0)
}

/// Whether a task is the only one of its service, and has no clients. A second one would gain nothing, and might repeat its work.
fn is_only_worker(service: &Service, task: &Task) -> bool {
    let spec = &service.spec;
    spec.mode.replicas() == Some(1)
        && spec.slots.applied_to(&spec.update, 1).order == UpdateOrder::StopFirst
        && spec.endpoint.ports.is_empty()
        && !spec.has_routes()
        && Listening::of(task).is_some_and(|ports| !ports.has_any_port)
}

/// The time at which a move is cancelled because the new task is not ready; `None`: never, because the old task must
/// leave its node.
fn given_up_at(
    service: &Service,
    old: &Task,
    new: &Task,
    handing_over: &BTreeSet<TaskId>,
) -> Option<Timestamp> {
    let bound = service.spec.update.progress_deadline;
    let may_stay = !handing_over.contains(&old.id) && !bound.is_zero() && !new.is_ready();
    may_stay.then(|| new.unready_at.unwrap_or(new.meta.created_at) + bound)
}

/// The time until which a task stays beside its running successor, which may still crash on its node.
fn watched_until(old: &Task, new: &Task, handing_over: &BTreeSet<TaskId>) -> Option<Timestamp> {
    let is_watched = old.moving > 0 && old.watches_successor && !handing_over.contains(&old.id);
    Some(new.running_at.filter(|_| is_watched)? + MONITOR)
}

/// If a slot has two tasks because of a move, ends one of them as soon as possible. Returns what happens in the slot.
fn step(
    scratch: &mut Scratch,
    service: &Service,
    tasks: &SlotTasks,
    handing_over: &BTreeSet<TaskId>,
    many: &impl Fn(&Task) -> u32,
    now: Timestamp,
    wake: &mut Wake,
) -> SlotMove {
    let mut live = tasks.iter().filter(|t| t.fills_slot());
    let (Some(old), new) = (live.next(), live.next_back()) else {
        return SlotMove::Stays;
    };
    if let Some(new) = new {
        let mut budget = StopBudget::for_move(service, now);
        let takes_over = if new.desired == DesiredState::Ready {
            let is_due = new.status.state == TaskState::Ready && many(old) > 0;
            is_due && !waits_for_daemon(scratch, old) && budget.spend(scratch, old)
        } else if let Some(at) = watched_until(old, new, handing_over).filter(|at| *at > now) {
            wake.at(at);
            false
        } else {
            port_wait::is_up(scratch, service, new, now)
                || (new.is_ready() && port_wait::must_listen(service, old))
        };
        wake.at_some(budget.changes_at());
        let (goes, stays, why) = match (takes_over, many(old) > 0) {
            (true, _) => (old, new, "moved to another node"),
            // A rollout has left this task, which takes over when it is healthy.
            (false, must_move) if new.awaits_first_health() && !service.is_current(old) => {
                if !must_move {
                    return SlotMove::Stays;
                }
                (
                    new,
                    old,
                    "this task is not healthy, and the earlier task must move",
                )
            }
            (false, true) => match given_up_at(service, old, new, handing_over) {
                Some(at) if at <= now => {
                    scratch.edit_task(old.id, |t| t.moving = 0);
                    (
                        new,
                        old,
                        "this task was not ready in time, so the earlier task stays on its node",
                    )
                }
                at => {
                    at.iter().for_each(|at| wake.at(*at));
                    return SlotMove::Moves;
                }
            },
            // The move was cancelled.
            (false, false) => (
                new,
                old,
                "the move was cancelled, so the earlier task stays on its node",
            ),
        };
        // The remaining task must still exist when this is applied.
        scratch.require_unchanged(Key::Task(stays.id));
        scratch.edit_task(goes.id, |t| {
            t.desired = DesiredState::Shutdown;
            t.status.set_message(why);
        });
        return SlotMove::Stays;
    }
    let most = many(old);
    if most == 0 {
        let stopped_first = |t: &Arc<Task>| t.moving > 0 && service.spec.leaves_first(&t.spec);
        if !old.is_ready() && tasks.iter().rev().nth(1).is_some_and(stopped_first) {
            return SlotMove::Moves;
        }
        return SlotMove::Stays;
    }
    let failed = tasks
        .last()
        .filter(|last| last.id != old.id && ended_by_itself(last));
    match failed {
        None => SlotMove::Waits(old.clone(), most),
        Some(last) if handing_over.contains(&old.id) => {
            let again = last.over_at() + wait_after(tasks, last).max(PREPARE_PAUSE);
            if again <= now {
                return SlotMove::Waits(old.clone(), most);
            }
            wake.at(again);
            SlotMove::Moves
        }
        // The successor never ran, so the old task stays.
        Some(_) => {
            scratch.edit_task(old.id, |t| t.moving = 0);
            SlotMove::Stays
        }
    }
}
