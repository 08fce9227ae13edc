//! Says what the next step of a round waits for. A step is due exactly when it waits for nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::object::{
    Availability, Node, NodeRole, NodeState, Object, RebootFailure, RebootPhase, RebootRound, RebootTurn,
    Service, Task, TurnNotes, WorkKind,
};
use model::units::format_duration;
use model::{NodeId, Timestamp};

use crate::nodes::members::quorum;
use crate::orchestrate::stop_budget::StopBudget;
use crate::orchestrate::{by_slot, ended_by_itself, wanted_slots};
use crate::state::migrations::stays_for_attempt;
use crate::state::volumes::{host_name, is_failed_move, tasks_on_node_with};
use crate::state::{Scratch, State, is_stranded};
use crate::upgrade::runs_older_program;

/// A round fails when one step has waited for so long.
pub const PATIENCE: Duration = Duration::from_secs(3600);
/// The same for a host whose tasks have stopped, but that must not reboot. Its services are down meanwhile.
pub const STOPPED_PATIENCE: Duration = Duration::from_secs(300);
/// Time for which a node and its tasks must have worked before the next turn begins.
pub const MONITOR: Duration = Duration::from_secs(10);
/// Time in which a load balancer notices that the health path of a drained node fails.
const BALANCER_TIME: Duration = Duration::from_secs(30);
/// Longest wait for the moves that even out the services at the end. They go on without the round.
const SPREAD_MAX: Duration = Duration::from_secs(300);

/// What the leader knows beside the state.
#[derive(Debug, Clone, Default)]
pub struct RebootFacts {
    /// The node of the leader.
    pub leader: Option<NodeId>,
    /// The managers that may lack entries of the log.
    pub lagging: BTreeSet<NodeId>,
    /// The last order that each host has failed to carry out.
    pub failures: BTreeMap<NodeId, RebootFailure>,
}

/// Why a round does not take its next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoundWait {
    /// The node whose turn waits; absent after the last turn.
    pub node: Option<NodeId>,
    /// The reason, with the way out if there is one. It may name the services and volumes of any stack.
    pub reason: String,
}

/// What the round in progress waits for; `None` if there is no such round, or if its next step is due.
pub fn waits_for(state: &State, facts: &RebootFacts, now: Timestamp) -> Option<RoundWait> {
    let round = state.reboot_round().filter(|round| round.is_running())?;
    let (node, reason) = if let Some((turn, notes)) = round.present() {
        (Some(turn.node), of_turn(state, (turn, notes), facts, now))
    } else if let Some(next) = next_turn(state, round, facts) {
        let node = state.node(next.node)?;
        (
            Some(node.id),
            obstacle(state, node, facts).or_else(|| unfinished_drain(state, node)),
        )
    } else {
        let has_time = now.since(round.stepped_at()) < SPREAD_MAX;
        let moving = state.tasks().find(|task| has_time && task.is_moving());
        (
            None,
            moving.map(|task| format!("service {} spreads its tasks", task.service_name)),
        )
    };
    Some(RoundWait {
        node,
        reason: reason?,
    })
}

/// The time after its last step at which a round that still waits fails.
pub(super) fn patience(state: &State, round: &RebootRound, now: Timestamp) -> Duration {
    match round.present() {
        Some((turn, _)) if turn.phase == RebootPhase::Stopping && unstopped(state, turn, now).is_none() => {
            STOPPED_PATIENCE
        }
        Some(_) | None => PATIENCE,
    }
}

/// The place of a node in the order of the turns: workers, managers, the leader.
pub(super) fn rank(node: &Node, facts: &RebootFacts) -> (bool, bool) {
    (node.spec.role == NodeRole::Manager, facts.leader == Some(node.id))
}

/// The waiting turn that begins next. Roles and the leader may have changed since the round began.
pub(super) fn next_turn<'a>(
    state: &State,
    round: &'a RebootRound,
    facts: &RebootFacts,
) -> Option<&'a RebootTurn> {
    let waiting = round
        .turns
        .iter()
        .filter(|turn| turn.phase == RebootPhase::Waiting);
    waiting.min_by_key(|turn| state.node(turn.node).map(|node| rank(node, facts)))
}

fn of_turn(
    state: &State,
    (turn, notes): (&RebootTurn, &TurnNotes),
    facts: &RebootFacts,
    now: Timestamp,
) -> Option<String> {
    // A removed node goes on to the last phase, because its services must recover elsewhere.
    let node = state.node(turn.node);
    match turn.phase {
        RebootPhase::Emptying => obstacle(state, node?, facts)
            .or_else(|| unmoved_task(state, notes))
            .or_else(|| refusal_to_stop(state, node?, now))
            .or_else(|| unmoved_volume(state, notes))
            .or_else(|| running_backup(state, notes.node)),
        RebootPhase::Stopping => {
            let node = node?;
            unstopped(state, turn, now).or_else(|| obstacle(state, node, facts))
        }
        RebootPhase::Rebooting => {
            let (node, host) = (node?, &turn.hostname);
            let is_old = node.description.boot_id == notes.boot_id;
            match node.status.state {
                NodeState::Ready => is_old.then(|| format!("{host} has not shut down")),
                NodeState::Unknown | NodeState::Disconnected | NodeState::Down => {
                    Some(format!("{host} has not come back"))
                }
            }
        }
        RebootPhase::Recovering => node
            .and_then(|node| trouble(node, notes, facts).or_else(|| unproven(turn, notes, now)))
            .or_else(|| unrecovered_service(state, notes, now))
            .or_else(|| late_standby(state)),
        RebootPhase::Waiting | RebootPhase::Done | RebootPhase::Skipped => None,
    }
}

/// Why a host must not reboot now, with the way out.
pub(super) fn obstacle(state: &State, node: &Node, facts: &RebootFacts) -> Option<String> {
    let host = host_name(state, node.id);
    if node.status.state != NodeState::Ready {
        return Some(format!(
            "{host} is not ready: start its daemon, or leave the node out"
        ));
    }
    if node.spec.availability == Availability::Pause && !state.is_closed_for_reboot(node.id) {
        return Some(format!(
            "{host} is paused, so its tasks could not return: activate or drain it, or leave it out"
        ));
    }
    if runs_older_program(state, node) {
        return Some(format!(
            "{host} runs an older rswarm: run `rswarm swarm upgrade {host}` first"
        ));
    }
    if !node.description.can_reboot {
        return Some(format!(
            "the daemon of {host} has no reboot command: restart it with RSWARM_REBOOT_COMMAND=\"systemctl reboot\" in its environment, or with --reboot-command"
        ));
    }
    if node.spec.role != NodeRole::Manager {
        return None;
    }
    if state
        .cluster()
        .is_some_and(|own| !own.security.unlock_key.is_empty())
    {
        return Some(format!(
            "manager {host} would come back locked: reboot it by hand, or run `rswarm swarm update --autolock=false` first"
        ));
    }
    let is_unwell = |other: &&Arc<Node>| {
        other.id != node.id && (other.status.state != NodeState::Ready || facts.lagging.contains(&other.id))
    };
    let (all, unwell) = (
        state.managers().count(),
        Vec::from_iter(state.managers().filter(is_unwell)),
    );
    // One or two managers lose their quorum in any case, and the operator was told so.
    let first = unwell.first().filter(|_| all - 1 - unwell.len() < quorum(all))?;
    Some(format!(
        "the managers would have no quorum without {host}, because {} is not ready or lags: if that lasts, see `rswarm status`",
        host_name(state, first.id)
    ))
}

/// A task that the drain by an operator has left on a node. The turn begins after that drain, so that the operator can still change it.
fn unfinished_drain(state: &State, node: &Node) -> Option<String> {
    let mut tasks = state.tasks_of_node(node.id);
    let task = tasks.find(|task| task.is_live() && node.spec.availability == Availability::Drain)?;
    Some(format!(
        "its drain has not moved task {}: see `rswarm service why {}`, or activate the node",
        task.name(),
        task.service_name
    ))
}

/// A task that has yet to leave. If the scheduler finds no node for its replacement after all, it stops with the others.
fn unmoved_task(state: &State, notes: &TurnNotes) -> Option<String> {
    let mut live = state.tasks_of_node(notes.node).filter(|task| task.is_live());
    let task = live.find(|task| {
        let mut slot = state.tasks_of_slot(task.service, task.slot);
        notes.leaving_tasks.contains(&task.id) && !slot.any(|t| t.is_live() && t.lacks_node())
    })?;
    Some(format!(
        "task {} has not moved to another node: see `rswarm service why {}`",
        task.name(),
        task.service_name
    ))
}

/// A volume that has yet to leave, or whose move needs the node. One that no other node can take stays.
fn unmoved_volume(state: &State, notes: &TurnNotes) -> Option<String> {
    let here = Some(notes.node);
    let volume = state.volumes_with_replication().find(|volume| {
        let (upkeep, is_home) = (&volume.upkeep, volume.home == here);
        let must_leave = state.volume_leaves_for_reboot(volume)
            && !is_stranded(volume)
            && tasks_on_node_with(state, notes.node, &volume.name)
                .next()
                .is_some();
        must_leave
            || (upkeep.handover.is_some() && (is_home || volume.target() == here))
            || upkeep
                .way_back
                .as_ref()
                .is_some_and(|back| is_home || back.node == notes.node)
    })?;
    let failure = volume.upkeep.outcomes.last().filter(|last| is_failed_move(last));
    Some(match failure {
        Some(last) => format!("volume {} has failed to move: {:.300}", volume.name, last.error),
        None => format!("volume {} moves", volume.name),
    })
}

/// A backup that the reboot of a node would end.
fn running_backup(state: &State, node: NodeId) -> Option<String> {
    let volume = state.volumes_with_replication().find(|volume| {
        let mut orders = volume.upkeep.orders.iter();
        orders.any(|order| order.kind == WorkKind::Backup && order.node.or(volume.home) == Some(node))
    })?;
    Some(format!("the backup of volume {} has not ended", volume.name))
}

/// Why the remaining tasks of a node must not stop now. They stop together, so the tasks of one service count as one stop.
fn refusal_to_stop(state: &State, node: &Node, now: Timestamp) -> Option<String> {
    // A global service wants no slot on a paused node, so its budget would not count the stop.
    let (mut open, mut active) = (Scratch::new(state), node.clone());
    active.spec.availability = Availability::Active;
    open.put(Object::Node(Arc::new(active)));
    let staying = || state.tasks_of_node(node.id).filter(|task| task.is_live());
    let mut budgets = BTreeMap::new();
    staying().find_map(|task| {
        stays_for_attempt(state, task).or_else(|| {
            let service = state.service(task.service)?;
            let budget = budgets.entry(service.id).or_insert_with(|| {
                let together = staying().filter(|t| t.service == service.id).map(|t| t.slot);
                StopBudget::for_move(service, now).apart_from(together.collect())
            });
            budget.refusal(&open, task)
        })
    })
}

/// A task that has not ended. One that overruns its time holds nothing up, because the reboot ends it.
fn unstopped(state: &State, turn: &RebootTurn, now: Timestamp) -> Option<String> {
    let waited = now.since(turn.since);
    let mut tasks = state.tasks_of_node(turn.node);
    if let Some(task) = tasks.find(|task| !task.status.state.is_terminal() && waited < task.stop_limit()) {
        return Some(format!("task {} has not stopped", task.name()));
    }
    (state.has_health_path() && waited < BALANCER_TIME).then(|| {
        let time = format_duration(BALANCER_TIME);
        format!("load balancers get {time} to notice that the node is drained")
    })
}

/// Why a node does not work as it did before its turn.
pub(super) fn trouble(node: &Node, notes: &TurnNotes, facts: &RebootFacts) -> Option<String> {
    let host = &node.description.hostname;
    if node.status.state != NodeState::Ready {
        Some(format!("{host} is not ready"))
    } else if facts.lagging.contains(&node.id) {
        Some(format!("the log of {host} lags behind that of the leader"))
    } else if node.status.unreached.len() > notes.unreached as usize {
        Some(format!("other nodes do not reach the containers of {host}"))
    } else {
        None
    }
}

fn unproven(turn: &RebootTurn, notes: &TurnNotes, now: Timestamp) -> Option<String> {
    let is_proven = notes.well_since.is_some_and(|since| now.since(since) >= MONITOR);
    (!is_proven).then(|| {
        format!(
            "{} must stay ready for {}",
            turn.hostname,
            format_duration(MONITOR)
        )
    })
}

/// Whether a task has run for so long that it is no brief run of a crash loop.
pub(super) fn is_settled(task: &Task, now: Timestamp) -> bool {
    task.running_at.is_some_and(|at| now.since(at) >= MONITOR)
}

/// Whether no task of a slot has ended by itself.
pub(super) fn has_never_failed(slot: &[Arc<Task>]) -> bool {
    !slot.iter().any(|task| ended_by_itself(task))
}

/// The number of slots with a ready task that `counts`, and the number of slots that should have one. `counts` also gets all tasks of the slot.
pub(super) fn ready_slots(
    state: &State,
    service: &Service,
    counts: impl Fn(&Task, &[Arc<Task>]) -> bool,
) -> (u32, u32) {
    let (slots, mut ready, mut wanted) = (by_slot(state, service.id), 0, 0);
    for slot in wanted_slots(state, service)
        .iter()
        .filter(|_| !service.is_stopped)
    {
        let tasks = slots.get(slot).map_or(&[][..], Vec::as_slice);
        ready += u32::from(
            tasks
                .iter()
                .any(|t| t.is_live() && t.is_ready() && counts(t, tasks)),
        );
        wanted += u32::from(!tasks.last().is_some_and(|last| last.is_done()));
    }
    (ready, wanted)
}

fn unrecovered_service(state: &State, notes: &TurnNotes, now: Timestamp) -> Option<String> {
    notes.ready.iter().find_map(|before| {
        let service = state.service(before.service)?;
        let (ready, wanted) = ready_slots(state, service, |task, _| is_settled(task, now));
        let (name, needed) = (&service.spec.name, before.count.min(wanted));
        (ready < needed).then(|| {
            format!(
                "{ready} of {needed} tasks of service {name} have been ready for {}: see `rswarm service ps {name}`",
                format_duration(MONITOR)
            )
        })
    })
}

/// A volume that lacks a current standby. The reboot of another host could leave it without any copy.
pub(super) fn late_standby(state: &State) -> Option<String> {
    let name = &state
        .volumes_with_replication()
        .find(|volume| volume.upkeep.is_late)?
        .name;
    Some(format!(
        "volume {name} lacks a current standby: see `rswarm volume inspect --cluster {name}`"
    ))
}
