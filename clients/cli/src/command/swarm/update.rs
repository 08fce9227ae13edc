//! `swarm update`: changes the settings of the cluster.

use std::time::Duration;

use model::Level;
use model::units::parse_duration;
use proto::control::{TextList, UpdateApiRequest, UpdateClusterRequest};

use super::acme_flags::{self, AcmeFlags};
use super::balancer_flags::BalancerFlags;
use crate::client::{Client, Fail};
use crate::command::volume;
use crate::render;

// Options of `swarm update`.
#[derive(clap::Args)]
pub(crate) struct UpdateArgs {
    /// Number of finished tasks to keep for each replica
    #[arg(long, value_name = "NUMBER")]
    task_history_limit: Option<i32>,
    /// Time between the heartbeats of a node, from 100ms to 1m
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    dispatcher_heartbeat: Option<Duration>,
    /// Validity period of new node certificates, from 1h to 87600h
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    cert_expiry: Option<Duration>,
    /// Lock managers: after a restart, a manager needs the unlock key (`rswarm swarm unlock`)
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    autolock: Option<bool>,
    /// Raise the feature level of the cluster after an upgrade: a number, or newest for the highest level that all nodes support.
    /// Nodes with an older version of rswarm can then no longer take part. `rswarm info` shows the current level
    #[arg(long, value_name = "LEVEL", value_parser = level)]
    level: Option<u32>,
    /// Believe the X-Forwarded headers of load balancers at these addresses or subnets, separated by commas (repeatable). The list replaces the
    /// earlier one; none clears it. Never name a balancer that passes TCP: its clients write these headers
    #[arg(long, value_name = "SUBNETS", value_delimiter = ',')]
    trusted_proxies: Option<Vec<String>>,
    #[command(flatten)]
    balancer: BalancerFlags,
    /// Serve routes and keep their keys only on nodes that satisfy this constraint, such as node.labels.edge==true (repeatable). The
    /// list replaces the earlier one; none clears it, so that all nodes serve
    #[arg(long, value_name = "CONSTRAINT")]
    ingress_constraint: Option<Vec<String>>,
    /// Let all managers accept users with tokens, and serve the console, under this host name or IP address; none closes the port
    #[arg(long, value_name = "HOST")]
    api_host: Option<String>,
    /// TCP port at which the managers accept users [default: 2378]
    #[arg(long, value_name = "PORT")]
    api_port: Option<u16>,
    /// Let one node with a working proxy hold this address, and another node take it over when that one fails; none removes it
    #[arg(long, value_name = "IP[/PREFIX]")]
    floating_address: Option<String>,
    /// Lead the floating address to its holder with this program, which each node has in /etc/rswarm/floating-drivers; none removes it
    #[arg(long, value_name = "NAME")]
    floating_driver: Option<String>,
    /// Tell receivers about the beginning and the end of a problem after at most this time; none restores the times of each kind
    #[arg(long, value_name = "DURATION", value_parser = problem_wait)]
    problem_wait: Option<Duration>,
    /// Declare that this restored cluster replaces the original, which is gone. This turns on notifications, backups of volumes and orders of certificates
    #[arg(long)]
    successor: bool,
    #[command(flatten)]
    acme: AcmeFlags,
}

/// Parses a feature level. The result for "newest" is 0, as in the request.
fn level(text: &str) -> Result<u32, String> {
    match (text, text.parse()) {
        ("newest", _) => Ok(0),
        (_, Ok(level @ 1..)) => Ok(level),
        _ => Err("a feature level is a number from 1, or \"newest\"".into()),
    }
}

/// Parses the limit of waiting times. The result for "none" is zero, as in the request.
fn problem_wait(text: &str) -> Result<Duration, model::units::UnitError> {
    if text == "none" {
        return Ok(Duration::ZERO);
    }
    Ok(parse_duration(text)?.max(Duration::from_millis(1)))
}

/// The number for "newest". The leader of an earlier release would answer the word with a success that raises nothing.
async fn newest(client: &Client) -> Result<Level, Fail> {
    /// Longest wait for a daemon that has just started to report its level.
    const REPORT_MAX: Duration = Duration::from_secs(15);
    let (own, began) = (client.info().await?.level_known, std::time::Instant::now());
    loop {
        let nodes = client.nodes(&[]).await?;
        let known = Vec::from_iter(nodes.iter().map(|(node, _)| node.description.level));
        if known.iter().any(|level| level.number() >= own) {
            return Ok(client.cluster().await?.level.newest(&known));
        }
        if began.elapsed() >= REPORT_MAX {
            return Err(Fail::new(format!(
                "the feature level was not raised: this daemon knows level {own}, but has not told the cluster yet. Check its node with `rswarm node ls`, and repeat the command"
            )));
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

pub(super) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Prints the unlock key with instructions, if there is a key.
pub(super) fn unlock_line(key: &str) {
    if !key.is_empty() {
        render::line(format!(
            "\nTo unlock a swarm manager after it restarts, run the `rswarm swarm unlock` command and provide the following key:\n\n    {key}\n\nRemember to store this key in a password manager, since without it you will not be able to restart the manager."
        ));
    }
}

/// The values of a flag that replaces a list.
fn list(mut items: Vec<String>) -> TextList {
    if items == ["none"] {
        items.clear();
    }
    TextList { items }
}

/// The value of a flag that `none` turns off.
fn unless_none(text: String) -> String {
    if text == "none" { String::new() } else { text }
}

/// Opens, moves or closes the port for users, if a flag asks for it.
async fn update_api(client: &Client, host: Option<String>, port: Option<u16>) -> Result<(), Fail> {
    if host.is_some() || port.is_some() {
        let host = host.map(unless_none);
        let port = port.map(u32::from);
        client
            .tokens()
            .update_api(UpdateApiRequest { host, port })
            .await?;
    }
    Ok(())
}

pub(super) async fn run(client: &Client, args: UpdateArgs) -> Result<(), Fail> {
    let balancer = args.balancer.request();
    let sets_balancer = balancer.is_some();
    let acme = args.acme.request()?;
    let sets_ingress = args.trusted_proxies.is_some() || args.ingress_constraint.is_some();
    let level = match args.level {
        Some(0) => Some(newest(client).await?.number()),
        given => given,
    };
    let sets_floating = args.floating_address.is_some() || args.floating_driver.is_some();
    let request = UpdateClusterRequest {
        version: 0,
        floating_address: args.floating_address.map(unless_none),
        floating_driver: args.floating_driver.map(unless_none),
        task_history_limit: args.task_history_limit,
        heartbeat_ns: args.dispatcher_heartbeat.map(nanos),
        certificate_expiry_ns: args.cert_expiry.map(nanos),
        autolock: args.autolock,
        rotate_unlock_key: false,
        level,
        balancer,
        trusted_proxies: args.trusted_proxies.map(list),
        ingress_constraints: args.ingress_constraint.map(list),
        successor: args.successor,
        problem_wait_ns: args.problem_wait.map(nanos),
    };
    let reply = client.control().update_cluster(request).await?.into_inner();
    reply.warnings.iter().for_each(|w| render::warn(w));
    // A successor begins to hold the address, which a host of the original cluster may still have.
    let awaited = if sets_floating || args.successor {
        Some(client.cluster().await)
    } else {
        None
    };
    let applied = if (sets_ingress && reply.level < Level::ROUTES.number())
        || (sets_balancer && reply.level < Level::BALANCERS.number())
    {
        Err(Fail::new(
            "the settings for routes were not stored: the manager that leads does not know them; install a newer rswarm there",
        ))
    } else if args.problem_wait.is_some() && reply.level < Level::PROBLEMS.number() {
        Err(Fail::new(
            "--problem-wait was not stored: the manager that leads does not know it; install a newer rswarm there",
        ))
    } else if sets_floating && reply.level < Level::FLOATING.number() {
        Err(Fail::new(
            "the floating address was not stored: the manager that leads does not know it; install a newer rswarm there",
        ))
    } else {
        acme_flags::apply(client, acme).await
    };
    let applied = match applied {
        Ok(()) => update_api(client, args.api_host, args.api_port).await,
        failed => failed,
    };
    if applied.is_ok() && awaited.is_none() {
        render::line("Swarm updated.");
    }
    // A new unlock key is valid even if the rest has failed.
    unlock_line(&reply.unlock_key);
    applied?;
    if let Some(stored) = awaited.transpose()? {
        let needs_holder = reply.can_hold_floating_address;
        for problem in client::routes::floating::wait(client, &stored.ingress, needs_holder).await? {
            render::warn(&format!("floating address: {problem}"));
        }
        render::line("Swarm updated.");
    }
    if let Some(wanted) = level {
        report_level(client, wanted, reply.level).await?;
    }
    Ok(())
}

async fn report_level(client: &Client, wanted: u32, level: u32) -> Result<(), Fail> {
    if level == 0 || level < wanted {
        return Err(Fail::new(
            "the feature level was not raised: the manager that leads knows no levels; install a newer rswarm there",
        ));
    }
    render::line(format!("The cluster uses feature level {level} now."));
    if level >= Level::HOMES.number() {
        let volumes = volume::cluster::list(client, &[]).await?;
        if !volumes.is_empty() {
            volume::cluster::print(&volumes, &render::ListArgs::default())?;
        }
    }
    Ok(())
}
