//! Tasks: what each task runs, on which node, and its state.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::quoted_text::{QuotedText, StatusOutput};
use super::{Meta, VolumeClaim};
use crate::spec::{Labels, Names, PortSpec, Protocol, SocketPort, TaskPort, TaskSpec};
use crate::task_state::{DesiredState, TaskState};
use crate::{NetworkId, NodeId, ServiceId, TaskId, Timestamp};

/// The slot of a task in its service. A task and the tasks that replace it later have the same slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SlotKey {
    /// Slot of a replicated service: the number of the replica, from 1.
    Replica(u32),
    /// Slot of a global service: the node of the task.
    Node(NodeId),
}

/// One attempt to run one container of a service. Its spec never changes, apart from [`TaskSpec::start_rules`]. An assigned
/// task never gets another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Task {
    /// Id of the task.
    pub id: TaskId,
    /// Version of the task object, and the times of its creation and last change.
    pub meta: Meta,
    /// Id of the service to which the task belongs.
    pub service: ServiceId,
    /// Name of the service when the task was created.
    pub service_name: String,
    /// Labels of the service when the task was created, if the templates of the task use them; otherwise empty.
    pub service_labels: Arc<Labels>,
    /// Slot of the task in its service.
    pub slot: SlotKey,
    /// The container that the task runs, with its resources, networks and placement rules.
    pub spec: Arc<TaskSpec>,
    /// Number of the service spec from which the task was created.
    pub spec_version: u64,
    /// Node of the task; absent: the task has no node yet.
    pub node: Option<NodeId>,
    /// The state that the managers want for the task.
    pub desired: DesiredState,
    /// Earliest time at which the process of the task may start. A restart delay sets it.
    pub run_at: Timestamp,
    /// The actual state of the task, as its agent reports it.
    pub status: TaskStatus,
    /// Time when the task first ran, by the clock of the log.
    pub running_at: Option<Timestamp>,
    /// Time when the running task stopped being ready, by the clock of the log; absent while the task is ready.
    pub unready_at: Option<Timestamp>,
    /// When the managers learned of the last of [`Self::crashes`].
    pub crashed_at: Option<Timestamp>,
    /// Time when the managers learned that the task ended, by the clock of the log. The clock of the node may be wrong.
    pub ended_at: Option<Timestamp>,
    /// The time from which the slot counts as missing: the end of this task's wait, or for a restart the first failure in a row. The
    /// history is too short to tell.
    pub missing_since: Option<Timestamp>,
    /// Index of the log entry that created the task. Each new task of a slot has a higher number, so that external
    /// storage can refuse writes of a replaced task. The container finds the number in `RSWARM_FENCE`.
    pub fence: u64,
    /// Address of the task in each network; IPv4 comes before IPv6.
    pub addresses: Vec<(NetworkId, IpAddr)>,
    /// Ports of the task that are published only on its node (mode `host`).
    pub host_ports: Vec<PortSpec>,
    /// For a job: the number of the run to which the task belongs; otherwise 0.
    pub iteration: u64,
    /// Names of the generic resources of the node that are reserved for this task.
    pub granted: Names,
    /// Above 0, the task should move to another node, and the number limits the parallel moves of its service. 0: the
    /// task stays.
    pub moving: u32,
    /// Whether the move of the task ends only when its successor has run for [`MONITOR`](crate::spec::MONITOR).
    pub watches_successor: bool,
    /// The volumes of the task whose home is its node. The scheduler sets them together with the node.
    pub volumes: Vec<VolumeClaim>,
    /// The host paths that its node creates if they are missing, because no node has ever had them.
    pub new_folders: Vec<String>,
    /// Whether and how the task is lost with its node. It then stays until another task in its slot has started, or is ready if
    /// this one still serves clients. It goes on if the node returns before that.
    pub loss: TaskLoss,
    /// Whether the task has ever been lost with its node.
    pub was_lost: bool,
    /// Whether a scaling down has removed the slot of the task. It serves until a remaining replica takes over, and counts as no replica.
    pub is_surplus: bool,
    /// Whether the task replaces one whose health check has passed. Then a check without its program is a failure.
    pub must_pass_check: bool,
    /// Whether another service awaited its completion when the task was made. It then stays the attempt of a job, whatever that service gets.
    pub was_awaited: bool,
    /// Whether the files of the container stay after its stop, for the next task of the slot.
    pub keeps_files: bool,
    /// The task whose files this one takes over, with its host name.
    pub files_from: Option<TaskId>,
    /// The grace period of the command that stops the task. It replaces those of all containers.
    pub stop_grace: Option<Duration>,
    /// When the leader told the task to end, because its service is stopped or removed. Only a task with dependencies has it.
    pub stop_ordered_at: Option<Timestamp>,
    /// Whether the watch of a rollout ends for this task only with [`TaskStatus::has_outlived_watch`].
    pub is_watched: bool,
    /// When the leader has asked the node for that answer.
    pub watch_asked_at: Option<Timestamp>,
}

/// How a task is lost with its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TaskLoss {
    /// The task is not lost.
    #[default]
    None,
    /// The daemon of the node has been away for too long, but its host answers. The task keeps its clients.
    Unsupervised,
    /// The host does not answer, or the lease of the task has ended. The task gets no clients.
    Unreachable,
}

/// Creates a task without a service and without a node.
impl Default for Task {
    fn default() -> Self {
        Self {
            id: TaskId::NIL,
            meta: Meta::default(),
            service: ServiceId::NIL,
            service_name: String::new(),
            service_labels: Arc::default(),
            slot: SlotKey::Replica(1),
            spec: Arc::default(),
            spec_version: 1,
            node: None,
            desired: DesiredState::Running,
            run_at: Timestamp::default(),
            status: TaskStatus::new(Timestamp::default()),
            running_at: None,
            unready_at: None,
            crashed_at: None,
            ended_at: None,
            missing_since: None,
            fence: 0,
            addresses: Vec::new(),
            host_ports: Vec::new(),
            iteration: 0,
            granted: Names::default(),
            moving: 0,
            watches_successor: false,
            volumes: Vec::new(),
            new_folders: Vec::new(),
            loss: TaskLoss::None,
            was_lost: false,
            is_surplus: false,
            must_pass_check: false,
            was_awaited: false,
            keeps_files: false,
            files_from: None,
            stop_grace: None,
            stop_ordered_at: None,
            is_watched: false,
            watch_asked_at: None,
        }
    }
}

impl Task {
    /// Whether the program of the task has been started. It may have ended.
    pub fn has_started(&self) -> bool {
        let container = self.status.container.as_ref();
        // A node names a container from its start on. After a reboot, it knows neither a process nor an exit code.
        let is_lost = |c: &ContainerStatus| self.status.state == TaskState::Failed && !c.id.is_empty();
        self.running_at.is_some()
            || container.is_some_and(|c| c.pid != 0 || c.exit_code.is_some() || is_lost(c))
    }

    /// [`ContainerStatus::broken_companion`] of a live task.
    pub fn broken_companion(&self) -> Option<&str> {
        let name = self.status.container.as_ref()?.broken_companion.as_str();
        (self.is_live() && !name.is_empty()).then_some(name)
    }

    /// [`ContainerStatus::ended_companions`] of a live task.
    pub fn ended_companions(&self) -> &[String] {
        match &self.status.container {
            Some(status) if self.is_live() => &status.ended_companions,
            Some(_) | None => &[],
        }
    }

    /// Whether the post_start hooks of a Compose task still run, or have failed.
    pub fn lacks_post_start(&self) -> bool {
        let sign = if matches!(self.status.state, TaskState::Failed | TaskState::Rejected) {
            Activity::NotReady
        } else {
            Activity::Hook
        };
        self.spec.rules().counts_from_start
            && self.running_at.is_none()
            && self.status.activity == sign
            && self.spec.containers().any(|own| !own.post_start.is_empty())
    }

    /// Whether the task has ended after a pre_stop hook that failed. The message contains the reason.
    pub fn has_failed_pre_stop(&self) -> bool {
        self.has_started() && self.status.state.is_terminal() && self.status.activity == Activity::Hook
    }

    /// See [`ContainerStatus::unstarted_companions`].
    pub fn unstarted_companions(&self) -> &[String] {
        match &self.status.container {
            Some(status) => &status.unstarted_companions,
            None => &[],
        }
    }

    /// The first of [`Self::ended_companions`].
    pub fn ended_companion(&self) -> Option<&str> {
        self.ended_companions().first().map(String::as_str)
    }

    /// The independent companion that has failed, and that nothing restarts.
    pub fn failed_sidecar(&self) -> Option<&str> {
        self.broken_companion()
            .filter(|name| self.ended_companion() == Some(*name))
    }

    /// As [`Self::failed_sidecar`], or one that goes on unhealthy.
    pub fn lost_sidecar(&self) -> Option<&str> {
        let unhealthy = self
            .broken_companion()
            .filter(|_| self.status.activity == Activity::NotReady);
        self.failed_sidecar().or(unhealthy)
    }

    /// Whether the task is ready, and no independent companion is broken.
    pub fn is_fully_ready(&self) -> bool {
        self.is_ready() && self.broken_companion().is_none()
    }

    /// [`Self::crashes`] as a text for people.
    pub fn restart_note(&self) -> Option<String> {
        Some(match self.crashes()? {
            (1, name) => format!("1 restart of container {name}"),
            (count, name) => format!("{count} restarts, the last of container {name}"),
        })
    }

    /// The number of crashes that the task has outlived, and the container of the last one. `None` without any.
    pub fn crashes(&self) -> Option<(u32, &str)> {
        let status = self.status.container.as_ref()?;
        (status.crashes > 0).then_some((status.crashes, status.crashed_container.as_str()))
    }

    /// Whether the node has reported that the container got the files of [`Self::files_from`].
    pub fn has_earlier_files(&self) -> bool {
        self.status
            .container
            .as_ref()
            .is_some_and(|c| c.has_earlier_files)
    }

    /// See [`ContainerStatus::has_broken_disk`].
    pub fn has_broken_disk(&self) -> bool {
        self.status.container.as_ref().is_some_and(|c| c.has_broken_disk)
    }

    /// Whether both tasks have the same spec and service labels, so that one copy of them is enough.
    pub fn has_spec_of(&self, other: &Self) -> bool {
        self.spec == other.spec && self.service_labels == other.service_labels
    }

    /// Lets this task use the spec and the service labels that another task has in memory.
    pub fn share_spec_of(&mut self, other: &Self) {
        (self.spec, self.service_labels) = (other.spec.clone(), other.service_labels.clone());
    }

    /// The wanted state as lists show it, in lower case. The tasks of jobs should complete.
    pub fn desired_word(&self) -> &'static str {
        let is_of_job = self.iteration > 0;
        if is_of_job && (self.desired.is_live() || self.status.state == TaskState::Complete) {
            "complete"
        } else {
            self.desired.as_str()
        }
    }

    /// Time when the task ended, by the clock of the log. If that time is not known, it is the time that the node
    /// reported.
    pub fn over_at(&self) -> Timestamp {
        self.ended_at.unwrap_or(self.status.at)
    }

    /// The time since which lists show the present state. A change of readiness does not reset it, and a lost node reports no end.
    pub fn state_since(&self) -> Timestamp {
        if self.status.state == TaskState::Orphaned {
            return self.meta.updated_at;
        }
        let started_at = self
            .running_at
            .filter(|_| self.status.state == TaskState::Running);
        started_at.unwrap_or(self.status.at)
    }

    /// Whether an ended task ran so long that the restart delay does not grow any more.
    pub fn ran_well(&self) -> bool {
        (self.running_at).is_some_and(|from| self.over_at().since(from) >= self.spec.restart.reset_after)
    }

    /// Whether the managers want the task to run and it has not ended.
    pub fn is_live(&self) -> bool {
        self.desired.is_live() && !self.status.state.is_terminal()
    }

    /// Whether the task is marked to move to another node, and has not been replaced yet.
    pub fn is_moving(&self) -> bool {
        self.moving > 0 && self.is_live()
    }

    /// The time after the order to stop in which a working node ends the task. The last requests and the program each get the grace period.
    pub fn stop_limit(&self) -> Duration {
        /// For a slow node, and for a daemon that restarts.
        const MARGIN: Duration = Duration::from_secs(60);
        let grace = self.stop_grace.unwrap_or_else(|| self.spec.longest_stop());
        (MARGIN + self.spec.stop_hook_time()).saturating_add(grace.saturating_mul(2))
    }

    /// Whether the task is live and not lost with its node, so that its slot needs no other task.
    pub fn fills_slot(&self) -> bool {
        self.is_live() && self.loss == TaskLoss::None
    }

    /// Whether the scheduler has found no node for the task.
    pub fn lacks_node(&self) -> bool {
        self.node.is_none() && self.status.state == TaskState::Pending && !self.status.error.is_empty()
    }

    /// Whether the task has reached the state Running, and has not become unreachable with its node.
    pub fn is_running(&self) -> bool {
        self.status.state == TaskState::Running && self.loss != TaskLoss::Unreachable
    }

    /// Whether the task runs and its readiness check does not fail.
    pub fn is_ready(&self) -> bool {
        self.is_running() && !self.status.unready
    }

    /// Whether the task is live, has the life of Compose, and its program runs.
    fn runs_as_in_compose(&self) -> bool {
        self.spec.rules().counts_from_start
            && self.is_live()
            && self.status.container.as_ref().is_some_and(|c| c.pid != 0)
    }

    /// Whether a container of a Compose service fails its health check, and goes on.
    pub fn is_unhealthy(&self) -> bool {
        let status = &self.status;
        // A task that has served is also unready for its readiness check, and while one of its containers restarts.
        let has_other_cause = || {
            status.state == TaskState::Running
                && (self.spec.containers().any(|own| own.readiness.is_some())
                    || (self.crashed_at.is_some() && self.crashed_at >= self.unready_at))
        };
        self.runs_as_in_compose()
            && if status.unready {
                !has_other_cause()
            } else {
                self.broken_companion().is_some() && status.activity == Activity::NotReady
            }
    }

    /// Whether the program of a Compose service runs, and has never been healthy. It may be importing data, so no deadline ends it.
    pub fn awaits_first_health(&self) -> bool {
        self.runs_as_in_compose()
            && self.status.state == TaskState::Starting
            && self.check_standing() != CheckStanding::Passed
    }

    /// What the node has reported about the health check.
    pub fn check_standing(&self) -> CheckStanding {
        self.status
            .container
            .as_ref()
            .map(|c| c.check)
            .unwrap_or_default()
    }

    /// Name of the task: `web.1`, or `web.<node id>` for a global service.
    pub fn name(&self) -> String {
        match self.slot {
            SlotKey::Replica(n) => format!("{}.{n}", self.service_name),
            SlotKey::Node(node) => format!("{}.{node}", self.service_name),
        }
    }

    /// Name of the task's container, as in Docker: `web.1.<task id>`.
    pub fn container_name(&self) -> String {
        format!("{}.{}", self.name(), self.id)
    }
}

/// The status of a task, as its agent reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskStatus {
    /// State of the task.
    pub state: TaskState,
    /// Time when the task reached this state.
    pub at: Timestamp,
    /// What the task does at present, such as `preparing`.
    pub message: String,
    /// The error of the task; empty: there is none.
    pub error: String,
    /// The container of the task; absent: it does not exist yet.
    pub container: Option<ContainerStatus>,
    /// Whether the task was ready and is not now, or is unhealthy and goes on. `message` contains the reason.
    pub unready: bool,
    /// The subject of `message`, for code that must not depend on its words.
    pub activity: Activity,
    /// The slot with a higher priority for which the task was stopped. `error` says the same in words.
    pub preempted_by: Option<(ServiceId, SlotKey)>,
    /// The output of the probe or hook whose failure `message` or `error` tells. These two never contain it.
    pub quote: Option<Box<StatusOutput>>,
    /// The answer to [`Task::watch_asked_at`], which never changes; false: the task runs, but its node has restarted it without a manager.
    pub has_outlived_watch: Option<bool>,
}

/// The subject of the message in a task's status. Code uses this value and never the words of the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Activity {
    /// Any other step of the task, or none.
    #[default]
    Other,
    /// The agent downloads the image of the task.
    Fetching,
    /// A hook or an init container runs.
    /// For a task that has ended: its hook has failed. See [`Task::has_failed_pre_stop`].
    Hook,
    /// The task accepts no connections. The message contains the reason.
    /// For a task that has ended: its node has stopped it as unhealthy, and the error contains the reason.
    NotReady,
    /// The task is prepared, and waits for services on which it depends.
    Waiting,
    /// The start waits for a mount, a file server or a volume driver. The message names it.
    /// For a rejected task: its node had no space for it, and the error names the way out.
    Blocked,
}

impl TaskStatus {
    /// The message with its output.
    pub fn quoted_message(&self) -> QuotedText {
        QuotedText::new(
            &self.message,
            self.quote.as_ref().map_or("", |quote| &quote.of_message),
        )
    }

    /// The error with its output.
    pub fn quoted_error(&self) -> QuotedText {
        QuotedText::new(
            &self.error,
            self.quote.as_ref().map_or("", |quote| &quote.of_error),
        )
    }

    /// Replaces the message, and drops the output of the old one.
    pub fn set_message(&mut self, message: impl Into<String>) {
        self.message = message.into();
        self.quote = StatusOutput::boxed(String::new(), self.quoted_error().output);
    }

    /// Whether this status contains something new compared with `known`. A different time alone does not count.
    /// Otherwise the agent would get its own report back as an assignment, and report it again.
    pub fn is_news_to(&self, known: &Self) -> bool {
        let Self {
            state,
            at: _,
            message,
            error,
            container,
            unready,
            activity,
            preempted_by,
            // Other output alone is not worth a log entry.
            quote: _,
            has_outlived_watch,
        } = self;
        let told = (&known.state, &known.message, &known.error, &known.container);
        let flags = (
            known.unready,
            known.activity,
            known.preempted_by,
            known.has_outlived_watch,
        );
        (state, message, error, container) != told
            || (*unready, *activity, *preempted_by, *has_outlived_watch) != flags
    }

    /// Creates the status of a new task.
    pub fn new(at: Timestamp) -> Self {
        Self {
            state: TaskState::New,
            at,
            message: "created".into(),
            error: String::new(),
            container: None,
            unready: false,
            activity: Activity::Other,
            preempted_by: None,
            quote: None,
            has_outlived_watch: None,
        }
    }
}

/// The status of a container, as its agent reports it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContainerStatus {
    /// Id of the container.
    pub id: String,
    /// Process id of the container on the node; 0: no process runs.
    pub pid: u32,
    /// Exit code of the container; absent: it has not ended. If a signal ended the container, the value is 128 +
    /// signal.
    pub exit_code: Option<i32>,
    /// Whether the kernel killed the container because of its memory limit.
    pub oom_killed: bool,
    /// The only TCP port that the image exposes; absent: it exposes none, or several.
    pub exposed_port: Option<u16>,
    /// Whether each port of the routes has accepted a connection and its handshake. Absent until the task runs or only
    /// waits for a closed port beside an open one.
    pub route_ports: Option<BTreeMap<TaskPort, bool>>,
    /// What is known about the health check.
    pub check: CheckStanding,
    /// Whether the container got the files of [`Task::files_from`].
    pub has_earlier_files: bool,
    /// How often one of several containers has ended while the task went on. A new agent begins at 0.
    pub crashes: u32,
    /// Name of the container that did so last.
    pub crashed_container: String,
    /// Name of the companion whose end has ended the task; empty: there is none.
    pub failed_companion: String,
    /// Name of an independent companion that does not work, while the task goes on without it; empty: there is none.
    pub broken_companion: String,
    /// Names of the independent companions that have ended for good. If any has failed, the first is `broken_companion`.
    pub ended_companions: Vec<String>,
    /// Names of the independent companions whose programs have never started.
    pub unstarted_companions: Vec<String>,
    /// The ports on which the task has listened. Absent until the task runs, and in the host's network.
    pub listening: Option<Box<Listening>>,
    /// Whether the disk of one of the task's volumes takes no writes.
    pub has_broken_disk: bool,
    /// Whether an image of the task has a `VOLUME` without a mount, whose files end with the task.
    pub has_unmounted_volume: bool,
}

/// The ports on which a task has listened, apart from those on loopback. It only grows, and stays after the task's end.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Listening {
    /// The published, exposed or routed ports among them. It may be incomplete if the task has a check.
    pub declared: BTreeSet<SocketPort>,
    /// Whether there is any, declared or not: TCP, or UDP outside the ephemeral range.
    pub has_any_port: bool,
    /// Whether a health check or a readiness check says when the task serves. A check of the image counts.
    pub has_check: bool,
    /// Whether no declared port was missing at the last look.
    pub has_all_declared: bool,
    /// Whether the node has listed the UDP sockets at the last look. Some kernels cannot.
    pub has_udp_list: bool,
}

impl Listening {
    /// Highest number of declared ports that are watched in one task.
    pub const PORTS_MAX: usize = 64;

    /// The last report of a task.
    pub fn of(task: &Task) -> Option<&Self> {
        task.status.container.as_ref()?.listening.as_deref()
    }

    /// The ports among `declared` whose clients should go to other tasks. A full list may lack open ports, so it gives none.
    pub fn closed_among(&self, declared: &BTreeSet<SocketPort>) -> BTreeSet<SocketPort> {
        if self.has_check || self.declared.len() >= Self::PORTS_MAX {
            return BTreeSet::new();
        }
        self.missing_among(declared)
    }

    /// The ports among `declared` for which the node has looked in vain.
    pub fn missing_among(&self, declared: &BTreeSet<SocketPort>) -> BTreeSet<SocketPort> {
        let missing = declared.difference(&self.declared).copied();
        missing
            .filter(|port| port.protocol == Protocol::Tcp || self.has_udp_list)
            .collect()
    }
}

/// What is known about the health check of a task of a Compose project. It only grows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum CheckStanding {
    /// There is no check, or no result.
    #[default]
    Unknown,
    /// The container lacks the program of the check, and may still install it.
    Missing,
    /// The program is still missing after all retries.
    StillMissing,
    /// The check has passed at least once.
    Passed,
}

impl CheckStanding {
    /// The cause and the way out if the program is missing.
    pub const ADVICE: &str =
        "the image lacks the program of its health check: add the program, or correct or disable the check";

    /// Whether the task runs without being healthy.
    pub fn is_missing(self) -> bool {
        matches!(self, Self::Missing | Self::StillMissing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_time_alone_is_not_a_new_report() {
        let known = TaskStatus::new(Timestamp(1));
        let later = TaskStatus::new(Timestamp(2));
        assert!(!later.is_news_to(&known));
        let further = TaskStatus {
            state: TaskState::Running,
            ..later.clone()
        };
        assert!(further.is_news_to(&known));
        let said = TaskStatus {
            message: "pulling".into(),
            ..later.clone()
        };
        assert!(said.is_news_to(&known));
        let unready = TaskStatus {
            unready: true,
            ..later
        };
        assert!(unready.is_news_to(&known));
    }
}
