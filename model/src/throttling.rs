//! How long its CPU limit has stopped a container.

/// Length of the period in which the kernel grants the CPU time of a limit, in nanoseconds.
const PERIOD_NS: u64 = 100_000_000;

/// The kernel's counters since the start of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Throttling {
    /// Time in nanoseconds for which the limit has stopped the container, summed over all CPUs.
    pub ns: u64,
    /// Number of periods in which the container has reached its limit.
    pub periods: u64,
}

impl Throttling {
    /// The share of the `passed_ns` nanoseconds since `earlier` for which the container was stopped, in thousandths: at most 1,000.
    pub fn share_since(self, earlier: Self, passed_ns: u64) -> u32 {
        // Many threads that wait together count many times in `ns`, but they wait no longer than their periods last.
        let periods = self.periods.saturating_sub(earlier.periods);
        let stopped = (self.ns.saturating_sub(earlier.ns)).min(periods.saturating_mul(PERIOD_NS));
        let share = (u128::from(stopped.min(passed_ns)) * 1_000).checked_div(passed_ns.into());
        share.and_then(|share| share.try_into().ok()).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_is_one_of_the_time_and_not_of_the_cpus() {
        let counted = |ms: u64, periods| Throttling {
            ns: ms * 1_000_000,
            periods,
        };
        for (name, now, passed_ms, share) in [
            ("never stopped", counted(500, 5), 1_000, 0),
            ("one thread with a tenth of a CPU", counted(1_400, 15), 1_000, 900),
            ("32 threads in one period", counted(2_100, 6), 1_000, 100),
            ("32 threads in all periods", counted(30_000, 16), 1_000, 1_000),
            ("a restart", counted(0, 0), 1_000, 0),
            ("no time has passed", counted(1_400, 15), 0, 0),
        ] {
            assert_eq!(
                now.share_since(counted(500, 5), passed_ms * 1_000_000),
                share,
                "{name}"
            );
        }
    }
}
