//! The agent of a node: creates all parts of the agent, runs them, and removes all containers and networks when the
//! node leaves its cluster.

use std::fs::DirBuilder;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use image::{ImageStore, Registries, RegistrySettings};
use model::assignment::AssignmentSet;
use model::object::{LAST_ROUND_LIMIT, NodeDescription, NodeRole};
use model::spec;
use net::{Dataplane, DataplaneConfig, Encryption, Steering};
use parking_lot::Mutex;
use proto::channel::HOST_REQUEST_MAX;
use proto::host::host_server::HostServer;
use proto::identity::Keychain;
use runtime::{Runtime, RuntimeConfig};
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tonic::service::Routes;

use crate::build_containers;
use crate::container_labels::is_host_container;
use crate::containers::{HostContainers, HostNetworks};
use crate::events::EventLog;
use crate::floating::{FloatingAddress, FloatingFolders};
use crate::host_api::{ControlService, HostService};
use crate::host_reboot::HostReboot;
use crate::images::Images;
use crate::ingress::{Ingress, IngressAddresses};
use crate::kept_logs::{KeptLogs, LogSettings};
use crate::leases::Leases;
use crate::log_delivery::LogDelivery;
use crate::manager_contact::ManagerContact;
use crate::manager_session::CurrentSession;
use crate::memory_kills::MemoryKills;
use crate::network::HostNetwork;
use crate::node_facts::FactFinder;
use crate::peers::Peers;
use crate::secret_drivers::{SecretDrivers, SecretSettings};
use crate::session::{self, AnnouncedLeader, SessionContext, UsageMeter};
use crate::tasks::{
    AssignmentCache, Attachments, GRACE_MAX, HealthReports, HostSettings, Resolvers, StartLimits,
    StatusQueue, TaskContext, UnsentCopies, stop_containers,
};
use crate::volume_keeper::VolumeKeeper;
use crate::volumes::{VolumeDrivers, Volumes};

/// Folder in the data folder in which programs for Docker find the containers.
const DOCKER_ROOT: &str = "docker";
/// When the node leaves its cluster, tasks get this time to finish their current step. Then the agent removes all
/// containers.
const STEP_LIMIT: Duration = Duration::from_secs(10);
/// The daemon of a member may call [`Agent::run_alone`] for a moment. After this time, the host is surely in no cluster.
const ALONE_AFTER: Duration = Duration::from_secs(1);

/// Settings for all containers of this host: the table `[containers]` of the settings file.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ContainerSettings {
    /// Whether programs get no additional privileges through set-user-ID bits and file capabilities, even if the
    /// service allows them.
    pub no_new_privileges: bool,
}

/// Settings that the daemon passes to its agent.
#[derive(Clone)]
pub struct AgentConfig {
    /// Folder for all files of the agent.
    pub data_dir: PathBuf,
    /// The certificate and key of this node, and the addresses of the managers.
    pub keychain: Keychain,
    /// Raft ID of this node if it is a manager. Zero while it has no Raft log.
    pub raft_id: watch::Receiver<u64>,
    /// Name of this host.
    pub hostname: String,
    /// Name of the container network on this machine. Test hosts on one machine have different names.
    pub dataplane: String,
    /// Path of the rswarm binary. The agent also starts it as the shim, the process that supervises a container.
    pub exe: PathBuf,
    /// Generic resources of this host, such as GPUs.
    pub generic: spec::GenericResources,
    /// Version of this rswarm build.
    pub version: String,
    /// How this host encrypts the packets of encrypted networks.
    pub encryption: Encryption,
    /// Which CPUs process the packets of container networks.
    pub steering: Steering,
    /// Addresses of metadata services that containers may reach.
    pub allowed_metadata: Vec<IpAddr>,
    /// Connects to other nodes, to fetch images from them. `None` if this agent cannot reach other nodes: then only
    /// images of this host can run.
    pub peers: Option<Arc<dyn Peers>>,
    /// Settings for connections to image registries.
    pub registries: RegistrySettings,
    /// Settings for all containers of this host.
    pub containers: ContainerSettings,
    /// Bounds for the logs of ended tasks.
    pub logs: LogSettings,
    /// Settings for secrets with drivers.
    pub secrets: SecretSettings,
    /// Where this node serves routes.
    pub ingress: IngressAddresses,
    /// The folder with the drivers of the floating address.
    pub floating_driver_dir: PathBuf,
    /// The command for `/bin/sh` that reboots this host; absent: the host takes part in no round of reboots.
    pub reboot_command: Option<String>,
}

/// Why an agent cannot start, get tasks, or remove its network.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// This host cannot run containers.
    #[error(transparent)]
    Runtime(#[from] runtime::OpenError),
    /// This host cannot store images.
    #[error(transparent)]
    Images(#[from] image::StoreError),
    /// This host cannot create or remove the network of its containers.
    #[error(transparent)]
    Net(#[from] net::NetError),
    /// The running containers belong to a daemon whose mounts this process does not see.
    #[error(
        "cannot take over the running containers, because their network is mounted in another mount namespace: start the daemon \
         in that of the last one, or reboot the host. Options of systemd such as PrivateTmp give each start a new namespace"
    )]
    OtherMountNamespace,
    /// The agent cannot prepare the start of its ingress proxy.
    #[error("cannot prepare the ingress proxy")]
    Ingress(#[source] std::io::Error),
    /// The node is a member of a cluster, but has no session.
    #[error("this node is registered with no manager")]
    NotRegistered,
    /// A folder of the agent cannot be created or read.
    #[error("cannot create or read the folder {path}: {error}")]
    Folder {
        /// Path of the folder.
        path: String,
        /// What the system answered.
        error: std::io::Error,
    },
}

/// Creates a folder that only root may read, because its files may have secrets of containers.
fn private(path: PathBuf) -> Result<PathBuf, AgentError> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(&path);
    created.map_err(|error| AgentError::Folder {
        path: path.display().to_string(),
        error,
    })?;
    Ok(path)
}

/// The agent of a node. Cloning this value creates another handle of the same agent.
#[derive(Clone)]
pub struct Agent {
    parts: Arc<Parts>,
}

struct Parts {
    runtime: Runtime,
    images: Arc<Images>,
    network: Arc<HostNetwork>,
    tasks: Arc<TaskContext>,
    containers: Arc<HostContainers>,
    /// The socket and the port share this service, so that its limits count once.
    host_api: HostService,
    session: SessionContext,
}

impl Agent {
    /// Opens the folders of the agent, and takes over running containers of an earlier agent.
    ///
    /// # Errors
    /// [`AgentError`] if the runtime, the image store or the container network cannot be opened.
    pub async fn open(config: AgentConfig) -> Result<Self, AgentError> {
        let data = |name: &str| config.data_dir.join(name);
        let keychain = config.keychain.clone();
        let runtime = Runtime::open(RuntimeConfig {
            root: data("containers"),
            exe: config.exe.clone(),
            cgroup_parent: format!("rswarm/{}", config.dataplane),
            docker_root: Some(private(data(DOCKER_ROOT))?),
        })?;
        crate::blocking::in_place(runtime::renew_apparmor);
        build_containers::remove_interrupted(&runtime).await;
        let store = ImageStore::open(&data("images"))?;
        let resolvers = Resolvers::of_host();
        if crate::may_have_docker()
            && let Err(error) = net::DockerUserRules::create_chain()
        {
            tracing::warn!(%error, "cannot create the chain DOCKER-USER: run `iptables -N DOCKER-USER` before you add rules to it");
        }
        let dataplane = DataplaneConfig {
            name: config.dataplane.clone(),
            state_dir: data("net"),
            upstream: resolvers.servers.clone(),
            encryption: config.encryption,
            steering: config.steering,
            blocked: model::policy::blocked_addresses(&config.allowed_metadata),
        };
        let runs =
            |info: &runtime::ContainerInfo| matches!(info.state, runtime::ContainerState::Running { .. });
        if Dataplane::is_mounted_elsewhere(&dataplane) && runtime.list().iter().any(runs) {
            return Err(AgentError::OtherMountNamespace);
        }
        let plane = Dataplane::open_for_daemon(dataplane).await?;
        let network = Arc::new(HostNetwork::new(plane, keychain.clone()).await);
        let folders = FloatingFolders {
            claims: private(data("floating"))?,
            proxies: data("ingress"),
            drivers: config.floating_driver_dir.clone(),
        };
        let ingress = Ingress::open(
            private(data("ingress"))?,
            config.ingress.clone(),
            FloatingAddress::new(folders, runtime.clone()),
            runtime.clone(),
            network.clone(),
            keychain.clone(),
        );
        let ingress = ingress.await.map_err(AgentError::Ingress)?;
        let images = Arc::new(Images::new(
            store,
            Registries::new(config.registries.clone()),
            config.peers.clone(),
            Arc::new(CurrentSession::new(keychain.clone())),
            runtime.clone(),
            keychain.clone(),
        ));
        let volumes = Arc::new(Volumes::new(data("volumes")).with_drivers(VolumeDrivers::of_host()));
        volumes.remove_empty_places();
        volumes.report_damage();
        volumes.note_mounts_at_upgrade(data("assigned").exists());
        let volume_disk = crate::hardware::disk(&data("volumes"));
        let contact = Arc::new(ManagerContact::open(data("contact")));
        let leases = Leases::open(runtime.clone(), contact.clone());
        let statuses = Arc::new(StatusQueue::default());
        let events = EventLog::open(data("events"));
        let tasks = TaskContext {
            runtime: runtime.clone(),
            images: images.clone(),
            network: network.tasks.clone(),
            ingress,
            volumes: volumes.clone(),
            contact: contact.clone(),
            leases: leases.clone(),
            statuses: statuses.clone(),
            secret_drivers: SecretDrivers::new(&config.secrets),
            writers: Arc::default(),
            health: HealthReports::default(),
            attachments: Attachments::default(),
            events: events.clone(),
            memory_kills: MemoryKills::open(data("memory-kills"), runtime.clone(), events.clone()),
            logs: LogDelivery::new(
                runtime.clone(),
                config.hostname.clone(),
                private(data("log-positions"))?,
            ),
            kept_logs: KeptLogs::new(private(data("kept-logs"))?, config.logs),
            cache: AssignmentCache::new(data("assigned")),
            workers: TaskTracker::new(),
            unsent_copies: UnsentCopies::default(),
            start_limits: StartLimits::default(),
            host: HostSettings {
                keychain: keychain.clone(),
                hostname: config.hostname.clone(),
                scratch: private(data("scratch"))?,
                mount_points: runtime::make_mount_points(data("mount-points")).ok(),
                resolvers: Mutex::new(resolvers),
                no_new_privileges: config.containers.no_new_privileges,
            },
        };
        let tasks = Arc::new(tasks);
        let reboot = HostReboot::new(config.reboot_command, runtime::boot_id(), data("reboot"));
        let session = SessionContext {
            announced: AnnouncedLeader::new(keychain.clone()),
            keychain,
            raft_id: config.raft_id,
            settings: NodeDescription {
                hostname: config.hostname,
                platform: platform(),
                engine_version: config.version,
                volume_disk,
                level: proto::release::level(),
                generic: config.generic,
                cannot_map_users: crate::blocking::in_place(|| cannot_map_users(&runtime, &config.data_dir)),
                can_reboot: reboot.is_possible(),
                boot_id: runtime::boot_id(),
                ingress_addresses: config.ingress.described(),
                ..NodeDescription::default()
            },
            contact,
            leases,
            is_stopping: watch::Sender::new(false),
            statuses,
            images: images.clone(),
            network: network.clone(),
            ingress: tasks.ingress.clone(),
            usage: UsageMeter::new(runtime.clone()),
            volumes: volumes.clone().watch(),
            volume_store: volumes.clone(),
            facts: FactFinder::new(config.data_dir.clone()),
            keeper: VolumeKeeper::new(tasks.clone(), config.peers),
            reboot,
            role: watch::Sender::new(None),
            problem: watch::Sender::new(None),
        };
        let containers = HostContainers::open(
            tasks.clone(),
            private(data("host-containers"))?,
            HostNetworks::open(data("host-networks"), network.tasks.clone()),
            events,
        )
        .await
        .map_err(|error| AgentError::Folder {
            path: data("host-containers").display().to_string(),
            error,
        })?;
        let host_api = HostService::new(
            runtime.clone(),
            images.clone(),
            volumes.clone(),
            containers.clone(),
            tasks.ingress.clone(),
            tasks.kept_logs.clone(),
        );
        Ok(Self {
            parts: Arc::new(Parts {
                runtime,
                images,
                network,
                tasks,
                containers,
                host_api,
                session,
            }),
        })
    }

    /// Lets prunes reach the networks of the cluster. Only the first call has an effect.
    pub fn set_control(&self, control: ControlService) {
        self.parts.host_api.control.get_or_init(|| control);
    }

    /// Adds the gRPC service for the operators of this host to others.
    pub fn add_socket_services(&self, to: Routes) -> Routes {
        let service = self.parts.host_api.clone();
        to.add_service(HostServer::new(service).max_decoding_message_size(HOST_REQUEST_MAX))
    }

    /// Adds the gRPC services for other nodes to others. The nodes fetch images and volumes, and forward the calls of operators.
    pub fn add_port_services(&self, to: Routes) -> Routes {
        self.add_socket_services(to)
            .add_service(self.parts.images.service())
            .add_service(self.parts.session.keeper.service())
            .add_service(self.parts.session.announced.service())
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        &self.parts.runtime
    }

    pub(crate) fn network(&self) -> &HostNetwork {
        &self.parts.network
    }

    pub(crate) fn ingress(&self) -> &Ingress {
        &self.parts.tasks.ingress
    }

    /// Whether this host gets tasks: on a member of a cluster, the agent needs a session with a manager.
    ///
    /// # Errors
    /// [`AgentError::NotRegistered`].
    pub fn check_ready(&self) -> Result<(), AgentError> {
        let Parts { images, session, .. } = &*self.parts;
        let is_member = session.keychain.node().is_some();
        if is_member && images.manager.subscribe().borrow().is_none() {
            return Err(AgentError::NotRegistered);
        }
        Ok(())
    }

    /// Adds events of the cluster to those of this host, and sets their times. All managers report the same ones.
    pub fn add_cluster_events(&self, events: Vec<proto::host::Event>) {
        self.parts.containers.events.add_all(events);
    }

    /// The role that the managers give to this node. `None` until a manager has sent it.
    pub fn role(&self) -> watch::Receiver<Option<NodeRole>> {
        self.parts.session.role.subscribe()
    }

    /// Why this node has had no session with a manager for some time, and what to do: PERMISSION_DENIED if a manager refuses the node,
    /// otherwise UNAVAILABLE.
    pub fn session_problem(&self) -> watch::Receiver<Option<tonic::Status>> {
        self.parts.session.problem.subscribe()
    }

    /// Runs the agent until `stop` is set. The containers continue to run afterwards.
    ///
    /// The agent registers only when `unlocked` has returned. Until then it looks after its tasks as it does without a manager.
    pub async fn run(&self, unlocked: impl Future<Output = ()>, stop: watch::Receiver<bool>) {
        let Parts {
            images,
            network,
            tasks,
            containers,
            session,
            ..
        } = &*self.parts;
        // Forget the role in an earlier cluster, so that even the same role counts as a change.
        session.role.send_replace(None);
        let mut is_stopping = session.is_stopping.subscribe();
        let mut ended = stop.clone();
        let sessions = async {
            tokio::select! {
                () = session::run(session, tasks.clone(), unlocked, stop) => return,
                _ = is_stopping.wait_for(|is_stopping| *is_stopping) => {}
            }
            let _ = ended.wait_for(|ended| *ended).await;
        };
        let host = self.parts.host_api.clone();
        let delete = move |name: &str, at: model::Timestamp| host.delete_removed_volume(name, at);
        let known = containers.clone();
        tokio::select! {
            () = sessions => {}
            () = tasks.memory_kills.watch(move |id| known.report_memory_kills(id)) => {}
            () = tasks.leases.run() => {}
            () = images.run() => {}
            () = session.keeper.run() => {}
            () = session.facts.run(tasks, &session.keeper) => {}
            () = tasks.free_ended_files() => {}
            () = session.keeper.delete_removed(delete, session.volumes.clone()) => {}
            () = network.run() => {}
            () = tasks.ingress.run() => {}
            () = tasks.ingress.floating().run() => {}
            () = tasks.unsent_copies.run(&tasks.images.manager) => {}
            () = tasks.follow_project_files() => {}
            () = tasks.cache.run() => {}
            () = tasks.kept_logs.run() => {}
            () = tasks.follow_resolvers() => {}
            () = containers.clone().follow_attachments() => {}
        }
        session.problem.send_replace(None);
        tasks.cache.flush().await;
    }

    /// Ends the session and the workers of the tasks, and tells the leader that this daemon stops, which takes at most 4 seconds.
    /// Call this while the manager of this node still runs.
    pub async fn say_farewell(&self, host_shuts_down: bool) {
        session::say_farewell(&self.parts.session, host_shuts_down).await;
    }

    /// The longest time that [`Agent::stop_containers`] may take.
    pub const STOP_LIMIT: Duration = GRACE_MAX
        .saturating_add(STEP_LIMIT)
        .saturating_add(LAST_ROUND_LIMIT);

    /// Stops all containers of this host, because the host shuts down, and sends their last writes to the standbys. Call this after
    /// [`Agent::say_farewell`], while other nodes can still reach this node.
    ///
    /// If the managers wait for leases although all containers have ended, returns the time from which a copy has all writes.
    pub async fn stop_containers(&self) -> Option<model::Timestamp> {
        let Parts {
            tasks,
            containers,
            session,
            ..
        } = &*self.parts;
        let has_leases = !tasks.leases.is_empty();
        tasks.cache.flush().await;
        containers.suspend_restart_policies().await;
        let stops = stop_containers(tasks, containers.running());
        let whole_from = session.keeper.send_last_rounds(stops).await;
        let is_running =
            |info: &runtime::ContainerInfo| matches!(info.state, runtime::ContainerState::Running { .. });
        let have_ended = (tasks.runtime.try_list_with_holders()).is_ok_and(|all| !all.iter().any(is_running));
        (has_leases && have_ended).then_some(whole_from)
    }

    /// Ends the ingress proxy, because the host shuts down. Call this after [`Agent::run`] has returned.
    pub async fn stop_proxy(&self) {
        self.ingress().end().await;
    }

    /// Keeps the network of this host up to date while the host is in no cluster. Never returns.
    pub async fn run_alone(&self) {
        let Parts { network, tasks, .. } = &*self.parts;
        // The last daemon may have been killed while the node left its cluster.
        let end_proxy = async {
            tokio::time::sleep(ALONE_AFTER).await;
            tasks.ingress.end().await;
            std::future::pending().await
        };
        tokio::select! {
            () = end_proxy => {}
            () = network.tasks.keep_applied() => {}
            () = tasks.follow_resolvers() => {}
        }
    }

    /// Removes the containers and networks of the cluster, because the node left it. Containers without a service stay.
    ///
    /// # Errors
    /// The network could not be removed.
    pub async fn destroy(&self) -> Result<(), AgentError> {
        let Parts {
            runtime,
            network,
            tasks,
            containers,
            ..
        } = &*self.parts;
        tasks.ingress.end().await;
        tasks.cache.remove();
        // A container that starts during the removal of the others would be left.
        tasks.workers.close();
        if tokio::time::timeout(STEP_LIMIT, tasks.workers.wait())
            .await
            .is_err()
        {
            tracing::warn!(
                "removing all containers, although a task is still starting or stopping: its container may remain on this node"
            );
        }
        tasks.workers.reopen();
        for container in runtime.list_with_holders() {
            if is_host_container(&container.id) {
                continue;
            }
            if let Err(error) = runtime.remove(&container.id).await {
                tracing::warn!(
                    error = causes::chain(error),
                    container = container.id,
                    "cannot remove a container while the node leaves its cluster"
                );
            }
            tasks.logs.forget_if_removed(&container.id);
        }
        tasks.remove_scratch_except(|_| false).await;
        if let Err(error) = crate::blocking::in_place(|| tasks.kept_logs.prune(u64::MAX)) {
            tracing::warn!(%error, "cannot delete the logs of ended tasks while the node leaves its cluster");
        }
        if containers.list().is_empty() {
            network.tasks.destroy().await?;
            runtime.close();
        } else {
            network.tasks.assign(AssignmentSet::default(), &[]).await?;
        }
        Ok(())
    }
}

/// Whether this host can run no task with a user namespace. The answer holds until the daemon ends, so a full disk must not count.
fn cannot_map_users(runtime: &Runtime, data_dir: &Path) -> bool {
    let Err(why) = runtime.check_own_users() else {
        return false;
    };
    tracing::info!("user namespaces do not work on this host: {why}");
    tempfile::tempfile_in(data_dir)
        .and_then(|mut file| std::io::Write::write_all(&mut file, &vec![1_u8; TRIAL_BYTES]))
        .is_ok()
}

/// More room than the trial of a user namespace needs.
const TRIAL_BYTES: usize = 256 << 10;

/// Operating system and architecture of this host, as Docker names them.
fn platform() -> spec::Platform {
    let arch = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    spec::Platform {
        os: "linux".into(),
        arch: arch.into(),
    }
}
