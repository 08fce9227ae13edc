//! Looks at the folders that a project mounts on this node: where their links lead, and which are empty.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use model::NodeId;
use model::object::{Object, StackPoint};
use model::spec::{Mount, ServiceSpec, StackOrigin, StackSource, StackSpec};
use proto::control::CompareStackRequest;

use crate::calls::{CallError, Client};
use crate::stack::frontend::{Messages, StackError};

/// Adds these facts to a deploy. The `earlier` specs are those of the `stored` and of removed services, and `known` is the last source.
pub(crate) async fn add<E: CallError + From<StackError>>(
    client: &Client<E>,
    out: &impl Messages,
    stack: &mut StackSpec,
    (stored, earlier): (&[Arc<ServiceSpec>], &[Arc<ServiceSpec>]),
    known: Option<&StackSource>,
) -> Result<(), E> {
    let here = stack.source.clone().unwrap_or_default();
    let StackOrigin::Node { id: node, .. } = here.origin else {
        return Ok(());
    };
    // A clone may have made the last deploy.
    let first = known.map(StackSource::place_of_data);
    let known = known
        .into_iter()
        .chain(&first)
        .find(|known| known.has_place_of(&here));
    let facts = stack.facts.get_or_insert_default();
    let new = BTreeSet::from_iter(stack.services.iter().flat_map(|spec| spec.task.host_paths()));
    let of_this_node = earlier.iter().filter(|spec| {
        spec.task
            .placement
            .bound_node()
            .is_none_or(|id| id == node.to_string())
    });
    let old = BTreeSet::from_iter(of_this_node.clone().flat_map(|spec| spec.task.host_paths()));
    for path in new.union(&old) {
        // A moved project has taken its folders along.
        let inside = known.and_then(|known| Path::new(path).strip_prefix(&known.folder).ok());
        let now =
            Path::new(&here.folder).join(inside.filter(|_| !new.contains(path)).unwrap_or(Path::new(path)));
        let real = now.canonicalize().unwrap_or(now);
        // The data of a folder that has vanished may be anywhere.
        if files::lacks_data(&real) && (!old.contains(path) || real.exists()) {
            facts.empty.push(path.clone());
        }
        stack.real_paths.insert(path.clone(), real.display().to_string());
    }
    let Some(known) = known.filter(|known| !known.folder_id.is_empty() && known.folder_id != here.folder_id)
    else {
        return Ok(());
    };
    // A fresh copy has replaced the folder of the project, so its paths are the same and its folders are not.
    for old in of_this_node {
        let (name, written) = (&old.name, old.task.mounts().filter(|mount| !mount.read_only));
        let is_declared = facts.services.iter().any(|own| own.name == *name);
        let is_deployed = stored.iter().any(|spec| spec.name == *name);
        let mut paths = Vec::from_iter(written.filter_map(Mount::node_path));
        paths.retain(|path| {
            (is_declared || new.contains(path)) && is_fresh(Path::new(path), Path::new(&here.folder))
        });
        for path in paths {
            // A running container would go on with the earlier folder.
            for same in stack.services.iter_mut().filter(|new| new.name == *name) {
                same.task.force_update = 1;
            }
            let aside = files::data_set_aside(Path::new(&path), Path::new(&known.folder), &known.folder_id);
            let aside = aside.ok().flatten().filter(|data| data.exists());
            let fact = format!(
                "its folder was replaced, and the new one has no files in {path}, where service {name} has its data. Move the data there from {}",
                aside
                    .as_ref()
                    .map_or("the earlier folder".into(), |data| data.to_string_lossy())
            );
            match aside {
                Some(data) if files::lacks_data(&data) => {}
                // No option passes: the node would refuse the new task after the old one has stopped.
                Some(_) if is_deployed && new.contains(&path) => {
                    return Err(StackError::Refused(format!(
                        "stack {} was not changed: {fact}. To start without that data, run `rswarm down` first, and add --start-empty",
                        stack.namespace
                    )).into());
                }
                None if was_deleted(client, node, &path).await? => out.warn(&format!(
                    "service {name} starts with an empty {path}, because the earlier folder was deleted"
                )),
                _ => facts.elsewhere.extend((!stack.changes_origin).then_some(fact)),
            }
        }
    }
    Ok(())
}

/// The targets of the existing paths on this node that a stack mounts before or after a rollback to the `revision`.
///
/// # Errors
/// A call fails.
pub async fn real_paths_of_rollback<E: CallError>(
    client: &Client<E>,
    stack: &str,
    revision: Option<u64>,
) -> Result<BTreeMap<String, String>, E> {
    let Some(number) = revision.filter(|_| !client.is_remote()) else {
        return Ok(BTreeMap::new());
    };
    let request = CompareStackRequest {
        namespace: stack.to_owned(),
        point: Some(StackPoint::Revision(number).into()),
        with_present: true,
    };
    let compared = client
        .reply(client.control().compare_stack(request).await)
        .await?;
    let (node, mut paths) = (client.info().await?.node_id, Vec::new());
    for object in compared
        .objects
        .into_iter()
        .flat_map(|o| [o.before, o.after])
        .flatten()
    {
        if let Object::Service(service) = object.try_into()?
            && service.spec.task.placement.bound_node() == Some(node.as_str())
        {
            paths.extend(service.spec.task.host_paths());
        }
    }
    let resolve = |path: String| {
        let real = std::fs::canonicalize(&path).ok()?;
        Some((path, real.display().to_string()))
    };
    Ok(paths.into_iter().filter_map(resolve).collect())
}

/// Whether a container on this `node` proves that the folder which it has mounted from `path` was deleted, and not moved.
async fn was_deleted<E: CallError>(client: &Client<E>, node: NodeId, path: &str) -> Result<bool, E> {
    let tasks = client.tasks(&[format!("node={node}")]).await?;
    Ok(tasks.iter().filter(|task| task.is_running()).any(|task| {
        let mount = (task.spec.container.mounts.iter()).find(|m| m.node_path().as_deref() == Some(path));
        mount
            .zip(task.status.container.as_ref())
            .is_some_and(|(mount, container)| {
                let table = std::fs::read_to_string(format!("/proc/{}/mountinfo", container.pid));
                table.is_ok_and(|table| has_deleted_source(&table, &mount.target))
            })
    }))
}

fn has_deleted_source(mountinfo: &str, target: &str) -> bool {
    mountinfo.lines().any(|line| {
        let mut fields = line.split(' ').skip(3);
        fields.next().is_some_and(|root| root.ends_with("//deleted"))
            && fields.next().is_some_and(|at| Path::new(at) == Path::new(target))
    })
}

/// Whether a path in the project's `folder` has no data. An empty folder that is older than the project was moved or linked into it.
fn is_fresh(path: &Path, folder: &Path) -> bool {
    let created = |path: &Path| path.metadata().and_then(|meta| meta.created());
    path.starts_with(folder)
        && files::lacks_data(path)
        && !matches!((created(path), created(folder)), (Ok(data), Ok(project)) if data < project)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_folder_differs_from_a_moved_one() {
        let table = "7 1 8:1 /shop/logs//deleted /logs rw\n8 1 8:1 /backup/deleted /data rw\n";
        assert!(has_deleted_source(table, "/logs/") && !has_deleted_source(table, "/data"));
    }

    #[test]
    fn empty_folders_and_placeholders_are_no_data() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        assert!(is_fresh(&data, dir.path()));
        std::fs::create_dir_all(data.join("db")).unwrap();
        for (file, wanted) in [("db/.gitkeep", true), ("db/rows", false)] {
            std::fs::write(data.join(file), "").unwrap();
            assert_eq!(is_fresh(&data, dir.path()), wanted, "{file}");
        }
    }
}
