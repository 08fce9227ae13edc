//! Access to the changed files of a container: for building images, and to show what has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, Stat};

use crate::filesystem::rootfs;
use crate::operations::container::Runtime;
use crate::state::state_dir;

/// Maximum number of changed files that are listed.
const FILES_MAX: usize = 2_000_000;
/// Files that the runtime creates in each container, beside mount points.
const OWN: [&str; 5] = ["dev", "proc", "sys", ".dockerenv", "etc/mtab"];

/// A file or folder that a container has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileChange {
    /// What has happened.
    pub kind: ChangeKind,
    /// Absolute path in the container.
    pub path: String,
}

/// What a container has done with a file or folder of its image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    /// The image has no such file.
    Added,
    /// The file has other content or attributes than in the image, or something in the folder has changed.
    Modified,
    /// The file is only in the image.
    Deleted,
}

impl Runtime {
    /// Returns the folder with the files that a container has changed or created.
    pub fn changes(&self, id: &str) -> PathBuf {
        state_dir::changes_folder(&self.dir(id))
    }

    /// Moves the folder with the changed files of an ended container to `to`. The log and the exit status of the
    /// container stay.
    ///
    /// # Errors
    /// The container does not exist, or `to` exists or is on another file system.
    pub fn take_changes(&self, id: &str, to: &Path) -> io::Result<()> {
        std::fs::rename(self.changes(id), to)
    }

    /// Lists the files that a container has changed since its creation, sorted by path. A folder with changes counts as
    /// modified, and a deleted folder is one entry. Files in mounts are left out, and so are files that the runtime itself
    /// has created. This reads all changed folders, so it may take long.
    ///
    /// # Errors
    /// The container does not exist, its files were deleted, or it has changed more than two million files.
    pub fn changed_files(&self, id: &str) -> io::Result<Vec<FileChange>> {
        let missing = || {
            io::Error::new(
                io::ErrorKind::NotFound,
                format!("there is no container {id} on this host"),
            )
        };
        let identity = state_dir::identity(&self.dir(id)).map_err(io::Error::other)?;
        let identity = identity.ok_or_else(missing)?;
        let image = rootfs::image_view(&identity.layers)?;
        let upper = rustix::fs::open(self.changes(id), FOLDER, Mode::empty())?;
        let made = OWN
            .iter()
            .copied()
            .chain(identity.mount_points.iter().map(String::as_str));
        let mut comparison = Comparison {
            upper,
            image,
            made: made.map(|path| path.trim_matches('/').into()).collect(),
            found: BTreeMap::new(),
        };
        comparison.run()?;
        Ok(comparison.result())
    }
}

const FOLDER: OFlags = OFlags::DIRECTORY.union(OFlags::RDONLY).union(OFlags::CLOEXEC);

/// Compares the changed files of a container with its image.
struct Comparison {
    /// The folder of the changed files, in the format of overlayfs.
    upper: OwnedFd,
    /// The root of the image.
    image: OwnedFd,
    /// Paths that the runtime has created if the image does not have them.
    made: BTreeSet<PathBuf>,
    /// Changes by path, relative to the root.
    found: BTreeMap<PathBuf, ChangeKind>,
}

impl Comparison {
    fn run(&mut self) -> io::Result<()> {
        let mut folders = vec![PathBuf::new()];
        while let Some(path) = folders.pop() {
            // The container may delete the folder at any time.
            let Ok(changed) = open(self.upper.as_fd(), &path) else {
                continue;
            };
            let old = open(self.image.as_fd(), &path).ok();
            let names = names(changed.as_fd())?;
            for name in &names {
                let inner = path.join(name);
                let Ok(new) = rustix::fs::statat(&changed, name, AtFlags::SYMLINK_NOFOLLOW) else {
                    continue;
                };
                let before = old.as_ref().and_then(|old| existing(old.as_fd(), name));
                if is_folder(&new) {
                    folders.push(inner.clone());
                }
                if let Some(kind) = self.compare(&inner, &new, before.as_ref(), changed.as_fd()) {
                    self.found.insert(inner, kind);
                }
            }
            // The container has replaced this folder, so the files of the image in it are gone.
            if let Some(old) = old.filter(|_| is_opaque(changed.as_fd())) {
                let gone = self::names(old.as_fd())?
                    .into_iter()
                    .filter(|name| !names.contains(name));
                let gone = gone.filter(|name| existing(old.as_fd(), name).is_some());
                self.found
                    .extend(gone.map(|name| (path.join(name), ChangeKind::Deleted)));
            }
            if self.found.len() > FILES_MAX {
                return Err(io::Error::other(format!(
                    "more than {FILES_MAX} files have changed"
                )));
            }
        }
        Ok(())
    }

    /// Returns the change of one file or folder. Changes inside a folder are not considered yet.
    fn compare(
        &self,
        path: &Path,
        new: &Stat,
        old: Option<&Stat>,
        parent: BorrowedFd<'_>,
    ) -> Option<ChangeKind> {
        if is_whiteout(new) {
            return old.map(|_| ChangeKind::Deleted);
        }
        let Some(old) = old else {
            return (!self.is_made(path, new, parent)).then_some(ChangeKind::Added);
        };
        if !is_folder(new) || !is_folder(old) {
            return Some(ChangeKind::Modified);
        }
        // A changed folder is a copy with the same attributes. Its time differs if its own files have changed, which the
        // runtime does as well when it creates mount points.
        let has_mounts = self.made.iter().any(|made| made.parent() == Some(path));
        let is_same = (new.st_mode, new.st_uid, new.st_gid) == (old.st_mode, old.st_uid, old.st_gid)
            && (has_mounts || (new.st_mtime, new.st_mtime_nsec) == (old.st_mtime, old.st_mtime_nsec));
        (!is_same).then_some(ChangeKind::Modified)
    }

    /// Whether the runtime has created this file or folder, which the image does not have, and the container has not
    /// changed it.
    fn is_made(&self, path: &Path, new: &Stat, parent: BorrowedFd<'_>) -> bool {
        match FileType::from_raw_mode(new.st_mode) {
            FileType::Directory => self.made.iter().any(|made| made.starts_with(path)),
            FileType::Symlink => {
                let name = path.file_name().unwrap_or_default();
                let target = rustix::fs::readlinkat(parent, name, Vec::new());
                path == Path::new("etc/mtab")
                    && target.is_ok_and(|target| target.as_bytes() == b"/proc/mounts")
            }
            FileType::CharacterDevice | FileType::BlockDevice => self.made.contains(path),
            _ => new.st_size == 0 && self.made.contains(path),
        }
    }

    /// Adds the folders of all changes, and returns everything sorted by path.
    fn result(mut self) -> Vec<FileChange> {
        let parents: BTreeSet<PathBuf> = (self.found.keys())
            .flat_map(|path| path.ancestors().skip(1))
            .filter(|path| !path.as_os_str().is_empty() && !self.found.contains_key(*path))
            .map(Path::to_owned)
            .collect();
        for path in parents {
            // The runtime has created a folder, and the container has used it.
            let is_new = open(self.image.as_fd(), &path).is_err();
            let kind = if is_new {
                ChangeKind::Added
            } else {
                ChangeKind::Modified
            };
            self.found.insert(path, kind);
        }
        let changes = self.found.into_iter().map(|(path, kind)| FileChange {
            kind,
            path: format!("/{}", path.to_string_lossy()),
        });
        changes.collect()
    }
}

/// Opens a folder below a root. The container may change its files at the same time, so no link is followed.
fn open(root: BorrowedFd<'_>, path: &Path) -> rustix::io::Result<OwnedFd> {
    let path = if path.as_os_str().is_empty() {
        Path::new(".")
    } else {
        path
    };
    let inside = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    files::open_confined(root, path, FOLDER, Mode::empty(), inside)
}

fn names(folder: BorrowedFd<'_>) -> io::Result<BTreeSet<OsString>> {
    let entries = Dir::read_from(folder)?;
    let names = entries.map(|entry| Ok(OsString::from_vec(entry?.file_name().to_bytes().to_vec())));
    let is_real = |name: &OsString| name != OsStr::new(".") && name != OsStr::new("..");
    names.filter(|name| name.as_ref().map_or(true, is_real)).collect()
}

/// Returns the attributes of a file in the image. `None` if the image has no such file.
fn existing(folder: BorrowedFd<'_>, name: &OsStr) -> Option<Stat> {
    let found = rustix::fs::statat(folder, name, AtFlags::SYMLINK_NOFOLLOW);
    found.ok().filter(|stat| !is_whiteout(stat))
}

fn is_folder(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::Directory
}

/// Whether this file marks a deleted file of the image: a character device with the number 0.
fn is_whiteout(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::CharacterDevice && stat.st_rdev == 0
}

/// Whether a changed folder hides the folder of the image at the same path.
fn is_opaque(folder: BorrowedFd<'_>) -> bool {
    let mut value = [0];
    rustix::fs::fgetxattr(folder, "trusted.overlay.opaque", &mut value[..]).is_ok_and(|_| value == *b"y")
}
