//! Connects this terminal to the main process of a container, from before its start until its end.

use std::time::Duration;

use client::detach_keys::DetachKeys;
use client::wait::Waiter;
use proto::host::change_container_request::Change;
use proto::host::{ContainerRequest, ExecStart, StartContainer};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::change::change;
use crate::client::{Fail, RemoteHost};
use crate::process_streams::{Connection, End, View};

/// Time within which the host reports the end of a container that already ended or could not start.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of interrupts after which this command ends although the container goes on, as in Docker.
const INTERRUPTS_MAX: u32 = 3;
/// Exit codes of a program that cannot run (126) or does not exist (127).
const NO_PROGRAM: std::ops::RangeInclusive<i32> = 126..=127;

/// Docker's exit code if a container could not run.
pub(super) const NOT_RUN: u8 = 125;

// Options for the connection between this terminal and a container.
#[derive(clap::Args)]
pub(super) struct StreamFlags {
    /// Set the keys that end the connection and leave the container running, if it has a terminal
    #[arg(long, default_value = DetachKeys::DEFAULT, value_name = "KEYS", value_parser = DetachKeys::parse)]
    pub(super) detach_keys: DetachKeys,
    /// Pass signals such as SIGINT on to the container; with --sig-proxy=false they end only this command
    #[arg(long, value_name = "BOOL", default_value_t = true, default_missing_value = "true", num_args = 0..=1, require_equals = true, action = clap::ArgAction::Set)]
    pub(super) sig_proxy: bool,
}

/// What a client does with the streams of a container.
pub(crate) struct Attachment {
    pub(crate) tty: bool,
    /// Whether this terminal is the input of the container.
    pub(crate) stdin: bool,
    pub(crate) view: View,
    /// Whether the container receives the signals of this command.
    pub(crate) pass_signals: bool,
}

/// Starts a container.
pub(super) async fn start(host: &mut RemoteHost, container: &str) -> Result<(), Fail> {
    change(host, container, Change::Start(StartContainer {})).await
}

/// Returns the exit code for a container that could not start: 126 or 127 if its program cannot run, otherwise [`NOT_RUN`].
pub(super) async fn code_without_start(host: &mut RemoteHost, container: &str, waiter: &mut Waiter) -> u8 {
    let request = ContainerRequest {
        container: container.to_owned(),
    };
    let code = match host.find_container(request).await {
        Ok(found) => found.into_inner().exit_code,
        // With --rm, the host has already removed the container.
        Err(_) => {
            let ended = tokio::time::timeout(REPORT_TIMEOUT, waiter.end()).await;
            ended.ok().and_then(Result::ok).map(|end| end.exit_code)
        }
    };
    let code = code.filter(|code| NO_PROGRAM.contains(code));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(NOT_RUN)
}

/// Connects to the streams of a container. If it does not run, the connection waits for its start, so that no output is lost.
pub(super) async fn connect(
    host: &mut RemoteHost,
    container: &str,
    how: &Attachment,
) -> Result<Connection, Fail> {
    let start = ExecStart {
        container: container.to_owned(),
        tty: how.tty,
        stdin: how.stdin,
        attach: true,
        ..ExecStart::default()
    };
    Connection::open(host, start).await
}

/// Forwards the streams until the container ends, and returns its exit code; 0 if the user typed the detach keys.
pub(super) async fn follow(
    host: &mut RemoteHost,
    container: &str,
    connection: Connection,
    how: Attachment,
    waiter: &mut Waiter,
) -> Result<u8, Fail> {
    let end = wait_for_end(container, connection, how.view, waiter);
    if !how.pass_signals {
        return end.await;
    }
    let signals = Signals::register()?;
    tokio::select! {
        end = end => end,
        () = signals.pass(host.clone(), container) => Err(Fail::new(format!(
            "interrupted {INTERRUPTS_MAX} times: the container goes on, and `rswarm kill {container}` ends it"
        ))),
    }
}

async fn wait_for_end(
    container: &str,
    connection: Connection,
    view: View,
    waiter: &mut Waiter,
) -> Result<u8, Fail> {
    let code = match connection.forward(view).await? {
        End::Detached => return Ok(0),
        End::Exited(_) => waiter.exit_code().await?,
        End::Lost(why) => {
            let ended = tokio::time::timeout(REPORT_TIMEOUT, waiter.exit_code()).await;
            ended.ok().and_then(Result::ok).ok_or_else(|| {
                Fail::new(format!(
                    "the connection to the container was lost, and it goes on: `rswarm attach {container}` connects again{why}"
                ))
            })?
        }
    };
    // A code outside of 0 to 255 cannot be that of a process.
    Ok(u8::try_from(code).unwrap_or(u8::MAX))
}

/// The signals that a container receives through this command. SIGTTIN and SIGTTOU are not among them: a command in the background that
/// ignored them would try to read its terminal for ever.
const PASSED: [(SignalKind, &str); 7] = [
    (SignalKind::hangup(), "HUP"),
    (SignalKind::interrupt(), "INT"),
    (SignalKind::quit(), "QUIT"),
    (SignalKind::user_defined1(), "USR1"),
    (SignalKind::user_defined2(), "USR2"),
    (SignalKind::alarm(), "ALRM"),
    (SignalKind::terminate(), "TERM"),
];

/// Signals that this command receives. After their registration, none of them ends this command by itself.
struct Signals(Vec<(Signal, &'static str)>);

impl Signals {
    fn register() -> Result<Self, Fail> {
        let registered = PASSED.iter().map(|(kind, name)| Ok((signal(*kind)?, *name)));
        Ok(Self(registered.collect::<Result<_, std::io::Error>>()?))
    }

    /// Sends each signal to the container. Returns after [`INTERRUPTS_MAX`] interrupts.
    async fn pass(mut self, mut host: RemoteHost, container: &str) {
        let mut interrupts = 0;
        loop {
            let received = self.0.iter_mut().map(|(signal, name)| {
                Box::pin(async move {
                    signal.recv().await;
                    *name
                })
            });
            let (name, ..) = futures::future::select_all(received).await;
            if ["INT", "TERM"].contains(&name) {
                interrupts += 1;
            }
            if interrupts == INTERRUPTS_MAX {
                return;
            }
            // The container may have ended at the same time. Its end is reported elsewhere.
            let _ = change(&mut host, container, Change::Kill(name.into())).await;
        }
    }
}
