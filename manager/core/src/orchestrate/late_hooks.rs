//! Ends the wait of a hook for a new workload that does not get ready. The workload may need the work of that hook.

use std::time::Duration;

use model::Timestamp;
use model::object::{Service, Task};
use model::spec::{Dependency, DependencyCondition, TaskSpec};
use model::task_state::TaskState;

use super::Wake;
use super::dependencies::{holds, task_is_blocked};
use crate::network::routes::service_named;
use crate::state::{Scratch, State};

/// Longest wait of a hook for a workload that has started. Without `--wait`, Helm does not wait at all.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// When the hook with the `waiting` task stops to wait for a dependency; `None`: never. A workload that was updated has had a version
/// before, which the hook may break.
fn end_of_wait(state: &State, waiting: &Task, on: &Dependency) -> Option<Timestamp> {
    let workload = service_named(state, &on.service).filter(|own| {
        on.condition == DependencyCondition::Healthy && own.update.is_none() && !own.is_stopped
    })?;
    let started = state.tasks_of_service(workload.id).filter(|t| {
        matches!(
            t.status.state,
            TaskState::Starting | TaskState::Running | TaskState::Failed
        )
    });
    Some(started.map(|t| t.status.at).min()?.max(waiting.meta.created_at) + WAIT_MAX)
}

/// Whether a prepared task must still wait for a dependency.
pub(super) fn is_blocked(
    scratch: &mut Scratch,
    service: &Service,
    waiting: &Task,
    now: Timestamp,
    wake: &mut Wake,
) -> bool {
    if !scratch.is_hook(service) {
        return task_is_blocked(scratch, service, &waiting.spec, waiting.spec_version);
    }
    let mut spec = TaskSpec::clone(&waiting.spec);
    spec.depends_on.retain(|on| {
        let end = end_of_wait(scratch, waiting, on).filter(|_| !holds(scratch, on));
        wake.at_some(end.filter(|at| *at > now));
        end.is_none_or(|at| at > now)
    });
    task_is_blocked(scratch, service, &spec, waiting.spec_version)
}
