//! Takes failed atomic deploys back, with the rights of their authors.

use std::sync::Arc;
use std::time::{Duration, Instant};

use manager_core::admit::atomic;
use model::object::{DeployRecord, Key};
use tokio::time::{sleep, timeout};

use super::Manager;
use crate::dispatcher::while_leading;
use crate::leader::write_queue::WriteQueue;
use crate::raft::LogEvent;

/// The call whose checks apply. That of a user's rollback would pause a following, and so hold back the next commit.
const CALL: &str = "/rswarm.control.Control/DeployStack";
/// The pause after a failed write.
const PAUSE: Duration = Duration::from_secs(1);
/// Longest time for which a passing fault delays a rollback. Other stacks wait meanwhile.
const PATIENCE: Duration = Duration::from_secs(30);

/// Works whenever this manager is the leader. Returns when the Raft log has stopped.
pub(super) async fn run(manager: Manager, writer: Arc<WriteQueue>) {
    while_leading(&writer.log, |_| (), || lead(&manager, &writer)).await;
}

async fn lead(manager: &Manager, writer: &WriteQueue) {
    loop {
        let (state, mut changes) = writer.log.read_and_subscribe();
        let next = state
            .stacks()
            .flat_map(|stack| {
                stack
                    .results
                    .iter()
                    .filter_map(move |record| Some((atomic::due_at(record)?, stack, record)))
            })
            .min_by_key(|(at, ..)| *at)
            .map(|(at, stack, record)| (at, stack.name.clone(), record.clone()));
        drop(state);
        let now = writer.log.now();
        let pause = match next {
            Some((at, stack, record)) if at <= now => {
                drop(changes);
                settle(manager, writer, stack, &record).await;
                continue;
            }
            Some((at, ..)) => at.since(now),
            None => Duration::MAX,
        };
        let change_of_stack = async {
            while let Some(LogEvent::Applied(entry)) = changes.next().await {
                if entry
                    .items
                    .iter()
                    .any(|change| matches!(change.key, Key::Stack(_)))
                {
                    return;
                }
            }
        };
        let _ = timeout(pause, change_of_stack).await;
    }
}

/// Writes the rollback, or the reason why there is none.
async fn settle(manager: &Manager, writer: &WriteQueue, stack: String, record: &DeployRecord) {
    let (began, revision) = (Instant::now(), record.revision);
    let why = loop {
        let Some(author) = &record.author else {
            break "the rights of its author have ended".to_owned();
        };
        let name = stack.clone();
        let written = manager.write_as_author(author, (&stack, CALL), move |state, now, ids| {
            atomic::take_back(state, (&name, revision), now, ids)
        });
        match written.await {
            Ok(Ok(_)) => return,
            Ok(Err(refusal)) => break refusal.to_string(),
            Err(status) if began.elapsed() >= PATIENCE => break status.message().to_owned(),
            Err(_) => sleep(PAUSE).await,
        }
    };
    let written =
        writer.write(move |state, now, _| Ok(atomic::give_up(state, (&stack, revision), &why, now)));
    if let Err(error) = written.await {
        tracing::debug!(%error, "the result of an atomic deploy is written later");
        sleep(PAUSE).await;
    }
}
