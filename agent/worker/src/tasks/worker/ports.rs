//! Probes the ports at which routes reach a task, until each has accepted a connection.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use agent_core::Seen;
use agent_core::health::Health;
use agent_core::port_plan::PortPlan;
use model::object::{ContainerStatus, Task};
use model::route_ports::PortFault;
use tokio::task::JoinSet;

use super::Worker;
use crate::tasks::context::TaskContext;

/// A port counts as closed after this time without a connection. The probes go on.
const CLOSED_AFTER: Duration = Duration::from_secs(3);
/// Pause between the first probes. Most programs listen within milliseconds, and a request may be waiting.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// Longest pause between two probes.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The probes of one task, and their results.
pub(super) struct PortProbes {
    found: BTreeMap<u16, bool>,
    /// The ports that have a probe in `running`.
    busy: BTreeSet<u16>,
    running: JoinSet<(u16, bool)>,
    /// Why the task does not become ready.
    pub(super) fault: Option<PortFault>,
}

impl PortProbes {
    /// Begins with the results that an earlier agent has reported.
    pub(super) fn of(task: &Task) -> Self {
        let reported = task.status.container.as_ref().and_then(|c| c.route_ports.clone());
        Self {
            found: reported.unwrap_or_default(),
            busy: BTreeSet::new(),
            running: JoinSet::new(),
            fault: None,
        }
    }

    /// Waits for the next result, and stores it. Waits for ever without a probe.
    pub(super) async fn take_result(&mut self) {
        let Some(Ok((port, is_open))) = self.running.join_next().await else {
            return std::future::pending().await;
        };
        self.busy.remove(&port);
        self.found.insert(port, is_open);
    }
}

async fn probe(context: Arc<TaskContext>, task: Arc<Task>, port: u16, mut pause: Duration) -> (u16, bool) {
    let ip = task.addresses.first().map(|(_, ip)| *ip);
    let address = SocketAddr::new(ip.unwrap_or(Ipv4Addr::LOCALHOST.into()), port);
    let connect = async {
        while context.network.dial(task.id, address).await.is_err() {
            tokio::time::sleep(pause).await;
            pause = (pause + pause / 8).min(PAUSE_MAX);
        }
    };
    (port, tokio::time::timeout(CLOSED_AFTER, connect).await.is_ok())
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
        ports.found.retain(|port, _| plan.probed.contains(port));
        for port in &plan.probed {
            let pause = match ports.found.get(port) {
                Some(true) => continue,
                Some(false) => PAUSE_MAX,
                None => FIRST_PAUSE,
            };
            if ports.busy.insert(*port) {
                ports
                    .running
                    .spawn(probe(self.context.clone(), self.task.clone(), *port, pause));
            }
        }
        let fault = plan.fault(&ports.found).filter(|_| !self.local.served);
        self.local.readiness.await_port(fault.is_some());
        // Each reason costs an entry of the log, so a usual start has none.
        ports.fault = fault.filter(|fault| match fault {
            PortFault::Closed(port) => ports.found.contains_key(port),
            PortFault::Unresolved => true,
        });
    }

    /// The status of the container, with the results of the probes from the first report as Running on.
    pub(super) fn container_status(&self) -> Option<ContainerStatus> {
        Some(ContainerStatus {
            route_ports: self.local.served.then(|| self.ports.found.clone()),
            ..self.container.clone()?
        })
    }
}
