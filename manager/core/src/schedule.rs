//! The scheduler: chooses a node for each task, or records why no node is suitable. A task then changes from Pending to
//! Assigned.

pub mod affinity;
pub mod explain;
pub mod filter;
mod generic;
mod homes;
pub(crate) mod managers;
pub mod path_homes;
mod preempt;
mod project;
pub mod quota;
pub(crate) mod rebalance;
pub(crate) mod spread;
mod succession;
pub(crate) mod survey;
pub(crate) mod writers;

pub use model::constraint;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::object::{Activity, Key, Node, SlotKey, Task};
use model::spec::PlacementStrategy;
use model::task_state::{DesiredState, TaskState};
use model::{NodeId, ServiceId, TaskId, Timestamp};

use crate::allocate;
use crate::state::volumes;
use crate::state::{Fullness, NodeClass, Scratch, State};

/// Number of failures of a service on a node, within [`FAILURE_WINDOW_MS`], after which the node becomes the last
/// choice.
const FAILURES_MAX: usize = 5;
/// Time for which a failed task counts against its node, in milliseconds: 5 minutes.
const FAILURE_WINDOW_MS: u64 = 300_000;

/// Chooses nodes for the waiting tasks, highest priority first.
///
/// If no node is suitable for a task, the task stays Pending and its status contains the reason, or tasks of lower
/// priority are stopped. Nodes in `unregistered` get no task. Returns the services of the stopped tasks.
pub(crate) fn schedule(
    scratch: &mut Scratch,
    open: Vec<Arc<Task>>,
    unregistered: &BTreeSet<NodeId>,
    now: Timestamp,
    report: &mut BTreeMap<TaskId, String>,
) -> BTreeSet<ServiceId> {
    let mut room = preempt::Preemptions::default();
    let mut pending = pending(open);
    let mut held = quota::held_back(scratch, &pending);
    held.append(&mut writers::held_back(scratch, &pending));
    pending.retain(|task| {
        let Some(why) = held.remove(&task.id) else {
            return true;
        };
        record_reason(scratch, task, why, report);
        false
    });
    loop {
        let count = pending.len();
        place(scratch, &pending, unregistered, now, &mut room);
        // A task that was just placed may satisfy an affinity of another task.
        pending.retain(|t| room.unplaced.contains_key(&t.id) && !room.waits(t.id));
        let placed = pending.len() < count;
        pending.retain(|t| affinity::wants_company(t));
        if !placed || pending.is_empty() {
            break;
        }
    }
    record_reasons(scratch, unregistered, &room, report);
    room.evicted
}

/// Records why tasks have no node. This is done last, because tasks that are placed later may take the free resources.
fn record_reasons(
    scratch: &mut Scratch,
    unregistered: &BTreeSet<NodeId>,
    room: &preempt::Preemptions,
    report: &mut BTreeMap<TaskId, String>,
) {
    let ids = room.unplaced.keys();
    let unplaced = ids.filter_map(|id| scratch.task(*id)).cloned().collect();
    let closed = ClosedNodes {
        unregistered,
        kept: &room.kept,
    };
    let mut like: Option<(Arc<Task>, String)> = None;
    for task in pending(unplaced) {
        let known = like.take().filter(|(known, _)| {
            let any = |t: &Task| {
                matches!(t.slot, SlotKey::Replica(_))
                    && t.desired != DesiredState::Ready
                    && volumes::on_disk(&t.spec).next().is_none()
            };
            known.service == task.service && any(known) && any(&task) && have_equal_requirements(known, &task)
        });
        let text = known.map_or_else(|| no_node(scratch, closed, &task), |(_, text)| text);
        let host = room.unplaced.get(&task.id).and_then(Option::as_ref);
        let why = host.map_or_else(
            || text.clone(),
            |host| format!("{text}; the task waits for tasks of lower priority to stop on {host}"),
        );
        record_reason(scratch, &task, why, report);
        like = Some((task, text));
    }
}

fn record_reason(
    scratch: &mut Scratch,
    task: &Arc<Task>,
    why: String,
    report: &mut BTreeMap<TaskId, String>,
) {
    if task.status.error != why && scratch.has_room(task.service) {
        scratch.change_task(task, |t| t.status.error.clone_from(&why));
    }
    report.insert(task.id, why);
}

/// The reasons why each node is unsuitable for a task, as one line for the user.
fn no_node(state: &State, closed: ClosedNodes<'_>, task: &Task) -> String {
    let asked = filter::Requirements::of(state, task);
    let at_home = |home: &Node| refusal(state, home, closed, (task, &asked));
    let with_bars =
        |why: String| (asked.volumes.barred.iter()).fold(why, |all, (_, bar)| format!("{all}; {bar}"));
    let for_path = || explain::waits_for_path(state, task, &asked.paths, at_home);
    if let Some(why) = explain::waits_for_volume(state, task, &asked.volumes.rule, at_home).or_else(for_path)
    {
        return with_bars(why);
    }
    let mut refused: BTreeMap<filter::ExclusionReason, usize> = BTreeMap::new();
    for reason in candidates(state, task).filter_map(|n| refusal(state, n, closed, (task, &asked))) {
        *refused.entry(reason).or_default() += 1;
    }
    with_bars(explain::no_node(state, &refused, task))
}

/// The tasks that wait for a node, in a fixed order, so that equal input gives an equal result. Services are ordered by
/// name, because the id of a new service is random, and a preview must show the nodes that its tasks will get.
fn pending(mut open: Vec<Arc<Task>>) -> Vec<Arc<Task>> {
    open.retain(|t| t.status.state == TaskState::Pending && t.node.is_none());
    open.sort_by(|a, b| {
        // Tasks of one service, which are most pairs, need no comparison of names.
        let by_name = || {
            if a.service == b.service {
                return Ordering::Equal;
            }
            (&a.service_name, a.service).cmp(&(&b.service_name, b.service))
        };
        (b.spec.priority.cmp(&a.spec.priority))
            .then_with(by_name)
            .then((a.slot, a.id).cmp(&(b.slot, b.id)))
    });
    open
}

fn place(
    scratch: &mut Scratch,
    pending: &[Arc<Task>],
    unregistered: &BTreeSet<NodeId>,
    now: Timestamp,
    room: &mut preempt::Preemptions,
) {
    for of_service in pending.chunk_by(|a, b| (a.spec.priority, a.service) == (b.spec.priority, b.service)) {
        let Some(first) = of_service.first() else { continue };
        let mut load = ServiceLoad::of(scratch, first.service, now);
        let mut like: Option<NodeChoice> = None;
        for task in of_service {
            if !scratch.has_room(task.service) {
                // Tasks of a lower priority must not take the place of this one.
                if task.spec.priority > 0 {
                    return;
                }
                break;
            }
            let closed = ClosedNodes {
                unregistered,
                kept: &room.kept,
            };
            // A new leader or a restarted daemon must not cost a task its files or its node.
            let awaited = node_with_files(scratch, task)
                .or_else(|| project::present_node(scratch, task, &load))
                .filter(|node| unregistered.contains(node));
            if awaited.and_then(|id| scratch.node(id)).is_some_and(|node| {
                filter::check_by(scratch, node, task, &filter::Requirements::of(scratch, task)).is_none()
            }) {
                room.unplaced.insert(task.id, None);
                continue;
            }
            // An equal task before this one has already searched. Only the node that it took has changed.
            let is_ordinary = is_ordinary_replica(task, &load);
            let needs = if load.used_slots.contains(&task.slot) || !is_ordinary {
                homes::VolumeNeeds::of(scratch, task)
            } else {
                homes::VolumeNeeds::after(scratch, task, &[])
            };
            let plain = is_ordinary
                && needs.is_free()
                && path_homes::of_task(scratch, task).is_empty()
                && task.files_from.is_none()
                && scratch.node_that_holds(task).is_none()
                && project::preferred_nodes(scratch, task, &load) == [None, None];
            let known = like
                .take()
                .filter(|known| plain && have_equal_requirements(&known.task, task));
            let mut choice = known.unwrap_or_else(|| {
                let task = if plain {
                    Arc::new(representative(task))
                } else {
                    task.clone()
                };
                NodeChoice::of(scratch, closed, task, &load)
            });
            match choice.best() {
                Some(node) => {
                    load.put(task.slot, node);
                    let granted = generic::grant(scratch, node, task);
                    let host_ports = allocate::ports_on(scratch, node, task);
                    let claims = survey::claim(scratch, needs.surveys, node);
                    let new_folders = path_homes::new_folders(scratch, task);
                    scratch.change_task(task, |t| {
                        t.node = Some(node);
                        t.granted = granted;
                        t.host_ports = host_ports;
                        t.volumes = claims;
                        t.new_folders = new_folders;
                        t.status.state = TaskState::Assigned;
                        t.status.at = now;
                        t.status.message = "scheduler assigned task to node".into();
                        t.status.error = String::new();
                    });
                    // The assignment must become stale if the node is drained or gets other labels meanwhile.
                    scratch.require_unchanged(Key::Node(node));
                    if !choice.asked.paths.is_empty() {
                        // An operator may adopt a path meanwhile.
                        scratch.require_unchanged(Key::Service(task.service));
                    }
                    room.unplaced.remove(&task.id);
                    if plain {
                        choice.placed(scratch, closed, node, &load);
                    }
                }
                None => {
                    let host = room.make(scratch, unregistered, task, &mut choice);
                    room.unplaced.insert(task.id, host);
                }
            }
            like = plain.then_some(choice);
        }
    }
}

/// Number of tasks that could not start with the files of their slot, after which the scheduler stops preferring their node.
const STARTS_AT_FILES_MAX: usize = 3;

/// The node with the files that a task takes over, unless the task cannot start there. For free space, it waits with its files.
fn node_with_files(state: &State, task: &Task) -> Option<NodeId> {
    let node = state.task(task.files_from?)?.node;
    let failed = state.tasks_of_slot(task.service, task.slot).filter(|t| {
        (t.files_from, t.node) == (task.files_from, node)
            && matches!(t.status.state, TaskState::Rejected | TaskState::Failed)
            && !t.has_started()
            && t.status.activity != Activity::Blocked
    });
    node.filter(|_| !task.spec.rules().keeps_files || failed.count() < STARTS_AT_FILES_MAX)
}

/// Whether a node has rejected a task of this slot for lack of space, and its disk is still nearly full.
fn lacks_space_for(state: &State, node: NodeId, task: &Task) -> bool {
    state.node(node).is_some_and(|own| own.description.disk_is_short)
        && state.tasks_of_slot(task.service, task.slot).any(|old| {
            (old.node, old.status.state, old.status.activity)
                == (Some(node), TaskState::Rejected, Activity::Blocked)
        })
}

/// Nodes that get no new tasks at the moment.
#[derive(Debug, Clone, Copy)]
struct ClosedNodes<'a> {
    unregistered: &'a BTreeSet<NodeId>,
    /// Nodes where resources are reserved for tasks of higher priority.
    kept: &'a BTreeSet<NodeId>,
}

impl ClosedNodes<'_> {
    fn has(&self, id: NodeId) -> bool {
        self.unregistered.contains(&id) || self.kept.contains(&id)
    }
}

/// Whether a task is an ordinary replica: its slot has no other task, and it replaces none. Equal replicas can share
/// one search for nodes.
fn is_ordinary_replica(task: &Task, load: &ServiceLoad) -> bool {
    matches!(task.slot, SlotKey::Replica(_)) && task.desired != DesiredState::Ready && !load.has(task.slot)
}

/// A copy of a task for an unused slot. The scheduler searches nodes for this copy, and uses the result for all equal
/// replicas.
fn representative(task: &Task) -> Task {
    Task {
        id: TaskId::NIL,
        slot: SlotKey::Replica(u32::MAX),
        files_from: None,
        ..task.clone()
    }
}

/// Whether two tasks of the same service have the same requirements for a node.
fn have_equal_requirements(one: &Task, other: &Task) -> bool {
    one.spec_version == other.spec_version
        && one.desired == other.desired
        && (Arc::ptr_eq(&one.spec, &other.spec) || one.spec == other.spec)
        && one.host_ports == other.host_ports
}

fn refusal(
    state: &State,
    node: &Node,
    closed: ClosedNodes<'_>,
    (task, asked): (&Task, &filter::Requirements),
) -> Option<filter::ExclusionReason> {
    let reason = filter::check_by(state, node, task, asked);
    let unregistered = || {
        closed
            .unregistered
            .contains(&node.id)
            .then_some(filter::ExclusionReason::Unregistered)
    };
    let kept = || {
        closed
            .kept
            .contains(&node.id)
            .then_some(filter::ExclusionReason::Kept)
    };
    reason.or_else(unregistered).or_else(kept)
}

/// The rank of a node for a task. The scheduler chooses the node with the lowest rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Whether tasks of the service failed on the node several times.
    fails: bool,
    /// Whether other nodes cannot reach this node. Clients on those nodes would not be served.
    unreached: bool,
    /// Number of tasks of the service on the node; always 0 with the strategy binpack.
    others: usize,
    /// How full the node would be with this task: the used share, the size of the node, and the number of tasks. With
    /// the strategy binpack, all three values are inverted, and of two empty nodes the larger one wins.
    full: [u64; 3],
    /// Id of the node. It is inverted for the strategy binpack, so that the order of equal nodes agrees with the index
    /// of nodes.
    id: u128,
}

impl Rank {
    /// Computes the rank of a node that has `others` tasks of the service.
    fn of(
        (id, others): (NodeId, usize),
        fullness: Fullness,
        kind: &ClassFit,
        task: &Task,
        load: &ServiceLoad,
    ) -> Self {
        let (share, tasks) = (u64::from(fullness.share), u64::from(fullness.tasks));
        let (others, full, turned) = match task.spec.placement.strategy {
            PlacementStrategy::Spread => {
                let then = share + u64::from(kind.share);
                (others, [then, 0, tasks], id.0)
            }
            PlacementStrategy::Binpack => {
                let size = kind.one.description.memory.0;
                (0, [!share, !size, !tasks], !id.0)
            }
        };
        Self {
            fails: load.failed(task.spec_version, id) >= FAILURES_MAX,
            unreached: !kind.one.status.unreached.is_empty(),
            others,
            full,
            id: turned,
        }
    }
}

/// The properties of a node class for one task. The nodes of a class are equal for the scheduler, except for their
/// load.
struct ClassFit {
    /// Any node of the class.
    one: Arc<Node>,
    path: spread::Path,
    /// The share of such a node that the task would use, in millionths.
    share: u32,
    /// The index in [`NodeChoice::fits`].
    tier: usize,
}

impl ClassFit {
    fn of(one: &Arc<Node>, task: &Task) -> Self {
        Self {
            one: one.clone(),
            path: spread::path(one, &task.spec.placement.spread),
            share: Fullness::share_of(task, one),
            tier: usize::from(one.description.disk_is_short),
        }
    }
}

/// The search for the best node, shared by equal tasks.
///
/// The result is the same as if every task had searched all nodes; a property test checks this. Only two groups of
/// nodes are examined: those that have tasks of the service, and the best node of each class. The next node of a class
/// is examined only after its best one was used.
struct NodeChoice {
    task: Arc<Task>,
    asked: filter::Requirements,
    /// Classes of nodes on which the task may run. The nodes of a class are equal for the scheduler, except for their
    /// load.
    classes: BTreeMap<NodeClass, ClassFit>,
    /// The suitable nodes with free disk space, and those with a nearly full disk, which come last also in a spread.
    fits: [spread::SpreadTree<Rank>; 2],
    places: BTreeMap<NodeId, Candidate>,
    /// Nodes that are examined one by one, because the service has or had tasks there. The index of classes does not
    /// return them any more.
    known: BTreeSet<NodeId>,
    /// Nodes where tasks of lower priority can be stopped to make room. It is filled when it is first needed.
    offers: Option<preempt::Offers>,
}

/// A node that is suitable for the task.
struct Candidate {
    class: NodeClass,
    rank: Rank,
    /// Number of tasks of the service on the node.
    tasks: usize,
    fullness: Fullness,
    /// Whether this node is the best remaining one of its class. When it is used, the next node of the class is
    /// examined.
    leads: bool,
}

impl NodeChoice {
    fn of(state: &State, closed: ClosedNodes<'_>, task: Arc<Task>, load: &ServiceLoad) -> Self {
        let asked = filter::Requirements::of(state, &task);
        let only = match task.slot {
            SlotKey::Node(own) => Some(own),
            SlotKey::Replica(_) => (asked.volumes.home().or(asked.held_by))
                .or_else(|| asked.paths.iter().find_map(path_homes::PathNeed::only_node)),
        };
        let classes = match only {
            Some(own) => state
                .node_load(own)
                .class
                .map(|class| (class, own))
                .into_iter()
                .collect(),
            None => state.classes(),
        };
        let kind = |(class, one)| {
            let one = state.node(one).filter(|one| !asked.refuses_class(one, &task))?;
            Some((class, ClassFit::of(one, &task)))
        };
        let mut choice = Self {
            classes: classes.into_iter().filter_map(kind).collect(),
            fits: [spread::SpreadTree::new(), spread::SpreadTree::new()],
            places: BTreeMap::new(),
            known: BTreeSet::new(),
            offers: None,
            asked,
            task,
        };
        if let Some(own) = only {
            choice.add(state, closed, own, false, load);
            return choice;
        }
        let with_volume = choice.asked.volumes.preferred;
        let with_volume = with_volume.filter(|node| !lacks_space_for(state, *node, &choice.task));
        let preferred = node_with_files(state, &choice.task).or(with_volume);
        let [present, home] = project::preferred_nodes(state, &choice.task, load);
        let mut preferred = [preferred, present, home].into_iter().flatten();
        if preferred.any(|node| choice.add(state, closed, node, false, load)) {
            return choice;
        }
        choice.known.extend(load.nodes());
        for id in load.nodes() {
            choice.add(state, closed, id, false, load);
        }
        let classes: Vec<NodeClass> = choice.classes.keys().copied().collect();
        for class in classes {
            choice.open(state, closed, class, None, load);
        }
        choice
    }

    /// Adds a node to the candidates if it is suitable. Returns whether it is.
    fn add(
        &mut self,
        state: &State,
        closed: ClosedNodes<'_>,
        id: NodeId,
        leads: bool,
        load: &ServiceLoad,
    ) -> bool {
        let node_load = state.node_load(id);
        let Some((class, kind)) = node_load.class.and_then(|c| Some((c, self.classes.get(&c)?))) else {
            return false;
        };
        let one = (id, node_load.usage);
        if closed.has(id) || self.asked.refuses_one(state, one, &kind.one, &self.task) {
            return false;
        }
        let tasks = load.others(self.task.slot, id);
        let fullness = node_load.fullness;
        let place = Candidate {
            class,
            rank: Rank::of((id, tasks), fullness, kind, &self.task, load),
            tasks,
            fullness,
            leads,
        };
        self.fits[kind.tier].insert(&kind.path, place.rank, place.tasks);
        self.places.insert(id, place);
        true
    }

    /// Adds the best node of a class to the candidates. `after` is the node of this class that was examined before.
    fn open(
        &mut self,
        state: &State,
        closed: ClosedNodes<'_>,
        class: NodeClass,
        mut after: Option<(Fullness, NodeId)>,
        load: &ServiceLoad,
    ) {
        let strategy = self.task.spec.placement.strategy;
        let next = |after| match strategy {
            PlacementStrategy::Spread => state.next_of_class(class, after),
            PlacementStrategy::Binpack => state.before_of_class(class, after),
        };
        while let Some((fullness, id)) = next(after) {
            after = Some((fullness, id));
            if !self.known.contains(&id) && self.add(state, closed, id, true, load) {
                return;
            }
        }
    }

    fn best(&self) -> Option<NodeId> {
        let best = self.fits.iter().find_map(spread::SpreadTree::best)?.id;
        Some(NodeId(match self.task.spec.placement.strategy {
            PlacementStrategy::Spread => best,
            PlacementStrategy::Binpack => !best,
        }))
    }

    /// Records that a task got a node. This node must be checked again before the next task can use it.
    fn placed(&mut self, state: &State, closed: ClosedNodes<'_>, id: NodeId, load: &ServiceLoad) {
        let Some(place) = self.places.remove(&id) else {
            return;
        };
        if let Some(kind) = self.classes.get(&place.class) {
            self.fits[kind.tier].remove(&kind.path, place.rank, place.tasks);
        }
        self.known.insert(id);
        self.add(state, closed, id, false, load);
        if place.leads {
            self.open(state, closed, place.class, Some((place.fullness, id)), load);
        }
    }
}

/// The nodes on which a task may run: for a global service only the node of its slot.
fn candidates<'a>(state: &'a State, task: &Task) -> impl Iterator<Item = &'a Arc<Node>> + 'a {
    let (own, any) = match task.slot {
        SlotKey::Node(id) => (state.node(id), None),
        SlotKey::Replica(_) => (None, Some(state.nodes())),
    };
    own.into_iter().chain(any.into_iter().flatten())
}

/// Number of tasks that one service has on each node and in each slot. The scheduler updates these counts while it
/// places tasks.
struct ServiceLoad {
    tasks: BTreeMap<NodeId, usize>,
    /// The node of each slot's newest live task. An older one is about to stop, so it does not count.
    slots: BTreeMap<SlotKey, NodeId>,
    failures: BTreeMap<(u64, NodeId), usize>,
    /// Slots in which a task with a volume got a node. It may have ended.
    used_slots: BTreeSet<SlotKey>,
}

impl ServiceLoad {
    fn of(state: &State, service: ServiceId, now: Timestamp) -> Self {
        let mut load = Self {
            tasks: BTreeMap::new(),
            slots: BTreeMap::new(),
            failures: BTreeMap::new(),
            used_slots: BTreeSet::new(),
        };
        let mut newest = None;
        for task in state.tasks_of_service(service) {
            let Some(node) = task.node else { continue };
            if volumes::on_disk(&task.spec).next().is_some() {
                load.used_slots.insert(task.slot);
            }
            // The tasks are ordered by slot.
            let age = Some((task.slot, task.meta.created_at));
            if task.is_live() && age >= newest {
                newest = age;
                load.put(task.slot, node);
            }
            let failed = matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
            let recent = now.since(task.over_at()).as_millis() < u128::from(FAILURE_WINDOW_MS);
            if failed && recent {
                *load.failures.entry((task.spec_version, node)).or_default() += 1;
            }
        }
        load
    }

    fn put(&mut self, slot: SlotKey, node: NodeId) {
        *self.tasks.entry(node).or_default() += 1;
        if let Some(earlier) = self.slots.insert(slot, node) {
            self.tasks.entry(earlier).and_modify(|count| *count -= 1);
        }
    }

    /// Whether a slot has a live task on any node.
    fn has(&self, slot: SlotKey) -> bool {
        self.slots.contains_key(&slot)
    }

    /// Nodes on which the service has live tasks or recent failures.
    fn nodes(&self) -> impl Iterator<Item = NodeId> {
        let failed = self.failures.keys().map(|(_, node)| *node);
        let all: BTreeSet<NodeId> = self.tasks.keys().copied().chain(failed).collect();
        all.into_iter()
    }

    /// Number of live tasks on a node, without those of this slot. The task that is being replaced does not count,
    /// because it must not push its successor to another node.
    fn others(&self, slot: SlotKey, node: NodeId) -> usize {
        let own = usize::from(self.slots.get(&slot) == Some(&node));
        self.tasks.get(&node).copied().unwrap_or(0) - own
    }

    /// Number of recent failures of a spec on a node.
    fn failed(&self, spec_version: u64, node: NodeId) -> usize {
        self.failures.get(&(spec_version, node)).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests;
