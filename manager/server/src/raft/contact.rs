//! Keeps the managers in contact, also over long lines: the leader's heartbeats, and connections that are open before their use.

use std::sync::Arc;
use std::time::Duration;

use manager_core::nodes::failover::HEARTBEAT;
use openraft::Raft;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;

use super::storage::state_machine::StateMachine;
use super::types::TypeConfig;
use super::{Log, RaftRole};

/// Pause between two attempts to open the connections to the other managers.
const OPEN_EVERY: Duration = Duration::from_secs(5);

/// Sends heartbeats while this manager leads. Returns when the Raft log has stopped.
///
/// openraft has one setting for the interval of heartbeats and for the time limit of their answers. A distant manager needs longer
/// than the interval, so that setting is only the time limit here.
pub(super) async fn send_heartbeats(
    raft: Raft<TypeConfig, StateMachine>,
    mut role: watch::Receiver<RaftRole>,
) {
    while role.wait_for(|now| now.leader).await.is_ok() && raft.trigger().heartbeat().await.is_ok() {
        tokio::time::sleep(HEARTBEAT).await;
    }
}

impl Log {
    /// Keeps the connections to all other managers open. Never returns.
    ///
    /// TCP and TLS take two round trips. On a long line, no vote, heartbeat or status request has the time for them.
    pub(crate) async fn keep_connections(self: Arc<Self>) {
        let mut metrics = self.raft.server_metrics();
        loop {
            let members = self.members();
            let others = members.iter().filter(|(id, ..)| *id != self.id);
            let opened = others.map(|(_, node, address, _)| self.connections.open_all(*node, address));
            futures::future::join_all(opened).await;
            // A new member or a new leader ends the pause.
            tokio::select! {
                Ok(()) = metrics.changed() => {}
                () = tokio::time::sleep(OPEN_EVERY) => {}
            }
        }
    }
}
