//! `node`: lists, changes, drains, reboots and removes nodes.

mod reboot;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::calls::{CallError, OUTAGE_MAX};
use client::docker;
use client::drain::{TasksLeft, count, tasks_left, tasks_on, why_tasks_stay};
use client::status::manager_status;
use model::object::{Availability, Cluster, Drain, Node, NodeRole, NodeSpec, Object};
use model::spec::UpdateOrder;
use model::units::{format_duration, parse_duration};
use proto::control::GetInfoRequest;
use proto::identity::digest;
use proto::types::Kind;
use serde_json::json;

use crate::choice::choice;
use crate::client::{Client, Fail};
use crate::command::remove::remove_each;
use crate::command::service_list::{TASK_FILTERS, task_rows};
use crate::command::swarm;
use crate::command::volume;
use crate::pretty;
use crate::progress::TIMED_OUT;
use crate::render::{self, InspectArgs, Inspected, ListArgs};

/// Interval between the questions why tasks stay on a drained node.
const WHY_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between checks of a drained node.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Manage nodes
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// List nodes
    #[command(
        alias = "list",
        after_help = "Keys of --filter: id, name, label, node.label, role, membership"
    )]
    Ls(ListArgs),
    /// Display detailed information on one or more nodes
    Inspect {
        /// Nodes to inspect, by hostname or ID, or `self` for this node
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
        #[command(flatten)]
        how: InspectArgs,
    },
    /// Update a node
    Update {
        /// Availability of the node: active, pause (no new tasks) or drain (its tasks move to other nodes, see `rswarm node drain`)
        #[arg(long, value_name = "AVAILABILITY", value_parser = choice(swarm::AVAILABILITY), hide_possible_values = true)]
        availability: Option<Availability>,
        /// Role of the node: worker or manager
        #[arg(long, value_name = "ROLE", value_parser = choice(swarm::ROLE), hide_possible_values = true)]
        role: Option<NodeRole>,
        /// Add or update a node label (repeatable)
        #[arg(long, value_name = "KEY=VALUE")]
        label_add: Vec<String>,
        /// Remove a node label (repeatable)
        #[arg(long, value_name = "KEY")]
        label_rm: Vec<String>,
        /// Node to update, by hostname or ID, or `self` for this node
        node: String,
    },
    /// List the tasks of a node
    #[command(after_help = TASK_FILTERS)]
    Ps {
        #[command(flatten)]
        list: ListArgs,
        /// Node whose tasks are listed, by hostname or ID, or `self` for this node
        #[arg(default_value = "self")]
        node: String,
    },
    /// Promote one or more nodes to managers
    Promote {
        /// Nodes to promote, by hostname or ID, or `self` for this node
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Demote one or more managers to workers
    Demote {
        /// Managers to demote, by hostname or ID, or `self` for this node
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Move the tasks of a node to other nodes
    #[command(after_help = "\
With start-first, a task that is ready keeps running until its replacement is ready on another node. The update parallelism of a service \
limits how many of its tasks move at the same time. Tasks that are not ready are stopped at once.

Some tasks must not run twice, and stop first: for example those with a writable mount or with --on-disconnect stop-after, and the only \
task of a service without ports. They wait while too many other tasks of their service are missing.

A running attempt of a job stays until its end, or until the deadline.

A volume of a service moves with its tasks. They run on while its files are copied, and stop for the last changes.

A task that no other node can take stays until the deadline: `rswarm service ps` and `rswarm service why` show the reason. \
`rswarm node update --availability active` ends the drain.")]
    Drain {
        /// Order in which a task moves: start-first (start its replacement, then stop it) or stop-first (as Docker does)
        #[arg(long = "order", value_name = "ORDER", default_value = "start-first")]
        how: String,
        /// Stop the tasks that are left after this time, such as 5m [default: keep tasks that no other node can take]
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        deadline: Option<Duration>,
        /// Wait until no service has a task on the node any more, and no volume is moving
        #[arg(long)]
        wait: bool,
        /// Stop waiting after this time, such as 10m, and exit with code 4; the node stays drained [default: no limit]
        #[arg(long, value_name = "DURATION", requires = "wait", value_parser = parse_duration)]
        timeout: Option<Duration>,
        /// Node to drain, by hostname or ID, or `self` for this node
        node: String,
    },
    /// Reboot hosts one by one, and keep the services running
    Reboot(reboot::RebootArgs),
    /// Remove one or more nodes that are down from the cluster
    #[command(alias = "remove")]
    Rm {
        /// Remove a node although it is not down
        #[arg(long, short)]
        force: bool,
        /// Nodes to remove, by hostname or ID
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
}

/// Replaces `self` by the id of this node.
async fn resolve_self(client: &Client, reference: &str) -> Result<String, Fail> {
    if reference != "self" {
        return Ok(reference.to_owned());
    }
    Ok(client
        .control()
        .get_info(GetInfoRequest {})
        .await?
        .into_inner()
        .node_id)
}

/// Returns whether the node has a certificate of the current authority, in Docker's words.
fn tls_status(node: &Node, cluster: &Cluster) -> &'static str {
    match node.identity.issuer.as_str() {
        "" => "Unknown",
        issuer if issuer == digest(&cluster.security.signing().certificate) => "Ready",
        _ => "Needs Rotation",
    }
}

/// Parses the order in which a drain replaces tasks.
fn order(text: &str) -> Result<UpdateOrder, Fail> {
    match text {
        "stop-first" => Ok(UpdateOrder::StopFirst),
        "start-first" => Ok(UpdateOrder::StartFirst),
        other => Err(Fail::new(format!(
            "there is no order {other}: use stop-first or start-first"
        ))),
    }
}

/// Changes the spec of a node, and prints the warnings. Returns the node before the change.
async fn update_spec(
    client: &Client,
    reference: &str,
    edit: impl Fn(&mut NodeSpec) -> Result<(), Fail>,
) -> Result<Arc<Node>, Fail> {
    let (node, warnings) = client::nodes::update_spec(client, reference, edit).await?;
    warnings.iter().for_each(|w| render::warn(w));
    Ok(node)
}

/// Warns about the state of the whole cluster only at the end, because the next node may change it, as with the number of managers.
async fn set_role(client: &Client, nodes: &[String], role: NodeRole) -> Result<(), Fail> {
    let mut of_cluster = Vec::new();
    let result = set_each_role(client, nodes, role, &mut of_cluster).await;
    of_cluster.iter().for_each(|w| render::warn(w));
    result
}

/// `of_cluster` gets those warnings of the last change that `rswarm info` shows too.
async fn set_each_role(
    client: &Client,
    nodes: &[String],
    role: NodeRole,
    of_cluster: &mut Vec<String>,
) -> Result<(), Fail> {
    for name in nodes {
        let reference = resolve_self(client, name).await?;
        let edit = |spec: &mut NodeSpec| -> Result<(), Fail> {
            spec.role = role;
            Ok(())
        };
        let (before, warnings) = client::nodes::update_spec(client, &reference, edit).await?;
        if before.spec.role != role {
            let info = client.control().get_info(GetInfoRequest {}).await;
            let standing = info.map(|info| info.into_inner().warnings).unwrap_or_default();
            let (lasting, of_node): (Vec<_>, Vec<_>) =
                warnings.into_iter().partition(|w| standing.contains(w));
            of_node.iter().for_each(|w| render::warn(w));
            *of_cluster = lasting;
        }
        render::line(match (before.spec.role == role, role) {
            (true, NodeRole::Manager) => format!("Node {name} is already a manager."),
            (true, NodeRole::Worker) => format!("Node {name} is already a worker."),
            (false, NodeRole::Manager) => format!("Node {name} promoted to a manager in the swarm."),
            (false, NodeRole::Worker) => format!("Manager {name} demoted in the swarm."),
        });
    }
    Ok(())
}

async fn drain(
    client: &Client,
    name: &str,
    how: Drain,
    (wait, timeout): (bool, Option<Duration>),
) -> Result<u8, Fail> {
    let node = update_spec(client, &resolve_self(client, name).await?, |spec| {
        (spec.availability, spec.drain) = (Availability::Drain, Some(how));
        Ok(())
    })
    .await?;
    if wait && !wait_until_empty(client, &node, timeout).await? {
        return Ok(TIMED_OUT);
    }
    if wait {
        render::progress(&format!("{}: no task is left", node.description.hostname));
    }
    render::line(name);
    Ok(0)
}

/// Waits until a node runs no tasks, and shows the progress. Returns false after the time limit.
async fn wait_until_empty(client: &Client, node: &Node, timeout: Option<Duration>) -> Result<bool, Fail> {
    let began = Instant::now();
    let host = &node.description.hostname;
    let (mut last, mut asked_at, mut told) = (String::new(), began, Vec::new());
    let mut moves = volume::drain::DrainedVolumes::new(node.id);
    let mut heard_at = began;
    loop {
        let look = async {
            let left = tasks_on(client, node.id).await?;
            let text = format!("{} ({})", count(&left), describe_left(client, &left).await?);
            Ok::<_, Fail>((left, text, moves.look(client).await?))
        };
        let has_time =
            || heard_at.elapsed() < OUTAGE_MAX && timeout.is_none_or(|limit| began.elapsed() < limit);
        let (left, text, is_moving) = match look.await {
            Err(error) if error.is_outage() && has_time() => {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            seen => seen?,
        };
        heard_at = Instant::now();
        if left.is_empty() && !is_moving {
            return moves.failure.take().map_or(Ok(true), |why| Err(Fail::new(why)));
        }
        if text != last && !left.is_empty() {
            moves.suspend(|| render::progress(&format!("{host}: {text} left")));
            last.clone_from(&text);
        }
        if asked_at.elapsed() >= WHY_INTERVAL {
            let waits = why_tasks_stay(client, &left).await;
            for why in waits.iter().filter(|why| !told.contains(*why)) {
                moves.suspend(|| render::progress(why));
            }
            (asked_at, told) = (Instant::now(), waits);
        }
        if let Some(limit) = timeout.filter(|limit| began.elapsed() > *limit) {
            let limit = format_duration(limit);
            drop(moves);
            if is_moving {
                render::progress(&format!(
                    "{host} is drained, but volumes still move after {limit}: rswarm volume ls --cluster shows how far they are"
                ));
                return Ok(false);
            }
            render::progress(&format!(
                "{host} is not empty after {limit}, and has {text} left. The drain goes on: rswarm service why SERVICE says why, \
                 and rswarm node drain --deadline ends the wait for it"
            ));
            return Ok(false);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Describes the remaining tasks of each service. A note marks services with an active update, which replaces all their
/// tasks anyway.
async fn describe_left(client: &Client, left: &TasksLeft) -> Result<String, Fail> {
    let services = client.list(Kind::Service, &[]).await?;
    let is_updated = |name: &str| {
        services.iter().any(|object| {
            let Object::Service(service) = object else {
                return false;
            };
            let active = service.update.as_ref().is_some_and(|u| u.state.is_active());
            service.spec.name == name && active
        })
    };
    let each = left.iter().map(|(name, n)| {
        if is_updated(name) {
            format!("{name} {n}, which is being updated and moves with that")
        } else {
            format!("{name} {n}")
        }
    });
    Ok(each.collect::<Vec<_>>().join("; "))
}

/// Returns the output of `inspect` for a node.
pub(crate) async fn inspect_node(client: &Client, node: &Node) -> Result<Inspected, Fail> {
    let left = tasks_left(client, node).await?;
    let manager = client.manager(node).await?;
    let mut value = docker::node(node, manager.as_ref());
    if let Some(left) = &left {
        // The number of remaining tasks by service.
        value["Draining"] = json!(left);
    }
    let pretty = pretty::node(node, manager.as_ref(), &left.unwrap_or_default());
    Ok(Inspected::new(value, pretty))
}

pub(crate) async fn run(client: &Client, command: Command) -> Result<u8, Fail> {
    match command {
        Command::Ls(args) => {
            let own_id = resolve_self(client, "self").await?;
            let cluster = client.cluster().await?;
            let nodes = client.nodes(&args.filter).await?;
            let round = cluster.reboots.as_ref().filter(|round| round.is_running());
            let mut left = BTreeMap::new();
            for (node, _) in &nodes {
                left.insert(node.id, tasks_left(client, node).await?.unwrap_or_default());
            }
            let rows: Vec<_> = nodes
                .iter()
                .map(|(n, manager)| {
                    let id = n.id.to_string();
                    let mark = if id == own_id { " *" } else { "" };
                    let (availability, shown) = (docker::availability(n), client::drain::availability(n, &left[&n.id]));
                    json!({
                        "ID": id, "Shown": format!("{id}{mark}"), "Self": id == own_id, "Hostname": n.description.hostname, "Status": docker::state(n),
                        "DataPlane": docker::data_plane(n), "Disk": docker::disk(n),
                        "Availability": availability, "AvailabilityShown": shown, "ManagerStatus": manager_status(n, manager.as_ref()),
                        "TLSStatus": tls_status(n, &cluster), "EngineVersion": n.description.engine_version, "Address": n.description.address,
                        "Reboot": round.and_then(|round| round.turn_of(n.id)).map_or("", |turn| turn.phase.as_str()),
                    })
                })
                .collect();
            let mut columns = vec![
                ("ID", "Shown"),
                ("HOSTNAME", "Hostname"),
                ("STATUS", "Status"),
                ("AVAILABILITY", "AvailabilityShown"),
                ("MANAGER STATUS", "ManagerStatus"),
                ("ENGINE VERSION", "EngineVersion"),
            ];
            if round.is_some() {
                columns.insert(4, ("REBOOT", "Reboot"));
            }
            // These columns appear only if a node has a problem.
            if nodes.iter().any(|(n, _)| !n.status.unreached.is_empty()) {
                columns.insert(3, ("DATA PLANE", "DataPlane"));
            }
            if nodes.iter().any(|(n, _)| n.description.disk_is_short) {
                columns.insert(3, ("DISK", "Disk"));
            }
            render::list(&rows, &columns, &args)?;
        }
        Command::Inspect { nodes, how } => {
            let mut values = Vec::new();
            for node in &nodes {
                if let Object::Node(n) = client.get(Kind::Node, &resolve_self(client, node).await?).await? {
                    values.push(inspect_node(client, &n).await?);
                }
            }
            render::inspect(values, &how)?;
        }
        Command::Update {
            availability,
            role,
            label_add,
            label_rm,
            node,
        } => {
            let reference = resolve_self(client, &node).await?;
            update_spec(client, &reference, |spec| {
                spec.availability = availability.unwrap_or(spec.availability);
                spec.role = role.unwrap_or(spec.role);
                for label in &label_add {
                    let (k, v) = label.split_once('=').unwrap_or((label, ""));
                    spec.labels.insert(k.into(), v.into());
                }
                for label in &label_rm {
                    if spec.labels.remove(label).is_none() {
                        return Err(Fail::new(format!("node {node} has no label {label}")));
                    }
                }
                Ok(())
            })
            .await?;
            render::line(&node);
        }
        Command::Promote { nodes } => set_role(client, &nodes, NodeRole::Manager).await?,
        Command::Demote { nodes } => set_role(client, &nodes, NodeRole::Worker).await?,
        Command::Drain {
            how,
            deadline,
            wait,
            timeout,
            node,
        } => {
            let how = Drain {
                order: order(&how)?,
                deadline,
                deadline_at: None,
            };
            return drain(client, &node, how, (wait, timeout)).await;
        }
        Command::Reboot(args) => return reboot::run(client, &args).await,
        Command::Ps { mut list, node } => {
            list.filter
                .push(format!("node={}", resolve_self(client, &node).await?));
            task_rows(client, &list).await?;
        }
        Command::Rm { force, nodes } => {
            remove_each(client, Kind::Node, &nodes, force).await?;
        }
    }
    Ok(0)
}
