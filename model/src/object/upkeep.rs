//! What the managers remember about the copies of a volume, and about work on it: moves, restores, snapshots and backups.

use std::fmt;
use std::time::Duration;

use crate::spec::{BackupSpec, Protection};
use crate::{Bytes, NodeId, ServiceId, Timestamp};

/// Maximum length of [`Upkeep::ancestry`]. A copy from before so many epochs is set aside, and made again.
pub const ANCESTRY_MAX: usize = 16;
/// Maximum length of [`Upkeep::orders`].
pub const ORDERS_MAX: usize = 8;
/// Maximum length of [`Upkeep::outcomes`].
pub const OUTCOMES_MAX: usize = 12;
/// Maximum length of [`WorkOutcome::removed`]. Only a change of `backup.keep` removes more than a few backups at once.
pub const REMOVED_MAX: usize = 50;
/// The ID that means the newest backup.
pub const LATEST: &str = "latest";
/// Time for which a node keeps a copy that the volume does not need any more.
pub const LEFTOVER_TIME: Duration = Duration::from_secs(24 * 3600);
/// Longest time in which a host that shuts down sends the standbys a last round, after the users of a volume have stopped.
pub const LAST_ROUND_LIMIT: Duration = Duration::from_secs(30);

/// One state of the contents of a volume. Within an epoch, a later moment has all writes of an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Moment {
    /// The epoch of the home that had these contents.
    pub epoch: u64,
    /// Time of the cluster. A home gives each moment a later time than the last one. Volumes that were paused together have the same.
    pub at: Timestamp,
}

impl fmt::Display for Moment {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} of epoch {}", self.at.rfc3339(), self.epoch)
    }
}

/// The copies of a volume and the work on it. The default has none of them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Upkeep {
    /// The settings in effect. All volumes of a group have the same `standby` and `max_pause`.
    pub protection: Protection,
    /// Whether the settings come from the mounts of services, and not from `volume update`.
    pub is_set_by_services: bool,
    /// Volumes with a common task are a group: they move together, and have the same moments. This is the name of the first of them;
    /// empty: the volume is alone.
    pub group: String,
    /// The nodes that keep a copy up to date.
    pub standbys: Vec<NodeId>,
    /// Former homes, former standbys and targets of failed moves, which may still have a folder or a copy.
    pub leftovers: Vec<Leftover>,
    /// For earlier epochs, oldest first: the last moment whose writes the present contents descend from.
    pub ancestry: Vec<Moment>,
    /// The contents that the home takes, while its role is [`super::VolumeRole::Take`].
    pub origin: Option<Origin>,
    /// The move or restore in progress.
    pub handover: Option<Handover>,
    /// Set from the stop of the tasks for a move, until they run on the target or the volume has gone back.
    pub way_back: Option<WayBack>,
    /// Work that nodes have not finished yet, oldest first.
    pub orders: Vec<VolumeOrder>,
    /// How the last moves, restores, promotions and orders ended, oldest first.
    pub outcomes: Vec<WorkOutcome>,
    /// The number of the last work that began. Numbers grow, and are the same for all volumes of a group.
    pub last_work: u64,
    /// When the next backup is due; absent: the volume has no schedule.
    pub next_backup: Option<Timestamp>,
    /// The time of the contents in the last backup that succeeded.
    pub last_backup: Option<Timestamp>,
    /// When the newest backup is read back next; absent: the volume has no schedule for that.
    pub next_read_back: Option<Timestamp>,
    /// When the newest backup was last read back without a fault.
    pub last_read_back: Option<Timestamp>,
    /// Why the last attempt to read the newest backup back has failed; empty: it has not.
    pub read_back_error: String,
    /// Whether a backup has ever succeeded, also with earlier settings.
    pub had_backup: bool,
    /// The last settings for a place with backups that the volume has left. They count again when it returns there.
    pub former_backup: Option<BackupSpec>,
    /// The repository with that backup, if it has filled a volume that had no settings for backups yet; otherwise empty.
    pub restored_from: String,
    /// Whether the volume has fewer standbys than it should, or one that lacks more than `max_loss`.
    pub is_late: bool,
    /// Only in the record of a removed volume: the nodes that have not confirmed the deletion of their files.
    pub deleting: Vec<NodeId>,
    /// Only in such a record: the home, if it has used or adopted its folder. On other nodes, a folder without an epoch only has the same name.
    pub last_home: Option<NodeId>,
}

impl Upkeep {
    /// Whether the volume has made a backup at the place in its settings, so that a missing repository is an error.
    pub fn has_repository(&self) -> bool {
        let both = self.protection.backup.as_ref().zip(self.former_backup.as_ref());
        self.last_backup.is_some() || both.is_some_and(|(own, former)| own.to == former.to)
    }

    /// The number for the next work. It is at least the time in milliseconds, so that it does not repeat after `swarm restore`.
    pub fn next_work(&self, now: Timestamp) -> u64 {
        now.0.max(self.last_work + 1)
    }

    /// Adds an outcome, and forgets the oldest ones beyond [`OUTCOMES_MAX`].
    pub fn record(&mut self, outcome: WorkOutcome) {
        self.outcomes.push(outcome);
        self.outcomes
            .drain(..self.outcomes.len().saturating_sub(OUTCOMES_MAX));
    }

    /// Ends the part of a node as a standby or a leftover.
    pub fn forget_copy(&mut self, node: NodeId) {
        self.standbys.retain(|standby| *standby != node);
        self.leftovers.retain(|left| left.node != node);
    }

    /// Makes a node a leftover, whatever its part was before.
    pub fn leave_copy(&mut self, node: NodeId, now: Timestamp) {
        self.forget_copy(node);
        self.leftovers.push(Leftover {
            node,
            until: now + LEFTOVER_TIME,
            is_expired: false,
        });
    }

    /// The nodes besides the home that have a part in the upkeep. A node may come more than once.
    pub fn other_nodes(&self) -> impl Iterator<Item = NodeId> {
        (self.standbys.iter().copied())
            .chain(self.leftovers.iter().map(|left| left.node))
            .chain(self.handover.iter().map(|handover| handover.target))
            .chain(self.orders.iter().filter_map(|order| order.node))
    }
}

/// A node that may have files of a volume which nobody keeps up to date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leftover {
    /// The node.
    pub node: NodeId,
    /// When its copy is not needed any more.
    pub until: Timestamp,
    /// Whether the node should delete its copy now. It never deletes writes that the home lacks.
    pub is_expired: bool,
}

/// The contents with which an epoch begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The copy on the new home, which has this moment or a later one of the same epoch.
    Copy(Moment),
    /// The folder that the restore with this number has filled.
    Restored(u64),
}

/// A change of the home or of the contents. Until one entry raises the epoch and ends it, the old home is in charge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Handover {
    /// Number of the work.
    pub number: u64,
    /// [`WorkKind::Move`], [`WorkKind::Drain`] or [`WorkKind::Restore`].
    pub kind: WorkKind,
    /// The next home. For a restore it may be the present one.
    pub target: NodeId,
    /// How far the handover is.
    pub phase: HandoverPhase,
    /// What a restore reads.
    pub restore: Option<RestoreSource>,
    /// When the handover began.
    pub began_at: Timestamp,
    /// When the managers told the tasks to stop.
    pub stopped_at: Option<Timestamp>,
}

/// The services that a move has stopped, and the node to which their volumes return if they do not start on the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WayBack {
    /// Number of the move.
    pub number: u64,
    /// The home before the move.
    pub node: NodeId,
    /// The services that ran there.
    pub services: Vec<ServiceId>,
}

/// The steps of a handover, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HandoverPhase {
    /// The target gets the files while the tasks run.
    Copying,
    /// The tasks stop, and no new one starts.
    Stopping,
    /// The home seals its folder, and the target gets the last changes.
    Finishing,
}

/// A snapshot, a diverged copy or a backup.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RestoreSource {
    /// Name of the volume whose contents these were.
    pub volume: String,
    /// The ID by which the node opens the contents. For a backup it is restic's, because several can have one ID in the history.
    pub id: String,
    /// The ID of a backup in `volume history`. Empty for other contents.
    pub listed_id: String,
    /// The place of the backup; absent: the contents are on the disk of the target.
    pub backup: Option<BackupSpec>,
}

impl RestoreSource {
    /// The ID for messages and results.
    pub fn shown_id(&self) -> &str {
        if self.listed_id.is_empty() {
            &self.id
        } else {
            &self.listed_id
        }
    }
}

/// The kinds of work on a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkKind {
    /// A move that a user asked for.
    Move,
    /// A move away from a drained node.
    Drain,
    /// A restore.
    Restore,
    /// A user made a copy the home.
    Promotion,
    /// The managers made a standby the home.
    Failover,
    /// A snapshot on the home.
    Snapshot,
    /// A backup.
    Backup,
    /// The removal of a snapshot or a diverged copy.
    Removal,
    /// Each standby compares all bytes of its copy with the manifest.
    Verification,
    /// The home reads all data of a backup, and stores none.
    ReadBack,
}

impl WorkKind {
    /// Whether an order of this kind needs the repository of the volume, and its secret.
    pub fn uses_repository(self) -> bool {
        matches!(self, Self::Backup | Self::ReadBack)
    }
}

/// Work that one node does while the tasks run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeOrder {
    /// Number of the work.
    pub number: u64,
    /// [`WorkKind::Snapshot`], [`WorkKind::Backup`], [`WorkKind::Removal`], [`WorkKind::Verification`] or [`WorkKind::ReadBack`].
    pub kind: WorkKind,
    /// The ID in `volume history` that the work makes, reads or removes.
    pub id: String,
    /// The node that does the work; absent: the home, or for a verification the standbys.
    pub node: Option<NodeId>,
    /// For a backup: whether it removes no older one, because a user has ordered it beside a schedule.
    pub keeps_all: bool,
}

/// How a work ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkOutcome {
    /// Number of the work.
    pub number: u64,
    /// Kind of the work.
    pub kind: WorkKind,
    /// When it ended.
    pub at: Timestamp,
    /// Why it failed; empty: it succeeded.
    pub error: String,
    /// The ID in `volume history` that it made, read or removed; empty: none.
    pub id: String,
    /// The node that did the work, or that was to become the home.
    pub node: Option<NodeId>,
    /// Bytes that were sent or stored.
    pub bytes: Bytes,
    /// How long the tasks were paused or stopped. For a promotion: the time of writes that the new home lacks.
    pub time: Duration,
    /// For a backup: the IDs of the older ones that `backup.keep` has removed, at most [`REMOVED_MAX`].
    pub removed: Vec<String>,
    /// For a promotion: whether the operator has waived the proof of the copy.
    pub is_unverified: bool,
}
