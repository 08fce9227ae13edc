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
/// Most checks between two that report new ports. The number grows while new ports keep coming, because the managers write each
/// change to the Raft log. Each check reports freed ports, because the managers refuse deploys for them.
const LOOKS_PER_ADDITION_MAX: u32 = 60;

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

    /// Checks which ports are in use. If the kernel does not provide the list, no port counts as used.
    pub(crate) async fn look(&self) {
        self.update(true).await;
    }

    /// Drops the freed ports. With `adds`, it also adds the new ones, and returns whether there were any.
    async fn update(&self, adds: bool) -> bool {
        let mut own = self.proxy_addresses.lock().clone();
        let listeners = self.plane.listeners().await;
        // The proxy may have started or ended in the meantime.
        own.extend(self.proxy_addresses.lock().iter());
        let listeners = listeners.inspect_err(|e| tracing::debug!("{}", chain(e)));
        let found: BTreeSet<PortInUse> = (listeners.unwrap_or_default().into_iter())
            .filter(|listener| !own.iter().any(|address| is_at(listener, *address)))
            .map(in_use)
            .collect();
        let mut found: BTreeSet<_> = found.into_iter().take(PORTS_IN_USE_MAX).collect();
        found.retain(|port| adds || self.in_use.borrow().contains(port));
        let has_new = !found.is_subset(&self.in_use.borrow());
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
        has_new
    }

    /// Checks the ports at regular intervals. Runs as long as the agent.
    pub(super) async fn watch(&self) {
        let mut looks = 1;
        loop {
            let mut has_new = false;
            for number in 1..=looks {
                tokio::time::sleep(LOOK_EVERY).await;
                has_new = self.update(number == looks).await;
            }
            looks = if has_new {
                (looks * 4).min(LOOKS_PER_ADDITION_MAX)
            } else {
                (looks / 2).max(1)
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
