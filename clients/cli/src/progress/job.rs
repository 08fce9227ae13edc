//! Progress and result of a run of a job.

use model::job::{JobRun, RunState};
use model::object::Service;
use model::units::format_duration;

use crate::render;

/// The result of a run, or of the wait for a service.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    /// Message for the user.
    pub(super) text: String,
    /// Exit code of the command.
    pub(super) code: u8,
}

/// Says when a job runs next.
pub(super) fn scheduled(service: &Service) -> String {
    if service.spec.is_resting() {
        return format!("job {} is suspended", service.spec.name);
    }
    let next = service.next_run();
    let next = next.map_or_else(String::new, |at| format!(": it runs at {}", at.rfc3339()));
    format!("job {} is scheduled{next}", service.spec.name)
}

/// Says how a run has ended.
pub(super) fn ending(service: &Service, run: &JobRun) -> String {
    let ended = run.ended_at.unwrap_or(run.started_at);
    let took = format_duration(ended.since(run.started_at));
    let limit = service.spec.slots.run_timeout;
    let late = if !limit.is_zero() && ended.since(run.started_at) >= limit {
        format!(
            "; it took {took}, and its time limit is {}",
            format_duration(limit)
        )
    } else {
        String::new()
    };
    let completed = render::tasks(run.completed as usize);
    match run.state {
        RunState::Completed => format!("job complete: {completed} in {took}"),
        RunState::Active | RunState::Failed => format!(
            "job failed: {completed} completed, {} failed for good{late}",
            run.failed
        ),
        RunState::Replaced => {
            "the run was ended early: a newer run took its place, or the job was stopped or scaled to 0"
                .into()
        }
    }
}

/// Returns the newest run of a job.
pub(super) fn newest(service: &Service) -> Option<&JobRun> {
    service.job.as_ref()?.runs.last()
}
