//! The command `logs`: the output of containers, merged by time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agent_core::single::Phase;
use model::merge::{Merge, MergeTimeouts, Next};
use proto::host as w;
use runtime::{ContainerInfo, LogLine, LogQuery, LogStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Response, Status};

use super::{Events, HostService, QUEUE, admit};
use crate::container_labels::TASK_LABEL;

/// Maximum number of lines of one log that wait until earlier lines of other logs are sent; each line has at most 16
/// KiB.
const AHEAD: usize = 16;
/// How long the lines of other logs wait for a log without new lines. All logs are files of this host, so existing
/// lines arrive at once.
const PATIENCE: MergeTimeouts = MergeTimeouts {
    first_ms: 200,
    later_ms: 50,
};

type Sender = mpsc::Sender<Result<w::LogEntry, Status>>;

/// Whether the output of a container is discarded, because its log driver is `none`.
fn discards_output(host: &HostService, container: &str) -> bool {
    let driver = match host.containers.get(container) {
        Some(entry) => {
            let config = entry.config();
            let log = config.task.as_ref().and_then(|task| task.log.as_ref());
            log.map(|log| log.name.clone())
        }
        None => (host.containers.task(container)).map(|task| task.spec.log.name.clone()),
    };
    driver.is_some_and(|name| name == "none")
}

/// Sends the logs of containers to the client, until the logs end or the client disconnects.
pub(super) fn start(host: &HostService, r: &w::LogsRequest) -> Result<Response<Events<w::LogEntry>>, Status> {
    let (mut found, mut absent) = (Vec::new(), Vec::new());
    for reference in &r.containers {
        match host.find(reference) {
            // A client that reads the logs of many tasks gets those that exist.
            Ok(info) if !r.lenient && discards_output(host, &info.id) => {
                return Err(Status::unimplemented(
                    "configured logging driver does not support reading",
                ));
            }
            Ok(info) => found.push(info),
            Err(status) if r.lenient && status.code() == Code::NotFound => absent.push(reference.clone()),
            Err(status) => return Err(status),
        }
    }
    let places = admit(&host.readers, found.len(), "logs being read")?;
    let query = LogQuery {
        tail: r.tail.map(|t| usize::try_from(t).unwrap_or(usize::MAX)),
        since_ns: r.since_ns,
        until_ns: r.until_ns,
        no_stdout: r.no_stdout,
        no_stderr: r.no_stderr,
        follow: r.follow,
    };
    let logs = found.into_iter().map(|info| {
        // As in Docker, nobody waits for the output of a container that was never started.
        let entry = host.containers.get(&info.id);
        let is_new = entry.is_some_and(|entry| entry.record().phase == Phase::Created);
        let follow = query.follow && !is_new;
        let lines = host.runtime.logs(&info.id, LogQuery { follow, ..query });
        (info, lines)
    });
    let (sender, receiver) = mpsc::channel(QUEUE);
    tokio::spawn(send(logs.collect(), absent, sender, places));
    Ok(Response::new(ReceiverStream::new(receiver)))
}

async fn send(
    logs: Vec<(ContainerInfo, mpsc::Receiver<LogLine>)>,
    absent: Vec<String>,
    sender: Sender,
    _places: OwnedSemaphorePermit,
) {
    for absent in absent {
        let entry = w::LogEntry {
            absent,
            ..w::LogEntry::default()
        };
        if sender.send(Ok(entry)).await.is_err() {
            return;
        }
    }
    tokio::select! {
        () = merge(logs, &sender) => {}
        // Dropping the readers ends them, even if their logs are silent.
        () = sender.closed() => {}
    }
}

/// A new line of a log, or `None` at the end of the log. The number identifies the log. The permit is released when the
/// line has been sent.
type LogEvent = (u64, Option<(w::LogEntry, OwnedSemaphorePermit)>);

async fn merge(logs: Vec<(ContainerInfo, mpsc::Receiver<LogLine>)>, sender: &Sender) {
    let (events, mut queue) = mpsc::channel::<LogEvent>(AHEAD);
    let began = Instant::now();
    let now = || u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
    let mut merge = Merge::new(PATIENCE);
    // Dropping this set ends the readers.
    let mut readers = tokio::task::JoinSet::new();
    for (number, (info, lines)) in (0u64..).zip(logs) {
        merge.add(number, now());
        readers.spawn(read(number, info, lines, events.clone()));
    }
    drop(events);
    let take = |merge: &mut Merge<_>, (number, line): LogEvent| match line {
        Some((entry, place)) => merge.push(number, entry.time_ns, (entry, place)),
        None => merge.end(number),
    };
    loop {
        while let Ok(event) = queue.try_recv() {
            take(&mut merge, event);
        }
        match merge.next(now()) {
            Next::Item((entry, place)) => {
                drop(place);
                if sender.send(Ok(entry)).await.is_err() {
                    return;
                }
            }
            Next::Wait { until_ms } => {
                let late = until_ms.map(|at| Duration::from_millis(at.saturating_sub(now())));
                tokio::select! {
                    event = queue.recv() => match event {
                        Some(event) => take(&mut merge, event),
                        None => return,
                    },
                    () = tokio::time::sleep(late.unwrap_or_default()), if late.is_some() => {}
                }
            }
            Next::End => return,
        }
    }
}

async fn read(
    number: u64,
    info: ContainerInfo,
    mut lines: mpsc::Receiver<LogLine>,
    events: mpsc::Sender<LogEvent>,
) {
    let task = info.labels.get(TASK_LABEL).cloned().unwrap_or_default();
    let ahead = Arc::new(Semaphore::new(AHEAD));
    while let Ok(place) = ahead.clone().acquire_owned().await
        && let Some(line) = lines.recv().await
    {
        let entry = w::LogEntry {
            container: info.id.clone(),
            task: task.clone(),
            time_ns: line.time_ns,
            stderr: line.stream == LogStream::Stderr,
            line: line.text,
            absent: String::new(),
        };
        if events.send((number, Some((entry, place)))).await.is_err() {
            return;
        }
    }
    let _ = events.send((number, None)).await;
}
