//! Tells the nodes that the leader has changed, so that they need not wait until a heartbeat fails.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use manager_core::nodes::node_health::{CROWD_LOOK, waits_for_crowd};
use model::NodeId;
use model::object::NodeState;
use proto::dispatch::NewLeaderRequest;
use proto::dispatch::announcements_client::AnnouncementsClient;

use super::{Assignments, Sessions};
use crate::raft::ROUND_TRIP_MAX;

/// Maximum number of nodes that the leader calls at the same time, so that it has time for their registrations.
const CALLS_MAX: usize = 32;
/// Time limit for the call to one node, which takes three round trips with TCP and TLS. A node that misses the call finds the leader
/// by itself.
const CALL_LIMIT: Duration = ROUND_TRIP_MAX.saturating_mul(3);
/// Pause before a new leader that no quorum has confirmed asks again.
const RETRY: Duration = Duration::from_millis(250);

/// Calls the nodes each time this manager becomes the leader, and ends their sessions each time it stops leading. Returns
/// when the Raft log has stopped.
pub(super) async fn run(sessions: Arc<Sessions>, assignments: Arc<Assignments>) {
    let mut role = sessions.log.role();
    while let Ok(now) = role.wait_for(|r| r.leader || r.stopped).await.map(|r| *r)
        && now.leader
    {
        let lead = async {
            announce(&sessions, &assignments, now.term).await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = lead => {}
            _ = role.wait_for(|r| !r.leader || r.term != now.term) => {}
        }
        sessions.end_all();
    }
}

async fn announce(sessions: &Sessions, assignments: &Assignments, term: u64) {
    let log = &sessions.log;
    // A manager that has been replaced already must not call nodes away from the real leader.
    while log.confirm().await.is_err() {
        tokio::time::sleep(RETRY).await;
    }
    sessions.wait_until_ready(term).await;
    let (mut registered, mut arrived) = (0, Vec::new());
    while waits_for_crowd(log.read().node_count(), &arrived) {
        tokio::time::sleep(CROWD_LOOK).await;
        let now = sessions.nodes().sessions.len();
        arrived.push(now.saturating_sub(registered));
        registered = now;
    }
    let nodes: Vec<NodeId> = (log.read().nodes())
        .filter(|node| matches!(node.status.state, NodeState::Ready | NodeState::Disconnected))
        .map(|node| node.id)
        .collect();
    let calls = futures::stream::iter(nodes).for_each_concurrent(CALLS_MAX, |node| async move {
        // A leader that is behind with the nodes that have come calls no further ones.
        assignments.wait_for_arrived().await;
        call(sessions, node).await;
    });
    calls.await;
}

async fn call(sessions: &Sessions, node: NodeId) {
    if sessions.nodes().sessions.contains_key(&node) {
        return;
    }
    let connections = sessions.log.connections();
    let (channel, _open) = connections.separate(node, &connections.address(node, ""));
    let mut client = AnnouncementsClient::new(channel);
    // A node that misses the call finds the leader by itself.
    let _ = tokio::time::timeout(CALL_LIMIT, client.new_leader(NewLeaderRequest {})).await;
}
