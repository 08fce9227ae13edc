//! The duties of nodes for the copies of volumes, and their reports.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use manager_core::volumes::replication::{self, VolumeReports};
use manager_core::{Admitted, Refusal, State, admit};
use model::NodeId;
use model::object::{ORDERS_MAX, Volume};
use model::spec::{NODE_VOLUMES_MAX, check_name};
use model::volume_duty::{NodeVolumeReports, VolumeReport};
use parking_lot::{Mutex, MutexGuard};
use proto::dispatch as wire;
use tokio::sync::Notify;
use tonic::Status;

use super::{Sessions, while_leading};
use crate::raft::LogEvent;

/// Pause before duties go again to a node whose queue of session messages was full.
const RETRY: Duration = Duration::from_millis(50);
/// Maximum length of a text in a report, in bytes. Errors become part of the state.
const TEXT_MAX: usize = 1_000;

/// What the nodes have reported about volumes to this leader.
pub(crate) struct ClusterVolumes {
    sessions: Arc<Sessions>,
    reports: Mutex<VolumeReports>,
    /// Notified when a report may have consequences.
    pub(crate) reported: Notify,
}

impl ClusterVolumes {
    pub(super) fn new(sessions: Arc<Sessions>) -> Self {
        Self {
            reports: Mutex::new(VolumeReports::new(sessions.log.now())),
            reported: Notify::new(),
            sessions,
        }
    }

    /// The reports. They are current only while this manager leads.
    pub(crate) fn reports(&self) -> MutexGuard<'_, VolumeReports> {
        self.reports.lock()
    }

    /// Whether this manager leads, and has only reports of its present leadership.
    pub(crate) fn has_reports(&self) -> bool {
        self.sessions.require_leadership().is_ok()
    }

    /// Refuses a request that gives a volume a size below the use that its home has reported, and warns about each protection that the
    /// request weakens. Every write and every preview of a user passes here.
    pub(crate) fn reviewed(&self, state: &State, mut admitted: Admitted) -> Result<Admitted, Refusal> {
        let used = |volume: &Volume| Some(self.reports().get(volume.home?, &volume.name)?.used);
        admit::check_sizes(state, &admitted, |volume| used(volume).unwrap_or_default())?;
        let mut weakened = replication::weakened(state, &admitted.txn, &admitted.leaving_volumes);
        weakened.retain(|text| !admitted.warnings.contains(text));
        admitted.warnings.extend(weakened);
        Ok(admitted)
    }

    /// Removes the reports of an earlier leadership.
    pub(super) fn forget_all(&self) {
        *self.reports() = VolumeReports::new(self.sessions.log.now());
    }

    /// Notes that the nodes without a session have been silent since this leader lost its quorum.
    pub(super) fn note_outage(&self, lost_at: model::Timestamp) {
        let heard_until = lost_at + manager_core::nodes::node_health::STALE_LEADER_MAX;
        // The lock comes first, so that a session which begins meanwhile removes the note.
        let (mut reports, state) = (self.reports(), self.sessions.log.read());
        let (nodes, now) = (self.sessions.nodes(), self.sessions.uptime());
        for node in state.nodes().filter(|node| !nodes.watch.is_heard(node.id, now)) {
            reports.note_unheard(node.id, heard_until);
        }
    }

    /// Replaces the reports of a node.
    pub(crate) fn report(&self, node: NodeId, request: wire::ReportVolumesRequest) -> Result<(), Status> {
        let volumes = bounded(request.volumes.into_iter())?;
        // The lock comes before the check, so that no report of an old session is stored after a new session has removed them.
        let mut reports = self.reports();
        self.sessions.check(node, &request.session)?;
        let is_news = reports.record(node, volumes, self.sessions.log.now());
        let starts = request
            .epoch_starts
            .into_iter()
            .map(|(name, start)| (name, start.into()));
        if reports.record_epoch_starts(node, starts.collect()) || is_news {
            self.reported.notify_one();
        }
        Ok(())
    }
}

/// Reads reports, and leaves out or cuts what no agent sends.
fn bounded(
    volumes: impl ExactSizeIterator<Item = (String, wire::VolumeReport)>,
) -> Result<NodeVolumeReports, Status> {
    if volumes.len() > NODE_VOLUMES_MAX {
        return Err(Status::invalid_argument(format!(
            "a node can report at most {NODE_VOLUMES_MAX} volumes"
        )));
    }
    let read = |(name, report): (String, wire::VolumeReport)| {
        let mut report = VolumeReport::from(report);
        // The orders and one handover.
        report.results.truncate(ORDERS_MAX + 1);
        report.results.shrink_to_fit();
        let checksums = report
            .sealed
            .iter_mut()
            .chain(&mut report.copy)
            .map(|contents| &mut contents.checksum);
        let texts = (report.results.iter_mut().map(|result| &mut result.error))
            .chain(report.progress.iter_mut().map(|progress| &mut progress.activity))
            .chain(checksums)
            .chain([
                &mut report.problem,
                &mut report.hindrance,
                &mut report.missing_disk,
            ]);
        for text in texts.filter(|text| text.len() > TEXT_MAX) {
            *text = text[..text.floor_char_boundary(TEXT_MAX)].to_owned();
        }
        (name, report)
    };
    Ok(volumes
        .filter(|(name, _)| check_name("volume", name).is_ok())
        .map(read)
        .collect())
}

/// Sends each node its duties when they change, whenever this manager is the leader. Returns when the Raft log has stopped.
pub(super) async fn send_duties(sessions: Arc<Sessions>) {
    while_leading(&sessions.log, |_| {}, || lead(&sessions)).await;
}

async fn lead(sessions: &Sessions) {
    let mut subscription = sessions.log.subscribe();
    let mut waiting: BTreeSet<NodeId> = sessions.active_nodes();
    loop {
        waiting.retain(|node| !sessions.send_duties(*node));
        let event = tokio::select! {
            event = subscription.next() => event,
            () = tokio::time::sleep(RETRY), if !waiting.is_empty() => continue,
        };
        match event {
            Some(LogEvent::Applied(changes)) => waiting.extend(replication::nodes_with_new_assignments(
                &sessions.log.read(),
                &changes,
            )),
            Some(LogEvent::Replaced) => waiting.extend(sessions.active_nodes()),
            None => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_have_bounds() {
        let result = wire::WorkResult {
            error: "€".repeat(TEXT_MAX),
            ..Default::default()
        };
        let long = wire::VolumeReport {
            problem: "x".repeat(2 * TEXT_MAX),
            results: vec![result; 50],
            ..Default::default()
        };
        let read =
            bounded([("data".to_owned(), long.clone()), ("../data".to_owned(), long)].into_iter()).unwrap();
        let sizes = |report: &VolumeReport| {
            (
                report.problem.len(),
                report.results.len(),
                report.results[0].error.len(),
            )
        };
        assert_eq!(
            Vec::from_iter(read.values().map(sizes)),
            [(TEXT_MAX, ORDERS_MAX + 1, 999)]
        );
        let many =
            |count: usize| bounded((0..count).map(|n| (format!("v{n}"), wire::VolumeReport::default())));
        assert!(many(NODE_VOLUMES_MAX).is_ok() && many(NODE_VOLUMES_MAX + 1).is_err());
    }
}
