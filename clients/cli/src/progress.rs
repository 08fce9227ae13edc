//! Waits for the leader's result of a change, and shows the progress of its services meanwhile.

mod board;
mod display;
mod ending;
mod exit_code;
mod flags;
mod followed;
mod missing_files;
mod reason;
mod warned;

use std::convert::Infallible;
use std::time::{Duration, Instant};

use client::calls::{OUTAGE_MAX, may_pass};
use proto::control::{AwaitResultReply, AwaitResultRequest, Outcome, UpdateReply, WatchEvent, WatchRequest};
use proto::types::Kind;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tonic::Status;

pub(crate) use exit_code::{INTERRUPTED, TIMED_OUT};
pub(crate) use flags::Wait;
pub(crate) use missing_files::note_start;
pub(crate) use warned::note_warned;

use crate::client::{Client, Fail};
use crate::render::warning;
use board::Board;
use display::ProgressOutput;

/// Pause before a failed call is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Time without an answer after which the command says so. An election takes less.
const OUTAGE_NOTED: Duration = Duration::from_secs(5);
/// Longest wait for the watch to catch up with a report, and for a last report after `--timeout`.
const LAG_MAX: Duration = Duration::from_secs(1);

/// A change that a command has made.
#[derive(Debug, Clone, Default)]
pub(crate) struct AwaitedChange {
    /// What the leader needs to judge it.
    pub(crate) request: AwaitResultRequest,
    /// Whether each line of progress begins with the name of its service, also if there is only one.
    pub(crate) has_labels: bool,
    /// Whether the leader takes the change back after `--timeout`. The way back then gets the same time again.
    pub(crate) is_atomic: bool,
}

impl AwaitedChange {
    /// The change of `services`, given by name or ID, that the leader has answered with `reply`.
    pub(crate) fn of(services: impl IntoIterator<Item = impl ToString>, reply: &UpdateReply) -> Self {
        let request = AwaitResultRequest {
            services: services.into_iter().map(|own| own.to_string()).collect(),
            decided_at_ms: reply.decided_at_ms,
            version: reply.version,
            ..AwaitResultRequest::default()
        };
        Self {
            request,
            ..Self::default()
        }
    }

    /// The last change of `services`, for a command that has no reply with its time.
    pub(crate) fn last_of(services: impl IntoIterator<Item = impl ToString>) -> Self {
        Self::of(services, &UpdateReply::default())
    }

    /// The same change with another goal than its whole result.
    pub(crate) fn until(mut self, goal: proto::control::Goal) -> Self {
        self.request.set_goal(goal);
        self
    }

    /// Waits for the result, except with `--detach`, and returns the exit code of the command.
    ///
    /// # Errors
    /// The leader refuses the call, or none has answered for [`OUTAGE_MAX`].
    pub(crate) async fn wait(self, client: &Client, wait: &Wait) -> Result<u8, Fail> {
        if wait.detach || (self.request.services.is_empty() && self.request.revision == 0) {
            return Ok(0);
        }
        let output = ProgressOutput::new(wait.quiet);
        let (events, received) = mpsc::channel(1);
        let services = self.request.services.clone();
        tokio::select! {
            code = Box::pin(self.follow(client, wait.timeout, &output, received)) => code,
            never = Box::pin(watch(client, services, events)) => match never {},
        }
    }

    async fn follow(
        mut self,
        client: &Client,
        limit: Option<Duration>,
        output: &ProgressOutput,
        mut events: mpsc::Receiver<WatchEvent>,
    ) -> Result<u8, Fail> {
        let whole_limit = limit.map(|own| {
            if self.is_atomic {
                own.saturating_mul(2)
            } else {
                own
            }
        });
        let deadline = whole_limit.and_then(|own| Instant::now().checked_add(own));
        let patience = limit.map_or(OUTAGE_MAX, |_| Duration::MAX);
        let mut board = Board::new(output, &self.request, self.has_labels);
        let mut asking = Box::pin(ask(client, self.request.clone(), patience, output));
        let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
        let report = loop {
            let report = tokio::select! {
                Some(event) = events.recv() => {
                    board.apply(event);
                    continue;
                }
                report = &mut asking => report?,
                () = sleep_until(deadline) => {
                    self.request.known = 0;
                    let last = timeout(LAG_MAX, client.control().await_result(self.request.clone())).await;
                    break last.ok().and_then(Result::ok).map(tonic::Response::into_inner).unwrap_or_default();
                }
                _ = &mut interrupted => {
                    board.leave();
                    return Ok(INTERRUPTED);
                }
            };
            // The lines of progress and their warnings come before the result.
            while board.is_behind(&report)
                && let Ok(Some(event)) = timeout(LAG_MAX, events.recv()).await
            {
                board.apply(event);
            }
            if report.outcome() != Outcome::Running {
                break report;
            }
            board.show(&report);
            (self.request.known, self.request.decided_at_ms) = (report.digest, report.decided_at_ms);
            asking = Box::pin(ask(client, self.request.clone(), patience, output));
        };
        board.show(&report);
        Ok(ending::tell(client, &board, &report).await)
    }
}

/// Asks for the next report, and repeats the call for at most `patience`.
async fn ask(
    client: &Client,
    request: AwaitResultRequest,
    patience: Duration,
    output: &ProgressOutput,
) -> Result<AwaitResultReply, Status> {
    let (mut failed_at, mut has_warned) = (None, false);
    loop {
        let status = match client.control().await_result(request.clone()).await {
            Ok(reply) => return Ok(reply.into_inner()),
            Err(status) => status,
        };
        let outage = failed_at.get_or_insert_with(Instant::now).elapsed();
        if !may_pass(&status) || outage >= patience {
            return Err(status);
        }
        if outage >= OUTAGE_NOTED && !std::mem::replace(&mut has_warned, true) {
            let why = Fail::from(status).message;
            output.warn(&warning(&format!(
                "the change is stored, and this command waits for the leader's answer: {why}"
            )));
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Sends the changes of services and their tasks to `events`. A watch that ends begins again; the result does not depend on it.
async fn watch(client: &Client, services: Vec<String>, events: mpsc::Sender<WatchEvent>) -> Infallible {
    let request = WatchRequest {
        kinds: vec![Kind::Service.into(), Kind::Task.into()],
        services,
        shares_specs: true,
        ..WatchRequest::default()
    };
    // Without a name, the watch would have all services.
    while !request.services.is_empty() {
        match client.control().watch(request.clone()).await {
            Ok(mut stream) => {
                while let Ok(Some(event)) = stream.get_mut().message().await
                    && events.send(event).await.is_ok()
                {}
            }
            Err(status) if may_pass(&status) => {}
            Err(_) => break,
        }
        sleep(RETRY_PAUSE).await;
    }
    drop(events);
    std::future::pending().await
}

/// Sleeps until a time, or for ever.
pub(crate) async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time.into()).await,
        None => std::future::pending().await,
    }
}
