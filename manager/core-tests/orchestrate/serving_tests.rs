//! Tests of what a rollout needs before it takes a new task for one that serves.

use std::time::Duration;

use manager_core::admit::{self, Steer};
use model::object::{Listening, Task, UpdateState};
use model::spec::{ServiceSpec, UpdateOrder};

use super::stop_budget_tests::{port_80_if, run_listening, run_with_ports, server, steer, with};
use crate::orchestrate::tests::{Sim, image, spec};

fn roll_back(sim: &mut Sim, to: Option<u64>) {
    let made = admit::rollback_service(&sim.state, "web", None, to, sim.now);
    sim.admit(made);
}

#[test]
fn the_only_replica_must_listen_where_its_predecessor_has() {
    use UpdateState::{Completed, Paused};
    for (name, has_listened, named, want) in [
        ("a wrong port", true, vec![80], Paused),
        ("a passive replica", false, vec![80], Completed),
        ("the spec gives the port up", true, vec![], Completed),
    ] {
        let ports = |image: &str| port_80_if(has_listened && image == "a");
        let mut sim = with(1, server(1));
        run_listening(&mut sim, 1, ports);
        sim.update(|web| {
            image("b")(web);
            web.exposed_ports = named;
        });
        run_listening(&mut sim, 70, ports);
        assert_eq!(sim.rollout(), Some(want), "{name}");
        if want == Paused {
            let message = &sim.web().update.as_ref().expect("it has begun").message;
            assert!(message.contains("web.1 does not listen on port 80"), "{message}");
            steer(&mut sim, Steer::Resume);
            steer(&mut sim, Steer::IgnoreBudget);
            run_listening(&mut sim, 10, ports);
            assert_eq!(sim.rollout(), Some(Completed), "the way out");
        }
    }
}

#[test]
fn each_rollback_needs_the_ports_of_its_target() {
    for (name, undoes_rollback, want) in [
        ("two updates back", false, ["a", "c"]),
        ("forth again", true, ["c", "b"]),
    ] {
        let mut sim = with(1, server(2));
        run_listening(&mut sim, 1, |_| port_80_if(true));
        for next in ["b", "c"] {
            sim.update(image(next));
            run_listening(&mut sim, 15, |_| port_80_if(true));
        }
        if undoes_rollback {
            roll_back(&mut sim, None);
            run_listening(&mut sim, 15, |_| port_80_if(true));
        }
        let began = sim.now;
        roll_back(&mut sim, (!undoes_rollback).then_some(1));
        run_with_ports(&mut sim, 80, |t| port_80_if(t.meta.created_at < began));
        assert_eq!(sim.images(), want, "{name}");
    }
}

#[test]
fn the_port_of_an_only_replica_proves_nothing_for_a_rollback_of_several() {
    let mut sim = with(1, server(1));
    run_listening(&mut sim, 1, |_| port_80_if(true));
    sim.update(image("b"));
    run_listening(&mut sim, 10, |_| port_80_if(true));
    sim.scale(2);
    let leads = |t: &Task| port_80_if(t.name() == "web.1");
    run_with_ports(&mut sim, 5, leads);
    roll_back(&mut sim, None);
    run_with_ports(&mut sim, 80, leads);
    assert_eq!(sim.rollout(), Some(UpdateState::RollbackCompleted));
}

#[test]
fn a_rollback_has_the_order_of_updates_unless_it_has_its_own() {
    use UpdateOrder::{StartFirst, StopFirst};
    for (update, own, fewest) in [
        (StartFirst, None, 1),
        (StartFirst, Some(StopFirst), 0),
        (StopFirst, None, 0),
        (StopFirst, Some(StartFirst), 1),
    ] {
        let mut web = spec("a", 1);
        (web.update.order, web.rollback.order) = (update, own.unwrap_or_default());
        web.rollback.is_stop_first_explicit = own == Some(StopFirst);
        let mut sim = with(1, web);
        sim.update(image("b"));
        sim.run(10);
        sim.watch();
        roll_back(&mut sim, None);
        sim.run(10);
        assert_eq!(
            (sim.images(), sim.fewest),
            (vec!["a"], fewest),
            "{update:?} {own:?}"
        );
    }
}
