//! The managers never roll back an automatic rollback, and a rollback never counts as a completed update (I36).

use model::object::{Object, UpdateState};

use super::Seen;
use crate::sim::log::Source;

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    for change in &seen.changes.items {
        let (Some(Object::Service(before)), Some(Object::Service(after))) = (&change.before, &change.after)
        else {
            continue;
        };
        let (Some(was), Some(is)) = (&before.update, &after.update) else {
            continue;
        };
        let back = was.state == UpdateState::RollbackStarted;
        let ends_so = matches!(
            is.state,
            UpdateState::RollbackStarted | UpdateState::RollbackPaused | UpdateState::RollbackCompleted
        );
        let again = was.started_at != is.started_at;
        if seen.source != Source::Plan || !back {
            continue;
        }
        if again {
            return Err(format!(
                "the rollback of service {} began at {:?}, and the managers began it again at {:?}",
                after.spec.name, was.started_at, is.started_at
            ));
        }
        if !ends_so {
            return Err(format!(
                "the rollback of service {} changed to the state {:?}, which is not a state of a rollback",
                after.spec.name, is.state
            ));
        }
    }
    Ok(())
}
