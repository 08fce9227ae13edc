//! The calendar is the date and time that schedules follow.
//!
//! The time of the log never goes back and never jumps, so after one wrong entry it is wrong for days. The calendar is the wall
//! clock of the leader instead, without changes that last only a moment.

use std::time::Duration;

use model::Timestamp;

/// Difference up to which two clocks count as equal.
const TOLERANCE: Duration = Duration::from_secs(1);
/// Time for which the wall clock must keep a new setting before the calendar follows it.
const SETTLE: Duration = Duration::from_secs(5);
/// The beginning of 2025. A wall clock that shows an earlier time was never set.
const EARLIEST: Timestamp = Timestamp(1_735_689_600_000);

fn is_near(one: Timestamp, other: Timestamp) -> bool {
    one.since(other).max(other.since(one)) <= TOLERANCE
}

/// The calendar of one manager. In all functions, `mono` is a monotonic time with any starting point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CalendarClock {
    /// The last reading of the wall clock that was believed, and its monotonic time.
    base: (Timestamp, Timestamp),
    /// The monotonic time since which the wall clock differs.
    differs_since: Option<Timestamp>,
}

impl CalendarClock {
    /// Creates a calendar that begins with the time `wall` of the wall clock.
    pub fn new(wall: Timestamp, mono: Timestamp) -> Self {
        Self {
            base: (wall, mono),
            differs_since: None,
        }
    }

    /// Returns how far the calendar is from the time `log` of the log. The caller asks about once a second, or more often.
    pub fn offset(&mut self, wall: Timestamp, mono: Timestamp, log: Timestamp) -> CalendarOffset {
        let steady = |base: (Timestamp, Timestamp)| base.0 + mono.since(base.1);
        if wall < EARLIEST {
            self.differs_since = None;
        } else if is_near(wall, steady(self.base))
            || mono.since(*self.differs_since.get_or_insert(mono)) >= SETTLE
        {
            *self = Self::new(wall, mono);
        }
        match steady(self.base) {
            calendar if calendar < EARLIEST => CalendarOffset::default(),
            calendar => CalendarOffset::between(log, calendar),
        }
    }
}

/// The calendar minus the time of the log, in milliseconds. It is zero unless a wall clock was wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CalendarOffset(i64);

impl CalendarOffset {
    /// The offset at a moment with these two times.
    pub fn between(log: Timestamp, calendar: Timestamp) -> Self {
        match is_near(log, calendar) {
            true => Self(0),
            false => Self(calendar.0.wrapping_sub(log.0).cast_signed()),
        }
    }

    /// The time of the calendar at the time `log` of the log.
    pub fn calendar(self, log: Timestamp) -> Timestamp {
        Timestamp(log.0.saturating_add_signed(self.0))
    }

    /// The time of the log at which to look again, so as not to miss the time `due` of the calendar. It is after `now` if `due` has
    /// not come.
    pub fn wake(self, now: Timestamp, due: Timestamp) -> Timestamp {
        let wait = due.0.saturating_sub(self.calendar(now).0);
        // While the log approaches the calendar from above, it runs a tenth slower.
        let lost = if self.0 < 0 { wait / 10 } else { 0 };
        now + Duration::from_millis(wait - lost)
    }

    /// Whether the calendar was set between two offsets that are a second apart. All schedules must then be planned again.
    pub fn is_step_from(self, earlier: Self) -> bool {
        Duration::from_millis(self.0.abs_diff(earlier.0)) > 2 * TOLERANCE
    }

    /// A warning for operators if the clocks differ by more than a minute.
    pub fn advice(self) -> Option<String> {
        let minutes = self.0.unsigned_abs() / 60_000;
        let side = if self.0 < 0 { "behind" } else { "ahead of" };
        (minutes > 0).then(|| {
            format!(
                "the clock of this manager is {minutes} min {side} the time in the log of the cluster: check the clocks of all \
                 managers. Schedules follow the clock of the leader. The times in lists follow the log, which makes up 6 min each hour"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = EARLIEST.0 + 100 * HOUR;
    const HOUR: u64 = 3_600_000;

    #[test]
    fn the_calendar_follows_a_wall_clock_that_stays_set() {
        // The wall clock at the start, in the seconds 1 to 3, and later; the calendar after 4 s and after 10 s.
        for (name, walls, wanted) in [
            ("right", [NOW; 3], [NOW; 2]),
            ("wrong for a moment", [NOW, NOW + HOUR, NOW], [NOW; 2]),
            ("ahead at the start", [NOW + HOUR, NOW, NOW], [NOW + HOUR, NOW]),
            ("behind at the start", [NOW - HOUR, NOW, NOW], [NOW - HOUR, NOW]),
            ("reset to 1970", [NOW, 0, 0], [NOW; 2]),
            ("never set, so the log counts", [0; 3], [NOW + 9 * HOUR; 2]),
        ] {
            let mut clock = CalendarClock::new(Timestamp(walls[0]), Timestamp(0));
            let read = |ms: u64| {
                let (wall, log) = (
                    walls[if ms <= 3_000 { 1 } else { 2 }],
                    Timestamp(NOW + 9 * HOUR + ms),
                );
                let offset = clock.offset(Timestamp(wall + ms), Timestamp(ms), log);
                offset.calendar(log).0 - ms
            };
            let seen: Vec<u64> = (1..=10).map(|second| second * 1_000).map(read).collect();
            assert_eq!([seen[3], seen[9]], wanted, "{name}");
        }
    }

    #[test]
    fn a_slow_log_wakes_in_time_and_never_at_once() {
        let now = Timestamp(NOW + HOUR);
        let behind = CalendarOffset::between(now, Timestamp(NOW));
        assert_eq!(
            behind.wake(now, Timestamp(NOW + 10_000)),
            Timestamp(now.0 + 9_000)
        );
        assert_eq!(behind.wake(now, Timestamp(NOW + 1)), Timestamp(now.0 + 1));
        let none = CalendarOffset::between(now, Timestamp(now.0 + 900));
        assert_eq!(
            none.wake(now, Timestamp(now.0 + 10_000)),
            Timestamp(now.0 + 10_000)
        );
        assert!(behind.is_step_from(none) && behind.advice().is_some() && none.advice().is_none());
    }
}
