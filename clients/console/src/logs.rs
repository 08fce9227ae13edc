//! The logs of a service or a task: their page, and the stream of lines that the page follows.

mod batch;

use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use client::logs::{Follower, LogItem, SORTED, Subject};
use client::time::now_ns;
use maud::{Html as Markup, html};
use model::access::Role;
use model::spec::TaskSpec;
use proto::host::LogsRequest;
use serde::Deserialize;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::error::PageError;
use crate::view::actions::quoted;
use crate::view::layout::{self, Section};
use crate::view::{self, parts};
use crate::visit::Visit;
use crate::{pages, times};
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
/// A download is sent in pieces of about this many bytes.
const PIECE_BYTES: usize = 32 << 10;

/// The query of a page, and of its stream.
#[derive(Default, Deserialize)]
#[serde(default)]
struct LogQuery {
    /// Only lines with this text.
    q: String,
    /// Only the lines of `stdout` or `stderr`.
    only: String,
    /// Empty: the first container.
    container: String,
    /// Only lines from and up to these times, as the command line writes them; empty: no limit.
    since: String,
    until: String,
    /// Asks for all chosen lines as a file.
    download: bool,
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
    let subject = Subject {
        service: service.id,
        task: None,
    };
    if query.download {
        return download(&visit, subject, &query, &service.spec.name).await;
    }
    if let Some(after) = query.after {
        return stream(&visit, subject, &query, after).await;
    }
    let object = model::object::Object::Service(service.clone());
    let may_read = visit.rights.has(Role::Operate, object.stack());
    let content = html! {
        (view::service::head(&service, &visit.rights, "Logs"))
        (viewer(&query, &service.spec.name, &service.spec.task, may_read))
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
    let subject = Subject {
        service: task.service,
        task: Some(task.id),
    };
    if query.download {
        return download(&visit, subject, &query, &task.name()).await;
    }
    if let Some(after) = query.after {
        return stream(&visit, subject, &query, after).await;
    }
    let stack = pages::stack_of_task(&visit.daemon, &task).await;
    let may_read = visit.rights.has(Role::Operate, stack.as_deref());
    let content = html! {
        (view::task::head(&task, stack.as_deref(), &visit.rights, "Logs"))
        (viewer(&query, &task.id.to_string(), &task.spec, may_read))
    };
    let title = format!("Logs of {}", task.name());
    Ok(layout::page(&visit, Section::Tasks, &title, content).into_response())
}

impl LogQuery {
    fn search(&self) -> String {
        self.q.chars().take(SEARCH_MAX).collect()
    }

    /// The request for all chosen lines that exist.
    fn request(&self, now_ns: u64) -> Result<LogsRequest, PageError> {
        let (since_ns, until_ns) = times::period(&self.since, &self.until, now_ns)?;
        // Codes of colours may stand between the words of a line. So nodes look for one word, and the collector for the whole text.
        let search = self.search();
        let word = search
            .split(|c: char| !c.is_ascii_alphanumeric())
            .max_by_key(|word| word.len());
        Ok(LogsRequest {
            since_ns,
            until_ns,
            no_stdout: self.only == "stderr",
            no_stderr: self.only == "stdout",
            grep: word.unwrap_or_default().into(),
            ignore_case: true,
            companion: self.container.clone(),
            ..LogsRequest::default()
        })
    }

    /// The command with the same times and the same search.
    fn command(&self, subject: &str) -> String {
        let mut pattern = String::from(if self.q.is_empty() { "" } else { "(?i)" });
        for sign in self.search().chars() {
            pattern.extend(r"\.+*?()|[]{}^$".contains(sign).then_some('\\'));
            pattern.push(sign);
        }
        let mut options = Vec::new();
        for (name, value) in [
            ("since", self.since.trim()),
            ("until", self.until.trim()),
            ("grep", pattern.as_str()),
        ] {
            options.extend((!value.is_empty()).then(|| format!("--{name}={}", quoted(value))));
        }
        if options.is_empty() {
            options.push(format!("--tail {TAIL}"));
        }
        options
            .extend((!self.container.is_empty()).then(|| format!("--container={}", quoted(&self.container))));
        let follow = if self.until.trim().is_empty() {
            " --follow"
        } else {
            ""
        };
        format!(
            "rswarm service logs{follow} --timestamps {} {subject}",
            options.join(" ")
        )
    }
}

/// The form and the empty box that `logs.js` fills.
fn viewer(query: &LogQuery, subject: &str, task: &TaskSpec, may_read: bool) -> Markup {
    if !may_read {
        let help = html! { p { "Logs need the role " code { "operate" } " for this stack. An administrator can grant it." } };
        return parts::empty("You may not read these logs", help);
    }
    let search = query.search();
    let stream = format!(
        "?q={}&only={}&since={}&until={}&container={}",
        parts::encoded(&search),
        parts::encoded(&query.only),
        parts::encoded(&query.since),
        parts::encoded(&query.until),
        parts::encoded(&query.container)
    );
    let outputs = [
        ("", "Both outputs"),
        ("stdout", "Standard output"),
        ("stderr", "Standard error"),
    ];
    let mistake = query.request(now_ns()).err().or_else(|| {
        let why = task.chosen_companion(&query.container).err()?;
        Some(PageError::new(StatusCode::BAD_REQUEST, why.to_string()))
    });
    let nothing = if !query.until.is_empty() {
        "No line matches in this time."
    } else if search.is_empty() {
        "No lines yet. New lines appear here."
    } else {
        "No line has this text yet."
    };
    html! {
        (parts::style_sheet("tools.css"))
        form #log-form .tool-bar role="search" {
            input type="search" name="q" value=(search) maxlength=(SEARCH_MAX) placeholder="Search the logs" aria-label="Search the logs";
            @if !task.companions.is_empty() {
                select name="container" aria-label="Container" {
                    @for (name, _, _) in task.named_containers() {
                        option value=(name) selected[query.container == name] { (name) }
                    }
                }
            }
            select name="only" aria-label="Output" {
                @for (value, name) in outputs {
                    option value=(value) selected[query.only == value] { (name) }
                }
            }
            (times::period_fields(&query.since, &query.until, "15m, 14:30"))
            button { "Search" }
            button name="download" value="true" { "Download" }
            span #log-state .muted role="status" { @if mistake.is_none() { "Connecting…" } }
            button #log-follow .primary type="button" hidden { "Follow" }
        }
        @if let Some(mistake) = &mistake { (parts::notice(parts::Tone::Bad, parts::sentence(&mistake.message))) }
        #log-warnings aria-live="polite" {}
        #log .tool-screen hidden[mistake.is_some()] tabindex="0" role="region" aria-label="Lines of the log" data-stream=(stream) data-search=(search) data-empty=(nothing) {}
        @if !search.is_empty() {
            p.muted { "This page searches at least the last " (SEARCH_TAIL / 1000) ",000 lines of each task. The download and the command search all lines." }
        }
        (parts::command(&query.command(subject)))
        (parts::script("logs.js"))
    }
}

/// The request for the chosen lines, also those of forgotten tasks.
fn node_request(subject: Subject, query: &LogQuery) -> Result<LogsRequest, PageError> {
    let mut request = query.request(now_ns())?;
    request.kept_of = client::logs::kept_of(&[subject]);
    Ok(request)
}

/// Sends batches of lines. The last event is `end` after the last line, or `lost` if another attempt may get further.
async fn stream(
    visit: &Visit,
    subject: Subject,
    query: &LogQuery,
    after: u64,
) -> Result<Response, PageError> {
    let chosen = node_request(subject, query)?;
    let is_plain = query.q.is_empty() && chosen.since_ns == 0 && chosen.until_ns == 0;
    let is_beginning = after == 0 && is_plain;
    let request = LogsRequest {
        tail: Some(if is_beginning { TAIL } else { SEARCH_TAIL }),
        since_ns: if after > 0 {
            after.saturating_add(1)
        } else {
            chosen.since_ns
        },
        follow: chosen.until_ns == 0,
        ..chosen
    };
    let reader = LogReader {
        follower: Follower::open(&visit.daemon, &[subject], request, SORTED).await?,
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

/// Sends all chosen lines as a file. An error breaks the transfer off, so that the browser does not take a part for the whole.
async fn download(
    visit: &Visit,
    subject: Subject,
    query: &LogQuery,
    name: &str,
) -> Result<Response, PageError> {
    let request = node_request(subject, query)?;
    let follower = Follower::open(&visit.daemon, &[subject], request, SORTED).await?;
    let reader = LogReader {
        follower,
        collector: LogCollector::new(&query.search(), 0),
        next_batch: Instant::now(),
    };
    let body = Body::from_stream(futures::stream::try_unfold(reader, LogReader::file_piece));
    let file = format!("attachment; filename=\"{}.log\"", parts::encoded(name));
    let headers = [
        (CONTENT_TYPE, "text/plain; charset=utf-8"),
        (CONTENT_DISPOSITION, file.as_str()),
    ];
    Ok((headers, body).into_response())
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
    /// Reads the next piece of a download; absent at its end.
    async fn file_piece(mut self) -> Result<Option<(String, Self)>, PageError> {
        let mut piece = String::new();
        while piece.len() < PIECE_BYTES {
            let Some(item) = self.follower.next().await? else {
                piece += &self.collector.file_end();
                break;
            };
            piece += &self.collector.file_text(item);
        }
        Ok((!piece.is_empty()).then_some((piece, self)))
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_the_search_reach_the_nodes_and_the_command() {
        let query = |since: &str, until: &str| LogQuery {
            q: "GET /orders?".into(),
            since: since.into(),
            until: until.into(),
            ..LogQuery::default()
        };
        let now = 9_000_000_000;
        let request = query("5s", "1s").request(now).unwrap();
        assert_eq!(
            (request.since_ns, request.until_ns, &*request.grep),
            (4_000_000_000, 8_000_000_000, "orders")
        );
        assert!(
            viewer(&query("", ""), "web", &TaskSpec::default(), true)
                .into_string()
                .contains("last 100,000 lines")
        );
        assert!(query("1s", "5s").request(now).is_err() && query("soon", "").request(now).is_err());
        assert_eq!(
            query("", "1s").command("web"),
            r"rswarm service logs --timestamps --until=1s --grep='(?i)GET /orders\?' web"
        );
    }
}
