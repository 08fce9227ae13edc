//! Takes a failed atomic deploy back, once: to the last version that worked, apart from the objects that must stay.

mod staying;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::Timestamp;
use model::audit::Actor;
use model::ids::IdSource;
use model::object::{
    DeployRecord, DeployResult, Key, Object, ObjectKind, RevisionKind, Secret, Service, Stack, StackRevision,
};
use model::spec::{StackSpec, Starts};

use self::staying::{ObjectName, StackParting, name_of};
use super::stack::StackUpdate;
use super::stack_rollback::{has_content_of, restore_service};
use super::{Admitted, Refusal, RefusalKind, claim_sizes, generated_secrets, planner, releases};
use crate::deploys::of_service;
use crate::network::routes::{guards, service_named};
use crate::stacks::{self, StackObjects, way_back};
use crate::state::{Kind, Scratch, State};
use crate::txn::Action;

/// Makes the deploy that `admitted` opens or joins atomic.
pub fn arm(
    state: &State,
    mut admitted: Admitted,
    author: &Actor,
    time_limit: Option<Duration>,
    now: Timestamp,
) -> Admitted {
    reopen_joined(state, &mut admitted, now);
    for action in &mut admitted.txn.actions {
        if let Action::Put(Object::Stack(stack)) = action
            && let Stack { name, results, .. } = Arc::make_mut(stack)
            && let Some(record) = results.last_mut()
            && record.is_open()
        {
            // A retry continues its revision, and keeps its start unless it takes steps.
            let begun = state.stack(name).and_then(|known| known.result(record.revision));
            let begun = begun.filter(|_| !record.stage.has_steps());
            let spent = begun.map_or(Duration::ZERO, |begun| now.since(begun.started_at));
            let time_limit = time_limit.map(|limit| limit + spent);
            (record.is_atomic, record.may_go_back, record.time_limit) = (true, true, time_limit);
        }
    }
    admitted.authored(author)
}

/// Adds the result of the deploy that a retry joins to its transaction. The leader judges it anew.
fn reopen_joined(state: &State, admitted: &mut Admitted, now: Timestamp) {
    let Some((known, record)) = crate::deploys::joined(state, admitted, now) else {
        return;
    };
    let results = vec![DeployRecord {
        result: DeployResult::Running,
        cause: String::new(),
        ended_at: None,
        blamed: None,
        ..record.clone()
    }];
    for action in &mut admitted.txn.actions {
        if let Action::Put(Object::Stack(stack)) = action
            && stack.id == known.id
        {
            Arc::make_mut(stack).results = results;
            return;
        }
    }
    let logged = Stack {
        history: Vec::new(),
        results,
        ..known.clone()
    };
    admitted
        .txn
        .expect
        .push((Key::Stack(known.id), known.meta.version));
    admitted
        .txn
        .actions
        .insert(0, Action::Put(Object::Stack(Arc::new(logged))));
}

/// The time from which the leader must take a deploy back, if its result stays as it is.
pub fn due_at(record: &DeployRecord) -> Option<Timestamp> {
    let limit = record
        .time_limit
        .filter(|_| record.result == DeployResult::Running);
    let wait = record.is_failed_atomic().then_some(Duration::ZERO).or(limit);
    wait.filter(|_| record.may_go_back)
        .map(|wait| record.started_at + wait)
}

/// A deploy that is due, with its failure as its cause, and without a further attempt.
fn failed<'a>(
    state: &'a State,
    (name, revision): (&str, u64),
    now: Timestamp,
) -> Option<(&'a Stack, DeployRecord)> {
    let stack = state.stack(name)?;
    let mut record = stack.result(revision)?.clone();
    if due_at(&record)? > now {
        return None;
    }
    if record.result == DeployResult::Running {
        record.cause = "it has not converged within its --timeout".into();
    }
    record.may_go_back = false;
    Some((&**stack, record))
}

/// Ends the attempt of a deploy, and drops the steps that it has left.
fn store(scratch: &mut Scratch, name: &str, record: DeployRecord) {
    let mut stack = scratch.stack_or_new(name);
    if record.stage.has_steps() {
        stack.steps = None;
    }
    if let Some(own) = stack
        .results
        .iter_mut()
        .find(|own| own.revision == record.revision)
    {
        *own = record;
    }
    scratch.put(Object::Stack(Arc::new(stack)));
}

/// The revision to which a deploy returns, and what returns; or why nothing does. The reason names only objects of the stack.
fn way_back_of<'a>(
    state: &State,
    stack: &'a Stack,
    record: &DeployRecord,
) -> Result<(&'a StackRevision, StackParting), String> {
    // These decide about the whole stack. Any other later change only keeps its own objects.
    let takes_over = |r: &DeployRecord| r.stage.has_steps() || r.may_go_back || r.back_to.is_some();
    let last = stack
        .history
        .iter()
        .rfind(|r| r.is_removed || stack.result(r.number).is_some_and(takes_over));
    if let Some(later) = last.map(|r| r.number).filter(|later| *later > record.revision) {
        return Err(format!(
            "a user has changed it since, in revision {later}: if that fails too, run `rswarm stack rollback --to good {}`",
            stack.name
        ));
    }
    let had_services = |target: &&StackRevision| {
        let objects = stacks::objects_at(state, stack, target.number);
        objects.keys().any(|key| matches!(key, Key::Service(_)))
    };
    let Some(target) = way_back::last_working(stack, record).filter(had_services) else {
        return Err(format!(
            "it has no earlier version that worked: `rswarm stack history {}` lists the revisions",
            stack.name
        ));
    };
    let number = target.number;
    let parting = StackParting::new(state, stack, number, record.revision);
    // It may be a hotfix, or have withdrawn a secret.
    if let Some(other) = parting.undone_revision(state, stack, number, record.revision) {
        return Err(format!(
            "that would undo revision {other} too: see `rswarm stack rollback --dry-run --to {number} {}`",
            stack.name
        ));
    }
    let release = releases::for_rollback(state, &stack.name, stack.release_at(number));
    let keeps_release = release.is_none() || parting.keeps_files;
    if parting.returning.is_empty() && keeps_release && record.result != DeployResult::RolledBack {
        return Err(format!("no change can be undone automatically{}", parting.notes));
    }
    Ok((target, parting))
}

/// Why a deploy was not taken back, for every reader of its stack. The text of a refusal may name objects of other stacks.
fn obstacle(state: &State, stack: &Stack, record: &DeployRecord, refusal: Option<RefusalKind>) -> String {
    let number = match way_back_of(state, stack, record) {
        Ok((target, _)) => target.number,
        Err(why) => return why,
    };
    let why = match refusal {
        None => "the leader could not check or write the rollback in time",
        Some(RefusalKind::Denied | RefusalKind::Forbidden) => {
            "the token of its author was revoked, or lacks a right"
        }
        Some(RefusalKind::Policy) => "its policy refuses the earlier version",
        Some(
            RefusalKind::NotFound
            | RefusalKind::AlreadyExists
            | RefusalKind::Invalid
            | RefusalKind::InUse
            | RefusalKind::Conflict,
        ) => "the earlier version no longer fits the cluster",
    };
    format!(
        "{why}: see `rswarm stack rollback --dry-run --to {number} {}`",
        stack.name
    )
}

/// Records why a deploy was not taken back: a `refusal`, or else writes that failed. If it is open, it can still succeed.
pub fn give_up(state: &State, deploy: (&str, u64), refusal: Option<RefusalKind>, now: Timestamp) -> Admitted {
    let mut scratch = Scratch::new(state);
    if let Some((stack, mut record)) = failed(state, deploy, now) {
        let mut later = stack.results.iter().filter(|r| r.revision > record.revision);
        // A user may have been faster.
        if !later.any(|r| r.back_to.is_some_and(|target| target < record.revision)) {
            record.cause = format!(
                "{}; the stack was not taken back: {:.1000}",
                record.cause,
                obstacle(state, stack, &record, refusal)
            );
            // A timeout has blamed no service yet.
            let awaited = record.awaited.iter().filter_map(|id| state.service(*id));
            let worst = awaited.max_by_key(|s| of_service(state, s, record.started_at, now));
            record.blamed = record.blamed.or(worst.map(|s| s.id));
            record.result = DeployResult::Failed;
        }
        if !record.is_open() {
            record.author = None;
        }
        store(&mut scratch, &stack.name, record);
    }
    Admitted::new(scratch, Vec::new())
}

/// Takes a deploy back, if it is due. It runs no job and no hook.
///
/// # Errors
/// A [`Refusal`] for [`give_up`]: nothing can go back, or a deploy of the result would be refused.
pub fn take_back(
    state: &State,
    deploy: (&str, u64),
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Admitted, Refusal> {
    let Some((stack, mut record)) = failed(state, deploy, now) else {
        return Ok(Admitted::default());
    };
    let (name, revision) = deploy;
    let (target, parting) = way_back_of(state, stack, &record).map_err(Refusal::invalid)?;
    let number = target.number;
    let objects = stacks::objects_at(state, stack, number);
    let mut change = StackUpdate::new(state, &format!("atomic rollback to {number}"));
    let mut spec = StackSpec {
        namespace: name.to_owned(),
        reading: if parting.keeps_files {
            stack.reading()
        } else {
            target.reading
        },
        // A later deploy builds on the stored files and values, and must not find the old version of a service that has stayed.
        source: stack.source_at(number).filter(|_| !parting.keeps_files).cloned(),
        release: releases::for_rollback(state, name, stack.release_at(number)),
        ..StackSpec::default()
    };
    restore(state, &mut change, &objects, &parting, &mut spec);
    let kept_guards = Vec::from_iter(spec.services.iter_mut().filter_map(|own| {
        let present = service_named(state, &own.name)?;
        guards::keep_in_rollback(state, present, own, &[])
    }));
    let guard_note = kept_guards
        .first()
        .map(|note| format!("; {note}"))
        .unwrap_or_default();
    leave_others(state, &parting.returning, &mut spec);
    claim_sizes::keep_in_rollback(state, &mut spec);
    if parting.keeps_files {
        spec.release = None;
    }
    planner::admit_rollback(state, spec.clone(), number, &[])?;
    // The way back succeeds only if the services that stay work too.
    let since = stack.history.iter().filter(|r| r.number > number);
    let changed = since.flat_map(|r| r.changed.iter().copied());
    let awaited = record.awaited.iter().copied().map(Key::Service);
    change.scratch.occasion.sent = changed.chain(awaited).collect();
    change.scratch.occasion.kind = RevisionKind::WayBack;
    let (blamed, cause) = (
        record.blamed,
        format!("{}{}{guard_note}", record.cause, parting.notes),
    );
    record.close(DeployResult::RolledBack, cause);
    (record.blamed, record.back_to) = (blamed, Some(number));
    store(&mut change.scratch, name, record);
    change.scratch.occasion.is_automatic = true;
    change.scratch.occasion.bypasses_source =
        !parting.is_whole || stacks::differs_from_source(state, stack, number);
    change.deploy(spec, true, now, ids)?;
    let mut admitted = change.finish()?;
    note_way_back(&mut admitted, stack, revision);
    Ok(admitted)
}

/// Adds the earlier versions of the returning objects to `spec`.
fn restore(
    state: &State,
    change: &mut StackUpdate<'_>,
    objects: &StackObjects,
    parting: &StackParting,
    spec: &mut StackSpec,
) {
    let returning = objects
        .values()
        .filter(|o| !o.is_earlier() && parting.returning.contains(&name_of(o)));
    for object in returning.clone() {
        if let Object::Network(network) = object {
            change.restore_network(network);
            spec.networks.push(network.spec.clone());
        } else if let Object::Config(config) = object {
            spec.configs.push((*config.spec).clone());
        }
        if !has_content_of(state, object) {
            stacks::restore_version(&mut change.scratch, object);
        }
    }
    for service in returning.cloned().filter_map(Service::of) {
        restore_service(change, objects, &service, spec);
    }
    for service in &mut spec.services {
        if let Some(mode) = parting.scaled.get(&service.name) {
            service.mode = mode.clone();
        }
    }
    // A returning secret may quote a generated password that stays.
    let secrets = objects
        .values()
        .filter(|o| !o.is_earlier())
        .cloned()
        .filter_map(Secret::of);
    spec.secrets = secrets.map(|secret| (*secret.spec).clone()).collect();
    change
        .warnings
        .extend(generated_secrets::keep_secrets_in_rollback(state, spec));
    spec.secrets.retain(|own| {
        parting
            .returning
            .contains(&(Some(Kind::Secret), own.name.clone()))
    });
}

/// Keeps a deploy of `spec` from changing or pruning the objects that do not return.
fn leave_others(state: &State, returning: &BTreeSet<ObjectName>, spec: &mut StackSpec) {
    let present = state.stack_objects(&spec.namespace).filter(|o| !o.is_earlier());
    let others = &BTreeSet::from_iter(present.map(|o| name_of(&o))) - returning;
    let of = |kind: Kind| {
        Vec::from_iter(
            others
                .iter()
                .filter(|own| own.0 == Some(kind))
                .map(|own| own.1.clone()),
        )
    };
    spec.external_networks = of(Kind::Network);
    spec.external_secrets = of(Kind::Secret);
    spec.external_configs = of(Kind::Config);
    spec.starts = Some(Starts {
        kept: of(Kind::Service),
        ..Starts::default()
    });
}

/// Names the revisions that a command awaits. A service may have gone back by its own `failure_action`.
fn note_way_back(admitted: &mut Admitted, known: &Stack, revision: u64) {
    for action in &mut admitted.txn.actions {
        if let Action::Put(Object::Stack(stack)) = action
            && stack.id == known.id
        {
            let Stack { history, results, .. } = Arc::make_mut(stack);
            let all = known.history.iter().chain(history.iter());
            let later = all.filter(|r| r.number > revision && r.is_automatic);
            if let Some(record) = results.iter_mut().find(|r| r.revision == revision) {
                record.way_back = later.map(|r| r.number).collect();
            }
        }
    }
}
