//! Sends the statuses of tasks to the manager.

use std::time::{Duration, Instant};

use proto::dispatch as w;

use crate::manager_session::ManagerSession;
use crate::tasks::StatusQueue;

/// Longest pause between two reports of task statuses.
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Sends new task statuses to the manager. Returns when the manager rejects a report or does not answer.
///
/// For each report, the managers write one entry to the Raft log and check the cluster once. So while several tasks
/// change, a pause follows each report that is as long as the report took. If many containers start at once, the next
/// report contains the statuses of many of them.
pub(super) async fn run(statuses: &StatusQueue, mut manager: ManagerSession) -> tonic::Status {
    loop {
        statuses.wait_until_due().await;
        let batch = statuses.batch();
        let began = Instant::now();
        let updates = batch.iter().map(|(id, status)| w::TaskUpdate {
            task: id.to_string(),
            status: Some(status.into()),
        });
        let request = w::UpdateTaskStatusRequest {
            session: manager.session.clone(),
            updates: updates.collect(),
        };
        crash::point("agent.before_report");
        if let Err(status) = manager.client.update_task_status(request).await {
            return status;
        }
        crash::point("agent.after_report");
        statuses.acknowledge(&batch);
        if statuses.is_busy(&batch) {
            let pause = began.elapsed().min(PAUSE_MAX);
            tokio::time::sleep(pause.max(statuses.pause_for_starts())).await;
        }
    }
}
