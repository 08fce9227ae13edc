//! Settings of rollouts and restarts of a service.

use std::time::Duration;

/// How a rollout replaces the tasks of a service. The first six settings are those of Docker, with Docker's defaults.
#[derive(Debug, Clone, PartialEq, model_derive::Spec)]
pub struct UpdateConfig {
    /// Number of slots whose tasks are replaced at the same time; 0: all.
    #[spec(visible)]
    pub parallelism: u32,
    /// Time between the end of one group of slots and the start of the next.
    #[spec(visible, wire = delay_ns)]
    pub delay: Duration,
    /// Time for which the rollout watches a new task. A task that ends in this time counts as failed. Each group of
    /// slots waits until the group before it was watched. `None`: the time is [`MONITOR`], and only the first group
    /// makes the others wait.
    #[spec(own_conversion)]
    pub monitor: Option<Duration>,
    /// What happens after too many slots failed.
    #[spec(visible)]
    pub failure_action: FailureAction,
    /// Share of the slots that may fail, from 0 to 1.
    #[spec(visible)]
    pub max_failure_ratio: f64,
    /// Whether the old task of a slot stops before the new one starts.
    #[spec(visible)]
    pub order: UpdateOrder,
    /// Whether the user wrote the order stop-first, instead of leaving it to the default. If that is the order of updates, a
    /// task also stops first when it leaves its node.
    #[spec(visible)]
    pub is_stop_first_explicit: bool,
    /// Number of slots that get the new spec first, as canaries. The other slots wait until an operator promotes the
    /// rollout; 0: no canaries.
    #[spec(visible)]
    pub canary: u32,
    /// Share of the requests and connections that the canaries get together, in per cent; absent: each task gets the same.
    #[spec(visible)]
    pub canary_weight: Option<u32>,
    /// Whether the cluster promotes or aborts the canaries by their errors and their latency.
    #[spec(visible)]
    pub judges_canaries: bool,
    /// Time in which the new task of a slot must start to run; otherwise the slot counts as failed. Zero: no limit.
    #[spec(own_conversion)]
    pub progress_deadline: Duration,
}

/// Default of [`UpdateConfig::progress_deadline`], as in Kubernetes. Docker has no limit.
pub const PROGRESS_DEADLINE: Duration = Duration::from_secs(600);

/// Time for which a rollout watches a new task if [`UpdateConfig::monitor`] is not set, as in Docker.
pub const MONITOR: Duration = Duration::from_secs(5);

impl UpdateConfig {
    /// Time for which the rollout watches each new task.
    pub fn monitor_or_default(&self) -> Duration {
        self.monitor.unwrap_or(MONITOR)
    }

    /// Whether all settings have their defaults, as any release has written them.
    pub fn is_default(&self) -> bool {
        let monitor = self.monitor.filter(|time| *time != MONITOR);
        let plain = Self {
            monitor,
            ..self.clone()
        };
        plain == Self::default()
    }
}

// Admission checks that `max_failure_ratio` is a number, so every value equals itself.
impl Eq for UpdateConfig {}

impl Default for UpdateConfig {
    fn default() -> Self {
        Self {
            parallelism: 1,
            delay: Duration::ZERO,
            monitor: None,
            failure_action: FailureAction::Pause,
            max_failure_ratio: 0.0,
            order: UpdateOrder::StopFirst,
            is_stop_first_explicit: false,
            canary: 0,
            canary_weight: None,
            judges_canaries: false,
            progress_deadline: PROGRESS_DEADLINE,
        }
    }
}

/// What a rollout does after more slots failed than allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, model_derive::Spec)]
pub enum FailureAction {
    /// Pause the rollout until an operator decides.
    #[default]
    Pause,
    /// Continue the rollout.
    Continue,
    /// Roll back to the previous spec. A rollback itself cannot be rolled back.
    Rollback,
}

/// Whether the old or the new task of a slot changes first when a task is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, model_derive::Spec)]
pub enum UpdateOrder {
    /// The old task stops before the new one starts. The new task is already prepared then.
    #[default]
    StopFirst,
    /// The new task starts before the old one stops.
    StartFirst,
}

/// The restart policy: whether and when a new task replaces an ended one.
#[derive(Debug, Clone, PartialEq, Eq, model_derive::Spec)]
pub struct RestartPolicy {
    /// The ended tasks that are replaced.
    #[spec(visible)]
    pub condition: RestartCondition,
    /// Time between the end of a task and the start of the next one. With `max_delay`, this is the delay after the
    /// first failure.
    #[spec(visible, wire = delay_ns)]
    pub delay: Duration,
    /// Maximum number of restarts of a slot with the same spec, within `window`; 0: no limit.
    #[spec(visible)]
    pub max_attempts: u64,
    /// Time in which restarts count for `max_attempts`; zero: all restarts count.
    #[spec(visible, wire = window_ns)]
    pub window: Duration,
    /// Longest delay before a restart. Each restart in a row waits twice as long as the one before. If `max_delay` is
    /// not more than `delay` (the default), every restart waits for `delay`, as in Docker.
    #[spec(visible, wire = max_delay_ns)]
    pub max_delay: Duration,
    /// A task that ran for this time counts as good, so that the next restart waits only for `delay` again.
    #[spec(own_conversion)]
    pub reset_after: Duration,
}

impl RestartPolicy {
    /// Default of [`Self::reset_after`].
    pub const RESET_AFTER: Duration = Duration::from_secs(60);
    /// The delay that is doubled if [`Self::delay`] is zero. So the first restart is immediate, and the second one
    /// waits a second.
    const BASE: Duration = Duration::from_millis(500);

    /// Whether the delay grows with each restart in a row.
    pub fn backs_off(&self) -> bool {
        self.max_delay > self.delay
    }

    /// The delay before the next restart of a slot. `in_row` is the number of restarts in a row before it that did not
    /// help.
    pub fn wait(&self, in_row: u32) -> Duration {
        if in_row == 0 || !self.backs_off() {
            return self.delay;
        }
        let base = if self.delay.is_zero() {
            Self::BASE
        } else {
            self.delay
        };
        let doubled = 1u32.checked_shl(in_row).and_then(|n| base.checked_mul(n));
        doubled.unwrap_or(Duration::MAX).min(self.max_delay)
    }

    /// Number of restarts in a row after which the delay has reached [`Self::max_delay`].
    pub fn steps(&self) -> u32 {
        (0..u32::BITS)
            .find(|n| self.wait(*n) >= self.max_delay)
            .unwrap_or(u32::BITS)
    }
}

impl Default for RestartPolicy {
    fn default() -> Self {
        Self {
            condition: RestartCondition::Any,
            delay: Duration::from_secs(5),
            max_attempts: 0,
            window: Duration::ZERO,
            max_delay: Duration::ZERO,
            reset_after: Self::RESET_AFTER,
        }
    }
}

/// The ended tasks that are replaced by a new task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, model_derive::Spec)]
pub enum RestartCondition {
    /// No ended task.
    None,
    /// Tasks that ended with an error.
    OnFailure,
    /// All ended tasks.
    #[default]
    Any,
}

impl RestartCondition {
    /// Name of the condition in stack files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::OnFailure => "on-failure",
            Self::Any => "any",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_longest() {
        let policy = |delay, max_delay| RestartPolicy {
            delay: Duration::from_millis(delay),
            max_delay: Duration::from_millis(max_delay),
            ..RestartPolicy::default()
        };
        let rows: [(&str, u64, u64, &[u64], u32); 6] = [
            ("Docker's own", 5_000, 0, &[5_000, 5_000, 5_000], 0),
            ("not above the delay", 5_000, 5_000, &[5_000, 5_000], 0),
            (
                "doubled",
                1_000,
                60_000,
                &[1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 60_000, 60_000],
                6,
            ),
            (
                "not a power of two",
                5_000,
                12_000,
                &[5_000, 10_000, 12_000, 12_000],
                2,
            ),
            ("at once first", 0, 3_000, &[0, 1_000, 2_000, 3_000, 3_000], 3),
            ("none at all", 0, 0, &[0, 0], 0),
        ];
        for (name, delay, max, waits, steps) in rows {
            let policy = policy(delay, max);
            let got: Vec<Duration> = (0..).take(waits.len()).map(|n| policy.wait(n)).collect();
            let want: Vec<Duration> = waits.iter().map(|ms| Duration::from_millis(*ms)).collect();
            assert_eq!(got, want, "{name}");
            assert_eq!(policy.steps(), steps, "{name}");
        }
        let longest = policy(1, 365 * 86_400_000);
        assert_eq!(
            longest.wait(u32::MAX),
            longest.max_delay,
            "no number of restarts is too large"
        );
        assert!(longest.steps() <= u32::BITS);
    }
}
