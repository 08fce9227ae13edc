//! Autolock: the keys of a manager are encrypted on its disk with the unlock key, which only operators and the running
//! managers know.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use model::NodeId;
use model::object::Key;
use proto::identity::{Credentials, IdentityError};

use super::{ClusterError, Manager};
use crate::raft::{KeyRing, Log, LogEvent, UnlockKey, open_bytes, seal_bytes};

/// First characters of the file with the node's private key if the key in the file is encrypted.
const SEALED: &str = "sealed ";
/// Purpose with which [`seal_bytes`] encrypts the private key of the node. Bytes that were encrypted for another
/// purpose cannot be decrypted as a private key.
const PURPOSE: &str = "node key";

/// Maximum time that a call waits for the managers to lock their disks. It is shorter than the time limit of a write.
const LOCK_LIMIT: Duration = Duration::from_secs(8);
/// Maximum time that a new manager waits for its own lock. It must receive the whole state first.
const JOIN_LIMIT: Duration = Duration::from_secs(30);
/// Pause between two looks at the disk of a manager, or at the newest state.
const PAUSE: Duration = Duration::from_millis(20);

impl Manager {
    /// Waits until the disks of all managers have the autolock setting of the cluster state. Returns a warning for each
    /// manager that did not confirm it.
    pub(crate) async fn wait_for_locks(&self) -> Vec<String> {
        self.wait_for_locks_of(|_| true).await
    }

    /// The same as [`Self::wait_for_locks`] for the managers among `changed` that do not vote yet, if autolock is on.
    pub(crate) async fn wait_for_new_locks(&self, changed: &[Key]) -> Vec<String> {
        let Some(cluster) = self.cluster().filter(|c| !wanted_digest(&c.log).is_empty()) else {
            return Vec::new();
        };
        let members = cluster.log.members();
        let votes = |node| {
            members
                .iter()
                .any(|(_, member, _, votes)| *member == node && *votes)
        };
        (self.wait_for_locks_of(|node| changed.contains(&Key::Node(node)) && !votes(node))).await
    }

    async fn wait_for_locks_of(&self, is_meant: impl Fn(NodeId) -> bool) -> Vec<String> {
        let Some(cluster) = self.cluster() else {
            return Vec::new();
        };
        let (log, state) = (&cluster.log, cluster.log.read());
        let mut managers = BTreeMap::new();
        // A manager that has just joined or was just promoted is no member of the log yet.
        if !wanted_digest(log).is_empty() {
            managers.extend(state.managers().map(|n| (n.id, n.description.address.clone())));
        }
        managers.extend((log.members().into_iter()).map(|(_, node, address, _)| (node, address)));
        managers.retain(|node, _| is_meant(*node));
        let state = &state;
        let waits = managers.into_iter().map(|(node, address)| async move {
            let confirmed = tokio::time::timeout(LOCK_LIMIT, self.confirms_lock(log, node, &address)).await;
            let name = state.node(node).map_or(&address, |n| &n.description.hostname);
            (confirmed != Ok(true)).then(|| {
                format!(
                    "manager {name} has not confirmed the autolock setting: its disk keeps the former setting until it hears from the leader. Check it with rswarm node ls"
                )
            })
        });
        let late = futures::future::join_all(waits).await;
        late.into_iter().flatten().collect()
    }

    /// Waits until the disk of a manager has the autolock setting of the cluster state. Returns false if the manager cannot tell.
    async fn confirms_lock(&self, log: &Log, node: NodeId, address: &str) -> bool {
        loop {
            let votes = (log.members().iter()).any(|(_, member, _, votes)| *member == node && *votes);
            let is_down = (log.read().node(node)).is_none_or(|n| n.status.is_away());
            let answer = if node == self.node_id() {
                Some(log.keys().lock_digest())
            } else {
                (self.shared.connections.status(node, address, false).await).and_then(|status| status.lock)
            };
            match answer {
                Some(found) if found == wanted_digest(log) => return true,
                None if votes || is_down => return false,
                // A new manager answers only when it has created its log.
                Some(_) | None => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    /// Waits until this new manager has the newest state, and its disk has the autolock setting of that state. Returns
    /// whether this happened in time.
    pub(crate) async fn wait_for_own_lock(&self) -> bool {
        let locked = async {
            loop {
                // The first entries of the log may contain a former unlock key, or none.
                if let Some(cluster) = self.cluster()
                    && cluster.log.read().cluster().is_some()
                    && cluster.log.read_latest().await.is_ok()
                    && cluster.log.keys().lock_digest() == wanted_digest(&cluster.log)
                {
                    return;
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        tokio::time::timeout(JOIN_LIMIT, locked).await.is_ok()
    }

    /// Stores the private key of a former manager without encryption. A worker learns no new unlock key, and must start
    /// without an operator.
    pub(super) fn remove_lock(&self) -> Result<(), IdentityError> {
        let keychain = self.keychain();
        match keychain.identity() {
            Some(identity) if is_sealed(&keychain.stored_key()) => {
                keychain.rewrite_key(&identity.credentials.key)
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// The digest of the unlock key in the cluster state.
fn wanted_digest(log: &Log) -> Vec<u8> {
    let key = log.read().cluster().and_then(|c| key_of(&c.security.unlock_key));
    UnlockKey::digest(key.as_ref())
}

/// Whether the private key of the node is encrypted in `key_file`, the content of its file.
pub(crate) fn is_sealed(key_file: &str) -> bool {
    key_file.starts_with(SEALED)
}

/// Returns the content of the file with the node's private key. The key is encrypted if `unlock` is given.
fn seal(key: &str, unlock: Option<&UnlockKey>) -> std::io::Result<String> {
    match unlock {
        None => Ok(key.to_owned()),
        Some(unlock) => {
            let sealed = seal_bytes(unlock, PURPOSE, key.as_bytes())?;
            Ok(format!("{SEALED}{}\n", STANDARD.encode(sealed)))
        }
    }
}

/// Decrypts the private key of the node. `key_file` is the content of its file.
fn open(key_file: &str, unlock: &UnlockKey) -> Result<String, ClusterError> {
    let wrong = || ClusterError::WrongKey;
    let text = key_file.trim_start_matches(SEALED).trim();
    let sealed = STANDARD.decode(text).map_err(|_| wrong())?;
    let plain = open_bytes(unlock, PURPOSE, &sealed).map_err(|_| wrong())?;
    String::from_utf8(plain.to_vec()).map_err(|_| wrong())
}

/// Decrypts the private key of a locked manager, and returns the node's credentials with the decrypted key.
pub(crate) fn open_credentials(
    credentials: &Credentials,
    key_file: &str,
    unlock: &UnlockKey,
) -> Result<Credentials, ClusterError> {
    let key = if is_sealed(key_file) {
        open(key_file, unlock)?
    } else {
        key_file.to_owned()
    };
    Ok(Credentials {
        key,
        ..credentials.clone()
    })
}

/// Converts the bytes of the unlock key in the cluster state. Returns none if autolock is off, because there are no
/// bytes then.
fn key_of(bytes: &[u8]) -> Option<UnlockKey> {
    UnlockKey::from_bytes(bytes)
}

/// Encrypts the keys of this manager on its disk again whenever the unlock key in the cluster state changes. Ends the
/// daemon if the cluster uses a format level that this build does not support. Returns when the Raft log is closed.
pub(crate) async fn follow_unlock_key(manager: Manager, log: Arc<Log>) {
    let mut subscription = log.subscribe();
    let mut done: Option<Vec<u8>> = None;
    // After a crash the state can be older than the lock on the disk, and must not undo it.
    while log.keys().is_sealed()
        && log.keys().lock_digest() != wanted_digest(&log)
        && log.read_latest().await.is_err()
    {
        tokio::time::sleep(PAUSE).await;
    }
    loop {
        let state = log.read();
        if let Err(error) = manager.check_level_of(&state) {
            tracing::error!("{error}");
            manager.stop_daemon();
            return;
        }
        if let Some(cluster) = state.cluster()
            && done.as_ref() != Some(&cluster.security.unlock_key)
        {
            let wanted = cluster.security.unlock_key.clone();
            // At the start the file shows whether the data keys are already open, as they must be without an unlock
            // key.
            let first = done.is_none() && wanted.is_empty() && !log.keys().is_sealed();
            let result = if first {
                Ok(())
            } else {
                lock(&manager, log.keys(), &wanted).await
            };
            match result {
                Ok(()) => done = Some(wanted),
                Err(error) => tracing::error!(
                    "cannot apply the autolock setting to the keys on the disk of this manager: {error}"
                ),
            }
        }
        drop(state);
        loop {
            match subscription.next().await {
                Some(LogEvent::Replaced) => break,
                Some(LogEvent::Applied(changes)) if touches_cluster(&changes) => break,
                Some(LogEvent::Applied(_)) => {}
                None => return,
            }
        }
    }
}

fn touches_cluster(changes: &manager_core::Changes) -> bool {
    changes.items.iter().any(|c| c.key == Key::Cluster)
}

async fn lock(manager: &Manager, keys: &KeyRing, wanted: &[u8]) -> Result<(), String> {
    let (keychain, keys, unlock) = (manager.keychain().clone(), keys.clone(), key_of(wanted));
    let work = move || -> Result<(), String> {
        let identity = keychain.identity().ok_or("this node has no identity")?;
        let text = seal(&identity.credentials.key, unlock.as_ref()).map_err(|e| e.to_string())?;
        keychain
            .rewrite_key(&text)
            .map_err(|e: IdentityError| e.to_string())?;
        keys.seal(unlock.as_ref()).map_err(|e| e.to_string())?;
        // The old data keys were readable on the disk. Files that are written from now on get a new one.
        if unlock.is_some() {
            keys.rotate().map_err(|e| e.to_string())?;
        }
        Ok(())
    };
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|e| e.to_string())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encrypted_key_opens_only_with_its_own_unlock_key() {
        let (one, other) = (UnlockKey::random(), UnlockKey::random());
        let text = seal("the key", Some(&one)).unwrap();
        assert!(is_sealed(&text) && !text.contains("the key"));
        assert_eq!(open(&text, &one).unwrap(), "the key");
        assert!(open(&text, &other).is_err());
        assert_eq!(seal("the key", None).unwrap(), "the key");
    }
}
