//! Containers of this host that belong to no service, as `docker run` makes them.
//!
//! Each container has a folder with its configuration and its record. A worker per container lets `agent_core::single` decide, writes the
//! record, and carries out the decision. A restarted daemon continues from these folders, without a manager.

mod build_network;
mod change;
mod cluster;
mod create;
mod details;
mod error;
mod files;
mod health;
mod image_mounts;
mod launch;
mod links;
mod networks;
mod options;
mod random_name;
mod stored;
mod worker;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use agent_core::single::{Exit, Found, Input, Phase, Record, Refusal};
use model::TaskId;
use model::spec::ContainerSpec;
use parking_lot::Mutex;
use prost::Message;
use proto::host as w;
use runtime::{ContainerState, ExitStatus};
use tokio::sync::{mpsc, oneshot, watch};

use crate::clock::now;
use crate::container_labels::is_host_container;
use crate::events::EventLog;
use crate::records::{self, DamagedRecord};
use crate::tasks::probes::HealthReport;
use crate::tasks::{RunningTasks, TaskContext, container_config};
use stored::StoredContainer;

pub(crate) use change::resources;
pub(crate) use create::check_memory;
pub(crate) use error::ContainerError;
pub(crate) use networks::{HostNetworks, message as network_message};

/// Maximum number of requests that wait for one container.
const REQUESTS_MAX: usize = 64;
/// Stands for a grace period without an end.
const NO_LIMIT: Duration = Duration::from_secs(10 * 365 * 86_400);
/// File with the configuration of a container: the message `ContainerConfig`.
const CONFIG: &str = "config";
/// File with the record of a container, in JSON.
const RECORD: &str = "record";
/// File with the addresses and host ports of a running container: [`LiveNetwork`].
const NETWORK: &str = "network";

/// The addresses and host ports that a container got at its start.
#[derive(Clone, PartialEq, Message)]
struct LiveNetwork {
    #[prost(string, repeated, tag = "1")]
    addresses: Vec<String>,
    #[prost(message, repeated, tag = "2")]
    ports: Vec<proto::types::PortSpec>,
}

/// The containers of this host that belong to no service, and their networks.
pub(crate) struct HostContainers {
    tasks: Arc<TaskContext>,
    pub(crate) networks: HostNetworks,
    pub(crate) events: Arc<EventLog>,
    folder: PathBuf,
    all: Mutex<BTreeMap<String, Arc<Entry>>>,
}

/// A container, as other parts of the agent see it.
pub(crate) struct Entry {
    /// 64 hexadecimal digits.
    pub(crate) id: String,
    /// Time of the creation, in milliseconds since 1970.
    pub(crate) created_ms: u64,
    /// The labels of its image.
    image_labels: BTreeMap<String, String>,
    config: Mutex<Arc<w::ContainerConfig>>,
    /// Why the stored configuration cannot be read. Such a container neither starts nor changes.
    damage: Option<DamagedRecord>,
    record: watch::Sender<Record>,
    health: watch::Sender<HealthReport>,
    live: Mutex<LiveNetwork>,
    /// Held during each change of the container, from its creation to its removal, so that the changes follow one another.
    turn: tokio::sync::Mutex<()>,
    /// Held while the container joins networks of the cluster, or leaves them after its end.
    cluster_change: tokio::sync::Mutex<()>,
    requests: mpsc::Sender<Request>,
    /// Number of clients that wait for the start of the program, to attach to it.
    attaching: AtomicUsize,
}

/// A request of a user for the worker of a container.
struct Request {
    input: Input,
    /// How to stop the program, if the request does that.
    stop: StopOptions,
    reply: oneshot::Sender<Result<Handled, ContainerError>>,
}

/// The answer of the worker to a request.
pub(crate) struct Handled {
    /// Whether the request changed anything. A start of a running container does not.
    pub(crate) changed: bool,
    /// Number of the container's last run before the request, as [`Record::starts`] counts.
    pub(crate) run: u64,
}

/// The right to change the settings of a container. Its other changes wait until this value is dropped.
struct Turn<'a> {
    entry: &'a Entry,
    _held: tokio::sync::MutexGuard<'a, ()>,
}

/// How a request wants a program to be stopped. Absent values come from the container.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StopOptions {
    /// Number of the stop signal.
    pub(crate) signal: Option<i32>,
    /// Time until SIGKILL.
    pub(crate) grace: Option<Duration>,
}

impl StopOptions {
    /// Reads the options of a request.
    pub(crate) fn of_request(request: &w::StopContainer) -> Result<Self, ContainerError> {
        let text = &request.signal;
        let signal = model::signal::parse(text);
        if signal.is_none() && !text.is_empty() {
            return Err(ContainerError::Invalid(format!("Invalid signal: {text:.50}")));
        }
        // A negative number means no limit.
        let grace = (request.timeout_s).map(|s| u64::try_from(s).map_or(Duration::MAX, Duration::from_secs));
        Ok(Self { signal, grace })
    }

    /// The signal and the grace period for a stop: those of the request, or else those of the container.
    pub(crate) fn or_those_of(self, spec: &ContainerSpec, image: Option<&image::Image>) -> (i32, Duration) {
        let signal = self
            .signal
            .unwrap_or_else(|| container_config::stop_signal(spec, image));
        let grace = self.grace.unwrap_or_else(|| spec.stop_grace_or_default());
        (signal, grace.min(NO_LIMIT))
    }
}

impl Entry {
    pub(crate) fn config(&self) -> Arc<w::ContainerConfig> {
        self.config.lock().clone()
    }

    /// Why the stored configuration cannot be read.
    pub(crate) fn damage(&self) -> Option<&DamagedRecord> {
        self.damage.as_ref()
    }

    /// Refuses a request that needs the whole configuration, if that is damaged.
    fn check_config(&self, verb: &str) -> Result<(), ContainerError> {
        self.damage().map_or(Ok(()), |damage| {
            Err(ContainerError::Internal(format!(
                "cannot {verb} container {}: {damage}: restore the file and restart the daemon, or create the container again",
                self.config().name
            )))
        })
    }

    pub(crate) fn record(&self) -> Record {
        self.record.borrow().clone()
    }

    /// Follows the record of the container. The last change comes after the container was removed.
    pub(crate) fn follow(&self) -> watch::Receiver<Record> {
        self.record.subscribe()
    }

    pub(crate) fn health(&self) -> HealthReport {
        self.health.borrow().clone()
    }

    /// The number by which the network and the volumes of the host know the container.
    fn number(&self) -> TaskId {
        agent_core::host_network::container_number(&self.id).unwrap_or(TaskId(0))
    }

    /// Asks the worker for a change, and waits until it is carried out. A stop returns when the signal was sent.
    ///
    /// # Errors
    /// The state of the container does not allow the change, or the program could not start.
    pub(crate) async fn ask(&self, input: Input, stop: StopOptions) -> Result<Handled, ContainerError> {
        // A restart would stop the program for good.
        if matches!(input, Input::Start | Input::Restart) {
            self.check_config("start")?;
        }
        let gone = || ContainerError::NoContainer {
            name: self.config().name.clone(),
        };
        let (reply, answer) = oneshot::channel();
        let request = Request { input, stop, reply };
        self.requests.send(request).await.map_err(|_| gone())?;
        answer.await.map_err(|_| gone())?
    }

    /// Waits until no other change of the container is in progress. `verb` names the own change, for errors.
    ///
    /// # Errors
    /// The container is being removed.
    async fn turn(&self, verb: &'static str) -> Result<Turn<'_>, ContainerError> {
        let held = self.turn.lock().await;
        if self.record().phase.is_removed() {
            return Err(self.refused(verb, Refusal::IsRemoved));
        }
        Ok(Turn {
            entry: self,
            _held: held,
        })
    }

    /// The error for a request that the state of the container does not allow.
    pub(crate) fn refused(&self, verb: &'static str, why: Refusal) -> ContainerError {
        let name = self.config().name.clone();
        ContainerError::State { verb, name, why }
    }

    /// Waits until the start of the run with this number has succeeded or failed. Returns `false` if the container is removed before.
    pub(crate) async fn wait_for_start(&self, run: u64) -> bool {
        let has_started = |r: &Record| r.starts >= run && r.phase != Phase::Starting;
        let mut record = self.follow();
        let last = record.wait_for(|r| has_started(r) || r.phase.is_removed()).await;
        last.is_ok_and(|r| has_started(&r))
    }

    /// Announces a client that attaches to the program when it starts, so that the program's first output waits for it.
    pub(crate) fn announce_client(self: &Arc<Self>) -> AttachingClient {
        self.attaching.fetch_add(1, Ordering::Relaxed);
        AttachingClient(self.clone())
    }
}

/// A client that waits for the start of a container. Dropping this value ends the wait.
pub(crate) struct AttachingClient(Arc<Entry>);

impl Drop for AttachingClient {
    fn drop(&mut self) {
        self.0.attaching.fetch_sub(1, Ordering::Relaxed);
    }
}

impl HostContainers {
    /// Reads the containers of this host, and continues their supervision. Containers that should run are started in the background.
    pub(crate) async fn open(
        tasks: Arc<TaskContext>,
        folder: PathBuf,
        networks: HostNetworks,
        events: Arc<EventLog>,
    ) -> Arc<Self> {
        let host = Arc::new(Self {
            tasks,
            networks,
            events,
            folder,
            all: Mutex::default(),
        });
        host.disconnect_interrupted_steps().await;
        let folders = std::fs::read_dir(&host.folder).into_iter().flatten().flatten();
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
            tokio::spawn(worker::run(host.clone(), entry.clone(), requests));
            let found = host.found(&entry.id);
            if found == Found::Running {
                host.restore_network(&entry).await;
            }
            all.push((entry, found));
        }
        // Each change replaces the whole network of this host. Without its tasks, the first change for a container would cut them off from
        // their clients, until the agent supervises them again.
        if !all.is_empty() {
            let tasks = RunningTasks::find(&host.tasks);
            host.tasks.network.set_assignments(tasks.set, &tasks.serving);
        }
        // The kernel still has the addresses and ports of all running containers, so it gets all of them at once again.
        let runs = all.iter().any(|(_, found)| *found == Found::Running);
        if runs && let Err(error) = host.tasks.network.apply().await {
            tracing::warn!(%error, "cannot restore the network of the running containers");
        }
        for (entry, found) in all {
            let (reply, _) = oneshot::channel();
            let request = Request {
                input: Input::DaemonStarted(found),
                stop: StopOptions::default(),
                reply,
            };
            // The queue of a new worker has room.
            let _ = entry.requests.try_send(request);
        }
        host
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
            health: watch::Sender::default(),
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

    async fn restore_network(&self, entry: &Entry) {
        if let Err(error) = launch::restore_network(self, entry).await {
            tracing::warn!(%error, container = entry.id, "cannot restore the network of a running container");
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

    /// Gives a container another name.
    pub(crate) async fn rename(&self, entry: &Entry, name: &str) -> Result<(), ContainerError> {
        let name = name.trim_start_matches('/');
        create::check_name(name)?;
        let turn = entry.turn("rename").await?;
        {
            // The lock is held so that no other container gets the name at the same time.
            let all = self.all.lock();
            create::check_is_free(&all, name)?;
            self.change_config(&turn, |config| name.clone_into(&mut config.name))?;
        }
        // Other containers of this host find it by its new name, and no longer by the old one. In networks of the cluster, this begins
        // with its next start.
        if self.cluster_addresses(&entry.id).is_empty()
            && let Err(error) = self.change_network(&turn).await
        {
            tracing::warn!(%error, container = entry.id, "other containers find a renamed container by its old name");
        }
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

    /// Stops all containers side by side, because the host shuts down. Their records stay as they are, so that they start again with the
    /// host if their restart policy says so.
    pub(crate) async fn stop_all(&self) {
        let mut stops = tokio::task::JoinSet::new();
        for entry in self.list() {
            if matches!(entry.record().phase, Phase::Running | Phase::Paused) {
                let (signal, grace) = launch::stop_options(self, &entry, StopOptions::default());
                let runtime = self.tasks.runtime.clone();
                stops.spawn(async move {
                    let grace = grace.min(crate::tasks::GRACE_MAX);
                    if let Err(error) = runtime.interrupt(&entry.id, signal, grace).await {
                        tracing::warn!(%error, container = entry.id, "cannot stop a container before the host shuts down");
                    }
                });
            }
        }
        stops.join_all().await;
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
