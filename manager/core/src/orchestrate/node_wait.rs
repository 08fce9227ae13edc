//! Lets a rollout wait until the nodes that send clients to its service have put the new addresses into effect.
//!
//! A rollout stops a ready task only when these nodes know its successor, and ends only when they use no stopped task. A node that is
//! down holds nothing up, and a silent one only for [`PATIENCE`]. A new login or `allow` waits for the same answers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::assignment::ServiceEndpoints;
use model::object::{Node, NodeState, Service, Task};
use model::task_state::{DesiredState, TaskState};
use model::{NodeId, ServiceId, TaskId, Timestamp};

use super::Wake;
use super::begun::of_rollout;
use crate::network::confirmations::Confirmations;
use crate::network::routes::serves_routes;
use crate::nodes::node_health::heartbeat_for;
use crate::state::volumes::host_names;
use crate::state::{Scratch, State};

/// Longest wait for a node that does not answer. The restart of a daemon takes less.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);
/// Time after which the rollout names the node for which it waits. Ordinary waits are shorter, and cost no log entry.
const NAMED_AFTER: Duration = Duration::from_secs(3);

/// Finds the nodes that may send clients to a service.
pub(crate) type FindSenders = fn(&State, &Service) -> Vec<Arc<Node>>;

/// The waits of one service for nodes, in one step of a plan.
pub(crate) struct NodeWait<'a> {
    /// Absent: nothing waits for nodes, as in a preview.
    confirmations: Option<&'a Confirmations>,
    find_senders: FindSenders,
    now: Timestamp,
    /// Found at the first question, because most steps have none.
    groups: Option<Vec<SenderGroup>>,
    awaited: BTreeSet<NodeId>,
}

/// Nodes that have confirmed the same endpoint information. A large cluster has only a few such groups.
struct SenderGroup {
    view: Option<Arc<ServiceEndpoints>>,
    /// The tasks of `view`, each with whether it is a backend.
    tasks: BTreeMap<TaskId, bool>,
    /// The nodes for which the rollout waits.
    nodes: Vec<NodeId>,
    /// Those of `nodes` that are disconnected, each with the time from which it has certainly learned nothing.
    disconnected: Vec<(NodeId, Timestamp)>,
    /// The silent nodes for which the rollout does not wait, although their hosts may still take clients.
    passed: Vec<NodeId>,
    /// Whether this step already waits for the connected ones of `nodes`.
    is_awaited: bool,
}

impl SenderGroup {
    fn new(view: Option<&Arc<ServiceEndpoints>>) -> Self {
        let tasks = view.into_iter().flat_map(|view| {
            let backends = view.backends.iter().map(|b| (b.task, true));
            backends.chain(view.others.iter().map(|b| (b.task, false)))
        });
        Self {
            view: view.cloned(),
            tasks: tasks.collect(),
            nodes: Vec::new(),
            disconnected: Vec::new(),
            passed: Vec::new(),
            is_awaited: false,
        }
    }

    /// Whether the nodes have the address of a task, and send it clients if it serves.
    fn knows(&self, state: &State, task: &Task) -> bool {
        let node = task.node.and_then(|id| state.node(id));
        let Some(node) = node.filter(|_| task.is_live() && task.status.state >= TaskState::Assigned) else {
            return true;
        };
        // A task on a silent node may have to leave its clients to others.
        let gets_clients = serves(task) && !node.status.is_silent();
        (self.tasks.get(&task.id)).is_some_and(|is_backend| *is_backend || !gets_clients)
    }

    /// Whether the nodes may send new connections to a task that has ended, or must end.
    fn uses_stopped_task(&self, state: &State) -> bool {
        let mut used = (self.view.iter()).flat_map(|view| {
            view.backends
                .iter()
                .chain(view.others.iter().filter(|b| b.is_early))
        });
        used.any(|backend| state.task(backend.task).is_none_or(|task| !task.is_live()))
    }

    /// The disconnected nodes that may send their clients to a task.
    fn disconnected_users(&self, task: &Task) -> impl Iterator<Item = NodeId> {
        let may_know = |since: Timestamp| task.running_at.is_none_or(|at| at <= since);
        (self.disconnected.iter()).filter_map(move |(node, since)| may_know(*since).then_some(*node))
    }
}

fn serves(task: &Task) -> bool {
    task.is_ready() && task.desired == DesiredState::Running
}

impl<'a> NodeWait<'a> {
    pub(crate) fn new(
        confirmations: Option<&'a Confirmations>,
        find_senders: FindSenders,
        now: Timestamp,
    ) -> Self {
        Self {
            confirmations,
            find_senders,
            now,
            groups: None,
            awaited: BTreeSet::new(),
        }
    }

    /// Whether real nodes answer, unlike in a preview.
    pub(super) fn has_answers(&self) -> bool {
        self.confirmations.is_some()
    }

    /// The nodes for which the step has waited.
    pub(crate) fn into_awaited(self) -> BTreeSet<NodeId> {
        self.awaited
    }

    /// Whether an old task must go on, because a node does not know its successor, or cannot learn of its stop.
    pub(super) fn holds(
        &mut self,
        state: &State,
        service: &Service,
        old: &Task,
        successor: Option<&Task>,
    ) -> bool {
        if !serves(old) {
            return false;
        }
        let (mut awaited, mut is_held) = (Vec::new(), false);
        for group in self.groups(state, service) {
            let has_connected = group.nodes.len() > group.disconnected.len();
            if has_connected && successor.is_some_and(|task| !group.knows(state, task)) {
                is_held = true;
                // A step may hold thousands of tasks for the same nodes.
                if !std::mem::replace(&mut group.is_awaited, true) {
                    let is_connected =
                        |node: &&NodeId| state.node(**node).is_some_and(|n| !n.status.is_silent());
                    awaited.extend(group.nodes.iter().filter(is_connected));
                }
            }
            awaited.extend(group.disconnected_users(old));
        }
        self.awaited.extend(&awaited);
        is_held || !awaited.is_empty()
    }

    /// Whether a disconnected node may send its clients to a task.
    pub(super) fn has_disconnected_user(&mut self, state: &State, service: &Service, task: &Task) -> bool {
        let mut groups = self.groups(state, service).iter();
        groups.any(|group| group.disconnected_users(task).next().is_some())
    }

    /// Decides whether a rollout whose slots are all done may end. If so, returns the warning about the nodes that it has passed
    /// over, or an empty text.
    pub(super) fn lets_end(&mut self, state: &State, service: &Service) -> Option<String> {
        let serving = Vec::from_iter(state.tasks_of_service(service.id).filter(|t| serves(t)));
        if serving.is_empty() {
            return Some(String::new());
        }
        let (mut awaited, mut passed) = (BTreeSet::new(), BTreeSet::new());
        let has_new_task = serving.iter().any(|task| of_rollout(service, task));
        for group in self.groups(state, service) {
            let is_outdated = group.uses_stopped_task(state);
            if is_outdated || !serving.iter().all(|task| group.knows(state, task)) {
                awaited.extend(&group.nodes);
                passed.extend(&group.passed);
            }
            for (node, since) in group
                .disconnected
                .iter()
                .filter(|_| !is_outdated && !has_new_task)
            {
                if !may_have_missed_stop(state, service, *since) {
                    awaited.remove(node);
                }
            }
        }
        if !awaited.is_empty() {
            self.awaited.append(&mut awaited);
            return None;
        }
        let warning = names(state, passed.into_iter()).map(|nodes| {
            format!(
                "{nodes} did not confirm the new addresses of {}, so requests there may fail: start the daemon there, or read its log",
                service.spec.name
            )
        });
        Some(warning.unwrap_or_default())
    }

    /// Lets the status of the rollout say for which nodes it waits, and sets the times at which that changes.
    pub(super) fn show(&self, scratch: &mut Scratch, id: ServiceId, wake: &mut Wake) {
        let mut named = Vec::new();
        for node in &self.awaited {
            let since = self.confirmations.and_then(|all| all.awaited_since(*node));
            let since = since.unwrap_or(self.now);
            if since + NAMED_AFTER <= self.now {
                named.push(*node);
                wake.at(since + PATIENCE);
            } else {
                wake.at(since + NAMED_AFTER);
            }
        }
        let Some(status) = scratch.service(id).and_then(|service| service.update.as_ref()) else {
            return;
        };
        let nodes = names(scratch, named.into_iter()).filter(|_| status.state.is_active());
        let nodes = nodes.unwrap_or_default();
        if status.awaited_nodes != nodes && scratch.has_room(id) {
            scratch.edit_service(id, |s| {
                if let Some(u) = &mut s.update {
                    u.node_wait_ended_at = nodes.is_empty().then_some(self.now);
                    u.awaited_nodes = nodes;
                }
            });
        }
    }

    /// Ends the wait for a new guard when each proxy has confirmed it. No node is passed over while its host answers, because a proxy
    /// serves its earlier routes also without a daemon.
    pub(super) fn confirm_guard(&mut self, scratch: &mut Scratch, id: ServiceId, wake: &mut Wake) {
        let Some(service) = scratch.service(id).filter(|s| s.guard_wait.is_some()).cloned() else {
            return;
        };
        let may_serve = |node: &&Arc<Node>| match node.status.state {
            NodeState::Ready | NodeState::Disconnected => true,
            NodeState::Down => node.status.host_answers,
            NodeState::Unknown => false,
        };
        let (mut wait, mut is_over, mut late) = (service.guard_wait.clone(), true, Vec::new());
        for node in scratch.nodes().filter(may_serve) {
            if let Some(all) = self.confirmations
                && serves_routes(scratch, node)
                && !all.has_guard(node.id, &service)
            {
                is_over = false;
                self.awaited.insert(node.id);
                let late_at = all.awaited_since(node.id).unwrap_or(self.now) + NAMED_AFTER;
                if late_at <= self.now {
                    late.push(node.id);
                } else {
                    wake.at(late_at);
                }
            }
        }
        if is_over {
            wait = None;
        } else if let Some(wait) = &mut wait {
            wait.late_nodes = names(scratch, late.into_iter()).unwrap_or_default();
        }
        if wait != service.guard_wait && scratch.has_room(id) {
            scratch.edit_service(id, |s| s.guard_wait = wait);
        }
    }

    fn groups(&mut self, state: &State, service: &Service) -> &mut [SenderGroup] {
        let Some(confirmations) = self.confirmations else {
            return &mut [];
        };
        let (find_senders, now) = (self.find_senders, self.now);
        self.groups
            .get_or_insert_with(|| group(state, confirmations, service, &find_senders(state, service), now))
    }
}

/// A node takes assignments after its last heartbeat too, until the next one is due.
fn unnoticed(state: &State) -> Duration {
    let heartbeat = (state.cluster()).map(|cluster| heartbeat_for(cluster.heartbeat, state.node_count()));
    2 * heartbeat.unwrap_or_default()
}

/// Whether a node that has learned nothing after `since` may send clients to a task that serves no more.
fn may_have_missed_stop(state: &State, service: &Service, since: Timestamp) -> bool {
    let heard_at = since - unnoticed(state);
    state.tasks_of_service(service.id).any(|task| {
        !task.is_live()
            && task.running_at.is_some_and(|at| at <= since)
            && task.ended_at.is_none_or(|at| at >= heard_at)
    })
}

/// Sorts the nodes that send clients to a service by what they have confirmed.
fn group(
    state: &State,
    confirmations: &Confirmations,
    service: &Service,
    senders: &[Arc<Node>],
    now: Timestamp,
) -> Vec<SenderGroup> {
    let mut groups: Vec<SenderGroup> = Vec::new();
    let unnoticed = unnoticed(state);
    for node in senders {
        let (status, view) = (&node.status, confirmations.view(node.id, service.id));
        let is_overdue = status.silent >= PATIENCE
            || (confirmations.awaited_since(node.id)).is_some_and(|since| since + PATIENCE <= now);
        let is_passed = match status.state {
            NodeState::Unknown => continue,
            NodeState::Down if !status.host_answers => continue,
            NodeState::Ready if service.ignores_budget() && !is_overdue => continue,
            NodeState::Down => true,
            NodeState::Ready | NodeState::Disconnected => is_overdue || service.ignores_budget(),
        };
        let is_same = |group: &SenderGroup| group.view.as_ref().map(Arc::as_ptr) == view.map(Arc::as_ptr);
        let at = groups.iter().position(is_same).unwrap_or_else(|| {
            groups.push(SenderGroup::new(view));
            groups.len() - 1
        });
        if is_passed {
            groups[at].passed.push(node.id);
            continue;
        }
        groups[at].nodes.push(node.id);
        if status.is_silent() {
            (groups[at].disconnected).push((
                node.id,
                node.meta.updated_at - status.silent.saturating_sub(unnoticed),
            ));
        }
    }
    groups
}

/// Names the first nodes; `None` if there is no node.
fn names(state: &State, nodes: impl ExactSizeIterator<Item = NodeId>) -> Option<String> {
    match nodes.len() {
        0 => None,
        1 => Some(format!("node {}", host_names(state, nodes))),
        _ => Some(format!("the nodes {}", host_names(state, nodes))),
    }
}
