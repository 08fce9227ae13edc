//! If no task of a service is running, its first task starts only when all dependencies of the service are satisfied.
//! A spec that has run before may start again without them, except in a job. The successor of a task needs no later migration than its own.
//!
//! The user of a Compose project expects three more things. A restart is no first start. A program that has crashed has started.
//! An optional dependency holds nothing back once `ps` shows it as stopped, failed or not ready.

use std::collections::BTreeSet;

use manager_core::{Kind, State};
use model::job::RunState;
use model::object::{Key, Object, Task, UpdateState};
use model::spec::{Dependency, DependencyCondition, Life, RestartCondition, ServiceMode};
use model::task_state::{DesiredState, TaskState};

use super::Seen;
use crate::sim::operator;

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    for change in &seen.changes.items {
        let Some(Object::Task(after)) = &change.after else {
            continue;
        };
        let waited = match &change.before {
            Some(Object::Task(before)) => before.desired == DesiredState::Ready,
            _ => true,
        };
        let let_run = waited && after.desired == DesiredState::Running;
        if !let_run
            || (seen.before.tasks_of_service(after.service)).any(|t| t.status.state == TaskState::Running)
        {
            continue;
        }
        let has_run =
            |t: &Task| t.has_started() && t.desired != DesiredState::Remove && has_same_settings(t, after);
        if after.iteration == 0 && (seen.before.tasks_of_service(after.service)).any(|t| has_run(t)) {
            continue;
        }
        let is_passed = has_had_its_migration(seen.before, after);
        let is_needed = |d: &&Dependency| !(is_passed && d.condition == DependencyCondition::Completed);
        // The run of a job may end in the same entry that starts the waiting tasks.
        let lacks = |state: &State| {
            after
                .spec
                .depends_on
                .iter()
                .filter(is_needed)
                .find(|d| !holds(state, d))
                .cloned()
        };
        if let (Some(lacking), Some(_)) = (lacks(seen.before), lacks(seen.after)) {
            return Err(format!(
                "task {} should start, but this dependency is not satisfied: {lacking:?}",
                after.name()
            ));
        }
    }
    Ok(())
}

/// Whether a task of a server follows one that has started, and its dependencies have let its spec start before. A rollback
/// has a migration of its own.
fn has_had_its_migration(state: &State, task: &Task) -> bool {
    let Some(service) = state.service(task.service) else {
        return false;
    };
    let mut needs = state.services().flat_map(|s| &s.spec.task.depends_on);
    let goes_back = service.update.as_ref().is_some_and(|update| {
        use UpdateState::{RollbackCompleted, RollbackPaused, RollbackStarted};
        matches!(update.state, RollbackStarted | RollbackPaused | RollbackCompleted)
    });
    !service.spec.mode.is_job()
        && !goes_back
        && !needs.any(|on| on.service == service.spec.name && on.condition == DependencyCondition::Completed)
        && !service.unstarted_versions.contains(&task.spec_version)
        && state
            .tasks_of_service(service.id)
            .any(|t| t.has_started() && t.desired != DesiredState::Remove)
}

/// Whether the user has written the same for both tasks. No Compose file contains the number of restarts.
fn has_same_settings(earlier: &Task, new: &Task) -> bool {
    let mut written = (*new.spec).clone();
    if written.life() == Life::Compose {
        written.force_update = earlier.spec.force_update;
    }
    operator::has_same_containers(&earlier.spec, &written)
}

/// Whether a dependency is satisfied.
fn holds(state: &State, dependency: &Dependency) -> bool {
    let Some(Key::Service(id)) = state.named(Kind::Service, &dependency.service) else {
        return dependency.optional;
    };
    let Some(service) = state.service(id) else {
        return false;
    };
    let slots = |which: &dyn Fn(&Task) -> bool| {
        let tasks = state.tasks_of_service(id).filter(|t| which(t));
        tasks.map(|t| t.slot).collect::<BTreeSet<_>>().len()
    };
    let wanted = match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas as usize,
        _ => slots(&|t| t.is_live()),
    };
    let ends = service.spec.mode.is_job() || service.spec.task.restart.condition != RestartCondition::Any;
    let runs = |t: &Task| t.status.state == TaskState::Running && t.desired == DesiredState::Running;
    let starts = |t: &Task| {
        t.spec.available_at_start
            && t.status.state == TaskState::Starting
            && t.desired == DesiredState::Running
    };
    let ended = |t: &Task| t.status.state == TaskState::Complete;
    let is_of_project = service.spec.task.life() == Life::Compose;
    let crashed = |t: &Task| is_of_project && t.status.state == TaskState::Failed && t.has_started();
    let shows_trouble = |t: &Task| {
        matches!(t.status.state, TaskState::Failed | TaskState::Rejected)
            || (t.is_live() && t.status.unready)
            || (t.iteration > 0 && t.status.state.is_terminal() && !ended(t))
    };
    if is_of_project && dependency.optional && (service.is_stopped || slots(&shows_trouble) > 0) {
        return true;
    }
    match dependency.condition {
        DependencyCondition::Started => {
            slots(&|t| runs(t) || starts(t) || crashed(t) || (ends && ended(t))) > 0
        }
        DependencyCondition::Healthy => wanted > 0 && slots(&|t| runs(t) && !t.status.unready) >= wanted,
        DependencyCondition::Completed => match service.job.as_ref() {
            Some(job) => job.runs.last().is_some_and(|r| r.state == RunState::Completed),
            None => ends && wanted > 0 && slots(&ended) >= wanted,
        },
    }
}
