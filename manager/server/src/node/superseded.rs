//! A manager steps down when it learns that `swarm init --force-new-cluster` has continued its cluster without it.

use std::sync::Arc;
use std::time::Duration;

use model::NodeId;

use super::{Manager, log_folder};
use crate::membership::Membership;
use crate::raft::Log;

/// Pause between two questions to the other managers. Two leaders may exist this long after the network is repaired.
const ASK_EVERY: Duration = Duration::from_secs(2);

impl Manager {
    /// Asks the other members of `log` for their epoch until one has a later epoch. The agent cannot find that out, because old
    /// managers with a quorum elect a leader of their own, and their agents register there.
    pub(super) async fn step_down_if_superseded(self, log: Arc<Log>) {
        loop {
            for (_, node, address, _) in log.members() {
                if node != self.node_id()
                    && let Some(epoch) = log.connections().epoch(node, &address).await
                    && log.is_superseded_by(epoch)
                {
                    // Stopping the manager ends its tasks, and this is one of them.
                    tokio::spawn(self.step_down(log.raft_id(), (node, address), epoch));
                    return;
                }
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    /// Makes this node a worker of the cluster in which `witness` is a manager, unless the log `raft_id` is already closed.
    async fn step_down(self, raft_id: u64, witness: (NodeId, String), epoch: u64) {
        let _change = self.shared.change.lock().await;
        let Some(cluster) = self.cluster().filter(|c| c.log.raft_id() == raft_id) else {
            return;
        };
        let dir = self.dir();
        tracing::warn!(
            manager = %witness.1,
            epoch,
            "the cluster was continued without this manager by --force-new-cluster, so this node becomes a worker; its Raft log is kept in {}",
            log_folder::superseded(&dir).display()
        );
        // With this epoch, the agent refuses the other old managers.
        let mut place = self.keychain().addresses();
        place.managers.retain(|(node, _)| *node != witness.0);
        place.managers.insert(0, witness);
        let epoch = epoch.max(place.epoch);
        if let Err(error) = self.keychain().set_managers(place.managers, epoch) {
            tracing::warn!(%error, "cannot store the addresses of the managers");
        }
        self.stop_managing(&cluster).await;
        // The log may have acknowledged writes that the other cluster lacks.
        if let Err(error) = log_folder::move_to(&dir, &log_folder::superseded(&dir)) {
            tracing::error!("{}", causes::chain(&error));
        }
        self.shared.membership.send_replace(Membership::Worker);
    }
}
