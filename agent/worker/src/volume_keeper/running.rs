//! What a step has while it runs: its group, its progress, and the sign to end early.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use agent_core::volume_upkeep::{StepFailure, StepSuccess};
use causes::chain;
use model::Bytes;
use model::volume_duty::WorkProgress;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use volume_copies::{CopyError, CopyProgress};

use super::VolumeKeeper;
use super::group::{GroupView, KeptGroup};
use super::room::DiskRoom;
use crate::volumes::Volumes;

pub(super) type StepResult<T = StepSuccess> = Result<T, StepFailure>;

/// A failure that another attempt will probably meet again.
pub(super) fn lasting(why: impl Into<String>) -> StepFailure {
    StepFailure {
        why: why.into(),
        is_transient: false,
    }
}

/// A failure that is likely to pass.
pub(super) fn passing(why: impl Into<String>) -> StepFailure {
    StepFailure {
        why: why.into(),
        is_transient: true,
    }
}

/// The failure for an error with the files of a copy. Damage counts as lasting, so that it ends a move soon.
pub(super) fn copy_failure(error: CopyError) -> StepFailure {
    let is_transient = matches!(error, CopyError::Link(_) | CopyError::SourceChanged);
    StepFailure {
        why: chain(error),
        is_transient,
    }
}

/// The failure for an error in the proof of a mirror. Damage passes, because the next round mends it from the live files.
pub(super) fn proof_failure(error: CopyError) -> StepFailure {
    StepFailure {
        is_transient: matches!(error, CopyError::Damaged(_)),
        why: chain(error),
    }
}

/// One step in progress.
pub(super) struct RunningStep {
    pub(super) keeper: Arc<VolumeKeeper>,
    pub(super) group: Arc<KeptGroup>,
    /// The duties and folders from which the step was chosen.
    pub(super) view: GroupView,
    pub(super) progress: CopyProgress,
    /// Bytes that are done, and bytes in all, of work that does not count in `progress`.
    counts: [AtomicU64; 2],
    /// The activity for people, and the room on the disk at its beginning if it fills the disk.
    activity: Mutex<Option<(&'static str, Option<DiskRoom>)>>,
    cancelled: CancellationToken,
}

impl RunningStep {
    pub(super) fn new(keeper: Arc<VolumeKeeper>, group: Arc<KeptGroup>, view: GroupView) -> Arc<Self> {
        let (progress, counts, activity, cancelled) = Default::default();
        Arc::new(Self {
            keeper,
            group,
            view,
            progress,
            counts,
            activity,
            cancelled,
        })
    }

    pub(super) fn store(&self) -> &Volumes {
        self.keeper.store()
    }

    /// The roomiest disk of the group. The writers of copies guard the reserve of each disk themselves.
    fn room(&self) -> Option<DiskRoom> {
        let names = self.group.volumes.keys();
        let rooms = names.filter_map(|name| DiskRoom::of(&self.store().folder_of(name)));
        rooms.max_by_key(|room| room.free)
    }

    /// Names the long part of the step that begins now.
    pub(super) fn begin(&self, activity: &'static str) {
        *self.activity.lock() = Some((activity, None));
    }

    /// As [`Self::begin`], for work that needs about `more` bytes on the disk.
    pub(super) fn begin_to_fill(&self, activity: &'static str, more: u64) -> StepResult<()> {
        let room = self.room();
        room.map_or(Ok(()), |room| room.check(more)).map_err(lasting)?;
        *self.activity.lock() = Some((activity, room));
        Ok(())
    }

    /// Why the step must end before the disk is full.
    pub(super) fn lack_of_room(&self) -> Option<String> {
        let before = (*self.activity.lock())?.1?;
        self.room()?.check_since(before).err()
    }

    /// Notes the progress of work on a repository, and returns whether it should go on.
    pub(super) fn count(&self, done: u64, total: u64) -> bool {
        self.counts[0].store(done, Ordering::Relaxed);
        self.counts[1].store(total, Ordering::Relaxed);
        !self.cancelled.is_cancelled()
    }

    pub(super) fn shown_progress(&self) -> Option<WorkProgress> {
        let (activity, _) = (*self.activity.lock())?;
        let counted = self.counts.each_ref().map(|count| count.load(Ordering::Relaxed));
        let [done, total] = if counted == [0, 0] {
            [self.progress.done(), self.progress.total()]
        } else {
            counted
        };
        Some(WorkProgress {
            activity: activity.into(),
            done: Bytes(done),
            total: Bytes(total),
        })
    }

    pub(super) fn cancel(&self) {
        self.progress.cancel();
        self.cancelled.cancel();
    }

    /// Waits for work that may be dropped at any point, unless the step is cancelled.
    pub(super) async fn unless_cancelled<T>(&self, work: impl Future<Output = T>) -> StepResult<T> {
        (self.cancelled.run_until_cancelled(work).await).ok_or_else(|| passing("the step was cancelled"))
    }
}
