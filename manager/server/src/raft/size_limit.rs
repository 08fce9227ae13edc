//! Cuts the log when its entries take too many bytes. openraft counts only entries, and all of them are in memory.

use std::path::PathBuf;
use std::time::Duration;

use openraft::Raft;
use openraft::async_runtime::WatchReceiver;

use super::storage::log_store::LogStore;
use super::storage::snapshot;
use super::storage::state_machine::StateMachine;
use super::types::TypeConfig;

/// Size of the entries after the snapshot from which a new one is written, in bytes. The entries may be as large as the snapshot, so
/// that snapshots never cause more writes than the log.
const UNSAVED_BYTES: usize = 32 << 20;
/// Size of the entries that stay for managers that are slightly behind although the snapshot contains them, in bytes.
const KEPT_BYTES: usize = 8 << 20;
/// Interval between two checks.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Writes a snapshot and removes entries whenever the log is too large. Returns when openraft has stopped.
pub(super) async fn run(raft: Raft<TypeConfig, StateMachine>, store: LogStore, dir: PathBuf) {
    let mut metrics = raft.metrics();
    loop {
        let saved = metrics.borrow_watched().snapshot.map_or(0, |id| id.index);
        if let Some(last) = store.last_beyond(saved, KEPT_BYTES) {
            // An error means that openraft has stopped, which ends the loop below.
            let _ = raft.trigger().purge_log(last).await;
        }
        let is_beyond = |bytes: usize| {
            store
                .last_beyond(u64::MAX, bytes)
                .is_some_and(|index| index > saved)
        };
        let snapshot_bytes = || {
            let bytes = std::fs::metadata(snapshot::path_in(&dir)).map_or(0, |file| file.len());
            usize::try_from(bytes).unwrap_or(usize::MAX)
        };
        if is_beyond(UNSAVED_BYTES) && is_beyond(snapshot_bytes()) {
            // openraft ignores this while it writes a snapshot.
            let _ = raft.trigger().snapshot().await;
        }
        if metrics.changed().await.is_err() {
            return;
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}
