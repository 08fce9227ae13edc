//! Tracks the heartbeats of all nodes for one leader, and decides which nodes are disconnected or down.
//!
//! All times come from a monotonic clock, so a change of the wall clock never makes a node look down. Each leadership
//! has its own [`HeartbeatMonitor`].

mod silent_daemons;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::object::{Node, NodeState, NodeStatus};
use model::{NodeId, Timestamp};

use crate::state::State;
use silent_daemons::{HostProbes, patience};

pub use silent_daemons::{DAEMON_PATIENCE, after_farewell, after_shutdown, probe_every, probe_limit};

/// Number of missed heartbeats after which a node is down.
pub const MISSES: u32 = 3;
/// Minimum time that a new leader gives all nodes to register before it declares silent ones down.
pub const GRACE_MIN: Duration = Duration::from_secs(9);
/// Time that a new leader gives all nodes to register, as a number of heartbeats. With many nodes the heartbeats are
/// slow, and registering takes longer.
pub const GRACE_BEATS: u32 = 6;
/// Number of heartbeats after which a new leader declares a manager node down that neither registered nor answered as a
/// Raft member. An election takes hardly any time, so the previous leader needs as many as any node to restart its daemon.
pub const MUTE_BEATS: u32 = MISSES;
/// Longest time in which an old leader that lost its connection to the others may still accept heartbeats, while there
/// is already a new leader.
pub const STALE_LEADER_MAX: Duration = Duration::from_secs(3);
/// Maximum number of heartbeats per second that all nodes send together.
pub const HEARTBEATS_PER_SECOND: u32 = 100;
/// Interval in which the log records the silence of a disconnected node. The next leader counts on from there.
const RECORD_EVERY: Duration = Duration::from_secs(10);
/// Maximum number of nodes that one log entry declares down. The next entry handles the others.
pub const DOWN_BATCH_MAX: usize = 256;

/// Longest time in which a new leader places no tasks because few nodes have registered. Otherwise, the first
/// registered nodes would get all tasks.
pub const SETTLE_MAX: Duration = Duration::from_secs(3);
/// Interval in which a new leader counts the nodes that have registered. It outlasts the first plan of a large cluster.
pub const CROWD_LOOK: Duration = Duration::from_secs(2);
/// Number of registrations in one [`CROWD_LOOK`] that make a crowd. Failed heartbeats alone bring half as many.
const CROWD_MIN: usize = 400;
/// The leader of a cluster with up to so many nodes calls them at once.
const CALLED_AT_ONCE: usize = 1_000;

/// Whether a new leader waits another [`CROWD_LOOK`] before it calls the nodes. `arrived` has the number of registrations in each look
/// so far. Nodes whose connection broke come by themselves, and a call would cost each of them one more TLS handshake. One poor look
/// does not end a crowd, because the leader may have been busy.
pub fn waits_for_crowd(nodes: usize, arrived: &[usize]) -> bool {
    let recent = arrived.iter().rev().take(2).max();
    nodes > CALLED_AT_ONCE && recent.is_none_or(|arrived| *arrived >= CROWD_MIN)
}

/// Time in which all running nodes register with a new leader and report their images.
pub fn return_time(nodes: usize) -> Duration {
    const LEAST: Duration = Duration::from_secs(5);
    LEAST.max(heartbeat_for(Duration::ZERO, nodes) / 2)
}

/// Pause between two checks of all nodes while they register, so that these checks take the same small share of a CPU in any cluster.
pub fn check_pause(nodes: usize) -> Duration {
    const FOR_EACH: Duration = Duration::from_micros(200);
    FOR_EACH * u32::try_from(nodes).unwrap_or(u32::MAX)
}

/// Time between two heartbeats of a node. It is the configured time, or longer in large clusters, so that all nodes
/// together send at most [`HEARTBEATS_PER_SECOND`].
pub fn heartbeat_for(configured: Duration, nodes: usize) -> Duration {
    let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
    configured.max(Duration::from_secs(1) * nodes / HEARTBEATS_PER_SECOND)
}

/// Time without a heartbeat after which a node is down. Nodes may send each heartbeat up to a tenth of the period late,
/// to spread the load.
pub fn down_after(period: Duration) -> Duration {
    let misses = period * MISSES;
    misses + misses / 10
}

/// Time that a new leader gives all nodes to register before it declares silent ones down.
pub fn grace(period: Duration) -> Duration {
    GRACE_MIN.max(period * GRACE_BEATS)
}

/// Whether all nodes with a tunnel key are ready. Then each of them learns at once about the new key of another node.
pub fn all_hear(state: &State) -> bool {
    let mut encrypting = state.nodes().filter(|n| n.description.tunnel_key.is_some());
    encrypting.all(|n| n.status.state == NodeState::Ready)
}

/// The registration of one node with the present leader.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Registration {
    /// Session of the node; absent after the node was declared down.
    session: Option<String>,
    /// Time when the leader last heard from the node.
    at: Timestamp,
    /// Time between two heartbeats that the leader last told the node.
    period: Duration,
}

/// Nodes that count as Ready but have not registered with the present leader. They may have failed together with the
/// previous leader. So they get no new task until they register or are declared down.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UnregisteredNodes {
    /// Ids of these nodes.
    pub nodes: BTreeSet<NodeId>,
    /// The latest time at which the leader begins to place tasks. It is set while so few nodes have registered that the
    /// leader places none.
    pub settles_at: Option<Timestamp>,
}

/// The registrations and heartbeats of all nodes, as one leader sees them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeartbeatMonitor {
    /// Start of the leadership.
    since: Timestamp,
    heard: BTreeMap<NodeId, Registration>,
    /// Whether every node has registered or is down. From then on, a node can become Ready only by registering with
    /// this leader.
    pub complete: bool,
    /// The probes of the hosts whose heartbeats are late.
    hosts: BTreeMap<NodeId, HostProbes>,
    /// Nodes that this leader declared down without ever hearing from them. Their silence is counted from the start of
    /// the leadership.
    declared: BTreeSet<NodeId>,
    /// Nodes that were down when this leader began, with the silence that the log contained at that time. The leader
    /// adds its own time to this value, and not to values that it wrote itself.
    before: BTreeMap<NodeId, Duration>,
    /// Nodes that had never registered with any leader, with the time at which this leader first saw them.
    joined: BTreeMap<NodeId, Timestamp>,
    /// Whether this monitor began together with the leadership. If so, a node that has not answered since then was
    /// silent before, too.
    first: bool,
}

/// The result of checking which nodes are down.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Review {
    /// Nodes whose new status (down, or silent for longer) must be written to the log: at most [`DOWN_BATCH_MAX`] in
    /// one entry.
    pub declare: Vec<(NodeId, NodeStatus)>,
    /// Time of the next check, unless a node registers earlier; absent if no node can become down.
    pub look_at: Option<Timestamp>,
}

impl HeartbeatMonitor {
    /// Time when the leadership began.
    pub fn since(&self) -> Timestamp {
        self.since
    }

    /// Creates a monitor for a leadership that begins at `now`. No node has registered yet.
    pub fn new(now: Timestamp) -> Self {
        Self {
            since: now,
            heard: BTreeMap::new(),
            complete: false,
            hosts: BTreeMap::new(),
            declared: BTreeSet::new(),
            before: BTreeMap::new(),
            joined: BTreeMap::new(),
            first: true,
        }
    }

    /// Creates a monitor that starts again during a leadership, because the leader could not receive heartbeats for a
    /// while.
    pub fn again(now: Timestamp) -> Self {
        Self {
            first: false,
            ..Self::new(now)
        }
    }

    /// Takes over the sessions that a short time without a quorum did not affect: the node sent no heartbeat that could be
    /// refused, and has as long to live as one that must register again. So a leader that is late because thousands of nodes
    /// register does not make them all begin again.
    pub fn keep_unaffected(&mut self, earlier: &Self) {
        let is_unaffected = |heard: &Registration| {
            heard.session.is_some()
                && self.since.since(heard.at) < heard.period * 3 / 4
                && heard.at + down_after(heard.period) >= self.since + GRACE_MIN
        };
        let kept = earlier.heard.iter().filter(|(_, heard)| is_unaffected(heard));
        self.heard = kept.map(|(node, heard)| (*node, heard.clone())).collect();
    }

    /// The nodes that have not registered with this leader yet. The leader places tasks as soon as more than half of
    /// the nodes have registered, because some nodes may be gone forever.
    pub fn unregistered(&mut self, state: &State, now: Timestamp) -> UnregisteredNodes {
        if self.complete {
            return UnregisteredNodes::default();
        }
        let ready: Vec<NodeId> = (state.nodes())
            .filter(|n| n.status.state == NodeState::Ready)
            .map(|n| n.id)
            .collect();
        let nodes: BTreeSet<NodeId> = (ready.iter().copied())
            .filter(|id| !self.heard.contains_key(id))
            .collect();
        self.complete = nodes.is_empty();
        let few = nodes.len() * 2 >= ready.len() && !nodes.is_empty();
        let until = self.since + SETTLE_MAX;
        UnregisteredNodes {
            nodes,
            settles_at: (few && now < until).then_some(until),
        }
    }

    /// Registers a node with a new session. The earlier session of the node ends.
    pub fn register(&mut self, node: NodeId, session: String, period: Duration, now: Timestamp) {
        let heard = Registration {
            session: Some(session),
            at: now,
            period,
        };
        self.heard.insert(node, heard);
        self.hosts.remove(&node);
    }

    /// Whether a session is the current one of its node. Only the current session may send reports.
    pub fn is_current(&self, node: NodeId, session: &str) -> bool {
        let current = self.heard.get(&node).and_then(|h| h.session.as_deref());
        current == Some(session)
    }

    /// Whether a node has a session, and its next heartbeat is at most half a period late.
    pub fn is_heard(&self, node: NodeId, now: Timestamp) -> bool {
        let in_time = |h: &Registration| h.session.is_some() && now.since(h.at) < h.period * 3 / 2;
        self.heard.get(&node).is_some_and(in_time)
    }

    /// Records a heartbeat of a node; `period` is the new time between its heartbeats.
    ///
    /// Returns false if the node must register again, because its session is not current, or because the log says that
    /// the node is disconnected, down or removed. Then the heartbeat does not count.
    pub fn beat(
        &mut self,
        state: &State,
        node: NodeId,
        session: &str,
        period: Duration,
        now: Timestamp,
    ) -> bool {
        let counts = state.node(node).is_some_and(|n| !n.status.is_silent());
        let heard = self
            .heard
            .get_mut(&node)
            .filter(|h| h.session.as_deref() == Some(session));
        match heard.filter(|_| counts) {
            Some(heard) => {
                heard.at = now;
                heard.period = period;
                self.hosts.remove(&node);
                true
            }
            None => false,
        }
    }

    /// Ends the session of a node, so that the node must register again.
    pub fn end(&mut self, node: NodeId) {
        if let Some(heard) = self.heard.get_mut(&node) {
            heard.session = None;
        }
    }

    /// Ends the session of a node that is declared down, unless the node sent a heartbeat meanwhile. Returns whether
    /// the session ended.
    pub fn end_silent(&mut self, node: NodeId, now: Timestamp) -> bool {
        let silent = |h: &Registration| now.since(h.at) >= down_after(h.period);
        let ends = self
            .heard
            .get(&node)
            .is_some_and(|h| h.session.is_some() && silent(h));
        if ends {
            self.end(node);
        }
        ends
    }

    /// The time for which a node has certainly been silent.
    ///
    /// If the node never registered with this leader, the first seconds do not count, because the previous leader may
    /// still have received heartbeats. If the node was already down, the silence that the log contains is added.
    fn silence(&mut self, node: NodeId, known: &NodeStatus, now: Timestamp) -> Duration {
        match self.heard.get(&node) {
            Some(heard) => now.since(heard.at),
            None if known.is_silent() && !self.declared.contains(&node) => {
                let before = *self.before.entry(node).or_insert(known.silent);
                before.saturating_add(now.since(self.since))
            }
            None => {
                if known.state == NodeState::Unknown {
                    self.joined.entry(node).or_insert(now);
                }
                now.since(self.awaited_since(node) + STALE_LEADER_MAX)
            }
        }
    }

    /// The time since which this leader waits for the registration of a node.
    fn awaited_since(&self, node: NodeId) -> Timestamp {
        self.joined.get(&node).copied().unwrap_or(self.since)
    }

    /// The managers whose Raft member has not answered after the first `period` of this leadership. An earlier answer does
    /// not count, because a leader that hands over answers its successor before it stops. `silences` has the age of each
    /// member's last answer.
    pub fn mute(
        &self,
        silences: &[(NodeId, Duration)],
        period: Duration,
        now: Timestamp,
    ) -> BTreeSet<NodeId> {
        let mute = silences
            .iter()
            .filter(|(_, age)| now - *age <= self.since + period);
        mute.map(|(node, _)| *node).collect()
    }

    /// The nodes whose hosts the leader must probe now, with their addresses. It asks every [`probe_every`], and passes each
    /// result to [`Self::probed`].
    pub fn hosts_to_probe(
        &mut self,
        state: &State,
        period: Duration,
        now: Timestamp,
    ) -> Vec<(NodeId, String)> {
        let is_late = |node: &Node| match self.heard.get(&node.id) {
            _ if node.status.is_silent() => node.status.host_answers,
            Some(heard) => now.since(heard.at) >= heard.period * 6 / 5,
            None => now.since(self.since) >= period * 2 / 3,
        };
        let late: Vec<_> = state.nodes().filter(|node| is_late(node)).collect();
        if late.is_empty() {
            return Vec::new();
        }
        // A host that was installed again answers in the place of its former node.
        let in_time = (state.nodes())
            .filter(|n| self.heard.contains_key(&n.id) && !n.status.is_silent() && !is_late(n));
        let taken: BTreeSet<&str> = in_time.map(|n| n.description.address.as_str()).collect();
        let mut asked = Vec::new();
        for node in late {
            let address = &node.description.address;
            if !address.is_empty() && taken.contains(address.as_str()) {
                self.probed(node.id, false, now);
            } else {
                asked.push((node.id, address.clone()));
            }
        }
        asked
    }

    /// Whether results of probes may change the state of a node.
    pub fn has_probes(&self) -> bool {
        !self.hosts.is_empty()
    }

    /// Records whether the host of a node has answered a probe.
    pub fn probed(&mut self, node: NodeId, has_answered: bool, now: Timestamp) {
        // A heartbeat has overtaken the probe.
        let is_in_time = |h: &Registration| h.session.is_some() && now.since(h.at) < h.period;
        if !self.heard.get(&node).is_some_and(is_in_time) {
            self.hosts.entry(node).or_default().take(has_answered, now);
        }
    }

    /// Checks which nodes are disconnected or down. `configured` is the time between two heartbeats in the settings of the cluster.
    /// `mute` is the result of [`Self::mute`].
    ///
    /// After the result is written to the log, the next check finds nothing new.
    pub fn review(
        &mut self,
        state: &State,
        configured: Duration,
        mute: &BTreeSet<NodeId>,
        now: Timestamp,
    ) -> Review {
        self.heard.retain(|id, _| state.node(*id).is_some());
        self.declared.retain(|id| state.node(*id).is_some());
        self.before.retain(|id, _| state.node(*id).is_some());
        self.joined.retain(|id, _| state.node(*id).is_some());
        let is_open = |n: &Node| !n.status.is_silent() || n.status.host_answers;
        (self.hosts).retain(|id, _| state.node(*id).is_some_and(|n| is_open(n)));
        let period = heartbeat_for(configured, state.node_count());
        let mut review = Review::default();
        for node in state.nodes() {
            let silent = self.silence(node.id, &node.status, now);
            let known = &node.status;
            let mut due = self.next_due(state, node, period);
            let lost_with_its_log = self.first
                && !known.is_silent()
                && mute.contains(&node.id)
                && !self.heard.contains_key(&node.id);
            if lost_with_its_log {
                // The first seconds count too, because no other manager received an answer either.
                let left = (self.awaited_since(node.id) + period * MUTE_BEATS).since(now);
                due = due.map(|due| due.min(silent.saturating_add(left)));
            }
            let host_answers = self.host_answers(node, period, now);
            let has_lost_its_host = known.host_answers && host_answers == Some(false);
            if !has_lost_its_host && due.is_none_or(|due| silent < due) {
                let at = due.map(|due| now + (due - silent));
                review.look_at = review.look_at.into_iter().chain(at).min();
                continue;
            }
            // The next result of a probe causes another check.
            let Some(host_answers) = host_answers else {
                continue;
            };
            if review.declare.len() == DOWN_BATCH_MAX {
                review.look_at = Some(now);
                continue;
            }
            if !known.is_silent() && !self.heard.contains_key(&node.id) {
                self.declared.insert(node.id);
            }
            let limit = patience(state, node, self.heard.contains_key(&node.id));
            let status = silent_daemons::after_silence(node, silent, host_answers, limit);
            review.declare.push((node.id, status));
        }
        review
    }

    /// Whether the host of a node has answered ever since its last heartbeat; `None` while the probes do not tell.
    fn host_answers(&self, node: &Node, period: Duration, now: Timestamp) -> Option<bool> {
        let known = &node.status;
        // A host that was silent may have restarted, so its later answers say nothing about its containers.
        if known.is_silent() && !known.host_answers {
            return Some(false);
        }
        let probes = self.hosts.get(&node.id);
        let found = probes.and_then(|probes| probes.verdict(down_after(period), now));
        if !known.is_silent() {
            return found;
        }
        // The host had answered, so it gets as much time as any node.
        let since = self.heard.get(&node.id).map_or(self.since, |heard| heard.at);
        Some(found != Some(false) || now.since(since) < down_after(period))
    }

    /// The silence at which the status of the node must be written to the log again: when its heartbeats are missing, while
    /// the leader waits for its daemon, and when its silence exceeds the waiting time of one of its tasks.
    fn next_due(&self, state: &State, node: &Node, period: Duration) -> Option<Duration> {
        let known = &node.status;
        if !known.is_silent() {
            return Some(match self.heard.get(&node.id) {
                Some(heard) => down_after(heard.period),
                None => grace(period),
            });
        }
        let of_node = (known.state == NodeState::Disconnected).then(|| {
            if known.is_away() && known.host_answers {
                patience(state, node, self.heard.contains_key(&node.id)).min(known.silent + RECORD_EVERY)
            } else {
                down_after(period)
            }
        });
        (state.tasks_of_node(node.id))
            .filter(|t| !t.status.state.is_terminal())
            .map(|t| known.replace_after(t.spec.on_disconnect))
            .filter(|after| *after > known.silent)
            .chain(of_node)
            .min()
    }
}
