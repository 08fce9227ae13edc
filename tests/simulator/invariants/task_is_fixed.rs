//! A task never changes its spec, service labels, service or slot, apart from the start rules of a Compose service.
//! Once it has a node, it stays on this node (I14, I15).

use super::Seen;

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    for (before, after) in seen.tasks() {
        let moved = before.node.is_some() && before.node != after.node;
        let has_same_containers = before.spec.life() == model::spec::Life::Compose
            && before.spec.runs_like(&after.spec)
            && before.service_labels == after.service_labels;
        let changed = !(before.has_spec_of(after) || has_same_containers)
            || before.spec_version != after.spec_version
            || (before.service, before.slot) != (after.service, after.slot);
        if moved || changed {
            return Err(format!(
                "task {} changed its node, spec, service or slot",
                after.name()
            ));
        }
    }
    Ok(())
}
