//! The specs of services and of their tasks.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Autoscale, Companion, ContainerSpec, Dependency, DependencyCondition, EndpointSpec, Labels, LogDriver,
    Mount, NetworkAttachment, OnDisconnect, Placement, PortSpec, Protocol, PublishMode, Rebalance, Resources,
    RestartPolicy, Schedule, SocketPort, UpdateConfig, UpdateOrder,
};

/// Label of a job that runs one command beside a service of its stack. The value is the name of that service.
pub const ONE_OFF_LABEL: &str = "rswarm.one-off";
/// Label of such a job that the cluster removes after its end.
pub const ONE_OFF_REMOVE_LABEL: &str = "rswarm.one-off.remove";
/// Label of a service that lists, with commas, the places on which it may start without its data. A refusal names the place.
pub const START_EMPTY_LABEL: &str = "rswarm.start-empty";

/// A service as the user wants it.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct ServiceSpec {
    /// Name of the service, which is unique in the cluster; see [`super::check_name`].
    #[spec(visible)]
    pub name: String,
    /// Labels of the service. Its containers have labels of their own.
    #[spec(visible, name = "deploy.labels", merge = map)]
    pub labels: Labels,
    /// The spec of each task of the service.
    #[spec(visible, name = "", merge = by_field)]
    pub task: TaskSpec,
    /// Number of tasks, and whether the service is a job.
    #[spec(visible, diff = replicas)]
    pub mode: ServiceMode,
    /// How an update replaces the tasks of the service.
    #[spec(visible, name = "update_config", merge = by_field)]
    pub update: UpdateConfig,
    /// How a rollback replaces the tasks of the service.
    #[spec(visible, name = "rollback_config", merge = by_field)]
    pub rollback: UpdateConfig,
    /// How clients reach the service: by its name and its published ports.
    #[spec(visible, name = "", merge = by_field)]
    pub endpoint: EndpointSpec,
    /// The TCP ports of the key `expose`, for which updates without a health check wait. A change restarts no task.
    #[spec(visible, name = "expose")]
    pub exposed_ports: Vec<u16>,
    /// The schedule of a job; absent: the job runs once when it is created, and again when its task spec changes.
    #[spec(visible)]
    pub schedule: Option<Schedule>,
    /// The autoscale rule of the service; absent: the number of replicas is fixed.
    #[spec(visible)]
    pub autoscale: Option<Autoscale>,
    /// Events after which the cluster spreads the tasks of the service again. This setting is not part of the task
    /// spec, so a change restarts no task.
    #[spec(own_conversion)]
    pub rebalance: Rebalance,
    /// The host names and paths under which every node serves the service. A change restarts no task.
    #[spec(visible, merge = routes)]
    pub routes: Vec<super::Route>,
    /// Logins that the routes of all services can use, by names that are unique in the cluster. A change restarts no task.
    #[spec(visible)]
    pub logins: BTreeMap<String, super::RouteAuth>,
    /// Names of the services whose tasks may connect to this one; absent: all members of its networks. Routes and
    /// published ports stay open. A change restarts no task.
    #[spec(visible, diff = allowed)]
    pub allow_from: Option<Vec<String>>,
    /// Further names of the service inside its stack, and the ports of its virtual address. A change restarts no task.
    #[spec(own_conversion, name = "")]
    pub discovery: super::Discovery,
    /// In which order and in what numbers the slots start and change. A change restarts no task.
    #[spec(own_conversion, name = "")]
    pub slots: super::SlotRules,
    /// Whether a user under the policy of the stack has written the spec. Only the leader sets this. A change restarts no task.
    #[spec(visible, name = "under_policy")]
    pub is_confined: bool,
    /// Whether a forced update resolves the name of the image again: a client of Docker has sent the name without a digest, or the
    /// file has the pull policy `always`.
    #[spec(visible)]
    pub renews_image: bool,
    /// The names of the companions with the pull policy `always`. A forced update resolves the names of their images again.
    #[spec(visible)]
    pub renewed_companions: Vec<String>,
    /// What a client of Docker has left out of its request.
    #[spec(own_conversion)]
    pub unsent: UnsentParts,
}

/// The optional parts of Docker's JSON that a request did not have, one bit for each. Docker's API does not show their defaults.
/// The highest bits note forms that it gives back as they were sent.
/// They have no other effect, so all values are equal: they never make a spec a changed one.
#[derive(Debug, Clone, Copy, Eq, Default)]
pub struct UnsentParts(pub u32);

impl PartialEq for UnsentParts {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl ServiceSpec {
    /// The ports on which tasks are expected to listen: the [target ports](Self::target_ports), and those of `expose`.
    pub fn watched_ports(&self) -> BTreeSet<SocketPort> {
        let mut ports = self.target_ports();
        ports.extend(self.exposed_ports.iter().copied().map(SocketPort::tcp));
        ports
    }

    /// The watched ports of the tasks to which published ports and the ports of names lead.
    pub fn target_ports(&self) -> BTreeSet<SocketPort> {
        let published = self
            .endpoint
            .ports
            .iter()
            .map(|port| (port.protocol, port.target));
        let named = self.discovery.names.iter().flat_map(|name| &name.ports);
        SocketPort::watched(published.chain(named.map(|port| (port.protocol, port.target))))
    }

    /// Whether a slot must never have two live tasks, so that a task must end before its replacement starts. This is so
    /// if the disconnect rule of the task is `StopAfter`, unless the service allows two tasks with the update order
    /// start-first.
    pub fn is_exclusive(&self, task: &TaskSpec) -> bool {
        matches!(task.on_disconnect, OnDisconnect::StopAfter(_))
            && self.update.order == UpdateOrder::StopFirst
    }

    /// Whether clients from outside would notice a gap: the service has a route, or is one of Swarm with a TCP port on all nodes.
    pub fn is_site(&self) -> bool {
        let is_on_all_nodes =
            |port: &PortSpec| port.mode == PublishMode::Ingress && port.protocol == Protocol::Tcp;
        self.has_routes()
            || (!self.task.rules().expects_one_host && self.endpoint.ports.iter().any(is_on_all_nodes))
    }

    /// The settings of rollbacks. They have the order of updates, unless the user wrote one for them.
    pub fn rollback_config(&self) -> UpdateConfig {
        let mut config = self.rollback.clone();
        if config.order == UpdateOrder::StopFirst && !config.is_stop_first_explicit {
            config.order = self.update.order;
        }
        config
    }

    /// Whether new tasks may crash until the deadline of `config`. That needs a deadline, and restarts without a limit.
    pub fn is_patient(&self, config: &UpdateConfig) -> bool {
        let restart = &self.task.restart;
        self.slots.patient
            && !config.progress_deadline.is_zero()
            && restart.condition != super::RestartCondition::None
            && restart.max_attempts == 0
    }

    /// Whether this service waits for the completion of the service `name`.
    pub fn awaits(&self, name: &str) -> bool {
        let mut needs = self.task.depends_on.iter();
        needs.any(|on| on.service == name && on.condition == DependencyCondition::Completed)
    }

    /// Whether a start or an update would repeat work: the service has no schedule, and it is a job, has completed, or one of the
    /// `others` awaits it.
    pub fn runs_once<'a>(&self, has_completed: bool, mut others: impl Iterator<Item = &'a Self>) -> bool {
        self.schedule.is_none()
            && (self.mode.is_job() || has_completed || others.any(|other| other.awaits(&self.name)))
    }

    /// Whether the schedule of this job begins no run, because it is suspended or the job has no replicas.
    pub fn is_resting(&self) -> bool {
        self.is_suspended() || self.is_scheduled_without_replicas()
    }

    /// Whether this job has a schedule but no slots. A run would count as completed without any work.
    pub fn is_scheduled_without_replicas(&self) -> bool {
        self.schedule.is_some() && matches!(self.mode, ServiceMode::ReplicatedJob { completions: 0, .. })
    }

    /// Whether a label suspends the schedule of this job.
    pub fn is_suspended(&self) -> bool {
        self.schedule.is_some()
            && self
                .labels
                .get(super::SUSPENDED_LABEL)
                .is_some_and(|value| value == "true")
    }

    /// The service beside which this job runs one command. Such a job belongs to its stack, but not to the stack's files or history.
    pub fn one_off_of(&self) -> Option<&str> {
        let runs_once = self.mode.is_job() && self.schedule.is_none();
        runs_once
            .then(|| self.labels.get(ONE_OFF_LABEL))?
            .map(String::as_str)
    }

    /// Whether the cluster removes this job after its end.
    pub fn is_removed_at_end(&self) -> bool {
        self.one_off_of().is_some() && self.labels.contains_key(ONE_OFF_REMOVE_LABEL)
    }

    /// Whether a task that leaves its node must end before its replacement starts on another node. Two tasks could
    /// otherwise write to the same files.
    pub fn leaves_first(&self, task: &TaskSpec) -> bool {
        self.is_exclusive(task)
            || self.slots.is_ordered()
            || self.update.is_stop_first_explicit
            || task.mounts().any(Mount::is_shared_and_writable)
    }
}

/// How many tasks a service has, and whether they should end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServiceMode {
    /// A fixed number of tasks, each in a slot with a number from 1.
    Replicated {
        /// Wanted number of tasks, at most [`REPLICAS_MAX`].
        replicas: u32,
    },
    /// One task on every suitable node.
    Global,
    /// A job with a fixed number of slots, numbered from 1. Each slot runs one task after another until a task
    /// completes.
    ReplicatedJob {
        /// Number of slots that should complete, at most [`REPLICAS_MAX`].
        completions: u32,
        /// Maximum number of slots that run at the same time; 0: all.
        max_concurrent: u32,
    },
    /// A job with one slot on every suitable node. Each slot runs one task after another until a task completes.
    GlobalJob,
}

impl ServiceMode {
    /// Whether the service is a job, so that its tasks should end.
    pub const fn is_job(&self) -> bool {
        matches!(self, Self::ReplicatedJob { .. } | Self::GlobalJob)
    }

    /// Whether the service has one slot for each node.
    pub const fn is_global(&self) -> bool {
        matches!(self, Self::Global | Self::GlobalJob)
    }

    /// The number of replicas; `None` for global services and jobs.
    pub const fn replicas(&self) -> Option<u32> {
        match *self {
            Self::Replicated { replicas } => Some(replicas),
            Self::Global | Self::ReplicatedJob { .. } | Self::GlobalJob => None,
        }
    }

    /// Name of the mode in flags and filters.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Replicated { .. } => "replicated",
            Self::Global => "global",
            Self::ReplicatedJob { .. } => "replicated-job",
            Self::GlobalJob => "global-job",
        }
    }

    /// For a replicated job: the maximum number of parallel tasks.
    pub fn concurrent(&self) -> Option<u32> {
        match *self {
            Self::ReplicatedJob {
                completions,
                max_concurrent,
            } => Some(if max_concurrent == 0 {
                completions
            } else {
                max_concurrent
            }),
            Self::Replicated { .. } | Self::Global | Self::GlobalJob => None,
        }
    }
}

/// Maximum number of replicas of one service. The planner reads all tasks of a service for each of its changes.
pub const REPLICAS_MAX: u32 = 10_000;

impl Default for ServiceMode {
    fn default() -> Self {
        Self::Replicated { replicas: 1 }
    }
}

/// The network name with which a service uses the network of its nodes, as in Docker. No network object has this name.
pub const HOST_NETWORK: &str = "host";

/// The network name with which a service has only the loopback interface. No network object has this name.
pub const NO_NETWORK: &str = "none";

/// The spec of each task of a service: its containers, its placement, and what happens after it ends.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct TaskSpec {
    /// The first container of the task. Rules read [`TaskSpec::containers`].
    #[spec(visible, name = "", merge = by_field)]
    pub container: ContainerSpec,
    /// Limits and reservations of the first container. Only this container can reserve generic resources.
    #[spec(visible, merge = by_field)]
    pub resources: Resources,
    /// Name of the first container; empty: [`MAIN_CONTAINER`](super::MAIN_CONTAINER).
    #[spec(visible, name = "main_container")]
    pub container_name: String,
    /// Further containers, at most [`COMPANIONS_MAX`](super::COMPANIONS_MAX).
    #[spec(visible, merge = companions)]
    pub companions: Vec<Companion>,
    /// Whether the containers of the task see each other's processes.
    #[spec(visible)]
    pub share_processes: bool,
    /// Whether the containers of the task share a user namespace, whose root is no root of the node: `userns_mode: auto`.
    #[spec(visible, name = "user_namespace")]
    pub own_users: bool,
    /// Whether and when a new task replaces an ended one.
    #[spec(visible, name = "restart_policy", merge = by_field)]
    pub restart: RestartPolicy,
    /// The rules by which the scheduler chooses the node of the task.
    #[spec(visible, merge = by_field)]
    pub placement: Placement,
    /// Networks of the task. Its default route leads through the first one.
    #[spec(visible, merge = attachments)]
    pub networks: Vec<NetworkAttachment>,
    /// Whether the task uses the network of its node. Such a task is in no other network.
    #[spec(visible)]
    pub host_network: bool,
    /// Whether the task has only the loopback interface.
    #[spec(visible)]
    pub no_network: bool,
    /// The stored form of [`TaskSpec::life`]: whether it is that of Compose. Then `service_started` holds once the process runs, and
    /// clients reach the task while no task of the service is healthy.
    #[spec(visible)]
    pub available_at_start: bool,
    /// The log driver of the container.
    #[spec(visible, name = "logging")]
    pub log: LogDriver,
    /// This number grows with each `rswarm service update --force`. The change of the spec replaces every task.
    /// The managers also raise it when a route reaches the tasks in another way.
    #[spec(visible, name = "forced_rollouts")]
    pub force_update: u64,
    /// What happens to the task when its node loses its connection to the managers.
    #[spec(visible, wire = stop_after_ns)]
    pub on_disconnect: OnDisconnect,
    /// Services on which the task depends, at most [`DEPENDENCIES_MAX`](super::DEPENDENCIES_MAX). They are part of the
    /// task spec, so that the tasks of a removed service still contain them.
    #[spec(visible, merge = dependencies)]
    pub depends_on: Vec<Dependency>,
    /// Priority of the task, 0 to [`PRIORITY_MAX`](super::PRIORITY_MAX). If no node has room for the task, tasks of
    /// lower priority are stopped.
    #[spec(visible)]
    pub priority: u32,
}

impl TaskSpec {
    /// The names [`HOST_NETWORK`] and [`NO_NETWORK`], if the task uses them.
    pub fn predefined_networks(&self) -> impl Iterator<Item = &'static str> + use<> {
        let host = self.host_network.then_some(HOST_NETWORK);
        host.into_iter().chain(self.no_network.then_some(NO_NETWORK))
    }

    /// This spec with the constraints, preferences, platforms and limit per node of `other`. As in Swarm, they say where a task runs, and
    /// not what. `None` if they are the same, and for Compose services and pods, whose tools make new containers.
    pub fn placed_like(&self, other: &Self) -> Option<Self> {
        let placement = Placement {
            constraints: other.placement.constraints.clone(),
            spread: other.placement.spread.clone(),
            max_replicas_per_node: other.placement.max_replicas_per_node,
            platforms: other.placement.platforms.clone(),
            ..self.placement.clone()
        };
        let is_of_swarm = !other.rules().keeps_files && other.container_name.is_empty();
        (is_of_swarm && placement != self.placement).then(|| Self {
            placement,
            ..self.clone()
        })
    }

    /// Whether two specs give the same containers. The standbys and backups of volumes have no effect on a container, and neither
    /// have the rules of [`Self::takes_start_rules_of`].
    pub fn runs_like(&self, other: &Self) -> bool {
        let is_protected = |spec: &Self| spec.mounts().any(super::Mount::has_protection);
        let has_other_rules = self.takes_start_rules_of(other);
        let bare = |spec: &Self| {
            let mut spec = spec.clone();
            if has_other_rules {
                spec.take_start_rules(self);
            }
            spec.containers_mut()
                .flat_map(|container| &mut container.mounts)
                .for_each(super::Mount::remove_protection);
            spec
        };
        self == other
            || ((has_other_rules || is_protected(self) || is_protected(other)) && bare(self) == bare(other))
    }
}
