//! A follower watches its leader, and starts an election before the timeouts of Raft if a quorum has lost the leader.
//!
//! [`manager_core::nodes::failover`] makes the decisions. The election is an ordinary one, except that voters do not wait for
//! the end of the leader's lease. That is safe, because no read and no write relies on this lease.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use manager_core::nodes::failover::{
    HEARTBEAT, LeaderContact, LeaderLoss, ProbeResult, VoterOpinion, WatchStep, campaign_turn,
};
use model::{NodeId, Timestamp};
use openraft::raft::TransferLeaderRequest;
use parking_lot::Mutex;
use proto::raft as w;
use tokio::sync::Notify;

use super::Log;
use super::types::Vote;

/// Time after which a probe is given up. It limits the number of open probes.
const PROBE_LIMIT: Duration = Duration::from_secs(2);
/// Shortest and longest pause between two questions to the same voter. The pause grows while the loss lasts.
const ASK_PAUSE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));

/// The observations about the present leader, which the Raft service and the watching task share.
pub(super) struct LeaderWatch {
    began: Instant,
    /// The term of the watched leader, and the observations.
    contact: Mutex<Option<(u64, LeaderContact)>>,
    broken: Notify,
}

impl LeaderWatch {
    pub(super) fn new() -> Self {
        Self {
            began: Instant::now(),
            contact: Mutex::new(None),
            broken: Notify::new(),
        }
    }

    fn now(&self) -> Timestamp {
        Timestamp::default() + self.began.elapsed()
    }

    /// Calls `work` with the observations and the present time. None if the leader of `term` is not the watched one.
    fn with<T>(&self, term: u64, work: impl FnOnce(&mut LeaderContact, Timestamp) -> T) -> Option<T> {
        let mut contact = self.contact.lock();
        let (_, contact) = contact.as_mut().filter(|(watched, _)| *watched == term)?;
        Some(work(contact, self.now()))
    }

    /// Records a message of the leader of `term`.
    pub(super) fn heard(&self, term: u64) {
        self.with(term, LeaderContact::heard);
    }

    /// Records that a connection of the leader of `term` broke, here or at another follower.
    pub(super) fn broke(&self, term: u64) {
        self.with(term, LeaderContact::broke);
        self.broken.notify_one();
    }

    /// Whether this manager has given up the leader of `term`.
    pub(super) fn has_lost(&self, term: u64) -> bool {
        self.with(term, |contact, _| contact.is_lost()) == Some(true)
    }
}

impl Log {
    /// Watches each leader that this manager follows. Returns when the Raft log has stopped.
    pub(crate) async fn watch_leaders(self: Arc<Self>) {
        let mut roles = self.role();
        loop {
            let role = *roles.borrow_and_update();
            if role.stopped {
                return;
            }
            let leader = role.leader_id.filter(|id| *id != self.id);
            let contact = leader.map(|_| (role.term, LeaderContact::new(self.leader_watch.now())));
            *self.leader_watch.contact.lock() = contact;
            tokio::select! {
                biased;
                changed = roles.changed() => if changed.is_err() { return },
                () = self.watch(role.term, leader.unwrap_or_default()), if leader.is_some() => {}
            }
        }
    }

    async fn watch(&self, term: u64, leader: u64) {
        let watch = &self.leader_watch;
        let mut probes = FuturesUnordered::new();
        while let Some((step, now)) = watch.with(term, |contact, now| (contact.next_step(now), now)) {
            match step {
                WatchStep::Probe => probes.push(async move { (now, self.probe_leader().await) }),
                WatchStep::WaitUntil(at) => tokio::select! {
                    biased;
                    Some((sent, result)) = probes.next() => if let Some(result) = result {
                        watch.with(term, |contact, now| contact.probe_ended(sent, result, now));
                    },
                    () = watch.broken.notified() => {}
                    () = tokio::time::sleep(at.since(now)) => {}
                },
                WatchStep::Replace(loss) => {
                    probes.clear();
                    let why = match loss {
                        LeaderLoss::Ended => "its host refuses connections",
                        LeaderLoss::CutOff => "its host does not answer",
                    };
                    tracing::info!(term, "this manager has lost the leader, because {why}");
                    self.replace_leader(term, leader).await;
                    // The new role ends this function. Without one, the next attempt need not hurry.
                    tokio::time::sleep(HEARTBEAT).await;
                }
            }
        }
    }

    async fn probe_leader(&self) -> Option<ProbeResult> {
        let Some((_, address)) = self.leader() else {
            return Some(ProbeResult::NotSent);
        };
        let probe = tokio::time::timeout(PROBE_LIMIT, self.connections.probe(&address));
        match probe.await.ok()?.map_err(|error| error.kind()) {
            Ok(()) => Some(ProbeResult::Accepted),
            Err(ErrorKind::ConnectionRefused) => Some(ProbeResult::Refused),
            Err(ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable) => None,
            Err(_) => Some(ProbeResult::NotSent),
        }
    }

    /// Probes the leader of `term` once more if the last probe is too old for an election.
    async fn is_still_lost(&self, term: u64) -> bool {
        let watch = &self.leader_watch;
        let again = watch.with(term, |contact, now| {
            (contact.must_probe_again(now)).then(|| (now, contact.answer_limit()))
        });
        if let Some((sent, limit)) = again.flatten()
            && let Ok(Some(result)) = tokio::time::timeout(limit, self.probe_leader()).await
        {
            watch.with(term, |contact, now| contact.probe_ended(sent, result, now));
        }
        watch.has_lost(term)
    }

    /// Asks the other voters for their opinions until it is this manager's turn, and then starts an election. Returns
    /// without an election if the leader is heard again.
    async fn replace_leader(&self, term: u64, leader: u64) {
        let (began, voters) = (Instant::now(), self.voters());
        let Some((_, last)) = self.term_and_last_entry().await else {
            return;
        };
        let mut opinions = BTreeMap::from([(self.id, opinion(true, last))]);
        let ask = |voter: (u64, NodeId, String), pause: Duration| async move {
            tokio::time::sleep(pause).await;
            // Only the first question is news for the voter.
            let request = w::StatusRequest {
                barrier: false,
                lost_term: pause.is_zero().then_some(term),
            };
            let reply = self.connections.ask_status(voter.1, &voter.2, request).await;
            (voter, reply)
        };
        let mut asked: FuturesUnordered<_> = (self.members().into_iter())
            .filter(|(id, .., votes)| *votes && *id != self.id && *id != leader)
            .map(|(id, node, address, _)| ask((id, node, address), Duration::ZERO))
            .collect();
        let mut agreed = None;
        loop {
            let answer = tokio::select! {
                Some(answer) = asked.next() => Some(answer),
                () = tokio::time::sleep(HEARTBEAT) => None,
            };
            // One turn is long enough for the request of an earlier candidate to arrive.
            let one_turn =
                |contact: &mut LeaderContact, _| contact.is_lost().then(|| contact.answer_limit() * 2);
            let Some(one_turn) = self.leader_watch.with(term, one_turn).flatten() else {
                return;
            };
            // Only a fresh answer starts an election.
            let Some((voter, reply)) = answer else { continue };
            match reply.filter(|reply| reply.raft_id == voter.0 && reply.term == term) {
                Some(reply) => opinions.insert(voter.0, opinion(reply.has_lost_leader, reply.last)),
                None => opinions.remove(&voter.0),
            };
            asked.push(ask(voter, (began.elapsed() / 16).clamp(ASK_PAUSE.0, ASK_PAUSE.1)));
            match campaign_turn(self.id, leader, &voters, &opinions) {
                Some(turn) if agreed.get_or_insert_with(Instant::now).elapsed() >= one_turn * turn => break,
                Some(_) => {}
                None => agreed = None,
            }
        }
        if !self.is_still_lost(term).await {
            return;
        }
        tracing::info!(term, "starting an election, because a quorum has lost the leader");
        // Only a transfer of the leadership makes voters ignore the lease, so this manager requests one in the name of the
        // leader. openraft drops the request if this manager has voted since. An error means that openraft has stopped.
        let request = TransferLeaderRequest::new(Vote::new_committed(term, leader), self.id, None);
        let _ = self.raft.handle_transfer_leader(request).await;
    }
}

fn opinion(has_lost: bool, last: Option<w::LogId>) -> VoterOpinion {
    let last = last.map_or((0, 0), |id| (id.term, id.index));
    VoterOpinion { has_lost, last }
}
