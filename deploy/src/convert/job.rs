//! Converts `deploy.mode`, the schedule of a job, and the restart policy.

use model::spec::{
    DependencyCondition, HISTORY_DEFAULT, Reading, RestartCondition, RestartPolicy, Schedule, ServiceMode,
};

use super::context::StackContext;
use crate::compose::{ComposeDeploy, ComposeMode, ComposeSchedule, ComposeService};
use crate::node::Position;
use crate::problem::Report;

/// The mode of a service. Reports settings that do not fit it.
pub(super) fn mode(deploy: &ComposeDeploy, path: &str, report: &mut Report) -> ServiceMode {
    let replicas = deploy.replicas.map_or(1, |n| n.value);
    let mode = match deploy.mode {
        ComposeMode::Replicated => ServiceMode::Replicated { replicas },
        ComposeMode::Global => ServiceMode::Global,
        ComposeMode::ReplicatedJob => ServiceMode::ReplicatedJob {
            completions: replicas,
            max_concurrent: deploy.max_concurrent.map_or(0, |n| n.value),
        },
        ComposeMode::GlobalJob => ServiceMode::GlobalJob,
    };
    let mut only = |key: &str, at: Option<Position>, allowed: bool, why: &str| {
        if let Some(at) = at.filter(|_| !allowed) {
            report.problem(at, &format!("{path}.deploy.{key}"), why);
        }
    };
    only(
        "replicas",
        deploy.replicas.map(|n| n.at),
        !mode.is_global(),
        "a global service runs once on every node: remove replicas or mode",
    );
    only(
        "max_concurrent",
        deploy.max_concurrent.map(|n| n.at),
        matches!(mode, ServiceMode::ReplicatedJob { .. }),
        "is only for mode replicated-job: remove it or change the mode",
    );
    only(
        "schedule",
        deploy.schedule.as_ref().map(|s| s.at),
        mode.is_job(),
        "is only for jobs: write mode: replicated-job or global-job",
    );
    only(
        "update_config",
        deploy.update_config.as_ref().map(|c| c.at),
        !mode.is_job(),
        "a job has no rollout: remove it",
    );
    only(
        "rollback_config",
        deploy.rollback_config.as_ref().map(|c| c.at),
        !mode.is_job(),
        "a job has no rollout: remove it",
    );
    mode
}

/// The schedule of a job.
pub(super) fn schedule(schedule: &ComposeSchedule) -> Schedule {
    Schedule {
        cron: schedule.cron.clone(),
        timezone: schedule.timezone.clone(),
        concurrency: schedule.concurrency.unwrap_or_default(),
        history: schedule.history.unwrap_or(HISTORY_DEFAULT),
        starting_deadline: schedule.starting_deadline.unwrap_or_default(),
    }
}

/// The restart policy of a service.
///
/// Compose restarts nothing by default, but a cluster must replace the tasks of a lost node. So the default stays `any`,
/// except where the file shows that the service is meant to end.
pub(super) fn restart(
    service: &ComposeService,
    mode: &ServiceMode,
    stack: &mut StackContext<'_>,
) -> RestartPolicy {
    let mut policy = written_policy(service, mode);
    if stack.report.reading == Reading::Swarm || policy.condition != RestartCondition::Any || mode.is_job() {
        return policy;
    }
    let all = &stack.file.services;
    let awaits = |other: &&ComposeService| {
        let mut entries = other.depends_on.iter();
        entries.any(|d| d.condition == DependencyCondition::Completed && d.service == service.key)
    };
    let condition = service.deploy.restart_policy.as_ref().and_then(|p| p.condition);
    let is_written = service.restart.is_some() || condition.is_some();
    if let Some(other) = all.iter().find(awaits) {
        if is_written {
            let message = format!(
                "is restarted only after a failure, because \"{}\" waits for its end",
                other.key
            );
            stack
                .report
                .warn(service.at, &format!("services.{}", service.key), message);
        }
        policy.condition = RestartCondition::OnFailure;
    } else if !is_written && !service.has_deploy && all.iter().any(|other| other.restart.is_some()) {
        policy.condition = RestartCondition::OnFailure;
    }
    policy
}

/// The restart policy as written: `deploy.restart_policy`, otherwise `restart`. The default of a job is on-failure.
fn written_policy(service: &ComposeService, mode: &ServiceMode) -> RestartPolicy {
    let default = RestartPolicy {
        condition: if mode.is_job() {
            RestartCondition::OnFailure
        } else {
            RestartCondition::Any
        },
        ..RestartPolicy::default()
    };
    let Some(policy) = &service.deploy.restart_policy else {
        return service.restart.clone().unwrap_or(default);
    };
    RestartPolicy {
        condition: policy.condition.unwrap_or(default.condition),
        delay: policy.delay.unwrap_or(default.delay),
        max_attempts: policy.max_attempts.unwrap_or(default.max_attempts),
        window: policy.window.unwrap_or(default.window),
        max_delay: policy.max_delay.unwrap_or(default.max_delay),
        reset_after: policy.reset_after.unwrap_or(default.reset_after),
    }
}
