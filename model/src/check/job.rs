//! Checks the specs of jobs.

use super::{Problems, SpecPart, duration};
use crate::Timestamp;
use crate::cron;
use crate::spec::{HISTORY_MAX, RestartCondition, ServiceSpec};

pub(super) fn check(spec: &ServiceSpec, out: &mut Problems<'_>) {
    if !spec.mode.is_job() {
        if spec.schedule.is_some() {
            out.add(SpecPart::Schedule, format!(
                "a schedule is for jobs, and the mode of this service is {}: use mode replicated-job or global-job",
                spec.mode.as_str()
            ));
        }
        return;
    }
    if spec.task.restart.condition == RestartCondition::Any {
        out.add(
            SpecPart::Restart,
            "restart condition any would run a job forever: use on-failure, the default of jobs, or none",
        );
    }
    for (part, config) in [
        (SpecPart::Update, &spec.update),
        (SpecPart::Rollback, &spec.rollback),
    ] {
        if !config.is_default() {
            out.add(
                part,
                "a job has no rollout: remove the settings for update and rollback",
            );
        }
    }
    let Some(schedule) = &spec.schedule else { return };
    if !(1..=HISTORY_MAX).contains(&schedule.history) {
        out.add_entry(
            SpecPart::Schedule,
            "history",
            format!(
                "schedule: a history of {} runs is not between 1 and {HISTORY_MAX}",
                schedule.history
            ),
        );
    }
    out.note(
        SpecPart::Schedule,
        duration("schedule: starting deadline", schedule.starting_deadline),
    );
    // A schedule has no years, so any time shows whether a date matches it.
    out.note(
        SpecPart::Schedule,
        cron::next_run(&schedule.cron, &schedule.timezone, Timestamp(0)).map(drop),
    );
}
