//! Fetches layers from other nodes instead of the registry, so that the registry sends each layer only once to the
//! whole cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use image::LayerStream;
use model::NodeId;
use parking_lot::{Mutex, MutexGuard};
use proto::images as w;
use proto::images::images_client::ImagesClient;
use tokio::time::timeout;
use tonic::{Code, Streaming};

use super::{ImageFinder, transfer::PIECE_LIMIT};
use crate::images::serve::MESSAGE_MAX;
use crate::peers::Peers;

/// Longest wait for the next bytes of a layer that another node is still fetching from the registry.
const NEXT_LIMIT: Duration = Duration::from_secs(30);
/// Pause before a busy node is asked again.
const BUSY_PAUSE: Duration = Duration::from_millis(500);
/// How often a busy node is asked again.
const BUSY_MAX: u32 = 60;

/// The other nodes as sources of layers, while this host pulls one image from a registry.
pub(super) struct Neighbours {
    peers: Arc<dyn Peers>,
    finder: Arc<dyn ImageFinder>,
    holders: Mutex<HolderMemory>,
}

#[derive(Default)]
struct HolderMemory {
    /// Layer → the node that is sending it to this host.
    sending: BTreeMap<String, NodeId>,
    /// Layer → the nodes that failed to send it to this host.
    failed: BTreeMap<String, BTreeSet<NodeId>>,
}

struct LayerPieces(Streaming<w::Piece>);

#[async_trait::async_trait]
impl LayerStream for LayerPieces {
    async fn next(&mut self) -> Option<bytes::Bytes> {
        let piece = timeout(NEXT_LIMIT, self.0.message()).await.ok()?.ok()??;
        Some(piece.data.into())
    }
}

impl Neighbours {
    pub(super) fn new(peers: Arc<dyn Peers>, finder: Arc<dyn ImageFinder>) -> Self {
        Self {
            peers,
            finder,
            holders: Mutex::default(),
        }
    }

    fn holders(&self) -> MutexGuard<'_, HolderMemory> {
        self.holders.lock()
    }

    async fn open(
        &self,
        node: NodeId,
        address: &str,
        request: w::FetchBlobRequest,
    ) -> Result<Streaming<w::Piece>, String> {
        let silent = |_| format!("no answer within {PIECE_LIMIT:?}");
        let channel = timeout(PIECE_LIMIT, self.peers.connect(node, address))
            .await
            .map_err(silent)?
            .map_err(causes::chain)?;
        let mut client = ImagesClient::new(channel).max_decoding_message_size(MESSAGE_MAX);
        let mut tries = 0;
        loop {
            let opened = timeout(PIECE_LIMIT, client.fetch_blob(request.clone()))
                .await
                .map_err(silent)?;
            match opened {
                Ok(stream) => return Ok(stream.into_inner()),
                Err(status) if status.code() == Code::ResourceExhausted && tries < BUSY_MAX => tries += 1,
                Err(status) => return Err(status.message().to_owned()),
            }
            tokio::time::sleep(BUSY_PAUSE).await;
        }
    }

    /// The node that has a layer or is fetching it from the registry. `None` if this node must fetch the layer from the
    /// registry.
    async fn holder(&self, digest: &str) -> Option<(NodeId, String)> {
        let failed: Vec<NodeId> = {
            let mut holders = self.holders();
            let before = holders.sending.remove(digest);
            let failed = holders.failed.entry(digest.to_owned()).or_default();
            failed.extend(before);
            failed.iter().copied().collect()
        };
        let found = self.finder.claim(digest, &failed).await;
        let (node, address) = found.filter(|(node, _)| !failed.contains(node))?;
        self.holders().sending.insert(digest.to_owned(), node);
        Some((node, address))
    }
}

#[async_trait::async_trait]
impl image::LayerPeers for Neighbours {
    async fn layer(&self, digest: &str, size: u64, offset: u64) -> Option<Box<dyn LayerStream>> {
        loop {
            let (node, address) = self.holder(digest).await?;
            let request = w::FetchBlobRequest {
                digest: digest.to_owned(),
                offset,
                size,
            };
            match self.open(node, &address, request).await {
                Ok(stream) => return Some(Box::new(LayerPieces(stream))),
                Err(why) => {
                    tracing::info!(%node, %digest, %why, "a node did not send an image layer, so this host asks another node")
                }
            }
        }
    }
}
