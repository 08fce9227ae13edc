//! The daemon's end of the control socket.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ingress_core::{AccessPage, Counters, MachineState, Table, TableChange};
use serde::de::DeserializeOwned;
use tokio::net::UnixStream;
use tokio::sync::{Mutex, mpsc, oneshot};

use crate::calls::{ListenerCounts, Listeners, ProxyCall, ProxyHello, Unusable};
use crate::frames::{self, ControlFrame, FrameReader};

/// A process that needs longer for a call is stuck.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The most calls that wait to be sent, and the most that wait for their reply.
const MAX_CALLS: usize = 16;
/// The most events that wait for their reader. The process repeats a dropped event after a second.
const MAX_EVENTS: usize = 1024;

/// The reason why a call to the proxy failed.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// No process listens on the socket.
    #[error("connect to the ingress proxy at {}", path.display())]
    Connect {
        /// The path of the socket.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The process has ended, or has closed the connection.
    #[error("the ingress proxy closed its control connection")]
    Closed,
    /// The process does not answer. It may still carry out the call.
    #[error("the ingress proxy did not answer within {} s", CALL_TIMEOUT.as_secs())]
    Timeout,
    /// The process did not carry out the call.
    #[error("the ingress proxy refused a call: {0}")]
    Refused(String),
    /// A message is too large or malformed.
    #[error("exchange a message with the ingress proxy")]
    Message(#[source] io::Error),
}

type PendingCall = (Vec<u8>, oneshot::Sender<ControlFrame>);

/// A connection to one proxy process. Calls keep their order, and a cancelled call does not disturb the others.
#[derive(Debug, Clone)]
pub struct Control {
    calls: mpsc::Sender<PendingCall>,
    wanted_pools: Arc<Mutex<mpsc::Receiver<String>>>,
}

impl Control {
    /// Connects to the process that listens on this path.
    pub async fn connect(path: &Path) -> Result<Self, ControlError> {
        let socket = UnixStream::connect(path).await;
        let socket = socket.map_err(|source| ControlError::Connect {
            path: path.to_owned(),
            source,
        })?;
        let ((calls, queue), (events, wanted_pools)) = (mpsc::channel(MAX_CALLS), mpsc::channel(MAX_EVENTS));
        tokio::spawn(exchange(socket, queue, events));
        Ok(Self {
            calls,
            wanted_pools: Arc::new(Mutex::new(wanted_pools)),
        })
    }

    /// Asks the process about itself.
    pub async fn hello(&self) -> Result<ProxyHello, ControlError> {
        self.call(ProxyCall::Hello).await
    }

    /// Replaces the table, like [`Self::change`] with the difference from the table of the process.
    pub async fn replace(&self, table: &Table) -> Result<Vec<Unusable>, ControlError> {
        self.call(ProxyCall::Replace(Cow::Borrowed(table))).await
    }

    /// Changes the table, and returns when every worker uses the result. The reply lists all unusable entries of the table.
    ///
    /// An unusable certificate leaves the earlier one of its name in use. An unusable login admits nobody.
    pub async fn change(&self, change: &TableChange) -> Result<Vec<Unusable>, ControlError> {
        self.call(ProxyCall::Change(Cow::Borrowed(change))).await
    }

    /// Returns the number of requests and WebSockets of each backend that has any, also after it has left the table.
    pub async fn in_flight(&self) -> Result<BTreeMap<String, u64>, ControlError> {
        self.call(ProxyCall::InFlight).await
    }

    /// Returns the counters.
    pub async fn counters(&self) -> Result<Counters, ControlError> {
        self.call(ProxyCall::Counters).await
    }

    /// Returns the kept lines of the access log from this number on, without waiting for more.
    pub async fn access_log(&self, from: u64) -> Result<AccessPage, ControlError> {
        self.call(ProxyCall::AccessLog { from }).await
    }

    /// Names all machines that are silent or down. The process forgets them when this connection ends.
    pub async fn set_machines(&self, machines: &BTreeMap<String, MachineState>) -> Result<(), ControlError> {
        self.call(ProxyCall::SetMachines(Cow::Borrowed(machines))).await
    }

    /// Returns copies of the listening sockets. A retired process has none.
    pub async fn listeners(&self) -> Result<Listeners, ControlError> {
        let (counts, descriptors): (ListenerCounts, _) =
            self.call_for_descriptors(ProxyCall::Listeners).await?;
        if counts.http.checked_add(counts.https) != Some(descriptors.len()) {
            return Err(ControlError::Message(io::Error::other(
                "some listening sockets did not arrive",
            )));
        }
        let mut sockets = descriptors.into_iter().map(TcpListener::from);
        Ok(Listeners {
            http: sockets.by_ref().take(counts.http).collect(),
            https: sockets.collect(),
        })
    }

    /// Makes the process close its listening sockets, finish its connections, and end. It answers calls until then.
    pub async fn retire(&self) -> Result<(), ControlError> {
        self.call(ProxyCall::Retire).await
    }

    /// Waits until a request waits for a sleeping pool, and returns its key. The event repeats each second while one waits.
    pub async fn next_wanted_pool(&self) -> Result<String, ControlError> {
        self.wanted_pools
            .lock()
            .await
            .recv()
            .await
            .ok_or(ControlError::Closed)
    }

    /// Waits until the connection has ended.
    pub async fn closed(&self) {
        self.calls.closed().await;
    }

    async fn call<T: DeserializeOwned>(&self, call: ProxyCall<'_>) -> Result<T, ControlError> {
        Ok(self.call_for_descriptors(call).await?.0)
    }

    async fn call_for_descriptors<T: DeserializeOwned>(
        &self,
        call: ProxyCall<'_>,
    ) -> Result<(T, Vec<OwnedFd>), ControlError> {
        let frame = frames::encode(frames::CALL, &call).map_err(ControlError::Message)?;
        let (sender, reply) = oneshot::channel();
        let reply = tokio::time::timeout(CALL_TIMEOUT, async {
            self.calls.send((frame, sender)).await.ok()?;
            replies::wait(&self.calls, reply).await
        });
        let reply = reply
            .await
            .map_err(|_| ControlError::Timeout)?
            .ok_or(ControlError::Closed)?;
        let result: Result<T, String> =
            serde_json::from_slice(&reply.json).map_err(|error| ControlError::Message(error.into()))?;
        Ok((result.map_err(ControlError::Refused)?, reply.descriptors))
    }
}

/// Sends calls and hands out replies, until the socket fails or the last [`Control`] is dropped.
async fn exchange(
    socket: UnixStream,
    mut calls: mpsc::Receiver<PendingCall>,
    wanted_pools: mpsc::Sender<String>,
) {
    let (sent, mut unanswered) = mpsc::channel(MAX_CALLS);
    let send = async {
        while let Some((frame, caller)) = calls.recv().await {
            if sent.send(caller).await.is_err() || frames::write(&socket, &frame, &[]).await.is_err() {
                break;
            }
        }
    };
    let receive = async {
        let mut reader = FrameReader::default();
        while let Ok(frame) = reader.read(&socket).await {
            if frame.kind == frames::CALL {
                let Ok(caller) = unanswered.try_recv() else { break };
                caller.send(frame).ok();
            } else if frame.kind == frames::WANTED_POOL
                && let Ok(pool) = serde_json::from_slice(&frame.json)
            {
                wanted_pools.try_send(pool).ok();
            }
        }
    };
    tokio::select! {
        biased;
        () = receive => {}
        () = send => {}
    }
}
