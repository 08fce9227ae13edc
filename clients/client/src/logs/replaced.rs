//! Finds the runs of containers that a deploy has replaced. Compose removes their logs with them.

use std::collections::{BTreeMap, BTreeSet};

use model::TaskId;
use model::object::Task;

/// The logs that belong to no present container of a project.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ReplacedLogs {
    /// Tasks that the managers know.
    pub(super) tasks: BTreeSet<TaskId>,
    /// Names of the replicas whose forgotten tasks all belong to earlier containers.
    pub(super) replicas: BTreeSet<String>,
}

impl ReplacedLogs {
    /// A present container has the newest started task of its replica, or one that has not ended, and the runs whose files it has.
    pub(super) fn among<'a>(tasks: impl IntoIterator<Item = &'a Task>) -> Self {
        let mut by_replica = BTreeMap::<String, BTreeMap<TaskId, &Task>>::new();
        for task in tasks.into_iter().filter(|task| task.spec.rules().keeps_files) {
            by_replica.entry(task.name()).or_default().insert(task.id, task);
        }
        let mut replaced = Self::default();
        for (name, mut runs) in by_replica {
            let started = runs.values().filter(|task| task.has_started());
            let newest = started.max_by_key(|task| task.fence).map(|task| task.fence);
            let is_present = |task: &&&Task| Some(task.fence) >= newest || !task.status.state.is_terminal();
            let mut present = Vec::from_iter(runs.values().filter(is_present).map(|task| task.id));
            let known = BTreeSet::from_iter(runs.keys().copied());
            let mut has_forgotten_runs = false;
            while let Some(id) = present.pop() {
                has_forgotten_runs |= !known.contains(&id);
                present.extend(runs.remove(&id).and_then(|task| task.files_from));
            }
            replaced.tasks.extend(runs.into_keys());
            replaced.replicas.extend((!has_forgotten_runs).then_some(name));
        }
        replaced
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::Timestamp;
    use model::spec::TaskSpec;
    use model::task_state::TaskState::{self, Failed, Ready, Running, Shutdown};

    use super::*;

    #[test]
    fn a_container_has_the_logs_of_its_restarts_and_not_those_of_its_predecessor() {
        type Run = (u8, TaskState, Option<u8>);
        let rows: [(&str, &[Run], &[u8], bool); 5] = [
            ("replaced", &[(2, Shutdown, None), (3, Running, None)], &[2], true),
            ("restarted", &[(2, Failed, None), (3, Failed, Some(2))], &[], true),
            (
                "restarted often",
                &[(2, Failed, Some(1)), (3, Running, Some(2))],
                &[],
                false,
            ),
            (
                "the successor waits",
                &[(2, Shutdown, None), (3, Ready, None)],
                &[],
                true,
            ),
            (
                "the successor has failed",
                &[(2, Running, None), (3, Failed, None)],
                &[],
                true,
            ),
        ];
        for (name, runs, hidden, hides_forgotten) in rows {
            let tasks = Vec::from_iter(runs.iter().map(|(id, state, files_from)| {
                let mut task = Task {
                    id: TaskId((*id).into()),
                    fence: (*id).into(),
                    files_from: files_from.map(|id| TaskId(id.into())),
                    running_at: (*state != Ready).then_some(Timestamp(1)),
                    spec: Arc::new(TaskSpec {
                        available_at_start: true,
                        ..TaskSpec::default()
                    }),
                    ..Task::default()
                };
                task.status.state = *state;
                task
            }));
            let replaced = ReplacedLogs::among(&tasks);
            let hidden = BTreeSet::from_iter(hidden.iter().map(|id| TaskId((*id).into())));
            assert_eq!(replaced.tasks, hidden, "{name}");
            assert_eq!(!replaced.replicas.is_empty(), hides_forgotten, "{name}");
        }
    }
}
