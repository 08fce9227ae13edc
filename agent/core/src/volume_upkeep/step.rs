//! The steps of the upkeep of volumes, and how they end.

use std::time::Duration;

use model::object::{Moment, Origin, RestoreSource};
use model::volume_duty::WorkResult;
use model::{Bytes, Timestamp};

/// One step for a group of volumes. Steps name volumes by their names. A crash may interrupt each of them at any point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VolumeStep {
    /// Do nothing until the duties or the folders change, a reader of the mirror ends, or this time of the cluster has come.
    Wait(Option<Timestamp>),
    /// Only record the step: a work ends with this result.
    Conclude(WorkResult),
    /// Apply the staged journals of the copies.
    RollForward(Vec<String>),
    /// Delete the staged journals. The copies stay as they are.
    DiscardStaged(Vec<String>),
    /// Rename the folders that tasks used, and leave the trace [`crate::volume_home::Folder::Gone`]. The step fails while a container
    /// has one of them, or if one has another epoch by now.
    Retire {
        /// Each volume, with the epoch of its folder; absent: the folder is stray.
        volumes: Vec<(String, Option<u64>)>,
        /// The new place.
        to: RetiredPlace,
    },
    /// Rename whole copies to diverged copies.
    SetAside {
        /// The volumes.
        volumes: Vec<String>,
        /// The ID of the diverged copies, which no volume of the group has yet.
        id: String,
    },
    /// Delete a copy or a mirror.
    DropCopy(String),
    /// Delete the folder of the restore with this number.
    DropRestoring(String, u64),
    /// Make a copy or a restored folder the folder that tasks use, which is [`super::DataFolder::Missing`]: record the epoch as unfinished,
    /// rename the source, and then do as for [`Self::FinishTake`]. An unfinished record counts only after the rename.
    Take {
        /// The volume.
        volume: String,
        /// The epoch of the new folder.
        epoch: u64,
        /// The source.
        origin: Origin,
    },
    /// Delete the rest of the source of a take, list the volume on the node, and mark the record as finished.
    FinishTake(String),
    /// Seal the folders on disk, each with the moment of its epoch at this time. The step fails while a container has one of them.
    Seal {
        /// The volumes.
        volumes: Vec<String>,
        /// Number of the handover.
        number: u64,
        /// The time of the moments, which also become the last moments of the folders.
        at: Timestamp,
    },
    /// Compute the checksums of sealed folders.
    Checksum(Vec<String>),
    /// Remove the seals.
    Unseal(Vec<String>),
    /// Renew the mirrors with one pause of all writers. [`super::VolumeGroup::moment_time`] gives the time of the moments at that pause.
    Round {
        /// The volumes.
        volumes: Vec<String>,
        /// Longest time of the pause.
        max_pause: Duration,
        /// The number of the last work that began before this round.
        after_work: u64,
    },
    /// Read from the home into the copies. Except in a live pass: check the offer with [`super::VolumeGroup::check_offer`], stage the
    /// journals of all volumes, and only then apply them. If the home has nothing within [`PULL_WAIT`], the step succeeds without a moment.
    Pull(PullRequest),
    /// Compare the copies, which have this time, with their manifests, in parts. A damaged one is not whole afterwards.
    Prove(Vec<String>, Timestamp),
    /// Fetch the images that the node lacks.
    FetchImages {
        /// The images.
        images: Vec<String>,
        /// Number of the handover; 0: the node fetches them as a standby.
        number: u64,
    },
    /// Compare the bytes of the copies with their manifests, unless that was done lately. Damage is no failure: the copy is not whole
    /// afterwards, and the next pull mends it.
    TakeStock {
        /// The volumes that have a copy.
        volumes: Vec<String>,
        /// Number of the move.
        number: u64,
    },
    /// Fill the folder of a restore from its beginning, and mark it as whole. The duty has the secret of a backup.
    Restore {
        /// The volume.
        volume: String,
        /// Number of the handover.
        number: u64,
        /// The contents.
        source: RestoreSource,
    },
    /// Copy the mirrors to snapshots. A snapshot with this ID is from an interrupted attempt, and is replaced.
    SaveSnapshot {
        /// The volumes.
        volumes: Vec<String>,
        /// Number of the order.
        number: u64,
        /// The ID of the snapshots.
        id: String,
    },
    /// Make the mirrors [`super::LentMirror`]s, by renaming them.
    LendMirrors {
        /// The volumes.
        volumes: Vec<String>,
        /// Number of the order.
        number: u64,
    },
    /// Only remember that a backup reads the folders themselves.
    ForgoMirrors(ForgoneMirrors),
    /// Delete the copy, and put the mirror that is lent to the order with this number in its place.
    ReturnMirror(String, u64),
    /// Delete the mirror that is lent to the order with this number.
    DropLentMirror(String, u64),
    /// Back the lent mirror up, with the settings and the secret in the duty. Only [`super::next_backup`] gives this step.
    BackUp {
        /// The volume.
        volume: String,
        /// Number of the order.
        number: u64,
        /// The ID of the backup.
        id: String,
        /// The moment of the files.
        moment: Moment,
        /// Why there is no mirror. The backup then reads the folder itself.
        without_mirror: Option<String>,
    },
    /// Read all data of a backup, with the settings and the secret in the duty. Only [`super::next_backup`] gives this step.
    ReadBack {
        /// The volume.
        volume: String,
        /// Number of the order.
        number: u64,
        /// The ID of the backup, or [`model::object::LATEST`].
        id: String,
    },
    /// Compare the next bytes of a whole copy with its manifest, for a few seconds. Another number begins a new pass. Damage is a success
    /// with a warning, after which the copy is not whole.
    Verify {
        /// The volume.
        volume: String,
        /// Number of the order; 0: the schedule wants the check, and its rate is bounded.
        number: u64,
    },
    /// Delete the snapshots or diverged copies with an ID.
    RemoveSaved {
        /// The volumes that have one.
        volumes: Vec<String>,
        /// Number of the order.
        number: u64,
        /// The ID.
        id: String,
    },
}

/// The name of [`VolumeStep::Round`].
pub(super) const ROUND: &str = "round";

/// Longest time for which a home holds a pull while it has nothing to send.
pub const PULL_WAIT: Duration = Duration::from_secs(20);

/// Where a folder goes when it is not the home any more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RetiredPlace {
    /// It replaces the copy, and is whole at the moment of its seal.
    Copy,
    /// It becomes the snapshot with this ID, at the moment of its seal.
    Snapshot(String),
    /// It becomes the diverged copy with this ID.
    Diverged(String),
}

/// What a node asks the home for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PullRequest {
    /// Each volume, with its epoch in the duty of the receiver. All have the same home.
    pub volumes: Vec<(String, u64)>,
    /// The folders to read.
    pub source: PullSource,
}

/// The folders that a pull reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PullSource {
    /// The mirrors, as soon as they have a moment after this time; absent: any moment.
    Mirror(Option<Timestamp>),
    /// The folders that tasks write to, for the handover with this number. The copies are not whole afterwards.
    Live(u64),
    /// The folders, as soon as they are sealed for the handover with this number. The copies get checksums.
    Sealed(u64),
}

/// What a step has achieved. Most steps have the default.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StepSuccess {
    /// Bytes that were received or stored.
    pub bytes: Bytes,
    /// How long a round paused the tasks.
    pub pause: Duration,
    /// The time of the moments that a pull has brought.
    pub pulled: Option<Timestamp>,
    /// Whether a check has come to the end of its copy.
    pub is_proven: bool,
    /// For people: why a backup has left the old ones in place, or the damage that a check has found.
    pub warning: Option<String>,
    /// The IDs of the older backups that a backup has removed.
    pub removed: Vec<String>,
}

/// Why a step failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepFailure {
    /// The cause and the way out, for people.
    pub why: String,
    /// Whether the cause is likely to pass: the network failed, or the home refused because its duties are behind.
    pub is_transient: bool,
}

/// A backup for which the home could make no mirrors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForgoneMirrors {
    /// Number of the order.
    pub number: u64,
    /// The time that the backup gets.
    pub at: Timestamp,
    /// The error of the last round.
    pub why: String,
}

impl VolumeStep {
    /// The name of the kind of step, for logs.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Wait(_) => "wait",
            Self::Conclude(_) => "conclude",
            Self::RollForward(_) => "roll forward",
            Self::DiscardStaged(_) => "discard staged",
            Self::Retire { .. } => "retire",
            Self::SetAside { .. } => "set aside",
            Self::DropCopy(_) => "drop copy",
            Self::DropRestoring(..) => "drop restoring",
            Self::Take { .. } => "take",
            Self::FinishTake(_) => "finish take",
            Self::Seal { .. } => "seal",
            Self::Checksum(_) => "checksum",
            Self::Unseal(_) => "unseal",
            Self::Round { .. } => ROUND,
            Self::Pull(_) => "pull",
            Self::Prove(..) => "prove",
            Self::FetchImages { .. } => "fetch images",
            Self::TakeStock { .. } => "take stock",
            Self::Restore { .. } => "restore",
            Self::SaveSnapshot { .. } => "save snapshot",
            Self::LendMirrors { .. } => "lend mirrors",
            Self::ForgoMirrors(_) => "forgo mirrors",
            Self::ReturnMirror(..) => "return mirror",
            Self::DropLentMirror(..) => "drop lent mirror",
            Self::BackUp { .. } => "back up",
            Self::ReadBack { .. } => "read back",
            Self::Verify { .. } => "verify",
            Self::RemoveSaved { .. } => "remove saved",
        }
    }
}
