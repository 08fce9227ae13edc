//! What the worker of a group of volumes shares with the calls of other nodes: its duties, its last look, and who uses the folders.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use agent_core::volume_upkeep::{GroupMember, LocalVolume, UpkeepMemory, VolumeGroup};
use model::volume_duty::VolumeDuty;
use model::{NodeId, Timestamp};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use volume_copies::{CopyError, CopyProgress, CopySource, FolderScanner, ProofCursor, Replica};

use crate::volumes::Volumes;

/// Everything from which the next step of a group is chosen.
#[derive(Clone)]
pub(super) struct GroupView {
    pub(super) me: NodeId,
    /// In the order of the names.
    pub(super) duties: Arc<[VolumeDuty]>,
    /// One for each duty; empty before the first look.
    pub(super) locals: Vec<LocalVolume>,
    pub(super) memory: UpkeepMemory,
}

impl GroupView {
    pub(super) fn group(&self) -> VolumeGroup<'_> {
        let members = self.duties.iter().zip(&self.locals);
        VolumeGroup {
            me: self.me,
            members: members.map(|(duty, local)| GroupMember { duty, local }).collect(),
            memory: &self.memory,
        }
    }

    /// The duty and the folders of a volume.
    pub(super) fn member(&self, name: &str) -> Result<(&VolumeDuty, &LocalVolume), String> {
        let mut members = self.duties.iter().zip(&self.locals);
        (members.find(|(duty, _)| duty.volume.name == name))
            .ok_or_else(|| format!("volume {name} is not in its group"))
    }
}

/// The part of a group that changes.
pub(super) struct GroupState {
    pub(super) view: GroupView,
    /// Number of calls that read the mirrors.
    pub(super) readers: usize,
    /// Whether a step may have changed the folders since the last look, so that no call may begin to read them.
    pub(super) is_changing: bool,
    /// For each standby: the time of its copy, as its last call has told.
    pub(super) standby_times: BTreeMap<NodeId, Timestamp>,
    /// The end of the last pull of a move to this node.
    pub(super) received_sealed_at: Option<Instant>,
    /// The time of the last backup without mirrors, and whether a writer has come since. All volumes of the backup share it.
    pub(super) next_writer: Option<(Timestamp, Arc<CancellationToken>)>,
}

/// The volumes of one group on this node.
pub(super) struct KeptGroup {
    pub(super) volumes: BTreeMap<String, KeptVolume>,
    pub(super) state: Mutex<GroupState>,
    /// The newest duties; empty: the group has ended.
    pub(super) duties: watch::Sender<Arc<[VolumeDuty]>>,
    /// Changes when the worker has looked again.
    pub(super) looked: watch::Sender<()>,
    /// Changes when a reader of the mirrors has ended.
    pub(super) released: watch::Sender<()>,
}

impl KeptGroup {
    pub(super) fn new(me: NodeId, duties: Arc<[VolumeDuty]>, store: &Arc<Volumes>) -> Self {
        let kept = |duty: &VolumeDuty| KeptVolume {
            name: duty.volume.name.clone(),
            store: store.clone(),
            copy_turn: Mutex::default(),
            scans: Mutex::default(),
            proof: Mutex::default(),
            promotion_proof: Mutex::default(),
        };
        let view = GroupView {
            me,
            duties: duties.clone(),
            locals: Vec::new(),
            memory: UpkeepMemory::default(),
        };
        Self {
            volumes: duties
                .iter()
                .map(|duty| (duty.volume.name.clone(), kept(duty)))
                .collect(),
            state: Mutex::new(GroupState {
                view,
                readers: 0,
                is_changing: true,
                standby_times: BTreeMap::new(),
                received_sealed_at: None,
                next_writer: None,
            }),
            duties: watch::Sender::new(duties),
            looked: watch::Sender::default(),
            released: watch::Sender::default(),
        }
    }

    pub(super) fn volume(&self, name: &str) -> Result<&KeptVolume, String> {
        self.volumes
            .get(name)
            .ok_or_else(|| format!("volume {name} is not in its group"))
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.volumes.keys().cloned().collect()
    }
}

/// Counts as a reader of the mirrors until it is dropped. No round begins meanwhile.
pub(super) struct MirrorReader(Arc<KeptGroup>);

impl MirrorReader {
    pub(super) fn begin(group: &Arc<KeptGroup>, state: &mut GroupState) -> Self {
        state.readers += 1;
        Self(group.clone())
    }
}

impl Drop for MirrorReader {
    fn drop(&mut self) {
        self.0.state.lock().readers -= 1;
        self.0.released.send_replace(());
    }
}

/// What the home remembers of the files of a volume during a handover.
#[derive(Default)]
struct FolderScans {
    /// Knows the hashes of the files, so that the last scan reads only those that have changed.
    scanner: Option<FolderScanner>,
    /// The number of a handover, and the folder as it was sealed for it.
    sealed: Option<(u64, CopySource)>,
}

/// The copy and the scans of one volume. All calls block.
pub(super) struct KeptVolume {
    name: String,
    store: Arc<Volumes>,
    copy_turn: Mutex<()>,
    scans: Mutex<FolderScans>,
    /// The number of the last check of the copy, and how far it is.
    pub(super) proof: Mutex<(u64, ProofCursor)>,
    pub(super) promotion_proof: Mutex<PromotionProof>,
}

/// How far the check of a copy for a promotion is.
#[derive(Debug, Default)]
pub(super) struct PromotionProof {
    /// The time in milliseconds and the cursor at which the pass has paused.
    pub(super) paused: Option<(u64, ProofCursor)>,
    /// Whether a pass has ended since the loss of the home. Pulls hash what they write, so a later round needs no second one.
    pub(super) has_ended: bool,
}

impl KeptVolume {
    /// Opens the copy. Only readers of a mirror can meet here: the worker runs one step at a time.
    pub(super) fn with_copy<T>(
        &self,
        work: impl FnOnce(&mut Replica) -> Result<T, CopyError>,
    ) -> Result<T, CopyError> {
        let _turn = self.copy_turn.lock();
        work(&mut Replica::open(&self.store.copy_folder(&self.name))?)
    }

    fn scanner<'a>(&self, scans: &'a mut FolderScans) -> &'a mut FolderScanner {
        let (store, name) = (&self.store, &self.name);
        let new =
            || FolderScanner::new(&store.path(name), &store.folder_of(name)).beside(&store.copy_folder(name));
        scans.scanner.get_or_insert_with(new)
    }

    /// Scans the folder while tasks write to it.
    pub(super) fn scan_live(&self, progress: &CopyProgress) -> Result<CopySource, CopyError> {
        let mut scans = self.scans.lock();
        self.scanner(&mut scans).scan_live(progress)
    }

    /// The folder as it is sealed for a handover. With `is_fresh`, an earlier scan does not count.
    pub(super) fn scan_sealed(
        &self,
        number: u64,
        is_fresh: bool,
        progress: &CopyProgress,
    ) -> Result<CopySource, CopyError> {
        let mut scans = self.scans.lock();
        if let Some((_, source)) = scans
            .sealed
            .as_ref()
            .filter(|(known, _)| *known == number && !is_fresh)
        {
            return Ok(source.clone());
        }
        let source = self.scanner(&mut scans).scan_sealed(progress)?;
        scans.sealed = Some((number, source.clone()));
        Ok(source)
    }

    /// Frees the memory and the files of the scans, unless one is running.
    pub(super) fn forget_scans(&self) {
        if let Some(mut scans) = self.scans.try_lock() {
            *scans = FolderScans::default();
        }
    }
}

/// Cancels the blocking work with this progress when it is dropped.
#[derive(Default)]
pub(super) struct CancelOnDrop(pub(super) Arc<CopyProgress>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}
