//! Converts the schedules and runs of jobs.

use model::job as j;
use model::spec as m;

use crate::types as w;

specs! {
    s: m::Schedule, w::Schedule;
}

messages! {
    s: j::JobStatus, w::JobStatus { iteration, runs, missed, fired; next_at: next_at_ms };
    s: j::FiredSpan, w::FiredSpan { ; first: first_ms, last: last_ms };
    r: j::JobRun, w::JobRun {
        iteration, state, completed, failed;
        due_at: due_at_ms, started_at: started_at_ms, ended_at: ended_at_ms
    };
}

enums! {
    m::Concurrency, w::Concurrency { Forbid: Forbid, Allow: Allow, Replace: Replace }
    j::RunState, w::RunState { Active: RunActive, Completed: RunCompleted, Failed: RunFailed, Replaced: RunReplaced }
}
