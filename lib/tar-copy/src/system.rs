//! The system calls of a copy that only Linux has. `system_portable.rs` has the same items for other systems.

use std::ffi::{CStr, CString, OsStr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use rustix::fs::{Dev, FileType, Gid, Mode, OFlags, ResolveFlags, Stat, Uid};
use rustix::io::{Errno, Result};

use super::Resolve;

/// Opens a folder only as the start of other paths.
pub(super) const HOLD: OFlags = OFlags::PATH;
/// Whether [`create_node`] works.
pub(super) const CREATES_NODES: bool = true;
const ITSELF: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);
/// File system type of /proc (statfs(2)). The kernel generates the files there on each read: they have no size, and
/// some have no end.
const PROC: u64 = 0x9fa0;
/// File system type of /sys (statfs(2)). The kernel generates the files there on each read.
const SYSFS: u64 = 0x6265_6572;

fn open(from: &OwnedFd, path: &Path, flags: OFlags, resolve: Resolve) -> Result<OwnedFd> {
    // The special links in /proc lead to files of other processes.
    let resolve = match resolve {
        Resolve::Anywhere => ResolveFlags::empty(),
        Resolve::Beneath => ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS,
        Resolve::InRoot => ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS,
    };
    files::open_confined(from, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve)
}

pub(super) fn open_folder(from: &OwnedFd, path: &Path, flags: OFlags, resolve: Resolve) -> Result<OwnedFd> {
    open(from, path, flags | OFlags::DIRECTORY, resolve)
}

/// Gives this thread another effective user and group. It keeps its capabilities.
pub(super) fn act_as(id: u32) -> Result<()> {
    let held = rustix::thread::capabilities(None)?;
    rustix::thread::set_thread_res_gid(Gid::ROOT, Gid::from_raw(id), Gid::ROOT)?;
    rustix::thread::set_thread_res_uid(Uid::ROOT, Uid::from_raw(id), Uid::ROOT)?;
    rustix::thread::set_capabilities(None, held)
}

/// A file of any type. It is not open for reading or writing, because this could have side effects.
#[derive(Debug)]
pub(super) struct FileHandle(OwnedFd);

impl FileHandle {
    pub(super) fn find(root: &OwnedFd, path: &str, follow: bool, resolve: Resolve) -> Result<Self> {
        let flags = if follow { OFlags::PATH } else { ITSELF };
        open(root, Path::new(path), flags, resolve).map(Self)
    }

    /// The name has no `/` and links are not followed, so this call cannot leave the folder.
    pub(super) fn child(folder: &OwnedFd, name: &CStr) -> Result<Option<Self>> {
        match rustix::fs::openat(folder, name, ITSELF, Mode::empty()) {
            Err(Errno::NOENT) => Ok(None),
            found => found.map(|fd| Some(Self(fd))),
        }
    }

    pub(super) fn stat(&self) -> Result<Stat> {
        rustix::fs::fstat(&self.0)
    }

    pub(super) fn link(&self) -> Result<CString> {
        rustix::fs::readlinkat(&self.0, "", Vec::new())
    }

    pub(super) fn open(&self, flags: OFlags) -> Result<OwnedFd> {
        rustix::fs::open(self.path(), flags | OFlags::CLOEXEC, Mode::empty())
    }

    /// Whether the file belongs to /proc or /sys, where the kernel generates the content on each read.
    pub(super) fn is_kernel_file(&self) -> bool {
        rustix::fs::fstatfs(&self.0).is_ok_and(|f| [PROC, SYSFS].contains(&f.f_type.cast_unsigned()))
    }

    fn path(&self) -> String {
        format!("/proc/self/fd/{}", self.0.as_raw_fd())
    }
}

/// Creates a pipe or device file. `finish` gets a path that cannot lead to another file.
pub(super) fn create_node(
    folder: &OwnedFd,
    name: &OsStr,
    kind: FileType,
    device: Dev,
    finish: impl FnOnce(&str) -> Result<()>,
) -> Result<()> {
    rustix::fs::mknodat(folder, name, kind, Mode::from(0o600), device)?;
    let node = FileHandle(rustix::fs::openat(folder, name, ITSELF, Mode::empty())?);
    if FileType::from_raw_mode(node.stat()?.st_mode) != kind {
        return Err(Errno::NOENT);
    }
    finish(&node.path())
}
