//! A layer with the usual mount points, which containers share. Otherwise each one creates up to eight files and folders on the disk.
//!
//! The layer is the lowest, so the files of an image win. A container still creates whatever it does not find.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;

use crate::filesystem::rootfs::unless_exists;

/// Creates or completes the layer for [`crate::ContainerConfig::mount_points`], and returns its folder. It should be on the file system
/// of the images.
///
/// # Errors
/// A file cannot be created, as on a full disk.
pub fn make_mount_points(layer: PathBuf) -> io::Result<PathBuf> {
    // The umask of the daemon must not apply to files of containers.
    let set_mode = |name: &str, mode| fs::set_permissions(layer.join(name), Permissions::from_mode(mode));
    unless_exists(fs::create_dir(&layer))?;
    set_mode(".", 0o700)?;
    for name in ["dev", "etc", "proc", "sys"] {
        unless_exists(fs::create_dir(layer.join(name)))?;
        set_mode(name, 0o755)?;
    }
    for name in ["etc/hostname", "etc/hosts", "etc/resolv.conf"] {
        unless_exists(File::create_new(layer.join(name)).map(drop))?;
        set_mode(name, 0o644)?;
    }
    unless_exists(symlink("/proc/mounts", layer.join("etc/mtab")))?;
    Ok(layer)
}
