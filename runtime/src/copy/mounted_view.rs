//! Puts the files of a container that does not run together with its mounts, where no other process sees them.

use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use overlayfs::{Overlay, Upper};
use rustix::fs::CWD;
use rustix::mount::{MountAttrFlags, MountPropagationFlags, UnmountFlags};

use crate::config::{MountConfig, MountSource};
use crate::filesystem::mounts::{Step, at, attach, clone_tree, file_system};
use crate::filesystem::rootfs;
use crate::plan::in_order;
use crate::state::state_dir;
use crate::sys;

/// The root file system of a container that does not run, and its mounts.
pub(super) struct MountedView<'a> {
    /// Folder of the container.
    pub(super) dir: &'a Path,
    pub(super) layers: &'a [PathBuf],
    pub(super) mounts: &'a [MountConfig],
    /// Whether the copy writes. Otherwise all files are read-only.
    pub(super) write: bool,
    pub(super) is_root_read_only: bool,
    /// Whether the container still has its own files. Otherwise its root is empty.
    pub(super) has_files: bool,
}

impl MountedView<'_> {
    /// Returns a tree of mounts without a path. It disappears with its last descriptor.
    pub(super) fn open(&self) -> Result<OwnedFd, String> {
        // Only attached mounts take further mounts, so a thread attaches them in a mount namespace of its own.
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().spawn_scoped(scope, || self.open_alone());
            let ended = thread.map_err(at("start a thread for the mounts"))?.join();
            ended.map_err(|_| "the thread for the mounts panicked".to_owned())?
        })
    }

    fn open_alone(&self) -> Result<OwnedFd, String> {
        sys::unshare(libc::CLONE_NEWNS).map_err(at("create a mount namespace"))?;
        let alone = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
        rustix::mount::mount_change("/", alone).map_err(at("separate the mounts from the host"))?;
        let root = self.root()?;
        attach(root.as_fd(), CWD, &self.dir.to_string_lossy())?;
        let copy = || clone_tree(root.as_fd(), ".", true).map_err(at("copy the mounts"));
        let tree = self.furnish(&root).and_then(|()| copy());
        // The namespace ends a moment after its thread, and the container may need its folders before.
        let _ = rustix::mount::unmount(self.dir, UnmountFlags::DETACH);
        tree
    }

    fn root(&self) -> Result<OwnedFd, String> {
        if !self.has_files {
            return file_system("tmpfs", &[], MountAttrFlags::empty());
        }
        let what = "mount the image layers";
        let (changes, work) = (state_dir::changes_folder(self.dir), self.dir.join("work"));
        if self.write && self.layers.is_empty() {
            return clone_tree(CWD, &changes.to_string_lossy(), false).map_err(at(what));
        }
        if self.write {
            return rootfs::view(self.layers, self.dir, true).map_err(at(what));
        }
        // A reader changes no file of the container, so missing mount points are created in memory.
        let scratch = file_system("tmpfs", &[], MountAttrFlags::empty())?;
        attach(scratch.as_fd(), CWD, &work.to_string_lossy())?;
        let (points, work) = (work.join("points"), work.join("work"));
        let prepare = || {
            let root = std::fs::metadata(&changes)?;
            std::fs::create_dir(&work)?;
            std::fs::create_dir(&points)?;
            std::os::unix::fs::chown(&points, Some(root.uid()), Some(root.gid()))?;
            std::fs::set_permissions(&points, root.permissions())
        };
        prepare().map_err(at(what))?;
        let lower: Vec<&Path> = [&changes]
            .into_iter()
            .chain(self.layers)
            .map(PathBuf::as_path)
            .collect();
        let overlay = Overlay {
            lower: &lower,
            upper: Some(Upper {
                changes: &points,
                work: &work,
            }),
        };
        let quiet = MountAttrFlags::MOUNT_ATTR_NODEV | MountAttrFlags::MOUNT_ATTR_NOSUID;
        overlay.mount_alone(quiet).map_err(at(what))
    }

    fn furnish(&self, root: &OwnedFd) -> Step {
        let mounts = in_order(self.mounts);
        for mount in &mounts {
            rootfs::place(root.as_fd(), mount, None)?;
        }
        // A file in memory would be lost at the end of the copy. Mounts below such a folder needed it writable until now.
        for mount in mounts
            .iter()
            .filter(|m| matches!(m.source, MountSource::Tmpfs(_)))
        {
            let folder = crate::filesystem::mounts::folder_fd(root.as_fd(), &mount.target)?;
            sys::mount_read_only(folder.as_fd(), false)
                .map_err(at(format!("make {} read-only", mount.target)))?;
        }
        if self.is_root_read_only || !self.write {
            sys::mount_read_only(root.as_fd(), !self.write).map_err(at("make the files read-only"))?;
        }
        Ok(())
    }
}
