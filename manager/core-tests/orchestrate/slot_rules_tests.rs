//! Ordered slots, patience with crashes, and the amounts of a rollout.

use manager_core::orchestrate::shortfall;
use model::Bytes;
use model::object::{Availability, Drain, SlotKey, Task, UpdateState};
use model::spec::{SlotOrder, UpdateOrder};
use model::task_state::DesiredState;

use crate::orchestrate::readiness_tests::say;
use crate::orchestrate::tests::{Sim, image, spec};

fn ordered(first_image: &str, order: SlotOrder) -> Sim {
    let mut sim = Sim::new(2);
    let mut spec = spec(first_image, 3);
    spec.slots.ordered = order;
    sim.create(spec);
    sim
}

#[test]
fn a_new_slot_waits_for_the_lower_ones_and_an_update_ends_the_wait() {
    for (order, running) in [(SlotOrder::All, 1), (SlotOrder::Updates, 2)] {
        let mut sim = ordered("fates:aua", order);
        assert_eq!(sim.running().len(), running, "{order:?}");
        sim.update(image("b"));
        sim.run(60);
        assert_eq!(sim.images(), ["b"; 3], "{order:?}");
    }
}

#[test]
fn ordered_slots_change_and_close_from_the_highest() {
    let mut sim = ordered("a", SlotOrder::All);
    sim.update(image("b"));
    sim.run(4);
    assert_eq!(sim.images(), ["a", "a", "b"]);
    sim.run(60);
    assert_eq!((sim.images(), sim.most), (vec!["b"; 3], 3));
    sim.scale(1);
    sim.settle();
    let closing = sim
        .tasks("web")
        .into_iter()
        .filter(|t| t.desired == DesiredState::Remove);
    assert_eq!(Vec::from_iter(closing.map(|t| t.slot)), [SlotKey::Replica(3)]);
    sim.run(5);
    assert_eq!(sim.images(), ["b"]);
}

#[test]
fn a_patient_rollout_stays_at_a_crashing_slot_until_the_deadline() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        for bad in ["crash", "missing"] {
            let mut sim = Sim::new(2);
            let mut spec = spec("a", 3);
            (spec.slots.patient, spec.update.order) = (true, order);
            spec.update.progress_deadline = std::time::Duration::from_secs(60);
            sim.create(spec);
            sim.update(image(bad));
            sim.run(50);
            assert_eq!(sim.rollout(), Some(UpdateState::Updating), "{order:?} {bad}");
            sim.run(30);
            assert_eq!(sim.rollout(), Some(UpdateState::Paused), "{order:?} {bad}");
            assert!(sim.images().ends_with(&["a", "a"]), "{order:?} {bad}");
        }
    }
}

#[test]
fn old_tasks_make_room_only_within_max_unavailable() {
    for (unavailable, want, fewest) in [("0", "a", 2), ("50%", "b", 1)] {
        let mut sim = Sim::new(2);
        let mut spec = spec("a", 2);
        spec.task.resources.reservations.memory = Bytes(6 << 30);
        (spec.slots.max_surge, spec.slots.max_unavailable) = ("1".into(), unavailable.into());
        sim.create(spec);
        sim.watch();
        sim.update(image("b"));
        sim.run(60);
        assert_eq!(
            (sim.images(), sim.fewest),
            (vec![want; 2], fewest),
            "{unavailable}"
        );
    }
}

#[test]
fn the_user_learns_that_a_surge_overrides_the_order_and_the_lease() {
    let mut sim = Sim::new(1);
    let mut spec = spec("a", 1);
    (spec.slots.max_surge, spec.update.is_stop_first_explicit) = ("1".into(), true);
    spec.task.on_disconnect = model::spec::OnDisconnect::StopAfter(std::time::Duration::from_secs(60));
    let made = manager_core::admit::create_service(&sim.state, spec, sim.now, &mut sim.ids);
    let said = made.expect("the spec is valid").warnings.concat();
    assert!(
        said.contains("has no effect") && said.contains("runs two"),
        "{said}"
    );
}

#[test]
fn a_crash_at_the_start_costs_a_patient_service_without_a_watch_no_task() {
    for (new, want, state) in [
        ("broken", "a", UpdateState::Updating),
        ("b", "b", UpdateState::Completed),
    ] {
        let mut sim = Sim::new(2);
        let mut spec = spec("a", 3);
        (spec.slots.patient, spec.slots.max_surge) = (true, "1".into());
        spec.update.monitor = Some(std::time::Duration::ZERO);
        sim.create(spec);
        sim.update(image(new));
        sim.run(30);
        let count = sim.images().into_iter().filter(|image| *image == want).count();
        assert_eq!((count, sim.rollout()), (3, Some(state)), "{new}");
    }
}

fn set_unready(sim: &mut Sim, slot: u32) {
    let task = sim
        .running()
        .into_iter()
        .find(|t| t.slot == SlotKey::Replica(slot));
    let task = Task::clone(task.expect("the slot runs"));
    say(sim, &task, true);
}

#[test]
fn members_keep_their_spec_through_an_outage_while_an_update_is_stuck() {
    let mut sim = ordered("a", SlotOrder::All);
    sim.update(image("unready"));
    sim.run(5);
    for how in [
        (Availability::Drain, Some(Drain::default())),
        (Availability::Active, None),
    ] {
        (1..=2).for_each(|id| sim.node_spec(id, |n| (n.availability, n.drain) = how));
        sim.run(10);
    }
    assert_eq!(sim.images(), ["a", "a"]);
}

#[test]
fn only_a_forced_rollout_replaces_all_members_that_may_recover() {
    let mut sim = ordered("a", SlotOrder::All);
    (1..=3).for_each(|slot| set_unready(&mut sim, slot));
    sim.update(image("fates:uaa"));
    sim.run(10);
    let why =
        manager_core::orchestrate::waits::rollout_waits_for_task(&sim.state, sim.web()).expect("it waits");
    assert!(why.contains("web.2") && why.contains("--force"), "{why}");
    sim.update(|spec| spec.task.force_update += 1);
    sim.run(10);
    assert_eq!(sim.images(), ["fates:uaa"; 2]);
}

#[test]
fn a_rollout_replaces_all_members_that_have_crashed() {
    let mut sim = ordered("a", SlotOrder::All);
    for mut task in Vec::from_iter(sim.running().into_iter().cloned()) {
        task.status.container.get_or_insert_default().crashes = 1;
        say(&mut sim, &task, true);
    }
    sim.update(image("fates:uaa"));
    sim.run(10);
    assert_eq!(sim.images(), ["fates:uaa"; 2]);
}

#[test]
fn an_update_stops_no_second_member_while_one_has_no_node() {
    let mut sim = Sim::new(2);
    let mut spec = spec("a", 3);
    spec.slots.ordered = SlotOrder::All;
    spec.task.resources.reservations.memory = Bytes(6 << 30);
    sim.create(spec);
    sim.update(image("b"));
    sim.run(30);
    assert_eq!(sim.images(), ["a", "a"]);
    let why =
        manager_core::orchestrate::waits::rollout_waits_for_task(&sim.state, sim.web()).expect("it waits");
    assert!(why.contains("web.3 is ready"), "{why}");
    sim.update(|spec| spec.slots.max_unavailable = "2".into());
    sim.run(30);
    assert!(sim.images().contains(&"b"));
}

#[test]
fn a_drain_stops_one_member_at_a_time() {
    let mut sim = ordered("a", SlotOrder::All);
    sim.watch();
    for id in 1..=2 {
        sim.node_spec(id, |n| n.availability = Availability::Drain);
    }
    sim.run(10);
    let reasons = shortfall::reasons(&sim.state, sim.web());
    assert!(reasons[0].1.contains("--order stop-first"), "{reasons:?}");
    sim.node_spec(2, |n| (n.availability, n.drain) = (Availability::Active, None));
    sim.run(30);
    assert!(sim.running().iter().all(|t| t.node == Some(model::NodeId(2))));
    assert_eq!((sim.fewest, sim.running().len()), (2, 3));
}
