//! The metrics of each service that the managers know: its tasks, its restarts and its rollout.

use manager_core::State;
use model::spec::{ATTACHMENT_LABEL, STACK_LABEL};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::restart_counts;

type MetricLabels = Vec<(&'static str, String)>;

/// Adds the metrics of all services.
pub(super) fn add(registry: &mut Registry, state: &State) {
    let [wanted, running, rollout] = std::array::from_fn(|_| Family::<MetricLabels, Gauge>::default());
    let restarted = Family::<MetricLabels, Counter>::default();
    let number = |tasks: usize| i64::try_from(tasks).unwrap_or(i64::MAX);
    for service in state.services() {
        let spec = &service.spec;
        if spec.labels.contains_key(ATTACHMENT_LABEL) {
            continue;
        }
        let stack = spec.labels.get(STACK_LABEL).cloned().unwrap_or_default();
        let mut labels = vec![("service", spec.name.clone()), ("stack", stack)];
        let tasks = || state.tasks_of_service(service.id).map(|task| &**task);
        let (ready, mut desired) = service.count(tasks());
        // A job that has completed lacks no task.
        if spec.mode.is_job() {
            desired = tasks().filter(|task| task.is_live()).count();
        } else if let Some((done, all)) = service.completion(tasks()) {
            desired = (all - done) as usize;
        }
        wanted.get_or_create(&labels).set(number(desired));
        running.get_or_create(&labels).set(number(ready));
        restarted
            .get_or_create(&labels)
            .inc_by(restart_counts::of(service.id));
        let word = service
            .update
            .as_ref()
            .map_or("none", |update| update.state.as_str());
        labels.push(("state", word.to_owned()));
        rollout.get_or_create(&labels).set(1);
    }
    for (name, help, metric) in [
        (
            "rswarm_service_tasks_wanted",
            "Tasks that the service should have",
            wanted,
        ),
        (
            "rswarm_service_tasks_running",
            "Tasks of the service that run and are ready",
            running,
        ),
        (
            "rswarm_service_rollout_state",
            "State of the last rollout of the service",
            rollout,
        ),
    ] {
        registry.register(name, help, metric);
    }
    let help = "Tasks that replaced a task that ended by itself, since the start of this daemon";
    registry.register("rswarm_service_restarts", help, restarted);
}
