//! Converts `deploy.mode`, the schedule of a job, and the restart policy.

use std::collections::BTreeMap;

use model::spec::{
    DependencyCondition, HISTORY_DEFAULT, Reading, RestartCondition, RestartPolicy, Schedule, ServiceMode,
    ServiceSpec,
};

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

/// In Compose's reading, lets a service end if another one waits for that. The specs have the order of the services.
pub(super) fn let_end(services: &[ComposeService], specs: &mut [ServiceSpec], report: &mut Report) {
    if report.reading == Reading::Swarm {
        return;
    }
    let awaited = services.iter().flat_map(|service| {
        let entries = service.depends_on.iter();
        let ends = entries.filter(|d| d.condition == DependencyCondition::Completed);
        ends.map(|d| (&d.service, &service.key))
    });
    let awaited: BTreeMap<&String, &String> = awaited.collect();
    for (service, spec) in services.iter().zip(specs) {
        if spec.task.restart.condition != RestartCondition::Any || spec.mode.is_job() {
            continue;
        }
        if let Some(other) = awaited.get(&service.key) {
            let message = format!("is restarted only after a failure, because \"{other}\" waits for its end");
            report.warn(service.at, &format!("services.{}", service.key), message);
            spec.task.restart.condition = RestartCondition::OnFailure;
        }
    }
}

/// The restart policy as written: `deploy.restart_policy`, otherwise `restart`. Without both, Swarm restarts a service and
/// Compose does not. The default of a job is on-failure.
pub(super) fn restart_policy(
    service: &ComposeService,
    mode: &ServiceMode,
    as_compose: bool,
) -> RestartPolicy {
    let default = RestartPolicy {
        condition: if mode.is_job() {
            RestartCondition::OnFailure
        } else {
            RestartCondition::Any
        },
        ..RestartPolicy::default()
    };
    let Some(policy) = &service.deploy.restart_policy else {
        let unwritten = if as_compose && !mode.is_job() {
            RestartPolicy::UNWRITTEN
        } else {
            default
        };
        return service.restart.clone().unwrap_or(unwritten);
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
