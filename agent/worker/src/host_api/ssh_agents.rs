//! Lets commands of builds talk to SSH agents of the client.
//!
//! Each agent is a socket in the container of the command. For each connection to it, the client gets an event, and opens a call
//! that carries the data of this connection.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use proto::host as w;
use tokio::io::AsyncWriteExt;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinHandle;
use tokio_stream::{Stream, StreamExt};
use tokio_util::io::ReaderStream;
use tonic::{Status, Streaming};

/// Maximum number of open connections to agents. Further ones are closed.
const CONNECTIONS_MAX: usize = 256;

/// Pause after a connection that could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Connections of commands that wait for their clients.
pub(crate) struct WaitingConnections {
    next: AtomicU64,
    /// Each connection keeps its permit until it is closed.
    all: Mutex<BTreeMap<u64, (UnixStream, OwnedSemaphorePermit)>>,
    places: Arc<Semaphore>,
}

impl Default for WaitingConnections {
    fn default() -> Self {
        Self {
            next: AtomicU64::default(),
            all: Mutex::default(),
            places: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        }
    }
}

impl WaitingConnections {
    /// Adds a connection and returns its number.
    fn add(&self, connection: UnixStream) -> Option<u64> {
        let place = self.places.clone().try_acquire_owned().ok()?;
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.all.lock().insert(number, (connection, place));
        Some(number)
    }

    /// Carries the data of a connection between its command and the client.
    pub(super) async fn forward(
        &self,
        mut input: Streaming<w::SshData>,
    ) -> Result<impl Stream<Item = Result<w::SshData, Status>> + use<>, Status> {
        let first = input.message().await?.unwrap_or_default();
        let connection = self.all.lock().remove(&first.connection);
        let (connection, place) = connection
            .ok_or_else(|| Status::not_found("the command has closed its connection to the SSH agent"))?;
        let (from_command, mut to_command) = connection.into_split();
        tokio::spawn(async move {
            let mut next = Ok(Some(first));
            while let Ok(Some(message)) = next {
                if to_command.write_all(&message.data).await.is_err() {
                    return;
                }
                next = input.message().await;
            }
        });
        Ok(ReaderStream::new(from_command).map(move |piece| {
            let _ = &place;
            Ok(w::SshData {
                data: piece?.into(),
                ..w::SshData::default()
            })
        }))
    }
}

/// The socket of an SSH agent for one command. Dropping this value closes it.
pub(super) struct AgentSocket {
    folder: tempfile::TempDir,
    accepting: JoinHandle<()>,
}

impl AgentSocket {
    /// Opens the socket for an agent of the client. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// The socket cannot be created, or its owner cannot be set.
    pub(super) fn open(
        agent: &str,
        (uid, gid, mode): (u32, u32, u32),
        waiting: Arc<WaitingConnections>,
        events: mpsc::Sender<Result<w::ImageEvent, Status>>,
    ) -> io::Result<Self> {
        // The path of a socket must be short, and that of the data folder may be long.
        let folder = tempfile::tempdir_in(std::env::temp_dir())?;
        let path = socket_in(folder.path());
        let listener = UnixListener::bind(&path)?;
        chown(&path, Some(uid), Some(gid))?;
        std::fs::set_permissions(&path, Permissions::from_mode(mode))?;
        let accepting = tokio::spawn(accept(listener, agent.to_owned(), waiting, events));
        Ok(Self { folder, accepting })
    }

    pub(super) fn path(&self) -> PathBuf {
        socket_in(self.folder.path())
    }
}

impl Drop for AgentSocket {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

fn socket_in(folder: &Path) -> PathBuf {
    folder.join("agent")
}

/// The connections of one command. Dropping this value closes those that still wait.
struct CommandConnections {
    waiting: Arc<WaitingConnections>,
    numbers: Vec<u64>,
}

impl CommandConnections {
    fn add(&mut self, connection: u64) {
        let all = self.waiting.all.lock();
        self.numbers.retain(|number| all.contains_key(number));
        self.numbers.push(connection);
    }
}

impl Drop for CommandConnections {
    fn drop(&mut self) {
        let mut all = self.waiting.all.lock();
        for number in &self.numbers {
            all.remove(number);
        }
    }
}

/// Tells the client of each new connection.
async fn accept(
    listener: UnixListener,
    agent: String,
    waiting: Arc<WaitingConnections>,
    events: mpsc::Sender<Result<w::ImageEvent, Status>>,
) {
    let mut own = CommandConnections {
        waiting,
        numbers: Vec::new(),
    };
    loop {
        let connection = match listener.accept().await {
            Ok((connection, _)) => connection,
            Err(error) => {
                tracing::warn!(%error, agent, "cannot accept a connection to an SSH agent");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(connection) = own.waiting.add(connection) else {
            tracing::warn!(
                agent,
                "the commands of builds have too many connections to SSH agents"
            );
            continue;
        };
        own.add(connection);
        let ssh = w::SshConnection {
            agent: agent.clone(),
            connection,
        };
        let event = w::ImageEvent {
            ssh: Some(ssh),
            ..w::ImageEvent::default()
        };
        if events.send(Ok(event)).await.is_err() {
            return;
        }
    }
}
