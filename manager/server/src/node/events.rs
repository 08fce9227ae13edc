//! Reports the events of the cluster to clients of this host.

use std::time::Duration;

use manager_core::events::{ClusterEvent, changes_between, events};

use super::Manager;
use crate::membership::Membership;
use crate::raft::LogEvent;

/// Pause before the next look for a log after the last one was closed.
const PAUSE: Duration = Duration::from_millis(200);

impl Manager {
    /// Calls `report` with the events of each change of the cluster while this host is a manager. Needs a runtime with several threads,
    /// because `report` may block. Never returns.
    ///
    /// `report` also gets the index of the log entry, which is the same on all managers. It is absent if the events only sum up entries
    /// that this manager has missed, and that the leader has reported.
    pub async fn report_events(&self, report: impl Fn(Vec<ClusterEvent>, Option<u64>)) {
        let report_all = |events: Vec<ClusterEvent>, entry: Option<u64>| {
            if !events.is_empty() {
                tokio::task::block_in_place(|| report(events, entry));
            }
        };
        let mut membership = self.membership();
        loop {
            let Some(log) = self.cluster().map(|cluster| cluster.log.clone()) else {
                if membership.changed().await.is_err() {
                    return std::future::pending().await;
                }
                continue;
            };
            let (mut known, mut subscription) = log.read_and_subscribe();
            drop(log);
            while let Some(event) = subscription.next().await {
                let Some(log) = self.cluster().map(|cluster| cluster.log.clone()) else {
                    break;
                };
                match event {
                    LogEvent::Applied(changes) => {
                        crate::restart_counts::count(&changes);
                        report_all(events(&changes), Some(changes.index));
                    }
                    LogEvent::Replaced => {
                        let changes = changes_between(&known, &log.read());
                        let leads = log.leader().is_some_and(|(leader, _)| leader == self.node_id());
                        report_all(events(&changes), leads.then_some(changes.index));
                    }
                }
                known = log.read();
            }
            // The log is closed: this host left the cluster, is a worker now, or the daemon stops.
            tokio::time::sleep(PAUSE).await;
            let is_manager = |m: &Membership| *m == Membership::Manager;
            if self.cluster().is_none() && membership.wait_for(is_manager).await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}
