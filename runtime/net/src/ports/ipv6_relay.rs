//! Leads IPv6 clients of published TCP ports to containers that have only an IPv4 address, and all clients of `::1`.
//!
//! The kernel does not translate IPv6 addresses to IPv4 addresses, and redirects no connection from `::1`. So this process accepts such
//! connections, and connects them to the same port at 127.0.0.1. All other connections to published ports are redirected before they
//! reach the sockets of the relay.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::mpsc as blocking;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinHandle;

use super::proxy::{RETRY, connections_max, forward, listen};
use crate::error::{NetError, failed_to};
use crate::family::Family;

/// Maximum time until the relay has closed and opened its sockets.
const CHANGE_LIMIT: Duration = Duration::from_secs(1);

/// The ports that the relay must serve from now on.
struct Change {
    ports: BTreeSet<u16>,
    /// Gets a message when the relay has left all other ports, and has opened these.
    done: blocking::Sender<()>,
}

/// Controls the thread of the relay. The thread ends when this value is dropped.
#[derive(Debug)]
pub(crate) struct Ipv6Relay {
    changes: mpsc::UnboundedSender<Change>,
    ports: BTreeSet<u16>,
}

impl Ipv6Relay {
    /// Starts the thread in the network namespace of the calling thread.
    pub(crate) fn start() -> Result<Self, NetError> {
        let (changes, coming) = mpsc::unbounded_channel();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(failed_to("start the relay for IPv6 clients"))?;
        std::thread::Builder::new()
            .name("ipv6-relay".into())
            .spawn(move || runtime.block_on(run(coming)))
            .map_err(failed_to("start the thread of the relay for IPv6 clients"))?;
        Ok(Self {
            changes,
            ports: BTreeSet::new(),
        })
    }

    /// Serves these ports. Returns when they are open, and when programs can use the ports that the relay has served before.
    pub(crate) fn serve(&mut self, ports: BTreeSet<u16>) {
        if ports == self.ports {
            return;
        }
        let (done, wait) = blocking::channel();
        let change = Change {
            ports: ports.clone(),
            done,
        };
        if self.changes.send(change).is_ok() {
            // The relay continues after this time.
            let _ = wait.recv_timeout(CHANGE_LIMIT);
        }
        self.ports = ports;
    }
}

async fn run(mut changes: mpsc::UnboundedReceiver<Change>) {
    let mut open: BTreeMap<u16, JoinHandle<()>> = BTreeMap::new();
    let room = Arc::new(Semaphore::new(connections_max()));
    while let Some(Change { ports, done }) = changes.recv().await {
        let obsolete: Vec<_> = open.extract_if(.., |port, _| !ports.contains(port)).collect();
        for (_, task) in obsolete {
            task.abort();
            // The socket is closed when the task has ended.
            let _ = task.await;
        }
        for port in ports {
            open.entry(port).or_insert_with(|| {
                let listener = listen((Family::V6, port));
                tokio::spawn(relay(port, listener, room.clone()))
            });
        }
        // The caller may have stopped waiting.
        let _ = done.send(());
    }
}

/// Accepts the clients of a port. If a program already listens there at `::1`, the relay waits until the program has ended.
async fn relay(port: u16, mut opened: io::Result<TcpListener>, room: Arc<Semaphore>) {
    let listener = loop {
        match opened {
            Ok(listener) => break listener,
            Err(_) => tokio::time::sleep(RETRY).await,
        }
        opened = listen((Family::V6, port));
    };
    let there = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    loop {
        let Ok((client, _)) = listener.accept().await else {
            tokio::time::sleep(RETRY).await;
            continue;
        };
        let Ok(permit) = room.clone().try_acquire_owned() else {
            continue;
        };
        tokio::spawn(async move {
            // If this fails, both sides see that their connection ends.
            let _ = forward(client, &[], &[there], 0).await;
            drop(permit);
        });
    }
}
