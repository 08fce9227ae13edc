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
    /// The present containers of a replica are those that have not ended, and those of the version that has started last. Each also
    /// has the runs whose files it continues.
    pub(super) fn among<'a>(tasks: impl IntoIterator<Item = &'a Task>) -> Self {
        let mut by_replica = BTreeMap::<String, BTreeMap<TaskId, &Task>>::new();
        for task in tasks.into_iter().filter(|task| task.spec.rules().keeps_files) {
            by_replica.entry(task.name()).or_default().insert(task.id, task);
        }
        let mut replaced = Self::default();
        for (name, mut runs) in by_replica {
            let started = runs.values().filter(|task| task.has_started());
            let version = started
                .max_by_key(|task| task.fence)
                .map(|task| task.spec_version);
            let is_present = |task: &&&Task| {
                version.is_none_or(|version| task.spec_version == version) || !task.status.state.is_terminal()
            };
            let mut present = Vec::from_iter(runs.values().filter(is_present).map(|task| task.id));
            while let Some(id) = present.pop() {
                present.extend(runs.remove(&id).and_then(|task| task.files_from));
            }
            replaced.replicas.extend((!runs.is_empty()).then_some(name));
            replaced.tasks.extend(runs.into_keys());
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
        /// The number of a task, its version, its state, and the task whose files it has.
        type Run = (u8, u64, TaskState, Option<u8>);
        let rows: [(&str, [Run; 2], bool); 5] = [
            ("replaced", [(2, 1, Shutdown, None), (3, 2, Running, None)], true),
            (
                "restarted",
                [(2, 1, Shutdown, Some(1)), (3, 2, Running, Some(2))],
                false,
            ),
            (
                "two runs of a job",
                [(2, 1, Failed, None), (3, 1, Failed, None)],
                false,
            ),
            (
                "the successor waits",
                [(2, 1, Shutdown, None), (3, 2, Ready, None)],
                false,
            ),
            (
                "the successor has failed",
                [(2, 1, Running, None), (3, 2, Failed, None)],
                false,
            ),
        ];
        for (name, runs, is_hidden) in rows {
            let tasks = Vec::from_iter(runs.iter().map(|(id, version, state, files_from)| {
                let mut task = Task {
                    id: TaskId((*id).into()),
                    fence: (*id).into(),
                    spec_version: *version,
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
            let hidden = BTreeSet::from_iter(is_hidden.then_some(TaskId(2)));
            assert_eq!(replaced.tasks, hidden, "{name}");
            assert_eq!(!replaced.replicas.is_empty(), is_hidden, "{name}");
        }
    }
}
