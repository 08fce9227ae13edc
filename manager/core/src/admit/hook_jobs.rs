//! Decides which jobs with [`RUNS_LABEL`] a change of their stack runs.

use std::sync::Arc;

use model::job::RunState;
use model::object::{ObjectKind, Service};
use model::spec::{
    RUNS_AT_INSTALL, RUNS_AT_UPGRADE, RUNS_LABEL, STACK_LABEL, ServiceMode, ServiceSpec, StackSpec,
};

use crate::orchestrate::shortfall::{has_ended, has_failed_for_good};
use crate::stacks::generated;
use crate::state::{Kind, Scratch, State};

/// Skips the jobs for upgrades if the stack has no services yet. Returns a warning if it has data.
///
/// Such a job cannot run even then: it may need a database that waits for its completion.
pub(super) fn skip_upgrade_jobs_at_install(state: &State, stack: &mut StackSpec) -> Option<String> {
    if state
        .services()
        .any(|old| old.spec.labels.get(STACK_LABEL) == Some(&stack.namespace))
    {
        return None;
    }
    let skipped = skip_upgrade_jobs(stack).join(", ");
    (!skipped.is_empty() && generated::has_volumes(state, &stack.namespace)).then(|| format!(
        "stack {} has volumes but no services, so this deploy is an install, and skips these jobs for upgrades: {skipped:.1000}. If the data needs them, deploy once more", stack.namespace))
}

/// Lets the jobs for upgrades complete without a task. Returns their names.
pub(super) fn skip_upgrade_jobs(stack: &mut StackSpec) -> Vec<String> {
    let mut skipped = Vec::new();
    for spec in &mut stack.services {
        if spec
            .labels
            .get(RUNS_LABEL)
            .is_some_and(|runs| runs == RUNS_AT_UPGRADE)
            && let ServiceMode::ReplicatedJob { completions, .. } = &mut spec.mode
        {
            *completions = 0;
            skipped.push(spec.name.clone());
        }
    }
    skipped
}

/// Whether a job with [`RUNS_LABEL`] has done its work, so that a stop, start or restart of its stack must not repeat it.
pub(super) fn is_settled(service: &Service) -> bool {
    let last = service.job.as_ref().and_then(|job| job.runs.last());
    service.spec.labels.contains_key(RUNS_LABEL)
        && service.spec.schedule.is_none()
        && !service.is_stopped
        && last.is_some_and(|run| run.state == RunState::Completed)
}

/// Skips new jobs for installs if the request drops a completed one, because charts put their version in such names. Returns a warning.
pub(super) fn skip_renamed_install_jobs(state: &State, stack: &mut StackSpec) -> Option<String> {
    let is_for_install = |spec: &ServiceSpec| {
        spec.labels
            .get(RUNS_LABEL)
            .is_some_and(|runs| runs == RUNS_AT_INSTALL)
    };
    let dropped = state.services().find(|old| {
        is_for_install(&old.spec)
            && is_settled(old)
            && old.spec.labels.get(STACK_LABEL) == Some(&stack.namespace)
            && stack.services.iter().all(|new| new.name != old.spec.name)
            && stack
                .starts
                .iter()
                .all(|starts| !starts.kept.contains(&old.spec.name))
    })?;
    let mut skipped = Vec::new();
    for spec in &mut stack.services {
        if is_for_install(spec)
            && spec.task.force_update == 0
            && state.named(Kind::Service, &spec.name).is_none()
            && let ServiceMode::ReplicatedJob { completions, .. } = &mut spec.mode
        {
            *completions = 0;
            skipped.push(spec.name.clone());
        }
    }
    (!skipped.is_empty()).then(|| format!("job {} has completed the install, so these new jobs for installs are skipped (--force-recreate runs them): {:.1000}", dropped.spec.name, skipped.join(", ")))
}

/// Keeps a request from repeating the completed jobs with [`RUNS_LABEL`], unless it forces them.
pub(super) fn keep_completed_jobs(state: &State, scratch: &mut Scratch, stack: &mut StackSpec) {
    for spec in stack
        .services
        .iter_mut()
        .filter(|spec| spec.mode.is_job() && spec.task.force_update == 0)
    {
        let Some(runs) = spec
            .labels
            .get(RUNS_LABEL)
            .filter(|runs| *runs != RUNS_AT_UPGRADE)
        else {
            continue;
        };
        let old = state
            .named(Kind::Service, &spec.name)
            .and_then(|key| state.object(key));
        let old = old
            .filter(|old| old.stack() == Some(stack.namespace.as_str()))
            .and_then(Service::of);
        let Some(old) =
            old.filter(|old| !old.is_stopped && has_ended(state, old) && !has_failed_for_good(state, old))
        else {
            continue;
        };
        if runs == RUNS_AT_INSTALL {
            let wanted = std::mem::replace(spec, (*old.spec).clone()).task.depends_on;
            // The job lets go of services that the files have dropped. As an update, this would repeat it.
            spec.task
                .depends_on
                .retain(|on| wanted.iter().any(|new| new.service == on.service));
            if spec.task.depends_on != old.spec.task.depends_on {
                scratch.edit_service(old.id, |job| job.spec = Arc::new(spec.clone()));
            }
            spec.task.force_update = 0;
        }
        if let Some(starts) = &mut stack.starts {
            starts.started.retain(|name| *name != spec.name);
        }
    }
}
