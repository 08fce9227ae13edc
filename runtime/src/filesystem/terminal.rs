//! Creates terminals for the processes in containers, and changes their size.

use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::Arc;

use rustix::fs::{Mode, OFlags};
use rustix::mount::MountAttrFlags;

use crate::filesystem::mounts::file_system;

/// The terminal of a process in a container.
#[derive(Debug, Clone)]
pub struct Terminal(Arc<OwnedFd>);

impl Terminal {
    pub(crate) fn new(fd: OwnedFd) -> Self {
        Self(Arc::new(fd))
    }

    /// Sets the size of the terminal.
    pub fn resize(&self, rows: u16, cols: u16) {
        let size = rustix::termios::Winsize {
            ws_row: rows,
            ws_col: cols,
            ws_xpixel: 0,
            ws_ypixel: 0,
        };
        let _ = rustix::termios::tcsetwinsize(self.0.as_ref(), size);
    }
}

/// Creates a file system for terminals (devpts). It is not mounted at a path yet. `shift` is the host's ID of the container's root.
pub(crate) fn new_file_system(shift: u32) -> Result<OwnedFd, String> {
    let group = (shift + 5).to_string();
    let options = [("mode", "0620"), ("ptmxmode", "0666"), ("gid", &group)];
    let no_exec = MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_NOEXEC;
    file_system("devpts", &options, no_exec)
}

/// Creates a terminal in the given devpts file system. Returns the end of the runtime, and the end of the process in
/// the container.
pub(crate) fn open_pair(terminals: BorrowedFd<'_>) -> rustix::io::Result<(OwnedFd, OwnedFd)> {
    let flags =
        rustix::pty::OpenptFlags::RDWR | rustix::pty::OpenptFlags::NOCTTY | rustix::pty::OpenptFlags::CLOEXEC;
    let open = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    let ours = rustix::fs::openat(terminals, "ptmx", open, Mode::empty())?;
    rustix::pty::unlockpt(&ours)?;
    let theirs = rustix::pty::ioctl_tiocgptpeer(&ours, flags)?;
    Ok((ours, theirs))
}
