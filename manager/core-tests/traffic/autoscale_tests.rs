//! Autoscaling under a load that changes over time.

use std::time::Duration;

use manager_core::traffic::Traffic;
use manager_core::traffic::autoscale::{REPORT_EVERY, Scaler, TaskUsage, needed};
use manager_core::txn::{Action, Txn};
use model::object::Object;
use model::spec::{Autoscale, SCALE_DOWN_AFTER, ServiceMode};
use model::{Bytes, NanoCpus, NodeId, Timestamp};

use crate::orchestrate::tests::{Sim, spec};

#[test]
fn the_number_of_replicas_follows_the_load_and_not_its_noise() {
    // (Sum of the use in per cent, target, replicas without measurements, replicas) → needed replicas.
    for (name, sum, target, missing, replicas, want) in [
        ("twice the target", 200, 50, 0, 2, 4),
        ("a little more is noise", 109, 50, 0, 2, 2),
        ("more than a tenth is not", 111, 50, 0, 2, 3),
        ("a little less is noise", 91, 50, 0, 2, 2),
        ("half of it", 100, 50, 0, 4, 2),
        ("nothing at all", 0, 50, 0, 4, 0),
        (
            "who is not measured is idle when more are asked for",
            200,
            50,
            2,
            4,
            4,
        ),
        ("and busy when fewer are", 20, 50, 2, 4, 3),
    ] {
        assert_eq!(needed(sum, target, missing, replicas), want, "{name}");
    }
}

struct Load {
    sim: Sim,
    scaler: Scaler,
    now: Timestamp,
}

impl Load {
    fn new(min: u32, max: u32, replicas: u32) -> Self {
        let mut sim = Sim::new(2);
        let mut web = spec("a", replicas);
        web.autoscale = Some(Autoscale {
            min,
            max,
            cpu: Some(50),
            memory: None,
            scale_down_after: SCALE_DOWN_AFTER,
            requests: None,
            idle_after: None,
        });
        sim.create(web);
        Self {
            sim,
            scaler: Scaler::default(),
            now: Timestamp(0),
        }
    }

    fn replicas(&self) -> u32 {
        let web = self.sim.state.services().next().expect("there");
        let ServiceMode::Replicated { replicas } = web.spec.mode else {
            panic!("replicated");
        };
        replicas
    }

    /// Lets all tasks of the service together use this much CPU for some time. Returns the numbers of replicas that
    /// autoscaling chose in this time.
    fn load(&mut self, percent: u64, seconds: u64) -> Vec<u32> {
        let mut numbers = vec![self.replicas()];
        for _ in 0..seconds.div_ceil(REPORT_EVERY.as_secs()) {
            let running: Vec<_> = self.sim.running().iter().map(|t| (t.id, t.node)).collect();
            for (id, node) in &running {
                let cpu = NanoCpus(percent * 10_000_000 / running.len() as u64);
                let usage = TaskUsage {
                    cpu,
                    memory: Bytes(0),
                };
                self.scaler
                    .say(&self.sim.state, node.expect("runs"), [(*id, usage)], self.now);
            }
            let txn = self
                .scaler
                .review(&self.sim.state, &Traffic::default(), self.now, self.sim.now);
            if !txn.is_empty() {
                self.sim.commit(txn);
            }
            self.sim.run(REPORT_EVERY.as_secs());
            self.now = self.now + REPORT_EVERY;
            if numbers.last() != Some(&self.replicas()) {
                numbers.push(self.replicas());
            }
        }
        numbers
    }
}

#[test]
fn replicas_are_added_at_once_and_removed_after_a_while() {
    let mut load = Load::new(2, 8, 2);
    assert_eq!(load.load(400, 30), [2, 6, 8], "not all at once");
    assert_eq!(load.load(400, 600), [8], "8 at most, whatever they use");
    assert_eq!(load.load(100, 280), [8], "not yet");
    assert_eq!(load.load(100, 60), [8, 2]);
    let scaled = load
        .sim
        .state
        .services()
        .next()
        .and_then(|s| s.scaled.clone())
        .expect("it was");
    assert_eq!((scaled.from, scaled.to), (8, 2));
    assert_eq!(scaled.why, "average cpu use 12 %, target 50 %");
    // One review with more load keeps the present replicas for the whole time again.
    load.load(400, 30);
    load.load(100, 200);
    assert_eq!(load.load(400, 5), [8]);
    assert_eq!(load.load(100, 280), [8]);
}

#[test]
fn a_new_leader_removes_no_replicas_before_it_has_measured_long_enough() {
    let mut load = Load::new(1, 8, 6);
    load.load(50, 250);
    load.scaler = Scaler::default();
    assert_eq!(load.load(50, 290), [6]);
    assert_eq!(load.load(50, 30), [6, 1]);
}

#[test]
fn without_measurements_nothing_changes() {
    let mut load = Load::new(2, 8, 4);
    // No task is measured.
    load.now = load.now + Duration::from_secs(10_000);
    let at = load.sim.now;
    assert!(
        load.scaler
            .review(&load.sim.state, &Traffic::default(), load.now, at)
            .is_empty()
    );
    // Reports about tasks of other nodes are ignored.
    let task = load.sim.running()[0].clone();
    let busy = TaskUsage {
        cpu: NanoCpus(9_000_000_000),
        memory: Bytes(0),
    };
    load.scaler
        .say(&load.sim.state, NodeId(77), [(task.id, busy)], load.now);
    assert!(
        load.scaler
            .review(&load.sim.state, &Traffic::default(), load.now, at)
            .is_empty()
    );
    // Old reports do not count any more.
    let node = task.node.expect("runs");
    load.scaler
        .say(&load.sim.state, node, [(task.id, busy)], load.now);
    let later = load.now + Duration::from_secs(17);
    assert!(
        load.scaler
            .review(&load.sim.state, &Traffic::default(), later, at)
            .is_empty()
    );
}

#[test]
fn limits_apply_at_once_and_a_stopped_service_stays_stopped() {
    for (from, want) in [(1, 2), (2, 2), (8, 8), (9, 8), (0, 0)] {
        let mut load = Load::new(2, 8, 4);
        // The number of replicas from before autoscaling.
        let id = load.sim.state.services().next().expect("there").id;
        let mut web = (**load.sim.state.service(id).expect("there")).clone();
        let mut spec = (*web.spec).clone();
        spec.mode = ServiceMode::Replicated { replicas: from };
        web.spec = spec.into();
        load.sim.commit(Txn {
            expect: Vec::new(),
            actions: vec![Action::Put(Object::Service(web.into()))],
        });
        assert_eq!(load.load(25 * u64::from(from), 30).last(), Some(&want), "{from}");
    }
}
