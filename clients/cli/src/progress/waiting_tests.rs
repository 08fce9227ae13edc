//! When the wait for the services of a stack is over, and with which result.

use std::sync::Arc;

use model::Timestamp;
use model::object::{
    Activity, ContainerStatus, Meta, Node, NodeDescription, NodeIdentity, NodeSpec, NodeStatus,
    RouteHandover, Service, Task,
};
use model::spec::{Dependency, RestartCondition, Route, ServiceSpec, TaskPort};
use model::task_state::{DesiredState, TaskState};

use super::*;

use DependencyCondition::{Completed, Healthy};
use RestartCondition::{Any, None as Never, OnFailure};
use TaskState::{Complete, Failed, Ready, Rejected, Running, Starting};

const NAMES: [&str; 3] = ["db", "app", "web"];

/// The services `db`, `app` and `web`. Each one waits for the one before it, if there is a condition.
fn services(restart: (RestartCondition, u64), condition: Option<DependencyCondition>) -> Vec<Service> {
    let service = |at: usize| {
        let mut spec = ServiceSpec {
            name: NAMES[at].into(),
            ..ServiceSpec::default()
        };
        if at == 0 {
            (spec.task.restart.condition, spec.task.restart.max_attempts) = restart;
        } else if let Some(condition) = condition {
            spec.task.depends_on = vec![Dependency {
                service: NAMES[at - 1].into(),
                condition,
                ..Dependency::default()
            }];
        }
        Service::new(ServiceId(at as u128), Meta::default(), spec)
    };
    (0..NAMES.len()).map(service).collect()
}

/// The task with this number, at `seconds`. A task that is Ready waits for the dependencies of its service.
fn task(service: &Service, number: u64, state: TaskState, seconds: u64) -> Object {
    let mut task = Task {
        id: TaskId(service.id.0 * 100 + u128::from(number)),
        service: service.id,
        spec: Arc::new(service.spec.task.clone()),
        ..Task::default()
    };
    (task.meta.created_at, task.status.at, task.status.state) =
        (Timestamp(number), Timestamp(seconds * 1000), state);
    task.status.container = (state >= Starting && state != Rejected).then(ContainerStatus::default);
    if state.is_terminal() {
        task.desired = DesiredState::Shutdown;
    } else if state == Ready && !task.spec.depends_on.is_empty() {
        task.status.activity = Activity::Waiting;
    }
    Object::Task(Arc::new(task))
}

/// Lets the tasks of `db` end one after another as `ends` says, `pause` seconds apart, while the other services have a task in
/// the state `others`. Returns the exit code and the services to blame.
fn result(
    all: &[Service],
    on_crashes: OnCrashes,
    (ends, pause): (&[TaskState], u64),
    others: TaskState,
) -> Option<(u8, String)> {
    let target = |label| Target {
        service: label,
        label,
        known: None,
        by_hand: false,
    };
    let (targets, output) = (NAMES.map(target), ProgressOutput::Quiet);
    let mut waiting = Waiting::new(
        all.iter().map(|s| s.id).zip(&targets).collect(),
        &output,
        on_crashes,
    );
    let mut first: Vec<Object> = all[1..].iter().map(|s| task(s, 0, others, 0)).collect();
    first.extend(all.iter().map(|s| Object::Service(Arc::new(s.clone()))));
    assert!(waiting.apply(true, first, &[]).is_ok());
    waiting.pass_time(Instant::now());
    let mut number = 1;
    for end in ends {
        for state in [Starting, *end] {
            let changed = vec![task(&all[0], number, state, number * pause)];
            assert!(waiting.apply(false, changed, &[]).is_ok());
            waiting.pass_time(Instant::now());
        }
        number += u64::from(end.is_terminal());
    }
    let waited = waiting.result()?;
    Some((waited.code, waited.failed.into_iter().map(|f| f.name).collect()))
}

#[test]
fn the_wait_ends_when_a_service_is_done_or_has_failed_for_good() {
    let (done, failed) = (Some((0, "")), Some((FAILED, "db")));
    type Row<'a> = (
        &'a str,
        (RestartCondition, u64),
        &'a [TaskState],
        Option<(u8, &'a str)>,
    );
    let rows: [Row<'_>; 10] = [
        ("it runs", (Never, 0), &[Running], done),
        ("it is done", (Never, 0), &[Complete], done),
        (
            "it is done at the second attempt",
            (OnFailure, 0),
            &[Failed, Complete],
            done,
        ),
        ("it ended and is restarted", (Any, 0), &[Complete], None),
        ("it failed and is restarted", (OnFailure, 0), &[Failed], None),
        ("it failed", (Never, 0), &[Failed], failed),
        ("it was rejected", (Never, 0), &[Rejected], failed),
        ("no attempt follows", (OnFailure, 1), &[Failed, Failed], failed),
        ("an attempt is left", (OnFailure, 1), &[Rejected], None),
        (
            "no attempt is left",
            (OnFailure, 1),
            &[Rejected, Rejected],
            failed,
        ),
    ];
    for (name, restart, ends, want) in rows {
        let got = result(
            &services(restart, None),
            OnCrashes::KeepWaiting,
            (ends, 5),
            Running,
        );
        assert_eq!(got, want.map(|(code, names)| (code, names.to_owned())), "{name}");
    }
}

#[test]
fn services_that_wait_for_a_failed_one_end_the_wait_and_are_not_blamed() {
    for (name, condition, end, want) in [
        ("it failed", Completed, Failed, Some((FAILED, "db"))),
        ("it still runs", Completed, Running, None),
        ("it is done, so they start soon", Completed, Complete, None),
        (
            "it is done, so it is never healthy",
            Healthy,
            Complete,
            Some((FAILED, "")),
        ),
    ] {
        let got = result(
            &services((Never, 0), Some(condition)),
            OnCrashes::KeepWaiting,
            (&[end], 5),
            Ready,
        );
        assert_eq!(got, want.map(|(code, names)| (code, names.to_owned())), "{name}");
    }
}

#[test]
fn a_crash_loop_ends_the_wait_only_if_nothing_else_makes_progress() {
    use OnCrashes::{GiveUp, KeepWaiting};
    for (name, on_crashes, crashes, pause, others, gives_up) in [
        ("five failures", GiveUp, 5, 5, Running, true),
        ("four failures", GiveUp, 4, 5, Running, false),
        ("two slow failures", GiveUp, 2, 60, Running, true),
        ("the others wait for it", GiveUp, 5, 5, Ready, true),
        ("the others still start", GiveUp, 9, 5, Starting, false),
        ("Swarm's reading", KeepWaiting, 9, 5, Running, false),
    ] {
        let got = result(
            &services((Any, 0), Some(Healthy)),
            on_crashes,
            (&vec![Failed; crashes], pause),
            others,
        );
        assert_eq!(got, gives_up.then(|| (FAILED, "db".to_owned())), "{name}");
    }
}

#[test]
fn a_service_that_has_converged_can_still_fail_while_others_wait_for_its_end() {
    for (condition, failures) in [(Never, 1), (OnFailure, 5)] {
        let ends = [vec![Running], vec![Failed; failures]].concat();
        let got = result(
            &services((condition, 0), Some(Completed)),
            OnCrashes::GiveUp,
            (&ends, 5),
            Ready,
        );
        assert_eq!(got, Some((FAILED, "db".to_owned())), "{condition:?}");
    }
}

#[test]
fn the_wait_for_judged_canaries_ends_with_their_verdict() {
    use model::object::{UpdateState, UpdateStatus};
    for (state, is_judged, want) in [
        (UpdateState::Canary, false, Some(0)),
        (UpdateState::Canary, true, None),
        (
            UpdateState::Paused,
            true,
            Some(crate::progress::exit_code::PAUSED),
        ),
        (UpdateState::RollbackCompleted, true, Some(ROLLED_BACK)),
    ] {
        let mut service = services((Any, 0), None).remove(0);
        let update = &mut Arc::make_mut(&mut service.spec).update;
        (update.canary, update.judges_canaries) = (1, is_judged);
        service.update = Some(UpdateStatus::begun(state, Timestamp(1), ""));
        let target = Target {
            service: "db",
            label: "",
            known: None,
            by_hand: false,
        };
        let output = ProgressOutput::Quiet;
        let mut waiting = Waiting::new([(service.id, &target)].into(), &output, OnCrashes::KeepWaiting);
        let objects = vec![task(&service, 0, Running, 0), Object::Service(Arc::new(service))];
        assert!(waiting.apply(true, objects, &[]).is_ok());
        assert_eq!(waiting.result().map(|waited| waited.code), want, "{state:?}");
    }
}

#[test]
fn a_task_that_must_stop_holds_the_wait_only_while_its_node_is_disconnected() {
    use model::object::{Node, NodeDescription, NodeIdentity, NodeSpec, NodeStatus};
    let node = |state| {
        Object::Node(Arc::new(Node {
            id: NodeId(2),
            meta: Meta::default(),
            spec: NodeSpec::default(),
            description: NodeDescription::default(),
            status: NodeStatus {
                state,
                ..NodeStatus::default()
            },
            identity: NodeIdentity::default(),
        }))
    };
    for later in [NodeState::Ready, NodeState::Down] {
        let service = services((Any, 0), None).remove(0);
        let target = Target {
            service: "db",
            label: "",
            known: None,
            by_hand: false,
        };
        let output = ProgressOutput::Quiet;
        let mut waiting = Waiting::new([(service.id, &target)].into(), &output, OnCrashes::KeepWaiting);
        let mut old = task(&service, 1, Running, 0);
        if let Object::Task(old) = &mut old {
            let old = Arc::make_mut(old);
            (old.node, old.desired) = (Some(NodeId(2)), DesiredState::Remove);
        }
        let new = task(&service, 2, Running, 0);
        waiting.apply_nodes(&[node(NodeState::Disconnected)]);
        let objects = vec![old, new, Object::Service(Arc::new(service))];
        assert!(waiting.apply(true, objects, &[]).is_ok());
        waiting.pass_time(Instant::now());
        assert_eq!(waiting.result(), None);
        waiting.apply_nodes(&[node(later)]);
        waiting.pass_time(Instant::now());
        assert_eq!(waiting.result().map(|waited| waited.code), Some(0), "{later:?}");
    }
}

#[test]
fn a_change_of_routes_succeeds_only_at_an_open_port() {
    use model::spec::RouteProtocol::{Http1, Http2};
    for (port, protocol, wanted) in [
        (80, Http1, Some(0)),
        (81, Http1, Some(FAILED)),
        (0, Http1, Some(FAILED)),
        (82, Http1, None),
        (80, Http2, None),
    ] {
        let mut service = services((Any, 0), None).remove(0);
        Arc::make_mut(&mut service.spec).routes = vec![model::spec::Route {
            port,
            protocol,
            ..Default::default()
        }];
        let mut task = Task::default();
        task.status.state = Running;
        task.status.container = Some(ContainerStatus {
            route_ports: Some([(TaskPort::plain(80), true), (TaskPort::plain(81), false)].into()),
            ..ContainerStatus::default()
        });
        let target = Target {
            service: "db",
            label: "",
            known: None,
            by_hand: false,
        };
        let mut followed = Followed::new(service, &target);
        followed.put_task(task);
        let code = match followed.standing() {
            Standing::Busy => None,
            Standing::Running => Some(0),
            Standing::Ended(end) => Some(end.code),
        };
        assert_eq!(code, wanted, "port {port}");
    }
}

#[test]
fn a_route_that_its_earlier_service_answers_is_no_success() {
    let mut service = services((Any, 0), None).remove(0);
    service.route_handovers = vec![RouteHandover::new(ServiceId(99), &Route::default())];
    Arc::make_mut(&mut service.spec).update.progress_deadline = Duration::from_secs(12);
    let target = Target {
        service: "db",
        label: "",
        known: None,
        by_hand: false,
    };
    let output = ProgressOutput::Quiet;
    let mut waiting = Waiting::new([(service.id, &target)].into(), &output, OnCrashes::KeepWaiting);
    let objects = vec![task(&service, 1, Running, 0), Object::Service(Arc::new(service))];
    assert!(waiting.apply(true, objects, &[]).is_ok());
    waiting.pass_time(Instant::now() + std::time::Duration::from_secs(60));
    assert_eq!(waiting.result(), None);
    assert_eq!(waiting.takeover_patience(), Some(Duration::from_secs(12)));
}

#[test]
fn the_wait_for_the_crashing_successor_of_a_route_ends_after_its_deadline() {
    let mut all = services((Any, 0), None);
    all[0].route_handovers = vec![RouteHandover::new(ServiceId(9), &Route::default())];
    Arc::make_mut(&mut all[0].spec).update.progress_deadline = Duration::from_secs(12);
    for (pause, want) in [(11, None), (12, Some((FAILED, "db".to_owned())))] {
        assert_eq!(
            result(&all, OnCrashes::KeepWaiting, (&[Failed; 2], pause), Running),
            want
        );
    }
}

fn login_at_db() -> model::object::LoginMove {
    model::object::LoginMove {
        is_of_route: true,
        name: "a.test".into(),
        url: "http://db:80/auth".into(),
        earlier_url: "http://app:80/auth".into(),
        earlier_service: None,
        earlier_headers: Vec::new(),
        has_failed: false,
    }
}

#[test]
fn the_wait_for_a_new_login_ends_when_its_service_keeps_crashing() {
    let mut all = services((Any, 0), None);
    all[2].login_moves = vec![login_at_db()];
    for on_crashes in [OnCrashes::KeepWaiting, OnCrashes::GiveUp] {
        for (pause, want) in [(5, None), (60, Some((FAILED, "db".to_owned())))] {
            assert_eq!(result(&all, on_crashes, (&[Failed; 2], pause), Running), want);
        }
    }
}

#[test]
fn the_wait_for_a_login_of_another_stack_has_a_deadline() {
    let mut service = services((Any, 0), None).remove(2);
    service.login_moves = vec![login_at_db()];
    let target = Target {
        service: "web",
        label: "",
        known: None,
        by_hand: false,
    };
    let output = ProgressOutput::Quiet;
    let mut waiting = Waiting::new([(service.id, &target)].into(), &output, OnCrashes::KeepWaiting);
    let objects = vec![task(&service, 1, Running, 0), Object::Service(Arc::new(service))];
    assert!(waiting.apply(true, objects, &[]).is_ok());
    assert_eq!(waiting.takeover_patience(), Some(model::spec::PROGRESS_DEADLINE));
}

#[test]
fn a_container_that_restarts_in_its_task_for_a_minute_is_a_crash_loop() {
    let service = services((Any, 0), None).remove(0);
    let target = Target {
        service: "db",
        label: "",
        known: None,
        by_hand: false,
    };
    let mut followed = Followed::new(service.clone(), &target);
    for seconds in 0..=61 {
        assert!(!followed.is_crashing(), "{seconds}");
        if let Object::Task(own) = task(&service, 1, Starting, seconds) {
            followed.put_task(Task {
                crashed_at: Some(own.status.at),
                ..(*own).clone()
            });
        }
    }
    assert!(followed.is_crashing());
}

#[test]
fn up_waits_for_the_end_of_a_migration_but_not_for_a_program_that_ends_again_and_again() {
    for on_crashes in [OnCrashes::GiveUp, OnCrashes::GiveUpUnlessStarted] {
        let mut all = services((OnFailure, 0), Some(Completed));
        // Only `db` is a migration: nothing waits for the end of `app`.
        Arc::make_mut(&mut all[2].spec).task.depends_on.clear();
        assert_eq!(result(&all, on_crashes, (&[Running], 5), Running), None);
        assert_eq!(
            result(&all, on_crashes, (&[Complete], 5), Running),
            Some((0, String::new()))
        );
    }
    let got = result(
        &services((Any, 0), None),
        OnCrashes::GiveUp,
        (&[Complete; 5], 5),
        Running,
    );
    assert_eq!(got, Some((FAILED, "db".to_owned())));
}

#[test]
fn a_check_that_still_lacks_its_program_ends_the_wait_of_dependents() {
    use model::object::CheckStanding::{Missing, StillMissing};
    let all = services((Any, 0), Some(Healthy));
    let targets = NAMES.map(|label| Target {
        service: label,
        label,
        known: None,
        by_hand: false,
    });
    let output = ProgressOutput::Quiet;
    for (check, code) in [(Missing, None), (StillMissing, Some(FAILED))] {
        let mut waiting = Waiting::new(
            all.iter().map(|s| s.id).zip(&targets).collect(),
            &output,
            OnCrashes::GiveUp,
        );
        let mut objects = Vec::from_iter(
            all.iter()
                .zip([Running, Ready, Ready])
                .map(|(s, state)| task(s, 0, state, 0)),
        );
        if let Object::Task(db) = &mut objects[0] {
            Arc::make_mut(db).status.container.get_or_insert_default().check = check;
        }
        objects.extend(all.iter().map(|s| Object::Service(Arc::new(s.clone()))));
        assert!(waiting.apply(true, objects, &[]).is_ok());
        waiting.pass_time(Instant::now());
        assert_eq!(waiting.result().map(|waited| waited.code), code);
    }
}

#[test]
fn a_wanted_task_on_a_disconnected_node_is_unconfirmed() {
    let target = Target {
        service: "db",
        label: "",
        known: None,
        by_hand: false,
    };
    let mut followed = Followed::new(services((Any, 0), None).remove(0), &target);
    followed.put_task(Task {
        node: Some(NodeId(2)),
        desired: DesiredState::Running,
        ..Task::default()
    });
    for (away, is_named) in [(1, false), (2, true)] {
        let nodes = BTreeMap::from([(NodeId(away), "host".to_owned())]);
        assert_eq!(followed.find_unconfirmed(&nodes).is_some(), is_named);
    }
}

#[test]
fn up_waits_while_all_tasks_of_a_service_are_on_silent_nodes() {
    let db = services((Any, 0), None).remove(0);
    let target = Target {
        service: "db",
        label: "",
        known: None,
        by_hand: false,
    };
    let output = ProgressOutput::Quiet;
    let mut waiting = Waiting::new([(db.id, &target)].into(), &output, OnCrashes::GiveUp);
    let mut only = task(&db, 0, Running, 0);
    let mut node = Node {
        id: NodeId(1),
        meta: Meta::default(),
        spec: NodeSpec::default(),
        description: NodeDescription::default(),
        status: NodeStatus::default(),
        identity: NodeIdentity::default(),
    };
    if let Object::Task(task) = &mut only {
        Arc::make_mut(task).node = Some(node.id);
    }
    assert!(
        waiting
            .apply(true, vec![only, Object::Service(Arc::new(db))], &[])
            .is_ok()
    );
    for (state, code) in [
        (NodeState::Disconnected, None),
        (NodeState::Down, None),
        (NodeState::Ready, Some(0)),
    ] {
        node.status.state = state;
        waiting.apply_nodes(&[Object::Node(Arc::new(node.clone()))]);
        waiting.pass_time(Instant::now());
        assert_eq!(waiting.result().map(|waited| waited.code), code);
        assert_eq!(waiting.awaited_host().is_some(), code.is_none());
    }
}

#[test]
fn up_with_detach_fails_only_for_a_service_that_another_one_needs() {
    use OnCrashes::{GiveUp, GiveUpUnlessStarted};
    let targets = NAMES.map(|label| Target {
        service: label,
        label,
        known: None,
        by_hand: false,
    });
    // While `db` runs, it is unhealthy.
    for (db, condition, on_crashes, code) in [
        (Starting, None, GiveUp, FAILED),
        (Starting, None, GiveUpUnlessStarted, 0),
        (Starting, Some(Healthy), GiveUpUnlessStarted, FAILED),
        (Running, Some(Healthy), GiveUpUnlessStarted, FAILED),
        (Failed, None, GiveUp, FAILED),
        (Failed, None, GiveUpUnlessStarted, 0),
        (Failed, Some(Completed), GiveUpUnlessStarted, FAILED),
    ] {
        let (mut all, output) = (services((Never, 0), condition), ProgressOutput::Quiet);
        Arc::make_mut(&mut all[0].spec).task.available_at_start = true;
        let mut waiting = Waiting::new(
            all.iter().map(|s| s.id).zip(&targets).collect(),
            &output,
            on_crashes,
        );
        let others = if condition.is_some() { Ready } else { Running };
        let mut objects = Vec::from_iter(
            all.iter()
                .zip([db, others, others])
                .map(|(s, state)| task(s, 0, state, 0)),
        );
        if let Object::Task(task) = &mut objects[0] {
            let status = &mut Arc::make_mut(task).status;
            status.unready = true;
            status.container.get_or_insert_default().pid = 7;
        }
        objects.extend(all.iter().map(|s| Object::Service(Arc::new(s.clone()))));
        assert!(waiting.apply(true, objects, &[]).is_ok());
        waiting.pass_time(Instant::now());
        assert_eq!(
            waiting.result().map(|waited| waited.code),
            Some(code),
            "{db:?} {condition:?}"
        );
    }
}

#[test]
fn an_update_has_started_only_when_the_earlier_spec_cannot_stay() {
    use model::object::{UpdateState, UpdateStatus};
    use model::spec::FailureAction::{Pause, Rollback};
    let target = Target {
        service: "db",
        label: "",
        known: None,
        by_hand: false,
    };
    for (earlier, action, wanted) in [
        (TaskState::Shutdown, Pause, true),
        (Running, Pause, false),
        (TaskState::Shutdown, Rollback, false),
    ] {
        let old = services((Any, 0), None).remove(0);
        let mut new = old.clone();
        let spec = Arc::make_mut(&mut new.spec);
        (spec.task.force_update, spec.update.failure_action) = (1, action);
        new.spec_version += 1;
        new.update = Some(UpdateStatus::begun(UpdateState::Updating, Timestamp(0), ""));
        let mut followed = Followed::new(new.clone(), &target);
        for object in [task(&old, 1, earlier, 0), task(&new, 2, Starting, 0)] {
            if let Object::Task(own) = object {
                let mut own = (*own).clone();
                own.status.container.get_or_insert_default().pid = 7;
                followed.put_task(own);
            }
        }
        assert_eq!(followed.has_started(), wanted, "{earlier:?} {action:?}");
    }
}

#[test]
fn up_with_detach_waits_for_the_start_of_a_sidecar() {
    let target = Target {
        service: "db",
        label: "",
        known: None,
        by_hand: false,
    };
    for row @ (has_run, has_failed, is_host_unhealthy, code) in [
        (false, false, false, None),
        (false, false, true, Some(FAILED)),
        (false, true, false, Some(FAILED)),
        (true, false, false, Some(0)),
        (true, false, true, Some(0)),
        (true, true, false, Some(0)),
    ] {
        let (mut db, output) = (services((Any, 0), None).remove(0), ProgressOutput::Quiet);
        Arc::make_mut(&mut db.spec).task.available_at_start = true;
        let mut waiting = Waiting::new([(db.id, &target)].into(), &output, OnCrashes::GiveUpUnlessStarted);
        let mut objects = vec![task(&db, 0, Starting, 0), Object::Service(Arc::new(db))];
        if let Object::Task(task) = &mut objects[0] {
            let app_if = |holds: bool| Vec::from_iter(holds.then(|| "app".to_owned()));
            let status = &mut Arc::make_mut(task).status;
            status.unready = is_host_unhealthy;
            status.container = Some(ContainerStatus {
                pid: 7,
                unstarted_companions: app_if(!has_run),
                ended_companions: app_if(has_failed),
                broken_companion: app_if(has_failed).concat(),
                ..ContainerStatus::default()
            });
        }
        assert!(waiting.apply(true, objects, &[]).is_ok());
        assert_eq!(waiting.result().map(|waited| waited.code), code, "{row:?}");
    }
}

#[test]
fn the_log_after_a_rollback_is_that_of_the_rejected_spec() {
    use model::object::{UpdateState, UpdateStatus};
    let target = Target {
        service: "db",
        label: "",
        known: None,
        by_hand: false,
    };
    for row @ (of_rejected, of_restored, blamed) in [
        (TaskState::Shutdown, Running, Some(1)),
        (Failed, Running, Some(1)),
        (Rejected, Running, None),
        (Failed, Failed, Some(2)),
    ] {
        let mut rejected = services((Any, 0), None).remove(0);
        let mut restored = rejected.clone();
        Arc::make_mut(&mut rejected.spec).task.container.image = "bad".into();
        (rejected.spec_version, restored.spec_version) = (2, 3);
        restored.update = Some(UpdateStatus::begun(
            UpdateState::RollbackCompleted,
            Timestamp(0),
            "",
        ));
        let mut followed = Followed::new(restored.clone(), &target);
        for (service, number, state) in [(&rejected, 1, of_rejected), (&restored, 2, of_restored)] {
            if let Object::Task(own) = task(service, number, state, 0) {
                followed.put_task(Task {
                    spec_version: service.spec_version,
                    ..Task::clone(&own)
                });
            }
        }
        assert_eq!(followed.task_to_blame(), blamed.map(TaskId), "{row:?}");
    }
}

#[test]
fn the_log_of_a_healthy_task_does_not_explain_a_rejected_one() {
    let target = Target {
        service: "db",
        label: "",
        known: None,
        by_hand: false,
    };
    let old = services((Any, 0), None).remove(0);
    let mut new = old.clone();
    Arc::make_mut(&mut new.spec).task.container.image = "mistyped".into();
    new.spec_version += 1;
    let mut followed = Followed::new(new.clone(), &target);
    for (service, number, state) in [(&old, 1, Running), (&new, 2, Rejected)] {
        if let Object::Task(own) = task(service, number, state, 0) {
            followed.put_task(Task {
                spec_version: service.spec_version,
                ..Task::clone(&own)
            });
        }
    }
    assert_eq!(followed.task_to_blame(), None);
}
