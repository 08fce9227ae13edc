//! The order in which the slots of an ordered service start and change.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::{Service, SlotKey, Task};
use model::spec::SlotOrder;
use model::task_state::TaskState;

/// Whether a slot has a ready task that should go on.
pub(super) fn is_available(tasks: &[Arc<Task>]) -> bool {
    tasks.iter().any(|t| t.is_live() && t.is_ready())
}

/// Whether the next task of a slot waits for the lower slots. Only the first start does: a lower slot may need a member that has
/// crashed, before it is ready again.
pub(super) fn takes_turns(service: &Service, tasks: &[Arc<Task>]) -> bool {
    let has_run = |t: &Arc<Task>| {
        t.running_at.is_some() || matches!(t.status.state, TaskState::Complete | TaskState::Failed)
    };
    service.spec.slots.ordered == SlotOrder::All && !tasks.iter().any(has_run)
}

/// The lowest slot for which higher ones wait.
pub(super) fn awaited(slots: &BTreeMap<SlotKey, Vec<Arc<Task>>>) -> Option<SlotKey> {
    slots.iter().find_map(|(slot, tasks)| {
        let is_settled = is_available(tasks) || tasks.last().is_some_and(|t| t.is_done());
        (!is_settled).then_some(*slot)
    })
}

/// Puts ascending slots in the order of a rollout: the highest first. Slots without a ready task come before all others, because
/// their change costs nothing, and higher slots may be waiting for them.
pub(super) fn for_rollout(old: Vec<SlotKey>, slots: &BTreeMap<SlotKey, Vec<Arc<Task>>>) -> Vec<SlotKey> {
    let (ready, mut next): (Vec<SlotKey>, Vec<SlotKey>) =
        old.into_iter().partition(|slot| is_available(&slots[slot]));
    next.extend(ready.into_iter().rev());
    next
}
