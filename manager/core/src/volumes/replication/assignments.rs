//! What each node must know for its part in the replication of volumes.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use model::NodeId;
use model::object::{Key, NodeState, Object, Secret, Service, SlotKey, Task, Volume, WorkKind};
use model::spec::TaskSpec;
use model::volume_duty::VolumeDuty;

use super::saved_secrets;
use crate::network::routes::secret_named;
use crate::state::volumes::on_disk;
use crate::state::{State, has_replication};
use crate::txn::Changes;
use crate::volumes::users::{Users, open_slot, resting_slots, volumes_of_slot};

/// Maximum number of images, and of tasks, in one assignment.
const IMAGES_MAX: usize = 16;

/// A task for each container of a service, with only its demands on a host. A node that may never run it gets no variable and no command.
fn demands(service: &Service, slot: Option<u32>) -> Vec<Arc<Task>> {
    let tasks = service.spec.task.containers().map(|own| {
        let mut spec = TaskSpec::default();
        spec.container.mounts.clone_from(&own.mounts);
        spec.container.options.clone_from(&own.options);
        spec.log.clone_from(&service.spec.task.log);
        Arc::new(Task {
            service: service.id,
            service_name: service.spec.name.clone(),
            service_labels: service.spec.labels.clone().into(),
            slot: SlotKey::Replica(slot.unwrap_or(1)),
            spec: Arc::new(spec),
            ..Task::default()
        })
    });
    tasks.collect()
}

/// The assignments of a node, sorted by the names of their volumes.
pub fn assignments(state: &State, node: NodeId) -> Vec<VolumeDuty> {
    let users = LazyCell::new(|| Users::of(state));
    let lives = LazyCell::new(|| state.lives());
    let assignment = |volume: &Arc<Volume>| {
        let upkeep = &volume.upkeep;
        let is_target = volume.target() == Some(node);
        let home = volume.home.and_then(|home| state.node(home));
        // A missing image ends a handover, so that the tasks run on. Without a home none runs, and the data must come back anyway.
        let is_rescue = is_target && home.is_none_or(|home| home.status.state == NodeState::Down);
        let may_get_tasks = !is_rescue && (is_target || upkeep.standbys.contains(&node));
        let may_become_standby =
            upkeep.protection.standby.is_some() && volume.home != Some(node) && !is_rescue;
        let users = (may_get_tasks || may_become_standby).then(|| users.of_volume(state, &volume.name));
        let tasks = users.iter().flatten().take(IMAGES_MAX);
        let images = users
            .iter()
            .flatten()
            .filter(|_| may_get_tasks)
            .flat_map(|user| user.service.spec.task.containers().map(|own| &own.image));
        let [generated_secrets, earlier_secrets] = secrets_to_save(state, volume, node);
        VolumeDuty {
            volume: volume.clone(),
            home_address: home
                .map(|home| home.description.address.clone())
                .unwrap_or_default(),
            secret: secret_for(state, volume, node).cloned(),
            generated_secrets,
            earlier_secrets,
            tasks: tasks.flat_map(|user| demands(&user.service, user.slot)).collect(),
            is_home_away: volume.home.is_some() && home.is_none_or(|home| home.status.is_away()),
            images: BTreeSet::from_iter(images)
                .into_iter()
                .take(IMAGES_MAX)
                .cloned()
                .collect(),
            life: lives.last().cloned().unwrap_or_default(),
            is_first_life: lives.len() == 1,
            allows_spare_seal: true,
        }
    };
    // The files of a removed volume go before the node has a part in the group of a new one.
    let waiting: BTreeSet<&str> = (state.volumes_kept_by(node))
        .filter(|volume| state.is_deleting(node, &volume.name))
        .map(|volume| volume.group())
        .collect();
    let kept = (state.volumes_kept_by(node)).filter(|volume| !waiting.contains(volume.group()));
    let removed = (state.removed_volumes()).filter(|volume| volume.upkeep.deleting.contains(&node));
    let mut all: Vec<VolumeDuty> = kept.chain(removed).map(assignment).collect();
    all.sort_by(|a, b| a.volume.name.cmp(&b.volume.name));
    // A node has one report for each name.
    all.dedup_by(|a, b| a.volume.name == b.volume.name);
    all
}

/// The secret of the repository that a node must read or write now.
fn secret_for<'a>(state: &'a State, volume: &Volume, node: NodeId) -> Option<&'a Arc<Secret>> {
    let upkeep = &volume.upkeep;
    let writes = volume.home == Some(node) && upkeep.orders.iter().any(|order| order.kind.uses_repository());
    let restore = upkeep.handover.as_ref().filter(|h| h.target == node);
    let read = restore.and_then(|handover| handover.restore.as_ref()?.backup.as_ref());
    let place = read.or(volume.backup().filter(|_| writes))?;
    secret_named(state, &place.secret)
}

/// The generated secrets for the backup that a node must write now.
fn secrets_to_save(state: &State, volume: &Volume, node: NodeId) -> [Vec<Arc<Secret>>; 2] {
    let mut orders = volume.upkeep.orders.iter();
    if volume.home != Some(node) || !orders.any(|order| order.kind == WorkKind::Backup) {
        return Default::default();
    }
    saved_secrets::choose(state, volume).0
}

/// The nodes whose assignments a log entry may have changed. `state` contains the entry.
pub fn nodes_with_new_assignments(state: &State, changes: &Changes) -> BTreeSet<NodeId> {
    let reach = |object: &Option<Object>| match object {
        Some(Object::Node(node)) => Some((
            node.description.address.clone(),
            node.status.state == NodeState::Down,
            node.status.is_away(),
        )),
        _ => None,
    };
    let usage = |object: &Option<Object>| match object {
        Some(Object::Service(s)) if on_disk(&s.spec.task).next().is_some() => Some((
            Vec::from_iter(s.spec.task.images().map(str::to_owned)),
            demands(s, None),
            resting_slots(s),
        )),
        _ => None,
    };
    let slot = |object: &Option<Object>| match object {
        Some(Object::Task(task)) => Some((task.service, open_slot(task)?)),
        _ => None,
    };
    let (mut nodes, mut concerns_all) = (BTreeSet::new(), false);
    for change in &changes.items {
        for object in change.before.iter().chain(&change.after) {
            if let Object::Volume(volume) = object
                && (has_replication(volume) || volume.is_removed())
            {
                nodes.extend(volume.nodes());
                nodes.extend(volume.upkeep.deleting.iter().copied());
            }
        }
        // The volumes of a slot gain or lose their user with it.
        if state.has_replication()
            && let Some((service, number)) = slot(&change.before).xor(slot(&change.after))
            && let Some(service) = state.service(service)
        {
            let volumes = volumes_of_slot(service, number).filter_map(|name| state.volume(&name));
            nodes.extend(volumes.flat_map(|volume| volume.nodes()));
        }
        concerns_all |= state.has_replication()
            && (matches!(change.key, Key::Secret(_))
                || reach(&change.before) != reach(&change.after)
                || usage(&change.before) != usage(&change.after));
    }
    if concerns_all {
        nodes.extend(state.volumes_with_replication().flat_map(|volume| volume.nodes()));
    }
    nodes
}
