//! The folder `before-upgrade`: a whole Raft log with the state just before the conversion, which the previous release can open.
//!
//! It lies inside the folder of the log, so it goes with that log. It is no copy of the files, because they contain the conversion already.

use std::io;
use std::path::{Path, PathBuf};

use manager_core::State;
use manager_core::upgrade::WAY_BACK_TIME;
use openraft::storage::RaftLogStorage;

use super::key_ring::KeyRing;
use super::log_store::LogStore;
use super::record::SnapshotHeader;
use super::{codec, identity, level};
use crate::raft::crypto::unlock_key::UnlockKey;
use crate::raft::types::{NOBODY, Vote};

fn path_in(dir: &Path) -> PathBuf {
    dir.join("before-upgrade")
}

fn unfinished_in(dir: &Path) -> PathBuf {
    path_in(dir).with_extension("tmp")
}

/// Writes the folder for the log in `dir`. `header` describes `state`, and `term` is the term of the conversion.
///
/// # Errors
/// A file cannot be written. Then there is no such folder.
pub(super) async fn keep(dir: &Path, header: SnapshotHeader, state: State, term: u64) -> io::Result<PathBuf> {
    let (dir, runtime) = (dir.to_owned(), tokio::runtime::Handle::current());
    let write = move || {
        remove(&dir)?;
        let new = unfinished_in(&dir);
        let write = || {
            // The keys of the running log may not be locked yet, if this manager has just caught up.
            let unlock = (state.cluster()).and_then(|c| UnlockKey::from_bytes(&c.security.unlock_key));
            let keys = KeyRing::create(&new, unlock.as_ref()).map_err(io::Error::other)?;
            let (mut store, _) = LogStore::open(&new, &keys, Box::new(|_| {})).map_err(io::Error::other)?;
            // A full disk must not stop the running log.
            store.give_up();
            // Terms must go on from here, and this manager may have voted in this one.
            runtime.block_on(store.save_vote(&Vote::new(term, NOBODY)))?;
            store.close();
            codec::write_snapshot(&new, &keys, &header, &state)?.install(&new, &keys)?;
            level::write(&new, state.level()).map_err(io::Error::other)?;
            let id = identity::read(&dir).map_err(io::Error::other)?;
            identity::write(&new, id).map_err(io::Error::other)?;
            std::fs::rename(&new, path_in(&dir))?;
            files::sync_parent(&new)
        };
        write()
            .map(|()| path_in(&dir))
            .inspect_err(|_| drop(remove(&dir)))
    };
    tokio::task::spawn_blocking(write).await?
}

/// Whether the log in `dir` has the folder.
pub(super) fn exists(dir: &Path) -> bool {
    path_in(dir).exists()
}

/// Removes the folder. The renaming comes first, so that no incomplete log has its name.
fn remove(dir: &Path) -> io::Result<()> {
    let unfinished = unfinished_in(dir);
    files::unless_missing(std::fs::remove_dir_all(&unfinished))?;
    if files::unless_missing(std::fs::rename(path_in(dir), &unfinished))?.is_some() {
        std::fs::remove_dir_all(&unfinished)?;
        files::sync_parent(&unfinished)?;
    }
    Ok(())
}

/// Removes the folder if it exists, and logs `why`.
pub(super) fn end(dir: &Path, why: &str) {
    let (path, existed) = (path_in(dir), exists(dir));
    match remove(dir) {
        Ok(()) if existed => tracing::info!("removed {}, because {why}", path.display()),
        Ok(()) => {}
        Err(error) => tracing::error!(
            "cannot remove {}, although {why}: {error}. Remove it by hand, and do not go back to it",
            path.display()
        ),
    }
}

/// Removes the folder of the log in `dir` if it is older than [`WAY_BACK_TIME`].
pub(crate) fn expire(dir: &Path) {
    let written = std::fs::metadata(identity::path_in(&path_in(dir))).and_then(|file| file.modified());
    if written.is_ok_and(|at| at.elapsed().is_ok_and(|age| age >= WAY_BACK_TIME)) {
        end(dir, "the upgrade was 14 days ago");
    }
}
