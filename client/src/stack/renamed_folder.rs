//! Finds a renamed or replaced folder by the mounts of its stack. The managers cannot see which paths exist.

use std::path::Path;
use std::sync::Arc;

use model::spec::{STACK_LABEL, ServiceSpec, StackOrigin, StackSource, StackSpec};
use proto::control::GetStackSourceRequest;

use super::frontend::StackError;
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
        let had = old.task.container.host_paths();
        let paths = Vec::from_iter(twins.flat_map(|new| new.task.container.host_paths()));
        for is in paths {
            if let Some(was) = had
                .iter()
                .find(|was| has_moved(Path::new(was), Path::new(&is), Path::new(&source.folder)))
            {
                let known = last_source(client, name).await.unwrap_or_default();
                if is_unrelated(&known, source) {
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

/// Refuses a deploy from a fresh copy at the path of the stack's folder, if it lacks the data of a `stored` service.
pub(super) async fn check_replaced<E: CallError + From<StackError>>(
    client: &Client<E>,
    stack: &StackSpec,
    stored: &[Arc<ServiceSpec>],
) -> Result<(), E> {
    let Some(source) = stack.source.as_deref() else {
        return Ok(());
    };
    let StackOrigin::Node { id, .. } = &source.origin else {
        return Ok(());
    };
    let node = id.to_string();
    for old in stored
        .iter()
        .filter(|old| old.task.placement.bound_node() == Some(node.as_str()))
    {
        let new = stack.services.iter().find(|new| new.name == old.name);
        let kept = new.unwrap_or(&**old).task.container.host_paths();
        let written = old.task.container.mounts.iter().filter(|mount| !mount.read_only);
        let paths = Vec::from_iter(written.filter_map(model::spec::Mount::node_path));
        let missing = paths.into_iter().find(|path| {
            kept.contains(path)
                && Path::new(path).starts_with(&source.folder)
                && matches!(Path::new(path).try_exists(), Ok(false))
        });
        let Some(path) = missing else { continue };
        if last_source(client, &stack.namespace)
            .await
            .is_ok_and(|known| is_replaced(&known, source))
        {
            return Err(StackError::Refused(format!(
                "stack {} was not deployed: its folder was replaced, and the new one lacks {path}, where service {} has its data. Move the data there from the earlier folder, or add --change-origin to start without it",
                stack.namespace, old.name
            )).into());
        }
    }
    Ok(())
}

/// The source of a stack, also of a removed one. It is empty if the last revision has none.
pub(super) async fn last_source<E: CallError>(
    client: &Client<E>,
    name: &str,
) -> Result<StackSource, tonic::Code> {
    let request = GetStackSourceRequest {
        namespace: name.to_owned(),
        ..GetStackSourceRequest::default()
    };
    match client.control().get_stack_source(request).await {
        Ok(reply) => Ok(reply.into_inner().source.unwrap_or_default().into()),
        Err(status) => Err(status.code()),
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
    known.folder == here.folder && !known.folder_id.is_empty() && known.folder_id != here.folder_id
}

/// Whether the path `was` is gone, and the project's `folder` has it as `is`. An empty folder has no data.
fn has_moved(was: &Path, is: &Path, folder: &Path) -> bool {
    is.strip_prefix(folder).is_ok_and(|inside| was.ends_with(inside))
        && is.exists()
        && !is.read_dir().is_ok_and(|mut entries| entries.next().is_none())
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
