//! Collects the CPU and memory use of all tasks of a node together.

use std::sync::Arc;

use manager_core::nodes::node_use::{NodeUseMonitor, REVIEW_INTERVAL};
use model::NodeId;
use model::object::NodeUse;
use parking_lot::Mutex;

use super::node_status::write_changes;
use super::while_leading;
use crate::raft::Log;

/// CPU and memory use of the tasks on each node.
pub(crate) struct NodeUseReports {
    log: Arc<Log>,
    watch: Mutex<NodeUseMonitor>,
}

impl NodeUseReports {
    pub(super) fn new(log: Arc<Log>) -> Self {
        Self {
            log,
            watch: Mutex::default(),
        }
    }

    /// Writes large changes of the use to the Raft log whenever this manager is the leader. Returns when the log has
    /// stopped.
    pub(super) async fn run(self: Arc<Self>) {
        let begin = |_| *self.watch.lock() = NodeUseMonitor::default();
        while_leading(&self.log, begin, || self.lead()).await;
    }

    async fn lead(&self) {
        loop {
            tokio::time::sleep(REVIEW_INTERVAL).await;
            let state = self.log.read();
            let changes = self.watch.lock().review(&state);
            let changes = changes.into_iter().map(|(node, status)| (node, None, status));
            write_changes(&self.log, &state, changes.collect(), "the load of nodes").await;
        }
    }

    /// Stores the report of `node` about the CPU and memory use of its tasks.
    pub(crate) fn report(&self, node: NodeId, used: NodeUse) {
        self.watch.lock().say(node, used);
    }
}
