//! What the proxy reports about its requests: counters and lines of the access log.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The inclusive upper bounds of the buckets of [`Durations`]: 1, 1.5, 2, 3, 5 and 7 times the powers of ten, from 100 µs to 70 s.
pub const BOUNDS_MICROS: [u64; 36] = {
    let (mut bounds, mut index) = ([0; 36], 0);
    while index < bounds.len() {
        bounds[index] = if index < 6 {
            [100, 150, 200, 300, 500, 700][index]
        } else {
            bounds[index - 6] * 10
        };
        index += 1;
    }
    bounds
};

/// Returns a duration in whole microseconds.
pub fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// A histogram of durations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Durations {
    /// The count for each bound in [`BOUNDS_MICROS`], and one for longer durations. It is empty without any duration.
    pub counts: Vec<u64>,
    /// The sum of all durations.
    pub sum_micros: u64,
}

impl Durations {
    /// Counts one duration.
    pub fn record(&mut self, duration: Duration) {
        let micros = micros(duration);
        self.counts.resize(BOUNDS_MICROS.len() + 1, 0);
        self.counts[BOUNDS_MICROS.partition_point(|bound| *bound < micros)] += 1;
        self.sum_micros = self.sum_micros.saturating_add(micros);
    }

    /// Returns the number of durations.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Adds the durations of another histogram.
    pub fn add(&mut self, other: &Self) {
        self.counts.resize(self.counts.len().max(other.counts.len()), 0);
        self.counts
            .iter_mut()
            .zip(&other.counts)
            .for_each(|(sum, count)| *sum += count);
        self.sum_micros = self.sum_micros.saturating_add(other.sum_micros);
    }

    /// Returns the first bound that this share of the durations does not exceed, or the last bound.
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        let (rank, mut seen) = (self.count() as f64 * share, 0);
        let bucket = self.counts.iter().position(|count| {
            seen += count;
            seen > 0 && seen as f64 >= rank
        })?;
        Some(Duration::from_micros(
            BOUNDS_MICROS[bucket.min(BOUNDS_MICROS.len() - 1)],
        ))
    }
}

/// The counters of one process since its start. Routes and pools appear with their first request, and leave with the table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counters {
    /// The time since the start of the process.
    pub uptime: Duration,
    /// The client connections that are open.
    pub connections: u64,
    /// The connections that were closed because their address had too many.
    pub refused_connections: u64,
    /// The requests that reached no route.
    pub unrouted: u64,
    /// The counters by the ID of the route.
    pub routes: BTreeMap<String, RouteCounters>,
    /// The counters by the key of the pool.
    pub pools: BTreeMap<String, PoolCounters>,
}

/// The finished requests of a route, as its clients saw them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteCounters {
    /// The requests with a status of 1xx to 5xx. A client that hung up before the answer counts as 499.
    pub by_class: [u64; 5],
    /// The answers with a status of 5xx, with a `grpc-status` that blames the server, or with a broken body.
    pub errors: u64,
    /// The GET and HEAD requests whose client hung up after a long wait for the answer.
    pub unanswered: u64,
    /// The time until the end of the answer. For a WebSocket, the time until its start.
    pub duration: Durations,
    /// The requests in which a trusted proxy named no client. A balancer that passes TCP sends only such requests.
    pub unnamed: u64,
}

impl RouteCounters {
    /// Adds the counts of another worker or process.
    pub fn add(&mut self, other: &Self) {
        self.by_class
            .iter_mut()
            .zip(other.by_class)
            .for_each(|(sum, count)| *sum += count);
        self.errors += other.errors;
        self.duration.add(&other.duration);
        self.unnamed += other.unnamed;
        self.unanswered += other.unanswered;
    }
}

/// The load of a pool, and the results of its backends.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolCounters {
    /// The results of the backends that are no canaries.
    pub old: SideCounters,
    /// The results of the canaries.
    pub canary: SideCounters,
    /// The requests that have begun.
    pub requests: u64,
    /// The requests that are in flight.
    pub in_flight: u64,
    /// The requests that wait for the pool to wake.
    pub waiting: u64,
    /// The integral of `in_flight + waiting` over time. Its growth, divided by the growth of the uptime, is their mean.
    pub busy_micros: u64,
    /// The ID of a backend with which TLS has failed lately, and the cause.
    pub tls_failure: Option<(String, String)>,
}

impl PoolCounters {
    /// Adds the counts of another worker or process.
    pub fn add(&mut self, other: &Self) {
        for (side, other) in [(&mut self.old, &other.old), (&mut self.canary, &other.canary)] {
            side.attempts += other.attempts;
            side.errors += other.errors;
            side.unanswered += other.unanswered;
            side.latency.add(&other.latency);
        }
        self.requests += other.requests;
        self.in_flight += other.in_flight;
        self.waiting += other.waiting;
        self.busy_micros += other.busy_micros;
        self.tls_failure = self.tls_failure.take().or_else(|| other.tls_failure.clone());
    }
}

/// The results of the old backends or of the canaries, before any retry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SideCounters {
    /// The attempts with a result. An attempt has none if its client hung up first.
    pub attempts: u64,
    /// The attempts that failed. A sticky client adds at most one error in 10 s.
    pub errors: u64,
    /// The attempts that hang, or whose client gave up. They count only while the pool has a canary, and once for a sticky client.
    pub unanswered: u64,
    /// The time until the head of the answer, without the first 10 s of each backend.
    pub latency: Durations,
}

/// One finished request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AccessLine {
    /// The position in the log of the process.
    pub number: u64,
    /// The end of the request, by the wall clock.
    pub unix_micros: u64,
    /// The address of the client.
    pub client: Option<IpAddr>,
    /// The method.
    pub method: String,
    /// The host, as the client sent it.
    pub host: String,
    /// The beginning of the path, as the client sent it. The query is never kept.
    pub path: String,
    /// The ID of the route, or nothing.
    pub route: String,
    /// The ID of the last backend that was tried, or nothing.
    pub backend: String,
    /// The status, or 499 if the client hung up before the answer.
    pub status: u16,
    /// The size of the answer's body.
    pub bytes: u64,
    /// The time from the head of the request to the end of the answer.
    pub duration: Duration,
    /// The number of backends that were tried.
    pub attempts: u32,
    /// The reason why the answer of the last backend was no valid HTTP/1.1, or nothing.
    pub cause: String,
}

/// A part of the access log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AccessPage {
    /// The lines, the oldest first.
    pub lines: Vec<AccessLine>,
    /// The number to ask for next.
    pub next: u64,
    /// The number of wanted lines that newer lines have replaced.
    pub dropped: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quantile_is_the_upper_bound_of_its_bucket() {
        let mut sum = Durations::default();
        assert_eq!(sum.quantile(0.95), None);
        for (millis, times) in [(1, 90), (11, 9), (100_000, 1)] {
            let mut part = Durations::default();
            (0..times).for_each(|_| part.record(Duration::from_millis(millis)));
            sum.add(&part);
        }
        let found = [0.0, 0.9, 0.95, 1.0].map(|share| sum.quantile(share).unwrap().as_millis());
        assert_eq!(
            (found, sum.count(), sum.sum_micros),
            ([1, 1, 15, 70_000], 100, 100_189_000)
        );
    }
}
