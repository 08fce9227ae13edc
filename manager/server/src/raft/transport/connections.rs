//! Connections to other nodes, with mutual TLS: shared connections for small messages, and separate connections for
//! large transfers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use model::NodeId;
use openraft::BasicNode;
use parking_lot::Mutex;
use proto::channel::{self, ConnectionGuard, Expect};
use proto::identity::Keychain;
use proto::raft as w;
use proto::raft::raft_client::RaftClient;
use tonic::transport::Channel;

use crate::raft::storage::state_machine::PublishedState;

/// Maximum size of a message between managers in bytes. An entry with the largest transaction fits, with some space for
/// the fields around it.
pub(crate) const MESSAGE_MAX: usize = 40 * 1024 * 1024;
/// Key of the gRPC metadata with the epoch of a manager's cluster, in its reply to a status request and in its refusal of one.
pub(crate) const EPOCH: &str = "rswarm-epoch";
/// The longest supported round trip between two managers. Each time limit for an answer of a manager must allow for it.
pub(crate) const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);
/// Time limit for one short answer on an open connection: the round trip, and half of it for the work at both ends.
pub(crate) const SHORT_ANSWER_LIMIT: Duration = ROUND_TRIP_MAX.saturating_add(Duration::from_millis(200));
/// Time limit for a status request with a barrier. It takes three round trips: the leader waits for the answer to the heartbeat
/// that is under way, and then asks its quorum.
const BARRIER_LIMIT: Duration = ROUND_TRIP_MAX
    .saturating_mul(2)
    .saturating_add(SHORT_ANSWER_LIMIT);
/// Time limit for opening the shared connections to a manager.
const OPEN_LIMIT: Duration = Duration::from_secs(5);
/// Time limit for a status request, which asks another manager whether it is alive and what it knows.
const STATUS_LIMIT: Duration = Duration::from_millis(1000);
/// Time after which a status request without an answer is repeated on another connection, because packets may be lost.
const STATUS_RETRY: Duration = Duration::from_millis(300);
/// Maximum number of nodes whose connections are kept open. When there are more, all connections are closed and opened
/// again on demand.
const NODES_MAX: usize = 256;

/// Returns the openraft entry for a member on `node`. `address` is the address with which the node joined.
pub(crate) fn member(node: NodeId, address: &str) -> BasicNode {
    BasicNode {
        addr: format!("{node}@{address}"),
    }
}

/// Returns the node and the address in the openraft entry of a member.
pub(crate) fn parse_member(member: &BasicNode) -> Option<(NodeId, String)> {
    let (node, address) = member.addr.split_once('@')?;
    Some((node.parse().ok()?, address.to_owned()))
}

/// Maps the address of a node to the address to which this manager connects. Both are equal by default; a test can put
/// a proxy between two nodes.
#[derive(Clone, Default)]
pub struct Route {
    calls: Option<Arc<TranslateAddress>>,
    probes: Option<Arc<TranslateAddress>>,
}

type TranslateAddress = dyn Fn(&str) -> String + Send + Sync;

impl Route {
    /// Connects to the address that `calls` returns, and sends each probe to the address that `probes` returns. Probes need a
    /// route of their own, because a proxy would accept all of them.
    pub fn by(
        calls: impl Fn(&str) -> String + Send + Sync + 'static,
        probes: impl Fn(&str) -> String + Send + Sync + 'static,
    ) -> Self {
        Self {
            calls: Some(Arc::new(calls)),
            probes: Some(Arc::new(probes)),
        }
    }

    fn to(&self, address: &str) -> String {
        (self.calls.as_ref()).map_or_else(|| address.to_owned(), |translate| translate(address))
    }

    fn probe_to(&self, address: &str) -> String {
        (self.probes.as_ref()).map_or_else(|| address.to_owned(), |translate| translate(address))
    }
}

/// Connections to other nodes. All clones use the same connections.
#[derive(Clone)]
pub(crate) struct NodeConnections {
    inner: Arc<NodeConnectionsInner>,
}

struct NodeConnectionsInner {
    keychain: Keychain,
    route: Route,
    nodes: Mutex<BTreeMap<(NodeId, String), ConnectionsToNode>>,
    published: ArcSwapOption<PublishedState>,
    hints: Mutex<BTreeMap<NodeId, AddressHint>>,
}

/// An address at which a manager has proved itself, and which the log lacks.
struct AddressHint {
    address: String,
    /// The address in the cluster state. The hint ends when that changes.
    replaces: Option<String>,
}

/// Shared connections to one node. Each connection is opened at its first use.
struct ConnectionsToNode {
    /// Connection for log entries, forwarded calls and votes. A candidate that asks for a vote sends no log entries
    /// yet, so votes do not wait behind log entries.
    calls: Channel,
    /// Connections for heartbeats and status requests, which would be late behind a large log entry on a slow network.
    /// These requests use the three connections in turn, because after a lost packet, all data on the same connection
    /// waits until the packet is sent again.
    heartbeats: [Channel; 3],
    next_heartbeat: usize,
    next_status: usize,
}

impl ConnectionsToNode {
    fn heartbeat_channel(&self, turn: usize) -> Channel {
        self.heartbeats[turn % self.heartbeats.len()].clone()
    }
}

impl NodeConnections {
    pub(crate) fn new(keychain: Keychain, route: Route) -> Self {
        Self {
            inner: Arc::new(NodeConnectionsInner {
                keychain,
                route,
                nodes: Mutex::default(),
                published: ArcSwapOption::empty(),
                hints: Mutex::default(),
            }),
        }
    }

    pub(crate) fn keychain(&self) -> &Keychain {
        &self.inner.keychain
    }

    /// From now on, reads the addresses of nodes from this cluster state.
    pub(crate) fn use_addresses_of(&self, published: Arc<PublishedState>) {
        self.inner.published.store(Some(published));
        self.inner.hints.lock().clear();
    }

    /// Returns the address of a node: its hint, else that in the cluster state, else `otherwise`.
    pub(crate) fn address(&self, node: NodeId, otherwise: &str) -> String {
        let mut hints = self.inner.hints.lock();
        let logged = self.logged_address(node);
        if let Some(hint) = hints.get(&node).filter(|hint| hint.replaces == logged) {
            return hint.address.clone();
        }
        hints.remove(&node);
        logged.unwrap_or_else(|| otherwise.to_owned())
    }

    fn logged_address(&self, node: NodeId) -> Option<String> {
        let published = self.inner.published.load_full()?;
        let state = published.state.load();
        let address = state.node(node)?.description.address.clone();
        (!address.is_empty()).then_some(address)
    }

    /// Looks for a manager at `address` until the cluster state has a new address for it.
    pub(crate) fn set_hint(&self, node: NodeId, address: &str) {
        let hint = AddressHint {
            address: address.to_owned(),
            replaces: self.logged_address(node),
        };
        self.inner.hints.lock().insert(node, hint);
    }

    /// Returns the shared connection for calls to a node.
    pub(crate) fn shared(&self, node: NodeId, address: &str) -> Channel {
        self.with_node(node, address, |connections| connections.calls.clone())
    }

    fn with_node<T>(
        &self,
        node: NodeId,
        address: &str,
        choose: impl FnOnce(&mut ConnectionsToNode) -> T,
    ) -> T {
        let mut nodes = self.inner.nodes.lock();
        if nodes.len() >= NODES_MAX {
            nodes.clear();
        }
        let open = || {
            let address = self.inner.route.to(address);
            channel::node(&self.inner.keychain, &address, Expect::Node(node))
        };
        let connections = nodes
            .entry((node, address.to_owned()))
            .or_insert_with(|| ConnectionsToNode {
                calls: open(),
                heartbeats: [open(), open(), open()],
                next_heartbeat: 0,
                next_status: 0,
            });
        choose(connections)
    }

    /// Opens a connection for one call only. A client that reads slowly blocks its connection, and other calls must not
    /// wait for that.
    pub(crate) fn separate(&self, node: NodeId, address: &str) -> (Channel, ConnectionGuard) {
        channel::node_once(
            &self.inner.keychain,
            &self.inner.route.to(address),
            Expect::Node(node),
        )
    }

    /// Finds out whether the host at `address` accepts connections, see [`channel::probe`].
    pub(crate) async fn probe(&self, address: &str) -> std::io::Result<()> {
        channel::probe(&self.inner.route.probe_to(address)).await
    }

    /// Opens a separate connection for a large transfer, and returns a Raft client that uses it.
    pub(super) fn bulk_client(&self, node: NodeId, address: &str) -> (RaftClient<Channel>, ConnectionGuard) {
        let (channel, cut) = channel::node_bulk(
            &self.inner.keychain,
            &self.inner.route.to(address),
            Expect::Node(node),
        );
        (RaftClient::new(channel), cut)
    }

    /// Returns a Raft client for one heartbeat to a node. Successive heartbeats use the three heartbeat connections in
    /// turn.
    pub(super) fn heartbeat_client(&self, node: NodeId, address: &str) -> RaftClient<Channel> {
        RaftClient::new(self.with_node(node, address, |connections| {
            connections.next_heartbeat += 1;
            connections.heartbeat_channel(connections.next_heartbeat)
        }))
    }

    /// Returns two Raft clients on different heartbeat connections: for a status request, and for its repetition if no
    /// answer arrives.
    fn status_clients(&self, node: NodeId, address: &str) -> [RaftClient<Channel>; 2] {
        let both = self.with_node(node, address, |connections| {
            connections.next_status += 1;
            let turn = connections.next_status;
            [
                connections.heartbeat_channel(turn),
                connections.heartbeat_channel(turn + 1),
            ]
        });
        both.map(RaftClient::new)
    }

    /// Returns a Raft client for log entries and votes.
    pub(super) fn client(&self, node: NodeId, address: &str) -> RaftClient<Channel> {
        RaftClient::new(self.shared(node, address))
            .max_decoding_message_size(MESSAGE_MAX)
            .max_encoding_message_size(MESSAGE_MAX)
    }

    /// Returns the status of another manager, or none if it does not answer in time.
    ///
    /// If `barrier` is set, the other manager first confirms that it is the leader.
    pub(crate) async fn status(&self, node: NodeId, address: &str, barrier: bool) -> Option<w::StatusReply> {
        let lost_term = None;
        (self.ask_status(node, address, w::StatusRequest { barrier, lost_term })).await
    }

    /// Returns the epoch of the cluster in which `node` is a manager. None if the node does not answer in time, or is no manager.
    pub(crate) async fn epoch(&self, node: NodeId, address: &str) -> Option<u64> {
        let [mut client, _] = self.status_clients(node, address);
        let asked = client.status(w::StatusRequest::default());
        let answer = tokio::time::timeout(STATUS_LIMIT, asked).await.ok()?;
        let metadata = match &answer {
            Ok(reply) => reply.metadata(),
            Err(refusal) => refusal.metadata(),
        };
        metadata.get(EPOCH)?.to_str().ok()?.parse().ok()
    }

    /// Like [`Self::status`], with any request.
    pub(crate) async fn ask_status(
        &self,
        node: NodeId,
        address: &str,
        request: w::StatusRequest,
    ) -> Option<w::StatusReply> {
        let ask = |mut client: RaftClient<Channel>| async move {
            let reply = client.status(request).await;
            reply.ok().map(tonic::Response::into_inner)
        };
        let [one, two] = self.status_clients(node, address);
        let asked = async {
            let mut first = std::pin::pin!(ask(one));
            match tokio::time::timeout(STATUS_RETRY, &mut first).await {
                Ok(Some(reply)) => Some(reply),
                Ok(None) => ask(two).await,
                Err(_) => tokio::select! {
                    Some(reply) = &mut first => Some(reply),
                    Some(reply) = ask(two) => Some(reply),
                    else => None,
                },
            }
        };
        let limit = if request.barrier {
            BARRIER_LIMIT
        } else {
            STATUS_LIMIT
        };
        tokio::time::timeout(limit, asked).await.ok()?
    }

    /// Opens each shared connection to a manager that is not open, by a status request.
    pub(crate) async fn open_all(&self, node: NodeId, address: &str) {
        let all = self.with_node(node, address, |to| {
            [&to.heartbeats[..], std::slice::from_ref(&to.calls)].concat()
        });
        let asked = (all.into_iter())
            .map(|channel| async { RaftClient::new(channel).status(w::StatusRequest::default()).await });
        // The callers that need this manager report its silence.
        let _ = tokio::time::timeout(OPEN_LIMIT, futures::future::join_all(asked)).await;
    }
}

/// The connections of a manager without other managers, for tests.
#[cfg(test)]
pub(crate) fn no_connections() -> NodeConnections {
    let keychain = Keychain::new(std::path::Path::new("/nonexistent"));
    NodeConnections::new(keychain, Route::default())
}
