//! Spread preferences: groups of nodes with different label values get equal numbers of tasks.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::Node;

use super::constraint;

/// The candidate nodes in a tree of label values, with the number of tasks of the service in each branch. So the
/// scheduler finds the branch with the fewest tasks without examining every node.
pub(super) struct SpreadTree<R>(Branch<R>);

/// The label values of a node for all spread preferences, the outermost first. They are the path to the node in a
/// [`SpreadTree`].
pub(super) type Path = Vec<Arc<str>>;

struct Branch<R> {
    tasks: usize,
    /// The nodes in a branch without further branches, the best first.
    nodes: BTreeSet<R>,
    /// The branches below this one, by label value.
    branches: BTreeMap<Arc<str>, Branch<R>>,
    /// The same branches, ordered by their number of tasks.
    order: BTreeSet<(usize, Arc<str>)>,
}

impl<R> Default for Branch<R> {
    fn default() -> Self {
        Self {
            tasks: 0,
            nodes: BTreeSet::new(),
            branches: BTreeMap::new(),
            order: BTreeSet::new(),
        }
    }
}

impl<R: Ord + Copy> SpreadTree<R> {
    pub(super) fn new() -> Self {
        Self(Branch::default())
    }

    /// Adds a node with its rank and its number of tasks of the service.
    pub(super) fn insert(&mut self, path: &[Arc<str>], rank: R, tasks: usize) {
        self.0.insert(path, rank, tasks);
    }

    /// Removes a node from the tree. The arguments must be the same as for `insert`.
    pub(super) fn remove(&mut self, path: &[Arc<str>], rank: R, tasks: usize) {
        self.0.remove(path, rank, tasks);
    }

    /// The rank of the best node. At each level of the tree, the branch with the fewest tasks is chosen.
    pub(super) fn best(&self) -> Option<R> {
        let mut branch = &self.0;
        while let Some((_, name)) = branch.order.first() {
            branch = branch.branches.get(name)?;
        }
        branch.nodes.first().copied()
    }
}

impl<R: Ord + Copy> Branch<R> {
    fn insert(&mut self, path: &[Arc<str>], rank: R, tasks: usize) {
        self.tasks += tasks;
        let Some((name, rest)) = path.split_first() else {
            self.nodes.insert(rank);
            return;
        };
        let is_new = !self.branches.contains_key(name);
        let branch = self.branches.entry(name.clone()).or_default();
        let before = branch.tasks;
        branch.insert(rest, rank, tasks);
        if is_new || tasks > 0 {
            self.order.remove(&(before, name.clone()));
            self.order.insert((branch.tasks, name.clone()));
        }
    }

    fn remove(&mut self, path: &[Arc<str>], rank: R, tasks: usize) {
        self.tasks -= tasks;
        let Some((name, rest)) = path.split_first() else {
            self.nodes.remove(&rank);
            return;
        };
        let Some(branch) = self.branches.get_mut(name) else {
            return;
        };
        let before = branch.tasks;
        branch.remove(rest, rank, tasks);
        let (after, is_empty) = (
            branch.tasks,
            branch.nodes.is_empty() && branch.branches.is_empty(),
        );
        // Remove branches without nodes.
        if is_empty {
            self.branches.remove(name);
        }
        if is_empty || after != before {
            self.order.remove(&(before, name.clone()));
        }
        if !is_empty && after != before {
            self.order.insert((after, name.clone()));
        }
    }
}

/// The label values of a node for the given spread preferences.
pub(super) fn path(node: &Node, preferences: &[String]) -> Path {
    preferences.iter().map(|p| value(node, p).into()).collect()
}

/// The value of a node's property for spreading. Nodes without a label have an empty value, and form a group of their
/// own. The id, name and address are empty as well: within the last group, tasks are always spread over single nodes.
pub(crate) fn value<'a>(node: &'a Node, preference: &str) -> Cow<'a, str> {
    let label = if let Some(name) = preference.strip_prefix("node.labels.") {
        node.spec.labels.get(name)
    } else if let Some(name) = preference.strip_prefix("engine.labels.") {
        node.description.engine_labels.get(name)
    } else {
        let field = constraint::key(preference).filter(|field| !field.names_one_node());
        return field.and_then(|field| field.of(node)).unwrap_or_default();
    };
    label.map_or("", String::as_str).into()
}
