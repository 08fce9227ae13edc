//! Walks through the trees of a snapshot, without reading the data of its files.

use rustic_core::repofile::{Node, SnapshotFile};
use rustic_core::{IndexedFullStatus, Repository};

use crate::activity::damaged;
use crate::open_folder::DEPTH_MAX;
use crate::repository::OpenRepository;
use crate::tags;

/// Calls `visit` for each entry that is no folder.
pub(crate) fn each_file(
    repository: &OpenRepository,
    rustic: &Repository<IndexedFullStatus>,
    snapshot: &SnapshotFile,
    mut visit: impl FnMut(&Node) -> Result<(), String>,
) -> Result<(), String> {
    let mut trees = vec![(snapshot.tree, 0)];
    while let Some((tree, depth)) = trees.pop() {
        for node in repository.activity.judge(rustic.get_tree(&tree))?.nodes {
            if node.is_dir() {
                // The folders above the volume count too, so the bound is wider than that of a restore.
                let below = node.subtree.filter(|_| depth <= 2 * DEPTH_MAX);
                let below = below.ok_or_else(|| damaged("a folder has no tree, or is nested too deeply"))?;
                trees.push((below, depth + 1));
            } else {
                visit(&node)?;
            }
        }
    }
    Ok(())
}

/// Refuses a snapshot from which `restic repair snapshots` has cut lost data. That command keeps the tags and the summary.
pub(crate) fn check_complete(repository: &OpenRepository, snapshot: &SnapshotFile) -> Result<(), String> {
    if snapshot.original.is_none() {
        return Ok(());
    }
    let rustic = repository.indexed()?;
    let backup = tags::describe(snapshot);
    let mut missing = backup.bytes;
    each_file(repository, &rustic, snapshot, |node| {
        missing = missing.saturating_sub(node.meta.size);
        Ok(())
    })?;
    if missing == 0 {
        return Ok(());
    }
    Err(format!(
        "backup {} has lost {missing} of its {} bytes in a repair: use another backup, or save the rest with `restic restore {:.8}`",
        backup.id, backup.bytes, backup.restic_id
    ))
}
