//! `swarm add`: installs rswarm on another host over ssh, and joins that host to the cluster.

mod facts;
mod ssh;

use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use model::object::{NodeRole, NodeState, Object};
use proto::control::{Info, JoinTokenRequest};
use proto::types::Kind;
use tokio::time::{Instant, sleep, timeout};

use super::node_options::{NodeArgs, ROLE};
use crate::choice::choice;
use crate::client::{Client, Fail};
use crate::remote::Destination;
use crate::render;
use facts::HostFacts;
use ssh::Login;

/// The shell script that runs on the new host.
const STEPS: &str = include_str!("add/steps");
/// The systemd unit of the daemon.
const UNIT: &str = include_str!("../../../../examples/rswarm.service");
/// Where the script and the unit expect the program.
const PROGRAM: &str = "/usr/local/bin/rswarm";
/// Longest wait for the new daemon to answer, and for the new node to be ready.
const PATIENCE: Duration = Duration::from_secs(60);
/// Time between two looks during these waits.
const PAUSE: Duration = Duration::from_millis(200);
/// Validity of the token that is made for the host, in nanoseconds: ten minutes.
const TOKEN_NS: u64 = 600_000_000_000;

/// Install rswarm on a host over ssh, and join the host to the cluster
#[derive(clap::Args)]
#[command(
    after_help = "The user must be root, or be allowed to use sudo without a password. The command checks the host with `rswarm doctor`, copies this program to /usr/local/bin, starts it with a systemd unit, and joins with a token for one use. An rswarm that the host has already is used, and not replaced. After a failure, run the command again."
)]
pub(crate) struct AddArgs {
    /// Role of the new node: worker or manager
    #[arg(long, value_name = "ROLE", default_value = "worker", value_parser = choice(ROLE), hide_possible_values = true)]
    role: NodeRole,
    #[command(flatten)]
    node: NodeArgs,
    /// Log in with this private key
    #[arg(long, short, value_name = "FILE")]
    identity: Option<String>,
    /// Pass an option to ssh, such as ProxyJump=gate (repeatable)
    #[arg(long, short = 'o', value_name = "OPTION=VALUE")]
    ssh_option: Vec<String>,
    /// Copy this build of rswarm, for a host with another processor [default: this program]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Host to add; a name from ~/.ssh/config works too
    #[arg(value_name = "[USER@]HOST[:PORT]")]
    host: String,
}

pub(super) async fn run(client: &Client, args: AddArgs) -> Result<(), Fail> {
    let host = args.host.strip_prefix("ssh://").unwrap_or(&args.host);
    let destination = Destination::parse(host)
        .ok_or_else(|| Fail::new(format!("{} is not valid: write [USER@]HOST[:PORT]", args.host)))?;
    // Only a manager with a quorum answers this. Any other node must leave the host alone.
    let cluster = client.cluster().await?.id.to_string();
    let identity = args.identity.iter().map(|file| format!("-i{file}"));
    let options = identity.chain(args.ssh_option.iter().map(|option| format!("-o{option}")));
    let login = Login::new(destination, options.collect())?;
    let added = add(client, login, &cluster, &args).await;
    added.map_err(|error| Fail::new(format!("cannot add {host}: {}", error.message)))
}

async fn add(client: &Client, mut login: Login, cluster: &str, args: &AddArgs) -> Result<(), Fail> {
    let machine = args.program.is_none().then_some(std::env::consts::ARCH);
    let found = login.run(&step(&["facts"])).await?;
    let facts = HostFacts::read(&String::from_utf8_lossy(&found.stdout), machine)?;
    login.needs_sudo = facts.needs_sudo;
    let program = facts.program.as_deref().unwrap_or(PROGRAM);
    let daemon = login.daemon(program)?;
    // A client keeps a connection that failed, so each attempt gets a new client.
    let there = || Client::new(daemon.socket());
    let mut info = None;
    if facts.program.is_some() {
        render::progress(&format!("The host has rswarm already: {program}"));
        info = ask(&there()).await;
        if let Some(info) = info.as_ref().filter(|info| info.active || info.locked) {
            return member(client, info, cluster).await;
        }
        examine(&login, program).await?;
    } else {
        install(&login, args.program.as_deref()).await?;
    }
    if info.is_none() {
        start(&login, program, facts.has_systemd).await?;
        let deadline = Instant::now() + PATIENCE;
        while info.is_none() && Instant::now() < deadline {
            sleep(PAUSE).await;
            info = ask(&there()).await;
        }
    }
    match info {
        Some(info) if info.active || info.locked => member(client, &info, cluster).await,
        Some(_) => join(client, &there(), args).await,
        None => Err(Fail::new(format!(
            "its daemon does not answer after {} s. A login that prints text also causes this. The log of the daemon ends with:\n{}",
            PATIENCE.as_secs(),
            said(&login.run(&step(&["log"])).await?)
        ))),
    }
}

/// The command that runs a step of the script.
fn step<'a>(arguments: &[&'a str]) -> Vec<&'a str> {
    [&["sh", "-c", STEPS, "rswarm"], arguments].concat()
}

/// All that a program printed.
fn said(output: &Output) -> String {
    let bytes = [output.stdout.as_slice(), &output.stderr].concat();
    String::from_utf8_lossy(&bytes).trim_end().to_owned()
}

fn require_success(attempt: &str, output: &Output) -> Result<(), Fail> {
    if output.status.success() {
        return Ok(());
    }
    Err(Fail::new(format!("{attempt} failed:\n{}", said(output))))
}

/// The state of the host's daemon, if it answers.
async fn ask(there: &Client) -> Option<Info> {
    timeout(PATIENCE, there.info()).await.ok()?.ok()
}

/// Copies the program. It stays only on a host that passes its checks.
async fn install(login: &Login, program: Option<&Path>) -> Result<(), Fail> {
    // This name also leads to a program whose file was replaced meanwhile.
    let path = program.unwrap_or(Path::new("/proc/self/exe"));
    let file = tokio::fs::File::open(path).await;
    let file = file.map_err(|e| Fail::new(format!("read {}: {e}", path.display())))?;
    let size = file.metadata().await?.len();
    render::progress(&format!(
        "Copying rswarm ({} MiB) to {PROGRAM}",
        size.div_ceil(1 << 20)
    ));
    let style = ProgressStyle::with_template("{bar:40} {bytes} of {total_bytes}");
    let progress = ProgressBar::new(size).with_style(style.expect("the template is valid"));
    let sent = login
        .send(&step(&["receive", &size.to_string()]), file, &progress)
        .await;
    progress.finish_and_clear();
    require_success("the copy", &sent?)?;
    if let Err(error) = examine(login, &format!("{PROGRAM}.new")).await {
        // The first error says more than a second one.
        let _ = login.run(&step(&["discard"])).await;
        return Err(error);
    }
    require_success("the installation", &login.run(&step(&["keep"])).await?)
}

async fn examine(login: &Login, program: &str) -> Result<(), Fail> {
    render::progress("Checking the host");
    let output = login.run(&[program, "doctor"]).await?;
    require_success("the check of the host", &output)?;
    said(&output).lines().for_each(render::progress);
    Ok(())
}

async fn start(login: &Login, program: &str, has_systemd: bool) -> Result<(), Fail> {
    render::progress("Starting the daemon");
    let output = if has_systemd {
        let unit = UNIT.replace(PROGRAM, program);
        login.run(&step(&["start-unit", &unit])).await?
    } else {
        render::warn(
            "the host has no systemd, so nothing starts the daemon after a reboot or a crash: let its init system run `rswarm daemon`",
        );
        login.run(&step(&["start-process", program])).await?
    };
    require_success("the start of the daemon", &output)
}

/// Reports on a host that is a node already.
async fn member(client: &Client, info: &Info, cluster: &str) -> Result<(), Fail> {
    if info.locked {
        return Err(Fail::new(
            "it is a locked manager: run `rswarm swarm unlock` there",
        ));
    }
    if info.cluster_id != cluster {
        return Err(Fail::new(
            "it is a node of another cluster: run `rswarm swarm leave` there first, which stops its tasks",
        ));
    }
    let name = wait_until_ready(client, &info.node_id).await?;
    render::line(format!(
        "Node {name} is in the cluster already, and is unchanged."
    ));
    Ok(())
}

async fn join(client: &Client, there: &Client, args: &AddArgs) -> Result<(), Fail> {
    render::progress("Joining the cluster");
    let mut request = args.node.join_request();
    let token = JoinTokenRequest {
        manager: args.role == NodeRole::Manager,
        rotate: false,
        make: true,
        ttl_ns: TOKEN_NS,
        uses: 1,
        labels: !request.labels.is_empty(),
    };
    let token = client.control().join_token(token).await?.into_inner();
    // In a call, the token is in no list of processes and in no log of sudo.
    (request.token, request.managers) = (token.token, vec![token.address]);
    let reply = there.control().join_cluster(request).await?.into_inner();
    reply.warnings.iter().for_each(|warning| render::warn(warning));
    let name = wait_until_ready(client, &reply.node_id).await?;
    let role = if reply.manager { "manager" } else { "worker" };
    render::line(format!("Node {name} joined the cluster as a {role}."));
    Ok(())
}

/// Waits until the managers count the node as ready, and returns its host name.
async fn wait_until_ready(client: &Client, id: &str) -> Result<String, Fail> {
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        match client.get(Kind::Node, id).await {
            Ok(Object::Node(node)) if node.status.state == NodeState::Ready => {
                return Ok(node.description.hostname.clone());
            }
            Err(error) if error.code == Some(tonic::Code::NotFound) => {
                return Err(Fail::new(
                    "it was removed from this cluster: run `rswarm swarm leave --force` there first",
                ));
            }
            // A new manager can cause a short time without a leader.
            Ok(_) | Err(_) => sleep(PAUSE).await,
        }
    }
    Err(Fail::new(format!(
        "it is node {id}, but is not ready after {} s: run `rswarm doctor` there",
        PATIENCE.as_secs()
    )))
}
