//! `capacity`: shows the resources of each node, and what its loss would stop.

use client::capacity::{self, FIGURES, LossVerdict, NO_QUORUM, PARTIAL};
use proto::control::{CapacityReply, CapacityRequest, Lack, Lacks, NodeCapacity, Supply};
use serde_json::{Value, json};

use super::stack::preview::CHANGES;
use super::stack::preview::Output;
use crate::client::{Client, Fail};
use crate::render::{self, one_line};

#[derive(clap::Args)]
#[command(
    after_help = "The command changes nothing. FREE is neither reserved nor used. Exit code 0: all services survive the loss of any one node; \
                  5: some do not; 1: the command cannot tell."
)]
pub(crate) struct Args {
    #[command(flatten)]
    output: Output,
}

pub(crate) async fn run(client: &Client, args: Args) -> Result<u8, Fail> {
    let reply = client
        .usage()
        .get_capacity(CapacityRequest {})
        .await?
        .into_inner();
    let (verdict, summary) = capacity::summary(&reply);
    if args.output.is_json() {
        render::line(json(&reply, verdict).to_string());
    } else {
        render::table(table(&reply), false);
        losses(&reply).iter().for_each(render::line);
        render::line(format!("\n{summary}"));
        if reply.is_partial {
            render::line(PARTIAL);
        }
    }
    Ok(match verdict {
        LossVerdict::Harmful => CHANGES,
        LossVerdict::Unchecked => 1,
        LossVerdict::Safe | LossVerdict::Down => 0,
    })
}

fn table(reply: &CapacityReply) -> Vec<Vec<String>> {
    let headings = ["Node", "Resource"].into_iter().chain(FIGURES).chain(["If lost"]);
    let mut rows = vec![headings.map(str::to_uppercase).collect()];
    for node in &reply.nodes {
        let closed = if node.takes_tasks { "" } else { " (takes no tasks)" };
        let mut once = Some((format!("{}{closed}", node.hostname), capacity::verdict(node).1));
        for (resource, figures) in capacity::figures(reply, node) {
            let (name, loss) = once.take().unwrap_or_default();
            rows.push(
                [name, resource.into()]
                    .into_iter()
                    .chain(figures)
                    .chain([loss])
                    .collect(),
            );
        }
    }
    rows
}

/// A paragraph for the tasks without a node, and one for each loss that would do harm.
fn losses(reply: &CapacityReply) -> Vec<String> {
    let mut lines = Vec::new();
    let mut paragraph = |title: String, ends_quorum: bool, lacks: Option<&Lacks>| {
        let Some(lacks) = lacks.filter(|_| ends_quorum || capacity::count(lacks) > 0) else {
            return;
        };
        lines.extend([String::new(), title]);
        lines.extend(ends_quorum.then(|| format!("  {NO_QUORUM}")));
        for lack in &lacks.listed {
            let (extent, reason) = (capacity::extent(lack), one_line(&lack.reason));
            lines.push(format!("  {} {extent}: {reason}", lack.service));
        }
        lines.extend((lacks.more > 0).then(|| format!("  and {} more", lacks.more)));
    };
    paragraph("Now:".into(), false, reply.unplaced.as_ref());
    for node in &reply.nodes {
        let title = format!("Without {}:", one_line(&node.hostname));
        paragraph(title, node.ends_quorum, node.lacks.as_ref());
    }
    lines
}

/// `null` stands for an answer that is not known.
fn survives(verdict: LossVerdict) -> Option<bool> {
    match verdict {
        LossVerdict::Safe => Some(true),
        LossVerdict::Harmful => Some(false),
        LossVerdict::Unchecked | LossVerdict::Down => None,
    }
}

fn json(reply: &CapacityReply, verdict: LossVerdict) -> Value {
    let supply = |supply: Option<Supply>| {
        let own = supply.unwrap_or_default();
        json!({"Present": own.present, "Reserved": own.reserved, "Used": own.used, "Free": own.free})
    };
    let lack = |lack: &Lack| {
        json!({
            "Service": lack.service,
            "Kind": capacity::risk_words(lack.kind()).0,
            "Tasks": lack.tasks,
            "TasksLeft": lack.left,
            "Reason": lack.reason,
        })
    };
    let listed = |all: &Option<Lacks>| Vec::from_iter(all.iter().flat_map(|all| &all.listed).map(lack));
    let more = |all: &Option<Lacks>| all.as_ref().map_or(0, |all| all.more);
    let node = |node: &NodeCapacity| {
        let verdict = capacity::verdict(node).0;
        json!({
            "ID": node.id,
            "Hostname": node.hostname,
            "IsDown": verdict == LossVerdict::Down,
            "TakesTasks": node.takes_tasks,
            "NanoCPUs": supply(node.nano_cpus),
            "MemoryBytes": supply(node.memory_bytes),
            "DiskBytes": supply(node.disk_bytes),
            "Loss": {
                "Survives": survives(verdict),
                "KeepsQuorum": !node.ends_quorum,
                "Risks": survives(verdict).map(|_| listed(&node.lacks)),
                "MoreRisks": more(&node.lacks),
            },
        })
    };
    json!({
        "Survives": survives(verdict),
        "SeesAllStacks": !reply.is_partial,
        "Nodes": Vec::from_iter(reply.nodes.iter().map(node)),
        "Unplaced": listed(&reply.unplaced),
        "MoreUnplaced": more(&reply.unplaced),
    })
}
