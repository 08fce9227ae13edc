//! Creates mounts and moves them by their file descriptors. Opens paths inside a root file system so that no link leads
//! out of it.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{FileType, Mode, OFlags, ResolveFlags};
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags};

use crate::sys;

pub(crate) type Step = Result<(), String>;

pub(crate) fn at<E: std::fmt::Display>(what: impl std::fmt::Display) -> impl FnOnce(E) -> String {
    move |e| format!("cannot {what}: {e}")
}

/// Creates a file system, such as a tmpfs, that is not mounted at a path yet.
pub(crate) fn file_system(
    kind: &str,
    options: &[(&str, &str)],
    attributes: MountAttrFlags,
) -> Result<OwnedFd, String> {
    let fs = rustix::mount::fsopen(kind, FsOpenFlags::FSOPEN_CLOEXEC)
        .map_err(at(format!("create a {kind} file system")))?;
    for (key, value) in options {
        let set = if value.is_empty() {
            rustix::mount::fsconfig_set_flag(fs.as_fd(), *key)
        } else {
            rustix::mount::fsconfig_set_string(fs.as_fd(), *key, *value)
        };
        set.map_err(at(format!("create a {kind} file system with {key}={value}")))?;
    }
    rustix::mount::fsconfig_create(fs.as_fd()).map_err(at(format!("create a {kind} file system")))?;
    rustix::mount::fsmount(fs.as_fd(), FsMountFlags::FSMOUNT_CLOEXEC, attributes)
        .map_err(at(format!("create a {kind} file system")))
}

pub(crate) fn attach(mount: BorrowedFd<'_>, dir: BorrowedFd<'_>, path: &str) -> Step {
    let flags = if path.is_empty() {
        MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH
    } else {
        MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH
    };
    rustix::mount::move_mount(mount, "", dir, path, flags).map_err(at(if path.is_empty() {
        "attach a mount".to_owned()
    } else {
        format!("mount at {path}")
    }))
}

pub(crate) fn clone_tree(dir: BorrowedFd<'_>, path: &str, recursive: bool) -> io::Result<OwnedFd> {
    let mut flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    if recursive {
        flags |= OpenTreeFlags::AT_RECURSIVE;
    }
    Ok(rustix::mount::open_tree(dir, path, flags)?)
}

/// Copies the mounts at a path inside a folder. The kernel resolves the path once, and refuses each step out of the folder, so a
/// container that changes the folder at the same time cannot redirect the mount.
pub(crate) fn clone_beneath(folder: &Path, path: &str) -> Result<OwnedFd, String> {
    let what = format!("open the subpath {path} in {}", folder.display());
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let top = rustix::fs::open(folder, flags | OFlags::DIRECTORY, Mode::empty()).map_err(at(&what))?;
    let inside = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    let found = match files::open_confined(&top, path, flags, Mode::empty(), inside) {
        Err(rustix::io::Errno::XDEV) => {
            return Err(at(&what)("it leads out of the volume: name a path inside it"));
        }
        found => found.map_err(at(&what))?,
    };
    let whole = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_RECURSIVE
        | OpenTreeFlags::AT_EMPTY_PATH;
    rustix::mount::open_tree(&found, "", whole).map_err(at(&what))
}

/// Opens a program file through its own read-only mount. A container can reach the program file of a host process
/// through /proc/PID/exe, and the read-only mount stops it from writing to the file (CVE-2019-5736).
pub(crate) fn read_only_view(file: &Path) -> io::Result<OwnedFd> {
    let view = clone_tree(rustix::fs::CWD, &file.to_string_lossy(), false)?;
    sys::mount_read_only(view.as_fd(), false)?;
    Ok(view)
}

pub(crate) fn open(path: &str, flags: OFlags) -> Result<OwnedFd, String> {
    rustix::fs::open(path, flags | OFlags::CLOEXEC, Mode::empty()).map_err(at(format!("open {path}")))
}

/// Opens a path inside the root file system of a container. Missing folders are created. If `file` is true, a missing
/// last part of the path is created as an empty file. For a broken link, its target is created: in images of whole
/// systems, /etc/resolv.conf is such a link.
pub(crate) fn resolve(root: BorrowedFd<'_>, path: &str, file: bool) -> Result<OwnedFd, String> {
    let mut links_left = BROKEN_LINKS_MAX;
    open_inside(root, path, OFlags::empty()).or_else(|_| create_missing(root, path, file, &mut links_left))
}

/// Opens an existing path inside the root file system of a container.
fn open_inside(root: BorrowedFd<'_>, path: &str, flags: OFlags) -> rustix::io::Result<OwnedFd> {
    let inside = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    files::open_confined(
        root,
        path,
        flags | OFlags::PATH | OFlags::CLOEXEC,
        Mode::empty(),
        inside,
    )
}

/// Maximum number of broken links on the way to one path. The kernel follows as many.
const BROKEN_LINKS_MAX: u32 = 40;

fn create_missing(
    root: BorrowedFd<'_>,
    path: &str,
    file: bool,
    links_left: &mut u32,
) -> Result<OwnedFd, String> {
    let look = |p: &str| open_inside(root, p, OFlags::empty());
    let parts: Vec<&str> = path.split('/').filter(|p| !p.is_empty()).collect();
    let mut parent = String::new();
    for (depth, part) in parts.iter().enumerate() {
        let here = format!("{parent}/{part}");
        if let Err(error) = look(&here) {
            if error != rustix::io::Errno::NOENT {
                return Err(format!(
                    "cannot open {here} in the root file system of the container: {error}"
                ));
            }
            let folder = look(if parent.is_empty() { "/" } else { &parent }).map_err(at(format!(
                "open {parent} in the root file system of the container"
            )))?;
            let is_file = file && depth + 1 == parts.len();
            let link = rustix::fs::readlinkat(&folder, *part, Vec::new()).ok();
            let made = if let Some(target) = link.filter(|_| *links_left > 0) {
                *links_left -= 1;
                // An absolute target replaces the folder of the link.
                let target = Path::new(&parent).join(&*target.to_string_lossy());
                create_missing(root, &target.to_string_lossy(), is_file, links_left)?;
                Ok(())
            } else if is_file {
                let flags =
                    OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
                rustix::fs::openat(&folder, *part, flags, Mode::from(0o644)).map(drop)
            } else {
                rustix::fs::mkdirat(&folder, *part, Mode::from(0o755))
            };
            // Another container with the same folder may start at this moment.
            if made != Err(rustix::io::Errno::EXIST) {
                made.map_err(at(format!(
                    "create {here} in the root file system of the container"
                )))?;
            }
        }
        parent = here;
    }
    look(if parent.is_empty() { "/" } else { &parent }).map_err(at(format!(
        "open {path} in the root file system of the container"
    )))
}

/// Opens a folder for reading that was opened with O_PATH before.
pub(crate) fn reopen(folder: BorrowedFd<'_>) -> rustix::io::Result<OwnedFd> {
    rustix::fs::openat(
        folder,
        ".",
        OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC,
        Mode::empty(),
    )
}

pub(crate) fn folder_fd(root: BorrowedFd<'_>, path: &str) -> Result<OwnedFd, String> {
    if let Ok(folder) = open_inside(root, path, OFlags::DIRECTORY) {
        return Ok(folder);
    }
    let fd = resolve(root, path, false)?;
    let stat = rustix::fs::fstat(&fd).map_err(at(format!("read the attributes of {path}")))?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
        return Err(format!("{path} in the image is not a folder"));
    }
    Ok(fd)
}

/// Unmounts a file system. `mount` is a descriptor of its mount point.
pub(crate) fn detach(mount: BorrowedFd<'_>) -> Step {
    rustix::process::fchdir(mount).map_err(at("enter the temporary mount"))?;
    rustix::mount::unmount(".", UnmountFlags::DETACH).map_err(at("remove the temporary mount"))
}
