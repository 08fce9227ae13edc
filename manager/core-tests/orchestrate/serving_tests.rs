//! Tests of what a rollout needs before it takes a new task for one that serves.

use std::time::Duration;

use manager_core::admit::{self, Steer};
use manager_core::network::confirmations::Confirmations;
use manager_core::txn::{Action, Txn};
use model::object::{Activity, Listening, NodeState, Object, Task, TaskStatus, UpdateState};
use model::spec::{PublishMode, ServiceSpec, UpdateOrder};
use model::task_state::TaskState;
use model::{Level, NodeId};

use super::stop_budget_tests::{port_80_if, run_listening, run_with_ports, server, steer, why, with};
use crate::orchestrate::tests::{Sim, image, port, spec};

fn roll_back(sim: &mut Sim, to: Option<u64>) {
    let made = admit::rollback_service(&sim.state, "web", None, to, sim.now);
    sim.admit(made);
}

#[test]
fn the_only_replica_must_listen_where_its_predecessor_has() {
    use UpdateState::{Completed, Paused};
    for (name, has_listened, named, want) in [
        ("a wrong port", true, vec![80], Paused),
        ("a passive replica", false, vec![80], Completed),
        ("the spec gives the port up", true, vec![], Completed),
    ] {
        let ports = |image: &str| port_80_if(has_listened && image == "a");
        let mut sim = with(1, server(1));
        run_listening(&mut sim, 1, ports);
        sim.update(|web| {
            image("b")(web);
            web.exposed_ports = named;
        });
        run_listening(&mut sim, 70, ports);
        assert_eq!(sim.rollout(), Some(want), "{name}");
        if want == Paused {
            let message = &sim.web().update.as_ref().expect("it has begun").message;
            assert!(message.contains("web.1 does not listen on port 80"), "{message}");
            steer(&mut sim, Steer::Resume);
            steer(&mut sim, Steer::IgnoreBudget);
            run_listening(&mut sim, 10, ports);
            assert_eq!(sim.rollout(), Some(Completed), "the way out");
        }
    }
}

#[test]
fn each_rollback_needs_the_ports_of_its_target() {
    for (name, undoes_rollback, want) in [
        ("two updates back", false, ["a", "c"]),
        ("forth again", true, ["c", "b"]),
    ] {
        let mut sim = with(1, server(2));
        run_listening(&mut sim, 1, |_| port_80_if(true));
        for next in ["b", "c"] {
            sim.update(image(next));
            run_listening(&mut sim, 15, |_| port_80_if(true));
        }
        if undoes_rollback {
            roll_back(&mut sim, None);
            run_listening(&mut sim, 15, |_| port_80_if(true));
        }
        let began = sim.now;
        roll_back(&mut sim, (!undoes_rollback).then_some(1));
        run_with_ports(&mut sim, 80, |t| port_80_if(t.meta.created_at < began));
        assert_eq!(sim.images(), want, "{name}");
    }
}

#[test]
fn the_port_of_an_only_replica_proves_nothing_for_a_rollback_of_several() {
    let mut sim = with(1, server(1));
    run_listening(&mut sim, 1, |_| port_80_if(true));
    sim.update(image("b"));
    run_listening(&mut sim, 10, |_| port_80_if(true));
    sim.scale(2);
    let leads = |t: &Task| port_80_if(t.name() == "web.1");
    run_with_ports(&mut sim, 5, leads);
    roll_back(&mut sim, None);
    run_with_ports(&mut sim, 80, leads);
    assert_eq!(sim.rollout(), Some(UpdateState::RollbackCompleted));
}

#[test]
fn a_rollback_has_the_order_of_updates_unless_it_has_its_own() {
    use UpdateOrder::{StartFirst, StopFirst};
    for (update, own, fewest) in [
        (StartFirst, None, 1),
        (StartFirst, Some(StopFirst), 0),
        (StopFirst, None, 0),
        (StopFirst, Some(StartFirst), 1),
    ] {
        let mut web = spec("a", 1);
        (web.update.order, web.rollback.order) = (update, own.unwrap_or_default());
        web.rollback.is_stop_first_explicit = own == Some(StopFirst);
        let mut sim = with(1, web);
        sim.update(image("b"));
        sim.run(10);
        sim.watch();
        roll_back(&mut sim, None);
        sim.run(10);
        assert_eq!(
            (sim.images(), sim.fewest),
            (vec!["a"], fewest),
            "{update:?} {own:?}"
        );
    }
}

#[test]
fn start_first_keeps_the_old_task_for_the_watch_of_one_without_a_check_or_a_port() {
    for (name, has_check, has_any_port, next, want) in [
        ("it crashes after 4 s", false, false, "brief", vec!["a"]),
        ("it lasts", false, false, "b", vec!["b"]),
        ("a check has passed", true, false, "brief", vec![]),
        ("it listens", false, true, "brief", vec![]),
    ] {
        let mut sim = with(1, spec("a", 1));
        sim.update(|web| {
            image(next)(web);
            (web.update.order, web.update.monitor) = (UpdateOrder::StartFirst, Some(Duration::from_secs(60)));
        });
        run_listening(&mut sim, 8, |_| Listening {
            has_check,
            has_any_port,
            ..Listening::default()
        });
        assert_eq!(sim.images(), want, "{name}");
    }
}

#[test]
fn a_task_that_passes_its_readiness_check_and_crashes_at_once_replaces_nothing() {
    let mut sim = with(1, spec("a", 1));
    sim.update(|web| {
        image("broken")(web);
        (web.update.order, web.update.monitor) = (UpdateOrder::StartFirst, Some(Duration::ZERO));
        web.task.container.readiness = Some(model::spec::Healthcheck {
            net: Some(model::spec::NetProbe::Tcp { port: 80 }),
            ..Default::default()
        });
    });
    for _ in 0..20 {
        sim.settle();
        sim.agents();
        sim.now = sim.now + Duration::from_millis(100);
    }
    assert_eq!(sim.images(), ["a"]);
}

/// A service whose only new task has just started, on a node of this level.
fn watched(next: &str, level: Level) -> Sim {
    let mut sim = with(1, spec("a", 1));
    let mut node = (**sim.state.node(NodeId(1)).expect("there")).clone();
    node.description.level = level;
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![Action::Put(Object::Node(node.into()))],
    });
    sim.confirmations = Some(Confirmations::default());
    sim.update(image(next));
    sim.run(2);
    assert_eq!(sim.images(), [next]);
    sim
}

#[test]
fn a_crash_in_the_watch_fails_the_rollout_however_late_it_is_reported() {
    for is_leader_away in [false, true] {
        let mut sim = watched("brief", Level::OURS);
        if is_leader_away {
            sim.now = sim.now + Duration::from_secs(600);
        } else {
            sim.dead.insert(NodeId(1));
            sim.run(30);
            assert_eq!(sim.rollout(), Some(UpdateState::Updating));
            sim.dead.clear();
        }
        sim.run(1);
        assert_eq!(sim.rollout(), Some(UpdateState::Paused), "{is_leader_away}");
    }
}

#[test]
fn the_wait_for_the_end_of_a_watch_is_named_and_has_several_ends() {
    use UpdateState::{Completed, Paused};
    type Event = fn(&mut Sim);
    let rows: [(&str, Event, UpdateState); 4] = [
        ("the node answers", |sim| sim.dead.clear(), Completed),
        (
            "two minutes pass",
            |sim| sim.now = sim.now + Duration::from_secs(120),
            Completed,
        ),
        (
            "an operator ends it",
            |sim| steer(sim, Steer::IgnoreBudget),
            Completed,
        ),
        (
            "the node has restarted the task",
            |sim| {
                let (task, mut status) = (sim.running()[0].id, sim.running()[0].status.clone());
                status.has_outlived_watch = Some(false);
                sim.commit(Txn {
                    expect: Vec::new(),
                    actions: vec![Action::TaskStatus {
                        node: NodeId(1),
                        task,
                        status,
                    }],
                });
            },
            Paused,
        ),
    ];
    for (name, event, want) in rows {
        let mut sim = watched("b", Level::OURS);
        sim.dead.insert(NodeId(1));
        sim.node_seen(1, NodeState::Disconnected);
        sim.run(10);
        assert!(
            why(&sim).contains("n1 to confirm that web.1 still runs"),
            "{name}: {}",
            why(&sim)
        );
        event(&mut sim);
        sim.run(1);
        assert_eq!(sim.rollout(), Some(want), "{name}");
    }
}

#[test]
fn the_answer_of_a_node_costs_no_time_and_a_node_of_level_8_needs_none() {
    let ends = [Level::new(8), Level::OURS].map(|level| {
        let mut sim = watched("b", level);
        sim.dead.extend((level < Level::OURS).then_some(NodeId(1)));
        for _ in 0..100 {
            sim.settle();
            sim.agents();
            sim.now = sim.now + Duration::from_millis(50);
        }
        sim.web().update.as_ref().and_then(|u| u.completed_at)
    });
    assert!(ends[0].is_some() && ends[0] == ends[1], "{ends:?}");
}

#[test]
fn a_rollout_that_goes_on_after_a_pause_keeps_the_rest_of_its_delay() {
    let mut sim = with(1, spec("a", 2));
    sim.update(|web| {
        image("b")(web);
        web.update.delay = Duration::from_secs(30);
    });
    for step in [Steer::Pause, Steer::Resume] {
        sim.run(10);
        steer(&mut sim, step);
    }
    sim.run(15);
    assert_eq!(sim.images(), ["b", "a"]);
    sim.run(5);
    assert_eq!(sim.images(), ["b"; 2]);
}

#[test]
fn a_member_on_a_broken_disk_keeps_its_clients_but_lets_no_other_member_stop() {
    let mut sim = with(
        3,
        crate::volumes::tests::service("web", 3, &["db-{{.Task.Slot}}"]),
    );
    let report = |sim: &mut Sim, has_broken_disk| {
        let task = *sim
            .running()
            .iter()
            .find(|t| t.name() == "web.2")
            .expect("it runs");
        let (node, task, mut status) = (task.node.expect("placed"), task.id, task.status.clone());
        status.container.get_or_insert_default().has_broken_disk = has_broken_disk;
        sim.commit(Txn {
            expect: Vec::new(),
            actions: vec![Action::TaskStatus { node, task, status }],
        });
    };
    report(&mut sim, true);
    sim.update(image("b"));
    sim.run(30);
    assert_eq!((sim.fewest, sim.rollout()), (3, Some(UpdateState::Paused)));
    report(&mut sim, false);
    sim.run(30);
    assert_eq!(sim.images(), ["b"; 3]);
}

#[test]
fn the_only_task_behind_a_published_port_outlives_a_bad_successor_if_two_may_run() {
    type Edit = fn(&mut ServiceSpec);
    let rows: [(&str, Edit, usize); 4] = [
        ("no order", |_| {}, 1),
        ("stop-first", |s| s.update.is_stop_first_explicit = true, 0),
        (
            "a port of the host",
            |s| s.endpoint.ports = vec![port(8080, PublishMode::Host)],
            0,
        ),
        (
            "data",
            |s| s.task.container.mounts = vec![crate::volumes::tests::volume("data", None)],
            0,
        ),
    ];
    for (name, edit, want) in rows {
        let mut web = spec("a", 1);
        web.endpoint.ports = vec![port(8080, PublishMode::Ingress)];
        edit(&mut web);
        let mut sim = with(1, web);
        sim.update(image("unready"));
        sim.run(25);
        assert_eq!(sim.running().len(), want, "{name}");
        sim.update(image("b"));
        sim.run(10);
        sim.watch();
        roll_back(&mut sim, None);
        sim.run(10);
        assert_eq!(
            (sim.images(), sim.fewest),
            (vec!["a"], want),
            "{name}: the rollback"
        );
    }
}

#[test]
fn a_rollback_needs_no_port_of_a_version_between_two_updates() {
    let ports = |image: &str| port_80_if(image == "b");
    let mut sim = with(1, server(1));
    sim.update(image("b"));
    run_listening(&mut sim, 3, ports);
    sim.update(image("c"));
    run_listening(&mut sim, 3, ports);
    steer(&mut sim, Steer::Abort);
    run_listening(&mut sim, 80, ports);
    assert_eq!(
        (sim.images(), sim.rollout()),
        (vec!["a"], Some(UpdateState::RollbackCompleted))
    );
}

#[test]
fn a_rollback_after_the_conversion_needs_the_ports_that_level_8_has_recorded() {
    let mut sim = with(1, server(2));
    sim.update(image("b"));
    sim.run(15);
    sim.edit_stored_services(|s| s.shared_ports = vec![model::spec::SocketPort::tcp(80)]);
    sim.write_at(Level::PREVIOUS);
    sim.convert_state();
    roll_back(&mut sim, None);
    run_listening(&mut sim, 80, |image| port_80_if(image == "b"));
    assert_eq!(sim.images(), ["a", "b"]);
}

#[test]
fn a_late_copy_of_an_earlier_report_does_not_take_back_the_end_of_a_watch() {
    let mut sim = watched("b", Level::OURS);
    let (task, status) = (sim.running()[0].id, sim.running()[0].status.clone());
    sim.run(6);
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![Action::TaskStatus {
            node: NodeId(1),
            task,
            status,
        }],
    });
    assert_eq!(sim.running()[0].status.has_outlived_watch, Some(true));
}

#[test]
fn the_only_task_of_a_global_service_must_listen_where_its_predecessor_has() {
    let ports = |image: &str| port_80_if(image == "a");
    let mut web = server(1);
    web.mode = model::spec::ServiceMode::Global;
    let mut sim = with(1, web);
    run_listening(&mut sim, 1, ports);
    sim.update(image("b"));
    run_listening(&mut sim, 70, ports);
    assert_eq!(sim.rollout(), Some(UpdateState::Paused));
}

/// Lets the node of the live task with this image report a change.
fn report(sim: &mut Sim, image: &str, change: impl Fn(&mut TaskStatus)) {
    let tasks = sim.tasks("web").into_iter();
    let own = tasks.filter(|t| t.is_live() && t.spec.container.image == image);
    let actions = Vec::from_iter(own.map(|task| {
        let mut status = task.status.clone();
        status.at = sim.now;
        change(&mut status);
        Action::TaskStatus {
            node: task.node.expect("it is placed"),
            task: task.id,
            status,
        }
    }));
    sim.commit(Txn {
        expect: Vec::new(),
        actions,
    });
}

#[test]
fn a_repeated_update_tries_a_failed_rollout_again() {
    let mut sim = with(1, spec("a", 1));
    let state = |sim: &Sim| sim.web().update.as_ref().map(|update| update.state);
    for _ in 0..2 {
        sim.update(image("missing"));
        assert_eq!(state(&sim), Some(UpdateState::Updating));
        sim.run(30);
        assert_eq!(
            (state(&sim), sim.images()),
            (Some(UpdateState::Paused), vec!["a"])
        );
    }
}

#[test]
fn a_resumed_rollout_tries_a_slot_again_that_has_ended_for_good() {
    for (canary, is_repeated) in [(0, false), (0, true), (1, false)] {
        let mut web = spec("a", 2);
        (web.update.order, web.update.canary) = (UpdateOrder::StopFirst, canary);
        web.task.restart.condition = model::spec::RestartCondition::None;
        let mut sim = with(1, web);
        for attempts in 1..=3 {
            if attempts == 1 || is_repeated {
                sim.update(image("crash"));
            } else {
                steer(&mut sim, Steer::Resume);
            }
            sim.run(30);
            let tasks = sim.tasks("web");
            let tried = tasks.iter().filter(|t| t.spec.container.image == "crash");
            assert_eq!(
                (sim.rollout(), sim.images(), tried.count()),
                (Some(UpdateState::Paused), vec!["a"], attempts),
                "{canary} {is_repeated}"
            );
        }
    }
}

#[test]
fn a_resumed_update_does_not_end_between_two_tries_of_its_task() {
    let mut web = spec("a", 1);
    web.update.order = UpdateOrder::StopFirst;
    let mut sim = with(1, web);
    sim.update(image("slow"));
    sim.run(3);
    report(&mut sim, "slow", |status| status.activity = Activity::Hook);
    report(&mut sim, "a", |status| status.state = TaskState::Failed);
    sim.run(3);
    report(&mut sim, "slow", |status| status.state = TaskState::Rejected);
    sim.settle();
    sim.now = sim.now + Duration::from_millis(100);
    assert!(!sim.tasks("web").iter().any(|task| task.is_live()));
    let state = |sim: &Sim| sim.web().update.as_ref().map(|update| update.state);
    assert_eq!(state(&sim), Some(UpdateState::Paused));
    steer(&mut sim, Steer::Resume);
    sim.run(20);
    assert_eq!(state(&sim), Some(UpdateState::Updating));
}

#[test]
fn a_slot_restarts_its_old_spec_until_a_successor_has_its_image() {
    use Activity::{Fetching, Hook};
    for (name, next, activity, crashes, want) in [
        ("the registry hangs", "slow", Fetching, 1, vec!["a"]),
        ("the fetch has failed", "missing", Fetching, 2, vec!["a"]),
        ("a crash loop lets the fetch finish", "slow", Fetching, 2, vec![]),
        ("a hook may have written data", "slow", Hook, 1, vec![]),
    ] {
        for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
            let mut web = spec("a", 1);
            web.update.order = order;
            let mut sim = with(1, web);
            sim.update(image(next));
            let prepare = |sim: &mut Sim| {
                sim.run(3);
                report(sim, "slow", |status| status.activity = activity);
                sim.run(10);
            };
            prepare(&mut sim);
            for _ in 0..crashes {
                assert_eq!(sim.images(), ["a"], "{name}, {order:?}");
                report(&mut sim, "a", |status| status.state = TaskState::Failed);
                prepare(&mut sim);
            }
            assert_eq!(sim.images(), want, "{name}, {order:?}");
            if next == "missing" {
                continue;
            }
            report(&mut sim, "slow", |status| status.state = TaskState::Ready);
            sim.run(3);
            assert_eq!(sim.images(), ["slow"], "{name}, {order:?}");
            report(&mut sim, "slow", |status| status.state = TaskState::Failed);
            sim.run(20);
            assert!(
                !sim.images().contains(&"a") || order == UpdateOrder::StartFirst,
                "{name}"
            );
        }
    }
}
