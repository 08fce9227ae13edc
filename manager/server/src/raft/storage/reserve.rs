//! The reserve: an empty file with the blocks of one segment. On a full disk it becomes the next segment, so that the manager can still
//! hand over, or take the command that frees space.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::segment::SEGMENT_BYTES;

/// Path of the reserve in the folder of a log.
pub(super) fn path_in(dir: &Path) -> PathBuf {
    dir.join("reserve")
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
    rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, 2 * bytes)?;
    file.set_len(bytes)?;
    file.sync_all()?;
    temporary.rename(&path_in(dir))
}

/// Whether the log in `dir` can store an entry of so many `bytes`. The reserve is for entries of at most half a segment, and a larger one
/// needs free space for a segment of its own.
pub(crate) fn can_store(dir: &Path, bytes: u64) -> bool {
    bytes <= SEGMENT_BYTES / 2 || !matches!(lacks_space(dir, bytes + SEGMENT_BYTES), Ok(true))
}

/// Whether the disk has fewer free bytes than these. Some file systems report no size.
fn lacks_space(dir: &Path, bytes: u64) -> io::Result<bool> {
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

/// Gives the blocks back. A file system that copies on write needs free blocks even within a segment.
pub(super) fn release(dir: &Path) {
    if fs::remove_file(path_in(dir)).is_ok() {
        // Btrfs frees the blocks at its next commit in any case.
        let _ = files::sync_parent(&path_in(dir));
    }
}
