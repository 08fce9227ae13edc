//! The logs of services and tasks, which come from all nodes of the cluster.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::http::StatusCode;
use axum::response::Response;
use model::object::{Key, NodeState, Object};
use model::{NodeId, ServiceId, TaskId};
use proto::control::{Filter, WatchEvent, WatchRequest};
use proto::host::{LogEntry, LogsRequest};
use proto::types::Kind;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::containers::logs::{LogFormat, answer, query};
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::body::{BodyWriter, growing};
use crate::http::frames::{Source, frame};
use crate::http::request::{Params, Path, Version};
use client::log_streams::{Action, LogStreamPlan, NodeView, TaskView};

/// Maximum number of events of all nodes that wait for a slow client. A line has at most 16 KiB.
const QUEUE: usize = 64;
/// Time limit for opening a log stream. After it, the node counts as unreachable.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);

/// The tasks whose logs a client wants.
#[derive(Debug, Clone, Copy)]
struct Subject {
    service: ServiceId,
    /// The only task; absent for all tasks of the service.
    task: Option<TaskId>,
}

/// `GET /services/{id}/logs`.
pub(crate) async fn service(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    Extension(version): Extension<Version>,
    params: Params,
) -> Result<Response, ApiError> {
    let request = query(&params)?;
    let service = daemon.service(&id).await?;
    let subject = Subject {
        service: service.id,
        task: None,
    };
    let format = LogFormat::new(&params, service.spec.task.container.tty);
    open(daemon, subject, request, format, version).await
}

/// `GET /tasks/{id}/logs`.
pub(crate) async fn task(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    Extension(version): Extension<Version>,
    params: Params,
) -> Result<Response, ApiError> {
    let request = query(&params)?;
    let Object::Task(task) = daemon.get(Kind::Task, &id).await?.try_into()? else {
        let message = format!("task {id} not found");
        return Err(ApiError::new(StatusCode::NOT_FOUND, message));
    };
    let subject = Subject {
        service: task.service,
        task: Some(task.id),
    };
    let format = LogFormat::new(&params, task.spec.container.tty);
    open(daemon, subject, request, format, version).await
}

async fn open(
    daemon: Daemon,
    subject: Subject,
    request: LogsRequest,
    format: LogFormat,
    version: Version,
) -> Result<Response, ApiError> {
    let (events, mut queue) = mpsc::channel(QUEUE);
    let mut reader = ServiceLogReader {
        follow: request.follow,
        plan: LogStreamPlan::new(request),
        daemon,
        subject,
        format: format.clone(),
        nodes: BTreeMap::new(),
        events,
        readers: JoinSet::new(),
        began: Instant::now(),
        warnings: Vec::new(),
    };
    if reader.follow {
        reader.watch(&mut queue).await?;
    } else {
        reader.list().await?;
    }
    let body = growing(|out| async move { reader.run(queue, &out).await });
    Ok(answer(version, &format, body))
}

/// An event of a log stream or of the cluster. Streams have numbers.
enum LogEvent {
    Opened(u64),
    Line(u64, LogEntry),
    Ended(u64, Result<(), String>),
    /// Nodes, tasks or the service have changed.
    Changed(WatchEvent),
    /// The daemon no longer reports changes.
    Lost(ApiError),
}

/// Reads the logs of a service. [`LogStreamPlan`] decides which streams it opens.
struct ServiceLogReader {
    daemon: Daemon,
    subject: Subject,
    follow: bool,
    format: LogFormat,
    plan: LogStreamPlan,
    /// The node of each open stream.
    nodes: BTreeMap<u64, NodeId>,
    events: mpsc::Sender<LogEvent>,
    /// The tasks that read streams. They end with this reader, and so with the client.
    readers: JoinSet<()>,
    began: Instant,
    warnings: Vec<String>,
}

impl ServiceLogReader {
    fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Learns the present nodes and tasks.
    async fn list(&mut self) -> Result<(), ApiError> {
        let filter = Filter {
            key: "service".into(),
            value: self.subject.service.to_string(),
        };
        let (nodes, tasks) = tokio::try_join!(
            self.daemon.list(Kind::Node, Vec::new()),
            self.daemon.list(Kind::Task, vec![filter])
        )?;
        for object in nodes.into_iter().chain(tasks) {
            self.update(&object.try_into()?);
        }
        Ok(())
    }

    /// Learns the present nodes and tasks, and then all their changes.
    async fn watch(&mut self, queue: &mut mpsc::Receiver<LogEvent>) -> Result<(), ApiError> {
        let nodes = (vec![Kind::Node.into()], String::new());
        let tasks = (
            vec![Kind::Task.into(), Kind::Service.into()],
            self.subject.service.to_string(),
        );
        for (kinds, service) in [nodes, tasks] {
            let request = WatchRequest { kinds, service };
            let mut changes = match self.daemon.control().watch(request).await {
                Ok(changes) => changes.into_inner(),
                Err(status) => return Err(self.daemon.explain(status).await),
            };
            let events = self.events.clone();
            self.readers.spawn(async move {
                let error = loop {
                    match changes.message().await {
                        Ok(Some(event)) => drop(events.send(LogEvent::Changed(event)).await),
                        Ok(None) => {
                            break ApiError::new(
                                StatusCode::SERVICE_UNAVAILABLE,
                                "the daemon does not report changes of the cluster any more",
                            );
                        }
                        Err(status) => break status.into(),
                    }
                };
                let _ = events.send(LogEvent::Lost(error)).await;
            });
        }
        // Streams start only after both snapshots have arrived. Otherwise a node that is still unknown would count as removed.
        let mut snapshots = 0;
        while snapshots < 2 {
            match queue.recv().await {
                Some(LogEvent::Changed(event)) => {
                    snapshots += usize::from(event.snapshot);
                    self.change(event)?;
                }
                Some(LogEvent::Lost(error)) => return Err(error),
                Some(LogEvent::Opened(_) | LogEvent::Line(..) | LogEvent::Ended(..)) | None => {}
            }
        }
        Ok(())
    }

    fn update(&mut self, object: &Object) {
        match object {
            Object::Node(node) => {
                let view = NodeView {
                    hostname: node.description.hostname.clone(),
                    down: node.status.state == NodeState::Down,
                };
                self.plan.update_node(node.id, view);
            }
            Object::Task(task) if self.subject.task.is_none_or(|only| only == task.id) => {
                let view = TaskView {
                    name: task.name(),
                    node: task.node,
                    started: task.status.container.is_some(),
                    ended: task.status.state.is_terminal(),
                };
                self.plan.update_task(task.id, view);
            }
            _ => {}
        }
    }

    fn change(&mut self, event: WatchEvent) -> Result<(), ApiError> {
        for object in event.changed {
            self.update(&object.try_into()?);
        }
        for key in event.removed {
            match key.try_into()? {
                Key::Node(id) => self.plan.remove_node(id),
                Key::Task(id) => self.plan.remove_task(id),
                Key::Service(_) => self.plan.close(),
                _ => {}
            }
        }
        if self.subject.task.is_some() {
            // The log of a single task never includes other tasks.
            self.plan.close();
        }
        Ok(())
    }

    /// Writes all lines into the body of the response.
    async fn run(&mut self, mut queue: mpsc::Receiver<LogEvent>, out: &BodyWriter) -> Result<(), ApiError> {
        // Only changes of the cluster, ends of streams and the time of a retry lead to new actions.
        let mut has_changed = true;
        loop {
            if std::mem::take(&mut has_changed) {
                for action in self.plan.next_actions(self.now()) {
                    self.act(action);
                }
                if self.plan.is_complete() {
                    break;
                }
            }
            let now = self.now();
            let retry = self
                .plan
                .next_retry_ms(now)
                .map(|at| Duration::from_millis(at - now));
            let event = tokio::select! {
                event = queue.recv() => event,
                () = tokio::time::sleep(retry.unwrap_or_default()), if retry.is_some() => {
                    has_changed = true;
                    continue;
                }
            };
            has_changed = matches!(event, Some(LogEvent::Ended(..) | LogEvent::Changed(_)));
            match event {
                Some(LogEvent::Opened(stream)) => self.plan.stream_opened(stream),
                Some(LogEvent::Line(stream, entry)) => {
                    if self.plan.accept_line(stream, &entry) {
                        let details = self.details(stream, &entry);
                        out.write(self.format.encode(&entry, Some(&details))).await;
                    }
                }
                Some(LogEvent::Ended(stream, result)) => {
                    self.nodes.remove(&stream);
                    while self.readers.try_join_next().is_some() {}
                    let action = self.plan.stream_ended(stream, result, self.now());
                    action.into_iter().for_each(|action| self.act(action));
                }
                Some(LogEvent::Changed(event)) => self.change(event)?,
                Some(LogEvent::Lost(error)) => return Err(error),
                None => break,
            }
        }
        // A client stops reading at the first message about an error, so these come last.
        if !self.format.raw {
            for warning in &self.warnings {
                let text = format!("Error grabbing logs: {warning}\n");
                out.write(frame(Source::Daemon, text.as_bytes())).await;
            }
        }
        Ok(())
    }

    /// The text by which `docker service logs` finds the names of task and node.
    fn details(&self, stream: u64, entry: &LogEntry) -> String {
        let node = self.nodes.get(&stream).map(NodeId::to_string).unwrap_or_default();
        format!(
            "com.docker.swarm.node.id={node},com.docker.swarm.service.id={},com.docker.swarm.task.id={}",
            self.subject.service, entry.task
        )
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Warn(text) => {
                // With `follow`, the log continues when the node is back.
                if !self.follow {
                    self.warnings.push(text);
                }
            }
            Action::Open {
                stream,
                node,
                request,
            } => {
                self.nodes.insert(stream, node);
                let (daemon, events) = (self.daemon.clone(), self.events.clone());
                self.readers.spawn(async move {
                    let result = read(&daemon, node, request, stream, &events).await;
                    let _ = events.send(LogEvent::Ended(stream, result)).await;
                });
            }
        }
    }
}

/// Reads a log stream of a node to its end.
async fn read(
    daemon: &Daemon,
    node: NodeId,
    request: LogsRequest,
    stream: u64,
    events: &mpsc::Sender<LogEvent>,
) -> Result<(), String> {
    let open = async {
        let mut host = daemon.host_of(node);
        Ok::<_, ApiError>(host.logs(request).await?.into_inner())
    };
    let mut entries = tokio::time::timeout(OPEN_TIMEOUT, open)
        .await
        .map_err(|_| format!("no answer within {} s", OPEN_TIMEOUT.as_secs()))?
        .map_err(|error| error.message)?;
    let _ = events.send(LogEvent::Opened(stream)).await;
    loop {
        match entries.message().await {
            Ok(Some(entry)) if !entry.absent.is_empty() => {}
            Ok(Some(entry)) => {
                let _ = events.send(LogEvent::Line(stream, entry)).await;
            }
            Ok(None) => return Ok(()),
            Err(status) => return Err(status.message().to_owned()),
        }
    }
}
