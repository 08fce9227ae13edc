//! Gives containers leases. The shim watches a lease that exists when its container starts. A helper process watches any other,
//! such as that of a container whose shim has an earlier version.

use std::ffi::OsString;
use std::io;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::process::Stdio;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;

use super::container::Runtime;
use crate::launch::clients::timespec;
use crate::state::lease::{self, Lease, LeaseWatch};
use crate::state::process_handle::open_process;
use crate::state::run_record;

/// The first argument of the helper process. The second one is the folder of the container.
pub(crate) const ARGUMENT: &str = "__lease";

impl Runtime {
    /// Gives a container a lease, or moves the end of its lease in either direction. Does nothing if the lease has ended. This
    /// blocks, and needs the context of a tokio runtime.
    ///
    /// # Errors
    /// The container does not exist, the lease cannot be written, or the helper process cannot be started.
    pub fn set_lease(&self, id: &str, wanted: &Lease) -> io::Result<()> {
        let dir = self.dir(id);
        if lease::has_ended(&dir) {
            return Ok(());
        }
        let file = lease::set(&dir, wanted)?;
        // A shim takes the lock before its container counts as running.
        let needs_helper = self.runs(id) && lease::try_lock(&file);
        drop(file);
        if needs_helper {
            let mut helper = self.helper();
            // In a group of its own, a signal to the group of the caller does not reach it.
            helper.arg(ARGUMENT).arg(&dir).process_group(0);
            helper
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            helper.spawn()?;
        }
        Ok(())
    }

    /// Whether a container has a lease that has not ended.
    pub fn has_lease(&self, id: &str) -> bool {
        lease::exists(&self.dir(id))
    }

    /// Whether a container was stopped because its lease ended.
    pub fn lease_has_ended(&self, id: &str) -> bool {
        lease::has_ended(&self.dir(id))
    }
}

/// Runs the helper process, until the container with this folder has ended.
pub(crate) fn main(dir: Option<OsString>) -> i32 {
    let Some(dir) = dir.map(PathBuf::from) else {
        return 1;
    };
    let first = run_record::running(&dir).and_then(|run| open_process(run.pid, run.pid_start));
    let Some((first, mut watch)) = first.zip(LeaseWatch::begin(&dir)) else {
        return 0;
    };
    loop {
        let wait = watch.enforce(first.as_fd());
        let mut ends = [PollFd::new(&first, PollFlags::IN)];
        match poll(&mut ends, timespec(Some(wait)).as_ref()) {
            Ok(0) | Err(Errno::INTR) => {}
            Ok(_) => return 0,
            Err(_) => return 1,
        }
    }
}
