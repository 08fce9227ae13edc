//! Services: their specs, revisions, rollouts and endpoints.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::{EarlierAuthority, GuardWait, LoginMove, Meta, RouteHandover, SlotKey, Task};
use crate::fields::EncodedSize;
use crate::job::JobStatus;
use crate::spec::{PortSpec, PublishMode, ServiceMode, ServiceSpec, SocketPort};
use crate::task_state::{DesiredState, TaskState};
use crate::{NetworkId, ServiceId, Timestamp};

/// A service: its spec, the earlier specs, and the progress of its rollouts and jobs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    /// Id of the service.
    pub id: ServiceId,
    /// Version of the service object, and the times of its creation and last change.
    pub meta: Meta,
    /// The stack that the service belongs to; see [`Object::stack`](super::Object::stack).
    pub owner: Option<String>,
    /// The service as the user wants it.
    pub spec: Arc<ServiceSpec>,
    /// Number of the current spec. It grows by one with every change of the task spec. Each task stores the number of
    /// the spec from which it was created.
    pub spec_version: u64,
    /// The spec to which a rollback returns: the last one that was rolled out completely.
    pub previous_spec: Option<Arc<ServiceSpec>>,
    /// Number of [`Service::previous_spec`]; 0: the number of the current spec minus one.
    pub previous_version: u64,
    /// Number of the spec that the last update repeated without a change; 0: none. Docker's clients see from it that an update had
    /// nothing to do.
    pub repeated_version: u64,
    /// Who made the current spec, when, and with which command; absent: that is not recorded.
    pub origin: Option<RevisionOrigin>,
    /// Earlier specs of the service, oldest first; see [`Service::push_revision`]. The managers add them when they
    /// apply a log entry, so transactions leave this field empty.
    pub history: Vec<Arc<Revision>>,
    /// When each exact image of the spec was chosen, by the key of its name. A missing time is earlier than each [`NameEntry`](super::NameEntry).
    pub image_choices: BTreeMap<String, Timestamp>,
    /// The numbers of the last replaced specs that had failed by then: their tasks crashed, or their rollout had a failed slot.
    pub failed_versions: Vec<u64>,
    /// The numbers of the specs whose dependencies have never let them start, and which have not run.
    pub unstarted_versions: Vec<u64>,
    /// Number of a restored spec of a job that must not run again. The next plan records its earlier result.
    pub restored_version: Option<u64>,
    /// Whether a prune has left this job only for its running attempts. It begins no further one until a deploy has it again.
    pub is_dropped: bool,
    /// The awaited jobs that were rolled back alone before the first start of the present spec. Their earlier versions do not release it.
    pub undone_jobs: Vec<String>,
    /// The history has no revision below this number. The leader names it, because sizes differ between releases. 0: the leader
    /// has named none.
    pub oldest_revision: u64,
    /// Progress of the last rollout; absent: the service had no rollout.
    pub update: Option<UpdateStatus>,
    /// The last change of the number of replicas by autoscaling; absent: there was none.
    pub scaled: Option<Scaled>,
    /// Whether autoscaling has removed the last task, so that the next request to a route wakes the service. The spec has the
    /// number of replicas with which it wakes.
    pub is_asleep: bool,
    /// Whether a user has stopped the service. It has no live task until a user starts it.
    pub is_stopped: bool,
    /// When a user last stopped the service.
    pub stopped_at: Option<Timestamp>,
    /// When a user last started the service after its stop or its end; see [`Service::is_of_earlier_start`].
    pub started_at: Option<Timestamp>,
    /// Number of the spec that a user's last restart has made. Its first tasks take over the files of those that they replace.
    pub restart_version: Option<u64>,
    /// The homes of its host paths. They are in no spec, so they restart nothing, and no rollback changes them.
    pub path_homes: Vec<super::PathHome>,
    /// The paths from which a node may renew the copied files.
    pub named_copies: Option<Arc<super::NamedCopies>>,
    /// Number of the spec whose rollout may stop tasks although others are missing.
    pub unbudgeted_version: Option<u64>,
    /// Whether the last update also raised the number of replicas, and no scaling has followed. See [`Service::is_growing`].
    pub has_added_replicas: bool,
    /// The declared ports on which no task of the incomplete rollout may be passive, as [`Service::opened_ports`] has shown.
    pub shared_ports: Vec<SocketPort>,
    /// The ports on which the tasks of each stored revision have listened when a rollout replaced them, the oldest revision first.
    pub opened_ports: Vec<OpenedPort>,
    /// The `-t` of the last command that has stopped the service or replaced its tasks.
    pub stop_timeout: Option<StopTimeout>,
    /// Whether no deploy needs to announce that unhealthy containers keep running. Releases before 0.7 replaced them.
    pub is_health_rule_known: bool,
    /// The routes that the service is taking from other services, each at most once.
    pub route_handovers: Vec<RouteHandover>,
    /// The replaced authorities that its routes without a version of their `ca` still trust, the oldest first.
    pub earlier_authorities: Vec<EarlierAuthority>,
    /// The logins of the spec that wait for their new addresses.
    pub login_moves: Vec<LoginMove>,
    /// Present until each proxy has confirmed its new logins and `allow`.
    pub guard_wait: Option<GuardWait>,
    /// The published ports and virtual addresses that the cluster assigned to the service.
    pub endpoint: Endpoint,
    /// The runs of the job; absent: the service is not a job.
    pub job: Option<JobStatus>,
}

/// A declared port on which a task of an earlier revision has listened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OpenedPort {
    /// Number of the revision.
    pub revision: u64,
    /// The port of the task.
    pub port: SocketPort,
    /// Whether another running task had the port at the same time.
    pub is_shared: bool,
}

/// The grace period that one command gives to the tasks that it stops or replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StopTimeout {
    /// Time between the stop signal and the kill.
    pub grace: Duration,
    /// Number of the spec after the command. The timeout ends with the next spec.
    pub spec_version: u64,
}

/// An earlier spec of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revision {
    /// Number of the spec. Each task that was created from this spec stores it.
    pub number: u64,
    /// The earlier spec.
    pub spec: Arc<ServiceSpec>,
    /// Who made this spec, when, and with which command.
    pub origin: RevisionOrigin,
}

/// Who made a spec of a service, when, and with which command.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RevisionOrigin {
    /// Time when the spec was written, by the clock of the log.
    pub at: Timestamp,
    /// The user who made the spec, such as `root@host1`; empty: the cluster itself.
    pub by: String,
    /// The command that made the spec, such as `update` or `rollback to 3`.
    pub cause: String,
}

/// A change of the number of replicas by autoscaling.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scaled {
    /// Time of the change, by the clock of the log.
    pub at: Timestamp,
    /// Number of replicas before the change.
    pub from: u32,
    /// Number of replicas after the change.
    pub to: u32,
    /// The measurement that caused the change, in words.
    pub why: String,
}

/// Maximum number of earlier specs that are stored for a service.
pub const REVISIONS_MAX: usize = 20;
/// Maximum size of all stored earlier specs of a service together, in bytes.
pub const REVISIONS_BYTES: usize = 256 << 10;

impl Service {
    /// Whether the service keeps its published ports from others. One that sleeps or has no replicas does.
    pub fn holds_ports(&self) -> bool {
        !self.is_stopped
    }

    /// Whether this is a job of `compose run` whose command has ended.
    pub fn is_ended_one_off(&self) -> bool {
        let last = self.job.as_ref().and_then(|job| job.runs.last());
        self.spec.one_off_of().is_some() && last.is_some_and(|run| run.ended_at.is_some())
    }

    /// When the schedule of this job begins the next run; `None` without a schedule, or while the job rests or is stopped.
    pub fn next_run(&self) -> Option<Timestamp> {
        let is_active = !self.is_stopped && !self.spec.is_resting();
        self.job.as_ref()?.next_at.filter(|_| is_active)
    }

    /// Creates a service without rollouts, runs, ports and addresses.
    pub fn new(id: ServiceId, meta: Meta, spec: ServiceSpec) -> Self {
        Self {
            id,
            meta,
            owner: None,
            spec: Arc::new(spec),
            spec_version: 1,
            previous_spec: None,
            previous_version: 0,
            repeated_version: 0,
            origin: None,
            history: Vec::new(),
            image_choices: BTreeMap::new(),
            failed_versions: Vec::new(),
            unstarted_versions: Vec::new(),
            restored_version: None,
            is_dropped: false,
            undone_jobs: Vec::new(),
            stopped_at: None,
            oldest_revision: 0,
            update: None,
            job: None,
            scaled: None,
            is_asleep: false,
            is_stopped: false,
            started_at: None,
            restart_version: None,
            path_homes: Vec::new(),
            named_copies: None,
            unbudgeted_version: None,
            has_added_replicas: false,
            shared_ports: Vec::new(),
            opened_ports: Vec::new(),
            stop_timeout: None,
            is_health_rule_known: false,
            route_handovers: Vec::new(),
            earlier_authorities: Vec::new(),
            login_moves: Vec::new(),
            guard_wait: None,
            endpoint: Endpoint::default(),
        }
    }

    /// Adds a replaced spec to the history of the service, and removes the specs before [`Service::oldest_revision`]. Without
    /// that number, the oldest specs are removed if there are more than [`REVISIONS_MAX`] specs or [`REVISIONS_BYTES`] bytes.
    pub fn push_revision(&mut self, revision: Revision) {
        self.history.push(Arc::new(revision));
        if self.oldest_revision > 0 {
            self.history.retain(|r| r.number >= self.oldest_revision);
            return;
        }
        let mut bytes = 0;
        let fit = (self.history.iter().rev().take(REVISIONS_MAX))
            .take_while(|r| {
                bytes += r.spec.encoded_size();
                bytes <= REVISIONS_BYTES
            })
            .count();
        self.history.drain(..self.history.len() - fit);
    }

    /// The new guard that a proxy may lack. The routes of a stopped service admit nobody, but its `logins` guard other services.
    pub fn unconfirmed_guard(&self) -> Option<&GuardWait> {
        (self.guard_wait.as_ref()).filter(|_| !self.is_stopped || !self.spec.logins.is_empty())
    }

    /// The logins that routes keep from before a rollout or a handover.
    pub fn earlier_logins(&self) -> impl Iterator<Item = &crate::spec::RouteAuth> {
        let routes = self.open_handovers().map(|handover| &handover.route);
        routes
            .chain(self.kept_routes())
            .filter_map(|route| route.auth.as_ref())
    }

    /// The handovers whose requests still go to the earlier service.
    pub fn open_handovers(&self) -> impl Iterator<Item = &RouteHandover> {
        self.route_handovers
            .iter()
            .filter(|handover| !handover.is_switched && !handover.is_whole)
    }

    /// The services that still answer routes or logins of this one. They may have been removed.
    pub fn earlier_services(&self) -> impl Iterator<Item = ServiceId> {
        let logins = self
            .login_moves
            .iter()
            .filter_map(|moving| moving.earlier_service);
        // A new path must not keep the removed service of another stack running.
        let served = self.open_handovers().filter(|handover| !handover.is_withheld);
        served.map(|handover| handover.from).chain(logins)
    }

    /// The present spec and all stored earlier ones, the newest first.
    pub fn specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        let earlier = self.history.iter().rev().map(|revision| &revision.spec);
        let all = [&self.spec].into_iter().chain(earlier).chain(&self.previous_spec);
        all.map(|spec| &**spec)
    }

    /// The newest spec that runs like a task, or else the present one.
    pub fn spec_of(&self, task: &Task) -> &ServiceSpec {
        let mut specs = self.specs();
        specs
            .find(|spec| spec.task.runs_like(&task.spec))
            .unwrap_or(&self.spec)
    }

    /// The number of [`Service::previous_spec`].
    pub fn previous_number(&self) -> u64 {
        match self.previous_version {
            0 => self.spec_version.saturating_sub(1),
            known => known,
        }
    }

    /// The spec of the service with this revision number, if it is still stored.
    pub fn revision(&self, number: u64) -> Option<&Arc<ServiceSpec>> {
        if number == self.spec_version {
            return Some(&self.spec);
        }
        let kept = (self.history.iter().rev()).find(|r| r.number == number);
        let previous = || {
            self.previous_spec
                .as_ref()
                .filter(|_| number == self.previous_number())
        };
        kept.map(|r| &r.spec).or_else(previous)
    }

    /// Whether a rollout of the service is incomplete: it is active or paused, or its canaries wait for an operator.
    pub fn is_between_specs(&self) -> bool {
        (self.update.as_ref())
            .is_some_and(|u| !matches!(u.state, UpdateState::Completed | UpdateState::RollbackCompleted))
    }

    /// The renewals in the spec that have made no revision.
    pub fn unloaded_copies(&self) -> Option<&super::UnloadedCopies> {
        let record = self.named_copies.as_ref()?.unloaded.as_ref();
        record.filter(|own| own.is_about(&self.spec.task))
    }

    /// The spec as histories keep it: without these renewals, which may be bad edits.
    pub fn deployed_spec(&self) -> Arc<ServiceSpec> {
        self.unloaded_copies()
            .map_or_else(|| self.spec.clone(), |own| own.taken_back(&self.spec))
    }

    /// Whether the incomplete update has brought further replicas. They never run the earlier spec.
    pub fn is_growing(&self) -> bool {
        self.has_added_replicas && self.is_between_specs()
    }

    /// Whether a user lets the rollout of the present spec stop tasks although others are missing.
    pub fn ignores_budget(&self) -> bool {
        self.unbudgeted_version == Some(self.spec_version)
    }

    /// Whether a missing task has paused the update or the rollback.
    pub fn is_paused_by_budget(&self) -> bool {
        self.update.as_ref().is_some_and(|u| u.is_held)
    }

    /// The written settings of the last rollout: those for updates, or those for rollbacks.
    pub fn rollout_config(&self) -> &crate::spec::UpdateConfig {
        use UpdateState as S;
        match self.update.as_ref().map(|u| u.state) {
            Some(S::RollbackStarted | S::RollbackPaused | S::RollbackCompleted) => &self.spec.rollback,
            Some(S::Updating | S::Paused | S::Completed | S::Canary) | None => &self.spec.update,
        }
    }

    /// Whether an active rollback is taking back the spec of a task.
    pub fn takes_back(&self, task: &Task) -> bool {
        self.update
            .as_ref()
            .is_some_and(|u| u.state == UpdateState::RollbackStarted)
            && !self.is_current(task)
    }

    /// Whether the rollout waits for a user. A new one would spread a spec that has failed, or that waits for a promotion.
    pub fn rollout_waits(&self) -> bool {
        self.is_between_specs() && !self.update.as_ref().is_some_and(|u| u.state.is_active())
    }

    /// Whether a task runs the current spec of the service.
    ///
    /// Specs are compared by content, not by number. So a rollback does not replace tasks that still run the earlier
    /// spec. Host ports count, because a task keeps those with which it began.
    pub fn is_current(&self, task: &Task) -> bool {
        task.spec_version == self.spec_version
            || (task.spec.runs_like(&self.spec.task) && self.has_host_ports(task))
    }

    /// Whether `task` takes the place of `old` in a rollout. This is false if the service has returned to the spec of `old`.
    pub fn is_successor(&self, task: &Task, old: &Task) -> bool {
        task.spec_version > old.spec_version && !self.is_current(old)
    }

    /// Whether a task has the present host ports of the service, or will get them.
    fn has_host_ports(&self, task: &Task) -> bool {
        if task.status.state == TaskState::New {
            return true;
        }
        let wanted: BTreeSet<PortSpec> = self.endpoint.host_ports().map(PortSpec::without_name).collect();
        let as_asked = |port: &PortSpec| {
            let mut port = port.without_name();
            if !wanted.contains(&port) && PortSpec::CHOSEN.contains(&port.published) {
                port.published = 0;
            }
            port
        };
        task.host_ports.iter().map(as_asked).collect::<BTreeSet<_>>() == wanted
    }
}

impl Service {
    /// Returns the number of running and ready tasks, and the wanted number of tasks. For a replicated service, the
    /// wanted number is the number of replicas; for a global service, the number of nodes with a task; for a job, the
    /// number of parallel tasks. A [surplus task](Task::is_surplus) does not count.
    pub fn count<'a>(&self, tasks: impl IntoIterator<Item = &'a Task>) -> (usize, usize) {
        let (mut running, mut slots) = (0, BTreeSet::new());
        for task in tasks {
            let up = task.desired == DesiredState::Running && task.is_ready() && !task.is_surplus;
            running += usize::from(up);
            if self.spec.mode.is_global()
                && task.desired.is_live()
                && task.loss != super::TaskLoss::Unreachable
            {
                slots.insert(task.slot);
            }
        }
        if self.is_stopped {
            return (running, 0);
        }
        match self.spec.mode {
            ServiceMode::Replicated { .. } if self.is_asleep => (running, 0),
            ServiceMode::Replicated { replicas } => (running, replicas as usize),
            ServiceMode::Global | ServiceMode::GlobalJob => (running, slots.len()),
            ServiceMode::ReplicatedJob { .. } => {
                (running, self.spec.mode.concurrent().unwrap_or_default() as usize)
            }
        }
    }

    /// Whether a task of a replicated job is in a slot that a scaling has closed.
    pub fn is_beyond_completions(&self, task: &Task) -> bool {
        matches!(self.spec.mode, ServiceMode::ReplicatedJob { completions, .. } if task.slot > SlotKey::Replica(completions))
    }

    /// For a job: returns the number of completed slots of its newest run, and the number of slots that should
    /// complete.
    pub fn tally<'a>(&self, tasks: impl IntoIterator<Item = &'a Task>) -> Option<(u32, u32)> {
        let job = self.job.as_ref()?;
        let run = job.runs.last();
        let (mut slots, mut done) = (BTreeSet::<SlotKey>::new(), BTreeSet::<SlotKey>::new());
        for task in tasks {
            if run.is_some_and(|r| r.iteration == task.iteration) && !self.is_beyond_completions(task) {
                slots.insert(task.slot);
                if task.status.state == TaskState::Complete {
                    done.insert(task.slot);
                }
            }
        }
        let count = |set: &BTreeSet<SlotKey>| u32::try_from(set.len()).unwrap_or(u32::MAX);
        let ended = run.filter(|r| r.ended_at.is_some());
        let completed = ended.map_or(count(&done), |r| r.completed);
        match self.spec.mode {
            ServiceMode::ReplicatedJob { completions, .. } => Some((completed, completions)),
            ServiceMode::GlobalJob => {
                let all = ended.map_or(count(&slots), |r| r.completed + r.failed);
                Some((completed, all))
            }
            ServiceMode::Replicated { .. } | ServiceMode::Global => None,
        }
    }
}

/// The traffic of a service is split between its canaries and its old tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CanarySplit {
    /// Share of the canaries, in per cent; absent: each task gets the same.
    pub weight: Option<u32>,
    /// Whether the cluster has aborted the canaries, and the rollback has not ended.
    pub is_aborted: bool,
}

impl Service {
    /// How the traffic is split; `None` if no rollout has canaries at present.
    pub fn canary_split(&self) -> Option<CanarySplit> {
        let (update, config) = (self.update.as_ref()?, &self.spec.update);
        match update.state {
            UpdateState::Updating | UpdateState::Paused | UpdateState::Canary => {
                (config.canary > 0 && !update.promoted).then_some(CanarySplit {
                    weight: config.canary_weight,
                    is_aborted: false,
                })
            }
            // Without a weight, bad canaries would get more requests than during their trial.
            UpdateState::RollbackStarted | UpdateState::RollbackPaused => (!update.verdict.is_empty())
                .then_some(CanarySplit {
                    weight: Some(0),
                    is_aborted: true,
                }),
            UpdateState::Completed | UpdateState::RollbackCompleted => None,
        }
    }

    /// Whether a task of this service is one of its present canaries.
    pub fn is_canary(&self, task: &Task) -> bool {
        (self.canary_split()).is_some_and(|split| self.is_current(task) != split.is_aborted)
    }

    /// Whether the rollout has canaries that the cluster judges, and has neither promoted nor aborted them.
    pub fn is_judged(&self) -> bool {
        self.spec.update.judges_canaries && self.canary_split().is_some_and(|split| !split.is_aborted)
    }
}

/// The published ports and virtual addresses that the cluster assigned to a service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Endpoint {
    /// Published ports. The number `published` is 0 only for host ports that get a separate number on each node.
    pub ports: Vec<PortSpec>,
    /// Virtual addresses of the service in each network; IPv4 comes before IPv6. There are none if the endpoint mode is
    /// `dnsrr`.
    pub vips: Vec<(NetworkId, IpAddr)>,
    /// Virtual addresses of the names with `own_address`.
    pub name_vips: Vec<NameVip>,
}

/// A virtual address that belongs to one name of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameVip {
    /// The name inside the stack.
    pub name: String,
    /// The network of the address.
    pub network: NetworkId,
    /// The address.
    pub ip: IpAddr,
}

impl Endpoint {
    /// All addresses that the service holds: its own, and those of its names.
    pub fn addresses(&self) -> impl Iterator<Item = (NetworkId, IpAddr)> {
        let of_names = self.name_vips.iter().map(|vip| (vip.network, vip.ip));
        self.vips.iter().copied().chain(of_names)
    }

    /// Whether both endpoints have the same host ports. If these change, the tasks must be replaced, unlike for ports that
    /// are published on all nodes.
    pub fn has_host_ports_of(&self, other: &Self) -> bool {
        let ports =
            |of: &Self| std::collections::BTreeSet::from_iter(of.host_ports().map(PortSpec::without_name));
        ports(self) == ports(other)
    }

    /// The ports that each task publishes on its own node.
    pub fn host_ports(&self) -> impl Iterator<Item = &PortSpec> {
        self.ports.iter().filter(|p| p.mode == PublishMode::Host)
    }
}

/// Progress of a rollout or rollback of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateStatus {
    /// State of the rollout.
    pub state: UpdateState,
    /// Start of the rollout.
    pub started_at: Timestamp,
    /// End of the rollout; absent: it has not completed.
    pub completed_at: Option<Timestamp>,
    /// The reason for `state`, in words.
    pub message: String,
    /// `message` with the output of a failed probe or hook, for users who may read logs; empty: there is no output.
    pub full_message: String,
    /// Slots whose new task failed, each listed once. They are stored in the log, so that a new leader continues the
    /// count.
    pub failed_slots: Vec<SlotKey>,
    /// Number of slots that the rollout must change.
    pub total_slots: u32,
    /// Always `None`. The field remains only for the stored format: the planner calculates the delay between slots from
    /// the tasks.
    pub last_slot_at: Option<Timestamp>,
    /// Whether an operator promoted the canaries, so that the other slots may change, too.
    pub promoted: bool,
    /// Whether the rollout is paused because a new task did not run, or an old one could not stop, before the deadline.
    pub timed_out: bool,
    /// Whether the budget for stops has paused the rollout. It then goes on when the missing task is ready.
    pub is_held: bool,
    /// Whether the rollout waits for what `message` names. Managers set this only in responses to clients.
    pub waiting: bool,
    /// The nodes for whose confirmation the rollout has waited some seconds, such as `node h2`; empty: none.
    pub awaited_nodes: String,
    /// The end of the last such wait.
    pub node_wait_ended_at: Option<Timestamp>,
    /// The verdict of the cluster about the canaries, with its evidence; empty: there is none. The rollback after an abort has it, too.
    pub verdict: String,
    /// Why `failure_action` has begun this rollback, such as `because web.1 did not run within 5m`; empty: it has not.
    pub rollback_cause: String,
    /// The warning about the first new task that has not listened on its ports within a minute, or, at the end, about the
    /// nodes that have not confirmed the new addresses; empty: there is none.
    pub port_warning: String,
}

impl UpdateStatus {
    /// Replaces the message for all users.
    pub fn set_message(&mut self, message: String) {
        self.message = message;
        self.full_message.clear();
    }

    /// Creates the status of a rollout that begins at the time `at`.
    pub fn begun(state: UpdateState, at: Timestamp, message: impl Into<String>) -> Self {
        Self {
            state,
            started_at: at,
            completed_at: None,
            message: message.into(),
            full_message: String::new(),
            failed_slots: Vec::new(),
            total_slots: 0,
            last_slot_at: None,
            promoted: false,
            timed_out: false,
            is_held: false,
            waiting: false,
            awaited_nodes: String::new(),
            node_wait_ended_at: None,
            verdict: String::new(),
            rollback_cause: String::new(),
            port_warning: String::new(),
        }
    }
}

/// State of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateState {
    /// The rollout is in progress.
    Updating,
    /// The rollout was paused by failures or by an operator.
    Paused,
    /// The rollout is complete.
    Completed,
    /// A rollback is in progress.
    RollbackStarted,
    /// The rollback was paused by failures or by an operator.
    RollbackPaused,
    /// The rollback is complete.
    RollbackCompleted,
    /// The canaries run the new spec. The other slots wait for an operator.
    Canary,
}

impl UpdateState {
    /// Docker's name of the state.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Updating => "updating",
            Self::Paused => "paused",
            Self::Completed => "completed",
            Self::RollbackStarted => "rollback_started",
            Self::RollbackPaused => "rollback_paused",
            Self::RollbackCompleted => "rollback_completed",
            Self::Canary => "canary",
        }
    }

    /// Whether the rollout or rollback is in progress and not paused.
    pub const fn is_active(self) -> bool {
        matches!(self, Self::Updating | Self::RollbackStarted)
    }
}
