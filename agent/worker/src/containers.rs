//! Containers of this host that belong to no service, as `docker run` makes them.
//!
//! Each container has a folder with its configuration and its record. A worker per container lets `agent_core::single` decide, writes the
//! record, and carries out the decision. A restarted daemon continues from these folders, without a manager.

mod build_network;
mod change;
mod cluster;
mod create;
mod details;
mod empty_volumes;
mod entry;
mod error;
mod files;
mod image_mounts;
mod launch;
mod links;
mod lookup;
mod networks;
mod options;
mod place;
mod random_name;
mod stored;
mod worker;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use agent_core::single::{Exit, Found, Input, Record};
use parking_lot::Mutex;
use prost::Message;
use proto::host as w;
use runtime::{ContainerState, ExitStatus};
use tokio::sync::{mpsc, watch};

use crate::clock::now;
use crate::container_labels::is_host_container;
use crate::events::EventLog;
use crate::records::{self};
use crate::tasks::{RunningTasks, StopOptions, TaskContext};
use cluster::ClusterNetworks;
use entry::{Handled, LiveNetwork, Request, Turn};
use stored::StoredContainer;

pub(crate) use create::{check_memory, random};
pub(crate) use entry::Entry;
pub(crate) use error::ContainerError;
pub(crate) use networks::{HostNetworks, message as network_message};

/// Maximum number of requests that wait for one container.
const REQUESTS_MAX: usize = 64;
/// Longest time by which starts in progress delay the shutdown of the host. A start may wait for a silent file server.
const LAST_STARTS_LIMIT: Duration = Duration::from_secs(2);
/// File with the configuration of a container: the message `ContainerConfig`.
const CONFIG: &str = "config";
/// File with the record of a container, in JSON.
const RECORD: &str = "record";
/// File with the addresses and host ports of a running container: [`LiveNetwork`].
const NETWORK: &str = "network";

/// The containers of this host that belong to no service, and their networks.
pub(crate) struct HostContainers {
    pub(crate) tasks: Arc<TaskContext>,
    pub(crate) networks: HostNetworks,
    cluster: ClusterNetworks,
    pub(crate) events: Arc<EventLog>,
    folder: PathBuf,
    all: Mutex<BTreeMap<String, Arc<Entry>>>,
    /// Whether the host shuts down; see [`Self::suspend_restart_policies`].
    shuts_down: AtomicBool,
}

impl HostContainers {
    /// Reads the containers of this host, and continues their supervision. Containers that should run are started in the background.
    pub(crate) async fn open(
        tasks: Arc<TaskContext>,
        folder: PathBuf,
        networks: HostNetworks,
        events: Arc<EventLog>,
    ) -> std::io::Result<Arc<Self>> {
        let folders = ::files::entries_in(&folder)?;
        let host = Arc::new(Self {
            cluster: ClusterNetworks { tasks: tasks.clone() },
            tasks,
            networks,
            events,
            folder,
            all: Mutex::default(),
            shuts_down: AtomicBool::new(false),
        });
        host.disconnect_interrupted_steps().await;
        let mut all = Vec::new();
        for folder in folders {
            let id = folder.file_name().to_string_lossy().into_owned();
            if !is_host_container(&id) {
                continue;
            }
            let Some(stored) = host.stored(&id) else {
                let _ = records::remove_folder(&folder.path());
                let _ = host.tasks.runtime.remove(&id).await;
                continue;
            };
            let created_ms = host.tasks.runtime.inspect(&id).map_or(0, |info| info.created_ms);
            let (entry, requests) = host.new_entry(id, stored, created_ms);
            host.all.lock().insert(entry.id.clone(), entry.clone());
            let found = host.found(&entry.id);
            all.push((entry, found, requests));
        }
        let running = all.iter().filter(|(_, found, _)| *found == Found::Running);
        let running: Vec<&Entry> = running.map(|(entry, ..)| &**entry).collect();
        // A container that was joining a network gets its address now, and must not take that of another one.
        let held = running
            .iter()
            .flat_map(|entry| entry.live.lock().addresses.clone());
        let held = held.filter_map(|address| address.parse().ok()).collect();
        for entry in &running {
            if let Err(error) = launch::restore_network(&host, entry, &held).await {
                tracing::warn!(%error, container = entry.id, "cannot restore the network of a running container");
            }
        }
        // Each change replaces the whole network of this host. Without its tasks, the first change for a container would cut them off from
        // their clients, until the agent supervises them again.
        if !all.is_empty() {
            let tasks = RunningTasks::find(&host.tasks);
            host.tasks.network.set_assignments(tasks.set, &tasks.serving);
        }
        // The kernel still has the addresses and ports of all running containers, so it gets all of them at once again.
        if !running.is_empty()
            && let Err(error) = host.tasks.restore_network().await
        {
            tracing::warn!(%error, "cannot restore the network of the running containers");
        }
        for (entry, found, requests) in all {
            tokio::spawn(worker::run(host.clone(), entry.clone(), requests, Some(found)));
            // Its client has lost the connection with the earlier daemon.
            if entry.config().is_for_debug {
                let removal = Input::Remove {
                    force: true,
                    volumes: true,
                };
                tokio::spawn(async move { entry.ask(removal, StopOptions::default()).await });
            }
        }
        Ok(host)
    }

    /// Leaves the ends of programs and all due restarts to the next daemon, because the host shuts down. Waits for starts in
    /// progress, so that the shutdown finds their programs.
    pub(crate) async fn suspend_restart_policies(&self) {
        self.shuts_down.store(true, Ordering::SeqCst);
        let turns = async {
            for entry in self.list() {
                drop(entry.turn.lock().await);
            }
        };
        let _ = tokio::time::timeout(LAST_STARTS_LIMIT, turns).await;
    }

    fn is_shutting_down(&self) -> bool {
        self.shuts_down.load(Ordering::SeqCst)
    }

    /// Makes the entry of a container, and the queue of requests for its worker.
    fn new_entry(
        &self,
        id: String,
        stored: StoredContainer,
        created_ms: u64,
    ) -> (Arc<Entry>, mpsc::Receiver<Request>) {
        let StoredContainer {
            config,
            record,
            live,
            damage,
        } = stored;
        let (requests, queue) = mpsc::channel(REQUESTS_MAX);
        let image = self.tasks.images.store.image(&config.image_id).ok();
        let entry = Arc::new(Entry {
            id,
            created_ms,
            image_labels: image
                .and_then(|image| image.config.labels.clone())
                .unwrap_or_default(),
            config: Mutex::new(Arc::new(config)),
            damage,
            record: watch::Sender::new(record),
            live: Mutex::new(live),
            turn: tokio::sync::Mutex::default(),
            cluster_change: tokio::sync::Mutex::default(),
            requests,
            attaching: AtomicUsize::new(0),
        });
        (entry, queue)
    }

    /// The program of a container, as this daemon finds it.
    fn found(&self, id: &str) -> Found {
        let at_ms = now().0;
        match self.tasks.runtime.state(id) {
            ContainerState::Running { pid: 0 } | ContainerState::Exited(ExitStatus { code: None, .. }) => {
                Found::Lost { at_ms }
            }
            ContainerState::Running { .. } => Found::Running,
            ContainerState::Exited(status) => Found::Ended(exit_of(&status)),
            ContainerState::Created => Found::Nothing,
        }
    }

    /// All containers, the newest first.
    pub(crate) fn list(&self) -> Vec<Arc<Entry>> {
        let mut all: Vec<_> = self.all.lock().values().cloned().collect();
        all.sort_by_key(|entry| std::cmp::Reverse(entry.created_ms));
        all
    }

    pub(crate) fn get(&self, id: &str) -> Option<Arc<Entry>> {
        self.all.lock().get(id).cloned()
    }

    /// The networks of the cluster in which this host has tasks. No manager is asked.
    pub(crate) fn networks_of_tasks(&self) -> Vec<w::HostNetwork> {
        let Some(set) = self.tasks.cache.current() else {
            return Vec::new();
        };
        set.networks
            .values()
            .map(|network| network_message(network))
            .collect()
    }

    /// Changes the configuration of a container, and writes it to the disk.
    fn change_config(
        &self,
        Turn { entry, .. }: &Turn<'_>,
        change: impl FnOnce(&mut w::ContainerConfig),
    ) -> Result<(), ContainerError> {
        entry.check_config("change")?;
        let mut changed = (*entry.config()).clone();
        change(&mut changed);
        self.write(&entry.id, CONFIG, &changed)?;
        *entry.config.lock() = Arc::new(changed);
        Ok(())
    }

    fn write(&self, id: &str, name: &str, message: &impl Message) -> Result<(), ContainerError> {
        let path = self.folder.join(id).join(name);
        records::write_message(&path, message).map_err(|e| not_written(&path, &e))
    }

    fn write_state(&self, id: &str, record: &Record) -> Result<(), ContainerError> {
        let path = self.folder.join(id).join(RECORD);
        records::write_json(&path, record).map_err(|e| not_written(&path, &e))
    }
}

fn not_written(path: &std::path::Path, error: &std::io::Error) -> ContainerError {
    ContainerError::Internal(format!("cannot write {}: {error}", path.display()))
}

/// How a program ended. If its exit code is lost, the shim was killed.
fn exit_of(status: &ExitStatus) -> Exit {
    Exit {
        code: status.code.unwrap_or(agent_core::single::LOST_EXIT),
        oom_killed: status.oom_killed,
        at_ms: status.finished_ms,
    }
}
