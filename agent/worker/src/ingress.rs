//! The ingress proxy of this node: the agent starts its process, gives it the routes, and asks it about requests.
//!
//! [`Ingress`] is the handle for the other parts of the agent. `docs/design/ingress.md` explains the life of the process.

mod launch;
mod process;
mod sockets;
mod supervisor;
mod tls_failures;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent_core::routes::{RoutingNode, has_same_routes, service_of_pool, wanted_routes};
use ingress_core::{AccessPage, Counters, MachineState, Table};
use ingress_proxy::Control;
use model::assignment::AssignmentSet;
use model::{NodeId, ServiceId, TaskId};
use proto::identity::Keychain;
use runtime::Runtime;
use tokio::sync::{Mutex, watch};

use crate::blocking::in_place;
use crate::floating::FloatingAddress;
use crate::network::HostNetwork;
use launch::ProxyLauncher;
use supervisor::ProxySupervisor;
use tls_failures::LoggedTlsFailures;

pub use launch::run_ingress_proxy;
pub use sockets::IngressAddresses;
pub(crate) use tls_failures::tls_problem;

/// Longest time that new assignments wait for the proxy. The start of a process takes a small part of it.
const TABLE_LIMIT: Duration = Duration::from_secs(3);

/// Whether the proxy of this node serves, or why not.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct IngressState {
    /// Whether this node has routes.
    pub(crate) is_wanted: bool,
    /// The process that accepts clients.
    pub(crate) pid: Option<u32>,
    /// A sentence for each port that cannot be opened, and for a process that does not start.
    pub(crate) problems: Vec<String>,
}

/// The values from which the table is computed.
#[derive(Clone, Default)]
struct TableInputs {
    /// `None` until a manager has sent assignments. Those in the file of an earlier agent lack the keys.
    set: Option<Arc<AssignmentSet>>,
    withdrawn: BTreeSet<TaskId>,
    /// Increases with every change of the table.
    generation: u64,
}

/// The result of the last round of the supervisor.
#[derive(Default)]
struct IngressReport {
    /// The generation of the inputs that every process has. No process uses an older table.
    generation: u64,
    state: IngressState,
    control: Option<Control>,
    retired: Vec<Control>,
    table: Arc<Table>,
    route_problems: BTreeMap<String, String>,
}

/// The ingress proxy of this node. All clones control the same proxy.
#[derive(Clone)]
pub(crate) struct Ingress {
    parts: Arc<IngressParts>,
}

struct IngressParts {
    floating: FloatingAddress,
    network: Arc<HostNetwork>,
    keychain: Keychain,
    https_port: u16,
    inputs: watch::Sender<TableInputs>,
    report: watch::Sender<IngressReport>,
    has_routes: watch::Sender<bool>,
    supervisor: Mutex<ProxySupervisor>,
    tls_failures: LoggedTlsFailures,
}

impl Ingress {
    /// Takes over the processes of an earlier agent, whose control sockets are in `folder`. They keep their tables.
    pub(crate) async fn open(
        folder: PathBuf,
        addresses: IngressAddresses,
        floating: FloatingAddress,
        runtime: Runtime,
        network: Arc<HostNetwork>,
        keychain: Keychain,
    ) -> std::io::Result<Self> {
        let https_port = addresses.https_port;
        let launcher = ProxyLauncher::new(&folder, runtime, network.clone())?;
        let supervisor = ProxySupervisor::adopt(launcher, addresses).await;
        let parts = Arc::new(IngressParts {
            floating,
            network,
            keychain,
            https_port,
            inputs: watch::Sender::default(),
            report: watch::Sender::default(),
            has_routes: watch::Sender::default(),
            supervisor: Mutex::new(supervisor),
            tls_failures: LoggedTlsFailures::default(),
        });
        parts.publish(&*parts.supervisor.lock().await, 0, &BTreeMap::new());
        Ok(Self { parts })
    }

    /// Gives the proxy the routes of assignments from a manager. Returns whether it has stopped using older ones in time.
    pub(crate) async fn assign(&self, set: Arc<AssignmentSet>) -> bool {
        self.parts.floating.assign(&set, self.parts.keychain.node());
        let mut generation = 0;
        self.parts.inputs.send_if_modified(|inputs| {
            let differs = inputs.set.as_ref().is_none_or(|old| !has_same_routes(old, &set));
            inputs.withdrawn.retain(|id| set.tasks.contains_key(id));
            inputs.set = Some(set);
            inputs.generation += u64::from(differs);
            generation = inputs.generation;
            differs
        });
        let mut report = self.parts.report.subscribe();
        let applied = report.wait_for(|report| report.generation >= generation);
        tokio::time::timeout(TABLE_LIMIT, applied).await.is_ok()
    }

    /// Notes whether a routed task of this host takes requests. The proxy follows this even without a manager.
    pub(crate) fn serve(&self, task: TaskId, serves: bool) {
        self.parts.inputs.send_if_modified(|inputs| {
            let differs = if serves {
                inputs.withdrawn.remove(&task)
            } else {
                inputs.withdrawn.insert(task)
            };
            inputs.generation += u64::from(differs);
            differs
        });
    }

    /// Keeps the proxy running and its table up to date. Runs as long as the agent; the process outlives it.
    pub(crate) async fn run(&self) {
        let parts = &*self.parts;
        let mut supervisor = parts.supervisor.lock().await;
        let mut inputs = parts.inputs.subscribe();
        let mut avoided = parts.network.reachability.avoided_nodes();
        let (mut generation, mut problems) = (0, BTreeMap::new());
        loop {
            let newest = inputs.borrow_and_update().clone();
            if let Some(set) = newest.set.filter(|_| newest.generation != generation) {
                let floating = set.ingress.as_ref().and_then(|ingress| ingress.floating.as_ref());
                let node = RoutingNode {
                    address_in_floating_subnet: floating.and_then(|told| own_address_beside(told.address)),
                    id: parts.keychain.node().unwrap_or(NodeId::NIL),
                    host_address: parts.network.tasks.host_address(),
                    container_sources: parts.network.tasks.container_sources().into(),
                    https_port: parts.https_port,
                    withdrawn: newest.withdrawn,
                };
                // Thousands of routes take longer than other work of the daemon should wait.
                let compute = || wanted_routes(&set, &node);
                let wanted = if set.ingress.is_some() {
                    in_place(compute)
                } else {
                    compute()
                };
                supervisor.set_table(wanted.table);
                (generation, problems) = (newest.generation, wanted.problems);
            }
            let machines = {
                let nodes = avoided.borrow_and_update();
                let silent = nodes
                    .silent
                    .iter()
                    .map(|id| (id.to_string(), MachineState::Silent));
                let down = nodes.down.iter().map(|id| (id.to_string(), MachineState::Down));
                silent.chain(down).collect()
            };
            supervisor.reconcile(&machines).await;
            parts.publish(&supervisor, generation, &problems);
            tokio::select! {
                _ = inputs.changed() => {}
                Ok(()) = avoided.changed() => {}
                () = supervisor.next_event() => {}
            }
        }
    }

    /// Kills all processes of the proxy and forgets the routes. Call this only while [`Self::run`] does not run.
    pub(crate) async fn end(&self) {
        let parts = &*self.parts;
        parts.floating.end().await;
        let mut supervisor = parts.supervisor.lock().await;
        parts.inputs.send_replace(TableInputs::default());
        supervisor.end();
        parts.publish(&supervisor, 0, &BTreeMap::new());
    }

    pub(crate) fn floating(&self) -> &FloatingAddress {
        &self.parts.floating
    }

    /// Whether the proxy serves, or why not.
    pub(crate) fn state(&self) -> IngressState {
        self.parts.report.borrow().state.clone()
    }

    /// Why the proxy does not serve; empty: it serves, or need not. `None` until it has the routes from a manager.
    pub(crate) fn failure(&self) -> Option<String> {
        let report = self.parts.report.borrow();
        (report.generation > 0).then(|| match &report.state {
            state if !state.is_wanted => String::new(),
            state if state.pid.is_none() && state.problems.is_empty() => {
                "the process of the proxy does not run".into()
            }
            state => state.problems.join("; "),
        })
    }

    /// Whether this node has routes.
    pub(crate) fn has_routes(&self) -> watch::Receiver<bool> {
        self.parts.has_routes.subscribe()
    }

    /// The table of the proxy. It contains private keys.
    pub(crate) fn table(&self) -> Arc<Table> {
        self.parts.report.borrow().table.clone()
    }

    /// Why routes cannot work, by their names.
    pub(crate) fn route_problems(&self) -> BTreeMap<String, String> {
        self.parts.report.borrow().route_problems.clone()
    }

    /// The counters of the process that accepts clients. They begin at zero in each process. `None` if none answers.
    pub(crate) async fn counters(&self) -> Option<Counters> {
        Some(self.counters_with_process().await?.1)
    }

    /// Like [`Self::counters`], with the ID of the process.
    pub(crate) async fn counters_with_process(&self) -> Option<(u32, Counters)> {
        let (pid, control) = self.process()?;
        let mut counters = control.counters().await.ok()?;
        self.parts.tls_failures.log_new(&counters);
        let retired = self.parts.report.borrow().retired.clone();
        // A service with a WebSocket in a retired process is not idle.
        for control in retired {
            for (key, old) in control.counters().await.unwrap_or_default().pools {
                let pool = counters.pools.entry(key).or_default();
                pool.in_flight += old.in_flight;
                pool.waiting += old.waiting;
            }
        }
        Some((pid, counters))
    }

    /// The kept lines of the access log from this number on. `None` if no process answers.
    pub(crate) async fn access_log(&self, from: u64) -> Option<AccessPage> {
        self.process()?.1.access_log(from).await.ok()
    }

    /// Waits until a request waits for a sleeping service. This repeats each second while the request waits.
    pub(crate) async fn next_wanted_service(&self) -> ServiceId {
        let mut report = self.parts.report.subscribe();
        loop {
            let control = report.borrow_and_update().control.clone();
            let wanted = async { control?.next_wanted_pool().await.ok() };
            let pool = tokio::select! {
                Some(pool) = wanted => pool,
                _ = report.changed() => continue,
            };
            // Requests also wait while the only task of a service is replaced.
            let inputs = self.parts.inputs.borrow();
            let service = service_of_pool(&pool).and_then(|id| inputs.set.as_ref()?.services.get(&id));
            if let Some(service) = service.filter(|service| service.access.is_asleep) {
                return service.id;
            }
        }
    }

    fn process(&self) -> Option<(u32, Control)> {
        let report = self.parts.report.borrow();
        report.state.pid.zip(report.control.clone())
    }
}

impl IngressParts {
    /// Shows the state of the supervisor to the other parts of the agent, and logs new problems.
    fn publish(&self, supervisor: &ProxySupervisor, generation: u64, problems: &BTreeMap<String, String>) {
        let (table, serving) = (supervisor.table().unwrap_or_default(), supervisor.serving());
        let mut route_problems = problems.clone();
        for unusable in supervisor.unusable() {
            // The name is that of a route or of its host.
            let of_host = table.hosts.get(&unusable.name).into_iter().flatten();
            let is_route = |id: &&String| **id == unusable.name;
            let ids: Vec<_> = of_host.map(|route| &route.id).collect();
            let named = if ids.is_empty() || ids.iter().any(is_route) {
                vec![&unusable.name]
            } else {
                ids
            };
            for id in named {
                route_problems
                    .entry(id.clone())
                    .or_insert_with(|| unusable.cause.clone());
            }
        }
        let state = IngressState {
            is_wanted: table.needs_proxy() || serving.is_some(),
            pid: serving.map(|process| process.pid),
            problems: supervisor.problems(),
        };
        self.network
            .host_ports
            .set_proxy_addresses(supervisor.listens_at());
        let is_wanted = state.is_wanted;
        self.has_routes
            .send_if_modified(|known| std::mem::replace(known, is_wanted) != is_wanted);
        let before = self.report.send_replace(IngressReport {
            generation,
            state,
            control: serving.map(|process| process.control.clone()),
            retired: supervisor
                .retired()
                .map(|process| process.control.clone())
                .collect(),
            table,
            route_problems,
        });
        let now = self.report.borrow();
        for problem in now
            .state
            .problems
            .iter()
            .filter(|p| !before.state.problems.contains(p))
        {
            tracing::warn!("{problem}");
        }
        for (route, problem) in &now.route_problems {
            if before.route_problems.get(route) != Some(problem) {
                tracing::warn!(route, "{problem}");
            }
        }
    }
}

/// The address of this host in the subnet of the floating address. After an error, its callers keep the floating one.
fn own_address_beside(floating: ipnet::IpNet) -> Option<std::net::IpAddr> {
    net::FloatingLink::open(floating)
        .and_then(|mut link| link.own_address())
        .inspect_err(|error| {
            tracing::warn!(
                "cannot find this host's address beside {floating}: {}",
                causes::chain(error)
            )
        })
        .ok()?
}
