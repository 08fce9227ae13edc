//! Which replicas a scaling down keeps, and how long a removed task goes on for them.

use std::time::Duration;

use manager_core::admit::{self, Steer};
use manager_core::orchestrate::shortfall;
use manager_core::txn::{Action, Txn};
use model::object::{Availability, NodeState, SlotKey, UpdateState};
use model::spec::{RestartCondition, ServiceMode, ServiceSpec, SlotOrder};

use crate::orchestrate::tests::{Sim, image, spec};
use crate::volumes::tests::volume;

type Change = fn(&mut ServiceSpec);

const PLAIN: Change = |_| {};
const WRITER: Change = |web| web.task.container.mounts = vec![volume("shared", None)];
const MEMBER: Change = |web| web.task.container.mounts = vec![volume("db-{{.Task.Slot}}", None)];
const NAMED: Change = |web| web.task.container.hostname = "web-{{.Task.Slot}}".into();
const COMPOSE: Change = |web| web.task.available_at_start = true;
const STOP_FIRST: Change = |web| web.update.is_stop_first_explicit = true;

/// A service that has run for 10 s of its progress deadline of 20 s.
fn with(nodes: u128, mut web: ServiceSpec, change: Change) -> Sim {
    let mut sim = Sim::new(nodes);
    web.update.progress_deadline = Duration::from_secs(20);
    change(&mut web);
    sim.create(web);
    sim.watch();
    sim
}

fn update_to_one(sim: &mut Sim, next: &str) {
    sim.update(|web| {
        image(next)(web);
        web.mode = ServiceMode::Replicated { replicas: 1 };
    });
}

fn count(sim: &Sim) -> (usize, usize) {
    sim.web().count(sim.tasks("web"))
}

fn why(sim: &Sim) -> String {
    format!("{:?}", shortfall::reasons(&sim.state, sim.web()))
}

/// The slots that have a live task, also one that is not ready.
fn live_slots(sim: &Sim) -> Vec<u32> {
    let is_live = |n: &u32| (sim.tasks("web").iter()).any(|t| t.is_live() && t.slot == SlotKey::Replica(*n));
    Vec::from_iter((1..10).filter(is_live))
}

fn report_readiness(sim: &mut Sim, slot: u32, is_ready: bool) {
    let tasks = sim.running();
    let task = tasks.iter().find(|t| t.slot == SlotKey::Replica(slot)).unwrap();
    let mut status = task.status.clone();
    (status.unready, status.at) = (!is_ready, sim.now);
    let (node, task) = (task.node.unwrap(), task.id);
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![Action::TaskStatus { node, task, status }],
    });
    sim.run(1);
}

#[test]
fn a_scaling_down_removes_the_replicas_that_are_not_ready_unless_slots_have_an_identity() {
    let ordered: Change = |web| web.slots.ordered = SlotOrder::Updates;
    let rows: [(&str, &str, Change, u32, &[u32]); 11] = [
        ("all are ready", "aaaa", PLAIN, 2, &[1, 2]),
        ("one is not ready", "uaaa", PLAIN, 2, &[2, 3]),
        ("one cannot start", "amaa", PLAIN, 3, &[1, 3, 4]),
        ("too few are ready", "uuua", PLAIN, 2, &[1, 4]),
        ("none is ready", "uuuu", PLAIN, 2, &[1, 2]),
        ("the passive one of a pair", "uauu", WRITER, 1, &[2]),
        ("to nothing", "uaaa", NAMED, 0, &[]),
        ("the slot in a template", "uaaa", NAMED, 2, &[1, 2]),
        ("Compose", "uaaa", COMPOSE, 2, &[1, 2]),
        ("members never wait", "uaaa", MEMBER, 1, &[1]),
        ("ordered members never wait", "uaaa", ordered, 1, &[1]),
    ];
    for (name, fates, change, replicas, want) in rows {
        let mut sim = with(1, spec(&format!("fates:{fates}"), 4), change);
        sim.scale(replicas);
        sim.settle();
        assert_eq!(live_slots(&sim), want, "{name}");
        sim.run(2);
        assert_eq!(live_slots(&sim), want, "{name}: later");
    }
}

#[test]
fn a_replica_that_has_done_its_work_counts_as_ready() {
    let mut sim = with(1, spec("exit", 1), |web| {
        web.task.restart.condition = RestartCondition::OnFailure
    });
    sim.scale(2);
    sim.run(2);
    assert_eq!(sim.slots(), [2]);
    sim.scale(1);
    sim.settle();
    assert_eq!(live_slots(&sim), [0; 0]);
    assert_eq!(sim.web().completion(sim.tasks("web")), Some((1, 1)));
}

#[test]
fn a_scaling_down_during_a_drain_leaves_no_gap() {
    // With one node at the start, both replicas have to leave.
    for (paused, steps) in [false, true]
        .into_iter()
        .flat_map(|paused| (0..4).map(move |n| (paused, n)))
    {
        let mut sim = with(2, spec("a", 0), STOP_FIRST);
        if paused {
            sim.node_spec(2, |n| n.availability = Availability::Pause);
        }
        sim.scale(2);
        sim.run(5);
        sim.node_spec(2, |n| n.availability = Availability::Active);
        sim.watch();
        sim.node_spec(1, |n| n.availability = Availability::Drain);
        for _ in 0..steps {
            sim.settle();
            sim.step_agents();
        }
        sim.scale(1);
        sim.run(10);
        assert_eq!((sim.nodes(), sim.fewest), (vec![2], 1), "{paused} {steps}");
    }
}

#[test]
fn an_update_to_one_replica_leaves_no_gap_and_keeps_the_first_slot() {
    for (name, change) in [("Compose", COMPOSE), ("a writer", WRITER), ("a template", NAMED)] {
        let mut sim = with(1, spec("a", 3), change);
        update_to_one(&mut sim, "b");
        sim.run(10);
        assert_eq!(
            (sim.images(), sim.slots(), sim.fewest),
            (vec!["b"], vec![1], 1),
            "{name}"
        );
    }
}

#[test]
fn a_removed_task_outlasts_a_failed_update_and_counts_as_no_replica() {
    for way_out in [Steer::Abort, Steer::IgnoreBudget] {
        let mut sim = with(1, spec("a", 3), PLAIN);
        update_to_one(&mut sim, "unready");
        sim.run(60);
        assert_eq!(sim.rollout(), Some(UpdateState::Paused));
        report_readiness(&mut sim, 2, false);
        report_readiness(&mut sim, 2, true);
        assert_eq!((sim.slots(), count(&sim)), (vec![2], (0, 1)));
        let why = why(&sim);
        assert!(
            why.contains("web.2 is scaled away") && why.contains("--ignore-budget web"),
            "{why}"
        );
        let made = admit::steer_rollout(&sim.state, "web", None, way_out, sim.now);
        sim.admit(made);
        sim.run(10);
        assert_eq!(live_slots(&sim), [1], "{way_out:?}");
        assert_eq!(sim.fewest, usize::from(way_out == Steer::Abort), "{way_out:?}");
    }
}

#[test]
fn a_removed_task_outlasts_a_version_that_crashes_during_its_watch() {
    let mut sim = with(1, spec("a", 3), PLAIN);
    update_to_one(&mut sim, "brief");
    sim.run(60);
    assert_eq!(sim.rollout(), Some(UpdateState::Paused));
    assert_eq!((live_slots(&sim), sim.fewest), (vec![1, 2], 1));
}

#[test]
fn a_removed_task_serves_while_the_node_of_the_remaining_one_is_silent() {
    let mut sim = with(3, spec("a", 3), PLAIN);
    let tasks = sim.running();
    let first = tasks.iter().find(|t| t.slot == SlotKey::Replica(1));
    let node = first.and_then(|t| t.node).unwrap();
    sim.node_seen(node.0, NodeState::Disconnected);
    sim.scale(1);
    sim.run(5);
    assert_eq!(live_slots(&sim), [1, 2]);
    sim.node_seen(node.0, NodeState::Ready);
    sim.run(1);
    assert_eq!(live_slots(&sim), [1]);
}

#[test]
fn a_removed_task_waits_for_a_sick_first_replica_until_the_deadline() {
    let mut sim = with(1, spec("fates:ua", 2), NAMED);
    sim.scale(1);
    sim.run(5);
    assert_eq!((live_slots(&sim), count(&sim)), (vec![1, 2], (0, 1)));
    assert!(why(&sim).contains("service scale web=0"), "{}", why(&sim));
    let end = sim.plan().wake.into_values().min();
    assert!(
        end.is_some_and(|at| at <= sim.now + Duration::from_secs(5)),
        "{end:?}"
    );
    sim.run(6);
    assert_eq!(live_slots(&sim), [1]);
}

#[test]
fn a_removed_task_gives_its_room_to_a_remaining_one() {
    let mut sim = with(1, spec("a", 2), |web| {
        web.task.resources.reservations.memory = model::Bytes(3 << 30)
    });
    sim.update(|web| {
        web.task.resources.reservations.memory = model::Bytes(6 << 30);
        web.mode = ServiceMode::Replicated { replicas: 1 };
    });
    sim.run(15);
    assert_eq!(
        (sim.slots(), sim.rollout()),
        (vec![1], Some(UpdateState::Completed))
    );
}

#[test]
fn a_scaling_up_takes_the_lowest_free_slots_also_beside_a_removed_task() {
    let mut sim = with(1, spec("fates:uua", 3), NAMED);
    for (replicas, want, ready) in [
        (1, &[1, 3][..], 0),
        (2, &[1, 2, 3], 0),
        (3, &[1, 2, 3], 1),
        (0, &[], 0),
    ] {
        sim.scale(replicas);
        sim.run(1);
        assert_eq!(
            (live_slots(&sim), count(&sim).0),
            (want.to_vec(), ready),
            "{replicas}"
        );
    }
}

#[test]
fn replicas_that_an_update_adds_below_a_kept_slot_never_run_the_earlier_spec() {
    let mut sim = with(1, spec("fates:uua", 3), PLAIN);
    sim.scale(1);
    sim.run(2);
    sim.update(|web| {
        image("missing")(web);
        (web.mode, web.update.canary) = (ServiceMode::Replicated { replicas: 3 }, 1);
    });
    sim.run(10);
    let tasks = sim.tasks("web");
    let mut earlier = tasks.iter().filter(|t| !sim.web().is_current(t));
    assert!(earlier.all(|t| t.slot == SlotKey::Replica(3)), "{tasks:?}");
    assert_eq!(sim.slots(), [3]);
}

#[test]
fn an_update_that_names_volumes_by_slot_closes_a_gap_first() {
    let mut sim = with(1, spec("fates:uua", 3), PLAIN);
    sim.scale(1);
    sim.run(2);
    sim.watch();
    sim.update(|web| {
        image("b")(web);
        MEMBER(web);
    });
    sim.run(15);
    assert_eq!((sim.slots(), sim.images(), sim.fewest), (vec![1], vec!["b"], 1));
    assert!(sim.state.volume("db-3").is_none());
}
