//! Deletes tasks that should be removed, and ended tasks beyond the history limit.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::{Cluster, Key, SlotKey, Task};
use model::spec::RestartPolicy;
use model::task_state::{DesiredState, TaskState};
use model::{ServiceId, TaskId};

use super::begun::{is_attempt, of_rollout, start_of_deadlines};
use super::kept_files;
use super::restart::{ended_by_itself, failed_revivals};
use crate::state::{Scratch, volumes};

/// Number of ended tasks that are kept for each slot while there is no cluster object.
const HISTORY_DEFAULT: i32 = 5;

/// Deletes ended tasks of a service: those that should be removed, and the oldest ones of each slot beyond the history
/// limit.
pub fn history(scratch: &mut Scratch, id: ServiceId) {
    // A task that this plan has given up may be the only sign that a volume has data.
    volumes::record_use(scratch, id);
    removed(scratch, id);
    let limit = scratch
        .cluster()
        .map_or(HISTORY_DEFAULT, |c| c.task_history_limit);
    // An open run needs its own tasks for counting. Tasks of ended runs are the history of their slot.
    let open: Vec<u64> = (scratch.service(id))
        .and_then(|s| Some(s.job.as_ref()?.open(&s.spec)))
        .unwrap_or_default();
    let mut slots: BTreeMap<(SlotKey, Option<u64>), Vec<Arc<Task>>> = BTreeMap::new();
    for task in scratch
        .tasks_of_service(id)
        .filter(|t| t.status.state.is_terminal())
    {
        let run = open.contains(&task.iteration).then_some(task.iteration);
        slots.entry((task.slot, run)).or_default().push(task.clone());
    }
    let rolled = scratch
        .service(id)
        .filter(|s| s.is_between_specs())
        .and_then(|s| Some((s.clone(), start_of_deadlines(scratch, s, s.update.as_ref()?))));
    for ((_, run), mut tasks) in slots {
        tasks.sort_by_key(|t| (t.meta.created_at, t.id));
        let dead: Vec<TaskId> = failed_revivals(&tasks).map(|(dead, _)| dead).collect();
        let holder = kept_files::holder(&tasks).cloned();
        let Some(last) = tasks.pop() else { continue };
        let counted = counted(&last.spec.restart);
        let mut more = kept(limit, counted) - 1;
        // One task stays at any limit: the completed task of a slot shows that the slot is done, and the deadline of a
        // rollout counts from its first attempt.
        let completed = (tasks.iter()).position(|t| run.is_some() && t.status.state == TaskState::Complete);
        let first = rolled.as_ref().and_then(|(service, since)| {
            let attempt = tasks.iter().position(|t| is_attempt(service, *since, t));
            attempt.or_else(|| tasks.iter().position(|t| of_rollout(service, t)))
        });
        if let Some(at) = completed.or(first) {
            tasks.remove(at);
            more = more.saturating_sub(1);
        }
        // The files of a slot outlive any number of tasks that could not start.
        let awaited = holder.filter(|t| t.keeps_files || last.keeps_files || last.files_from == Some(t.id));
        if let Some(at) = awaited.and_then(|holder| tasks.iter().position(|t| t.id == holder.id)) {
            tasks.remove(at);
        }
        if counted > 0 {
            // Tasks that the manager stopped do not count as attempts, so they are deleted first. The last task that
            // ran well stays, because it resets the restart delay.
            let grows = last.spec.restart.backs_off();
            let well = (tasks.iter().rev().find(|t| grows && t.ran_well())).map(|t| t.id);
            tasks.sort_by_key(|t| ended_by_itself(t) || well == Some(t.id));
        }
        // A task that died with its host is deleted last, because it shows that the failed starts after it do not count.
        tasks.sort_by_key(|t| dead.contains(&t.id));
        let surplus = tasks.len().saturating_sub(more);
        if surplus > 0 && !scratch.has_room(id) {
            return;
        }
        for task in tasks.iter().take(surplus) {
            scratch.delete(Key::Task(task.id));
        }
    }
}

/// The number of earlier tasks of a slot that the restart policy needs: to count restarts, and to count the failures in
/// a row while the delay grows.
fn counted(policy: &RestartPolicy) -> usize {
    let attempts = usize::try_from(policy.max_attempts).unwrap_or(usize::MAX);
    let steps = policy.steps() as usize;
    // A task that ran well may be between the counted ones.
    let between = usize::from(attempts > 0 && steps > 0);
    attempts.max(steps).saturating_add(between)
}

/// The number of ended tasks that are kept for each slot: `limit`, or more if `counted` earlier tasks are needed.
fn kept(limit: i32, counted: usize) -> usize {
    let limit = usize::try_from(limit).unwrap_or(Cluster::HISTORY_MAX);
    let wanted = match counted {
        0 => limit,
        counted => limit.max(counted.saturating_add(1)),
    };
    // The last task is always kept. Without it, a slot that must not restart would look like a new one.
    wanted.clamp(1, Cluster::HISTORY_MAX)
}

/// Deletes the tasks of a service that should be removed and have no process any more.
pub(super) fn removed(scratch: &mut Scratch, id: ServiceId) {
    let gone: Vec<TaskId> = scratch
        .tasks_of_service(id)
        .filter(|t| t.desired == DesiredState::Remove)
        .filter(|t| t.status.state.is_terminal() || t.node.is_none() || t.status.state < TaskState::Assigned)
        .map(|t| t.id)
        .collect();
    for task in gone {
        scratch.delete(Key::Task(task));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_covers_the_attempts_and_has_a_bound() {
        for (limit, attempts, want) in [
            (5, 0, 5),
            (5, 3, 5),
            (5, 9, 10),
            (0, 0, 1),
            (-1, 0, 100),
            (5, 1_000_000, 100),
            (5, usize::MAX, 100),
        ] {
            assert_eq!(kept(limit, attempts), want, "limit {limit}, attempts {attempts}");
        }
    }
}
