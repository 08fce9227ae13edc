//! What a deploy does only for clusters and leaders of older releases.

use std::sync::Arc;

use model::spec::{SUSPENDED_LABEL, ServiceMode, ServiceSpec, StackSpec};
use model::{Level, level_needs};
use proto::control::Info;

use super::options::DeployOptions;
use super::view::{ClusterView, Halt, ViewQuestion, need};
use crate::stack::frontend::{Messages, StackError};

/// Whether the planner will refuse a deploy for data that lies elsewhere. An older leader would drop that fact, so the refusal comes here.
pub(crate) fn has_data_elsewhere(
    info: &Info,
    stack: &StackSpec,
    options: &DeployOptions,
) -> Result<bool, StackError> {
    let facts = stack.facts.iter().filter(|_| !options.start_empty);
    let reasons = Vec::from_iter(facts.flat_map(|facts| facts.reasons_against_empty_start()));
    if reasons.is_empty() || info.level >= Level::PROJECT_FACTS.number() {
        return Ok(!reasons.is_empty());
    }
    Err(StackError::Refused(format!(
        "stack {} was not changed: {}",
        stack.namespace,
        reasons.join("\n")
    )))
}

/// Writes the jobs among `specs` as the leader accepts them.
pub(crate) fn write_jobs(view: &ClusterView, specs: &mut [ServiceSpec]) -> Result<(), Halt> {
    if specs.iter().any(|spec| spec.mode.is_job())
        && let Some(level) = need(view.leader_level, ViewQuestion::LeaderLevel)?
    {
        specs.iter_mut().for_each(|spec| spec.write_job_for(level));
    }
    Ok(())
}

/// Gives suspended jobs 0 replicas instead, if the cluster cannot suspend a schedule.
pub(crate) fn write_suspensions(info: &Info, specs: &mut [ServiceSpec]) {
    if info.level < Level::SUSPENDED_JOBS.number() {
        specs.iter_mut().for_each(replace_suspension);
    }
}

/// Writes the suspended jobs of the deployed files as they were deployed, which may have been below the level.
pub(crate) fn write_earlier_suspensions(stored: &[Arc<ServiceSpec>], specs: &mut [ServiceSpec]) {
    for spec in specs {
        let old = stored.iter().find(|old| old.name == spec.name);
        if old.is_some_and(|old| old.is_scheduled_without_replicas() && !old.is_suspended()) {
            replace_suspension(spec);
        }
    }
}

fn replace_suspension(spec: &mut ServiceSpec) {
    if spec.is_suspended()
        && let ServiceMode::ReplicatedJob { completions, .. } = &mut spec.mode
    {
        *completions = 0;
        spec.labels.remove(SUSPENDED_LABEL);
    }
}

/// The warning for a command with a timeout, if the cluster ignores it.
pub(crate) fn timeout_warning(info: &Info) -> Option<&'static str> {
    (1..Level::STOP_TIMEOUTS.number()).contains(&info.level).then_some(
        "-t has no effect below feature level 7, so stop_grace_period holds: upgrade all hosts, and run `rswarm swarm update --level newest`",
    )
}

/// The leader applies this rule. An older one would replace each container that loses its policy.
pub(super) fn keep_restarts(
    view: &ClusterView,
    out: &impl Messages,
    stack: &mut StackSpec,
) -> Result<(), Halt> {
    let stored = view.stored();
    if (1..Level::UNWRITTEN_RESTART.number()).contains(&view.info.level)
        && !need(view.managers_know_restarts, ViewQuestion::ManagersKnowRestarts)?
        && let Some(text) =
            stack.keep_restarts(|name| stored.iter().find(|old| old.name == name).map(|old| &old.task))
    {
        out.warn(text);
    }
    Ok(())
}

/// Refuses what a leader of an older release would drop without a word.
pub(crate) fn check_level(info: &Info, stack: &StackSpec, options: &DeployOptions) -> Result<(), StackError> {
    let highest = level_needs::beyond_first_release(level_needs::of_stack(stack));
    let (what, needed) = if let Some(need) = &highest {
        (need.setting.as_str(), need.level)
    } else if options.check_index.is_some() {
        ("--check-index", Level::PROJECTS)
    } else {
        return Ok(());
    };
    let needed = needed.number();
    if info.level >= needed {
        return Ok(());
    }
    Err(StackError::Refused(format!(
        "E_LEVEL: {what} needs a cluster of feature level {needed}, and this one has level {}: upgrade all hosts, and raise the level with `rswarm swarm update --level newest`",
        info.level
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_that_would_drop_allow_from_gets_no_stack_with_it() {
        let mut stack = StackSpec::default();
        stack.services.push(ServiceSpec::default());
        let is_sent = |stack: &StackSpec, level| {
            let info = Info {
                level,
                ..Info::default()
            };
            check_level(&info, stack, &DeployOptions::default()).is_ok()
        };
        let needed = Level::ROUTES.number();
        assert!(is_sent(&stack, needed - 1));
        stack.services[0].allow_from = Some(Vec::new());
        assert!(!is_sent(&stack, needed - 1) && is_sent(&stack, needed));
    }

    #[test]
    fn a_cluster_without_suspended_schedules_gets_a_job_without_replicas() {
        let mode = |completions| ServiceMode::ReplicatedJob {
            completions,
            max_concurrent: 1,
        };
        for (level, completions, is_suspended) in [(7, 0, false), (8, 2, true)] {
            let mut specs = [ServiceSpec {
                mode: mode(2),
                schedule: Some(model::spec::Schedule::default()),
                labels: [(SUSPENDED_LABEL.into(), "true".into())].into(),
                ..ServiceSpec::default()
            }];
            let mut opened = specs.clone();
            write_suspensions(
                &Info {
                    level,
                    ..Info::default()
                },
                &mut specs,
            );
            assert_eq!(
                (&specs[0].mode, specs[0].is_suspended()),
                (&mode(completions), is_suspended)
            );
            write_earlier_suspensions(&specs.clone().map(Arc::new), &mut opened);
            assert_eq!(opened, specs);
            let mut resumed = opened[0].clone();
            resumed.labels.clear();
            for stored in [vec![Arc::new(resumed)], Vec::new()] {
                write_earlier_suspensions(&stored, &mut opened);
                assert_eq!(
                    opened, specs,
                    "a resumed or removed job is no change of the files"
                );
            }
        }
    }
}
