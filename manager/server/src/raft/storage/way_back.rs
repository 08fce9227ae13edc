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
        Ok(()) if existed => tracing::info!(
            "the way back to the previous release has ended, because {why}: removed {}",
            path.display()
        ),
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

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use manager_core::admit::{self, ClusterChanges, ClusterRequest};
    use manager_core::upgrade;
    use model::NodeId;

    use super::*;
    use crate::raft::{KeyRingState, Log, no_connections};
    use crate::random::RandomIds;

    const UNLOCK_KEY: [u8; 32] = [7; 32];

    /// The log of a cluster with autolock that has just been converted from level 8.
    async fn converted(dir: &Path) -> Log {
        let keys = KeyRing::create(dir, None).unwrap();
        let log = Log::bootstrap(dir, 5, no_connections(), keys, NodeId(1), "");
        let log = log.await.unwrap();
        let mut request = ClusterRequest::default();
        request.description.level = model::Level::new(8);
        request.security.unlock_key = UNLOCK_KEY.into();
        let made = admit::init_cluster(&log.read(), &request, NodeId(1), log.now(), &mut RandomIds);
        log.propose(made.unwrap().txn).await.unwrap();
        assert!(!exists(dir));
        (log.propose(upgrade::conversion(&log.read(), log.now())).await).unwrap();
        log
    }

    async fn change(log: &Log, changes: ClusterChanges) {
        let changed = admit::update_cluster(&log.read(), None, &changes).unwrap();
        log.propose(changed.txn).await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_kept_log_is_locked_and_continues_from_the_state_before_the_conversion() {
        let dir = tempfile::tempdir().unwrap();
        let log = converted(dir.path()).await;
        let history = || ClusterChanges {
            task_history_limit: Some(9),
            ..ClusterChanges::default()
        };
        change(&log, history()).await;
        let term = log.role().borrow().term;
        log.close().await;

        let kept = path_in(dir.path());
        let KeyRingState::Locked(ring) = KeyRing::open(&kept).unwrap() else {
            panic!("the keys are readable");
        };
        let keys = ring.unlock(&UnlockKey::from_bytes(&UNLOCK_KEY).unwrap()).unwrap();
        let old = Log::open(&kept, no_connections(), keys).await.unwrap();
        let cluster = old.read().cluster().cloned().unwrap();
        assert_eq!((cluster.level.number(), cluster.task_history_limit), (8, 5));
        assert_eq!((old.raft_id(), Log::level(&kept).unwrap().number()), (5, 8));
        assert!(old.role().borrow().term > term);
        change(&old, history()).await;
        old.close().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_new_key_removes_the_kept_log_and_no_restart_brings_it_back() {
        let dir = tempfile::tempdir().unwrap();
        let log = converted(dir.path()).await;
        assert!(exists(dir.path()));
        let unlocked = ClusterChanges {
            unlock_key: Some(Vec::new()),
            ..ClusterChanges::default()
        };
        change(&log, unlocked).await;
        assert!(!exists(dir.path()));
        let keys = log.keys().clone();
        log.close().await;
        let log = Log::open(dir.path(), no_connections(), keys).await.unwrap();
        assert!(!exists(dir.path()) && !unfinished_in(dir.path()).exists());
        log.close().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_kept_log_stays_for_14_days() {
        let dir = tempfile::tempdir().unwrap();
        converted(dir.path()).await.close().await;
        for (age, stays) in [(WAY_BACK_TIME * 99 / 100, true), (WAY_BACK_TIME, false)] {
            let file = std::fs::File::open(identity::path_in(&path_in(dir.path()))).unwrap();
            file.set_modified(SystemTime::now() - age).unwrap();
            expire(dir.path());
            assert_eq!(exists(dir.path()), stays, "{age:?}");
        }
    }
}
