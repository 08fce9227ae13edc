//! Shows the tasks of a replica as the one container that Compose would have.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::{Service, SlotKey, Task};
use model::spec::ServiceMode;
use model::task_state::{DesiredState, TaskState};

use crate::locate::has_process;

/// What the managers know about a replica, and its node does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplicaState {
    /// The state is that of the task's container.
    OfContainer,
    /// The service is stopped, and has no task with its present spec. The task is only a description, without an ID.
    Created,
    /// The task has ended by itself, and the next one waits for its start.
    Restarting,
    /// The node of the task is down, so the container may still run.
    Unknown,
}

/// Chooses from the tasks of a slot, the oldest first. A task that has not started stands back for the one that it continues.
fn of_slot(tasks: &[Arc<Task>]) -> Option<(Arc<Task>, ReplicaState)> {
    if let Some(running) = tasks.iter().rfind(|task| has_process(task)) {
        return Some((running.clone(), ReplicaState::OfContainer));
    }
    let newest = tasks.last()?;
    let last = tasks.iter().rfind(|task| task.has_started()).unwrap_or(newest);
    let is_continued = last.iteration == newest.iteration && last.spec.runs_like(&newest.spec);
    Some(match last.status.state {
        TaskState::Orphaned => (last.clone(), ReplicaState::Unknown),
        _ if !is_continued => (newest.clone(), ReplicaState::OfContainer),
        TaskState::Complete | TaskState::Failed if newest.is_live() => {
            (last.clone(), ReplicaState::Restarting)
        }
        _ => (last.clone(), ReplicaState::OfContainer),
    })
}

/// One task for each replica of a service, with its state. During a start-first update, a replica has two.
pub(super) fn of(service: &Service, mut tasks: Vec<Arc<Task>>) -> Vec<(Arc<Task>, ReplicaState)> {
    tasks.retain(|task| {
        let is_outdated =
            task.desired == DesiredState::Remove || (service.is_stopped && !service.is_current(task));
        !is_outdated || !task.status.state.is_terminal() || task.status.state == TaskState::Orphaned
    });
    tasks.sort_by_key(|task| (task.slot, task.meta.created_at, task.id));
    let chosen = tasks.chunk_by(|a, b| a.slot == b.slot).filter_map(of_slot);
    let mut slots = BTreeMap::from_iter(chosen.map(|replica| (replica.0.slot, replica)));
    if service.is_stopped {
        let count = match service.spec.mode {
            ServiceMode::Replicated { replicas } => replicas,
            ServiceMode::ReplicatedJob { completions, .. } => completions,
            // The managers choose the nodes at the start.
            ServiceMode::Global | ServiceMode::GlobalJob => slots.is_empty().into(),
        };
        let mut described = Task {
            service_name: service.spec.name.clone(),
            spec: Arc::new(service.spec.task.clone()),
            ..Task::default()
        };
        described.meta.created_at = service.meta.updated_at;
        for slot in (1..=count).map(SlotKey::Replica) {
            described.slot = slot;
            slots
                .entry(slot)
                .or_insert_with(|| (Arc::new(described.clone()), ReplicaState::Created));
        }
    }
    let mut shown = Vec::new();
    for (chosen, state) in slots.into_values() {
        let is_beside =
            |t: &&Arc<Task>| t.slot == chosen.slot && t.id != chosen.id && t.fills_slot() && has_process(t);
        shown.extend(
            tasks
                .iter()
                .filter(is_beside)
                .map(|t| (t.clone(), ReplicaState::OfContainer)),
        );
        shown.push((chosen, state));
    }
    shown
}

#[cfg(test)]
mod tests {
    use model::spec::ServiceSpec;
    use model::{ServiceId, Timestamp};

    use super::*;

    #[test]
    fn both_containers_of_a_start_first_update_are_shown() {
        let service = Service::new(ServiceId(1), Default::default(), ServiceSpec::default());
        let tasks = [(1, TaskState::Running), (2, TaskState::Starting)].map(|(id, state)| {
            let mut task = Task {
                id: model::TaskId(id),
                desired: DesiredState::Running,
                ..Task::default()
            };
            task.status.state = state;
            task.status.container.get_or_insert_default().pid = 7;
            Arc::new(task)
        });
        assert_eq!(of(&service, tasks.into()).len(), 2);
    }

    #[test]
    fn a_replica_has_the_state_that_its_container_has_in_compose() {
        use ReplicaState::{Created, OfContainer, Restarting, Unknown};
        use TaskState::{Complete, Failed, New, Orphaned, Pending, Ready, Running, Shutdown};
        // Whether the service is stopped; the tasks, each with whether it has started and has the present spec; the result.
        #[rustfmt::skip]
        let rows = [
            ("after create",      true,  vec![],                                              (New, Created)),
            ("created anew",      true,  vec![(Shutdown, true, false)],                       (New, Created)),
            ("stopped",           true,  vec![(Shutdown, true, true)],                        (Shutdown, OfContainer)),
            ("before its start",  false, vec![(Ready, false, true)],                          (Ready, OfContainer)),
            ("done",              false, vec![(Complete, true, true)],                        (Complete, OfContainer)),
            ("crashing",          false, vec![(Failed, true, true), (Ready, false, true)],    (Failed, Restarting)),
            ("stopped in a loop", true,  vec![(Failed, true, true), (Shutdown, false, true)], (Failed, OfContainer)),
            ("corrected",         false, vec![(Failed, true, false), (Ready, false, true)],   (Ready, OfContainer)),
            ("on a silent node",  false, vec![(Orphaned, true, true), (Pending, false, true)], (Orphaned, Unknown)),
            ("moved from there",  false, vec![(Orphaned, true, true), (Running, true, true)], (Running, OfContainer)),
        ];
        for (name, is_stopped, tasks, wanted) in rows {
            let spec = ServiceSpec {
                mode: ServiceMode::Replicated { replicas: 1 },
                ..ServiceSpec::default()
            };
            let mut service = Service::new(ServiceId(1), Default::default(), spec);
            service.is_stopped = is_stopped;
            let tasks = tasks
                .into_iter()
                .zip(1..)
                .map(|((state, has_started, is_current), time)| {
                    let mut task = Task {
                        slot: SlotKey::Replica(1),
                        desired: DesiredState::Running,
                        running_at: has_started.then_some(Timestamp(time)),
                        spec_version: service.spec_version,
                        ..Task::default()
                    };
                    (task.status.state, task.meta.created_at) = (state, Timestamp(time));
                    if !is_current {
                        task.spec_version += 1;
                        Arc::make_mut(&mut task.spec).container.image = "other".into();
                    }
                    Arc::new(task)
                });
            let shown = of(&service, tasks.collect());
            let states = Vec::from_iter(shown.iter().map(|(task, state)| (task.status.state, *state)));
            assert_eq!(states, [wanted], "{name}");
        }
    }
}
