//! Changes a private folder, name by name in the order of a manifest, until it has the wanted entries.
//!
//! After a crash, the same steps can run again with the same old manifest, however far the first run came.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};

use rustix::fs::{self as sys, AtFlags, FallocateFlags, FileType, Mode, OFlags};
use rustix::io::Errno;

use crate::blocks::{PAGE, ZEROS, is_zero};
use crate::entry::{Entry, is_inside, split_path};
use crate::error::{Attempt, CopyError, Result, below};
use crate::manifest::{ChangeStamp, FolderManifest, ManifestReader, ManifestRecord};
use crate::progress::spread;
use crate::tree::{self, FileTree, Inode, open_below, unless_gone};

/// With more changed files than this, one sync of the file system is cheaper than a sync of each.
const UNSYNCED_MAX: usize = 512;
/// Syncs that wait together share a commit of the file system's journal.
const SYNC_THREADS: usize = 8;
/// A file is synced in the background after so many new bytes. For fewer, the sync costs more than their writing.
const EARLY_SYNC_STEP: usize = 2 << 20;
/// The free space is checked after each so many bytes.
const RESERVE_STEP: u64 = 16 << 20;

/// The files and folders whose changes may not be on the disk yet.
#[derive(Default)]
pub(crate) struct Unsynced {
    paths: BTreeSet<Vec<u8>>,
    pub is_everything: bool,
    /// The kernel tells only one sync about a failed write, so the result of this one counts.
    early_sync: Option<JoinHandle<io::Result<()>>>,
}

impl Unsynced {
    fn add(&mut self, path: &[u8]) {
        self.is_everything |= self.paths.len() == UNSYNCED_MAX;
        if !self.is_everything {
            self.paths.insert(path.to_vec());
        }
    }

    fn end_early_sync(&mut self) -> io::Result<()> {
        (self.early_sync.take()).map_or(Ok(()), |sync| sync.join().expect("a sync does not panic"))
    }

    pub(crate) fn sync(&mut self, tree: &FileTree) -> Result<()> {
        let paths: Vec<_> = std::mem::take(&mut self.paths).into_iter().collect();
        if std::mem::replace(&mut self.is_everything, true) {
            sys::syncfs(&tree.root).at("sync", &tree.path, b"")?;
        } else {
            spread(&paths, SYNC_THREADS, |path| {
                let sync = || {
                    let handle = open_below(tree.root.as_fd(), path, OFlags::PATH)?;
                    match tree::kind(&tree::status(handle.as_fd(), b"")?) {
                        FileType::RegularFile | FileType::Directory => {
                            sys::fsync(open_below(tree.root.as_fd(), path, OFlags::RDONLY)?)
                        }
                        _ => Ok(()),
                    }
                };
                unless_gone(sync()).at("sync", &tree.path, path)
            })?;
        }
        self.end_early_sync().at("sync", &tree.path, b"")?;
        self.is_everything = false;
        Ok(())
    }
}

/// Stops a copy when half of the reserve of the disk is used up. The caller should have ended it earlier.
#[derive(Default)]
pub(crate) struct SpaceGuard {
    /// Bytes that were written, also over old ones.
    pub written: AtomicU64,
    allocated: AtomicU64,
}

impl SpaceGuard {
    /// Is called before a write that takes new space. The first is checked too, or repeated attempts would use up the reserve.
    pub(crate) fn admit(&self, file: &File, bytes: u64) -> io::Result<()> {
        let bytes = bytes.next_multiple_of(PAGE as u64);
        let before = self.allocated.fetch_add(bytes, Ordering::Relaxed);
        if before == 0 || before / RESERVE_STEP != (before + bytes) / RESERVE_STEP {
            let disk = sys::fstatvfs(file)?;
            if disk.f_bavail * disk.f_frsize < files::disk_reserve(disk.f_blocks * disk.f_frsize) / 2 {
                return Err(Errno::NOSPC.into());
            }
        }
        Ok(())
    }
}

/// A regular file that gets new data.
pub(crate) struct PatchedFile {
    pub file: File,
    /// Whether the file was as its record says.
    was_known: bool,
}

impl PatchedFile {
    /// Writes `data`, and makes holes of its pages of zeros. `was_zero`: the range has only zeros yet.
    pub(crate) fn write(
        &self,
        offset: u64,
        data: &[u8],
        was_zero: bool,
        space: &SpaceGuard,
    ) -> io::Result<()> {
        space.written.fetch_add(data.len() as u64, Ordering::Relaxed);
        if was_zero {
            space.admit(&self.file, data.len() as u64)?;
        }
        let mut start = 0;
        while start < data.len() {
            let mut pages = data[start..].chunks(PAGE).map(is_zero);
            let is_hole = pages.next() == Some(true);
            let end = data
                .len()
                .min(start + PAGE * (1 + pages.take_while(|page| *page == is_hole).count()));
            if !is_hole {
                self.file.write_all_at(&data[start..end], offset + start as u64)?;
            } else if !was_zero {
                self.punch(offset + start as u64, end - start)?;
            }
            start = end;
        }
        Ok(())
    }

    pub(crate) fn punch(&self, offset: u64, length: usize) -> io::Result<()> {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        match sys::fallocate(&self.file, flags, offset, length.next_multiple_of(PAGE) as u64) {
            Err(Errno::NOTSUP) => (0..length).step_by(PAGE).try_for_each(|start| {
                self.file
                    .write_all_at(&ZEROS[..PAGE.min(length - start)], offset + start as u64)
            }),
            punched => Ok(punched?),
        }
    }
}

struct PatchedFolder {
    folder: OwnedFd,
    entry: Entry,
    is_changed: bool,
}

/// For each wanted entry, the caller calls [`Self::advance`], and then [`Self::put`] or, for a changed file, [`Self::open_file`].
pub(crate) struct Patcher<'a> {
    pub tree: &'a FileTree,
    old: ManifestReader,
    open: Vec<PatchedFolder>,
    unsynced: &'a mut Unsynced,
}

impl<'a> Patcher<'a> {
    pub(crate) fn new(tree: &'a FileTree, old: &FolderManifest, unsynced: &'a mut Unsynced) -> Self {
        Self {
            tree,
            old: old.read(),
            open: Vec::new(),
            unsynced,
        }
    }

    fn folder(&self) -> BorrowedFd<'_> {
        self.open
            .last()
            .map_or(self.tree.root.as_fd(), |open| open.folder.as_fd())
    }

    /// Removes the old names before `path`, and returns the old record of `path`.
    pub(crate) fn advance(&mut self, path: &[u8]) -> Result<Option<ManifestRecord>> {
        let mut old = None;
        while let Some(record) = self.old.next_up_to(path)? {
            if record.entry.path == path {
                old = Some(record);
                break;
            }
            self.remove(&record.entry.path)?;
        }
        self.leave_folders(Some(path))?;
        Ok(old)
    }

    /// Removes a name, unless it has gone with its folder.
    pub(crate) fn remove(&mut self, path: &[u8]) -> Result<()> {
        self.leave_folders(Some(path))?;
        let (parent, name) = split_path(path);
        if let Some(open) = self.open.last_mut().filter(|open| open.entry.path == parent) {
            open.is_changed = true;
            tree::remove(open.folder.as_fd(), name).at("remove", &self.tree.path, path)?;
        }
        Ok(())
    }

    /// Closes the folders that do not hold `path`. Their properties come last, because each new name changes their time.
    fn leave_folders(&mut self, path: Option<&[u8]>) -> Result<()> {
        let is_done = |open: &mut PatchedFolder| !path.is_some_and(|path| is_inside(path, &open.entry.path));
        while let Some(PatchedFolder {
            folder,
            entry,
            is_changed,
        }) = self.open.pop_if(is_done)
        {
            let time = tree::status(folder.as_fd(), b"")
                .at("read", &self.tree.path, &entry.path)?
                .stx_mtime;
            if is_changed || (time.tv_sec, time.tv_nsec) != (entry.modified_seconds, entry.modified_nanos) {
                self.unsynced.add(&entry.path);
                let set = Inode::Open(folder.as_fd()).set_properties(&entry);
                set.at("set the properties of", &self.tree.path, &entry.path)?;
            }
        }
        Ok(())
    }

    /// Creates the name `path` in the open folder, in the place of whatever has that name.
    fn create<T>(
        &mut self,
        path: &[u8],
        make: impl Fn(BorrowedFd<'_>, &[u8]) -> Result<T, Errno>,
    ) -> Result<T> {
        if let Some(open) = self.open.last_mut() {
            open.is_changed = true;
        }
        let (folder, name) = (self.folder(), split_path(path).1);
        let made = match make(folder, name) {
            Err(Errno::EXIST) => tree::remove(folder, name).and_then(|()| make(folder, name)),
            made => made,
        };
        made.at("create", &self.tree.path, path)
    }

    /// Makes a name that is no regular file.
    pub(crate) fn put(&mut self, entry: &Entry, old: Option<&Entry>) -> Result<()> {
        let (tree, path, name) = (self.tree, &entry.path, split_path(&entry.path).1);
        if entry.is_folder() {
            if !path.is_empty() && !old.is_some_and(Entry::is_folder) {
                self.create(path, |folder, name| sys::mkdirat(folder, name, Mode::RWXU))?;
            }
            let folder = open_below(self.folder(), name, OFlags::DIRECTORY).at("open", &tree.path, path)?;
            self.open.push(PatchedFolder {
                folder,
                entry: entry.clone(),
                is_changed: old != Some(entry),
            });
        } else if entry.is_hard_link() {
            // An equal entry proves nothing: the first name may have got a new inode.
            let (parent, first) = split_path(&entry.target);
            let parent =
                open_below(tree.root.as_fd(), parent, OFlags::DIRECTORY).at("link", &tree.path, path)?;
            let inode = tree::status(parent.as_fd(), first)
                .at("link", &tree.path, path)?
                .stx_ino;
            if !tree::status(self.folder(), name).is_ok_and(|present| present.stx_ino == inode) {
                self.create(path, |folder, name| {
                    sys::linkat(&parent, first, folder, name, AtFlags::empty())
                })?;
            }
        } else if old != Some(entry) {
            self.create(path, |folder, name| match entry.kind() {
                FileType::Symlink => sys::symlinkat(&entry.target[..], folder, name),
                kind => sys::mknodat(folder, name, kind, Mode::empty(), entry.device),
            })?;
            let set = Inode::Named(self.folder(), name).set_properties(entry);
            set.at("set the properties of", &tree.path, path)?;
        }
        Ok(())
    }

    /// Opens the regular file `old`, or creates an empty one, and gives it the length of `entry`.
    pub(crate) fn open_file(&mut self, entry: &Entry, old: Option<&ManifestRecord>) -> Result<PatchedFile> {
        let (root, path) = (&self.tree.path, &entry.path);
        let (file, size, was_known) = if let Some(old) = old {
            let opened =
                tree::open_file(self.folder(), split_path(path).1, OFlags::RDWR).at("open", root, path)?;
            let gone = || CopyError::Damaged(format!("{:?} is missing", below(root, path)));
            let (file, status) = opened.ok_or_else(gone)?;
            (
                file,
                status.stx_size,
                old.note.stamp == Some(tree::stamp(&status)),
            )
        } else {
            let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL;
            (
                self.create(path, |folder, name| open_below(folder, name, flags))?
                    .into(),
                0,
                true,
            )
        };
        self.unsynced.add(path);
        if size != entry.size {
            file.set_len(entry.size).at("set the length of", root, path)?;
        }
        Ok(PatchedFile { file, was_known })
    }

    /// Lets the disk write the `new_bytes` of a file while more arrive, so that little is left for the last sync. It never waits.
    pub(crate) fn sync_early(&mut self, patched: &PatchedFile, new_bytes: &mut usize) -> io::Result<()> {
        let running = self.unsynced.early_sync.as_ref();
        if *new_bytes >= EARLY_SYNC_STEP && running.is_none_or(JoinHandle::is_finished) {
            self.unsynced.end_early_sync()?;
            let file = patched.file.try_clone()?;
            self.unsynced.early_sync = Some(thread::spawn(move || file.sync_data()));
            *new_bytes = 0;
        }
        Ok(())
    }

    /// Sets the properties of a file. Returns its stamp, unless the next scan must read it.
    pub(crate) fn close_file(&self, patched: &PatchedFile, entry: &Entry) -> Result<Option<ChangeStamp>> {
        let (file, root) = (patched.file.as_fd(), &self.tree.path);
        Inode::Open(file)
            .set_properties(entry)
            .at("set the properties of", root, &entry.path)?;
        let status = tree::status(file, b"").at("read", root, &entry.path)?;
        crash::point("volume.patch.after_file");
        Ok(patched.was_known.then(|| tree::stamp(&status)))
    }

    /// Removes the old names after the last wanted one, and closes all folders.
    pub(crate) fn finish(mut self) -> Result<()> {
        while let Some(record) = self.old.next()? {
            self.remove(&record.entry.path)?;
        }
        self.leave_folders(None)
    }
}
