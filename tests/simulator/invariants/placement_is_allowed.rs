//! A task is placed only on a node that is ready, active and registered with the leader. The node must satisfy the
//! constraints of the task, and the limit of replicas per node (I25-I27).

use std::collections::BTreeSet;

use model::object::{Availability, Node, NodeState, Object, Task, WorkKind, WorkOutcome};
use model::spec::UpdateOrder;

use super::Seen;
use crate::sim::operator;

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    for change in &seen.changes.items {
        let Some(Object::Task(after)) = &change.after else {
            continue;
        };
        let had = matches!(&change.before, Some(Object::Task(t)) if t.node.is_some());
        let Some(id) = after.node.filter(|_| !had) else {
            continue;
        };
        let fits = seen.before.node(id).is_some_and(|n| {
            n.status.state == NodeState::Ready
                && is_available(seen, n, after)
                && operator::satisfies(n, &after.spec.placement.constraints)
        });
        let most = after.spec.placement.max_replicas_per_node;
        // Count slots, because a start-first rollout has two tasks in a slot. Tasks of an older spec may have had a
        // higher limit.
        let siblings = seen.after.tasks_of_service(after.service).filter(|t| {
            let live = t.is_live();
            live && t.node == Some(id) && t.spec.placement.max_replicas_per_node == most
        });
        let slots: BTreeSet<_> = siblings.map(|t| t.slot).collect();
        let fits = fits && (most == 0 || slots.len() <= most as usize);
        let cluster = seen.cluster;
        if cluster.managers.lead.is_some() && !cluster.heard.contains_key(&id) {
            return Err(format!(
                "task {} was placed on node {}, which has not registered with this leader",
                after.name(),
                id.0
            ));
        }
        if !fits {
            return Err(format!(
                "task {} was placed on node {}, which must not run it",
                after.name(),
                id.0
            ));
        }
    }
    Ok(())
}

/// Whether the availability of a node allows a new task. A paused node still starts the tasks of its volumes, and those of the rollout
/// of a global service. A drained one starts the tasks of its volumes after a move has failed, unless the operator has asked for stop-first, or the deadline has passed.
fn is_available(seen: &Seen<'_>, node: &Node, task: &Task) -> bool {
    let known = task
        .volumes
        .iter()
        .filter_map(|claim| seen.before.volume(&claim.name));
    let mut own = known.filter(|volume| volume.home == Some(node.id));
    match node.spec.availability {
        Availability::Active => true,
        Availability::Pause => {
            let service = seen.after.service(task.service);
            own.next().is_some() || service.is_some_and(|s| s.spec.mode.is_global() && s.is_between_specs())
        }
        Availability::Drain => {
            // `volume inspect --cluster` shows how the last moves have ended.
            let has_failed =
                |o: &WorkOutcome| matches!(o.kind, WorkKind::Move | WorkKind::Drain) && !o.error.is_empty();
            let drain = node.spec.drain.unwrap_or_default();
            drain.order == UpdateOrder::StartFirst
                && drain.deadline_at.is_none_or(|at| seen.before.time() < at)
                && own.any(|volume| volume.upkeep.outcomes.iter().any(has_failed))
        }
    }
}
