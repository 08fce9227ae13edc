//! The reason why a service has not converged.

use std::collections::BTreeMap;

use model::object::{SlotKey, Task, UpdateStatus};
use model::task_state::{DesiredState, TaskState};
use model::{TaskId, Timestamp};

use crate::readiness::not_ready;
use crate::render;

/// Returns the creation time of the newest running or completed task of each slot. Errors of older tasks of the slot
/// are no longer relevant.
fn last_success(tasks: &BTreeMap<TaskId, Task>) -> BTreeMap<SlotKey, Timestamp> {
    let mut since = BTreeMap::new();
    let succeeded = |t: &&Task| match t.status.state {
        TaskState::Running => t.desired.is_live(),
        state => state == TaskState::Complete,
    };
    for task in tasks.values().filter(succeeded) {
        let newest = since.entry(task.slot).or_insert(task.meta.created_at);
        *newest = task.meta.created_at.max(*newest);
    }
    since
}

/// Returns the newest relevant error of a task, or else the reason why the rollout waits or a task is not ready.
pub(super) fn reason(update: Option<&UpdateStatus>, tasks: &BTreeMap<TaskId, Task>) -> String {
    let since = update.map_or(Timestamp(0), |u| u.started_at);
    let last_success = last_success(tasks);
    let failed = tasks
        .values()
        .filter(|t| {
            !t.status.error.is_empty()
                && t.status.state != TaskState::Running
                && t.desired != DesiredState::Remove
                && t.status.at >= since
                && last_success
                    .get(&t.slot)
                    .is_none_or(|at| *at <= t.meta.created_at)
        })
        .max_by_key(|t| t.status.at);
    let unready = || {
        tasks
            .values()
            .filter(|t| t.desired.is_live())
            .find_map(|t| Some(format!(" ({}: {})", t.name(), not_ready(t)?)))
    };
    let waiting = || {
        let update = update.filter(|u| u.waiting)?;
        Some(format!(" ({})", update.message))
    };
    failed
        .map(|t| format!(" ({}: {})", t.name(), render::one_line(&t.status.error)))
        .or_else(waiting)
        .or_else(unready)
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prefix::tests::task;

    #[test]
    fn an_error_is_shown_until_a_later_task_of_its_slot_runs() {
        let failed = |slot| {
            let mut task = task(slot);
            (task.status.state, task.desired) = (TaskState::Failed, DesiredState::Shutdown);
            task.status.error = "non-zero exit (1)\nmore".into();
            task
        };
        let successor = |slot, state| {
            let mut task = task(slot);
            (task.id, task.meta.created_at, task.status.state) = (TaskId(7), Timestamp(5), state);
            task
        };
        let removed = || {
            let mut task = failed(1);
            task.desired = DesiredState::Remove;
            task
        };
        let error = " (web.1: non-zero exit (1) more)";
        for (name, tasks, wanted) in [
            ("there is no successor", vec![failed(1)], error),
            (
                "its successor starts",
                vec![failed(1), successor(1, TaskState::Starting)],
                error,
            ),
            (
                "another slot runs",
                vec![failed(1), successor(2, TaskState::Running)],
                error,
            ),
            (
                "its successor runs",
                vec![failed(1), successor(1, TaskState::Running)],
                "",
            ),
            (
                "its successor completed",
                vec![failed(1), successor(1, TaskState::Complete)],
                "",
            ),
            ("its slot was removed", vec![removed()], ""),
        ] {
            let tasks = tasks.into_iter().map(|t| (t.id, t)).collect();
            assert_eq!(reason(None, &tasks), wanted, "{name}");
        }
    }
}
