//! What a waiting command hears about its change, and that the history says the same.

use std::time::Duration;

use manager_core::access::Sight;
use manager_core::admit::{self, Steer};
use manager_core::network::confirmations::Confirmations;
use manager_core::network::routes::service_named;
use manager_core::results::Outcome::{Failed, Paused, RolledBack, Running, Succeeded, TimedOut};
use manager_core::results::{AwaitedChange, Goal, Report, report};
use manager_core::{Admitted, Refusal, assignments, deploys};
use model::NodeId;
use model::access::{Rights, Role};
use model::object::{DeployRecord, DeployResult, NodeState};
use model::spec::{
    Concurrency, Dependency, DependencyCondition, FailureAction, PublishMode, RestartCondition, Route,
    RouteAuth, Schedule, SecretSpec, ServiceMode, ServiceSpec, StackSpec,
};

use crate::orchestrate::tests::{Sim, port, spec};

fn ask(sim: &Sim, change: &AwaitedChange) -> Report {
    report(
        Sight::new(&sim.state, &Rights::everywhere(Role::Admin)),
        change,
        sim.now,
    )
}

fn second(sim: &mut Sim) {
    sim.run(1);
    sim.commit(deploys::plan(&sim.state, sim.now).txn);
}

/// The first report with an outcome, or the last one after `seconds`.
fn wait(sim: &mut Sim, change: &AwaitedChange, seconds: u32) -> Report {
    for _ in 0..seconds {
        if ask(sim, change).outcome != Running {
            break;
        }
        second(sim);
    }
    ask(sim, change)
}

/// Makes a change of one service a second later than the last one.
fn change(
    sim: &mut Sim,
    name: &str,
    decide: impl FnOnce(&mut Sim) -> Result<Admitted, Refusal>,
) -> AwaitedChange {
    second(sim);
    let decision = decide(sim);
    sim.admit(decision);
    AwaitedChange {
        services: vec![name.into()],
        since: sim.now,
        index: sim.state.index(),
        ..AwaitedChange::default()
    }
}

fn create(sim: &mut Sim, spec: ServiceSpec) -> AwaitedChange {
    change(sim, "web", |sim| {
        admit::create_service(&sim.state, spec, sim.now, &mut sim.ids)
    })
}

fn update(sim: &mut Sim, edit: impl FnOnce(&mut ServiceSpec)) -> AwaitedChange {
    let mut spec = (*sim.web().spec).clone();
    edit(&mut spec);
    change(sim, "web", |sim| {
        admit::update_service(&sim.state, "web", None, spec, sim.now)
    })
}

fn scale(sim: &mut Sim, name: &str, replicas: u32) -> AwaitedChange {
    change(sim, name, |sim| {
        admit::scale_services(&sim.state, &[(name.into(), replicas)])
    })
}

fn deploy(sim: &mut Sim, services: Vec<ServiceSpec>) -> AwaitedChange {
    deploy_with_secrets(sim, services, Vec::new())
}

fn deploy_with_secrets(sim: &mut Sim, services: Vec<ServiceSpec>, secrets: Vec<SecretSpec>) -> AwaitedChange {
    second(sim);
    let names = Vec::from_iter(services.iter().map(|own| own.name.clone()));
    let stack = StackSpec {
        namespace: "shop".into(),
        services,
        secrets,
        ..StackSpec::default()
    };
    let admitted = admit::deploy_stack(&sim.state, stack, false, sim.now, &mut sim.ids).unwrap();
    let revision = deploys::revision_of(&sim.state, &admitted, sim.now);
    sim.commit(admitted.txn);
    AwaitedChange {
        services: names,
        since: sim.now,
        revision: revision.map(|number| ("shop".into(), number)),
        ..AwaitedChange::default()
    }
}

fn named(name: &str, image: &str) -> ServiceSpec {
    ServiceSpec {
        name: format!("shop_{name}"),
        ..spec(image, 1)
    }
}

/// A migration that is not restarted, and an application that awaits it.
fn shop(migration: &str, app: &str) -> Vec<ServiceSpec> {
    let (mut migration, mut app) = (named("migrate", migration), named("app", app));
    migration.task.restart.condition = RestartCondition::None;
    app.task.depends_on = vec![Dependency {
        service: "shop_migrate".into(),
        condition: DependencyCondition::Completed,
        ..Dependency::default()
    }];
    vec![migration, app]
}

fn last_record(sim: &Sim) -> &DeployRecord {
    sim.state.stack("shop").unwrap().results.last().unwrap()
}

fn with_shop() -> Sim {
    let mut sim = Sim::new(2);
    let first = deploy(&mut sim, shop("exit", "one"));
    assert_eq!(wait(&mut sim, &first, 30).outcome, Succeeded);
    sim
}

#[test]
fn an_update_ends_with_what_serves_the_cause_and_the_next_command() {
    use FailureAction::{Pause, Rollback};
    for (image, action, outcome, serving, next) in [
        ("two", Pause, Succeeded, "", ""),
        (
            "missing",
            Pause,
            Paused,
            "web has 2 tasks of the earlier version (one)",
            "`rswarm service rollback web`",
        ),
        (
            "crash",
            Rollback,
            RolledBack,
            "web has 2 tasks of the earlier version (one)",
            "`rswarm service ps web`",
        ),
    ] {
        let mut sim = Sim::new(2);
        sim.create(spec("one", 2));
        let own = update(&mut sim, |s| {
            (s.task.container.image, s.update.failure_action) = (image.into(), action)
        });
        let end = wait(&mut sim, &own, 90);
        assert_eq!((end.outcome, &*end.serving), (outcome, serving), "{image}");
        assert!(
            end.next.contains(next) && end.services[0].text.contains("web"),
            "{end:?}"
        );
    }
}

#[test]
fn a_rollback_by_a_user_is_a_success_and_a_later_update_supersedes() {
    let mut sim = Sim::new(2);
    sim.create(spec("one", 2));
    let first = update(&mut sim, |s| s.task.container.image = "two".into());
    let later = update(&mut sim, |s| s.task.container.image = "three".into());
    assert_eq!(
        [&first, &later].map(|own| ask(&sim, own).outcome),
        [Failed, Running]
    );
    assert_eq!(wait(&mut sim, &later, 60).outcome, Succeeded);
    let back = change(&mut sim, "web", |sim| {
        admit::rollback_service(&sim.state, "web", None, None, sim.now)
    });
    assert_eq!(wait(&mut sim, &back, 60).outcome, Succeeded);
    let gone = change(&mut sim, "web", |sim| {
        admit::remove_services(&sim.state, &["web".into()])
    });
    assert_eq!(ask(&sim, &gone).causes, ["service web was removed meanwhile"]);
}

#[test]
fn a_new_service_that_keeps_crashing_fails() {
    let mut sim = Sim::new(1);
    let own = create(&mut sim, spec("crash", 1));
    let end = wait(&mut sim, &own, 60);
    assert_eq!(end.outcome, Failed);
    assert!(end.services[0].text.contains("again and again"), "{end:?}");
}

#[test]
fn a_deploy_of_only_the_migration_waits_for_it_and_fails_with_it() {
    let mut sim = with_shop();
    let own = deploy(&mut sim, shop("late", "one"));
    let end = wait(&mut sim, &own, 40);
    assert_eq!(
        (end.outcome, last_record(&sim).result),
        (Failed, DeployResult::Failed)
    );
    assert_eq!(end.serving, "shop_app has 1 task (one)");
}

#[test]
fn a_scaling_behind_a_failed_migration_ends_as_the_deploy_has() {
    let mut sim = with_shop();
    let own = deploy(&mut sim, shop("crash", "two"));
    let end = wait(&mut sim, &own, 40);
    assert_eq!(
        (end.outcome, &*end.serving),
        (Failed, "shop_app has 1 task of the earlier version (one)")
    );
    assert!(
        end.services[1].text.contains("shop_app waits in the background"),
        "{end:?}"
    );
    let own = scale(&mut sim, "shop_app", 2);
    assert_eq!(wait(&mut sim, &own, 10).outcome, Failed);
    assert_eq!(
        (last_record(&sim).revision, last_record(&sim).result),
        (3, DeployResult::Failed)
    );
}

#[test]
fn an_untouched_service_counts_only_on_request_or_without_a_revision() {
    let mut sim = Sim::new(1);
    let mut worker = named("worker", "late");
    worker.task.restart.condition = RestartCondition::None;
    let first = deploy(&mut sim, vec![worker.clone(), named("web", "one")]);
    assert_eq!(wait(&mut sim, &first, 20).outcome, Succeeded);
    (0..5).for_each(|_| second(&mut sim));
    // The stack's own reading would start the failed worker again.
    let mut own = deploy(&mut sim, vec![named("web", "two")]);
    own.services.push(worker.name);
    assert_eq!(wait(&mut sim, &own, 30).outcome, Succeeded);
    own.awaits_untouched = true;
    assert_eq!(ask(&sim, &own).outcome, Failed);
    (own.awaits_untouched, own.revision) = (false, None);
    assert_eq!(ask(&sim, &own).outcome, Failed);
}

#[test]
fn a_failure_that_heals_by_itself_stays_in_the_history() {
    let mut sim = Sim::new(1);
    let mut web = named("web", "one");
    web.update.progress_deadline = Duration::from_secs(3);
    sim.dead.insert(model::NodeId(1));
    let own = deploy(&mut sim, vec![web]);
    assert_eq!(
        wait(&mut sim, &own, 10).outcome,
        manager_core::results::Outcome::TimedOut
    );
    sim.dead.clear();
    (0..10).for_each(|_| second(&mut sim));
    let record = last_record(&sim);
    assert!(
        record.has_recovered && record.cause.contains("in time"),
        "{record:?}"
    );
}

#[test]
fn a_global_service_has_no_result_before_its_tasks() {
    for has_ready_node in [true, false] {
        let mut sim = Sim::new(1);
        if !has_ready_node {
            sim.node_seen(1, NodeState::Disconnected);
        }
        let mut web = named("web", "one");
        (web.mode, web.update.monitor) = (ServiceMode::Global, Some(Duration::ZERO));
        let own = deploy(&mut sim, vec![web]);
        sim.commit(deploys::plan(&sim.state, sim.now).txn);
        assert_eq!(
            (ask(&sim, &own).outcome, last_record(&sim).result),
            (Running, DeployResult::Running)
        );
        assert_eq!(wait(&mut sim, &own, 5).outcome == Succeeded, has_ready_node);
    }
}

#[test]
fn a_scaling_waits_for_a_silent_node_that_sends_clients_for_two_minutes_at_most() {
    let mut sim = Sim::new(2);
    let mut web = spec("one", 2);
    web.task.placement.constraints = vec!["node.hostname==n1".into()];
    web.endpoint.ports = vec![port(8080, PublishMode::Ingress)];
    sim.create(web);
    sim.node_seen(2, NodeState::Disconnected);
    let own = scale(&mut sim, "web", 1);
    let waiting = wait(&mut sim, &own, 10);
    assert_eq!(waiting.outcome, Running);
    assert!(
        waiting.services[0].warning.contains("node n2 does not answer"),
        "{waiting:?}"
    );
    sim.now = sim.now + Duration::from_secs(120);
    assert_eq!(ask(&sim, &own).outcome, Succeeded);
}

#[test]
fn a_run_by_hand_has_its_own_result_beside_a_later_one() {
    let mut sim = Sim::new(1);
    let mut job = spec("exit", 1);
    job.mode = ServiceMode::ReplicatedJob {
        completions: 1,
        max_concurrent: 0,
    };
    (job.update, job.rollback) = Default::default();
    job.task.restart.condition = RestartCondition::None;
    job.schedule = Some(Schedule {
        cron: "0 0 1 1 *".into(),
        concurrency: Concurrency::Replace,
        history: 10,
        ..Schedule::default()
    });
    sim.create(job);
    let runs = [(); 2].map(|()| AwaitedChange {
        goal: Goal::Run,
        ..change(&mut sim, "web", |sim| admit::run_job(&sim.state, "web", sim.now))
    });
    assert_eq!(wait(&mut sim, &runs[1], 10).outcome, Succeeded);
    assert_eq!(ask(&sim, &runs[0]).outcome, Failed);
}

#[test]
fn canaries_end_the_wait_but_a_scaling_beside_them_waits_for_its_tasks() {
    let mut sim = Sim::new(2);
    sim.create(spec("one", 2));
    let own = update(&mut sim, |s| {
        (s.task.container.image, s.update.canary) = ("two".into(), 1)
    });
    let end = wait(&mut sim, &own, 30);
    assert!(
        end.outcome == Succeeded && end.services[0].text.contains("service promote web"),
        "{end:?}"
    );
    let own = scale(&mut sim, "web", 3);
    assert_eq!(ask(&sim, &own).outcome, Running);
    assert_eq!(
        (wait(&mut sim, &own, 10).outcome, sim.running().len()),
        (Succeeded, 3)
    );
    let own = change(&mut sim, "web", |sim| {
        admit::steer_rollout(&sim.state, "web", None, Steer::Abort, sim.now)
    });
    assert_eq!(wait(&mut sim, &own, 30).outcome, Succeeded);
}

#[test]
fn a_stop_before_the_new_version_serves_is_no_success() {
    let stop = |sim: &mut Sim, name: &str| {
        change(sim, name, |sim| {
            admit::switch_services(&sim.state, &[name.into()], admit::Switch::Stop, sim.now)
        });
    };
    let mut sim = Sim::new(1);
    let alone = create(&mut sim, spec("unready", 1));
    let whole = deploy(&mut sim, vec![named("web", "unready")]);
    stop(&mut sim, "web");
    stop(&mut sim, "shop_web");
    assert_eq!(
        [&alone, &whole].map(|own| wait(&mut sim, own, 5).outcome),
        [Failed; 2]
    );
    assert_eq!(last_record(&sim).result, DeployResult::Superseded);
}

#[test]
fn the_stop_of_a_service_that_has_succeeded_leaves_its_deploy_open() {
    let mut sim = Sim::new(1);
    deploy(&mut sim, vec![named("web", "unready"), named("worker", "one")]);
    (0..10).for_each(|_| second(&mut sim));
    sim.admit(admit::switch_services(
        &sim.state,
        &["shop_worker".into()],
        admit::Switch::Stop,
        sim.now,
    ));
    assert_eq!(last_record(&sim).result, DeployResult::Running);
}

#[test]
fn the_version_before_two_failed_deploys_is_an_earlier_one() {
    let mut sim = with_shop();
    for (migration, app) in [("crash", "two"), ("broken", "three")] {
        let own = deploy(&mut sim, shop(migration, app));
        let end = wait(&mut sim, &own, 40);
        assert_eq!(
            end.serving, "shop_app has 1 task of the earlier version (one)",
            "{app}"
        );
        assert!(end.next.contains("repeat the command"), "{end:?}");
    }
}

#[test]
fn a_rollback_at_the_deadline_names_the_task_that_was_late() {
    let mut sim = Sim::new(1);
    let own = create(&mut sim, spec("one", 1));
    assert_eq!(wait(&mut sim, &own, 30).outcome, Succeeded);
    let own = update(&mut sim, |s| {
        s.task.container.image = "slow".into();
        s.update.failure_action = FailureAction::Rollback;
        s.update.progress_deadline = Duration::from_secs(10);
    });
    let end = wait(&mut sim, &own, 60);
    assert_eq!(
        (end.outcome, &*end.services[0].text),
        (
            RolledBack,
            "service web was rolled back and runs its earlier spec, because web.1 did not run within 10s: preparing"
        )
    );
}

#[test]
fn a_timeout_behind_a_waiting_task_names_the_command_that_explains_it() {
    let mut sim = Sim::new(1);
    let own = create(&mut sim, spec("slow", 1));
    let end = wait(&mut sim, &own, 700);
    assert_eq!(end.outcome, TimedOut, "{end:?}");
    assert!(end.next.starts_with("`rswarm service why web`"), "{end:?}");
}

#[test]
fn a_migration_that_is_rolled_back_does_not_release_the_new_application() {
    let (mut sim, mut services) = (with_shop(), shop("crash", "two"));
    services[0].update.failure_action = FailureAction::Rollback;
    let own = deploy(&mut sim, services);
    let end = wait(&mut sim, &own, 40);
    assert_eq!(
        (end.outcome, &*end.serving),
        (RolledBack, "shop_app has 1 task of the earlier version (one)")
    );
    (0..15).for_each(|_| second(&mut sim));
    assert!(
        sim.tasks("shop_app")
            .iter()
            .all(|task| task.spec.container.image == "one")
    );
    let mut mended = shop("exit", "two");
    mended[0].task.container.env = vec!["RELEASE=2".into()];
    let own = deploy(&mut sim, mended);
    assert_eq!(wait(&mut sim, &own, 40).outcome, Succeeded);
}

#[test]
fn nothing_passes_a_migration_that_was_rolled_back_alone() {
    let (mut sim, mut services) = (with_shop(), shop("crash", "two"));
    services[0].update.failure_action = FailureAction::Rollback;
    let (mut new, mut job) = (services[1].clone(), services[1].clone());
    (new.name, job.name) = ("shop_new".into(), "shop_job".into());
    job.mode = ServiceMode::ReplicatedJob {
        completions: 1,
        max_concurrent: 0,
    };
    (job.update, job.rollback) = Default::default();
    job.task.restart.condition = RestartCondition::None;
    services.extend([new, job]);
    let own = deploy(&mut sim, services);
    assert_eq!(wait(&mut sim, &own, 40).outcome, RolledBack);
    let change_app = |sim: &mut Sim, image: &str| {
        let mut spec = (*service_named(&sim.state, "shop_app").unwrap().spec).clone();
        spec.task.container.image = image.into();
        let own = change(sim, "shop_app", |sim| {
            admit::update_service(&sim.state, "shop_app", None, spec, sim.now)
        });
        wait(sim, &own, 40).outcome
    };
    assert_eq!(change_app(&mut sim, "three"), Failed);
    // This service has no earlier version, so its task of the undone one still waits.
    let mut spec = (*service_named(&sim.state, "shop_new").unwrap().spec).clone();
    spec.task.container.image = "three".into();
    change(&mut sim, "shop_new", |sim| {
        admit::update_service(&sim.state, "shop_new", None, spec, sim.now)
    });
    (0..15).for_each(|_| second(&mut sim));
    let started = sim.state.tasks().filter(|task| task.has_started());
    let images = Vec::from_iter(started.map(|task| task.spec.container.image.as_str()));
    assert!(
        !images.contains(&"two") && !images.contains(&"three"),
        "{images:?}"
    );

    let back = change(&mut sim, "shop_app", |sim| {
        admit::rollback_service(&sim.state, "shop_app", None, None, sim.now)
    });
    assert_eq!(wait(&mut sim, &back, 40).outcome, Succeeded);
    assert_eq!(change_app(&mut sim, "hotfix"), Succeeded);
}

#[test]
fn a_version_that_has_run_starts_again_after_the_rollback_of_its_migration() {
    for has_new_version in [false, true] {
        let mut sim = with_shop();
        let mut services = shop("crash", if has_new_version { "two" } else { "one" });
        services[0].update.failure_action = FailureAction::Rollback;
        services[1].mode = ServiceMode::Replicated {
            replicas: has_new_version.into(),
        };
        let own = deploy(&mut sim, services);
        assert_eq!(wait(&mut sim, &own, 40).outcome, RolledBack);
        if has_new_version {
            let mut spec = (*service_named(&sim.state, "shop_app").unwrap().spec).clone();
            spec.task.container.image = "one".into();
            change(&mut sim, "shop_app", |sim| {
                admit::update_service(&sim.state, "shop_app", None, spec, sim.now)
            });
            let own = scale(&mut sim, "shop_app", 0);
            wait(&mut sim, &own, 20);
        }
        let own = scale(&mut sim, "shop_app", 1);
        assert_eq!(wait(&mut sim, &own, 40).outcome, Succeeded, "{has_new_version}");
    }
}

#[test]
fn an_update_that_is_stopped_while_it_waits_is_no_success() {
    let mut sim = Sim::new(1);
    sim.create(spec("one", 1));
    let db = ServiceSpec {
        name: "db".into(),
        ..spec("unready", 1)
    };
    change(&mut sim, "db", |sim| {
        admit::create_service(&sim.state, db, sim.now, &mut sim.ids)
    });
    let own = update(&mut sim, |s| {
        s.task.container.image = "two".into();
        s.task.depends_on = vec![Dependency {
            service: "db".into(),
            condition: DependencyCondition::Healthy,
            ..Dependency::default()
        }];
    });
    assert_eq!(wait(&mut sim, &own, 5).outcome, Running);
    change(&mut sim, "web", |sim| {
        admit::switch_services(&sim.state, &["web".into()], admit::Switch::Stop, sim.now)
    });
    assert_eq!(ask(&sim, &own).outcome, Failed);
    let later = update(&mut sim, |s| s.task.container.image = "three".into());
    assert_eq!(wait(&mut sim, &later, 5).outcome, Succeeded);
}

#[test]
fn a_scaling_down_ends_when_the_removed_tasks_have_stopped() {
    let mut sim = Sim::new(1);
    sim.create(spec("one", 2));
    sim.dead.insert(model::NodeId(1));
    let own = scale(&mut sim, "web", 1);
    assert_eq!(wait(&mut sim, &own, 10).outcome, Running);
    sim.now = sim.now + Duration::from_secs(90);
    assert_eq!(ask(&sim, &own).outcome, manager_core::results::Outcome::TimedOut);
    sim.dead.clear();
    second(&mut sim);
    assert_eq!(ask(&sim, &own).outcome, Succeeded);
}

#[test]
fn the_stop_of_a_running_migration_is_no_success() {
    let mut sim = with_shop();
    let own = deploy(&mut sim, shop("endless", "one"));
    assert_eq!(wait(&mut sim, &own, 15).outcome, Running);
    sim.admit(admit::switch_services(
        &sim.state,
        &["shop_migrate".into()],
        admit::Switch::Stop,
        sim.now,
    ));
    assert_eq!(wait(&mut sim, &own, 5).outcome, Failed);
}

#[test]
fn a_repeated_deploy_runs_a_failed_migration_again() {
    let mut sim = with_shop();
    for attempts in [1, 2] {
        let own = deploy(&mut sim, shop("crash", "two"));
        assert_eq!(wait(&mut sim, &own, 40).outcome, Failed);
        let failed = sim
            .tasks("shop_migrate")
            .into_iter()
            .filter(|task| task.spec.container.image == "crash");
        assert_eq!(failed.count(), attempts);
    }
}

#[test]
fn a_detached_up_leaves_a_job_that_waits_for_its_attempt_and_a_scaling_to_0_awaits_its_stop() {
    let import = |image| {
        let mut job = named("import", image);
        job.mode = ServiceMode::ReplicatedJob {
            completions: 1,
            max_concurrent: 0,
        };
        job.task.restart.condition = RestartCondition::None;
        vec![job]
    };
    let mut sim = Sim::new(1);
    deploy(&mut sim, import("one"));
    (0..5).for_each(|_| second(&mut sim));
    let own = AwaitedChange {
        goal: Goal::Start,
        ..deploy(&mut sim, import("two"))
    };
    let end = wait(&mut sim, &own, 5);
    assert!(
        end.outcome == Succeeded && end.services[0].text.contains("waits for the running attempt"),
        "{end:?}"
    );

    sim.dead.insert(model::NodeId(1));
    let own = scale(&mut sim, "shop_import", 0);
    assert_eq!(wait(&mut sim, &own, 5).outcome, Running);
    sim.dead.clear();
    assert_eq!(wait(&mut sim, &own, 5).outcome, Succeeded);
}

#[test]
fn a_repeated_deploy_tries_a_failed_rollout_again() {
    let mut sim = Sim::new(1);
    let web = |image| {
        let mut web = named("web", image);
        web.update.progress_deadline = Duration::from_secs(5);
        vec![web]
    };
    let first = deploy(&mut sim, web("one"));
    assert_eq!(wait(&mut sim, &first, 20).outcome, Succeeded);
    sim.dead.insert(model::NodeId(1));
    let own = deploy(&mut sim, web("two"));
    assert_eq!(
        wait(&mut sim, &own, 20).outcome,
        manager_core::results::Outcome::TimedOut
    );
    sim.dead.clear();
    let own = deploy(&mut sim, web("two"));
    assert_eq!(wait(&mut sim, &own, 40).outcome, Succeeded);
}

#[test]
fn a_failed_migration_spoils_no_other_revision() {
    let good =
        |sim: &Sim| manager_core::stacks::way_back::last_good(&sim.state, sim.state.stack("shop").unwrap());
    let mut sim = with_shop();
    let own = deploy(&mut sim, shop("crash", "two"));
    assert_eq!(wait(&mut sim, &own, 40).outcome, Failed);
    for (app, outcome) in [("three", Succeeded), ("crash", Paused)] {
        let own = deploy(&mut sim, vec![named("app", app)]);
        assert_eq!(wait(&mut sim, &own, 60).outcome, outcome);
    }
    assert_eq!(good(&sim), Some(3));
    assert!(
        sim.state
            .stack("shop")
            .unwrap()
            .results
            .iter()
            .all(|record| !record.has_crashed)
    );
}

#[test]
fn the_rollback_of_a_restart_is_refused() {
    let mut sim = Sim::new(1);
    sim.create(spec("one", 1));
    let own = change(&mut sim, "web", |sim| {
        admit::switch_services(&sim.state, &["web".into()], admit::Switch::Restart, sim.now)
    });
    assert_eq!(wait(&mut sim, &own, 40).outcome, Succeeded);
    let refusal = admit::rollback_service(&sim.state, "web", None, None, sim.now).unwrap_err();
    assert!(refusal.to_string().contains("only a restart"), "{refusal}");
}

#[test]
fn a_rollback_that_leaves_a_failed_service_is_no_success() {
    let mut sim = Sim::new(1);
    for (web, outcome) in [("one", Succeeded), ("crash", Paused)] {
        let own = deploy(&mut sim, vec![named("web", web), named("worker", "one")]);
        assert_eq!(wait(&mut sim, &own, 60).outcome, outcome);
    }
    let own = scale(&mut sim, "shop_worker", 2);
    assert_eq!(wait(&mut sim, &own, 20).outcome, Succeeded);
    change(&mut sim, "shop_worker", |sim| {
        admit::rollback_stack(&sim.state, "shop", None, sim.now, &mut sim.ids)
    });
    (0..20).for_each(|_| second(&mut sim));
    assert_eq!(last_record(&sim).result, DeployResult::Failed);
}

#[test]
fn the_crashes_of_a_service_that_no_release_has_changed_spoil_none() {
    let mut sim = Sim::new(1);
    for web in ["one", "two", "three"] {
        deploy(&mut sim, vec![named("web", web), named("worker", "late")]);
        (0..60).for_each(|_| second(&mut sim));
    }
    let results = sim.state.stack("shop").unwrap().results.iter();
    assert_eq!(
        Vec::from_iter(results.map(|record| record.has_crashed)),
        [true, false, false]
    );
}

#[test]
fn a_reader_gets_no_words_of_tasks() {
    let mut sim = Sim::new(1);
    sim.create(spec("one", 1));
    let own = update(&mut sim, |s| s.task.container.image = "missing".into());
    assert!(
        wait(&mut sim, &own, 30).services[0]
            .text
            .contains("No such image")
    );
    let seen = report(
        Sight::new(&sim.state, &Rights::everywhere(Role::Read)),
        &own,
        sim.now,
    );
    assert_eq!(seen.services[0].text, "service web: its rollout has failed");
}

/// Lets a node confirm its present assignments.
fn confirm(sim: &mut Sim, node: u128) {
    let (node, number) = (NodeId(node), sim.state.index());
    let all = sim.confirmations.as_mut().expect("the nodes answer");
    if all.prepare(node, &sim.state, &assignments::for_node(&sim.state, node)) {
        all.sent(node, number);
        all.acknowledged(node, number);
    }
}

/// A service with a route for `host`. An empty `subnet` admits all clients.
fn site(name: &str, host: &str, subnet: &str) -> ServiceSpec {
    let route = Route {
        host: host.into(),
        port: 80,
        allow: Vec::from_iter(subnet.parse().ok()),
        ..Route::default()
    };
    ServiceSpec {
        routes: vec![route],
        ..named(name, "one")
    }
}

/// A cluster that has deployed `services`, and whose two nodes confirm nothing by themselves from now on.
fn with_mute_nodes(services: Vec<ServiceSpec>) -> Sim {
    let mut sim = Sim::new(2);
    let first = deploy(&mut sim, services);
    assert_eq!(wait(&mut sim, &first, 30).outcome, Succeeded);
    sim.confirmations = Some(Confirmations::default());
    sim
}

#[test]
fn a_new_guard_has_no_success_while_a_proxy_lacks_it() {
    let with_login = |path: &str| {
        let mut own = site("web", "a.test", "");
        let login = RouteAuth::Forward {
            url: format!("http://shop_web/{path}"),
            headers: Vec::new(),
        };
        own.logins.insert("staff".into(), login);
        own
    };
    let (open, closed) = (site("web", "a.test", ""), site("web", "a.test", "10.0.0.0/8"));
    for (old, new, goal) in [
        (open.clone(), closed.clone(), Goal::Result),
        (open, closed, Goal::Start),
        (with_login("old"), with_login("new"), Goal::Result),
    ] {
        let mut sim = with_mute_nodes(vec![old]);
        // The second deploy changes nothing, and must not succeed either.
        for _ in 0..2 {
            let change = AwaitedChange {
                goal,
                ..deploy(&mut sim, vec![new.clone()])
            };
            confirm(&mut sim, 1);
            let waiting = wait(&mut sim, &change, 10);
            assert_ne!(waiting.outcome, Succeeded, "{waiting:?}");
            let ended = wait(&mut sim, &change, 130);
            assert_eq!(ended.outcome, TimedOut, "{ended:?}");
            assert!(
                !ended.next.contains("service why"),
                "it does not explain a late login: {ended:?}"
            );
            let text = &ended.services[0].text;
            assert!(
                text.starts_with("node n2 did not confirm the new login"),
                "{text}"
            );
        }
        confirm(&mut sim, 2);
        let change = deploy(&mut sim, vec![new]);
        assert_eq!(wait(&mut sim, &change, 5).outcome, Succeeded);
    }
}

#[test]
fn other_users_of_a_login_have_no_success_while_a_proxy_lacks_them() {
    let mut web = site("web", "a.test", "");
    web.routes[0].auth = Some(RouteAuth::Basic {
        secret: "shop_users".into(),
    });
    let deploy = |sim: &mut Sim, user: &str| {
        let users = SecretSpec {
            name: "shop_users".into(),
            labels: [(model::spec::STACK_LABEL.into(), "shop".into())].into(),
            data: format!("{user}:{{SHA}}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\n").into_bytes(),
            ..SecretSpec::default()
        };
        deploy_with_secrets(sim, vec![web.clone()], vec![users])
    };
    let mut sim = Sim::new(2);
    let first = deploy(&mut sim, "ann");
    assert_eq!(wait(&mut sim, &first, 30).outcome, Succeeded);
    sim.confirmations = Some(Confirmations::default());
    let change = deploy(&mut sim, "bob");
    confirm(&mut sim, 1);
    assert_eq!(wait(&mut sim, &change, 10).outcome, Running);
    confirm(&mut sim, 2);
    assert_eq!(wait(&mut sim, &change, 10).outcome, Succeeded);
}

#[test]
fn a_guard_needs_its_own_answer_from_each_node_that_may_serve_its_host() {
    let mut sim = with_mute_nodes(vec![site("web", "a.test", "")]);
    deploy(&mut sim, vec![site("web", "a.test", "10.0.0.0/8")]);
    confirm(&mut sim, 2);
    let narrow = site("web", "a.test", "10.1.0.0/16");
    let change = deploy(&mut sim, vec![narrow.clone()]);
    confirm(&mut sim, 1);
    assert_eq!(wait(&mut sim, &change, 10).outcome, Running);
    sim.node_seen(2, NodeState::Disconnected);
    assert_eq!(wait(&mut sim, &change, 10).outcome, Running);
    sim.node_seen(2, NodeState::Down);
    assert_eq!(wait(&mut sim, &change, 60).outcome, Succeeded);

    // A proxy that lacks a new host lets nobody in there.
    let change = deploy(&mut sim, vec![narrow, site("admin", "b.test", "10.0.0.0/8")]);
    assert_eq!(wait(&mut sim, &change, 30).outcome, Succeeded);
}
