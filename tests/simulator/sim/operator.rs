//! The requests of the simulated operator, and their meaning in the manual. The invariants use these rules instead of
//! those of the product, because a rule cannot find its own faults.

use std::collections::BTreeSet;
use std::time::Duration;

use model::ServiceId;
use model::object::{Node, NodeRole, Service, Task};
use model::spec::{
    Life, MountKind, OnDisconnect, RestartCondition, ServiceSpec, SlotOrder, TaskSpec, UpdateOrder,
};

/// The time for which a rollout watches a new task, if the service does not set `monitor`.
pub const DEFAULT_MONITOR: Duration = Duration::from_secs(5);

/// The commands of the operator that have reached the log, and that no spec shows.
#[derive(Debug, Default)]
pub struct Commands {
    /// Services that the operator has stopped, and has not started again.
    pub stopped: BTreeSet<ServiceId>,
    /// Services that a stop, a start or a restart has ever named.
    pub switched: BTreeSet<ServiceId>,
    /// Services that a rebalance has ever named.
    pub rebalanced: BTreeSet<ServiceId>,
}

/// Whether a node satisfies all constraints.
///
/// # Panics
/// If a constraint has a form that the simulation does not use.
pub fn satisfies(node: &Node, constraints: &[String]) -> bool {
    constraints.iter().all(|text| {
        let (key, value) = (text.split_once("==").or_else(|| text.split_once("!=")))
            .expect("the managers refuse a constraint without an operator");
        let found = match (key, node.spec.role) {
            ("node.role", NodeRole::Worker) => Some("worker"),
            ("node.role", NodeRole::Manager) => Some("manager"),
            ("node.hostname", _) => Some(node.description.hostname.as_str()),
            _ => {
                let label = (key.strip_prefix("node.labels."))
                    .expect("the simulation has constraints only on roles, host names and labels");
                node.spec.labels.get(label).map(String::as_str)
            }
        };
        (found == Some(value)) == text.contains("==")
    })
}

/// Whether the operator has written the same containers in both specs. An edit of `restart` or `depends_on` of a Compose
/// service needs no new container.
pub fn has_same_containers(old: &TaskSpec, new: &TaskSpec) -> bool {
    old == new
        || old.life() == Life::Compose && {
            let mut edited = old.clone();
            (edited.restart, edited.depends_on) = (new.restart.clone(), new.depends_on.clone());
            edited == *new
        }
}

/// Whether a task has the containers that the operator now wants for its service.
pub fn is_up_to_date(service: &Service, task: &Task) -> bool {
    task.spec_version == service.spec_version || has_same_containers(&task.spec, &service.spec.task)
}

/// Whether a task that moves stops before its replacement starts: it has a writable volume, `stop_after` without the order
/// start-first, or an ordered slot.
pub fn stops_first(service: &ServiceSpec, task: &TaskSpec) -> bool {
    let writes = task
        .mounts()
        .any(|m| matches!(m.kind, MountKind::Volume { .. }) && !m.read_only);
    let has_lease =
        task.on_disconnect != OnDisconnect::Keep && service.update.order == UpdateOrder::StopFirst;
    writes || has_lease || service.slots.ordered != SlotOrder::None
}

/// Whether a task is an attempt of a job whose program may be running. A service of any mode is a job if it can complete and another
/// one awaits that.
pub fn is_attempt(service: &Service, task: &Task) -> bool {
    let is_migration = task.was_awaited && task.spec.restart.condition != RestartCondition::Any;
    (service.spec.mode.is_job() || is_migration)
        && task.desired == model::task_state::DesiredState::Running
        && task.status.state >= model::task_state::TaskState::Ready
}

/// Whether the run of a job with this number may go on: it has not ended, or more replicas would continue it. That holds
/// for the last run of a job without a schedule.
pub fn run_may_go_on(service: &Service, number: u64) -> bool {
    let runs = service.job.as_ref().map_or(&[][..], |job| &job.runs);
    let is_last = runs.last().is_some_and(|run| run.iteration == number);
    (is_last && service.spec.schedule.is_none())
        || runs
            .iter()
            .any(|run| run.iteration == number && run.ended_at.is_none())
}
