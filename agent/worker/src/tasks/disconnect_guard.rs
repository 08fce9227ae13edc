//! Stops tasks that must not run for long without a manager. After a restart of the agent, this is necessary until each
//! task has a worker again.

use std::collections::BTreeSet;
use std::time::Duration;

use model::spec::OnDisconnect;
use model::{TaskId, Timestamp};
use runtime::Runtime;
use tokio::sync::watch;

use crate::clock::boottime;
use crate::container_labels::task_of;
use crate::leases::limited_containers;
use crate::manager_contact::ManagerAbsence;

/// Stops containers of an earlier agent when they have run without a manager for as long as their service allows. The
/// caller ends this function at the first assignments, because then every task has a worker.
///
/// Tasks in `watched` already have a worker, which stops them in time.
pub(super) async fn run(
    runtime: Runtime,
    mut absence: watch::Receiver<ManagerAbsence>,
    watched: BTreeSet<TaskId>,
) {
    loop {
        let since = absence.borrow_and_update().since;
        let mut next: Option<Timestamp> = None;
        for (id, after) in limited_containers(&runtime) {
            let Some(since) = since else { break };
            if task_of(&id).is_some_and(|id| watched.contains(&id)) {
                continue;
            }
            let rule = OnDisconnect::StopAfter(after);
            let gone = boottime().since(since);
            if !rule.stops(gone) {
                next = Some(next.map_or(since + after, |n| n.min(since + after)));
                continue;
            }
            tracing::warn!(
                task = id,
                "stopping a task, because this node could not reach a manager for {} s (on-disconnect)",
                gone.as_secs()
            );
            let grace = rule.grace(Duration::MAX, gone);
            let runtime = runtime.clone();
            tokio::spawn(async move {
                if let Err(error) = runtime.stop(&id, libc::SIGTERM, grace).await {
                    tracing::error!(%error, task = id, "cannot stop a task that must not run without a manager");
                }
            });
        }
        let pause = async {
            match next {
                Some(at) => tokio::time::sleep(at.since(boottime()).max(Duration::from_millis(10))).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            changed = absence.changed() => if changed.is_err() { return },
            () = pause => {}
        }
    }
}
