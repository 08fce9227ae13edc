//! Mounts the file system that the driver options of a volume describe. The options mean the same as for Docker's local
//! driver.

use std::ffi::CString;
use std::io;
use std::path::Path;

use model::spec::VolumeMount;
use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags};

use super::error::MountError;

/// Mount options that the kernel expects as flags: name of the option, flag, and whether the option sets (`true`) or
/// clears the flag.
const FLAGS: &[(&str, MountFlags, bool)] = &[
    ("ro", MountFlags::RDONLY, true),
    ("rw", MountFlags::RDONLY, false),
    ("nosuid", MountFlags::NOSUID, true),
    ("suid", MountFlags::NOSUID, false),
    ("nodev", MountFlags::NODEV, true),
    ("dev", MountFlags::NODEV, false),
    ("noexec", MountFlags::NOEXEC, true),
    ("exec", MountFlags::NOEXEC, false),
    ("sync", MountFlags::SYNCHRONOUS, true),
    ("async", MountFlags::SYNCHRONOUS, false),
    ("dirsync", MountFlags::DIRSYNC, true),
    ("noatime", MountFlags::NOATIME, true),
    ("atime", MountFlags::NOATIME, false),
    ("nodiratime", MountFlags::NODIRATIME, true),
    ("diratime", MountFlags::NODIRATIME, false),
    ("relatime", MountFlags::RELATIME, true),
    ("norelatime", MountFlags::RELATIME, false),
    ("strictatime", MountFlags::STRICTATIME, true),
    ("nostrictatime", MountFlags::STRICTATIME, false),
    ("lazytime", MountFlags::LAZYTIME, true),
];

/// Mount options that decide whether later mounts inside the volume also appear in containers and on the host.
const PROPAGATION: &[(&str, MountPropagationFlags)] = &[
    ("private", MountPropagationFlags::PRIVATE),
    ("shared", MountPropagationFlags::SHARED),
    ("slave", MountPropagationFlags::DOWNSTREAM),
];

/// Mount options that only mount(8) and readers of `/etc/fstab` use. The kernel does not accept them.
const NOT_FOR_THE_KERNEL: &[&str] = &["defaults", "auto", "noauto", "nofail", "_netdev", "bind", "rbind"];

/// The mount options of a volume in the form that the kernel expects.
#[derive(Debug, PartialEq, Eq)]
struct MountOptions {
    flags: MountFlags,
    data: String,
    propagation: Option<MountPropagationFlags>,
}

impl MountOptions {
    fn of(mount: &VolumeMount) -> Self {
        let mut found = Self {
            flags: MountFlags::empty(),
            data: String::new(),
            propagation: None,
        };
        let mut data: Vec<&str> = Vec::new();
        for option in &mount.options {
            let recursive = option.strip_prefix('r').filter(|_| option != "ro");
            let passed = |name: &str| {
                PROPAGATION
                    .iter()
                    .find(|(o, _)| *o == name)
                    .map(|(_, flag)| *flag)
            };
            if let Some((_, flag, set)) = FLAGS.iter().find(|(name, ..)| name == option) {
                found.flags.set(*flag, *set);
            } else if let Some(flag) = passed(option) {
                found.propagation = Some(flag);
            } else if let Some(flag) = recursive.and_then(passed) {
                found.propagation = Some(flag | MountPropagationFlags::REC);
            } else if !NOT_FOR_THE_KERNEL.contains(&option.as_str()) {
                data.push(option);
            }
        }
        found.data = data.join(",");
        found
    }
}

/// Whether the files of a volume are on a file server.
pub(super) fn is_remote(mount: &VolumeMount) -> bool {
    ["nfs", "cifs", "smb3"]
        .iter()
        .any(|kind| mount.kind.starts_with(kind))
}

/// Adds the IP address of the file server to the options, as mount(8) does, because the kernel does not resolve host
/// names.
fn with_address(mount: &VolumeMount, data: &str) -> Result<String, MountError> {
    if !is_remote(mount) {
        return Ok(data.to_owned());
    }
    let mut options: Vec<String> = data
        .split(',')
        .filter(|o| !o.is_empty())
        .map(str::to_owned)
        .collect();
    if !options.iter().any(|o| o.starts_with("addr=")) {
        let device = mount.device.trim_start_matches('/');
        let server = device.split_once(":/").or_else(|| device.split_once('/'));
        if let Some((server, _)) = server.filter(|(server, _)| !server.is_empty()) {
            options.push(format!("addr={server}"));
        }
    }
    for option in &mut options {
        if let Some(server) = option.strip_prefix("addr=") {
            let server = server.trim_start_matches('[').trim_end_matches(']');
            let found = resolver::lookup_blocking(server).map_err(|e| {
                MountError::Step(format!("resolve the host name of the file server {server}"), e)
            })?;
            *option = format!("addr={}", found[0]);
        }
    }
    Ok(options.join(","))
}

/// Mounts the file system of a volume at the folder `at`. If a file server does not answer, this blocks for as long as
/// the kernel waits.
///
/// # Errors
/// [`MountError`] with the device and the cause.
pub(super) fn mount(wanted: &VolumeMount, at: &Path) -> Result<(), MountError> {
    let VolumeMount { kind, device, .. } = wanted;
    let options = MountOptions::of(wanted);
    let done = if wanted.is_bind() {
        bind(wanted, &options, at)
    } else {
        let data = with_address(wanted, &options.data)?;
        let data = CString::new(data)
            .map_err(|_| MountError::Options("a mount option of the volume contains a NUL byte".into()))?;
        rustix::mount::mount(
            device.as_str(),
            at,
            kind.as_str(),
            options.flags,
            Some(data.as_c_str()),
        )
    };
    let done = done.and_then(|()| match options.propagation {
        Some(flags) => rustix::mount::mount_change(at, flags),
        None => Ok(()),
    });
    done.map_err(|error| {
        let why = match error {
            rustix::io::Errno::NODEV => {
                format!("the kernel of this node has no file system {kind}: load its module")
            }
            rustix::io::Errno::NOENT if is_remote(wanted) => "the server has no such path".to_owned(),
            rustix::io::Errno::NOENT => "this path does not exist on this node".to_owned(),
            rustix::io::Errno::INVAL => {
                "the kernel does not accept the mount options of the volume".to_owned()
            }
            other => io::Error::from(other).to_string(),
        };
        let cause = io::Error::new(error.kind(), why);
        MountError::Step(format!("mount {device}"), cause)
    })
}

fn bind(wanted: &VolumeMount, options: &MountOptions, at: &Path) -> rustix::io::Result<()> {
    if wanted.options.iter().any(|o| o == "rbind") {
        rustix::mount::mount_bind_recursive(wanted.device.as_str(), at)?;
    } else {
        rustix::mount::mount_bind(wanted.device.as_str(), at)?;
    }
    if options.flags.is_empty() {
        return Ok(());
    }
    // The kernel accepts the flags of a bind mount only in a second call.
    let changed = rustix::mount::mount_remount(at, options.flags | MountFlags::BIND, "");
    changed.inspect_err(|_| {
        let _ = unmount(at);
    })
}

/// Mounts a folder of this host at another path, including all mounts inside the folder.
///
/// # Errors
/// [`MountError::Step`] with the folder and the cause.
pub(super) fn show(folder: &Path, at: &Path) -> Result<(), MountError> {
    let shown = rustix::mount::mount_bind_recursive(folder, at);
    shown.map_err(|e| MountError::Step(format!("mount {}", folder.display()), e.into()))
}

/// Unmounts the file system at a path. Processes that still use its files can continue to use them.
pub(super) fn unmount(at: &Path) -> rustix::io::Result<()> {
    rustix::mount::unmount(at, UnmountFlags::DETACH)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mount_of(kind: &str, device: &str, options: &str) -> VolumeMount {
        VolumeMount {
            kind: kind.into(),
            device: device.into(),
            options: options.split(',').map(str::to_owned).collect(),
        }
    }

    #[test]
    fn options_are_flags_propagation_or_for_the_file_system() {
        let options = MountOptions::of(&mount_of(
            "nfs",
            ":/x",
            "ro,nfsvers=4,noatime,rw,soft,_netdev,rslave",
        ));
        assert_eq!(options.flags, MountFlags::NOATIME);
        assert_eq!(options.data, "nfsvers=4,soft");
        assert_eq!(
            options.propagation,
            Some(MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)
        );
    }

    #[test]
    fn the_kernel_gets_the_address_of_the_server() {
        for (kind, device, data, want) in [
            ("nfs", ":/x", "addr=127.0.0.1,soft", "addr=127.0.0.1,soft"),
            ("nfs4", "127.0.0.1:/x", "", "addr=127.0.0.1"),
            (
                "cifs",
                "//127.0.0.1/share",
                "username=a",
                "username=a,addr=127.0.0.1",
            ),
            ("nfs", "[::1]:/x", "", "addr=::1"),
            ("tmpfs", "tmpfs", "size=8m", "size=8m"),
        ] {
            assert_eq!(
                with_address(&mount_of(kind, device, ""), data).unwrap(),
                want,
                "{device}"
            );
        }
    }
}
