//! Kills a probe together with all processes that it has started.

use std::os::fd::AsFd;
use std::time::Duration;

use crate::operations::container::Runtime;
use crate::resources::cgroup;
use crate::state::process_handle::{ended, open_process};
use crate::state::state_dir::{self, ProcessStatus};
use crate::sys;

/// Maximum number of searches for the processes of a probe, and the time between two searches. A process that hangs in the
/// kernel ends later.
const SEARCHES: u32 = 200;
const SEARCH_PAUSE: Duration = Duration::from_millis(5);

impl Runtime {
    /// Kills a program of [`Runtime::exec_probe`] and its descendants. `helper` is [`crate::ExecSession::pid`]. The session
    /// must exist until this function returns, which takes milliseconds, and at most two seconds.
    pub async fn kill_probe(&self, id: &str, helper: u32) {
        let identity = state_dir::identity(&self.dir(id)).ok().flatten();
        let Some(folder) = identity.and_then(|found| found.cgroups.folders.into_iter().next()) else {
            return;
        };
        let children = |parent: u32| -> Vec<ProcessStatus> {
            let all = cgroup::processes(&folder).into_iter();
            let all = all.filter_map(|pid| ProcessStatus::read(pid).ok().flatten());
            all.filter(|process| process.parent == parent).collect()
        };
        let Some(program) = children(helper).pop() else {
            return;
        };
        // The stopped program starts no process. It inherits the children of each killed child, so it ends last.
        signal(program, libc::SIGSTOP);
        let mut was_empty = false;
        for _ in 0..SEARCHES {
            let left = children(program.pid);
            // A search can miss a process whose parent ends at the same time.
            if left.is_empty() && was_empty {
                break;
            }
            was_empty = left.is_empty();
            left.into_iter().for_each(|child| signal(child, libc::SIGKILL));
            tokio::time::sleep(SEARCH_PAUSE).await;
        }
        signal(program, libc::SIGKILL);
        // The helper collects the program. Otherwise the program would stay as a zombie.
        let helper = ProcessStatus::read(helper).ok().flatten();
        if let Some(helper) = helper.and_then(|found| open_process(found.pid, found.start)) {
            let _ = tokio::time::timeout(SEARCH_PAUSE * SEARCHES, ended(helper)).await;
        }
    }
}

fn signal(process: ProcessStatus, signal: i32) {
    if let Some(handle) = open_process(process.pid, process.start) {
        let _ = sys::pidfd_signal(handle.as_fd(), signal);
    }
}
