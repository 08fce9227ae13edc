//! Reads the sockets of a running task from the kernel, to report the ports on which it listens.

use std::collections::BTreeSet;

use agent_core::Seen;
use agent_core::listening::{SocketWatch, is_standby, ports_of_service};
use model::Timestamp;
use model::object::{Listening, Task};
use model::spec::{Protocol, SocketPort};
use net::OpenPorts;

use super::Worker;
use crate::clock::boottime;
use crate::exposed_ports::exposed_ports;

/// The search for the ports of one task.
pub(super) struct TaskSockets {
    pub(super) watch: SocketWatch,
    /// The ports that the image exposes; `None`: it was not read yet.
    pub(super) exposed: Option<Vec<(Protocol, u16)>>,
}

impl TaskSockets {
    pub(super) fn of(task: &Task) -> Self {
        Self {
            watch: SocketWatch::of(task),
            exposed: None,
        }
    }
}

fn look_of(open: &OpenPorts, has_check: bool) -> Listening {
    let udp = open.udp.iter().flatten().copied().map(SocketPort::udp);
    Listening {
        declared: open.tcp.iter().copied().map(SocketPort::tcp).chain(udp).collect(),
        has_any_port: open.has_any,
        has_check,
        has_all_declared: false,
        has_udp_list: open.udp.is_some(),
    }
}

impl Worker {
    /// Reads the sockets if that is due, which it is before the first report as Running. Returns the time of the next look.
    pub(super) async fn review_sockets(&mut self) -> Option<Timestamp> {
        let runs = self.local.served && matches!(self.local.seen, Seen::Running(_));
        if !runs || self.seat.is_some() || self.task.spec.host_network {
            return None;
        }
        if self.sockets.exposed.is_none() {
            // The image may have been removed since the start of the task.
            let image = self.look_for_image().await.ok().and_then(Result::ok);
            self.sockets.exposed = Some(exposed_ports(image.as_ref(), &[]));
        }
        self.declare_ports();
        let rest = self.context.statuses.pause_for_starts();
        if self.sockets.watch.next_look(rest)? <= boottime() {
            let has_check = self.checks.has_probes() || self.pod.as_ref().is_some_and(|pod| pod.has_check());
            match self.context.network.open_ports(self.id).await {
                Ok(open) => self.sockets.watch.add(&look_of(&open, has_check)),
                Err(error) => tracing::debug!(%error, task = %self.id, "cannot read the sockets of a task"),
            }
            self.sockets.watch.looked(boottime());
        }
        self.sockets.watch.next_look(rest)
    }

    fn declare_ports(&mut self) {
        let of_service = ports_of_service(&self.task, &self.order.borrow().set).cloned();
        self.sockets.watch.knows_service = self.order.borrow().set.services.contains_key(&self.task.service);
        if is_standby(&self.task, &self.order.borrow().set) {
            self.sockets.watch.standby_at = Some(boottime());
        }
        let published = self
            .task
            .host_ports
            .iter()
            .map(|port| (port.protocol, port.target));
        let own = published.chain(self.sockets.exposed.iter().flatten().copied());
        let mut ports: BTreeSet<SocketPort> = of_service.unwrap_or_default();
        ports.extend(SocketPort::watched(own));
        ports.extend(self.ports.numbers().map(SocketPort::tcp));
        self.sockets.watch.declare(ports);
    }
}
