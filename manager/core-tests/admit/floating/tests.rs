//! The floating address in admission and in the assignments of nodes.

use std::sync::Arc;
use std::time::Duration;

use manager_core::admit::{self, Admitted, ClusterChanges, Refusal};
use manager_core::network::floating::{CANDIDATES_MAX, advice, assignment, obstacle, removal_warning};
use manager_core::txn::{Action, Txn};
use model::NodeId;
use model::object::{Availability, Cluster, Node, NodeState, Object};

use crate::orchestrate::tests::{Sim, spec};

fn set(sim: &Sim, address: &str, driver: &str) -> Result<Admitted, Refusal> {
    let changes = ClusterChanges {
        floating_address: Some(address.into()),
        floating_driver: Some(driver.into()),
        ..ClusterChanges::default()
    };
    admit::update_cluster(&sim.state, None, &changes)
}

fn put(sim: &mut Sim, object: Object) {
    sim.commit(Txn {
        actions: vec![Action::Put(object)],
        ..Txn::default()
    });
}

fn edit_node(sim: &mut Sim, id: u128, edit: impl FnOnce(&mut Node)) {
    let mut node = (**sim.state.node(NodeId(id)).unwrap()).clone();
    edit(&mut node);
    put(sim, Object::Node(Arc::new(node)));
}

fn edit_cluster(sim: &mut Sim, edit: impl FnOnce(&mut Cluster)) {
    let mut cluster = (**sim.state.cluster().unwrap()).clone();
    edit(&mut cluster);
    put(sim, Object::Cluster(Arc::new(cluster)));
}

#[test]
fn only_a_free_address_of_a_host_is_admitted() {
    let mut sim = Sim::new(1);
    edit_node(&mut sim, 1, |node| {
        node.description.address = "192.0.2.1:2377".into()
    });
    let of_containers = sim.state.ingress().unwrap().subnets[0].addr().to_string();
    for (address, driver, wanted) in [
        ("192.0.2.10", "cloud", ""),
        ("192.0.2.10/31", "", ""),
        ("2001:db8::10/64", "", ""),
        ("", "", ""),
        ("shop.test", "", "cannot be read"),
        ("192.0.2.10/33", "", "cannot be read"),
        ("127.0.0.1", "", "is reserved"),
        ("fe80::1", "", "is reserved"),
        ("::ffff:192.0.2.1", "", "is reserved"),
        ("192.0.2.1/24", "", "the address of node n1"),
        (of_containers.as_str(), "", "belongs to the containers"),
        ("192.0.2.10", "../sh", "floating driver"),
    ] {
        let said = set(&sim, address, driver)
            .err()
            .map(|refusal| refusal.to_string())
            .unwrap_or_default();
        assert!(
            said.contains(wanted) && said.is_empty() == wanted.is_empty(),
            "{address}: {said}"
        );
    }
}

#[test]
fn the_candidates_follow_the_nodes_and_a_drill_has_none() {
    let mut sim = Sim::new(4);
    sim.admit(set(&sim, "192.0.2.10", ""));
    let first = assignment(&sim.state, None).unwrap();
    // A client of an earlier release sends such a request. It keeps the address.
    let constrain = ClusterChanges {
        ingress_constraints: Some(vec!["node.hostname!=n4".into()]),
        ..ClusterChanges::default()
    };
    sim.admit(admit::update_cluster(&sim.state, None, &constrain));
    edit_node(&mut sim, 3, |node| node.spec.availability = Availability::Drain);
    for (id, seconds) in [(1, 5), (2, 20)] {
        edit_node(&mut sim, id, |node| {
            node.status.state = NodeState::Disconnected;
            node.status.silent = Duration::from_secs(seconds);
        });
    }
    let second = assignment(&sim.state, Some(&first)).unwrap();
    let told: Vec<_> = second.candidates.iter().map(|c| (c.node.0, c.is_away)).collect();
    assert_eq!(told, [(1, false), (2, true)]);
    assert!(second.version > first.version && second.key == first.key);
    edit_node(&mut sim, 1, |node| node.status.state = NodeState::Down);
    assert!(assignment(&sim.state, None).unwrap().candidates[0].is_away);

    edit_cluster(&mut sim, |cluster| cluster.is_drill = true);
    assert_eq!(assignment(&sim.state, Some(&second)), None);
    assert!(advice(&sim.state).unwrap().contains("--successor"));
}

#[test]
fn the_candidates_have_a_bound() {
    let mut sim = Sim::new(CANDIDATES_MAX as u128 + 1);
    sim.admit(set(&sim, "192.0.2.10", ""));
    assert_eq!(
        assignment(&sim.state, None).unwrap().candidates.len(),
        CANDIDATES_MAX
    );
}

#[test]
fn a_health_path_is_enough_for_a_holder() {
    let mut sim = Sim::new(1);
    sim.admit(set(&sim, "192.0.2.10", ""));
    assert!(advice(&sim.state).unwrap().contains("no proxy runs"));
    edit_cluster(&mut sim, |cluster| {
        cluster.ingress.balancer.health_path = Some("/up".into())
    });
    assert_eq!(advice(&sim.state), None);
}

#[test]
fn a_warning_is_no_obstacle_for_a_holder() {
    let mut sim = Sim::new(CANDIDATES_MAX as u128 + 1);
    assert!(obstacle(&sim.state).is_some());
    edit_cluster(&mut sim, |cluster| {
        cluster.ingress.balancer.health_path = Some("/up".into())
    });
    sim.admit(set(&sim, "192.0.2.10", ""));
    assert!(advice(&sim.state).is_some());
    assert_eq!(obstacle(&sim.state), None);
}

#[test]
fn a_removal_names_the_candidates_that_miss_it() {
    let mut sim = Sim::new(2);
    assert_eq!(removal_warning(&sim.state, |_| false), None);
    sim.admit(set(&sim, "192.0.2.10", ""));
    assert_eq!(removal_warning(&sim.state, |_| true), None);
    let warning = removal_warning(&sim.state, |node| node == NodeId(1)).unwrap();
    assert!(warning.contains("192.0.2.10 (n2)"), "{warning}");
}

#[test]
fn the_driver_goes_with_the_address() {
    let mut sim = Sim::new(1);
    sim.admit(set(&sim, "192.0.2.10", "cloud"));
    let changes = ClusterChanges {
        floating_address: Some(String::new()),
        ..ClusterChanges::default()
    };
    sim.admit(admit::update_cluster(&sim.state, None, &changes));
    assert_eq!(sim.state.cluster().unwrap().ingress.floating_driver, "");
}

#[test]
fn the_removal_of_the_last_route_warns() {
    let mut sim = Sim::new(1);
    sim.create(spec("a", 0));
    sim.admit(set(&sim, "192.0.2.10", ""));
    let warns =
        |decision: Result<Admitted, Refusal>| decision.unwrap().warnings.concat().contains("192.0.2.10");
    assert!(!warns(admit::remove_services(&sim.state, &["web".into()])));
    sim.update(|spec| {
        spec.routes.push(model::spec::Route {
            host: "a.test".into(),
            port: 80,
            ..model::spec::Route::default()
        });
    });
    assert!(warns(admit::remove_services(&sim.state, &["web".into()])));
    assert!(warns(admit::update_service(
        &sim.state,
        "web",
        None,
        spec("a", 0),
        sim.now
    )));
}

#[test]
fn a_served_address_stays_until_a_node_can_hold_the_new_one() {
    let (old, new, third) = ("192.0.2.10/32", "192.0.2.11/32", "192.0.2.12/32");
    let told = |sim: &Sim| assignment(&sim.state, None).unwrap();
    for (name, meanwhile, node, can_hold, wanted, goes_on) in [
        ("a success", None, 1, true, (new, "cloud"), false),
        ("the time is over", None, 1, false, (old, ""), false),
        ("no candidate", None, 9, true, (old, ""), true),
        ("taken back", Some(old), 1, true, (old, ""), false),
        ("a later trial", Some(third), 1, true, (old, ""), true),
    ] {
        let mut sim = Sim::new(1);
        // Without a proxy, no client can lose an address.
        sim.admit(set(&sim, third, ""));
        sim.admit(set(&sim, old, ""));
        edit_cluster(&mut sim, |cluster| {
            cluster.ingress.balancer.health_path = Some("/up".into())
        });
        sim.admit(set(&sim, new, "cloud"));
        assert_eq!(told(&sim).address.to_string(), old, "{name}");
        let number = told(&sim).trial.as_ref().unwrap().number;
        if let Some(address) = meanwhile {
            sim.admit(set(&sim, address, ""));
        }
        sim.admit(Ok(admit::end_floating_trial(
            &sim.state,
            NodeId(node),
            number,
            can_hold,
        )));
        let after = told(&sim);
        assert_eq!(
            (after.address.to_string().as_str(), after.driver.as_str()),
            wanted,
            "{name}"
        );
        assert_eq!(after.trial.is_some(), goes_on, "{name}");
    }
}
