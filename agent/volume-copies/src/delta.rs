//! Finds the segments that a copy lacks, checks the blocks that arrive for them, and writes them.

use std::io;
use std::sync::Arc;

use crate::blocks::{BLOCK, Hash, SEGMENT, ZERO, block_hash, block_length, segment_hash, segment_length};
use crate::entry::{Entry, diff};
use crate::error::{Attempt, Result, invalid};
use crate::manifest::{
    FolderManifest, HashFile, ManifestReader, ManifestRecord, ManifestWriter, RecordFile, RecordReader,
};
use crate::patch::{PatchedFile, Patcher, SpaceGuard};
use crate::progress::CopyProgress;
use crate::wire::SegmentDelta;

/// A segment that differs.
#[derive(Clone)]
pub(crate) struct NeededSegment {
    /// The position of its file in the wanted manifest.
    pub entry: u64,
    pub path: Vec<u8>,
    pub segment: u64,
    pub length: usize,
    /// The hashes of the blocks that the copy has.
    pub present: Vec<Hash>,
    /// Absent: the source is live, so any data is right.
    pub wanted: Option<Hash>,
}

/// The checked blocks for a segment.
pub(crate) struct SegmentPatch {
    pub need: NeededSegment,
    pub delta: SegmentDelta,
    /// The hashes of all blocks afterwards.
    hashes: Vec<Hash>,
}

impl NeededSegment {
    pub(crate) fn accept(self, delta: SegmentDelta) -> Result<SegmentPatch> {
        let is_in_order = |blocks: &[u32]| {
            blocks.is_sorted_by(|a, b| a < b)
                && blocks
                    .last()
                    .is_none_or(|last| (*last as usize) < self.present.len())
        };
        let lengths = delta
            .blocks
            .iter()
            .map(|block| block_length(self.length, *block as usize));
        if !is_in_order(&delta.blocks)
            || !is_in_order(&delta.zero_blocks)
            || lengths.sum::<usize>() != delta.data.len()
        {
            return invalid("other blocks than it announced");
        }
        let mut hashes = self.present.clone();
        for block in &delta.zero_blocks {
            hashes[*block as usize] = ZERO;
        }
        for (block, data) in delta.blocks.iter().zip(delta.data.chunks(BLOCK)) {
            if delta.zero_blocks.binary_search(block).is_ok() {
                return invalid("a block twice");
            }
            hashes[*block as usize] = block_hash(data);
        }
        if self.wanted.is_some_and(|wanted| wanted != segment_hash(&hashes)) {
            return invalid("data with a wrong hash");
        }
        Ok(SegmentPatch {
            need: self,
            delta,
            hashes,
        })
    }
}

impl SegmentPatch {
    fn write(&self, file: &PatchedFile, space: &SpaceGuard) -> io::Result<()> {
        let offset = |block: u32| self.need.segment * SEGMENT + u64::from(block) * BLOCK as u64;
        let was_zero = |block: u32| self.need.present[block as usize] == ZERO;
        let mut data = self.delta.data.as_slice();
        for run in self
            .delta
            .blocks
            .chunk_by(|a, b| a + 1 == *b && was_zero(*a) == was_zero(*b))
        {
            let (first, rest) = data.split_at(data.len().min(run.len() * BLOCK));
            file.write(offset(run[0]), first, was_zero(run[0]), space)?;
            data = rest;
        }
        for run in self.delta.zero_blocks.chunk_by(|a, b| a + 1 == *b) {
            file.punch(
                offset(run[0]),
                (run.len() * BLOCK).min(self.need.length - run[0] as usize * BLOCK),
            )?;
        }
        Ok(())
    }
}

/// Lists the segments that differ between two manifests, in the order in which [`patch_folder`] needs them.
pub(crate) struct NeededSegments {
    have: ManifestReader,
    hashes: Arc<HashFile>,
    want: RecordReader,
    is_exact: bool,
    entries_read: u64,
    old: Option<ManifestRecord>,
    entry: Entry,
    segments: std::vec::IntoIter<u64>,
}

impl NeededSegments {
    pub(crate) fn new(have: &FolderManifest, want: &RecordFile, is_exact: bool) -> Self {
        Self {
            have: have.read(),
            hashes: have.hashes.clone(),
            want: want.read_from(0),
            is_exact,
            entries_read: 0,
            old: None,
            entry: Entry::default(),
            segments: Vec::new().into_iter(),
        }
    }

    pub(crate) fn next(&mut self) -> Result<Option<NeededSegment>> {
        loop {
            if let Some(segment) = self.segments.next() {
                return Ok(Some(NeededSegment {
                    entry: self.entries_read - 1,
                    path: self.entry.path.clone(),
                    segment,
                    length: segment_length(self.entry.size, segment),
                    present: self.hashes.resized(self.old.as_ref(), segment, self.entry.size),
                    wanted: self.is_exact.then(|| self.entry.hash_of(segment)),
                }));
            }
            let Some(entry) = self.want.next::<Entry>()? else {
                return Ok(None);
            };
            self.entries_read += 1;
            self.old = self.have.find(&entry.path)?.filter(|old| old.entry.is_file());
            self.segments = diff(self.old.as_ref().map(|old| &old.entry), &entry).into_iter();
            self.entry = entry;
        }
    }
}

/// Gives a folder the entries `want`, and returns its manifest. `next_patch` supplies each of the [`NeededSegments`].
pub(crate) fn patch_folder(
    mut patcher: Patcher<'_>,
    hashes: &Arc<HashFile>,
    want: &RecordFile,
    next_patch: &mut dyn FnMut() -> Result<Option<SegmentPatch>>,
    progress: &CopyProgress,
) -> Result<FolderManifest> {
    let (mut want, mut writer) = (want.read_from(0), ManifestWriter::new(hashes.clone())?);
    let space = SpaceGuard::default();
    while let Some(entry) = want.next::<Entry>()? {
        progress.check()?;
        let old = patcher.advance(&entry.path)?;
        if !entry.is_file() {
            patcher.put(&entry, old.as_ref().map(|old| &old.entry))?;
            writer.push(&ManifestRecord::new(entry, []))?;
            continue;
        }
        let old = old.filter(|old| old.entry.is_file());
        if let Some(same) = old.as_ref().filter(|old| old.entry == entry) {
            progress.advance(entry.data_bytes());
            writer.push(same)?;
            continue;
        }
        let file = patcher.open_file(&entry, old.as_ref())?;
        let changed = diff(old.as_ref().map(|old| &old.entry), &entry);
        let (mut segments, mut new_bytes) = (Vec::new(), 0);
        for number in entry.segments_and(changed.iter().copied()) {
            progress.check()?;
            if changed.binary_search(&number).is_ok() {
                let patch = next_patch()?.expect("both sides have computed the same difference");
                new_bytes += patch.delta.data.len();
                patch
                    .write(&file, &space)
                    .and_then(|()| patcher.sync_early(&file, &mut new_bytes))
                    .at("write", &patcher.tree.path, &entry.path)?;
                segments.push(hashes.store(number, &patch.hashes, None)?);
                crash::point("volume.patch.after_segment");
            } else {
                segments.extend(old.as_ref().and_then(|old| old.segment(number)));
            }
            progress.advance(segment_length(entry.size, number) as u64);
        }
        let mut record = ManifestRecord::new(entry, segments);
        record.note.stamp = patcher.close_file(&file, &record.entry)?;
        writer.push(&record)?;
    }
    patcher.finish()?;
    writer.finish()
}
