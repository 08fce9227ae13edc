//! Copies the files of a folder into a file system in memory that will hide them (the mount option `tmpcopyup`).

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::{AtFlags, Dir, FileType, Gid, Mode, OFlags, Stat, Timespec, Timestamps, Uid};

use crate::filesystem::mounts::reopen;

/// Maximum depth of folders. Deeper ones would exhaust the stack.
const DEPTH_MAX: u32 = 256;

/// Copies folders, files and links with their owners, permissions and times. Other kinds of files are left out.
pub(super) fn copy_up(from: BorrowedFd<'_>, to: BorrowedFd<'_>) -> io::Result<()> {
    folder(&reopen(from)?, &reopen(to)?, DEPTH_MAX)
}

fn folder(from: &OwnedFd, to: &OwnedFd, depth: u32) -> io::Result<()> {
    if depth == 0 {
        return Err(io::Error::other("its folders are too deep"));
    }
    for entry in Dir::read_from(from)? {
        let entry = entry?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }
        let stat = rustix::fs::statat(from, name, AtFlags::SYMLINK_NOFOLLOW)?;
        let open = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => {
                rustix::fs::mkdirat(to, name, Mode::from(0o700))?;
                let inside =
                    |parent| rustix::fs::openat(parent, name, open | OFlags::DIRECTORY, Mode::empty());
                folder(&inside(from.as_fd())?, &inside(to.as_fd())?, depth - 1)?;
            }
            FileType::RegularFile => {
                let mut source = File::from(rustix::fs::openat(from, name, open, Mode::empty())?);
                let create = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
                let mut copy = File::from(rustix::fs::openat(to, name, create, Mode::from(0o600))?);
                io::copy(&mut source, &mut copy)?;
            }
            FileType::Symlink => {
                let target = rustix::fs::readlinkat(from, name, Vec::new())?;
                rustix::fs::symlinkat(&*target, to, name)?;
            }
            _ => continue,
        }
        take_over(to, name, &stat)?;
    }
    Ok(())
}

/// Gives a copied file the owner, the permissions and the times of its original.
fn take_over(folder: &OwnedFd, name: &std::ffi::CStr, stat: &Stat) -> io::Result<()> {
    let no_link = AtFlags::SYMLINK_NOFOLLOW;
    let owner = (Uid::from_raw(stat.st_uid), Gid::from_raw(stat.st_gid));
    rustix::fs::chownat(folder, name, Some(owner.0), Some(owner.1), no_link)?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::Symlink {
        rustix::fs::chmodat(
            folder,
            name,
            Mode::from_raw_mode(stat.st_mode & 0o7777),
            AtFlags::empty(),
        )?;
    }
    let time = |seconds: i64, nanoseconds: u64| Timespec {
        tv_sec: seconds,
        tv_nsec: i64::try_from(nanoseconds).unwrap_or(0),
    };
    let times = Timestamps {
        last_access: time(stat.st_atime, stat.st_atime_nsec),
        last_modification: time(stat.st_mtime, stat.st_mtime_nsec),
    };
    Ok(rustix::fs::utimensat(folder, name, &times, no_link)?)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    use super::*;

    #[test]
    fn files_folders_and_links_are_copied_with_their_permissions() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        fs::create_dir_all(from.join("a/b")).unwrap();
        fs::create_dir(&to).unwrap();
        fs::write(from.join("a/b/file"), "text").unwrap();
        fs::set_permissions(from.join("a/b/file"), fs::Permissions::from_mode(0o640)).unwrap();
        symlink("/nowhere", from.join("link")).unwrap();
        copy_up(
            File::open(&from).unwrap().as_fd(),
            File::open(&to).unwrap().as_fd(),
        )
        .unwrap();
        let copy = fs::metadata(to.join("a/b/file")).unwrap();
        let original = fs::metadata(from.join("a/b/file")).unwrap();
        assert_eq!(
            (copy.mode() & 0o777, copy.mtime_nsec()),
            (0o640, original.mtime_nsec())
        );
        assert_eq!(fs::read_to_string(to.join("a/b/file")).unwrap(), "text");
        assert_eq!(fs::read_link(to.join("link")).unwrap().to_str(), Some("/nowhere"));
    }
}
