//! Snapshot files. A snapshot is encrypted piece by piece, and its file gets its name only when it is complete.
//!
//! The encryption binds each piece to its number, to the header of the file, and to whether it is the last piece. So
//! missing, repeated or swapped pieces, and pieces of other files, cannot be decrypted. Managers have different keys,
//! so they send each other the decrypted content: the sender calls [`SnapshotFile::next_piece`], and the receiver calls
//! [`SnapshotWriter::write`].

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use files::TemporaryFile;

use super::error::{LogError, io_error};
use super::key_ring::KeyRing;
use super::replace::{remove_leftover, sync_dir};
use crate::raft::crypto::seal::{Cipher, NONCE_BYTES, SALT_BYTES, TAG_BYTES};
use crate::raft::types::SnapshotOf;
use crate::random::random_bytes;

/// Maximum size of a piece in bytes. It is small compared with the memory and the 4 MiB limit of gRPC, and large
/// compared with the authentication tag of a piece.
pub(crate) const PIECE_BYTES: usize = 256 * 1024;
/// First bytes of a snapshot without encryption, which old versions wrote.
pub(crate) const PLAIN_MAGIC: [u8; 8] = *b"RSWSNP\r\n";

const MAGIC: [u8; 8] = *b"RSWSNS\r\n";
const FORMAT: u32 = 1;
const HEADER_BYTES: usize = 64;
/// The purpose from which the keys of snapshots are derived.
const PURPOSE: &[u8] = b"rswarm raft snapshot";

/// A snapshot in the form that openraft uses.
pub(crate) type Snapshot = SnapshotOf<SnapshotFile>;

/// Returns the path of the snapshot in the folder of a Raft log.
pub(crate) fn path_in(dir: &Path) -> PathBuf {
    dir.join("snapshot")
}

/// Removes unfinished snapshots, which a crash left behind.
pub(crate) fn remove_unfinished(dir: &Path) -> Result<(), LogError> {
    for entry in std::fs::read_dir(dir).map_err(io_error("list", dir))? {
        let entry = entry.map_err(io_error("list", dir))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with("snapshot") && name.ends_with(".tmp") {
            remove_leftover(&entry.path())?;
        }
    }
    Ok(())
}

/// Reads the number of the data key that encrypts a snapshot. 0 means that an old version wrote the snapshot without
/// encryption. Returns none if there is no snapshot.
pub(crate) fn key_of(path: &Path) -> Result<Option<u32>, LogError> {
    let mut bytes = Vec::with_capacity(HEADER_BYTES);
    match File::open(path) {
        Ok(file) => file.take(HEADER_BYTES as u64).read_to_end(&mut bytes),
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => Err(e),
    }
    .map_err(io_error("read the snapshot", path))?;
    if bytes.starts_with(&PLAIN_MAGIC) {
        return Ok(Some(0));
    }
    Ok(Some(SnapshotFileHeader::decode(path, &bytes)?.key))
}

struct SnapshotFileHeader {
    key: u32,
    salt: [u8; SALT_BYTES],
}

impl SnapshotFileHeader {
    fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&FORMAT.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.key.to_le_bytes());
        bytes[16..16 + SALT_BYTES].copy_from_slice(&self.salt);
        let crc = crc32fast::hash(&bytes[..60]);
        bytes[60..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    fn decode(path: &Path, bytes: &[u8]) -> Result<Self, LogError> {
        let corrupt = |why: &str| corrupt_at(path, 0, why);
        let word = |at: usize| {
            let word = bytes.get(at..at + 4)?;
            word.try_into().ok().map(u32::from_le_bytes)
        };
        let header = bytes
            .get(..HEADER_BYTES)
            .ok_or_else(|| corrupt("its header is incomplete"))?;
        if header[..8] != MAGIC {
            return Err(corrupt("it does not start like a snapshot"));
        }
        if word(60) != Some(crc32fast::hash(&header[..60])) {
            return Err(corrupt("the checksum of its header is wrong"));
        }
        let found = word(8).unwrap_or(0);
        if found != FORMAT {
            return Err(LogError::Format {
                path: path.to_path_buf(),
                found,
                known: FORMAT,
            });
        }
        let mut salt = [0; SALT_BYTES];
        salt.copy_from_slice(&header[16..16 + SALT_BYTES]);
        Ok(Self {
            key: word(12).unwrap_or(0),
            salt,
        })
    }

    fn cipher(&self, path: &Path, keys: &KeyRing) -> Result<Cipher, LogError> {
        let cipher = keys.cipher(self.key, &self.salt, PURPOSE);
        cipher.ok_or_else(|| LogError::UnknownKey {
            path: path.to_path_buf(),
            key: self.key,
        })
    }
}

fn corrupt_at(path: &Path, offset: u64, why: &str) -> LogError {
    LogError::Corrupt {
        path: path.to_path_buf(),
        offset,
        why: why.into(),
    }
}

/// Returns the nonce for a piece of a snapshot. Each snapshot has its own key, so the number of the piece is a safe
/// nonce.
fn nonce(piece: u64, last: bool) -> [u8; NONCE_BYTES] {
    let mut nonce = [0; NONCE_BYTES];
    nonce[..8].copy_from_slice(&piece.to_le_bytes());
    nonce[8] = u8::from(last);
    nonce
}

/// A complete snapshot on the disk, open for reading. If the snapshot was never installed, its file is removed when
/// this value is dropped.
pub(crate) struct SnapshotFile {
    path: PathBuf,
    temporary: Option<TemporaryFile>,
    file: File,
    header: [u8; HEADER_BYTES],
    cipher: Cipher,
    len: u64,
    at: u64,
    piece: u64,
}

impl std::fmt::Debug for SnapshotFile {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            out,
            "snapshot {} at byte {} of {}",
            self.path.display(),
            self.at,
            self.len
        )
    }
}

impl SnapshotFile {
    /// Opens the snapshot at `path`. Returns none if the file does not exist.
    pub(crate) fn open(path: &Path, keys: &KeyRing) -> Result<Option<Self>, LogError> {
        let file = match File::open(path) {
            Ok(file) => file,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(io_error("open the snapshot", path)(e)),
        };
        let mut bytes = Vec::with_capacity(HEADER_BYTES);
        let read = || -> io::Result<u64> {
            (&file).take(HEADER_BYTES as u64).read_to_end(&mut bytes)?;
            Ok(file.metadata()?.len())
        };
        let len = { read }().map_err(io_error("read the snapshot", path))?;
        let header = SnapshotFileHeader::decode(path, &bytes)?;
        Ok(Some(Self {
            path: path.to_path_buf(),
            temporary: None,
            file,
            header: header.encode(),
            cipher: header.cipher(path, keys)?,
            len,
            at: HEADER_BYTES as u64,
            piece: 0,
        }))
    }

    /// Reads the next piece of the content, at most 256 KiB. Returns none after the last piece.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] with a [`LogError::Corrupt`] inside when the file is damaged; otherwise the error
    /// of the operating system.
    pub(crate) fn next_piece(&mut self) -> io::Result<Option<Vec<u8>>> {
        let rest = self.len - self.at;
        if rest == 0 && self.piece > 0 {
            return Ok(None);
        }
        let damaged =
            |why: &str| io::Error::new(io::ErrorKind::InvalidData, corrupt_at(&self.path, self.at, why));
        let full = PIECE_BYTES + TAG_BYTES;
        let take = usize::try_from(rest).map_or(full, |rest| rest.min(full));
        let Some(body) = take.checked_sub(TAG_BYTES) else {
            return Err(damaged("its end is missing"));
        };
        let mut bytes = vec![0; take];
        self.file.read_exact_at(&mut bytes, self.at)?;
        let mut tag = [0; TAG_BYTES];
        tag.copy_from_slice(&bytes[body..]);
        bytes.truncate(body);
        let last = take as u64 == rest;
        if !self
            .cipher
            .open_in_place(nonce(self.piece, last), &self.header, &mut bytes, tag)
        {
            return Err(damaged("the piece at this position was changed"));
        }
        self.at += take as u64;
        self.piece += 1;
        Ok(Some(bytes))
    }

    /// Goes back to the first piece.
    pub(crate) fn rewind(&mut self) {
        self.at = HEADER_BYTES as u64;
        self.piece = 0;
    }

    /// Returns the path of the file, for messages.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a reader for the rest of the content.
    pub(crate) fn reader(&mut self) -> PieceReader<'_> {
        PieceReader {
            file: self,
            piece: Vec::new(),
            at: 0,
        }
    }

    /// Makes this snapshot the present snapshot of the log in `dir`. After a crash, either the old or the new snapshot
    /// exists completely.
    pub(crate) fn install(&mut self, dir: &Path, keys: &KeyRing) -> io::Result<()> {
        if self.path.parent() != Some(dir) {
            // The snapshot comes from a folder with other keys, so it is encrypted again.
            self.rewind();
            let mut copy = SnapshotWriter::create(dir, keys)?;
            while let Some(piece) = self.next_piece()? {
                copy.write(&piece)?;
            }
            return copy.finish()?.install(dir, keys);
        }
        let Some(temporary) = &mut self.temporary else {
            return Ok(()); // This snapshot is installed already.
        };
        let path = path_in(dir);
        crash::point("snap.before_rename");
        temporary.rename(&path)?;
        self.temporary = None;
        self.path = path;
        crash::point("snap.before_dirsync");
        sync_dir(dir).map_err(io::Error::other)
    }
}

/// Reads the content of a snapshot as a stream. Only one piece is in memory.
pub(crate) struct PieceReader<'a> {
    file: &'a mut SnapshotFile,
    piece: Vec<u8>,
    at: usize,
}

impl Read for PieceReader<'_> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while self.at == self.piece.len() {
            match self.file.next_piece()? {
                None => return Ok(0),
                Some(piece) => (self.piece, self.at) = (piece, 0),
            }
        }
        let from = &self.piece[self.at..];
        let len = from.len().min(to.len());
        to[..len].copy_from_slice(&from[..len]);
        self.at += len;
        Ok(len)
    }
}

/// A snapshot that is being written. If it is dropped before [`Self::finish`], its file is removed.
pub(crate) struct SnapshotWriter {
    temporary: TemporaryFile,
    file: File,
    header: [u8; HEADER_BYTES],
    cipher: Cipher,
    /// The next piece, which is not full yet.
    buffer: Vec<u8>,
    piece: u64,
}

impl std::fmt::Debug for SnapshotWriter {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            out,
            "snapshot {}, piece {}",
            self.temporary.path().display(),
            self.piece
        )
    }
}

impl SnapshotWriter {
    /// Starts a new snapshot in the folder of a Raft log. The snapshot is encrypted with the newest data key.
    ///
    /// # Errors
    /// The error of the operating system, also for [`Self::write`] and [`Self::finish`]. After
    /// [`io::ErrorKind::StorageFull`], the caller can try again.
    pub(crate) fn create(dir: &Path, keys: &KeyRing) -> io::Result<Self> {
        let name: [u8; 8] = random_bytes();
        let path = dir.join(format!("snapshot-{:016x}.tmp", u64::from_le_bytes(name)));
        let header = SnapshotFileHeader {
            key: keys.newest(),
            salt: random_bytes(),
        };
        let cipher = header.cipher(&path, keys).map_err(io::Error::other)?;
        let (temporary, mut file) = TemporaryFile::create(path, files::PRIVATE)?;
        let header = header.encode();
        file.write_all(&header)?;
        Ok(Self {
            temporary,
            file,
            header,
            cipher,
            buffer: Vec::with_capacity(PIECE_BYTES + TAG_BYTES),
            piece: 0,
        })
    }

    /// Adds `bytes` to the content of the snapshot.
    pub(crate) fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            // More bytes follow, so the full piece is not the last one.
            if self.buffer.len() == PIECE_BYTES {
                self.seal(false)?;
                crash::point("snap.mid_write");
            }
            let (now, later) = bytes.split_at(bytes.len().min(PIECE_BYTES - self.buffer.len()));
            self.buffer.extend_from_slice(now);
            bytes = later;
        }
        Ok(())
    }

    fn seal(&mut self, last: bool) -> io::Result<()> {
        let nonce = nonce(self.piece, last);
        let tag = self.cipher.seal_in_place(nonce, &self.header, &mut self.buffer)?;
        self.buffer.extend_from_slice(&tag);
        // The number grows also when the write below fails, because a nonce must not be used twice.
        self.piece += 1;
        self.file.write_all(&self.buffer)?;
        self.buffer.clear();
        Ok(())
    }

    /// Completes the snapshot and makes it durable. [`SnapshotFile::install`] then makes it the present snapshot of the
    /// log.
    pub(crate) fn finish(mut self) -> io::Result<SnapshotFile> {
        self.seal(true)?;
        self.file.sync_all()?;
        Ok(SnapshotFile {
            path: self.temporary.path().to_owned(),
            len: self.file.metadata()?.len(),
            temporary: Some(self.temporary),
            file: self.file,
            header: self.header,
            cipher: self.cipher,
            at: HEADER_BYTES as u64,
            piece: 0,
        })
    }
}

impl Write for SnapshotWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Self::write(self, bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
#[path = "snapshot_tests.rs"]
mod tests;
