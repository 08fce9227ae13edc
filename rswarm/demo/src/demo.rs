//! `rswarm demo`: starts a cluster on this machine, changes an application under load, and removes everything.

mod console;
mod load;
mod nodes;
mod route;

use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use hosts::{HostsError, Program};
use proto::host::ListContainersRequest;
use proto::host::host_client::HostClient;
use tokio::process::{Child, Command};

use console::DemoConsole;
use load::Load;
use route::RouteDemo;

/// Published port of the demo application.
const PORT: u16 = 18_080;
/// Ports of the proxy for HTTP and HTTPS. Other programs of this machine may have 80 and 443.
const ROUTE_PORTS: [u16; 2] = [18_081, 18_443];
/// Time limit of each step. Five hosts need half a minute to build their images with a debug build on a slow CPU.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// The files of `examples/shop`. They are part of the binary, so that the demo needs no other files.
const SHOP: [(&str, &str); 4] = [
    ("Dockerfile", include_str!("../../../examples/shop/Dockerfile")),
    ("stack.yml", include_str!("../../../examples/shop/stack.yml")),
    ("motd", include_str!("../../../examples/shop/motd")),
    ("key", include_str!("../../../examples/shop/key")),
];

/// Why the demo failed, in one line.
#[derive(Debug)]
pub struct DemoError(String);

impl DemoError {
    fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }
}

impl std::fmt::Display for DemoError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl<E: std::error::Error> From<E> for DemoError {
    fn from(error: E) -> Self {
        Self(error.to_string())
    }
}

/// Options of `rswarm demo`.
#[derive(clap::Args)]
#[command(after_help = "\
With --nodes, each host is a network namespace on this machine with its own daemon. Clients send requests to the published port of every \
host during the whole demonstration, also while the leader is killed and a new version is rolled out. Requests that fail while one host is \
disconnected are counted separately. A volume moves to that host while a client writes, and its standby replaces it.

At the end, the application gets a route, and the cluster aborts the canary of a version that fails requests.

The exit code is 0 only if no other request failed, no acknowledged write was lost, the change of the leader restarted no task, and nothing \
is left on this machine.")]
pub struct Args {
    /// Number of hosts in the demo cluster: 1, or from 4 to 20, of which three are managers
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::builder::RangedU64ValueParser::<u8>::new().range(1..=20))]
    nodes: u8,
    /// Exit when the demonstration is complete, without waiting for Ctrl-C
    #[arg(long)]
    once: bool,
    /// Write the measured times and counts to this file as JSON
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
}

/// Prints a line, and exits without an error message if the reader of standard output has closed it.
fn line(text: impl AsRef<str>) {
    if writeln!(std::io::stdout(), "{}", text.as_ref()).is_err() {
        std::process::exit(0);
    }
}

struct Demo {
    exe: PathBuf,
    /// Socket of the daemon.
    socket: PathBuf,
    daemon: Child,
}

impl Demo {
    /// Prints an rswarm command, runs it and lets it print its output.
    async fn run_shown(&self, words: &[&str]) -> Result<(), DemoError> {
        line(format!("\n$ rswarm {}", words.join(" ")));
        let status = Command::new(&self.exe)
            .arg("--socket")
            .arg(&self.socket)
            .args(words)
            .status()
            .await?;
        if status.success() {
            Ok(())
        } else {
            Err(DemoError::new(format!(
                "`rswarm {}` ended with {status}",
                words.join(" ")
            )))
        }
    }

    /// Like [`Self::run_shown`]; returns the duration in seconds.
    async fn timed(&self, words: &[&str]) -> Result<f64, DemoError> {
        let began = Instant::now();
        self.run_shown(words).await?;
        Ok(began.elapsed().as_secs_f64())
    }
}

/// Creates the build context of the images: the example files, this program and the libraries that it needs.
fn write_example(folder: &Path) -> Result<(), DemoError> {
    std::fs::create_dir(folder)?;
    for (name, text) in SHOP {
        std::fs::write(folder.join(name), text)?;
    }
    let to_demo_error = |e: HostsError| DemoError::new(e.to_string());
    let program = Program::read(&std::env::current_exe()?).map_err(to_demo_error)?;
    std::fs::write(folder.join("rswarm"), program.content)?;
    if program.needs.is_empty() {
        return Ok(());
    }
    // `cargo install` ignores `.cargo/config.toml`, so its binary is not static and needs libraries.
    for file in &program.needs {
        let to = folder.join("needs").join(file.strip_prefix("/").unwrap_or(file));
        if let Some(parent) = to.parent() {
            std::fs::create_dir_all(parent)?;
        }
        std::fs::copy(file, to)?;
    }
    let (name, text) = SHOP[0];
    std::fs::write(folder.join(name), format!("{text}COPY needs /\n"))?;
    Ok(())
}

/// Runs the demo and returns its exit code: 1 if a request failed.
///
/// # Errors
/// [`DemoError`] if a step failed, or if the clean-up left something on this machine.
pub async fn run(args: Args) -> Result<u8, DemoError> {
    if !rustix::process::geteuid().is_root() {
        return Err(DemoError::new(
            "the demo creates namespaces, cgroups and network links: run it as root",
        ));
    }
    if args.nodes > 1 {
        return nodes::run(args).await;
    }
    let dir = tempfile::tempdir()?;
    let socket = dir.path().join("rswarm.sock");
    let exe = std::env::current_exe()?;
    line(format!(
        "# starting a daemon with its data in {}",
        dir.path().display()
    ));
    let log = std::fs::File::create(dir.path().join("daemon.log"))?;
    let daemon = Command::new(&exe)
        .arg("--socket")
        .arg(&socket)
        .args(["daemon", "--dataplane", "demo", "--data-dir"])
        .arg(dir.path().join("data"))
        .args(["--ingress-address", "127.0.0.1"])
        .arg(format!("--ingress-http-port={}", ROUTE_PORTS[0]))
        .arg(format!("--ingress-https-port={}", ROUTE_PORTS[1]))
        .stderr(log)
        // Ctrl-C must not reach the daemon: the clean-up needs it.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()?;
    let mut demo = Demo { exe, socket, daemon };
    let mut outcome = tokio::select! {
        outcome = run_steps(&demo, dir.path(), &args) => outcome,
        _ = tokio::signal::ctrl_c() => Err(DemoError::new("interrupted")),
    };
    if let (Ok(_), false) = (&outcome, args.once) {
        let _console = DemoConsole::start(&demo.socket);
        line(format!(
            "# The application is running: try `curl http://127.0.0.1:{PORT}/`, `curl -k https://{}:{}/` and `rswarm --socket {} service ls`. Press Ctrl-C to end the demo.",
            route::HOST,
            ROUTE_PORTS[1],
            demo.socket.display()
        ));
        if let Err(e) = tokio::signal::ctrl_c().await {
            outcome = Err(DemoError::new(format!("wait for Ctrl-C: {e}")));
        }
    }
    if outcome.is_err() {
        let log = std::fs::read_to_string(dir.path().join("daemon.log")).unwrap_or_default();
        eprintln!("# last lines of the daemon's log:");
        log.lines()
            .rev()
            .take(20)
            .collect::<Vec<_>>()
            .iter()
            .rev()
            .for_each(|l| eprintln!("{l}"));
    }
    let cleaned = clean_up(&mut demo).await;
    let failed = outcome?;
    cleaned?;
    line("# the demo removed everything that it created");
    Ok(u8::from(failed > 0))
}

/// Runs all steps of the demo and returns the number of failed requests.
async fn run_steps(demo: &Demo, dir: &Path, args: &Args) -> Result<u64, DemoError> {
    wait_for_daemon(&demo.socket).await?;
    demo.run_shown(&["swarm", "init", "--listen-addr", "127.0.0.1:0"])
        .await?;
    let context = dir.join("shop");
    write_example(&context)?;
    for version in ["v1", "v2"] {
        let (tag, arg) = (format!("shop/web:{version}"), format!("VERSION={version}"));
        let folder = context.display().to_string();
        demo.run_shown(&["image", "build", "-q", "-t", &tag, "--build-arg", &arg, &folder])
            .await?;
    }
    demo.run_shown(&["image", "ls"]).await?;
    let file = context.join("stack.yml").display().to_string();
    let deploy = demo.timed(&["stack", "deploy", "-c", &file, "shop"]).await?;
    for words in [
        ["stack", "ls"].as_slice(),
        &["stack", "services", "shop"],
        &["stack", "ps", "shop"],
    ] {
        demo.run_shown(words).await?;
    }
    let load = Load::start(&[local_address()], None);
    let result = change_under_load(demo).await;
    let load::Requests { sent, failed, .. } = load.end();
    let (scale, update, replace) = result?;
    let (exe, socket) = (demo.exe.clone(), demo.socket.clone());
    let route = RouteDemo {
        prompt: "$",
        command: move |words: &[&str]| {
            let mut command = std::process::Command::new(&exe);
            command.arg("--socket").arg(&socket).args(words);
            command
        },
        address: SocketAddr::from(([127, 0, 0, 1], ROUTE_PORTS[1])),
    };
    tokio::task::spawn_blocking(move || route.run()).await??;
    line(format!(
        "\n# {sent} requests, {failed} failed; deploy {deploy:.2} s, scale {scale:.2} s, update {update:.2} s, replace {replace:.3} s"
    ));
    if let Some(path) = &args.report {
        let report = serde_json::json!({"requests": sent, "failed": failed, "deploy_s": deploy, "scale_s": scale, "update_s": update, "replace_s": replace});
        std::fs::write(path, format!("{report}\n"))
            .map_err(|e| DemoError::new(format!("write {}: {e}", path.display())))?;
    }
    Ok(failed)
}

/// Address of the published port for clients on this machine.
fn local_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], PORT))
}

/// Scales, updates and damages the application while clients use it.
///
/// Returns the durations of the scaling, the update and the replacement of a killed container, in seconds.
async fn change_under_load(demo: &Demo) -> Result<(f64, f64, f64), DemoError> {
    demo.run_shown(&["service", "ls"]).await?;
    let scale = demo.timed(&["service", "scale", "shop_web=10"]).await?;
    demo.run_shown(&["service", "ps", "shop_web", "--filter", "desired-state=running"])
        .await?;
    let update = demo
        .timed(&["service", "update", "--image", "shop/web:v2", "shop_web"])
        .await?;
    let response = load::request(local_address())?;
    if !response.contains("\"version\":\"v2\"") {
        return Err(DemoError::new(format!(
            "the application does not respond with version v2 after the update: {response}"
        )));
    }
    line("\n# one container is killed, and rswarm replaces it");
    let before = running_containers(&demo.socket).await?;
    let victim = before
        .iter()
        .find(|(name, _)| name.starts_with("shop_api.1."))
        .map(|(_, pid)| *pid)
        .unwrap_or(0);
    let pid = i32::try_from(victim)
        .ok()
        .and_then(rustix::process::Pid::from_raw)
        .ok_or_else(|| DemoError::new("shop_api.1 is not running"))?;
    let began = Instant::now();
    rustix::process::kill_process(pid, rustix::process::Signal::KILL)
        .map_err(|e| DemoError::new(format!("kill shop_api.1: {e}")))?;
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        let now = running_containers(&demo.socket).await?;
        if now
            .iter()
            .filter(|(name, pid)| name.starts_with("shop_api.") && *pid != victim)
            .count()
            >= 2
        {
            break;
        }
        if Instant::now() > deadline {
            return Err(DemoError::new("the killed container was not replaced"));
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let replace = began.elapsed().as_secs_f64();
    demo.run_shown(&["service", "ps", "shop_api"]).await?;
    Ok((scale, update, replace))
}

/// Returns the name and process id of each running container.
async fn running_containers(socket: &Path) -> Result<Vec<(String, u32)>, DemoError> {
    let mut host = HostClient::new(proto::channel::connect(socket).await?);
    let reply = host
        .list_containers(ListContainersRequest::default())
        .await?
        .into_inner();
    Ok(reply.containers.into_iter().map(|c| (c.name, c.pid)).collect())
}

async fn wait_for_daemon(socket: &Path) -> Result<(), DemoError> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        match proto::channel::connect(socket).await {
            Ok(_) => return Ok(()),
            Err(error) if Instant::now() > deadline => return Err(error.into()),
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}

/// Removes the cluster, stops the daemon, and fails if mounts, cgroups or network links are left.
async fn clean_up(demo: &mut Demo) -> Result<(), DemoError> {
    let left = Command::new(&demo.exe)
        .arg("--socket")
        .arg(&demo.socket)
        .args(["swarm", "leave", "--force"])
        .status()
        .await;
    // The daemon removes the cluster's resources after its response; the network link is the last of them.
    let deadline = Instant::now() + STEP_TIMEOUT;
    let link_exists = || std::fs::read_to_string("/proc/net/dev").is_ok_and(|t| t.contains("rs-demo:"));
    while link_exists() && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    if let Some(pid) = demo
        .daemon
        .id()
        .and_then(|p| i32::try_from(p).ok())
        .and_then(rustix::process::Pid::from_raw)
    {
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
    }
    let _ = tokio::time::timeout(Duration::from_secs(15), demo.daemon.wait()).await;
    let mut remains = Vec::new();
    if !left?.success() {
        remains.push("the cluster, because `rswarm swarm leave` failed".to_owned());
    }
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let data = demo
        .socket
        .parent()
        .map(|p| p.display().to_string())
        .unwrap_or_default();
    remains.extend(
        mounts
            .lines()
            .filter(|l| l.contains(&data))
            .map(|l| format!("the mount {l}")),
    );
    if link_exists() {
        remains.push("the network link rs-demo".to_owned());
    }
    for controller in ["memory", "cpu", "pids", ""] {
        let folder = Path::new("/sys/fs/cgroup").join(controller).join("rswarm/demo");
        if folder.exists() {
            remains.push(folder.display().to_string());
        }
    }
    if remains.is_empty() {
        Ok(())
    } else {
        Err(DemoError::new(format!("left behind: {}", remains.join(", "))))
    }
}
