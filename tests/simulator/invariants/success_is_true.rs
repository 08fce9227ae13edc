//! When a result says "succeeded", each ready task has the new spec, no awaited job runs or has failed, and no node routes to an old
//! task, unless it is down or has been silent for two minutes (I65).
//!
//! Only the word "succeeded" comes from the records of the product. The facts come from the containers and routes of the hosts.

use std::time::Duration;

use manager_core::State;
use model::assignment::ServiceEndpoints;
use model::object::{NodeState, Service, Task};
use model::spec::{DependencyCondition, RestartCondition};
use model::{NodeId, TaskId};

use super::Seen;
use crate::sim::cluster::Cluster;
use crate::sim::host::Host;
use crate::sim::results::successes;

/// The time for which a result waits for a silent node.
const SILENCE: Duration = Duration::from_secs(120);

pub(super) fn check(seen: &Seen<'_>) -> Result<(), String> {
    let cluster = seen.cluster;
    for success in successes(seen.changes) {
        let services = cluster.results.promised.get(&success);
        for service in services.into_iter().flat_map(|all| all.values()) {
            holds(cluster, seen.before, service).map_err(|why| {
                let (stack, revision) = &success;
                format!("revision {revision} of stack {stack} has succeeded, but {why}")
            })?;
        }
    }
    Ok(())
}

/// Checks one service. `service` has the spec of the change, and `before` is the state before the result.
pub(super) fn holds(cluster: &Cluster, before: &State, service: &Service) -> Result<(), String> {
    // The entry of the next change may write the result, which then is about the time before that change.
    let Some(present) = before.service(service.id).or(cluster.state.service(service.id)) else {
        return Ok(());
    };
    if present.is_stopped || present.spec.mode.replicas() == Some(0) {
        return Ok(());
    }
    let is_job = is_awaited_job(&cluster.state, service) && !is_other(service, present);
    let own = |id: &TaskId| Some(&*cluster.results.tasks.get(id)?.1).filter(|t| t.service == service.id);
    for (node, host) in cluster
        .hosts
        .iter()
        .filter(|(node, host)| counts(cluster, **node, host))
    {
        for (task, local) in host
            .tasks
            .iter()
            .filter_map(|(id, local)| Some((own(id)?, local)))
        {
            if is_job && local.runs() && !local.is_ending() {
                return Err(format!("the job {} still runs on node {}", task.name(), node.0));
            }
            if local.answers(cluster.now) && is_old(service, task) {
                return Err(format!(
                    "the old task {} is ready on node {}",
                    task.name(),
                    node.0
                ));
            }
        }
        let view = host
            .routes
            .get(&service.id)
            .filter(|view| has_clients(cluster, host, view));
        let mut backends = (view.into_iter().flat_map(|view| &view.backends)).filter_map(|b| own(&b.task));
        if let Some(task) = backends.find(|task| is_old(service, task)) {
            return Err(format!("node {} routes to the old task {}", node.0, task.name()));
        }
    }
    if is_job && !has_completed(cluster, service) {
        return Err(format!(
            "the job {} has failed, or has not run",
            service.spec.name
        ));
    }
    Ok(())
}

/// Whether a later revision has given the service other containers.
fn is_other(service: &Service, present: &Service) -> bool {
    present.spec_version > service.spec_version
        && !present.spec.task.containers().eq(service.spec.task.containers())
}

fn is_old(service: &Service, task: &Task) -> bool {
    task.spec_version < service.spec_version && !task.spec.containers().eq(service.spec.task.containers())
}

/// Whether a service is a job without a schedule, or can complete and is awaited by another one.
fn is_awaited_job(state: &State, service: &Service) -> bool {
    let spec = &service.spec;
    let mut needs = state.services().flat_map(|s| &s.spec.task.depends_on);
    let is_needed = needs.any(|on| on.service == spec.name && on.condition == DependencyCondition::Completed);
    let can_complete = spec.task.restart.condition != RestartCondition::Any;
    spec.schedule.is_none() && (spec.mode.is_job() || (is_needed && can_complete))
}

/// Whether the newest ended attempt with the containers of the service had the exit code 0. Jobs of stacks have one slot here.
fn has_completed(cluster: &Cluster, service: &Service) -> bool {
    let attempts = cluster.results.exits.iter().filter_map(|(id, is_good)| {
        let (index, task) = cluster.results.tasks.get(id)?;
        let is_same = task.service == service.id && task.spec.containers().eq(service.spec.task.containers());
        is_same.then_some((*index, *is_good))
    });
    attempts.max().is_some_and(|(_, is_good)| is_good)
}

/// Whether a result must be true on this host: it is not down, and has not been silent for two minutes.
fn counts(cluster: &Cluster, node: NodeId, host: &Host) -> bool {
    let is_declared_down = cluster.results.down.contains(&node)
        || (cluster.state.node(node)).is_some_and(|n| n.status.state == NodeState::Down);
    let heard = cluster.results.heard.get(&node);
    // The leader counts from a heartbeat, and a registration may be later than that.
    let is_silent = heard.is_none_or(|at| cluster.now.since(*at) + cluster.period() >= SILENCE);
    host.is_powered() && !is_declared_down && !is_silent
}

/// Whether clients can reach a service through a host: by a published port, or from a container in one of its networks.
fn has_clients(cluster: &Cluster, host: &Host, view: &ServiceEndpoints) -> bool {
    let running = host.tasks.keys().filter(|id| host.runs(**id));
    let tasks = running.filter_map(|id| cluster.results.tasks.get(id));
    let mut networks = tasks.flat_map(|(_, task)| &task.spec.networks);
    !view.ports.is_empty() || networks.any(|own| view.networks.iter().any(|n| n.network == own.network))
}
