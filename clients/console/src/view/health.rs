//! Sums up the state of a service, task or node in one tone and one word. Only a problem that the leader lists makes a service or node look bad.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use client::{docker, problems};
use model::NodeId;
use model::job::RunState;
use model::object::{Availability, Node, NodeState, Service, Task, TaskLoss, UpdateState};
use model::task_state::TaskState;
use proto::types::{ClusterProblem, JobTally, ManagerStatus, ServiceStatus};

use super::parts::Tone;

/// A service with the numbers of its tasks.
#[derive(Clone)]
pub(crate) struct CountedService {
    pub(crate) service: Arc<Service>,
    pub(crate) stack: Option<String>,
    pub(crate) status: ServiceStatus,
    pub(crate) tally: Option<JobTally>,
    pub(crate) problem: Option<Badge>,
}

/// The tone and the word for a state.
pub(crate) type Badge = (Tone, Cow<'static, str>);

/// The badge for the worst problem of an object. `all` is absent if the leader does not tell.
pub(crate) fn of_problems(all: Option<&[ClusterProblem]>, kind: &str, name: &str) -> Option<Badge> {
    let Some(all) = all else {
        return Some((Tone::Warn, "Health unknown".into()));
    };
    let (problem, is_critical) = problems::worst_of(all, kind, name)?;
    Some((
        if is_critical { Tone::Bad } else { Tone::Warn },
        problems::title(problem).into(),
    ))
}

/// A node with its status as a manager, which a worker lacks, and the badge of its worst problem or of its unfinished drain.
pub(crate) type ListedNode = (Arc<Node>, Option<ManagerStatus>, Option<Badge>);

/// The host name of each node.
pub(crate) type HostNames = BTreeMap<NodeId, String>;

/// Returns the host names of these nodes.
pub(crate) fn host_names<'a>(nodes: impl Iterator<Item = &'a Node>) -> HostNames {
    nodes
        .map(|node| (node.id, node.description.hostname.clone()))
        .collect()
}

impl CountedService {
    /// Whether fewer tasks are ready, or have done their work, than the service wants.
    pub(crate) fn lacks_tasks(&self) -> bool {
        let done = self.tally.map_or(0, |tally| u64::from(tally.completed));
        self.service.job.is_none() && self.status.running + done < self.status.desired
    }

    /// Whether the service is stopped, and its tasks still wait for the end of others.
    pub(crate) fn is_stopping(&self) -> bool {
        self.service.is_stopped && self.status.running > 0
    }

    /// Whether a start would repeat work. `stack` has the services of its stack.
    pub(crate) fn runs_once(&self, stack: &[Self]) -> bool {
        let is_done = self
            .tally
            .is_some_and(|tally| tally.completed >= tally.total.max(1));
        let others = stack.iter().map(|other| &*other.service.spec);
        self.service.spec.runs_once(is_done, others)
    }

    /// The tone and the word for the service.
    pub(crate) fn health(&self) -> Badge {
        // Without a problem, a shortage or a rollback is a passing state.
        let (tone, word) = self.state();
        self.problem
            .clone()
            .unwrap_or((tone.max(Tone::Busy), word.into()))
    }

    fn state(&self) -> (Tone, &'static str) {
        if self.is_stopping() {
            return (Tone::Busy, "Stopping");
        }
        if self.service.is_stopped {
            return (Tone::Idle, "Stopped");
        }
        if let Some(job) = &self.service.job {
            return match job.runs.last().map(|run| run.state) {
                Some(RunState::Active) => (Tone::Busy, "Running"),
                Some(RunState::Completed) => (Tone::Good, "Completed"),
                Some(RunState::Failed) => (Tone::Idle, "Run failed"),
                Some(RunState::Replaced) | None if self.service.spec.is_resting() => {
                    (Tone::Idle, "Suspended")
                }
                Some(RunState::Replaced) | None => (Tone::Idle, "Scheduled"),
            };
        }
        let rollout = self
            .service
            .update
            .as_ref()
            .filter(|_| self.service.is_between_specs());
        match (rollout.map(|update| update.state), self.status.running) {
            (Some(state), _) if state.is_active() => rollout_health(state),
            (_, 0) if self.lacks_tasks() => (Tone::Busy, "Not ready"),
            (Some(state), _) => rollout_health(state),
            _ if self.lacks_tasks() => (Tone::Busy, "Partly ready"),
            _ if self.service.is_asleep => (Tone::Idle, "Asleep"),
            _ if self.status.desired == 0 => (Tone::Idle, "No replicas"),
            (None, 0) => (Tone::Good, "Completed"),
            (None, _) => (Tone::Good, "Running"),
        }
    }
}

/// The tone and the word for a rollout.
pub(crate) fn rollout_health(state: UpdateState) -> (Tone, &'static str) {
    match state {
        UpdateState::Updating => (Tone::Busy, "Updating"),
        UpdateState::Canary => (Tone::Busy, "Canary"),
        UpdateState::Paused => (Tone::Warn, "Rollout paused"),
        UpdateState::Completed => (Tone::Good, "Updated"),
        UpdateState::RollbackStarted => (Tone::Warn, "Rolling back"),
        UpdateState::RollbackPaused => (Tone::Bad, "Rollback paused"),
        UpdateState::RollbackCompleted => (Tone::Warn, "Rolled back"),
    }
}

/// The tone and the word for a task.
pub(crate) fn task_health(task: &Task) -> (Tone, &'static str) {
    let state = task.status.state;
    let tone = match state {
        TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => Tone::Bad,
        _ if state.is_terminal() => Tone::Idle,
        _ if task.loss != TaskLoss::None => return (Tone::Bad, "lost"),
        _ if !task.desired.is_live() => return (Tone::Busy, "stopping"),
        TaskState::Running if task.status.unready => return (Tone::Warn, "not ready"),
        TaskState::Running => Tone::Good,
        // This state means that the container exists and waits for its start.
        TaskState::Ready => return (Tone::Busy, "prepared"),
        TaskState::Pending if !task.status.error.is_empty() => Tone::Warn,
        _ => Tone::Busy,
    };
    (tone, state.as_str())
}

/// The tone and the word for a node.
pub(crate) fn node_health((node, _, problem): &ListedNode) -> Badge {
    match (problem, node.status.state, node.spec.availability) {
        (Some(badge), NodeState::Ready, _) => badge.clone(),
        (Some((tone, _)), ..) => (*tone, docker::state(node).into()),
        (None, NodeState::Ready, Availability::Active) => (Tone::Good, docker::state(node).into()),
        (None, NodeState::Ready, _) => (Tone::Idle, docker::availability(node).into()),
        (None, ..) => (Tone::Idle, docker::state(node).into()),
    }
}
