//! Measures the disk usage of a container.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use crate::Runtime;

/// Unit of `st_blocks` in bytes (stat(3type)).
const BLOCK: u64 = 512;
/// The errors for a path that was deleted or replaced during the measurement, is another mount, or is too long.
const SKIPPED: &[Errno] = &[
    Errno::NOENT,
    Errno::NOTDIR,
    Errno::LOOP,
    Errno::XDEV,
    Errno::NAMETOOLONG,
];

impl Runtime {
    /// Measures a container as [`Self::used_below`] does: its changes to the image and its log, without volumes and
    /// files in memory. This reads all changed folders, so it may take long.
    pub fn written(&self, id: &str) -> (u64, Option<io::Error>) {
        Self::used_below(&self.dir(id))
    }

    /// Returns the disk usage of all readable files below a folder in bytes, and an error if other files cannot be read. A
    /// file with several hard links counts once. A missing folder, and a file that is deleted meanwhile, count as 0.
    ///
    /// A container may change the folders at the same time, so no link is followed. Files below a path of more than
    /// 4096 bytes count as 0.
    pub fn used_below(folder: &Path) -> (u64, Option<io::Error>) {
        let flags = OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC;
        let top = match rustix::fs::open(folder, flags, Mode::empty()) {
            Ok(top) => top,
            Err(error) => return (0, (error != Errno::NOENT).then(|| error.into())),
        };
        let inside = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        let (mut sum, mut linked, mut unreadable) = (0, BTreeSet::new(), None);
        let mut note =
            |error: &Errno| unreadable = unreadable.or(Some(*error).filter(|e| !SKIPPED.contains(e)));
        let mut folders = vec![PathBuf::from(".")];
        while let Some(path) = folders.pop() {
            let opened = files::open_confined(&top, &path, flags, Mode::empty(), inside);
            let Ok(entries) = opened.and_then(Dir::new).inspect_err(&mut note) else {
                continue;
            };
            for entry in entries {
                let Ok(entry) = entry.inspect_err(&mut note) else {
                    break;
                };
                let name = OsStr::from_bytes(entry.file_name().to_bytes());
                if name == "." || name == ".." {
                    continue;
                }
                let path = path.join(name);
                let found = rustix::fs::statat(&top, &path, AtFlags::SYMLINK_NOFOLLOW);
                let Ok(found) = found.inspect_err(&mut note) else {
                    continue;
                };
                let is_folder = FileType::from_raw_mode(found.st_mode) == FileType::Directory;
                if is_folder || found.st_nlink == 1 || linked.insert(found.st_ino) {
                    sum += u64::try_from(found.st_blocks).unwrap_or(0) * BLOCK;
                }
                if is_folder {
                    folders.push(path);
                }
            }
        }
        (sum, unreadable.map(io::Error::from))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_used_disk_space_counts() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::create_dir_all(at("a/b")).unwrap();
        fs::write(at("a/b/file"), vec![1; 1 << 20]).unwrap();
        fs::hard_link(at("a/b/file"), at("again")).unwrap();
        std::os::unix::fs::symlink(at("a"), at("link")).unwrap();
        // A sparse file of one terabyte takes no space.
        fs::File::create(at("sparse")).unwrap().set_len(1 << 40).unwrap();
        let (found, error) = Runtime::used_below(dir.path());
        assert!(
            (1 << 20..3 << 19).contains(&found) && error.is_none(),
            "{found} {error:?}"
        );
    }

    #[test]
    fn a_missing_folder_is_empty_and_an_unreadable_one_is_not() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("file"), "rows").unwrap();
        std::os::unix::fs::symlink("circle", dir.path().join("circle")).unwrap();
        for (name, is_unreadable) in [("nowhere", false), ("file", true), ("circle", true)] {
            let (found, error) = Runtime::used_below(&dir.path().join(name));
            assert_eq!((found, error.is_some()), (0, is_unreadable), "{name}");
        }
    }
}
