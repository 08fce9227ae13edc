//! Hands secrets to child processes without a disk.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;

use rustix::fs::{MemfdFlags, memfd_create};

/// Files in memory, which child processes open by a path. They never reach a disk, also if this process is killed.
#[derive(Default)]
pub(crate) struct MemoryFiles(Vec<File>);

impl MemoryFiles {
    pub(crate) fn add(&mut self, content: &str) -> io::Result<String> {
        self.add_bytes(content.as_bytes())
    }

    pub(crate) fn add_bytes(&mut self, content: &[u8]) -> io::Result<String> {
        let mut file = File::from(memfd_create("follow", MemfdFlags::CLOEXEC)?);
        file.set_permissions(fs::Permissions::from_mode(0o600))?;
        file.write_all(content)?;
        let path = path_of(&file);
        self.0.push(file);
        path
    }
}

/// The path by which another process reaches an open file. `ssh` closes the descriptors that it inherits.
pub(crate) fn path_of(file: &File) -> io::Result<String> {
    Ok(format!(
        "/proc/{}/fd/{}",
        fs::read_link("/proc/self")?.display(),
        file.as_raw_fd()
    ))
}
