//! Mounts a file or folder of other image layers into a container. Changes by the container are lost.

use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};

use overlayfs::{Overlay, Upper};
use rustix::fs::FileType;
use rustix::mount::MountAttrFlags;

use crate::filesystem::mounts::{attach, clone_tree, detach, folder_fd, resolve};
use crate::sys;

/// A file or folder of image layers that is mounted into a container.
pub(crate) struct LayeredMount<'a> {
    /// Folders of the image layers, the top layer first.
    pub(crate) layers: &'a [PathBuf],
    /// Absolute path of the file or folder in these layers. It must not contain symbolic links.
    pub(crate) path: &'a str,
    /// Empty folder on the host that stores the changes by the container.
    pub(crate) scratch: &'a Path,
    pub(crate) target: &'a str,
    pub(crate) read_only: bool,
}

impl LayeredMount<'_> {
    /// Mounts the file or folder at `target` in the root file system of a container. /dev/shm must exist already,
    /// because it serves as a temporary mount point.
    pub(crate) fn place(&self, root: BorrowedFd<'_>) -> Result<(), String> {
        let what = format!("cannot mount files of an image at {}", self.target);
        let at = |e: &dyn std::fmt::Display| format!("{what}: {e}");
        let (upper, work) = (self.scratch.join("upper"), self.scratch.join("work"));
        for folder in [&upper, &work] {
            // The changes of an earlier run of the container are lost.
            match std::fs::remove_dir_all(folder) {
                Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(at(&e)),
                Ok(()) | Err(_) => {}
            }
            std::fs::create_dir(folder).map_err(|e| at(&e))?;
        }
        let layers: Vec<&Path> = self.layers.iter().map(PathBuf::as_path).collect();
        let overlay = Overlay {
            lower: &layers,
            upper: Some(Upper {
                changes: &upper,
                work: &work,
            }),
        };
        let attributes = MountAttrFlags::MOUNT_ATTR_NODEV | MountAttrFlags::MOUNT_ATTR_NOSUID;
        let mount = overlay.mount_alone(attributes).map_err(|e| at(&e))?;
        // A subfolder can be mounted only while the whole overlay is attached. /dev/shm serves as a temporary mount
        // point.
        let shelf = folder_fd(root, "/dev/shm")?;
        attach(mount.as_fd(), shelf.as_fd(), "")?;
        let inner = self.path.trim_start_matches('/');
        let inner = if inner.is_empty() { "." } else { inner };
        let part = clone_tree(mount.as_fd(), inner, false).map_err(|e| at(&e))?;
        let shelf = resolve(root, "/dev/shm", false)?;
        detach(shelf.as_fd())?;
        if self.read_only {
            sys::mount_read_only(part.as_fd(), false).map_err(|e| at(&e))?;
        }
        let stat = rustix::fs::fstat(&part).map_err(|e| at(&e))?;
        let is_file = FileType::from_raw_mode(stat.st_mode) != FileType::Directory;
        let target = resolve(root, self.target, is_file)?;
        attach(part.as_fd(), target.as_fd(), "")
    }
}
