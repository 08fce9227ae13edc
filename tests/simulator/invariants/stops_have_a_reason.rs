//! The managers stop a task that has the present spec of its service only for a valid reason. A change of the leader is
//! not a reason (I41).

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::{Activity, HandoverPhase, Node, NodeState, Service, SlotKey, Task};
use model::spec::{Rebalance, ServiceMode};
use model::task_state::{DesiredState, TaskState};

use super::Seen;
use crate::sim::operator;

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
        if !makes_room
            && !gives_way(seen, before)
            && !is_lost_member(seen, service, after)
            && !volume_says_so(seen, after)
            && !is_rebalanced(seen, service, after)
            && operator::is_up_to_date(service, after)
            && !slot_goes(seen, service, before)
            && !node_says_so(seen, after)
        {
            return Err(format!("task {} was stopped without a reason", after.name()));
        }
    }
    Ok(())
}

/// Whether the task still waits for its image, and its slot restarts an earlier spec.
fn gives_way(seen: &Seen<'_>, task: &Task) -> bool {
    let mut others = seen.after.tasks_of_service(task.service);
    task.status.activity == Activity::Fetching
        && others.any(|t| t.slot == task.slot && t.is_live() && t.spec_version < task.spec_version)
}

/// Whether a rebalance that the operator has asked for moves the task, and the task must stop first.
fn is_rebalanced(seen: &Seen<'_>, service: &Service, task: &Task) -> bool {
    let is_asked =
        seen.cluster.commands.rebalanced.contains(&service.id) || service.spec.rebalance == Rebalance::OnJoin;
    is_asked && task.moving > 0 && operator::stops_first(&service.spec, &task.spec)
}

/// Whether the task is an ordered member on a node that is down. Its slot waits for the node, so the task does not count as ended.
fn is_lost_member(seen: &Seen<'_>, service: &Service, task: &Task) -> bool {
    let node = task.node.and_then(|id| seen.after.node(id));
    service.spec.slots.is_ordered() && node.is_some_and(|n| n.status.state == NodeState::Down)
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
    let constraints = &service.spec.task.placement.constraints;
    let closed = match service.spec.mode {
        ServiceMode::Replicated { replicas } => {
            slots.len() > replicas as usize
                || task.is_surplus
                || seen.before.service(service.id).is_some_and(|s| s.is_asleep)
        }
        ServiceMode::Global => task
            .node
            .and_then(|n| seen.after.node(n))
            .is_none_or(|n| n.status.state != NodeState::Ready || !operator::satisfies(n, constraints)),
        ServiceMode::ReplicatedJob { completions, .. } => {
            task.slot > SlotKey::Replica(completions) || run_is_over(seen, service, task)
        }
        ServiceMode::GlobalJob => {
            let node = task.node.and_then(|n| seen.after.node(n));
            let fits =
                |n: &Arc<Node>| n.status.state == NodeState::Ready && operator::satisfies(n, constraints);
            !node.is_some_and(fits) || run_is_over(seen, service, task)
        }
    };
    pair || closed || seen.cluster.commands.stopped.contains(&service.id)
}

/// Whether the run of the job has ended or was replaced, or another task has completed the slot.
fn run_is_over(seen: &Seen<'_>, service: &Service, task: &Task) -> bool {
    let open = operator::run_may_go_on(service, task.iteration);
    let done = |t: &&Arc<Task>| {
        (t.slot, t.iteration, t.status.state) == (task.slot, task.iteration, TaskState::Complete)
    };
    let is_superseded =
        service.spec.schedule.is_none() && service.job.iter().any(|job| job.iteration > task.iteration);
    !open
        || (is_superseded && !operator::is_attempt(service, task))
        || seen.after.tasks_of_service(service.id).any(|t| done(&t))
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
