//! Decides the next step of one task, and the state that the agent reports to the managers. Both follow from what the
//! managers want and from the state of the container.
//!
//! All times are of the clock since the host's start, suspended time included (CLOCK_BOOTTIME), which nobody can set.

use std::time::Duration;

use model::Timestamp;
use model::object::Task;
use model::spec::{OnDisconnect, RestartCondition};
use model::task_state::{DesiredState, TaskState};

use crate::drain::{ConnectionDrain, DrainStep};
use crate::health::Health;
use crate::offline_restart::OfflineRestarts;
use crate::readiness::Readiness;

/// The state of a task's container on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seen {
    /// The task has no container on this host.
    Nothing,
    /// The container and its network exist, and its program can start at once.
    Prepared,
    /// The program of the container is running.
    Running(Health),
    /// The program got its stop signal and has not ended yet.
    Stopping,
    /// The program of the container ended by itself, or the agent stopped it.
    Ended {
        /// Exit code of the program. `None` if it is unknown, because the host was restarted or the shim was killed.
        code: Option<i32>,
        /// Why the task has failed, if its exit code does not tell it. A task with a reason has failed even with exit code 0.
        reason: Option<String>,
    },
    /// The container could not be created or started.
    Failed {
        /// The cause, as a text for people.
        error: String,
        /// Whether the task is rejected instead of failed, because its preparation failed.
        rejected: bool,
    },
}

/// A task of this host, with everything that decides its next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalTask {
    /// The state that the managers want. `None` if the managers do not know the task any more.
    pub desired: Option<DesiredState>,
    /// The state of the task's container.
    pub seen: Seen,
    /// Whether this host sends new connections for the service to the task.
    pub in_net: bool,
    /// Whether the task has ever received connections, including the time before a restart of its container on this
    /// host. The managers count such a task as Running.
    pub served: bool,
    /// Result of the readiness check: whether the task may receive connections.
    pub readiness: Readiness,
    /// Whether the network namespace and the writable files of the container were removed after its end.
    pub released: bool,
    /// Whether the agent stopped the container, because the managers did not want the task any more, or because the
    /// host was disconnected from the managers for too long.
    pub stopped_by_us: bool,
    /// What happens to the task when its host is cut off from the managers.
    pub on_disconnect: OnDisconnect,
    /// Time of the last contact with a manager. `None` while there is a session.
    pub away_since: Option<Timestamp>,
    /// Last contact with a manager before a disconnection that was longer than this task allows. Set if the host
    /// noticed only after the disconnection that it was too long.
    pub overdue_since: Option<Timestamp>,
    /// The time when the agent kills the program, if it has not ended after its stop signal.
    pub killed_by: Option<Timestamp>,
    /// The next step waits until this time, because the last step failed.
    pub retry_at: Option<Timestamp>,
    /// Restarts of the task by this host, without a manager.
    pub offline: OfflineRestarts,
    /// Progress of the connection drain: the wait for other hosts and clients before the task stops.
    pub drain: ConnectionDrain,
}

impl LocalTask {
    /// Whether the host has been without a manager for so long that the task must not run.
    pub fn cut_off(&self, now: Timestamp) -> bool {
        let away = self.away_since.map(|since| now.since(since));
        self.overdue_since.is_some() || away.is_some_and(|away| self.on_disconnect.stops(away))
    }

    /// Reacts to the first session with a manager since the time `since`. A host that was suspended learns only now how
    /// long it was disconnected. The managers may have replaced the task in the meantime.
    pub fn reached(&mut self, since: Timestamp, now: Timestamp) {
        let runs = matches!(self.seen, Seen::Running(_) | Seen::Stopping);
        if runs && self.on_disconnect.stops(now.since(since)) {
            self.overdue_since = Some(since);
        }
    }

    /// Whether the task should run now or later: the managers want it to run, and the host is not disconnected for too
    /// long.
    pub fn wanted(&self, now: Timestamp) -> bool {
        self.desired.is_some_and(DesiredState::is_live) && !self.cut_off(now)
    }

    /// Time between the stop signal and the kill. `asked` is the grace period in the spec. A task that may not run any
    /// more because its host is disconnected can get less.
    pub fn stop_grace(&self, asked: Duration, now: Timestamp) -> Duration {
        match self.overdue_since.or(self.away_since) {
            Some(since) if self.cut_off(now) => self.on_disconnect.grace(asked, now.since(since)),
            Some(_) | None => asked,
        }
    }

    /// When the task must stop because its host is disconnected, if no session begins before. `None` if the task must
    /// stop already, or never must.
    fn cut_off_at(&self, now: Timestamp) -> Option<Timestamp> {
        match self.on_disconnect {
            OnDisconnect::Keep => None,
            OnDisconnect::StopAfter(after) => {
                self.away_since.map(|since| since + after).filter(|at| *at > now)
            }
        }
    }
}

/// One step that the agent executes for a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Prepare the image, the volumes, the network and the container.
    Prepare,
    /// Start the program of the container.
    Start,
    /// Begin to send new connections to the task.
    AddEndpoint,
    /// Stop sending new connections to the task. Existing connections continue.
    DropEndpoint,
    /// Check whether the task still has connections.
    LookAtConnections,
    /// Send the stop signal to the program, and kill it if it is still running after its grace period.
    Stop,
    /// Remove the network namespace and the writable files of the container. Its log stays.
    Release,
    /// Restart the task on this host, because there is no manager to replace it.
    Restart,
    /// Remove the container and its log.
    Forget,
    /// Do nothing until the state of the task changes, or until this time.
    Wait(Option<Timestamp>),
}

/// The state of a task for which this host has no started container. If the managers know of a start, the host has lost the container,
/// and a task that must not restart has failed.
pub fn without_container(task: &Task) -> Seen {
    let has_started = matches!(task.status.state, TaskState::Starting | TaskState::Running);
    if has_started && task.desired.is_live() && task.spec.restart.condition == RestartCondition::None {
        return Seen::Failed {
            error: "its node has lost the container, and the restart condition none allows no second start"
                .into(),
            rejected: false,
        };
    }
    Seen::Nothing
}

/// Decides the next step of a task.
pub fn next_step(task: &LocalTask, now: Timestamp) -> Step {
    let step = step_now(task, now);
    match (step, task.cut_off_at(now)) {
        (Step::Wait(None), Some(at)) => Step::Wait(Some(at)),
        (Step::Wait(Some(until)), Some(at)) => Step::Wait(Some(until.min(at))),
        (step, _) => step,
    }
}

/// Decides the next step, without the time when the task must stop because its host is disconnected.
fn step_now(task: &LocalTask, now: Timestamp) -> Step {
    if task.cut_off(now) {
        match task.seen {
            // Stop before the load balancing is changed: other hosts cannot be told without a manager, and time is short.
            Seen::Running(_) => return Step::Stop,
            // The earlier stop allows more time than is left.
            Seen::Stopping
                if task
                    .killed_by
                    .is_none_or(|at| at > now + task.stop_grace(Duration::MAX, now)) =>
            {
                return Step::Stop;
            }
            // The task continues when there is a session again.
            Seen::Nothing | Seen::Prepared if task.desired.is_some_and(DesiredState::is_live) => {
                return Step::Wait(None);
            }
            Seen::Nothing | Seen::Prepared | Seen::Stopping | Seen::Ended { .. } | Seen::Failed { .. } => {}
        }
    }
    if let Some(at) = task.retry_at.filter(|at| *at > now) {
        return Step::Wait(Some(at));
    }
    let wanted = matches!(task.desired, Some(DesiredState::Ready | DesiredState::Running));
    match &task.seen {
        Seen::Nothing if wanted => Step::Prepare,
        Seen::Nothing => finished(task),
        Seen::Prepared => match task.desired {
            Some(DesiredState::Ready) => Step::Wait(None),
            Some(DesiredState::Running) => Step::Start,
            Some(DesiredState::Shutdown | DesiredState::Remove) | None => finished(task),
        },
        Seen::Running(health) => match (wanted, health, task.in_net) {
            // An unready task continues to run without connections.
            (true, Health::Healthy, true) if !task.readiness.is_ready(now) => Step::DropEndpoint,
            (true, Health::Healthy, false) => match task.readiness.ready_at() {
                Some(at) if at <= now => Step::AddEndpoint,
                later => Step::Wait(later),
            },
            (true, Health::Healthy, true) | (true, Health::Starting, _) => Step::Wait(None),
            // Remove the task from load balancing before it stops, so that no new connection reaches an ending program.
            (true, Health::Unhealthy, true) | (false, _, true) => Step::DropEndpoint,
            (true, Health::Unhealthy, false) => match task.drain.unhealthy_stop(now) {
                Some(at) => Step::Wait(Some(at)),
                None => Step::Stop,
            },
            (false, _, false) => match task.drain.next(now) {
                DrainStep::Wait(until) => Step::Wait(Some(until)),
                DrainStep::Look => Step::LookAtConnections,
                DrainStep::Over => Step::Stop,
            },
        },
        Seen::Stopping => Step::Wait(None),
        Seen::Ended { .. } | Seen::Failed { .. } => {
            if task.in_net {
                return Step::DropEndpoint;
            }
            match (finished(task), restart_at(task, now)) {
                (Step::Wait(None), Some(at)) if at > now => Step::Wait(Some(at)),
                (Step::Wait(None), Some(_)) => Step::Restart,
                (step, _) => step,
            }
        }
    }
}

/// When this host restarts an ended task, if no session with a manager begins before. `None` during a session, because
/// then the managers decide about restarts.
pub fn restart_at(task: &LocalTask, now: Timestamp) -> Option<Timestamp> {
    let away = task.away_since?;
    let Seen::Ended { code, reason } = &task.seen else {
        return None;
    };
    if task.stopped_by_us || task.desired != Some(DesiredState::Running) || task.cut_off(now) {
        return None;
    }
    let failed = *code != Some(0) || reason.is_some();
    task.offline.restart_at(failed, code.is_none(), away)
}

/// The next step of a task without a running program: remove what is left of it, or wait.
fn finished(task: &LocalTask) -> Step {
    if task.desired.is_none() {
        Step::Forget
    } else if task.released {
        Step::Wait(None)
    } else {
        Step::Release
    }
}

/// The state of a task that the agent reports to the managers.
pub fn state_of(task: &LocalTask) -> TaskState {
    let wanted = matches!(task.desired, Some(DesiredState::Ready | DesiredState::Running));
    match &task.seen {
        Seen::Nothing if wanted => TaskState::Preparing,
        Seen::Nothing if task.released => TaskState::Shutdown,
        Seen::Nothing => TaskState::Accepted,
        // The managers assign the addresses of an ended task again, so a task has ended only after its release.
        Seen::Prepared if !wanted && task.released => TaskState::Shutdown,
        Seen::Prepared => TaskState::Ready,
        // A task that lost its readiness is still Running.
        Seen::Running(_) | Seen::Stopping if task.in_net || task.served => TaskState::Running,
        Seen::Running(_) | Seen::Stopping => TaskState::Starting,
        // A task that could not start must not look Ready, because the managers would stop its predecessor (trap D1).
        Seen::Failed { rejected: true, .. } if !task.released => TaskState::Preparing,
        Seen::Ended { .. } | Seen::Failed { .. } if !task.released => TaskState::Starting,
        Seen::Ended { .. } if task.stopped_by_us => TaskState::Shutdown,
        Seen::Ended {
            code: Some(0),
            reason: None,
        } => TaskState::Complete,
        Seen::Ended { .. } => TaskState::Failed,
        Seen::Failed { rejected: true, .. } => TaskState::Rejected,
        Seen::Failed { .. } => TaskState::Failed,
    }
}

/// Whether the agent reports to the managers that a running task is not ready for connections. An unhealthy task is
/// reported as not ready until it has ended or recovered.
pub fn is_unready(task: &LocalTask, now: Timestamp) -> bool {
    let fails = matches!(task.seen, Seen::Running(Health::Unhealthy) | Seen::Stopping);
    // The managers already know the end of a task that they ended themselves.
    let is_news = fails && task.desired.is_some_and(DesiredState::is_live);
    let goes_on_unhealthy = matches!(task.seen, Seen::Running(_)) && task.readiness.is_unhealthy();
    goes_on_unhealthy || (state_of(task) == TaskState::Running && (is_news || !task.readiness.is_ready(now)))
}

/// Whether the files that an ended task has written stay until the managers remove the task. They stay if the program
/// ended by itself, so that `rswarm cp` can copy a result or the cause of a failure. The files of stopped tasks are
/// removed, unless [`Task::keeps_files`] is set.
pub fn keeps_files(task: &LocalTask) -> bool {
    let over = LocalTask {
        released: true,
        ..task.clone()
    };
    matches!(over.seen, Seen::Ended { .. })
        && matches!(state_of(&over), TaskState::Complete | TaskState::Failed)
}

/// The error and the message of a program in whose container the kernel has killed a process. Only the exit code makes it a failure.
/// A `limit` of 0 is none.
pub fn out_of_memory(code: Option<i32>, limit: model::Bytes) -> (Option<String>, String) {
    let cause = match limit.0 {
        0 => "on its host".to_owned(),
        _ => format!("(limit {limit})"),
    };
    let note = format!("a process was killed by the kernel: out of memory {cause}");
    let error = code
        .filter(|code| *code != 0)
        .map(|code| format!("task: non-zero exit ({code}); {note}"));
    (error, format!("finished; {note}"))
}

/// Pause before the agent repeats a step that failed for a temporary reason.
pub const RETRY: Duration = Duration::from_secs(1);

#[cfg(test)]
#[path = "step_tests.rs"]
mod tests;
