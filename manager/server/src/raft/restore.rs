//! Creates a Raft log that starts with a given cluster state: from a backup, or after all other managers were lost.
//! Also writes and reads backups.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use manager_core::{Entry, State};
use model::NodeId;
use openraft::{EntryPayload, RaftLogReader};
use tokio::sync::mpsc;

use super::crypto::backup::{BackupDecryptor, BackupEncryptor, BackupError};
use super::storage::key_ring::KeyRing;
use super::storage::log_store::{LogStore, exit_on_fatal};
use super::storage::record::SnapshotHeader;
use super::storage::snapshot::SnapshotWriter;
use super::storage::{codec, identity};
use super::transport::connections::{NodeConnections, member};
use super::types::{LogId, LogMembership};
use super::{Log, LogError, LogOpenError, UnlockKey};

/// Maximum number of backup pieces that wait for a slow reader.
pub(super) const PIECES_QUEUED: usize = 4;

impl Log {
    /// Creates the Raft log of the only manager of a cluster. The log starts with `state`, and `raft_id` must be new.
    ///
    /// # Errors
    /// [`LogOpenError`]; the folder must be removed before another attempt.
    pub(crate) async fn start_from(
        dir: &Path,
        raft_id: u64,
        connections: NodeConnections,
        keys: KeyRing,
        (node, address): (NodeId, &str),
        state: &State,
    ) -> Result<Self, LogOpenError> {
        drop(LogStore::open(dir, &keys, exit_on_fatal())?);
        // The new log continues at the index of the state, and its terms start again at zero.
        let last = LogId::new(0.into(), state.index());
        let members = BTreeMap::from([(raft_id, member(node, address))]);
        let membership = LogMembership::new(vec![BTreeSet::from([raft_id])], members)
            .map_err(|e| LogOpenError::Raft { why: e.to_string() })?;
        let header = SnapshotHeader {
            last: Some(last.into()),
            membership_id: Some(last.into()),
            membership: Some((&membership).into()),
            index: state.index(),
            time: state.time().0,
            objects: codec::count(state),
            answers: state.answers().count() as u64,
        };
        let write = || codec::write_snapshot(dir, &keys, &header, state)?.install(dir, &keys);
        write().map_err(|source| LogError::Io {
            what: "write the restored state",
            path: dir.to_owned(),
            source,
        })?;
        identity::write(dir, raft_id)?;
        let log = Self::start(dir, raft_id, connections, keys).await?;
        log.lead_alone().await?;
        Ok(log)
    }

    /// Returns the cluster state after all entries in the log of this manager, also those that may not be committed. It
    /// contains every acknowledged write for which this manager was part of the quorum.
    pub(crate) async fn state_with_all_entries(&self) -> Result<State, String> {
        let mut state = (*self.read()).clone();
        let applied = self.metrics().last_applied.map_or(0, |id| id.index + 1);
        let entries = self.store.clone().try_get_log_entries(applied..).await;
        for entry in entries.map_err(|e| e.to_string())? {
            if let EntryPayload::Normal(proposal) = &entry.payload {
                let (now, txn) = codec::decode_txn(&proposal.0, &state)?;
                let index = entry.log_id.index;
                // A stale transaction changes nothing, here as in normal operation.
                let entry = Entry { index, now, txn };
                if state.apply(&entry).is_ok() {
                    self.audit().applied(index, &entry.txn);
                }
            }
        }
        Ok(state)
    }

    /// Returns the whole cluster state as a backup, encrypted with `key`, in pieces.
    pub(crate) fn backup(&self, key: UnlockKey) -> mpsc::Receiver<std::io::Result<Vec<u8>>> {
        let (send, pieces) = mpsc::channel(PIECES_QUEUED);
        let (state, keys, dir) = (self.read(), self.keys().clone(), self.dir.clone());
        tokio::task::spawn_blocking(move || {
            let make = || -> std::io::Result<()> {
                let header = SnapshotHeader {
                    index: state.index(),
                    time: state.time().0,
                    objects: codec::count(&state),
                    answers: state.answers().count() as u64,
                    ..SnapshotHeader::default()
                };
                // The temporary file is encrypted too, and is removed when this function returns.
                let mut file = codec::write_snapshot(&dir, &keys, &header, &state)?;
                let (mut sealer, head) = BackupEncryptor::new(&key)?;
                let gone = |_| std::io::Error::other("the client that reads the backup has disconnected");
                send.blocking_send(Ok(head)).map_err(gone)?;
                let mut piece = file.next_piece()?;
                while let Some(plain) = piece {
                    piece = file.next_piece()?;
                    let sealed = sealer.piece(&plain, piece.is_none())?;
                    send.blocking_send(Ok(sealed)).map_err(gone)?;
                }
                Ok(())
            };
            if let Err(error) = make() {
                // The send fails when the reader has gone.
                let _ = send.blocking_send(Err(error));
            }
        });
        pieces
    }
}

/// Reads a backup that arrives in parts.
pub(crate) struct BackupRestore {
    opener: BackupDecryptor,
    writer: SnapshotWriter,
}

impl BackupRestore {
    /// Starts to read a backup. `dir` is a temporary folder, and `keys` are the data keys of this folder.
    ///
    /// # Errors
    /// [`BackupError::Io`].
    pub(crate) fn new(dir: &Path, keys: &KeyRing, key: &UnlockKey) -> Result<Self, BackupError> {
        Ok(Self {
            opener: BackupDecryptor::new(key),
            writer: SnapshotWriter::create(dir, keys)?,
        })
    }

    /// Reads the next bytes of the backup.
    ///
    /// # Errors
    /// [`BackupError`].
    pub(crate) fn take(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        let plain = self.opener.take(bytes)?;
        Ok(self.writer.write(&plain)?)
    }

    /// Checks that the backup is complete, and returns its cluster state.
    ///
    /// # Errors
    /// [`BackupError`].
    pub(crate) fn finish(self) -> Result<State, BackupError> {
        self.opener.finish()?;
        let mut file = self.writer.finish()?;
        let (_, state) = codec::read_snapshot(&mut file).map_err(|e| BackupError::Content(e.to_string()))?;
        if state.cluster().is_none() {
            return Err(BackupError::Content("it contains no cluster".into()));
        }
        Ok(state)
    }
}
