//! Chooses the absolute folders that a deploy makes. No spec records this, so no node makes such a folder a second time.

use std::collections::BTreeSet;
use std::sync::Arc;

use deploy::Converted;
use model::object::Availability;
use model::spec::{ServiceSpec, StackOrigin};

use super::view::{ClusterView, Halt, ViewQuestion, need};
use crate::stack::frontend::Messages;

/// Proposes the project's node for the services whose paths are all new to the cluster.
pub(super) fn propose_node(
    view: &ClusterView,
    origin: &StackOrigin,
    converted: &mut Converted,
    earlier: &[Arc<ServiceSpec>],
) -> Result<(), Halt> {
    let StackOrigin::Node { id: here, .. } = origin else {
        return Ok(());
    };
    if converted.missing_folders.is_empty() {
        return Ok(());
    }
    let mut nodes = view.need_nodes()?.iter();
    if !nodes.any(|node| node.id == *here && node.spec.availability == Availability::Active) {
        return Ok(());
    }
    let question = ViewQuestion::NewFolders {
        paths: converted.missing_folders.iter().cloned().collect(),
        earlier: earlier.iter().flat_map(|spec| spec.task.host_paths()).collect(),
    };
    let new = need(view.new_folders.as_ref(), question)?;
    for spec in &converted.stack.services {
        if let Some(node) = converted.path_nodes.get_mut(&spec.name)
            && spec.task.host_paths().iter().all(|path| new.contains(path))
        {
            *node = Some(*here);
        }
    }
    Ok(())
}

/// Returns the new folders of the chosen services that are tied to this node, and warns of their other missing ones.
pub(super) fn choose(view: &ClusterView, out: &impl Messages, converted: &Converted) -> BTreeSet<String> {
    let mut made = BTreeSet::new();
    for spec in &converted.stack.services {
        let node = spec.task.placement.bound_node();
        if node.is_some_and(|id| id != view.info.node_id) {
            continue;
        }
        for path in spec.task.host_paths() {
            if node.is_some() && view.new_folders.as_ref().is_some_and(|new| new.contains(&path)) {
                made.insert(path);
            } else if converted.missing_folders.contains(&path) {
                out.warn(&format!(
                    "service {}: {path} does not exist on this node, and its data may be elsewhere: mount its disk, or create it on each node that may run the service",
                    spec.name
                ));
            }
        }
    }
    made
}
