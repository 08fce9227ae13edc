//! When the leader has no more changes to plan, no service has running or starting tasks in more slots than it has
//! replicas (I22).

use std::collections::BTreeSet;

use manager_core::State;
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
        let slots: BTreeSet<_> = live.map(|t| t.slot).collect();
        // Ordered slots close one by one.
        let waits = service.spec.slots.ordered == SlotOrder::All
            && state
                .tasks_of_service(service.id)
                .any(|t| t.desired == DesiredState::Remove && !t.status.state.is_terminal());
        if slots.len() > replicas as usize && !waits {
            let name = &service.spec.name;
            return Err(format!(
                "service {name} has tasks in {} slots, but only {replicas} replicas",
                slots.len()
            ));
        }
    }
    Ok(())
}
