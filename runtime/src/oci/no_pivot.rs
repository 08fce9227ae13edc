//! Changes the root of a container without pivot_root(2), for hosts whose root is a file system in memory.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags};

use crate::filesystem::mounts::{Step, at};

/// Moves the working directory of this process over the root of the host, which stays below it.
///
/// The kernel lets a container mount a complete /proc if it finds one anywhere in the mount namespace. So those of the host
/// are removed first. `rootfs` is the path of the container on the host.
pub(super) fn enter(rootfs: &Path) -> Step {
    let mounts = fs::read_to_string("/proc/self/mountinfo").map_err(at("read the mounts of the host"))?;
    for path in system_mounts(&mounts, rootfs) {
        let what = format!("remove the mount {} of the host", path.display());
        match rustix::mount::unmount(&path, UnmountFlags::DETACH) {
            Ok(()) | Err(Errno::NOENT) => {}
            // A user namespace cannot remove the mounts of another one, but cover them.
            Err(Errno::INVAL | Errno::PERM) => {
                rustix::mount::mount("tmpfs", &path, "tmpfs", MountFlags::empty(), None).map_err(at(what))?;
            }
            Err(e) => return Err(at(what)(e)),
        }
    }
    rustix::mount::mount_move(".", "/").map_err(at("move the root file system to /"))
}

/// Returns the paths of /proc and /sys outside of a folder, the latest mount first. `text` has the format of
/// proc_pid_mountinfo(5).
fn system_mounts(text: &str, rootfs: &Path) -> Vec<PathBuf> {
    let found = text.lines().filter_map(|line| {
        let (mount, kind) = line.split_once(" - ")?;
        let path = unescape(mount.split(' ').nth(4)?);
        let is_system = kind.starts_with("proc ") || kind.starts_with("sysfs ");
        (is_system && !path.starts_with(rootfs)).then_some(path)
    });
    let mut found: Vec<PathBuf> = found.collect();
    found.reverse();
    found
}

/// Reads a path in which the kernel has replaced spaces and similar characters by a backslash and three octal digits.
fn unescape(text: &str) -> PathBuf {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        let digits = after.get(..3).filter(|_| *first == b'\\');
        let code = digits.and_then(|digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 8).ok());
        bytes.push(code.unwrap_or(*first));
        rest = if code.is_some() { &after[3..] } else { after };
    }
    PathBuf::from(OsString::from_vec(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_files_outside_of_the_container_are_found() {
        let text = "1 0 0:1 / / rw - ext4 /dev/a rw\n2 1 0:2 / /proc rw shared:1 - proc proc rw\n\
                    3 1 0:3 / /a\\040b/sys rw - sysfs sysfs rw\n4 1 0:4 / /c/rootfs/proc rw - proc proc rw\n";
        let found = system_mounts(text, Path::new("/c/rootfs"));
        assert_eq!(found, [Path::new("/a b/sys"), Path::new("/proc")]);
        assert_eq!(unescape("a\\9"), Path::new("a\\9"));
    }
}
