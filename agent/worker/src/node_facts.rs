//! Finds what keeps this node from its work, for the heartbeats. They carry the last findings, so a slow look delays none.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::Bytes;
use model::assignment::AssignmentSet;
use model::node_facts::{DiskFacts, DiskSpace, MemoryShortage, NodeFacts};
use model::object::Task;
use model::spec::{Mount, Protocol};
use parking_lot::Mutex;
use runtime::ContainerState;
use tokio::sync::watch;

use crate::blocking::blocking;
use crate::disk_state::{BrokenDisks, HostDisks};
use crate::file_servers::FileServers;
use crate::hardware;
use crate::shares;
use crate::tasks::TaskContext;
use crate::volume_keeper::VolumeKeeper;

/// Time between two looks at the disks. It adds to the downtime of a failover.
const DISKS_EVERY: Duration = Duration::from_secs(2);
/// Time between two looks at the tasks.
const TASKS_EVERY: Duration = Duration::from_secs(10);
/// A slow look makes the next pause longer: this many times its duration, up to a few of the usual pauses.
const PAUSE: u32 = 200;

/// The newest findings of this node.
pub(crate) struct FactFinder {
    data_dir: PathBuf,
    /// Absent before the first look.
    newest: Mutex<Option<NodeFacts>>,
    /// The network shares of this host.
    pub(crate) shares: watch::Sender<BTreeMap<String, String>>,
}

impl FactFinder {
    pub(crate) fn new(data_dir: PathBuf) -> Self {
        let data_dir = data_dir.canonicalize().unwrap_or(data_dir);
        Self {
            shares: watch::Sender::new(shares::of_host(&data_dir)),
            data_dir,
            newest: Mutex::default(),
        }
    }

    pub(crate) fn newest(&self) -> Option<NodeFacts> {
        self.newest.lock().clone().map(NodeFacts::bounded)
    }

    /// Keeps the findings up to date. Never returns.
    pub(crate) async fn run(&self, tasks: &Arc<TaskContext>, keeper: &Arc<VolumeKeeper>) {
        tokio::join!(self.watch_host(tasks, keeper), self.watch_tasks(tasks, keeper));
    }

    async fn watch_host(&self, tasks: &Arc<TaskContext>, keeper: &Arc<VolumeKeeper>) {
        loop {
            let (own, keeper, data_dir, began) = (
                tasks.clone(),
                keeper.clone(),
                self.data_dir.clone(),
                Instant::now(),
            );
            let look = move || {
                (
                    look_at_disks(&own, &keeper, &data_dir),
                    own.network.firewall_block(),
                    shares::of_host(&data_dir),
                )
            };
            if let Ok(((disks, volume_disk), firewall, shares)) = blocking(look).await {
                self.shares
                    .send_if_modified(|known| std::mem::replace(known, shares) != *known);
                let mut newest = self.newest.lock();
                let facts = newest.get_or_insert_default();
                facts.address_problem = tasks.network.address_problem().unwrap_or_default();
                (facts.disks, facts.firewall) = (disks, firewall.unwrap_or_default());
                facts.volume_disk = volume_disk;
            }
            tokio::time::sleep((began.elapsed() * PAUSE).clamp(DISKS_EVERY, 2 * DISKS_EVERY)).await;
        }
    }

    async fn watch_tasks(&self, tasks: &Arc<TaskContext>, keeper: &Arc<VolumeKeeper>) {
        let mut pause = DISKS_EVERY;
        loop {
            tokio::time::sleep(pause).await;
            let (own, keeper, began) = (tasks.clone(), keeper.clone(), Instant::now());
            let look = move || {
                let assigned = own.cache.current();
                let live = || {
                    assigned
                        .iter()
                        .flat_map(|set| set.tasks.values())
                        .filter(|task| task.is_live())
                };
                let is_protected = |name: &str| keeper.is_protected(name);
                let has_copies =
                    |task: &&Arc<Task>| task.volumes.iter().any(|claim| is_protected(&claim.name));
                let hidden = live()
                    .filter(has_copies)
                    .flat_map(|task| own.hidden_folders(task));
                let hidden = Vec::from_iter(hidden.filter(|folder| is_protected(&folder.volume)));
                let is_hit =
                    |task: &&Arc<Task>| task.runtime_ids().any(|id| own.memory_kills.has_recent(&id));
                let killed = Vec::from_iter(live().filter(is_hit).map(|task| task.id));
                let is_deaf = |task: &&Arc<Task>| {
                    assigned
                        .as_ref()
                        .is_some_and(|set| has_closed_ports(&own, set, task))
                };
                let closed = Vec::from_iter(live().filter(is_deaf).map(|task| task.id));
                // A mount may be later than the start of its task, or older than this program, as that of a stopped service.
                // Only a start waits for one.
                let all = assigned.iter().flat_map(|set| set.tasks.values());
                let started = all.filter(|task| task.has_started());
                let paths = BTreeSet::from_iter(started.flat_map(|task| own.paths_on_mounts(task)));
                let _ = own.volumes.check_mount_points(&Vec::from_iter(paths));
                let servers = FileServers::of_host();
                let deleted = Vec::from_iter(live().flat_map(|task| deleted_folders(&own, &servers, task)));
                let shortage = memory_shortage(&own, live());
                (hidden, killed, closed, deleted, shortage)
            };
            if let Ok((hidden, killed, closed, deleted, shortage)) = blocking(look).await
                && let Some(facts) = self.newest.lock().as_mut()
            {
                (facts.hidden_folders, facts.memory_kills) = (hidden, killed);
                (facts.closed_ports, facts.deleted_folders) = (closed, deleted);
                facts.memory_shortage = shortage;
            }
            pause = (began.elapsed() * PAUSE).clamp(TASKS_EVERY, 6 * TASKS_EVERY);
        }
    }
}

/// Tells the volumes about their broken disks. Returns all disks that are not well, and the space on the disk that volumes share.
fn look_at_disks(
    tasks: &TaskContext,
    keeper: &VolumeKeeper,
    data_dir: &Path,
) -> (Vec<DiskFacts>, Option<DiskSpace>) {
    let (host, mut disks, mut broken) = (HostDisks::read(), Vec::new(), Vec::new());
    for (folder, volume) in tasks.volumes.disk_folders(&host) {
        // An operator may mount a disk read-only on purpose.
        let is_written = volume.is_empty() || keeper.is_protected(&volume) || has_writer(tasks, &volume);
        let Some((disk, is_broken)) = is_written.then(|| host.facts(&folder)).flatten() else {
            continue;
        };
        broken.extend(is_broken.then(|| DiskFacts {
            path: disk.path.clone(),
            volume: volume.clone(),
            fault: disk.fault.clone(),
            ..DiskFacts::default()
        }));
        disks.push(DiskFacts { volume, ..disk });
    }
    // A disk that does not answer has no figures.
    let shared = (disks.iter()).find(|disk| disk.volume.is_empty() && (disk.used.0, disk.free.0) != (0, 0));
    let space = shared.map(|&DiskFacts { used, free, .. }| DiskSpace { used, free });
    let (own, is_broken) = host.facts(data_dir).unzip();
    tasks.volumes.set_broken_disks(BrokenDisks {
        of_volumes: broken,
        has_data_folder: is_broken == Some(true),
    });
    disks.retain(|disk| host.mount_point_of(Path::new(&disk.path)) != host.mount_point_of(data_dir));
    disks.splice(..0, own);
    disks.retain(|disk| disk.severity().is_some());
    disks.sort_by_key(|disk| Reverse((disk.severity(), !disk.fault.is_empty())));
    (disks, space)
}

/// Whether the host has nearly run out of memory, and which of the `live` tasks has the largest part in that.
fn memory_shortage<'a>(
    tasks: &TaskContext,
    live: impl Iterator<Item = &'a Arc<Task>>,
) -> Option<MemoryShortage> {
    let figures = live.map(|task| {
        let used = task.runtime_ids().filter_map(|id| tasks.runtime.kept_memory(&id));
        let of_options = task.spec.containers().map(|own| own.options.memory_reservation.0);
        let reserved = Bytes(of_options.fold(0, u64::saturating_add)).max(task.spec.reserved().1);
        (task.id, Bytes(used.sum()), reserved)
    });
    MemoryShortage::of(hardware::memory(), hardware::available_memory()?, figures)
}

/// Whether a task of this node mounts a volume for writing, or has done so.
fn has_writer(tasks: &TaskContext, volume: &str) -> bool {
    let writes = |task: &Task| {
        let written = task
            .spec
            .mounts()
            .filter(|mount| !mount.read_only)
            .filter_map(Mount::disk_volume);
        written
            .filter_map(|own| model::template::volume_name(own.name, task))
            .any(|name| name == volume)
    };
    (tasks.cache.current()).is_some_and(|set| set.tasks.values().any(|task| writes(task)))
}

/// Whether a task runs, has published TCP ports, and listens on none of them. Many files publish some ports that nothing uses.
fn has_closed_ports(tasks: &TaskContext, assigned: &AssignmentSet, task: &Task) -> bool {
    let of_service = assigned
        .services
        .get(&task.service)
        .into_iter()
        .flat_map(|own| &own.ports);
    let published = of_service
        .chain(&task.host_ports)
        .filter(|port| port.protocol == Protocol::Tcp);
    let targets = BTreeSet::from_iter(published.map(|port| port.target));
    let listening = || match tasks.runtime.state(&task.runtime_id()) {
        ContainerState::Running { pid } => net::tcp_ports_of(pid),
        ContainerState::Created | ContainerState::Exited(_) => None,
    };
    !targets.is_empty() && listening().is_some_and(|open| open.is_disjoint(&targets))
}

/// The volumes of a running task whose folders on a local disk were deleted or replaced.
fn deleted_folders(tasks: &TaskContext, servers: &FileServers, task: &Task) -> Vec<String> {
    let runs = || {
        matches!(
            tasks.runtime.state(&task.runtime_id()),
            ContainerState::Running { .. }
        )
    };
    let local = task
        .volumes
        .iter()
        .filter(|claim| !servers.serve(&tasks.volumes.path(&claim.name)));
    let deleted = local.filter(|claim| runs() && tasks.volumes.detect_loss_under_task(claim));
    deleted.map(|claim| claim.name.clone()).collect()
}
