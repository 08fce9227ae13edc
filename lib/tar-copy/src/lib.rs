//! Copies files between a container and a tar archive. The copy never runs a program of the container.
//!
//! A container may change its files during a copy. Every step therefore holds a file descriptor, and openat2(2) opens
//! every path relative to a descriptor. No path is looked up twice, so the container cannot redirect the copy by
//! replacing a folder with a link between two steps.
//!
//! Other systems than Linux have only the side of the command line.
#![forbid(unsafe_code)]
#![allow(
    clippy::useless_conversion,
    reason = "the types of stat(2) differ between systems"
)]

mod pack;
mod placement;
mod shift;
#[cfg_attr(not(target_os = "linux"), path = "system_portable.rs")]
mod system;
mod tree;
mod unpack;
#[cfg(any(test, not(target_os = "linux")))]
mod walk;

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;

pub use pack::OpenSource;
pub use placement::{Destination, Placement, PlacementError, Shape};
pub use tree::{RootFolder, local};
pub use unpack::{CopyOptions, FileOwner, Outcome, UnpackTarget, unpack};

/// Maximum length in bytes of a path in the archive, and of the target of a link (PATH_MAX of the kernel).
const NAME_MAX: usize = 4096;
/// Maximum number of files and folders in one copy. The number can be large, because a copy keeps only the names of
/// folders and hard links in memory.
const ENTRIES_MAX: u64 = 2_000_000;

/// Where the links in a path may lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Resolve {
    Anywhere,
    /// A link that leaves the first folder is the error `EXDEV`.
    Beneath,
    /// The first folder is the root for all links.
    InRoot,
}

/// Why a copy failed, or stopped before its end.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The path of a file or folder is not allowed.
    #[error("E_PATH: {path}: {rule}")]
    Path {
        /// The path that is not allowed.
        path: String,
        /// The rule that the path breaks.
        rule: &'static str,
    },
    /// No file or folder exists at the path.
    #[error("{path}: no such file or folder")]
    Missing {
        /// The path at which nothing exists.
        path: String,
    },
    /// The source cannot be copied to the destination path.
    #[error(transparent)]
    Place(#[from] PlacementError),
    /// The input is not a tar, or the tar contains an entry that is not supported.
    #[error("E_TAR_FORMAT: {0}")]
    Format(String),
    /// The copy has too many files, too long names or too deeply nested folders.
    #[error("E_COPY_LIMIT: {0}")]
    Limit(String),
    /// A system call failed.
    #[error("cannot {what}")]
    Io {
        /// What the system call should do, and with which file: the text after "cannot".
        what: String,
        /// Error of the system call.
        #[source]
        source: std::io::Error,
    },
    /// The files of the container cannot be opened.
    #[error("the files of container {id} cannot be opened: {problem}")]
    Container {
        /// ID of the container.
        id: String,
        /// Why the files cannot be opened.
        problem: String,
    },
}

impl CopyError {
    /// Whether the mistake is in the request of the user, so that the same request fails again.
    pub fn is_request(&self) -> bool {
        match self {
            Self::Path { .. } | Self::Place(_) | Self::Format(_) | Self::Limit(_) => true,
            Self::Missing { .. } | Self::Io { .. } | Self::Container { .. } => false,
        }
    }
}

fn io<E: Into<std::io::Error>>(what: impl Into<String>) -> impl FnOnce(E) -> CopyError {
    let what = what.into();
    move |e| CopyError::Io {
        what,
        source: e.into(),
    }
}

/// Returns a file name as readable text for messages. Invalid UTF-8 and control characters are replaced, and long names
/// are cut.
fn shown(name: &[u8]) -> String {
    let text = String::from_utf8_lossy(name);
    text.chars()
        .map(|c| if c.is_control() { '?' } else { c })
        .take(256)
        .collect()
}
