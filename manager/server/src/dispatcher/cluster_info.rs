//! Data about the cluster that every node gets in addition to its tasks: managers, certificate authorities, the
//! role of the node, the volumes that it adopts, and its order to reboot.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use manager_core::{State, admit};
use model::object::{NodeRole, RebootOrder, TunnelKey, VolumeClaim};
use model::spec::NODE_VOLUMES_MAX;
use model::{NodeId, Timestamp};
use proto::{dispatch as wire, types};

use crate::ca;
use crate::raft::Log;

/// Data about the cluster that is the same for all nodes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ClusterInfo {
    managers: Vec<types::Peer>,
    authorities: String,
    issuer: String,
    epoch: u64,
    /// Nodes that are members of the Raft log.
    members: BTreeSet<NodeId>,
}

/// Data about the cluster for one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeInfo {
    cluster: Arc<ClusterInfo>,
    is_manager: bool,
    must_renew_certificate: bool,
    adopted: Vec<VolumeClaim>,
    reboot: Option<RebootOrder>,
}

impl NodeInfo {
    pub(super) fn new(state: &State, node: NodeId, cluster: &Arc<ClusterInfo>) -> Self {
        let known = state.node(node);
        let is_manager = known.is_some_and(|n| n.spec.role == NodeRole::Manager);
        Self {
            // A demoted manager keeps its log until the other managers have removed it from the members.
            is_manager: is_manager || cluster.members.contains(&node),
            must_renew_certificate: known
                .is_some_and(|n| !n.identity.issuer.is_empty() && n.identity.issuer != cluster.issuer),
            cluster: cluster.clone(),
            reboot: state.reboot_order(node),
            adopted: state
                .adopted_volumes(node)
                .take(NODE_VOLUMES_MAX)
                .map(|v| v.claim())
                .collect(),
        }
    }
}

/// Returns all managers with their addresses, in the order in which they ask for votes if their logs are equal.
pub(crate) fn managers(state: &State) -> Vec<types::Peer> {
    let mut all = Vec::from_iter(state.managers());
    all.sort_by_key(|n| Reverse(n.identity.raft_id));
    (all.into_iter())
        .map(|n| types::Peer {
            node_id: n.id.to_string(),
            address: n.description.address.clone(),
            ..types::Peer::default()
        })
        .collect()
}

impl ClusterInfo {
    pub(super) fn new(log: &Log) -> Self {
        let state = log.read();
        let security = state.cluster().map(|c| &c.security);
        Self {
            managers: managers(&state),
            authorities: security.map(ca::authorities).unwrap_or_default(),
            issuer: security.map(ca::current_issuer).unwrap_or_default(),
            epoch: security.map(|s| s.epoch).unwrap_or_default(),
            members: log.members().into_iter().map(|(_, node, ..)| node).collect(),
        }
    }
}

/// Whether a node must register again: the node was removed, or the state can now store its tunnel key.
pub(super) fn must_register_again(state: &State, node: NodeId, tunnel_key: Option<&TunnelKey>) -> bool {
    let Some(known) = state.node(node) else {
        return true;
    };
    known.description.tunnel_key.is_none()
        && tunnel_key.is_some_and(|key| admit::duplicate::may_say_key(state, node, key))
}

/// A change of `heartbeat` alone causes no message: each joining node changes it, and agents learn it from the answers to
/// their heartbeats.
pub(super) fn session_message(info: &NodeInfo, heartbeat: Duration, now: Timestamp) -> wire::SessionMessage {
    wire::SessionMessage {
        session: String::new(),
        heartbeat_ns: u64::try_from(heartbeat.as_nanos()).unwrap_or(u64::MAX),
        managers: info.cluster.managers.clone(),
        manager: info.is_manager,
        authorities: info.cluster.authorities.clone(),
        now_ms: now.0,
        epoch: info.cluster.epoch,
        renew: info.must_renew_certificate,
        adopted: info.adopted.iter().map(Into::into).collect(),
        volume_duties: None,
        wants_leases: true,
        finds_volumes: true,
        reboot: info.reboot.as_ref().map(Into::into),
    }
}
