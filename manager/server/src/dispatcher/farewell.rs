//! Handles the last heartbeat of a daemon that stops in order.

use std::time::Duration;

use manager_core::Action;
use manager_core::nodes::node_health::{after_farewell, after_shutdown};
use model::{NodeId, Timestamp};
use tonic::Status;

use super::Dispatcher;

impl Dispatcher {
    /// Records that the daemon of a node stops, and returns the time by which the leases of its tasks are extended. Every later leader
    /// knows that time when this returns.
    pub(crate) async fn take_farewell(
        &self,
        node: NodeId,
        host_shuts_down: bool,
    ) -> Result<Duration, Status> {
        let state = self.log.read();
        let Some(known) = state.node(node) else {
            return Ok(Duration::ZERO);
        };
        let status = after_farewell(&state, known, host_shuts_down);
        drop(state);
        tracing::info!(%node, "node is disconnected: {}", status.message);
        let extension = status.lease_extension;
        let action = Action::NodeSeen {
            node,
            description: None,
            status,
        };
        self.task_reports.commit(vec![action]).await?;
        self.sessions.health_changed.notify_one();
        Ok(extension)
    }

    /// Records that a host has ended all containers in a shutdown, so that no task and no standby waits for its leases.
    pub(crate) async fn take_shutdown(&self, node: NodeId, at: Timestamp) -> Result<(), Status> {
        let state = self.log.read();
        let Some(status) = state.node(node).and_then(|known| after_shutdown(known, at)) else {
            return Ok(());
        };
        drop(state);
        tracing::info!(%node, "node is down: {}", status.message);
        let description = None;
        self.task_reports
            .commit(vec![Action::NodeSeen {
                node,
                description,
                status,
            }])
            .await?;
        self.sessions.health_changed.notify_one();
        Ok(())
    }
}
