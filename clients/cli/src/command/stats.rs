//! `stats`: resource usage of containers on this node or on any node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::NodeId;
use model::throttling::Throttling;
use proto::control::GetInfoRequest;
use proto::host::{ContainerStats, StatsReply, StatsRequest};
use serde_json::{Value, json};

use crate::client::{Client, Fail};
use crate::locate::{self, Located, locate};
use crate::render::{self, ListArgs};

/// Time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for the response of a node. A slower node is missing in one sample.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(clap::Args)]
#[command(
    after_help = "On a manager, the containers can be on any node. If a node cannot be reached, the command prints a warning and leaves out its containers."
)]
pub(crate) struct Args {
    #[command(flatten)]
    options: StatsOptions,
    /// Show the containers of all nodes
    #[arg(long, conflicts_with = "containers")]
    cluster: bool,
    /// Show only containers on this node, by hostname or ID
    #[arg(long, value_name = "NODE", conflicts_with = "cluster")]
    node: Option<String>,
    /// Containers or tasks by name or ID, or services, whose running tasks are shown [default: all containers of this node]
    #[arg(value_name = "CONTAINER")]
    containers: Vec<String>,
}

// The options that `compose stats` shares. A doc comment here would replace the help of the commands.
#[derive(clap::Args)]
pub(super) struct StatsOptions {
    /// Show the usage over one second, then exit
    #[arg(long)]
    no_stream: bool,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Format output: table, json, yaml, a Go template, or `table TEMPLATE` with column headers
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Has no effect: containers that do not run use no resources
    #[arg(long, short, hide = true)]
    all: bool,
}

/// Id and host name of a node. The id is absent for this node.
type SampledNode = (Option<NodeId>, String);

pub(crate) async fn run(client: &Client, args: Args) -> Result<u8, Fail> {
    show(client, targets(client, &args).await?, &args.options).await
}

/// Shows the usage of these containers, until all have ended.
pub(super) async fn of_containers(
    client: &Client,
    containers: Vec<Located>,
    options: &StatsOptions,
) -> Result<u8, Fail> {
    let this_host = client.info().await?.hostname;
    let mut targets = BTreeMap::new();
    for located in containers {
        add_target(&mut targets, located, &this_host);
    }
    show(client, targets, options).await
}

fn add_target(targets: &mut BTreeMap<SampledNode, Vec<String>>, located: Located, this_host: &str) {
    let name = match located.node {
        Some(_) => located.node_label.trim_start_matches("node "),
        None => this_host,
    };
    targets
        .entry((located.node, name.to_owned()))
        .or_default()
        .push(located.container);
}

async fn show(
    client: &Client,
    targets: BTreeMap<SampledNode, Vec<String>>,
    args: &StatsOptions,
) -> Result<u8, Fail> {
    let are_named = targets.values().all(|containers| !containers.is_empty());
    let list = ListArgs {
        format: args.format.clone(),
        no_trunc: args.no_trunc,
        ..ListArgs::default()
    };
    let several = targets.keys().any(|(node, _)| node.is_some());
    let terminal = rustix::termios::isatty(rustix::stdio::stdout()) && !args.no_stream;
    let mut warned = BTreeSet::new();
    let mut before = take_sample(client, &targets, args.no_stream, &mut warned).await;
    if before.is_empty() && !targets.is_empty() {
        return Err(Fail::new("no node answered"));
    }
    loop {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let now = take_sample(client, &targets, args.no_stream, &mut warned).await;
        let rows = rows(&before, &now, args.no_trunc);
        if terminal {
            // Move to the top left corner and clear the screen.
            render::text("\u{1b}[H\u{1b}[J");
        }
        render::list(&rows, columns(several), &list)?;
        if args.no_stream || (are_named && rows.is_empty()) {
            return Ok(0);
        }
        before = now;
    }
}

/// Returns the containers to show by node. An empty list stands for all containers of a node.
async fn targets(client: &Client, args: &Args) -> Result<BTreeMap<SampledNode, Vec<String>>, Fail> {
    let mut targets: BTreeMap<SampledNode, Vec<String>> = BTreeMap::new();
    let info = client.control().get_info(GetInfoRequest {}).await?;
    let this_host = info.into_inner().hostname;
    if args.cluster {
        for (node, _) in client.nodes(&[]).await? {
            let hostname = node.description.hostname.clone();
            if node.status.is_away() {
                render::warn(&format!(
                    "node {hostname} is {}: its containers are left out",
                    node.status.state.as_str()
                ));
            } else {
                targets.insert((Some(node.id), hostname), Vec::new());
            }
        }
        return Ok(targets);
    }
    if args.containers.is_empty() {
        let node = match &args.node {
            None => (None, this_host.clone()),
            Some(name) => {
                let node = locate::find_node(client, name).await?;
                (Some(node.id), node.description.hostname.clone())
            }
        };
        targets.insert(node, Vec::new());
    }
    for reference in &args.containers {
        let of_service = if args.node.is_some() {
            None
        } else {
            locate::running_tasks(client, reference).await?
        };
        let found = match of_service {
            None => vec![reference.clone()],
            Some(running) if running.is_empty() => {
                return Err(Fail::new(format!(
                    "no task of {reference} runs: `rswarm service ps {reference}` says why"
                )));
            }
            Some(running) => running.iter().map(|t| t.id.to_string()).collect(),
        };
        for reference in found {
            match locate(client, &reference, args.node.as_deref()).await {
                Ok(located) => add_target(&mut targets, located, &this_host),
                // If the user named a service, its other tasks are still shown.
                Err(error) if args.containers.contains(&reference) => return Err(error),
                Err(error) => render::warn(&error.message),
            }
        }
    }
    Ok(targets)
}

type Sample = BTreeMap<SampledNode, StatsReply>;

/// Reads the usage from all nodes at the same time. Prints a warning for a node that does not respond, unless it is in
/// `warned` since its last response.
async fn take_sample(
    client: &Client,
    targets: &BTreeMap<SampledNode, Vec<String>>,
    with_stopped: bool,
    warned: &mut BTreeSet<SampledNode>,
) -> Sample {
    let calls = targets.iter().map(|(node, containers)| async move {
        let containers = containers.clone();
        let call = async {
            let mut host = client.host_of(node.0);
            Ok::<_, Fail>(
                host.stats(StatsRequest {
                    containers,
                    with_stopped,
                })
                .await?
                .into_inner(),
            )
        };
        let result = tokio::time::timeout(RESPONSE_TIMEOUT, call).await;
        let result = result.unwrap_or_else(|_| Err(Fail::new("no answer in time")));
        (node.clone(), result)
    });
    let mut all = Sample::new();
    for (node, result) in futures::future::join_all(calls).await {
        match result {
            Ok(reply) => {
                warned.remove(&node);
                all.insert(node, reply);
            }
            Err(error) => {
                if warned.insert(node.clone()) {
                    let label = if node.0.is_some() {
                        format!("node {}", node.1)
                    } else {
                        "this node".into()
                    };
                    render::warn(&format!("{label} is left out: {}", error.message));
                }
            }
        }
    }
    all
}

fn columns(several: bool) -> &'static [(&'static str, &'static str)] {
    const ALL: [(&str, &str); 12] = [
        ("CONTAINER ID", "Shown"),
        ("NAME", "Name"),
        ("CPU %", "CPUPerc"),
        ("MEM USAGE / LIMIT", "MemUsage"),
        ("MEM %", "MemPerc"),
        ("NET I/O", "NetIO"),
        ("BLOCK I/O", "BlockIO"),
        ("PIDS", "PIDs"),
        ("CPU LIMIT", "CPULimit"),
        ("THROTTLED", "Throttled"),
        ("OOM KILLS", "OOMKills"),
        ("NODE", "Node"),
    ];
    if several { &ALL } else { &ALL[..11] }
}

fn shown_name(stats: &ContainerStats) -> &str {
    stats.compose_name.as_deref().unwrap_or(&stats.name)
}

/// Returns a row for each container that is in both samples, sorted by node and name.
fn rows(before: &Sample, now: &Sample, no_trunc: bool) -> Vec<Value> {
    let mut rows = Vec::new();
    for (node, reply) in now {
        let Some(old) = before.get(node) else { continue };
        let wall_ns = reply.read_at_ns.saturating_sub(old.read_at_ns).max(1);
        let mut list: Vec<&ContainerStats> = reply.containers.iter().collect();
        list.sort_by(|a, b| (shown_name(a), &a.id).cmp(&(shown_name(b), &b.id)));
        for stats in list {
            if let Some(then) = old.containers.iter().find(|o| o.id == stats.id) {
                rows.push(row(then, stats, wall_ns, &node.1, no_trunc));
            }
        }
    }
    rows
}

fn row(then: &ContainerStats, now: &ContainerStats, wall_ns: u64, node: &str, no_trunc: bool) -> Value {
    let cpu = now.cpu_ns.saturating_sub(then.cpu_ns) as f64 * 100.0 / wall_ns as f64;
    let limit = now.memory_limit_bytes.max(1);
    let memory = now.memory_bytes as f64 * 100.0 / limit as f64;
    let binary = |n| render::bytes(n, 1024, 4);
    let decimal = |n| render::bytes(n, 1000, 3);
    let disk = match (now.disk_read_bytes, now.disk_written_bytes) {
        (Some(read), Some(written)) => format!("{} / {}", decimal(read), decimal(written)),
        // Some kernels do not count disk usage. That must not look like 0 bytes.
        _ => "--".into(),
    };
    let throttling = |stats: &ContainerStats| Throttling {
        ns: stats.throttled_ns,
        periods: stats.throttled_periods,
    };
    let throttled = f64::from(throttling(now).share_since(throttling(then), wall_ns)) / 10.0;
    // A node of an earlier release reports neither the limit nor the kills. The limit has the unit of the use.
    let cpu_limit = match now.cpu_limit {
        None => "--".into(),
        Some(0) => "none".into(),
        Some(limit) => format!("{}%", limit as f64 / 1e7),
    };
    let kills = now
        .memory_kills
        .map_or_else(|| "--".into(), |kills| kills.to_string());
    json!({
        "Container": now.id, "ID": now.id, "Shown": render::short(&now.id, no_trunc), "Name": shown_name(now),
        "CPUPerc": format!("{cpu:.2}%"), "MemPerc": format!("{memory:.2}%"),
        "MemUsage": format!("{} / {}", binary(now.memory_bytes), binary(now.memory_limit_bytes)),
        "NetIO": format!("{} / {}", decimal(now.received_bytes), decimal(now.sent_bytes)),
        "BlockIO": disk, "PIDs": now.pids.to_string(), "Node": node,
        "CPULimit": cpu_limit, "Throttled": format!("{throttled:.0}%"), "OOMKills": kills,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stats(cpu_ns: u64) -> ContainerStats {
        ContainerStats {
            id: "0123456789abcdef".into(),
            name: "shop_web.1.x".into(),
            compose_name: Some("shop-web-1".into()),
            cpu_ns,
            memory_bytes: 64 << 20,
            memory_limit_bytes: 256 << 20,
            pids: 3,
            cpu_limit: Some(1_500_000_000),
            throttled_ns: cpu_ns / 6,
            throttled_periods: cpu_ns / 100_000_000,
            memory_kills: Some(2),
            received_bytes: 1500,
            sent_bytes: 2_000_000,
            disk_read_bytes: Some(0),
            disk_written_bytes: Some(4096),
            ..ContainerStats::default()
        }
    }

    #[test]
    fn the_usage_is_that_between_two_samples() {
        let row = row(
            &stats(1_000_000_000),
            &stats(2_500_000_000),
            1_000_000_000,
            "h1",
            false,
        );
        for (field, wanted) in [
            ("Shown", "0123456789ab"),
            ("CPUPerc", "150.00%"),
            ("MemUsage", "64MiB / 256MiB"),
            ("MemPerc", "25.00%"),
            ("NetIO", "1.5kB / 2MB"),
            ("BlockIO", "0B / 4.1kB"),
            ("PIDs", "3"),
            ("CPULimit", "150%"),
            ("Throttled", "25%"),
            ("OOMKills", "2"),
            ("Name", "shop-web-1"),
            ("Node", "h1"),
        ] {
            assert_eq!(row[field], wanted, "{field}");
        }
        let of_old_node = ContainerStats::default();
        let unknown = super::row(&of_old_node, &of_old_node, 1, "", false);
        assert_eq!([&unknown["CPULimit"], &unknown["OOMKills"]], ["--"; 2]);
        let mut uncounted = stats(0);
        uncounted.disk_read_bytes = None;
        assert_eq!(super::row(&stats(0), &uncounted, 1, "", false)["BlockIO"], "--");
    }

    #[test]
    fn a_new_container_appears_after_two_samples() {
        let sample = |ids: &[&str], at| {
            let containers = ids.iter().map(|id| ContainerStats {
                id: (*id).into(),
                ..stats(0)
            });
            let reply = StatsReply {
                containers: containers.collect(),
                read_at_ns: at,
                ..StatsReply::default()
            };
            Sample::from([((None, String::new()), reply)])
        };
        let ids = |rows: Vec<Value>| {
            rows.iter()
                .map(|r| r["ID"].as_str().unwrap_or_default().to_owned())
                .collect::<Vec<_>>()
        };
        assert_eq!(
            ids(rows(&sample(&["a", "b"], 1), &sample(&["b", "c"], 2), false)),
            ["b"]
        );
        assert_eq!(
            ids(rows(&Sample::new(), &sample(&["b"], 2), false)),
            Vec::<String>::new()
        );
    }
}
