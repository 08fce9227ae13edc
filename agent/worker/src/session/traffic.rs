//! Tells the leader about the requests of this node's proxy: their counts each second, and requests that wait for a sleeping service.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent_core::routes::service_of_pool;
use ingress_core::{BOUNDS_MICROS, Counters, Durations, PoolCounters, RouteCounters, SideCounters};
use model::assignment::AssignmentSet;
use model::{ServiceId, TaskId};
use proto::dispatch as w;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::ingress::Ingress;
use crate::manager_session::ManagerSession;

/// Time between two reports.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// Time limit of a call. A report that takes longer is lost; a waiting request asks for its service again each second.
const CALL_LIMIT: Duration = Duration::from_secs(5);
/// Maximum number of routes, and of services, in one call: about a megabyte.
const CALL_ITEMS_MAX: usize = 1_000;
/// Maximum number of calls that wake services at the same time.
const WAKES_MAX: usize = 64;
/// Stands for the upper bound of the last bucket, which has none.
const BEYOND_MICROS: u64 = 100_000_000;

/// The canaries of each service that has some.
pub(super) type KnownCanaries = BTreeMap<ServiceId, BTreeSet<TaskId>>;

/// The canaries in the assignments of this node.
pub(super) fn canaries_in(set: &AssignmentSet) -> KnownCanaries {
    let with_canaries = set.services.iter().filter(|(_, s)| !s.access.canaries.is_empty());
    (with_canaries.map(|(id, s)| (*id, s.access.canaries.clone()))).collect()
}

/// The counters of one proxy process at one moment.
struct Reading {
    process: u32,
    counters: Counters,
    canaries: KnownCanaries,
}

/// Reports the traffic while this node has routes. Requests from before the session are not reported.
pub(super) async fn report(
    ingress: &Ingress,
    mut manager: ManagerSession,
    canaries: watch::Receiver<KnownCanaries>,
) {
    let mut has_routes = ingress.has_routes();
    let mut before: Option<Reading> = None;
    loop {
        if !*has_routes.borrow() {
            before = None;
        }
        if has_routes.wait_for(|has| *has).await.is_err() {
            return std::future::pending().await;
        }
        let now = (ingress.counters_with_process().await).map(|(process, counters)| Reading {
            process,
            counters,
            canaries: canaries.borrow().clone(),
        });
        let calls = before
            .as_ref()
            .zip(now.as_ref())
            .map(|(before, now)| calls_for(before, now));
        before = now;
        for mut request in calls.unwrap_or_default() {
            request.session.clone_from(&manager.session);
            // A report is never repeated, because the leader may have counted it.
            if let Ok(Err(status)) = timeout(CALL_LIMIT, manager.client.report_traffic(request)).await {
                tracing::debug!(%status, "the manager did not accept the report about the traffic");
            }
        }
        tokio::time::sleep(REPORT_EVERY).await;
    }
}

/// Asks the leader to wake each service for which a request waits. Never returns.
pub(super) async fn wake_services(ingress: &Ingress, manager: ManagerSession) {
    let mut calls = JoinSet::new();
    loop {
        let service = ingress.next_wanted_service().await;
        while calls.try_join_next().is_some() {}
        if calls.len() >= WAKES_MAX {
            calls.join_next().await;
        }
        let ManagerSession {
            mut client, session, ..
        } = manager.clone();
        calls.spawn(async move {
            let request = w::WakeRequest {
                session,
                service: service.to_string(),
            };
            if let Ok(Err(status)) = timeout(CALL_LIMIT, client.wake(request)).await {
                tracing::debug!(%service, %status, "the manager did not wake the service");
            }
        });
    }
}

/// The calls that report the traffic between two readings; none if there was no traffic.
fn calls_for(before: &Reading, now: &Reading) -> Vec<w::ReportTrafficRequest> {
    // A new process counts from zero, but its counters may include those of the process that it replaces.
    if before.process != now.process || now.counters.uptime < before.counters.uptime {
        return Vec::new();
    }
    let unused = RouteCounters::default();
    let total = |route: &RouteCounters| route.by_class.iter().sum::<u64>();
    let mut routes = now.counters.routes.iter().filter_map(|(name, is)| {
        let was = before.counters.routes.get(name).unwrap_or(&unused);
        let mut counts = growth(
            (total(was), was.errors, &was.duration),
            (total(is), is.errors, &is.duration),
        );
        counts.unanswered = is.unanswered.saturating_sub(was.unanswered);
        (counts.requests > 0).then(|| w::RouteTraffic {
            name: name.clone(),
            requests: Some(counts),
        })
    });
    let (earlier, unused) = (by_service(&before.counters), PoolCounters::default());
    let mut services = by_service(&now.counters).into_iter().filter_map(|(id, is)| {
        let both = before.canaries.get(&id).zip(now.canaries.get(&id));
        let canary = both.and_then(|(was, is)| was.intersection(is).next());
        service_traffic(id, earlier.get(&id).unwrap_or(&unused), &is, canary)
    });
    let calls = std::iter::repeat_with(|| w::ReportTrafficRequest {
        session: String::new(),
        routes: routes.by_ref().take(CALL_ITEMS_MAX).collect(),
        services: services.by_ref().take(CALL_ITEMS_MAX).collect(),
    });
    (calls.take_while(|call| !call.routes.is_empty() || !call.services.is_empty())).collect()
}

fn by_service(counters: &Counters) -> BTreeMap<ServiceId, PoolCounters> {
    let mut sums: BTreeMap<ServiceId, PoolCounters> = BTreeMap::new();
    for (key, pool) in &counters.pools {
        if let Some(id) = service_of_pool(key) {
            sums.entry(id).or_default().add(pool);
        }
    }
    sums
}

/// The traffic of a service between two readings; `None` if it was idle.
fn service_traffic(
    id: ServiceId,
    was: &PoolCounters,
    is: &PoolCounters,
    canary: Option<&TaskId>,
) -> Option<w::ServiceTraffic> {
    let side = |was: &SideCounters, is: &SideCounters| {
        canary.map(|_| w::RequestCounts {
            unanswered: is.unanswered.saturating_sub(was.unanswered),
            ..growth(
                (was.attempts, was.errors, &was.latency),
                (is.attempts, is.errors, &is.latency),
            )
        })
    };
    (was != is || is.in_flight + is.waiting > 0).then(|| w::ServiceTraffic {
        service: id.to_string(),
        busy_us: is.busy_micros.saturating_sub(was.busy_micros),
        known_canary: canary.map(TaskId::to_string).unwrap_or_default(),
        old: side(&was.old, &is.old),
        canary: side(&was.canary, &is.canary),
    })
}

/// The growth of a number of requests, of their errors and of their durations. Counters that began again have none.
fn growth(was: (u64, u64, &Durations), is: (u64, u64, &Durations)) -> w::RequestCounts {
    let mut counts = w::RequestCounts::default();
    if is.0 <= was.0 {
        return counts;
    }
    (counts.requests, counts.errors) = (is.0 - was.0, is.1.saturating_sub(was.1));
    for (at, count) in is.2.counts.iter().enumerate() {
        let more = count.saturating_sub(was.2.counts.get(at).copied().unwrap_or(0));
        if more > 0 {
            counts
                .bounds_us
                .push(BOUNDS_MICROS.get(at).copied().unwrap_or(BEYOND_MICROS));
            counts.in_bucket.push(more);
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use agent_core::routes::pool_key;

    use super::*;

    /// The process, the number of requests that have ended, the number in flight, and the canary.
    fn reading((process, ended, in_flight, canary): (u32, u64, u64, u128)) -> Reading {
        let mut route = RouteCounters::default();
        route.by_class[1] = ended;
        (0..ended).for_each(|_| route.duration.record(Duration::from_millis(4)));
        let mut pool = PoolCounters {
            in_flight,
            ..PoolCounters::default()
        };
        pool.canary.attempts = ended;
        let mut counters = Counters::default();
        counters.routes.insert("a".into(), route);
        for port in [80, 81] {
            (counters.pools).insert(pool_key(ServiceId(1), port, Default::default()), pool.clone());
        }
        let canaries = [(ServiceId(1), [TaskId(canary)].into())].into();
        Reading {
            process,
            counters,
            canaries,
        }
    }

    #[test]
    fn only_new_and_open_requests_are_reported() {
        // The new requests of the route, and the new attempts at the canary if the service is reported.
        for (name, now, want) in [
            ("idle", (1, 5, 0, 7), None),
            ("new requests", (1, 8, 0, 7), Some((3, Some(6)))),
            ("an open WebSocket", (1, 5, 1, 7), Some((0, Some(0)))),
            ("another canary", (1, 8, 0, 9), Some((3, None))),
            ("the route was made again", (1, 2, 0, 7), Some((0, Some(0)))),
            ("another process", (2, 8, 0, 7), None),
        ] {
            let call = calls_for(&reading((1, 5, 0, 7)), &reading(now)).pop();
            let found = call.map(|mut call| {
                let route = call.routes.pop().and_then(|r| r.requests).unwrap_or_default();
                assert_eq!(route.in_bucket.iter().sum::<u64>(), route.requests, "{name}");
                assert!(route.bounds_us.iter().all(|bound| *bound == 5_000), "{name}");
                (route.requests, call.services.remove(0).canary.map(|c| c.requests))
            });
            assert_eq!(found, want, "{name}");
        }
    }

    #[test]
    fn many_routes_take_several_calls() {
        let mut now = reading((1, 1, 0, 7));
        let route = now.counters.routes["a"].clone();
        (now.counters.routes).extend((0..CALL_ITEMS_MAX).map(|n| (n.to_string(), route.clone())));
        let calls = calls_for(&reading((1, 0, 0, 7)), &now);
        assert_eq!(
            Vec::from_iter(calls.iter().map(|c| c.routes.len())),
            [CALL_ITEMS_MAX, 1]
        );
    }
}
