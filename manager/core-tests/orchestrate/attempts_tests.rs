//! An attempt of a job runs to its end, whatever changes meanwhile, and each wait for it has a way out.

use std::time::Duration;

use manager_core::admit::{self, Steer, Switch};
use manager_core::network::routes::service_named;
use manager_core::orchestrate::dependencies::{rollout_waits, task_waits};
use manager_core::orchestrate::shortfall;
use manager_core::txn::{Action, Txn};
use manager_core::upgrade::conversion;
use model::Level;
use model::job::RunState;
use model::object::{Availability, Drain, Object, Service, SlotKey, Task, TaskStatus, UpdateState};
use model::spec::{
    Dependency, DependencyCondition, RestartCondition, ServiceMode, ServiceSpec, StackSpec, UpdateOrder,
};
use model::task_state::{DesiredState, TaskState};

use crate::orchestrate::tests::{Sim, spec};

const JOB: &str = "shop_job";
const WAIT: &str = "waits for the running attempt of shop_job: `rswarm compose -p shop restart job` ends it";
/// The two forms of a job. The second is one only because the application awaits it.
const MODES: [ServiceMode; 2] = [
    ServiceMode::ReplicatedJob {
        completions: 1,
        max_concurrent: 0,
    },
    ServiceMode::Replicated { replicas: 1 },
];

/// A database, a job that needs it, and an application that awaits the job, with these images.
fn shop(mode: &ServiceMode, images: [&str; 3]) -> [ServiceSpec; 3] {
    let [mut db, mut job, mut app] = images.map(|image| spec(image, 1));
    (db.name, job.name, app.name) = ("shop_db".into(), JOB.into(), "shop_app".into());
    let needs = |service: &str, condition| {
        vec![Dependency {
            service: service.into(),
            condition,
            ..Dependency::default()
        }]
    };
    job.mode = mode.clone();
    job.task.restart.condition = RestartCondition::OnFailure;
    job.task.depends_on = needs("shop_db", DependencyCondition::Started);
    app.task.depends_on = needs(JOB, DependencyCondition::Completed);
    [db, job, app]
}

/// Deploys with `--prune`, lets 20 s pass, and returns the warnings.
fn deploy(sim: &mut Sim, services: &[ServiceSpec]) -> String {
    let stack = StackSpec {
        namespace: "shop".into(),
        services: services.to_vec(),
        ..StackSpec::default()
    };
    let made = admit::deploy_stack(&sim.state, stack, true, sim.now, &mut sim.ids);
    let warnings = sim.admit(made).warnings.concat();
    sim.run(20);
    warnings
}

fn deployed(services: &[ServiceSpec]) -> Sim {
    let mut sim = Sim::new(2);
    deploy(&mut sim, services);
    sim
}

fn service<'a>(sim: &'a Sim, name: &str) -> &'a Service {
    service_named(&sim.state, name).expect("there")
}

fn started<'a>(sim: &'a Sim, name: &str) -> Vec<&'a Task> {
    let mut tasks = sim.tasks(name);
    tasks.retain(|t| t.is_live() && t.desired == DesiredState::Running);
    tasks
}

fn images<'a>(sim: &'a Sim, name: &str) -> Vec<&'a str> {
    Vec::from_iter(started(sim, name).iter().map(|t| t.spec.container.image.as_str()))
}

/// Reports the end of the task in a slot.
fn end(sim: &mut Sim, (name, slot): (&str, u32), state: TaskState) {
    let tasks = started(sim, name);
    let task = tasks
        .iter()
        .find(|t| t.slot == SlotKey::Replica(slot))
        .expect("runs");
    let report = Action::TaskStatus {
        node: task.node.expect("placed"),
        task: task.id,
        status: TaskStatus {
            state,
            ..TaskStatus::new(sim.now)
        },
    };
    sim.commit(Txn {
        actions: vec![report],
        ..Txn::default()
    });
}

fn is_complete(sim: &Sim) -> bool {
    let job = service(sim, JOB);
    let has_ended = (job.job.iter()).all(|job| job.runs.last().is_some_and(|run| run.ended_at.is_some()));
    has_ended
        && job
            .completion(sim.tasks(JOB))
            .is_some_and(|(done, all)| done == all)
}

/// The reason in `service ps`.
fn shown(sim: &Sim, name: &str) -> String {
    let mut tasks = sim.tasks(name).into_iter();
    tasks.find_map(|t| task_waits(&sim.state, t)).unwrap_or_default()
}

fn scale(sim: &mut Sim, name: &str, replicas: u32) {
    sim.admit(admit::scale_services(&sim.state, &[(name.into(), replicas)]));
}

#[test]
fn a_new_spec_holds_from_the_next_attempt_and_only_that_completes_the_job() {
    for mode in &MODES {
        for result in [TaskState::Complete, TaskState::Failed] {
            let row = format!("{mode:?} {result:?}");
            let mut sim = deployed(&shop(mode, ["db", "1", "app"]));
            let first = started(&sim, JOB)[0].id;
            for image in ["2", "3"] {
                let mut next = shop(mode, ["db", image, "app"]);
                if !mode.is_job() {
                    next[1].update.progress_deadline = Duration::from_secs(5);
                }
                deploy(&mut sim, &next);
                assert_eq!(
                    Vec::from_iter(started(&sim, JOB).iter().map(|t| t.id)),
                    [first],
                    "{row}"
                );
                assert!(shown(&sim, JOB).ends_with(WAIT), "{row}: {}", shown(&sim, JOB));
            }
            end(&mut sim, (JOB, 1), result);
            for _ in 0..10 {
                assert!(!is_complete(&sim) && images(&sim, "shop_app").is_empty(), "{row}");
                sim.run(1);
                assert!(images(&sim, JOB).iter().all(|image| *image == "3"), "{row}");
            }
            end(&mut sim, (JOB, 1), TaskState::Complete);
            sim.run(10);
            assert!(is_complete(&sim), "{row}");
            assert_eq!(images(&sim, "shop_app"), ["app"], "{row}");
        }
    }
}

#[test]
fn a_task_that_has_not_begun_its_attempt_is_replaced_at_once() {
    for mode in &MODES {
        for image in ["slow", "missing", "crash"] {
            let mut sim = deployed(&shop(mode, ["db", image, "app"]));
            deploy(&mut sim, &shop(mode, ["db", "exit", "app"]));
            assert!(is_complete(&sim), "{mode:?} {image}");
        }
    }
}

#[test]
fn an_attempt_on_a_lost_node_holds_nothing() {
    for mode in &MODES {
        let mut first = shop(mode, ["db", "1", "app"]);
        let mut sim = deployed(&first);
        let node = started(&sim, JOB)[0].node.expect("placed");
        first[1].task.container.image = "exit".into();
        deploy(&mut sim, &first);
        sim.dead.insert(node);
        sim.node_seen(node.0, model::object::NodeState::Down);
        sim.run(30);
        assert!(is_complete(&sim), "{mode:?}");
    }
}

#[test]
fn a_restart_ends_an_attempt_that_hangs() {
    for mode in &MODES {
        let mut sim = deployed(&shop(mode, ["db", "hangs", "app"]));
        deploy(&mut sim, &shop(mode, ["db2", "exit", "app"]));
        sim.admit(admit::switch_services(
            &sim.state,
            &[JOB.into()],
            Switch::Restart,
            sim.now,
        ));
        sim.run(30);
        assert!(is_complete(&sim), "{mode:?}");
        assert_eq!(images(&sim, "shop_db"), ["db2"], "{mode:?}");
    }
}

#[test]
fn an_attempt_outlasts_the_dependency_on_it_and_a_server_needs_one_restart() {
    let mut sim = deployed(&shop(&MODES[1], ["db", "1", "app"]));
    let mut next = shop(&MODES[1], ["db2", "2", "app"]);
    next[2].task.depends_on.clear();
    deploy(&mut sim, &next);
    assert_eq!(
        (images(&sim, "shop_db"), images(&sim, JOB)),
        (vec!["db"], vec!["1"])
    );
    assert!(shown(&sim, JOB).ends_with(WAIT));
    sim.admit(admit::switch_services(
        &sim.state,
        &[JOB.into()],
        Switch::Restart,
        sim.now,
    ));
    sim.run(40);
    assert_eq!(
        (images(&sim, "shop_db"), images(&sim, JOB)),
        (vec!["db2"], vec!["2"])
    );
    next[1].task.container.image = "3".into();
    deploy(&mut sim, &next);
    assert_eq!(images(&sim, JOB), ["3"]);
}

#[test]
fn a_drain_waits_for_the_attempt_of_an_awaited_global_service() {
    let mut sim = deployed(&shop(&ServiceMode::Global, ["db", "1", "app"]));
    sim.node_spec(1, |node| node.availability = Availability::Drain);
    sim.run(10);
    assert_eq!(images(&sim, JOB), ["1", "1"]);
}

#[test]
fn the_time_limit_ends_a_superseded_run_and_counts_anew_for_the_next() {
    let limited = |image| {
        let mut job = shop(&MODES[0], ["db", image, "app"])[1].clone();
        job.slots.run_timeout = Duration::from_secs(50);
        job.task.depends_on.clear();
        [job]
    };
    let states = |sim: &Sim| {
        Vec::from_iter(
            service(sim, JOB)
                .job
                .iter()
                .flat_map(|j| &j.runs)
                .map(|r| r.state),
        )
    };
    let mut sim = deployed(&limited("1"));
    deploy(&mut sim, &limited("2"));
    assert_eq!(images(&sim, JOB), ["1"]);
    sim.run(50);
    assert_eq!(states(&sim), [RunState::Replaced, RunState::Active]);
    assert_eq!(images(&sim, JOB), ["2"]);
    sim.run(20);
    assert_eq!(states(&sim), [RunState::Replaced, RunState::Failed]);
}

#[test]
fn a_ready_database_waits_for_the_attempt_and_the_retry_for_the_database() {
    for mode in &MODES {
        let mut sim = deployed(&shop(mode, ["db", "1", "app"]));
        let mut next = shop(mode, ["db2", "1", "app"]);
        next[0].update.progress_deadline = Duration::from_secs(5);
        deploy(&mut sim, &next);
        assert_eq!(images(&sim, "shop_db"), ["db"], "{mode:?}");
        let why = rollout_waits(&sim.state, service(&sim, "shop_db")).expect("it waits");
        assert!(
            why.starts_with(WAIT) && shown(&sim, "shop_db").ends_with(&why),
            "{why}"
        );

        sim.follows_changes = true;
        end(&mut sim, (JOB, 1), TaskState::Failed);
        sim.run(3);
        assert_eq!(images(&sim, "shop_db"), ["db2"], "{mode:?}");
        sim.follows_changes = false;
        sim.run(20);
        let update = service(&sim, "shop_db").update.clone().expect("there");
        assert_eq!(update.state, UpdateState::Completed, "{mode:?}");
        let retry = started(&sim, JOB)[0];
        assert!(retry.running_at >= update.completed_at, "{mode:?}");
    }
}

#[test]
fn a_database_waits_for_a_job_that_no_service_awaits() {
    let files = |db| shop(&MODES[0], [db, "1", "app"])[..2].to_vec();
    let mut sim = deployed(&files("db"));
    deploy(&mut sim, &files("db2"));
    assert_eq!(images(&sim, "shop_db"), ["db"]);
    assert!(shown(&sim, "shop_db").contains(WAIT));
    sim.follows_changes = true;
    end(&mut sim, (JOB, 1), TaskState::Complete);
    sim.run(10);
    assert_eq!(images(&sim, "shop_db"), ["db2"]);
}

#[test]
fn a_database_does_not_wait_if_it_is_broken_or_told_so() {
    for case in ["broken", "told"] {
        let files = |db| {
            let mut all = shop(&MODES[0], [db, "1", "app"]);
            all[0].task.restart.condition = RestartCondition::None;
            all
        };
        let mut sim = deployed(&files("db"));
        deploy(&mut sim, &files("db2"));
        if case == "broken" {
            end(&mut sim, ("shop_db", 1), TaskState::Failed);
        } else {
            sim.admit(admit::steer_rollout(
                &sim.state,
                "shop_db",
                None,
                Steer::IgnoreBudget,
                sim.now,
            ));
        }
        sim.run(10);
        assert_eq!(
            (images(&sim, "shop_db"), images(&sim, JOB)),
            (vec!["db2"], vec!["1"]),
            "{case}"
        );
    }
}

#[test]
fn a_drain_waits_for_the_attempt_until_its_deadline() {
    for mode in &MODES {
        for deadline in [None, Some(Duration::from_secs(10))] {
            let mut sim = deployed(&shop(mode, ["db", "1", "app"]));
            let first = started(&sim, JOB)[0].clone();
            sim.node_spec(first.node.expect("placed").0, |node| {
                node.availability = Availability::Drain;
                node.drain = Some(Drain {
                    order: UpdateOrder::StartFirst,
                    deadline,
                    deadline_at: None,
                });
            });
            sim.run(5);
            let reasons = shortfall::reasons(&sim.state, service(&sim, JOB));
            assert!(
                reasons[0].1.contains("runs to its end") && reasons[0].1.contains("rswarm node drain"),
                "{reasons:?}"
            );
            sim.run(20);
            let same = Vec::from_iter(started(&sim, JOB).iter().map(|t| t.id == first.id));
            assert_eq!(same, [deadline.is_none()], "{mode:?}");
        }
    }
}

fn drain(sim: &mut Sim, node: model::NodeId) {
    sim.follows_changes = true;
    sim.node_spec(node.0, |node| {
        node.availability = Availability::Drain;
        node.drain = Some(Drain {
            order: UpdateOrder::StartFirst,
            ..Drain::default()
        });
    });
    sim.run(20);
}

#[test]
fn a_drain_leaves_the_database_of_a_migration_until_the_attempt_has_ended() {
    for mode in &MODES {
        let mut sim = deployed(&shop(mode, ["db", "1", "app"]));
        let first = started(&sim, "shop_db")[0].clone();
        drain(&mut sim, first.node.expect("placed"));
        assert_eq!(
            Vec::from_iter(started(&sim, "shop_db").iter().map(|t| t.id)),
            [first.id],
            "{mode:?}"
        );
        let reasons = shortfall::reasons(&sim.state, service(&sim, "shop_db"));
        assert!(
            reasons[0].1.contains("serves an attempt of job shop_job"),
            "{reasons:?}"
        );
        end(&mut sim, (JOB, 1), TaskState::Complete);
        sim.run(20);
        let moved = Vec::from_iter(started(&sim, "shop_db").iter().map(|t| t.node != first.node));
        assert_eq!(moved, [true], "{mode:?}");
    }
}

#[test]
fn a_drain_moves_the_old_version_of_a_service_whose_migration_has_failed() {
    for mode in &MODES {
        let files = |job, app| {
            let mut all = shop(mode, ["db", job, app]);
            all[1].task.restart.condition = RestartCondition::None;
            all
        };
        let mut sim = deployed(&files("exit", "old"));
        deploy(&mut sim, &files("crash", "new"));
        let node = started(&sim, "shop_app")[0].node;
        drain(&mut sim, node.expect("placed"));
        assert_eq!(images(&sim, "shop_app"), ["old"], "{mode:?}");
        assert_ne!(started(&sim, "shop_app")[0].node, node, "{mode:?}");
    }
}

#[test]
fn a_removed_database_outlasts_the_application_behind_its_finished_migration() {
    for (mode, purge) in MODES.iter().flat_map(|mode| [(mode, false), (mode, true)]) {
        let mut sim = deployed(&shop(mode, ["db", "exit", "app"]));
        let db = started(&sim, "shop_db")[0].id;
        sim.dead.extend([model::NodeId(1), model::NodeId(2)]);
        sim.admit(admit::take_down_stacks(&sim.state, &["shop".into()], purge, &[]));
        sim.run(5);
        assert!(
            sim.state.task(db).is_some_and(|t| t.is_live()),
            "{mode:?} {purge}"
        );
        // A later revision of the stack does not hide the order.
        let later = StackSpec {
            namespace: "shop".into(),
            services: vec![ServiceSpec {
                name: "shop_other".into(),
                ..spec("other", 0)
            }],
            ..StackSpec::default()
        };
        let made = admit::deploy_stack(&sim.state, later, true, sim.now, &mut sim.ids);
        sim.admit(made);
        sim.run(1);
        assert!(sim.state.task(db).is_some_and(|t| t.is_live()), "{mode:?}");
        sim.dead.clear();
        sim.run(10);
        assert_eq!(sim.state.tasks().count(), 0, "{mode:?}");
    }
}

#[test]
fn a_scaling_down_lets_surplus_attempts_end_and_awaits_them() {
    for mode in &MODES {
        let mut sim = deployed(&shop(mode, ["db", "1", "app"]));
        scale(&mut sim, JOB, 3);
        sim.run(5);
        scale(&mut sim, JOB, 1);
        sim.run(5);
        assert_eq!(images(&sim, JOB).len(), 3, "{mode:?}");
        for (slot, result) in [
            (2, TaskState::Complete),
            (1, TaskState::Complete),
            (3, TaskState::Failed),
        ] {
            assert!(
                !is_complete(&sim) && images(&sim, "shop_app").is_empty(),
                "{mode:?} {slot}"
            );
            end(&mut sim, (JOB, slot), result);
            sim.run(10);
        }
        assert!(is_complete(&sim) && images(&sim, JOB).is_empty(), "{mode:?}");
    }
}

#[test]
fn a_run_that_is_scaled_to_0_has_not_completed() {
    for by_deploy in [false, true] {
        let mut sim = deployed(&shop(&MODES[0], ["db", "1", "app"]));
        if by_deploy {
            let off = ServiceMode::ReplicatedJob {
                completions: 0,
                max_concurrent: 0,
            };
            deploy(&mut sim, &shop(&off, ["db", "1", "app"]));
        } else {
            scale(&mut sim, JOB, 0);
        }
        sim.run(10);
        let runs = &service(&sim, JOB).job.as_ref().expect("a job").runs;
        assert_eq!(Vec::from_iter(runs.iter().map(|r| r.state)), [RunState::Replaced]);
        assert!(images(&sim, JOB).is_empty() && images(&sim, "shop_app").is_empty());
        scale(&mut sim, JOB, 1);
        sim.run(5);
        assert_eq!(images(&sim, JOB), ["1"]);
    }
}

#[test]
fn a_prune_leaves_a_job_until_its_attempt_has_ended() {
    for mode in &MODES {
        let all = shop(mode, ["db", "1", "app"]);
        let mut sim = deployed(&all);
        assert!(
            deploy(&mut sim, &all[..1]).contains("job shop_job is no longer part of stack shop, but stays")
        );
        end(&mut sim, (JOB, 1), TaskState::Failed);
        sim.run(20);
        assert!(
            images(&sim, JOB).is_empty() && shown(&sim, JOB).contains("service rm"),
            "{mode:?}"
        );
        let refusal = admit::run_job(&sim.state, JOB, sim.now).unwrap_err().to_string();
        assert_eq!(refusal.contains("no longer has it"), mode.is_job(), "{refusal}");
        deploy(&mut sim, &all);
        assert_eq!(images(&sim, JOB), ["1"], "{mode:?}");
        end(&mut sim, (JOB, 1), TaskState::Complete);
        deploy(&mut sim, &all[..1]);
        assert_eq!(sim.state.services().count(), 1, "{mode:?}");
    }
}

#[test]
fn during_a_migration_the_old_version_restarts_and_the_new_one_never_starts() {
    for mode in &MODES {
        let files = |job, app| {
            let mut all = shop(mode, ["db", job, app]);
            all[2].task.container.mounts.push(model::spec::Mount {
                kind: model::spec::MountKind::Bind {
                    source: "/srv/app".into(),
                    propagation: String::new(),
                    non_recursive: false,
                    create_source: false,
                },
                target: "/data".into(),
                read_only: false,
            });
            all
        };
        let mut sim = deployed(&files("exit", "old"));
        deploy(&mut sim, &files("2", "new"));
        end(&mut sim, ("shop_app", 1), TaskState::Failed);
        scale(&mut sim, "shop_app", 2);
        sim.run(20);
        assert_eq!(images(&sim, "shop_app"), ["old", "old"], "{mode:?}");
        end(&mut sim, (JOB, 1), TaskState::Complete);
        sim.run(40);
        assert_eq!(images(&sim, "shop_app"), ["new", "new"], "{mode:?}");
    }
}

#[test]
fn the_next_migration_does_not_release_the_version_of_a_failed_one() {
    for mode in &MODES {
        let files = |job, app| {
            let mut all = shop(mode, ["db", job, app]);
            all[2].mode = ServiceMode::Replicated { replicas: 3 };
            all
        };
        let mut sim = deployed(&files("1", "bad"));
        end(&mut sim, (JOB, 1), TaskState::Failed);
        deploy(&mut sim, &files("2", "good"));
        end(&mut sim, (JOB, 1), TaskState::Complete);
        // No task serves, so all slots change before the watch of the first has ended.
        for _ in 0..4 {
            sim.run(1);
            assert!(!images(&sim, "shop_app").contains(&"bad"), "{mode:?}");
        }
        assert_eq!(images(&sim, "shop_app"), ["good"; 3], "{mode:?}");
    }
}

fn steer(sim: &mut Sim, name: &str, how: Steer) {
    sim.admit(admit::steer_rollout(&sim.state, name, None, how, sim.now));
}

#[test]
fn a_paused_rollout_holds_the_version_of_a_failed_migration_until_it_goes_on() {
    for mode in &MODES {
        let mut sim = deployed(&shop(mode, ["db", "1", "bad"]));
        end(&mut sim, (JOB, 1), TaskState::Failed);
        // The record outlives a further deploy.
        deploy(&mut sim, &shop(mode, ["db", "2", "other"]));
        deploy(&mut sim, &shop(mode, ["db", "2", "good"]));
        steer(&mut sim, "shop_app", Steer::Pause);
        end(&mut sim, (JOB, 1), TaskState::Complete);
        sim.run(60);
        assert!(images(&sim, "shop_app").is_empty(), "{mode:?}");
        steer(&mut sim, "shop_app", Steer::Resume);
        sim.run(20);
        assert_eq!(images(&sim, "shop_app"), ["good"], "{mode:?}");
    }
}

#[test]
fn a_paused_rollout_does_not_hold_a_version_that_had_run() {
    for mode in &MODES {
        let mut sim = deployed(&shop(mode, ["db", "1", "old"]));
        end(&mut sim, (JOB, 1), TaskState::Complete);
        sim.run(20);
        deploy(&mut sim, &shop(mode, ["db", "2", "new"]));
        steer(&mut sim, "shop_app", Steer::Pause);
        end(&mut sim, (JOB, 1), TaskState::Complete);
        end(&mut sim, ("shop_app", 1), TaskState::Failed);
        sim.run(60);
        assert!(service(&sim, "shop_app").unstarted_versions.is_empty());
        assert_eq!(images(&sim, "shop_app"), ["old"], "{mode:?}");
    }
}

#[test]
fn a_version_whose_migration_has_completed_is_not_held_although_it_still_pulls() {
    for mode in &MODES {
        let mut sim = deployed(&shop(mode, ["db", "1", "slow"]));
        end(&mut sim, (JOB, 1), TaskState::Complete);
        sim.run(1);
        deploy(&mut sim, &shop(mode, ["db", "2", "new"]));
        assert_eq!(service(&sim, "shop_app").unstarted_versions, [2], "{mode:?}");
    }
}

#[test]
fn a_slot_whose_old_task_still_stops_gets_its_successor_in_spite_of_the_next_deploy() {
    for (mode, replicas, next) in [(0, 2, "next"), (0, 1, "next"), (1, 1, "next"), (1, 1, "new")] {
        let files = |job, app| {
            let mut all = shop(&MODES[mode], ["db", job, app]);
            all[2].mode = ServiceMode::Replicated { replicas };
            all[2].update.order = UpdateOrder::StopFirst;
            all
        };
        let mut sim = deployed(&files("exit", "old"));
        deploy(&mut sim, &files("2", "new"));
        end(&mut sim, (JOB, 1), TaskState::Complete);
        let mut wanted = vec!["old"; replicas as usize - 1];
        for _ in 0..10 {
            sim.settle();
            if images(&sim, "shop_app") == wanted {
                break;
            }
            sim.agents();
        }
        assert_eq!(images(&sim, "shop_app"), wanted);
        deploy(&mut sim, &files("3", next));
        assert_eq!(images(&sim, JOB), ["3"]);
        let mut serving = images(&sim, "shop_app");
        serving.sort_unstable();
        wanted.insert(0, "new");
        assert_eq!(serving, wanted, "{mode} {replicas} {next}");
    }
}

#[test]
fn a_rollback_waits_for_its_migration_also_if_no_task_shows_that_its_version_has_run() {
    let mut sim = deployed(&shop(&MODES[1], ["db", "1", "old"]));
    complete_migration(&mut sim);
    deploy(&mut sim, &shop(&MODES[1], ["db", "2", "new"]));
    complete_migration(&mut sim);
    let is_old = |object: &Object| matches!(object, Object::Task(t) if t.spec.container.image == "old");
    sim.reopen(|object| Some(object).filter(|object| !is_old(object)));
    roll_migration_back(&mut sim);
    sim.admit(admit::rollback_service(
        &sim.state, "shop_app", None, None, sim.now,
    ));
    sim.run(20);
    assert!(images(&sim, "shop_app").is_empty());
    steer(&mut sim, "shop_app", Steer::Pause);
    sim.run(20);
    assert!(images(&sim, "shop_app").is_empty());
    steer(&mut sim, "shop_app", Steer::Resume);
    complete_migration(&mut sim);
    assert_eq!(images(&sim, "shop_app"), ["old"]);
}

#[test]
fn two_migrations_that_are_restarted_together_keep_their_order() {
    let [db, job, mut app] = shop(&MODES[1], ["db", "1", "app"]);
    let mut seed = job.clone();
    seed.name = "shop_seed".into();
    seed.task.depends_on = app.task.depends_on.clone();
    app.task.depends_on[0].service = seed.name.clone();
    let mut sim = deployed(&[db, job, seed, app]);
    complete_migration(&mut sim);
    assert_eq!(images(&sim, "shop_seed"), ["1"]);
    let both = [JOB.to_owned(), "shop_seed".to_owned()];
    sim.admit(admit::switch_services(
        &sim.state,
        &both,
        Switch::Restart,
        sim.now,
    ));
    sim.run(20);
    assert_eq!(images(&sim, JOB), ["1"]);
    assert!(images(&sim, "shop_seed").is_empty());
    complete_migration(&mut sim);
    assert_eq!(images(&sim, "shop_seed"), ["1"]);
}

#[test]
fn a_version_that_waits_during_the_upgrade_of_the_cluster_is_held_afterwards() {
    let mut sim = deployed(&shop(&MODES[1], ["db", "1", "bad"]));
    end(&mut sim, (JOB, 1), TaskState::Failed);
    deploy(&mut sim, &shop(&MODES[1], ["db", "2", "good"]));
    steer(&mut sim, "shop_app", Steer::Pause);
    let as_stored = Service {
        unstarted_versions: Vec::new(),
        ..service(&sim, "shop_app").clone()
    };
    sim.commit(Txn {
        actions: vec![Action::Put(Object::Service(as_stored.into()))],
        ..Txn::default()
    });
    sim.write_at(Level::new(8));
    sim.commit(conversion(&sim.state, sim.now));
    complete_migration(&mut sim);
    assert!(images(&sim, "shop_app").is_empty());
    steer(&mut sim, "shop_app", Steer::Resume);
    sim.run(20);
    assert_eq!(images(&sim, "shop_app"), ["good"]);
}

/// Changes the image of one service, as `service update` does, and lets 20 s pass.
fn update_alone(sim: &mut Sim, name: &str, image: &str) {
    let mut spec = (*service(sim, name).spec).clone();
    spec.task.container.image = image.into();
    sim.admit(admit::update_service(&sim.state, name, None, spec, sim.now));
    sim.run(20);
}

/// Ends the running attempt of the migration, and lets 20 s pass.
fn complete_migration(sim: &mut Sim) {
    end(sim, (JOB, 1), TaskState::Complete);
    sim.run(20);
}

fn roll_migration_back(sim: &mut Sim) {
    sim.admit(admit::rollback_service(&sim.state, JOB, None, None, sim.now));
    sim.run(20);
}

#[test]
fn a_version_that_has_served_is_not_held_after_its_tasks_are_forgotten() {
    let mut sim = deployed(&shop(&MODES[1], ["db", "1", "app"]));
    complete_migration(&mut sim);
    scale(&mut sim, "shop_app", 0);
    sim.run(20);
    assert!(sim.tasks("shop_app").is_empty());
    update_alone(&mut sim, JOB, "2");
    scale(&mut sim, "shop_app", 1);
    end(&mut sim, (JOB, 1), TaskState::Failed);
    roll_migration_back(&mut sim);
    complete_migration(&mut sim);
    assert_eq!(images(&sim, "shop_app"), ["app"]);
}

#[test]
fn a_version_without_replicas_is_not_released_by_the_migration_before_its_own() {
    let mut sim = deployed(&shop(&MODES[1], ["db", "1", "old"]));
    complete_migration(&mut sim);
    scale(&mut sim, "shop_app", 0);
    update_alone(&mut sim, "shop_app", "new");
    update_alone(&mut sim, JOB, "2");
    end(&mut sim, (JOB, 1), TaskState::Failed);
    scale(&mut sim, "shop_app", 1);
    roll_migration_back(&mut sim);
    complete_migration(&mut sim);
    assert!(images(&sim, "shop_app").is_empty());
}

#[test]
fn a_restart_after_the_rollback_of_a_migration_releases_nothing() {
    let files = |job| {
        let [db, job, mut app] = shop(&MODES[1], ["db", job, "app"]);
        let mut cache = spec("slow", 1);
        cache.name = "shop_cache".into();
        app.task.depends_on[0].restart = true;
        app.task.depends_on.push(Dependency {
            service: cache.name.clone(),
            condition: DependencyCondition::Started,
            ..Dependency::default()
        });
        [db, job, cache, app]
    };
    let mut sim = deployed(&files("1")[..2]);
    end(&mut sim, (JOB, 1), TaskState::Complete);
    deploy(&mut sim, &files("2"));
    complete_migration(&mut sim);
    roll_migration_back(&mut sim);
    complete_migration(&mut sim);
    update_alone(&mut sim, "shop_cache", "cache");
    assert_eq!(images(&sim, "shop_cache"), ["cache"]);
    assert!(images(&sim, "shop_app").is_empty());
}

#[test]
fn no_held_task_outlives_a_rollout_that_goes_on_after_failures() {
    for mode in &MODES {
        let mut sim = deployed(&shop(mode, ["db", "1", "bad"]));
        end(&mut sim, (JOB, 1), TaskState::Failed);
        let mut next = shop(mode, ["db", "2", "slow"]);
        next[2].update.failure_action = model::spec::FailureAction::Continue;
        next[2].update.progress_deadline = Duration::from_secs(60);
        deploy(&mut sim, &next);
        end(&mut sim, (JOB, 1), TaskState::Complete);
        sim.run(120);
        let update = service(&sim, "shop_app").update.as_ref();
        assert_eq!(update.map(|u| u.state), Some(UpdateState::Completed), "{mode:?}");
        let live = sim.tasks("shop_app").into_iter().filter(|t| t.is_live());
        assert_eq!(
            Vec::from_iter(live.map(|t| &*t.spec.container.image)),
            ["slow"],
            "{mode:?}"
        );
    }
}

#[test]
fn a_renamed_migration_waits_for_the_attempt_under_its_earlier_name() {
    for mode in &MODES {
        let mut all = shop(mode, ["db", "1", "app"]);
        let mut sim = deployed(&all);
        all[1].name = "shop_migrate".into();
        all[2].task.depends_on[0].service = "shop_migrate".into();
        deploy(&mut sim, &all);
        assert!(images(&sim, "shop_migrate").is_empty(), "{mode:?}");
        assert_eq!(shown(&sim, "shop_migrate"), WAIT, "{mode:?}");
        sim.follows_changes = true;
        end(&mut sim, (JOB, 1), TaskState::Complete);
        sim.run(5);
        assert_eq!(images(&sim, "shop_migrate"), ["1"], "{mode:?}");
    }
}

#[test]
fn a_slot_that_has_completed_does_not_run_again_after_a_scaling_down_and_up() {
    let mut sim = deployed(&shop(&MODES[0], ["db", "1", "app"]));
    scale(&mut sim, JOB, 2);
    sim.run(5);
    end(&mut sim, (JOB, 2), TaskState::Complete);
    for (replicas, done) in [(1, 0), (2, 1)] {
        scale(&mut sim, JOB, replicas);
        sim.run(5);
        assert_eq!(images(&sim, JOB), ["1"]);
        assert_eq!(service(&sim, JOB).tally(sim.tasks(JOB)), Some((done, replicas)));
    }
}
