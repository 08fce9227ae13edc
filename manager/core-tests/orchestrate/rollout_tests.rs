//! Rollouts with pauses, canaries and deadlines, and the history of specs.

use manager_core::admit::Steer;
use model::fields::EncodedSize;
use model::object::{REVISIONS_BYTES, REVISIONS_MAX, SlotKey};
use model::spec::{Autoscale, MONITOR};

use super::*;

impl Sim {
    fn steer(&mut self, steer: Steer) -> Result<(), String> {
        let made = admit::steer_rollout(&self.state, "web", None, steer, self.now);
        let made = made.map_err(|r| r.to_string())?;
        self.admit(Ok(made));
        Ok(())
    }

    fn back_to(&mut self, to: Option<u64>) -> Result<(), String> {
        let made = admit::rollback_service(&self.state, "web", None, to, self.now);
        self.admit(Ok(made.map_err(|r| r.to_string())?));
        Ok(())
    }

    fn message(&self) -> String {
        self.web()
            .update
            .as_ref()
            .map(|u| u.message.clone())
            .unwrap_or_default()
    }

    /// For each slot that the rollout changed, in their order: whole seconds from the start of the new task before it to
    /// the creation of its own new task.
    fn gaps(&self) -> Vec<u64> {
        let mut new = self.tasks("web");
        new.retain(|t| t.spec_version == self.web().spec_version);
        new.sort_by_key(|t| t.id);
        let mut slots = BTreeSet::new();
        new.retain(|t| slots.insert(t.slot));
        let wait = |pair: &[&Task]| Some(pair[1].meta.created_at.since(pair[0].running_at?).as_secs());
        new.windows(2).filter_map(wait).collect()
    }

    /// Checks that the rollout completed when its last task had run for the default time.
    fn assert_watched_to_the_end(&self, name: &str) {
        let last = self.running().iter().filter_map(|t| t.running_at).max();
        let completed = self.web().update.as_ref().and_then(|u| u.completed_at);
        assert_eq!(completed, Some(last.expect(name) + MONITOR), "{name}");
    }
}

#[test]
fn by_default_only_the_first_group_makes_the_others_wait() {
    type Row = (&'static str, fn(&mut ServiceSpec), [u64; 5]);
    let rows: [Row; 8] = [
        ("the defaults", |_| {}, [5, 0, 0, 0, 0]),
        ("5s are set", |s| s.update.monitor = Some(MONITOR), [5; 5]),
        ("groups of two", |s| s.update.parallelism = 2, [0, 5, 0, 0, 0]),
        ("all at once", |s| s.update.parallelism = 0, [0; 5]),
        (
            "start-first",
            |s| s.update.order = UpdateOrder::StartFirst,
            [5, 0, 0, 0, 0],
        ),
        (
            "a global service",
            |s| s.mode = ServiceMode::Global,
            [5, 0, 0, 0, 0],
        ),
        (
            "a short delay",
            |s| s.update.delay = Duration::from_secs(2),
            [7, 2, 2, 2, 2],
        ),
        (
            "a delay beyond the watch",
            |s| s.update.delay = Duration::from_secs(8),
            [13, 8, 8, 8, 8],
        ),
    ];
    for (name, set, waits) in rows {
        let mut sim = Sim::new(6);
        let mut web = spec("a", 6);
        set(&mut web);
        sim.create(web);
        sim.update(image("b"));
        sim.run(70);
        assert_eq!(sim.gaps(), waits, "{name}");
        sim.assert_watched_to_the_end(name);
    }
}

#[test]
fn a_rollback_has_its_own_monitor_time() {
    for (monitor, waits) in [(None, [5, 0, 0]), (Some(MONITOR), [5, 5, 5])] {
        let mut sim = Sim::new(2);
        let mut web = spec("a", 4);
        (web.update.monitor, web.rollback.monitor) = (Some(Duration::ZERO), monitor);
        sim.create(web);
        sim.update(image("b"));
        sim.run(20);
        sim.back_to(None).expect("there is an earlier spec");
        sim.run(40);
        assert_eq!(sim.gaps(), waits, "{monitor:?}");
        sim.assert_watched_to_the_end("rollback");
    }
}

#[test]
fn groups_that_did_not_wait_stay_under_watch() {
    use FailureAction::{Continue, Pause, Rollback};
    use UpdateState::{Completed, Paused, RollbackCompleted};
    // The letter b marks a slot whose new task fails after 4 s, and c after 1 s.
    for (name, fates, (action, ratio), state, old) in [
        ("the version always fails", "bbbbbb", (Pause, 0.0), Paused, 5),
        ("the second slot fails", "gbgggg", (Pause, 0.0), Paused, 1),
        ("the last slot fails", "gggggb", (Pause, 0.0), Paused, 0),
        (
            "the last slot causes a rollback",
            "gggggb",
            (Rollback, 0.0),
            RollbackCompleted,
            6,
        ),
        ("the last slot may fail", "gggggb", (Continue, 0.0), Completed, 0),
        (
            "the last slot exceeds the ratio",
            "ggggbb",
            (Pause, 0.2),
            Paused,
            0,
        ),
    ] {
        let mut sim = Sim::new(2);
        let mut web = spec("a", 6);
        (web.update.failure_action, web.update.max_failure_ratio) = (action, ratio);
        web.update.progress_deadline = Duration::from_secs(20);
        sim.create(web);
        sim.update(image(&format!("fates:{fates}")));
        sim.run(70);
        let kept = sim.images().iter().filter(|image| **image == "a").count();
        assert_eq!((sim.rollout(), kept), (Some(state), old), "{name}");
    }
}

#[test]
fn after_an_allowed_failure_each_group_waits_again() {
    let mut sim = Sim::new(2);
    let mut web = spec("a", 6);
    web.update.max_failure_ratio = 0.5;
    web.task.restart.condition = RestartCondition::None;
    sim.create(web);
    sim.update(image("fates:gcgggg"));
    sim.run(60);
    assert_eq!(sim.gaps(), [5, 0, 5, 5, 5]);
}

#[test]
fn promoted_canaries_are_the_first_group() {
    let mut sim = Sim::new(2);
    let mut web = spec("a", 4);
    web.update.canary = 1;
    sim.create(web);
    sim.update(image("b"));
    sim.run(10);
    sim.steer(Steer::Promote).expect("the canary waits");
    sim.run(30);
    assert_eq!(sim.gaps()[1..], [0, 0]);
    sim.assert_watched_to_the_end("promoted");
}

#[test]
fn a_pause_does_not_end_the_watch_of_the_last_slots() {
    let mut sim = Sim::new(2);
    sim.create(spec("a", 3));
    sim.update(image("b"));
    sim.run(11);
    assert_eq!(sim.images().concat(), "bbb");
    sim.steer(Steer::Pause).expect("the last slots are watched");
    sim.steer(Steer::Resume).expect("it is paused");
    sim.run(10);
    sim.assert_watched_to_the_end("resumed");
}

#[test]
fn canaries_wait_for_an_operator() {
    for (name, steer, images, state) in [
        ("promoted", Steer::Promote, "bbbbb", UpdateState::Completed),
        ("aborted", Steer::Abort, "aaaaa", UpdateState::RollbackCompleted),
    ] {
        let mut sim = Sim::new(2);
        let mut web = spec("a", 5);
        web.update.canary = 2;
        web.update.parallelism = 3;
        sim.create(web);
        sim.update(image("b"));
        sim.run(60);
        assert_eq!(sim.rollout(), Some(UpdateState::Canary), "{name}");
        assert_eq!(sim.images().concat(), "bbaaa", "{name}");
        assert_eq!(
            sim.message(),
            "2 of 5 slots have the new spec as canaries: promote or abort the rest"
        );
        // Other changes do not affect the remaining slots.
        sim.scale(6);
        sim.run(10);
        assert_eq!(
            sim.images().concat(),
            "bbaaaa",
            "{name}: a new slot has the spec before"
        );
        sim.scale(5);
        sim.run(10);
        sim.steer(steer).expect(name);
        sim.run(60);
        assert_eq!(sim.rollout(), Some(state), "{name}");
        assert_eq!(sim.images().concat(), images, "{name}");
    }
}

#[test]
fn a_canary_that_fails_while_it_waits_counts_as_failed() {
    let mut sim = Sim::new(2);
    let mut web = spec("a", 4);
    web.update.canary = 1;
    web.update.monitor = Some(Duration::ZERO);
    web.update.failure_action = FailureAction::Rollback;
    sim.create(web);
    sim.update(image("crash"));
    sim.run(60);
    assert_eq!(
        sim.rollout(),
        Some(UpdateState::RollbackCompleted),
        "{}",
        sim.message()
    );
    assert_eq!(sim.images().concat(), "aaaa");
}

#[test]
fn a_rollout_with_fewer_slots_than_canaries_needs_no_promotion() {
    let mut sim = Sim::new(1);
    let mut web = spec("a", 2);
    web.update.canary = 2;
    sim.create(web);
    sim.update(image("b"));
    sim.run(60);
    assert_eq!(sim.rollout(), Some(UpdateState::Completed));
}

#[test]
fn a_rollout_is_paused_and_resumed_by_hand() {
    let mut sim = Sim::new(2);
    let mut web = spec("a", 4);
    web.update.delay = Duration::from_secs(10);
    sim.create(web);
    sim.update(image("b"));
    sim.run(12);
    sim.steer(Steer::Pause).expect("paused");
    sim.run(60);
    let at = sim.images().concat();
    assert!(at.contains('b') && at.contains('a'), "{at}");
    assert_eq!(sim.rollout(), Some(UpdateState::Paused));
    let again = sim.steer(Steer::Pause).expect_err("twice");
    assert!(again.contains("the rollout is paused already"), "{again}");
    sim.steer(Steer::Resume).expect("resumed");
    sim.run(120);
    assert_eq!(sim.images().concat(), "bbbb");
    assert_eq!(sim.rollout(), Some(UpdateState::Completed));
    for steer in [Steer::Pause, Steer::Resume, Steer::Promote, Steer::Abort] {
        let refused = sim.steer(steer).expect_err("nothing is under way");
        assert!(refused.contains("no rollout is in progress"), "{refused}");
    }
}

#[test]
fn a_pause_leaves_no_slot_with_two_tasks() {
    let mut sim = Sim::new(2);
    let mut web = spec("a", 2);
    web.update.order = UpdateOrder::StartFirst;
    sim.create(web);
    sim.update(image("slow"));
    sim.run(5);
    sim.steer(Steer::Pause).expect("paused");
    sim.run(20);
    let live = sim.tasks("web").iter().filter(|t| t.desired.is_live()).count();
    assert_eq!((live, sim.images().concat().as_str()), (2, "aa"));
}

#[test]
fn a_task_that_does_not_run_in_time_is_a_failure() {
    for (name, action, ratio, state, images) in [
        ("pause", FailureAction::Pause, 0.0, UpdateState::Paused, "aaa"),
        (
            "rollback",
            FailureAction::Rollback,
            0.0,
            UpdateState::RollbackCompleted,
            "aaa",
        ),
        // A slot that cannot be changed keeps its old task, and the rollout does not wait forever (trap D3).
        (
            "continue",
            FailureAction::Continue,
            0.0,
            UpdateState::Completed,
            "aaa",
        ),
        (
            "a ratio that allows all",
            FailureAction::Pause,
            1.0,
            UpdateState::Completed,
            "aaa",
        ),
    ] {
        for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
            let mut sim = Sim::new(2);
            let mut web = spec("a", 3);
            web.update.progress_deadline = Duration::from_secs(20);
            web.update.failure_action = action;
            web.update.max_failure_ratio = ratio;
            web.update.order = order;
            sim.create(web);
            sim.watch();
            sim.update(image("slow"));
            sim.run(15);
            assert_eq!(sim.rollout(), Some(UpdateState::Updating), "{name}: not yet");
            sim.run(120);
            assert_eq!(sim.rollout(), Some(state), "{name} {order:?}: {}", sim.message());
            assert_eq!(
                (sim.images().concat().as_str(), sim.fewest),
                (images, 3),
                "{name} {order:?}"
            );
            let live = sim.tasks("web").iter().filter(|t| t.desired.is_live()).count();
            assert_eq!(live, 3, "{name} {order:?}: what did not come is ended");
            // Continuing after a failure does not forget the failure (trap D16).
            let counted =
                (state == UpdateState::Completed).then_some("update completed; 3 of 3 slots failed");
            assert!(
                counted.is_none_or(|text| sim.message() == text),
                "{name}: {}",
                sim.message()
            );
            let timed_out = sim.web().update.as_ref().is_some_and(|u| u.timed_out);
            assert_eq!(timed_out, state == UpdateState::Paused, "{name}");
            if state == UpdateState::Paused {
                assert!(
                    sim.message().contains("web.1 did not run within 20s: preparing"),
                    "{}",
                    sim.message()
                );
            }
        }
    }
}

#[test]
fn a_version_that_keeps_crashing_is_a_failure_at_its_deadline() {
    let mut sim = Sim::new(2);
    let mut web = spec("a", 6);
    web.task.restart.delay = Duration::from_secs(1);
    web.update.progress_deadline = Duration::from_secs(20);
    sim.create(web);
    // The task ends just after `monitor`, again and again.
    sim.update(image("late"));
    sim.run(120);
    let update = sim.web().update.clone().expect("a rollout");
    assert_eq!((update.state, update.timed_out), (UpdateState::Paused, true));
    assert!(
        update.message.contains("does not stay up after 20s"),
        "{}",
        update.message
    );
    assert!(sim.images().contains(&"a"), "the rest serves: {:?}", sim.images());
}

#[test]
fn one_broken_node_does_not_block_a_global_rollout() {
    let mut sim = Sim::new(3);
    let mut web = spec("a", 1);
    web.mode = ServiceMode::Global;
    web.update.progress_deadline = Duration::from_secs(10);
    web.update.max_failure_ratio = 0.4;
    web.task.resources.reservations.memory = Bytes(1 << 30);
    web.update.order = UpdateOrder::StartFirst;
    sim.create(web);
    // One of the nodes has no room for two tasks.
    let mut small = (**sim.state.node(NodeId(1)).expect("there")).clone();
    small.description.memory = Bytes(3 << 29);
    sim.commit(Txn {
        expect: Vec::new(),
        actions: vec![Action::Put(Object::Node(small.into()))],
    });
    sim.update(image("b"));
    sim.run(90);
    assert_eq!(sim.rollout(), Some(UpdateState::Completed), "{}", sim.message());
    assert_eq!(sim.message(), "update completed; 1 of 3 slots failed");
    assert_eq!(sim.images().concat(), "abb");
}

#[test]
fn earlier_specs_are_kept_for_rollbacks() {
    let mut sim = Sim::new(2);
    sim.create(spec("a", 2));
    for next in ["b", "c", "d"] {
        sim.update(image(next));
        sim.run(60);
    }
    // Scaling and labels create no revision, and a rollback does not undo them (trap D5).
    sim.scale(3);
    sim.update(|s| {
        s.labels.insert("team".into(), "shop".into());
    });
    sim.run(20);
    let numbers = |sim: &Sim| sim.web().history.iter().map(|r| r.number).collect::<Vec<_>>();
    assert_eq!((numbers(&sim), sim.web().spec_version), (vec![1, 2, 3], 4));
    sim.back_to(Some(2)).expect("known");
    sim.run(60);
    assert_eq!(
        (sim.images().concat().as_str(), sim.web().spec_version),
        ("bbb", 5)
    );
    assert_eq!(
        sim.web().origin.as_ref().map(|m| m.cause.as_str()),
        Some("rollback to 2")
    );
    let scaled = admit::scale_services(&sim.state, &[("web".into(), 3)]);
    let writes = |a: &Action| matches!(a, Action::Put(Object::Service(s)) if !s.history.is_empty());
    let written = scaled.expect("scaled").txn.actions;
    assert!(
        !written.iter().any(writes),
        "what was is not written again and again"
    );
    // A second rollback returns to the newer spec, as in Docker.
    sim.back_to(None).expect("the one before");
    sim.run(60);
    assert_eq!(sim.images().concat(), "ddd");
    for (to, why) in [(6, "already runs revision 6"), (99, "has no revision 99")] {
        let refused = sim.back_to(Some(to)).expect_err("no");
        assert!(refused.contains(why), "{refused}");
    }
}

#[test]
fn history_is_bounded_in_number_and_size() {
    let mut sim = Sim::new(1);
    sim.create(spec("a", 0));
    for n in 0..30 {
        sim.update(image(&format!("i{n}")));
        sim.run(1);
    }
    let numbers: Vec<u64> = sim.web().history.iter().map(|r| r.number).collect();
    assert_eq!(numbers, (11..=30).collect::<Vec<_>>(), "the last {REVISIONS_MAX}");
    let large = "x".repeat(REVISIONS_BYTES / 3);
    for n in 0..6 {
        sim.update(|s| s.task.container.env = vec![format!("N={n}"), format!("A={large}")]);
        sim.run(1);
    }
    let bytes: usize = sim.web().history.iter().map(|r| r.spec.encoded_size()).sum();
    assert!(
        bytes <= REVISIONS_BYTES && sim.web().history.len() == 2,
        "{bytes}"
    );
}

#[test]
fn the_leader_names_the_revisions_that_stay() {
    let mut sim = Sim::new(1);
    sim.create(spec("a", 0));
    sim.update(image("b"));
    sim.update(image("c"));
    assert_eq!(sim.web().oldest_revision, 1);
    // A leader of another release finds that fewer revisions fit.
    let mut txn = admit::update_service(&sim.state, "web", None, spec("d", 0), sim.now)
        .expect("admitted")
        .txn;
    for action in &mut txn.actions {
        if let Action::Put(Object::Service(service)) = action {
            std::sync::Arc::make_mut(service).oldest_revision = 3;
        }
    }
    sim.commit(txn);
    let numbers: Vec<u64> = sim.web().history.iter().map(|r| r.number).collect();
    assert_eq!(numbers, [3]);
}

#[test]
fn after_two_bad_changes_a_rollback_returns_to_the_working_spec() {
    let mut sim = Sim::new(2);
    let mut web = spec("a", 2);
    web.update.failure_action = FailureAction::Rollback;
    sim.create(web);
    sim.update(|s| {
        s.update.failure_action = FailureAction::Pause;
        s.task.container.image = "missing".into();
    });
    sim.run(60);
    assert_eq!(sim.rollout(), Some(UpdateState::Paused));
    sim.update(|s| {
        s.update.failure_action = FailureAction::Rollback;
        s.task.container.image = "crash".into();
    });
    sim.run(120);
    assert_eq!(
        sim.rollout(),
        Some(UpdateState::RollbackCompleted),
        "{}",
        sim.message()
    );
    assert_eq!(sim.images().concat(), "aa");
    let causes: Vec<&str> = (sim.web().history.iter())
        .map(|r| r.origin.cause.as_str())
        .collect();
    assert_eq!(causes, ["create", "update", "update"]);
    assert_eq!(
        sim.web().origin.as_ref().map(|m| m.cause.as_str()),
        Some("automatic rollback to 1")
    );
    let again = admit::rollback_service(&sim.state, "web", None, None, sim.now);
    assert!(again.is_err(), "the failed spec must not come back");
}

#[test]
fn the_author_of_a_spec_is_stored() {
    let mut sim = Sim::new(1);
    let made = admit::create_service(&sim.state, spec("a", 1), sim.now, &mut sim.ids);
    let made = made.map(|m| m.signed("root@h1", sim.now));
    sim.admit(made);
    sim.run(5);
    // A request without a new spec stores no author.
    let scaled = admit::scale_services(&sim.state, &[("web".into(), 2)]).map(|m| m.signed("eve@h2", sim.now));
    sim.admit(scaled);
    sim.run(5);
    assert_eq!(sim.web().origin.as_ref().map(|m| m.by.as_str()), Some("root@h1"));
    sim.update(image("missing"));
    sim.run(5);
    assert_eq!(sim.web().history[0].origin.by, "root@h1");
    assert_eq!(sim.web().origin.as_ref().map(|m| m.by.as_str()), Some(""));
    assert!(sim.tasks("web").iter().all(|t| t.slot != SlotKey::Replica(0)));
}

#[test]
fn wrong_settings_that_docker_accepts_are_refused() {
    let mut sim = Sim::new(1);
    let mut back = spec("a", 1);
    back.rollback.failure_action = FailureAction::Rollback;
    let mut unknown = spec("a", 1);
    unknown.task.placement.constraints = vec!["node.colour==red".into()];
    let mut canary = spec("a", 1);
    canary.rollback.canary = 1;
    let mut hasty = spec("a", 1);
    hasty.update.progress_deadline = Duration::from_millis(999);
    for (asked, part) in [
        (back, "a rollback cannot be rolled back"),
        (unknown, "node.colour"),
        (canary, "a rollback has no canaries"),
        (hasty, "shorter than a second"),
    ] {
        let refused = admit::create_service(&sim.state, asked, sim.now, &mut sim.ids).expect_err(part);
        assert!(refused.to_string().contains(part), "{part}: {refused}");
    }
}

#[test]
fn a_resumed_rollout_gets_its_deadline_once_more() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let mut sim = Sim::new(2);
        let mut web = spec("a", 2);
        web.update.progress_deadline = Duration::from_secs(20);
        web.update.order = order;
        sim.create(web);
        sim.update(image("unready"));
        sim.run(40);
        assert_eq!(sim.rollout(), Some(UpdateState::Paused), "{order:?}");
        sim.steer(Steer::Resume).expect("resumed");
        sim.run(10);
        assert_eq!(
            sim.rollout(),
            Some(UpdateState::Updating),
            "{order:?}: it has its time"
        );
        sim.run(30);
        assert_eq!(
            sim.rollout(),
            Some(UpdateState::Paused),
            "{order:?}: and not for ever"
        );
    }
}

#[test]
fn a_failing_slot_with_failure_action_continue_does_not_block_the_others() {
    let mut sim = Sim::new(3);
    let mut web = spec("a", 1);
    web.mode = ServiceMode::Global;
    web.update.failure_action = FailureAction::Continue;
    web.update.progress_deadline = Duration::from_secs(120);
    sim.create(web);
    sim.update(image("missing"));
    sim.run(400);
    assert_eq!(sim.rollout(), Some(UpdateState::Completed), "{}", sim.message());
    assert_eq!(sim.message(), "update completed; 3 of 3 slots failed");
    assert_eq!(sim.images().concat(), "aaa");
}

#[test]
fn a_short_history_does_not_move_the_deadline() {
    for (limit, pauses) in [(0, false), (1, false), (1, true), (5, true)] {
        let mut sim = Sim::new(1);
        let changes = admit::ClusterChanges {
            task_history_limit: Some(limit),
            ..admit::ClusterChanges::default()
        };
        sim.admit(admit::update_cluster(&sim.state, None, &changes));
        let mut web = spec("a", 1);
        web.update.failure_action = FailureAction::Continue;
        web.update.progress_deadline = Duration::from_secs(120);
        sim.create(web);
        sim.update(image("missing"));
        sim.run(20);
        if pauses {
            sim.steer(Steer::Pause).expect("pause");
            sim.run(10);
            sim.steer(Steer::Resume).expect("resume");
        }
        sim.run(200);
        assert_eq!(sim.rollout(), Some(UpdateState::Completed), "{limit} {pauses}");
    }
}

#[test]
fn autoscale_survives_a_rollback_and_starts_with_the_present_replicas() {
    let rule = |min, max| {
        Some(Autoscale {
            min,
            max,
            cpu: Some(50),
            memory: None,
            scale_down_after: Duration::from_secs(60),
            requests: None,
            idle_after: None,
        })
    };
    let mut sim = Sim::new(2);
    sim.create(spec("a", 6));
    sim.update(image("b"));
    sim.run(60);
    // A stack file without a number of replicas, deployed with an autoscale rule for the first time.
    sim.update(|s| {
        s.mode = ServiceMode::Replicated { replicas: 1 };
        s.autoscale = rule(2, 20);
    });
    sim.run(10);
    assert_eq!(sim.running().len(), 6, "what there is");
    sim.back_to(None).expect("back");
    sim.run(60);
    assert_eq!(sim.images().concat(), "aaaaaa");
    assert_eq!(
        sim.web().spec.autoscale,
        rule(2, 20),
        "the rule is not the spec's past (trap D5)"
    );
    let mut asked = (*sim.web().spec).clone();
    asked.mode = ServiceMode::Replicated { replicas: 8 };
    let admitted = admit::update_service(&sim.state, "web", None, asked, sim.now).expect("taken");
    assert!(
        admitted
            .warnings
            .iter()
            .any(|w| w.contains("8 replicas is ignored")),
        "{:?}",
        admitted.warnings
    );
}
