//! The cluster removes no secret or config to which a service, a rollback target or a task refers (I53).

use model::object::{Key, Object};
use model::spec::TaskSpec;

use super::Seen;
use crate::sim::log::Source;

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    let removed = (seen.changes.items.iter()).filter(|c| c.after.is_none() && seen.source == Source::Plan);
    for change in removed.filter(|c| matches!(c.key, Key::Secret(_) | Key::Config(_))) {
        let uses = |task: &TaskSpec| {
            task.secrets().any(|s| Key::Secret(s.id) == change.key)
                || task.configs().any(|c| Key::Config(c.id) == change.key)
        };
        let by_service = seen.after.services().any(|s| {
            let earlier = s.history.iter().map(|r| &r.spec).chain(&s.previous_spec);
            earlier.chain([&s.spec]).any(|spec| uses(&spec.task))
        });
        if by_service || seen.after.tasks().any(|task| uses(&task.spec)) {
            let name = change.before.as_ref().map_or("", Object::name);
            return Err(format!(
                "the leader removed a version of {name} that is still needed"
            ));
        }
    }
    Ok(())
}
