//! Reads the state of a disk from the kernel. It neither reads from the disk nor writes to it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use model::Bytes;
use model::node_facts::DiskFacts;
use rustix::fs::StatVfsMountFlags;
use rustix::io::Errno;

use crate::file_servers::{FileServers, LONG_PATIENCE};
use crate::mount_table;

/// The disks that the kernel has given up.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct BrokenDisks {
    /// Those with volumes, without their figures.
    pub(crate) of_volumes: Vec<DiskFacts>,
    /// Whether the one with the images and containers is among them.
    pub(crate) has_data_folder: bool,
}

/// The file systems of this host at one moment.
pub(crate) struct HostDisks {
    /// Mount point → whether the kernel has closed the file system after an error.
    closed: BTreeMap<PathBuf, bool>,
    servers: FileServers,
}

impl HostDisks {
    pub(crate) fn read() -> Self {
        let all = mount_table::file_systems();
        Self {
            closed: all.iter().map(|(at, own)| (at.clone(), own.is_closed)).collect(),
            servers: FileServers::among(all),
        }
    }

    pub(crate) fn mount_points(&self) -> Vec<&Path> {
        self.closed.keys().map(PathBuf::as_path).collect()
    }

    /// Resolves the links in a path, unless that could hang.
    pub(crate) fn without_links(&self, path: &Path) -> PathBuf {
        let resolved = (self.servers.check(&[path.to_owned()], LONG_PATIENCE).ok())
            .and_then(|()| path.canonicalize().ok());
        resolved.unwrap_or_else(|| path.to_owned())
    }

    /// The mount point above a path without links.
    pub(crate) fn mount_point_of<'a>(&self, path: &'a Path) -> Option<&'a Path> {
        path.ancestors().find(|at| self.closed.contains_key(*at))
    }

    /// The facts about the disk that has or will have a folder, and whether the kernel has given that disk up. A file server may answer
    /// again at any moment, so its errors never mean that. `None` if the kernel does not tell.
    pub(crate) fn facts(&self, folder: &Path) -> Option<(DiskFacts, bool)> {
        let with_fault = |fault: &str| DiskFacts {
            path: folder.display().to_string(),
            fault: fault.into(),
            ..DiskFacts::default()
        };
        // XFS fails each `stat` after an error.
        let look = |path: &Path| rustix::fs::stat(path).and_then(|_| rustix::fs::statvfs(path));
        let nearest = || {
            folder
                .ancestors()
                .map(look)
                .find(|found| !matches!(found, Err(Errno::NOENT)))
        };
        let found = match self.servers.check(&[folder.to_owned()], LONG_PATIENCE) {
            Ok(()) => nearest()?,
            Err(_) => Err(Errno::NOTCONN),
        };
        let found = match found {
            Ok(found) => found,
            Err(Errno::IO) if !self.servers.serve(folder) => {
                return Some((with_fault("has I/O errors"), true));
            }
            Err(Errno::IO | Errno::NOTCONN | Errno::STALE | Errno::HOSTDOWN) => {
                return Some((with_fault("does not answer"), false));
            }
            Err(_) => return None,
        };
        let is_closed = self.mount_point_of(folder).is_some_and(|at| self.closed[at])
            || found.f_flag.contains(StatVfsMountFlags::RDONLY);
        let mut disk = with_fault(if is_closed { "is read-only" } else { "" });
        let bytes = |blocks: u64| Bytes(blocks.saturating_mul(found.f_frsize));
        (disk.used, disk.free) = (
            bytes(found.f_blocks.saturating_sub(found.f_bfree)),
            bytes(found.f_bavail),
        );
        let inodes = found.f_files.saturating_sub(found.f_ffree).saturating_mul(100) / found.f_files.max(1);
        disk.inode_percent = u32::try_from(inodes).unwrap_or(100);
        Some((disk, is_closed))
    }
}

/// The facts about the worse of the disks that have or will have the data folder and its volumes; `None` if the kernel does not tell.
/// Blocks for up to 10 s on a file server.
pub fn disk_facts(data_dir: &Path) -> Option<DiskFacts> {
    let host = HostDisks::read();
    let facts = |folder: PathBuf| Some(host.facts(&host.without_links(&folder))?.0);
    let both = [data_dir.join("volumes"), data_dir.to_owned()]
        .into_iter()
        .filter_map(facts);
    both.max_by_key(|disk| (disk.severity(), !disk.fault.is_empty()))
}

#[cfg(test)]
mod tests {
    use rustix::mount::{MountFlags, UnmountFlags, mount, mount_remount, unmount};

    use super::*;

    #[test]
    fn a_full_or_read_only_mounted_folder_is_found_without_a_write() {
        let dir = tempfile::tempdir().unwrap();
        mount("none", dir.path(), "tmpfs", MountFlags::empty(), c"size=1m").expect("this test needs root");
        let state = || disk_facts(&dir.path().join("not/yet")).unwrap().state();
        std::fs::write(dir.path().join("rows"), vec![1; 900 << 10]).unwrap();
        let full = state();
        mount_remount(dir.path(), MountFlags::RDONLY, "").unwrap();
        let closed = state();
        unmount(dir.path(), UnmountFlags::empty()).unwrap();
        assert!(full.starts_with("is 88 % full"), "{full}");
        assert_eq!(closed, "is read-only");
    }
}
