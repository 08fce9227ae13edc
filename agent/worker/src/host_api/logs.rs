//! The command `logs`: the output of containers, merged by time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agent_core::single::Phase;
use futures::FutureExt;
use futures::future::{self, BoxFuture};
use model::merge::{Merge, MergeTimeouts, Next};
use proto::host as w;
use runtime::{ContainerInfo, ContainerState, LogLines, LogPattern, LogQuery, LogStream, read_linked_log};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Response, Status};

use super::{Events, HostService, QUEUE, admit};
use crate::blocking::in_place;
use crate::container_labels::{TASK_LABEL, task_of};
use crate::kept_logs::KeptLog;

/// Maximum number of lines of one log that wait until earlier lines of other logs are sent; each line has at most 16
/// KiB.
const AHEAD: usize = 16;
/// How long the lines of other logs wait for the next line of a log. A search may read gigabytes before it finds an old line.
const PATIENCE: MergeTimeouts = MergeTimeouts {
    first_ms: 60_000,
    past_ms: 60_000,
    later_ms: 50,
};
/// Interval of the entries that make a client wait for this host. It is below the patience of clients.
const PROGRESS_EVERY: Duration = Duration::from_millis(40);
/// Interval at which a follower looks whether an ended container has started again.
const RESTART_POLL: Duration = Duration::from_millis(500);

/// Number of logs of containers that a request opens at once. Its further logs wait for a place.
const OPENED_AT_ONCE: usize = 512;
/// Longest such wait. The merge needs the first line of every log, so too many long logs would wait for each other for ever.
const PLACE_WAIT: Duration = Duration::from_secs(10);
/// The name of the node's limit in errors.
const READERS: &str = "logs being read";

/// Follows a container through its restarts inside a task. The client cannot do that, because the stream goes on for other tasks.
struct LaterRuns {
    host: HostService,
    /// Selects the lines that were not sent yet.
    query: LogQuery,
    pattern: Option<LogPattern>,
    /// Start of the last run that was read.
    started_ms: u64,
}

impl LaterRuns {
    /// Waits for the next run, and returns its lines. Absent when the task has ended.
    async fn next(&mut self, id: &str) -> Option<LogLines> {
        loop {
            let goes_on = may_restart(&self.host, id);
            let started_ms = self.host.runtime.inspect(id).map_or(0, |info| info.started_ms);
            if started_ms != 0 && started_ms != self.started_ms {
                self.started_ms = started_ms;
                let open = || (self.host.runtime).search_logs(id, self.query, self.pattern.clone());
                return Some(in_place(open));
            }
            if !goes_on {
                return None;
            }
            tokio::time::sleep(RESTART_POLL).await;
        }
    }
}

/// Whether a container belongs to a pod that goes on.
fn may_restart(host: &HostService, id: &str) -> bool {
    let task = task_of(id).and_then(|task| host.containers.task(&task.to_string()));
    task.is_some_and(|task| {
        task.spec.is_pod()
            && host
                .runtime
                .has_folder(&format!("{}{}", task.id, runtime::HOLDER_SUFFIX))
    })
}

/// A log that is being read.
struct OpenLog {
    /// The fields that its first entry has beside the line.
    origin: w::LogEntry,
    lines: LogLines,
    later: Option<Box<LaterRuns>>,
    /// Whether the client learns of the end of this log, while the others go on.
    tells_end: bool,
    /// Counts the log among those that the node reads.
    _place: Option<OwnedSemaphorePermit>,
}

type PendingLog = BoxFuture<'static, Result<OpenLog, Status>>;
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

/// The kept logs that a request asks for, without those of the containers in `found`, which are just being removed.
fn kept_logs(
    host: &HostService,
    r: &w::LogsRequest,
    found: &[ContainerInfo],
) -> Result<Vec<KeptLog>, Status> {
    if r.kept_of.is_empty() || r.tail == Some(0) {
        return Ok(Vec::new());
    }
    let services: Result<Vec<model::ServiceId>, _> = r.kept_of.iter().map(|id| id.parse()).collect();
    let services = services.map_err(|_| Status::invalid_argument("kept_of is not the ID of a service"))?;
    let mut kept = (host.kept_logs.of_services(&services))
        .map_err(|error| Status::internal(format!("cannot list the logs of ended tasks: {error}")))?;
    kept.retain(|log| {
        log.companion == r.companion
            && !found.iter().any(|info| {
                info.created_ms == log.created_ms && info.id == log.task.runtime_id(&log.companion)
            })
    });
    Ok(kept)
}

/// Where the log of one run of a container is.
enum RunLog {
    Container(String),
    Kept(std::path::PathBuf),
}

/// The runs of a Compose container, which have one log in Docker.
struct Runs {
    host: HostService,
    origin: w::LogEntry,
    /// The newest first.
    earlier: Vec<RunLog>,
    places: OwnedSemaphorePermit,
}

impl Runs {
    /// Absent if the container continues no other.
    fn of(host: &HostService, id: &str, has_pattern: bool) -> Result<Option<Self>, Status> {
        let Some(task) = host
            .containers
            .last_known_task(id)
            .filter(|task| task.files_from.is_some())
        else {
            return Ok(None);
        };
        let kept = (host.kept_logs.of_services(&[task.service]))
            .map_err(|error| Status::internal(format!("cannot list the logs of earlier runs: {error}")))?;
        let earlier = Vec::from_iter(host.containers.earlier_runs(&task).iter().filter_map(|run| {
            if let Some(info) = host.runtime.inspect(&run.id.runtime_id(task.viewed_name())) {
                return Some(RunLog::Container(info.id));
            }
            let log = kept
                .iter()
                .find(|log| log.task == run.id && log.companion == task.viewed_name())?;
            Some(RunLog::Kept(log.folder.clone()))
        }));
        Ok(Some(Self {
            host: host.clone(),
            origin: w::LogEntry {
                container: id.to_owned(),
                task: task.id.to_string(),
                matched: has_pattern,
                ..w::LogEntry::default()
            },
            places: admit(
                &host.kept_readers,
                earlier.len(),
                "logs of ended tasks being read",
            )?,
            earlier,
        }))
    }

    /// Opens the earlier logs. Each gets the part of `tail` that the later ones leave.
    async fn open_earlier(mut self, mut query: LogQuery, pattern: Option<LogPattern>) -> Vec<OpenLog> {
        query.follow = false;
        let open = |run: &RunLog, query| {
            in_place(|| match run {
                RunLog::Container(id) => self.host.runtime.search_logs(id, query, pattern.clone()),
                RunLog::Kept(folder) => read_linked_log(folder.clone(), query, pattern.clone()),
            })
        };
        let (mut logs, mut later) = (Vec::new(), RunLog::Container(self.origin.container.clone()));
        for run in self.earlier {
            if let Some(mut room) = query.tail {
                let mut lines = open(&later, query);
                while let Some(line) = lines.recv().await {
                    room = room.saturating_sub(usize::from(line.text.ends_with(b"\n")));
                }
                if room == 0 {
                    break;
                }
                query.tail = Some(room);
            }
            logs.push(OpenLog {
                origin: self.origin.clone(),
                lines: open(&run, query),
                later: None,
                tells_end: false,
                _place: self.places.split(1),
            });
            later = run;
        }
        logs
    }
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
    let pattern = (!r.grep.is_empty()).then(|| LogPattern::new(&r.grep, r.ignore_case));
    let pattern = pattern.transpose().map_err(Status::invalid_argument)?;
    let kept = kept_logs(host, r, &found)?;
    // A lenient client names each task itself.
    let runs = match found.as_slice() {
        [only] if !r.lenient => Runs::of(host, &only.id, pattern.is_some())?,
        _ => None,
    };
    // A followed log keeps its place while its container runs, so it cannot take turns.
    let keeps_place = |info: &ContainerInfo| r.follow && matches!(info.state, ContainerState::Running { .. });
    found.sort_by_key(|info| !keeps_place(info));
    let first = found.partition_point(keeps_place).max(OPENED_AT_ONCE);
    let further = found.split_off(found.len().min(first));
    let mut places = admit(&host.readers, found.len(), READERS)?;
    let mut kept_places = admit(&host.kept_readers, kept.len(), "logs of ended tasks being read")?;
    let query = LogQuery {
        tail: r.tail.map(|t| usize::try_from(t).unwrap_or(usize::MAX)),
        since_ns: r.since_ns,
        until_ns: r.until_ns,
        no_stdout: r.no_stdout,
        no_stderr: r.no_stderr,
        follow: r.follow,
    };
    let opener = Arc::new(LogOpener {
        host: host.clone(),
        query,
        pattern: pattern.clone(),
        follows_restarts: r.lenient && r.until_ns == 0,
        tells_end: r.follow && r.tells_progress,
    });
    let kept = kept
        .into_iter()
        .map(|log| opener.of_kept(log, kept_places.split(1)));
    let first = found
        .into_iter()
        .map(|info| opener.of_container(info, places.split(1)));
    let mut logs = Vec::from_iter(kept.chain(first).map(at_once));
    logs.extend(
        further
            .into_iter()
            .map(|info| opener.clone().in_turn(info).boxed()),
    );
    let (sender, receiver) = mpsc::channel(QUEUE);
    let tells_progress = r.tells_progress;
    tokio::spawn(async move {
        if let Some(runs) = runs {
            logs.extend(runs.open_earlier(query, pattern).await.into_iter().map(at_once));
        }
        send(logs, absent, sender, tells_progress).await;
    });
    Ok(Response::new(ReceiverStream::new(receiver)))
}

/// Opens the logs of one request.
struct LogOpener {
    host: HostService,
    query: LogQuery,
    pattern: Option<LogPattern>,
    follows_restarts: bool,
    tells_end: bool,
}

impl LogOpener {
    fn origin(&self, container: String, task: String) -> w::LogEntry {
        w::LogEntry {
            container,
            task,
            matched: self.pattern.is_some(),
            ..w::LogEntry::default()
        }
    }

    fn of_kept(&self, log: KeptLog, place: Option<OwnedSemaphorePermit>) -> OpenLog {
        OpenLog {
            origin: w::LogEntry {
                task_name: log.name,
                service: log.service.to_string(),
                ..self.origin(log.task.runtime_id(&log.companion), log.task.to_string())
            },
            lines: read_linked_log(log.folder, self.query, self.pattern.clone()),
            later: None,
            tells_end: false,
            _place: place,
        }
    }

    fn of_container(&self, info: ContainerInfo, place: Option<OwnedSemaphorePermit>) -> OpenLog {
        let (host, query) = (&self.host, self.query);
        // As in Docker, nobody waits for the output of a container that was never started.
        let entry = host.containers.get(&info.id);
        let is_new = entry.is_some_and(|entry| entry.record().phase == Phase::Created);
        let follow = query.follow && !is_new;
        let task = info.labels.get(TASK_LABEL).cloned().unwrap_or_default();
        let is_continued = follow && self.follows_restarts && may_restart(host, &info.id);
        let later = is_continued.then(|| {
            let since_ns = query.since_ns.max(crate::clock::now().0 * 1_000_000);
            Box::new(LaterRuns {
                host: host.clone(),
                query: LogQuery {
                    tail: None,
                    since_ns,
                    ..query
                },
                pattern: self.pattern.clone(),
                started_ms: info.started_ms,
            })
        });
        OpenLog {
            later,
            lines: (host.runtime).search_logs(&info.id, LogQuery { follow, ..query }, self.pattern.clone()),
            origin: self.origin(info.id, task),
            tells_end: self.tells_end,
            _place: place,
        }
    }

    /// Opens a log when the node has a place for it. A log with few lines leaves its place at once.
    async fn in_turn(self: Arc<Self>, info: ContainerInfo) -> Result<OpenLog, Status> {
        let freed = tokio::time::timeout(PLACE_WAIT, self.host.readers.clone().acquire_owned()).await;
        let place = match freed {
            Ok(Ok(place)) => place,
            _ => admit(&self.host.readers, 1, READERS)?,
        };
        Ok(self.of_container(info, Some(place)))
    }
}

fn at_once(log: OpenLog) -> PendingLog {
    future::ok(log).boxed()
}

async fn send(logs: Vec<PendingLog>, absent: Vec<String>, sender: Sender, tells_progress: bool) {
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
        () = merge(logs, &sender, tells_progress) => {}
        // Dropping the readers ends them, even if their logs are silent.
        () = sender.closed() => {}
    }
}

/// What the reader of one log has to tell.
enum LogEvent {
    /// A line, and a permit that is released when the line has been sent.
    Line(w::LogEntry, OwnedSemaphorePermit),
    /// All lines that existed were read. Each reader tells this once.
    PastEnded,
    Ended,
}

async fn merge(logs: Vec<PendingLog>, sender: &Sender, tells_progress: bool) {
    let (events, mut queue) = mpsc::channel(AHEAD);
    let began = Instant::now();
    let now = || u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
    let mut merge = Merge::new(PATIENCE);
    // Dropping this set ends the readers.
    let mut readers = tokio::task::JoinSet::new();
    let (mut in_past, mut owes_end_of_past) = (logs.len(), tells_progress);
    for (number, log) in (0u64..).zip(logs) {
        merge.add(number, now());
        let (events, sender) = (events.clone(), sender.clone());
        readers.spawn(async move {
            match log.await {
                Ok(log) => read(number, log, events).await,
                // The error ends the stream, which ends the other readers.
                Err(refusal) => sender.send(Err(refusal)).await.ok().and(None),
            }
        });
    }
    drop(events);
    let take = |merge: &mut Merge<_>, in_past: &mut usize, (number, event): (u64, LogEvent)| match event {
        LogEvent::Line(entry, place) => merge.push(number, entry.time_ns, (entry, place)),
        LogEvent::PastEnded => {
            *in_past -= 1;
            merge.end_past(number);
        }
        LogEvent::Ended => merge.end(number),
    };
    loop {
        while let Ok(event) = queue.try_recv() {
            take(&mut merge, &mut in_past, event);
        }
        match merge.next(now()) {
            Next::Item((entry, place)) => {
                drop(place);
                if sender.send(Ok(entry)).await.is_err() {
                    return;
                }
            }
            Next::Wait { .. } if owes_end_of_past && in_past == 0 && !merge.has_items() => {
                owes_end_of_past = false;
                let end = w::LogEntry {
                    searching: true,
                    past_ended: true,
                    ..w::LogEntry::default()
                };
                let _ = sender.send(Ok(end)).await;
            }
            Next::Wait { until_ms } => {
                let late = until_ms.map(|at| Duration::from_millis(at.saturating_sub(now())));
                let is_searching = tells_progress && in_past > 0 && late.is_some();
                tokio::select! {
                    event = queue.recv() => match event {
                        Some(event) => take(&mut merge, &mut in_past, event),
                        None => break,
                    },
                    () = tokio::time::sleep(late.unwrap_or_default()), if late.is_some() => {}
                    () = tokio::time::sleep(PROGRESS_EVERY), if is_searching => {
                        let _ = sender.try_send(Ok(w::LogEntry { searching: true, ..w::LogEntry::default() }));
                    }
                }
            }
            Next::End => break,
        }
    }
    // An error ends the stream, so it comes after all lines.
    if let Some(failure) = readers.join_all().await.into_iter().flatten().next() {
        let _ = sender.send(Err(failure)).await;
    }
}

/// Passes on the lines of a log. Returns the error for a log that may lack lines.
async fn read(number: u64, mut log: OpenLog, events: mpsc::Sender<(u64, LogEvent)>) -> Option<Status> {
    let mut failure: Option<String> = None;
    let ahead = Arc::new(Semaphore::new(AHEAD));
    let (mut is_past, mut last_ns) = (true, 0);
    while let Ok(place) = ahead.clone().acquire_owned().await {
        let line = if is_past {
            log.lines.recv_past().await
        } else {
            log.lines.recv().await
        };
        let Some(line) = line else {
            if std::mem::take(&mut is_past) {
                events.send((number, LogEvent::PastEnded)).await.ok()?;
                continue;
            }
            failure = failure.or_else(|| log.lines.failure().map(|error| error.to_string()));
            let Some(later) = &mut log.later else { break };
            let Some(lines) = later.next(&log.origin.container).await else {
                break;
            };
            log.lines = lines;
            continue;
        };
        if let Some(later) = &mut log.later {
            later.query.since_ns = later.query.since_ns.max(line.time_ns + 1);
        }
        last_ns = line.time_ns;
        let entry = w::LogEntry {
            task_name: std::mem::take(&mut log.origin.task_name),
            service: std::mem::take(&mut log.origin.service),
            time_ns: line.time_ns,
            stderr: line.stream == LogStream::Stderr,
            line: line.text,
            ..log.origin.clone()
        };
        events.send((number, LogEvent::Line(entry, place))).await.ok()?;
    }
    let failure = failure.map(|error| {
        format!("lines may be missing, because a log file cannot be read: {error}: the log of the daemon names its folder")
    });
    if log.tells_end {
        let end = w::LogEntry {
            searching: true,
            log_ended: true,
            failure: failure.clone().unwrap_or_default(),
            time_ns: last_ns,
            ..log.origin
        };
        let place = ahead.acquire_owned().await.ok()?;
        events.send((number, LogEvent::Line(end, place))).await.ok()?;
    }
    let _ = events.send((number, LogEvent::Ended)).await;
    failure.map(Status::data_loss)
}
