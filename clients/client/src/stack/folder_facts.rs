//! Looks at the folders that a project mounts on this node: where their links lead, and which are empty.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use model::spec::{Mount, ServiceSpec, StackOrigin, StackSource, StackSpec};

/// Adds these facts to a deploy. The `earlier` specs are those of deployed and removed services, and `known` is the last source.
pub(super) fn add(stack: &mut StackSpec, earlier: &[Arc<ServiceSpec>], known: Option<&StackSource>) {
    let here = stack.source.clone().unwrap_or_default();
    let StackOrigin::Node { id: node, .. } = here.origin else {
        return;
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
    if known.is_none_or(|known| known.folder_id.is_empty() || known.folder_id == here.folder_id) {
        return;
    }
    // A fresh copy has replaced the folder of the project, so its paths are the same and its folders are not.
    for old in of_this_node {
        let written = old.task.mounts().filter(|mount| !mount.read_only);
        let is_declared = facts.services.iter().any(|own| own.name == old.name);
        for path in written.filter_map(Mount::node_path) {
            if (is_declared || new.contains(&path)) && is_fresh(Path::new(&path), Path::new(&here.folder)) {
                // A running container would go on with the earlier folder.
                let same = stack.services.iter_mut().filter(|new| new.name == old.name);
                same.for_each(|new| new.task.force_update = 1);
                facts.elsewhere.extend((!stack.changes_origin).then(|| format!(
                    "its folder was replaced, and the new one has no files in {path}, where service {} has its data. Move the data there from the earlier folder. If it stays there, run `rswarm down` first",
                    old.name
                )));
            }
        }
    }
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
