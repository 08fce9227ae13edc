//! Finds the device files of the host that the runtime creates in a container.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use causes::InvalidValue;
use serde::{Deserialize, Serialize};

use crate::config::{ContainerConfig, DeviceConfig};
use crate::resources::devices::{self, DeviceRule};

/// Maximum number of files that the runtime looks at in a folder of devices.
const ENTRIES_MAX: usize = 10_000;
/// Maximum depth of subfolders with device files. /dev/bus/usb/001 is three levels below /dev.
const DEPTH_MAX: usize = 6;
/// Names in /dev that each container has of its own, or that belong to other container runtimes.
const OWN: [&str; 9] = [
    "console",
    "fd",
    "mqueue",
    "ptmx",
    "pts",
    "shm",
    ".lxc",
    ".lxd-mounts",
    ".udev",
];

/// A device file that the runtime creates in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeviceNode {
    /// Absolute path in the container.
    pub(crate) path: String,
    /// Numbers of the device, and what the container may do with it.
    pub(crate) rule: DeviceRule,
    /// Permission bits.
    pub(crate) mode: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

/// Finds the device files that a container gets.
///
/// # Errors
/// A sentence that names the path on the host without a device.
pub(crate) fn find(config: &ContainerConfig) -> Result<Vec<DeviceNode>, String> {
    let mut nodes = Vec::new();
    if config.privileged {
        below(Path::new("/dev"), "/dev", DEPTH_MAX, &mut nodes);
    }
    for device in &config.devices {
        find_device(device, &mut nodes)?;
    }
    Ok(nodes)
}

/// Checks that this host has the device files that a configuration names.
///
/// # Errors
/// A sentence that names the path on the host without a device.
pub fn check_devices(config: &ContainerConfig) -> Result<(), InvalidValue> {
    (config.devices.iter())
        .try_for_each(|device| find_device(device, &mut Vec::new()))
        .map_err(InvalidValue)
}

fn find_device(device: &DeviceConfig, nodes: &mut Vec<DeviceNode>) -> Result<(), String> {
    let host = device.host.display();
    let path = match device.container.as_str() {
        "" => device.host.to_string_lossy().into_owned(),
        path => path.to_owned(),
    };
    let meta = fs::metadata(&device.host).map_err(|e| format!("cannot find the device {host}: {e}"))?;
    let first = nodes.len();
    if meta.is_dir() {
        below(&device.host, &path, DEPTH_MAX, nodes);
    } else {
        nodes.extend(node(&meta, path));
    }
    if nodes.len() == first {
        return Err(format!("{host} on this host is not a device"));
    }
    if let Some(access) = devices::access_of(&device.access) {
        for node in &mut nodes[first..] {
            node.rule.access = access;
        }
    }
    Ok(())
}

fn node(meta: &fs::Metadata, path: String) -> Option<DeviceNode> {
    devices::rule(meta).map(|rule| DeviceNode {
        path,
        rule,
        mode: meta.permissions().mode() & 0o7777,
        uid: meta.uid(),
        gid: meta.gid(),
    })
}

/// Adds all device files in a folder of the host. `path` is the folder in the container.
fn below(folder: &Path, path: &str, depth: usize, nodes: &mut Vec<DeviceNode>) {
    let Ok(entries) =
        fs::read_dir(folder).inspect_err(|error| tracing::warn!(%error, ?folder, "cannot list devices"))
    else {
        return;
    };
    for entry in entries.flatten().take(ENTRIES_MAX) {
        let name = entry.file_name().to_string_lossy().into_owned();
        // The attributes of a link are those of the link itself, so links are left out, as in Docker.
        let Some(meta) = entry.metadata().ok().filter(|_| !OWN.contains(&name.as_str())) else {
            continue;
        };
        let path = format!("{}/{name}", path.trim_end_matches('/'));
        if meta.is_dir() && depth > 0 {
            below(&entry.path(), &path, depth - 1, nodes);
        } else if nodes.len() < ENTRIES_MAX {
            nodes.extend(node(&meta, path));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_are_found_by_path_and_by_folder() {
        let find = |host: &str, container: &str, access: &str| {
            let device = DeviceConfig {
                host: host.into(),
                container: container.into(),
                access: access.into(),
            };
            find(&ContainerConfig {
                devices: vec![device],
                ..ContainerConfig::default()
            })
        };
        let null = find("/dev/null", "/dev/nothing", "r").unwrap();
        let seen: Vec<_> = null
            .iter()
            .map(|n| (n.path.as_str(), n.rule.line(), n.mode))
            .collect();
        assert_eq!(seen, [("/dev/nothing", "c 1:3 r".to_owned(), 0o666)]);
        assert_eq!(find("/dev/zero", "", "").unwrap()[0].path, "/dev/zero");
        let all = find("/dev", "/devices/", "").unwrap();
        assert!(all.iter().any(|n| n.path == "/devices/null"));
        assert!(!all.iter().any(|n| n.path.starts_with("/devices/pts/")));
        for (path, part) in [
            ("/etc/passwd", "/etc/passwd on this host is not a device"),
            ("/dev/none", "/dev/none"),
        ] {
            assert!(find(path, "", "").unwrap_err().contains(part), "{path}");
        }
    }
}
