//! A simulated host. Its agent makes the real decisions of `agent-core`. The containers are simulated: fetching an
//! image takes time, and containers may crash.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agent_core::drain::{self, Clients, ConnectionDrain};
use agent_core::health::Health;
use agent_core::outbox::status_time;
use agent_core::readiness::Readiness;
use agent_core::step::{LocalTask, RETRY, Seen, Step, is_unready, next_step, state_of};
use agent_core::volume_home::HomeStep;
use model::assignment::{AssignmentSet, ServiceEndpoints};
use model::object::{Activity, ContainerStatus, Listening, SlotKey, Task, TaskStatus, VolumeClaim};
use model::spec::OnDisconnect;
use model::task_state::{DesiredState, TaskState};
use model::{ServiceId, TaskId, Timestamp};

use super::manager::set;
use super::rng::Rng;
use super::session::Session;
use super::timing::Timing;
use super::volumes::disk::VolumeDisk;
use super::volumes::keeper::SimKeeper;

/// Maximum number of steps of one task at the same moment. If an agent needs more, it repeats steps for ever.
const STEPS_MAX: u32 = 20;

/// Longest time between the stop signal and the end of a container, in ms.
const STOP_MAX: u64 = 4_000;
/// Time that it takes to kill a container, in ms.
const KILL: u64 = 200;

/// One simulated machine. Its clock since the start of the machine shows the simulated time.
#[derive(Debug, Clone, Default)]
pub struct Host {
    /// Whether the machine has power.
    pub up: bool,
    /// How often the machine has lost its power. It stands for the boot ID.
    pub boots: u64,
    /// Whether the host receives messages of the managers.
    pub hears: bool,
    /// Whether the managers receive messages of the host.
    pub heard: bool,
    /// When the pause of the whole machine ends. `None` if the machine is not paused.
    pub paused_until: Option<Timestamp>,
    /// For a daemon that is about to end: how long it stays away, and whether it stops in order.
    pub daemon_ends: Option<(Duration, bool)>,
    /// When the daemon starts again. `None` if it runs, or the machine has no power.
    pub daemon_away_until: Option<Timestamp>,
    /// When the last pause of the machine ended.
    pub resumed_at: Timestamp,
    /// How many milliseconds the wall clock of the host is ahead of the simulated time.
    pub wall: i64,
    /// The session of the agent with the leader.
    pub session: Option<Session>,
    /// When the agent next tries to get a session, and the upper bound of its pause after a failure.
    pub next_try: (Timestamp, Duration),
    /// When the agent sent the last message that a manager answered.
    pub contact: Timestamp,
    /// When the node last registered after it had been declared down.
    pub back_at: Timestamp,
    /// The assignments of the host, and the number of the last message. `None` after a restart of the agent, until it
    /// receives them again.
    pub known: Option<(u64, AssignmentSet)>,
    /// Where the kernel sends the clients of each service. It needs no daemon for that.
    pub routes: BTreeMap<ServiceId, Arc<ServiceEndpoints>>,
    /// The tasks of the host, as the agent knows them.
    pub tasks: BTreeMap<TaskId, Local>,
    /// Whether the host cannot reach the other hosts.
    pub is_isolated: bool,
    /// The volumes of the host.
    pub disk: VolumeDisk,
    /// What the agent has in memory about them.
    pub keeper: SimKeeper,
}

/// A task on a simulated host.
#[derive(Debug, Clone)]
pub struct Local {
    task: LocalTask,
    /// The service and slot of the task.
    pub slot: (ServiceId, SlotKey),
    /// Why the container ended, if the container or its host was the reason.
    pub cause: Option<&'static str>,
    /// The step that the agent is executing, and the time when it ends.
    busy: Option<(Step, Timestamp)>,
    since: Timestamp,
    /// When the agent asked the task to stop because the managers did not want it any more.
    stopped: Option<Timestamp>,
    /// Whether the task has a readiness check.
    asked: bool,
    /// The volumes whose home is this host.
    pub claims: Vec<VolumeClaim>,
    /// Whether the task writes to them.
    pub writes: bool,
    created_at: Timestamp,
    timing: Timing,
    started_at: Option<Timestamp>,
    has_listened: bool,
}

impl Host {
    /// A machine that is running.
    pub fn new() -> Self {
        Self {
            up: true,
            hears: true,
            heard: true,
            ..Self::default()
        }
    }

    /// Simulates a power loss of the machine: all processes end, and the files stay.
    pub fn reboot(&mut self, now: Timestamp) {
        self.boots += 1;
        self.restart(now);
        (self.paused_until, self.daemon_away_until) = (None, None);
        self.contact = self.contact.min(now);
        self.routes.clear();
        for local in self.tasks.values_mut() {
            local.task.in_net = false;
            if local.runs() {
                local.cause = Some("power was cut");
            }
            local.task.seen = match &local.task.seen {
                Seen::Running(_) | Seen::Stopping => Seen::Ended {
                    code: None,
                    reason: None,
                },
                // The config was lost with the agent.
                Seen::Prepared => Seen::Nothing,
                other => other.clone(),
            };
        }
    }

    /// Restarts the agent. The containers continue to run, and the agent has no assignments until it receives them
    /// again.
    pub fn restart(&mut self, now: Timestamp) {
        self.session = None;
        self.known = None;
        (self.keeper, self.disk.has_news) = (SimKeeper::default(), true);
        self.next_try = (now, Duration::ZERO);
        for local in self.tasks.values_mut() {
            // An interrupted step is found half done, and is done again.
            local.busy = None;
            local.since = now;
            if local.task.seen == Seen::Stopping {
                local.task.seen = Seen::Running(Health::Healthy);
                local.task.killed_by = None;
            }
        }
    }

    /// Stores that the agent has a session with a manager again.
    pub fn reached(&mut self, now: Timestamp) {
        for local in self.tasks.values_mut() {
            local.task.reached(self.contact, now);
        }
        self.contact = now;
    }

    /// Ends all running containers, for the planted bug of an agent that removes existing containers when it starts.
    pub fn kill_all(&mut self) {
        for local in self.tasks.values_mut().filter(|l| l.runs()) {
            local.task.seen = Seen::Ended {
                code: None,
                reason: None,
            };
        }
    }

    /// Whether the machine has power and is not paused.
    pub fn is_powered(&self) -> bool {
        self.up && self.paused_until.is_none()
    }

    /// Whether the daemon runs, on a machine that has power and is not paused.
    pub fn is_awake(&self) -> bool {
        self.is_powered() && self.daemon_away_until.is_none()
    }

    /// Lets the shims kill the containers whose leases have ended. Returns whether there was one.
    pub fn end_leases(&mut self, now: Timestamp) -> bool {
        let away = now.since(self.contact);
        let has_ended = |local: &&mut Local| local.task.on_disconnect.grace(Duration::MAX, away).is_zero();
        let mut is_any = false;
        for local in self.tasks.values_mut().filter(|l| l.runs()).filter(has_ended) {
            local.task.seen = Seen::Ended {
                code: Some(137),
                reason: None,
            };
            (local.task.stopped_by_us, is_any) = (true, true);
        }
        is_any
    }

    /// Lets the agent do all work that is due. Returns the new statuses of its tasks.
    ///
    /// # Errors
    /// The agent repeats the steps of a task for ever.
    pub fn tick(
        &mut self,
        now: Timestamp,
        rng: &mut Rng,
        faults: bool,
    ) -> Result<Vec<(TaskId, TaskStatus)>, String> {
        let mut reports = Vec::new();
        if !self.is_awake() {
            return Ok(reports);
        }
        let nothing = AssignmentSet::default();
        let view = self.known.as_ref().map_or(&nothing, |(_, view)| view);
        let away = self.session.is_none().then_some(self.contact);
        for (id, task) in &view.tasks {
            self.tasks.entry(*id).or_insert_with(|| Local {
                task: LocalTask {
                    desired: Some(task.desired),
                    seen: Seen::Nothing,
                    in_net: false,
                    served: false,
                    readiness: Readiness::default(),
                    // The disk was lost, or the agent never had the task: there is nothing to release.
                    released: task.status.state.is_terminal(),
                    stopped_by_us: false,
                    on_disconnect: task.spec.on_disconnect,
                    away_since: None,
                    overdue_since: None,
                    killed_by: None,
                    retry_at: None,
                    // In this simulation only managers restart tasks. Hosts without a cluster are tested in
                    // `agent_core::offline_restart`.
                    offline: Default::default(),
                    drain: ConnectionDrain {
                        since: drain::served(task).then_some(now),
                        grace: drain::LIMIT,
                        clients: Clients::Nowhere,
                        ..ConnectionDrain::default()
                    },
                },
                slot: (task.service, task.slot),
                cause: None,
                busy: None,
                since: now,
                stopped: None,
                asked: task.spec.container.readiness.is_some(),
                claims: task.volumes.clone(),
                writes: task.spec.mounts().any(|mount| !mount.read_only),
                created_at: task.meta.created_at,
                timing: Timing::of(&task.spec),
                started_at: None,
                has_listened: false,
            });
        }
        let mut forgotten = Vec::new();
        for (id, local) in &mut self.tasks {
            let task = view.tasks.get(id);
            local.task.away_since = away;
            local.task.drain.hold(view.held.contains(id), now);
            if let Some(task) = task {
                local.task.drain.note_clients(task, view);
            }
            local.task.drain.grace = task.map_or(Duration::ZERO, |t| drain::grace(t));
            if self.known.is_some() {
                local.task.desired = task.map(|t| t.desired);
            } else if !local.task.cut_off(now) {
                // The agent has no assignments yet. Until then it only stops tasks that must not run without a manager.
                continue;
            }
            let image = task.map_or("", |t| t.spec.container.image.as_str());
            misfortune(local, image, now, rng, faults);
            if act(local, &mut self.disk, image, now, rng, faults)
                .ok_or_else(|| format!("agent_settles: the agent repeats the steps of task {id} for ever"))?
            {
                forgotten.push(*id);
                continue;
            }
            reports.extend(
                task.and_then(|t| report(local, t, now, self.wall))
                    .map(|status| (*id, status)),
            );
        }
        for id in forgotten {
            self.tasks.remove(&id);
        }
        Ok(reports)
    }

    /// Ends the container of a task with an exit code. Returns `false` if the container is not running.
    pub fn crash(&mut self, id: TaskId, code: i32, now: Timestamp) -> bool {
        let Some(local) = self.tasks.get_mut(&id) else {
            return false;
        };
        let runs = matches!(local.task.seen, Seen::Running(_));
        if runs {
            local.since = now;
            local.cause = Some("it crashed");
            local.task.seen = Seen::Ended {
                code: Some(code),
                reason: None,
            };
        }
        runs
    }

    /// Whether the container of this task is running on the host.
    pub fn runs(&self, id: TaskId) -> bool {
        self.tasks.get(&id).is_some_and(Local::runs)
    }
}

impl Local {
    /// Whether the task has a running process.
    pub fn runs(&self) -> bool {
        matches!(self.task.seen, Seen::Running(_) | Seen::Stopping)
    }

    /// Whether the exit code of the container was 0. `None` unless the container has run and ended.
    pub fn is_exit_code_zero(&self) -> Option<bool> {
        let Seen::Ended { code, .. } = self.task.seen else {
            return None;
        };
        Some(code == Some(0))
    }

    /// Whether the host sends connections to the task, and whether the task is ready for them. `None` if the task is
    /// not running and healthy.
    pub fn serves(&self, now: Timestamp) -> Option<(bool, bool)> {
        let healthy = self.task.seen == Seen::Running(Health::Healthy);
        healthy.then(|| (self.task.in_net, self.task.readiness.is_ready(now)))
    }

    /// Whether the program answers clients, and has no order to stop.
    pub fn answers(&self, now: Timestamp) -> bool {
        let listens = self.has_listened || self.timing.listens_after.is_none();
        listens && self.serves(now) == Some((true, true)) && !self.is_ending()
    }

    /// What happens to the task when its host is cut off from the managers.
    pub fn on_disconnect(&self) -> OnDisconnect {
        self.task.on_disconnect
    }

    /// When the host stopped sending new connections to the task. `None` unless the agent asked the task to stop at
    /// `now`, because the managers did not want it any more, and the task has a grace period.
    pub fn left_since(&self, now: Timestamp) -> Option<Timestamp> {
        let in_time = self.stopped == Some(now) && !self.task.drain.grace.is_zero();
        self.task.drain.since.filter(|_| in_time)
    }

    /// Whether the host knows that the managers do not want the task any more.
    pub fn is_ending(&self) -> bool {
        !self.task.desired.is_some_and(DesiredState::is_live)
    }

    /// Whether the container of the task had a valid reason to end.
    pub fn is_explained(&self) -> bool {
        self.cause.is_some() || self.task.stopped_by_us || matches!(self.task.seen, Seen::Failed { .. })
    }
}

/// The status of a task, if the managers do not have it yet.
fn report(local: &Local, task: &Task, now: Timestamp, wall: i64) -> Option<TaskStatus> {
    let (state, unready) = (state_of(&local.task), is_unready(&local.task, now));
    let known = &task.status;
    let container = local
        .timing
        .listens_after
        .and(local.started_at)
        .map(|_| ContainerStatus {
            listening: Some(Box::new(Listening {
                declared: local
                    .has_listened
                    .then_some(model::spec::SocketPort::tcp(80))
                    .into_iter()
                    .collect(),
                has_any_port: local.has_listened,
                ..Listening::default()
            })),
            ..ContainerStatus::default()
        });
    let has_outlived_watch = agent_core::outbox::watch_answer(task, known, &local.task, || true);
    let has_changed = (unready, &container, has_outlived_watch)
        != (known.unready, &known.container, known.has_outlived_watch);
    let news = state > known.state || (state == known.state && has_changed);
    // Lost reports are repeated until they are acknowledged, as in the real agent.
    (news && !known.state.is_terminal()).then(|| TaskStatus {
        state,
        unready,
        container,
        has_outlived_watch,
        activity: if state == TaskState::Preparing {
            Activity::Fetching
        } else {
            Activity::Other
        },
        error: match &local.task.seen {
            Seen::Failed { error, .. } => error.clone(),
            _ => String::new(),
        },
        ..TaskStatus::new(status_time(set(local.since, wall), &task.status))
    })
}

/// Random changes of a container without any action of the agent: it becomes healthy, unhealthy or ready, or it ends.
fn misfortune(local: &mut Local, image: &str, now: Timestamp, rng: &mut Rng, faults: bool) {
    if local.asked && matches!(local.task.seen, Seen::Running(_)) {
        let ready = local.task.readiness.ready_at().is_some();
        let turns = match ready {
            true => faults && rng.below(1_000) < 10,
            false => image != "unready" && (!faults || rng.percent(40)),
        };
        if turns {
            local.task.readiness.observe(!ready, now);
            local.since = now;
        }
    }
    let Seen::Running(health) = &mut local.task.seen else {
        return;
    };
    let age = now.since(local.started_at.unwrap_or(now));
    if !local.has_listened && local.timing.listens_after.is_some_and(|time| age >= time) {
        (local.has_listened, local.since) = (true, now);
    }
    let ended = |code| Seen::Ended {
        code: Some(code),
        reason: None,
    };
    let may_end = age >= local.timing.works_for;
    match health {
        Health::Starting if age >= local.timing.healthy_after && rng.percent(60) => *health = Health::Healthy,
        _ if image == "crash" && may_end && rng.percent(40) => local.task.seen = ended(1),
        _ if image == "exit" && may_end && rng.percent(20) => local.task.seen = ended(0),
        _ if faults && rng.below(1_000) < 3 => local.task.seen = ended(137),
        _ if faults && rng.below(1_000) < 1 => *health = Health::Unhealthy,
        _ => return,
    }
    if !matches!(local.task.seen, Seen::Running(_)) {
        local.cause = Some("it ended by itself");
    }
    local.since = now;
}

/// Executes the steps of a task, until a step needs more time or nothing is left to do. Returns whether the agent can
/// forget the task. `None` if the steps never end.
fn act(
    local: &mut Local,
    disk: &mut VolumeDisk,
    image: &str,
    now: Timestamp,
    rng: &mut Rng,
    faults: bool,
) -> Option<bool> {
    for _ in 0..STEPS_MAX {
        if let Some((step, until)) = local.busy.take() {
            if until > now {
                // The real agent waits for the stop in another thread, and may shorten the grace period meanwhile.
                let hurry = step == Step::Stop && next_step(&local.task, now) == Step::Stop;
                let most = if hurry { stop(local, now, rng) } else { u64::MAX };
                local.busy = Some((step, until.min(now + Duration::from_millis(most))));
                return Some(false);
            }
            if step == Step::Forget {
                return Some(true);
            }
            match (step == Step::Start).then(|| disk.claim(&local.claims, local.created_at, now)) {
                Some(HomeStep::Wait) => {}
                Some(HomeStep::Refuse) => {
                    let error = "the data is not on this node".into();
                    (local.since, local.task.seen) = (
                        now,
                        Seen::Failed {
                            error,
                            rejected: true,
                        },
                    );
                }
                Some(_) | None => finish(local, &step, image, now, rng, faults),
            }
        }
        let step = next_step(&local.task, now);
        if let Step::Wait(_) = step {
            return Some(false);
        }
        let most = match step {
            Step::Prepare => 4_000,
            Step::Start => 500,
            Step::Stop => stop(local, now, rng),
            Step::AddEndpoint
            | Step::DropEndpoint
            | Step::LookAtConnections
            | Step::Release
            | Step::Restart
            | Step::Forget => 50,
            Step::Wait(_) => 0,
        };
        let least = if step == Step::Stop {
            local.timing.ends_after
        } else {
            Duration::ZERO
        };
        local.busy = Some((step, now + least + Duration::from_millis(rng.below(most.max(1)))));
    }
    None
}

/// Starts to stop a container. Returns how many milliseconds this takes at most.
fn stop(local: &mut Local, now: Timestamp, rng: &mut Rng) -> u64 {
    let task = &mut local.task;
    let healthy = matches!(task.seen, Seen::Running(Health::Healthy));
    if healthy && !task.wanted(now) && !task.cut_off(now) {
        local.stopped = Some(now);
    }
    let grace = task.stop_grace(Duration::from_millis(rng.below(STOP_MAX)), now);
    task.killed_by = Some(now + grace);
    task.stopped_by_us |= !task.wanted(now);
    if matches!(task.seen, Seen::Running(Health::Unhealthy)) {
        local.cause = Some("it was unhealthy");
    }
    task.seen = Seen::Stopping;
    u64::try_from(grace.as_millis()).unwrap_or(STOP_MAX) + KILL
}

/// Changes the task according to the result of a step.
fn finish(local: &mut Local, step: &Step, image: &str, now: Timestamp, rng: &mut Rng, faults: bool) {
    let task = &mut local.task;
    local.since = now;
    match step {
        Step::Prepare if image == "missing" => {
            task.seen = Seen::Failed {
                error: "No such image".into(),
                rejected: true,
            }
        }
        Step::Prepare => task.seen = Seen::Prepared,
        Step::Start if faults && rng.below(100) < 1 => {
            task.seen = Seen::Failed {
                error: "start: fork: no memory".into(),
                rejected: false,
            }
        }
        Step::Start => {
            local.started_at = Some(now);
            task.seen = Seen::Running(Health::Starting);
            if local.asked {
                task.readiness = Readiness::unproven();
            }
        }
        Step::AddEndpoint | Step::DropEndpoint if faults && rng.below(100) < 2 => {
            task.retry_at = Some(now + RETRY);
        }
        Step::AddEndpoint => (task.in_net, task.served) = (true, true),
        Step::DropEndpoint => {
            task.in_net = false;
            (task.drain.since, task.drain.looked) = (Some(now), None);
        }
        Step::LookAtConnections => task.drain.looked = Some((now, rng.percent(50))),
        Step::Stop => {
            task.seen = Seen::Ended {
                code: Some(143),
                reason: None,
            }
        }
        Step::Restart => {
            task.offline.restarted(now);
            task.seen = Seen::Nothing;
            task.released = false;
        }
        Step::Release => task.released = true,
        Step::Forget | Step::Wait(_) => {}
    }
}
