//! The goal of `up -d` and `start`: as in Compose, the containers have started, whatever their programs do then.

use model::object::{Service, Task};
use model::route_ports::checked_ports;
use model::spec::{DependencyCondition, FailureAction, ServiceSpec};
use model::standing::{ServiceView, has_failed};

use crate::deploys::ServiceResult;
use crate::state::State;
use crate::state::deploy_records::{goes_back, leftovers};
use crate::state::migrations::has_outdated_attempt;

/// Whether a service with this `result` has reached the goal. `others` are the services of the command, and `job` is one that waits
/// for them and that the command follows itself.
pub(super) fn is_enough(
    state: &State,
    view: &ServiceView<'_>,
    result: ServiceResult,
    others: &[&Service],
    job: Option<&Service>,
) -> bool {
    let needs = |other: &Service, condition: DependencyCondition| {
        (other.spec.task.depends_on.iter())
            .any(|on| on.condition == condition && !on.optional && on.service == view.service.spec.name)
    };
    let is_needed = |condition| {
        others
            .iter()
            .copied()
            .chain(job)
            .any(|other| needs(other, condition))
    };
    // One of the `others` keeps the wait open until the service is healthy.
    if is_needed(DependencyCondition::Completed)
        || view.service.unconfirmed_guard().is_some()
        || leftovers(state, view.service).next().is_some()
        || job.is_some_and(|job| needs(job, DependencyCondition::Healthy))
        || !(has_started(view) || has_outdated_attempt(state, view.service))
    {
        return false;
    }
    match result {
        ServiceResult::Succeeded | ServiceResult::AwaitsPromotion => false,
        ServiceResult::Waits | ServiceResult::Works => true,
        ServiceResult::Crashes => !is_needed(DependencyCondition::Healthy),
        ServiceResult::Paused | ServiceResult::Blocked | ServiceResult::Failed(_) => {
            !is_needed(DependencyCondition::Healthy) && has_failing_program(view)
        }
    }
}

/// Whether each wanted slot has had its processes with the current spec, and that spec stays.
fn has_started(view: &ServiceView<'_>) -> bool {
    let service = view.service;
    let has_process =
        |t: &Task| t.running_at.is_some() || t.status.container.as_ref().is_some_and(|c| c.pid != 0);
    let run = service.job.as_ref().map_or(0, |job| job.iteration);
    let mut started = service.newest_tasks(view.tasks.iter().copied());
    let has_exited =
        |t: &Task| t.spec.rules().counts_from_start && run == 0 && has_failed(t) && t.has_started();
    started.retain(|t| {
        t.iteration == run
            && !t.lacks_post_start()
            && t.unstarted_companions().is_empty()
            && (t.is_done() || has_exited(t) || (t.is_live() && has_process(t)))
    });
    !may_keep_earlier_spec(view) && !started.is_empty() && started.len() >= view.count().1
}

/// Whether the update has yet to replace an earlier task or to prove the ports of its routes, or may end in a rollback. A restart is
/// never rolled back.
fn may_keep_earlier_spec(view: &ServiceView<'_>) -> bool {
    let service = view.service;
    let may_roll_back = service.spec.update.failure_action == FailureAction::Rollback
        && service.restart_version != Some(service.spec_version);
    let has_earlier_task = view.tasks.iter().any(|t| t.is_live() && !service.is_current(t));
    let ports_of = |spec: &ServiceSpec| checked_ports(&spec.effective_routes());
    let has_new_ports =
        || (service.previous_spec.as_ref()).is_some_and(|was| ports_of(was) != ports_of(&service.spec));
    service.is_between_specs() && (goes_back(service) || may_roll_back || has_earlier_task || has_new_ports())
}

/// Whether a program of a Compose service has failed or is unhealthy.
fn has_failing_program(view: &ServiceView<'_>) -> bool {
    let mut newest = view.service.newest_tasks(view.tasks.iter().copied()).into_iter();
    view.service.spec.task.rules().counts_from_start
        && newest.any(|t| has_failed(t) || t.is_unhealthy() || t.broken_companion().is_some())
}
