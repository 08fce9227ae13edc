//! Probes the ports at which routes reach a task, until each has accepted a connection and the handshakes of its routes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use agent_core::Seen;
use agent_core::health::Health;
use agent_core::port_plan::PortPlan;
use ingress_core::BackendTls;
use model::object::{ContainerStatus, Task};
use model::route_ports::PortFault;
use model::spec::{RouteProtocol, TaskPort};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::Worker;
use crate::tasks::context::TaskContext;

/// A port counts as closed after this time without a connection. The probes go on.
const CLOSED_AFTER: Duration = Duration::from_secs(3);
/// Pause between the first probes. Most programs listen within milliseconds, and a request may be waiting.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// Longest pause between two probes.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Time for one handshake. A program may listen some seconds before it answers.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after a failed handshake, which the task may write to its log.
const HANDSHAKE_PAUSE: Duration = Duration::from_secs(5);

enum ProbeResult {
    Open,
    Closed,
    /// The port accepts connections, but a handshake fails for this reason.
    Mismatch(String),
}

/// The probes of one task, and their results.
pub(super) struct PortProbes {
    found: BTreeMap<TaskPort, bool>,
    /// The ports that have a probe in `running`.
    busy: BTreeSet<TaskPort>,
    running: JoinSet<(TaskPort, ProbeResult)>,
    /// The plan that the results and the running probes are about.
    plan: PortPlan,
    mismatches: BTreeMap<TaskPort, String>,
    /// Why the task does not become ready.
    pub(super) fault: Option<String>,
}

impl PortProbes {
    /// Begins with the results that an earlier agent has reported.
    pub(super) fn of(task: &Task) -> Self {
        let reported = task.status.container.as_ref().and_then(|c| c.route_ports.clone());
        Self {
            found: reported.unwrap_or_default(),
            busy: BTreeSet::new(),
            running: JoinSet::new(),
            plan: PortPlan::default(),
            mismatches: BTreeMap::new(),
            fault: None,
        }
    }

    /// Waits for the next result, and stores it. Waits for ever without a probe.
    pub(super) async fn take_result(&mut self) {
        let Some(Ok((port, result))) = self.running.join_next().await else {
            return std::future::pending().await;
        };
        self.busy.remove(&port);
        self.found
            .insert(port.clone(), matches!(result, ProbeResult::Open));
        if let ProbeResult::Mismatch(reason) = result {
            // A reason may contain the time, and each new one costs an entry of the log.
            self.mismatches.entry(port).or_insert(reason);
        } else {
            self.mismatches.remove(&port);
        }
    }

    /// The numbers of the ports at which routes reach the task.
    pub(super) fn numbers(&self) -> impl Iterator<Item = u16> {
        self.plan.probed.keys().map(|port| port.number)
    }

    /// Why a port that accepts connections does not serve its routes.
    pub(super) fn mismatch(&self) -> Option<String> {
        self.mismatches.values().next().cloned()
    }

    /// Forgets the results that say nothing about this plan.
    fn follow(&mut self, plan: &PortPlan) {
        // A secret may get other authorities under the same name.
        let is_outdated = |port: &TaskPort| {
            self.plan
                .probed
                .get(port)
                .is_some_and(|check| plan.probed.get(port) != Some(check))
        };
        self.found
            .retain(|port, _| plan.probed.contains_key(port) && !is_outdated(port));
        self.mismatches.retain(|port, _| self.found.contains_key(port));
        if self.busy.iter().any(is_outdated) {
            self.running = JoinSet::new();
            self.busy.clear();
        }
        self.plan.clone_from(plan);
    }
}

async fn try_handshake(
    context: &TaskContext,
    task: &Task,
    socket: TcpStream,
    address: SocketAddr,
    protocol: RouteProtocol,
    tls: Option<BackendTls>,
    is_passthrough: bool,
) -> std::io::Result<()> {
    let public = if tls
        .as_ref()
        .is_some_and(|tls| tls.authorities.is_none() && !tls.skips_check)
    {
        tokio::task::spawn_blocking(|| rustls_native_certs::load_native_certs().certs).await?
    } else {
        Vec::new()
    };
    let second = async { context.network.dial(task.id, address).await.ok() };
    if let (RouteProtocol::Tcp, Some(tls)) = (protocol, &tls) {
        let attempt = Box::pin(ingress_proxy::probe_tcp_backend(
            socket,
            second,
            tls.clone(),
            is_passthrough,
            public,
        ));
        return tokio::time::timeout(HANDSHAKE_TIMEOUT, attempt).await?;
    }
    let is_http2 = protocol == RouteProtocol::Http2;
    let attempt = ingress_proxy::probe_backend(socket, second, is_http2, tls, public);
    tokio::time::timeout(HANDSHAKE_TIMEOUT, attempt).await?
}

async fn probe(
    context: Arc<TaskContext>,
    task: Arc<Task>,
    port: TaskPort,
    tls: Option<BackendTls>,
    is_passthrough: bool,
    mut pause: Duration,
) -> ProbeResult {
    let ip = task.addresses.first().map(|(_, ip)| *ip);
    let address = SocketAddr::new(ip.unwrap_or(Ipv4Addr::LOCALHOST.into()), port.number);
    let connect = async {
        loop {
            if let Ok(socket) = context.network.dial(task.id, address).await {
                break socket;
            }
            tokio::time::sleep(pause).await;
            pause = (pause + pause / 8).min(PAUSE_MAX);
        }
    };
    let Ok(socket) = tokio::time::timeout(CLOSED_AFTER, connect).await else {
        return ProbeResult::Closed;
    };
    let kind = match port.protocol {
        _ if tls.is_some() => "the TLS handshake",
        // The clients decide how a connection begins.
        RouteProtocol::Tcp => return ProbeResult::Open,
        RouteProtocol::Http1 => "plain HTTP/1.1",
        RouteProtocol::Http2 => "the HTTP/2 handshake",
    };
    let Err(error) = try_handshake(
        &context,
        &task,
        socket,
        address,
        port.protocol,
        tls,
        is_passthrough,
    )
    .await
    else {
        return ProbeResult::Open;
    };
    let key = if port.protocol == RouteProtocol::Tcp {
        "tls"
    } else {
        "protocol"
    };
    let (port, cause) = (port.number, error.to_string().replace(char::is_control, " "));
    ProbeResult::Mismatch(format!(
        "{kind} at port {port} of a route fails ({cause}): correct the route's {key} or task_tls"
    ))
}

impl Worker {
    fn port_plan(&self, exposed: Option<u16>) -> PortPlan {
        PortPlan::of(&self.task, &self.order.borrow().set, exposed)
    }

    /// The error of a new task whose image lacks the port of a route. It comes before the managers stop the task's predecessor.
    pub(super) fn missing_port(&self) -> Option<String> {
        let fault = self.port_plan(self.exposed_port).fault(&self.ports.found)?;
        (fault == PortFault::Unresolved && !self.local.served).then(|| fault.to_string())
    }

    /// Starts the missing probes, and holds a new task back for their results. A task that has had clients keeps them.
    pub(super) fn review_ports(&mut self) {
        self.ports.fault = None;
        if self.local.seen != Seen::Running(Health::Healthy) || !self.task.desired.is_live() {
            return;
        }
        let plan = self.port_plan(self.container.as_ref().and_then(|c| c.exposed_port));
        let ports = &mut self.ports;
        ports.follow(&plan);
        for (port, tls) in &plan.probed {
            let pause = match ports.found.get(port) {
                Some(true) => continue,
                Some(false) => PAUSE_MAX,
                None => FIRST_PAUSE,
            };
            if ports.busy.insert(port.clone()) {
                let (port, has_failed) = (port.clone(), ports.mismatches.contains_key(port));
                let result = probe(
                    self.context.clone(),
                    self.task.clone(),
                    port.clone(),
                    tls.clone(),
                    plan.is_passthrough(&port),
                    pause,
                );
                ports.running.spawn(async move {
                    if has_failed {
                        tokio::time::sleep(HANDSHAKE_PAUSE).await;
                    }
                    (port, result.await)
                });
            }
        }
        let mut passed = ports.found.clone();
        // Outside a rollout, a port that accepts connections is enough. The first report still has all results.
        if !plan.awaits_handshakes && passed.len() == plan.probed.len() {
            passed.extend(ports.mismatches.keys().map(|port| (port.clone(), true)));
        }
        let fault = plan.fault(&passed).filter(|_| !self.local.served);
        self.local.readiness.await_port(fault.is_some());
        // Each reason costs an entry of the log, so a usual start has none.
        ports.fault = fault.and_then(|fault| match fault {
            PortFault::Closed(number) => {
                let has_failed = ports
                    .found
                    .iter()
                    .any(|(port, is_open)| port.number == number && !is_open);
                has_failed.then(|| ports.mismatch().unwrap_or_else(|| fault.to_string()))
            }
            PortFault::Unresolved => Some(fault.to_string()),
        });
    }

    /// The status of the container, with the results of the probes from the first report as Running on. A task that only waits
    /// for a closed port reports them earlier, so that the routes of its open ports can serve.
    pub(super) fn container_status(&self) -> Option<ContainerStatus> {
        let is_partly_open = self.ports.fault.is_some()
            && self.local.readiness.lacks_only_port()
            && self.ports.found.values().any(|is_open| *is_open);
        Some(ContainerStatus {
            route_ports: (self.local.served || is_partly_open).then(|| self.ports.found.clone()),
            check: self.task.check_standing().max(self.container.as_ref()?.check),
            listening: self.sockets.watch.found().cloned().map(Box::new),
            has_broken_disk: (self.task.volumes.iter())
                .any(|claim| self.context.volumes.why_disk_is_broken(&claim.name).is_some()),
            ..self.container.clone()?
        })
    }
}
