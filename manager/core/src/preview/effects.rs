//! Compares the tasks before and after a simulation: which start where, which stop, and which get no node.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::{Service, Task, UpdateState};
use model::spec::ServiceMode;
use model::task_state::TaskState;
use model::{NodeId, ServiceId};

use super::simulation::Simulation;
use super::{HOSTS_MAX, is_in};
use crate::orchestrate::{by_slot, dependencies, shortfall};
use crate::state::State;
use crate::state::volumes::host_name;

/// Maximum number of different reasons for which the tasks of one service are listed without a node.
pub const REASONS_MAX: usize = 5;
/// The reason of the tasks beyond [`REASONS_MAX`].
const OTHER_REASONS: &str = "other reasons";

/// What would happen to the tasks of one service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TaskEffects {
    /// Name of the service.
    pub service: String,
    /// The tasks that would get a node.
    pub starts: TasksByHost,
    /// The tasks that would stop, without the preempted ones.
    pub stops: TasksByHost,
    /// The tasks that would stop to make room for tasks of higher priority.
    pub preempted: TasksByHost,
    /// The number of tasks that would get no node, by reason.
    pub unplaced: BTreeMap<String, usize>,
    /// Why the service would not reach its spec by itself, beside the lack of nodes; absent: it would.
    pub obstacle: Option<String>,
}

/// A number of tasks, and their hosts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TasksByHost {
    /// The number of all tasks.
    pub tasks: usize,
    /// The number of tasks on each of the first [`HOSTS_MAX`] hosts, by host name.
    pub hosts: BTreeMap<String, usize>,
    /// The number of further hosts.
    pub more_hosts: usize,
}

impl TasksByHost {
    fn of<'a>(state: &State, tasks: impl IntoIterator<Item = &'a Arc<Task>>) -> Self {
        let mut nodes: BTreeMap<NodeId, usize> = BTreeMap::new();
        for node in tasks.into_iter().filter_map(|task| task.node) {
            *nodes.entry(node).or_default() += 1;
        }
        let mut hosts: BTreeMap<String, usize> = BTreeMap::new();
        for (node, tasks) in &nodes {
            *hosts.entry(host_name(state, *node)).or_default() += tasks;
        }
        Self {
            tasks: nodes.values().sum(),
            more_hosts: hosts.len().saturating_sub(HOSTS_MAX),
            hosts: hosts.into_iter().take(HOSTS_MAX).collect(),
        }
    }
}

/// The effects on the services of the stack, and on other services that the request changes or whose tasks it preempts.
/// `deployed` is the state right after the request.
pub(super) fn all(before: &State, deployed: &State, after: &Simulation, namespace: &str) -> Vec<TaskEffects> {
    let of_service = |id: ServiceId| {
        let service = deployed.service(id).or(before.service(id))?;
        let effects = of(before, after.state(), service);
        let is_asked = before.service(id) != deployed.service(id);
        let moves = effects.starts.tasks + effects.stops.tasks > 0;
        let is_shown = is_asked || effects.preempted.tasks > 0 || (moves && is_in(service, namespace));
        is_shown.then_some(effects)
    };
    let mut all: Vec<TaskEffects> = after.followed().filter_map(of_service).collect();
    all.sort_by(|a, b| a.service.cmp(&b.service));
    all
}

fn of(before: &State, after: &State, service: &Service) -> TaskEffects {
    let goes_on = |task: &Task| task.is_live() || task.status.state == TaskState::Complete;
    let is_new = |task: &Task| before.task(task.id).is_none_or(|old| old.node.is_none());
    let starts = (after.tasks_of_service(service.id)).filter(|task| goes_on(task) && is_new(task));
    let stopping = (before.tasks_of_service(service.id))
        .filter(|task| task.is_live() && after.task(task.id).is_none_or(|then| !goes_on(then)));
    let (preempted, stops): (Vec<_>, Vec<_>) = stopping.partition(|task| {
        after
            .task(task.id)
            .is_some_and(|then| then.status.preempted_by.is_some())
    });
    TaskEffects {
        service: service.spec.name.clone(),
        starts: TasksByHost::of(after, starts),
        stops: TasksByHost::of(before, stops),
        preempted: TasksByHost::of(before, preempted),
        unplaced: unplaced(before, after, service.id),
        obstacle: obstacle(after, service),
    }
}

/// The number of slots whose newest task has no node, by reason. A rollout withdraws such a task at its deadline, so
/// tasks count that ended since `before`.
pub(super) fn unplaced(before: &State, after: &State, id: ServiceId) -> BTreeMap<String, usize> {
    let mut reasons: BTreeMap<String, usize> = BTreeMap::new();
    for task in by_slot(after, id).values().filter_map(|tasks| tasks.last()) {
        let had_ended = before.task(task.id).is_some_and(|old| !old.is_live());
        if task.node.is_none() && !had_ended && !task.status.error.is_empty() {
            let has_room = reasons.len() < REASONS_MAX || reasons.contains_key(&task.status.error);
            let reason = if has_room {
                &task.status.error
            } else {
                OTHER_REASONS
            };
            *reasons.entry(reason.into()).or_default() += 1;
        }
    }
    reasons
}

/// Why a service would not reach the spec `asked` by itself.
fn obstacle(after: &State, asked: &Service) -> Option<String> {
    let service = after.service(asked.id)?;
    if service.spec_version != asked.spec_version {
        return Some("the rollout would fail and be rolled back".into());
    }
    let stands = match service.update.as_ref().map(|update| update.state) {
        Some(UpdateState::Paused | UpdateState::RollbackPaused) => {
            Some("the rollout would be paused, and the remaining tasks would keep their spec".into())
        }
        Some(UpdateState::Canary) if service.is_judged() => {
            Some("the rollout would wait after its canaries, until their requests decide".into())
        }
        Some(UpdateState::Canary) => Some(format!(
            "the rollout would wait after its canaries, for `rswarm service promote {}`",
            service.spec.name
        )),
        Some(UpdateState::Updating | UpdateState::RollbackStarted) => {
            dependencies::rollout_waits(after, service)
        }
        Some(UpdateState::Completed | UpdateState::RollbackCompleted) | None => None,
    };
    let mut tasks = after.tasks_of_service(service.id).peekable();
    if service.spec.mode == ServiceMode::Global && tasks.peek().is_none() {
        return shortfall::reasons(after, service).pop().map(|(_, why)| why);
    }
    stands.or_else(|| tasks.find_map(|task| dependencies::task_waits(after, task)))
}
