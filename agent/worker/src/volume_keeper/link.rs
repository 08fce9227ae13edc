//! The call to the home of a group, over which the threads of a pull ask their questions.

use std::collections::VecDeque;
use std::time::Duration;

use agent_core::volume_upkeep::{PullRequest, PullSource};
use causes::AnyError;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use proto::channel::MESSAGE_MAX;
use proto::copies as w;
use proto::copies::copies_client::CopiesClient;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::Channel;
use volume_copies::SourceLink;

/// Each end sends an empty message at this interval.
pub(super) const ALIVE_EVERY: Duration = Duration::from_secs(5);
/// Maximum number of questions of one pull that are answered at the same time.
pub(super) const QUESTIONS_MAX: usize = 8;
/// A home that sends nothing for this time is gone. An answer takes 8 s on a network of 1 Mbit/s.
const SILENCE_LIMIT: Duration = Duration::from_secs(30);

type Question = (w::PullRequest, oneshot::Sender<Vec<u8>>);

/// Asks about one volume of a call.
#[derive(Clone)]
pub(super) struct HomeLink {
    questions: mpsc::Sender<Question>,
    volume: u32,
    runtime: Handle,
}

impl HomeLink {
    /// A link, and the questions that [`HomeCall::carry`] takes from it.
    pub(super) fn new() -> (Self, mpsc::Receiver<Question>) {
        let (questions, asked) = mpsc::channel(QUESTIONS_MAX);
        let (volume, runtime) = (0, Handle::current());
        (
            Self {
                questions,
                volume,
                runtime,
            },
            asked,
        )
    }

    pub(super) fn about(&self, volume: u32) -> Self {
        Self {
            volume,
            ..self.clone()
        }
    }
}

impl SourceLink for HomeLink {
    fn call(&self, question: Vec<u8>) -> Result<Vec<u8>, AnyError> {
        let (sender, answer) = oneshot::channel();
        let request = w::PullRequest {
            wanted: None,
            volume: self.volume,
            question,
        };
        let _ = self.questions.blocking_send((request, sender));
        let answer = self.runtime.block_on(replies::wait(&self.questions, answer));
        answer.ok_or_else(|| "the call to the volume's node has ended".into())
    }
}

/// An open call of `Pull`.
pub(super) struct HomeCall {
    requests: mpsc::Sender<w::PullRequest>,
    replies: BoxStream<'static, Result<w::PullReply, Status>>,
    heard: Instant,
    next_sign: Instant,
}

fn silent<E>(_: E) -> Status {
    Status::unavailable("the volume's node does not answer")
}

impl HomeCall {
    pub(super) async fn open(channel: Channel, request: &PullRequest) -> Result<Self, Status> {
        let (source, after_ms, handover) = match request.source {
            PullSource::Mirror(after) => (w::PullSource::Mirror, after.map_or(0, |at| at.0), 0),
            PullSource::Live(number) => (w::PullSource::Live, 0, number),
            PullSource::Sealed(number) => (w::PullSource::Sealed, 0, number),
        };
        let volumes = request.volumes.iter().cloned().collect();
        let wanted = Some(w::WantedContents {
            volumes,
            source: source.into(),
            after_ms,
            handover,
        });
        let (requests, stream) = mpsc::channel(2 * QUESTIONS_MAX);
        let first = w::PullRequest {
            wanted,
            ..w::PullRequest::default()
        };
        requests.try_send(first).map_err(silent)?;
        let mut client = CopiesClient::new(channel).max_decoding_message_size(MESSAGE_MAX);
        let call = timeout(SILENCE_LIMIT, client.pull(ReceiverStream::new(stream)));
        let replies = call.await.map_err(silent)??.into_inner();
        Ok(Self::new(requests, replies.boxed()))
    }

    pub(super) fn new(
        requests: mpsc::Sender<w::PullRequest>,
        replies: BoxStream<'static, Result<w::PullReply, Status>>,
    ) -> Self {
        let heard = Instant::now();
        Self {
            requests,
            replies,
            heard,
            next_sign: heard + ALIVE_EVERY,
        }
    }

    /// The next reply that is not empty; `None`: the home has ended the call. Shows meanwhile that this node is alive.
    pub(super) async fn reply(&mut self) -> Result<Option<w::PullReply>, Status> {
        loop {
            if Instant::now() >= self.next_sign {
                self.next_sign = Instant::now() + ALIVE_EVERY;
                // Questions always find room.
                if self.requests.capacity() > QUESTIONS_MAX {
                    let _ = self.requests.try_send(w::PullRequest::default());
                }
            }
            match tokio::time::timeout_at(self.next_sign, self.replies.try_next()).await {
                Err(late) if self.heard.elapsed() >= SILENCE_LIMIT => return Err(silent(late)),
                Err(_) => {}
                Ok(reply) => {
                    self.heard = Instant::now();
                    let reply = reply?;
                    if reply
                        .as_ref()
                        .is_none_or(|reply| !reply.answer.is_empty() || !reply.offered.is_empty())
                    {
                        return Ok(reply);
                    }
                }
            }
        }
    }

    /// Carries questions and answers until all links are dropped. After an error, the calls of the links fail.
    pub(super) async fn carry(mut self, mut asked: mpsc::Receiver<Question>) -> Result<(), Status> {
        let mut waiting = VecDeque::new();
        loop {
            tokio::select! {
                question = asked.recv(), if waiting.len() < QUESTIONS_MAX => {
                    let Some((request, answer)) = question else { return Ok(()) };
                    // If the call has ended, its reply says why.
                    let _ = self.requests.try_send(request);
                    waiting.push_back(answer);
                }
                reply = self.reply() => match (reply?, waiting.pop_front()) {
                    (Some(reply), Some(answer)) => drop(answer.send(reply.answer)),
                    _ => return Err(Status::unavailable("the volume's node has ended the call")),
                },
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_question_that_outlasts_its_call_fails() {
        let (link, mut asked) = HomeLink::new();
        let call = tokio::task::spawn_blocking(move || link.call(vec![1]).is_err());
        let _never_dropped = asked.recv().await;
        drop(asked);
        assert!(timeout(SILENCE_LIMIT, call).await.unwrap().unwrap());
    }
}
