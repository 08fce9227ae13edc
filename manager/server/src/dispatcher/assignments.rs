//! Streams of assignments: each node gets its tasks and all objects that they need, and then every change of them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use manager_core::assignments::{self, IngressDiffs, Rounds, Views};
use manager_core::network::challenge_acks::ChallengeAcks;
use manager_core::network::confirmations::{ASK_AGAIN_AFTER, Confirmations};
use manager_core::network::connection_drains::ConnectionDrains;
use manager_core::{State, upgrade};
use model::assignment::AssignmentSet;
use model::{NodeId, Timestamp};
use parking_lot::Mutex;
use proto::dispatch::{AssignmentsMessage, AssignmentsRequest};
use proto::parts::SentLists;
use proto::shared_specs::SharedSpecs;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tonic::Status;

use super::lists::SharedLists;
use super::node_stream::{self, NodeSender, NodeStream};
use super::sessions::session_ended;
use super::{Sessions, frames};
use crate::clock::sleep_until;
use crate::raft::{Log, LogEvent, Subscription};

/// Maximum number of frames that wait for a slow agent. If there are more, only the stream of this agent waits.
const FRAMES_QUEUED: usize = 1;
/// Maximum number of nodes to which first, or later, assignments are sent at the same time. This limits the used memory: a message about
/// services with thousands of tasks takes megabytes until it is sent, and one change may concern a thousand nodes.
const SENDING_MAX: usize = 16;
/// Maximum pause after a message to a node, so that the next message carries all changes of that time. Without changes, no message is
/// sent.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// Shortest pause after a message. The timer of tokio would make a shorter one many times as long as the work before it.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// Time for one message after which a slow node no longer counts among the [`SENDING_MAX`] nodes, so that another node gets its
/// assignments.
const TAKE_LIMIT: Duration = Duration::from_millis(250);
/// Maximum time to wait until all agents have confirmed that they stop their tasks, when the cluster is removed.
const LEAVE_LIMIT: Duration = Duration::from_secs(5);

/// The assignment streams of all nodes.
pub(crate) struct Assignments {
    log: Arc<Log>,
    sessions: Arc<Sessions>,
    /// Endpoints of services, computed once for all nodes.
    views: Mutex<Views>,
    lists: Mutex<SharedLists>,
    ingress_diffs: Mutex<IngressDiffs>,
    /// Stopping tasks to which other nodes may still send connections of clients.
    drains: Mutex<ConnectionDrains>,
    /// The addresses of services in a rollout that each node has put into effect.
    pub(crate) confirmations: Mutex<Confirmations>,
    /// Changes when a node has given an answer for which a rollout may wait.
    pub(crate) addresses_confirmed: watch::Sender<()>,
    /// The ACME challenges that each node answers.
    pub(crate) challenges: Mutex<ChallengeAcks>,
    /// Notified when a node has confirmed a challenge.
    pub(crate) challenge_confirmed: Notify,
    streams: Mutex<JoinSet<()>>,
    /// Turns for the first message of a stream, so that arriving nodes do not wait behind a change for all others.
    arriving: Semaphore,
    /// Turns for later messages.
    sending: Semaphore,
    /// Held while a message is made. Streams that waited for `views` instead would block all threads, and Raft with them.
    making: tokio::sync::Mutex<()>,
}

/// What one stream has sent to its node.
struct SentAssignments {
    node: NodeId,
    /// Number of the stream in [`ConnectionDrains`].
    stream: u64,
    /// The last assignments, without the content of `lists`. None before the first message.
    set: Option<AssignmentSet>,
    /// The services and the peers.
    lists: SentLists,
}

impl Assignments {
    pub(super) fn new(log: Arc<Log>, sessions: Arc<Sessions>) -> Self {
        Self {
            log,
            sessions,
            views: Mutex::default(),
            lists: Mutex::default(),
            ingress_diffs: Mutex::default(),
            drains: Mutex::default(),
            confirmations: Mutex::default(),
            addresses_confirmed: watch::Sender::default(),
            challenges: Mutex::default(),
            challenge_confirmed: Notify::new(),
            streams: Mutex::default(),
            arriving: Semaphore::new(SENDING_MAX),
            sending: Semaphore::new(SENDING_MAX),
            making: tokio::sync::Mutex::default(),
        }
    }

    /// Waits until the nodes that have asked for their first assignments have had their turn.
    pub(super) async fn wait_for_arrived(&self) {
        drop(self.arriving.acquire().await);
    }

    /// Opens the assignment stream of a node. The first message contains all assignments.
    pub(crate) fn stream(
        self: &Arc<Self>,
        node: NodeId,
        request: AssignmentsRequest,
    ) -> Result<NodeStream<AssignmentsMessage>, Status> {
        let session = request.session;
        let lists = SentLists::new(request.held);
        let wake = self.sessions.wake_notification(node, &session)?;
        let (send, stream) = node_stream::queue(FRAMES_QUEUED);
        let mut streams = self.streams.lock();
        while streams.try_join_next().is_some() {}
        streams.spawn(self.clone().send_changes(node, session, lists, wake, send));
        Ok(stream)
    }

    /// Sends the assignments of a node each time they change, until its session or its stream ends.
    async fn send_changes(
        self: Arc<Self>,
        node: NodeId,
        session: String,
        lists: SentLists,
        wake: Arc<Notify>,
        send: NodeSender<AssignmentsMessage>,
    ) {
        // Until then the node keeps its last assignments, as it does without a leader.
        if upgrade::is_old(&self.log.read()) {
            tokio::select! {
                () = self.log.converted() => {}
                () = send.closed() => return,
            }
        }
        self.challenges.lock().open(node);
        self.confirmations.lock().open(node);
        let mut sent = SentAssignments {
            node,
            stream: self.drains.lock().open(node),
            set: None,
            lists,
        };
        while let Some(is_leaving) = self.sessions.is_leaving(node, &session) {
            let turns = if sent.set.is_some() {
                &self.sending
            } else {
                &self.arriving
            };
            // The semaphore is never closed, so this cannot fail.
            let mut turn = turns.acquire().await.ok();
            let making = self.making.lock().await;
            // Raft and commands go first.
            tokio::task::yield_now().await;
            let began = Instant::now();
            let (frames, acknowledge) = self.next_message(&mut sent, is_leaving);
            drop(making);
            let turn_ends = tokio::time::Instant::now() + TAKE_LIMIT;
            for frame in frames {
                let mut taken = std::pin::pin!(send.send(Ok(Box::new(frame))));
                let in_time = tokio::time::timeout_at(turn_ends, &mut taken).await;
                let taken = match in_time {
                    Ok(taken) => taken,
                    Err(_) => {
                        turn = None;
                        taken.await
                    }
                };
                if taken.is_err() {
                    return;
                }
            }
            drop(turn);
            // When much changes at once, the pause lets one message carry several changes.
            let pause = began.elapsed().min(PAUSE_MAX);
            let next_change = async {
                if pause >= PAUSE_MIN {
                    tokio::time::sleep(pause).await;
                }
                wake.notified().await;
            };
            tokio::select! {
                () = next_change, if !is_leaving => {}
                () = self.acknowledgement(node, acknowledge, &wake), if is_leaving => return,
                () = self.missing_answer(node), if acknowledge != 0 && !is_leaving => {}
                () = send.closed() => return,
            }
        }
        // The send fails when the agent has already gone.
        let _ = send.send(Err(session_ended())).await;
    }

    /// Returns the frames of the next message to a node, and the number that the node must acknowledge. There are no frames
    /// if the node needs no message.
    ///
    /// This function does not wait, so that no idle stream keeps an old version of the cluster state in memory.
    fn next_message(&self, sent: &mut SentAssignments, is_leaving: bool) -> (Vec<AssignmentsMessage>, u64) {
        // The time is taken before the state is read, so that a view of the services never seems newer than it is.
        let now = self.sessions.uptime();
        // No view is newer than the state. Otherwise a node could learn that a route has left a service, but not where it went.
        let mut views = self.views.lock();
        let state = self.log.read();
        let wanted = if is_leaving {
            AssignmentSet::default()
        } else {
            self.for_node(&mut views, &state, sent.node, now)
        };
        drop(views);
        let full = sent.set.is_none() || is_leaving;
        let mut plain = wanted.clone();
        (plain.services, plain.peers) = Default::default();
        let mut before = sent.set.take().unwrap_or_default();
        let ingress = std::mem::replace(&mut before.ingress, plain.ingress.clone());
        let mut diff = assignments::diff(&before, &plain);
        (diff.update.ingress, diff.remove_ingress) =
            self.ingress_diffs.lock().between(&ingress, &plain.ingress);
        sent.set = Some(plain);
        let tasks = std::mem::take(&mut diff.update.tasks);
        let (mut whole, mut specs) = (AssignmentsMessage::from(&diff), SharedSpecs::default());
        (whole.tasks).extend(tasks.values().map(|task| specs.write_task(task, || None)));
        let cut = self.lists.lock().of(&wanted);
        sent.lists.update(&cut, full, &mut whole);
        let (stream, is_news) = (
            (sent.node, sent.stream),
            full || whole != AssignmentsMessage::default(),
        );
        let asks = self.confirmations.lock().prepare(sent.node, &state, &wanted);
        let (mut message, free) = self.drains.lock().send(stream, &wanted, is_news || asks);
        self.sessions.wake(&free);
        let number = self.drains.lock().last(stream);
        let has_challenge = message.send
            && number != 0
            && (self.challenges.lock()).send(sent.node, wanted.ingress.as_ref(), number);
        if asks && number != 0 {
            self.confirmations.lock().sent(sent.node, number);
        }
        if is_leaving || has_challenge || asks {
            message.acknowledge = number;
        }
        let frames = (message.send).then(|| frames::split(whole, full, state.index(), message.acknowledge));
        (frames.unwrap_or_default(), message.acknowledge)
    }

    /// Waits until a node has acknowledged the message with this number. Each acknowledgement notifies `wake`.
    async fn acknowledgement(&self, node: NodeId, number: u64, wake: &Notify) {
        while !self.drains.lock().has_done(node, number) {
            wake.notified().await;
        }
    }

    /// Returns when it is time to ask a node again for its confirmation, or never.
    async fn missing_answer(&self, node: NodeId) {
        tokio::time::sleep(ASK_AGAIN_AFTER).await;
        if !self.confirmations.lock().is_asked(node) {
            std::future::pending::<()>().await;
        }
    }

    /// Returns the assignments of a node according to `state`, which was read at `now` or later.
    fn for_node(&self, views: &mut Views, state: &State, node: NodeId, now: Timestamp) -> AssignmentSet {
        let age = assignments::views_age(state.node_count());
        let common = views.common(state, now, age);
        let mut set = assignments::for_node_by(state, node, &common, &mut |service| {
            views.of(state, service, now, age)
        });
        self.drains.lock().hold(state, &mut set);
        set
    }

    /// Handles the confirmation of a node that it has applied the assignments with this message number.
    pub(crate) fn acknowledge(&self, node: NodeId, session: &str, number: u64) -> Result<(), Status> {
        self.sessions.check(node, session)?;
        if self.challenges.lock().acknowledged(node, number) {
            self.challenge_confirmed.notify_one();
        }
        if self.confirmations.lock().acknowledged(node, number) {
            self.addresses_confirmed.send_replace(());
        }
        let mut concerned = self.drains.lock().acknowledged(node, number);
        if self.sessions.is_leaving(node, session) == Some(true) {
            concerned.insert(node);
        }
        self.sessions.wake(&concerned);
        Ok(())
    }

    /// Tells all nodes to stop their tasks, and waits at most [`LEAVE_LIMIT`] until the nodes have confirmed that.
    pub(crate) async fn withdraw_all(&self) {
        self.sessions.leave_all();
        let mut streams = std::mem::take(&mut *self.streams.lock());
        let all = async { while streams.join_next().await.is_some() {} };
        if tokio::time::timeout(LEAVE_LIMIT, all).await.is_err() {
            tracing::warn!(
                "not every agent confirmed that it stops its tasks; tasks may still run on some hosts"
            );
        }
    }

    /// Wakes the assignment streams of the nodes that a new entry of the Raft log concerns. Returns when the log has
    /// stopped.
    ///
    /// A change that concerns all nodes is sent together with the changes that follow shortly.
    pub(super) async fn run(self: Arc<Self>, mut subscription: Subscription) {
        let mut rounds = Rounds::default();
        // No node has registered yet, so there is nobody to wake.
        self.drains.lock().restart(&self.log.read());
        loop {
            // A round that is due begins without a timer, because a timer takes at least a millisecond.
            if rounds.due().is_some_and(|due| due <= self.sessions.uptime()) {
                self.lists.lock().forget_unused();
                self.sessions.wake_all();
                let age = assignments::views_age(self.log.read().node_count());
                rounds.done(self.sessions.uptime(), age);
            }
            let event = tokio::select! {
                event = subscription.next() => event,
                () = sleep_until(rounds.due(), self.sessions.uptime()) => continue,
            };
            match event {
                None => return,
                Some(LogEvent::Replaced) => {
                    let free = self.drains.lock().restart(&self.log.read());
                    self.sessions.wake(&free);
                    rounds.change(self.sessions.uptime());
                }
                Some(LogEvent::Applied(changes)) => {
                    let affected = assignments::affected(&self.log.read(), &changes);
                    let mut concerned = affected.nodes;
                    let draining = {
                        let mut drains = self.drains.lock();
                        concerned.extend(drains.take(&changes));
                        affected.everyone.then(|| drains.services())
                    };
                    // Tasks of these services wait until all nodes know the change, so their views must not be old.
                    // They are renewed before the nodes wake up.
                    {
                        let mut views = self.views.lock();
                        draining
                            .iter()
                            .flatten()
                            .for_each(|service| views.renew(*service));
                    }
                    self.sessions.wake(&concerned);
                    if affected.everyone {
                        rounds.change(self.sessions.uptime());
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::BoxFuture;
    use futures::{FutureExt, StreamExt};
    use tokio::runtime::Runtime;

    use super::*;
    use crate::raft::{KeyRing, KeyRingState, no_connections};

    /// Ends a failed test, which would otherwise hang.
    const HANG_LIMIT: Duration = Duration::from_secs(60);

    fn wait_until(what: &str, holds: impl Fn() -> bool) {
        let began = Instant::now();
        while !holds() {
            assert!(began.elapsed() < HANG_LIMIT, "expected that {what}");
            std::thread::yield_now();
        }
    }

    /// Polls each sender on this thread, so that the test decides the order.
    fn poll_each(runtime: &Runtime, senders: &mut [BoxFuture<'static, ()>], rounds: usize) {
        let _entered = runtime.enter();
        for _ in 0..rounds {
            for sender in senders.iter_mut() {
                assert!(sender.as_mut().now_or_never().is_none());
            }
        }
    }

    #[test]
    fn streams_that_wait_for_their_first_assignments_block_no_thread() {
        let dir = tempfile::tempdir().unwrap();
        let runtime = Runtime::new().unwrap();
        let KeyRingState::Ready(keys) = KeyRing::open(dir.path()).unwrap() else {
            panic!("a new key ring is not locked");
        };
        let log = runtime.block_on(async {
            let log = Log::bootstrap(dir.path(), 5, no_connections(), keys, NodeId(1), "");
            Arc::new(log.await.unwrap())
        });
        let sessions = Arc::new(Sessions::new(log.clone()));
        let all = Arc::new(Assignments::new(log.clone(), sessions.clone()));
        let (mut senders, mut streams) = (Vec::new(), Vec::new());
        for node in (1..).map(NodeId).take(SENDING_MAX * 2) {
            let mut messages = sessions.open(&log.read(), node, 0, HANG_LIMIT, None);
            let session = runtime.block_on(messages.next()).unwrap().unwrap().session;
            let (send, stream) = node_stream::queue::<AssignmentsMessage>(FRAMES_QUEUED);
            let sender =
                all.clone()
                    .send_changes(node, session, SentLists::new(Vec::new()), Arc::default(), send);
            senders.push(sender.boxed());
            streams.push(stream);
        }
        poll_each(&runtime, &mut senders, 1);

        let (first, others) = senders.split_at_mut(1);
        std::thread::scope(|scope| {
            // The first sender needs this lock while it holds `views`, so it stops in the middle of its message.
            let _drains = all.drains.lock();
            scope.spawn(|| poll_each(&runtime, first, 1));
            wait_until("the first sender makes its message", || all.views.is_locked());
            // Several rounds take a sender past a mere yield.
            let thread = scope.spawn(|| poll_each(&runtime, others, 4));
            wait_until("the other senders leave their thread free", || {
                thread.is_finished()
            });
        });

        runtime.block_on(async {
            let _running: JoinSet<()> = senders.into_iter().collect();
            for stream in &mut streams {
                let message = tokio::time::timeout(HANG_LIMIT, stream.next()).await.unwrap();
                assert!(message.unwrap().unwrap().full);
            }
            log.close().await;
        });
    }
}
