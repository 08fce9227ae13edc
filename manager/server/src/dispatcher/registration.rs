//! Registration of a node with the leader.

use manager_core::admit::duplicate::DaemonRun;
use manager_core::{Action, admit, upgrade};
use model::NodeId;
use model::object::{NodeDescription, NodeStatus};
use model::spec::GenericResources;
use proto::dispatch as wire;
use tonic::Status;

use super::{Dispatcher, NodeStream};
use crate::raft::ProposeError;

/// Maximum number of attempts to store the Raft ID of a manager. An attempt fails if another write changes the same
/// node.
const REGISTER_TRIES: usize = 8;

impl Dispatcher {
    /// Starts a new session of a node, and writes the description of the node to the cluster state if it has changed.
    /// `run` stands for this start of the node's daemon.
    pub(crate) async fn register(
        &self,
        node: NodeId,
        mut description: NodeDescription,
        raft_id: u64,
        run: u64,
    ) -> Result<NodeStream<wire::SessionMessage>, Status> {
        self.sessions.wait_for_leadership().await?;
        let known = self.log.read().node(node).cloned().ok_or_else(|| removed(node))?;
        if description.address.is_empty() {
            // The node gave its address when it joined.
            description.address.clone_from(&known.description.address);
        }
        let address = description.address.clone();
        let (newcomer, hostname) = (DaemonRun { run, address }, &description.hostname);
        (self.duplicates.check(&self.sessions, &known, &newcomer, hostname)).await?;
        // The check may have taken seconds.
        self.sessions.require_leadership()?;
        let state = self.log.read();
        let heartbeat = self.sessions.heartbeat_period()?;
        let known = state.node(node).cloned().ok_or_else(|| removed(node))?;
        let knows = upgrade::check_node(state.level(), &known.description.hostname, description.level);
        knows.map_err(|e| Status::failed_precondition(e.to_string()))?;
        if !description.generic.is_sound() {
            tracing::warn!(%node, "ignoring the generic resources of the node, because their description is not valid");
            description.generic = GenericResources::default();
        }
        // Heartbeats report the volumes.
        description.volumes.clone_from(&known.description.volumes);
        let tunnel_key = description.tunnel_key;
        description.tunnel_key = tunnel_key.filter(|key| admit::duplicate::may_say_key(&state, node, key));
        // A registration says nothing about the data plane of the node or the load of its tasks.
        let ready = NodeStatus {
            unreached: known.status.unreached.clone(),
            used: known.status.used,
            arrived_at: known.status.arrived_at,
            ..NodeStatus::ready()
        };
        let messages = self.sessions.open(&state, node, run, heartbeat, tunnel_key);
        drop(state);
        self.descriptions.forget(node);
        self.volumes.reports().forget(node);
        self.sessions.announce_registration();
        if known.status != ready || known.description != description {
            let action = Action::NodeSeen {
                node,
                description: Some(Box::new(description)),
                status: ready,
            };
            // Registrations at the same time share one log entry.
            self.task_reports.commit(vec![action]).await?;
        }
        if raft_id != 0 && known.identity.raft_id != Some(raft_id) {
            self.write_raft_id(node, raft_id).await?;
        }
        Ok(messages)
    }

    /// Stores the Raft ID of a manager that has created its Raft log in the cluster state.
    async fn write_raft_id(&self, node: NodeId, raft_id: u64) -> Result<(), Status> {
        for _ in 0..REGISTER_TRIES {
            let admitted = admit::registered(&self.log.read(), node, raft_id)
                .map_err(|e| Status::permission_denied(e.to_string()))?;
            match self.log.propose(admitted.txn).await {
                Ok(_) => return Ok(()),
                Err(ProposeError::Stale(_)) => {}
                Err(error) => return Err(Status::unavailable(error.to_string())),
            }
        }
        Err(Status::unavailable(
            "the state of this node changes too often to register it: try again",
        ))
    }
}

fn removed(node: NodeId) -> Status {
    Status::permission_denied(format!(
        "E_NODE_REMOVED: node {node} is not part of this cluster any more"
    ))
}
