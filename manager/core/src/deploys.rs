//! Decides the results of the open deploys. The leader writes [`plan`] after their services have changed, and when time has passed.

mod phrases;

use std::sync::Arc;
use std::time::Duration;

use model::Timestamp;
use model::object::{DeployRecord, DeployResult, DeployStage, Object, Service, Stack, Task, UpdateState};
use model::standing::{ServiceFault, ServiceStanding, ServiceView};
use model::task_state::DesiredState;

use crate::decision::Admitted;
use crate::orchestrate::is_paused_by_failure;
use crate::state::deploy_records::{has_faults, has_steps_left, has_succeeded, still_migrates, taken_over};
use crate::state::{Scratch, State};
use crate::txn::Action;
pub use phrases::phrases;

/// Longest wait for work that no progress deadline ends, such as a migration.
pub(crate) const WORK_MAX: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of stacks in one log entry.
const WRITES_MAX: usize = 16;

/// What one service means for its deploy. The last variant among the services decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ServiceResult {
    Succeeded,
    /// It waits for a dependency.
    Waits,
    AwaitsPromotion,
    Paused,
    /// Programs often crash until another service is there, so a service that works comes first.
    Crashes,
    Works,
    Failed(&'static str),
}

impl ServiceResult {
    /// What is wrong with the service. Messages of tasks and rollouts are left out, because they can quote a health check.
    pub(crate) fn trouble(self) -> Option<&'static str> {
        match self {
            Self::Succeeded | Self::Waits | Self::AwaitsPromotion | Self::Works => None,
            Self::Paused => Some("its rollout is paused"),
            Self::Crashes => Some("its tasks end again and again"),
            Self::Failed(why) => Some(why),
        }
    }
}

/// The time of the last new spec, resumed rollout, start or run.
fn tried_at(service: &Service) -> Option<Timestamp> {
    let run = service.job.as_ref().and_then(|job| job.runs.last());
    (service.origin.as_ref().map(|origin| origin.at))
        .max(service.update.as_ref().map(|update| update.started_at))
        .max(run.map(|run| run.started_at))
        .max(service.started_at)
}

/// The result of a service for a change of the time `since`.
pub(crate) fn of_service(
    state: &State,
    service: &Service,
    since: Timestamp,
    now: Timestamp,
) -> ServiceResult {
    let view = state.view_since(service, since);
    let tried = since.max(tried_at(service).unwrap_or(since));
    match view.standing() {
        ServiceStanding::Busy => of_busy(&view, tried, now),
        ServiceStanding::Running | ServiceStanding::Converged if still_migrates(state, service) => {
            if now < tried + WORK_MAX {
                ServiceResult::Works
            } else {
                ServiceResult::Failed("it has not completed in time")
            }
        }
        ServiceStanding::AwaitsPromotion(_) => ServiceResult::AwaitsPromotion,
        ServiceStanding::Paused(u)
            if u.state == UpdateState::RollbackPaused && (u.timed_out || !u.failed_slots.is_empty()) =>
        {
            ServiceResult::Failed("its rollback is paused after a failure")
        }
        ServiceStanding::Paused(u) if u.timed_out || is_paused_by_failure(service) => {
            ServiceResult::Failed("its rollout is paused after a failure")
        }
        ServiceStanding::Paused(_) => ServiceResult::Paused,
        ServiceStanding::Failed(fault) => ServiceResult::Failed(match fault {
            ServiceFault::Run(_) => "its run has failed",
            ServiceFault::Ended(_) => "a task has failed, and none follows",
            ServiceFault::Partial(_) => "one of its containers has failed",
            ServiceFault::Unhealthy(_) => "a task is not healthy",
            ServiceFault::Route(..) => "a route does not reach its tasks",
            ServiceFault::Login(_) => "nothing answers at the new address of a login",
        }),
        ServiceStanding::Running | ServiceStanding::Converged if view.succeeds_at() > Some(now) => {
            ServiceResult::Works
        }
        ServiceStanding::Running
        | ServiceStanding::Converged
        | ServiceStanding::Stopped
        | ServiceStanding::Scheduled
        | ServiceStanding::Skipped
        | ServiceStanding::Completed(_) => ServiceResult::Succeeded,
    }
}

fn of_busy(view: &ServiceView<'_>, since: Timestamp, now: Timestamp) -> ServiceResult {
    let (service, (running, wanted)) = (view.service, view.count());
    if view.has_passed_failures() && running < wanted {
        return ServiceResult::Failed("its rollout has ended with failures");
    }
    let live = || view.current().filter(|t| t.is_live());
    let is_held = |t: &Task| t.desired == DesiredState::Ready && t.missing_since.is_none() && !t.lacks_node();
    let waits = !service.spec.task.depends_on.is_empty() && live().all(is_held);
    let deadline = service.spec.update.progress_deadline;
    // A rollout has its own deadlines, and a job or a first start may be working on data.
    let may_take_long = waits
        || deadline.is_zero()
        || service.is_between_specs()
        || live().any(|t| t.awaits_first_health() || (t.iteration > 0 && t.is_running()));
    let done = view.current().filter(|t| t.is_done()).map(Task::over_at);
    let steps = live()
        .filter_map(|t| t.missing_since.or(t.running_at))
        .chain(done);
    let is_late = !may_take_long && now >= steps.fold(since, Timestamp::max) + deadline;
    if is_late || now >= since + WORK_MAX.max(deadline) {
        ServiceResult::Failed("it has not converged in time")
    } else if !view.may_roll_back() && view.is_crash_loop(&view.stored_crashes(since)) {
        ServiceResult::Crashes
    } else if waits || (running == wanted && !service.is_between_specs() && !service.login_moves.is_empty()) {
        ServiceResult::Waits
    } else {
        ServiceResult::Works
    }
}

/// The record of an open deploy with its present result.
fn judged(state: &State, stack: &Stack, record: &DeployRecord, now: Timestamp) -> DeployRecord {
    let mut next = record.clone();
    // The hook that it awaits is not its own.
    if record.stage == DeployStage::Queued {
        return next;
    }
    if has_succeeded(state, stack, record, now) {
        next.close(DeployResult::Succeeded, String::new());
        next.leaves_faults = has_faults(state, (&stack.name, record.revision), now);
        return next;
    }
    let services = || record.awaited.iter().filter_map(|id| state.service(*id));
    // A crash loop must not write a result for each of its tasks.
    let is_retried = services().any(|s| record.blamed == Some(s.id) && tried_at(s) > record.ended_at);
    if record.result == DeployResult::Failed && !is_retried {
        return next;
    }
    let results = services().map(|s| (of_service(state, s, record.started_at, now), s));
    let Some((worst, service)) = results.max_by_key(|(result, _)| *result) else {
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
        ServiceResult::Crashes | ServiceResult::Failed(_) => (DeployResult::Failed, trouble),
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
