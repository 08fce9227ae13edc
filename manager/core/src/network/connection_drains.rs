//! Delays the stop of a task until no other node sends it new connections.
//!
//! Before the process of a task gets its stop signal, all nodes remove the task from their load balancers. Only the
//! leader knows which messages each node received and acknowledged; the log does not contain this. So a new leader asks
//! the nodes again. The node of the task waits only for a limited time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::assignment::{AssignmentSet, ServiceEndpoints};
use model::object::{NodeState, Object, Task};
use model::task_state::TaskState;
use model::{NodeId, ServiceId, TaskId};

use crate::state::State;
use crate::txn::Changes;

/// Maximum number of tasks that wait for their stop at the same time. If there are more, for example because a large
/// service was removed, the others stop at once.
const WAITING_MAX: usize = 1_000;

/// The tasks that wait for their stop, each with the nodes that have not confirmed yet that they send it no
/// connections.
#[derive(Debug, Default)]
pub struct ConnectionDrains {
    /// Index of the last log entry that was processed.
    index: u64,
    /// Nodes whose state is Ready.
    ready: BTreeSet<NodeId>,
    tasks: BTreeMap<TaskId, DrainingTask>,
    /// Tasks that may stop now. They stay in this list until they have ended.
    free: BTreeSet<TaskId>,
    nodes: BTreeMap<NodeId, NodeStream>,
    /// Counts the messages with assignments and the streams of nodes. Each gets the next number, which shows whether a node confirmed a message
    /// that was sent after a task began to drain.
    number: u64,
    /// For each service: the endpoint information that was used last, and the tasks in it that accept connections.
    behind: BTreeMap<ServiceId, (Arc<ServiceEndpoints>, BTreeSet<TaskId>)>,
}

#[derive(Debug)]
struct DrainingTask {
    service: ServiceId,
    node: NodeId,
    /// The nodes that must confirm the stop, all except the node of the task. The number is that of the message that
    /// tells the node about the stop; `None`: no such message was sent yet.
    waiting: BTreeMap<NodeId, Option<u64>>,
}

/// The messages to one node, by their numbers.
#[derive(Debug, Default)]
struct NodeStream {
    /// Number of the present message stream to the node.
    stream: u64,
    /// Number of the last message that was sent in this stream.
    sent: u64,
    acknowledged: u64,
}

/// What to do with the next message to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Message {
    /// Whether to send the message.
    pub send: bool,
    /// Number that the node must acknowledge after it has processed the message; zero: none.
    pub acknowledge: u64,
}

impl ConnectionDrains {
    /// Starts again from a complete state. Returns the nodes with tasks that may stop now.
    pub fn restart(&mut self, state: &State) -> BTreeSet<NodeId> {
        self.index = state.index();
        let ready = state.nodes().filter(|n| n.status.state == NodeState::Ready);
        self.ready = ready.map(|n| n.id).collect();
        let before = std::mem::take(&mut self.tasks);
        self.free.retain(|id| state.task(*id).is_some_and(|t| ends(t)));
        for task in state.tasks().filter(|t| ends(t)) {
            self.begin(task);
        }
        let mut woken: BTreeSet<NodeId> = before.values().map(|d| d.node).collect();
        woken.extend(self.settle());
        woken
    }

    /// Services with tasks that wait for their stop. All nodes must get the newest endpoint information of these
    /// services.
    pub fn services(&self) -> BTreeSet<ServiceId> {
        self.tasks.values().map(|drain| drain.service).collect()
    }

    /// Processes the changes of a log entry. Returns the nodes with tasks that may stop now.
    pub fn take(&mut self, changes: &Changes) -> BTreeSet<NodeId> {
        self.index = self.index.max(changes.index);
        for change in &changes.items {
            match (&change.before, &change.after) {
                // No node was ever told about this task.
                (Some(Object::Task(before)), Some(Object::Task(task))) if ends(task) && !served(before) => {
                    self.free
                        .extend((!self.tasks.contains_key(&task.id)).then_some(task.id));
                }
                (_, Some(Object::Task(task))) if ends(task) => self.begin(task),
                (_, Some(Object::Task(task))) | (Some(Object::Task(task)), None) => self.forget(task.id),
                (_, Some(Object::Node(node))) if node.status.state == NodeState::Ready => {
                    self.came(node.id);
                }
                (_, Some(Object::Node(node))) | (Some(Object::Node(node)), None) => {
                    self.ready.remove(&node.id);
                    for drain in self.tasks.values_mut() {
                        drain.waiting.remove(&node.id);
                    }
                }
                _ => {}
            }
        }
        self.settle()
    }

    fn came(&mut self, node: NodeId) {
        if !self.ready.insert(node) {
            return;
        }
        for drain in self.tasks.values_mut().filter(|d| d.node != node) {
            drain.waiting.insert(node, None);
        }
    }

    fn begin(&mut self, task: &Task) {
        let Some(node) = task.node else { return };
        if self.free.contains(&task.id) || self.tasks.contains_key(&task.id) {
            return;
        }
        if self.tasks.len() >= WAITING_MAX {
            self.free.insert(task.id);
            return;
        }
        let others = self.ready.iter().filter(|other| **other != node);
        let drain = DrainingTask {
            service: task.service,
            node,
            waiting: others.map(|other| (*other, None)).collect(),
        };
        self.tasks.insert(task.id, drain);
    }

    fn forget(&mut self, task: TaskId) {
        self.free.remove(&task);
        self.tasks.remove(&task);
    }

    /// Finds waiting tasks for which all nodes have confirmed, and allows their stop. Returns the nodes of these tasks.
    fn settle(&mut self) -> BTreeSet<NodeId> {
        let done: Vec<(TaskId, NodeId)> = (self.tasks.iter())
            .filter(|(_, drain)| drain.waiting.is_empty())
            .map(|(task, drain)| (*task, drain.node))
            .collect();
        for (task, _) in &done {
            self.tasks.remove(task);
            self.free.insert(*task);
        }
        if self.tasks.is_empty() {
            self.behind.clear();
        }
        done.into_iter().map(|(_, node)| node).collect()
    }

    /// Starts a new message stream to a node, and returns its number. Messages of the old stream may be lost, so the
    /// node must confirm everything again.
    pub fn open(&mut self, node: NodeId) -> u64 {
        self.number += 1;
        let heard = NodeStream {
            stream: self.number,
            ..NodeStream::default()
        };
        self.nodes.insert(node, heard);
        let told = self.tasks.values_mut().filter_map(|d| d.waiting.get_mut(&node));
        told.for_each(|number| *number = None);
        self.number
    }

    /// Decides whether the next message of a stream is sent, and whether the node must acknowledge it. `changed` tells
    /// whether the assignments in `set` differ from the last ones that were sent. Also returns the nodes with tasks
    /// that may stop now.
    ///
    /// Call this function before sending, in the order of sending.
    pub fn send(
        &mut self,
        (node, stream): (NodeId, u64),
        set: &AssignmentSet,
        changed: bool,
    ) -> (Message, BTreeSet<NodeId>) {
        let mut message = Message {
            send: changed,
            acknowledge: 0,
        };
        // Messages of an old stream do not count.
        let Some(heard) = self.nodes.get_mut(&node).filter(|heard| heard.stream == stream) else {
            return (message, BTreeSet::new());
        };
        if changed {
            self.number += 1;
            heard.sent = self.number;
        }
        for (task, drain) in &mut self.tasks {
            let Some(told @ None) = drain.waiting.get_mut(&node) else {
                continue;
            };
            if let Some(view) = set.services.get(&drain.service)
                && behind(&mut self.behind, view).contains(task)
            {
                continue;
            }
            // An earlier message may have told the node already, but it is not known whether it arrived.
            if heard.acknowledged < heard.sent {
                if !message.send {
                    message.send = true;
                    self.number += 1;
                    heard.sent = self.number;
                }
                message.acknowledge = heard.sent;
                *told = Some(heard.sent);
            } else {
                drain.waiting.remove(&node);
            }
        }
        let woken = if message.acknowledge == 0 {
            self.settle()
        } else {
            BTreeSet::new()
        };
        (message, woken)
    }

    /// Records that a node acknowledged a message. Returns the nodes with tasks that may stop now.
    pub fn acknowledged(&mut self, node: NodeId, number: u64) -> BTreeSet<NodeId> {
        let Some(heard) = self.nodes.get_mut(&node).filter(|h| number <= h.sent) else {
            return BTreeSet::new();
        };
        heard.acknowledged = heard.acknowledged.max(number);
        for drain in self.tasks.values_mut() {
            if (drain.waiting.get(&node)).is_some_and(|told| told.is_some_and(|told| told <= number)) {
                drain.waiting.remove(&node);
            }
        }
        self.settle()
    }

    /// Number of the last message in a stream; zero if the node has a newer stream.
    pub fn last(&self, (node, stream): (NodeId, u64)) -> u64 {
        let heard = self.nodes.get(&node).filter(|heard| heard.stream == stream);
        heard.map_or(0, |heard| heard.sent)
    }

    /// Whether a node has acknowledged the message with this number.
    pub fn has_done(&self, node: NodeId, number: u64) -> bool {
        number <= self.nodes.get(&node).map_or(0, |heard| heard.acknowledged)
    }

    /// Writes the tasks of a node that must wait before they stop into [`AssignmentSet::held`].
    pub fn hold(&self, state: &State, set: &mut AssignmentSet) {
        let held = set.tasks.values().filter(|task| self.holds(state, task));
        set.held = held.map(|task| task.id).collect();
    }

    /// Whether a task that should stop must wait. If `state` is newer than the last processed log entry, unknown tasks
    /// wait.
    fn holds(&self, state: &State, task: &Task) -> bool {
        let unknown = state.index() > self.index && !self.free.contains(&task.id);
        ends(task) && (unknown || self.tasks.contains_key(&task.id))
    }
}

/// The tasks in the endpoint information of a service that accept connections. The result is stored in `known`, because
/// many nodes have the same information.
fn behind<'a>(
    known: &'a mut BTreeMap<ServiceId, (Arc<ServiceEndpoints>, BTreeSet<TaskId>)>,
    view: &Arc<ServiceEndpoints>,
) -> &'a BTreeSet<TaskId> {
    let all = || (view.clone(), view.backends.iter().map(|b| b.task).collect());
    let entry = known.entry(view.id).or_insert_with(all);
    if !Arc::ptr_eq(&entry.0, view) {
        *entry = all();
    }
    &entry.1
}

/// Whether a task gets connections of clients.
fn served(task: &Task) -> bool {
    task.desired.is_live() && task.status.state == TaskState::Running
}

/// Whether a task should stop, but still runs and may have connections of clients.
fn ends(task: &Task) -> bool {
    !task.desired.is_live() && task.status.state == TaskState::Running
}

#[cfg(test)]
mod tests {
    use model::Timestamp;
    use model::assignment::Backend;
    use model::object::TaskStatus;
    use model::spec::EndpointMode;
    use model::task_state::DesiredState;

    use super::*;
    use crate::txn::Change;

    const OWN: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);
    const THREE: NodeId = NodeId(3);
    const SERVICE: ServiceId = ServiceId(9);

    fn task(desired: DesiredState, state: TaskState) -> Task {
        Task {
            id: TaskId(7),
            service: SERVICE,
            service_name: "web".into(),
            node: Some(OWN),
            desired,
            status: TaskStatus {
                state,
                ..TaskStatus::new(Timestamp(0))
            },
            ..Task::default()
        }
    }

    /// The assignments of a node. `Some(true)`: the task accepts connections of its service; `Some(false)`: it does not
    /// any more; `None`: the node does not know the service.
    fn set(behind: Option<bool>) -> AssignmentSet {
        let mut set = AssignmentSet::default();
        let backend = Backend {
            task: TaskId(7),
            node: Some(OWN),
            name: "web.1".into(),
            hostname: String::new(),
            addresses: Vec::new(),
            earlier: Vec::new(),
            is_early: false,
        };
        if let Some(behind) = behind {
            let service = ServiceEndpoints {
                id: SERVICE,
                name: "web".into(),
                mode: EndpointMode::Vip,
                networks: Vec::new(),
                ports: Vec::new(),
                backends: behind.then_some(backend).into_iter().collect(),
                others: Vec::new(),
                encrypted: Vec::new(),
                gone: false,
                stack: String::new(),
                is_single: false,
                access: Default::default(),
            };
            set.services.insert(SERVICE, Arc::new(service));
        }
        set
    }

    struct Case {
        drains: ConnectionDrains,
        index: u64,
        streams: BTreeMap<NodeId, u64>,
        task: Option<Arc<Task>>,
    }

    impl Case {
        /// Creates a case with three nodes, which all know that the task runs.
        fn new() -> Self {
            let mut drains = ConnectionDrains {
                ready: [OWN, TWO, THREE].into(),
                ..ConnectionDrains::default()
            };
            let mut streams = BTreeMap::new();
            for node in [OWN, TWO, THREE] {
                streams.insert(node, drains.open(node));
                drains.send((node, streams[&node]), &set(Some(true)), true);
            }
            Self {
                drains,
                index: 0,
                streams,
                task: Some(Arc::new(task(DesiredState::Running, TaskState::Running))),
            }
        }

        fn put(&mut self, desired: DesiredState, state: TaskState) -> BTreeSet<NodeId> {
            self.index += 1;
            let before = self.task.replace(Arc::new(task(desired, state)));
            self.drains.take(&Changes {
                index: self.index,
                items: vec![Change {
                    key: model::object::Key::Task(TaskId(7)),
                    before: before.map(Object::Task),
                    after: Some(Object::Task(Arc::new(task(desired, state)))),
                }],
            })
        }

        fn send(&mut self, node: NodeId, behind: Option<bool>, changed: bool) -> Message {
            let stream = self.streams.get(&node).copied().unwrap_or_default();
            let (message, woken) = self.drains.send((node, stream), &set(behind), changed);
            assert!(woken.is_empty() || !self.holds(), "{woken:?}");
            message
        }

        fn holds(&self) -> bool {
            self.drains.tasks.contains_key(&TaskId(7))
        }
    }

    #[test]
    fn a_task_stops_after_all_other_nodes_have_removed_it() {
        let mut case = Case::new();
        assert!(case.put(DesiredState::Running, TaskState::Running).is_empty());
        assert!(!case.holds());
        assert!(case.put(DesiredState::Shutdown, TaskState::Running).is_empty());
        assert!(case.holds());
        // Node 2 gets an older view, so it must not acknowledge.
        assert_eq!(case.send(TWO, Some(true), true).acknowledge, 0);
        let three = case.send(THREE, Some(false), true).acknowledge;
        let two = case.send(TWO, Some(false), true).acknowledge;
        assert!(three > 0 && two > three);
        assert_eq!(case.drains.last((TWO, case.streams[&TWO])), two);
        assert_eq!(case.drains.last((TWO, two + 100)), 0, "of another stream");
        assert!(
            case.drains.acknowledged(TWO, three).is_empty(),
            "an older message does not count"
        );
        assert!(case.drains.acknowledged(TWO, two + 100).is_empty(), "never sent");
        assert!(case.drains.has_done(TWO, three) && !case.drains.has_done(TWO, two));
        assert!(case.drains.acknowledged(THREE, three).is_empty() && case.holds());
        assert_eq!(case.drains.acknowledged(TWO, two), [OWN].into());
        assert!(!case.holds());
        assert!(case.put(DesiredState::Shutdown, TaskState::Running).is_empty());
        assert!(!case.holds(), "a task waits only once");
        case.put(DesiredState::Shutdown, TaskState::Shutdown);
        assert!(case.drains.free.is_empty(), "ended tasks are forgotten");
    }

    #[test]
    fn an_unacknowledged_earlier_message_is_asked_for_and_an_acknowledged_one_is_not() {
        let mut case = Case::new();
        // A node may get a newer state before its entry is processed here.
        case.send(TWO, Some(false), true);
        case.send(THREE, None, true);
        case.put(DesiredState::Remove, TaskState::Running);
        let messages = [TWO, THREE].map(|node| case.send(node, None, false));
        assert!(
            messages.iter().all(|m| m.send && m.acknowledge > 0),
            "{messages:?}"
        );
        case.drains.acknowledged(TWO, messages[0].acknowledge);
        assert_eq!(
            case.drains.acknowledged(THREE, messages[1].acknowledge),
            [OWN].into()
        );
        // The next task does not wait, because no message was sent since.
        case.put(DesiredState::Remove, TaskState::Shutdown);
        case.put(DesiredState::Running, TaskState::Running);
        case.put(DesiredState::Remove, TaskState::Running);
        let nothing = Message {
            send: false,
            acknowledge: 0,
        };
        assert_eq!(
            [TWO, THREE].map(|node| case.send(node, None, false)),
            [nothing; 2]
        );
        assert!(!case.holds());
    }

    #[test]
    fn tasks_wait_for_new_nodes_and_not_for_lost_ones() {
        let mut case = Case::new();
        case.put(DesiredState::Shutdown, TaskState::Running);
        let two = case.send(TWO, Some(false), true).acknowledge;
        case.drains.acknowledged(TWO, two);
        // Node 3 lost its session, so the message may be lost, too.
        let three = case.send(THREE, Some(false), true).acknowledge;
        let old = case.streams[&THREE];
        case.streams.insert(THREE, case.drains.open(THREE));
        assert!(case.drains.acknowledged(THREE, three).is_empty() && case.holds());
        // Messages of the old stream do not count.
        for changed in [false, true] {
            let (message, woken) = case.drains.send((THREE, old), &set(None), changed);
            assert_eq!((message.acknowledge, woken.len()), (0, 0));
        }
        assert!(case.holds());
        let node = |id: NodeId, status| {
            let node = model::object::Node {
                status,
                ..crate::state::tests::node(id.0, "n")
            };
            Change {
                key: model::object::Key::Node(id),
                before: None,
                after: Some(Object::Node(Arc::new(node))),
            }
        };
        let take = |case: &mut Case, change| {
            case.index += 1;
            let index = case.index;
            case.drains.take(&Changes {
                index,
                items: vec![change],
            })
        };
        use model::object::NodeStatus;
        let four = NodeId(4);
        case.streams.insert(four, case.drains.open(four));
        assert!(take(&mut case, node(four, NodeStatus::ready())).is_empty());
        assert!(take(&mut case, node(THREE, NodeStatus::default())).is_empty() && case.holds());
        let asked = case.send(four, None, true).acknowledge;
        assert_eq!(case.drains.acknowledged(four, asked), [OWN].into());
    }

    #[test]
    fn a_task_without_connections_and_tasks_above_the_limit_do_not_wait() {
        let mut case = Case::new();
        // The task reports Running after it was asked to stop.
        case.put(DesiredState::Shutdown, TaskState::Starting);
        case.put(DesiredState::Shutdown, TaskState::Running);
        assert!(!case.holds());
        assert!(!case.drains.holds(
            &State::from_objects(9, []),
            &task(DesiredState::Shutdown, TaskState::Running)
        ));
        let many = |n: u128| Task {
            id: TaskId(1_000 + n),
            ..task(DesiredState::Shutdown, TaskState::Running)
        };
        for n in 0..1_001 {
            case.drains.begin(&many(n));
        }
        assert_eq!(case.drains.tasks.len(), WAITING_MAX);
        assert_eq!(case.drains.services(), [SERVICE].into());
    }

    #[test]
    fn a_task_waits_if_the_state_is_newer_than_the_last_processed_entry() {
        let mut drains = ConnectionDrains::default();
        let state = State::default();
        let stops = task(DesiredState::Shutdown, TaskState::Running);
        assert!(!drains.holds(&state, &stops), "there are no other nodes");
        drains.index = 0;
        let newer = State::from_objects(1, []);
        assert!(drains.holds(&newer, &stops));
        assert!(!drains.holds(&newer, &task(DesiredState::Running, TaskState::Running)));
        drains.free.insert(stops.id);
        assert!(!drains.holds(&newer, &stops));
    }
}
