//! Readiness: whether a running task receives connections.
//!
//! Each change of readiness is an entry of the Raft log, and the managers send it to all nodes. A task that is not
//! ready any more loses its connections at once. If this happens often, the task must wait longer each time before it
//! receives connections again.

use std::time::Duration;

use model::Timestamp;
use model::object::Task;

/// A loss of readiness is counted for this time.
pub const WINDOW: Duration = Duration::from_secs(600);
/// Number of losses within [`WINDOW`] after which a container still becomes ready again without a delay.
const LOSSES_WITHOUT_DELAY: usize = 5;
/// Delay before the container becomes ready again, after one loss more than [`LOSSES_WITHOUT_DELAY`]. Each further loss
/// doubles the delay.
const RETURN_DELAY: Duration = Duration::from_secs(1);
/// Longest delay before a container becomes ready again.
const RETURN_DELAY_MAX: Duration = Duration::from_secs(60);

/// Whether one container is ready to receive connections. Times are of the clock since the host's start.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Readiness {
    /// Whether the last result of the readiness check was a failure.
    fails: bool,
    /// Whether the health check fails, and the container goes on as in Compose.
    is_unhealthy: bool,
    /// Whether the container has yet to accept a connection at a port of its routes.
    awaits_port: bool,
    /// When the container lost its readiness within [`WINDOW`], the oldest time first. The growing delays keep this
    /// list below about twenty entries.
    losses: Vec<Timestamp>,
    /// The container is not ready before this time, even if its check passes.
    back_at: Timestamp,
}

/// Whether the readiness check of a task failed, according to its last reported status. An unhealthy task is reported as
/// unready as well, and may have no readiness check that could end this.
pub fn was_unready(task: &Task) -> bool {
    task.status.unready && task.spec.container.readiness.is_some()
}

impl Readiness {
    /// A container whose readiness check has not passed yet. The default value is a container without a readiness
    /// check, which is always ready.
    pub fn unproven() -> Self {
        Self {
            fails: true,
            ..Self::default()
        }
    }

    /// Adds a result of the readiness check at `now`.
    pub fn observe(&mut self, passes: bool, now: Timestamp) {
        self.count_loss(passes, now);
        self.fails = !passes;
    }

    /// Adds a result of a health check that never stops its container.
    pub fn observe_health(&mut self, passes: bool, now: Timestamp) {
        self.count_loss(passes, now);
        self.is_unhealthy = !passes;
    }

    /// Whether the last result for [`Self::observe_health`] was a failure.
    pub fn is_unhealthy(&self) -> bool {
        self.is_unhealthy
    }

    fn count_loss(&mut self, passes: bool, now: Timestamp) {
        if self.is_ready(now) && !passes {
            self.losses.retain(|at| now.since(*at) < WINDOW);
            self.losses.push(now);
            self.back_at = now + delay_after(self.losses.len());
        }
    }

    /// Stores whether the container has yet to accept a connection at a port of its routes.
    pub fn await_port(&mut self, awaits_port: bool) {
        self.awaits_port = awaits_port;
    }

    /// Whether nothing but a port of its routes keeps the container from being ready.
    pub fn lacks_only_port(&self) -> bool {
        self.awaits_port && !self.fails && !self.is_unhealthy
    }

    /// When the container is ready. `None` while a check fails, or while it lacks a port.
    pub fn ready_at(&self) -> Option<Timestamp> {
        (!self.fails && !self.is_unhealthy && !self.awaits_port).then_some(self.back_at)
    }

    /// The number of losses of readiness within [`WINDOW`], and the delay before the container becomes ready again.
    /// `None` if there is no delay.
    pub fn return_delay(&self) -> Option<(usize, Duration)> {
        let held = delay_after(self.losses.len());
        (!held.is_zero()).then_some((self.losses.len(), held))
    }

    /// Whether the container is ready at `now`.
    pub fn is_ready(&self, now: Timestamp) -> bool {
        self.ready_at().is_some_and(|at| at <= now)
    }
}

/// The delay before a container becomes ready again, after it lost its readiness `losses` times.
fn delay_after(losses: usize) -> Duration {
    let Some(more) = losses.checked_sub(LOSSES_WITHOUT_DELAY + 1) else {
        return Duration::ZERO;
    };
    let factor = u32::try_from(more).ok().and_then(|n| 1u32.checked_shl(n));
    factor.map_or(RETURN_DELAY_MAX, |factor| {
        RETURN_DELAY.saturating_mul(factor).min(RETURN_DELAY_MAX)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_counts_at_once_and_the_return_after_many_losses_is_delayed() {
        let mut r = Readiness::unproven();
        assert!(!r.is_ready(Timestamp(0)));
        let mut now = 1_000;
        let mut out = Vec::new();
        for _ in 0..14 {
            r.observe(true, Timestamp(now));
            let back = r.ready_at().expect("it passes");
            now = now.max(back.0);
            assert!(r.is_ready(Timestamp(now)));
            now += 1;
            r.observe(false, Timestamp(now));
            assert!(!r.is_ready(Timestamp(now)), "at once");
            assert_eq!(
                r.return_delay().map(|(n, _)| n),
                (r.losses.len() > LOSSES_WITHOUT_DELAY).then_some(r.losses.len())
            );
            assert_eq!(r.ready_at(), None);
            r.observe(true, Timestamp(now));
            out.push(r.ready_at().expect("it passes").since(Timestamp(now)).as_secs());
        }
        assert_eq!(out, [0, 0, 0, 0, 0, 1, 2, 4, 8, 16, 32, 60, 60, 60]);
        // Old losses are forgotten.
        now += 700_000;
        r.observe(false, Timestamp(now));
        r.observe(true, Timestamp(now));
        assert!(r.is_ready(Timestamp(now)));
    }

    #[test]
    fn a_container_without_a_check_is_ready() {
        assert!(Readiness::default().is_ready(Timestamp(0)));
    }

    #[test]
    fn a_flapping_probe_causes_few_log_entries() {
        let mut r = Readiness::unproven();
        let (mut told, mut changes) = (false, 0);
        // Ten probes a second for an hour, with alternating results.
        for tick in 0..36_000u64 {
            let now = Timestamp(tick * 100);
            let before = r.is_ready(now);
            r.observe(tick % 2 == 0, now);
            for ready in [before, r.is_ready(now)] {
                changes += u32::from(ready != std::mem::replace(&mut told, ready));
            }
            assert!(r.losses.len() <= 20, "{}", r.losses.len());
        }
        assert!((100..=160).contains(&changes), "{changes} in an hour");
    }
}
