//! Tests of `admit::join`.

use std::sync::Arc;

use manager_core::admit::join::add;
use manager_core::admit::{JoinRequest, RefusalKind, TokenRequest, join};
use manager_core::nodes::members;
use manager_core::state::State;
use model::object::{Availability, Cluster, Meta, NodeIdentity, NodeRole, NodeState, Object, Security};
use model::spec::Labels;
use model::{Level, NodeId, Timestamp};

use crate::orchestrate::tests::node;

const OLD: NodeId = NodeId(1);
const NEW: NodeId = NodeId(9);

fn cluster(managers: &[(u128, NodeState)]) -> State {
    let mut security = Security::default();
    for role in [NodeRole::Manager, NodeRole::Worker] {
        let request = TokenRequest {
            role,
            expires_at: None,
            uses: None,
            labels: false,
        };
        add(&mut security, &request, true);
    }
    let cluster = Cluster {
        id: model::ClusterId(7),
        meta: Meta::default(),
        task_history_limit: 5,
        heartbeat: std::time::Duration::from_secs(1),
        address_pools: Vec::new(),
        subnet_prefix: 20,
        data_path_port: None,
        level: Level::default(),
        security,
        ingress: Default::default(),
        later_lives: Vec::new(),
        problem_wait: None,
        is_drill: false,
        kept_homes: Vec::new(),
        reboots: None,
        converted_at: None,
    };
    let managers = managers.iter().map(|(id, state)| {
        let mut n = node(*id, &format!("m{id}"));
        n.spec.role = NodeRole::Manager;
        n.status.state = *state;
        n.description.address = format!("10.0.0.{id}:2377");
        Object::Node(Arc::new(n))
    });
    State::from_objects(1, managers.chain([Object::Cluster(Arc::new(cluster))]))
}

fn request(serial: u64, address: &str, heard: &[u128]) -> JoinRequest {
    JoinRequest {
        serial,
        node: NEW,
        identity: NodeIdentity::default(),
        hostname: "new".into(),
        address: address.into(),
        labels: Labels::default(),
        availability: Availability::Active,
        level: Level::default(),
        heard: heard.iter().copied().map(NodeId).collect(),
    }
}

#[test]
fn a_new_host_replaces_only_a_silent_manager_with_its_address() {
    use NodeState::{Down, Ready};
    const MANAGER: u64 = 1;
    const WORKER: u64 = 2;
    let (own, other) = ("10.0.0.1:2377", "10.0.0.7:2377");
    // The old manager's state; the token; the address; the managers that answered; whether the host may join;
    // whether the old manager keeps its role.
    let rows = [
        ("silent, not yet Down", Ready, MANAGER, own, &[2][..], true, false),
        ("Down", Down, MANAGER, own, &[2], true, false),
        (
            "its agent is Down, it votes",
            Down,
            MANAGER,
            own,
            &[1, 2],
            false,
            true,
        ),
        ("it answers", Ready, MANAGER, own, &[1, 2], false, true),
        (
            "it answers, to a worker",
            Ready,
            WORKER,
            own,
            &[1, 2],
            false,
            true,
        ),
        (
            "a worker where a manager was",
            Ready,
            WORKER,
            own,
            &[2],
            false,
            true,
        ),
        ("another address", Down, MANAGER, other, &[2], true, true),
    ];
    for (name, was, token, address, heard, comes, manages) in rows {
        let mut state = cluster(&[(1, was), (2, Ready)]);
        match join(&state, &request(token, address, heard), Timestamp(5)) {
            Ok(admitted) => {
                assert!(comes, "{name}");
                let entry = manager_core::Entry {
                    index: 2,
                    now: Timestamp(5),
                    txn: admitted.txn,
                };
                state.apply(&entry).expect(name);
                assert!(state.node(NEW).is_some(), "{name}");
            }
            Err(refusal) => {
                assert!(!comes, "{name}: {refusal}");
                assert_eq!(refusal.kind(), RefusalKind::InUse, "{name}");
                assert!(
                    refusal.to_string().contains("--advertise-addr"),
                    "{name}: {refusal}"
                );
            }
        }
        let old = state.node(OLD).expect("nobody is forgotten");
        assert_eq!(old.spec.role == NodeRole::Manager, manages, "{name}");
    }
}

#[test]
fn the_number_of_managers_is_bounded_and_a_replaced_one_does_not_count() {
    let all: Vec<_> = (1..=7).map(|id| (id, NodeState::Ready)).collect();
    assert_eq!(all.len(), members::MANAGERS_MAX);
    let state = cluster(&all);
    let refused = join(&state, &request(1, "10.0.0.8:2377", &[]), Timestamp(5)).expect_err("an eighth");
    assert_eq!(refused.kind(), RefusalKind::Invalid);
    join(&state, &request(2, "10.0.0.8:2377", &[]), Timestamp(5)).expect("a worker");
    join(&state, &request(1, "10.0.0.7:2377", &[]), Timestamp(5)).expect("the seventh again");
}
