//! Sends the messages of openraft to another manager.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{FutureExt, Stream, StreamExt};
use manager_core::nodes::failover::HEARTBEAT;
use model::NodeId;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::{Mutex, MutexGuard};
use proto::raft as w;
use proto::raft::raft_client::RaftClient;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::connections::{NodeConnections, parse_member};
use super::wire::{self, MessageTarget, StreamReply};
use crate::raft::storage::snapshot::{Snapshot, SnapshotFile};
use crate::raft::types::{TypeConfig, Vote};
use crate::raft::vote_guard::VoteGuard;

/// Maximum number of sends of one heartbeat. They last longer than a follower waits for its leader.
const HEARTBEAT_SENDS_MAX: u32 = 12;
/// Time limit for another manager to acknowledge a log entry; its disk may be slow. The time to transfer the entry is
/// added, see [`SLOWEST_LINE`].
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// Interval between two checks whether an answer is late.
const LATE_CHECK_EVERY: Duration = Duration::from_secs(1);
/// Speed of the slowest supported network between managers in bytes per second, about half of 1 Mbit/s.
const SLOWEST_LINE: u64 = 64 * 1024;
/// Time limit for another manager to accept the next piece of a snapshot. The whole transfer has no time limit.
const PIECE_LIMIT: Duration = Duration::from_secs(20);
/// Maximum number of snapshot pieces that wait to be sent.
const PIECES_QUEUED: usize = 4;

/// Creates a [`RaftPeer`] for each other manager.
pub(crate) struct RaftPeers {
    pub(crate) connections: NodeConnections,
    pub(crate) guard: Arc<VoteGuard>,
}

/// Another manager, to which openraft sends messages.
pub(crate) struct RaftPeer {
    connections: NodeConnections,
    guard: Arc<VoteGuard>,
    target: MessageTarget,
    node: Option<(NodeId, String)>,
}

impl RaftNetworkFactory<TypeConfig> for RaftPeers {
    type Network = RaftPeer;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> RaftPeer {
        let identity = self.connections.keychain().identity();
        let cluster = identity
            .map(|i| i.subject.cluster.to_string())
            .unwrap_or_default();
        RaftPeer {
            connections: self.connections.clone(),
            guard: self.guard.clone(),
            target: MessageTarget {
                raft_id: target,
                cluster,
            },
            node: parse_member(node),
        }
    }
}

impl RaftPeer {
    /// Returns the node and the address of the other manager. A manager without an address cannot be reached.
    fn node_and_address(&self) -> Result<(NodeId, String), Unreachable<TypeConfig>> {
        let (node, address) = self.node.as_ref().ok_or_else(|| {
            let why = format!("manager {} has no address", self.target.raft_id);
            Unreachable::from_string(why)
        })?;
        Ok((*node, self.connections.address(*node, address)))
    }

    fn client(&self) -> Result<RaftClient<Channel>, RPCError<TypeConfig>> {
        let (node, address) = self.node_and_address().map_err(RPCError::Unreachable)?;
        Ok(self.connections.client(node, &address))
    }

    /// Returns the request for a vote, if this manager may become the leader.
    async fn ballot(&self, rpc: &VoteRequest<TypeConfig>) -> Result<w::VoteRequest, RPCError<TypeConfig>> {
        let checked = self.guard.check(rpc.last_log_id).await;
        checked.map_err(|why| RPCError::Unreachable(Unreachable::from_string(why)))?;
        Ok(wire::ballot_out(&self.target, rpc))
    }

    /// Sends a heartbeat, and repeats it on the next connection at each interval until one has an answer. openraft sends no further
    /// heartbeat meanwhile, so a lost packet would else leave the follower without any.
    async fn heartbeat(
        &self,
        message: w::AppendRequest,
    ) -> Result<Option<StreamReply>, RPCError<TypeConfig>> {
        let (node, address) = self.node_and_address().map_err(RPCError::Unreachable)?;
        let (address, message, pending) = (&address, &message, &PendingReplies::default());
        pending.add(0);
        let send = |number: u32| async move {
            if number > 0 {
                tokio::time::sleep(HEARTBEAT * number).await;
            }
            let mut client = self.connections.heartbeat_client(node, address);
            let replies = pending
                .in_time(client.append(futures::stream::iter([message.clone()])))
                .await;
            let replies = replies.ok_or_else(|| late("a heartbeat"))?;
            let mut replies = replies.map_err(|status| failed(&status))?.into_inner();
            next_reply(&mut replies, pending).await.transpose()
        };
        let all = (0..HEARTBEAT_SENDS_MAX).map(|number| Box::pin(send(number)));
        futures::future::select_all(all).await.0
    }
}

fn failed(status: &Status) -> RPCError<TypeConfig> {
    let text = format!("{:?}: {}", status.code(), status.message());
    match status.code() {
        // openraft repeats the message at once.
        Code::Cancelled | Code::Aborted | Code::ResourceExhausted => {
            RPCError::Network(NetworkError::from_string(text))
        }
        _ => RPCError::Unreachable(Unreachable::from_string(text)),
    }
}

fn late(what: &str) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(format!(
        "the other manager did not answer {what} in time"
    )))
}

async fn within<T>(
    limit: Duration,
    what: &str,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, RPCError<TypeConfig>> {
    match tokio::time::timeout(limit, call).await {
        Ok(Ok(reply)) => Ok(reply.into_inner()),
        Ok(Err(status)) => Err(failed(&status)),
        Err(_) => Err(late(what)),
    }
}

impl RaftNetworkV2<TypeConfig> for RaftPeer {
    type SnapshotData = SnapshotFile;

    // The trait demands this method, but openraft sends all entries through `stream_append`.
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<StreamReply, RPCError<TypeConfig>> {
        let message = wire::append_out(&self.target, rpc);
        let mut client = self.client()?;
        let reply = within(option.soft_ttl(), "log entries", client.append_once(message)).await?;
        wire::stream_reply_in(reply).map_err(|e| failed(&e))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamReply, RPCError<TypeConfig>>>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let target = self.target.clone();
            let pending = Arc::new(PendingReplies::default());
            let mut input = input.fuse();
            // A heartbeat is a stream of one message without entries. The same is true for a new commit index.
            let first = input.next().await;
            let empty = first.as_ref().is_none_or(|rpc| rpc.entries.is_empty());
            let second = if empty { input.next().now_or_never() } else { None };
            if let (Some(rpc), Some(None)) = (&first, &second) {
                let reply = self.heartbeat(wire::append_out(&target, rpc.clone())).await?;
                return Ok(Box::pin(futures::stream::iter(reply.map(Ok))) as BoxStream<'s, _>);
            }
            let input = futures::stream::iter(first.into_iter().chain(second.flatten())).chain(input);
            let sent = pending.clone();
            let messages = input.map(move |rpc| {
                let message = wire::append_out(&target, rpc);
                sent.add(message.entries.iter().map(Vec::len).sum());
                message
            });
            let mut client = self.client()?;
            // The response begins when the first message has arrived.
            let replies = match pending.in_time(client.append(messages)).await {
                Some(replies) => replies.map_err(|status| failed(&status))?.into_inner(),
                None => return Err(late("a stream of log entries")),
            };
            let stream = futures::stream::unfold(Some(replies), move |replies| {
                let pending = pending.clone();
                async move {
                    let mut replies = replies?;
                    let item = next_reply(&mut replies, &pending).await?;
                    let go_on = matches!(item, Ok(Ok(_)));
                    Some((item, go_on.then_some(replies)))
                }
            });
            Ok(Box::pin(stream) as BoxStream<'s, _>)
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = self.ballot(&rpc).await?;
        let reply = within(option.soft_ttl(), "a vote request", self.client()?.vote(message)).await?;
        wire::ballot_reply_in(reply).map_err(|e| failed(&e))
    }

    // Without this method openraft counts a peer that cannot be asked as one that agrees.
    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = self.ballot(&rpc).await?;
        let reply = within(
            option.soft_ttl(),
            "a vote request",
            self.client()?.pre_vote(message),
        )
        .await?;
        wire::ballot_reply_in(reply).map_err(|e| failed(&e))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let broken = |why: String| StreamingError::Unreachable(Unreachable::from_string(why));
        let (node, address) = self.node_and_address().map_err(StreamingError::Unreachable)?;
        let (mut client, _cut) = self.connections.bulk_client(node, &address);
        let (send, pieces) = tokio::sync::mpsc::channel(PIECES_QUEUED);
        let head = wire::head_out(&self.target, &vote, &snapshot.meta);
        let reading = tokio::spawn(send_pieces(head, snapshot.snapshot, send));
        let call = client.snapshot(tokio_stream::wrappers::ReceiverStream::new(pieces));
        let reply = tokio::select! {
            closed = cancel => {
                reading.abort();
                return Err(StreamingError::Closed(closed));
            }
            reply = call => reply,
        };
        match reply {
            Ok(reply) => {
                let vote = wire::vote_in(reply.into_inner().vote).map_err(|e| broken(e.to_string()))?;
                Ok(SnapshotResponse::new(vote))
            }
            Err(status) => {
                reading.abort();
                tracing::warn!(
                    manager = address,
                    reason = status.message(),
                    "another manager did not accept a snapshot"
                );
                Err(broken(format!("{:?}: {}", status.code(), status.message())))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = wire::transfer_out(&self.target, &request);
        let reply = within(
            option.soft_ttl(),
            "a request to become the leader",
            self.client()?.transfer(message),
        )
        .await?;
        if reply.accepted {
            return Ok(Ok(()));
        }
        // openraft repeats the request with the log that it has then.
        Ok(Err(openraft::raft::TransferLeaderError::LogNotFlushed {
            expected: request.last_log_id().copied(),
            actual: None,
        }))
    }
}

/// Messages without a reply in a stream of log entries, oldest first: the time of sending and the size in bytes.
#[derive(Debug, Default)]
struct PendingReplies(Mutex<VecDeque<(Instant, usize)>>);

impl PendingReplies {
    fn list(&self) -> MutexGuard<'_, VecDeque<(Instant, usize)>> {
        self.0.lock()
    }

    fn add(&self, bytes: usize) {
        self.list().push_back((Instant::now(), bytes));
    }

    /// Whether the reply to the oldest message is late. The time limit grows with the size of all messages without a
    /// reply, because the network may be slow.
    fn is_late(&self) -> bool {
        let list = self.list();
        let bytes: usize = list.iter().map(|(_, bytes)| bytes).sum();
        let limit = ANSWER_LIMIT + Duration::from_secs(bytes as u64 / SLOWEST_LINE);
        list.front().is_some_and(|(sent, _)| sent.elapsed() > limit)
    }

    /// Waits for `answer`. Returns none as soon as a reply is late.
    async fn in_time<T>(&self, answer: impl Future<Output = T>) -> Option<T> {
        let mut answer = std::pin::pin!(answer);
        loop {
            match tokio::time::timeout(LATE_CHECK_EVERY, &mut answer).await {
                Ok(answer) => return Some(answer),
                Err(_) if self.is_late() => return None,
                Err(_) => {}
            }
        }
    }
}

/// Returns the next reply in a stream of log entries, or none when the other manager ended the stream.
async fn next_reply(
    replies: &mut tonic::Streaming<w::AppendReply>,
    pending: &PendingReplies,
) -> Option<Result<StreamReply, RPCError<TypeConfig>>> {
    match pending.in_time(replies.message()).await {
        Some(Ok(Some(reply))) => {
            pending.list().pop_front();
            Some(wire::stream_reply_in(reply).map_err(|e| failed(&e)))
        }
        Some(Ok(None)) => None,
        Some(Err(status)) => Some(Err(failed(&status))),
        None => Some(Err(late("log entries"))),
    }
}

async fn send_pieces(
    head: w::SnapshotHead,
    mut file: SnapshotFile,
    send: tokio::sync::mpsc::Sender<w::SnapshotPiece>,
) {
    let mut piece = w::SnapshotPiece {
        head: Some(head),
        data: Vec::new(),
    };
    loop {
        // Returning drops `send`, which ends the stream to a peer that takes nothing.
        match tokio::time::timeout(PIECE_LIMIT, send.send(piece)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) | Err(_) => return,
        }
        let read = tokio::task::spawn_blocking(move || {
            let piece = file.next_piece();
            (file, piece)
        });
        let Ok((back, next)) = read.await else { return };
        file = back;
        match next {
            Ok(Some(data)) => piece = w::SnapshotPiece { head: None, data },
            Ok(None) => return,
            Err(error) => {
                // The peer notices that the end of the snapshot is missing, and refuses it.
                tracing::error!(%error, "cannot read the snapshot that is being sent to another manager");
                return;
            }
        }
    }
}
