//! A leader whose state is that of an earlier release converts it, or hands over to a manager of that release.

use std::sync::Arc;
use std::time::{Duration, Instant};

use manager_core::nodes::members::MemberChange;
use manager_core::upgrade::{self, ManagerAnswer, OldStateView, UpgradeStep};
use model::Level;

use crate::dispatcher::{Dispatcher, while_leading};
use crate::leader::write_queue::{WriteError, WriteQueue};
use crate::raft::ProposeError;

/// Pause between two steps. No event reports that a manager runs another program.
const PAUSE: Duration = Duration::from_millis(200);
/// Maximum number of attempts to write the conversion in one step. An attempt fails if an agent reports at the same moment.
const ATTEMPTS_MAX: u32 = 16;

/// Takes the steps whenever this manager is the leader. Returns when the state is converted, or the Raft log has stopped.
pub(crate) async fn run(writer: Arc<WriteQueue>, dispatcher: Arc<Dispatcher>) {
    let lead = || async {
        let began = Instant::now();
        let mut told = String::new();
        loop {
            if let Err(error) = step(&writer, &dispatcher, began.elapsed(), false).await
                && told != error.to_string()
            {
                told = error.to_string();
                tracing::warn!("{told}");
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    tokio::select! {
        biased;
        () = writer.log.converted() => {}
        () = while_leading(&writer.log, |_| writer.set_wait_for_conversion(None), lead) => {}
    }
}

/// Converts the state for an operator, without the wait for other managers. Converted state stays as it is.
///
/// # Errors
/// [`WriteError::Refused`] with the hosts without which the conversion would do harm.
pub(crate) async fn convert_now(writer: &WriteQueue, dispatcher: &Dispatcher) -> Result<(), WriteError> {
    step(writer, dispatcher, Duration::ZERO, true).await
}

async fn step(
    writer: &WriteQueue,
    dispatcher: &Dispatcher,
    has_led: Duration,
    is_requested: bool,
) -> Result<(), WriteError> {
    let log = &writer.log;
    // An earlier leader may have converted the state.
    log.confirm().await?;
    if !upgrade::is_old(&log.read()) {
        return Ok(());
    }
    let (last, matched) = log.matched();
    let mut voters = log.members();
    voters.retain(|(.., votes)| *votes);
    let answers = voters.iter().map(|(raft_id, node, address, _)| {
        let has_whole_log = matched.get(node).is_some_and(|index| *index >= last);
        async move {
            let status = match *raft_id == log.raft_id() {
                true => log.status(false).await.ok(),
                false => log.connections().status(*node, address, false).await,
            };
            let answer = status.map(|status| ManagerAnswer {
                level: Level::new(status.level),
                has_whole_log,
            });
            (*node, answer)
        }
    });
    let view = OldStateView {
        voters: futures::future::join_all(answers).await.into_iter().collect(),
        reported: dispatcher.descriptions.nodes_with_stored_volumes(),
        has_led,
        is_requested,
    };
    let _turn = writer.turn().await;
    let mut attempt = 1;
    loop {
        let next = upgrade::next_step(&log.with_calendar(log.read()), &view, log.now());
        match next {
            UpgradeStep::Convert(txn) if txn.is_empty() => return Ok(()),
            UpgradeStep::Convert(txn) => {
                crash::point("leader.before_conversion");
                match log.propose(txn).await {
                    Err(ProposeError::Stale(_)) if attempt < ATTEMPTS_MAX => attempt += 1,
                    written => return Ok(written.map(drop)?),
                }
            }
            UpgradeStep::HandOver(node) => {
                for (to, ..) in voters.iter().filter(|(_, member, ..)| *member == node) {
                    tracing::info!(%node, "asking a manager of the earlier release to lead until it is upgraded");
                    // An error means that openraft has stopped.
                    let _ = log.change(&MemberChange::Transfer { to: *to }, "").await;
                }
                return Ok(());
            }
            UpgradeStep::Wait(refusal) => {
                writer.set_wait_for_conversion(Some(refusal.clone()));
                return Err(refusal.into());
            }
        }
    }
}
