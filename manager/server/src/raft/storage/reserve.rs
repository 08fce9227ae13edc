//! The reserve: an empty file with the blocks of one segment. On a full disk it becomes the next segment, so that the manager can still
//! hand over, or take the command that frees space.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, IFlags};

/// Path of the reserve in the folder of a log.
pub(super) fn path_in(dir: &Path) -> PathBuf {
    dir.join("reserve")
}

/// Gives an empty file its blocks, so that writes to it also succeed on a full disk.
pub(super) fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    // Without this flag, btrfs needs a new block for each write. Other file systems refuse it.
    let _ = rustix::fs::ioctl_getflags(file)
        .and_then(|flags| rustix::fs::ioctl_setflags(file, flags | IFlags::NOCOW));
    Ok(rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes)?)
}

/// Creates a reserve of `bytes`, unless it exists. It needs twice as much free space, so that it never takes the space that it has just
/// given up.
pub(super) fn renew(dir: &Path, bytes: u64) -> io::Result<()> {
    if path_in(dir).try_exists()? {
        return Ok(());
    }
    // An allocation that fails would take the last blocks from the tasks for a moment.
    if lacks_space(dir, 2 * bytes)? {
        return Err(io::ErrorKind::StorageFull.into());
    }
    let (mut temporary, file) = files::TemporaryFile::create(dir.join("reserve.seg.tmp"), files::PRIVATE)?;
    allocate(&file, 2 * bytes)?;
    file.set_len(bytes)?;
    file.sync_all()?;
    temporary.rename(&path_in(dir))
}

/// Whether the disk has fewer free bytes than these. Some file systems report no size.
pub(crate) fn lacks_space(dir: &Path, bytes: u64) -> io::Result<bool> {
    let disk = rustix::fs::statvfs(dir)?;
    Ok(disk.f_blocks > 0 && disk.f_bfree.saturating_mul(disk.f_frsize) < bytes)
}

/// Renames the reserve to `path`, and opens it. No block is free in between, so the program that fills the disk cannot take one.
pub(super) fn take(dir: &Path, path: &Path) -> io::Result<File> {
    fs::rename(path_in(dir), path)?;
    // After a power cut, a file with the name of the reserve must have only zeros.
    files::sync_parent(path)?;
    File::options().read(true).write(true).open(path)
}

/// Gives the blocks back. A segment that shares its blocks with a snapshot needs free ones for each write.
pub(super) fn release(dir: &Path) {
    if fs::remove_file(path_in(dir)).is_ok() {
        // Btrfs frees the blocks at its next commit in any case.
        let _ = files::sync_parent(&path_in(dir));
    }
}
