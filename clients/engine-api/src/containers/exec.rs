//! Endpoints about processes that a client starts in a running container.

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use proto::host::{ExecDetails, ExecInput, ExecRequest, ExecStart, ResizeTerminalRequest, Size};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::find::{check_not_moved, find};
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::body::first_json;
use crate::http::hijack::INPUT_QUEUE;
use crate::http::request::{JsonBody, Params, Path};
use crate::http::upgrade::{ClientConnection, Conversation, Streams};
use client::detach_keys::DetachKeys;
use client::spec::decode;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ExecOptionsJson {
    user: String,
    privileged: bool,
    tty: bool,
    /// Rows and columns.
    console_size: Vec<u32>,
    attach_stdin: bool,
    attach_stdout: bool,
    attach_stderr: bool,
    detach_keys: String,
    env: Vec<String>,
    working_dir: String,
    cmd: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ExecStartOptionsJson {
    detach: bool,
    /// Whether the client expects the output of a terminal, which has no frames.
    tty: bool,
    console_size: Vec<u32>,
}

/// The size of a terminal. Docker has none without a terminal, and ignores a size of zero.
fn size(console_size: &[u32], tty: bool) -> Option<Size> {
    match *console_size {
        [rows, cols] if tty && rows > 0 && cols > 0 => Some(Size { rows, cols }),
        _ => None,
    }
}

/// Converts the body of `POST /containers/{id}/exec`.
fn prepared(container: &str, body: &Value) -> Result<ExecStart, ApiError> {
    let options: ExecOptionsJson = decode(body)?;
    if options.cmd.is_empty() {
        return Err(ApiError::bad_request("No exec command specified"));
    }
    DetachKeys::parse(&options.detach_keys)?;
    Ok(ExecStart {
        container: container.trim_start_matches('/').into(),
        argv: options.cmd,
        env: options.env,
        user: options.user,
        dir: options.working_dir,
        tty: options.tty,
        stdin: options.attach_stdin,
        size: size(&options.console_size, options.tty),
        privileged: options.privileged,
        detach_keys: options.detach_keys,
        no_stdout: !options.attach_stdout,
        no_stderr: !options.attach_stderr,
        ..ExecStart::default()
    })
}

/// `POST /containers/{id}/exec`: prepares a process.
pub(crate) async fn create(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    JsonBody(body): JsonBody,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let start = prepared(&id, &body)?;
    let created = daemon.host().create_exec(start).await;
    if created.is_err()
        && let Ok(found) = find(&daemon, &id).await
    {
        check_not_moved(&daemon, &id, &found).await?;
    }
    let created = created?.into_inner();
    Ok((StatusCode::CREATED, Json(json!({"Id": created.id}))))
}

/// `POST /exec/{id}/start`: starts the process, and connects the client to it unless the request has `Detach`.
pub(crate) async fn start(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    client: ClientConnection,
    body: Body,
) -> Result<Response, ApiError> {
    let options: ExecStartOptionsJson = decode(&first_json(body).await?)?;
    let request = ExecRequest { id: id.clone() };
    let details = daemon.host().inspect_exec(request).await?.into_inner();
    let prepared = details.start.unwrap_or_default();
    let mut first = vec![ExecInput {
        start: Some(ExecStart {
            exec: id,
            keep_running: true,
            // Nobody reads the output, which has the reason otherwise.
            wait_for_start: options.detach,
            detach: options.detach,
            ..ExecStart::default()
        }),
        ..ExecInput::default()
    }];
    if let Some(size) = size(&options.console_size, options.tty) {
        first.push(ExecInput {
            resize: Some(size),
            ..ExecInput::default()
        });
    }
    // A task of its own starts the process, because the server drops this function when the client leaves.
    let starting = tokio::spawn(connect(daemon, first));
    let (input, output) = starting.await.map_err(|_| {
        ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "the start of the process failed in an unexpected way",
        )
    })??;
    if options.detach {
        return Ok(StatusCode::OK.into_response());
    }
    Ok(client.answer(Conversation {
        streams: Streams {
            ends_with_input: false,
            stdin: prepared.stdin,
            stdout: !prepared.no_stdout,
            stderr: !prepared.no_stderr,
            raw: options.tty,
            detach_keys: match prepared.tty {
                true => DetachKeys::parse(&prepared.detach_keys)?,
                false => DetachKeys::default(),
            },
        },
        input,
        output,
    }))
}

/// Starts a call that carries input and output of a process. Returns after the daemon has accepted it.
pub(crate) async fn connect(
    daemon: Daemon,
    first: Vec<ExecInput>,
) -> Result<(mpsc::Sender<ExecInput>, crate::http::upgrade::Output), ApiError> {
    let (input, receiver) = mpsc::channel(INPUT_QUEUE);
    for message in first {
        // The queue is new, so it has room.
        let _ = input.try_send(message);
    }
    let mut host = daemon.host();
    let output = host.exec(ReceiverStream::new(receiver)).await?.into_inner();
    Ok((input, Box::new(output)))
}

/// `GET /exec/{id}/json`.
pub(crate) async fn inspect(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
) -> Result<Json<Value>, ApiError> {
    let details = daemon.host().inspect_exec(ExecRequest { id }).await?;
    Ok(Json(shown(&details.into_inner())))
}

/// The JSON of a process. Its exit code is null until it has ended: clients take a 0 for success.
fn shown(details: &ExecDetails) -> Value {
    let start = details.start.clone().unwrap_or_default();
    let (program, arguments) = match start.argv.split_first() {
        Some((program, arguments)) => (program.as_str(), arguments),
        None => ("", &[][..]),
    };
    json!({
        "ID": details.id, "ContainerID": details.container, "Running": details.running, "ExitCode": details.exit_code,
        "Pid": details.pid, "CanRemove": details.exit_code.is_some(), "DetachKeys": start.detach_keys,
        "OpenStdin": start.stdin, "OpenStdout": !start.no_stdout, "OpenStderr": !start.no_stderr,
        "ProcessConfig": {
            "entrypoint": program, "arguments": arguments, "tty": start.tty, "privileged": start.privileged, "user": start.user,
        },
    })
}

/// Reads the new size of a terminal from the query.
fn new_size(params: &Params) -> Result<Size, ApiError> {
    let number = |name: &str| {
        let text = params.text(name);
        text.parse().map_err(|_| {
            ApiError::bad_request(format!(
                "invalid terminal size: {name}={text:.20}: write numbers of rows and columns, such as h=24&w=80"
            ))
        })
    };
    Ok(Size {
        rows: number("h")?,
        cols: number("w")?,
    })
}

/// `POST /exec/{id}/resize`.
pub(crate) async fn resize(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    params: Params,
) -> Result<StatusCode, ApiError> {
    let request = ResizeTerminalRequest {
        exec: id,
        size: Some(new_size(&params)?),
        ..ResizeTerminalRequest::default()
    };
    daemon.host().resize_terminal(request).await?;
    Ok(StatusCode::OK)
}

/// `POST /containers/{id}/resize`.
pub(crate) async fn resize_container(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    params: Params,
) -> Result<StatusCode, ApiError> {
    let request = ResizeTerminalRequest {
        container: id.trim_start_matches('/').into(),
        size: Some(new_size(&params)?),
        ..ResizeTerminalRequest::default()
    };
    daemon.host().resize_terminal(request).await?;
    Ok(StatusCode::OK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_prepared_as_clients_describe_it() {
        let base = ExecStart {
            container: "web".into(),
            argv: vec!["sh".into()],
            no_stdout: true,
            no_stderr: true,
            ..ExecStart::default()
        };
        for (body, expected) in [
            (json!({"Cmd": ["sh"]}), base.clone()),
            // The command of Docker sends its own names, and null for empty lists.
            (
                json!({"cmd": ["sh"], "Env": null, "ConsoleSize": null, "Container": "x"}),
                base.clone(),
            ),
            (
                json!({"Cmd": ["sh"], "Tty": true, "AttachStdin": true, "AttachStdout": true, "AttachStderr": true,
                    "ConsoleSize": [24, 80], "DetachKeys": "ctrl-a", "User": "1:2", "WorkingDir": "/tmp", "Env": ["A=b"], "Privileged": true}),
                ExecStart {
                    tty: true,
                    stdin: true,
                    no_stdout: false,
                    no_stderr: false,
                    size: Some(Size { rows: 24, cols: 80 }),
                    detach_keys: "ctrl-a".into(),
                    user: "1:2".into(),
                    dir: "/tmp".into(),
                    env: vec!["A=b".into()],
                    privileged: true,
                    ..base.clone()
                },
            ),
            (json!({"Cmd": ["sh"], "ConsoleSize": [24, 80]}), base.clone()),
            (
                json!({"Cmd": ["sh"], "Tty": true, "ConsoleSize": [0, 0]}),
                ExecStart { tty: true, ..base },
            ),
        ] {
            assert_eq!(prepared("/web", &body), Ok(expected), "{body}");
        }
        for (body, problem) in [
            (json!({}), "No exec command specified"),
            (json!({"Cmd": []}), "No exec command specified"),
            (json!({"Cmd": "sh"}), "cannot unmarshal string"),
            (
                json!({"Cmd": ["sh"], "DetachKeys": "ctrl-"}),
                "invalid detach keys",
            ),
        ] {
            let error = prepared("web", &body).unwrap_err();
            assert_eq!(error.status, StatusCode::BAD_REQUEST, "{body}");
            assert!(error.message.contains(problem), "{}", error.message);
        }
    }

    #[test]
    fn the_exit_code_is_null_until_the_end() {
        for (running, exit_code, expected) in [(true, None, json!(null)), (false, Some(3), json!(3))] {
            let details = ExecDetails {
                running,
                exit_code,
                start: prepared("web", &json!({"Cmd": ["sh", "-c", "x"], "AttachStdout": true})).ok(),
                ..ExecDetails::default()
            };
            let shown = shown(&details);
            assert_eq!(shown["ExitCode"], expected);
            assert_eq!(shown["ProcessConfig"]["arguments"], json!(["-c", "x"]));
            assert_eq!(
                (&shown["OpenStdout"], &shown["OpenStderr"]),
                (&json!(true), &json!(false))
            );
        }
    }
}
