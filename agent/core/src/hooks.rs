//! Hooks of a container (commands that run after its start and before its stop): when they run, and how long they may
//! take.

use std::time::Duration;

use model::object::Task;
use model::task_state::TaskState;

/// The part of the grace period that is reserved for the main program of the container. The hooks must not use it.
const OWN_END: Duration = Duration::from_secs(1);

/// How long the pre_stop hooks may run before the grace period begins; `None` if they get no time of their own, as in a kill.
pub fn time_before_grace(task: &Task) -> Option<Duration> {
    let has_hooks = task.spec.has_stop_hooks() && !task.spec.container.pre_stop.is_empty();
    (has_hooks && task.stop_grace != Some(Duration::ZERO)).then_some(task.spec.stop_hook_time())
}

/// Whether the restart policy has made this task, and no command. The delay tells it, except in a job with `run_timeout`: there, the end
/// of any wait moves `run_at`.
pub fn is_restart_by_policy(task: &Task) -> bool {
    task.run_at > task.meta.created_at
}

/// Time limit of all pre_stop hooks within the grace period. A quarter of the grace period, but at most one second, remains for the
/// main program, so that it gets its stop signal before it is killed.
pub fn pre_stop_limit(grace: Duration) -> Duration {
    grace.saturating_sub(OWN_END.min(grace / 4))
}

/// Whether the post_start hooks must run in a container that is already running. `known` is the state that the managers
/// have stored: it becomes Running only after the hooks have succeeded.
pub fn needs_post_start(known: TaskState) -> bool {
    known < TaskState::Running
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_keeps_a_part_of_the_grace_period() {
        let ms = Duration::from_millis;
        for (grace, limit) in [(0, 0), (1, 0), (400, 300), (4_000, 3_000), (10_000, 9_000)] {
            let got = pre_stop_limit(ms(grace));
            assert_eq!(got.as_millis(), limit, "{grace}");
        }
    }

    #[test]
    fn post_start_hooks_run_again_until_the_task_is_running() {
        for (known, open) in [
            (TaskState::Ready, true),
            (TaskState::Starting, true),
            (TaskState::Running, false),
            (TaskState::Failed, false),
        ] {
            assert_eq!(needs_post_start(known), open, "{known:?}");
        }
    }
}
