//! Refuses a deploy that would put an empty volume in place of data.

use model::spec::{Mount, STACK_LABEL, StackSpec};

use super::Refusal;
use super::anonymous_volumes::is_anonymous;
use crate::state::State;

/// Refuses to take the volumes of its slots from an ordered service, or to put such volumes in place of its data.
pub(super) fn check_slot_volumes(state: &State, stack: &StackSpec) -> Result<(), Refusal> {
    let is_of_slot = |mount: &Mount| {
        mount
            .disk_volume()
            .is_some_and(|v| v.is_named_by_slot() && !is_anonymous(v.name))
    };
    for new in stack.services.iter().filter(|new| new.slots.is_ordered()) {
        let Some(old) = state.services().find(|old| {
            old.spec.name == new.name && old.spec.labels.get(STACK_LABEL) == Some(&stack.namespace)
        }) else {
            continue;
        };
        for was in old.spec.task.mounts() {
            if let Some(volume) = was.disk_volume()
                && new
                    .task
                    .mounts()
                    .filter_map(Mount::disk_volume)
                    .all(|v| v.name != volume.name)
                && (is_of_slot(was)
                    || new
                        .task
                        .mounts()
                        .any(|is| is.target == was.target && is_of_slot(is)))
            {
                return Err(Refusal::invalid(format!(
                    "stack {} was not changed: service {1} would start without the data of volume {2} at {3}. Keep that volume or claim template, or run `rswarm service rm {1}` first, which leaves the data in its volumes",
                    stack.namespace, new.name, volume.name, was.target
                )));
            }
        }
    }
    Ok(())
}
