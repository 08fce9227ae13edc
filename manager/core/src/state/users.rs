//! Finds the services and tasks that use a network, a secret or a config.

use model::object::Key;
use model::spec::TaskSpec;

use super::State;

/// The networks, secrets and configs to which a task spec refers.
pub(crate) fn references(task: &TaskSpec) -> impl Iterator<Item = Key> + '_ {
    (task.networks.iter().map(|n| Key::Network(n.network)))
        .chain(task.container.secrets.iter().map(|s| Key::Secret(s.id)))
        .chain(task.container.configs.iter().map(|c| Key::Config(c.id)))
}

/// The name of a user of an object: a service whose spec or possible rollback spec uses the object, or a task that uses
/// the object and has not ended.
fn user_of(state: &State, uses: impl Fn(&TaskSpec) -> bool) -> Option<String> {
    let by_service = state.services().find(|s| {
        let may_go_back = s.update.as_ref().is_some_and(|u| u.completed_at.is_none());
        let previous = s.previous_spec.as_ref().filter(|_| may_go_back);
        uses(&s.spec.task) || previous.is_some_and(|p| uses(&p.task))
    });
    if let Some(service) = by_service {
        return Some(format!("service {}", service.spec.name));
    }
    let task = (state.tasks())
        .find(|t| !t.status.state.is_terminal() && state.service(t.service).is_some() && uses(&t.spec))?;
    Some(format!("task {}", task.name()))
}

/// The name of a service or task that refers to an object by its id.
pub(crate) fn user_of_object(state: &State, key: Key) -> Option<String> {
    user_of(state, |task| references(task).any(|used| used == key))
}
