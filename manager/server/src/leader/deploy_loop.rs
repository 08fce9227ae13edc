//! Writes the results of deploys. While none is open, only the change of a stack causes work.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use manager_core::deploys;
use model::object::{DeployResult, Object};
use tokio::time::sleep;

use super::write_queue::WriteQueue;
use crate::dispatcher::while_leading;

/// Time between two looks at the deadlines, and the pause after a failed write.
pub(crate) const TICK: Duration = Duration::from_secs(1);
/// The loop rests this many times as long as it has worked, so that large stacks do not slow their own start.
const REST_FACTOR: u32 = 20;

/// Judges the deploys whenever this manager is the leader. Returns when the Raft log has stopped.
pub(crate) async fn run(writer: Arc<WriteQueue>) {
    while_leading(&writer.log, |_| (), || lead(&writer)).await;
}

async fn lead(writer: &WriteQueue) {
    let log = &writer.log;
    loop {
        let (state, changes) = log.read_and_subscribe();
        let (now, began) = (log.now(), Instant::now());
        if !deploys::plan(&state, now).txn.is_empty() {
            if let Err(error) = writer.write(|state, now, _| Ok(deploys::plan(state, now))).await {
                tracing::debug!(%error, "the results of deploys are written later");
                sleep(TICK).await;
            }
            continue;
        }
        let awaited = BTreeSet::from_iter(deploys::open(&state).flat_map(|r| &r.awaited).copied());
        let has_deadline = deploys::open(&state).any(|r| r.result == DeployResult::Running);
        let success = deploys::next_success_at(&state, now).map(|at| at.since(now));
        let pause = success.into_iter().chain(has_deadline.then_some(TICK)).min();
        drop(state);
        sleep((began.elapsed() * REST_FACTOR).min(TICK)).await;
        let matters = |object: &Object| match object {
            Object::Stack(_) => true,
            Object::Node(_) => !awaited.is_empty(),
            Object::Service(service) => awaited.contains(&service.id),
            Object::Task(task) => awaited.contains(&task.service),
            _ => false,
        };
        changes.wait_for(pause, matters).await;
    }
}
