//! Writes the steps of the round of reboots.

use std::sync::Arc;
use std::time::Duration;

use manager_core::{Admitted, reboots};
use model::object::Object;

use super::problem_loop::ProblemWatch;
use super::write_queue::WriteQueue;
use crate::dispatcher::while_leading;

/// Time between two looks at a round in progress.
const TICK: Duration = Duration::from_millis(500);

/// Drives the round whenever this manager is the leader. Returns when the Raft log has stopped.
pub(crate) async fn run(writer: Arc<WriteQueue>, problems: Arc<ProblemWatch>) {
    while_leading(&writer.log, |_| (), || lead(&writer, &problems)).await;
}

async fn lead(writer: &WriteQueue, problems: &ProblemWatch) {
    loop {
        let (state, changes) = writer.log.read_and_subscribe();
        let has_work =
            (state.reboot_round()).is_some_and(|round| round.is_running() || round.notes.is_some());
        if !has_work {
            drop(state);
            changes
                .wait_for(None, |object| matches!(object, Object::Cluster(_)))
                .await;
            continue;
        }
        let facts = (problems.reboot_facts())
            .filter(|facts| !reboots::plan(&state, facts, writer.log.now()).is_empty());
        drop((state, changes));
        if let Some(facts) = facts {
            let written = writer.write(move |state, now, _| {
                Ok(Admitted {
                    txn: reboots::plan(state, &facts, now),
                    ..Admitted::default()
                })
            });
            if let Err(error) = written.await {
                tracing::warn!(%error, "cannot write the next step of the round of reboots: trying again");
            }
        }
        tokio::time::sleep(TICK).await;
    }
}
