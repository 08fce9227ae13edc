//! Tells nodes the declared ports of a service, and which of its tasks do not listen on them.

use std::sync::Arc;

use model::assignment::ServiceAccess;
use model::object::{Listening, Service, Task};
use model::spec::SocketPort;

/// Adds the ports of the `placed` tasks. A port that one revision declares counts for all, because clients do not know revisions.
pub(super) fn add(access: &mut ServiceAccess, service: &Service, placed: &[&Arc<Task>]) {
    let reports = || {
        placed
            .iter()
            .filter_map(|task| Some((task.id, Listening::of(task)?)))
    };
    let open = reports().flat_map(|(_, listening)| listening.declared.iter().copied());
    let containers = placed.iter().filter_map(|task| task.status.container.as_ref());
    let of_tasks = containers.flat_map(|container| {
        let routed = container.route_ports.iter().flatten();
        let numbers = routed.map(|(port, _)| port.number).chain(container.exposed_port);
        numbers.map(SocketPort::tcp)
    });
    let previous = service
        .previous_spec
        .iter()
        .filter(|_| service.is_between_specs());
    let of_specs = std::iter::once(&*service.spec)
        .chain(previous.map(|spec| &**spec))
        // A long `expose` must not push the published ports beyond the limit.
        .flat_map(|spec| spec.target_ports().into_iter().chain(spec.watched_ports()));
    for port in open.chain(of_tasks).chain(of_specs) {
        if access.declared_ports.len() == Listening::PORTS_MAX {
            break;
        }
        access.declared_ports.insert(port);
    }
    let closed = reports().map(|(task, listening)| (task, listening.closed_among(&access.declared_ports)));
    access.closed_ports = closed.filter(|(_, ports)| !ports.is_empty()).collect();
}
