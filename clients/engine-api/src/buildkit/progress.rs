//! The progress of one build, in the messages of BuildKit.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use bollard_buildkit_proto::google::protobuf::Timestamp;
use bollard_buildkit_proto::moby::buildkit::v1::{StatusResponse, Vertex, VertexLog, VertexStatus};
use futures::stream::{self, Stream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Maximum number of messages that wait for the client.
const QUEUE: usize = 256;

/// Messages for the client that follows a build.
pub(super) struct Progress {
    /// Absent after the end of the build.
    sender: Mutex<Option<mpsc::Sender<StatusResponse>>>,
    /// Absent as soon as a client follows the build.
    receiver: Mutex<Option<mpsc::Receiver<StatusResponse>>>,
    /// Makes the steps of different builds differ. A client may show several builds as one.
    seed: u64,
    next: AtomicU32,
}

fn now() -> Option<Timestamp> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
    Some(Timestamp {
        seconds: i64::try_from(now.as_secs()).ok()?,
        nanos: i32::try_from(now.subsec_nanos()).ok()?,
    })
}

impl Progress {
    /// `reference` is the name that the client gave the build.
    pub(super) fn new(reference: &str) -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE);
        let mut seed = DefaultHasher::new();
        reference.hash(&mut seed);
        Self {
            sender: Mutex::new(Some(sender)),
            receiver: Mutex::new(Some(receiver)),
            seed: seed.finish(),
            next: AtomicU32::new(0),
        }
    }

    /// Returns the messages from the start of the build. Only the first caller gets them.
    pub(super) fn follow(&self) -> impl Stream<Item = StatusResponse> + Send + Unpin + use<> {
        let receiver = self.receiver.lock().take();
        stream::iter(receiver).flat_map(ReceiverStream::new)
    }

    /// Ends the messages. The client reads those that are still waiting.
    pub(super) fn end(&self) {
        self.sender.lock().take();
    }

    async fn send(&self, message: StatusResponse) {
        let Some(sender) = self.sender.lock().clone() else {
            return;
        };
        // A build waits for a client that reads slowly, but not for one that never reads.
        if self.receiver.lock().is_none() {
            let _ = sender.send(message).await;
        } else {
            let _ = sender.try_send(message);
        }
    }

    async fn show(&self, vertex: &Vertex) {
        let message = StatusResponse {
            vertexes: vec![vertex.clone()],
            ..StatusResponse::default()
        };
        self.send(message).await;
    }

    /// Shows the start of a step.
    pub(super) async fn start(&self, name: impl Into<String>) -> Vertex {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let vertex = Vertex {
            digest: format!("sha256:{:016x}{number:048x}", self.seed),
            name: name.into(),
            started: now(),
            ..Vertex::default()
        };
        self.show(&vertex).await;
        vertex
    }

    /// Shows how many bytes a step has transferred.
    pub(super) async fn transferred(&self, step: &Vertex, what: &str, bytes: u64, is_done: bool) {
        let status = VertexStatus {
            id: what.to_owned(),
            vertex: step.digest.clone(),
            current: i64::try_from(bytes).unwrap_or(i64::MAX),
            timestamp: now(),
            started: step.started,
            completed: now().filter(|_| is_done),
            ..VertexStatus::default()
        };
        let message = StatusResponse {
            statuses: vec![status],
            ..StatusResponse::default()
        };
        self.send(message).await;
    }

    /// Shows a line of output of a step.
    pub(super) async fn print(&self, step: &Vertex, line: &str) {
        let log = VertexLog {
            vertex: step.digest.clone(),
            timestamp: now(),
            stream: 1,
            msg: format!("{}\n", line.trim_end_matches('\n')).into_bytes(),
        };
        let message = StatusResponse {
            logs: vec![log],
            ..StatusResponse::default()
        };
        self.send(message).await;
    }

    /// Shows the end of a step. `error` is empty if the step succeeded.
    pub(super) async fn finish(&self, mut step: Vertex, error: &str) {
        step.completed = now();
        step.error = error.to_owned();
        self.show(&step).await;
    }
}
