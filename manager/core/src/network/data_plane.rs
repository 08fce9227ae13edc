//! Finds nodes that other nodes cannot reach over the data plane, although their heartbeats arrive at the leader.
//!
//! Agents report the nodes that they cannot reach. The leader finds the smallest set of faulty nodes that explains the
//! reports. It stores the result in the status of these nodes, so that users see it and the next leader continues from
//! it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::NodeId;
use model::object::{Node, NodeState, NodeStatus};

use crate::state::State;

/// Interval at which the leader looks for nodes that other nodes cannot reach. All changes found by one check are
/// written as one entry of the Raft log.
pub const REVIEW_INTERVAL: Duration = Duration::from_secs(2);
/// Number of checks in a row in which the heartbeats of a node must have arrived before the node can be blamed. Older
/// reports may come from a time when the node was cut off or had no power. One missed heartbeat starts the count again,
/// because it may explain the reports.
const STEADY: u32 = 4;
/// Maximum number of unreachable nodes in one report of a node. Further ones are ignored.
pub const SAID_MAX: usize = 256;

/// The reports of nodes about other nodes that they cannot reach, as one leader received them.
#[derive(Debug, Default)]
pub struct ReachabilityMonitor {
    said: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// Number of checks in a row in which the heartbeats of a node arrived.
    heard: BTreeMap<NodeId, u32>,
}

impl ReachabilityMonitor {
    /// Stores the report of a node about other nodes that it cannot reach. The report replaces the earlier one of this
    /// node.
    pub fn say(&mut self, node: NodeId, unreached: impl IntoIterator<Item = NodeId>) {
        let unreached = unreached.into_iter().take(SAID_MAX).collect();
        self.said.insert(node, unreached);
    }

    /// The nodes whose containers a healthy node cannot reach.
    pub fn missed(&self, state: &State) -> BTreeSet<NodeId> {
        let is_healthy = |n: &Node| n.status.state == NodeState::Ready && n.status.unreached.is_empty();
        let reports = (self.said.iter()).filter(|(id, _)| state.node(**id).is_some_and(|n| is_healthy(n)));
        reports.flat_map(|(_, unreached)| unreached).copied().collect()
    }

    /// Returns the nodes whose status must change, with the new status. `heard` contains the nodes whose heartbeats
    /// arrive.
    ///
    /// A node counts as reachable again only after new reports from all nodes that could not reach it, because a new
    /// leader has no reports yet.
    pub fn review(&mut self, state: &State, heard: &BTreeSet<NodeId>) -> Vec<(NodeId, NodeStatus)> {
        let is_ready = |n: &Node| n.status.state == NodeState::Ready;
        let ready = |id: &NodeId| state.node(*id).is_some_and(|n| is_ready(n));
        self.said.retain(|id, _| ready(id));
        self.heard.retain(|id, _| ready(id) && heard.contains(id));
        for node in state.nodes().filter(|n| is_ready(n) && heard.contains(&n.id)) {
            let looks = self.heard.entry(node.id).or_default();
            *looks = looks.saturating_add(1);
        }
        let steady = |id: &NodeId| self.heard.get(id).is_some_and(|looks| *looks >= STEADY);
        let mut pairs = BTreeSet::new();
        for (node, others) in self.said.iter().filter(|(node, _)| steady(node)) {
            let others = others.iter().filter(|other| *other != node && steady(other));
            pairs.extend(others.map(|other| (*node.min(other), *node.max(other))));
        }
        let blamed = blame(pairs);
        let all = || state.nodes().filter(|n| is_ready(n));
        let has_spoken = |id: &NodeId| self.said.contains_key(id) || !ready(id);
        let change = |node: &std::sync::Arc<Node>| {
            let unreached = blamed.get(&node.id).into_iter().flatten().take(SAID_MAX);
            let unreached: Vec<NodeId> = unreached.copied().collect();
            let known = &node.status.unreached;
            let differs = unreached != *known && (!unreached.is_empty() || known.iter().all(has_spoken));
            let status = NodeStatus {
                unreached,
                ..node.status.clone()
            };
            differs.then_some((node.id, status))
        };
        all().filter_map(change).collect()
    }
}

/// Finds the faulty nodes that explain why pairs of nodes cannot reach each other. Returns each faulty node with the
/// nodes that it cannot reach.
///
/// The node with the most broken connections is blamed first, because one broken host is more likely than many. If
/// nothing else explains a pair, both nodes are blamed.
fn blame(mut pairs: BTreeSet<(NodeId, NodeId)>) -> BTreeMap<NodeId, BTreeSet<NodeId>> {
    let mut blamed = BTreeMap::new();
    while !pairs.is_empty() {
        let mut others: BTreeMap<NodeId, BTreeSet<NodeId>> = BTreeMap::new();
        for (one, other) in &pairs {
            others.entry(*one).or_default().insert(*other);
            others.entry(*other).or_default().insert(*one);
        }
        let most = others.values().map(BTreeSet::len).max().unwrap_or(0);
        others.retain(|_, missed| missed.len() == most);
        pairs.retain(|(one, other)| !others.contains_key(one) && !others.contains_key(other));
        blamed.extend(others);
    }
    blamed
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::Object;

    use super::*;
    use crate::state::tests::{new_cluster, node};

    fn ids(list: &[u128]) -> Vec<NodeId> {
        list.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn the_smallest_set_of_nodes_is_blamed() {
        type Row<'a> = (&'a str, &'a [(u128, u128)], &'a [(u128, &'a [u128])]);
        let rows: [Row<'_>; 6] = [
            ("nothing", &[], &[]),
            ("one host", &[(1, 3), (2, 3), (3, 4)], &[(3, &[1, 2, 4])]),
            ("one broken connection", &[(1, 2)], &[(1, &[2]), (2, &[1])]),
            (
                "two separate hosts",
                &[(1, 3), (2, 3), (1, 4), (2, 4), (3, 4), (3, 5), (4, 5)],
                &[(3, &[1, 2, 4, 5]), (4, &[1, 2, 3, 5])],
            ),
            (
                "a cluster in two halves",
                &[(1, 3), (1, 4), (2, 3), (2, 4)],
                &[(1, &[3, 4]), (2, &[3, 4]), (3, &[1, 2]), (4, &[1, 2])],
            ),
            (
                "one host, and one connection between others",
                &[(1, 5), (2, 5), (3, 5), (1, 2)],
                &[(1, &[2]), (2, &[1]), (5, &[1, 2, 3])],
            ),
        ];
        for (name, pairs, expected) in rows {
            let got = blame(pairs.iter().map(|(a, b)| (NodeId(*a), NodeId(*b))).collect());
            let expected = expected
                .iter()
                .map(|(id, missed)| (NodeId(*id), ids(missed).into_iter().collect()));
            assert_eq!(got, expected.collect(), "{name}");
        }
    }

    #[test]
    fn an_unreachable_node_is_written_once_and_cleared_after_new_reports() {
        let mut objects: Vec<Object> = new_cluster().objects().collect();
        objects.retain(|o| !matches!(o, Object::Node(_)));
        let with = |unreached: &[&[u128]], down: u128| {
            let mut all = objects.clone();
            for (id, missed) in (1u128..).zip(unreached) {
                let mut host = node(id, &format!("h{id}"));
                host.status.unreached = ids(missed);
                if id == down {
                    host.status.state = NodeState::Down;
                }
                all.push(Object::Node(Arc::new(host)));
            }
            State::from_objects(1, all)
        };
        let well = with(&[&[], &[], &[]], 0);
        let all: BTreeSet<NodeId> = ids(&[1, 2, 3]).into_iter().collect();
        let mut watch = ReachabilityMonitor::default();
        let written = |changes: Vec<(NodeId, NodeStatus)>| -> Vec<(u128, Vec<NodeId>)> {
            changes.into_iter().map(|(id, s)| (id.0, s.unreached)).collect()
        };
        watch.say(NodeId(1), ids(&[3, 3, 1, 77]));
        watch.say(NodeId(2), ids(&[3]));
        for _ in 1..STEADY {
            assert_eq!(
                watch.review(&well, &all),
                [],
                "the node was not heard for long enough"
            );
        }
        assert_eq!(
            written(watch.review(&well, &all)),
            [(3, ids(&[1, 2]))],
            "unknown nodes and the node itself do not count"
        );
        let marked = with(&[&[], &[], &[1, 2]], 0);
        assert_eq!(watch.review(&marked, &all), [], "the log has it already");
        // A new leader has no reports, then some, then all.
        let mut next = ReachabilityMonitor::default();
        assert_eq!(next.review(&marked, &all), []);
        next.say(NodeId(1), []);
        assert_eq!(next.review(&marked, &all), []);
        next.say(NodeId(2), []);
        assert_eq!(written(next.review(&marked, &all)), [(3, vec![])]);
        // A node that is down is unreachable anyway, so the reports do not matter.
        assert_eq!(watch.review(&with(&[&[], &[], &[]], 3), &all), []);
        // Old reports about the node do not count when it is back.
        for _ in 1..STEADY {
            assert_eq!(watch.review(&well, &all), []);
        }
        assert_eq!(written(watch.review(&well, &all)), [(3, ids(&[1, 2]))]);
        // A silent node is not blamed, whether it is down or missed one heartbeat.
        let without: BTreeSet<NodeId> = ids(&[1, 2]).into_iter().collect();
        assert_eq!(watch.review(&well, &without), []);
        for _ in 1..STEADY {
            assert_eq!(watch.review(&well, &all), []);
        }
        assert_eq!(written(watch.review(&well, &all)), [(3, ids(&[1, 2]))]);
        let many: Vec<NodeId> = (0..1_000).map(NodeId).collect();
        watch.say(NodeId(1), many);
        assert_eq!(watch.said[&NodeId(1)].len(), SAID_MAX);
    }
}
