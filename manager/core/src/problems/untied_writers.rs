//! Warns of a Compose service whose failover would leave its files behind. Only its owner knows whether the nodes share them.

use model::object::Service;
use model::problem::ProblemKind;
use model::spec::{Life, Mount};

use super::findings::{Findings, service_object};
use crate::schedule::filter;
use crate::state::State;

pub(super) fn find(state: &State, out: &mut Findings) {
    for service in state.services() {
        if !service.is_stopped && service.spec.one_off_of().is_none() {
            report(state, service, out);
        }
    }
}

/// Adds the problem if the service writes to a path of its host, states no placement, and may run on several nodes.
fn report(state: &State, service: &Service, out: &mut Findings) {
    let (name, task) = (&service.spec.name, &service.spec.task);
    let is_placed = service.spec.mode.is_global()
        || !task.placement.constraints.is_empty()
        || !task.placement.spread.is_empty()
        || task.placement.max_replicas_per_node > 0;
    if is_placed || task.life() != Life::Compose {
        return;
    }
    let mut written = task
        .mounts()
        .filter(|mount| !mount.read_only)
        .filter_map(Mount::node_path);
    let mut nodes = state.nodes().filter(|node| filter::may_run(state, node, service));
    if let Some(path) = written.find(|path| Mount::may_become_folder(path))
        && nodes.nth(1).is_some()
    {
        let summary = format!("Service {name} can start on a node without its files in {path:.200}");
        let command = format!("rswarm service ps {name}");
        let raw = out.add(
            ProblemKind::ProtectionIneffective,
            service_object(service),
            summary,
            command,
        );
        // A volume with the name of the service can have a problem of this kind too.
        raw.problem.subject = format!("{name}/paths");
        raw.because("nothing ties it to a node: write node.hostname==HOST in deploy.placement.constraints, or node.platform.os==linux if all nodes share the files");
    }
}
