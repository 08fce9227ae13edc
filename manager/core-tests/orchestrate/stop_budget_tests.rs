//! Tables of tests in which a stop or a new slot meets another operation, a missing task or a closed port.

use std::time::Duration;

use manager_core::admit::{self, Steer};
use manager_core::orchestrate::shortfall;
use manager_core::txn::{Action, Txn};
use model::NodeId;
use model::object::{Availability, Listening, NodeState, SlotKey, Task, UpdateState};
use model::spec::{FailureAction, MountKind, ServiceMode, ServiceSpec, SocketPort, UpdateOrder};

use crate::orchestrate::tests::{Sim, image, spec};
use crate::volumes::tests::{service, volume};

const OWN: &str = "db-{{.Task.Slot}}";

pub(super) fn with(nodes: u128, mut web: ServiceSpec) -> Sim {
    let mut sim = Sim::new(nodes);
    web.update.progress_deadline = Duration::from_secs(20);
    sim.create(web);
    sim.watch();
    sim
}

pub(super) fn steer(sim: &mut Sim, steer: Steer) {
    let made = admit::steer_rollout(&sim.state, "web", None, steer, sim.now);
    sim.admit(made);
}

pub(super) fn why(sim: &Sim) -> String {
    format!("{:?}", shortfall::reasons(&sim.state, sim.web()))
}

fn grow(sim: &mut Sim, to: &str, change: impl FnOnce(&mut ServiceSpec)) {
    sim.update(|web| {
        image(to)(web);
        web.mode = ServiceMode::Replicated { replicas: 3 };
        web.task.container.mounts = vec![volume(OWN, None)];
        change(web);
    });
}

/// Lets time pass, in which each running task reports the ports that `ports` gives for its image.
pub(super) fn run_listening(sim: &mut Sim, seconds: u64, ports: impl Fn(&str) -> Listening) {
    run_with_ports(sim, seconds, |task| ports(&task.spec.container.image));
}

pub(super) fn server(replicas: u32) -> ServiceSpec {
    ServiceSpec {
        exposed_ports: vec![80],
        ..spec("a", replicas)
    }
}

pub(super) fn port_80_if(is_open: bool) -> Listening {
    Listening {
        declared: is_open.then_some(SocketPort::tcp(80)).into_iter().collect(),
        ..Listening::default()
    }
}

pub(super) fn run_with_ports(sim: &mut Sim, seconds: u64, ports: impl Fn(&Task) -> Listening) {
    for _ in 0..seconds * 4 {
        sim.settle();
        let before = sim.state.clone();
        let mut actions = sim.next_reports();
        actions.extend(before.tasks().filter(|t| t.is_live() && t.is_running()).map(|t| {
            Action::TaskStatus {
                node: t.node.expect("it runs"),
                task: t.id,
                status: t.status.clone(),
            }
        }));
        for action in &mut actions {
            if let Action::TaskStatus { task, status, .. } = action {
                let known = before.task(*task).expect("it reports");
                let container = status.container.get_or_insert_default();
                container.listening = Some(Box::new(ports(known)));
                container.exit_code = status.state.is_terminal().then_some(1);
            }
        }
        sim.commit(Txn {
            expect: Vec::new(),
            actions,
        });
        sim.now = sim.now + Duration::from_millis(250);
    }
}

#[test]
fn a_rollout_pauses_for_a_member_whose_host_is_down_unless_the_user_lets_it_pass() {
    let mut web = service("web", 3, &[OWN]);
    web.update.failure_action = FailureAction::Rollback;
    let mut sim = with(3, web);
    sim.dead.insert(NodeId(3));
    sim.node_seen(3, NodeState::Down);
    sim.run(30);
    sim.update(image("b"));
    sim.run(15);
    assert_eq!(sim.rollout(), Some(UpdateState::Updating));
    assert!(why(&sim).contains("only when web.3 is ready"), "{}", why(&sim));
    sim.run(10);
    let status = sim.web().update.clone().expect("it has begun");
    assert_eq!(
        (status.state, status.timed_out, sim.fewest),
        (UpdateState::Paused, true, 2)
    );
    assert!(
        status.message.contains("resume --ignore-budget web"),
        "{status:?}"
    );
    steer(&mut sim, Steer::IgnoreBudget);
    sim.run(30);
    assert_eq!(
        (sim.images(), sim.rollout()),
        (vec!["b", "b"], Some(UpdateState::Completed))
    );
    sim.update(image("c"));
    sim.run(15);
    assert_eq!(sim.images(), ["b", "b"], "the next update asks the budget again");
    sim.run(10);
    assert_eq!(sim.rollout(), Some(UpdateState::Paused));
    sim.dead.clear();
    sim.node_seen(3, NodeState::Ready);
    sim.run(30);
    assert_eq!(sim.images(), ["c"; 3], "the update goes on with the member");
}

#[test]
fn a_slot_without_data_holds_a_drain_until_the_deadline() {
    for fate in ["fates:aau", "fates:aam"] {
        let mut web = spec(fate, 3);
        web.update.is_stop_first_explicit = true;
        // The history then forgets the first failures.
        web.task.restart.delay = Duration::ZERO;
        let mut sim = with(3, web);
        let stays = |sim: &Sim| sim.running().iter().any(|t| t.node == Some(NodeId(1)));
        sim.node_spec(1, |n| n.availability = Availability::Drain);
        sim.run(5);
        assert!(stays(&sim), "{fate}");
        assert!(
            why(&sim).contains("node drain --order stop-first n1"),
            "{}",
            why(&sim)
        );
        sim.run(10);
        assert!(!stays(&sim), "{fate}");
    }
}

#[test]
fn replicas_that_do_not_fit_hold_no_update() {
    let mut web = spec("a", 2);
    web.task.placement.max_replicas_per_node = 1;
    let mut sim = with(2, web);
    grow(&mut sim, "b", |_| {});
    sim.run(18);
    assert_eq!(
        (sim.images(), sim.rollout()),
        (vec!["b", "b"], Some(UpdateState::Completed))
    );
}

#[test]
fn added_replicas_wait_for_the_old_tasks_if_all_stop_at_once() {
    let mut sim = with(2, spec("a", 1));
    // The old task cannot end.
    sim.dead.insert(NodeId(1));
    grow(&mut sim, "b", |web| web.slots.max_unavailable = "100%".into());
    sim.run(5);
    assert!(!sim.images().contains(&"b"));
    assert!(
        why(&sim).contains("when the old tasks have ended"),
        "{}",
        why(&sim)
    );
    sim.dead.clear();
    sim.run(10);
    assert_eq!(sim.images(), ["b"; 3]);
}

#[test]
fn a_user_lets_added_replicas_start_beside_an_old_task_that_does_not_end() {
    let mut sim = with(2, spec("a", 1));
    sim.dead.insert(NodeId(1));
    grow(&mut sim, "b", |web| web.slots.max_unavailable = "100%".into());
    sim.run(5);
    steer(&mut sim, Steer::IgnoreBudget);
    sim.run(5);
    assert!(sim.images().contains(&"b"), "{}", why(&sim));
}

#[test]
fn a_scaling_starts_no_old_version_on_data_that_it_has_left() {
    let data = volume(OWN, None);
    let mut clock = data.clone();
    clock.kind = MountKind::Bind {
        source: "/etc/localtime".into(),
        propagation: String::new(),
        non_recursive: false,
        create_source: false,
    };
    for (mount, to, state, scalings, wanted) in [
        (&data, "b", UpdateState::Canary, [2, 3], "a"),
        (&data, "b", UpdateState::Canary, [0, 1], "b"),
        (&data, "crash", UpdateState::Paused, [0, 1], "crash"),
        (&clock, "crash", UpdateState::Paused, [0, 1], "a"),
    ] {
        let mut web = spec("a", 2);
        web.task.container.mounts = vec![mount.clone()];
        web.update.canary = u32::from(state == UpdateState::Canary);
        let mut sim = with(1, web);
        sim.update(image(to));
        sim.run(30);
        assert_eq!(sim.rollout(), Some(state));
        for replicas in scalings {
            sim.scale(replicas);
            sim.run(5);
        }
        let tasks = sim.tasks("web");
        let newest = tasks.iter().max_by_key(|t| t.meta.created_at).unwrap();
        assert_eq!(newest.spec.container.image, wanted, "{mount:?} {to} {scalings:?}");
    }
}

#[test]
fn a_scaling_gives_a_writer_no_older_version_than_a_replaced_update_has_started() {
    for (mounts, wanted) in [(vec![volume("data", None)], "b"), (Vec::new(), "a")] {
        let mut web = spec("a", 1);
        web.task.container.mounts = mounts;
        let mut sim = with(1, web);
        sim.update(image("b"));
        sim.run(3);
        steer(&mut sim, Steer::Pause);
        sim.update(image("missing"));
        sim.run(10);
        assert_eq!(
            (sim.images(), sim.rollout()),
            (vec!["b"], Some(UpdateState::Paused))
        );
        sim.scale(2);
        sim.settle();
        let tasks = sim.tasks("web");
        let added = tasks.iter().find(|t| t.slot == SlotKey::Replica(2)).unwrap();
        assert_eq!(added.spec.container.image, wanted);
    }
}

#[test]
fn a_drain_keeps_the_last_old_task_while_a_new_one_is_watched() {
    for (next, moves) in [("brief", false), ("b", true)] {
        let mut web = spec("a", 2);
        web.update.is_stop_first_explicit = true;
        let mut sim = with(2, web);
        sim.update(image(next));
        sim.run(2);
        assert_eq!(sim.images(), [next, "a"]);
        sim.node_spec(2, |n| n.availability = Availability::Drain);
        sim.run(1);
        assert!(
            why(&sim).contains("when web.1 has passed its watch"),
            "{}",
            why(&sim)
        );
        sim.run(14);
        assert_eq!((!sim.nodes().contains(&2), sim.fewest), (moves, 1), "{next}");
    }
}

#[test]
fn replicas_that_share_a_host_spread_when_they_change_together() {
    for order in [UpdateOrder::StartFirst, UpdateOrder::StopFirst] {
        let mut sim = Sim::new(2);
        sim.node_spec(2, |n| n.availability = Availability::Pause);
        let mut web = spec("a", 2);
        (web.update.order, web.update.parallelism) = (order, 2);
        sim.create(web);
        sim.node_spec(2, |n| n.availability = Availability::Active);
        for next in ["b", "c"] {
            sim.update(image(next));
            sim.run(15);
            assert_eq!(
                (sim.images(), sim.nodes()),
                (vec![next; 2], vec![1, 2]),
                "{order:?}"
            );
        }
    }
}

#[test]
fn scaling_down_in_a_rollout_keeps_one_task_that_serves() {
    let mut sim = with(1, spec("a", 3));
    sim.update(image("unready"));
    sim.run(5);
    sim.scale(1);
    sim.run(5);
    assert_eq!(sim.images(), ["a"]);
    sim.update(image("b"));
    sim.run(15);
    assert_eq!((sim.images(), sim.fewest), (vec!["b"], 1));
}

#[test]
fn an_update_to_fewer_replicas_leaves_a_gap_only_if_its_settings_ask_for_one() {
    for (name, replicas, parallelism, unavailable, is_written, fewest) in [
        ("the defaults", 1, 1, "", false, 1),
        ("down to the parallelism", 2, 2, "", false, 1),
        ("below the parallelism", 1, 2, "", false, 1),
        ("all at once", 2, 0, "", false, 0),
        ("down to max_unavailable", 1, 1, "1", false, 1),
        ("Recreate", 2, 1, "100%", false, 0),
        ("a written order", 1, 1, "", true, 1),
    ] {
        let mut sim = with(2, spec("a", 4));
        sim.update(|web| {
            image("b")(web);
            web.mode = ServiceMode::Replicated { replicas };
            (web.update.parallelism, web.update.is_stop_first_explicit) = (parallelism, is_written);
            web.slots.max_unavailable = unavailable.into();
        });
        sim.run(10);
        assert_eq!(
            (sim.images(), sim.fewest),
            (vec!["b"; replicas as usize], fewest),
            "{name}"
        );
    }
}

#[test]
fn all_old_tasks_stop_at_once_if_the_new_version_fits_in_part_and_none_if_it_fits_nowhere() {
    for (paused, want) in [(1, vec!["b"]), (2, vec!["a", "a"])] {
        let mut web = spec("a", 2);
        web.task.placement.max_replicas_per_node = 1;
        web.slots.max_unavailable = "100%".into();
        let mut sim = with(2, web);
        for node in 1..=paused {
            sim.node_spec(node, |n| n.availability = Availability::Pause);
        }
        sim.update(image("b"));
        sim.run(10);
        assert_eq!(sim.images(), want);
    }
}

#[test]
fn a_silent_daemon_keeps_all_old_tasks_if_they_must_stop_at_once() {
    let mut sim = with(2, spec("a", 2));
    sim.dead.insert(NodeId(2));
    sim.node_seen(2, NodeState::Disconnected);
    sim.update(|web| {
        image("b")(web);
        web.slots.max_unavailable = "100%".into();
    });
    sim.run(5);
    assert_eq!(sim.images(), ["a"; 2]);
    sim.dead.clear();
    sim.node_seen(2, NodeState::Ready);
    sim.run(10);
    assert_eq!(sim.images(), ["b"; 2]);
}

#[test]
fn a_rollback_of_a_completed_update_needs_the_ports_that_its_target_has_shared() {
    for (updates, want) in [(&["b"][..], ["a", "b"]), (&["b", "c"], ["b", "b"])] {
        let mut web = server(2);
        web.rollback.progress_deadline = Duration::from_secs(600);
        let mut sim = with(1, web);
        run_listening(&mut sim, 1, |_| port_80_if(true));
        for &next in updates {
            sim.update(image(next));
            run_listening(&mut sim, 20, |name| Listening {
                has_check: name != "a",
                ..port_80_if(name == "a")
            });
            assert_eq!(sim.rollout(), Some(UpdateState::Completed));
        }
        let made = admit::rollback_service(&sim.state, "web", None, None, sim.now);
        sim.admit(made);
        run_listening(&mut sim, 90, |name| Listening {
            has_check: updates.last() == Some(&name),
            ..Listening::default()
        });
        assert_eq!(sim.images(), want);
    }
}

#[test]
fn a_rollback_does_not_need_a_port_that_only_the_rejected_version_has_opened() {
    let ports = |image: &str| port_80_if(image == "b");
    let mut sim = with(1, server(2));
    sim.update(image("b"));
    run_listening(&mut sim, 20, ports);
    assert_eq!(sim.images(), ["b"; 2]);
    let made = admit::rollback_service(&sim.state, "web", None, None, sim.now);
    sim.admit(made);
    run_listening(&mut sim, 80, ports);
    assert_eq!(
        (sim.images(), sim.rollout()),
        (vec!["a"; 2], Some(UpdateState::RollbackCompleted))
    );
}

#[test]
fn a_task_that_ends_after_its_watch_but_before_it_listens_fails_the_rollout() {
    let ports = |image: &str| port_80_if(image == "a");
    let mut sim = with(1, spec("a", 2));
    run_listening(&mut sim, 1, ports);
    sim.update(image("late"));
    run_listening(&mut sim, 12, ports);
    assert_eq!(
        (sim.images(), sim.rollout()),
        (vec!["a"], Some(UpdateState::Paused))
    );
}

#[test]
fn a_member_behind_a_silent_daemon_holds_the_others() {
    for node in 1..=3 {
        let mut sim = with(3, service("web", 3, &[OWN]));
        sim.dead.insert(NodeId(node));
        sim.node_seen(node, NodeState::Disconnected);
        sim.update(image("b"));
        sim.run(25);
        assert_eq!(
            (sim.images(), sim.web().is_paused_by_budget()),
            (vec!["db"; 3], true),
            "{node}"
        );
        sim.dead.clear();
        sim.node_seen(node, NodeState::Ready);
        sim.run(30);
        assert_eq!(sim.images(), ["b"; 3], "{node}");
    }
}

#[test]
fn a_canary_needs_a_node() {
    for (replicas, want) in [(2, UpdateState::Paused), (3, UpdateState::Canary)] {
        let mut web = spec("a", replicas);
        web.task.placement.max_replicas_per_node = 1;
        let mut sim = with(2, web);
        grow(&mut sim, "b", |web| web.update.canary = 1);
        sim.run(30);
        assert_eq!(sim.rollout(), Some(want), "from {replicas} replicas");
    }
}

#[test]
fn a_canary_that_loses_its_only_node_fails_at_its_deadline() {
    let mut sim = with(2, service("web", 1, &["db-1"]));
    sim.update(|web| {
        web.task.container.image = "b".into();
        (web.update.canary, web.update.monitor) = (1, Some(Duration::from_secs(60)));
    });
    sim.run(8);
    assert_eq!(sim.images(), ["b"]);
    let node = sim.running()[0].node.unwrap().0;
    sim.dead.insert(NodeId(node));
    sim.node_seen(node, NodeState::Down);
    sim.run(18);
    assert_eq!(
        sim.rollout(),
        Some(UpdateState::Updating),
        "the successor has a deadline of its own"
    );
    sim.run(70);
    assert_eq!(sim.rollout(), Some(UpdateState::Paused));
    let message = &sim.web().update.as_ref().unwrap().message;
    assert!(message.contains("did not run within 20s"), "{message}");
}

#[test]
fn a_crash_before_a_resume_does_not_spare_a_canary_its_deadline() {
    let mut sim = with(2, service("web", 1, &["db-1"]));
    let node = sim.running()[0].node.unwrap().0;
    sim.update(|web| {
        web.task.container.image = "crash".into();
        web.update.canary = 1;
    });
    sim.run(15);
    sim.dead.insert(NodeId(node));
    sim.node_seen(node, NodeState::Down);
    sim.run(15);
    steer(&mut sim, Steer::Resume);
    sim.run(10);
    assert_eq!(sim.rollout(), Some(UpdateState::Updating));
    sim.run(80);
    assert_eq!(sim.rollout(), Some(UpdateState::Paused));
    assert!(sim.web().update.as_ref().unwrap().timed_out);
}

#[test]
fn a_task_that_loses_its_only_node_beside_the_old_one_fails_at_its_deadline() {
    let mut sim = with(2, spec("a", 1));
    let old = sim.running()[0].node.unwrap().0;
    sim.update(|web| {
        web.task.container.image = "b".into();
        web.task.placement.constraints = vec![format!("node.hostname!=n{old}")];
        (web.update.order, web.update.monitor) = (UpdateOrder::StartFirst, Some(Duration::from_secs(60)));
        web.slots.patient = true;
    });
    sim.run(8);
    assert_eq!(sim.running().len(), 2);
    sim.dead.insert(NodeId(3 - old));
    sim.node_seen(3 - old, NodeState::Down);
    sim.run(90);
    assert_eq!(
        (sim.rollout(), sim.images()),
        (Some(UpdateState::Paused), vec!["a"])
    );
    assert!(sim.web().update.as_ref().unwrap().timed_out);
}

#[test]
fn added_replicas_that_need_the_update_hold_it_until_the_user_lets_it_pass() {
    let mut sim = with(3, service("web", 1, &["db-1"]));
    grow(&mut sim, "fates:auu", |_| {});
    sim.run(8);
    assert_eq!(sim.images(), ["db"]);
    steer(&mut sim, Steer::IgnoreBudget);
    sim.run(8);
    assert_eq!(sim.images(), ["fates:auu"]);
}

#[test]
fn added_replicas_beyond_the_canaries_wait_and_never_share_the_first_volume() {
    let mut sim = with(3, service("web", 1, &["db-1"]));
    grow(&mut sim, "b", |web| web.update.canary = 1);
    sim.run(15);
    assert_eq!(
        (sim.images(), sim.rollout()),
        (vec!["db", "b"], Some(UpdateState::Canary))
    );
    assert!(why(&sim).contains("service promote web"), "{}", why(&sim));
    sim.scale(4);
    sim.run(15);
    assert_eq!(sim.images(), ["db", "b"]);
    let held = sim
        .tasks("web")
        .into_iter()
        .find(|t| t.slot == SlotKey::Replica(4));
    assert!(
        held.expect("it waits")
            .status
            .error
            .starts_with("web.1 writes to db-1")
    );
    steer(&mut sim, Steer::Promote);
    sim.run(30);
    assert_eq!(sim.images(), ["b"; 4]);
}

#[test]
fn a_rollback_takes_the_replicas_back_only_if_they_would_share_a_volume() {
    for (first, replicas) in [("db-1", 1), (OWN, 3)] {
        let mut sim = with(3, service("web", 1, &[first]));
        grow(&mut sim, "crash", |web| {
            web.update.failure_action = FailureAction::Rollback
        });
        sim.run(40);
        assert_eq!(sim.rollout(), Some(UpdateState::RollbackCompleted), "{first}");
        assert_eq!(
            sim.web().spec.mode,
            ServiceMode::Replicated { replicas },
            "{first}"
        );
        assert_eq!(sim.images(), vec!["db"; replicas as usize], "{first}");
    }
}

#[test]
fn the_update_of_a_global_service_leaves_a_paused_node_to_the_last() {
    let web = ServiceSpec {
        mode: ServiceMode::Global,
        ..spec("a", 0)
    };
    let mut sim = with(3, web);
    sim.node_spec(1, |n| n.availability = Availability::Pause);
    sim.update(image("b"));
    sim.run(4);
    assert_eq!(sim.images(), ["a", "b", "a"]);
    sim.run(20);
    assert_eq!(
        (sim.images(), sim.rollout()),
        (vec!["b"; 3], Some(UpdateState::Completed))
    );
    sim.update(|web| {
        image("crash")(web);
        (web.update.parallelism, web.update.failure_action) = (0, FailureAction::Rollback);
    });
    sim.run(30);
    assert_eq!(
        sim.images(),
        ["b"; 3],
        "a rollback restores the task of the paused node"
    );
    sim.node_spec(1, |n| n.availability = Availability::Drain);
    sim.run(5);
    sim.node_spec(1, |n| n.availability = Availability::Pause);
    sim.update(image("c"));
    sim.run(10);
    assert_eq!(sim.nodes(), [2, 3], "a paused node without a task gets none");
}

#[test]
fn scaling_down_evens_out_only_interchangeable_tasks() {
    for (hostname, has_volume, has_unmounted_volume, want) in [
        ("", false, false, [1, 2]),
        ("web-{{.Task.Slot}}", false, false, [1, 1]),
        ("", true, false, [1, 1]),
        ("", false, true, [1, 1]),
    ] {
        let mut sim = Sim::new(2);
        sim.node_spec(2, |n| n.availability = Availability::Pause);
        let mut web = spec("a", 2);
        web.task.container.hostname = hostname.into();
        web.task
            .container
            .mounts
            .extend(has_volume.then(|| model::spec::Mount {
                target: "/data".into(),
                ..volume("", None)
            }));
        sim.create(web);
        let report = |task: &Task| {
            let (node, task, mut status) = (task.node.expect("placed"), task.id, task.status.clone());
            status.container.get_or_insert_default().has_unmounted_volume = has_unmounted_volume;
            Action::TaskStatus { node, task, status }
        };
        sim.commit(Txn {
            expect: Vec::new(),
            actions: sim.running().into_iter().map(report).collect(),
        });
        sim.node_spec(2, |n| n.availability = Availability::Active);
        sim.watch();
        for replicas in [4, 2] {
            sim.scale(replicas);
            sim.run(10);
        }
        assert_eq!((sim.nodes(), sim.fewest), (want.to_vec(), 2), "{hostname}");
    }
}

#[test]
fn the_only_task_stops_first_in_a_move_if_it_has_no_clients_and_a_prepared_successor() {
    use UpdateOrder::{StartFirst, StopFirst};
    for (name, nodes, has_any_port, order, want) in [
        ("a scheduler", 2, false, StopFirst, (0, vec![2])),
        ("a server", 2, true, StopFirst, (1, vec![2])),
        ("a written order", 2, false, StartFirst, (1, vec![2])),
        ("no other node", 1, false, StopFirst, (1, vec![1])),
    ] {
        let mut web = spec("a", 1);
        web.update.order = order;
        let mut sim = with(nodes, web);
        run_listening(&mut sim, 1, |_| Listening {
            has_any_port,
            ..Listening::default()
        });
        sim.node_spec(1, |n| n.availability = Availability::Drain);
        sim.run(10);
        assert_eq!((sim.fewest, sim.nodes()), want, "{name}");
    }
}

#[test]
fn a_rollout_waits_one_minute_for_a_closed_port_and_then_warns() {
    let closed = Listening::default;
    let open = |ports: &[u16]| Listening {
        declared: ports.iter().copied().map(SocketPort::tcp).collect(),
        ..closed()
    };
    for (name, new, waits) in [
        ("it lacks one port", open(&[80]), true),
        ("another declared port", open(&[81, 90]), false),
        (
            "a check decides",
            Listening {
                has_check: true,
                ..closed()
            },
            false,
        ),
        (
            "no port is declared any more",
            Listening {
                has_all_declared: true,
                ..closed()
            },
            false,
        ),
    ] {
        let ports = |image: &str| {
            if image == "a" {
                open(&[80, 90])
            } else {
                new.clone()
            }
        };
        let mut sim = with(1, spec("a", 3));
        run_listening(&mut sim, 1, ports);
        sim.update(image("b"));
        run_listening(&mut sim, 55, ports);
        assert_eq!(
            sim.images(),
            if waits { ["b", "a", "a"] } else { ["b"; 3] },
            "{name}"
        );
        assert_eq!(why(&sim).contains("web.1 does not listen"), waits, "{name}");
        run_listening(&mut sim, 20, ports);
        let status = sim.web().update.clone().expect("it has begun");
        assert_eq!(
            (status.state, status.port_warning.contains("web.1")),
            (UpdateState::Completed, waits),
            "{name}"
        );
    }
}

#[test]
fn a_version_that_listens_nowhere_fails_at_the_deadline_and_spares_the_other_tasks() {
    use {FailureAction as F, UpdateOrder as O, UpdateState as S};
    for (order, action, images, state) in [
        (O::StopFirst, F::Pause, ["b", "a", "a"], S::Paused),
        (O::StartFirst, F::Pause, ["a"; 3], S::Paused),
        (O::StopFirst, F::Rollback, ["a"; 3], S::RollbackCompleted),
    ] {
        let ports = |image: &str| port_80_if(image == "a");
        let mut sim = with(1, server(3));
        run_listening(&mut sim, 1, ports);
        sim.update(|web| {
            image("b")(web);
            (web.update.order, web.update.failure_action) = (order, action);
            web.update.progress_deadline = Duration::from_secs(90);
        });
        run_listening(&mut sim, 85, ports);
        let status = sim.web().update.clone().expect("it has begun");
        assert_eq!(status.state, S::Updating);
        assert!(status.port_warning.contains("--ignore-budget web"), "{status:?}");
        run_listening(&mut sim, 25, ports);
        assert_eq!((sim.images(), sim.rollout()), (images.to_vec(), Some(state)));
        if state == S::Paused {
            steer(&mut sim, Steer::Resume);
            run_listening(&mut sim, 30, ports);
            assert!(sim.images().ends_with(&["a", "a"]), "a plain resume waits again");
            steer(&mut sim, Steer::IgnoreBudget);
            run_listening(&mut sim, 85, ports);
            assert_eq!((sim.images(), sim.rollout()), (vec!["b"; 3], Some(S::Completed)));
        }
    }
}

#[test]
fn each_slow_task_listens_before_the_next_one_stops() {
    let mut sim = with(1, server(3));
    run_listening(&mut sim, 1, |_| port_80_if(true));
    sim.update(|web| {
        image("b")(web);
        web.update.progress_deadline = Duration::from_secs(600);
    });
    for (done, want) in (0..).zip([["b", "a", "a"], ["b", "b", "a"], ["b"; 3]]) {
        run_with_ports(&mut sim, 90, |t| {
            port_80_if(t.spec.container.image == "a" || t.slot <= SlotKey::Replica(done))
        });
        assert_eq!(sim.images(), want);
    }
}

#[test]
fn a_service_with_one_listener_at_a_time_goes_on_after_the_minute() {
    let mut sim = with(1, server(1));
    for next in ["b", "c"] {
        sim.update(|web| {
            image(next)(web);
            web.mode = ServiceMode::Replicated { replicas: 2 };
        });
        for _ in 0..80 {
            let leader = sim.running().iter().map(|t| t.id).min();
            run_with_ports(&mut sim, 1, |t| port_80_if(Some(t.id) <= leader));
        }
        assert_eq!(
            (sim.images(), sim.rollout()),
            (vec![next; 2], Some(UpdateState::Completed))
        );
    }
}

#[test]
fn a_rollout_needs_each_shared_port_that_its_spec_names_and_no_other() {
    let ports = |image: &str| Listening {
        declared: if image == "a" {
            [80, 90].map(SocketPort::tcp).into()
        } else {
            [SocketPort::tcp(90)].into()
        },
        ..Listening::default()
    };
    for (named, seconds, want) in [(vec![90], 20, ["b", "b"]), (vec![80, 90], 70, ["b", "a"])] {
        let mut sim = with(
            2,
            ServiceSpec {
                exposed_ports: vec![80, 90],
                ..server(2)
            },
        );
        run_listening(&mut sim, 1, ports);
        sim.update(|web| {
            image("b")(web);
            web.exposed_ports.clone_from(&named);
        });
        run_listening(&mut sim, seconds, ports);
        assert_eq!(sim.images(), want);
        sim.node_spec(1, |n| n.availability = Availability::Drain);
        run_listening(&mut sim, 10, ports);
        assert_eq!(sim.nodes(), [2, 2], "a task without its port holds no drain");
    }
}

#[test]
fn no_new_task_starts_beside_an_old_one_if_all_stop_at_once() {
    // The second node stalls at each step of the rollout in turn.
    for steps in 0..8 {
        let mut sim = with(2, spec("a", 2));
        sim.update(|web| {
            image("b")(web);
            web.slots.max_unavailable = "100%".into();
        });
        for step in 0..20 {
            sim.dead.extend((step == steps).then_some(NodeId(2)));
            sim.settle();
            let actions = sim.next_reports();
            sim.commit(Txn {
                expect: Vec::new(),
                actions,
            });
            let runs = |image| {
                sim.tasks("web")
                    .iter()
                    .any(|t| t.is_running() && t.spec.container.image == image)
            };
            assert!(!(runs("a") && runs("b")), "after {steps} steps");
        }
        sim.dead.clear();
        sim.run(10);
        assert_eq!(sim.images(), ["b"; 2]);
    }
}

#[test]
fn a_listener_outlasts_further_versions_without_a_port_and_accepted_failures() {
    let ports = |image: &str| port_80_if(image == "a");
    let mut sim = with(1, server(2));
    run_listening(&mut sim, 1, ports);
    for next in ["b", "c"] {
        sim.update(|web| {
            image(next)(web);
            (web.update.order, web.update.failure_action) =
                (UpdateOrder::StartFirst, FailureAction::Continue);
            web.update.progress_deadline = Duration::from_secs(90);
        });
        run_listening(&mut sim, 70, ports);
        assert_eq!(sim.images(), ["a", next, "a"]);
    }
    run_listening(&mut sim, 130, ports);
    assert_eq!(
        (sim.images(), sim.rollout()),
        (vec!["a"; 2], Some(UpdateState::Completed))
    );
}

#[test]
fn a_rollout_watches_its_only_task_also_from_zero_replicas_and_after_a_drain() {
    for replicas in [0, 1] {
        let mut sim = with(2, spec("a", replicas));
        sim.update(|web| {
            image("late")(web);
            web.mode = ServiceMode::Replicated { replicas: 1 };
            web.update.is_stop_first_explicit = true;
            web.update.monitor = Some(Duration::from_secs(15));
            web.update.failure_action = FailureAction::Rollback;
        });
        sim.run(2);
        if replicas == 1 {
            sim.node_spec(sim.nodes()[0], |n| n.availability = Availability::Drain);
        }
        sim.run(40);
        assert_eq!(sim.rollout(), Some(UpdateState::RollbackCompleted), "{replicas}");
        assert_eq!(sim.images(), ["a"]);
    }
}
