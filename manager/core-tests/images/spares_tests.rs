//! Tests of `images::spares` and `images::ahead`.

use manager_core::images::{HeldImage, Inventory};
use manager_core::txn::{Action, Txn};
use model::object::{NodeState, Object};
use model::spec::{ImageId, ImageRef, ServiceMode, ServiceSpec};
use model::{NodeId, Timestamp};

use crate::orchestrate::tests::{Sim, spec};
use crate::volumes::tests::{on, service};

#[test]
fn a_built_image_gets_a_second_node_and_another_one_after_a_loss() {
    let (mut sim, mut all, id) = (Sim::new(3), Inventory::default(), ImageId([1; 32]));
    let mut spec = on(service("web", 0, &[]), "n2");
    spec.task.container.image = format!("web:1@{id}");
    sim.create(spec);
    let mut after_report = |sim: &Sim, node: u128, name: &str| {
        let (created, names) = (Timestamp(0), vec![name.to_owned()]);
        let image = HeldImage {
            id,
            created,
            names,
            architecture: String::new(),
            manifest: None,
        };
        all.report(NodeId(node), vec![image]).unwrap();
        Vec::from_iter(all.spares(&sim.state, sim.now))
    };
    assert!(
        after_report(&sim, 1, "web@sha256:00").is_empty(),
        "a registry has it"
    );
    assert_eq!(after_report(&sim, 1, "web:1"), [(NodeId(2), vec![id])]);
    assert!(after_report(&sim, 2, "web:1").is_empty());
    sim.node_seen(1, NodeState::Down);
    assert_eq!(after_report(&sim, 2, "web:1"), [(NodeId(3), vec![id])]);
}

/// The nodes that are asked for the image `web:2`, which a registry and the nodes `holders` have.
fn asked(sim: &Sim, holders: &[u128]) -> Vec<u128> {
    let (mut all, id) = (Inventory::default(), ImageId([2; 32]));
    for node in holders {
        let image = HeldImage {
            id,
            created: Timestamp(0),
            names: vec![ImageRef::parse("web:2").key()],
            architecture: "amd64".into(),
            manifest: None,
        };
        all.report(NodeId(*node), vec![image]).unwrap();
    }
    let wanted = all.spares(&sim.state, sim.now);
    assert!(wanted.values().all(|images| *images == [id]), "{wanted:?}");
    wanted.into_keys().map(|node| node.0).collect()
}

/// A task on each of so many nodes, and an update to `web:2` that has not begun.
fn updating(nodes: u32, change: impl FnOnce(&mut ServiceSpec)) -> Sim {
    let mut sim = Sim::new(nodes.into());
    let mut first = spec("web:1", 0);
    first.mode = ServiceMode::Global;
    sim.create(first);
    sim.run(3);
    sim.update(|spec| {
        spec.task.container.image = "web:2".into();
        change(spec);
    });
    sim.settle();
    sim
}

#[test]
fn the_image_of_a_rollout_goes_ahead_once_a_new_task_is_ready() {
    let mut sim = updating(7, |_| {});
    assert_eq!(asked(&sim, &[1]), [], "the version may not start at all");
    sim.run(3);
    assert_eq!(asked(&sim, &[]), [], "no node asks a registry");
    assert_eq!(asked(&sim, &[1]), [2, 3, 4, 5], "one holder serves four");
    assert_eq!(asked(&sim, &[1, 3]), [2, 4, 5, 6, 7]);

    let mut short = (**sim.state.node(NodeId(2)).unwrap()).clone();
    short.description.disk_is_short = true;
    let mut other = (**sim.state.node(NodeId(4)).unwrap()).clone();
    other.description.platform.arch = "arm64".into();
    sim.commit(Txn {
        expect: Vec::new(),
        actions: Vec::from([short, other].map(|node| Action::Put(Object::Node(node.into())))),
    });
    assert_eq!(asked(&sim, &[1, 3]), [5, 6, 7]);
}

#[test]
fn no_image_goes_ahead_of_canaries_nor_to_nodes_that_the_new_spec_excludes() {
    let mut sim = updating(3, |spec| spec.update.canary = 1);
    sim.run(3);
    assert_eq!(asked(&sim, &[1]), []);

    let mut sim = updating(3, |spec| *spec = on(spec.clone(), "n1"));
    sim.run(3);
    assert_eq!(asked(&sim, &[1]), []);
}
