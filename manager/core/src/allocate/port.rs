//! Chooses the numbers of published ports for which the user requests no number.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use model::NodeId;
use model::object::{Node, Task};
use model::spec::{PortSpec, Protocol};

use crate::state::State;

/// Port numbers that the cluster chooses for published ports, as in Docker.
const RANGE: RangeInclusive<u16> = 30_000..=*PortSpec::CHOSEN.end();
/// More port numbers for the host ports of one node. They are used when [`RANGE`] has no free number left. There are
/// more of them than a node can have tasks.
const MORE: RangeInclusive<u16> = *PortSpec::CHOSEN.start()..=29_999;

/// The port numbers in use by the cluster, by services, by the given tasks and by programs of the given nodes. Host ports of services
/// count on all nodes, because otherwise clients could not tell two services apart.
fn used<'a>(
    state: &'a State,
    protocol: Protocol,
    tasks: impl Iterator<Item = &'a Arc<Task>>,
    nodes: impl Iterator<Item = &'a Arc<Node>>,
) -> BTreeSet<u16> {
    let live = tasks.filter(|t| !t.status.state.is_terminal());
    let ports = state.services().flat_map(|s| &s.endpoint.ports);
    let ports = ports.chain(live.flat_map(|t| &t.host_ports));
    let programs = nodes.flat_map(|n| &n.description.ports_in_use);
    (ports.filter(|p| p.protocol == protocol).map(|p| p.published))
        .chain(programs.filter(|p| p.protocol == protocol).map(|p| p.port))
        .chain(state.data_path_port().filter(|_| protocol == Protocol::Udp))
        .collect()
}

/// The lowest free port number in [`RANGE`] that is not in `taken`.
pub(crate) fn free_port(state: &State, protocol: Protocol, taken: &[u16]) -> Option<u16> {
    let used = used(state, protocol, state.tasks(), state.nodes());
    RANGE
        .into_iter()
        .find(|p| !taken.contains(p) && !used.contains(p))
}

/// The host ports of a task on its new node. A port with the number 0 gets a free number of this node.
pub(crate) fn ports_on(state: &State, node: NodeId, task: &Task) -> Vec<PortSpec> {
    let mut ports = task.host_ports.clone();
    for at in 0..ports.len() {
        if ports[at].published == 0 {
            let protocol = ports[at].protocol;
            let used = used(
                state,
                protocol,
                state.tasks_of_node(node),
                state.node(node).into_iter(),
            );
            let is_free = |p: &u16| !used.contains(p) && ports.iter().all(|other| other.published != *p);
            ports[at].published = RANGE.chain(MORE).find(is_free).unwrap_or_default();
        }
    }
    ports
}
