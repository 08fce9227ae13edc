//! Connects a client to the main process of a container: `POST /containers/{id}/attach`, and the same over a web socket.

use axum::Extension;
use axum::http::StatusCode;
use axum::response::Response;
use proto::host::{ContainerDetails, ExecInput, ExecOutput, ExecStart, LogEntry, LogsRequest};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;

use crate::containers::exec::connect;
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::request::{Params, Path};
use crate::http::upgrade::{ClientConnection, Conversation, Output, Streams};
use client::detach_keys::DetachKeys;
use client::time::now_ns;

mod websocket;

pub(crate) use websocket::websocket;

/// Whether the main process of a container has a terminal. Its output then has no frames.
pub(crate) fn has_terminal(details: &ContainerDetails) -> bool {
    let task = details.config.as_ref().and_then(|c| c.task.as_ref());
    task.and_then(|t| t.container.as_ref()).is_some_and(|c| c.tty)
}

/// The ID of a container.
pub(crate) fn id_of(details: &ContainerDetails) -> String {
    details
        .container
        .as_ref()
        .map_or_else(String::new, |c| c.id.clone())
}

/// Refuses states in which nothing can be read from a container. A container that is not running is allowed: clients attach before they
/// start it.
fn check_state(details: &ContainerDetails) -> Result<(), ApiError> {
    let state = details.container.as_ref().map_or("", |c| c.state.as_str());
    let remedy = match state {
        "paused" => "unpause the container before attach",
        "restarting" => "wait until the container is running",
        _ => return Ok(()),
    };
    let message = format!("container {} is {state}, {remedy}", id_of(details));
    Err(ApiError::new(StatusCode::CONFLICT, message))
}

fn wanted(params: &Params, tty: bool) -> Result<Streams, ApiError> {
    let keys = DetachKeys::parse(params.text("detachKeys"))?;
    Ok(Streams {
        stdin: params.is_set("stdin") && params.is_set("stream"),
        stdout: params.is_set("stdout"),
        stderr: params.is_set("stderr"),
        ends_with_input: false,
        raw: tty,
        detach_keys: if tty { keys } else { DetachKeys::default() },
    })
}

/// `POST /containers/{id}/attach`.
pub(crate) async fn attach(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    params: Params,
    client: ClientConnection,
) -> Result<Response, ApiError> {
    let conversation = converse(&daemon, &id, &params, wanted).await?;
    Ok(client.answer(conversation))
}

/// Connects a client to the main process of a container. With `stream`, the client gets the output from now on; with `logs`, it first gets
/// the earlier output. `wanted` chooses the streams: its second argument tells whether the process has a terminal.
async fn converse(
    daemon: &Daemon,
    id: &str,
    params: &Params,
    wanted: impl Fn(&Params, bool) -> Result<Streams, ApiError>,
) -> Result<Conversation, ApiError> {
    let details = daemon.container(id).await?;
    check_state(&details)?;
    let mut streams = wanted(params, has_terminal(&details))?;
    // The input of other containers stays open for the next client.
    streams.ends_with_input = !details.config.as_ref().is_some_and(|config| config.stdin_once);
    let (input, mut output): (_, Output) = if params.is_set("stream") {
        let start = ExecStart {
            container: id_of(&details),
            attach: true,
            stdin: streams.stdin,
            keep_running: true,
            ..ExecStart::default()
        };
        let first = ExecInput {
            start: Some(start),
            ..ExecInput::default()
        };
        connect(daemon.clone(), vec![first]).await?
    } else {
        (mpsc::channel(1).0, Box::new(tokio_stream::empty()))
    };
    if params.is_set("logs") {
        // The new output waits until the client has the old one.
        let request = LogsRequest {
            containers: vec![id_of(&details)],
            until_ns: now_ns(),
            no_stdout: !streams.stdout,
            no_stderr: !streams.stderr,
            ..LogsRequest::default()
        };
        let past = daemon.host().logs(request).await?.into_inner();
        output = Box::new(past.map(|entry| entry.map(logged)).chain(output));
    }
    Ok(Conversation {
        streams,
        input,
        output,
    })
}

/// Output that the daemon has stored.
fn logged(entry: LogEntry) -> ExecOutput {
    let (stdout, stderr) = match entry.stderr {
        false => (entry.line, Vec::new()),
        true => (Vec::new(), entry.line),
    };
    ExecOutput {
        stdout,
        stderr,
        ..ExecOutput::default()
    }
}
