//! `swarm upgrade`: installs this program on the hosts of the cluster, and restarts their daemons one by one.

mod host;
mod interrupts;
mod order;
mod recovery;
mod steps;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use model::object::{Node, Object};
use model::spec::BalancerSettings;
use model::units::{format_duration, parse_duration};
use model::{Level, NodeId};
use proto::control::UnlockKeyRequest;
use proto::types::Kind;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep, timeout};

use super::install::{Login, PAUSE, SshArgs, destination, open};
use crate::client::{Client, Fail};
use crate::render;
use crate::terminal_text::escape;
use host::Host;
use interrupts::Interrupts;
use order::Member;
use recovery::Recovery;
use versions::Conversion;

/// Longest wait for a well cluster at the beginning. The last host of an interrupted upgrade may still be starting.
const FIRST_WAIT: Duration = Duration::from_secs(10);
/// Highest value of `--timeout` and `--monitor`.
const WAIT_MAX: Duration = Duration::from_secs(86_400);

#[derive(clap::Args)]
#[command(
    after_help = "Run the new program against a manager. The user must be root on each host, or be allowed to use sudo without a password; the host of the command needs no ssh. The command first checks the cluster and all hosts, and copies the program. Then it restarts the daemons: workers first, the leader last. Containers go on, and locked managers are unlocked. A host that does not become healthy gets its previous program back, and the command stops. Run it again to continue. When all managers run the new release, the cluster converts its state, and the command waits for that. From then on, it puts no earlier release back."
)]
pub(crate) struct UpgradeArgs {
    /// Log in as this user [default: as the settings of ssh say]
    #[arg(long, short = 'l', value_name = "USER")]
    user: Option<String>,
    /// Log in at the host names of the nodes, instead of their advertised addresses
    #[arg(long)]
    by_name: bool,
    /// Log in to a node at another address, such as h2=admin@10.0.0.2:2222 (repeatable)
    #[arg(long, value_name = "NODE=[USER@]HOST[:PORT]")]
    address: Vec<String>,
    #[command(flatten)]
    ssh: SshArgs,
    /// Install this build of rswarm: one for another processor, or the release before, to go back until the state is converted [default: this program]
    #[arg(long, value_name = "FILE")]
    pub(super) program: Option<PathBuf>,
    /// Check the cluster and the logins, show the steps that you must take and the order of the restarts, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Give up on a host that is not healthy this long after its restart
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = wait)]
    timeout: Duration,
    /// Go on only after a host has been healthy for this long
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = wait)]
    monitor: Duration,
    /// Nodes to upgrade [default: all]
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

fn wait(text: &str) -> Result<Duration, String> {
    let time = parse_duration(text).map_err(|error| error.to_string())?;
    (time <= WAIT_MAX)
        .then_some(time)
        .ok_or_else(|| "the longest time is 24h".to_owned())
}

pub(super) async fn run(client: &Client, args: &UpgradeArgs) -> Result<(), Fail> {
    let digest = digest(args.program.as_deref()).await?;
    let version = version(args.program.as_deref()).await;
    if let Some(version) = &version {
        check_version(client, version).await.map_err(unchanged)?;
    }
    // The steps come before the logins, so that they also reach users whose hosts have packages.
    if !version.as_deref().is_some_and(versions::is_earlier) {
        show_steps(client).await.map_err(unchanged)?;
    }
    check_trusted_proxies(client).await.map_err(unchanged)?;
    let mut chosen = BTreeSet::new();
    for name in &args.nodes {
        chosen.insert(node_id(client, name).await?);
    }
    if chosen.is_empty() {
        chosen.extend(client.nodes(&[]).await?.iter().map(|(node, _)| node.id));
    }
    let members = well_cluster(client, &chosen, FIRST_WAIT)
        .await
        .map_err(unchanged)?;
    let mut hosts = outdated_hosts(client, args, (&members, &chosen), &digest)
        .await
        .map_err(unchanged)?;
    let target = version.as_ref().map_or_else(
        || format!("the file with the SHA-256 digest {digest}"),
        |version| format!("rswarm {version}"),
    );
    announce(client, &members, &hosts, &target)
        .await
        .map_err(unchanged)?;
    let stored = client.cluster().await?.level;
    if hosts.values().any(Host::is_manager)
        && (version.as_ref()).is_some_and(|version| versions::converts(version, stored))
    {
        render::line(
            "When all managers run it, the cluster converts its state. From then on, this command puts no earlier release back.",
        );
    }
    if args.dry_run {
        return Ok(());
    }
    let mut interrupts = Interrupts::catch()?;
    // A program for another processor tells its version only on its hosts.
    let mut version = version.unwrap_or_default();
    let work = async {
        for host in hosts.values() {
            render::progress(&format!("Preparing {}", host.name()));
            let prepared = interrupts
                .allow(host.prepare(args.program.as_deref(), &digest))
                .await;
            version = prepared
                .map_err(|error| unchanged(Fail::new(format!("{}: {}", host.name(), error.message))))?;
        }
        restart_all(
            client,
            args,
            (&mut hosts, &chosen),
            (&digest, &version),
            &mut interrupts,
        )
        .await
    };
    let outcome = work.await;
    for host in hosts.values() {
        host.discard().await;
    }
    outcome?;
    interrupts
        .allow(conclude(client, chosen.len(), &version, args.timeout))
        .await
}

/// Prints the steps that the user must take for the conversion of this cluster.
async fn show_steps(client: &Client) -> Result<(), Fail> {
    let (stored, nodes) = (client.cluster().await?.level, client.nodes(&[]).await?);
    let services = client.services(&[]).await?;
    let specs = Vec::from_iter(services.iter().map(|(service, ..)| &*service.spec));
    for line in steps::lines(stored, &specs, nodes.len()) {
        render::line(line);
    }
    Ok(())
}

/// Refuses an upgrade whose conversion would close the routes with `allow` to the clients of a load balancer unasked.
/// `packaging/check-upgrade` asks the same before it has unpacked this program.
async fn check_trusted_proxies(client: &Client) -> Result<(), Fail> {
    let (cluster, label) = (client.cluster().await?, BalancerSettings::ANSWER_LABEL);
    if cluster.level >= Level::OURS || cluster.ingress.trusted_proxies.is_empty() {
        return Ok(());
    }
    let nodes = client.nodes(&[]).await?;
    if (nodes.iter().filter_map(|(node, _)| node.spec.labels.get(label)))
        .any(|own| own == "true" || own == "false")
    {
        return Ok(());
    }
    Err(Fail::new(format!(
        "routes with allow will refuse the clients of the trusted proxies, unless these write X-Forwarded-For themselves. If they do, run `rswarm node update --label-add {label}=true NODE` for any node. Give a balancer that passes TCP --proxy-protocol instead, and the label the value false"
    )))
}

/// Refuses a program that the hosts of this cluster cannot get one by one.
async fn check_version(client: &Client, version: &str) -> Result<(), Fail> {
    let (stored, members) = (client.cluster().await?.level, client.nodes(&[]).await?);
    versions::check(version, stored, &members).map_err(Fail::new)
}

fn unchanged(error: Fail) -> Fail {
    Fail::new(format!("no host was upgraded: {}", error.message))
}

/// The SHA-256 digest of the program that the hosts get, in hexadecimal digits.
async fn digest(program: Option<&Path>) -> Result<String, Fail> {
    let (mut file, mut piece) = (open(program).await?, vec![0; 1 << 20]);
    if !file.metadata().await?.is_file() {
        return Err(Fail::new("--program must name a file"));
    }
    let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
    loop {
        match file.read(&mut piece).await? {
            0 => return Ok(hex::encode(digest.finish())),
            length => digest.update(&piece[..length]),
        }
    }
}

/// The version of the program that the hosts get; absent if it does not run on this host.
async fn version(program: Option<&Path>) -> Option<String> {
    let path = std::path::absolute(program.unwrap_or(Path::new("/proc/self/exe"))).ok()?;
    let mut command = tokio::process::Command::new(path);
    command.arg0("rswarm").arg("--version").kill_on_drop(true);
    let output = timeout(FIRST_WAIT, command.output()).await.ok()?.ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    Some(text.lines().next()?.strip_prefix("rswarm ")?.to_owned())
}

async fn node_id(client: &Client, reference: &str) -> Result<NodeId, Fail> {
    match client.get(Kind::Node, reference).await? {
        Object::Node(node) => Ok(node.id),
        _ => Err(Fail::new("the daemon answered another kind of object")),
    }
}

/// Waits at most `limit` until the cluster can bear the restart of one of the `chosen` nodes, and returns all nodes.
async fn well_cluster(
    client: &Client,
    chosen: &BTreeSet<NodeId>,
    limit: Duration,
) -> Result<Vec<Member>, Fail> {
    let deadline = Instant::now() + limit;
    loop {
        let members = client.nodes(&[]).await.map_err(|error| error.message);
        match members.and_then(|members| order::prove(&members, chosen).map(|()| members)) {
            Ok(members) => return Ok(members),
            Err(why) if Instant::now() >= deadline => {
                let step = late_managers(client).await.ok().flatten();
                let step = step.map(|own| format!("{own}. Otherwise, ")).unwrap_or_default();
                return Err(Fail::new(format!(
                    "{why}: {step}bring all nodes back (a locked manager needs `rswarm swarm unlock`), remove lost ones, or name the nodes to upgrade. If a daemon does not start after an upgrade, and the state is not converted, replace its program by the file with the ending .previous beside it"
                )));
            }
            Err(_) => sleep(PAUSE).await,
        }
    }
}

async fn late_managers(client: &Client) -> Result<Option<String>, Fail> {
    let (stored, members) = (client.cluster().await?.level, client.nodes(&[]).await?);
    Ok(versions::step_for_late_managers(stored, &members))
}

/// The login on the host of a node. `address` is the one that the user gave, and `is_here` tells that this command runs there.
fn login(args: &UpgradeArgs, node: &Node, address: Option<&str>, is_here: bool) -> Result<Login, Fail> {
    let about = &node.description;
    let advertised = about.address.rsplit_once(':').map(|(host, _)| host);
    let own = advertised.filter(|_| !args.by_name).unwrap_or(&about.hostname);
    let with_user = |host: &str| match &args.user {
        Some(user) if !host.contains('@') => format!("{user}@{}", host.trim_start_matches("ssh://")),
        _ => host.to_owned(),
    };
    let host = address.or((!is_here).then_some(own)).map(with_user);
    Login::new(host.as_deref().map(destination).transpose()?, args.ssh.options())
}

/// Logs in to each chosen node, and returns those that run another program. An error names every host that fails.
async fn outdated_hosts(
    client: &Client,
    args: &UpgradeArgs,
    (members, chosen): (&[Member], &BTreeSet<NodeId>),
    digest: &str,
) -> Result<BTreeMap<NodeId, Host>, Fail> {
    let mut addresses = BTreeMap::new();
    for text in &args.address {
        let wrong = || {
            Fail::new(format!(
                "--address {text} is not valid: write NODE=[USER@]HOST[:PORT]"
            ))
        };
        let (node, address) = text.split_once('=').ok_or_else(wrong)?;
        addresses.insert(node_id(client, node).await?, address);
    }
    let here = client.info().await?.node_id;
    let (mut hosts, mut problems) = (BTreeMap::new(), Vec::new());
    for node in order::in_order(members, chosen) {
        let (name, version) = (&node.description.hostname, &node.description.engine_version);
        let is_here = !client.is_remote() && node.id.to_string() == here;
        let examine = async {
            let login = login(args, node, addresses.get(&node.id).copied(), is_here)?;
            let host = Host::reach(client, node.clone(), login).await?;
            if host.runs(digest).await? {
                return Ok(None);
            }
            host.check(args.program.as_deref()).await?;
            Ok::<_, Fail>(Some(host))
        };
        match examine.await {
            Ok(Some(host)) => {
                render::progress(&format!("{name} runs rswarm {version} from {}", host.program));
                hosts.insert(node.id, host);
            }
            Ok(None) => render::progress(&format!("{name} runs the new program already")),
            Err(error) => problems.push(format!("{name}: {}", error.message)),
        }
    }
    if problems.is_empty() {
        Ok(hosts)
    } else {
        Err(Fail::new(problems.join("\n")))
    }
}

/// Shows the `target` program and the order of the restarts, and warns about their effects. Proves that this user gets the unlock key.
async fn announce(
    client: &Client,
    members: &[Member],
    hosts: &BTreeMap<NodeId, Host>,
    target: &str,
) -> Result<(), Fail> {
    let open = BTreeSet::from_iter(hosts.keys().copied());
    let names = order::in_order(members, &open).into_iter();
    let names = Vec::from_iter(names.map(|node| node.description.hostname.as_str()));
    if names.is_empty() {
        render::line("No daemon needs a restart.");
        return Ok(());
    }
    let key = client
        .control()
        .unlock_key(UnlockKeyRequest {})
        .await?
        .into_inner()
        .key;
    render::line(format!("The hosts get {target}"));
    render::line(format!("Order of the restarts: {}", names.join(", ")));
    if order::pauses(members, &open) {
        render::warn(
            "with fewer than three managers, the cluster accepts no change while one of them restarts. Containers go on",
        );
    }
    if !key.is_empty() && hosts.values().any(Host::is_manager) {
        render::warn(
            "managers are locked, and this command unlocks each one after its restart. If it is interrupted, you need the key: `rswarm swarm unlock-key` shows it now",
        );
    }
    Ok(())
}

/// Upgrades the prepared hosts, and takes each one out of `hosts` when its turn comes.
async fn restart_all(
    client: &Client,
    args: &UpgradeArgs,
    (hosts, chosen): (&mut BTreeMap<NodeId, Host>, &BTreeSet<NodeId>),
    (digest, version): (&str, &str),
    interrupts: &mut Interrupts,
) -> Result<(), Fail> {
    let all = hosts.len();
    for done in 0..all {
        let stopped = |error: Fail| {
            Fail::new(format!(
                "the upgrade stopped after {done} of {all} hosts: {}\nRun this command again to continue.",
                error.message
            ))
        };
        // Since the last look, the leader may have changed, a host may have failed, and the state may have been converted.
        let members = interrupts.allow(well_cluster(client, chosen, args.timeout)).await;
        let members = members.map_err(stopped)?;
        interrupts
            .allow(check_version(client, version))
            .await
            .map_err(stopped)?;
        let open = BTreeSet::from_iter(hosts.keys().copied());
        let next = order::in_order(&members, &open)
            .first()
            .and_then(|node| hosts.remove(&node.id));
        let host = next.ok_or_else(|| stopped(Fail::new("the other nodes have left the cluster")))?;
        let heading = format!("[{}/{all}] {}", done + 1, host.name());
        render::progress(&format!("{heading} restarts"));
        let summary = upgrade(client, args, &host, digest, interrupts).await;
        host.discard().await;
        // `render::line` would end the command here if nobody reads its output any more.
        render::text(&escape(&format!("{heading} {}\n", summary.map_err(stopped)?)));
    }
    Ok(())
}

/// Restarts one daemon with the new program, and with the previous one if the host does not become well or a signal arrives,
/// unless the state is converted by then.
async fn upgrade(
    client: &Client,
    args: &UpgradeArgs,
    host: &Host,
    digest: &str,
    interrupts: &mut Interrupts,
) -> Result<String, Fail> {
    let (name, program) = (host.name(), &host.program);
    let recovery = interrupts.allow(Recovery::expect(client, host)).await?;
    let old = interrupts.allow(host.process()).await?;
    let began_at = interrupts.allow(client.cluster()).await?.level;
    // Two runs that both go on could restart two managers at the same time.
    if interrupts.allow(host.runs(digest)).await? {
        return Err(Fail::new(format!(
            "another command has upgraded {name} meanwhile: wait until it has ended"
        )));
    }
    let attempt = async {
        // A signal must not end this step between the stop of the daemon and its start.
        host.switch().await?;
        let wait = recovery.wait(old.as_deref(), args.timeout, args.monitor);
        let summary = interrupts.allow(wait).await?;
        let is_new = host.runs(digest).await?;
        is_new
            .then_some(summary)
            .ok_or_else(|| Fail::new(format!("its daemon was not started from {program}")))
    };
    let why = match attempt.await {
        Ok(summary) => return Ok(summary),
        Err(error) => error.message,
    };
    let log = host.log().await;
    let back = async {
        if let Some(refusal) = rollback_refusal(client, host, began_at).await? {
            return Ok(refusal);
        }
        let failed = host.process().await?;
        if !host.switch_back().await? {
            return Ok(format!("{name} keeps its present program."));
        }
        render::progress(&format!("{name} gets its previous program back: {why}"));
        let wait = recovery.wait(failed.as_deref(), args.timeout, Duration::ZERO);
        let summary = wait.await?;
        Ok::<_, Fail>(format!("{name} has its previous program again, and {summary}."))
    };
    let now = match back.await {
        Ok(sentence) => sentence,
        // The new daemon may have converted the state in its last moment.
        Err(error) => match rollback_refusal(client, host, began_at).await {
            Ok(Some(refusal)) => format!("The rollback failed as well: {}. {refusal}", error.message),
            Ok(None) | Err(_) => format!(
                "The rollback failed as well: {}. On {name}, move {program}.previous to {program} if it still exists, and restart the daemon.",
                error.message
            ),
        },
    };
    Err(Fail::new(format!(
        "{name} was not upgraded: {why}. Its log ended with:\n{log}\n{now}"
    )))
}

/// The reason why `host` must not get its previous program back, if there is one. The state had the level `known` before its restart.
async fn rollback_refusal(client: &Client, host: &Host, known: Level) -> Result<Option<String>, Fail> {
    let refusal = |stored| versions::check_rollback(host.name(), host.node.description.level, stored).err();
    let told = match timeout(FIRST_WAIT, client.cluster()).await {
        Ok(Ok(cluster)) => cluster.level,
        Ok(Err(_)) | Err(_) => known,
    };
    match refusal(told) {
        // The failed host may be the only manager.
        None => Ok(host.stored_level().await?.and_then(refusal)),
        refusal => Ok(refusal),
    }
}

/// Tells the result. If all managers run this release, it first waits at most `limit` for the conversion of the state.
async fn conclude(client: &Client, chosen: usize, version: &str, limit: Duration) -> Result<(), Fail> {
    let deadline = Instant::now() + limit;
    let look = async || Ok::<_, Fail>((client.cluster().await?.level, client.nodes(&[]).await?));
    loop {
        let why = match look().await {
            Ok((stored, members)) => match result(version, stored, &members) {
                Some(result) => {
                    let which = if chosen < members.len() {
                        "The named"
                    } else {
                        "All"
                    };
                    render::line(format!("{which} nodes run {result}"));
                    return Ok(());
                }
                None => "`rswarm status` tells what the leader waits for".to_owned(),
            },
            Err(error) => error.message,
        };
        if Instant::now() >= deadline {
            return Err(Fail::new(format!(
                "the hosts run the new program, but after {} the state of the cluster is not known to be converted: {why}. Run this command again to wait longer",
                format_duration(limit)
            )));
        }
        sleep(PAUSE).await;
    }
}

/// The program that the nodes run, what has become of the state, and the next step; absent while its conversion is due.
fn result(version: &str, stored: Level, members: &[Member]) -> Option<String> {
    if versions::is_earlier(version) {
        return Some(format!("rswarm {version}."));
    }
    let state = match Conversion::of(stored, members) {
        Conversion::Due => return None,
        Conversion::HeldBy(managers) => format!(
            "The state is not converted, so each host can still go back. To convert it, upgrade these managers: {managers}."
        ),
        Conversion::Done(None) => format!("The state is converted to level {stored}."),
        Conversion::Done(Some(workers)) => {
            format!(
                "The state is converted to level {stored}. These workers still need the upgrade: {workers}."
            )
        }
    };
    Some(format!("the new program.\n{state}"))
}
