//! Finds the services and tasks that use a network, a secret or a config.

use model::object::{Key, Object};
use model::spec::{Route, ServiceSpec, TaskSpec};

use super::State;

/// The networks, secrets and configs to which a task spec refers.
pub fn references(task: &TaskSpec) -> impl Iterator<Item = Key> + '_ {
    (task.networks.iter().map(|n| Key::Network(n.network)))
        .chain(task.secrets().map(|s| Key::Secret(s.id)))
        .chain(task.configs().map(|c| Key::Config(c.id)))
}

/// The [`references`] of the tasks of a service, and the versions of the authorities of its routes.
pub(crate) fn references_of_service(spec: &ServiceSpec) -> impl Iterator<Item = Key> + '_ {
    let authorities = spec.authorities().filter_map(|tls| tls.ca_version);
    references(&spec.task).chain(authorities.map(Key::Secret))
}

/// Whether a spec needs an object. Routes and backups also name secrets, and so need the present versions.
pub(crate) fn refers_to(spec: &ServiceSpec, object: &Object) -> bool {
    let is_named = || {
        let mut backups = spec.task.mounts().filter_map(|m| m.protection()?.backup);
        (spec.routes.iter().flat_map(Route::secrets)).any(|name| name == object.name())
            || spec.secrets_of_logins().any(|name| name == object.name())
            || backups.any(|backup| backup.secret == object.name())
    };
    references_of_service(spec).any(|used| used == object.key())
        || (matches!(object, Object::Secret(secret) if !secret.is_earlier) && is_named())
}

/// The name of a user of an object: the cluster, a service whose spec or possible rollback spec uses the object, or a task that uses
/// the object and has not ended.
pub(crate) fn user_of(state: &State, object: &Object) -> Option<String> {
    if state.is_default_certificate(object) {
        return Some("the cluster".into());
    }
    let uses = |task: &TaskSpec| references(task).any(|used| used == object.key());
    let by_service = state.services().find(|s| {
        let may_go_back = s.update.as_ref().is_some_and(|u| u.completed_at.is_none());
        let previous = s.previous_spec.as_ref().filter(|_| may_go_back);
        refers_to(&s.spec, object)
            || previous.is_some_and(|p| refers_to(p, object))
            || s.unloaded_copies().is_some_and(|own| uses(&own.deployed))
    });
    if let Some(service) = by_service {
        return Some(format!("service {}", service.spec.name));
    }
    let task = (state.tasks())
        .find(|t| !t.status.state.is_terminal() && state.service(t.service).is_some() && uses(&t.spec))?;
    Some(format!("task {}", task.name()))
}

/// The name of a service or task that needs the object with this key.
pub(crate) fn user_of_object(state: &State, key: Key) -> Option<String> {
    let object = state.object(key)?;
    user_of(state, &object)
        .or_else(|| is_used_by_handover(state, &object).then(|| "the handover of a route".to_owned()))
}

/// Whether the earlier side of a route needs an object: one of its secrets, or a network of its tasks.
pub(crate) fn is_used_by_handover(state: &State, object: &Object) -> bool {
    let mut handovers = state.services().flat_map(|s| s.open_handovers());
    if let Object::Secret(secret) = object {
        return !secret.is_earlier && handovers.any(|h| h.route.secrets().any(|name| name == object.name()));
    }
    matches!(object, Object::Network(_))
        && state
            .services()
            .flat_map(|s| s.earlier_services())
            .flat_map(|id| state.tasks_of_service(id))
            .any(|task| references(&task.spec).any(|used| used == object.key()))
}
