//! Rebalancing: finds the tasks of a service that should move to other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::{Node, Task};
use model::spec::VolumeScope;
use model::task_state::{DesiredState, TaskState};
use model::{NodeId, ServiceId};

use super::{ClosedNodes, NodeChoice, ServiceLoad, representative, spread};
use crate::allocate;
use crate::state::State;
use crate::state::volumes;

/// The tasks of a service that should move to nodes with fewer tasks of this service, in the order of their moves. Each
/// move is planned on the result of the one before.
///
/// The list is empty if the service is spread as evenly as its constraints allow, or while a task of the service is
/// moving.
pub(crate) fn moves(state: &State, service: ServiceId) -> Vec<Arc<Task>> {
    first_moves(state, service, state.tasks_of_service(service).count())
}

/// The first `most` of [`moves`].
pub(crate) fn first_moves(state: &State, service: ServiceId, most: usize) -> Vec<Arc<Task>> {
    let (found, _) = tried_moves(state, service, most);
    found.into_iter().map(|(task, _)| task).collect()
}

/// As [`first_moves`], each task with its expected node. Also returns the state after these moves, on which the next service can be tried.
pub(crate) fn tried_moves(
    state: &State,
    service: ServiceId,
    most: usize,
) -> (Vec<(Arc<Task>, NodeId)>, State) {
    let (mut trial, mut found) = (state.clone(), Vec::new());
    if state.tasks_of_service(service).any(|t| t.is_moving()) {
        return (found, trial);
    }
    while found.len() < most
        && let Some((task, node)) = first(&trial, service)
    {
        trial = trial.as_if(&[task.id], [on(&task, Some(node))]);
        found.push((task, node));
    }
    (found, trial)
}

/// Returns a copy of a task with another node. The state does not change.
pub(crate) fn on(task: &Arc<Task>, node: Option<NodeId>) -> Arc<Task> {
    Arc::new(Task {
        node,
        ..(**task).clone()
    })
}

/// Returns the node that the scheduler would choose for one more task with the same settings as `task`.
fn best(state: &State, task: &Task, load: &ServiceLoad) -> Option<NodeId> {
    let nobody = BTreeSet::new();
    let closed = ClosedNodes {
        unregistered: &nobody,
        kept: &nobody,
    };
    // Ports that were chosen for the old node are no requirement.
    let more = Task {
        host_ports: allocate::host_ports(state, task),
        ..representative(task)
    };
    NodeChoice::of(state, closed, Arc::new(more), load).best()
}

/// Returns the first task that should move to another node, and that node. Returns `None` if
/// the tasks of the service are spread evenly. The state does not change.
fn first(state: &State, service: ServiceId) -> Option<(Arc<Task>, NodeId)> {
    let mut by_node: BTreeMap<_, Vec<&Arc<Task>>> = BTreeMap::new();
    for task in state
        .tasks_of_service(service)
        .filter(|t| settled(t) && !has_data(state, t))
    {
        by_node.entry(task.node?).or_default().push(task);
    }
    let mut sources: Vec<_> = by_node.into_iter().collect();
    sources.sort_by_key(|(node, tasks)| (std::cmp::Reverse(tasks.len()), *node));
    // Nodes with equal counts need only one check.
    let mut stays: BTreeSet<Vec<usize>> = BTreeSet::new();
    for (node, tasks) in sources {
        let (Some(from), Some(task)) = (state.node(node), tasks.last()) else {
            continue;
        };
        let without = state.as_if(&[task.id], []);
        let load = ServiceLoad::of(&without, service, state.time());
        let counts = |node: &Node| branch_counts(&without, task, &load, node);
        let here = counts(from);
        if stays.contains(&here) {
            continue;
        }
        let there = best(&without, task, &load).and_then(|id| without.node(id));
        if let Some(there) = there.filter(|n| counts(n) < here) {
            return Some(((*task).clone(), there.id));
        }
        stays.insert(here);
    }
    None
}

/// Whether a move would take a task away from its data. Only the scope `node` says that the data need not follow.
fn has_data(state: &State, task: &Task) -> bool {
    volumes::of_task(task).any(|(name, mount)| {
        mount.scope.or_else(|| Some(state.volume(&name)?.scope)) != Some(VolumeScope::Node)
    })
}

/// Whether a task runs, and is not about to stop or to move.
fn settled(task: &Task) -> bool {
    task.desired == DesiredState::Running && task.status.state == TaskState::Running && task.moving == 0
}

/// The number of tasks of the service in each group of nodes to which the node belongs, and on the node itself. The
/// groups come from the spread preferences, the outermost first.
fn branch_counts(state: &State, task: &Task, load: &ServiceLoad, node: &Node) -> Vec<usize> {
    let preferences = &task.spec.placement.spread;
    let mut counts = vec![0; preferences.len() + 1];
    for (id, tasks) in &load.tasks {
        let Some(other) = state.node(*id) else { continue };
        let same = |p: &&String| spread::value(other, p) == spread::value(node, p);
        let common = preferences.iter().take_while(same).count();
        counts[..common].iter_mut().for_each(|count| *count += tasks);
        if *id == node.id {
            counts[preferences.len()] += tasks;
        }
    }
    counts
}
