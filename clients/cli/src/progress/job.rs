//! Progress and result of a run of a job.

use model::job::{JobRun, RunState};
use model::object::Service;
use model::spec::ServiceMode;
use model::units::format_duration;

use super::exit_code::FAILED;
use crate::render;

/// The result of a run, or of the wait for a service.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    /// Message for the user.
    pub(super) text: String,
    /// Exit code of the command.
    pub(super) code: u8,
}

/// Returns the result of the run that a command waits for; absent while the run continues.
///
/// For a scheduled job, only a command that started a run (`by_hand`) waits for it. Other commands get the time of the
/// next run at once.
pub(super) fn outcome(service: &Service, by_hand: bool) -> Option<Outcome> {
    let name = &service.spec.name;
    let job = service.job.as_ref()?;
    let waits = by_hand || service.spec.schedule.is_none();
    let Some(run) = job.runs.last().filter(|_| waits) else {
        let next = (job.next_at).map_or_else(String::new, |at| format!(": it runs at {}", at.rfc3339()));
        return Some(Outcome {
            text: format!("job {name} is scheduled{next}"),
            code: 0,
        });
    };
    let ended = run.ended_at?;
    if matches!(
        service.spec.mode,
        ServiceMode::ReplicatedJob { completions: 0, .. }
    ) && run.state == RunState::Failed
        && !by_hand
    {
        return Some(Outcome {
            text: "job skipped: it has 0 replicas".into(),
            code: 0,
        });
    }
    if let (ServiceMode::ReplicatedJob { completions, .. }, None) =
        (&service.spec.mode, &service.spec.schedule)
        && run.completed + run.failed < *completions
    {
        // The number of completions was increased after the run ended, so the run continues.
        return None;
    }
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
    Some(match run.state {
        RunState::Completed => Outcome {
            text: format!(
                "job complete: {} in {took}",
                render::tasks(run.completed as usize)
            ),
            code: 0,
        },
        RunState::Active | RunState::Failed => Outcome {
            text: format!(
                "job failed: {} completed, {} failed for good{late}",
                render::tasks(run.completed as usize),
                run.failed
            ),
            code: FAILED,
        },
        RunState::Replaced => Outcome {
            text: "another run took its place".into(),
            code: FAILED,
        },
    })
}

/// Returns the newest run of a job.
pub(super) fn newest(service: &Service) -> Option<&JobRun> {
    service.job.as_ref()?.runs.last()
}
