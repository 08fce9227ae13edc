//! Removes and replaces the folder of the Raft log.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use model::NodeId;
use proto::identity::NodeAddresses;

use super::ClusterError;
use crate::raft::{Log, LogError, LogOpenError};

/// Removes the folder of a Raft log. The log is marked as removed first, so a folder that is only partly removed does
/// not count as a log.
pub(super) fn remove(dir: &Path) -> Result<(), ClusterError> {
    Log::forget(dir).map_err(LogOpenError::from)?;
    remove_all(dir).map_err(failed(dir))
}

/// Returns the folder in which a new Raft log is written before it replaces the log in `dir`.
pub(super) fn replacement(dir: &Path) -> PathBuf {
    dir.with_extension("new")
}

/// Completes the replacement of the Raft log in `dir`: moves the new log there if the old log is gone and the new log
/// is complete. Otherwise, removes the new log.
pub(super) fn finish_replacement(dir: &Path) -> Result<(), ClusterError> {
    let new = replacement(dir);
    if !new.exists() {
        return Ok(());
    }
    if Log::exists(dir) || !Log::exists(&new) {
        return remove(&new);
    }
    let replace = || -> io::Result<()> {
        remove_all(dir)?;
        fs::rename(&new, dir)?;
        files::sync_parent(dir)
    };
    replace().map_err(failed(dir))
}

/// Moves a damaged Raft log to another folder if the cluster has other managers. This manager then gets the cluster
/// state from the other managers, as a new member.
///
/// # Errors
/// Returns `error` itself if this node is the only manager, or if `error` does not report a damaged log.
pub(super) fn set_aside(
    dir: &Path,
    place: &NodeAddresses,
    own: NodeId,
    error: LogOpenError,
) -> Result<(), ClusterError> {
    let is_damaged = matches!(
        error,
        LogOpenError::Log(LogError::Corrupt { .. }) | LogOpenError::Lost { .. }
    );
    if !is_damaged || !place.managers.iter().any(|(node, _)| *node != own) {
        return Err(error.into());
    }
    let aside = damaged(dir);
    tracing::error!(
        "{error}. The damaged Raft log is kept in {}; this manager gets the cluster state from the other managers",
        aside.display()
    );
    move_to(dir, &aside)
}

/// Returns the folder that keeps the log in `dir` after damage was found in it.
pub(super) fn damaged(dir: &Path) -> PathBuf {
    dir.with_extension("damaged")
}

/// Returns the folder that keeps the log in `dir` after the cluster was continued without this manager.
pub(super) fn superseded(dir: &Path) -> PathBuf {
    dir.with_extension("superseded")
}

/// Moves the Raft log in `dir` to the folder `aside`, in place of an earlier log there.
pub(super) fn move_to(dir: &Path, aside: &Path) -> Result<(), ClusterError> {
    remove_all(aside)
        .and_then(|()| fs::rename(dir, aside))
        .map_err(failed(dir))
}

fn remove_all(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}

fn failed(dir: &Path) -> impl FnOnce(io::Error) -> ClusterError {
    let path = dir.to_owned();
    move |source| ClusterError::Wipe { path, source }
}
