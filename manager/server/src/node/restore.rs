//! Starts a cluster again from one copy of its state: from a backup, or from the last remaining manager.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use manager_core::State;
use manager_core::admit::{self, Revival};
use model::object::{NodeDescription, NodeRole};
use model::{ClusterId, NodeId};
use proto::identity::{self, Credentials, Keychain, NodeAddresses};
use proto::own_address;
use tokio::sync::mpsc;

use super::address::{PORT, bind, node_addresses, with_port};
use super::init::CreatedCluster;
use super::{ClusterError, Manager, log_folder};
use crate::ca;
use crate::clock::wall_clock;
use crate::leader::write_queue::WriteError;
use crate::membership::Membership;
use crate::raft::{BackupError, BackupRestore, KeyRing, KeyRingState, Log, UnlockKey};
use crate::random::{RandomIds, new_raft_id};

impl Manager {
    /// Restores a cluster from a backup, with this node as its only manager. If the backup is not usable, no file of
    /// the cluster stays on the disk.
    pub(crate) async fn restore(
        &self,
        key: &UnlockKey,
        mut pieces: mpsc::Receiver<Vec<u8>>,
        listen: &str,
        advertise: &str,
    ) -> Result<CreatedCluster, ClusterError> {
        let _change = self.shared.change.lock().await;
        if *self.membership().borrow() != Membership::None {
            return Err(ClusterError::Active);
        }
        let listener = bind(listen)?;
        let place = node_addresses(listen, advertise, &listener)?;
        let folder = TemporaryFolder(self.config().data_dir.join("restore"));
        log_folder::remove(&folder.0)?;
        let mut restore = BackupRestore::new(&folder.0, &KeyRing::create(&folder.0, None)?, key)?;
        while let Some(piece) = pieces.recv().await {
            restore = blocking(move || restore.take(&piece).map(|()| restore)).await?;
        }
        let state = blocking(move || restore.finish()).await?;
        drop(folder);
        self.check_level_of(&state)?;
        let cluster = state.cluster().ok_or(ClusterError::Inactive)?;
        let (security, cluster) = (cluster.security.clone(), cluster.id);
        let node = NodeId::new(&mut RandomIds);
        let key = identity::new_key()?;
        let csr = identity::request(&key)?;
        let issued = ca::sign(&security, &csr, node, NodeRole::Manager, cluster, wall_clock())?;
        let credentials = Credentials {
            key: key.clone(),
            certificates: issued.certificates.clone(),
            authorities: ca::authorities(&security),
        };
        let raft_id = new_raft_id();
        let revival = Revival {
            node,
            identity: issued.identity(Some(raft_id)),
            description: NodeDescription {
                hostname: self.config().hostname.clone(),
                address: place.address.clone(),
                level: proto::release::level(),
                ..NodeDescription::default()
            },
            keep_nodes: false,
        };
        self.keychain().use_credentials(credentials.clone())?;
        let created = self.start_log(&self.dir(), &state, raft_id, &revival).await;
        let log = match created {
            Ok(log) => log,
            Err(error) => {
                self.keychain().forget()?;
                log_folder::remove(&self.dir())?;
                return Err(error);
            }
        };
        let created = self.created(node, cluster, &place, &log)?;
        let managers = vec![(node, place.address.clone())];
        // This is the last step. From here on the cluster exists, also after a crash.
        self.keychain()
            .install(credentials, &key, NodeAddresses { managers, ..place })?;
        self.keychain().set_advertised(advertise)?;
        self.set_listener(listener);
        self.run(log);
        Ok(created)
    }

    /// Makes this node the only manager of its cluster, because all other managers are lost permanently. `advertise` is
    /// the new address of this node; if it is empty, the node detects its address.
    pub(crate) async fn force_new(&self, advertise: &str) -> Result<CreatedCluster, ClusterError> {
        let _change = self.shared.change.lock().await;
        let Some(cluster) = self.cluster() else {
            return Err(match *self.membership().borrow() {
                Membership::Locked => ClusterError::Locked,
                Membership::None => ClusterError::Inactive,
                Membership::Worker | Membership::Manager => ClusterError::NoManager,
            });
        };
        let log = &cluster.log;
        let state = log.state_with_all_entries().await.map_err(ClusterError::State)?;
        let (Some(known), Some(object)) = (state.node(self.node_id()), state.cluster()) else {
            return Err(ClusterError::State(
                "the log of this manager does not contain the cluster yet".into(),
            ));
        };
        let raft_id = new_raft_id();
        let mut identity = known.identity.clone();
        identity.raft_id = Some(raft_id);
        let keychain = self.keychain();
        let mut description = known.description.clone();
        if advertise.is_empty() {
            description.address = present_address(keychain)?;
        } else {
            let advertised = own_address::looked_up(advertise)?;
            let port = description
                .address
                .rsplit_once(':')
                .and_then(|(_, port)| port.parse().ok());
            description.address = with_port(&advertised, port.unwrap_or(PORT))?;
        }
        let revival = Revival {
            node: known.id,
            identity,
            description,
            keep_nodes: true,
        };
        // The new log is written beside the old one. The old log is removed only after the new one is complete.
        let aside = log_folder::replacement(&self.dir());
        log_folder::remove(&aside)?;
        let fresh = self.start_log(&aside, &state, raft_id, &revival).await?;
        fresh.close().await;
        drop(fresh);
        self.stop_managing(&cluster).await;
        log_folder::remove(&self.dir())?;
        log_folder::finish_replacement(&self.dir())?;
        let KeyRingState::Ready(keys) = KeyRing::open(&self.dir())? else {
            return Err(ClusterError::Locked);
        };
        let log = Arc::new(Log::open(&self.dir(), self.shared.connections.clone(), keys).await?);
        let mut place = self.keychain().addresses();
        place.address.clone_from(&revival.description.address);
        let created = self.created(known.id, object.id, &place, &log)?;
        let is_chosen = !advertise.is_empty() || place.address != keychain.addresses().address;
        if is_chosen && keychain.change_address(advertise, &place.address)? {
            tracing::warn!("restart the daemon of this node: until then it listens only at its old address");
        }
        // With the new epoch, the agent of this node refuses old managers that are still running.
        let epoch = log.epoch().unwrap_or(place.epoch);
        keychain.set_managers(vec![(known.id, place.address)], epoch)?;
        self.run(log);
        Ok(created)
    }

    async fn start_log(
        &self,
        dir: &Path,
        state: &State,
        raft_id: u64,
        revival: &Revival,
    ) -> Result<Arc<Log>, ClusterError> {
        log_folder::remove(dir)?;
        let keys = KeyRing::create(dir, None)?;
        let place = (revival.node, revival.description.address.as_str());
        let log = Log::start_from(dir, raft_id, self.shared.connections.clone(), keys, place, state).await?;
        // The queue of writes would refuse this on old state.
        let written = match admit::revive(&log.read(), revival, log.now()) {
            Ok(admitted) => log.propose(admitted.txn).await.map_err(WriteError::Log),
            Err(refusal) => Err(refusal.into()),
        };
        if let Err(error) = written {
            log.close().await;
            return Err(error.into());
        }
        Ok(Arc::new(log))
    }

    fn created(
        &self,
        node: NodeId,
        cluster: ClusterId,
        place: &NodeAddresses,
        log: &Log,
    ) -> Result<CreatedCluster, ClusterError> {
        let state = log.read();
        let security = state.cluster().map(|c| c.security.clone()).unwrap_or_default();
        let token = ca::standing_token(&security, NodeRole::Worker).map(|t| ca::token_text(&security, t));
        Ok(CreatedCluster {
            node,
            cluster,
            token: token.transpose()?.unwrap_or_default(),
            address: place.address.clone(),
        })
    }
}

/// Detects the address of this node without waiting for its old link: its files may be on a new machine.
fn present_address(keychain: &Keychain) -> Result<String, ClusterError> {
    keychain.renew_address()?;
    let place = keychain.addresses();
    if keychain.address_problem().is_none() {
        return Ok(place.address);
    }
    let managers = Vec::from_iter(place.managers.into_iter().map(|(_, at)| at));
    // Only the operator moves a port that `--listen-addr` has kept off the other links.
    let routed = own_address::routed(&place.address, &managers).filter(|_| place.listen != place.address);
    routed.ok_or_else(|| {
        ClusterError::Address(format!(
            "this host does not have the address {} any more: give another with --advertise-addr, and then restart the daemon",
            place.address
        ))
    })
}

/// Temporary folder that is removed when this value is dropped.
struct TemporaryFolder(PathBuf);

impl Drop for TemporaryFolder {
    fn drop(&mut self) {
        // If this fails, the next restore removes the folder.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, ClusterError> {
    let done = tokio::task::spawn_blocking(work).await;
    Ok(done.map_err(|e| BackupError::Io(std::io::Error::other(e)))??)
}
