//! The metrics of the containers and the network of this host.

mod routes;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use model::TaskId;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use runtime::{ContainerState, Runtime, Stats};

use crate::agent::Agent;
use crate::blocking::blocking;
use crate::container_labels::{NAME_LABEL, SERVICE_LABEL};

/// Label of metrics that count containers by their state.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByState {
    state: &'static str,
}

/// The number of containers in each state, in the words of Docker.
fn count(runtime: &Runtime) -> BTreeMap<&'static str, i64> {
    let mut counts = BTreeMap::from([("running", 0), ("paused", 0), ("stopped", 0)]);
    for container in runtime.list() {
        let state = match container.state {
            ContainerState::Running { .. } if runtime.is_frozen(&container.id) => "paused",
            ContainerState::Running { .. } => "running",
            ContainerState::Created | ContainerState::Exited(_) => "stopped",
        };
        *counts.entry(state).or_default() += 1;
    }
    counts
}

/// Labels of the usage of a service. Each task has its own values, because a sum of counters would fall when a task ends.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByTask {
    service: String,
    task: String,
}

/// The usage of each task that runs on this host.
fn usage(runtime: &Runtime) -> Vec<(ByTask, Stats)> {
    let tasks = runtime
        .list()
        .into_iter()
        .filter(|container| TaskId::of_runtime_id(&container.id).is_some());
    let measured = tasks.filter_map(|mut container| {
        let labels = ByTask {
            service: container.labels.remove(SERVICE_LABEL)?,
            task: container.labels.remove(NAME_LABEL)?,
        };
        let mut used = runtime.stats(&container.id)?;
        // The first container of a task counts the traffic of all.
        if container.id.parse::<TaskId>().is_err() {
            used.network = (0, 0);
        }
        Some((labels, used))
    });
    measured.collect()
}

fn add_usage(registry: &mut Registry, tasks: &[(ByTask, Stats)]) {
    let [cpu, throttled] = std::array::from_fn(|_| Family::<ByTask, Counter<f64, AtomicU64>>::default());
    let cpu_limit = Family::<ByTask, Gauge<f64, AtomicU64>>::default();
    let [received, sent, periods, throttled_periods, kills] =
        std::array::from_fn(|_| Family::<ByTask, Counter>::default());
    let [memory, limit] = std::array::from_fn(|_| Family::<ByTask, Gauge>::default());
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    for (task, used) in tasks {
        cpu.get_or_create(task)
            .inc_by(Duration::from_nanos(used.cpu_ns).as_secs_f64());
        received.get_or_create(task).inc_by(used.network.0);
        sent.get_or_create(task).inc_by(used.network.1);
        memory.get_or_create(task).set(signed(used.memory));
        kills.get_or_create(task).inc_by(used.memory_kills);
        if used.cpu_limit > 0 {
            cpu_limit.get_or_create(task).set(used.cpu_limit as f64 / 1e9);
            let stopped = Duration::from_nanos(used.throttled_ns);
            throttled.get_or_create(task).inc_by(stopped.as_secs_f64());
            periods.get_or_create(task).inc_by(used.cpu_periods);
            throttled_periods
                .get_or_create(task)
                .inc_by(used.throttled_periods);
        }
        if used.memory_limit > 0 {
            limit.get_or_create(task).set(signed(used.memory_limit));
        }
    }
    registry.register("rswarm_service_cpu_seconds", "CPU time of a task", cpu);
    registry.register("rswarm_service_cpu_limit_cpus", "CPU limit of a task", cpu_limit);
    registry.register(
        "rswarm_service_cpu_throttled_seconds",
        "Time for which its CPU limit stopped a task, summed over all CPUs",
        throttled,
    );
    for (name, help, counter) in [
        (
            "rswarm_service_cpu_periods",
            "Periods of 100 ms in which a task with a CPU limit ran",
            periods,
        ),
        (
            "rswarm_service_cpu_throttled_periods",
            "Periods of 100 ms in which a task reached its CPU limit",
            throttled_periods,
        ),
        (
            "rswarm_service_memory_kills",
            "Processes of a task that the kernel killed for memory",
            kills,
        ),
    ] {
        registry.register(name, help, counter);
    }
    registry.register(
        "rswarm_service_network_received_bytes",
        "Bytes that a task received",
        received,
    );
    registry.register(
        "rswarm_service_network_sent_bytes",
        "Bytes that a task sent",
        sent,
    );
    registry.register(
        "rswarm_service_memory_bytes",
        "Memory of a task, without file cache",
        memory,
    );
    registry.register(
        "rswarm_service_memory_limit_bytes",
        "Memory limit of a task",
        limit,
    );
}

impl Agent {
    /// Adds the present metrics of this host.
    pub async fn add_metrics(&self, registry: &mut Registry) {
        let runtime = self.runtime().clone();
        let read = blocking(move || (count(&runtime), usage(&runtime)));
        let (counts, tasks) = read.await.unwrap_or_default();
        add_usage(registry, &tasks);
        self.network().reachability.add_metrics(registry);
        self.ingress().floating().add_metrics(registry);
        if self.ingress().state().is_wanted {
            routes::add(registry, self.ingress().counters().await);
        }
        let metric = Family::<ByState, Gauge>::default();
        for (state, number) in counts {
            metric.get_or_create(&ByState { state }).set(number);
        }
        // The second name is that of Docker.
        for name in ["rswarm_containers", "engine_daemon_container_states_containers"] {
            registry.register(name, "Containers of this host by state", metric.clone());
        }
    }
}
