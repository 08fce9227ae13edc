//! Sends the copies that this node has renewed to the leader. No container waits for that.

use std::collections::VecDeque;
use std::time::Duration;

use model::object::RenewedCopy;
use parking_lot::Mutex;
use proto::dispatch::StoreCopyRequest;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use crate::manager_session::CurrentSession;

const ANSWER_LIMIT: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// The pause after a copy is this time, and the same for each [`BYTES_PER_PAUSE`]. So busy files cannot flood the Raft log.
const PAUSE: Duration = Duration::from_millis(100);
const BYTES_PER_PAUSE: usize = 10_000;

/// The last renewal of each path that the leader lacks.
#[derive(Default)]
pub(crate) struct UnsentCopies {
    queue: Mutex<VecDeque<RenewedCopy>>,
    added: Notify,
}

impl UnsentCopies {
    /// Replaces an unsent renewal of the same path. That one may be on its way, so then even the stored files are sent.
    pub(super) fn put(&self, mut copy: RenewedCopy, is_stored: bool) {
        let mut queue = self.queue.lock();
        if let Some(old) = queue
            .iter_mut()
            .find(|own| own.service == copy.service && own.path == copy.path)
        {
            copy.is_signalled |= old.is_signalled && old.files == copy.files;
            *old = copy;
        } else if !is_stored || copy.is_signalled {
            // A signal also loads the files that an exec has stored.
            queue.push_back(copy);
        }
        drop(queue);
        self.added.notify_one();
    }

    /// Runs as long as the agent.
    pub(crate) async fn run(&self, sessions: &CurrentSession) {
        loop {
            let next = self.queue.lock().front().cloned();
            let Some(copy) = next else {
                self.added.notified().await;
                continue;
            };
            let is_decided = match timeout(ANSWER_LIMIT, send(sessions, &copy)).await {
                Ok(Ok(())) => true,
                Ok(Err(error)) if matches!(error.code(), Code::InvalidArgument | Code::AlreadyExists) => {
                    tracing::warn!(error = error.message(), path = %copy.path.source, "other nodes keep the earlier copy of a path: run `rswarm up`");
                    true
                }
                Ok(Err(_)) | Err(_) => false,
            };
            {
                let mut queue = self.queue.lock();
                let unsent = queue.pop_front().filter(|own| !is_decided || *own != copy);
                queue.extend(unsent);
            }
            let pauses = u32::try_from(1 + copy.bytes() / BYTES_PER_PAUSE).unwrap_or(1);
            sleep(if is_decided { PAUSE * pauses } else { RETRY_AFTER }).await;
        }
    }
}

async fn send(sessions: &CurrentSession, copy: &RenewedCopy) -> Result<(), Status> {
    let mut leader = sessions.get().await?;
    let request = StoreCopyRequest {
        session: leader.session,
        copy: Some(copy.into()),
    };
    leader.client.store_copy(request).await.map(drop)
}
