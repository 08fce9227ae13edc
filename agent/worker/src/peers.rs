//! Connections to other nodes of the cluster. The daemon provides them, because it has the node's certificate and key.

use std::fmt;

use model::NodeId;
use proto::channel::{self, Expect, RemoteError};
use proto::identity::Keychain;
use tonic::transport::Channel;

/// Connects to other nodes of the cluster.
#[tonic::async_trait]
pub trait Peers: Send + Sync {
    /// Connects to a node at the address that a manager has sent. The channel verifies the identity of the node.
    ///
    /// # Errors
    /// [`RemoteError`] if the node cannot be reached.
    async fn connect(&self, node: NodeId, address: &str) -> Result<Channel, RemoteError>;
}

#[tonic::async_trait]
impl Peers for Keychain {
    async fn connect(&self, node: NodeId, address: &str) -> Result<Channel, RemoteError> {
        channel::connect_bulk(self, address, Expect::Node(node)).await
    }
}

impl fmt::Debug for dyn Peers {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Peers")
    }
}
