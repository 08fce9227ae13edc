//! Collects reports about nodes that other nodes cannot reach over the data plane, which carries the packets of overlay
//! networks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use manager_core::network::data_plane::{REVIEW_INTERVAL, ReachabilityMonitor, SAID_MAX};
use manager_core::nodes::node_health::all_hear;
use model::NodeId;
use model::object::Cluster;
use parking_lot::Mutex;

use super::node_status::write_changes;
use super::{Sessions, while_leading};
use crate::raft::Log;

/// Reports of the nodes about other nodes that they cannot reach over the data plane.
pub(crate) struct DataPlaneReports {
    log: Arc<Log>,
    sessions: Arc<Sessions>,
    watch: Mutex<ReachabilityMonitor>,
    /// Newest result of [`all_hear`]: whether all nodes with a tunnel key are ready.
    all_hear: AtomicBool,
}

impl DataPlaneReports {
    pub(super) fn new(log: Arc<Log>, sessions: Arc<Sessions>) -> Self {
        Self {
            log,
            sessions,
            watch: Mutex::default(),
            all_hear: AtomicBool::new(false),
        }
    }

    /// Writes the result of the reports to the Raft log whenever this manager is the leader. Returns when the log has
    /// stopped.
    pub(super) async fn run(self: Arc<Self>) {
        let begin = |_| {
            *self.watch.lock() = ReachabilityMonitor::default();
            self.all_hear.store(false, Ordering::Relaxed);
        };
        while_leading(&self.log, begin, || self.lead()).await;
    }

    async fn lead(&self) {
        loop {
            tokio::time::sleep(REVIEW_INTERVAL).await;
            let state = self.log.read();
            // This looks at every node, so it is not done for each of a hundred heartbeats per second.
            self.all_hear.store(all_hear(&state), Ordering::Relaxed);
            let heard = {
                let (nodes, now) = (self.sessions.nodes(), self.sessions.uptime());
                let ids = state.nodes().map(|n| n.id);
                ids.filter(|id| nodes.watch.is_heard(*id, now)).collect()
            };
            let changes = self.watch.lock().review(&state, &heard);
            if changes.is_empty() {
                continue;
            }
            for (node, status) in &changes {
                match status.unreached.len() {
                    0 => tracing::info!(%node, "the data plane of the node works again"),
                    count => tracing::warn!(
                        %node,
                        "data_plane=degraded: the node sends heartbeats, but exchanges no network packets with {count} other nodes \
                         (UDP {}, {}): see rswarm node inspect",
                        state.data_path_port().unwrap_or(Cluster::VXLAN_PORT),
                        Cluster::WIREGUARD_PORT
                    ),
                }
            }
            let changes = changes.into_iter().map(|(node, status)| (node, None, status));
            write_changes(
                &self.log,
                &state,
                changes.collect(),
                "which nodes have a degraded data plane",
            )
            .await;
        }
    }

    /// Whether all nodes with a tunnel key are ready, so that each of them learns at once about a new key of another
    /// node.
    pub(crate) fn all_hear(&self) -> bool {
        self.all_hear.load(Ordering::Relaxed)
    }

    /// The nodes whose containers a healthy node cannot reach.
    pub(super) fn missed(&self) -> BTreeSet<NodeId> {
        self.watch.lock().missed(&self.log.read())
    }

    /// Stores the report of `node` about the nodes that it cannot reach.
    pub(crate) fn report(&self, node: NodeId, unreached: &[String]) {
        let unreached = unreached.iter().take(SAID_MAX).filter_map(|id| id.parse().ok());
        self.watch.lock().say(node, unreached);
    }
}
