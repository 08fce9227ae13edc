//! Renews the mirrors of live folders: passes while the writers run, and a last one while they are paused.
//!
//! A pass compares each changed file with its mirror, which is quicker than hashing it. It hashes only the blocks that it changes.
//! A subvolume of btrfs needs no pass: the pause only takes its snapshot.

use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use causes::AnyError;

use crate::blocks::{
    BLOCK, CHUNK, Hash, PAGE, SEGMENT, UNKNOWN, ZERO, block_hash, is_zero, read_padded, segment_length,
    segments_with_data,
};
use crate::copy::{measure_folder, suits_snapshot};
use crate::error::{Attempt, CopyError, Result};
use crate::manifest::{FolderManifest, ManifestRecord, ManifestWriter};
use crate::patch::{PatchedFile, Patcher, SpaceGuard};
use crate::progress::{CopyProgress, PauseClock, processors, spread};
use crate::replica::Replica;
use crate::scan::Reread;
use crate::state::{CopyLabel, boot};
use crate::tree::{self, FileTree};
use crate::walk::{FolderUse, FolderWalk, FoundFile, young_from};

/// Maximum number of passes before the pause.
const LIVE_PASSES_MAX: usize = 4;
/// After a pass that wrote more bytes, the mirror is synced. Otherwise the kernel might slow down the writes in the pause.
const DIRTY_MAX: u64 = 64 << 20;
/// A pause reads a file with at most so many bytes of holes and new data to its end. On ZFS, a search for holes waits for a sync.
const UNSEARCHED_MAX: u64 = 64 << 20;

/// Snapshots that wait together share a transaction of the file system.
const SNAPSHOT_THREADS: usize = 8;
/// A sync that is as quick leaves few writes for the snapshot.
const QUICK_SYNC: Duration = Duration::from_millis(100);
/// Longest wait for the cleaner of btrfs. It never finishes a removed subvolume that somebody keeps open.
const CLEANER_WAIT: Duration = Duration::from_secs(5);
/// Interval between two looks whether the cleaner has finished.
const CLEANER_LOOK_EVERY: Duration = Duration::from_millis(20);

/// Pauses the writers of a group of folders.
pub trait Freezer {
    /// Pauses all writers, and then chooses a label for each folder of the group, in its order.
    ///
    /// # Errors
    /// The cause, for people. No writer is paused then.
    fn freeze(&mut self) -> Result<Vec<CopyLabel>, AnyError>;

    /// Lets the writers continue, and returns how long they were paused. It is called once after each successful [`Self::freeze`].
    ///
    /// # Errors
    /// The pause did not hold all the time. The snapshot is discarded.
    fn thaw(&mut self) -> Result<Duration, AnyError>;
}

/// What a renewal has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RenewReport {
    /// How long the writers were paused.
    pub pause: Duration,
    /// Bytes that all passes have written.
    pub changed: u64,
    /// Bytes of the files that were compared during the pause.
    pub compared_in_pause: u64,
}

/// One folder of the group.
struct Renewal<'a> {
    /// Its place in the group.
    position: usize,
    live: FileTree,
    mirror: &'a mut Replica,
    manifest: FolderManifest,
    /// Whether the stamps of live files in the manifest are from this boot.
    has_live_stamps: bool,
}

/// One pass over all folders of the group.
struct MirrorPass<'a> {
    pause: Option<PauseClock>,
    space: SpaceGuard,
    compared: u64,
    progress: &'a CopyProgress,
}

/// The renewal of the mirrors of a group, which has chosen for each of them between a snapshot and a copy of the changes.
pub struct GroupRenewal<'a> {
    renewals: Vec<Renewal<'a>>,
    snapshots: Vec<Renewal<'a>>,
}

impl<'a> GroupRenewal<'a> {
    /// Looks at each live folder and its mirror.
    ///
    /// # Errors
    /// [`CopyError::Io`], as for a missing live folder; [`CopyError::MountPoint`]; [`CopyError::Cancelled`]. Whole mirrors stay whole.
    pub fn prepare(group: &'a mut [(&Path, &mut Replica)], progress: &CopyProgress) -> Result<Self> {
        let (mut renewals, mut snapshots) = (Vec::new(), Vec::new());
        for (position, (live, mirror)) in group.iter_mut().enumerate() {
            let live = FileTree::open(live)?;
            mirror.drop_snapshot()?;
            mirror.finish_applying(progress)?;
            let manifest = mirror.survey(Reread::Nothing, progress)?;
            let way = if suits_snapshot(&live, &mirror.folder, progress)? {
                &mut snapshots
            } else {
                &mut renewals
            };
            way.push(Renewal {
                position,
                has_live_stamps: mirror.state.has_live_stamps(),
                live,
                mirror,
                manifest,
            });
        }
        Ok(Self { renewals, snapshots })
    }

    /// About the bytes that the mirrors without a first moment still need. `None` if all mirrors are snapshots: the renewal then
    /// frees the blocks of the last ones, so it should run on a full disk too.
    ///
    /// # Errors
    /// Those of [`measure_folder`].
    pub fn space_needed(&self, progress: &CopyProgress) -> Result<Option<u64>> {
        let mut needed = 0;
        for Renewal { live, mirror, .. } in &self.renewals {
            if mirror.status().last_whole.is_none() {
                let has = measure_folder(&mirror.files(), progress)?.used;
                needed += measure_folder(&live.path, progress)?.used.saturating_sub(has);
            }
        }
        Ok((!self.renewals.is_empty()).then_some(needed))
    }

    /// Waits a few seconds at most until btrfs has freed all removed subvolumes, because that work would prolong the pause.
    pub fn wait_for_cleaner(&self, may_wait: impl Fn() -> bool) {
        let began = Instant::now();
        for Renewal { live, .. } in &self.snapshots {
            let disk = live.root.as_fd();
            // The renewal is right without this wait, and reports a failing disk itself.
            let must_wait = || {
                began.elapsed() < CLEANER_WAIT && may_wait() && btrfs::needs_cleaning(disk).unwrap_or(false)
            };
            if must_wait() && btrfs::start_cleaner(disk).is_ok() {
                while must_wait() {
                    std::thread::sleep(CLEANER_LOOK_EVERY);
                }
            }
        }
    }

    /// Gives each mirror the contents that its live folder has during one pause of the writers, and syncs it.
    ///
    /// # Errors
    /// [`CopyError::PauseTooLong`], [`CopyError::Freeze`], [`CopyError::UnknownWriter`], [`CopyError::DiskFull`], [`CopyError::Cancelled`];
    /// [`CopyError::Io`] if a live file cannot be read. The writers run again, and the mirrors may not be whole.
    pub fn run(
        self,
        freezer: &mut dyn Freezer,
        max_pause: Duration,
        progress: &CopyProgress,
    ) -> Result<RenewReport> {
        let Self {
            mut renewals,
            snapshots,
        } = self;
        for renewal in &mut renewals {
            renewal.mirror.begin_patching(false)?;
            renewal.mirror.remove_journal()?;
        }
        let changed = run_live_passes(&mut renewals, max_pause, progress)?;
        flush(&snapshots, max_pause, progress)?;
        let young_from = young_from();
        let paused = run_paused_pass(&mut renewals, &snapshots, freezer, max_pause, progress);
        let label_at = |position: usize| paused.as_ref().ok().map(|(labels, _)| labels[position]);
        let mut ended = Ok(());
        for renewal in renewals {
            let label = label_at(renewal.position);
            ended = ended.and(renewal.end_passes(label, progress));
        }
        for Renewal {
            position,
            live,
            mirror,
            manifest,
            ..
        } in snapshots
        {
            let adopted = label_at(position).map_or(Ok(()), |label| {
                mirror.adopt_snapshot(&manifest, label, young_from, progress)
            });
            ended = ended.and(adopted).and(mirror.drop_snapshot());
            // Now the next pause is farthest away. After an error, the cleaner starts by itself.
            let _ = btrfs::start_cleaner(live.root.as_fd());
        }
        let (_, report) = paused?;
        ended.map(|()| RenewReport {
            changed: changed + report.changed,
            ..report
        })
    }
}

impl Renewal<'_> {
    /// Syncs the mirror. Without a label the pause has failed, and the manifest still saves the next renewal the work of the live passes.
    fn end_passes(self, label: Option<CopyLabel>, progress: &CopyProgress) -> Result<()> {
        let Self { mirror, manifest, .. } = self;
        let entries = manifest.entries.clone();
        // This reaches the disk with the manifest whose stamps it is about.
        let before = mirror.state.renewed_in.replace(boot().to_owned());
        let ended = mirror.end_patching(manifest, label.map(|label| (label, &entries)), progress);
        if ended.is_err() {
            mirror.state.renewed_in = before;
        }
        ended
    }
}

/// Repeats passes until one is short, or not much shorter than the last. Returns the bytes written.
fn run_live_passes(
    renewals: &mut [Renewal<'_>],
    max_pause: Duration,
    progress: &CopyProgress,
) -> Result<u64> {
    let (mut changed, mut last) = (0, Duration::MAX);
    for _ in 0..LIVE_PASSES_MAX {
        let began = Instant::now();
        let written = MirrorPass::run(renewals, None, progress)?.0;
        changed += written;
        if written > DIRTY_MAX {
            for Renewal { mirror, .. } in renewals.iter_mut() {
                mirror.unsynced.sync(&mirror.tree()?)?;
            }
        }
        crash::point("volume.renew.after_pass");
        let time = began.elapsed();
        if time < max_pause / 4 || time > last / 2 {
            break;
        }
        last = time;
    }
    Ok(changed)
}

/// Syncs the file systems until that is quick, because a snapshot waits for all writes that are left.
fn flush(snapshots: &[Renewal<'_>], max_pause: Duration, progress: &CopyProgress) -> Result<()> {
    for _ in 0..LIVE_PASSES_MAX {
        let began = Instant::now();
        for Renewal { live, .. } in snapshots {
            rustix::fs::syncfs(&live.root).at("sync", &live.path, b"")?;
            progress.check()?;
        }
        if began.elapsed() < QUICK_SYNC.min(max_pause / 4) {
            break;
        }
    }
    Ok(())
}

fn run_paused_pass(
    renewals: &mut [Renewal<'_>],
    snapshots: &[Renewal<'_>],
    freezer: &mut dyn Freezer,
    limit: Duration,
    progress: &CopyProgress,
) -> Result<(Vec<CopyLabel>, RenewReport)> {
    let clock = PauseClock {
        began: Instant::now(),
        limit,
    };
    let not_paused = |error: AnyError| CopyError::Freeze(causes::chain(&*error));
    let labels = freezer.freeze().map_err(not_paused)?;
    crash::point("volume.renew.frozen");
    let taken = spread(snapshots, SNAPSHOT_THREADS, |own| {
        own.mirror.take_snapshot(&own.live)
    });
    let passed = taken.and_then(|_| MirrorPass::run(renewals, Some(clock), progress));
    // The writers may have thawed by themselves after the limit, which explains every other error.
    let in_time = clock.check();
    crash::point("volume.renew.before_thaw");
    let thawed = freezer.thaw();
    crash::point("volume.renew.after_thaw");
    in_time?;
    let pause = thawed.map_err(not_paused)?;
    let (changed, compared_in_pause) = passed?;
    assert_eq!(
        labels.len(),
        renewals.len() + snapshots.len(),
        "the freezer gives each folder a label"
    );
    Ok((
        labels,
        RenewReport {
            pause,
            changed,
            compared_in_pause,
        },
    ))
}

impl<'a> MirrorPass<'a> {
    /// Returns the bytes that were written, and those that were compared.
    fn run(
        renewals: &mut [Renewal<'_>],
        pause: Option<PauseClock>,
        progress: &'a CopyProgress,
    ) -> Result<(u64, u64)> {
        let mut pass = Self {
            pause,
            space: SpaceGuard::default(),
            compared: 0,
            progress,
        };
        progress.begin_step(renewals.iter().map(|renewal| renewal.manifest.totals.used).sum());
        for renewal in renewals {
            renewal.manifest = pass.mirror_folder(renewal)?;
            renewal.has_live_stamps = true;
        }
        Ok((pass.space.written.load(Ordering::Relaxed), pass.compared))
    }

    fn check(&self) -> Result<()> {
        self.progress.check()?;
        self.pause.map_or(Ok(()), PauseClock::check)
    }

    fn mirror_folder(&mut self, renewal: &mut Renewal<'_>) -> Result<FolderManifest> {
        let Renewal {
            live,
            mirror,
            manifest,
            has_live_stamps,
            ..
        } = renewal;
        let usage = if self.pause.is_some() {
            FolderUse::Paused
        } else {
            FolderUse::Live
        };
        let tree = mirror.tree()?;
        let mut walk = FolderWalk::new(live, Some(&mirror.folder), usage)?;
        let mut patcher = Patcher::new(&tree, manifest, &mut mirror.unsynced);
        let mut writer = ManifestWriter::new(manifest.hashes.clone())?;
        while let Some(found) = walk.next()? {
            self.check()?;
            let old = patcher.advance(&found.entry.path)?;
            if !found.entry.is_file() {
                patcher.put(&found.entry, old.as_ref().map(|old| &old.entry))?;
                writer.push(&ManifestRecord::new(found.entry, []))?;
                continue;
            }
            let old = old.filter(|old| old.entry.is_file());
            let stamp = Some(tree::stamp(&found.status));
            if let Some(same) = old
                .as_ref()
                .filter(|old| *has_live_stamps && old.note.live_stamp == stamp)
            {
                self.progress.advance(same.entry.data_bytes());
                writer.push(same)?;
            } else if let Some(file) = walk.open(&found)? {
                let patched = patcher.open_file(&file.entry, old.as_ref())?;
                let mut record =
                    self.mirror_file((live, &file), (&tree, &patched), old.as_ref(), manifest)?;
                record.note.live_stamp = walk.close(&file)?;
                record.note.stamp = patcher.close_file(&patched, &record.entry)?;
                writer.push(&record)?;
            } else {
                patcher.remove(&found.entry.path)?;
            }
        }
        patcher.finish()?;
        writer.finish()
    }

    fn mirror_file(
        &mut self,
        (live, from): (&FileTree, &FoundFile),
        (mirror, to): (&FileTree, &PatchedFile),
        old: Option<&ManifestRecord>,
        manifest: &FolderManifest,
    ) -> Result<ManifestRecord> {
        let (size, path) = (from.entry.size, &from.entry.path);
        let unknown = size.saturating_sub(old.map_or(0, |old| old.entry.data_bytes()));
        let mut segments: Vec<u64> = if self.pause.is_some() && unknown <= UNSEARCHED_MAX {
            (0..size.div_ceil(SEGMENT)).collect()
        } else {
            segments_with_data(&from.file, size).at("read", &live.path, path)?
        };
        if let Some(old) = old {
            segments = old.entry.segments_and(segments);
        }
        segments.retain(|segment| segment_length(size, *segment) > 0);
        // While the writers run, they need the other processors.
        let threads = if self.pause.is_some() { processors() } else { 1 };
        let stored = spread(&segments, threads, |&segment| {
            self.check()?;
            let length = segment_length(size, segment);
            let mut hashes = manifest.hashes.resized(old, segment, size);
            let (mut new, mut present) = (vec![0; length.min(CHUNK)], vec![0; length.min(CHUNK)]);
            for (start, hashes) in (0..length).step_by(CHUNK).zip(hashes.chunks_mut(CHUNK / BLOCK)) {
                let (offset, new) = (
                    segment * SEGMENT + start as u64,
                    &mut new[..CHUNK.min(length - start)],
                );
                read_padded(&from.file, new, offset).at("read", &live.path, path)?;
                let written = self.mirror_chunk(to, offset, new, &mut present[..new.len()], hashes);
                written.at("write", &mirror.path, path)?;
            }
            self.progress.advance(length as u64);
            manifest.hashes.store(segment, &hashes, old)
        })?;
        self.compared += segments
            .iter()
            .map(|segment| segment_length(size, *segment) as u64)
            .sum::<u64>();
        Ok(ManifestRecord::new(from.entry.clone(), stored))
    }

    /// Writes the pages of `new` that differ from the mirror, and updates the hashes of their blocks.
    fn mirror_chunk(
        &self,
        to: &PatchedFile,
        offset: u64,
        new: &[u8],
        present: &mut [u8],
        hashes: &mut [Hash],
    ) -> io::Result<()> {
        if is_zero(hashes.as_flattened()) {
            for (hash, block) in hashes.iter_mut().zip(new.chunks(BLOCK)) {
                *hash = block_hash(block);
            }
            return if is_zero(hashes.as_flattened()) {
                Ok(())
            } else {
                to.write(offset, new, true, &self.space)
            };
        }
        if read_padded(&to.file, present, offset).is_err() {
            hashes.fill(UNKNOWN);
        }
        // For each page to write: whether its block has only zeros yet.
        let mut writes = [None::<bool>; CHUNK / PAGE];
        let blocks = new.chunks(BLOCK).zip(present.chunks(BLOCK));
        for ((hash, writes), (new, present)) in
            hashes.iter_mut().zip(writes.chunks_mut(BLOCK / PAGE)).zip(blocks)
        {
            let was_zero = *hash == ZERO && is_zero(present);
            for (write, (new, present)) in writes.iter_mut().zip(new.chunks(PAGE).zip(present.chunks(PAGE))) {
                *write = (*hash == UNKNOWN || new != present).then_some(was_zero);
            }
            if writes.iter().any(Option::is_some) {
                *hash = block_hash(new);
            }
        }
        let mut start = 0;
        for run in writes.chunk_by(|a, b| a == b) {
            let end = new.len().min(start + run.len() * PAGE);
            if let Some(was_zero) = run[0] {
                to.write(offset + start as u64, &new[start..end], was_zero, &self.space)?;
            }
            start = end;
        }
        Ok(())
    }
}
