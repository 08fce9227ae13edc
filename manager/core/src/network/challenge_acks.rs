//! Tracks which nodes answer which ACME challenges. The authority may reach any node, so the validation waits for all.
//!
//! Only the leader knows this, and the log does not contain it. A new leader asks the nodes again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::NodeId;
use model::assignment::IngressAssignment;

use crate::network::routes::serves_routes;
use crate::state::State;

type Tokens = Arc<BTreeSet<String>>;

/// The challenges that the nodes have got and acknowledged, by their tokens.
#[derive(Debug, Default)]
pub struct ChallengeAcks {
    nodes: BTreeMap<NodeId, NodeChallenges>,
    /// The assignment that was sent last, with its tokens. All nodes get the same one.
    last: (Arc<IngressAssignment>, Tokens),
}

#[derive(Debug, Default)]
struct NodeChallenges {
    /// The tokens that were sent last, and the number of the first message with all of them.
    sent: (Tokens, u64),
    acknowledged: Tokens,
}

impl ChallengeAcks {
    /// Forgets what a node has confirmed, because it has opened a new stream.
    pub fn open(&mut self, node: NodeId) {
        self.nodes.remove(&node);
    }

    /// Takes note that a node gets `ingress` with the message `number`. Returns whether it must acknowledge the message.
    pub fn send(&mut self, node: NodeId, ingress: Option<&Arc<IngressAssignment>>, number: u64) -> bool {
        if let Some(ingress) = ingress.filter(|ingress| !Arc::ptr_eq(ingress, &self.last.0)) {
            let challenges = ingress.certificates.values().filter_map(|c| c.challenge.as_ref());
            self.last = (
                ingress.clone(),
                Arc::new(challenges.map(|c| c.token.clone()).collect()),
            );
        }
        if ingress.is_none() || self.last.1.is_empty() {
            self.nodes.remove(&node);
            return false;
        }
        let known = self.nodes.entry(node).or_default();
        let has_news = !self.last.1.is_subset(&known.sent.0);
        if has_news {
            known.sent = (self.last.1.clone(), number);
        }
        has_news
    }

    /// Takes note that a node has applied the message `number`. Returns whether this confirms a challenge.
    pub fn acknowledged(&mut self, node: NodeId, number: u64) -> bool {
        let known = self.nodes.get_mut(&node).filter(|known| known.sent.1 <= number);
        known.is_some_and(|known| {
            std::mem::replace(&mut known.acknowledged, known.sent.0.clone()) != known.sent.0
        })
    }

    /// Whether all live nodes that serve routes answer the challenge with this token, and there is such a node.
    pub fn all_have(&self, state: &State, token: &str) -> bool {
        let live = state.nodes().filter(|node| !node.status.is_away());
        let mut serving = live.filter(|node| serves_routes(state, node)).peekable();
        serving.peek().is_some() && serving.all(|node| self.has(node.id, token))
    }

    /// Whether a node has confirmed the challenge with this token.
    pub fn has(&self, node: NodeId, token: &str) -> bool {
        self.nodes
            .get(&node)
            .is_some_and(|known| known.acknowledged.contains(token))
    }
}
