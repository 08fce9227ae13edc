//! Sends layers to other nodes in the compressed form of their registry. This works even while this node is still
//! receiving the layer.

use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use image::ImageStore;
use proto::images as w;
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tonic::Status;

use super::{PIECE, TAKE_LIMIT};
use crate::blocking::blocking;

/// Maximum number of layers that this node sends at the same time. The limit is high, because most of these transfers
/// only wait for a registry.
pub(super) const BLOBS_MAX: usize = 64;
/// Interval at which a transfer checks whether more bytes of the layer have arrived.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// If a node must fetch a layer from the registry, its transfer begins within this time. Requests for the layer wait
/// this long.
const BEGIN_LIMIT: Duration = Duration::from_secs(3);
/// If no more bytes of a layer arrive for this time, its transfers to other nodes end. These nodes then get the layer
/// from elsewhere.
const GROW_LIMIT: Duration = Duration::from_secs(20);

type PieceSender = mpsc::Sender<Result<w::Piece, Status>>;

/// Opens the file of a layer. If the layer is missing, waits a moment, because this node may be about to fetch it.
pub(super) async fn find(store: &ImageStore, digest: &str) -> Result<File, Status> {
    let mut waited = Duration::ZERO;
    loop {
        let (images, wanted) = (store.clone(), digest.to_owned());
        let found = blocking(move || images.open_packed(&wanted)).await?;
        if let Some(file) = found {
            return Ok(File::from_std(file));
        }
        if waited >= BEGIN_LIMIT {
            return Err(Status::not_found(format!(
                "this node does not have the layer {digest}"
            )));
        }
        tokio::time::sleep(LOOK_EVERY * 5).await;
        waited += LOOK_EVERY * 5;
    }
}

/// Sends a layer from the requested byte to its end.
pub(super) async fn send(
    file: File,
    request: w::FetchBlobRequest,
    sender: PieceSender,
    _slot: OwnedSemaphorePermit,
) {
    if let Err(Some(status)) = follow(file, &request, &sender).await {
        let _ = tokio::time::timeout(TAKE_LIMIT, sender.send(Err(status))).await;
    }
}

/// Sends one piece of a layer. The error is `None` if the receiver accepts no more data.
async fn put(sender: &PieceSender, data: Vec<u8>) -> Result<(), Option<Status>> {
    match tokio::time::timeout(TAKE_LIMIT, sender.send(Ok(w::Piece { data }))).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) | Err(_) => Err(None),
    }
}

/// Sends the file of a layer, which may still be growing.
async fn follow(
    mut file: File,
    request: &w::FetchBlobRequest,
    sender: &PieceSender,
) -> Result<(), Option<Status>> {
    let broken = |e: std::io::Error| Some(Status::internal(format!("cannot read the image layer: {e}")));
    let mut at = file
        .seek(std::io::SeekFrom::Start(request.offset))
        .await
        .map_err(broken)?;
    file.set_max_buf_size(PIECE);
    let mut waited = Duration::ZERO;
    while at < request.size {
        let mut data = Vec::with_capacity(PIECE);
        (&mut file)
            .take(PIECE as u64)
            .read_to_end(&mut data)
            .await
            .map_err(broken)?;
        if data.is_empty() {
            let is_gone = file.metadata().await.map_err(broken)?.nlink() == 0;
            if is_gone || waited >= GROW_LIMIT || sender.is_closed() {
                return Err(Some(Status::unavailable(
                    "this node stopped receiving the layer before it was complete: use another node",
                )));
            }
            tokio::time::sleep(LOOK_EVERY).await;
            waited += LOOK_EVERY;
            continue;
        }
        waited = Duration::ZERO;
        at += data.len() as u64;
        put(sender, data).await?;
    }
    Ok(())
}
