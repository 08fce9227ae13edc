//! What deploys and rollbacks mean for the services that run once.

use model::object::{DeployResult, Key, Object, RevisionKind, Service, Stack};

use super::{State, stack_of_service};
use crate::txn::Action;

fn dependents<'a>(state: &'a State, name: &str) -> Vec<&'a Service> {
    let ids = state.dependents(name).into_iter();
    ids.filter_map(|id| Some(&**state.service(id)?)).collect()
}

/// Applies [`model::spec::ServiceSpec::runs_once`] to a stored service.
pub(crate) fn runs_once(state: &State, service: &Service) -> bool {
    let completion = service.completion(state.tasks_of_service(service.id).map(|task| &**task));
    let others = dependents(state, &service.spec.name)
        .into_iter()
        .map(|other| &*other.spec);
    service
        .spec
        .runs_once(completion.is_some_and(|(done, all)| done >= all.max(1)), others)
}

/// Whether a service is a migration: another one waits for its completion.
pub(crate) fn is_awaited(state: &State, name: &str) -> bool {
    dependents(state, name)
        .iter()
        .any(|other| other.spec.awaits(name))
}

/// Whether a service that runs once is at work.
pub(crate) fn has_unfinished_run(state: &State, service: &Service) -> bool {
    state
        .tasks_of_service(service.id)
        .any(|t| t.is_live() && t.is_running())
        && runs_once(state, service)
}

fn ends_tasks(old: &Service, new: Option<&Service>) -> bool {
    new.is_none_or(|new| !old.spec.task.runs_like(&new.spec.task))
}

/// Whether the change of a service to `new`, or its removal, ends its run before the completion.
pub(super) fn cuts_run(state: &State, old: &Service, new: Option<&Service>) -> bool {
    ends_tasks(old, new) && has_unfinished_run(state, old)
}

/// The services that run once, and lose their running tasks or a working dependency in their stack by an action.
pub(crate) fn interrupted_by<'a>(state: &'a State, action: &Action) -> Vec<&'a Service> {
    let (id, new) = if let Action::Put(Object::Service(new)) = action {
        (new.id, Some(&**new))
    } else if let Action::Delete(Key::Service(id)) = action {
        (*id, None)
    } else {
        return Vec::new();
    };
    let Some(old) = state.service(id).filter(|old| ends_tasks(old, new)) else {
        return Vec::new();
    };
    let mut affected = vec![&**old];
    // A job may be waiting for the repair of its database.
    if state.tasks_of_service(id).any(|t| t.is_ready()) {
        let is_of_stack = |job: &&Service| {
            stack_of_service(job) == stack_of_service(old) && job.spec.one_off_of().is_none()
        };
        affected.extend(dependents(state, &old.spec.name).into_iter().filter(is_of_stack));
    }
    affected.retain(|job| has_unfinished_run(state, job));
    affected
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
