//! Shows the resources of each node, and what its loss would do to the services of the whole cluster.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use model::ids::IdSource;
use model::node_facts::DiskSpace;
use model::object::{Node, NodeState};
use model::{Bytes, NanoCpus, NodeId, Timestamp};

use super::simulation::{Simulation, WORK_MAX};
use super::survival::{self, Lack, LossTrial};
use crate::access::Sight;
use crate::state::State;
use crate::volumes::replication::VolumeReports;

/// Maximum work for all losses together. Each node has a simulation of its own, so this is more than a preview gets.
pub const LOSSES_WORK_MAX: usize = 2 * WORK_MAX;
/// Maximum number of services in one list, so that the answer for thousands of nodes fits into a message.
pub const LACKS_MAX: usize = 100;

/// What the nodes have reported to the leader. A node that a map lacks has not reported.
pub struct Measurements<'a> {
    /// The CPU and memory that the tasks of each node use.
    pub tasks: BTreeMap<NodeId, (NanoCpus, Bytes)>,
    /// The disk with the volumes of each node.
    pub disks: BTreeMap<NodeId, DiskSpace>,
    /// The copies of volumes.
    pub volumes: &'a VolumeReports,
    /// Gives the nodes with an image that no registry has; `None` for other images.
    pub image_holders: &'a dyn Fn(&str) -> Option<BTreeSet<NodeId>>,
}

/// The answer of `rswarm capacity` for one user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Capacity {
    /// All nodes, ordered by host name.
    pub nodes: Vec<NodeCapacity>,
    /// The services with tasks that have no node even without a loss.
    pub unplaced: Lacks,
}

/// The resources of one node, and the result of its loss.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeCapacity {
    /// The node.
    pub node: NodeId,
    /// In billionths of a CPU.
    pub cpu: Supply,
    /// In bytes.
    pub memory: Supply,
    /// The disk with the volumes, in bytes.
    pub disk: Supply,
    /// Whether the managers would have no quorum without the node. This is known also if the loss was not checked.
    pub ends_quorum: bool,
    /// What the loss would do to services.
    pub loss: LossResult,
}

/// One resource of a node. A figure is absent if it is unknown, or if it would tell the user about other stacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Supply {
    /// The whole amount.
    pub present: Option<u64>,
    /// The amount that tasks or volumes reserve.
    pub reserved: Option<u64>,
    /// The measured amount.
    pub used: Option<u64>,
    /// The amount that is neither reserved nor used.
    pub free: Option<u64>,
}

/// What the loss of a node would do to the services that a user sees.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LossResult {
    /// The limit of work was reached before this loss.
    Unchecked,
    /// The node is down, so its loss has happened.
    Down,
    /// These services would lack tasks.
    Checked(Lacks),
}

/// Services that lack tasks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Lacks {
    /// The first [`LACKS_MAX`] of them: those without any task, and then the others, each by name.
    pub listed: Vec<Lack>,
    /// The number of further ones.
    pub more: usize,
}

impl Lacks {
    fn seen(sight: Sight<'_>, mut listed: Vec<Lack>) -> Self {
        listed.retain(|lack| sight.sees_service(&lack.service));
        listed.sort_by(|a, b| (a.left > 0, &a.service).cmp(&(b.left > 0, &b.service)));
        let more = listed.len().saturating_sub(LACKS_MAX);
        listed.truncate(LACKS_MAX);
        for lack in listed.iter_mut().filter(|_| !sight.sees_all()) {
            lack.no_failover = None;
        }
        Self { listed, more }
    }
}

impl Supply {
    /// A node that does not know a size reports zero.
    fn of(sight: Sight<'_>, present: u64, reserved: u64, used: Option<u64>) -> Self {
        let present = (present > 0).then_some(present);
        let used = used.filter(|_| sight.sees_all());
        Self {
            present,
            reserved: sight.sees_all().then_some(reserved),
            used,
            free: (present.zip(used)).map(|(all, used)| all.saturating_sub(used.max(reserved))),
        }
    }
}

/// Measures all nodes, and simulates the loss of each with at most `budget` units of work in all.
pub fn capacity(
    sight: Sight<'_>,
    measured: &Measurements<'_>,
    mut budget: usize,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Capacity {
    let state = sight.state;
    // The tasks of all stacks compete for room, so each user gets a part of the same answer.
    let services = Vec::from_iter(state.services().cloned());
    let whole = Simulation::new(state, now);
    let trial = LossTrial::new(whole, &services, measured.volumes, &mut budget, ids);
    let images =
        (services.iter()).flat_map(|service| survival::rare_images(state, service, measured.image_holders));
    let images = Vec::from_iter(images);
    // The fullest nodes come first, in case the limit of work is reached.
    let mut nodes = Vec::from_iter(state.nodes());
    nodes.sort_by_key(|node| Reverse(state.usage(node.id).tasks));
    let mut of_node = |node: &Node| {
        let lost = BTreeSet::from([node.id]);
        let ends_quorum = survival::ends_quorum(state, &lost);
        let loss = if node.status.state == NodeState::Down {
            LossResult::Down
        } else if ends_quorum {
            LossResult::Checked(Lacks::seen(sight, survival::without_quorum(state, &lost)))
        } else if let Some(mut lacks) = trial.lose(&lost, &mut budget, ids) {
            for (_, lack) in images.iter().filter(|(holders, _)| *holders == lost) {
                if lacks.iter().all(|known| known.service != lack.service) {
                    lacks.push(lack.clone());
                }
            }
            LossResult::Checked(Lacks::seen(sight, lacks))
        } else {
            LossResult::Unchecked
        };
        let [cpu, memory, disk] = supplies(sight, measured, node);
        NodeCapacity {
            node: node.id,
            cpu,
            memory,
            disk,
            ends_quorum,
            loss,
        }
    };
    let mut nodes = Vec::from_iter(nodes.into_iter().map(|node| of_node(node)));
    nodes.sort_by_key(|own| (host_of(state, own.node), own.node));
    Capacity {
        nodes,
        unplaced: Lacks::seen(sight, trial.unplaced(state)),
    }
}

fn host_of(state: &State, id: NodeId) -> Option<&str> {
    Some(&state.node(id)?.description.hostname)
}

/// The CPU, the memory and the disk of a node. The last report of a silent node says nothing about the present.
fn supplies(sight: Sight<'_>, measured: &Measurements<'_>, node: &Node) -> [Supply; 3] {
    let (about, reserved) = (&node.description, sight.state.usage(node.id));
    let answers = node.status.state == NodeState::Ready;
    let tasks = measured.tasks.get(&node.id).filter(|_| answers);
    let space = measured.disks.get(&node.id).filter(|_| answers);
    let mut disk = Supply::of(
        sight,
        about.volume_disk.0,
        sight.state.reserved_disk(node.id).0,
        space.map(|space| space.used.0),
    );
    // A file system keeps some blocks for root.
    disk.free = disk.free.min(space.map(|space| space.free.0));
    [
        Supply::of(sight, about.cpus.0, reserved.cpu.0, tasks.map(|(cpu, _)| cpu.0)),
        Supply::of(
            sight,
            about.memory.0,
            reserved.memory.0,
            tasks.map(|(_, memory)| memory.0),
        ),
        disk,
    ]
}
