//! Services that run once: a task that ends with success and is not restarted has done the work of its slot.

use std::collections::{BTreeMap, BTreeSet};

use crate::Timestamp;
use crate::object::{Service, SlotKey, Task};
use crate::spec::{RestartCondition, ServiceMode};
use crate::task_state::{DesiredState, TaskState};

impl Task {
    /// Whether the program ended with exit code 0, and the restart policy does not start it again.
    pub fn is_done(&self) -> bool {
        self.status.state == TaskState::Complete && self.spec.restart.condition != RestartCondition::Any
    }

    /// Whether the program may be running, and can be done by its end. A prepared task counts as soon as it may start, because the
    /// report of its start comes later. A task that is lost with its node does not count.
    pub fn is_at_work(&self) -> bool {
        self.fills_slot()
            && self.desired == DesiredState::Running
            && self.status.state >= TaskState::Ready
            && self.spec.restart.condition != RestartCondition::Any
    }
}

impl Service {
    /// Whether a task had ended when a user started the service again. Its result does not count any more.
    pub fn is_of_earlier_start(&self, task: &Task) -> bool {
        let is_earlier = |at: Timestamp| task.meta.created_at < at && task.over_at() <= at;
        task.status.state.is_terminal() && self.started_at.is_some_and(is_earlier)
    }

    /// The newest task of each slot, if it has the current spec and still counts. `tasks` are the tasks of the service.
    pub fn newest_tasks<'a>(&self, tasks: impl IntoIterator<Item = &'a Task>) -> Vec<&'a Task> {
        let age = |t: &Task| (t.meta.created_at, t.is_live(), t.id);
        let mut newest: BTreeMap<SlotKey, &Task> = BTreeMap::new();
        for task in tasks.into_iter().filter(|t| t.desired != DesiredState::Remove) {
            let known = newest.entry(task.slot).or_insert(task);
            if age(task) > age(known) {
                *known = task;
            }
        }
        newest
            .into_values()
            .filter(|t| self.is_current(t) && !self.is_of_earlier_start(t))
            .collect()
    }

    /// Returns the number of slots that have done their work, and the number of all slots. Absent if the service is no
    /// job and none of its slots is done.
    pub fn completion<'a>(&self, tasks: impl IntoIterator<Item = &'a Task>) -> Option<(u32, u32)> {
        if self.spec.mode.is_job() {
            return self.tally(tasks);
        }
        if self.spec.task.restart.condition == RestartCondition::Any {
            return None;
        }
        let tasks: Vec<&Task> = tasks.into_iter().collect();
        let mut done = self.newest_tasks(tasks.iter().copied());
        done.retain(|t| t.is_done());
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let all = if let ServiceMode::Replicated { replicas } = self.spec.mode {
            replicas
        } else {
            let live = tasks.iter().filter(|t| t.desired.is_live());
            count(live.chain(&done).map(|t| t.slot).collect::<BTreeSet<_>>().len())
        };
        // After a scaling down, a surplus slot must not stand in for one that still works, and is awaited itself.
        let working = BTreeSet::from_iter(tasks.iter().filter(|t| t.is_at_work()).map(|t| t.slot));
        let most = all.saturating_sub(count(working.len()));
        (!done.is_empty()).then_some((count(done.len()).min(most), all))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::object::Meta;
    use crate::spec::ServiceSpec;
    use crate::{NodeId, ServiceId, TaskId};

    #[test]
    fn a_slot_is_done_if_its_newest_task_completed_with_the_current_spec() {
        use RestartCondition::{Any, None as Never, OnFailure};
        use TaskState::{Complete, Failed, Running};
        let (two, global) = (ServiceMode::Replicated { replicas: 2 }, ServiceMode::Global);
        // The tasks from oldest to newest: slot, state, and whether they have the current spec.
        type Tasks<'a> = &'a [(u32, TaskState, bool)];
        type Row<'a> = (
            &'a str,
            &'a ServiceMode,
            RestartCondition,
            Tasks<'a>,
            Option<(u32, u32)>,
        );
        let rows: [Row<'_>; 8] = [
            (
                "a surplus slot still works",
                &two,
                Never,
                &[(1, Complete, true), (2, Complete, true), (3, Running, true)],
                Some((1, 2)),
            ),
            (
                "one of two",
                &two,
                Never,
                &[(1, Complete, true), (2, Running, true)],
                Some((1, 2)),
            ),
            (
                "after a failure",
                &two,
                OnFailure,
                &[(1, Failed, true), (1, Complete, true)],
                Some((1, 2)),
            ),
            ("always restarted", &two, Any, &[(1, Complete, true)], None),
            ("failed", &two, Never, &[(1, Failed, true)], None),
            ("an earlier spec", &two, Never, &[(1, Complete, false)], None),
            (
                "runs again",
                &two,
                Never,
                &[(1, Complete, true), (1, Running, true)],
                None,
            ),
            (
                "global",
                &global,
                Never,
                &[(1, Complete, true), (2, Running, true)],
                Some((1, 2)),
            ),
        ];
        for (name, mode, condition, tasks, want) in rows {
            let mut spec = ServiceSpec {
                mode: mode.clone(),
                ..ServiceSpec::default()
            };
            spec.task.restart.condition = condition;
            let task = |(age, (slot, state, is_current)): (u64, &(u32, TaskState, bool))| {
                let mut task = Task {
                    id: TaskId(age.into()),
                    slot: match mode.is_global() {
                        true => SlotKey::Node(NodeId((*slot).into())),
                        false => SlotKey::Replica(*slot),
                    },
                    ..Task::default()
                };
                (task.meta.created_at, task.status.state) = (Timestamp(age), *state);
                task.desired = match state.is_terminal() {
                    true => DesiredState::Shutdown,
                    false => DesiredState::Running,
                };
                task.spec = Arc::new(spec.task.clone());
                if !is_current {
                    (task.spec_version, Arc::make_mut(&mut task.spec).force_update) = (0, 9);
                }
                task
            };
            let tasks: Vec<Task> = (1..).zip(tasks).map(task).collect();
            let service = Service::new(ServiceId(1), Meta::default(), spec);
            assert_eq!(service.completion(&tasks), want, "{name}");
        }
    }
}
