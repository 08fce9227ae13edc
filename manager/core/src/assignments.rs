//! Computes the assignments of a node: its tasks, and only those other objects that these tasks need.

mod audiences;
mod authorities;
mod closed_ports;
mod ingress;
mod task_ports;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::assignment::{
    AssignmentDiff, AssignmentSet, Backend, EarlierPort, Peer, ServiceAccess, ServiceEndpoints,
    ServiceNetwork,
};
use model::object::{AccessEntry, Key, Listening, Node, NodeState, Object, Secret, Service, Task};
use model::spec::{
    ContainerSpec, EndpointMode, ImageRef, NameMode, PortSpec, PublishMode, STACK_LABEL, ServiceMode,
    SocketPort, TaskPort,
};
use model::task_state::{DesiredState, TaskState};
use model::{NetworkId, NodeId, ServiceId, Timestamp, template};

pub use audiences::Audiences;
pub use audiences::senders;
pub use ingress::{IngressDiffs, Routing};

use crate::network::floating;
use crate::network::routes::serves_routes;
use crate::orchestrate::{RouteTakers, stop_order};
use crate::policy::{lacks_precedence, metadata_addresses};
use crate::state::{API_ID, Kind, State};
use crate::txn::Changes;

/// Time by which each node of the cluster increases the result of [`views_age`].
const VIEWS_AGE_PER_NODE: Duration = Duration::from_millis(2);
/// Silence of a node after which its tasks get new clients only if their service has no other task. A restart of a daemon takes less.
const UNWATCHED_AFTER: Duration = Duration::from_secs(20);
/// Longest result of [`views_age`], for a cluster of any size.
const VIEWS_AGE_MAX: Duration = Duration::from_secs(2);

/// Maximum age of the endpoint information about services that nodes get. It is almost zero in a small cluster, and one
/// second with 500 nodes. A higher age saves work for the manager.
pub fn views_age(nodes: usize) -> Duration {
    let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
    VIEWS_AGE_PER_NODE.saturating_mul(nodes).min(VIEWS_AGE_MAX)
}

/// Plans the rounds in which all nodes get new endpoint information about services ([`Views`]). Every node learns of
/// the last change, and many changes in a short time share one round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Rounds {
    changed: Timestamp,
    due: Option<Timestamp>,
}

impl Rounds {
    /// Records a change that may affect the endpoint information of all nodes.
    pub fn change(&mut self, now: Timestamp) {
        self.changed = now;
        self.due.get_or_insert(now);
    }

    /// The time when the next round must begin; `None` if no round is needed.
    pub fn due(&self) -> Option<Timestamp> {
        self.due
    }

    /// Records the end of a round. The information that the nodes got may be `age` old. If it may be older than the
    /// last change, another round follows.
    pub fn done(&mut self, now: Timestamp, age: Duration) {
        self.due = (self.changed + age > now).then_some(now + age);
    }
}

/// The endpoint information of all services, computed once for all nodes. Unchanged information stays the same object
/// in memory.
#[derive(Debug, Default)]
pub struct Views {
    /// The view of each service, with its time and the index of the last log entry that it includes.
    pub known: BTreeMap<ServiceId, (Timestamp, u64, Arc<ServiceEndpoints>)>,
    /// The last result of [`Self::common`].
    pub common: Common,
    /// Index of the last log entry that `common.peers` includes.
    peers_of: u64,
    /// Time when `common.leaving` was computed, and the index of the last log entry that it includes.
    leaving_of: (Timestamp, u64),
    /// Removed services that still have tasks.
    pub removed: Vec<ServiceId>,
    /// Index of the last log entry that `removed`, `common.routing` and `common.audiences` include.
    routing_of: u64,
}

/// The part of the assignments that is equal for all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Common {
    /// The addresses of the nodes.
    pub peers: Arc<BTreeMap<NodeId, Peer>>,
    /// Removed services that still have tasks, with the nodes and addresses of these tasks. Clients still have
    /// connections to them.
    pub leaving: Arc<Vec<Arc<ServiceEndpoints>>>,
    /// What the nodes that serve routes get.
    pub routing: Routing,
    /// The nodes that may need each service.
    pub audiences: Audiences,
}

impl Common {
    /// Computes the part of the assignments that is equal for all nodes.
    pub fn of(state: &State) -> Self {
        let routing = Routing::default().renewed(state);
        let leaving = state
            .removed_services()
            .into_iter()
            .filter_map(|id| leaving(state, id, &routing));
        Self {
            peers: Arc::new(peers(state)),
            leaving: Arc::new(leaving.map(Arc::new).collect()),
            audiences: Audiences::of(state, &routing),
            routing,
        }
    }
}

fn peers(state: &State) -> BTreeMap<NodeId, Peer> {
    let host = |n: &Node| n.description.at().map(|at| at.ip());
    let is_down = |n: &Node| n.status.state == NodeState::Down;
    // If a host was installed again and has joined as a new node, its old node is left out.
    let mut up = BTreeSet::new();
    if state.nodes().any(|n| is_down(n)) {
        up.extend(state.nodes().filter(|n| !is_down(n)).filter_map(|n| host(n)));
    }
    let is_past = |n: &Node| is_down(n) && host(n).is_some_and(|host| up.contains(&host));
    let all = state.nodes().filter(|n| !is_past(n));
    all.map(|n| (n.id, peer(n, state.data_path_port()))).collect()
}

fn peer(node: &Node, data_path_port: Option<u16>) -> Peer {
    Peer {
        address: node.description.address.clone(),
        key: node.description.tunnel_key,
        answers: node.description.answers,
        data_path_port,
    }
}

/// The encrypted networks of the given tasks. The specs of the tasks contain this information even if a network was
/// removed.
fn encrypted<'a>(tasks: impl Iterator<Item = &'a Arc<Task>>) -> Vec<NetworkId> {
    let networks = tasks.flat_map(|t| &t.spec.networks).filter(|n| n.encrypted);
    let networks: BTreeSet<NetworkId> = networks.map(|n| n.network).collect();
    networks.into_iter().collect()
}

/// The endpoint information of a removed service; `None` if none of its tasks is on a node any more.
fn leaving(state: &State, id: ServiceId, routing: &Routing) -> Option<ServiceEndpoints> {
    let placed: Vec<&Arc<Task>> = state.tasks_of_service(id).filter(|t| is_placed(t)).collect();
    let mut access = ServiceAccess::default();
    if routing.handing_over.contains(&id) {
        access.serves_other_routes = true;
        access.exposed_ports = task_ports::exposed(&placed);
        authorities::add_of_takers(&mut access, state, id);
        access.has_waiting_successor = RouteTakers::of(state, id).is_some();
    }
    // Tasks that routes or other removed services still need can be found by name.
    // Time alone wakes no node, so no limit expires here: the planner then orders these tasks to stop.
    let is_needed = placed.iter().any(|t| serves(t))
        && (access.has_waiting_successor || stop_order::awaited(state, id, Timestamp(0)).is_some());
    let (needed, ending): (Vec<&Arc<Task>>, Vec<_>) = placed.iter().partition(|t| is_needed && serves(t));
    let networks = needed.first().map(|t| t.spec.networks.iter());
    let named = networks.into_iter().flatten().map(|n| ServiceNetwork {
        network: n.network,
        aliases: n.aliases.clone(),
        vips: Vec::new(),
    });
    let told = |t: &Arc<Task>| Backend {
        hostname: hostname(state, t),
        ..backend(t)
    };
    Some(ServiceEndpoints {
        id,
        encrypted: encrypted(placed.iter().copied()),
        name: placed.first()?.service_name.clone(),
        stack: String::new(),
        is_single: false,
        mode: EndpointMode::DnsRr,
        networks: named.collect(),
        ports: Vec::new(),
        backends: needed.into_iter().map(told).collect(),
        others: ending.into_iter().map(|t| backend(t)).collect(),
        gone: true,
        access,
    })
}

impl Views {
    /// Forgets the endpoint information of a service, so that the next caller of [`Views::of`] gets new information.
    pub fn renew(&mut self, service: ServiceId) {
        self.known.remove(&service);
    }

    /// The part of the assignments that is equal for all nodes. Unchanged parts stay the same objects in memory. The
    /// list of removed services is at most `age` old.
    pub fn common(&mut self, state: &State, now: Timestamp, age: Duration) -> Common {
        let known = &mut self.common;
        if self.peers_of < state.nodes_changed() {
            self.peers_of = state.nodes_changed();
            let fresh = peers(state);
            if *known.peers != fresh {
                known.peers = Arc::new(fresh);
            }
        }
        if self.routing_of < state.index() {
            let logins = known.routing.named_logins.clone();
            known.routing = known.routing.renewed(state);
            // A definition is part of the routes of other services, and must arrive together with its secret.
            if logins != known.routing.named_logins {
                self.known.clear();
            }
            if self.routing_of < state.services_changed() {
                known.audiences = Audiences::of(state, &known.routing);
            }
            self.removed = state.removed_services();
            self.routing_of = state.index();
        }
        if self.leaving_of.1 < state.index() {
            let gone = &self.removed;
            // A newly removed service is included at once, because its tasks still have clients.
            let told: BTreeSet<ServiceId> = known.leaving.iter().map(|s| s.id).collect();
            if now.since(self.leaving_of.0) >= age || !gone.iter().all(|id| told.contains(id)) {
                self.leaving_of = (now, state.index());
                let fresh: Vec<_> = gone
                    .iter()
                    .filter_map(|id| leaving(state, *id, &known.routing))
                    .collect();
                if !fresh.iter().eq(known.leaving.iter().map(|s| &**s)) {
                    known.leaving = Arc::new(fresh.into_iter().map(Arc::new).collect());
                }
            }
        }
        known.clone()
    }

    /// The endpoint information of a service, at most `age` old. `now` is a time before the state was read. A caller
    /// with an older state gets the newer information of earlier callers. Call [`Views::common`] before.
    ///
    /// Every node learns of the last change only if all nodes ask again `age` after it: see [`Rounds`].
    pub fn of(
        &mut self,
        state: &State,
        service: &Service,
        now: Timestamp,
        age: Duration,
    ) -> Arc<ServiceEndpoints> {
        let known = self.known.get(&service.id);
        // The secrets of routes are never old, so the routes that name them must not be. A route that moves must not appear twice.
        let had_routes = known.is_some_and(|(.., view)| !view.access.routes.is_empty());
        // A new task must not begin with the port check of an earlier spec, or without the stacks that it reaches.
        let had_check = known.is_some_and(|(.., view)| view.access.port_check.is_some());
        let may_be_old = |index: u64| {
            service.meta.version <= index
                || !(had_routes
                    || had_check
                    || service.spec.has_routes()
                    || service.named_copies.is_some()
                    || !service.spec.discovery.reach.is_empty())
        };
        if let Some((at, index, view)) = known
            && (*index >= view_changed(state, service) || (now.since(*at) < age && may_be_old(*index)))
        {
            return view.clone();
        }
        let mut fresh = Arc::new(endpoints_by(state, service, &self.common.routing));
        if let Some((.., old)) = known.filter(|(.., old)| **old == *fresh) {
            fresh = old.clone();
        }
        self.known.insert(service.id, (now, state.index(), fresh.clone()));
        if self.known.len() > state.service_count() {
            self.known.retain(|id, _| state.service(*id).is_some());
        }
        fresh
    }
}

/// The parent's login for the image of a child that has none. Agents look for it under the name of the child.
fn login_of_parent(state: &State, container: &ContainerSpec) -> Option<Secret> {
    let child = state.transient(container.labels.get(STACK_LABEL)?)?;
    let image = ImageRef::parse(&container.image);
    let name = image.login_secret_of(&child.name);
    let of_parent = state.named(Kind::Secret, &image.login_secret_of(child.parent.as_ref()?))?;
    let (Key::Secret(id), None) = (of_parent, state.named(Kind::Secret, &name)) else {
        return None;
    };
    let mut login = (**state.secret(id)?).clone();
    // Siblings can share a node.
    login.id.0 ^= u128::from(child.birth);
    Arc::make_mut(&mut login.spec).name = name;
    Some(login)
}

/// Computes all assignments of a node from the state.
pub fn for_node(state: &State, node: NodeId) -> AssignmentSet {
    let common = Common::of(state);
    for_node_by(state, node, &common, &mut |service| {
        Arc::new(endpoints_by(state, service, &common.routing))
    })
}

/// Computes all assignments of a node, like [`for_node`], but uses existing information: `view` returns the endpoint
/// information of a service, and `common` is the part that is equal for all nodes.
pub fn for_node_by(
    state: &State,
    node: NodeId,
    common: &Common,
    view: &mut dyn FnMut(&Service) -> Arc<ServiceEndpoints>,
) -> AssignmentSet {
    let mut set = AssignmentSet::default();
    // A login depends only on the image and the stack, so replicas share one search.
    let mut searched = BTreeSet::new();
    for task in state
        .tasks_of_node(node)
        .filter(|t| t.status.state >= TaskState::Assigned)
    {
        set.tasks.insert(task.id, task.clone());
        let unfinished = !task.status.state.is_terminal();
        if unfinished {
            for (network, _) in &task.addresses {
                if let Some(n) = state.network(*network) {
                    set.networks.insert(*network, n.clone());
                }
            }
        }
        if unfinished && task.desired.is_live() {
            for secret in task.spec.secrets() {
                if let Some(s) = state.secret(secret.id) {
                    set.secrets.insert(s.id, s.clone());
                }
            }
            for container in task.spec.containers() {
                if !searched.insert((&container.image, container.labels.get(STACK_LABEL))) {
                    continue;
                }
                if let Some(login) = login_of_parent(state, container) {
                    set.secrets.insert(login.id, Arc::new(login));
                    continue;
                }
                let mut logins = container.login_secrets();
                if let Some(Key::Secret(id)) = logins.find_map(|name| state.named(Kind::Secret, &name))
                    && let Some(s) = state.secret(id)
                {
                    set.secrets.insert(id, s.clone());
                }
            }
            for config in task.spec.configs() {
                if let Some(c) = state.config(config.id) {
                    set.configs.insert(c.id, c.clone());
                }
            }
        }
    }
    let near: BTreeSet<NetworkId> = set.networks.keys().copied().collect();
    let routing = &common.routing;
    let serves = |_: &_| state.node(node).is_some_and(|node| serves_routes(state, node));
    set.ingress = routing.ingress.clone().filter(serves);
    let own: BTreeSet<ServiceId> = set
        .tasks
        .values()
        .filter(|t| is_placed(t))
        .map(|t| t.service)
        .collect();
    let reserving = set.tasks.values().filter(|t| t.spec.reserved().1.0 > 0);
    let reserving: BTreeSet<ServiceId> = reserving.map(|t| t.service).collect();
    // The node of a task lets the proxies in and keeps other services out, even if it serves no routes itself.
    let is_needed = |s: &Service| match (own.contains(&s.id), set.ingress.is_some()) {
        (true, _) => {
            routing.is_behind_proxy(s)
                || s.spec.allow_from.is_some()
                || s.named_copies.is_some()
                || !metadata_addresses(state, s).is_empty()
                || (reserving.contains(&s.id) && lacks_precedence(state, s))
        }
        (false, has_proxy) => has_proxy && routing.is_behind_proxy(s),
    };
    let watched = common.audiences.watched_by(node);
    let candidates: BTreeSet<ServiceId> = (common.audiences.candidates(&near))
        .chain(own.union(&watched).copied())
        .collect();
    let candidates = candidates.into_iter().filter_map(|id| state.service(id));
    for service in
        candidates.filter(|s| audiences::reaches(s, &near) || is_needed(s) || watched.contains(&s.id))
    {
        set.services.insert(service.id, view(service));
    }
    for service in common.leaving.iter().filter(|s| leaves(s, &near)) {
        set.services.insert(service.id, service.clone());
    }
    // A node without networks and reachable services needs no addresses of other nodes.
    if !(set.services.is_empty() && set.networks.is_empty()) {
        set.peers = common.peers.clone();
    } else if state.data_path_port().is_some() {
        // A node without tasks must keep its other containers from this port too, and learns the port from its own entry.
        let own = common.peers.get(&node).map(|own| (node, own.clone()));
        set.peers = Arc::new(own.into_iter().collect());
    }
    set
}

/// Maximum number of tasks of a removed service whose endpoint information is sent to all nodes. Any node may have
/// clients of its published ports. Information about larger services is sent only to nodes with a common network.
const LEAVING_MAX: usize = 100;

/// Whether a node with the networks `near` gets the endpoint information of a removed service.
fn leaves(service: &ServiceEndpoints, near: &BTreeSet<NetworkId>) -> bool {
    let shares = |task: &Backend| task.addresses.iter().any(|(network, _)| near.contains(network));
    let mut all = service.tasks();
    service.backends.len() + service.others.len() <= LEAVING_MAX
        || service.access.is_behind_proxy()
        || all.any(shares)
}

/// Computes the endpoint information of a service for other nodes.
pub fn endpoints(state: &State, service: &Service) -> ServiceEndpoints {
    endpoints_by(state, service, &Routing::default().renewed(state))
}

/// The index of the last log entry that may have changed the result of [`endpoints_by`].
fn view_changed(state: &State, service: &Service) -> u64 {
    // The tasks of other services matter only if they can take its ports.
    if !service.holds_ports() {
        return state.index();
    }
    state.view_inputs_changed().max(state.tasks_changed(service.id))
}

/// Views are kept: [`view_changed`] must know of each case in which this reads the time, a config, or the tasks of another service.
fn endpoints_by(state: &State, service: &Service, routing: &Routing) -> ServiceEndpoints {
    let vips = |network: NetworkId| {
        let all = service.endpoint.vips.iter().filter(move |(n, _)| *n == network);
        all.map(|(_, vip)| *vip).collect()
    };
    let tasks = |which: &dyn Fn(&Task) -> bool| -> Vec<Backend> {
        let all = state.tasks_of_service(service.id);
        let told = |t: &Arc<Task>| Backend {
            hostname: hostname(state, t),
            earlier: earlier(service, t),
            ..backend(t)
        };
        all.filter(|t| which(t)).map(told).collect()
    };
    let is_preferred = |t: &Task| serves(t) && !is_unwatched(state, t);
    let serving = || state.tasks_of_service(service.id).filter(|t| serves(t));
    let most_ports = serving().filter_map(|t| open_ports(t)).map(BTreeSet::len).max();
    let listens = |t: &Task| open_ports(t).is_none_or(|ports| Some(ports.len()) == most_ports);
    // Neither canaries nor tasks that do not listen yet may get all clients.
    let has_preferred = serving().any(|t| is_preferred(t) && !service.is_canary(t) && listens(t));
    let gets_clients = |t: &Task| if has_preferred { is_preferred(t) } else { serves(t) };
    let (backends, others) = (tasks(&gets_clients), tasks(&|t| is_placed(t) && !gets_clients(t)));
    ServiceEndpoints {
        id: service.id,
        encrypted: encrypted(state.tasks_of_service(service.id).filter(|t| is_placed(t))),
        name: service.spec.name.clone(),
        stack: service.spec.labels.get(STACK_LABEL).cloned().unwrap_or_default(),
        is_single: service.spec.mode == ServiceMode::Replicated { replicas: 1 },
        mode: service.spec.endpoint.mode,
        networks: service
            .spec
            .task
            .networks
            .iter()
            .map(|n| ServiceNetwork {
                network: n.network,
                // The job may stay for its logs, and must not take clients from its service.
                aliases: if service.is_ended_one_off() {
                    Vec::new()
                } else {
                    n.aliases.clone()
                },
                vips: vips(n.network),
            })
            .collect(),
        ports: service
            .endpoint
            .ports
            .iter()
            .filter(|p| p.mode == PublishMode::Ingress && crate::allocate::is_published(state, service, p))
            .cloned()
            .collect(),
        backends,
        others,
        gone: false,
        access: routing.access(
            state,
            service,
            state.tasks_of_service(service.id).filter(|t| is_placed(t)),
        ),
    }
}

/// Whether a task accepts connections of clients.
fn serves(task: &Task) -> bool {
    task.is_ready() && task.desired == DesiredState::Running
}

/// The declared ports on which a task has listened; `None` if it counts as listening on all.
fn open_ports(task: &Task) -> Option<&BTreeSet<SocketPort>> {
    let unchecked = Listening::of(task).filter(|listening| !listening.has_check);
    unchecked.map(|listening| &listening.declared)
}

/// Whether the daemon of a task has been away for [`UNWATCHED_AFTER`]. The task may have ended unseen, so others get new clients first.
fn is_unwatched(state: &State, task: &Task) -> bool {
    let node = task.node.and_then(|id| state.node(id));
    node.and_then(|node| silence(node))
        .is_some_and(|silent| silent >= UNWATCHED_AFTER)
}

/// Whether a task is on a node, so that it may send and receive packets.
fn is_placed(task: &Task) -> bool {
    task.node.is_some() && task.status.state >= TaskState::Assigned && !task.status.state.is_terminal()
}

/// The exposed port of a task, and the results at the ports of its routes.
type SeenPorts<'a> = (Option<u16>, Option<&'a BTreeMap<TaskPort, bool>>);

/// The part of a task that matters for other nodes: its addresses, whether it accepts connections, and where. `None` if the
/// task is not on a node.
fn seen(task: &Task) -> Option<(Backend, bool, SeenPorts<'_>)> {
    is_placed(task).then(|| (backend(task), serves(task), seen_ports(task)))
}

/// The part of a task that matters only with some settings of its service: its desired state if all tasks have names, whether it
/// keeps the ports of a stopped service open, and whether it is a canary.
fn seen_by_service(service: &Service, task: &Task) -> (Option<DesiredState>, bool, bool) {
    (
        service.spec.discovery.has(NameMode::All).then_some(task.desired),
        service.is_stopped && task.has_started(),
        service.is_canary(task),
    )
}

/// The part of a task's report from which the declared and closed ports of its service follow.
fn seen_listening(task: &Task) -> Option<(&BTreeSet<SocketPort>, bool, bool)> {
    Listening::of(task).map(|listening| (&listening.declared, listening.has_check, listening.has_udp_list))
}

fn seen_ports(task: &Task) -> SeenPorts<'_> {
    let container = task.status.container.as_ref();
    (
        container.and_then(|c| c.exposed_port),
        container.and_then(|c| c.route_ports.as_ref()),
    )
}

/// The part of a task that matters for routes also while it is not on a node: whether it waits, and the ports with which it has run.
fn seen_by_routes(object: Option<&Object>) -> (bool, Option<SeenPorts<'_>>) {
    let Some(Object::Task(task)) = object else {
        return (false, None);
    };
    (ingress::waits(task), task.running_at.map(|_| seen_ports(task)))
}

fn backend(task: &Task) -> Backend {
    Backend {
        task: task.id,
        node: task.node,
        name: task.name(),
        hostname: String::new(),
        // A task in the network of its host does not use its addresses. The proxies reach it at the address of its node.
        addresses: if task.spec.host_network {
            Vec::new()
        } else {
            task.addresses.clone()
        },
        earlier: Vec::new(),
        is_early: is_early(task),
    }
}

/// Whether clients may reach a task although it is not healthy. This begins before its process starts, so that other nodes
/// know it when a service that has waited for the start connects. A readiness check forbids it.
fn is_early(task: &Task) -> bool {
    let starts = matches!(task.status.state, TaskState::Ready | TaskState::Starting);
    let may =
        task.spec.rules().counts_from_start && task.spec.containers().all(|own| own.readiness.is_none());
    may && (starts || (task.is_running() && task.status.unready)) && task.desired == DesiredState::Running
}

/// The host name of a task's container, by which other tasks can find it. Empty if the spec has none, or if its template is malformed:
/// then the task does not start.
fn hostname(state: &State, task: &Task) -> String {
    let asked = &task.spec.container.hostname;
    // Most tasks have none, and this runs for all tasks again and again.
    let node = task
        .node
        .filter(|_| !asked.is_empty())
        .and_then(|id| state.node(id));
    let name = node.map(|node| template::expand(asked, task, (&**node).into()));
    name.and_then(Result::ok).unwrap_or_default()
}

/// Published and virtual ports for which a task with an earlier spec listens on another container port than the current spec says.
fn earlier(service: &Service, task: &Task) -> Vec<EarlierPort> {
    if task.spec_version == service.spec_version || !service.is_between_specs() || service.is_current(task) {
        return Vec::new();
    }
    let Some(spec) = service.revision(task.spec_version) else {
        return Vec::new();
    };
    let mesh = |p: &&PortSpec| p.mode == PublishMode::Ingress && p.published != 0;
    let now = service.endpoint.ports.iter().filter(mesh);
    let differs = now.filter_map(|now| {
        let before = || {
            spec.endpoint
                .ports
                .iter()
                .filter(mesh)
                .filter(|p| p.has_number_of(now))
        };
        let is_at = |a: &PortSpec, b: &PortSpec| a.has_number_of(b) && a.own_address() == b.own_address();
        let has_moved = |was: &&PortSpec| !service.endpoint.ports.iter().any(|p| is_at(p, was));
        let was = (before().find(|was| is_at(was, now))).or_else(|| before().find(has_moved));
        let target = was
            .map(|was| was.target)
            .or_else(|| service.spec.moved_target(spec, now))?;
        (target != now.target).then_some(EarlierPort {
            is_virtual: false,
            protocol: now.protocol,
            published: now.published,
            address: now.own_address(),
            target,
        })
    });
    let of_names = service.spec.discovery.virtual_ports().filter_map(|now| {
        let target = spec.discovery.target_of(now)?;
        (target != now.target).then_some(EarlierPort {
            is_virtual: true,
            protocol: now.protocol,
            published: now.port,
            address: None,
            target,
        })
    });
    differs.chain(of_names).collect()
}

/// The difference between the old and the new assignments of a node.
pub fn diff(old: &AssignmentSet, new: &AssignmentSet) -> AssignmentDiff {
    use ingress::changed;
    let mut diff = AssignmentDiff::default();
    (diff.update.tasks, diff.remove_tasks) = changed(&old.tasks, &new.tasks);
    (diff.update.networks, diff.remove_networks) = changed(&old.networks, &new.networks);
    (diff.update.secrets, diff.remove_secrets) = changed(&old.secrets, &new.secrets);
    (diff.update.configs, diff.remove_configs) = changed(&old.configs, &new.configs);
    (diff.update.services, diff.remove_services) = changed(&old.services, &new.services);
    if !Arc::ptr_eq(&old.peers, &new.peers) {
        let (more, gone) = changed(&old.peers, &new.peers);
        (diff.update.peers, diff.remove_peers) = (Arc::new(more), gone);
    }
    (diff.update.ingress, diff.remove_ingress) = ingress::diff(&old.ingress, &new.ingress);
    diff.update.held = new.held.difference(&old.held).copied().collect();
    diff.release = old.held.difference(&new.held).copied().collect();
    diff
}

/// The nodes whose assignments may have changed with a log entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Affected {
    /// Nodes that have changed, or have one of the changed tasks.
    pub nodes: BTreeSet<NodeId>,
    /// Whether the assignments of all nodes may have changed: a service or network changed, a task came or went, a task
    /// started or stopped accepting connections, or a node is down or has a new address or key.
    pub everyone: bool,
}

/// The time for which a node has been silent. If it grows, tasks may end on which removed services waited.
fn silence(node: &Node) -> Option<Duration> {
    node.status.is_silent().then_some(node.status.silent)
}

/// Finds the nodes whose assignments may have changed with a log entry. `state` may be newer than the entry, because a
/// later change of routes or of their settings affects all nodes.
pub fn affected(state: &State, changes: &Changes) -> Affected {
    let mut changed_for_routes = BTreeSet::new();
    let mut affected = Affected::default();
    for change in &changes.items {
        for object in change.before.iter().chain(change.after.iter()) {
            match object {
                Object::Service(_) | Object::Network(_) | Object::Secret(_) => {
                    affected.everyone = true;
                }
                // A new config reaches a node with the first task that names it.
                Object::Config(_) => affected.everyone |= change.before.is_some(),
                Object::Task(t) => {
                    affected.nodes.extend(t.node);
                    if seen_by_routes(change.before.as_ref()) != seen_by_routes(change.after.as_ref()) {
                        changed_for_routes.insert(t.service);
                    }
                }
                Object::Cluster(_) | Object::Node(_) | Object::Volume(_) | Object::Stack(_) => {}
                Object::Access(record) => {
                    affected.everyone |=
                        record.id == API_ID || matches!(record.entry, AccessEntry::Policy(_));
                }
                Object::Certificate(_) | Object::Issuers(_) => {}
            }
        }
        affected.everyone |= match (&change.before, &change.after) {
            (Some(Object::Task(before)), Some(Object::Task(after))) => {
                let differs = |s: &Arc<Service>| seen_by_service(s, before) != seen_by_service(s, after);
                seen(before) != seen(after)
                    || seen_listening(before) != seen_listening(after)
                    || state.service(after.service).is_some_and(differs)
            }
            (Some(Object::Node(before)), Some(Object::Node(after))) => {
                // The node may begin or cease to satisfy the constraints for routes.
                if (&before.spec, &before.description) != (&after.spec, &after.description) {
                    affected.nodes.insert(after.id);
                }
                ingress::seen_by_proxies(state, before) != ingress::seen_by_proxies(state, after)
                    || (peer(before, None), silence(before)) != (peer(after, None), silence(after))
            }
            (Some(Object::Task(task)), None) | (None, Some(Object::Task(task))) => is_placed(task),
            (Some(Object::Cluster(before)), Some(Object::Cluster(after))) => {
                before.ingress != after.ingress || floating::key(before) != floating::key(after)
            }
            (Some(Object::Certificate(before)), Some(Object::Certificate(after))) => {
                !before.serves_the_same(after)
            }
            (Some(Object::Node(_) | Object::Certificate(_)), None)
            | (None, Some(Object::Node(_) | Object::Certificate(_))) => true,
            _ => false,
        };
    }
    if !affected.everyone && !changed_for_routes.is_empty() {
        affected.everyone = ingress::is_any_behind_proxy(state, &changed_for_routes);
    }
    affected
}

/// The ids of the nodes whose assignments may have changed with a log entry.
pub fn nodes_affected(state: &State, changes: &Changes) -> BTreeSet<NodeId> {
    let affected = affected(state, changes);
    if affected.everyone {
        return state.nodes().map(|n| n.id).collect();
    }
    affected.nodes
}

#[cfg(test)]
mod tests {
    use model::TaskId;
    use model::object::{Meta, TaskStatus};

    use super::*;

    #[test]
    fn a_host_that_joined_again_is_known_only_as_its_new_node() {
        let at = |id, address: &str, state| {
            let mut node = crate::state::tests::node(id, "h");
            node.description.address = address.into();
            node.status.state = state;
            Object::Node(node.into())
        };
        use NodeState::{Down, Ready};
        for (one, other, known) in [
            (("10.0.0.1:2377", Down), ("10.0.0.1:2377", Ready), &[2][..]),
            (("10.0.0.1:2377", Down), ("10.0.0.2:2377", Ready), &[1, 2]),
            (("10.0.0.1:2377", Down), ("10.0.0.1:2377", Down), &[1, 2]),
            (("10.0.0.1:2377", Ready), ("10.0.0.1:2378", Ready), &[1, 2]),
        ] {
            let state = State::from_objects(1, [at(1, one.0, one.1), at(2, other.0, other.1)]);
            let found: Vec<u128> = peers(&state).keys().map(|id| id.0).collect();
            assert_eq!(found, known, "{one:?} {other:?}");
        }
    }

    /// Creates a running task.
    fn a_task() -> Task {
        Task {
            id: TaskId(7),
            service: ServiceId(1),
            service_name: "web".into(),
            status: TaskStatus {
                state: TaskState::Running,
                ..TaskStatus::new(Timestamp(0))
            },
            ..Task::default()
        }
    }

    #[test]
    fn an_unready_task_gets_no_connections_and_all_nodes_learn_it() {
        let placed = |unready, message: &str| {
            let mut task = Task {
                node: Some(NodeId(3)),
                ..a_task()
            };
            task.status.unready = unready;
            task.status.message = message.into();
            task
        };
        let changes = |before: Task, after: Task| Changes {
            index: 2,
            items: vec![crate::txn::Change {
                key: model::object::Key::Task(before.id),
                before: Some(Object::Task(Arc::new(before))),
                after: Some(Object::Task(Arc::new(after))),
            }],
        };
        for (name, before, after, everyone) in [
            (
                "not ready any more",
                placed(false, "started"),
                placed(true, "not ready"),
                true,
            ),
            (
                "ready again",
                placed(true, "not ready"),
                placed(false, "started"),
                true,
            ),
            (
                "another message",
                placed(true, "not ready"),
                placed(true, "not ready: x"),
                false,
            ),
        ] {
            let affected = affected(&State::default(), &changes(before, after));
            assert_eq!(affected.everyone, everyone, "{name}");
            assert_eq!(affected.nodes, [NodeId(3)].into(), "{name}");
        }
        let service = Service::new(ServiceId(1), Meta::default(), model::spec::ServiceSpec::default());
        let told = |unready| {
            let task = Object::Task(Arc::new(placed(unready, "")));
            let state = State::from_objects(1, vec![Object::Service(Arc::new(service.clone())), task]);
            let view = endpoints(&state, &service);
            (view.backends.len(), view.others.len())
        };
        assert_eq!((told(false), told(true)), ((1, 0), (0, 1)));
    }

    #[test]
    fn rounds_include_the_last_change_and_have_a_minimum_distance() {
        const AGE: u64 = 100;
        for changes in [
            &[5][..],
            &[5, 6],
            &[5, 104, 105, 106],
            &[5, 50, 99, 150, 300],
            &[5, 105, 205, 204],
        ] {
            let mut rounds = Rounds::default();
            let (mut version, mut view) = (0, (0, 0));
            let look = |view: &mut (u64, usize), now: u64, version| {
                if now - view.0 >= AGE {
                    *view = (now, version);
                }
            };
            let mut told = Vec::new();
            for now in 0..1_000 {
                if changes.contains(&now) {
                    // A node with its own changes asks at the worst moment.
                    look(&mut view, now, version);
                    version += 1;
                    rounds.change(Timestamp(now));
                }
                if rounds.due().is_some_and(|due| due <= Timestamp(now)) {
                    look(&mut view, now, version);
                    told.push(now);
                    rounds.done(Timestamp(now), Duration::from_millis(AGE));
                }
            }
            assert_eq!((view.1, rounds.due()), (version, None), "{changes:?}");
            assert!(told.windows(2).all(|w| w[1] - w[0] >= AGE), "{told:?}");
            assert_eq!(told[0], changes[0], "the first change is sent at once");
        }
    }
}
