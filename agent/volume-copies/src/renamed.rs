//! Finds the data of a new file in the files whose names the source has dropped, so that a rename sends nothing.
//!
//! PostgreSQL renames its used WAL files at each checkpoint, and so at each stop.

use std::collections::HashMap;
use std::sync::Arc;

use crate::blocks::{BLOCK, Hash, SEGMENT, ZERO, is_zero, read_padded, segment_length};
use crate::delta::{NeededSegment, SegmentPatch};
use crate::entry::{Entry, order};
use crate::error::Result;
use crate::manifest::RecordFile;
use crate::tree::FileTree;
use crate::wire::{PAYLOAD_MAX, SegmentDelta};

/// Maximum number of segments that a pull remembers. They have 64 GiB, and take about 2 MB of memory.
const SEGMENTS_MAX: usize = 16 << 10;

/// A segment in a file of the receiver.
#[derive(Clone)]
pub(crate) struct OwnSegment {
    path: Arc<[u8]>,
    segment: u64,
}

/// The segments of the receiver's files that the wanted manifest does not name.
pub(crate) struct RenamedSegments<'a> {
    have: &'a RecordFile,
    want: &'a RecordFile,
    /// Absent until the first search, because most pulls bring no large new file.
    by_hash: Option<HashMap<Hash, OwnSegment>>,
}

/// A shorter segment shares its request with others, and costs little.
fn is_large(length: usize) -> bool {
    length > PAYLOAD_MAX
}

impl<'a> RenamedSegments<'a> {
    pub(crate) fn new(have: &'a RecordFile, want: &'a RecordFile) -> Self {
        let by_hash = None;
        Self { have, want, by_hash }
    }

    /// The segment that has the wanted hash by the receiver's manifest. Only a need that fills a request alone gets one.
    pub(crate) fn find(&mut self, need: &NeededSegment) -> Result<Option<OwnSegment>> {
        let Some(wanted) = need.wanted.filter(|_| is_large(need.length)) else {
            return Ok(None);
        };
        if self.by_hash.is_none() {
            self.by_hash = Some(self.compare_names()?);
        }
        Ok(self.by_hash.as_ref().and_then(|all| all.get(&wanted)).cloned())
    }

    fn compare_names(&self) -> Result<HashMap<Hash, OwnSegment>> {
        let (mut have, mut want) = (self.have.read_from(0), self.want.read_from(0));
        let (mut by_hash, mut new) = (HashMap::new(), want.next::<Entry>()?);
        while let Some(old) = have.next::<Entry>()? {
            if !is_large(segment_length(old.size, 0)) {
                continue;
            }
            while new
                .as_ref()
                .is_some_and(|new| order(&new.path, &old.path).is_lt())
            {
                new = want.next()?;
            }
            if new.as_ref().is_none_or(|new| new.path != old.path) {
                let path = Arc::<[u8]>::from(old.path.as_slice());
                for (segment, hash) in old.segments().take(SEGMENTS_MAX - by_hash.len()) {
                    let path = path.clone();
                    by_hash.insert(hash, OwnSegment { path, segment });
                }
            }
        }
        Ok(by_hash)
    }
}

impl OwnSegment {
    /// Reads the segment, and checks it like an answer of the source. `None`: it is gone or damaged, so the source must send it.
    pub(crate) fn patch_for(&self, need: &NeededSegment, tree: &FileTree) -> Option<SegmentPatch> {
        let file = tree.open_to_read(&self.path).ok()??;
        let (mut delta, mut length) = (SegmentDelta::default(), 0);
        delta.data = vec![0; need.length];
        read_padded(&file, &mut delta.data, self.segment * SEGMENT).ok()?;
        for ((block, start), present) in (0u32..).zip((0..).step_by(BLOCK)).zip(&need.present) {
            let bytes = start..need.length.min(start + BLOCK);
            if !is_zero(&delta.data[bytes.clone()]) {
                delta.blocks.push(block);
                delta.data.copy_within(bytes.clone(), length);
                length += bytes.len();
            } else if *present != ZERO {
                delta.zero_blocks.push(block);
            }
        }
        delta.data.truncate(length);
        need.clone().accept(delta).ok()
    }
}
