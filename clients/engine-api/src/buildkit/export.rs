//! Sends the results of a build to its client.

use bollard_buildkit_proto::moby::filesync::v1::BytesMessage;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Status};

use super::jobs::Job;

/// Maximum number of messages that wait for the client.
const QUEUE: usize = 4;
/// Key of the metadata with the position of an output in the request.
const POSITION: &str = "buildkit-attachable-exporter-id";

/// Adds the position of an output, by which the client finds its target.
pub(super) fn request<T>(messages: T, position: usize) -> Request<T> {
    let mut request = Request::new(messages);
    request.metadata_mut().insert(POSITION, position.into());
    request
}

/// Sends an archive to the client.
pub(super) async fn send(
    job: &Job,
    position: usize,
    mut pieces: impl Stream<Item = Result<Vec<u8>, Status>> + Unpin,
) -> Result<(), Status> {
    // If reading fails, this must outlive the call: the client would take the end of the messages for the end of the archive.
    let (messages, receiver) = mpsc::channel(QUEUE);
    let read = async {
        while let Some(piece) = pieces.next().await {
            if messages.send(BytesMessage { data: piece? }).await.is_err() {
                break;
            }
        }
        Ok::<_, Status>(())
    };
    let call = async {
        let request = request(ReceiverStream::new(receiver), position);
        let mut reply = job.session.results().diff_copy(request).await?.into_inner();
        while reply.message().await?.is_some() {}
        Ok(())
    };
    tokio::pin!(call);
    tokio::select! {
        sent = &mut call => return sent,
        read = read => read?,
    }
    drop(messages);
    call.await
}
