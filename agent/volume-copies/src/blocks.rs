//! Cuts the data of a file into blocks and segments, and hashes them.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

/// Bytes of the smallest hole, and of the smallest piece that travels.
pub(crate) const PAGE: usize = 4 << 10;
/// Bytes that have one stored hash.
pub(crate) const BLOCK: usize = 16 << 10;
/// Bytes whose blocks have one hash above them.
pub(crate) const SEGMENT: u64 = 4 << 20;
/// Bytes of one read. They stay in the cache of the processor until they are compared or hashed.
pub(crate) const CHUNK: usize = 4 * BLOCK;

pub(crate) type Hash = [u8; 32];
/// Stands for a block or a segment of zeros. File systems disagree about holes, so a hole and written zeros are the same.
pub(crate) const ZERO: Hash = [0; 32];
/// Stands for a block that differs from every other.
pub(crate) const UNKNOWN: Hash = [0xff; 32];

pub(crate) static ZEROS: [u8; BLOCK] = [0; BLOCK];

/// Whether at most one block has only zeros.
pub(crate) fn is_zero(data: &[u8]) -> bool {
    data == &ZEROS[..data.len()]
}

pub(crate) fn block_hash(data: &[u8]) -> Hash {
    if is_zero(data) {
        ZERO
    } else {
        blake3::hash(data).into()
    }
}

/// The hash of a segment. Most files have one block, and need no second hash.
pub(crate) fn segment_hash(blocks: &[Hash]) -> Hash {
    match blocks {
        [only] => *only,
        _ if is_zero(blocks.as_flattened()) => ZERO,
        _ => blake3::hash(blocks.as_flattened()).into(),
    }
}

/// Bytes in a segment of a file of `size` bytes.
pub(crate) fn segment_length(size: u64, segment: u64) -> usize {
    let length = size.saturating_sub(segment.saturating_mul(SEGMENT)).min(SEGMENT);
    usize::try_from(length).expect("a segment has 4 MiB")
}

/// Bytes in a block of a segment of `length` bytes.
pub(crate) fn block_length(length: usize, block: usize) -> usize {
    length.saturating_sub(block * BLOCK).min(BLOCK)
}

/// Fills `buffer` from `offset`, with zeros beyond the end: a live file may shrink at any time.
pub(crate) fn read_padded(file: &File, mut buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
    while !buffer.is_empty() {
        match file.read_at(buffer, offset) {
            Ok(0) => break,
            Ok(count) => {
                buffer = &mut buffer[count..];
                offset += count as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    buffer.fill(0);
    Ok(())
}

/// The start and the end of the first data between `from` and `size`.
pub(crate) fn next_data(file: &File, from: u64, size: u64) -> io::Result<Option<(u64, u64)>> {
    if from >= size {
        return Ok(None);
    }
    let found =
        seek(file, SeekFrom::Data(from)).and_then(|start| Ok((start, seek(file, SeekFrom::Hole(start))?)));
    match found {
        Ok((start, end)) => Ok((start < size).then_some((start, end.clamp(start + 1, size.max(start + 1))))),
        Err(Errno::NXIO) => Ok(None),
        Err(Errno::INVAL | Errno::NOTSUP) => Ok(Some((from, size))),
        Err(error) => Err(error.into()),
    }
}

/// The segments that are not entirely holes.
pub(crate) fn segments_with_data(file: &File, size: u64) -> io::Result<Vec<u64>> {
    if size <= BLOCK as u64 {
        return Ok((0..size.min(1)).collect());
    }
    let (mut segments, mut next) = (Vec::new(), 0);
    while let Some((start, end)) = next_data(file, next * SEGMENT, size)? {
        next = end.div_ceil(SEGMENT);
        segments.extend(start / SEGMENT..next);
    }
    Ok(segments)
}

/// Reads a segment in steps of `step` bytes, which are whole blocks, and returns the hashes of its blocks.
pub(crate) fn hash_segment(file: &File, size: u64, segment: u64, step: usize) -> io::Result<Vec<Hash>> {
    let length = segment_length(size, segment);
    let mut buffer = vec![0u8; length.min(step) + PAGE];
    // A read past the cache needs an aligned buffer.
    let aligned = buffer.as_ptr().align_offset(PAGE);
    let mut hashes = Vec::with_capacity(length.div_ceil(BLOCK));
    for start in (0..length).step_by(step) {
        let chunk = &mut buffer[aligned..][..step.min(length - start)];
        read_padded(file, chunk, segment * SEGMENT + start as u64)?;
        hashes.extend(chunk.chunks(BLOCK).map(block_hash));
    }
    Ok(hashes)
}
