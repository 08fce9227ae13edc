//! The lease of a container: a file that says when the container must stop, and the watch that stops it then.
//!
//! The end of the lease is the modification time of the file, on the clock since the host's start. So a renewal is atomic, and
//! works on a full disk. The process that watches the lease holds a lock on the file.

use std::fs::{self, File};
use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{FlockOperation, flock};
use rustix::time::{ClockId, clock_gettime};

use super::state_dir;
use crate::sys;

const LEASE: &str = "lease.json";
/// The name of the file after the lease has ended.
const ENDED: &str = "lease-ended.json";
/// Longest wait between two looks at the clock, because the timeout of a poll stands still while the host is suspended.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// The time for which a container may run, also if the process that started it dies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// When the container gets `signal`, as the time since the host's start (`CLOCK_BOOTTIME`).
    pub ends_at: Duration,
    /// Number of the stop signal. A renewal does not change it.
    pub signal: i32,
    /// Time from `ends_at` to SIGKILL. A renewal does not change it.
    pub grace: Duration,
}

/// Whether the container with this folder has a lease that has not ended.
pub(crate) fn exists(dir: &Path) -> bool {
    dir.join(LEASE).exists()
}

/// Whether the container with this folder was stopped because its lease ended.
pub(crate) fn has_ended(dir: &Path) -> bool {
    dir.join(ENDED).exists()
}

/// Creates a lease, or moves its end. Returns its open file.
pub(crate) fn set(dir: &Path, lease: &Lease) -> io::Result<File> {
    if !exists(dir) {
        state_dir::write(dir, LEASE, &(lease.signal, lease.grace), false)?;
    }
    let file = File::open(dir.join(LEASE))?;
    file.set_modified(UNIX_EPOCH + lease.ends_at)?;
    Ok(file)
}

/// Takes the lock of a lease until the file is closed. Returns false if another process watches the lease.
pub(crate) fn try_lock(file: &File) -> bool {
    flock(file, FlockOperation::NonBlockingLockExclusive).is_ok()
}

fn since_boot() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

/// Stops a container when its lease ends.
pub(crate) struct LeaseWatch {
    dir: PathBuf,
    file: File,
    signal: i32,
    grace: Duration,
    /// Set when the container has got its stop signal. A renewal comes too late then.
    kill_at: Option<Duration>,
}

impl LeaseWatch {
    /// Begins to watch the lease of the container with this folder. `None` if it has none, or another process watches it.
    pub(crate) fn begin(dir: &Path) -> Option<Self> {
        let file = File::open(dir.join(LEASE)).ok().filter(try_lock)?;
        let terms: Option<(i32, Duration)> = state_dir::load(dir, LEASE).ok().flatten();
        let (signal, grace) = terms.unwrap_or((libc::SIGKILL, Duration::ZERO));
        Some(Self {
            dir: dir.to_owned(),
            file,
            signal,
            grace,
            kill_at: None,
        })
    }

    /// Sends the signal that is due to the first process of the container. Returns the time until the next call.
    pub(crate) fn enforce(&mut self, first_process: BorrowedFd<'_>) -> Duration {
        let now = since_boot();
        let kill_at = match self.kill_at {
            Some(at) => at,
            None => {
                // A lease that cannot be read has ended.
                let modified = self.file.metadata().and_then(|file| file.modified()).ok();
                let ends_at = modified.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
                let ends_at = ends_at.unwrap_or_default();
                if now < ends_at {
                    return (ends_at - now).min(LOOK_EVERY);
                }
                let _ = fs::rename(self.dir.join(LEASE), self.dir.join(ENDED));
                let _ = sys::pidfd_signal(first_process, self.signal);
                *self.kill_at.insert(ends_at.saturating_add(self.grace))
            }
        };
        if now < kill_at {
            return (kill_at - now).min(LOOK_EVERY);
        }
        let _ = sys::pidfd_signal(first_process, libc::SIGKILL);
        LOOK_EVERY
    }
}
