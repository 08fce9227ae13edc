//! The public key of this host for encrypted networks, and its regular replacement.

use std::sync::Arc;
use std::time::Duration;

use model::object::TunnelKey;
use net::Dataplane;
use tokio::sync::{Notify, watch};

use super::apply::TaskNetwork;
use crate::random::random_share;
use causes::chain;

/// Lifetime of a key, with a random deviation of up to a tenth. Docker Swarm uses the same lifetime.
const KEY_PERIOD: Duration = Duration::from_secs(12 * 3600);
/// Before the agent replaces the key, it waits at most this time for hosts that are not connected to a manager.
const KEY_WAIT: Duration = Duration::from_secs(24 * 3600);

/// The key of this host for encrypted networks. The agent replaces it at regular intervals.
pub(crate) struct KeyRotation {
    plane: Dataplane,
    network: Arc<TaskNetwork>,
    /// The present public key. `None` if this host cannot encrypt: then its tasks cannot be in encrypted networks.
    key: watch::Sender<Option<TunnelKey>>,
    /// Notified when the key must be replaced soon.
    requested: Notify,
    /// Whether this node has a session with a manager.
    is_registered: watch::Sender<bool>,
    /// Whether all hosts with encrypted networks are connected to the managers, so that they learn a new key at once.
    all_hear: watch::Sender<bool>,
}

impl KeyRotation {
    pub(super) async fn new(plane: Dataplane, network: Arc<TaskNetwork>) -> Self {
        let key = match plane.key().await {
            Ok(key) => Some(TunnelKey(key)),
            Err(why) => {
                tracing::warn!("this host cannot run tasks in encrypted networks: {why}");
                None
            }
        };
        Self {
            plane,
            network,
            key: watch::Sender::new(key),
            requested: Notify::new(),
            is_registered: watch::Sender::new(false),
            all_hear: watch::Sender::new(false),
        }
    }

    /// Returns a watch channel with the present public key.
    pub(crate) fn key(&self) -> watch::Receiver<Option<TunnelKey>> {
        self.key.subscribe()
    }

    /// Sets whether this node has a session with a manager.
    pub(crate) fn set_registered(&self, is_registered: bool) {
        self.is_registered.send_replace(is_registered);
        if !is_registered {
            self.set_all_hear(false);
        }
    }

    /// Sets whether all hosts with encrypted networks are connected to the managers, so that they learn a new key at
    /// once.
    pub(crate) fn set_all_hear(&self, all_hear: bool) {
        self.all_hear
            .send_if_modified(|known| std::mem::replace(known, all_hear) != all_hear);
    }

    /// Requests a new key, because this node has got a new certificate.
    pub(crate) fn request_new_key(&self) {
        self.requested.notify_one();
    }

    /// Replaces the key at regular intervals. Encrypted packets are lost until the other hosts know the new key, which
    /// takes milliseconds. The senders repeat the lost packets.
    pub(super) async fn rotate(&self) {
        loop {
            tokio::select! {
                () = tokio::time::sleep(KEY_PERIOD.mul_f64(0.9 + 0.2 * random_share())) => {}
                () = self.requested.notified() => {}
            }
            // The kernel of a host without its daemon keeps the old key. No encrypted packet would pass until the daemon is back.
            let mut all_hear = self.all_hear.subscribe();
            let _ = tokio::time::timeout(KEY_WAIT, all_hear.wait_for(|all| *all)).await;
            // Without a manager, no host would learn the new key.
            if self.is_registered.subscribe().wait_for(|is| *is).await.is_err() {
                return;
            }
            // An unused key is as good as a new one, and the other hosts need no update.
            if self.key.borrow().is_none() || !self.network.encrypts() {
                continue;
            }
            match self.plane.renew_key().await {
                Ok(()) => {
                    if let Ok(key) = self.plane.key().await {
                        self.key.send_replace(Some(TunnelKey(key)));
                    }
                }
                Err(error) => {
                    tracing::warn!("cannot replace the key for encrypted networks: {}", chain(&error));
                }
            }
        }
    }
}
