//! Measures the disk usage of a container.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags};

use crate::Runtime;

/// Unit of `st_blocks` in bytes (stat(3type)).
const BLOCK: u64 = 512;

impl Runtime {
    /// Returns the disk usage of a container in bytes: its changes to the image and its log, without volumes and
    /// files in memory. This reads all changed folders, so it may take long.
    pub fn written(&self, id: &str) -> u64 {
        below(&self.dir(id))
    }

    /// Returns the disk usage in bytes of a folder that containers may change meanwhile, such as a volume.
    pub fn used_below(folder: &Path) -> u64 {
        below(folder)
    }
}

/// Returns the disk usage of all files below a folder in bytes. A file with several hard links counts once, and a file
/// that is deleted during the measurement counts as 0.
///
/// The container may change the folders at the same time, so no link is followed. Files below a path of more than
/// 4096 bytes count as 0.
fn below(folder: &Path) -> u64 {
    let flags = OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC;
    let Ok(top) = rustix::fs::open(folder, flags, Mode::empty()) else {
        return 0;
    };
    let inside = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    let (mut sum, mut linked) = (0, BTreeSet::new());
    let mut folders = vec![PathBuf::from(".")];
    while let Some(path) = folders.pop() {
        let opened = rustix::fs::openat2(&top, &path, flags, Mode::empty(), inside);
        let Ok(entries) = opened.and_then(Dir::new) else {
            continue;
        };
        for entry in entries.flatten() {
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if name == "." || name == ".." {
                continue;
            }
            let path = path.join(name);
            let Ok(found) = rustix::fs::statat(&top, &path, AtFlags::SYMLINK_NOFOLLOW) else {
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
    sum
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
        let found = below(dir.path());
        assert!((1 << 20..3 << 19).contains(&found), "{found}");
        assert_eq!(below(&at("nowhere")), 0);
    }
}
