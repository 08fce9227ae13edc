//! Decides about tasks that are lost with their node. Such a task is given up only when its replacement has started. If the node
//! returns earlier, the task goes on, and its result counts.

use std::sync::Arc;

use model::object::{ContainerStatus, Key, Task, TaskLoss};
use model::spec::{OnDisconnect, RestartCondition};
use model::task_state::{DesiredState, TaskState};
use model::{NodeId, ServiceId, TaskId};

use crate::schedule::path_homes;
use crate::state::{Scratch, State};

/// Whether a task is lost with its node: the node was removed, or has been silent for longer than the disconnect rule of
/// the task allows.
///
/// The log contains the silence of the node, as monotonic clocks measured it. So wrong wall clocks do no harm.
pub(super) fn is_lost(state: &State, id: NodeId, task: &Task) -> bool {
    (state.node(id)).is_none_or(|n| n.status.has_lost(task.spec.on_disconnect))
}

/// Whether a task keeps its ordered slot even if it is lost: it may still run, and two members must not have one name. A lease or
/// the home of a volume prevents that already, and has its own ways out.
pub(crate) fn holds_slot(state: &State, task: &Task) -> bool {
    state
        .service(task.service)
        .is_some_and(|s| s.spec.slots.is_ordered())
        && !task.status.state.is_terminal()
        && task.desired >= DesiredState::Running
        && task.spec.on_disconnect == OnDisconnect::Keep
        && task.volumes.is_empty()
        && task.node.is_some_and(|id| state.node(id).is_some())
}

fn is_of_job(task: &Task) -> bool {
    task.iteration > 0
}

/// Whether a lost task still serves clients, so that only a ready task replaces it.
fn still_serves(task: &Task) -> bool {
    task.loss == TaskLoss::Unsupervised && !is_of_job(task)
}

/// Whether a live task is far enough to replace a lost one.
fn replaces(other: &Task, lost: &Task) -> bool {
    if still_serves(lost) {
        other.is_ready()
    } else {
        other.status.state >= TaskState::Starting
    }
}

/// Whether a lost task gets no replacement, because it may have done its work.
pub(super) fn must_not_repeat(task: &Task) -> bool {
    is_of_job(task) && task.spec.restart.condition == RestartCondition::None
}

/// Whether a task that must not repeat was stopped or given up after it may have started, for whatever reason. Its slot has failed.
pub(super) fn was_cut_short(task: &Task) -> bool {
    let status = &task.status;
    // The node stops a task with a lease a little before the managers count it as lost, and then gives a reason.
    let has_lease_ended = task.spec.on_disconnect != OnDisconnect::Keep
        && status.state == TaskState::Shutdown
        && !status.error.is_empty();
    let has_process = |c: &ContainerStatus| c.pid != 0 || c.exit_code.is_some();
    let may_have_started = task.was_lost
        || task.running_at.is_some()
        || has_lease_ended
        || status.container.as_ref().is_some_and(has_process);
    must_not_repeat(task)
        && matches!(status.state, TaskState::Shutdown | TaskState::Orphaned)
        && may_have_started
}

/// Ends a task whose node will not report its end. An unfinished task becomes Orphaned, with the error `why`.
pub(crate) fn give_up(scratch: &mut Scratch, id: TaskId, why: &str) {
    scratch.edit_task(id, |t| {
        if !t.status.state.is_terminal() {
            // The reports may lag behind, so each task that was allowed to start may have done its work.
            t.was_lost |= must_not_repeat(t) && t.desired != DesiredState::Ready;
            t.status.state = TaskState::Orphaned;
            t.status.error = if was_cut_short(t) {
                format!("{why}; the task may have done its work")
            } else {
                why.into()
            };
        }
        t.desired = t.desired.max(DesiredState::Shutdown);
    });
}

/// Whether the program of a task has not survived a crash or a shutdown of its host. The agent reports no exit code then, also if
/// the host was back before the task was lost. A killed shim looks the same.
pub(super) fn has_died_with_its_host(task: &Task) -> bool {
    let has_vanished = match &task.status.container {
        Some(container) => {
            // A container of Compose may run for months without being healthy.
            let has_run =
                task.running_at.is_some() || (task.spec.rules().counts_from_start && task.has_started());
            container.exit_code.is_none() && (task.was_lost || has_run)
        }
        None => task.was_lost,
    };
    task.status.state == TaskState::Failed && has_vanished
}

/// Calls [`review`] for the tasks of a service.
pub(super) fn review_service(scratch: &mut Scratch, id: ServiceId) {
    let is_concerned = |t: &&Arc<Task>| {
        !t.status.state.is_terminal()
            && (t.loss != TaskLoss::None || t.node.is_some_and(|node| is_lost(scratch, node, t)))
    };
    let tasks = scratch.tasks_of_service(id).filter(is_concerned);
    for task in Vec::from_iter(tasks.map(|t| t.id)) {
        review(scratch, task);
    }
}

/// Marks an unfinished task as lost, gives it up, or lets it go on.
pub(super) fn review(scratch: &mut Scratch, id: TaskId) {
    let Some(task) = scratch.task(id).cloned() else {
        return;
    };
    let Some(node) = task.node.filter(|_| scratch.has_room(task.service)) else {
        return;
    };
    let is_lost = is_lost(scratch, node, &task);
    if !is_lost && task.loss == TaskLoss::None {
        return;
    }
    if !is_lost {
        scratch.require_unchanged(Key::Node(node));
        resume(scratch, &task);
        return;
    }
    path_homes::record_loss(scratch, &task);
    let is_reached = task.spec.on_disconnect == OnDisconnect::Keep
        && scratch.node(node).is_some_and(|n| n.status.host_answers);
    let loss = if is_reached {
        TaskLoss::Unsupervised
    } else {
        TaskLoss::Unreachable
    };
    let goes_on = scratch.node(node).is_some() && may_go_on(scratch, &task);
    let desired = if goes_on {
        task.desired
    } else {
        task.desired.max(DesiredState::Shutdown)
    };
    if !goes_on && !holds_slot(scratch, &task) {
        scratch.require_unchanged(Key::Node(node));
        give_up(scratch, id, "its node is down");
    } else if (task.loss, task.desired) != (loss, desired) {
        scratch.require_unchanged(Key::Node(node));
        scratch.edit_task(id, |t| {
            (t.loss, t.was_lost, t.moving, t.desired) = (loss, true, 0, desired)
        });
    }
}

/// The other tasks of the same slot and run.
fn others<'a>(state: &'a State, task: &'a Task) -> impl Iterator<Item = &'a Arc<Task>> {
    let all = state.tasks_of_slot(task.service, task.slot);
    all.filter(|t| t.id != task.id && t.iteration == task.iteration)
}

/// Whether a lost task would still be of use if its node returned.
fn may_go_on(state: &State, task: &Task) -> bool {
    let Some(service) = state.service(task.service) else {
        return false;
    };
    let has_lease = task.spec.on_disconnect != OnDisconnect::Keep;
    let is_of_use = if service.spec.mode.is_job() {
        // The program may have completed before its lease ended, but must not start beside its replacement. The failover of a
        // volume needs a task that has ended.
        let cannot_overlap = task.status.state >= TaskState::Starting || must_not_repeat(task);
        !has_lease || (cannot_overlap && task.volumes.is_empty())
    } else {
        // A rollout must not wait for the node, nor leave an old spec there.
        let is_rolling = service.update.as_ref().is_some_and(|u| u.state.is_active());
        !has_lease && service.is_current(task) && !is_rolling
    };
    let takes_over = |other: &Arc<Task>| {
        if task.loss == TaskLoss::None {
            // The slot has two tasks already, as in a move, or an earlier task is lost too.
            return other.is_live();
        }
        // The replacement may need the address of the lost task.
        let lacks_address = other.status.state == TaskState::New && !other.status.error.is_empty();
        let is_successor = other.fence > task.fence && other.spec_version == task.spec_version;
        other.is_live() && (replaces(other, task) || lacks_address)
            || (is_successor && has_run(other) && !still_serves(task))
    };
    task.desired == DesiredState::Running && is_of_use && !others(state, task).any(takes_over)
}

/// Whether a task has started. A short one may end before the managers see it run.
pub(crate) fn has_run(task: &Task) -> bool {
    task.running_at.is_some() || matches!(task.status.state, TaskState::Complete | TaskState::Failed)
}

/// Lets a task go on whose node has returned, unless another task has replaced it meanwhile.
fn resume(scratch: &mut Scratch, task: &Task) {
    let successors: Vec<Arc<Task>> = others(scratch, task).filter(|t| t.is_live()).cloned().collect();
    let is_replaced = successors.iter().any(|t| replaces(t, task));
    scratch.edit_task(task.id, |t| {
        t.loss = TaskLoss::None;
        if is_replaced {
            t.desired = t.desired.max(DesiredState::Shutdown);
        }
    });
    for successor in successors.iter().filter(|_| task.is_live() && !is_replaced) {
        // It does not stay in the history, because the restart policy looks at the newest task of the slot.
        scratch.edit_task(successor.id, |t| t.desired = DesiredState::Remove);
    }
}
