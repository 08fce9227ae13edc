//! Segment files of the Raft log: their format, and which damage is repaired or refused.
//!
//! A segment is a preallocated file with a header and frames. Each frame is written with one fdatasync, and the next
//! frame is written only when the previous frame is durable. So if an intact frame follows a damaged frame, the damaged
//! frame was acknowledged and damaged later, and the log is refused. If no intact frame follows, a crash may have
//! interrupted the write. Such a write was never acknowledged, and its frame is removed, unless the mark
//! (`synced_mark.rs`) shows that the frame was durable.
//!
//! The body of a frame is encrypted and bound to its segment, its number and its length. The checksum covers the
//! encrypted bytes. So an interrupted write has a wrong checksum. A frame that was moved or replaced has the right
//! checksum but cannot be decrypted, and the log is refused. Segments of old versions, which did not encrypt, can still
//! be read.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::error::{LogError, io_error, is_full};
use super::key_ring::KeyRing;
use super::replace::{remove_leftover, sync_dir};
use super::reserve;
use crate::raft::crypto::seal::{Cipher, NONCE_BYTES, SALT_BYTES, TAG_BYTES};
use crate::random::random_bytes;

/// Size of a segment in bytes. It is large enough that new segments are rare, and small enough that the space of purged
/// entries is free soon.
pub(crate) const SEGMENT_BYTES: u64 = 8 * 1024 * 1024;
/// Maximum size of the body of a frame in bytes. rswarm never writes a longer body, so a greater length means damage.
pub(crate) const FRAME_MAX: usize = 64 * 1024 * 1024;

const SEGMENT_MAGIC: [u8; 8] = *b"RSWSEG\r\n";
const FORMAT: u32 = 1;
const HEADER_BYTES: usize = 64;
const FRAME_MAGIC: u32 = 0x5257_4652;
const FRAME_HEADER: usize = 24;
const ALIGN: usize = 8;
/// Number of bytes that the encryption adds to the body of a frame.
const SEAL_BYTES: usize = NONCE_BYTES + TAG_BYTES;
/// The purpose from which the keys of segments are derived.
const PURPOSE: &[u8] = b"rswarm raft segment";

/// Incomplete frame at the end of the log. A crash interrupted its write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TornTail {
    /// Path of the segment.
    pub path: PathBuf,
    /// Position in the segment at which the log ends after the frame was removed.
    pub offset: u64,
}

/// Content of one segment.
pub(crate) struct ScannedSegment {
    /// The bodies of the frames, oldest first. The first one is the checkpoint.
    pub(crate) bodies: Vec<Vec<u8>>,
    /// Number of the frame that will be written next.
    pub(crate) next_seq: u64,
    /// Position at which the next frame will be written, in bytes.
    pub(crate) end: u64,
    /// Length of the file in bytes.
    pub(crate) size: u64,
    /// The incomplete frame at the end, if there is one.
    pub(crate) torn: Option<TornTail>,
    /// Number of the data key that encrypts the segment. 0 means that the segment is not encrypted.
    pub(crate) key: u32,
    /// Key that decrypts the frames. None if the segment is not encrypted.
    pub(crate) cipher: Option<Cipher>,
}

/// Header at the start of a segment.
struct SegmentHeader {
    key: u32,
    number: u64,
    first_seq: u64,
    salt: [u8; SALT_BYTES],
}

/// Reads the number of the data key that encrypts a segment. 0 means that the segment is not encrypted.
pub(crate) fn key_of(path: &Path, number: u64) -> Result<u32, LogError> {
    let mut bytes = Vec::with_capacity(HEADER_BYTES);
    File::open(path)
        .and_then(|f| f.take(HEADER_BYTES as u64).read_to_end(&mut bytes))
        .map_err(io_error("read", path))?;
    Ok(read_header(path, &bytes, number)?.key)
}

/// Reads a segment. `expect_seq` is the number that the first frame must have. Only the `last` segment may end with an
/// incomplete frame.
pub(crate) fn scan(
    path: &Path,
    number: u64,
    expect_seq: Option<u64>,
    last: bool,
    keys: &KeyRing,
) -> Result<ScannedSegment, LogError> {
    let bytes = read_from_disk(path, last).map_err(io_error("read", path))?;
    let corrupt = |offset: usize, why: String| LogError::Corrupt {
        path: path.to_path_buf(),
        offset: offset as u64,
        why,
    };
    let header = read_header(path, &bytes, number)?;
    let cipher = header.cipher(path, keys)?;
    let mut seq = header.first_seq;
    if let Some(expected) = expect_seq.filter(|e| *e != seq) {
        return Err(corrupt(
            0,
            format!(
                "its first frame has the number {seq}, but the next frame must have the number {expected}"
            ),
        ));
    }
    let mut bodies = Vec::new();
    let mut at = HEADER_BYTES;
    let mut torn = None;
    loop {
        if let Some(body) = frame_at(&bytes, at, |found| found == seq) {
            let opened = match &cipher {
                None => Some(body.to_vec()),
                Some(cipher) => cipher.open(&place(number, seq, body.len()), body),
            };
            let on_disk = body.len();
            bodies.push(opened.ok_or_else(|| {
                corrupt(
                    at,
                    "the checksum of a frame is right, but the frame was not encrypted for this place".into(),
                )
            })?);
            at += frame_len(on_disk);
            seq += 1;
            continue;
        }
        let tail = bytes.get(at..).unwrap_or_default();
        if tail.iter().all(|b| *b == 0) {
            break;
        }
        if let Some(later) = (at + ALIGN..bytes.len())
            .step_by(ALIGN)
            .find(|o| frame_at(&bytes, *o, |found| found > seq).is_some())
        {
            return Err(corrupt(
                at,
                format!("an acknowledged frame is damaged: an intact frame follows it at offset {later}"),
            ));
        }
        if !last {
            return Err(corrupt(
                at,
                "an acknowledged frame is damaged: a later segment exists".into(),
            ));
        }
        torn = Some(TornTail {
            path: path.to_path_buf(),
            offset: at as u64,
        });
        break;
    }
    if bodies.is_empty() {
        // The checkpoint was durable before the file got its name, so it cannot be missing after a crash.
        return Err(corrupt(at, "the checkpoint at its start is missing".into()));
    }
    Ok(ScannedSegment {
        bodies,
        next_seq: seq,
        end: at as u64,
        size: bytes.len() as u64,
        torn,
        key: header.key,
        cipher,
    })
}

/// Reads a file. The last segment is read from the disk and not from the page cache: after a failed fdatasync the cache
/// may contain data that the disk never got, and a later fdatasync would not write it either.
fn read_from_disk(path: &Path, last: bool) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    if last {
        // Data of a killed process is written to the disk first, because only written data can be dropped from the
        // cache.
        file.sync_all()?;
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

impl SegmentHeader {
    /// Derives the key that encrypts the frames. None if the segment is not encrypted.
    fn cipher(&self, path: &Path, keys: &KeyRing) -> Result<Option<Cipher>, LogError> {
        if self.key == 0 {
            return Ok(None);
        }
        let cipher = keys.cipher(self.key, &self.salt, PURPOSE);
        cipher.map(Some).ok_or_else(|| LogError::UnknownKey {
            path: path.to_path_buf(),
            key: self.key,
        })
    }

    fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut header = [0u8; HEADER_BYTES];
        header[..8].copy_from_slice(&SEGMENT_MAGIC);
        header[8..12].copy_from_slice(&FORMAT.to_le_bytes());
        header[12..16].copy_from_slice(&self.key.to_le_bytes());
        header[16..24].copy_from_slice(&self.number.to_le_bytes());
        header[24..32].copy_from_slice(&self.first_seq.to_le_bytes());
        header[32..32 + SALT_BYTES].copy_from_slice(&self.salt);
        let crc = crc32fast::hash(&header[..60]);
        header[60..].copy_from_slice(&crc.to_le_bytes());
        header
    }
}

/// Returns the place of a frame, to which the encryption binds the frame: its segment, its number and its length.
fn place(number: u64, seq: u64, len: usize) -> [u8; 24] {
    let mut place = [0; 24];
    place[..8].copy_from_slice(&number.to_le_bytes());
    place[8..16].copy_from_slice(&seq.to_le_bytes());
    place[16..].copy_from_slice(&(len as u64).to_le_bytes());
    place
}

fn read_header(path: &Path, bytes: &[u8], number: u64) -> Result<SegmentHeader, LogError> {
    let corrupt = |why: &str| LogError::Corrupt {
        path: path.to_path_buf(),
        offset: 0,
        why: why.into(),
    };
    let header = bytes
        .get(..HEADER_BYTES)
        .ok_or_else(|| corrupt("the header is incomplete"))?;
    if header[..8] != SEGMENT_MAGIC {
        return Err(corrupt("it does not start like a segment"));
    }
    if u32_at(header, 60) != Some(crc32fast::hash(&header[..60])) {
        return Err(corrupt("the checksum of the header is wrong"));
    }
    let format = u32_at(header, 8).unwrap_or(0);
    if format != FORMAT {
        return Err(LogError::Format {
            path: path.to_path_buf(),
            found: format,
            known: FORMAT,
        });
    }
    if u64_at(header, 16) != Some(number) {
        return Err(corrupt(
            "the segment number in its header differs from its file name",
        ));
    }
    let mut salt = [0; SALT_BYTES];
    salt.copy_from_slice(&header[32..32 + SALT_BYTES]);
    Ok(SegmentHeader {
        key: u32_at(header, 12).unwrap_or(0),
        number,
        first_seq: u64_at(header, 24).unwrap_or(0),
        salt,
    })
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..at + 4)?.try_into().ok().map(u32::from_le_bytes)
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..at + 8)?.try_into().ok().map(u64::from_le_bytes)
}

fn frame_len(body: usize) -> usize {
    (FRAME_HEADER + body).next_multiple_of(ALIGN)
}

fn checksum(seq: u64, len: u32, body: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&seq.to_le_bytes());
    crc.update(&len.to_le_bytes());
    crc.update(body);
    crc.finalize()
}

/// Returns the body of the frame at offset `at`, if a complete frame starts there and `wanted` accepts its number.
fn frame_at(bytes: &[u8], at: usize, wanted: impl Fn(u64) -> bool) -> Option<&[u8]> {
    if u32_at(bytes, at)? != FRAME_MAGIC {
        return None;
    }
    let len = u32_at(bytes, at + 4)?;
    let seq = u64_at(bytes, at + 8)?;
    if len as usize > FRAME_MAX || !wanted(seq) {
        return None;
    }
    let end = at + FRAME_HEADER + len as usize;
    let body = bytes.get(at + FRAME_HEADER..end)?;
    let unused = bytes.get(end..at + frame_len(len as usize))?;
    let whole = u32_at(bytes, at + 20)? == 0 && unused.iter().all(|b| *b == 0);
    (whole && u32_at(bytes, at + 16)? == checksum(seq, len, body)).then_some(body)
}

/// Encodes a frame with an encrypted body.
fn seal_frame(cipher: &Cipher, number: u64, seq: u64, body: &[u8]) -> Result<Vec<u8>, io::Error> {
    let sealed = body.len() + SEAL_BYTES;
    let len = u32::try_from(sealed)
        .ok()
        .filter(|_| sealed <= FRAME_MAX)
        .ok_or_else(|| io::Error::other("a frame of the raft log would be longer than 64 MiB"))?;
    let nonce: [u8; NONCE_BYTES] = random_bytes();
    let mut frame = Vec::with_capacity(frame_len(sealed));
    frame.extend_from_slice(&FRAME_MAGIC.to_le_bytes());
    frame.extend_from_slice(&len.to_le_bytes());
    frame.extend_from_slice(&seq.to_le_bytes());
    // Bytes 16 to 19 are the checksum, and bytes 20 to 23 are not used.
    frame.extend_from_slice(&[0; 8]);
    frame.extend_from_slice(&nonce);
    frame.extend_from_slice(body);
    let plain = &mut frame[FRAME_HEADER + NONCE_BYTES..];
    let tag = cipher.seal_in_place(nonce, &place(number, seq, sealed), plain)?;
    frame.extend_from_slice(&tag);
    let crc = checksum(seq, len, &frame[FRAME_HEADER..]);
    frame[16..20].copy_from_slice(&crc.to_le_bytes());
    frame.resize(frame_len(sealed), 0);
    Ok(frame)
}

/// Returns the path of segment `number`.
pub(crate) fn segment_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016x}.seg"))
}

/// Removes unfinished new segments, which a crash left behind.
pub(crate) fn remove_unfinished(dir: &Path) -> Result<(), LogError> {
    for entry in std::fs::read_dir(dir).map_err(io_error("list", dir))? {
        let entry = entry.map_err(io_error("list", dir))?;
        if entry.file_name().to_string_lossy().ends_with(".seg.tmp") {
            remove_leftover(&entry.path())?;
        }
    }
    Ok(())
}

/// Returns the numbers of the segments in a folder, lowest first.
pub(crate) fn list(dir: &Path) -> Result<Vec<u64>, LogError> {
    let mut numbers = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(io_error("list", dir))? {
        let entry = entry.map_err(io_error("list", dir))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if let Some(number) = name.strip_suffix(".seg") {
            numbers.push(u64::from_str_radix(number, 16).map_err(|_| LogError::Corrupt {
                path: entry.path(),
                offset: 0,
                why: "its name is not the name of a segment".into(),
            })?);
        }
    }
    numbers.sort_unstable();
    if let Some(gap) = numbers.windows(2).find(|w| w[0] + 1 != w[1]) {
        return Err(LogError::Corrupt {
            path: segment_path(dir, gap[0] + 1),
            offset: 0,
            why: "this segment is missing between two others".into(),
        });
    }
    Ok(numbers)
}

/// The segment to which new frames are written.
pub(crate) struct ActiveSegment {
    file: File,
    path: PathBuf,
    /// Number of the segment.
    pub(crate) number: u64,
    /// Number of the data key that encrypts the segment.
    pub(crate) key: u32,
    cipher: Cipher,
    next_seq: u64,
    at: u64,
    size: u64,
}

impl ActiveSegment {
    /// Creates segment `number` with a checkpoint, and with space for a frame whose body has `room` bytes. The file
    /// gets its name only when it is complete and durable. On a full disk, the segment is made from the reserve.
    ///
    /// # Errors
    /// [`LogError::Full`] when the disk is full. Then nothing was created, and the caller can try again.
    pub(crate) fn create(
        dir: &Path,
        keys: &KeyRing,
        number: u64,
        first_seq: u64,
        checkpoint: &[u8],
        room: usize,
    ) -> Result<Self, LogError> {
        let path = segment_path(dir, number);
        let temporary = dir.join(format!("{number:016x}.seg.tmp"));
        let key = keys.newest();
        let salt = random_bytes();
        let header = SegmentHeader {
            key,
            number,
            first_seq,
            salt,
        };
        let cipher = keys
            .cipher(key, &salt, PURPOSE)
            .ok_or_else(|| LogError::UnknownKey {
                path: path.clone(),
                key,
            })?;
        let frame =
            seal_frame(&cipher, number, first_seq, checkpoint).map_err(io_error("start a segment", &path))?;
        let at = (HEADER_BYTES + frame.len()) as u64;
        let size = SEGMENT_BYTES.max(at + frame_len(room + SEAL_BYTES) as u64);
        let fill = |file: &File| {
            file.write_all_at(&header.encode(), 0)?;
            file.write_all_at(&frame, HEADER_BYTES as u64)?;
            file.sync_all()
        };
        let from_free_space = || -> io::Result<File> {
            let (mut temporary, file) = files::TemporaryFile::create(temporary.clone(), files::PRIVATE)?;
            reserve::allocate(&file, size)?;
            fill(&file)?;
            temporary.rename(&path)?;
            Ok(file)
        };
        let from_reserve = || -> io::Result<File> {
            let file = reserve::take(dir, &temporary)?;
            fill(&file)?;
            std::fs::rename(&temporary, &path)?;
            Ok(file)
        };
        let file = match from_free_space() {
            Err(e) if is_full(&e) && size == SEGMENT_BYTES && reserve::path_in(dir).exists() => {
                from_reserve()
            }
            made => made,
        };
        let file = file.map_err(io_error("create a segment", &path))?;
        sync_dir(dir)?;
        Ok(Self {
            file,
            path,
            number,
            key,
            cipher,
            next_seq: first_seq + 1,
            at,
            size,
        })
    }

    /// Continues a segment that was read and repaired with [`repair`].
    pub(crate) fn resume(
        file: File,
        path: &Path,
        number: u64,
        scanned: &ScannedSegment,
        cipher: Cipher,
    ) -> Self {
        Self {
            file,
            path: path.to_path_buf(),
            number,
            key: scanned.key,
            cipher,
            next_seq: scanned.next_seq,
            at: scanned.end,
            size: SEGMENT_BYTES.max(scanned.size),
        }
    }

    /// Whether a frame whose body has `body` bytes still fits into the segment.
    pub(crate) fn fits(&self, body: usize) -> bool {
        self.at + frame_len(body + SEAL_BYTES) as u64 <= self.size
    }

    /// Returns the number of the next frame.
    pub(crate) fn next_seq(&self) -> u64 {
        self.next_seq
    }

    /// Writes a frame. The caller must call [`ActiveSegment::sync`] next, because the frame is durable only after that.
    /// After [`LogError::Full`], only the same body may be written, which covers the incomplete frame. After another error nothing more
    /// may be written, because the content of the disk is unknown until it is read again.
    pub(crate) fn write(&mut self, body: &[u8]) -> Result<(), LogError> {
        let frame = seal_frame(&self.cipher, self.number, self.next_seq, body)
            .map_err(io_error("append a frame", &self.path))?;
        self.file
            .write_all_at(&frame, self.at)
            .map_err(io_error("append a frame", &self.path))?;
        self.at += frame.len() as u64;
        self.next_seq += 1;
        Ok(())
    }

    /// Makes the last frame durable.
    pub(crate) fn sync(&self) -> Result<(), LogError> {
        sync_data(&self.file).map_err(io_error("fdatasync", &self.path))
    }
}

/// Repairs the last segment: an incomplete frame is overwritten with zeros, so no part of it can be read as a frame
/// later. The other frames are durable already, see [`read_from_disk`].
pub(crate) fn repair(path: &Path, scanned: &ScannedSegment) -> Result<File, LogError> {
    const ZEROS: &[u8] = &[0; 64 * 1024];
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .open(path)
        .map_err(io_error("open", path))?;
    let write = || -> io::Result<()> {
        let mut changed = scanned.torn.is_some();
        if changed {
            let mut at = scanned.end;
            // The file keeps its size, because a full disk might not give the space back.
            while at < scanned.size {
                let rest = usize::try_from(scanned.size - at).unwrap_or(usize::MAX);
                let part = &ZEROS[..rest.min(ZEROS.len())];
                file.write_all_at(part, at)?;
                at += part.len() as u64;
            }
        }
        if scanned.size < SEGMENT_BYTES {
            rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, SEGMENT_BYTES)?;
            changed = true;
        }
        if changed { file.sync_all() } else { Ok(()) }
    };
    write().map_err(io_error("remove an incomplete write", path))?;
    Ok(file)
}

#[cfg(not(test))]
fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data()
}

#[cfg(test)]
pub(crate) use fault::sync_data;

/// A disk that fails, for tests that run in their own process.
#[cfg(test)]
pub(crate) mod fault {
    use super::{File, io};
    use std::sync::atomic::{AtomicU64, Ordering};

    /// Number of disk syncs until a sync fails. 0 means that no sync fails.
    pub(crate) static SYNCS_UNTIL_EIO: AtomicU64 = AtomicU64::new(0);

    pub(crate) fn sync_data(file: &File) -> io::Result<()> {
        let less = |left: u64| left.checked_sub(1);
        if SYNCS_UNTIL_EIO.try_update(Ordering::SeqCst, Ordering::SeqCst, less) == Ok(1) {
            return Err(rustix::io::Errno::IO.into());
        }
        file.sync_data()
    }
}
