//! The Raft log: every proposed transaction is replicated to a quorum of the managers, and all managers apply the
//! transactions to the cluster state in the same order.
//!
//! Only this folder uses types of openraft. `docs/design/log-and-snapshots.md` explains the log.

// The protocol: who leads, who takes part, and what a quorum confirms.
mod address_hints;
mod contact;
mod full_disk;
mod leader_transfer;
mod leader_watch;
mod leadership_check;
mod members;
mod quorum;
mod start_check;

// Other ways to use the log: its calendar, following its changes, backups, and the service for other managers.
mod calendar;
mod restore;
mod service;
mod subscription;

// Messages to other managers.
mod transport;

// Files on the disk, and the state.
mod size_limit;
mod storage;

// Encryption of the files.
mod crypto;

mod types;
mod vote_guard;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use manager_core::full_disk::ReserveUse;
use manager_core::{Stale, State, Txn};
use model::object::Cluster;
use model::{NodeId, Timestamp};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{Config, Raft, ServerState, SnapshotPolicy, StorageHelper};
use tokio::sync::watch;

use leader_watch::LeaderWatch;
use leadership_check::LeadershipCheck;
use quorum::QuorumCount;
use start_check::StartCheck;
#[cfg(test)]
pub(crate) use storage::codec::{decode_txn, encode_txn};
use storage::disk_state::DiskState;
pub(crate) use storage::log_store::EXIT_IO_ERROR;
use storage::log_store::{LogStore, exit_on_fatal, report_fatal};
use storage::state_machine::{PublishedState, StateMachine};
use storage::synced_mark::SyncedMark;
use storage::{codec, identity, level, segment, way_back};
use transport::RaftPeers;
use transport::connections::{SHORT_ANSWER_LIMIT, member};
use types::{EntryOutcome, LogId, Proposal, TypeConfig};
use vote_guard::VoteGuard;

use crate::audit::AuditLog;
use crate::timings::{Timer, WRITES};

pub(crate) use crypto::backup::BackupError;
pub use crypto::unlock_key::UnlockKey;
pub(crate) use crypto::unlock_key::{UnlockKeyError, open_bytes, seal_bytes};
pub(crate) use restore::BackupRestore;
pub(crate) use service::RaftRpc;
pub(crate) use storage::error::LogError;
pub(crate) use storage::key_ring::{KeyError, KeyRing, KeyRingState, LockedRing};
pub(crate) use storage::state_machine::LogEvent;
pub(crate) use subscription::Subscription;
pub use transport::connections::Route;
#[cfg(test)]
pub(crate) use transport::connections::no_connections;
pub(crate) use transport::connections::{EPOCH, MESSAGE_MAX, NodeConnections, ROUND_TRIP_MAX};

/// Maximum size of a transaction in bytes. A stack with all its secrets and configs fits, and a frame of the Raft log
/// has space for two transactions.
const TXN_MAX: usize = 31 * 1024 * 1024;
/// Interval at which a manager checks the age of the state from before the conversion.
const WAY_BACK_LOOK: Duration = Duration::from_secs(3600);
/// Time limit for [`Log::compact`].
const COMPACT_LIMIT: Duration = Duration::from_secs(30);
/// Interval at which a waiting proposal checks whether a quorum of the managers still answers.
const QUORUM_CHECK_EVERY: Duration = Duration::from_millis(250);
/// Time limit for the only manager of a cluster to become the leader. This needs only two disk syncs.
const ELECTION_LIMIT: Duration = Duration::from_secs(30);

/// Reason why the Raft log could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum LogOpenError {
    /// A file of the log is damaged, or cannot be read or written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The folder contains the Raft ID of this manager, but not its log. Without the log, the manager could vote twice
    /// in the same term, so it must not vote again.
    #[error(
        "the raft log in {path} is missing although this manager was a member of the cluster: restore the folder from a backup, or remove the \
         folder and join the cluster again as a new node"
    )]
    Lost {
        /// The folder of the log.
        path: PathBuf,
    },
    /// openraft reported an error.
    #[error("the raft protocol reported an error: {why}")]
    Raft {
        /// Error text of openraft.
        why: String,
    },
}

/// Reason why a transaction was not applied, or may not have been applied.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// Another write has changed an object on which the transaction is based. The caller can compute the transaction
    /// again.
    #[error(transparent)]
    Stale(#[from] Stale),
    /// Another manager is the leader, or the cluster has no leader.
    #[error("this manager does not lead the cluster; {}", leader.map_or("the cluster has no leader at the moment: try again".into(), |l| format!("the leader is the manager with the Raft ID {l}")))]
    NotLeader {
        /// Raft ID of the leader, if it is known.
        leader: Option<u64>,
    },
    /// A quorum of the managers answers, but this manager found no leader within the time limit of a call. Possible
    /// causes: the network between the managers loses many packets or is interrupted again and again, or this manager
    /// lacks many log entries.
    #[error(
        "E_NO_LEADER: enough managers answer, but this manager found no leader for {} s. A change may have taken effect: \
         check that before you try again, or ask another manager. If this continues, check the network between the \
         managers; tasks without stop_after continue",
        waited.as_secs()
    )]
    NoLeader {
        /// Time for which the call waited.
        waited: Duration,
    },
    /// Too few managers answer to decide anything. Tasks without `stop_after` continue.
    #[error(
        "E_NO_QUORUM: {answered} of {voters} managers answer, which is no quorum: nothing can be changed or read \
         reliably here until more managers answer; tasks without stop_after continue. Not answering: {silent}. Try the command on those \
         managers, because they may have a quorum without this one. If all managers have new addresses, choose one, and run \
         `rswarm swarm join --token '' ITS-ADDRESS` on the others. Only if the silent hosts are lost for good: \
         rswarm swarm init --force-new-cluster"
    )]
    NoQuorum {
        /// Number of managers that answer, including this one.
        answered: usize,
        /// Number of managers that vote.
        voters: usize,
        /// Addresses of the managers that do not answer.
        silent: String,
    },
    /// It is unknown whether the transaction will be applied.
    #[error(
        "another manager may have become the leader before the change was certain: check whether the change took effect before you try again"
    )]
    Unknown,
    /// The transaction is too large.
    #[error("the change has {bytes} bytes, but at most {TXN_MAX} are allowed: split it into smaller changes")]
    TooLarge {
        /// Size of the transaction in bytes.
        bytes: usize,
    },
    /// The disk of the log is full.
    #[error(
        "E_DISK_FULL: the disk of this manager's raft log is full, and {}; free space there, as with `rswarm system prune`, and this manager continues by itself",
        if *pending { "the change waits: it may still take effect, so check that before you try again" } else { "nothing was changed" }
    )]
    DiskFull {
        /// Whether the transaction was already waiting to be written when the disk became full.
        pending: bool,
    },
    /// The Raft log has stopped and does not start again in this process.
    #[error("this manager stopped: {why}")]
    Stopped {
        /// Reason why the Raft log has stopped.
        why: String,
    },
}

/// The role of this manager in the Raft protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct RaftRole {
    /// Whether this manager is the leader.
    pub leader: bool,
    /// The present Raft term.
    pub term: u64,
    /// Raft ID of the leader, if it is known.
    pub leader_id: Option<u64>,
    /// Whether openraft has stopped. It does not start again in this process.
    pub stopped: bool,
}

/// The Raft log of one manager.
pub(crate) struct Log {
    raft: Raft<TypeConfig, StateMachine>,
    store: LogStore,
    published: Arc<PublishedState>,
    role: watch::Receiver<RaftRole>,
    /// Whether a write to the disk has failed.
    has_failed: watch::Receiver<bool>,
    id: u64,
    dir: PathBuf,
    connections: NodeConnections,
    count: tokio::sync::Mutex<QuorumCount>,
    leadership_check: LeadershipCheck,
    leader_watch: Arc<LeaderWatch>,
    guard: Arc<VoteGuard>,
    reserve_use: parking_lot::Mutex<ReserveUse>,
}

impl Log {
    /// Whether `dir` contains the log of a manager, complete or damaged.
    pub(crate) fn exists(dir: &Path) -> bool {
        identity::path_in(dir).exists() || (SyncedMark::proves_writes(dir) && !identity::was_removed(dir))
    }

    /// Reads the format level of the Raft log in `dir`, without opening the log. A build that does not support this
    /// level must not open the log.
    ///
    /// # Errors
    /// [`LogError`] when the file with the format level is not readable.
    pub(crate) fn level(dir: &Path) -> Result<model::Level, LogError> {
        level::read(dir)
    }

    /// Marks the Raft log in `dir` as removed. After that, the log no longer counts as existing, even if a crash
    /// interrupts the removal of its other files.
    ///
    /// # Errors
    /// [`LogError`]; it is safe to try again.
    pub(crate) fn forget(dir: &Path) -> Result<(), LogError> {
        identity::mark_removed(dir)
    }

    /// Creates the Raft log of the first manager of a new cluster. `raft_id` must be new, because a Raft ID must never
    /// be used twice.
    ///
    /// # Errors
    /// [`LogOpenError`]; it is safe to try again.
    pub(crate) async fn bootstrap(
        dir: &Path,
        raft_id: u64,
        connections: NodeConnections,
        keys: KeyRing,
        node: NodeId,
        address: &str,
    ) -> Result<Self, LogOpenError> {
        let log = Self::make(dir, raft_id, connections, keys).await?;
        let members = BTreeMap::from([(raft_id, member(node, address))]);
        log.raft.initialize(members).await.map_err(raft_error)?;
        log.lead_alone().await?;
        Ok(log)
    }

    /// Creates the empty Raft log of a manager that joins other managers. The leader then sends the entries.
    ///
    /// # Errors
    /// [`LogOpenError`]; it is safe to try again.
    pub(crate) async fn create_empty(
        dir: &Path,
        raft_id: u64,
        connections: NodeConnections,
        keys: KeyRing,
    ) -> Result<Self, LogOpenError> {
        Self::make(dir, raft_id, connections, keys).await
    }

    async fn make(
        dir: &Path,
        raft_id: u64,
        connections: NodeConnections,
        keys: KeyRing,
    ) -> Result<Self, LogOpenError> {
        // The log is created before the identity, because a folder with an identity but without a log counts as a lost
        // log.
        drop(LogStore::open(dir, &keys, exit_on_fatal())?);
        identity::write(dir, raft_id)?;
        Self::start(dir, raft_id, connections, keys).await
    }

    /// Opens the Raft log in `dir`. If this manager is the only one, it is already the leader when this function
    /// returns, unless its disk is full. The function waits neither for other managers nor for free space.
    ///
    /// # Errors
    /// [`LogOpenError`] when the log is damaged or in use.
    pub(crate) async fn open(
        dir: &Path,
        connections: NodeConnections,
        keys: KeyRing,
    ) -> Result<Self, LogOpenError> {
        let id = identity::read(dir)?;
        if segment::list(dir)?.is_empty() {
            return Err(LogOpenError::Lost {
                path: dir.to_path_buf(),
            });
        }
        let log = Self::start(dir, id, connections, keys).await?;
        let mut disk = log.disk();
        tokio::select! {
            result = log.lead_if_alone() => result?,
            // The daemon must answer the commands that free space. The election follows by itself.
            Ok(_) = disk.wait_for(|state| *state == DiskState::Full) => {}
        }
        Ok(log)
    }

    async fn lead_if_alone(&self) -> Result<(), LogOpenError> {
        // The state of the core is read, because the metrics may not be complete yet. An empty log has no voters.
        let voters = self.raft.with_raft_state(|state| {
            let effective = state.membership_state.effective();
            effective.membership().voter_ids().collect::<Vec<u64>>()
        });
        if voters.await.map_err(raft_error)? == [self.id] {
            self.lead_alone().await?;
        }
        Ok(())
    }

    async fn start(
        dir: &Path,
        id: u64,
        connections: NodeConnections,
        keys: KeyRing,
    ) -> Result<Self, LogOpenError> {
        let (failure, has_failed) = watch::channel(false);
        let (store, torn) = LogStore::open_with_reserve(dir, &keys, report_fatal(failure))?;
        if let Some(torn) = &torn {
            tracing::warn!(path = %torn.path.display(), offset = torn.offset, "removed the incomplete last write of the raft log, which a crash had interrupted");
        }
        if let Some(identity) = connections.keychain().identity()
            && let Err(error) = AuditLog::claim_folder(dir, identity.subject.cluster)
        {
            tracing::warn!(%error, "cannot prepare the folder of the audit log");
        }
        let (mut machine, published) = StateMachine::open(dir, &keys)?;
        machine.check_reaches(store.purged())?;
        connections.use_addresses_of(published.clone());
        let guard = Arc::new(VoteGuard::default());
        let peers = RaftPeers {
            connections: connections.clone(),
            guard: guard.clone(),
        };
        let members = StorageHelper::new(&mut store.clone(), &mut machine)
            .get_membership()
            .await
            .map_err(raft_error)?;
        let is_alone = members.effective().membership().voter_ids().eq([id]);
        let raft = Raft::new(id, Arc::new(config(is_alone)?), peers, store.clone(), machine)
            .await
            .map_err(raft_error)?;
        let role = watch_role(&raft);
        tokio::spawn(stop_after_failure(raft.clone(), has_failed.clone()));
        let log = Self {
            has_failed,
            raft,
            store,
            published,
            role,
            id,
            dir: dir.to_owned(),
            connections,
            count: tokio::sync::Mutex::default(),
            leadership_check: LeadershipCheck::default(),
            leader_watch: Arc::new(LeaderWatch::new()),
            guard,
            reserve_use: parking_lot::Mutex::default(),
        };
        let check = StartCheck {
            raft: log.raft.clone(),
            id,
            connections: log.connections.clone(),
            guard: log.guard.clone(),
        };
        tokio::spawn(check.run());
        tokio::spawn(contact::send_heartbeats(log.raft.clone(), log.role()));
        tokio::spawn(size_limit::run(
            log.raft.clone(),
            log.store.clone(),
            log.dir.clone(),
        ));
        let sync = log.store.sync();
        tokio::spawn(leader_transfer::transfer_when_slow(
            log.raft.clone(),
            sync,
            log.disk(),
        ));
        Ok(log)
    }

    /// Removes the state from before the conversion when its time is over. Never returns.
    pub(crate) async fn expire_way_back(self: Arc<Self>) {
        loop {
            way_back::expire(&self.dir);
            tokio::time::sleep(WAY_BACK_LOOK).await;
        }
    }

    /// Whether the log has stopped because a write to its disk has failed.
    pub(crate) fn has_failed(&self) -> bool {
        *self.has_failed.borrow()
    }

    /// Makes the only manager of a cluster the leader at once. There is no reason to wait for an election, because no
    /// other manager can become the leader.
    async fn lead_alone(&self) -> Result<(), LogOpenError> {
        if !self.role.borrow().leader {
            self.raft.trigger().elect(false).await.map_err(raft_error)?;
        }
        let mut role = self.role.clone();
        let leads = role.wait_for(|r| r.leader || r.stopped);
        tokio::time::timeout(ELECTION_LIMIT, leads)
            .await
            .map_err(|_| LogOpenError::Raft {
                why: "this manager did not become leader within 30 s".into(),
            })?
            .map_err(raft_error)?;
        self.confirm().await.map_err(raft_error)?;
        Ok(())
    }

    /// Writes a transaction to the Raft log and applies it to the cluster state. Returns the index of its log entry,
    /// which is also the version of all objects that the transaction wrote. Concurrent calls share a disk sync.
    ///
    /// # Errors
    /// [`ProposeError`]. After `Unknown`, `Stopped` and `DiskFull { pending: true }` the transaction may still be applied; after
    /// all other errors it is not.
    pub(crate) async fn propose(&self, txn: Txn) -> Result<u64, ProposeError> {
        let _timer = Timer::start(&WRITES);
        let bytes = codec::encode_txn(self.now(), &txn, &self.read());
        if bytes.len() > TXN_MAX {
            return Err(ProposeError::TooLarge { bytes: bytes.len() });
        }
        if self.quorum_is_late() && self.role.borrow().leader {
            // Without a quorum the transaction is refused here, because then it is certain that it changes nothing.
            return Err(match self.missing_quorum().await {
                Some(none) => none,
                None => ProposeError::NotLeader { leader: None },
            });
        }
        if !self.has_room_for(&txn, bytes.len()) {
            return Err(ProposeError::DiskFull { pending: false });
        }
        let mut disk = self.disk();
        let mut write = std::pin::pin!(self.raft.client_write(Proposal(codec::share(bytes))));
        let written = loop {
            tokio::select! {
                biased;
                written = &mut write => break written,
                Ok(_) = disk.wait_for(|state| *state == DiskState::Full) => {
                    return Err(ProposeError::DiskFull { pending: true });
                }
                () = tokio::time::sleep(QUORUM_CHECK_EVERY) => {
                    if self.quorum_is_late() {
                        return Err(ProposeError::Unknown);
                    }
                }
            }
        };
        let response = written.map_err(|e| match e {
            RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => {
                ProposeError::NotLeader { leader: to.leader_id }
            }
            RaftError::APIError(_) => ProposeError::Unknown,
            RaftError::Fatal(fatal) => ProposeError::Stopped {
                why: fatal.to_string(),
            },
        })?;
        match response.data {
            EntryOutcome::Applied => Ok(response.log_id.index),
            EntryOutcome::Stale(stale) => Err(stale.into()),
        }
    }

    /// Returns the term, the last committed entry, and the last applied entry.
    pub(crate) fn progress(&self) -> (u64, u64, u64) {
        let metrics = self.metrics();
        let applied = self.read().index();
        let committed = metrics.last_applied.map_or(0, |id| id.index);
        (self.role.borrow().term, committed.max(applied), applied)
    }

    /// Returns the newest cluster state that this manager knows.
    pub(crate) fn read(&self) -> Arc<State> {
        self.published.state.load_full()
    }

    /// Returns the end of the leadership before the present one. It is right once this leader has written an entry.
    pub(crate) fn last_leadership(&self) -> Option<manager_core::volumes::replication::LeadershipEnd> {
        self.published.last_leadership()
    }

    /// Returns a watch channel with the role of this manager in the Raft protocol.
    pub(crate) fn role(&self) -> watch::Receiver<RaftRole> {
        self.role.clone()
    }

    /// Returns a watch channel that tells whether the disk of the Raft log has free space. While the disk is full, no
    /// write is acknowledged, and the log tries again.
    pub(crate) fn disk(&self) -> watch::Receiver<DiskState> {
        self.store.disk()
    }

    /// The audit log, which gets the records of the applied entries.
    pub(crate) fn audit(&self) -> &Arc<AuditLog> {
        &self.published.audit
    }

    /// The connections of this manager to other nodes.
    pub(crate) fn connections(&self) -> &NodeConnections {
        &self.connections
    }

    /// The data keys, which encrypt the files of this log.
    pub(crate) fn keys(&self) -> &KeyRing {
        self.store.keys()
    }

    /// Returns the time for the next log entry. It follows the wall clock but not its jumps, see
    /// [`manager_core::clocks::log_time`].
    pub(crate) fn now(&self) -> Timestamp {
        self.published.clock.now()
    }

    /// Writes a snapshot of the present cluster state, and removes all log entries that the snapshot contains. Without
    /// this call, a snapshot is written every [`Cluster::SNAPSHOT_EVERY`] entries, and the last [`Cluster::KEPT_ENTRIES`] entries are
    /// kept. A second call without new entries changes nothing.
    ///
    /// # Errors
    /// [`LogOpenError::Raft`] when the log has stopped, or the snapshot takes longer than [`COMPACT_LIMIT`].
    pub(crate) async fn compact(&self) -> Result<(), LogOpenError> {
        let upto = self.read().index();
        let is_at = |id: &Option<LogId>| id.as_ref().is_some_and(|id| id.index >= upto);
        let wait = self.raft.wait(Some(COMPACT_LIMIT));
        self.raft.trigger().snapshot().await.map_err(raft_error)?;
        let made = wait.metrics(|m| is_at(&m.snapshot), "a snapshot");
        made.await.map_err(raft_error)?;
        self.raft.trigger().purge_log(upto).await.map_err(raft_error)?;
        let cut = wait.metrics(|m| is_at(&m.purged), "a shorter log");
        cut.await.map_err(raft_error).map(drop)
    }

    /// Stops the Raft log after all waiting writes, except writes that wait for space on a full disk.
    pub(crate) async fn close(&self) {
        // Otherwise openraft would wait for writes that wait for a full disk.
        self.store.give_up();
        // An error means that the core of openraft has panicked, and then there is nothing to stop.
        let _ = self.raft.shutdown().await;
        let (store, audit) = (self.store.clone(), self.audit().clone());
        let closed = tokio::task::spawn_blocking(move || {
            audit.flush();
            store.close();
        });
        // This fails only while the runtime shuts down.
        let _ = closed.await;
    }
}

fn raft_error(e: impl std::fmt::Display) -> LogOpenError {
    LogOpenError::Raft { why: e.to_string() }
}

/// The settings of openraft. `is_alone` tells whether this manager is the only voter.
fn config(is_alone: bool) -> Result<Config, LogOpenError> {
    Config {
        cluster_name: "rswarm".into(),
        // This is only the time limit for the answer to a heartbeat, see `contact::send_heartbeats`.
        heartbeat_interval: u64::try_from(SHORT_ANSWER_LIMIT.as_millis()).map_err(raft_error)?,
        enable_heartbeat: false,
        // A silent leader keeps its lease for the longer time, and an election follows after a random time between both.
        // `leader_watch` replaces a leader earlier if it has ended or is cut off.
        election_timeout_min: 800,
        election_timeout_max: 1_300,
        // Time limit in milliseconds for the whole transfer of a snapshot.
        install_snapshot_timeout: 60_000,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(Cluster::SNAPSHOT_EVERY),
        max_in_snapshot_log_to_keep: Cluster::KEPT_ENTRIES,
        replication_lag_threshold: 2 * Cluster::SNAPSHOT_EVERY,
        enable_pre_vote: Some(true),
        // A follower that was put back to a copy of its disk gets the lost entries again. `vote_guard` covers the time until then.
        allow_log_reversion: Some(true),
        // A leader from such a copy would go on in its term, and write other entries under numbers that it has used already. The only
        // voter goes on, because it must start on a full disk too.
        enable_leader_restore: Some(is_alone),
        ..Config::default()
    }
    .validate()
    .map_err(raft_error)
}

/// A manager that does not know the content of its disk must not answer anybody. openraft itself stops only at its next write.
async fn stop_after_failure(raft: Raft<TypeConfig, StateMachine>, mut has_failed: watch::Receiver<bool>) {
    if has_failed.wait_for(|has| *has).await.is_ok() {
        let _ = raft.shutdown().await;
    }
}

fn watch_role(raft: &Raft<TypeConfig, StateMachine>) -> watch::Receiver<RaftRole> {
    let mut metrics = raft.metrics();
    let read = |m: &openraft::RaftMetrics<TypeConfig>| RaftRole {
        leader: m.state == ServerState::Leader && m.running_state.is_ok(),
        term: m.current_term,
        leader_id: m.current_leader,
        stopped: m.running_state.is_err(),
    };
    let (send, receive) = watch::channel(read(&metrics.borrow_watched()));
    tokio::spawn(async move {
        while metrics.changed().await.is_ok() {
            let role = read(&metrics.borrow_watched());
            send.send_if_modified(|old| std::mem::replace(old, role) != role);
        }
        send.send_modify(|role| {
            *role = RaftRole {
                leader: false,
                stopped: true,
                ..*role
            }
        });
    });
    receive
}

#[cfg(test)]
mod crash_tests;
#[cfg(test)]
mod fault_tests;
#[cfg(test)]
mod seal_tests;
#[cfg(test)]
mod stored_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use manager_core::Action;
    use model::ConfigId;
    use model::object::{Config, Meta, Object};
    use model::spec::ConfigSpec;

    fn config(id: u128, data: usize) -> Txn {
        let spec = ConfigSpec {
            name: format!("c{id}"),
            data: vec![1; data],
            ..ConfigSpec::default()
        };
        let config = Config {
            owner: None,
            is_earlier: false,
            id: ConfigId(id),
            meta: Meta::default(),
            spec: Arc::new(spec),
        };
        Txn {
            expect: Vec::new(),
            actions: vec![Action::Put(Object::Config(Arc::new(config)))],
        }
    }

    fn ring(dir: &Path) -> KeyRing {
        match KeyRing::open(dir).unwrap() {
            KeyRingState::Ready(ring) => ring,
            KeyRingState::Locked(ring) => panic!("{ring:?}"),
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_restart_reads_the_snapshot_and_the_entries_behind_it() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::bootstrap(dir.path(), 5, no_connections(), ring(dir.path()), NodeId(1), "")
            .await
            .unwrap();
        let mut subscription = log.subscribe();
        for id in 1..=20 {
            let index = log.propose(config(id, 100)).await.unwrap();
            assert_eq!(log.read().config(ConfigId(id)).unwrap().meta.version, index);
            assert!(matches!(subscription.next().await, Some(LogEvent::Applied(c)) if c.index == index));
        }
        log.raft.trigger().snapshot().await.unwrap();
        log.raft
            .wait(Some(ELECTION_LIMIT))
            .metrics(|m| m.snapshot.is_some(), "a snapshot")
            .await
            .unwrap();
        log.propose(config(21, 100)).await.unwrap();
        let before: Vec<Object> = log.read().objects().collect();
        log.close().await;
        drop(log);
        assert!(dir.path().join("snapshot").exists());

        let log = Log::open(dir.path(), no_connections(), ring(dir.path()))
            .await
            .unwrap();
        assert_eq!(log.read().objects().collect::<Vec<_>>(), before);
        assert_eq!(before.len(), 21);
        log.close().await;
        drop(log);

        // A snapshot that was changed on the disk is refused.
        let path = dir.path().join("snapshot");
        let mut bytes = std::fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        assert!(matches!(
            Log::open(dir.path(), no_connections(), ring(dir.path())).await,
            Err(LogOpenError::Log(LogError::Corrupt { .. }))
        ));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_log_with_few_but_large_entries_is_cut() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::bootstrap(dir.path(), 5, no_connections(), ring(dir.path()), NodeId(1), "");
        let log = log.await.unwrap();
        for _ in 0..12 {
            log.propose(config(1, 3 << 20)).await.unwrap();
        }
        let wait = log.raft.wait(Some(COMPACT_LIMIT * 4));
        wait.metrics(|m| m.purged.is_some(), "a shorter log")
            .await
            .unwrap();
        assert_eq!(log.store.last_beyond(u64::MAX, 16 << 20), None);
        log.close().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stale_or_too_large_transaction_changes_nothing_and_a_lost_log_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::bootstrap(dir.path(), 5, no_connections(), ring(dir.path()), NodeId(1), "")
            .await
            .unwrap();
        log.propose(config(1, 10)).await.unwrap();
        let stale = Txn {
            expect: vec![(model::object::Key::Config(ConfigId(1)), 999)],
            ..config(1, 20)
        };
        assert!(matches!(log.propose(stale).await, Err(ProposeError::Stale(_))));
        assert!(matches!(
            log.propose(config(2, TXN_MAX)).await,
            Err(ProposeError::TooLarge { .. })
        ));
        log.confirm().await.unwrap();
        assert_eq!(log.read().configs().count(), 1);
        log.close().await;
        assert!(matches!(
            log.propose(config(3, 1)).await,
            Err(ProposeError::Stopped { .. })
        ));
        drop(log);
        for number in segment::list(dir.path()).unwrap() {
            std::fs::remove_file(segment::segment_path(dir.path(), number)).unwrap();
        }
        assert!(matches!(
            Log::open(dir.path(), no_connections(), ring(dir.path())).await,
            Err(LogOpenError::Lost { .. })
        ));
    }
}
