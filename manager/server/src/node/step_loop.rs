//! Takes the later steps of deploys, with the rights of their authors.

use std::sync::Arc;
use std::time::Duration;

use manager_core::admit::steps::{self, StepTurn};
use manager_core::{Admitted, State};
use model::object::{Object, Stack};
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::Manager;
use crate::dispatcher::while_leading;
use crate::leader::write_queue::WriteQueue;
use crate::raft::{LogEvent, Subscription};

/// The call whose checks and audit record each step has.
const DEPLOY: &str = "/rswarm.control.Control/DeployStack";
/// Time between two looks at the deadlines, and the pause after a failed write.
const TICK: Duration = Duration::from_secs(1);

/// Takes the due steps whenever this manager is the leader. Returns when the Raft log has stopped.
pub(super) async fn run(manager: Manager, writer: Arc<WriteQueue>) {
    while_leading(&writer.log, |_| (), || lead(&manager, &writer)).await;
}

async fn lead(manager: &Manager, writer: &WriteQueue) {
    loop {
        let (state, mut changes) = writer.log.read_and_subscribe();
        let now = writer.log.now();
        let open = Vec::from_iter(
            state
                .stacks()
                .filter(|stack| stack.steps.is_some())
                .map(|stack| (stack.clone(), steps::turn(&state, stack, now))),
        );
        drop(state);
        let has_steps = !open.is_empty();
        for (stack, turn) in open {
            if let Err(error) = advance(manager, writer, stack, turn).await {
                tracing::debug!(%error, "the next step of a deploy is taken later");
                sleep(TICK).await;
            }
        }
        let pause = if has_steps { TICK } else { Duration::MAX };
        let _ = timeout(pause, next_change(&mut changes, has_steps)).await;
    }
}

/// The record of a stack, unless it has changed since it was `seen`. Another deploy has another author.
fn unchanged<'a>(state: &'a State, seen: &Stack) -> Option<&'a Arc<Stack>> {
    state
        .stack(&seen.name)
        .filter(|stack| stack.meta.version == seen.meta.version)
}

async fn advance(
    manager: &Manager,
    writer: &WriteQueue,
    seen: Arc<Stack>,
    turn: StepTurn,
) -> Result<(), Status> {
    let author = seen.results.last().and_then(|record| record.author.clone());
    let why = match (turn, author) {
        (StepTurn::Wait, _) => return Ok(()),
        (StepTurn::GiveUp(why), _) => why,
        (StepTurn::Take, None) => Some("its author is not known".to_owned()),
        (StepTurn::Take, Some(author)) => {
            let own = seen.clone();
            let written =
                manager.write_as_author(&author, (seen.name.as_str(), DEPLOY), move |state, now, ids| {
                    let Some(stack) = unchanged(state, &own) else {
                        return Ok(Admitted::default());
                    };
                    steps::take_next(state, stack, now, ids)
                });
            let Err(refusal) = written.await? else {
                return Ok(());
            };
            Some(steps::reason_for(&refusal))
        }
    };
    let written = writer.write(move |state, _, _| {
        let ended = unchanged(state, &seen).map(|stack| steps::give_up(state, stack, why.as_deref()));
        Ok(ended.unwrap_or_default())
    });
    written.await?;
    Ok(())
}

/// Waits until a stack changes, or anything else that the stored steps may await.
async fn next_change(changes: &mut Subscription, has_steps: bool) {
    let matters = |object: &Object| match object {
        Object::Stack(_) => true,
        Object::Service(_) | Object::Volume(_) => has_steps,
        _ => false,
    };
    while let Some(LogEvent::Applied(entry)) = changes.next().await {
        if entry.items.iter().any(|c| c.after.as_ref().is_some_and(matters)) {
            return;
        }
    }
}
