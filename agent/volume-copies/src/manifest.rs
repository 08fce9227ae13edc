//! Writes and reads manifests, which are files without a name until a replica keeps them.
//!
//! A manifest has three files. The *entries* are equal on all hosts, and their hash is the checksum of the folder. The *notes* have one
//! record for each entry, with facts of this host. The *hashes* of blocks only grow, so a new manifest shares them with the last one.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use prost::Message;
use rustix::fs::{Mode, OFlags};

use crate::blocks::{BLOCK, Hash, UNKNOWN, ZERO, block_length, segment_hash, segment_length};
use crate::entry::{Entry, FolderTotals, is_portable, order};
use crate::error::{Attempt, Result};

/// Maximum bytes of one record. That is enough for a file with 1.5 TiB of data.
const RECORD_MAX: usize = 16 << 20;
const BUFFER: usize = 64 << 10;
/// A page ends after so many bytes at the latest.
const PAGE_BYTES: u64 = 64 << 10;
/// A page ends after one of so many names, on average.
const PAGE_ENTRIES: u32 = 64;
/// Bytes of unused hashes that are not worth a new file.
const GARBAGE_MIN: u64 = 4 << 20;

/// If this is unchanged, the file is unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct ChangeStamp {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(uint64, tag = "2")]
    pub size: u64,
    #[prost(int64, tag = "3")]
    pub changed_nanos: i64,
}

/// The facts about a regular file that hold only on this host.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct LocalNote {
    /// The stamp of the file when it had these hashes; absent: the next scan must read it.
    #[prost(message, optional, tag = "1")]
    pub stamp: Option<ChangeStamp>,
    /// In a mirror: the stamp of the live file when it had these hashes.
    #[prost(message, optional, tag = "2")]
    pub live_stamp: Option<ChangeStamp>,
    /// For each segment of the entry, the offset of the hashes of its blocks.
    #[prost(uint64, repeated, tag = "3")]
    pub offsets: Vec<u64>,
}

#[derive(Clone, Default)]
pub(crate) struct ManifestRecord {
    pub entry: Entry,
    pub note: LocalNote,
}

/// A segment whose hashes are in a [`HashFile`].
#[derive(Clone, Copy)]
pub(crate) struct StoredSegment {
    number: u64,
    hash: Hash,
    offset: u64,
}

impl ManifestRecord {
    /// The record of `entry` with these segments, which are in order.
    pub(crate) fn new(mut entry: Entry, segments: impl IntoIterator<Item = StoredSegment>) -> Self {
        let mut note = LocalNote::default();
        entry.segments.clear();
        for segment in segments.into_iter().filter(|segment| segment.hash != ZERO) {
            entry.segments.extend_from_slice(&segment.number.to_le_bytes());
            entry.segments.extend_from_slice(&segment.hash);
            note.offsets.push(segment.offset);
        }
        Self { entry, note }
    }

    pub(crate) fn segment(&self, number: u64) -> Option<StoredSegment> {
        let (position, hash) = self.entry.find_segment(number)?;
        let offset = self.note.offsets.get(position).copied().unwrap_or(0);
        Some(StoredSegment { number, hash, offset })
    }
}

/// Creates a file without a name. A crash leaves nothing of it.
pub(crate) fn unnamed_file(folder: &Path) -> Result<File> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    let file = rustix::fs::open(folder, flags, Mode::from_raw_mode(files::PRIVATE));
    Ok(file.at("create a temporary file in", folder, b"")?.into())
}

/// The hashes of the blocks of all segments that have several.
pub(crate) struct HashFile {
    pub file: File,
    end: AtomicU64,
    folder: Arc<Path>,
}

impl HashFile {
    pub(crate) fn new(file: File, folder: &Path) -> Result<Arc<Self>> {
        let end = file
            .metadata()
            .at("read the manifest in", folder, b"")?
            .len()
            .into();
        Ok(Arc::new(Self {
            file,
            end,
            folder: folder.into(),
        }))
    }

    pub(crate) fn create(folder: &Path) -> Result<Arc<Self>> {
        Self::new(unnamed_file(folder)?, folder)
    }

    /// Stores the hashes of a segment, unless they are those of the same segment of `old`.
    pub(crate) fn store(
        &self,
        number: u64,
        blocks: &[Hash],
        old: Option<&ManifestRecord>,
    ) -> Result<StoredSegment> {
        let (hash, mut offset) = (segment_hash(blocks), 0);
        if blocks.len() > 1 && hash != ZERO {
            if let Some(old) = old
                && let Some(same) = old.segment(number).filter(|same| same.hash == hash)
                && self
                    .load(old, number)
                    .is_some_and(|stored| stored.len() == blocks.len())
            {
                return Ok(same);
            }
            let bytes = blocks.as_flattened();
            offset = self.end.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            self.file
                .write_all_at(bytes, offset)
                .at("write the manifest in", &self.folder, b"")?;
        }
        Ok(StoredSegment { number, hash, offset })
    }

    /// The hashes of the blocks of a segment; `None`: they are damaged.
    pub(crate) fn load(&self, record: &ManifestRecord, number: u64) -> Option<Vec<Hash>> {
        let mut blocks = vec![ZERO; segment_length(record.entry.size, number).div_ceil(BLOCK)];
        match record.segment(number) {
            None => {}
            Some(segment) if blocks.len() == 1 => blocks[0] = segment.hash,
            Some(segment) => {
                self.file
                    .read_exact_at(blocks.as_flattened_mut(), segment.offset)
                    .ok()?;
                if segment_hash(&blocks) != segment.hash {
                    return None;
                }
            }
        }
        Some(blocks)
    }

    /// The hashes that a segment of the file `old` has after the file got the length `size`.
    pub(crate) fn resized(&self, old: Option<&ManifestRecord>, number: u64, size: u64) -> Vec<Hash> {
        let length = segment_length(size, number);
        let count = length.div_ceil(BLOCK);
        let Some(old) = old else {
            return vec![ZERO; count];
        };
        let old_length = segment_length(old.entry.size, number);
        let mut blocks = self.load(old, number).unwrap_or_else(|| vec![UNKNOWN; count]);
        blocks.resize(count, ZERO);
        let last = length.min(old_length) / BLOCK;
        if block_length(length, last) != block_length(old_length, last)
            && let Some(cut) = blocks.get_mut(last).filter(|hash| **hash != ZERO)
        {
            *cut = UNKNOWN;
        }
        blocks
    }
}

/// A file of records, each with its length before it.
#[derive(Clone)]
pub(crate) struct RecordFile {
    pub file: Arc<File>,
    pub checksum: blake3::Hash,
    pub folder: Arc<Path>,
}

impl RecordFile {
    /// Reads a file to compute its checksum.
    pub(crate) fn new(file: Arc<File>, folder: &Path) -> Result<Self> {
        let mut hasher = blake3::Hasher::new();
        let whole = PositionedFile {
            file: file.clone(),
            offset: 0,
        };
        hasher
            .update_reader(whole)
            .at("read the manifest in", folder, b"")?;
        Ok(Self {
            file,
            checksum: hasher.finalize(),
            folder: folder.into(),
        })
    }

    pub(crate) fn read_from(&self, offset: u64) -> RecordReader {
        RecordReader::new(self.file.clone(), offset, self.folder.clone())
    }
}

/// Reads a file without its shared position.
struct PositionedFile {
    file: Arc<File>,
    offset: u64,
}

impl Read for PositionedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}

pub(crate) struct RecordReader {
    input: BufReader<PositionedFile>,
    folder: Arc<Path>,
    /// The bytes of the last record.
    pub last: Vec<u8>,
    /// The offset of the next record.
    pub offset: u64,
}

impl RecordReader {
    pub(crate) fn new(file: Arc<File>, offset: u64, folder: Arc<Path>) -> Self {
        let input = BufReader::with_capacity(BUFFER, PositionedFile { file, offset });
        Self {
            input,
            folder,
            last: Vec::new(),
            offset,
        }
    }

    pub(crate) fn next<M: Message + Default>(&mut self) -> Result<Option<M>> {
        self.read()
            .at("read the manifest or journal in", &self.folder, b"")
    }

    fn read<M: Message + Default>(&mut self) -> io::Result<Option<M>> {
        if self.input.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let mut length = [0; 4];
        self.input.read_exact(&mut length)?;
        let length = u32::from_le_bytes(length) as usize;
        if length > RECORD_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.last.resize(length, 0);
        self.input.read_exact(&mut self.last)?;
        self.offset += 4 + length as u64;
        Ok(Some(M::decode(self.last.as_slice())?))
    }
}

/// Appends a record to `buffer`.
pub(crate) fn encode_record(record: &impl Message, buffer: &mut Vec<u8>) -> io::Result<()> {
    let length = Some(record.encoded_len()).filter(|length| *length <= RECORD_MAX);
    let length = length.and_then(|length| u32::try_from(length).ok());
    buffer.extend_from_slice(&length.ok_or(io::ErrorKind::FileTooLarge)?.to_le_bytes());
    Ok(record.encode(buffer)?)
}

struct RecordWriter {
    file: File,
    buffer: Vec<u8>,
    hasher: blake3::Hasher,
}

impl RecordWriter {
    fn new(folder: &Path) -> Result<Self> {
        Ok(Self {
            file: unnamed_file(folder)?,
            buffer: Vec::new(),
            hasher: blake3::Hasher::new(),
        })
    }

    fn push(&mut self, record: &impl Message) -> io::Result<()> {
        encode_record(record, &mut self.buffer)?;
        // Whole buffers let the hasher use its widest instructions.
        let full = self.buffer.len() / BUFFER * BUFFER;
        if full > 0 { self.write(full) } else { Ok(()) }
    }

    fn write(&mut self, count: usize) -> io::Result<()> {
        self.hasher.update(&self.buffer[..count]);
        self.file.write_all(&self.buffer[..count])?;
        self.buffer.drain(..count);
        Ok(())
    }

    fn finish(mut self, folder: &Arc<Path>) -> Result<RecordFile> {
        self.write(self.buffer.len())
            .at("write the manifest in", folder, b"")?;
        Ok(RecordFile {
            file: Arc::new(self.file),
            checksum: self.hasher.finalize(),
            folder: folder.clone(),
        })
    }
}

pub(crate) struct ManifestWriter {
    entries: RecordWriter,
    notes: RecordWriter,
    pub hashes: Arc<HashFile>,
    totals: FolderTotals,
}

impl ManifestWriter {
    pub(crate) fn new(hashes: Arc<HashFile>) -> Result<Self> {
        let (entries, notes) = (
            RecordWriter::new(&hashes.folder)?,
            RecordWriter::new(&hashes.folder)?,
        );
        Ok(Self {
            entries,
            notes,
            hashes,
            totals: FolderTotals::default(),
        })
    }

    pub(crate) fn push(&mut self, record: &ManifestRecord) -> Result<()> {
        self.totals.add(&record.entry, record.entry.data_bytes());
        let written = self
            .entries
            .push(&record.entry)
            .and_then(|()| self.notes.push(&record.note));
        written.at("write the manifest in", &self.hashes.folder, b"")
    }

    pub(crate) fn finish(self) -> Result<FolderManifest> {
        Ok(FolderManifest {
            entries: self.entries.finish(&self.hashes.folder)?,
            notes: self.notes.finish(&self.hashes.folder)?,
            hashes: self.hashes,
            totals: self.totals,
        })
    }
}

#[derive(Clone)]
pub(crate) struct FolderManifest {
    pub entries: RecordFile,
    pub notes: RecordFile,
    pub hashes: Arc<HashFile>,
    pub totals: FolderTotals,
}

/// A run of entries. Its end depends only on the names, so two similar manifests have mostly the same pages.
#[derive(Clone, Copy)]
pub(crate) struct ManifestPage {
    pub hash: Hash,
    pub offset: u64,
    pub length: u64,
    pub notes_offset: u64,
    /// The number of entries before this page.
    pub first: u64,
}

impl FolderManifest {
    /// A manifest without entries, not even the root.
    pub(crate) fn empty(folder: &Path) -> Result<Self> {
        ManifestWriter::new(HashFile::create(folder)?)?.finish()
    }

    pub(crate) fn checksum(&self) -> String {
        self.entries.checksum.to_string()
    }

    pub(crate) fn read(&self) -> ManifestReader {
        self.read_from(0, 0)
    }

    pub(crate) fn read_from(&self, offset: u64, notes_offset: u64) -> ManifestReader {
        ManifestReader {
            entries: self.entries.read_from(offset),
            notes: self.notes.read_from(notes_offset),
            ahead: None,
        }
    }

    pub(crate) fn pages(&self) -> Result<Vec<ManifestPage>> {
        let (mut reader, mut pages, mut count) = (self.read(), Vec::new(), 0);
        loop {
            let (offset, notes_offset, first) = (reader.entries.offset, reader.notes.offset, count);
            let mut bytes = Vec::new();
            while let Some(record) = reader.next()? {
                count += 1;
                bytes.extend_from_slice(&reader.entries.last);
                let mixed = record.entry.path.iter().fold(0u32, |mixed, byte| {
                    (mixed.rotate_left(5) ^ u32::from(*byte)).wrapping_mul(0x9e37_79b1)
                });
                if mixed < u32::MAX / PAGE_ENTRIES || reader.entries.offset - offset >= PAGE_BYTES {
                    break;
                }
            }
            if count == first {
                return Ok(pages);
            }
            let (hash, length) = (blake3::hash(&bytes).into(), reader.entries.offset - offset);
            pages.push(ManifestPage {
                hash,
                offset,
                length,
                notes_offset,
                first,
            });
        }
    }

    /// The same manifest with a new file of hashes, if most of the old one is unused.
    pub(crate) fn compacted(self) -> Result<Self> {
        let used = self.totals.used / BLOCK as u64 * 32 + self.totals.files * 32;
        if self.hashes.end.load(Ordering::Relaxed) < 3 * used + GARBAGE_MIN {
            return Ok(self);
        }
        self.duplicate(&self.hashes.folder)
    }

    /// The same manifest in new files in `folder`.
    pub(crate) fn duplicate(&self, folder: &Path) -> Result<Self> {
        self.rewrite(folder, |_| {})
    }

    /// The manifest of a mirror as one of its live folder, in new files in `folder`.
    pub(crate) fn of_live_folder(&self, folder: &Path) -> Result<Self> {
        self.rewrite(folder, |note| note.stamp = note.live_stamp.take())
    }

    fn rewrite(&self, folder: &Path, change: fn(&mut LocalNote)) -> Result<Self> {
        let mut writer = ManifestWriter::new(HashFile::create(folder)?)?;
        let mut reader = self.read();
        while let Some(mut record) = reader.next()? {
            let mut offsets = Vec::new();
            for (number, _) in record.entry.segments() {
                // Damaged hashes stay damaged, and their next reader notices it.
                let blocks = self.hashes.load(&record, number).unwrap_or_default();
                offsets.push(writer.hashes.store(number, &blocks, None)?.offset);
            }
            record.note.offsets = offsets;
            change(&mut record.note);
            writer.push(&record)?;
        }
        writer.finish()
    }
}

pub(crate) struct ManifestReader {
    entries: RecordReader,
    notes: RecordReader,
    ahead: Option<ManifestRecord>,
}

impl ManifestReader {
    pub(crate) fn next(&mut self) -> Result<Option<ManifestRecord>> {
        if self.ahead.is_some() {
            return Ok(self.ahead.take());
        }
        let Some(mut entry) = self.entries.next::<Entry>()? else {
            return Ok(None);
        };
        // Earlier releases have stored the second names of ACLs on XFS.
        entry.attributes.retain(|attribute| is_portable(&attribute.name));
        Ok(Some(ManifestRecord {
            entry,
            note: self.notes.next()?.unwrap_or_default(),
        }))
    }

    /// The next record, unless it comes after `path`.
    pub(crate) fn next_up_to(&mut self, path: &[u8]) -> Result<Option<ManifestRecord>> {
        self.ahead = self.next()?;
        Ok(self
            .ahead
            .take_if(|record| order(&record.entry.path, path).is_le()))
    }

    /// Skips to the record of `path`. Paths must be asked for in order.
    pub(crate) fn find(&mut self, path: &[u8]) -> Result<Option<ManifestRecord>> {
        while let Some(record) = self.next_up_to(path)? {
            if record.entry.path == path {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }
}
