//! Replaces the spec of a service, and keeps the old spec for rollbacks.

use std::sync::Arc;

use model::object::{REVISIONS_MAX, RevisionOrigin, Service, UpdateState, UpdateStatus};
use model::spec::{
    Dependency, DependencyCondition, STACK_LABEL, SecretRef, ServiceMode, ServiceSpec, TaskSpec,
    has_further_user,
};
use model::{ServiceId, Timestamp};

use super::copied_mounts::keep_followed_files;
use super::first_start;
use crate::allocate;
use crate::network::routes;
use crate::schedule::{path_homes, writers};
use crate::state::deploy_records::{goes_back, scaled_like};
use crate::state::{Scratch, State, crashes, returning_files};

pub(crate) fn made(cause: &str, at: Timestamp) -> RevisionOrigin {
    RevisionOrigin {
        at,
        by: String::new(),
        cause: cause.into(),
    }
}

/// Starts the rollout of a new spec. A rollback returns to the last spec that was rolled out completely. So a second
/// change during a bad rollout does not make the bad spec the target of a rollback.
pub(crate) fn begin(scratch: &mut Scratch, id: ServiceId, spec: ServiceSpec, now: Timestamp) {
    note_change(scratch, id, &spec, now);
    if scratch
        .service(id)
        .is_some_and(|s| scaled_like(&s.spec, &spec) != spec)
    {
        note_undone(scratch, &spec.name, false);
    }
    scratch.edit_service(id, |s| {
        let adds_replicas = s.is_growing() || spec.mode.replicas() > s.spec.mode.replicas();
        let forward = matches!(
            s.update.as_ref().map(|u| u.state),
            Some(UpdateState::Updating | UpdateState::Paused | UpdateState::Canary)
        );
        let stays = forward && s.previous_spec.is_some();
        supersede(s, spec, made("update", now), !stays);
        s.has_added_replicas = adds_replicas;
        s.update = Some(UpdateStatus::begun(
            UpdateState::Updating,
            now,
            "update in progress",
        ));
    });
}

/// The status of a paused rollout that goes on. Undecided canaries get a new trial. Failures count no more, unless only the budget has
/// held it.
pub(crate) fn resumed(paused: &UpdateStatus, now: Timestamp) -> UpdateStatus {
    let mut status = if paused.state == UpdateState::RollbackPaused {
        UpdateStatus::begun(UpdateState::RollbackStarted, now, "rollback resumed")
    } else {
        UpdateStatus::begun(UpdateState::Updating, now, "update resumed")
    };
    status.promoted = paused.promoted;
    if paused.is_held {
        (status.failed_slots, status.total_slots) = (paused.failed_slots.clone(), paused.total_slots);
    }
    status
}

/// Makes a revision of a spec that needs no other tasks. A rollback returns to the spec before it. No rollout may be
/// incomplete, because a rollout knows its tasks by the number of the revision.
pub(crate) fn replace(scratch: &mut Scratch, id: ServiceId, spec: ServiceSpec, now: Timestamp) {
    note_change(scratch, id, &spec, now);
    scratch.edit_service(id, |s| {
        let is_asleep = s.is_asleep && s.spec.mode == spec.mode && s.spec.autoscale == spec.autoscale;
        supersede(s, spec, made("update", now), true);
        (s.update, s.is_asleep) = (None, is_asleep);
    });
}

/// Updates the records about the specs of a service. Call it before `next` replaces the present one.
fn note_change(scratch: &mut Scratch, id: ServiceId, next: &ServiceSpec, now: Timestamp) {
    note_failure(scratch, id, now);
    first_start::note_next(scratch, id, &next.task);
}

/// Remembers whether the present spec of a service has failed, before another one replaces it.
fn note_failure(scratch: &mut Scratch, id: ServiceId, now: Timestamp) {
    if scratch
        .service(id)
        .is_some_and(|s| crashes::has_failed_version(scratch, s, now))
    {
        scratch.edit_service(id, |s| {
            s.failed_versions
                .retain(|old| s.spec_version - old < REVISIONS_MAX as u64);
            s.failed_versions.push(s.spec_version);
        });
    }
}

/// Tells the services that await `job` with a spec that has yet to run that the job has gone back, or has a new version again.
fn note_undone(scratch: &mut Scratch, job: &str, is_undone: bool) {
    for id in scratch.dependents(job) {
        let Some(service) = scratch.service(id) else {
            continue;
        };
        let needs_it = |on: &Dependency| {
            on.service == job && on.condition == DependencyCondition::Completed && !on.optional
        };
        let is_held = is_undone
            && service.spec.task.depends_on.iter().any(needs_it)
            && !goes_back(service)
            && service.unstarted_versions.contains(&service.spec_version);
        if is_held != service.undone_jobs.iter().any(|own| own == job) {
            scratch.edit_service(id, |s| {
                s.undone_jobs.retain(|own| own != job);
                s.undone_jobs.extend(is_held.then(|| job.to_owned()));
            });
        }
    }
}

/// Replaces the spec of a service. If `goes_back` is true, a later rollback returns to the old spec.
fn supersede(s: &mut Service, spec: ServiceSpec, made: RevisionOrigin, goes_back: bool) {
    if goes_back {
        s.previous_spec = Some(s.deployed_spec());
        s.previous_version = s.spec_version;
    } else if s.previous_version == 0 {
        s.previous_version = s.previous_number();
    }
    s.origin = Some(made);
    s.spec = Arc::new(spec);
    s.spec_version += 1;
    s.has_added_replicas = false;
    // A task must show that the new spec works, before a client waits for it.
    s.is_asleep = false;
}

/// Removes the joined services from `earlier` that have moved to another service, because they would run twice. Returns a sentence for each.
pub(crate) fn drop_moved_sidecars(
    state: &State,
    current: &ServiceSpec,
    earlier: &mut ServiceSpec,
) -> Vec<String> {
    let Some(stack) = current.labels.get(STACK_LABEL) else {
        return Vec::new();
    };
    let joined = Vec::from_iter(earlier.task.joined_services().cloned());
    let mut told = Vec::new();
    for companion in joined {
        let (key, alone) = (&companion.name, format!("{stack}_{}", companion.name));
        let has_it = |spec: &ServiceSpec| {
            spec.name == alone || spec.task.joined_services().any(|other| other.name == *key)
        };
        let holder = state.services().find(|s| {
            s.spec.labels.get(STACK_LABEL) == Some(stack) && s.spec.one_off_of().is_none() && has_it(&s.spec)
        });
        let Some(holder) = holder.filter(|_| !has_it(current)) else {
            continue;
        };
        earlier.task.companions.retain(|other| other.name != *key);
        for network in &mut earlier.task.networks {
            network.aliases.retain(|alias| !companion.is_joined_as(alias));
        }
        told.push(format!(
            "the sidecar {key} is left out, because service {} runs it now: `rswarm up --remove-orphans` with the earlier files moves it back",
            holder.spec.name
        ));
    }
    told
}

/// Gives the `spec` of a rollback no more replicas than the `earlier` one had, if a volume would get writers that no revision asks for.
fn take_back_replicas(service: &Service, earlier: &ServiceSpec, spec: &mut ServiceSpec) -> Option<String> {
    let volume = writers::overused(service, earlier, spec)?;
    let replicas = spec.mode.replicas()?.min(earlier.mode.replicas()?.max(1));
    (spec.mode, spec.autoscale) = (ServiceMode::Replicated { replicas }, earlier.autoscale.clone());
    Some(format!(
        "the number of replicas of service {} goes back to {replicas} too, because all of them write to {volume} in that revision",
        spec.name
    ))
}

/// The name of a secret of `present` that lacks a user whom it has in `earlier`. Another secret at the same place counts as its version.
fn secret_without_user<'a>(state: &State, present: &'a TaskSpec, earlier: &TaskSpec) -> Option<&'a str> {
    let is_in = |task: &TaskSpec, own: &SecretRef| task.secrets().any(|used| used.id == own.id);
    let is_same_place = |was: &SecretRef, is: &SecretRef| {
        was.variable == is.variable && (!is.variable.is_empty() || was.target.name == is.target.name)
    };
    let loses_user = |was: &SecretRef, is: &SecretRef| {
        let versions = state.secret(was.id).zip(state.secret(is.id));
        (was.name == is.name || is_same_place(was, is))
            && versions.is_some_and(|(was, is)| has_further_user(&was.spec.data, &is.spec.data))
    };
    let left = Vec::from_iter(earlier.secrets().filter(|was| !is_in(present, was)));
    let found =
        (present.secrets()).find(|is| !is_in(earlier, is) && left.iter().any(|was| loses_user(was, is)))?;
    Some(&found.name)
}

/// Why only a user may roll a service back; `None` if the cluster may do it.
pub(crate) fn needs_user(state: &State, service: &Service) -> Option<String> {
    let (name, earlier) = (&service.spec.name, service.previous_spec.as_ref()?);
    if let Some(secret) = returning_files::undone_replacement(state, service, earlier) {
        return Some(format!(
            "a rollback would restore the replaced content of secret {secret}: replace it once more, or run `rswarm service rollback {name}` if it has not leaked"
        ));
    }
    let secret = secret_without_user(state, &service.spec.task, &earlier.task)?;
    Some(format!(
        "a rollback would let in a user whom this update has removed from secret {secret}: deploy a working version without that user, or roll back by hand"
    ))
}

/// Makes an earlier spec of the service the current one: the revision `to`, or by default the target of a rollback. The
/// number of replicas stays (trap D5), unless they would share a volume. The spec gets a new revision number, so that the history stays
/// complete. Returns warnings, which the status of the rollback has too.
pub fn roll_back(
    scratch: &mut Scratch,
    id: ServiceId,
    to: Option<u64>,
    now: Timestamp,
    message: &str,
    cause: &str,
) -> Vec<String> {
    let Some(service) = scratch.service(id).cloned() else {
        return Vec::new();
    };
    let number = to.unwrap_or_else(|| service.previous_number());
    let earlier = match to {
        Some(number) => service.revision(number),
        None => service.previous_spec.as_ref(),
    };
    let Some(earlier) = earlier else { return Vec::new() };
    let mut spec = ServiceSpec {
        mode: service.spec.mode.clone(),
        // The autoscale rule stays together with the number of replicas.
        autoscale: service.spec.autoscale.clone(),
        name: service.spec.name.clone(),
        ..(**earlier).clone()
    };
    // The service stays in its stack.
    match service.spec.labels.get(STACK_LABEL) {
        Some(stack) => spec.labels.insert(STACK_LABEL.to_owned(), stack.clone()),
        None => spec.labels.remove(STACK_LABEL),
    };
    // An abort or an automatic rollback cannot be refused.
    let mut message = message.to_owned();
    if let Some(why) = routes::why_kept(scratch, &service, &spec, to) {
        routes::keep(&mut spec, &service.spec);
        message = format!("{message}; the routes and ports stay as they are ({why})");
    }
    let kept_guards = routes::guards::keep_in_rollback(scratch, &service, &mut spec, &[]);
    super::route_ports::bind_to_revision(scratch, &service, &mut spec);
    let mut warnings = routes::openings::between(&[&service.spec], &[&spec]);
    warnings.extend(kept_guards);
    warnings.extend(drop_moved_sidecars(scratch, &service.spec, &mut spec));
    warnings.extend(path_homes::keep_home(scratch, &service, &mut spec.task));
    warnings.extend(take_back_replicas(&service, earlier, &mut spec));
    warnings.extend(returning_files::keep_in_rollback(scratch, &service, &mut spec));
    warnings.extend(returning_files::of_service(scratch, Some(&*service.spec), &spec));
    for why in &warnings {
        message = format!("{message}; {why}");
    }
    note_change(scratch, id, &spec, now);
    note_undone(scratch, &spec.name, true);
    scratch.edit_service(id, |s| {
        s.undone_jobs.clear();
        supersede(s, spec, made(&format!("{cause} to {number}"), now), true);
        s.update = Some(UpdateStatus::begun(UpdateState::RollbackStarted, now, message));
    });
    warnings.extend(keep_followed_files(scratch, &service));
    // Ports and virtual addresses follow the new spec. If another service took them meanwhile, the endpoint stays as it
    // is and the service remains reachable.
    if let Some(s) = scratch.service(id).cloned()
        && let Ok(endpoint) = allocate::endpoint(scratch, &s.spec, id, &s.endpoint)
    {
        scratch.edit_service(id, |s| s.endpoint = endpoint);
    }
    warnings
}
