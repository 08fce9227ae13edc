//! Begins and cancels a round at the request of an operator.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::Timestamp;
use model::object::{Key, Node, RebootOutcome, RebootPhase, RebootRound, RebootTurn};

use super::outages::{self, Outage};
use super::steps::{end, store};
use super::waits::{RebootFacts, late_standby, obstacle, rank};
use crate::decision::{Admitted, Refusal};
use crate::state::{Kind, Scratch, State};
use crate::volumes::replication::VolumeReports;

/// The nodes of a round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RebootChoice {
    /// All nodes of the cluster.
    All,
    /// The nodes with these host names or IDs.
    Named(Vec<String>),
}

/// A round before its beginning, with its effects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoundPreview {
    /// The round as it would begin; absent: a round of the same nodes is in progress.
    pub round: Option<RebootRound>,
    /// The services that will be down.
    pub outages: Vec<Outage>,
    /// Other effects that the operator should know.
    pub warnings: Vec<String>,
}

/// Begins a round. If a round of the same nodes is in progress, nothing changes.
///
/// # Errors
/// [`Refusal`] if no node is named, a node is missing or cannot reboot, a standby is late, or another round is in progress.
pub fn begin(
    state: &State,
    choice: &RebootChoice,
    facts: &RebootFacts,
    now: Timestamp,
) -> Result<Admitted, Refusal> {
    let mut scratch = Scratch::new(state);
    if let Some(nodes) = chosen(state, choice, facts)? {
        store(&mut scratch, new_round(&nodes, now));
    }
    Ok(Admitted::new(scratch, vec![Key::Cluster]))
}

/// Tells what [`begin`] would do.
///
/// # Errors
/// Those of [`begin`].
pub fn preview(
    state: &State,
    choice: &RebootChoice,
    (facts, reports): (&RebootFacts, &VolumeReports),
    now: Timestamp,
) -> Result<RoundPreview, Refusal> {
    let nodes = chosen(state, choice, facts)?;
    let (outages, warnings) = outages::predict(state, nodes.as_deref().unwrap_or_default(), reports, now);
    Ok(RoundPreview {
        round: nodes.map(|nodes| new_round(&nodes, now)),
        outages,
        warnings,
    })
}

/// Ends the round in progress. A failed round becomes a cancelled one, which closes its problem. Otherwise nothing changes.
pub fn cancel(state: &State, now: Timestamp) -> Admitted {
    let mut scratch = Scratch::new(state);
    if let Some(mut round) = state.reboot_round().cloned() {
        match round.outcome {
            RebootOutcome::Running => end(
                &mut scratch,
                &mut round,
                (RebootOutcome::Cancelled, String::new()),
                now,
            ),
            RebootOutcome::Failed => {
                (round.outcome, round.reason) = (RebootOutcome::Cancelled, String::new())
            }
            RebootOutcome::Done | RebootOutcome::Cancelled => return Admitted::default(),
        }
        store(&mut scratch, round);
    }
    Admitted::new(scratch, vec![Key::Cluster])
}

/// The nodes of a new round, in the order of their turns; `None` if a round of the same nodes is in progress.
fn chosen(
    state: &State,
    choice: &RebootChoice,
    facts: &RebootFacts,
) -> Result<Option<Vec<Arc<Node>>>, Refusal> {
    let mut nodes = BTreeMap::new();
    match choice {
        RebootChoice::All => nodes.extend(state.nodes().map(|node| (node.id, node.clone()))),
        RebootChoice::Named(references) => {
            for reference in references {
                if let Key::Node(id) = state.find(Kind::Node, reference)? {
                    nodes.extend(state.node(id).map(|node| (id, node.clone())));
                }
            }
        }
    }
    if nodes.is_empty() {
        return Err(Refusal::invalid(
            "no host is rebooted: name at least one node, or use --all",
        ));
    }
    if let Some(round) = state.reboot_round().filter(|round| round.is_running()) {
        if BTreeSet::from_iter(round.turns.iter().map(|turn| &turn.node))
            .into_iter()
            .eq(nodes.keys())
        {
            return Ok(None);
        }
        return Err(Refusal::not_now(
            "another round of reboots is in progress: wait for it with `rswarm node reboot --follow`, or end it with `rswarm node reboot --cancel`".into(),
        ));
    }
    let mut nodes = Vec::from_iter(nodes.into_values());
    nodes.sort_by_cached_key(|node| (rank(node, facts), node.description.hostname.clone()));
    // A lag passes by itself, so the round waits for it.
    let lasting = RebootFacts::default();
    let refusal = nodes.iter().find_map(|node| obstacle(state, node, &lasting));
    match refusal.or_else(|| late_standby(state)) {
        Some(why) => Err(Refusal::not_now(format!("no host is rebooted, because {why}"))),
        None => Ok(Some(nodes)),
    }
}

fn new_round(nodes: &[Arc<Node>], now: Timestamp) -> RebootRound {
    let turn = |node: &Arc<Node>| RebootTurn {
        node: node.id,
        hostname: node.description.hostname.clone(),
        phase: RebootPhase::Waiting,
        since: now,
    };
    RebootRound {
        started_at: now,
        outcome: RebootOutcome::Running,
        turns: nodes.iter().map(turn).collect(),
        ..RebootRound::default()
    }
}
