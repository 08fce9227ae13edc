//! Replicas that share one node, when another node arrives; and the rebalancing of all services.

use std::time::Duration;

use manager_core::admit;
use manager_core::orchestrate::even_out::PROBATION;
use manager_core::problems::one_worker_warnings;
use manager_core::txn::{Action, Txn};
use manager_core::upgrade::check_settings_kept;
use model::object::{Availability, NodeRole, NodeState, Object, Task};
use model::spec::{PlacementStrategy, Rebalance, RestartCondition, ServiceSpec};
use model::task_state::TaskState;
use model::{Bytes, Level, NodeId, TaskId};

use super::tests::{Sim, node, spec};

/// Seconds after an arrival in which a move has ended.
const MOVED: u64 = PROBATION.as_secs() + 15;

fn put(sim: &mut Sim, object: Object) {
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![Action::Put(object)],
    });
}

fn join(sim: &mut Sim, id: u128) {
    put(sim, Object::Node(node(id, &format!("n{id}")).into()));
}

/// The nodes of the live tasks, sorted.
fn on(sim: &Sim, service: &str) -> Vec<u128> {
    let live = sim.tasks(service).into_iter().filter(|t| t.is_live());
    let mut nodes = Vec::from_iter(live.map(|t| t.node.map_or(0, |id| id.0)));
    nodes.sort_unstable();
    nodes
}

fn running(sim: &Sim) -> Vec<TaskId> {
    sim.running().iter().map(|t| t.id).collect()
}

/// A cluster whose only node runs the service `web`.
fn crowded(replicas: u32, edit: fn(&mut ServiceSpec)) -> Sim {
    let (mut sim, mut web) = (Sim::new(1), spec("a", replicas));
    edit(&mut web);
    sim.create(web);
    sim
}

fn named(name: &str, replicas: u32) -> ServiceSpec {
    ServiceSpec {
        name: name.into(),
        ..spec("a", replicas)
    }
}

#[test]
fn one_interchangeable_replica_moves_a_minute_after_a_node_has_joined() {
    type Row = (&'static str, u32, fn(&mut ServiceSpec), &'static [u128]);
    #[rustfmt::skip]
    let rows: [Row; 10] = [
        ("two replicas", 2, |_| (), &[1, 2]),
        ("only one of many moves", 4, |_| (), &[1, 1, 1, 2]),
        ("one replica", 1, |_| (), &[1]),
        ("never", 2, |s| s.rebalance = Rebalance::Never, &[1, 1]),
        ("binpack", 2, |s| s.task.placement.strategy = PlacementStrategy::Binpack, &[1, 1]),
        ("a constraint", 2, |s| s.task.placement.constraints = vec!["node.hostname==n1".into()], &[1, 1]),
        ("no restarts", 2, |s| s.task.restart.condition = RestartCondition::None, &[1, 1]),
        ("a written stop-first", 2, |s| s.update.is_stop_first_explicit = true, &[1, 1]),
        ("an identity", 2, |s| s.task.container.hostname = "web-{{.Task.Slot}}".into(), &[1, 1]),
        ("a Compose project", 2, |s| s.task.available_at_start = true, &[1, 1]),
    ];
    for (name, replicas, edit, wanted) in rows {
        let mut sim = crowded(replicas, edit);
        let before = running(&sim);
        join(&mut sim, 2);
        sim.watch();
        sim.run(PROBATION.as_secs() - 1);
        assert_eq!(on(&sim, "web"), vec![1; before.len()], "{name}: too early");
        sim.run(15);
        assert_eq!(on(&sim, "web"), wanted, "{name}");
        assert_eq!(sim.fewest, before.len(), "{name}: start-first");
        let kept = running(&sim).into_iter().filter(|id| before.contains(id));
        assert_eq!(
            kept.count(),
            wanted.iter().filter(|id| **id == 1).count(),
            "{name}"
        );
    }
}

#[test]
fn an_affinity_and_the_room_of_the_new_node_decide_which_services_move() {
    let mut sim = Sim::new(1);
    sim.create(named("cache", 1));
    let mut web = named("web", 2);
    web.task.placement.affinity = vec!["service==cache".into()];
    sim.create(web);
    for name in ["a", "b"] {
        let mut large = named(name, 2);
        large.task.resources.reservations.memory = Bytes(1 << 30);
        sim.create(large);
    }
    let mut small = node(2, "n2");
    small.description.memory = Bytes(3 << 29);
    put(&mut sim, Object::Node(small.into()));
    sim.run(MOVED);
    assert_eq!(
        ["web", "a", "b"].map(|name| on(&sim, name)),
        [[1, 1], [1, 2], [1, 1]]
    );
    assert_eq!(sim.tasks("b").len(), 2, "no attempt without room");
}

#[test]
fn an_activation_and_a_return_are_arrivals_but_the_restart_of_a_daemon_is_none() {
    type Row = (&'static str, fn(&mut Sim), [u128; 2]);
    #[rustfmt::skip]
    let rows: [Row; 4] = [
        ("nothing", |_| (), [1, 1]),
        ("a restart", |sim| { sim.node_seen(2, NodeState::Disconnected); sim.node_seen(2, NodeState::Ready); }, [1, 1]),
        ("a return", |sim| { sim.node_seen(2, NodeState::Down); sim.node_seen(2, NodeState::Ready); }, [1, 2]),
        ("an activation", |sim| for to in [Availability::Pause, Availability::Active] { sim.node_spec(2, |n| n.availability = to) }, [1, 2]),
    ];
    for (name, event, wanted) in rows {
        let mut sim = crowded(2, |s| s.rebalance = Rebalance::Never);
        join(&mut sim, 2);
        sim.run(MOVED);
        sim.update(|s| s.rebalance = Rebalance::Auto);
        event(&mut sim);
        sim.run(MOVED);
        assert_eq!(on(&sim, "web"), wanted, "{name}");
    }
}

#[test]
fn a_flapping_node_moves_no_replica_to_and_fro() {
    for away in [NodeState::Down, NodeState::Disconnected] {
        let mut sim = crowded(2, |_| ());
        let before = running(&sim);
        join(&mut sim, 2);
        for _ in 0..3 {
            sim.run(50);
            sim.node_seen(2, away);
            sim.run(1);
            sim.node_seen(2, NodeState::Ready);
        }
        assert_eq!(running(&sim), before, "{away:?}");
        sim.run(MOVED);
        assert_eq!(on(&sim, "web"), [1, 2], "{away:?}");
    }
    // The first outage takes two replicas, and counts once.
    let mut sim = Sim::new(2);
    sim.create(spec("a", 4));
    let mut after_outage = |seconds| {
        sim.node_seen(2, NodeState::Down);
        sim.run(20);
        sim.now = sim.now + Duration::from_secs(seconds);
        sim.node_seen(2, NodeState::Ready);
        sim.run(MOVED);
        on(&sim, "web")
    };
    assert_eq!(
        [after_outage(0), after_outage(0), after_outage(3600)],
        [[1, 1, 1, 2], [1; 4], [1, 1, 1, 2]]
    );
}

#[test]
fn a_replacement_that_fails_costs_no_task_and_is_not_tried_again() {
    for (reached, end) in [
        (TaskState::Preparing, TaskState::Rejected),
        (TaskState::Running, TaskState::Failed),
    ] {
        let mut sim = crowded(2, |_| ());
        let (before, mut attempts) = (running(&sim), 0);
        join(&mut sim, 2);
        for _ in 0..3 * MOVED {
            let is_due = |t: &&Task| {
                t.node == Some(NodeId(2)) && (reached..=TaskState::Running).contains(&t.status.state)
            };
            if let Some(mut task) = sim.tasks("web").into_iter().find(is_due).cloned() {
                (task.status.state, task.ended_at) = (end, Some(sim.now));
                put(&mut sim, Object::Task(task.into()));
                attempts += 1;
            }
            sim.run(1);
        }
        assert_eq!((running(&sim), attempts), (before, 1), "{end:?}");
        join(&mut sim, 3);
        sim.run(MOVED);
        assert_ne!(on(&sim, "web"), [1, 1], "the next arrival has its own attempt");
    }
}

#[test]
fn a_new_leader_ends_the_probation_at_the_same_time() {
    let mut sim = crowded(2, |_| ());
    let end = sim.now + PROBATION;
    join(&mut sim, 2);
    sim.run(30);
    sim.reopen(Some);
    assert_eq!(sim.plan().probation_ends_at, Some(end));
    sim.run(45);
    assert_eq!(
        (on(&sim, "web"), sim.plan().probation_ends_at),
        (vec![1, 2], None)
    );
}

#[test]
fn state_of_an_earlier_release_records_no_arrival() {
    let mut sim = crowded(2, |_| ());
    sim.write_at(Level::new(8));
    join(&mut sim, 2);
    assert!(sim.state.nodes().all(|node| node.status.arrived_at.is_none()));
}

#[test]
fn a_rebalance_of_all_services_moves_the_interchangeable_tasks_of_the_chosen_ones() {
    let mut sim = crowded(4, |_| ());
    let (mut fixed, mut once) = (named("fixed", 2), named("once", 2));
    fixed.rebalance = Rebalance::Never;
    once.task.restart.condition = RestartCondition::None;
    [fixed, once, named("foreign", 2)]
        .into_iter()
        .for_each(|spec| sim.create(spec));
    join(&mut sim, 2);
    let all = |sim: &mut Sim, dry_run| {
        let made = admit::rebalance_all(&sim.state, |s| s.spec.name != "foreign", 1, dry_run);
        sim.admit(Ok(made))
    };
    let preview = all(&mut sim, true);
    assert!(preview.txn.is_empty());
    assert!(preview.warnings[0].contains(": once. "), "{:?}", preview.warnings);
    assert_eq!(all(&mut sim, false).keys, preview.keys);
    let again = all(&mut sim, false);
    assert_eq!(
        (again.keys.len(), again.txn.is_empty()),
        (2, true),
        "it names the moves in progress"
    );
    sim.watch();
    sim.run(25);
    assert_eq!((on(&sim, "web"), sim.fewest, sim.most), (vec![1, 1, 2, 2], 4, 5));
    assert_eq!(
        ["fixed", "once", "foreign"].map(|name| on(&sim, name)),
        [[1, 1]; 3]
    );
    assert!(all(&mut sim, false).keys.is_empty());
}

#[test]
fn the_deploy_of_a_token_warns_if_the_policy_leaves_its_replicas_one_node() {
    type Row = (&'static str, u128, fn(&mut ServiceSpec), bool);
    #[rustfmt::skip]
    let rows: [Row; 6] = [
        ("one worker", 1, |_| (), true),
        ("two workers", 2, |_| (), false),
        ("an administrator", 1, |s| s.is_confined = false, false),
        ("one replica", 1, |s| s.mode = spec("a", 1).mode, false),
        ("binpack", 1, |s| s.task.placement.strategy = PlacementStrategy::Binpack, false),
        ("its own constraint", 1, |s| s.task.placement.constraints = vec!["node.hostname==n1".into()], false),
    ];
    for (name, workers, edit, warns) in rows {
        let mut sim = Sim::new(workers);
        assert!(sim.state.nodes().any(|node| node.spec.role == NodeRole::Manager));
        let mut web = spec("a", 2);
        web.is_confined = true;
        edit(&mut web);
        let made = admit::create_service(&sim.state, web, sim.now, &mut sim.ids).expect(name);
        let warnings = one_worker_warnings(&sim.state, &made.txn);
        assert_eq!(
            warnings.iter().any(|text| text.contains("second worker")),
            warns,
            "{name}"
        );
    }
}

#[test]
fn a_client_of_the_previous_release_cannot_remove_a_written_never() {
    let sim = crowded(2, |s| s.rebalance = Rebalance::Never);
    let made = admit::update_service(&sim.state, "web", None, spec("a", 2), sim.now).expect("admitted");
    assert!(check_settings_kept(&sim.state, &made.txn, Level::new(8)).is_err());
    assert!(check_settings_kept(&sim.state, &made.txn, Level::OURS).is_ok());
}
