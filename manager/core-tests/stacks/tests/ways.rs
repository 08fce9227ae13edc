//! The same stack through other tools: single calls, retries and separately created secrets.

use model::spec::{Mount, MountKind, Platform, RestartCondition, STACK_LABEL};

use super::*;

#[test]
fn platforms_are_stored_and_replace_a_task_only_if_they_exclude_its_node() {
    let live_tasks = |sim: &Sim| {
        let live = sim.tasks("shop_db").into_iter().filter(|task| task.is_live());
        Vec::from_iter(live.map(|task| task.id))
    };
    for (os, is_kept) in [("", true), ("windows", false)] {
        let mut sim = running();
        let first = live_tasks(&sim);
        let platform = Platform {
            os: os.into(),
            arch: String::new(),
        };
        for platforms in [vec![platform], Vec::new()] {
            sim.changes_service("shop_db", |spec| {
                spec.task.placement.platforms.clone_from(&platforms)
            });
            assert_eq!(sim.spec_of("shop_db").task.placement.platforms, platforms, "{os}");
            let fits = is_kept || platforms.is_empty();
            assert!(live_tasks(&sim) != first || fits, "{os}");
            assert!(live_tasks(&sim) == first || !is_kept, "{os}");
        }
    }
    let (mut sim, mut stack) = (Sim::new(2), shop("one", "first"));
    stack.services[1].task.placement.platforms = vec![Platform::default()];
    sim.deploys(stack, false);
    assert_eq!(told(&sim.deploys(shop("one", "first"), false)), "");
}

#[test]
fn a_repeated_deploy_runs_only_a_failed_job_again() {
    for (image, runs) in [("exit", 1), ("crash", 4)] {
        let (mut sim, mut stack) = (Sim::new(2), shop("one", "first"));
        let job = &mut stack.services[0];
        job.mode = ServiceMode::ReplicatedJob {
            completions: 1,
            max_concurrent: 0,
        };
        job.task.container.image = image.into();
        job.task.restart.condition = RestartCondition::None;
        (job.update, job.rollback) = Default::default();
        sim.deploys(stack.clone(), false);
        sim.deploys(stack, false);
        sim.changes_service("shop_web", |_| {});
        sim.changes_service("shop_web", |spec| spec.is_confined = true);
        let job = sim.state.services().find_map(|s| s.job.as_ref()).unwrap();
        assert_eq!(job.iteration, runs, "{image}");
    }
}

#[test]
fn a_separately_created_secret_stays_until_a_file_has_declared_it() {
    let mut sim = running();
    let next = SecretSpec {
        name: "shop_next".into(),
        data: "k".into(),
        labels: [(STACK_LABEL.to_owned(), "shop".to_owned())].into(),
        ..SecretSpec::default()
    };
    let created = admit::create_file::<SecretId, true>(&sim.state, next.clone(), sim.now, &mut sim.ids);
    sim.finishes(created);
    assert_eq!(told(&sim.deploys(shop("one", "first"), true)), "");
    let down = told(&admit::take_down_manifests(&sim.state, "shop", &[]).unwrap());
    assert!(down.contains("-key") && !down.contains("-next"), "{down}");
    let mut declaring = shop("one", "first");
    declaring.secrets.push(next);
    sim.deploys(declaring, true);
    assert_eq!(told(&sim.deploys(shop("one", "first"), true)), "-next");
}

#[test]
fn a_rollback_brings_back_no_source_that_was_rolled_back() {
    let mut sim = Sim::new(2);
    for image in ["good", "missing", "third"] {
        let mut stack = shop("one", "first");
        stack.services[0].task.container.image = image.into();
        stack.services[0].update.failure_action = FailureAction::Rollback;
        stack.source = Some(std::sync::Arc::new(model::spec::StackSource {
            files: [("shop.yml".to_owned(), image.to_owned())].into(),
            ..Default::default()
        }));
        sim.deploys(stack, false);
        sim.run(30);
    }
    assert_eq!(sim.goes_back(None), "~web");
    assert_eq!(
        sim.state.stack("shop").unwrap().source().unwrap().files["shop.yml"],
        "good"
    );
}

#[test]
fn a_rollback_takes_back_the_calls_of_one_docker_deploy() {
    for (id, user, service, pause, undone) in [
        (7, "ann", "shop_db", 15, "~db ~web"),
        (8, "ann", "shop_db", 15, "~db"),
        (7, "bob", "shop_db", 15, "~db"),
        (7, "ann", "shop_db", 301, "~db"),
        (7, "ann", "shop_web", 15, "~web"),
    ] {
        let mut sim = running();
        for (id, user, name) in [(7, "ann", "shop_web"), (id, user, service)] {
            let mut spec = sim.spec_of(name);
            spec.task.container.args.push("x".into());
            let update = admit::update_service(&sim.state, name, None, spec, sim.now);
            let mut update = update.unwrap().signed(user, sim.now);
            admit::join_docker_deploy(&sim.state, &mut update.txn, id, sim.now);
            sim.admit(Ok(update));
            let stack = sim.state.stack("shop").unwrap();
            let result = stack.results.last().unwrap();
            assert!(result.is_open() && result.revision == stack.history.last().unwrap().number);
            sim.run(pause);
        }
        assert_eq!(sim.causes().len(), if undone == "~db ~web" { 2 } else { 3 });
        assert_eq!(sim.goes_back(None), undone);
    }
}

#[test]
fn only_another_spec_outdates_what_a_docker_deploy_has_read() {
    let version = |sim: &Sim| {
        let web = sim.state.services().find(|s| s.spec.name == "shop_web");
        web.unwrap().meta.version
    };
    for id in [0, 7] {
        let mut sim = running();
        let mut reads = Vec::new();
        for name in ["shop_web", "shop_db"] {
            reads.push(version(&sim));
            let mut spec = sim.spec_of(name);
            spec.task.container.args.push("x".into());
            let update = admit::update_service(&sim.state, name, None, spec, sim.now);
            let mut update = update.unwrap().signed("ann", sim.now);
            admit::join_docker_deploy(&sim.state, &mut update.txn, id, sim.now);
            sim.admit(Ok(update));
        }
        sim.run(15);
        assert!(reads[1] < version(&sim), "the rollout writes the service");
        let same = |read| admit::version_of_same_spec(&sim.state, "shop_web", read);
        assert_eq!(
            [reads[0], reads[1], u64::MAX].map(same),
            [None, Some(version(&sim)), None],
            "{id}"
        );
    }
}

#[test]
fn a_new_image_that_may_go_back_by_itself_warns_of_its_data() {
    for (action, at, image, warns) in [
        (FailureAction::Rollback, 1, "b", true),
        (FailureAction::Rollback, 1, "a", false),
        (FailureAction::Rollback, 0, "b", false),
        (FailureAction::Pause, 1, "b", false),
    ] {
        let (mut sim, mut stack) = (Sim::new(2), shop("one", "first"));
        let db = &mut stack.services[1];
        db.task.container.mounts.push(Mount {
            kind: MountKind::Bind {
                source: "/srv/db".into(),
                propagation: String::new(),
                non_recursive: false,
                create_source: false,
            },
            target: "/data".into(),
            read_only: false,
        });
        sim.deploys(stack.clone(), false);
        let changed = &mut stack.services[at];
        changed.update.failure_action = action;
        changed.task.container.image = image.into();
        changed.task.container.args.push("x".into());
        let said = sim.tries(stack, false).unwrap().warnings.concat();
        assert_eq!(
            said.contains("does not go back"),
            warns,
            "{action:?} {at} {image}"
        );
    }
}
