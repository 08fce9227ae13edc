//! Finds the ports on which programs of this host listen outside of containers. The managers publish no service on
//! these ports.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use model::object::{PORTS_IN_USE_MAX, PortInUse};
use model::spec;
use net::{Dataplane, Listener, Protocol};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::apply::TaskNetwork;
use causes::chain;

/// Interval between two checks of the ports.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Longest interval between two checks of the ports. The interval grows while the ports keep changing, because the
/// managers write each change to the Raft log.
const LOOK_EVERY_MAX: Duration = Duration::from_secs(60);

/// The ports on which programs of this host listen outside of containers.
pub(crate) struct HostPorts {
    plane: Dataplane,
    network: Arc<TaskNetwork>,
    in_use: watch::Sender<BTreeSet<PortInUse>>,
    /// The addresses of the ingress proxy, which is no other program.
    proxy_addresses: Mutex<Vec<SocketAddr>>,
}

impl HostPorts {
    pub(super) fn new(plane: Dataplane, network: Arc<TaskNetwork>) -> Self {
        Self {
            plane,
            network,
            in_use: watch::Sender::default(),
            proxy_addresses: Mutex::default(),
        }
    }

    /// Sets the addresses at which the ingress proxy of this node listens.
    pub(crate) fn set_proxy_addresses(&self, addresses: Vec<SocketAddr>) {
        *self.proxy_addresses.lock() = addresses;
    }

    /// Returns a watch channel with the ports that are in use.
    pub(crate) fn subscribe(&self) -> watch::Receiver<BTreeSet<PortInUse>> {
        self.in_use.subscribe()
    }

    /// Checks which ports are in use, and returns whether they have changed. If the kernel does not provide the list,
    /// no port counts as used.
    pub(crate) async fn look(&self) -> bool {
        let mut own = self.proxy_addresses.lock().clone();
        let listeners = self.plane.listeners().await;
        // The proxy may have started or ended in the meantime.
        own.extend(self.proxy_addresses.lock().iter());
        let listeners = listeners.inspect_err(|e| tracing::debug!("{}", chain(e)));
        let found: BTreeSet<PortInUse> = (listeners.unwrap_or_default().into_iter())
            .filter(|listener| !own.iter().any(|address| is_at(listener, *address)))
            .map(in_use)
            .collect();
        let found = found.into_iter().take(PORTS_IN_USE_MAX).collect();
        let is_other = |known: &mut BTreeSet<PortInUse>| std::mem::replace(known, found) != *known;
        let changed = self.in_use.send_if_modified(is_other);
        if changed && self.network.lacks_ports() {
            // A published port that a program of this host kept may be free now.
            if let Err(error) = self.network.apply_again().await {
                tracing::warn!(
                    "other programs have freed published ports of services, but this node cannot take them back: {}",
                    chain(&error)
                );
            }
        }
        changed
    }

    /// Checks the ports at regular intervals, and less often while they keep changing. Runs as long as the agent.
    pub(super) async fn watch(&self) {
        let mut pause = LOOK_EVERY;
        loop {
            tokio::time::sleep(pause).await;
            pause = if self.look().await {
                (pause * 4).min(LOOK_EVERY_MAX)
            } else {
                (pause / 2).max(LOOK_EVERY)
            };
        }
    }
}

fn is_at(listener: &Listener, address: SocketAddr) -> bool {
    let ip = Some(address.ip()).filter(|ip| !ip.is_unspecified());
    (listener.protocol, listener.port, listener.address) == (Protocol::Tcp, address.port(), ip)
}

fn in_use(listener: Listener) -> PortInUse {
    PortInUse {
        protocol: match listener.protocol {
            Protocol::Tcp => spec::Protocol::Tcp,
            Protocol::Udp => spec::Protocol::Udp,
        },
        port: listener.port,
        address: listener.address,
        program: listener.program,
    }
}
