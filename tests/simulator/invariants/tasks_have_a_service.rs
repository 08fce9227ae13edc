//! When the leader has no more changes to plan, all tasks of a removed service are about to be removed too (I18). Only
//! tasks that dependent services still need may stay longer.

use std::collections::BTreeSet;
use std::sync::Arc;

use manager_core::State;
use model::object::Task;
use model::spec::TaskSpec;
use model::task_state::DesiredState;

pub(super) fn check(state: &State) -> Result<(), String> {
    let removed = |t: &&Arc<Task>| state.service(t.service).is_none();
    let is_needed = |task: &Task| {
        let unfinished = || state.tasks().filter(|t| !t.status.state.is_terminal());
        let of_services = state.services().map(|s| (&s.spec.name, &s.spec.task));
        let links = unfinished().chain(state.tasks().filter(removed));
        let specs = Vec::from_iter(of_services.chain(links.map(|t| (&t.service_name, &*t.spec))));
        // The service of the task, and those that depend on it directly or through others.
        let mut names = BTreeSet::from([&task.service_name]);
        let on_them = |names: &BTreeSet<&String>, spec: &TaskSpec| {
            spec.depends_on.iter().any(|d| names.contains(&d.service))
        };
        while let Some((name, _)) =
            (specs.iter()).find(|(name, spec)| !names.contains(name) && on_them(&names, spec))
        {
            names.insert(name);
        }
        (task.has_started() || task.status.state.is_terminal())
            && unfinished()
                .filter(removed)
                .any(|t| t.service != task.service && names.contains(&t.service_name))
    };
    let mut alone = state.tasks().filter(removed);
    let alone = alone.find(|t| t.desired != DesiredState::Remove && !is_needed(t));
    alone.map_or(Ok(()), |t| {
        Err(format!(
            "the service of task {} was removed, but the task stays",
            t.name()
        ))
    })
}
