//! Answers the requests of receivers from a folder and its manifest.

use std::collections::VecDeque;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use causes::AnyError;
use parking_lot::Mutex;

use crate::blocks::{BLOCK, SEGMENT, ZERO, block_hash, block_length, read_padded, segment_length};
use crate::entry::FolderTotals;
use crate::error::{Attempt, CopyError, Result, below, invalid};
use crate::manifest::{FolderManifest, ManifestPage, ManifestRecord};
use crate::progress::CopyProgress;
use crate::refine::leave_out_known_pages;
use crate::scan::{Reread, scan_beside};
use crate::sharing::SharingMirror;
use crate::state::{ReplicaState, mark_damaged};
use crate::tree::FileTree;
use crate::walk::FolderUse;
use crate::wire::{
    self, EQUAL_HINT, NO_HINT, PAGES_PER_ANSWER, PARTS_MAX, PAYLOAD_MAX, PageSummary, SegmentDelta,
    SegmentRequest, SourceAnswer, SourceLink, SourceRequest,
};

/// Decoded pages that a source keeps. The page of a large file is needed for each of its segments.
const CACHED_PAGES: usize = 4;
/// A file system in memory. It gets the manifests of a folder whose disk is full: about 150 bytes for a name, and 2 MB for 1 GB.
const SCRATCH_IN_MEMORY: &str = "/dev/shm";

/// The kinds of folders that are served.
pub(crate) enum Served {
    /// Its blocks are sent as they are at that time.
    Live,
    /// The flag tells the scanner that its cache is wrong.
    Sealed { is_stale: Arc<AtomicBool> },
    /// The folder with the state of the replica.
    Replica(PathBuf),
}

pub(crate) struct ServedFolder {
    pub tree: FileTree,
    pub manifest: FolderManifest,
    pub kind: Served,
    /// A receiver with the same checksum never asks for them.
    pages: OnceLock<Vec<ManifestPage>>,
    cache: Mutex<VecDeque<(usize, Arc<[ManifestRecord]>)>>,
}

/// Serves one state of a folder to any number of receivers.
#[derive(Clone)]
pub struct CopySource(pub(crate) Arc<ServedFolder>);

impl CopySource {
    pub(crate) fn new(tree: FileTree, manifest: FolderManifest, kind: Served) -> Self {
        Self(Arc::new(ServedFolder {
            tree,
            manifest,
            kind,
            pages: OnceLock::new(),
            cache: Mutex::default(),
        }))
    }

    /// The hash over all names, properties and data, in hexadecimal digits.
    pub fn checksum(&self) -> String {
        self.0.manifest.checksum()
    }

    /// The counts and sizes of the folder.
    pub fn totals(&self) -> FolderTotals {
        self.0.manifest.totals
    }

    /// Answers one request. It reads less than 1 MiB of the files.
    ///
    /// # Errors
    /// [`CopyError::Invalid`] for a bad request; [`CopyError::SourceChanged`] if the block of a replica was patched since; [`CopyError::Damaged`] or
    /// [`CopyError::UnknownWriter`] if a block of a replica or a sealed folder has another hash; [`CopyError::Io`].
    pub fn answer(&self, request: &[u8]) -> Result<Vec<u8>> {
        let (request, served): (SourceRequest, _) = (wire::unpack(request)?, &self.0);
        let mut answer = SourceAnswer {
            checksum: self.checksum(),
            ..SourceAnswer::default()
        };
        if request.ranges.len().max(request.segments.len()) > PARTS_MAX {
            return invalid("a request with too many parts");
        } else if !request.checksum.is_empty() && request.checksum != answer.checksum {
            return Ok(wire::pack(&answer));
        } else if !request.ranges.is_empty() {
            served.add_entries(&request, &mut answer)?;
        } else if !request.segments.is_empty() {
            served.add_deltas(&request, &mut answer)?;
        } else {
            answer.page_count = served.pages()?.len() as u64;
            let pages = served
                .pages()?
                .iter()
                .skip(usize::try_from(request.first_page).unwrap_or(usize::MAX));
            answer
                .pages
                .extend(pages.take(PAGES_PER_ANSWER).map(|page| PageSummary {
                    hash: page.hash.to_vec(),
                    length: u32::try_from(page.length).expect("records and pages are bounded"),
                }));
        }
        Ok(wire::pack(&answer))
    }
}

impl SourceLink for CopySource {
    fn call(&self, request: Vec<u8>) -> Result<Vec<u8>, AnyError> {
        Ok(self.answer(&request)?)
    }
}

impl ServedFolder {
    fn pages(&self) -> Result<&[ManifestPage]> {
        if let Some(pages) = self.pages.get() {
            return Ok(pages);
        }
        let pages = self.manifest.pages()?;
        Ok(self.pages.get_or_init(|| pages))
    }

    /// The error for a file that differs from the manifest. It also makes the owner of the folder read everything again.
    fn mismatch(&self, path: &[u8]) -> CopyError {
        let path = below(&self.tree.path, path);
        match &self.kind {
            Served::Live => CopyError::SourceChanged,
            Served::Sealed { is_stale } => {
                is_stale.store(true, Ordering::SeqCst);
                CopyError::UnknownWriter(path)
            }
            Served::Replica(folder) => {
                let whole = ReplicaState::read(folder)
                    .ok()
                    .flatten()
                    .and_then(|state| state.status.whole);
                if whole.is_none_or(|whole| whole.checksum != self.manifest.checksum()) {
                    return CopyError::SourceChanged;
                }
                mark_damaged(folder)
                    .err()
                    .unwrap_or_else(|| CopyError::Damaged(format!("{path:?} differs from its hashes")))
            }
        }
    }

    fn add_entries(&self, request: &SourceRequest, answer: &mut SourceAnswer) -> Result<()> {
        let size = self.pages()?.last().map_or(0, |page| page.offset + page.length);
        for range in &request.ranges {
            let (start, length) = (answer.entries.len(), range.length as usize);
            if start + length > PAYLOAD_MAX || range.offset.saturating_add(range.length.into()) > size {
                return invalid("a request beyond the manifest");
            }
            answer.entries.resize(start + length, 0);
            let read = self
                .manifest
                .entries
                .file
                .read_exact_at(&mut answer.entries[start..], range.offset);
            read.at("read the manifest of", &self.tree.path, b"")?;
        }
        Ok(())
    }

    fn page(&self, number: usize) -> Result<Arc<[ManifestRecord]>> {
        if let Some((_, records)) = self.cache.lock().iter().find(|(cached, _)| *cached == number) {
            return Ok(records.clone());
        }
        let page = &self.pages()?[number];
        let end = self
            .pages()?
            .get(number + 1)
            .map_or(self.manifest.totals.entries + 1, |next| next.first);
        let mut reader = self.manifest.read_from(page.offset, page.notes_offset);
        let records: Arc<[_]> = (page.first..end)
            .map_while(|_| reader.next().transpose())
            .collect::<Result<_>>()?;
        let mut cache = self.cache.lock();
        cache.truncate(CACHED_PAGES - 1);
        cache.push_front((number, records.clone()));
        Ok(records)
    }

    fn add_deltas(&self, request: &SourceRequest, answer: &mut SourceAnswer) -> Result<()> {
        let (mut room, mut page) = (PAYLOAD_MAX, (usize::MAX, Arc::from([])));
        for wanted in &request.segments {
            let number = self
                .pages()?
                .partition_point(|page| page.first <= wanted.entry)
                .saturating_sub(1);
            if page.0 != number {
                page = (number, self.page(number)?);
            }
            let position = usize::try_from(wanted.entry - self.pages()?[number].first).unwrap_or(usize::MAX);
            let record = page
                .1
                .get(position)
                .filter(|record| segment_length(record.entry.size, wanted.segment) > 0);
            let Some(record) = record else {
                return invalid("a request for data that the manifest does not have");
            };
            let (delta, next_block) = self.delta(record, wanted, request, &mut room)?;
            answer.deltas.push(delta);
            answer.next_block = next_block;
            if room < BLOCK {
                break;
            }
        }
        Ok(())
    }

    /// The differing blocks that fit into `room`, and the first block that was not looked at (0: none).
    fn delta(
        &self,
        record: &ManifestRecord,
        wanted: &SegmentRequest,
        request: &SourceRequest,
        room: &mut usize,
    ) -> Result<(SegmentDelta, u32)> {
        let (root, path) = (&self.tree.path, &record.entry.path);
        let hashes = self
            .manifest
            .hashes
            .load(record, wanted.segment)
            .ok_or_else(|| self.mismatch(path))?;
        let length = segment_length(record.entry.size, wanted.segment);
        let (mut delta, mut next_block, mut bytes) = (SegmentDelta::default(), 0, 0);
        for (block, hash) in (0u32..).zip(&hashes).skip(wanted.first_block as usize) {
            let theirs = wanted.hints.get(block as usize).copied().unwrap_or(0);
            if theirs == EQUAL_HINT || theirs != NO_HINT && theirs == wire::hint(hash, request.salt) {
                continue;
            } else if *room < BLOCK {
                next_block = block;
                break;
            } else if *hash == ZERO {
                delta.zero_blocks.push(block);
                *room -= 2;
            } else if request.is_listing {
                delta.blocks.push(block);
                *room -= 2;
            } else {
                delta.blocks.push(block);
                bytes += block_length(length, block as usize);
                *room -= block_length(length, block as usize);
            }
        }
        if bytes == 0 {
            return Ok((delta, next_block));
        }
        delta.data = vec![0; bytes];
        // A live file that has vanished is sent as zeros. The next pass removes it.
        if let Some(file) = self.tree.open_to_read(path)? {
            let mut start = 0;
            for run in delta.blocks.chunk_by(|a, b| a + 1 == *b) {
                let end = bytes.min(start + run.len() * BLOCK);
                let offset = wanted.segment * SEGMENT + u64::from(run[0]) * BLOCK as u64;
                match read_padded(&file, &mut delta.data[start..end], offset) {
                    Err(_) if matches!(self.kind, Served::Replica(_)) => return Err(self.mismatch(path)),
                    read => read.at("read", root, path)?,
                }
                start = end;
            }
        }
        let mut blocks = delta.blocks.iter().zip(delta.data.chunks(BLOCK));
        if !matches!(self.kind, Served::Live)
            && blocks.any(|(block, data)| block_hash(data) != hashes[*block as usize])
        {
            return Err(self.mismatch(path));
        }
        leave_out_known_pages(&mut delta, wanted, request.salt);
        Ok((delta, next_block))
    }
}

/// Scans a folder again and again. Each scan reads only the files that may have changed since the last one.
pub struct FolderScanner {
    folder: PathBuf,
    scratch: PathBuf,
    last: Option<FolderManifest>,
    mirror: Option<PathBuf>,
    is_stale: Arc<AtomicBool>,
}

impl FolderScanner {
    /// `scratch` is an existing folder on the same file system, outside `folder`. It only gets files without a name. If it is full,
    /// they are kept in memory.
    pub fn new(folder: &Path, scratch: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            scratch: scratch.to_owned(),
            last: None,
            mirror: None,
            is_stale: Arc::default(),
        }
    }

    /// Names the folder of the mirror. [`Self::scan_sealed`] then reads only the files that differ from it, and of a snapshot only the blocks.
    pub fn beside(self, mirror: &Path) -> Self {
        Self {
            mirror: Some(mirror.to_owned()),
            ..self
        }
    }

    /// Takes the hashes that the mirror has of the live files. The scan then reads only the files that have changed since the last
    /// renewal. A mirror that is missing, damaged or from another boot teaches nothing.
    fn learn_from_mirror(&mut self) {
        let Some(mirror) = &self.mirror else { return };
        let state = ReplicaState::read(mirror).ok().flatten();
        let state = state.filter(ReplicaState::has_live_stamps);
        if let Some(known) = state.and_then(|state| state.read_manifest(mirror)) {
            let learned = self.with_room(|scanner| known.of_live_folder(&scanner.scratch));
            self.last = learned.ok();
        }
    }

    /// Repeats `work` with the manifests in memory, if the disk does not take them.
    fn with_room(&mut self, work: impl Fn(&Self) -> Result<FolderManifest>) -> Result<FolderManifest> {
        let memory = Path::new(SCRATCH_IN_MEMORY);
        match work(self) {
            Err(error) if error.is_refused_write() && self.scratch != memory => {
                self.last = self
                    .last
                    .as_ref()
                    .map(|last| last.duplicate(memory))
                    .transpose()?;
                memory.clone_into(&mut self.scratch);
                work(self)
            }
            done => done,
        }
    }

    /// Scans the folder while containers write to it. The result is no state that the folder ever had, but it is near to one.
    ///
    /// # Errors
    /// [`CopyError::Io`] if a file cannot be read; [`CopyError::DiskFull`]; [`CopyError::Cancelled`].
    pub fn scan_live(&mut self, progress: &CopyProgress) -> Result<CopySource> {
        self.scan(FolderUse::Live, Served::Live, progress)
    }

    /// Scans the folder after all its writers have ended.
    ///
    /// # Errors
    /// Those of [`Self::scan_live`], and [`CopyError::UnknownWriter`].
    pub fn scan_sealed(&mut self, progress: &CopyProgress) -> Result<CopySource> {
        // Without a live pass, the target is a standby, and has what the mirror has.
        if self.last.is_none() {
            self.learn_from_mirror();
        }
        self.scan(
            FolderUse::Sealed,
            Served::Sealed {
                is_stale: self.is_stale.clone(),
            },
            progress,
        )
    }

    fn scan(&mut self, usage: FolderUse, kind: Served, progress: &CopyProgress) -> Result<CopySource> {
        if self.is_stale.swap(false, Ordering::SeqCst) {
            (self.last, self.mirror) = (None, None);
        }
        let tree = FileTree::open(&self.folder)?;
        let manifest = self.with_room(|scanner| {
            let last = match &scanner.last {
                Some(last) if usage == FolderUse::Live => last.clone().compacted()?,
                Some(last) => last.clone(),
                None => FolderManifest::empty(&scanner.scratch)?,
            };
            let mirror = scanner.mirror.as_ref().filter(|_| usage == FolderUse::Sealed);
            let mirror = mirror.and_then(|folder| SharingMirror::open(folder, &tree));
            // Without a sync, the scan reads all blocks of the changed files.
            let mirror = mirror.filter(|_| rustix::fs::syncfs(&tree.root).is_ok());
            scan_beside(&tree, &last, mirror, usage, Reread::Nothing, progress)
        })?;
        self.last = Some(manifest.clone());
        Ok(CopySource::new(tree, manifest, kind))
    }
}
