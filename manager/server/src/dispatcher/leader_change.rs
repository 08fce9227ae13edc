//! Tells the nodes that the leader has changed, so that they need not wait until a heartbeat fails.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use model::NodeId;
use model::object::NodeState;
use proto::dispatch::NewLeaderRequest;
use proto::dispatch::announcements_client::AnnouncementsClient;

use super::Sessions;

/// Maximum number of nodes that the leader calls at the same time, so that it has time for their registrations.
const CALLS_MAX: usize = 32;
/// Time limit for the call to one node. A node that misses the call finds the leader by itself.
const CALL_LIMIT: Duration = Duration::from_secs(1);
/// The calls wait while at least this many nodes register in each [`CROWD_LOOK`]. Failed heartbeats alone bring half as many.
const CROWD_MIN: usize = 100;
/// Interval in which a new leader counts the nodes that have registered.
const CROWD_LOOK: Duration = Duration::from_millis(500);
/// Pause before a new leader that no quorum has confirmed asks again.
const RETRY: Duration = Duration::from_millis(250);

/// Calls the nodes each time this manager becomes the leader, and ends their sessions each time it stops leading. Returns
/// when the Raft log has stopped.
pub(super) async fn run(sessions: Arc<Sessions>) {
    let mut role = sessions.log.role();
    while let Ok(now) = role.wait_for(|r| r.leader || r.stopped).await.map(|r| *r)
        && now.leader
    {
        let lead = async {
            announce(&sessions, now.term).await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = lead => {}
            _ = role.wait_for(|r| !r.leader || r.term != now.term) => {}
        }
        sessions.end_all();
    }
}

async fn announce(sessions: &Sessions, term: u64) {
    let log = &sessions.log;
    // A manager that has been replaced already must not call nodes away from the real leader.
    while log.confirm().await.is_err() {
        tokio::time::sleep(RETRY).await;
    }
    sessions.wait_until_ready(term).await;
    // Nodes whose connection broke come by themselves. A call would cost each of them one more TLS handshake.
    let mut registered = 0;
    while log.read().node_count() > 10 * CROWD_MIN {
        tokio::time::sleep(CROWD_LOOK).await;
        let now = sessions.nodes().sessions.len();
        if now < std::mem::replace(&mut registered, now) + CROWD_MIN {
            break;
        }
    }
    let nodes: Vec<NodeId> = (log.read().nodes())
        .filter(|node| matches!(node.status.state, NodeState::Ready | NodeState::Disconnected))
        .map(|node| node.id)
        .collect();
    let calls = futures::stream::iter(nodes).for_each_concurrent(CALLS_MAX, |node| call(sessions, node));
    calls.await;
}

async fn call(sessions: &Sessions, node: NodeId) {
    if sessions.nodes().sessions.contains_key(&node) {
        return;
    }
    let connections = sessions.log.connections();
    let (channel, _open) = connections.separate(node, &connections.address(node, ""));
    let mut client = AnnouncementsClient::new(channel);
    // A node of an older release refuses the call.
    let _ = tokio::time::timeout(CALL_LIMIT, client.new_leader(NewLeaderRequest {})).await;
}
