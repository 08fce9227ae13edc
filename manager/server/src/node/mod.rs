//! Membership of this node in a cluster: the node creates, joins or leaves a cluster, and runs a manager while it has
//! that role.

// Creating, joining, leaving and restoring a cluster.
mod events;
pub(crate) mod init;
pub(crate) mod join;
mod leave;
mod restore;
mod superseded;

// Encryption of a manager's keys while autolock is on.
mod lock;

pub(crate) mod address;
mod log_folder;
mod step_loop;

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwapOption;
use futures::FutureExt;
use manager_core::{State, upgrade};
use model::object::NodeRole;
use model::{Level, NodeId};
use parking_lot::Mutex;
use proto::identity::{Credentials, IdentityError, Keychain};
use tokio::sync::{broadcast, watch};
use tokio::task::JoinSet;

use crate::ca::{self, CaError};
use crate::dispatcher::{Dispatcher, after_conversion};
use crate::leader::problem_loop::ProblemWatch;
use crate::leader::write_queue::{WriteError, WriteQueue};
use crate::leader::{
    certificates, control_loop, conversion_loop, deploy_loop, host_paths, member_changes, notify_loop,
    sweep_loop, traffic_loop, volume_loop,
};
use crate::membership::{Membership, NEEDS_UNLOCKING, NOT_IN_CLUSTER};
use crate::raft::{
    BackupError, KeyError, KeyRing, KeyRingState, LockedRing, Log, LogOpenError, NodeConnections, Route,
    UnlockKey,
};
use crate::random::new_raft_id;

use address::bind_stored;
use join::JoinError;
pub use leave::VolumeList;

/// Settings of this node that the daemon passes to the manager.
#[derive(Debug, Clone)]
pub struct ManagerConfig {
    /// Data folder of the daemon. The manager stores its files in the folders `raft/` and `identity/` there.
    pub data_dir: PathBuf,
    /// Host name of this node.
    pub hostname: String,
}

/// Reason why this node could not create, join, leave or change a cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The node is already in a cluster.
    #[error(
        "this node is already part of a cluster, and is unchanged: only if it must not stay there, first run rswarm swarm leave"
    )]
    Active,
    /// The node is in no cluster.
    #[error("{NOT_IN_CLUSTER}")]
    Inactive,
    /// This node is the last manager. If it leaves, the cluster is removed, so the operator must confirm with
    /// `--force`.
    #[error(
        "this node is the only manager: leaving removes the cluster with all services, secrets and configs; \
         to remove the cluster, repeat the command with --force"
    )]
    LastManager,
    /// This node is one of several managers. It leaves only if the operator confirms with `--force`.
    #[error(
        "this node is one of {0} managers: demote it first with rswarm node demote, or repeat with --force, which demotes it \
         if possible"
    )]
    Manager(usize),
    /// The cluster needs data of this node. The text names it, and the ways out.
    #[error("this node stays in the cluster, because {0}")]
    HasData(String),
    /// This node has no Raft log, so it has no copy of the cluster state.
    #[error(
        "this node is not a manager, so it has no copy of the cluster state: run this command on a manager"
    )]
    NoManager,
    /// The cluster state in the Raft log is not readable or not complete.
    #[error("the cluster's state cannot be read from this manager's Raft log: {0}")]
    State(String),
    /// The cluster uses a format level that this build does not support.
    #[error("{0}")]
    TooOld(String),
    /// The backup is not usable.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// An address is not valid, or this node cannot listen there.
    #[error("{0}")]
    Address(String),
    /// The request was refused, or it could not be written to the Raft log.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The Raft log could not be opened.
    #[error(transparent)]
    Open(#[from] LogOpenError),
    /// The certificate authority of the cluster could not create a key or sign a certificate.
    #[error(transparent)]
    Ca(#[from] CaError),
    /// The node could not read or write the files of its identity.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The node could not join a cluster.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The node could not read or write the keys that encrypt its Raft log.
    #[error(transparent)]
    Keys(#[from] KeyError),
    /// The keys of this manager are encrypted, and an operator must unlock the manager first.
    #[error("{NEEDS_UNLOCKING}")]
    Locked,
    /// An operator tried to unlock a node that is not locked.
    #[error("this node is not locked, so it needs no unlock key")]
    NotLocked,
    /// The unlock key does not belong to this manager.
    #[error(
        "this is not the unlock key of this manager: nothing was changed. If the key was replaced while this \
         manager was down, use a former key: `rswarm swarm unlock-key` on another manager lists the last five. If none of \
         them is right, remove this manager there with `rswarm node rm --force`, and let it join again"
    )]
    WrongKey,
    /// The folder of the Raft log cannot be removed or replaced.
    #[error("cannot remove or replace the folder of the Raft log, {path}")]
    Wipe {
        /// Path of the folder.
        path: PathBuf,
        /// Error that the operating system returned.
        #[source]
        source: std::io::Error,
    },
}

/// Membership of this node in a cluster. All clones refer to the same node.
#[derive(Clone)]
pub struct Manager {
    pub(crate) shared: Arc<ManagerInner>,
}

pub(crate) struct ManagerInner {
    pub(crate) config: ManagerConfig,
    pub(crate) keychain: Keychain,
    pub(crate) connections: NodeConnections,
    cluster: ArcSwapOption<ManagedCluster>,
    /// Locked while the node creates, joins or leaves a cluster, so that only one such change runs at a time.
    change: tokio::sync::Mutex<()>,
    membership: watch::Sender<Membership>,
    /// Raft ID of this manager, or 0 if this node has no Raft log.
    raft_id: watch::Sender<u64>,
    /// Listener for connections from other nodes, until the daemon takes it with [`Manager::take_listener`].
    listener: Mutex<Option<TcpListener>>,
    /// Encrypted keys of this manager while it waits for the unlock key.
    locked: Mutex<Option<LockedKeys>>,
    /// Becomes true when the daemon must exit, because this manager cannot continue.
    stopped: watch::Sender<bool>,
    /// Whether the agent of this node is starting, and cannot send heartbeats yet.
    agent_is_starting: watch::Sender<bool>,
    /// Whether this node has an agent, which registers with the leader.
    has_agent: AtomicBool,
    /// Why the agent of this node has no session with a manager.
    pub(crate) session_problem: Mutex<Option<watch::Receiver<Option<tonic::Status>>>>,
    /// Why the daemon cannot open the port for users.
    pub(crate) user_port_problem: Mutex<Option<String>>,
    /// The tokens whose use the leader has not been told yet.
    pub(crate) used_tokens: Mutex<BTreeSet<model::AccessId>>,
    /// The names of stacks for which a webhook has come. A reader that misses some takes them for its own.
    pub(crate) pushes: broadcast::Sender<String>,
    pub(crate) registry_check: std::sync::OnceLock<RegistryCheck>,
    /// The fields of `info` that come from the settings file.
    pub(crate) settings_info: std::sync::OnceLock<proto::control::Info>,
    volume_list: std::sync::OnceLock<VolumeList>,
    route_list: std::sync::OnceLock<fn() -> std::collections::BTreeSet<ipnet::IpNet>>,
}

/// Asks the registry of an image whether it gives the image to a login.
pub type RegistryCheck = Box<
    dyn Fn(
            String,
            Option<proto::host::RegistryAuth>,
        ) -> futures::future::BoxFuture<'static, Result<(), tonic::Status>>
        + Send
        + Sync,
>;

/// Keys that a locked manager must decrypt before it can start.
struct LockedKeys {
    /// Content of the file with the node's private key.
    key_file: String,
    credentials: Credentials,
    /// Encrypted keys of the Raft log. None if only the node's private key is encrypted, because the manager stopped
    /// while it encrypted its keys.
    ring: Option<LockedRing>,
}

/// Parts that run on this node only while it is a manager.
pub(crate) struct ManagedCluster {
    pub(crate) log: Arc<Log>,
    pub(crate) writer: Arc<WriteQueue>,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) problems: Arc<ProblemWatch>,
    pub(crate) logins: crate::oidc::LoginMemory,
    tasks: Mutex<JoinSet<()>>,
}

impl Manager {
    /// Starts this node with the files in its data folder. If the node is the only manager, it is already the leader
    /// when this function returns.
    ///
    /// # Errors
    /// [`ClusterError`] when the Raft log is damaged, unreadable or in use by another process, or when the port is in
    /// use.
    pub async fn open(config: ManagerConfig) -> Result<Self, ClusterError> {
        Self::open_via(config, Route::default()).await
    }

    /// The same as [`Manager::open`], but connects to other nodes through `route`.
    ///
    /// # Errors
    /// See [`Manager::open`].
    pub async fn open_via(config: ManagerConfig, route: Route) -> Result<Self, ClusterError> {
        let keychain = Keychain::new(&config.data_dir.join("identity"));
        let manager = Self {
            shared: Arc::new(ManagerInner {
                connections: NodeConnections::new(keychain.clone(), route),
                keychain,
                config,
                cluster: ArcSwapOption::empty(),
                registry_check: std::sync::OnceLock::new(),
                settings_info: std::sync::OnceLock::new(),
                volume_list: std::sync::OnceLock::new(),
                route_list: std::sync::OnceLock::new(),
                pushes: broadcast::Sender::new(256),
                change: tokio::sync::Mutex::new(()),
                membership: watch::Sender::default(),
                raft_id: watch::Sender::new(0),
                listener: Mutex::new(None),
                locked: Mutex::new(None),
                stopped: watch::Sender::new(false),
                agent_is_starting: watch::Sender::new(false),
                has_agent: AtomicBool::new(false),
                session_problem: Mutex::default(),
                user_port_problem: Mutex::default(),
                used_tokens: Mutex::default(),
            }),
        };
        let dir = manager.dir();
        let Some((key_file, credentials)) = manager.keychain().stored()? else {
            // A node without an identity is in no cluster. Its files come from an attempt that was interrupted.
            log_folder::remove(&dir)?;
            return Ok(manager);
        };
        log_folder::finish_replacement(&dir)?;
        // The level is checked before any other file of the log is read.
        let level = Log::level(&dir).map_err(LogOpenError::from)?;
        manager.check_level(level)?;
        let ring = if Log::exists(&dir) {
            Some(KeyRing::open(&dir)?)
        } else {
            None
        };
        match ring {
            Some(KeyRingState::Locked(ring)) => manager.wait_for_unlock_key(LockedKeys {
                key_file,
                credentials,
                ring: Some(ring),
            }),
            _ if lock::is_sealed(&key_file) => manager.wait_for_unlock_key(LockedKeys {
                key_file,
                credentials,
                ring: None,
            }),
            Some(KeyRingState::Ready(ring)) => {
                manager
                    .take_part(
                        Credentials {
                            key: key_file,
                            ..credentials
                        },
                        Some(ring),
                    )
                    .await?
            }
            None => {
                manager
                    .take_part(
                        Credentials {
                            key: key_file,
                            ..credentials
                        },
                        None,
                    )
                    .await?
            }
        }
        Ok(manager)
    }

    /// Tells this manager whether the agent of this node is starting, which can take long. Meanwhile this manager declares no node down: it
    /// would replace the running containers of its own node.
    pub fn set_agent_starting(&self, is_starting: bool) {
        self.shared.has_agent.store(true, Ordering::Relaxed);
        self.shared.agent_is_starting.send_replace(is_starting);
    }

    /// Lets `rswarm info` show why the agent of this node has no session: PERMISSION_DENIED as an error, any other code as a warning.
    pub fn show_session_problem(&self, problem: watch::Receiver<Option<tonic::Status>>) {
        *self.shared.session_problem.lock() = Some(problem);
    }

    fn wait_for_unlock_key(&self, locked: LockedKeys) {
        tracing::warn!("{NEEDS_UNLOCKING}");
        *self.shared.locked.lock() = Some(locked);
        self.shared.membership.send_replace(Membership::Locked);
    }

    /// Starts this node in the cluster that issued `credentials`: as a manager if `ring` contains the keys of a Raft
    /// log, otherwise as a worker.
    async fn take_part(&self, credentials: Credentials, ring: Option<KeyRing>) -> Result<(), ClusterError> {
        let dir = self.dir();
        self.keychain().use_credentials(credentials)?;
        let place = self.keychain().addresses();
        self.set_listener(bind_stored(&place.listen)?);
        if let Some(ring) = ring.filter(|_| !self.is_duplicate()) {
            match Log::open(&dir, self.shared.connections.clone(), ring).await {
                Ok(log) => {
                    if let Err(error) = self.check_level_of(&log.read()) {
                        log.close().await;
                        self.stop_daemon();
                        return Err(error);
                    }
                    self.renew_expired_certificate(&log)?;
                    self.run(Arc::new(log));
                }
                Err(error) => log_folder::set_aside(&dir, &place, self.node_id(), error)?,
            }
        }
        if self.cluster().is_none() {
            self.shared.membership.send_replace(Membership::Worker);
        }
        Ok(())
    }

    /// Returns an error if `state` uses a format level that this build does not support.
    fn check_level_of(&self, state: &State) -> Result<(), ClusterError> {
        self.check_level(state.level())
    }

    fn check_level(&self, written: Level) -> Result<(), ClusterError> {
        let known = upgrade::check_join(written, &self.config().hostname, proto::release::level());
        known.map_err(|refusal| ClusterError::TooOld(refusal.to_string()))
    }

    /// Tells the daemon to exit, because this manager cannot continue.
    fn stop_daemon(&self) {
        self.shared.stopped.send_replace(true);
    }

    /// Signs a new certificate for this manager if the old certificate has expired. Otherwise, managers that were all
    /// off for a long time could not connect to each other. Every manager can sign, because it has the private key of
    /// the certificate authority.
    fn renew_expired_certificate(&self, log: &Log) -> Result<(), ClusterError> {
        let Some(identity) = self.keychain().identity() else {
            return Ok(());
        };
        let now = self.keychain().clock().now().0;
        let state = log.read();
        let (Some(cluster), Some(node)) = (state.cluster(), state.node(identity.subject.node)) else {
            return Ok(());
        };
        if now < identity.subject.not_after || node.spec.role != NodeRole::Manager {
            return Ok(());
        }
        let csr = proto::identity::request(&identity.credentials.key)?;
        let issued = ca::sign(
            &cluster.security,
            &csr,
            node.id,
            NodeRole::Manager,
            cluster.id,
            now,
        )?;
        self.keychain()
            .renew(&issued.certificates, &ca::authorities(&cluster.security))?;
        tracing::warn!(
            "the certificate of this manager had expired, and the manager signed a new one for itself"
        );
        Ok(())
    }

    /// Unlocks this manager with its unlock key. After an error, the manager stays locked, and the operator can try
    /// again.
    pub(crate) async fn unlock(&self, key: &UnlockKey) -> Result<(), ClusterError> {
        let _change = self.shared.change.lock().await;
        let Some(locked) = self.shared.locked.lock().take() else {
            return Err(ClusterError::NotLocked);
        };
        let unlocked = self.open_locked(&locked, key).await;
        if unlocked.is_err() {
            self.wait_for_unlock_key(locked);
        }
        unlocked
    }

    async fn open_locked(&self, locked: &LockedKeys, key: &UnlockKey) -> Result<(), ClusterError> {
        let opened =
            lock::open_credentials(&locked.credentials, &locked.key_file, key).and_then(|credentials| {
                let ring = locked.ring.as_ref().map(|r| r.unlock(key)).transpose();
                Ok((credentials, ring.map_err(|_| ClusterError::WrongKey)?))
            });
        match opened? {
            (credentials, None) if Log::exists(&self.dir()) => {
                // The manager stopped while it locked its keys, and the data keys are still open.
                let KeyRingState::Ready(ring) = KeyRing::open(&self.dir())? else {
                    return Err(ClusterError::Locked);
                };
                self.take_part(credentials, Some(ring)).await
            }
            (credentials, ring) => self.take_part(credentials, ring).await,
        }
    }

    /// Whether this manager waits for its unlock key.
    pub(crate) fn is_locked(&self) -> bool {
        self.shared.locked.lock().is_some()
    }

    /// Returns a watch channel with the membership of this node: in no cluster, worker, manager, or locked manager.
    pub fn membership(&self) -> watch::Receiver<Membership> {
        self.shared.membership.subscribe()
    }

    /// Returns a watch channel with the Raft ID of this manager. The value is 0 while the node has no Raft log.
    pub fn raft_id(&self) -> watch::Receiver<u64> {
        self.shared.raft_id.subscribe()
    }

    /// Private key, certificate and addresses of this node.
    pub fn keychain(&self) -> &Keychain {
        &self.shared.keychain
    }

    /// Returns the listener for connections from other nodes. The node opens a new listener each time it starts in a
    /// cluster, and only the first call after that returns it.
    pub fn take_listener(&self) -> Option<TcpListener> {
        self.shared.listener.lock().take()
    }

    fn set_listener(&self, listener: TcpListener) {
        *self.shared.listener.lock() = Some(listener);
    }

    /// Returns the ID of this node, or [`NodeId::NIL`] while the node is in no cluster.
    pub fn node_id(&self) -> NodeId {
        self.keychain().node().unwrap_or(NodeId::NIL)
    }

    /// Waits until the manager cannot continue. Then the daemon must exit; at its next start, it repairs the manager or
    /// reports why a repair is impossible.
    /// Returns the exit code for the daemon.
    pub async fn stopped(&self) -> u8 {
        // The sender lives as long as `self`, so this does not fail.
        let _ = self.shared.stopped.subscribe().wait_for(|stopped| *stopped).await;
        let has_failed = self.cluster().is_some_and(|cluster| cluster.log.has_failed());
        if has_failed { crate::raft::EXIT_IO_ERROR } else { 1 }
    }

    /// Whether [`Manager::stopped`] would return at once.
    pub(crate) fn has_stopped(&self) -> bool {
        *self.shared.stopped.borrow()
    }

    /// If this node is the leader, lets another manager lead, which takes at most two seconds. Call it right before
    /// [`Manager::close`], while other nodes can still reach this node.
    pub async fn hand_over(&self) {
        if let Some(cluster) = self.cluster() {
            cluster.log.hand_over().await;
        }
    }

    /// Stops the manager on this node after all its data is on the disk. The node stays in its cluster, and
    /// [`Manager::open`] starts the manager again.
    pub async fn close(&self) {
        let _change = self.shared.change.lock().await;
        if let Some(cluster) = self.shared.cluster.swap(None) {
            cluster.stop().await;
        }
        drop(self.take_listener());
    }

    /// Writes a snapshot of the cluster state now, and removes the entries of the Raft log that the snapshot contains.
    ///
    /// # Errors
    /// [`ClusterError::NoManager`] on a node without a log; [`ClusterError::Open`] if the snapshot cannot be written.
    pub async fn compact(&self) -> Result<(), ClusterError> {
        let cluster = self.cluster().ok_or(ClusterError::NoManager)?;
        Ok(cluster.log.compact().await?)
    }

    /// Changes this node to the role that the cluster assigns to it. A new manager creates an empty Raft log and gets
    /// the entries from the leader; a demoted manager deletes its log.
    ///
    /// # Errors
    /// [`ClusterError`] when the Raft log cannot be created or deleted. The leader sends the role again, so the caller
    /// tries again.
    pub async fn follow(&self, role: NodeRole) -> Result<(), ClusterError> {
        let _change = self.shared.change.lock().await;
        match (role, self.cluster()) {
            (NodeRole::Manager, None) if self.keychain().identity().is_some() && !self.is_duplicate() => {
                let dir = self.dir();
                log_folder::remove(&dir)?;
                let ring = KeyRing::create(&dir, None)?;
                let log =
                    Log::create_empty(&dir, new_raft_id(), self.shared.connections.clone(), ring).await?;
                tracing::info!(raft_id = log.raft_id(), "this node becomes a manager");
                self.run(Arc::new(log));
            }
            (NodeRole::Worker, Some(cluster)) => {
                tracing::info!("this node is no longer a manager");
                let is_superseded = cluster.log.is_superseded_by(self.keychain().addresses().epoch);
                self.stop_managing(&cluster).await;
                let dir = self.dir();
                match is_superseded {
                    true => log_folder::move_to(&dir, &log_folder::superseded(&dir))?,
                    false => log_folder::remove(&dir)?,
                }
                self.shared.membership.send_replace(Membership::Worker);
            }
            (NodeRole::Manager | NodeRole::Worker, _) => {}
        }
        if role == NodeRole::Worker {
            self.remove_lock()?;
        }
        Ok(())
    }

    /// Returns the parts that run only on a manager, or none if no manager runs on this node.
    pub(crate) fn cluster(&self) -> Option<Arc<ManagedCluster>> {
        self.shared.cluster.load_full()
    }

    /// As [`Manager::cluster`], for callers that read the state. That of a stopped manager may be days old, so it has none.
    pub(crate) fn working_cluster(&self) -> Option<Arc<ManagedCluster>> {
        self.cluster().filter(|_| !self.has_stopped())
    }

    /// Returns the cluster state if this node is a working manager and its Raft log already contains the cluster.
    pub(crate) fn known_state(&self) -> Option<Arc<State>> {
        let state = self.working_cluster()?.log.read();
        state.cluster().is_some().then_some(state)
    }

    pub(crate) fn config(&self) -> &ManagerConfig {
        &self.shared.config
    }

    /// Gives the manager the fields of `info` that come from the settings file. Only the first call counts.
    pub fn set_settings_info(&self, info: proto::control::Info) {
        self.shared.settings_info.get_or_init(|| info);
    }

    /// The folder of the Raft log.
    fn dir(&self) -> PathBuf {
        self.shared.config.data_dir.join("raft")
    }

    /// Starts the manager on this node with an open Raft log.
    fn run(&self, log: Arc<Log>) {
        let writer = Arc::new(WriteQueue::new(log.clone()));
        let mut tasks = JoinSet::new();
        let dispatcher = Dispatcher::new(log.clone(), self.shared.agent_is_starting.subscribe(), &mut tasks);
        let dispatcher = Arc::new(dispatcher);
        let problems = Arc::new(ProblemWatch::new(log.clone(), dispatcher.clone()));
        tasks.spawn(conversion_loop::run(writer.clone(), dispatcher.clone()));
        tasks.spawn(member_changes::run(writer.clone(), dispatcher.sessions.clone()));
        let (sessions, volumes) = (&dispatcher.sessions, &dispatcher.volumes);
        let governing = [
            problems.clone().run(writer.clone()).boxed(),
            crate::leader::reboot_loop::run(writer.clone(), problems.clone()).boxed(),
            control_loop::run(writer.clone(), sessions.clone(), dispatcher.assignments.clone()).boxed(),
            volume_loop::run(writer.clone(), sessions.clone(), volumes.clone()).boxed(),
            traffic_loop::run(writer.clone(), dispatcher.traffic.clone()).boxed(),
            certificates::run(writer.clone(), dispatcher.assignments.clone()).boxed(),
            deploy_loop::run(writer.clone()).boxed(),
            sweep_loop::run(writer.clone(), volumes.clone()).boxed(),
            step_loop::run(self.clone(), writer.clone()).boxed(),
            host_paths::run(writer.clone()).boxed(),
            notify_loop::run(writer.clone()).boxed(),
        ];
        for work in governing {
            tasks.spawn(after_conversion(log.clone(), work));
        }
        tasks.spawn(log.clone().expire_way_back());
        tasks.spawn(log.clone().watch_leaders());
        tasks.spawn(log.clone().keep_connections());
        tasks.spawn(log.clone().hand_over_when_full());
        tasks.spawn(log.clone().watch_calendar());
        tasks.spawn(crate::audit_copy::run(log.clone()));
        let audited = log.clone();
        let progress = move || (audited.read().index(), audited.now());
        tasks.spawn(log.audit().clone().run(progress));
        tasks.spawn(lock::follow_unlock_key(self.clone(), log.clone()));
        tasks.spawn(address::watch_node_count(self.keychain().clone(), log.clone()));
        tasks.spawn(self.clone().stop_if_duplicate());
        tasks.spawn(self.clone().step_down_if_superseded(log.clone()));
        let stopped = self.shared.stopped.clone();
        let mut role = log.role();
        tasks.spawn(async move {
            // An error means that the log was dropped, and then it has stopped as well.
            let _ = role.wait_for(|r| r.stopped).await;
            stopped.send_replace(true);
        });
        let raft_id = log.raft_id();
        let cluster = ManagedCluster {
            log,
            writer,
            dispatcher,
            problems,
            logins: crate::oidc::LoginMemory::default(),
            tasks: Mutex::new(tasks),
        };
        self.shared.cluster.store(Some(Arc::new(cluster)));
        self.shared.raft_id.send_replace(raft_id);
        self.shared.membership.send_replace(Membership::Manager);
    }

    async fn stop_managing(&self, cluster: &ManagedCluster) {
        cluster.log.hand_over().await;
        self.shared.cluster.store(None);
        self.shared.raft_id.send_replace(0);
        cluster.stop().await;
    }

    /// Stops the manager on this node when the node turns out to be a copy of another host. Its files stay.
    async fn stop_if_duplicate(self) {
        if self
            .keychain()
            .duplicate()
            .wait_for(Option::is_some)
            .await
            .is_err()
        {
            return;
        }
        // Stopping the manager ends its tasks, and this is one of them.
        tokio::spawn(async move {
            let _change = self.shared.change.lock().await;
            if let Some(cluster) = self.cluster().filter(|_| self.is_duplicate()) {
                self.stop_managing(&cluster).await;
                self.shared.membership.send_replace(Membership::Worker);
            }
        });
    }

    /// Whether this host is a copy of another host, which is the node.
    fn is_duplicate(&self) -> bool {
        self.keychain().duplicate().borrow().is_some()
    }
}

impl ManagedCluster {
    async fn stop(&self) {
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.shutdown().await;
        self.dispatcher.sessions.end_all();
        self.log.close().await;
    }
}
