//! `logs`, `service logs` and `stack logs`: the logs of containers and tasks on any node.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use client::logs::{Follower, LogItem, SORTED, Subject, kept_of};
use client::time;
use client::whole_lines::WholeLines;
use futures::future::Either;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, Stream, StreamExt, stream};
use model::merge::{Merge, MergeTimeouts, Next};
use model::spec::TaskSpec;
use proto::host::{LogEntry, LogsRequest};
use tokio::sync::watch;

use crate::client::{Client, Fail};
use crate::locate::{self, ContainerChoice, locate_in_projects};
use crate::output::{Line, Output};
use crate::prefix::LinePrefixes;
use crate::render;

const _: () = assert!(client::whole_lines::PIECE == log_pattern::LOG_LINE_MAX);

/// Time between two looks for the services and containers that a deploy adds to a followed log.
const FIND_EVERY: Duration = Duration::from_secs(1);
/// The merge of several logs needs no limits, because each follower limits the wait for its nodes.
const UNLIMITED: MergeTimeouts = MergeTimeouts {
    first_ms: u64::MAX,
    past_ms: u64::MAX,
    later_ms: u64::MAX,
};

#[derive(clap::Args)]
#[command(after_help = "On a manager, the container can be on any node.")]
pub(crate) struct LogsArgs {
    #[command(flatten)]
    which: Which,
    /// Search for the container only on this node, by hostname or ID
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Container or task, such as web.1, by name or ID
    container: String,
}

#[derive(clap::Args)]
#[command(
    after_help = "Lines are sorted by time, and include those of ended tasks, which the nodes keep for some days. If a node is down, the command prints a warning and shows the logs of the other nodes. With --follow, it shows the missing logs when the node is back, and ends when the service is removed."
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

#[derive(clap::Args)]
#[command(
    after_help = "The lines of all services are sorted by time. --follow also shows the services that a later deploy adds."
)]
#[command(mut_arg("details", |details| details.hide(true)))]
#[command(mut_arg("container_name", |name| name.help("Show only the containers with this name [default: all]")))]
pub(crate) struct StackLogsArgs {
    #[command(flatten)]
    which: Which,
    /// Show lines as the containers wrote them, without the name of the task
    #[arg(long)]
    raw: bool,
    /// Stack whose logs are shown
    stack: String,
}

/// Number of lines from the end of each log; absent for all lines.
pub(super) type Lines = Option<u64>;

pub(super) fn lines(text: &str) -> Result<Lines, String> {
    match (text, text.parse::<i64>()) {
        ("all", _) => Ok(None),
        // Docker treats every negative number as "all".
        (_, Ok(number)) => Ok(u64::try_from(number).ok()),
        (_, Err(_)) => Err("write a number or \"all\"".into()),
    }
}

/// Parses a time and returns it in nanoseconds since 1970.
pub(super) fn time(text: &str) -> Result<u64, client::spec::SpecError> {
    time::parse(text, time::now_ns())
}

fn pattern(text: &str) -> Result<String, String> {
    log_pattern::LogPattern::new(text, false)?;
    Ok(text.to_owned())
}

#[derive(clap::Args, Default)]
pub(super) struct Which {
    #[command(flatten)]
    pub(super) choice: ContainerChoice,
    /// Follow log output
    #[arg(long, short)]
    pub(super) follow: bool,
    /// Number of lines to show from the end of the log of each replica or container, or all
    #[arg(long, short = 'n', default_value = "all", value_name = "NUMBER", value_parser = lines, allow_negative_numbers = true)]
    tail: Lines,
    /// Show the time of each line
    #[arg(long, short)]
    timestamps: bool,
    /// Show logs since a time: 2024-05-01T12:00:00Z (a time without a zone is UTC), 10m (ten minutes ago), or seconds since 1970
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true)]
    since: Option<u64>,
    /// Show logs up to and including a time, written as for --since: a time without a zone is UTC, and -10m is in ten minutes
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true)]
    until: Option<u64>,
    /// Show only lines that match a regular expression, such as 'status=5..'; --tail counts these lines
    #[arg(long, value_name = "PATTERN", value_parser = pattern, allow_hyphen_values = true)]
    grep: Option<String>,
    /// Let --grep ignore the case of letters
    #[arg(long, short, requires = "grep")]
    ignore_case: bool,
    /// Show the IDs of the node, service and task before each line
    #[arg(long)]
    details: bool,
    /// A followed log also tells the exits since this time, in nanoseconds since 1970, and not only those that it sees.
    #[arg(skip)]
    exits_since: Option<u64>,
}

impl Which {
    /// Follows all lines from this time on, in nanoseconds since 1970.
    pub(super) fn following(since_ns: u64, timestamps: bool) -> Self {
        Self {
            timestamps,
            follow: true,
            since: Some(since_ns),
            exits_since: Some(since_ns),
            ..Self::default()
        }
    }

    fn request(&self) -> LogsRequest {
        LogsRequest {
            containers: Vec::new(),
            tail: self.tail,
            since_ns: self.since.unwrap_or(0),
            until_ns: self.until.unwrap_or(0),
            grep: self.grep.clone().unwrap_or_default(),
            ignore_case: self.ignore_case,
            follow: self.follow,
            ..LogsRequest::default()
        }
    }
}

/// Runs `logs`, which shows the log of one container.
pub(crate) async fn logs(client: &Client, args: LogsArgs) -> Result<u8, Fail> {
    let mut request = args.which.request();
    let located = match locate_in_projects(client, &args.container, args.node.as_deref()).await {
        Ok(located) => located,
        Err(error) => {
            return locate::only_created(client, &args.container)
                .await
                .map(|_| 0)
                .ok_or(error);
        }
    };
    let mut located = args.which.choice.apply(located).await?;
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
            prefix_first: false,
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
            ..Which::default()
        },
        node: None,
        container: container.to_owned(),
    };
    logs(client, args).await
}

/// Finds the service or task whose logs are shown.
async fn subject(client: &Client, reference: &str) -> Result<Subject, Fail> {
    let (service, task) = match client.service(reference).await {
        Ok(service) => (service.id, None),
        Err(error) if error.code == Some(tonic::Code::NotFound) => {
            let found = locate::candidates(client, reference).await?.ok_or_else(|| {
                Fail::new(format!(
                    "no such task or service: {reference}: `rswarm service ls` lists what there is"
                ))
            })?;
            let task = locate::choose_task(&found, reference)?;
            (task.service, Some(task.id))
        }
        Err(error) => return Err(error),
    };
    Ok(Subject { service, task })
}

/// Runs `service logs`, which merges the logs of all tasks by time.
pub(crate) async fn service_logs(client: &Client, args: ServiceLogsArgs) -> Result<u8, Fail> {
    let subject = subject(client, &args.service).await?;
    let prefixes = LinePrefixes {
        raw: args.raw,
        details: args.which.details,
        no_trunc: args.no_trunc,
        no_task_ids: args.no_task_ids,
        no_resolve: args.no_resolve,
        ..LinePrefixes::default()
    };
    let container = args.which.choice.container_name.clone().unwrap_or_default();
    if args.which.grep.is_some() && container.is_empty() {
        let service = client.service(&subject.service.to_string()).await?;
        let others = Vec::from_iter(service.spec.task.companions.iter().map(|own| own.name.as_str()));
        if !others.is_empty() {
            crate::render::warn(&format!(
                "only the main container is searched: add --container for {}",
                others.join(" or ")
            ));
        }
    }
    let find = async || {
        let mut shown = ShownLogs::new(prefixes.clone());
        shown.add(subject, &container);
        Ok(shown)
    };
    of_services(client, find, &args.which).await
}

/// The containers of a task whose logs are shown. An empty name means the first.
pub(super) fn logged_containers<'a>(spec: &'a TaskSpec, chosen: Option<&str>) -> Vec<&'a str> {
    let others = spec.companions.iter().map(|other| other.name.as_str());
    let mut names = Vec::from_iter(std::iter::once("").chain(others));
    if let Some(chosen) = chosen {
        names.retain(|name| spec.chosen_companion(chosen).is_ok_and(|found| found == *name));
    }
    names
}

/// Runs `stack logs`, which shows all containers of the services with the label of a stack. It reads no files.
pub(crate) async fn stack_logs(client: &Client, args: StackLogsArgs) -> Result<u8, Fail> {
    of_services(client, async || of_stack(client, &args).await, &args.which).await
}

async fn of_stack(client: &Client, args: &StackLogsArgs) -> Result<ShownLogs, Fail> {
    let (stack, chosen) = (&args.stack, args.which.choice.container_name.as_deref());
    let services = client::stack::services_on_manager(client, stack).await?;
    if services.is_empty() {
        return Err(Fail::new(format!("nothing found in stack: {stack}")));
    }
    let prefixes = LinePrefixes {
        raw: args.raw,
        keys: services
            .iter()
            .map(|own| (own.id, own.spec.name.clone()))
            .collect(),
        ..LinePrefixes::default()
    };
    let mut shown = ShownLogs::new(prefixes);
    for own in &services {
        for name in logged_containers(&own.spec.task, chosen) {
            let (service, task) = (own.id, None);
            shown.add(Subject { service, task }, name);
        }
    }
    if let Some(name) = chosen.filter(|_| shown.is_empty()) {
        return Err(Fail::new(format!(
            "stack {stack} has no container {name}: leave out --container to see the logs of all"
        )));
    }
    Ok(shown)
}

/// The logs that a command shows. Those of containers with the same name are read together.
pub(super) struct ShownLogs {
    prefixes: LinePrefixes,
    by_container: BTreeMap<String, ShownLog>,
}

impl ShownLogs {
    pub(super) fn new(prefixes: LinePrefixes) -> Self {
        Self {
            prefixes,
            by_container: BTreeMap::new(),
        }
    }

    /// Adds the log of one container in each task of a subject. An empty name means the first container.
    pub(super) fn add(&mut self, subject: Subject, container: &str) {
        let log = (self.by_container.entry(container.to_owned())).or_insert_with(|| ShownLog {
            subjects: Vec::new(),
            container: container.to_owned(),
            prefixes: self.prefixes.clone(),
            end: None,
            surplus: BTreeMap::new(),
            lines: WholeLines::default(),
        });
        log.subjects.push(subject);
        if let Some(key) = (self.prefixes.keys.get(&subject.service)).filter(|_| !container.is_empty()) {
            (log.prefixes.keys).insert(subject.service, format!("{key}/{container}"));
        }
    }

    /// Lets the logs end with their present tasks once `end` is true.
    pub(super) fn closed_at(mut self, end: Option<&watch::Receiver<bool>>) -> Self {
        for log in self.by_container.values_mut() {
            log.end = end.cloned();
        }
        self
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_container.is_empty()
    }

    /// The logs that `known` lacks. It has them afterwards.
    fn beyond(self, known: &mut BTreeSet<(Subject, String)>) -> Vec<ShownLog> {
        let mut logs = Vec::from_iter(self.by_container.into_values());
        logs.retain_mut(|log| {
            (log.subjects).retain(|subject| known.insert((*subject, log.container.clone())));
            !log.subjects.is_empty()
        });
        logs
    }
}

/// The log of one container in each task of some subjects.
struct ShownLog {
    subjects: Vec<Subject>,
    /// Name of the container; empty for the first.
    container: String,
    prefixes: LinePrefixes,
    end: Option<watch::Receiver<bool>>,
    /// The number of lines of each task that are still to be left out.
    surplus: BTreeMap<String, u64>,
    lines: WholeLines,
}

impl ShownLog {
    fn request(&self, which: &Which) -> LogsRequest {
        LogsRequest {
            kept_of: kept_of(&self.subjects),
            companion: self.container.clone(),
            ..which.request()
        }
    }

    async fn open(&self, client: &Client, request: LogsRequest) -> Result<Box<Follower<Fail>>, Fail> {
        let mut follower =
            Follower::open(&client.on_one_connection(), &self.subjects, request, SORTED).await?;
        if self.prefixes.is_compose {
            follower.hide_removed_containers();
        }
        if let Some(end) = &self.end {
            follower.close_at(end.clone());
        }
        Ok(Box::new(follower))
    }

    /// Whether the subjects are single tasks.
    fn is_of_tasks(&self) -> bool {
        self.subjects.iter().all(|subject| subject.task.is_some())
    }

    /// The number of first lines to leave out, by task. Nodes apply `--tail` to each task, but all runs of a replica have one log.
    async fn count_surplus(&self, client: &Client, which: &Which) -> Result<BTreeMap<String, u64>, Fail> {
        let mut surplus = BTreeMap::new();
        let Some(tail) = which.tail.filter(|tail| *tail > 0 && !self.is_of_tasks()) else {
            return Ok(surplus);
        };
        let request = LogsRequest {
            follow: false,
            ..self.request(which)
        };
        let mut follower = Follower::open(client, &self.subjects, request, SORTED).await?;
        let (mut slots, mut lines) = (BTreeMap::new(), WholeLines::default());
        let mut runs = BTreeMap::<String, (u64, u64)>::new();
        while let Some(item) = follower.next().await? {
            if let LogItem::Task(task) = item {
                slots.insert(task.id.to_string(), (task.service, task.slot));
            } else if let LogItem::Line(_, entry) = item
                && let Some(line) = lines.take(entry)
            {
                let (last_ns, count) = runs.entry(line.task).or_default();
                (*last_ns, *count) = (line.time_ns, *count + 1);
            }
        }
        let (mut runs, mut rooms) = (Vec::from_iter(runs), BTreeMap::new());
        runs.sort_by_key(|(_, (last_ns, _))| *last_ns);
        for (task, (_, count)) in runs.into_iter().rev() {
            let room = rooms.entry(slots.get(&task)).or_insert(tail);
            surplus.insert(task, count.saturating_sub(*room));
            *room = room.saturating_sub(count);
        }
        Ok(surplus)
    }
}

/// Shows the logs that `find` names, sorted by time. While they are followed, it is asked again for those that a deploy adds.
pub(super) async fn of_services(
    client: &Client,
    mut find: impl AsyncFnMut() -> Result<ShownLogs, Fail>,
    which: &Which,
) -> Result<u8, Fail> {
    let mut known = BTreeSet::new();
    let mut logs = find().await?.beyond(&mut known);
    let added = stream::unfold((find, known), async |(mut find, mut known)| {
        if !which.follow {
            return None;
        }
        tokio::time::sleep(FIND_EVERY).await;
        // The followers report a daemon that does not answer, and end with their services.
        let added = find().await.map(|all| all.beyond(&mut known));
        Some((stream::iter(added.unwrap_or_default()), (find, known)))
    });
    let mut warnings = BTreeSet::new();
    show(client, &mut logs, added.flatten(), which, &mut warnings).await?;
    // A warning is an error only for a single task, because its log is then missing completely.
    Ok(u8::from(
        !warnings.is_empty() && logs.iter().any(ShownLog::is_of_tasks),
    ))
}

/// Shows logs until they end, or until the reader closes the output.
async fn show(
    client: &Client,
    logs: &mut Vec<ShownLog>,
    added: impl Stream<Item = ShownLog>,
    which: &Which,
    warnings: &mut BTreeSet<String>,
) -> Result<(), Fail> {
    let read = |index: usize, mut follower: Box<Follower<Fail>>| async move {
        let item = follower.next().await;
        (index, item, follower)
    };
    // A follower is either being read, or waits in the merge with its next line.
    let mut reading = FuturesUnordered::new();
    let mut merge = Merge::<(usize, LogEntry, Box<Follower<Fail>>)>::new(UNLIMITED);
    for (index, log) in logs.iter_mut().enumerate() {
        log.surplus = log.count_surplus(&client.on_one_connection(), which).await?;
        merge.add(index as u64, 0);
        reading.push(read(index, log.open(client, log.request(which)).await?));
    }
    let mut added = pin!(added.fuse());
    let mut out = Output::new(which.timestamps);
    loop {
        if let Next::Item((index, entry, follower)) = merge.next(0) {
            reading.push(read(index, follower));
            let Some(line) = logs[index].lines.take(entry) else {
                continue;
            };
            if let Some(left @ 1..) = logs[index].surplus.get_mut(&line.task) {
                *left -= 1;
            } else if !logs[index].prefixes.print(&line, &mut out) {
                return Ok(());
            }
            continue;
        }
        // Added logs come first, because a busy follower always has a line.
        let turn = {
            let mut turn = pin!(async {
                tokio::select! {
                    biased;
                    Some(log) = added.next() => Either::Left(log),
                    next = reading.next() => Either::Right(next),
                }
            });
            if let Some(ready) = (&mut turn).now_or_never() {
                ready
            } else {
                out.flush();
                turn.await
            }
        };
        let next = match turn {
            Either::Right(next) => next,
            Either::Left(log) => {
                // All its lines are new.
                let request = LogsRequest {
                    tail: None,
                    ..log.request(which)
                };
                match log.open(client, request).await {
                    Ok(follower) => {
                        merge.add(logs.len() as u64, 0);
                        reading.push(read(logs.len(), follower));
                        logs.push(log);
                    }
                    // Its service is gone again.
                    Err(error) if error.code == Some(tonic::Code::NotFound) => {}
                    Err(error) => return Err(error),
                }
                continue;
            }
        };
        let Some((index, item, follower)) = next else {
            break;
        };
        let Some(item) = item? else {
            merge.end(index as u64);
            continue;
        };
        let tells_exits = which.follow && logs[index].container.is_empty();
        let prefixes = &mut logs[index].prefixes;
        match item {
            LogItem::Line(_, entry) => {
                merge.push(index as u64, entry.time_ns, (index, entry, follower));
                continue;
            }
            LogItem::Warning(text) => {
                // The followers of several containers find the same lost node.
                if warnings.insert(text.clone()) || (which.follow && logs.len() == 1) {
                    render::warn(&text);
                }
            }
            LogItem::Node(node) => {
                prefixes.nodes.insert(node.id, node.description.hostname.clone());
                prefixes.cache.clear();
            }
            LogItem::Task(task) => {
                if let Some(exit) = prefixes.exit_of(&task, which.exits_since).filter(|_| tells_exits) {
                    out.flush();
                    render::progress(&exit);
                }
                prefixes.tasks.insert(task.id, task);
                prefixes.cache.clear();
            }
            LogItem::TaskRemoved(id) => prefixes.forget(id),
            LogItem::Idle if follower.is_quiet() => merge.end_past(index as u64),
            LogItem::Idle => {}
        }
        reading.push(read(index, follower));
    }
    for log in logs {
        let _ = log.lines.rest().all(|line| log.prefixes.print(&line, &mut out));
    }
    out.flush();
    Ok(())
}
