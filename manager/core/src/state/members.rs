//! The rule that keeps the quorum of an ordered service: rollouts, drains and moves stop a ready member only while the others are ready.

use std::collections::BTreeSet;

use model::object::{NodeState, SlotKey, Task, UpdateState};
use model::spec::ServiceMode;
use model::{NodeId, ServiceId};

use super::{State, volumes};

/// Whether a task is ready, and nothing is about to stop it.
fn serves(state: &State, task: &Task) -> bool {
    let node = task.node.and_then(|id| state.node(id));
    task.is_live()
        && task.is_ready()
        && node.is_some_and(|n| n.status.state != NodeState::Down || n.status.host_answers)
        && !volumes::is_shut_out(state, task)
}

/// The lowest of the slots for which the stop of a task must wait; `None` if the task may stop.
pub(crate) fn awaited(state: &State, task: &Task) -> Option<u32> {
    let service = state.service(task.service)?;
    let spec = &service.spec;
    let ServiceMode::Replicated { replicas } = spec.mode else {
        return None;
    };
    if !spec.slots.is_ordered() || !serves(state, task) {
        return None;
    }
    let goes_back = service
        .update
        .as_ref()
        .is_some_and(|u| u.state == UpdateState::RollbackStarted);
    let config = if goes_back { &spec.rollback } else { &spec.update };
    let allowed = spec.slots.applied_to(config, u64::from(replicas)).parallelism as usize;
    if allowed == 0 {
        return None;
    }
    let is_over =
        |t: &Task| t.is_done() && !state.tasks_of_slot(t.service, t.slot).any(|next| next.is_live());
    let mut settled = BTreeSet::new();
    settled.extend(
        state
            .tasks_of_service(service.id)
            .filter(|t| serves(state, t) || is_over(t))
            .map(|t| t.slot),
    );
    // Slots that are being scaled away do not stand in for missing members.
    let mut missing = (1..=replicas).filter(|number| !settled.contains(&SlotKey::Replica(*number)));
    if missing.clone().count() < allowed {
        return None;
    }
    missing.next()
}

/// Whether a task must run on, because too many other members are not ready.
pub(crate) fn is_needed(state: &State, task: &Task) -> bool {
    awaited(state, task).is_some()
}

/// [`is_needed`] for a loop that stops tasks of one service. After the first refusal, it counts the members no more.
#[derive(Default)]
pub(crate) struct MemberGuard {
    has_refused: bool,
}

impl MemberGuard {
    pub(crate) fn holds(&mut self, state: &State, task: &Task) -> bool {
        self.has_refused = self.has_refused || is_needed(state, task);
        self.has_refused && serves(state, task)
    }
}

/// The reason for [`is_needed`], with the ways out.
pub(crate) fn why_needed(state: &State, task: &Task) -> Option<String> {
    let number = awaited(state, task)?;
    Some(format!(
        "{} stops only when {}.{number} is ready: repair that member, or raise max_unavailable",
        task.name(),
        task.service_name
    ))
}

/// The node of each other member of an ordered service. A member whose volume moves counts for the target.
pub(crate) fn nodes_of_others(state: &State, service: ServiceId, slot: SlotKey) -> Vec<NodeId> {
    if !state.service(service).is_some_and(|s| s.spec.slots.is_ordered()) {
        return Vec::new();
    }
    let mut places = BTreeSet::new();
    for task in state
        .tasks_of_service(service)
        .filter(|t| t.slot != slot && t.is_live())
    {
        let of_data = volumes::known_to(state, task).find_map(|v| v.target().or(v.home));
        places.extend(of_data.or(task.node).map(|node| (task.slot, node)));
    }
    places.into_iter().map(|(_, node)| node).collect()
}
