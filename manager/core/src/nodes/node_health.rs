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
    complete: bool,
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

#[cfg(test)]
#[path = "node_health/silent_daemons_tests.rs"]
mod silent_daemons_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::orchestrate::tests::node;
    use crate::txn::{Action, Entry, Txn};
    use model::object::Object;

    const BEAT: Duration = Duration::from_secs(5);
    const NONE: BTreeSet<NodeId> = BTreeSet::new();

    fn at(seconds: f64) -> Timestamp {
        Timestamp(1_000) + Duration::from_secs_f64(seconds)
    }

    fn state(nodes: u128) -> State {
        let nodes = (1..=nodes).map(|id| Object::Node(node(id, &format!("n{id}")).into()));
        State::from_objects(1, nodes)
    }

    fn told(state: &mut State, review: &Review) {
        let seen = |(node, status): &(NodeId, NodeStatus)| Action::NodeSeen {
            node: *node,
            description: None,
            status: status.clone(),
        };
        let entry = Entry {
            index: state.index() + 1,
            now: Timestamp(0),
            txn: Txn {
                expect: Vec::new(),
                actions: review.declare.iter().map(seen).collect(),
            },
        };
        state.apply(&entry).expect("nothing is expected");
    }

    #[test]
    fn a_late_quorum_ends_only_the_sessions_that_it_may_have_affected() {
        for (name, period, late_until, is_kept) in [
            ("the next heartbeat is far away", 50.0, 10.0, true),
            ("a heartbeat may have been refused", 50.0, 45.0, false),
            (
                "the node would be down sooner than one that registers",
                1.5,
                0.5,
                false,
            ),
        ] {
            let mut earlier = HeartbeatMonitor::new(at(0.0));
            earlier.register(NodeId(1), "a".into(), Duration::from_secs_f64(period), at(0.0));
            let mut monitor = HeartbeatMonitor::again(at(late_until));
            monitor.keep_unaffected(&earlier);
            assert_eq!(monitor.is_current(NodeId(1), "a"), is_kept, "{name}");
            let waiting = monitor.unregistered(&state(1), at(late_until));
            assert_eq!(waiting.nodes.is_empty(), is_kept, "{name}");
        }
    }

    #[test]
    fn heartbeats_of_all_nodes_are_a_hundred_a_second_at_most() {
        for (configured, nodes, want) in [
            (5, 0, 5),
            (5, 1, 5),
            (5, 500, 5),
            (5, 501, 6),
            (5, 10_000, 100),
            (1, 200, 2),
        ] {
            let period = heartbeat_for(Duration::from_secs(configured), nodes);
            assert_eq!(
                period.as_secs_f64().ceil(),
                f64::from(want),
                "{configured} s, {nodes} nodes"
            );
            assert!(nodes as f64 / period.as_secs_f64() <= 100.0, "{nodes} nodes");
        }
    }

    #[test]
    fn all_nodes_learn_a_new_key_at_once_if_no_encrypting_node_is_down() {
        let cluster = |state: NodeState, encrypts: bool| {
            let mut away = node(1, "n1");
            away.status.state = state;
            away.description.tunnel_key = encrypts.then_some(model::object::TunnelKey([7; 32]));
            State::from_objects(1, [away, node(2, "n2")].map(|n| Object::Node(n.into())))
        };
        assert!(all_hear(&cluster(NodeState::Ready, true)));
        assert!(!all_hear(&cluster(NodeState::Down, true)));
        assert!(all_hear(&cluster(NodeState::Down, false)));
    }

    #[test]
    fn a_node_is_down_after_missing_three_of_its_heartbeat_periods() {
        let mut state = state(2);
        let mut watch = HeartbeatMonitor::new(at(0.0));
        watch.register(NodeId(1), "a".into(), BEAT, at(0.0));
        watch.register(NodeId(2), "b".into(), 2 * BEAT, at(0.0));
        assert!(watch.beat(&state, NodeId(1), "a", BEAT, at(5.0)));
        let early = watch.review(&state, BEAT, &NONE, at(21.4));
        assert_eq!((early.declare, early.look_at), (vec![], Some(at(21.5))));
        let review = watch.review(&state, BEAT, &NONE, at(21.5));
        assert_eq!(review.declare.len(), 1);
        assert_eq!(review.declare[0].1.silent, Duration::from_millis(16_500));
        assert_eq!(review.look_at, Some(at(33.0)));
        told(&mut state, &review);
        assert!(watch.end_silent(NodeId(1), at(21.5)));
        assert_eq!(watch.review(&state, BEAT, &NONE, at(21.5)).declare, [], "again");
        // The node must register again before its heartbeats count.
        assert!(!watch.beat(&state, NodeId(1), "a", BEAT, at(22.0)));
    }

    #[test]
    fn a_new_leader_places_tasks_when_most_nodes_registered_or_after_a_pause() {
        let mut state = state(6);
        let mut watch = HeartbeatMonitor::new(at(10.0));
        let settles = Some(at(10.0) + SETTLE_MAX);
        let ids = |ids: &[u128]| ids.iter().map(|id| NodeId(*id)).collect::<BTreeSet<_>>();
        let unregistered = |nodes: &[u128], settles_at| UnregisteredNodes {
            nodes: ids(nodes),
            settles_at,
        };
        assert_eq!(
            watch.unregistered(&state, at(10.0)),
            unregistered(&[1, 2, 3, 4, 5, 6], settles)
        );
        for id in 1..=3 {
            watch.register(NodeId(id), "a".into(), BEAT, at(10.1));
        }
        assert_eq!(
            watch.unregistered(&state, at(10.1)),
            unregistered(&[4, 5, 6], settles)
        );
        assert_eq!(
            watch.unregistered(&state, at(13.0)),
            unregistered(&[4, 5, 6], None),
            "after the pause"
        );
        watch.register(NodeId(4), "a".into(), BEAT, at(10.2));
        assert_eq!(
            watch.unregistered(&state, at(10.2)),
            unregistered(&[5, 6], None),
            "most nodes"
        );
        watch.register(NodeId(5), "a".into(), BEAT, at(10.3));
        // The last node is gone forever. It is declared down by an entry in the log.
        let review = watch.review(&state, BEAT, &NONE, at(43.0));
        let lost = review.declare.iter().map(|(id, _)| *id);
        assert!(lost.collect::<Vec<_>>().contains(&NodeId(6)));
        told(&mut state, &review);
        assert_eq!(watch.unregistered(&state, at(43.0)), UnregisteredNodes::default());
        assert!(watch.complete, "the nodes are not counted again");
    }

    #[test]
    fn an_old_session_can_neither_send_heartbeats_nor_report() {
        let state = state(1);
        let mut watch = HeartbeatMonitor::new(at(0.0));
        watch.register(NodeId(1), "a".into(), BEAT, at(0.0));
        watch.register(NodeId(1), "b".into(), BEAT, at(1.0));
        assert!(!watch.beat(&state, NodeId(1), "a", BEAT, at(2.0)) && !watch.is_current(NodeId(1), "a"));
        assert!(watch.beat(&state, NodeId(1), "b", BEAT, at(2.0)) && watch.is_current(NodeId(1), "b"));
        assert!(!watch.is_current(NodeId(2), "b"));
        watch.end(NodeId(1));
        assert!(!watch.is_current(NodeId(1), "b"));
    }

    #[test]
    fn a_new_leader_gives_all_nodes_time_and_declares_many_down_at_once() {
        let mut state = state(300);
        let mut watch = HeartbeatMonitor::new(at(0.0));
        let early = watch.review(&state, BEAT, &NONE, at(32.9));
        assert_eq!((early.declare.len(), early.look_at), (0, Some(at(33.0))));
        let now = at(33.0);
        let first = watch.review(&state, BEAT, &NONE, now);
        assert_eq!((first.declare.len(), first.look_at), (DOWN_BATCH_MAX, Some(now)));
        told(&mut state, &first);
        let second = watch.review(&state, BEAT, &NONE, now);
        assert_eq!(
            (second.declare.len(), second.look_at),
            (300 - DOWN_BATCH_MAX, None)
        );
        told(&mut state, &second);
        assert_eq!(watch.review(&state, BEAT, &NONE, at(9_999.0)), Review::default());
    }

    #[test]
    fn a_node_that_joins_late_in_a_leadership_has_the_full_time_to_register() {
        let mut joined = node(1, "n1");
        joined.status = NodeStatus::default();
        let state = State::from_objects(1, [Object::Node(joined.into())]);
        for (mute, due) in [(NONE, at(1_033.0)), (BTreeSet::from([NodeId(1)]), at(1_015.0))] {
            let mut watch = HeartbeatMonitor::new(at(0.0));
            assert_eq!(watch.review(&state, BEAT, &mute, at(1_000.0)).declare, []);
            let early = watch.review(&state, BEAT, &mute, at(1_010.0));
            assert_eq!((early.declare, early.look_at), (vec![], Some(due)));
            assert_eq!(watch.review(&state, BEAT, &mute, due).declare.len(), 1);
        }
    }

    #[test]
    fn nodes_that_wait_in_line_are_back_long_before_they_count_as_down() {
        for (nodes, seconds) in [(1_000, 5), (5_000, 25), (10_000, 50)] {
            assert_eq!(return_time(nodes).as_secs(), seconds);
            assert!(
                return_time(nodes) * 10 < grace(heartbeat_for(BEAT, nodes)),
                "{nodes}"
            );
        }
    }

    #[test]
    fn a_new_leader_delays_its_calls_only_while_a_crowd_registers() {
        for (name, nodes, arrived, waits) in [
            ("a small cluster", 1_000, &[][..], false),
            ("a large cluster, before the first count", 1_001, &[], true),
            ("a crowd registers", 1_001, &[400], true),
            ("too few for a crowd", 1_001, &[399], false),
            ("the leader was busy", 1_001, &[400, 0], true),
            ("the crowd has passed", 1_001, &[400, 399, 399], false),
            ("no node has noticed the change", 10_000, &[0], false),
        ] {
            assert_eq!(waits_for_crowd(nodes, arrived), waits, "{name}");
        }
    }

    #[test]
    fn an_answer_at_the_start_of_a_leadership_does_not_show_that_a_manager_runs() {
        let watch = HeartbeatMonitor::new(at(100.0));
        for (name, age, is_mute) in [
            ("it has never answered", Duration::MAX, true),
            ("it handed over and stopped", Duration::from_millis(14_900), true),
            (
                "it answered after the first period",
                Duration::from_secs(9),
                false,
            ),
            ("it answers", Duration::ZERO, false),
        ] {
            let mute = watch.mute(&[(NodeId(1), age)], BEAT, at(115.0));
            assert_eq!(mute.contains(&NodeId(1)), is_mute, "{name}");
        }
    }

    #[test]
    fn a_manager_node_without_any_answer_is_declared_down_early() {
        let mut state = state(3);
        let mut watch = HeartbeatMonitor::new(at(0.0));
        let mute = BTreeSet::from([NodeId(1), NodeId(2)]);
        // The agent of node 2 has registered, so node 2 is alive.
        watch.register(NodeId(2), "a".into(), BEAT, at(0.1));
        let early = watch.review(&state, BEAT, &mute, at(14.9));
        assert_eq!((early.declare, early.look_at), (vec![], Some(at(15.0))));
        let review = watch.review(&state, BEAT, &mute, at(15.0));
        assert_eq!(review.declare.len(), 1);
        let (node, status) = &review.declare[0];
        // Only the silence counts that no other leader can have interrupted.
        let silent = Duration::from_secs(15) - STALE_LEADER_MAX;
        assert_eq!((*node, status.silent), (NodeId(1), silent));
        told(&mut state, &review);
        assert_eq!(watch.review(&state, BEAT, &mute, at(15.0)).declare, []);
        // A monitor that started again does not know how long a node was silent before.
        let fresh = self::state(3);
        let mut again = HeartbeatMonitor::again(at(0.0));
        assert_eq!(again.review(&fresh, BEAT, &mute, at(20.0)).declare, []);
        // Node 3 is not a manager, so it has the full time.
        let last = watch.review(&state, BEAT, &mute, at(33.0));
        assert_eq!(last.declare.last().map(|(id, _)| *id), Some(NodeId(3)));
    }

    #[test]
    fn the_silence_that_a_task_waits_for_is_logged_once_and_continued_by_the_next_leader() {
        use model::object::{Task, TaskStatus};
        use model::spec::{OnDisconnect, TaskSpec};
        use model::task_state::TaskState;
        let mut state = state(1);
        let mut status = TaskStatus::new(Timestamp(0));
        status.state = TaskState::Running;
        let task = Task {
            id: model::TaskId(7),
            service: model::ServiceId(8),
            service_name: "web".into(),
            spec: std::sync::Arc::new(TaskSpec {
                on_disconnect: OnDisconnect::StopAfter(Duration::from_secs(50)),
                ..TaskSpec::default()
            }),
            node: Some(NodeId(1)),
            status,
            ..Task::default()
        };
        let objects: Vec<Object> = state.objects().chain([Object::Task(task.into())]).collect();
        state = State::from_objects(1, objects);
        let mut watch = HeartbeatMonitor::new(at(0.0));
        watch.register(NodeId(1), "a".into(), BEAT, at(0.0));
        let down = watch.review(&state, BEAT, &NONE, at(16.5));
        told(&mut state, &down);
        // 1.1 * 50 s + 2 s.
        assert_eq!(
            watch.review(&state, BEAT, &NONE, at(17.0)).look_at,
            Some(at(57.0))
        );
        assert_eq!(watch.review(&state, BEAT, &NONE, at(57.0)).declare.len(), 1);
        // The next leader begins at 20 s and knows of 16.5 s of silence.
        let mut next = HeartbeatMonitor::new(at(20.0));
        assert_eq!(next.review(&state, BEAT, &NONE, at(20.0)).look_at, Some(at(60.5)));
        let review = next.review(&state, BEAT, &NONE, at(60.5));
        assert_eq!(review.declare[0].1.silent, Duration::from_secs(57));
        told(&mut state, &review);
        assert_eq!(
            next.review(&state, BEAT, &NONE, at(60.5)),
            Review::default(),
            "again"
        );
        // A task that waits longer: the leader continues from the silence that it found, not from the one that it
        // wrote.
        let mut objects: Vec<Object> = state.objects().collect();
        for object in &mut objects {
            if let Object::Task(task) = object {
                let spec = &mut std::sync::Arc::make_mut(task).spec;
                std::sync::Arc::make_mut(spec).on_disconnect =
                    OnDisconnect::StopAfter(Duration::from_secs(80));
            }
        }
        let longer = State::from_objects(state.index(), objects);
        let look = next.review(&longer, BEAT, &NONE, at(61.0));
        // 1.1 * 80 s + 2 s, of which 16.5 s were over at 20 s.
        assert_eq!((look.declare, look.look_at), (vec![], Some(at(93.5))));
        let review = next.review(&longer, BEAT, &NONE, at(93.5));
        assert_eq!(review.declare[0].1.silent, Duration::from_secs(90));
        // A leader that never heard of the node counts from the start of its own leadership, and only once.
        let mut objects: Vec<Object> = state.objects().collect();
        for object in &mut objects {
            if let Object::Node(node) = object {
                std::sync::Arc::make_mut(node).status = NodeStatus::ready();
            }
        }
        let mut state = State::from_objects(state.index(), objects);
        let mut deaf = HeartbeatMonitor::new(at(0.0));
        let down = deaf.review(&state, BEAT, &NONE, at(33.0));
        assert_eq!(down.declare[0].1.silent, Duration::from_secs(30));
        told(&mut state, &down);
        let look = deaf.review(&state, BEAT, &NONE, at(33.0));
        assert_eq!(
            (look.declare, look.look_at),
            (vec![], Some(at(60.0))),
            "57 s after 3 s"
        );
        let review = deaf.review(&state, BEAT, &NONE, at(60.0));
        assert_eq!(review.declare[0].1.silent, Duration::from_secs(57));
    }
}
