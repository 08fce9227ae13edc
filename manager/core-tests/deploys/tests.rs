//! The results of deploys, alone and when they meet.

use std::time::Duration;

use manager_core::admit::{self, Steer};
use manager_core::deploys::{open, phrases, plan};
use manager_core::txn::Action;
use model::object::DeployResult::{Failed, Paused, RolledBack, Running, Succeeded, Superseded};
use model::object::{DeployResult, Object};
use model::spec::{FailureAction, RestartCondition, ServiceMode, StackSpec};

use crate::orchestrate::tests::{Sim, spec};

/// Takes the steps of a script. A word that is no command deploys that image.
fn after(script: &str) -> Sim {
    let mut sim = Sim::new(2);
    let (mut replicas, mut action, mut is_job) = (2, FailureAction::Pause, false);
    for step in script.split(' ') {
        let (state, now) = (sim.state.clone(), sim.now);
        let mut decision = None;
        match step {
            "wait" => (0..90).for_each(|_| second(&mut sim)),
            "unseen" => sim.run(90),
            "judge" => decision = Some(Ok(plan(&state, now))),
            "job" => is_job = true,
            "three" => replicas = 3,
            "guarded" => action = FailureAction::Rollback,
            "back" => decision = Some(admit::rollback_stack(&state, "shop", None, now, &mut sim.ids)),
            "pause" => decision = Some(admit::steer_rollout(&state, "shop_web", None, Steer::Pause, now)),
            "resume" => decision = Some(admit::steer_rollout(&state, "shop_web", None, Steer::Resume, now)),
            image => {
                let mut web = spec(image, replicas);
                (web.name, web.update.failure_action) = ("shop_web".into(), action);
                web.update.progress_deadline = Duration::from_secs(80);
                if is_job {
                    web.mode = ServiceMode::ReplicatedJob {
                        completions: 1,
                        max_concurrent: 0,
                    };
                    web.task.restart.condition = RestartCondition::None;
                    (web.update, web.rollback) = Default::default();
                }
                let stack = StackSpec {
                    namespace: "shop".into(),
                    services: vec![web],
                    ..StackSpec::default()
                };
                decision = Some(admit::deploy_stack(&state, stack, false, now, &mut sim.ids));
            }
        }
        if let Some(decision) = decision {
            sim.commit(decision.unwrap().txn);
        }
    }
    sim
}

fn second(sim: &mut Sim) {
    sim.run(1);
    let txn = plan(&sim.state, sim.now).txn;
    let is_small = |action: &Action| matches!(action, Action::Put(Object::Stack(s)) if s.history.is_empty());
    assert!(txn.actions.iter().all(is_small));
    sim.commit(txn);
    assert!(plan(&sim.state, sim.now).txn.is_empty());
}

#[test]
fn each_revision_gets_its_own_result() {
    let rows: &[(&str, &[DeployResult])] = &[
        ("a wait a", &[Succeeded]),
        ("a unseen b", &[Succeeded, Running]),
        ("a b wait", &[Superseded, Succeeded]),
        ("a three a wait", &[Succeeded, Succeeded]),
        ("job crash wait crash judge", &[Running]),
        ("job crash wait crash judge wait", &[Failed]),
        ("slow wait", &[Failed]),
        ("crash wait a wait", &[Failed, Succeeded]),
        ("a wait crash wait", &[Succeeded, Failed]),
        ("a wait b back wait", &[Succeeded, RolledBack, Succeeded]),
        ("a wait b wait back", &[Succeeded, Succeeded, Running]),
        ("guarded a wait crash wait", &[Succeeded, RolledBack, Succeeded]),
        ("a wait b pause wait", &[Succeeded, Paused]),
        ("a wait b pause wait resume wait", &[Succeeded, Succeeded]),
    ];
    for (script, wanted) in rows {
        let sim = after(script);
        let results = &sim.state.stack("shop").unwrap().results;
        assert_eq!(
            Vec::from_iter(results.iter().map(|r| r.result)),
            *wanted,
            "{script}"
        );
    }
}

#[test]
fn a_continued_revision_opens_its_result_again() {
    let mut sim = Sim::new(2);
    for (name, awaited) in [("shop_web", 1), ("shop_db", 2)] {
        let mut service = spec("a", 1);
        service.name = name.into();
        service
            .labels
            .insert(model::spec::STACK_LABEL.into(), "shop".into());
        let mut txn = admit::create_service(&sim.state, service, sim.now, &mut sim.ids)
            .unwrap()
            .txn;
        admit::join_docker_deploy(&sim.state, &mut txn, 7, sim.now);
        sim.commit(txn);
        let results = sim.state.stack("shop").unwrap().results.iter();
        assert_eq!(
            Vec::from_iter(results.map(|r| (r.revision, r.result, r.awaited.len()))),
            [(1, Running, awaited)]
        );
        (0..20).for_each(|_| second(&mut sim));
        assert_eq!(open(&sim.state).count(), 0);
    }
}

#[test]
fn the_history_names_versions_and_replicas() {
    let sim = after("app:1.4 three app:1.5");
    let stack = sim.state.stack("shop").unwrap();
    let changes = manager_core::stacks::changes_by_revision(&sim.state, stack);
    assert_eq!(
        phrases(stack, 2, &changes[1]),
        ["web 1.4 → 1.5 and 2 → 3 replicas"]
    );
}
