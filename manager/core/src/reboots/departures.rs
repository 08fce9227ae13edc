//! Decides which tasks and volumes leave a node for its reboot, and which slots wait for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::{Availability, HeldSlot, Node, SlotKey, Task, Volume};
use model::spec::ServiceMode;
use model::{TaskId, VolumeId};

use crate::orchestrate::even_out::is_interchangeable;
use crate::schedule::{filter, rebalance};
use crate::state::{State, members, volumes};

/// The fate of the replicas on a node. All other tasks stop for the reboot.
#[derive(Default)]
pub(super) struct Departures {
    /// The interchangeable tasks for which another node has room.
    pub(super) tasks: Vec<TaskId>,
    /// The volumes with a standby. Those of members stay, because a second member on one host would endanger their quorum.
    pub(super) volumes: Vec<VolumeId>,
    /// The slots of the tasks that are not interchangeable.
    pub(super) held: Vec<HeldSlot>,
}

/// The volumes of a task whose data is on its node.
pub(super) fn volumes_here<'a>(state: &'a State, task: &'a Task) -> impl Iterator<Item = &'a Arc<Volume>> {
    let known = volumes::of_task(task).filter_map(|(name, _)| state.volume(&name));
    known.filter(|volume| volume.may_have_data && volume.home == task.node)
}

/// Whether a task is one of several members of its service.
pub(super) fn is_among_members(state: &State, task: &Arc<Task>) -> bool {
    state.service(task.service).is_some_and(|service| {
        service.spec.mode.replicas() > Some(1)
            && members::is_member(state, service, std::slice::from_ref(task))
    })
}

impl Departures {
    /// Decides for a node. A drain by an operator has its own rules, and leaves nothing to decide.
    pub(super) fn of(state: &State, node: &Node) -> Self {
        let mut found = Self::default();
        if node.spec.availability == Availability::Drain {
            return found;
        }
        // The state after the moves so far, which take room on other nodes.
        let (mut trial, mut verdicts) = (state.clone(), BTreeMap::new());
        for task in state.tasks_of_node(node.id).filter(|task| task.is_live()) {
            let service = state.service(task.service);
            let replicated = service.filter(|own| matches!(own.spec.mode, ServiceMode::Replicated { .. }));
            let (Some(service), SlotKey::Replica(number)) = (replicated, task.slot) else {
                continue;
            };
            let verdict = verdicts.entry((service.id, task.spec_version));
            if *verdict.or_insert_with(|| is_interchangeable(state, service, &task.spec)) {
                let fits =
                    |other: &&Arc<Node>| other.id != node.id && filter::check(&trial, other, task).is_none();
                if let Some(other) = state.nodes().find(fits) {
                    trial = trial.as_if(&[task.id], [rebalance::on(task, Some(other.id))]);
                    found.tasks.push(task.id);
                    continue;
                }
            } else {
                let service = service.id;
                found.held.push(HeldSlot { service, number });
            }
            if !is_among_members(state, task) {
                let copied = volumes_here(state, task).filter(|own| own.upkeep.protection.standby.is_some());
                found.volumes.extend(copied.map(|volume| volume.id));
            }
        }
        found
    }
}
