//! Changes to a service that need no new tasks, such as scaling, do not affect its rollout, its history, or the spec
//! for a rollback (D4, D5).

use model::object::{Object, UpdateState, UpdateStatus};

use super::Seen;
use crate::sim::log::Source;

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    for change in &seen.changes.items {
        let (Some(Object::Service(before)), Some(Object::Service(after))) = (&change.before, &change.after)
        else {
            continue;
        };
        let mut resized = (*before.spec).clone();
        resized.mode = after.spec.mode.clone();
        // A new revision must not hide a change of the replicas alone.
        let is_plain = resized == *after.spec || before.spec_version == after.spec_version;
        let scaled = before.spec != after.spec && is_plain;
        if seen.source != Source::Admit || !scaled {
            continue;
        }
        // A deploy also tries a failed rollout again. The entry does not tell it from plain scaling, which a test of the orchestrator covers.
        let has_failed = |u: &UpdateStatus| u.state == UpdateState::Paused && !u.failed_slots.is_empty();
        let is_retry = before.update.as_ref().is_some_and(has_failed)
            && (after.update.as_ref()).is_some_and(|u| u.state == UpdateState::Updating);
        if before.update != after.update && !is_retry {
            return Err(format!(
                "scaling_is_no_rollout (D4): a change of service {} needed no rollout, but it changed the present rollout to {:?} from {:?}",
                after.spec.name, after.update, before.update
            ));
        }
        if (&before.previous_spec, &before.history) != (&after.previous_spec, &after.history) {
            return Err(format!(
                "scaling_is_no_rollout (D5): a change of service {} needed no rollout, but a rollback would now restore another spec",
                after.spec.name
            ));
        }
    }
    Ok(())
}
