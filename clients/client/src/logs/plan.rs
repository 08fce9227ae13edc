//! Decides which log streams to open on which nodes, and when to retry. The module has no I/O and no clock.

use std::collections::{BTreeMap, BTreeSet};

use model::object::NodeState;
use model::{NodeId, TaskId};
use proto::host::{LogEntry, LogsRequest};
use tonic::Status;

use super::replaced::ReplacedLogs;

/// Pause before a new stream to a node whose last stream has ended, in milliseconds.
const RETRY_MS: u64 = 1000;
/// Maximum number of task names in one warning.
const NAMED_MAX: usize = 10;

/// The state of a task that decides about its log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TaskView {
    /// Name of the task in warnings.
    pub(super) name: String,
    /// Node of the task; absent: the task has no node yet.
    pub(super) node: Option<NodeId>,
    /// Whether the task has or had a container, and therefore a log.
    pub(super) started: bool,
    /// Whether the task has ended, so that its log no longer grows.
    pub(super) ended: bool,
}

/// The state of a node that decides whether its logs can be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeView {
    /// Name of the node in warnings.
    pub(super) hostname: String,
    /// The state of a node that does not answer.
    pub(super) away: Option<NodeState>,
    /// Whether the node runs 0.8, which reads only one service in [`LogsRequest::kept_of`].
    pub(super) keeps_one_service: bool,
}

/// An action for the caller.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Action {
    /// Read logs from a node.
    Open {
        /// Number of the new stream.
        stream: u64,
        /// Node that has the logs.
        node: NodeId,
        /// Request for this node.
        request: LogsRequest,
    },
    /// Print a warning.
    Warn(String),
}

/// The position up to which the log of a task was read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct ReadPosition {
    /// Time of the last line.
    time_ns: u64,
    /// Number of lines with this time, because several lines can have the same time.
    lines: u64,
}

#[derive(Debug)]
struct OpenStream {
    node: NodeId,
    /// Whether the stream also has the logs of tasks that the managers have forgotten.
    has_kept: bool,
    /// For each task: its position at the start of the stream, and the number of repeated lines with that time so far.
    tasks: BTreeMap<TaskId, (ReadPosition, u64)>,
}

/// The log streams of a command, and the tasks and nodes that they depend on.
///
/// Arguments such as `now_ms` are milliseconds since any fixed time.
#[derive(Debug)]
pub(super) struct LogStreamPlan {
    /// The options for each log.
    query: LogsRequest,
    tasks: BTreeMap<TaskId, TaskView>,
    nodes: BTreeMap<NodeId, NodeView>,
    streams: BTreeMap<u64, OpenStream>,
    /// Number of the next stream.
    next: u64,
    /// Tasks whose logs were read completely, or cannot be read.
    finished: BTreeSet<TaskId>,
    /// Nodes for which a warning was printed since their last response.
    warned: BTreeSet<NodeId>,
    /// Earliest time of the next stream to a node.
    retry_at: BTreeMap<NodeId, u64>,
    read: BTreeMap<TaskId, ReadPosition>,
    /// The tasks that had started at the first actions. `tail` limits only their logs, because all lines of the others are new.
    earlier: Option<BTreeSet<TaskId>>,
    /// Whether the services get no further tasks.
    closed: bool,
    /// The time after which no new lines are awaited.
    end_ms: Option<u64>,
    /// The logs of containers that exist no more; absent: such logs are shown.
    hidden: Option<BTreeSet<TaskId>>,
    /// Names of the replicas whose kept logs are all hidden.
    renewed_replicas: BTreeSet<String>,
}

impl LogStreamPlan {
    /// Creates a plan. `query` has the options for all logs: `tail`, `since_ns` and `follow`.
    pub(super) fn new(query: LogsRequest) -> Self {
        Self {
            query,
            tasks: BTreeMap::new(),
            nodes: BTreeMap::new(),
            streams: BTreeMap::new(),
            next: 0,
            finished: BTreeSet::new(),
            warned: BTreeSet::new(),
            retry_at: BTreeMap::new(),
            read: BTreeMap::new(),
            earlier: None,
            closed: false,
            end_ms: None,
            hidden: None,
            renewed_replicas: BTreeSet::new(),
        }
    }

    /// Stops following the logs at this time.
    pub(super) fn end_at(&mut self, end_ms: u64) {
        self.end_ms = Some(end_ms);
    }

    /// Leaves out the `replaced` logs, and those of replicas that have no task any more. A service without any task, such as a sleeping
    /// one, shows all.
    pub(super) fn hide_removed_containers(&mut self, replaced: ReplacedLogs) {
        self.finished.extend(&replaced.tasks);
        (self.hidden, self.renewed_replicas) = (Some(replaced.tasks), replaced.replicas);
    }

    /// The companion whose logs are read; empty for the first container.
    pub(super) fn companion(&self) -> &str {
        &self.query.companion
    }

    /// Whether new lines are awaited, so that a stream that fails is opened again.
    pub(super) fn follows(&self) -> bool {
        self.query.follow
    }

    /// Whether the managers know this task.
    pub(super) fn knows(&self, id: TaskId) -> bool {
        self.tasks.contains_key(&id)
    }

    /// The name of a node in messages.
    pub(super) fn hostname(&self, node: NodeId) -> String {
        (self.nodes.get(&node)).map_or_else(|| node.to_string(), |n| n.hostname.clone())
    }

    /// Adds or updates a task.
    pub(super) fn update_task(&mut self, id: TaskId, view: TaskView) {
        self.tasks.insert(id, view);
    }

    /// Removes a task. An open stream with its log continues to the end.
    pub(super) fn remove_task(&mut self, id: TaskId) {
        self.tasks.remove(&id);
        self.finished.remove(&id);
        self.read.remove(&id);
    }

    /// Adds or updates a node.
    pub(super) fn update_node(&mut self, id: NodeId, view: NodeView) {
        self.nodes.insert(id, view);
    }

    /// Removes a node.
    pub(super) fn remove_node(&mut self, id: NodeId) {
        self.nodes.remove(&id);
    }

    /// Records whether the services get no further tasks.
    pub(super) fn set_closed(&mut self, closed: bool) {
        self.closed = closed;
    }

    /// Records that a node has opened a stream.
    pub(super) fn stream_opened(&mut self, stream: u64) {
        if let Some(open) = self.streams.get(&stream) {
            self.warned.remove(&open.node);
        }
    }

    /// Records a line of a stream. Returns false if the line is hidden, or if an earlier stream has already delivered it.
    pub(super) fn accept_line(&mut self, stream: u64, entry: &LogEntry) -> bool {
        let Some(open) = self.streams.get_mut(&stream) else {
            return false;
        };
        let Ok(id) = entry.task.parse::<TaskId>() else {
            return false;
        };
        let Some((start, repeated)) = open.tasks.get_mut(&id) else {
            // Only the first line of a kept log has the name of its task.
            if let Some(hidden) = &mut self.hidden
                && let Some(service) = service_in(&entry.task_name)
                && (self.tasks.values()).any(|task| service_in(&task.name) == Some(service))
                && (self.renewed_replicas.contains(&entry.task_name)
                    || self.tasks.values().all(|task| task.name != entry.task_name))
            {
                hidden.insert(id);
            }
            return open.has_kept && self.hidden.as_ref().is_none_or(|hidden| !hidden.contains(&id));
        };
        if start.lines > 0 && entry.time_ns <= start.time_ns {
            if entry.time_ns < start.time_ns {
                return false;
            }
            *repeated += 1;
            if *repeated <= start.lines {
                return false;
            }
        }
        let read = self.read.entry(id).or_default();
        if read.time_ns == entry.time_ns {
            read.lines += 1;
        } else {
            *read = ReadPosition {
                time_ns: entry.time_ns,
                lines: 1,
            };
        }
        true
    }

    /// Records the end of one log in a stream that goes on. Its node may restart the task, so a later stream asks for it again.
    pub(super) fn log_ended(
        &mut self,
        stream: u64,
        id: TaskId,
        failure: &str,
        now_ms: u64,
    ) -> Option<Action> {
        let open = self.streams.get_mut(&stream)?;
        open.tasks.remove(&id)?;
        let (node, task) = (open.node, self.tasks.get(&id)?.clone());
        if task.ended || !self.query.follow {
            self.finished.insert(id);
        } else {
            self.pause(node, now_ms);
        }
        (!failure.is_empty()).then(|| Action::Warn(format!("{}: {failure}", task.name)))
    }

    /// Lets the next stream to a node wait. A pause is never extended, or a long rollout would hold back the logs of its new tasks.
    fn pause(&mut self, node: NodeId, now_ms: u64) {
        let until = self.retry_at.entry(node).or_default();
        if *until <= now_ms {
            *until = now_ms + RETRY_MS;
        }
    }

    /// Records the end or failure of a stream. Returns a warning if the user has to know about it.
    pub(super) fn stream_ended(
        &mut self,
        stream: u64,
        result: Result<(), Status>,
        now_ms: u64,
    ) -> Option<Action> {
        let open = self.streams.remove(&stream)?;
        let mut missing = Vec::new();
        for id in open.tasks.keys() {
            let task_ended = self.tasks.get(id).is_none_or(|t| t.ended);
            if !self.query.follow || (result.is_ok() && task_ended) {
                self.finished.insert(*id);
            }
            if result.is_err() {
                missing.push(*id);
            }
        }
        // A stream can end before its tasks: the daemon may restart, or the new state of a task may arrive later.
        self.pause(open.node, now_ms);
        let reason = result.err()?;
        (missing.is_empty() || self.warned.insert(open.node))
            .then(|| self.warning(open.node, &missing, reason.message()))
    }

    /// Returns the actions for the present state. A second call at the same time returns none.
    pub(super) fn next_actions(&mut self, now_ms: u64) -> Vec<Action> {
        self.query.follow &= self.end_ms.is_none_or(|end| now_ms < end);
        let covered: BTreeSet<TaskId> = self
            .streams
            .values()
            .flat_map(|s| s.tasks.keys().copied())
            .collect();
        let started = self.tasks.iter().filter(|(_, task)| task.started);
        self.earlier
            .get_or_insert_with(|| started.map(|(id, _)| *id).collect());
        let mut wanted: BTreeMap<NodeId, Vec<TaskId>> = BTreeMap::new();
        // Any node may have kept logs. Only the first streams ask for them, because all later tasks are known.
        if !self.query.kept_of.is_empty() {
            wanted.extend(self.nodes.keys().map(|node| (*node, Vec::new())));
        }
        for (id, task) in &self.tasks {
            if let Some(node) = task.node.filter(|_| task.started)
                && !self.finished.contains(id)
                && !covered.contains(id)
            {
                wanted.entry(node).or_default().push(*id);
            }
        }
        let mut actions = Vec::new();
        for (node, tasks) in wanted {
            let unreachable = match self.nodes.get(&node) {
                None => Some("it is no part of the cluster any more".to_owned()),
                Some(view) => view.away.map(|state| format!("it is {}", state.as_str())),
            };
            if let Some(reason) = unreachable {
                if tasks.is_empty() || self.warned.insert(node) {
                    actions.push(self.warning(node, &tasks, &reason));
                }
                if !self.query.follow || !self.nodes.contains_key(&node) {
                    self.finished.extend(tasks);
                }
            } else if self.retry_at.get(&node).is_none_or(|until| *until <= now_ms) {
                // A request has one `tail` for all its tasks.
                let is_cut = |id: &TaskId| self.query.tail.is_some() && !self.is_later(*id);
                let (cut, whole): (Vec<TaskId>, Vec<TaskId>) = tasks.iter().copied().partition(is_cut);
                if cut.is_empty() || whole.is_empty() {
                    actions.push(self.open(node, &tasks));
                } else {
                    actions.extend([self.open(node, &cut), self.open(node, &whole)]);
                }
            }
        }
        if std::mem::take(&mut self.query.kept_of).len() > 1
            && let Some(old) = self.nodes.values().find(|node| node.keeps_one_service)
        {
            actions.push(Action::Warn(format!(
                "node {} still runs 0.8, so the logs of tasks beyond the history may be missing: upgrade it, or use `rswarm service logs`",
                old.hostname
            )));
        }
        actions
    }

    /// Returns the time of the next retry, when [`Self::next_actions`] must be called even without a change.
    pub(super) fn next_retry_ms(&self, now_ms: u64) -> Option<u64> {
        self.retry_at
            .values()
            .copied()
            .chain(self.end_ms)
            .filter(|at| *at > now_ms)
            .min()
    }

    /// Whether all logs were read and no further lines can come.
    pub(super) fn is_complete(&self) -> bool {
        let pending = |(id, task): (&TaskId, &TaskView)| {
            let reachable = task
                .node
                .is_some_and(|n| self.nodes.get(&n).is_some_and(|n| n.away.is_none()));
            task.started && reachable && !self.finished.contains(id)
        };
        self.streams.is_empty() && (self.closed || !self.query.follow) && !self.tasks.iter().any(pending)
    }

    fn is_later(&self, id: TaskId) -> bool {
        self.earlier.as_ref().is_some_and(|all| !all.contains(&id))
    }

    fn open(&mut self, node: NodeId, tasks: &[TaskId]) -> Action {
        let position = |id: &TaskId| self.read.get(id).copied().unwrap_or_default();
        let positions = tasks.iter().map(|id| (*id, (position(id), 0)));
        let open = OpenStream {
            node,
            has_kept: !self.query.kept_of.is_empty(),
            tasks: positions.collect(),
        };
        let mut request = LogsRequest {
            containers: tasks.iter().map(|id| id.runtime_id(self.companion())).collect(),
            lenient: true,
            tells_progress: true,
            ..self.query.clone()
        };
        if tasks.iter().any(|id| position(id).lines > 0) {
            // A request has one start time for all its tasks, so it starts at the earliest position. `accept_line`
            // drops the repeated lines of the other tasks.
            let earliest = tasks.iter().map(|id| position(id).time_ns).min().unwrap_or(0);
            request.since_ns = request.since_ns.max(earliest);
            request.tail = None;
        }
        if tasks.iter().any(|id| self.is_later(*id)) {
            request.tail = None;
        }
        let stream = self.next;
        self.next += 1;
        self.streams.insert(stream, open);
        Action::Open {
            stream,
            node,
            request,
        }
    }

    fn warning(&self, node: NodeId, tasks: &[TaskId], reason: &str) -> Action {
        let name = |id: &TaskId| {
            self.tasks
                .get(id)
                .map_or_else(|| id.to_string(), |t| t.name.clone())
        };
        // The tasks of one slot have the same name.
        let all = BTreeSet::from_iter(tasks.iter().map(name));
        let mut names = Vec::from_iter(all.iter().take(NAMED_MAX).cloned());
        if all.len() > NAMED_MAX {
            names.push(format!("{} more", all.len() - NAMED_MAX));
        }
        if tasks.is_empty() {
            names.push("any earlier tasks there".into());
        }
        let node = self.hostname(node);
        let until = if self.query.follow && !tasks.is_empty() {
            "is missing until it is back"
        } else {
            "is left out"
        };
        Action::Warn(format!(
            "node {node} cannot be reached ({reason}): the output of {} {until}",
            names.join(", ")
        ))
    }
}

/// The name of the service in that of a task, such as `web.1`.
fn service_in(task: &str) -> Option<&str> {
    Some(task.rsplit_once('.')?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(follow: bool) -> LogStreamPlan {
        let mut plan = LogStreamPlan::new(LogsRequest {
            follow,
            tail: Some(5),
            ..LogsRequest::default()
        });
        for (id, name) in [(1, "h1"), (2, "h2")] {
            plan.update_node(NodeId(id), node(name, false));
        }
        for id in [11, 12, 21] {
            plan.update_task(TaskId(id), task(id, false));
        }
        plan
    }

    fn node(name: &str, is_away: bool) -> NodeView {
        NodeView {
            hostname: name.into(),
            keeps_one_service: name == "old",
            away: is_away.then_some(NodeState::Disconnected),
        }
    }

    fn task(id: u128, ended: bool) -> TaskView {
        TaskView {
            name: format!("web.{id}"),
            node: Some(NodeId(id / 10)),
            started: true,
            ended,
        }
    }

    fn line(id: u128, time_ns: u64) -> LogEntry {
        LogEntry {
            task: TaskId(id).to_string(),
            time_ns,
            ..LogEntry::default()
        }
    }

    /// Returns the opened streams, each with its node and number of tasks, and the warnings.
    fn opened_and_warnings(actions: &[Action]) -> (Vec<(u64, u128, usize)>, Vec<&str>) {
        let mut opened = Vec::new();
        let mut warned = Vec::new();
        for action in actions {
            match action {
                Action::Open {
                    stream,
                    node,
                    request,
                } => opened.push((*stream, node.0, request.containers.len())),
                Action::Warn(text) => warned.push(text.as_str()),
            }
        }
        (opened, warned)
    }

    #[test]
    fn the_logs_of_a_companion_are_asked_for_by_its_container() {
        let mut plan = plan(false);
        plan.query.companion = "proxy".into();
        let Action::Open { request, .. } = plan.next_actions(0).remove(0) else {
            panic!("no stream")
        };
        assert_eq!(request.containers[0], TaskId(11).runtime_id("proxy"));
    }

    #[test]
    fn a_warning_names_a_slot_once() {
        let mut plan = plan(false);
        plan.update_task(TaskId(12), task(11, true));
        let warning = plan.warning(NodeId(1), &[TaskId(11), TaskId(12)], "down");
        assert!(matches!(warning, Action::Warn(text) if text.contains("of web.11 is")));
    }

    #[test]
    fn each_node_gets_one_stream_for_all_its_tasks() {
        let mut plan = plan(false);
        assert_eq!(
            opened_and_warnings(&plan.next_actions(0)),
            (vec![(0, 1, 2), (1, 2, 1)], vec![])
        );
        assert_eq!(plan.next_actions(0), []);
        assert!(!plan.is_complete());
        assert_eq!(plan.stream_ended(0, Ok(()), 10), None);
        assert_eq!(plan.stream_ended(1, Ok(()), 10), None);
        assert_eq!(plan.next_actions(99_999), []);
        assert!(plan.is_complete());
    }

    #[test]
    fn a_node_that_is_down_causes_one_warning_and_no_delay() {
        for follow in [false, true] {
            let mut plan = plan(follow);
            plan.update_node(NodeId(2), node("h2", true));
            let actions = plan.next_actions(0);
            let (opened, warned) = opened_and_warnings(&actions);
            assert_eq!(opened, [(0, 1, 2)]);
            assert_eq!(warned.len(), 1);
            assert!(
                ["node h2", "web.21", "it is disconnected"]
                    .iter()
                    .all(|part| warned[0].contains(part)),
                "{warned:?}"
            );
            assert_eq!(plan.next_actions(1), []);
            plan.stream_ended(0, Ok(()), 2);
            assert_eq!(plan.is_complete(), !follow);
        }
    }

    #[test]
    fn a_failed_node_causes_one_warning_and_is_tried_again() {
        let mut plan = plan(true);
        plan.next_actions(0);
        plan.stream_opened(1);
        assert!(
            plan.stream_ended(1, Err(Status::unavailable("broke")), 100)
                .is_some()
        );
        assert_eq!(plan.next_actions(100), []);
        assert_eq!(plan.next_retry_ms(100), Some(1100));
        assert_eq!(opened_and_warnings(&plan.next_actions(1100)).0, [(2, 2, 1)]);
        assert_eq!(
            plan.stream_ended(2, Err(Status::unavailable("refused")), 1200),
            None
        );
        assert_eq!(
            opened_and_warnings(&plan.next_actions(2200)),
            (vec![(3, 2, 1)], vec![])
        );
        // The node answered in the meantime, so its next failure causes a new warning.
        plan.stream_opened(3);
        assert!(
            plan.stream_ended(3, Err(Status::unavailable("broke")), 5000)
                .is_some()
        );
    }

    #[test]
    fn a_task_that_its_node_restarts_gets_a_new_stream_while_the_shared_one_goes_on() {
        let mut plan = plan(true);
        plan.next_actions(0);
        assert!(plan.accept_line(0, &line(11, 5)));
        assert_eq!(plan.log_ended(0, TaskId(11), "", 10), None);
        assert_eq!(plan.stream_ended(1, Ok(()), 10), None);
        plan.pause(NodeId(1), 900);
        assert_eq!(
            opened_and_warnings(&plan.next_actions(1010)).0,
            [(2, 1, 1), (3, 2, 1)]
        );
        assert!(!plan.accept_line(2, &line(11, 5)) && plan.accept_line(2, &line(11, 6)));

        plan.update_task(TaskId(12), task(12, true));
        let warning = plan.log_ended(0, TaskId(12), "lines may be missing", 20);
        assert_eq!(warning, Some(Action::Warn("web.12: lines may be missing".into())));
        assert_eq!(plan.next_actions(99_999), [], "an ended task is read once");
    }

    #[test]
    fn a_new_stream_does_not_repeat_lines() {
        let mut plan = plan(true);
        plan.next_actions(0);
        for time in [5, 7, 7] {
            assert!(plan.accept_line(1, &line(21, time)));
        }
        plan.stream_ended(1, Err(Status::unavailable("broke")), 0);
        let actions = plan.next_actions(1000);
        let [Action::Open { request, .. }] = actions.as_slice() else {
            panic!("{actions:?}");
        };
        assert_eq!((request.since_ns, request.tail), (7, None));
        let shown: Vec<bool> = [5, 7, 7, 7, 8]
            .iter()
            .map(|t| plan.accept_line(2, &line(21, *t)))
            .collect();
        assert_eq!(shown, [false, false, false, true, true]);
        // The position counts the lines of both streams.
        plan.stream_ended(2, Err(Status::unavailable("broke")), 1000);
        plan.next_actions(2000);
        assert!(!plan.accept_line(3, &line(21, 8)) && plan.accept_line(3, &line(21, 8)));
    }

    #[test]
    fn each_task_of_a_new_stream_continues_at_its_own_position() {
        let mut plan = plan(true);
        plan.next_actions(0);
        plan.accept_line(0, &line(11, 50));
        plan.accept_line(0, &line(12, 90));
        plan.stream_ended(0, Ok(()), 0);
        let actions = plan.next_actions(1000);
        let [Action::Open { request, .. }] = actions.as_slice() else {
            panic!("{actions:?}");
        };
        assert_eq!(request.since_ns, 50);
        assert!(
            !plan.accept_line(2, &line(12, 60))
                && !plan.accept_line(2, &line(12, 90))
                && plan.accept_line(2, &line(12, 91))
        );
        assert!(!plan.accept_line(2, &line(11, 50)) && plan.accept_line(2, &line(11, 51)));
    }

    #[test]
    fn later_tasks_get_streams_and_ended_tasks_do_not() {
        let mut plan = plan(true);
        plan.next_actions(0);
        let mut new = task(22, false);
        new.started = false;
        plan.update_task(TaskId(22), new);
        assert_eq!(plan.next_actions(1), []);
        plan.update_task(TaskId(22), task(22, false));
        assert_eq!(opened_and_warnings(&plan.next_actions(2)).0, [(2, 2, 1)]);
        plan.update_task(TaskId(22), task(22, true));
        plan.stream_ended(2, Ok(()), 3);
        assert_eq!(plan.next_actions(99_999), []);
        // The tasks and their service are removed.
        for id in [11, 12, 21, 22] {
            plan.remove_task(TaskId(id));
        }
        plan.set_closed(true);
        assert!(!plan.is_complete());
        plan.stream_ended(0, Ok(()), 4);
        plan.stream_ended(1, Ok(()), 4);
        assert!(plan.is_complete());
    }

    #[test]
    fn only_the_logs_from_before_the_command_are_cut_to_their_last_lines() {
        let tails = |plan: &mut LogStreamPlan, now_ms| {
            Vec::from_iter(plan.next_actions(now_ms).into_iter().map(|action| match action {
                Action::Open { request, .. } => request.tail,
                Action::Warn(text) => panic!("{text}"),
            }))
        };
        let mut plan = plan(true);
        assert_eq!(tails(&mut plan, 0), [Some(5), Some(5)]);
        plan.update_task(TaskId(22), task(22, false));
        assert_eq!(tails(&mut plan, 0), [None]);
        plan.stream_ended(1, Ok(()), 0);
        plan.update_task(TaskId(23), task(23, false));
        assert_eq!(tails(&mut plan, RETRY_MS), [Some(5), None]);
    }

    #[test]
    fn a_warning_names_only_some_of_many_tasks() {
        let mut plan = plan(false);
        plan.update_node(NodeId(3), node("h3", true));
        for id in 0..30 {
            let mut view = task(id, false);
            view.node = Some(NodeId(3));
            plan.update_task(TaskId(100 + id), view);
        }
        let actions = plan.next_actions(0);
        let (_, warned) = opened_and_warnings(&actions);
        assert!(warned[0].contains("20 more"), "{warned:?}");
    }

    #[test]
    fn each_node_is_asked_once_for_kept_logs() {
        let mut plan = plan(true);
        plan.query.kept_of = vec!["service".into()];
        plan.update_node(NodeId(3), node("h3", false));
        plan.update_node(NodeId(4), node("h4", true));
        let actions = plan.next_actions(0);
        let (opened, warned) = opened_and_warnings(&actions);
        assert_eq!(opened, [(0, 1, 2), (1, 2, 1), (2, 3, 0)]);
        assert!(warned[0].contains("node h4"), "{warned:?}");
        assert!(plan.accept_line(2, &line(31, 5)));
        plan.stream_ended(1, Ok(()), 0);
        plan.stream_ended(2, Ok(()), 0);
        assert_eq!(
            opened_and_warnings(&plan.next_actions(1000)),
            (vec![(3, 2, 1)], vec![])
        );
        assert!(!plan.accept_line(3, &line(29, 5)));
    }

    #[test]
    fn a_node_that_sends_the_kept_logs_of_one_service_is_named() {
        for (services, warnings) in [(1, 0), (2, 1)] {
            let mut plan = plan(true);
            plan.query.kept_of = vec!["service".into(); services];
            plan.update_node(NodeId(3), node("old", false));
            assert_eq!(opened_and_warnings(&plan.next_actions(0)).1.len(), warnings);
            assert_eq!(plan.next_actions(1), []);
        }
    }

    #[test]
    fn only_the_kept_logs_of_removed_replicas_are_hidden() {
        let mut plan = plan(false);
        plan.query.kept_of = vec!["service".into()];
        plan.hide_removed_containers(ReplacedLogs::default());
        plan.next_actions(0);
        for (id, name, is_shown) in [
            (1, "web.11", true),
            (2, "web.9", false),
            (1, "", true),
            (2, "", false),
            // This service has no task, unlike the other one.
            (4, "asleep.1", true),
        ] {
            let mut entry = line(id, 5);
            entry.task_name = name.into();
            assert_eq!(plan.accept_line(0, &entry), is_shown, "{id} {name}");
        }
        plan.tasks.clear();
        let mut entry = line(3, 5);
        entry.task_name = "web.9".into();
        assert!(plan.accept_line(0, &entry), "a service without tasks");
    }

    #[test]
    fn a_followed_log_ends_at_its_last_time() {
        let mut plan = plan(true);
        plan.query.until_ns = 7;
        plan.end_at(500);
        plan.next_actions(0);
        assert!(plan.accept_line(1, &line(21, 7)));
        assert_eq!(plan.next_retry_ms(0), Some(500));
        assert_eq!(plan.next_actions(500), []);
        plan.stream_ended(0, Ok(()), 501);
        plan.stream_ended(1, Ok(()), 501);
        assert!(plan.is_complete());
    }
}
