//! Keeps the services of a Compose project where their owner expects them. These are preferences: they never make a node suitable or unsuitable.

use model::NodeId;
use model::object::{SlotKey, Task};
use model::spec::PlacementStrategy;
use model::task_state::TaskState;

use super::{FAILURES_MAX, STARTS_AT_FILES_MAX, ServiceLoad};
use crate::state::{State, stack_of_service};

/// The nodes that a task tries before all others: that of its slot, and then the home of its project.
pub(super) fn preferred_nodes(state: &State, task: &Task, load: &ServiceLoad) -> [Option<NodeId>; 2] {
    [present_node(state, task, load), home(state, task, load)]
}

/// The node on which the slot of a task has last run, if the task should stay there.
pub(super) fn present_node(state: &State, task: &Task, load: &ServiceLoad) -> Option<NodeId> {
    if !follows_project(task) {
        return None;
    }
    let started = state
        .tasks_of_slot(task.service, task.slot)
        .filter(|old| old.has_started());
    let last = started.max_by_key(|old| (old.meta.created_at, old.id))?;
    last.node
        .filter(|node| last.moving == 0 && is_good(state, task, load, *node))
}

fn home(state: &State, task: &Task, load: &ServiceLoad) -> Option<NodeId> {
    // The home may lack the files at a path.
    if !follows_project(task) || !task.spec.host_paths().is_empty() {
        return None;
    }
    let stack = state.stack(stack_of_service(state.service(task.service)?)?)?;
    stack.home.filter(|node| is_good(state, task, load, *node))
}

/// Whether a task is a replica of a Compose service without preferences of its own.
fn follows_project(task: &Task) -> bool {
    let placement = &task.spec.placement;
    task.spec.rules().expects_one_host
        && matches!(task.slot, SlotKey::Replica(_))
        && placement.spread.is_empty()
        && placement.strategy == PlacementStrategy::Spread
}

/// Whether a node has no other replica, can be reached, has disk space, and does not fail the service again and again.
fn is_good(state: &State, task: &Task, load: &ServiceLoad, node: NodeId) -> bool {
    let failed_starts = state.tasks_of_slot(task.service, task.slot).filter(|old| {
        (old.node, old.spec_version) == (Some(node), task.spec_version)
            && matches!(old.status.state, TaskState::Rejected | TaskState::Failed)
            && !old.has_started()
    });
    load.others(task.slot, node) == 0
        && load.failed(task.spec_version, node) < FAILURES_MAX
        && failed_starts.count() < STARTS_AT_FILES_MAX
        && state
            .node(node)
            .is_some_and(|own| own.status.unreached.is_empty() && !own.description.disk_is_short)
}
