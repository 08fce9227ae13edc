//! Reads the last log lines of a service whose tasks crash.

use std::sync::Arc;
use std::time::{Duration, Instant};

use maud::{Html as Markup, html};
use model::TaskId;
use model::access::Role;
use model::object::Task;
use model::task_state::TaskState;
use parking_lot::Mutex;

use crate::error::PageError;
use crate::styled;
use crate::view::health::CountedService;
use crate::view::parts::{cut, path, sentence};
use crate::view::problems::ProblemAnswer;
use crate::view::service;
use crate::visit::{Daemon, Visit};

/// The page waits this long for the node of the task.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Shortest time between two reads of one tab, because each makes a record in the audit log.
const READ_PAUSE: Duration = Duration::from_secs(60);
/// Maximum number of shown lines. A progress bar makes many of one.
const SHOWN_MAX: usize = 30;

/// The lines that a tab has read, with their time, and their task if the read succeeded.
pub(super) type CrashLines = Arc<Mutex<Option<(Instant, Option<TaskId>, Markup)>>>;

/// The card of a service that has restarted lately, or lacks tasks after a failure; otherwise empty.
pub(super) async fn card(
    visit: &Visit,
    counted: &CountedService,
    tasks: &[Arc<Task>],
    answer: &ProblemAnswer,
    kept: &CrashLines,
) -> Markup {
    let all = answer.as_ref().map_or(&[][..], |reply| reply.restarts.as_slice());
    let restarts = all
        .iter()
        .find(|restarts| restarts.service == counted.service.spec.name);
    let Some(last) = last_crash(counted, tasks, restarts.is_some()) else {
        return html! {};
    };
    let known = kept.lock().clone();
    let log = match known {
        _ if last.status.container.is_none() => html! {},
        _ if !visit.rights.has(Role::Operate, counted.stack.as_deref()) => {
            html! { p.muted { "Log lines need the role " code { "operate" } "." } }
        }
        Some((at, task, log)) if task == Some(last.id) || at.elapsed() < READ_PAUSE => log,
        _ => {
            let (task, log) = match tokio::time::timeout(READ_TIMEOUT, read(&visit.daemon, last)).await {
                Ok(Ok((log, is_whole))) => (is_whole.then_some(last.id), log),
                Ok(Err(error)) => (
                    None,
                    html! { p.muted { "The log cannot be read. " (sentence(&error.message)) } },
                ),
                Err(_) => (
                    None,
                    html! { p.muted { "The node has not sent the log in time." } },
                ),
            };
            *kept.lock() = Some((Instant::now(), task, log.clone()));
            log
        }
    };
    service::crashes(restarts, last, &log, client::time::now())
}

fn last_crash<'a>(counted: &CountedService, tasks: &'a [Arc<Task>], has_restarts: bool) -> Option<&'a Task> {
    let crashed = tasks
        .iter()
        .map(|task| &**task)
        .filter(|task| match task.status.state {
            TaskState::Failed => has_restarts || (counted.lacks_tasks() && counted.service.is_current(task)),
            TaskState::Complete | TaskState::Rejected => has_restarts,
            _ => false,
        });
    crashed.max_by_key(|task| task.over_at())
}

/// Returns the lines, and whether the node has sent all of them.
async fn read(daemon: &Daemon, task: &Task) -> Result<(Markup, bool), PageError> {
    let last = client::stack::last_lines(daemon, task).await?;
    let parts = last.lines.iter().flat_map(|line| styled::lines(line));
    let lines = Vec::from_iter(parts.map(|line| cut(&styled::plain(line))));
    let lines = &lines[lines.len().saturating_sub(SHOWN_MAX)..];
    let log = html! {
        @if !lines.is_empty() { pre tabindex="0" { (lines.join("\n")) } }
        @if let Some(why) = &last.warning {
            p.muted { "Log lines are missing. " (sentence(why)) }
        } @else if lines.is_empty() {
            p.muted { "The log of the task has no lines." }
        }
        p.muted {
            "Last lines of " (task.name()) ", which ended at " (crate::times::exact(task.over_at())) ". "
            a href={ (path("services", &task.service_name)) "/logs" } { "Show all logs" }
        }
    };
    Ok((log, last.warning.is_none()))
}
