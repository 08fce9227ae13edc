//! The state machine of openraft: it applies committed entries to the [`State`] and publishes each result.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use futures::{Stream, TryStreamExt};
use manager_core::volumes::replication::LeadershipEnd;
use manager_core::{Changes, Entry, State, upgrade};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use tokio::sync::broadcast;

use super::codec;
use super::disk_state::RETRY_WHEN_FULL;
use super::error::{LogError, io_error};
use super::key_ring::KeyRing;
use super::log_clock::SystemLogClock;
use super::record::SnapshotHeader;
use super::snapshot::{self, Snapshot, SnapshotFile};
use super::{identity, level, way_back};
use crate::audit::AuditLog;
use crate::raft::types::{EntryOutcome, LogId, SnapshotMeta, StoredMembership, TypeConfig};

/// Maximum number of events that wait for a slow subscriber. A subscriber that misses events gets the complete cluster
/// state.
const EVENTS_MAX: usize = 4096;

/// Event for subscribers of the cluster state.
#[derive(Debug, Clone)]
pub(crate) enum LogEvent {
    /// A log entry changed the cluster state.
    Applied(Arc<Changes>),
    /// The whole cluster state may have changed, because a snapshot was installed or the subscriber missed events. A
    /// calendar that was set has the same effect.
    Replaced,
}

/// The newest cluster state, which all parts of the manager read.
pub(crate) struct PublishedState {
    pub(crate) state: ArcSwap<State>,
    pub(crate) events: broadcast::Sender<LogEvent>,
    pub(crate) clock: SystemLogClock,
    pub(crate) audit: Arc<AuditLog>,
    handover: Mutex<LogHandover>,
}

/// Whether this process has continued the log that it found. A leader that restarts may keep its term, so terms do not tell.
#[derive(Clone, Copy)]
enum LogHandover {
    /// The last entry is from another process, or begins a term.
    Inherited,
    /// Own entries follow the leadership with this end.
    Continued(Option<LeadershipEnd>),
}

impl PublishedState {
    /// The end of the leadership before that of this process.
    pub(crate) fn last_leadership(&self) -> Option<LeadershipEnd> {
        match *self.handover.lock() {
            LogHandover::Inherited => LeadershipEnd::of(&self.state.load()),
            LogHandover::Continued(end) => end,
        }
    }
}

/// Last log entry in the installed snapshot. This value is locked during an installation, so that a snapshot that took
/// long to write does not replace a newer snapshot from the leader.
type InstalledSnapshot = Mutex<Option<LogId>>;

pub(crate) struct StateMachine {
    dir: PathBuf,
    keys: KeyRing,
    level: level::LevelFile,
    /// Whether the folder with the state from before the conversion may exist.
    has_way_back: bool,
    installed: Arc<InstalledSnapshot>,
    state: State,
    applied: Option<LogId>,
    membership: StoredMembership,
    published: Arc<PublishedState>,
}

impl StateMachine {
    /// Creates the state machine with the snapshot in `dir`, or with an empty cluster state if there is no snapshot. An
    /// unencrypted snapshot of an old version is encrypted.
    pub(crate) fn open(dir: &Path, keys: &KeyRing) -> Result<(Self, Arc<PublishedState>), LogError> {
        snapshot::remove_unfinished(dir)?;
        let path = snapshot::path_in(dir);
        let found = match snapshot::key_of(&path)? {
            None => None,
            Some(0) => {
                let (header, state) = codec::read_plain_snapshot(&path)?;
                codec::write_snapshot(dir, keys, &header, &state)
                    .and_then(|mut sealed| sealed.install(dir, keys))
                    .map_err(io_error("encrypt the snapshot", &path))?;
                Some((header, state))
            }
            Some(_) => match SnapshotFile::open(&path, keys)? {
                None => None,
                Some(mut file) => Some(codec::read_snapshot(&mut file)?),
            },
        };
        let (state, applied, membership) = match found {
            Some((header, state)) => {
                let membership = header.stored_membership().map_err(|why| LogError::Corrupt {
                    path: path.clone(),
                    offset: 0,
                    why,
                })?;
                (state, header.last.map(Into::into), membership)
            }
            None => (State::new(), None, StoredMembership::default()),
        };
        let mut level = level::LevelFile::open(dir)?;
        level.follow(&state);
        let published = Arc::new(PublishedState {
            state: ArcSwap::from_pointee(state.clone()),
            events: broadcast::Sender::new(EVENTS_MAX),
            clock: SystemLogClock::new(),
            audit: Arc::new(AuditLog::open(dir, state.index())),
            handover: Mutex::new(LogHandover::Inherited),
        });
        published.clock.applied(state.time());
        Ok((
            Self {
                dir: dir.to_path_buf(),
                keys: keys.clone(),
                level,
                has_way_back: way_back::exists(dir),
                installed: Arc::new(Mutex::new(applied)),
                state,
                applied,
                membership,
                published: published.clone(),
            },
            published,
        ))
    }

    /// Checks that the snapshot contains all entries that were removed from the log.
    pub(crate) fn check_reaches(&self, purged: Option<LogId>) -> Result<(), LogError> {
        if self.applied.map(|id| id.index) >= purged.map(|id| id.index) {
            return Ok(());
        }
        Err(LogError::Corrupt {
            path: snapshot::path_in(&self.dir),
            offset: 0,
            why: format!(
                "it is missing or too old: it ends with {}, but the log starts after entry {}",
                self.applied
                    .map_or("nothing".into(), |id| format!("entry {}", id.index)),
                purged.map_or(0, |id| id.index),
            ),
        })
    }

    async fn apply_one(&mut self, id: LogId, bytes: &[u8]) -> io::Result<EntryOutcome> {
        let index = id.index;
        let (now, txn) = codec::decode_txn(bytes, &self.state).map_err(|why| {
            io::Error::other(format!("entry {index} of the raft log is not readable: {why}"))
        })?;
        self.published.clock.applied(now);
        let entry = Entry { index, now, txn };
        let old = upgrade::is_old(&self.state).then(|| self.state.clone());
        let result = self.state.apply(&entry);
        if let Ok(changes) = &result {
            self.published.audit.applied(index, &entry.txn);
            match old {
                Some(old) if !upgrade::is_old(&self.state) && self.level.is_behind(&self.state) => {
                    // A restore converts too, and nothing leads back behind it.
                    let epoch = |state: &State| state.cluster().map(|c| c.security.epoch);
                    if epoch(&old) == epoch(&self.state) {
                        self.keep_way_back(old, id).await;
                    }
                }
                None if self.has_way_back => {
                    let cause = |change| upgrade::end_of_way_back(change, now);
                    if let Some(why) = changes.items.iter().find_map(cause) {
                        way_back::end(&self.dir, &why);
                        self.has_way_back = false;
                    }
                }
                Some(_) | None => {}
            }
        }
        self.level.follow(&self.state);
        // The state is published before the proposer gets its answer, so the proposer can read its own write.
        self.published.state.store(Arc::new(self.state.clone()));
        Ok(match result {
            Ok(changes) => {
                let event = LogEvent::Applied(Arc::new(changes));
                // The send fails when there are no subscribers.
                let _ = self.published.events.send(event);
                EntryOutcome::Applied
            }
            Err(stale) => EntryOutcome::Stale(stale),
        })
    }

    /// Keeps `old`, the state before the entry `conversion`. A failure does not stop the log.
    async fn keep_way_back(&mut self, old: State, conversion: LogId) {
        // A manager that has joined later applies the entry too.
        let is_member = |id| self.membership.membership().get_node(&id).is_some();
        if !identity::read(&self.dir).is_ok_and(is_member) {
            return;
        }
        let header = header_of(&old, self.applied, &self.membership);
        let term = conversion.committed_leader_id().term;
        match way_back::keep(&self.dir, header, old, term).await {
            Ok(path) => {
                self.has_way_back = true;
                tracing::info!(
                    "converted the cluster's state; the earlier one is in {}",
                    path.display()
                );
            }
            Err(error) => tracing::warn!(
                "converted the cluster's state, but this manager cannot keep the earlier one: {}",
                causes::chain(&error)
            ),
        }
    }
}

/// The header of a snapshot of `state`, whose last entry is `applied`.
fn header_of(state: &State, applied: Option<LogId>, membership: &StoredMembership) -> SnapshotHeader {
    SnapshotHeader {
        last: applied.map(Into::into),
        membership_id: membership.log_id().map(Into::into),
        membership: Some(membership.membership().into()),
        index: state.index(),
        time: state.time().0,
        objects: codec::count(state),
        answers: state.answers().count() as u64,
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = StateSnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            // Only the entries that this process has proposed have a responder.
            let handover = if responder.is_some() {
                LogHandover::Continued(self.published.last_leadership())
            } else {
                LogHandover::Inherited
            };
            *self.published.handover.lock() = handover;
            let outcome = match &entry.payload {
                EntryPayload::Blank => EntryOutcome::Applied,
                EntryPayload::Normal(proposal) => self.apply_one(entry.log_id, &proposal.0).await?,
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                    EntryOutcome::Applied
                }
            };
            self.applied = Some(entry.log_id);
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> StateSnapshotBuilder {
        StateSnapshotBuilder {
            dir: self.dir.clone(),
            keys: self.keys.clone(),
            audit: self.published.audit.clone(),
            installed: Arc::downgrade(&self.installed),
            state: self.state.clone(),
            applied: self.applied,
            membership: self.membership.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        mut snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        let (dir, keys, installed) = (self.dir.clone(), self.keys.clone(), self.installed.clone());
        let announced = meta.last_log_id;
        let mut level = self.level.clone();
        let (audit, next) = (self.published.audit.clone(), self.state.index() + 1);
        let (state, level) = tokio::task::spawn_blocking(move || {
            // The whole snapshot is checked before it replaces the present one.
            let (header, state) = codec::read_snapshot(&mut snapshot).map_err(io::Error::other)?;
            if header.last.map(LogId::from) != announced {
                return Err(io::Error::other("the snapshot is not the one that was announced"));
            }
            let mut installed = installed.lock();
            way_back::end(
                &dir,
                "this manager has missed changes, which may have revoked access",
            );
            level.follow(&state);
            if manager_core::state::replay::has_audit_log(&state) && next <= state.index() {
                audit.skip(next, state.index());
            }
            audit.secure(state.index())?;
            snapshot.install(&dir, &keys)?;
            *installed = announced;
            Ok((state, level))
        })
        .await
        .map_err(io::Error::other)??;
        self.published.clock.applied(state.time());
        self.state = state;
        self.level = level;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.published.state.store(Arc::new(self.state.clone()));
        // The send fails when there are no subscribers.
        let _ = self.published.events.send(LogEvent::Replaced);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let (path, keys) = (snapshot::path_in(&self.dir), self.keys.clone());
        let found = tokio::task::spawn_blocking(move || {
            let Some(mut file) = SnapshotFile::open(&path, &keys)? else {
                return Ok(None);
            };
            let header = codec::read_header(&mut file)?;
            Ok::<_, LogError>(Some((header, file)))
        })
        .await
        .map_err(io::Error::other)?
        .map_err(io::Error::other)?;
        let Some((header, file)) = found else {
            return Ok(None);
        };
        let meta = SnapshotMeta {
            last_log_id: header.last.map(Into::into),
            last_membership: header.stored_membership().map_err(io::Error::other)?,
        };
        Ok(Some(Snapshot { meta, snapshot: file }))
    }
}

/// Writes a snapshot of one cluster state on a separate thread.
pub(crate) struct StateSnapshotBuilder {
    dir: PathBuf,
    keys: KeyRing,
    audit: Arc<AuditLog>,
    /// Refers to the last installed snapshot. The reference is dead after the log was closed.
    installed: Weak<InstalledSnapshot>,
    state: State,
    applied: Option<LogId>,
    membership: StoredMembership,
}

impl StateSnapshotBuilder {
    fn write(&self) -> impl FnOnce() -> Result<SnapshotFile, LogError> + Send + use<> {
        let header = header_of(&self.state, self.applied, &self.membership);
        let (dir, keys, state) = (self.dir.clone(), self.keys.clone(), self.state.clone());
        let (installed, applied, audit) = (self.installed.clone(), self.applied, self.audit.clone());
        move || {
            // After a restart, the entries in the snapshot are not applied again.
            (audit.secure(state.index())).map_err(io_error("note the missing audit records in", &dir))?;
            let path = snapshot::path_in(&dir);
            let mut file = codec::write_snapshot(&dir, &keys, &header, &state)
                .map_err(io_error("write the snapshot", &path))?;
            let closed = || io::Error::other("the log was closed");
            let installed = installed
                .upgrade()
                .ok_or_else(closed)
                .map_err(io_error("install the snapshot", &path))?;
            let mut newest = installed.lock();
            if newest.map(|id| id.index) <= applied.map(|id| id.index) {
                file.install(&dir, &keys)
                    .map_err(io_error("install the snapshot", &path))?;
                *newest = applied;
            }
            Ok(file)
        }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateSnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let mut said = false;
        let snapshot = loop {
            match tokio::task::spawn_blocking(self.write())
                .await
                .map_err(io::Error::other)?
            {
                // openraft would stop after an error. Instead, the log keeps its entries until the disk has free space.
                Err(error @ LogError::Full { .. }) if self.installed.strong_count() > 0 => {
                    if !std::mem::replace(&mut said, true) {
                        tracing::warn!("{error}");
                    }
                    tokio::time::sleep(RETRY_WHEN_FULL).await;
                }
                result => break result.map_err(io::Error::other)?,
            }
        };
        let meta = SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
        };
        Ok(Snapshot { meta, snapshot })
    }
}
