//! Takes the hashes of the blocks that a folder on btrfs shares with its mirror, so that a scan reads only the others.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{Advice, OFlags, fadvise};

use crate::blocks::{BLOCK, Hash, SEGMENT, UNKNOWN, block_hash, block_length, read_padded, segment_length};
use crate::error::Result;
use crate::manifest::{HashFile, ManifestReader, ManifestRecord};
use crate::state::{FILES, ReplicaState, visible_status};
use crate::tree::{self, FileTree};
use crate::walk::FoundFile;

/// Blocks of one read.
const READ_BLOCKS: usize = 16;

/// A whole mirror that may share blocks with the folder of a scan.
pub(crate) struct SharingMirror {
    tree: FileTree,
    records: ManifestReader,
    hashes: Arc<HashFile>,
}

/// The blocks of one file that its namesake in the mirror has too.
pub(crate) struct SharedBlocks {
    record: ManifestRecord,
    hashes: Arc<HashFile>,
    ranges: Vec<Range<u64>>,
}

impl SharingMirror {
    /// The mirror in `folder`, if it is whole and `scanned` is a subvolume beside it. Before the scan, the caller syncs the file system.
    pub(crate) fn open(folder: &Path, scanned: &FileTree) -> Option<Self> {
        let tree = FileTree::open(&folder.join(FILES)).ok();
        let tree = tree.filter(|tree| scanned.is_subvolume_beside(tree))?;
        let state = ReplicaState::read(folder).ok()??;
        let is_whole = visible_status(folder, state.status.clone()).whole.is_some();
        let manifest = state.read_manifest(folder).filter(|_| is_whole)?;
        Some(Self {
            tree,
            records: manifest.read(),
            hashes: manifest.hashes,
        })
    }

    /// `None`: the scan must read the whole file. Files must be asked for in the order of a manifest.
    pub(crate) fn blocks_of(&mut self, found: &FoundFile) -> Result<Option<SharedBlocks>> {
        let path = &found.entry.path;
        let Some(record) = self.records.find(path)? else {
            return Ok(None);
        };
        let Ok(Some((own, _))) = tree::open_file(self.tree.root.as_fd(), path, OFlags::RDONLY) else {
            return Ok(None);
        };
        let ranges = btrfs::shared_ranges(own.as_fd(), found.file.as_fd()).ok();
        // The stamp comes last, so that it also tells of a change during the search.
        let is_as_recorded =
            tree::status(own.as_fd(), b"").is_ok_and(|now| record.note.stamp == Some(tree::stamp(&now)));
        let Some(ranges) = ranges.filter(|ranges| is_as_recorded && !ranges.is_empty()) else {
            return Ok(None);
        };
        // The kernel would read ahead into the blocks that are known.
        let _ = fadvise(&found.file, 0, None, Advice::Random);
        Ok(Some(SharedBlocks {
            record,
            hashes: self.hashes.clone(),
            ranges,
        }))
    }
}

impl SharedBlocks {
    fn covers(&self, start: u64, length: usize) -> bool {
        let position = self.ranges.partition_point(|range| range.end <= start);
        (self.ranges.get(position))
            .is_some_and(|range| range.start <= start && start + length as u64 <= range.end)
    }

    /// Like [`crate::blocks::hash_segment`], but reads only the blocks that are not shared.
    pub(crate) fn hash_segment(&self, file: &File, size: u64, segment: u64) -> io::Result<Vec<Hash>> {
        let (length, own_length) = (
            segment_length(size, segment),
            segment_length(self.record.entry.size, segment),
        );
        let offset = |block: usize| segment * SEGMENT + (block * BLOCK) as u64;
        let mut hashes = self.hashes.load(&self.record, segment).unwrap_or_default();
        hashes.resize(length.div_ceil(BLOCK), UNKNOWN);
        let is_known = |block: usize| {
            let bytes = block_length(length, block);
            hashes[block] != UNKNOWN
                && bytes == block_length(own_length, block)
                && self.covers(offset(block), bytes)
        };
        let unknown = Vec::from_iter((0..hashes.len()).filter(|block| !is_known(*block)));
        let reads = || {
            unknown
                .chunk_by(|a, b| a + 1 == *b)
                .flat_map(|run| run.chunks(READ_BLOCKS))
        };
        let bytes_of = |run: &[usize]| (run.len() * BLOCK).min(length - run[0] * BLOCK);
        // The disk works on all scattered reads at once.
        for run in reads() {
            let _ = fadvise(
                file,
                offset(run[0]),
                (bytes_of(run) as u64).try_into().ok(),
                Advice::WillNeed,
            );
        }
        let mut buffer = Vec::new();
        for run in reads() {
            buffer.resize(bytes_of(run), 0);
            read_padded(file, &mut buffer, offset(run[0]))?;
            for (block, data) in run.iter().zip(buffer.chunks(BLOCK)) {
                hashes[*block] = block_hash(data);
            }
        }
        Ok(hashes)
    }
}
