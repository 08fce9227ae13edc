//! Time limits of the agent's sessions with managers: when a session is over, which manager the agent tries next, and
//! how long it waits before each attempt.

use std::time::Duration;

use model::{NodeId, Timestamp};

/// The managers end the session of an agent after this many missed heartbeats.
pub const MISSED_MAX: u32 = 3;

/// Whether a session with a manager is over. `last` is the time when the agent sent the last answered heartbeat, and
/// `period` the time between two heartbeats. After a host was suspended, the agent notices the end of the session
/// before any manager answers, and stops tasks that must not run without a manager. Times are of the clock since the
/// host's start.
pub fn session_over(last: Timestamp, period: Duration, now: Timestamp) -> bool {
    now.since(last) >= period * MISSED_MAX
}

/// Least number of heartbeats within a lease, so that it outlasts a change of the leader.
const LEASE_BEATS: u32 = 6;

/// The time between two heartbeats of this node. `told` is the time that the leader asks for, and `lease` the shortest `stop_after`
/// on this host. Only answered heartbeats renew a lease, and `told` grows with the cluster.
pub fn own_period(told: Duration, lease: Option<Duration>) -> Duration {
    lease.map_or(told, |lease| told.min(lease / LEASE_BEATS))
}

/// Upper bound of the first pause before the agent tries another manager. Each pause is a random time below its bound.
pub const PAUSE_FIRST: Duration = Duration::from_millis(100);
/// Largest upper bound of the pauses before the agent tries another manager. It also applies if the period of
/// heartbeats is unknown.
pub const PAUSE_MAX: Duration = Duration::from_secs(8);
/// Upper bound of the pauses before the agent tries another manager, during the election of a leader. At other times,
/// the bound can always grow to at least this value.
pub const PAUSE_ELECTION: Duration = Duration::from_millis(800);

/// Longest period of heartbeats in a small cluster.
const SMALL_PERIOD: Duration = Duration::from_secs(2);

/// Time limit for the first attempt to connect to a manager.
pub const CONNECT_FIRST: Duration = Duration::from_secs(1);
/// Longest time limit for an attempt to connect to a manager, after several failures.
pub const CONNECT_MAX: Duration = Duration::from_secs(5);

/// The upper bound of the next pause before the agent tries another manager; `pause` is the bound of the last pause.
/// The bound doubles up to half a `period` of heartbeats. The period grows with the number of nodes, so the nodes of a
/// small cluster reconnect quickly, and ten thousand nodes do not reconnect at the same moment.
pub fn next_pause(pause: Duration, electing: bool, period: Option<Duration>) -> Duration {
    let longest = match period {
        _ if electing => PAUSE_ELECTION,
        Some(period) => (period / 2).clamp(PAUSE_ELECTION, PAUSE_MAX),
        None => PAUSE_MAX,
    };
    (pause * 2).min(longest)
}

/// Upper bound of the pause before this node connects to the leader that another manager named. It is zero in a small
/// cluster, and a twentieth of the period of heartbeats in a large one. At most 2,000 nodes per second then reach the leader.
pub fn hint_pause(period: Option<Duration>) -> Duration {
    period.filter(|period| *period > SMALL_PERIOD).unwrap_or_default() / 20
}

/// Upper bound of the pause after the end of a session. All nodes lose a leader at once, and more than about 600 handshakes
/// a second would hold up the election and the first writes.
pub fn first_pause(period: Duration) -> Duration {
    if period > SMALL_PERIOD {
        (period / 6).min(PAUSE_MAX)
    } else {
        PAUSE_FIRST
    }
}

/// The order in which the agent of node `own` tries the managers. A manager on the same host comes first, because it
/// needs no network and knows the leader. The `lost` manager, with which the last session ended, comes last, because
/// its host may be down. The others keep their order, which begins with the likely winner of an election.
pub fn manager_order(managers: &[NodeId], own: NodeId, lost: Option<NodeId>) -> Vec<NodeId> {
    let mut all = managers.to_vec();
    all.sort_by_key(|id| match *id {
        id if Some(id) == lost => 2,
        id if id == own => 0,
        _ => 1,
    });
    all
}

/// Time limit for an attempt to connect to a manager, after `failures` failed attempts in a row. It is short at first,
/// because another manager may answer at once. It grows with each failure, because all managers may be far away. It is
/// longer in a large cluster, where many nodes connect at the same time.
pub fn connect_limit(failures: u32, period: Option<Duration>) -> Duration {
    let least = period.unwrap_or_default() / 2;
    let limit = CONNECT_FIRST.saturating_mul(1 << failures.min(8));
    limit.max(least).min(CONNECT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manager_on_the_same_host_is_first_and_the_lost_one_last() {
        let ids = |ids: &[u128]| ids.iter().map(|id| NodeId(*id)).collect::<Vec<_>>();
        let all = ids(&[1, 2, 3]);
        for (name, own, lost, wanted) in [
            ("a worker", 9, None, [1, 2, 3]),
            ("a worker that lost manager 1", 9, Some(1), [2, 3, 1]),
            ("manager 2", 2, None, [2, 1, 3]),
            ("manager 2 that lost manager 1", 2, Some(1), [2, 3, 1]),
            ("manager 2 that lost itself", 2, Some(2), [1, 3, 2]),
            ("the lost node is not a manager any more", 2, Some(7), [2, 1, 3]),
        ] {
            let got = manager_order(&all, NodeId(own), lost.map(NodeId));
            assert_eq!(got, ids(&wanted), "{name}");
        }
        assert_eq!(manager_order(&[], NodeId(1), None), [], "no manager is known");
    }

    #[test]
    fn only_the_nodes_of_a_large_cluster_spread_their_return() {
        let pauses = [1_500, 30_000, 500_000].map(|ms| first_pause(Duration::from_millis(ms)).as_millis());
        assert_eq!(pauses, [100, 5_000, 8_000]);
    }

    #[test]
    fn the_time_limit_grows_with_failures_and_with_the_cluster() {
        let ms = Duration::from_millis;
        for (failures, period, wanted) in [
            (0, None, 1_000),
            (1, None, 2_000),
            (2, Some(1_500), 4_000),
            (3, None, 5_000),
            (u32::MAX, None, 5_000),
            (0, Some(1_500), 1_000),
            (0, Some(6_000), 3_000),
            (0, Some(100_000), 5_000),
        ] {
            let limit = connect_limit(failures, period.map(ms));
            assert_eq!(limit, ms(wanted), "{failures} {period:?}");
        }
    }

    #[test]
    fn a_lease_gets_six_heartbeats_in_any_cluster() {
        let ms = Duration::from_millis;
        for (told, lease, wanted) in [
            (1_500, Some(10_000), 1_500),
            (100_000, None, 100_000),
            (100_000, Some(12_000), 2_000),
        ] {
            assert_eq!(
                own_period(ms(told), lease.map(ms)),
                ms(wanted),
                "{told} {lease:?}"
            );
        }
    }

    #[test]
    fn small_clusters_follow_a_hint_at_once() {
        let seconds = Duration::from_secs;
        for (period, wanted) in [(None, 0), (Some(2), 0), (Some(20), 1), (Some(100), 5)] {
            assert_eq!(hint_pause(period.map(seconds)), seconds(wanted), "{period:?}");
        }
    }

    #[test]
    fn a_session_ends_with_the_third_missed_heartbeat() {
        let period = Duration::from_secs(5);
        assert!(!session_over(Timestamp(1_000), period, Timestamp(15_999)));
        assert!(session_over(Timestamp(1_000), period, Timestamp(16_000)));
        // This clock cannot go back. If it did, the session would not end.
        assert!(!session_over(Timestamp(1_000), period, Timestamp(0)));
    }

    #[test]
    fn nodes_of_a_small_cluster_try_more_often() {
        let ms = Duration::from_millis;
        for (name, pause, electing, period, wanted) in [
            ("the bound doubles", ms(100), false, None, ms(200)),
            ("the largest bound", ms(6_000), false, None, ms(8_000)),
            ("an election", ms(6_000), true, None, ms(800)),
            ("a few nodes", ms(6_000), false, Some(ms(1_500)), ms(800)),
            ("a thousand nodes", ms(6_000), false, Some(ms(10_000)), ms(5_000)),
            (
                "ten thousand nodes",
                ms(6_000),
                false,
                Some(ms(100_000)),
                ms(8_000),
            ),
            ("a period of zero", ms(6_000), false, Some(ms(0)), ms(800)),
        ] {
            assert_eq!(next_pause(pause, electing, period), wanted, "{name}");
        }
    }
}
