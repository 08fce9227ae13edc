//! Keeps copies from filling the disk on which services write.

use std::io;
use std::path::{Path, PathBuf};

use units::Bytes;

/// Why a copy may not be written to a disk.
#[derive(Debug, thiserror::Error)]
pub enum SpaceError {
    /// The file system of this folder does not answer.
    #[error("cannot read the free space of {0}")]
    Unknown(PathBuf, #[source] io::Error),
    /// The free space, and the needed space.
    #[error("the disk of the node has {0} free, and needs at least {1}: free some space")]
    TooLittle(Bytes, Bytes),
}

/// Checks that the disk with `folder` has room for `needed` bytes, and a reserve.
///
/// # Errors
/// The free space is too little, or cannot be read.
pub fn check_space(folder: &Path, needed: u64) -> Result<(), SpaceError> {
    let disk = rustix::fs::statvfs(folder).map_err(|e| SpaceError::Unknown(folder.to_owned(), e.into()))?;
    let [free, size] = [disk.f_bavail, disk.f_blocks].map(|blocks| blocks.saturating_mul(disk.f_frsize));
    let needed = needed.saturating_add(files::disk_reserve(size));
    if free < needed {
        return Err(SpaceError::TooLittle(Bytes(free), Bytes(needed)));
    }
    Ok(())
}
