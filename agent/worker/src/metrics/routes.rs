//! The metrics of the proxy of this node. Their labels are routes, and never a text of a client.

use std::cmp::Reverse;
use std::time::Duration;

use ingress_core::{BOUNDS_MICROS, Counters, Durations};
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

/// The bounds of the histograms, in milliseconds. Each is one of [`BOUNDS_MICROS`].
const BOUNDS_MILLIS: [u64; 9] = [1, 3, 10, 30, 100, 300, 1000, 3000, 10_000];
/// The most routes with a histogram, which has twelve series. The routes with the most requests have one.
const HISTOGRAMS_MAX: usize = 1000;

/// The durations of the requests of each route.
#[derive(Debug)]
struct RouteDurations(Vec<(String, Durations)>);

impl EncodeMetric for RouteDurations {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> std::fmt::Result {
        for (route, durations) in &self.0 {
            let sum = Duration::from_micros(durations.sum_micros).as_secs_f64();
            (encoder.encode_family(&[("route", route.as_str())])?).encode_histogram::<NoLabelSet>(
                sum,
                durations.count(),
                &buckets(durations),
                None,
            )?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

/// Joins the many buckets of the proxy into those of [`BOUNDS_MILLIS`], each with its bound in seconds.
fn buckets(durations: &Durations) -> Vec<(f64, u64)> {
    let bounds = BOUNDS_MILLIS
        .iter()
        .map(|millis| *millis as f64 / 1000.0)
        .chain([f64::INFINITY]);
    let mut buckets: Vec<_> = bounds.map(|bound| (bound, 0)).collect();
    for (index, count) in durations.counts.iter().enumerate() {
        let micros = BOUNDS_MICROS.get(index).copied().unwrap_or(u64::MAX);
        buckets[BOUNDS_MILLIS.partition_point(|millis| millis * 1000 < micros)].1 += count;
    }
    buckets
}

/// Adds the metrics of a node that should serve routes. `counters` is absent if no proxy answers.
pub(super) fn add(registry: &mut Registry, counters: Option<Counters>) {
    let up = ConstGauge::new(i64::from(counters.is_some()));
    registry.register(
        "rswarm_proxy_up",
        "Whether the proxy of this node serves routes",
        up,
    );
    let Some(counters) = counters else { return };
    let open = ConstGauge::new(i64::try_from(counters.connections).unwrap_or(i64::MAX));
    registry.register("rswarm_proxy_connections", "Open connections of clients", open);
    for (name, help, count) in [
        (
            "rswarm_proxy_refused_connections",
            "Connections of addresses that had too many",
            counters.refused_connections,
        ),
        (
            "rswarm_proxy_unrouted_requests",
            "Requests that matched no route",
            counters.unrouted,
        ),
    ] {
        registry.register(name, help, ConstCounter::new(count));
    }
    let [requests, errors] = std::array::from_fn(|_| Family::<Vec<(&str, String)>, Counter>::default());
    let mut durations = Vec::new();
    for (route, counted) in counters.routes {
        for (class, count) in (1..).zip(counted.by_class).filter(|(_, count)| *count > 0) {
            let labels = vec![("route", route.clone()), ("class", format!("{class}xx"))];
            requests.get_or_create(&labels).inc_by(count);
        }
        errors
            .get_or_create(&vec![("route", route.clone())])
            .inc_by(counted.errors);
        durations.push((route, counted.duration));
    }
    durations.sort_by_cached_key(|(_, durations)| Reverse(durations.count()));
    durations.truncate(HISTOGRAMS_MAX);
    registry.register(
        "rswarm_route_requests",
        "Finished requests of a route by the class of their status",
        requests,
    );
    registry.register(
        "rswarm_route_errors",
        "Requests of a route that failed through no fault of the client",
        errors,
    );
    let help = "Time until the end of the answer to a request of a route";
    registry.register("rswarm_route_duration_seconds", help, RouteDurations(durations));
}

#[cfg(test)]
mod tests {
    use ingress_core::RouteCounters;

    use super::*;

    fn text(counters: Option<Counters>) -> String {
        let (mut registry, mut text) = (Registry::default(), String::new());
        add(&mut registry, counters);
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        text
    }

    #[test]
    fn ten_thousand_routes_have_counters_and_the_busiest_have_histograms() {
        let mut counted = RouteCounters {
            by_class: [0, 1, 0, 0, 0],
            ..RouteCounters::default()
        };
        counted.duration.record(Duration::from_millis(3));
        let routes = (0..10_000).map(|number| (format!("{number}.test"), counted.clone()));
        let mut counters = Counters {
            routes: routes.collect(),
            ..Counters::default()
        };
        (counted.by_class[4], counted.errors) = (1, 1);
        counted.duration.record(Duration::from_secs(100));
        counters.routes.insert("z.test/\"".into(), counted);
        let text = text(Some(counters));
        assert!(text.lines().count() < 2 * 10_000 + 12 * HISTOGRAMS_MAX + 50);
        for line in [
            "rswarm_proxy_up 1",
            r#"rswarm_route_requests_total{route="9999.test",class="2xx"} 1"#,
            r#"rswarm_route_errors_total{route="z.test/\""} 1"#,
        ] {
            assert!(text.lines().any(|found| found == line), "{line}");
        }
        let of_busiest = text
            .lines()
            .filter(|line| line.contains("_bucket") && line.contains("z.test"));
        let counts: String = of_busiest.filter_map(|line| line.rsplit(' ').next()).collect();
        assert_eq!(counts, "0111111112");
    }

    #[test]
    fn a_missing_proxy_is_reported() {
        assert!(text(None).contains("rswarm_proxy_up 0"));
    }

    #[test]
    fn the_proxy_counts_at_each_bound() {
        assert!(
            BOUNDS_MILLIS
                .iter()
                .all(|millis| BOUNDS_MICROS.contains(&(millis * 1000)))
        );
    }
}
