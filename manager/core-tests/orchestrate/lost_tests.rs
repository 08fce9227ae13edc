//! Tests of tasks whose node is disconnected or down.

use std::time::Duration;

use manager_core::orchestrate::shortfall;
use manager_core::txn::{Action, Txn};
use manager_core::{admit, assignments};
use model::job::RunState;
use model::object::{Activity, ContainerStatus, NodeState, NodeStatus, Object, Task, TaskStatus};
use model::spec::{OnDisconnect, RestartCondition, ServiceMode, ServiceSpec};
use model::task_state::TaskState;
use model::{NodeId, TaskId};

use crate::orchestrate::tests::{Sim, spec};

const LEASE: OnDisconnect = OnDisconnect::StopAfter(Duration::from_secs(10));

/// Two nodes and the service `web`, whose first task has just begun to run on node 1. Returns this task too.
fn cluster(change: impl FnOnce(&mut ServiceSpec)) -> (Sim, TaskId) {
    let mut sim = Sim::new(2);
    let mut web = spec("a", 1);
    change(&mut web);
    let made = admit::create_service(&sim.state, web, sim.now, &mut sim.ids);
    sim.admit(made);
    for _ in 0..5 {
        sim.settle();
        sim.step_agents();
    }
    let running = sim.running();
    let first = running.iter().find(|t| t.node == Some(NodeId(1)));
    let first = first.expect("a task runs on node 1").id;
    (sim, first)
}

fn pin(spec: &mut ServiceSpec) {
    spec.task.placement.constraints = vec!["node.hostname==n1".into()];
}

fn as_job(spec: &mut ServiceSpec, condition: RestartCondition) {
    spec.mode = ServiceMode::ReplicatedJob {
        completions: 1,
        max_concurrent: 1,
    };
    spec.task.container.image = "exit".into();
    spec.task.restart.condition = condition;
}

fn set_status(sim: &mut Sim, status: NodeStatus) {
    sim.dead = (status.is_silent().then_some(NodeId(1))).into_iter().collect();
    let seen = Action::NodeSeen {
        node: NodeId(1),
        description: None,
        status,
    };
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![seen],
    });
    sim.settle();
}

fn silent(state: NodeState, seconds: u64, host_answers: bool) -> NodeStatus {
    NodeStatus {
        state,
        silent: Duration::from_secs(seconds),
        host_answers,
        ..NodeStatus::default()
    }
}

fn state_of(sim: &Sim, id: TaskId) -> TaskState {
    sim.state.task(id).expect("the task exists").status.state
}

fn has_clients(sim: &Sim, id: TaskId) -> bool {
    let backends = assignments::endpoints(&sim.state, sim.web()).backends;
    backends.iter().any(|backend| backend.task == id)
}

#[test]
fn a_task_has_clients_and_a_replacement_as_the_state_of_its_node_says() {
    use NodeState::{Disconnected, Down};
    let extended = |seconds| NodeStatus {
        lease_extension: Duration::from_secs(100),
        ..silent(Disconnected, seconds, true)
    };
    let keep = OnDisconnect::Keep;
    for (name, rule, status, clients, tasks) in [
        (
            "the daemon is silent",
            keep,
            silent(Disconnected, 119, true),
            true,
            1,
        ),
        ("it stays silent", keep, silent(Down, 120, true), true, 2),
        ("the host is silent", keep, silent(Down, 5, false), false, 2),
        ("the lease lasts", LEASE, silent(Disconnected, 12, true), true, 1),
        (
            "the lease has ended",
            LEASE,
            silent(Disconnected, 13, true),
            false,
            2,
        ),
        ("a longer lease lasts", LEASE, extended(122), true, 1),
        ("a longer lease has ended", LEASE, extended(123), false, 2),
    ] {
        let (mut sim, first) = cluster(|spec| spec.task.on_disconnect = rule);
        set_status(&mut sim, status);
        assert_eq!(
            (has_clients(&sim, first), sim.tasks("web").len()),
            (clients, tasks),
            "{name}"
        );
        sim.run(5);
        let is_given_up = state_of(&sim, first) == TaskState::Orphaned;
        assert_eq!(
            (is_given_up, sim.running().len()),
            (tasks == 2, 1),
            "{name}: later"
        );
    }
}

#[test]
fn a_task_goes_on_if_its_node_returns_before_a_replacement_has_started() {
    type Change = fn(&mut ServiceSpec);
    let rows: [(&str, Change, u64, usize); 3] = [
        ("no other node suits", pin, 600, 1),
        ("a global service", |spec| spec.mode = ServiceMode::Global, 600, 2),
        ("the replacement is only assigned", |_| {}, 0, 1),
    ];
    for (name, change, seconds, tasks) in rows {
        let (mut sim, first) = cluster(change);
        sim.follows_changes = true;
        set_status(&mut sim, silent(NodeState::Down, 5, false));
        sim.run(seconds);
        assert_eq!(
            sim.web().count(sim.tasks("web")).0,
            tasks - 1,
            "{name}: it is not counted"
        );
        set_status(&mut sim, NodeStatus::ready());
        sim.run(5);
        assert!(has_clients(&sim, first), "{name}");
        assert_eq!(sim.tasks("web").len(), tasks, "{name}");
    }
}

fn report(sim: &mut Sim, task: TaskId, state: TaskState) {
    let status = TaskStatus {
        state,
        ..TaskStatus::new(sim.now)
    };
    report_status(sim, task, status);
}

fn report_status(sim: &mut Sim, task: TaskId, status: TaskStatus) {
    let node = NodeId(1);
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![Action::TaskStatus { node, task, status }],
    });
}

/// Lets node 1 go down, and return without the program of this task.
fn reboot(sim: &mut Sim, task: TaskId) {
    set_status(sim, silent(NodeState::Down, 5, false));
    set_status(sim, NodeStatus::ready());
    report(sim, task, TaskState::Failed);
}

#[test]
fn a_task_that_died_with_its_host_is_replaced_at_once_whatever_its_restart_policy() {
    for (name, image, is_job, replacements) in [
        ("it ran", "a", false, 1),
        ("it was starting", "unready", false, 1),
        ("a job that must not repeat", "exit", true, 0),
    ] {
        let (mut sim, mut task) = cluster(|spec| {
            pin(spec);
            spec.task.restart.condition = RestartCondition::None;
            if is_job {
                as_job(spec, RestartCondition::None);
            }
        });
        if image == "unready" {
            sim.scale(0);
            sim.run(2);
            sim.update(|spec| spec.task.container.image = image.into());
            sim.run(2);
            sim.scale(1);
            sim.run(5);
            let tasks = sim.tasks("web");
            task = tasks.iter().find(|t| t.is_live()).expect("a new task").id;
            assert_eq!(state_of(&sim, task), TaskState::Starting);
        }
        reboot(&mut sim, task);
        sim.run(2);
        let live = sim.tasks("web").iter().filter(|t| t.is_live()).count();
        assert_eq!(live, replacements, "{name}");
    }
}

#[test]
fn the_loss_of_a_host_uses_up_no_restart_attempt() {
    let (mut sim, first) = cluster(|spec| {
        pin(spec);
        spec.task.restart.max_attempts = 1;
    });
    reboot(&mut sim, first);
    sim.run(2);
    let second = sim.running()[0].id;
    report(&mut sim, second, TaskState::Failed);
    sim.run(30);
    assert_eq!(sim.running().len(), 1);
}

#[test]
fn a_task_without_disk_space_uses_up_no_restart_attempt() {
    let (mut sim, first) = cluster(|spec| {
        pin(spec);
        spec.task.restart.max_attempts = 1;
    });
    sim.dead.insert(NodeId(1));
    report(&mut sim, first, TaskState::Failed);
    for _ in 0..3 {
        sim.run(6);
        let next = sim.tasks("web").iter().find(|t| t.is_live()).map(|t| t.id);
        let mut task = (**sim.state.task(next.expect("a further task")).unwrap()).clone();
        (task.status.state, task.status.at) = (TaskState::Rejected, sim.state.time());
        task.status.activity = Activity::Blocked;
        sim.commit(Txn {
            expect: Vec::new(),
            actions: vec![Action::Put(Object::Task(task.into()))],
        });
    }
    sim.dead.clear();
    sim.run(10);
    assert_eq!(sim.running().len(), 1);
}

#[test]
fn a_rejection_for_space_takes_a_slot_from_a_volume_with_the_scope_node_but_not_from_its_files() {
    for has_files in [false, true] {
        let (mut sim, first) = cluster(|spec| {
            spec.task.container.mounts = vec![crate::volumes::tests::volume("cache", Some("node"))];
            spec.task.available_at_start = has_files;
        });
        let home = sim.state.task(first).unwrap().node.unwrap();
        let put = |sim: &mut Sim, object| {
            sim.commit(Txn {
                expect: Vec::new(),
                actions: vec![Action::Put(object)],
            });
            sim.run(60);
            (**sim.tasks("web").iter().find(|t| t.is_live()).unwrap()).clone()
        };
        let mut short = (**sim.state.node(home).unwrap()).clone();
        short.description.disk_is_short = true;
        sim.dead.insert(home);
        report(&mut sim, first, TaskState::Failed);
        let mut next = put(&mut sim, Object::Node(short.into()));
        assert_eq!((next.node, next.files_from.is_some()), (Some(home), has_files));
        for _ in 0..if has_files { 4 } else { 1 } {
            (next.status.state, next.status.at) = (TaskState::Rejected, sim.state.time());
            next.status.activity = Activity::Blocked;
            next = put(&mut sim, Object::Task(next.into()));
            assert_eq!(next.node.map(|node| node == home), Some(has_files), "{next:?}");
        }
    }
}

#[test]
fn a_task_that_died_with_its_host_is_replaced_until_its_program_starts() {
    for (condition, attempts, failure) in [
        (RestartCondition::None, 0, TaskState::Rejected),
        (RestartCondition::None, 0, TaskState::Failed),
        (RestartCondition::OnFailure, 1, TaskState::Rejected),
    ] {
        let (mut sim, first) = cluster(|spec| {
            pin(spec);
            spec.task.restart.condition = condition;
            spec.task.restart.max_attempts = attempts;
        });
        reboot(&mut sim, first);
        sim.dead.insert(NodeId(1));
        // The history keeps fewer tasks than these.
        for n in 0..8 {
            sim.run(6);
            let next = sim.tasks("web").iter().find(|t| t.is_live()).map(|t| t.id);
            assert!(next.is_some(), "{condition:?}, {failure:?}: attempt {n}");
            report(&mut sim, next.expect("checked above"), failure);
            sim.settle();
            assert!(sim.tasks("web").iter().all(|t| !t.is_live()), "it pauses");
        }
        sim.dead.clear();
        sim.run(10);
        assert_eq!(sim.running().len(), 1, "{condition:?}, {failure:?}");
        // The policy applies to the end of the program, and has all its attempts.
        let revived = sim.running()[0].id;
        report(&mut sim, revived, TaskState::Failed);
        sim.run(10);
        assert_eq!(sim.running().is_empty(), attempts == 0, "{condition:?}");
    }
}

#[test]
fn a_quick_reboot_is_no_failure_but_keeps_the_restart_delay() {
    for (exit_code, replacements) in [(None, 1), (Some(1), 0)] {
        let (mut sim, first) = cluster(|spec| {
            spec.task.restart.condition = RestartCondition::None;
            spec.task.restart.delay = Duration::from_secs(5);
        });
        let status = TaskStatus {
            state: TaskState::Failed,
            container: Some(ContainerStatus {
                exit_code,
                ..ContainerStatus::default()
            }),
            ..TaskStatus::new(sim.now)
        };
        report_status(&mut sim, first, status);
        sim.run(3);
        assert!(sim.running().is_empty(), "{exit_code:?}");
        sim.run(7);
        assert_eq!(sim.running().len(), replacements, "{exit_code:?}");
    }
}

#[test]
fn a_job_that_must_not_repeat_fails_when_its_lease_has_ended_it() {
    for has_volume in [false, true] {
        let (mut sim, first) = cluster(|spec| {
            as_job(spec, RestartCondition::None);
            spec.task.on_disconnect = LEASE;
            if has_volume {
                spec.task.container.mounts = vec![crate::volumes::tests::volume("data", None)];
            }
        });
        set_status(&mut sim, silent(NodeState::Down, 20, false));
        sim.run(30);
        set_status(&mut sim, NodeStatus::ready());
        report(&mut sim, first, TaskState::Shutdown);
        sim.run(10);
        let run = sim.web().job.as_ref().and_then(|job| job.runs.last());
        assert_eq!(
            (run.map(|run| run.state), sim.tasks("web").len()),
            (Some(RunState::Failed), 1),
            "{has_volume}"
        );
    }
}

#[test]
fn no_path_replaces_a_started_task_that_must_not_repeat() {
    type Change = fn(&mut Sim);
    fn drain(sim: &mut Sim) {
        sim.node_spec(1, |spec| spec.availability = model::object::Availability::Drain);
    }
    let rows: [(&str, Change); 5] = [
        ("the deadline of a drain", |sim| {
            sim.node_spec(1, |spec| {
                spec.availability = model::object::Availability::Drain;
                spec.drain = Some(model::object::Drain {
                    order: model::spec::UpdateOrder::StartFirst,
                    deadline: Some(Duration::from_secs(5)),
                    deadline_at: None,
                });
            });
        }),
        ("a drain of a node that is down", |sim| {
            set_status(sim, silent(NodeState::Down, 5, false));
            drain(sim);
        }),
        ("a drain before the node is down", |sim| {
            sim.dead.insert(NodeId(1));
            drain(sim);
            sim.settle();
            set_status(sim, silent(NodeState::Down, 5, false));
        }),
        ("the node leaves", |sim| {
            sim.admit(admit::leave(&sim.state, NodeId(1)));
        }),
        ("the node is removed", |sim| {
            sim.admit(admit::remove_nodes(&sim.state, &["n1".into()], true));
        }),
    ];
    for (name, change) in rows {
        let (mut sim, _) = cluster(|spec| {
            as_job(spec, RestartCondition::None);
            spec.task.container.image = "a".into();
        });
        change(&mut sim);
        sim.run(10);
        let run = sim.web().job.as_ref().and_then(|job| job.runs.last());
        assert_eq!(
            (run.map(|run| run.state), sim.tasks("web").len()),
            (Some(RunState::Failed), 1),
            "{name}"
        );
    }
}

#[test]
fn a_new_address_waits_only_for_the_leases_of_its_node() {
    use admit::duplicate::{AddressAnswer, Claim, DaemonRun, judge, left_behind};
    let newcomer = DaemonRun {
        run: 2,
        address: "elsewhere".into(),
    };
    for (rule, status, wanted) in [
        (OnDisconnect::Keep, NodeStatus::ready(), Claim::Granted),
        (LEASE, NodeStatus::ready(), Claim::Doubtful),
        (LEASE, silent(NodeState::Down, 12, false), Claim::Doubtful),
        (LEASE, silent(NodeState::Down, 13, false), Claim::Granted),
    ] {
        let (mut sim, _) = cluster(|spec| spec.task.on_disconnect = rule);
        set_status(&mut sim, status);
        let node = sim.state.node(NodeId(1)).expect("the node exists");
        let left = left_behind(&sim.state, node, &newcomer, None);
        let found = judge(node, &newcomer, &AddressAnswer::Nobody, Some(0), left);
        assert_eq!(found, wanted, "{rule:?}, {:?}", node.status);
    }
}

#[test]
fn a_host_that_shuts_down_gets_the_grace_period_of_its_tasks_with_a_lease() {
    for (rule, grace, seconds) in [(OnDisconnect::Keep, 60, 0), (LEASE, 60, 60), (LEASE, 600, 120)] {
        let (sim, _) = cluster(|spec| {
            spec.task.on_disconnect = rule;
            spec.task.container.stop_grace = Some(Duration::from_secs(grace));
        });
        let node = sim.state.node(NodeId(1)).expect("the node exists");
        let status = manager_core::nodes::node_health::after_farewell(&sim.state, node, true);
        assert_eq!(status.lease_extension.as_secs(), seconds);
    }
}

#[test]
fn a_task_without_its_daemon_serves_until_its_replacement_is_ready() {
    let (mut sim, first) = cluster(|_| {});
    set_status(&mut sim, silent(NodeState::Down, 120, true));
    for _ in 0..4 {
        sim.step_agents();
        sim.settle();
    }
    let is_starting = |t: &&Task| t.status.state == TaskState::Starting;
    assert!(sim.tasks("web").iter().any(is_starting) && has_clients(&sim, first));
    sim.run(1);
    assert_eq!(state_of(&sim, first), TaskState::Orphaned);
}

#[test]
fn a_node_is_removed_without_force_only_after_its_leases_have_ended() {
    let (mut sim, _) = cluster(|spec| spec.task.on_disconnect = LEASE);
    let remove = |sim: &Sim, force| admit::remove_nodes(&sim.state, &["n1".into()], force);
    set_status(&mut sim, silent(NodeState::Disconnected, 5, true));
    let refusal = remove(&sim, false).expect_err("the lease lasts").to_string();
    assert!(refusal.contains("up to 8 s more"), "{refusal}");
    assert!(remove(&sim, true).is_ok());
    set_status(&mut sim, silent(NodeState::Disconnected, 13, true));
    assert!(remove(&sim, false).is_ok());
}

#[test]
fn a_drain_lets_a_task_serve_until_its_daemon_is_back() {
    let (mut sim, first) = cluster(|spec| spec.task.on_disconnect = LEASE);
    sim.follows_changes = true;
    set_status(&mut sim, silent(NodeState::Disconnected, 5, true));
    sim.node_spec(1, |spec| spec.availability = model::object::Availability::Drain);
    sim.run(5);
    assert!(has_clients(&sim, first));
    set_status(&mut sim, NodeStatus::ready());
    sim.run(5);
    assert_eq!(sim.running()[0].node, Some(NodeId(2)));
}

#[test]
fn the_rollout_of_a_global_service_goes_on_when_a_disconnected_node_is_down() {
    let (mut sim, _) = cluster(|spec| spec.mode = ServiceMode::Global);
    set_status(&mut sim, silent(NodeState::Disconnected, 5, true));
    sim.update(|spec| spec.task.container.image = "b".into());
    sim.run(30);
    set_status(&mut sim, silent(NodeState::Down, 120, true));
    sim.run(60);
    assert_eq!(sim.rollout(), Some(model::object::UpdateState::Completed));
}

#[test]
fn a_run_of_a_global_job_waits_for_a_daemon_that_restarts() {
    let mut sim = Sim::new(2);
    set_status(&mut sim, silent(NodeState::Disconnected, 0, true));
    let mut job = spec("exit", 1);
    as_job(&mut job, RestartCondition::OnFailure);
    job.mode = ServiceMode::GlobalJob;
    sim.create(job);
    let last_run = |sim: &Sim| Some(sim.web().job.as_ref()?.runs.last()?.state);
    assert_eq!(last_run(&sim), Some(RunState::Active));
    set_status(&mut sim, NodeStatus::ready());
    sim.run(5);
    assert_eq!(last_run(&sim), Some(RunState::Completed));
}

#[test]
fn a_lost_task_is_given_up_when_it_is_not_wanted_any_more() {
    type Change = fn(&mut Sim);
    let rows: [(&str, Change); 3] = [
        ("an update", |sim| {
            sim.update(|spec| spec.task.container.image = "b".into())
        }),
        ("scaled to zero", |sim| sim.scale(0)),
        ("a drain", |sim| {
            sim.node_spec(1, |spec| spec.availability = model::object::Availability::Drain)
        }),
    ];
    for (name, change) in rows {
        let (mut sim, first) = cluster(pin);
        set_status(&mut sim, silent(NodeState::Down, 5, false));
        change(&mut sim);
        sim.settle();
        let left = sim.state.task(first);
        assert!(
            left.is_none_or(|t| t.status.state == TaskState::Orphaned),
            "{name}"
        );
    }
}

#[test]
fn a_rollout_lets_a_task_serve_until_its_daemon_is_back() {
    let (mut sim, first) = cluster(|_| {});
    sim.follows_changes = true;
    set_status(&mut sim, silent(NodeState::Disconnected, 5, true));
    sim.update(|spec| spec.task.container.image = "b".into());
    sim.run(60);
    assert!(has_clients(&sim, first));
    set_status(&mut sim, NodeStatus::ready());
    sim.run(5);
    assert_eq!(sim.images(), ["b"]);
}

#[test]
fn the_late_result_of_a_job_counts() {
    type Change = fn(&mut ServiceSpec);
    let rows: [(&str, Change); 4] = [
        ("it must not repeat", |spec| as_job(spec, RestartCondition::None)),
        ("a global job", |spec| {
            as_job(spec, RestartCondition::OnFailure);
            pin(spec);
            spec.mode = ServiceMode::GlobalJob;
        }),
        ("no other node suits", |spec| {
            as_job(spec, RestartCondition::OnFailure);
            pin(spec);
        }),
        ("it has a lease", |spec| {
            as_job(spec, RestartCondition::None);
            spec.task.on_disconnect = LEASE;
        }),
    ];
    for (name, change) in rows {
        let (mut sim, first) = cluster(change);
        set_status(&mut sim, silent(NodeState::Down, 20, false));
        sim.run(60);
        set_status(&mut sim, NodeStatus::ready());
        sim.run(5);
        assert_eq!(
            (state_of(&sim, first), sim.tasks("web").len()),
            (TaskState::Complete, 1),
            "{name}"
        );
        let run = sim.web().job.as_ref().and_then(|job| job.runs.last());
        assert_eq!(run.map(|run| run.state), Some(RunState::Completed), "{name}");
    }
}

#[test]
fn a_job_that_waits_for_a_lost_node_names_the_way_out() {
    let (mut sim, _) = cluster(|spec| as_job(spec, RestartCondition::None));
    set_status(&mut sim, silent(NodeState::Down, 5, false));
    let reasons = shortfall::reasons(&sim.state, sim.web());
    assert!(reasons[0].1.contains("rswarm node rm n1"), "{reasons:?}");
}

#[test]
fn a_task_that_nobody_has_watched_for_long_leaves_new_clients_to_others() {
    for (seconds, clients) in [(5, true), (25, false)] {
        let (mut sim, first) = cluster(|spec| spec.mode = ServiceMode::Replicated { replicas: 2 });
        set_status(&mut sim, silent(NodeState::Disconnected, seconds, true));
        assert_eq!(has_clients(&sim, first), clients, "{seconds} s");
        assert_eq!(state_of(&sim, first), TaskState::Running, "{seconds} s");
    }
}

#[test]
fn a_removal_names_a_task_that_runs_on_a_disconnected_node() {
    let (mut sim, _) = cluster(|spec| {
        spec.labels.insert(model::spec::STACK_LABEL.into(), "shop".into());
    });
    for wanted in [0, 1] {
        for removed in [
            admit::remove_services(&sim.state, &["web".into()]),
            admit::take_down_stacks(&sim.state, &["shop".into()], true, &[]),
        ] {
            let warnings = removed.expect("it exists").warnings;
            assert_eq!(warnings.len(), wanted, "{warnings:?}");
        }
        set_status(&mut sim, silent(NodeState::Disconnected, 5, true));
    }
}

#[test]
fn a_service_is_created_again_only_after_the_lease_of_its_removed_task() {
    let (mut sim, _) = cluster(|spec| spec.task.on_disconnect = LEASE);
    set_status(&mut sim, silent(NodeState::Disconnected, 5, true));
    sim.admit(admit::remove_services(&sim.state, &["web".into()]));
    for (seconds, is_created) in [(12, false), (13, true)] {
        set_status(&mut sim, silent(NodeState::Disconnected, seconds, true));
        let made = admit::create_service(&sim.state, spec("a", 1), sim.now, &mut sim.ids);
        assert_eq!(made.is_ok(), is_created, "{seconds} s");
    }
}

#[test]
fn a_silent_daemon_does_not_leave_all_clients_to_a_canary() {
    let (mut sim, _) = cluster(|spec| {
        spec.mode = ServiceMode::Replicated { replicas: 2 };
        spec.update.canary = 1;
    });
    sim.update(crate::orchestrate::tests::image("b"));
    sim.run(60);
    let running = sim.running();
    let old = running.iter().find(|t| !sim.web().is_canary(t));
    let old = old.expect("one task has the old spec");
    let (task, node) = (old.id, old.node.expect("it runs on a node"));
    assert!(running.iter().any(|t| t.node != Some(node)));
    let seen = Action::NodeSeen {
        node,
        description: None,
        status: silent(NodeState::Disconnected, 25, true),
    };
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![seen],
    });
    assert!(has_clients(&sim, task));
}

#[test]
fn a_restart_keeps_the_files_on_a_node_that_is_down() {
    let (mut sim, first) = cluster(pin);
    set_status(&mut sim, silent(NodeState::Down, 5, false));
    let made = admit::switch_services(&sim.state, &["web".to_owned()], admit::Switch::Restart, sim.now);
    sim.admit(made);
    sim.run(5);
    assert!(sim.state.task(first).unwrap().keeps_files);
}

#[test]
fn an_ordered_slot_waits_until_its_silent_node_returns_or_is_removed() {
    for (image, returns) in [("a", true), ("a", false), ("b", true), ("b", false)] {
        let (mut sim, first) = cluster(|spec| spec.slots.ordered = model::spec::SlotOrder::All);
        set_status(&mut sim, silent(NodeState::Down, 60, false));
        sim.update(|spec| spec.task.container.image = image.into());
        sim.run(10);
        assert!(sim.running().is_empty() && !has_clients(&sim, first), "{image}");
        let reasons = shortfall::reasons(&sim.state, sim.web());
        assert!(reasons[0].1.contains("rswarm node rm n1"), "{reasons:?}");
        if returns {
            set_status(&mut sim, silent(NodeState::Ready, 0, false));
        } else {
            sim.admit(admit::remove_nodes(&sim.state, &["n1".into()], true));
        }
        sim.run(20);
        assert_eq!((sim.images(), sim.most), (vec![image], 1), "{returns}");
        assert_eq!(has_clients(&sim, first), returns && image == "a");
    }
}

#[test]
fn an_ordered_slot_with_a_lease_moves_by_itself() {
    let (mut sim, _) =
        cluster(|spec| (spec.slots.ordered, spec.task.on_disconnect) = (model::spec::SlotOrder::All, LEASE));
    set_status(&mut sim, silent(NodeState::Down, 60, false));
    sim.run(10);
    assert_eq!(sim.running()[0].node, Some(NodeId(2)));
}

#[test]
fn an_ordered_slot_that_is_scaled_away_and_back_still_waits_for_its_node() {
    let (mut sim, first) = cluster(|spec| spec.slots.ordered = model::spec::SlotOrder::All);
    set_status(&mut sim, silent(NodeState::Down, 60, false));
    for replicas in [0, 1] {
        sim.scale(replicas);
        sim.run(10);
    }
    assert!(sim.running().is_empty());
    let reasons = shortfall::reasons(&sim.state, sim.web());
    assert!(reasons[0].1.contains("rswarm node rm n1"), "{reasons:?}");
    set_status(&mut sim, silent(NodeState::Ready, 0, false));
    sim.run(20);
    assert!(sim.running().len() == 1 && sim.state.task(first).is_none());
}

#[test]
fn neither_a_stop_nor_a_removal_frees_an_ordered_slot_on_a_silent_node() {
    let (mut sim, _) = cluster(|spec| spec.slots.ordered = model::spec::SlotOrder::All);
    set_status(&mut sim, silent(NodeState::Down, 60, false));
    let web = ["web".to_owned()];
    for switch in [admit::Switch::Stop, admit::Switch::Start] {
        sim.admit(admit::switch_services(&sim.state, &web, switch, sim.now));
        sim.run(10);
        assert!(admit::remove_services(&sim.state, &web).is_err());
    }
    assert!(sim.running().is_empty());
    set_status(&mut sim, silent(NodeState::Ready, 0, false));
    sim.run(20);
    assert_eq!(sim.running().len(), 1);
    assert!(admit::remove_services(&sim.state, &web).is_ok());
}

#[test]
fn an_orphaned_task_is_dated_from_the_decision_of_the_managers() {
    let mut task = model::object::Task::default();
    (task.status.at, task.meta.updated_at) = (model::Timestamp(1), model::Timestamp(9));
    for (state, since) in [(TaskState::Failed, 1), (TaskState::Orphaned, 9)] {
        task.status.state = state;
        assert_eq!(task.state_since().0, since, "{state:?}");
    }
}
