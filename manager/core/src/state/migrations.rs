//! What deploys and rollbacks mean for the services that run once.

use std::collections::BTreeSet;
use std::time::Duration;

use model::Timestamp;
use model::object::{DeployResult, Key, Object, RevisionKind, Service, Stack, Task};
use model::task_state::TaskState;

use super::{State, stack_of_service};
use crate::txn::{Action, Txn};

/// Covers late reports, and failures that take no measurable time.
const RETRY_MARGIN: Duration = Duration::from_secs(5);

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

/// Whether each running task repeats a failed attempt that `counts`, which gets the retry and then that attempt.
fn only_retries(state: &State, job: &Service, counts: impl Fn(&Task, &Task) -> bool) -> bool {
    let mut running = state
        .tasks_of_service(job.id)
        .filter(|t| t.is_live() && t.is_running());
    running.all(|retry| {
        state.tasks_of_slot(job.id, retry.slot).any(|old| {
            old.status.state == TaskState::Failed
                && (old.spec_version, old.iteration) == (retry.spec_version, retry.iteration)
                && counts(retry, old)
        })
    })
}

/// Whether each running task repeats failed attempts, and has not clearly outlasted them. Such a run may never end.
pub(crate) fn keeps_crashing(state: &State, job: &Service, now: Timestamp) -> bool {
    let length = |task: &Task, end: Timestamp| task.running_at.map_or(Duration::ZERO, |from| end.since(from));
    only_retries(state, job, |retry, old| {
        length(retry, now) <= length(old, old.over_at()) * 2 + RETRY_MARGIN
    })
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
    // If the database is not ready, or the job has failed with it, the change may be the repair.
    if state.tasks_of_service(id).any(|t| t.is_ready()) {
        let is_served = |job: &&Service| {
            stack_of_service(job) == stack_of_service(old)
                && job.spec.one_off_of().is_none()
                && !only_retries(state, job, |_, _| true)
        };
        affected.extend(dependents(state, &old.spec.name).into_iter().filter(is_served));
    }
    affected.retain(|job| has_unfinished_run(state, job));
    affected
}

/// A warning for each job that `counts`, and whose run a transaction interrupts.
pub(crate) fn interruptions(state: &State, txn: &Txn, counts: impl Fn(&Service) -> bool) -> Vec<String> {
    let cut = (txn.actions.iter()).flat_map(|action| interrupted_by(state, action));
    let names = BTreeSet::from_iter(cut.filter(|job| counts(job)).map(|job| &job.spec.name));
    Vec::from_iter(names.into_iter().map(|job| {
        format!(
            "service {job} has not finished its run, and this change interrupts it: check its data for half-done work"
        )
    }))
}

/// The warnings of a command that changes services outside a deploy: one for each migration that it interrupts.
pub(crate) fn interrupted_migrations(state: &State, txn: &Txn) -> Vec<String> {
    interruptions(state, txn, |job| is_awaited(state, &job.spec.name))
}

/// Whether all services of a revision have worked, so that its migrations have completed once.
pub(crate) fn has_worked(stack: &Stack, number: u64) -> bool {
    stack
        .result(number)
        .is_some_and(|r| r.result == DeployResult::Succeeded && !r.leaves_faults)
}

/// Whether a rollback to a revision that has worked has brought this version of a job back. Data does not go back, so the job may refuse it.
pub fn is_repeated_by_rollback(state: &State, job: &Service) -> bool {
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
