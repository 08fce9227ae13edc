//! A mount namespace without the mounts of the host, in which containers begin if they need none of them.
//!
//! The host has a mount for the network of each container. With a copy of the host's namespace, each start would copy and unmount
//! all of them, and pivot_root(2) would visit every thread of the host.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{CWD, OFlags};
use rustix::mount::{MountAttrFlags, MountPropagationFlags, UnmountFlags};

use crate::filesystem::mounts::{Step, at, attach, file_system, open};
use crate::sys;

/// Creates the namespace. Its root is an empty, read-only file system. `folder` serves as a temporary mount point, which no other
/// thread sees.
pub(crate) fn create(folder: &Path) -> Result<OwnedFd, String> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, || create_alone(folder));
        let ended = thread.map_err(at("start a thread for the mounts"))?.join();
        ended.map_err(|_| "the thread for the mounts panicked".to_owned())?
    })
}

fn create_alone(folder: &Path) -> Result<OwnedFd, String> {
    sys::unshare(libc::CLONE_NEWNS).map_err(at("create a mount namespace"))?;
    let alone = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
    rustix::mount::mount_change("/", alone).map_err(at("separate the mounts from the host"))?;
    let namespace = open("/proc/thread-self/ns/mnt", OFlags::RDONLY)?;
    let root = file_system("tmpfs", &[("mode", "555")], MountAttrFlags::MOUNT_ATTR_RDONLY)?;
    attach(root.as_fd(), CWD, &folder.to_string_lossy())?;
    replace_root(root.as_fd())?;
    // After chroot(2), this thread has replaced only its own root, and a process that joins the namespace gets another one.
    sys::setns(namespace.as_fd(), libc::CLONE_NEWNS).map_err(at("join the mount namespace"))?;
    let found = rustix::fs::stat("/").map_err(at("read the attributes of /"))?;
    let own = rustix::fs::fstat(&root).map_err(at("read the attributes of the root"))?;
    if found.st_dev != own.st_dev {
        return Err("this process does not see the root of its mount namespace".into());
    }
    Ok(namespace)
}

/// Makes an attached mount the root of this thread's own mount namespace, and unmounts everything else.
pub(crate) fn replace_root(root: BorrowedFd<'_>) -> Step {
    rustix::process::fchdir(root).map_err(at("enter the root file system"))?;
    rustix::process::pivot_root(".", ".").map_err(at("replace the root of the host"))?;
    rustix::mount::unmount(".", UnmountFlags::DETACH).map_err(at("unmount the root of the host"))?;
    rustix::process::chdir("/").map_err(at("enter /"))
}

/// Moves this process into a copy of the empty namespace, and stacks `root` there.
pub(crate) fn enter(namespace: OwnedFd, root: BorrowedFd<'_>) -> Step {
    sys::setns(namespace.as_fd(), libc::CLONE_NEWNS).map_err(at("leave the mounts of the host"))?;
    sys::unshare(libc::CLONE_NEWNS).map_err(at("create the mount namespace"))?;
    stack(root)
}

/// Covers the root of this process with a mount, which becomes its root. No path leads to a covered mount, also not `..` after
/// another chroot(2).
pub(crate) fn stack(mount: BorrowedFd<'_>) -> Step {
    attach(mount, CWD, "/")?;
    rustix::process::fchdir(mount).map_err(at("enter the root file system"))?;
    rustix::process::chroot(".").map_err(at("replace the root"))
}
