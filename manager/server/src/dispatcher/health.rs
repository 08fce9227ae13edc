//! Declares a node disconnected or down when its heartbeats are missing.

use std::sync::Arc;
use std::time::Duration;

use manager_core::nodes::node_health::{HeartbeatMonitor, check_pause};
use manager_core::{Action, Txn, upgrade};
use model::Timestamp;
use model::object::Key;
use tokio::sync::watch;

use super::images::ClusterImages;
use super::volumes::ClusterVolumes;
use super::{Sessions, while_leading};
use crate::raft::{Log, ProposeError};

/// Pause before the next attempt to declare nodes down, after the Raft log has refused an attempt.
const RETRY: Duration = Duration::from_secs(1);
/// Interval between two checks whether a quorum of the managers still answers the leader.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Checks the heartbeats of all nodes whenever this manager is the leader. Returns when the Raft log has stopped.
pub(super) async fn run(
    sessions: Arc<Sessions>,
    images: Arc<ClusterImages>,
    volumes: Arc<ClusterVolumes>,
    agent_is_starting: watch::Receiver<bool>,
) {
    // Everything that an earlier leadership heard is too old now.
    let begin = |term| {
        sessions.restart(HeartbeatMonitor::new);
        images.forget_all();
        volumes.forget_all();
        sessions.set_ready(term);
    };
    while_leading(&sessions.log, begin, || {
        lead(&sessions, &volumes, agent_is_starting.clone())
    })
    .await;
}

async fn lead(sessions: &Sessions, volumes: &ClusterVolumes, mut agent_is_starting: watch::Receiver<bool>) {
    let log = &sessions.log;
    // Directly after an election no manager has answered yet. This still belongs to the start of the leadership.
    let mut watch: fn(Timestamp) -> HeartbeatMonitor = HeartbeatMonitor::new;
    loop {
        if log.quorum_is_late() {
            let lost_at = log.now();
            log.wait_for_quorum().await;
            // This manager refused the heartbeats meanwhile, so the silence says nothing about the nodes.
            sessions.resume(watch);
            volumes.note_outage(lost_at);
        }
        if *agent_is_starting.borrow() {
            let _ = agent_is_starting.wait_for(|is_starting| !is_starting).await;
            // The agent of this node registers only now.
            sessions.restart(HeartbeatMonitor::new);
        }
        watch = HeartbeatMonitor::again;
        let next = declare_down(sessions).await;
        tokio::select! {
            () = registration(sessions) => {}
            () = sleep(next) => {}
            () = quorum_is_late(log) => {}
        }
    }
}

/// Waits until a node has registered or was probed, and a little longer. A check reads all nodes, and after an election thousands of them
/// register within seconds.
async fn registration(sessions: &Sessions) {
    sessions.health_changed.notified().await;
    let pause = check_pause(sessions.log.read().node_count());
    tokio::time::sleep(pause.max(CHECK_EVERY)).await;
}

async fn quorum_is_late(log: &Log) {
    while !log.quorum_is_late() {
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

async fn sleep(next: Option<Duration>) {
    match next {
        Some(wait) => tokio::time::sleep(wait).await,
        None => std::future::pending().await,
    }
}

/// Declares the nodes down whose heartbeats are missing for too long. Returns the time until the next check.
async fn declare_down(sessions: &Sessions) -> Option<Duration> {
    let log = &sessions.log;
    let state = log.read();
    if upgrade::is_old(&state) {
        return Some(CHECK_EVERY);
    }
    let configured = state.cluster()?.heartbeat;
    let silences = log.silences();
    let mute = (sessions.nodes().watch).mute(&silences, configured, sessions.uptime());
    let review = (sessions.nodes().watch).review(&state, configured, &mute, sessions.uptime());
    if review.declare.is_empty() {
        return review.look_at.map(|at| at.since(sessions.uptime()));
    }
    let mut actions = Vec::with_capacity(review.declare.len());
    for (node, status) in &review.declare {
        tracing::warn!(%node, "node is {}: {}", status.state.as_str(), status.message);
        actions.push(Action::NodeSeen {
            node: *node,
            description: None,
            status: status.clone(),
        });
    }
    // A node may have registered meanwhile, or have got longer leases.
    let keys = review.declare.iter().map(|(node, _)| Key::Node(*node));
    let expect = keys.map(|key| (key, state.version(key))).collect();
    match log.propose(Txn { expect, actions }).await {
        Ok(_) => {}
        Err(ProposeError::Stale(_)) => return Some(CHECK_EVERY),
        Err(error) => {
            tracing::warn!("cannot declare nodes down: {error}");
            return Some(RETRY);
        }
    }
    let mut nodes = sessions.nodes();
    for (node, _) in &review.declare {
        if nodes.watch.end_silent(*node, sessions.uptime())
            && let Some(session) = nodes.sessions.remove(node)
        {
            session.wake.notify_one();
        }
    }
    Some(Duration::ZERO)
}
