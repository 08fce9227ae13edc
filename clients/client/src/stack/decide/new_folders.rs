//! Finds the nodes of absolute folders, and chooses those that a deploy makes. No spec records this, so no node makes one a second time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use deploy::Converted;
use model::NodeId;
use model::object::Availability;
use model::spec::{Mount, ServiceSpec, StackOrigin};

use super::view::{ClusterView, FolderSurvey, Halt, ViewQuestion, need};
use crate::stack::frontend::{Messages, StackError};

/// Asks the nodes for the paths that have no node yet. Ties a removed service in `earlier` to the node with its files, and proposes
/// a node for each service whose paths the project's node lacks.
pub(super) fn propose_nodes(
    view: &ClusterView,
    origin: &StackOrigin,
    converted: &mut Converted,
    earlier: &mut [Arc<ServiceSpec>],
    start_empty: bool,
) -> Result<(), Halt> {
    let known = Vec::from_iter(earlier.iter().flat_map(|spec| spec.task.host_paths()));
    let removed = earlier.iter_mut().skip(view.deployed.len());
    let untied = Vec::from_iter(removed.filter(|old| {
        old.task.placement.constraints.is_empty() && converted.path_nodes.contains_key(&old.name)
    }));
    let services = converted.stack.services.iter();
    let open = Vec::from_iter(services.filter(|spec| {
        converted.path_nodes.get(&spec.name) == Some(&None)
            && spec.task.host_paths().iter().any(|path| !known.contains(path))
    }));
    let mut paths = BTreeSet::from_iter(open.iter().flat_map(|spec| spec.task.host_paths()));
    paths.extend(untied.iter().flat_map(|old| old.task.host_paths()));
    paths.extend(converted.missing_folders.iter().cloned());
    paths.retain(|path| Mount::may_become_folder(path));
    if paths.is_empty() {
        return Ok(());
    }
    let question = ViewQuestion::NewFolders {
        paths: Vec::from_iter(paths),
        earlier: known,
    };
    let survey = need(view.new_folders.as_ref(), question)?;
    for old in untied {
        let node = only_holder(survey, &old.task.host_paths(), start_empty)?;
        let constraints = &mut Arc::make_mut(old).task.placement.constraints;
        constraints.extend(node.map(|id| format!("node.id=={id}")));
    }
    let here = view.need_nodes()?.iter().find(|node| {
        node.spec.availability == Availability::Active
            && matches!(origin, StackOrigin::Node { id, .. } if *id == node.id)
    });
    let mut proposed = Vec::new();
    for spec in open {
        let paths = spec.task.host_paths();
        let is_nowhere = survey.is_answered && !survey.present.iter().any(|(path, _)| paths.contains(path));
        let node = if is_nowhere && paths.iter().any(|path| converted.missing_folders.contains(path)) {
            node_of_volumes(view, converted, &paths)?.or(here.map(|node| node.id))
        } else {
            only_holder(survey, &paths, start_empty)?
        };
        proposed.push((spec.name.clone(), node));
    }
    converted.path_nodes.extend(proposed);
    Ok(())
}

/// The only node that has files at the `paths`, or else the only one that has any of them. Refuses an empty folder while a silent node
/// may have its files: the service would start on it even without a tie.
fn only_holder(survey: &FolderSurvey, paths: &[String], start_empty: bool) -> Result<Option<NodeId>, Halt> {
    let empty = survey
        .present
        .iter()
        .find(|(path, _)| paths.contains(path) && survey.with_data.iter().all(|(own, _)| own != path));
    if let Some((path, _)) = empty
        && !survey.silent.is_empty()
        && !start_empty
    {
        return Err(StackError::Refused(format!(
            "the folder {path} is empty on the nodes that answer, and its files may be on {:.200}, which cannot be asked: try again later, name the right node in deploy.placement.constraints, or add --start-empty",
            survey.silent.join(", ")
        ))
        .into());
    }
    Ok([&survey.with_data, &survey.present]
        .into_iter()
        .find_map(|found| {
            let mut own = found.iter().filter(|(path, _)| paths.contains(path));
            let (_, first) = own.next()?;
            own.all(|(_, node)| node == first).then_some(*first)
        }))
}

/// The node on which the users of new `paths` have run with their volumes, unless something else places one of them.
fn node_of_volumes(
    view: &ClusterView,
    converted: &Converted,
    paths: &[String],
) -> Result<Option<NodeId>, Halt> {
    let services = converted.stack.services.iter();
    let users = Vec::from_iter(
        services.filter(|spec| spec.task.host_paths().iter().any(|path| paths.contains(path))),
    );
    let with_volumes = view.deployed.iter().filter(|service| {
        users.iter().any(|spec| spec.name == service.spec.name)
            && service
                .spec
                .task
                .mounts()
                .any(|mount| mount.disk_volume().is_some())
    });
    let ids = Vec::from_iter(with_volumes.map(|service| service.id));
    if ids.is_empty()
        || users
            .iter()
            .any(|spec| converted.path_nodes.get(&spec.name) != Some(&None))
    {
        return Ok(None);
    }
    let question = ViewQuestion::Tasks(view.deployed.iter().map(|service| service.id).collect());
    let last = need(view.tasks.as_ref(), question)?
        .iter()
        .filter(|task| ids.contains(&task.service))
        .filter_map(|task| task.running_at.zip(task.node))
        .max();
    Ok(last.map(|(_, node)| node))
}

/// Returns the new folders of the chosen services with their nodes, and tells the guards that they are empty. Warns of other missing ones.
pub(super) fn choose(
    view: &ClusterView,
    out: &impl Messages,
    converted: &mut Converted,
) -> BTreeMap<String, NodeId> {
    let mut made = BTreeMap::new();
    for spec in &converted.stack.services {
        let node = spec.task.placement.bound_node();
        let paths = spec.task.host_paths().into_iter();
        for path in paths.filter(|path| converted.missing_folders.contains(path)) {
            if let Some(id) = node.and_then(|id| id.parse::<NodeId>().ok())
                && view
                    .new_folders
                    .as_ref()
                    .is_some_and(|survey| survey.new.contains(&path))
            {
                made.insert(path, id);
            } else if node.is_none_or(|id| id == view.info.node_id) {
                out.warn(&format!(
                    "service {}: {path} does not exist on this node, and another node or a missing disk may have its data: name that node in deploy.placement.constraints, or mount the disk. If the folder is new, create it",
                    spec.name
                ));
            }
        }
    }
    for (path, node) in &made {
        let facts = converted.stack.facts.get_or_insert_default();
        facts.empty.push(format!("{node}:{path}"));
    }
    made
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_belongs_to_the_only_node_with_files_or_with_the_path() {
        let on = |nodes: Vec<u128>| Vec::from_iter(nodes.into_iter().map(|id| ("/d".to_owned(), NodeId(id))));
        for (present, with_data, wanted, needs_all_answers) in [
            (vec![2], vec![], Some(2), true),
            (vec![1, 2], vec![], None, true),
            (vec![1, 2], vec![2], Some(2), false),
            (vec![1, 2], vec![1, 2], None, false),
            (vec![], vec![], None, false),
        ] {
            let mut survey = FolderSurvey {
                present: on(present),
                with_data: on(with_data),
                ..FolderSurvey::default()
            };
            let (paths, wanted) = (["/d".to_owned()], wanted.map(NodeId));
            assert_eq!(only_holder(&survey, &paths, false).ok(), Some(wanted));
            survey.silent.push("h3".into());
            assert_eq!(only_holder(&survey, &paths, false).is_err(), needs_all_answers);
            assert_eq!(only_holder(&survey, &paths, true).ok(), Some(wanted));
            assert_eq!(only_holder(&survey, &["/other".into()], false).ok(), Some(None));
        }
    }
}
