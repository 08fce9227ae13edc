//! Collects the measured load of the nodes, which the scheduler uses for placement. It is written to the log only after
//! a large change.

use std::collections::BTreeMap;
use std::time::Duration;

use model::NodeId;
use model::object::{NodeState, NodeStatus, NodeUse};

use crate::state::State;

/// Interval at which the leader checks the measured load of the nodes. All changes found by one check are written as
/// one entry of the Raft log.
pub const REVIEW_INTERVAL: Duration = Duration::from_secs(10);
/// Smallest change of a node's load that is written to the log, in thousandths of the node's CPUs or memory.
const STEP: u16 = 150;

/// The last load that each node reported to one leader.
#[derive(Debug, Default)]
pub struct NodeUseMonitor {
    said: BTreeMap<NodeId, NodeUse>,
}

impl NodeUseMonitor {
    /// Stores the load that a node reported.
    pub fn say(&mut self, node: NodeId, used: NodeUse) {
        self.said.insert(node, used.within_bounds());
    }

    /// Returns the nodes whose load changed so much that their status must be written to the log, with the new status.
    pub fn review(&mut self, state: &State) -> Vec<(NodeId, NodeStatus)> {
        let is_ready = |id: &NodeId| {
            let node = state.node(*id);
            node.is_some_and(|n| n.status.state == NodeState::Ready)
        };
        self.said.retain(|id, _| is_ready(id));
        let change = |(id, said): (&NodeId, &NodeUse)| {
            let known = &state.node(*id)?.status;
            let (cpu, memory) = (
                said.cpu.abs_diff(known.used.cpu),
                said.memory.abs_diff(known.used.memory),
            );
            let status = NodeStatus {
                used: *said,
                ..known.clone()
            };
            (cpu.max(memory) >= STEP).then_some((*id, status))
        };
        self.said.iter().filter_map(change).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::Object;

    use super::*;
    use crate::state::tests::node;

    #[test]
    fn a_large_change_is_written_once() {
        let used = |cpu, memory| NodeUse { cpu, memory };
        let state = |known: NodeUse, state| {
            let mut host = node(1, "h1");
            (host.status.used, host.status.state) = (known, state);
            State::from_objects(1, [Object::Node(Arc::new(host))])
        };
        for (name, known, said, written) in [
            ("a small change", used(0, 0), used(149, 149), None),
            (
                "a large change of CPU use",
                used(0, 0),
                used(150, 0),
                Some(used(150, 0)),
            ),
            (
                "a large change of memory use",
                used(0, 300),
                used(10, 500),
                Some(used(10, 500)),
            ),
            ("no change", used(700, 0), used(700, 0), None),
            ("not busy any more", used(700, 0), used(20, 0), Some(used(20, 0))),
            (
                "more than the node has",
                used(0, 0),
                used(9_000, 0),
                Some(used(1_000, 0)),
            ),
        ] {
            let mut watch = NodeUseMonitor::default();
            watch.say(NodeId(1), said);
            watch.say(NodeId(77), said);
            let got = watch.review(&state(known, NodeState::Ready));
            let got = got.first().map(|(id, status)| (*id, status.used));
            assert_eq!(got, written.map(|w| (NodeId(1), w)), "{name}");
            assert_eq!(
                watch.review(&state(known, NodeState::Down)),
                [],
                "{name}: the node is down"
            );
        }
    }
}
