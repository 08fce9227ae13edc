//! The managers stop a task that has the present spec of its service only for a valid reason. A change of the leader is
//! not a reason (I41).

use std::collections::BTreeSet;
use std::sync::Arc;

use manager_core::schedule::filter;
use model::object::{HandoverPhase, Node, NodeState, Service, SlotKey, Task, TaskLoss};
use model::spec::ServiceMode;
use model::task_state::{DesiredState, TaskState};

use super::Seen;

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    for (before, after) in seen.tasks() {
        let stopped = before.desired.is_live() && !after.desired.is_live();
        if !stopped || after.status.state.is_terminal() {
            continue;
        }
        let Some(service) = seen.after.service(after.service) else {
            continue;
        };
        // Another property checks preemptions.
        let makes_room = after.status.error.starts_with("preempted by ");
        let moves = after.moving > 0 && service.spec.leaves_first(&after.spec);
        // A lost task of another service would be Orphaned now.
        let holds_slot = service.spec.slots.is_ordered() && after.loss != TaskLoss::None;
        if !makes_room
            && !holds_slot
            && !volume_says_so(seen, after)
            && !moves
            && service.is_current(after)
            && !slot_goes(seen, service, before)
            && !node_says_so(seen, after)
        {
            return Err(format!("task {} was stopped without a reason", after.name()));
        }
    }
    Ok(())
}

/// Whether the slot of the task has another task, or the service does not need the slot any more.
fn slot_goes(seen: &Seen<'_>, service: &Service, task: &Task) -> bool {
    let others = || {
        seen.before
            .tasks_of_service(service.id)
            .filter(|t| t.id != task.id)
    };
    let pair = others().any(|t| t.slot == task.slot && t.is_live());
    let slots: BTreeSet<_> = others()
        .filter(|t| t.desired != DesiredState::Remove)
        .map(|t| t.slot)
        .chain([task.slot])
        .collect();
    let closed = match service.spec.mode {
        ServiceMode::Replicated { replicas } => {
            slots.len() > replicas as usize || seen.before.service(service.id).is_some_and(|s| s.is_asleep)
        }
        ServiceMode::Global => task
            .node
            .and_then(|n| seen.after.node(n))
            .is_none_or(|n| n.status.state != NodeState::Ready || !filter::suits(n, &service.spec.task)),
        ServiceMode::ReplicatedJob { completions, .. } => {
            task.slot > SlotKey::Replica(completions) || run_is_over(seen, service, task)
        }
        ServiceMode::GlobalJob => {
            let node = task.node.and_then(|n| seen.after.node(n));
            let fits =
                |n: &Arc<Node>| n.status.state == NodeState::Ready && filter::suits(n, &service.spec.task);
            !node.is_some_and(fits) || run_is_over(seen, service, task)
        }
    };
    pair || closed || service.is_stopped
}

/// Whether the run of the job has ended or was replaced, or another task has completed the slot.
fn run_is_over(seen: &Seen<'_>, service: &Service, task: &Task) -> bool {
    let open = (service.job.as_ref()).is_some_and(|j| j.open(&service.spec).contains(&task.iteration));
    let done = |t: &&Arc<Task>| {
        (t.slot, t.iteration, t.status.state) == (task.slot, task.iteration, TaskState::Complete)
    };
    !open || seen.after.tasks_of_service(service.id).any(|t| done(&t))
}

/// Whether a volume of the task is being handed over, or has a later epoch.
fn volume_says_so(seen: &Seen<'_>, task: &Task) -> bool {
    task.volumes.iter().any(|claim| {
        seen.after.volume(&claim.name).is_some_and(|volume| {
            let phase = volume.upkeep.handover.as_ref().map(|handover| handover.phase);
            volume.epoch > claim.epoch || phase >= Some(HandoverPhase::Stopping)
        })
    })
}

/// Whether the node of the task must not run it any more.
fn node_says_so(seen: &Seen<'_>, task: &Task) -> bool {
    let Some(id) = task.node else { return true };
    seen.after.node(id).is_none() || super::must_leave(seen.after, id, task)
}
