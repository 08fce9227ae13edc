//! The one rule that says what a service means for a change. Stored results, waiting commands and notices all ask it.

use std::collections::BTreeSet;
use std::time::Duration;

use model::Timestamp;
use model::object::{CheckStanding, Service, Task, UpdateState};
use model::spec::{Dependency, DependencyCondition};
use model::standing::{ServiceFault, ServiceStanding, ServiceView};
use model::task_state::DesiredState;

use super::nodes::{self, NodeHold};
use crate::network::routes::service_named;
use crate::orchestrate::{NODE_PATIENCE, dependencies, is_paused_by_failure};
use crate::state::State;
use crate::state::deploy_records::{leftovers, still_migrates};
use crate::state::migrations::is_repeated_by_rollback;

/// Longest wait for work that no progress deadline ends, such as a migration.
pub(crate) const WORK_MAX: Duration = Duration::from_secs(24 * 3600);

const LATE: ServiceResult = ServiceResult::Failed("it has not converged in time");
/// A node lacks a new guard. The change fails, because visitors may still get in there.
pub(crate) const UNGUARDED: ServiceResult =
    ServiceResult::Failed("a node has not confirmed its new login or allow list");

/// What one service means for its change. The last variant among the services decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ServiceResult {
    Succeeded,
    /// It waits for a dependency.
    Waits,
    AwaitsPromotion,
    Paused,
    /// It waits for a dependency that needs a user.
    Blocked,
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
            Self::Blocked => Some("it waits for a service that has failed, ended or stopped"),
            Self::Crashes => Some("its tasks end again and again"),
            Self::Failed(why) => Some(why),
        }
    }
}

/// The time of the last new spec, resumed rollout, start or run.
pub(super) fn tried_at(service: &Service) -> Option<Timestamp> {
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
    of_view(state, &state.view_since(service, since), since, now)
}

/// The results of all services of one change, in their order. Crashes count only from the time when the last of the others
/// succeeded, because that may have removed their cause.
pub(crate) fn of_all(state: &State, views: &[ServiceView<'_>], now: Timestamp) -> Vec<ServiceResult> {
    let mut results = Vec::from_iter(views.iter().map(|view| of_view(state, view, view.since, now)));
    let succeeded = (views.iter().zip(&results)).filter(|(_, own)| **own == ServiceResult::Succeeded);
    let tasks = succeeded.flat_map(|(view, _)| view.current());
    let arrivals = tasks.filter_map(|t| {
        if t.is_done() {
            Some(t.over_at())
        } else {
            t.running_at
        }
    });
    if let Some(last) = arrivals.max() {
        for (view, result) in views.iter().zip(&mut results) {
            if matches!(result, ServiceResult::Crashes | ServiceResult::Blocked) {
                *result = of_view(state, view, last, now);
            }
        }
    }
    results
}

/// Crashes before the time `patient_until` do not count.
fn of_view(state: &State, view: &ServiceView<'_>, patient_until: Timestamp, now: Timestamp) -> ServiceResult {
    let own = alone(state, view, patient_until, now);
    let is_good = matches!(own, ServiceResult::Succeeded | ServiceResult::AwaitsPromotion);
    if is_good && view.service.unconfirmed_guard().is_some() {
        let tried = view.since.max(tried_at(view.service).unwrap_or_default());
        if now < tried + NODE_PATIENCE {
            ServiceResult::Works
        } else {
            UNGUARDED
        }
    } else if own != ServiceResult::Waits {
        own
    } else if is_blocked(state, view, patient_until, now) {
        ServiceResult::Blocked
    } else if view.service.login_moves.is_empty() && !is_held(state, view.service) {
        // The next plan lets it start.
        ServiceResult::Works
    } else {
        own
    }
}

/// Whether the planner holds the rollout or a task of a service back, for a dependency or a running attempt.
fn is_held(state: &State, service: &Service) -> bool {
    let mut tasks = state.tasks_of_service(service.id);
    dependencies::rollout_waits(state, service).is_some()
        || tasks.any(|task| dependencies::task_waits(state, task).is_some())
}

/// The required dependencies for which a service waits.
pub(crate) fn unmet<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = &'a Dependency> {
    let waits = is_held(state, service);
    (service.spec.task.depends_on.iter()).filter(move |on| {
        waits
            && !on.optional
            && (!dependencies::holds(state, on) || service.undone_jobs.contains(&on.service))
    })
}

/// Whether a service waits, also through others, for one that needs a user to meet its condition.
fn is_blocked(state: &State, view: &ServiceView<'_>, patient_until: Timestamp, now: Timestamp) -> bool {
    let (mut open, mut seen) = (vec![view.service], BTreeSet::new());
    while let Some(service) = open.pop() {
        for dependency in unmet(state, service) {
            let Some(other) = service_named(state, &dependency.service) else {
                continue;
            };
            // The dependents of a rollback start although its migration fails.
            if is_repeated_by_rollback(state, other) {
                continue;
            }
            let theirs = state.view_since(other, view.since);
            let lacks_check = |t: &Task| t.is_live() && t.check_standing() == CheckStanding::StillMissing;
            let is_never_healthy = dependency.condition == DependencyCondition::Healthy
                && (theirs.is_done() || theirs.current().any(lacks_check));
            if other.is_stopped || is_never_healthy || service.undone_jobs.contains(&dependency.service) {
                return true;
            }
            if seen.insert(other.id) {
                let result = alone(state, &theirs, patient_until, now);
                if matches!(result, ServiceResult::Crashes | ServiceResult::Failed(_)) {
                    return true;
                }
                open.push(other);
            }
        }
    }
    false
}

/// The result of a service, whatever the state of its dependencies is.
fn alone(state: &State, view: &ServiceView<'_>, patient_until: Timestamp, now: Timestamp) -> ServiceResult {
    let service = view.service;
    let tried = view.since.max(tried_at(service).unwrap_or_default());
    let deadline = Some(service.spec.update.progress_deadline).filter(|own| !own.is_zero());
    let late_at = tried + deadline.unwrap_or(WORK_MAX);
    let works_until_deadline = if now < late_at { ServiceResult::Works } else { LATE };
    let stop_by = |t: &Task| {
        if t.is_live() {
            late_at
        } else {
            t.meta.updated_at + t.stop_limit()
        }
    };
    let once_stopped = || match leftovers(state, service).map(stop_by).max() {
        Some(at) if at > now => ServiceResult::Works,
        Some(_) => ServiceResult::Failed("a task that is scaled away has not stopped"),
        None => ServiceResult::Succeeded,
    };
    match view.standing() {
        ServiceStanding::Busy => of_busy(view, tried, patient_until, now),
        ServiceStanding::Running | ServiceStanding::Converged if still_migrates(state, service) => {
            if now < tried + WORK_MAX {
                ServiceResult::Works
            } else {
                ServiceResult::Failed("it has not completed in time")
            }
        }
        ServiceStanding::Running | ServiceStanding::Converged => match nodes::hold(state, view, now) {
            Some(NodeHold::LacksTask) => works_until_deadline,
            Some(NodeHold::Awaited(_)) => ServiceResult::Works,
            Some(NodeHold::Unheard(_)) => ServiceResult::Failed("the nodes of all its tasks do not answer"),
            None if view.succeeds_at() > Some(now) => ServiceResult::Works,
            None => once_stopped(),
        },
        ServiceStanding::AwaitsPromotion(_) if opens_slots(view) => works_until_deadline,
        ServiceStanding::AwaitsPromotion(_) => ServiceResult::AwaitsPromotion,
        ServiceStanding::Paused(u)
            if u.state == UpdateState::RollbackPaused && (u.timed_out || !u.failed_slots.is_empty()) =>
        {
            ServiceResult::Failed("its rollback has failed")
        }
        ServiceStanding::Paused(u) if u.timed_out || is_paused_by_failure(service) => {
            // The history keeps this text, so it must stay true after the pause.
            ServiceResult::Failed("its rollout has failed")
        }
        ServiceStanding::Paused(_) => ServiceResult::Paused,
        ServiceStanding::Failed(fault) => ServiceResult::Failed(match fault {
            ServiceFault::Run(_) | ServiceFault::ForgottenRun => "its run has failed",
            ServiceFault::Ended(_) => "a task has failed, and none follows",
            ServiceFault::Partial(_) => "one of its containers has failed",
            ServiceFault::Unhealthy(_) => "a task is not healthy",
            ServiceFault::Route(..) => "a route does not reach its tasks",
            ServiceFault::Login(_) => "nothing answers at the new address of a login",
        }),
        ServiceStanding::Stopped
        | ServiceStanding::Scheduled
        | ServiceStanding::Skipped
        | ServiceStanding::Completed(_) => once_stopped(),
    }
}

/// Whether a scaling has added slots in which no task has run yet. Replicas that came with the update wait for its promotion.
fn opens_slots(view: &ServiceView<'_>) -> bool {
    let kept = view.tasks.iter().filter(|t| t.desired != DesiredState::Remove);
    let used = kept.filter(|t| t.running_at.is_some() || t.meta.created_at < view.since);
    let slots = BTreeSet::from_iter(used.map(|t| t.slot));
    let replicas = view.service.spec.mode.replicas().unwrap_or(0);
    !view.service.is_growing() && slots.len() < replicas as usize
}

fn of_busy(
    view: &ServiceView<'_>,
    since: Timestamp,
    patient_until: Timestamp,
    now: Timestamp,
) -> ServiceResult {
    let (service, (running, wanted)) = (view.service, view.count());
    if view.has_passed_failures() && running < wanted {
        return ServiceResult::Failed("its rollout has ended with failures");
    }
    let live = || view.current().filter(|t| t.is_live());
    let is_prepared =
        |t: &Task| t.desired == DesiredState::Ready && t.missing_since.is_none() && !t.lacks_node();
    let waits = !service.spec.task.depends_on.is_empty() && live().all(is_prepared);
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
        LATE
    } else if !view.may_roll_back() && view.is_crash_loop(since.max(patient_until)) {
        ServiceResult::Crashes
    } else if waits || (running == wanted && !service.is_between_specs() && !service.login_moves.is_empty()) {
        ServiceResult::Waits
    } else {
        ServiceResult::Works
    }
}
