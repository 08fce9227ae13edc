//! Rollouts with tasks that are not ready.

use std::time::Duration;

use manager_core::txn::{Action, Txn};
use model::object::{Task, UpdateState};
use model::spec::UpdateOrder;
use model::task_state::{DesiredState, TaskState};

use crate::orchestrate::tests::{Sim, image, spec};

/// Makes a task of the service unready, or ready again.
pub(super) fn say(sim: &mut Sim, task: &Task, unready: bool) {
    let mut status = task.status.clone();
    (status.unready, status.at) = (unready, sim.now);
    let report = Action::TaskStatus {
        node: task.node.expect("a node"),
        task: task.id,
        status,
    };
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![report],
    });
}

#[test]
fn a_rollout_fails_if_a_container_crashes_in_a_task_that_goes_on() {
    for (patient, crashes, wanted) in [
        (false, 1, UpdateState::Paused),
        (true, 2, UpdateState::Completed),
        (true, 8, UpdateState::Paused),
    ] {
        let mut sim = Sim::new(2);
        let mut spec = spec("a", 1);
        spec.slots.patient = patient;
        spec.update.monitor = Some(Duration::from_secs(30));
        spec.update.progress_deadline = Duration::from_secs(60);
        sim.create(spec);
        sim.update(image("b"));
        for count in 1..=crashes {
            sim.run(20);
            let mut task = Task::clone(sim.running()[0]);
            task.status.container.get_or_insert_default().crashes = count;
            task.status.message = "container side: exit code 3".into();
            say(&mut sim, &task, false);
        }
        sim.run(40);
        let update = sim.web().update.clone().expect("one");
        assert_eq!(update.state, wanted, "{crashes}");
        assert_eq!(
            update.message.contains("side: exit code 3"),
            wanted == UpdateState::Paused
        );
    }
}

#[test]
fn a_rollout_stops_if_new_tasks_never_become_ready() {
    for (name, order, old) in [
        ("one slot is handed over before", UpdateOrder::StopFirst, 2),
        ("nothing is stopped", UpdateOrder::StartFirst, 3),
    ] {
        let mut sim = Sim::new(2);
        let mut spec = spec("a", 3);
        spec.update.order = order;
        sim.create(spec);
        sim.watch();
        sim.update(image("unready"));
        sim.run(590);
        assert_eq!(sim.rollout(), Some(UpdateState::Updating), "{name}");
        // The deadline has passed (trap D3).
        sim.run(30);
        assert_eq!(sim.images(), vec!["a"; old], "{name}");
        assert_eq!(sim.fewest, old, "{name}");
        assert_eq!(sim.rollout(), Some(UpdateState::Paused), "{name}");
        // A good spec continues from there.
        sim.update(image("b"));
        sim.run(60);
        assert_eq!(sim.images(), ["b"; 3], "{name}");
        assert_eq!(sim.rollout(), Some(UpdateState::Completed), "{name}");
    }
}

#[test]
fn a_rollout_waits_while_a_new_task_is_not_ready() {
    let mut sim = Sim::new(2);
    let mut spec = spec("a", 3);
    spec.update.monitor = Some(Duration::from_secs(1));
    sim.create(spec);
    sim.update(image("b"));
    let new = |sim: &Sim| {
        let new = sim.running().into_iter().find(|t| t.spec.container.image == "b");
        new.cloned()
    };
    while new(&sim).is_none() {
        sim.run(1);
    }
    let first = new(&sim).expect("one");
    say(&mut sim, &first, true);
    sim.run(100);
    assert_eq!(sim.images().iter().filter(|i| **i == "b").count(), 1);
    let after = sim.state.task(first.id).expect("it is left alone");
    assert_eq!(
        (after.desired, after.status.state),
        (DesiredState::Running, TaskState::Running)
    );
    assert!(!after.is_ready());
    let after = Task::clone(after);
    say(&mut sim, &after, false);
    sim.run(60);
    assert_eq!(sim.images(), ["b"; 3]);
    assert_eq!(sim.rollout(), Some(UpdateState::Completed));
}

#[test]
fn a_task_that_becomes_unready_gets_its_deadline_once_more() {
    let mut sim = Sim::new(2);
    let mut spec = spec("a", 3);
    spec.update.monitor = Some(Duration::from_secs(1));
    spec.update.delay = Duration::from_secs(300);
    spec.update.progress_deadline = Duration::from_secs(60);
    sim.create(spec);
    sim.update(image("b"));
    sim.run(120);
    let new = |sim: &Sim| {
        let new = sim.running().into_iter().find(|t| t.spec.container.image == "b");
        new.cloned().expect("one")
    };
    // Long after the slot began to change, but less than the deadline after the task became unready.
    let first = new(&sim);
    say(&mut sim, &first, true);
    sim.run(50);
    let first = new(&sim);
    say(&mut sim, &first, false);
    sim.run(30);
    assert_eq!(sim.rollout(), Some(UpdateState::Updating));
    let first = new(&sim);
    say(&mut sim, &first, true);
    sim.run(61);
    assert_eq!(sim.rollout(), Some(UpdateState::Paused));
    let update = sim.web().update.clone().expect("one");
    assert!(update.timed_out);
    assert!(
        update.message.contains("because web.1 was not ready for 1m"),
        "{}",
        update.message
    );
    assert_eq!(sim.images(), ["b", "a", "a"], "nothing of it is stopped");
}

#[test]
fn a_task_that_is_not_ready_is_neither_replaced_nor_counted() {
    let mut sim = Sim::new(2);
    sim.create(spec("a", 2));
    let before: Vec<Task> = sim.running().into_iter().cloned().collect();
    say(&mut sim, &before[0], true);
    sim.run(100);
    let ids = |tasks: Vec<&Task>| tasks.iter().map(|t| t.id).collect::<Vec<_>>();
    assert_eq!(ids(sim.tasks("web")), ids(before.iter().collect()));
    assert_eq!(sim.web().count(sim.tasks("web")), (1, 2));
}

#[test]
fn a_task_that_runs_but_is_never_ready_is_named_so_at_the_deadline() {
    let mut sim = Sim::new(2);
    let mut spec = spec("a", 1);
    spec.update.progress_deadline = Duration::from_secs(20);
    sim.create(spec);
    sim.update(image("unready"));
    sim.run(60);
    let message = &sim.web().update.as_ref().expect("one").message;
    assert!(
        message.contains("web.1 did not become ready within 20s"),
        "{message}"
    );
}
