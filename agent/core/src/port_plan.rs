//! Decides which ports of a task its node probes for the routes, and whether they keep the task from becoming ready.

use std::collections::{BTreeMap, BTreeSet};

use ingress_core::BackendTls;
use model::assignment::{AssignmentSet, NeededPorts, ServiceAccess};
use model::object::Task;
use model::route_ports::{CHECKED_PORTS_MAX, PortFault, checked_ports};
use model::spec::{PortSpec, RouteTls, TaskPort};

use crate::routes::rules::backend_tls;

/// The ports of one task for the routes of its service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PortPlan {
    /// The ports that the node probes and reports, each with the check of its certificate.
    pub probed: BTreeMap<TaskPort, Option<BackendTls>>,
    /// Whether a new task waits for good handshakes. Only a rollout does: an expired certificate must not keep a restarted task from its other clients.
    pub awaits_handshakes: bool,
    /// The ports for which a new task waits. `None` stands for a default port that the task lacks.
    awaited: BTreeSet<Option<TaskPort>>,
    is_one_enough: bool,
    /// The ports of logins, of which a new task needs one.
    logins: BTreeSet<TaskPort>,
    /// The handshakes of the routes with `tls: passthrough`, each with the number 0.
    passed_through: BTreeSet<TaskPort>,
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
        let resolve = |port: &TaskPort| port.resolved(exposed, published);
        let is_old = task.spec_version < check.first_revision;
        let is_one_enough = check.needed == NeededPorts::One || is_old;
        let kept = access.handovers.iter().filter(|handover| handover.is_whole);
        let (moved, unfit) = (access.moved_ports.get(&task.id), access.unfit_ports.get(&task.id));
        let mut ports = checked_ports(&access.routes);
        ports.extend(checked_ports(&Vec::from_iter(
            kept.map(|handover| handover.route.clone()),
        )));
        ports.retain(|port| unfit.is_none_or(|unfit| !unfit.contains(port)));
        let own = |port| resolve(moved.and_then(|moved| moved.get(port)).unwrap_or(port));
        let own = Vec::from_iter(ports.iter().take(CHECKED_PORTS_MAX).map(own));
        let is_awaited = |port: &Option<TaskPort>| {
            check.needed != NeededPorts::Nothing && (port.is_some() || !is_one_enough)
        };
        let check_of = |port: &TaskPort| {
            let mut tls = backend_tls(port, set, access)?;
            let name = port.tls.as_ref()?.authority().filter(|_| !is_old);
            if let Some(new) = name.and_then(|name| access.new_authorities.get(&name)) {
                tls.authorities = Some(new.clone());
            }
            Some(tls)
        };
        Some(Self {
            logins: access
                .login_ports
                .iter()
                .filter(|_| access.awaits_login_port && !is_old)
                .cloned()
                .collect(),
            awaits_handshakes: check.first_revision != 0 && !is_one_enough,
            probed: own
                .iter()
                .flatten()
                .chain(&access.login_ports)
                .map(|port| (port.clone(), check_of(port)))
                .collect(),
            awaited: own.into_iter().filter(is_awaited).collect(),
            is_one_enough,
            passed_through: access
                .routes
                .iter()
                .chain(access.handovers.iter().map(|handover| &handover.route))
                .filter(|route| route.tls == RouteTls::Passthrough)
                .map(|route| route.task_port().at(0))
                .collect(),
        })
    }

    /// Whether the clients make the handshake of a port, and not the proxy.
    pub fn is_passthrough(&self, port: &TaskPort) -> bool {
        self.passed_through.contains(&port.at(0))
    }

    /// The reason why a new task is not ready, if `found` tells which ports have accepted a connection.
    pub fn fault(&self, found: &BTreeMap<TaskPort, bool>) -> Option<PortFault> {
        self.fault_of_routes(found).or_else(|| {
            let first = self.logins.first()?;
            let answers = self.logins.iter().any(|port| found.get(port) == Some(&true));
            (!answers).then_some(PortFault::Closed(first.number))
        })
    }

    fn fault_of_routes(&self, found: &BTreeMap<TaskPort, bool>) -> Option<PortFault> {
        let is_open =
            |port: &Option<TaskPort>| port.as_ref().is_some_and(|port| found.get(port) == Some(&true));
        if self.is_one_enough && self.awaited.iter().any(is_open) {
            return None;
        }
        let missing = self.awaited.iter().find(|port| !is_open(port))?;
        Some(
            missing
                .as_ref()
                .map_or(PortFault::Unresolved, |port| PortFault::Closed(port.number)),
        )
    }
}

#[cfg(test)]
mod tests {
    use model::assignment::PortCheck;
    use model::spec::{Route, TaskTls};

    use super::*;

    #[test]
    fn a_login_server_waits_for_one_port_of_its_logins() {
        let access = ServiceAccess {
            routes: vec![Route {
                port: 70,
                ..Route::default()
            }],
            awaits_login_port: true,
            login_ports: [80, 81].map(TaskPort::plain).into(),
            port_check: Some(PortCheck {
                needed: NeededPorts::One,
                first_revision: 0,
            }),
            ..ServiceAccess::default()
        };
        let plan = PortPlan::new(&Task::default(), &AssignmentSet::default(), &access, &[], None).unwrap();
        let fault =
            |open: &[u16]| plan.fault(&open.iter().map(|port| (TaskPort::plain(*port), true)).collect());
        assert_eq!(plan.probed.len(), 3);
        assert_eq!(fault(&[70]), Some(PortFault::Closed(80)));
        assert_eq!(fault(&[81]), Some(PortFault::Closed(70)));
        assert_eq!(fault(&[70, 81]), None);
    }

    #[test]
    fn a_node_without_a_proxy_checks_the_authority_too() {
        let route = Route {
            task_tls: Some(TaskTls {
                ca_secret: "ca".into(),
                ca_version: Some(model::SecretId(2)),
                ..TaskTls::default()
            }),
            ..Route::default()
        };
        let passed = Route {
            host: "a.test".into(),
            tls: RouteTls::Passthrough,
            ..Route::default()
        };
        let [port, passed_port] = [&route, &passed].map(|route| route.task_port().at(80));
        let authority = port.tls.as_ref().unwrap().authority().unwrap();
        let access = ServiceAccess {
            authorities: [
                ("ca".into(), "other".into()),
                (authority.clone(), "pem and earlier".into()),
            ]
            .into(),
            new_authorities: [(authority, "pem".into())].into(),
            routes: vec![route, passed],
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
        let check = plan.probed[&port].as_ref().unwrap();
        assert_eq!(
            (check.authorities.as_deref(), check.skips_check),
            (Some("pem"), false)
        );
        assert!(!plan.awaits_handshakes, "no rollout is active");
        assert!(plan.is_passthrough(&passed_port) && !plan.is_passthrough(&port));
    }

    #[test]
    fn a_new_task_waits_for_the_ports_that_it_needs() {
        use NeededPorts::{All, Nothing, One};
        use PortFault::{Closed, Unresolved};
        let plain = TaskPort::plain;
        // The task has revision 1 and listens at 80. The port 90 of routes is its port 80, and it must not serve the port 70.
        for (name, ports, exposed, needed, first_revision, wanted) in [
            ("all are open", [0, 80], Some(80), All, 0, None),
            ("a second EXPOSE", [0, 81], None, All, 0, Some(Unresolved)),
            ("a wrong port", [80, 81], None, All, 0, Some(Closed(81))),
            ("a moved port", [90, 90], None, All, 0, None),
            ("a port of another kind", [70, 80], None, All, 0, None),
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
                moved_ports: [(task.id, [(plain(90), plain(80))].into())].into(),
                unfit_ports: [(task.id, [plain(70)].into())].into(),
                port_check: Some(PortCheck {
                    needed,
                    first_revision,
                }),
                ..ServiceAccess::default()
            };
            let plan = PortPlan::new(&task, &AssignmentSet::default(), &access, &[], exposed).unwrap();
            assert_eq!(plan.fault(&[(plain(80), true)].into()), wanted, "{name}");
            let probes = |number| plan.probed.contains_key(&plain(number));
            assert!(!probes(70) && !probes(90), "{name}");
        }
    }
}
