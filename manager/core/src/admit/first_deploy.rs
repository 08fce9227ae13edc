//! Keeps what an earlier deploy has settled: the values of generated secrets, the volumes of slots, and jobs that have done their work.

use std::sync::Arc;

use model::job::RunState;
use model::object::{ObjectKind, Service, Stack};
use model::spec::{
    GENERATED_LABEL, Generated, Mount, MountKind, RUNS_AT_INSTALL, RUNS_AT_UPGRADE, RUNS_LABEL, STACK_LABEL,
    SecretSpec, ServiceMode, ServiceSpec, StackSpec,
};

use super::Refusal;
use super::anonymous_volumes::is_anonymous;
use crate::orchestrate::shortfall::{has_ended, has_failed_for_good};
use crate::stacks;
use crate::stacks::generated::{self, OUTSIDE_DATA_LABEL};
use crate::state::{Kind, Scratch, State};

/// Whether a mount has data that `down -v` leaves.
fn outlives_stack(mount: &Mount) -> bool {
    let is_external = matches!(&mount.kind, MountKind::Volume { name, labels, .. } if !name.is_empty() && !labels.contains_key(STACK_LABEL));
    !mount.read_only && (is_external || mount.node_path().is_some())
}

/// Refuses to take the volumes of its slots from an ordered service, or to put such volumes in place of its data.
pub(super) fn check_slot_volumes(state: &State, stack: &StackSpec) -> Result<(), Refusal> {
    let is_of_slot = |mount: &Mount| {
        mount
            .disk_volume()
            .is_some_and(|v| v.is_named_by_slot() && !is_anonymous(v.name))
    };
    for new in stack.services.iter().filter(|new| new.slots.is_ordered()) {
        let Some(old) = state.services().find(|old| {
            old.spec.name == new.name && old.spec.labels.get(STACK_LABEL) == Some(&stack.namespace)
        }) else {
            continue;
        };
        for was in old.spec.task.mounts() {
            if let Some(volume) = was.disk_volume()
                && new
                    .task
                    .mounts()
                    .filter_map(Mount::disk_volume)
                    .all(|v| v.name != volume.name)
                && (is_of_slot(was)
                    || new
                        .task
                        .mounts()
                        .any(|is| is.target == was.target && is_of_slot(is)))
            {
                return Err(Refusal::invalid(format!(
                    "stack {} was not changed: service {1} would start without the data of volume {2} at {3}. Keep that volume or claim template, or run `rswarm service rm {1}` first, which leaves the data in its volumes",
                    stack.namespace, new.name, volume.name, was.target
                )));
            }
        }
    }
    Ok(())
}

/// The name of a generated secret with another value, which a service with data drops while it gets `secret`.
fn replaced_secret(
    state: &State,
    stack: &str,
    secret: &SecretSpec,
    old: &[Arc<ServiceSpec>],
    new: &[ServiceSpec],
) -> Option<String> {
    let uses = |spec: &ServiceSpec, name: &str| spec.task.secrets().any(|used| used.name == name);
    let has_data = |mount: &Mount| mount.disk_volume().is_some() || outlives_stack(mount);
    let mut dropped = Vec::new();
    for new in new
        .iter()
        .filter(|new| uses(new, &secret.name) && new.task.mounts().any(has_data))
    {
        let had = old
            .iter()
            .filter(|old| old.name == new.name)
            .flat_map(|old| old.task.secrets());
        dropped.extend(
            had.filter(|was| !uses(new, &was.name))
                .filter_map(|was| generated::last_version(state, stack, &was.name))
                .filter(|was| was.spec.labels.contains_key(GENERATED_LABEL)),
        );
    }
    let first = dropped.first()?;
    dropped
        .iter()
        .all(|was| was.spec.data != secret.data)
        .then(|| first.spec.name.clone())
}

/// Gives the generated secrets of a request the values that the stack has. Returns warnings.
pub(super) fn keep_secrets(state: &State, stack: &mut StackSpec) -> Result<Vec<String>, Refusal> {
    if stack
        .secrets
        .iter()
        .all(|spec| Generated::of(&spec.labels).is_none())
    {
        return Ok(Vec::new());
    }
    let name = &stack.namespace;
    let services = stacks::remembered_services(state, name);
    let mut mounts = services
        .iter()
        .map(|spec| &**spec)
        .chain(&stack.services)
        .flat_map(|spec| spec.task.mounts());
    let has_outside_data = mounts.any(outlives_stack);
    let has_past = state.has_stack(name) || generated::has_volumes(state, name);
    let (mut kept, mut new, mut doubtful) = (Vec::new(), Vec::new(), Vec::new());
    for spec in &mut stack.secrets {
        let Some(wish) = Generated::of(&spec.labels) else {
            continue;
        };
        spec.labels
            .insert(GENERATED_LABEL.into(), Generated::Keep.as_str().into());
        let last = generated::last_version(state, name, &spec.name);
        let was_outside = last
            .as_ref()
            .is_some_and(|last| last.spec.labels.contains_key(OUTSIDE_DATA_LABEL));
        let is_outside = has_outside_data || was_outside;
        if is_outside {
            spec.labels.insert(OUTSIDE_DATA_LABEL.into(), "true".into());
        }
        if !(has_past || (is_outside && last.is_some())) {
            continue;
        }
        if last.is_none()
            && wish != Generated::Replace
            && let Some(was) = replaced_secret(state, name, spec, &services, &stack.services)
        {
            return Err(Refusal::invalid(format!(
                "stack {name} was not changed: the generated secret {0} would replace {was}, and a database would refuse a new password. Set the old name or the old password in the values of the chart, or add --new-secrets={0}",
                spec.name
            )));
        }
        match (wish, last) {
            (_, Some(last)) if last.spec.data == spec.data => {}
            (Generated::Keep, Some(last)) if !last.spec.data.is_empty() => {
                spec.data.clone_from(&last.spec.data);
                kept.push(spec.name.clone());
            }
            (Generated::Keep, _) => new.push(spec.name.clone()),
            (Generated::Ask, Some(_)) => doubtful.push(spec.name.clone()),
            (Generated::Ask, None) | (Generated::Replace, _) => {}
        }
    }
    if !doubtful.is_empty() {
        return Err(Refusal::invalid(format!(
            "stack {name} was not changed: Helm may have made up the new values of the secrets {:.1000}, and a database would refuse a new password. Add --keep-secrets or --new-secrets, or deploy the folder of the chart",
            doubtful.join(", ")
        )));
    }
    let told = [
        (kept, "keep their values (--new-secrets=NAME replaces one)"),
        (
            new,
            "are new, and may not fit the data and the other secrets that the stack has",
        ),
    ];
    let told = told.iter().filter(|(names, _)| !names.is_empty());
    Ok(told
        .map(|(names, what)| format!("these generated secrets {what}: {:.1000}", names.join(", ")))
        .collect())
}

/// Keeps a rollback from replacing generated secrets, because the data does not go back. Returns a warning.
///
/// A value that the user has set since does go back, and so does one that the last change has replaced, if only that change is undone.
/// Neither does after a removal of the stack, whose data may have been set up again.
pub(super) fn keep_secrets_in_rollback(
    state: &State,
    stack: &mut StackSpec,
    record: &Stack,
    number: u64,
) -> Option<String> {
    let was_removed = record.history.iter().any(|r| r.number > number && r.is_removed);
    let is_undo = !was_removed && record.previous().is_some_and(|r| r.number == number);
    let mut differing = Vec::new();
    for spec in &mut stack.secrets {
        let Some(last) = generated::last_version(state, &stack.namespace, &spec.name) else {
            continue;
        };
        if last.spec.labels.contains_key(GENERATED_LABEL)
            || (was_removed && spec.labels.contains_key(GENERATED_LABEL))
        {
            let differs = last.spec.data != spec.data;
            differing.extend(differs.then(|| spec.name.clone()));
            if !(is_undo && differs) {
                *spec = (*last.spec).clone();
            }
        }
    }
    let fate = if is_undo {
        "get their earlier values back (if a database already has the new ones, roll back once more)"
    } else {
        "keep their present values, because a rollback does not change data"
    };
    (!differing.is_empty()).then(|| format!("these generated secrets {fate}: {:.1000}", differing.join(", ")))
}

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
