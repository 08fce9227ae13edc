//! Creates the device files and links in /dev of a container.

use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs::{AtFlags, FileType, Gid, Mode, Uid};
use rustix::io::Errno;

use super::spec::DeviceFile;
use crate::filesystem::mounts::{Step, at, attach, clone_tree, folder_fd, reopen, resolve};
use crate::filesystem::system_mounts::{DEVICES, LINKS};
use crate::sys;

/// Permission bits of a device without `fileMode`.
const MODE: u32 = 0o666;

/// Creates the default devices, those of the configuration, and the links. A path that already exists stays.
pub(super) fn create(root: BorrowedFd<'_>, configured: &[DeviceFile]) -> Step {
    sys::umask(0);
    for (name, major, minor) in DEVICES {
        let path = format!("/dev/{name}");
        if !configured.iter().any(|device| device.path == path) {
            let device = DeviceFile {
                kind: "c".into(),
                path,
                major,
                minor,
                ..DeviceFile::default()
            };
            one(root, &device)?;
        }
    }
    configured.iter().try_for_each(|device| one(root, device))?;
    let folder = reopen(folder_fd(root, "/dev")?.as_fd()).map_err(at("open /dev"))?;
    for (name, target) in LINKS {
        if name == "ptmx" {
            // An image may have the device file of a host there, which would open terminals of the host.
            let _ = rustix::fs::unlinkat(&folder, name, AtFlags::empty());
        }
        match rustix::fs::symlinkat(target, &folder, name) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(e) => return Err(format!("cannot create /dev/{name}: {e}")),
        }
    }
    sys::umask(0o022);
    Ok(())
}

fn one(root: BorrowedFd<'_>, device: &DeviceFile) -> Step {
    let path = &device.path;
    let what = format!("create the device file {path}");
    let kind = match device.kind.as_str() {
        "c" | "u" => FileType::CharacterDevice,
        "b" => FileType::BlockDevice,
        "p" => FileType::Fifo,
        other => return Err(format!("cannot {what}: its type \"{other}\" is not c, b, u or p")),
    };
    let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
    let folder = reopen(folder_fd(root, parent)?.as_fd()).map_err(at(&what))?;
    let mode = Mode::from(device.file_mode.unwrap_or(MODE) & 0o7777);
    let number = rustix::fs::makedev(device.major, device.minor);
    match rustix::fs::mknodat(&folder, name, kind, mode, number) {
        Ok(()) => {
            let owner = (Uid::from_raw(device.uid), Gid::from_raw(device.gid));
            rustix::fs::chownat(
                &folder,
                name,
                Some(owner.0),
                Some(owner.1),
                AtFlags::SYMLINK_NOFOLLOW,
            )
            .map_err(at(what))
        }
        Err(Errno::EXIST) => Ok(()),
        // In a user namespace, nobody can create device files. The container then gets that of the host.
        Err(Errno::PERM) => {
            let tree = clone_tree(rustix::fs::CWD, path, false).map_err(at(&what))?;
            attach(tree.as_fd(), resolve(root, path, true)?.as_fd(), "")
        }
        Err(e) => Err(format!("cannot {what}: {e}")),
    }
}
