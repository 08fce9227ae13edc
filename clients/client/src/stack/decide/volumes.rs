//! Finds the new and the empty volumes of a deploy, and checks that its external volumes exist.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::spec::{Mount, ServiceMode, ServiceSpec, StackSpec};
use model::{ServiceId, template};

use super::view::{ClusterView, Halt, NodeVolumeList, ViewQuestion, need};
use crate::stack::frontend::{Messages, StackError};

/// The names of those volumes of a service that all its tasks share.
fn volume_names(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let is_single = spec.mode == ServiceMode::Replicated { replicas: 1 };
    let volumes = spec.task.mounts().filter_map(Mount::disk_volume);
    volumes
        .filter(move |volume| is_single || !volume.is_named_by_slot())
        .filter_map(|volume| template::volume_name_in(volume.name, ServiceId::NIL, spec, 1))
}

/// The volumes that the services of a deploy mount, and did not mount with the `earlier` specs.
pub(crate) fn new_volumes(stack: &StackSpec, earlier: &[Arc<ServiceSpec>]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for new in &stack.services {
        let old = earlier.iter().filter(|old| old.name == new.name);
        let had = Vec::from_iter(old.flat_map(|old| volume_names(old)));
        names.extend(volume_names(new).filter(|name| !had.contains(name)));
    }
    names
}

/// The old and new volumes that have no files on any node. The managers must know a new volume that the user has just filled.
pub(crate) fn empty_volumes(
    view: &ClusterView,
    stack: &StackSpec,
    earlier: &[Arc<ServiceSpec>],
) -> Result<Vec<String>, Halt> {
    let new = new_volumes(stack, earlier);
    if new.is_empty() || earlier.is_empty() {
        return Ok(Vec::new());
    }
    let nodes = need(view.node_volumes.as_ref(), ViewQuestion::NodeVolumes)?;
    let has_files = |name: &str| {
        let all = nodes.iter().flat_map(|node| node.volumes.iter().flatten());
        all.filter(|volume| volume.name == name)
            .map(|volume| volume.is_reported)
            .max()
    };
    let filled = new
        .iter()
        .map(String::as_str)
        .filter(|name| has_files(name) == Some(true));
    view.need_reported(filled)?;
    let have_all_answered = nodes.iter().all(|node| node.volumes.is_some());
    let names = earlier.iter().flat_map(|old| volume_names(old)).chain(new);
    Ok(names
        .filter(|name| have_all_answered && has_files(name) == Some(false))
        .collect())
}

/// Refuses `external` volumes that the services mount and no node has. The managers must know those with files.
pub(crate) fn check_external(
    view: &ClusterView,
    out: &impl Messages,
    services: &[ServiceSpec],
    external: &[String],
) -> Result<(), Halt> {
    let mounts = services.iter().flat_map(|service| service.task.mounts());
    let names = mounts.filter_map(Mount::disk_volume).map(|volume| volume.name);
    let mut open: BTreeSet<&str> = names
        .filter(|name| !name.contains("{{") && external.iter().any(|e| e == name))
        .collect();
    if open.is_empty() {
        return Ok(());
    }
    for known in need(view.volumes.as_ref(), ViewQuestion::Volumes)? {
        open.remove(known.as_str());
    }
    let (mut awaited, mut refusals) = (Vec::new(), Vec::new());
    for name in open {
        let nodes = need(view.node_volumes.as_deref(), ViewQuestion::NodeVolumes)?;
        match find(name, nodes) {
            Ok(Found::Data) => awaited.push(name),
            Ok(Found::Empty(warning)) => warning.iter().for_each(|text| out.warn(text)),
            Err(refusal) => refusals.push(refusal),
        }
    }
    if !refusals.is_empty() {
        return Err(StackError::Refused(refusals.join("\n")).into());
    }
    view.need_reported(awaited)
}

/// What the nodes have of a volume that the managers do not know.
#[derive(Debug, PartialEq, Eq)]
enum Found {
    /// Something that a node is about to report.
    Data,
    /// Nothing that ties a task to a node; with a warning if a node was not heard.
    Empty(Option<String>),
}

fn find(name: &str, nodes: &[NodeVolumeList]) -> Result<Found, String> {
    let all = nodes.iter().flat_map(|node| node.volumes.iter().flatten());
    let has_data = all
        .filter(|volume| volume.name == name)
        .map(|volume| volume.is_reported)
        .max();
    let silent = nodes.iter().filter(|node| node.volumes.is_none());
    let silent = Vec::from_iter(silent.map(|node| node.host.as_str())).join(", ");
    match (has_data, silent.is_empty()) {
        (Some(true), _) => Ok(Found::Data),
        (Some(false), true) => Ok(Found::Empty(None)),
        (Some(false), false) => Ok(Found::Empty(Some(format!(
            "the external volume {name} is empty on the nodes that answer, and there is no answer from {silent}"
        )))),
        (None, true) => Err(format!(
            "volume \"{name}\" is declared as external, but no node has it: correct its name, or create it with `rswarm volume create {name}` first"
        )),
        (None, false) => Err(format!(
            "volume \"{name}\" is declared as external, and may be on {silent}, from where no answer comes: run this command again later, or begin with an empty one by `rswarm volume create {name}`"
        )),
    }
}

#[cfg(test)]
mod tests {
    use model::NodeId;
    use proto::host::Volume;

    use super::*;

    #[test]
    fn an_external_volume_must_be_on_a_node_that_answers() {
        // What each node has: no answer, nothing, or a volume with or without files.
        let (silent, none, empty, filled) = (None, Some(None), Some(Some(false)), Some(Some(true)));
        for (has, wanted) in [
            ([none, none], "no node has it"),
            ([none, silent], "may be on h1"),
            ([empty, none], "Empty(None)"),
            ([empty, silent], "no answer from h1"),
            ([empty, filled], "Data"),
        ] {
            let volume = |is_reported| Volume {
                name: "old".into(),
                is_reported,
                ..Volume::default()
            };
            let nodes = Vec::from_iter((0..).zip(has).map(|(number, has)| NodeVolumeList {
                id: NodeId(number),
                host: format!("h{number}"),
                volumes: has.map(|has| Vec::from_iter(has.map(volume))),
            }));
            let found = format!("{:?}", find("old", &nodes));
            assert!(found.contains(wanted), "{found}");
        }
    }
}
