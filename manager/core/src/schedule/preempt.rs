//! Preemption: makes room for tasks with a priority, by choosing the tasks of lower priority that must stop.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::{Node, SlotKey, Task};
use model::task_state::DesiredState;
use model::{NodeId, ServiceId, TaskId};

use super::{NodeChoice, affinity, candidates, filter};
use crate::state::{Scratch, State};

/// The preemptions that the scheduler makes in one pass.
#[derive(Debug, Default)]
pub(super) struct Preemptions {
    /// Nodes that get no other tasks, because their free resources are reserved for a task with a priority.
    pub(super) kept: BTreeSet<NodeId>,
    /// Services of the tasks that were stopped.
    pub(super) evicted: BTreeSet<ServiceId>,
    /// Tasks without a node. The value is the host name of the node where room is being made for the task; `None`: on
    /// no node.
    pub(super) unplaced: BTreeMap<TaskId, Option<String>>,
    /// Copies of the tasks that wait for room. Each copy contains the node that the task will get.
    waiting: BTreeMap<TaskId, Arc<Task>>,
}

/// For each node where preemption can make room: the tasks that must stop. The result applies to all equal tasks. One
/// check of all nodes is enough, because each preemption changes only one node.
pub(super) type Offers = BTreeMap<NodeId, Offer>;

/// A node where preemption can make room, and the tasks that must stop for it.
pub(super) struct Offer {
    host: String,
    /// The slots of higher priority for which tasks on this node are already stopping.
    leaving: BTreeSet<(ServiceId, SlotKey)>,
    victims: Vec<Arc<Task>>,
}

impl Preemptions {
    /// Whether a task waits for the room that preemption makes.
    pub(super) fn waits(&self, id: TaskId) -> bool {
        self.waiting.contains_key(&id)
    }

    /// Stops tasks of lower priority to make room for a task without a node. Returns the host name of the node; `None`
    /// if no room can be made.
    ///
    /// A node where tasks are already stopping for this task comes first, and one with a nearly full disk last. Otherwise, the tasks of the lowest priority
    /// stop, and as few as possible. The result is stored in `choice`, so that equal tasks can use it.
    pub(super) fn make(
        &mut self,
        scratch: &mut Scratch,
        unregistered: &BTreeSet<NodeId>,
        task: &Arc<Task>,
        choice: &mut NodeChoice,
    ) -> Option<String> {
        if task.spec.priority == 0 || is_of_a_move(scratch, task) {
            return None;
        }
        let known = choice.offers.take();
        let offers = known.unwrap_or_else(|| self.offers(scratch, unregistered, choice));
        let offers = choice.offers.insert(offers);
        let (reason, slot) = (reason(task), (task.service, task.slot));
        let (node, best) = offers.iter().min_by_key(|(node, o)| {
            let highest = o.victims.iter().map(|t| t.spec.priority).max();
            let is_short = scratch
                .node(**node)
                .is_some_and(|own| own.description.disk_is_short);
            (
                !o.leaving.contains(&slot),
                is_short,
                highest,
                o.victims.len(),
                **node,
            )
        })?;
        let (node, host) = (*node, best.host.clone());
        for victim in &best.victims {
            scratch.edit_task(victim.id, |t| {
                t.desired = t.desired.max(DesiredState::Shutdown);
                t.status.error.clone_from(&reason);
                t.status.preempted_by = Some(slot);
            });
            self.evicted.insert(victim.service);
        }
        self.kept.insert(node);
        let there = Task {
            node: Some(node),
            ..(**task).clone()
        };
        self.waiting.insert(task.id, Arc::new(there));
        offers.remove(&node);
        if let Some(host) = scratch.node(node) {
            let offer = self.offer(scratch, host, &choice.task, &choice.asked);
            offers.extend(offer.map(|offer| (node, offer)));
        }
        Some(host)
    }

    /// Finds the nodes that could take the task if tasks of lower priority stopped.
    fn offers(&self, state: &State, unregistered: &BTreeSet<NodeId>, choice: &NodeChoice) -> Offers {
        let NodeChoice {
            task, asked, classes, ..
        } = choice;
        if classes.is_empty() {
            return Offers::new();
        }
        let may = |node: &&Arc<Node>| {
            let class = state.node_load(node.id).class;
            class.is_some_and(|class| classes.contains_key(&class))
                && !unregistered.contains(&node.id)
                && asked.allows(state, node, task)
        };
        let offer = |node: &Arc<Node>| Some((node.id, self.offer(state, node, task, asked)?));
        candidates(state, task).filter(may).filter_map(offer).collect()
    }

    fn offer(&self, state: &State, node: &Node, task: &Task, asked: &filter::Requirements) -> Option<Offer> {
        #[cfg(test)]
        tests::LOOKED.with(|looked| looked.set(looked.get() + 1));
        let (mut victims, mut gone, mut leaving) = (Vec::new(), Vec::new(), BTreeSet::new());
        for other in state
            .tasks_of_node(node.id)
            .filter(|t| !t.status.state.is_terminal())
        {
            if !other.desired.is_live() {
                gone.push(other.id);
                leaving.extend(other.status.preempted_by);
            } else if other.service != task.service && other.spec.priority < task.spec.priority {
                victims.push(other.clone());
            }
        }
        let waits = self.kept.contains(&node.id);
        let waiting = waits.then(|| self.waiting.values().filter(|t| t.node == Some(node.id)));
        let start = state.as_if(&gone, waiting.into_iter().flatten().cloned());
        let fits = |then: &State| filter::check_by(then, node, task, asked).is_none();
        // The lowest priority first, and of equal ones the youngest.
        victims.sort_by_key(|t| (t.spec.priority, Reverse(t.meta.created_at), t.id));
        let without = |then: &State, gone: &[Arc<Task>]| {
            let ids: Vec<TaskId> = gone.iter().map(|t| t.id).collect();
            then.as_if(&ids, [])
        };
        // An affinity may need one of the victims. Without such an affinity, stopping all victims must be enough.
        if !affinity::wants_company(task) && !fits(&without(&start, &victims)) {
            return None;
        }
        let mut going: Vec<Arc<Task>> = Vec::new();
        let mut then = start.clone();
        let mut rest = victims.into_iter();
        while !fits(&then) {
            let next = rest.next()?;
            then = then.as_if(&[next.id], []);
            going.push(next);
        }
        // Some victims may not be necessary after all. They stay, the highest priority first.
        for at in (0..going.len()).rev() {
            let with_it = then.as_if(&[], [going[at].clone()]);
            if fits(&with_it) {
                then = with_it;
                going.remove(at);
            }
        }
        Some(Offer {
            host: node.description.hostname.clone(),
            leaving,
            victims: going,
        })
    }
}

/// Whether a task belongs to a move that is not necessary, because the old task could stay on its node. No other task
/// stops for such a move.
fn is_of_a_move(state: &State, task: &Task) -> bool {
    let stays = |t: &Arc<Task>| {
        let node = t.node.and_then(|id| state.node(id));
        t.is_moving() && node.is_some_and(|n| filter::takes(n))
    };
    state.tasks_of_slot(task.service, task.slot).any(stays)
}

/// The error text of a task that was stopped to make room for a task of higher priority.
fn reason(task: &Task) -> String {
    format!("preempted by {} (priority {})", task.name(), task.spec.priority)
}

#[cfg(test)]
#[path = "preempt_tests.rs"]
mod tests;
