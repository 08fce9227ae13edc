//! Filters decide whether a node can take a task.

use std::sync::Arc;

use model::object::{Availability, Node, NodeRole, NodeState, PortInUse, Service, Task};
use model::spec::{ServiceMode, TaskSpec, UpdateOrder};
use model::task_state::DesiredState;
use model::{NodeId, Timestamp};

use super::affinity::Neighbours;
use super::constraint::{self, Constraint, canonical};
use super::generic;
use super::homes::VolumeNeeds;
use super::managers::is_kept_off;
use super::path_homes::{self, PathNeed};
use super::succession::replaces;
use crate::network::host_ports;
use crate::state::{NodeReservations, State};

/// The reason why a node is not suitable for a task, in the order of the checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ExclusionReason {
    /// The data of a volume of the task is not on the node, or a service that shares the volume cannot run there.
    Volume,
    /// The files of a host path of the task are not on the node.
    Path,
    /// The slot of the task waits for another node, which reboots.
    Reboot,
    /// The node is not ready, or takes no tasks.
    NotReady,
    /// The node has too little free CPU or memory.
    Resources,
    /// The node does not satisfy a placement constraint.
    Constraint,
    /// The node is a manager, and the policy keeps the service off managers.
    Manager,
    /// The image of the task does not run on the platform of the node, or the node cannot give it its user namespace.
    Platform,
    /// A host port of the task is in use on the node.
    HostPort,
    /// The service already has its maximum number of tasks on the node.
    MaxReplicas,
    /// The task needs an encrypted network, and the node does not support encryption.
    CannotEncrypt,
    /// The node has too few free generic resources of a kind.
    Generic,
    /// An affinity is not satisfied: one of the task, or one of another service against the task.
    Affinity,
    /// The free resources of the node are kept for a task of higher priority, which waits for more.
    Kept,
    /// Other volumes reserve too much of the node's disk for the new volumes of the task.
    VolumeSpace,
    /// The node has not registered with the new leader yet (see [`crate::nodes::node_health::UnregisteredNodes`]).
    Unregistered,
}

/// The parsed requirements of a task for its node.
#[derive(Debug)]
pub(super) struct Requirements {
    constraints: Option<Vec<Constraint>>,
    /// The service, if the policy may keep it off managers.
    confined: Option<Arc<Service>>,
    passes_pause: bool,
    neighbours: Neighbours,
    pub(super) volumes: VolumeNeeds,
    pub(super) paths: Vec<PathNeed>,
    /// The node for whose reboot the task waits. The home of a volume counts more, because it may have changed meanwhile.
    pub(super) held_by: Option<NodeId>,
    /// Whether only the free CPU and memory must be checked for each node. All other requirements are then equal for
    /// all nodes of a class.
    is_size_alone: bool,
    /// The latest known time. A task that this plan has made is younger than the last log entry.
    now: Timestamp,
}

impl Requirements {
    /// Parses the requirements of a task. A constraint that cannot be parsed holds on no node. The manager refuses such
    /// constraints when a service is created.
    pub(super) fn of(state: &State, task: &Task) -> Self {
        Self::with(state, task, VolumeNeeds::of(state, task))
    }

    /// As [`Self::of`], with other demands of the volumes.
    pub(super) fn with(state: &State, task: &Task, volumes: VolumeNeeds) -> Self {
        let all = task.spec.placement.constraints.iter();
        let constraints: Option<Vec<Constraint>> = all.map(|c| constraint::parse(c).ok()).collect();
        let neighbours = Neighbours::of(state, task);
        let paths = path_homes::of_task(state, task);
        let held_by = state.node_that_holds(task).filter(|_| volumes.home().is_none());
        let is_size_alone = constraints.iter().flatten().all(|c| !c.names_one_node())
            && neighbours.is_empty()
            && volumes.is_free()
            && paths.is_empty()
            && held_by.is_none()
            && task.host_ports.is_empty()
            && task.spec.resources.reservations.generic.is_empty()
            && task.spec.placement.max_replicas_per_node == 0
            && task.desired != DesiredState::Ready;
        Self {
            constraints,
            confined: state
                .service(task.service)
                .filter(|own| own.spec.is_confined)
                .cloned(),
            passes_pause: state.service(task.service).is_some_and(|own| passes_pause(own)),
            neighbours,
            volumes,
            paths,
            held_by,
            is_size_alone,
            now: state.time().max(task.meta.created_at),
        }
    }

    /// Whether the common properties of a node class make all its nodes unsuitable. `node` is any node of the class.
    pub(super) fn refuses_class(&self, node: &Node, task: &Task) -> bool {
        let holds = |all: &Vec<Constraint>| all.iter().all(|c| c.names_one_node() || c.holds(node));
        self.is_closed(node)
            || !self.constraints.as_ref().is_some_and(holds)
            || !runs_on(node, &task.spec)
            || cannot_encrypt(node, task)
            || !fits(NodeReservations::default(), node, task)
    }

    /// Whether a node takes no new task. A pause does not keep a task from the home of its
    /// volume or path, because the task can run nowhere else. Neither does a drain after a move has failed, if it lets tasks wait for their data.
    fn is_closed(&self, node: &Node) -> bool {
        let has_files = |need: &PathNeed| need.is_settled() && need.only_node() == Some(node.id);
        let is_home =
            self.volumes.home().or(self.held_by) == Some(node.id) || self.paths.iter().any(has_files);
        let keeps_own = || match node.spec.availability {
            Availability::Active | Availability::Pause => true,
            Availability::Drain => {
                let drain = node.spec.drain.unwrap_or_default();
                drain.order == UpdateOrder::StartFirst
                    && drain.deadline_at.is_none_or(|at| self.now < at)
                    && self.volumes.has_failed_to_move()
            }
        };
        let is_passed = self.passes_pause && node.spec.availability == Availability::Pause;
        !(takes(node) || node.status.state == NodeState::Ready && (is_passed || is_home && keeps_own()))
    }

    /// Whether the node could take the task if all tasks there stopped. The class of the node must be suitable.
    pub(super) fn allows(&self, state: &State, node: &Node, task: &Task) -> bool {
        self.volumes.allow(node)
            && self.paths.iter().all(|need| need.allows(node))
            && self.held_by.is_none_or(|id| id == node.id)
            && !self.keeps_off(state, node)
            && self.holds(node)
            && generic::has_enough(node, task)
            && program_with_port(node, task).is_none()
    }

    /// Whether one node of a suitable class is unsuitable for the task. `like` is any node of that class.
    pub(super) fn refuses_one(
        &self,
        state: &State,
        (id, used): (NodeId, NodeReservations),
        like: &Node,
        task: &Task,
    ) -> bool {
        if self.is_size_alone && (self.confined.is_none() || like.spec.role == NodeRole::Worker) {
            return !fits(used, like, task);
        }
        let refuses = |node: &Arc<Node>| check_by(state, node, task, self).is_some();
        state.node(id).is_none_or(refuses)
    }

    fn keeps_off(&self, state: &State, node: &Node) -> bool {
        let is_kept_off = |service: &Arc<Service>| is_kept_off(state, node, service);
        self.confined.as_ref().is_some_and(is_kept_off)
            && self.volumes.home().or(self.held_by) != Some(node.id)
    }

    fn holds(&self, node: &Node) -> bool {
        self.constraints
            .as_ref()
            .is_some_and(|all| all.iter().all(|c| c.holds(node)))
    }
}

/// The first reason why a node is not suitable for a task; `None` if the node is suitable.
pub fn check(state: &State, node: &Node, task: &Task) -> Option<ExclusionReason> {
    check_by(state, node, task, &Requirements::of(state, task))
}

/// The first reason why a node is not suitable for a task. The requirements of the task are already parsed.
pub(super) fn check_by(
    state: &State,
    node: &Node,
    task: &Task,
    asked: &Requirements,
) -> Option<ExclusionReason> {
    if !asked.volumes.allow(node) {
        return Some(ExclusionReason::Volume);
    }
    // A constraint that names another node is the plainer reason.
    if !asked.paths.iter().all(|need| need.allows(node)) && asked.holds(node) {
        return Some(ExclusionReason::Path);
    }
    if asked.held_by.is_some_and(|id| id != node.id) {
        return Some(ExclusionReason::Reboot);
    }
    if asked.is_closed(node) {
        return Some(ExclusionReason::NotReady);
    }
    if !has_room(state, node, task) {
        return Some(ExclusionReason::Resources);
    }
    if !asked.holds(node) {
        return Some(ExclusionReason::Constraint);
    }
    if asked.keeps_off(state, node) {
        return Some(ExclusionReason::Manager);
    }
    if !runs_on(node, &task.spec) {
        return Some(ExclusionReason::Platform);
    }
    if holds_port(state, node, task).is_some() || program_with_port(node, task).is_some() {
        return Some(ExclusionReason::HostPort);
    }
    if cannot_encrypt(node, task) {
        return Some(ExclusionReason::CannotEncrypt);
    }
    if !generic::has_room(state, node, task) {
        return Some(ExclusionReason::Generic);
    }
    if !asked.volumes.fit(state, node) {
        return Some(ExclusionReason::VolumeSpace);
    }
    if !asked.neighbours.hold(state, node, task) {
        return Some(ExclusionReason::Affinity);
    }
    let most = task.spec.placement.max_replicas_per_node as usize;
    (most > 0 && others_there(state, node, task) >= most).then_some(ExclusionReason::MaxReplicas)
}

/// Whether a node takes new tasks: it is ready, and neither paused nor drained.
pub fn takes(node: &Node) -> bool {
    node.status.state == NodeState::Ready && node.spec.availability == Availability::Active
}

/// Whether paused nodes take the tasks of a service, because a rollout must replace the ones that they have.
pub(crate) fn passes_pause(service: &Service) -> bool {
    service.spec.mode == ServiceMode::Global && service.is_between_specs()
}

fn cannot_encrypt(node: &Node, task: &Task) -> bool {
    node.description.tunnel_key.is_none() && task.spec.networks.iter().any(|n| n.encrypted)
}

/// Number of live tasks of the same service on a node, without those of the task's own slot.
fn others_there(state: &State, node: &Node, task: &Task) -> usize {
    siblings(state, node, task)
        .filter(|t| t.slot != task.slot && t.desired.is_live())
        .count()
}

/// Whether a node satisfies the constraints and platforms of a task spec. These do not depend on the tasks on the node.
pub fn suits(node: &Node, spec: &TaskSpec) -> bool {
    constraint::all_hold(node, &spec.placement.constraints) && runs_on(node, spec)
}

/// Whether a node [`suits`] a service, has its host paths, and the policy lets the service run there.
pub fn may_run(state: &State, node: &Node, service: &Service) -> bool {
    suits(node, &service.spec.task)
        && !is_kept_off(state, node, service)
        && path_homes::path_elsewhere(state, node, service).is_none()
}

/// Unfinished tasks of the same service on a node, without the task itself.
pub(super) fn siblings<'a>(
    state: &'a State,
    node: &Node,
    task: &'a Task,
) -> impl Iterator<Item = &'a Arc<Task>> + 'a {
    let node = node.id;
    // This order is fast: a node has few tasks, but a service may have thousands.
    state
        .tasks_of_node(node)
        .filter(move |t| t.service == task.service && t.id != task.id && !t.status.state.is_terminal())
}

fn has_room(state: &State, node: &Node, task: &Task) -> bool {
    let (cpu, memory) = task.spec.reserved();
    if cpu.0 == 0 && memory.0 == 0 {
        return true;
    }
    let mut used = state.usage(node.id);
    // Only a task that starts after another one can use its resources.
    let replaced = (task.desired == DesiredState::Ready).then(|| siblings(state, node, task));
    for old in replaced.into_iter().flatten() {
        if !replaces(state, task, old) {
            continue;
        }
        let (cpu, memory) = old.spec.reserved();
        used.cpu.0 = used.cpu.0.saturating_sub(cpu.0);
        used.memory.0 = used.memory.0.saturating_sub(memory.0);
    }
    fits(used, node, task)
}

/// Whether a node has enough free CPU and memory for the reservations of a task. `used` is what other tasks reserve.
fn fits(used: NodeReservations, node: &Node, task: &Task) -> bool {
    let (cpu, memory) = task.spec.reserved();
    let fits = |used: u64, wanted: u64, all: u64| wanted == 0 || used.saturating_add(wanted) <= all;
    fits(used.cpu.0, cpu.0, node.description.cpus.0)
        && fits(used.memory.0, memory.0, node.description.memory.0)
}

/// Whether a task needs a user namespace that the node cannot give.
pub(crate) const fn cannot_map_users(node: &Node, spec: &TaskSpec) -> bool {
    spec.own_users && node.description.cannot_map_users
}

fn runs_on(node: &Node, spec: &TaskSpec) -> bool {
    let placement = &spec.placement;
    let same = |want: &str, have: &str| want.is_empty() || canonical(want) == canonical(have);
    let here = &node.description.platform;
    let platforms = &placement.platforms;
    !cannot_map_users(node, spec)
        && same(&placement.image_architecture, &here.arch)
        && (platforms.is_empty()
            || platforms
                .iter()
                .any(|p| same(&p.os, &here.os) && same(&p.arch, &here.arch)))
}

/// The task on a node that already uses one of the host ports of the given task; `None` if there is none.
pub(super) fn holds_port<'a>(state: &'a State, node: &Node, task: &Task) -> Option<&'a Arc<Task>> {
    if task.host_ports.is_empty() {
        return None;
    }
    state.tasks_of_node(node.id).find(|t| {
        !replaces(state, task, t)
            && !t.status.state.is_terminal()
            && (t.host_ports.iter()).any(|have| task.host_ports.iter().any(|want| have.collides(want)))
    })
}

/// The program on a node that uses one of the host ports of a task; `None` if there is none.
pub(super) fn program_with_port<'a>(node: &'a Node, task: &Task) -> Option<&'a PortInUse> {
    task.host_ports
        .iter()
        .find_map(|port| host_ports::in_use(node, port))
}
