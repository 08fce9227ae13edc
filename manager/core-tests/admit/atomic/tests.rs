//! Atomic deploys, and the last good deploy.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use manager_core::admit::atomic::{arm, due_at, give_up, take_back};
use manager_core::admit::{self, Admitted, Refusal, RefusalKind};
use manager_core::deploys;
use manager_core::stacks::way_back;
use manager_core::txn::Txn;
use model::audit::Actor;
use model::object::DeployResult::{Failed, RolledBack, Succeeded};
use model::object::{Key, Kind, Object, TaskStatus};
use model::spec::{
    Dependency, DependencyCondition, FailureAction, FileTarget, Mount, MountKind, RestartCondition,
    SecretRef, SecretSpec, ServiceMode, StackSpec,
};
use model::task_state::TaskState;

use crate::orchestrate::tests::{Sim, spec};

/// The stack of a step `WEB,DB[,OPTION]`, which names two images.
fn files(step: &str) -> StackSpec {
    let words = Vec::from_iter(step.split(','));
    let mut web = spec(words[0], if words.contains(&"three") { 3 } else { 2 });
    let mut db = spec(words[1], u32::from(!words.contains(&"off")));
    (web.name, db.name) = ("shop_web".into(), "shop_db".into());
    (web.update.failure_action, db.update.failure_action) = (FailureAction::Pause, FailureAction::Pause);
    if words.contains(&"guarded") {
        web.update.failure_action = FailureAction::Rollback;
    }
    db.allow_from = words.contains(&"closed").then(|| vec!["shop_web".into()]);
    db.task.container.mounts.push(Mount {
        kind: MountKind::Bind {
            source: "/srv/db".into(),
            propagation: String::new(),
            non_recursive: false,
            create_source: false,
        },
        target: "/data".into(),
        read_only: !words.contains(&"writes"),
    });
    let mut stack = StackSpec {
        namespace: "shop".into(),
        ..StackSpec::default()
    };
    if words.contains(&"job") {
        let image = words.iter().find_map(|word| word.strip_prefix("runs:"));
        let mut job = spec(image.unwrap_or("exit"), 1);
        job.name = "shop_job".into();
        job.mode = ServiceMode::ReplicatedJob {
            completions: 1,
            max_concurrent: 1,
        };
        job.task.restart.condition = RestartCondition::None;
        job.task.container.env = vec![format!("V={}", words[1])];
        db.task.depends_on = vec![Dependency {
            service: job.name.clone(),
            condition: DependencyCondition::Completed,
            ..Dependency::default()
        }];
        stack.services.push(job);
    }
    if words.contains(&"key") {
        stack.secrets.push(SecretSpec {
            name: "shop_key".into(),
            data: words[1].into(),
            ..SecretSpec::default()
        });
        db.task.container.secrets = vec![SecretRef {
            variable: String::new(),
            id: model::SecretId::NIL,
            name: "shop_key".into(),
            target: FileTarget {
                name: "key".into(),
                uid: 0,
                gid: 0,
                mode: 0o444,
            },
        }];
    }
    stack
        .services
        .extend([web, db].into_iter().filter(|s| s.task.container.image != "none"));
    stack
}

impl Sim {
    /// Makes a deploy atomic, with a timeout of one minute.
    pub(crate) fn armed(&self, deploy: Result<Admitted, Refusal>) -> Result<Admitted, Refusal> {
        Ok(arm(
            &self.state,
            deploy?,
            &Actor::default(),
            Some(Duration::from_secs(60)),
            self.now,
        ))
    }
}

/// Each step is a deploy, a scaling `SERVICE=3`, or the target of a rollback. The step after a `brief` one comes before its end.
fn after(script: &str) -> Sim {
    let mut sim = Sim::new(1);
    for step in script.split(' ') {
        let mut decision = match step.parse() {
            Ok(to) => admit::rollback_stack(
                &sim.state,
                "shop",
                Some(model::object::StackPoint::Revision(to)),
                sim.now,
                &mut sim.ids,
            ),
            Err(_) if step.ends_with("=3") => {
                admit::scale_services(&sim.state, &[(step.trim_end_matches("=3").into(), 3)])
            }
            Err(_) => admit::deploy_stack(
                &sim.state,
                files(step),
                step.contains("prune"),
                sim.now,
                &mut sim.ids,
            ),
        };
        if step.ends_with("atomic") {
            decision = sim.armed(decision);
        }
        sim.commit(decision.unwrap().txn);
        let seconds = if step.contains("brief") { 20 } else { 150 };
        for _ in 0..seconds {
            sim.run(1);
            sim.commit(deploys::plan(&sim.state, sim.now).txn);
            let mut results = sim.state.stack("shop").unwrap().results.iter();
            let Some(due) = results.find(|r| due_at(r).is_some_and(|at| at <= sim.now)) else {
                continue;
            };
            let deploy = ("shop", due.revision);
            let back = take_back(&sim.state, deploy, sim.now, &mut sim.ids);
            let back = back.unwrap_or_else(|why| give_up(&sim.state, deploy, Some(why.kind()), sim.now));
            sim.commit(back.txn);
        }
    }
    sim
}

#[test]
fn an_atomic_deploy_goes_back_but_for_data_and_guards() {
    #[rustfmt::skip]
    let rows = [
        ("a,a b,b,atomic", Succeeded, "b,b", ""),
        ("a,a crash,b,atomic", RolledBack, "a,a", "shop_web"),
        ("a,a crash,b,guarded,atomic", RolledBack, "a,a", "shop_web"),
        ("a,a slow,b,atomic", RolledBack, "a,a", "--timeout"),
        ("a,a,writes crash,b,writes,atomic", RolledBack, "a,b", "shop_db (its new version"),
        ("a,a,writes a,crash,writes,atomic", Failed, "a,crash", "shop_db (its new version"),
        ("a,a crash,b,closed,atomic", RolledBack, "a,b", "allow list"),
        ("a,a,job crash,b,job,atomic", RolledBack, "a,b", "shop_job (it is a job), service shop_db (with shop_job)"),
        ("crash,a,atomic", Failed, "crash,a", "no earlier version"),
        ("crash,a slow,a,atomic b,b", Failed, "b,b", "no earlier version that worked"),
        ("a,a slow,a,brief slow,a,atomic", RolledBack, "a,a", ""),
        ("a,a slow,a,brief,atomic crash,a,atomic", RolledBack, "a,a", ""),
        ("a,a slow,a,brief,atomic slow,b,atomic", RolledBack, "a,a", ""),
        ("a,a crash,a crash,b,atomic", RolledBack, "a,a", ""),
        ("a,a,writes slow,b,writes,brief crash,b,writes,atomic", RolledBack, "a,b", "--to 1 shop`: service shop_db"),
        ("a,a a,crash b,none crash,none,atomic", RolledBack, "b,crash", ""),
        ("a,a crash,a none,b slow,b,atomic", Failed, "slow,b", "would undo revision 3"),
        ("a,a a,crash b,crash c,crash,atomic", Failed, "c,crash", "would undo revision 3"),
        ("a,a b,crash c,crash 2 d,crash,atomic", Failed, "d,crash", "would undo revision 4"),
        ("a,a crash,a shop_db=3 slow,b,atomic", RolledBack, "a,a", ""),
        ("a,a slow,a,brief,atomic slow,b", RolledBack, "a,b", "shop_db (a user has changed it since)"),
        ("a,a,writes a,unstartable,writes,atomic", RolledBack, "a,a", "shop_db"),
    ];
    for (script, result, images, cause) in rows {
        let state = after(script).state;
        let record = state
            .stack("shop")
            .unwrap()
            .results
            .iter()
            .rfind(|r| r.is_atomic)
            .unwrap();
        let found = ["shop_web", "shop_db"].map(|name| {
            let service = state.services().find(|s| s.spec.name == name).unwrap();
            service.spec.task.container.image.clone()
        });
        assert_eq!(
            (record.result, found.join(",").as_str()),
            (result, images),
            "{script}: {record:?}"
        );
        assert!(
            record.cause.contains(cause) && !record.may_go_back,
            "{script}: {record:?}"
        );
        assert_eq!(record.way_back.is_empty(), result != RolledBack, "{script}");
    }
}

#[test]
fn an_unchanged_retry_joins_the_revision_of_its_unfinished_services() {
    for (script, retry, revision) in [
        ("a,a slow,b,brief", "slow,b", Some(2)),
        ("a,a slow,a,brief", "none,a", None),
        ("a,a b,a", "b,a", None),
    ] {
        let mut sim = after(script);
        let again = admit::deploy_stack(&sim.state, files(retry), false, sim.now, &mut sim.ids).unwrap();
        assert_eq!(
            deploys::revision_of(&sim.state, &again, sim.now),
            revision,
            "{script}"
        );
    }
}

#[test]
fn a_failed_migration_holds_nothing_back_in_a_rollback_to_a_good_revision() {
    for (script, image) in [("a,a,job a,b,job", "a"), ("a,a,job,runs:crash a,b,job", "b")] {
        let mut sim = after(script);
        let first = Some(model::object::StackPoint::Revision(1));
        let back = admit::rollback_stack(&sim.state, "shop", first, sim.now, &mut sim.ids).unwrap();
        assert_eq!(back.warnings.concat().contains("start anyway"), image == "a");
        sim.commit(with_failing_migration(back.txn, RestartCondition::None));
        sim.run(150);
        assert_eq!(image_of_db(&sim), image, "{script}");

        // A deploy with --no-deps does not wait for it either.
        deploy_without_migration(&mut sim);
        assert_eq!(image_of_db(&sim), "c", "{script}");
    }
}

#[test]
fn no_deps_keeps_the_migration_of_a_rollback_that_completes_at_its_second_try() {
    let mut sim = after("a,a,job a,b,job");
    let first = Some(model::object::StackPoint::Revision(1));
    let back = admit::rollback_stack(&sim.state, "shop", first, sim.now, &mut sim.ids).unwrap();
    sim.commit(with_failing_migration(back.txn, RestartCondition::OnFailure));
    let retry = (0..400).find_map(|_| {
        sim.step_agents();
        sim.settle();
        let tasks = sim.tasks("shop_job");
        let has_failed = tasks.iter().any(|t| t.status.state == TaskState::Failed);
        let retry = tasks.into_iter().find(|t| has_failed && t.is_running())?;
        Some(retry.clone())
    });
    let retry = retry.unwrap();
    let completed = manager_core::txn::Action::TaskStatus {
        node: retry.node.unwrap(),
        task: retry.id,
        status: TaskStatus {
            state: TaskState::Complete,
            ..TaskStatus::new(sim.now)
        },
    };
    sim.commit(Txn {
        actions: vec![completed],
        ..Txn::default()
    });
    sim.run(150);
    deploy_without_migration(&mut sim);
    let db = sim.state.services().find(|s| s.spec.name == "shop_db").unwrap();
    assert_eq!(db.spec.task.depends_on.len(), 1);
    assert_eq!(image_of_db(&sim), "c");
}

fn image_of_db(sim: &Sim) -> &str {
    let task = sim.tasks("shop_db").into_iter().find(|t| t.is_running());
    &task.unwrap().spec.container.image
}

/// A rollback whose old migration refuses the newer data.
fn with_failing_migration(mut rollback: Txn, restart: RestartCondition) -> Txn {
    for action in &mut rollback.actions {
        if let manager_core::txn::Action::Put(Object::Service(job)) = action
            && job.spec.mode.is_job()
        {
            let task = &mut Arc::make_mut(&mut Arc::make_mut(job).spec).task;
            (task.container.image, task.restart.condition) = ("crash".into(), restart);
        }
    }
    rollback
}

/// Deploys the image `c` of the database with `--no-deps`, and lets the rollout end.
fn deploy_without_migration(sim: &mut Sim) {
    let mut hotfix = files("a,c,job");
    let job = hotfix.services.remove(0);
    hotfix.starts = Some(model::spec::Starts {
        kept: vec![job.name],
        skips_dependencies: true,
        ..Default::default()
    });
    let made = admit::deploy_stack(&sim.state, hotfix, false, sim.now, &mut sim.ids);
    sim.admit(made);
    sim.run(150);
}

#[test]
fn a_rollback_excuses_only_a_job_whose_version_it_brings_back() {
    for (script, wanted) in [
        ("a,a,job b,a,job 1", false),
        ("a,a,job a,b,job 1", true),
        ("a,a,job b,a,job b,b,job 2 1", true),
        ("a,a,job a,b,job 1 b,a,job", false),
    ] {
        let state = after(script).state;
        let job = state.services().find(|s| s.spec.name == "shop_job").unwrap();
        assert_eq!(
            manager_core::state::migrations::is_repeated_by_rollback(&state, job),
            wanted,
            "{script}"
        );
    }
}

#[test]
fn a_removed_writer_does_not_return_to_the_data_of_a_later_version() {
    let state = after("a,a,writes slow,b,writes,brief crash,none,prune,atomic").state;
    assert_eq!(state.stack("shop").unwrap().result(3).unwrap().result, RolledBack);
    assert_eq!(state.named(Kind::Service, "shop_db"), None);
}

#[test]
fn a_plain_rollback_skips_what_the_cluster_has_taken_back() {
    for script in [
        "a,a slow,a,brief,atomic slow,a,three",
        "a,a slow,a,brief crash,a,atomic",
    ] {
        let state = after(script).state;
        let target = admit::find_revision(&state, state.stack("shop").unwrap(), None);
        assert_eq!(target.unwrap().number, 1, "{script}");
    }
}

#[test]
fn the_way_back_succeeds_only_if_the_services_that_stay_work() {
    for (script, result) in [
        ("a,a,writes crash,b,writes,atomic", Succeeded),
        ("a,a,writes b,crash,writes,atomic", Failed),
        ("a,a,writes crash,crash,writes,guarded,atomic", Failed),
    ] {
        let state = after(script).state;
        let stack = state.stack("shop").unwrap();
        let last = *stack.result(2).unwrap().way_back.last().unwrap();
        assert_eq!(stack.result(last).unwrap().result, result, "{script}");
    }
}

#[test]
fn the_way_back_keeps_the_scaling_of_a_failed_service() {
    let state = after("a,a crash,a shop_web=3 slow,a,three,atomic").state;
    let web = &state.services().find(|s| s.spec.name == "shop_web").unwrap().spec;
    assert_eq!(
        (web.task.container.image.as_str(), web.mode.replicas()),
        ("a", Some(3))
    );
}

#[test]
fn a_service_without_replicas_does_not_keep_a_late_deploy_from_healing() {
    let mut sim = after("a,a,off");
    let deploy = admit::deploy_stack(&sim.state, files("b,b,off"), false, sim.now, &mut sim.ids).unwrap();
    let armed = arm(
        &sim.state,
        deploy,
        &Actor::default(),
        Some(Duration::from_secs(1)),
        sim.now,
    );
    sim.commit(armed.txn);
    sim.run(2);
    sim.commit(give_up(&sim.state, ("shop", 2), None, sim.now).txn);
    let result = |sim: &Sim| sim.state.stack("shop").unwrap().result(2).unwrap().result;
    assert_eq!(result(&sim), Failed);
    sim.run(60);
    sim.commit(deploys::plan(&sim.state, sim.now).txn);
    assert_eq!(result(&sim), Succeeded);
}

#[test]
fn the_way_back_runs_no_job() {
    let runs = |script| {
        let state = after(script).state;
        let job = state.services().find_map(|s| s.job.as_ref()).unwrap();
        job.runs.len()
    };
    assert_eq!(runs("a,a,job crash,b,job,atomic"), runs("a,a,job b,b,job"));
}

#[test]
fn a_secret_goes_back_unless_its_user_stays() {
    for (script, content, note) in [
        ("a,a,key crash,b,key,atomic", b"a", "earlier content: shop_key"),
        (
            "a,a,key,writes crash,b,key,writes,atomic",
            b"b",
            ", secret shop_key",
        ),
    ] {
        let state = after(script).state;
        let used = state
            .services()
            .find_map(|s| s.spec.task.secrets().next())
            .unwrap()
            .id;
        assert_eq!(state.secret(used).unwrap().spec.data, content, "{script}");
        assert_eq!(
            state.named(Kind::Secret, "shop_key"),
            Some(Key::Secret(used)),
            "{script}"
        );
        let record = state.stack("shop").unwrap().result(2).unwrap();
        assert!(
            record.result == RolledBack && record.cause.contains(note),
            "{record:?}"
        );
    }
}

#[test]
fn a_refused_rollback_is_not_repeated_and_quotes_no_refusal() {
    let mut sim = after("a,a");
    let deploy = admit::deploy_stack(&sim.state, files("slow,a"), false, sim.now, &mut sim.ids);
    sim.commit(sim.armed(deploy).unwrap().txn);
    sim.run(61);
    sim.commit(give_up(&sim.state, ("shop", 2), Some(RefusalKind::InUse), sim.now).txn);
    let record = sim.state.stack("shop").unwrap().result(2).unwrap();
    let end = "fits the cluster: see `rswarm stack rollback --dry-run --to 1 shop`";
    assert!(record.cause.ends_with(end), "{record:?}");
    assert_eq!((record.result, due_at(record)), (Failed, None));
}

#[test]
fn the_last_good_deploy_is_whole_and_older_than_the_present_version() {
    for (script, good) in [
        ("a,a", None),
        ("a,a b,a b,a,three", Some(1)),
        ("a,a b,a b,a,three 2", Some(1)),
        ("a,a b,a 1", Some(1)),
        ("a,a b,a crash,a,atomic", Some(4)),
        ("a,a,writes crash,b,writes,atomic", Some(3)),
        ("a,a,writes crash,b,writes,atomic c,b,writes", Some(3)),
        ("a,a,writes b,crash,writes,atomic", Some(1)),
        ("a,a crash,a crash,b c,c", Some(1)),
        ("crash,a a,a b,a", Some(2)),
    ] {
        let state = after(script).state;
        assert_eq!(
            way_back::last_good(&state, state.stack("shop").unwrap()),
            good,
            "{script}"
        );
    }
}

#[test]
fn a_deploy_warns_of_an_older_image_on_newer_data() {
    for (script, step, warns) in [
        ("a,a,writes b,b,writes", "a,a,writes", true),
        ("a,a,writes b,b,writes", "a,c,writes", false),
        ("a,a,writes b,b,writes 1", "b,b,writes", false),
        ("a,a,job a,a,job,runs:b", "a,a,job", true),
    ] {
        let mut sim = after(script);
        let next = admit::deploy_stack(&sim.state, files(step), false, sim.now, &mut sim.ids);
        let said = next.unwrap().warnings.concat();
        assert_eq!(said.contains("returns to the image"), warns, "{script} {step}");
    }
}

#[test]
fn a_doubtful_rollback_warns() {
    for (script, text) in [
        (
            "a,a b,a b,a,three",
            "replicas: `rswarm stack rollback --to good shop`",
        ),
        ("a,a crash,a b,a", "did not succeed"),
        ("a,a,writes b,a,writes b,b,writes", "data in /srv/db"),
    ] {
        let state = after(script).state;
        let warnings = way_back::warnings(&state, state.stack("shop").unwrap(), 2);
        assert!(
            matches!(&warnings[..], [only] if only.contains(text)),
            "{script}: {warnings:?}"
        );
    }
}

#[test]
fn scaling_a_failed_database_to_zero_neither_heals_its_deploy_nor_brings_its_old_image_back() {
    let mut sim = after("a,a,writes a,crash,writes,atomic");
    for replicas in [0, 1] {
        sim.admit(admit::scale_services(&sim.state, &[("shop_db".into(), replicas)]));
        sim.run(30);
        sim.commit(deploys::plan(&sim.state, sim.now).txn);
        assert_ne!(
            sim.state.stack("shop").unwrap().result(2).unwrap().result,
            Succeeded
        );
    }
    let tasks = sim
        .state
        .tasks()
        .filter(|t| t.service_name == "shop_db" && t.desired != model::task_state::DesiredState::Remove);
    let images = BTreeSet::from_iter(tasks.map(|t| t.spec.container.image.as_str()));
    assert_eq!(images, BTreeSet::from(["crash"]));
}

#[test]
fn a_stop_does_not_heal_an_atomic_deploy_that_has_stayed() {
    let mut sim = after("a,a,writes a,crash,writes,atomic");
    sim.admit(admit::switch_services(
        &sim.state,
        &["shop_db".into()],
        admit::Switch::Stop,
        sim.now,
    ));
    sim.run(30);
    sim.commit(deploys::plan(&sim.state, sim.now).txn);
    assert_eq!(sim.state.stack("shop").unwrap().result(2).unwrap().result, Failed);
}

#[test]
fn a_stopped_migration_holds_nothing_back_after_a_rollback() {
    let mut sim = after("a,a,job a,b,job");
    let job = sim.state.services().find(|s| s.spec.name == "shop_job").unwrap();
    let mut scratch = manager_core::state::Scratch::new(&sim.state);
    scratch.edit_service(job.id, |s| s.is_stopped = true);
    sim.commit(scratch.into_txn());
    let first = Some(model::object::StackPoint::Revision(1));
    let back = admit::rollback_stack(&sim.state, "shop", first, sim.now, &mut sim.ids).unwrap();
    assert!(back.warnings.concat().contains("shop_job stays stopped"));
    sim.commit(back.txn);
    sim.run(150);
    let db = sim.state.services().find(|s| s.spec.name == "shop_db").unwrap();
    let task = sim
        .state
        .tasks_of_service(db.id)
        .find(|t| t.is_running())
        .unwrap();
    assert_eq!(task.spec.container.image, "a");
}
