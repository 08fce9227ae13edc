//! Jobs: starts a run when the schedule or a change of the job requires it, fills the slots of each run with tasks, and
//! records how each run ends.
//!
//! A slot of a run gets one task after another until one of them completes. A task at work goes on while its run is active, so
//! a command that must stop it ends the run. All information comes from the tasks and the service, so a new leader
//! continues where the old one stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::cron::{self, CronSchedule};
use model::ids::IdSource;
use model::job::{JobStatus, RunState};
use model::object::{Service, SlotKey, Task};
use model::spec::{Concurrency, ServiceMode, ServiceSpec};
use model::task_state::{DesiredState, TaskState};
use model::{ServiceId, Timestamp};

use super::{
    Restart, SlotTasks, Wake, by_slot, dependencies, lost, make_task, may_have_process, node, restart_after,
    retire_ended, start_prepared,
};
use crate::state::migrations::{is_job_in_rollout, running_attempts};
use crate::state::{Scratch, State};

/// Time for which a client can still read the output and the exit code of a job that is removed after its end.
pub const REMOVAL_DELAY: std::time::Duration = std::time::Duration::from_secs(5 * 60);

/// The time at which the cluster removes a job; `None` if it stays, or if its command may still run.
pub(super) fn removal_time(state: &State, service: &Service) -> Option<Timestamp> {
    let ended_at = service.job.as_ref()?.runs.last()?.ended_at?;
    let goes = service.spec.is_removed_at_end()
        && state
            .tasks_of_service(service.id)
            .all(|t| t.status.state.is_terminal());
    goes.then_some(ended_at + REMOVAL_DELAY)
}

/// The first status of a new job. Without a schedule, a run starts at once; otherwise the status contains the time of
/// the first run. Returns `None` if the service is not a job.
///
/// # Errors
/// A text for the user that describes the problem with the schedule.
pub(crate) fn begins(state: &State, spec: &ServiceSpec, now: Timestamp) -> Result<Option<JobStatus>, String> {
    if !spec.mode.is_job() {
        return Ok(None);
    }
    let mut job = JobStatus {
        next_at: next_of(state, spec, now)?,
        ..JobStatus::default()
    };
    if spec.schedule.is_none() {
        job.begin(spec, Concurrency::Replace, None, now, |_| 0);
    }
    Ok(Some(job))
}

/// The next time of a job's schedule; `None` if the job has no schedule.
///
/// # Errors
/// A text for the user that describes the problem with the schedule. A schedule that never starts a run is an error,
/// too.
pub(crate) fn next_of(
    state: &State,
    spec: &ServiceSpec,
    now: Timestamp,
) -> Result<Option<Timestamp>, String> {
    let Some(schedule) = &spec.schedule else {
        return Ok(None);
    };
    let calendar = state.calendar_offset().calendar(now);
    let next = cron::next_run(&schedule.cron, &schedule.timezone, calendar)?;
    Ok(Some(next))
}

/// The number of slots of a run that have completed, without those that are scaled away.
pub(crate) fn completed(state: &State, id: ServiceId, run: u64) -> u32 {
    let is_kept = |t: &Task| {
        t.desired != DesiredState::Remove && state.service(id).is_none_or(|s| !s.is_beyond_completions(t))
    };
    let done = state
        .tasks_of_service(id)
        .filter(|t| t.iteration == run && t.status.state == TaskState::Complete && is_kept(t));
    let slots: BTreeSet<SlotKey> = done.map(|t| t.slot).collect();
    u32::try_from(slots.len()).unwrap_or(u32::MAX)
}

/// Whether a task of a run is at work.
pub(crate) fn has_attempt(state: &State, id: ServiceId, run: u64) -> bool {
    state
        .tasks_of_service(id)
        .any(|t| t.iteration == run && t.is_at_work())
}

/// Ends the running attempts of a job, because a user has asked for that. Its active runs count as replaced.
pub(crate) fn end_attempts(scratch: &mut Scratch, service: &Service, now: Timestamp) {
    if let Some(mut job) = service.job.clone() {
        job.replace(now, |_| true, |run| completed(scratch, service.id, run));
        return scratch.edit_service(service.id, |s| s.job = Some(job));
    }
    for id in Vec::from_iter(running_attempts(scratch, service).map(|t| t.id)) {
        scratch.edit_task(id, |t| {
            (t.desired, t.keeps_files) = (DesiredState::Shutdown, true)
        });
    }
}

/// Ends the tasks of an earlier spec that have not begun their attempt, in a job without a job mode.
pub(super) fn drop_outdated(scratch: &mut Scratch, service: &Service) {
    if !is_job_in_rollout(scratch, service) {
        return;
    }
    let tasks = scratch.tasks_of_service(service.id);
    let idle = tasks.filter(|t| t.is_live() && !service.is_current(t) && !t.is_at_work());
    for id in Vec::from_iter(idle.map(|t| t.id)) {
        if scratch.has_room(service.id) {
            scratch.edit_task(id, |t| t.desired = DesiredState::Shutdown);
        }
    }
}

/// The rule for a run of a job that must start while another run is active.
pub(crate) fn concurrency(spec: &ServiceSpec) -> Concurrency {
    (spec.schedule.as_ref()).map_or(Concurrency::Forbid, |s| s.concurrency)
}

/// Starts a run of a job, as [`JobStatus::begin`] does. If an active run prevents this, active runs that cannot make
/// progress are ended first: runs of an older spec without any running task. Returns whether the run started.
pub(crate) fn begin(
    state: &State,
    service: &Service,
    job: &mut JobStatus,
    due_at: Option<Timestamp>,
    now: Timestamp,
) -> bool {
    let rule = concurrency(&service.spec);
    let done = |run| completed(state, service.id, run);
    if job.begin(&service.spec, rule, due_at, now, done) {
        return true;
    }
    job.replace(now, |run| came_to_nothing(state, service, run), done);
    job.begin(&service.spec, rule, due_at, now, done)
}

/// Whether a run belongs to an older spec of the job and has no running task. For example, its image may be missing, no
/// node may be suitable, or its task failed and waits for a restart.
fn came_to_nothing(state: &State, service: &Service, run: u64) -> bool {
    let runs = |t: &Arc<Task>| {
        t.iteration == run && may_have_process(state, t) && t.status.state >= TaskState::Starting
    };
    is_older(state, service, run) && !state.tasks_of_service(service.id).any(runs)
}

/// Whether a run of a job belongs to an older spec of the job.
pub(crate) fn is_older(state: &State, service: &Service, run: u64) -> bool {
    let older = |t: &Arc<Task>| t.iteration == run && t.spec_version != service.spec_version;
    state.tasks_of_service(service.id).any(older)
}

/// Drives a job by one step: starts the run that is due, ends unwanted tasks, fills empty slots with tasks, and records
/// the end of a run.
pub(super) fn drive(
    scratch: &mut Scratch,
    id: ServiceId,
    now: Timestamp,
    ids: &mut dyn IdSource,
    wake: &mut Wake,
) {
    fire(scratch, id, now, wake);
    end_superseded(scratch, id, now, wake);
    let Some(service) = scratch.service(id).cloned() else {
        return;
    };
    let open = (service.job.as_ref()).map_or_else(Vec::new, |job| job.open(&service.spec));
    let wanted = wanted(scratch, &service);
    close(scratch, &service, &open, &wanted);
    for run in open {
        let mut slots = RunSlots::of(scratch, &service, run);
        let is_late = slots.deadline().is_some_and(|at| at <= now);
        if is_late {
            for task in slots.tasks.values().flatten().filter(|t| t.is_live()) {
                if scratch.has_room(id) {
                    scratch.edit_task(task.id, |t| t.desired = DesiredState::Shutdown);
                }
            }
        } else {
            slots.fill(scratch, &wanted, now, ids, wake);
            slots.tasks = of_run(scratch, id, run);
            if let Some(at) = slots.deadline() {
                wake.at(at);
            }
            let leaving = leaving(scratch, &service, run);
            start_prepared(scratch, &service, slots.tasks, &leaving, now, wake);
        }
        settle(scratch, &service, run, &wanted, is_late, now);
    }
    // A run that has just ended needs the results of unwanted slots no more.
    if let Some(settled) = scratch.service(id).filter(|s| s.job != service.job).cloned() {
        let open = (settled.job.as_ref()).map_or_else(Vec::new, |job| job.open(&settled.spec));
        close(scratch, &settled, &open, &wanted);
    }
}

/// Starts the run that is due by the schedule. The same log entry stores the time of the next run, so that no run
/// starts twice. If several runs were missed, only the last one starts. After the calendar was set back, the next run is the
/// first one that has not fired. A resting job only moves its time on.
fn fire(scratch: &mut Scratch, id: ServiceId, now: Timestamp, wake: &mut Wake) {
    let Some(service) = scratch.service(id).cloned() else {
        return;
    };
    let next = service.job.as_ref().and_then(|job| job.next_at);
    let (Some(first), Some(schedule)) = (next, &service.spec.schedule) else {
        return;
    };
    let offset = scratch.calendar_offset();
    let calendar = offset.calendar(now);
    let mut job = service.job.clone().unwrap_or_default();
    match CronSchedule::new(&schedule.cron, &schedule.timezone) {
        // Admission checked the schedule. If this build cannot parse it, it never fires again.
        Err(_) => job.next_at = job.next_at.filter(|at| *at > calendar),
        Ok(times) if first > calendar => {
            job.next_at = Some(
                job.next_unfired(&times, calendar)
                    .map_or(first, |at| at.min(first)),
            );
        }
        Ok(times) => {
            let due = times.last(first, calendar);
            let deadline = schedule.starting_deadline;
            let late = !deadline.is_zero() && calendar.since(due) > deadline;
            let is_due = job.fire(&times, due) && !service.spec.is_resting();
            if is_due && (late || !begin(scratch, &service, &mut job, Some(due), now)) {
                job.missed += 1;
            }
            job.next_at = job.next_unfired(&times, calendar);
        }
    }
    if let Some(at) = job.next_at {
        wake.at(offset.wake(now, at));
    }
    if service.job.as_ref() != Some(&job) {
        scratch.edit_service(id, |s| s.job = Some(job));
    }
}

/// Ends each superseded run when its last attempt has ended, or at its time limit.
fn end_superseded(scratch: &mut Scratch, id: ServiceId, now: Timestamp, wake: &mut Wake) {
    let Some(service) = scratch.service(id).cloned() else {
        return;
    };
    let Some(mut job) = service.job.clone() else {
        return;
    };
    for run in job.superseded(&service.spec) {
        let deadline = RunSlots::of(scratch, &service, run).deadline();
        if has_attempt(scratch, id, run) && deadline.is_none_or(|at| at > now) {
            wake.at_some(deadline);
            continue;
        }
        let (done, all) = (completed(scratch, id, run), wanted(scratch, &service).len());
        job.replace(now, |other| other == run, |_| done);
        let whole = (job.runs.iter_mut()).find(|r| r.iteration == run && done as usize >= all.max(1));
        whole.into_iter().for_each(|r| r.state = RunState::Completed);
        job.forget(&service.spec);
        scratch.edit_service(id, |s| s.job = Some(job.clone()));
    }
}

/// The slots that each run of the job should have now.
fn wanted(state: &State, service: &Service) -> BTreeSet<SlotKey> {
    match service.spec.mode {
        ServiceMode::ReplicatedJob { completions, .. } => (1..=completions).map(SlotKey::Replica).collect(),
        ServiceMode::GlobalJob => {
            let nodes = node::eligible(state, service).into_iter();
            nodes.map(SlotKey::Node).collect()
        }
        ServiceMode::Replicated { .. } | ServiceMode::Global => BTreeSet::new(),
    }
}

/// Ends the tasks of runs that are not open and of unwanted slots, except the running attempts of active runs. For a replicated job,
/// the history of unwanted slots is deleted, too. An active run keeps its completed tasks, so that a scaling up does not repeat them.
fn close(scratch: &mut Scratch, service: &Service, open: &[u64], wanted: &BTreeSet<SlotKey>) {
    let global = service.spec.mode.is_global();
    let active = Vec::from_iter(
        service
            .job
            .iter()
            .flat_map(JobStatus::active)
            .map(|r| r.iteration),
    );
    for (slot, tasks) in by_slot(scratch, service.id) {
        for task in tasks
            .iter()
            .filter(|t| !(t.is_at_work() && active.contains(&t.iteration)))
        {
            let stays = wanted.contains(&slot) || (global && node::keeps(scratch, task));
            let is_result = task.status.state == TaskState::Complete && active.contains(&task.iteration);
            let want = if !stays && !global && !is_result {
                DesiredState::Remove
            } else if !stays || !open.contains(&task.iteration) {
                DesiredState::Shutdown
            } else {
                continue;
            };
            if task.desired < want && scratch.has_room(service.id) {
                scratch.edit_task(task.id, |t| t.desired = want);
            }
        }
    }
}

/// The slots of one run of a job, with their tasks.
struct RunSlots<'a> {
    service: &'a Service,
    run: u64,
    tasks: BTreeMap<SlotKey, SlotTasks>,
    /// Slots in which a task of another run, or a task that should be removed, may still have a process.
    leaving: BTreeSet<SlotKey>,
    /// Slots that count for the maximum number of parallel tasks.
    taken: BTreeSet<SlotKey>,
}

/// What a slot of a run needs next.
enum SlotAction {
    /// Nothing: the slot has a live task, or it failed and gets no more restarts.
    Nothing,
    /// A check at this time, because the next task must not be created earlier.
    Wait(Timestamp),
    /// A new task, which runs at this time or later.
    Task(Timestamp),
}

impl<'a> RunSlots<'a> {
    fn of(scratch: &Scratch, service: &'a Service, run: u64) -> Self {
        let tasks = of_run(scratch, service.id, run);
        let leaving = leaving(scratch, service, run);
        let busy = |tasks: &SlotTasks| tasks.iter().any(|t| t.is_live() || may_have_process(scratch, t));
        let own = tasks
            .iter()
            .filter(|(_, tasks)| busy(tasks))
            .map(|(slot, _)| *slot);
        let taken = own.chain(leaving.iter().copied()).collect();
        Self {
            service,
            run,
            tasks,
            leaving,
            taken,
        }
    }

    /// The end of `run_timeout`. The waits for dependencies and for a superseded run do not count.
    fn deadline(&self) -> Option<Timestamp> {
        let spec = &self.service.spec;
        let limit = Some(spec.slots.run_timeout).filter(|limit| !limit.is_zero())?;
        let runs = &self.service.job.as_ref()?.runs;
        let run = runs.iter().find(|r| r.iteration == self.run)?;
        if run.failed > 0 {
            // The run stays late while its tasks stop, and when they leave the history.
            return Some(Timestamp(0));
        }
        let began = |t: &Arc<Task>| {
            if t.spec.depends_on.is_empty() {
                Some(t.meta.created_at)
            } else {
                // A task whose init container hangs never counts as running.
                let was_started = t.desired == DesiredState::Running
                    || t.running_at.is_some()
                    || t.status.state == TaskState::Failed;
                was_started.then_some(t.run_at.max(t.meta.created_at))
            }
        };
        let first = self.tasks.values().flatten().filter_map(began).min()?;
        let mut earlier = runs
            .iter()
            .filter(|r| spec.schedule.is_none() && r.iteration < self.run);
        Some(earlier.try_fold(first, |since, r| Some(since.max(r.ended_at?)))? + limit)
    }

    /// Creates tasks for the empty slots of the run. The run never has more parallel tasks than the job allows.
    fn fill(
        &mut self,
        scratch: &mut Scratch,
        wanted: &BTreeSet<SlotKey>,
        now: Timestamp,
        ids: &mut dyn IdSource,
        wake: &mut Wake,
    ) {
        let most = (self.service.spec.mode.concurrent()).map_or(usize::MAX, |n| n as usize);
        for slot in wanted {
            if !scratch.has_room(self.service.id) {
                return;
            }
            let tasks = self.tasks.get(slot).map_or(&[][..], Vec::as_slice);
            retire_ended(scratch, tasks);
            if completed_in(tasks) {
                // A stopped task may complete nevertheless. Then its successor is not needed.
                tasks.iter().filter(|t| t.is_live()).for_each(|t| {
                    scratch.edit_task(t.id, |t| t.desired = DesiredState::Shutdown);
                });
                continue;
            }
            let run_at = match next(self.service, tasks, now) {
                SlotAction::Nothing => continue,
                SlotAction::Wait(at) => {
                    wake.at(at);
                    continue;
                }
                SlotAction::Task(at) => at,
            };
            if !self.taken.contains(slot) && self.taken.len() >= most {
                continue;
            }
            self.taken.insert(*slot);
            let busy = self.leaving.contains(slot) || tasks.iter().any(|t| may_have_process(scratch, t));
            // A retry uses the spec of the failed task. All tasks of a scheduled run have the same spec.
            let of_run = tasks.last().or_else(|| self.tasks.values().flatten().next());
            let spec = match of_run.filter(|_| !tasks.is_empty() || self.service.spec.schedule.is_some()) {
                Some(other) => (other.spec.clone(), other.spec_version),
                None => (scratch.parts_of(&self.service.spec).0, self.service.spec_version),
            };
            let held = dependencies::task_is_blocked(scratch, self.service, &spec.0, spec.1);
            let desired = if run_at > now || busy || held {
                DesiredState::Ready
            } else {
                DesiredState::Running
            };
            let place = (*slot, self.run);
            make_task(scratch, self.service, place, spec, desired, run_at, now, ids);
        }
    }
}

/// Decides what a slot of a run needs next. `tasks` contains the tasks of this slot and run, and none of them
/// completed.
fn next(service: &Service, tasks: &[Arc<Task>], now: Timestamp) -> SlotAction {
    if tasks.iter().any(|t| is_awaited(t)) {
        return SlotAction::Nothing;
    }
    match restart_after(service, tasks) {
        Restart::Never => SlotAction::Nothing,
        Restart::NotBefore(at) if at > now => SlotAction::Wait(at),
        Restart::Now | Restart::NotBefore(_) => SlotAction::Task(now),
        Restart::At(at) => SlotAction::Task(at.max(now)),
    }
}

/// Whether the run waits for the end of this task. Only the end of a task that must not repeat shows whether it has started.
fn is_awaited(task: &Task) -> bool {
    let may_run = task.node.is_some() && !task.status.state.is_terminal();
    task.fills_slot() || (may_run && lost::must_not_repeat(task))
}

fn completed_in(tasks: &[Arc<Task>]) -> bool {
    tasks.iter().any(|t| t.status.state == TaskState::Complete)
}

fn of_run(scratch: &Scratch, id: ServiceId, run: u64) -> BTreeMap<SlotKey, SlotTasks> {
    let mut slots = by_slot(scratch, id);
    slots.retain(|_, tasks| {
        tasks.retain(|t| t.iteration == run);
        !tasks.is_empty()
    });
    slots
}

/// Slots in which an old task may still have a process: a task that should be removed, or one of a run that is not open.
/// Parallel runs do not affect each other.
fn leaving(scratch: &Scratch, service: &Service, run: u64) -> BTreeSet<SlotKey> {
    let open = (service.job.as_ref()).map_or_else(Vec::new, |job| job.open(&service.spec));
    let leaves =
        |t: &Task| t.desired == DesiredState::Remove || (t.iteration != run && !open.contains(&t.iteration));
    (scratch.tasks_of_service(service.id))
        .filter(|t| leaves(t) && may_have_process(scratch, t))
        .map(|t| t.slot)
        .collect()
}

/// Records the result of a run when none of its tasks will run any more. If the job is scaled up later, the run becomes
/// active again.
fn settle(
    scratch: &mut Scratch,
    service: &Service,
    run: u64,
    wanted: &BTreeSet<SlotKey>,
    is_late: bool,
    now: Timestamp,
) {
    let slots = of_run(scratch, service.id, run);
    let none = Vec::new();
    let (mut failed, mut over) = (0, true);
    for slot in wanted {
        let tasks = slots.get(slot).unwrap_or(&none);
        if completed_in(tasks) {
            continue;
        }
        let for_good = is_late
            || (!tasks.iter().any(|t| t.is_live()) && restart_after(service, tasks) == Restart::Never);
        failed += u32::from(for_good);
        over &= for_good;
    }
    over &= !slots.values().flatten().any(|t| is_awaited(t));
    over &= (service.job.iter()).all(|job| job.superseded(&service.spec).is_empty());
    // A node that was lost or drained before its task completed counts as failed. A run for which no node fits at all
    // stays active.
    if service.spec.mode.is_global() {
        let lost = (slots.iter())
            .filter(|(slot, tasks)| !wanted.contains(slot) && !completed_in(tasks))
            .count();
        failed += u32::try_from(lost).unwrap_or(u32::MAX);
        over &= !(wanted.is_empty() && slots.is_empty());
    }
    let done = completed(scratch, service.id, run);
    let found = (service.job.as_ref()).and_then(|job| job.runs.iter().find(|r| r.iteration == run));
    // A run that a scaling to 0 has ended stays so until it has slots again.
    let Some(mut result) = found
        .filter(|r| r.state != RunState::Replaced || !wanted.is_empty())
        .cloned()
    else {
        return;
    };
    if over {
        result.ended_at = result.ended_at.or(Some(now));
        result.state = if failed == 0 {
            RunState::Completed
        } else {
            RunState::Failed
        };
        (result.completed, result.failed) = (done, failed);
    } else {
        result.ended_at = None;
        result.state = RunState::Active;
        (result.completed, result.failed) = (0, if is_late { failed } else { 0 });
    }
    if found == Some(&result) {
        return;
    }
    scratch.edit_service(service.id, |s| {
        let spec = s.spec.clone();
        if let Some(job) = &mut s.job {
            if let Some(known) = job.runs.iter_mut().find(|r| r.iteration == run) {
                *known = result;
            }
            job.forget(&spec);
        }
    });
}
