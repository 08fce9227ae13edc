//! Keeps the state fresh while tokens are in use, and ends the streams of tokens that have lost a role.
//!
//! One task asks the quorum for all calls and streams. So a call with a token needs no round trip of its own.

use std::sync::Arc;
use std::time::Duration;

use manager_core::{Refusal, State, access};
use model::AccessId;
use model::access::{Grant, Rights};
use model::object::TokenDigest;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Status;

use super::messages::Passage;
use crate::clock::wall_clock;
use crate::node::Manager;
use crate::rpc::status::refused;

/// Pause between two questions to the quorum.
const PAUSE: Duration = Duration::from_millis(200);
/// Time after which the data of streams waits for the answer. Together with the pause it is below the second within which a revoked
/// stream must stop.
const ANSWER_LIMIT: Duration = Duration::from_millis(750);
/// Time without an answer after which streams end. Until then their data waits, so they outlast an election or a slow disk.
const HOLD_LIMIT: Duration = Duration::from_secs(5);
/// Time for which the state counts as fresh after a question that the quorum has answered.
const FRESH_FOR: Duration = Duration::from_millis(500);
/// Time after the last call for which the task goes on without streams.
const IDLE_AFTER: Duration = Duration::from_secs(30);
/// Maximum number of open streams of one token. The logs of a service need one for each node.
const STREAMS_MAX: usize = 4096;

/// The freshness of the state, and the open streams of tokens.
#[derive(Default)]
pub(super) struct TokenWatch(Mutex<Watched>);

#[derive(Default)]
struct Watched {
    /// The state contains each write that was acknowledged before this time.
    confirmed: Option<Instant>,
    /// Time of the last call; absent: the task does not run.
    used: Option<Instant>,
    streams: Vec<OpenStream>,
}

/// Why a call has the rights of a token.
#[derive(Clone, Copy)]
pub(super) enum Bearer {
    /// A client has shown the secret with this digest.
    Secret(TokenDigest),
    /// The leader calls for the author of a following.
    Author(AccessId),
}

impl Bearer {
    pub(super) fn token(self) -> AccessId {
        match self {
            Self::Secret(digest) => digest.id(),
            Self::Author(token) => token,
        }
    }

    pub(super) fn rights(self, state: &State) -> Result<Rights, Refusal> {
        match self {
            Self::Secret(digest) => Ok(access::authenticate(state, &digest, wall_clock())?.1),
            Self::Author(token) => access::roles(state, token),
        }
    }
}

struct OpenStream {
    bearer: Bearer,
    rights: Rights,
    passage: watch::Sender<Passage>,
}

impl OpenStream {
    /// Returns whether the stream goes on. Only a change wakes it.
    fn set(&self, passage: Passage) -> bool {
        let has_ended = matches!(passage, Passage::Ended(_));
        self.passage.send_if_modified(|known| {
            let old = std::mem::replace(known, passage);
            std::mem::discriminant(&old) != std::mem::discriminant(known)
        });
        !has_ended && !self.passage.is_closed()
    }

    fn check(&self, state: &State) -> Result<(), Status> {
        let now = self.bearer.rights(state).map_err(|refusal| refused(&refusal))?;
        match (self.rights.0.iter()).find(|grant| {
            !now.has(grant.role, grant.stack.as_deref()) && !is_of_ended_child(state, &now, grant)
        }) {
            Some(lost) => Err(Status::permission_denied(format!(
                "E_ROLE: your token has lost the role {lost}: run the command again"
            ))),
            None => Ok(()),
        }
    }
}

/// Whether a grant came from a role in a parent, and opens nothing any more. The end of one branch must not cut all streams of a team.
fn is_of_ended_child(state: &State, rights: &Rights, lost: &Grant) -> bool {
    let name = lost.stack.as_deref().unwrap_or_default();
    let mut kept = rights
        .0
        .iter()
        .filter(|grant| grant.role >= lost.role)
        .filter_map(|grant| grant.stack.as_deref());
    kept.any(|parent| access::transients::is_named_after(name, parent))
        && state.stack(name).is_none()
        && state.stack_objects(name).next().is_none()
}

impl TokenWatch {
    /// Returns a state that lacks at most the writes of the last half second; with `is_exact`, one that lacks none.
    ///
    /// # Errors
    /// This node is no manager, or has no quorum.
    pub(super) async fn state(
        self: &Arc<Self>,
        manager: &Manager,
        is_exact: bool,
    ) -> Result<Arc<State>, Status> {
        let (log, began) = (&manager.require_cluster()?.log, Instant::now());
        let confirmed = self.note_call(manager).confirmed;
        if !is_exact && confirmed.is_some_and(|at| began < at + FRESH_FOR) {
            return Ok(log.read());
        }
        let state = log.read_latest().await?;
        let mut watched = self.0.lock();
        watched.confirmed = watched.confirmed.max(Some(began));
        Ok(state)
    }

    fn note_call(self: &Arc<Self>, manager: &Manager) -> parking_lot::MutexGuard<'_, Watched> {
        let mut watched = self.0.lock();
        if watched.used.replace(Instant::now()).is_none() {
            tokio::spawn(self.clone().run(manager.clone()));
        }
        watched
    }

    /// Watches a stream that began with `rights`. The result says whether its data may pass.
    ///
    /// # Errors
    /// The token has too many streams.
    pub(super) fn follow(
        self: &Arc<Self>,
        manager: &Manager,
        bearer: Bearer,
        rights: Rights,
    ) -> Result<watch::Receiver<Passage>, Status> {
        let streams = &mut self.note_call(manager).streams;
        let is_open =
            |stream: &&OpenStream| stream.bearer.token() == bearer.token() && !stream.passage.is_closed();
        if streams.len() >= STREAMS_MAX && streams.iter().filter(is_open).count() >= STREAMS_MAX {
            return Err(Status::resource_exhausted(format!(
                "your token has {STREAMS_MAX} open streams, which is the maximum: end some commands that follow logs or events"
            )));
        }
        let (passage, seen) = watch::channel(Passage::Open);
        streams.push(OpenStream {
            bearer,
            rights,
            passage,
        });
        Ok(seen)
    }

    async fn run(self: Arc<Self>, manager: Manager) {
        let mut answered = Instant::now();
        loop {
            tokio::time::sleep(PAUSE).await;
            let began = Instant::now();
            let read = async { Ok::<_, Status>(manager.require_cluster()?.log.read_latest().await?) };
            let mut read = std::pin::pin!(read);
            let mut answer = tokio::time::timeout(ANSWER_LIMIT, &mut read).await;
            if answer.is_err() {
                // Between distant managers every answer takes longer, so the question stays open.
                self.0.lock().streams.retain(|stream| stream.set(Passage::Held));
                answer = tokio::time::timeout_at(answered + HOLD_LIMIT, read).await;
            }
            let state = answer.unwrap_or_else(|_| {
                Err(Status::unavailable(
                    "E_NO_QUORUM: this manager cannot confirm that your token is still valid: run the command again",
                ))
            });
            let mut watched = self.0.lock();
            watched.confirmed = state.is_ok().then_some(began);
            answered = watched.confirmed.unwrap_or(answered);
            watched.streams.retain(|stream| {
                stream.set(match &state {
                    Ok(state) => stream
                        .check(state)
                        .map_or_else(Passage::Ended, |()| Passage::Open),
                    Err(_) if answered.elapsed() < HOLD_LIMIT => Passage::Held,
                    Err(why) => Passage::Ended(why.clone()),
                })
            });
            let is_idle = state.is_err() || watched.used.is_none_or(|at| at.elapsed() > IDLE_AFTER);
            if is_idle && watched.streams.is_empty() {
                watched.used = None;
                return;
            }
        }
    }
}
