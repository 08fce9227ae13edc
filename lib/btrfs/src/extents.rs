//! Compares where two files have their bytes on the disk. Btrfs never overwrites a block that two files share.
//!
//! The extents come from the tree of the subvolume. `FIEMAP` would not tell the offset within a compressed extent.

use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;

use crate::search::{field, search};

/// Stands for the tree of the subvolume that has the file.
const OWN_TREE: u64 = 0;
/// The type of the items that describe extents.
const EXTENT_DATA: u32 = 108;
/// The type of an extent that has written data, and is not stored within its item.
const REGULAR: u8 = 1;
/// Bytes of `btrfs_file_extent_item`.
const ITEM_BYTES: usize = 53;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Extent {
    /// The bytes of the file.
    range: Range<u64>,
    origin: ExtentOrigin,
}

/// Two files have the same byte at an offset if their extents there have the same origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ExtentOrigin {
    address: u64,
    /// A balance can give the address to other data.
    generation: u64,
    /// The offset in the file at which the data on the disk would begin, modulo 2⁶⁴.
    shift: u64,
}

/// The extent that begins at `start` in the file; `None`: the item is of another kind, such as a hole.
fn read_item(start: u64, item: &[u8]) -> io::Result<Option<Extent>> {
    if item.len() != ITEM_BYTES || item[20] != REGULAR {
        return Ok(None);
    }
    let number = |at| field(item, at).map(u64::from_le_bytes);
    let (generation, address, offset, length) = (number(0)?, number(21)?, number(37)?, number(45)?);
    Ok((address != 0).then(|| Extent {
        range: start..start.saturating_add(length),
        origin: ExtentOrigin {
            address,
            generation,
            shift: start.wrapping_sub(offset),
        },
    }))
}

/// Reads the extents of a file in their order, one page at a time.
struct ExtentReader<'a> {
    file: BorrowedFd<'a>,
    inode: u64,
    /// The offset at which the next search begins; `None`: the file has no further items.
    from: Option<u64>,
    /// The last extent first.
    found: Vec<Extent>,
}

impl<'a> ExtentReader<'a> {
    fn new(file: BorrowedFd<'a>) -> io::Result<Self> {
        Ok(Self {
            file,
            inode: rustix::fs::fstat(file)?.st_ino,
            from: Some(0),
            found: Vec::new(),
        })
    }

    fn next(&mut self) -> io::Result<Option<Extent>> {
        while self.found.is_empty()
            && let Some(from) = self.from.take()
        {
            self.search(from)?;
        }
        Ok(self.found.pop())
    }

    fn search(&mut self, from: u64) -> io::Result<()> {
        search(
            self.file,
            OWN_TREE,
            (self.inode, EXTENT_DATA, from),
            |start, item| {
                self.found.extend(read_item(start, item)?);
                self.from = start.checked_add(1);
                Ok(())
            },
        )?;
        self.found.reverse();
        Ok(())
    }
}

/// The ranges of bytes that two files on one btrfs have in the same place on the disk, and at the same offset. The ranges are in order,
/// and no two touch. Holes are in none of them.
///
/// Only the writes from before the last `syncfs` or snapshot count. The time grows with the number of extents, and no data is read.
///
/// # Errors
/// Those of the kernel, as without `CAP_SYS_ADMIN`.
pub fn shared_ranges(a: BorrowedFd<'_>, b: BorrowedFd<'_>) -> io::Result<Vec<Range<u64>>> {
    let (mut a, mut b) = (ExtentReader::new(a)?, ExtentReader::new(b)?);
    intersect(|| a.next(), || b.next())
}

fn intersect(
    mut next_a: impl FnMut() -> io::Result<Option<Extent>>,
    mut next_b: impl FnMut() -> io::Result<Option<Extent>>,
) -> io::Result<Vec<Range<u64>>> {
    let (mut of_a, mut of_b, mut shared) = (next_a()?, next_b()?, Vec::<Range<u64>>::new());
    while let (Some(a), Some(b)) = (&of_a, &of_b) {
        let both = a.range.start.max(b.range.start)..a.range.end.min(b.range.end);
        if a.origin == b.origin && !both.is_empty() {
            match shared.last_mut() {
                Some(last) if last.end == both.start => last.end = both.end,
                _ => shared.push(both),
            }
        }
        if a.range.end < b.range.end {
            of_a = next_a()?;
        } else {
            of_b = next_b()?;
        }
    }
    Ok(shared)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bytes_from_the_same_place_are_shared() {
        // The start and the end in the file, the address, and the offset in the data there.
        type Extents<'a> = &'a [(u64, u64, u64, u64)];
        let reader = |all: Extents<'static>| {
            let mut all = all.iter();
            move || {
                Ok(all.next().map(|&(start, end, address, offset)| Extent {
                    range: start..end,
                    origin: ExtentOrigin {
                        address,
                        generation: 1,
                        shift: start.wrapping_sub(offset),
                    },
                }))
            }
        };
        let old: Extents = &[(0, 8, 100, 0), (8, 12, 200, 0)];
        #[rustfmt::skip]
        let rows: [(_, Extents, &[_]); 5] = [
            ("no change", old, &[(0, 12)]),
            ("a write in the middle", &[(0, 2, 100, 0), (2, 3, 300, 0), (3, 8, 100, 3), (8, 12, 200, 0)], &[(0, 2), (3, 12)]),
            ("a hole", &[(0, 2, 100, 0), (9, 12, 200, 1)], &[(0, 2), (9, 12)]),
            ("bytes that were cloned to another offset", &[(0, 7, 100, 1)], &[]),
            ("an empty file", &[], &[]),
        ];
        for (what, new, wanted) in rows {
            for (a, b) in [(old, new), (new, old)] {
                let found = intersect(reader(a), reader(b)).unwrap();
                assert_eq!(
                    Vec::from_iter(found.iter().map(|range| (range.start, range.end))),
                    wanted,
                    "{what}"
                );
            }
        }
    }
}
