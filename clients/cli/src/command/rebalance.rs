//! `service rebalance`: spreads the tasks of one service, or those of all services.

use std::time::{Duration, Instant};

use client::calls::{OUTAGE_MAX, may_pass};
use model::object::Object;
use model::units::parse_duration;
use proto::control::{GetRequest, RebalanceServiceReply, RebalanceServiceRequest};
use proto::types::Kind;
use tonic::Code;

use crate::client::{Client, Fail};
use crate::progress::TIMED_OUT;
use crate::render;

/// Pause between two looks at a task that moves.
const POLL: Duration = Duration::from_millis(500);
/// Maximum number of requests of `--all`. Each moves up to 100 tasks of a service, and the last one finds nothing to move.
const ROUNDS_MAX: usize = 20;

#[derive(clap::Args)]
pub(crate) struct RebalanceArgs {
    /// Rebalance all services whose tasks are interchangeable, and wait until the tasks have moved
    #[arg(long)]
    all: bool,
    /// Maximum number of tasks of a service that move to other nodes at the same time
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    parallelism: u32,
    /// Show the tasks that would move, without moving them
    #[arg(long)]
    dry_run: bool,
    /// Stop the wait of --all after this time, such as 5m, and exit with code 4; the moves go on [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "service")]
    timeout: Option<Duration>,
    /// Service to rebalance, by name or ID
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    service: Option<String>,
}

/// Runs the command, and returns its exit code.
pub(super) async fn run(client: &Client, args: RebalanceArgs) -> Result<u8, Fail> {
    let request = RebalanceServiceRequest {
        reference: args.service.unwrap_or_default(),
        parallelism: args.parallelism,
        dry_run: args.dry_run,
        all: args.all,
    };
    if args.all && !args.dry_run {
        let moves = Box::pin(move_all(client, &request));
        let Ok(result) = tokio::time::timeout(args.timeout.unwrap_or(Duration::MAX), moves).await else {
            render::progress("The time is over, and the tasks move on: repeat the command to wait for them");
            return Ok(TIMED_OUT);
        };
        return result.map(|()| 0);
    }
    let reply = begin(client, &request).await?;
    reply.warnings.iter().for_each(|text| render::warn(text));
    let name = if args.all {
        "All services"
    } else {
        &request.reference
    };
    let verb = if args.dry_run { "would move" } else { "to move" };
    render::progress(&format!("{name}: {} {verb}", render::tasks(reply.tasks.len())));
    if reply.tasks.is_empty() && !args.all {
        render::progress("A task with a volume stays with its data: `rswarm volume move` moves both");
    }
    Ok(0)
}

/// Asks for the moves. Prints the tasks and the nodes that they leave.
async fn begin(client: &Client, request: &RebalanceServiceRequest) -> Result<RebalanceServiceReply, Fail> {
    let reply = client
        .control()
        .rebalance_service(request.clone())
        .await?
        .into_inner();
    let nodes = client.nodes(&[]).await?;
    for id in &reply.tasks {
        if let Some(Object::Task(task)) = task(client, id).await? {
            let host = nodes.iter().find(|(n, _)| Some(n.id) == task.node);
            let host = host.map_or("a node that is gone", |(n, _)| n.description.hostname.as_str());
            render::line(format!("{} leaves {host}", task.name()));
        }
    }
    Ok(reply)
}

/// Moves tasks until the leader names none.
async fn move_all(client: &Client, request: &RebalanceServiceRequest) -> Result<(), Fail> {
    let mut moved = 0;
    for _ in 0..ROUNDS_MAX {
        let reply = begin(client, request).await?;
        if reply.tasks.is_empty() {
            reply.warnings.iter().for_each(|text| render::warn(text));
            render::progress(&format!("All services: {} moved", render::tasks(moved)));
            return Ok(());
        }
        let mut stayed = Vec::new();
        for id in &reply.tasks {
            while let Some(Object::Task(task)) = task(client, id).await? {
                if !task.is_live() {
                    render::progress(&format!("{} has moved", task.name()));
                    break;
                }
                if task.moving == 0 {
                    stayed.push(format!(
                        "{} (rswarm service ps {})",
                        task.name(),
                        task.service_name
                    ));
                    break;
                }
                tokio::time::sleep(POLL).await;
            }
        }
        if !stayed.is_empty() {
            return Err(Fail::new(format!(
                "these tasks stay on their nodes, because their replacements did not become ready: {}",
                stayed.join(", ")
            )));
        }
        moved += reply.tasks.len();
    }
    Err(Fail::new(format!(
        "the services are still uneven after {moved} moves: look for tasks that fail with `rswarm status`, and repeat the command"
    )))
}

/// Reads a task, also across an election; `None` if it is gone.
async fn task(client: &Client, id: &str) -> Result<Option<Object>, Fail> {
    let began = Instant::now();
    loop {
        let request = GetRequest {
            kind: Kind::Task.into(),
            reference: id.to_owned(),
        };
        match client.control().get(request).await {
            Ok(reply) => return Ok(Some(reply.into_inner().try_into()?)),
            Err(status) if status.code() == Code::NotFound => return Ok(None),
            Err(status) if may_pass(&status) && began.elapsed() < OUTAGE_MAX => {
                tokio::time::sleep(POLL).await
            }
            Err(status) => return Err(status.into()),
        }
    }
}
