//! The states of services, tasks, nodes and stacks, in the words of the command line and the console.

use std::collections::BTreeMap;

use model::Timestamp;
use model::object::{Activity, Node, NodeRole, Service, SlotKey, Task, UpdateStatus};
use model::spec::{ImageRef, PublishMode, ServiceMode, ServiceSpec};
use model::task_state::{DesiredState, TaskState};
use proto::control::{Change, StackChange, StackRevisionSummary};
use proto::types::{JobTally, Kind, ManagerStatus, ServiceStatus};

use crate::words::one_line;

/// Maximum length of the reason in characters. `inspect` shows the whole text.
const REASON_MAX: usize = 120;

/// Names the revision `number` of a service, whose spec is `target`, as the target of a rollback: with its images, and with its failure
/// if it had one.
pub fn rollback_target(service: &Service, number: u64, target: &ServiceSpec) -> String {
    let fault = if service.failed_versions.contains(&number) {
        ", which has failed"
    } else {
        ""
    };
    let images = Vec::from_iter(target.task.images().map(ImageRef::shown)).join(" + ");
    format!("The target of this rollback is revision {number} ({images}){fault}")
}

/// Returns the first line of the reason why a live task is not ready, or what it or its successor waits for.
pub fn not_ready(t: &Task) -> Option<String> {
    let waits_for_services = t.desired.is_live() && t.status.activity == Activity::Waiting;
    let is_starting = t.status.state == TaskState::Starting && t.status.activity == Activity::NotReady;
    let is_unready = waits_for_services || t.status.unready || is_starting || t.broken_companion().is_some();
    let line = t.status.message.lines().next().unwrap_or_default();
    let cut = if line.chars().count() > REASON_MAX {
        "…"
    } else {
        ""
    };
    is_unready.then(|| line.chars().take(REASON_MAX).collect::<String>() + cut)
}

/// Returns the warning for a service or task whose health check lacks its program.
pub fn missing_check(name: &str) -> String {
    format!(
        "{name} runs but is not healthy, because {}",
        model::object::CheckStanding::ADVICE
    )
}

/// Returns the progress of a task that fetches its image, waits for a mount, or runs a hook or an init container. The other steps of a start take milliseconds.
pub fn slow_step(t: &Task) -> Option<&str> {
    let is_starting = matches!(t.status.state, TaskState::Preparing | TaskState::Starting);
    let is_slow = matches!(
        t.status.activity,
        Activity::Fetching | Activity::Hook | Activity::Blocked
    );
    (is_starting && is_slow).then_some(&t.status.message)
}

/// Returns the init container or the hook for which a live pod waits. That wait has no time limit.
pub fn step_of_pod(t: &Task) -> Option<String> {
    let waits = t.desired.is_live() && t.spec.is_pod() && t.status.activity == Activity::Hook;
    slow_step(t).filter(|_| waits).map(str::to_owned)
}

/// Returns the creation time of the newest running or completed task of each slot. Errors of older tasks of the slot
/// are no longer relevant.
fn last_success(tasks: &[&Task]) -> BTreeMap<SlotKey, Timestamp> {
    let mut since = BTreeMap::new();
    let succeeded = |t: &&Task| match t.status.state {
        TaskState::Running => t.desired.is_live(),
        state => state == TaskState::Complete,
    };
    for task in tasks.iter().copied().filter(succeeded) {
        let newest = since.entry(task.slot).or_insert(task.meta.created_at);
        *newest = task.meta.created_at.max(*newest);
    }
    since
}

/// Returns why a service has not converged: the newest relevant error of a task and the reason why the rollout waits, or else why a
/// task is not ready.
pub fn reason(update: Option<&UpdateStatus>, tasks: &[&Task]) -> Option<String> {
    let since = update.map_or(Timestamp(0), |u| u.started_at);
    let last_success = last_success(tasks);
    let failed = (tasks.iter())
        .filter(|t| {
            !t.status.error.is_empty()
                && t.status.state != TaskState::Running
                && t.desired != DesiredState::Remove
                && t.status.at >= since
                && last_success
                    .get(&t.slot)
                    .is_none_or(|at| *at <= t.meta.created_at)
        })
        .max_by_key(|t| t.status.at);
    let unready = || {
        let mut live = tasks.iter().filter(|t| t.desired.is_live());
        live.find_map(|t| {
            Some(format!(
                "{}: {}",
                t.name(),
                not_ready(t).or_else(|| step_of_pod(t))?
            ))
        })
    };
    let failure = |failed: &Task| {
        let error = format!("{}: {}", failed.name(), one_line(&failed.status.error));
        let mut of_slot = tasks.iter().filter(|t| t.slot == failed.slot);
        match of_slot.find_map(|t| step_of_pod(t)) {
            Some(step) => format!("{}: {step}; before that, {error}", failed.name()),
            None => error,
        }
    };
    let wait = update.filter(|u| u.waiting).map(|u| u.message.clone());
    let causes = failed.copied().map(failure).into_iter().chain(wait);
    causes
        .reduce(|error, wait| format!("{error}; {wait}"))
        .or_else(unready)
}

/// Formats the mode as in Docker's table.
pub fn mode(mode: &ServiceMode) -> String {
    mode.as_str().replace('-', " ")
}

/// Formats the numbers of running and wanted tasks, and those of completed tasks for a job, as Docker does, or for a
/// service that runs once.
pub fn replicas(status: ServiceStatus, tally: Option<JobTally>) -> String {
    let running = format!("{}/{}", status.running, status.desired);
    match tally {
        Some(t) => format!("{running} ({}/{} completed)", t.completed, t.total),
        None => running,
    }
}

/// Formats the ports that a service publishes in one mode. Those with `mode=host` are open only on nodes with a task.
pub fn ports(service: &Service, mode: PublishMode) -> String {
    crate::docker::ports(service.endpoint.ports.iter().filter(|port| port.mode == mode))
}

/// Returns the state of a node as a manager; empty for a worker.
pub fn manager_status(node: &Node, manager: Option<&ManagerStatus>) -> &'static str {
    match manager {
        _ if node.spec.role == NodeRole::Worker => "",
        Some(m) if m.leader => "Leader",
        Some(m) if m.reachable && m.voter => "Reachable",
        // A new manager has no vote until it has received the whole log.
        Some(m) if m.reachable => "Joining",
        Some(_) => "Unreachable",
        None => "Joining",
    }
}

/// How long a deploy took, in whole seconds; empty while it runs.
pub fn deploy_duration(record: &proto::types::DeployRecord) -> String {
    let Some(ms) = record.ended_at_ms.checked_sub(record.started_at_ms) else {
        return String::new();
    };
    model::units::format_duration(std::time::Duration::from_secs(ms.div_ceil(1000)))
}

/// The result of a revision in one or two words. A failure does not turn into `succeeded` when its services heal by themselves.
pub fn deploy_result(record: &proto::types::DeployRecord) -> &'static str {
    if record.has_recovered {
        "recovered"
    } else {
        model::object::DeployResult::from(record.result()).as_str()
    }
}

/// The changed objects of a revision in one line, without the name of the stack before each.
pub fn stack_changes(revision: &StackRevisionSummary) -> String {
    let prefix = format!("{}_", revision.namespace);
    let one = |change: &StackChange| {
        let sign = match change.change() {
            Change::Created => '+',
            Change::Removed => '-',
            Change::Updated | Change::Unchanged => '~',
        };
        let name = change.name.strip_prefix(&prefix).unwrap_or(&change.name);
        match change.kind() {
            Kind::Service => format!("{sign}{name}"),
            kind => format!("{sign}{} {name}", kind.word()),
        }
    };
    let more = (revision.more_changes > 0).then(|| format!("{} more", revision.more_changes));
    let all: Vec<String> = revision.changes.iter().map(one).chain(more).collect();
    all.join(", ")
}
