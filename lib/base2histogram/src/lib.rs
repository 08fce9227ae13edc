//! Small histograms for the statistics of openraft. `[patch]` in the workspace puts them in the place of the crate `base2histogram`.
//!
//! That crate builds 26 MiB of tables with its first histogram, and openraft always creates histograms. This crate has only the
//! items that openraft uses without its feature `runtime-stats`.
#![forbid(unsafe_code)]

use std::fmt;
use std::marker::PhantomData;

/// One bucket for zero, and one for each number of binary digits.
const BUCKETS: usize = u64::BITS as usize + 1;

/// Counts values by their number of binary digits. openraft names the parameter `T`, which has no meaning here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    counts: Box<[u64; BUCKETS]>,
    parameter: PhantomData<T>,
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Histogram<T> {
    /// Creates a histogram without values.
    pub fn new() -> Self {
        Self {
            counts: Box::new([0; BUCKETS]),
            parameter: PhantomData,
        }
    }

    /// Counts a value once.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Counts a value several times. A bucket stops at `u64::MAX`.
    pub fn record_n(&mut self, value: u64, times: u64) {
        let count = &mut self.counts[(u64::BITS - value.leading_zeros()) as usize];
        *count = count.saturating_add(times);
    }

    /// Returns the percentiles, each rounded down to a power of two. Without values, all are 0.
    pub fn percentile_stats(&self) -> PercentileStats {
        let samples = self.counts.iter().copied().fold(0, u64::saturating_add);
        let at = |per_mille: u128| {
            let rank = (u128::from(samples) * per_mille).div_ceil(1000);
            let mut seen = 0;
            let digits = self.counts.iter().position(|count| {
                seen += u128::from(*count);
                seen >= rank
            });
            digits
                .and_then(|digits| digits.checked_sub(1))
                .map_or(0, |shift| 1 << shift)
        };
        PercentileStats {
            samples,
            p0_1: at(1),
            p1: at(10),
            p5: at(50),
            p10: at(100),
            p50: at(500),
            p90: at(900),
            p99: at(990),
            p99_9: at(999),
        }
    }
}

/// The number of values in a histogram, and their percentiles from 0.1 to 99.9.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "each field is named after its percentile")]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} values, p50 {}, p99 {}", self.samples, self.p50, self.p99)
    }
}

/// Histograms with their names. openraft draws them only with its feature `runtime-stats`.
#[derive(Debug, Default)]
pub struct AsciiChart(Vec<(String, Histogram)>);

impl AsciiChart {
    /// Creates a chart without histograms.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a histogram.
    pub fn add(mut self, name: &str, histogram: Histogram) -> Self {
        self.0.push((name.to_owned(), histogram));
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_rounded_down_to_a_power_of_two() {
        // Values with their counts, and the number of values with the percentiles 50 and 99.
        for (values, wanted) in [
            (vec![], (0, 0, 0)),
            (vec![(0, 1)], (1, 0, 0)),
            (vec![(3, 98), (1000, 2)], (100, 2, 512)),
            (
                vec![(u64::MAX, u64::MAX), (u64::MAX, 1)],
                (u64::MAX, 1 << 63, 1 << 63),
            ),
        ] {
            let mut histogram = Histogram::<()>::new();
            for (value, times) in &values {
                histogram.record_n(*value, *times);
            }
            let found = histogram.percentile_stats();
            assert_eq!((found.samples, found.p50, found.p99), wanted, "{values:?}");
        }
    }
}
