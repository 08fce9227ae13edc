//! Services that follow their requests: they grow, fall asleep and wake.

use std::time::Duration;

use manager_core::admit;
use manager_core::traffic::autoscale::Scaler;
use manager_core::traffic::idle::IdleWatch;
use manager_core::traffic::{ServiceTraffic, Traffic, TrafficReport};
use model::spec::{Autoscale, Dependency, Route, ServiceSpec};

use crate::orchestrate::tests::{Sim, spec};

/// The service `web`, and the memory of a leader.
struct Napper {
    sim: Sim,
    memory: (Traffic, IdleWatch, Scaler),
    hears_all: bool,
}

impl Napper {
    fn new() -> Self {
        let mut web = spec("a", 1);
        web.routes.push(Route {
            host: "shop.example.com".into(),
            port: 80,
            ..Route::default()
        });
        web.autoscale = Some(Autoscale {
            max: 8,
            requests: Some(10),
            idle_after: Some(Duration::from_secs(60)),
            scale_down_after: Duration::from_secs(100),
            ..Autoscale::default()
        });
        let mut sim = Sim::new(2);
        sim.create(web);
        Self {
            sim,
            memory: Default::default(),
            hears_all: true,
        }
    }

    fn asleep() -> Self {
        let mut web = Self::new();
        assert_eq!(web.serve(70, 0), (0, true));
        web
    }

    /// Keeps so many requests in flight for some time. Returns the number of running tasks, and whether the service sleeps.
    fn serve(&mut self, seconds: u64, in_flight: u64) -> (usize, bool) {
        let (sim, (traffic, watch, scaler)) = (&mut self.sim, &mut self.memory);
        for _ in 0..seconds {
            let busy = ServiceTraffic {
                busy: Duration::from_secs(in_flight),
                ..ServiceTraffic::default()
            };
            let mut report = TrafficReport::default();
            report
                .services
                .extend((in_flight > 0).then_some((sim.web().id, busy)));
            traffic.take(&sim.state, &report, sim.now);
            traffic.expire(&sim.state, sim.now);
            sim.commit(scaler.review(&sim.state, traffic, sim.now, sim.now));
            for idle in watch.review(&sim.state, traffic, self.hears_all, sim.now) {
                sim.admit(Ok(admit::put_to_sleep(&sim.state, &idle, sim.now)));
            }
            sim.run(1);
        }
        let tasks = sim.state.tasks_of_service(sim.web().id);
        (tasks.filter(|t| t.is_ready()).count(), sim.web().is_asleep)
    }

    /// Returns whether the request has changed anything.
    fn wake(&mut self) -> bool {
        let woken = admit::wake_service(&self.sim.state, self.sim.web().id, self.sim.now);
        !self.sim.admit(Ok(woken)).txn.is_empty()
    }

    fn why(&self) -> &str {
        self.sim.web().scaled.as_ref().map_or("", |scaled| &scaled.why)
    }
}

#[test]
fn replicas_follow_the_requests_down_to_none_and_back() {
    let mut web = Napper::new();
    assert_eq!(web.serve(30, 50), (5, false));
    assert_eq!(web.why(), "11.2 requests in flight for each task, target 10");
    assert_eq!(web.serve(90, 20), (5, false));
    assert_eq!(web.serve(30, 20), (2, false));
    assert_eq!(web.serve(55, 0), (2, false));
    assert_eq!(web.serve(10, 0), (0, true));
    assert_eq!(
        (web.why(), web.sim.web().count([])),
        ("no request for 1m0s", (0, 0))
    );
    assert_eq!((web.wake(), web.wake()), (true, false));
    assert_eq!(web.serve(55, 0), (1, false), "the idle time begins again");
    assert_eq!(web.serve(300, 1), (1, false), "one open WebSocket");
}

#[test]
fn only_a_leader_that_would_know_of_a_request_puts_a_service_to_sleep() {
    let mut web = Napper::new();
    web.serve(50, 0);
    web.memory = Default::default();
    assert_eq!(web.serve(55, 0), (1, false));
    web.hears_all = false;
    assert_eq!(web.serve(100, 0), (1, false));
    web.hears_all = true;
    assert_eq!(web.serve(25, 0), (1, false));
    assert_eq!(web.serve(10, 0), (0, true));
}

#[test]
fn operators_end_the_sleep() {
    type Change = fn(&mut Sim);
    let rows: [(&str, Change, (usize, bool)); 5] = [
        (
            "a label",
            |sim| sim.update(|s| drop(s.labels.insert("a".into(), "b".into()))),
            (0, true),
        ),
        (
            "an image",
            |sim| sim.update(|s| s.task.container.image = "b".into()),
            (1, false),
        ),
        ("no rule", |sim| sim.update(|s| s.autoscale = None), (1, false)),
        ("more replicas", |sim| sim.scale(3), (3, false)),
        ("stopped", |sim| sim.scale(0), (0, false)),
    ];
    for (name, change, want) in rows {
        let mut web = Napper::asleep();
        change(&mut web.sim);
        assert_eq!(web.serve(20, 0), want, "{name}");
        assert_eq!(web.wake(), want.1, "{name}");
        assert!(
            web.sim.running().iter().all(|t| web.sim.web().is_current(t)),
            "{name}"
        );
    }
}

#[test]
fn a_service_is_awake_while_another_one_depends_on_it() {
    let mut web = Napper::asleep();
    let mut user = ServiceSpec {
        name: "user".into(),
        ..spec("a", 1)
    };
    user.task.depends_on.push(Dependency {
        service: "web".into(),
        ..Dependency::default()
    });
    web.sim.create(user);
    assert_eq!(web.serve(100, 0), (1, false));
    assert_eq!(web.sim.state.tasks().filter(|t| t.is_ready()).count(), 2);
    web.sim
        .admit(admit::remove_services(&web.sim.state, &["user".into()]));
    assert_eq!(web.serve(70, 0), (0, true));
}
