//! An index of nodes by class and load. With it, the scheduler finds the emptiest suitable node without examining every
//! node.

use std::num::NonZeroU128;

use imbl::{OrdMap, OrdSet};
use model::object::{Node, Task};
use model::{Bytes, NanoCpus, NodeId};
use sha2::{Digest, Sha256};

/// The CPU, in billionths of a CPU, for which a task without reservations counts when nodes are compared, as in the
/// scheduler of Kubernetes.
const BARE_CPU: u64 = 100_000_000;
/// The memory, in bytes, for which a task without reservations counts when nodes are compared, as in the scheduler of
/// Kubernetes.
const BARE_MEMORY: u64 = 200 << 20;
/// The number that stands for a whole node: shares of a node are counted in millionths.
const WHOLE: u64 = 1_000_000;

/// The CPU and memory that the unfinished tasks of a node reserve, and the number of these tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NodeReservations {
    /// Reserved CPU time per second.
    pub cpu: NanoCpus,
    /// Reserved memory.
    pub memory: Bytes,
    /// Number of unfinished tasks on the node.
    pub tasks: u32,
    /// Number of tasks that reserve neither CPU nor memory.
    pub bare: u32,
}

impl NodeReservations {
    fn add(&mut self, task: &Task) {
        let (cpu, memory) = task.spec.reserved();
        self.cpu.0 = self.cpu.0.saturating_add(cpu.0);
        self.memory.0 = self.memory.0.saturating_add(memory.0);
        self.tasks += 1;
        self.bare += u32::from(is_bare(task));
    }

    fn remove(&mut self, task: &Task) {
        let (cpu, memory) = task.spec.reserved();
        self.cpu.0 = self.cpu.0.saturating_sub(cpu.0);
        self.memory.0 = self.memory.0.saturating_sub(memory.0);
        self.tasks = self.tasks.saturating_sub(1);
        self.bare = self.bare.saturating_sub(u32::from(is_bare(task)));
    }
}

fn is_bare(task: &Task) -> bool {
    let (cpu, memory) = task.spec.reserved();
    cpu.0 == 0 && memory.0 == 0
}

/// How full a node is. When values are sorted, the emptiest node comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Fullness {
    /// The used share of the node's CPU or memory, in millionths. It is the largest of four values: the reserved and
    /// the measured share of CPU and memory. A node that does not report its size has the maximum.
    pub(crate) share: u32,
    /// Number of unfinished tasks on the node.
    pub(crate) tasks: u32,
}

impl Fullness {
    const LEAST: Self = Self { share: 0, tasks: 0 };

    const MOST: Self = Self {
        share: u32::MAX,
        tasks: u32::MAX,
    };

    /// The share of a node that one task would use, in millionths.
    pub(crate) fn share_of(task: &Task, node: &Node) -> u32 {
        let mut usage = NodeReservations::default();
        usage.add(task);
        Self::of(&usage, (node.description.cpus, node.description.memory), 0).share
    }

    fn of(usage: &NodeReservations, size: Size, used: u32) -> Self {
        let bare = u64::from(usage.bare);
        let share = |used: u64, bare_one: u64, all: u64, unit: u64| {
            let used = used.saturating_add(bare_one.saturating_mul(bare)) / unit;
            let share = used.saturating_mul(WHOLE).checked_div(all / unit);
            share.and_then(|s| u32::try_from(s).ok()).unwrap_or(u32::MAX)
        };
        let cpu = share(usage.cpu.0, BARE_CPU, size.0.0, 1_000);
        Self {
            share: cpu
                .max(share(usage.memory.0, BARE_MEMORY, size.1.0, 1 << 10))
                .max(used),
            tasks: usage.tasks,
        }
    }
}

/// CPUs and memory of a node.
type Size = (NanoCpus, Bytes);

/// A class of nodes that are equal for the scheduler, except for their name, address and load. The number is the first
/// half of the SHA-256 of all other properties that matter for placement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeClass(NonZeroU128);

impl NodeClass {
    fn of(node: &Node) -> Self {
        let (spec, about, status) = (&node.spec, &node.description, &node.status);
        let mut digest = Sha256::new();
        let mut word = |word: &str| {
            digest.update(word.len().to_be_bytes());
            digest.update(word);
        };
        word(&format!(
            "{:?} {:?} {:?} {} {} {} {} {}",
            spec.availability,
            spec.role,
            status.state,
            status.unreached.is_empty(),
            about.tunnel_key.is_some(),
            about.disk_is_short,
            about.cpus.0,
            about.memory.0,
        ));
        if about.cannot_map_users {
            word("cannot map users");
        }
        word(&about.platform.os);
        word(&about.platform.arch);
        for labels in [&spec.labels, &about.engine_labels] {
            word(&labels.len().to_string());
            for (name, value) in labels {
                word(name);
                word(value);
            }
        }
        let digest: [u8; 32] = digest.finalize().into();
        let (half, _) = digest.split_first_chunk().unwrap_or((&[0; 16], &[]));
        Self(NonZeroU128::new(u128::from_be_bytes(*half)).unwrap_or(NonZeroU128::MAX))
    }

    fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }
}

/// The load of every node, and the nodes of each class, ordered from empty to full.
#[derive(Debug, Clone, Default)]
pub(super) struct NodeLoads {
    nodes: OrdMap<NodeId, NodeLoad>,
    by_class: OrdSet<(NodeClass, Fullness, NodeId)>,
}

/// The load of one node, as the scheduler sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct NodeLoad {
    pub(crate) usage: NodeReservations,
    size: Size,
    /// Measured load of the node, in millionths of its size.
    used: u32,
    pub(crate) fullness: Fullness,
    /// Class of the node; absent: the node itself does not exist (yet), but tasks refer to it.
    pub(crate) class: Option<NodeClass>,
}

impl NodeLoads {
    pub(super) fn node_load(&self, id: NodeId) -> NodeLoad {
        self.nodes.get(&id).copied().unwrap_or_default()
    }

    /// Every class of nodes, with one of its nodes.
    pub(super) fn classes(&self) -> Vec<(NodeClass, NodeId)> {
        let (mut found, mut from) = (Vec::new(), Some(NodeClass(NonZeroU128::MIN)));
        // Jump from one class to the next instead of reading every node.
        while let Some(class) = from
            && let Some((class, _, id)) = self.by_class.get_next(&(class, Fullness::LEAST, NodeId(0)))
        {
            found.push((*class, *id));
            from = class.next();
        }
        found
    }

    /// The next fuller node of a class after the node `after`. If `after` is `None`: the emptiest node of the class.
    pub(super) fn next_of(
        &self,
        class: NodeClass,
        after: Option<(Fullness, NodeId)>,
    ) -> Option<(Fullness, NodeId)> {
        let (fullness, id) = match after {
            Some((fullness, id)) => (fullness, NodeId(id.0.checked_add(1)?)),
            None => (Fullness::LEAST, NodeId(0)),
        };
        let (found, fullness, id) = self.by_class.get_next(&(class, fullness, id))?;
        (*found == class).then_some((*fullness, *id))
    }

    /// The next emptier node of a class before the node `before`. If `before` is `None`: the fullest node of the class.
    pub(super) fn before(
        &self,
        class: NodeClass,
        before: Option<(Fullness, NodeId)>,
    ) -> Option<(Fullness, NodeId)> {
        let (fullness, id) = match before {
            Some((fullness, id)) if id.0 > 0 => (fullness, NodeId(id.0 - 1)),
            Some(_) => return None,
            None => (Fullness::MOST, NodeId(u128::MAX)),
        };
        let (found, fullness, id) = self.by_class.get_prev(&(class, fullness, id))?;
        (*found == class).then_some((*fullness, *id))
    }

    pub(super) fn put_node(&mut self, node: &Node) {
        let size = (node.description.cpus, node.description.memory);
        let class = Some(NodeClass::of(node));
        let used = node.status.used;
        let used = u32::from(used.cpu.max(used.memory)) * 1_000;
        self.change(node.id, |load| {
            (load.size, load.class, load.used) = (size, class, used)
        });
    }

    pub(super) fn remove_node(&mut self, id: NodeId) {
        self.change(id, |load| load.class = None);
    }

    pub(super) fn add_task(&mut self, node: NodeId, task: &Task) {
        self.change(node, |load| load.usage.add(task));
    }

    pub(super) fn remove_task(&mut self, node: NodeId, task: &Task) {
        self.change(node, |load| load.usage.remove(task));
    }

    fn change(&mut self, id: NodeId, change: impl FnOnce(&mut NodeLoad)) {
        let was = self.node_load(id);
        let mut is = was;
        change(&mut is);
        is.fullness = Fullness::of(&is.usage, is.size, is.used);
        if is.class.is_none() && is.usage.tasks == 0 {
            self.nodes.remove(&id);
        } else {
            self.nodes.insert(id, is);
        }
        if (was.class, was.fullness) == (is.class, is.fullness) {
            return;
        }
        if let Some(class) = was.class {
            self.by_class.remove(&(class, was.fullness, id));
        }
        if let Some(class) = is.class {
            self.by_class.insert((class, is.fullness, id));
        }
    }

    /// Whether both indexes contain the same nodes with the same classes and loads.
    pub(super) fn agrees(&self, other: &Self) -> bool {
        self.by_class == other.by_class
    }
}
