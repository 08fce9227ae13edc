//! Chooses the control groups of a container, creates them, and writes its limits.

use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

use causes::InvalidValue;
use rustix::fs::{Access, access};

use super::cgroup_limits;
use super::device_access;
use super::features::has_cgroup_v2;
use super::host_root::is_host_root;
use super::spec::{Linux, NamespaceKind};
use crate::resources::cgroup::{self, ROOT};
use crate::resources::devices;
use crate::resources::freezer;
use crate::resources::limits::{CPUSET, CgroupPlan};

/// Name of the folder with cgroup v2 on a host that uses cgroup v1 for its limits.
const UNIFIED: &str = "unified";
/// Controllers of cgroup v1 that a container joins if the host has them. The first ones are those that others look up.
const CONTROLLERS: [&str; 15] = [
    "memory",
    "cpu",
    "cpuacct",
    "pids",
    "blkio",
    "devices",
    CPUSET,
    "freezer",
    "hugetlb",
    "net_cls",
    "net_prio",
    "perf_event",
    "rdma",
    "systemd",
    UNIFIED,
];

/// Plans the folders of a container. Without `cgroupsPath`, they are below the groups of the caller and named after the
/// container.
///
/// # Errors
/// A sentence that names the invalid path, or that the host has no control groups.
pub(super) fn plan(linux: &Linux, id: &str) -> Result<CgroupPlan, String> {
    let wanted = &linux.cgroups_path;
    let path = if wanted.is_empty() {
        Path::new(id)
    } else {
        Path::new(wanted)
    };
    if path.components().any(|part| part == Component::ParentDir) {
        return Err(format!("linux.cgroupsPath is {wanted}: remove the parts \"..\""));
    }
    let is_v2 = has_cgroup_v2();
    let controllers: &[&str] = if is_v2 { &[""] } else { &CONTROLLERS };
    let mut folders = Vec::new();
    for controller in controllers {
        let Some(hierarchy) = hierarchy(controller, is_v2) else {
            continue;
        };
        let below = match path.strip_prefix("/") {
            Ok(path) => path.to_owned(),
            Err(_) => own_group(controller, &hierarchy).join(path),
        };
        let folder = hierarchy.join(below);
        if folder == hierarchy {
            return Err(format!(
                "linux.cgroupsPath is {wanted}: name a group below the root"
            ));
        }
        // Several controllers may have one folder.
        if !folders.contains(&folder) {
            folders.push(folder);
        }
    }
    if folders.is_empty() {
        return Err(format!(
            "this host has no control groups below {ROOT}: mount them first"
        ));
    }
    if wanted.is_empty() && !is_host_root() {
        // As with runc, containers of other users do without groups that these users cannot create.
        let is_writable = |folder: &PathBuf| {
            folder
                .parent()
                .is_some_and(|parent| access(parent, Access::WRITE_OK).is_ok())
        };
        folders.retain(is_writable);
    }
    Ok(CgroupPlan {
        v2: is_v2,
        folders,
        writes: Vec::new(),
        devices: Vec::new(),
        outlives: !linux.creates(NamespaceKind::Pid),
    })
}

/// Returns the folder at which the hierarchy of a controller is mounted. On cgroup v2, there is one for all.
fn hierarchy(controller: &str, is_v2: bool) -> Option<PathBuf> {
    if is_v2 {
        return Some(ROOT.into());
    }
    let is_unified = controller == UNIFIED && Path::new(ROOT).join(UNIFIED).join("cgroup.procs").exists();
    let has_it = is_unified || cgroup::has_controller(controller);
    has_it
        .then(|| fs::canonicalize(Path::new(ROOT).join(controller)).ok())
        .flatten()
}

/// Returns the group of this process, relative to the mounted hierarchy. It is empty if the group is not visible there.
fn own_group(controller: &str, hierarchy: &Path) -> PathBuf {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    relative_group(
        &read("/proc/self/cgroup"),
        &read("/proc/self/mountinfo"),
        controller,
        hierarchy,
    )
}

/// Finds a group in the lists of cgroups(7) and of proc_pid_mountinfo(5). Only a part of the hierarchy may be mounted.
fn relative_group(groups: &str, mounts: &str, controller: &str, hierarchy: &Path) -> PathBuf {
    let group = groups.lines().find_map(|line| {
        let mut parts = line.splitn(3, ':').skip(1);
        let (names, path) = (parts.next()?, parts.next()?);
        let is_it = |name: &str| {
            name.is_empty() && controller == UNIFIED
                || name == controller
                || name.strip_prefix("name=") == Some(controller)
        };
        names.split(',').any(is_it).then_some(path)
    });
    let mut roots = mounts.lines().filter_map(|line| {
        let mut words = line.split(' ').skip(3);
        let (root, target) = (words.next()?, words.next()?);
        (Path::new(target) == hierarchy).then_some(root)
    });
    // The last mount hides earlier ones at the same path.
    let (Some(group), Some(root)) = (group, roots.next_back()) else {
        return PathBuf::new();
    };
    Path::new(group)
        .strip_prefix(root)
        .map(Path::to_owned)
        .unwrap_or_default()
}

/// Creates the groups of a container and writes its limits. Groups that already exist are used as they are.
///
/// # Errors
/// A sentence that names the file and the value, or the limit that the host cannot enforce.
pub(super) fn make(plan: &mut CgroupPlan, linux: &Linux) -> Result<(), String> {
    let allowed = device_access::allowed(&linux.resources.devices)?;
    if plan.v2 {
        plan.folders.iter().for_each(|folder| enable_controllers(folder));
        plan.devices = allowed.clone().unwrap_or_default();
    }
    cgroup::make(plan)?;
    if let Some(folder) = cgroup_limits::folder(plan, CPUSET).filter(|_| !plan.v2) {
        cgroup::share_cpu_sets(&folder, false)
            .map_err(|e| format!("cannot prepare {}: {e}", folder.display()))?;
    }
    let mut values = Vec::new();
    if let Some(folder) = cgroup_limits::folder(plan, "devices").filter(|_| !plan.v2) {
        match allowed {
            None => values.push((folder.join("devices.allow"), "a".to_owned())),
            Some(rules) => values = devices::values(&folder, &rules),
        }
    }
    values.extend(cgroup_limits::values(&linux.resources, plan)?);
    cgroup::write(&values)
}

/// Checks groups that exist before the container. Returns a sentence if they contain processes.
///
/// # Errors
/// A sentence if the groups are paused, because the container could not start there.
pub(super) fn inspect(plan: &CgroupPlan) -> Result<Option<String>, String> {
    let folder = plan
        .folders
        .first()
        .map(|folder| folder.display().to_string())
        .unwrap_or_default();
    if freezer::is_frozen(plan) {
        return Err(format!(
            "container's cgroup unexpectedly frozen: {folder}: resume it, or choose another linux.cgroupsPath"
        ));
    }
    let number = cgroup::members(plan).len();
    Ok((number > 0).then(|| format!("container's cgroup is not empty: {folder} has {number} processes")))
}

/// Moves this process into the groups of a container. `below` names a group inside for some controllers, or for all.
///
/// # Errors
/// A sentence that names the group.
pub(super) fn enter(plan: &CgroupPlan, below: &[SubGroup]) -> Result<(), String> {
    for folder in &plan.folders {
        let is_meant = |group: &&SubGroup| {
            group.controllers.is_empty() || group.controllers.iter().any(|c| cgroup_limits::is_of(folder, c))
        };
        let group = below
            .iter()
            .find(is_meant)
            .map_or(folder.clone(), |group| folder.join(&group.path));
        // With cgroup v1, moving one thread is much faster than moving a process.
        let file = if plan.v2 || cgroup_limits::is_of(folder, UNIFIED) {
            "cgroup.procs"
        } else {
            "tasks"
        };
        fs::write(group.join(file), "0").map_err(|e| {
            format!(
                "adding pid {} to cgroups: {}/cgroup.procs: {}",
                std::process::id(),
                group.display(),
                plain(&e)
            )
        })?;
    }
    Ok(())
}

/// Returns the text of an error as other runtimes write it.
fn plain(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied => "no such file or directory".into(),
        _ => error.to_string().to_lowercase(),
    }
}

/// A group inside that of a container, which `exec` joins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubGroup {
    /// Controllers of cgroup v1 for which the group is meant. Empty: all.
    controllers: Vec<String>,
    /// Path relative to the group of the container.
    path: PathBuf,
}

impl SubGroup {
    /// Parses a group such as `memory:sub` or `sub`.
    ///
    /// # Errors
    /// A sentence that names the wrong part.
    pub fn parse(text: &str) -> Result<Self, InvalidValue> {
        let (controllers, path) = text.split_once(':').unwrap_or(("", text));
        let path = path.trim_start_matches('/');
        if Path::new(path)
            .components()
            .any(|part| part == Component::ParentDir)
        {
            return Err(InvalidValue(format!(
                "{path} is not a sub cgroup path: name a group inside that of the container"
            )));
        }
        let controllers: Vec<String> = controllers
            .split(',')
            .filter(|c| !c.is_empty())
            .map(str::to_owned)
            .collect();
        if let Some(unknown) = controllers.iter().find(|c| !CONTROLLERS.contains(&c.as_str())) {
            return Err(InvalidValue(format!(
                "unknown controller {unknown}: use one of {}",
                CONTROLLERS.join(", ")
            )));
        }
        Ok(Self {
            controllers,
            path: path.into(),
        })
    }
}

/// Enables all controllers for a group of cgroup v2. Controllers that the kernel refuses are missed only by a limit that
/// needs them, and the error then names its file.
fn enable_controllers(folder: &Path) {
    let above: Vec<&Path> = folder
        .ancestors()
        .skip(1)
        .take_while(|path| path.starts_with(ROOT))
        .collect();
    for parent in above.into_iter().rev() {
        let _ = fs::create_dir_all(parent);
        let listed = fs::read_to_string(parent.join("cgroup.controllers")).unwrap_or_default();
        for controller in listed.split_whitespace() {
            let _ = fs::write(parent.join("cgroup.subtree_control"), format!("+{controller}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_group_of_the_caller_is_found_in_partly_mounted_hierarchies() {
        let groups = "5:cpu,cpuacct:/a/b\n4:memory:/a/b\n1:name=systemd:/init.scope\n0::/x\n";
        let mounts = "30 24 0:26 / /sys/fs/cgroup/memory rw - cgroup c rw,memory\n\
                      31 24 0:27 /a /sys/fs/cgroup/cpu,cpuacct rw - cgroup c rw,cpu\n\
                      32 24 0:28 / /sys/fs/cgroup/systemd rw - cgroup c rw\n\
                      33 24 0:29 / /sys/fs/cgroup/unified rw - cgroup2 c rw\n";
        for (controller, folder, want) in [
            ("memory", "memory", "a/b"),
            ("cpu", "cpu,cpuacct", "b"),
            ("systemd", "systemd", "init.scope"),
            ("unified", "unified", "x"),
            ("pids", "pids", ""),
        ] {
            let hierarchy = Path::new(ROOT).join(folder);
            assert_eq!(
                relative_group(groups, mounts, controller, &hierarchy),
                Path::new(want),
                "{controller}"
            );
        }
    }
}
