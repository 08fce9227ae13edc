//! Decides how many workers serve the connections with many short requests, and which worker serves one of them.
//!
//! A busy worker finds several requests each time that it wakes up, so few workers need less CPU time than many.

use std::time::Duration;

/// A worker that uses this percentage of a CPU is overloaded.
const FULL_PERCENT: usize = 90;
/// Gathering plans this percentage of a CPU for each worker. The gap to [`FULL_PERCENT`] keeps a steady load in its place.
const PLANNED_PERCENT: usize = 75;
/// A worker whose timer is this late is overloaded, also if other programs have taken its CPU.
const MAX_LAG: Duration = Duration::from_millis(20);
/// The time for which fewer workers must have been enough. An older sample belongs to a worker that rests.
const CALM: Duration = Duration::from_secs(1);
/// A connection leaves its home after this many short requests in a row. Fewer would not repay the move.
const MIN_RUN: u32 = 32;
/// The most bytes in the answer to a short request.
const MAX_SHORT: u64 = 64 * 1024;

/// The load of one worker since its previous sample.
#[derive(Debug, Clone, Copy, Default)]
pub struct WorkerSample {
    /// The time of the sample.
    pub at: Duration,
    /// The used part of one CPU.
    pub percent: usize,
    /// The delay of the worker's timer.
    pub lag: Duration,
}

impl WorkerSample {
    fn is_overloaded(&self) -> bool {
        self.percent >= FULL_PERCENT || self.lag >= MAX_LAG
    }
}

/// The latest load of all workers.
#[derive(Debug)]
pub struct WorkerSpread {
    samples: Vec<WorkerSample>,
    width: usize,
    /// The last time at which fewer workers were not enough.
    needed_at: Duration,
}

impl WorkerSpread {
    /// Returns the state of idle workers.
    pub fn new(workers: usize) -> Self {
        Self {
            samples: vec![WorkerSample::default(); workers],
            width: 1,
            needed_at: Duration::ZERO,
        }
    }

    /// Takes a sample, and returns the width: the number of workers on which connections gather.
    pub fn report(&mut self, worker: usize, sample: WorkerSample) -> usize {
        let previous = std::mem::replace(&mut self.samples[worker], sample);
        let is_fresh = |other: &&WorkerSample| sample.at < other.at + CALM;
        let total: usize = self
            .samples
            .iter()
            .filter(is_fresh)
            .map(|fresh| fresh.percent)
            .sum();
        let enough = total.div_ceil(PLANNED_PERCENT).max(1);
        if sample.is_overloaded() && previous.is_overloaded() {
            (self.width, self.needed_at) = (self.samples.len(), sample.at);
        } else if enough >= self.width {
            self.needed_at = sample.at;
        } else if sample.at >= self.needed_at + CALM {
            (self.width, self.needed_at) = (self.width - 1, sample.at);
        }
        self.width
    }
}

/// The facts that choose the worker of a connection.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionSeat {
    home: usize,
    random: usize,
    short_run: u32,
}

impl ConnectionSeat {
    /// Describes a new connection of the worker `home`.
    pub fn new(home: usize, random: u32) -> Self {
        Self {
            home,
            random: random as usize,
            short_run: 0,
        }
    }

    /// Counts an answer of this size.
    #[must_use]
    pub fn after_answer(self, bytes: u64) -> Self {
        let short_run = if bytes <= MAX_SHORT {
            self.short_run.saturating_add(1)
        } else {
            0
        };
        Self { short_run, ..self }
    }

    /// Returns the worker for the next request. `width` is at least 1.
    pub fn worker(self, width: usize) -> usize {
        if self.home < width || self.short_run < MIN_RUN {
            self.home
        } else {
            self.random % width
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_spreads_at_once_and_gathers_slowly() {
        let (mut spread, mut at) = (WorkerSpread::new(4), Duration::ZERO);
        for (case, ticks, percents, lag, wanted) in [
            ("one worker carries it", 50, &[85][..], 0, 1),
            ("a single peak", 1, &[100], 0, 1),
            ("a full CPU", 1, &[95], 0, 4),
            ("all are needed", 50, &[60; 4], 0, 4),
            ("a short pause", 5, &[0; 4], 0, 4),
            ("two are enough", 50, &[30; 4], 0, 2),
            ("the others rest", 50, &[30], 0, 1),
            ("a lagging loop", 2, &[30], 20, 4),
            ("one heavy connection", 50, &[100], 0, 4),
        ] {
            for _ in 0..ticks {
                at += Duration::from_millis(100);
                let lag = Duration::from_millis(lag);
                for (worker, &percent) in percents.iter().enumerate() {
                    spread.report(worker, WorkerSample { at, percent, lag });
                }
            }
            assert_eq!(spread.width, wanted, "{case}");
        }
    }

    #[test]
    fn only_a_run_of_short_requests_leaves_its_home() {
        let early = (1..MIN_RUN).fold(ConnectionSeat::new(3, 5), |seat, _| seat.after_answer(0));
        assert_eq!(early.worker(1), 3);
        let seat = early.after_answer(MAX_SHORT);
        assert_eq!([1, 2, 3, 4].map(|width| seat.worker(width)), [0, 1, 2, 3]);
        assert_eq!(seat.after_answer(MAX_SHORT + 1).worker(1), 3);
    }
}
