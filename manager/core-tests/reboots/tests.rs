//! Rounds of reboots on nodes that go down at their order, and come back with a new boot ID.

use std::sync::Arc;
use std::time::Duration;

use manager_core::admit::{self, Admitted, Refusal, Revival};
use manager_core::reboots::{self, PATIENCE, RebootChoice, RebootFacts, RoundPreview};
use manager_core::txn::{Action, Txn};
use model::object::{
    Availability, Drain, Node, NodeRole, NodeState, Object, RebootFailure, RebootOutcome, RebootPhase,
    RebootRound,
};
use model::spec::{OnDisconnect, ServiceMode, ServiceSpec, UpdateOrder};
use model::{Level, NanoCpus, NodeId};

use crate::orchestrate::tests::{Sim, spec};
use crate::volumes::tests::{on, service, volume};

/// A round of a few nodes takes fewer steps, which are one second apart.
const STEPS_MAX: u32 = 200;

fn choice(nodes: &[u128]) -> RebootChoice {
    RebootChoice::Named(nodes.iter().map(|id| format!("n{id}")).collect())
}

impl Sim {
    fn edit_node(&mut self, id: u128, edit: impl FnOnce(&mut Node)) {
        let mut node = self.state.node(NodeId(id)).unwrap().clone();
        edit(Arc::make_mut(&mut node));
        self.put_for_reboots(Object::Node(node));
    }

    fn put_for_reboots(&mut self, object: Object) {
        self.commit(Txn {
            expect: Vec::new(),
            actions: vec![Action::Put(object)],
        });
    }

    /// Gives each node a reboot command. The first manager becomes the ready node `n99`.
    pub(crate) fn allow_reboots(&mut self) {
        for id in Vec::from_iter(self.state.nodes().map(|node| node.id.0)) {
            self.edit_node(id, |node| {
                let own = &mut node.description;
                (own.can_reboot, own.boot_id, own.hostname) = (true, "boot".into(), format!("n{id}"));
                (own.level, node.status.state) = (Level::OURS, NodeState::Ready);
            });
        }
    }

    fn ask_for_round(&self, nodes: &[u128]) -> Result<Admitted, Refusal> {
        reboots::begin(&self.state, &choice(nodes), &RebootFacts::default(), self.now)
    }

    pub(crate) fn begin_round(&mut self, nodes: &[u128]) {
        self.admit(self.ask_for_round(nodes));
    }

    pub(crate) fn preview_round(&self, nodes: &[u128]) -> RoundPreview {
        let known = (&RebootFacts::default(), &self.reports);
        reboots::preview(&self.state, &choice(nodes), known, self.now).unwrap()
    }

    pub(crate) fn round(&self) -> &RebootRound {
        self.state.reboot_round().unwrap()
    }

    pub(crate) fn turn_phase(&self, node: u128) -> RebootPhase {
        self.round().turn_of(NodeId(node)).unwrap().phase
    }

    pub(crate) fn step_round(&mut self) {
        self.commit(reboots::plan(&self.state, &RebootFacts::default(), self.now));
    }

    /// The node that has an order for its present boot.
    pub(crate) fn ordered_node(&self) -> Option<u128> {
        let has_order = |node: &&Arc<Node>| {
            (self.state.reboot_order(node.id)).is_some_and(|order| order.boot_id == node.description.boot_id)
        };
        self.state.nodes().find(has_order).map(|node| node.id.0)
    }

    /// Each boot adds a character to the ID.
    pub(crate) fn boot(&mut self, id: u128) {
        self.edit_node(id, |node| node.description.boot_id.push('+'));
        self.node_seen(id, NodeState::Ready);
    }

    fn boots(&self, id: u128) -> usize {
        self.state
            .node(NodeId(id))
            .unwrap()
            .description
            .boot_id
            .matches('+')
            .count()
    }

    fn availability(&self, id: u128) -> Availability {
        self.state.node(NodeId(id)).unwrap().spec.availability
    }

    pub(crate) fn round_wait(&self) -> String {
        let wait = reboots::waits_for(&self.state, &RebootFacts::default(), self.now);
        wait.map(|wait| wait.reason).unwrap_or_default()
    }

    /// Lets one second of the round pass. A host with an order is down for five more.
    fn round_second(&mut self) {
        if let Some(id) = self.ordered_node() {
            self.node_seen(id, NodeState::Down);
            self.run(5);
            self.step_round();
            self.boot(id);
        }
        self.step_round();
        self.run(1);
    }

    #[track_caller]
    fn run_round_until(&mut self, is_reached: impl Fn(&Self) -> bool) {
        for _ in 0..STEPS_MAX {
            if is_reached(self) {
                return;
            }
            self.round_second();
        }
        panic!("the round waits: {}: {:?}", self.round_wait(), self.round());
    }

    #[track_caller]
    fn finish_round(&mut self) {
        self.run_round_until(|sim| !sim.round().is_running());
        assert_eq!(
            self.round().outcome,
            RebootOutcome::Done,
            "{}",
            self.round().reason
        );
    }

    fn cancel_round(&mut self) {
        self.admit(Ok(reboots::cancel(&self.state, self.now)));
    }

    /// The nodes of the running tasks of `web`, by slot.
    fn places(&self) -> Vec<u128> {
        let mut tasks = self.running();
        tasks.sort_by_key(|task| task.slot);
        tasks.iter().map(|task| task.node.unwrap().0).collect()
    }
}

fn cluster(nodes: u128, web: ServiceSpec) -> Sim {
    let mut sim = Sim::new(nodes);
    sim.allow_reboots();
    sim.create(web);
    sim.follows_changes = true;
    sim.watch();
    sim
}

fn members(replicas: u32) -> ServiceSpec {
    service("web", replicas, &["db-{{.Task.Slot}}"])
}

/// One task with files that only its node has, although no home binds it.
fn with_local_files() -> ServiceSpec {
    let mut web = spec("a", 1);
    web.task.container.mounts = vec![volume("cache", Some("node"))];
    web
}

#[test]
fn each_host_reboots_once_and_each_kind_of_service_keeps_what_it_can() {
    let mut one_a_node = spec("a", 3);
    one_a_node.task.placement.max_replicas_per_node = 1;
    let global = ServiceSpec {
        mode: ServiceMode::Global,
        ..spec("a", 0)
    };
    #[rustfmt::skip]
    let rows = [
        // name, nodes, service, fewest running tasks, whether tasks keep their nodes, reason of the outage
        ("interchangeable replicas", 3, spec("a", 3), 3, false, ""),
        ("one such replica", 2, spec("a", 1), 1, false, ""),
        ("no room elsewhere", 3, one_a_node, 2, false, ""),
        ("a global service", 3, global, 2, true, ""),
        ("members", 3, members(3), 2, true, ""),
        ("two members on one host", 2, members(3), 1, true, "2 of its 3 members share the host"),
        ("a volume without a standby", 2, service("web", 1, &["data"]), 0, true, "its volume data has no standby"),
        ("files on the node", 3, with_local_files(), 0, true, "its tasks cannot move without a loss"),
        ("a constraint", 2, on(spec("a", 2), "n2"), 0, true, "no other node can run its tasks"),
        ("a single node", 1, spec("a", 2), 0, true, "no other node can run its tasks"),
    ];
    for (name, nodes, web, fewest, stays, reason) in rows {
        let (mut sim, all) = (cluster(nodes, web), Vec::from_iter(1..=nodes));
        // The timers of moves need plans without changes.
        sim.follows_changes = false;
        let before = sim.places();
        let outages = sim.preview_round(&all).outages;
        assert_eq!(outages.first().map_or("", |own| &own.reason), reason, "{name}");
        sim.begin_round(&all);
        sim.finish_round();
        assert_eq!(sim.fewest, fewest, "{name}");
        let mut after = sim.places();
        assert!(!stays || after == before, "{name}: {after:?}");
        after.sort_unstable();
        after.dedup();
        assert!(
            stays || after.len() == before.len(),
            "{name}: {after:?} is not even"
        );
        for id in all {
            assert_eq!(
                (sim.boots(id), sim.availability(id)),
                (1, Availability::Active),
                "{name}"
            );
        }
        assert_eq!(
            reboots::plan(&sim.state, &RebootFacts::default(), sim.now),
            Txn::default(),
            "{name}"
        );
    }
}

#[test]
fn a_round_is_refused_before_it_changes_anything() {
    fn second_manager(sim: &mut Sim) {
        sim.edit_node(2, |node| node.spec.role = NodeRole::Manager);
    }
    fn edit_cluster(sim: &mut Sim, edit: fn(&mut model::object::Cluster)) {
        let mut cluster = sim.state.cluster().unwrap().clone();
        edit(Arc::make_mut(&mut cluster));
        sim.put_for_reboots(Object::Cluster(cluster));
    }
    type Row = (&'static [u128], fn(&mut Sim), &'static str);
    #[rustfmt::skip]
    let rows: &[Row] = &[
        (&[], |_| (), "name at least one node"),
        (&[1, 7], |_| (), "n7"),
        (&[1, 2], |sim| sim.node_seen(2, NodeState::Down), "n2 is not ready"),
        (&[1, 2], |sim| sim.node_spec(2, |own| own.availability = Availability::Pause), "n2 is paused"),
        (&[1, 2], |sim| sim.edit_node(2, |n| n.description.can_reboot = false), "RSWARM_REBOOT_COMMAND"),
        (&[2], |sim| {
            edit_cluster(sim, |own| own.converted_at = Some(model::Timestamp(1)));
            sim.edit_node(2, |n| (n.description.level, n.description.can_reboot) = (Level::PREVIOUS, false));
        }, "rswarm swarm upgrade n2"),
        (&[1, 99], |sim| edit_cluster(sim, |own| own.security.unlock_key = vec![1; 32]), "n99 would come back locked"),
        (&[99], |sim| { second_manager(sim); sim.node_seen(2, NodeState::Down); }, "no quorum without n99"),
        (&[2], |sim| sim.begin_round(&[1, 2]), "another round"),
    ];
    for (nodes, prepare, expected) in rows {
        let mut sim = Sim::new(2);
        sim.allow_reboots();
        prepare(&mut sim);
        let refusal = sim.ask_for_round(nodes).unwrap_err().to_string();
        assert!(refusal.contains(expected), "{refusal}");
    }
}

#[test]
fn the_same_request_joins_the_round_in_progress() {
    let mut sim = cluster(2, spec("a", 2));
    sim.begin_round(&[1, 2]);
    sim.run_round_until(|sim| sim.turn_phase(1) == RebootPhase::Done);
    assert_eq!(sim.preview_round(&[2, 1, 1]).round, None);
    assert!(sim.ask_for_round(&[2, 1]).unwrap().txn.is_empty());
}

#[test]
fn workers_come_first_and_the_present_leader_last() {
    let mut sim = Sim::new(3);
    sim.allow_reboots();
    for id in [1, 2] {
        sim.edit_node(id, |node| node.spec.role = NodeRole::Manager);
    }
    let mut facts = RebootFacts {
        leader: Some(NodeId(99)),
        ..RebootFacts::default()
    };
    sim.admit(reboots::begin(&sim.state, &RebootChoice::All, &facts, sim.now));
    let order = |sim: &Sim| Vec::from_iter(sim.round().turns.iter().map(|turn| turn.node.0));
    assert_eq!(order(&sim), [3, 1, 2, 99]);
    sim.run_round_until(|sim| sim.turn_phase(3) == RebootPhase::Done);
    (facts.leader, facts.lagging) = (Some(NodeId(1)), [NodeId(99)].into());
    assert!(
        reboots::plan(&sim.state, &facts, sim.now).is_empty(),
        "n1 alone is no quorum"
    );
    facts.lagging.clear();
    sim.commit(reboots::plan(&sim.state, &facts, sim.now));
    assert_eq!(
        (order(&sim), sim.turn_phase(2)),
        (vec![3, 2, 1, 99], RebootPhase::Emptying)
    );
}

#[test]
fn without_a_quorum_the_services_with_a_lease_are_down() {
    for (managers, is_down) in [(1, true), (2, true), (3, false)] {
        let mut web = on(spec("a", 1), "n3");
        web.task.on_disconnect = OnDisconnect::StopAfter(Duration::from_secs(10));
        let mut sim = cluster(3, web);
        for id in 1..managers {
            sim.edit_node(id, |node| node.spec.role = NodeRole::Manager);
        }
        let preview = sim.preview_round(&[99]);
        assert_eq!(
            (preview.outages.len(), preview.warnings.len()),
            (is_down.into(), is_down.into())
        );
        sim.begin_round(&[99]);
        sim.finish_round();
    }
}

#[test]
fn a_drained_node_stays_so() {
    let mut sim = cluster(2, spec("a", 1));
    assert_eq!(sim.places(), [1]);
    sim.node_spec(1, |own| own.availability = Availability::Drain);
    let before = sim.state.node(NodeId(1)).unwrap().spec.clone();
    sim.run(1);
    sim.begin_round(&[1]);
    sim.finish_round();
    assert_eq!(
        (&sim.state.node(NodeId(1)).unwrap().spec, sim.places()),
        (&before, vec![2])
    );
}

#[test]
fn a_turn_begins_after_a_drain_that_cannot_end_is_taken_back() {
    let mut sim = cluster(2, on(spec("a", 1), "n1"));
    let start_first = Drain {
        order: UpdateOrder::StartFirst,
        ..Drain::default()
    };
    sim.node_spec(1, |own| {
        (own.availability, own.drain) = (Availability::Drain, Some(start_first))
    });
    sim.begin_round(&[1]);
    (0..5).for_each(|_| sim.round_second());
    assert!(sim.round_wait().contains("or activate the node"));
    sim.node_spec(1, |own| {
        (own.availability, own.drain) = (Availability::Active, None)
    });
    sim.finish_round();
    assert_eq!(sim.places(), [1]);
}

#[test]
fn a_cancel_or_a_restore_in_each_phase_gives_the_node_and_its_tasks_back() {
    use RebootPhase::{Emptying, Rebooting, Recovering, Stopping, Waiting};
    for phase in [Waiting, Emptying, Stopping, Rebooting, Recovering] {
        let mut sim = cluster(3, with_local_files());
        sim.begin_round(&[1, 2]);
        sim.run_round_until(|sim| sim.turn_phase(1) == phase);
        let revival = Revival {
            node: NodeId(99),
            identity: Default::default(),
            description: Default::default(),
            keep_nodes: true,
        };
        let mut restored = Sim::new(0);
        (restored.state, restored.now) = (sim.state.clone(), sim.now);
        restored.admit(admit::revive(&restored.state, &revival, sim.now));
        sim.cancel_round();
        for own in [&restored, &sim] {
            let seen = (
                own.round().outcome,
                own.availability(1),
                own.ordered_node(),
                own.turn_phase(2),
            );
            let expected = (
                RebootOutcome::Cancelled,
                Availability::Active,
                None,
                RebootPhase::Skipped,
            );
            assert_eq!(seen, expected, "{phase:?}");
        }
        sim.run(5);
        assert_eq!(sim.places(), [1], "{phase:?}");
        assert!(reboots::cancel(&sim.state, sim.now).txn.is_empty());
        sim.now = sim.now + Duration::from_secs(60);
        sim.step_round();
        assert_eq!(sim.round().notes, None);
    }
}

#[test]
fn an_operator_changes_the_labels_of_a_node_in_its_turn_but_not_its_availability() {
    let mut sim = cluster(2, with_local_files());
    sim.begin_round(&[1, 2]);
    sim.run_round_until(|sim| sim.turn_phase(1) == RebootPhase::Stopping);
    let start_first = Drain {
        order: UpdateOrder::StartFirst,
        ..Drain::default()
    };
    let known = sim.state.node(NodeId(1)).unwrap().spec.clone();
    for (availability, drain) in [
        (Availability::Active, None),
        (Availability::Drain, Some(start_first)),
    ] {
        let mut spec = known.clone();
        (spec.availability, spec.drain) = (availability, drain);
        let refusal = admit::update_node(&sim.state, "n1", None, spec, &Default::default(), sim.now);
        assert!(refusal.unwrap_err().to_string().contains("node reboot --cancel"));
    }
    sim.node_spec(1, |own| {
        (own.labels, own.drain) = ([("a".into(), "b".into())].into(), None)
    });
    assert_eq!(sim.state.node(NodeId(1)).unwrap().spec.drain, known.drain);
    sim.node_spec(2, |own| own.availability = Availability::Pause);
    sim.run_round_until(|sim| sim.round_wait().contains("n2 is paused"));
    sim.node_spec(2, |own| own.availability = Availability::Active);
    sim.finish_round();
}

#[test]
fn a_removed_node_is_skipped_in_each_phase_and_its_tasks_go_elsewhere() {
    use RebootPhase::{Emptying, Rebooting, Recovering, Stopping, Waiting};
    for phase in [Waiting, Emptying, Stopping, Rebooting, Recovering] {
        let mut sim = cluster(2, with_local_files());
        sim.follows_changes = false;
        sim.begin_round(&[1, 2]);
        sim.run_round_until(|sim| sim.turn_phase(1) == phase);
        sim.admit(admit::remove_nodes(&sim.state, &["n1".into()], true));
        sim.finish_round();
        assert_eq!(
            (sim.turn_phase(1), sim.boots(2), sim.places()),
            (RebootPhase::Skipped, 1, vec![2]),
            "{phase:?}"
        );
    }
}

/// Lets a round wait for a minute and then until just before its limit, where it must fail with this reason.
#[track_caller]
fn assert_fails(sim: &mut Sim, reason: &str, mut each_second: impl FnMut(&mut Sim, u32)) {
    for second in 0..60 {
        each_second(sim, second);
        sim.step_round();
        sim.run(1);
    }
    sim.now = sim.round().stepped_at() + PATIENCE - Duration::from_millis(1);
    sim.step_round();
    assert!(
        sim.round().is_running() && sim.round_wait().contains(reason),
        "{}",
        sim.round_wait()
    );
    sim.now = sim.now + Duration::from_millis(1);
    sim.step_round();
    assert_eq!(sim.round().outcome, RebootOutcome::Failed);
    assert!(reboots::summary(sim.round(), true).contains(reason));
    assert!(!reboots::summary(sim.round(), false).contains(reason));
    assert_eq!(
        (sim.availability(1), sim.turn_phase(2)),
        (Availability::Active, RebootPhase::Skipped)
    );
}

#[test]
fn a_host_that_never_returns_holds_its_tasks_until_the_round_fails() {
    let mut sim = cluster(2, with_local_files());
    sim.begin_round(&[1, 2]);
    sim.run_round_until(|sim| sim.ordered_node().is_some());
    sim.node_seen(1, NodeState::Down);
    assert_fails(&mut sim, "n1 has not come back", |sim, _| {
        assert!(sim.places().is_empty())
    });
    sim.run(5);
    assert_eq!(sim.places(), [2]);
}

#[test]
fn a_host_that_must_not_reboot_after_all_gets_its_stopped_tasks_back_soon() {
    let mut sim = cluster(3, with_local_files());
    for id in [1, 2] {
        sim.edit_node(id, |node| node.spec.role = NodeRole::Manager);
    }
    sim.begin_round(&[1]);
    sim.run_round_until(|sim| sim.turn_phase(1) == RebootPhase::Stopping);
    sim.node_seen(2, NodeState::Down);
    sim.run_round_until(|sim| sim.round_wait().contains("no quorum"));
    assert!(sim.places().is_empty());
    sim.now = sim.round().stepped_at() + reboots::STOPPED_PATIENCE;
    sim.step_round();
    sim.run(5);
    assert_eq!(
        (sim.round().outcome, sim.places()),
        (RebootOutcome::Failed, vec![1])
    );
}

#[test]
fn a_flapping_node_ends_no_turn_and_gets_no_second_order() {
    let mut sim = cluster(2, spec("a", 2));
    sim.begin_round(&[1, 2]);
    sim.run_round_until(|sim| sim.turn_phase(1) == RebootPhase::Recovering);
    let places = sim.places();
    assert_fails(&mut sim, "n1 is not ready", |sim, second| {
        match second % 10 {
            0 => sim.boot(1),
            8 => sim.node_seen(1, NodeState::Down),
            _ => {}
        }
        assert_eq!((sim.ordered_node(), &sim.places()), (None, &places));
    });
}

#[test]
fn a_task_that_cannot_move_stops_nothing() {
    let mut sim = cluster(2, spec("a", 1));
    sim.create(on(service("db", 1, &["data"]), "n1"));
    // The agent of the other node starts no task.
    sim.dead.insert(NodeId(2));
    sim.begin_round(&[1, 2]);
    assert_fails(&mut sim, "task web.1 has not moved", |_, _| ());
    sim.run(5);
    assert_eq!((sim.fewest, sim.places(), sim.tasks("db").len()), (1, vec![1], 1));
}

#[test]
fn a_member_does_not_stop_while_another_one_is_missing() {
    let mut sim = cluster(3, members(3));
    sim.dead.insert(NodeId(3));
    sim.node_seen(3, NodeState::Down);
    sim.begin_round(&[1, 2]);
    assert_fails(&mut sim, "stops only when", |_, _| ());
    assert_eq!(sim.fewest, 2);
}

#[test]
fn a_task_whose_replacement_finds_no_room_stops_with_the_others() {
    let mut web = spec("a", 1);
    web.task.resources.reservations.cpu = NanoCpus(3_000_000_000);
    let mut sim = cluster(2, web);
    sim.begin_round(&[1]);
    sim.step_round();
    assert_eq!(sim.round().notes.as_ref().unwrap().leaving_tasks.len(), 1);
    sim.edit_node(2, |node| node.description.cpus = NanoCpus(1_000_000_000));
    sim.finish_round();
    assert_eq!(sim.places(), [1]);
}

#[test]
fn only_the_failure_of_the_present_order_ends_the_round() {
    let mut sim = cluster(2, with_local_files());
    sim.begin_round(&[1, 2]);
    sim.run_round_until(|sim| sim.ordered_node().is_some());
    let present = sim.state.reboot_order(NodeId(1)).unwrap().number;
    for (number, outcome) in [
        (present - 1, RebootOutcome::Running),
        (present, RebootOutcome::Failed),
    ] {
        let reason = "failed (exit status: 1)".into();
        let facts = RebootFacts {
            failures: [(NodeId(1), RebootFailure { number, reason })].into(),
            ..RebootFacts::default()
        };
        sim.commit(reboots::plan(&sim.state, &facts, sim.now));
        assert_eq!(sim.round().outcome, outcome);
    }
    assert_eq!(
        sim.round().reason,
        "the reboot command of n1 failed (exit status: 1)"
    );
    sim.run(5);
    assert_eq!(sim.places(), [1]);
    sim.cancel_round();
    assert_eq!(sim.round().outcome, RebootOutcome::Cancelled);
}
