//! Computes the network of this host's tasks, and configures it in the kernel. Changes that wait at the same time are
//! applied together.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use agent_core::closed_ports::leave_out_closed;
use agent_core::health::is_proven;
use agent_core::host_network::{
    HostContainer, TakenPorts, add_host_containers, add_links, add_names_of_attachments,
};
use agent_core::host_routes::add_host_routes;
use agent_core::network::{
    WantedNetwork, has_name_server, keep_removed, nodes_by_address, tasks_in_grown_networks, wanted_network,
};
use agent_core::peer_probes::{
    AvoidedNodes, AvoidedPaths, OverlayPath, leave_out_avoided, paths_to_probe, paths_with_alternatives,
    routed_paths,
};
use ipnet::IpNet;
use model::assignment::AssignmentSet;
use model::object::Task;
use model::spec::Protocol;
use model::{NetworkId, NodeId, TaskId};
use net::{Applied, Dataplane, EndpointAddress, EndpointConfig, NetError, OpenPorts};
use parking_lot::Mutex;
use proto::identity::Keychain;
use runtime::NetworkNamespace;
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};

use super::problem_log::ProblemLog;
use super::start_backlog::StartBacklog;
use super::translate::{endpoint, host_endpoint, translate};
use causes::chain;

/// Interval at which the agent checks whether the kernel still has the network configuration that it was given.
const REPAIR_EVERY: Duration = Duration::from_secs(60);
/// Pause before the agent repeats a failed change of the network.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// After a reload of the host's firewall, the agent waits this time before it restores its rules, so that the firewall
/// can load all of its own first.
const RELOAD_PAUSE: Duration = Duration::from_millis(200);
/// Time between two looks at the name server and at the setting for forwarding.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Shortest time between two repairs after reloads of the host's firewall.
const RELOAD_REPAIR_EVERY: Duration = Duration::from_secs(1);
/// Longest pause between two changes of the network configuration in the kernel.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// How long a network that may be outdated is kept from the kernel. It outlasts an election. The ports that the daemon serves itself are
/// closed meanwhile.
const ASSIGNMENTS_WAIT: Duration = Duration::from_secs(5);
/// Number of waiting changes, or of tasks that start or stop, up to which the kernel is changed without a pause. A rollout
/// has an old and a new task.
const FEW_CHANGES: u8 = 2;

/// Connects the tasks of this host with each other, with tasks on other hosts, and with clients.
pub(crate) struct TaskNetwork {
    plane: Dataplane,
    keychain: Keychain,
    inputs: Mutex<Inputs>,
    /// Locked while the network configuration in the kernel changes.
    applied: tokio::sync::Mutex<LastApplied>,
    /// Notified when a change of the network failed and must be repeated.
    retry: Notify,
    /// Changes of the kernel wait until this time, or until a manager has sent assignments.
    held_until: watch::Sender<Option<Instant>>,
    /// Network paths to other hosts that the tasks of this host need → the node at the end of each path.
    paths: Mutex<BTreeMap<OverlayPath, NodeId>>,
    /// Network paths to hosts whose tasks have an alternative on another host.
    balanced_paths: watch::Sender<BTreeSet<OverlayPath>>,
    /// The nodes with tasks behind routes that do not answer.
    avoided_nodes: watch::Sender<AvoidedNodes>,
    pub(crate) backlog: StartBacklog,
    log: ProblemLog,
}

/// The last change of the network configuration in the kernel.
struct LastApplied {
    /// The generation of the [`Inputs`] that this change applied.
    generation: u64,
    at: Instant,
    took: Duration,
}

/// All values from which the network of this host is computed.
#[derive(Default)]
struct Inputs {
    set: AssignmentSet,
    /// Tasks that have a network namespace.
    attached: BTreeSet<TaskId>,
    /// Tasks that receive connections.
    serving: BTreeSet<TaskId>,
    /// Tasks that use the network namespace of the host instead of their own.
    host_network: BTreeSet<TaskId>,
    /// Containers of this host that belong to no service.
    host_containers: BTreeMap<TaskId, HostContainer>,
    /// Containers of this host that have a network namespace, or are just getting one.
    host_namespaces: BTreeSet<TaskId>,
    /// Gateways of the networks of this host.
    host_gateways: BTreeSet<IpAddr>,
    /// The networks to which this host has routes.
    host_routes: BTreeSet<IpNet>,
    /// Tasks whose networks got new subnets, and that still need routes to these subnets.
    needs_routes: BTreeSet<TaskId>,
    /// Tasks that have changed their networks → all addresses that their namespaces may still have.
    former: BTreeMap<TaskId, Vec<EndpointAddress>>,
    /// Attached tasks whose change of networks the kernel has not accepted yet → their addresses before it.
    accepted: BTreeMap<TaskId, Vec<(NetworkId, IpAddr)>>,
    /// Network paths to hosts that do not answer.
    avoided: AvoidedPaths,
    /// Increases with every change of the inputs.
    generation: u64,
}

impl Inputs {
    /// Whether so much changes that a pause saves work. `applied` is the generation that the kernel has.
    fn is_busy(&self, applied: u64) -> bool {
        let rests =
            |t: &Task| t.status.state.is_terminal() || (t.desired.is_live() && self.serving.contains(&t.id));
        let changing = self.set.tasks.values().filter(|t| !rests(t));
        self.generation - applied > FEW_CHANGES.into() || changing.count() > FEW_CHANGES.into()
    }

    /// Computes the network. `node` is absent if this host is in no cluster, or is a locked manager.
    fn wanted(&self, node: Option<NodeId>) -> WantedNetwork {
        // The tasks of a locked manager continue.
        let node = node.or_else(|| self.set.tasks.values().find_map(|task| task.node));
        let node = node.unwrap_or(NodeId(0));
        let mut wanted = wanted_network(&self.set, node, &self.attached, &self.serving);
        add_host_containers(&mut wanted, self.host_containers.values());
        add_names_of_attachments(&mut wanted, &self.set);
        add_links(&mut wanted, self.host_containers.values());
        add_host_routes(
            &mut wanted,
            &self.host_routes,
            &self.set,
            self.host_containers.values(),
        );
        // Programs that were written for Docker expect the host at 172.17.0.1, whichever network they are in.
        wanted.gateways.clone_from(&self.host_gateways);
        wanted
    }
}

impl TaskNetwork {
    pub(super) fn new(plane: Dataplane, keychain: Keychain) -> Self {
        Self {
            plane,
            keychain,
            inputs: Mutex::default(),
            applied: tokio::sync::Mutex::new(LastApplied {
                generation: 0,
                at: Instant::now(),
                took: Duration::ZERO,
            }),
            retry: Notify::new(),
            held_until: watch::Sender::default(),
            paths: Mutex::default(),
            balanced_paths: watch::Sender::default(),
            avoided_nodes: watch::Sender::default(),
            backlog: StartBacklog::of_host(),
            log: ProblemLog::default(),
        }
    }

    /// Sets the name servers to which the DNS server forwards queries for names outside of the cluster.
    pub(crate) async fn set_upstream(&self, servers: Vec<SocketAddr>) {
        // The next process gets the servers, and a failure of its start is logged.
        let _ = self.plane.set_upstream(servers).await;
    }

    /// Why the firewall of the host blocks its containers or misses a ban, with the way out.
    pub(crate) fn firewall_block(&self) -> Option<String> {
        let has_containers = !self.plane.attached().is_empty();
        self.log.firewall_block(&self.plane.host_link(), has_containers)
    }

    /// The address at which every container of this host can reach the host.
    pub(crate) fn host_address(&self) -> IpAddr {
        self.plane.host_address()
    }

    /// The addresses with which the host sees its containers.
    pub(crate) fn container_sources(&self) -> [IpAddr; 2] {
        self.plane.container_sources()
    }

    /// Sets the gateways of the networks of this host. The kernel learns them with the next change, such as the start of a
    /// container.
    pub(crate) fn set_host_gateways(&self, gateways: BTreeSet<IpAddr>) {
        self.change(|inputs| inputs.host_gateways = gateways);
    }

    /// Sets the routes of this host for the next change, and returns whether there is a container that they concern.
    pub(super) fn set_host_routes(&self, routes: BTreeSet<IpNet>) -> bool {
        let mut inputs = self.inputs.lock();
        inputs.host_routes = routes;
        !(inputs.attached.is_empty() && inputs.host_containers.is_empty())
    }

    /// Whether a task of this host, or a service that the task uses, is in an encrypted network.
    pub(super) fn encrypts(&self) -> bool {
        let inputs = self.inputs.lock();
        let mut networks = inputs.set.tasks.values().flat_map(|t| &t.spec.networks);
        networks.any(|n| n.encrypted) || inputs.set.services.values().any(|s| !s.encrypted.is_empty())
    }

    /// Whether a published port is missing on this host, because another program listens on it.
    pub(super) fn lacks_ports(&self) -> bool {
        self.log.has_kept_ports()
    }

    /// Network paths to other hosts that the tasks of this host need → the node at the end of each path.
    pub(super) fn paths(&self) -> BTreeMap<OverlayPath, NodeId> {
        self.paths.lock().clone()
    }

    /// Network paths to hosts whose tasks have an alternative on another host.
    pub(super) fn balanced_paths(&self) -> watch::Receiver<BTreeSet<OverlayPath>> {
        self.balanced_paths.subscribe()
    }

    /// The nodes with tasks behind routes that do not answer.
    pub(super) fn avoided_nodes(&self) -> watch::Receiver<AvoidedNodes> {
        self.avoided_nodes.subscribe()
    }

    /// Sets the network paths on which the other host does not answer. Load balancing avoids the tasks behind them, as
    /// long as other tasks can receive the connections.
    pub(super) async fn avoid_paths(&self, avoided: AvoidedPaths) -> Result<(), NetError> {
        self.change(|inputs| inputs.avoided = avoided);
        self.apply().await
    }

    /// Configures the network in the kernel again, although no input has changed.
    pub(super) async fn apply_again(&self) -> Result<(), NetError> {
        self.change(|_| {});
        self.apply().await
    }

    /// Changes the inputs of the network. [`Self::apply`] then configures the result in the kernel.
    fn change(&self, edit: impl FnOnce(&mut Inputs)) {
        let mut inputs = self.inputs.lock();
        edit(&mut inputs);
        inputs.generation += 1;
    }

    /// Applies new assignments to the network. `serving` contains running tasks that an agent found at its start, and
    /// that continue to receive connections.
    pub(crate) async fn assign(&self, set: AssignmentSet, serving: &[TaskId]) -> Result<(), NetError> {
        self.set_assignments(set, serving);
        self.held_until.send_replace(None);
        // A task has its new address before a name leads there.
        self.add_routes().await;
        self.apply().await
    }

    /// Leaves the kernel as it is until [`Self::assign`] is called, for at most [`ASSIGNMENTS_WAIT`].
    pub(crate) fn await_assignments(&self) {
        self.held_until
            .send_replace(Some(Instant::now() + ASSIGNMENTS_WAIT));
    }

    /// Like [`Self::assign`], but the kernel learns the assignments with the next change, such as the start of a container.
    pub(crate) fn set_assignments(&self, mut set: AssignmentSet, serving: &[TaskId]) {
        self.change(|inputs| {
            keep_removed(&inputs.set, &mut set);
            let grown = tasks_in_grown_networks(&inputs.set, &set, &inputs.attached);
            inputs.needs_routes.extend(grown);
            inputs.former.retain(|id, _| set.tasks.contains_key(id));
            for task in set.tasks.values().filter(|task| !task.addresses.is_empty()) {
                if let Some(old) = inputs.set.tasks.get(&task.id)
                    && old.addresses != task.addresses
                {
                    let had = endpoint(old, &inputs.set).addresses;
                    inputs.former.entry(task.id).or_default().extend(had);
                    if inputs.attached.contains(&task.id) {
                        inputs
                            .accepted
                            .entry(task.id)
                            .or_insert_with(|| old.addresses.clone());
                    }
                }
            }
            inputs.set = set;
            inputs.serving.extend(serving);
            inputs.attached.extend(serving);
        });
    }

    /// The addresses of a task. A change counts once the kernel has accepted it, and `network connect` waits for that.
    pub(crate) fn accepted_addresses(&self, task: &Task) -> Vec<(NetworkId, IpAddr)> {
        let inputs = self.inputs.lock();
        inputs.accepted.get(&task.id).unwrap_or(&task.addresses).clone()
    }

    /// Gives running tasks the addresses and routes of their present networks. The agent repeats a failed attempt later and
    /// does not wait for it, because a container may have removed its own network interface.
    async fn add_routes(&self) {
        let waiting: Vec<(EndpointConfig, Vec<EndpointAddress>)> = {
            let mut inputs = self.inputs.lock();
            let Inputs {
                set,
                attached,
                needs_routes,
                former,
                ..
            } = &mut *inputs;
            needs_routes.extend(former.keys().copied());
            needs_routes.retain(|id| attached.contains(id) && set.tasks.contains_key(id));
            let tasks = needs_routes.iter().filter_map(|id| set.tasks.get(id));
            tasks
                .map(|task| {
                    (
                        endpoint(task, set),
                        former.get(&task.id).cloned().unwrap_or_default(),
                    )
                })
                .collect()
        };
        for (config, addresses) in waiting {
            let id = config.id.clone();
            let had = EndpointConfig {
                addresses,
                ..config.clone()
            };
            let released = self.plane.release(had, config.clone()).await;
            if let Err(error) = self.plane.reroute(config.clone()).await.and(released) {
                tracing::warn!(
                    task = id,
                    "cannot add the routes to the networks of a task: {}",
                    chain(&error)
                );
                continue;
            }
            let mut inputs = self.inputs.lock();
            let Inputs {
                set,
                needs_routes,
                former,
                ..
            } = &mut *inputs;
            // The networks may have got further subnets in the meantime.
            let task = id.parse().ok().and_then(|id: TaskId| set.tasks.get(&id).cloned());
            if let Some(task) = task.filter(|t| endpoint(t, set) == config) {
                needs_routes.remove(&task.id);
                former.remove(&task.id);
                inputs.accepted.remove(&task.id);
            }
        }
    }

    /// Creates the network namespace of a task, and returns it. `exposed` contains the ports that its image exposes.
    pub(crate) async fn attach(
        &self,
        task: &Task,
        exposed: &[(Protocol, u16)],
    ) -> Result<NetworkNamespace, NetError> {
        if task.spec.no_network {
            return Ok(NetworkNamespace::New);
        }
        if task.spec.host_network {
            self.change(|inputs| {
                inputs.host_network.insert(task.id);
            });
            // The process that creates the container is in the network of the host.
            return Ok(NetworkNamespace::Path("/proc/self/ns/net".into()));
        }
        let (config, frees_dns_port) = {
            let set = &self.inputs.lock().set;
            let service = set.services.get(&task.service);
            let published = service.iter().flat_map(|own| &own.ports).chain(&task.host_ports);
            let declared = service.iter().flat_map(|own| &own.access.declared_ports);
            let ports = published
                .map(|port| (port.protocol, port.target))
                .chain(declared.map(|port| (port.protocol, port.number)))
                .chain(exposed.iter().copied());
            (endpoint(task, set), has_name_server(ports))
        };
        let path = self
            .plane
            .attach(EndpointConfig {
                frees_dns_port,
                ..config.clone()
            })
            .await?;
        self.change(|inputs| {
            inputs.attached.insert(task.id);
            // The task may have got other networks in the meantime, or these further subnets.
            let present = inputs.set.tasks.get(&task.id).filter(|t| !t.addresses.is_empty());
            if present.is_some_and(|t| endpoint(t, &inputs.set) != config) {
                inputs.former.entry(task.id).or_default().extend(config.addresses);
            }
        });
        self.apply().await?;
        self.add_routes().await;
        Ok(NetworkNamespace::Path(path))
    }

    /// Removes the network namespace of a task.
    pub(crate) async fn detach(&self, task: TaskId) -> Result<(), NetError> {
        self.change(|inputs| {
            inputs.attached.remove(&task);
            inputs.accepted.remove(&task);
            inputs.serving.remove(&task);
            inputs.host_network.remove(&task);
        });
        self.apply().await?;
        self.plane.detach(&task.to_string()).await
    }

    /// Starts or stops sending new connections to a task. Returns when the change is in effect in the kernel.
    pub(crate) async fn serve(&self, task: TaskId, serves: bool) -> Result<(), NetError> {
        self.change(|inputs| {
            if serves {
                inputs.serving.insert(task);
            } else {
                inputs.serving.remove(&task);
            }
        });
        self.apply().await
    }

    /// Whether a task has connections that its clients opened.
    pub(crate) async fn is_connected(&self, task: &Task) -> Result<bool, NetError> {
        let addresses = task.addresses.iter().map(|(_, address)| *address);
        self.plane.is_connected(addresses.collect()).await
    }

    /// Whether a task [`is_proven`] by those that receive connections on this host.
    pub(crate) fn is_proven(&self, task: TaskId) -> bool {
        let inputs = self.inputs.lock();
        let tasks = &inputs.set.tasks;
        let serving = inputs.serving.iter().filter_map(|id| tasks.get(id));
        tasks
            .get(&task)
            .is_some_and(|task| is_proven(task, serving.map(|other| &**other)))
    }

    /// Opens a TCP connection from the network namespace of a task.
    pub(crate) async fn dial(&self, task: TaskId, address: SocketAddr) -> std::io::Result<TcpStream> {
        let is_in_host_network = self.inputs.lock().host_network.contains(&task);
        if is_in_host_network {
            return TcpStream::connect((Ipv4Addr::LOCALHOST, address.port())).await;
        }
        self.plane.dial(&task.to_string(), address).await
    }

    /// The ports on which a task with a network namespace of its own listens.
    pub(crate) async fn open_ports(&self, task: TaskId) -> std::io::Result<OpenPorts> {
        self.plane.open_ports(&task.to_string()).await
    }

    /// Makes the addresses of a task that has no container of its own known to this host, or forgets them.
    pub(crate) async fn set_attached(&self, task: TaskId, is_attached: bool) -> Result<(), NetError> {
        self.change(|inputs| {
            for set in [&mut inputs.attached, &mut inputs.serving] {
                if is_attached {
                    set.insert(task);
                } else {
                    set.remove(&task);
                }
            }
        });
        self.apply().await
    }

    /// Creates the network namespace of a container that belongs to no service, and returns its path. For a container that has one,
    /// changes its addresses, names and ports. `upstream` contains its own name servers, and `ports` its exposed and
    /// published ports. Call [`Self::apply`] next.
    pub(crate) async fn attach_host_container(
        &self,
        container: HostContainer,
        upstream: Vec<SocketAddr>,
        ports: Vec<(Protocol, u16)>,
    ) -> Result<PathBuf, NetError> {
        self.inputs.lock().host_namespaces.insert(container.id);
        let config = EndpointConfig {
            frees_dns_port: has_name_server(ports),
            ..host_endpoint(&container, upstream)
        };
        let former = (self.inputs.lock().host_containers.get(&container.id))
            .map(|former| host_endpoint(former, Vec::new()));
        if let Some(former) = &former {
            self.plane.release(former.clone(), config.clone()).await?;
        }
        let attached = self.plane.attach(config.clone()).await;
        if let Some(former) = former.filter(|_| attached.is_err()) {
            // The first error says more than a second one.
            let _ = self.plane.release(config, former).await;
        }
        let path = attached?;
        if let Some(mtu) = container.mtu() {
            self.plane.set_mtu(container.id.to_string(), mtu).await?;
        }
        self.change(|inputs| {
            inputs.host_containers.insert(container.id, container);
        });
        Ok(path)
    }

    /// Lets a container that belongs to no service start in the namespace of its last run, if the process `pid` is still there.
    pub(crate) async fn reclaim_namespace(&self, id: TaskId, pid: u32) -> Result<(), NetError> {
        // The process may have ended a moment ago.
        let Ok(held) = std::fs::File::open(format!("/proc/{pid}/ns/net")) else {
            return Ok(());
        };
        self.inputs.lock().host_namespaces.insert(id);
        self.plane.reclaim(id.to_string(), held).await
    }

    /// Removes the network namespace of a container that belongs to no service.
    pub(crate) async fn detach_host_container(&self, id: TaskId) -> Result<(), NetError> {
        self.change(|inputs| {
            inputs.host_containers.remove(&id);
        });
        self.apply().await?;
        self.plane.detach(&id.to_string()).await?;
        self.inputs.lock().host_namespaces.remove(&id);
        Ok(())
    }

    /// Subnets of the cluster's networks that this host knows.
    pub(crate) fn cluster_subnets(&self) -> Vec<IpNet> {
        let inputs = self.inputs.lock();
        inputs
            .set
            .networks
            .values()
            .flat_map(|n| n.subnets.clone())
            .collect()
    }

    /// Ports of this host that a new container cannot publish: those of services and containers, and those of other programs.
    pub(crate) async fn taken_ports(&self) -> TakenPorts {
        let listeners = self.plane.listeners().await;
        let listeners = listeners.inspect_err(|e| tracing::debug!("{}", chain(e)));
        let mut taken = TakenPorts::default();
        for listener in listeners.unwrap_or_default() {
            let protocol = match listener.protocol {
                net::Protocol::Tcp => Protocol::Tcp,
                net::Protocol::Udp => Protocol::Udp,
            };
            taken.add(protocol, listener.port, listener.address);
        }
        let wanted = self.inputs.lock().wanted(self.node());
        if let Some(port) = wanted.data_path_port {
            taken.add(Protocol::Udp, port, None);
        }
        for port in &wanted.node_ports {
            taken.add(Protocol::Tcp, *port, None);
        }
        for place @ (protocol, port) in wanted.ports.keys() {
            match wanted.inner_ports.get(place) {
                Some(outer) => taken.add(*protocol, outer.port(), Some(outer.ip())),
                None => taken.add(*protocol, *port, wanted.bound.get(place).copied()),
            }
        }
        taken
    }

    /// IDs of all tasks with a network namespace, including tasks that the managers do not know any more.
    pub(crate) fn namespaces(&self) -> Vec<String> {
        let inputs = self.inputs.lock();
        let of_tasks = |id: &String| {
            let id = id.parse::<TaskId>();
            !id.is_ok_and(|id| inputs.host_namespaces.contains(&id))
        };
        self.plane.attached().into_iter().filter(of_tasks).collect()
    }

    /// Removes the network namespace of a task that the managers do not know any more.
    pub(crate) async fn remove_namespace(&self, id: &str) -> Result<(), NetError> {
        self.plane.detach(id).await
    }

    /// Removes the container network of this host and its whole configuration from the kernel.
    pub(crate) async fn destroy(&self) -> Result<(), NetError> {
        self.plane.destroy().await
    }

    /// Says for which address of the host this node waits.
    pub(crate) fn address_problem(&self) -> Option<String> {
        self.keychain.address_problem()
    }

    /// Compares the kernel with the wanted network in a few seconds.
    pub(crate) fn repair_soon(&self) {
        self.retry.notify_one();
    }

    fn node(&self) -> Option<NodeId> {
        self.keychain.node()
    }

    /// Configures the network in the kernel. Returns when all changes before this call are in effect for new flows.
    pub(crate) async fn apply(&self) -> Result<(), NetError> {
        let held_until = *self.held_until.borrow();
        if let Some(end) = held_until {
            let mut held = self.held_until.subscribe();
            let _ = tokio::time::timeout_at(end.into(), held.wait_for(Option::is_none)).await;
        }
        let mine = self.inputs.lock().generation;
        let mut last = self.applied.lock().await;
        // A call that waited before this one has applied this change with its own.
        if last.generation >= mine {
            return Ok(());
        }
        // When many containers start at once, each call applies the changes of several.
        let is_busy = self.inputs.lock().is_busy(last.generation);
        if is_busy {
            let pause = (last.took * 2).min(PAUSE_MAX);
            tokio::time::sleep(pause.saturating_sub(last.at.elapsed())).await;
            let left = PAUSE_MAX.saturating_sub(last.at.elapsed());
            self.backlog.wait_until_short(left).await;
        }
        let began = Instant::now();
        let node = self.node();
        let (wanted, generation) = {
            let inputs = self.inputs.lock();
            let mut wanted = inputs.wanted(node);
            self.note_paths(&wanted, &inputs);
            leave_out_avoided(&mut wanted, &inputs.avoided);
            leave_out_closed(&mut wanted);
            (wanted, inputs.generation)
        };
        let isolated = isolated_hosts(&wanted);
        let wanted = translate(wanted, self.keychain.has_link());
        let applied = match self.plane.apply_to_new_flows(wanted).await {
            Ok(applied) => applied,
            // The kernel may have another state than the last call left.
            Err(error) => {
                tracing::warn!(
                    "cannot change the container network, so the agent compares it with the state of the kernel and repairs it: {}",
                    chain(&error)
                );
                let repaired = self.plane.repair().await;
                repaired.inspect_err(|_| self.retry.notify_one())?
            }
        };
        self.note_problems(applied, isolated);
        *last = LastApplied {
            generation,
            at: Instant::now(),
            took: began.elapsed(),
        };
        Ok(())
    }

    /// Waits until no UDP flow leads to a backend that an earlier change has taken away.
    pub(crate) async fn wait_for_old_flows(&self) {
        self.plane.wait_for_old_flows().await;
    }

    /// Tells the probes and the proxy about the paths to other hosts.
    fn note_paths(&self, wanted: &WantedNetwork, inputs: &Inputs) {
        let nodes = nodes_by_address(&inputs.set.peers);
        let with_nodes = |paths: BTreeSet<OverlayPath>| -> BTreeMap<OverlayPath, NodeId> {
            let with_node = |path: OverlayPath| Some((path, *nodes.get(&path.host)?));
            paths.into_iter().filter_map(with_node).collect()
        };
        *self.paths.lock() = with_nodes(paths_to_probe(wanted));
        send_if_new(&self.balanced_paths, paths_with_alternatives(wanted));
        let avoided = AvoidedNodes::of(&inputs.avoided, &with_nodes(routed_paths(wanted)));
        send_if_new(&self.avoided_nodes, avoided);
    }

    fn note_problems(&self, mut applied: Applied, isolated: Option<String>) {
        let unreachable = applied.unreachable.take();
        if unreachable.is_some() {
            self.retry.notify_one();
        }
        self.log.note_connection(unreachable.map(chain).or(isolated));
        self.log.note_applied(applied, &self.plane.host_link());
    }

    /// Waits until another program removes rules of the container network from the host's firewall. If the kernel
    /// cannot report this, waits for ever.
    async fn firewall_reloaded(&self) {
        if let Err(error) = self.plane.wait_for_table_change().await {
            tracing::debug!("{}", chain(&error));
            std::future::pending::<()>().await;
        }
    }

    /// Keeps the name server running, and returns when another program has turned forwarding off. The kernel announces neither.
    async fn watch_names_and_forwarding(&self) {
        // If the last repair could not turn it on, the next regular one tries again.
        let (mut has_failed, was_on) = (false, !self.plane.lacks_forwarding());
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let revived = self.plane.revive_name_server().await;
            match &revived {
                Ok(true) => tracing::warn!(
                    "the process that answers the DNS queries of containers had ended, and runs again"
                ),
                Err(error) if !has_failed => {
                    tracing::error!("containers cannot resolve names: {}", chain(error))
                }
                Ok(false) | Err(_) => {}
            }
            has_failed = revived.is_err();
            if was_on && self.plane.lacks_forwarding() {
                return;
            }
        }
    }

    /// Checks at regular intervals whether the kernel still has the wanted network configuration, restores it, and
    /// repeats failed changes. Runs as long as the agent.
    pub(crate) async fn keep_applied(&self) {
        let mut last = None::<Instant>;
        loop {
            tokio::select! {
                () = tokio::time::sleep(REPAIR_EVERY) => {}
                () = self.retry.notified() => tokio::time::sleep(RETRY_PAUSE).await,
                () = self.watch_names_and_forwarding() => {}
                () = self.firewall_reloaded() => {
                    let pause = last.and_then(|last| RELOAD_REPAIR_EVERY.checked_sub(last.elapsed()));
                    tokio::time::sleep(pause.unwrap_or_default().max(RELOAD_PAUSE)).await;
                    last = Some(Instant::now());
                }
            }
            // No other change is applied during a repair.
            let _applied = self.applied.lock().await;
            match self.plane.repair().await {
                Ok(repaired) => {
                    if repaired.changed > 0 {
                        tracing::warn!(
                            "restored {} firewall elements, routes or host entries of the container network, which another program or a person had changed: \
                             this also happens when a firewall is reloaded",
                            repaired.changed
                        );
                    }
                    let isolated = isolated_hosts(&self.inputs.lock().wanted(self.node()));
                    self.note_problems(repaired, isolated);
                    self.add_routes().await;
                }
                Err(error) => {
                    tracing::error!(
                        "cannot repair the container network, trying again soon: {}",
                        chain(&error)
                    );
                    self.retry.notify_one();
                }
            }
        }
    }
}

/// Wakes the receivers only if the value has changed.
fn send_if_new<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|known| {
        let differs = *known != value;
        *known = value;
        differs
    });
}

/// Describes a node whose containers this host cannot reach, and what the operator must do. `None` if all nodes can be
/// reached.
fn isolated_hosts(wanted: &WantedNetwork) -> Option<String> {
    let and_more = |all: usize| match all {
        0 | 1 => String::new(),
        all => format!(" (and {} more)", all - 1),
    };
    if let Some((node, address)) = wanted.without_ipv4.first_key_value() {
        let more = and_more(wanted.without_ipv4.len());
        return Some(format!(
            "node {node}{more} has the address \"{address}\", but containers can reach only nodes with an IPv4 address: give it one with \
             `rswarm swarm join --advertise-addr`, or {}",
            proto::own_address::USE_VPN
        ));
    }
    let node = wanted.without_key.first()?;
    let more = and_more(wanted.without_key.len());
    Some(format!(
        "node {node}{more} has tasks in encrypted networks but no key, so this host sends no packets to these tasks: the log of that node contains the reason why it \
         cannot encrypt"
    ))
}
