//! The judge under simulated traffic, and the rollouts that follow its verdicts.

use std::time::Duration;

use manager_core::admit::{self, Steer};
use manager_core::orchestrate::canaries;
use manager_core::traffic::judge::{Judge, Ruling, Verdict, judged_rollout};
use manager_core::traffic::{RequestCounts, ServiceTraffic, TrafficReport};
use model::TaskId;
use model::object::UpdateState;
use model::spec::{Route, ServiceSpec};

use crate::orchestrate::tests::{Sim, spec};

fn counts(requests: u64, errors: u64, ms: u64) -> RequestCounts {
    RequestCounts {
        requests,
        errors,
        unanswered: 0,
        durations: [(Duration::from_millis(ms), requests)].into(),
    }
}

/// A service with four tasks, whose canary runs the image `b`.
struct Judged {
    sim: Sim,
    judge: Judge,
}

impl Judged {
    fn new() -> Self {
        let mut sim = Sim::new(2);
        let mut web: ServiceSpec = spec("a", 4);
        web.routes.push(Route {
            host: "shop.example.com".into(),
            port: 80,
            ..Route::default()
        });
        (
            web.update.canary,
            web.update.canary_weight,
            web.update.judges_canaries,
        ) = (1, Some(10), true);
        sim.create(web);
        let mut new = Self {
            sim,
            judge: Judge::default(),
        };
        new.update("b");
        new
    }

    fn update(&mut self, image: &str) {
        self.sim.update(|spec| spec.task.container.image = image.into());
        self.sim.run(20);
        assert_eq!(self.sim.rollout(), Some(UpdateState::Canary));
    }

    fn canary(&self) -> Option<TaskId> {
        canaries(&self.sim.state, self.sim.web()).pop_first()
    }

    /// Each second, the canary gets `requests`, of which `errors` fail, and the old tasks nine times as many. Returns at a verdict.
    fn serve(&mut self, seconds: u64, known_canary: Option<TaskId>, requests: u64, errors: u64) {
        for _ in 0..seconds {
            let traffic = ServiceTraffic {
                known_canary,
                old: counts(9 * requests, 0, 5),
                canary: counts(requests, errors, 5),
                ..ServiceTraffic::default()
            };
            let mut report = TrafficReport::default();
            report.services.push((self.sim.web().id, traffic));
            self.judge.take(&self.sim.state, &report, self.sim.now);
            for ruling in self.judge.review(&self.sim.state, self.sim.now) {
                self.sim
                    .admit(Ok(admit::follow_ruling(&self.sim.state, &ruling, self.sim.now)));
                if ruling.verdict != Verdict::Open {
                    return;
                }
            }
            self.sim.run(1);
        }
    }

    fn steer(&mut self, steer: Steer) {
        self.sim.admit(admit::steer_rollout(
            &self.sim.state,
            "web",
            None,
            steer,
            self.sim.now,
        ));
    }

    fn message(&self) -> &str {
        self.sim.web().update.as_ref().map_or("", |u| &u.message)
    }

    fn weight(&self) -> Option<u32> {
        self.sim.web().canary_split()?.weight
    }

    /// Lets the rollout end, and returns the images of the tasks.
    fn images_at_rest(&mut self) -> String {
        self.sim.run(60);
        assert_eq!((self.weight(), self.canary()), (None, None));
        self.sim.images().concat()
    }
}

#[test]
fn an_aborted_canary_gets_no_more_requests_and_the_evidence_stays() {
    let mut web = Judged::new();
    let canary = web.canary();
    assert_eq!(web.weight(), Some(10));
    web.serve(9, canary, 10, 1);
    let sentence = "canary aborted after 2 s: 3 of 30 requests failed, old tasks 0 of 270";
    assert_eq!(
        (web.message(), web.weight(), web.canary()),
        (sentence, Some(0), canary)
    );
    assert_eq!(web.images_at_rest(), "aaaa");
    assert_eq!(web.message(), format!("rollback completed; {sentence}"));
    assert_eq!(
        web.sim.web().previous_spec,
        None,
        "a rollback would return to the bad spec"
    );
}

#[test]
fn both_sides_are_counted_also_when_a_person_decides() {
    let mut web = Judged::new();
    let counted = |web: &Judged| {
        let [canary, old] = web.judge.sides(web.sim.web())?;
        Some((canary.requests, canary.errors, old.requests))
    };
    web.serve(1, web.canary(), 10, 0);
    web.sim.update(|spec| spec.update.judges_canaries = false);
    web.update("c");
    assert_eq!(counted(&web), None, "another rollout");
    web.serve(9, web.canary(), 10, 1);
    assert_eq!(counted(&web), Some((90, 9, 810)));
    web.steer(Steer::Promote);
    assert_eq!(counted(&web), None);
}

#[test]
fn a_new_leader_promotes_only_after_a_whole_trial() {
    let mut web = Judged::new();
    web.serve(50, web.canary(), 10, 0);
    assert_eq!(
        web.message(),
        "canary on trial after 45 s: 0 of 460 requests failed, old tasks 0 of 4140"
    );
    web.judge = Judge::default();
    web.serve(55, web.canary(), 10, 0);
    assert_eq!(web.sim.rollout(), Some(UpdateState::Canary));
    web.serve(10, web.canary(), 10, 0);
    assert_eq!(web.images_at_rest(), "bbbb");
    assert!(
        web.message()
            .starts_with("update completed; canary promoted after 60 s")
    );
}

#[test]
fn an_undecided_rollout_waits_for_the_operator() {
    for (steer, want) in [
        (Steer::Promote, "bbbb"),
        (Steer::Abort, "aaaa"),
        (Steer::Resume, "bbbb"),
    ] {
        let mut web = Judged::new();
        web.serve(601, None, 0, 0);
        assert!(
            web.message().starts_with("canary undecided after 600 s: 0 of 0"),
            "{}",
            web.message()
        );
        web.serve(5, web.canary(), 10, 10);
        assert_eq!(
            (web.sim.rollout(), web.weight()),
            (Some(UpdateState::Paused), Some(10))
        );
        web.steer(steer);
        web.serve(70, web.canary(), 10, 0);
        assert_eq!(web.images_at_rest(), want, "{steer:?}");
    }
}

#[test]
fn only_the_counts_of_this_rollout_count() {
    let mut web = Judged::new();
    let earlier = web.canary();
    web.serve(2, earlier, 10, 1);
    let stale = Ruling {
        service: web.sim.web().id,
        rollout: judged_rollout(web.sim.web()).expect("it is judged"),
        verdict: Verdict::Abort,
        sentence: String::new(),
    };
    web.update("c");
    assert!(
        admit::follow_ruling(&web.sim.state, &stale, web.sim.now)
            .txn
            .is_empty()
    );
    // A node still knows the earlier canary, or none. The two errors from before would make three with the next one.
    web.serve(3, earlier, 10, 10);
    web.serve(3, None, 10, 10);
    web.serve(1, web.canary(), 10, 1);
    assert_eq!(web.sim.rollout(), Some(UpdateState::Canary));
}
