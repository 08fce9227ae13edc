//! `logs` and `service logs`: the logs of containers and tasks on any node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use client::log_streams::{Action, LogStreamPlan, NodeView, TaskView};
use model::object::{Key, NodeState, Object};
use model::{NodeId, ServiceId, TaskId};
use proto::control::{WatchEvent, WatchRequest};
use proto::host::{LogEntry, LogsRequest};
use proto::types::Kind;
use runtime::merge::{Merge, MergeTimeouts, Next};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::client::{Client, Fail};
use crate::locate::{self, locate};
use crate::output::{Line, Output};
use crate::prefix::LinePrefixes;
use crate::whole_lines::WholeLines;
use crate::{moment, render};

/// Maximum number of lines of one node that wait for earlier lines of other nodes. A line has at most 16 KiB.
const WAITING_LINES_MAX: usize = 32;
/// Capacity of the queue for events of all nodes.
const QUEUE: usize = 64;
/// Time limit for opening a log stream. After it, the node counts as unreachable.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);
/// How long lines wait for a silent node without --follow. The long limits keep the lines in order.
const FETCH: MergeTimeouts = MergeTimeouts {
    first_ms: 2000,
    later_ms: 1000,
};
/// How long lines wait for a silent node with --follow, where new lines should appear soon.
const FOLLOW: MergeTimeouts = MergeTimeouts {
    first_ms: 2000,
    later_ms: 100,
};

/// Fetch the logs of a container
#[derive(clap::Args)]
#[command(after_help = "On a manager, the container can be on any node.")]
pub(crate) struct LogsArgs {
    #[command(flatten)]
    which: Which,
    /// Show logs before a time, written as for --since
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<u64>,
    /// Search for the container only on this node, by hostname or ID
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Container or task, such as web.1, by name or ID
    container: String,
}

/// Fetch the logs of a service or task from all nodes
#[derive(clap::Args)]
#[command(
    after_help = "Lines are sorted by time. If a node is down, the command prints a warning and shows the logs of the other nodes. With --follow, it shows the missing logs when the node is back, and ends when the service is removed."
)]
pub(crate) struct ServiceLogsArgs {
    #[command(flatten)]
    which: Which,
    /// Show lines as the containers wrote them, without the name of the task
    #[arg(long)]
    raw: bool,
    /// Do not truncate task IDs
    #[arg(long)]
    no_trunc: bool,
    /// Do not show task IDs
    #[arg(long)]
    no_task_ids: bool,
    /// Show IDs instead of names of services and nodes
    #[arg(long)]
    no_resolve: bool,
    /// Service or one task, such as web.1, by name or ID
    #[arg(value_name = "SERVICE|TASK")]
    service: String,
}

/// Number of lines from the end of each log; absent for all lines.
type Lines = Option<u64>;

fn lines(text: &str) -> Result<Lines, String> {
    match (text, text.parse::<i64>()) {
        ("all", _) => Ok(None),
        // Docker treats every negative number as "all".
        (_, Ok(number)) => Ok(u64::try_from(number).ok()),
        (_, Err(_)) => Err("write a number or \"all\"".into()),
    }
}

/// Parses a time and returns it in nanoseconds since 1970.
fn time(text: &str) -> Result<u64, String> {
    moment::parse(text, moment::now_ns()).map_err(|e| e.message)
}

#[derive(clap::Args)]
struct Which {
    /// Follow log output
    #[arg(long, short)]
    follow: bool,
    /// Number of lines to show from the end of each container's logs, or all
    #[arg(long, short = 'n', default_value = "all", value_name = "NUMBER", value_parser = lines)]
    tail: Lines,
    /// Show the time of each line
    #[arg(long, short)]
    timestamps: bool,
    /// Show logs since a time: 2024-05-01T12:00:00Z, 10m (ten minutes ago), or seconds since 1970
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<u64>,
    /// Show the IDs of the node, service and task before each line
    #[arg(long)]
    details: bool,
}

impl Which {
    fn request(&self) -> LogsRequest {
        LogsRequest {
            containers: Vec::new(),
            tail: self.tail,
            since_ns: self.since.unwrap_or(0),
            follow: self.follow,
            ..LogsRequest::default()
        }
    }
}

/// Runs `logs`, which shows the log of one container.
pub(crate) async fn logs(client: &Client, args: LogsArgs) -> Result<u8, Fail> {
    let mut request = args.which.request();
    request.until_ns = args.until.unwrap_or(0);
    let mut located = locate(client, &args.container, args.node.as_deref()).await?;
    request.containers = vec![located.container.clone()];
    let details = if args.which.details {
        let found = proto::host::ContainerRequest {
            container: located.container.clone(),
        };
        let labels = located.host.find_container(found).await?.into_inner().labels;
        let ids = ["node.id", "service.id", "task.id"].map(|key| {
            let key = format!("com.docker.swarm.{key}");
            let value = labels.get(&key).cloned().unwrap_or_default();
            format!("{key}={value}")
        });
        format!("{} ", ids.join(","))
    } else {
        String::new()
    };
    let mut entries = located.host.logs(request).await?.into_inner();
    let mut out = Output::new(args.which.timestamps);
    let mut lines = WholeLines::default();
    let show = |entry: &LogEntry, out: &mut Output| {
        out.put(&Line {
            time_ns: entry.time_ns,
            stderr: entry.stderr,
            prefix: &details,
            text: &entry.line,
            end_line: false,
        })
    };
    loop {
        let entry = match entries.message().await {
            Ok(Some(entry)) => entry,
            Ok(None) => break,
            Err(status) => {
                out.flush();
                return Err(Fail::new(format!(
                    "the connection to {} was lost: {}",
                    located.node_label,
                    status.message()
                )));
            }
        };
        // An older host sends later lines too.
        if args.until.is_some_and(|until| entry.time_ns > until) {
            break;
        }
        if lines.take(entry).is_some_and(|line| !show(&line, &mut out)) {
            return Ok(0);
        }
        out.flush();
    }
    let _ = lines.rest().all(|line| show(&line, &mut out));
    out.flush();
    Ok(0)
}

/// Shows the complete log of a container, and follows it until the container ends.
pub(crate) async fn follow(client: &Client, container: &str) -> Result<u8, Fail> {
    let args = LogsArgs {
        which: Which {
            follow: true,
            tail: None,
            timestamps: false,
            since: None,
            details: false,
        },
        until: None,
        node: None,
        container: container.to_owned(),
    };
    logs(client, args).await
}

/// The service or task whose logs are shown.
struct Subject {
    service: ServiceId,
    /// The only task to show; absent for all tasks of the service.
    task: Option<TaskId>,
}

impl Subject {
    async fn find(client: &Client, reference: &str) -> Result<Self, Fail> {
        match client.get(Kind::Service, reference).await {
            Ok(Object::Service(service)) => {
                return Ok(Self {
                    service: service.id,
                    task: None,
                });
            }
            Ok(_) => return Err(Fail::new("the daemon answered another kind of object")),
            Err(error) if error.code == Some(tonic::Code::NotFound) => {}
            Err(error) => return Err(error),
        }
        let found = locate::candidates(client, reference).await?;
        let found = found.ok_or_else(|| {
            Fail::new(format!(
                "no such task or service: {reference}: `rswarm service ls` lists what there is"
            ))
        })?;
        let task = locate::choose_task(&found, reference)?;
        Ok(Self {
            service: task.service,
            task: Some(task.id),
        })
    }
}

/// An event of a log stream or of the cluster. Streams have numbers.
enum Event {
    Opened(u64),
    /// A line, and the permit that limits the waiting lines of its node.
    Line(u64, LogEntry, OwnedSemaphorePermit),
    Ended(u64, Result<(), String>),
    /// Nodes, tasks or the service have changed.
    Changed(WatchEvent),
    /// The daemon no longer reports changes, for this reason.
    Lost(String),
}

struct Follower<'c> {
    client: &'c Client,
    subject: Subject,
    prefixes: LinePrefixes,
    plan: LogStreamPlan,
    events: mpsc::Sender<Event>,
    began: Instant,
    merge: Merge<(LogEntry, OwnedSemaphorePermit)>,
    /// Whether a warning was printed.
    warned: bool,
}

/// Runs `service logs`, which merges the logs of all tasks by time.
pub(crate) async fn service_logs(client: &Client, args: ServiceLogsArgs) -> Result<u8, Fail> {
    let request = args.which.request();
    let subject = Subject::find(client, &args.service).await?;
    let follow = request.follow;
    let (events, mut queue) = mpsc::channel(QUEUE);
    let mut follower = Follower {
        client,
        prefixes: LinePrefixes {
            raw: args.raw,
            details: args.which.details,
            no_trunc: args.no_trunc,
            no_task_ids: args.no_task_ids,
            no_resolve: args.no_resolve,
            ..LinePrefixes::default()
        },
        plan: LogStreamPlan::new(request),
        events,
        began: Instant::now(),
        merge: Merge::new(if follow { FOLLOW } else { FETCH }),
        warned: false,
        subject,
    };
    if follow {
        follower.watch(vec![Kind::Node.into()], String::new()).await?;
        let kinds = vec![Kind::Task.into(), Kind::Service.into()];
        follower
            .watch(kinds, follower.subject.service.to_string())
            .await?;
        // Streams start only after both snapshots have arrived. Otherwise a node that is still unknown would count as
        // removed.
        let mut snapshots = 0;
        while snapshots < 2 {
            match queue.recv().await {
                Some(Event::Changed(event)) => {
                    snapshots += usize::from(event.snapshot);
                    follower.change(event)?;
                }
                Some(Event::Lost(reason)) => return Err(lost(&reason)),
                Some(Event::Opened(_) | Event::Line(..) | Event::Ended(..)) | None => {}
            }
        }
    } else {
        for object in client.list(Kind::Node, &[]).await? {
            follower.object(&object);
        }
        let filter = format!("service={}", follower.subject.service);
        for task in client.tasks(&[filter]).await? {
            follower.object(&Object::Task(task));
        }
    }
    let mut out = Output::new(args.which.timestamps);
    follower.run(&mut queue, &mut out).await?;
    out.flush();
    // A warning is an error only for a single task, because its log is then missing completely.
    Ok(u8::from(follower.warned && follower.subject.task.is_some()))
}

fn lost(reason: &str) -> Fail {
    Fail::new(format!(
        "this node's daemon does not say any more what changes in the cluster: {reason}"
    ))
}

impl Follower<'_> {
    fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    async fn watch(&self, kinds: Vec<i32>, service: String) -> Result<(), Fail> {
        let request = WatchRequest { kinds, service };
        let mut changes = self.client.control().await?.watch(request).await?.into_inner();
        let events = self.events.clone();
        tokio::spawn(async move {
            loop {
                let (event, last) = match changes.message().await {
                    Ok(Some(event)) => (Event::Changed(event), false),
                    Ok(None) => (Event::Lost("its connection ended".into()), true),
                    Err(status) => (Event::Lost(status.message().into()), true),
                };
                if events.send(event).await.is_err() || last {
                    return;
                }
            }
        });
        Ok(())
    }

    fn object(&mut self, object: &Object) {
        match object {
            Object::Node(node) => {
                let view = NodeView {
                    hostname: node.description.hostname.clone(),
                    down: node.status.state == NodeState::Down,
                };
                self.prefixes.nodes.insert(node.id, view.hostname.clone());
                self.prefixes.cache.clear();
                self.plan.update_node(node.id, view);
            }
            Object::Task(task) if self.subject.task.is_none_or(|only| only == task.id) => {
                let view = TaskView {
                    name: task.name(),
                    node: task.node,
                    started: task.status.container.is_some(),
                    ended: task.status.state.is_terminal(),
                };
                self.prefixes.tasks.insert(task.id, task.clone());
                self.prefixes.cache.clear();
                self.plan.update_task(task.id, view);
            }
            _ => {}
        }
    }

    fn change(&mut self, event: WatchEvent) -> Result<(), Fail> {
        for object in event.changed {
            let object = Object::try_from(object)?;
            self.object(&object);
        }
        for key in event.removed {
            match Key::try_from(key)? {
                Key::Node(id) => self.plan.remove_node(id),
                Key::Task(id) => {
                    self.plan.remove_task(id);
                    self.prefixes.forget(id);
                    if self.subject.task == Some(id) {
                        self.plan.close();
                    }
                }
                Key::Service(_) => self.plan.close(),
                _ => {}
            }
        }
        if self.subject.task.is_some() {
            // The logs of a single task never include other tasks.
            self.plan.close();
        }
        Ok(())
    }

    /// Runs all actions that the plan has for now.
    fn run_actions(&mut self) {
        for action in self.plan.next_actions(self.now()) {
            self.run_action(action);
        }
    }

    fn run_action(&mut self, action: Action) {
        match action {
            Action::Warn(text) => {
                self.warned = true;
                render::warn(&text);
            }
            Action::Open {
                stream,
                node,
                request,
            } => {
                self.merge.add(stream, self.now());
                let socket = Client::new(self.client.socket.clone());
                tokio::spawn(read(socket, node, request, stream, self.events.clone()));
            }
        }
    }

    fn event(&mut self, event: Event) -> Result<(), Fail> {
        match event {
            Event::Opened(stream) => self.plan.stream_opened(stream),
            Event::Line(stream, entry, permit) => {
                if self.plan.accept_line(stream, &entry) {
                    self.merge.push(stream, entry.time_ns, (entry, permit));
                }
            }
            Event::Ended(stream, result) => {
                self.merge.end(stream);
                if let Some(action) = self.plan.stream_ended(stream, result, self.now()) {
                    self.run_action(action);
                }
                self.run_actions();
            }
            Event::Changed(change) => {
                self.change(change)?;
                self.run_actions();
            }
            Event::Lost(reason) => return Err(lost(&reason)),
        }
        Ok(())
    }

    async fn run(&mut self, queue: &mut mpsc::Receiver<Event>, out: &mut Output) -> Result<(), Fail> {
        self.run_actions();
        let mut lines = WholeLines::default();
        loop {
            while let Ok(event) = queue.try_recv() {
                self.event(event)?;
            }
            let now = self.now();
            let until = match self.merge.next(now) {
                Next::Item((entry, permit)) => {
                    drop(permit);
                    let line = lines.take(entry);
                    if line.is_some_and(|line| !self.prefixes.print(&line, out)) {
                        return Ok(());
                    }
                    continue;
                }
                Next::End if self.plan.is_complete() => {
                    let _ = lines.rest().all(|line| self.prefixes.print(&line, out));
                    return Ok(());
                }
                Next::End => None,
                Next::Wait { until_ms } => until_ms,
            };
            out.flush();
            let wake = until.into_iter().chain(self.plan.next_retry_ms(now)).min();
            let pause = wake.map(|at| Duration::from_millis(at.saturating_sub(now).max(1)));
            tokio::select! {
                event = queue.recv() => match event {
                    Some(event) => self.event(event)?,
                    None => return Ok(()),
                },
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => self.run_actions(),
            }
        }
    }
}

/// Reads a log stream of a node and sends its events, including its end.
async fn read(client: Client, node: NodeId, request: LogsRequest, stream: u64, events: mpsc::Sender<Event>) {
    let result = read_to_end(&client, node, request, stream, &events).await;
    let _ = events.send(Event::Ended(stream, result)).await;
}

async fn read_to_end(
    client: &Client,
    node: NodeId,
    request: LogsRequest,
    stream: u64,
    events: &mpsc::Sender<Event>,
) -> Result<(), String> {
    let open = async {
        let mut host = client.host_of(Some(node)).await?;
        Ok::<_, Fail>(host.logs(request).await?.into_inner())
    };
    let opened = tokio::time::timeout(OPEN_TIMEOUT, open).await;
    let mut entries = opened
        .map_err(|_| format!("no answer within {} s", OPEN_TIMEOUT.as_secs()))?
        .map_err(|e| e.message)?;
    if events.send(Event::Opened(stream)).await.is_err() {
        return Ok(());
    }
    let permits = Arc::new(Semaphore::new(WAITING_LINES_MAX));
    while let Ok(permit) = permits.clone().acquire_owned().await {
        match entries.message().await {
            Ok(Some(entry)) if !entry.absent.is_empty() => {}
            Ok(Some(entry)) => {
                if events.send(Event::Line(stream, entry, permit)).await.is_err() {
                    return Ok(());
                }
            }
            Ok(None) => return Ok(()),
            Err(status) => return Err(status.message().to_owned()),
        }
    }
    Ok(())
}
