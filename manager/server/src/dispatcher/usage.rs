//! Keeps the past use of services and nodes. The leader sums the reports of the nodes, and the other managers copy its sums.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use manager_core::traffic::TrafficReport;
use manager_core::traffic::autoscale::TaskUsage;
use manager_core::traffic::usage::{LimitEffects, PastUse, PresentUse, SeriesId, StepUse, UsageSpan};
use model::{Bytes, NanoCpus, NodeId, TaskId};
use parking_lot::Mutex;
use proto::control::CopyUsageRequest;
use proto::control::usage_client::UsageClient;

use super::while_leading;
use crate::clock::wall_clock;
use crate::raft::Log;

/// Time limit for one call that copies sums.
const COPY_LIMIT: Duration = Duration::from_secs(5);
/// Time after the end of a step at which the leader sums it, in milliseconds. A timer that fires early stays in the same step.
const SUM_DELAY_MS: u64 = 100;
/// Time after the end of a step at which the other managers copy it, in milliseconds.
const COPY_DELAY_MS: u64 = 1_000;

/// The data of the charts.
pub(crate) struct UsageHistory {
    log: Arc<Log>,
    present: Mutex<PresentUse>,
    past: Mutex<Arc<PastUse>>,
}

impl UsageHistory {
    pub(super) fn new(log: Arc<Log>) -> Self {
        Self {
            log,
            present: Mutex::default(),
            past: Mutex::default(),
        }
    }

    /// The steps that have ended.
    pub(crate) fn past(&self) -> Arc<PastUse> {
        self.past.lock().clone()
    }

    /// The CPU and memory that the tasks of each node used at its last report to this leader.
    pub(crate) fn of_nodes(&self) -> BTreeMap<NodeId, (NanoCpus, Bytes)> {
        self.present.lock().of_nodes()
    }

    /// Stores the report of `node` about the CPU and memory use of its tasks.
    pub(crate) fn report_tasks(&self, node: NodeId, used: impl Iterator<Item = (TaskId, TaskUsage)>) {
        self.present.lock().take_tasks(&self.log.read(), node, used);
    }

    /// Stores the report of `node` about the limits of its tasks.
    pub(crate) fn report_limits(&self, node: NodeId, hit: impl Iterator<Item = (TaskId, LimitEffects)>) {
        self.present.lock().take_limits(&self.log.read(), node, hit);
    }

    /// Adds the requests that the proxy of `node` received.
    pub(crate) fn report_traffic(&self, node: NodeId, report: &TrafficReport) {
        self.present.lock().take_traffic(node, report);
    }

    /// Sums or copies each step. Returns when the Raft log has stopped.
    pub(super) async fn run(self: Arc<Self>) {
        let begin = |_| *self.present.lock() = PresentUse::default();
        tokio::select! {
            () = while_leading(&self.log, begin, || self.lead()) => {}
            () = self.follow() => {}
        }
    }

    async fn lead(&self) {
        loop {
            let began = Instant::now();
            next_step(SUM_DELAY_MS).await;
            let frame = self.present.lock().end_step(&self.log.read(), began.elapsed());
            if let Some(frame) = frame {
                Arc::make_mut(&mut self.past.lock()).push(frame, wall_clock());
            }
        }
    }

    /// Copies everything once, also as a leader that has just started, and then each new step from the leader.
    async fn follow(&self) {
        let (mut role, mut has_all) = (self.log.role(), false);
        while let Ok(now) = role
            .wait_for(|role| role.leader_id.is_some())
            .await
            .map(|role| *role)
        {
            let sources = (self.log.members().into_iter())
                .filter(|(id, ..)| *id != self.log.raft_id() && (!has_all || now.leader_id == Some(*id)));
            let is_complete = has_all;
            for (id, node, address, _) in sources.collect::<Vec<_>>() {
                if now.leader || now.leader_id == Some(id) {
                    has_all |= self.copy(node, &address, is_complete).await.is_some();
                }
            }
            next_step(COPY_DELAY_MS).await;
        }
    }

    async fn copy(&self, node: NodeId, address: &str, only_new: bool) -> Option<()> {
        let mut client = UsageClient::new(self.log.connections().shared(node, address));
        for span in [UsageSpan::Hour, UsageSpan::Day] {
            // The newest step that can have a frame.
            let ended = span.step_at(wall_clock()).saturating_sub(1);
            let newest = self
                .past()
                .frames(span, 0)
                .map(|(step, _)| step)
                .rfind(|step| *step <= ended);
            let mut after_step = newest.filter(|_| only_new).unwrap_or(0);
            while after_step < ended {
                let is_day = span == UsageSpan::Day;
                let call = client.copy_usage(CopyUsageRequest { is_day, after_step });
                let frames = tokio::time::timeout(COPY_LIMIT, call)
                    .await
                    .ok()?
                    .ok()?
                    .into_inner()
                    .frames;
                after_step = frames
                    .last()
                    .map_or(ended, |frame| frame.step.max(after_step + 1));
                let mut past = self.past.lock();
                for frame in frames {
                    let used = StepUse {
                        series: frame.series.into_iter().map(SeriesId).collect(),
                        values: frame.values.as_chunks().0.into(),
                    };
                    Arc::make_mut(&mut past).insert(span, frame.step, used);
                }
            }
        }
        Some(())
    }
}

/// Sleeps until `delay_ms` after the end of the present step.
async fn next_step(delay_ms: u64) {
    let step_ms = UsageSpan::Hour.step_ms();
    tokio::time::sleep(Duration::from_millis(
        step_ms - wall_clock().0 % step_ms + delay_ms,
    ))
    .await;
}
