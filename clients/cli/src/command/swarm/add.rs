//! `swarm add`: installs rswarm on another host over ssh, and joins that host to the cluster.

use std::path::{Path, PathBuf};

use model::object::{NodeRole, NodeSpec, NodeState, Object};
use proto::control::{Info, JoinTokenRequest};
use proto::types::Kind;
use tokio::time::{Instant, sleep};

use super::install::{
    HostFacts, Login, PATIENCE, PAUSE, SshArgs, ask, copy, destination, require_success, said, step,
    upload_of,
};
use super::node_options::{NodeArgs, ROLE};
use crate::choice::choice;
use crate::client::{Client, Fail};
use crate::render;

/// The systemd unit of the daemon.
const UNIT: &str = include_str!("../../../../../examples/rswarm.service");
/// The file that keeps systemd-networkd off the links of rswarm.
const NETWORK_FILE: &str = include_str!("../../../../../packaging/10-rswarm.network");
/// The script that applies [`NETWORK_FILE`]. It may restart the daemon, and then waits until that is ready.
const RELEASE_LINKS: &str = include_str!("../../../../../packaging/release-links");
/// Where a new host gets the program, as the unit expects it.
const PROGRAM: &str = "/usr/local/bin/rswarm";
/// Validity of the token that is made for the host, in nanoseconds: ten minutes.
const TOKEN_NS: u64 = 600_000_000_000;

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
    #[command(flatten)]
    ssh: SshArgs,
    /// Copy this build of rswarm, for a host with another processor [default: this program]
    #[arg(long, value_name = "FILE")]
    pub(super) program: Option<PathBuf>,
    /// Host to add; a name from ~/.ssh/config works too
    #[arg(value_name = "[USER@]HOST[:PORT]")]
    host: String,
}

pub(super) async fn run(client: &Client, args: AddArgs) -> Result<(), Fail> {
    let host = args.host.strip_prefix("ssh://").unwrap_or(&args.host);
    let destination = destination(host)?;
    // Only a manager with a quorum answers this. Any other node must leave the host alone.
    let cluster = client.cluster().await?.id.to_string();
    let login = Login::new(Some(destination), args.ssh.options())?;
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
            return member(client, info, cluster, args.role).await;
        }
    }
    if facts.has_systemd {
        set_up_networkd(&login).await?;
    }
    if facts.program.is_some() {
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
        Some(info) if info.active || info.locked => member(client, &info, cluster, args.role).await,
        Some(_) => join(client, &there(), args).await,
        None => Err(Fail::new(format!(
            "its daemon does not answer after {} s. A login that prints text also causes this. The log of the daemon ends with:\n{}",
            PATIENCE.as_secs(),
            said(&login.run(&step(&["log"])).await?)
        ))),
    }
}

/// Copies the program. It stays only on a host that passes its checks.
async fn install(login: &Login, program: Option<&Path>) -> Result<(), Fail> {
    copy(login, program, PROGRAM).await?;
    if let Err(error) = examine(login, &upload_of(PROGRAM)).await {
        // The first error says more than a second one.
        let _ = login.run(&step(&["discard", PROGRAM])).await;
        return Err(error);
    }
    require_success("the installation", &login.run(&step(&["keep", PROGRAM])).await?)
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

/// Keeps systemd-networkd off the links of rswarm. Most hosts work without that, so a failure is only a warning.
async fn set_up_networkd(login: &Login) -> Result<(), Fail> {
    let output = login
        .run(&step(&["exempt-links", NETWORK_FILE, RELEASE_LINKS]))
        .await?;
    if let Err(error) = require_success("the setup of systemd-networkd", &output) {
        render::warn(&error.message);
    }
    Ok(())
}

/// Reports on a host that is a node already, and promotes it if it should be a manager. The default role demotes no manager.
async fn member(client: &Client, info: &Info, cluster: &str, role: NodeRole) -> Result<(), Fail> {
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
    if role == NodeRole::Manager && !info.manager {
        let promote = |spec: &mut NodeSpec| {
            spec.role = role;
            Ok::<(), Fail>(())
        };
        let (_, warnings) = client::nodes::update_spec(client, &info.node_id, promote).await?;
        warnings.iter().for_each(|warning| render::warn(warning));
        render::line(format!(
            "Node {name} is in the cluster already, and is promoted to a manager."
        ));
        return Ok(());
    }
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
