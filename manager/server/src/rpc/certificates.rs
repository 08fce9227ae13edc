//! The Ca service: it issues certificates to hosts that join, and renews the certificates of nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use manager_core::admit::{self, JoinRequest};
use manager_core::{State, audit};
use model::NodeId;
use model::audit::Actor;
use model::object::{Cluster, NodeRole};
use proto::authz::Caller;
use proto::ca as w;
use proto::ca::ca_server::Ca;
use proto::listener::Remote;
use proto::status;
use tonic::{Request, Response, Status};

use super::RpcResult;
use super::join_rate_limit::JoinRateLimiter;
use crate::ca;
use crate::clock::wall_clock;
use crate::dispatcher::managers;
use crate::node::address::{PORT, with_port};
use crate::node::{ManagedCluster, Manager};
use crate::random::RandomIds;

/// Maximum time to check whether an existing manager is lost. The leader checks this when a new manager joins with the
/// address of the existing one. The limit is shorter than the time that the joining host waits for an answer.
const SILENT_LIMIT: Duration = Duration::from_secs(7);
/// Number of consecutive checks in which the existing manager must not answer, although a quorum of the managers
/// answers the leader. One check is not enough, because no manager has answered the leader directly after an election
/// or a pause.
const SILENT_CHECKS: u32 = 8;
/// Pause between two checks whether the existing manager answers.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The path of the rpc by which a host joins.
const JOIN_PATH: &str = "/rswarm.ca.Ca/Issue";

/// The Ca service of a manager.
pub struct CaRpc {
    manager: Manager,
    join_rate: JoinRateLimiter,
}

impl CaRpc {
    pub(crate) fn new(manager: Manager) -> Self {
        Self {
            manager,
            join_rate: JoinRateLimiter::default(),
        }
    }

    /// Refuses a join while this manager waits for its address: the new node would look for it there.
    fn check_own_address(&self) -> Result<(), Status> {
        let keychain = self.manager.keychain();
        match keychain.address_problem() {
            // The address may have come since the agent last looked.
            Some(problem) if !proto::own_address::is_own_address(&keychain.addresses().address) => {
                let name = &self.manager.config().hostname;
                Err(Status::failed_precondition(format!(
                    "join again when the manager {name} has an address. It reports: {problem}"
                )))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the manager's parts if this manager is the leader of the cluster.
    fn leading(&self) -> Result<Arc<ManagedCluster>, Status> {
        let cluster = self.manager.cluster();
        let cluster = cluster.ok_or_else(|| Status::unavailable("this node is not a manager"))?;
        if cluster.log.role().borrow().leader {
            return Ok(cluster);
        }
        let leader = cluster.log.leader();
        Err(status::not_leader(
            "this manager does not lead the cluster",
            leader,
        ))
    }
}

fn cluster_of(cluster: &ManagedCluster) -> Result<Arc<Cluster>, Status> {
    let state = cluster.log.read();
    let object = state.cluster().cloned();
    object
        .ok_or_else(|| Status::unavailable("this manager has not received the cluster state yet: try again"))
}

fn reply(
    cluster: &ManagedCluster,
    object: &Cluster,
    certificates: String,
    node: NodeId,
) -> Result<w::IssueReply, Status> {
    let state = cluster.log.read();
    let node = state.node(node).ok_or_else(|| {
        Status::internal("the node was removed from the cluster while the manager signed its certificate")
    })?;
    Ok(w::IssueReply {
        certificates,
        authorities: ca::authorities(&object.security),
        cluster_id: object.id.to_string(),
        manager: node.spec.role == NodeRole::Manager,
        autolock: node.spec.role == NodeRole::Manager && !object.security.unlock_key.is_empty(),
        managers: managers(&state),
        address: node.description.address.clone(),
        warnings: Vec::new(),
    })
}

impl CaRpc {
    /// Issues a new certificate to a node whose certificate expired while the node was off. The node does not have to
    /// prove its identity, because the new certificate is useful only with the private key with which the node joined.
    async fn recover(
        &self,
        cluster: &ManagedCluster,
        object: &Cluster,
        request: &w::IssueRequest,
    ) -> RpcResult<w::IssueReply> {
        let wrong =
            |e: model::IdError| Status::invalid_argument(format!("the id of the node is not valid: {e}"));
        let node: NodeId = request.node_id.parse().map_err(wrong)?;
        let state = cluster.log.read();
        let removed = || {
            Status::permission_denied(format!(
                "E_NODE_REMOVED: node {node} is not part of this cluster: leave with rswarm swarm leave, and join again"
            ))
        };
        let known = state.node(node).ok_or_else(removed)?;
        let issued = ca::sign(
            &object.security,
            &request.csr,
            node,
            known.spec.role,
            object.id,
            wall_clock(),
        )?;
        if issued.key != known.identity.key {
            return Err(removed());
        }
        let identity = issued.identity(None);
        let decide = move |state: &State, _, _: &mut RandomIds| admit::renewed(state, node, &identity);
        cluster.writer.write(decide).await?;
        tracing::info!(%node, "renewed the expired certificate of a node");
        Ok(Response::new(reply(cluster, object, issued.certificates, node)?))
    }
}

impl Ca for CaRpc {
    async fn get_authority(
        &self,
        _request: Request<w::GetAuthorityRequest>,
    ) -> RpcResult<w::GetAuthorityReply> {
        let cluster = self.manager.cluster();
        let cluster = cluster.ok_or_else(|| Status::unavailable("this node is not a manager"))?;
        Ok(Response::new(w::GetAuthorityReply {
            certificate: cluster_of(&cluster)?.security.signing().certificate.clone(),
            lacks_address: self.check_own_address().is_err(),
        }))
    }

    async fn issue(&self, request: Request<w::IssueRequest>) -> RpcResult<w::IssueReply> {
        let from = request.extensions().get::<Remote>().map(|r| r.address);
        let cluster = self.leading()?;
        let object = cluster_of(&cluster)?;
        if let Some(from) = from {
            self.join_rate.check(from.ip())?;
        }
        let request = request.into_inner();
        if request.token.is_empty() {
            return self.recover(&cluster, &object, &request).await;
        }
        // The host chooses its own name, which could be that of a user.
        let actor = Actor {
            name: "(new host)".into(),
            token: None,
            address: from.map(|from| from.ip().to_canonical()),
        };
        let Some(serial) = ca::serial_of(&object.security, &request.token) else {
            if let Some(from) = from {
                self.join_rate.count_failure(from.ip());
            }
            self.manager
                .audit_refusal(&actor, JOIN_PATH, Vec::new(), "the join token is not valid");
            return Err(Status::unauthenticated(
                "E_TOKEN_INVALID: the join token is not valid: it may have been rotated; print the present token with \
                 `rswarm swarm join-token` on a manager",
            ));
        };
        let wrong =
            |e: model::IdError| Status::invalid_argument(format!("the id of the node is not valid: {e}"));
        let node: NodeId = request.node_id.parse().map_err(wrong)?;
        let token = object.security.tokens.iter().find(|t| t.serial == serial);
        let role = token.map_or(NodeRole::Worker, |t| t.role);
        self.check_own_address()?;
        let mut warnings = Vec::new();
        let address = match (request.address.strip_prefix(':').map(str::parse::<u16>), from) {
            (Some(Ok(port)), Some(from)) => {
                let seen = std::net::SocketAddr::new(from.ip().to_canonical(), port);
                super::join_address::find(&cluster.log, node, seen, &request.host_addresses, &mut warnings)
                    .await?
            }
            _ => request.address.clone(),
        };
        with_port(&address, PORT).map_err(|e| Status::invalid_argument(e.to_string()))?;
        let issued = ca::sign(
            &object.security,
            &request.csr,
            node,
            role,
            object.id,
            wall_clock(),
        )?;
        let mut join = JoinRequest {
            serial,
            node,
            identity: issued.identity(None),
            hostname: request.hostname.clone(),
            address,
            labels: request.labels.clone(),
            availability: request.availability().into(),
            heard: BTreeSet::new(),
            level: model::Level::new(request.level),
        };
        if role == NodeRole::Manager {
            join.heard = managers_that_answer(&cluster, &join.address, node).await;
        }
        let decide = move |state: &State, now, _: &mut RandomIds| {
            admit::join(state, &join, now).map(|mut admitted| {
                let record = audit::record(state, &admitted.txn, &actor, JOIN_PATH, wall_clock());
                admitted.txn.actions.extend(record);
                admitted
            })
        };
        crash::point("ca.before_join_commit");
        warnings.extend(cluster.writer.write(decide).await?.0.warnings);
        crash::point("ca.after_join_commit");
        tracing::info!(%node, hostname = %request.hostname, ?role, "a host joined the cluster");
        Ok(Response::new(w::IssueReply {
            warnings,
            ..reply(&cluster, &object, issued.certificates, node)?
        }))
    }

    async fn renew(&self, request: Request<w::RenewRequest>) -> RpcResult<w::IssueReply> {
        let Some(Caller::Node(node)) = request.extensions().get::<Caller>().copied() else {
            return Err(Status::unauthenticated(
                "this call needs the certificate of a node",
            ));
        };
        let cluster = self.leading()?;
        let object = cluster_of(&cluster)?;
        let state = cluster.log.read();
        let known = state.node(node).ok_or_else(|| {
            Status::permission_denied(format!(
                "E_NODE_REMOVED: node {node} is not part of this cluster any more"
            ))
        })?;
        let role = known.spec.role;
        let csr = request.into_inner().csr;
        let issued = ca::sign(&object.security, &csr, node, role, object.id, wall_clock())?;
        let identity = issued.identity(None);
        let decide = move |state: &State, _, _: &mut RandomIds| admit::renewed(state, node, &identity);
        crash::point("ca.before_renew_commit");
        cluster.writer.write(decide).await?;
        crash::point("ca.after_renew_commit");
        Ok(Response::new(reply(
            &cluster,
            &object,
            issued.certificates,
            node,
        )?))
    }
}

/// Finds out whether the manager at `address` is lost, so that the joining manager `node` can replace it. If that
/// manager did not answer for two seconds, returns the managers that answer. If it answers, returns all managers. If no
/// other manager has this address, returns an empty set.
async fn managers_that_answer(cluster: &ManagedCluster, address: &str, node: NodeId) -> BTreeSet<NodeId> {
    let log = &cluster.log;
    let began = Instant::now();
    let mut silent = 0;
    loop {
        let state = log.read();
        let there = (state.managers()).find(|n| n.description.address == address && n.id != node);
        let Some(known) = there else {
            return BTreeSet::new();
        };
        let reached = log.reached().await;
        silent = if log.quorum_is_late() || reached.contains(&known.id) {
            0
        } else {
            silent + 1
        };
        if silent >= SILENT_CHECKS {
            return reached;
        }
        if began.elapsed() > SILENT_LIMIT {
            return state.managers().map(|n| n.id).collect();
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}
