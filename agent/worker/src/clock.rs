//! The clocks of a host: the wall clock, the time since the host started, and the time of the cluster.

use model::Timestamp;
use rustix::time::{ClockId, clock_gettime};

/// Milliseconds since 1970. The clock jumps when an administrator or NTP sets it.
pub(crate) fn now() -> Timestamp {
    let since = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();
    Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Milliseconds since the host started, suspended time included. Nobody can set this clock.
pub(crate) fn boottime() -> Timestamp {
    let t = clock_gettime(ClockId::Boottime);
    let part = |n: i64| u64::try_from(n).unwrap_or(0);
    Timestamp(part(t.tv_sec) * 1_000 + part(t.tv_nsec) / 1_000_000)
}

/// The time of the cluster: the last one that a manager has sent, and the time since then.
#[derive(Debug, Default)]
pub(crate) struct ClusterTime(parking_lot::Mutex<Option<(Timestamp, Timestamp)>>);

impl ClusterTime {
    pub(crate) fn set(&self, sent: Timestamp) {
        *self.0.lock() = Some((sent, boottime()));
    }

    /// The time of the cluster for a past time of the wall clock; `None` for a future one, which comes from a wrong clock. The two clocks
    /// are compared in whole seconds, so that the next call has the same result.
    pub(crate) fn of_wall(&self, at_ms: u64) -> Option<Timestamp> {
        let (cluster, wall) = (self.now().0, now().0);
        let offset = (cluster.abs_diff(wall) + 500) / 1000 * 1000;
        (at_ms <= wall).then(|| match cluster > wall {
            true => Timestamp(at_ms + offset),
            false => Timestamp(at_ms.saturating_sub(offset)),
        })
    }

    /// The wall clock stands in until a manager has answered.
    pub(crate) fn now(&self) -> Timestamp {
        (self.0.lock()).map_or_else(now, |(sent, heard)| sent + boottime().since(heard))
    }
}
