//! Follows the logs of services on all nodes. `plan` decides which streams are open, and this module reads them.

mod plan;
mod replaced;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::merge::{Merge, MergeTimeouts, Next};
use model::object::{Key, Node, Object, SlotKey, Task};
use model::task_state::TaskState;
use model::{Level, NodeId, ServiceId, TaskId};
use proto::control::{WatchEvent, WatchRequest};
use proto::host::{LogEntry, LogsRequest};
use proto::shared_specs::SharedSpecs;
use proto::types::Kind;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tonic::Status;

use crate::calls::{CallError, Client, Host};
use plan::{Action, LogStreamPlan, NodeView, TaskView};
use replaced::ReplacedLogs;

/// Maximum number of lines of one node that wait for a slow reader, or for earlier lines of other nodes. A line has at most 16 KiB.
const WAITING_LINES_MAX: usize = 32;
/// Capacity of the queue for events of all nodes.
const QUEUE: usize = 64;
/// Number of log streams that share a connection. A connection at the port for users carries at most 256.
const STREAMS_PER_CONNECTION: u64 = 128;
/// Time limit for opening a log stream. After it, the node counts as unreachable.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);

/// How long lines wait for a silent node. The long limits keep earlier lines in order, and the short one lets new lines appear soon.
pub const SORTED: MergeTimeouts = MergeTimeouts {
    first_ms: 2000,
    past_ms: 1000,
    later_ms: 100,
};
/// Lines never wait for other nodes, as in Docker.
pub const AT_ONCE: MergeTimeouts = MergeTimeouts {
    first_ms: 0,
    past_ms: 0,
    later_ms: 0,
};

/// The tasks whose logs a client wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// The service of the tasks.
    pub service: ServiceId,
    /// The only task; absent for all tasks of the service.
    pub task: Option<TaskId>,
}

/// What a follower has to tell. A task and its node come before the first line of the task.
#[derive(Debug)]
pub enum LogItem {
    /// A line, or a piece of a long line, and the node that sent it.
    Line(NodeId, LogEntry),
    /// A node cannot be reached, so lines are missing.
    Warning(String),
    /// A node is new or has changed.
    Node(Arc<Node>),
    /// A task is new or has changed. A task that the managers have forgotten has only its IDs, its name and its node.
    Task(Arc<Task>),
    /// A task was removed. Its last lines may still come.
    TaskRemoved(TaskId),
    /// The next item needs time, so the reader should show what it has.
    Idle,
}

/// The value of [`LogsRequest::kept_of`] that adds the tasks which the managers have forgotten. All nodes are asked then.
pub fn kept_of(subjects: &[Subject]) -> Vec<String> {
    let whole = subjects.iter().filter(|subject| subject.task.is_none());
    whole.map(|subject| subject.service.to_string()).collect()
}

/// An event of a log stream or of the cluster. Streams have numbers.
enum Event {
    Opened(u64),
    /// The node is still reading old lines.
    Searching(u64),
    /// The node has sent all old lines.
    PastEnded(u64),
    /// A line, and the permit that limits the waiting lines of its node.
    Line(u64, LogEntry, OwnedSemaphorePermit),
    /// The log of one task has ended, with a failure or an empty text. The stream goes on.
    LogEnded(u64, TaskId, String),
    Ended(u64, Result<(), Status>),
    /// Nodes, tasks or the service have changed.
    Changed(WatchEvent),
    /// The caller wants no further tasks.
    Closed,
    /// The daemon no longer reports changes.
    Lost(Status),
}

/// Reads the logs of services or tasks, with one stream from each node, and sorts the lines by time.
pub struct Follower<E> {
    client: Client<E>,
    subjects: BTreeSet<Subject>,
    /// The followed services that exist, and so may get further tasks.
    growing: BTreeSet<ServiceId>,
    /// Whether the logs end with the present tasks, although their services exist.
    is_closed: bool,
    /// A node of 0.8 sends the kept logs of the last service of a request, and does not name it.
    last_service: Option<ServiceId>,
    plan: LogStreamPlan,
    merge: Merge<(LogItem, OwnedSemaphorePermit)>,
    /// The node of each open stream.
    nodes: BTreeMap<u64, NodeId>,
    /// Items that come before the next line. Each call of `next` empties this before it takes further events.
    news: VecDeque<LogItem>,
    events: mpsc::Sender<Event>,
    queue: mpsc::Receiver<Event>,
    /// The tasks that read streams. They end with this follower.
    readers: JoinSet<()>,
    began: Instant,
    /// The clock of the merge. It stands still while the caller is busy, so that a slow caller makes no node look silent.
    waited: Duration,
    /// When the plan has to be asked for actions again.
    due_ms: Option<u64>,
    /// Present if the last item was [`LogItem::Idle`]: whether a node was awaited then.
    idle: Option<bool>,
}

impl<E: CallError> Follower<E> {
    /// Learns the nodes and the tasks. `request` has the options for all logs, and `patience` is [`SORTED`] or [`AT_ONCE`].
    /// The companion of `request` may be the name of any container of the tasks, and must mean the same in all `subjects`.
    pub async fn open(
        client: &Client<E>,
        subjects: &[Subject],
        mut request: LogsRequest,
        patience: MergeTimeouts,
    ) -> Result<Self, E> {
        if let Some(subject) = subjects.first().filter(|_| !request.companion.is_empty()) {
            let (kind, id) = subject.task.map_or_else(
                || (Kind::Service, subject.service.to_string()),
                |task| (Kind::Task, task.to_string()),
            );
            let name = request.companion.as_str();
            let chosen = match client.get(kind, &id).await? {
                Object::Task(task) => task.spec.chosen_companion(name),
                Object::Service(service) => {
                    // A rollback may have removed the container whose log tells why.
                    let tasks = client.tasks(&[format!("service={id}")]).await?;
                    let earlier = tasks
                        .iter()
                        .find_map(|task| task.spec.chosen_companion(name).ok());
                    service
                        .spec
                        .task
                        .chosen_companion(name)
                        .or_else(|refusal| earlier.ok_or(refusal))
                }
                _ => return Err(Status::internal("the daemon answered another kind of object").into()),
            };
            request.companion = String::from(chosen.map_err(Status::invalid_argument)?);
        }
        let (events, queue) = mpsc::channel(QUEUE);
        let (follow, until_ns) = (request.follow, request.until_ns);
        let mut follower = Self {
            client: client.clone(),
            subjects: subjects.iter().copied().collect(),
            growing: BTreeSet::new(),
            is_closed: false,
            last_service: request.kept_of.last().and_then(|id| id.parse().ok()),
            plan: LogStreamPlan::new(request),
            merge: Merge::new(patience),
            nodes: BTreeMap::new(),
            news: VecDeque::new(),
            events,
            queue,
            readers: JoinSet::new(),
            began: Instant::now(),
            due_ms: Some(0),
            waited: Duration::ZERO,
            idle: None,
        };
        if until_ns > 0 {
            (follower.plan).end_at(until_ns.saturating_sub(crate::time::now_ns()) / 1_000_000);
        }
        let services = Vec::from_iter(subjects.iter().map(|subject| subject.service.to_string()));
        if follow {
            follower.watch(vec![Kind::Node.into()], Vec::new()).await?;
            let kinds = vec![Kind::Task.into(), Kind::Service.into()];
            follower.watch(kinds, services).await?;
            // Streams start only after both snapshots have arrived. Otherwise a node that is still unknown would count as removed.
            let mut snapshots = 0;
            while snapshots < 2
                && let Some(event) = follower.queue.recv().await
            {
                snapshots += usize::from(matches!(&event, Event::Changed(change) if change.snapshot));
                follower.take(event)?;
            }
        } else {
            let filter = Vec::from_iter(services.iter().map(|id| format!("service={id}")));
            let (nodes, tasks) =
                tokio::try_join!(client.list(Kind::Node, &[]), client.list(Kind::Task, &filter))?;
            nodes.into_iter().chain(tasks).for_each(|o| follower.update(o));
        }
        Ok(follower)
    }

    /// Leaves out the logs of containers that a scaling has removed or a deploy has replaced. Call it before [`Self::next`].
    pub fn hide_removed_containers(&mut self) {
        let tasks = self.news.iter().filter_map(|item| match item {
            LogItem::Task(task) => Some(&**task),
            _ => None,
        });
        self.plan.hide_removed_containers(ReplacedLogs::among(tasks));
    }

    /// Lets the logs end with those of the known tasks, once `signal` is true. No line of these tasks is left out.
    pub fn close_at(&mut self, mut signal: watch::Receiver<bool>) {
        let events = self.events.clone();
        self.readers.spawn(async move {
            if signal.wait_for(|is_due| *is_due).await.is_ok() {
                let _ = events.send(Event::Closed).await;
            }
        });
    }

    /// Returns the next item; absent at the end of all logs.
    pub async fn next(&mut self) -> Result<Option<LogItem>, E> {
        loop {
            if let Some(item) = self.news.pop_front() {
                self.idle = None;
                return Ok(Some(item));
            }
            let now = self.now();
            if self.due_ms.is_some_and(|due| due <= now) {
                for action in self.plan.next_actions(now) {
                    self.act(action);
                }
                self.due_ms = self.plan.next_retry_ms(now);
                continue;
            }
            if let Ok(event) = self.queue.try_recv() {
                self.take(event)?;
                continue;
            }
            let until = match self.merge.next(self.waited_ms()) {
                Next::Item((line, _permit)) => {
                    self.idle = None;
                    return Ok(Some(line));
                }
                Next::End if self.plan.is_complete() => return Ok(None),
                Next::End => None,
                Next::Wait { until_ms } => until_ms,
            };
            if self.idle.replace(until.is_some()) != Some(until.is_some()) {
                return Ok(Some(LogItem::Idle));
            }
            let pauses = [
                until.map(|at| at.saturating_sub(self.waited_ms())),
                self.due_ms.map(|at| at.saturating_sub(now)),
            ];
            let pause = pauses.into_iter().flatten().min().map(Duration::from_millis);
            let began = Instant::now();
            tokio::select! {
                Some(event) = self.queue.recv() => self.take(event)?,
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            }
            self.waited += began.elapsed();
        }
    }

    /// Whether the last item was [`LogItem::Idle`], and no node owes an earlier line. The lines of other followers need not wait then.
    pub fn is_quiet(&self) -> bool {
        self.idle == Some(false)
    }

    fn waited_ms(&self) -> u64 {
        u64::try_from(self.waited.as_millis()).unwrap_or(u64::MAX)
    }

    fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    async fn watch(&mut self, kinds: Vec<i32>, services: Vec<String>) -> Result<(), E> {
        let opened = self
            .client
            .control()
            .watch(WatchRequest {
                kinds,
                services,
                shares_specs: true,
                ..WatchRequest::default()
            })
            .await;
        let mut changes = self.client.reply(opened).await?;
        let events = self.events.clone();
        self.readers.spawn(async move {
            let end = loop {
                match changes.message().await {
                    Ok(Some(event)) => drop(events.send(Event::Changed(event)).await),
                    Ok(None) => break Status::unavailable("its connection ended"),
                    Err(status) => break status,
                }
            };
            let reason = end.message();
            let text =
                format!("this node's daemon does not say any more what changes in the cluster: {reason}");
            let _ = events.send(Event::Lost(Status::new(end.code(), text))).await;
        });
        Ok(())
    }

    fn take(&mut self, event: Event) -> Result<(), E> {
        match event {
            Event::Opened(stream) => self.plan.stream_opened(stream),
            Event::Closed => {
                (self.is_closed, self.due_ms) = (true, Some(0));
                self.plan.set_closed(true);
            }
            Event::Searching(stream) => self.merge.expect_item(stream, self.waited_ms()),
            Event::PastEnded(stream) => self.merge.end_past(stream),
            Event::Line(stream, entry, permit) => {
                if let Some(node) = self.nodes.get(&stream)
                    && self.plan.accept_line(stream, &entry)
                {
                    if let Some(service) = entry.service.parse().ok().or(self.last_service)
                        && let Some(task) = kept_task(service, *node, &entry)
                        && !self.plan.knows(task.id)
                    {
                        self.news.push_back(LogItem::Task(Arc::new(task)));
                    }
                    let time = entry.time_ns;
                    self.merge
                        .push(stream, time, (LogItem::Line(*node, entry), permit));
                }
            }
            Event::LogEnded(stream, task, failure) => {
                if let Some(action) = self.plan.log_ended(stream, task, &failure, self.now()) {
                    self.act(action);
                }
                self.due_ms = Some(0);
            }
            // Another attempt would be refused too.
            Event::Ended(_, Err(status))
                if matches!(
                    status.code(),
                    tonic::Code::PermissionDenied
                        | tonic::Code::Unauthenticated
                        | tonic::Code::InvalidArgument
                ) =>
            {
                return Err(status.into());
            }
            // The node has the lines, and only a followed log would ask for them again.
            Event::Ended(stream, Err(status))
                if status.code() == tonic::Code::ResourceExhausted && !self.plan.follows() =>
            {
                let host = self.nodes.get(&stream).map(|node| self.plan.hostname(*node));
                return Err(Status::resource_exhausted(format!(
                    "cannot read the logs on node {}: {}, or read one service with `rswarm service logs`",
                    host.unwrap_or_default(),
                    status.message()
                ))
                .into());
            }
            Event::Ended(stream, result) => {
                self.merge.end(stream);
                self.nodes.remove(&stream);
                while self.readers.try_join_next().is_some() {}
                if let Some(action) = self.plan.stream_ended(stream, result, self.now()) {
                    self.act(action);
                }
                self.due_ms = Some(0);
            }
            Event::Changed(change) => {
                self.change(change)?;
                self.due_ms = Some(0);
            }
            Event::Lost(status) => return Err(status.into()),
        }
        Ok(())
    }

    fn change(&mut self, event: WatchEvent) -> Result<(), E> {
        for object in SharedSpecs::read_all(event.changed)? {
            self.update(object);
        }
        for key in event.removed {
            match key.try_into()? {
                Key::Node(id) => self.plan.remove_node(id),
                Key::Task(id) => {
                    self.plan.remove_task(id);
                    self.news.push_back(LogItem::TaskRemoved(id));
                }
                Key::Service(id) => drop(self.growing.remove(&id)),
                _ => {}
            }
        }
        self.plan.set_closed(self.is_closed || self.growing.is_empty());
        Ok(())
    }

    /// Whether the subjects have all tasks of a service, or with `task`, this one alone.
    fn wants(&self, service: ServiceId, task: Option<TaskId>) -> bool {
        self.subjects.contains(&Subject { service, task })
    }

    fn update(&mut self, object: Object) {
        match object {
            Object::Node(node) => {
                let view = NodeView {
                    hostname: node.description.hostname.clone(),
                    keeps_one_service: node.description.level <= Level::new(8),
                    away: node.status.is_away().then_some(node.status.state),
                };
                self.plan.update_node(node.id, view);
                self.news.push_back(LogItem::Node(node));
            }
            Object::Service(service) if self.wants(service.id, None) => drop(self.growing.insert(service.id)),
            Object::Task(task)
                if self.wants(task.service, None) || self.wants(task.service, Some(task.id)) =>
            {
                let view = TaskView {
                    name: task.name(),
                    node: task.node,
                    started: has_log(&task, self.plan.companion()),
                    ended: task.status.state.is_terminal(),
                };
                self.plan.update_task(task.id, view);
                self.news.push_back(LogItem::Task(task));
            }
            _ => {}
        }
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Warn(text) => self.news.push_back(LogItem::Warning(text)),
            Action::Open {
                stream,
                node,
                request,
            } => {
                if stream > 0 && stream.is_multiple_of(STREAMS_PER_CONNECTION) {
                    self.client = self.client.on_one_connection();
                }
                self.merge.add(stream, self.waited_ms());
                self.nodes.insert(stream, node);
                let (host, events) = (self.client.host_of(Some(node)), self.events.clone());
                self.readers.spawn(async move {
                    let result = read(host, request, stream, &events).await;
                    let _ = events.send(Event::Ended(stream, result)).await;
                });
            }
        }
    }
}

/// Whether a container of a task has a log. A companion may run before the first container, and a task of an older spec may lack it.
fn has_log(task: &Task, companion: &str) -> bool {
    if companion.is_empty() {
        return task.status.container.is_some();
    }
    task.status.state >= TaskState::Starting
        && task.spec.companions.iter().any(|other| other.name == companion)
}

/// The task that the first line of a kept log names.
fn kept_task(service: ServiceId, node: NodeId, entry: &LogEntry) -> Option<Task> {
    let (service_name, slot) = entry.task_name.rsplit_once('.')?;
    Some(Task {
        id: entry.task.parse().ok()?,
        service,
        service_name: service_name.into(),
        slot: slot.parse().map_or(SlotKey::Node(node), SlotKey::Replica),
        node: Some(node),
        ..Task::default()
    })
}

/// Reads a log stream of a node to its end. The message of the error is the reason in the warning about this node.
async fn read(
    mut host: Host,
    request: LogsRequest,
    stream: u64,
    events: &mpsc::Sender<Event>,
) -> Result<(), Status> {
    let opened = tokio::time::timeout(OPEN_TIMEOUT, host.logs(request)).await;
    let silent = |_| Status::unavailable(format!("no answer within {} s", OPEN_TIMEOUT.as_secs()));
    let mut entries = opened.map_err(silent)??.into_inner();
    let _ = events.send(Event::Opened(stream)).await;
    let permits = Arc::new(Semaphore::new(WAITING_LINES_MAX));
    while let Ok(permit) = permits.clone().acquire_owned().await
        && let Some(entry) = entries.message().await?
    {
        let event = if entry.past_ended {
            Event::PastEnded(stream)
        } else if entry.log_ended
            && let Ok(task) = entry.task.parse()
        {
            Event::LogEnded(stream, task, entry.failure)
        } else if entry.searching {
            Event::Searching(stream)
        } else if let Some((task, _)) = TaskId::of_runtime_id(&entry.absent) {
            // The node may still create this container.
            Event::LogEnded(stream, task, String::new())
        } else if !entry.absent.is_empty() {
            continue;
        } else {
            Event::Line(stream, entry, permit)
        };
        let _ = events.send(event).await;
    }
    Ok(())
}
