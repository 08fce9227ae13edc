//! No two services publish the same port: in the whole cluster for ingress ports, and on the same node for host ports
//! (I30). A stopped service publishes none.

use std::collections::BTreeMap;

use model::object::Task;
use model::spec::PublishMode;
use model::task_state::{DesiredState, TaskState};

use super::Seen;

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    let mut cluster = BTreeMap::new();
    for service in seen.after.services().filter(|s| !s.is_stopped) {
        for port in service
            .endpoint
            .ports
            .iter()
            .filter(|p| p.mode == PublishMode::Ingress)
        {
            let place = (port.protocol, port.published);
            if port.published == 0 || cluster.insert(place, service.id).is_some() {
                return Err(format!(
                    "two services publish port {}, or the port is 0",
                    port.published
                ));
            }
        }
    }
    let mut nodes = BTreeMap::new();
    let open = seen
        .after
        .tasks()
        .filter(|t| !t.status.state.is_terminal() && holds(t));
    for task in open {
        for port in &task.host_ports {
            let Some(node) = task.node else { continue };
            let owner = cluster.get(&(port.protocol, port.published));
            if port.published == 0 || owner.is_some_and(|owner| *owner != task.service) {
                let (name, port) = (task.name(), port.published);
                return Err(format!(
                    "task {name} has the host port {port}, which another service publishes, or the port is 0"
                ));
            }
            if let Some(other) = nodes.insert((node, port.protocol, port.published), task.name()) {
                return Err(format!(
                    "tasks {other} and {} both have port {} of the same node",
                    task.name(),
                    port.published
                ));
            }
        }
    }
    Ok(())
}

/// Whether a task has a process or may start one. This is false for replacement tasks that have not started yet, and
/// for tasks that were stopped before their start.
fn holds(task: &Task) -> bool {
    task.desired == DesiredState::Running || task.status.state >= TaskState::Starting
}
