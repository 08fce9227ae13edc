//! Finds and removes leftovers of hosts. The search asks the kernel and does not rely on remembered state.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::mount::UnmountFlags;
use rustix::process::{Pid, Signal};

/// Time limit for the end of killed processes, and for the removal of their cgroups.
const LIMIT: Duration = Duration::from_secs(10);
/// Interval between checks.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Root of the cgroups: they are below each controller, or directly here with cgroup v2.
const CGROUPS: &str = "/sys/fs/cgroup";

/// The leftovers of the hosts of one folder.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Remains {
    /// Id and command line of each process in a namespace or cgroup of the hosts, or with one of their paths in its
    /// command line.
    pub processes: Vec<(i32, String)>,
    /// Mounts below the folder.
    pub mounts: Vec<PathBuf>,
    /// Cgroups of their data planes.
    pub cgroups: Vec<PathBuf>,
}

impl Remains {
    /// Finds everything of the hosts of `dir`. The names of their data planes begin with `id`.
    pub(crate) fn find(dir: &Path, id: &str) -> Self {
        let (mounts, namespaces) = mounts(dir);
        let cgroups = cgroups(id);
        let mut ids: BTreeSet<i32> = cgroups.iter().flat_map(|c| members(c)).collect();
        let path = dir.display().to_string();
        let own = i32::try_from(std::process::id()).unwrap_or(0);
        for pid in pids() {
            let namespace = fs::read_link(format!("/proc/{pid}/ns/net")).unwrap_or_default();
            let line = command_line(pid);
            // The shim of a container is in the network namespace of the container; only its open log file connects
            // it to the host.
            if namespaces.contains(&namespace.display().to_string())
                || line.contains(&path)
                || (line.contains(" __shim ") && has_open_file_below(pid, &path))
            {
                ids.insert(pid);
            }
        }
        ids.remove(&own);
        // Ignore processes that have ended, including zombies.
        let alive = |pid: &i32| {
            fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|t| {
                t.rsplit_once(") ")
                    .is_some_and(|(_, rest)| !rest.starts_with('Z'))
            })
        };
        Self {
            processes: (ids.into_iter().filter(alive))
                .map(|p| (p, command_line(p)))
                .collect(),
            mounts,
            cgroups,
        }
    }

    /// Whether there are no leftovers.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Kills the processes and removes the mounts and cgroups of the hosts of `dir`. Returns the leftovers that it
    /// could not remove.
    pub(crate) fn sweep(dir: &Path, id: &str) -> Self {
        let began = Instant::now();
        let mut left = Self::find(dir, id);
        // Helper processes, such as the name servers of containers, end with their parents. The next check finds
        // processes that started in the meantime.
        while !left.processes.is_empty() && began.elapsed() < LIMIT {
            for (pid, _) in &left.processes {
                if let Some(pid) = Pid::from_raw(*pid) {
                    let _ = rustix::process::kill_process(pid, Signal::KILL);
                }
            }
            std::thread::sleep(POLL_INTERVAL);
            left = Self::find(dir, id);
        }
        for mount in left.mounts.iter().rev() {
            let _ = rustix::mount::unmount(mount, UnmountFlags::DETACH);
        }
        // The unmount of a disk writes its cache, which can take any time.
        let began = Instant::now();
        while !left.cgroups.is_empty() && began.elapsed() < LIMIT {
            // Remove the deepest first. The kernel frees a cgroup shortly after its last process ended.
            for folder in left.cgroups.iter().rev() {
                let _ = fs::remove_dir(folder);
            }
            left = Self::find(dir, id);
            if !left.cgroups.is_empty() {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        Self::find(dir, id)
    }
}

/// Id and command line of each process in the cgroups of a data plane.
pub(crate) fn container_processes(dataplane: &str) -> Vec<(i32, String)> {
    let is_own = |cgroup: &&PathBuf| cgroup.iter().any(|part| part == dataplane);
    let ids: BTreeSet<i32> = (cgroups(dataplane).iter().filter(is_own))
        .flat_map(|cgroup| members(cgroup))
        .collect();
    ids.into_iter().map(|pid| (pid, command_line(pid))).collect()
}

/// Kills the processes of one host, and removes its cgroups and the mounts in its data folder, except those of volumes.
pub(crate) fn switch_off(namespace: &Path, data: &Path, dataplane: &str) {
    let began = Instant::now();
    let find = || {
        let mut left = Remains::find(data, dataplane);
        left.processes
            .extend(Remains::find(namespace, dataplane).processes);
        left
    };
    let mut left = find();
    while !(left.processes.is_empty() && left.cgroups.is_empty()) && began.elapsed() < LIMIT {
        // All stop before the first one dies, so that no shim records the end of its container.
        for signal in [Signal::STOP, Signal::KILL] {
            for pid in left.processes.iter().filter_map(|(pid, _)| Pid::from_raw(*pid)) {
                let _ = rustix::process::kill_process(pid, signal);
            }
        }
        for cgroup in left.cgroups.iter().rev() {
            // With cgroup v1, a frozen process dies only when it is thawed.
            let _ = fs::write(cgroup.join("freezer.state"), "THAWED");
            let _ = fs::remove_dir(cgroup);
        }
        std::thread::sleep(POLL_INTERVAL);
        left = find();
    }
    let is_lasting = |mount: &Path| mount == data || mount.starts_with(data.join("volumes"));
    for mount in left.mounts.iter().rev().filter(|mount| !is_lasting(mount)) {
        let _ = rustix::mount::unmount(mount, UnmountFlags::DETACH);
    }
}

fn pids() -> Vec<i32> {
    let Ok(entries) = fs::read_dir("/proc") else {
        return Vec::new();
    };
    (entries.flatten())
        .filter_map(|e| e.file_name().to_str()?.parse().ok())
        .collect()
}

/// Whether a process has an open file below a folder.
fn has_open_file_below(pid: i32, folder: &str) -> bool {
    let files = fs::read_dir(format!("/proc/{pid}/fd"))
        .into_iter()
        .flatten()
        .flatten();
    (files.filter_map(|f| fs::read_link(f.path()).ok())).any(|f| f.starts_with(folder))
}

fn command_line(pid: i32) -> String {
    let bytes = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&bytes)
        .replace('\0', " ")
        .trim()
        .to_owned()
}

/// Returns the mount points below a folder in the order of their creation, and the network namespaces among them.
fn mounts(dir: &Path) -> (Vec<PathBuf>, BTreeSet<String>) {
    let text = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let (mut points, mut namespaces) = (Vec::new(), BTreeSet::new());
    for line in text.lines() {
        // id, parent, device, root, mount point, …; see proc_pid_mountinfo(5).
        let fields: Vec<&str> = line.split(' ').collect();
        let (Some(root), Some(point)) = (fields.get(3), fields.get(4)) else {
            continue;
        };
        if Path::new(point).starts_with(dir) {
            points.push(PathBuf::from(point));
            if root.starts_with("net:") {
                namespaces.insert((*root).to_owned());
            }
        }
    }
    (points, namespaces)
}

/// Returns the cgroups of data planes whose names begin with `id`, parents before children.
fn cgroups(id: &str) -> Vec<PathBuf> {
    fn walk(folder: PathBuf, found: &mut Vec<PathBuf>) {
        let entries = fs::read_dir(&folder);
        found.push(folder);
        for entry in entries.into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|t| t.is_dir()) {
                walk(entry.path(), found);
            }
        }
    }
    let mut roots = vec![PathBuf::from(CGROUPS)];
    roots.extend(
        fs::read_dir(CGROUPS)
            .into_iter()
            .flatten()
            .flatten()
            .map(|e| e.path()),
    );
    let mut found = Vec::new();
    // For controllers with a common hierarchy, the others are links to one folder.
    roots.retain(|r| !r.is_symlink());
    for root in roots {
        for entry in fs::read_dir(root.join("rswarm")).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(id) {
                walk(entry.path(), &mut found);
            }
        }
    }
    found
}

fn members(cgroup: &Path) -> Vec<i32> {
    let text = fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
    text.lines().filter_map(|l| l.parse().ok()).collect()
}
