//! Gives a new placement to the running tasks whose nodes still fit. The rollout then replaces only the others.

use std::sync::Arc;

use model::object::{Service, Task};
use model::task_state::TaskState;

use crate::schedule::filter::may_run;
use crate::state::deploy_records::without_off_managers;
use crate::state::{Scratch, State};

/// Updates the tasks that differ from the present spec only in their placement. A task leaves its node by its own constraints, so it
/// must not keep the old ones.
pub(super) fn hand_down(scratch: &mut Scratch, service: &Service) {
    if !service.is_between_specs() || service.spec.mode.is_job() {
        return;
    }
    let wanted = &service.spec.task;
    let tasks = scratch.tasks_of_service(service.id);
    let behind = tasks.filter(|t| {
        t.is_live() && t.status.state == TaskState::Running && t.spec.placement != wanted.placement
    });
    for task in Vec::from_iter(behind.cloned()) {
        if let Some(placed) =
            (task.spec.placed_like(wanted)).or_else(|| without_off_managers(&task.spec, wanted))
            && placed.runs_like(wanted)
            && may_stay(scratch, service, &task)
            && scratch.has_room(service.id)
        {
            scratch.edit_task(task.id, |t| t.spec = Arc::new(placed));
        }
    }
}

/// Whether the present spec allows a task on its node, and no successor is on its way.
fn may_stay(state: &State, service: &Service, task: &Task) -> bool {
    let Some(node) = task.node.and_then(|id| state.node(id)) else {
        return false;
    };
    let is_new = |t: &&Arc<Task>| t.service == service.id && t.is_live() && service.is_current(t);
    let most = service.spec.task.placement.max_replicas_per_node as usize;
    may_run(state, node, service)
        && (most == 0 || state.tasks_of_node(node.id).filter(is_new).count() < most)
        && !state.tasks_of_slot(service.id, task.slot).any(|t| is_new(&t))
}
