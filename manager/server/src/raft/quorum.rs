//! Functions that need a quorum of the managers: confirming the leader, reading the newest state, and reporting a
//! missing quorum.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use manager_core::State;
use manager_core::nodes::members::quorum;
use manager_core::nodes::node_health::STALE_LEADER_MAX;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::{Instant as _, LinearizerOption};
use proto::raft as w;

use super::transport::connections::SHORT_ANSWER_LIMIT;
use super::{Log, ProposeError, RaftRole};

/// Time without answers from a quorum after which another manager may have become the leader. It is six heartbeats
/// long. Together with the time limit of a status request, it is shorter than the 3 seconds within which an operator
/// gets an answer.
const QUORUM_LATE: Duration = Duration::from_millis(1500);
// The next leader may be elected right after the last answer of a quorum, and counts the silence of nodes from then on.
const _: () = assert!(QUORUM_LATE.as_millis() < STALE_LEADER_MAX.as_millis());
/// Time limit for a quorum to confirm that this manager is the leader. It is short, so that an operator gets an answer
/// within 3 seconds.
const CONFIRM_LIMIT: Duration = Duration::from_millis(1500);
/// Maximum time that a read waits for a leader.
const READ_LIMIT: Duration = Duration::from_secs(12);
/// Time that a call waits for a leader before it counts the managers that answer. Most elections are over then.
const QUORUM_CHECK_AFTER: Duration = Duration::from_millis(1000);
/// Shortest and longest pause between two attempts of a call that found no leader, unless the role changes earlier.
const PAUSE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(50));
/// Time for which the last count of the answering managers is used again.
const COUNT_VALID: Duration = Duration::from_millis(500);
/// Time after a count with a quorum in which only two counts in a row show that the quorum is lost.
const QUORUM_REMEMBERED: Duration = Duration::from_secs(3);
/// Time limit for a count that follows one without a quorum. Each call of a command waits this long, so a distant
/// manager that is back counts only after [`COUNT_VALID`].
const SECOND_COUNT_LIMIT: Duration = Duration::from_millis(300);

/// Time of the last count of the answering managers, and the error if they were no quorum.
pub(super) type QuorumCount = Option<(Instant, Option<ProposeError>)>;

impl Log {
    /// Whether no quorum has answered this manager for so long that a proposal may never be decided.
    pub(crate) fn quorum_is_late(&self) -> bool {
        let metrics = self.metrics();
        let others = metrics
            .membership_config
            .membership()
            .voter_ids()
            .any(|id| id != self.id);
        others
            && metrics
                .last_quorum_acked
                .is_none_or(|at| at.elapsed() > QUORUM_LATE)
    }

    /// Waits until [`Self::quorum_is_late`] is false. Never returns if the Raft log stops before that.
    pub(crate) async fn wait_for_quorum(&self) {
        let mut metrics = self.raft.metrics();
        while self.quorum_is_late() {
            if metrics.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Asks a quorum of the managers to confirm that this manager is the leader. Returns a log index: the cluster state
    /// contains every acknowledged write as soon as the entry with this index is applied.
    ///
    /// # Errors
    /// [`ProposeError`] when this manager is not the leader, or a quorum does not answer in time.
    pub(crate) async fn confirm(&self) -> Result<u64, ProposeError> {
        let none = ProposeError::NotLeader { leader: None };
        let term = self.role.borrow().term;
        // openraft gives the index, and asks nobody while its lease holds. No clock is trusted, because the second check asks a quorum.
        let confirmed = futures::future::join(
            self.raft.ensure_linearizable(LinearizerOption::new(None, true)),
            self.has_no_later_term(term),
        );
        let Ok((read, held)) = tokio::time::timeout(CONFIRM_LIMIT, confirmed).await else {
            return Err(none);
        };
        let read = read.map_err(|e| match e {
            RaftError::APIError(LinearizableReadError::ForwardToLeader(to)) => {
                ProposeError::NotLeader { leader: to.leader_id }
            }
            RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => {
                ProposeError::NotLeader { leader: None }
            }
            RaftError::Fatal(fatal) => ProposeError::Stopped {
                why: fatal.to_string(),
            },
        })?;
        if held { Ok(read.index()) } else { Err(none) }
    }

    /// Returns the cluster state with every write that any manager acknowledged before this call.
    ///
    /// If there is an election, this function waits for its end.
    ///
    /// # Errors
    /// [`ProposeError::NoQuorum`] after about 3 s when too few managers answer; [`ProposeError::NoLeader`] after 12 s.
    pub(crate) async fn read_latest(&self) -> Result<Arc<State>, ProposeError> {
        let began = Instant::now();
        loop {
            let role = *self.role.borrow();
            match self.barrier(role).await {
                Ok(()) => return Ok(self.read()),
                Err(error @ ProposeError::Stopped { .. }) => return Err(error),
                Err(_) if began.elapsed() > QUORUM_LATE && self.waits_for_disk() => {
                    return Err(ProposeError::DiskFull { pending: false });
                }
                Err(_) => self.wait_before_retry(role, began, READ_LIMIT).await?,
            }
        }
    }

    async fn barrier(&self, role: RaftRole) -> Result<(), ProposeError> {
        if role.leader {
            return self.confirm().await.map(drop);
        }
        let none = ProposeError::NotLeader { leader: None };
        let (node, address) = self.leader().ok_or_else(|| none.clone())?;
        let mut roles = self.role();
        // A leader that is cut off never answers, so the read does not wait for it after an election.
        let reply = tokio::select! {
            reply = self.connections.status(node, &address, true) => reply.ok_or(none)?,
            _ = roles.wait_for(|now| *now != role) => return Err(none),
        };
        let wait = self.raft.wait(Some(CONFIRM_LIMIT));
        wait.applied_index_at_least(Some(reply.index), "the acknowledged writes")
            .await
            .map(drop)
            .map_err(|_| ProposeError::NotLeader {
                leader: Some(reply.leader),
            })
    }

    /// Waits before the next attempt of a call that found no leader. `tried` is the role at the start of the last attempt.
    ///
    /// # Errors
    /// [`ProposeError::NoLeader`] after `limit`; [`ProposeError::NoQuorum`] when too few managers answer.
    pub(crate) async fn wait_before_retry(
        &self,
        tried: RaftRole,
        began: Instant,
        limit: Duration,
    ) -> Result<(), ProposeError> {
        if began.elapsed() > QUORUM_CHECK_AFTER
            && let Some(none) = self.missing_quorum().await
        {
            return Err(none);
        }
        if began.elapsed() > limit && self.waits_for_disk() {
            return Err(ProposeError::DiskFull { pending: true });
        }
        if began.elapsed() > limit {
            return Err(ProposeError::NoLeader { waited: limit });
        }
        let mut role = self.role();
        tokio::select! {
            Ok(_) = role.wait_for(|now| *now != tried) => {}
            () = tokio::time::sleep((began.elapsed() / 4).clamp(PAUSE.0, PAUSE.1)) => {}
        }
        Ok(())
    }

    /// The error of the last count of the voters, if that count was just now and found no quorum, and a short second count
    /// finds none either. The missing managers may have come back since.
    pub(crate) async fn still_missing_quorum(&self) -> Option<ProposeError> {
        let (at, error) = self.count.try_lock().ok()?.clone()?;
        let error = error.filter(|_| at.elapsed() < COUNT_VALID)?;
        let again = tokio::time::timeout(SECOND_COUNT_LIMIT, self.count_voters()).await;
        if let Ok(None) = again {
            *self.count.lock().await = None;
        }
        again.unwrap_or(Some(error))
    }

    /// Counts the voters that answer. Returns an error if they are no quorum.
    pub(crate) async fn missing_quorum(&self) -> Option<ProposeError> {
        let mut count = self.count.lock().await;
        if let Some((at, known)) = &*count
            && at.elapsed() < COUNT_VALID
        {
            return known.clone();
        }
        let had_quorum = matches!(&*count, Some((at, None)) if at.elapsed() < QUORUM_REMEMBERED);
        let mut result = self.count_voters().await;
        if result.is_some() && had_quorum {
            // A manager that is cut off from the leader counts again and again, and one late answer is no loss of the quorum.
            result = self.count_voters().await;
        }
        *count = Some((Instant::now(), result.clone()));
        result
    }

    /// The managers that the leader has reached, and those that answer now. A new leader has not heard from all of them yet.
    pub(crate) async fn answering(&self) -> BTreeSet<model::NodeId> {
        let mut reached = self.reached().await;
        let others = self.members().into_iter().filter(|m| !reached.contains(&m.1));
        let asked = others.map(|(id, node, address, _)| async move {
            let reply = self.connections.status(node, &address, false);
            let reply = tokio::time::timeout(SHORT_ANSWER_LIMIT, reply).await.ok()??;
            (reply.raft_id == id).then_some(node)
        });
        let answered = futures::future::join_all(asked).await;
        reached.extend(answered.into_iter().flatten());
        reached
    }

    /// Asks each voter now. Returns an error if those that answer are no quorum.
    pub(crate) async fn count_voters(&self) -> Option<ProposeError> {
        let voters: Vec<_> = self.members().into_iter().filter(|m| m.3).collect();
        // While the members change there are two sets of voters, and each needs a quorum.
        let sets = (self.metrics().membership_config.membership())
            .get_joint_config()
            .clone();
        let mut asked: FuturesUnordered<_> = (voters.iter())
            .map(|(id, node, address, _)| async move {
                // A manager that answers with another Raft number has lost its log, so it is not the voter that was
                // asked.
                let answers = |reply: w::StatusReply| reply.raft_id == *id;
                let reply = self.connections.status(*node, address, false);
                (*id == self.id || reply.await.is_some_and(answers)).then_some(*id)
            })
            .collect();
        let mut answered = BTreeSet::new();
        let lacking = |answered: &BTreeSet<u64>| {
            (sets.iter()).find(|set| set.intersection(answered).count() < quorum(set.len()))
        };
        // The count ends as soon as there is a quorum, without waiting for managers that are cut off.
        while lacking(&answered).is_some()
            && let Some(answer) = asked.next().await
        {
            answered.extend(answer);
        }
        lacking(&answered).map(|set| {
            let silent = (voters.iter()).filter(|(id, ..)| set.contains(id) && !answered.contains(id));
            ProposeError::NoQuorum {
                answered: set.intersection(&answered).count(),
                voters: set.len(),
                silent: silent.map(|v| v.2.clone()).collect::<Vec<_>>().join(", "),
            }
        })
    }
}
