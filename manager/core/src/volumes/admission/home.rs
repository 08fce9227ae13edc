//! Carries out the decisions of operators about the homes of volumes, and checks the drain and the removal of a home.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::object::{Key, Object, SlotKey, Task, TaskLoss, Upkeep, Volume, VolumeRole, WorkOutcome};
use model::spec::{NODE_VOLUMES_MAX, UpdateOrder, VolumeScope, check_name};
use model::task_state::DesiredState;
use model::volume_duty::FolderState;
use model::{Bytes, NodeId};

use crate::decision::{Admitted, Refusal, RefusalKind};
use crate::orchestrate;
use crate::schedule::{filter, path_homes};
use crate::state::volumes::{self, host_name};
use crate::state::{Kind, Scratch, State, has_replication, members, volume_id};
use crate::volumes::replication::{Group, VolumeReports, pending_removals, record_of_removal, refuse_during};

/// Maximum number of volumes or services that one message names.
const NAMED_MAX: usize = 10;
/// Maximum number of removed volumes that wait for nodes. A node reports no more volumes, and each placement looks at all of them.
const REMOVED_MAX: usize = NODE_VOLUMES_MAX;

/// A warning if a replica of a Compose service writes to paths that have no home, although nobody asked for that.
fn left_paths(state: &State, task: &Task) -> Option<String> {
    let service = state
        .service(task.service)
        .filter(|service| service.spec.path_scope().is_none())?;
    let (spec, mut paths) = (&task.spec, task.spec.written_paths());
    paths.retain(|path| !path_homes::needs_home(service, path));
    let is_untied = matches!(task.slot, SlotKey::Replica(_)) && spec.placement.constraints.is_empty();
    let may_leave = || {
        state
            .nodes()
            .any(|n| Some(n.id) != task.node && filter::suits(n, spec))
    };
    (is_untied && spec.rules().expects_one_host && !paths.is_empty() && may_leave()).then(|| {
        format!(
            "service {} may start on another node, and its files in {:.200} do not move: with the scope cluster, its tasks stay with them",
            task.service_name,
            paths.join(", ")
        )
    })
}

/// Tells what a drain means for the services that have volumes, paths or devices on the node, or fit no other active one.
pub fn drain_warnings(state: &State, node: NodeId, order: UpdateOrder) -> Vec<String> {
    let (host, reports) = (host_name(state, node), VolumeReports::new(state.time()));
    let is_here = |name: &String| state.volume(name).is_some_and(|v| v.home == Some(node));
    let warning = |task: &Arc<Task>| {
        let service = &task.service_name;
        if let Some((name, _)) = volumes::of_task(task).find(|(name, _)| is_here(name)) {
            let waits = format!(
                "service {service} stops, and waits until {host} is active again: its volume {name} is there"
            );
            let group = Group::of(state, &reports, &name, state.time());
            return Some(match group.and_then(|group| group.choose_node()) {
                Err(why) => format!("{waits}, and {why}"),
                Ok(_) => format!(
                    "volume {name} moves to another node, and service {service} stops {}: `rswarm volume ls --cluster` shows the progress",
                    if order == UpdateOrder::StartFirst {
                        "for the last changes"
                    } else {
                        "until all of it is copied"
                    }
                ),
            });
        }
        let is_replica = matches!(task.slot, SlotKey::Replica(_));
        let (paths, needs) = (
            task.spec.host_paths().join(", "),
            path_homes::of_task(state, task),
        );
        // Attachments and one-off commands belong to their node.
        let is_lasting = state.service(task.service).is_some_and(|own| {
            own.spec.one_off_of().is_none() && !own.spec.labels.contains_key(model::spec::ATTACHMENT_LABEL)
        });
        if is_replica
            && (!paths.is_empty() || is_lasting)
            && !state.nodes().any(|n| {
                n.id != node
                    && filter::takes(n)
                    && filter::suits(n, &task.spec)
                    && needs.iter().all(|need| need.allows(n))
            })
        {
            let why = if paths.is_empty() {
                String::new()
            } else {
                format!(", which has {paths:.200}")
            };
            let stays = order == UpdateOrder::StartFirst
                && (state.service(task.service)).is_some_and(|own| orchestrate::serves(state, own, task));
            let effect = if stays {
                "its task runs on there, so the drain ends only at a deadline, which stops it".to_owned()
            } else {
                format!(
                    "when the drain stops it, it waits for `rswarm node update --availability active {host}`"
                )
            };
            return Some(format!("service {service} can run only on {host}{why}: {effect}"));
        }
        // The user has not chosen that this volume stays behind.
        let (name, _) = volumes::of_task(task).find(|(name, v)| {
            is_replica && v.scope.is_none() && state.nodes_that_mount(name).next().is_none()
        })?;
        Some(format!(
            "service {service} starts on another node without the files of its volume {name}: the volume has the scope node; with the scope cluster, tasks wait for it"
        ))
    };
    let crowding = |task: &Arc<Task>| {
        let taken = members::nodes_of_others(state, task.service, task.slot);
        if taken.is_empty() {
            return None;
        }
        let targets: Vec<NodeId> = match volumes::of_task(task).find(|(name, _)| is_here(name)) {
            Some((name, _)) => {
                let group = Group::of(state, &reports, &name, state.time()).ok()?;
                vec![group.choose_node().ok()?]
            }
            None => state
                .nodes()
                .filter(|n| n.id != node && filter::takes(n) && filter::suits(n, &task.spec))
                .map(|n| n.id)
                .collect(),
        };
        (!targets.is_empty() && targets.iter().all(|id| taken.contains(id))).then(|| {
            format!(
                "two members of service {} may share a node after the drain, and then fail together: add a node, or move one member back later",
                task.service_name
            )
        })
    };
    let mut all = BTreeSet::new();
    let mut tasks = state.tasks_of_node(node).filter(|t| t.is_live());
    while all.len() < NAMED_MAX
        && let Some(task) = tasks.next()
    {
        all.extend(warning(task));
        all.extend(left_paths(state, task));
        all.extend(crowding(task));
    }
    let rest =
        (tasks.next()).map(|_| format!("further tasks were not checked: `rswarm node ps {host}` lists them"));
    let is_unused = |name: &&str| volumes::tasks_on_node_with(state, node, name).all(|task| !task.is_live());
    let unused = Vec::from_iter(
        with_data_on(state, node)
            .map(|v| v.name.as_str())
            .filter(is_unused)
            .take(NAMED_MAX),
    );
    all.extend((!unused.is_empty()).then(|| {
        format!("no task uses these volumes now, so they may stay on {host}: {}: `rswarm volume move NAME` moves one", unused.join(", "))
    }));
    all.into_iter().chain(rest).collect()
}

fn with_data_on(state: &State, node: NodeId) -> impl Iterator<Item = &Arc<Volume>> {
    (state.volumes()).filter(move |v| v.home == Some(node) && v.may_have_data)
}

/// The warning for a node that leaves the cluster with the data of volumes.
pub(crate) fn left_behind(state: &State, node: NodeId) -> Option<String> {
    let names = Vec::from_iter(with_data_on(state, node).map(|v| v.name.as_str()).take(NAMED_MAX));
    (!names.is_empty()).then(|| {
        format!("this host has the data of these volumes, and their tasks wait: {}: keep it, or let it join again", names.join(", "))
    })
}

/// Refuses the removal of a node that has the only copy of a volume.
pub(crate) fn check_node_removal(
    state: &State,
    reports: &VolumeReports,
    node: NodeId,
) -> Result<(), Refusal> {
    let at_home = with_data_on(state, node);
    let described = |v: &Arc<Volume>| match (v.upkeep.standbys.is_empty(), v.upkeep.last_backup) {
        (false, _) => format!("{} (`rswarm volume promote` uses its standby)", v.name),
        (true, Some(_)) => format!("{} (`rswarm volume restore` uses its backup)", v.name),
        (true, None) => v.name.clone(),
    };
    let names: BTreeSet<String> = at_home.map(described).collect();
    if names.is_empty() {
        return check_standby_removal(state, reports, node).and_then(|()| check_options_removal(state, node));
    }
    Err(Refusal::not_now(format!(
        "node {} has the only copy with all writes of these volumes: {}: move each one with `rswarm volume move NAME`, give it up with `rswarm volume reset NAME`, or use --force, after which their tasks wait",
        host_name(state, node),
        Vec::from_iter(names.into_iter().take(NAMED_MAX)).join(", ")
    )))
}

/// Refuses the removal of a node that may have the last copy of a volume whose home is lost.
fn check_standby_removal(state: &State, reports: &VolumeReports, node: NodeId) -> Result<(), Refusal> {
    let is_up = |id: &NodeId| *id != node && state.node(*id).is_some_and(|n| !n.status.is_away());
    let has_data = |v: &Volume, id: NodeId| {
        reports.get(id, &v.name).is_none_or(|report| {
            if v.home == Some(id) {
                v.role != VolumeRole::Home || report.folder == FolderState::Claimed
            } else {
                report.copy.is_some()
            }
        })
    };
    let is_last = |v: &&Arc<Volume>| {
        let mut keepers = v.home.iter().chain(&v.upkeep.standbys);
        v.may_have_data && !keepers.any(|id| is_up(id) && has_data(v, *id))
    };
    state.volumes_kept_by(node).find(is_last).map_or(Ok(()), |volume| {
        let (host, name) = (host_name(state, node), &volume.name);
        Err(Refusal::not_now(format!(
            "node {host} may have the last copy of volume {name}, whose node or folder is lost: run `rswarm volume promote {name}` while this node is up, or use --force"
        )))
    })
}

/// Refuses the removal of the last node that knows the driver or the options of a volume which a task mounts only by its name.
fn check_options_removal(state: &State, node: NodeId) -> Result<(), Refusal> {
    let names = state
        .node(node)
        .into_iter()
        .flat_map(|n| n.description.volumes.keys());
    let mut only_here = names.filter(|name| state.nodes_that_mount(name).eq([node]));
    let Some(name) = only_here.find(|name| volumes::tasks_with(state, name).next().is_some()) else {
        return Ok(());
    };
    let why = format!(
        "only node {} has the driver or options of volume {name}, so its tasks would get an empty folder: create it with them on another node, give them in the service, or use --force",
        host_name(state, node)
    );
    Err(Refusal::not_now(why))
}

/// Gives a volume other contents: the folder that `node` has under its name, or without a node an empty folder. No
/// files are deleted.
///
/// # Errors
/// [`Refusal`] if the volume or the node is missing, during a move, or while a task that uses the volume may run.
pub fn rehome_volume(state: &State, name: &str, node: Option<&str>) -> Result<Admitted, Refusal> {
    check_name("volume", name)?;
    let known = state.volume(name);
    let is_reported = state.nodes_with_files(name).next().is_some();
    if known.is_none() && !is_reported {
        return Err(missing(name));
    }
    let handover = known.and_then(|volume| volume.upkeep.handover.as_ref());
    refuse_during(state, name, handover).map_err(Refusal::not_now)?;
    let home = match node.map(|node| state.find(Kind::Node, node)).transpose()? {
        Some(Key::Node(id)) => Some(id),
        Some(_) | None => None,
    };
    if let Some(home) = home {
        let has_files =
            state.nodes_with_files(name).any(|n| n == home) || known.is_some_and(|v| v.home == Some(home));
        if !has_files {
            return Err(without_files(state, name, home));
        }
    } else if known.is_some_and(|v| v.scope == VolumeScope::Node) {
        return Err(Refusal::invalid(format!(
            "volume {name} has the scope node, so no task waits for it: `rswarm volume rm {name}` removes its folder on one node"
        )));
    }
    let mut scratch = Scratch::new(state);
    let (placed, lost): (Vec<Arc<Task>>, Vec<_>) = volumes::tasks_with(state, name)
        .filter(|t| t.node.is_some())
        .cloned()
        .partition(|t| t.loss == TaskLoss::None);
    // The tasks on a home have claims for its former contents.
    let keeps_home = known.is_some_and(|v| v.home == home);
    let in_the_way = placed.iter().filter(|t| keeps_home || t.node != home);
    if let Some(task) = in_the_way.min_by_key(|t| t.desired >= DesiredState::Shutdown) {
        if task.desired >= DesiredState::Shutdown {
            let why = format!(
                "volume {name} is in use by task {}, which is stopping: try again when it has ended",
                task.name()
            );
            return Err(Refusal::not_now(why));
        }
        let has_other_members = !members::nodes_of_others(state, task.service, task.slot).is_empty();
        return Err(Refusal::not_now(format!(
            "volume {name} is in use by task {}: stop it first ({})",
            task.name(),
            match task.slot {
                SlotKey::Replica(_) if has_other_members => format!(
                    "if its folder is lost, `rswarm kill {}` spares the other members; else rswarm service scale {}=0",
                    task.name(),
                    task.service_name
                ),
                SlotKey::Replica(_) => format!("rswarm service scale {}=0", task.service_name),
                SlotKey::Node(_) => format!("rswarm service rm {}", task.service_name),
            }
        )));
    }
    let id = volume_id(name);
    let next = match known {
        Some(old) => Volume {
            epoch: volumes::next_epoch(state, old),
            upkeep: for_other_contents(state, old, home),
            ..(**old).clone()
        },
        None => volumes::blank(state, name.to_owned()),
    };
    scratch.put(Object::Volume(Arc::new(Volume {
        owner: Some(volumes::owner::to_record(state, name, None)),
        scope: VolumeScope::Cluster,
        home,
        role: home.map_or(VolumeRole::Reset, |_| VolumeRole::Adopt),
        may_have_data: home.is_some(),
        made_by: if home.is_some() { 0 } else { next.made_by },
        ..next
    })));
    // A waiting task that gets a node meanwhile would use the former contents.
    for task in volumes::tasks_with(state, name) {
        scratch.require_unchanged(Key::Task(task.id));
    }
    for task in lost {
        scratch.edit_task(task.id, |t| t.desired = t.desired.max(DesiredState::Shutdown));
    }
    Ok(Admitted::new(scratch, vec![Key::Volume(id)]))
}

/// [`rehome_volume`] to a node. The adoption of a missing folder would only turn the standbys into diverged copies.
///
/// # Errors
/// Those of [`rehome_volume`], and a [`Refusal`] if the node reports that it lacks the folder.
pub fn adopt_volume(
    state: &State,
    reports: &VolumeReports,
    name: &str,
    node: &str,
) -> Result<Admitted, Refusal> {
    let admitted = rehome_volume(state, name, Some(node))?;
    if let Key::Node(id) = state.find(Kind::Node, node)?
        && reports
            .get(id, name)
            .is_some_and(|r| r.folder == FolderState::Missing)
        && state.nodes_with_files(name).all(|own| own != id)
    {
        return Err(without_files(state, name, id));
    }
    Ok(admitted)
}

fn without_files(state: &State, name: &str, node: NodeId) -> Refusal {
    Refusal::invalid(format!(
        "node {} reports no files in a volume {name}: `rswarm volume ls --cluster` shows the nodes that do, a few seconds after the files were written",
        host_name(state, node)
    ))
}

/// The replication of a volume whose contents descend from none of its copies, so that nodes set these aside.
fn for_other_contents(state: &State, old: &Volume, home: Option<NodeId>) -> Upkeep {
    let mut upkeep = Upkeep {
        ancestry: Vec::new(),
        origin: None,
        ..old.upkeep.clone()
    };
    for order in std::mem::take(&mut upkeep.orders) {
        upkeep.record(WorkOutcome {
            number: order.number,
            kind: order.kind,
            at: state.time(),
            error: "an operator has given the volume other contents".into(),
            id: order.id,
            node: order.node.or(old.home),
            bytes: Bytes(0),
            time: Duration::ZERO,
            removed: Vec::new(),
            is_unverified: false,
        });
    }
    // After `swarm restore`, the folder may be sealed for a move that the managers do not know.
    if home.is_some() && old.home.is_some_and(|old| state.node(old).is_none()) {
        upkeep.last_work = upkeep.next_work(state.time());
    }
    // The former home may have a seal or a mirror, and needs an assignment to turn its folder into a diverged copy.
    if let Some(node) = old
        .home
        .filter(|node| has_replication(old) && state.node(*node).is_some())
    {
        upkeep.leave_copy(node, state.time());
    }
    if let Some(home) = home {
        upkeep.forget_copy(home);
    }
    upkeep
}

/// Removes volumes, and tells their nodes to delete the files. If one of them is in use, none is removed.
///
/// # Errors
/// [`Refusal`] if a volume is missing or moves, or if a service or a task uses it.
pub fn remove_volumes(state: &State, reports: &VolumeReports, names: &[String]) -> Result<Admitted, Refusal> {
    let mut scratch = Scratch::new(state);
    let mut keys = Vec::new();
    for name in names {
        let volume = state
            .volume(name)
            .ok_or_else(|| missing_or_removed(state, name))?;
        let key = Key::Volume(volume.id);
        if let Some(service) = volumes::services_with(state, name).next() {
            return Err(Refusal::not_now(format!(
                "volume {name} is in use by service {}: remove the service, and wait until its tasks have ended",
                service.spec.name
            )));
        }
        if let Some(task) = volumes::tasks_with(state, name).next() {
            return Err(Refusal::not_now(format!(
                "volume {name} is in use by task {}: try again when it has ended",
                task.name()
            )));
        }
        refuse_during(state, name, volume.upkeep.handover.as_ref()).map_err(Refusal::not_now)?;
        if let Some(record) = record_of_removal(state, reports, volume) {
            if scratch.removed_volumes().nth(REMOVED_MAX - 1).is_some() {
                return Err(Refusal::not_now(format!(
                    "volume {name} cannot be removed now, because {REMOVED_MAX} removed volumes wait for nodes: start these nodes, or remove them with `rswarm node rm`"
                )));
            }
            scratch.put(Object::Volume(Arc::new(record)));
        }
        scratch.delete(key);
        keys.push(key);
    }
    Ok(Admitted::new(scratch, keys))
}

fn missing_or_removed(state: &State, name: &str) -> Refusal {
    let Some(pending) = pending_removals(state, None, name).into_iter().next() else {
        return missing(name);
    };
    let message = format!(
        "volume {name} is removed already, and {} has not deleted its files yet: start that node, or remove it with `rswarm node rm`",
        pending.host
    );
    Refusal::new(RefusalKind::NotFound, message)
}

/// The refusal for a volume that the managers do not know.
pub fn missing(name: &str) -> Refusal {
    let message = format!("volume {name:.80} not found: `rswarm volume ls --cluster` shows those that exist");
    Refusal::new(RefusalKind::NotFound, message)
}
