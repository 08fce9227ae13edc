//! This node creates a cluster and becomes its first manager.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ipnet::IpNet;
use manager_core::State;
use manager_core::admit::{self, ClusterRequest};
use model::object::{NodeDescription, NodeRole};
use model::{ClusterId, NodeId};
use proto::identity::{self, Credentials, NodeAddresses};

use super::address::{bind, listen_address, node_addresses};
use super::{ClusterError, Manager, log_folder};
use crate::ca;
use crate::clock::wall_clock;
use crate::leader::write_queue::{WriteError, WriteQueue};
use crate::membership::Membership;
use crate::raft::{KeyRing, Log};
use crate::random::{RandomIds, new_raft_id};

/// Maximum time that the creation of a cluster waits for the agent of its first node.
const REGISTRATION_LIMIT: Duration = Duration::from_secs(5);

/// Options for creating a cluster with `rswarm swarm init`.
#[derive(Debug, Clone, Default)]
pub(crate) struct InitOptions {
    /// Settings of the cluster. [`Manager::init`] itself sets the cluster ID, the certificate authority, and the
    /// identity and description of this node.
    pub(crate) cluster: ClusterRequest,
    /// Address at which this node accepts connections from other nodes. Empty means all network interfaces and port
    /// 2377.
    pub(crate) listen: String,
    /// Address at which other nodes reach this node. Empty means that the node detects its own address.
    pub(crate) advertise: String,
}

/// Result of creating or restoring a cluster on this node.
#[derive(Debug)]
pub(crate) struct CreatedCluster {
    pub(crate) node: NodeId,
    pub(crate) cluster: ClusterId,
    /// Text of the permanent join token for workers. Empty if the cluster has no such token.
    pub(crate) token: String,
    /// Address at which other nodes reach this node.
    pub(crate) address: String,
}

impl Manager {
    /// Sets the function that lists the routes of this host. The first network of a cluster is made before any agent reports them.
    pub fn set_route_list(&self, list: fn() -> BTreeSet<IpNet>) {
        let _ = self.shared.route_list.set(list);
    }

    /// Creates a cluster with this node as its first manager. If the request is refused, no file of the cluster stays
    /// on the disk.
    pub(crate) async fn init(&self, request: InitOptions) -> Result<CreatedCluster, ClusterError> {
        let _change = self.shared.change.lock().await;
        if *self.membership().borrow() != Membership::None {
            return Err(ClusterError::Active);
        }
        let listener = bind(&listen_address(&request.listen)?)?;
        let place = node_addresses(&request.listen, &request.advertise, &listener)?;
        let now = wall_clock();
        let (node, cluster) = (NodeId::new(&mut RandomIds), ClusterId::new(&mut RandomIds));
        let mut security = ca::new_security(now)?;
        security.certificate_expiry = request.cluster.security.certificate_expiry;
        security
            .unlock_key
            .clone_from(&request.cluster.security.unlock_key);
        let key = identity::new_key()?;
        let route_list = self.shared.route_list.get();
        let mut admitted = ClusterRequest {
            id: cluster,
            security,
            description: NodeDescription {
                hostname: self.config().hostname.clone(),
                address: place.address.clone(),
                level: proto::release::level(),
                routes: route_list.map(|list| list()).unwrap_or_default(),
                ..NodeDescription::default()
            },
            ..request.cluster
        };
        // The request is checked before anything is written to the disk.
        let checked = admit::init_cluster(&State::new(), &admitted, node, now, &mut RandomIds)
            .map_err(WriteError::Refused)?;
        drop(checked);
        if admitted.security.certificate_expiry.is_zero() {
            admitted.security.certificate_expiry = admit::EXPIRY_DEFAULT;
        }
        let issued = ca::sign(
            &admitted.security,
            &identity::request(&key)?,
            node,
            NodeRole::Manager,
            cluster,
            now,
        )?;
        let raft_id = new_raft_id();
        admitted.identity = issued.identity(Some(raft_id));
        let credentials = Credentials {
            key: key.clone(),
            certificates: issued.certificates,
            authorities: ca::authorities(&admitted.security),
        };
        self.keychain().use_credentials(credentials.clone())?;
        let created = self.create_log(&admitted, node, raft_id, &place.address).await;
        let log = match created {
            Ok(log) => log,
            Err(error) => {
                self.keychain().forget()?;
                log_folder::remove(&self.dir())?;
                return Err(error);
            }
        };
        crash::point("init.before_papers");
        // This is the last step. From here on the cluster exists, also after a crash.
        let managers = vec![(node, place.address.clone())];
        let address = place.address.clone();
        self.keychain()
            .install(credentials, &key, NodeAddresses { managers, ..place })?;
        self.keychain().set_advertised(&request.advertise)?;
        let standing = ca::standing_token(&admitted.security, NodeRole::Worker);
        let token = standing
            .map(|t| ca::token_text(&admitted.security, t))
            .transpose()?;
        self.set_listener(listener);
        self.run(log);
        Ok(CreatedCluster {
            node,
            cluster,
            token: token.unwrap_or_default(),
            address,
        })
    }

    /// Waits until the agent of a new cluster has described its host. The description changes the version of the node,
    /// so an update that is based on an earlier version would be refused.
    pub(crate) async fn wait_for_registration(&self) {
        let has_agent = self.shared.has_agent.load(Ordering::Relaxed);
        let Some(cluster) = self.cluster().filter(|_| has_agent) else {
            return;
        };
        let mut changes = cluster.log.subscribe();
        let is_described = || {
            let state = cluster.log.read();
            (state.node(self.node_id())).is_some_and(|n| !n.description.engine_version.is_empty())
        };
        let described = async { while !is_described() && changes.next().await.is_some() {} };
        if tokio::time::timeout(REGISTRATION_LIMIT, described).await.is_err() {
            tracing::warn!("the cluster is created, but the agent of this node has not registered yet");
        }
    }

    async fn create_log(
        &self,
        request: &ClusterRequest,
        node: NodeId,
        raft_id: u64,
        address: &str,
    ) -> Result<Arc<Log>, ClusterError> {
        let dir = self.dir();
        log_folder::remove(&dir)?;
        let keys = KeyRing::create(&dir, None)?;
        let log = Log::bootstrap(
            &dir,
            raft_id,
            self.shared.connections.clone(),
            keys,
            node,
            address,
        )
        .await?;
        let log = Arc::new(log);
        let request = request.clone();
        let decide = move |state: &State, now, ids: &mut RandomIds| {
            admit::init_cluster(state, &request, node, now, ids)
        };
        crash::point("init.after_log");
        let written = WriteQueue::new(log.clone()).write(decide).await;
        if let Err(error) = written {
            log.close().await;
            return Err(error.into());
        }
        Ok(log)
    }
}
