//! Writes the decisions about the copies of volumes: the steps of moves and restores, standbys, failovers and due backups.

use std::sync::Arc;
use std::time::Duration;

use manager_core::volumes::replication;
use manager_core::{Action, State, Txn};
use model::NodeId;
use model::object::{Object, WorkKind};

use crate::clock::sleep_until;
use crate::dispatcher::{ClusterVolumes, Sessions, while_leading};
use crate::leader::write_queue::WriteQueue;
use crate::raft::{Log, LogEvent, ProposeError};

/// Pause after the Raft log has refused a plan, or no quorum has confirmed the leader.
const RETRY: Duration = Duration::from_millis(500);
/// Longest time between two looks whether a pulse is due. No pulse is due sooner after a change of the settings.
const PULSE_LOOK: Duration = Duration::from_secs(5);

/// Plans the upkeep of volumes whenever this manager is the leader. Returns when the Raft log has stopped.
pub(crate) async fn run(writer: Arc<WriteQueue>, sessions: Arc<Sessions>, volumes: Arc<ClusterVolumes>) {
    while_leading(&writer.log, |_| {}, || lead(&writer, &sessions, &volumes)).await;
}

async fn lead(writer: &WriteQueue, sessions: &Sessions, volumes: &ClusterVolumes) {
    let log = &writer.log;
    let term = log.role().borrow().term;
    // The leader must know everything that earlier leaders committed, and have no report of an earlier term.
    while log.confirm().await.is_err() {
        tokio::time::sleep(RETRY).await;
    }
    sessions.wait_until_ready(term).await;
    // After an entry of its own, even a leader that has restarted within its term has applied all earlier ones.
    if replication::next_pulse(&log.read()).is_some() {
        while log.propose(Txn::default()).await.is_err() {
            tokio::time::sleep(RETRY).await;
        }
        if let Some(end) = log.last_leadership() {
            end.apply(&log.read(), &mut volumes.reports());
        }
    }
    tokio::select! {
        () = write_plans(writer, volumes) => {}
        () = write_pulses(log) => {}
    }
}

/// Writes an empty entry whenever the log has been quiet for too long. It needs no turn, so no plan delays it. Never returns.
async fn write_pulses(log: &Log) {
    loop {
        let wait = replication::next_pulse(&log.read()).map_or(PULSE_LOOK, |at| at.since(log.now()));
        if !wait.is_zero() {
            tokio::time::sleep(wait.min(PULSE_LOOK)).await;
        } else if log.propose(Txn::default()).await.is_err() {
            tokio::time::sleep(RETRY).await;
        }
    }
}

async fn write_plans(writer: &WriteQueue, volumes: &ClusterVolumes) {
    let log = &writer.log;
    let mut subscription = log.subscribe();
    loop {
        // A plan reserves space on disks, so it needs the turn.
        let turn = writer.turn().await;
        while subscription.try_next().is_some() {}
        let plan = replication::plan(&log.with_calendar(log.read()), &mut volumes.reports(), log.now());
        if !plan.txn.is_empty() {
            let failovers = failovers(&log.read(), &plan.txn);
            crash::point("leader.before_volume_commit");
            let written = log.propose(plan.txn).await;
            crash::point("leader.after_volume_commit");
            drop(turn);
            match written {
                Ok(_) => failovers.iter().for_each(|line| tracing::warn!("{line}")),
                Err(ProposeError::Stale(_)) => {}
                Err(error) => {
                    tracing::warn!(
                        "the leader could not write its decisions about volumes to the Raft log: {error}"
                    );
                    tokio::time::sleep(RETRY).await;
                }
            }
            continue;
        }
        drop(turn);
        loop {
            tokio::select! {
                event = subscription.next() => match event {
                    Some(LogEvent::Applied(changes)) if !replication::concerns(&log.read(), &changes) => {}
                    Some(_) => break,
                    None => return,
                },
                () = volumes.reported.notified() => break,
                () = sleep_until(plan.wake, log.now()) => break,
            }
        }
    }
}

/// A line for the log about each volume that a transaction gives to a standby.
fn failovers(state: &State, txn: &Txn) -> Vec<String> {
    let host = |node: Option<NodeId>| Some(state.node(node?)?.description.hostname.clone());
    let line = |action: &Action| {
        let Action::Put(Object::Volume(new)) = action else {
            return None;
        };
        let old = state.volume(&new.name)?;
        let mut outcomes = new.upkeep.outcomes.iter();
        let failover = outcomes.find(|o| o.kind == WorkKind::Failover && !old.upkeep.outcomes.contains(o))?;
        Some(format!(
            "volume {} has failed over from {} to {}, whose copy lacks up to {:.1} s of writes: see rswarm volume history",
            new.name,
            host(old.home)?,
            host(new.home)?,
            failover.time.as_secs_f64()
        ))
    };
    txn.actions.iter().filter_map(line).collect()
}
