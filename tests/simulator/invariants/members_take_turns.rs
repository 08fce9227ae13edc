//! An ordered slot never runs twice (I21), and the leader stops a ready member only while enough others are ready (I34).

use std::collections::{BTreeMap, BTreeSet};

use manager_core::{Action, State, Txn};
use model::object::{NodeState, Object, Service, SlotKey, Task};
use model::spec::{OnDisconnect, ServiceMode};
use model::task_state::{DesiredState, TaskState};

use crate::sim::cluster::Cluster;

/// Counts the processes on all hosts, also on those that are cut off. `live_processes` checks tasks with a lease.
pub(super) fn check_processes(cluster: &Cluster) -> Result<(), String> {
    for service in cluster.state.services().filter(|s| s.spec.slots.is_ordered()) {
        let mut found = BTreeMap::new();
        for (node, host) in &cluster.hosts {
            for (id, local) in &host.tasks {
                if local.slot.0 == service.id
                    && local.runs()
                    && local.on_disconnect() == OnDisconnect::Keep
                    && let Some((other, place)) = found.insert(local.slot.1, (*id, node.0))
                {
                    return Err(format!(
                        "slot {:?} runs twice: task {other} on node {place}, and task {id} on node {}",
                        local.slot.1, node.0
                    ));
                }
            }
        }
    }
    Ok(())
}

/// Checks a plan against the state that the leader knew, because a member may fail before the plan is in the log.
pub(super) fn check_plan(state: &State, txn: &Txn) -> Result<(), String> {
    for service in state
        .services()
        .filter(|s| s.spec.slots.is_ordered() && !s.is_stopped)
    {
        let mut stopped = BTreeSet::new();
        for action in &txn.actions {
            // A slot that is scaled away gets the state Remove. A silent node leaves the leader no choice.
            if let Action::Put(Object::Task(task)) = action
                && task.service == service.id
                && task.desired == DesiredState::Shutdown
                && state
                    .task(task.id)
                    .is_some_and(|t| t.fills_slot() && t.is_ready())
                && task
                    .node
                    .and_then(|id| state.node(id))
                    .is_some_and(|n| n.status.state == NodeState::Ready)
                && wanted(service).any(|slot| slot == task.slot)
            {
                stopped.insert(task.slot);
            }
        }
        let (away, allowed) = (away(state, service), allowed(service));
        if !stopped.is_empty() && stopped.union(&away).count() > allowed {
            return Err(format!(
                "the next plan stops the ready members {stopped:?} while {away:?} are away, but only {allowed} may be away"
            ));
        }
    }
    Ok(())
}

/// Whether no further task of a service may stop.
pub(super) fn needs_all_others(state: &State, service: &Service) -> bool {
    let has_just_returned = |task: &Task| {
        let node = task
            .node
            .filter(|_| task.was_lost && task.is_live())
            .and_then(|id| state.node(id));
        node.is_some_and(|n| state.time().since(n.meta.updated_at).as_secs() < 10)
    };
    let is_unheard = |task: &Task| {
        task.is_live()
            && task
                .node
                .and_then(|id| state.node(id))
                .is_some_and(|n| n.status.is_silent())
    };
    // A paused rollout watches its new tasks, too.
    let is_watched = |task: &Task| {
        let watch = (service.rollout_config().monitor).unwrap_or(crate::sim::operator::DEFAULT_MONITOR);
        let is_young = (task.running_at.max(task.crashed_at)).is_some_and(|at| at + watch > state.time());
        let awaits_answer = task.is_watched
            && task.status.has_outlived_watch.is_none()
            && (task.watch_asked_at).is_none_or(|at| state.time().since(at).as_secs() < 120);
        service.is_between_specs()
            && task.is_live()
            && task.spec_version == service.spec_version
            && (is_young || awaits_answer)
    };
    let mut missing = away(state, service);
    missing.extend(
        state
            .tasks_of_service(service.id)
            .filter(|t| has_just_returned(t) || is_unheard(t) || is_watched(t))
            .map(|t| t.slot),
    );
    (1..=missing.len()).contains(&allowed(service))
}

/// Number of members that may be away. The simulation gives updates and rollbacks the same limit, and no percentage.
fn allowed(service: &Service) -> usize {
    let spec = &service.spec;
    spec.slots
        .max_unavailable
        .parse()
        .unwrap_or(spec.update.parallelism as usize)
}

fn wanted(service: &Service) -> impl Iterator<Item = SlotKey> {
    let replicas = match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::Global | ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => 0,
    };
    (1..=replicas).map(SlotKey::Replica)
}

/// The wanted slots without a ready task.
fn away(state: &State, service: &Service) -> BTreeSet<SlotKey> {
    wanted(service)
        .filter(|slot| !state.tasks_of_slot(service.id, *slot).any(|t| serves(state, t)))
        .collect()
}

/// A lost task counts as soon as its node is back, because one plan may resume it and stop another member.
fn serves(state: &State, task: &Task) -> bool {
    let node = task.node.and_then(|id| state.node(id));
    task.is_live()
        && task.status.state == TaskState::Running
        && !task.status.unready
        && node.is_some_and(|n| n.status.state != NodeState::Down || n.status.host_answers)
}
