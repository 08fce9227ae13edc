//! What deploys and rollbacks mean for the services that run once.

use std::time::Duration;

use model::Timestamp;
use model::object::{DeployResult, Key, Object, RevisionKind, Service, Stack, Task};
use model::spec::DependencyCondition;
use model::task_state::TaskState;

use super::{State, stack_of_service};
use crate::txn::Action;

/// Covers late reports, and failures that take no measurable time.
const RETRY_MARGIN: Duration = Duration::from_secs(5);

/// Whether a task is meant to end: it belongs to a job, or another service waits for its completion.
pub(crate) fn runs_once(state: &State, task: &Task) -> bool {
    task.iteration > 0 || is_awaited(state, &task.service_name)
}

/// Whether another service waits for the completion of the service `name`.
pub(crate) fn is_awaited(state: &State, name: &str) -> bool {
    let dependents = state.dependents(name).into_iter();
    let mut wishes = (dependents.filter_map(|id| state.service(id))).flat_map(|s| &s.spec.task.depends_on);
    wishes.any(|d| d.service == name && d.condition == DependencyCondition::Completed)
}

/// Jobs with a schedule do not count, because they may never rest.
pub(crate) fn has_unfinished_run(state: &State, service: &Service) -> bool {
    service.spec.schedule.is_none()
        && (state.tasks_of_service(service.id)).any(|t| t.is_live() && t.is_running() && runs_once(state, t))
}

/// Whether each running task repeats failed attempts, and has not clearly outlasted them. Such a run may never end.
pub(crate) fn keeps_crashing(state: &State, job: &Service, now: Timestamp) -> bool {
    let length = |task: &Task, end: Timestamp| task.running_at.map_or(Duration::ZERO, |from| end.since(from));
    let mut running = state
        .tasks_of_service(job.id)
        .filter(|t| t.is_live() && t.is_running());
    running.all(|retry| {
        state.tasks_of_slot(job.id, retry.slot).any(|old| {
            old.status.state == TaskState::Failed
                && (old.spec_version, old.iteration) == (retry.spec_version, retry.iteration)
                && length(retry, now) <= length(old, old.over_at()) * 2 + RETRY_MARGIN
        })
    })
}

/// Whether the change of a service to `new`, or its removal, ends a run before its completion.
pub(super) fn cuts_run(state: &State, old: &Service, new: Option<&Service>) -> bool {
    new.is_none_or(|new| !old.spec.task.runs_like(&new.spec.task)) && has_unfinished_run(state, old)
}

/// The service whose run an action ends before its completion.
pub(crate) fn interrupted_by<'a>(state: &'a State, action: &Action) -> Option<&'a Service> {
    let (id, new) = if let Action::Put(Object::Service(new)) = action {
        (new.id, Some(&**new))
    } else if let Action::Delete(Key::Service(id)) = action {
        (*id, None)
    } else {
        return None;
    };
    let old: &Service = state.service(id)?;
    cuts_run(state, old, new).then_some(old)
}

/// Whether all services of a revision have worked, so that its migrations have completed once.
pub(crate) fn has_worked(stack: &Stack, number: u64) -> bool {
    stack
        .result(number)
        .is_some_and(|r| r.result == DeployResult::Succeeded && !r.leaves_faults)
}

/// Whether a rollback to a revision that has worked has brought this version of a job back. Data does not go back, so the job may refuse it.
pub(crate) fn is_repeated_by_rollback(state: &State, job: &Service) -> bool {
    let Some(stack) = stack_of_service(job).and_then(|name| state.stack(name)) else {
        return false;
    };
    let last = stack.history.iter().rev().find_map(|revision| {
        let is_same = |old: &Object| matches!(old, Object::Service(old) if old.id == job.id && old.spec.task.runs_like(&job.spec.task));
        let has_brought_it = revision.changed.contains(&Key::Service(job.id)) && !revision.before.iter().any(is_same);
        stack.result(revision.number).filter(|r| has_brought_it || r.kind == RevisionKind::Deploy)
    });
    let target = last
        .filter(|r| r.kind == RevisionKind::Rollback)
        .and_then(|r| r.back_to);
    !state.is_hook(job) && target.is_some_and(|number| has_worked(stack, number))
}
