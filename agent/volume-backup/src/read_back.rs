//! Reads every tree and every blob of a snapshot as a restore would, and writes nothing.

use rustic_core::RusticProgress;
use rustic_core::repofile::SnapshotFile;

use crate::activity::damaged;
use crate::contents::{self, FilePiece};
use crate::repository::OpenRepository;
use crate::request::{BackupAuthor, StoredBackup};
use crate::trees::{check_complete, each_file};
use crate::{restore, tags};

/// Number of blobs that are fetched together. The list takes about 1 MiB.
const BATCH_BLOBS: usize = 10_000;

fn newest(
    repository: &OpenRepository,
    author: &BackupAuthor,
    last_ms: Option<u64>,
) -> Result<SnapshotFile, String> {
    let (mut all, damaged_count) = repository.snapshots()?;
    // The damaged one may be the newest.
    if damaged_count > 0 {
        return Err(damaged("a snapshot cannot be read"));
    }
    let is_own = |snapshot: &SnapshotFile| author.has_made(&tags::describe(snapshot));
    if all.iter().any(is_own) {
        all.retain(is_own);
    }
    // The backup of a removed volume proves nothing about this one, unless it has filled this one.
    all.retain(|snapshot| {
        let backup = tags::describe(snapshot);
        backup.lineage == Some(author.lineage) || Some(backup.at_ms) == last_ms
    });
    (all.pop()).ok_or_else(|| "this volume has no backup there: make one with `rswarm volume backup`".into())
}

pub(crate) fn read_back(
    repository: &OpenRepository,
    id: Option<&str>,
    author: &BackupAuthor,
    last_ms: Option<u64>,
) -> Result<StoredBackup, String> {
    let snapshot = match id {
        Some(id) => restore::find(repository, id)?,
        None => newest(repository, author, last_ms)?,
    };
    let backup = tags::describe(&snapshot);
    repository.activity.set_length(backup.bytes);
    check_complete(repository, &snapshot)?;
    check_data(repository, &snapshot)?;
    Ok(backup)
}

/// Reads all data of a snapshot, which need not be stored yet.
pub(crate) fn check_data(repository: &OpenRepository, snapshot: &SnapshotFile) -> Result<(), String> {
    let rustic = repository.indexed()?;
    let mut pieces = Vec::new();
    each_file(repository, &rustic, snapshot, |node| {
        for blob in node.content.iter().flatten() {
            pieces.push(FilePiece::of(repository, &rustic, blob)?.0);
            if pieces.len() >= BATCH_BLOBS {
                contents::fill(repository, std::mem::take(&mut pieces))?;
            }
        }
        Ok(())
    })?;
    contents::fill(repository, pieces)
}
