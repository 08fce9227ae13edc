//! Reads the facts about this host. To test containers and networks, it creates a container and a network, and removes
//! both.

use std::fs;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::Path;
use std::time::{Duration, Instant};

use agent_worker::chain;
use net::{
    BlockingFirewall, Dataplane, DataplaneConfig, Encryption, EndpointAddress, EndpointConfig, Steering,
    Wanted,
};
use runtime::{ContainerConfig, Runtime, RuntimeConfig};

use super::checks::{DaemonFacts, Facts};
use super::daemon_facts;
use super::trials::Trials;

/// Name of the test container and its cgroup.
const NAME: &str = "doctor";
/// Data folder of a daemon that was given no other.
const DATA_DIR: &str = "/var/lib/rswarm";
/// Time limit for the program of the test container, which only prints its version.
const PROGRAM_LIMIT: Duration = Duration::from_secs(30);
/// Longest wait for another run of this command.
const TURN_LIMIT: Duration = Duration::from_secs(20);

/// Reads all facts about this host. The data folder need not exist; without `data_dir` it is that of the daemon.
pub(super) async fn gather(socket: &Path, data_dir: Option<&Path>) -> (Facts, Trials) {
    let is_root = rustix::process::geteuid().is_root();
    let (daemon, of_daemon) = daemon_facts::gather(socket).await;
    let data_dir = data_dir.or(of_daemon.as_deref()).unwrap_or(Path::new(DATA_DIR));
    let is_stopped = matches!(daemon, DaemonFacts::Absent)
        && has_dataplane(&fs::read_to_string("/proc/thread-self/net/dev").unwrap_or_default());
    let has_no_ports = matches!(daemon, DaemonFacts::Absent | DaemonFacts::Alone);
    let mut facts = Facts {
        is_root,
        is_in_user_namespace: runtime::oci::is_in_user_namespace(),
        kernel: rustix::system::uname().release().to_string_lossy().into_owned(),
        cgroups: cgroups(),
        disk: agent_worker::disk_facts(data_dir),
        is_on_overlay: data_dir
            .ancestors()
            .find(|p| p.exists())
            .is_some_and(overlayfs::is_overlay),
        clock: runtime::is_clock_synchronized(),
        daemon,
        taken: if has_no_ports {
            taken(is_stopped)
        } else {
            Vec::new()
        },
        link: default_link(),
        ..Facts::default()
    };
    let state_dir = of_daemon.as_deref().unwrap_or(data_dir).join("net");
    let mut trials = Trials::default();
    if is_root && !facts.is_in_user_namespace {
        let _turn = wait_for_turn().await;
        facts.apparmor = runtime::prepare_apparmor().map(|loaded| loaded.map_err(|e| e.to_string()));
        facts.container = Some(container().await);
        facts.network = Some(network(&mut trials).await);
        // If no namespace can be made, the check of the network says so.
        trials.missing = net::KernelOption::missing().unwrap_or_default();
        // If the kernel lists no rules, the check of the network says so.
        facts.refused_forwarding = net::RefusedForwarding::of_host(&state_dir).unwrap_or_default();
        trials.tracking_shortage = net::tracking_shortage(&DataplaneConfig::namespace_in(&state_dir));
        facts.docker_user = agent_worker::firewall_warning();
    }
    if is_root && matches!(&facts.daemon, DaemonFacts::Member(_)) {
        let dataplane = DataplaneConfig::namespace_in(&state_dir);
        trials.paths = Some(net::try_paths(&dataplane).map_err(|e| chain(&e)));
    }
    (facts, trials)
}

/// Two runs would share their test network. The kernel frees the name of this socket however its process ends.
async fn wait_for_turn() -> Option<UnixListener> {
    let name = SocketAddr::from_abstract_name("rswarm-doctor").ok()?;
    let began = Instant::now();
    loop {
        match UnixListener::bind_addr(&name) {
            Err(e) if e.kind() == ErrorKind::AddrInUse && began.elapsed() < TURN_LIMIT => {
                tokio::time::sleep(TURN_LIMIT / 200).await;
            }
            bound => return bound.ok(),
        }
    }
}

/// Returns whether the host uses cgroup v2, the names of the controllers, and whether swap can be limited or the host
/// has no swap. None if no cgroups are mounted.
fn cgroups() -> Option<(bool, Vec<String>, bool)> {
    let root = Path::new("/sys/fs/cgroup");
    let no_swap = fs::read_to_string("/proc/swaps").is_ok_and(|text| text.lines().count() < 2);
    if let Ok(controllers) = fs::read_to_string(root.join("cgroup.controllers")) {
        let controllers = controllers.split_whitespace().map(str::to_owned).collect();
        // The root has no such file, but each folder below it.
        let mut folders = fs::read_dir(root).ok()?.flatten();
        let swap = folders.any(|f| f.path().join("memory.swap.max").exists());
        return Some((true, controllers, no_swap || swap));
    }
    let mut controllers: Vec<String> = (fs::read_dir(root).ok()?.flatten())
        .filter(|f| f.path().join("tasks").exists())
        .map(|f| f.file_name().to_string_lossy().into_owned())
        .collect();
    controllers.sort_unstable();
    let swap = root.join("memory/memory.memsw.limit_in_bytes").exists();
    (!controllers.is_empty()).then_some((false, controllers, no_swap || swap))
}

/// Whether the text of `/proc/net/dev` lists the link to the dataplane of a daemon.
fn has_dataplane(links: &str) -> bool {
    let mut names = (links.lines()).filter_map(|line| line.trim_start().strip_prefix("rs-")?.split_once(':'));
    names.any(|(name, _)| name != DataplaneConfig::TRIAL_NAME)
}

/// Returns the ports of rswarm that another program uses. The dataplane of a daemon that `is_stopped` goes on, and its
/// tunnels keep the UDP ports.
fn taken(is_stopped: bool) -> Vec<&'static str> {
    let held = |result: std::io::Result<()>| result.is_err_and(|e| e.kind() == ErrorKind::AddrInUse);
    let udp = |port| !is_stopped && held(UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).map(drop));
    let tcp = held(TcpListener::bind((Ipv4Addr::UNSPECIFIED, 2377)).map(drop));
    let all = [
        ("2377/tcp", tcp),
        ("4789/udp", udp(4789)),
        ("4790/udp", udp(4790)),
    ];
    all.into_iter()
        .filter(|(_, held)| *held)
        .map(|(port, _)| port)
        .collect()
}

/// Returns the network interface of the default route, and its MTU in bytes.
fn default_link() -> Option<(String, u32)> {
    let routes = fs::read_to_string("/proc/net/route").ok()?;
    let default = routes.lines().skip(1).find_map(|line| {
        let mut words = line.split_whitespace();
        let name = words.next()?;
        (words.next()? == "00000000").then(|| name.to_owned())
    })?;
    let mtu = fs::read_to_string(format!("/sys/class/net/{default}/mtu")).ok()?;
    Some((default, mtu.trim().parse().ok()?))
}

/// Starts a test container that contains only this program, and waits for its end. Returns the time that the start
/// took.
async fn container() -> Result<Duration, String> {
    let folder = tempfile::tempdir().map_err(|e| format!("cannot create a temporary folder: {e}"))?;
    let layer = folder.path().join("layer");
    let exe = std::env::current_exe().map_err(|e| format!("cannot find the file of this program: {e}"))?;
    let copied = fs::create_dir(&layer).and_then(|()| fs::copy(&exe, layer.join("rswarm")));
    copied.map_err(|e| format!("cannot copy this program to {}: {e}", layer.display()))?;
    let _ = fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755));
    let config = RuntimeConfig {
        docker_root: None,
        root: folder.path().join("containers"),
        exe,
        cgroup_parent: format!("rswarm/{NAME}"),
    };
    let runtime = Runtime::open(config).map_err(|e| chain(&e))?;
    let began = Instant::now();
    let config = ContainerConfig {
        id: NAME.into(),
        hostname: NAME.into(),
        argv: vec!["/rswarm".into(), "--version".into()],
        layers: vec![layer],
        ..ContainerConfig::default()
    };
    let started = async {
        runtime.create(config).map_err(|e| chain(&e))?;
        runtime.start(NAME).await.map_err(|e| chain(&e))?;
        let took = began.elapsed();
        let ended = tokio::time::timeout(PROGRAM_LIMIT, runtime.wait(NAME)).await;
        let ended = ended.map_err(|_| "the program of the test container does not end".to_owned())?;
        match ended.map_err(|e| chain(&e))?.code {
            Some(0) => Ok(took),
            Some(code) => Err(format!(
                "the program of the test container ended with the code {code}"
            )),
            None => Err("the exit code of the test container was lost".to_owned()),
        }
    };
    let started = started.await;
    let _ = runtime.remove(NAME).await;
    runtime.close();
    started
}

/// Creates a test network with a published port, and removes both. Returns the firewall chains of the host that would drop
/// packets of containers.
async fn network(trials: &mut Trials) -> Result<Vec<String>, String> {
    let folder = tempfile::tempdir().map_err(|e| format!("cannot create a temporary folder: {e}"))?;
    let config = DataplaneConfig {
        name: DataplaneConfig::TRIAL_NAME.into(),
        state_dir: folder.path().to_owned(),
        upstream: Vec::new(),
        blocked: Vec::new(),
        encryption: Encryption::Auto,
        steering: Steering::default(),
    };
    let plane = Dataplane::open(config).await.map_err(|e| chain(&e))?;
    let address = Ipv4Addr::new(10, 255, 255, 2).into();
    let endpoint = EndpointConfig {
        frees_dns_port: false,
        own_users: false,
        mac: None,
        id: NAME.into(),
        addresses: vec![EndpointAddress {
            address,
            subnets: vec![(Ipv4Addr::new(10, 255, 255, 0).into(), 24)],
            internal: false,
            interface: net::Interface::default(),
        }],
        upstream: Vec::new(),
    };
    let tried = async {
        let container = plane.attach(endpoint).await?;
        trials.lacks_loopback = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).is_err();
        if !trials.lacks_loopback {
            let published = net::try_published_port(&plane, &container, address).await;
            trials.published = Some(published.map_err(|e| chain(&e)));
        }
        let applied = plane.apply(Wanted::default()).await?;
        plane.detach(NAME).await?;
        applied
            .unreachable
            .map_or(Ok(applied.blocking_firewalls), Err::<_, net::NetError>)
    };
    let tried = tried.await;
    let destroyed = plane.destroy().await;
    let closed = tried.map_err(|e| chain(&e))?;
    destroyed.map_err(|e| chain(&e))?;
    let name = |chain| match chain {
        BlockingFirewall::Firewalld => Some("firewalld".to_owned()),
        BlockingFirewall::Chain(name) => Some(name),
        // The check `firewall` reports them.
        BlockingFirewall::Legacy | BlockingFirewall::MissedBan(_) => None,
    };
    Ok(closed.into_iter().filter_map(name).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_link_of_a_daemon_explains_taken_tunnel_ports() {
        let trial = format!("rs-{}", DataplaneConfig::TRIAL_NAME);
        for (link, wanted) in [("rs-main", true), ("docker0", false), (trial.as_str(), false)] {
            let links = format!("    lo: 0 0\n {link}: 0 0\n");
            assert_eq!(has_dataplane(&links), wanted, "{link}");
        }
    }
}
