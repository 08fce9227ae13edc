//! Asks a source for its manifest and for blocks, and trusts none of its answers.

use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::thread::{Scope, ScopedJoinHandle};
use std::time::SystemTime;

use prost::Message;

use crate::blocks::{BLOCK, PAGE, SEGMENT, ZERO};
use crate::delta::{NeededSegment, NeededSegments, SegmentPatch};
use crate::entry::{Entry, FolderTotals, is_inside, order, split_path};
use crate::error::{Attempt, CopyError, Result, invalid};
use crate::manifest::{FolderManifest, RecordFile, unnamed_file};
use crate::patch::SpaceGuard;
use crate::progress::{CopyProgress, join, spread};
use crate::refine::{add_page_hints, fill_in_known_pages, is_worth_refining};
use crate::renamed::{OwnSegment, RenamedSegments};
use crate::tree::FileTree;
use crate::wire::{
    self, EntriesRange, PARTS_MAX, PAYLOAD_MAX, SegmentDelta, SegmentRequest, SourceAnswer, SourceLink,
    SourceRequest,
};

/// Requests that wait for their answers at the same time. Each holds at most one segment of data.
const IN_FLIGHT: usize = 8;
/// One request asks which blocks differ in so many bytes. A database changes a few blocks in nearly each segment.
const LISTED_BYTES: u64 = 64 * SEGMENT;
/// Maximum number of pages in a manifest. That is about 60 million names.
const PAGES_MAX: u64 = 1 << 20;
/// Maximum bytes of the entries of a manifest.
const ENTRIES_BYTES_MAX: u64 = 16 << 30;

/// A needed segment, and what the receiver knows before it asks for the data.
struct PlannedSegment {
    need: NeededSegment,
    /// The blocks that differ, if the source was asked for them.
    differing: Option<SegmentDelta>,
    /// The same data under an old name.
    renamed: Option<OwnSegment>,
}

impl PlannedSegment {
    /// The most data that the source may send. One block stands for the memory of the hashes.
    fn bytes(&self) -> usize {
        let listed = |delta: &SegmentDelta| delta.blocks.len().max(1).saturating_mul(BLOCK);
        (self.differing.as_ref().map_or(usize::MAX, listed)).min(self.need.length)
    }
}

/// The requests of one pull.
pub(crate) struct Fetcher<'a> {
    link: &'a dyn SourceLink,
    progress: &'a CopyProgress,
    /// Absent until a live source has told it.
    checksum: Option<String>,
    salt: u32,
}

impl<'a> Fetcher<'a> {
    pub(crate) fn new(link: &'a dyn SourceLink, checksum: Option<&str>, progress: &'a CopyProgress) -> Self {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Self {
            link,
            progress,
            checksum: checksum.map(str::to_owned),
            salt: now.subsec_micros(),
        }
    }

    fn ask(&self, request: SourceRequest) -> Result<SourceAnswer> {
        self.progress.check()?;
        let request = SourceRequest {
            checksum: self.checksum.clone().unwrap_or_default(),
            salt: self.salt,
            ..request
        };
        let packed = self.link.call(wire::pack(&request));
        self.progress.check()?;
        let packed = packed.map_err(|error| CopyError::Link(causes::chain(&*error)))?;
        self.progress.count_received(packed.len() as u64);
        let answer: SourceAnswer = wire::unpack(&packed)?;
        if self.checksum.as_ref().is_some_and(|own| *own != answer.checksum) {
            return Err(CopyError::SourceChanged);
        }
        Ok(answer)
    }

    /// Builds the entries of the source from the pages of `have` and those that differ, and checks them.
    pub(crate) fn entries(&mut self, have: &FolderManifest) -> Result<(RecordFile, FolderTotals)> {
        if self.checksum == Some(have.checksum()) {
            return Ok((have.entries.clone(), check_entries(&have.entries)?));
        }
        let (folder, space) = (&*have.entries.folder, SpaceGuard::default());
        let file = unnamed_file(folder)?;
        let missing = self.copy_known_pages(have, &file)?;
        spread(&missing, IN_FLIGHT, |ranges| {
            let answer = self.ask(SourceRequest {
                ranges: ranges.clone(),
                ..SourceRequest::default()
            })?;
            if answer.entries.len() != ranges.iter().map(|range| range.length as usize).sum::<usize>() {
                return invalid("another part of its manifest than it announced");
            }
            let mut rest = answer.entries.as_slice();
            space
                .admit(&file, rest.len() as u64)
                .at("write the manifest in", folder, b"")?;
            for range in ranges {
                let (first, later) = rest.split_at(range.length as usize);
                file.write_all_at(first, range.offset)
                    .at("write the manifest in", folder, b"")?;
                rest = later;
            }
            Ok(())
        })?;
        let entries = RecordFile::new(Arc::new(file), folder)?;
        if self.checksum != Some(entries.checksum.to_string()) {
            return invalid("a manifest with a wrong checksum");
        }
        let totals = check_entries(&entries)?;
        Ok((entries, totals))
    }

    /// Writes the pages that `have` shares with the source to `file`. Returns the other ranges, as one list for each request.
    fn copy_known_pages(&mut self, have: &FolderManifest, file: &File) -> Result<Vec<Vec<EntriesRange>>> {
        let known: HashMap<_, _> = have
            .pages()?
            .iter()
            .map(|page| (page.hash, (page.offset, page.length)))
            .collect();
        let (mut missing, mut room) = (Vec::<Vec<EntriesRange>>::new(), 0);
        let (mut first_page, mut offset) = (0, 0);
        loop {
            let answer = self.ask(SourceRequest {
                first_page,
                ..SourceRequest::default()
            })?;
            first_page += answer.pages.len() as u64;
            let end = offset
                + answer
                    .pages
                    .iter()
                    .map(|page| u64::from(page.length))
                    .sum::<u64>();
            if answer.pages.is_empty()
                || first_page > answer.page_count.min(PAGES_MAX)
                || end > ENTRIES_BYTES_MAX
            {
                return invalid("a manifest that is empty or too large");
            }
            self.checksum = Some(answer.checksum);
            for page in answer.pages {
                let mut left = page.length;
                if let Some((from, _)) = known
                    .get(page.hash.as_slice())
                    .filter(|(_, length)| *length == u64::from(left))
                {
                    let mut bytes = vec![0; left as usize];
                    let copied = have.entries.file.read_exact_at(&mut bytes, *from);
                    let copied = copied.and_then(|()| file.write_all_at(&bytes, offset));
                    copied.at("write the manifest in", &have.entries.folder, b"")?;
                    offset += u64::from(left);
                    continue;
                }
                while left > 0 {
                    if room == 0 || missing.last().is_some_and(|ranges| ranges.len() == PARTS_MAX) {
                        missing.push(Vec::new());
                        room = u32::try_from(PAYLOAD_MAX).expect("a message has 1 MiB");
                    }
                    let length = left.min(room);
                    missing
                        .last_mut()
                        .expect("a list was added")
                        .push(EntriesRange { offset, length });
                    (offset, left, room) = (offset + u64::from(length), left - length, room - length);
                }
            }
            if first_page == answer.page_count {
                return Ok(missing);
            }
        }
    }

    /// Asks in one request which blocks differ in the segments that the receiver has in part.
    fn list_differences(&self, plans: &mut [PlannedSegment]) -> Result<()> {
        let plans = Vec::from_iter(plans.iter_mut().filter(|plan| is_worth_refining(&plan.need)));
        if !plans.is_empty() {
            let listed = self.ask(SourceRequest {
                segments: plans.iter().map(|plan| self.request_for(&plan.need)).collect(),
                is_listing: true,
                ..SourceRequest::default()
            })?;
            for (plan, differing) in plans.into_iter().zip(listed.deltas) {
                plan.differing = Some(differing);
            }
        }
        Ok(())
    }

    /// Fetches some segments with as many requests as their blocks need.
    fn patches(&self, tree: &FileTree, plans: Vec<PlannedSegment>) -> Result<Vec<SegmentPatch>> {
        if let [
            PlannedSegment {
                need,
                renamed: Some(own),
                ..
            },
        ] = plans.as_slice()
            && let Some(patch) = own.patch_for(need, tree)
        {
            return Ok(vec![patch]);
        }
        let mut segments = self.requests_for(tree, &plans)?;
        let (mut plans, mut patches, mut partial) =
            (VecDeque::from(plans), Vec::new(), SegmentDelta::default());
        while !plans.is_empty() {
            let answer = self.ask(SourceRequest {
                segments: segments.clone(),
                ..SourceRequest::default()
            })?;
            let count = answer.deltas.len();
            if count == 0 || count > plans.len() {
                return invalid("other segments than were asked for");
            }
            for (index, mut delta) in answer.deltas.into_iter().enumerate() {
                let (need, bytes) = (&plans[0].need, plans[0].bytes());
                partial.blocks.append(&mut delta.blocks);
                partial.zero_blocks.append(&mut delta.zero_blocks);
                partial.known_pages.append(&mut delta.known_pages);
                if partial.data.is_empty() {
                    partial.data = delta.data;
                } else {
                    partial
                        .data
                        .reserve_exact(bytes.saturating_sub(partial.data.len()));
                    partial.data.append(&mut delta.data);
                }
                let blocks = need.present.len();
                if partial.data.len() > bytes
                    || partial.blocks.len() + partial.zero_blocks.len() > blocks
                    || partial.known_pages.len() > need.length.div_ceil(PAGE)
                {
                    return invalid("more bytes than it announced");
                }
                if index + 1 < count || answer.next_block == 0 {
                    let need = plans.pop_front().expect("there is a plan for each delta").need;
                    fill_in_known_pages(tree, &need, &mut partial)?;
                    patches.push(need.accept(std::mem::take(&mut partial))?);
                } else if answer.next_block > segments[index].first_block
                    && (answer.next_block as usize) < blocks
                {
                    segments[index].first_block = answer.next_block;
                } else {
                    return invalid("an answer that makes no progress");
                }
            }
            segments.drain(..segments.len() - plans.len());
        }
        Ok(patches)
    }

    fn requests_for(&self, tree: &FileTree, plans: &[PlannedSegment]) -> Result<Vec<SegmentRequest>> {
        let request = |plan: &PlannedSegment| {
            let mut request = self.request_for(&plan.need);
            if let Some(differing) = &plan.differing {
                add_page_hints(tree, &plan.need, differing, self.salt, &mut request)?;
            }
            Ok(request)
        };
        plans.iter().map(request).collect()
    }

    fn request_for(&self, need: &NeededSegment) -> SegmentRequest {
        let count = need
            .present
            .iter()
            .rposition(|hash| *hash != ZERO)
            .map_or(0, |last| last + 1);
        let hints = need.present[..count]
            .iter()
            .map(|hash| wire::hint(hash, self.salt))
            .collect();
        SegmentRequest {
            entry: need.entry,
            segment: need.segment,
            hints,
            ..SegmentRequest::default()
        }
    }
}

/// Checks that the entries are a tree in the order of a manifest. Then no path leads out of the root, or through a link.
fn check_entries(entries: &RecordFile) -> Result<FolderTotals> {
    let (mut reader, mut totals) = (entries.read_from(0), FolderTotals::default());
    let (mut folders, mut previous) = (Vec::<Vec<u8>>::new(), None::<Vec<u8>>);
    while let Some(entry) = reader
        .next::<Entry>()
        .or_else(|_| invalid("a manifest that is not readable"))?
    {
        while folders.pop_if(|folder| !is_inside(&entry.path, folder)).is_some() {}
        let is_in_place = match &previous {
            None => entry.path.is_empty(),
            Some(previous) => {
                order(previous, &entry.path).is_lt()
                    && folders
                        .last()
                        .is_some_and(|folder| folder == split_path(&entry.path).0)
            }
        };
        if !is_in_place || !entry.is_valid() || entry.encode_to_vec() != reader.last {
            let path: String = String::from_utf8_lossy(&entry.path).chars().take(200).collect();
            return invalid(&format!("a manifest with the forbidden entry {path:?}"));
        }
        totals.add(&entry, entry.data_bytes());
        if entry.is_folder() {
            folders.push(entry.path.clone());
        }
        previous = Some(entry.path);
    }
    previous.map_or_else(|| invalid("a manifest without a root"), |_| Ok(totals))
}

/// Fetches segments ahead of their use, so that the round trips overlap, and returns them in order.
pub(crate) struct PatchPipeline<'scope, 'env> {
    scope: &'scope Scope<'scope, 'env>,
    fetcher: &'env Fetcher<'env>,
    /// The files of the receiver.
    tree: &'env FileTree,
    needs: NeededSegments,
    renamed: RenamedSegments<'env>,
    /// The segments that are in no batch yet.
    planned: VecDeque<PlannedSegment>,
    running: VecDeque<ScopedJoinHandle<'scope, Result<Vec<SegmentPatch>>>>,
    ready: std::vec::IntoIter<SegmentPatch>,
}

impl<'scope, 'env> PatchPipeline<'scope, 'env> {
    pub(crate) fn new(
        scope: &'scope Scope<'scope, 'env>,
        fetcher: &'env Fetcher<'env>,
        tree: &'env FileTree,
        needs: NeededSegments,
        renamed: RenamedSegments<'env>,
    ) -> Self {
        Self {
            scope,
            fetcher,
            tree,
            needs,
            renamed,
            planned: VecDeque::new(),
            running: VecDeque::new(),
            ready: Vec::new().into_iter(),
        }
    }

    fn plan_ahead(&mut self) -> Result<()> {
        let (mut plans, mut bytes) = (Vec::new(), 0);
        while bytes < LISTED_BYTES
            && plans.len() < PARTS_MAX
            && let Some(need) = self.needs.next()?
        {
            bytes += need.length as u64;
            let renamed = if is_worth_refining(&need) {
                None
            } else {
                self.renamed.find(&need)?
            };
            plans.push(PlannedSegment {
                need,
                differing: None,
                renamed,
            });
        }
        self.fetcher.list_differences(&mut plans)?;
        self.planned = plans.into();
        Ok(())
    }

    /// The segments whose data fits into one answer, or a single larger one.
    fn next_batch(&mut self) -> Result<Vec<PlannedSegment>> {
        if self.planned.is_empty() {
            self.plan_ahead()?;
        }
        let mut bytes = 0;
        let fitting = self.planned.iter().take_while(|plan| {
            bytes += plan.bytes();
            bytes <= PAYLOAD_MAX
        });
        let count = fitting.count().max(1).min(self.planned.len());
        Ok(self.planned.drain(..count).collect())
    }

    pub(crate) fn next(&mut self) -> Result<Option<SegmentPatch>> {
        if self.ready.len() == 0 {
            while self.running.len() < IN_FLIGHT {
                let (batch, fetcher, tree) = (self.next_batch()?, self.fetcher, self.tree);
                if batch.is_empty() {
                    break;
                }
                self.running
                    .push_back(self.scope.spawn(move || fetcher.patches(tree, batch)));
            }
            if let Some(first) = self.running.pop_front() {
                self.ready = join(first)?.into_iter();
            }
        }
        Ok(self.ready.next())
    }
}
