//! Finds the reasons why tasks and rollouts wait for other services. The reasons are computed for each answer and
//! stored nowhere.

use manager_core::orchestrate::{dependencies, waits};
use manager_core::{Changes, State};
use model::ServiceId;
use model::object::{Object, Service, Task};
use model::task_state::DesiredState;
use proto::types;

/// Adds the reason to an object for a client if the task, or the rollout of the service, waits for another service.
pub(super) fn add_reason(state: &State, shown: &mut types::Object) {
    match &mut shown.object {
        Some(types::object::Object::Task(shown)) => {
            let task = shown.id.parse().ok().and_then(|id| state.task(id));
            if let (Some(why), Some(status)) = (
                task.and_then(|t| dependencies::task_waits(state, t)),
                &mut shown.status,
            ) {
                status.message = why;
                status.set_activity(types::Activity::Waiting);
            }
        }
        Some(types::object::Object::Service(shown)) => {
            let service = shown.id.parse().ok().and_then(|id| state.service(id));
            if let (Some(why), Some(update)) = (
                service.and_then(|s| {
                    let waits = [
                        waits::of_nodes,
                        dependencies::rollout_waits,
                        waits::rollout_waits_for_task,
                    ];
                    waits.into_iter().find_map(|find| find(state, s))
                }),
                &mut shown.update,
            ) {
                update.message = why;
                update.waiting = true;
            }
        }
        _ => {}
    }
}

/// Returns the reason why the rollout or a task of a service waits for another service. None if nothing waits.
pub(super) fn reason(state: &State, service: &Service) -> Option<String> {
    let task = || {
        let mut tasks = state.tasks_of_service(service.id);
        tasks.find_map(|t| dependencies::task_waits(state, t))
    };
    dependencies::rollout_waits(state, service).or_else(task)
}

/// Returns the objects of a watched service whose reason to wait may have changed, so that a client must get them again.
pub(super) fn with_changed_reason(state: &State, changes: &Changes, id: ServiceId) -> Vec<Object> {
    // The reason reads all tasks, so the steps of a start do not count.
    let stage = |t: &Task| (t.is_live(), t.is_ready(), t.node);
    let has_changed_task = || {
        changes.items.iter().any(|c| match (&c.before, &c.after) {
            (Some(Object::Task(was)), Some(Object::Task(is))) => is.service == id && stage(was) != stage(is),
            (_, is) => matches!(is, Some(Object::Task(task)) if task.service == id),
        })
    };
    let rolled = state
        .service(id)
        .filter(|s| s.update.as_ref().is_some_and(|u| u.state.is_active()) && has_changed_task());
    let mut all = with_changed_dependency(state, changes, id);
    all.extend(rolled.cloned().map(Object::Service));
    all
}

/// Returns the objects of a watched service that a client must get again, because `changes` of other services may have
/// changed the reason why these objects wait.
fn with_changed_dependency(state: &State, changes: &Changes, id: ServiceId) -> Vec<Object> {
    let Some(service) = state.service(id).filter(|s| !s.spec.task.depends_on.is_empty()) else {
        return Vec::new();
    };
    let name = |object: &Object| match object {
        Object::Task(task) => Some(task.service_name.clone()),
        Object::Service(service) => Some(service.spec.name.clone()),
        _ => None,
    };
    let changed = |name: &str| service.spec.task.depends_on.iter().any(|d| d.service == name);
    let concerns_service = (changes.items.iter())
        .filter_map(|c| c.after.as_ref().or(c.before.as_ref()))
        .filter_map(name)
        .any(|name| changed(&name));
    if !concerns_service {
        return Vec::new();
    }
    // The client must also learn that a task or the rollout waits no longer.
    let tasks = state
        .tasks_of_service(id)
        .filter(|t| t.desired == DesiredState::Ready && t.is_live())
        .cloned()
        .map(Object::Task);
    let rollout = service.update.as_ref().filter(|u| u.state.is_active());
    let rollout = rollout.map(|_| Object::Service(service.clone()));
    tasks.chain(rollout).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use manager_core::Change;
    use model::Timestamp;
    use model::object::{Meta, UpdateState, UpdateStatus};
    use model::spec::{Dependency, ServiceSpec};

    use super::*;

    fn service(id: u128, name: &str) -> Service {
        let spec = ServiceSpec {
            name: name.into(),
            ..ServiceSpec::default()
        };
        Service::new(ServiceId(id), Meta::default(), spec)
    }

    #[test]
    fn a_task_is_sent_again_when_its_wait_ends() {
        let mut web = service(1, "web");
        Arc::make_mut(&mut web.spec).task.depends_on = vec![Dependency {
            service: "db".into(),
            optional: true,
            ..Dependency::default()
        }];
        let task = Object::Task(Arc::new(Task {
            service: web.id,
            spec: Arc::new(web.spec.task.clone()),
            desired: DesiredState::Ready,
            ..Task::default()
        }));
        let [watched, gone] = [web.clone(), service(2, "db")].map(|s| Object::Service(Arc::new(s)));
        let after = State::from_objects(2, [watched, task.clone()]);
        assert_eq!(reason(&after, &web), None);
        let items = vec![Change {
            key: gone.key(),
            before: Some(gone),
            after: None,
        }];
        assert!(with_changed_reason(&after, &Changes { index: 2, items }, web.id).contains(&task));
    }

    #[test]
    fn a_service_is_sent_again_when_the_wait_of_its_rollout_ends() {
        for (stage, removed, has_waited) in [
            (UpdateState::Updating, "db", true),
            (UpdateState::Updating, "other", false),
            (UpdateState::Completed, "db", false),
        ] {
            let mut web = service(1, "web");
            Arc::make_mut(&mut web.spec).task.depends_on = vec![Dependency {
                service: "db".into(),
                optional: true,
                ..Dependency::default()
            }];
            web.update = Some(UpdateStatus::begun(stage, Timestamp(0), ""));
            let [watched, gone] = [web.clone(), service(2, removed)].map(|s| Object::Service(Arc::new(s)));
            let before = State::from_objects(1, [watched.clone(), gone.clone()]);
            let after = State::from_objects(2, [watched.clone()]);
            assert_eq!(reason(&before, &web).is_some(), has_waited, "{stage:?} {removed}");
            assert_eq!(reason(&after, &web), None);
            let items = vec![Change {
                key: gone.key(),
                before: Some(gone),
                after: None,
            }];
            let sent = with_changed_reason(&after, &Changes { index: 2, items }, web.id);
            assert_eq!(sent.contains(&watched), has_waited, "{stage:?} {removed}");
        }
    }
}
