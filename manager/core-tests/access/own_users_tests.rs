//! No request, older client or unable node takes a user namespace away in silence.

use manager_core::access::{PolicyChanges, confine_stack};
use manager_core::admit;
use manager_core::network::routes::service_named;
use manager_core::txn::{Action, Txn};
use model::NodeId;
use model::access::Rights;
use model::object::Object;
use model::spec::Starts;

use super::check_write_tests::{cluster, says, stack};
use crate::orchestrate::tests::Sim;

fn demand(is_on: bool) -> PolicyChanges {
    PolicyChanges {
        stack: "shop".into(),
        demands_own_users: Some(is_on),
        ..PolicyChanges::default()
    }
}

/// Whether the service of the stack `shop` has a namespace, and its revision.
fn web(sim: &Sim) -> (bool, u64) {
    let service = service_named(&sim.state, "shop_web").unwrap();
    (service.spec.task.own_users, service.spec_version)
}

#[test]
fn a_demand_holds_from_the_next_deploy_on_for_everybody() {
    for user in ["admin", "deploy:shop"] {
        let (mut sim, shop) = (cluster(), stack("shop"));
        assert_eq!(sim.deploy_as(user, &shop), "");
        let first = web(&sim).1;
        says(
            sim.change_policy(&demand(true)).concat(),
            "shop_web keeps the users",
        );
        assert!(!sim.state.has_route_policy(Some("shop")));
        assert_eq!(sim.update_as(user, "shop_web", |s| s.task.force_update += 1), "");
        assert_eq!(sim.scale_as(user, "shop_web", 0), "");
        assert!(!web(&sim).0);

        assert_eq!(sim.deploy_as(user, &shop), "");
        let second = web(&sim).1;
        assert_eq!(sim.deploy_as(user, &shop), "");
        assert_eq!(web(&sim), (true, second));
        sim.run(30);
        let said = sim.update_as(user, "shop_web", |s| {
            s.task.own_users = false;
            s.task.container.env.push("A=1".into());
        });
        says(said, "without the user namespace");
        says(sim.roll_back_as(user, first), "without the user namespace");

        sim.change_policy(&demand(false));
        assert_eq!(sim.state.policy("shop"), None);
        assert_eq!(sim.deploy_as(user, &shop), "");
        assert!(!web(&sim).0);
    }
}

#[test]
fn an_open_atomic_deploy_can_go_back_but_lets_no_new_spec_out() {
    let (mut sim, mut shop) = (cluster(), stack("shop"));
    assert_eq!(sim.deploy_as("admin", &shop), "");
    sim.run(30);
    let first = web(&sim).1;
    sim.change_policy(&demand(true));
    shop.services[0].task.own_users = true;
    let deploy = admit::deploy_stack(&sim.state, shop, true, sim.now, &mut sim.ids);
    sim.commit(sim.armed(deploy).unwrap().txn);
    sim.run(30);
    let said = sim.update_as("deploy:shop", "shop_web", |s| {
        s.task.own_users = false;
        s.task.container.env.push("A=1".into());
    });
    says(said, "without the user namespace");
    assert_eq!(sim.roll_back_as("admin", first), "");
    assert!(!web(&sim).0);
}

#[test]
fn a_deploy_that_only_scales_replaces_no_task() {
    let (mut sim, mut shop) = (cluster(), stack("shop"));
    assert_eq!(sim.deploy_as("admin", &shop), "");
    sim.change_policy(&demand(true));
    shop.services[0] = (*service_named(&sim.state, "shop_web").unwrap().spec).clone();
    shop.starts = Some(Starts {
        kept: vec!["shop_web".into()],
        ..Starts::default()
    });
    let admin = Rights(["admin"].iter().map(|grant| grant.parse().unwrap()).collect());
    for is_changed in [false, true] {
        shop.services[0].task.container.tty = is_changed;
        confine_stack(&sim.state, &admin, &mut shop).unwrap();
        assert_eq!(shop.services[0].task.own_users, is_changed);
    }
}

#[test]
fn a_node_that_cannot_map_users_gets_no_such_task() {
    // Node 99 is the drained manager. While it can map users, a service may wait for it.
    for unable in [&[1][..], &[2][..], &[1, 2, 99][..]] {
        let (mut sim, mut shop) = (Sim::new(2), stack("shop"));
        for number in unable {
            let mut node = (**sim.state.node(NodeId(*number)).unwrap()).clone();
            node.description.cannot_map_users = true;
            sim.commit(Txn {
                expect: Vec::new(),
                actions: vec![Action::Put(Object::Node(node.into()))],
            });
        }
        shop.services[0].task.own_users = true;
        let said = sim.deploy_as("admin", &shop);
        if let [number] = unable {
            sim.run(5);
            let id = service_named(&sim.state, "shop_web").unwrap().id;
            let nodes = Vec::from_iter(sim.state.tasks_of_service(id).map(|task| task.node));
            assert_eq!(nodes, [Some(NodeId(3 - *number))]);
        } else {
            says(said, "user namespaces do not work on n1, n2");
        }
    }
}
