//! Tells a violation from a slow machine: waits that stretch, and a record of the moments at which the machine stood still.

use std::fmt;
use std::ops::Range;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::violation::Outcome;

/// Time between two attempts, and between two looks at the machine.
pub(crate) const TICK: Duration = Duration::from_millis(250);
/// A thread that wakes so much too late shows a stall. Heartbeats of rswarm may be late by several times as much.
const STALL: Duration = Duration::from_millis(500);
/// A wait fails after no fewer attempts, however long each one takes.
const ATTEMPTS_MIN: u32 = 3;
/// Stalls stretch a wait to at most so many times its length.
const STRETCH_MAX: u32 = 3;

#[derive(Debug)]
pub(crate) struct Patience {
    /// How long the cluster may take for anything, on a machine without stalls.
    pub(crate) limit: Duration,
    /// The ticks that took too long.
    stalls: Mutex<Vec<Range<Instant>>>,
}

impl Patience {
    pub(crate) fn new(limit: Duration) -> Self {
        Self {
            limit,
            stalls: Mutex::default(),
        }
    }

    /// Sleeps for one tick, and notes a stall if that takes too long. Nothing else counts as a stall, so slow work of rswarm is none.
    pub(crate) fn tick(&self) {
        let began = Instant::now();
        std::thread::sleep(TICK);
        if began.elapsed() > TICK + STALL {
            self.stalls.lock().push(began..Instant::now());
        }
    }

    /// Whether the machine has stalled since then. A stall is a fault of all hosts, which no schedule has asked for.
    pub(crate) fn has_stalled_since(&self, moment: Instant) -> bool {
        self.stalls.lock().iter().any(|stall| stall.end > moment)
    }

    /// Whether `span` overlaps a stall since `moment`, or the time `aftermath` after it.
    pub(crate) fn has_stall_near(&self, moment: Instant, span: &Range<Instant>, aftermath: Duration) -> bool {
        self.stalls.lock().iter().any(|stall| {
            stall.end > moment
                && stall.start <= span.end
                && span.start.saturating_duration_since(stall.end) <= aftermath
        })
    }

    /// The factor by which stalls stretch a time that began at this moment.
    pub(crate) fn stretch_since(&self, moment: Instant) -> u32 {
        if self.has_stalled_since(moment) {
            STRETCH_MAX
        } else {
            1
        }
    }

    /// Repeats `attempt` until it succeeds. Returns its last violation when the time is over.
    pub(crate) fn until<T>(&self, attempt: impl FnMut() -> Outcome<T>) -> Outcome<T> {
        self.until_later(Duration::ZERO, attempt)
    }

    /// Like [`Self::until`], for an effect that rswarm delays on purpose.
    pub(crate) fn until_later<T>(
        &self,
        delay: Duration,
        mut attempt: impl FnMut() -> Outcome<T>,
    ) -> Outcome<T> {
        let (began, mut attempts) = (Instant::now(), 0);
        loop {
            let outcome = attempt();
            attempts += 1;
            let limit = delay + self.limit * self.stretch_since(began);
            if outcome.is_ok() || (attempts >= ATTEMPTS_MIN && began.elapsed() > limit) {
                return outcome;
            }
            std::thread::sleep(2 * TICK);
        }
    }
}

/// The played rounds. A round is clean if no stall has weakened its checks.
#[derive(Debug, Clone, Copy, Default)]
pub struct RoundCount {
    pub(crate) clean: usize,
    pub(crate) stalled: usize,
}

impl RoundCount {
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            clean: self.clean + other.clean,
            stalled: self.stalled + other.stalled,
        }
    }

    pub(crate) fn is_mostly_clean(self) -> bool {
        self.clean > self.stalled
    }
}

impl fmt::Display for RoundCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} of {} rounds were clean",
            self.clean,
            self.clean + self.stalled
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_covers_only_its_time_and_its_aftermath() {
        let (patience, zero) = (Patience::new(Duration::from_secs(50)), Instant::now());
        let at = |seconds| zero + Duration::from_secs(seconds);
        patience.stalls.lock().extend([at(10)..at(12), at(100)..at(101)]);
        for row @ (round, began, ended, is_covered) in [
            (0, 8, 9, false),
            (0, 8, 11, true),
            (0, 62, 63, true),
            (0, 63, 64, false),
            (0, 102, 103, true),
            (13, 14, 15, false),
        ] {
            let found = patience.has_stall_near(at(round), &(at(began)..at(ended)), patience.limit);
            assert_eq!(found, is_covered, "{row:?}");
        }
    }

    #[test]
    fn more_than_half_of_the_rounds_of_all_seeds_must_be_clean() {
        let first = RoundCount { clean: 1, stalled: 3 };
        assert_eq!(first.to_string(), "1 of 4 rounds were clean");
        for (clean, stalled, is_enough) in [(4, 1, true), (3, 1, false), (0, 4, false)] {
            let all = first.plus(RoundCount { clean, stalled });
            assert_eq!(all.is_mostly_clean(), is_enough, "{all}");
        }
        assert!(!RoundCount::default().is_mostly_clean());
    }
}
