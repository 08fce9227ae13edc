//! The life of a Compose service: what restarts it, what makes a new container, and what an unhealthy task may do.

use std::time::Duration;

use manager_core::admit::{Switch, deploy_stack, switch_services, switch_with_copies};
use manager_core::txn::{Action, Txn};
use model::object::{Availability, TaskStatus, UpdateState};
use model::spec::DependencyCondition::{Completed, Healthy, Started};
use model::spec::{
    Dependency, DependencyCondition, FailureAction, Reading, RestartCondition, RestartPolicy, ServiceSpec,
    StackSpec, Starts, UpdateOrder,
};
use model::task_state::TaskState;

use super::tests::{Sim, spec};

fn service(name: &str, image: &str) -> ServiceSpec {
    let mut spec = spec(image, 1);
    spec.name = name.into();
    (spec.task.available_at_start, spec.task.restart) = (true, RestartPolicy::UNWRITTEN);
    spec
}

fn web_with(condition: RestartCondition) -> ServiceSpec {
    let mut web = service("web", "v1");
    web.task.restart = RestartPolicy {
        condition,
        ..RestartPolicy::default()
    };
    web
}

fn web_after_db(condition: DependencyCondition) -> ServiceSpec {
    let mut web = service("web", "v1");
    web.task.depends_on.push(Dependency {
        service: "db".into(),
        condition,
        ..Dependency::default()
    });
    web
}

fn stack(services: &[ServiceSpec]) -> StackSpec {
    StackSpec {
        namespace: "st".into(),
        reading: Reading::Compose,
        services: services.to_vec(),
        starts: Some(Starts {
            started: services.iter().map(|s| s.name.clone()).collect(),
            ..Starts::default()
        }),
        ..StackSpec::default()
    }
}

fn up(sim: &mut Sim, services: &[ServiceSpec]) {
    let made = deploy_stack(&sim.state, stack(services), true, sim.now, &mut sim.ids);
    sim.admit(made);
    sim.run(15);
}

fn project(services: &[ServiceSpec]) -> Sim {
    let mut sim = Sim::new(2);
    up(&mut sim, services);
    sim
}

fn switch(sim: &mut Sim, name: &str, switch: Switch) {
    let made = switch_services(&sim.state, &[name.to_owned()], switch, sim.now);
    sim.admit(made);
    sim.run(15);
}

/// Changes the status of the newest task of a service.
fn report(sim: &mut Sim, name: &str, edit: fn(&mut TaskStatus)) {
    let newest = sim.tasks(name).iter().map(|t| t.id).max().unwrap();
    report_task(sim, newest, edit);
}

fn report_task(sim: &mut Sim, id: model::TaskId, edit: fn(&mut TaskStatus)) {
    let task = model::object::Task::clone(sim.state.task(id).unwrap());
    let mut status = TaskStatus {
        at: sim.now,
        ..task.status
    };
    edit(&mut status);
    let actions = vec![Action::TaskStatus {
        node: task.node.unwrap(),
        task: task.id,
        status,
    }];
    sim.commit(Txn {
        expect: Vec::new(),
        actions,
    });
}

fn crash(status: &mut TaskStatus) {
    status.state = TaskState::Failed;
    status.container.get_or_insert_default().exit_code = Some(1);
}

fn reboot(status: &mut TaskStatus) {
    status.state = TaskState::Failed;
    let container = status.container.get_or_insert_default();
    (container.id, container.pid) = ("lost".into(), 0);
}

fn unhealthy(status: &mut TaskStatus) {
    status.unready = true;
    status.container.get_or_insert_default().pid = 7;
}

#[test]
fn an_unchanged_deploy_starts_only_the_replica_that_has_crashed() {
    for row @ (is_up, is_in_rollout) in [(true, false), (false, false), (true, true), (false, true)] {
        let mut web = [service("web", "v1")];
        web[0].mode = model::spec::ServiceMode::Replicated { replicas: 2 };
        (web[0].update.parallelism, web[0].update.monitor) = (2, Some(Duration::from_secs(20)));
        let mut sim = project(&web);
        if is_in_rollout {
            web[0].task.container.image = "v2".into();
            up(&mut sim, &web);
        }
        let (crashed, sound) = (sim.running()[0].id, sim.running()[1].id);
        report_task(&mut sim, crashed, crash);
        sim.run(5);
        assert_eq!(
            sim.rollout(),
            is_in_rollout.then_some(UpdateState::Paused),
            "{row:?}"
        );
        let mut request = stack(&web);
        request.starts.take_if(|_| !is_up);
        let made = deploy_stack(&sim.state, request, true, sim.now, &mut sim.ids);
        sim.admit(made);
        sim.run(60);
        assert!(sim.running().iter().any(|t| t.id == sound), "{row:?}");
        assert!(
            sim.running().iter().any(|t| t.files_from == Some(crashed)),
            "{row:?}"
        );
        assert_eq!(
            sim.rollout(),
            is_in_rollout.then_some(UpdateState::Completed),
            "{row:?}"
        );
    }
}

#[test]
fn only_a_written_restart_policy_replaces_a_container() {
    use RestartCondition::{Any, None as Never, OnFailure};
    for (mut before, after, stays) in [
        (web_with(OnFailure), service("web", "v1"), true),
        (web_with(Any), service("web", "v1"), true),
        (service("web", "v1"), web_after_db(Started), true),
        (web_with(Any), web_with(Never), false),
    ] {
        // The stored spec may also have another spelling.
        before.task.container.init = Some(false);
        let mut sim = project(&[service("db", "db"), before]);
        let first = sim.running()[0].id;
        up(&mut sim, &[service("db", "db"), after]);
        assert_eq!(sim.running()[0].id == first, stays);
        report(&mut sim, "web", crash);
        sim.run(15);
        assert!(sim.running().is_empty());
    }
}

#[test]
fn a_timeout_holds_only_for_the_tasks_that_its_command_ends() {
    let timeout = Some(Duration::from_secs(90));
    for command in [Some(Switch::Stop), Some(Switch::Restart), None] {
        let mut sim = project(&[service("web", "v1")]);
        let (first, names) = (sim.running()[0].id, ["web".to_owned()]);
        let mut next = stack(&[service("web", "v2")]);
        next.stop_grace = timeout;
        let made = match command {
            Some(how) => switch_with_copies(
                &sim.state,
                &names,
                how,
                timeout,
                &stack(&[]),
                sim.now,
                &mut sim.ids,
            ),
            None => deploy_stack(&sim.state, next, true, sim.now, &mut sim.ids),
        };
        sim.admit(made);
        sim.run(15);
        assert_eq!(sim.state.task(first).unwrap().stop_grace, timeout, "{command:?}");
        for later in [Switch::Stop, Switch::Restart] {
            switch(&mut sim, "web", Switch::Start);
            let task = sim.running()[0].id;
            switch(&mut sim, "web", later);
            assert_eq!(sim.state.task(task).unwrap().stop_grace, None, "{command:?}");
        }
    }
}

#[test]
fn a_project_of_an_earlier_release_learns_that_unhealthy_containers_stay() {
    for (check, is_known, wanted) in [
        ("CMD true", false, [false, true, false]),
        ("CMD true", true, [false; 3]),
        ("NONE", false, [false; 3]),
    ] {
        let (mut sim, mut web) = (Sim::new(1), [service("web", "v1")]);
        web[0].task.container.healthcheck.get_or_insert_default().test =
            check.split(' ').map(String::from).collect();
        let told = [is_known, true, true].map(|keeps_mark| {
            let made = deploy_stack(&sim.state, stack(&web), true, sim.now, &mut sim.ids);
            let is_told = sim.admit(made).warnings.concat().contains("no longer replaced");
            sim.edit_stored_services(|web| web.is_health_rule_known &= keeps_mark);
            is_told
        });
        assert_eq!(told, wanted, "{check} {is_known}");
    }
}

#[test]
fn a_recreated_container_waits_for_its_dependency_and_a_restarted_one_does_not() {
    for is_recreated in [false, true] {
        let mut services = [service("db", "db"), web_after_db(Healthy)];
        let mut sim = project(&services);
        report(&mut sim, "db", unhealthy);
        if is_recreated {
            report(&mut sim, "web", crash);
            services[1].task.force_update = 1;
            up(&mut sim, &services);
        } else {
            switch(&mut sim, "web", Switch::Restart);
        }
        assert_eq!(sim.running().iter().any(|t| t.spec_version > 1), !is_recreated);
    }
}

#[test]
fn a_restart_after_a_crash_or_a_reboot_is_the_same_container() {
    for (web, end, is_same) in [
        (
            web_with(RestartCondition::Any),
            crash as fn(&mut TaskStatus),
            true,
        ),
        (service("web", "v1"), reboot, true),
        (spec("v1", 1), crash, false),
    ] {
        let mut sim = project(&[web]);
        for _ in 0..7 {
            let last = sim.running()[0].clone();
            report(&mut sim, "web", end);
            sim.run(15);
            let next = sim.running()[0].clone();
            assert_eq!(
                (next.files_from, next.node) == (Some(last.id), last.node),
                is_same
            );
        }
    }
}

#[test]
fn a_service_without_restart_leaves_a_drained_node_although_its_first_attempt_is_rejected() {
    let mut web = service("web", "v1");
    web.update.is_stop_first_explicit = true;
    let mut sim = project(&[web]);
    let node = sim.running()[0].node.unwrap();
    sim.node_spec(node.0, |spec| spec.availability = Availability::Drain);
    sim.settle();
    report(&mut sim, "web", |status| status.state = TaskState::Rejected);
    sim.run(30);
    assert_ne!(sim.running()[0].node, Some(node));
}

#[test]
fn only_a_written_rollback_ends_a_task_that_has_never_been_healthy() {
    for (order, action, rollout, image) in [
        (
            UpdateOrder::StopFirst,
            FailureAction::Pause,
            UpdateState::Paused,
            "unready",
        ),
        (
            UpdateOrder::StartFirst,
            FailureAction::Pause,
            UpdateState::Paused,
            "unready",
        ),
        (
            UpdateOrder::StopFirst,
            FailureAction::Rollback,
            UpdateState::RollbackCompleted,
            "v1",
        ),
    ] {
        let mut web = [service("web", "v1")];
        (web[0].update.order, web[0].update.failure_action) = (order, action);
        web[0].update.progress_deadline = Duration::from_secs(30);
        let mut sim = project(&web);
        web[0].task.container.image = "unready".into();
        up(&mut sim, &web);
        report(&mut sim, "web", unhealthy);
        sim.run(60);
        assert_eq!(sim.rollout(), Some(rollout));
        report(&mut sim, "web", |status| {
            (status.state, status.unready) = (TaskState::Running, false)
        });
        sim.run(5);
        assert_eq!(sim.images(), [image], "{order:?} {action:?}");
    }
}

#[test]
fn a_dependency_that_fails_holds_back_only_services_that_require_its_success() {
    for (image, condition, optional, runs) in [
        ("unready", Healthy, false, 0),
        ("unready", Healthy, true, 1),
        ("crash", Completed, false, 0),
        ("crash", Completed, true, 1),
        ("crash", Started, false, 1),
    ] {
        let mut sim = project(&[service("db", image)]);
        report(&mut sim, "db", unhealthy);
        let mut web = web_after_db(condition);
        web.task.depends_on[0].optional = optional;
        sim.create(web);
        assert_eq!(sim.running().len(), runs, "{image} {condition:?} {optional}");
    }
}

#[test]
fn a_restart_waits_neither_for_an_unhealthy_nor_for_a_stopped_dependency() {
    let mut sim = project(&[service("db", "db"), web_after_db(Healthy)]);
    report(&mut sim, "db", unhealthy);
    for _ in 0..2 {
        let last = sim.running()[0].id;
        switch(&mut sim, "web", Switch::Restart);
        assert_eq!(sim.running()[0].files_from, Some(last));
        switch(&mut sim, "db", Switch::Stop);
    }
}

#[test]
fn the_restart_after_an_update_of_a_dependency_keeps_the_container() {
    let mut web = web_after_db(Started);
    web.task.depends_on[0].restart = true;
    let mut sim = project(&[service("db", "a"), web.clone()]);
    let first = sim.running()[0].id;
    report(&mut sim, "db", crash);
    up(&mut sim, &[service("db", "a"), web.clone()]);
    assert_eq!(sim.running()[0].id, first);
    up(&mut sim, &[service("db", "b"), web]);
    assert_eq!(sim.running()[0].files_from, Some(first));
}

#[test]
fn an_update_of_a_dependency_restarts_no_orphan() {
    let mut web = web_after_db(Started);
    web.task.depends_on[0].restart = true;
    let mut sim = project(&[service("db", "a"), web]);
    let first = sim.running()[0].id;
    let made = deploy_stack(
        &sim.state,
        stack(&[service("db", "b")]),
        false,
        sim.now,
        &mut sim.ids,
    );
    sim.admit(made);
    sim.run(30);
    assert_eq!(sim.running()[0].id, first);
}

/// A project in which the first new task of an update is unhealthy.
fn unhealthy_update(order: UpdateOrder, action: FailureAction, replicas: u32) -> Sim {
    let mut web = [service("web", "v1")];
    web[0].mode = model::spec::ServiceMode::Replicated { replicas };
    (web[0].update.order, web[0].update.failure_action) = (order, action);
    let mut sim = project(&web);
    web[0].task.container.image = "unready".into();
    up(&mut sim, &web);
    report(&mut sim, "web", unhealthy);
    sim.run(2);
    sim
}

#[test]
fn a_followed_version_has_failed_until_it_is_healthy() {
    let mut sim = unhealthy_update(UpdateOrder::StopFirst, FailureAction::Pause, 1);
    let follow = model::object::Follow {
        name: "web".into(),
        deployed_at: Some(model::Timestamp(0)),
        ..Default::default()
    };
    let failed = |sim: &Sim| manager_core::access::follow::failed_services(&sim.state, &follow);
    assert_eq!(sim.rollout(), Some(UpdateState::Updating));
    assert_eq!(failed(&sim), ["web"]);
    report(&mut sim, "web", |status| {
        (status.state, status.unready) = (TaskState::Running, false)
    });
    assert!(failed(&sim).is_empty());
}

#[test]
fn an_update_is_paused_while_its_new_task_is_unhealthy() {
    for (order, replicas, next) in [
        (UpdateOrder::StartFirst, 1, UpdateState::Completed),
        (UpdateOrder::StopFirst, 2, UpdateState::Updating),
    ] {
        let mut sim = unhealthy_update(order, FailureAction::Pause, replicas);
        assert_eq!(sim.rollout(), Some(UpdateState::Paused));
        assert!(switch_services(&sim.state, &["web".to_owned()], Switch::Restart, sim.now).is_err());
        report(&mut sim, "web", |status| {
            (status.state, status.unready) = (TaskState::Running, false)
        });
        sim.run(15);
        assert_eq!(sim.rollout(), Some(next));
    }
}

#[test]
fn a_reboot_after_a_failed_update_continues_the_container_that_served() {
    for action in [FailureAction::Pause, FailureAction::Rollback] {
        let mut sim = unhealthy_update(UpdateOrder::StartFirst, action, 1);
        sim.run(15);
        let served = sim.running()[0].id;
        for id in Vec::from_iter(sim.tasks("web").iter().filter(|t| t.is_live()).map(|t| t.id)) {
            report_task(&mut sim, id, reboot);
        }
        sim.run(30);
        assert_eq!(sim.images(), ["v1"], "{action:?}");
        assert_eq!(sim.running()[0].files_from, Some(served), "{action:?}");
    }
}

#[test]
fn a_container_that_was_never_healthy_keeps_its_files_at_a_reboot() {
    let mut with_sidecar = service("web", "unready");
    with_sidecar.task.companions.push(model::spec::Companion {
        name: "side".into(),
        container: with_sidecar.task.container.clone(),
        ..Default::default()
    });
    for web in [service("web", "unready"), with_sidecar] {
        let mut sim = project(&[web]);
        let first = sim.tasks("web")[0].id;
        report(&mut sim, "web", reboot);
        sim.run(15);
        assert!(sim.tasks("web").iter().any(|t| t.files_from == Some(first)));
    }
}
