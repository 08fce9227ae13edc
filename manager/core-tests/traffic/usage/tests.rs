//! Tests: sums, means, and the bounds of the memory.

use std::sync::Arc;
use std::time::Duration;

use manager_core::state::State;
use manager_core::traffic::autoscale::TaskUsage;
use manager_core::traffic::usage::{LimitEffects, PastUse, PresentUse, SeriesId, UsageSpan};
use manager_core::traffic::{RequestCounts, TrafficReport};
use model::spec::Route;
use model::{Bytes, NanoCpus, NodeId, Timestamp};

use crate::orchestrate::tests::{Sim, spec};

const STEP: Duration = Duration::from_secs(10);

#[test]
fn the_reports_of_nodes_become_the_use_of_services_and_nodes() {
    let (mut sim, mut present) = (Sim::new(2), PresentUse::default());
    let mut web = spec("web:1", 2);
    sim.create(web.clone());
    web.routes = vec![Route {
        host: "shop.example.com".into(),
        ..Route::default()
    }];
    let mut service = sim.web().clone();
    service.spec = Arc::new(web.clone());
    let routed = model::object::Object::Service(service.into());
    let state = State::from_objects(
        1,
        sim.state
            .objects()
            .filter(|o| o.key() != routed.key())
            .chain([routed.clone()]),
    );
    let (cpu, memory) = (NanoCpus(250_000_000), Bytes(1 << 20));
    let report = |present: &mut PresentUse, node| {
        // Each node claims all tasks.
        let used = state.tasks().map(|task| (task.id, TaskUsage { cpu, memory }));
        present.take_tasks(&state, NodeId(node), used);
    };
    report(&mut present, 1);
    assert_eq!(
        present.end_step(&state, STEP),
        None,
        "a node has not reported yet"
    );
    report(&mut present, 2);
    let counts = RequestCounts {
        requests: 40,
        errors: 5,
        ..RequestCounts::default()
    };
    let routes = vec![(web.routes[0].name(), counts.clone()), ("other".into(), counts)];
    let services = Vec::new();
    present.take_traffic(NodeId(1), &TrafficReport { routes, services });
    for (node, throttled, memory_kills) in [(1, 0.75, 2.0), (2, 0.25, 0.0)] {
        let effects = LimitEffects {
            cpu_limit: 0.5,
            throttled,
            memory_kills,
        };
        present.take_limits(&state, NodeId(node), state.tasks().map(|task| (task.id, effects)));
    }
    let mut past = PastUse::default();
    let now = Timestamp(1 << 40);
    past.push(present.end_step(&state, STEP).unwrap(), now);
    let last = |wanted| {
        past.chart(UsageSpan::Hour, |id| id == wanted, now).1[359]
            .unwrap()
            .0
    };
    assert_eq!(
        last(SeriesId::of_service(sim.web().id)),
        [0.5, 2_097_152.0, 4.0, 0.5]
    );
    assert_eq!(last(SeriesId::of_node(NodeId(1))), [0.25, 1_048_576.0, 8.0, 1.0]);
    let limits = SeriesId::of_limits(sim.web().id);
    assert_eq!(
        LimitEffects::of_sum(manager_core::traffic::usage::MeanUse(last(limits))),
        LimitEffects {
            cpu_limit: 1.0,
            throttled: 0.5,
            memory_kills: 2.0
        }
    );
    assert!(!limits.is_service(), "the sum of the cluster leaves it out");
    assert_eq!(
        present.end_step(&state, STEP).unwrap().series.len(),
        4,
        "the idle node has no series"
    );
}
