//! Fetches the data of files that are being restored, checks it, and writes it with holes.

use std::fs::File;
use std::io;
use std::num::NonZeroU32;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use parking_lot::Mutex;
use rustic_core::{DataId, FileType, Id, IndexedFullStatus, Repository, RusticProgress};

use crate::activity::damaged;
use crate::backend::{changed, cut, name_of};
use crate::cipher::id_of;
use crate::repository::OpenRepository;
use crate::store::DAMAGE_MARK;

/// Number of requests at the same time.
const REQUESTS: usize = 4;
/// Bytes of one request, unless one blob is larger.
const REQUEST_MAX: u64 = 4 << 20;
/// Unneeded bytes between two blobs that cost less than another request.
const GAP_MAX: u64 = 256 << 10;
/// A block of zeros of this size becomes a hole.
const BLOCK: usize = 4096;

/// A part of a file, and its blob in the repository.
pub(crate) struct FilePiece {
    /// Absent: the data is only checked.
    pub(crate) file: Option<Arc<File>>,
    pub(crate) offset: u64,
    pub(crate) blob: Id,
    pub(crate) pack: Id,
    pub(crate) in_pack: Range<u64>,
    /// The size of the data, if it is compressed.
    pub(crate) unpacked: Option<NonZeroU32>,
}

impl FilePiece {
    /// Looks a blob up in the index. Returns its piece, which has no file yet, and the length of its data.
    pub(crate) fn of(
        repository: &OpenRepository,
        rustic: &Repository<IndexedFullStatus>,
        blob: &DataId,
    ) -> Result<(Self, u64), String> {
        let entry = repository.activity.judge(rustic.get_index_entry(blob))?;
        let start = u64::from(entry.location.offset);
        let piece = Self {
            file: None,
            offset: 0,
            blob: **blob,
            pack: *entry.pack,
            in_pack: start..start + u64::from(entry.location.length),
            unpacked: entry.location.uncompressed_length,
        };
        Ok((piece, u64::from(entry.data_length())))
    }
}

/// The error for a failed write.
pub(crate) fn unwritable(what: impl std::fmt::Display, error: &io::Error) -> String {
    format!("cannot write {what}: {error}: check the disk of the node and its free space")
}

/// Writes the blocks that are not zero. The file has its full length already.
fn write_sparse(file: &File, offset: u64, data: &[u8]) -> io::Result<()> {
    let (mut begin, mut end) = (0, 0);
    while end < data.len() {
        let in_block = usize::try_from((offset + end as u64) % BLOCK as u64).unwrap_or_default();
        let block = &data[end..data.len().min(end + BLOCK - in_block)];
        if block == &[0; BLOCK][..block.len()] {
            file.write_all_at(&data[begin..end], offset + begin as u64)?;
            begin = end + block.len();
        }
        end += block.len();
    }
    file.write_all_at(&data[begin..], offset + begin as u64)
}

/// Fills pieces that are near each other in one pack.
fn fill_near(repository: &OpenRepository, pieces: &[FilePiece]) -> Result<(), String> {
    let [first, ..] = pieces else { return Ok(()) };
    let (start, end) = (
        first.in_pack.start,
        pieces.iter().map(|piece| piece.in_pack.end).max(),
    );
    let name = name_of(FileType::Pack, &first.pack);
    let bytes = repository.store.read(&name, end.map(|end| start..end))?;
    let bytes = bytes.ok_or_else(|| damaged(&format!("{name} is missing")))?;
    for uses in pieces.chunk_by(|a, b| a.blob == b.blob) {
        let unpack = |piece: &FilePiece| {
            let plain = repository.cipher.open(&cut(&bytes, start, &piece.in_pack)?)?;
            let data = match piece.unpacked {
                Some(size) => zstd::bulk::decompress(&plain, size.get() as usize).ok()?,
                None => plain,
            };
            (id_of(&data) == piece.blob).then_some(data)
        };
        let Some(data) = unpack(&uses[0]) else {
            // The key of a restore may be unable to write, and the damage is the error that matters.
            let _ = repository.store.write(DAMAGE_MARK, vec![name.into()]);
            return Err(changed(&first.pack));
        };
        for piece in uses {
            if let Some(file) = &piece.file {
                write_sparse(file, piece.offset, &data).map_err(|error| unwritable("a file", &error))?;
            }
            repository.activity.inc(data.len() as u64);
        }
    }
    Ok(())
}

/// Fills the pieces with few requests.
pub(crate) fn fill(repository: &OpenRepository, mut pieces: Vec<FilePiece>) -> Result<(), String> {
    pieces.sort_unstable_by_key(|piece| (piece.pack, piece.in_pack.start));
    let mut rest = &pieces[..];
    let requests = Mutex::new(std::iter::from_fn(|| {
        let first = rest.first()?;
        let is_near = |pair: &&[FilePiece]| {
            pair[1].pack == first.pack
                && pair[1].in_pack.start <= pair[0].in_pack.end + GAP_MAX
                && (pair[1].in_pack.end <= first.in_pack.start + REQUEST_MAX || pair[1].blob == pair[0].blob)
        };
        let count = 1 + rest.windows(2).take_while(is_near).count();
        rest.split_off(..count)
    }));
    let work = || {
        let next = || requests.lock().next();
        while let Some(near) = next() {
            let _ = repository.activity.attempt(|| fill_near(repository, near));
        }
    };
    std::thread::scope(|scope| (0..REQUESTS).for_each(|_| drop(scope.spawn(work))));
    repository.activity.step()
}
