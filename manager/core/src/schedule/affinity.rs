//! Affinities: services that must have a task on the same node as a task, or must not have one there.

use model::affinity::{Affinity, parse};
use model::object::{Node, Task};
use model::{ServiceId, TaskId};

use crate::state::State;

/// Whether a task needs a task of another service on the same node. The other task may be placed at any time.
pub(crate) fn wants_company(task: &Task) -> bool {
    let mut asked = task.spec.placement.affinity.iter();
    asked.any(|text| parse(text).is_ok_and(|a| a.together))
}

/// The affinities that matter when a task is placed: its own, and those of other services against it.
#[derive(Debug, Default)]
pub(super) struct Neighbours {
    asked: Vec<Affinity>,
    /// Services that do not allow this task on the same node. Their affinity also applies to tasks that are placed
    /// later.
    shunned_by: Vec<ServiceId>,
}

impl Neighbours {
    pub(super) fn of(state: &State, task: &Task) -> Self {
        let shuns = |text: &String| parse(text).is_ok_and(|a| !a.together && a.service == task.service_name);
        let services = state.with_affinity().filter(|s| s.id != task.service);
        Self {
            // Admission refuses affinities that cannot be parsed.
            asked: task
                .spec
                .placement
                .affinity
                .iter()
                .filter_map(|t| parse(t).ok())
                .collect(),
            shunned_by: services
                .filter(|s| s.spec.task.placement.affinity.iter().any(shuns))
                .map(|s| s.id)
                .collect(),
        }
    }

    /// Whether no affinity matters for the task.
    pub(super) fn is_empty(&self) -> bool {
        self.asked.is_empty() && self.shunned_by.is_empty()
    }

    /// Whether the tasks on a node satisfy all affinities that matter for the task.
    pub(super) fn hold(&self, state: &State, node: &Node, task: &Task) -> bool {
        if self.is_empty() {
            return true;
        }
        // A replaced task leaves when its successor comes, so it does not count.
        let own = |t: &Task| {
            let follows = t.iteration == task.iteration || !t.desired.is_live();
            t.service == task.service && t.slot == task.slot && follows
        };
        let there = || {
            let tasks = state.tasks_of_node(node.id);
            tasks.filter(|t| t.id != TaskId::NIL && !t.status.state.is_terminal() && !own(t))
        };
        let has = |name: &str, leaving: bool| {
            there().any(|t| t.service_name == name && (leaving || t.desired.is_live()))
        };
        // A stopping task does not satisfy an affinity, but it violates one until it has ended.
        self.asked
            .iter()
            .all(|a| has(&a.service, !a.together) == a.together)
            && !there().any(|t| self.shunned_by.contains(&t.service))
    }
}
