//! When the leader has no more changes to plan, no service has running or starting tasks in more slots than it has
//! replicas (I22). One further slot may serve while no other one can.

use std::collections::BTreeSet;

use manager_core::State;
use model::object::{Listening, SlotKey, Task};
use model::spec::{ServiceMode, SlotOrder};
use model::task_state::DesiredState;

pub(super) fn check(state: &State) -> Result<(), String> {
    for service in state.services() {
        let replicas = match service.spec.mode {
            ServiceMode::Replicated { replicas } => replicas,
            ServiceMode::ReplicatedJob { completions, .. } => completions,
            ServiceMode::Global | ServiceMode::GlobalJob => continue,
        };
        let live = state.tasks_of_service(service.id).filter(|t| t.is_live());
        // A surplus attempt runs to its end.
        let is_surplus = |t: &Task| {
            (t.is_surplus || t.slot > SlotKey::Replica(replicas))
                && crate::sim::operator::is_attempt(service, t)
        };
        let slots: BTreeSet<_> = live
            .filter(|t| replicas == 0 || !is_surplus(t))
            .map(|t| t.slot)
            .collect();
        // Ordered slots close one by one.
        let waits = service.spec.slots.ordered == SlotOrder::All
            && state
                .tasks_of_service(service.id)
                .any(|t| t.desired == DesiredState::Remove && !t.status.state.is_terminal());
        // The last task that serves stays until a remaining slot is ready.
        let listens = |t: &Task| Listening::of(t).is_none_or(|ports| !ports.declared.is_empty());
        let is_in_doubt = |t: &Task| {
            let node = t.node.and_then(|id| state.node(id));
            (service.is_between_specs() && t.spec_version == service.spec_version)
                || t.was_lost
                || t.has_broken_disk()
                || node.is_some_and(|node| node.status.is_silent())
        };
        let serves =
            |t: &Task| !t.is_surplus && t.fills_slot() && t.is_ready() && listens(t) && !is_in_doubt(t);
        // Old tasks that the rollout replaces in one group cannot take over.
        let config = service
            .spec
            .slots
            .applied_to(service.rollout_config(), replicas.into());
        let is_one_group = !service.rollout_waits() && config.parallelism >= replicas;
        let moves = |t: &Task| {
            service.spec.leaves_first(&t.spec)
                && (t.moving > 0 || t.node.is_some_and(|node| super::must_leave(state, node, t)))
        };
        let stays = |t: &Task| (!is_one_group || service.is_current(t)) && !moves(t);
        let is_bridged = replicas > 0
            && state
                .tasks_of_service(service.id)
                .any(|t| t.is_live() && t.is_surplus)
            && !state.tasks_of_service(service.id).any(|t| serves(t) && stays(t));
        if slots.len() > replicas as usize + usize::from(is_bridged) && !waits {
            let name = &service.spec.name;
            return Err(format!(
                "service {name} has tasks in {} slots, but only {replicas} replicas",
                slots.len()
            ));
        }
    }
    Ok(())
}
