//! Starts and watches the cleaner: the thread of the kernel that frees the blocks of removed subvolumes.
//!
//! Each commit waits for the work that the cleaner has queued, and a snapshot is a commit.

use std::io;
use std::os::fd::BorrowedFd;

use crate::search::search;
use crate::sys;

/// The tree that lists the subvolumes.
const ROOT_TREE: u64 = 1;
/// The object and the type of the item that a removed subvolume has until all its blocks are free.
const ORPHANS: u64 = u64::MAX - 4;
const ORPHAN_ITEM: u32 = 48;

/// Syncs the file system of `file`, and starts its cleaner. After `syncfs`, that would sleep for up to 30 s more.
///
/// # Errors
/// Those of the kernel.
pub fn start_cleaner(file: BorrowedFd<'_>) -> io::Result<()> {
    Ok(sys::sync(file)?)
}

/// Whether the file system of `file` has a removed subvolume that the cleaner has not finished.
///
/// # Errors
/// Those of the kernel, as without `CAP_SYS_ADMIN`.
pub fn needs_cleaning(file: BorrowedFd<'_>) -> io::Result<bool> {
    let mut is_found = false;
    search(file, ROOT_TREE, (ORPHANS, ORPHAN_ITEM, 0), |_, _| {
        is_found = true;
        Ok(())
    })?;
    Ok(is_found)
}
