//! The disconnect rule decides what happens to a task whose node loses its connection to the managers. Agents and
//! managers use the same waiting times.

use std::time::Duration;

/// What happens to a task whose node reaches no manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, model_derive::Spec)]
pub enum OnDisconnect {
    /// The task continues to run. The manager creates a replacement as soon as the node counts as down, so the slot may
    /// have two live tasks until the node is back.
    #[default]
    Keep,
    /// The node stops the task after this time without a manager, at least [`STOP_AFTER_MIN`]. The manager waits
    /// [`OnDisconnect::replace_after`] before it creates a replacement, so that the slot never has two live tasks.
    #[spec(name = "stop")]
    StopAfter(#[spec(name = "after")] Duration),
}

/// Shortest time of [`OnDisconnect::StopAfter`]. A node needs about two heartbeats to notice that it is cut off, and
/// with a shorter time a change of the leader would stop tasks.
pub const STOP_AFTER_MIN: Duration = Duration::from_secs(10);
/// Longest time of [`OnDisconnect::StopAfter`].
pub const STOP_AFTER_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// Fixed part of the time in [`OnDisconnect::replace_after`].
const REPLACE_MARGIN: Duration = Duration::from_secs(2);
/// Fixed part of the extra time in which a process can stop, see [`OnDisconnect::grace`]. This is shorter than
/// [`REPLACE_MARGIN`]: the difference is for the kill itself, and for clocks that run at different speeds.
const KILL_MARGIN: Duration = Duration::from_secs(1);

impl OnDisconnect {
    /// Time after the last contact with a node after which the manager may replace the task: zero, or 1.1 T + 2 s for
    /// `StopAfter(T)`. The node must also count as down.
    pub fn replace_after(self) -> Duration {
        match self {
            Self::Keep => Duration::ZERO,
            Self::StopAfter(after) => after + after / 10 + REPLACE_MARGIN,
        }
    }

    /// Whether a node must stop the task after it has reached no manager for the time `away`.
    pub fn stops(self, away: Duration) -> bool {
        match self {
            Self::Keep => false,
            Self::StopAfter(after) => away >= after,
        }
    }

    /// Remaining time between the stop signal and SIGKILL for a task that is stopped after the time `away` without a
    /// manager. `asked` is the time from the task's spec. With `StopAfter(T)`, the kill comes at most 1.05 T + 1 s
    /// after the last contact.
    pub fn grace(self, asked: Duration, away: Duration) -> Duration {
        match self {
            Self::Keep => asked,
            Self::StopAfter(after) => asked.min((after + after / 20 + KILL_MARGIN).saturating_sub(away)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_stops_the_task_before_the_manager_replaces_it() {
        let s = Duration::from_secs;
        // T, the stop grace, and the time without a manager when the node notices it: the kill always comes before the
        // replacement.
        for (after, asked, away) in [
            (10, 10, 10),
            (10, 0, 10),
            (60, 300, 61),
            (10, 10, 45),
            (3600, 600, 3600),
        ] {
            let rule = OnDisconnect::StopAfter(s(after));
            assert!(rule.stops(s(away)), "{after} s");
            let killed = s(away) + rule.grace(s(asked), s(away));
            let late = s(away).saturating_sub(s(after));
            assert!(
                killed + s(1) <= rule.replace_after() + late,
                "{after} s, {asked} s, {away} s"
            );
        }
        assert!(!OnDisconnect::StopAfter(s(10)).stops(Duration::from_millis(9_999)));
        assert_eq!(OnDisconnect::StopAfter(s(20)).replace_after(), s(24));
        // A host that was suspended for a long time kills the task at once.
        assert_eq!(OnDisconnect::StopAfter(s(10)).grace(s(10), s(30)), Duration::ZERO);
        assert_eq!(OnDisconnect::Keep.replace_after(), Duration::ZERO);
        assert!(!OnDisconnect::Keep.stops(s(1_000_000)));
        assert_eq!(OnDisconnect::Keep.grace(s(7), s(9)), s(7));
    }
}
