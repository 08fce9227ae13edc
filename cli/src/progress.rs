//! Waits until services have converged, and shows their progress.
//!
//! A terminal shows a progress bar for the service and for each task. Other outputs get one line for each change.

mod job;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use client::time;
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use model::object::{Object, Service, SlotKey, Task, UpdateState, UpdateStatus};
use model::task_state::{DesiredState, TaskState};
use model::{TaskId, Timestamp};
use proto::control::WatchRequest;
use proto::types::Kind;

use crate::client::{Client, Fail};
use crate::readiness::not_ready;
use crate::render;

/// Exit codes of attached commands.
pub(crate) const ROLLED_BACK: u8 = 2;
pub(crate) const PAUSED: u8 = 3;
pub(crate) const TIMED_OUT: u8 = 4;
/// The exit code of a shell for a command that SIGINT ended.
pub(crate) const INTERRUPTED: u8 = 130;

/// Maximum number of tasks with their own progress bars, as in Docker.
const BARS_MAX: usize = 20;

/// Maximum number of error messages that are printed before the number of running tasks changes.
const REASONS_MAX: usize = 20;

/// The output for progress. All services of one command share it.
pub(crate) enum ProgressOutput {
    /// No output.
    Quiet,
    /// One line for each change.
    Lines,
    /// Progress bars on a terminal, and whether any bar was drawn.
    Bars(MultiProgress, Cell<bool>),
}

impl ProgressOutput {
    /// Chooses progress bars if standard output is a terminal, and lines otherwise.
    pub(crate) fn new(quiet: bool) -> Self {
        if quiet {
            Self::Quiet
        } else if std::io::stdout().is_terminal() {
            let target = ProgressDrawTarget::stdout();
            Self::Bars(MultiProgress::with_draw_target(target), Cell::new(false))
        } else {
            Self::Lines
        }
    }
}

impl Drop for ProgressOutput {
    fn drop(&mut self) {
        // The progress bars do not end their last line.
        if let Self::Bars(_, drawn) = self
            && drawn.get()
        {
            render::line("");
        }
    }
}

/// The progress display of one service.
struct Display<'a> {
    output: &'a ProgressOutput,
    /// Name of the service before each line; empty if the command waits for one service only.
    label: &'a str,
    /// The last printed numbers of running and wanted tasks, and the reasons printed since then.
    printed: (Option<(usize, usize)>, BTreeSet<String>),
    /// The bar of the whole service.
    head: Option<ProgressBar>,
    slots: BTreeMap<SlotKey, ProgressBar>,
}

impl<'a> Display<'a> {
    fn new(output: &'a ProgressOutput, label: &'a str) -> Self {
        Self {
            output,
            label,
            printed: (None, BTreeSet::new()),
            head: None,
            slots: BTreeMap::new(),
        }
    }

    fn line(&self, text: &str) {
        if self.label.is_empty() {
            render::line(text);
        } else {
            render::line(format!("{}: {text}", self.label));
        }
    }

    /// Shows a message about the service.
    fn message(&self, text: &str) {
        match (self.output, &self.head) {
            (ProgressOutput::Lines, _) => self.line(text),
            (ProgressOutput::Bars(..), Some(head)) => head.set_message(render::one_line(text)),
            (ProgressOutput::Quiet | ProgressOutput::Bars(..), _) => {}
        }
    }

    fn progress(
        &mut self,
        (running, wanted): (usize, usize),
        service: &Service,
        tasks: &BTreeMap<TaskId, Task>,
    ) {
        let reason = reason(service.update.as_ref(), tasks);
        match self.output {
            ProgressOutput::Quiet => {}
            ProgressOutput::Lines => {
                let (count, reasons) = &mut self.printed;
                let is_new = *count != Some((running, wanted));
                if is_new {
                    (*count, *reasons) = (Some((running, wanted)), BTreeSet::new());
                }
                // Repeated attempts often fail for the same reason, which is printed only once.
                if is_new || !reason.is_empty() && reasons.len() < REASONS_MAX && !reasons.contains(&reason) {
                    reasons.insert(reason.clone());
                    self.line(&format!(
                        "overall progress: {running} out of {wanted} tasks{reason}"
                    ));
                }
            }
            ProgressOutput::Bars(multi, drawn) => {
                let title = if self.label.is_empty() {
                    "overall progress"
                } else {
                    self.label
                };
                let head = self.head.get_or_insert_with(|| {
                    drawn.set(true);
                    // The service itself needs no bar if each task has one.
                    let task_bars = self.label.is_empty() && wanted <= BARS_MAX;
                    let bar = multi.add(styled(if task_bars {
                        "{prefix}: {pos} out of {len} tasks {wide_msg}"
                    } else {
                        "{prefix}: [{bar:20}] {pos}/{len} tasks {wide_msg}"
                    }));
                    bar.set_prefix(title.to_owned());
                    bar
                });
                head.set_length(wanted as u64);
                head.set_position(running as u64);
                head.set_message(crate::terminal_text::escape(&reason).into_owned());
                if self.label.is_empty() && wanted <= BARS_MAX {
                    update_task_bars(multi, &mut self.slots, service, tasks);
                }
            }
        }
    }

    /// Prints a warning to standard error. Progress bars continue below it.
    fn warn(&self, text: &str) {
        match self.output {
            ProgressOutput::Bars(multi, _) => multi.suspend(|| render::progress(text)),
            ProgressOutput::Quiet | ProgressOutput::Lines => render::progress(text),
        }
    }

    /// Shows how the service came to rest, and returns the exit code. `cause` is the reason of a rollback, if it is known.
    fn finish(&self, service: &Service, cause: Option<&str>) -> u8 {
        let (name, code) = (&service.spec.name, outcome(service));
        if code != ROLLED_BACK {
            self.message(&format!("verify: Service {name} converged"));
        } else {
            self.message(&format!("rollback: Service {name} was rolled back"));
            // A revision without an author comes from the cluster, after a failure.
            if service.origin.as_ref().is_none_or(|origin| origin.by.is_empty()) {
                let cause = cause.map(|cause| format!(" ({cause})")).unwrap_or_default();
                self.warn(&format!(
                    "service {name} was rolled back and runs its earlier spec{cause}: `rswarm service ps {name}` shows the failed tasks"
                ));
            }
        }
        self.end();
        code
    }

    /// Stops the bars and leaves them on the screen.
    fn end(&self) {
        for bar in self.slots.values().chain(&self.head) {
            bar.abandon();
        }
    }
}

fn styled(template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = ProgressBar::new(TaskState::Running as u64);
    bar.set_style(style.progress_chars("=> "));
    bar
}

/// Shows one bar for the newest task of each slot.
fn update_task_bars(
    multi: &MultiProgress,
    bars: &mut BTreeMap<SlotKey, ProgressBar>,
    service: &Service,
    tasks: &BTreeMap<TaskId, Task>,
) {
    let mut newest: BTreeMap<SlotKey, &Task> = BTreeMap::new();
    let wanted = tasks.values().filter(|t| t.desired.is_live());
    let run = job::newest(service).map_or(0, |r| r.iteration);
    for task in wanted.filter(|t| service.is_current(t) && t.iteration == run) {
        let slot = newest.entry(task.slot).or_insert(task);
        if task.meta.created_at >= slot.meta.created_at {
            *slot = task;
        }
    }
    bars.retain(|slot, bar| {
        let keep = newest.contains_key(slot);
        if !keep {
            bar.finish_and_clear();
        }
        keep
    });
    for (slot, task) in newest {
        let bar = bars.entry(slot).or_insert_with(|| {
            let bar = multi.add(styled("{prefix}: {msg:10} [{bar:50}]"));
            bar.set_prefix(task.name());
            bar
        });
        bar.set_message(task.status.state.as_str());
        let state = task.status.state;
        bar.set_position(if state > TaskState::Running {
            0
        } else {
            state as u64
        });
    }
}

/// A service that a command waits for.
pub(crate) struct Target<'a> {
    /// Id or name of the service.
    pub(crate) service: &'a str,
    /// Text at the beginning of each line; empty if the command waits for one service only.
    pub(crate) label: &'a str,
    /// Start time of the last rollout before the command. The command does not report the result of that rollout.
    pub(crate) known: Option<Timestamp>,
    /// Whether the command started a run of a job. Other commands do not wait for the runs of a scheduled job.
    pub(crate) by_hand: bool,
}

/// Returns the start time of the last rollout of a service.
pub(crate) fn last_rollout(service: &Service) -> Option<Timestamp> {
    service.update.as_ref().map(|u| u.started_at)
}

/// Waits until a service has converged, and returns the exit code of the command.
pub(crate) async fn wait(
    client: &Client,
    target: &Target<'_>,
    timeout: Option<Duration>,
    output: &ProgressOutput,
) -> Result<u8, Fail> {
    let limit = async {
        match timeout {
            Some(limit) => tokio::time::sleep(limit).await,
            None => std::future::pending().await,
        }
    };
    tokio::pin!(limit);
    let Object::Service(first) = client.get(Kind::Service, target.service).await? else {
        return Err(Fail::new("the daemon answered another kind of object"));
    };
    let name = &first.spec.name;
    let request = WatchRequest {
        kinds: vec![Kind::Service.into(), Kind::Task.into()],
        service: first.id.to_string(),
    };
    let mut events = client.control().watch(request).await?.into_inner();
    let mut service: Option<Service> = None;
    let mut tasks: BTreeMap<TaskId, Task> = BTreeMap::new();
    let mut display = Display::new(output, target.label);
    let mut stable_from: Option<Instant> = None;
    // Whether to report the result of the rollout: this command started it, or it was still active at the beginning.
    let mut follow = false;
    // Whether a rollout of an earlier command waits after its canaries. Tasks of both specs count then.
    let mut any_spec = false;
    // The reason of the rollback, once one has begun.
    let mut rollback: Option<String> = None;
    loop {
        let monitor = service
            .as_ref()
            .map_or(Duration::ZERO, |s| s.spec.update.monitor_or_default());
        let pause = stable_from.map(|from| monitor.saturating_sub(from.elapsed()));
        let event = tokio::select! {
            event = events.message() => event?,
            () = async { match pause { Some(p) => tokio::time::sleep(p).await, None => std::future::pending().await } } => {
                return Ok(service.as_ref().map_or(0, |s| display.finish(s, rollback.as_deref())));
            }
            () = &mut limit => {
                let why = service.as_ref().map_or(String::new(), |s| reason(s.update.as_ref(), &tasks));
                display.warn(&format!("service {name} did not converge in time{why}; it goes on in the background: `rswarm service ps {name}` shows more"));
                display.end();
                return Ok(TIMED_OUT);
            }
            _ = tokio::signal::ctrl_c() => {
                display.warn(&format!("Operation continuing in background: `rswarm service ps {name}` shows how far it is"));
                display.end();
                return Ok(INTERRUPTED);
            }
        };
        let Some(event) = event else {
            return Err(Fail::new("the daemon ended the watch: is it still running?"));
        };
        if event.snapshot {
            tasks.clear();
        }
        for object in event.changed {
            match Object::try_from(object)? {
                Object::Service(s) if s.id == first.id => {
                    let mut s = (*s).clone();
                    let active = s.update.as_ref().is_some_and(|u| u.state.is_active());
                    follow |= active || last_rollout(&s) != target.known;
                    // A paused rollout needs the user's attention, even if an earlier command started it.
                    let is_paused = |u: &UpdateStatus| {
                        matches!(u.state, UpdateState::Paused | UpdateState::RollbackPaused)
                    };
                    let is_canary = |u: &UpdateStatus| u.state == UpdateState::Canary;
                    any_spec = !follow && s.update.as_ref().is_some_and(is_canary);
                    if !follow && !s.update.as_ref().is_some_and(is_paused) {
                        s.update = None;
                    }
                    service = Some(s);
                }
                Object::Task(t) if t.service == first.id => {
                    tasks.insert(t.id, (*t).clone());
                }
                _ => {}
            }
        }
        for key in event.removed {
            match model::object::Key::try_from(key)? {
                model::object::Key::Task(id) => {
                    tasks.remove(&id);
                }
                model::object::Key::Service(id) if id == first.id => {
                    return Err(Fail::new(format!(
                        "service {} was removed meanwhile",
                        first.spec.name
                    )));
                }
                _ => {}
            }
        }
        let Some(s) = &service else { continue };
        if let Some(progress) = job::tally(s, &tasks) {
            display.progress(progress, s, &tasks);
            if let Some(end) = job::outcome(s, target.by_hand) {
                if end.code == 0 {
                    display.message(&end.text);
                } else {
                    display.warn(&format!(
                        "service {name}: {}{}",
                        end.text,
                        reason(s.update.as_ref(), &tasks)
                    ));
                }
                display.end();
                return Ok(end.code);
            }
            continue;
        }
        if let Some(u) = (s.update.as_ref()).filter(|u| u.state == UpdateState::RollbackStarted)
            && rollback.is_none()
        {
            display.message(&format!("rollback: {}", u.message));
            rollback = Some(u.message.clone());
        }
        let (running, wanted) = if any_spec {
            s.count(tasks.values())
        } else {
            count_current(s, &tasks)
        };
        display.progress((running, wanted), s, &tasks);
        if let Some(u) = s
            .update
            .as_ref()
            .filter(|u| matches!(u.state, UpdateState::Paused | UpdateState::RollbackPaused))
        {
            display.warn(&format!("service {name}: {}", u.message));
            display.end();
            return Ok(if u.timed_out { TIMED_OUT } else { PAUSED });
        }
        if let Some(u) = (s.update.as_ref()).filter(|u| u.state == UpdateState::Canary) {
            display.message(&format!(
                "{}: `rswarm service promote {name}` or `rswarm service abort {name}`",
                u.message
            ));
            display.end();
            return Ok(0);
        }
        let is_complete = running == wanted && s.update.as_ref().is_none_or(|u| !u.state.is_active());
        // The manager has already monitored a completed update for the `monitor` period.
        if is_complete && s.update.as_ref().is_some_and(|u| u.completed_at.is_some()) {
            return Ok(display.finish(s, rollback.as_deref()));
        }
        if !is_complete {
            stable_from = None;
        } else if stable_from.is_none() {
            let from = since_change(&tasks);
            let rest = s.spec.update.monitor_or_default().saturating_sub(from.elapsed());
            if !rest.is_zero() {
                let whole = Duration::from_millis(u64::try_from(rest.as_millis()).unwrap_or(u64::MAX));
                let time = model::units::format_duration(whole);
                display.message(&format!(
                    "verify: Waiting {time} to verify that tasks are stable..."
                ));
            }
            stable_from = Some(from);
        }
    }
}

/// Returns the time of the last state change of a live task. A service that was stable before the command has then
/// already passed its monitoring period.
fn since_change(tasks: &BTreeMap<TaskId, Task>) -> Instant {
    let newest = tasks
        .values()
        .filter(|t| t.desired.is_live())
        .map(|t| t.status.at.0)
        .max();
    let now = time::now().0;
    let age = Duration::from_millis(now.saturating_sub(newest.unwrap_or(now)));
    Instant::now().checked_sub(age).unwrap_or_else(Instant::now)
}

/// Returns the exit code for the state of the last rollout.
fn outcome(service: &Service) -> u8 {
    match service.update.as_ref().map(|u| u.state) {
        Some(UpdateState::RollbackCompleted | UpdateState::RollbackStarted) => ROLLED_BACK,
        Some(UpdateState::Paused | UpdateState::RollbackPaused) => PAUSED,
        Some(UpdateState::Updating | UpdateState::Completed | UpdateState::Canary) | None => 0,
    }
}

/// Returns the number of running tasks with the current spec, and the number of wanted tasks.
fn count_current(service: &Service, tasks: &BTreeMap<TaskId, Task>) -> (usize, usize) {
    let (_, wanted) = service.count(tasks.values());
    let (running, _) = service.count(tasks.values().filter(|t| service.is_current(t)));
    (running, wanted)
}

/// Returns the creation time of the newest running or completed task of each slot. Errors of older tasks of the slot
/// are no longer relevant.
fn last_success(tasks: &BTreeMap<TaskId, Task>) -> BTreeMap<SlotKey, Timestamp> {
    let mut since = BTreeMap::new();
    let succeeded = |t: &&Task| match t.status.state {
        TaskState::Running => t.desired.is_live(),
        state => state == TaskState::Complete,
    };
    for task in tasks.values().filter(succeeded) {
        let newest = since.entry(task.slot).or_insert(task.meta.created_at);
        *newest = task.meta.created_at.max(*newest);
    }
    since
}

/// Returns the newest relevant error of a task, or else the reason why the rollout waits or a task is not ready.
fn reason(update: Option<&UpdateStatus>, tasks: &BTreeMap<TaskId, Task>) -> String {
    let since = update.map_or(Timestamp(0), |u| u.started_at);
    let last_success = last_success(tasks);
    let failed = tasks
        .values()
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
        tasks
            .values()
            .filter(|t| t.desired.is_live())
            .find_map(|t| Some(format!(" ({}: {})", t.name(), not_ready(t)?)))
    };
    let waiting = || {
        let update = update.filter(|u| u.waiting)?;
        Some(format!(" ({})", update.message))
    };
    failed
        .map(|t| format!(" ({}: {})", t.name(), render::one_line(&t.status.error)))
        .or_else(waiting)
        .or_else(unready)
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prefix::tests::task;

    #[test]
    fn an_error_is_shown_until_a_later_task_of_its_slot_runs() {
        let failed = |slot| {
            let mut task = task(slot);
            (task.status.state, task.desired) = (TaskState::Failed, DesiredState::Shutdown);
            task.status.error = "non-zero exit (1)\nmore".into();
            task
        };
        let successor = |slot, state| {
            let mut task = task(slot);
            (task.id, task.meta.created_at, task.status.state) = (TaskId(7), Timestamp(5), state);
            task
        };
        let removed = || {
            let mut task = failed(1);
            task.desired = DesiredState::Remove;
            task
        };
        let error = " (web.1: non-zero exit (1) more)";
        for (name, tasks, wanted) in [
            ("there is no successor", vec![failed(1)], error),
            (
                "its successor starts",
                vec![failed(1), successor(1, TaskState::Starting)],
                error,
            ),
            (
                "another slot runs",
                vec![failed(1), successor(2, TaskState::Running)],
                error,
            ),
            (
                "its successor runs",
                vec![failed(1), successor(1, TaskState::Running)],
                "",
            ),
            (
                "its successor completed",
                vec![failed(1), successor(1, TaskState::Complete)],
                "",
            ),
            ("its slot was removed", vec![removed()], ""),
        ] {
            let tasks = tasks.into_iter().map(|t| (t.id, t)).collect();
            assert_eq!(reason(None, &tasks), wanted, "{name}");
        }
    }
}
