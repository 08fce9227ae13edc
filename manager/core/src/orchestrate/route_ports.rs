//! Keeps the rule that the newest revision with the spec of a live task tells how routes reach that task.

use std::borrow::Cow;
use std::collections::BTreeMap;

use model::object::Service;
use model::spec::{ServiceSpec, TaskSpec};

use crate::network::routes::authorities;
use crate::state::State;

fn images(spec: &TaskSpec) -> impl Iterator<Item = &str> {
    spec.containers().map(|own| own.image.as_str())
}

/// Gives `spec` tasks of its own if a route reaches them in another way than it reaches the live tasks of the same task spec. So such a change
/// is an ordinary rollout, and the task spec tells the ports of a task. A return to the ports from before an incomplete rollout keeps
/// the tasks that still have them.
pub(crate) fn bind_to_revision(state: &State, service: &Service, spec: &mut ServiceSpec) {
    let tasks = state
        .tasks_of_service(service.id)
        .filter(|task| images(&task.spec).eq(images(&spec.task)));
    let exposed = tasks
        .filter_map(|task| task.status.container.as_ref()?.exposed_port)
        .next();
    // A default port or a present version that is written out changes nothing.
    let ports_of = |spec: &ServiceSpec| {
        let mut spec = Cow::Borrowed(spec);
        if service.earlier_authorities.is_empty() && spec.authorities().any(|tls| tls.ca_version.is_none()) {
            authorities::record_versions(state, spec.to_mut());
        }
        let routes = spec.effective_routes();
        let forwarding = routes.iter().filter(|route| route.redirect_to.is_empty());
        BTreeMap::from_iter(forwarding.map(|route| {
            let port = route.task_port();
            (
                route.name(),
                port.resolved(exposed, &spec.endpoint.ports).unwrap_or(port),
            )
        }))
    };
    let wanted = ports_of(spec);
    let differs = |other: &ServiceSpec| {
        let mut ports = ports_of(other).into_iter();
        ports.any(|(name, port)| wanted.get(&name).is_some_and(|own| *own != port))
    };
    let has_new_ports = differs(&service.spec);
    if !has_new_ports && spec.task.runs_like(&service.spec.task) {
        return;
    }
    let is_forced = spec.task.force_update != service.spec.task.force_update;
    let earlier = service
        .previous_spec
        .as_ref()
        .filter(|_| service.is_between_specs());
    if let Some(earlier) = earlier.filter(|earlier| has_new_ports && !is_forced && !differs(earlier)) {
        spec.task.force_update = earlier.task.force_update;
    }
    let live = state.tasks_of_service(service.id).filter(|task| task.is_live());
    let revisions = BTreeMap::from_iter(live.map(|task| (task.spec_version, task)));
    let mut in_use = revisions
        .values()
        .map(|task| service.spec_of(task))
        .chain([&*service.spec]);
    if in_use.any(|other| other.task.runs_like(&spec.task) && differs(other)) {
        let highest = service.specs().map(|other| other.task.force_update).max();
        spec.task.force_update = highest.unwrap_or(0).wrapping_add(1);
    }
}
