//! Atomic deploys, and the last good deploy.

use model::object::DeployResult::{Failed, RolledBack, Succeeded};
use model::spec::{FailureAction, Mount, MountKind};

use super::*;
use crate::orchestrate::tests::{Sim, spec};
use crate::{admit, deploys};

/// The stack of a step `WEB,DB[,OPTION]`, which names two images.
fn files(step: &str) -> StackSpec {
    let words = Vec::from_iter(step.split(','));
    let mut web = spec(words[0], if words.contains(&"three") { 3 } else { 2 });
    let mut db = spec(words[1], 1);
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
    StackSpec {
        namespace: "shop".into(),
        services: vec![web, db],
        ..StackSpec::default()
    }
}

/// Each step is a deploy, or the target of a rollback.
fn after(script: &str) -> Sim {
    let mut sim = Sim::new(1);
    sim.write_at(Level::OURS);
    for step in script.split(' ') {
        let mut decision = match step.parse() {
            Ok(to) => admit::rollback_stack(
                &sim.state,
                "shop",
                Some(StackPoint::Revision(to)),
                sim.now,
                &mut sim.ids,
            ),
            Err(_) => admit::deploy_stack(&sim.state, files(step), false, sim.now, &mut sim.ids),
        };
        if step.ends_with("atomic") {
            decision = arm(
                &sim.state,
                decision.unwrap(),
                &Actor::default(),
                Some(Duration::from_secs(60)),
                sim.now,
            );
        }
        sim.commit(decision.unwrap().txn);
        let deploy = (
            "shop",
            sim.state.stack("shop").unwrap().history.last().unwrap().number,
        );
        for _ in 0..150 {
            sim.run(1);
            sim.commit(deploys::plan(&sim.state, sim.now).txn);
            let back = take_back(&sim.state, deploy, sim.now, &mut sim.ids);
            let back = back.unwrap_or_else(|why| give_up(&sim.state, deploy, &why.to_string(), sim.now));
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
        ("crash,a,atomic", Failed, "crash,a", "no earlier version"),
        ("crash,a slow,a,atomic b,b", RolledBack, "b,b", ""),
    ];
    for (script, result, images, cause) in rows {
        let state = after(script).state;
        let record = state
            .stack("shop")
            .unwrap()
            .results
            .iter()
            .find(|r| r.is_atomic)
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
fn the_last_good_deploy_is_whole_and_older_than_the_present_version() {
    for (script, good) in [
        ("a,a", None),
        ("a,a b,a b,a,three", Some(1)),
        ("a,a b,a b,a,three 2", Some(1)),
        ("a,a b,a 1", Some(1)),
        ("a,a b,a crash,a,atomic", Some(2)),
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
