//! The paths and devices that a container takes from its node.

use std::path::Path;

use super::{ContainerSpec, Mount, MountKind, volume_mount};

/// Paths that serve the same purpose on each host, with all that is below them.
const OF_EACH_HOST: [&str; 15] = [
    "/proc",
    "/sys",
    "/dev/log",
    "/dev/null",
    "/dev/shm",
    "/dev/urandom",
    "/etc/localtime",
    "/etc/timezone",
    "/etc/machine-id",
    "/etc/resolv.conf",
    "/etc/ssl/certs/ca-certificates.crt",
    "/lib/modules",
    "/usr/share/zoneinfo",
    "/run/docker.sock",
    "/var/run/docker.sock",
];

impl Mount {
    /// Whether `up` may make a folder at this path. One in place of a socket, a device or a file of the system would block its owner.
    pub fn may_become_folder(source: &str) -> bool {
        let path = Path::new(source);
        let mut of_system = OF_EACH_HOST.iter().chain(&["/run", "/var/run", "/dev"]);
        path.is_absolute()
            && !source.contains("{{")
            && source.split('/').all(|part| part != "..")
            && path.extension().is_none_or(|end| end != "sock")
            && !of_system.any(|folder| path.starts_with(folder))
    }

    /// The path on the node that the mount shows.
    pub fn node_path(&self) -> Option<String> {
        match &self.kind {
            MountKind::Bind { source, .. } => Some(source.clone()),
            MountKind::Volume { options, .. } => {
                let folder = volume_mount(options).ok()?.filter(|mount| mount.is_bind())?;
                Some(folder.device.trim_end_matches('/').to_owned())
            }
            MountKind::Tmpfs(_) | MountKind::Scratch { .. } => None,
        }
    }
}

impl ContainerSpec {
    /// The paths and devices of the container that another node may lack, or have with other contents.
    pub fn host_paths(&self) -> Vec<String> {
        let paths = self.mounts.iter().filter_map(Mount::node_path);
        paths
            .filter(|path| {
                !OF_EACH_HOST
                    .iter()
                    .any(|common| Path::new(path).starts_with(common))
            })
            .chain(self.options.devices.iter().map(|device| device.host.clone()))
            .collect()
    }
}
