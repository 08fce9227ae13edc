//! The runtime of one host, and what it knows about its containers.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};
use tokio::process::Command;

use crate::config::ContainerConfig;
use crate::filesystem::{empty_mounts, mounts};
use crate::launch::holder::HOLDER_SUFFIX;
use crate::launch::spawner::Spawner;
use crate::logs::{self, LogLines, LogPattern, LogQuery};
use crate::operations::error::OpenError;
use crate::plan::{HostFacts, LaunchPlan};
use crate::resources::cgroup;
use crate::resources::freezer;
use crate::resources::limits::CgroupPlan;
use crate::resources::reservations;
use crate::resources::stats::{self, Stats};
use crate::state::docker_layout::DockerLayout;
use crate::state::handover::RemovalHandover;
use crate::state::held::{self, FreezerTurns};
use crate::state::known_files::KnownFiles;
use crate::state::run_record;
use crate::state::state_dir::{self, EXIT, ExitStatus, IDENTITY, ListedIdentity, RUNNING, RunningProcesses};

/// Settings of the container runtime.
#[derive(Debug, Clone)]
pub struct RuntimeConfig {
    /// Folder for the files of containers.
    pub root: PathBuf,
    /// Path of the binary that runs as the shim and as other helper processes. Its `main` function must first call
    /// [`crate::run_hidden`].
    pub exe: PathBuf,
    /// Folder that contains the cgroups of all containers, relative to the root of each cgroup hierarchy.
    pub cgroup_parent: String,
    /// Folder next to `root` in which programs for Docker find the containers. `None`: there is no such folder.
    pub docker_root: Option<PathBuf>,
}

/// The container runtime of this host. Clones share the same state.
#[derive(Debug, Clone)]
pub struct Runtime {
    inner: Arc<RuntimeInner>,
}

#[derive(Debug)]
struct RuntimeInner {
    config: RuntimeConfig,
    /// The binary for helper processes, opened through a read-only mount so that no container can change it.
    binary: OwnedFd,
    spawner: Spawner,
    /// The mount namespace in which containers begin if they need no mount of the host. `None` if this host cannot use one.
    empty_mounts: Option<OwnedFd>,
    facts: HostFacts,
    /// Configs of containers that are created but not started. They contain secrets, so they are never written to
    /// disk.
    waiting: Mutex<BTreeMap<String, ContainerConfig>>,
    /// The last run of each container whose exit status has no file: a renewal deletes it, and a full disk refuses it.
    last_runs: Mutex<BTreeMap<String, LastRun>>,
    /// The containers for which somebody waits, or whose log is being read.
    handovers: Mutex<BTreeMap<String, Weak<RemovalHandover>>>,
    /// Containers whose files are in use while they are not running, by a copy or by their start.
    files_in_use: Mutex<BTreeSet<String>>,
    freezer_turns: Arc<FreezerTurns>,
    identities: KnownFiles<ListedIdentity>,
    processes: KnownFiles<RunningProcesses>,
}

/// The right to change the files of a container that is not running. Only one value exists for a container at a time.
#[derive(Debug)]
pub(crate) struct FilesInUse {
    runtime: Runtime,
    id: String,
}

impl Drop for FilesInUse {
    fn drop(&mut self) {
        self.runtime.inner.files_in_use.lock().remove(&self.id);
    }
}

/// A run of a container that has ended.
#[derive(Debug, Clone)]
pub(crate) struct LastRun {
    pub(crate) processes: RunningProcesses,
    pub(crate) exit: ExitStatus,
}

/// Process ID and start time of a container that has just started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Started {
    /// PID of the first process on the host.
    pub pid: u32,
    /// Start time in milliseconds since 1970.
    pub started_ms: u64,
}

/// Information about a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerInfo {
    /// The ID of the container.
    pub id: String,
    /// The program of the container, and its arguments.
    pub argv: Vec<String>,
    /// Labels from the config of the container.
    pub labels: BTreeMap<String, String>,
    /// Creation time in milliseconds since 1970.
    pub created_ms: u64,
    /// Start time in milliseconds since 1970; 0 if the container was never started.
    pub started_ms: u64,
    /// Whether the container was only created, is running, or has ended.
    pub state: ContainerState,
}

/// Whether a container was only created, is running, or has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerState {
    /// The container was created but not started.
    Created,
    /// The first process is running.
    Running {
        /// PID of the first process on the host.
        pid: u32,
    },
    /// The container ended.
    Exited(ExitStatus),
}

impl Runtime {
    /// Creates the container runtime of this host, with its folder and the parent cgroups of all containers.
    ///
    /// # Errors
    /// [`OpenError`] if the folder or the cgroups cannot be created.
    pub fn open(config: RuntimeConfig) -> Result<Self, OpenError> {
        fs::create_dir_all(&config.root).map_err(|source| OpenError::Folder {
            path: config.root.clone(),
            source,
        })?;
        let mut facts = cgroup::facts().ok_or(OpenError::NoCgroups)?;
        cgroup::delegate(&facts, &config.cgroup_parent).map_err(|source| OpenError::Folder {
            path: Path::new(cgroup::ROOT).join(&config.cgroup_parent),
            source,
        })?;
        facts.swap = cgroup::counts_swap(&facts, &config.cgroup_parent);
        facts.disk_weight = cgroup::disk_weight(&facts, &config.cgroup_parent);
        if let Some(root) = &config.docker_root {
            let layout = DockerLayout {
                root,
                containers: &config.root,
            };
            // Only programs such as cAdvisor need this.
            let _ = layout.prepare();
        }
        let binary = mounts::read_only_view(&config.exe).map_err(|source| OpenError::Binary {
            path: config.exe.clone(),
            source,
        })?;
        let empty_mounts = (!overlayfs::needs_mount_point())
            .then(|| empty_mounts::create(&config.root))
            .transpose()
            .unwrap_or_else(|problem| {
                tracing::debug!("each container copies the mounts of the host: {problem}");
                None
            });
        held::end_abandoned(&config.root);
        Ok(Self {
            inner: Arc::new(RuntimeInner {
                config,
                binary,
                spawner: Spawner::default(),
                empty_mounts,
                facts,
                waiting: Mutex::new(BTreeMap::new()),
                last_runs: Mutex::new(BTreeMap::new()),
                handovers: Mutex::default(),
                files_in_use: Mutex::new(BTreeSet::new()),
                freezer_turns: Arc::default(),
                identities: KnownFiles::new(IDENTITY),
                processes: KnownFiles::new(RUNNING),
            }),
        })
    }

    /// Returns a command that starts this binary again as a helper process. The command uses the path of an open
    /// descriptor, which a child process has until it calls exec.
    pub(crate) fn helper(&self) -> Command {
        let mut command = Command::new(format!("/proc/self/fd/{}", self.inner.binary.as_raw_fd()));
        command.arg0(&self.inner.config.exe);
        command
    }

    /// Orders the shim for a launch plan, and returns the connection to the shim.
    pub(crate) fn spawn_shim(&self, plan: &LaunchPlan) -> io::Result<UnixStream> {
        let empty = self.inner.empty_mounts.as_ref().map(AsFd::as_fd);
        let empty = empty.filter(|_| !plan.rootfs.needs_host_mounts());
        self.inner.spawner.spawn(|| self.helper(), &plan.id, empty)
    }

    /// Returns what the host supports for containers.
    pub fn facts(&self) -> &HostFacts {
        &self.inner.facts
    }

    pub(crate) fn dir(&self, id: &str) -> PathBuf {
        self.inner.config.root.join(id)
    }

    /// The folders in which programs for Docker find the containers.
    pub(crate) fn docker_layout(&self) -> Option<DockerLayout<'_>> {
        let root = self.inner.config.docker_root.as_deref()?;
        let containers = self.root();
        Some(DockerLayout { root, containers })
    }

    /// Returns the folder for the files of containers.
    pub(crate) fn root(&self) -> &Path {
        &self.inner.config.root
    }

    /// Returns the folder of all containers, relative to the root of each cgroup hierarchy.
    pub(crate) fn cgroup_parent(&self) -> &str {
        &self.inner.config.cgroup_parent
    }

    pub(crate) fn freezer_turns(&self) -> &Arc<FreezerTurns> {
        &self.inner.freezer_turns
    }

    pub(crate) fn waiting(&self) -> MutexGuard<'_, BTreeMap<String, ContainerConfig>> {
        self.inner.waiting.lock()
    }

    /// Reserves the files of a container that is not running. `None` if they are in use.
    pub(crate) fn use_files(&self, id: &str) -> Option<FilesInUse> {
        let is_free = self.inner.files_in_use.lock().insert(id.to_owned());
        is_free.then(|| FilesInUse {
            runtime: self.clone(),
            id: id.to_owned(),
        })
    }

    pub(crate) fn last_runs(&self) -> MutexGuard<'_, BTreeMap<String, LastRun>> {
        self.inner.last_runs.lock()
    }

    /// Returns the place in which the removal of a container will leave its exit status and its log.
    pub(crate) fn handover(&self, id: &str) -> Arc<RemovalHandover> {
        let mut all = self.inner.handovers.lock();
        all.get(id).and_then(Weak::upgrade).unwrap_or_else(|| {
            let new = Arc::<RemovalHandover>::default();
            all.retain(|_, other| other.strong_count() > 0);
            all.insert(id.to_owned(), Arc::downgrade(&new));
            new
        })
    }

    /// Lets a later container with this ID begin with an empty handover.
    pub(crate) fn end_handover(&self, id: &str) {
        self.inner.handovers.lock().remove(id);
    }

    /// Returns all containers of this host, running or not.
    pub fn list(&self) -> Vec<ContainerInfo> {
        self.list_where(|_| true)
    }

    /// Returns the containers whose IDs are wanted. The files of the others are not read.
    pub fn list_where(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<ContainerInfo> {
        self.try_list_where(is_wanted).unwrap_or_default()
    }

    /// [`Self::list_where`] for a caller that must not miss a container.
    ///
    /// # Errors
    /// The folder of the containers cannot be read.
    pub fn try_list_where(&self, is_wanted: impl Fn(&str) -> bool) -> io::Result<Vec<ContainerInfo>> {
        self.read_list(|id| !id.ends_with(HOLDER_SUFFIX) && is_wanted(id))
    }

    /// [`Self::list`] for a caller that cleans up: with the holders of shared namespaces.
    pub fn list_with_holders(&self) -> Vec<ContainerInfo> {
        self.try_list_with_holders().unwrap_or_default()
    }

    /// [`Self::list_with_holders`] for a caller that must not miss a container.
    ///
    /// # Errors
    /// The folder of the containers cannot be read.
    pub fn try_list_with_holders(&self) -> io::Result<Vec<ContainerInfo>> {
        self.read_list(|_| true)
    }

    /// [`Self::list`] for a caller that must not miss a container.
    ///
    /// # Errors
    /// The folder of the containers cannot be read.
    pub fn try_list(&self) -> io::Result<Vec<ContainerInfo>> {
        self.try_list_where(|_| true)
    }

    fn read_list(&self, is_wanted: impl Fn(&str) -> bool) -> io::Result<Vec<ContainerInfo>> {
        let mut found: Vec<ContainerInfo> = files::entries_in(&self.inner.config.root)?
            .into_iter()
            .filter_map(|e| e.file_name().into_string().ok().filter(|id| is_wanted(id)))
            .filter_map(|id| self.inspect(&id))
            .collect();
        found.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(found)
    }

    /// Returns information about one container; `None` if it does not exist. A container with a damaged identity has no
    /// program, labels and creation time.
    pub fn inspect(&self, id: &str) -> Option<ContainerInfo> {
        let dir = self.dir(id);
        let identity = self.inner.identities.read(&dir).transpose()?;
        let identity = identity
            .inspect_err(|damage| {
                damage.report(
                    "a container keeps its program and its files, but `exec` and `cp` fail: restart it",
                )
            })
            .ok();
        let identity = identity.as_deref();
        let running = self.processes_in(&dir);
        let state = self.state_of(id, running.as_deref());
        Some(ContainerInfo {
            id: identity.map_or(id, |known| &known.id).to_owned(),
            argv: identity.map(|known| known.argv.clone()).unwrap_or_default(),
            labels: identity.map(|known| known.labels.clone()).unwrap_or_default(),
            created_ms: identity.map_or(0, |known| known.created_ms),
            started_ms: running.map_or(0, |r| r.started_ms),
            state,
        })
    }

    fn state_of(&self, id: &str, running: Option<&RunningProcesses>) -> ContainerState {
        let remembered = || {
            let last = self.last_runs().get(id).cloned()?;
            (last.processes == running?.clone().in_this_boot()).then_some(last.exit)
        };
        match (run_record::exit(&self.dir(id)).or_else(remembered), running) {
            (Some(exit), _) => ContainerState::Exited(exit),
            (None, None) => ContainerState::Created,
            // Until the shim has recorded the end, an ended process counts as running. `wait` soon knows more.
            (None, Some(r)) => ContainerState::Running { pid: r.valid_pid() },
        }
    }

    fn processes_in(&self, dir: &Path) -> Option<Arc<RunningProcesses>> {
        let known = self.inner.processes.read(dir);
        known.unwrap_or_else(|_| run_record::running(dir).map(Arc::new))
    }

    /// Whether the record with the program and the labels of a container can be read.
    pub fn has_identity(&self, id: &str) -> bool {
        matches!(self.inner.identities.read(&self.dir(id)), Ok(Some(_)))
    }

    /// Returns the AppArmor profile of a container, or `unconfined`. The text is empty if the host has no AppArmor.
    pub fn apparmor_profile(&self, id: &str) -> String {
        let identity = self.inner.identities.read(&self.dir(id)).ok().flatten();
        identity.map_or_else(String::new, |known| known.process.apparmor.clone())
    }

    /// Whether the processes of a container are paused, other than by a [`crate::Hold`].
    pub fn is_frozen(&self, id: &str) -> bool {
        held::is_paused_by_user(&self.dir(id), || self.is_frozen_or_held(id))
    }

    fn is_frozen_or_held(&self, id: &str) -> bool {
        match self.inner.identities.read(&self.dir(id)) {
            Ok(identity) => identity.is_some_and(|identity| freezer::is_frozen(&identity.cgroups)),
            Err(_) => self
                .present_freezer(id)
                .is_some_and(|plan| freezer::is_frozen(&plan)),
        }
    }

    /// Asks the kernel for the cgroup that pauses a running container. This needs no identity.
    pub(crate) fn present_freezer(&self, id: &str) -> Option<CgroupPlan> {
        let running = run_record::running(&self.dir(id)).filter(|r| state_dir::alive(r.pid, r.pid_start))?;
        cgroup::freezer_of_process(self.facts(), running.pid)
    }

    /// Returns the resource usage of a container; `None` if it is not running.
    pub fn stats(&self, id: &str) -> Option<Stats> {
        let dir = self.dir(id);
        let running = run_record::running(&dir)?;
        let identity = state_dir::identity(&dir).ok()??;
        state_dir::alive(running.pid, running.pid_start).then(|| stats::read(&identity.cgroups, running.pid))
    }

    /// The number of processes of a running container that the kernel has killed for memory.
    pub fn memory_kills(&self, id: &str) -> Option<u64> {
        let dir = self.dir(id);
        run_record::running(&dir)?;
        Some(crate::resources::cgroup::oom_kills(
            &state_dir::identity(&dir).ok()??.cgroups,
        ))
    }

    /// The memory in bytes that a running container uses, without page cache.
    pub fn kept_memory(&self, id: &str) -> Option<u64> {
        cgroup::kept_memory(&state_dir::identity(&self.dir(id)).ok()??.cgroups)
    }

    /// Gives the parent cgroup the reservations of its containers, after one of them has come or gone.
    pub(crate) async fn sum_up_reservations(&self) {
        if self.facts().cgroup_v2 {
            let parent = self.cgroup_parent().to_owned();
            let sum_up = move || reservations::sum_up(Path::new(cgroup::ROOT), &parent);
            let _ = tokio::task::spawn_blocking(sum_up).await;
        }
    }

    /// Reads the log of a container.
    pub fn logs(&self, id: &str, query: LogQuery) -> LogLines {
        self.search_logs(id, query, None)
    }

    /// Puts the log of a container also into `folder`, where it outlasts the container. [`crate::read_linked_log`] reads it.
    ///
    /// # Errors
    /// The error of the operating system.
    pub fn link_log(&self, id: &str, folder: &Path) -> io::Result<()> {
        logs::link(&self.dir(id), folder)
    }

    /// Deletes the log of an ended container, and returns its size in bytes.
    ///
    /// # Errors
    /// The error of a file that cannot be deleted.
    pub fn remove_log(&self, id: &str) -> io::Result<u64> {
        logs::remove(&self.dir(id))
    }

    /// Reads the lines of a container that match `pattern`. The tail of the query counts only these.
    pub fn search_logs(&self, id: &str, query: LogQuery, pattern: Option<LogPattern>) -> LogLines {
        let dir = self.dir(id);
        // A reader follows one run of a container. The record of the next run is another file.
        let record = |dir: &Path| {
            let found = fs::metadata(dir.join(RUNNING)).ok();
            found.map(|m| (m.ino(), m.mtime(), m.mtime_nsec()))
        };
        let (of, run) = (dir.clone(), Cell::new(record(&dir)));
        // On a full disk, the shim ends without an exit status. Unknown processes have the ID 0.
        let is_gone = |known: Arc<RunningProcesses>| {
            known.shim != 0
                && !state_dir::alive(known.shim, known.shim_start)
                && !state_dir::alive(known.pid, known.pid_start)
        };
        let runtime = self.clone();
        let ended = move || {
            run.set(run.get().or_else(|| record(&of)));
            of.join(EXIT).exists()
                || !of.exists()
                || record(&of) != run.get()
                || runtime.processes_in(&of).is_some_and(is_gone)
        };
        logs::read(dir, self.handover(id), query, pattern, ended)
    }

    /// Returns the state of a container, even if its identity is missing. A container that does not exist has never run.
    pub fn state(&self, id: &str) -> ContainerState {
        let dir = self.dir(id);
        self.state_of(id, self.processes_in(&dir).as_deref())
    }

    /// Whether a container has a folder on this host. Unlike [`Self::inspect`], this does not depend on a record.
    pub fn has_folder(&self, id: &str) -> bool {
        self.dir(id).try_exists().unwrap_or(true)
    }

    /// Returns the path of the record that [`Self::inspect`] needs.
    pub fn identity_path(&self, id: &str) -> PathBuf {
        self.dir(id).join(IDENTITY)
    }

    /// Returns the path of the present log file of a container.
    pub fn log_path(&self, id: &str) -> PathBuf {
        self.dir(id).join(logs::FILE)
    }

    /// Ends the spawner and removes the cgroup folders of this runtime. The caller must remove all containers first.
    pub fn close(&self) {
        self.inner.spawner.close();
        let parent = Path::new(&self.inner.config.cgroup_parent);
        let roots: Vec<PathBuf> = if self.inner.facts.cgroup_v2 {
            vec![PathBuf::from(cgroup::ROOT)]
        } else {
            let used = self.inner.facts.controllers.iter().map(String::as_str);
            used.chain(["freezer", "systemd"])
                .map(|c| Path::new(cgroup::ROOT).join(c))
                .collect()
        };
        for root in roots {
            let mut folder = Some(parent);
            while let Some(part) = folder.filter(|p| !p.as_os_str().is_empty()) {
                if fs::remove_dir(root.join(part)).is_err() {
                    break;
                }
                folder = part.parent();
            }
        }
    }
}
