//! Names the candidates for the floating address. They elect its holder among themselves, without a manager.

use std::sync::Arc;
use std::time::Duration;

use model::NodeId;
use model::assignment::{FloatingAssignment, FloatingCandidate};
use model::object::{Availability, Cluster, Node, NodeState};
use sha2::{Digest, Sha256};

use crate::network::routes::serves_routes;
use crate::state::State;

/// The most candidates. In an election, each one sends messages to all others.
pub const CANDIDATES_MAX: usize = 64;
/// Silence of a daemon after which another node takes the address. A restart takes less.
const AWAY_AFTER: Duration = Duration::from_secs(20);

fn suitable_nodes(state: &State) -> impl Iterator<Item = &Arc<Node>> {
    state.nodes().filter(move |node| is_suitable(state, node))
}

/// Whether a node may be a candidate.
pub(crate) fn is_suitable(state: &State, node: &Node) -> bool {
    node.spec.availability != Availability::Drain && serves_routes(state, node)
}

/// The key for the messages of the candidates; `None` if no node may hold an address. A new authority and a restore change it.
pub(crate) fn key(cluster: &Cluster) -> Option<Vec<u8>> {
    (cluster.ingress.floating_address.is_some() && !cluster.is_drill).then(|| {
        let digest = Sha256::new()
            .chain_update("floating address")
            .chain_update(&cluster.security.authority.certificate)
            .chain_update(cluster.lives().concat())
            .chain_update(&cluster.security.token_key);
        digest.finalize().to_vec()
    })
}

/// What the nodes that serve routes are told. `known` is an earlier result.
pub fn assignment(state: &State, known: Option<&Arc<FloatingAssignment>>) -> Option<Arc<FloatingAssignment>> {
    let cluster = state.cluster()?;
    let address = cluster.ingress.floating_address?;
    let version = state.nodes_changed().max(cluster.meta.version);
    if let Some(known) = known.filter(|known| known.version == version) {
        return Some(known.clone());
    }
    let key = key(cluster)?;
    let mut nodes: Vec<_> = suitable_nodes(state).collect();
    // A node that joins must not push the holder out.
    nodes.sort_by_key(|node| node.meta.created_at);
    let candidates = nodes.iter().take(CANDIDATES_MAX).map(|node| FloatingCandidate {
        node: node.id,
        hostname: node.description.hostname.clone(),
        address: node.description.address.clone(),
        // The recorded silence of a node that is down may never grow again.
        is_away: node.status.state == NodeState::Down
            || (node.status.is_silent() && node.status.silent >= AWAY_AFTER),
    });
    Some(Arc::new(FloatingAssignment {
        address,
        driver: cluster.ingress.floating_driver.clone(),
        version,
        key,
        candidates: candidates.collect(),
        trial: cluster.ingress.floating_trial.clone(),
    }))
}

/// The reason why no node can hold a floating address, if the state shows one.
pub fn obstacle(state: &State) -> Option<&'static str> {
    if state.is_drill() {
        Some(
            "this cluster was restored and the original may still run: if this is no drill, run `rswarm swarm update --successor`",
        )
    } else if suitable_nodes(state).next().is_none() {
        Some("each node is drained or fails the ingress constraints: see `rswarm node ls`")
    } else if !state.has_health_path() && !state.has_routes() {
        Some("no proxy runs: give a service a route, or run `rswarm swarm update --health-path /healthz`")
    } else {
        None
    }
}

/// A warning if the state keeps nodes from holding the floating address.
pub fn advice(state: &State) -> Option<String> {
    let address = state.cluster()?.ingress.floating_address?.addr();
    if let Some(reason) = obstacle(state) {
        return Some(format!(
            "no node holds the floating address {address}, because {reason}"
        ));
    }
    (suitable_nodes(state).count() > CANDIDATES_MAX).then(|| {
        format!(
            "only the {CANDIDATES_MAX} oldest nodes that serve routes can hold the floating address {address}: choose nodes with \
             `rswarm swarm update --ingress-constraint`"
        )
    })
}

/// A warning if a change, such as the removal of the last route, leaves the floating address without a holder.
pub(crate) fn loss_warning(before: &State, after: &State) -> Option<String> {
    advice(after).filter(|_| obstacle(after).is_some() && obstacle(before).is_none())
}

/// A warning about the candidates that miss the removal of the floating address. `state` still has the address.
pub fn removal_warning(state: &State, is_connected: impl Fn(NodeId) -> bool) -> Option<String> {
    let told = assignment(state, None)?;
    let absent: Vec<&str> = (told.candidates.iter())
        .filter(|candidate| !is_connected(candidate.node))
        .map(|candidate| candidate.hostname.as_str())
        .collect();
    (!absent.is_empty()).then(|| {
        format!(
            "nodes that are not connected may still hold the floating address {} ({}): connect their daemons or turn off their hosts \
             before you give the address to another machine",
            told.address.addr(),
            absent.join(", ")
        )
    })
}
