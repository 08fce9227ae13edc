//! Requests to another node: which layers of an image it has, or the content of a layer. Each request has a time limit,
//! and every reply is verified.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use agent_core::fetch::{SourceFault, Transfer};
use image::{ImageStore, UnpackError};
use model::NodeId;
use proto::images as w;
use proto::images::images_client::ImagesClient;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::chunk_streams::ChunkReader;
use crate::images::serve::{MESSAGE_MAX, PIECE};
use crate::peers::Peers;
use causes::chain;

/// Longest wait for a connection, a reply, or the next piece of a layer.
pub(super) const PIECE_LIMIT: Duration = Duration::from_secs(if cfg!(test) { 5 } else { 10 });
/// Minimum size of a piece, except for the last one. Together with [`PIECE_LIMIT`], this limits how long the transfer
/// from a slow node can take.
const PIECE_MIN: usize = 16 << 10;
/// Maximum number of received pieces that wait for the thread that unpacks the layer.
const PIECES_QUEUED: usize = 4;

/// The config of an image, and the layers of the image that a node has.
pub(super) struct Description {
    pub(super) config: Vec<u8>,
    /// Layer → size of the compressed layer on that node, in bytes.
    pub(super) layers: BTreeMap<String, u64>,
}

/// A layer that is being received and unpacked.
pub(super) struct IncomingLayer {
    pieces: mpsc::Sender<io::Result<Vec<u8>>>,
    verdict: JoinHandle<Result<(), UnpackError>>,
    have: Arc<AtomicU64>,
}

impl IncomingLayer {
    /// Starts to unpack a layer while it arrives. If this value is dropped before the layer is complete, its files are
    /// removed.
    pub(super) fn new(store: &ImageStore, diff_id: &str) -> Self {
        let (pieces, receiver) = mpsc::channel(PIECES_QUEUED);
        let (store, diff_id) = (store.clone(), diff_id.to_owned());
        let verdict =
            tokio::task::spawn_blocking(move || store.add_fetched_layer(ChunkReader::of(receiver), &diff_id));
        Self {
            pieces,
            verdict,
            have: Arc::default(),
        }
    }

    /// The number of bytes that have arrived. The value changes during the transfer.
    pub(super) fn counter(&self) -> Arc<AtomicU64> {
        self.have.clone()
    }

    fn have(&self) -> u64 {
        self.have.load(Ordering::Relaxed)
    }

    /// Marks the layer as complete, and waits for the result of the thread that unpacks it.
    async fn verdict(self) -> TransferOutcome {
        drop(self.pieces);
        match self.verdict.await {
            Ok(Ok(())) => TransferOutcome::Verified,
            Ok(Err(error)) if error.is_local() => TransferOutcome::Here(chain(error)),
            Ok(Err(error)) => TransferOutcome::Failed(SourceFault::Wrong, chain(error)),
            Err(error) => TransferOutcome::Here(format!("the thread that unpacks a layer failed: {error}")),
        }
    }
}

/// Result of the transfer of a layer.
pub(super) enum TransferOutcome {
    /// The layer is complete and matches its digest, and the store has added it.
    Verified,
    /// The other node is responsible for the failure.
    Failed(SourceFault, String),
    /// This host is responsible for the failure, so a transfer from another node would fail too.
    Here(String),
}

/// A transfer that has ended, and its result.
pub(super) struct FinishedTransfer {
    pub(super) transfer: Transfer,
    /// The incomplete layer, and the number of its bytes that have arrived. `None` if the transfer cannot continue from
    /// there.
    pub(super) incoming: Option<(IncomingLayer, u64)>,
    pub(super) outcome: TransferOutcome,
}

/// Asks a node which layers of the image `id` it has.
pub(super) async fn describe(
    peers: &dyn Peers,
    node: NodeId,
    address: &str,
    id: &str,
) -> Result<(Channel, Description), (SourceFault, String)> {
    let silent = |what: &str| {
        (
            SourceFault::Lost,
            format!("{what}: no answer within {PIECE_LIMIT:?}"),
        )
    };
    let connected = timeout(PIECE_LIMIT, peers.connect(node, address)).await;
    let channel = connected
        .map_err(|_| silent("cannot connect to the node"))?
        .map_err(|e| {
            (
                SourceFault::Lost,
                format!("cannot connect to the node: {}", chain(e)),
            )
        })?;
    let mut client = ImagesClient::new(channel.clone()).max_decoding_message_size(MESSAGE_MAX);
    let request = w::DescribeRequest { reference: id.into() };
    let described = timeout(PIECE_LIMIT, client.describe(request)).await;
    let description = described
        .map_err(|_| silent("cannot ask which layers of the image the node has"))?
        .map_err(|s| (fault(&s), s.message().to_owned()))?
        .into_inner();
    let found = image::id_of(&description.config);
    if found != id {
        return Err((
            SourceFault::Wrong,
            format!("E_DIGEST: the node sent the config of image {found} instead of {id}"),
        ));
    }
    let layers = description.layers.into_iter().map(|l| (l.diff_id, l.bytes));
    let description = Description {
        config: description.config,
        layers: layers.collect(),
    };
    Ok((channel, description))
}

fn fault(status: &Status) -> SourceFault {
    match status.code() {
        Code::ResourceExhausted => SourceFault::Busy,
        Code::NotFound | Code::FailedPrecondition | Code::OutOfRange => SourceFault::Lacks,
        _ => SourceFault::Lost,
    }
}

/// Why a transfer stopped before its end.
enum TransferStop {
    Fault(SourceFault, String),
    /// The thread that unpacks the layer accepts no more bytes. Its result contains the reason.
    Unpacked,
}

/// Receives a layer or the missing part of it, and waits until it is unpacked and verified.
pub(super) async fn run(channel: Channel, transfer: Transfer, incoming: IncomingLayer) -> FinishedTransfer {
    let (incoming, outcome) = match receive(channel, &transfer, &incoming).await {
        Ok(()) | Err(TransferStop::Unpacked) => (None, incoming.verdict().await),
        Err(TransferStop::Fault(fault @ SourceFault::Wrong, why)) => {
            (None, TransferOutcome::Failed(fault, why))
        }
        Err(TransferStop::Fault(fault, why)) => {
            let have = incoming.have();
            (Some((incoming, have)), TransferOutcome::Failed(fault, why))
        }
    };
    FinishedTransfer {
        transfer,
        incoming,
        outcome,
    }
}

async fn receive(
    channel: Channel,
    transfer: &Transfer,
    incoming: &IncomingLayer,
) -> Result<(), TransferStop> {
    let silent = |_| {
        TransferStop::Fault(
            SourceFault::Lost,
            format!("the node sent no data for {PIECE_LIMIT:?}"),
        )
    };
    let refused = |s: Status| TransferStop::Fault(fault(&s), s.message().to_owned());
    let mut client = ImagesClient::new(channel).max_decoding_message_size(MESSAGE_MAX);
    let request = w::FetchRequest {
        diff_id: transfer.diff_id.clone(),
        offset: transfer.offset,
    };
    let opened = timeout(PIECE_LIMIT, client.fetch(request)).await;
    let mut stream = opened.map_err(silent)?.map_err(refused)?.into_inner();
    loop {
        let have = incoming.have();
        let received = timeout(PIECE_LIMIT, stream.message()).await;
        let Some(piece) = received.map_err(silent)?.map_err(refused)? else {
            return if have == transfer.size {
                Ok(())
            } else {
                let why = format!("the transfer ended after {have} of {} bytes", transfer.size);
                Err(TransferStop::Fault(SourceFault::Lost, why))
            };
        };
        let bytes = piece.data.len();
        let now = have + bytes as u64;
        if bytes > PIECE || now > transfer.size {
            let why = format!("the node sent more than the announced {} bytes", transfer.size);
            return Err(TransferStop::Fault(SourceFault::Wrong, why));
        }
        if bytes < PIECE_MIN && now < transfer.size {
            return Err(TransferStop::Fault(
                SourceFault::Lost,
                format!("the node is too slow: it sent only {bytes} bytes at a time"),
            ));
        }
        // This waits for the disk of this host, so it does not count against the node.
        if incoming.pieces.send(Ok(piece.data)).await.is_err() {
            return Err(TransferStop::Unpacked);
        }
        incoming.have.store(now, Ordering::Relaxed);
    }
}
