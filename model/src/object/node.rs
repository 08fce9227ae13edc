//! Nodes: the settings of operators, the reports of hosts, and the state that the managers see.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::{Meta, NodeVolumes};
use crate::spec::{GenericResources, Labels, OnDisconnect, Platform, Protocol, UpdateOrder};
use crate::{Bytes, Level, NanoCpus, NodeId, Timestamp};

/// A host of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// Id of the node.
    pub id: NodeId,
    /// Version of the node object, and the times of its creation and last change.
    pub meta: Meta,
    /// The settings that operators chose for the node.
    pub spec: NodeSpec,
    /// The description that the host reports about itself.
    pub description: NodeDescription,
    /// The state of the node, as the managers see it.
    pub status: NodeStatus,
    /// The fingerprints of the node's key and certificate, and its Raft id.
    pub identity: NodeIdentity,
}

/// The data by which other nodes recognise a node: fingerprints of its key and certificate, and its Raft id.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeIdentity {
    /// SHA-256 of the node's public key, in hex.
    pub key: String,
    /// SHA-256 that identifies the certificate authority which signed the node's newest certificate, in hex.
    pub issuer: String,
    /// Time when the node's newest certificate expires.
    pub expires_at: Timestamp,
    /// Id of the node as a member of the Raft log; absent: the node is not a member yet. An id is never used twice.
    pub raft_id: Option<u64>,
}

/// The settings that operators chose for a node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeSpec {
    /// Labels of the node, for placement.
    pub labels: Labels,
    /// Whether the node takes tasks.
    pub availability: Availability,
    /// Whether the node is a manager or a worker.
    pub role: NodeRole,
    /// How tasks leave the node while it is drained; absent: all tasks stop at once.
    pub drain: Option<Drain>,
}

/// How tasks leave a drained node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Drain {
    /// Whether a task that serves clients stops before or after its replacement runs on another node.
    pub order: UpdateOrder,
    /// Time after which the remaining tasks of the node stop at once: [`Drain::DEADLINE_MIN`] to
    /// [`Drain::DEADLINE_MAX`]. Absent: each task stays until its replacement runs on another node.
    pub deadline: Option<Duration>,
    /// Time when the deadline ends, by the clock of the log. The manager sets it when it accepts the drain.
    pub deadline_at: Option<Timestamp>,
}

impl Drain {
    /// Shortest value of [`Drain::deadline`].
    pub const DEADLINE_MIN: Duration = Duration::from_secs(1);
    /// Longest value of [`Drain::deadline`]: a week.
    pub const DEADLINE_MAX: Duration = Duration::from_secs(7 * 86_400);
}

/// Whether a node takes tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Availability {
    /// The node takes tasks.
    #[default]
    Active,
    /// The node keeps its tasks and takes no new ones.
    Pause,
    /// The node takes no new tasks, and its tasks move to other nodes.
    Drain,
}

/// The role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NodeRole {
    /// The node runs tasks.
    #[default]
    Worker,
    /// The node runs tasks and stores the replicated state.
    Manager,
}

/// The description that a host reports about itself.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeDescription {
    /// Host name of the node.
    pub hostname: String,
    /// Operating system and processor architecture of the host.
    pub platform: Platform,
    /// CPUs of the host.
    pub cpus: NanoCpus,
    /// Memory of the host.
    pub memory: Bytes,
    /// Version of rswarm on the host.
    pub engine_version: String,
    /// Labels that the host itself reports, for constraints on `engine.labels.NAME`.
    pub engine_labels: Labels,
    /// Address at which other nodes reach the host, as `IP:port`; empty: the host has reported none yet.
    pub address: String,
    /// Highest level (format version) that the rswarm build on the host knows.
    pub level: Level,
    /// Public key of the host for encrypted networks; absent: the host cannot use them.
    pub tunnel_key: Option<TunnelKey>,
    /// Whether the kernel of the host answers probes that other nodes send over the data plane.
    pub answers: bool,
    /// Resources of the host besides CPU and memory, such as GPUs.
    pub generic: GenericResources,
    /// Ports on which programs of the host listen, without containers: at most [`PORTS_IN_USE_MAX`].
    pub ports_in_use: BTreeSet<PortInUse>,
    /// Whether the disk of the host with images and containers is nearly full, or takes no writes.
    pub disk_is_short: bool,
    /// Whether the host has failed the trial of a [user namespace](crate::spec::TaskSpec::own_users).
    pub cannot_map_users: bool,
    /// Whether the daemon has a command that reboots its host.
    pub can_reboot: bool,
    /// The ID that the kernel has given to the present boot of the host; empty: unknown.
    pub boot_id: String,
    /// The named volumes that the node has, other than those whose home the node is known to be. At most
    /// [`NODE_VOLUMES_MAX`](crate::spec::NODE_VOLUMES_MAX).
    pub volumes: NodeVolumes,
    /// Size of the file system with the volumes, of which they can reserve parts; zero: unknown.
    pub volume_disk: Bytes,
    /// Addresses and ports at which the proxy of the host listens while it serves routes; empty: the default ones.
    pub ingress_addresses: Vec<std::net::SocketAddr>,
    /// The IPv4 networks to which the host has routes, without default routes.
    pub routes: BTreeSet<ipnet::IpNet>,
    /// The network shares of the host, by their mount points. Another file system inside a share has an empty name.
    pub shares: BTreeMap<String, String>,
}

impl NodeDescription {
    /// Maximum number of [`NodeDescription::ingress_addresses`] that managers keep.
    pub const INGRESS_ADDRESSES_MAX: usize = 64;
    /// Maximum number of [`NodeDescription::routes`].
    pub const ROUTES_MAX: usize = 64;

    /// The addresses and ports that the proxy of the host needs.
    pub fn proxy_addresses(&self) -> Vec<std::net::SocketAddr> {
        if self.ingress_addresses.is_empty() {
            return crate::spec::ROUTE_PORTS.map(|port| ([0; 4], port).into()).into();
        }
        self.ingress_addresses.clone()
    }

    /// The address at which other nodes reach the host; `None` if the host has reported none yet.
    pub fn at(&self) -> Option<SocketAddr> {
        self.address.parse().ok()
    }
}

/// Maximum number of ports in [`NodeDescription::ports_in_use`]. If programs of the host use more ports, only the first
/// ones by protocol and number are reported.
pub const PORTS_IN_USE_MAX: usize = 256;

/// A port on which a program of a host listens.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PortInUse {
    /// Protocol of the port.
    pub protocol: Protocol,
    /// Number of the port.
    pub port: u16,
    /// The only address on which the program listens; absent: all addresses of the host.
    pub address: Option<IpAddr>,
    /// Name of the program; empty: not known, for example because the kernel itself listens.
    pub program: String,
}

/// The public key of a host for encrypted networks (WireGuard: Curve25519).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TunnelKey(pub [u8; 32]);

/// The state of a node, as the managers see it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeStatus {
    /// Whether the heartbeats of the node arrive.
    pub state: NodeState,
    /// The reason for `state`, in words.
    pub message: String,
    /// For a node that is disconnected or down: the time for which it was certainly silent, by the monotonic clocks of the
    /// leaders; otherwise zero. The leader updates this value when it exceeds the waiting time of one of the node's tasks.
    pub silent: Duration,
    /// For a node that is disconnected or down: whether its host has answered ever since the last heartbeat, so that its
    /// containers probably still run.
    pub host_answers: bool,
    /// Time by which the leader has extended the leases of the node's tasks, because its daemon stopped in order.
    pub lease_extension: Duration,
    /// For a node that has ended all containers in a shutdown: the time from which a copy of its volumes has all writes.
    pub shut_down_at: Option<crate::Timestamp>,
    /// For a ready node: the nodes that have no connection to it over the data plane; empty: all connections work.
    pub unreached: Vec<NodeId>,
    /// The measured load of the node's tasks. The leader updates it only after a large change.
    pub used: NodeUse,
    /// When the node joined, returned from `Down` or was activated; absent once the leader has spread replicas for that. The managers set
    /// it when they apply the change.
    pub arrived_at: Option<crate::Timestamp>,
}

/// The measured load of a node, in thousandths of its CPUs and memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NodeUse {
    /// Used share of the node's CPUs, in thousandths.
    pub cpu: u16,
    /// Used share of the node's memory, in thousandths.
    pub memory: u16,
}

impl NodeUse {
    /// Limits both shares to 1000. They can exceed it because their parts are measured at slightly different times.
    #[must_use]
    pub fn within_bounds(self) -> Self {
        Self {
            cpu: self.cpu.min(1_000),
            memory: self.memory.min(1_000),
        }
    }
}

impl NodeStatus {
    /// The status of a node whose heartbeats arrive.
    pub fn ready() -> Self {
        Self {
            state: NodeState::Ready,
            ..Self::default()
        }
    }

    /// Whether the heartbeats of the node have ceased. It must register again.
    pub fn is_silent(&self) -> bool {
        matches!(self.state, NodeState::Disconnected | NodeState::Down)
    }

    /// Whether calls to the daemon of the node are pointless. A daemon that has only just stopped is usually back at once.
    pub fn is_away(&self) -> bool {
        self.state == NodeState::Down || (self.is_silent() && !self.silent.is_zero())
    }

    /// The silence after which the lease of a task with this rule has certainly ended; zero for a task without a lease.
    pub fn replace_after(&self, rule: OnDisconnect) -> Duration {
        match rule {
            OnDisconnect::Keep => Duration::ZERO,
            OnDisconnect::StopAfter(after) => {
                OnDisconnect::StopAfter(after.saturating_add(self.lease_extension)).replace_after()
            }
        }
    }

    /// Whether a task with this rule may be replaced: its lease has ended, or it has none and the node is down.
    pub fn has_lost(&self, rule: OnDisconnect) -> bool {
        match rule {
            OnDisconnect::Keep => self.state == NodeState::Down,
            OnDisconnect::StopAfter(_) => {
                self.is_silent() && (self.shut_down_at.is_some() || self.silent >= self.replace_after(rule))
            }
        }
    }
}

/// Whether the heartbeats of a node arrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NodeState {
    /// The node has joined the cluster, but no heartbeat has arrived yet.
    #[default]
    Unknown,
    /// The heartbeats of the node arrive.
    Ready,
    /// The daemon of the node has stopped or is silent, but its containers probably run. They keep their clients, and the
    /// node gets no new task.
    Disconnected,
    /// Three heartbeats of the node in a row are missing, and its host does not answer or its daemon has been away for too
    /// long.
    Down,
}

impl NodeState {
    /// Lower-case name of the state, as in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Ready => "ready",
            Self::Disconnected => "disconnected",
            Self::Down => "down",
        }
    }
}
