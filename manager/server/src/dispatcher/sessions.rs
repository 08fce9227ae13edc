//! Sessions of the agents, and the heartbeats of the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use manager_core::State;
use manager_core::nodes::node_health::{HeartbeatMonitor, UnregisteredNodes, heartbeat_for};
use manager_core::volumes::replication;
use model::ids::IdSource;
use model::object::TunnelKey;
use model::volume_duty::VolumeDuty;
use model::{NodeId, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use proto::dispatch as wire;
use proto::status;
use tokio::sync::{Notify, mpsc, watch};
use tonic::Status;

use super::cluster_info::{ClusterInfo, NodeInfo, must_register_again, session_message};
use super::node_stream::{self, NodeSender, NodeStream};
use crate::membership::NOT_IN_CLUSTER;
use crate::raft::{Log, RaftRole};
use crate::random::RandomIds;

/// Maximum number of session messages that wait for a slow agent.
const MESSAGES_QUEUED: usize = 4;
/// Maximum time that a registering node waits until a newly elected leader is ready.
const READY_LIMIT: Duration = Duration::from_secs(1);
/// Maximum time that a registering node waits for the end of an election. Most elections take less time.
const ELECTION_LIMIT: Duration = Duration::from_secs(3);
/// Interval between two checks whether a silent leader answers again.
const LEADER_CHECK_EVERY: Duration = Duration::from_millis(250);

/// The sessions of all nodes.
pub(crate) struct Sessions {
    pub(super) log: Arc<Log>,
    nodes: Mutex<Nodes>,
    pub(super) cluster_info: Mutex<Arc<ClusterInfo>>,
    /// Notified when a node registers, because that changes the time of the next health check.
    pub(super) health_changed: Notify,
    /// Changes when a node registers, and when all sessions end.
    registrations: watch::Sender<()>,
    /// The newest Raft term in which this manager is ready to lead, because it has removed the sessions of earlier
    /// terms.
    ready: watch::Sender<u64>,
    began: Instant,
}

/// Heartbeats and sessions of the nodes, as this leader knows them.
pub(super) struct Nodes {
    /// Time of the last heartbeat of each node. Times are measured since `Sessions::began`, because the wall clock can
    /// be changed.
    pub(super) watch: HeartbeatMonitor,
    pub(super) sessions: BTreeMap<NodeId, NodeSession>,
    /// Index of a cluster state, and data about the cluster, with which all sessions are up to date.
    informed: Option<(u64, Arc<ClusterInfo>)>,
}

/// The session of one registered node.
pub(super) struct NodeSession {
    id: String,
    /// Stands for the start of the daemon that has registered.
    run: u64,
    /// Number of heartbeats in this session.
    heartbeats: u64,
    /// Notified when the assignments of the node may have changed, and when the session ends.
    pub(super) wake: Arc<Notify>,
    /// Sends session messages to the agent, and keeps the stream open.
    pub(super) messages: NodeSender<wire::SessionMessage>,
    /// The newest data about the cluster that was sent to the agent.
    pub(super) sent: NodeInfo,
    /// The duties for volumes that were sent to the agent.
    duties: Vec<VolumeDuty>,
    /// Tunnel key that the agent reported. It is written to the cluster state as soon as no other node has it.
    pub(super) tunnel_key: Option<TunnelKey>,
    /// Whether the node must stop all its tasks, because the cluster is being removed.
    leaving: bool,
}

impl Sessions {
    pub(super) fn current_cluster_info(&self) -> Arc<ClusterInfo> {
        let fresh = ClusterInfo::new(&self.log);
        let mut known = self.cluster_info.lock();
        if **known != fresh {
            *known = Arc::new(fresh);
        }
        known.clone()
    }

    /// Sends each node the data about the cluster that has changed. A node whose queue is full gets the data with a
    /// later call.
    ///
    /// Ends the session of a node that must register again, so that the agent learns this before its next heartbeat.
    pub(crate) fn send_cluster_info(&self) {
        let info = self.current_cluster_info();
        let (state, now) = (self.log.read(), self.log.now());
        let heartbeat = self.heartbeat_period().unwrap_or_default();
        let mut nodes = self.nodes();
        let Nodes {
            watch,
            sessions,
            informed,
        } = &mut *nodes;
        let newest = (state.index(), info.clone());
        if informed.replace(newest.clone()) == Some(newest) {
            return;
        }
        sessions.retain(|node, session| {
            let is_valid = !must_register_again(&state, *node, session.tunnel_key.as_ref());
            if !is_valid {
                watch.end(*node);
                session.wake.notify_one();
            }
            is_valid
        });
        for (node, session) in sessions {
            let info = NodeInfo::new(&state, *node, &info);
            if session.sent == info {
                continue;
            }
            match session
                .messages
                .try_send(Ok(Box::new(session_message(&info, heartbeat, now))))
            {
                Ok(()) => session.sent = info,
                Err(_) => *informed = None,
            }
        }
    }

    /// Sends a node its duties for volumes if they have changed. Returns false if its queue is full.
    pub(super) fn send_duties(&self, node: NodeId) -> bool {
        let heartbeat = self.heartbeat_period().unwrap_or_default();
        let mut nodes = self.nodes();
        let Some(session) = nodes.sessions.get_mut(&node) else {
            return true;
        };
        let duties = replication::assignments(&self.log.read(), node);
        if duties == session.duties {
            return true;
        }
        match session.messages.try_reserve() {
            Ok(room) => room.send(Ok(Box::new(wire::SessionMessage {
                volume_duties: Some(all_duties(&duties)),
                ..session_message(&session.sent, heartbeat, self.log.now())
            }))),
            Err(mpsc::error::TrySendError::Full(())) => return false,
            // The next session begins with all duties.
            Err(mpsc::error::TrySendError::Closed(())) => {}
        }
        session.duties = duties;
        true
    }

    pub(super) fn new(log: Arc<Log>) -> Self {
        Self {
            log,
            nodes: Mutex::new(Nodes {
                watch: HeartbeatMonitor::new(Timestamp::default()),
                sessions: BTreeMap::new(),
                informed: None,
            }),
            cluster_info: Mutex::default(),
            health_changed: Notify::new(),
            registrations: watch::Sender::new(()),
            ready: watch::Sender::new(0),
            began: Instant::now(),
        }
    }

    pub(super) fn nodes(&self) -> MutexGuard<'_, Nodes> {
        self.nodes.lock()
    }

    /// Returns the time since this object was created. Changes of the wall clock do not affect this time.
    pub(crate) fn uptime(&self) -> Timestamp {
        Timestamp::default() + self.began.elapsed()
    }

    /// Returns the interval between two heartbeats of a node.
    pub(super) fn heartbeat_period(&self) -> Result<Duration, Status> {
        let state = self.log.read();
        let cluster = state.cluster();
        let cluster = cluster.ok_or_else(|| Status::failed_precondition(NOT_IN_CLUSTER))?;
        Ok(heartbeat_for(cluster.heartbeat, state.node_count()))
    }

    /// Returns an error if this manager is not the leader, or not ready to lead.
    pub(super) fn require_leadership(&self) -> Result<(), Status> {
        let role = *self.log.role().borrow();
        // A leader that hears no quorum may have been replaced already.
        if role.leader && *self.ready.borrow() == role.term && !self.log.quorum_is_late() {
            return Ok(());
        }
        Err(status::not_leader(
            "this manager does not lead the cluster",
            self.log.leader(),
        ))
    }

    /// Waits for the end of an election, so that thousands of nodes do not repeat their registration until there is a
    /// new leader. Returns an error if another manager is the leader then.
    pub(super) async fn wait_for_leadership(&self) -> Result<(), Status> {
        let mut role = *self.log.role().borrow();
        // A manager that has just joined knows no members yet and takes part in no election.
        let is_member = || !self.log.members().is_empty();
        if !role.leader && is_member() && (role.leader_id.is_none() || self.log.leader_is_silent().await) {
            role = self.next_leader(role).await;
        }
        if role.leader {
            let ready = async {
                self.wait_until_ready(role.term).await;
                // Directly after the election no manager has answered the new leader yet.
                self.log.wait_for_quorum().await;
            };
            // After the time limit the next line refuses the node, and the node tries again.
            let _ = tokio::time::timeout(READY_LIMIT, ready).await;
        }
        self.require_leadership()?;
        // A leader that has been replaced must not send outdated information.
        let newest = self.log.confirm().await;
        newest.map_err(|e| status::may_retry(Status::unavailable(e.to_string())))?;
        Ok(())
    }

    /// Waits, at most [`ELECTION_LIMIT`], until there is another leader than in `before`, or until the silent leader
    /// answers again. Returns the role of this manager at that time.
    async fn next_leader(&self, before: RaftRole) -> RaftRole {
        let (mut roles, own) = (self.log.role(), self.log.raft_id());
        let began = Instant::now();
        while began.elapsed() < ELECTION_LIMIT {
            let is_new = |now: &RaftRole, id: u64| {
                id != own && (Some(id) != before.leader_id || now.term > before.term)
            };
            let elected = roles.wait_for(|now| now.leader || now.leader_id.is_some_and(|id| is_new(now, id)));
            match tokio::time::timeout(LEADER_CHECK_EVERY, elected).await {
                Ok(Ok(now)) => return *now,
                Ok(Err(_)) => break, // The log was closed.
                Err(_) => {}
            }
            let now = *roles.borrow();
            if now.leader_id.is_some() && !self.log.leader_is_silent().await {
                return now;
            }
        }
        *roles.borrow()
    }

    /// Starts a session of a node, and returns the stream of its messages. An older session of the node ends.
    ///
    /// The caller must call [`Self::announce_registration`] afterwards.
    pub(super) fn open(
        &self,
        state: &State,
        node: NodeId,
        run: u64,
        heartbeat: Duration,
        tunnel_key: Option<TunnelKey>,
    ) -> NodeStream<wire::SessionMessage> {
        let id = format!("{:032x}", RandomIds.next_id());
        let (messages, stream) = node_stream::queue(MESSAGES_QUEUED);
        let cluster = self.current_cluster_info();
        let info = NodeInfo::new(state, node, &cluster);
        let mut nodes = self.nodes();
        // The state is read under the lock, so that `send_duties` finds this session for each later change.
        let duties = replication::assignments(&self.log.read(), node);
        let first = wire::SessionMessage {
            session: id.clone(),
            volume_duties: (!duties.is_empty()).then(|| all_duties(&duties)),
            ..session_message(&info, heartbeat, self.log.now())
        };
        // The channel is new and has room.
        let _ = messages.try_send(Ok(Box::new(first)));
        nodes.informed.take_if(|known| *known != (state.index(), cluster));
        nodes.watch.register(node, id.clone(), heartbeat, self.uptime());
        let session = NodeSession {
            id,
            run,
            heartbeats: 0,
            wake: Arc::new(Notify::new()),
            messages,
            sent: info,
            duties,
            tunnel_key,
            leaving: false,
        };
        if let Some(old) = nodes.sessions.insert(node, session) {
            old.wake.notify_one();
        }
        stream
    }

    /// Tells the health check and the control loop of the leader that a node has registered.
    pub(super) fn announce_registration(&self) {
        self.health_changed.notify_one();
        self.registrations.send_replace(());
    }

    /// Waits until this manager is ready to lead in the Raft term `term`.
    pub(crate) async fn wait_until_ready(&self, term: u64) {
        // The sender lives as long as `self`, so this does not fail.
        let _ = self.ready.subscribe().wait_for(|ready| *ready >= term).await;
    }

    /// Returns the nodes that have not registered with this leader yet.
    pub(crate) fn unregistered(&self) -> UnregisteredNodes {
        let state = self.log.read();
        self.nodes().watch.unregistered(&state, self.uptime())
    }

    /// Returns a watch channel that changes when the result of [`Self::unregistered`] may have changed.
    pub(crate) fn registrations(&self) -> watch::Receiver<()> {
        self.registrations.subscribe()
    }

    /// Handles a heartbeat of a node, and returns the time until its next heartbeat.
    pub(crate) fn heartbeat(&self, node: NodeId, session: &str) -> Result<Duration, Status> {
        self.require_leadership()?;
        let period = self.heartbeat_period()?;
        let (state, now) = (self.log.read(), self.uptime());
        let mut nodes = self.nodes();
        let is_current = nodes.watch.beat(&state, node, session, period, now);
        if let Some(current) = nodes.sessions.get_mut(&node).filter(|_| is_current) {
            current.heartbeats += 1;
        }
        is_current.then_some(period).ok_or_else(session_ended)
    }

    /// Returns the run of the daemon and the number of heartbeats in the session of a node, while its agent is connected.
    pub(crate) fn connected(&self, node: NodeId) -> Option<(u64, u64)> {
        let nodes = self.nodes();
        let session = nodes.sessions.get(&node).filter(|s| !s.messages.is_closed())?;
        Some((session.run, session.heartbeats))
    }

    /// Returns an error if `session` is not the current session of the node.
    pub(crate) fn check(&self, node: NodeId, session: &str) -> Result<(), Status> {
        self.wake_notification(node, session).map(drop)
    }

    /// Returns the notification for changed assignments of a node. The errors are the same as for [`Self::check`].
    pub(super) fn wake_notification(&self, node: NodeId, session: &str) -> Result<Arc<Notify>, Status> {
        self.require_leadership()?;
        let nodes = self.nodes();
        let is_current = nodes.watch.is_current(node, session);
        let found = nodes.sessions.get(&node).filter(|_| is_current);
        Ok(found.ok_or_else(session_ended)?.wake.clone())
    }

    /// Whether the node was told to stop all its tasks. None if the session has ended.
    pub(super) fn is_leaving(&self, node: NodeId, session: &str) -> Option<bool> {
        let nodes = self.nodes();
        let current = nodes.sessions.get(&node).filter(|s| s.id == session);
        current.map(|s| s.leaving)
    }

    /// Marks all sessions as leaving: the nodes get empty assignments, and so stop all their tasks.
    pub(super) fn leave_all(&self) {
        for session in self.nodes().sessions.values_mut() {
            session.leaving = true;
            session.wake.notify_one();
        }
    }

    /// Returns the nodes that have a session and need not stop all their tasks.
    pub(super) fn active_nodes(&self) -> BTreeSet<NodeId> {
        let nodes = self.nodes();
        let active = nodes.sessions.iter().filter(|(_, s)| !s.leaving);
        active.map(|(id, _)| *id).collect()
    }

    /// Whether a node is one of [`Self::active_nodes`].
    pub(super) fn is_active(&self, node: NodeId) -> bool {
        self.nodes().sessions.get(&node).is_some_and(|s| !s.leaving)
    }

    /// Wakes the assignment streams of some nodes.
    pub(super) fn wake(&self, those: &BTreeSet<NodeId>) {
        if those.is_empty() {
            return;
        }
        let nodes = self.nodes();
        let sessions = those.iter().filter_map(|node| nodes.sessions.get(node));
        sessions.for_each(|s| s.wake.notify_one());
    }

    /// Wakes the assignment streams of all nodes.
    pub(super) fn wake_all(&self) {
        self.nodes().sessions.values().for_each(|s| s.wake.notify_one());
    }

    /// Ends all sessions.
    pub(crate) fn end_all(&self) {
        let mut nodes = self.nodes();
        for (node, session) in std::mem::take(&mut nodes.sessions) {
            nodes.watch.end(node);
            session.wake.notify_one();
        }
    }

    /// Ends all sessions, and starts a new heartbeat monitor.
    pub(super) fn restart(&self, watch: impl FnOnce(Timestamp) -> HeartbeatMonitor) {
        self.end_all();
        self.nodes().watch = watch(self.uptime());
        self.registrations.send_replace(());
    }

    /// Starts a new heartbeat monitor after a time without a quorum, and ends the sessions that this time may have affected.
    pub(super) fn resume(&self, watch: impl FnOnce(Timestamp) -> HeartbeatMonitor) {
        let mut watch = watch(self.uptime());
        let mut nodes = self.nodes();
        watch.keep_unaffected(&nodes.watch);
        nodes.sessions.retain(|node, session| {
            let is_kept = watch.is_current(*node, &session.id);
            if !is_kept {
                session.wake.notify_one();
            }
            is_kept
        });
        nodes.watch = watch;
        drop(nodes);
        self.registrations.send_replace(());
    }

    /// Marks this manager as ready to lead in the Raft term `term`, because it has removed the data of earlier terms.
    pub(super) fn set_ready(&self, term: u64) {
        self.ready.send_replace(term);
    }
}

fn all_duties(duties: &[VolumeDuty]) -> wire::VolumeDuties {
    wire::VolumeDuties {
        duties: duties.iter().map(Into::into).collect(),
    }
}

pub(super) fn session_ended() -> Status {
    Status::failed_precondition("this session of the node has ended: register again")
}
