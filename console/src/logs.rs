//! The logs of a service or a task: their page, and the stream of lines that the page follows.

mod batch;

use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, Query};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use client::logs::{Follower, LogItem, SOON, Subject};
use maud::{Markup, html};
use model::access::Role;
use proto::host::LogsRequest;
use serde::Deserialize;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::error::PageError;
use crate::pages;
use crate::view::layout::{self, Section};
use crate::view::{self, parts};
use crate::visit::Visit;
use batch::LogCollector;

/// The number of earlier lines of each task with which a page begins.
const TAIL: u64 = 500;
/// The same for a search, and for a page that comes back. Each line travels from its node to the console.
const SEARCH_TAIL: u64 = 100_000;
/// Maximum length of a search, in characters.
const SEARCH_MAX: usize = 200;
/// Shortest pause between two batches.
const BATCH_PAUSE: Duration = Duration::from_millis(200);
/// Maximum number of lines that are read for one batch. A faster log waits on its node, and takes no more of this CPU.
const READ_MAX: usize = 10_000;

/// The query of a page, and of its stream.
#[derive(Default, Deserialize)]
#[serde(default)]
struct LogQuery {
    /// Only lines with this text.
    q: String,
    /// Only the lines of `stdout` or `stderr`.
    only: String,
    /// Asks for the stream. The page has the lines up to this time, in nanoseconds since 1970; 0: none.
    after: Option<u64>,
}

/// Returns the routes of the logs.
pub(crate) fn routes() -> Router {
    Router::new()
        .route("/services/{name}/logs", get(of_service))
        .route("/tasks/{id}/logs", get(of_task))
}

async fn of_service(
    visit: Visit,
    Path(name): Path<String>,
    Query(query): Query<LogQuery>,
) -> Result<Response, PageError> {
    let service = visit.daemon.service(&name).await?;
    if let Some(after) = query.after {
        let (service, task) = (service.id, None);
        return stream(&visit, Subject { service, task }, &query, after).await;
    }
    let object = model::object::Object::Service(service.clone());
    let may_read = visit.rights.has(Role::Operate, object.stack());
    let content = html! {
        (view::service::head(&service, &visit.rights, "Logs"))
        (viewer(&query, &service.spec.name, may_read))
    };
    let title = format!("Logs of {}", service.spec.name);
    Ok(layout::page(&visit, Section::Services, &title, content).into_response())
}

async fn of_task(
    visit: Visit,
    Path(id): Path<String>,
    Query(query): Query<LogQuery>,
) -> Result<Response, PageError> {
    let task = pages::task(&visit.daemon, &id).await?;
    if let Some(after) = query.after {
        let (service, task) = (task.service, Some(task.id));
        return stream(&visit, Subject { service, task }, &query, after).await;
    }
    let stack = pages::stack_of_task(&visit.daemon, &task).await;
    let may_read = visit.rights.has(Role::Operate, stack.as_deref());
    let content = html! {
        (view::task::head(&task, stack.as_deref(), &visit.rights, "Logs"))
        (viewer(&query, &task.id.to_string(), may_read))
    };
    let title = format!("Logs of {}", task.name());
    Ok(layout::page(&visit, Section::Tasks, &title, content).into_response())
}

impl LogQuery {
    fn search(&self) -> String {
        self.q.chars().take(SEARCH_MAX).collect()
    }
}

/// The form and the empty box that `logs.js` fills.
fn viewer(query: &LogQuery, subject: &str, may_read: bool) -> Markup {
    if !may_read {
        let help = html! { p { "Logs need the role " code { "operate" } " for this stack. An administrator can grant it." } };
        return parts::empty("You may not read these logs", help);
    }
    let search = query.search();
    let stream = format!(
        "?q={}&only={}",
        parts::encoded(&search),
        parts::encoded(&query.only)
    );
    let outputs = [
        ("", "Both outputs"),
        ("stdout", "Standard output"),
        ("stderr", "Standard error"),
    ];
    let nothing = if search.is_empty() {
        "No lines yet. New lines appear here."
    } else {
        "No line has this text yet."
    };
    html! {
        (parts::style_sheet("tools.css"))
        form #log-form .tool-bar role="search" {
            input type="search" name="q" value=(search) maxlength=(SEARCH_MAX) placeholder="Search the logs" aria-label="Search the logs";
            select name="only" aria-label="Output" {
                @for (value, name) in outputs {
                    option value=(value) selected[query.only == value] { (name) }
                }
            }
            button { "Search" }
            span #log-state .muted role="status" { "Connecting…" }
            button #log-follow .primary type="button" hidden { "Follow" }
        }
        #log .tool-screen tabindex="0" role="region" aria-label="Lines of the log" data-stream=(stream) data-search=(search) data-empty=(nothing) {}
        @if !search.is_empty() {
            p.muted { "The search reads the last " (SEARCH_TAIL / 1000) ",000 lines of each task, and all new ones." }
        }
        (parts::command(&format!("rswarm service logs --follow --timestamps --tail {TAIL} {subject}")))
        (parts::script("logs.js"))
    }
}

/// Sends batches of lines. The last event is `end` after the last line, or `lost` if another attempt may get further.
async fn stream(
    visit: &Visit,
    subject: Subject,
    query: &LogQuery,
    after: u64,
) -> Result<Response, PageError> {
    let is_beginning = after == 0 && query.q.is_empty();
    let request = LogsRequest {
        tail: Some(if is_beginning { TAIL } else { SEARCH_TAIL }),
        since_ns: after.saturating_add((after > 0).into()),
        follow: true,
        no_stdout: query.only == "stderr",
        no_stderr: query.only == "stdout",
        ..LogsRequest::default()
    };
    let reader = LogReader {
        follower: Follower::open(&visit.daemon, subject, request, SOON).await?,
        collector: LogCollector::new(&query.search(), after),
        next_batch: Instant::now(),
    };
    let events = futures::stream::unfold(Some(reader), |reader| async {
        let mut reader = reader?;
        let last = reader.collect().await;
        let batch = (reader.collector.has_news()).then(|| event("message", &reader.collector.take()));
        let rest = last.is_none().then_some(reader);
        Some((
            futures::stream::iter(batch.into_iter().chain(last).map(Ok::<_, Infallible>)),
            rest,
        ))
    });
    let events = futures::StreamExt::flatten(events);
    Ok(Sse::new(events).keep_alive(KeepAlive::default()).into_response())
}

fn event(name: &str, data: &impl serde::Serialize) -> Event {
    (Event::default().event(name)).data(serde_json::to_string(data).unwrap_or_default())
}

struct LogReader {
    follower: Follower<PageError>,
    collector: LogCollector,
    next_batch: Instant,
}

impl LogReader {
    /// Reads lines until a batch is due. Returns the last event if no further lines will come.
    async fn collect(&mut self) -> Option<Event> {
        for _ in 0..READ_MAX {
            let next = if self.collector.has_news() {
                timeout_at(self.next_batch, self.follower.next()).await
            } else {
                Ok(self.follower.next().await)
            };
            match next {
                Ok(Ok(Some(LogItem::Idle))) => {}
                Ok(Ok(Some(item))) => self.collector.add(item),
                Ok(Ok(None)) => return Some(event("end", &"The log has ended")),
                Ok(Err(error)) => return Some(event("lost", &error.message)),
                Err(_) => break,
            }
        }
        sleep_until(self.next_batch).await;
        self.next_batch = Instant::now() + BATCH_PAUSE;
        None
    }
}
