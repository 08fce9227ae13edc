//! Reads items from the trees of the file system.

use std::io;
use std::os::fd::BorrowedFd;

use crate::sys::{self, Argument};

/// Bytes of `btrfs_ioctl_search_key`, after which the results follow.
const KEY_BYTES: usize = 104;
/// The offset of the number of results in that key.
const COUNT_AT: usize = 64;
/// Bytes of `btrfs_ioctl_search_header`, which comes before each item.
const HEADER_BYTES: usize = 32;

pub(crate) fn field<const N: usize>(bytes: &[u8], at: usize) -> io::Result<[u8; N]> {
    let found = bytes.get(at..).and_then(<[u8]>::first_chunk);
    found.copied().ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Visits the offset and the bytes of the items of one object and type, from an offset on, as far as they fit into one page.
pub(crate) fn search(
    file: BorrowedFd<'_>,
    tree: u64,
    (object, kind, from): (u64, u32, u64),
    mut visit: impl FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    // After the tree come the lowest and the highest object, offset, transaction and type, and the most results.
    let wide = [tree, object, object, from, u64::MAX, 0, u64::MAX].map(u64::to_ne_bytes);
    let narrow = [kind, kind, u32::MAX].map(u32::to_ne_bytes);
    let (mut argument, key): (Argument, _) = ([0; _], [wide.as_flattened(), narrow.as_flattened()].concat());
    argument[..key.len()].copy_from_slice(&key);
    sys::SEARCH_TREE(file, &mut argument)?;
    let mut at = KEY_BYTES;
    for _ in 0..u32::from_ne_bytes(field(&argument, COUNT_AT)?) {
        let offset = u64::from_ne_bytes(field(&argument, at + 16)?);
        let length = u32::from_ne_bytes(field(&argument, at + 28)?) as usize;
        let item = argument.get(at + HEADER_BYTES..at + HEADER_BYTES + length);
        visit(offset, item.ok_or(io::ErrorKind::InvalidData)?)?;
        at += HEADER_BYTES + length;
    }
    Ok(())
}
