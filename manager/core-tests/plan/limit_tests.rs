//! Tests of plans that do not fit into one log entry.

use std::sync::Arc;

use manager_core::admit;
use manager_core::plan::{PlanLimits, why_too_large};
use model::NodeId;
use model::object::{Availability, NodeState, Task};
use model::spec::{ServiceMode, ServiceSpec};
use model::task_state::TaskState;

use crate::orchestrate::tests::{Sim, image, spec};

/// A service whose tasks have 10 kB each.
fn large(name: &str, replicas: u32) -> ServiceSpec {
    let mut large = spec("a", replicas);
    large.name = name.into();
    large.update.parallelism = 0;
    large.task.container.env = vec![format!("TEXT={}", "x".repeat(10_000))];
    large
}

/// A cluster whose log entries hold some hundred tasks.
fn with_small_entries() -> Sim {
    let mut sim = Sim::new(2);
    sim.limits = PlanLimits {
        service: 30_000,
        entry: 200_000,
    };
    sim
}

fn add(sim: &mut Sim, spec: ServiceSpec) {
    let made = admit::create_service(&sim.state, spec, sim.now, &mut sim.ids);
    sim.admit(made);
}

fn running<'a>(sim: &'a Sim, name: &'a str) -> impl Iterator<Item = &'a Arc<Task>> {
    (sim.state.tasks()).filter(move |t| t.service_name == name && t.is_live() && t.is_ready())
}

#[test]
fn each_change_of_a_large_service_is_made_in_several_entries() {
    type Step = (&'static str, fn(&mut Sim), usize);
    let steps: [Step; 7] = [
        ("it is created", |sim| add(sim, large("web", 40)), 40),
        ("a node is lost", |sim| sim.node_seen(1, NodeState::Down), 40),
        ("the node returns", |sim| sim.node_seen(1, NodeState::Ready), 40),
        ("all tasks are replaced at once", |sim| sim.update(image("b")), 40),
        ("it is scaled down", |sim| sim.scale(20), 20),
        ("it is scaled up", |sim| sim.scale(45), 45),
        (
            "it is removed",
            |sim| {
                let removed = admit::remove_services(&sim.state, &["web".into()]);
                sim.admit(removed);
            },
            0,
        ),
    ];
    let mut sim = with_small_entries();
    for (name, step, count) in steps {
        step(&mut sim);
        sim.run(30);
        assert_eq!(running(&sim, "web").count(), count, "{name}");
        assert_eq!(sim.state.tasks().filter(|t| t.is_live()).count(), count, "{name}");
        assert!(running(&sim, "web").all(|t| sim.web().is_current(t)), "{name}");
        let is_lost = |t: &&Arc<Task>| name == "a node is lost" && t.node == Some(NodeId(1));
        assert_eq!(running(&sim, "web").filter(is_lost).count(), 0, "{name}");
    }
    assert_eq!(sim.state.task_count(), 0);

    let mut job = large("web", 0);
    job.update = Default::default();
    job.task.container.image = "exit".into();
    job.task.restart.condition = model::spec::RestartCondition::OnFailure;
    job.mode = ServiceMode::ReplicatedJob {
        completions: 40,
        max_concurrent: 0,
    };
    add(&mut sim, job);
    sim.run(30);
    let done = sim
        .state
        .tasks()
        .filter(|t| t.status.state == TaskState::Complete);
    assert_eq!(done.count(), 40);
}

#[test]
fn large_services_take_turns_with_a_small_one() {
    let mut sim = with_small_entries();
    for name in ["one", "two", "three", "four"] {
        add(&mut sim, large(name, 1_000));
    }
    add(&mut sim, spec("a", 1));
    for _ in 0..3 {
        let next = sim.plan();
        assert!(!next.rest.is_empty() && next.txn.actions.len() < 1_000);
        sim.commit(next.txn);
    }
    assert!(sim.state.tasks_of_service(sim.web().id).any(|t| t.node.is_some()));
}

#[test]
fn a_service_that_cannot_be_planned_says_so_and_holds_up_no_other() {
    let mut sim = with_small_entries();
    sim.limits.entry = 9_000;
    add(&mut sim, large("large", 2));
    sim.create(spec("a", 2));
    sim.node_spec(1, |node| node.availability = Availability::Drain);
    sim.run(10);
    assert_eq!(
        running(&sim, "web").filter(|t| t.node == Some(NodeId(2))).count(),
        2
    );
    let state = sim.state.clone();
    for service in state.services() {
        let why = why_too_large(sim.limits, &state, service.id, sim.now, &mut sim.ids);
        let says_so = why.is_some_and(|why| why.contains("fewer replicas"));
        assert_eq!(says_so, service.spec.name == "large");
        assert_eq!(says_so, state.tasks_of_service(service.id).next().is_none());
    }
}

#[test]
fn a_large_spec_may_have_very_many_replicas() {
    let mut sim = with_small_entries();
    let mut web = large("web", 1);
    web.task
        .container
        .env
        .push(format!("MORE={}", "x".repeat(100_000)));
    add(&mut sim, web);
    assert!(admit::scale_services(&sim.state, &[("web".into(), 10_000)]).is_ok());
}

#[test]
fn a_stored_service_above_the_limits_may_change_but_not_grow() {
    let sized = |replicas: u32, more: usize| {
        let mut web = large("web", replicas);
        let variable = |n: usize| format!("MORE{n}={}", "x".repeat(100_000));
        web.task.container.env.extend((0..more).map(variable));
        web
    };
    let mut sim = with_small_entries();
    add(&mut sim, large("web", 0));
    // An earlier release has admitted this spec.
    let mut scratch = manager_core::state::Scratch::new(&sim.state);
    let mut stored = sized(100, 1);
    let label = |n: usize| (format!("label{n}"), "x".repeat(16_000));
    stored.labels.extend((0..300).map(label));
    scratch.edit_service(sim.web().id, |s| s.spec = Arc::new(stored.clone()));
    let txn = scratch.into_txn();
    sim.commit(txn);
    for (replicas, more, is_admitted) in [(100, 1, true), (99, 1, true), (101, 1, true), (1, 2, false)] {
        let mut web = sized(replicas, more);
        web.labels.clone_from(&stored.labels);
        web.task.container.image = "a-longer-name".into();
        let made = admit::update_service(&sim.state, "web", None, web, sim.now);
        assert_eq!(made.is_ok(), is_admitted, "{replicas} {more}: {:?}", made.err());
    }
    assert!(admit::scale_services(&sim.state, &[("web".into(), 99)]).is_ok());
}
