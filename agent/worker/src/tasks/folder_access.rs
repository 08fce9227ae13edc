//! Prepares a folder for a container: gives its files to a group, and creates subpaths.
//!
//! Other containers may change the folder meanwhile, so each file is opened below the folder and changed through its descriptor.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

/// The permissions that a folder of the group has at least. With the set-group-ID bit, new files belong to the group too.
const FOLDER_BITS: u32 = 0o2770;
/// The errors for a path that was deleted or replaced meanwhile, is a link or another mount, or is too long.
const SKIPPED: [Errno; 5] = [
    Errno::NOENT,
    Errno::NOTDIR,
    Errno::LOOP,
    Errno::XDEV,
    Errno::NAMETOOLONG,
];

fn open(top: &File, path: &Path, rules: ResolveFlags) -> Result<File, Errno> {
    let (flags, rules) = (OFlags::PATH | OFlags::CLOEXEC, rules | ResolveFlags::BENEATH);
    files::open_confined(top, path, flags, Mode::empty(), rules).map(File::from)
}

fn path_of(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

fn set_access(file: &File, user: Option<u32>, group: u32, mode: u32) -> io::Result<()> {
    chown(path_of(file), user, Some(group))?;
    fs::set_permissions(path_of(file), Permissions::from_mode(mode & 0o7777))
}

/// Lets a group own, read and write all files and folders in `folder`. Does nothing if that is so for the folder itself.
pub(super) fn give_to_group(folder: &Path, group: u32) -> io::Result<()> {
    let top = File::open(folder)?;
    let root = top.metadata()?;
    if root.gid() == group && root.mode() & FOLDER_BITS == FOLDER_BITS {
        return Ok(());
    }
    let look = |path: &Path| match open(&top, path, ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV) {
        Err(error) if SKIPPED.contains(&error) => Ok(None),
        other => other.map(Some),
    };
    let mut folders = vec![PathBuf::from(".")];
    while let Some(above) = folders.pop() {
        let Some(listed) = look(&above)? else { continue };
        if !listed.metadata()?.is_dir() {
            continue;
        }
        for entry in fs::read_dir(path_of(&listed))? {
            let path = above.join(entry?.file_name());
            let Some(file) = look(&path)? else { continue };
            let found = file.metadata()?;
            if found.is_dir() {
                set_access(&file, None, group, found.mode() | FOLDER_BITS)?;
                folders.push(path);
            } else if found.is_file() {
                // A program that the group can change must not run as its owner.
                set_access(&file, None, group, (found.mode() & 0o777) | 0o660)?;
            }
        }
    }
    // The folder itself comes last, so that an interrupted walk is repeated.
    set_access(&top, None, group, root.mode() | FOLDER_BITS)
}

/// Lets every user write to `folder`, if it is empty and has the owner and the permissions of a new volume.
pub(super) fn open_if_new(folder: &Path) -> io::Result<()> {
    let top = File::open(folder)?;
    let root = top.metadata()?;
    let is_unchanged = root.uid() == rustix::process::geteuid().as_raw() && root.mode() & 0o7777 == 0o755;
    if is_unchanged && fs::read_dir(path_of(&top))?.next().is_none() {
        top.set_permissions(Permissions::from_mode(0o777))?;
    }
    Ok(())
}

/// Creates the missing folders of a path in `folder`, with the owner and the permissions of `folder`.
pub(super) fn create_subpath(folder: &Path, subpath: &str) -> io::Result<()> {
    let top = File::open(folder)?;
    let (root, mut path) = (top.metadata()?, PathBuf::from("."));
    for name in subpath.split('/').filter(|name| !name.is_empty()) {
        let above = match open(&top, &path, ResolveFlags::NO_MAGICLINKS) {
            Err(Errno::XDEV) => return Err(io::Error::other("it leads out of the mounted folder")),
            other => other?,
        };
        path.push(name);
        match rustix::fs::mkdirat(&above, name, Mode::from(root.mode() & 0o777)) {
            Err(Errno::EXIST) => continue,
            other => other?,
        }
        let new = open(&above, Path::new(name), ResolveFlags::NO_SYMLINKS)?;
        if !new.metadata()?.is_dir() {
            return Err(Errno::NOTDIR.into());
        }
        match set_access(&new, Some(root.uid()), root.gid(), root.mode()) {
            // A file server may choose the owner itself.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                fs::set_permissions(path_of(&new), root.permissions())?;
            }
            other => other?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_volume_is_opened_to_every_user() {
        for (mode, content, wanted) in [(0o755, "", 0o777), (0o755, "data", 0o755), (0o700, "", 0o700)] {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir_all(dir.path().join(content)).unwrap();
            fs::set_permissions(dir.path(), Permissions::from_mode(mode)).unwrap();
            open_if_new(dir.path()).unwrap();
            assert_eq!(fs::metadata(dir.path()).unwrap().mode() & 0o7777, wanted);
        }
    }

    #[test]
    fn nothing_behind_a_link_is_changed_or_created() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let mode = |name: &str| fs::metadata(at(name)).unwrap().mode() & 0o7777;
        let set = |name: &str, mode| fs::set_permissions(at(name), Permissions::from_mode(mode)).unwrap();
        for name in ["volume", "volume/a", "other"] {
            fs::create_dir(at(name)).unwrap();
            set(name, 0o700);
        }
        fs::write(at("volume/a/file"), "").unwrap();
        std::os::unix::fs::symlink("../other", at("volume/link")).unwrap();
        let group = fs::metadata(at("volume")).unwrap().gid();
        // The second time, the folder itself is right.
        for wanted in [0o660, 0o400] {
            set("volume/a/file", 0o400);
            give_to_group(&at("volume"), group).unwrap();
            create_subpath(&at("volume"), "b/c").unwrap();
            let found = ["volume/a", "volume/b/c", "volume/a/file", "other"].map(mode);
            assert_eq!(found, [0o2770, 0o2770, wanted, 0o700]);
        }
        for subpath in ["link/new", "../other/new"] {
            assert!(create_subpath(&at("volume"), subpath).is_err() && !at("other/new").exists());
        }
    }

    #[test]
    fn a_folder_may_become_a_link_or_a_file_during_the_walk() {
        use rustix::fs::{CWD, RenameFlags, renameat_with};
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::create_dir_all(at("volume/a")).unwrap();
        fs::create_dir(at("other")).unwrap();
        fs::write(at("volume/file"), "").unwrap();
        std::os::unix::fs::symlink("../other", at("volume/link")).unwrap();
        let before = fs::metadata(at("other")).unwrap();
        std::thread::scope(|scope| {
            let walks = scope.spawn(|| {
                for _ in 0..500 {
                    fs::set_permissions(at("volume"), Permissions::from_mode(0o700)).unwrap();
                    give_to_group(&at("volume"), before.gid()).unwrap();
                    let _ = create_subpath(&at("volume"), "a/new");
                }
            });
            while !walks.is_finished() {
                for name in ["volume/link", "volume/file"] {
                    renameat_with(CWD, at("volume/a"), CWD, at(name), RenameFlags::EXCHANGE).unwrap();
                }
            }
        });
        assert_eq!(fs::metadata(at("other")).unwrap().mode(), before.mode());
        assert!(!at("other/new").exists());
    }
}
