//! Membership of the cluster: join tokens, nodes that join or leave, and the rotation of the certificate authority.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::object::{
    Authority, Availability, Cluster, JoinToken, Key, Meta, NextAuthority, Node, NodeDescription,
    NodeIdentity, NodeRole, NodeSpec, Object, Security,
};
use model::spec::Labels;
use model::{Level, NodeId, Timestamp};

use super::{floating, node_effects};
use crate::admit::cluster::edit_cluster;
use crate::admit::validate;
use crate::decision::{Admitted, Refusal, RefusalKind};
use crate::nodes::members;
use crate::state::{Scratch, State};
use crate::upgrade;
use crate::volumes::admission::home;
use crate::volumes::replication::VolumeReports;

/// Maximum number of nodes in a cluster.
const NODES_MAX: usize = 10_000;

/// The request of a host to join the cluster. The host has already proved that it knows the join token and owns its
/// private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinRequest {
    /// Number of the join token that the host uses.
    pub serial: u64,
    /// Node id that the host chose at random.
    pub node: NodeId,
    /// The fingerprints of the host's key and of its new certificate.
    pub identity: NodeIdentity,
    /// Name of the host.
    pub hostname: String,
    /// The address at which other nodes reach the host.
    pub address: String,
    /// Node labels that the host requests for itself.
    pub labels: Labels,
    /// Whether the host takes tasks.
    pub availability: Availability,
    /// Nodes of the managers that answered the leader a moment ago.
    pub heard: BTreeSet<NodeId>,
    /// Highest level (format version) that the rswarm build on the host knows.
    pub level: Level,
}

/// Adds a host to the cluster. If the same host repeats the request with the same key, only its certificate changes. So
/// an interrupted join can be repeated.
///
/// Only one node can have an address. If a host joins as a manager with the address of a silent manager, it is assumed
/// to be the same host after a new installation. The old manager node then becomes a worker, so that no write waits for
/// it.
///
/// # Errors
/// [`Refusal`] if the token is not valid any more or does not allow the labels, or if another host has the node id.
/// [`RefusalKind::InUse`] if a manager that answered a moment ago has the address. A worker can never take the address
/// of a manager, because a stolen worker token must not cost the cluster a manager.
pub fn join(state: &State, request: &JoinRequest, now: Timestamp) -> Result<Admitted, Refusal> {
    let Some(cluster) = state.cluster() else {
        return Err(Refusal::new(RefusalKind::NotFound, "there is no cluster"));
    };
    let mut scratch = Scratch::new(state);
    if let Some(known) = state.node(request.node) {
        if known.identity.key != request.identity.key {
            return Err(Refusal::new(
                RefusalKind::AlreadyExists,
                format!(
                    "another host has already joined the cluster as node {}",
                    request.node
                ),
            ));
        }
        let mut node = (**known).clone();
        node.identity.issuer.clone_from(&request.identity.issuer);
        node.identity.expires_at = request.identity.expires_at;
        scratch.put(Object::Node(Arc::new(node)));
        return Ok(Admitted::new(scratch, vec![Key::Node(request.node)]));
    }
    let token = usable(&cluster.security, request.serial, now)?.clone();
    upgrade::check_join(state.level(), &request.hostname, request.level)?;
    if !request.labels.is_empty() && !token.labels {
        return Err(Refusal::invalid(
            "E_ROLE_DENIED: this token does not allow labels: create one that does with \
             `rswarm swarm join-token --allow-labels`, or set them with `rswarm node update --label-add`",
        ));
    }
    validate::labels("node", &request.hostname, &request.labels)?;
    floating::check_advertised(cluster, &request.hostname, &request.address)?;
    if state.node_count() >= NODES_MAX {
        return Err(Refusal::invalid(format!(
            "the cluster has {NODES_MAX} nodes already, which is the maximum"
        )));
    }
    let replaced = state
        .managers()
        .find(|n| n.description.address == request.address);
    if let Some(old) = replaced {
        if token.role != NodeRole::Manager || request.heard.contains(&old.id) {
            return Err(Refusal::new(
                RefusalKind::InUse,
                format!(
                    "E_ADDRESS_IN_USE: the manager {} (node {}) has the address {}: give this host its own address with \
                     --advertise-addr. If this host was that manager and was installed again, join with a manager token after the \
                     old one is down, or remove the old one first with `rswarm node rm --force {}`",
                    old.description.hostname, old.id, request.address, old.id
                ),
            ));
        }
        let mut old = (**old).clone();
        old.spec.role = NodeRole::Worker;
        scratch.put(Object::Node(Arc::new(old)));
    } else if token.role == NodeRole::Manager && state.managers().count() >= members::MANAGERS_MAX {
        return Err(Refusal::invalid(format!(
            "the cluster has {} managers already, which is the maximum: join with a worker token",
            members::MANAGERS_MAX
        )));
    }
    if token.uses_left.is_some() {
        let mut cluster = (**cluster).clone();
        for known in cluster
            .security
            .tokens
            .iter_mut()
            .filter(|t| t.serial == token.serial)
        {
            known.uses_left = known.uses_left.map(|left| left.saturating_sub(1));
        }
        scratch.put(Object::Cluster(Arc::new(cluster)));
    } else {
        scratch.require_unchanged(Key::Cluster);
    }
    scratch.put(Object::Node(Arc::new(Node {
        id: request.node,
        meta: Meta {
            version: 0,
            created_at: now,
            updated_at: now,
        },
        spec: NodeSpec {
            labels: request.labels.clone(),
            availability: request.availability,
            role: token.role,
            drain: None,
        },
        description: NodeDescription {
            hostname: request.hostname.clone(),
            address: request.address.clone(),
            level: request.level,
            ..NodeDescription::default()
        },
        status: Default::default(),
        identity: request.identity.clone(),
    })));
    Ok(Admitted {
        warnings: node_effects::of_first_worker(state, &scratch),
        ..Admitted::new(scratch, vec![Key::Node(request.node)])
    })
}

/// Finds the join token with the number `serial`, and checks that it is valid now.
fn usable(security: &Security, serial: u64, now: Timestamp) -> Result<&JoinToken, Refusal> {
    let token = (security.tokens.iter().find(|t| t.serial == serial)).ok_or_else(|| {
        Refusal::new(
            RefusalKind::Denied,
            "E_TOKEN_INVALID: the join token is not valid: ask a manager with `rswarm swarm join-token`",
        )
    })?;
    let used_up = token.uses_left == Some(0);
    if used_up || token.expires_at.is_some_and(|at| at <= now) {
        let why = if used_up {
            "was used for its last host"
        } else {
            "has expired"
        };
        return Err(Refusal::new(
            RefusalKind::Denied,
            format!(
                "E_TOKEN_EXPIRED: the join token {why}: ask a manager for another with `rswarm swarm join-token`"
            ),
        ));
    }
    Ok(token)
}

/// Removes a node that leaves the cluster. Its unfinished tasks become Orphaned.
///
/// # Errors
/// [`Refusal`] if the node is a manager. A manager must be demoted before it leaves.
pub fn leave(state: &State, id: NodeId) -> Result<Admitted, Refusal> {
    let mut scratch = Scratch::new(state);
    if let Some(node) = state.node(id) {
        if node.spec.role == NodeRole::Manager {
            return Err(Refusal::new(
                RefusalKind::InUse,
                format!(
                    "node {} is a manager: demote it before it leaves",
                    node.description.hostname
                ),
            ));
        }
        orphan(&mut scratch, id, "its node left the cluster");
        scratch.delete(Key::Node(id));
    }
    Ok(Admitted {
        warnings: Vec::from_iter(home::left_behind(state, id)),
        ..Admitted::new(scratch, vec![Key::Node(id)])
    })
}

/// The data that the cluster would lose if a node left it now, with the ways out; `None` if it would lose none.
pub fn loss_by_leaving(state: &State, reports: &VolumeReports, id: NodeId) -> Option<String> {
    home::check_node_removal(state, reports, id)
        .err()
        .map(|refusal| refusal.to_string())
}

/// Stores the fingerprints of a node's new certificate.
///
/// # Errors
/// [`Refusal`] if the node was removed from the cluster.
pub fn renewed(state: &State, id: NodeId, identity: &NodeIdentity) -> Result<Admitted, Refusal> {
    edit_node(state, id, |node| {
        node.identity = NodeIdentity {
            raft_id: node.identity.raft_id,
            ..identity.clone()
        };
    })
}

/// Stores the id of a manager as a member of the Raft log.
///
/// # Errors
/// [`Refusal`] if the node was removed from the cluster.
pub fn registered(state: &State, id: NodeId, raft_id: u64) -> Result<Admitted, Refusal> {
    edit_node(state, id, |node| {
        if node.spec.role == NodeRole::Manager && raft_id != 0 {
            node.identity.raft_id = Some(raft_id);
        }
    })
}

fn edit_node(state: &State, id: NodeId, edit: impl FnOnce(&mut Node)) -> Result<Admitted, Refusal> {
    let Some(known) = state.node(id) else {
        return Err(Refusal::new(
            RefusalKind::NotFound,
            format!("E_NODE_REMOVED: node {id} is not part of this cluster any more"),
        ));
    };
    let mut node = (**known).clone();
    edit(&mut node);
    let mut scratch = Scratch::new(state);
    scratch.put(Object::Node(Arc::new(node)));
    Ok(Admitted::new(scratch, vec![Key::Node(id)]))
}

/// The manager that continues alone with a saved state of the cluster, after the other managers were lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revival {
    /// Node id of the manager.
    pub node: NodeId,
    /// The fingerprints of the manager's certificate, and its id in the new Raft log.
    pub identity: NodeIdentity,
    /// Name and address of the manager. They are used only if the saved state does not contain the node.
    pub description: NodeDescription,
    /// Whether the other nodes stay in the cluster, as workers. After a restore from a backup it is not known which
    /// nodes still exist, so they must join again.
    pub keep_nodes: bool,
}

/// Makes one manager the only manager of the cluster, and increases the cluster's epoch. The cluster then refuses
/// managers that still have the old epoch.
///
/// A restore converts the state of an earlier release, and begins a new life, as a drill.
///
/// # Errors
/// [`Refusal`] if the state contains no cluster.
pub fn revive(state: &State, request: &Revival, now: Timestamp) -> Result<Admitted, Refusal> {
    let mut scratch = Scratch::new(state);
    if !request.keep_nodes {
        upgrade::convert_backup(&mut scratch, now);
    }
    let Some(cluster) = scratch.cluster() else {
        return Err(Refusal::new(RefusalKind::NotFound, "there is no cluster"));
    };
    let mut cluster = (**cluster).clone();
    cluster.security.epoch += 1;
    if !request.keep_nodes {
        begin_life(&mut cluster, request.node);
    }
    scratch.put(Object::Cluster(Arc::new(cluster)));
    // A backup does not know which of its tokens were revoked later, and which of its invitations were used.
    for (id, _) in state.tokens().filter(|_| !request.keep_nodes) {
        scratch.delete(Key::Access(id));
    }
    for other in state.nodes().filter(|n| n.id != request.node) {
        if request.keep_nodes {
            let mut other = (**other).clone();
            other.spec.role = NodeRole::Worker;
            other.identity.raft_id = None;
            scratch.put(Object::Node(Arc::new(other)));
        } else {
            orphan(
                &mut scratch,
                other.id,
                "the cluster was restored without its node",
            );
            scratch.delete(Key::Node(other.id));
        }
    }
    let known = state.node(request.node);
    let mut spec = known.map(|n| n.spec.clone()).unwrap_or_default();
    spec.role = NodeRole::Manager;
    scratch.put(Object::Node(Arc::new(Node {
        id: request.node,
        meta: Meta {
            version: 0,
            created_at: now,
            updated_at: now,
        },
        spec,
        description: known.map_or_else(|| request.description.clone(), |n| n.description.clone()),
        status: known.map(|n| n.status.clone()).unwrap_or_default(),
        identity: request.identity.clone(),
    })));
    crate::reboots::end_by_restore(&mut scratch, now);
    Ok(Admitted::new(
        scratch,
        vec![Key::Cluster, Key::Node(request.node)],
    ))
}

fn begin_life(cluster: &mut Cluster, first_node: NodeId) {
    let lives = &mut cluster.later_lives;
    // The ID of the node is random, so two restores of one backup begin different lives.
    lives.push(first_node.short());
    lives.drain(..lives.len().saturating_sub(Cluster::LIVES_MAX));
    cluster.is_drill = true;
}

/// Marks the unfinished tasks of a removed node as Orphaned.
pub(crate) fn orphan(scratch: &mut Scratch, id: NodeId, why: &str) {
    let tasks: Vec<_> = scratch.tasks_of_node(id).cloned().collect();
    for task in tasks {
        crate::schedule::path_homes::record_loss(scratch, &task);
        crate::orchestrate::give_up(scratch, task.id, why);
    }
}

/// The settings of an additional join token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenRequest {
    /// The role of hosts that join with the token.
    pub role: NodeRole,
    /// Time when the token expires; absent: never.
    pub expires_at: Option<Timestamp>,
    /// Number of hosts that can join with the token; absent: any number.
    pub uses: Option<u32>,
    /// Whether hosts that join with the token may set their own node labels.
    pub labels: bool,
}

/// Creates an additional join token.
///
/// # Errors
/// [`Refusal`] if the cluster has too many join tokens, or if the new token would never be valid.
pub fn make_token(state: &State, request: &TokenRequest, now: Timestamp) -> Result<Admitted, Refusal> {
    edit_cluster(state, None, |cluster| {
        if request.uses == Some(0) || request.expires_at.is_some_and(|at| at <= now) {
            return Err(Refusal::invalid(
                "a join token must allow at least one host, and must expire in the future",
            ));
        }
        let security = &mut cluster.security;
        security.tokens.retain(|t| usable_later(t, now));
        if security.tokens.len() >= Security::TOKENS_MAX {
            return Err(Refusal::invalid(format!(
                "the cluster already has {} join tokens, which is the maximum: remove old ones with `rswarm swarm join-token --rotate`",
                Security::TOKENS_MAX
            )));
        }
        add(security, request, false);
        Ok(())
    })
}

fn usable_later(token: &JoinToken, now: Timestamp) -> bool {
    token.standing || (token.uses_left != Some(0) && token.expires_at.is_none_or(|at| at > now))
}

/// Adds a join token with the next serial number.
pub fn add(security: &mut Security, request: &TokenRequest, standing: bool) {
    security.last_token += 1;
    security.tokens.push(JoinToken {
        serial: security.last_token,
        role: request.role,
        standing,
        expires_at: request.expires_at,
        uses_left: request.uses,
        labels: request.labels,
    });
}

/// Makes all join tokens of a role invalid, and creates a new permanent token for the role. Nodes that joined with the
/// old tokens stay in the cluster.
///
/// # Errors
/// [`Refusal`] if there is no cluster.
pub fn rotate_token(state: &State, role: NodeRole) -> Result<Admitted, Refusal> {
    edit_cluster(state, None, |cluster| {
        let security = &mut cluster.security;
        security.tokens.retain(|t| t.role != role);
        let request = TokenRequest {
            role,
            expires_at: None,
            uses: None,
            labels: false,
        };
        add(security, &request, true);
        Ok(())
    })
}

/// Starts to replace the certificate authority of the cluster. If a rotation is already in progress, the new one
/// replaces it.
///
/// # Errors
/// [`Refusal`] if there is no cluster.
pub fn begin_rotation(
    state: &State,
    authority: &Authority,
    cross_signed: &str,
    now: Timestamp,
) -> Result<Admitted, Refusal> {
    edit_cluster(state, None, |cluster| {
        cluster.security.next = Some(NextAuthority {
            authority: authority.clone(),
            cross_signed: cross_signed.to_owned(),
            since: now,
        });
        Ok(())
    })
}

/// Ends the rotation of the certificate authority, so that the old authority is not trusted any more. `issuer` is the
/// digest of the new authority.
///
/// Nothing changes while any node has a certificate of another authority, because an absent node could then never
/// connect again.
///
/// # Errors
/// [`Refusal`] if there is no cluster.
pub fn end_rotation(state: &State, issuer: &str) -> Result<Admitted, Refusal> {
    let waits = state.nodes().any(|n| n.identity.issuer != issuer);
    if waits || state.cluster().is_none_or(|c| c.security.next.is_none()) {
        return Ok(Admitted::default());
    }
    edit_cluster(state, None, |cluster| {
        if let Some(next) = cluster.security.next.take() {
            cluster.security.authority = next.authority;
        }
        Ok(())
    })
}
