//! Opens the result of each new revision, and closes those that it overtakes, in the entry of the change.

use std::collections::BTreeMap;
use std::mem::discriminant;

use model::object::{
    DeployRecord, DeployResult, Key, Object, ObjectKind, RevisionKind, Service, Stack, StackPoint,
    StackRevision, Task, UpdateState,
};
use model::spec::{DependencyCondition, ServiceSpec, TaskSpec};
use model::standing::ServiceView;
use model::task_state::{DesiredState, TaskState};
use model::{ServiceId, Timestamp};

use super::crashes::still_crashes;
use super::migrations::{is_former_migration, is_job, runs_aside};
use super::occasion::Occasion;
use super::{Scratch, State};
use crate::txn::Change;

impl State {
    /// A service, as a change of the time `since` sees it.
    pub(crate) fn view_since<'a>(&'a self, service: &'a Service, since: Timestamp) -> ServiceView<'a> {
        let tasks = self.tasks_of_service(service.id).map(|task| &**task);
        ServiceView::since(service, tasks.collect(), since)
    }
}

/// Whether a part of a deploy has yet to be applied.
pub(crate) fn has_steps_left(stack: &Stack, record: &DeployRecord) -> bool {
    let revision = stack.revision(StackPoint::Revision(record.revision));
    (revision.and_then(|r| r.release.as_ref())).is_some_and(|release| release.is_unfinished)
}

/// Whether a service that is no job still runs, although another one needs its completion.
pub(crate) fn still_migrates(state: &State, service: &Service) -> bool {
    let name = &service.spec.name;
    let dependents = state
        .dependents(name)
        .into_iter()
        .filter_map(|id| state.service(id));
    let mut needs = dependents.flat_map(|s| &s.spec.task.depends_on);
    service.job.is_none()
        && needs.any(|d| d.service == *name && d.condition == DependencyCondition::Completed && !d.optional)
        && state.tasks_of_service(service.id).any(|t| t.is_live())
}

/// The tasks that a scaling has removed and that still run, unless their node is silent. One that stands in for the others with the
/// present spec does not count.
pub(crate) fn leftovers<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = &'a Task> {
    let is_heard =
        |t: &Task| (t.node.and_then(|id| state.node(id))).is_some_and(|node| !node.status.is_silent());
    state.tasks_of_service(service.id).map(|t| &**t).filter(move |t| {
        (t.is_surplus && t.is_live() && !service.is_current(t))
            || (t.desired == DesiredState::Remove && t.status.state == TaskState::Running && is_heard(t))
    })
}

/// Whether an open deploy is a success. A failed service is not healed by its stop.
pub(crate) fn has_succeeded(state: &State, stack: &Stack, record: &DeployRecord, now: Timestamp) -> bool {
    let mut services = record.awaited.iter().filter_map(|id| state.service(*id));
    !has_steps_left(stack, record)
        && services.all(|service| {
            let is_off = service.is_stopped || service.spec.mode.replicas() == Some(0);
            let at = state.view_since(service, record.started_at).succeeds_at();
            let may_have_failed =
                (record.blamed).map_or(record.result == DeployResult::Failed, |id| id == service.id);
            let is_held = still_migrates(state, service)
                || leftovers(state, service).next().is_some()
                || (is_off && may_have_failed);
            !is_held && at.is_some_and(|at| at <= now)
        })
}

/// The services of a stack that do not work, and whose last change up to the revision `until` has not succeeded.
fn unfinished<'a>(state: &'a State, (stack, until): (&str, u64), now: Timestamp) -> Vec<&'a Service> {
    let Some(stack) = state.stack(stack) else {
        return Vec::new();
    };
    let mut last = BTreeMap::new();
    for revision in stack.history.iter().filter(|r| r.number <= until) {
        let record = stack.result(revision.number);
        last.extend(revision.changed.iter().map(|key| (*key, record)));
    }
    Vec::from_iter(last.into_iter().filter_map(|(key, record)| {
        let Key::Service(id) = key else { return None };
        let record = record.filter(|r| r.result != DeployResult::Succeeded)?;
        let service: &Service = state.service(id)?;
        let at = state.view_since(service, record.started_at).succeeds_at();
        at.is_none_or(|at| at > now).then_some(service)
    }))
}

/// Whether a service has not recovered from a change up to this revision of a stack.
pub(crate) fn has_faults(state: &State, revision: (&str, u64), now: Timestamp) -> bool {
    unfinished(state, revision, now)
        .iter()
        .any(|service| !runs_aside(state, service) && !is_former_migration(state, service))
}

/// The unfinished services that a deploy takes over, because it has `sent` them. A hook belongs to the deploy that ran it.
pub(crate) fn taken_over(state: &State, stack: &str, sent: &[Key], now: Timestamp) -> Vec<ServiceId> {
    let all = unfinished(state, (stack, u64::MAX), now).into_iter();
    let own = all.filter(|s| sent.contains(&Key::Service(s.id)) && !state.is_hook(s));
    own.map(|s| s.id).collect()
}

/// Whether the last rollout of a service goes, or went, back to an earlier spec.
pub(crate) fn goes_back(service: &Service) -> bool {
    use UpdateState::{RollbackCompleted, RollbackPaused, RollbackStarted};
    (service.update.as_ref())
        .is_some_and(|u| matches!(u.state, RollbackStarted | RollbackPaused | RollbackCompleted))
}

/// The spec with those values of `other` that make no other version: its scale, and the fields that no user writes.
pub(crate) fn scaled_like(spec: &ServiceSpec, other: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    if discriminant(&spec.mode) == discriminant(&other.mode) {
        spec.mode = other.mode.clone();
    }
    spec.task.force_update = other.task.force_update;
    (spec.is_confined, spec.renews_image) = (other.is_confined, other.renews_image);
    spec.renewed_companions.clone_from(&other.renewed_companions);
    spec
}

/// Whether two task specs are one version, between which there may have been restarts.
pub(crate) fn is_same_version(one: &TaskSpec, other: &TaskSpec) -> bool {
    one.runs_like(&TaskSpec {
        force_update: one.force_update,
        ..other.clone()
    })
}

/// Whether a change leaves a service at its version, as a scaling or a restart does.
pub(crate) fn keeps_version(change: &Change) -> bool {
    matches!((&change.before, &change.after), (Some(Object::Service(was)), Some(Object::Service(is)))
        if scaled_like(&was.spec, &is.spec) == *is.spec)
}

/// Whether a change only puts a service under the policy of its stack, or frees it: another user has deployed the same spec.
pub(crate) fn only_changes_rights(change: &Change) -> bool {
    let (Some(Object::Service(was)), Some(Object::Service(is))) = (&change.before, &change.after) else {
        return false;
    };
    was.spec.is_confined != is.spec.is_confined && was.spec.mode == is.spec.mode && keeps_version(change)
}

/// The constraint by which release 0.6 has kept the tasks of tokens off managers. Their next deploy removes it.
pub(crate) const OFF_MANAGERS: &str = "node.role==worker";

/// A spec without [`OFF_MANAGERS`], if `wanted` lacks it. No file had that constraint, so its end
/// must not make new containers for a Compose service or a pod either.
pub(crate) fn without_off_managers(spec: &TaskSpec, wanted: &TaskSpec) -> Option<TaskSpec> {
    let (last, others) = spec.placement.constraints.split_last()?;
    (last == OFF_MANAGERS && *others == *wanted.placement.constraints).then(|| {
        let mut spec = spec.clone();
        spec.placement.constraints.pop();
        spec
    })
}

/// The name of a changed service, and the result of the deploys that await it; `None` for a scaling or a restart.
pub(super) fn replacement(change: &Change) -> Option<(ServiceId, (&str, DeployResult))> {
    let Key::Service(id) = change.key else { return None };
    let name = change.after.as_ref().or(change.before.as_ref())?.name();
    if keeps_version(change) {
        return None;
    }
    if let (Some(Object::Service(was)), Some(Object::Service(is))) = (&change.before, &change.after)
        && is.spec_version != was.spec_version
        && goes_back(is)
    {
        return Some((id, (name, DeployResult::RolledBack)));
    }
    Some((id, (name, DeployResult::Superseded)))
}

/// Completes a stack whose last revision the `changes` have made or continued.
pub(super) fn with_new_result(
    (before, after): (&State, &State),
    mut stack: Stack,
    changes: &[Change],
    occasion: &Occasion,
) -> Stack {
    let back_to = occasion.back_to;
    let Some(revision) = stack.history.last().cloned() else {
        return stack;
    };
    let replaced = BTreeMap::from_iter(changes.iter().filter_map(replacement));
    // A new spec has the time of this decision.
    let times = replaced
        .keys()
        .filter_map(|id| Some(after.service(*id)?.origin.as_ref()?.at));
    let (now, number) = (times.fold(before.time(), Timestamp::max), revision.number);
    let mut results = std::mem::take(&mut stack.results);
    let begun = results.pop_if(|record| record.revision == number);
    for record in results.iter_mut().filter(|record| record.is_open()) {
        let is_undone = back_to.is_some_and(|target| target < record.revision);
        let own = record.awaited.iter().filter_map(|id| replaced.get(id).copied());
        let own = own.min_by_key(|(_, result)| *result != DeployResult::RolledBack);
        // Only the leader's own look knows whether a silent node matters.
        let all_answer = before.nodes().all(|node| !node.status.is_silent());
        if all_answer && has_succeeded(before, &stack, record, now) {
            record.succeed(record.result == DeployResult::Failed);
            record.leaves_faults = has_faults(before, (&stack.name, record.revision), now);
        } else if record.may_go_back && occasion.kind == RevisionKind::Deploy {
            record.close(
                DeployResult::Superseded,
                format!("revision {number} has replaced this deploy"),
            );
        } else if record.result == DeployResult::Failed {
            // If its services heal from now on, that is the work of the new revision.
            if is_undone || !replaced.is_empty() {
                record.awaited.clear();
            }
        } else if is_undone {
            record.close(
                DeployResult::RolledBack,
                format!("revision {number} has taken the stack back"),
            );
        } else if let Some((name, result)) = own {
            let verb = if result == DeployResult::RolledBack {
                "taken back"
            } else {
                "replaced or removed"
            };
            record.close(result, format!("revision {number} has {verb} service {name}"));
        } else if record.stage.has_steps() || (has_steps_left(&stack, record) && !replaced.is_empty()) {
            record.close(
                DeployResult::Superseded,
                format!("revision {number} came before its last step"),
            );
        }
    }
    if !replaced.is_empty() {
        note_crashes(before, &stack, &mut results, now);
    }
    // The entry of an automatic rollback also has the progress of other rollouts.
    let mut awaited = Vec::from_iter(revision.changed.iter().filter_map(|key| {
        let Key::Service(id) = *key else { return None };
        (after.service(id).is_some() && (!revision.is_automatic || replaced.contains_key(&id))).then_some(id)
    }));
    let mut earlier = taken_over(before, &stack.name, &occasion.sent, now);
    earlier.retain(|id| after.service(*id).is_some() && !awaited.contains(id));
    awaited.extend(earlier);
    let begun = begun.unwrap_or_default();
    results.push(DeployRecord {
        revision: number,
        kind: occasion.kind,
        back_to,
        leaves_faults: awaited.is_empty() && has_faults(after, (&stack.name, number), now),
        result: if awaited.is_empty() {
            DeployResult::Succeeded
        } else {
            DeployResult::Running
        },
        started_at: begun.started_at,
        obstacle: begun.obstacle,
        scaled: begun.scaled,
        awaited,
        ..DeployRecord::default()
    });
    Stack { results, ..stack }
}

/// Marks the revisions of the version that the last revision of `stack` replaces, if a service still crashes that one of the two has
/// changed. An earlier revision would not mend any other service, and the failure of a job is in its own result.
fn note_crashes(before: &State, stack: &Stack, results: &mut [DeployRecord], now: Timestamp) {
    let mut replaced = Vec::new();
    for revision in stack.history.iter().rev().skip(1) {
        replaced.push(revision);
        let has_new_version = |key: &Key| {
            let change = Change {
                key: *key,
                before: revision.before.iter().find(|o| o.key() == *key).cloned(),
                after: before.object(*key),
            };
            matches!(key, Key::Service(_)) && !keeps_version(&change)
        };
        if revision.changed.iter().any(has_new_version) {
            break;
        }
    }
    // A stopped service has no successors that could clear it, so it counts only for its own change.
    let changed = stack.history.last().map_or(&[][..], |r| &r.changed);
    let counts = |s: &Service| {
        let key = Key::Service(s.id);
        (changed.contains(&key) || (!s.is_stopped && replaced.iter().any(|r| r.changed.contains(&key))))
            && !is_job(before, s)
            && !is_former_migration(before, s)
    };
    let own = before.stack_objects(&stack.name).filter(|o| !o.is_one_off());
    if own
        .filter_map(Service::of)
        .any(|s| counts(&s) && still_crashes(before, &s, now))
    {
        let marked = results
            .iter_mut()
            .filter(|record| replaced.iter().any(|r| r.number == record.revision));
        marked.for_each(|record| record.has_crashed = true);
    }
}

/// Records what another command changes inside the revision of a deploy whose hooks run. The history cannot tell both apart.
pub(super) fn note_aside(record: &mut DeployRecord, changes: &[Change]) {
    for change in changes.iter().filter(|_| record.may_go_back) {
        if let (Some(Object::Service(was)), Some(Object::Service(is))) = (&change.before, &change.after) {
            if was.spec.mode != is.spec.mode && !record.scaled.contains(&is.id) {
                record.scaled.push(is.id);
            }
        } else if let Some(object) = change.after.as_ref().or(change.before.as_ref()) {
            record.obstacle = format!(
                "that would undo the change of {} by another command too",
                object.name()
            );
        }
    }
}

/// Ends the deploys that still wait for a service which a user stops, because its new version may never have served. `before` is the
/// state before the stop.
pub(crate) fn overtake(scratch: &mut Scratch, before: &State, service: &Service, why: &str, now: Timestamp) {
    let waits = |record: &DeployRecord| {
        matches!(record.result, DeployResult::Running | DeployResult::Paused)
            && record.awaited.contains(&service.id)
            && (still_migrates(before, service)
                || (before.view_since(service, record.started_at).succeeds_at()).is_none_or(|at| at > now))
    };
    let name = super::stack_of_service(service).unwrap_or_default();
    let Some(known) = scratch
        .stack(name)
        .filter(|stack| stack.results.iter().any(waits))
    else {
        return;
    };
    let mut stack = (**known).clone();
    for record in stack.results.iter_mut().filter(|record| waits(record)) {
        record.close(DeployResult::Superseded, why.to_owned());
    }
    scratch.put(Object::Stack(stack.into()));
}

/// Gives the new result of a transaction to the revision `begun`, which the transaction continues. It awaits the services of both.
pub(crate) fn continue_result(state: &State, logged: &mut Vec<DeployRecord>, begun: &StackRevision) {
    logged.retain(|record| record.revision != begun.number);
    let Some(record) = logged.last_mut() else { return };
    record.revision = begun.number;
    record.awaited.extend(begun.changed.iter().filter_map(|key| {
        let Key::Service(id) = *key else { return None };
        state.service(id).map(|service| service.id)
    }));
    if record.is_open() {
        record.result = DeployResult::Running;
    }
}

/// The results of a stack that the state lacks.
pub(super) fn for_log(stack: &Stack, state: &State) -> Vec<DeployRecord> {
    let known = state.stack(&stack.name);
    let is_new = |record: &&DeployRecord| known.and_then(|s| s.result(record.revision)) != Some(*record);
    stack.results.iter().filter(is_new).cloned().collect()
}

/// The stored results with those of a transaction, which get their times and their index.
pub(super) fn remembering(state: &State, logged: &Stack, now: Timestamp) -> Vec<DeployRecord> {
    let known = state.stack(&logged.name).into_iter().flat_map(|s| &s.results);
    let mut all = BTreeMap::from_iter(known.map(|record| (record.revision, record.clone())));
    for mut record in logged.results.iter().cloned() {
        let same = all.get(&record.revision);
        // A new attempt of a failed upgrade continues its revision, but has its own time.
        let same = same.filter(|_| !record.stage.has_steps() || record.started_at != Timestamp::default());
        record.started_at = same.map_or(now, |same| same.started_at);
        record.index = same
            .filter(|_| record.index > 0)
            .map_or(state.index(), |same| same.index);
        record.ended_at = (record.result != DeployResult::Running).then_some(record.ended_at.unwrap_or(now));
        all.insert(record.revision, record);
    }
    all.into_values().collect()
}
