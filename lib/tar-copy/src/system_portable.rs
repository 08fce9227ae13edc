//! The items of `system.rs` for systems without openat2(2), `O_PATH` and /proc, such as macOS.

use std::ffi::{CStr, CString, OsStr};
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{AtFlags, Dev, FileType, Mode, OFlags, Stat};
use rustix::io::{Errno, Result};

use super::{Resolve, walk};

pub(super) const HOLD: OFlags = OFlags::RDONLY;
/// Older versions of macOS create such a file only by its whole path, which a link could redirect.
pub(super) const CREATES_NODES: bool = false;

pub(super) fn act_as(_id: u32) -> Result<()> {
    Err(Errno::NOSYS)
}

pub(super) fn open_folder(from: &OwnedFd, path: &Path, flags: OFlags, resolve: Resolve) -> Result<OwnedFd> {
    let flags = flags | OFlags::DIRECTORY | OFlags::CLOEXEC;
    match resolve {
        Resolve::Anywhere => rustix::fs::openat(from, path, flags, Mode::empty()),
        Resolve::Beneath | Resolve::InRoot => walk::open_beneath(from, path),
    }
}

/// The name of a file in an open folder, and which file had this name.
#[derive(Debug)]
pub(super) struct FileHandle {
    folder: OwnedFd,
    name: CString,
    follow: bool,
    stat: Stat,
}

impl FileHandle {
    fn at(folder: &OwnedFd, name: CString, follow: bool) -> Result<Self> {
        let flags = if follow {
            AtFlags::empty()
        } else {
            AtFlags::SYMLINK_NOFOLLOW
        };
        Ok(Self {
            stat: rustix::fs::statat(folder, &name, flags)?,
            folder: rustix::io::fcntl_dupfd_cloexec(folder, 0)?,
            name,
            follow,
        })
    }

    pub(super) fn find(root: &OwnedFd, path: &str, follow: bool, resolve: Resolve) -> Result<Self> {
        match resolve {
            Resolve::Anywhere => Self::at(root, CString::new(path).map_err(|_| Errno::INVAL)?, follow),
            // Only containers have such a root.
            Resolve::Beneath | Resolve::InRoot => Err(Errno::NOTSUP),
        }
    }

    pub(super) fn child(folder: &OwnedFd, name: &CStr) -> Result<Option<Self>> {
        match Self::at(folder, name.to_owned(), false) {
            Err(Errno::NOENT) => Ok(None),
            found => found.map(Some),
        }
    }

    pub(super) fn stat(&self) -> Result<Stat> {
        Ok(self.stat)
    }

    pub(super) fn link(&self) -> Result<CString> {
        rustix::fs::readlinkat(&self.folder, &self.name, Vec::new())
    }

    /// Fails if another file has the name by now.
    pub(super) fn open(&self, mut flags: OFlags) -> Result<OwnedFd> {
        flags.set(OFlags::NOFOLLOW, !self.follow);
        let file = rustix::fs::openat(&self.folder, &self.name, flags | OFlags::CLOEXEC, Mode::empty())?;
        let now = rustix::fs::fstat(&file)?;
        let is_same = (now.st_dev, now.st_ino) == (self.stat.st_dev, self.stat.st_ino);
        is_same.then_some(file).ok_or(Errno::NOENT)
    }

    pub(super) fn is_kernel_file(&self) -> bool {
        false
    }
}

pub(super) fn create_node(
    _: &OwnedFd,
    _: &OsStr,
    _: FileType,
    _: Dev,
    _: impl FnOnce(&str) -> Result<()>,
) -> Result<()> {
    Err(Errno::NOTSUP)
}
