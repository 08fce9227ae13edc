//! Tests: sums, means, and the bounds of the memory.

use model::spec::Route;
use model::{Bytes, NanoCpus};

use super::*;
use crate::orchestrate::tests::{Sim, spec};
use crate::traffic::RequestCounts;

const STEP: Duration = Duration::from_secs(10);

fn frame(series: impl Iterator<Item = u64>, cpus: f64) -> StepUse {
    StepUse::of(
        &series
            .map(|id| (SeriesId(id), MeanUse([cpus, 0.0, 0.0, 0.0])))
            .collect(),
    )
}

fn cpus(past: &PastUse, span: UsageSpan, step: u64) -> Vec<Option<f64>> {
    let (_, points) = past.chart(span, |id| id.0 < 2, Timestamp(step * 10_000));
    points
        .into_iter()
        .map(|point| point.map(|mean| mean.0[0]))
        .collect()
}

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
    assert_eq!(
        present.end_step(&state, STEP).unwrap().series.len(),
        3,
        "the idle node has no series"
    );
}

#[test]
fn the_day_has_the_means_of_the_hour_and_gaps_stay_unknown() {
    let (mut past, end) = (PastUse::default(), 30 * 400 + 2);
    for step in (1..=end).filter(|step| !(11_911..=11_940).contains(step)) {
        let used = if step % 2 == 0 { 0.0 } else { 7.5 };
        past.push(frame(0..3, used), Timestamp(step * 10_000));
    }
    let hour = cpus(&past, UsageSpan::Hour, end);
    assert_eq!((hour.len(), hour.iter().flatten().count()), (360, 330));
    assert_eq!(hour[358..], [Some(15.0), Some(0.0)]);
    let day = cpus(&past, UsageSpan::Day, end);
    assert_eq!(day[283..], [Some(7.5), None, Some(7.5), Some(7.5), Some(7.5)]);
    assert_eq!((day.len(), day[0]), (288, Some(7.5)));
    assert_eq!(past.spans.each_ref().map(BTreeMap::len), [331, 288]);
}

#[test]
fn the_memory_has_a_bound_that_the_largest_cluster_keeps() {
    let (mut steady, mut changing) = (PastUse::default(), PastUse::default());
    let frames = [frame(0..15_000, 1.0), frame(1..15_001, 1.0)];
    for (step, frame) in (1..=360).zip(frames.iter().cycle()) {
        let series = frames[0].series.to_vec().into();
        steady.insert(
            UsageSpan::Hour,
            step,
            StepUse {
                series,
                ..frame.clone()
            },
        );
        changing.insert(UsageSpan::Hour, step, frame.clone());
    }
    assert_eq!(steady.spans[0].len(), 360);
    assert_eq!(changing.spans[0].len(), BYTES_MAX / (15_000 * 24));
}
