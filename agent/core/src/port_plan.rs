//! Decides which ports of a task its node probes for the routes, and whether they keep the task from becoming ready.

use std::collections::{BTreeMap, BTreeSet};

use ingress_core::BackendTls;
use model::assignment::{AssignmentSet, NeededPorts, ServiceAccess};
use model::object::Task;
use model::route_ports::{CHECKED_PORTS_MAX, PortFault, checked_ports, resolve_port};
use model::spec::{PortSpec, Route, RouteProtocol};

use crate::routes::rules::backend_tls;

/// Maximum number of different handshakes that are tried at one port.
const HANDSHAKES_MAX: usize = 8;

/// What the proxy and a task agree on before the first request of a route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteHandshake {
    /// Whether the task must speak HTTP/2.
    pub is_http2: bool,
    /// If present, the task must speak TLS.
    pub tls: Option<BackendTls>,
}

impl RouteHandshake {
    /// `None` for plain HTTP/1.1, and for TCP, whose clients decide how a connection begins.
    fn of(route: &Route, set: &AssignmentSet) -> Option<Self> {
        let tls = route.task_tls.as_ref().map(|tls| {
            let secret = set
                .ingress
                .as_ref()
                .and_then(|ingress| ingress.secrets.get(&tls.ca_secret));
            let text = secret.map(|secret| String::from_utf8_lossy(&secret.spec.data));
            let mut checks = backend_tls(route, tls, text.as_deref());
            // A node without a proxy does not get the secret.
            checks.skips_check |= route.ca_secret().is_some() && secret.is_none();
            checks
        });
        let is_http2 = route.protocol == RouteProtocol::Http2;
        (route.protocol != RouteProtocol::Tcp && (is_http2 || tls.is_some()))
            .then_some(Self { is_http2, tls })
    }
}

/// The ports of one task for the routes of its service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PortPlan {
    /// The ports that the node probes and reports.
    pub probed: BTreeSet<u16>,
    /// The handshakes without which a port does not count as open.
    pub handshakes: BTreeMap<u16, Vec<RouteHandshake>>,
    /// Whether a new task waits for them. Only a rollout does: an expired certificate must not keep a restarted task from its other clients.
    pub awaits_handshakes: bool,
    /// The ports for which a new task waits. `None` stands for a default port that the task lacks.
    awaited: BTreeSet<Option<u16>>,
    /// Earlier ports of the routes, which count where one port is enough.
    fallback: BTreeSet<Option<u16>>,
    is_one_enough: bool,
}

impl PortPlan {
    /// The plan for a task whose image has the only port `exposed`.
    pub fn of(task: &Task, set: &AssignmentSet, exposed: Option<u16>) -> Self {
        let service = set.services.get(&task.service);
        service
            .and_then(|service| Self::new(task, set, &service.access, &service.ports, exposed))
            .unwrap_or_default()
    }

    fn new(
        task: &Task,
        set: &AssignmentSet,
        access: &ServiceAccess,
        published: &[PortSpec],
        exposed: Option<u16>,
    ) -> Option<Self> {
        let check = access.port_check?;
        let resolve = |port: &u16| resolve_port(*port, exposed, published);
        let (ports, moved) = (checked_ports(&access.routes), access.moved_ports.get(&task.id));
        let is_one_enough = check.needed == NeededPorts::One || task.spec_version < check.first_revision;
        let reached = ports
            .iter()
            .map(|port| resolve(moved.and_then(|moved| moved.get(port)).unwrap_or(port)));
        let is_awaited =
            |port: &Option<u16>| check.needed != NeededPorts::Nothing && (port.is_some() || !is_one_enough);
        let ends = moved
            .into_iter()
            .flatten()
            .take(CHECKED_PORTS_MAX)
            .flat_map(|(of_routes, of_task)| [of_routes, of_task]);
        let mut handshakes: BTreeMap<u16, Vec<RouteHandshake>> = BTreeMap::new();
        for route in &access.routes {
            if let Some(handshake) = RouteHandshake::of(route, set)
                && let Some(port) = checked_ports(std::slice::from_ref(route))
                    .first()
                    .and_then(resolve)
            {
                let known = handshakes.entry(port).or_default();
                if known.len() < HANDSHAKES_MAX && !known.contains(&handshake) {
                    known.push(handshake);
                }
            }
        }
        Some(Self {
            handshakes,
            awaits_handshakes: check.first_revision != 0 && !is_one_enough,
            probed: ports
                .iter()
                .chain(ends)
                .chain(&access.fallback_ports)
                .filter_map(resolve)
                .collect(),
            fallback: access.fallback_ports.iter().map(resolve).collect(),
            awaited: reached.filter(is_awaited).collect(),
            is_one_enough,
        })
    }

    /// The reason why a new task is not ready, if `found` tells which ports have accepted a connection.
    pub fn fault(&self, found: &BTreeMap<u16, bool>) -> Option<PortFault> {
        let is_open = |port: &Option<u16>| port.is_some_and(|port| found.get(&port) == Some(&true));
        if self.is_one_enough && self.awaited.iter().chain(&self.fallback).any(is_open) {
            return None;
        }
        let missing = self.awaited.iter().find(|port| !is_open(port))?;
        Some(missing.map_or(PortFault::Unresolved, PortFault::Closed))
    }
}

#[cfg(test)]
mod tests {
    use model::assignment::PortCheck;
    use model::spec::TaskTls;

    use super::*;

    #[test]
    fn a_port_has_a_bounded_number_of_different_handshakes() {
        use RouteProtocol::{Http1, Http2, Tcp};
        for (protocol, has_tls, wanted) in [
            (Http1, false, 0),
            (Tcp, true, 0),
            (Http2, false, 1),
            (Http1, true, HANDSHAKES_MAX),
        ] {
            let route = |number| Route {
                host: format!("{number}.test"),
                protocol,
                task_tls: has_tls.then(TaskTls::default),
                ..Route::default()
            };
            let access = ServiceAccess {
                routes: (0..=HANDSHAKES_MAX).map(route).collect(),
                port_check: Some(PortCheck {
                    needed: NeededPorts::All,
                    first_revision: 0,
                }),
                ..ServiceAccess::default()
            };
            let plan = PortPlan::new(
                &Task::default(),
                &AssignmentSet::default(),
                &access,
                &[],
                Some(80),
            )
            .unwrap();
            assert_eq!(
                plan.handshakes.get(&80).map_or(0, Vec::len),
                wanted,
                "{protocol:?}"
            );
            assert!(!plan.awaits_handshakes, "no rollout is active");
        }
    }

    #[test]
    fn a_new_task_waits_for_the_ports_that_it_needs() {
        use NeededPorts::{All, Nothing, One};
        use PortFault::{Closed, Unresolved};
        // The task has revision 1 and listens at 80. The port 90 of routes is its port 80.
        for (name, ports, exposed, needed, first_revision, wanted) in [
            ("all are open", [0, 80], Some(80), All, 0, None),
            ("a second EXPOSE", [0, 81], None, All, 0, Some(Unresolved)),
            ("a wrong port", [80, 81], None, All, 0, Some(Closed(81))),
            ("a moved port", [90, 90], None, All, 0, None),
            ("an old task and a new route", [80, 81], None, All, 2, None),
            ("a task that wakes", [0, 81], None, One, 0, Some(Closed(81))),
            ("the route never worked", [0, 81], None, Nothing, 0, None),
        ] {
            let task = Task::default();
            let access = ServiceAccess {
                routes: ports
                    .map(|port| Route {
                        port,
                        ..Route::default()
                    })
                    .into(),
                moved_ports: [(task.id, [(90, 80)].into())].into(),
                fallback_ports: [70].into(),
                port_check: Some(PortCheck {
                    needed,
                    first_revision,
                }),
                ..ServiceAccess::default()
            };
            let plan = PortPlan::new(&task, &AssignmentSet::default(), &access, &[], exposed).unwrap();
            assert_eq!(plan.fault(&[(80, true)].into()), wanted, "{name}");
            let needs_all = (needed, first_revision) == (All, 0);
            assert_eq!(plan.fault(&[(70, true)].into()).is_some(), needs_all, "{name}");
            assert!(plan.probed.is_superset(&[70, 80, 90].into()), "{name}");
        }
    }
}
