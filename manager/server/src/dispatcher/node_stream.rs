//! The queue of messages between the leader and one node.

use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// The end of the queue that the gRPC service sends to the node.
pub(crate) type NodeStream<T> = BoxStream<'static, Result<T, Status>>;

/// The end of the queue that takes messages. They are boxed, because a channel of tokio keeps room for 32 or more of them whatever its
/// capacity, and a leader has thousands of these queues.
pub(super) type NodeSender<T> = mpsc::Sender<Result<Box<T>, Status>>;

/// Creates a queue in which at most `capacity` messages wait.
pub(super) fn queue<T: Send + 'static>(capacity: usize) -> (NodeSender<T>, NodeStream<T>) {
    let (sender, receiver): (NodeSender<T>, _) = mpsc::channel(capacity);
    let stream = ReceiverStream::new(receiver).map(|message| message.map(|boxed| *boxed));
    (sender, stream.boxed())
}
