//! A manager whose disk is full: it hands over if the others can do without it, finds the new leader, and else spares its reserve.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use manager_core::Txn;
use manager_core::nodes::members::is_quorum;
use model::NodeId;
use proto::raft as w;

use super::Log;
use super::leader_transfer::transfer;
use super::storage::disk_state::{DiskState, RETRY_WHEN_FULL};
use super::storage::reserve::lacks_space;
use super::storage::segment::SEGMENT_BYTES;

/// Time after which a leader with a full disk asks again for another leader.
const TRANSFER_AGAIN: Duration = Duration::from_secs(6);

impl Log {
    fn disk_state(&self) -> DiskState {
        *self.disk().borrow()
    }

    /// Whether a write waits for free space. Then this manager learns neither of new entries nor of a new leader.
    pub(crate) fn waits_for_disk(&self) -> bool {
        self.disk_state() == DiskState::Full
    }

    /// Whether the disk allows the proposal of this transaction, whose entry has so many `bytes`.
    pub(super) fn has_room_for(&self, txn: &Txn, bytes: usize) -> bool {
        // A large entry may not fit into the reserve. It would then wait, and hold up the command that frees space.
        let bytes = bytes as u64;
        if bytes > SEGMENT_BYTES / 2 && matches!(lacks_space(&self.dir, bytes + SEGMENT_BYTES), Ok(true)) {
            return false;
        }
        match self.disk_state() {
            DiskState::Ok => true,
            // A follower refuses for a better reason.
            DiskState::OnReserve => {
                let is_leader = self.role.borrow().leader;
                !is_leader || self.reserve_use.lock().admit(&self.read(), txn, self.now())
            }
            // Waiting writes stay in memory, so they must be few.
            DiskState::Full => false,
        }
    }

    /// Whether the disk allows the leader to write its plans.
    pub(crate) fn has_room_for_plans(&self) -> bool {
        self.has_room_for(&Txn::default(), 0)
    }

    /// Waits until [`Self::has_room_for_plans`]. Returns false if the Raft log has stopped.
    pub(crate) async fn wait_for_room(&self) -> bool {
        loop {
            tokio::time::sleep(RETRY_WHEN_FULL).await;
            let has_stopped = self.role.borrow().stopped;
            if has_stopped || self.has_room_for_plans() {
                return !has_stopped;
            }
        }
    }

    /// The other members that answer now, each with its address and its status.
    async fn ask_others(&self) -> Vec<(NodeId, String, w::StatusReply)> {
        let others = self.members().into_iter().filter(|(id, ..)| *id != self.id);
        let asked = others.map(|(id, node, address, _)| async move {
            let reply = self.connections.status(node, &address, false).await?;
            (reply.raft_id == id).then_some((node, address, reply))
        });
        futures::future::join_all(asked)
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// While [`Self::waits_for_disk`]: the node and the address of another manager that says that it leads.
    pub(crate) async fn leader_despite_full_disk(&self) -> Option<(NodeId, String)> {
        if !self.waits_for_disk() {
            return None;
        }
        let term = self.role.borrow().term;
        let mut leaders = self.ask_others().await;
        leaders.retain(|(.., reply)| reply.leader == reply.raft_id && reply.term >= term);
        let newest = leaders.into_iter().max_by_key(|(.., reply)| reply.term);
        newest.map(|(node, address, _)| (node, address))
    }

    /// Asks another manager to lead while the disk is full. Returns when the Raft log is closed.
    pub(crate) async fn hand_over_when_full(self: Arc<Self>) {
        let mut disk = self.disk();
        while disk.wait_for(|state| *state != DiskState::Ok).await.is_ok() {
            let is_leader = self.role.borrow().leader;
            if !is_leader {
                tokio::time::sleep(RETRY_WHEN_FULL).await;
                continue;
            }
            let replies = self.ask_others().await.into_iter().map(|(.., reply)| reply);
            let with_room =
                BTreeSet::from_iter(replies.filter(|own| !own.has_full_disk).map(|own| own.raft_id));
            // Another leader would not spare the reserve of this manager, which the quorum may need.
            if is_quorum(&with_room, &self.voters()) {
                let why = "the disk of the Raft log is full";
                transfer(&self.raft, why, |id| with_room.contains(&id)).await;
            }
            tokio::time::sleep(TRANSFER_AGAIN).await;
        }
    }
}
