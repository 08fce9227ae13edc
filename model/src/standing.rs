//! The rule that says how a service stands after a change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::job::{JobRun, RunState};
use crate::object::{LoginMove, Service, SlotKey, Task, UpdateState, UpdateStatus};
use crate::route_ports::{PortFault, PortStanding, checked_ports};
use crate::spec::{FailureAction, MONITOR, RestartCondition, ServiceMode};
use crate::task_state::TaskState;
use crate::{TaskId, Timestamp};

/// Number of failed tasks in one slot that make a crash loop. With the default restart delay they take 20 s or more.
const CRASHES_MAX: usize = 5;
/// Time between two failures of a slot that makes a crash loop, too. Failed health checks take minutes each.
const CRASHING_MAX: Duration = Duration::from_secs(60);

/// The times of the crashes in each slot.
type SlotCrashes = BTreeMap<SlotKey, BTreeSet<(Timestamp, TaskId)>>;

/// How far a service is with a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceStanding<'a> {
    /// Tasks are missing, or a rollout or a run is active.
    Busy,
    /// All tasks run. The service has converged if they stay for its monitoring period.
    Running,
    /// The rollout or rollback has completed, or all tasks have done their work.
    Converged,
    /// A user has stopped the service.
    Stopped,
    /// The job waits for its schedule.
    Scheduled,
    /// The job has no replicas.
    Skipped,
    /// The run of the job has completed.
    Completed(&'a JobRun),
    /// The canaries wait for a user.
    AwaitsPromotion(&'a UpdateStatus),
    /// The rollout or rollback is paused.
    Paused(&'a UpdateStatus),
    /// The service needs a correction.
    Failed(ServiceFault<'a>),
}

/// Why a service does not converge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceFault<'a> {
    /// The run has failed, or was replaced.
    Run(&'a JobRun),
    /// The awaited run has left the history.
    ForgottenRun,
    /// The task has failed, and its restart policy allows no successor.
    Ended(&'a Task),
    /// The task goes on without one of its containers.
    Partial(&'a Task),
    /// The task is unhealthy, and nothing replaces it.
    Unhealthy(&'a Task),
    /// A route does not reach a task. The text is the error of the handshake, or empty.
    Route(PortFault, &'a str),
    /// Nothing answers at the new address of a login.
    Login(&'a LoginMove),
}

/// A service with its tasks, as one change sees it.
#[derive(Debug)]
pub struct ServiceView<'a> {
    /// The service.
    pub service: &'a Service,
    /// All its tasks.
    pub tasks: Vec<&'a Task>,
    /// Its rollout, unless that was over before the change.
    pub rollout: Option<&'a UpdateStatus>,
    /// The time of the change.
    pub since: Timestamp,
    /// Whether the change has started a run by hand. Only that run counts then, also if the job has a schedule.
    pub awaits_run: bool,
}

impl<'a> ServiceView<'a> {
    /// The view of a change that was made at the time `since`.
    pub fn since(service: &'a Service, tasks: Vec<&'a Task>, since: Timestamp) -> Self {
        let counts =
            |u: &&UpdateStatus| service.is_between_specs() || u.completed_at.unwrap_or(u.started_at) >= since;
        Self {
            service,
            tasks,
            rollout: service.update.as_ref().filter(counts),
            since,
            awaits_run: false,
        }
    }

    fn tasks(&self) -> impl Iterator<Item = &'a Task> {
        self.tasks.iter().copied()
    }

    /// The tasks with the current spec.
    pub fn current(&self) -> impl Iterator<Item = &'a Task> {
        self.tasks().filter(|t| self.service.is_current(t))
    }

    /// How the service stands.
    pub fn standing(&self) -> ServiceStanding<'a> {
        let service = self.service;
        if service.is_stopped && !self.awaits_run {
            return ServiceStanding::Stopped;
        }
        if service.spec.mode.is_job() {
            return self.of_job();
        }
        if let Some(standing) = self.of_rollout() {
            return standing;
        }
        if let Some(task) = self.failed_for_good() {
            return ServiceStanding::Failed(ServiceFault::Ended(task));
        }
        let has_lost_one = |t: &&Task| {
            let cannot_start = t
                .crashes()
                .is_some_and(|(_, name)| t.unstarted_companions().iter().any(|own| own == name));
            t.is_live() && (t.failed_sidecar().is_some() || cannot_start)
        };
        if let Some(task) = self.current().find(has_lost_one) {
            return ServiceStanding::Failed(ServiceFault::Partial(task));
        }
        let (running, wanted) = self.count();
        if running != wanted {
            return self.unhealthy().unwrap_or(ServiceStanding::Busy);
        }
        if self.has_begun_move() {
            return ServiceStanding::Busy;
        }
        if let Some(standing) = self.of_routes() {
            return standing;
        }
        if !self.was_rolled_back() {
            if let Some(moving) = service.login_moves.iter().rfind(|m| m.has_failed) {
                return ServiceStanding::Failed(ServiceFault::Login(moving));
            }
            if !service.login_moves.is_empty() || (self.takes_routes() && running > 0) {
                return ServiceStanding::Busy;
            }
        }
        // The manager has already monitored a completed update for the `monitor` period.
        if self.is_done() || self.rollout.is_some() {
            return ServiceStanding::Converged;
        }
        ServiceStanding::Running
    }

    /// The time of the log from which the change is a success, if all stays as it is; `None`: time alone does not make it one.
    pub fn succeeds_at(&self) -> Option<Timestamp> {
        let monitor = self.service.spec.update.monitor_or_default();
        let steady_from = || {
            let starts = self.tasks().filter(|t| t.is_live()).filter_map(|t| t.running_at);
            starts.max().unwrap_or(self.service.meta.updated_at)
        };
        if self.service.unconfirmed_guard().is_some() {
            return None;
        }
        match self.standing() {
            ServiceStanding::Running => Some(steady_from() + monitor),
            // A program that crashes is ready for a moment.
            ServiceStanding::Converged if self.has_passed_failures() => Some(steady_from() + MONITOR),
            ServiceStanding::Converged
            | ServiceStanding::Stopped
            | ServiceStanding::Scheduled
            | ServiceStanding::Skipped
            | ServiceStanding::Completed(_) => Some(Timestamp::default()),
            ServiceStanding::Busy
            | ServiceStanding::AwaitsPromotion(_)
            | ServiceStanding::Paused(_)
            | ServiceStanding::Failed(_) => None,
        }
    }

    /// Whether the rollout has gone on to its end although tasks have failed.
    pub fn has_passed_failures(&self) -> bool {
        self.rollout
            .is_some_and(|u| u.state == UpdateState::Completed && !u.failed_slots.is_empty())
    }

    /// Whether the cluster answers a failure of the active update with a rollback.
    pub fn may_roll_back(&self) -> bool {
        self.rollout.is_some_and(|u| u.state == UpdateState::Updating)
            && self.service.spec.update.failure_action == FailureAction::Rollback
    }

    /// The run that decides about the change: the one that it has started by hand, or else the newest one of a job without a schedule.
    pub fn run(&self) -> Option<&'a JobRun> {
        let runs = &self.service.job.as_ref()?.runs;
        if self.awaits_run {
            (runs.iter()).rfind(|run| run.started_at == self.since && run.due_at.is_none())
        } else {
            runs.last().filter(|_| self.service.spec.schedule.is_none())
        }
    }

    fn of_job(&self) -> ServiceStanding<'a> {
        let spec = &self.service.spec;
        let Some(run) = self.run() else {
            return if self.awaits_run {
                ServiceStanding::Failed(ServiceFault::ForgottenRun)
            } else {
                ServiceStanding::Scheduled
            };
        };
        if run.ended_at.is_none() {
            return ServiceStanding::Busy;
        }
        if let ServiceMode::ReplicatedJob { completions, .. } = spec.mode
            && !self.awaits_run
        {
            if completions == 0 && run.state != RunState::Completed {
                return ServiceStanding::Skipped;
            }
            // The number of completions was increased after the run ended, so the run continues.
            if run.completed + run.failed < completions {
                return ServiceStanding::Busy;
            }
        }
        if run.state == RunState::Completed {
            ServiceStanding::Completed(run)
        } else {
            ServiceStanding::Failed(ServiceFault::Run(run))
        }
    }

    /// `None` if no rollout is incomplete.
    fn of_rollout(&self) -> Option<ServiceStanding<'a>> {
        let update = self.rollout?;
        Some(match update.state {
            // The result must not depend on whether the task or the pause is seen first.
            UpdateState::Paused | UpdateState::RollbackPaused => {
                let unhealthy = self.unhealthy().filter(|_| !update.timed_out);
                unhealthy.unwrap_or(ServiceStanding::Paused(update))
            }
            UpdateState::Canary if self.service.is_judged() => ServiceStanding::Busy,
            UpdateState::Canary => ServiceStanding::AwaitsPromotion(update),
            UpdateState::Updating if self.may_roll_back() => ServiceStanding::Busy,
            UpdateState::Updating | UpdateState::RollbackStarted => {
                self.unhealthy().unwrap_or(ServiceStanding::Busy)
            }
            UpdateState::Completed | UpdateState::RollbackCompleted => return None,
        })
    }

    fn unhealthy(&self) -> Option<ServiceStanding<'a>> {
        let task = self.current().find(|t| t.is_unhealthy())?;
        Some(ServiceStanding::Failed(ServiceFault::Unhealthy(task)))
    }

    /// How far the routes are, once all tasks run; `None` if they serve. A new route has no rollout that could fail.
    fn of_routes(&self) -> Option<ServiceStanding<'a>> {
        let ports = checked_ports(&self.service.spec.effective_routes());
        let ready = self.current().filter(|t| t.is_live() && t.is_ready());
        let results = ready.map(|task| {
            (
                self.service.port_standing(task, &ports),
                task.status.error.as_str(),
            )
        });
        // One task serves a route, but a handover waits for all.
        let (standing, error) = if self.takes_routes() {
            results.max()?
        } else {
            results.min()?
        };
        match standing {
            PortStanding::Open | PortStanding::Unreported => None,
            PortStanding::Pending => Some(ServiceStanding::Busy),
            PortStanding::Faulty(_) if self.was_rolled_back() => None,
            PortStanding::Faulty(fault) => Some(ServiceStanding::Failed(ServiceFault::Route(fault, error))),
        }
    }

    /// Returns the number of tasks that run or are done with the current spec, and the number of wanted tasks.
    pub fn count(&self) -> (usize, usize) {
        let (service, tasks) = (self.service, || self.tasks());
        let completion = (service.completion(tasks())).map(|(done, all)| (done as usize, all as usize));
        if service.spec.mode.is_job() {
            return completion.unwrap_or_default();
        }
        let whole = tasks().filter(|t| t.broken_companion().is_none());
        let (running, _) = service.count(whole.filter(|t| service.is_current(t)));
        let (done, wanted) = completion.unwrap_or_else(|| (0, service.count(tasks()).1));
        (running + done, wanted)
    }

    /// Whether a task is being evened out, and its successor has a node.
    fn has_begun_move(&self) -> bool {
        let placed = || self.tasks().filter(|t| t.is_live() && t.node.is_some());
        let moving = BTreeSet::from_iter(placed().filter(|t| t.moving > 0).map(|t| t.slot));
        placed().any(|t| t.moving == 0 && moving.contains(&t.slot))
    }

    /// A failed task whose restart policy allows no successor, or a container of Compose that cannot start.
    fn failed_for_good(&self) -> Option<&'a Task> {
        let is_final = |task: &&Task| {
            let policy = &task.spec.restart;
            let is_attempt =
                |t: &&Task| (t.slot, t.spec_version) == (task.slot, task.spec_version) && has_failed(t);
            // The entry that retires a failed task also makes its successor. That of a rejected one comes later.
            let is_last = || {
                if task.status.state != TaskState::Rejected {
                    return !task.desired.is_live();
                }
                policy.window.is_zero()
                    && self.tasks().filter(is_attempt).count() as u64 > policy.max_attempts
            };
            // Compose fails at once if a container cannot start, as with a misspelled program. One more attempt lets a brief cause pass.
            let never_began = |t: &&Task| {
                is_attempt(t)
                    && !t.has_started()
                    && t.status.activity != crate::object::Activity::Fetching
                    && t.over_at() >= self.since
            };
            let cannot_start = || {
                task.spec.rules().has_docker_restarts
                    && never_began(task)
                    && self.tasks().filter(never_began).count() > 1
            };
            has_failed(task)
                && (policy.condition == RestartCondition::None
                    || (policy.max_attempts > 0 && is_last())
                    || cannot_start())
        };
        // A global service needs no task on a node that is gone, and a move has another task in the slot.
        let (running, wanted) = self.count();
        let is_short = running < wanted || wanted == 0;
        let newest = self.service.newest_tasks(self.tasks());
        newest.into_iter().find(is_final).filter(|_| is_short)
    }

    /// Whether the tasks of a slot have failed again and again from the time `since` on, and none of them runs at present.
    pub fn is_crash_loop(&self, since: Timestamp) -> bool {
        let deadline = self.service.spec.update.progress_deadline;
        let limit = if self.takes_routes() && !deadline.is_zero() {
            deadline.min(CRASHING_MAX)
        } else {
            CRASHING_MAX
        };
        let is_loop = |ends: &BTreeSet<(Timestamp, TaskId)>| {
            let span = ends
                .first()
                .zip(ends.last())
                .map(|(first, last)| last.0.since(first.0));
            if self.service.spec.is_patient(&self.service.spec.update) {
                return span >= Some(deadline);
            }
            ends.len() >= CRASHES_MAX || span >= Some(limit)
        };
        let runs = |slot: SlotKey| {
            let has_begun = |t: &Task| {
                t.is_live()
                    && t.status.state >= TaskState::Starting
                    && (t.crashed_at.is_none() || t.is_fully_ready())
            };
            self.tasks()
                .any(|t| t.slot == slot && has_begun(t) && self.service.is_current(t))
        };
        (self.stored_crashes(since).iter()).any(|(slot, ends)| is_loop(ends) && !runs(*slot))
    }

    /// The crashes from the time `since` on that the stored tasks show.
    fn stored_crashes(&self, since: Timestamp) -> SlotCrashes {
        let mut crashes = SlotCrashes::new();
        for task in self.current() {
            let mut note = |at: Timestamp| {
                if at >= since {
                    crashes.entry(task.slot).or_default().insert((at, task.id));
                }
            };
            if has_crashed(task) {
                note(task.over_at());
            } else if let Some((at, (count, _))) = task.crashed_at.zip(task.crashes())
                && task.is_live()
                && count as usize >= CRASHES_MAX
            {
                // A task stores only the last restart of its containers, so its start stands for the first.
                note(task.running_at.unwrap_or(task.meta.created_at).max(since));
                note(at);
            }
        }
        crashes
    }

    /// Whether all tasks of the service have done their work.
    pub fn is_done(&self) -> bool {
        let completion = self.service.completion(self.tasks());
        completion.is_some_and(|(done, all)| done == all)
    }

    fn takes_routes(&self) -> bool {
        self.service.open_handovers().next().is_some()
    }

    fn was_rolled_back(&self) -> bool {
        self.rollout
            .is_some_and(|u| u.state == UpdateState::RollbackCompleted)
    }
}

/// Whether a task has failed, or could not start.
pub fn has_failed(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
}

/// Whether a task has failed, or has ended although it should go on.
pub fn has_crashed(task: &Task) -> bool {
    has_failed(task) || (task.status.state == TaskState::Complete && !task.is_done())
}
