//! The commands `exec` and `attach`: connect the client to a new process in a container, or to the main process of the
//! container.

use std::sync::Arc;
use std::time::Duration;

use agent_core::single::Record;
use proto::host as w;
use runtime::{ContainerState, ExecConfig, ExecError, ExecSession, Runtime, Terminal};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

use super::exec_registry::{ExecRegistry, PreparedExec};
use super::{Events, HostService, QUEUE, admit};
use crate::containers::{Entry, HostContainers};
use causes::chain;

/// Maximum number of bytes of output in one message.
const PIECE: usize = 32 << 10;
/// Longest wait for the first message of a client, which contains the command to run.
const START_LIMIT: Duration = Duration::from_secs(10);
/// After the end of a process, the call ends when there has been no output for this time. Background processes may keep
/// the output open for ever.
const SILENCE: Duration = Duration::from_secs(1);

/// Exit code of a process that could not start.
const NOT_RUN: i32 = 126;
/// Exit code of a process that the daemon has killed.
pub(super) const KILLED: i32 = 128 + libc::SIGKILL;

type Output = Box<dyn AsyncRead + Send + Unpin>;
pub(super) type Sender = mpsc::Sender<Result<w::ExecOutput, Status>>;

pub(super) fn clip(n: u32) -> u16 {
    u16::try_from(n).unwrap_or(u16::MAX)
}

/// Reads what a client wants to run.
pub(super) async fn first_message(input: &mut Streaming<w::ExecInput>) -> Result<w::ExecStart, Status> {
    let first = tokio::time::timeout(START_LIMIT, input.message());
    let first = first
        .await
        .map_err(|_| Status::deadline_exceeded("the client did not send the command to run in time"))??;
    first.and_then(|m| m.start).ok_or_else(|| {
        Status::invalid_argument("the first message of the request must contain the command to run")
    })
}

/// Runs a process in a container, and returns the stream of its output. If the client disconnects, the process is
/// killed.
pub(super) async fn start(
    host: &HostService,
    mut input: Streaming<w::ExecInput>,
) -> Result<Response<Events<w::ExecOutput>>, Status> {
    let start = first_message(&mut input).await?;
    let place = admit(&host.exec_slots, 1, "processes started by exec")?;
    let prepared = match start.exec.as_str() {
        "" => None,
        id => Some(host.execs.find(id)?),
    };
    let (waits_for_start, detached) = (start.wait_for_start || start.detach, start.detach);
    let start = match &prepared {
        Some(prepared) => w::ExecStart {
            size: start.size.or(prepared.start.size),
            keep_running: true,
            ..prepared.start.clone()
        },
        None => start,
    };
    let info = host.find(&start.container)?;
    if !start.attach
        && let Err(refusal) = renew_copies(host, &info.id).await
    {
        // A person at a terminal is never locked out.
        if !start.tty {
            return Err(refusal);
        }
        tracing::warn!(
            container = info.id,
            "a terminal enters a container with an outdated copy: run `rswarm up`"
        );
    }
    let size = start.size.unwrap_or(w::Size { rows: 24, cols: 80 });
    let config = ExecConfig {
        argv: start.argv,
        env: start.env,
        user: start.user,
        cwd: start.dir,
        tty: start.tty.then(|| (clip(size.rows), clip(size.cols))),
        stdin: start.stdin,
        detached,
    };
    let (sender, receiver) = mpsc::channel(QUEUE);
    if start.attach {
        let entry = host.containers.get(&info.id);
        let is_running = matches!(info.state, ContainerState::Running { .. });
        if let Some(entry) = entry.filter(|_| !is_running) {
            let (runtime, client) = (host.runtime.clone(), entry.announce_client());
            // A start that has begun already is the one that this client waits for.
            let record = entry.record();
            let run = record.starts + u64::from(!record.phase.has_program());
            tokio::spawn(async move {
                let session = tokio::select! {
                    session = attach_at_start(&runtime, &entry, run, start.stdin) => session,
                    () = sender.closed() => return,
                };
                drop(client);
                match session {
                    Ok(Some(session)) => {
                        carry_attached(session, input, sender, place).await;
                    }
                    Ok(None) => tell_end(&entry, &sender).await,
                    Err(status) => drop(sender.send(Err(status)).await),
                }
            });
            return Ok(Response::new(ReceiverStream::new(receiver)));
        }
    }
    if let Some(prepared) = &prepared {
        prepared.begin()?;
        report(&host.containers, prepared, &prepared.action("exec_start"), None);
    }
    let session = if start.attach {
        match (
            attach(&host.runtime, &info.id, start.stdin),
            host.containers.get(&info.id),
        ) {
            (Ok(None), Some(entry)) => {
                tokio::spawn(async move { tell_end(&entry, &sender).await });
                return Ok(Response::new(ReceiverStream::new(receiver)));
            }
            (attached, _) => {
                attached.and_then(|session| session.ok_or(ExecError::NotRunning { id: info.id.clone() }))
            }
        }
    } else {
        let run = if start.privileged {
            Runtime::exec_privileged
        } else {
            Runtime::exec
        };
        run(&host.runtime, &info.id, &config)
    };
    let mut session = session.map_err(|error| {
        if let Some(prepared) = &prepared {
            prepared.end(NOT_RUN);
        }
        if matches!(error, ExecError::NotRunning { .. }) {
            return host.not_running(&info.id);
        }
        status(&error)
    })?;
    if waits_for_start {
        let started = session.started().await;
        started.map_err(|(code, why)| {
            if let Some(prepared) = &prepared {
                prepared.end(code);
            }
            Status::invalid_argument(why)
        })?;
    }
    if let Some(terminal) = session.terminal() {
        terminal.resize(clip(size.rows), clip(size.cols));
    }
    if let Some(prepared) = &prepared {
        prepared.runs(session.terminal(), session.pid().unwrap_or(0));
    }
    let client = if start.attach {
        Client::attached(sender)
    } else {
        Client {
            sender,
            on_leave: match (detached, start.keep_running) {
                (true, _) => OnLeave::Nothing,
                (false, true) => OnLeave::Abandon(host.execs.clone(), info.id.clone()),
                (false, false) => OnLeave::Kill,
            },
        }
    };
    let prepared = prepared.map(|exec| (exec, host.containers.clone()));
    tokio::spawn(carry(session, input, client, prepared, place));
    Ok(Response::new(ReceiverStream::new(receiver)))
}

/// Stores a process for a later start.
pub(super) fn prepare(host: &HostService, start: w::ExecStart) -> Result<w::ExecRequest, Status> {
    let info = host.find(&start.container)?;
    if !matches!(info.state, ContainerState::Running { .. }) {
        return Err(host.not_running(&info.id));
    }
    if host.runtime.is_frozen(&info.id) {
        return Err(Status::failed_precondition(format!(
            "container {} is paused, unpause the container before exec",
            info.id
        )));
    }
    if start.argv.first().is_none_or(String::is_empty) {
        return Err(Status::invalid_argument("No exec command specified"));
    }
    let start = w::ExecStart {
        container: info.id,
        ..start
    };
    let id = host.execs.add(start)?;
    let prepared = host.execs.find(&id)?;
    report(&host.containers, &prepared, &prepared.action("exec_create"), None);
    Ok(w::ExecRequest { id })
}

/// Renews the copied files of a container, and fails if one stays outdated.
pub(super) async fn renew_copies(host: &HostService, container: &str) -> Result<(), Status> {
    let why = host.containers.renew_copies(container, false).await;
    why.map_or(Ok(()), |why| {
        Err(Status::failed_precondition(format!(
            "the command was not run, because {why}"
        )))
    })
}

/// Adds an event about a prepared process, with its exit code if it has ended.
fn report(containers: &HostContainers, exec: &PreparedExec, action: &str, code: Option<i32>) {
    let mut more = vec![("execID", exec.id.clone())];
    more.extend(code.map(|code| ("exitCode", code.to_string())));
    containers.report(&exec.start.container, action, &more);
}

/// Changes the size of the terminal of a container, or of a process from `exec`.
pub(super) fn resize(host: &HostService, r: &w::ResizeTerminalRequest) -> Result<(), Status> {
    let size = r.size.unwrap_or_default();
    let (rows, cols) = (clip(size.rows), clip(size.cols));
    if !r.exec.is_empty() {
        host.execs.terminal(&r.exec)?.resize(rows, cols);
        return Ok(());
    }
    let info = host.find(&r.container)?;
    let resized = host.runtime.resize(&info.id, rows, cols);
    resized.map_err(|e| Status::failed_precondition(format!("cannot resize container {}: {e}", info.id)))
}

pub(super) fn status(error: &ExecError) -> Status {
    match error {
        ExecError::NotRunning { .. } | ExecError::Attach { .. } => Status::failed_precondition(chain(error)),
        ExecError::Config { .. } => Status::invalid_argument(chain(error)),
        ExecError::Spawn { .. } | ExecError::Damaged(_) => Status::internal(chain(error)),
    }
}

/// Waits until the run with this number starts, and attaches to its program, as [`attach`] does.
async fn attach_at_start(
    runtime: &Runtime,
    entry: &Entry,
    run: u64,
    stdin: bool,
) -> Result<Option<ExecSession>, Status> {
    if !entry.wait_for_start(run).await {
        return Ok(None);
    }
    let error = entry.record().error;
    if !error.is_empty() {
        return Err(Status::failed_precondition(error));
    }
    attach(runtime, &entry.id, stdin).map_err(|e| status(&e))
}

/// Attaches to the program of a container, with its input if the client sends any. Returns `None` if the program has ended. Its output
/// waits for its first client, so this client misses none.
pub(super) fn attach(runtime: &Runtime, id: &str, stdin: bool) -> Result<Option<ExecSession>, ExecError> {
    let attached = if stdin {
        runtime.attach(id)
    } else {
        runtime.attach_output(id)
    };
    let state = || runtime.inspect(id).map(|info| info.state);
    match attached {
        Err(ExecError::NotRunning { .. } | ExecError::Attach { .. })
            if !matches!(state(), Some(ContainerState::Running { .. })) =>
        {
            Ok(None)
        }
        attached => attached.map(Some),
    }
}

/// Sends the exit code of a program that has ended a moment ago.
async fn tell_end(entry: &Entry, sender: &Sender) {
    let is_over = |r: &Record| !r.phase.has_program();
    // An error means that the container was removed.
    let _ = entry.follow().wait_for(is_over).await;
    let end = w::ExecOutput {
        exit_code: Some(entry.record().last_exit),
        ..w::ExecOutput::default()
    };
    let _ = sender.send(Ok(end)).await;
}

/// The client of a process.
struct Client {
    sender: Sender,
    on_leave: OnLeave,
}

/// What happens to a process when its client disconnects.
enum OnLeave {
    Kill,
    /// The process is the first one of a container, which needs no session to continue.
    Detach,
    /// The process goes on, as in Docker, and counts among the abandoned ones. The text is the ID of its container.
    Abandon(Arc<ExecRegistry>, String),
    /// The client has asked for a process in the background.
    Nothing,
}

impl Client {
    const fn attached(sender: Sender) -> Self {
        Self {
            sender,
            on_leave: OnLeave::Detach,
        }
    }
}

/// Carries the streams of the first process of a container, until it ends or the client leaves.
pub(super) async fn carry_attached(
    session: ExecSession,
    input: Streaming<w::ExecInput>,
    sender: Sender,
    place: OwnedSemaphorePermit,
) {
    carry(session, input, Client::attached(sender), None, place).await;
}

async fn carry(
    mut session: ExecSession,
    input: Streaming<w::ExecInput>,
    Client { sender, on_leave }: Client,
    prepared: Option<(Arc<PreparedExec>, Arc<HostContainers>)>,
    place: OwnedSemaphorePermit,
) {
    let keeps = matches!(on_leave, OnLeave::Abandon(..) | OnLeave::Nothing);
    let (end, ended) = watch::channel(false);
    let outputs = {
        let (out, err) = (session.stdout.take(), session.stderr.take());
        let out = pump(out, sender.clone(), keeps, ended.clone(), |stdout| {
            w::ExecOutput {
                stdout,
                ..w::ExecOutput::default()
            }
        });
        let err = pump(err, sender.clone(), keeps, ended, |stderr| w::ExecOutput {
            stderr,
            ..w::ExecOutput::default()
        });
        tokio::spawn(async move { tokio::join!(out, err) })
    };
    // This runs in a task of its own. A process that does not read its input must not delay the end of the call.
    let mut typing = tokio::spawn(feed(input, session.stdin.take(), session.terminal()));
    let mut place = Some(place);
    let given_up = async {
        sender.closed().await;
        match &on_leave {
            OnLeave::Kill => {}
            // The process still gets what the client has sent, unless it does not read.
            OnLeave::Detach => drop(tokio::time::timeout(SILENCE, &mut typing).await),
            OnLeave::Abandon(execs, container) => {
                // Forgotten shells must not lock anybody out.
                drop(place.take());
                let _ = execs.abandon(container).await;
            }
            OnLeave::Nothing => std::future::pending().await,
        }
    };
    let exited = async {
        // This closes the files that only the start needs. The output has the reason of a failure.
        let _ = session.started().await;
        session.wait().await.unwrap_or(255)
    };
    let code = tokio::select! {
        code = exited => Some(code),
        () = given_up => None,
    };
    typing.abort();
    if code.is_some() {
        let _ = end.send(true);
        let _ = outputs.await;
    } else {
        session.leave().await;
        outputs.abort();
    }
    let code = code.unwrap_or(KILLED);
    // The client asks for the exit code as soon as the output ends.
    if let Some((exec, containers)) = prepared {
        exec.end(code);
        report(&containers, &exec, "exec_die", Some(code));
    }
    let last = w::ExecOutput {
        exit_code: Some(code),
        ..w::ExecOutput::default()
    };
    let _ = sender.send(Ok(last)).await;
}

/// Sends the standard output or the standard error of the process to the client. If the process `keeps` running without the client, its
/// output is then read and dropped, so that it never waits.
async fn pump(
    stream: Option<Output>,
    sender: Sender,
    keeps: bool,
    mut ended: watch::Receiver<bool>,
    message: fn(Vec<u8>) -> w::ExecOutput,
) {
    let Some(mut stream) = stream else { return };
    let mut buffer = vec![0u8; PIECE];
    loop {
        let silent = async {
            let _ = ended.wait_for(|e| *e).await;
            tokio::time::sleep(SILENCE).await;
        };
        let piece = tokio::select! {
            // Waiting output takes precedence over the silence: after a host stood still, both are true at once.
            biased;
            read = stream.read(&mut buffer) => match read {
                Ok(n @ 1..) => buffer[..n].to_vec(),
                Ok(_) | Err(_) => return,
            },
            () = silent => return,
            () = sender.closed(), if !keeps => return,
        };
        if sender.send(Ok(message(piece))).await.is_err() && !keeps {
            return;
        }
    }
}

/// Passes the input of the client and the size of its terminal to the process.
async fn feed(
    mut input: Streaming<w::ExecInput>,
    mut stdin: Option<Box<dyn AsyncWrite + Send + Unpin>>,
    terminal: Option<Terminal>,
) {
    while let Ok(Some(message)) = input.message().await {
        if let (Some(size), Some(terminal)) = (message.resize, &terminal) {
            terminal.resize(clip(size.rows), clip(size.cols));
        }
        if let Some(pipe) = stdin.as_mut().filter(|_| !message.stdin.is_empty())
            && (pipe.write_all(&message.stdin).await.is_err() || pipe.flush().await.is_err())
        {
            stdin = None;
        }
        if message.stdin_closed {
            stdin = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_open_stream_of_an_ended_process_is_given_up_after_the_silence() {
        let (_end, ended) = watch::channel(true);
        let (_words, stream) = tokio::io::duplex(16);
        let (sender, _receiver) = mpsc::channel(QUEUE);
        let began = tokio::time::Instant::now();
        let pumping = pump(Some(Box::new(stream)), sender, false, ended, |_| {
            w::ExecOutput::default()
        });
        tokio::time::timeout(SILENCE * 2, pumping).await.expect("an end");
        assert_eq!(began.elapsed(), SILENCE);
    }

    /// The test uses many streams, because a single stream could pass by chance.
    #[tokio::test(start_paused = true)]
    async fn the_last_output_arrives_even_after_the_host_stood_still() {
        let (_end, ended) = watch::channel(true);
        let mut all = Vec::new();
        for _ in 0..20 {
            let (words, stream) = tokio::io::duplex(16);
            let (sender, receiver) = mpsc::channel(QUEUE);
            let stream: Output = Box::new(stream);
            tokio::spawn(pump(Some(stream), sender, false, ended.clone(), |stdout| {
                w::ExecOutput {
                    stdout,
                    ..w::ExecOutput::default()
                }
            }));
            all.push((words, receiver));
        }
        tokio::task::yield_now().await;
        for (words, _) in &mut all {
            words.write_all(b"last").await.expect("room");
        }
        tokio::time::advance(SILENCE * 2).await;
        for (_words, receiver) in &mut all {
            let said = receiver
                .recv()
                .await
                .expect("the output arrives")
                .expect("no failure");
            assert_eq!(said.stdout, b"last");
        }
    }
}
