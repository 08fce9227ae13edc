//! Explains why a service has fewer ready tasks than it should, where the reason is not the lack of a node.

use std::sync::Arc;

use model::job::RunState;
use model::object::{NodeState, QuotedText, Service, Task};
use model::spec::{RestartCondition, ServiceMode};
use model::task_state::{DesiredState, TaskState};
use model::units::format_duration;

use super::restart::{Restart, ended_by_itself, is_tried_again, restart_after};
use super::{by_slot, dependencies, lost, node, slot_order, waits};
use crate::schedule::explain::TASKS_MAX;
use crate::state::State;
use crate::state::volumes::{host_name, node_argument};

/// The reasons for the first [`TASKS_MAX`] slots without a ready task, each with the name of the slot. Tasks that wait
/// for a node are left out, because the scheduler explains them.
pub fn reasons(state: &State, service: &Service) -> Vec<(String, String)> {
    worded_reasons(state, service, |quoted| quoted.text)
}

/// [`reasons`] with the output of failed probes and hooks, for users who may read logs.
pub fn reasons_with_output(state: &State, service: &Service) -> Vec<(String, String)> {
    worded_reasons(state, service, |quoted| quoted.whole())
}

fn worded_reasons(state: &State, service: &Service, show: fn(QuotedText) -> String) -> Vec<(String, String)> {
    let whole = |why: &str| vec![(service.spec.name.clone(), why.to_owned())];
    if service.is_stopped {
        let runs = state.tasks_of_service(service.id).any(|t| t.is_live());
        if let Some(task) = super::stop_order::awaited(state, service.id, state.time()).filter(|_| runs) {
            return whole(&format!(
                "the service stops after {}, which depends on it: `rswarm compose kill` does not wait",
                task.name()
            ));
        }
        return whole("the service is stopped: `rswarm compose start` or `rswarm up` starts it");
    }
    match service.spec.mode {
        ServiceMode::Replicated { replicas: 0 } => return whole("the service is scaled to 0 replicas"),
        ServiceMode::Replicated { .. } if service.is_asleep => {
            return whole("the service is asleep: the next request to one of its routes starts a task");
        }
        ServiceMode::Global | ServiceMode::GlobalJob if node::eligible(state, service).is_empty() => {
            return whole(
                "no node is ready and active, and satisfies the constraints and platforms of the service",
            );
        }
        ServiceMode::Replicated { .. }
        | ServiceMode::Global
        | ServiceMode::ReplicatedJob { .. }
        | ServiceMode::GlobalJob => {}
    }
    let slots = by_slot(state, service.id).into_values();
    let explained =
        slots.filter_map(|tasks| Some((tasks.last()?.name(), of_slot(state, service, &tasks, show)?)));
    let rests =
        (service.spec.is_resting()).then(|| "the schedule is suspended, so it begins no run".to_owned());
    let held =
        (rests.into_iter().chain(waits::all(state, service))).map(|why| (service.spec.name.clone(), why));
    held.chain(explained).take(TASKS_MAX).collect()
}

/// Whether a task of the current spec or the last run of a job has failed, and nothing will try again.
pub(crate) fn has_failed_for_good(state: &State, service: &Service) -> bool {
    if let Some(job) = &service.job {
        return service.spec.schedule.is_none()
            && job.runs.last().is_some_and(|run| run.state == RunState::Failed);
    }
    last_ones(state, service).any(|t| matches!(t.status.state, TaskState::Failed | TaskState::Rejected))
}

/// Whether a task of the current spec or the last run of a job has ended, with any result, and nothing follows it.
pub(crate) fn has_ended(state: &State, service: &Service) -> bool {
    if let Some(job) = &service.job {
        return service.spec.schedule.is_none() && job.active().next().is_none();
    }
    last_ones(state, service).next().is_some()
}

/// The tasks of the current spec that get no successor. One that could not start counts too, so that a command tries it again at once.
fn last_ones(state: &State, service: &Service) -> impl Iterator<Item = Arc<Task>> {
    by_slot(state, service.id)
        .into_values()
        .filter_map(move |mut tasks| {
            let is_over = !tasks.iter().any(|t| t.is_live())
                && (restart_after(service, &tasks) == Restart::Never
                    || tasks.last().is_some_and(|t| is_tried_again(t)));
            tasks.pop().filter(|last| is_over && service.is_current(last))
        })
}

/// The reason why a slot has no ready task; `None` if it has one, needs none, or waits for a node.
fn of_slot(
    state: &State,
    service: &Service,
    tasks: &[Arc<Task>],
    show: fn(QuotedText) -> String,
) -> Option<String> {
    let is_down = |t: &Task| {
        t.node
            .and_then(|n| state.node(n))
            .is_some_and(|n| n.status.state == NodeState::Down)
    };
    if tasks
        .iter()
        .any(|t| t.is_live() && t.is_fully_ready() && !is_down(t))
    {
        return None;
    }
    let Some(live) = tasks.iter().rfind(|t| t.is_live()) else {
        let last = tasks.last().filter(|t| ended_by_itself(t))?;
        let is_job = service.spec.mode.is_job();
        if is_job && last.status.state == TaskState::Complete {
            return None;
        }
        let next = match restart_after(service, tasks) {
            Restart::Never if last.is_done() => {
                "it is done, and runs again with `rswarm up`, or when the spec of the service changes"
            }
            Restart::Never if is_job => "the run of the job makes no further attempt",
            Restart::Never if last.spec.restart.condition == RestartCondition::None => {
                "the restart condition is none: `rswarm service update --force` starts a new task"
            }
            Restart::Never => {
                "the restart policy allows no further attempt: `rswarm service update --force` starts a new task"
            }
            Restart::Now | Restart::At(_) | Restart::NotBefore(_) => "a new task follows",
        };
        return Some(format!("{}; {next}", ending(state, last, show)));
    };
    let host = host_name(state, live.node?);
    let stopping = tasks
        .iter()
        .any(|t| t.id != live.id && !t.status.state.is_terminal());
    let node_state = state.node(live.node?).map(|n| n.status.state);
    let now = if is_down(live) && lost::must_not_repeat(live) {
        format!(
            "the task is on {host}, which is down, and may have done its work: the job waits for that node, or fails after `rswarm node rm {}`",
            node_argument(state, live.node?)
        )
    } else if let Some(old) = state
        .tasks_of_slot(service.id, live.slot)
        .find(|t| is_down(t) && lost::holds_slot(state, t))
    {
        format!(
            "a task of this ordered slot may still run on {}, which is down: start that node, or switch it off and run `rswarm node rm {}`",
            host_name(state, old.node?),
            node_argument(state, old.node?)
        )
    } else if is_down(live) {
        format!("the task is on {host}, which is down")
    } else if node_state == Some(NodeState::Disconnected) {
        format!("the task is on {host}, which is disconnected: start the daemon there")
    } else if live.status.unready {
        format!(
            "the task runs on {host}, but is not ready: {}",
            show(live.status.quoted_message())
        )
    } else if live.desired == DesiredState::Ready && stopping {
        format!("the new task on {host} waits for the end of the old one")
    } else if live.desired == DesiredState::Ready && live.run_at > live.meta.created_at {
        let delay = format_duration(live.run_at.since(live.meta.created_at));
        format!("the new task on {host} starts after a restart delay of {delay}")
    } else if live.desired == DesiredState::Ready
        && slot_order::takes_turns(service, tasks)
        && slot_order::awaited(&by_slot(state, service.id)) < Some(live.slot)
    {
        format!("the task on {host} starts when all lower slots are ready")
    } else if live.desired == DesiredState::Ready && live.status.state == TaskState::Ready {
        let why = dependencies::task_waits(state, live);
        let why = why
            .as_deref()
            .unwrap_or("it waits for its turn in a rollout or a move");
        format!("the new task on {host} is prepared: {why}")
    } else if live.status.state == TaskState::Ready {
        format!(
            "the task on {host} waits until that node starts it: {}",
            show(live.status.quoted_message())
        )
    } else {
        format!(
            "the task on {host} is {}: {}",
            live.status.state.as_str(),
            show(live.status.quoted_message())
        )
    };
    let failed = tasks
        .iter()
        .rfind(|t| t.id != live.id)
        .filter(|t| ended_by_itself(t));
    Some(failed.map_or_else(
        || now.clone(),
        |failed| format!("{}; {now}", ending(state, failed, show)),
    ))
}

/// How a task ended.
fn ending(state: &State, task: &Task, show: fn(QuotedText) -> String) -> String {
    let host = task
        .node
        .map(|n| format!(" on {}", host_name(state, n)))
        .unwrap_or_default();
    if task.status.state == TaskState::Complete {
        return format!("the program of the last task{host} ended with exit code 0");
    }
    if lost::was_cut_short(task) && task.status.state == TaskState::Shutdown {
        return format!("the last task{host} was stopped, and may have done its work");
    }
    format!("the last task{host} failed: {}", show(task.status.quoted_error()))
}
