//! A terminal in a task: its page, the start of its process, and the sessions to which a page can come back.

mod emulator;
mod session;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::extract::ws::{WebSocket, WebSocketUpgrade};
use axum::extract::{Path, Query, State};
use axum::response::{Html, Response};
use axum::routing::get;
use maud::{Html as Markup, html};
use model::access::Role;
use model::object::Task;
use parking_lot::Mutex;
use proto::host::{ExecInput, ExecOutput, ExecStart};
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming};

use crate::error::PageError;
use crate::form::with_query;
use crate::pages;
use crate::view::layout::{self, Section};
use crate::view::{self, parts};
use crate::visit::{Daemon, Visit};
use emulator::Emulator;
use session::{GRACE, TerminalSession};

/// Maximum number of terminals of one console. Each has a screen and a history in memory.
const SESSIONS_MAX: usize = 32;
/// The same for one visitor, so that he leaves some to the others.
const SESSIONS_OF_VISITOR_MAX: usize = 8;
/// Maximum size of a message of the page, in bytes. Only pasted text is large.
const MESSAGE_MAX: usize = 256 << 10;
/// Capacity of the queue of messages to the process.
const INPUT_QUEUE: usize = 64;
/// Starts the best shell of an image.
const SHELL: [&str; 3] = ["sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"];

/// Who has opened a terminal.
#[derive(Clone, PartialEq, Eq)]
struct TerminalOwner {
    name: String,
    /// The process runs with the token of one login, so no other login may take it over.
    login: [u8; 32],
}

/// The sessions by their IDs, each with the way for a page to reach it. A session has ended when that way is closed.
#[derive(Default)]
struct OpenTerminals(Mutex<BTreeMap<String, (TerminalOwner, mpsc::Sender<WebSocket>)>>);

impl OpenTerminals {
    fn find(&self, id: &str, owner: &TerminalOwner) -> Option<mpsc::Sender<WebSocket>> {
        let all = self.0.lock();
        let (_, arrivals) = all
            .get(id)
            .filter(|(known, way)| known == owner && !way.is_closed())?;
        Some(arrivals.clone())
    }

    /// Returns the ID of a new session, and the pages that arrive for it.
    fn add(&self, owner: &TerminalOwner) -> Result<(String, mpsc::Receiver<WebSocket>), String> {
        let mut all = self.0.lock();
        all.retain(|_, (_, way)| !way.is_closed());
        let own = all.values().filter(|(known, _)| known.name == owner.name).count();
        if own >= SESSIONS_OF_VISITOR_MAX || all.len() >= SESSIONS_MAX {
            return Err(format!(
                "Too many terminals are open: {SESSIONS_OF_VISITOR_MAX} for a user and {SESSIONS_MAX} in all are possible. End one with exit, or close its tab and wait {} s.",
                GRACE.as_secs()
            ));
        }
        let mut id = [0; 16];
        getrandom::fill(&mut id).map_err(|error| format!("The terminal got no ID: {error}"))?;
        let id = format!("{:x}", u128::from_le_bytes(id));
        let (way, arrivals) = mpsc::channel(1);
        all.insert(id.clone(), (owner.clone(), way));
        Ok((id, arrivals))
    }
}

/// The query of the WebSocket. That of the page has only the container.
#[derive(Default, Deserialize)]
#[serde(default)]
struct TerminalQuery {
    rows: u16,
    columns: u16,
    /// The session that the tab had; empty: none.
    session: String,
    /// Whether the page has lost its connection. Nobody has asked for a new process then, and the command must not run twice.
    is_retry: bool,
    /// Empty: a shell.
    command: String,
    /// Empty: the first container.
    container: String,
}

/// Returns the routes of terminals. The guard checks the origin of the WebSocket.
pub(crate) fn routes() -> Router {
    Router::new()
        .route("/tasks/{id}/terminal", get(page))
        .route("/tasks/{id}/terminal/socket", get(connect))
        .with_state(Arc::<OpenTerminals>::default())
}

async fn page(
    visit: Visit,
    Path(id): Path<String>,
    Query(query): Query<TerminalQuery>,
) -> Result<Html<String>, PageError> {
    let task = pages::task(&visit.daemon, &id).await?;
    let stack = pages::stack_of_task(&visit.daemon, &task).await;
    let companion = (task.spec.chosen_companion(&query.container)).map_err(tonic::Status::not_found)?;
    let content = html! {
        #terminal-head {
            (view::task::head(&task, stack.as_deref(), &visit.rights, "Terminal"))
            @if let Some(next) = successor(&visit.daemon, &task).await {
                @let path = with_query(&format!("/tasks/{}/terminal", next.id), &[("container", &query.container)]);
                (parts::notice(parts::Tone::Idle, html! { "Another task has replaced this one. " a #successor href=(path) { "Open its terminal" } }))
            }
        }
        @if !visit.rights.has(Role::Deploy, stack.as_deref()) {
            (parts::empty("You may not open a terminal here", html! {
                p { "A terminal needs the role " code { "deploy" } " for this stack. An administrator can grant it." }
            }))
        } @else if !view::task::has_terminal(&task) {
            (parts::empty("This task does not run", html! {
                p { "Choose a running task of " (parts::link("services", &task.service_name)) "." }
            }))
        } @else {
            (screen(&task, companion))
        }
    };
    let title = format!("Terminal in {}", task.name());
    Ok(layout::page(&visit, Section::Tasks, &title, content))
}

/// The task that runs in the slot of a task that has ended.
async fn successor(daemon: &Daemon, task: &Task) -> Option<Arc<Task>> {
    if !task.status.state.is_terminal() {
        return None;
    }
    let filters = [
        format!("service={}", task.service),
        "desired-state=running".into(),
    ];
    let mut tasks = pages::optional(daemon, daemon.tasks(&filters)).await?.into_iter();
    tasks.find(|own| own.slot == task.slot && view::task::has_terminal(own))
}

/// The empty screen that `terminal.js` fills.
fn screen(task: &Task, companion: &str) -> Markup {
    let (chosen, flag) = match companion {
        "" => (task.spec.main_name(), String::new()),
        name => (name, format!("--container {name} ")),
    };
    let keys = [
        ("Escape", "Esc"),
        ("Tab", "Tab"),
        ("c control", "Ctrl-C"),
        ("ArrowUp", "↑"),
        ("ArrowDown", "↓"),
    ];
    html! {
        (parts::style_sheet("tools.css"))
        .tool-bar {
            @if !task.spec.companions.is_empty() {
                nav.choice aria-label="Container" {
                    @for (name, _, _) in task.spec.named_containers() {
                        a href={ "?container=" (parts::encoded(name)) } aria-current=[(name == chosen).then_some("true")] { (name) }
                    }
                }
            }
            span #terminal-state role="status" { "Connecting…" }
            form #terminal-again .tool-bar hidden {
                input #terminal-command type="text" placeholder="Command (default: a shell)" aria-label="Command" autocapitalize="off";
                button.primary { "Start again" }
            }
            span.terminal-buttons {
                @for (key, name) in keys { button type="button" data-key=(key) { (name) } }
            }
        }
        .terminal-frame {
            #terminal .tool-screen tabindex="-1" data-container=(companion) data-socket={ "/tasks/" (task.id.to_string()) "/terminal/socket" } {
                #terminal-history {}
                #terminal-screen {}
            }
            span #terminal-ruler aria-hidden="true" { ("W".repeat(20)) }
            textarea #terminal-keys aria-label="Input of the terminal" aria-describedby="terminal-help"
                autocapitalize="off" autocomplete="off" autocorrect="off" spellcheck="false" {}
        }
        p #terminal-help .muted { "Shift-Tab leaves the terminal. The process ends " (GRACE.as_secs()) " s after you close this page." }
        (parts::command(&format!("rswarm exec -it {flag}{} sh", task.id)))
        (parts::script("terminal.js"))
    }
}

async fn connect(
    visit: Visit,
    State(terminals): State<Arc<OpenTerminals>>,
    (Path(task), Query(query)): (Path<String>, Query<TerminalQuery>),
    upgrade: WebSocketUpgrade,
) -> Response {
    let owner = TerminalOwner {
        name: visit.name,
        login: visit.key,
    };
    let upgrade = upgrade.max_message_size(MESSAGE_MAX).max_frame_size(MESSAGE_MAX);
    // A script cannot read why a handshake failed, so all refusals go through the WebSocket.
    upgrade.on_upgrade(move |socket| async move {
        if let Some(way) = terminals.find(&query.session, &owner) {
            return drop(way.send(socket).await);
        }
        if query.is_retry {
            return session::end(socket, "The terminal has ended while the connection was lost.").await;
        }
        let emulator = Emulator::new(query.rows, query.columns);
        let started = async {
            let (id, arrivals) = terminals.add(&owner)?;
            let process = start(&visit.daemon, &task, &query, emulator.size()).await?;
            Ok::<_, String>((id, arrivals, process))
        };
        match started.await {
            Ok((id, arrivals, (input, output))) => {
                TerminalSession::new(id, emulator, input)
                    .run(socket, output, arrivals)
                    .await;
            }
            Err(why) => session::end(socket, &why).await,
        }
    })
}

/// Starts a command in a task, and returns its input and output. The error is for the visitor.
async fn start(
    daemon: &Daemon,
    task: &str,
    query: &TerminalQuery,
    size: proto::host::Size,
) -> Result<(mpsc::Sender<ExecInput>, Streaming<ExecOutput>), String> {
    let failed = |why: &str| format!("The terminal did not start: {why}");
    let task = pages::task(daemon, task)
        .await
        .map_err(|error| failed(&error.message))?;
    let words = shlex::split(&query.command).ok_or_else(|| failed("a quote in the command is not closed"))?;
    let is_shell = words.is_empty();
    let start = ExecStart {
        container: task.id.runtime_id(&query.container),
        argv: if is_shell {
            SHELL.map(String::from).into()
        } else {
            words
        },
        env: vec!["TERM=xterm-256color".into()],
        tty: true,
        stdin: true,
        size: Some(size),
        wait_for_start: true,
        ..ExecStart::default()
    };
    let (input, queue) = mpsc::channel(INPUT_QUEUE);
    let _ = input.try_send(ExecInput {
        start: Some(start),
        ..ExecInput::default()
    });
    match daemon.host_of(task.node).exec(ReceiverStream::new(queue)).await {
        Ok(output) => Ok((input, output.into_inner())),
        Err(status) if is_shell && status.code() == Code::InvalidArgument => Err(format!(
            "The image of this task seems to have no shell ({}). Name one of its programs here, or fetch files with rswarm cp.",
            status.message()
        )),
        Err(status) => Err(failed(status.message())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(name: usize, login: u8) -> TerminalOwner {
        TerminalOwner {
            name: name.to_string(),
            login: [login; 32],
        }
    }

    #[test]
    fn only_the_same_login_comes_back_to_a_session() {
        let terminals = OpenTerminals::default();
        let (id, session) = terminals.add(&owner(1, 1)).unwrap();
        let finds = |owner| terminals.find(&id, &owner).is_some();
        assert!(finds(owner(1, 1)) && !finds(owner(1, 2)) && !finds(owner(2, 1)));
        drop(session);
        assert!(!finds(owner(1, 1)));
    }

    #[test]
    fn the_number_of_sessions_has_bounds() {
        let terminals = OpenTerminals::default();
        let open = |name| Vec::from_iter((0..20).filter_map(|login| terminals.add(&owner(name, login)).ok()));
        let mut sessions: Vec<_> = (0..5).map(open).collect();
        assert_eq!(Vec::from_iter(sessions.iter().map(Vec::len)), [8, 8, 8, 8, 0]);
        sessions[0].pop();
        assert_eq!(open(4).len(), 1);
    }
}
