//! Takes a round from one phase to the next, and ends it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::object::{
    Availability, Drain, Node, NodeState, Object, ReadySlots, RebootOutcome, RebootPhase, RebootRound,
    TurnNotes,
};
use model::units::format_duration;
use model::{NodeId, Timestamp};

use super::departures::Departures;
use super::waits::{
    RebootFacts, has_never_failed, is_settled, next_turn, patience, ready_slots, trouble, waits_for,
};
use crate::orchestrate::even_out;
use crate::state::{Scratch, State};
use crate::txn::Txn;

/// Time for which slots still wait for their node after a round has ended early. The scheduler places their tasks at once, unless the
/// leader changes.
const HELD_AFTER_END: Duration = Duration::from_secs(60);

/// Plans the next step of the round; the transaction is empty while the round waits. Each step has a log entry of its own, so that the
/// other planners can act on it.
pub fn plan(state: &State, facts: &RebootFacts, now: Timestamp) -> Txn {
    let Some(known) = state.reboot_round() else {
        return Txn::default();
    };
    let (mut scratch, mut round) = (Scratch::new(state), known.clone());
    if let Some(ended_at) = round.ended_at {
        round.notes.take_if(|_| now.since(ended_at) >= HELD_AFTER_END);
    } else if let Some(reason) = failed_command(state, &round, facts) {
        end(&mut scratch, &mut round, (RebootOutcome::Failed, reason), now);
    } else {
        let patience = patience(state, &round, now);
        match waits_for(state, facts, now) {
            None => advance(&mut scratch, &mut round, facts, now),
            Some(wait) if now.since(round.stepped_at()) >= patience => {
                let reason = format!("after {}, {}", format_duration(patience), wait.reason);
                end(&mut scratch, &mut round, (RebootOutcome::Failed, reason), now);
            }
            Some(_) => watch_node(state, &mut round, facts, now),
        }
    }
    if round != *known {
        store(&mut scratch, round);
    }
    scratch.into_txn()
}

/// Why the host whose turn it is will not reboot.
fn failed_command(state: &State, round: &RebootRound, facts: &RebootFacts) -> Option<String> {
    let (turn, _) = round.present()?;
    let (order, failure) = (state.reboot_order(turn.node)?, facts.failures.get(&turn.node)?);
    let is_same_boot = state.node(turn.node)?.description.boot_id == order.boot_id;
    (failure.number == order.number && is_same_boot)
        .then(|| format!("the reboot command of {} {}", turn.hostname, failure.reason))
}

/// Records since when a returned node has worked. Each interruption begins the count again.
fn watch_node(state: &State, round: &mut RebootRound, facts: &RebootFacts, now: Timestamp) {
    let is_back = (round.present()).is_some_and(|(turn, _)| turn.phase == RebootPhase::Recovering);
    if let Some(notes) = round.notes.as_mut().filter(|_| is_back) {
        let is_well = (state.node(notes.node)).is_some_and(|node| trouble(node, notes, facts).is_none());
        notes.well_since = is_well.then(|| notes.well_since.unwrap_or(now));
    }
}

fn advance(scratch: &mut Scratch, round: &mut RebootRound, facts: &RebootFacts, now: Timestamp) {
    let present = round.present().map(|(turn, _)| turn);
    let Some(turn) = present.or_else(|| next_turn(scratch, round, facts)) else {
        return end(scratch, round, (RebootOutcome::Done, String::new()), now);
    };
    let (id, node) = (turn.node, scratch.node(turn.node).cloned());
    let phase = match (turn.phase, &node) {
        (RebootPhase::Waiting, Some(node)) => {
            round.notes = Some(notes_for(scratch, node, now));
            RebootPhase::Emptying
        }
        (RebootPhase::Emptying, Some(_)) => RebootPhase::Stopping,
        (RebootPhase::Stopping, Some(node)) => {
            (round.notes.iter_mut()).for_each(|notes| notes.boot_id.clone_from(&node.description.boot_id));
            RebootPhase::Rebooting
        }
        (RebootPhase::Rebooting, _) | (RebootPhase::Emptying | RebootPhase::Stopping, None) => {
            RebootPhase::Recovering
        }
        (RebootPhase::Recovering | RebootPhase::Done, Some(_)) => RebootPhase::Done,
        (RebootPhase::Waiting | RebootPhase::Recovering | RebootPhase::Done, None)
        | (RebootPhase::Skipped, _) => RebootPhase::Skipped,
    };
    enter(round, id, phase, now);
    if phase < RebootPhase::Done {
        return round
            .notes
            .iter()
            .for_each(|notes| set_availability(scratch, notes, phase));
    }
    round.notes = None;
    // Each turn fills the node of the turn before it, so only the last one leaves a node empty.
    if next_turn(scratch, round, facts).is_none() {
        even_out::mark_all(scratch, |_| true, 1);
    }
}

/// Sets the phase of a turn, and puts the turn before the waiting ones.
fn enter(round: &mut RebootRound, node: NodeId, phase: RebootPhase, now: Timestamp) {
    for turn in round.turns.iter_mut().filter(|turn| turn.node == node) {
        (turn.phase, turn.since) = (phase, now);
    }
    round.turns.sort_by_key(|turn| turn.phase == RebootPhase::Waiting);
}

fn notes_for(state: &State, node: &Node, now: Timestamp) -> TurnNotes {
    let departures = Departures::of(state, node);
    let live = state.tasks_of_node(node.id).filter(|task| task.is_live());
    let services = BTreeSet::from_iter(live.map(|task| task.service));
    let ready = services.into_iter().filter_map(|service| {
        // The round must not wait for a service that was in a crash loop before.
        let (count, _) = ready_slots(state, state.service(service)?, |task, slot| {
            is_settled(task, now) || has_never_failed(slot)
        });
        Some(ReadySlots { service, count })
    });
    TurnNotes {
        node: node.id,
        availability: node.spec.availability,
        leaving_tasks: departures.tasks,
        leaving_volumes: departures.volumes,
        held: departures.held,
        ready: ready.collect(),
        unreached: u32::try_from(node.status.unreached.len()).unwrap_or(u32::MAX),
        boot_id: String::new(),
        well_since: None,
    }
}

/// Gives the node of a turn the availability of a phase. A drain by an operator stays as it is.
fn set_availability(scratch: &mut Scratch, notes: &TurnNotes, phase: RebootPhase) {
    let Some(known) = scratch
        .node(notes.node)
        .filter(|_| notes.availability != Availability::Drain)
    else {
        return;
    };
    let mut node = (**known).clone();
    (node.spec.availability, node.spec.drain) = match phase {
        RebootPhase::Emptying => (Availability::Pause, None),
        RebootPhase::Stopping | RebootPhase::Rebooting => (Availability::Drain, Some(Drain::default())),
        RebootPhase::Waiting | RebootPhase::Recovering | RebootPhase::Done | RebootPhase::Skipped => {
            (notes.availability, None)
        }
    };
    if node.spec != known.spec {
        scratch.put(Object::Node(Arc::new(node)));
    }
}

/// Ends a round in progress. The node whose turn it is gets its former availability.
pub(super) fn end(
    scratch: &mut Scratch,
    round: &mut RebootRound,
    (outcome, reason): (RebootOutcome, String),
    now: Timestamp,
) {
    if let Some((_, notes)) = round.present().filter(|(turn, _)| turn.phase.closes_node()) {
        set_availability(scratch, notes, RebootPhase::Skipped);
    }
    // No task waits for a host that may never return.
    let is_away = |node: NodeId| (scratch.node(node)).is_none_or(|own| own.status.state != NodeState::Ready);
    round.notes.take_if(|notes| is_away(notes.node));
    for turn in round
        .turns
        .iter_mut()
        .filter(|turn| turn.phase < RebootPhase::Rebooting)
    {
        (turn.phase, turn.since) = (RebootPhase::Skipped, now);
    }
    (round.outcome, round.reason, round.ended_at) = (outcome, reason, Some(now));
}

/// Ends the round of a restored state. Its order may be long out of date.
pub(crate) fn end_by_restore(scratch: &mut Scratch, now: Timestamp) {
    if let Some(mut round) = scratch.reboot_round().filter(|round| round.is_running()).cloned() {
        let reason = "the cluster was restored".to_owned();
        end(scratch, &mut round, (RebootOutcome::Cancelled, reason), now);
        round.notes = None;
        store(scratch, round);
    }
}

pub(super) fn store(scratch: &mut Scratch, round: RebootRound) {
    if let Some(mut cluster) = scratch.cluster().cloned() {
        Arc::make_mut(&mut cluster).reboots = Some(round);
        scratch.put(Object::Cluster(cluster));
    }
}

/// One line about a round. Only `with_reason`, it may name services and volumes.
pub fn summary(round: &RebootRound, with_reason: bool) -> String {
    let is_back = |phase| matches!(phase, RebootPhase::Recovering | RebootPhase::Done);
    let (back, all) = (
        round.turns.iter().filter(|turn| is_back(turn.phase)).count(),
        round.turns.len(),
    );
    let count = format!(
        "{back} of {all} {} rebooted",
        if all == 1 { "host" } else { "hosts" }
    );
    let reason = if with_reason && !round.reason.is_empty() {
        format!(": {}", round.reason)
    } else {
        String::new()
    };
    match round.outcome {
        RebootOutcome::Running => format!("The round is in progress, with {count}."),
        RebootOutcome::Done => format!("The round is complete, with {count}."),
        RebootOutcome::Failed => format!("The round has failed, with {count}{reason}"),
        RebootOutcome::Cancelled => format!("The round was cancelled, with {count}{reason}."),
    }
}
