//! Reads and changes the files with given content ([`FileMount`](crate::FileMount)) of a running container.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::mount::OpenTreeFlags;

use crate::filesystem::rootfs::FILE_STORE;
use crate::operations::container::Runtime;
use crate::state::process_handle::open_process;
use crate::state::run_record;
use crate::sys;

/// A file with given content in a running container. The container may have it read-only, but this handle can change it.
pub struct GivenFile {
    /// A copy of the mount of the file that no namespace contains.
    mount: OwnedFd,
}

impl Runtime {
    /// Opens the file with given content at `target` in a running container. This blocks the calling thread.
    ///
    /// # Errors
    /// The container does not run, or has put another file at this path.
    pub fn given_file(&self, id: &str, target: &str) -> io::Result<GivenFile> {
        let run = run_record::running(&self.dir(id));
        let found = run.and_then(|run| Some((run.pid, open_process(run.pid, run.pid_start)?)));
        let (pid, process) = found.ok_or_else(|| io::Error::other("the container does not run"))?;
        // The kernel copies only mounts of the caller's namespace, so a thread enters it and ends there.
        let mount = std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().spawn_scoped(scope, || copy_mount(&process, target))?;
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
        // A container can rename a folder, and put a link to a read-only file of the host at the path.
        let device = rustix::fs::fstat(&mount)?.st_dev;
        let device = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
        if !is_file_store(
            &String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/mountinfo"))?),
            &device,
        ) {
            return Err(io::Error::other(
                "the container has put another file at this path",
            ));
        }
        sys::mount_attributes(mount.as_fd(), false, 0, libc::MOUNT_ATTR_RDONLY)?;
        Ok(GivenFile { mount })
    }

    /// Returns the path of a file in which the caller can keep notes about a container. It is removed with the container.
    pub fn notes_path(&self, id: &str) -> PathBuf {
        self.dir(id).join("notes")
    }
}

/// Moves this thread into the mount namespace of a process, and copies the mount at `target` there.
fn copy_mount(process: &OwnedFd, target: &str) -> io::Result<OwnedFd> {
    sys::unshare(libc::CLONE_FS)?;
    sys::setns(process.as_fd(), libc::CLONE_NEWNS)?;
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let root = rustix::fs::open("/", flags, Mode::empty())?;
    let inside = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    let file = files::open_confined(&root, target, flags, Mode::empty(), inside)?;
    let copy =
        OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_EMPTY_PATH;
    Ok(rustix::mount::open_tree(&file, "", copy)?)
}

/// Whether a mount table (proc_pid_mountinfo(5)) shows that a device is the file system for files with given content.
fn is_file_store(table: &str, device: &str) -> bool {
    let mut lines = table
        .lines()
        .filter(|line| line.split(' ').nth(2) == Some(device));
    let origin = lines.next().and_then(|line| line.split_once(" - "));
    origin.is_some_and(|(_, origin)| origin.split(' ').take(2).eq(["tmpfs", FILE_STORE]))
}

impl GivenFile {
    fn path(&self) -> String {
        format!("/proc/self/fd/{}", self.mount.as_raw_fd())
    }

    /// Reads at most `max` bytes of the file.
    ///
    /// # Errors
    /// The error of the kernel.
    pub fn read(&self, max: usize) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        File::open(self.path())?
            .take(max as u64)
            .read_to_end(&mut content)?;
        Ok(content)
    }

    /// Gives the file this content. Returns whether it had another one.
    ///
    /// # Errors
    /// The error of the kernel.
    pub fn rewrite(&self, content: &[u8]) -> io::Result<bool> {
        if self.read(content.len() + 1)? == content {
            return Ok(false);
        }
        // The file is a mount point, so it cannot be replaced. It is never empty for a reader.
        let file = File::options().write(true).open(self.path())?;
        file.write_all_at(content, 0)?;
        file.set_len(content.len() as u64)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_file_system_of_the_runtime_is_written() {
        let table = format!(
            "1 0 0:51 /0 /run/secrets/key ro - tmpfs {FILE_STORE} rw\n\
             2 0 0:52 / /{FILE_STORE} ro shared:1 - tmpfs none rw\n\
             3 0 8:1 /etc/shadow /shadow ro - ext4 {FILE_STORE} rw\n"
        );
        for (device, wanted) in [("0:51", true), ("0:52", false), ("8:1", false), ("0:5", false)] {
            assert_eq!(is_file_store(&table, device), wanted, "{device}");
        }
    }
}
