//! Restarts of ended tasks by their own host while it reaches no manager. The host follows the restart policy of the
//! task.

use std::time::Duration;

use model::Timestamp;
use model::object::Task;
use model::spec::{OnDisconnect, RestartCondition, RestartPolicy};
use model::task_state::DesiredState;

/// A host restarts its ended tasks after this time without contact to a manager. Most elections of a leader are over
/// much sooner. Then the managers decide about restarts, because they can also choose another host.
pub const OFFLINE_AFTER: Duration = Duration::from_secs(10);
/// Shortest delay before the host restarts a task. It keeps a task that always fails at once from using too much CPU
/// time.
const DELAY_MIN: Duration = Duration::from_secs(1);
/// Maximum number of restarts in the stored history of a task.
const ATTEMPTS_MAX: usize = 100;

/// Whether an agent that starts without a manager takes over a task whose program has ended, so that it can restart it. A task that
/// must never run twice waits for a manager, because its replacement may run already.
pub fn is_resumed_after_its_end(task: &Task) -> bool {
    task.desired == DesiredState::Running
        && !task.status.state.is_terminal()
        && task.spec.on_disconnect == OnDisconnect::Keep
}

/// The restarts of one task by its own host, without a manager. Times are of the clock since the host's start.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OfflineRestarts {
    /// The restart policy of the task. `None` if this host must never restart the task.
    pub policy: Option<RestartPolicy>,
    /// Whether a program that has died with its host starts again with any restart condition.
    pub outlives_host: bool,
    /// When the container ended.
    pub ended_at: Option<Timestamp>,
    /// Times of the restarts by this host, the newest last.
    pub attempts: Vec<Timestamp>,
    /// Number of restarts in a row without success, including the newest one.
    pub in_row: u32,
}

impl OfflineRestarts {
    /// Adds a restart at `now` to the history.
    pub fn restarted(&mut self, now: Timestamp) {
        self.in_row = self.row().saturating_add(1);
        if self.attempts.len() >= ATTEMPTS_MAX {
            self.attempts.remove(0);
        }
        self.attempts.push(now);
        self.ended_at = None;
    }

    /// Number of restarts in a row without success. It is zero if the task ran for `reset_after` of its restart policy
    /// after the last restart: the managers use the same rule.
    fn row(&self) -> u32 {
        let reset_after = self
            .policy
            .as_ref()
            .map_or(RestartPolicy::RESET_AFTER, |p| p.reset_after);
        let ran = self
            .attempts
            .last()
            .zip(self.ended_at)
            .map(|(from, to)| to.since(*from));
        if ran.is_some_and(|ran| ran >= reset_after) {
            0
        } else {
            self.in_row
        }
    }

    /// When this host restarts the task. `failed` tells whether its program failed, `is_lost` whether its
    /// exit code is unknown, and `away` is the time of the last
    /// contact with a manager. `None` if the restart policy forbids a restart.
    pub(crate) fn restart_at(&self, failed: bool, is_lost: bool, away: Timestamp) -> Option<Timestamp> {
        let (policy, ended) = (self.policy.as_ref()?, self.ended_at?);
        let wanted = match policy.condition {
            RestartCondition::Any => true,
            RestartCondition::OnFailure => failed,
            RestartCondition::None => is_lost && self.outlives_host,
        };
        let wait = policy.wait(self.row()).max(DELAY_MIN);
        let at = (ended + wait).max(away + OFFLINE_AFTER);
        (wanted && self.allows(policy, at)).then_some(at)
    }

    /// Whether the restart policy allows one more restart at the time `at`.
    fn allows(&self, policy: &RestartPolicy, at: Timestamp) -> bool {
        let counted = |attempt: &&Timestamp| policy.window.is_zero() || at.since(**attempt) < policy.window;
        let attempts = self.attempts.iter().filter(counted).count() as u64;
        policy.max_attempts == 0 || attempts < policy.max_attempts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::step::{LocalTask, Seen, Step, next_step, restart_at};

    #[test]
    fn a_returning_host_takes_over_only_ended_tasks_that_are_wanted_and_may_run_twice() {
        use model::task_state::TaskState;
        let once = OnDisconnect::StopAfter(Duration::from_secs(30));
        for (desired, state, on_disconnect, wanted) in [
            (
                DesiredState::Running,
                TaskState::Running,
                OnDisconnect::Keep,
                true,
            ),
            (
                DesiredState::Shutdown,
                TaskState::Running,
                OnDisconnect::Keep,
                false,
            ),
            (
                DesiredState::Running,
                TaskState::Complete,
                OnDisconnect::Keep,
                false,
            ),
            (DesiredState::Running, TaskState::Running, once, false),
        ] {
            let mut task = Task {
                desired,
                ..Task::default()
            };
            task.status.state = state;
            std::sync::Arc::make_mut(&mut task.spec).on_disconnect = on_disconnect;
            assert_eq!(
                is_resumed_after_its_end(&task),
                wanted,
                "{desired:?} {state:?} {on_disconnect:?}"
            );
        }
    }

    fn ended(code: i32) -> LocalTask {
        LocalTask {
            desired: Some(DesiredState::Running),
            seen: Seen::Ended {
                code: Some(code),
                reason: None,
            },
            in_net: false,
            served: false,
            readiness: crate::readiness::Readiness::default(),
            released: true,
            stopped_by_us: false,
            on_disconnect: OnDisconnect::Keep,
            away_since: Some(Timestamp(0)),
            overdue_since: None,
            killed_by: None,
            retry_at: None,
            drain: crate::drain::ConnectionDrain::default(),
            offline: OfflineRestarts {
                policy: Some(RestartPolicy::default()),
                ended_at: Some(Timestamp(1_000)),
                attempts: Vec::new(),
                in_row: 0,
                outlives_host: true,
            },
        }
    }

    fn with(edit: impl FnOnce(&mut LocalTask)) -> LocalTask {
        let mut task = ended(1);
        edit(&mut task);
        task
    }

    #[test]
    fn a_host_restarts_tasks_only_without_a_manager_and_if_the_policy_allows_it() {
        let ten = Some(Timestamp(10_000));
        let policy = |edit: fn(&mut RestartPolicy)| {
            with(|t| edit(t.offline.policy.as_mut().unwrap_or(&mut RestartPolicy::default())))
        };
        let rows = [
            ("ten seconds without a manager", ended(1), ten),
            ("exit code 0", ended(0), ten),
            (
                "a reboot, in a project without restarts",
                with(|t| {
                    (t.offline.policy, t.seen) = (
                        Some(RestartPolicy::UNWRITTEN),
                        Seen::Ended {
                            code: None,
                            reason: None,
                        },
                    )
                }),
                ten,
            ),
            ("a manager is reached", with(|t| t.away_since = None), None),
            (
                "the agent stopped the task",
                with(|t| t.stopped_by_us = true),
                None,
            ),
            (
                "the managers do not want the task",
                with(|t| t.desired = Some(DesiredState::Shutdown)),
                None,
            ),
            ("the task has not ended", with(|t| t.seen = Seen::Prepared), None),
            (
                "a late end, so its delay counts",
                with(|t| t.offline.ended_at = Some(Timestamp(60_000))),
                Some(Timestamp(65_000)),
            ),
            (
                "condition none",
                policy(|p| p.condition = RestartCondition::None),
                None,
            ),
            (
                "condition on-failure, and the task failed",
                policy(|p| p.condition = RestartCondition::OnFailure),
                ten,
            ),
            (
                "no attempts left",
                with(|t| {
                    t.offline.policy = Some(RestartPolicy {
                        max_attempts: 1,
                        ..RestartPolicy::default()
                    });
                    t.offline.restarted(Timestamp(5));
                    t.offline.ended_at = Some(Timestamp(1_000));
                }),
                None,
            ),
            (
                "an attempt before the window does not count",
                with(|t| {
                    t.offline.policy = Some(RestartPolicy {
                        max_attempts: 1,
                        window: Duration::from_secs(5),
                        ..RestartPolicy::default()
                    });
                    t.offline.restarted(Timestamp(5));
                    t.offline.ended_at = Some(Timestamp(1_000));
                }),
                ten,
            ),
            (
                "the host is cut off for too long",
                with(|t| t.on_disconnect = OnDisconnect::StopAfter(Duration::from_secs(1))),
                None,
            ),
        ];
        for (name, task, wanted) in rows {
            assert_eq!(restart_at(&task, Timestamp(5_000)), wanted, "{name}");
        }
        let clean = with(|t| {
            t.seen = Seen::Ended {
                code: Some(0),
                reason: None,
            };
            t.offline.policy = Some(RestartPolicy {
                condition: RestartCondition::OnFailure,
                ..RestartPolicy::default()
            });
        });
        assert_eq!(
            restart_at(&clean, Timestamp(5_000)),
            None,
            "condition on-failure, and the task ended well"
        );
    }

    #[test]
    fn a_restart_waits_for_its_time_and_for_the_release() {
        let task = ended(1);
        assert_eq!(
            next_step(&task, Timestamp(9_999)),
            Step::Wait(Some(Timestamp(10_000)))
        );
        assert_eq!(next_step(&task, Timestamp(10_000)), Step::Restart);
        let mut unreleased = ended(1);
        unreleased.released = false;
        assert_eq!(next_step(&unreleased, Timestamp(10_000)), Step::Release);
    }

    #[test]
    fn delays_grow_until_a_restart_is_a_success() {
        let mut task = ended(1);
        task.offline.policy = Some(RestartPolicy {
            delay: Duration::from_secs(1),
            max_delay: Duration::from_secs(6),
            ..RestartPolicy::default()
        });
        let mut now = Timestamp(100_000);
        // How long the task runs each time, and the delay of the next restart, in seconds.
        for (ran, wait) in [(0, 1), (3, 2), (59, 4), (0, 6), (0, 6), (60, 1), (5, 2), (0, 4)] {
            let end = now + Duration::from_secs(ran);
            task.offline.ended_at = Some(end);
            let at = restart_at(&task, end).expect("it is restarted");
            assert_eq!(at.since(end), Duration::from_secs(wait), "after {ran} s");
            task.offline.restarted(at);
            now = at;
        }
    }

    #[test]
    fn the_history_of_restarts_is_limited() {
        let mut alone = OfflineRestarts::default();
        (0..500).for_each(|n| alone.restarted(Timestamp(n)));
        assert_eq!(alone.attempts.len(), ATTEMPTS_MAX);
        assert_eq!(alone.attempts.last(), Some(&Timestamp(499)));
    }
}
