//! Reads whether a container was started and how it ended. If a file with these facts is damaged, the kernel supplies them.
//!
//! A file that exists proves its event, whatever it contains: the container was started, or it has ended.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use parking_lot::Mutex;

use crate::resources::cgroup;
use crate::state::state_dir::{
    self, DamagedFile, EXIT, ExitStatus, ProcessStatus, RUNNING, RunningProcesses,
};

/// The name under which a damaged [`RUNNING`] is kept.
const KEPT: &str = "running.json.damaged";

/// Returns the process IDs of a container; `None` if it was never started. After a reboot of the host they are 0.
///
/// # Errors
/// The file is damaged, and the processes cannot be searched.
pub(crate) fn try_running(dir: &Path) -> Result<Option<RunningProcesses>, DamagedFile> {
    let found = state_dir::load(dir, RUNNING).or_else(|_| repair(dir))?;
    Ok(found.map(RunningProcesses::in_this_boot))
}

/// Like [`try_running`], for callers that change nothing. Unknown processes have the ID 0.
pub(crate) fn running(dir: &Path) -> Option<RunningProcesses> {
    try_running(dir).unwrap_or_else(|_| Some(record(dir, None, None)))
}

/// Returns the exit status of a container; `None` if it is not recorded. A damaged file has lost the exit code.
pub(crate) fn exit(dir: &Path) -> Option<ExitStatus> {
    state_dir::load(dir, EXIT).unwrap_or_else(|damage| {
        damage.report("the exit code of a container is lost");
        let runs = |r: RunningProcesses| state_dir::alive(r.pid, r.pid_start);
        let has_ended = try_running(dir).is_ok_and(|found| !found.is_some_and(runs));
        has_ended.then(|| ExitStatus {
            finished_ms: written_ms(&dir.join(EXIT)),
            ..ExitStatus::lost()
        })
    })
}

/// Finds the processes of a container whose record is damaged, and writes a new record.
fn repair(dir: &Path) -> Result<Option<RunningProcesses>, DamagedFile> {
    // A late repair must not replace the record of the next run.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock();
    let damage = match state_dir::load(dir, RUNNING) {
        Ok(found) => return Ok(found),
        Err(damage) => damage,
    };
    damage.report("the processes of a container are taken from the kernel: restart it to attach to it");
    let Ok(found) = search(dir) else {
        return Err(damage);
    };
    // A file that cannot be read at the moment may be whole, so it stays. On a full disk, the next reader searches again.
    if fs::read(dir.join(RUNNING)).is_ok_and(|bytes| fs::write(dir.join(KEPT), bytes).is_ok()) {
        let _ = state_dir::write(dir, RUNNING, &found, false);
    }
    Ok(Some(found))
}

/// Searches the first process of a container in its cgroup or, if that is unknown too, among the children of its shim.
pub(crate) fn search(dir: &Path) -> io::Result<RunningProcesses> {
    let oldest = |all: Vec<ProcessStatus>| all.into_iter().min_by_key(|p| (p.start, p.pid));
    let identity = state_dir::identity(dir).ok().flatten();
    if let Some(folder) = identity.as_ref().and_then(|found| found.cgroups.folders.first()) {
        // An error must not look like an empty cgroup.
        unless_gone(fs::read(folder.join("cgroup.procs")))?;
        let first = oldest(statuses(cgroup::processes(folder))?);
        let parent = statuses(first.map(|first| first.parent))?.pop();
        return Ok(record(dir, first, parent.filter(|parent| is_shim(parent.pid))));
    }
    let mut pids = BTreeSet::new();
    for entry in fs::read_dir("/proc")? {
        pids.extend(entry?.file_name().to_string_lossy().parse::<u32>());
    }
    let mut all = statuses(pids)?;
    let shim = all.iter().find(|p| is_shim(p.pid) && holds(p.pid, dir)).copied();
    all.retain(|p| shim.is_some_and(|shim| shim.pid == p.parent));
    Ok(record(dir, oldest(all), shim))
}

/// Returns the status of those processes that still run.
fn statuses(pids: impl IntoIterator<Item = u32>) -> io::Result<Vec<ProcessStatus>> {
    let read = |pid| {
        unless_gone(ProcessStatus::read(pid))
            .map(Option::flatten)
            .transpose()
    };
    pids.into_iter().filter_map(read).collect()
}

fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(e) if matches!(e.raw_os_error(), Some(libc::ENOENT | libc::ESRCH | libc::ENODEV)) => Ok(None),
        other => other.map(Some),
    }
}

fn is_shim(pid: u32) -> bool {
    let words = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    words.split(|byte| *byte == 0).nth(1) == Some(b"__shim")
}

/// Whether a process has this folder open.
fn holds(pid: u32, dir: &Path) -> bool {
    let inode = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    // The process may have ended.
    let Ok(files) = fs::read_dir(format!("/proc/{pid}/fd")) else {
        return false;
    };
    inode(dir).is_some_and(|folder| files.flatten().any(|file| inode(&file.path()) == Some(folder)))
}

fn record(dir: &Path, first: Option<ProcessStatus>, shim: Option<ProcessStatus>) -> RunningProcesses {
    RunningProcesses {
        boot: state_dir::boot_id(),
        pid: first.map_or(0, |p| p.pid),
        pid_start: first.map_or(0, |p| p.start),
        shim: shim.map_or(0, |p| p.pid),
        shim_start: shim.map_or(0, |p| p.start),
        started_ms: written_ms(&dir.join(RUNNING)),
        client: None,
        door: None,
    }
}

/// Returns the time at which a file was created, in milliseconds since 1970.
fn written_ms(file: &Path) -> u64 {
    let time = fs::metadata(file).and_then(|found| found.created().or_else(|_| found.modified()));
    time.map_or_else(|_| state_dir::now_ms(), state_dir::ms_of)
}
