//! Finds a renamed, replaced or linked folder by the mounts of its stack. The managers cannot see which paths exist.

use std::path::Path;
use std::sync::Arc;

use model::spec::{STACK_LABEL, ServiceSpec, StackOrigin, StackSource, StackSpec};
use model::{Level, NodeId};
use proto::control::{GetStackSourceRequest, Info};

use super::frontend::StackError;
use super::images::removed_services;
use crate::calls::{CallError, Client};

/// Refuses a new stack that would run a service of this node a second time on the same files.
pub(super) async fn check<E: CallError + From<StackError>>(
    client: &Client<E>,
    stack: &StackSpec,
) -> Result<(), E> {
    let Some(source) = &stack.source else {
        return Ok(());
    };
    let StackOrigin::Node { id, .. } = &source.origin else {
        return Ok(());
    };
    let node = id.to_string();
    let is_here = |spec: &ServiceSpec| spec.task.placement.bound_node() == Some(node.as_str());
    if !stack.services.iter().any(is_here) {
        return Ok(());
    }
    for (service, _, _) in client.services(&[]).await? {
        let old = &service.spec;
        let Some(name) = old.labels.get(STACK_LABEL).filter(|_| is_here(old)) else {
            continue;
        };
        let Some(key) = old.name.strip_prefix(name.as_str()) else {
            continue;
        };
        let twins = stack
            .services
            .iter()
            .filter(|new| new.name.strip_prefix(stack.namespace.as_str()) == Some(key));
        let had = old.task.host_paths();
        let paths = Vec::from_iter(twins.flat_map(|new| new.task.host_paths()));
        for is in paths {
            if let Some(was) = had
                .iter()
                .find(|was| has_moved(Path::new(was), Path::new(&is), Path::new(&source.folder)))
            {
                // Only a source that can be read lifts the suspicion.
                if matches!(last_source(client, name).await, Ok(Some(known)) if is_unrelated(&known, source))
                {
                    break;
                }
                return Err(StackError::Refused(format!(
                    "stack {} was not deployed: service {} has its data in {was}, which seems to be {is} now. Write `name: {name}` into the compose file, or add --change-origin if you mean a second stack",
                    stack.namespace, old.name
                )).into());
            }
        }
    }
    Ok(())
}

/// Looks at the folders that the stack has used on this node, also before a `down`. Refuses a fresh copy at the path of the stack's folder
/// that lacks their data, and tells the managers the targets of links. Returns warnings.
pub(super) async fn compare_data<E: CallError + From<StackError>>(
    client: &Client<E>,
    info: &Info,
    stack: &mut StackSpec,
    stored: &[Arc<ServiceSpec>],
    changes_origin: bool,
) -> Result<Vec<String>, E> {
    let Some(source) = stack.source.clone() else {
        return Ok(Vec::new());
    };
    let StackOrigin::Node { id, .. } = &source.origin else {
        return Ok(Vec::new());
    };
    let node = id.to_string();
    let mut earlier = removed_services(client, stack, stored).await?;
    earlier.extend_from_slice(stored);
    earlier.retain(|old| old.task.placement.bound_node() == Some(node.as_str()));
    let mut used = Vec::from_iter(stack.services.iter().flat_map(|new| new.task.host_paths()));
    let mut empty = Vec::new();
    for old in &earlier {
        let is_deployed = stored.iter().any(|spec| spec.name == old.name);
        let is_kept = stack
            .starts
            .as_ref()
            .is_some_and(|starts| starts.kept.contains(&old.name));
        let stays = is_kept || (is_deployed && stack.services.iter().all(|new| new.name != old.name));
        let written = old.task.mounts().filter(|mount| !mount.read_only);
        for path in written.filter_map(model::spec::Mount::node_path) {
            if (stays || used.contains(&path)) && is_fresh(Path::new(&path), Path::new(&source.folder)) {
                empty.push((&old.name, is_deployed, path));
            }
        }
    }
    used.extend(earlier.iter().flat_map(|old| old.task.host_paths()));
    // A path that cannot be resolved counts as another folder.
    stack.real_paths.extend(used.into_iter().filter_map(|path| {
        let real = std::fs::canonicalize(&path).ok()?.to_str()?.to_owned();
        (real != path).then_some((path, real))
    }));
    if empty.is_empty() || info.level < Level::SOURCES.number() {
        return Ok(Vec::new());
    }
    let known = last_source(client, &stack.namespace).await?;
    let Some(known) = known.filter(|known| is_replaced(known, &source)) else {
        return Ok(Vec::new());
    };
    let mut warnings = Vec::new();
    for (service, is_deployed, path) in &empty {
        // A running container would go on with the earlier folder.
        for new in stack
            .services
            .iter_mut()
            .filter(|new| *is_deployed && new.name == **service)
        {
            new.task.force_update = 1;
        }
        let found = files::data_set_aside(Path::new(path), Path::new(&known.folder), &known.folder_id);
        let way = match found {
            // The agent would refuse the new task, after the old one has stopped.
            Ok(Some(data)) if *is_deployed && !files::lacks_data(&data) => {
                format!("{}, or run `rswarm down` and", data.display())
            }
            _ if changes_origin => continue,
            Ok(Some(data)) if !files::lacks_data(&data) => format!("{}, or", data.display()),
            Ok(Some(data)) if data.exists() => continue,
            Ok(_) | Err(_) => {
                if was_deleted(client, *id, path).await? {
                    warnings.push(format!("service {service} starts with an empty {path}, because the earlier folder was deleted"));
                    continue;
                }
                "the earlier folder, or".to_owned()
            }
        };
        return Err(StackError::Refused(format!(
            "stack {} was not deployed: its folder was replaced, and the new one has no files in {path}, where service {service} has its data. Move the data there from {way} use `rswarm up --change-origin` to start without it",
            stack.namespace
        )).into());
    }
    Ok(warnings)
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

/// The source of a stack, also of a removed one. It is empty if the last revision has none, and absent if the stack has no history.
pub(super) async fn last_source<E: CallError>(
    client: &Client<E>,
    name: &str,
) -> Result<Option<StackSource>, E> {
    let request = GetStackSourceRequest {
        namespace: name.to_owned(),
        ..GetStackSourceRequest::default()
    };
    match client.control().get_stack_source(request).await {
        Err(status) if status.code() == tonic::Code::NotFound => Ok(None),
        reply => Ok(Some(client.reply(reply).await?.source.unwrap_or_default().into())),
    }
}

/// Whether two sources have no file in common. A move to another file system changes the id of a folder, and keeps its files.
fn is_unrelated(known: &StackSource, here: &StackSource) -> bool {
    known.folder_id != here.folder_id
        && !known.files.is_empty()
        && known
            .files
            .iter()
            .all(|(path, text)| here.files.get(path) != Some(text))
}

fn is_replaced(known: &StackSource, here: &StackSource) -> bool {
    known.has_place_of(here)
        && known.folder == here.folder
        && !known.folder_id.is_empty()
        && known.folder_id != here.folder_id
}

/// Whether the path `was` is gone, and the project's `folder` has it as `is`. An empty folder has no data.
fn has_moved(was: &Path, is: &Path, folder: &Path) -> bool {
    is.strip_prefix(folder).is_ok_and(|inside| was.ends_with(inside))
        && !files::lacks_data(is)
        && matches!(was.try_exists(), Ok(false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_folder_has_the_same_path_and_another_id() {
        let at = |folder: &str, id: &str| StackSource {
            folder: folder.into(),
            folder_id: id.into(),
            ..StackSource::default()
        };
        for (folder, id, wanted) in [
            ("/p", "1", true),
            ("/p", "2", false),
            ("/p", "", false),
            ("/q", "1", false),
        ] {
            assert_eq!(
                is_replaced(&at(folder, id), &at("/p", "2")),
                wanted,
                "{folder} {id}"
            );
        }
    }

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

    #[test]
    fn a_renamed_folder_differs_from_a_copy_and_from_a_new_project() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        let seen = || has_moved(&at("old/data"), &at("new/data"), &at("new"));
        assert!(!seen());
        std::fs::create_dir_all(at("new/data")).unwrap();
        assert!(!seen());
        std::fs::write(at("new/data/rows"), "").unwrap();
        assert!(seen());
        std::fs::create_dir_all(at("old/data")).unwrap();
        assert!(!seen());
    }
}
