//! The runs of a job, as the cluster stores them.

use crate::Timestamp;
use crate::cron::CronSchedule;
use crate::spec::{Concurrency, HISTORY_DEFAULT, HISTORY_MAX, RUNS_ACTIVE_MAX, ServiceSpec};

/// Maximum number of spans in [`JobStatus::fired`]. Beyond it the oldest two become one.
const SPANS_MAX: usize = 8;

/// The status of a job: its recent runs, and the time of its next scheduled run.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JobStatus {
    /// Number of the newest run. Runs are numbered from 1.
    pub iteration: u64,
    /// Active runs of the job and its last ended runs, oldest first.
    pub runs: Vec<JobRun>,
    /// Next time of the schedule; absent: it has no more. The log entry that starts or skips a run also writes the next time, so
    /// that no run starts twice. It also moves on while the job rests.
    pub next_at: Option<Timestamp>,
    /// Number of scheduled runs that were skipped, because another run was active or the starting deadline had passed.
    pub missed: u64,
    /// The times of the schedule that have fired, oldest first. Between two spans the calendar has leapt, or no manager has led. A
    /// calendar that is set back may fire the times between the spans, and no others.
    pub fired: Vec<FiredSpan>,
}

/// Consecutive times of a schedule, each of which has started a run or was skipped on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FiredSpan {
    /// The first of the times.
    pub first: Timestamp,
    /// The last of the times.
    pub last: Timestamp,
}

/// One run of a job.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JobRun {
    /// Number of the run. Each task of the run stores this number, too.
    pub iteration: u64,
    /// Time for which the schedule planned the run; absent: a user or a change of the service started the run.
    pub due_at: Option<Timestamp>,
    /// Time when the run started.
    pub started_at: Timestamp,
    /// Time when the run ended; absent: the run is active.
    pub ended_at: Option<Timestamp>,
    /// State of the run.
    pub state: RunState,
    /// Number of slots that completed. It is set when the run ends.
    pub completed: u32,
    /// Number of slots that failed and get no more restarts. It is set when the run ends or exceeds its time limit.
    pub failed: u32,
}

/// State of a run of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RunState {
    /// The run is in progress.
    #[default]
    Active,
    /// Every slot of the run completed.
    Completed,
    /// At least one slot of the run failed and gets no more restarts.
    Failed,
    /// The run was ended early: by a newer run, by a stop or restart of the job, or by scaling it to 0.
    Replaced,
}

impl RunState {
    /// Name of the state, as tables show it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Completed => "completed",
            Self::Failed => "failed",
            Self::Replaced => "replaced",
        }
    }
}

impl JobStatus {
    /// Starts a run of the job, unless the concurrency rule forbids it. Returns whether the run started. `completed`
    /// returns the number of completed slots of a run; it is called for runs that the new run replaces.
    pub fn begin(
        &mut self,
        spec: &ServiceSpec,
        concurrency: Concurrency,
        due_at: Option<Timestamp>,
        now: Timestamp,
        completed: impl Fn(u64) -> u32,
    ) -> bool {
        let active = self.active().count();
        match concurrency {
            Concurrency::Forbid if active > 0 => return false,
            Concurrency::Allow if active >= RUNS_ACTIVE_MAX => return false,
            Concurrency::Replace => self.replace(now, |_| true, completed),
            Concurrency::Forbid | Concurrency::Allow => {}
        }
        self.add_run(spec, due_at, now);
        true
    }

    /// Starts a run, whatever other runs are active.
    pub fn add_run(&mut self, spec: &ServiceSpec, due_at: Option<Timestamp>, now: Timestamp) {
        self.iteration += 1;
        self.runs.push(JobRun {
            iteration: self.iteration,
            due_at,
            started_at: now,
            ..JobRun::default()
        });
        self.forget(spec);
    }

    /// Ends the active runs for which `which` returns true, because a newer run replaces them. `completed` returns the
    /// number of completed slots of a run.
    pub fn replace(&mut self, now: Timestamp, which: impl Fn(u64) -> bool, completed: impl Fn(u64) -> u32) {
        let active = self.runs.iter_mut().filter(|r| r.ended_at.is_none());
        for run in active.filter(|r| which(r.iteration)) {
            run.state = RunState::Replaced;
            run.ended_at = Some(now);
            run.completed = completed(run.iteration);
        }
    }

    /// Removes the oldest ended runs if there are more of them than the history limit of the schedule.
    pub fn forget(&mut self, spec: &ServiceSpec) {
        let keep = spec.schedule.as_ref().map_or(HISTORY_DEFAULT, |s| s.history);
        let keep = keep.clamp(1, HISTORY_MAX) as usize;
        let ended = self.runs.iter().filter(|r| r.ended_at.is_some()).count();
        let mut drop = ended.saturating_sub(keep);
        self.runs.retain(|r| {
            let goes = drop > 0 && r.ended_at.is_some();
            drop -= usize::from(goes);
            !goes
        });
    }

    /// Whether no time of a schedule can have fired yet.
    fn is_new(&self) -> bool {
        self.missed == 0
            && self.runs.len() as u64 == self.iteration
            && self.runs.iter().all(|run| run.due_at.is_none())
    }

    /// Begins [`Self::fired`] again for a new schedule. If the job has had scheduled runs, the times up to `last` count as fired.
    pub fn reset_fired(&mut self, last: Timestamp) {
        let first = Timestamp(0);
        self.fired = Vec::from_iter((!self.is_new()).then_some(FiredSpan { first, last }));
    }

    /// The spans of [`Self::fired`]. If the job has had scheduled runs without recording them, all times before the next one.
    fn spans(&self) -> Vec<FiredSpan> {
        match self.next_at {
            Some(next) if self.fired.is_empty() && !self.is_new() => vec![FiredSpan {
                first: Timestamp(0),
                last: Timestamp(next.0.saturating_sub(1)),
            }],
            Some(_) | None => self.fired.clone(),
        }
    }

    /// The first time of `schedule` after `after` that has not fired; `None` if there is none.
    pub fn next_unfired(&self, schedule: &CronSchedule, after: Timestamp) -> Option<Timestamp> {
        let skip = |at: Timestamp, span: FiredSpan| match (span.first..=span.last).contains(&at) {
            true => schedule.next(span.last),
            false => Some(at),
        };
        self.spans().into_iter().try_fold(schedule.next(after)?, skip)
    }

    /// Records that the time `due` of `schedule` fires. Returns false, and changes nothing, if it has fired before. Call this before
    /// the run begins and before [`Self::next_at`] moves on.
    pub fn fire(&mut self, schedule: &CronSchedule, due: Timestamp) -> bool {
        let mut spans = self.spans();
        if spans.iter().any(|span| (span.first..=span.last).contains(&due)) {
            return false;
        }
        let before = spans.iter().rposition(|span| span.last < due);
        match before.filter(|at| schedule.next(spans[*at].last) == Some(due)) {
            Some(at) => spans[at].last = due,
            None => spans.insert(
                before.map_or(0, |at| at + 1),
                FiredSpan {
                    first: due,
                    last: due,
                },
            ),
        }
        if spans.len() > SPANS_MAX {
            let oldest = spans.remove(0);
            spans[0].first = oldest.first;
        }
        self.fired = spans;
        true
    }

    /// The active runs of the job.
    pub fn active(&self) -> impl Iterator<Item = &JobRun> {
        self.runs.iter().filter(|r| r.ended_at.is_none())
    }

    /// Numbers of the runs that may get new tasks. With a schedule, these are the active runs. Without one, only the newest
    /// run counts, even if it has ended, because scaling up continues it.
    pub fn open(&self, spec: &ServiceSpec) -> Vec<u64> {
        match spec.schedule {
            Some(_) => self.active().map(|r| r.iteration).collect(),
            None => Vec::from_iter(self.runs.last().map(|r| r.iteration)),
        }
    }

    /// Numbers of the active runs that get no new tasks, because a change of the job has begun another run. Each stays active until its
    /// running attempts have ended.
    pub fn superseded(&self, spec: &ServiceSpec) -> Vec<u64> {
        let is_earlier = |run: &u64| spec.schedule.is_none() && *run != self.iteration;
        self.active().map(|r| r.iteration).filter(is_earlier).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::Schedule;

    fn spec(history: u32) -> ServiceSpec {
        ServiceSpec {
            schedule: Some(Schedule {
                history,
                ..Schedule::default()
            }),
            ..ServiceSpec::default()
        }
    }

    #[test]
    fn parallel_runs_follow_the_concurrency_rule() {
        let spec = spec(3);
        for (rule, begun, active) in [
            (Concurrency::Forbid, 1, 1),
            (Concurrency::Allow, RUNS_ACTIVE_MAX, RUNS_ACTIVE_MAX),
            (Concurrency::Replace, 50, 1),
        ] {
            let mut job = JobStatus::default();
            let count = (0..50)
                .filter(|n| job.begin(&spec, rule, None, Timestamp(*n), |_| 7))
                .count();
            assert_eq!((count, job.active().count()), (begun, active), "{rule:?}");
            assert_eq!(job.iteration, begun as u64, "{rule:?}");
            let ended: Vec<_> = job.runs.iter().filter(|r| r.ended_at.is_some()).collect();
            assert!(ended.len() <= 3, "{rule:?}: the history has a bound");
            assert!(
                ended
                    .iter()
                    .all(|r| (r.state, r.completed) == (RunState::Replaced, 7))
            );
        }
    }

    #[test]
    fn history_is_at_least_the_last_and_at_most_a_hundred() {
        for (asked, kept) in [(0, 1), (1, 1), (5, 5), (u32::MAX, HISTORY_MAX as usize)] {
            let spec = spec(asked);
            let mut job = JobStatus::default();
            for n in 0..200 {
                assert!(job.begin(&spec, Concurrency::Replace, None, Timestamp(n), |_| 0));
            }
            assert_eq!(job.runs.len(), kept + 1, "{asked}");
            assert_eq!(job.runs.last().map(|r| r.iteration), Some(200));
        }
    }
}
