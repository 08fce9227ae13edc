//! Measures how much CPU and memory the tasks of this host use. The managers use this for autoscaling, for the
//! placement of tasks, and for charts.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use agent_core::usage::{UsageSample, node_use, usage_since};
use model::object::NodeUse;
use model::{TaskId, Timestamp};
use proto::dispatch as w;
use runtime::{ContainerState, Runtime};
use tokio::sync::watch;

use crate::blocking::blocking;
use crate::clock::boottime;
use crate::container_labels::task_of;
use crate::hardware;
use crate::manager_session::ManagerSession;

/// Interval between two reports about the resource use of each task.
const TASKS_EVERY: Duration = Duration::from_secs(5);
/// Maximum number of tasks in one report.
const REPORT_MAX: usize = 10_000;
/// Interval between two samples for the resource use of the whole node.
const NODE_EVERY: Duration = Duration::from_secs(10);
/// The resource use of the node is computed from two samples that are this many intervals apart: half a minute.
const NODE_SAMPLES: usize = 3;
/// Maximum number of tasks whose use a heartbeat carries, so that it stays below 128 KB.
const HEARTBEAT_TASKS_MAX: usize = 2_000;

/// Measures the resource use of the tasks on this host.
pub(crate) struct UsageMeter {
    runtime: Runtime,
    /// Whether the managers need reports about the resource use of each task.
    is_asked: watch::Sender<bool>,
    /// Resource use of all tasks together. `None` until the first result.
    node: watch::Sender<Option<NodeUse>>,
    /// Resource use of each task between the last two samples of the node, until a heartbeat takes it.
    news: watch::Sender<Option<w::UsageOfTasks>>,
}

impl UsageMeter {
    pub(crate) fn new(runtime: Runtime) -> Self {
        Self {
            runtime,
            is_asked: watch::Sender::new(false),
            node: watch::Sender::new(None),
            news: watch::Sender::new(None),
        }
    }

    /// Sets whether the managers need reports about the resource use of each task.
    pub(super) fn set_asked(&self, is_asked: bool) {
        self.is_asked
            .send_if_modified(|known| std::mem::replace(known, is_asked) != is_asked);
    }

    /// Resource use of all tasks together. `None` until the first result.
    pub(super) fn node_use(&self) -> Option<NodeUse> {
        *self.node.borrow()
    }

    /// Resource use of each task, once after each sample of the node. So charts need no call and no sample of their own.
    pub(super) fn take_news(&self) -> Option<w::UsageOfTasks> {
        self.news.send_replace(None)
    }

    /// Reports the resource use of each task, while the managers need these reports.
    pub(super) async fn report_tasks(&self, mut manager: ManagerSession) {
        let mut asked = self.is_asked.subscribe();
        let mut before = BTreeMap::new();
        while asked.wait_for(|asked| *asked).await.is_ok() {
            tokio::time::sleep(TASKS_EVERY).await;
            let (now, samples) = (boottime(), self.sample().await);
            let usage = usage_since(&before, &samples, now);
            before = with_time(samples, now);
            let request = w::ReportUsageRequest {
                session: manager.session.clone(),
                usage: usage.into_iter().take(REPORT_MAX).map(to_wire).collect(),
            };
            // If the session is over, its heartbeats end it. Otherwise the next report follows soon.
            if let Err(status) = manager.client.report_usage(request).await {
                tracing::debug!(
                    "the manager did not accept the report about the resource use of tasks: {status}"
                );
            }
        }
    }

    /// Measures the resource use of all tasks together at regular intervals. Never returns.
    pub(super) async fn measure_node(&self) {
        let mut earlier = VecDeque::new();
        loop {
            let (now, samples) = (boottime(), self.sample().await);
            if let Some(last) = earlier.back() {
                let mut each = usage_since(last, &samples, now);
                // A new task has no CPU use yet. Without its memory, each rollout would look like an outage.
                let new = samples.iter().filter(|(task, _)| !last.contains_key(task));
                each.extend(new.map(|(task, sample)| (*task, 0, sample.memory)));
                let tasks = each.into_iter().take(HEARTBEAT_TASKS_MAX);
                let tasks = tasks.map(|used| with_limits(used, last, &samples, now)).collect();
                self.news.send_replace(Some(w::UsageOfTasks { tasks }));
            }
            if earlier.len() == NODE_SAMPLES
                && let Some(before) = earlier.pop_front()
            {
                let each = usage_since(&before, &samples, now);
                let node = node_use(&each, hardware::cpus(), hardware::memory());
                self.node.send_replace(Some(node));
            }
            earlier.push_back(with_time(samples, now));
            tokio::time::sleep(NODE_EVERY).await;
        }
    }

    /// The CPU time and memory of each task at this moment: the sum of its running containers.
    async fn sample(&self) -> BTreeMap<TaskId, UsageSample> {
        let runtime = self.runtime.clone();
        let samples = blocking(move || {
            let running =
                (runtime.list().into_iter()).filter(|i| matches!(i.state, ContainerState::Running { .. }));
            let samples = running.filter_map(|info| Some((task_of(&info.id)?, runtime.stats(&info.id)?)));
            let mut sums = BTreeMap::<_, UsageSample>::new();
            for (task, own) in samples {
                let sum = sums.entry(task).or_default();
                sum.cpu_ns += own.cpu_ns;
                sum.memory += own.memory;
                sum.cpu_limit += own.cpu_limit;
                sum.throttling.ns += own.throttled_ns;
                sum.throttling.periods += own.throttled_periods;
                sum.memory_kills += own.memory_kills;
            }
            sums
        });
        samples.await.unwrap_or_default()
    }
}

fn to_wire((task, nano_cpus, memory_bytes): (TaskId, u64, u64)) -> w::TaskUsage {
    w::TaskUsage {
        task: task.to_string(),
        nano_cpus,
        memory_bytes,
        ..w::TaskUsage::default()
    }
}

/// The use of a task, and how its limits have hit it.
fn with_limits(
    used: (TaskId, u64, u64),
    before: &BTreeMap<TaskId, (Timestamp, UsageSample)>,
    samples: &BTreeMap<TaskId, UsageSample>,
    now: Timestamp,
) -> w::TaskUsage {
    let sample = samples.get(&used.0).copied().unwrap_or_default();
    let throttled = before.get(&used.0).map_or(0, |(at, earlier)| {
        let passed_ns = u64::try_from(now.since(*at).as_nanos()).unwrap_or(u64::MAX);
        sample.throttling.share_since(earlier.throttling, passed_ns)
    });
    w::TaskUsage {
        cpu_limit: sample.cpu_limit,
        throttled,
        memory_kills: sample.memory_kills,
        ..to_wire(used)
    }
}

/// Adds the present time to samples, so that they can be compared with later ones.
fn with_time(
    samples: BTreeMap<TaskId, UsageSample>,
    now: Timestamp,
) -> BTreeMap<TaskId, (Timestamp, UsageSample)> {
    samples
        .into_iter()
        .map(|(id, sample)| (id, (now, sample)))
        .collect()
}
