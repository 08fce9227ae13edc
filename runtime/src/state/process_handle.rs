//! Opens processes of containers by their PID and start time, and waits for their end.

use std::os::fd::OwnedFd;

use crate::state::state_dir;
use crate::sys;

/// Opens the process with this PID and start time. `None` if the process has ended, even if another process has the
/// same PID now.
pub(crate) fn open_process(pid: u32, start: u64) -> Option<OwnedFd> {
    let fd = sys::pidfd_open(pid).ok()?;
    // This check comes after the opening: from then on the PID cannot belong to another process.
    state_dir::alive(pid, start).then_some(fd)
}

/// Waits until the process of a pidfd has ended.
pub(crate) async fn ended(fd: OwnedFd) {
    // The registration fails only outside of an async runtime, and this function is async.
    if let Ok(fd) = sys::readiness(fd) {
        let _ = fd.readable().await;
    }
}
