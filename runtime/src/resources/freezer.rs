//! Pauses all processes of a container, and lets them continue.
//!
//! On cgroup v1, a container gets a folder of the `freezer` controller only when it is paused for the first time.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use crate::resources::cgroup;
use crate::resources::limits::CgroupPlan;

/// Number of checks whether all processes are paused, and the time between two checks: 2 seconds together. Usually the
/// first check succeeds. A process that hangs in the kernel cannot be paused.
const CHECKS: u32 = 1_000;
const CHECK_PAUSE: Duration = Duration::from_millis(2);

/// Whether the processes of a container are paused.
pub(crate) fn is_frozen(plan: &CgroupPlan) -> bool {
    let read = |file: &Path| fs::read_to_string(file).unwrap_or_default();
    cgroup::freezer(plan).is_some_and(|folder| {
        if plan.v2 {
            read(&folder.join("cgroup.freeze")).trim() == "1"
        } else {
            matches!(read(&folder.join("freezer.state")).trim(), "FROZEN" | "FREEZING")
        }
    })
}

/// Moves this process into the freezer of a container whose other cgroups it has entered. It waits there while the container is
/// paused. Without a folder, the first pause finds the process.
pub(crate) fn enter(plan: &CgroupPlan) {
    if let Some(folder) = cgroup::freezer(plan).filter(|folder| !plan.v2 && folder.exists()) {
        let _ = fs::write(folder.join("cgroup.procs"), "0");
    }
}

/// Lets the processes of a container continue. Does nothing if they were never paused.
pub(crate) fn resume(plan: &CgroupPlan) -> io::Result<()> {
    let Some(folder) = cgroup::freezer(plan) else {
        return Ok(());
    };
    let (name, text) = if plan.v2 {
        ("cgroup.freeze", "0")
    } else {
        ("freezer.state", "THAWED")
    };
    let file = fs::File::options().write(true).open(folder.join(name));
    match file.and_then(|mut file| file.write_all(text.as_bytes())) {
        // The cgroup of an ended container is removed. Its files go first, so the folder may still exist.
        Err(e) if matches!(e.raw_os_error(), Some(libc::ENOENT | libc::ENODEV)) => Ok(()),
        written => written,
    }
}

/// Pauses the processes of a container.
pub(crate) fn pause(plan: &CgroupPlan) -> io::Result<()> {
    let unsupported = || {
        io::Error::new(
            io::ErrorKind::Unsupported,
            "this host has no cgroup controller \"freezer\"",
        )
    };
    let folder = cgroup::freezer(plan).ok_or_else(unsupported)?;
    if !plan.v2 {
        if !cgroup::has_controller("freezer") {
            return Err(unsupported());
        }
        fs::create_dir_all(&folder)?;
    }
    let mut moved = BTreeSet::new();
    for _ in 0..CHECKS {
        let paused = if plan.v2 {
            fs::write(folder.join("cgroup.freeze"), "1")?;
            fs::read_to_string(folder.join("cgroup.events"))?.contains("frozen 1")
        } else {
            // In this order, a process that was moved is paused at once and starts no other processes.
            fs::write(folder.join("freezer.state"), "FROZEN")?;
            if cgroup::gather(plan, &folder, &mut moved)? {
                continue;
            }
            fs::read_to_string(folder.join("freezer.state"))?.trim() == "FROZEN"
        };
        if paused {
            return Ok(());
        }
        std::thread::sleep(CHECK_PAUSE);
    }
    resume(plan)?;
    Err(io::Error::new(
        io::ErrorKind::TimedOut,
        "one of its processes hangs in the kernel",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cgroup_that_has_lost_its_files_is_no_error_for_a_stop() {
        let plan = CgroupPlan {
            v2: true,
            // As in a cgroup, nobody can create a file here.
            folders: vec!["/proc/self".into()],
            writes: Vec::new(),
            devices: Vec::new(),
            outlives: false,
        };
        resume(&plan).unwrap();
    }
}
