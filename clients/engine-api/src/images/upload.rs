//! Sends the body of a request to the daemon, in pieces, while it arrives.

use axum::body::{Body, Bytes};
use futures::stream::{self, Stream, StreamExt};
use proto::host::Chunk;
use tonic::Request;

/// Maximum size of the data in one message, in bytes. The daemon accepts 1 MiB.
const PIECE_MAX: usize = 1 << 20;

/// The request of a call whose first message is `first`, and whose other messages contain the body.
///
/// The next piece is read from the client only when the daemon has taken the one before. If the client disconnects, the call is cancelled:
/// the daemon must not take the received part for the whole.
pub(super) fn request(first: Chunk, body: Body) -> Request<impl Stream<Item = Chunk> + Send + 'static> {
    let mut request = Request::new(());
    let cancellation = request.cancellation_handle();
    let start = (body.into_data_stream(), Bytes::new());
    let pieces = stream::unfold(start, move |(mut body, mut rest)| {
        let cancellation = cancellation.clone();
        async move {
            while rest.is_empty() {
                match body.next().await? {
                    Ok(bytes) => rest = bytes,
                    Err(_) => {
                        cancellation.cancel();
                        return std::future::pending().await;
                    }
                }
            }
            let piece = Chunk {
                data: rest.split_to(rest.len().min(PIECE_MAX)).into(),
                ..Chunk::default()
            };
            Some((piece, (body, rest)))
        }
    });
    request.map(|()| stream::iter([first]).chain(pieces))
}
