//! Stops the containers of this host before it shuts down, as their specs say.
//!
//! Without this, systemd would end all programs at the same time and with the same signal, after the network is gone, and wait 90
//! seconds for those that ignore it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent_core::pod::{rest_of_grace, start_order};
use model::object::Task;
use model::spec::{CompanionRole, ContainerSpec};
use runtime::{ContainerState, HOLDER_SUFFIX};
use tokio::task::JoinSet;

use super::context::TaskContext;
use super::stop::StopOptions;
use super::worker::pre_stop;
use crate::container_labels::{is_host_container, task_of};

/// Longest grace period of a container when its host shuts down.
pub(crate) const GRACE_MAX: Duration = Duration::from_secs(600);

/// Stops all containers side by side, each with its hooks, signal and grace period.
///
/// No manager is told: the tasks count as interrupted, and are started again when the host is back, unless the managers have
/// replaced them by then. `singles` are the running containers without a service. Their records stay as they are, so that they
/// start again with the host if their restart policy says so.
pub(crate) async fn stop_containers(context: &Arc<TaskContext>, singles: Vec<(String, ContainerSpec)>) {
    let set = context.cache.last_known();
    let containers = context.runtime.try_list_with_holders().unwrap_or_else(|error| {
        tracing::error!(%error, "cannot list the containers of tasks: the host ends them without their hooks and grace periods");
        Vec::new()
    });
    let mut stops = JoinSet::new();
    let mut pods = BTreeSet::new();
    for container in containers {
        let is_running = matches!(container.state, ContainerState::Running { .. });
        if !is_running || is_host_container(&container.id) {
            continue;
        }
        let task = task_of(container.id.trim_end_matches(HOLDER_SUFFIX))
            .and_then(|id| set.as_ref()?.tasks.get(&id).cloned());
        if let Some(pod) = task.as_ref().filter(|task| task.spec.is_pod()) {
            if pods.insert(pod.id) {
                stops.spawn(stop_pod(context.clone(), pod.clone()));
            }
            continue;
        }
        if task.is_none() {
            tracing::warn!(
                container = container.id,
                "the spec of a container is unknown: it gets the default stop signal and grace period"
            );
        }
        let spec = task.as_ref().map(|task| task.spec.container.clone());
        stops.spawn(stop(
            context.clone(),
            container.id,
            spec.unwrap_or_default(),
            task,
        ));
    }
    for (id, spec) in singles {
        stops.spawn(stop(context.clone(), id, spec, None));
    }
    tracing::info!(
        containers = stops.len(),
        "the host shuts down: stopping its containers"
    );
    stops.join_all().await;
}

/// Stops the containers of a task that has several. An early container waits for all that started after it.
async fn stop_pod(context: Arc<TaskContext>, task: Arc<Task>) {
    let (mut stops, began) = (JoinSet::<()>::new(), Instant::now());
    let views = Vec::from_iter(
        start_order(&task.spec)
            .into_iter()
            .rev()
            .map(|name| task.view_of(name)),
    );
    for view in views {
        if view.viewed().is_some_and(|own| own.role == CompanionRole::Early) {
            while stops.join_next().await.is_some() {}
        }
        let (id, mut spec) = (view.runtime_id(), view.spec.container.clone());
        spec.stop_grace = Some(rest_of_grace(
            spec.stop_grace_or_default().min(GRACE_MAX),
            began.elapsed(),
        ));
        if matches!(context.runtime.state(&id), ContainerState::Running { .. }) {
            stops.spawn(stop(context.clone(), id, spec, Some(Arc::new(view))));
        }
    }
    stops.join_all().await;
    let holder = format!("{}{HOLDER_SUFFIX}", task.id);
    let spec = ContainerSpec {
        stop_signal: "SIGTERM".into(),
        ..ContainerSpec::default()
    };
    stop(context, holder, spec, None).await;
}

async fn stop(context: Arc<TaskContext>, id: String, spec: ContainerSpec, task: Option<Arc<Task>>) {
    let (signal, grace) = StopOptions::default().or_those_of(&context, &id, &spec);
    let mut grace = grace.min(GRACE_MAX);
    if let Some(task) = task {
        (grace, _) = pre_stop(&context, &task, grace, None).await;
    }
    if let Err(error) = context.runtime.interrupt(&id, signal, grace).await {
        tracing::warn!(%error, container = id, "cannot stop a container before the host shuts down");
    }
}
