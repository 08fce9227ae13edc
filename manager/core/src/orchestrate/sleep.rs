//! Sleeping services: they have no tasks until a request, an operator or a dependent service needs one.

use model::object::{Key, Scaled, Service};
use model::spec::ServiceMode;
use model::{ServiceId, Timestamp};

use crate::state::{Kind, Scratch, State};

/// Whether a service may be without tasks. A rollout and a handover need tasks that prove them, and services that depend on
/// this one do not call it by a route.
pub(crate) fn may_sleep(state: &State, service: &Service) -> bool {
    let spec = &service.spec;
    let has_tasks = |id: &ServiceId| state.tasks_of_service(*id).any(|t| t.is_live());
    spec.autoscale.as_ref().is_some_and(|rule| rule.min == 0)
        && matches!(spec.mode, ServiceMode::Replicated { replicas } if replicas > 0)
        && !service.is_stopped
        && !service.is_between_specs()
        && service.open_handovers().next().is_none()
        && !state.dependents(&spec.name).iter().any(has_tasks)
}

/// Ends the sleep of a service.
pub(crate) fn wake(scratch: &mut Scratch, id: ServiceId, why: &str, now: Timestamp) {
    if !scratch.service(id).is_some_and(|s| s.is_asleep) {
        return;
    }
    scratch.edit_service(id, |s| {
        s.is_asleep = false;
        if let ServiceMode::Replicated { replicas: to @ 1.. } = s.spec.mode {
            let why = why.to_owned();
            s.scaled = Some(Scaled {
                at: now,
                from: 0,
                to,
                why,
            });
        }
    });
}

/// Wakes a service that may not sleep any more.
pub(super) fn enforce(scratch: &mut Scratch, id: ServiceId, now: Timestamp) {
    if (scratch.service(id)).is_some_and(|s| s.is_asleep && !may_sleep(scratch, s)) {
        wake(scratch, id, "its spec or a dependent service needs a task", now);
    }
}

/// Wakes the services for which the tasks of `service` would wait.
pub(super) fn wake_dependencies(scratch: &mut Scratch, service: &Service, now: Timestamp) {
    for dependency in &service.spec.task.depends_on {
        if let Some(Key::Service(id)) = scratch.named(Kind::Service, &dependency.service) {
            enforce(scratch, id, now);
        }
    }
}
