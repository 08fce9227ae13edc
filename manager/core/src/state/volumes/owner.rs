//! Finds the owner of a volume. All rights for a volume follow from it.

use std::cmp::Reverse;
use std::sync::Arc;

use model::NodeId;
use model::object::{Key, Object, Service, Task, Volume, VolumeOwner};
use model::policy::VOLUME_OWNER_LABEL;
use model::spec::{DiskVolume, Labels, Mount, MountKind, TaskSpec, template_prefix};

use super::{of_task, with_service_name};
use crate::state::{Scratch, State, stack_by_name, stack_of_service};

/// The owner of the volume with this name. If the cluster knows nothing of the volume, this is the stack that may create it.
pub fn of<'a>(state: &'a State, name: &'a str) -> VolumeOwner<&'a str> {
    let removed = || {
        let record = state.removed_volumes().find(|volume| volume.name == name)?;
        record.owner.as_ref().map(VolumeOwner::borrowed)
    };
    (find(state, name, None).or_else(removed)).unwrap_or_else(|| by_name(state, name))
}

/// As [`of`], for a folder of a node with these labels. Nobody owns a folder whose labels contradict the managers, or an
/// unmanaged one without labels: a deploy can claim its name before the managers know it.
pub fn of_folder<'a>(
    state: &'a State,
    name: &'a str,
    labels: &'a Labels,
    is_unmanaged: bool,
) -> VolumeOwner<&'a str> {
    let labelled = VolumeOwner::of_labels(labels)
        .or(is_unmanaged.then_some(VolumeOwner::Nobody))
        .filter(|_| !is_reassigned(state, name));
    match (find(state, name, None), labelled) {
        (Some(known), Some(labelled)) if known.stack() != labelled.stack() => VolumeOwner::Nobody,
        (known, _) => known.or(labelled).unwrap_or(VolumeOwner::Nobody),
    }
}

/// Whether an administrator has chosen the owner of a volume.
fn is_reassigned(state: &State, name: &str) -> bool {
    state.volume(name).is_some_and(|volume| volume.is_reassigned)
}

/// Whether an administrator has chosen the owner of a volume that a mount in the spec of `service` can mean.
pub(crate) fn may_be_reassigned(state: &State, service: &str, template: &str) -> bool {
    state
        .volumes()
        .any(|volume| volume.is_reassigned && can_mean(service, template, &volume.name))
}

fn can_mean(service: &str, template: &str, name: &str) -> bool {
    let text = with_service_name(template, service);
    template_prefix(&text).map_or(text == name, |start| name.starts_with(start))
}

fn by_name<'a>(state: &State, name: &'a str) -> VolumeOwner<&'a str> {
    stack_by_name(state, name).map_or(VolumeOwner::Nobody, VolumeOwner::Stack)
}

/// The owner of a volume; `None` if its name is free. Nobody owns existing data without evidence.
pub(crate) fn find<'a>(state: &'a State, name: &str, task: Option<&'a Task>) -> Option<VolumeOwner<&'a str>> {
    by_evidence(state, name, task).or_else(|| {
        let mut folders = state.nodes_with_files(name).chain(state.nodes_that_mount(name));
        let exists = state.volume(name).is_some() || folders.next().is_some();
        exists.then_some(VolumeOwner::Nobody)
    })
}

/// The owner in the record of a volume. Without one, the labels of its folders decide, and then the services that mount it. `task`
/// may mount it by a template.
pub(crate) fn by_evidence<'a>(
    state: &'a State,
    name: &str,
    task: Option<&'a Task>,
) -> Option<VolumeOwner<&'a str>> {
    let recorded = state.volume(name).and_then(|volume| volume.owner.as_ref());
    (recorded.map(VolumeOwner::borrowed))
        .or_else(|| by_folders(state, name))
        .or_else(|| by_services(state, name, task))
}

fn by_folders<'a>(state: &'a State, name: &str) -> Option<VolumeOwner<&'a str>> {
    let nodes = state.nodes_with_files(name).chain(state.nodes_that_mount(name));
    let owners = nodes.filter_map(|node| state.node(node)?.description.volumes.get(name)?.owner.as_ref());
    owners.map(VolumeOwner::borrowed).reduce(|first, other| {
        if first.stack() == other.stack() {
            first
        } else {
            VolumeOwner::Nobody
        }
    })
}

/// A stack that declares a volume labels its mounts. Without a label, a service makes a volume for its stack only under a name that is
/// reserved for the stack. Among several stacks, such a name wins, and then the oldest service.
fn by_services<'a>(state: &'a State, name: &str, task: Option<&'a Task>) -> Option<VolumeOwner<&'a str>> {
    let is_prefix = |stack: &&str| {
        name.strip_prefix(*stack)
            .is_some_and(|rest| rest.starts_with('_'))
    };
    let claim = |service: &'a Service, spec: &'a TaskSpec, written: &str| {
        let labels = spec.mounts().find_map(|mount| match &mount.kind {
            MountKind::Volume { name, labels, .. } if !name.is_empty() && name == written => Some(labels),
            MountKind::Volume { .. }
            | MountKind::Bind { .. }
            | MountKind::Tmpfs(_)
            | MountKind::Scratch { .. } => None,
        })?;
        let own = stack_of_service(service)
            .filter(is_prefix)
            .map(VolumeOwner::Stack);
        let owner = VolumeOwner::of_labels(labels)
            .or(own)
            .unwrap_or(VolumeOwner::Nobody);
        let prefix = owner.stack().filter(is_prefix).map(str::len);
        Some((
            (owner.stack().is_some(), prefix, Reverse(service.meta.created_at)),
            owner,
        ))
    };
    let by_task = task.and_then(|task| {
        let (_, volume) = of_task(task).find(|(own, _)| own == name)?;
        claim(state.service(task.service)?, &task.spec, volume.name)
    });
    let all = state
        .services()
        .filter_map(|service| claim(service, &service.spec.task, name));
    all.chain(by_task)
        .max_by_key(|(rank, _)| *rank)
        .map(|(_, owner)| owner)
}

/// Whether a task may use only a folder of its stack under this name, and the labels of the reported folders name no owner. A token can
/// deploy such a task before the report arrives.
pub(crate) fn needs_adoption(state: &State, task: &Task, name: &str, volume: DiskVolume<'_>) -> bool {
    let is_confined = |mount: &Mount| {
        matches!(&mount.kind, MountKind::Volume { labels, .. } if labels.contains_key(VOLUME_OWNER_LABEL))
            && mount.disk_volume() == Some(volume)
    };
    task.spec.mounts().any(is_confined) && by_folders(state, name).is_none()
}

/// The owner to store in a record for the volume `name`, which `task` may be about to use.
pub(crate) fn to_record(state: &State, name: &str, task: Option<&Task>) -> VolumeOwner {
    find(state, name, task)
        .unwrap_or_else(|| by_name(state, name))
        .owned()
}

/// As [`to_record`], for a volume that a restore fills from the volume `source`. A copy belongs to the owner of the original, unless
/// its name is in use.
pub(crate) fn of_copy(state: &State, name: &str, source: &str) -> VolumeOwner {
    to_record(state, find(state, name, None).map_or(source, |_| name), None)
}

/// Whether a record still lacks its owner. The description of its home then keeps the labels of the folder.
pub(crate) fn is_pending(volume: &Volume) -> bool {
    volume.owner.is_none()
}

/// Records the owners that a home has reported for records without one.
pub(crate) fn record_pending(scratch: &mut Scratch, home: NodeId) {
    let folders = scratch
        .node(home)
        .into_iter()
        .flat_map(|node| &node.description.volumes);
    let completed = Vec::from_iter(folders.filter_map(|(name, folder)| {
        let old = scratch
            .volume(name)
            .filter(|v| v.home == Some(home) && is_pending(v))?;
        Some(Volume {
            owner: Some(folder.owner.clone()?),
            ..(**old).clone()
        })
    }));
    for volume in completed {
        scratch.require_unchanged(Key::Volume(volume.id));
        scratch.put(Object::Volume(Arc::new(volume)));
    }
}
