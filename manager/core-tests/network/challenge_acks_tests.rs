//! Tests of `network::challenge_acks`.

use std::sync::Arc;

use manager_core::network::challenge_acks::ChallengeAcks;
use model::NodeId;
use model::assignment::{Challenge, IngressAssignment, ServedCertificate};

fn with(tokens: &[&str]) -> Arc<IngressAssignment> {
    let served = |token: &&str| {
        let challenge = Some(Challenge {
            token: (*token).into(),
            ..Challenge::default()
        });
        (
            (*token).to_owned(),
            Arc::new(ServedCertificate {
                challenge,
                ..ServedCertificate::default()
            }),
        )
    };
    Arc::new(IngressAssignment {
        certificates: tokens.iter().map(served).collect(),
        ..IngressAssignment::default()
    })
}

#[test]
fn a_node_has_a_challenge_from_its_acknowledgement_until_its_next_stream() {
    let (mut acks, node) = (ChallengeAcks::default(), NodeId(1));
    assert!(!acks.send(node, Some(&with(&[])), 1), "nothing to confirm");
    assert!(acks.send(node, Some(&with(&["a"])), 2));
    assert!(!acks.send(node, Some(&with(&["a"])), 3), "asked once");
    assert!(
        !acks.acknowledged(node, 1) && !acks.has(node, "a"),
        "an earlier message"
    );
    assert!(acks.acknowledged(node, 2) && acks.has(node, "a") && !acks.has(NodeId(2), "a"));
    assert!(acks.send(node, Some(&with(&["a", "b"])), 4));
    assert!(acks.has(node, "a") && !acks.has(node, "b"));
    acks.open(node);
    assert!(!acks.acknowledged(node, 4) && !acks.has(node, "a"));
}

#[test]
fn the_validation_needs_each_node_that_is_not_down() {
    let (mut acks, mut sim) = (ChallengeAcks::default(), crate::orchestrate::tests::Sim::new(2));
    let others: Vec<NodeId> = sim
        .state
        .nodes()
        .map(|node| node.id)
        .filter(|id| id.0 != 2)
        .collect();
    for node in others {
        acks.send(node, Some(&with(&["a"])), 1);
        acks.acknowledged(node, 1);
    }
    assert!(!acks.all_have(&sim.state, "a"));
    sim.node_seen(2, model::object::NodeState::Down);
    assert!(acks.all_have(&sim.state, "a") && !acks.all_have(&sim.state, "b"));
}
