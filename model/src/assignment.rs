//! The assignments that managers send to one node: its tasks, and the objects that these tasks need.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use crate::object::{Config, Network, RouteHandover, Secret, Task, TunnelKey};
use crate::spec::{BalancerSettings, EndpointMode, PortSpec, Protocol, Route, SocketPort, TaskPort};
use crate::{ConfigId, NetworkId, NodeId, SecretId, ServiceId, TaskId};

/// All assignments of one node: its tasks, and the objects that these tasks need.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AssignmentSet {
    /// The tasks of the node. Ended tasks stay in this list until the managers delete them.
    pub tasks: BTreeMap<TaskId, Arc<Task>>,
    /// Networks of the node's tasks that have not ended.
    pub networks: BTreeMap<NetworkId, Arc<Network>>,
    /// Secrets that the node's tasks may read, and the registry logins for their images.
    pub secrets: BTreeMap<SecretId, Arc<Secret>>,
    /// Configs that the node's tasks may read.
    pub configs: BTreeMap<ConfigId, Arc<Config>>,
    /// Services that the node can reach: they share a network with its tasks, have a port published on all nodes, or are
    /// behind the proxy of the node.
    pub services: BTreeMap<ServiceId, Arc<ServiceEndpoints>>,
    /// Addresses of all nodes of the cluster, including this node.
    pub peers: Arc<BTreeMap<NodeId, Peer>>,
    /// Tasks of this node that should stop, but to which other nodes may still send new connections. The node waits for
    /// a limited time before it stops their processes.
    pub held: BTreeSet<TaskId>,
    /// What the proxy of the node needs besides [`AssignmentSet::services`]; absent: the node serves no routes, even if its
    /// services have some. It contains keys, and must stay in memory.
    pub ingress: Option<Arc<IngressAssignment>>,
}

/// The settings and keys with which a node serves routes. They are equal for all nodes that do so.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IngressAssignment {
    /// The floating address; absent: the cluster has none.
    pub floating: Option<Arc<FloatingAssignment>>,
    /// Subnets of load balancers whose `X-Forwarded-*` headers are believed.
    pub trusted_proxies: Vec<IpNet>,
    /// The host name of the port for users, which no route gets; empty: that port is closed.
    pub api_host: String,
    /// What else a load balancer needs.
    pub balancer: BalancerAssignment,
    /// The secrets that routes name for their certificates and their users, by these names.
    pub secrets: BTreeMap<String, Arc<Secret>>,
    /// The certificates of the routes with `tls: auto`, by the host of the route.
    pub certificates: BTreeMap<String, Arc<ServedCertificate>>,
}

/// The settings for a load balancer, and the facts that its health checks learn.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BalancerAssignment {
    /// The settings of the cluster.
    pub settings: BalancerSettings,
    /// The drained nodes; empty without a health path.
    pub drained: BTreeSet<NodeId>,
    /// Whether secrets or certificates were left out, as in the file of an agent; false without a health path.
    pub lacks_keys: bool,
}

/// The floating address, and the nodes that elect its holder. The `Debug` output does not contain the key.
#[derive(Clone, PartialEq, Eq)]
pub struct FloatingAssignment {
    /// The address, with the prefix that the operator gave.
    pub address: IpNet,
    /// The name of the driver; empty: there is none.
    pub driver: String,
    /// The index of a log entry after which all other fields had these values.
    pub version: u64,
    /// The key with which the candidates sign their messages.
    pub key: Vec<u8>,
    /// The nodes that may hold the address.
    pub candidates: Vec<FloatingCandidate>,
    /// The new setting that the candidates must try.
    pub trial: Option<crate::spec::FloatingTrial>,
}

impl std::fmt::Debug for FloatingAssignment {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (out.debug_struct("FloatingAssignment"))
            .field("address", &self.address)
            .field("version", &self.version)
            .field("candidates", &self.candidates)
            .finish_non_exhaustive()
    }
}

/// A node that may hold the floating address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FloatingCandidate {
    /// Id of the node.
    pub node: NodeId,
    /// Host name of the node.
    pub hostname: String,
    /// Address of the node, as `IP:port`.
    pub address: String,
    /// Whether its daemon has been silent for so long that its routes may be old.
    pub is_away: bool,
}

/// A certificate that the cluster has got for a host. The `Debug` output does not contain the key.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct ServedCertificate {
    /// The certificate and its issuers, as PEM; empty: there is none yet.
    pub chain: String,
    /// The private key, as PEM; empty: there is none yet.
    pub key: String,
    /// The challenge of an authority that the node must answer for the host.
    pub challenge: Option<Challenge>,
}

impl std::fmt::Debug for ServedCertificate {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (out.debug_struct("ServedCertificate"))
            .field("chain", &self.chain)
            .field("challenge", &self.challenge)
            .finish_non_exhaustive()
    }
}

/// A challenge of ACME (RFC 8555), by which the cluster proves that it controls a host.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Challenge {
    /// How the authority asks.
    pub kind: ChallengeKind,
    /// The token that the authority has chosen.
    pub token: String,
    /// The answer that the authority expects.
    pub key_authorization: String,
}

/// The challenges that a proxy answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ChallengeKind {
    /// HTTP-01: a request at port 80.
    #[default]
    Http,
    /// TLS-ALPN-01: a handshake at port 443.
    TlsAlpn,
}

/// The parts of an [`IngressAssignment`] that a node must forget.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IngressRemoval {
    /// Whether the node stops serving routes.
    pub all: bool,
    /// Names of secrets.
    pub secrets: Vec<String>,
    /// Hosts of certificates.
    pub certificates: Vec<String>,
}

/// Who may reach a service, and how its tasks share the clients.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceAccess {
    /// All routes of the service, also those of its labels.
    pub routes: Vec<Route>,
    /// The services whose tasks may connect; absent: all members of its networks.
    pub allow_from: Option<Vec<ServiceId>>,
    /// Whether the service has no tasks until a request wakes it.
    pub is_asleep: bool,
    /// Whether a user has stopped the service, so that no request waits for a task.
    pub is_stopped: bool,
    /// Share of the clients that the canaries get together, in per cent; absent: no canary runs, or each task gets the same.
    pub canary_weight: Option<u32>,
    /// The tasks that are canaries of a rollout.
    pub canaries: BTreeSet<TaskId>,
    /// For each task, its port for the routes that have none: the only TCP port that its image exposes.
    pub exposed_ports: BTreeMap<TaskId, u16>,
    /// During a rollout: for each task, its real port where that differs from the port of a pool, which may be a placeholder.
    pub moved_ports: BTreeMap<TaskId, BTreeMap<TaskPort, TaskPort>>,
    /// The ports at which forward logins ask the service. Nodes probe them too.
    pub login_ports: BTreeSet<TaskPort>,
    /// Whether a new task waits for one of the [`ServiceAccess::login_ports`].
    pub awaits_login_port: bool,
    /// The certificates of the authorities for present and earlier ports, as PEM, by [`crate::spec::TaskTls::authority`]. Keys are left out.
    pub authorities: BTreeMap<String, String>,
    /// The present content alone, where [`ServiceAccess::authorities`] has earlier content too. The new tasks of a rollout must fit it.
    pub new_authorities: BTreeMap<String, String>,
    /// For each task, the ports of routes whose clients it must not get, because its revision has no such port.
    pub unfit_ports: BTreeMap<TaskId, BTreeSet<TaskPort>>,
    /// The ports of the tasks that are published, exposed or routed.
    pub declared_ports: BTreeSet<SocketPort>,
    /// For each running task without a check, the declared ports on which it has not listened. Most tasks have no entry.
    pub closed_ports: BTreeMap<TaskId, BTreeSet<SocketPort>>,
    /// The open ports of healthy tasks that only wait for another port. A route without a ready task may use them.
    pub open_ports: BTreeMap<TaskId, BTreeSet<TaskPort>>,
    /// How nodes check the ports of the routes; absent: they do not.
    pub port_check: Option<PortCheck>,
    /// The routes whose requests still go to another service, or through a route of an earlier kind.
    pub handovers: Vec<RouteHandover>,
    /// Whether a new task may be waiting for the end of an old one.
    pub has_waiting_successor: bool,
    /// Whether the route of another service needs this one, as a forward login, an error page and a handover do.
    pub serves_other_routes: bool,
    /// Whether the policy of the stack shares only some paths of one of the hosts of the routes.
    pub is_guest: bool,
    /// The metadata services that the policy of the stack opens to the tasks.
    pub metadata_addresses: Vec<IpAddr>,
    /// Whether the policy of the stack keeps the reserved memory of the tasks from protecting them against others.
    pub lacks_precedence: bool,
    /// The names of the service inside its stack, and the ports of its virtual address.
    pub discovery: crate::spec::Discovery,
    /// The names that Compose gives to the containers, without their numbers, such as `shop-db`.
    pub container_stems: Vec<String>,
    /// The paths from which one node renews the copied files of its tasks.
    pub copy_renewal: Option<Arc<crate::object::CopyRenewal>>,
    /// Virtual addresses of the names with `own_address`.
    pub name_vips: Vec<crate::object::NameVip>,
    /// The tasks that must not start yet, in ascending order; empty unless a name leads to all other tasks.
    pub prepared: Vec<TaskId>,
}

/// The ports of routes at which a new task must accept connections before it is ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortCheck {
    /// The ports that a task of the present spec needs.
    pub needed: NeededPorts,
    /// Tasks of earlier revisions need one port at most, because they may not know a new route.
    pub first_revision: u64,
}

/// How many ports of its routes a task needs, from the fewest to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NeededPorts {
    /// The node only reports the ports.
    Nothing,
    /// Any port is enough.
    One,
    /// The task needs all ports.
    All,
}

impl ServiceAccess {
    /// Whether the proxies of the nodes connect to the tasks of the service.
    pub fn is_behind_proxy(&self) -> bool {
        !self.routes.is_empty() || self.serves_other_routes
    }
}

/// The information that other nodes need to exchange packets with a node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Peer {
    /// Address of the node, as `IP:port`.
    pub address: String,
    /// Public key of the node for encrypted networks; absent: the node cannot use them.
    pub key: Option<TunnelKey>,
    /// Whether the kernel of the node answers probes that other nodes send over the data plane.
    pub answers: bool,
    /// UDP port at which the node receives the packets of plain networks; absent: the default one. All nodes have the same.
    pub data_path_port: Option<u16>,
}

/// The information that nodes need to connect to a service: its names, virtual addresses, ports and tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceEndpoints {
    /// Id of the service.
    pub id: ServiceId,
    /// Name of the service.
    pub name: String,
    /// Name of the stack to which the service belongs; empty: the service belongs to no stack.
    pub stack: String,
    /// Whether the service has exactly one replica. It has two tasks only for a moment, while one replaces the other.
    pub is_single: bool,
    /// Whether the name of the service resolves to a virtual address or to the addresses of its tasks.
    pub mode: EndpointMode,
    /// The networks of the service, with its additional names and virtual addresses in each of them.
    pub networks: Vec<ServiceNetwork>,
    /// Ports of the service that are published on all nodes.
    pub ports: Vec<PortSpec>,
    /// Tasks of the service that accept connections: they run, are healthy and ready, and should continue to run.
    pub backends: Vec<Backend>,
    /// Other tasks of the service that are on nodes and have not ended. They accept no connections, but may open
    /// connections.
    pub others: Vec<Backend>,
    /// Encrypted networks in which the service has tasks.
    pub encrypted: Vec<NetworkId>,
    /// Whether the service was removed and still has tasks. They are stopping, or run on for other removed services.
    pub gone: bool,
    /// Routes, network policy and canaries of the service.
    pub access: ServiceAccess,
}

impl ServiceEndpoints {
    /// All tasks of the service that are on nodes.
    pub fn tasks(&self) -> impl Iterator<Item = &Backend> {
        self.backends.iter().chain(&self.others)
    }
}

/// The names and virtual addresses of a service in one network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceNetwork {
    /// Id of the network.
    pub network: NetworkId,
    /// Additional names of the service in this network.
    pub aliases: Vec<String>,
    /// Virtual addresses of the service in this network, IPv4 first. There are none if the endpoint mode is `dnsrr`.
    pub vips: Vec<IpAddr>,
}

/// A task of a service, with its network addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backend {
    /// Id of the task.
    pub task: TaskId,
    /// Node of the task; absent if a manager of an earlier version sent this message.
    pub node: Option<NodeId>,
    /// Name of the task, such as `web.1`.
    pub name: String,
    /// Host name of the task's container; empty: the first 12 digits of the container's ID.
    pub hostname: String,
    /// Address of the task in each network; IPv4 comes before IPv6.
    pub addresses: Vec<(NetworkId, IpAddr)>,
    /// Published ports whose connections this task expects on a different container port than
    /// [`ServiceEndpoints::ports`] says, because the task still has an earlier spec.
    pub earlier: Vec<EarlierPort>,
    /// Whether the task is not healthy yet, but its networks may reach it while the service has no healthy task.
    pub is_early: bool,
}

/// A published port, and the container port on which a task with an earlier spec expects its connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EarlierPort {
    /// Whether `published` is a port of the virtual address, and not of the nodes.
    pub is_virtual: bool,
    /// Protocol of the port: TCP or UDP.
    pub protocol: Protocol,
    /// Port that is published on the nodes.
    pub published: u16,
    /// The only address of the nodes at which the port is published; absent: any.
    pub address: Option<IpAddr>,
    /// Port on which the task listens.
    pub target: u16,
}

/// The difference between an old and a new [`AssignmentSet`] of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AssignmentDiff {
    /// Objects that are new or have changed.
    pub update: AssignmentSet,
    /// Tasks that are not assigned to the node any more. The node can forget them.
    pub remove_tasks: Vec<TaskId>,
    /// Networks that the tasks of the node do not need any more.
    pub remove_networks: Vec<NetworkId>,
    /// Secrets that the tasks of the node do not need any more. The node must forget them.
    pub remove_secrets: Vec<SecretId>,
    /// Configs that the tasks of the node do not need any more.
    pub remove_configs: Vec<ConfigId>,
    /// Services that the tasks of the node cannot reach any more.
    pub remove_services: Vec<ServiceId>,
    /// Nodes whose addresses this node does not need any more.
    pub remove_peers: Vec<NodeId>,
    /// Tasks that were in [`AssignmentSet::held`] and may stop now.
    pub release: Vec<TaskId>,
    /// What the proxy does not need any more. `update.ingress` has only the changed entries, and is absent if nothing changed.
    pub remove_ingress: IngressRemoval,
}

impl AssignmentDiff {
    /// Whether the old and the new set are equal.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
