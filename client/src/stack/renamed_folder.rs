//! Finds the stack of a renamed folder by its mounts. For a stack without a source, the managers cannot tell that folder from a copy.

use std::path::Path;

use model::spec::{STACK_LABEL, ServiceSpec, StackOrigin, StackSpec};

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
        for is in twins.flat_map(|new| new.task.container.host_paths()) {
            if let Some(was) = had
                .iter()
                .find(|was| has_moved(Path::new(was), Path::new(&is), Path::new(&source.folder)))
            {
                return Err(StackError::Refused(format!(
                    "stack {} was not deployed: service {} has its data in {was}, which seems to be {is} now. Write `name: {name}` into the compose file, or add --change-origin if you mean a second stack",
                    stack.namespace, old.name
                )).into());
            }
        }
    }
    Ok(())
}

/// Whether the path `was` is gone, and the project's `folder` has it as `is`.
fn has_moved(was: &Path, is: &Path, folder: &Path) -> bool {
    is.strip_prefix(folder).is_ok_and(|inside| was.ends_with(inside))
        && is.exists()
        && matches!(was.try_exists(), Ok(false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renamed_folder_differs_from_a_copy_and_from_a_new_project() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        let seen = || has_moved(&at("old/data"), &at("new/data"), &at("new"));
        assert!(!seen());
        std::fs::create_dir_all(at("new/data")).unwrap();
        assert!(seen());
        std::fs::create_dir_all(at("old/data")).unwrap();
        assert!(!seen());
    }
}
