//! The data keys of a Raft log. The file `keys` contains all keys with which a file in the same folder is encrypted.
//!
//! The file is either readable, or encrypted with the unlock key (autolock), which no disk of the cluster contains in
//! readable form. A readable file protects only backups that do not contain `keys`. When the file is encrypted later,
//! the old data keys were already readable on the disk. Therefore call [`KeyRing::rotate`] after [`KeyRing::seal`]:
//! files that are written afterwards then have a data key that was never readable.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use zeroize::{Zeroize, Zeroizing};

use super::error::{LogError, io_error};
use super::replace::{remove_leftover, replace_file};
use crate::raft::crypto::seal::{Cipher, MasterKey};
use crate::raft::crypto::unlock_key::{UnlockKey, open_bytes, seal_bytes};

/// Maximum number of data keys. Unused keys are removed when the log is opened, so only many rotations without a
/// restart can reach this limit.
const KEYS_MAX: usize = 64;
/// Format version of the file with the data keys.
const FORMAT: u32 = 1;
/// Purpose with which [`seal_bytes`] encrypts the data keys.
const PURPOSE: &str = "rswarm raft data keys";

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct KeyFile {
    #[prost(uint32, tag = "1")]
    format: u32,
    #[prost(oneof = "KeyFileContent", tags = "2, 3")]
    content: Option<KeyFileContent>,
    /// Checksum of the content. It distinguishes a damaged file from a wrong unlock key.
    #[prost(fixed32, tag = "4")]
    crc: u32,
}

#[derive(Clone, PartialEq, prost::Oneof)]
#[prost(skip_debug)]
enum KeyFileContent {
    /// A readable [`RingRecord`].
    #[prost(bytes, tag = "2")]
    Open(Vec<u8>),
    /// A [`RingRecord`] that is encrypted with an unlock key.
    #[prost(bytes, tag = "3")]
    Sealed(Vec<u8>),
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct RingRecord {
    #[prost(message, repeated, tag = "1")]
    keys: Vec<KeyRecord>,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct KeyRecord {
    #[prost(uint32, tag = "1")]
    number: u32,
    #[prost(bytes = "vec", tag = "2")]
    secret: Vec<u8>,
}

macro_rules! hide {
    ($($record:ident),*) => {$(
        impl fmt::Debug for $record {
            fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
                out.write_str(concat!(stringify!($record), "(..)"))
            }
        }
    )*};
}
hide!(KeyFile, KeyFileContent, RingRecord, KeyRecord);

/// Reason why the data keys could not be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The file with the data keys is damaged, or cannot be read or written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The folder already contains data keys. New keys would make the log unreadable.
    #[error(
        "{path} exists already, and is not replaced, because the raft log cannot be read without its keys"
    )]
    Exists {
        /// Path of the file with the data keys.
        path: PathBuf,
    },
    /// The log is encrypted and its keys are missing.
    #[error(
        "{path} is missing, and without it the raft log in the same folder cannot be read: restore it from a backup, or remove \
         the folder and join the cluster again as a new node"
    )]
    Lost {
        /// Path of the file with the data keys.
        path: PathBuf,
    },
    /// The unlock key is wrong. Nothing was changed.
    #[error("this is not the unlock key of {path}. Nothing was changed")]
    WrongKey {
        /// Path of the file with the data keys.
        path: PathBuf,
    },
    /// Another process has changed the file with the data keys. This call changed nothing.
    #[error("another process has replaced or removed {path}: restart this manager")]
    Changed {
        /// Path of the file with the data keys.
        path: PathBuf,
    },
    /// The key ring already has [`KEYS_MAX`] data keys.
    #[error(
        "the raft log in {path} has {KEYS_MAX} data keys, which is the limit: restart this manager, which removes \
         the keys that no file needs"
    )]
    TooMany {
        /// Folder of the Raft log.
        path: PathBuf,
    },
}

/// The data keys of one Raft log. All clones use the same keys. To change the keys of an open log, use the key ring
/// from [`crate::raft::Log::keys`]: a second key ring of the same folder refuses changes as soon as the two differ.
#[derive(Clone)]
pub(crate) struct KeyRing {
    shared: Arc<KeyRingInner>,
}

struct KeyRingInner {
    dir: PathBuf,
    content: Mutex<RingContent>,
}

#[derive(Clone)]
struct RingContent {
    /// Data keys by number. There is at least one key, and new files use the key with the highest number.
    keys: BTreeMap<u32, MasterKey>,
    unlock: Option<UnlockKey>,
    /// Checksum of the file `keys` with this content.
    written: u32,
}

/// State of the data keys in the folder of a Raft log.
pub(crate) enum KeyRingState {
    /// The data keys are readable.
    Ready(KeyRing),
    /// The data keys are encrypted until an operator gives the unlock key.
    Locked(LockedRing),
}

/// Data keys that are encrypted with an unlock key.
pub(crate) struct LockedRing {
    dir: PathBuf,
    sealed: Vec<u8>,
    written: u32,
}

impl fmt::Debug for KeyRing {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ring = self.ring();
        write!(
            out,
            "KeyRing({:?}, locked: {})",
            ring.keys.keys(),
            ring.unlock.is_some()
        )
    }
}

impl fmt::Debug for LockedRing {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "LockedRing({})", self.dir.display())
    }
}

impl fmt::Debug for KeyRingState {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ready(ring) => ring.fmt(out),
            Self::Locked(ring) => ring.fmt(out),
        }
    }
}

fn path_in(dir: &Path) -> PathBuf {
    dir.join("keys")
}

impl KeyRing {
    /// Creates the first data key of a new log in `dir`, and the folder if it is missing.
    ///
    /// # Errors
    /// [`KeyError`]; [`KeyError::Exists`] when the folder already has keys.
    pub(crate) fn create(dir: &Path, unlock: Option<&UnlockKey>) -> Result<Self, KeyError> {
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .map_err(io_error("create the folder", dir))?;
        if path_in(dir).exists() {
            return Err(KeyError::Exists { path: path_in(dir) });
        }
        let mut ring = RingContent {
            keys: BTreeMap::from([(1, MasterKey::random())]),
            unlock: unlock.cloned(),
            written: 0,
        };
        ring.save(dir)?;
        Ok(Self::of(dir, ring))
    }

    /// Reads the data keys in `dir`, or creates the first one. `is_encrypted` tells whether a file needs a key already.
    pub(super) fn read_or_create(
        dir: &Path,
        is_encrypted: impl FnOnce() -> Result<bool, LogError>,
    ) -> Result<KeyRingState, KeyError> {
        let path = path_in(dir);
        // An incomplete new file is removed, because it may contain readable keys that the complete file contains
        // encrypted.
        remove_leftover(&path.with_extension("tmp"))?;
        let bytes = match std::fs::read(&path) {
            Ok(bytes) => Zeroizing::new(bytes),
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
                if is_encrypted()? {
                    return Err(KeyError::Lost { path });
                }
                return Self::create(dir, None).map(KeyRingState::Ready);
            }
            Err(e) => return Err(io_error("read", &path)(e).into()),
        };
        let corrupt = |why: &str| LogError::Corrupt {
            path: path.clone(),
            offset: 0,
            why: why.into(),
        };
        let file = KeyFile::decode(bytes.as_slice()).map_err(|_| corrupt("it is not a file of data keys"))?;
        if file.format > FORMAT {
            let (found, known) = (file.format, FORMAT);
            return Err(LogError::Format { path, found, known }.into());
        }
        if file.format != FORMAT || file.crc != content_checksum(file.content.as_ref()) {
            return Err(corrupt("its checksum is wrong").into());
        }
        let written = crc32fast::hash(&bytes);
        Ok(match file.content {
            Some(KeyFileContent::Open(record)) => {
                let keys = decode_ring(dir, &Zeroizing::new(record))?;
                let unlock = None;
                KeyRingState::Ready(Self::of(
                    dir,
                    RingContent {
                        keys,
                        unlock,
                        written,
                    },
                ))
            }
            Some(KeyFileContent::Sealed(sealed)) => KeyRingState::Locked(LockedRing {
                dir: dir.to_path_buf(),
                sealed,
                written,
            }),
            None => return Err(corrupt("it contains no keys").into()),
        })
    }

    fn of(dir: &Path, ring: RingContent) -> Self {
        Self {
            shared: Arc::new(KeyRingInner {
                dir: dir.to_path_buf(),
                content: Mutex::new(ring),
            }),
        }
    }

    fn ring(&self) -> MutexGuard<'_, RingContent> {
        self.shared.content.lock()
    }

    /// Whether the file with the data keys is encrypted with an unlock key.
    pub(crate) fn is_sealed(&self) -> bool {
        self.ring().unlock.is_some()
    }

    /// The [`UnlockKey::digest`] of the key with which the file on the disk is encrypted.
    pub(crate) fn lock_digest(&self) -> Vec<u8> {
        UnlockKey::digest(self.ring().unlock.as_ref())
    }

    /// Encrypts the file with the data keys with another unlock key, or makes the file readable if `unlock` is none. No
    /// other file is written. After a crash, the file is in the old or in the new state.
    ///
    /// # Errors
    /// [`KeyError`]; the keys in use do not change.
    pub(crate) fn seal(&self, unlock: Option<&UnlockKey>) -> Result<(), KeyError> {
        self.change(|ring| {
            ring.unlock = unlock.cloned();
            Ok(())
        })
    }

    /// Adds a data key and returns its number. New segments and snapshots use this key.
    ///
    /// # Errors
    /// [`KeyError`]; the keys in use do not change.
    pub(crate) fn rotate(&self) -> Result<u32, KeyError> {
        let path = self.shared.dir.clone();
        self.change(|ring| {
            if ring.keys.len() >= KEYS_MAX {
                return Err(KeyError::TooMany { path });
            }
            let number = ring.newest() + 1;
            ring.keys.insert(number, MasterKey::random());
            Ok(number)
        })
    }

    /// Removes the data keys that `used` does not find in the folder, except the newest one.
    pub(super) fn retain(&self, used: fn(&Path) -> Result<BTreeSet<u32>, LogError>) -> Result<(), KeyError> {
        let used = used(&self.shared.dir)?;
        let ring = self.ring();
        let newest = ring.newest();
        if ring
            .keys
            .keys()
            .all(|number| *number == newest || used.contains(number))
        {
            return Ok(());
        }
        drop(ring);
        self.change(|ring| {
            ring.keys
                .retain(|number, _| *number == newest || used.contains(number));
            Ok(())
        })
    }

    /// Writes changed data keys to the disk before the keys are used.
    fn change<T>(&self, change: impl FnOnce(&mut RingContent) -> Result<T, KeyError>) -> Result<T, KeyError> {
        let mut current = self.ring();
        let path = path_in(&self.shared.dir);
        // Otherwise a key that another ring has added would be lost, and with it the files that use the key.
        if !std::fs::read(&path).is_ok_and(|bytes| crc32fast::hash(&bytes) == current.written) {
            return Err(KeyError::Changed { path });
        }
        let mut next = current.clone();
        let result = change(&mut next)?;
        next.save(&self.shared.dir)?;
        *current = next;
        Ok(result)
    }

    /// Returns the number of the data key for new files.
    pub(crate) fn newest(&self) -> u32 {
        self.ring().newest()
    }

    /// Derives the key of a file from the data key with this number and the `salt` of the file. Returns none if the key
    /// ring does not contain the data key.
    pub(crate) fn cipher(&self, number: u32, salt: &[u8], purpose: &[u8]) -> Option<Cipher> {
        self.ring()
            .keys
            .get(&number)
            .map(|secret| secret.derive(salt, purpose))
    }
}

impl RingContent {
    fn newest(&self) -> u32 {
        self.keys.last_key_value().map_or(0, |(number, _)| *number)
    }

    fn save(&mut self, dir: &Path) -> Result<(), KeyError> {
        let mut record = RingRecord {
            keys: self
                .keys
                .iter()
                .map(|(number, secret)| KeyRecord {
                    number: *number,
                    secret: secret.bytes().to_vec(),
                })
                .collect(),
        };
        let plain = Zeroizing::new(record.encode_to_vec());
        record.wipe();
        let content = match &self.unlock {
            None => KeyFileContent::Open(plain.to_vec()),
            Some(key) => {
                let sealed = seal_bytes(key, PURPOSE, &plain);
                KeyFileContent::Sealed(sealed.map_err(io_error("encrypt the data keys", dir))?)
            }
        };
        let file = KeyFile {
            format: FORMAT,
            crc: content_checksum(Some(&content)),
            content: Some(content),
        };
        let bytes = Zeroizing::new(file.encode_to_vec());
        if let Some(KeyFileContent::Open(mut copy)) = file.content {
            copy.zeroize();
        }
        self.written = crc32fast::hash(&bytes);
        Ok(replace_file(&path_in(dir), &bytes)?)
    }
}

impl RingRecord {
    fn wipe(&mut self) {
        self.keys.iter_mut().for_each(|key| key.secret.zeroize());
    }
}

impl LockedRing {
    /// Decrypts the data keys. Nothing on the disk changes.
    ///
    /// # Errors
    /// [`KeyError::WrongKey`]; the caller can try another key.
    pub(crate) fn unlock(&self, key: &UnlockKey) -> Result<KeyRing, KeyError> {
        let plain = open_bytes(key, PURPOSE, &self.sealed).map_err(|_| KeyError::WrongKey {
            path: path_in(&self.dir),
        })?;
        let ring = RingContent {
            keys: decode_ring(&self.dir, &plain)?,
            unlock: Some(key.clone()),
            written: self.written,
        };
        Ok(KeyRing::of(&self.dir, ring))
    }
}

fn decode_ring(dir: &Path, bytes: &[u8]) -> Result<BTreeMap<u32, MasterKey>, KeyError> {
    let corrupt = || LogError::Corrupt {
        path: path_in(dir),
        offset: 0,
        why: "its keys do not have the format of rswarm".into(),
    };
    let mut record = RingRecord::decode(bytes).map_err(|_| corrupt())?;
    let keys: Option<BTreeMap<u32, MasterKey>> = record
        .keys
        .iter()
        .map(|key| {
            Some((
                key.number,
                MasterKey::from_bytes(&key.secret).filter(|_| key.number > 0)?,
            ))
        })
        .collect();
    record.wipe();
    Ok(keys.filter(|keys| !keys.is_empty()).ok_or_else(corrupt)?)
}

fn content_checksum(content: Option<&KeyFileContent>) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    let (kind, bytes): (u8, &[u8]) = match content {
        None => (0, &[]),
        Some(KeyFileContent::Open(bytes)) => (1, bytes),
        Some(KeyFileContent::Sealed(bytes)) => (2, bytes),
    };
    crc.update(&[kind]);
    crc.update(bytes);
    crc.finalize()
}

#[cfg(test)]
#[path = "key_ring_tests.rs"]
mod tests;
