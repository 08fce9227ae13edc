//! Tests of `admit::placement`.

use manager_core::admit::{deploy_stack, update_service};
use manager_core::volumes::admission::home::drain_warnings;
use model::NodeId;
use model::object::NodeState;
use model::spec::{Mount, MountKind, StackSpec, UpdateOrder};

use crate::orchestrate::tests::Sim;
use crate::volumes::tests::{on, service};

#[test]
fn a_change_may_wait_for_a_node_but_not_leave_its_data() {
    let mut sim = Sim::new(2);
    sim.create(on(service("web", 1, &["data"]), "n2"));
    sim.create(on(service("other", 1, &["more"]), "n1"));
    let away = || on(service("web", 1, &["data"]), "n1");
    for (spec, wanted) in [
        (away(), "volume move data n1"),
        (service("web", 1, &["data", "more"]), "volume move more n2"),
        (on(service("web", 0, &["data"]), "n1"), "admitted"),
        (on(service("web", 1, &["new"]), "n9"), "admitted"),
    ] {
        let outcome = update_service(&sim.state, "web", None, spec, sim.now);
        let said = outcome.map_or_else(|refusal| refusal.to_string(), |_| "admitted".into());
        assert!(said.contains(wanted), "{said}");
    }
    let stack = StackSpec {
        namespace: "shop".into(),
        services: vec![on(service("shop_db", 1, &["data"]), "n1")],
        ..StackSpec::default()
    };
    let refusal = deploy_stack(&sim.state, stack, false, sim.now, &mut sim.ids).unwrap_err();
    assert!(refusal.to_string().contains("no node could run"), "{refusal}");
    sim.node_seen(2, NodeState::Down);
    assert!(update_service(&sim.state, "web", None, away(), sim.now).is_ok());
}

#[test]
fn a_drain_names_the_path_that_keeps_a_service_on_the_node() {
    let (mut sim, mut spec) = (Sim::new(2), on(service("web", 1, &[]), "n1"));
    spec.task.container.mounts.push(Mount {
        kind: MountKind::Bind {
            source: "/shop/data".into(),
            propagation: String::new(),
            non_recursive: false,
            create_source: true,
        },
        target: "/data".into(),
        read_only: false,
    });
    spec.task.available_at_start = true;
    sim.create(spec.clone());
    let said = drain_warnings(&sim.state, NodeId(1), UpdateOrder::StartFirst).concat();
    assert!(said.contains("only on n1, which has /shop/data"), "{said}");
    assert!(!said.contains("do not move"), "{said}");

    spec.name = "untied".into();
    spec.task.placement.constraints.clear();
    // Only replicas that must spread have no home.
    spec.mode = model::spec::ServiceMode::Replicated { replicas: 2 };
    spec.task.placement.max_replicas_per_node = 2;
    sim.create(spec);
    let said = [1, 2].map(|id| drain_warnings(&sim.state, NodeId(id), UpdateOrder::StartFirst).concat());
    assert!(said.concat().contains("/shop/data do not move"), "{said:?}");
}

#[test]
fn a_drain_names_a_service_that_fits_no_other_node() {
    let mut sim = Sim::new(2);
    sim.create(on(service("web", 1, &[]), "n1"));
    let said = drain_warnings(&sim.state, NodeId(1), UpdateOrder::StartFirst).concat();
    assert!(said.contains("service web can run only on n1: "), "{said}");
}

#[test]
fn the_drain_of_the_last_active_node_tells_whether_each_service_stops() {
    for nodes in [1, 2] {
        let mut sim = Sim::new(nodes);
        if let Some(other) = sim.state.node(NodeId(2)) {
            let mut spec = other.spec.clone();
            spec.availability = model::object::Availability::Pause;
            let paused =
                manager_core::admit::update_node(&sim.state, "n2", None, spec, &Default::default(), sim.now);
            sim.admit(paused);
        }
        sim.create(service("web", 1, &[]));
        for (order, effect) in [
            (UpdateOrder::StartFirst, "its task runs on there"),
            (UpdateOrder::StopFirst, "when the drain stops it"),
        ] {
            let said = drain_warnings(&sim.state, NodeId(1), order).concat();
            assert!(
                said.contains(&format!("web can run only on n1: {effect}")),
                "{nodes}: {said}"
            );
        }
    }
}
