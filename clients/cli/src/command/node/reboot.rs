//! `node reboot`: begins, follows or cancels the round in which the leader reboots hosts one by one.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use client::calls::{OUTAGE_MAX, may_pass};
use proto::control::reboot_progress::State;
use proto::control::reboot_turn_progress::Phase;
use proto::control::{
    CancelRebootsRequest, GetRebootsRequest, RebootNodesReply, RebootNodesRequest, RebootProgress,
};

use super::resolve_self;
use crate::client::{Client, Fail};
use crate::render;

/// Interval between two questions about the round.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Shortest time between two lines about one phase. Its details can change with each task.
const DETAIL_INTERVAL: Duration = Duration::from_secs(5);
/// The way back to a round after the command has ended.
const FOLLOW: &str = "`rswarm node reboot --follow` shows it again";

#[derive(clap::Args)]
#[command(
    group(clap::ArgGroup::new("subject").required(true)),
    after_help = "\
The leader takes one node at a time, workers first. Tasks without data move to other nodes, and so do volumes with a standby. All other \
tasks stop, and wait for their node. The next turn begins when the host is back, its services run, and no standby is late.

The round goes on without this command. It fails after an hour without progress. Each daemon needs the option --reboot-command, which \
the packages set."
)]
pub(crate) struct RebootArgs {
    /// Reboot all nodes of the cluster
    #[arg(long, group = "subject")]
    all: bool,
    /// End the round in progress; a host that already has its order still reboots
    #[arg(long, group = "subject", conflicts_with_all = ["dry_run", "force", "detach"])]
    cancel: bool,
    /// Follow the round in progress, or show the result of the last one
    #[arg(long, group = "subject", conflicts_with_all = ["dry_run", "force", "detach"])]
    follow: bool,
    /// Show the order and the services that will be down, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    force: bool,
    /// Exit as soon as the round has begun
    #[arg(long, short)]
    detach: bool,
    /// Nodes to reboot, by hostname or ID, or `self` for this node
    #[arg(value_name = "NODE", group = "subject")]
    nodes: Vec<String>,
}

pub(super) async fn run(client: &Client, args: &RebootArgs) -> Result<u8, Fail> {
    if args.cancel {
        let round = client.reboots().cancel_reboots(CancelRebootsRequest {}).await?;
        render::line(&round.get_ref().summary);
        return Ok(0);
    }
    if args.follow {
        return follow(client, next_look(client).await?).await;
    }
    let mut references = Vec::new();
    for name in &args.nodes {
        references.push(resolve_self(client, name).await?);
    }
    let mut request = RebootNodesRequest {
        references,
        all: args.all,
        dry_run: true,
    };
    let mut reply = client.reboots().reboot_nodes(request.clone()).await?.into_inner();
    if reply.was_running {
        render::line("This round is already in progress.");
    } else {
        announce(&reply);
    }
    if args.dry_run {
        return Ok(0);
    }
    if !reply.was_running {
        if !args.force && !render::confirm("This reboots these hosts, one at a time.")? {
            return Ok(1);
        }
        request.dry_run = false;
        reply = client.reboots().reboot_nodes(request).await?.into_inner();
    }
    if args.detach {
        render::line(format!("The round goes on in the background: {FOLLOW}."));
        return Ok(0);
    }
    follow(client, reply.round.unwrap_or_default()).await
}

/// Prints the order of the turns, and their effects.
fn announce(reply: &RebootNodesReply) {
    let turns = reply.round.iter().flat_map(|round| &round.turns);
    let hosts = Vec::from_iter(turns.map(|turn| turn.hostname.as_str()));
    render::line(format!("Order: {}", hosts.join(", ")));
    if reply.outages.is_empty() {
        render::line("No service will be down for a reboot.");
    } else {
        let titles = ["SERVICE", "DOWN WITH", "REASON"].map(String::from).to_vec();
        let rows = (reply.outages.iter())
            .map(|own| vec![own.service.clone(), own.hostnames.join(", "), own.reason.clone()]);
        render::table(std::iter::once(titles).chain(rows).collect(), false);
    }
    render::line("Containers without a service stop with their host, and follow their restart policy.");
    reply.warnings.iter().for_each(|text| render::warn(text));
}

/// Prints each step of a round until its end.
async fn follow(client: &Client, mut round: RebootProgress) -> Result<u8, Fail> {
    let own_id = resolve_self(client, "self").await.unwrap_or_default();
    let has_turn =
        (round.turns.iter()).any(|turn| turn.node_id == own_id && turn.phase() < Phase::Recovering);
    if has_turn {
        render::progress(&format!(
            "The round goes on if this command ends with its host: {FOLLOW}."
        ));
    }
    let mut shown: BTreeMap<String, (String, String, Instant)> = BTreeMap::new();
    loop {
        for turn in round
            .turns
            .iter()
            .filter(|turn| turn.phase() != Phase::Waiting || !turn.detail.is_empty())
        {
            let is_news = shown.get(&turn.node_id).is_none_or(|(phase, detail, at)| {
                *phase != turn.phase_name
                    || (*detail != turn.detail && !turn.detail.is_empty() && at.elapsed() >= DETAIL_INTERVAL)
            });
            if is_news {
                let separator = if turn.detail.is_empty() { "" } else { ": " };
                render::progress(&format!(
                    "{}: {}{separator}{}",
                    turn.hostname, turn.phase_name, turn.detail
                ));
                let seen = (turn.phase_name.clone(), turn.detail.clone(), Instant::now());
                shown.insert(turn.node_id.clone(), seen);
            }
        }
        match round.state() {
            State::Running => {}
            State::Failed | State::Cancelled => return Err(Fail::new(round.summary)),
            State::None | State::Done => {
                render::line(&round.summary);
                return Ok(0);
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let next = next_look(client).await?;
        if next.started_at_ms != round.started_at_ms {
            return Err(Fail::new(format!(
                "the round has ended, and another one has begun: {FOLLOW}"
            )));
        }
        round = next;
    }
}

/// Asks for the round. The question is repeated through the reboot of a manager that the cluster needs.
async fn next_look(client: &Client) -> Result<RebootProgress, Fail> {
    let (began, mut is_told) = (Instant::now(), false);
    loop {
        match client.reboots().get_reboots(GetRebootsRequest {}).await {
            Ok(round) => return Ok(round.into_inner()),
            Err(status) if may_pass(&status) && began.elapsed() < OUTAGE_MAX => {
                if began.elapsed() >= DETAIL_INTERVAL && !std::mem::replace(&mut is_told, true) {
                    render::progress("waiting for a manager to answer");
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Err(status) => {
                return Err(Fail::new(format!(
                    "cannot follow the round, which may go on: {}: {FOLLOW}",
                    Fail::from(status).message
                )));
            }
        }
    }
}
