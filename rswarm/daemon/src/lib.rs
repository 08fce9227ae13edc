//! `rswarm daemon`: runs the agent of this host and, on managers, the manager. Commands use its socket, other nodes its port.

#![forbid(unsafe_code)]

mod docker_api;
pub mod doctor;
mod ingress_options;
mod kept_sockets;
mod metrics;
mod panics;
mod settings;
mod stopped_manager;
mod tls_listener;
mod user_port;

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use agent_worker::{Agent, AgentConfig, ControlService, Encryption, SecretSettings, Steering, chain};
use manager_server::{ClusterEvent, ListenerKind, Manager, ManagerConfig, Membership};
use model::object::NodeRole;
use model::spec::GenericResources;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio_stream::wrappers::{ReceiverStream, UnixListenerStream};
use tower::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use settings::Settings;

pub use agent_worker::{run_address_keeper, run_backup_process, run_ingress_proxy, run_name_server};
pub use proto::release::set_commit;

/// Reason why the daemon did not start, or why it ended, in one line.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct DaemonError(String);

impl DaemonError {
    fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }
}

impl From<std::io::Error> for DaemonError {
    fn from(error: std::io::Error) -> Self {
        Self(error.to_string())
    }
}

/// Interval at which the daemon returns unused memory to the operating system.
const TRIM_EVERY: Duration = Duration::from_secs(30);

/// Pause before the next attempt when this node could not change its role.
const ROLE_RETRY: Duration = Duration::from_secs(2);

/// The options of the daemon.
#[derive(clap::Args)]
pub struct Args {
    /// Folder for the data of this node: images, volumes, containers and the state of the cluster
    #[arg(long, value_name = "PATH", default_value = "/var/lib/rswarm")]
    data_dir: PathBuf,
    /// Hostname of this node in the cluster [default: that of the host]
    #[arg(long, value_name = "HOSTNAME")]
    hostname: Option<String>,
    /// Name for the network interfaces and cgroups of this daemon, 1 to 8 characters of a-z and 0-9. Several daemons on one machine
    /// need different names
    #[arg(long, value_name = "NAME", default_value = "rswarm")]
    dataplane: String,
    /// WireGuard implementation for encrypted networks: auto (that of the kernel, or else that of this program) or userspace (that of
    /// this program)
    #[arg(
        long,
        value_name = "IMPLEMENTATION",
        value_enum,
        hide_possible_values = true,
        default_value = "auto",
        env = "RSWARM_WIREGUARD"
    )]
    wireguard: Wireguard,
    /// CPUs that process the packets of networks: spread (a CPU for each connection, for higher throughput) or sender (the CPU of the
    /// sending process, for faster new connections on some machines). Existing network interfaces keep their setting
    #[arg(
        long,
        value_name = "CPUS",
        value_enum,
        hide_possible_values = true,
        default_value = "spread",
        env = "RSWARM_PACKET_STEERING"
    )]
    packet_steering: PacketSteering,
    /// Let all containers of this node reach an address that is blocked because a cloud has its metadata service there, such as
    /// 100.100.100.200 (repeatable)
    #[arg(
        long,
        value_name = "IP",
        value_delimiter = ',',
        value_parser = model::policy::parse_metadata_address,
        env = "RSWARM_ALLOW_METADATA_ADDRESSES"
    )]
    allow_metadata_address: Vec<IpAddr>,
    /// Add a generic resource of this node that services can reserve (repeatable): a number, such as gpu=2, or one named unit, such as
    /// gpu=UUID. A name that is a device, such as gpu=/dev/nvidia0, is also given to the containers that reserve it
    #[arg(
        long,
        value_name = "KIND=VALUE",
        value_delimiter = ',',
        env = "RSWARM_NODE_GENERIC_RESOURCES"
    )]
    node_generic_resource: Vec<String>,
    /// Folder with the programs that secrets can name as their driver [default: `driver_dir` in the table `[secrets]` of the
    /// configuration file, or /etc/rswarm/secret-drivers]
    #[arg(long, value_name = "PATH", env = "RSWARM_SECRET_DRIVER_DIR")]
    secret_driver_dir: Option<PathBuf>,
    /// Folder with the programs that the floating address can have as its driver
    #[arg(
        long,
        value_name = "PATH",
        default_value = "/etc/rswarm/floating-drivers",
        env = "RSWARM_FLOATING_DRIVER_DIR"
    )]
    floating_driver_dir: PathBuf,
    /// Reboot this host with this shell command when it has its turn in `rswarm node reboot`, such as "systemctl reboot". The packages
    /// set it [default: none, so the node is refused]
    #[arg(long, value_name = "COMMAND", env = "RSWARM_REBOOT_COMMAND")]
    reboot_command: Option<String>,
    #[command(flatten)]
    ingress: ingress_options::IngressOptions,
    #[command(flatten)]
    docker: docker_api::Options,
    #[command(flatten)]
    metrics: metrics::MetricsOptions,
    /// Configuration file of this daemon [default: /etc/rswarm/rswarm.toml, if it exists]
    #[arg(long, value_name = "FILE", env = "RSWARM_CONFIG_FILE")]
    config_file: Option<PathBuf>,
    /// Log level (error, warn, info, debug, trace or off), also for single modules: info,manager_server=debug
    #[arg(
        long,
        value_name = "LEVEL",
        default_value = "info,openraft=error",
        env = "RSWARM_LOG"
    )]
    log: Targets,
}

/// WireGuard implementation that the operator chose for encrypted networks.
#[derive(Clone, Copy, clap::ValueEnum)]
enum Wireguard {
    Auto,
    Userspace,
}

/// CPUs that the operator chose for the packets of networks.
#[derive(Clone, Copy, clap::ValueEnum)]
enum PacketSteering {
    Spread,
    Sender,
}

fn problem(what: &str, path: &Path) -> impl FnOnce(std::io::Error) -> DaemonError {
    let what = format!("cannot {what} {}", path.display());
    move |e| DaemonError::new(format!("{what}: {e}"))
}

/// Maximum number of open files that the daemon sets for itself. Connections of clients count as files.
const FILES: u64 = 65_536;

/// Raises the limit of open files, because shells set it to 1,024.
fn open_files() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let now = getrlimit(Resource::Nofile);
    let wanted = now.maximum.map_or(FILES, |most| most.min(FILES));
    if now.current.is_some_and(|current| current < wanted) {
        let raised = Rlimit {
            current: Some(wanted),
            ..now
        };
        // An error is harmless: the daemon derives its own limits from the real one.
        let _ = setrlimit(Resource::Nofile, raised);
    }
}

/// Reports to systemd at intervals that the daemon works. Without these reports, systemd restarts the daemon. Never returns.
///
/// The daemon enables the watchdog itself. With `WatchdogSec` in the unit, systemd would kill older versions, which send no reports.
async fn watchdog() {
    const LIMIT: Duration = Duration::from_secs(60);
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return std::future::pending().await;
    }
    let limit = u32::try_from(LIMIT.as_micros()).unwrap_or(u32::MAX);
    let _ = sd_notify::notify(&[sd_notify::NotifyState::WatchdogUsec(limit)]);
    loop {
        tokio::time::sleep(LIMIT / 4).await;
        let _ = sd_notify::notify(&[sd_notify::NotifyState::Watchdog]);
    }
}

/// Whether the host shuts down. Then no later daemon adopts the containers.
async fn host_shuts_down() -> bool {
    // `packaging/rswarm.openrc` makes this file.
    if fs::metadata("/run/rswarm-shutdown").is_ok() {
        return true;
    }
    let asked = tokio::process::Command::new("systemctl")
        .arg("is-system-running")
        .output();
    // Without systemd there is no such program.
    asked
        .await
        .is_ok_and(|said| said.stdout.trim_ascii() == b"stopping")
}

/// Runs the daemon until a signal arrives. Containers continue without it, and the next daemon adopts them. Only when the host shuts
/// down, they are stopped.
pub fn run(args: Args, socket: PathBuf) -> Pin<Box<dyn Future<Output = Result<u8, DaemonError>>>> {
    // The box keeps the code in this crate: an `async fn` is compiled in each crate that awaits it.
    Box::pin(run_until_signal(args, socket))
}

async fn run_until_signal(args: Args, socket: PathBuf) -> Result<u8, DaemonError> {
    tracing_subscriber::fmt()
        .with_max_level(tracing::Level::TRACE)
        .with_writer(std::io::stderr)
        .with_ansi(false)
        // The logger would panic while it reports that it cannot write, for example on a full disk.
        .log_internal_errors(false)
        .finish()
        .with(args.log)
        .init();
    let _exit_on_panic = panics::ExitOnPanic::install();
    open_files();
    let ingress = args.ingress.addresses()?;
    let settings = match &args.config_file {
        Some(file) => Settings::read(file, true),
        None => Settings::read(Path::new("/etc/rswarm/rswarm.toml"), false),
    }?;
    // Users other than root read files of images and volumes, so the umask of the caller must not apply.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    let data = std::path::absolute(&args.data_dir)?;
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&data)
        .map_err(problem("create the data folder", &data))?;
    // A manager that runs no tasks still works there.
    if overlayfs::is_overlay(&data) {
        tracing::error!(
            "no container can start: {}: {}",
            overlayfs::NESTED,
            overlayfs::NESTED_ADVICE
        );
    }
    // Only root may enter this folder: images contain set-user-ID programs, and user IDs in volumes belong to other users here.
    fs::set_permissions(&data, fs::Permissions::from_mode(0o700))
        .map_err(problem("set the permissions of", &data))?;
    let _lock = lock(&data)?;
    // The usual folder for temporary files is memory on many hosts. An image or a repository may be larger than that.
    let temporary = data.join("tmp");
    files::make_empty_folder(&temporary, 0o700).map_err(problem("prepare the folder", &temporary))?;
    let _ = tempfile::env::override_temp_dir(&temporary);
    let hostname = args
        .hostname
        .unwrap_or_else(|| rustix::system::uname().nodename().to_string_lossy().into_owned());
    if let Some(folder) = socket.parent() {
        fs::create_dir_all(folder).map_err(problem("create the folder", folder))?;
    }
    let generic = GenericResources::parse(args.node_generic_resource.iter().map(String::as_str))
        .map_err(DaemonError::new)?;
    agent_worker::check_devices(&generic).map_err(|e| DaemonError::new(e.to_string()))?;
    // If nobody answers at an existing socket, a killed daemon left it. Otherwise another daemon runs.
    if tokio::net::UnixStream::connect(&socket).await.is_ok() {
        return Err(DaemonError::new(format!(
            "another daemon answers at {}: stop it, or choose another --socket",
            socket.display()
        )));
    }
    let _ = fs::remove_file(&socket);
    let listener = tokio::net::UnixListener::bind(&socket).map_err(problem("listen at", &socket))?;
    fs::set_permissions(&socket, fs::Permissions::from_mode(0o660))
        .map_err(problem("set the permissions of", &socket))?;
    // Tests set this variable to simulate an older or newer version.
    let manager = Manager::open(ManagerConfig {
        data_dir: data.clone(),
        hostname: hostname.clone(),
    })
    .await
    .map_err(|e| DaemonError::new(chain(&e)))?;
    manager.set_settings_info(settings.info());
    manager.set_registry_check(Box::new(agent_worker::registry_check(
        settings.registries.clone(),
    )));
    let folder = data.clone();
    manager.set_volume_list(Box::new(move || agent_worker::volumes_with_data(&folder)));
    manager
        .set_route_list(|| net::host_routes(model::object::NodeDescription::ROUTES_MAX).unwrap_or_default());
    manager.set_agent_starting(true);
    crash::point("daemon.before_agent");
    let agent = Agent::open(AgentConfig {
        data_dir: data.clone(),
        keychain: manager.keychain().clone(),
        raft_id: manager.raft_id(),
        hostname,
        dataplane: args.dataplane,
        exe: std::env::current_exe()?,
        generic,
        version: proto::release::version(),
        encryption: match args.wireguard {
            Wireguard::Auto => Encryption::Auto,
            Wireguard::Userspace => Encryption::Userspace,
        },
        allowed_metadata: args.allow_metadata_address.clone(),
        steering: match args.packet_steering {
            PacketSteering::Spread => Steering::Spread,
            PacketSteering::Sender => Steering::Sender,
        },
        peers: Some(Arc::new(manager.keychain().clone())),
        registries: settings.registries,
        containers: settings.containers,
        logs: settings.logs,
        ingress,
        floating_driver_dir: std::path::absolute(&args.floating_driver_dir)?,
        reboot_command: args.reboot_command,
        secrets: (args.secret_driver_dir)
            .map_or(settings.secrets, |driver_dir| SecretSettings { driver_dir }),
    })
    .await
    .map_err(|e| DaemonError::new(chain(&e)))?;
    manager.set_agent_starting(false);
    manager.show_session_problem(agent.session_problem());
    let (stop, stopping) = watch::channel(false);
    let services = agent.add_socket_services(manager.socket_services()).prepare();
    let gateway = manager.gateway(ListenerKind::Socket);
    agent.set_control(ControlService::new(gateway.layer(manager.socket_services())));
    let behind = |listener| engine_api::Services::new(manager.gateway(listener).layer(services.clone()));
    let (full, reading) = (behind(ListenerKind::Socket), behind(ListenerKind::ReadSocket));
    docker_api::serve(args.docker, &socket, &full, &reading, &stopping).await?;
    let checkouts = data.join("checkouts");
    let polls = tokio::spawn(follow::run(manager.follower(), full.clone(), checkouts));
    let logins = tokio::spawn(follow::renew_logins(
        manager.follower(),
        settings.credential_helpers,
    ));
    let webhooks = follow::webhooks(manager.follower(), full.clone());
    let users = tokio::spawn(user_port::run(
        manager.clone(),
        behind(ListenerKind::Api),
        webhooks,
    ));
    if args.metrics.is_asked() || docker_api::is_default(&socket) {
        metrics::serve(args.metrics, manager.clone(), agent.clone(), stopping.clone()).await?;
    }
    let mut served = stopping.clone();
    let server = tokio::spawn(
        proto::listener::socket_server()
            .layer(gateway)
            .add_routes(services)
            .serve_with_incoming_shutdown(UnixListenerStream::new(listener), async move {
                let _ = served.wait_for(|s| *s).await;
            }),
    );
    let roles = tokio::spawn(follow_role(manager.clone(), agent.role()));
    tokio::spawn(report_events(manager.clone(), agent.clone()));
    let last_agent = agent.clone();
    let agents = tokio::spawn(follow(manager.clone(), agent, stopping));
    tracing::info!(node = %manager.node_id(), socket = %socket.display(), "the daemon is ready");
    // systemd now starts the units that wait for this one. Without systemd the call does nothing.
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        tracing::warn!("cannot tell systemd that the daemon is ready: {error}");
    }
    let watchdog = watchdog();
    let (mut term, mut int) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let trim = async {
        loop {
            tokio::time::sleep(TRIM_EVERY).await;
            let _ = tokio::task::spawn_blocking(runtime::trim_memory).await;
        }
    };
    let code = tokio::select! {
        () = trim => 0,
        () = watchdog => 0,
        _ = term.recv() => 0,
        _ = int.recv() => 0,
        code = stopped_manager::restart_is_due(&manager, &data) => code,
    };
    users.abort();
    polls.abort();
    logins.abort();
    let is_last_daemon = host_shuts_down().await;
    last_agent.say_farewell(is_last_daemon).await;
    manager.hand_over().await;
    if is_last_daemon {
        // The limit of systemd for the end of a service may be shorter than that of a container.
        let limit = u32::try_from(Agent::STOP_LIMIT.as_micros()).unwrap_or(u32::MAX);
        let _ = sd_notify::notify(&[sd_notify::NotifyState::ExtendTimeoutUsec(limit)]);
        if let Some(at) = last_agent.stop_containers().await {
            manager.report_shutdown(at).await;
        }
    }
    let _ = stop.send(true);
    manager.close().await;
    roles.abort();
    let _ = agents.await;
    if is_last_daemon {
        last_agent.stop_proxy().await;
    }
    // Clients that watch never close their streams, so the daemon closes them.
    server.abort();
    let _ = fs::remove_file(&socket);
    Ok(code)
}

/// Waits until this node can read its key, and then calls [`serve_port`]. Never returns if a locked manager leaves its cluster.
async fn serve_port_when_unlocked(manager: &Manager, agent: &Agent, ended: watch::Receiver<bool>) {
    let mut membership = manager.membership();
    let has_key = |m: &Membership| *m != Membership::Locked && *m != Membership::None;
    let _ = membership.wait_for(has_key).await;
    serve_port(manager, agent, ended);
}

/// Accepts connections from other nodes while this node is part of a cluster.
fn serve_port(manager: &Manager, agent: &Agent, mut ended: watch::Receiver<bool>) {
    let Some(listener) = manager.take_listener() else {
        return;
    };
    let listener = match tokio::net::TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(%error, "cannot accept connections from other nodes");
            return;
        }
    };
    let connections = proto::listener::accept(listener, manager.keychain().clone());
    let router = proto::listener::server()
        .layer(manager.gateway(ListenerKind::Port))
        .add_routes(agent.add_port_services(manager.port_services()));
    tokio::spawn(async move {
        tokio::select! {
            result = router.serve_with_incoming(ReceiverStream::new(connections)) => {
                if let Err(error) = result {
                    tracing::error!(%error, "cannot accept connections from other nodes any more");
                }
            }
            // The daemon closes the streams of other nodes. They continue with another manager.
            _ = ended.wait_for(|e| *e) => {}
        }
    });
}

/// Adds the events of the cluster to those of this host.
async fn report_events(manager: Manager, agent: Agent) {
    let for_clients = |event: ClusterEvent, entry: Option<u64>| proto::host::Event {
        kind: event.kind.into(),
        action: event.action.into(),
        id: event.id,
        attributes: event.attributes,
        time_ns: 0,
        cluster: true,
        entry: entry.unwrap_or(0),
        summary: entry.is_none(),
    };
    let report = |events: Vec<ClusterEvent>, entry: Option<u64>| {
        agent.add_cluster_events(
            events
                .into_iter()
                .map(|event| for_clients(event, entry))
                .collect(),
        );
    };
    manager.report_events(report).await;
}

/// Changes this node to a manager or a worker, as the managers decide.
async fn follow_role(manager: Manager, mut role: watch::Receiver<Option<NodeRole>>) {
    loop {
        let said = *role.borrow_and_update();
        if let Some(said) = said
            && let Err(error) = manager.follow(said).await
        {
            tracing::error!(
                "cannot change the role of this node to {said:?}, and will try again: {}",
                chain(&error)
            );
            tokio::time::sleep(ROLE_RETRY).await;
            continue;
        }
        if role.changed().await.is_err() {
            return;
        }
    }
}

/// Runs the agent while this node is part of a cluster. When the node leaves, its containers and networks are removed.
async fn follow(manager: Manager, agent: Agent, mut stopping: watch::Receiver<bool>) {
    let mut membership = manager.membership();
    loop {
        tokio::select! {
            result = membership.wait_for(|m| *m != Membership::None) => if result.is_err() { return },
            () = agent.run_alone() => return,
            _ = stopping.wait_for(|s| *s) => return,
        }
        let (end, ended) = watch::channel(false);
        let runner = {
            let (manager, agent) = (manager.clone(), agent.clone());
            tokio::spawn(async move {
                let unlocked = serve_port_when_unlocked(&manager, &agent, ended.clone());
                agent.run(unlocked, ended).await;
            })
        };
        let left = tokio::select! {
            result = membership.wait_for(|m| *m == Membership::None) => result.is_ok(),
            _ = stopping.wait_for(|s| *s) => false,
        };
        let stopped = *stopping.borrow();
        let _ = end.send(true);
        let _ = runner.await;
        if left && !stopped {
            if let Err(error) = agent.destroy().await {
                tracing::error!(%error, "cannot remove all containers and networks of the cluster that this node has left");
            }
        } else {
            return;
        }
    }
}

/// Locks the data folder, so that only one daemon uses it.
fn lock(data: &Path) -> Result<fs::File, DaemonError> {
    let path = data.join("lock");
    let file = fs::OpenOptions::new()
        .create(true)
        .write(true)
        .truncate(false)
        .mode(0o600)
        .open(&path);
    let file = file.map_err(problem("open", &path))?;
    let exclusive = rustix::fs::FlockOperation::NonBlockingLockExclusive;
    rustix::fs::flock(&file, exclusive).map_err(|_| {
        DaemonError::new(format!(
            "another daemon uses {}: stop it, or choose another --data-dir",
            data.display()
        ))
    })?;
    Ok(file)
}
