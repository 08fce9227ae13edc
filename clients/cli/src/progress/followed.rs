//! One service that a command waits for: what the command knows about it, and the words for its result.

use std::collections::BTreeMap;
use std::time::Duration;

use model::object::{Activity, CheckStanding, Service, Task, UpdateState};
use model::route_ports::checked_ports;
use model::spec::{FailureAction, Life, LoginAddress, ServiceSpec};
use model::standing::{
    CRASHES_MAX, ServiceFault, ServiceStanding, ServiceView, SlotCrashes, has_crashed, has_failed,
};
use model::task_state::TaskState;
use model::{NodeId, TaskId, Timestamp};

use super::exit_code::{FAILED, PAUSED, ROLLED_BACK, TIMED_OUT};
use super::job::{self, Outcome};
use super::reason::reason;
use crate::render::one_line;

/// A service that a command waits for.
pub(crate) struct Target<'a> {
    /// Id or name of the service.
    pub(crate) service: &'a str,
    /// Text at the beginning of each line; empty if the command waits for one service only.
    pub(crate) label: &'a str,
    /// Start time of the last rollout before the command. The command does not report the result of that rollout.
    pub(crate) known: Option<Timestamp>,
    /// Whether the command started a run of a job. Other commands do not wait for the runs of a scheduled job.
    pub(crate) by_hand: bool,
}

/// Returns the start time of the last rollout of a service.
pub(crate) fn last_rollout(service: &Service) -> Option<Timestamp> {
    service.update.as_ref().map(|u| u.started_at)
}

/// How far a service is.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// Tasks are missing, or a rollout or a run is active.
    Busy,
    /// All tasks run. The service has converged if they stay for its monitoring period.
    Running,
    /// The service has a result.
    Ended(Outcome),
}

/// A service and its tasks, as the watch has shown them.
pub(super) struct Followed {
    /// The service, without a rollout that ended before the command.
    pub(super) service: Service,
    pub(super) tasks: BTreeMap<TaskId, Task>,
    /// The reason of the rollback, once one has begun.
    pub(super) rollback: Option<String>,
    /// Why the service has not converged, although it has all wanted tasks: see [`Self::find_stranded`].
    pub(super) stranded: Option<String>,
    /// Whether to report the result of the rollout: this command started it, or it was still active at the beginning.
    follows: bool,
    /// Whether a rollout of an earlier command waits after its canaries. Tasks of both specs count then.
    any_spec: bool,
    by_hand: bool,
    /// The ends of the tasks that have failed while the command watched them, by slot.
    crashes: SlotCrashes,
}

impl Followed {
    pub(super) fn new(service: Service, target: &Target<'_>) -> Self {
        let mut new = Self {
            service: service.clone(),
            tasks: BTreeMap::new(),
            rollback: None,
            stranded: None,
            follows: false,
            any_spec: false,
            by_hand: target.by_hand,
            crashes: BTreeMap::new(),
        };
        new.put_service(service, target);
        new
    }

    pub(super) fn name(&self) -> &str {
        &self.service.spec.name
    }

    pub(super) fn put_service(&mut self, mut service: Service, target: &Target<'_>) {
        let state = service.update.as_ref().map(|u| u.state);
        // Added replicas wait for the promotion, so the command cannot wait for them.
        let is_on_trial = state == Some(UpdateState::Canary) && (service.is_judged() || service.is_growing());
        self.follows |= state.is_some_and(UpdateState::is_active)
            || is_on_trial
            || last_rollout(&service) != target.known;
        self.any_spec = !self.follows && state == Some(UpdateState::Canary);
        // A paused rollout needs the user's attention, even if an earlier command started it.
        if !self.follows && !matches!(state, Some(UpdateState::Paused | UpdateState::RollbackPaused)) {
            service.update = None;
        }
        if state == Some(UpdateState::RollbackStarted) && self.rollback.is_none() {
            self.rollback = service.update.as_ref().map(|u| u.message.clone());
        }
        self.service = service;
    }

    pub(super) fn put_task(&mut self, task: Task) {
        let was_alive = self
            .tasks
            .get(&task.id)
            .is_some_and(|t| !t.status.state.is_terminal());
        if was_alive && has_crashed(&task) && self.service.is_current(&task) {
            let ends = self.crashes.entry(task.slot).or_default();
            // The first crash stays, because the patience counts from it.
            if ends.len() == CRASHES_MAX {
                ends.pop_last();
            }
            ends.insert((task.over_at(), task.id));
        }
        if let Some(at) = task.crashed_at
            && task.is_live()
            && self.service.is_current(&task)
            && self
                .tasks
                .get(&task.id)
                .is_some_and(|known| known.crashed_at != task.crashed_at)
        {
            // A container restarts in its task within moments, so only the time since its first crash makes a loop.
            let ends = self.crashes.entry(task.slot).or_default();
            if ends.len() > 1 {
                ends.pop_last();
            }
            ends.insert((at, task.id));
        }
        self.tasks.insert(task.id, task);
    }

    fn view(&self) -> ServiceView<'_> {
        ServiceView {
            service: &self.service,
            tasks: self.tasks.values().collect(),
            rollout: self.service.update.as_ref(),
            counts_any_spec: self.any_spec,
            awaits_scheduled_run: self.by_hand,
        }
    }

    /// Whether the command has watched a crash loop.
    pub(super) fn is_crashing(&self) -> bool {
        !self.crashes.is_empty() && self.view().is_crash_loop(&self.crashes)
    }

    /// Whether a route of another service waits for the tasks of this one.
    pub(super) fn takes_routes(&self) -> bool {
        self.service.open_handovers().next().is_some()
    }

    /// The service at the new address of a login, if the tasks of this one are complete.
    pub(super) fn awaited_login(&self) -> Option<&str> {
        let address = LoginAddress::parse(&self.service.login_moves.first()?.url)?;
        let (running, wanted) = self.count();
        (running == wanted && !self.service.is_between_specs()).then_some(address.service)
    }

    /// Whether the command's rollout has ended without the replicas that fit on no node.
    pub(super) fn lacks_node_after_rollout(&self) -> bool {
        self.service.update.is_some()
            && !self.service.is_between_specs()
            && self.tasks.values().any(|t| t.is_live() && t.lacks_node())
    }

    /// Counts failures from zero again, because their cause may have gone.
    pub(super) fn forget_crashes(&mut self) {
        self.crashes.clear();
    }

    /// Whether the managers hold back the tasks or the rollout of the service, for example for a dependency or a node.
    pub(super) fn waits(&self) -> bool {
        let waits = |t: &Task| t.is_live() && t.status.activity == Activity::Waiting;
        self.service.update.as_ref().is_some_and(|u| u.waiting) || self.tasks.values().any(waits)
    }

    /// The reason why the service has not converged, in brackets and after a space; empty if none is known.
    pub(super) fn reason(&self) -> String {
        match &self.stranded {
            Some(text) => format!(" ({text})"),
            None if let Some(moving) = self.service.login_moves.first() => {
                format!(
                    " (the earlier login decides until a task answers at {})",
                    moving.url
                )
            }
            None => reason(self.service.update.as_ref(), &self.tasks),
        }
    }

    /// Names a task that must stop, but runs on one of the `disconnected` nodes.
    pub(super) fn find_stranded(&self, disconnected: &BTreeMap<NodeId, String>) -> Option<String> {
        self.tasks.values().filter(|t| must_stop(t)).find_map(|task| {
            let (host, name) = (disconnected.get(&task.node?)?, task.name());
            Some(format!("{name} still runs on {host}, which is disconnected"))
        })
    }

    /// Names a wanted task if all of them are on `silent` nodes, so that nobody knows whether the service runs.
    pub(super) fn find_unheard(&self, silent: &BTreeMap<NodeId, String>) -> Option<String> {
        let mut text = None;
        for task in self.tasks.values().filter(|t| t.is_live()) {
            let (host, name) = (silent.get(&task.node?)?, task.name());
            text = Some(format!(
                "{name} may not run, because its node {host} does not answer"
            ));
        }
        text
    }

    /// The host name of one of the `silent` nodes, if it has a task that must change, or if no other node takes a task.
    pub(super) fn silent_host<'a>(&self, silent: &'a BTreeMap<NodeId, String>) -> Option<&'a String> {
        let is_unplaced = |t: &Task| t.is_live() && t.node.is_none() && !t.status.error.is_empty();
        let lacks_node = self.tasks.values().any(is_unplaced);
        let matters = |t: &&Task| {
            let is_settled = t.is_live() && t.is_running() && self.service.is_current(t);
            lacks_node || self.stranded.is_some() || !(is_settled || t.status.state.is_terminal())
        };
        let own = self
            .tasks
            .values()
            .filter(matters)
            .find_map(|t| silent.get(&t.node?));
        own.or_else(|| silent.values().next().filter(|_| lacks_node))
    }

    /// Names a wanted task whose state is only the last report of one of the `disconnected` nodes.
    pub(super) fn find_unconfirmed(&self, disconnected: &BTreeMap<NodeId, String>) -> Option<String> {
        self.tasks.values().filter(|t| t.is_live()).find_map(|task| {
            let (host, name) = (disconnected.get(&task.node?)?, task.name());
            Some(format!(
                "Warning: {name} may not run, because its node {host} is disconnected: start the daemon there"
            ))
        })
    }

    /// The counts of the trial of the canaries, or the verdict that promoted them.
    pub(super) fn trial(&self) -> Option<&str> {
        let update = self.service.update.as_ref()?;
        match update.state {
            UpdateState::Canary if self.service.is_judged() => Some(&update.message),
            _ => Some(&*update.verdict).filter(|verdict| update.promoted && !verdict.is_empty()),
        }
    }

    /// The task whose log explains a failure: the newest one that ran and failed, else the newest one that runs.
    /// After a rollback that has brought all tasks back, only a task of the rejected spec explains it.
    pub(super) fn task_to_blame(&self) -> Option<TaskId> {
        let ran = self.tasks.values().filter(|t| t.status.container.is_some());
        let (running, wanted) = self.count();
        if self.was_rolled_back() && running == wanted {
            let others = self.tasks.values().filter(|t| !self.service.is_current(t));
            let rejected = others.map(|t| t.spec_version).max()?;
            return ran
                .filter(|t| t.spec_version == rejected)
                .max_by_key(|t| (has_failed(t), t.running_at.is_none(), t.meta.created_at))
                .map(|t| t.id);
        }
        // The log of a ready task does not say why another one is not.
        let is_rejected = |t: &Task| t.status.state == TaskState::Rejected && self.service.is_current(t);
        let is_behind = |t: &Task| (t.is_live() && !t.is_ready()) || (running < wanted && is_rejected(t));
        let is_any_behind = self.tasks.values().any(is_behind);
        let ran = ran.filter(|t| !is_any_behind || !t.is_ready());
        let ran = ran.filter(|t| has_failed(t) || t.is_live());
        ran.max_by_key(|t| (t.spec_version, has_failed(t), t.meta.created_at))
            .map(|t| t.id)
    }

    /// See [`ServiceView::count`].
    pub(super) fn count(&self) -> (usize, usize) {
        self.view().count()
    }

    /// Puts the standing of the service into words and an exit code.
    pub(super) fn standing(&self) -> Standing {
        let name = self.name();
        let (code, text) = match self.view().standing() {
            ServiceStanding::Busy => return Standing::Busy,
            ServiceStanding::Running => return Standing::Running,
            ServiceStanding::Converged => return Standing::Ended(self.converged()),
            ServiceStanding::Stopped => (
                0,
                format!("Service {name} is stopped: `rswarm compose start` or `rswarm up` starts it"),
            ),
            ServiceStanding::Scheduled => (0, job::scheduled(&self.service)),
            ServiceStanding::Skipped => (0, "job skipped: it has 0 replicas".to_owned()),
            ServiceStanding::Completed(run) => (0, job::ending(&self.service, run)),
            ServiceStanding::AwaitsPromotion(update) => {
                let next = format!("`rswarm service promote {name}` or `rswarm service abort {name}`");
                (0, format!("{}: {next}", update.message))
            }
            ServiceStanding::Paused(update) => (
                if update.timed_out { TIMED_OUT } else { PAUSED },
                format!("service {name}: {}", update.message),
            ),
            ServiceStanding::Failed(fault @ (ServiceFault::Ended(_) | ServiceFault::Partial(_)))
                if self.was_rolled_back() =>
            {
                (ROLLED_BACK, self.described(fault))
            }
            ServiceStanding::Failed(fault) => (FAILED, self.described(fault)),
        };
        Standing::Ended(Outcome { text, code })
    }

    fn described(&self, fault: ServiceFault<'_>) -> String {
        let name = self.name();
        match fault {
            ServiceFault::Run(run) => format!(
                "service {name}: {}{}",
                job::ending(&self.service, run),
                self.reason()
            ),
            ServiceFault::Ended(task) => {
                let (result, advice) = match self.service.spec.task.life() {
                    Life::Compose if !task.has_started() => {
                        ("cannot start", "it is tried again in the background".to_owned())
                    }
                    Life::Compose => (
                        "has failed and is not restarted",
                        "`rswarm up` starts it again".to_owned(),
                    ),
                    Life::Swarm => (
                        "has failed and is not restarted",
                        format!("`rswarm service update --force {name}` starts it again"),
                    ),
                };
                let why = one_line(&task.status.error);
                format!("service {name} {result} ({}: {why}): {advice}", task.name())
            }
            ServiceFault::Partial(task) => {
                let why = one_line(&task.status.message);
                format!(
                    "service {name} runs only in part ({why}): correct that container, and run `rswarm up`"
                )
            }
            ServiceFault::Unhealthy(task) => {
                let why = one_line(&task.status.quoted_message().whole());
                format!(
                    "service {name} keeps running, but is not healthy ({}: {why})",
                    task.name()
                )
            }
            ServiceFault::Route(fault, "") => format!("service {name}: {fault}"),
            ServiceFault::Route(_, error) => format!("service {name}: {}", one_line(error)),
            ServiceFault::Login(moving) => {
                let kind = if moving.is_of_route {
                    "the login of route"
                } else {
                    "the login"
                };
                let (login, url) = (&moving.name, &moving.url);
                format!(
                    "service {name}: cannot change {kind} {login}: no task accepts connections at {url}: listen at that port, or correct the login"
                )
            }
        }
    }

    /// Whether each wanted slot has had its processes with the current spec, and that spec stays.
    pub(super) fn has_started(&self) -> bool {
        let service = &self.service;
        let has_process =
            |t: &Task| t.running_at.is_some() || t.status.container.as_ref().is_some_and(|c| c.pid != 0);
        let run = service.job.as_ref().map_or(0, |job| job.iteration);
        let mut started = service.newest_tasks(self.tasks.values());
        let has_exited =
            |t: &Task| t.spec.life() == Life::Compose && run == 0 && has_failed(t) && t.has_started();
        started.retain(|t| {
            t.iteration == run
                && !t.lacks_post_start()
                && t.unstarted_companions().is_empty()
                && (t.is_done() || has_exited(t) || (t.is_live() && has_process(t)))
        });
        !self.may_keep_earlier_spec() && !started.is_empty() && started.len() >= self.count().1
    }

    /// Whether the update has yet to replace an earlier task or to prove the ports of its routes, or may end in a rollback. A restart is never rolled back.
    fn may_keep_earlier_spec(&self) -> bool {
        let service = &self.service;
        let may_roll_back = service.spec.update.failure_action == FailureAction::Rollback
            && service.restart_version != Some(service.spec_version);
        let has_earlier_task = self.tasks.values().any(|t| t.is_live() && !service.is_current(t));
        let ports_of = |spec: &ServiceSpec| checked_ports(&spec.effective_routes());
        let has_new_ports =
            || (service.previous_spec.as_ref()).is_some_and(|was| ports_of(was) != ports_of(&service.spec));
        self.rollback.is_some()
            || (service.is_between_specs() && (may_roll_back || has_earlier_task || has_new_ports()))
    }

    /// Whether a program of a Compose service has failed or is unhealthy.
    pub(super) fn has_failing_program(&self) -> bool {
        let newest = self.service.newest_tasks(self.tasks.values());
        self.service.spec.task.life() == Life::Compose
            && newest
                .into_iter()
                .any(|t| has_failed(t) || t.is_unhealthy() || t.broken_companion().is_some())
    }

    /// Whether a service that runs once has a task that has not ended.
    pub(super) fn still_works(&self) -> bool {
        self.service.job.is_none()
            && !self.service.is_between_specs()
            && self.tasks.values().any(Task::is_live)
    }

    /// How long a wanted task has lacked the program of its health check; `None` if no task does.
    pub(super) fn missing_check(&self) -> Option<CheckStanding> {
        let wanted = self
            .tasks
            .values()
            .filter(|t| t.is_live() && self.service.is_current(t));
        wanted
            .map(Task::check_standing)
            .filter(|check| check.is_missing())
            .max()
    }

    pub(super) fn has_failures(&self) -> bool {
        self.tasks
            .values()
            .any(|t| has_failed(t) || t.crashed_at.is_some())
    }

    /// Whether all tasks of the service have done their work.
    pub(super) fn is_done(&self) -> bool {
        self.view().is_done()
    }

    fn was_rolled_back(&self) -> bool {
        (self.service.update.as_ref()).is_some_and(|u| u.state == UpdateState::RollbackCompleted)
    }

    /// The result of a service that has come to rest.
    pub(super) fn converged(&self) -> Outcome {
        let name = self.name();
        let (code, text) = if self.was_rolled_back() {
            (ROLLED_BACK, format!("rollback: Service {name} was rolled back"))
        } else if self.service.is_asleep {
            (
                0,
                format!("verify: Service {name} is asleep: the next request wakes it"),
            )
        } else if self.is_done() {
            (
                0,
                format!("verify: Service {name} is done: it ended with exit code 0"),
            )
        } else {
            (0, format!("verify: Service {name} converged"))
        };
        Outcome { text, code }
    }

    /// Returns the time since the last state change of a live task. A service that was stable before the command has then
    /// already passed its monitoring period.
    pub(super) fn stable_for(&self, now: Timestamp) -> Duration {
        let live = self.tasks.values().filter(|t| t.desired.is_live());
        now.since(live.map(|t| t.status.at).max().unwrap_or(now))
    }
}

/// Whether a task still runs, although it is not wanted any more.
pub(super) fn must_stop(task: &Task) -> bool {
    !task.desired.is_live() && task.status.state == TaskState::Running
}
