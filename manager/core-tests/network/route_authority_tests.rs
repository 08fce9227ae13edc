//! Each task is checked with the version of the `ca` that its revision has.

use std::sync::Arc;

use manager_core::{admit, assignments};
use model::assignment::ServiceEndpoints;
use model::spec::{Route, SecretSpec, ServiceSpec, StackSpec, TaskPort, TaskTls};
use model::{NodeId, TaskId};

use crate::orchestrate::tests::{Sim, spec};

fn service(name: &str, image: &str) -> ServiceSpec {
    let mut spec = spec(image, 2);
    spec.name = name.into();
    spec.routes = vec![Route {
        host: "a.test".into(),
        port: 80,
        task_tls: Some(TaskTls {
            ca_secret: "s_ca".into(),
            ..TaskTls::default()
        }),
        ..Route::default()
    }];
    spec
}

/// Deploys the services with a digit as the certificate in their secret. Returns the warnings.
fn deploy(sim: &mut Sim, services: &[&ServiceSpec], authority: char) -> String {
    let stack = StackSpec {
        namespace: "s".into(),
        services: services.iter().copied().cloned().collect(),
        secrets: vec![SecretSpec {
            name: "s_ca".into(),
            data: format!("-----BEGIN CERTIFICATE-----\n{authority}\n-----END CERTIFICATE-----\n")
                .into_bytes(),
            ..SecretSpec::default()
        }],
        ..StackSpec::default()
    };
    let decision = admit::deploy_stack(&sim.state, stack, !services.is_empty(), sim.now, &mut sim.ids);
    let warnings = sim.admit(decision).warnings.concat();
    sim.run(60);
    warnings
}

/// The digits of the authorities that a node trusts for each ready task behind the route, sorted.
fn trusted(sim: &Sim) -> String {
    let services = assignments::for_node(&sim.state, NodeId(99)).services;
    let owner = services.values().find(|s| !s.access.routes.is_empty()).unwrap();
    let (service, route): (&ServiceEndpoints, _) = match owner.access.handovers.first() {
        Some(handover) => (&services[&handover.from], &handover.route),
        None => (owner, &owner.access.routes[0]),
    };
    let of_task = |task: TaskId| {
        let (port, moved) = (route.task_port(), service.access.moved_ports.get(&task));
        let own: &TaskPort = moved.and_then(|moved| moved.get(&port)).unwrap_or(&port);
        let pem = &service.access.authorities[&own.tls.as_ref().unwrap().authority().unwrap()];
        String::from_iter(pem.chars().filter(char::is_ascii_digit))
    };
    let mut all = Vec::from_iter(service.backends.iter().map(|backend| of_task(backend.task)));
    all.sort();
    all.dedup();
    all.join(" ")
}

fn live(sim: &Sim) -> Vec<TaskId> {
    sim.live("s_web").iter().map(|task| task.id).collect()
}

/// Gives the services the form of stored ones whose routes record no version.
fn forget_versions(sim: &mut Sim) {
    sim.edit_stored_services(|service| {
        let specs = std::iter::once(&mut service.spec).chain(&mut service.previous_spec);
        let earlier = (service.history.iter_mut()).map(|revision| &mut Arc::make_mut(revision).spec);
        for spec in specs.chain(earlier) {
            (Arc::make_mut(spec).authorities_mut()).for_each(|tls| tls.ca_version = None);
        }
    });
}

fn steer(sim: &mut Sim, how: admit::Steer) {
    let decision = admit::steer_rollout(&sim.state, "s_web", None, how, sim.now);
    sim.admit(decision);
    sim.run(60);
}

#[test]
fn new_content_is_a_rollout_whose_abort_and_rollback_restore_the_trust() {
    let (mut sim, mut web) = (Sim::new(2), service("s_web", "a"));
    web.update.canary = 1;
    deploy(&mut sim, &[&web], '1');
    let first = live(&sim);
    deploy(&mut sim, &[&web], '1');
    assert_eq!((live(&sim), trusted(&sim)), (first.clone(), "1".into()));
    for (authority, wanted) in [('2', "1 2"), ('3', "1 3")] {
        deploy(&mut sim, &[&web], authority);
        assert_eq!(trusted(&sim), wanted);
    }
    steer(&mut sim, admit::Steer::Abort);
    assert_eq!(trusted(&sim), "1");
    assert!(live(&sim).iter().any(|task| first.contains(task)));
    deploy(&mut sim, &[&web], '4');
    steer(&mut sim, admit::Steer::Promote);
    assert_eq!(trusted(&sim), "4");
    let back = admit::rollback_service(&sim.state, "s_web", None, None, sim.now);
    sim.admit(back);
    sim.run(60);
    assert_eq!(trusted(&sim), "1");
}

#[test]
fn a_deploy_of_the_secret_alone_updates_the_services_of_its_stack() {
    let mut sim = Sim::new(2);
    deploy(&mut sim, &[&service("s_web", "a")], '1');
    let first = live(&sim);
    assert_eq!(deploy(&mut sim, &[], '2'), "");
    assert_eq!(trusted(&sim), "2");
    assert!(live(&sim).iter().all(|task| !first.contains(task)));
}

#[test]
fn a_service_outside_the_stack_keeps_its_version_and_is_named() {
    let mut sim = Sim::new(2);
    deploy(&mut sim, &[], '1');
    sim.create(service("web", "a"));
    assert!(deploy(&mut sim, &[], '2').contains("service web is outside stack s"));
    assert_eq!(trusted(&sim), "1");
}

#[test]
fn the_tasks_of_a_removed_service_keep_their_authority_in_a_handover() {
    let mut sim = Sim::new(2);
    deploy(&mut sim, &[&service("s_a", "a")], '1');
    deploy(&mut sim, &[&service("s_b", "unready")], '2');
    assert_eq!(trusted(&sim), "1");
}

#[test]
fn a_route_without_a_version_trusts_both_contents_until_its_rollout_is_complete() {
    let mut sim = Sim::new(2);
    for (image, authority, wanted) in [
        ("a", '1', "1"),
        ("a", '2', "2"),
        ("unready", '3', "32"),
        ("unready", '4', "423"),
        ("b", '4', "4"),
    ] {
        deploy(&mut sim, &[&service("s_web", image)], authority);
        forget_versions(&mut sim);
        assert_eq!(trusted(&sim), wanted, "{image} {authority}");
        let access = assignments::endpoints(&sim.state, sim.state.services().next().unwrap()).access;
        let for_new_tasks = access
            .new_authorities
            .values()
            .flat_map(|pem| pem.matches(char::is_numeric));
        assert_eq!(
            String::from_iter(for_new_tasks),
            wanted[..usize::from(wanted.len() > 1)]
        );
    }
    let back = admit::rollback_service(&sim.state, "s_web", None, None, sim.now);
    assert!(back.unwrap_err().to_string().contains("stack rollback"));
    assert!(deploy(&mut sim, &[], '5').contains("applies at once"));
}

#[test]
fn the_first_deploy_that_records_a_version_keeps_the_tasks_or_their_trust() {
    for (image, authority) in [("a", '1'), ("unready", '2')] {
        let mut sim = Sim::new(2);
        deploy(&mut sim, &[&service("s_web", "a")], '1');
        let first = live(&sim);
        forget_versions(&mut sim);
        deploy(&mut sim, &[&service("s_web", image)], authority);
        assert!(trusted(&sim).contains('1'), "{image}");
        assert_eq!(live(&sim) == first, authority == '1', "{image}");
        let spec = &sim.state.services().next().unwrap().spec;
        assert!(spec.authorities().all(|tls| tls.ca_version.is_some()), "{image}");
    }
}
