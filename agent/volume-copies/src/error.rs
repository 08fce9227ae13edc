//! Why a scan, a transfer or a copy has failed.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) type Result<T, E = CopyError> = std::result::Result<T, E>;

/// Why an operation has failed. The texts name the file; the caller adds the volume.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The operating system has refused a call.
    #[error("cannot {action} {path:?}")]
    Io {
        /// What was attempted.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The disk is full, or so nearly full that its other users would fail.
    #[error("the disk has no space left for {path:?}: free some space")]
    DiskFull {
        /// The file that was written.
        path: PathBuf,
    },
    /// The caller has cancelled the operation.
    #[error("the copy was cancelled")]
    Cancelled,
    /// The link to the source has failed. The next pull continues the work.
    #[error("the source did not answer: {0}")]
    Link(String),
    /// The source does not have the contents that were asked for.
    #[error("the source has other contents than at the start of the transfer")]
    SourceChanged,
    /// A file has changed although all known writers were paused or stopped.
    #[error("{0:?} changed while no container could write: stop the program on the host that writes to it")]
    UnknownWriter(PathBuf),
    /// Something is mounted in the folder. A copy would lack its files.
    #[error(
        "a disk is mounted at {0:?}, and a copy would lack its files: give that disk a volume of its own"
    )]
    MountPoint(PathBuf),
    /// The peer has broken the protocol.
    #[error("the other node sent {0}")]
    Invalid(String),
    /// The files differ from their manifest. The replica is not whole until the next renewal or pull has mended it.
    #[error("the copy is damaged: {0}")]
    Damaged(String),
    /// The state of a replica is not valid.
    #[error("{0:?} is damaged: remove this file to let the copy beside it be overwritten")]
    StateUnreadable(PathBuf),
    /// The replica is being filled or patched.
    #[error("the copy is not complete: wait for its next renewal")]
    NotWhole,
    /// The writers could not be paused, or did not stay paused.
    #[error("cannot pause the writers: {0}")]
    Freeze(String),
    /// The changes could not be copied within the longest pause.
    #[error(
        "the snapshot was discarded, because it needed a pause of more than {} ms: raise max_pause. Large files need no long pause in a subvolume of btrfs",
        limit.as_millis()
    )]
    PauseTooLong {
        /// The longest pause.
        limit: Duration,
    },
}

impl CopyError {
    /// Whether a disk is full or read-only.
    pub(crate) fn is_refused_write(&self) -> bool {
        matches!(self, Self::DiskFull { .. })
            || matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::ReadOnlyFilesystem)
    }

    /// Whether the same call may succeed soon without the help of an operator.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Link(_) | Self::SourceChanged | Self::Damaged(_))
    }
}

pub(crate) fn invalid<T>(what: &str) -> Result<T> {
    Err(CopyError::Invalid(what.to_owned()))
}

/// The path of `name`, which may be empty, below `folder`.
pub(crate) fn below(folder: &Path, name: &[u8]) -> PathBuf {
    if name.is_empty() {
        folder.to_owned()
    } else {
        folder.join(OsStr::from_bytes(name))
    }
}

/// Adds the action and the file to an error of the operating system.
pub(crate) trait Attempt<T> {
    fn at(self, action: &'static str, folder: &Path, name: &[u8]) -> Result<T>;
}

impl<T, E: Into<io::Error>> Attempt<T> for Result<T, E> {
    fn at(self, action: &'static str, folder: &Path, name: &[u8]) -> Result<T> {
        self.map_err(|error| {
            let (source, path) = (error.into(), below(folder, name));
            match source.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => CopyError::DiskFull { path },
                _ => CopyError::Io { action, path, source },
            }
        })
    }
}
