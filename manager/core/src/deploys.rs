//! Decides the results of the open deploys. The leader writes [`plan`] after their services have changed, and when time has passed.

pub(crate) mod nodes;
mod phrases;
mod services;

use std::sync::Arc;

use model::Timestamp;
use model::object::{DeployRecord, DeployResult, DeployStage, Object, Service, Stack};

use self::services::tried_at;
use crate::decision::Admitted;
use crate::state::deploy_records::{has_faults, has_steps_left, has_succeeded, taken_over};
use crate::state::migrations::runs_aside;
use crate::state::{Scratch, State};
use crate::txn::Action;
pub use phrases::phrases;
pub(crate) use services::{ServiceResult, UNGUARDED, WORK_MAX, of_all, of_service, unmet};

/// Maximum number of stacks in one log entry.
const WRITES_MAX: usize = 16;

/// The record of an open deploy with its present result.
pub(crate) fn judged(state: &State, stack: &Stack, record: &DeployRecord, now: Timestamp) -> DeployRecord {
    let mut next = record.clone();
    // The hook that it awaits is not its own.
    if record.stage == DeployStage::Queued {
        return next;
    }
    let services = || record.awaited.iter().filter_map(|id| state.service(*id));
    let views = Vec::from_iter(services().map(|service| state.view_since(service, record.started_at)));
    let results = of_all(state, &views, now);
    // A crash loop must not write a result for each of its tasks.
    let is_retried = services().any(|s| record.blamed == Some(s.id) && tried_at(s) > record.ended_at);
    let stays_failed = record.result == DeployResult::Failed && !is_retried;
    if results.iter().all(|own| *own == ServiceResult::Succeeded) && has_succeeded(state, stack, record, now)
    {
        next.succeed(stays_failed);
        next.leaves_faults = has_faults(state, (&stack.name, record.revision), now);
        return next;
    }
    let is_no_hindrance = |(own, service): (&ServiceResult, &Arc<Service>)| {
        *own == ServiceResult::Succeeded || (own.trouble().is_none() && runs_aside(state, service))
    };
    next.awaits_only_jobs = !has_steps_left(stack, record)
        && services().any(|service| runs_aside(state, service))
        && results.iter().zip(services()).all(is_no_hindrance);
    next.leaves_faults = next.awaits_only_jobs && has_faults(state, (&stack.name, record.revision), now);
    let worst = results
        .into_iter()
        .zip(services())
        .max_by_key(|(result, _)| *result);
    let Some((worst, service)) = worst.filter(|_| !stays_failed) else {
        return next;
    };
    let about = |why: &str| format!("service {}: {why}", service.spec.name);
    let trouble = worst.trouble().map(about).unwrap_or_default();
    (next.result, next.cause) = match worst {
        ServiceResult::Succeeded if has_steps_left(stack, record) && !record.stage.has_steps() => {
            (DeployResult::Paused, "only its hooks have run".to_owned())
        }
        ServiceResult::Succeeded => return next,
        ServiceResult::Waits | ServiceResult::Works => (DeployResult::Running, String::new()),
        ServiceResult::AwaitsPromotion => (DeployResult::Paused, about("its canaries wait for a promotion")),
        ServiceResult::Paused => (DeployResult::Paused, trouble),
        ServiceResult::Blocked | ServiceResult::Crashes | ServiceResult::Failed(_) => {
            (DeployResult::Failed, trouble)
        }
    };
    next.blamed = worst.trouble().map(|_| service.id);
    if next.result == DeployResult::Paused {
        next.time_limit = None;
    }
    if next != *record {
        next.ended_at = None;
    }
    next
}

/// The deploys whose results can still change.
pub fn open(state: &State) -> impl Iterator<Item = &DeployRecord> {
    let all = state.stacks().flat_map(|stack| &stack.results);
    all.filter(|record| record.is_open())
}

/// The revision whose result a decision writes.
fn written_revision(admitted: &Admitted) -> Option<u64> {
    admitted.txn.actions.iter().find_map(|action| {
        let Action::Put(Object::Stack(stack)) = action else {
            return None;
        };
        stack.results.last().map(|record| record.revision)
    })
}

/// The open deploy that a decision without a revision of its own joins: the last one that awaits a service that it takes over.
pub(crate) fn joined<'a>(
    state: &'a State,
    admitted: &Admitted,
    now: Timestamp,
) -> Option<(&'a Stack, &'a DeployRecord)> {
    if written_revision(admitted).is_some() {
        return None;
    }
    let stack: &Stack = admitted.keys.iter().find_map(|key| {
        let object = state.object(*key)?;
        state.stack(object.stack()?)
    })?;
    let own = taken_over(state, &stack.name, &admitted.keys, now);
    let mut applied = stack.results.iter().filter(|r| r.stage == DeployStage::Applied);
    let record = applied.rfind(|r| r.awaited.iter().any(|id| own.contains(id)))?;
    Some((stack, record))
}

/// The revision that a decision opens or joins. Its result is that of the request.
pub fn revision_of(state: &State, admitted: &Admitted, now: Timestamp) -> Option<u64> {
    written_revision(admitted).or_else(|| joined(state, admitted, now).map(|(_, record)| record.revision))
}

/// The next end of a monitoring period that a deploy awaits.
pub fn next_success_at(state: &State, now: Timestamp) -> Option<Timestamp> {
    let times = open(state).flat_map(|record| {
        let services = record.awaited.iter().filter_map(move |id| state.service(*id));
        services.filter_map(move |service| state.view_since(service, record.started_at).succeeds_at())
    });
    times.filter(|at| *at > now).min()
}

/// Writes the results that have changed. The transaction is mostly empty.
pub fn plan(state: &State, now: Timestamp) -> Admitted {
    let mut scratch = Scratch::new(state);
    for stack in state
        .stacks()
        .filter(|stack| stack.results.iter().any(DeployRecord::is_open))
    {
        let mut next = (**stack).clone();
        for record in next.results.iter_mut().filter(|record| record.is_open()) {
            *record = judged(state, stack, record, now);
        }
        if next.results != stack.results {
            scratch.put(Object::Stack(Arc::new(next)));
        }
        if scratch.touched() == WRITES_MAX {
            break;
        }
    }
    Admitted::new(scratch, Vec::new())
}
