//! A rollout with canaries changes no further slots until a user promotes it, and a paused rollout changes no slots
//! (trap D4).

use std::collections::BTreeSet;

use model::object::{Object, Service, SlotKey, Task, UpdateState};
use model::spec::Mount;
use model::task_state::DesiredState;

use super::Seen;
use crate::sim::log::Source;

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    if seen.source != Source::Plan {
        return Ok(());
    }
    for change in &seen.changes.items {
        let (None, Some(Object::Task(task))) = (&change.before, &change.after) else {
            continue;
        };
        // The plan was based on the service before this entry.
        let (Some(service), Some(_)) = (
            seen.before.service(task.service),
            seen.after.service(task.service),
        ) else {
            continue;
        };
        let new = |t: &Task| t.spec_version == service.spec_version;
        if !new(task) {
            continue;
        }
        let Some(update) = &service.update else { continue };
        let had: BTreeSet<SlotKey> = (seen.before.tasks_of_service(service.id))
            .filter(|t| service.is_current(t))
            .map(|t| t.slot)
            .collect();
        let spreads = !had.contains(&task.slot);
        let is_new =
            !(seen.before.tasks_of_slot(service.id, task.slot)).any(|t| t.desired != DesiredState::Remove);
        // A new slot never gets the version that a rollback has taken back.
        let stands = matches!(update.state, UpdateState::Paused | UpdateState::Canary)
            || (update.state == UpdateState::RollbackPaused && !is_new);
        // A rollout that a missing task has paused goes on by itself.
        let next = seen.after.service(service.id).and_then(|s| s.update.as_ref());
        let goes_on = update.is_held && next.is_some_and(|u| u.state.is_active());
        if is_new && has_no_other_version(seen, service, task.slot) {
            continue;
        }
        if stands && !goes_on && spreads && is_same_rollout(seen, service) {
            return Err(format!(
                "task {} got the new spec, although the rollout is paused or waits for its promotion",
                task.name()
            ));
        }
        let most = service.spec.update.canary as usize;
        let asks = update.state == UpdateState::Updating && most > 0 && !update.promoted;
        let after: BTreeSet<SlotKey> = (seen.after.tasks_of_service(service.id))
            .filter(|t| new(t) && t.is_live())
            .filter(|t| t.meta.created_at >= update.started_at)
            .map(|t| t.slot)
            .collect();
        // A slot that never had a task does not belong to a rollout that ends with this entry.
        let is_over = (seen.after.service(service.id)).is_some_and(|s| {
            s.update
                .as_ref()
                .is_some_and(|u| u.state == UpdateState::Completed)
        });
        if asks && spreads && after.len() > most && is_same_rollout(seen, service) && !(is_over && is_new) {
            return Err(format!(
                "{} slots of service {} have the new spec, but only {most} canaries are allowed",
                after.len(),
                service.spec.name
            ));
        }
    }
    Ok(())
}

/// Whether a new slot of a separate scaling would else get a version that runs nowhere, on data that the new one may have upgraded.
fn has_no_other_version(seen: &Seen<'_>, service: &Service, slot: SlotKey) -> bool {
    let before = service
        .previous_spec
        .as_ref()
        .and_then(|spec| spec.mode.replicas());
    let open = seen.before.tasks_of_service(service.id);
    let open = BTreeSet::from_iter(open.filter(|t| t.desired != DesiredState::Remove).map(|t| t.slot));
    let is_added = service.is_growing()
        && before.is_some_and(|last| slot > SlotKey::Replica(last) || open.len() >= last as usize);
    let mut tasks = seen.after.tasks_of_service(service.id);
    !is_added
        && service.spec.task.mounts().any(Mount::is_shared_and_writable)
        && !tasks.any(|t| t.is_live() && !service.is_current(t) && seen.before.task(t.id).is_some())
}

/// Whether the rollout of the service is the same before and after the entry.
fn is_same_rollout(seen: &Seen<'_>, before: &Service) -> bool {
    let after = seen.after.service(before.id);
    after.is_some_and(|s| s.spec_version == before.spec_version)
}
