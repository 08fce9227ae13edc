//! Tells which replicas are members: they are ordered, or have a volume of their own, so that no other replica can stand in for them.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::{Service, SlotKey, Task};
use model::spec::{Mount, TaskSpec};
use model::{NodeId, ServiceId, template};

use super::{State, volumes};

fn own_volumes(spec: &TaskSpec) -> impl Iterator<Item = &str> {
    let declared = spec.mounts().filter(|mount| !mount.is_of_image());
    declared
        .filter_map(Mount::written_source)
        .filter(|source| template::names_slot(source))
}

/// Whether the replica with these tasks is ordered, or has run on a volume of its own.
pub(crate) fn is_member(state: &State, service: &Service, tasks: &[Arc<Task>]) -> bool {
    let has_own_data = |task: &Arc<Task>| {
        own_volumes(&task.spec)
            .filter_map(|source| template::volume_name(source, task))
            .any(|name| task.has_started() || state.volume(&name).is_some_and(|volume| volume.may_have_data))
    };
    service.spec.mode.replicas().is_some()
        && (service.spec.slots.is_ordered() || tasks.iter().any(has_own_data))
}

/// The node of each other member of a service. A member whose volume moves counts for the target.
pub(crate) fn nodes_of_others(state: &State, service: ServiceId, slot: SlotKey) -> Vec<NodeId> {
    let has_members =
        |s: &Arc<Service>| s.spec.slots.is_ordered() || own_volumes(&s.spec.task).next().is_some();
    if !state.service(service).is_some_and(has_members) {
        return Vec::new();
    }
    let mut places = BTreeSet::new();
    for task in state
        .tasks_of_service(service)
        .filter(|t| t.slot != slot && t.is_live())
    {
        let of_data = volumes::known_to(state, task).find_map(|v| v.target().or(v.home));
        places.extend(of_data.or(task.node).map(|node| (task.slot, node)));
    }
    places.into_iter().map(|(_, node)| node).collect()
}
