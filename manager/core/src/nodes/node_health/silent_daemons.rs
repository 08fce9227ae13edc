//! Tells a silent daemon from a dead host, and decides how long the leader waits for the daemon.
//!
//! The leader connects to the port of a node whose heartbeat is late. The kernel of a living host accepts or refuses the
//! connection, whatever the daemon does, and also if the two hosts share no network of containers.

use std::time::Duration;

use model::Timestamp;
use model::object::{Availability, LAST_ROUND_LIMIT, Node, NodeRole, NodeState, NodeStatus};
use model::spec::OnDisconnect;

use crate::state::State;

/// Time for which the leader waits for a silent daemon whose host answers.
pub const DAEMON_PATIENCE: Duration = Duration::from_secs(120);
/// The same for a manager that needs its unlock key after each start, and so waits for a person.
const UNLOCK_PATIENCE: Duration = Duration::from_secs(3600);
/// Longest wait for the answer to a probe.
const PROBE_LIMIT_MAX: Duration = Duration::from_secs(2);
/// Number of failed probes in a row that show a silent host. One may fail because the leader itself stood still.
const FAILURES_MIN: u32 = 2;

/// Time between two rounds of probes. `period` is the time between two heartbeats.
pub fn probe_every(period: Duration) -> Duration {
    period / 3
}

/// Time limit of a probe. Two probes fail before a node has missed three heartbeats, so a dead host costs no extra time.
pub fn probe_limit(period: Duration) -> Duration {
    (period * 2 / 3).min(PROBE_LIMIT_MAX)
}

/// The results of the probes of one host since its last heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct HostProbes {
    answered_at: Option<Timestamp>,
    failures_in_a_row: u32,
}

impl HostProbes {
    pub(super) fn take(&mut self, has_answered: bool, now: Timestamp) {
        if has_answered {
            (self.answered_at, self.failures_in_a_row) = (Some(now), 0);
        } else {
            self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        }
    }

    /// Whether the host answers; `None` if more probes are needed. An answer counts for the time `lasts`.
    pub(super) fn verdict(&self, lasts: Duration, now: Timestamp) -> Option<bool> {
        if self.answered_at.is_some_and(|at| now.since(at) < lasts) {
            return Some(true);
        }
        (self.failures_in_a_row >= FAILURES_MIN).then_some(false)
    }
}

/// The silence after which a node is down, although its host answers. `was_heard` tells whether this leader has had a heartbeat of it.
pub(super) fn patience(state: &State, node: &Node, was_heard: bool) -> Duration {
    // Otherwise the host may have restarted unseen, as after a power cut of all managers, and its tasks with secrets are dead.
    let has_its_tasks = was_heard || !node.status.lease_extension.is_zero();
    let may_be_locked = node.spec.role == NodeRole::Manager
        && state.cluster().is_some_and(|c| !c.security.unlock_key.is_empty());
    if may_be_locked && has_its_tasks && node.spec.availability != Availability::Drain {
        UNLOCK_PATIENCE
    } else {
        DAEMON_PATIENCE
    }
}

/// The status of a node whose heartbeats are missing. `limit` is the result of [`patience`].
pub(super) fn after_silence(
    node: &Node,
    silent: Duration,
    host_answers: bool,
    limit: Duration,
) -> NodeStatus {
    let waits = host_answers && node.status.state != NodeState::Down && silent < limit;
    let seconds = silent.as_secs_f64();
    NodeStatus {
        state: if waits {
            NodeState::Disconnected
        } else {
            NodeState::Down
        },
        message: if host_answers {
            format!("no heartbeat for {seconds:.1} s, but the host answers: start or unlock its daemon")
        } else {
            format!("no heartbeat for {seconds:.1} s")
        },
        silent,
        host_answers,
        lease_extension: node.status.lease_extension,
        shut_down_at: node.status.shut_down_at,
        ..NodeStatus::default()
    }
}

/// The status of a node whose daemon says that it stops. If its host shuts down too, the node is down as soon as three heartbeats are
/// missing.
pub fn after_farewell(state: &State, node: &Node, host_shuts_down: bool) -> NodeStatus {
    let limit = extension_limit(state, node);
    let (message, needed) = if host_shuts_down {
        let last_round = limit.map_or(Duration::ZERO, |_| LAST_ROUND_LIMIT);
        let needed = longest_grace(state, node).saturating_add(last_round);
        ("the host shuts down", needed)
    } else {
        ("the daemon was stopped", DAEMON_PATIENCE)
    };
    let lease_extension = needed.min(limit.unwrap_or(needed)).min(DAEMON_PATIENCE);
    NodeStatus {
        state: NodeState::Disconnected,
        message: message.into(),
        host_answers: !host_shuts_down,
        lease_extension,
        ..node.status.clone()
    }
}

/// The status of a node that has ended all containers in a shutdown; see [`NodeStatus::shut_down_at`] for `at`. `None` if the
/// report is late or early: the node has a session, or its host answers.
pub fn after_shutdown(node: &Node, at: Timestamp) -> Option<NodeStatus> {
    let has_said_farewell = node.status.is_silent() && !node.status.host_answers;
    has_said_farewell.then(|| NodeStatus {
        state: NodeState::Down,
        message: "the host has shut down".into(),
        shut_down_at: Some(at),
        ..node.status.clone()
    })
}

/// The longest stop grace period among the unfinished tasks of a node that have a lease.
fn longest_grace(state: &State, node: &Node) -> Duration {
    let leased = (state.tasks_of_node(node.id))
        .filter(|t| !t.status.state.is_terminal() && t.spec.on_disconnect != OnDisconnect::Keep);
    let periods = leased.map(|t| t.spec.longest_stop());
    periods.max().unwrap_or_default()
}

/// The longest extension of leases that the volumes of a node allow; `None` if none of them fails over. Standbys get no rounds without
/// the daemon, so a failover after this time must still be within `max_loss`, also if the last round was missed.
fn extension_limit(state: &State, node: &Node) -> Option<Duration> {
    let at_home = (state.volumes_kept_by(node.id))
        .filter(|volume| volume.home == Some(node.id) && volume.upkeep.protection.fails_over());
    let standbys = at_home.filter_map(|volume| volume.upkeep.protection.standby);
    let limits = standbys.map(|standby| standby.max_loss.saturating_sub(standby.interval * 2));
    limits.min()
}
