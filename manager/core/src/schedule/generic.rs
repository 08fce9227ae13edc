//! Generic resources of a node, such as GPUs: checks whether enough are free, and assigns named ones to a task.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::NodeId;
use model::object::{Node, Task};
use model::spec::Names;

use super::succession::replaces;
use crate::state::State;

/// Whether the node has the generic resources for a task, if no other task used any.
pub(super) fn has_enough(node: &Node, task: &Task) -> bool {
    let (asked, all) = (&task.spec.resources.reservations, &node.description.generic);
    (asked.generic.iter()).all(|(kind, count)| *count <= all.total(kind))
        && (asked.named.iter())
            .all(|(kind, names)| all.named.get(kind).is_some_and(|all| names.is_subset(all)))
}

/// Whether the node has enough free generic resources of each kind for a task.
pub(super) fn has_room(state: &State, node: &Node, task: &Task) -> bool {
    let asked = &task.spec.resources.reservations;
    let is_held = |(kind, names): (&String, &BTreeSet<String>)| {
        holders(state, node, task).any(|t| t.granted.get(kind).is_some_and(|held| !held.is_disjoint(names)))
    };
    if !has_enough(node, task) || asked.named.iter().any(is_held) {
        return false;
    }
    asked.generic.iter().all(|(kind, count)| {
        let taken: u64 = (holders(state, node, task))
            .map(|t| {
                t.spec
                    .resources
                    .reservations
                    .generic
                    .get(kind)
                    .copied()
                    .unwrap_or(0)
            })
            .fold(0, u64::saturating_add);
        taken.saturating_add(*count) <= node.description.generic.total(kind)
    })
}

/// Chooses the named resources that a task gets on a node: those that it names, and then the first free ones of
/// each kind. A task that replaces another one of its slot may get the same resources, because the old task ends before.
pub(super) fn grant(state: &State, node: NodeId, task: &Task) -> Names {
    let asked = &task.spec.resources.reservations.generic;
    if asked.is_empty() {
        return Names::new();
    }
    let Some(node) = state.node(node) else {
        return Names::new();
    };
    let granted = asked.iter().filter_map(|(kind, count)| {
        let all = node.description.generic.named.get(kind)?;
        let taken: BTreeSet<&String> = (holders(state, node, task))
            .filter_map(|t| t.granted.get(kind))
            .flatten()
            .collect();
        let count = usize::try_from(*count).unwrap_or(usize::MAX);
        let named = task.spec.resources.reservations.named.get(kind);
        let is_named = |name| named.is_some_and(|named| named.contains(name));
        let free = all
            .iter()
            .filter(|name| !taken.contains(name) && !is_named(*name));
        let chosen = named.into_iter().flatten().chain(free).take(count);
        Some((kind.clone(), chosen.cloned().collect()))
    });
    granted.collect()
}

/// Unfinished tasks on a node that keep their generic resources while the given task runs there.
fn holders<'a>(state: &'a State, node: &Node, task: &'a Task) -> impl Iterator<Item = &'a Arc<Task>> + 'a {
    let there = state.tasks_of_node(node.id);
    there.filter(|t| t.id != task.id && !t.status.state.is_terminal() && !replaces(state, task, t))
}
