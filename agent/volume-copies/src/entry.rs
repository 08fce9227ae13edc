//! One name in a manifest, the order of names, and the difference between two entries. Nothing here touches a file.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use rustix::fs::FileType;
use serde::{Deserialize, Serialize};

use crate::blocks::{Hash, SEGMENT, ZERO, segment_length};

/// Maximum number of folders above a name. Each of them holds a descriptor during a walk.
pub(crate) const DEPTH_MAX: usize = 256;
/// Bytes in [`Entry::segments`] for one segment: its number and its hash.
const SEGMENT_RECORD: usize = 8 + 32;

/// Everything about a name that is equal in all copies.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Entry {
    /// The names from the root, with `/` between them; empty: the root.
    #[prost(bytes, tag = "1")]
    pub path: Vec<u8>,
    /// Type and permissions; 0: a further name of the earlier entry `target`.
    #[prost(uint32, tag = "2")]
    pub mode: u32,
    #[prost(uint32, tag = "3")]
    pub user: u32,
    #[prost(uint32, tag = "4")]
    pub group: u32,
    #[prost(sint64, tag = "5")]
    pub modified_seconds: i64,
    #[prost(uint32, tag = "6")]
    pub modified_nanos: u32,
    /// Sorted by name.
    #[prost(message, repeated, tag = "7")]
    pub attributes: Vec<ExtendedAttribute>,
    #[prost(uint64, tag = "8")]
    pub size: u64,
    #[prost(uint64, tag = "9")]
    pub device: u64,
    #[prost(bytes, tag = "10")]
    pub target: Vec<u8>,
    /// The segments that have more than zeros, in order.
    #[prost(bytes, tag = "11")]
    pub segments: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ExtendedAttribute {
    #[prost(bytes, tag = "1")]
    pub name: Vec<u8>,
    #[prost(bytes, tag = "2")]
    pub value: Vec<u8>,
}

fn split_segment(record: &[u8; SEGMENT_RECORD]) -> (u64, Hash) {
    let number = record.first_chunk().expect("a record has 40 bytes");
    (
        u64::from_le_bytes(*number),
        *record.last_chunk().expect("a record has 40 bytes"),
    )
}

impl Entry {
    pub(crate) fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.mode)
    }

    pub(crate) fn is_file(&self) -> bool {
        self.kind() == FileType::RegularFile
    }

    pub(crate) fn is_folder(&self) -> bool {
        self.kind() == FileType::Directory
    }

    pub(crate) fn is_hard_link(&self) -> bool {
        self.mode == 0
    }

    pub(crate) fn segments(&self) -> impl Iterator<Item = (u64, Hash)> {
        self.segments.as_chunks().0.iter().map(split_segment)
    }

    /// The numbers of [`Self::segments`] and of `others`, in order and each once.
    pub(crate) fn segments_and(&self, others: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let own = self.segments().map(|(segment, _)| segment);
        Vec::from_iter(BTreeSet::from_iter(own.chain(others)))
    }

    /// The position of a segment among [`Self::segments`], and its hash.
    pub(crate) fn find_segment(&self, segment: u64) -> Option<(usize, Hash)> {
        let records = self.segments.as_chunks().0;
        let position = records
            .binary_search_by_key(&segment, |record| split_segment(record).0)
            .ok()?;
        Some((position, split_segment(&records[position]).1))
    }

    pub(crate) fn hash_of(&self, segment: u64) -> Hash {
        self.find_segment(segment).map_or(ZERO, |(_, hash)| hash)
    }

    /// Bytes in the segments that have more than zeros.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.segments()
            .map(|(segment, _)| segment_length(self.size, segment) as u64)
            .sum()
    }

    /// Whether a scan could have made this entry, whatever its neighbours are.
    pub(crate) fn is_valid(&self) -> bool {
        let is_text = |text: &[u8], max| (1..=max).contains(&text.len()) && !text.contains(&0);
        let has_valid_target = match self.kind() {
            FileType::Symlink => is_text(&self.target, 4095),
            FileType::Unknown => {
                self.is_hard_link() && is_valid_path(&self.target) && order(&self.target, &self.path).is_lt()
            }
            _ => self.target.is_empty(),
        };
        let mut next = 0;
        let has_valid_segments = self.segments().all(|(segment, hash)| {
            let is_valid = (next..self.size.div_ceil(SEGMENT)).contains(&segment) && hash != ZERO;
            next = segment.saturating_add(1);
            is_valid
        });
        (is_valid_path(&self.path) || self.path.is_empty() && self.is_folder())
            && has_valid_target
            && has_valid_segments
            && self.segments.len().is_multiple_of(SEGMENT_RECORD)
            && (self.size == 0 || self.is_file() && i64::try_from(self.size).is_ok())
            && self.mode <= 0xffff
            && self.user != u32::MAX
            && self.group != u32::MAX
            && self.modified_nanos < 1_000_000_000
            && self.attributes.is_sorted_by(|a, b| a.name < b.name)
            && self
                .attributes
                .iter()
                .all(|a| is_text(&a.name, 255) && is_portable(&a.name))
    }
}

/// Whether an extended attribute belongs to the file, and not to the host or its file system. XFS shows each ACL under a second name,
/// and the removal of that name removes the ACL.
pub(crate) fn is_portable(name: &[u8]) -> bool {
    !matches!(name, b"security.selinux" | b"security.ima" | b"security.evm")
        && !name.starts_with(b"btrfs.")
        && !name.starts_with(b"trusted.SGI_ACL_")
}

fn is_valid_path(path: &[u8]) -> bool {
    path.split(|byte| *byte == b'/').enumerate().all(|(depth, name)| {
        depth < DEPTH_MAX && !matches!(name, b"" | b"." | b"..") && name.len() <= 255 && !name.contains(&0)
    })
}

/// The order of a manifest: each folder comes directly before its contents, and names are sorted by their bytes.
pub(crate) fn order(a: &[u8], b: &[u8]) -> Ordering {
    if a == b {
        return Ordering::Equal;
    }
    let same = a.iter().zip(b).take_while(|(a, b)| a == b).count();
    let rank = |path: &[u8]| path.get(same).map(|byte| (*byte != b'/', *byte));
    rank(a).cmp(&rank(b))
}

/// The path of the folder, and the last name.
pub(crate) fn split_path(path: &[u8]) -> (&[u8], &[u8]) {
    match path.iter().rposition(|byte| *byte == b'/') {
        Some(slash) => (&path[..slash], &path[slash + 1..]),
        None => (&[], path),
    }
}

pub(crate) fn is_inside(path: &[u8], folder: &[u8]) -> bool {
    folder.is_empty() || path.starts_with(folder) && path.get(folder.len()) == Some(&b'/')
}

/// The segments of the file `want` whose data a copy lacks, if it has `have` under the same name.
pub(crate) fn diff(have: Option<&Entry>, want: &Entry) -> Vec<u64> {
    let Some(have) = have.filter(|have| have.is_file()) else {
        return want.segments().map(|(segment, _)| segment).collect();
    };
    if have.size == want.size && have.segments == want.segments {
        return Vec::new();
    }
    let mut segments = have.segments_and(want.segments().map(|(segment, _)| segment));
    segments.retain(|&segment| {
        let length = segment_length(want.size, segment);
        length > 0
            && (have.hash_of(segment) != want.hash_of(segment)
                || segment_length(have.size, segment) != length)
    });
    segments
}

/// Counts and sizes of the contents of a folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FolderTotals {
    /// All names, without the root.
    pub entries: u64,
    /// Folders, without the root.
    pub folders: u64,
    /// Regular files. A file with several names counts once.
    pub files: u64,
    /// The second and further names of files.
    pub hard_links: u64,
    /// Sockets.
    pub sockets: u64,
    /// The sum of the lengths of the regular files.
    pub bytes: u64,
    /// About the bytes that the regular files take on a disk: large holes do not count.
    pub used: u64,
}

impl FolderTotals {
    pub(crate) fn add(&mut self, entry: &Entry, used: u64) {
        if entry.path.is_empty() {
            return;
        }
        self.entries += 1;
        self.folders += u64::from(entry.is_folder());
        self.files += u64::from(entry.is_file());
        self.hard_links += u64::from(entry.is_hard_link());
        self.sockets += u64::from(entry.kind() == FileType::Socket);
        self.bytes = self.bytes.saturating_add(entry.size);
        self.used = self.used.saturating_add(used);
    }
}
