//! Decides what a leader does about the state of an earlier release: it converts the state, hands over, or waits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{Level, NodeId, Timestamp};

use super::conversion::conversion;
use super::older_programs::{is_old, release};
use crate::decision::Refusal;
use crate::state::State;
use crate::state::volumes::host_names;
use crate::txn::Txn;

/// Time for which a leader waits for the managers that are not upgraded yet. The restart of a daemon takes less.
const PATIENCE: Duration = Duration::from_secs(60);
/// Time for which a leader keeps the lead in any case. A manager that stops hands over first, and still answers for a moment.
const FIRST_MOMENT: Duration = Duration::from_secs(1);

/// The answer of a voting manager to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ManagerAnswer {
    /// The level of its program.
    pub level: Level,
    /// Whether it has the whole log, so that it can lead.
    pub has_whole_log: bool,
}

/// The knowledge of a leader whose state is not converted yet.
#[derive(Debug, Clone, Default)]
pub struct OldStateView {
    /// All voting managers, the leader too, with their answers; absent: the manager is silent.
    pub voters: BTreeMap<NodeId, Option<ManagerAnswer>>,
    /// The nodes that have reported their volumes to this leader, if the state has the report.
    pub reported: BTreeSet<NodeId>,
    /// Time since this manager became the leader.
    pub has_led: Duration,
    /// Whether an operator has asked for the conversion, so that the leader waits for no silent manager.
    pub is_requested: bool,
}

/// The next step of a leader whose state is not converted yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UpgradeStep {
    /// Write this transaction, which converts the state.
    Convert(Txn),
    /// Let this manager of an earlier release lead.
    HandOver(NodeId),
    /// Wait. The refusal names the hosts and the next step for an operator.
    Wait(Refusal),
}

/// Decides the next step of the leader. On converted state, the step is an empty transaction.
pub fn next_step(state: &State, view: &OldStateView, now: Timestamp) -> UpgradeStep {
    if !is_old(state) {
        return UpgradeStep::Convert(Txn::default());
    }
    let is_upgraded = |node: NodeId, answer: Option<ManagerAnswer>| {
        let stored = || state.node(node).map(|node| node.description.level);
        answer.map(|answer| answer.level).or_else(stored) >= Some(Level::OURS)
    };
    let (upgraded, others): (Vec<_>, Vec<_>) =
        (view.voters.iter()).partition(|(node, answer)| is_upgraded(**node, **answer));
    let successor = (others.iter()).find(|(_, answer)| answer.is_some_and(|answer| answer.has_whole_log));
    if let Some((node, _)) = successor.filter(|_| view.has_led >= FIRST_MOMENT && !view.is_requested) {
        return UpgradeStep::HandOver(**node);
    }
    let older = host_names(state, others.iter().map(|(node, _)| **node));
    // A manager of an earlier release ends at the conversion, so the others must be a quorum without it.
    let answering = upgraded.iter().filter(|(_, answer)| answer.is_some()).count();
    let would_end_one = view.is_requested && others.iter().any(|(_, answer)| answer.is_some());
    if would_end_one || !others.is_empty() && answering * 2 <= view.voters.len() {
        return wait(state, &upgrade_of(&older));
    }
    if !others.is_empty() && view.has_led < PATIENCE && !view.is_requested {
        let step = upgrade_of(&older);
        return wait(
            state,
            &format!("{step}. The leader waits for that a minute at most"),
        );
    }
    if let Some(step) = missing_reports(state, view) {
        return wait(state, &step);
    }
    UpgradeStep::Convert(conversion(state, now))
}

/// The nodes of a cluster that has skipped a release may have volumes that its state lacks, or tasks without leases. They may also
/// run a program that cannot read its assignments.
fn missing_reports(state: &State, view: &OldStateView) -> Option<String> {
    let missing = (state.nodes())
        .filter(|node| node.description.level < Level::PREVIOUS || !view.reported.contains(&node.id))
        .map(|node| node.id);
    let missing = Vec::from_iter(missing);
    (state.level() < Level::PREVIOUS && !missing.is_empty()).then(|| {
        format!(
            "each node must report its volumes first. Start rswarm {} on {}. Only if a host is lost for good, remove it with \
             `rswarm node rm --force`, and a manager after `rswarm node demote`",
            release(Level::OURS),
            host_names(state, missing)
        )
    })
}

fn upgrade_of(managers: &str) -> String {
    format!(
        "install and start rswarm {} on each manager that lacks it: {managers}",
        release(Level::OURS)
    )
}

fn wait(state: &State, step: &str) -> UpgradeStep {
    UpgradeStep::Wait(Refusal::not_now(format!(
        "E_LEVEL: the cluster takes no changes and replaces no tasks until its state of level {} is converted: {step}. Running containers \
         continue",
        state.level()
    )))
}

/// Tells operators which hosts the upgrade still lacks; `None` if it is complete.
pub fn advice(state: &State) -> Option<String> {
    let is_older = |level: Level| level < Level::OURS;
    if is_old(state) {
        let older = Vec::from_iter(state.managers().filter(|n| is_older(n.description.level)));
        let older = (!older.is_empty()).then(|| host_names(state, older.iter().map(|node| node.id)))?;
        return Some(format!("the upgrade is not complete: {}", upgrade_of(&older)));
    }
    state.cluster()?.converted_at?;
    let older = Vec::from_iter(state.nodes().filter(|n| is_older(n.description.level)));
    (!older.is_empty()).then(|| {
        format!(
            "the upgrade is not complete: install rswarm {} on {}",
            release(Level::OURS),
            host_names(state, older.iter().map(|node| node.id))
        )
    })
}

/// Checks the level that `swarm update --level` asks for; 0 means the newest one.
///
/// # Errors
/// [`Refusal`] for each level but that of this program.
pub fn check_wanted(number: u32) -> Result<(), Refusal> {
    if number == 0 || number == Level::OURS.number() {
        return Ok(());
    }
    Err(Refusal::invalid(format!(
        "E_LEVEL: rswarm {} runs a cluster only at level {}, and not at level {number}: use --level newest",
        release(Level::OURS),
        Level::OURS
    )))
}
