//! Decides which ended tasks lose the files of their containers when space is needed.

use std::collections::{BTreeMap, BTreeSet};

use model::object::Task;
use model::spec::RestartCondition;
use model::task_state::TaskState;

/// The reason why space is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpaceNeed {
    /// The disk is filling up. The last ended task of each slot keeps its files.
    Filling,
    /// The disk is nearly full. Only the result of a job, or of a service that runs once, stays.
    NearlyFull,
    /// A user prunes the stopped containers.
    Prune,
}

/// The files of a Compose service and of a stopped one are its data.
fn files_are_data(task: &Task) -> bool {
    task.keeps_files || task.spec.rules().keeps_files
}

/// Whether an ended task loses its files, even if it is the last one of its slot.
pub fn loses_files(task: &Task, has_failed: bool, need: SpaceNeed) -> bool {
    let runs_once = task.iteration > 0 || task.spec.restart.condition != RestartCondition::Any;
    // After a crash at its start, the next task gets the files that this one took over.
    let passes_files_on = task.files_from.is_some() && !task.ran_well();
    let is_needed = match need {
        SpaceNeed::Filling => true,
        SpaceNeed::NearlyFull => runs_once && !has_failed,
        SpaceNeed::Prune => false,
    };
    !(files_are_data(task) || passes_files_on || is_needed)
}

fn has_same_images(one: &Task, other: &Task) -> bool {
    (one.spec.containers().map(|own| &own.image)).eq(other.spec.containers().map(|own| &own.image))
}

/// Among all tasks of a node: the ended ones that have files, and lose them.
pub fn expendable_tasks<'a>(
    all: impl Iterator<Item = &'a Task>,
    has_files: impl Fn(&Task) -> bool,
    need: SpaceNeed,
) -> Vec<&'a Task> {
    let (live, mut ended): (Vec<&Task>, Vec<&Task>) = all.partition(|task| task.is_live());
    let awaited = BTreeSet::from_iter(live.iter().filter_map(|task| task.files_from));
    ended.retain(|task| !awaited.contains(&task.id) && has_files(task));
    let attempt = |task: &Task| (task.service, task.slot, task.iteration);
    ended.sort_by_key(|task| (attempt(task), task.meta.created_at));
    // Files stop being data when their slot has a later task that starts without them. A task with another image may never get it.
    let fresh = live.iter().filter(|task| task.files_from.is_none());
    let fresh = BTreeMap::from_iter(fresh.map(|task| (attempt(task), task)));
    let is_replaced = |task: &Task| {
        fresh.get(&attempt(task)).is_some_and(|next| {
            next.meta.created_at > task.meta.created_at && (next.has_started() || has_same_images(next, task))
        })
    };
    let mut expendable =
        Vec::from_iter(ended.extract_if(.., |task| need != SpaceNeed::Filling && is_replaced(task)));
    ended.retain(|task| !files_are_data(task));
    for of_slot in ended.chunk_by(|a, b| attempt(a) == attempt(b)) {
        if let Some((last, earlier)) = of_slot.split_last() {
            expendable.extend_from_slice(earlier);
            let has_failed = last.status.state == TaskState::Failed;
            expendable.extend(loses_files(last, has_failed, need).then_some(*last));
        }
    }
    expendable
}

#[cfg(test)]
mod tests {
    use model::object::SlotKey;
    use model::{TaskId, Timestamp};

    use super::*;

    #[test]
    fn a_service_that_runs_once_keeps_its_result_on_a_full_disk() {
        let mut task = Task::default();
        std::sync::Arc::make_mut(&mut task.spec).restart.condition = RestartCondition::OnFailure;
        assert_eq!(
            [false, true].map(|has_failed| loses_files(&task, has_failed, SpaceNeed::NearlyFull)),
            [false, true]
        );
    }

    #[test]
    fn a_greater_need_takes_more_files_but_never_those_of_a_restart() {
        use TaskState::{Assigned, Complete, Failed, Shutdown};
        // The ID, which is also the time, the slot, the run, the state, and the task whose files it takes.
        let tasks = [
            (3, 1, 0, Failed, None),
            (1, 1, 0, Failed, None),
            (2, 1, 0, Shutdown, None),
            (4, 2, 0, Complete, None),
            (5, 1, 1, Complete, None),
            (6, 1, 2, Failed, None),
            (7, 3, 0, Complete, None),
            (8, 3, 0, Assigned, Some(7)),
            (9, 4, 0, Failed, Some(100)),
            (10, 5, 0, Shutdown, None),
            (11, 5, 0, Assigned, None),
            (12, 6, 0, Shutdown, None),
            (13, 6, 0, Assigned, None),
        ]
        .map(|(id, slot, iteration, state, files_from)| {
            let mut task = Task {
                id: TaskId(u128::from(id)),
                slot: SlotKey::Replica(slot),
                iteration,
                keeps_files: state == Shutdown,
                files_from: files_from.map(TaskId),
                ..Task::default()
            };
            (task.meta.created_at, task.status.state) = (Timestamp(id), state);
            if id == 13 {
                std::sync::Arc::make_mut(&mut task.spec).container.image = "not-fetched".into();
            }
            task
        });
        for (need, wanted) in [
            (SpaceNeed::Filling, vec![1]),
            (SpaceNeed::NearlyFull, vec![10, 1, 3, 6, 4]),
            (SpaceNeed::Prune, vec![10, 1, 3, 5, 6, 4]),
        ] {
            let found = expendable_tasks(tasks.iter(), |_| true, need);
            assert_eq!(
                Vec::from_iter(found.iter().map(|task| task.id.0)),
                wanted,
                "{need:?}"
            );
        }
    }
}
