//! The metrics of a manager. The names that begin with `swarm_` are those of Docker's Swarm, so that existing dashboards work.

mod certificates;
mod problems;
mod services;
mod volumes;

use std::collections::BTreeMap;

use manager_core::State;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::node::Manager;
use crate::raft::{Log, ProposeError};
use crate::timings;

/// Label of metrics that count objects by their state.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByState {
    state: &'static str,
}

/// Adds a number that can go up and down.
fn gauge(registry: &mut Registry, name: &str, help: &str, value: u64) {
    let metric = Gauge::<i64>::default();
    metric.set(i64::try_from(value).unwrap_or(i64::MAX));
    registry.register(name, help, metric);
}

/// Adds the number of objects in each state.
fn by_state(registry: &mut Registry, name: &str, help: &str, counts: &BTreeMap<&'static str, u64>) {
    let metric = Family::<ByState, Gauge>::default();
    for (state, count) in counts {
        let count = i64::try_from(*count).unwrap_or(i64::MAX);
        metric.get_or_create(&ByState { state }).set(count);
    }
    registry.register(name, help, metric);
}

/// Why a manager cannot answer calls.
#[derive(Debug, thiserror::Error)]
pub enum ManagerNotReady {
    /// It waits for its unlock key.
    #[error("this manager is locked: run rswarm swarm unlock")]
    Locked,
    /// Its Raft log has stopped.
    #[error("this manager has stopped: run rswarm doctor")]
    Stopped,
    /// Too few managers answer.
    #[error(transparent)]
    NoQuorum(ProposeError),
}

impl Manager {
    /// Adds the present metrics of this manager. Adds nothing on a host that is no manager.
    pub fn add_metrics(&self, registry: &mut Registry) {
        let Some(cluster) = self.working_cluster() else {
            return;
        };
        let log = &cluster.log;
        let role = *log.role().borrow();
        add_raft(registry, log);
        for name in ["rswarm_manager_leader", "swarm_manager_leader"] {
            let help = "Whether this manager leads the cluster";
            gauge(registry, name, help, u64::from(role.leader));
        }
        let state = log.read();
        add_state(registry, &state);
        services::add(registry, &state);
        if let Some(present) = cluster.problems.present().filter(|_| !log.quorum_is_late()) {
            problems::add(registry, &state, &present);
        }
        if role.leader {
            certificates::add(registry, &state);
            volumes::add(registry, &state, &cluster.dispatcher.volumes.reports(), log.now());
        }
        for name in [
            "rswarm_raft_propose_duration_seconds",
            "swarm_raft_transaction_latency_seconds",
        ] {
            let help = "Time to write a transaction to the Raft log of a quorum";
            registry.register(name, help, timings::WRITES.clone());
        }
        for (name, help, histogram) in [
            (
                "rswarm_scheduler_decision_seconds",
                "Time in which the leader plans the next tasks",
                &timings::PLANS,
            ),
            (
                "rswarm_api_request_duration_seconds",
                "Time until the answer to a call of a user begins",
                &timings::CALLS,
            ),
        ] {
            registry.register(name, help, (*histogram).clone());
        }
    }

    /// Whether this host can answer calls: a manager needs a leader with a quorum.
    ///
    /// # Errors
    /// The manager is locked, has stopped, or has no quorum.
    pub async fn check_ready(&self) -> Result<(), ManagerNotReady> {
        if self.is_locked() {
            return Err(ManagerNotReady::Locked);
        }
        if self.has_stopped() {
            return Err(ManagerNotReady::Stopped);
        }
        let Some(cluster) = self.cluster() else {
            return Ok(());
        };
        match cluster.log.missing_quorum().await {
            None => Ok(()),
            Some(error) => Err(ManagerNotReady::NoQuorum(error)),
        }
    }
}

fn add_raft(registry: &mut Registry, log: &Log) {
    let (term, committed, applied) = log.progress();
    for (name, help, value) in [
        ("rswarm_raft_term", "Number of the present leadership", term),
        (
            "rswarm_raft_commit_index",
            "Last entry of the Raft log that a quorum has",
            committed,
        ),
        (
            "rswarm_raft_apply_lag_entries",
            "Committed entries that this manager has not applied yet",
            committed.saturating_sub(applied),
        ),
    ] {
        gauge(registry, name, help, value);
    }
}

fn add_state(registry: &mut Registry, state: &State) {
    // States without an object are zero, and not missing.
    let mut nodes = BTreeMap::from([("unknown", 0), ("ready", 0), ("disconnected", 0), ("down", 0)]);
    for node in state.nodes() {
        *nodes.entry(node.status.state.as_str()).or_default() += 1;
    }
    let mut tasks = BTreeMap::from([("running", 0), ("pending", 0), ("failed", 0)]);
    for task in state.tasks() {
        *tasks.entry(task.status.state.as_str()).or_default() += 1;
    }
    for name in ["rswarm_manager_nodes", "swarm_manager_nodes"] {
        by_state(registry, name, "Nodes of the cluster by state", &nodes);
    }
    for name in ["rswarm_manager_tasks", "swarm_manager_tasks_total"] {
        by_state(registry, name, "Tasks of the cluster by state", &tasks);
    }
    let count = |objects: usize| u64::try_from(objects).unwrap_or(u64::MAX);
    for (kind, number) in [
        ("services", count(state.services().count())),
        ("networks", count(state.networks().count())),
        ("secrets", count(state.secrets().count())),
        ("configs", count(state.configs().count())),
    ] {
        let help = format!("Number of {kind} of the cluster");
        gauge(registry, &format!("rswarm_manager_{kind}"), &help, number);
        gauge(registry, &format!("swarm_manager_{kind}_total"), &help, number);
    }
}
