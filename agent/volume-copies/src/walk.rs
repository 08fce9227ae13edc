//! Visits the names below a folder in the order of a manifest, while containers may change them.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rustix::fs::{self as sys, FileType, OFlags, Statx, StatxAttributes};
use rustix::io::Errno;

use crate::entry::{DEPTH_MAX, Entry, split_path};
use crate::error::{Attempt, CopyError, Result, below};
use crate::manifest::{ChangeStamp, unnamed_file};
use crate::tree::{self, FileTree, FolderListing, Inode, unless_gone};

/// A second change within this time may leave the same ctime.
pub(crate) const YOUNG: Duration = Duration::from_millis(if cfg!(test) { 30 } else { 2000 });
/// After so many files in one walk, one sync of the file system is cheaper than a sync of each file.
const FILE_SYNCS_MAX: u32 = 2000;

/// Who may write to a folder during a walk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FolderUse {
    /// Containers write. Files that vanish or change are no error.
    Live,
    /// The writers are paused, and may have dirty pages in their mappings.
    Paused,
    /// The writers have ended.
    Sealed,
    /// Only this crate writes.
    Private,
    /// Nobody writes to this snapshot of a live folder. It was taken after [`young_from`] had returned this time.
    Snapshot { young_from: i64 },
}

/// A name that the walk has reached. For a regular file, the entry lacks attributes and segments.
pub(crate) struct FoundName {
    pub entry: Entry,
    pub status: Statx,
}

impl FoundName {
    /// On btrfs: whether a snapshot of a folder above this name lacks the files below it.
    pub(crate) fn ends_snapshots(&self) -> bool {
        self.entry.is_folder() && btrfs::ends_snapshots(self.status.stx_ino)
    }
}

/// A regular file that is open for reading.
pub(crate) struct FoundFile {
    pub file: File,
    /// It lacks the segments.
    pub entry: Entry,
    stamp: ChangeStamp,
    is_stamp_reliable: bool,
}

struct OpenFolder {
    folder: OwnedFd,
    path: Vec<u8>,
    listing: FolderListing,
}

/// The first names of files with further names that the walk has not reached yet. The paths are on disk.
#[derive(Default)]
struct FirstNames {
    /// By inode: the offset and the length of the path, and the number of names to come.
    places: HashMap<(u64, u64), (u64, u32, u32)>,
    paths: Option<File>,
    end: u64,
}

fn inode_of(status: &Statx) -> (u64, u64) {
    (
        sys::makedev(status.stx_dev_major, status.stx_dev_minor),
        status.stx_ino,
    )
}

impl FirstNames {
    /// The first name of this inode; `None`: that is `path`.
    fn find_or_add(&mut self, status: &Statx, path: &[u8], scratch: &Path) -> Result<Option<Vec<u8>>> {
        let paths = match &self.paths {
            Some(paths) => paths,
            None => self.paths.insert(unnamed_file(scratch)?),
        };
        let Some((offset, length, left)) = self.places.remove(&inode_of(status)) else {
            paths
                .write_all_at(path, self.end)
                .at("write a temporary file in", scratch, b"")?;
            let length = u32::try_from(path.len()).expect("the depth and the names are bounded");
            self.places
                .insert(inode_of(status), (self.end, length, status.stx_nlink - 1));
            self.end += u64::from(length);
            return Ok(None);
        };
        if left > 1 {
            self.places.insert(inode_of(status), (offset, length, left - 1));
        }
        let mut first = vec![0; length as usize];
        paths
            .read_exact_at(&mut first, offset)
            .at("read a temporary file in", scratch, b"")?;
        Ok(Some(first))
    }
}

pub(crate) struct FolderWalk<'a> {
    tree: &'a FileTree,
    /// A folder for temporary files; absent: further names of a file are not told their first.
    scratch: Option<&'a Path>,
    usage: FolderUse,
    open: Vec<OpenFolder>,
    has_begun: bool,
    first_names: FirstNames,
    /// Whether the first write to a clean mapped page changes the ctime. In memory, pages are never clean.
    sees_mapped_writes: bool,
    file_syncs: u32,
    /// Files with a ctime before this have no dirty pages.
    clean_before: i64,
}

/// The ctime, in nanoseconds, from which a file is young.
pub(crate) fn young_from() -> i64 {
    let now = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(now.saturating_sub(YOUNG).as_nanos()).unwrap_or(0)
}

fn describe(path: Vec<u8>, status: &Statx) -> Entry {
    let kind = tree::kind(status);
    let is_device = matches!(kind, FileType::BlockDevice | FileType::CharacterDevice);
    Entry {
        path,
        mode: status.stx_mode.into(),
        user: status.stx_uid,
        group: status.stx_gid,
        modified_seconds: status.stx_mtime.tv_sec,
        modified_nanos: status.stx_mtime.tv_nsec,
        size: if kind == FileType::RegularFile {
            status.stx_size
        } else {
            0
        },
        device: if is_device {
            sys::makedev(status.stx_rdev_major, status.stx_rdev_minor)
        } else {
            0
        },
        ..Entry::default()
    }
}

impl<'a> FolderWalk<'a> {
    pub(crate) fn new(tree: &'a FileTree, scratch: Option<&'a Path>, usage: FolderUse) -> Result<Self> {
        const RAMFS: u64 = 0x8584_58f6;
        let kind = sys::fstatfs(&tree.root).at("read", &tree.path, b"")?.f_type;
        let in_memory = [
            libc::TMPFS_MAGIC.into(),
            libc::HUGETLBFS_MAGIC.into(),
            i128::from(RAMFS),
        ];
        Ok(Self {
            tree,
            scratch,
            usage,
            open: Vec::new(),
            has_begun: false,
            first_names: FirstNames::default(),
            sees_mapped_writes: !in_memory.contains(&i128::from(kind)),
            file_syncs: 0,
            clean_before: i64::MIN,
        })
    }

    fn folder(&self) -> BorrowedFd<'_> {
        self.open
            .last()
            .map_or(self.tree.root.as_fd(), |open| open.folder.as_fd())
    }

    fn allow_change(&self, path: &[u8]) -> Result<()> {
        if self.usage == FolderUse::Live && !path.is_empty() {
            return Ok(());
        }
        Err(CopyError::UnknownWriter(below(&self.tree.path, path)))
    }

    pub(crate) fn next(&mut self) -> Result<Option<FoundName>> {
        loop {
            let path = match self.open.last_mut() {
                None if std::mem::replace(&mut self.has_begun, true) => return Ok(None),
                None => Vec::new(),
                Some(open) => match open.listing.next() {
                    Some(name) if open.path.is_empty() => name.to_vec(),
                    Some(name) => [&open.path, &b"/"[..], name].concat(),
                    None => {
                        self.open.pop();
                        continue;
                    }
                },
            };
            let Some(mut found) = unless_gone(self.visit(&path)).at("read", &self.tree.path, &path)? else {
                self.allow_change(&path)?;
                continue;
            };
            if !path.is_empty() && found.status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT) {
                return Err(CopyError::MountPoint(below(&self.tree.path, &path)));
            }
            if matches!(self.usage, FolderUse::Snapshot { .. }) && !path.is_empty() && found.ends_snapshots()
            {
                // A nested subvolume has come since the choice of a snapshot. The next attempt copies the files.
                return Err(CopyError::SourceChanged);
            }
            if !found.entry.is_folder()
                && let Some(scratch) = self.scratch.filter(|_| found.status.stx_nlink > 1)
                && let Some(target) = self.first_names.find_or_add(&found.status, &path, scratch)?
            {
                found.entry = Entry {
                    target,
                    ..Entry::default()
                };
            }
            found.entry.path = path;
            return Ok(Some(found));
        }
    }

    /// Describes a name without its path, and enters it if it is a folder.
    fn visit(&mut self, path: &[u8]) -> Result<FoundName, Errno> {
        let (folder, name) = (self.folder(), split_path(path).1);
        let status = tree::status(folder, name)?;
        let mut entry = describe(Vec::new(), &status);
        if self.open.len() > DEPTH_MAX {
            return Err(Errno::NAMETOOLONG);
        }
        match entry.kind() {
            _ if !path.is_empty() && status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT) => {}
            FileType::RegularFile => {}
            FileType::Directory => {
                let folder = tree::open_below(folder, name, OFlags::DIRECTORY)?;
                entry.attributes = Inode::Open(folder.as_fd()).attributes()?;
                let listing = FolderListing::read(folder.as_fd())?;
                self.open.push(OpenFolder {
                    folder,
                    path: path.to_vec(),
                    listing,
                });
            }
            kind => {
                entry.attributes = Inode::Named(folder, name).attributes()?;
                if kind == FileType::Symlink {
                    let target = sys::readlinkat(folder, name, Vec::new());
                    // The name is no link any more.
                    entry.target = target
                        .map_err(|e| if e == Errno::INVAL { Errno::NOENT } else { e })?
                        .into_bytes();
                }
            }
        }
        Ok(FoundName { entry, status })
    }

    /// Opens the regular file that [`Self::next`] has just returned; `None`: it has vanished.
    pub(crate) fn open(&mut self, found: &FoundName) -> Result<Option<FoundFile>> {
        let (root, path) = (&self.tree.path, &found.entry.path);
        let opened =
            tree::open_file(self.folder(), split_path(path).1, OFlags::RDONLY).at("open", root, path)?;
        let Some((file, status)) = opened else {
            self.first_names.places.remove(&inode_of(&found.status));
            return self.allow_change(path).map(|()| None);
        };
        let (stamp, mut entry) = (tree::stamp(&status), describe(path.clone(), &status));
        entry.attributes = Inode::Open(file.as_fd())
            .attributes()
            .at("read the attributes of", root, path)?;
        let is_stamp_reliable = self.make_reliable(&file, stamp).at("sync", root, path)?;
        Ok(Some(FoundFile {
            file,
            entry,
            stamp,
            is_stamp_reliable,
        }))
    }

    /// Tries to make sure that each later write changes the stamp. A write to a mapped page does so only if the page is clean.
    fn make_reliable(&mut self, file: &File, stamp: ChangeStamp) -> io::Result<bool> {
        match self.usage {
            FolderUse::Private | FolderUse::Snapshot { .. } => return Ok(true),
            // A sync is too slow for a pause.
            FolderUse::Paused => return Ok(false),
            _ if stamp.changed_nanos >= young_from() || !self.sees_mapped_writes => return Ok(false),
            FolderUse::Sealed => return Ok(true),
            FolderUse::Live => {}
        }
        if stamp.size > 0 && stamp.changed_nanos >= self.clean_before {
            self.file_syncs += 1;
            let (began, is_whole) = (young_from(), self.file_syncs == FILE_SYNCS_MAX);
            let synced = if is_whole {
                sys::syncfs(file).map_err(io::Error::from)
            } else {
                file.sync_data()
            };
            match synced {
                // A file system that the kernel has closed can still be read.
                Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => return Ok(false),
                synced => synced?,
            }
            if is_whole {
                self.clean_before = began;
            }
        }
        Ok(true)
    }

    /// Ends the reading of a file. Returns its stamp, if an equal stamp will prove equal contents.
    pub(crate) fn close(&self, found: &FoundFile) -> Result<Option<ChangeStamp>> {
        let path = &found.entry.path;
        if tree::stamp(&tree::status(found.file.as_fd(), b"").at("read", &self.tree.path, path)?)
            != found.stamp
        {
            return self.allow_change(path).map(|()| None);
        }
        Ok(found.is_stamp_reliable.then_some(found.stamp))
    }
}
