//! Keeps the state fresh while tokens are in use, and ends the streams of tokens that have lost a role.
//!
//! One task asks the quorum for all calls and streams. So a call with a token needs no round trip of its own.

use std::sync::Arc;
use std::time::Duration;

use manager_core::{State, access};
use model::AccessId;
use model::access::Rights;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Status;

use crate::clock::wall_clock;
use crate::node::Manager;
use crate::rpc::status::refused;

/// Pause between two questions to the quorum.
const PAUSE: Duration = Duration::from_millis(200);
/// Time limit for an answer. Together with the pause it is below the second within which a stream must end.
const ANSWER_LIMIT: Duration = Duration::from_millis(750);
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

struct OpenStream {
    token: AccessId,
    rights: Rights,
    end: watch::Sender<Option<Status>>,
}

impl OpenStream {
    fn check(&self, state: &State) -> Result<(), Status> {
        let now = access::rights(state, self.token, wall_clock()).map_err(|refusal| refused(&refusal))?;
        match (self.rights.0.iter()).find(|grant| !now.has(grant.role, grant.stack.as_deref())) {
            Some(lost) => Err(Status::permission_denied(format!(
                "E_ROLE: your token has lost the role {lost}: run the command again"
            ))),
            None => Ok(()),
        }
    }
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

    /// Watches a stream that began with `rights`. The result gets a status when the stream must end.
    ///
    /// # Errors
    /// The token has too many streams.
    pub(super) fn follow(
        self: &Arc<Self>,
        manager: &Manager,
        token: AccessId,
        rights: Rights,
    ) -> Result<watch::Receiver<Option<Status>>, Status> {
        let streams = &mut self.note_call(manager).streams;
        let is_open = |stream: &&OpenStream| stream.token == token && !stream.end.is_closed();
        if streams.len() >= STREAMS_MAX && streams.iter().filter(is_open).count() >= STREAMS_MAX {
            return Err(Status::resource_exhausted(format!(
                "your token has {STREAMS_MAX} open streams, which is the maximum: end some commands that follow logs or events"
            )));
        }
        let (end, ended) = watch::channel(None);
        streams.push(OpenStream { token, rights, end });
        Ok(ended)
    }

    async fn run(self: Arc<Self>, manager: Manager) {
        loop {
            tokio::time::sleep(PAUSE).await;
            let began = Instant::now();
            let read = async { Ok::<_, Status>(manager.require_cluster()?.log.read_latest().await?) };
            let state = tokio::time::timeout(ANSWER_LIMIT, read).await.unwrap_or_else(|_| {
                Err(Status::unavailable(
                    "E_NO_QUORUM: this manager cannot confirm that your token is still valid: run the command again",
                ))
            });
            let mut watched = self.0.lock();
            watched.confirmed = state.is_ok().then_some(began);
            watched.streams.retain(|stream| {
                let checked = state.clone().and_then(|state| stream.check(&state));
                let checked = checked.map_err(|why| stream.end.send_replace(Some(why)));
                checked.is_ok() && !stream.end.is_closed()
            });
            let is_idle = state.is_err() || watched.used.is_none_or(|at| at.elapsed() > IDLE_AFTER);
            if is_idle && watched.streams.is_empty() {
                watched.used = None;
                return;
            }
        }
    }
}
