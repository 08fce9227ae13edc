//! The effects of the state of a node on its tasks: finds lost tasks, and the nodes on which global services need a
//! task.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::{Availability, Node, NodeState, Service, SlotKey, Task};
use model::{Level, NodeId, ServiceId};

use super::lost;
use crate::schedule::filter;
use crate::state::{Scratch, State};

/// The nodes on which a global service should have a task: they are ready, take tasks, and satisfy the constraints.
pub(crate) fn eligible(state: &State, service: &Service) -> Vec<NodeId> {
    state
        .nodes()
        .filter(|n| takes(n) && filter::suits(n, &service.spec.task))
        .map(|n| n.id)
        .collect()
}

/// Whether a global service keeps its task in this slot, although the node takes no new tasks.
pub(crate) fn keeps(state: &State, service: &Service, slot: SlotKey) -> bool {
    let SlotKey::Node(id) = slot else { return false };
    // The run of a job ends without a node that is down, unless that could repeat the work of the node.
    let waits = !service.spec.mode.is_job() || lost::must_not_repeat(service, &service.spec.task);
    state.node(id).is_some_and(|n| {
        n.spec.availability == Availability::Pause
            || match n.status.state {
                NodeState::Unknown | NodeState::Disconnected => true,
                NodeState::Down => waits && state.level() >= Level::SILENT_DAEMONS,
                NodeState::Ready => false,
            }
    })
}

fn takes(node: &Node) -> bool {
    node.status.state == NodeState::Ready && node.spec.availability == Availability::Active
}

/// Handles the tasks that are lost with a node, or have returned with it. Adds the services that must be checked again to `services`,
/// because other tasks may have to leave the node.
pub(crate) fn enforce_node(scratch: &mut Scratch, id: NodeId, services: &mut BTreeSet<ServiceId>) {
    let tasks: Vec<Arc<Task>> = scratch.tasks_of_node(id).cloned().collect();
    for task in tasks.iter().filter(|t| !t.status.state.is_terminal()) {
        services.insert(task.service);
        lost::review(scratch, task.id);
    }
    // Global services may need a task on this node, or must remove one.
    let global: Vec<ServiceId> = scratch
        .services()
        .filter(|s| s.spec.mode.is_global())
        .map(|s| s.id)
        .collect();
    services.extend(global);
}
