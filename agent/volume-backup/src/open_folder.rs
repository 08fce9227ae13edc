//! A folder that is held by its descriptor, so that the paths of its entries stay short at any depth.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{Mode, OFlags};

/// Maximum depth of folders. Each level takes a descriptor.
pub(crate) const DEPTH_MAX: usize = 2048;

#[derive(Debug, Clone)]
pub(crate) struct OpenFolder(Arc<OwnedFd>);

impl OpenFolder {
    /// Opens a folder. The last part of the path must not be a link.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(Self(Arc::new(rustix::fs::open(path, flags, Mode::empty())?)))
    }

    /// The path of an entry. It is valid while this value lives.
    pub(crate) fn entry(&self, name: impl AsRef<OsStr>) -> PathBuf {
        Path::new(&format!("/proc/self/fd/{}", self.0.as_raw_fd())).join(name.as_ref())
    }

    /// Writes all changes of the file system to its disk.
    pub(crate) fn sync_disk(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(&*self.0)?)
    }
}
