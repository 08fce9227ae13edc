//! The demands of host paths on the node of a task.
//!
//! The node on which a service first starts with a path, or may have, becomes the home of that path. Later tasks run there or wait, unless another
//! node has the same network share at the path.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use model::object::{
    Availability, Cluster, KeptHomes, Node, NodeState, Object, PathHome, PathStage, Service, Task,
};
use model::spec::{Mount, TaskSpec, VolumeScope};
use model::task_state::DesiredState;
use model::{Level, NodeId, ServiceId};

use super::constraint::all_hold;
use super::survey::{has_one_task, replicas_share_volumes};
use crate::state::volumes::{self, host_names, successor};
use crate::state::{Scratch, State, stack_of_service};

/// Whether two paths have a file in common.
pub(crate) fn overlap(one: &str, other: &str) -> bool {
    Path::new(one).starts_with(other) || Path::new(other).starts_with(one)
}

/// Whether one of the [`TaskSpec::data_paths`] of a service has or gets a home. As for volumes, the first use fixes the default.
pub(crate) fn needs_home(service: &Service, path: &str) -> bool {
    let stage = service.path_home(path).map(|home| home.stage);
    match (service.spec.path_scope(), stage) {
        _ if service.spec.mode.is_global() => false,
        (Some(scope), _) => scope == VolumeScope::Cluster,
        (None, Some(PathStage::Used | PathStage::Adopted)) => true,
        (None, Some(PathStage::PerNode)) => false,
        (None, Some(PathStage::Proposed | PathStage::New) | None) => {
            has_one_task(service) || replicas_share_volumes(service)
        }
    }
}

/// The paths of a task spec of `service` that have or get a home.
pub(crate) fn homed_paths(service: &Service, spec: &TaskSpec) -> Vec<String> {
    let mut paths = spec.data_paths();
    paths.retain(|path| needs_home(service, path));
    paths
}

/// The node that a constraint `node.id==` chooses for a path without a home. A home never gives way to a constraint.
fn pinned_node(service: &Service, spec: &TaskSpec, path: &str) -> Option<NodeId> {
    let node = spec.placement.bound_node()?.parse().ok()?;
    (!service.path_home(path).is_some_and(PathHome::is_settled)).then_some(node)
}

/// The paths that a task spec of `service` only reads, and whose writers it follows. Several replicas expect the files on each node.
fn followed_paths(service: &Service, spec: &TaskSpec) -> Vec<String> {
    let mut paths = spec.host_paths();
    let own = [spec.data_paths(), spec.written_paths()].concat();
    // The root has the files of all writers.
    paths.retain(|path| {
        Mount::may_hold_data(path) && path != "/" && needs_home(service, path) && !own.contains(path)
    });
    paths
}

/// The nodes on which a service has its files at a path; empty if it has not used the path, or has one folder on each node.
pub(crate) fn nodes_of(service: &Service, path: &str) -> BTreeSet<NodeId> {
    if let Some(node) = pinned_node(service, &service.spec.task, path) {
        return [node].into();
    }
    let home = service
        .path_home(path)
        .filter(|home| home.is_settled() && needs_home(service, path));
    home.map(|home| home.nodes.clone()).unwrap_or_default()
}

/// The only node on which a service has its files at a path. A network share has none.
pub fn node_of(service: &Service, path: &str) -> Option<NodeId> {
    let nodes = nodes_of(service, path);
    let is_shared = service.path_home(path).is_some_and(|home| !home.share.is_empty())
        && service.spec.task.placement.bound_node().is_none();
    nodes.first().copied().filter(|_| nodes.len() == 1 && !is_shared)
}

/// Whether a node was removed, or its host has joined again as another node.
pub(crate) fn has_left(state: &State, node: NodeId) -> bool {
    state
        .node(node)
        .is_none_or(|node| successor(state, node).is_some())
}

/// The share that all these nodes have at a path.
pub(crate) fn common_share(state: &State, nodes: &BTreeSet<NodeId>, path: &str) -> Option<String> {
    let mut shares = nodes.iter().map(|id| state.node(*id)?.description.share_at(path));
    let first = shares.next()??;
    shares
        .all(|other| other.as_ref() == Some(&first))
        .then_some(first)
}

/// The nodes that one path allows.
#[derive(Debug, Clone)]
pub(crate) struct PathNeed {
    pub(crate) path: String,
    /// Empty: any node.
    pub(crate) nodes: BTreeSet<NodeId>,
    /// Other nodes with this share are allowed, too.
    pub(crate) share: Option<String>,
    pub(crate) stage: PathStage,
}

impl PathNeed {
    /// The need that the record of a path gives.
    pub(crate) fn recorded(state: &State, service: &Service, spec: &TaskSpec, path: &str) -> Self {
        let mut need = Self {
            path: path.to_owned(),
            nodes: BTreeSet::new(),
            share: None,
            stage: PathStage::Proposed,
        };
        let home = service
            .path_home(path)
            .filter(|home| home.stage != PathStage::PerNode);
        if let Some(node) = pinned_node(service, spec, path) {
            need.nodes.insert(node);
            need.stage = home
                .filter(|home| !home.is_settled())
                .map_or(need.stage, |home| home.stage);
        } else if let Some(home) = home {
            (need.nodes, need.stage) = (home.nodes.clone(), home.stage);
            if home.is_settled() {
                let known = || (!home.share.is_empty()).then(|| home.share.clone());
                need.share = common_share(state, &home.nodes, path).or_else(known);
            }
        }
        need
    }

    /// As [`Self::recorded`], but a task that is about to make its node the home counts, too. Also returns whether the
    /// choice is made.
    pub(crate) fn present(state: &State, service: &Service, spec: &TaskSpec, path: &str) -> (Self, bool) {
        let mut need = Self::recorded(state, service, spec, path);
        if need.is_settled() {
            return (need, true);
        }
        let mut placed = state
            .tasks_of_service(service.id)
            .filter(|t| !t.status.state.is_terminal());
        let Some(node) = placed.find_map(|task| need.used_by(state, service, task)) else {
            return (need, false);
        };
        need.nodes = [node].into();
        need.share = common_share(state, &need.nodes, path);
        (need, true)
    }

    pub(crate) fn is_settled(&self) -> bool {
        matches!(self.stage, PathStage::Used | PathStage::Adopted)
    }

    /// The node of a task that mounts the path, if that node can become the home.
    fn used_by(&self, state: &State, service: &Service, task: &Task) -> Option<NodeId> {
        let id = task
            .node
            .filter(|id| self.nodes.is_empty() || self.nodes.contains(id))?;
        // A deploy that has replaced a lost home has left a record.
        let is_given_up = service.path_home(&self.path).is_some() && has_left(state, id);
        let constraints = &service.spec.task.placement.constraints;
        let is_mounted = |own: &String| Path::new(own) == Path::new(&self.path);
        (!is_given_up
            && state.node(id).is_none_or(|node| all_hold(node, constraints))
            && task.spec.host_paths().iter().any(is_mounted))
        .then_some(id)
    }

    pub(crate) fn allows(&self, node: &Node) -> bool {
        let has_share = || self.share.is_some() && node.description.share_at(&self.path) == self.share;
        (self.nodes.is_empty() || self.nodes.contains(&node.id) || has_share())
            // A node of the previous release would create no folder.
            && (self.stage != PathStage::New || node.description.level >= Level::OURS)
    }

    /// The only node that the path allows.
    pub(crate) fn only_node(&self) -> Option<NodeId> {
        (self.nodes.first().copied()).filter(|_| self.nodes.len() == 1 && self.share.is_none())
    }
}

/// The needs of all paths of a task.
pub(crate) fn of_task(state: &State, task: &Task) -> Vec<PathNeed> {
    let Some(service) = state.service(task.service) else {
        return Vec::new();
    };
    let need = |path: String| {
        let (mut need, is_taken) = PathNeed::present(state, service, &task.spec, &path);
        if let Some(other) = (!is_taken).then(|| of_peer(state, service, &need)).flatten() {
            need.nodes = other;
        }
        need
    };
    let mut needs = Vec::from_iter(homed_paths(service, &task.spec).into_iter().map(need));
    for path in followed_paths(service, &task.spec) {
        let may_run = |node: &Node| {
            let mut homes = volumes::of_task(task).filter_map(|(name, _)| state.volume(&name)?.home);
            all_hold(node, &task.spec.placement.constraints)
                && needs.iter().all(|need| need.allows(node))
                && homes.all(|home| home == node.id)
        };
        let of_writer = of_writers(state, service, &path)
            .into_iter()
            .find(|need| state.nodes().any(|node| need.allows(node) && may_run(node)));
        needs.extend(of_writer);
    }
    needs
}

/// The needs of the services that write to a path which `reader` reads: to any of its files in the same stack, and then to the same path.
fn of_writers(state: &State, reader: &Service, path: &str) -> Vec<PathNeed> {
    let (stack, mut all) = (stack_of_service(reader), Vec::new());
    for writer in state.services().filter(|other| !other.path_homes.is_empty()) {
        let (spec, is_peer) = (
            &writer.spec.task,
            stack.is_some() && stack_of_service(writer) == stack,
        );
        for own in spec.written_paths() {
            let is_read = Path::new(&own) == Path::new(path) || (is_peer && overlap(&own, path));
            if is_read && homed_paths(writer, spec).contains(&own) {
                all.push((is_peer, PathNeed::present(state, writer, spec, &own).0));
            }
        }
    }
    all.sort_by_key(|(is_peer, _)| !is_peer);
    let needs = all.into_iter().map(|(_, need)| need);
    needs.filter(|need| !need.nodes.is_empty()).collect()
}

/// The nodes with which another service of the stack has shared the files of a path since its proposal.
fn of_peer(state: &State, service: &Service, need: &PathNeed) -> Option<BTreeSet<NodeId>> {
    let stack = stack_of_service(service)?;
    let writes = service.spec.task.written_paths().contains(&need.path);
    let mut peers =
        (state.services()).filter(|peer| peer.id != service.id && stack_of_service(peer) == Some(stack));
    peers.find_map(|peer| {
        let spec = &peer.spec.task;
        let path = homed_paths(peer, spec)
            .into_iter()
            .chain(followed_paths(peer, spec))
            .find(|path| overlap(path, &need.path))?;
        let (theirs, is_taken) = PathNeed::present(state, peer, spec, &path);
        // A reader has no files to wait for.
        let is_writer = spec.written_paths().contains(&path);
        let is_open = |node: &Node| {
            node.status.state == NodeState::Ready && node.spec.availability == Availability::Active
        };
        let nodes = state.nodes().filter(|node| {
            is_taken
                && (is_writer || (writes && is_open(node)))
                && theirs.allows(node)
                && need.allows(node)
                && all_hold(node, &service.spec.task.placement.constraints)
        });
        Some(BTreeSet::from_iter(nodes.map(|node| node.id))).filter(|nodes| !nodes.is_empty())
    })
}

/// The only node on which a task may run because of its paths, or of a constraint `node.id==`.
pub(super) fn only_node(state: &State, task: &Task) -> Option<NodeId> {
    let pinned = task.spec.placement.bound_node().and_then(|id| id.parse().ok());
    pinned.or_else(|| of_task(state, task).iter().find_map(PathNeed::only_node))
}

/// The first path of a service whose record keeps it from a node.
pub(crate) fn path_elsewhere(state: &State, node: &Node, service: &Service) -> Option<String> {
    if service.path_homes.is_empty() {
        return None;
    }
    let spec = &service.spec.task;
    let mut paths = homed_paths(service, spec).into_iter();
    paths.find(|path| !PathNeed::recorded(state, service, spec, path).allows(node))
}

/// The written paths of a service about which the leader has asked no node, as after an upgrade that found no task. Its tasks wait for
/// the answers.
pub(crate) fn unlocated(state: &State, service: &Service) -> Vec<String> {
    let spec = &service.spec.task;
    let mut paths = spec.written_paths();
    paths.retain(|path| {
        (service.path_home(path)).is_none_or(|home| home.stage == PathStage::PerNode)
            && spec.placement.bound_node().is_none()
            && Mount::may_become_folder(path)
            && homed_paths(service, spec).contains(path)
            && !PathNeed::present(state, service, spec, path).1
    });
    paths
}

/// Gives the `earlier` spec of a rollback the present constraints of `service`, if only these reach the home of a path. Returns the
/// warning.
pub(crate) fn keep_home(state: &State, service: &Service, earlier: &mut TaskSpec) -> Option<String> {
    let reaches = |spec: &TaskSpec, path: &str| {
        let need = PathNeed::recorded(state, service, spec, path);
        state.nodes().any(|node| {
            need.allows(node) && all_hold(node, &spec.placement.constraints) && !has_left(state, node.id)
        })
    };
    let present = &service.spec.task;
    let mut homes = (homed_paths(service, earlier).into_iter()).filter_map(|path| service.path_home(&path));
    let home = homes
        .find(|home| home.is_settled() && !reaches(earlier, &home.path) && reaches(present, &home.path))?;
    (earlier.placement.constraints).clone_from(&present.placement.constraints);
    Some(format!(
        "service {} keeps its present constraints, because the earlier ones exclude {}, where {} is now",
        service.spec.name,
        host_names(state, home.nodes.iter().copied()),
        home.path
    ))
}

/// Records the nodes on which the tasks of a service have started with its paths.
pub(crate) fn record_use(scratch: &mut Scratch, id: ServiceId) {
    if let Some(service) = scratch.service(id).cloned() {
        record_use_of(scratch, &service, &service.spec.task);
    }
}

/// As [`record_use`], for the paths of one spec of the service.
pub(crate) fn record_use_of(scratch: &mut Scratch, service: &Service, spec: &TaskSpec) {
    let id = service.id;
    // Tasks may go anywhere now, so no home would be true later. The way back from a failed rollout still needs the homes.
    if service.spec.mode.is_global() || service.spec.path_scope() == Some(VolumeScope::Node) {
        if !service.path_homes.is_empty() && !service.is_between_specs() {
            scratch.edit_service(id, |s| s.path_homes.clear());
            remember(scratch, id);
        }
        return;
    }
    for path in spec.data_paths() {
        let home = after_use(scratch, service, &path);
        if let Some(home) = home.filter(|home| service.path_home(&path) != Some(home)) {
            store(scratch, id, home);
        }
    }
}

/// Stores the record of a path that a service has used.
fn store(scratch: &mut Scratch, id: ServiceId, home: PathHome) {
    let path = home.path.clone();
    scratch.edit_service(id, |s| s.set_path_home(home));
    remember(scratch, id);
    // A later start of the same task must not make a vanished folder again.
    let first = scratch
        .tasks_of_service(id)
        .filter(|task| task.new_folders.contains(&path));
    for task in Vec::from_iter(first.map(|task| task.id)) {
        scratch.edit_task(task, |t| t.new_folders.retain(|own| *own != path));
    }
}

/// Makes the node of a lost task the home of its written paths that have none. The task may have started without a report.
pub(crate) fn record_loss(scratch: &mut Scratch, task: &Task) {
    let may_run = task.desired != DesiredState::Ready && !task.status.state.is_terminal();
    let Some(service) = scratch.service(task.service).filter(|_| may_run).cloned() else {
        return;
    };
    let written = task.spec.written_paths();
    for path in homed_paths(&service, &task.spec) {
        let need = PathNeed::present(scratch, &service, &task.spec, &path).0;
        // The files of a share are not lost with the node.
        let is_open = written.contains(&path) && !need.is_settled() && need.share.is_none();
        if let Some(node) = need.used_by(scratch, &service, task).filter(|_| is_open) {
            store(scratch, service.id, PathHome::new(&path, PathStage::Used, [node]));
        }
    }
}

/// Copies the homes of the written paths of a service to the cluster, where they outlive it.
pub(crate) fn remember(scratch: &mut Scratch, id: ServiceId) {
    let Some(service) = scratch.service(id).filter(|own| own.spec.one_off_of().is_none()) else {
        return;
    };
    let written = service.spec.task.written_paths();
    let homes = written.iter().filter_map(|path| service.path_home(path));
    let kept = KeptHomes {
        service: service.spec.name.clone(),
        homes: homes.filter(|home| home.is_settled()).cloned().collect(),
    };
    keep(scratch, kept);
}

/// Stores the homes of a service in place of its earlier ones, and forgets the oldest of the others.
pub(crate) fn keep(scratch: &mut Scratch, kept: KeptHomes) {
    let known = kept_homes(scratch).iter().find(|own| own.service == kept.service);
    let is_other = known.map_or(!kept.homes.is_empty(), |known| *known != kept);
    let Some(mut cluster) = scratch.cluster().filter(|_| is_other).cloned() else {
        return;
    };
    let (all, mut count) = (&mut Arc::make_mut(&mut cluster).kept_homes, 0);
    all.retain(|own| own.service != kept.service);
    all.insert(0, kept);
    all.retain(|own| {
        count += own.homes.len();
        !own.homes.is_empty() && count <= Cluster::KEPT_HOMES_MAX
    });
    scratch.put(Object::Cluster(cluster));
}

/// See [`Cluster::kept_homes`].
pub(crate) fn kept_homes(state: &State) -> &[KeptHomes] {
    state.cluster().map_or(&[][..], |cluster| &cluster.kept_homes)
}

/// The record that the tasks of a service give to a path; `None` if they tell nothing.
fn after_use(state: &State, service: &Service, path: &str) -> Option<PathHome> {
    let need = PathNeed::recorded(state, service, &service.spec.task, path);
    let known = service.path_home(path);
    let is_homed = needs_home(service, path);
    let mut home = match known {
        Some(known) if known.stage == PathStage::PerNode && !is_homed => return None,
        Some(known) if known.is_settled() && known.nodes == need.nodes => known.clone(),
        Some(_) | None => {
            let mut started = state
                .tasks_of_service(service.id)
                .filter(|task| task.has_started());
            if !is_homed {
                return started
                    .next()
                    .map(|_| PathHome::new(path, PathStage::PerNode, []));
            }
            let mut used =
                Vec::from_iter(started.filter_map(|task| Some((task, need.used_by(state, service, task)?))));
            used.sort_by_key(|(task, _)| Reverse((!task.status.state.is_terminal(), task.fence)));
            // Each replica of an earlier release has a last node of its own.
            let (mut slots, is_alone) = (BTreeSet::new(), has_one_task(service));
            used.retain(|(task, _)| slots.insert((!is_alone).then_some(task.slot)));
            used.first()?;
            PathHome::new(path, PathStage::Used, used.into_iter().map(|(_, node)| node))
        }
    };
    if let Some(share) = common_share(state, &home.nodes, path) {
        home.share = share;
    }
    Some(home)
}

/// The folders that the node of a task creates.
pub(super) fn new_folders(state: &State, task: &Task) -> Vec<String> {
    let homes = state
        .service(task.service)
        .into_iter()
        .flat_map(|service| &service.path_homes);
    let new = homes.filter(|home| home.stage == PathStage::New);
    new.map(|home| home.path.clone()).collect()
}
