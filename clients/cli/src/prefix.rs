//! The prefix of each line in the logs of a service: `web.1.<id>@host    | `.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use model::object::{SlotKey, Task};
use model::{NodeId, ServiceId, TaskId};
use proto::host::LogEntry;

use crate::output::{Line, Output};
use crate::render;

/// Maximum number of removed tasks whose names are kept.
const REMOVED_MAX: usize = 1000;

/// Makes the prefixes of log lines from tasks, nodes and options.
#[derive(Clone, Default)]
pub(crate) struct LinePrefixes {
    pub(crate) tasks: BTreeMap<TaskId, Arc<Task>>,
    /// Removed tasks, the oldest first.
    pub(crate) removed: VecDeque<TaskId>,
    /// Host names of nodes.
    pub(crate) nodes: BTreeMap<NodeId, String>,
    /// The text before each log line (task and node), by the id of the task. Clear this after a change of the other fields.
    pub(crate) cache: BTreeMap<String, String>,
    /// The keys of services in their project. With them, the output is that of Compose: `web-1  | `, and all on standard output.
    pub(crate) keys: BTreeMap<ServiceId, String>,
    /// Whether the command is one of Compose, and not `stack logs`.
    pub(crate) is_compose: bool,
    pub(crate) raw: bool,
    pub(crate) details: bool,
    pub(crate) no_trunc: bool,
    pub(crate) no_task_ids: bool,
    pub(crate) no_resolve: bool,
}

impl LinePrefixes {
    /// Prints a line with its prefix. Returns false if the reader has closed the output.
    pub(crate) fn print(&mut self, entry: &LogEntry, out: &mut Output) -> bool {
        if !self.cache.contains_key(&entry.task) {
            let prefix = self.prefix(&entry.task);
            self.cache.insert(entry.task.clone(), prefix);
        }
        out.put(&Line {
            time_ns: entry.time_ns,
            stderr: entry.stderr && self.keys.is_empty(),
            prefix: self.cache.get(&entry.task).map_or("", String::as_str),
            prefix_first: self.is_compose,
            text: &entry.line,
            end_line: !self.raw,
        })
    }

    /// Marks a task as removed. Its name stays for a while, because its last log lines may arrive later.
    pub(crate) fn forget(&mut self, id: TaskId) {
        self.removed.push_back(id);
        if self.removed.len() > REMOVED_MAX
            && let Some(oldest) = self.removed.pop_front()
        {
            self.tasks.remove(&oldest);
            self.cache.clear();
        }
    }

    /// Compose's line about the end of a container, if `task` has ended since it was last seen, or else after `since_ns`.
    pub(crate) fn exit_of(&self, task: &Task, since_ns: Option<u64>) -> Option<String> {
        let ended_at = task.ended_at.filter(|_| self.is_compose)?;
        let is_new = match self.tasks.get(&task.id) {
            Some(before) => before.ended_at.is_none(),
            None => since_ns.is_some_and(|since| since / 1_000_000 <= ended_at.0),
        };
        let code = task.status.container.as_ref()?.exit_code.filter(|_| is_new)?;
        Some(format!("{} exited with code {code}", self.name_in_project(task)?))
    }

    /// The name that Compose gives a container in its logs, such as `web-1`.
    fn name_in_project(&self, task: &Task) -> Option<String> {
        let key = self.keys.get(&task.service)?;
        Some(match task.slot {
            SlotKey::Replica(slot) => format!("{key}-{slot}"),
            SlotKey::Node(node) => format!("{key}-{}", self.nodes.get(&node).map_or("", String::as_str)),
        })
    }

    /// Returns the prefix in Docker's format: `web.1.<id>@host    | `.
    fn prefix(&self, task: &str) -> String {
        let known = task.parse::<TaskId>().ok().and_then(|id| self.tasks.get(&id));
        let (node, service) = known.map_or((None, None), |t| (t.node, Some(t.service)));
        let id = |id: Option<String>| id.unwrap_or_default();
        let details = if self.details {
            format!(
                "com.docker.swarm.node.id={},com.docker.swarm.service.id={},com.docker.swarm.task.id={task} ",
                id(node.map(|n| n.to_string())),
                id(service.map(|s| s.to_string()))
            )
        } else {
            String::new()
        };
        if self.raw {
            return details;
        }
        if let Some(name) = known.and_then(|known| self.name_in_project(known)) {
            let width = self.keys.values().map(String::len).max().unwrap_or(0) + "-1".len();
            return format!("{name:width$}  | ");
        }
        let mut name = match (known, self.no_resolve) {
            (None, _) => String::new(),
            (Some(known), false) => known.name(),
            (Some(known), true) => match known.slot {
                SlotKey::Replica(slot) => format!("{}.{slot}", known.service),
                SlotKey::Node(node) => format!("{}.{node}", known.service),
            },
        };
        if !self.no_task_ids {
            name.push('.');
            name.push_str(&render::short(task, self.no_trunc));
        }
        let host = match node {
            Some(node) if self.no_resolve => node.to_string(),
            Some(node) => self.nodes.get(&node).cloned().unwrap_or_else(|| node.to_string()),
            None => String::new(),
        };
        format!("{name}@{host}{}    | {details}", " ".repeat(self.padding(known)))
    }

    /// Returns the number of spaces that align a short slot number with the longest.
    fn padding(&self, known: Option<&Arc<Task>>) -> usize {
        let digits = |task: &Arc<Task>| match task.slot {
            SlotKey::Replica(slot) => slot.max(1).ilog10(),
            SlotKey::Node(_) => 0,
        };
        let longest = self.tasks.values().map(digits).max().unwrap_or(0);
        let own = known.map_or(longest, digits);
        usize::try_from(longest - own).unwrap_or(0)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use model::object::TaskStatus;
    use model::task_state::TaskState;
    use model::{ServiceId, Timestamp};

    /// Returns a running task of the service `web`.
    pub(crate) fn task(slot: u32) -> Task {
        Task {
            id: TaskId(u128::from(slot) << 64),
            service: ServiceId(9),
            service_name: "web".into(),
            slot: SlotKey::Replica(slot),
            node: Some(NodeId(7)),
            status: TaskStatus {
                state: TaskState::Running,
                ..TaskStatus::new(Timestamp(0))
            },
            ..Task::default()
        }
    }

    fn prefixes(slots: &[u32]) -> LinePrefixes {
        let mut prefixes = LinePrefixes::default();
        prefixes.nodes.insert(NodeId(7), "h7".into());
        for slot in slots {
            let task = task(*slot);
            prefixes.tasks.insert(task.id, Arc::new(task));
        }
        prefixes
    }

    #[test]
    fn prefixes_have_dockers_format() {
        let id = TaskId(1 << 64).to_string();
        let short = &id[..12];
        let plain = prefixes(&[1, 12]);
        assert_eq!(plain.prefix(&id), format!("web.1.{short}@h7     | "));
        assert_eq!(prefixes(&[1]).prefix(&id), format!("web.1.{short}@h7    | "));
        type Set = fn(&mut LinePrefixes);
        let rows: [(&str, Set, String); 5] = [
            (
                "--no-trunc",
                |n| n.no_trunc = true,
                format!("web.1.{id}@h7    | "),
            ),
            ("--no-task-ids", |n| n.no_task_ids = true, "web.1@h7    | ".into()),
            (
                "--no-resolve",
                |n| n.no_resolve = true,
                format!("{}.1.{short}@{}    | ", ServiceId(9), NodeId(7)),
            ),
            ("--raw", |n| n.raw = true, String::new()),
            (
                "--raw --details",
                |n| (n.raw, n.details) = (true, true),
                format!(
                    "com.docker.swarm.node.id={},com.docker.swarm.service.id={},com.docker.swarm.task.id={id} ",
                    NodeId(7),
                    ServiceId(9)
                ),
            ),
        ];
        for (flag, set, wanted) in rows {
            let mut prefixes = prefixes(&[1]);
            set(&mut prefixes);
            assert_eq!(prefixes.prefix(&id), wanted, "{flag}");
        }
    }

    #[test]
    fn the_number_of_removed_tasks_is_limited() {
        let mut prefixes = prefixes(&[1]);
        prefixes.forget(TaskId(1 << 64));
        assert_eq!(prefixes.tasks.len(), 1);
        (0..1000).for_each(|n| prefixes.forget(TaskId(n)));
        assert_eq!((prefixes.tasks.len(), prefixes.removed.len()), (0, REMOVED_MAX));
    }
}
